//! Opens the tasks that are assigned to a thread.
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

use streams_plan::TaskId;
use vltava_client::{CommittedOffset, TopicPartition};

use super::Tasks;
use crate::data::millis;
use crate::runtime::error::Fault;
use crate::runtime::hosted::{Changelog, Hosted};
use crate::runtime::instance::Instance;
use crate::runtime::lost_state::{Commits, Survey};
use crate::runtime::storage::NO_ORIGIN;
use crate::runtime::topics::{self, Ranges, Topics};
use crate::runtime::{TaskState, lost_input};
use crate::store::{CLUSTER_KEY, DEFINITION_KEY};
use crate::task::{GroupedInputs, InputOffset, Task, TaskConfig};
use crate::topology::{TopicId, TopicKind};

impl Tasks {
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
        // topic uses that partitioner, so a topic that is joined with one is checked even if the application trusts its
        // partitions.
        let hashed = subtopology
            .copartition_groups
            .iter()
            .filter(|group| !plan.trusts_partitions || group.iter().any(is_internal))
            .flatten()
            .filter(|topic| !is_internal(topic));
        let grouped = subtopology.grouped_sources.iter().filter_map(|(sources, ruled_out)| {
            // Topics that are merged before an aggregation must all send a key to the same task.
            let partitions = sources.iter().filter_map(|topic| info(*topic)).map(|topic| topic.partitions).max()?;
            (partitions > 1).then(|| GroupedInputs { topics: sources.clone(), partitions, ruled_out: *ruled_out })
        });
        // `limits` says what the output topics accept. `host` lets an embedding interpreter take its lock around a run
        // of records. `origin` identifies the cluster, and each commit saves it. With `saves_positions`, commits also
        // save the changelogs' positions, which only transactions keep exact, and their lowest `min.compaction.lag.ms`.
        let options = TaskConfig {
            hashed_inputs: hashed.filter_map(|topic| Some((*topic, info(*topic)?.partitions))).collect(),
            grouped_inputs: grouped.collect(),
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
        let names = names.chain(lost_input::sources_of_state(plan, id.subtopology).into_iter().map(str::to_owned));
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
}
