//! `MirrorCheckpointConnector`: translates the offsets of consumer groups, and commits them on the target.
//!
//! An offset sync is a record in which the source connector reports at which target offsets it has written a range of
//! source offsets. A checkpoint is a record with a group's committed offset and its translation.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use connect_api::{
    CommittedOffset, Config, ConfigError, Connector, ConnectorContext, ConnectorType, Description, Error, Properties,
    Record, Result, SourceBatch, SourceTask, Task, TaskContext, TaskHost, TopicPartition, async_trait,
};
use tokio::time::Instant;
use vltava_client::{Admin, Consumer, ConsumerError, ErrorCode, GroupFilter, IsolationLevel, OffsetSpec};

use super::flow::{self, Filter, Flow};
use super::runs::Runs;
use super::{keys, target, wire};

/// The key with a task's groups, which `flow::deal` distributes and `flow::dealt` reads.
const GROUPS: &str = "task.assigned.groups";
const POLL_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the task reads the offset-syncs topic without a record before it gives up.
const READ_TIMEOUT: Duration = Duration::from_secs(60);
/// The most offsets without a translation that the status lists.
const MAX_UNTRANSLATED: usize = 10;

type Offsets = BTreeMap<TopicPartition, CommittedOffset>;

pub(crate) struct MirrorCheckpoint;

#[async_trait]
impl Connector for MirrorCheckpoint {
    fn description(&self) -> Description {
        keys::describe("MirrorCheckpointConnector", "mirror-checkpoint", keys::checkpoint())
    }

    fn ineffective_keys(&self, config: &Config) -> Vec<ConfigError> {
        // These are the keys with the prefix of a cluster or a client that no client knows.
        keys::of_no_client(config)
    }

    fn connector_type(&self) -> ConnectorType {
        ConnectorType::Source
    }

    async fn validate(&self, context: &ConnectorContext) -> Vec<ConfigError> {
        let mut errors = Flow::validate(context);
        errors.extend(Filter::new(&context.config, "groups").err());
        errors
    }

    async fn tasks(&self, context: &ConnectorContext, max_tasks: usize) -> Result<Vec<Properties>> {
        if !context.config.flag("enabled") || interval(&context.config).is_none() {
            return Ok(Vec::new());
        }
        let filter = Filter::new(&context.config, "groups")?;
        let listed = Flow::new(context)?.admin("source")?.list_groups(&GroupFilter::default()).await;
        let listed = listed.map_err(|error| Error::failed(error).context("the source cluster"))?;
        // The groups of a broker that has failed are missing until the next refresh.
        for (broker, error) in listed.failed.iter() {
            tracing::warn!(broker, %error, "cannot list groups");
        }
        // A group without a protocol type has only committed offsets, as a consumer with a manual assignment does.
        let consumers =
            listed.found.into_iter().filter(|group| matches!(&*group.protocol_type, "" | "consumer" | "streams"));
        let mut groups: Vec<String> =
            consumers.map(|consumer| consumer.group_id).filter(|id| filter.selects(id)).collect();
        // A stable order keeps the tasks' configurations unchanged, so that a refresh does not restart them.
        groups.sort_unstable();
        // This warns of each pattern in `groups` that selects no group.
        flow::warn_of_unmatched(&context.config, "groups", &groups)?;
        Ok(flow::deal(GROUPS, groups, max_tasks))
    }

    fn refresh_interval(&self, config: &Config) -> Option<Duration> {
        flow::interval(config, "refresh.groups")
    }

    async fn start(&self, context: TaskContext) -> Result<Task> {
        // A flow is one direction between two clusters.
        let flow = Flow::new(&context.connector)?;
        let source = flow.admin("source")?;
        let target = flow.admin("target")?;
        // A trial run only shows sample records, and must change nothing.
        if !context.is_trial {
            let factor = flow.config().integer("checkpoints.topic.replication.factor");
            target::create_internal(&target, &flow.checkpoints_topic(), factor).await?;
        }

        let commits = !context.is_trial && flow::interval(flow.config(), "sync.group.offsets").is_some();
        // `side` is the cluster that has the offset-syncs topic, `source` or `target`.
        let (side, topic) = flow.syncs_topic();
        let syncs =
            Syncs { consumer: flow.consumer(side)?, partition: TopicPartition::new(topic, 0), runs: BTreeMap::new() };
        let target = commits.then_some(target);
        let emitted = BTreeMap::new();
        let translating = flow.config().warnings().retrying_in_background("translate the offsets of groups");
        Ok(Task::Source(Box::new(CheckpointTask {
            host: context.host,
            flow,
            source,
            target,
            syncs,
            emitted,
            translating,
            untranslated: Vec::new(),
            due: Instant::now(),
        })))
    }
}

/// The shorter interval of the jobs that are turned on.
fn interval(config: &Config) -> Option<Duration> {
    ["emit.checkpoints", "sync.group.offsets"].into_iter().filter_map(|job| flow::interval(config, job)).min()
}

/// The content of the offset-syncs topic.
struct Syncs {
    consumer: Consumer,
    partition: TopicPartition,
    /// For each source partition, its runs: ranges of records with consecutive offsets in both clusters.
    runs: BTreeMap<TopicPartition, Runs>,
}

impl Syncs {
    /// Reads the syncs that were written since the last call.
    async fn read_to_end(&mut self) -> Result<(), ConsumerError> {
        let partitions = [self.partition.clone()];
        let admin = self.consumer.admin().clone();
        if self.consumer.assignment().is_empty() {
            // The source connector creates the topic.
            if admin.list_topics().await?.iter().all(|topic| *topic.name != *self.partition.topic) {
                return Ok(());
            }
            self.consumer.assign(partitions.clone())?;
            self.consumer.seek_to_beginning(&partitions)?;
        }

        let listed =
            admin.list_offsets([(self.partition.clone(), OffsetSpec::Latest)], IsolationLevel::ReadCommitted).await;
        let end = listed.into_values().next().transpose()?.and_then(|listed| listed.offset).unwrap_or(0);

        let mut last_progress = Instant::now();
        while self.consumer.position(&self.partition).await? < end {
            let records = match self.consumer.poll(POLL_TIMEOUT).await {
                // The topic no longer has the position. The next round reads it from its start.
                Err(ConsumerError::OffsetOutOfRange { .. }) => return self.consumer.seek_to_beginning(&partitions),
                polled => polled?,
            };
            if !records.is_empty() {
                last_progress = Instant::now();
            } else if last_progress.elapsed() > READ_TIMEOUT {
                return Err(ConsumerError::TimedOut { call: "reading the offset syncs", after: READ_TIMEOUT });
            }
            for (partition, run) in
                records.iter().filter_map(|record| wire::read_sync(record.key.as_ref()?, record.value.as_ref()?))
            {
                self.runs.entry(partition).or_default().add(run);
            }
        }
        Ok(())
    }
}

struct CheckpointTask {
    host: Arc<dyn TaskHost>,
    flow: Flow,
    source: Admin,
    /// Present if offsets are committed on the target.
    target: Option<Admin>,
    syncs: Syncs,
    /// The source (upstream) and target (downstream) offsets of the last checkpoint of each group and partition.
    emitted: BTreeMap<(String, TopicPartition), (i64, i64)>,
    /// Reports failed rounds to the worker, which reports a problem with the task if they persist.
    translating: connect_api::Retrying,
    /// The first offsets of the last round that no run covers.
    untranslated: Vec<String>,
    due: Instant,
}

impl CheckpointTask {
    /// The group's offsets in the copies. New checkpoints are added to `records`.
    async fn translate(&mut self, group: &str, records: &mut Vec<Record>) -> Result<Offsets> {
        let mut translated = Offsets::new();
        // `None` requests the offsets of all partitions.
        for (partition, upstream) in self.source.list_group_offsets(group, None).await.map_err(Error::failed)? {
            let Some(upstream) = upstream.map_err(Error::failed)?.filter(|_| self.flow.copies(&partition.topic)) else {
                continue;
            };
            let Some(offset) = self.syncs.runs.get(&partition).and_then(|runs| runs.translate(upstream.offset)) else {
                // A group at offset 0 has read nothing, so it lacks nothing without a translation.
                if upstream.offset > 0 && self.untranslated.len() < MAX_UNTRANSLATED {
                    self.untranslated.push(format!("{group}: {partition} at offset {}", upstream.offset));
                }
                continue;
            };
            let copy = TopicPartition::new(self.flow.copy_name(&partition.topic), partition.partition);
            let is_new = self.emitted.insert((group.to_owned(), partition), (upstream.offset, offset))
                != Some((upstream.offset, offset));
            if is_new && self.flow.config().flag("emit.checkpoints.enabled") {
                records.push(wire::checkpoint(&self.flow.checkpoints_topic(), group, &copy, &upstream, offset));
            }
            // The source's leader epochs have no meaning in the target.
            translated.insert(copy, CommittedOffset { offset, leader_epoch: None, ..upstream });
        }
        Ok(translated)
    }
}

/// Moves a group's offsets on the target forward. The coordinator rejects that while the group has members there.
async fn commit(target: &Admin, group: &str, mut offsets: Offsets) -> Result<()> {
    let present = target.list_group_offsets(group, None).await.map_err(Error::failed)?;
    // An offset never moves back, because the group may have consumed further on the target.
    offsets.retain(|partition, new| !matches!(present.get(partition), Some(Ok(Some(old))) if old.offset >= new.offset));
    if offsets.is_empty() {
        return Ok(());
    }
    let outcome = target.alter_group_offsets(group, offsets).await.and_then(|each| each.into_values().collect());
    match outcome {
        // `UnknownMemberId` is that rejection. An active group is expected, so it is no failure.
        Err(error) if error.code() != Some(ErrorCode::UnknownMemberId) => Err(Error::failed(error)),
        Err(_) | Ok(()) => Ok(()),
    }
}

#[async_trait]
impl SourceTask for CheckpointTask {
    /// Waits until the next round is due, and then translates the offsets of all of this task's groups. Returns the
    /// checkpoints that have changed.
    async fn poll(&mut self) -> Result<SourceBatch> {
        let mut batch = SourceBatch::default();
        tokio::select! {
            () = tokio::time::sleep_until(self.due) => {}
            // The worker wants `poll` to return, for example to stop the task.
            () = self.host.interrupted() => return Ok(batch),
        }

        self.syncs.read_to_end().await.map_err(Error::failed)?;
        let previous_untranslated = std::mem::take(&mut self.untranslated);
        let mut failures = serde_json::Map::new();
        // A failure of one group does not hold up the others.
        for group in flow::dealt(self.flow.config(), GROUPS) {
            let outcome = match (self.translate(&group, &mut batch.records).await, &self.target) {
                (Ok(offsets), Some(target)) if !offsets.is_empty() => commit(target, &group, offsets).await,
                (outcome, _) => outcome.map(drop),
            };
            if let Err(error) = outcome {
                tracing::warn!(group, %error, "cannot translate the offsets of a group");
                failures.insert(group, error.message.into());
            }
        }

        let untranslated = Some(self.untranslated.clone()).filter(|offsets| !offsets.is_empty());
        // Logging only when the count changes keeps each round from repeating the warning.
        if let Some(offsets) = untranslated.as_ref().filter(|offsets| offsets.len() != previous_untranslated.len()) {
            tracing::warn!(?offsets, "no offset sync covers these offsets of groups, so they are not translated");
        }
        // A detail is shown in the task's status. `None` removes it.
        self.host.set_detail("untranslated_offsets", untranslated.into());

        match failures.values().next() {
            Some(error) => self.translating.failed(error),
            None => self.translating.succeeded(),
        }
        self.host.set_detail("failed_groups", Some(failures).filter(|failures| !failures.is_empty()).into());
        // A connector without an interval has no tasks, so the fallback is only a safeguard.
        self.due = Instant::now() + interval(self.flow.config()).unwrap_or(READ_TIMEOUT);
        Ok(batch)
    }
}
