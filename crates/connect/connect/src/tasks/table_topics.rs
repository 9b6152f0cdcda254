//! Keeps the current rows in the topics that a source has declared as those of tables.
//!
//! Retention would delete each row that has not changed for a week. So such a topic is compacted instead, with its
//! retention time as `min.compaction.lag.ms`: it keeps the same history, and behind that the last record of each key.
//! A `cleanup.policy` that a user has set for the topic stays. The topic's configuration is the only state, so each
//! start of the task completes what an earlier one has left.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use connect_api::{Error, ErrorKind, Observer, Record, Result, TopicPartition};
use vltava_client::{
    Admin, ConfigChange, ConfigResource, ConfigSource, ErrorCode, Execution, IsolationLevel, NewTopic, OffsetSpec,
    Producer,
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

const WAS_NOT_COMPACTED: &str = "the topic was not compacted until now, so retention may have deleted rows of its table; \
    read the table again with `vltava connect snapshot`";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Policy {
    /// The topic did not exist at the last check.
    Missing,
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
    has_key: bool,
    policy: Policy,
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
        for (topic, has_key) in self.outputs.take_unchecked_tables() {
            let policy = Box::pin(self.check(&topic, has_key)).await?;
            self.tables.insert(topic, Table { has_key, policy });
        }
        Ok(())
    }

    /// Whether the topic's table has a key. `None` if it is not the topic of a table.
    pub fn has_key(&self, topic: &str) -> Option<bool> {
        self.tables.get(topic).map(|table| table.has_key)
    }

    /// Whether [`TableTopics::create`] must precede a record for this topic.
    pub fn is_missing(&self, topic: &str) -> bool {
        self.tables.get(topic).is_some_and(|table| table.has_key && table.policy == Policy::Missing)
    }

    /// Whether a table's topic may reject this record for its lack of a key. A truncate has none, and a migration can
    /// leave a table without one.
    pub fn needs_filler_key(&self, record: &Record) -> bool {
        record.key.value.is_null()
            && self.tables.get(&*record.topic).is_some_and(|table| match table.policy {
                Policy::Compacted => true,
                Policy::NotCompacted => false,
                Policy::Missing | Policy::Unknown => table.has_key,
            })
    }

    /// Creates the topic of a table with a key. `creator` has the connector's `topic.creation.*` keys, if it has any.
    pub async fn create(&mut self, topic: &str, creator: Option<&TopicCreator>) -> Result<()> {
        let has_key = true;
        // A sink may have had the broker create the topic since.
        let mut policy = self.check(topic, has_key).await?;
        if policy == Policy::Missing {
            policy = match self.create_compacted(topic, creator).await? {
                Some(policy) => policy,
                None => self.check(topic, has_key).await?,
            };
        }
        self.tables.insert(topic.to_owned(), Table { has_key, policy });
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

    /// Returns the topic's policy. If its table has a key, it first compacts a topic that would lose rows.
    async fn check(&self, topic: &str, has_key: bool) -> Result<Policy> {
        let partitions = match partition_count(&self.admin, topic).await {
            Ok(Some(partitions)) => partitions,
            Err(error) if error.kind == ErrorKind::Retriable => return Err(error),
            // The table's first record reports a denial or an invalid name.
            Ok(None) | Err(_) => return Ok(Policy::Missing),
        };
        let described = self.admin.describe_configs([ConfigResource::topic(topic)], Default::default()).await;
        let entries = match described.into_values().next().transpose() {
            Ok(entries) => entries.unwrap_or_default(),
            Err(error) if error.code() == Some(ErrorCode::TopicAuthorizationFailed) => {
                if has_key {
                    self.report_denial(topic).await;
                }
                return Ok(Policy::Unknown);
            }
            Err(error) => return Err(admin_error(&error).context(format!("cannot read the configs of {topic}"))),
        };

        let entry = |key: &str| entries.iter().find(|entry| entry.name == key);
        let value = |key: &str| entry(key).and_then(|entry| entry.value.clone());
        let is_own = |key: &str| entry(key).is_some_and(|entry| entry.source == ConfigSource::DynamicTopic);
        let policy = Policy::of(&value(POLICY).unwrap_or_default());
        let configs = compaction(value, is_own);
        if !has_key || configs.is_empty() {
            self.end_expiry(topic);
            return Ok(policy);
        }
        Ok(if self.compact(topic, partitions, configs).await? { Policy::Compacted } else { policy })
    }

    /// Sets `configs` on an existing topic. If the broker rejects that, it raises a condition and returns false.
    async fn compact(&self, topic: &str, partitions: i32, configs: BTreeMap<String, String>) -> Result<bool> {
        let changes = Vec::from_iter(configs.into_iter().map(|(key, value)| ConfigChange::set(key, value)));
        let alter = async |execution| {
            let results = self.admin.alter_configs([(ConfigResource::topic(topic), changes.clone())], execution).await;
            results.into_values().collect::<Result<(), _>>()
        };
        let failed = |error| admin_error(&error).context(format!("cannot compact the topic {topic}"));
        match alter(Execution::ValidateOnly).await {
            Ok(()) => {}
            Err(error) if error.code() == Some(ErrorCode::TopicAuthorizationFailed) => {
                self.report_denial(topic).await;
                return Ok(false);
            }
            Err(error) if error.code().is_some_and(|code| !code.is_retriable()) => {
                self.report_expiry(topic, &format!("the broker does not compact it: {error}"));
                return Ok(false);
            }
            Err(error) => return Err(failed(error)),
        }

        // Records without a key may be in flight, and the topic is about to reject those.
        self.producer.flush().await;
        // After the change, no later run could tell that rows may be missing, so that is stored first.
        if self.has_had_records(topic, partitions).await? {
            self.outputs.report_lost_records(topic, WAS_NOT_COMPACTED);
            self.control.monitor.store_differences().await?;
        }
        alter(Execution::Apply).await.map_err(failed)?;
        tracing::info!(topic, "turned on compaction for the topic of a table");
        self.end_expiry(topic);
        Ok(true)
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

    async fn report_denial(&self, topic: &str) {
        let grant = denial::grant_of_configs(topic, &self.admin).await;
        self.report_expiry(topic, &format!("the connector may not check or set that; {grant}, and restart the task"));
    }

    fn report_expiry(&self, topic: &str, obstacle: &str) {
        let message = format!("unless the topic is compacted, retention deletes rows of its table, and {obstacle}");
        // No snapshot repairs this.
        self.control.copy_differs(&retention_key(topic), None, &message);
    }

    fn end_expiry(&self, topic: &str) {
        // Storing a removal waits for the transactions of other sources, so a needless one would delay each start.
        let key = retention_key(topic);
        if self.control.monitor.differences.all().contains_key(&key) {
            self.control.resolve(&key);
        }
    }
}

fn retention_key(topic: &str) -> String {
    format!("{topic} (retention)")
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
        configs.insert(MAX_LAG.to_owned(), lag_ms.saturating_mul(2).max(1).to_string());
    }
    configs
}
