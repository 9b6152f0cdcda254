//! The tasks of one thread, with the consumers of their inputs and their changelogs.
//!
//! An active task is opened in this order, which exactly-once processing depends on:
//!
//! 1. Fetch the committed offsets. This waits until the previous owner's pending transaction has ended. An input
//!    without one gets its start offset now, so that every commit has offsets and the group can reject a zombie's.
//! 2. Fetch the changelogs' high watermarks. They are now past everything that the previous owner has committed.
//! 3. Check that the changelogs have the committed state, and no later one (`lost_state.rs`).
//! 4. Read the changelogs up to there with `read_committed`.
//!
//! A thread needs a task's `Claim`, an exclusive hold on its stores, to open it. Each commit saves a *mark* for each of
//! the task's topics, with a hash of the topic's id, so that a recreated topic is noticed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use streams_plan::{Assignment, TaskId};
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio::time::error::Elapsed;
use vltava_client::{
    CommittedOffset, ConsumerConfig, ConsumerError, IsolationLevel, OffsetReset, OffsetSpec, TopicPartition,
};

use super::clients::{Consumer, ConsumerRecords};
use super::error::Fault;
use super::hosted::{Changelog, Hosted, IDLE_TICK, by_partition};
use super::instance::Instance;
use super::lost_state::{Commits, Survey};
use super::monitor::Snapshot;
use super::storage::{Claim, NO_ORIGIN, Storage};
use super::topics::{self, Ranges, Topics};
use super::{Metrics, StreamsConfig, TaskState};
use crate::data::millis;
use crate::store::{CLUSTER_KEY, DEFINITION_KEY};
use crate::task::{InputOffset, Overflow, Task, TaskConfig};
use crate::topology::{TopicId, TopicKind};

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

    /// Opens the assigned tasks that no other thread still has.
    pub async fn open(&mut self) -> Result<(), Fault> {
        let mut ids = Vec::new();
        for id in self.assigned.active.union(&self.assigned.standby).filter(|id| !self.hosted.contains_key(id)) {
            if let Some(claim) = self.claims.remove(id).or_else(|| self.storage.claim(*id)) {
                self.claims.insert(*id, claim);
                ids.push(*id);
            }
        }
        if ids.is_empty() {
            return Ok(());
        }

        let instance = self.instance.clone();
        let names = topics::all_names(&instance);
        // With `|_| true`, the look-up waits a moment for any topic that is missing.
        let topics = topics::look_up(self.consumer.admin(), names.clone(), |_| true).await?;
        if let Some(missing) = names.iter().find(|name| !topics.contains_key(*name)) {
            return Err(Fault::Retry(format!("topic {missing} does not exist")));
        }

        let active = ids.iter().filter(|id| self.assigned.active.contains(id));
        let inputs = active.flat_map(|id| topics::task_inputs(&instance, &topics, *id)).collect();
        let commits = self.fetch_start_offsets(inputs, &topics).await?;
        let changelogs =
            ids.iter().flat_map(|id| topics::changelogs(&instance.subtopologies[id.subtopology], id.partition));
        let ranges = topics::ranges(self.consumer.admin(), changelogs.collect()).await?;

        let storage = &*self.storage;
        let consumer = &self.consumer;
        // Check each task's stores against its changelogs. A standby passes no commits. The check goes on after a
        // failure, so that every store in memory can repair its changelog, and a fatal error is kept over any other.
        let mut survey =
            Survey { instance: &instance, storage, consumer, topics: &topics, ranges, has_rewritten: false };
        let mut checked = Vec::new();
        let mut failure = None;
        for (id, claim) in self.claims.iter_mut().filter(|(id, _)| ids.contains(id)) {
            match survey.check(*id, claim, self.assigned.active.contains(id).then_some(&commits)).await {
                Ok(marks) => checked.push((*id, marks)),
                Err(fault) if !matches!(failure, Some(Fault::Fatal(_))) => failure = Some(fault),
                Err(_) => {}
            }
        }

        // A task that has rewritten its changelog commits first. The next call then reports the other tasks.
        let Survey { ranges, has_rewritten, .. } = survey;
        failure.filter(|_| !has_rewritten).map_or(Ok(()), Err)?;

        let mut positions = Vec::new();
        for (id, marks) in checked {
            let mut hosted = self.create(id, &topics, &commits, &ranges)?;
            hosted.task.set_marks(marks)?;
            positions
                .extend(hosted.changelogs.iter().map(|changelog| (changelog.partition.clone(), changelog.position)));
            self.hosted.insert(id, hosted);
        }

        self.assign_partitions()?;
        for (partition, position) in positions {
            match position {
                Some(position) => self.restorer.seek(&partition, position)?,
                None => self.restorer.seek_to_beginning(&[partition])?,
            }
        }
        self.start_restored()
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

    /// Creates a claimed task with its stores. It starts as restoring or as a standby, and is not yet assigned to a
    /// consumer. `commits` has the offsets at which the inputs start, and `ranges` has the log start offset and the
    /// high watermark of each changelog.
    fn create(&mut self, id: TaskId, topics: &Topics, commits: &Commits, ranges: &Ranges) -> Result<Hosted, Fault> {
        let Instance { plan, config, subtopologies, limits, .. } = &*self.instance;
        let subtopology = &plan.subtopologies[id.subtopology];
        let info = |topic: TopicId| topics.get(&*plan.topics[topic.0].name);
        let partition = |topic: TopicId| TopicPartition::new(plan.topics[topic.0].name.clone(), id.partition);

        // With -1, the task never waits for an empty input.
        let max_idle_ms = config.max_task_idle.map_or(-1, millis);
        // An external topic is an input or an output that the user creates. The others are repartition topics and
        // changelogs.
        let is_internal = |topic: &TopicId| plan.topics[topic.0].kind != TopicKind::External;
        // For these inputs, the task checks that each key is in the partition that murmur2 gives it. A repartition
        // topic uses that partitioner, so a topic that is joined with one must too. `checks_partitions` extends the
        // check to all joined topics, and makes a misplaced record an error.
        let hashed = subtopology
            .copartition_groups
            .iter()
            .filter(|group| plan.checks_partitions || group.iter().any(is_internal))
            .flatten()
            .filter(|topic| !is_internal(topic));
        // `limits` says what the output topics accept. `host` lets an embedding interpreter take its lock around a run
        // of records. `origin` identifies the cluster, and each commit saves it. With `saves_positions`, commits also
        // save the changelogs' positions, which only transactions keep exact, and their lowest `min.compaction.lag.ms`.
        let options = TaskConfig {
            hashed_inputs: hashed.filter_map(|topic| Some((*topic, info(*topic)?.partitions))).collect(),
            checks_partitions: plan.checks_partitions,
            cache_bytes: config.cache_bytes,
            max_idle_ms,
            error_handler: config.error_handler.clone(),
            limits: Some(limits.clone()),
            host: config.host.clone(),
            is_stopping: self.instance.is_stopping.clone(),
            origin: self.instance.origin.get().cloned(),
            saves_positions: config.is_exactly_once(),
            compaction_lag_ms: self.instance.compaction_lag_ms(id.subtopology),
        };

        let claim = self.claims.get_mut(&id).expect("the task is claimed");
        let storage = &self.storage;
        let mut task = Task::new(plan, subtopology, id.partition, options, &mut |store| {
            // A backend is the map with a store's committed state. It is emptied if it was built from another topic id
            // than that of its current changelog. `NO_ORIGIN` is the id for a store without a changelog.
            claim.backend(storage, store, store.changelog.and_then(info).map_or(NO_ORIGIN, |topic| topic.id))
        })?;
        task.set_overflow(self.overflow.clone());

        let mut changelogs = Vec::new();
        for (store, backend) in task.stores() {
            let Some(topic) = store.changelog else { continue };
            // The store saves which cluster it follows, and what it is built for: its operator, windows and codecs.
            // `lost_state.rs` compares both when the task opens again.
            if let Some(origin) = self.instance.origin.get() {
                let definition = subtopology.definitions.iter().find(|definition| definition.store == store.name);
                let definition =
                    (DEFINITION_KEY.to_vec(), definition.map(|definition| definition.entry().0.into_bytes()));
                // `None` leaves the store's saved offset unchanged.
                backend.write([(CLUSTER_KEY.to_vec(), Some(origin.tag())), definition].into(), None)?;
            }
            // This is the changelog offset that the store has saved, from which the restoration continues. Without one,
            // it starts at the beginning.
            let position = backend.offset(id.partition)?;
            let partition = partition(topic);
            let range = &ranges[&partition];
            let expires = topics::has_retention(subtopologies, &partition.topic);
            // `known` has the offsets that the changelog is known to have had. A later rise of its start counts as a
            // truncation, unless retention may cause it, which `i64::MAX` stands for.
            let start = if expires { i64::MAX } else { range.start };
            changelogs.push(Changelog {
                store: store.id,
                partition,
                position,
                end: range.end,
                known: start..range.end,
            });
        }

        // An input topic may have fewer partitions than there are tasks. The input is then `None`.
        let has_partition = |topic| info(topic).is_some_and(|topic| id.partition < topic.partitions);
        let inputs = subtopology.sources.iter().map(|(topic, _)| has_partition(*topic).then(|| partition(*topic)));
        let state = if self.assigned.active.contains(&id) { TaskState::Restoring } else { TaskState::Standby };
        let mut hosted = Hosted::new(task, state, inputs);
        hosted.changelogs = changelogs;
        for (input, partition) in hosted.inputs.iter().map(|input| input.partition.as_ref()).enumerate() {
            if let Some(found) = partition.and_then(|partition| commits.get(partition)) {
                hosted.start_offsets.push(InputOffset {
                    input,
                    offset: found.offset,
                    metadata: found.metadata.clone(),
                });
            }
        }

        // `check_topics` compares these ids with the cluster's.
        let described = &subtopologies[id.subtopology];
        let names = topics::names(described).chain(described.repartition_sink_topics.iter().cloned());
        hosted.topic_ids = names.filter_map(|name| topics.get(&name).map(|topic| (name, topic.id))).collect();
        Ok(hosted)
    }

    /// Returns the offset at which each input starts: its committed offset, its start if the topic was recreated since
    /// the commit, or else the result of `auto.offset.reset`.
    async fn fetch_start_offsets(&self, partitions: Vec<TopicPartition>, topics: &Topics) -> Result<Commits, Fault> {
        if partitions.is_empty() {
            return Ok(Commits::new());
        }

        let mut committed = self.consumer.committed(&partitions).await?;
        let starts = self.consumer.beginning_offsets(committed.keys().cloned().collect::<Vec<_>>()).await?;
        // Both maps have the same keys in the same order.
        for ((input, commit), start) in committed.iter_mut().zip(starts.into_values()) {
            let topic = &*input.topic;
            let partition = input.partition;
            let offset = commit.offset;
            if self.instance.saved_mark(&commit.metadata, topic).is_some_and(|mark| !mark.has_id(topics[topic].id)) {
                tracing::warn!(topic, partition, offset, "the input was recreated; reading it from its start");
                commit.offset = start;
            }
        }

        let uncommitted: Vec<_> =
            partitions.into_iter().filter(|partition| !committed.contains_key(partition)).collect();
        if !uncommitted.is_empty() {
            let found = self.reset_offsets(uncommitted).await?;
            committed.extend(found.into_iter().map(|(partition, offset)| (partition, CommittedOffset::new(offset))));
        }
        Ok(committed)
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
    /// reset would not report the skipped offsets.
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
        let topic = &*input.topic;
        let partition = input.partition;
        if next > offset {
            metrics.missed += next.abs_diff(offset);
            tracing::warn!(topic, partition, offset, next, "input records were deleted before they were processed");
        } else {
            tracing::warn!(topic, partition, offset, next, "the input was truncated or recreated");
        }
        self.consumer.seek(&input, next)?;
        Ok(None)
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
