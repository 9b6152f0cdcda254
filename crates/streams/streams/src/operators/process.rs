//! The processor API: user code with its own state, stores and timers (Java's punctuation).

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use super::stream::{Partitioning, Rekeyed, StreamPort};
use crate::data::{MAX_TIMESTAMP, millis};
use crate::error::Flow;
use crate::store::StoreId;
use crate::task::{Context, RecordContext, Slot};
use crate::topology::Hook;
use crate::{BoxError, Data, FailureKind, Headers, StateStore, StoreError, Stream, TaskError};

/// An operator that is written by the user. Each task has its own instance.
///
/// The instance's fields are lost when its task moves or restarts; keep lasting state in stores. An error that a method
/// returns goes to the [`ErrorHandler`](crate::ErrorHandler), except that a [`TaskError`] always stops the task.
///
/// # Example
///
/// This processor keeps the last value of each key in a state store, and forwards a record only if its value differs.
///
/// ```
/// use vltava_streams::codec::Str;
/// use vltava_streams::testing::{TestDriver, TestTopic};
/// use vltava_streams::{BoxError, KeyValueStore, Processor, ProcessorContext, Topology};
///
/// struct DropRepeats {
///     last: KeyValueStore<String, String>,
/// }
///
/// impl Processor<String, String> for DropRepeats {
///     type Key = String;
///     type Value = String;
///
///     fn process(
///         &mut self,
///         cx: &mut ProcessorContext<'_, String, String>,
///         key: &String,
///         value: &String,
///     ) -> Result<(), BoxError> {
///         if self.last.get(cx, key)?.as_ref() != Some(value) {
///             self.last.put(cx, key, value)?;
///             cx.forward(key, value);
///         }
///         Ok(())
///     }
/// }
///
/// let topology = Topology::new("doors");
/// let states = topology.stream::<String, String>("states", Str, Str);
/// let store = topology.key_value_store::<String, String>("last-state", Str, Str);
/// let last = store.clone();
/// states.process(&[&store], move || DropRepeats { last: last.clone() }).to("changes", Str, Str);
///
/// let mut driver = TestDriver::new(&topology)?;
/// let input = TestTopic::new("states", Str, Str);
/// driver.send(&input, "gate", "open", 0)?;
/// driver.restart()?; // Restores the store from its changelog.
/// driver.send(&input, "gate", "open", 1)?;
/// driver.send(&input, "gate", "shut", 2)?;
///
/// let changes = driver.read(&TestTopic::new("changes", Str, Str))?;
/// assert_eq!(changes, [("gate".to_owned(), "open".to_owned(), 0), ("gate".to_owned(), "shut".to_owned(), 2)]);
/// # Ok::<(), BoxError>(())
/// ```
#[diagnostic::on_unimplemented(message = "`{Self}` is not a processor for records with keys `{K}` and values `{V}`")]
pub trait Processor<K, V>: Send + 'static {
    /// The keys of the results.
    type Key: Data;
    /// The values of the results.
    type Value: Data;

    /// Runs once the stores are restored, before the first record. An error stops the task.
    fn init(&mut self, _cx: &mut ProcessorContext<'_, Self::Key, Self::Value>) -> Result<(), BoxError> {
        Ok(())
    }

    /// Processes a record.
    fn process(
        &mut self,
        cx: &mut ProcessorContext<'_, Self::Key, Self::Value>,
        key: &K,
        value: &V,
    ) -> Result<(), BoxError>;

    /// Runs when a timer is due. The context's timestamp is the current time of the timer's clock.
    fn punctuate(
        &mut self,
        _cx: &mut ProcessorContext<'_, Self::Key, Self::Value>,
        _timer: Timer,
    ) -> Result<(), BoxError> {
        Ok(())
    }

    /// Runs before the task commits, if the processor has had a record or a timer since the last call. Write buffered
    /// records to other systems here. An error stops the task without the commit.
    fn before_commit(&mut self, _cx: &mut ProcessorContext<'_, Self::Key, Self::Value>) -> Result<(), BoxError> {
        Ok(())
    }

    /// Runs when the task moves, restarts, fails or stops. Records since the last commit are processed again, so only
    /// release resources here. An error is logged.
    fn close(&mut self) -> Result<(), BoxError> {
        Ok(())
    }
}

/// When a timer fires. It fires once, however many intervals have passed.
#[derive(Clone, Copy, Debug)]
#[must_use]
pub struct Schedule {
    event: Hook,
    interval: i64,
    start: Option<i64>,
}

impl Schedule {
    /// Fires after the task's first record, and then whenever its stream time reaches a multiple of `interval`.
    pub fn stream_time(interval: Duration) -> Schedule {
        Schedule { event: Hook::StreamTime, interval: millis(interval).max(1), start: None }
    }

    /// Fires every `interval` of wall-clock time, even without input.
    pub fn wall_clock(interval: Duration) -> Schedule {
        Schedule { event: Hook::WallClock, ..Schedule::stream_time(interval) }
    }

    /// Fires at `start`, in milliseconds since 1970, and at whole intervals after it.
    pub fn starting_at(self, start: i64) -> Schedule {
        Schedule { start: Some(start.clamp(0, MAX_TIMESTAMP)), ..self }
    }
}

/// Identifies a timer of one processor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Timer(u64);

struct Scheduled {
    timer: Timer,
    schedule: Schedule,
    due: i64,
}

impl Scheduled {
    /// Moves the due time by whole intervals until it is after `now`.
    fn skip_past(&mut self, now: i64) {
        if self.due <= now {
            self.due += ((now - self.due) / self.schedule.interval + 1) * self.schedule.interval;
        }
    }
}

#[derive(Default)]
struct Timers {
    scheduled: Vec<Scheduled>,
    next_id: u64,
    /// Whether `before_commit` is due.
    has_run: bool,
}

/// What a [`Processor`] can read and do. `K` and `V` are the types of its results.
pub struct ProcessorContext<'a, K, V> {
    cx: &'a mut Context,
    next: &'a StreamPort<K, V>,
    stores: &'a [StoreId],
    timers: &'a mut Timers,
    /// The first error of a downstream operator. It stops the task when the processor returns.
    result: Flow,
}

impl<K, V> ProcessorContext<'_, K, V> {
    /// Emits a result with the current timestamp and headers.
    pub fn forward(&mut self, key: &K, value: &V) {
        self.forward_at(self.timestamp(), key, value);
    }

    /// Emits a result with another timestamp. A negative timestamp goes to the error handler.
    pub fn forward_at(&mut self, timestamp: i64, key: &K, value: &V) {
        if self.result.is_ok() {
            self.result = match timestamp {
                0..=MAX_TIMESTAMP => self.cx.at(timestamp, |cx| self.next.send(cx, key, value)),
                _ => self.cx.fail(FailureKind::Process, format!("the timestamp {timestamp} is out of range").into()),
            };
        }
    }

    /// Returns the timestamp of the current record or punctuation.
    pub fn timestamp(&self) -> i64 {
        self.cx.timestamp()
    }

    /// Returns the largest timestamp that the task has processed, or -1.
    pub fn stream_time(&self) -> i64 {
        self.cx.stream_time
    }

    /// Returns the wall-clock time at which the current run of records began. The test driver's is virtual.
    pub fn wall_clock(&self) -> i64 {
        self.cx.wall_clock
    }

    /// Returns the task's partition.
    pub fn partition(&self) -> i32 {
        self.cx.partition
    }

    /// Returns the topic and the offset of the current input record, or `None` in a punctuation.
    pub fn position(&self) -> Option<(&str, i64)> {
        self.cx.record.topic.map(|topic| (&**self.cx.topic_name(topic), self.cx.record.offset))
    }

    /// Returns the headers of the current record.
    pub fn headers(&self) -> Headers<'_> {
        Headers(&self.cx.record.headers)
    }

    /// Adds a header to the results that this call of the processor emits from now on.
    pub fn add_header(&mut self, key: &str, value: Option<&[u8]>) {
        Headers::append(&mut self.cx.record.headers, key.as_bytes(), value);
    }

    /// Removes all headers from the results that this call of the processor emits from now on.
    pub fn clear_headers(&mut self) {
        self.cx.record.headers.clear();
    }

    /// Starts a timer that calls [`Processor::punctuate`] until it is cancelled.
    pub fn schedule(&mut self, schedule: Schedule) -> Timer {
        // A stream-time timer is due from 0, so that it fires after the next record.
        let first = if schedule.event == Hook::WallClock { self.cx.wall_clock + schedule.interval } else { 0 };
        self.timers.next_id += 1;
        let timer = Timer(self.timers.next_id);
        self.timers.scheduled.push(Scheduled { timer, schedule, due: schedule.start.unwrap_or(first) });
        timer
    }

    /// Stops a timer.
    pub fn cancel(&mut self, timer: Timer) {
        self.timers.scheduled.retain(|scheduled| scheduled.timer != timer);
    }

    pub(crate) fn task(&mut self) -> &mut Context {
        self.cx
    }

    /// Returns the task's context if `store` is connected to this processor.
    pub(crate) fn connected(&mut self, store: StoreId) -> Result<&mut Context, StoreError> {
        if self.stores.contains(&store) { Ok(self.cx) } else { Err(StoreError::NotConnected) }
    }
}

/// Lends `run` a context that cannot forward, and whose timers never fire. Its changes to the headers stay.
pub(super) fn with_silent_context<T>(
    cx: &mut Context,
    next: &StreamPort<Infallible, Infallible>,
    stores: &[StoreId],
    run: impl FnOnce(&mut ProcessorContext<'_, Infallible, Infallible>) -> T,
) -> T {
    run(&mut ProcessorContext { cx, next, stores, timers: &mut Timers::default(), result: Ok(()) })
}

struct Operator<K, V, T: Processor<K, V>> {
    create: Box<dyn Fn() -> T + Send + Sync>,
    /// Each task's processor, which is created at its first call, and its timers.
    instance: Slot<(Option<T>, Timers)>,
    stores: Vec<StoreId>,
    next: StreamPort<T::Key, T::Value>,
}

type Method<'a, T, K, V> = &'a dyn Fn(&mut T, &mut ProcessorContext<'_, K, V>) -> Result<(), BoxError>;

impl<K, V, T: Processor<K, V>> Operator<K, V, T> {
    /// Calls a method of the task's processor. Returns the method's own error inside the result.
    /// The outer error stops the task: it is a downstream operator's error, or a `TaskError` from the method.
    fn call(&self, cx: &mut Context, method: Method<'_, T, T::Key, T::Value>) -> Flow<Option<BoxError>> {
        // `headers` is a reused scratch buffer.
        cx.with_buffer(|cx, headers| {
            // The processor may change the headers for its own results. They are restored afterwards for the other
            // operators.
            headers.clone_from(&cx.record.headers);
            let returned = cx.with_state(self.instance, |cx, (processor, timers)| {
                timers.has_run = true;
                let mut context =
                    ProcessorContext { cx, next: &self.next, stores: &self.stores, timers, result: Ok(()) };
                let returned = method(processor.get_or_insert_with(&self.create), &mut context);
                context.result.map(|()| returned)
            })?;
            std::mem::swap(headers, &mut cx.record.headers);
            returned.err().map(|error| error.downcast::<TaskError>().map_or_else(Ok, |fatal| Err(*fatal))).transpose()
        })
    }

    /// Calls a method of the task's processor, and passes its error to the error handler.
    fn call_with_handler(&self, cx: &mut Context, method: Method<'_, T, T::Key, T::Value>) -> Flow {
        self.call(cx, method)?.map_or(Ok(()), |error| cx.fail(FailureKind::Process, error))
    }

    /// Runs `Processor::init`, and aligns the timers that it has scheduled with the restored stream time.
    fn start(&self, cx: &mut Context) -> Flow {
        if let Some(error) = self.call(cx, &|processor, cx| processor.init(cx))? {
            return Err(cx.fatal(FailureKind::Process, error));
        }
        // `init` alone does not make `before_commit` due.
        cx.state(self.instance).1.has_run = false;
        // The timers have already fired up to the stream time that the task restored.
        let restored = cx.stream_time;
        let timers = cx.state(self.instance).1.scheduled.iter_mut();
        for timer in timers.filter(|timer| timer.schedule.event == Hook::StreamTime) {
            timer.skip_past(restored);
        }
        Ok(())
    }

    /// Runs `Processor::before_commit` if the processor has had a record or a timer since the last call.
    fn before_commit(&self, cx: &mut Context) -> Flow {
        if !cx.state(self.instance).1.has_run {
            return Ok(());
        }
        // There is no input record. The stream time is -1 before the first one, which is no valid timestamp.
        let mut record = RecordContext::punctuation(cx.stream_time.max(0));
        cx.with_record(&mut record, |cx| {
            let error = self.call(cx, &|processor, cx| processor.before_commit(cx))?;
            // `call` has set the flag again.
            cx.state(self.instance).1.has_run = false;
            // `or_stop` bypasses the error handler, so that the task does not commit.
            cx.or_stop(error.map_or(Ok(()), Err))
        })
    }

    fn close(&self, cx: &mut Context) {
        if let Some(Err(error)) = cx.state(self.instance).0.take().map(|mut processor| processor.close()) {
            tracing::warn!(partition = cx.partition, %error, "cannot close a processor");
        }
    }

    /// Fires the due timers of one clock, earliest first. Timers that they schedule wait for the next call.
    fn fire(&self, cx: &mut Context, event: Hook, now: i64) -> Flow {
        // Ids increase, so a timer that is scheduled during this call has a higher one.
        let newest_timer = Timer(cx.state(self.instance).1.next_id);
        loop {
            let timers = cx.state(self.instance).1.scheduled.iter_mut();
            let due =
                timers.filter(|timer| timer.schedule.event == event && timer.due <= now && timer.timer <= newest_timer);
            let Some(first) = due.min_by_key(|timer| timer.due) else { return Ok(()) };
            first.skip_past(now);
            let timer = first.timer;
            let mut record = RecordContext::punctuation(now);
            cx.with_record(&mut record, |cx| {
                self.call_with_handler(cx, &|processor, cx| processor.punctuate(cx, timer))
            })?;
        }
    }
}

impl<K: Data, V: Data, P: Partitioning> Stream<K, V, P> {
    /// Passes the records to a [`Processor`], which may use `stores`. `create` is called once for each task.
    ///
    /// The stream is not repartitioned first. If the processor keeps the keys, call
    /// [`assume_partitioned`](Stream::assume_partitioned) on the result, which gives Java's `processValues`.
    pub fn process<T: Processor<K, V>>(
        &self,
        stores: &[&dyn StateStore],
        create: impl Fn() -> T + Send + Sync + 'static,
    ) -> Stream<T::Key, T::Value, Rekeyed> {
        let topology = &self.topology;
        // This adds the processor's node to the topology, and returns the stream of its results.
        let output = self.child("process");
        // A store's handle wraps its id.
        let (node, stores): (_, Vec<_>) = (output.node, stores.iter().map(|store| store.handle().0).collect());
        for store in stores.iter() {
            topology.connect_store(node, *store);
        }

        // All tasks share the operator. A slot gives each task a value of its own, here its processor and its timers.
        let operator = Arc::new(Operator {
            create: Box::new(create),
            instance: topology.slot(),
            stores,
            next: output.port.clone(),
        });

        // A hook runs in each task on an event other than a record. Each one needs its own handle of the operator.
        let [started, stream_timed, wall_timed, committed, closed] = [(); 5].map(|()| operator.clone());
        topology.hook(node, Hook::Start, move |cx| started.start(cx));
        topology.hook(node, Hook::StreamTime, move |cx| stream_timed.fire(cx, Hook::StreamTime, cx.stream_time));
        topology.hook(node, Hook::WallClock, move |cx| wall_timed.fire(cx, Hook::WallClock, cx.wall_clock));
        topology.hook(node, Hook::Commit, move |cx| committed.before_commit(cx));
        topology.hook(node, Hook::Close, move |cx| {
            closed.close(cx);
            Ok(())
        });
        // This handler receives each record of the input stream.
        self.connect(move |cx, key, value| {
            operator.call_with_handler(cx, &|processor, cx| processor.process(cx, key, value))
        });
        output
    }
}
