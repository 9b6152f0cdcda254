//! Durability: fsyncs before an acknowledgement, and the clean shutdown.
//!
//! Appends continue during an fsync. Threads that need an fsync at the same time share one.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use types::{LeaderEpoch, Offset, TimestampMs, canary};

use super::replay::load_producers;
use super::state::LogState;
use super::writer::OpenLog;
use super::{EpochsOnDemand, Log};
use crate::error::StorageError;
use crate::format::logs_checkpoint::Summary;
use crate::names;
use crate::segment::Segment;

impl Log {
    /// Fsyncs the whole log. Returns the offset up to which it is durable.
    pub fn sync(&self) -> Result<Offset, StorageError> {
        self.sync_up_to(self.log_end_offset())
    }

    /// Fsyncs the log at least up to this offset. Returns the offset up to which it is durable. This blocks on the
    /// disk, so do not call it on a thread that other tasks wait for.
    pub fn sync_up_to(&self, offset: Offset) -> Result<Offset, StorageError> {
        // The flushed offset counts only fsyncs of the segments themselves, not those of the directory's journal.
        let flushed = self.flushed_offset();
        if flushed >= offset {
            return Ok(flushed);
        }

        // The fsync that held the lock before may have covered this offset.
        let _sync_guard = self.sync_lock.lock();
        let flushed = self.flushed_offset();
        if flushed >= offset {
            return Ok(flushed);
        }
        // This fails if the log directory is offline.
        self.dir.check()?;

        let state = self.state.load();
        let began = self.clock.monotonic();
        if let Err(error) = self.sync_files(&state, flushed) {
            // After a failed fsync the disk's content is unknown, on a full disk too: the pages may be marked clean.
            // But the files of a deleted log may be gone from a healthy disk.
            if !matches!(error, StorageError::Deleted { .. }) {
                self.dir.health().fail(&error);
            }
            return Err(error);
        }
        self.last_sync_ms.store(self.clock.now_ms(), Ordering::Release);
        self.dir.health().record_sync_duration(self.clock.monotonic().saturating_sub(began));

        // A truncation needs `sync_lock`, so the fsynced records are still in the log.
        let end = state.end.offset;
        debug_assert!(end <= self.state.peek(|state| state.end.offset), "the log was truncated during its fsync");
        // `synced` is what `flushed_offset` returns.
        self.synced.fetch_max(end, Ordering::AcqRel);
        Ok(end)
    }

    /// Fsyncs the segments of this state that have records from `flushed` on, and then the partition directory.
    fn sync_files(&self, state: &LogState, flushed: Offset) -> Result<(), StorageError> {
        self.seal_before(flushed)?;

        // `floor` is the index of the segment that has the offset.
        let mut first = state.floor(flushed).unwrap_or(0);
        // A canary is a deliberate bug that only tests enable.
        if canary::planted("sync-skips-old-segments") {
            first = state.segments.len().saturating_sub(1);
        }

        for segment in &state.segments[first..] {
            segment.sync()?;
        }

        // These marker files show that a segment's predecessor is not fsynced, which no longer holds.
        self.remove_unsynced_markers_if_possible(state.end.offset)?;
        // Tell the journal, the directory's write-ahead log, how far the segment is durable. The log may join it here.
        self.record_flushed(state)?;
        self.dir.sync_directory()
    }

    /// If a segment starts at this offset, fsyncs the one before it. Its batches are durable, but a later truncation of
    /// padding or of a failed write may not be. If those bytes came back, recovery would end the log there.
    pub(super) fn seal_before(&self, offset: Offset) -> Result<(), StorageError> {
        let state = self.state.load();
        match state.segments.binary_search_by_key(&offset, |segment| segment.base_offset) {
            Ok(next @ 1..) if !canary::planted("padding-outlives-roll") => self.seal(&state.segments[next - 1]),
            _ => Ok(()),
        }
    }

    /// Fsyncs a segment, unless it has been deleted. A failure takes the log directory offline.
    pub(super) fn seal(&self, segment: &Segment) -> Result<(), StorageError> {
        match segment.sync() {
            Err(StorageError::Deleted { .. }) => Ok(()),
            synced => synced.inspect_err(|error| self.dir.health().fail(error)),
        }
    }

    /// Has the topic ever had `flush.messages` or `flush.ms`? If not, a caller of `needs_sync` need not read the clock.
    #[inline]
    pub fn has_flush_rule(&self) -> bool {
        self.has_flush_rule.load(Ordering::Acquire)
    }

    /// Returns true if `flush.messages` or `flush.ms` requires an fsync.
    #[inline]
    pub fn needs_sync(&self, now_ms: TimestampMs) -> bool {
        if !self.has_flush_rule() {
            return false;
        }

        let options = self.options.load();
        // Unlike the flushed offset, the synced offset also counts records that are durable in the directory's journal.
        let unsynced_records = self.log_end_offset() - self.synced_offset();
        // A clock that was set back must not delay the fsync.
        let since_ms = now_ms.abs_diff(self.last_sync_ms.load(Ordering::Acquire));
        unsynced_records > 0
            && (unsynced_records >= options.flush_messages || since_ms >= options.flush_ms.max(0) as u64)
    }

    /// Raises the recovery point, and with it the highest recovery point so far.
    pub(super) fn raise_max_recovery_point(&self, recovery_point: Offset) {
        self.recovery_point.fetch_max(recovery_point, Ordering::AcqRel);
        self.max_recovery_point.fetch_max(recovery_point, Ordering::AcqRel);
    }

    /// Returns true if the directory's checkpoint file may have a higher recovery point than the current one.
    pub(crate) fn has_lowered_recovery_point(&self) -> bool {
        self.max_recovery_point.load(Ordering::Acquire) > self.recovery_point()
    }

    /// Closes the log cleanly, with everything fsynced. A log that was not used since it was loaded costs nothing.
    /// Returns the summary from which the next startup can load it without recovery.
    pub(crate) fn close(&self) -> Result<Summary, StorageError> {
        let mut writer = self.writer.lock();
        if let Some(open) = writer.opened() {
            self.finish_writing(open)?;
        } else if self.flushed_offset() < self.log_end_offset() {
            // The log is not open for writing, but has records that are not known to be fsynced, as after a recovery.
            self.sync_up_to(self.log_end_offset())?;
            let state = self.state.load();
            let first = state.floor(self.recovery_point()).unwrap_or(0);
            state.segments[first..].iter().try_for_each(|segment| segment.sync_index_files())?;
            self.raise_max_recovery_point(self.log_end_offset());
        } else if !writer.is_deleted() {
            self.write_missing_snapshot()?;
        }

        if !writer.is_deleted() {
            self.stop_journaling()?;
        }
        // The markers' removal must be durable, because the next startup may trust the log without listing its
        // directory.
        self.close_unsynced_markers()?;
        writer.close();
        Ok(self.summary())
    }

    /// Writes a producer snapshot at the log end, because Kafka relies on one after a clean stop. A recovered log has
    /// none there if it ends at a light checkpoint, which raises the recovery point without a snapshot.
    fn write_missing_snapshot(&self) -> Result<(), StorageError> {
        let state = self.state.load();
        let name = names::file_name(state.end.offset, names::SNAPSHOT);
        let is_missing = |active: &&Arc<Segment>| active.size() > 0 && !self.dir.disk.exists(&self.dir.file(&name));
        let Some(active) = state.active().filter(is_missing) else { return Ok(()) };
        match load_producers(&self.dir, &state, self.options.load().max_producers) {
            // No snapshot can be built from a corrupt log. The close still succeeds, because reads report the
            // corruption, and a failure would make the next startup recover the directory's other logs too.
            Err(StorageError::Corrupt { .. }) => active.sync_index_files()?,
            // This fsyncs the index files too, before it writes the snapshot.
            producers => self.write_covered_snapshot(active, &name, &producers?.to_snapshot())?,
        }
        self.dir.sync_directory()
    }

    /// Closes the files of a log that was not written since its last checkpoint, until its next use. Returns false if
    /// the log is in use or not open.
    pub fn close_if_idle(&self) -> Result<bool, StorageError> {
        // The maintenance lock is held by a compaction or a move.
        let (Some(_maintenance_guard), Some(mut writer)) = (self.maintenance.try_lock(), self.writer.try_lock()) else {
            return Ok(false);
        };

        let is_idle = |open: &&mut OpenLog| {
            // No producer may be waiting for the coordinator to verify its transaction.
            open.queue.is_empty() && !open.producers.is_verifying() && self.recovery_point() >= self.log_end_offset()
        };

        let Some(open) = writer.opened().filter(is_idle) else { return Ok(false) };
        let finished = self.finish_writing(open);
        // After a failure the log stays open, and the next call or the shutdown finishes the work. Until then appends
        // need the index, which may already be closed. If it cannot be loaded again, the log is closed anyway.
        if finished.is_ok() || open.active.segment.load_index().is_err() {
            self.count_memory(open);
            writer.close_idle();
            self.release_tail();
            self.release_files();
        }
        finished.map(|()| true)
    }

    /// Flushes all files to the state that the next writer expects, in this process or another.
    fn finish_writing(&self, open: &mut OpenLog) -> Result<(), StorageError> {
        // This writes the batches that still wait for a group commit. The outcome of each goes to the request that has
        // appended it. `check` fails if the log directory is offline.
        self.write_queue(open, &self.options.load());
        self.dir.check()?;
        // This truncates the active segment to its last batch, which removes preallocated blocks and the zero padding.
        open.active.release_preallocation()?;
        // The producer snapshot is written for this offset, so that the next writer has no batches to replay.
        open.producers.set_end(self.log_end_offset());
        self.write_snapshot(open)?;

        let segment: Arc<Segment> = open.active.segment.clone();
        // An fsync that began before the padding was truncated does not cover that truncation, so wait for it to end.
        drop(self.sync_lock.lock());
        // `sync_up_to` does nothing if all records are fsynced, but the truncation of the padding needs an fsync too.
        if self.flushed_offset() >= self.log_end_offset() {
            self.seal_before(self.log_end_offset())?;
            self.seal(&segment)?;
        }
        self.sync_up_to(self.log_end_offset())?;
        // Closing completes the index files and drops the indexes from memory. It can add an entry, so the cached
        // numbers of entries become invalid.
        open.active.index_entries = None;
        segment.close_index()?;

        // The index files before the recovery point are durable already. `floor` is the index of the segment that has
        // it.
        let state = self.state.load();
        let first = state.floor(self.recovery_point()).unwrap_or(0);
        state.segments[first..].iter().try_for_each(|segment| segment.sync_index_files())?;
        // Stray snapshots are neither the newest one nor at a segment's base offset.
        for offset in self.stray_snapshots(open) {
            self.remove_snapshots(&[offset])?;
            open.producers.snapshots.remove(&offset);
        }

        // `leader-epoch-checkpoint` is fsynced as well as written.
        let durably = true;
        self.write_epochs(durably)?;
        // The log leaves the journal, the directory's write-ahead log, because its segments are durable themselves.
        self.stop_journaling()?;
        self.dir.sync_directory()?;
        self.raise_max_recovery_point(self.log_end_offset());
        Ok(())
    }

    /// The leader epoch of the last record. A leader may have begun a later epoch that has no records yet.
    fn latest_epoch_with_records(&self, log_end: Offset) -> Option<LeaderEpoch> {
        match &*self.epochs.read() {
            EpochsOnDemand::Latest(latest) => *latest,
            EpochsOnDemand::Loaded { epochs, .. } => epochs.epoch_of(log_end - 1),
        }
    }

    fn summary(&self) -> Summary {
        let state = self.state.load();
        Summary {
            topic_id: self.topic_id(),
            log_start: state.log_start,
            log_end: state.end.offset,
            recovery_point: self.recovery_point.load(Ordering::Acquire),
            first_open_transaction: self.state.first_open_transaction(),
            latest_epoch: self.latest_epoch_with_records(state.end.offset),
            segments: (0..state.segments.len())
                .map(|index| (state.segments[index].base_offset, state.size_of(index)))
                .collect(),
        }
    }
}
