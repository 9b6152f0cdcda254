//! Markers for segment boundaries (seams) whose preceding records are not fsynced yet.
//!
//! A power failure may lose the end of an unsynced segment but keep the next segment. Recovery must remove everything
//! after such a gap. Otherwise a producer that retries its unacknowledged batches would get an out-of-order error, or
//! write duplicates. But compaction leaves gaps too, and Kafka's files do not distinguish the two. So a segment has an
//! empty marker file until the previous segment is fsynced:
//!
//! ```text
//!  00…0.log  00…812.unsynced.deleted  00…812.log       a gap before 812 is a loss: the log ends there
//!  00…0.log                           00…812.log       00…0.log was fully fsynced: a gap is from compaction
//! ```
//!
//! Directory entries reach the disk in order, so the marker exists whenever the segment does. When compaction replaces
//! the previous segment, the replacement is durable and may leave a gap, so the marker is removed in the same step.
//! Apache Kafka removes every `.deleted` file when it opens a log, and so before its own compaction.

use std::collections::BTreeSet;
use std::sync::Arc;

use runtime::Open;
use types::Offset;

use super::Log;
use crate::error::StorageError;
use crate::names;
use crate::segment::{Home, Segment};

/// The base offsets of the segments that have a marker.
pub(super) type Seams = BTreeSet<Offset>;

fn marker_name(offset: Offset) -> String {
    names::file_name(offset, names::UNSYNCED)
}

impl Log {
    /// Creates the marker, if needed, for a segment that is about to start at this offset. With `has_gap`, the gap
    /// comes from the leader's log, and the caller has fsynced everything before it.
    pub(super) fn mark_seam(&self, offset: Offset, has_gap: bool) -> Result<(), StorageError> {
        if has_gap {
            // An existing marker belongs to a segment that a truncation removed.
            self.home.remove(&marker_name(offset))?;
        } else if self.flushed_offset() < offset {
            self.home.open(&marker_name(offset), Open::Create)?;
            self.seams.lock().insert(offset);
        }
        Ok(())
    }

    /// Removes the markers up to this fsynced offset. The caller holds `sync_turn`, and fsyncs the directory next.
    fn unmark_seams(&self, synced: Offset) -> Result<(), StorageError> {
        let first = || self.seams.lock().first().copied().filter(|&first| first <= synced);
        while let Some(offset) = first() {
            self.home.remove(&marker_name(offset))?;
            self.seams.lock().remove(&offset);
        }
        Ok(())
    }

    /// Like `unmark_seams`, but ignores a full disk: a marker that stays longer is harmless.
    pub(super) fn unmark_seams_if_possible(&self, synced: Offset) -> Result<(), StorageError> {
        match self.unmark_seams(synced) {
            Err(StorageError::DiskFull { .. }) => Ok(()),
            unmarked => unmarked,
        }
    }

    /// Removes the marker at this offset, because a durable segment is replacing the one before it.
    pub(super) fn unmark_seam(&self, offset: Offset) -> Result<(), StorageError> {
        if self.seams.lock().contains(&offset) {
            self.home.remove(&marker_name(offset))?;
            self.seams.lock().remove(&offset);
        }
        Ok(())
    }

    /// Durably removes all markers of a closed, fsynced log. The next startup may trust it without listing the
    /// directory.
    pub(super) fn close_seams(&self) -> Result<(), StorageError> {
        if self.seams.lock().is_empty() {
            return Ok(());
        }

        let _turn = self.sync_turn.lock();
        self.unmark_seams(Offset::MAX)?;
        self.home.sync_names()
    }
}

/// Removes the marker at this offset, when recovery completes an interrupted compaction.
pub(super) fn unmark(home: &Home, offset: Offset) -> Result<(), StorageError> {
    home.remove(&marker_name(offset))
}

/// After recovery, fsyncs the segments that an earlier process left unsynced, and removes their markers.
pub(super) fn settle(home: &Home, segments: &[Arc<Segment>], seams: &Seams) -> Result<(), StorageError> {
    if seams.is_empty() {
        return Ok(());
    }

    for &offset in seams {
        let before = segments.partition_point(|segment| segment.base_offset < offset).checked_sub(1);
        before.map_or(Ok(()), |index| segments[index].sync())?;
        home.remove(&marker_name(offset))?;
    }
    home.sync_names()
}
