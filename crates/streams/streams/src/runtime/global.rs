//! Global tables: the supervisor thread loads them before the stream threads start, and then follows their topics.
//!
//! Every instance has a full copy of a global table. One task for each partition of its topic writes to that copy.
//! Each such task has one input, whose index is 0, and the copy is stored under partition 0.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use tokio::time::Instant;
use vltava_client::{ConsumerError, IsolationLevel, OffsetReset, ProducerConfig, TopicPartition};

use super::clients::{Admin, Consumer};
use super::error::Fault;
use super::hosted::{Hosted, IDLE_TICK, POSITION_TICK, Wakeup, by_partition};
use super::instance::Instance;
use super::monitor::TOPIC_CHECK_INTERVAL;
use super::output::Output;
use super::storage::Storage;
use super::tasks::reader_config;
use super::topics::{self, TopicInfo, Topics};
use super::{Metrics, State, StreamsError, TaskState};
use crate::store::{Backend, MemoryBackend};
use crate::task::{Task, TaskConfig};
use crate::topology::Subtopology;

pub(super) struct Globals {
    instance: Arc<Instance>,
    consumer: Consumer,
    /// For dead letters.
    output: Output,
    tasks: BTreeMap<TopicPartition, Hosted>,
    /// The end offsets at the start.
    ends: BTreeMap<TopicPartition, i64>,
    wakeup: Arc<Wakeup>,
    /// The topics at the start, and when to compare them with the cluster.
    topics: Topics,
    next_check: Instant,
}

impl Globals {
    /// Opens the stores, and adds their backends to `storage`.
    /// Fails if the topic of a table does not exist. It reads no records yet.
    pub async fn open(instance: &Arc<Instance>, admin: &Admin, storage: &mut Storage) -> Result<Globals, Fault> {
        // The consumer does not reset its offsets, because `step` reloads the tables if an offset is out of range.
        let config = reader_config(instance).isolation_level(IsolationLevel::ReadCommitted);
        let mut globals = Globals {
            instance: instance.clone(),
            consumer: Consumer::new(config.offset_reset(OffsetReset::None))?,
            output: Output::new(ProducerConfig { transactional_id: None, ..instance.config.producer.clone() })?,
            tasks: BTreeMap::new(),
            ends: BTreeMap::new(),
            wakeup: Arc::default(),
            topics: Topics::new(),
            next_check: Instant::now() + TOPIC_CHECK_INTERVAL,
        };

        let plan = &instance.plan;
        // The name of a table's only source topic. Its `TopicId` is an index into the plan's topics.
        let name = |table: &Arc<Subtopology>| plan.topics[table.sources[0].0.0].name.to_string();
        let names: BTreeSet<String> = plan.globals.iter().map(name).collect();
        // Every topic is required, so the look-up waits a moment for one that is missing.
        let topics = topics::look_up(admin, names.clone(), |_| true).await?;
        let missing: Vec<String> = names.into_iter().filter(|name| !topics.contains_key(name)).collect();
        if !missing.is_empty() {
            return Err(StreamsError::MissingSourceTopics(missing).into());
        }

        for table in &plan.globals {
            globals.open_table(table, topics[&name(table)], storage).await?;
        }
        Ok(Globals { topics, ..globals })
    }

    /// Opens the store of one global table, and starts a task for each partition of its topic at the saved offset.
    /// `table` has the operators that fill the store. The store's backend holds its rows, and the offset up to which it
    /// has read each partition.
    async fn open_table(
        &mut self,
        table: &Arc<Subtopology>,
        topic: TopicInfo,
        storage: &mut Storage,
    ) -> Result<(), Fault> {
        let Instance { plan, config, clock, .. } = &*self.instance;
        // A table has one store and one source topic. Their ids are indexes into the lists of the plan, the compiled
        // topology.
        let store = &plan.stores[table.stores.first().expect("a global table has a store").0];
        let name = &plan.topics[table.sources[0].0.0].name;
        let partitions: Vec<_> =
            (0..topic.partitions).map(|number| TopicPartition::new(name.clone(), number)).collect();
        let starts = self.consumer.beginning_offsets(partitions.clone()).await?;
        let mut ends = self.consumer.end_offsets(partitions.clone()).await?;

        // The store is emptied if it was built from a topic with another id, or if a saved offset is outside the log.
        let must_reset = false;
        let mut backend = storage.open(store, 0, topic.id, must_reset)?;
        // Both maps are sorted by partition, so their entries pair up.
        for ((partition, start), end) in starts.iter().zip(ends.values()) {
            if backend.offset(partition.partition)?.is_some_and(|saved| !(*start..=*end).contains(&saved)) {
                tracing::warn!(%partition, "the offset of a global table is not in its topic; rebuilding the table");
                let must_reset = true;
                backend = storage.open(store, 0, topic.id, must_reset)?;
            }
        }

        self.ends.append(&mut ends);
        // The assignment covers all tables so far, and the partitions of the earlier ones keep their positions.
        self.consumer.assign(self.ends.keys().cloned())?;
        for partition in partitions {
            // `host` lets an interpreter that runs the application's functions take its lock once for several records.
            // `limits` says what the output topics accept.
            let options = TaskConfig {
                host: config.host.clone(),
                error_handler: config.error_handler.clone(),
                limits: Some(self.instance.limits.clone()),
                ..TaskConfig::default()
            };
            // A task opens all global stores, but this one reads no other. So the others get an empty stand-in.
            let task = Task::new(plan, table, partition.partition, options, &mut |info| {
                Ok(if info.id == store.id {
                    backend.clone()
                } else {
                    Arc::new(MemoryBackend::default()) as Arc<dyn Backend>
                })
            })?;

            // `Hosted` is a task with the runtime's state for it. This one has no changelog to restore, so `start`
            // initializes its operators at once.
            let mut hosted = Hosted::new(task, TaskState::Restoring, [Some(partition.clone())].into_iter());
            hosted.start(clock, &Waker::from(self.wakeup.clone()))?;
            match backend.offset(partition.partition)? {
                Some(saved) => self.consumer.seek(&partition, saved)?,
                None => self.consumer.seek_to_beginning(std::slice::from_ref(&partition))?,
            }
            self.tasks.insert(partition, hosted);
        }

        storage.globals.insert(store.id, backend);
        Ok(())
    }

    /// Reads the topics up to the offsets at which they ended at the start.
    pub async fn load(&mut self) -> Result<(), Fault> {
        while !self.is_loaded() {
            self.step(State::Restoring, POSITION_TICK).await?;
        }
        // The tasks of a table share one backend, so the task of partition 0 makes it available to queries.
        for (_, hosted) in self.tasks.iter_mut().filter(|(partition, _)| partition.partition == 0) {
            hosted.publish(&self.instance.stores, 0);
        }
        // The global tables report under the index after the last stream thread.
        self.instance.report(self.instance.threads(), State::Running, &mut Metrics::default());
        Ok(())
    }

    /// Whether the consumer has reached the end offsets of the start, and the tasks have no buffered record left.
    fn is_loaded(&self) -> bool {
        let positions = self.consumer.positions();
        // `buffered` returns the number of records in an input's buffer, and their memory.
        self.ends.iter().all(|(partition, end)| positions.get(partition).map_or(0, |position| position.offset) >= *end)
            && self.tasks.values().all(|hosted| hosted.task.buffered(0).0 == 0)
    }

    /// Keeps the tables up to date. It returns only with an error, and waits forever if there is no global table.
    pub async fn follow(&mut self) -> Result<(), Fault> {
        while !self.tasks.is_empty() {
            self.step(State::Running, IDLE_TICK).await?;
        }
        std::future::pending().await
    }

    /// Fails if a topic was deleted or has new partitions.
    /// It asks the cluster only once in each `TOPIC_CHECK_INTERVAL`. The error makes the instance load the tables
    /// again.
    async fn check_topics(&mut self) -> Result<(), Fault> {
        if Instant::now() < self.next_check {
            return Ok(());
        }
        let found = topics::look_up(self.consumer.admin(), self.topics.keys().cloned().collect(), |_| true).await;
        self.next_check = Instant::now() + TOPIC_CHECK_INTERVAL;
        // A failed look-up shows no change, and the next check repeats it.
        let Ok(found) = found else { return Ok(()) };
        let changed = self.topics.iter().find(|(name, topic)| found.get(*name) != Some(*topic));
        changed
            .map_or(Ok(()), |(name, _)| Err(Fault::Reload(format!("topic {name} was deleted or has new partitions"))))
    }

    /// Applies the records of one poll to the stores.
    /// `state` is the state to report to the instance, and `wait` limits the poll.
    async fn step(&mut self, state: State, wait: Duration) -> Result<(), Fault> {
        let polled = self.consumer.poll(wait).await;
        // The topic no longer has the position. `open_table` decides whether the store must be rebuilt.
        if let Err(error @ (ConsumerError::OffsetOutOfRange { .. } | ConsumerError::Truncated { .. })) = &polled {
            return Err(Fault::Reload(error.to_string()));
        }

        self.check_topics().await?;
        match polled.map_err(Fault::from) {
            Ok(records) => {
                for (partition, records) in by_partition(&records) {
                    if let Some(hosted) = self.tasks.get_mut(partition) {
                        hosted.add_records(0, records);
                    }
                }
            }
            Err(Fault::Retry(reason)) => {
                tracing::warn!(reason, "cannot read a global table; retrying");
                tokio::time::sleep(IDLE_TICK).await;
            }
            Err(fault) => return Err(fault),
        }

        let clock = &self.instance.clock;
        let waker = Waker::from(self.wakeup.clone());
        let mut metrics = Metrics::default();
        for hosted in self.tasks.values_mut() {
            // Process until the input's buffer has no record. The task may have to wait for a codec in between, which
            // signals its progress through `wakeup`.
            while hosted.task.buffered(0).0 > 0 {
                let wait = hosted.process(clock, &waker, &mut metrics)?;
                if !wait.is_zero() && hosted.task.buffered(0).0 > 0 {
                    let _ = tokio::time::timeout(wait, self.wakeup.0.notified()).await;
                }
            }
            // No group has offsets for a global table, so a commit only sends the dead letters and writes the store.
            // `prepare_commit` returns `None` while asynchronous calls are pending, and a later step then commits.
            if hosted.task.needs_commit() && hosted.task.prepare_commit(clock.now_ms())?.is_some() {
                metrics.produced += self.output.send(&mut hosted.task).await?;
                self.output.flush().await?;
                // A global store has no changelog, and so no changelog offset.
                hosted.task.committed(&|_| None)?;
            }
        }

        self.instance.report(self.instance.threads(), state, &mut metrics);
        // The supervisor shares this thread, and must get a turn even if every poll is ready at once.
        tokio::task::yield_now().await;
        Ok(())
    }
}
