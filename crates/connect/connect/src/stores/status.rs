//! The store of statuses and active topics: the status topic in Apache's format, or memory for a standalone worker.
//!
//! A write never waits. It replaces the pending write of its key, so an unavailable cluster costs one entry per key.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use conditions::Conditions;
use conditions::table::services::WORKER_STALLED;
use connect_api::{ConsumerRecord, ErrorKind, Result};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::sync::Notify;
use types::Backoff;
use vltava_client::JobState;

use super::log::{Entry, LogSettings, TopicLog};
use crate::job::Job;
use crate::stall::{self, KAFKA_STALL_TIMEOUT};

const RETRY_DELAY: Duration = Duration::from_secs(1);
const TOPIC_PREFIX: &str = "status-topic-";
/// The field of a status with the conditions of its job, the problems that it has now. It is absent if there are none.
pub(crate) const CONDITIONS: &str = "conditions";

/// Values by the keys of their records. Null is a tombstone.
#[derive(Default)]
struct Tables {
    stored: BTreeMap<String, Value>,
    /// Writes that have not been read back yet. They take precedence.
    pending: BTreeMap<String, Value>,
    /// The statuses of this worker's jobs.
    own: BTreeMap<String, Value>,
}

impl Tables {
    fn get(&self, key: &str) -> Option<&Value> {
        self.pending.get(key).or_else(|| self.stored.get(key)).filter(|value| !value.is_null())
    }

    fn store(&mut self, key: String, value: Value) {
        if value.is_null() {
            self.stored.remove(&key);
        } else {
            self.stored.insert(key, value);
        }
    }

    /// Applies a record. A job's former worker may write after this one, so the status is then written again.
    fn apply(&mut self, key: String, value: Value) {
        // Such a late write is another worker's UNASSIGNED, or has an earlier generation of the workers' group.
        if let Some(own) = self.own.get(&key)
            && value["worker_id"] != own["worker_id"]
            && (value["state"] == JobState::Unassigned.as_str()
                || value["generation"].as_i64() < own["generation"].as_i64())
        {
            self.pending.insert(key.clone(), own.clone());
        }
        self.store(key, value);
    }
}

#[derive(Default)]
struct Shared {
    tables: Mutex<Tables>,
    changed: Notify,
}

/// The statuses of all connectors and tasks of the group.
#[derive(Default)]
pub(crate) struct StatusStore {
    shared: Arc<Shared>,
    log: Option<TopicLog>,
}

impl StatusStore {
    pub(crate) async fn in_topic(settings: LogSettings) -> Result<StatusStore> {
        let shared = Arc::new(Shared::default());
        let reader = shared.clone();
        let apply = move |record: &ConsumerRecord| {
            let key = String::from_utf8_lossy(record.key.as_deref().unwrap_or_default()).into_owned();
            let value = record.value.as_deref().and_then(|bytes| serde_json::from_slice(bytes).ok());
            // A value that is no JSON object counts as a tombstone.
            reader.tables.lock().apply(key, value.filter(Value::is_object).unwrap_or_default());
            // `apply` may have queued a write.
            reader.changed.notify_one();
        };
        Ok(StatusStore { shared, log: Some(TopicLog::open(settings, Box::new(apply)).await?) })
    }

    pub(crate) fn get(&self, job: &Job) -> Option<Value> {
        self.shared.tables.lock().get(&job_key(job)).cloned()
    }

    /// Sets the status of a job that this worker runs. It keeps its conditions.
    pub(crate) fn put(&self, job: &Job, mut status: Value) {
        let key = job_key(job);
        let mut tables = self.shared.tables.lock();
        if let Some(conditions) = tables.own.get(&key).and_then(|own| own.get(CONDITIONS)) {
            status[CONDITIONS] = conditions.clone();
        }
        // An unchanged status is not written again.
        if tables.own.insert(key.clone(), status.clone()).as_ref() != Some(&status) {
            self.write(&mut tables, key, status);
        }
    }

    /// Replaces the conditions in the statuses of all jobs that this worker runs.
    pub(crate) fn set_conditions(&self, conditions: BTreeMap<Job, Vec<Value>>) {
        let mut conditions: BTreeMap<String, Value> =
            conditions.into_iter().map(|(job, of_job)| (job_key(&job), of_job.into())).collect();
        let mut tables = self.shared.tables.lock();
        let mut changed = Vec::new();
        for (key, status) in &mut tables.own {
            let new = conditions.remove(key);
            if let Some(fields) = status.as_object_mut().filter(|fields| fields.get(CONDITIONS) != new.as_ref()) {
                fields.remove(CONDITIONS);
                fields.extend(new.map(|new| (CONDITIONS.to_owned(), new)));
                changed.push((key.clone(), status.clone()));
            }
        }
        for (key, status) in changed {
            self.write(&mut tables, key, status);
        }
    }

    /// Sets the last status of a job that has stopped on this worker. Null removes the status.
    pub(crate) fn release(&self, job: &Job, status: Value) {
        let key = job_key(job);
        let mut tables = self.shared.tables.lock();
        tables.own.remove(&key);
        self.write(&mut tables, key, status);
    }

    /// Whether a task of this connector has not stopped yet.
    pub(crate) fn has_running_task(&self, connector: &str) -> bool {
        let prefix = format!("status-task-{connector}-");
        let tables = self.shared.tables.lock();
        let keys = tables.stored.keys().chain(tables.pending.keys());
        // The rest of the key must be a number, because another connector's name may begin with this one's and a
        // hyphen.
        let mut tasks = keys.filter(|key| key.strip_prefix(&prefix).is_some_and(|task| task.parse::<u32>().is_ok()));
        tasks.any(|key| tables.get(key).is_some_and(|status| status["state"] != JobState::Unassigned.as_str()))
    }

    /// The topics that a connector has used since the last reset, in order.
    pub(crate) fn topics(&self, connector: &str) -> Vec<String> {
        let tables = self.shared.tables.lock();
        let keys = tables.stored.keys().chain(tables.pending.keys()).filter(|key| tables.get(key).is_some());
        let pairs = keys.filter_map(|key| key.strip_prefix(TOPIC_PREFIX)?.split_once(":connector-"));
        let mut topics: Vec<String> = pairs.filter(|pair| pair.1 == connector).map(|pair| pair.0.to_owned()).collect();
        topics.sort();
        topics.dedup();
        topics
    }

    /// Records that a task uses a topic, unless its connector has that topic already.
    pub(crate) fn add_topic(&self, task: &Job, topic: &str, now_ms: i64) {
        let key = topic_key(&task.connector, topic);
        let mut tables = self.shared.tables.lock();
        if tables.get(&key).is_none() {
            let value =
                json!({"name": topic, "connector": task.connector, "task": task.task, "discoverTimestamp": now_ms});
            self.write(&mut tables, key, json!({"topic": value}));
        }
    }

    pub(crate) fn reset_topics(&self, connector: &str) {
        for topic in self.topics(connector) {
            self.write(&mut self.shared.tables.lock(), topic_key(connector, &topic), Value::Null);
        }
    }

    /// Queues a value for `keep_writing`. Without a topic, it is stored at once.
    fn write(&self, tables: &mut Tables, key: String, value: Value) {
        if self.log.is_some() {
            tables.pending.insert(key, value);
            self.shared.changed.notify_one();
        } else {
            tables.store(key, value);
        }
    }

    /// Sends the pending writes as they come. It never returns.
    pub(crate) async fn keep_writing(&self, conditions: &Conditions) {
        let topic = self.log.as_ref().map_or("", TopicLog::topic);
        let stalled = |cause: &str| WORKER_STALLED.because(format_args!("cannot write statuses: {cause}")).topic(topic);
        let is_slow = || stalled("Kafka has not acknowledged them");
        let mut retry = conditions.retry(Backoff::constant(RETRY_DELAY));
        loop {
            self.shared.changed.notified().await;
            // `stall::watch` awaits the flush, and raises the condition from `is_slow` if that takes longer than the
            // timeout.
            while let Err(error) = stall::watch(conditions, KAFKA_STALL_TIMEOUT, is_slow, self.flush()).await {
                // Both calls raise the condition and return the delay. `passing` announces it only after a grace
                // period.
                let delay = match error.kind {
                    ErrorKind::Retriable => retry.passing(stalled(&error.message)),
                    _ => retry.lasting(stalled(&error.message)),
                };
                tokio::time::sleep(delay).await;
            }
            retry.succeeded();
        }
    }

    /// Sends the pending writes, and reads the topic to its end, so that `stored` has them. After an error they stay
    /// pending.
    pub(crate) async fn flush(&self) -> Result<()> {
        let pending = self.shared.tables.lock().pending.clone();
        let Some(log) = self.log.as_ref().filter(|_| !pending.is_empty()) else { return Ok(()) };
        // An entry is a record's key and value. Null becomes a tombstone.
        let entry = |(key, value): (&String, &Value)| -> Entry {
            (key.clone().into(), (!value.is_null()).then(|| value.to_string().into()))
        };
        log.write(&pending.iter().map(entry).collect::<Vec<_>>()).await?;
        log.read_to_end().await?;
        let mut tables = self.shared.tables.lock();
        // A key that has received another value meanwhile stays pending.
        tables.pending.retain(|key, value| pending.get(key) != Some(value));
        // Another worker may have overwritten one of these keys. `apply` has then queued this worker's status again,
        // but `retain` has just dropped it, because it equals the value that was sent. Applying the latest value once
        // more restores that write.
        for key in pending.into_keys() {
            if !tables.pending.contains_key(&key) {
                let latest = tables.stored.get(&key).cloned().unwrap_or_default();
                tables.apply(key, latest);
            }
        }
        // This wakes `keep_writing` for the writes that are still pending.
        self.shared.changed.notify_one();
        Ok(())
    }
}

/// The key of a job's status record. A job displays as `CONNECTOR`, or as `CONNECTOR-TASK` for a task.
fn job_key(job: &Job) -> String {
    format!("status-{}-{job}", if job.task.is_some() { "task" } else { "connector" })
}

fn topic_key(connector: &str, topic: &str) -> String {
    format!("{TOPIC_PREFIX}{topic}:connector-{connector}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn owner_writes_its_status_again_after_a_former_owner() {
        let status = |state, worker, generation| json!({"state": state, "worker_id": worker, "generation": generation});
        for (read, is_written_again) in [
            (status("UNASSIGNED", "other", 9), true),
            (status("RUNNING", "other", 4), true),
            (Value::Null, true),
            (status("RUNNING", "other", 6), false),
            (status("PAUSED", "me", 4), false),
        ] {
            let mut tables = Tables { own: [("k".to_owned(), status("RUNNING", "me", 5))].into(), ..Tables::default() };
            tables.apply("k".to_owned(), read.clone());
            assert_eq!(tables.pending.contains_key("k"), is_written_again, "{read}");
        }
    }
}
