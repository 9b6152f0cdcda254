//! The records of the config topic in Apache's format, and the state that results from them. There is no I/O here.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use connect_api::Properties;
use serde_json::{Value, json};

use crate::job::Job;

/// The state that a user has requested for a connector.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum TargetState {
    #[default]
    Started,
    Paused,
    Stopped,
}

/// The key with which workers sign their requests to each other.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct SessionKey {
    pub(crate) bytes: Vec<u8>,
    pub(crate) created_ms: i64,
}

/// A request to restart. Its `task` is an addition to Apache's record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Restart {
    pub(crate) include_tasks: bool,
    pub(crate) only_failed: bool,
    /// Restarts only this task, and not the connector.
    pub(crate) task: Option<u32>,
}

/// One record. `None` is a tombstone.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum ConfigRecord {
    Connector(String, Option<Properties>),
    Task(Job, Properties),
    /// Makes this number of the preceding task configs take effect.
    Commit(String, u32),
    Target(String, Option<TargetState>),
    Restart(String, Restart),
    /// The producers of all earlier tasks are fenced, and this number of tasks may start.
    TaskCount(String, u32),
    SessionKey(SessionKey),
    /// The name and the level of a logger, for all workers.
    Logger(String, String),
}

impl ConfigRecord {
    /// The key and the value.
    pub(crate) fn encode(&self) -> (String, Option<Value>) {
        match self {
            Self::Connector(name, config) => {
                (format!("connector-{name}"), config.as_ref().map(|config| json!({"properties": config})))
            }
            Self::Task(job, config) => (format!("task-{job}"), Some(json!({"properties": config}))),
            Self::Commit(name, tasks) => (format!("commit-{name}"), Some(json!({"tasks": tasks}))),
            Self::Target(name, state) => {
                let value = state.map(|state| match state {
                    TargetState::Started => json!({"state": "STARTED", "state.v2": "STARTED"}),
                    TargetState::Paused => json!({"state": "PAUSED", "state.v2": "PAUSED"}),
                    // Workers that predate STOPPED read only `state`, so they see a paused connector.
                    TargetState::Stopped => json!({"state": "PAUSED", "state.v2": "STOPPED"}),
                });
                (format!("target-state-{name}"), value)
            }
            Self::Restart(name, restart) => {
                let mut value = json!({"include-tasks": restart.include_tasks, "only-failed": restart.only_failed});
                if let Some(task) = restart.task {
                    value["task"] = task.into();
                }
                (format!("restart-connector-{name}"), Some(value))
            }
            Self::TaskCount(name, count) => (format!("tasks-fencing-{name}"), Some(json!({"task-count": count}))),
            Self::SessionKey(SessionKey { bytes, created_ms }) => {
                let key = STANDARD.encode(bytes);
                let value = json!({"key": key, "algorithm": "HmacSHA256", "creation-timestamp": created_ms});
                ("session-key".to_owned(), Some(value))
            }
            Self::Logger(name, level) => (format!("logger-cluster-{name}"), Some(json!({"level": level}))),
        }
    }

    /// Returns `None` for an unknown or malformed record.
    pub(crate) fn decode(key: &str, value: Option<&[u8]>) -> Option<ConfigRecord> {
        let value: Value = value.map_or(Some(Value::Null), |bytes| serde_json::from_slice(bytes).ok())?;
        let name = |prefix: &str| key.strip_prefix(prefix).map(str::to_owned);
        let count = |field: &str| u32::try_from(value[field].as_u64()?).ok();
        let properties = || {
            let entries = value["properties"].as_object()?.iter();
            Some(entries.filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned()))).collect())
        };
        if let Some(name) = name("connector-") {
            Some(Self::Connector(name, if value.is_null() { None } else { Some(properties()?) }))
        } else if let Some(task) = name("task-") {
            Some(Self::Task(Job::parse_task(&task)?, properties()?))
        } else if let Some(name) = name("commit-") {
            Some(Self::Commit(name, count("tasks")?))
        } else if let Some(name) = name("target-state-") {
            let state = match value["state.v2"].as_str().or(value["state"].as_str()) {
                None if value.is_null() => None,
                Some("STARTED") => Some(TargetState::Started),
                Some("PAUSED") => Some(TargetState::Paused),
                Some("STOPPED") => Some(TargetState::Stopped),
                _ => return None,
            };
            Some(Self::Target(name, state))
        } else if let Some(name) = name("restart-connector-") {
            let include_tasks = value["include-tasks"] == true;
            let only_failed = value["only-failed"] == true;
            Some(Self::Restart(name, Restart { include_tasks, only_failed, task: count("task") }))
        } else if let Some(name) = name("tasks-fencing-") {
            Some(Self::TaskCount(name, count("task-count")?))
        } else if let Some(name) = name("logger-cluster-") {
            Some(Self::Logger(name, value["level"].as_str()?.to_owned()))
        } else if key == "session-key" {
            let bytes = STANDARD.decode(value["key"].as_str()?).ok()?;
            Some(Self::SessionKey(SessionKey { bytes, created_ms: value["creation-timestamp"].as_i64()? }))
        } else {
            None
        }
    }
}

/// A connector with its tasks.
#[derive(Clone, Default)]
pub(crate) struct StoredConnector {
    /// Its configuration, with placeholders.
    pub(crate) config: Arc<Properties>,
    /// The offset of that configuration.
    pub(crate) version: i64,
    pub(crate) tasks: Arc<Vec<Properties>>,
    /// The offset of the commit of those tasks.
    pub(crate) tasks_version: i64,
    /// The offset of the last restart request, by task and `only_failed`.
    restarts: BTreeMap<(Option<u32>, bool), i64>,
}

impl StoredConnector {
    /// Whether these are the stored tasks for every worker. Tasks that precede the connector's configuration must be
    /// written again: compaction removes the earlier configuration, and a worker that starts then ignores them.
    pub(crate) fn has_stored(&self, tasks: &[Properties]) -> bool {
        *self.tasks == tasks && (tasks.is_empty() || self.tasks_version > self.version)
    }

    /// Whether a request at or after the offset `since` restarts the connector or this task.
    /// `task` is `None` for the connector. A request with `only_failed` applies only if the job `has_failed`.
    pub(crate) fn must_restart(&self, task: Option<u32>, since: i64, has_failed: bool) -> bool {
        let is_requested = |only_failed| self.restarts.get(&(task, only_failed)).is_some_and(|at| *at >= since);
        is_requested(false) || (has_failed && is_requested(true))
    }
}

/// The content of the config topic.
#[derive(Default)]
pub(crate) struct ConfigState {
    /// The offset after the last record.
    pub(crate) offset: i64,
    /// The offset after the last record that changed the set of jobs.
    pub(crate) jobs_offset: i64,
    pub(crate) connectors: BTreeMap<String, StoredConnector>,
    /// The current session key, and the one before it.
    pub(crate) session_keys: [Option<SessionKey>; 2],
    /// The level of each logger that was set for all workers, with the offset of the request.
    pub(crate) loggers: BTreeMap<String, (String, i64)>,
    /// A target state may precede its connector.
    targets: BTreeMap<String, TargetState>,
    /// The task configurations that wait for their commit record, by connector and task.
    uncommitted: BTreeMap<String, BTreeMap<u32, Properties>>,
    /// A task count outlives its connector, because a new connector of that name must fence the old tasks.
    task_counts: BTreeMap<String, u32>,
    /// The connectors whose last commit of tasks has no `TaskCount` record after it.
    unfenced: BTreeSet<String>,
}

impl ConfigState {
    /// Applies the record at this offset of the topic. A job is a connector or a task. A record that changes the set of
    /// jobs advances `jobs_offset`, which makes the workers rebalance.
    pub(crate) fn apply(&mut self, offset: i64, record: ConfigRecord) {
        self.offset = offset + 1;
        match record {
            ConfigRecord::Connector(name, Some(config)) => {
                if !self.connectors.contains_key(&name) {
                    self.jobs_offset = self.offset;
                }
                let connector = self.connectors.entry(name).or_default();
                connector.config = Arc::new(config);
                connector.version = offset;
            }
            // The target state stays, because the leading worker deletes it with a separate tombstone.
            ConfigRecord::Connector(name, None) => {
                self.connectors.remove(&name);
                self.uncommitted.remove(&name);
                self.jobs_offset = self.offset;
            }
            // The configuration takes effect with the connector's next `Commit`. The job of such a record is a task, so
            // `job.task` is set.
            ConfigRecord::Task(job, config) => {
                self.uncommitted.entry(job.connector).or_default().extend(job.task.map(|task| (task, config)));
            }
            ConfigRecord::Commit(name, count) => self.commit(offset, name, count),
            ConfigRecord::Target(name, Some(state)) => drop(self.targets.insert(name, state)),
            ConfigRecord::Target(name, None) => drop(self.targets.remove(&name)),
            ConfigRecord::Restart(name, restart) => {
                let Some(connector) = self.connectors.get_mut(&name) else { return };
                let tasks = if restart.include_tasks { connector.tasks.len() as u32 } else { 0 };
                // The request is for the connector (`None`) or its one task, and with `include_tasks` for all tasks
                // too.
                let chosen = (0..tasks).map(Some).chain([restart.task]);
                // Only the request's offset is stored. The worker that runs a job checks it with `must_restart`.
                connector.restarts.extend(chosen.map(|task| ((task, restart.only_failed), offset)));
            }
            ConfigRecord::TaskCount(name, count) => {
                self.unfenced.remove(&name);
                self.task_counts.insert(name, count);
            }
            // The previous key stays valid, because a worker that signs a request may not have read the new one yet.
            ConfigRecord::SessionKey(key) => self.session_keys = [Some(key), self.session_keys[0].take()],
            ConfigRecord::Logger(name, level) => drop(self.loggers.insert(name, (level, offset))),
        }
    }

    /// Makes the `count` task configurations that were written before this record take effect.
    /// Compaction can leave an incomplete set. The connector then has no tasks until its worker generates them again.
    fn commit(&mut self, offset: i64, name: String, count: u32) {
        let mut written = self.uncommitted.remove(&name).unwrap_or_default();
        if let Some(connector) = self.connectors.get_mut(&name) {
            let tasks: Option<Vec<Properties>> = (0..count).map(|task| written.remove(&task)).collect();
            let tasks = tasks.unwrap_or_default();
            if tasks.len() != connector.tasks.len() {
                self.jobs_offset = self.offset;
            }
            connector.tasks = Arc::new(tasks);
            connector.tasks_version = offset;
        }
        // With exactly-once, the producers of the previous tasks must be fenced before these start.
        self.unfenced.insert(name);
    }

    pub(crate) fn target(&self, name: &str) -> TargetState {
        self.targets.get(name).copied().unwrap_or_default()
    }

    /// Whether the producers of the tasks before the current ones have yet to be fenced.
    pub(crate) fn needs_fencing(&self, name: &str) -> bool {
        self.unfenced.contains(name)
    }

    /// The number of tasks at the last fencing.
    pub(crate) fn fenced_task_count(&self, name: &str) -> u32 {
        self.task_counts.get(name).copied().unwrap_or(0)
    }

    pub(crate) fn has_job(&self, job: &Job) -> bool {
        let connector = self.connectors.get(&job.connector);
        connector.is_some_and(|connector| job.task.is_none_or(|task| (task as usize) < connector.tasks.len()))
    }

    pub(crate) fn jobs(&self) -> BTreeSet<Job> {
        let mut jobs = BTreeSet::new();
        for (name, connector) in &self.connectors {
            jobs.insert(Job::connector(name));
            jobs.extend((0..connector.tasks.len() as u32).map(|task| Job::task(name, task)));
        }
        jobs
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state_of(records: &[(&str, &str)]) -> ConfigState {
        let mut state = ConfigState::default();
        for (offset, (key, value)) in (0..).zip(records) {
            let value = Some(value.as_bytes()).filter(|value| !value.is_empty());
            let record = ConfigRecord::decode(key, value).unwrap();
            let written = (key.to_string(), value.map(|value| serde_json::from_slice(value).unwrap()));
            assert_eq!(record.encode(), written);
            state.apply(offset, record);
        }
        state
    }

    const CONFIG: &str = r#"{"properties":{"k":"v"}}"#;

    #[test]
    fn task_configs_take_effect_at_a_complete_commit() {
        let records = [
            ("target-state-a-1", r#"{"state":"PAUSED","state.v2":"STOPPED"}"#),
            ("session-key", r#"{"key":"AQI=","algorithm":"HmacSHA256","creation-timestamp":5}"#),
            ("connector-a-1", CONFIG),
            ("task-a-1-0", CONFIG),
            ("commit-a-1", r#"{"tasks":1}"#),
            ("task-a-1-1", CONFIG),
            ("commit-a-1", r#"{"tasks":2}"#),
        ];
        let tasks = |length| state_of(&records[..length]).connectors["a-1"].tasks.len();
        assert_eq!([4, 5, 6, 7].map(tasks), [0, 1, 1, 0]);
        assert_eq!(state_of(&records).target("a-1"), TargetState::Stopped);
    }

    #[test]
    fn task_count_outlives_its_connector() {
        let commit = ("commit-a", r#"{"tasks":1}"#);
        let first = [("connector-a", CONFIG), ("task-a-0", CONFIG), commit, ("tasks-fencing-a", r#"{"task-count":1}"#)];
        assert!(!state_of(&first).needs_fencing("a"));
        let state = state_of(&[&first[..], &[("connector-a", "")], &first[..3]].concat());
        assert_eq!((state.needs_fencing("a"), state.fenced_task_count("a")), (true, 1));
    }

    #[test]
    fn tasks_that_precede_their_connector_are_written_again() {
        let (connector, tasks) = (("connector-a", CONFIG), [Properties::from([("k".to_owned(), "v".to_owned())])]);
        let written = [("task-a-0", CONFIG), ("commit-a", r#"{"tasks":1}"#)];
        let records = [&[connector][..], &written, &[connector], &written].concat();
        let has_stored = |records| state_of(records).connectors["a"].has_stored(&tasks);
        assert!(has_stored(&records[..3]));
        assert!(!has_stored(&records[1..4]), "a worker that reads the compacted topic has no tasks");
        assert!(!has_stored(&records[..4]), "a worker that has read all records must write them again");
        assert!(has_stored(&records));
    }
}
