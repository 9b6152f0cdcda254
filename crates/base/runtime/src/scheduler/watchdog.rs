//! Keeps a runtime responsive when a write that was expected to be fast blocks its worker.
//!
//! The blocked worker may be the one that polled the sockets, and tokio wakes no other to replace it. The watchdog
//! thread does that. Until the write returns, the runtime's further writes hand off their workers first, because they
//! may block too. The thread sleeps without a timer while the node does not write.

use std::cell::OnceCell;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::{self, Thread};
use std::time::Duration;

use tokio::runtime::{Builder, Handle};

use super::wake_worker;
use crate::Disk;

/// A write that is in flight at two checks in a row is stalled.
const CHECK_INTERVAL: Duration = Duration::from_millis(25);
/// The checks continue for this many intervals after a write, so that few writes have to wake the thread.
const CHECKS_PER_WAKE_UP: usize = 40;

thread_local! {
    /// The writes of this thread's runtime, if it has a watchdog.
    static WRITES: OnceCell<Arc<Writes>> = const { OnceCell::new() };
}

/// Runs a write that is expected to be fast, but may block. It usually runs without a handoff, which is the move of
/// the worker's other tasks to another thread by `Disk::block_in_place`.
#[inline]
pub fn watch_write<T>(write: impl FnOnce() -> T) -> T {
    WRITES.with(|writes| {
        // `None` means that this thread has no watchdog, and `Some(None)` that the write needs a handoff.
        let in_flight = writes.get().map(|writes| writes.begin());
        if matches!(in_flight, Some(None)) { Disk::block_in_place(write) } else { write() }
    })
}

/// The writes that occupy the workers of one runtime.
#[derive(Debug)]
pub(super) struct Writes {
    /// Further concurrent writes hand off their workers.
    limit: usize,
    /// The writes in flight, in two generations. New writes count in the current one. The generations swap only when
    /// the previous one has drained, as in [`crate::Calls`], so a write that remains in it is older than the last
    /// check.
    in_flight: [AtomicUsize; 2],
    generation: AtomicUsize,
    is_stalled: AtomicBool,
    /// A write has begun since the watchdog last cleared this.
    is_active: AtomicBool,
    watchdog: OnceLock<Thread>,
}

/// Counts a write until it is dropped.
struct InFlight<'w>(&'w AtomicUsize);

impl Drop for InFlight<'_> {
    #[inline]
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}

impl Writes {
    /// Counts the writes of the runtime that `builder` builds. At most `limit` of its workers write at once.
    pub(super) fn of(builder: &mut Builder, limit: usize) -> Arc<Writes> {
        let writes = Arc::new(Writes {
            limit,
            in_flight: Default::default(),
            generation: AtomicUsize::new(0),
            is_stalled: AtomicBool::new(false),
            is_active: AtomicBool::new(false),
            watchdog: OnceLock::new(),
        });
        let for_threads = writes.clone();
        builder.on_thread_start(move || WRITES.with(|own| _ = own.get_or_init(|| for_threads.clone())));
        writes
    }

    /// Counts a write until the result is dropped. `None` if the caller must hand off its worker, because another write
    /// is stalled or the limit is exceeded.
    #[inline]
    fn begin(&self) -> Option<InFlight<'_>> {
        if self.is_stalled.load(Ordering::Relaxed) {
            return None;
        }
        let count = &self.in_flight[self.generation.load(Ordering::Relaxed)];
        count.fetch_add(1, Ordering::SeqCst);
        let in_flight = InFlight(count);

        // The watchdog may be parked, so the first write since it cleared the flag wakes it.
        if !self.is_active.load(Ordering::SeqCst) {
            self.is_active.store(true, Ordering::SeqCst);
            self.watchdog.get().into_iter().for_each(Thread::unpark);
        }
        (self.count() <= self.limit).then_some(in_flight)
    }

    #[inline]
    fn count(&self) -> usize {
        self.in_flight.iter().map(|count| count.load(Ordering::SeqCst)).sum()
    }

    /// Returns true if a write has been in flight since before the last check.
    /// Otherwise the drained generation becomes the current one, and the next check examines the writes that run now.
    fn check(&self) -> bool {
        let previous = 1 - self.generation.load(Ordering::Relaxed);
        let is_stalled = self.in_flight[previous].load(Ordering::SeqCst) > 0;
        if !is_stalled {
            self.generation.store(previous, Ordering::Relaxed);
        }
        self.is_stalled.store(is_stalled, Ordering::SeqCst);
        is_stalled
    }

    /// Returns true if the checks must continue. After false, the next write wakes the watchdog.
    fn needs_checks(&self) -> bool {
        self.is_active.swap(false, Ordering::SeqCst) || self.count() > 0 || self.is_stalled.load(Ordering::SeqCst)
    }
}

/// The thread that watches a node's runtimes. It ends when this is dropped.
#[derive(Debug)]
pub(super) struct Watchdog {
    thread: Thread,
    is_stopped: Arc<AtomicBool>,
}

impl Watchdog {
    /// Starts the thread, and gives each runtime's `Writes` the handle with which a write wakes it.
    pub(super) fn start(runtimes: Vec<(Handle, Arc<Writes>)>) -> io::Result<Watchdog> {
        let is_stopped = Arc::new(AtomicBool::new(false));
        let watched = runtimes.clone();
        let stop = is_stopped.clone();
        let thread = crate::spawn_thread("watchdog", move || watch(&watched, &stop))?.thread().clone();
        for (_, writes) in runtimes {
            writes.watchdog.get_or_init(|| thread.clone());
        }
        Ok(Watchdog { thread, is_stopped })
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        self.is_stopped.store(true, Ordering::SeqCst);
        self.thread.unpark();
    }
}

/// The watchdog's loop. It checks for stalled writes while any runtime writes, and parks otherwise.
fn watch(runtimes: &[(Handle, Arc<Writes>)], is_stopped: &AtomicBool) {
    while !is_stopped.load(Ordering::SeqCst) {
        if !runtimes.iter().any(|(_, writes)| writes.needs_checks()) {
            thread::park();
            continue;
        }
        for _ in 0..CHECKS_PER_WAKE_UP {
            thread::sleep(CHECK_INTERVAL);
            for (runtime, writes) in runtimes {
                // The blocked worker may be the one that polled the sockets. `wake_worker` spawns an empty task, which
                // wakes an idle worker to take over.
                if writes.check() {
                    wake_worker(runtime);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_hand_off_at_the_limit_and_while_one_is_stalled() {
        let writes = Writes::of(&mut Builder::new_multi_thread(), 2);
        assert!(!writes.needs_checks());

        let first = writes.begin().unwrap();
        let second = writes.begin().unwrap();
        assert!(writes.begin().is_none(), "the last worker stays free");
        drop(second);
        assert!(!writes.check() && writes.begin().is_some());

        assert!(writes.check() && writes.begin().is_none(), "the first write has outlasted an interval");
        assert!(writes.needs_checks() && writes.needs_checks());
        drop(first);
        assert!(writes.needs_checks(), "only a check ends the stall");
        assert!(!writes.check() && !writes.needs_checks());
        assert!(writes.begin().is_some());
    }
}
