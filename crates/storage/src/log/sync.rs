//! What is durable: syncs on the way to an acknowledgement, checkpoints once a minute, and the clean end.
//!
//! The writer goes on while the disk works. Those who wait for a sync at the same time share one.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use types::{LeaderEpoch, Offset, TimestampMs, canary};

use super::writer::OpenLog;
use super::{EpochsOnDemand, Log};
use crate::error::StorageError;
use crate::format::logs_checkpoint::Summary;
use crate::names;
use crate::segment::{MemoryIndex, Segment};

/// What the directory's checkpoint files say about a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Checkpoint {
    /// Recovery after a crash begins here.
    pub recovery_point: Offset,
    /// Records before this offset are deleted.
    pub log_start: Offset,
    /// All in-sync replicas have the log up to here.
    pub high_watermark: Offset,
}

impl Log {
    /// Syncs everything that is in the log now; returns the offset up to which it is durable.
    pub fn sync(&self) -> Result<Offset, StorageError> {
        self.sync_up_to(self.log_end_offset())
    }

    /// Syncs the log at least up to this offset; returns the offset up to which it is durable. Waits for the disk, so it does
    /// not belong on a thread that others wait for.
    pub fn sync_up_to(&self, offset: Offset) -> Result<Offset, StorageError> {
        let synced = self.synced.load(Ordering::Acquire);
        if synced >= offset {
            return Ok(synced);
        }
        let _turn = self.sync_turn.lock();
        let synced = self.synced.load(Ordering::Acquire);
        if synced >= offset {
            return Ok(synced);
        }
        self.home.check()?;
        let state = self.state.load();
        let end = state.end.offset;
        let first = state.floor(synced).unwrap_or(0);
        let segments = &state.segments[first.min(state.segments.len())..];
        let began = self.clock.monotonic();
        let sealed = self.seal_before(synced);
        let synced = if canary::planted("sync-skips-old-segments") { segments.len().saturating_sub(1) } else { 0 };
        let written = sealed.and_then(|()| segments[synced..].iter().try_for_each(|segment| segment.sync()));
        let marked = written.and_then(|()| self.unmark_seams_if_possible(end));
        if let Err(error) = marked.and_then(|()| self.home.sync_names()) {
            // After a failed sync nobody can tell what is on disk, a full disk included: the pages may be marked clean. But the
            // files of a deleted log may be gone, and the disk is well.
            if !matches!(error, StorageError::Deleted { .. }) {
                self.home.health().fail(&error);
            }
            return Err(error);
        }
        self.last_sync_ms.store(self.clock.now_ms(), Ordering::Release);
        self.home.health().synced_within(self.clock.monotonic().saturating_sub(began));
        // Truncations wait for their turn, so that what was synced is still there.
        self.synced.fetch_max(end, Ordering::AcqRel);
        Ok(end)
    }

    /// Where a segment begins at this offset, syncs the one before it. Its batches are synced, but that it ends with them may not be: padding
    /// or a failed write was cut off later. If that came back, recovery would take it for the end of the log.
    fn seal_before(&self, offset: Offset) -> Result<(), StorageError> {
        let state = self.state.load();
        match state.segments.binary_search_by_key(&offset, |segment| segment.base_offset) {
            Ok(next @ 1..) if !canary::planted("padding-outlives-roll") => self.seal(&state.segments[next - 1]),
            _ => Ok(()),
        }
    }

    pub(super) fn seal(&self, segment: &Segment) -> Result<(), StorageError> {
        match segment.sync() {
            Err(StorageError::Deleted { .. }) => Ok(()),
            synced => synced.inspect_err(|error| self.home.health().fail(error)),
        }
    }

    /// Do `flush.messages` or `flush.ms` ask for a sync?
    #[inline]
    pub fn needs_sync(&self, now_ms: TimestampMs) -> bool {
        let options = self.options.load();
        if options.flush_messages.min(options.flush_ms) == i64::MAX {
            return false;
        }
        let waiting = self.log_end_offset() - self.synced_offset();
        waiting > 0
            && (waiting >= options.flush_messages
                || now_ms.saturating_sub(self.last_sync_ms.load(Ordering::Acquire)) >= options.flush_ms)
    }

    /// Makes a point from which recovery can begin: syncs the log, and writes what lies beside it (index entries, leader epochs,
    /// producers). A log where nothing has changed costs nothing.
    pub fn checkpoint(&self) -> Result<Checkpoint, StorageError> {
        let state = self.state.load();
        let answer = |recovery_point| Checkpoint {
            recovery_point,
            log_start: state.log_start,
            high_watermark: state.high_watermark.offset,
        };
        let recovery_point = self.recovery_point.load(Ordering::Acquire);
        if recovery_point >= state.end.offset || state.segments.is_empty() {
            self.give_back_reserve()?;
            return Ok(answer(recovery_point));
        }
        let truncations = self.truncations.load(Ordering::Acquire);
        let (end, snapshot) = self.with_writer(|open| {
            // With the highest timestamp, so that recovery finds the files complete.
            open.active.segment.with_index(MemoryIndex::add_largest);
            open.active.segment.write_index()?;
            Ok((open.producers.end(), open.producers.to_snapshot()))
        })?;
        self.sync_up_to(end)?;
        // The active segment's, too: where the log rolls right here, nobody comes back to them.
        let state = self.state.load();
        for segment in state.segments.iter().skip(state.floor(recovery_point).unwrap_or(0)) {
            segment.sync_beside()?;
            if segment.base_offset > recovery_point {
                self.home.sync_file(&segment.name(names::SNAPSHOT))?;
            }
        }
        self.write_epochs(true)?;
        // A truncation in between makes the point void.
        let is_valid = || self.truncations.load(Ordering::Acquire) == truncations;
        if self.place_snapshot(end, &snapshot, &is_valid)? {
            self.with_writer(|open| {
                if is_valid() {
                    // Appends wait for these two, which have work only where the log has just rolled or been compacted.
                    self.seal_before(end)?;
                    self.home.sync_names()?;
                    self.remove_stray_snapshots(open)?;
                    self.promise(end);
                }
                Ok(())
            })?;
        }
        Ok(answer(self.recovery_point()))
    }

    /// Writes a snapshot of the producers durably; false where it has no place any more. Those who append wait for its new name only,
    /// and not for the disk.
    fn place_snapshot(&self, end: Offset, snapshot: &[u8], is_valid: &dyn Fn() -> bool) -> Result<bool, StorageError> {
        let name = names::file_name(end, names::SNAPSHOT);
        // A start that finds it under this name removes it.
        let unplaced = format!("{name}.new{}", names::TEMPORARY);
        self.home.write(&unplaced, snapshot, false)?;
        self.home.sync_file(&unplaced)?;
        let is_placed = self.with_writer(|open| {
            // The log may have moved to another directory meanwhile, without the file.
            let is_placed = is_valid() && self.home.rename(&unplaced, &name)?;
            if is_placed {
                open.producers.snapshots.insert(end);
            }
            Ok(is_placed)
        })?;
        if is_placed {
            self.home.sync_names()?;
        } else {
            self.home.remove(&unplaced)?;
        }
        Ok(is_placed)
    }

    /// From now on recovery may begin here.
    pub(super) fn promise(&self, recovery_point: Offset) {
        self.recovery_point.fetch_max(recovery_point, Ordering::AcqRel);
        self.promised.fetch_max(recovery_point, Ordering::AcqRel);
    }

    /// Can the directory's checkpoint file hold a higher recovery point than the current one?
    pub(crate) fn has_lowered_recovery_point(&self) -> bool {
        self.promised.load(Ordering::Acquire) > self.recovery_point()
    }

    /// Of the snapshots that are at no segment's beginning, only the newest is of use.
    pub(super) fn remove_stray_snapshots(&self, open: &mut OpenLog) -> Result<(), StorageError> {
        let state = self.state.load();
        let newest = open.producers.snapshots.last().copied();
        let stray: Vec<Offset> = open
            .producers
            .snapshots
            .iter()
            .copied()
            .filter(|&offset| Some(offset) != newest)
            .filter(|&offset| state.segments.binary_search_by_key(&offset, |segment| segment.base_offset).is_err())
            .collect();
        for offset in stray {
            self.home.remove(&names::file_name(offset, names::SNAPSHOT))?;
            open.producers.snapshots.remove(&offset);
        }
        Ok(())
    }

    /// Closes the log cleanly: everything is on disk and synced. A log that was not used since it was opened costs nothing.
    pub(crate) fn close(&self) -> Result<Summary, StorageError> {
        let mut writer = self.writer.lock();
        if let Some(open) = writer.opened() {
            self.finish_writing(open)?;
        } else if self.synced_offset() < self.log_end_offset() {
            self.sync_up_to(self.log_end_offset())?;
            let state = self.state.load();
            let first = state.floor(self.recovery_point()).unwrap_or(0);
            state.segments[first..].iter().try_for_each(|segment| segment.sync_beside())?;
            self.promise(self.log_end_offset());
        }
        self.close_seams()?;
        writer.close();
        Ok(self.summary())
    }

    /// Closes the file of a log that was not written since its last checkpoint, until its next use; false where it is in use, or not open.
    pub fn rest(&self) -> Result<bool, StorageError> {
        let (Some(_turn), Some(mut writer)) = (self.maintenance.try_lock(), self.writer.try_lock()) else {
            return Ok(false);
        };
        let is_idle = |open: &&mut OpenLog| {
            open.queue.is_none() && !open.producers.is_verifying() && self.recovery_point() >= self.log_end_offset()
        };
        let Some(open) = writer.opened().filter(is_idle) else { return Ok(false) };
        let finished = self.finish_writing(open);
        // What is left undone is done at the next try, or at the close. Until then appends need the index, which may be closed already.
        if finished.is_ok() || open.active.segment.load_index().is_err() {
            self.count_memory(open);
            writer.rest();
            self.release_files();
        }
        finished.map(|()| true)
    }

    /// Leaves the files as the next writer wants to find them, in this process or another.
    fn finish_writing(&self, open: &mut OpenLog) -> Result<(), StorageError> {
        self.write_queue(open);
        self.home.check()?;
        open.active.give_back()?;
        open.producers.set_end(self.log_end_offset());
        self.write_snapshot(open)?;
        let segment: Arc<Segment> = open.active.segment.clone();
        // A sync that began before the cut does not cover it.
        drop(self.sync_turn.lock());
        if self.synced_offset() >= self.log_end_offset() {
            self.seal_before(self.log_end_offset())?;
            self.seal(&segment)?;
        }
        self.sync_up_to(self.log_end_offset())?;
        segment.close_index()?;
        let state = self.state.load();
        let first = state.floor(self.recovery_point()).unwrap_or(0);
        state.segments[first..].iter().try_for_each(|segment| segment.sync_beside())?;
        self.remove_stray_snapshots(open)?;
        self.write_epochs(true)?;
        self.home.sync_names()?;
        self.promise(self.log_end_offset());
        Ok(())
    }

    fn latest_epoch_with_records(&self, log_end: Offset) -> Option<LeaderEpoch> {
        match &*self.epochs.read() {
            EpochsOnDemand::Latest(latest) => *latest,
            EpochsOnDemand::Loaded { epochs, .. } => epochs.epoch_of(log_end - 1),
        }
    }

    fn summary(&self) -> Summary {
        let state = self.state.load();
        Summary {
            topic_id: self.topic_id,
            log_start: state.log_start,
            log_end: state.end.offset,
            recovery_point: self.recovery_point.load(Ordering::Acquire),
            first_open_transaction: self.transactions.lock().first_open(),
            latest_epoch: self.latest_epoch_with_records(state.end.offset),
            segments: (0..state.segments.len())
                .map(|index| (state.segments[index].base_offset, state.size_of(index)))
                .collect(),
        }
    }
}
