//! The tasks of one thread, with the consumers of their inputs and their changelogs.
//!
//! This module assigns their partitions to the consumers, polls those, and gives the records to the tasks.
//! `tasks/open.rs` opens the tasks.

mod open;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use streams_plan::{Assignment, TaskId};
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio::time::error::Elapsed;
use vltava_client::{ConsumerConfig, ConsumerError, IsolationLevel, OffsetReset, OffsetSpec, TopicPartition};

use super::clients::{Consumer, ConsumerRecords};
use super::error::Fault;
use super::hosted::{Hosted, IDLE_TICK, by_partition};
use super::instance::Instance;
use super::lost_state::stop_unless_accepted;
use super::monitor::Snapshot;
use super::storage::{Claim, Storage};
use super::topics::{self, Ranges};
use super::{Metrics, StreamsConfig, TaskState};
use crate::data::millis;
use crate::task::{InputOffset, Overflow};
use crate::topology::TopicId;

/// An input is paused when its task cannot process and has buffered this much of it.
const MAX_BUFFERED_RECORDS: usize = 10_000;
const MAX_BUFFERED_BYTES: usize = 1 << 20;

/// The task of each partition, with the index of the input or the changelog.
type Readers = BTreeMap<TopicPartition, (TaskId, usize)>;

pub(super) enum Polled {
    Inputs(Result<ConsumerRecords, ConsumerError>),
    Changelogs(Result<ConsumerRecords, ConsumerError>),
}

pub(super) struct Tasks {
    /// Declared before `claims`, so that the tasks are dropped before another thread can open their stores.
    pub hosted: BTreeMap<TaskId, Hosted>,
    claims: BTreeMap<TaskId, Claim>,
    assigned: Assignment,
    pub consumer: Consumer,
    restorer: Consumer,
    inputs: Readers,
    changelogs: Readers,
    polls_changelogs_first: bool,
    /// Whether the consumer has gone back in an input, as it does in a recreated topic.
    is_rewound: bool,
    instance: Arc<Instance>,
    storage: Arc<Storage>,
    waker: Waker,
    overflow: Overflow,
}

/// The configuration of a consumer that reads assigned partitions and commits nothing.
pub(super) fn reader_config(instance: &Instance) -> ConsumerConfig {
    let base = instance.config.consumer.clone();
    ConsumerConfig { group_id: None, auto_commit: false, allow_auto_create_topics: false, ..base }
}

/// The isolation level for the inputs. Exactly-once processing always reads with `read_committed`.
fn main_isolation(config: &StreamsConfig) -> IsolationLevel {
    if config.is_exactly_once() { IsolationLevel::ReadCommitted } else { config.consumer.isolation_level }
}

impl Tasks {
    /// `waker` wakes this thread, and `overflow` produces a task's output when one record has filled its buffer.
    pub fn new(
        instance: Arc<Instance>,
        storage: Arc<Storage>,
        waker: Waker,
        overflow: Overflow,
    ) -> Result<Tasks, Fault> {
        let committed = reader_config(&instance).isolation_level(IsolationLevel::ReadCommitted);
        let main = reader_config(&instance).isolation_level(main_isolation(&instance.config));
        // The group id is only for reading committed offsets. Neither consumer resets an offset by itself, because this
        // file handles and reports an offset that is out of range.
        let consumer = Consumer::new(main.in_group(instance.id.clone()).offset_reset(OffsetReset::None))?;
        let restorer = Consumer::new(committed.offset_reset(OffsetReset::None))?;
        let (hosted, claims, assigned, inputs, changelogs, polls_changelogs_first) = Default::default();
        Ok(Tasks {
            hosted,
            claims,
            assigned,
            consumer,
            restorer,
            inputs,
            changelogs,
            polls_changelogs_first,
            is_rewound: false,
            instance,
            storage,
            waker,
            overflow,
        })
    }

    pub fn running(&mut self) -> impl Iterator<Item = (&TaskId, &mut Hosted)> {
        self.hosted.iter_mut().filter(|(_, hosted)| hosted.state == TaskState::Running)
    }

    pub fn is_restoring(&self) -> bool {
        self.hosted.values().any(|hosted| hosted.state == TaskState::Restoring)
    }

    /// Whether an assigned task is not open.
    pub fn is_incomplete(&self) -> bool {
        self.hosted.len() < self.assigned.active.len() + self.assigned.standby.len()
    }

    /// Drops the tasks that are revoked or have changed their role. They must have committed.
    pub fn assign(&mut self, assigned: &Assignment) -> Result<(), Fault> {
        let Assignment { active, standby } = assigned;
        self.hosted.retain(|id, hosted| if hosted.state == TaskState::Standby { standby } else { active }.contains(id));
        // A task that only changes its role keeps its claim, and with it its stores in memory.
        self.claims.retain(|id, _| active.contains(id) || standby.contains(id));
        self.assigned = assigned.clone();
        self.assign_partitions()
    }

    /// Drops all tasks with their uncommitted work. They stay assigned, so [`Tasks::open`] opens them again.
    pub fn drop_all(&mut self) -> Result<(), Fault> {
        self.hosted.clear();
        self.assign_partitions()
    }

    /// Whether a running task has an input topic that lacks the task's partition.
    pub fn has_absent_inputs(&mut self) -> bool {
        self.running().any(|(_, hosted)| hosted.inputs.iter().any(|input| input.partition.is_none()))
    }

    /// Drops the tasks whose absent partitions have been created, so that they open again with them. The
    /// assignment does not change for that. The tasks must have committed.
    pub async fn drop_grown(&mut self) -> Result<(), Fault> {
        let Instance { plan, subtopologies, .. } = &*self.instance;
        let names = subtopologies.iter().flat_map(topics::inputs).cloned().collect();
        // No topic is required, so the look-up does not wait for a missing one.
        let topics = topics::look_up(self.consumer.admin(), names, |_| false).await?;
        self.hosted.retain(|id, hosted| {
            let exists = |topic: TopicId| {
                topics.get(&*plan.topics[topic.0].name).is_some_and(|topic| id.partition < topic.partitions)
            };
            let mut inputs = hosted.inputs.iter().zip(&plan.subtopologies[id.subtopology].sources);
            !inputs.any(|(input, (topic, _))| input.partition.is_none() && exists(*topic))
        });
        self.assign_partitions()
    }

    /// Assigns the inputs of the running tasks to the main consumer, and the changelogs of the others to the restore
    /// consumer. It also divides the cache among the running tasks that have stores.
    fn assign_partitions(&mut self) -> Result<(), Fault> {
        (self.inputs, self.changelogs) = Default::default();
        for (id, hosted) in &self.hosted {
            if hosted.state == TaskState::Running {
                let inputs = hosted.inputs.iter().enumerate();
                self.inputs.extend(inputs.filter_map(|(index, input)| Some((input.partition.clone()?, (*id, index)))));
            } else {
                let changelogs = hosted.changelogs.iter().enumerate();
                self.changelogs
                    .extend(changelogs.map(|(index, changelog)| (changelog.partition.clone(), (*id, index))));
            }
        }

        let config = &self.instance.config;
        let stateful = self
            .hosted
            .values()
            .filter(|hosted| hosted.state == TaskState::Running && hosted.task.stores().count() > 0);
        let cache_bytes = config.cache_bytes / config.threads / stateful.count().max(1);
        for (_, hosted) in self.running() {
            hosted.task.set_cache_limit(cache_bytes);
        }

        self.consumer.assign(self.inputs.keys().cloned())?;
        Ok(self.restorer.assign(self.changelogs.keys().cloned())?)
    }

    /// Fails if a topic of an open task was deleted or truncated.
    pub fn check_topics(&mut self, snapshot: &Snapshot) -> Result<(), Fault> {
        self.hosted.values_mut().try_for_each(|hosted| hosted.check_topics(snapshot))
    }

    /// Keeps a task from committing the offsets of a recreated input as those of the deleted topic.
    /// If the consumer has gone back in an input, this compares the topic ids at once instead of at the next snapshot.
    pub async fn check_rewind(&mut self) -> Result<(), Fault> {
        if !std::mem::take(&mut self.is_rewound) {
            return Ok(());
        }
        let started = Instant::now();
        let topics = topics::look_up(self.consumer.admin(), topics::all_names(&self.instance), |_| true).await?;
        // The snapshot has no offsets, so only the ids are compared.
        self.check_topics(&Snapshot { started, topics, ranges: Ranges::new() })
    }

    /// Applies `auto.offset.reset` to source topics. A repartition topic is always read from its start, because other
    /// tasks may have written to it already.
    async fn reset_offsets(&self, partitions: Vec<TopicPartition>) -> Result<BTreeMap<TopicPartition, i64>, Fault> {
        let Instance { config, clock, subtopologies, .. } = &*self.instance;
        let is_source = |partition: &TopicPartition| {
            subtopologies
                .iter()
                .flat_map(|subtopology| &subtopology.source_topics)
                .any(|name| **name == *partition.topic)
        };
        let mut requests = Vec::new();
        for partition in partitions {
            let spec = match if is_source(&partition) { config.consumer.offset_reset } else { OffsetReset::Earliest } {
                OffsetReset::Earliest => OffsetSpec::Earliest,
                OffsetReset::Latest => OffsetSpec::Latest,
                OffsetReset::ByDuration(age) => OffsetSpec::Timestamp((clock.now_ms() - millis(age)).max(0)),
                OffsetReset::None => return Err(ConsumerError::NoOffset { partition }.into()),
            };
            requests.push((partition, spec));
        }
        // The ends come first. If no record has the time yet, the task then misses none that arrives in between.
        let by_time = requests.iter().filter(|(_, spec)| matches!(spec, OffsetSpec::Timestamp(_)));
        let mut offsets =
            self.consumer.end_offsets(by_time.map(|(partition, _)| partition.clone()).collect::<Vec<_>>()).await?;
        for (partition, found) in self.consumer.admin().list_offsets(requests, main_isolation(config)).await {
            offsets.extend(found?.offset.map(|offset| (partition, offset)));
        }
        Ok(offsets)
    }

    /// Drops the task of a changelog that lacks the store's offset. If the changelog passes the checks of
    /// [`Tasks::open`], that store is then rebuilt.
    fn discard_store(&mut self, changelog: &TopicPartition) -> Result<(), Fault> {
        let Some((id, index)) = self.changelogs.get(changelog) else { return Ok(()) };
        tracing::warn!(%changelog, "the store's offset is not in the changelog; opening its task again");
        if let (Some(hosted), Some(claim)) = (self.hosted.remove(id), self.claims.get_mut(id)) {
            claim.stale.insert(hosted.changelogs[*index].store);
        }
        self.assign_partitions()
    }

    /// Starts the active tasks that have reached the ends of their changelogs.
    fn start_restored(&mut self) -> Result<(), Fault> {
        // For each task that starts: its input partitions with their start offsets.
        let mut started = Vec::new();
        for (id, hosted) in self.hosted.iter_mut().filter(|(_, hosted)| hosted.state == TaskState::Restoring) {
            hosted.lag = Some(
                hosted
                    .changelogs
                    .iter()
                    .map(|changelog| (changelog.end - changelog.position.unwrap_or(0)).max(0))
                    .sum(),
            );
            if hosted.lag == Some(0) {
                tracing::info!(subtopology = id.subtopology, partition = id.partition, "the task is running");
                hosted.start(&self.instance.clock, &self.waker)?;
                // This makes the stores available to interactive queries.
                hosted.publish(&self.instance.stores, id.partition);
                let partition =
                    |offset: &InputOffset| Some((hosted.inputs[offset.input].partition.clone()?, offset.offset));
                started.push(hosted.start_offsets.iter().filter_map(partition).collect::<Vec<_>>());
            }
        }
        // The consumer can seek only in partitions that are assigned to it.
        if !started.is_empty() {
            self.assign_partitions()?;
        }
        Ok(started.iter().flatten().try_for_each(|(partition, offset)| self.consumer.seek(partition, *offset))?)
    }

    /// Fetches the end offsets for the tasks that have just started. A task with an empty input would otherwise wait
    /// `fetch.max.wait.ms` to learn that it has no lag.
    pub async fn fetch_input_ends(&mut self) -> Result<(), Fault> {
        let inputs = self.running().flat_map(|(_, hosted)| &hosted.inputs).filter(|input| input.end.is_none());
        let partitions: Vec<_> = inputs.filter_map(|input| input.partition.clone()).collect();
        if partitions.is_empty() {
            return Ok(());
        }
        let ends = self.consumer.end_offsets(partitions).await?;
        for input in self.hosted.values_mut().flat_map(|hosted| &mut hosted.inputs) {
            input.end = input.partition.as_ref().and_then(|partition| ends.get(partition).copied()).or(input.end);
        }
        Ok(())
    }

    /// Pauses the inputs whose buffers are full, and resumes the others.
    pub fn limit_buffers(&mut self) -> Result<(), Fault> {
        for Hosted { task, inputs, .. } in self.hosted.values_mut() {
            for (index, input) in inputs.iter_mut().enumerate() {
                let (records, bytes) = task.buffered(index);
                let is_full = records >= MAX_BUFFERED_RECORDS || bytes >= MAX_BUFFERED_BYTES;
                // The consumer is called only when the state changes.
                match (std::mem::replace(&mut input.is_paused, is_full), is_full) {
                    (false, true) => self.consumer.pause(input.partition.as_slice())?,
                    (true, false) => self.consumer.resume(input.partition.as_slice())?,
                    _ => {}
                }
            }
        }
        Ok(())
    }

    /// Waits for records of either consumer. Cancelling it loses nothing.
    pub async fn poll(&mut self) -> Polled {
        // Each tuple has a consumer, whether it has any partition, and the variant that wraps its result.
        let mut inputs = (&mut self.consumer, !self.inputs.is_empty(), Polled::Inputs as fn(_) -> _);
        let mut changelogs = (&mut self.restorer, !self.changelogs.is_empty(), Polled::Changelogs as fn(_) -> _);
        // The consumers take turns at being polled first, so that neither starves.
        self.polls_changelogs_first = !self.polls_changelogs_first;
        let (first, second) = match self.polls_changelogs_first {
            true => (&mut changelogs, &mut inputs),
            false => (&mut inputs, &mut changelogs),
        };
        tokio::select! {
            biased;
            polled = first.0.poll(IDLE_TICK), if first.1 => first.2(polled),
            polled = second.0.poll(IDLE_TICK), if second.1 => second.2(polled),
            else => std::future::pending().await,
        }
    }

    /// Handles a poll that found an input's position outside its log, and returns any other poll. The consumer's own
    /// reset would skip offsets in silence.
    /// After it has moved the position, it returns `None` like a poll without records.
    pub async fn reset_position(
        &mut self,
        polled: Option<Polled>,
        metrics: &mut Metrics,
    ) -> Result<Option<Polled>, Fault> {
        // `end` is the offset at which the leader's log diverges, if the leader has reported one.
        let (input, offset, end) = match polled {
            // With `auto.offset.reset=none`, the error goes on to `receive` and stops the instance.
            _ if matches!(self.instance.config.consumer.offset_reset, OffsetReset::None) => return Ok(polled),
            Some(Polled::Inputs(Err(ConsumerError::OffsetOutOfRange { partition, offset, .. }))) => {
                (partition, offset, None)
            }
            Some(Polled::Inputs(Err(ConsumerError::Truncated { partition, position, end, .. }))) => {
                (partition, position, end)
            }
            other => return Ok(other),
        };

        // Reading continues where the log diverges, or else where `auto.offset.reset` says.
        let next = if end.is_some() { end } else { self.reset_offsets(vec![input.clone()]).await?.remove(&input) };
        let next = next.ok_or_else(|| Fault::Retry(format!("cannot list the offsets of {input}")))?;
        if end.is_some() {
            // Nothing is skipped or read twice. A stop would forget the offset at which the log diverges.
            tracing::warn!(%input, offset, next, "the input was truncated");
        } else {
            self.check_missing_offset(&input, offset, next).await?;
        }
        if next > offset {
            metrics.missed += next.abs_diff(offset);
        }
        self.consumer.seek(&input, next)?;
        Ok(None)
    }

    /// Stops at an input that lacks the task's `offset`, unless `state.lost.action` allows continuing at `next`.
    async fn check_missing_offset(&mut self, input: &TopicPartition, offset: i64, next: i64) -> Result<(), Fault> {
        // For a recreated topic, opening the tasks again decides what to do.
        self.is_rewound = true;
        self.check_rewind().await?;
        // If this thread was paused, another one may have processed the records and purged them.
        let committed = self.consumer.committed(std::slice::from_ref(input)).await?;
        if committed.get(input).is_some_and(|commit| commit.offset > offset) {
            return Err(Fault::Retry(format!("another member has committed to {input}")));
        }
        let problem = match next > offset {
            true => format!("records of input {input} from offset {offset} on were deleted before they were processed"),
            false => format!("input {input} was truncated, and ends before the task's offset {offset}"),
        };
        stop_unless_accepted(&self.instance, &problem)
    }

    /// Gives the tasks what a poll has returned, and then the consumers' positions.
    /// `None` means that the wait has ended without a poll's result.
    pub fn receive(&mut self, polled: Option<Polled>, metrics: &mut Metrics) -> Result<(), Fault> {
        match polled {
            Some(Polled::Inputs(records)) => {
                for (partition, records) in by_partition(&records?) {
                    if let Some((hosted, input)) = reader(&self.inputs, &mut self.hosted, partition) {
                        // A record before the task's position means that the consumer has gone back. `check_rewind`
                        // finds out why.
                        self.is_rewound |= Some(records[0].offset) < hosted.task.position(input);
                        hosted.add_records(input, records);
                    }
                }
            }
            Some(Polled::Changelogs(Err(
                ConsumerError::OffsetOutOfRange { partition, .. } | ConsumerError::Truncated { partition, .. },
            ))) => self.discard_store(&partition)?,
            Some(Polled::Changelogs(records)) => {
                for (partition, records) in by_partition(&records?) {
                    if let Some((hosted, changelog)) = reader(&self.changelogs, &mut self.hosted, partition) {
                        hosted.restore(changelog, records)?;
                        metrics.restored += records.len() as u64;
                    }
                }
            }
            None => {}
        }
        self.save_restored()?;
        self.update_inputs();
        Ok(())
    }

    /// Writes the restored records of each changelog whose position has moved to its store. It then updates the
    /// standbys' lag, and starts the tasks that are restored.
    fn save_restored(&mut self) -> Result<(), Fault> {
        for (partition, position) in self.restorer.positions() {
            let Some((hosted, index)) = reader(&self.changelogs, &mut self.hosted, &partition) else { continue };
            let changelog = &mut hosted.changelogs[index];
            if changelog.position.replace(position.offset) != Some(position.offset) {
                hosted.task.restored(changelog.store, position.offset)?;
            }
        }
        for hosted in self.hosted.values_mut().filter(|hosted| hosted.state == TaskState::Standby) {
            // The sum is `None` if the lag of any changelog is unknown.
            hosted.lag =
                hosted.changelogs.iter().map(|changelog| self.restorer.current_lag(&changelog.partition)).sum();
        }
        self.start_restored()
    }

    /// Gives each running task the position and the lag of its inputs. The task's total lag is unknown if that of any
    /// input is.
    fn update_inputs(&mut self) {
        let positions = self.consumer.positions();
        for hosted in self.hosted.values_mut().filter(|hosted| hosted.state == TaskState::Running) {
            hosted.lag = Some(0);
            for (index, input) in hosted.inputs.iter().enumerate() {
                // Before the first fetch response, the lag follows from the end offset at the task's start. An input
                // without this partition has no lag.
                let at_start =
                    |partition: &TopicPartition| Some((input.end? - positions.get(partition)?.offset).max(0));
                let lag = input
                    .partition
                    .as_ref()
                    .map_or(Some(0), |partition| self.consumer.current_lag(partition).or_else(|| at_start(partition)));
                hosted.task.set_lag(index, lag);
                hosted.lag = hosted.lag.zip(lag).map(|(sum, lag)| sum + lag);
                if let Some(position) = input.partition.as_ref().and_then(|partition| positions.get(partition)) {
                    self.is_rewound |= Some(position.offset) < hosted.task.position(index);
                    hosted.task.set_position(index, position.offset);
                }
            }
        }
    }

    /// Deletes the records before these offsets in the background. The next purge covers a failure.
    pub fn purge(&self, before: BTreeMap<TopicPartition, i64>, timeout: Duration) -> JoinHandle<Result<(), Elapsed>> {
        let admin = self.consumer.admin().clone();
        tokio::spawn(tokio::time::timeout(timeout, async move {
            for (partition, outcome) in admin.delete_records(before).await {
                if let Err(error) = outcome {
                    tracing::warn!(%partition, %error, "cannot purge the repartition topic");
                }
            }
        }))
    }
}

/// The task that reads a partition, with the index of that input or changelog in the task.
fn reader<'a>(
    readers: &Readers,
    hosted: &'a mut BTreeMap<TaskId, Hosted>,
    partition: &TopicPartition,
) -> Option<(&'a mut Hosted, usize)> {
    let (id, index) = readers.get(partition)?;
    Some((hosted.get_mut(id)?, *index))
}
