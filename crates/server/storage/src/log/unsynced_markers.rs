//! Marker files for segments that were created before all earlier records were fsynced.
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
use crate::segment::{PartitionDirectory, Segment};

/// The base offsets of the segments that have a marker.
pub(super) type UnsyncedMarkers = BTreeSet<Offset>;

fn marker_name(offset: Offset) -> String {
    names::file_name(offset, names::UNSYNCED)
}

impl Log {
    /// Creates the marker, if needed, for a segment that is about to start at this offset. With `has_gap`, the gap
    /// comes from the leader's log, and the caller has fsynced everything before it.
    pub(super) fn create_unsynced_marker(&self, offset: Offset, has_gap: bool) -> Result<(), StorageError> {
        if has_gap {
            // An existing marker belongs to a segment that a truncation removed.
            self.dir.remove(&marker_name(offset))?;
        } else if self.flushed_offset() < offset {
            self.dir.open(&marker_name(offset), Open::Create)?;
            self.unsynced_markers.lock().insert(offset);
        }
        Ok(())
    }

    /// Removes the markers up to this fsynced offset. The caller holds `sync_lock`, and fsyncs the directory next.
    fn remove_unsynced_markers(&self, synced: Offset) -> Result<(), StorageError> {
        // The closure takes the lock only briefly, so that it is not held while a file is removed.
        let first = || self.unsynced_markers.lock().first().copied().filter(|&first| first <= synced);
        while let Some(offset) = first() {
            self.dir.remove(&marker_name(offset))?;
            self.unsynced_markers.lock().remove(&offset);
        }
        Ok(())
    }

    /// Like `remove_unsynced_markers`, but ignores a full disk: a marker that stays longer is harmless.
    pub(super) fn remove_unsynced_markers_if_possible(&self, synced: Offset) -> Result<(), StorageError> {
        match self.remove_unsynced_markers(synced) {
            Err(StorageError::DiskFull { .. }) => Ok(()),
            unmarked => unmarked,
        }
    }

    /// Removes the marker at this offset, because a durable segment is replacing the one before it.
    pub(super) fn remove_unsynced_marker(&self, offset: Offset) -> Result<(), StorageError> {
        if self.unsynced_markers.lock().contains(&offset) {
            self.dir.remove(&marker_name(offset))?;
            self.unsynced_markers.lock().remove(&offset);
        }
        Ok(())
    }

    /// Durably removes all markers of a closed, fsynced log. The next startup may trust it without listing the
    /// directory.
    pub(super) fn close_unsynced_markers(&self) -> Result<(), StorageError> {
        if self.unsynced_markers.lock().is_empty() {
            return Ok(());
        }

        let _sync_guard = self.sync_lock.lock();
        self.remove_unsynced_markers(Offset::MAX)?;
        self.dir.sync_directory()
    }
}

/// Removes the marker at this offset, when recovery completes an interrupted compaction.
pub(super) fn remove_marker_file(dir: &PartitionDirectory, offset: Offset) -> Result<(), StorageError> {
    dir.remove(&marker_name(offset))
}

/// After recovery, fsyncs the segments that an earlier process left unsynced, and removes their markers.
/// `segments` are the log's, in the order of their base offsets.
pub(super) fn sync_marked_segments(
    dir: &PartitionDirectory,
    segments: &[Arc<Segment>],
    unsynced_markers: &UnsyncedMarkers,
) -> Result<(), StorageError> {
    if unsynced_markers.is_empty() {
        return Ok(());
    }

    for &offset in unsynced_markers {
        // A marker stands for the segment before its offset, so that one is fsynced, if the log still has it.
        let before = segments.partition_point(|segment| segment.base_offset < offset).checked_sub(1);
        before.map_or(Ok(()), |index| segments[index].sync())?;
        dir.remove(&marker_name(offset))?;
    }
    dir.sync_directory()
}
