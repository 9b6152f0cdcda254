//! Keeps a slow disk from blocking the runtime's workers: predicts slow writes, and hands off the worker for waits
//! that are known in advance.

use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::MutexGuard;
use runtime::Disk;

use super::Log;
use super::writer::Writer;
use crate::segment::Health;

/// One write of this duration marks its log as slow.
const STALL: Duration = Duration::from_millis(10);
/// How long that mark lasts.
const STALL_MEMORY: Duration = Duration::from_secs(10);
/// Repeated writes of this duration mark the whole log directory as slow.
const SLOW_WRITE: Duration = Duration::from_millis(1);
/// A write also gets this time for each byte, which is 250 MB/s.
const NANOS_PER_BYTE: u64 = 4;

impl Log {
    /// Is the next write likely to block? Then it does not belong on a thread that other tasks wait for.
    #[inline]
    pub fn is_slow(&self) -> bool {
        self.is_blocked.load(Ordering::Relaxed)
            || self.is_before(&self.slow_until)
            || self.home.with_health(Health::is_slow)
    }

    /// Records the duration of a write that has just ended.
    pub(super) fn note_write(&self, began: Duration, bytes: u64) {
        let now = self.clock.monotonic();
        let took = now.saturating_sub(began);
        let is_slow = took >= SLOW_WRITE + Duration::from_nanos(bytes * NANOS_PER_BYTE);
        self.home.with_health(|health| health.note_write(is_slow));
        if took >= STALL {
            self.slow_until.store((now + STALL_MEMORY).as_nanos() as u64, Ordering::Relaxed);
        } else if (1..now.as_nanos() as u64).contains(&self.slow_until.load(Ordering::Relaxed)) {
            self.slow_until.store(0, Ordering::Relaxed);
        }
    }

    /// Runs work that waits for the disk or for the writer's lock. The log counts as slow meanwhile, for threads that
    /// would wait for the caller's locks.
    pub(super) fn blocking<T>(&self, work: impl FnOnce() -> T) -> T {
        self.is_blocked.store(true, Ordering::Relaxed);
        let result = Disk::block_in_place(work);
        self.is_blocked.store(false, Ordering::Relaxed);
        result
    }

    /// Takes the writer's lock. Retention, compaction and moves hold it while they wait for the disk.
    #[inline]
    pub(super) fn lock_writer(&self) -> MutexGuard<'_, Writer> {
        self.writer.try_lock_for(SLOW_WRITE).unwrap_or_else(|| self.blocking(|| self.writer.lock()))
    }
}
