//! Replaces a group of segments with their cleaned segment.
//!
//! ```text
//!  00…0.log  00…9.log  00…0.log.cleaned        a crash here: the next start removes what ends in .cleaned
//!  00…0.log  00…9.log  00…0.log.swap           from here on it completes the replacement
//!  00…0.log.deleted  00…9.log.deleted  00…0.log.swap
//!  00…0.log.deleted  00…9.log.deleted  00…0.log
//! ```
//!
//! While any of the files still ends in `.cleaned`, startup discards all of them. Kafka uses the same steps, so either
//! broker can complete a replacement that the other began.
//!
//! Two kinds of file are Vltava's own. `vltava-run` in each log directory lists the segments of each log with their
//! lengths, so that startup can detect a missing or truncated file. An *unsynced marker* at a segment boundary says
//! that the segment before it may not be fsynced yet.

use std::path::PathBuf;
use std::sync::Arc;

use super::super::state::{LogState, Mark};
use super::super::{Log, Removal};
use crate::error::StorageError;
use crate::names;
use crate::segment::{FinishedSegment, Segment};

impl Log {
    /// Replaces `old`, a run of adjacent closed segments, with the segment that was written from them. Returns the
    /// pending removal of the old files, or `None`, with the log unchanged, if it was truncated or deleted since `old`
    /// was read.
    pub(in crate::log) fn replace(
        &self,
        old: &[Arc<Segment>],
        finished: FinishedSegment,
    ) -> Result<Option<Removal>, StorageError> {
        let mut writer = self.writer.lock();
        // This opens the log if it is idle, and writes its queued appends.
        let open = match self.opened(&mut writer) {
            Ok(open) => open,
            // The new segment's files are removed together with the deleted log's directory.
            Err(StorageError::Deleted { .. }) => return Ok(None),
            Err(error) => {
                finished.remove(&self.dir)?;
                return Err(error);
            }
        };

        let state = self.state.load();
        let Some(first) = index_of(&state, old) else {
            finished.remove(&self.dir)?;
            return Ok(None);
        };

        // `index_of` has checked that a further segment follows.
        let next_base_offset = state.segments[first + old.len()].base_offset;
        // The log directory's journal (a write-ahead log) may have batches of the old segments. Withdraw them, so that
        // a replay after a crash cannot write them into the new segment.
        self.leave_journal(next_base_offset)?;
        if let Err(error) = finished.rename(&self.dir, names::CLEANED, names::SWAP) {
            finished.remove(&self.dir)?;
            return Err(error);
        }
        // If the new segment is longer than the old one of the same name, its rename must be durable before
        // `vltava-run` records the new length. Otherwise a power failure could restore the shorter file, which would
        // look truncated.
        if finished.size > old[0].size() {
            self.dir.sync_directory()?;
        }

        // Rename the old files to `.deleted`, and collect their paths for the removal.
        let mut paths = Vec::new();
        for (index, segment) in old.iter().enumerate() {
            // The producer snapshot at the first base offset stays valid, because the new segment starts there too.
            let keeps_snapshot = index == 0;
            paths.extend(segment.mark_deleted(keeps_snapshot)?.iter().map(|name| self.dir.file(name)));
            if !keeps_snapshot {
                open.producers.snapshots.remove(&segment.base_offset);
            }
            // An unsynced marker at a segment's end makes recovery treat a gap there as lost records, but the cleaned
            // segment may leave such a gap. `fail` takes the log directory offline.
            let next = old.get(index + 1).map_or(next_base_offset, |next| next.base_offset);
            self.remove_unsynced_marker(next).inspect_err(|error| self.dir.health().fail(error))?;
        }

        self.complete_swap(&finished, &mut paths)?;

        let segment = Arc::new(Segment::new(self.dir.clone(), finished.base_offset, finished.size));
        // Readers see the new list of segments from here on.
        self.publish(|state, _| {
            let mut segments = state.segments.to_vec();
            segments.splice(first..first + old.len(), [segment.clone()]);
            state.segments = segments.into();
            clear_positions(state, old);
        });

        // List the new segments in `vltava-run`.
        self.record_segments();
        // Store the checksum of the transaction index. A failure is tolerable unless it has taken the directory
        // offline: the segment is in place, and the background scan writes a missing checksum.
        segment.record_aborted_checksum().or_else(|_| self.dir.check())?;
        drop(writer);

        // A power failure must not bring the old segments back once the cleaner's checkpoint has passed them. No later
        // run would remove their values, but it would remove the tombstones.
        self.dir.sync_directory()?;
        // Fsync the log's line in `vltava-run` now, because an idle log may not be fsynced again.
        self.dir.health().run.sync();
        let delay = self.options.load().file_delete_delay_ms;
        Ok(Some(Removal::new(self.dir.disk.clone(), self.dir.health(), paths, delay)))
    }

    /// Gives the cleaned segment its final name. The old segments are already renamed, so this cannot be undone. If the
    /// disk is full, removes their files immediately and retries.
    fn complete_swap(&self, finished: &FinishedSegment, paths: &mut Vec<PathBuf>) -> Result<(), StorageError> {
        // The final name has no further suffix after `.log`.
        let rename = || finished.rename(&self.dir, names::SWAP, "");
        let renamed = match rename() {
            Err(error) if error.is_full() => {
                let disk = self.dir.disk.clone();
                let health = self.dir.health();
                let delay_ms = 0;
                Removal::new(disk, health, std::mem::take(paths), delay_ms).run()?;
                rename()
            }
            renamed => renamed,
        };
        // Take the log directory offline, because only the next startup can complete the rename.
        renamed.inspect_err(|error| self.dir.health().fail(error))
    }
}

/// The index of the first of these segments in the log, or `None` if they have changed or are not all closed.
fn index_of(state: &LogState, old: &[Arc<Segment>]) -> Option<usize> {
    let first = state.segments.iter().position(|segment| Arc::ptr_eq(segment, &old[0]))?;
    let current = state.segments.get(first..first + old.len())?;
    let same = current.iter().zip(old).all(|(current, old)| Arc::ptr_eq(current, old));
    // The last segment is the active one.
    (same && first + old.len() < state.segments.len()).then_some(first)
}

/// Clears cached file positions in the replaced segments, which are invalid in the new one.
fn clear_positions(state: &mut LogState, old: &[Arc<Segment>]) {
    for mark in [&mut state.high_watermark, &mut state.last_stable] {
        if mark.location.is_some_and(|location| old.iter().any(|segment| segment.base_offset == location.segment)) {
            *mark = Mark::without_position(mark.offset);
        }
    }
}
