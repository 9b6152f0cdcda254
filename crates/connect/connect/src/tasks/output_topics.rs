//! Watches the topics that a source writes.
//!
//! A producer waits for a missing topic without an error, and writes to a recreated one as if nothing had happened. So the
//! worker looks at the topics itself: to name the one that holds up the records, and to notice one that has lost them.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use conditions::Condition;
use conditions::table::services::TASK_STALLED;
use connect_api::{Error, Observer, RecreatedTopic, Result, TableKey};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};
use vltava_client::environment::clock;
use vltava_client::{Admin, ConfigResource, ErrorCode};

use super::control::Control;
use super::leaders;
use crate::offsets::topic_ids::{MAX_TOPICS, TopicId, TopicIds};

/// The time between two comparisons of the topics' ids.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// A topic is checked this long after its first record, which may have to create it, and this often while it is missing.
const NEW_TOPIC_DELAY: Duration = Duration::from_secs(2);
/// A deleted topic that has had no record for this long, such as a dropped table's, explains no later stall.
const UNUSED_AFTER: Duration = Duration::from_secs(60);
/// The search for a stall's cause starts this long before the stall is reported, so that the log has the cause too.
const DIAGNOSIS_TIMEOUT: Duration = Duration::from_secs(2);
const DIAGNOSIS_INTERVAL: Duration = Duration::from_secs(3);

const UNACKNOWLEDGED: &str =
    "Kafka has not acknowledged its records; check that their topics exist and have enough in-sync replicas";
const CREATION_ADVICE: &str = "with topic.creation.default.partitions and topic.creation.default.replication.factor, and \
    the permission Create, the connector creates new topics itself";
const RECREATED: &str = "the topic was deleted and created again, so it lacks the records that the source had written; to \
    write them again, stop the connector, and move its offsets back or reset them";

pub(super) struct OutputTopics {
    /// The admin client of the task's producer.
    admin: Admin,
    /// It has the producer's settings, but its own connections, on which no request waits behind a slow Produce. It
    /// connects at the first stall.
    prober: Admin,
    control: Arc<Control>,
    /// How long an acknowledgement may take before the task is stalled.
    stall_timeout: Duration,
    /// Whether the plug-in deals with a topic that has lost its records. Otherwise a user must.
    plugin_repairs: bool,
    /// When this run last had a record for each topic.
    used: Mutex<BTreeMap<String, Instant>>,
    needs_check: Notify,
    /// The recreated topics that the plug-in has not asked for yet.
    recreated: Mutex<BTreeSet<String>>,
    tables: Mutex<DeclaredTables>,
}

/// The topics that the plug-in has declared as those of tables, for [`super::table_topics`].
#[derive(Default)]
struct DeclaredTables {
    /// The last declaration of each topic.
    keys: BTreeMap<String, TableKey>,
    /// The topics whose configuration must be checked.
    unchecked: BTreeSet<String>,
}

impl OutputTopics {
    pub fn new(
        admin: Admin,
        prober: Admin,
        control: Arc<Control>,
        stall_timeout: Duration,
        plugin_repairs: bool,
    ) -> OutputTopics {
        let needs_check = Notify::new();
        OutputTopics {
            admin,
            prober,
            control,
            stall_timeout,
            plugin_repairs,
            used: Mutex::default(),
            needs_check,
            recreated: Mutex::default(),
            tables: Mutex::default(),
        }
    }

    /// Notes the topic of a record that is about to be sent.
    pub fn note(&self, topic: &str) {
        let mut used = self.used.lock();
        if let Some(used_at) = used.get_mut(topic) {
            *used_at = Instant::now();
        } else if used.len() < MAX_TOPICS {
            used.insert(topic.to_owned(), Instant::now());
            // The id of a new topic is recorded soon, without a wait for `CHECK_INTERVAL`.
            self.needs_check.notify_one();
        }
    }

    /// See [`TaskHost::declare_table_topic`](connect_api::TaskHost::declare_table_topic).
    pub fn declare_table(&self, topic: &str, key: TableKey) {
        let mut tables = self.tables.lock();
        if tables.keys.insert(topic.to_owned(), key) != Some(key) {
            tables.unchecked.insert(topic.to_owned());
        }
    }

    /// The topics of tables that were recreated, or declared with another key, since the last call.
    pub fn take_unchecked_tables(&self) -> Vec<(String, TableKey)> {
        let mut tables = self.tables.lock();
        let unchecked = std::mem::take(&mut tables.unchecked);
        unchecked.into_iter().filter_map(|topic| tables.keys.get(&topic).map(|key| (topic, *key))).collect()
    }

    /// Reports that a topic may lack records that the source has written, so that the plug-in can write them again.
    pub fn report_lost_records(&self, topic: &str, message: &str) {
        if self.plugin_repairs {
            // `None` means that the worker knows no table whose snapshot would repair the topic.
            self.control.copy_differs(&difference_key(topic), None, message);
        } else {
            self.control.stop_at_difference(&difference_key(topic), message);
        }
        self.recreated.lock().insert(topic.to_owned());
    }

    /// Whether the topic is compacted. Without the permission DescribeConfigs, it is taken not to be.
    pub async fn is_compacted(&self, topic: &str) -> Result<bool> {
        let described = self.admin.describe_configs([ConfigResource::topic(topic)], Default::default()).await;
        match described.into_values().next() {
            Some(Ok(entries)) => {
                let policy = entries.into_iter().find(|entry| entry.name == "cleanup.policy");
                Ok(policy.and_then(|entry| entry.value).is_some_and(|policy| policy.contains("compact")))
            }
            Some(Err(error)) if error.code() != Some(ErrorCode::TopicAuthorizationFailed) => {
                Err(Error::failed(format!("cannot read cleanup.policy of the topic {topic}: {error}")))
            }
            _ => Ok(false),
        }
    }

    /// Awaits `work`, which waits for Kafka. The task is stalled while that takes too long.
    pub async fn watch<T>(&self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        if let Ok(outcome) = timeout(self.stall_timeout.saturating_sub(DIAGNOSIS_TIMEOUT), &mut work).await {
            return outcome;
        }
        tokio::select! {
            biased;
            outcome = work => outcome,
            never = Box::pin(self.keep_reporting_stall()) => match never {},
        }
    }

    /// Holds the condition of a stall, the problem that the cluster's health reports, and keeps its cause up to date.
    async fn keep_reporting_stall(&self) -> Infallible {
        let raiser = self.control.monitor.conditions.raiser();
        // The sleep keeps a quick diagnosis from reporting the stall before `stall_timeout` is over.
        let (first, ()) = tokio::join!(biased; timeout(DIAGNOSIS_TIMEOUT, self.diagnose()), sleep(DIAGNOSIS_TIMEOUT));
        let mut found = first.unwrap_or(None);
        let since_ms = clock().now_ms() - self.stall_timeout.as_millis() as i64;
        loop {
            let condition = found.unwrap_or_else(|| self.control.monitor.condition(&TASK_STALLED, UNACKNOWLEDGED));
            raiser.set([condition.since(since_ms)]);
            sleep(DIAGNOSIS_INTERVAL).await;
            found = self.diagnose().await;
        }
    }

    /// The condition of a stall, if a topic or a leader explains it.
    async fn diagnose(&self) -> Option<Condition> {
        let monitor = &self.control.monitor;
        let names = Vec::from_iter(self.used.lock().keys().cloned());
        let described = self.prober.describe_topics(names).await;
        for (name, topic) in &described {
            if topic.as_ref().is_err_and(|error| error.code() == Some(ErrorCode::UnknownTopicOrPartition)) {
                // A broker renders a service's remedies from its own table, so the command travels in the cause.
                let cause =
                    format!("the topic {name} does not exist; run `vltava topics create {name}`; {CREATION_ADVICE}");
                return Some(monitor.condition(&TASK_STALLED, &cause));
            }
        }
        let topics = Vec::from_iter(described.values().flatten());
        // This looks for a partition without a leader, or with one that does not respond. `|_| true` selects all.
        leaders::find_obstacle(&self.prober, monitor, &topics, |_| true).await
    }

    /// See [`TaskHost::take_recreated_topics`](connect_api::TaskHost::take_recreated_topics).
    pub fn take_recreated(&self) -> Vec<RecreatedTopic> {
        let names = std::mem::take(&mut *self.recreated.lock());
        names.into_iter().map(|name| RecreatedTopic { key: difference_key(&name), name }).collect()
    }

    /// Compares the ids of the topics with the stored ones, and never returns. `ids` is the connector's entry in the
    /// worker's offsets topic, which outlasts the task.
    pub async fn keep_comparing_ids(self: Arc<Self>, ids: TopicIds) {
        let mut denied = BTreeSet::new();
        loop {
            // A new or missing topic ends the wait early.
            if timeout(CHECK_INTERVAL, self.needs_check.notified()).await.is_ok() {
                sleep(NEW_TOPIC_DELAY).await;
            }
            let mut names = BTreeSet::from_iter(self.used.lock().keys().cloned());
            // The first task also watches the topics of earlier runs, whose source may have been idle since.
            if self.control.monitor.task == 0 {
                names.extend(ids.all().into_keys().filter(|name| !denied.contains(name)));
            }

            let mut current = BTreeMap::new();
            for (name, topic) in self.admin.describe_topics(names).await {
                match topic.map_err(|error| error.code()) {
                    // A broker that predates topic ids returns the id zero.
                    Ok(topic) if !topic.id.is_zero() => _ = current.insert(name, topic.id.to_string()),
                    Err(Some(ErrorCode::UnknownTopicOrPartition)) => self.note_missing(&name),
                    // Brokers log each denial, so a denied topic of an earlier run is not requested again.
                    Err(Some(ErrorCode::TopicAuthorizationFailed)) => _ = denied.insert(name),
                    // After any other error, the next round requests the topic again.
                    _ => {}
                }
            }
            if let Err(error) = self.compare_ids(&ids, current).await {
                let connector = &self.control.monitor.connector;
                // `scrub` masks the task's secrets.
                let error = self.control.owner.scrub(&error.message);
                tracing::warn!(connector, error, "cannot store the ids of the source's topics; retrying");
            }
        }
    }

    /// Forgets a missing topic that the source has stopped using, or else schedules another check soon.
    fn note_missing(&self, topic: &str) {
        let is_stalled = self.control.monitor.is_stalled();
        let mut used = self.used.lock();
        let Some(used_at) = used.get(topic) else { return };
        if !is_stalled && used_at.elapsed() >= UNUSED_AFTER {
            used.remove(topic);
        } else {
            // Records follow as soon as the topic exists, and only its id can show later that they were lost.
            self.needs_check.notify_one();
        }
    }

    /// Reports each topic whose id has changed as recreated, and stores the new ids. `current` has each id by the
    /// topic's name.
    async fn compare_ids(&self, ids: &TopicIds, mut current: BTreeMap<String, String>) -> Result<()> {
        let known = ids.all();
        current.retain(|name, id| known.get(name).is_none_or(|old| old.topic != *id));
        if current.is_empty() {
            return Ok(());
        }

        let include_fenced = false;
        let cluster = self.admin.describe_cluster(include_fenced).await.map_err(Error::failed)?.cluster_id;
        // A mirror on another cluster has another id, but the same records.
        for name in current.keys().filter(|name| known.get(*name).is_some_and(|old| old.cluster == cluster)) {
            self.tables.lock().unchecked.insert(name.clone());
            self.report_lost_records(name, RECREATED);
        }
        // The difference is stored first. With the new ids, no later run would find it.
        self.control.monitor.store_differences().await?;
        let changed = current.into_iter().map(|(name, topic)| (name, TopicId { cluster: cluster.clone(), topic }));
        ids.set(changed.collect()).await
    }
}

fn difference_key(topic: &str) -> String {
    format!("{topic} (recreated)")
}
