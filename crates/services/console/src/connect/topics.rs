//! Finds the connectors of a topic: by their configuration, and by the topics that the worker has seen them use.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use regex::RegexBuilder;
use serde_json::Value;

use super::status::part;
use super::{Config, items};
use crate::frame::{Connect, Context};

const DEAD_LETTER_KEY: &str = "errors.deadletterqueue.topic.name";
const TOPIC_KEYS: [&str; 4] = ["topics", "topic", "kafka.topic", DEAD_LETTER_KEY];
/// The REST API returns the topics of one connector at a time.
const MAX_LOOKUPS: usize = 256;
const LOOKUPS_AT_ONCE: usize = 16;
/// The limit on the size of a compiled `topics.regex`.
const MAX_PATTERN_BYTES: usize = 256 << 10;

/// The topics in a connector's configuration.
#[derive(Clone, Default)]
pub(crate) struct Configured {
    /// What it reads or writes.
    pub(crate) names: BTreeSet<String>,
    /// Whether these are all. A pattern can add some, and so can a source's transforms.
    is_complete: bool,
    /// Whether the connector is a standing query.
    pub(crate) is_query: bool,
    pub(crate) dead_letters: Option<String>,
}

impl Configured {
    /// A standing query is a connector that runs an SQL statement at intervals.
    pub(super) fn of(config: &Config) -> Configured {
        let value = |key: &str| config.get(key).map(|text| text.trim()).filter(|text| !text.is_empty());
        let lists = TOPIC_KEYS.iter().filter(|key| **key != DEAD_LETTER_KEY).filter_map(|key| value(key));
        let names: BTreeSet<String> =
            lists.flat_map(|list| list.split(',')).map(|name| name.trim().to_owned()).collect();
        // Only a sink has `topics`. A source's transforms may route its records to any topic.
        let is_routed = value("topics").is_none() && value("transforms").is_some();
        // A name with `$` has a variable, which is resolved later.
        let is_literal = !names.is_empty() && !names.iter().any(|name| name.contains('$'));
        // A standing query reads the topics in its statement.
        let is_query = value("query").is_some() && value("every.ms").is_some();
        let is_complete = is_literal && !is_routed && !is_query && value("topics.regex").is_none();
        Configured { names, is_complete, is_query, dead_letters: value(DEAD_LETTER_KEY).map(str::to_owned) }
    }

    /// `None` if the connector's records can be of any topic.
    pub(crate) fn all(&self) -> Option<&BTreeSet<String>> {
        self.is_complete.then_some(&self.names)
    }
}

/// The names of the connectors that use a topic. `all` is the Connect worker's response to
/// `GET /connectors?expand=info`. For a connector whose configuration does not name the topic, this requests the topics
/// that the worker has seen it use. Failures and limits do not fail the search, but add a notice to the page.
pub(super) async fn users(context: &Context, worker: &Connect, all: &Value, topic: &str) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    let mut others = Vec::new();
    for (name, connector) in all.as_object().into_iter().flatten() {
        match names_topic(&connector["info"]["config"], topic) {
            true => _ = found.insert(name.clone()),
            false => others.push(name.clone()),
        }
    }

    if others.len() > MAX_LOOKUPS {
        context.missing(format!("Beyond the first {MAX_LOOKUPS} connectors, only the configuration was searched."));
        others.truncate(MAX_LOOKUPS);
    }

    for names in others.chunks(LOOKUPS_AT_ONCE) {
        // Each lookup is `GET /connectors/NAME/topics`, whose response is `{"NAME": {"topics": [...]}}`.
        let lookups: Vec<_> = names.iter().map(|name| part(worker, name, "topics")).collect();
        let responses = join_all(lookups).await;
        let have_all_failed = responses.iter().all(Result::is_err);
        for (name, response) in names.iter().zip(responses) {
            // `partial` turns an error into a notice on the page, and the search continues.
            let used = context.partial("The topics that connectors have used", response).unwrap_or_default();
            if items(&used[name]["topics"]).iter().any(|item| item == topic) {
                found.insert(name.clone());
            }
        }
        // If a whole batch has failed, further lookups would probably fail too, as when topic tracking is off.
        if have_all_failed {
            break;
        }
    }
    found
}

/// Whether a configuration lists the topic, or has a `topics.regex` that matches its whole name.
fn names_topic(config: &Value, topic: &str) -> bool {
    let mut listed = TOPIC_KEYS.iter().filter_map(|key| config[key].as_str()).flat_map(|list| list.split(','));
    let compile =
        |pattern: &str| RegexBuilder::new(&format!("^(?:{pattern})$")).size_limit(MAX_PATTERN_BYTES).build().ok();
    listed.any(|name| name.trim() == topic)
        || config["topics.regex"].as_str().and_then(compile).is_some_and(|pattern| pattern.is_match(topic))
}
