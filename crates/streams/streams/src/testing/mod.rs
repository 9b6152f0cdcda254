//! Runs a topology in a test, without a broker and with a virtual wall clock.
//!
//! The driver runs the same tasks as an application. Each call processes its record to the end, through repartition
//! topics too, before it returns.

mod log;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;

use log::Log;
pub use log::{RawRecord, TestRecord, TestTopic};

use crate::codec::{CodecError, Fetch};
use crate::data::millis;
use crate::error::Flow;
use crate::store::{Backend, MemoryBackend, StoreId, StoreInfo};
use crate::task::{InputOffset, Pause, Route, Task, TaskConfig};
use crate::topology::{Plan, Subtopology, TopicKind};
use crate::{Data, ErrorHandler, Stores, TaskError, Topology, TopologyError};

/// The options of a [`TestDriver`].
#[derive(Clone, Debug)]
#[must_use]
pub struct TestOptions {
    partitions: i32,
    wall_clock: i64,
    task: TaskConfig,
}

impl Default for TestOptions {
    fn default() -> TestOptions {
        // With -1, a task never waits for an empty input, so each record is processed at once.
        TestOptions { partitions: 1, wall_clock: 0, task: TaskConfig { max_idle_ms: -1, ..TaskConfig::default() } }
    }
}

impl TestOptions {
    /// Gives every topic this many partitions. The default is 1.
    pub fn partitions(self, partitions: u16) -> TestOptions {
        TestOptions { partitions: partitions.max(1).into(), ..self }
    }

    /// Starts the wall clock at this time, in milliseconds since 1970. The default is 0.
    pub fn wall_clock(self, wall_clock: i64) -> TestOptions {
        TestOptions { wall_clock, ..self }
    }

    /// Gives each task a cache of this size, as in an application. The driver then commits only in
    /// [`TestDriver::commit`]. By default there is no cache: every update is emitted, and every record is committed.
    pub fn cache_bytes(mut self, bytes: usize) -> TestOptions {
        self.task.cache_bytes = bytes;
        self
    }

    /// Sets the handler of records that fail. By default, the call that processes such a record returns the error.
    pub fn error_handler(mut self, handler: ErrorHandler) -> TestOptions {
        self.task.error_handler = handler;
        self
    }
}

/// How many records the tasks have processed and dropped.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RecordCounts {
    /// Records that were read from input and repartition topics.
    pub processed: u64,
    /// Records that an operator dropped for a null key or value.
    pub dropped: u64,
    /// Records that an operator dropped because they were late.
    pub late: u64,
    /// Records that the error handler skipped or wrote to a dead letter topic.
    pub failed: u64,
}

struct Runner {
    subtopology: Arc<Subtopology>,
    partition: i32,
    task: Task,
    committed: Vec<InputOffset>,
    /// The work that a codec waits for.
    fetch: Option<Fetch>,
}

/// Runs a topology. See the [module documentation](self).
pub struct TestDriver {
    plan: Arc<Plan>,
    options: TestOptions,
    runners: Vec<Runner>,
    log: Log,
    /// The positions in the log of the records that no task has received yet.
    undelivered: VecDeque<usize>,
    stores: Stores,
    /// The asynchronous work that must finish before the codecs can be used.
    preparations: Vec<Fetch>,
    waker: Arc<Relay>,
}

/// Forwards the tasks' wake-ups to the caller of [`TestDriver::settle`].
#[derive(Default)]
struct Relay(parking_lot::Mutex<Option<Waker>>);

impl std::task::Wake for Relay {
    fn wake(self: Arc<Self>) {
        let waker = self.0.lock().take();
        waker.into_iter().for_each(Waker::wake);
    }
}

impl TestDriver {
    /// Starts `topology` with the default options.
    pub fn new(topology: &Topology) -> Result<TestDriver, TaskError> {
        TestDriver::with_options(topology, TestOptions::default())
    }

    /// Starts `topology`.
    pub fn with_options(topology: &Topology, options: TestOptions) -> Result<TestDriver, TaskError> {
        let plan = topology.plan()?;
        let stores = Stores::new(&plan.stores);
        let preparations = plan.prepare_codecs();
        let (runners, log, undelivered, waker) = Default::default();
        let mut driver = TestDriver { plan, options, runners, log, undelivered, stores, preparations, waker };
        driver.start_tasks()?;
        // The first run starts the codecs' preparations, without forcing a commit.
        driver.run(false)?;
        Ok(driver)
    }

    /// Processes a record with a timestamp in milliseconds.
    pub fn send<K: Data, V: Data>(
        &mut self,
        topic: &TestTopic<K, V>,
        key: impl Into<K>,
        value: impl Into<V>,
        timestamp: i64,
    ) -> Result<(), TaskError> {
        let (record, route) = topic.encode(&key.into(), &value.into(), timestamp)?;
        self.append_input(record, route)
    }

    /// Processes a record that is given as bytes. Its key chooses its partition.
    pub fn send_raw(&mut self, record: RawRecord) -> Result<(), TaskError> {
        let route = Route::of_key(record.key.as_deref());
        self.append_input(record, route)
    }

    /// Appends a record to a topic that the topology reads, and processes it.
    fn append_input(&mut self, record: RawRecord, route: Route) -> Flow {
        let plan = &self.plan;
        let mut sources = plan.subtopologies.iter().chain(&plan.globals).flat_map(|subtopology| &subtopology.sources);
        if !sources.any(|(topic, _)| *plan.topics[topic.0].name == record.topic) {
            return Err(TopologyError(vec![format!("it does not read topic {}", record.topic)]).into());
        }
        let is_output = false;
        self.undelivered.push_back(self.log.append(record, route.partition(self.options.partitions), is_output));
        let must_commit = false;
        self.run(must_commit).map(drop)
    }

    /// Removes and returns the records that the topology has written to `topic` since the last read.
    pub fn read<K: Data, V: Data>(&mut self, topic: &TestTopic<K, V>) -> Result<Vec<TestRecord<K, V>>, TaskError> {
        self.log.take_unread(&|name| name == topic.name()).iter().map(|record| Ok(topic.decode(record)?)).collect()
    }

    /// Removes and returns the unread records of all output topics, in the order in which they were written.
    pub fn read_raw(&mut self) -> Vec<RawRecord> {
        let topics = &self.plan.topics;
        // `External` topics are the user's inputs and outputs, so this leaves out changelogs and repartition topics.
        self.log
            .take_unread(&|name| !topics.iter().any(|topic| *topic.name == *name && topic.kind != TopicKind::External))
    }

    /// Returns all records of a topic, read or not. This includes changelogs and repartition topics.
    pub fn records(&self, topic: &str) -> Vec<RawRecord> {
        self.log.records().filter(|record| record.topic == topic).cloned().collect()
    }

    /// Advances the wall clock, and runs the timers that become due.
    pub fn advance_wall_clock(&mut self, duration: Duration) -> Result<(), TaskError> {
        self.options.wall_clock = self.options.wall_clock.saturating_add(millis(duration));
        let must_commit = false;
        self.run(must_commit).map(drop)
    }

    /// Flushes the caches and commits. A task with pending asynchronous calls does not commit.
    pub fn commit(&mut self) -> Result<(), TaskError> {
        let must_commit = true;
        self.run(must_commit).map(drop)
    }

    /// Waits until all asynchronous calls and all work that codecs wait for have finished, and commits.
    pub async fn settle(&mut self) -> Result<(), TaskError> {
        std::future::poll_fn(|cx| {
            *self.waker.0.lock() = Some(cx.waker().clone());
            let must_commit = true;
            match self.run(must_commit) {
                // Work is pending. Its progress wakes this future through the relay.
                Ok(false) => Poll::Pending,
                result => Poll::Ready(result.map(drop)),
            }
        })
        .await
    }

    /// Commits, and then starts again like a new instance: from empty stores, the changelogs and the committed offsets.
    pub fn restart(&mut self) -> Result<(), TaskError> {
        self.commit()?;
        self.start_tasks()?;
        let must_commit = false;
        self.run(must_commit).map(drop)
    }

    /// Returns the committed state of the stores.
    pub fn stores(&self) -> &Stores {
        &self.stores
    }

    /// Returns the record counts since the last start.
    pub fn counts(&self) -> RecordCounts {
        let counters = self.runners.iter().map(|runner| runner.task.counters());
        counters.fold(RecordCounts::default(), |sum, task| RecordCounts {
            processed: sum.processed + task.processed,
            dropped: sum.dropped + task.dropped,
            late: sum.late + task.late,
            failed: sum.failed + task.failed,
        })
    }

    /// Creates a task with empty stores for each partition of each sub-topology, and restores it. The global tables
    /// come first, so that they process a record before the tasks that look them up.
    fn start_tasks(&mut self) -> Flow {
        let plan = self.plan.clone();
        // The tasks are always created in the same order, so each takes over the offsets of its predecessor.
        let mut previous = std::mem::take(&mut self.runners).into_iter();
        let mut backends = BTreeMap::<(StoreId, i32), Arc<dyn Backend>>::new();
        for (index, subtopology) in plan.globals.iter().chain(&plan.subtopologies).enumerate() {
            for partition in 0..self.options.partitions {
                let mut open = |store: &StoreInfo| {
                    // All tasks share one backend of a global store, under partition 0.
                    let key = (store.id, if store.is_global { 0 } else { partition });
                    Ok(backends.entry(key).or_insert_with(|| Arc::new(MemoryBackend::default())).clone())
                };
                let task = Task::new(&plan, subtopology, partition, self.options.task.clone(), &mut open)?;
                let is_global = index < plan.globals.len();
                // A global table has no changelog, so it reads its topic from the start again.
                let committed =
                    previous.next().filter(|_| !is_global).map(|runner| runner.committed).unwrap_or_default();
                let mut runner = Runner { subtopology: subtopology.clone(), partition, task, committed, fetch: None };
                self.restore(&mut runner)?;
                self.runners.push(runner);
            }
        }

        for ((store, partition), backend) in backends {
            self.stores.set(store, partition, Some(backend));
        }
        Ok(())
    }

    /// Restores a new task, starts it and gives it the input that it has not committed.
    fn restore(&self, Runner { subtopology, partition, task, committed, .. }: &mut Runner) -> Flow {
        let changelogs: Vec<_> = task.stores().filter_map(|(store, _)| Some((store.id, store.changelog?))).collect();
        for (store, changelog) in changelogs {
            let name = &self.plan.topics[changelog.0].name;
            self.log.partition(name, *partition).try_for_each(|(_, record)| task.restore(store, record))?;
            task.restored(store, self.log.end(name, *partition))?;
        }

        for offset in committed.iter() {
            task.resume(offset);
        }
        task.start(self.options.wall_clock, self.waker.clone().into())?;

        for (input, (topic, _)) in subtopology.sources.iter().enumerate() {
            let from = committed.iter().find(|offset| offset.input == input).map_or(0, |offset| offset.offset);
            let records = self.log.partition(&self.plan.topics[topic.0].name, *partition);
            records
                .filter(|(offset, _)| *offset >= from)
                .for_each(|(offset, record)| task.add_record(input, offset, record));
            // The task now has all records of the input.
            task.set_lag(input, Some(0));
        }
        Ok(())
    }

    /// Delivers the records one at a time until none is left. Returns whether no asynchronous work is pending.
    /// With `must_commit`, tasks that have a cache commit at the end. Without a cache, they commit after every record.
    fn run(&mut self, must_commit: bool) -> Flow<bool> {
        let waker = Waker::from(self.waker.clone());
        // No record is processed before the codecs are prepared, for example by registering their schemas.
        while let Some(fetch) = self.preparations.last_mut() {
            if !poll_fetch(fetch, &waker)? {
                return Ok(false);
            }
            self.preparations.pop();
        }

        loop {
            let had_no_record = self.deliver_next().is_none();
            let commits = self.options.task.cache_bytes == 0 || (must_commit && had_no_record);
            let mut is_settled = true;
            for index in 0..self.runners.len() {
                // A global table always commits, because other tasks see its writes only after that.
                is_settled &= self.step(index, commits || index < self.global_runners(), &waker)?;
            }
            // The last round may itself have written records, which need another one.
            if had_no_record && self.undelivered.is_empty() {
                return Ok(is_settled);
            }
        }
    }

    /// The number of tasks of global tables. They are the first in `runners`.
    fn global_runners(&self) -> usize {
        self.plan.globals.len() * self.options.partitions as usize
    }

    /// Gives the oldest undelivered record to the task that reads its partition, if there is one. Returns `None` if no
    /// record was waiting.
    fn deliver_next(&mut self) -> Option<()> {
        let (record, bytes) = self.log.get(self.undelivered.pop_front()?);
        for runner in self.runners.iter_mut().filter(|runner| runner.partition == record.partition) {
            let mut sources = runner.subtopology.sources.iter();
            if let Some(input) = sources.position(|(topic, _)| *self.plan.topics[topic.0].name == record.topic) {
                runner.task.add_record(input, record.offset, bytes);
            }
        }
        Some(())
    }

    /// Runs one task until it has to wait. Returns whether it has no asynchronous work pending.
    /// It appends the task's output to the log, and commits if `commits` is set and the task has processed all that it
    /// can.
    fn step(&mut self, index: usize, commits: bool, waker: &Waker) -> Flow<bool> {
        let now = self.options.wall_clock;
        let runner = &mut self.runners[index];
        let is_drained = loop {
            // A codec's work, such as a request to a schema registry, must finish before the task is called again.
            if !runner.fetch.as_mut().map_or(Ok(true), |fetch| poll_fetch(fetch, waker))? {
                break false;
            }
            runner.fetch = None;
            // The second argument would limit the number of records. The result says why the task has stopped.
            match runner.task.process(now, usize::MAX)? {
                // No record is buffered, or the buffered ones wait for another input that is empty.
                Pause::Empty | Pause::OtherInput => break true,
                // An operator has reached its limit of concurrent asynchronous calls.
                Pause::Calls => break false,
                Pause::Codec(fetch) => runner.fetch = Some(fetch),
                // The task has only interrupted its work, for example after a large output, and can continue at once.
                Pause::Limit => {}
            }
        };

        let must_commit = commits && is_drained && runner.task.needs_commit();
        // `prepare_commit` flushes the caches into the output, so it comes before the output is copied.
        let offsets = if must_commit { runner.task.prepare_commit(now)? } else { None };
        for (destination, record) in runner.task.output() {
            let record = RawRecord::copy(runner.task.topic_name(destination.topic), record);
            let is_output = true;
            let position = self.log.append(record, destination.route.partition(self.options.partitions), is_output);
            // A task may read any output but a changelog. A topic that is chosen at run time is not in the plan.
            if self.plan.topics.get(destination.topic.0).is_none_or(|topic| topic.kind != TopicKind::Changelog) {
                self.undelivered.push_back(position);
            }
        }
        runner.task.clear_output();

        // If a commit was due and there are no offsets, asynchronous calls are still pending.
        let Some(offsets) = offsets else { return Ok(is_drained && !must_commit) };
        runner.committed = offsets;
        let partition = runner.partition;
        // The task writes its changes to its stores, and gets the end offset of each changelog from the closure.
        runner.task.committed(&|changelog| Some(self.log.end(&self.plan.topics[changelog.0].name, partition)))?;
        Ok(true)
    }
}

/// Returns whether a codec's work has finished.
fn poll_fetch(fetch: &mut Fetch, waker: &Waker) -> Flow<bool> {
    match fetch.as_mut().poll(&mut std::task::Context::from_waker(waker)) {
        Poll::Pending => Ok(false),
        Poll::Ready(result) => {
            // A finished future must not be polled again, even after an error.
            *fetch = Box::pin(std::future::ready(Ok(())));
            result.map(|()| true).map_err(|error| CodecError::Invalid(error).into())
        }
    }
}
