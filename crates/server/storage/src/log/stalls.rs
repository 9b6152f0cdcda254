//! Keeps a slow disk from blocking the runtime's workers. A worker hands off its other tasks before it writes to a slow
//! directory (`segment/slowness.rs`), before work that always waits for the disk, and before a long wait for a lock.

use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use runtime::Disk;

use super::Log;
use super::writer::Writer;
use crate::segment::Delay;

/// The duration from which a write or a lock wait counts as long.
const LONG_WAIT: Duration = Duration::from_millis(1);
/// The additional time allowed per byte written, which corresponds to 250 MB/s.
const NANOS_PER_BYTE: u64 = 4;

/// The start of a write.
pub(super) struct WriteStart {
    pub time: Duration,
    /// The log directory has had long writes recently, so this one measures whether its thread sleeps.
    is_watched: bool,
    /// The number of times that the thread has slept so far. `None` unless the write is watched and the system counts
    /// sleeps.
    sleeps: Option<u64>,
}

impl Log {
    /// Returns true if the next write is likely to block, and so should not run on a thread shared with other tasks.
    #[inline]
    pub fn is_slow(&self) -> bool {
        self.is_blocked.load(Ordering::Relaxed) || self.dir.with_health(|health| health.slowness.is_slow(&self.clock))
    }

    /// Starts timing a write. Call [`Log::end_write`] on the same thread afterwards.
    #[inline]
    pub(super) fn begin_write(&self) -> WriteStart {
        let time = self.clock.monotonic();
        let is_watched = self.dir.with_health(|health| health.slowness.is_watched(time));
        let sleeps = if is_watched { self.dir.disk.thread_sleeps() } else { None };
        WriteStart { time, is_watched, sleeps }
    }

    /// Ends the timing of a write of `bytes`. A long one is reported to the log directory, which predicts from such
    /// reports whether its next write will be slow.
    #[inline]
    pub(super) fn end_write(&self, start: &WriteStart, bytes: u64) {
        let now = self.clock.monotonic();
        let elapsed = now.saturating_sub(start.time);
        if elapsed < LONG_WAIT + Duration::from_nanos(bytes * NANOS_PER_BYTE) {
            return;
        }

        // A thread that has not slept was only preempted, which ends the watching. A write that has slept makes the
        // directory slow. Unwatched long writes add up until the directory is watched, and a very long one makes it
        // slow.
        let delay = match start.sleeps {
            _ if !start.is_watched => Delay::Unknown,
            Some(before) if self.dir.disk.thread_sleeps() == Some(before) => Delay::Preempted,
            // This includes systems that do not count sleeps.
            _ => Delay::Slept,
        };
        self.dir.with_health(|health| health.slowness.record_long_write(now, elapsed, delay));
    }

    /// Runs work that waits for the disk or for a lock. The log counts as slow meanwhile, for threads that would wait
    /// for the caller's locks.
    pub(super) fn blocking<T>(&self, work: impl FnOnce() -> T) -> T {
        self.is_blocked.store(true, Ordering::Relaxed);
        let result = Disk::block_in_place(work);
        self.is_blocked.store(false, Ordering::Relaxed);
        result
    }

    /// Takes a lock that another thread may hold while it waits for this log's disk. A worker hands off its other tasks
    /// before it waits: at once if the log is slow, and otherwise after a millisecond.
    #[inline]
    pub fn lock_cooperatively<'m, T>(&self, mutex: &'m Mutex<T>) -> MutexGuard<'m, T> {
        mutex.try_lock().unwrap_or_else(|| self.wait_for_lock(mutex))
    }

    #[cold]
    fn wait_for_lock<'m, T>(&self, mutex: &'m Mutex<T>) -> MutexGuard<'m, T> {
        if self.is_slow() {
            // Not `blocking`: the waiters for a busy lock would keep the log slow for each other.
            return Disk::block_in_place(|| mutex.lock());
        }
        // A long wait suggests that the holder waits for the disk, so the log counts as slow until the lock is taken.
        mutex.try_lock_for(LONG_WAIT).unwrap_or_else(|| self.blocking(|| mutex.lock()))
    }

    /// Takes the writer's lock. Retention, compaction and moves hold it while they wait for the disk.
    #[inline]
    pub(super) fn lock_writer(&self) -> MutexGuard<'_, Writer> {
        self.lock_cooperatively(&self.writer)
    }
}
