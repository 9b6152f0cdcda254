//! The source `sql-query`: runs a standing query over topics of the worker's cluster, and writes its rows to a topic.
//!
//! Each step's rows and offsets are one batch, so with exactly-once delivery they share a transaction.
//! A standing query runs repeatedly: once after each step of `every.ms`, over the records of the last `window.ms`.

mod interrupted;
mod offsets;
mod task;

use connect_api::{
    Config, ConfigError, Connector, ConnectorContext, ConnectorType, Description, Error, Importance, Key, KeyType,
    Result, SourceOffset, SourcePartition, Task, TaskContext, async_trait,
};
use formats::client::{Client, ClientOptions};
use topic_sql::Schedule;

const REGISTRY_URL: &str = "schema.registry.url";
/// A connector that was stored before this key existed must not stop for the checks that came with it. So the default
/// only warns, and whatever creates a connector today sets the key.
const INVALID_VALUES: &str = "invalid.values";

pub(crate) struct SqlQuery;

#[async_trait]
impl Connector for SqlQuery {
    /// The connector's names and configuration keys.
    fn description(&self) -> Description {
        // The queries run in SQLite, and each gets its own memory limit only if this call precedes the process's first
        // use of SQLite. It is made here, because a worker calls `description` when it registers its plug-ins, before
        // any connector can open a database.
        topic_sql::prepare_heap_limits();

        let millis =
            |name, doc| Key::new(name, KeyType::Long, doc).within(Schedule::MIN_EVERY_MS..=Schedule::MAX_WINDOW_MS);
        let keys = vec![
            Key::new("query", KeyType::String, "One SELECT statement over topics.").required(),
            millis("every.ms", "The length of a step. The query runs after each.").required(),
            millis("window.ms", "How far back each run reads. The default is one step.").importance(Importance::High),
            Key::new("delay.ms", KeyType::Long, "How long after its end a step runs. The default is one second.")
                .within(0..=Schedule::MAX_WINDOW_MS),
            Key::new("topic", KeyType::String, "The topic for the rows.").required(),
            // The default is false, so that a connector that was stored without this key keeps writing the same JSON
            // types to its topic.
            Key::new(
                "typed.json",
                KeyType::Boolean,
                "Whether the query has the types of schemas and the columns of captured tables, and whether nested \
                 booleans and the results of JSON functions keep their types. Set it for a new connector.",
            )
            .default("false"),
            Key::new(
                "from",
                KeyType::String,
                "Where a new query starts: earliest, a time or an age. The default is now.",
            ),
            Key::new(
                "alert",
                KeyType::Boolean,
                "Whether a row is written only if the previous step had none with its `_key`.",
            )
            .default("false"),
            Key::new("text.columns", KeyType::List, "The columns that are read as text, whatever their values are."),
            Key::new(
                INVALID_VALUES,
                KeyType::String,
                "What a value does that does not fit its use, such as text that is no number in a sum. With `warn` it \
                 counts as null, and with `fail` it fails the task.",
            )
            .one_of(&["warn", "fail"])
            .default("warn"),
            Key::new(REGISTRY_URL, KeyType::List, "The URLs of the Schema Registry, for topics with schemas."),
            Key::new("basic.auth.user.info", KeyType::Password, "USER:PASSWORD for the registry."),
            Key::new("bearer.auth.token", KeyType::Password, "A token for the registry."),
            connector_support::inexact::key(crate::features::SQL_QUERY_NAMES),
        ];
        // The first name is the class, and the others are its aliases. `also_reads` names keys that the connector reads
        // without defining them, so that they get no warning as unknown keys.
        Description::new(crate::features::SQL_QUERY_NAMES[0], &crate::features::SQL_QUERY_NAMES[1..], keys)
            .also_reads(&["schema.registry.ssl.*", "consumer.override.*"])
    }

    fn connector_type(&self) -> ConnectorType {
        ConnectorType::Source
    }

    async fn validate(&self, context: &ConnectorContext) -> Vec<ConfigError> {
        let config = &context.config;
        let topic = types::validate_topic_name(config.text("topic")).map_err(|error| ConfigError::new("topic", error));
        let syntax = topic_sql::check_syntax(config.text("query").to_owned())
            .await
            .map_err(|error| ConfigError::new("query", error));
        [topic.err(), syntax.err(), schedule(config).err(), registry(context).err()].into_iter().flatten().collect()
    }

    fn supports_exactly_once(&self, _config: &Config) -> bool {
        true
    }

    fn check_offset(&self, _: &Config, partition: &SourcePartition, offset: Option<&SourceOffset>) -> Result<()> {
        match offset {
            Some(_) if *partition != offsets::partition() => {
                Err(Error::data(r#"the partition is {"query": "position"}"#))
            }
            Some(offset) => offsets::read(offset).map(drop),
            None => Ok(()),
        }
    }

    async fn start(&self, context: TaskContext) -> Result<Task> {
        Ok(Task::Source(Box::new(task::QueryTask::start(context).await?)))
    }
}

/// Reads from the configuration when the query runs, and where it starts if it has no stored position.
fn schedule(config: &Config) -> Result<Schedule, ConfigError> {
    // The key is required, and `check` below rejects the fallback of 0.
    let every_ms = config.integer("every.ms").unwrap_or(0);
    let invalid =
        || ConfigError::new("from", "expected earliest, a time such as 2026-01-31T12:00:00Z or an age such as 15m");
    // For the query engine, `None` means now, and 0 the time of the topics' first record.
    let from_ms = match config.text("from") {
        "" => None,
        "earliest" => Some(0),
        text => Some(record_filter::time::parse(text).ok_or_else(invalid)?),
    };
    let window_ms = config.integer("window.ms").unwrap_or(every_ms);
    let delay_ms = config.integer("delay.ms").unwrap_or(Schedule::DEFAULT_DELAY_MS);
    let schedule = Schedule { every_ms, window_ms, delay_ms, from_ms, position: None };
    schedule.check().map_err(|reason| ConfigError::new("window.ms", reason))?;
    Ok(schedule)
}

/// The Schema Registry client, or `None` if neither the connector nor the worker configures a registry.
fn registry(context: &ConnectorContext) -> Result<Option<Client>, ConfigError> {
    let inherited = context.files.inherited_registry_keys(context.config.properties());
    if context.config.text(REGISTRY_URL).is_empty() && inherited.is_empty() {
        return Ok(None);
    }

    let mut keys = context.config.properties().clone();
    // `resolve` rejects a file that the worker does not allow connectors to use.
    for (key, path) in
        keys.iter_mut().filter(|(key, _)| key.starts_with("schema.registry.") && key.ends_with(".location"))
    {
        *path = context.files.resolve(key, path)?.to_string_lossy().into_owned();
    }
    // The worker's own keys replace the connector's. They are added last, because `resolve` would reject their files.
    keys.extend(inherited);
    let options = ClientOptions::from_properties(keys.iter().map(|(key, value)| (key.as_str(), value.as_str())));
    options.and_then(Client::new).map(Some).map_err(|error| ConfigError::new(REGISTRY_URL, error))
}
