//! What all parts of one query share: its clients, its limits and the channel to its caller.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use config::units::format_size;
use parking_lot::Mutex;
use runtime::Clock;
use tokio::runtime::Handle;
use tokio::sync::mpsc;

use crate::error::Result;
use crate::paths::Paths;
use crate::{Cluster, Error, ErrorKind, Event, Options, Value};

/// The time between two reports of progress, and between two looks at the temporary files.
const TICK: Duration = Duration::from_millis(250);
/// Further different warnings are dropped.
const MAX_WARNINGS: usize = 100;
const LARGE_ROW_BYTES: usize = 64 << 10;
const THROTTLED: &str = "a quota throttles the query's fetches, so the brokers delay their responses; select fewer \
     records, or ask an administrator to raise `consumer_byte_rate` or `request_percentage`";
/// That report ends after this long without a throttled fetch.
const THROTTLE_REPORT_TIME: Duration = Duration::from_mins(1);

/// Only the query's thread uses it. The locks and atomics are there because SQLite's callbacks must be `Send`.
pub(crate) struct Session {
    pub(crate) cluster: Cluster,
    pub(crate) options: Options,
    pub(crate) clock: Clock,
    /// The caller's runtime, which does the I/O.
    runtime: Handle,
    events: mpsc::Sender<Result<Event>>,
    /// What `ago` counts back from: the start of the query, or the end of the window.
    pub(crate) now_ms: AtomicI64,
    /// Where a standing query starts to read, or 0. Older records do not decide the types of its columns.
    pub(crate) first_ms: AtomicI64,
    /// The length of the window, if a standing query uses `_timestamp`. Otherwise it is the largest number.
    pub(crate) max_age_ms: AtomicI64,
    /// Whether the statement may have a division.
    pub(crate) divides: AtomicBool,
    /// The statement's words in lower case, also those in its strings. Any of them may name a field.
    pub(crate) words: Mutex<BTreeSet<String>>,
    /// The records that this run has read, and the offsets that its scans cover.
    pub(crate) records: AtomicU64,
    pub(crate) offsets: AtomicU64,
    /// What the query has found at the paths of `->>` and `->`, and in the columns that it sorts by.
    pub(crate) paths: Mutex<Paths>,
    memory_bytes: AtomicU64,
    run: Mutex<RunState>,
    warnings: Mutex<BTreeSet<String>>,
    /// The monotonic time of the last throttled fetch, while it is reported.
    throttled_at: Mutex<Option<Duration>>,
}

/// Times are those of the monotonic clock.
#[derive(Default)]
struct RunState {
    deadline: Option<Duration>,
    next_tick: Duration,
    written_bytes_at_start: u64,
    /// The error of a callback. SQLite passes on only its text.
    failure: Option<Error>,
}

impl Session {
    pub(crate) fn new(cluster: Cluster, options: Options, events: mpsc::Sender<Result<Event>>) -> Session {
        let clock = Clock::system();
        Session {
            cluster,
            options,
            runtime: Handle::current(),
            events,
            now_ms: clock.now_ms().into(),
            clock,
            first_ms: AtomicI64::default(),
            max_age_ms: i64::MAX.into(),
            divides: AtomicBool::default(),
            words: Mutex::default(),
            records: AtomicU64::default(),
            offsets: AtomicU64::default(),
            paths: Mutex::default(),
            memory_bytes: AtomicU64::default(),
            run: Mutex::default(),
            warnings: Mutex::default(),
            throttled_at: Mutex::default(),
        }
    }

    /// Resets the limits and counts for a run, which is one execution of the statement.
    pub(crate) fn start_run(&self) {
        let now = self.clock.monotonic();
        let deadline = self.options.limits.time.map(|limit| now + limit);
        let written_bytes_at_start = written_bytes();
        *self.run.lock() = RunState { deadline, next_tick: now + TICK, written_bytes_at_start, failure: None };
        self.records.store(0, Relaxed);
        self.offsets.store(0, Relaxed);
    }

    /// Blocks until the work is done, or until the caller has dropped the query.
    pub(crate) fn wait<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        self.runtime.block_on(async {
            tokio::select! {
                biased;
                () = self.events.closed() => Err(Error::cancelled()),
                result = work => result,
            }
        })
    }

    pub(crate) fn sleep(&self, time: Duration) -> Result<()> {
        self.wait(async {
            tokio::time::sleep(time).await;
            Ok(())
        })
    }

    /// Blocks while the caller is behind. Fails if the caller has dropped the query.
    pub(crate) fn send(&self, event: Result<Event>) -> Result<()> {
        let send = || self.events.blocking_send(event).map_err(|_| Error::cancelled());
        if self.events.capacity() > 0 { send() } else { self.wait_for_caller(send) }
    }

    /// This time does not count against the limit. A paused connector takes no rows for as long as it is paused.
    fn wait_for_caller(&self, wait: impl FnOnce() -> Result<()>) -> Result<()> {
        let start = self.clock.monotonic();
        wait()?;
        if let Some(deadline) = &mut self.run.lock().deadline {
            *deadline += self.clock.monotonic().saturating_sub(start);
        }
        Ok(())
    }

    /// Sends a row. After a large one it waits until the caller has taken it, so that the channel holds little memory.
    pub(crate) fn send_row(&self, values: Vec<Value>) -> Result<()> {
        let is_large = values.iter().map(Value::size).sum::<usize>() > LARGE_ROW_BYTES;
        self.send(Ok(Event::Row(values)))?;
        if is_large {
            // All slots of the channel can be reserved only when it is empty.
            let all = self.events.max_capacity();
            let taken = async { self.events.reserve_many(all).await.map(drop).map_err(|_| Error::cancelled()) };
            self.wait_for_caller(|| self.wait(taken))?;
        }
        Ok(())
    }

    /// Warns of a result beyond 64 bits, because SQLite turns an integer that overflows into a double, without an
    /// error.
    pub(crate) fn check_magnitude(&self, real: f64) -> Result<()> {
        if real.abs() < i64::MAX as f64 || real.is_infinite() {
            return Ok(());
        }
        self.warn("a number exceeds 64 bits, so only its first 15 digits are exact".to_owned())
    }

    /// Reports a text once.
    pub(crate) fn warn(&self, text: String) -> Result<()> {
        self.send_once(text, Event::Warning)
    }

    /// Reports once why a query waits for records, until [`Session::resolve`].
    pub(crate) fn warn_of_wait(&self, text: String) -> Result<()> {
        self.send_once(text, Event::Waiting)
    }

    /// Sends the event unless its text was sent before, or `MAX_WARNINGS` others were.
    fn send_once(&self, text: String, event: fn(String) -> Event) -> Result<()> {
        let mut warnings = self.warnings.lock();
        let is_new = warnings.len() < MAX_WARNINGS && warnings.insert(text.clone());
        if is_new { self.send(Ok(event(text))) } else { Ok(()) }
    }

    /// Ends a wait, if it was reported. It can then be reported again.
    pub(crate) fn resolve(&self, text: String) -> Result<()> {
        let was_reported = self.warnings.lock().remove(&text);
        if was_reported { self.send(Ok(Event::Resolved(text))) } else { Ok(()) }
    }

    /// Reports that a quota has throttled a fetch. Without this, a quota looks like a slow cluster.
    pub(crate) fn report_throttle(&self) -> Result<()> {
        *self.throttled_at.lock() = Some(self.clock.monotonic());
        self.warn_of_wait(THROTTLED.to_owned())
    }

    /// Ends that report once no fetch has been throttled for `THROTTLE_REPORT_TIME`.
    pub(crate) fn resolve_past_throttle(&self) -> Result<()> {
        let now = self.clock.monotonic();
        let ended = self.throttled_at.lock().take_if(|at| now >= *at + THROTTLE_REPORT_TIME);
        ended.map_or(Ok(()), |_| self.resolve(THROTTLED.to_owned()))
    }

    /// Fails if the caller has dropped the query, or if this run has exceeded its limit on time or on temporary files.
    /// It also reports progress. Scans and other long work call it often.
    pub(crate) fn check(&self) -> Result<()> {
        if self.events.is_closed() {
            return Err(Error::cancelled());
        }
        let now = self.clock.monotonic();
        let mut run = self.run.lock();
        let limits = &self.options.limits;
        if run.deadline.is_some_and(|deadline| now >= deadline) {
            let seconds = limits.time.unwrap_or_default().as_secs_f64();
            return Err(Error::new(ErrorKind::Time, format!("the query has run for its limit of {seconds} s")));
        }
        // The rest happens once in a `TICK`, because `written_bytes` reads a file.
        if now < run.next_tick {
            return Ok(());
        }

        run.next_tick = now + TICK;
        if written_bytes().saturating_sub(run.written_bytes_at_start) > limits.disk_bytes {
            let message =
                format!("the query has written its limit of {} to temporary files", format_size(limits.disk_bytes));
            return Err(Error::new(ErrorKind::Disk, message));
        }
        let progress = Event::Progress { records: self.records.load(Relaxed), offsets: self.offsets.load(Relaxed) };
        // A full channel drops the progress, because a caller that is behind has rows to show.
        let _ = self.events.try_send(Ok(progress));
        Ok(())
    }

    /// Counts memory against the limit. `purpose` completes "the query needs more than … for".
    /// The bytes stay counted even if it fails.
    pub(crate) fn reserve(&self, bytes: usize, purpose: impl FnOnce() -> String) -> Result<()> {
        let limit = self.options.limits.memory_bytes;
        if self.memory_bytes.fetch_add(bytes as u64, Relaxed) + bytes as u64 <= limit {
            return Ok(());
        }
        let message =
            format!("the query needs more than its limit of {} of memory for {}", format_size(limit), purpose());
        Err(Error::new(ErrorKind::Memory, message))
    }

    pub(crate) fn release(&self, bytes: usize) {
        let before = self.memory_bytes.fetch_sub(bytes as u64, Relaxed);
        debug_assert!(before >= bytes as u64, "more memory was released than reserved");
    }

    /// The error that a callback returns to SQLite. [`Session::take_failure`] has the original.
    pub(crate) fn fail(&self, error: Error) -> rusqlite::Error {
        let message = error.message.clone();
        self.run.lock().failure.get_or_insert(error);
        rusqlite::Error::ModuleError(message)
    }

    pub(crate) fn take_failure(&self) -> Option<Error> {
        self.run.lock().failure.take()
    }
}

/// What this thread has written so far, which is nearly all SQLite's temporary files. SQLite has no limit for those.
/// Only Linux reports it.
fn written_bytes() -> u64 {
    #[expect(clippy::disallowed_methods, reason = "the kernel generates this file")]
    let counters = std::fs::read_to_string("/proc/thread-self/io").unwrap_or_default();
    counters.lines().find_map(|line| line.strip_prefix("wchar: ")?.parse().ok()).unwrap_or(0)
}
