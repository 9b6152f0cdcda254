//! What the records of one partition of Connect's status or config topic show about topics. It does no I/O.
//!
//! A worker, also one of Apache Kafka, writes these keys, and a tombstone for each when the connector is deleted:
//!
//! | Key | Value |
//! |---|---|
//! | `connector-NAME` | The configuration. It also names the topics that have had no record, such as for dead letters. |
//! | `target-state-NAME` | Whether a user has paused or stopped it |
//! | `status-connector-NAME` | The connector's state |
//! | `status-topic-TOPIC:connector-NAME` | Written at a topic's first record, if the worker tracks topics (KIP-558) |

use std::collections::{BTreeMap, BTreeSet};

use metadata::state::StateTopic;
use regex::bytes::{Regex, RegexBuilder};
use serde_json::Value;

/// About the memory of a name without its text.
const NAME_BYTES: usize = 96;
/// The size of a compiled pattern, and of its cache.
const PATTERN_BYTES: usize = 32 << 10;
const STATUS_KEYS: [&str; 3] = ["status-connector-", "status-task-", "status-topic-"];

#[derive(Debug, Default)]
pub(super) struct ConnectState {
    /// Topics with their connectors.
    tracked: BTreeSet<(String, String)>,
    /// The connectors that have a status record, whatever state it reports.
    started: BTreeSet<String>,
    /// The connectors that a user has paused or stopped.
    halted: BTreeSet<String>,
    configs: BTreeMap<String, Named>,
    bytes: usize,
}

/// The topics that a configuration names.
#[derive(Debug, Default)]
struct Named {
    topics: Vec<String>,
    prefix: Option<String>,
    /// `Some(None)` for a pattern that only Java understands. It stands for all topics.
    pattern: Option<Option<Regex>>,
    /// Whether the connector may use other topics too.
    needs_tracking: bool,
}

/// Whether a worker has written this record. The key `session-key` holds the secret that signs requests between
/// workers.
pub(super) fn is_of_connect(key: &str, value: &[u8]) -> bool {
    let is_config =
        || ["connector-", "task-"].iter().any(|prefix| key.starts_with(prefix)) && properties(value).is_some();
    let is_target_state = || key.starts_with("target-state-") && target_state(value).is_some();
    key == "session-key" || is_target_state() || STATUS_KEYS.iter().any(|prefix| key.starts_with(prefix)) || is_config()
}

/// The kind of state that a topic with this record holds, whatever its name is. A status record gives `None`: a worker
/// can write its status topic again, so that topic holds no state that could be lost.
pub(super) fn state_of(key: &str, value: &[u8]) -> Option<StateTopic> {
    if is_of_connect(key, value) {
        return (!STATUS_KEYS.iter().any(|prefix| key.starts_with(prefix))).then_some(StateTopic::ConnectConfigs);
    }
    // The key of an offset is the connector's name and its source partition.
    let is_offset = key.starts_with('[')
        && serde_json::from_str::<(String, Value)>(key).is_ok_and(|(_, partition)| partition.is_object())
        && serde_json::from_slice::<Value>(value).is_ok_and(|offset| offset.is_object());
    is_offset.then_some(StateTopic::ConnectOffsets)
}

/// The object `properties` in the value of a connector's or a task's configuration.
fn properties(value: &[u8]) -> Option<serde_json::Map<String, Value>> {
    match serde_json::from_slice::<Value>(value).ok()?.get_mut("properties")?.take() {
        Value::Object(properties) => Some(properties),
        _ => None,
    }
}

fn target_state(value: &[u8]) -> Option<String> {
    Some(serde_json::from_slice::<Value>(value).ok()?.get("state")?.as_str()?.to_owned())
}

impl ConnectState {
    /// Applies one record, whose value is `None` for a tombstone, and updates the estimate of the memory.
    pub(super) fn apply(&mut self, key: &str, value: Option<&[u8]>) {
        let tracked = key.strip_prefix("status-topic-").and_then(|names| names.split_once(":connector-"));
        // The memory of the new entry, and that of the entry which it replaces if one has existed.
        let mut added = if value.is_some() { NAME_BYTES + key.len() } else { 0 };
        let mut removed = NAME_BYTES + key.len();

        let existed = if let Some((topic, connector)) = tracked {
            set_presence(&mut self.tracked, (topic.to_owned(), connector.to_owned()), value.is_some())
        } else if let Some(connector) = key.strip_prefix("status-connector-") {
            set_presence(&mut self.started, connector.to_owned(), value.is_some())
        } else if let Some(connector) = key.strip_prefix("target-state-") {
            let is_halted = value.and_then(target_state).is_some_and(|state| state != "STARTED");
            // A connector with the target state STARTED has no entry in `halted`.
            added = if is_halted { added } else { 0 };
            set_presence(&mut self.halted, connector.to_owned(), is_halted)
        } else if let Some(connector) = key.strip_prefix("connector-") {
            let earlier = self.configs.remove(connector);
            let named = value.map(Named::of);
            added += named.as_ref().map_or(0, Named::bytes);
            removed += earlier.as_ref().map_or(0, Named::bytes);
            self.configs.extend(named.map(|named| (connector.to_owned(), named)));
            earlier.is_some()
        } else {
            // Other records, such as the configurations and statuses of tasks, are not needed.
            return;
        };
        self.bytes = self.bytes + added - if existed { removed } else { 0 };
    }

    /// Visits each topic with a connector. `existing` has the cluster's topics.
    pub(super) fn for_each(&self, existing: &mut dyn Iterator<Item = &str>, visit: &mut dyn FnMut(&str, &str)) {
        for (topic, connector) in self.tracked.iter() {
            visit(topic, connector);
        }
        let mut selecting = Vec::new();
        for (connector, named) in &self.configs {
            for topic in named.topics.iter() {
                visit(topic, connector);
            }
            if named.prefix.is_some() || named.pattern.is_some() {
                selecting.push((connector, named));
            }
        }

        // The cluster's topics are visited only if a connector selects its topics by a prefix or a pattern.
        for topic in existing.take_while(|_| !selecting.is_empty()) {
            for (connector, _) in selecting.iter().filter(|(_, named)| named.selects(topic)) {
                visit(topic, connector);
            }
        }
    }

    /// The connectors that a worker should be running: those that are configured and not halted, with or without a
    /// status.
    pub(super) fn started_connectors(&self) -> Vec<String> {
        self.configs.keys().filter(|name| !self.halted.contains(*name)).cloned().collect()
    }

    /// Whether the worker has recorded a topic. `None` without the status of any connector.
    pub(super) fn is_tracked(&self) -> Option<bool> {
        (!self.started.is_empty() || !self.tracked.is_empty()).then_some(!self.tracked.is_empty())
    }

    /// Whether a connector may use topics that its configuration does not name.
    pub(super) fn needs_tracking(&self) -> bool {
        self.configs.values().any(|named| named.needs_tracking)
    }

    /// The estimate of its memory.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }
}

/// Inserts the item if `is_present`, and removes it otherwise. Returns whether the set had it before.
fn set_presence<T: Ord>(set: &mut BTreeSet<T>, item: T, is_present: bool) -> bool {
    if is_present { !set.insert(item) } else { set.remove(&item) }
}

impl Named {
    /// Finds the topics that a connector's configuration names. Each connector has its own keys, so any key with the
    /// word "topic" counts. The values of other keys are not kept, because they can be secrets.
    fn of(value: &[u8]) -> Named {
        let properties = properties(value).unwrap_or_default();
        let text = |key: &str| properties.get(key)?.as_str().map(str::trim).filter(|value| !value.is_empty());

        let mut topics = Vec::new();
        // The keys `topic.creation.*` hold the settings of new topics.
        for key in properties.keys().filter(|key| key.contains("topic") && !key.starts_with("topic.creation.")) {
            let names = text(key).unwrap_or_default().split(',').map(str::trim);
            topics.extend(names.filter(|name| types::validate_topic_name(name).is_ok()).map(str::to_owned));
        }
        let prefix = text("topic.prefix").map(str::to_owned);
        let pattern = text("topics.regex").map(|pattern| {
            let mut builder = RegexBuilder::new(&format!("^(?:{pattern})$"));
            builder.unicode(false).size_limit(PATTERN_BYTES).dfa_size_limit(PATTERN_BYTES).build().ok()
        });

        // A transformation can send a source's records to any topic. Only a sink has `topics` or `topics.regex`.
        let is_sink = pattern.is_some() || text("topics").is_some();
        let may_reroute = !is_sink && text("transforms").is_some();
        let names_none = topics.is_empty() && prefix.is_none() && pattern.is_none();
        Named { topics, prefix, pattern, needs_tracking: may_reroute || names_none }
    }

    /// Whether the prefix or the pattern covers this topic. A pattern that could not be compiled covers all.
    fn selects(&self, topic: &str) -> bool {
        let matches =
            |pattern: &Option<Regex>| pattern.as_ref().is_none_or(|pattern| pattern.is_match(topic.as_bytes()));
        self.prefix.as_ref().is_some_and(|prefix| topic.starts_with(prefix))
            || self.pattern.as_ref().is_some_and(matches)
    }

    fn bytes(&self) -> usize {
        let names: usize = self.topics.iter().chain(&self.prefix).map(|name| NAME_BYTES + name.len()).sum();
        names + if self.pattern.is_some() { PATTERN_BYTES } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const TOPICS: [&str; 5] = ["errors", "hunter2", "logs-7", "orders", "shop.users"];

    #[test]
    fn a_configuration_names_topics_in_lists_prefixes_and_patterns_but_not_in_secrets() {
        for (config, expected, needs_tracking) in [
            (json!({"topics": "x, orders", "errors.deadletterqueue.topic.name": "errors"}), "errors orders", false),
            (json!({"topic.prefix": "shop", "database.password": "hunter2"}), "shop.users", false),
            (json!({"topics.regex": r"logs-\d+|order"}), "logs-7", false),
            (json!({"topics.regex": "(?!a).*"}), &TOPICS.join(" "), false),
            (json!({"kafka.topic": "orders", "transforms": "route"}), "orders", true),
            (json!({"topic": "${env:TOPIC}"}), "", true),
        ] {
            let value = json!({ "properties": config }).to_string();
            assert!(is_of_connect("connector-c", value.as_bytes()) && !is_of_connect("task-7", b"{}"));
            let mut state = ConnectState::default();
            for _ in 0..2 {
                state.apply("connector-c", Some(value.as_bytes()));
            }

            let mut found = BTreeSet::new();
            state.for_each(&mut TOPICS.into_iter(), &mut |topic, _| {
                found.extend(TOPICS.into_iter().find(|it| *it == topic))
            });
            assert_eq!((&*Vec::from_iter(found).join(" "), state.needs_tracking()), (expected, needs_tracking));

            state.apply("connector-c", None);
            assert_eq!(state.bytes(), 0, "{config}");
        }
    }
}
