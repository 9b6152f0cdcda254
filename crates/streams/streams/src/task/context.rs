//! Everything that operators read and change while a task processes a record.

use std::any::Any;
use std::marker::PhantomData;
use std::sync::Arc;
use std::task::Waker;

use super::drops::DropLogs;
use super::records::{Destination, Headers, RecordQueue, RecordRef, Route};
use super::{Counters, Stamp, TaskConfig};
use crate::codec::CodecError;
use crate::error::Flow;
use crate::store::{ByteStore, StoreId};
use crate::topology::{Plan, TopicId, TopicKind};
use crate::{BoxError, ErrorAction, Failure, FailureKind, RecordPart, StoreError, TaskError};

/// The maximum number of topics that one task writes, including those that are chosen at run time.
const MAX_TOPICS: usize = 100_000;

/// The longest changelog key of a store on disk. The store's name and a time must also fit in 65,535 bytes.
const MAX_DISK_KEY_BYTES: usize = 65_000;

/// At this size, the output goes to the task's [`Overflow`] in the middle of a record.
const OVERFLOW_BYTES: usize = 4 << 20;

/// Produces [`Context::output`] at once. It blocks while the producer's buffer is full. It cannot fail, because an
/// error handler must not see an error of the cluster: its owner reports the error after the call of the task.
pub(crate) type Overflow = Arc<dyn Fn(&Context) + Send + Sync>;

/// Identifies a value of type `T` that each task keeps for one operator.
pub(crate) struct Slot<T>(usize, PhantomData<fn() -> T>);

impl<T> Slot<T> {
    pub fn new(index: usize) -> Slot<T> {
        Slot(index, PhantomData)
    }
}

impl<T> Clone for Slot<T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for Slot<T> {}

/// Identifies a number that survives restarts in the commit metadata, such as an operator's stream time. It starts
/// at -1.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock(pub usize);

/// The timestamp and the headers of the current record, and the position of the input record that caused it.
#[derive(Clone, Debug, Default)]
pub(crate) struct RecordContext {
    /// `None` in a punctuation.
    pub topic: Option<TopicId>,
    pub offset: i64,
    pub timestamp: i64,
    /// Encoded [`Headers`].
    pub headers: Vec<u8>,
}

impl RecordContext {
    /// The context of a timer's call (a punctuation in Kafka Streams), which no input record has caused.
    pub fn punctuation(timestamp: i64) -> RecordContext {
        RecordContext { topic: None, offset: -1, timestamp, headers: Vec::new() }
    }

    /// Copies `other` with another timestamp, and reuses the memory of the headers.
    #[inline]
    pub fn copy_from(&mut self, other: &RecordContext, timestamp: i64) {
        self.topic = other.topic;
        self.offset = other.offset;
        self.timestamp = timestamp;
        self.set_headers(&other.headers);
    }

    #[inline]
    pub fn set_headers(&mut self, encoded: &[u8]) {
        self.headers.clear();
        // Most records have none, and an empty copy still costs a call.
        if !encoded.is_empty() {
            self.headers.extend_from_slice(encoded);
        }
    }
}

/// A failure that waits for the task to write it to a dead letter topic.
pub(super) struct DeadLetter {
    pub topic: TopicId,
    pub failure: Failure,
    pub origin: RecordContext,
}

pub(crate) struct Context {
    pub config: TaskConfig,
    pub partition: i32,
    pub record: RecordContext,
    /// The largest timestamp that the task has processed, or -1.
    pub stream_time: i64,
    pub wall_clock: i64,
    /// Whether an input is known to have more records.
    pub has_lag: bool,
    /// The wall-clock time since which every input is known to have no more records.
    pub caught_up_since: Option<i64>,
    /// The estimated memory of the caches.
    pub cache_bytes: usize,
    pub has_dirty_cache: bool,
    /// The number of asynchronous calls whose results have not been emitted.
    pub pending_calls: usize,
    /// The number of operators that have reached their limit of concurrent calls.
    pub saturated_operators: usize,
    /// Wakes the task's thread when a call can make progress.
    pub waker: Waker,
    pub counters: Counters,
    pub(super) drop_logs: DropLogs,
    /// The part of the input record that cannot be decoded, until the failure is reported.
    pub(super) failed_part: Option<RecordPart>,
    /// Whether a timestamp is accepted that does not look like milliseconds.
    pub(super) trusts_timestamps: bool,
    /// The topics whose records reach a join.
    pub(super) joined_topics: Vec<TopicId>,
    pub(super) output: RecordQueue<Destination>,
    pub(super) overflow: Option<Overflow>,
    pub(super) dead_letters: Vec<DeadLetter>,
    pub(super) needs_commit: bool,
    pub(super) stores: Vec<Option<ByteStore>>,
    pub(super) clocks: Vec<i64>,
    /// Names the next commit.
    pub(super) stamp: Stamp,
    /// By [`TopicId`]: whether the records need the stamp.
    is_stamped: Vec<bool>,
    topics: Vec<Arc<str>>,
    topic_ids: foldhash::HashMap<Arc<str>, TopicId>,
    slots: Vec<Option<Box<dyn Any + Send>>>,
    buffers: Vec<Vec<u8>>,
}

impl Context {
    /// Creates the context of the task for one partition. `plan` is the topology that is ready to run. `stores` is
    /// indexed by `StoreId`, and has `None` for a store that this task does not use.
    pub(super) fn new(plan: &Plan, partition: i32, config: TaskConfig, stores: Vec<Option<ByteStore>>) -> Context {
        let topics: Vec<_> = plan.topics.iter().map(|topic| topic.name.clone()).collect();
        // With exactly-once, which `saves_positions` indicates, repartition records get a stamp: a header that names
        // the commit which writes them. If the application must return to an earlier commit, as after a restore of the
        // cluster, the stamps show which records came after it.
        let is_stamped = |kind| config.saves_positions && matches!(kind, &TopicKind::Repartition { .. });
        let is_stamped = plan.topics.iter().map(|topic| &topic.kind).map(is_stamped).collect();
        let joined = plan.subtopologies.iter().flat_map(|subtopology| &subtopology.copartition_groups);
        // No record is being processed yet, so `record` is a placeholder. The plan has only the numbers of the clocks
        // and the slots, and each slot gets its value at its first use.
        Context {
            stamp: Stamp::default(),
            is_stamped,
            config,
            partition,
            record: RecordContext::punctuation(0),
            stream_time: -1,
            wall_clock: 0,
            has_lag: false,
            caught_up_since: None,
            cache_bytes: 0,
            has_dirty_cache: false,
            pending_calls: 0,
            saturated_operators: 0,
            waker: Waker::noop().clone(),
            counters: Counters::default(),
            drop_logs: DropLogs::default(),
            failed_part: None,
            trusts_timestamps: plan.trusts_timestamps,
            joined_topics: joined.flatten().copied().collect(),
            output: RecordQueue::default(),
            overflow: None,
            dead_letters: Vec::new(),
            needs_commit: false,
            stores,
            clocks: vec![-1; plan.clocks],
            topic_ids: topics.iter().enumerate().map(|(index, name)| (name.clone(), TopicId(index))).collect(),
            topics,
            slots: (0..plan.slots).map(|_| None).collect(),
            buffers: Vec::new(),
        }
    }

    #[inline]
    pub fn timestamp(&self) -> i64 {
        self.record.timestamp
    }

    /// Runs `run` with another timestamp for the current record.
    #[inline]
    pub fn at<T>(&mut self, timestamp: i64, run: impl FnOnce(&mut Context) -> T) -> T {
        let previous = std::mem::replace(&mut self.record.timestamp, timestamp);
        let result = run(self);
        self.record.timestamp = previous;
        result
    }

    /// Runs `run` with `record` as the current record. After an error, which stops the task, `record` stays current for
    /// the error message.
    pub fn with_record(&mut self, record: &mut RecordContext, run: impl FnOnce(&mut Context) -> Flow) -> Flow {
        std::mem::swap(&mut self.record, record);
        run(self)?;
        std::mem::swap(&mut self.record, record);
        Ok(())
    }

    /// Lends `run` a reused buffer with arbitrary content.
    #[inline]
    pub fn with_buffer<T>(&mut self, run: impl FnOnce(&mut Context, &mut Vec<u8>) -> T) -> T {
        let mut buffer = self.buffers.pop().unwrap_or_default();
        let result = run(self, &mut buffer);
        self.buffers.push(buffer);
        result
    }

    /// Lends `run` two reused buffers.
    #[inline]
    pub fn with_buffers<T>(&mut self, run: impl FnOnce(&mut Context, &mut Vec<u8>, &mut Vec<u8>) -> T) -> T {
        self.with_buffer(|cx, first| cx.with_buffer(|cx, second| run(cx, first, second)))
    }

    /// Returns the value of a slot.
    #[inline]
    pub fn state<T: Default + Send + 'static>(&mut self, slot: Slot<T>) -> &mut T {
        self.state_and_record(slot).0
    }

    /// Returns the value of a slot, which is created at its first use, together with the current record.
    #[inline]
    pub fn state_and_record<T: Default + Send + 'static>(&mut self, slot: Slot<T>) -> (&mut T, &RecordContext) {
        (downcast(self.slots[slot.0].get_or_insert_with(|| Box::new(T::default()))), &self.record)
    }

    /// Lends `run` the value of a slot together with the context. Operators downstream must not use that slot.
    #[inline]
    pub fn with_state<T: Default + Send + 'static, R>(
        &mut self,
        slot: Slot<T>,
        run: impl FnOnce(&mut Context, &mut T) -> R,
    ) -> R {
        let mut state = self.slots[slot.0].take().unwrap_or_else(|| Box::new(T::default()));
        let result = run(self, downcast(&mut state));
        self.slots[slot.0] = Some(state);
        result
    }

    #[inline]
    pub fn clock(&mut self, clock: Clock) -> &mut i64 {
        &mut self.clocks[clock.0]
    }

    /// Advances `clock` to the current record's timestamp, and returns its time.
    #[inline]
    pub fn advance(&mut self, clock: Clock) -> i64 {
        let time = &mut self.clocks[clock.0];
        *time = self.record.timestamp.max(*time);
        *time
    }

    /// Returns the next number of a sequence that starts at 1 and wraps around.
    /// The sequence is kept in a `Clock`, so it continues after a restart.
    pub fn next_sequence(&mut self, sequence: Clock) -> i32 {
        let number = &mut self.clocks[sequence.0];
        // A clock starts at -1. The mask wraps the number to 0 after `i32::MAX`.
        *number = ((*number).max(0) + 1) & i64::from(i32::MAX);
        *number as i32
    }

    /// Fails if this task does not use the store.
    #[inline]
    pub fn store(&mut self, store: StoreId) -> Result<&mut ByteStore, StoreError> {
        self.stores.get_mut(store.0).and_then(Option::as_mut).ok_or(StoreError::NotConnected)
    }

    /// Writes an entry with the current timestamp to a store and to its changelog.
    pub fn put(&mut self, store: StoreId, key: &[u8], value: Option<&[u8]>) -> Flow {
        // The disk would reject the key only after the commit, and then again in each restoration.
        if key.len() > MAX_DISK_KEY_BYTES && !self.store(store)?.info.in_memory {
            return Err(self.key_too_long(store, key));
        }

        let timestamp = self.timestamp();
        self.needs_commit = true;
        let store = self.store(store)?;
        store.put(key, value, timestamp)?;
        if let Some(topic) = store.info.changelog {
            // The count gives the commit the changelog's position before the broker has acknowledged the record.
            store.count_changelog_record();
            // A tombstone has no headers. A value has those that Java expects for the store's layout.
            let headers = value.map_or(Headers::default(), |_| store.info.layout.changelog_headers());
            let destination = Destination { topic, route: Route::Partition(self.partition) };
            let record = RecordRef { key: Some(key), value, timestamp, headers };
            // Fail now if the producer or the broker would reject the record, while its input is still known.
            self.check_output(topic, record).map_err(|error| error.of_key(key))?;
            self.output.push(destination, record);
            self.limit_output();
        }
        Ok(())
    }

    #[cold]
    fn key_too_long(&self, store: StoreId, key: &[u8]) -> TaskError {
        let store = self.stores[store.0].as_ref().map_or("", |store| &store.info.name);
        let length = key.len();
        let problem = format!("a key of {length} bytes is too long for store {store} on disk; keep it in memory");
        self.fatal(FailureKind::Process, problem.into())
    }

    /// Appends an output record with the current timestamp and headers.
    /// Fails if the topic is known to reject the record, for its size or for a null key.
    #[inline]
    pub fn send(
        &mut self,
        topic: TopicId,
        route: Route,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
    ) -> Result<(), CodecError> {
        self.needs_commit = true;
        let record = RecordRef { key, value, timestamp: self.record.timestamp, headers: Headers(&self.record.headers) };
        self.check_output(topic, record)?;
        self.output.push(Destination { topic, route }, record);
        self.limit_output();
        Ok(())
    }

    /// Produces the output at once if it has grown large. One record can have any number of results, for example when
    /// it closes a window of every key.
    #[inline]
    fn limit_output(&mut self) {
        if self.output.bytes() >= OVERFLOW_BYTES {
            self.produce_output();
        }
    }

    /// Passes the buffered output to the overflow and clears it. Without an overflow, the output keeps growing.
    #[cold]
    fn produce_output(&mut self) {
        let (Some(overflow), host) = (self.overflow.clone(), self.config.host.clone()) else { return };
        let mut produce = move || {
            overflow(self);
            self.output.clear();
        };
        // A host is an interpreter that holds its lock while operators run. It is told that this call only waits.
        match host {
            Some(host) => host.wait(&mut produce),
            None => produce(),
        }
    }

    /// The records to produce, in order: results, repartition records, changelog records and dead letters.
    pub fn output(&self) -> impl Iterator<Item = (Destination, RecordRef<'_>)> {
        self.output.iter()
    }

    /// The name of a topic in the output. Ids past [`Plan::topics`] are valid for this task only.
    pub fn topic_name(&self, topic: TopicId) -> &Arc<str> {
        &self.topics[topic.0]
    }

    /// The header for the first record of a run, if the topic needs one. A run is the records that the task produces to
    /// one partition at once.
    pub fn stamp(&self, topic: TopicId) -> Option<Stamp> {
        (self.is_stamped.get(topic.0) == Some(&true)).then_some(self.stamp)
    }

    pub fn find_topic(&self, name: &str) -> Option<TopicId> {
        self.topic_ids.get(name).copied()
    }

    /// Returns the id of a topic that was chosen at run time.
    pub fn intern_topic(&mut self, name: &str) -> Flow<TopicId> {
        if let Some(topic) = self.find_topic(name) {
            return Ok(topic);
        }
        if self.topics.len() >= MAX_TOPICS {
            let problem = format!("a task cannot write more than {MAX_TOPICS} topics; {name} is one too many");
            return Err(self.fatal(FailureKind::Process, problem.into()));
        }
        let name = Arc::<str>::from(name);
        let topic = TopicId(self.topics.len());
        self.topics.push(name.clone());
        self.topic_ids.insert(name, topic);
        Ok(topic)
    }

    /// Passes an error of the current record to the error handler. `Ok` means that the operator skips the record.
    #[cold]
    pub fn fail(&mut self, kind: FailureKind, error: BoxError) -> Flow {
        // A codec whose service is unavailable says nothing about the record, so the handler must not skip it.
        if matches!(error.downcast_ref::<CodecError>(), Some(CodecError::Unavailable(_))) {
            return Err(self.fatal(kind, error));
        }
        let failure = self.failure(kind, error);
        // `skip_record` only counts and logs the failure.
        match self.config.error_handler.decide(&failure) {
            ErrorAction::Stop => return Err(TaskError::Record(Box::new(failure))),
            ErrorAction::Skip => self.skip_record("skipping a record", &failure),
            ErrorAction::DeadLetter(topic) => {
                let topic = self.intern_topic(&topic)?;
                self.skip_record("writing a dead letter", &failure);
                self.dead_letters.push(DeadLetter { topic, failure, origin: self.record.clone() });
            }
        }
        Ok(())
    }

    /// Notes which part of an input record a codec has rejected.
    /// The next failure names that part. The error is returned unchanged.
    #[cold]
    pub fn in_part(&mut self, part: RecordPart, error: CodecError) -> CodecError {
        self.failed_part = matches!(error, CodecError::Invalid(_)).then_some(part);
        error
    }

    /// Like `fail`, for a key or a value that cannot be encoded. Call it only before the operator changes its state.
    #[cold]
    pub fn fail_encoding(&mut self, error: CodecError) -> Flow {
        self.fail(FailureKind::Encode, error.into())
    }

    /// Returns an error of the current record that the error handler cannot skip.
    pub fn fatal(&self, kind: FailureKind, error: BoxError) -> TaskError {
        TaskError::Record(Box::new(self.failure(kind, error)))
    }

    /// Stops the task if a function of a table has failed. Skipping a change would leave later tables inconsistent.
    #[inline]
    pub fn or_stop<T>(&self, returned: Result<T, BoxError>) -> Flow<T> {
        returned.map_err(|error| self.fatal(FailureKind::Process, error))
    }

    fn failure(&self, kind: FailureKind, error: BoxError) -> Failure {
        let topic = self.record.topic.map(|topic| self.topic_name(topic).to_string());
        Failure { kind, topic, partition: self.partition, offset: self.record.offset, part: self.failed_part, error }
    }
}

#[inline]
fn downcast<T: 'static>(state: &mut Box<dyn Any + Send>) -> &mut T {
    state.downcast_mut().expect("a slot has one type")
}
