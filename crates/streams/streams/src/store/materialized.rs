//! The name and the options of a store, and the configuration of its changelog.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::Layout;
use crate::data::millis;

/// How much longer than its store a changelog keeps records (`windowstore.changelog.additional.retention.ms`).
const ADDITIONAL_RETENTION_MS: i64 = 24 * 60 * 60 * 1000;

/// The name and the options of a state store. A plain name converts to it.
///
/// The changelog is `<application id>-<name>-changelog`. Every store has an explicit name, so that a change to the
/// topology never renames state. To take over from a Java application, use the names that it generated.
#[derive(Clone, Debug)]
#[must_use]
pub struct Materialized {
    pub(crate) name: String,
    pub(crate) retention: Option<i64>,
    pub(crate) history: Option<i64>,
    pub(crate) time_to_live: Option<i64>,
    pub(crate) in_memory: bool,
    pub(crate) has_changelog: bool,
    pub(crate) emits_every_update: bool,
    /// What the store is built for, by aspect. See `built_for`.
    pub(crate) aspects: BTreeMap<String, String>,
    changelog_configs: BTreeMap<String, String>,
}

impl Materialized {
    /// A store with the default options: it is on disk, has a changelog, keeps only the latest version of each row, and
    /// does not expire rows apart from closed windows.
    pub fn new(name: impl Into<String>) -> Materialized {
        Materialized {
            name: name.into(),
            retention: None,
            history: None,
            time_to_live: None,
            in_memory: false,
            has_changelog: true,
            emits_every_update: false,
            aspects: BTreeMap::new(),
            changelog_configs: BTreeMap::new(),
        }
    }

    /// Keeps windows for this long, so that they can be queried after they close. The default and the minimum is the
    /// time until a window closes.
    pub fn retention(self, retention: Duration) -> Materialized {
        Materialized { retention: Some(millis(retention)), ..self }
    }

    /// Keeps the versions of each row for `history`. Joins with a stream then use the version that was valid at the
    /// stream record's time. Writes that are older than the history are dropped.
    pub fn versioned(self, history: Duration) -> Materialized {
        Materialized { history: Some(millis(history)), ..self }
    }

    /// Deletes each row of a table whose timestamp is `time_to_live` behind the task's stream time, and emits a
    /// tombstone for it. The table is swept periodically, so a row can stay for an eighth of that time longer.
    pub fn expire_after(self, time_to_live: Duration) -> Materialized {
        Materialized { time_to_live: Some(millis(time_to_live)), ..self }
    }

    /// Emits every update of an aggregate at once. By default, an aggregate emits the latest value of each key when
    /// the task commits or its cache is full.
    pub fn emit_every_update(self) -> Materialized {
        Materialized { emits_every_update: true, ..self }
    }

    /// Keeps the store in memory instead of on disk.
    pub fn in_memory(self) -> Materialized {
        Materialized { in_memory: true, ..self }
    }

    /// Disables the changelog. The state then stays on the instance when its task moves to another one.
    ///
    /// A store on disk survives restarts and an application reset. A task that returns within `state.cleanup.delay.ms`
    /// finds its old rows. Use [`in_memory`](Self::in_memory) for a store that always starts empty.
    pub fn without_changelog(self) -> Materialized {
        Materialized { has_changelog: false, ..self }
    }

    /// Sets a topic configuration of the changelog.
    pub fn changelog_config(mut self, key: impl Into<String>, value: impl Into<String>) -> Materialized {
        self.changelog_configs.insert(key.into(), value.into());
        self
    }

    /// Adds to what the store is built for, such as `built_for("unit", "cents")`. The application does not start if
    /// the store was built with another value; see `state.changed.action`.
    ///
    /// The library itself records the operator, the windows and the codecs, but cannot compare closures. A new aspect
    /// counts as a change too.
    pub fn built_for(mut self, aspect: impl Into<String>, value: impl Into<String>) -> Materialized {
        self.aspects.insert(aspect.into(), value.into());
        self
    }

    /// Sets the aspect `operator`, unless it is already set.
    pub(crate) fn of_operator(mut self, operator: &str) -> Materialized {
        self.aspects.entry("operator".to_owned()).or_insert_with(|| operator.to_owned());
        self
    }

    /// Returns the topic configuration of the changelog, as Kafka Streams sets it.
    /// `retention` is the store's, in milliseconds. The user's `changelog_config` takes precedence.
    pub(crate) fn topic_configs(&self, layout: Layout, retention: i64) -> BTreeMap<String, String> {
        // `time_key` is the configuration that must cover the store's retention.
        let (policy, time_key) = match layout {
            Layout::KeyValue | Layout::Suppress => ("compact", None),
            Layout::Window { .. } | Layout::Session => ("compact,delete", Some("retention.ms")),
            Layout::Join => ("delete", Some("retention.ms")),
            Layout::Versioned => ("compact", Some("min.compaction.lag.ms")),
        };
        let mut configs = BTreeMap::from([("cleanup.policy".to_owned(), policy.to_owned())]);
        configs.extend(time_key.map(|key| (key.to_owned(), (retention + ADDITIONAL_RETENTION_MS).to_string())));
        configs.extend(self.changelog_configs.clone());
        configs
    }

    /// Returns the keys of the changelog's configuration that are the store's own, and not defaults.
    /// The application's `topic.*` keys do not override them.
    pub(crate) fn fixed_topic_keys(&self, layout: Layout) -> BTreeSet<String> {
        // Only `cleanup.policy` can be a default, unless the user has set it for this store. A join's changelog always
        // keeps its policy.
        let is_default = |key: &String| {
            key == "cleanup.policy" && layout != Layout::Join && !self.changelog_configs.contains_key(key)
        };
        // Only the keys matter, so the retention is arbitrary.
        self.topic_configs(layout, 0).into_keys().filter(|key| !is_default(key)).collect()
    }

    /// Returns the layout and the retention of a store that is not windowed.
    pub(crate) fn key_value_layout(&self) -> (Layout, i64) {
        self.history.map_or((Layout::KeyValue, 0), |history| (Layout::Versioned, history))
    }
}

impl From<&str> for Materialized {
    fn from(name: &str) -> Materialized {
        Materialized::new(name)
    }
}

impl From<String> for Materialized {
    fn from(name: String) -> Materialized {
        Materialized::new(name)
    }
}
