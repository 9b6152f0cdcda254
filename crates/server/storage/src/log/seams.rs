//! Seams: where a segment ends and the next begins, and what a gap there means.
//!
//! A loss of power may take the end of a segment that was not synced, and leave the next one. What lies behind such a gap must go:
//! a producer sends again what it has no answer to, and would be told that it comes out of order, or come to have some of it twice. But
//! compaction leaves gaps, too, and no file of Kafka's tells the two apart. So a segment that begins before the one in front of it is
//! synced has an empty file beside it, for as long:
//!
//! ```text
//!  00…0.log  00…812.unsynced.deleted  00…812.log       a gap before 812 is a loss: the log ends there
//!  00…0.log                           00…812.log       00…0.log was synced whole: compaction was here
//! ```
//!
//! The names of a directory reach the disk in their order, so the mark is there whenever the segment is. Where compaction replaces what lies
//! before it, which is on the disk then and may leave a gap, it goes in the same step. Apache Kafka removes every file that ends in
//! `.deleted` when it opens a log, and so before a compaction of its own.

use std::collections::BTreeSet;
use std::sync::Arc;

use runtime::Open;
use types::Offset;

use super::Log;
use crate::error::StorageError;
use crate::names;
use crate::segment::{Home, Segment};

/// Offsets at which segments begin that have a mark.
pub(super) type Seams = BTreeSet<Offset>;

fn mark(offset: Offset) -> String {
    names::file_name(offset, names::UNSYNCED)
}

impl Log {
    /// A segment is about to begin at this offset. Where that leaves a gap, because the leader's log has one, everything before it is synced.
    pub(super) fn mark_seam(&self, offset: Offset, has_gap: bool) -> Result<(), StorageError> {
        if has_gap {
            // A mark that is there belongs to a segment that was truncated away.
            self.home.remove(&mark(offset))?;
        } else if self.flushed_offset() < offset {
            self.home.open(&mark(offset), Open::Create)?;
            self.seams.lock().insert(offset);
        }
        Ok(())
    }

    /// Everything before this offset is synced. Whoever calls this has the turn to sync, and syncs the names.
    fn unmark_seams(&self, synced: Offset) -> Result<(), StorageError> {
        let first = || self.seams.lock().first().copied().filter(|&first| first <= synced);
        while let Some(offset) = first() {
            self.home.remove(&mark(offset))?;
            self.seams.lock().remove(&offset);
        }
        Ok(())
    }

    /// The same where a full disk is no reason to stop: a mark that stays longer does no harm.
    pub(super) fn unmark_seams_if_possible(&self, synced: Offset) -> Result<(), StorageError> {
        match self.unmark_seams(synced) {
            Err(StorageError::DiskFull { .. }) => Ok(()),
            unmarked => unmarked,
        }
    }

    /// What lies right before this offset is being replaced by something that is on the disk.
    pub(super) fn unmark_seam(&self, offset: Offset) -> Result<(), StorageError> {
        if self.seams.lock().contains(&offset) {
            self.home.remove(&mark(offset))?;
            self.seams.lock().remove(&offset);
        }
        Ok(())
    }

    /// The log is closed, and everything in it is synced. The next start may believe that without a look at the directory.
    pub(super) fn close_seams(&self) -> Result<(), StorageError> {
        if self.seams.lock().is_empty() {
            return Ok(());
        }
        let _turn = self.sync_turn.lock();
        self.unmark_seams(Offset::MAX)?;
        self.home.sync_names()
    }
}

/// The same where an earlier process was interrupted in between.
pub(super) fn unmark(home: &Home, offset: Offset) -> Result<(), StorageError> {
    home.remove(&mark(offset))
}

/// The log is in order: what an earlier process did not get to sync is synced, and its marks go.
pub(super) fn settle(home: &Home, segments: &[Arc<Segment>], seams: &Seams) -> Result<(), StorageError> {
    if seams.is_empty() {
        return Ok(());
    }
    for &offset in seams {
        let before = segments.partition_point(|segment| segment.base_offset < offset).checked_sub(1);
        before.map_or(Ok(()), |index| segments[index].sync())?;
        home.remove(&mark(offset))?;
    }
    home.sync_names()
}
