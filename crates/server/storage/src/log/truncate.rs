//! Truncation: a follower drops the records that its leader lacks, or restarts at the leader's log start offset.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use runtime::FileSlice;
use types::Offset;

use super::Log;
use super::read::find_batch;
use super::replay::load_producers;
use super::state::{FilePosition, Mark};
use super::tail::Tail;
use super::writer::OpenLog;
use crate::error::StorageError;
use crate::names;
use crate::producers::Producers;
use crate::segment::{Headers, Segment, Step};

/// The offset after the last batch before this position. Compaction may have left a gap after that batch, so this can
/// differ from the next batch's base offset.
fn end_before(segment: &Segment, position: u64) -> Result<Offset, StorageError> {
    let Some(last) = position.checked_sub(1) else { return Ok(segment.base_offset) };
    // The scan starts at an indexed batch at or before the last byte.
    let mut headers = Headers::new(segment.file()?, segment.indexed_position(last)?, position);
    let mut end = segment.base_offset;
    while let Step::Batch(_, header) = headers.next().map_err(|error| segment.failed("read", error))? {
        end = header.next_offset();
    }
    Ok(end)
}

/// The result of a truncation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Truncated {
    /// The new log end offset. It is below the requested offset if that was inside a batch or in a gap.
    pub log_end: Offset,
    /// True if any records were dropped. In that case, call [`crate::LogDirectory::lower_recovery_points`] before the
    /// next append, because recovery never truncates below the checkpointed recovery point.
    pub changed: bool,
}

impl Log {
    /// Drops every record from this offset on, and all of the batch that holds it.
    pub fn truncate_to(&self, offset: Offset) -> Result<Truncated, StorageError> {
        if offset < 0 {
            let log_start = self.log_start_offset();
            let log_end = self.log_end_offset();
            return Err(StorageError::OffsetOutOfRange { offset, log_start, log_end });
        }
        if self.segment_count() == 0 && offset >= self.log_end_offset() {
            // A log without records has no directory, and gets none here.
            let log_end = self.log_end_offset();
            // The closure returns a result, and whether it has changed the leader epochs.
            self.change_epochs(|epochs| ((), epochs.truncate_end(log_end)))?;
            return Ok(Truncated { log_end, changed: false });
        }

        self.reopening_after_failure(|open| {
            let state = self.state.load();
            if offset >= state.end.offset {
                // An epoch that began here and has no record must not stay: another leader may begin at the same
                // offset.
                self.change_epochs(|epochs| ((), epochs.truncate_end(state.end.offset)))?;
                self.write_epochs_if_possible()?;
                return Ok(Truncated { log_end: state.end.offset, changed: false });
            }
            // All segments start after the offset, so the log restarts empty.
            if state.segments.first().is_none_or(|first| first.base_offset > offset) {
                // A tiered log must keep its remote records. The leader determines where it continues.
                let offset = if self.is_tiered() { offset.min(state.log_start) } else { offset };
                self.begin_at(open, offset)?;
                return Ok(Truncated { log_end: offset, changed: true });
            }
            let log_end = self.truncate_segments(open, offset)?;
            Ok(Truncated { log_end, changed: true })
        })
    }

    /// Visits the bytes that a truncation to this offset removes from each segment, with their first offset.
    pub(crate) fn each_slice_from(
        &self,
        offset: Offset,
        mut visit: impl FnMut(Offset, FileSlice) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let state = self.state.load();
        // `floor` is the index of the segment that holds the offset, or `None` if the offset is before all segments.
        for (index, segment) in state.segments.iter().enumerate().skip(state.floor(offset).unwrap_or(0)) {
            let size = state.size_of(index);
            let (position, first) = match find_batch(segment, offset, size) {
                // The first slice can start inside the segment, at the batch that holds the offset.
                Ok(Some((position, header))) if position > 0 => (position, header.base_offset().min(offset)),
                Ok(None) => continue,
                // Take the whole segment, also if corruption keeps the search from finding a position.
                Ok(_) | Err(StorageError::Corrupt { .. }) => (0, segment.base_offset),
                Err(error) => return Err(error),
            };
            visit(first, FileSlice { file: segment.file()?, position, length: (size - position) as u32, bytes: None })?;
        }
        Ok(())
    }

    /// Drops everything; the next record gets this offset.
    pub fn truncate_fully_and_start_at(&self, offset: Offset) -> Result<(), StorageError> {
        self.reopening_after_failure(|open| self.begin_at(open, offset))
    }

    /// Runs a truncation, which is published to readers before the files change. If it fails in between, as on a full
    /// disk, the writer's state is stale. That state is dropped, and the next use reopens the log from the published
    /// state.
    pub(super) fn reopening_after_failure<T>(
        &self,
        work: impl FnOnce(&mut OpenLog) -> Result<T, StorageError>,
    ) -> Result<T, StorageError> {
        let mut writer = self.writer.lock();
        let result = work(self.opened(&mut writer)?);
        if result.is_err() {
            writer.reset();
        }
        result
    }

    /// Truncates the segment that holds this offset, and removes the later ones. Returns the new log end offset.
    /// `open` is the writer's state, with the active segment and the producers, whose lock the caller holds.
    fn truncate_segments(&self, open: &mut OpenLog, offset: Offset) -> Result<Offset, StorageError> {
        let state = self.state.load();
        // `floor` finds the last segment that starts at or before the offset. The caller has checked that one exists.
        let Some(index) = state.floor(offset) else { return Ok(state.end.offset) };
        let segment = state.segments[index].clone();
        let size = state.size_of(index);
        // The cut is before the first batch that reaches the offset, or at the segment's end if there is none.
        let position = find_batch(&segment, offset, size)?.map_or(size, |(position, _)| position);
        let log_end = end_before(&segment, position)?;

        // No fsync may run while the durable offsets are lowered. The directory's journal has copies of recent batches,
        // which a start after a crash replays. All of this log's entries are withdrawn (`Offset::MAX`), so that the
        // replay cannot bring truncated batches back.
        let sync_guard = self.sync_lock.lock();
        self.leave_journal_locked(Offset::MAX)?;
        self.lower_durable_offsets(log_end);
        // Readers get the shortened state first. The files are then removed, newest first, so that an interruption
        // leaves a valid log.
        self.publish(|state, _| {
            state.segments = state.segments[..=index].to_vec().into();
            state.end =
                Mark { offset: log_end, location: Some(FilePosition { segment: segment.base_offset, position }) };
            state.log_start = state.log_start.min(log_end);
            // This empties the cache of the last writes, from which readers at the log end are served.
            state.tail = Tail::at(log_end, position);
            // The high watermark cannot stay above the log end. A lower one keeps its offset, without a file position.
            state.high_watermark = if state.high_watermark.offset >= log_end {
                state.end
            } else {
                Mark::without_position(state.high_watermark.offset)
            };
        });
        drop(sync_guard);

        for later in state.segments[index + 1..].iter().rev() {
            later.remove_files()?;
        }
        if index + 1 < state.segments.len() {
            // The removed segments must not reappear after new appends.
            self.dir.sync_directory()?;
        }

        segment.truncate(log_end, position)?;
        // Otherwise a power loss could bring truncated batches back after new ones, and recovery would keep them.
        segment.sync()?;
        self.change_epochs(|epochs| ((), epochs.truncate_end(log_end)))?;
        // `leader-epoch-checkpoint` is written later. If it were written now, a power failure could restore records
        // below the old recovery point, and the file would lack their epochs.
        self.rebuild_producers(open, log_end)?;

        let file = segment.file()?;
        // The segment's age counts from its first batch. The cached value is valid only if the active segment is the
        // same and still has that batch.
        open.active.first_timestamp = if index + 1 == state.segments.len() && position > 0 {
            open.active.first_timestamp
        } else {
            super::writer::first_timestamp(&segment, &file, position)?
        };
        open.active.reset_after_truncation(segment, file, position, self.clock.now_ms());
        Ok(log_end)
    }

    /// Lowers the durable offsets to below the new log end. The truncation itself is not durable yet, so the next fsync
    /// must not be skipped.
    fn lower_durable_offsets(&self, log_end: Offset) {
        // The counter lets work outside the writer's lock detect the truncation.
        self.truncations.fetch_add(1, Ordering::AcqRel);
        self.synced.fetch_min(log_end - 1, Ordering::AcqRel);
        // `journaled.end` is the offset before which the directory's journal has made the records durable.
        self.journaled.end.fetch_min(log_end - 1, Ordering::AcqRel);
        // The checkpoint file keeps the old recovery point for now, and `max_recovery_point` remembers it.
        let before = self.recovery_point.fetch_min((log_end - 1).max(0), Ordering::AcqRel);
        self.max_recovery_point.fetch_max(before, Ordering::AcqRel);
        // The compacted range cannot reach beyond the log end.
        self.purged.cleaned_end.fetch_min(log_end, Ordering::Relaxed);
    }

    /// Removes the producer snapshots beyond the new log end, and reloads the producer state and the open transactions.
    fn rebuild_producers(&self, open: &mut OpenLog, log_end: Offset) -> Result<(), StorageError> {
        let beyond: Vec<Offset> = open.producers.snapshots.range(log_end + 1..).copied().collect();
        for offset in beyond {
            self.dir.remove(&names::file_name(offset, names::SNAPSHOT))?;
        }

        let options = self.options.load();
        let state = self.state.load();
        open.producers = load_producers(&self.dir, &state, options.max_producers)?;
        self.publish(|_, transactions| {
            transactions.reset(open.producers.open_transactions().map(|(offset, _)| offset));
        });
        Ok(())
    }

    /// Removes all segments, and leaves an empty log at this offset.
    pub(super) fn remove_all(&self, open: &mut OpenLog, offset: Offset) -> Result<(), StorageError> {
        let state = self.state.load();
        let sync_guard = self.sync_lock.lock();
        // Withdraw all of the log's entries from the directory's journal, so that a replay after a crash cannot bring
        // the records back.
        self.leave_journal_locked(Offset::MAX)?;
        self.lower_durable_offsets(offset);
        self.publish(|state, transactions| {
            state.segments = Arc::new([]);
            state.log_start = offset;
            state.end = Mark::without_position(offset);
            state.high_watermark = state.end;
            transactions.reset(std::iter::empty());
        });
        drop(sync_guard);

        for segment in state.segments.iter().rev() {
            segment.remove_files()?;
            // If only a later segment came back, the records before it would count as remote, so make each removal
            // durable.
            if self.is_tiered() {
                self.dir.sync_directory()?;
            }
        }

        for &snapshot in &open.producers.snapshots {
            self.dir.remove(&names::file_name(snapshot, names::SNAPSHOT))?;
        }
        open.producers = Producers::new(offset, self.options.load().max_producers);
        // `true` marks the epochs as changed.
        self.change_epochs(|epochs| (epochs.clear(), true))
    }

    /// Removes all segments, and creates an empty one at this offset.
    fn begin_at(&self, open: &mut OpenLog, offset: Offset) -> Result<(), StorageError> {
        self.remove_all(open, offset)?;
        // Announce the new first segment in `vltava-run`, so that the next startup does not take the change for a loss.
        self.dir.record_first_segment(offset);
        open.active = self.begin_segment(offset, |segments, segment| segments.push(segment))?;
        // The removed segments must not reappear once the recovery point is above them.
        self.dir.sync_directory()?;
        self.write_epochs_if_possible()?;
        // An empty log is durable as it is, and a log that begins above its old end has nothing to recover before that.
        self.synced.store(offset, Ordering::Release);
        self.recovery_point.store(offset, Ordering::Release);
        Ok(())
    }
}
