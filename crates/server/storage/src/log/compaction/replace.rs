//! Puts a cleaned segment in the place of those that it was made of.
//!
//! ```text
//!  00…0.log  00…9.log  00…0.log.cleaned        a crash here: the next start removes what ends in .cleaned
//!  00…0.log  00…9.log  00…0.log.swap           from here on it finishes what was begun
//!  00…0.log.deleted  00…9.log.deleted  00…0.log.swap
//!  00…0.log.deleted  00…9.log.deleted  00…0.log
//! ```
//!
//! As long as one of the files is still `.cleaned`, none counts. Kafka takes the same steps, and each of the two programs finishes what
//! the other began. The marks of `seams` that no longer hold go together with the old segments.

use std::path::PathBuf;
use std::sync::Arc;

use super::super::state::{LogState, Mark};
use super::super::{Log, Removal};
use crate::error::StorageError;
use crate::names;
use crate::segment::{FinishedSegment, Segment};

impl Log {
    /// `None`: the segments are not what they were, because the log was truncated or deleted meanwhile; nothing has changed.
    pub(in crate::log) fn replace(
        &self,
        old: &[Arc<Segment>],
        finished: FinishedSegment,
    ) -> Result<Option<Removal>, StorageError> {
        let mut writer = self.writer.lock();
        let open = match self.opened(&mut writer) {
            Ok(open) => open,
            Err(StorageError::Deleted { .. }) => return Ok(None),
            Err(error) => {
                finished.remove(&self.home)?;
                return Err(error);
            }
        };
        let state = self.state.load();
        let Some(first) = place_of(&state, old) else {
            finished.remove(&self.home)?;
            return Ok(None);
        };
        let behind = state.segments[first + old.len()].base_offset;
        self.leave_journal(behind)?;
        if let Err(error) = finished.rename(&self.home, names::CLEANED, names::SWAP) {
            finished.remove(&self.home)?;
            return Err(error);
        }
        // `vltava-run` gets the new length. If a power failure brought the shorter file back, it would look truncated.
        if finished.size > old[0].size() {
            self.home.sync_names()?;
        }
        let mut paths = Vec::new();
        for (index, segment) in old.iter().enumerate() {
            // Producers at the group's first offset are what they were.
            let keeps_snapshot = index == 0;
            paths.extend(segment.mark_deleted(keeps_snapshot)?.iter().map(|name| self.home.file(name)));
            if !keeps_snapshot {
                open.producers.snapshots.remove(&segment.base_offset);
            }
            let next = old.get(index + 1).map_or(behind, |next| next.base_offset);
            self.unmark_seam(next).inspect_err(|error| self.home.health().fail(error))?;
        }
        self.put_in_place(&finished, &mut paths)?;
        let segment = Arc::new(Segment::new(self.home.clone(), finished.base_offset, finished.size));
        self.publish(|state, _| {
            let mut segments = state.segments.to_vec();
            segments.splice(first..first + old.len(), [segment.clone()]);
            state.segments = segments.into();
            forget_places(state, old);
        });
        self.record_segments();
        // The segment is in place, and the scan stores a checksum that is missing.
        segment.record_aborted_checksum().or_else(|_| self.home.check())?;
        drop(writer);
        // An idle log has no further fsync that would include the line.
        self.home.health().run.sync();
        let delay = self.options.load().file_delete_delay_ms;
        Ok(Some(Removal::new(self.home.disk.clone(), self.home.health(), paths, delay)))
    }

    /// The replaced segments have lost their names by now: there is no way back. Where the disk is full, what is left of them goes at once.
    fn put_in_place(&self, finished: &FinishedSegment, paths: &mut Vec<PathBuf>) -> Result<(), StorageError> {
        let rename = || finished.rename(&self.home, names::SWAP, "");
        let renamed = match rename() {
            Err(error) if error.is_full() => {
                let (disk, health) = (self.home.disk.clone(), self.home.health());
                Removal::new(disk, health, std::mem::take(paths), 0).run()?;
                rename()
            }
            renamed => renamed,
        };
        // The next start can still do it.
        renamed.inspect_err(|error| self.home.health().fail(error))
    }
}

/// Where these segments are in the log, unless they have changed.
fn place_of(state: &LogState, old: &[Arc<Segment>]) -> Option<usize> {
    let first = state.segments.iter().position(|segment| Arc::ptr_eq(segment, &old[0]))?;
    let there = state.segments.get(first..first + old.len())?;
    let same = there.iter().zip(old).all(|(there, old)| Arc::ptr_eq(there, old));
    // The last one is written.
    (same && first + old.len() < state.segments.len()).then_some(first)
}

/// Places in files that are replaced mean nothing in the new one.
fn forget_places(state: &mut LogState, old: &[Arc<Segment>]) {
    for mark in [&mut state.high_watermark, &mut state.last_stable] {
        if mark.place.is_some_and(|place| old.iter().any(|segment| segment.base_offset == place.segment)) {
            *mark = Mark::somewhere(mark.offset);
        }
    }
}
