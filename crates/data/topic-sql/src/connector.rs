//! What `vltava sql --into` and the console both do to create the connector `sql-query`: its keys, the checks of its
//! statement, and its topic. Each of them calls the worker with a client of its own.

use std::collections::{BTreeMap, BTreeSet};

use config::SchemaOptions;
use types::ErrorCode;
use vltava_client::{Admin, ConfigResource, Execution, NewTopic};

use crate::{Error, Event, Options, Schedule, Task};

const PLAIN_KEYS: &str = "org.apache.kafka.connect.storage.StringConverter";
const PLAIN_VALUES: &str = "org.apache.kafka.connect.json.JsonConverter";

/// The configuration of a connector that runs the statement `text` periodically, and writes its rows to `topic` as
/// plain JSON. A *step* is one period of `every.ms`. Its run starts `delay.ms` after its end, and reads the records of
/// the last `window.ms`. Optional keys are left out if they have their defaults.
pub fn config(text: &str, schedule: &Schedule, options: &Options, topic: &str) -> BTreeMap<String, String> {
    let mut keys = vec![
        ("connector.class", "sql-query".to_owned()),
        ("query", text.to_owned()),
        ("every.ms", schedule.every_ms.to_string()),
        ("window.ms", schedule.window_ms.to_string()),
        ("topic", topic.to_owned()),
        // The connector then unwraps envelopes, such as the change events of captured tables, and converts values to
        // their schemas' types, as an interactive query does.
        ("typed.json", "true".to_owned()),
        ("key.converter", PLAIN_KEYS.to_owned()),
        ("value.converter", PLAIN_VALUES.to_owned()),
        ("value.converter.schemas.enable", "false".to_owned()),
        // An invalid value, such as text in a sum, then fails the query, instead of counting as null.
        ("invalid.values", "fail".to_owned()),
    ];
    // `from` is a time in the first step. Without it, the connector starts at the current time.
    match schedule.from_ms {
        None => {}
        // 0 stands for the time of the topics' first record.
        Some(0) => keys.push(("from", "earliest".to_owned())),
        Some(from_ms) => keys.push(("from", record_filter::time::format(from_ms))),
    }
    if schedule.delay_ms != Schedule::DEFAULT_DELAY_MS {
        keys.push(("delay.ms", schedule.delay_ms.to_string()));
    }
    // These columns are read as text, whatever their values are.
    if !options.text_columns.is_empty() {
        keys.push(("text.columns", options.text_columns.join(",")));
    }
    // An alert writes a row only if the previous step had none with the same `_key` column.
    if options.is_alert {
        keys.push(("alert", "true".to_owned()));
    }
    // The query then skips a record with an unreadable value, instead of failing.
    if options.skips_errors {
        keys.push(("errors.tolerance", "all".to_owned()));
    }
    keys.into_iter().map(|(key, value)| (key.to_owned(), value)).collect()
}

/// Gives a new connector the first step that is not due yet as its start, unless it has one. Its task starts a moment
/// later, and must see every record that is written once its creator has been told that it exists.
pub fn start_at_creation(config: &mut BTreeMap<String, String>, now_ms: i64) {
    let delay_ms = config.get("delay.ms").and_then(|text| text.parse().ok()).unwrap_or(Schedule::DEFAULT_DELAY_MS);
    // A step is due `delay.ms` after its end, so this time is in the first step that has not become due.
    config.entry("from".to_owned()).or_insert_with(|| record_filter::time::format(now_ms - delay_ms));
}

/// The URLs of a registry for a connector. A password in a URL is the caller's own, and does not belong in the
/// configuration of a shared worker.
pub fn without_credentials(urls: &str) -> String {
    let strip = |url: &str| match url.split_once("://").zip(url.rsplit_once('@')) {
        Some(((scheme, _), (_, address))) => format!("{scheme}://{address}"),
        None => url.to_owned(),
    };
    urls.split(',').map(strip).collect::<Vec<_>>().join(",")
}

/// Binds a statement to its topics before its connector exists, where a mistake is easier to see than in a task's
/// status. The caller runs [`Check::task`] with its own credentials, and passes each event to [`Check::take`].
#[derive(Debug)]
pub struct Check {
    pub(crate) target: String,
    /// The topics that the statement reads.
    pub inputs: BTreeSet<String>,
    /// Those of them whose records it reads step by step.
    pub(crate) windowed: BTreeSet<String>,
    /// The warnings with which the connector will start.
    pub warnings: Vec<String>,
}

impl Check {
    /// `target` is the topic for the rows.
    pub fn new(target: &str) -> Check {
        Check { target: target.to_owned(), inputs: BTreeSet::new(), windowed: BTreeSet::new(), warnings: Vec::new() }
    }

    /// The task whose events the check needs.
    pub fn task(text: &str, schedule: &Schedule) -> Task {
        // `Task::Check` reports errors and warnings without a run. `None` starts the schedule at the current time.
        Task::Check(text.to_owned(), Schedule { from_ms: None, ..schedule.clone() })
    }

    /// Fails if the connector must not be created.
    pub fn take(&mut self, event: Event) -> Result<(), Error> {
        match event {
            Event::Table { topic, .. } if topic == self.target => {
                return Err(Error::invalid(format!("the query reads {topic}, so it cannot write to it")));
            }
            Event::Table { topic, is_latest, .. } => {
                // An `@latest` table has the last value of each key, whatever the window is.
                self.windowed.extend((!is_latest).then(|| topic.clone()));
                self.inputs.insert(topic);
            }
            // `Waiting` says why the query would wait for records.
            Event::Warning(text) | Event::Waiting(text) => self.warnings.push(text),
            _ => {}
        }
        Ok(())
    }
}

/// Fails if the topic's schema validation would reject every row of a connector with this `config`. With
/// `errors.tolerance=all`, such a connector would drop them all. Returns a warning if only rows with a key would fail.
///
/// A topic whose configuration cannot be read passes, because it may not exist yet, or the caller may not describe it.
pub async fn check_validation(
    admin: &Admin,
    topic: &str,
    config: &BTreeMap<String, String>,
) -> Result<Option<String>, Error> {
    let described = admin.describe_configs([ConfigResource::topic(topic)], Default::default()).await;
    let entries: Vec<_> = described.into_values().filter_map(Result::ok).flatten().collect();
    // A switch is one of the topic's two keys that turn on the broker's schema validation, for keys and for values.
    let is_on = |switch: &str| {
        let value = entries.iter().find(|entry| entry.name == switch).and_then(|entry| entry.value.as_deref());
        value.is_some_and(|value| SchemaOptions::is_turned_on_by(switch, value))
    };
    let uses = |key: &str, converter: &str| config.get(key).is_some_and(|value| value == converter);
    let [key_switch, value_switch] = SchemaOptions::SWITCHES;

    if is_on(value_switch) && uses("value.converter", PLAIN_VALUES) {
        return Err(Error::invalid(format!(
            "the topic {topic} has {value_switch}=true, and would reject the rows, which are JSON without a schema id; \
             choose another topic, or create the connector sql-query with `vltava connect create` and a \
             value.converter for Avro or JSON Schema"
        )));
    }
    if is_on(key_switch) && uses("key.converter", PLAIN_KEYS) {
        return Ok(Some(format!(
            "the topic {topic} has {key_switch}=true, and will reject each row with a _key, which is text without a \
             schema id; for such rows, give the connector a key.converter with schemas"
        )));
    }
    Ok(None)
}

/// Whether the topic is known not to exist.
pub(crate) async fn is_missing(admin: &Admin, topic: &str) -> bool {
    let described = admin.describe_topics([topic.to_owned()]).await;
    let mut errors = described.into_values().filter_map(Result::err);
    errors.any(|error| error.code() == Some(ErrorCode::UnknownTopicOrPartition))
}

/// Creates the topic for the rows if it is missing. Without `auto.create.topics.enable`, the task would wait for it at
/// the first row. Returns a warning if that fails, because the connector may still be allowed to create it.
///
/// Call it after the worker has accepted the connector, so that a rejected connector leaves no topic.
pub async fn create_topic(admin: &Admin, topic: &str) -> Option<String> {
    if !is_missing(admin, topic).await {
        return None;
    }

    let created = admin.create_topics([NewTopic::with_defaults(topic)], Execution::Apply).await;
    let mut errors = created.into_values().filter_map(Result::err);
    // Another client may have created the topic since the check, which is no failure.
    let error = errors.find(|error| error.code() != Some(ErrorCode::TopicAlreadyExists))?;
    Some(format!("cannot create {topic}: {error}; create it, unless the connector may"))
}
