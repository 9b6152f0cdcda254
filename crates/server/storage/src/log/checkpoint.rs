//! Checkpoints, which raise the recovery point.
//!
//! Recovery starts at the newest producer snapshot at or below the recovery point, and trusts the indexes up to that
//! snapshot. A *full* checkpoint writes a snapshot and the indexes. A *light* one skips both, so it usually needs one
//! fsync, and recovery rebuilds them from the batches. Both maintain this invariant: the indexes are durable up to
//! every snapshot and every segment boundary at or below the recovery point.

use std::sync::atomic::Ordering;

use types::Offset;

use super::Log;
use super::writer::OpenLog;
use crate::error::StorageError;
use crate::names;
use crate::segment::Segment;

/// With fewer bytes after the last snapshot, replaying them during recovery costs less than a full checkpoint.
const MIN_REPLAY_BYTES: u64 = 256 * 1024;
/// With this many bytes after the last snapshot, a checkpoint is full.
const MAX_REPLAY_BYTES: u64 = 16 * 1024 * 1024;
/// Between these limits, one in this many checkpoints is full.
const FULL_INTERVAL: u8 = 8;

/// A log's entries in the checkpoint files of its log directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Checkpoint {
    /// Recovery after a crash truncates nothing below this offset.
    pub recovery_point: Offset,
    /// Records before this offset are deleted.
    pub log_start: Offset,
    /// All in-sync replicas have the records below this offset.
    pub high_watermark: Offset,
}

impl Log {
    /// Takes a full checkpoint: fsyncs the log, its indexes, its leader epochs and a producer snapshot. An unchanged
    /// log costs nothing.
    pub fn checkpoint(&self) -> Result<Checkpoint, StorageError> {
        let log_start = self.log_start_offset();
        let high_watermark = self.high_watermark();
        let may_be_light = false;
        self.raise_recovery_point(may_be_light)?;
        Ok(Checkpoint { recovery_point: self.recovery_point(), log_start, high_watermark })
    }

    pub(crate) fn needs_checkpoint(&self) -> bool {
        self.recovery_point() < self.log_end_offset() && self.segment_count() > 0
    }

    /// Takes a checkpoint if the log has changed, and otherwise releases what only a busy log needs.
    pub(crate) fn raise_recovery_point(&self, may_be_light: bool) -> Result<(), StorageError> {
        // The lock keeps a second checkpoint from starting during this one.
        let mut count = self.checkpoints.lock();
        if !self.needs_checkpoint() {
            // The tail is the cache of recently written batches.
            self.release_tail();
            return self.release_idle_preallocation();
        }
        // The marker is a file beside a segment whose batches go to the journal. If another program has removed it, the
        // segment is fsynced.
        self.check_journal_marker()?;
        *count = count.wrapping_add(1);
        // The logs of a node take their full checkpoints in different rounds.
        // The last byte of the topic id and the partition number give each log its own position in the interval.
        let phase = self.topic_id().to_bytes()[15].wrapping_add(self.dir.partition.partition as u8);
        let is_due = count.wrapping_add(phase).is_multiple_of(FULL_INTERVAL);
        if may_be_light && self.light_checkpoint(if is_due { MIN_REPLAY_BYTES } else { MAX_REPLAY_BYTES })? {
            return Ok(());
        }
        self.full_checkpoint()
    }

    /// Returns false if a full checkpoint is needed.
    fn light_checkpoint(&self, max_replay_bytes: u64) -> Result<bool, StorageError> {
        let (truncations, segment, end, start) = self.with_writer(|open| {
            Ok((self.truncation_count(), open.active.segment.clone(), self.log_end_offset(), open.replay_start()))
        })?;
        // A light checkpoint must not pass a snapshot or a segment boundary, because the indexes must be durable up to
        // those. Nor may it leave recovery too much to replay.
        if start > self.recovery_point()
            || segment.size().saturating_sub(segment.position_before(start)?) >= max_replay_bytes
        {
            return Ok(false);
        }
        self.sync_up_to(end)?;
        // This fsyncs the transaction index.
        segment.sync_aborted()?;
        let durably = true;
        self.write_epochs(durably)?;
        self.dir.sync_directory()?;
        // The fsyncs ran without the writer's lock. A truncation, a roll or a new snapshot meanwhile voids them.
        self.with_writer(|open| {
            let is_valid = self.truncation_count() == truncations && open.replay_start() == start;
            if is_valid {
                self.raise_max_recovery_point(end);
            }
            Ok(is_valid)
        })
    }

    /// Fsyncs the log and its indexes, writes a producer snapshot, and raises the recovery point to that snapshot. A
    /// truncation or a move meanwhile leaves the recovery point as it is.
    fn full_checkpoint(&self) -> Result<(), StorageError> {
        // `with_writer` runs the closure under the writer's lock, so the snapshot of the producer state is exactly that
        // at the offset `end`. The slow fsyncs then run without the lock, and `truncations` shows later if they still
        // count.
        let (truncations, active, end, snapshot) = self.with_writer(|open| {
            // Recovery expects a complete time index at a snapshot.
            open.active.index_largest_timestamp();
            let producers = &open.producers;
            Ok((self.truncation_count(), open.active.segment.clone(), producers.end(), producers.to_snapshot()))
        })?;

        self.sync_up_to(end)?;
        // This appends the active segment's new index entries, which are only in memory, to its index files.
        self.unless_truncated(truncations, || active.write_index())?;
        let state = self.state.load();
        let recovery_point = self.recovery_point();
        // The segments from the one that contains the old recovery point on may have unsynced indexes, and a snapshot
        // at their base offset.
        for segment in state.segments.iter().skip(state.floor(recovery_point).unwrap_or(0)) {
            segment.sync_index_files()?;
            if segment.base_offset > recovery_point {
                self.dir.sync_file(&segment.name(names::SNAPSHOT))?;
            }
        }

        // The leader epochs go to `leader-epoch-checkpoint`.
        let durably = true;
        self.write_epochs(durably)?;
        let is_valid = || self.truncation_count() == truncations;
        if !self.install_snapshot(end, &snapshot, &is_valid)? {
            return Ok(());
        }

        let stray = self.with_writer(|open| {
            if is_valid() {
                // These two calls do I/O only if the log has just rolled or been compacted.
                // If a segment starts at `end`, this fsyncs the previous one. The truncation of its padding or of a
                // failed write may not be durable, and if those bytes came back, recovery would end the log there.
                self.seal_before(end)?;
                self.dir.sync_directory()?;
                self.raise_max_recovery_point(end);
            }
            Ok(self.stray_snapshots(open))
        })?;

        // The new snapshot supersedes the others within segments. Their files are removed without the writer's lock.
        self.unless_truncated(truncations, || self.remove_snapshots(&stray))?;
        self.with_writer(|open| {
            if is_valid() {
                open.producers.snapshots.retain(|offset| !stray.contains(offset));
            }
            Ok(())
        })
    }

    /// A counter that increases with each truncation and each move to another log directory.
    pub fn truncation_count(&self) -> u64 {
        self.truncations.load(Ordering::Acquire)
    }

    /// Changes files without the writer's lock, unless the log was truncated or moved since the caller read
    /// `truncations` under that lock. No truncation or move can start while `change` runs.
    pub(super) fn unless_truncated(
        &self,
        truncations: u64,
        change: impl FnOnce() -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let _sync_guard = self.sync_lock.lock();
        if self.truncation_count() == truncations { change() } else { Ok(()) }
    }

    /// Writes a producer snapshot durably. Returns false if the log was truncated or moved meanwhile. Appends wait only
    /// for the rename, not for the fsync.
    fn install_snapshot(
        &self,
        end: Offset,
        snapshot: &[u8],
        is_valid: &dyn Fn() -> bool,
    ) -> Result<bool, StorageError> {
        let name = names::file_name(end, names::SNAPSHOT);
        // Recovery removes a file with this name.
        let temporary = format!("{name}.new{}", names::TEMPORARY);
        // `sync_file` fsyncs the content. The directory is fsynced only after the rename.
        let durably = false;
        self.dir.write(&temporary, snapshot, durably)?;
        self.dir.sync_file(&temporary)?;
        let is_installed = self.with_writer(|open| {
            // The log may have moved to another directory meanwhile, without the file.
            let is_installed = is_valid() && self.dir.rename(&temporary, &name)?;
            if is_installed {
                open.producers.snapshots.insert(end);
            }
            Ok(is_installed)
        })?;
        if is_installed {
            self.dir.sync_directory()?;
        } else {
            self.dir.remove(&temporary)?;
        }
        Ok(is_installed)
    }

    /// Snapshots that are neither the newest nor at the base offset of a segment.
    pub(super) fn stray_snapshots(&self, open: &OpenLog) -> Vec<Offset> {
        let state = self.state.load();
        let is_stray =
            |offset: &Offset| state.segments.binary_search_by_key(offset, |segment| segment.base_offset).is_err();
        open.producers.snapshots.iter().rev().skip(1).copied().filter(is_stray).collect()
    }

    pub(super) fn remove_snapshots(&self, offsets: &[Offset]) -> Result<(), StorageError> {
        offsets.iter().try_for_each(|&offset| self.dir.remove(&names::file_name(offset, names::SNAPSHOT)))
    }

    /// Writes a snapshot at or below the recovery point. First flushes the indexes, which light checkpoints skip.
    pub(super) fn write_covered_snapshot(
        &self,
        active: &Segment,
        name: &str,
        snapshot: &[u8],
    ) -> Result<(), StorageError> {
        active.write_index()?;
        active.sync_index_files()?;
        // `sync_file` fsyncs the content, and leaves the directory entry to the next `sync_directory`.
        let durably = false;
        self.dir.write(name, snapshot, durably)?;
        self.dir.sync_file(name)
    }
}

impl OpenLog {
    /// The newest snapshot or segment boundary.
    fn replay_start(&self) -> Offset {
        self.producers.snapshots.last().copied().unwrap_or(0).max(self.active.segment.base_offset)
    }
}
