//! Keeps the current rows in the topics that a source has declared as those of tables.
//!
//! Retention would delete each row that has not changed for a week. So such a topic is compacted instead, with its
//! retention time as `min.compaction.lag.ms`: it keeps the same history, and behind that the last record of each key.
//! A `cleanup.policy` that a user has set for the topic stays. The topic's configuration is the only state, so each
//! start of the task completes what an earlier one has left.
//!
//! Compaction is right only while a key identifies a row. If the table loses its key, the topic gets its retention
//! back. If the keys become unsuitable in another way, either policy would remove rows, so the task fails.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use connect_api::{Error, ErrorKind, Record, Result, TableKey, TopicPartition};
use tokio::time::Instant;
use vltava_client::{
    Admin, ConfigChange, ConfigEntry, ConfigResource, ConfigSource, ErrorCode, Execution, IsolationLevel, NewTopic,
    OffsetSpec, Producer,
};

use super::control::Control;
use super::denial;
use super::output_topics::OutputTopics;
use super::topics::TopicCreator;
use crate::stores::log::{admin_error, create_topic, partition_count};

const POLICY: &str = "cleanup.policy";
const MIN_LAG: &str = "min.compaction.lag.ms";
const MAX_LAG: &str = "max.compaction.lag.ms";
/// Kafka's default `retention.ms`, for a topic whose retention time is unknown or unlimited.
const WEEK_MS: i64 = 7 * 24 * 3_600_000;

/// A migration or a restore can leave a table without a key for a moment. Its topic stays compacted for this long.
const KEYLESS_GRACE: Duration = Duration::from_secs(600);

const WAS_NOT_COMPACTED: &str = "the topic was not compacted until now, so retention may have deleted rows of its table; \
    read the table again with `vltava connect snapshot`";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Policy {
    /// The topic did not exist at the last check.
    Missing,
    /// The topic has the configs of [`compaction`], so a worker has probably set them.
    CompactedByWorker,
    Compacted,
    NotCompacted,
    /// The task may not read the topic's configuration.
    Unknown,
}

impl Policy {
    fn of(policy: &str) -> Policy {
        if policy.contains("compact") { Policy::Compacted } else { Policy::NotCompacted }
    }
}

#[derive(Clone, Copy)]
struct Table {
    key: TableKey,
    policy: Policy,
    checked_at: Instant,
}

pub(super) struct TableTopics {
    producer: Producer,
    /// It has the producer's credentials.
    admin: Admin,
    outputs: Arc<OutputTopics>,
    control: Arc<Control>,
    /// The worker's `topic.creation.enable`.
    may_create: bool,
    tables: HashMap<String, Table>,
}

impl TableTopics {
    pub fn new(producer: Producer, outputs: Arc<OutputTopics>, control: Arc<Control>, may_create: bool) -> TableTopics {
        TableTopics { admin: producer.admin(), producer, outputs, control, may_create, tables: HashMap::new() }
    }

    /// Checks the topics that were declared or recreated since the last call. A table that never changes needs this most.
    pub async fn check_declared(&mut self) -> Result<()> {
        for (topic, key) in self.outputs.take_unchecked_tables() {
            let policy = Box::pin(self.check(&topic, key)).await?;
            self.tables.insert(topic, Table { key, policy, checked_at: Instant::now() });
        }
        Ok(())
    }

    /// Whether the topic's records may have keys. `None` if it is not the topic of a table.
    pub fn has_key(&self, topic: &str) -> Option<bool> {
        self.tables.get(topic).map(|table| table.key != TableKey::Missing)
    }

    /// Whether [`TableTopics::create`] must precede a record for this topic.
    pub fn is_missing(&self, topic: &str) -> bool {
        self.tables.get(topic).is_some_and(|table| table.key == TableKey::Row && table.policy == Policy::Missing)
    }

    /// Whether a table's topic may reject this record for its lack of a key. A truncate has none, and a migration can
    /// leave a table without one.
    pub fn needs_filler_key(&self, record: &Record) -> bool {
        record.key.value.is_null()
            && self.tables.get(&*record.topic).is_some_and(|table| match table.policy {
                Policy::CompactedByWorker | Policy::Compacted => true,
                Policy::NotCompacted => false,
                Policy::Missing | Policy::Unknown => table.key == TableKey::Row,
            })
    }

    /// Whether [`TableTopics::end_compaction`] must precede a row with a filler key, which compaction never removes.
    pub fn must_end_compaction(&self, topic: &str) -> bool {
        self.tables.get(topic).is_some_and(|table| {
            table.key == TableKey::Missing
                && table.policy == Policy::CompactedByWorker
                && table.checked_at.elapsed() >= KEYLESS_GRACE
        })
    }

    /// Gives the topic of a table that has lost its key its retention back.
    pub async fn end_compaction(&mut self, topic: &str) -> Result<()> {
        // A user may have chosen a policy since the last check.
        if self.check(topic, TableKey::Missing).await? == Policy::CompactedByWorker {
            let changes = [POLICY, MIN_LAG, MAX_LAG].map(ConfigChange::delete);
            let problem = format!("the compacted topic {topic} would grow without limit, because its table has no key");
            self.alter(topic, &changes, Execution::Apply, &problem).await?;
            tracing::warn!(topic, "turned off compaction for the topic of a table without a key");
        }
        // The rows still get filler keys in this run, because the brokers apply the change only after a moment.
        self.tables.entry(topic.to_owned()).and_modify(|table| table.policy = Policy::Compacted);
        Ok(())
    }

    /// Creates the topic of a table with a key. `creator` has the connector's `topic.creation.*` keys, if it has any.
    pub async fn create(&mut self, topic: &str, creator: Option<&TopicCreator>) -> Result<()> {
        let key = TableKey::Row;
        // A sink may have had the broker create the topic since.
        let mut policy = self.check(topic, key).await?;
        if policy == Policy::Missing {
            policy = match self.create_compacted(topic, creator).await? {
                // Without this check, the task would run now and fail only at its next start.
                Some(_) if self.describe(topic).await.is_ok_and(|entries| entries.is_none()) => {
                    return Err(self.unreadable(topic).await);
                }
                Some(policy) => policy,
                None => self.check(topic, key).await?,
            };
        }
        self.tables.insert(topic.to_owned(), Table { key, policy, checked_at: Instant::now() });
        Ok(())
    }

    /// Returns the policy if this call has created the topic with one.
    async fn create_compacted(&self, topic: &str, creator: Option<&TopicCreator>) -> Result<Option<Policy>> {
        if !self.may_create {
            // This waits until the broker or a user has created the topic.
            return self.producer.partitions_for(topic).await.map(|_| None).map_err(Error::failed);
        }
        let (client, admin, (mut new, prefix)) = match creator {
            Some(creator) => ("admin", &creator.admin, creator.plan(topic)),
            None => ("producer", &self.admin, (NewTopic::with_defaults(topic), "topic.creation.default")),
        };
        if !new.configs.contains_key(POLICY) {
            // The broker returns the configuration that the topic would have. The creation reports any error.
            let planned = admin.create_topics([new.clone()], Execution::ValidateOnly).await.into_values().next();
            let planned = planned.and_then(|planned| planned.ok()?.configs).unwrap_or_default();
            let value = |key: &str| new.configs.get(key).or_else(|| planned.get(key)?.as_ref()).cloned();
            let configs = compaction(value, |key| new.configs.contains_key(key));
            new.configs.extend(configs);
        }

        let policy = new.configs.get(POLICY).map(|policy| Policy::of(policy));
        match create_topic(admin, new, prefix).await {
            Ok(partitions) => Ok(partitions.and(policy)),
            Err(error) => Err(denial::explain_creation(error, topic, client, admin, &self.control.monitor).await),
        }
    }

    /// Returns the topic's policy. If a key identifies a row, it first compacts a topic that would lose rows.
    async fn check(&self, topic: &str, key: TableKey) -> Result<Policy> {
        let partitions = match partition_count(&self.admin, topic).await {
            Ok(Some(partitions)) => partitions,
            Err(error) if error.kind == ErrorKind::Retriable => return Err(error),
            // The table's first record reports a denial or an invalid name.
            Ok(None) | Err(_) => return Ok(Policy::Missing),
        };
        let Some(entries) = self.describe(topic).await? else {
            return if key == TableKey::Row { Err(self.unreadable(topic).await) } else { Ok(Policy::Unknown) };
        };

        let entry = |name: &str| entries.iter().find(|entry| entry.name == name);
        let value = |name: &str| entry(name).and_then(|entry| entry.value.clone());
        let is_own = |name: &str| entry(name).is_some_and(|entry| entry.source == ConfigSource::DynamicTopic);
        let policy = match is_compacted_by_worker(|name| value(name).filter(|_| is_own(name))) {
            true => Policy::CompactedByWorker,
            false => Policy::of(&value(POLICY).unwrap_or_default()),
        };
        let configs = compaction(value, is_own);
        match key {
            TableKey::Row if !configs.is_empty() => {
                self.compact(topic, partitions, configs).await?;
                Ok(Policy::Compacted)
            }
            TableKey::Unsuitable(reason) if policy == Policy::CompactedByWorker => Err(Error::failed(format!(
                "the topic {topic} is compacted, which could remove current rows or keep deleted ones, because \
                 {reason}; undo that, or run `vltava configs alter --topic {topic} --set {POLICY}=delete`, with \
                 `--set retention.ms=-1` if the older rows must stay"
            ))),
            _ => Ok(policy),
        }
    }

    /// The topic's configs, or `None` if the task may not read them.
    async fn describe(&self, topic: &str) -> Result<Option<Vec<ConfigEntry>>> {
        let described = self.admin.describe_configs([ConfigResource::topic(topic)], Default::default()).await;
        match described.into_values().next().transpose() {
            Ok(entries) => Ok(Some(entries.unwrap_or_default())),
            Err(error) if error.code() == Some(ErrorCode::TopicAuthorizationFailed) => Ok(None),
            Err(error) => Err(admin_error(&error).context(format!("cannot read the configs of {topic}"))),
        }
    }

    async fn unreadable(&self, topic: &str) -> Error {
        let error = Error::failed(format!(
            "retention may delete rows of the table in the topic {topic}, whose configs the connector may not read \
             (DescribeConfigs is enough if you set the topic's {POLICY} yourself)"
        ));
        denial::explain_configs(error, topic, &self.admin, &self.control.monitor).await
    }

    /// Changes a topic's configs. `problem` is what happens without the change.
    async fn alter(&self, topic: &str, changes: &[ConfigChange], execution: Execution, problem: &str) -> Result<()> {
        let results = self.admin.alter_configs([(ConfigResource::topic(topic), changes.to_vec())], execution).await;
        let Err(error) = results.into_values().collect::<Result<(), _>>() else { return Ok(()) };
        let way_on =
            format!("to let its records expire, run `vltava configs alter --topic {topic} --set {POLICY}=delete`");
        match error.code() {
            Some(ErrorCode::TopicAuthorizationFailed) => {
                let error =
                    Error::failed(format!("{problem}, and the connector may not change its configs ({way_on})"));
                Err(denial::explain_configs(error, topic, &self.admin, &self.control.monitor).await)
            }
            Some(code) if !code.is_retriable() => Err(Error::failed(format!(
                "{problem}, and the broker rejects a change of its configs: {error}; {way_on}"
            ))),
            _ => Err(admin_error(&error).context(format!("cannot change the configs of {topic}"))),
        }
    }

    /// Sets `configs` on an existing topic.
    async fn compact(&self, topic: &str, partitions: i32, configs: BTreeMap<String, String>) -> Result<()> {
        let changes = Vec::from_iter(configs.into_iter().map(|(key, value)| ConfigChange::set(key, value)));
        let problem = format!("retention would delete rows of the table in the topic {topic}, which is not compacted");
        self.alter(topic, &changes, Execution::ValidateOnly, &problem).await?;

        // Records without a key may be in flight, and the topic is about to reject those.
        self.producer.flush().await;
        // After the change, no later run could tell that rows may be missing, so that is stored first.
        if self.has_had_records(topic, partitions).await? {
            self.outputs.report_lost_records(topic, WAS_NOT_COMPACTED);
            self.control.monitor.store_differences().await?;
        }
        self.alter(topic, &changes, Execution::Apply, &problem).await?;
        tracing::info!(topic, "turned on compaction for the topic of a table");
        Ok(())
    }

    async fn has_had_records(&self, topic: &str, partitions: i32) -> Result<bool> {
        let ends = (0..partitions).map(|number| (TopicPartition::new(topic, number), OffsetSpec::Latest));
        for end in self.admin.list_offsets(ends, IsolationLevel::ReadUncommitted).await.into_values() {
            let end = end.map_err(|error| admin_error(&error).context(format!("cannot read the end of {topic}")))?;
            if end.offset != Some(0) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Whether a topic has the three configs that [`compaction`] returns. `own` has those that are set for the topic.
fn is_compacted_by_worker(own: impl Fn(&str) -> Option<String>) -> bool {
    let lag_ms = |key: &str| own(key)?.trim().parse::<i64>().ok();
    own(POLICY).is_some_and(|policy| policy == "compact")
        && lag_ms(MIN_LAG).is_some_and(|min_ms| lag_ms(MAX_LAG) == Some(max_lag_ms(min_ms)))
}

fn max_lag_ms(min_lag_ms: i64) -> i64 {
    min_lag_ms.saturating_mul(2).max(1)
}

/// The configs that replace a topic's retention by compaction. There are none if it keeps its rows already, or if its
/// policy is the user's choice. `value` has the configs in effect, and `is_own` tells those that are set for the topic.
fn compaction(value: impl Fn(&str) -> Option<String>, is_own: impl Fn(&str) -> bool) -> BTreeMap<String, String> {
    let limit = |key: &str| value(key).and_then(|text| text.trim().parse::<i64>().ok());
    let retention_ms = limit("retention.ms").unwrap_or(WEEK_MS);
    let has_limit = retention_ms >= 0 || limit("retention.bytes").is_some_and(|bytes| bytes >= 0);
    if is_own(POLICY) || !has_limit || value(POLICY).is_some_and(|policy| !policy.contains("delete")) {
        return BTreeMap::new();
    }

    let mut configs = BTreeMap::from([(POLICY.to_owned(), "compact".to_owned())]);
    if !is_own(MIN_LAG) && !is_own(MAX_LAG) {
        let lag_ms = if retention_ms >= 0 { retention_ms } else { WEEK_MS };
        configs.insert(MIN_LAG.to_owned(), lag_ms.to_string());
        // Otherwise a large table that seldom changes would keep the values of its deleted rows for years.
        configs.insert(MAX_LAG.to_owned(), max_lag_ms(lag_ms).to_string());
    }
    configs
}
