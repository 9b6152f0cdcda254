//! Decides when the active segment is full, and rolls a new one.

use std::sync::atomic::Ordering;

use batch::Header;
use runtime::Descriptors;
use types::Offset;

use super::writer::{Active, OpenLog, closed};
use super::{Log, LogOptions};
use crate::error::StorageError;
use crate::names;

/// While the broker has too many segments, none rolls below this size, regardless of the topic's configuration. The
/// disk then limits their number.
const MIN_BYTES_WITH_MANY_SEGMENTS: u64 = 512 * 1024 * 1024;
/// A log with fewer segments than this rolls as usual, even while the broker has too many segments.
const FEW_SEGMENTS: usize = 4;

impl Log {
    /// Rolls a new segment now, unless the active one is empty.
    pub fn roll(&self) -> Result<(), StorageError> {
        self.with_writer(|open| {
            if open.active.size > 0 {
                self.roll_at(open, self.log_end_offset())?;
            }
            Ok(())
        })
    }

    /// Returns true if the log must roll instead of writing this batch at `position`.
    #[inline(always)]
    pub(super) fn must_roll(&self, open: &OpenLog, options: &LogOptions, batch: &Header, position: u64) -> bool {
        // The indexes store offsets as 32-bit distances from the base offset, so this roll can never be postponed.
        if open.active.overflows_relative_offset(batch) {
            return true;
        }
        // An empty segment takes any batch.
        if position == 0 || !self.is_full_or_old(&open.active, options, batch, position) {
            return false;
        }

        let is_postponed = options.memory.has_too_many_segments()
            && position < MIN_BYTES_WITH_MANY_SEGMENTS
            && self.segment_count() >= FEW_SEGMENTS;
        !is_postponed
    }

    /// Applies `segment.bytes`, `segment.ms` and `segment.index.bytes`.
    #[inline(always)]
    fn is_full_or_old(&self, active: &Active, options: &LogOptions, batch: &Header, position: u64) -> bool {
        if position + batch.size() as u64 > u64::from(options.segment_bytes) {
            return true;
        }

        // The age follows the records' timestamps if they have any, so that old records do not get a segment each.
        let age_ms = match active.first_timestamp {
            Some(first) => batch.max_timestamp().saturating_sub(first),
            None => self.clock.now_ms().saturating_sub(active.created_ms),
        };
        if age_ms > options.segment_ms.saturating_sub(self.jitter_ms(active, options)) {
            return true;
        }

        // The counts from the last write save taking the segment's lock.
        let entries = active.index_entries.or_else(|| active.segment.with_index(|index| index.entry_counts()));
        // The time index keeps one entry free for the largest timestamp, which is added when the segment is closed.
        entries.is_some_and(|(offsets, times)| {
            offsets >= options.max_offset_entries() || times + 1 >= options.max_time_entries()
        })
    }

    /// How much earlier than `segment.ms` this segment rolls. It is the same at each call.
    #[inline]
    fn jitter_ms(&self, active: &Active, options: &LogOptions) -> i64 {
        if options.segment_jitter_ms <= 0 {
            return 0;
        }

        // Hash the base offset and the partition number, so that the jitter differs between segments without being
        // stored. The multiplier is 2^64 divided by the golden ratio, and the shift drops the poorly mixed low bits.
        let seed = active.segment.base_offset as u64 ^ (self.dir.partition.partition as u64) << 40;
        let spread = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 16;
        (spread % options.segment_jitter_ms as u64) as i64
    }

    /// Closes the active segment, and starts the next one at this offset.
    pub(super) fn roll_at(&self, open: &mut OpenLog, base_offset: Offset) -> Result<(), StorageError> {
        debug_assert!(open.queue.is_empty(), "queued batches have positions in the old segment");
        debug_assert!(base_offset >= self.log_end_offset(), "a new segment starts below the log end");
        // A roll waits for the disk, so this thread hands off its other tasks.
        self.blocking(|| self.roll_now(open, base_offset))
    }

    /// Does the work of `roll_at`. Fails if the process has nearly run out of file descriptors.
    fn roll_now(&self, open: &mut OpenLog, base_offset: Offset) -> Result<(), StorageError> {
        self.check_descriptors(Descriptors::Exhausted)?;
        let old = open.active.segment.clone();
        // This truncates the file to its last batch, which removes preallocated blocks and zero padding.
        open.active.release_preallocation()?;

        // `seal` fsyncs the old segment, which is needed in two cases. A follower's new segment may start after a gap
        // in the leader's offsets, and a crash must not add lost records to that gap. And after a truncation, the
        // checkpoint file may still have a recovery point at or above `base_offset`. Recovery then trusts the old
        // segment to end with its last batch, not with padding or a failed write.
        let has_gap = base_offset > self.log_end_offset();
        if has_gap || base_offset <= self.max_recovery_point.load(Ordering::Acquire) {
            self.seal(&old)?;
        }

        // `leader-epoch-checkpoint` is written if it is out of date, without an fsync.
        let durably = false;
        self.write_epochs(durably)?;
        // A producer snapshot is named after the offset up to which the producer state is complete. `set_end` makes
        // that the new segment's base offset, even after a gap.
        open.producers.set_end(base_offset);
        self.write_snapshot(open)?;
        // If the old segment is not fsynced, a marker file tells recovery that a gap before the new one is a loss, so
        // that it ends the log there.
        self.create_unsynced_marker(base_offset, has_gap)?;
        // This creates the empty segment, and publishes it as the last of the log's segments.
        open.active = self.begin_segment(base_offset, |segments, segment| segments.push(segment))?;

        // This updates the log's part of the broker's memory accounting.
        self.count_memory(open);
        // This completes the old segment's index files, and drops its indexes from memory.
        old.close_index()?;
        self.free_descriptor()?;
        tracing::debug!(partition = %self.dir.partition, base_offset, "rolled a new segment");
        Ok(())
    }

    /// If few file descriptors are left, closes the file of the second-to-last closed segment. A producer can roll
    /// segments faster than anything else closes them. If that segment is large, the kernel has written it back by now.
    fn free_descriptor(&self) -> Result<(), StorageError> {
        let state = self.state.load();
        let [.., earlier, last] = closed(&state) else { return Ok(()) };
        // The levels rise with the descriptors in use, so this returns while less than half of the limit is used.
        if self.dir.disk.descriptors() < Descriptors::Half {
            return Ok(());
        }

        // Fsync the file before closing it, because the kernel reports a failed writeback only on an open file.
        if self.flushed_offset() < last.base_offset {
            // Of two concurrent fsyncs of one file, only one reports a failure.
            let _sync_guard = self.sync_lock.lock();
            self.seal(earlier)?;
        }
        earlier.release();
        Ok(())
    }

    /// Writes a snapshot of the producer state, unless there is one at its end offset.
    pub(super) fn write_snapshot(&self, open: &mut OpenLog) -> Result<(), StorageError> {
        let end = open.producers.end();
        if open.producers.snapshots.contains(&end) {
            return Ok(());
        }

        let name = names::file_name(end, names::SNAPSHOT);
        let snapshot = open.producers.to_snapshot();
        // Recovery trusts the indexes up to a snapshot that the recovery point covers, so such a snapshot is written
        // durably, after the indexes. Any other is written without an fsync (`false`). The highest recovery point so
        // far counts, because the checkpoint file may still have it after a truncation.
        let written = if end <= self.max_recovery_point.load(Ordering::Acquire) {
            open.active.index_largest_timestamp();
            self.write_covered_snapshot(&open.active.segment, &name, &snapshot)
        } else {
            self.dir.write(&name, &snapshot, false)
        };

        // A truncation removes only the snapshots that are listed, so a failed write must leave no file.
        written.inspect_err(|_| drop(self.dir.remove(&name)))?;
        open.producers.snapshots.insert(end);
        Ok(())
    }
}
