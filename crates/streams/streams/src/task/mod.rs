//! A task runs one sub-topology for one partition. It is a synchronous state machine: it has no thread, no clock and no
//! Kafka client. The test driver, the simulator and the runtime all drive it through this interface.
//!
//! # Before any task
//!
//! [`Topology::plan`](crate::Topology) returns the [`Plan`]: the topics with their configurations, the stores, the
//! sub-topologies and the global tables. Await everything that [`Plan::prepare_codecs`] returns.
//!
//! # Life cycle
//!
//! 1. [`Task::new`] opens the backends of the task's stores.
//! 2. For each store in [`Task::stores`] that has a changelog, read the changelog from the backend's saved offset. Pass
//!    the records to [`Task::restore`], and call [`Task::restored`] after each batch. A standby task stays in this
//!    step.
//! 3. [`Task::resume`] takes the committed offset and metadata of each input, and [`Task::start`] ends the restoration.
//!    The backends can now be given to [`Stores::set`](crate::Stores) for queries.
//! 4. Add fetched records with [`Task::add_record`], and report the consumer's position and lag with
//!    [`Task::set_position`] and [`Task::set_lag`]. Pause a partition while [`Task::buffered`] is large. An input
//!    whose topic does not have the task's partition has the lag 0.
//! 5. Call [`Task::process`], produce [`Task::output`] and call [`Task::clear_output`]. If
//!    [`Task::uses_wall_clock`], do this regularly even without input. [`Pause`] says what the task waits for.
//! 6. Commit at an interval if [`Task::needs_commit`], and early if [`Task::uncommitted_bytes`] is over its budget:
//!    - Call [`Task::prepare_commit`] until it returns the offsets. It returns `None` while asynchronous calls are
//!      pending, and the waker signals their progress.
//!    - Produce the output, wait for the acknowledgements, and commit the offsets or the transaction.
//!    - Call [`Task::committed`] with the changelogs' end offsets. Only now do the writes reach the backends. Do not
//!      call `process` between `prepare_commit` and `committed`.
//! 7. To close a task, drop it. To abort a transaction, drop the task and create it again: its backends hold only
//!    committed state, so it restores at most the changelog's tail.
//!
//! After an error or a panic in user code, every method that can fail returns [`TaskError::Stopped`].
//!
//! # Global tables
//!
//! Each of [`Plan::globals`] runs as one task for each partition of its topic, and all these tasks share one backend.
//! They have no output except dead letters. They read from the backend's saved offset instead of a group's, and
//! `committed` saves their input offset. Other tasks see a write to a global table after that call.

mod context;
mod dead_letter;
mod drops;
mod input;
mod limits;
mod marks;
mod metadata;
mod partitioners;
mod records;
#[cfg(test)]
mod tests;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Waker;

pub(crate) use context::{Clock, Context, Overflow, RecordContext, Slot};
use input::Input;
pub(crate) use limits::OutputLimits;
pub(crate) use marks::{COMPACTION_LAG, Origin, Position, Stamp, TopicMark, TopicUse};
pub(crate) use metadata::CommitMetadata;
pub(crate) use partitioners::GroupedInputs;
pub use records::Headers;
pub(crate) use records::{Destination, RecordRef, Route};

use crate::binary::Reader;
use crate::codec::Fetch;
use crate::data::MAX_TIMESTAMP;
use crate::error::Flow;
use crate::store::{Backend, BackendProvider, ByteStore, REWIND_HEADER, StoreId, StoreInfo};
use crate::topology::{Definition, Hook, Plan, Subtopology, TopicId};
use crate::{ErrorHandler, FailureKind, Host, TaskError};

/// [`Task::process`] returns when the output holds this many bytes.
const MAX_OUTPUT_BYTES: usize = 1 << 20;

#[derive(Clone, Debug, Default)]
pub(crate) struct TaskConfig {
    /// The memory limit of the task's caches. With 0, every update is written and emitted at once.
    pub cache_bytes: usize,
    /// `max.task.idle.ms`: how long to wait for an empty input without lag. With -1, the task never waits.
    pub max_idle_ms: i64,
    pub error_handler: ErrorHandler,
    pub limits: Option<Arc<OutputLimits>>,
    /// The inputs whose keys must have been partitioned by murmur2, with their partition counts.
    pub hashed_inputs: Vec<(TopicId, i32)>,
    pub grouped_inputs: Vec<GroupedInputs>,
    pub host: Option<Arc<dyn Host>>,
    /// Once it is set, the task takes no further record.
    pub is_stopping: Arc<AtomicBool>,
    /// The cluster, which each commit saves.
    pub origin: Option<Origin>,
    /// Whether commits save the positions of the changelogs, which only transactions keep exact.
    pub saves_positions: bool,
    /// The least `min.compaction.lag.ms` of the task's compacted changelogs, which such commits save too.
    pub compaction_lag_ms: i64,
}

/// Record counts since the task was created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Counters {
    pub processed: u64,
    /// Dropped by an operator for a null key or value.
    pub dropped: u64,
    /// Dropped because their window had closed, or because they were older than a table's history.
    pub late: u64,
    /// Skipped or written to a dead letter topic by the error handler.
    pub failed: u64,
}

/// Why [`Task::process`] returned.
pub(crate) enum Pause {
    /// No record is buffered.
    Empty,
    /// The record limit is reached, or the output is large. More records can be processed at once.
    Limit,
    /// Records are buffered, but an empty input may still receive earlier ones. Fetch it, or report its lag.
    OtherInput,
    /// An operator has reached its limit of concurrent calls. The waker signals progress.
    Calls,
    /// A codec needs this future to finish before the task is called again.
    Codec(Fetch),
}

/// The offset to commit for one input.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct InputOffset {
    pub input: usize,
    pub offset: i64,
    pub metadata: String,
}

/// See the [module documentation](self). Inputs are numbered like [`Subtopology::sources`].
pub(crate) struct Task {
    subtopology: Arc<Subtopology>,
    inputs: Vec<Input>,
    cx: Context,
    marks: Vec<(TopicUse, TopicMark)>,
    has_failed: bool,
}

impl Task {
    /// Creates a task for one partition. `backends` opens each store that it uses, including all global ones.
    pub fn new(
        plan: &Plan,
        subtopology: &Arc<Subtopology>,
        partition: i32,
        mut config: TaskConfig,
        backends: &mut BackendProvider<'_>,
    ) -> Flow<Task> {
        // A `Poll` hook means that an operator makes asynchronous calls. A flush would start one for each cached key,
        // and the commit would wait for all of them. So such a task has no cache.
        if !subtopology.hooks[Hook::Poll as usize].is_empty() {
            config.cache_bytes = 0;
        }

        let mut stores = Vec::with_capacity(plan.stores.len());
        for info in &plan.stores {
            let is_used = info.is_global || subtopology.stores.contains(&info.id);
            stores.push(if is_used { Some(ByteStore::open(info.clone(), backends(info)?)?) } else { None });
        }

        let inputs = subtopology.sources.iter().map(|(topic, source)| Input::new(*topic, source.clone())).collect();
        let mut cx = Context::new(plan, partition, config, stores);
        // A stamp names a commit of this task. It identifies the task by the first of its input topics in name order.
        let first_input = subtopology.sources.iter().map(|(topic, _)| &*plan.topics[topic.0].name).min();
        cx.stamp = Stamp::first(first_input.unwrap_or_default(), partition);
        Ok(Task { subtopology: subtopology.clone(), inputs, cx, marks: Vec::new(), has_failed: false })
    }

    /// The stores that this task writes, with their backends.
    pub fn stores(&self) -> impl Iterator<Item = (&Arc<StoreInfo>, &Arc<dyn Backend>)> {
        let stores = self.subtopology.stores.iter().filter_map(|store| self.cx.stores[store.0].as_ref());
        stores.map(|store| (&store.info, store.backend()))
    }

    /// Applies a changelog record to a store. A record without a key is ignored.
    pub fn restore(&mut self, store: StoreId, record: RecordRef<'_>) -> Flow {
        let Some(key) = record.key else { return Ok(()) };
        let store = self.cx.store(store)?;
        let timestamp = record.timestamp.clamp(0, MAX_TIMESTAMP);
        // A record of a rollback has this header, which sets the store's time back.
        let rewind = record.headers.into_iter().find(|(name, _)| *name == REWIND_HEADER.as_bytes());
        Ok(match rewind.and_then(|(_, time)| Reader(time?).i64()) {
            Some(time) => store.put_and_rewind(key, record.value, timestamp, time.clamp(-1, MAX_TIMESTAMP)),
            None => store.put(key, record.value, timestamp),
        }?)
    }

    /// Writes the restored records to the backend, and then the next offset to read from the changelog.
    pub fn restored(&mut self, store: StoreId, next_offset: i64) -> Flow {
        let partition = self.cx.partition;
        Ok(self.cx.store(store)?.commit(Some((partition, next_offset)))?)
    }

    /// Sets the marks that each commit saves. Call it before [`Task::resume`].
    /// A mark records a topic's id and offsets, so that a later start notices a topic that was recreated or truncated.
    pub fn set_marks(&mut self, marks: Vec<(TopicUse, TopicMark)>) -> Flow {
        self.marks = marks;
        // The positions and the marks count the changelog records from the offset that each backend has saved.
        for store in self.cx.stores.iter_mut().flatten() {
            store.saved_offset = store.backend().offset(self.cx.partition)?.unwrap_or(0);
        }
        Ok(())
    }

    /// The marks for the commit of one input: its own, and those of the changelogs and the repartition outputs. A
    /// changelog's mark is extended to the records that the task has written.
    fn marks(&self, input: usize) -> impl Iterator<Item = TopicMark> {
        self.marks.iter().copied().filter_map(move |(used_as, mut mark)| {
            match used_as {
                TopicUse::Input(other) if other != input => return None,
                TopicUse::SourceOfState => return None,
                TopicUse::Changelog(store) => mark.end = mark.end.max(self.cx.stores[store.0].as_ref()?.written_end),
                _ => {}
            }
            Some(mark)
        })
    }

    /// What the commits of an input save for the checks at the next start, the most important first.
    /// That is the cluster, the marks, where the commit ends in each changelog, what each store is built for, and the
    /// marks of the other source topics that the stores are built from.
    fn evidence(&self, input: usize) -> impl Iterator<Item = (String, i64)> {
        let config = &self.cx.config;
        let logged =
            self.cx.stores.iter().flatten().filter(|store| config.saves_positions && store.info.changelog.is_some());
        let sources = self.marks.iter().filter(move |(used_as, mark)| {
            matches!(used_as, TopicUse::SourceOfState) && self.marks(input).all(|own| own.topic != mark.topic)
        });
        (config.origin.iter().map(Origin::entry))
            .chain(self.marks(input).map(|mark| mark.entry()))
            .chain(logged.map(|store| store.position().entry(&store.info.name)))
            .chain(self.subtopology.definitions.iter().map(Definition::entry))
            .chain(sources.map(|(_, mark)| mark.entry()))
    }

    /// The offset after the last record that was added to an input.
    pub fn position(&self, input: usize) -> Option<i64> {
        self.inputs[input].position
    }

    /// Sets the committed offset of an input, and restores the stream times from its metadata.
    pub fn resume(&mut self, committed: &InputOffset) {
        // The four characters start the names of the entries that `evidence` returns. If these have changed, the task
        // commits even without input, so that the next start has current ones.
        let saved =
            CommitMetadata::entries(&committed.metadata).filter(|(name, _)| name.starts_with(['!', '#', '+', '=']));
        self.cx.needs_commit |= self.evidence(committed.input).ne(saved);

        // With exactly-once, a later start may have to roll the stores back to this commit, as after a failover to
        // another cluster. For that, the commit needs a stamp, which names the task and numbers its commits, and the
        // changelogs' `min.compaction.lag.ms`. If the stamp is missing or the lag has changed, the task commits again.
        // Commit numbers continue above the saved one.
        if self.cx.config.saves_positions {
            let stamp = Stamp::read(&committed.metadata);
            let lag = CommitMetadata::number(&committed.metadata, COMPACTION_LAG).unwrap_or(0);
            self.cx.needs_commit |= stamp.is_none() || lag != self.cx.config.compaction_lag_ms;
            self.cx.stamp.commit = self.cx.stamp.commit.max(stamp.map_or(0, |stamp| stamp.commit.saturating_add(1)));
        }

        let input = &mut self.inputs[committed.input];
        input.position = Some(committed.offset);
        // An offset without metadata may come from `auto.offset.reset`. A restart must not apply `latest` again.
        self.cx.needs_commit |= committed.metadata.is_empty();

        // Metadata that another tool has written, for example in an offset reset, has no times. `partition_time` is the
        // stream time of this input, and the task's is the largest of its inputs'.
        let Some(metadata) = CommitMetadata::decode(&committed.metadata) else { return };
        input.time = metadata.partition_time.clamp(-1, MAX_TIMESTAMP);
        self.cx.stream_time = self.cx.stream_time.max(input.time);
        // A clock is a time that an operator saves under a name with each commit. Each input's metadata has all clocks,
        // so the latest value wins.
        for (name, saved) in metadata.clocks {
            if let Some((clock, _)) = self.subtopology.clocks.iter().find(|(_, known)| *known == name) {
                let time = self.cx.clock(*clock);
                *time = saved.min(MAX_TIMESTAMP).max(*time);
            }
        }
    }

    /// Initializes the operators. `waker` is woken when an asynchronous call can make progress. The task polls the
    /// calls in `process` and `prepare_commit`, so those must run in the context of the runtime that the calls use.
    pub fn start(&mut self, now: i64, waker: Waker) -> Flow {
        self.cx.waker = waker;
        // Commit numbers start at the wall-clock time, so they also rise across a reset of the offsets.
        self.cx.stamp.commit = self.cx.stamp.commit.max(now);
        self.in_host(now, |task| task.run(Hook::Start))
    }

    /// Copies a fetched record into an input's buffer. Encode its headers with [`Headers::append`].
    #[inline]
    pub fn add_record(&mut self, input: usize, offset: i64, record: RecordRef<'_>) {
        let input = &mut self.inputs[input];
        input.queue.push(offset, record);
        input.position = Some(offset + 1);
    }

    /// Sets the consumer's position, which is past the last record if transaction markers follow that record.
    pub fn set_position(&mut self, input: usize, position: i64) {
        self.cx.needs_commit |= self.inputs[input].position.replace(position) != Some(position);
    }

    /// Sets the number of records that the consumer has not yet fetched for an input. `None` is unknown.
    pub fn set_lag(&mut self, input: usize, lag: Option<i64>) {
        self.inputs[input].lag = lag;
    }

    /// The number of records in an input's buffer, and their memory.
    pub fn buffered(&self, input: usize) -> (usize, usize) {
        (self.inputs[input].queue.len(), self.inputs[input].queue.bytes())
    }

    /// Processes up to `max_records` records in timestamp order, and runs the timers that are due at `now`.
    pub fn process(&mut self, now: i64, max_records: usize) -> Flow<Pause> {
        self.in_host(now, |task| {
            // Emit the results of the asynchronous calls that have finished, here and again after the new records and
            // timers.
            task.poll_calls()?;
            let pause = task.process_records(max_records)?;
            // Operators can read both fields. An input with an unknown lag neither has lag nor is caught up.
            task.cx.has_lag = task.inputs.iter().any(Input::has_lag);
            let is_caught_up = task.inputs.iter().all(Input::is_caught_up);
            task.cx.caught_up_since = is_caught_up.then(|| task.cx.caught_up_since.unwrap_or(now));
            task.run(Hook::WallClock)?;
            task.poll_calls()?;
            task.limit_caches()?;
            // This drops the uncommitted writes that have already expired, so that they reach only the changelog.
            task.cx.stores.iter_mut().flatten().for_each(ByteStore::discard_expired);
            // If calls have finished since the operator reached its limit, the task can continue at once.
            Ok(if matches!(pause, Pause::Calls) && task.cx.saturated_operators == 0 { Pause::Limit } else { pause })
        })
    }

    /// Processes buffered records until a limit is reached or the task must wait, and returns which it was.
    fn process_records(&mut self, max_records: usize) -> Flow<Pause> {
        for _ in 0..max_records {
            // An operator has reached its limit of concurrent asynchronous calls.
            if self.cx.saturated_operators > 0 {
                return Ok(Pause::Calls);
            }
            // The instance is stopping, so the task acts as if it had no input.
            if self.cx.config.is_stopping.load(Ordering::Relaxed) {
                return Ok(Pause::Empty);
            }
            // `choose` selects the input with the earliest record, and advances the stream time to it.
            match input::choose(&mut self.inputs, &mut self.cx)? {
                Ok(input) => {
                    self.run(Hook::BeforeRecord)?;
                    self.inputs[input].process_head(&mut self.cx)?;
                }
                Err(pause) => return Ok(pause),
            }
            // Operators close windows and run the timers that the new stream time has made due.
            self.run(Hook::StreamTime)?;
            self.limit_caches()?;
            if self.cx.output.bytes() >= MAX_OUTPUT_BYTES {
                break;
            }
        }
        Ok(Pause::Limit)
    }

    fn poll_calls(&mut self) -> Flow {
        if self.cx.pending_calls > 0 { self.run(Hook::Poll) } else { Ok(()) }
    }

    /// Flushes and empties all caches if together they exceed their limit.
    fn limit_caches(&mut self) -> Flow {
        if self.cx.cache_bytes > self.cx.config.cache_bytes {
            self.flush()?;
            self.run(Hook::Evict)?;
            self.cx.cache_bytes = 0;
        }
        Ok(())
    }

    /// Writes and emits the dirty rows of all caches. It repeats, because emitted rows can make a cache dirty again.
    fn flush(&mut self) -> Flow {
        while std::mem::take(&mut self.cx.has_dirty_cache) {
            self.run(Hook::Flush)?;
        }
        Ok(())
    }

    /// Calls the operators that have registered for an event, upstream ones first.
    #[inline]
    fn run(&mut self, event: Hook) -> Flow {
        for hook in &self.subtopology.hooks[event as usize] {
            hook(&mut self.cx)?;
            // A hook has no current input record whose bytes a dead letter could copy.
            self.cx.write_dead_letters(None);
        }
        Ok(())
    }

    /// Like [`Task::guarded`], inside the [`Host`] if there is one.
    /// A host is an interpreter that takes its lock once for the whole call.
    fn in_host<T>(&mut self, now: i64, run: impl Fn(&mut Task) -> Flow<T>) -> Flow<T> {
        let Some(host) = self.cx.config.host.clone() else { return self.guarded(now, &run) };
        // The host calls the closure exactly once, which replaces this value.
        let mut result = Err(TaskError::Stopped);
        host.process(&mut || result = self.guarded(now, &run));
        result
    }

    /// Runs operators. An error or a panic stops the task permanently, because its state may be half updated.
    fn guarded<T>(&mut self, now: i64, run: impl FnOnce(&mut Task) -> Flow<T>) -> Flow<T> {
        if self.has_failed {
            return Err(TaskError::Stopped);
        }
        self.cx.wall_clock = now;
        let result = match catch_unwind(AssertUnwindSafe(|| run(self))) {
            // A codec's error that reaches this point gets the position of the current record.
            Ok(Err(TaskError::Codec(error))) => Err(self.cx.fatal(FailureKind::Process, error.into())),
            Ok(result) => result,
            Err(panic) => {
                let message =
                    panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied());
                Err(self.cx.fatal(FailureKind::Panic, message.unwrap_or("no message").into()))
            }
        };
        self.has_failed = result.is_err();
        result
    }

    /// The records to produce, in order: results, repartition records, changelog records and dead letters.
    pub fn output(&self) -> impl Iterator<Item = (Destination, RecordRef<'_>)> {
        self.cx.output.iter()
    }

    /// What an [`Overflow`] receives, so that its owner can produce the rest of the output in the same way.
    pub fn context(&self) -> &Context {
        &self.cx
    }

    /// Sets the function that produces the output early, while a record is still being processed. Without one, the
    /// output holds all results of a record.
    pub fn set_overflow(&mut self, overflow: Overflow) {
        self.cx.overflow = Some(overflow);
    }

    pub fn clear_output(&mut self) {
        self.cx.output.clear();
    }

    /// The name of a topic in the output. Ids past [`Plan::topics`] are valid for this task only.
    pub fn topic_name(&self, topic: TopicId) -> &Arc<str> {
        self.cx.topic_name(topic)
    }

    /// Flushes the caches into the output, and returns the offsets to commit.
    ///
    /// Returns `None` while asynchronous calls are pending. Committing an earlier offset instead would not do, because
    /// the stores already contain the effects of the later records.
    pub fn prepare_commit(&mut self, now: i64) -> Flow<Option<Vec<InputOffset>>> {
        self.in_host(now, |task| {
            // A flush can start calls, and their results and the commit hooks can make caches dirty. So this repeats
            // until nothing is left.
            loop {
                task.flush()?;
                task.poll_calls()?;
                if task.cx.pending_calls > 0 {
                    return Ok(None);
                }
                if task.cx.has_dirty_cache {
                    continue;
                }
                task.run(Hook::Commit)?;
                if !task.cx.has_dirty_cache && task.cx.pending_calls == 0 {
                    return Ok(Some(task.offsets()));
                }
            }
        })
    }

    /// The offset of each input that has a position, with metadata for the next start: the stream times, and the
    /// evidence for its checks.
    fn offsets(&self) -> Vec<InputOffset> {
        let clocks = self.subtopology.clocks.iter().map(|(clock, name)| (name.clone(), self.cx.clocks[clock.0]));
        // A clock that is still at -1 is not saved.
        let clocks: Vec<_> = clocks.filter(|(_, time)| *time >= 0).collect();
        let offset = |(index, input): (usize, &Input)| {
            let metadata = CommitMetadata { partition_time: input.time, clocks: clocks.clone() };
            let offset = input.next_offset()?;
            // What a rollback needs after a failover: the offset itself, the commit's stamp and the changelogs'
            // compaction lag.
            let mut rollback_entries = Vec::new();
            if self.cx.config.saves_positions {
                let lag = self.cx.config.compaction_lag_ms;
                rollback_entries.extend([(Position::INPUT_OFFSET.to_owned(), offset), self.cx.stamp.entry()]);
                if lag > 0 {
                    rollback_entries.push((COMPACTION_LAG.to_owned(), lag));
                }
            }
            let metadata = metadata.encode_with(rollback_entries.into_iter().chain(self.evidence(index)));
            Some(InputOffset { input: index, offset, metadata })
        };
        self.inputs.iter().enumerate().filter_map(offset).collect()
    }

    /// Writes the changes since the last commit to the backends. `changelog_end` returns the offset after the last
    /// acknowledged record in this task's partition of a changelog, or `None` if the task has written none.
    pub fn committed(&mut self, changelog_end: &dyn Fn(TopicId) -> Option<i64>) -> Flow {
        self.guarded(self.cx.wall_clock, |task| {
            let partition = task.cx.partition;
            for store in &task.subtopology.stores {
                let store = task.cx.store(*store)?;
                let offset = match store.info.is_global {
                    // A global store is built from the task's input, so it saves that offset.
                    true => task.inputs.first().and_then(Input::next_offset),
                    // If the changelog was recreated meanwhile, the store must still count as up to date.
                    // `written_end` is a lower bound of the offset after the task's last record in the changelog.
                    false => store.info.changelog.and_then(changelog_end).map(|end| end.max(store.written_end)),
                };
                store.commit(offset.map(|offset| (partition, offset)))?;
            }
            task.cx.needs_commit = false;
            task.cx.stamp.commit = task.cx.stamp.commit.saturating_add(1);
            Ok(())
        })
    }

    /// Whether the task has consumed or produced anything since the last commit.
    pub fn needs_commit(&self) -> bool {
        self.cx.needs_commit || self.cx.has_dirty_cache || self.cx.pending_calls > 0
    }

    /// The memory of the writes that a commit would move to the backends.
    pub fn uncommitted_bytes(&self) -> usize {
        self.cx.stores.iter().flatten().map(ByteStore::uncommitted_bytes).sum()
    }

    /// The estimated memory of the caches.
    #[cfg(test)]
    pub fn cache_bytes(&self) -> usize {
        self.cx.cache_bytes
    }

    /// Updates [`TaskConfig::compaction_lag_ms`].
    pub fn set_compaction_lag(&mut self, lag_ms: i64) {
        self.cx.config.compaction_lag_ms = lag_ms;
    }

    /// Changes the limit of the caches, for example when the number of tasks changes. It cannot enable or disable them.
    pub fn set_cache_limit(&mut self, bytes: usize) {
        if self.cx.config.cache_bytes > 0 {
            // The limit stays above 0, which would disable the caches.
            self.cx.config.cache_bytes = bytes.max(1);
        }
    }

    /// Whether the task may have wall-clock timers or windows that close when the input is idle.
    pub fn uses_wall_clock(&self) -> bool {
        !self.subtopology.hooks[Hook::WallClock as usize].is_empty()
    }

    /// The largest timestamp that the task has processed, or -1.
    pub fn stream_time(&self) -> i64 {
        self.cx.stream_time
    }

    pub fn counters(&self) -> Counters {
        self.cx.counters
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        // During a panic, a second one in user code would abort the process.
        if self.subtopology.hooks[Hook::Close as usize].is_empty() || std::thread::panicking() {
            return;
        }
        // A failed task closes its processors too.
        self.has_failed = false;
        if let Err(error) = self.in_host(self.cx.wall_clock, |task| task.run(Hook::Close)) {
            tracing::warn!(%error, "cannot close a processor");
        }
    }
}
