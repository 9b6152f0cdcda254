//! Preallocation and zero padding after the last batch of the active segment, which speed up appends and fsyncs.
//!
//! ```text
//!  │ batches                    │ padding: zeros       │ reserve: preallocated blocks       │
//!  0                           size            the file's length
//! ```
//!
//! A write into preallocated space allocates no blocks. A write into padding allocates no pages either, and changes
//! neither the file's length nor its blocks, so its fsync writes only data. The write and the fsync each take about
//! half the time. Only a busy log is padded. When the log becomes quiet, rolls or closes, the file is truncated to its
//! last batch. The `sync` module makes that truncation durable in time.

use std::sync::atomic::Ordering;
use std::time::Duration;

use runtime::Disk;

use super::Log;
use super::writer::Active;
use crate::error::StorageError;
use crate::format::padding;
use crate::options::LogOptions;
use crate::segment::SpaceLevel;

/// The segment size at which preallocation starts.
const MIN_PREALLOCATION_POSITION: u64 = 1024 * 1024;
/// The limit of one preallocation, which also never exceeds a quarter of the segment's size.
const MAX_PREALLOCATED_BYTES: u64 = 16 * 1024 * 1024;
/// With less free disk space than this, nothing is preallocated, so that other logs can use it.
const MIN_FREE_BYTES: u64 = 2 * 1024 * 1024 * 1024;

/// Padding covers about this many writes. More would slow down small writes, because ext4 visits every block of the
/// pages that were allocated together.
const PADDED_WRITES: u64 = 64;
/// A write of this size gets large page allocations without padding.
const LARGE_WRITE: u64 = 256 * 1024;
const SECOND: Duration = Duration::from_secs(1);

/// The preallocation and padding of the active segment, and its write rate.
#[derive(Debug, Default)]
pub(crate) struct Preallocation {
    /// The end position of the preallocated blocks.
    reserved: u64,
    /// Blocks were preallocated, and have not been freed.
    has_reserve: bool,
    /// The end position of the padding.
    padded: u64,
    /// The number of writes since `since`, a time of the monotonic clock.
    writes: u32,
    since: Duration,
    is_busy: bool,
}

impl Preallocation {
    /// Counts a write. The log is busy if its last `busy_threshold` writes took at most a second.
    fn count_write(&mut self, now: Duration, busy_threshold: u32) {
        if self.writes == 0 {
            self.since = now;
        }
        self.writes += 1;
        if self.writes >= busy_threshold {
            self.is_busy = !self.is_quiet(now);
            self.writes = 0;
        }
    }

    /// Returns true if the current count of writes began more than a second ago.
    fn is_quiet(&self, now: Duration) -> bool {
        now.saturating_sub(self.since) > SECOND
    }

    /// Resets the state after the file was truncated to its last batch.
    pub(super) fn reset(&mut self) {
        *self = Preallocation::default();
    }
}

impl Log {
    /// Prepares a write that ends at position `end`. Returns the number of zeros to write after its batches.
    pub(super) fn preallocate_and_pad(
        &self,
        active: &mut Active,
        end: u64,
        now: Duration,
        options: &LogOptions,
    ) -> Result<u64, StorageError> {
        let file_length = self.padded_length(active, end, now, options).unwrap_or(end);
        self.reserve(active, file_length)?;
        if file_length > end {
            active.preallocation.padded = file_length;
            self.is_padded.store(true, Ordering::Release);
            // The flag tells the broker to call `trim_padding_if_quiet` on the logs of this directory.
            self.dir.health().set_padding_flag();
        }
        Ok(file_length - end)
    }

    /// The file's new length, if it needs more padding.
    fn padded_length(&self, active: &mut Active, end: u64, now: Duration, options: &LogOptions) -> Option<u64> {
        // Without a configured write rate, padding is disabled.
        active.preallocation.count_write(now, options.padding_writes_per_second?);
        let write_bytes = end - active.size;
        if end <= active.preallocation.padded || !active.preallocation.is_busy || write_bytes >= LARGE_WRITE {
            return None;
        }

        // Pad for about `PADDED_WRITES` more writes of this size. Recovery recognizes padding only if the file's length
        // is a multiple of `UNIT` and the zeros do not exceed `MAX_BYTES`.
        let stride = (write_bytes * PADDED_WRITES).next_power_of_two().clamp(padding::UNIT, padding::MAX_BYTES);
        let length = end.next_multiple_of(stride);
        let fits = length <= u64::from(options.segment_bytes).max(padding::UNIT);
        (fits && self.dir.health().space_level() == SpaceLevel::Enough).then_some(length)
    }

    /// Preallocates blocks up to the file position `end`, and some more for later writes. The file's length stays the
    /// same. Preallocation is optional, so the only error is a failure to undo it.
    fn reserve(&self, active: &mut Active, end: u64) -> Result<(), StorageError> {
        if end < MIN_PREALLOCATION_POSITION || end <= active.preallocation.reserved {
            return Ok(());
        }

        let has_free_space =
            |disk: &Disk| disk.free_space(&self.dir.path()).is_ok_and(|space| space.available > MIN_FREE_BYTES);
        if !has_free_space(&self.dir.disk) {
            // Count some bytes as reserved although they are not, to avoid a `statvfs` call for every write.
            active.preallocation.reserved = end + MIN_PREALLOCATION_POSITION;
            return Ok(());
        }

        let limit = u64::from(self.options.load().segment_bytes);
        // Add a quarter of the segment's size, but do not go beyond `segment.bytes` unless this write does.
        let until = (end + (end / 4).min(MAX_PREALLOCATED_BYTES)).min(limit).max(end);
        // This skips the blocks that are already preallocated or written.
        let from = active.preallocation.reserved.max(active.size);
        active.preallocation.reserved = match active.file.preallocate(from, until - from) {
            Ok(()) => until,
            // Free any partial preallocation. `u64::MAX` makes every later call for this segment return at once. If the
            // disk is too full, the write itself reports that.
            Err(_) => {
                active.file.set_len(active.size).map_err(|error| active.segment.failed("truncate", error))?;
                u64::MAX
            }
        };
        active.preallocation.has_reserve = true;
        Ok(())
    }

    /// Frees the preallocated blocks of a log that has not grown for a while.
    pub(super) fn release_idle_preallocation(&self) -> Result<(), StorageError> {
        // If another thread holds the lock, the next checkpoint tries again.
        if let Some(mut writer) = self.writer.try_lock()
            && let Some(open) = writer.opened()
            && open.active.preallocation.has_reserve
        {
            open.active.release_preallocation()?;
        }
        Ok(())
    }

    /// Truncates the padding if the log is no longer busy. Call it whenever
    /// [`crate::LogDirectory::take_padding_flag`] returns true.
    pub fn trim_padding_if_quiet(&self) -> Result<(), StorageError> {
        if !self.is_padded.load(Ordering::Acquire) {
            return Ok(());
        }

        let mut writer = self.writer.lock();
        // This fails if the log directory is offline.
        self.dir.check()?;
        if let Some(open) = writer.opened() {
            if !open.active.preallocation.is_quiet(self.clock.monotonic()) {
                // The log is still busy. Set the flag again, so that the caller checks it later.
                self.dir.health().set_padding_flag();
                return Ok(());
            }
            open.active.release_preallocation()?;
        }
        self.is_padded.store(false, Ordering::Release);
        Ok(())
    }
}

impl Active {
    /// Truncates the file to its last batch. This frees unused preallocated blocks, including those of an earlier
    /// process.
    pub(super) fn release_preallocation(&mut self) -> Result<(), StorageError> {
        // A smaller segment never has preallocated blocks, so only padding can follow its batches.
        if self.size >= MIN_PREALLOCATION_POSITION || self.preallocation.padded > self.size {
            self.file.set_len(self.size).map_err(|error| self.segment.failed("truncate", error))?;
        }
        self.preallocation.reset();
        Ok(())
    }
}
