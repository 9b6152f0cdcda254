//! A task with what the runtime keeps about it: its partitions, its progress and the size of its runs. A run is the
//! records that the task processes in one call, before the thread turns to other work.

use std::ops::Range;
use std::sync::Arc;
use std::task::{Poll, Wake, Waker};
use std::time::Duration;

use runtime::Clock;
use tokio::sync::Notify;
use tokio::time::Instant;
use vltava_client::{ConsumerRecord, TopicPartition};

use super::clients::ConsumerRecords;
use super::error::Fault;
use super::monitor::Snapshot;
use super::{Metrics, TaskState};
use crate::codec::{CodecError, Fetch};
use crate::store::StoreId;
use crate::task::{Counters, InputOffset, Pause, RecordRef, Stamp, Task};
use crate::{Headers, Stores, TaskError};

/// A poll does not return when only a position or a lag has changed. A thread that waits for that checks this often.
pub(super) const POSITION_TICK: Duration = Duration::from_millis(10);
/// The resolution of wall-clock timers.
const CLOCK_TICK: Duration = Duration::from_millis(50);
/// The longest sleep of a thread.
pub(super) const IDLE_TICK: Duration = Duration::from_secs(1);

/// After a longer time without a run, a task's lag is out of date.
const MAX_RUN_GAP: Duration = Duration::from_millis(500);

/// A run of records should take about this long, so that slow user code delays neither commits nor other tasks.
const RUN_TIME: Duration = Duration::from_millis(10);
const MAX_RUN_RECORDS: usize = 4096;

/// Wakes a thread when an asynchronous call or a codec can make progress.
#[derive(Default)]
pub(super) struct Wakeup(pub Notify);

impl Wake for Wakeup {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

pub(super) struct Input {
    /// `None` if the topic has fewer partitions than the sub-topology has tasks.
    pub partition: Option<TopicPartition>,
    pub is_paused: bool,
    /// The end offset when the task started. It gives the lag until a fetch response does.
    pub end: Option<i64>,
}

pub(super) struct Changelog {
    pub store: StoreId,
    pub partition: TopicPartition,
    /// The offset that the store has saved.
    pub position: Option<i64>,
    /// The high watermark when the task was opened.
    pub end: i64,
    /// The offsets that the changelog is known to have had. The start is `i64::MAX` if retention may advance it.
    pub known: Range<i64>,
}

pub(super) struct Hosted {
    pub task: Task,
    pub state: TaskState,
    pub inputs: Vec<Input>,
    pub changelogs: Vec<Changelog>,
    /// The committed offsets at which the task starts.
    pub start_offsets: Vec<InputOffset>,
    /// The summed lag of its changelogs while it restores or stands by, and of its inputs while it runs. `None` if
    /// unknown.
    pub lag: Option<i64>,
    /// The ids of its inputs, its internal topics, and the source topics that its stores are built from.
    pub topic_ids: Vec<(String, [u8; 16])>,
    opened: Instant,
    /// The work that a codec waits for.
    fetch: Option<Fetch>,
    run_records: usize,
    /// When the last run started, by the monotonic clock.
    last_run: Option<Duration>,
    /// The counters that were already added to the metrics.
    counted: Counters,
    /// The partition under which queries see the stores.
    published: Option<(Stores, i32)>,
}

impl Hosted {
    pub fn new(task: Task, state: TaskState, inputs: impl Iterator<Item = Option<TopicPartition>>) -> Hosted {
        Hosted {
            task,
            state,
            inputs: inputs.map(|partition| Input { partition, is_paused: false, end: None }).collect(),
            changelogs: Vec::new(),
            start_offsets: Vec::new(),
            lag: None,
            topic_ids: Vec::new(),
            opened: Instant::now(),
            fetch: None,
            run_records: 1,
            last_run: None,
            counted: Counters::default(),
            published: None,
        }
    }

    /// Fails if a topic was deleted or truncated since the task was opened. After `Fault::Retry`, the thread starts
    /// again from the last commit, and opening the task decides what to do.
    /// `snapshot` is the supervisor's periodic listing of topic ids and changelog offsets.
    pub fn check_topics(&mut self, snapshot: &Snapshot) -> Result<(), Fault> {
        // A snapshot from before the task was opened could be older than what the task knows.
        if snapshot.started <= self.opened {
            return Ok(());
        }
        for (name, id) in &self.topic_ids {
            if snapshot.topics.get(name).is_none_or(|topic| topic.id != *id) {
                return Err(Fault::Retry(format!("topic {name} was deleted")));
            }
        }

        for Changelog { partition, known, .. } in &mut self.changelogs {
            let Some(range) = snapshot.ranges.get(partition) else { continue };
            if range.start > known.start || range.end < known.end {
                return Err(Fault::Retry(format!("changelog {partition} was truncated")));
            }
            known.end = range.end;
        }
        Ok(())
    }

    /// Ends the restoration.
    /// The task continues from its committed offsets and initializes its operators.
    pub fn start(&mut self, clock: &Clock, waker: &Waker) -> Result<(), Fault> {
        for offset in self.start_offsets.iter() {
            self.task.resume(offset);
        }
        self.state = TaskState::Running;
        self.lag = None;
        Ok(self.task.start(clock.now_ms(), waker.clone())?)
    }

    /// Makes the stores available to queries until the task is dropped.
    pub fn publish(&mut self, stores: &Stores, partition: i32) {
        for (store, backend) in self.task.stores() {
            stores.set(store.id, partition, Some(backend.clone()));
        }
        self.published = Some((stores.clone(), partition));
    }

    /// Copies fetched records into the buffer of the input with this index.
    pub fn add_records(&mut self, input: usize, records: &[ConsumerRecord]) {
        let mut headers = Vec::new();
        for record in records {
            self.task.add_record(input, record.offset, borrow(record, &mut headers));
        }
    }

    /// Applies fetched records to the store of the changelog with this index.
    pub fn restore(&mut self, changelog: usize, records: &[ConsumerRecord]) -> Result<(), Fault> {
        let store = self.changelogs[changelog].store;
        let mut headers = Vec::new();
        Ok(records.iter().try_for_each(|record| self.task.restore(store, borrow(record, &mut headers)))?)
    }

    /// Processes one run of records. Returns how long the thread may sleep if no records arrive.
    pub fn process(&mut self, clock: &Clock, waker: &Waker, metrics: &mut Metrics) -> Result<Duration, Fault> {
        // A codec may be waiting for work, such as a request to a schema registry. The task cannot continue before that
        // ends, which wakes the thread.
        if let Some(fetch) = &mut self.fetch {
            let Poll::Ready(result) = fetch.as_mut().poll(&mut std::task::Context::from_waker(waker)) else {
                return Ok(IDLE_TICK);
            };
            self.fetch = None;
            result.map_err(|error| TaskError::Codec(CodecError::Invalid(error)))?;
        }

        let started = clock.monotonic();
        if self.last_run.replace(started).is_some_and(|last| started - last > MAX_RUN_GAP)
            && self.task.uses_wall_clock()
        {
            // With an idle timeout, windows close by the wall clock once the task has caught up and no records arrive.
            // Records may have arrived while the thread stalled, so that time must not close them. An unknown lag keeps
            // the task from counting as caught up.
            (0..self.inputs.len()).for_each(|input| self.task.set_lag(input, None));
        }

        // `pause` is the reason why the task has stopped processing.
        let pause = self.task.process(clock.now_ms(), self.run_records)?;
        self.count(metrics);

        // Adapt the number of records in a run to `RUN_TIME`. It shrinks fast after a slow run, and grows only if the
        // limit has ended a fast one.
        if clock.monotonic() - started > RUN_TIME * 2 {
            self.run_records = self.run_records.div_ceil(4);
        } else if matches!(pause, Pause::Limit) && clock.monotonic() - started < RUN_TIME {
            self.run_records = MAX_RUN_RECORDS.min(self.run_records * 2);
        }

        Ok(match pause {
            // More records can be processed at once.
            Pause::Limit => Duration::ZERO,
            // The next call polls the codec's work, which registers the waker.
            Pause::Codec(fetch) => {
                self.fetch = Some(fetch);
                Duration::ZERO
            }
            // The task merges its inputs by timestamp. It waits for an empty input that may still get earlier records,
            // or for that input's lag, which shows whether it will.
            Pause::OtherInput => POSITION_TICK,
            // The task has no records, or waits for asynchronous calls. Both wake the thread, but its timers do not.
            Pause::Empty | Pause::Calls if self.task.uses_wall_clock() => CLOCK_TICK,
            Pause::Empty | Pause::Calls => IDLE_TICK,
        })
    }

    /// Adds what the task has counted since the last call to `metrics`.
    pub fn count(&mut self, metrics: &mut Metrics) {
        let now = self.task.counters();
        let before = std::mem::replace(&mut self.counted, now);
        metrics.processed += now.processed - before.processed;
        metrics.dropped += now.dropped - before.dropped;
        metrics.late += now.late - before.late;
        metrics.failed += now.failed - before.failed;
    }
}

impl Drop for Hosted {
    fn drop(&mut self) {
        if let Some((stores, partition)) = &self.published {
            // Withdraw the stores from queries.
            for (store, _) in self.task.stores() {
                stores.set(store.id, *partition, None);
            }
        }
    }
}

/// Splits the records of a poll into runs of one partition.
pub(super) fn by_partition(records: &ConsumerRecords) -> impl Iterator<Item = (&TopicPartition, &[ConsumerRecord])> {
    // Comparing the names' pointers is cheap. Equal names at different addresses only split a run.
    let is_same = |a: &ConsumerRecord, b: &ConsumerRecord| {
        a.partition.partition == b.partition.partition && Arc::ptr_eq(&a.partition.topic, &b.partition.topic)
    };
    records.iter().as_slice().chunk_by(is_same).map(|run| (&run[0].partition, run))
}

/// Views a consumer's record as a task's record, with its headers encoded into the reused buffer `headers`. It omits
/// the stamp, an internal header that names the commit which wrote a repartition record.
#[inline(always)]
fn borrow<'a>(record: &'a ConsumerRecord, headers: &'a mut Vec<u8>) -> RecordRef<'a> {
    headers.clear();
    for header in record.headers.iter().filter(|header| header.key != Stamp::HEADER) {
        // The producer takes keys as text, and Java's consumer replaces invalid bytes in the same way.
        Headers::append(headers, String::from_utf8_lossy(&header.key).as_bytes(), header.value.as_deref());
    }
    let key = record.key.as_deref();
    let value = record.value.as_deref();
    RecordRef { key, value, timestamp: record.timestamp_ms, headers: Headers(headers) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::{I64, Str};
    use crate::store::MemoryBackend;
    use crate::task::TaskConfig;
    use crate::{Topology, Windows};

    #[test]
    fn a_stall_neither_closes_idle_windows_nor_restarts_their_timeout() {
        let (topology, second) = (Topology::new("app"), Duration::from_secs(1));
        let windows = Windows::tumbling(second).grace(Duration::ZERO).emit_on_close().close_when_idle(second * 10);
        let counts = topology.stream("in", Str, Str).group_by_key(Str, Str).windowed_by(windows).count("store");
        counts.updates().map(|window, count| (window.key.clone(), *count)).to("out", Str, I64);
        let (plan, clock) = (topology.plan().unwrap(), Clock::manual(0));
        let mut backends = |_: &_| Ok(Arc::new(MemoryBackend::default()) as _);
        let task = Task::new(&plan, &plan.subtopologies[0], 0, TaskConfig::default(), &mut backends).unwrap();
        let mut hosted = Hosted::new(task, TaskState::Running, [None].into_iter());
        hosted.start(&clock, Waker::noop()).unwrap();
        let record = RecordRef { key: Some(b"k"), value: Some(b"v"), timestamp: 0, headers: Headers::default() };
        hosted.task.add_record(0, 0, record);
        let mut results_after = |pause: Duration, runs: usize| {
            for _ in 0..runs {
                hosted.task.set_lag(0, Some(0));
                clock.advance(pause);
                hosted.process(&clock, Waker::noop(), &mut Metrics::default()).unwrap();
            }
            hosted.task.output().filter(|(to, _)| &**hosted.task.topic_name(to.topic) == "out").count()
        };
        let runs_per_second = (second.as_millis() / CLOCK_TICK.as_millis()) as usize;
        let steps =
            [(CLOCK_TICK, 3), (second * 20, 1), (CLOCK_TICK, runs_per_second), (CLOCK_TICK, runs_per_second * 2)];
        assert_eq!(steps.map(|(pause, runs)| results_after(pause, runs)), [0, 0, 0, 1]);
    }
}
