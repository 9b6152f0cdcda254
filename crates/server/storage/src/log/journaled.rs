//! Tracks a log's membership in its directory's journal (`journal`), a write-ahead log that all its logs share.
//!
//! A *round* copies the new bytes of many logs into entries of the journal, and makes them durable with one fsync. A
//! *token* identifies one segment in those entries, and a *marker* is an empty file beside the segment with the token
//! in its name.
//!
//! A log joins the journal with a direct fsync. From then on, rounds copy what it appends to that segment. Before a
//! segment changes in any other way, the log fsyncs it, so that the entries are not needed, and durably withdraws them,
//! so that they are not replayed after a crash.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use parking_lot::Mutex;
use runtime::{File, Open};
use types::{Offset, canary};

use super::Log;
use super::state::{BatchEnd, FilePosition, LogState};
use crate::error::StorageError;
use crate::format::journal::{SegmentName, marker_name};
use crate::segment::{Health, SpaceLevel};

/// With more new bytes, an fsync of the segment costs less than writing them twice.
const MAX_JOURNALED_BYTES: u64 = 128 * 1024;

#[derive(Debug)]
pub(super) struct Journaled {
    /// The journal has made the records before this offset durable.
    pub end: AtomicI64,
    /// Only a holder of `sync_lock` replaces it.
    membership: Mutex<Membership>,
    /// If it is false, no journal has entries of this log.
    has_joined: AtomicBool,
}

impl Default for Journaled {
    fn default() -> Journaled {
        Journaled {
            end: AtomicI64::new(Offset::MIN),
            membership: Mutex::new(Membership::Out),
            has_joined: false.into(),
        }
    }
}

#[derive(Clone, Copy, Debug)]
enum Membership {
    /// The log is fsynced directly.
    Out,
    /// A round has requested the log, so it joins with its next fsync.
    Wanted,
    /// The segment is durable up to this batch.
    In { token: u64, durable: BatchEnd },
}

/// The bytes that a log has appended since it was last durable.
#[derive(Debug)]
pub(crate) struct Unsynced {
    pub token: u64,
    /// The batch before the bytes.
    pub after: BatchEnd,
    pub length: usize,
    pub end_offset: Offset,
    /// The last batch in these bytes.
    end: BatchEnd,
    file: File,
}

impl Unsynced {
    /// Reads the bytes from the segment. `bytes` must have their length.
    pub(crate) fn read(&self, bytes: &mut [u8]) -> io::Result<()> {
        self.file.read_exact_at(bytes, self.after.location.position)
    }
}

/// The number of bytes between two positions, if a round may copy them.
/// That requires both positions to be in the same segment.
fn journaled_length(durable: FilePosition, end: Option<FilePosition>) -> Option<u64> {
    let end = end.filter(|end| end.segment == durable.segment)?;
    end.position.checked_sub(durable.position).filter(|length| *length <= MAX_JOURNALED_BYTES)
}

impl Log {
    /// The shared state of the log directory that holds this log, which includes its journal.
    pub(crate) fn health(&self) -> Arc<Health> {
        self.dir.health()
    }

    /// Returns true if a journal round is faster than a direct fsync, even for this log alone. That is the case when
    /// appends extend the segment file, because a round does not extend the journal file. A busy log is padded, so its
    /// appends do not extend the file either.
    pub fn prefers_journal(&self) -> bool {
        !self.is_padded.load(Ordering::Acquire) && matches!(*self.journaled.membership.lock(), Membership::In { .. })
    }

    /// Returns true if a round is certain to skip this log, because the log has rolled or has too much new data.
    pub fn bypasses_journal(&self) -> bool {
        let Membership::In { durable, .. } = *self.journaled.membership.lock() else { return false };
        journaled_length(durable.location, self.state.peek(|state| state.end.location)).is_none()
    }

    /// Returns the bytes that a round of this directory must copy, or `None` if the log needs an fsync of its own.
    /// A log outside the journal then joins with that fsync.
    pub(crate) fn unsynced_part(&self, directory: &Arc<Health>) -> Option<Unsynced> {
        let mut membership = self.journaled.membership.lock();
        let Membership::In { token, durable } = *membership else {
            *membership = Membership::Wanted;
            return None;
        };

        let (end_offset, end, segment) =
            self.state.peek(|state| (state.end.offset, state.last_batch(), state.active().cloned()));
        // The log may have moved to another directory, or been deleted, since it requested the fsync.
        let end = end.filter(|_| self.is_in(directory) && !self.is_deleted())?;
        let length = journaled_length(durable.location, Some(end.location))?;
        drop(membership);

        // The records may depend on a directory entry that is not yet durable, such as the marker's.
        if !self.dir.is_directory_synced() {
            return None;
        }

        let file = segment?.file().ok()?;
        Some(Unsynced { token, after: durable, length: length as usize, end_offset, end, file })
    }

    /// The name by which the journal's entries identify the segment of these bytes.
    pub(crate) fn segment_name(&self, part: &Unsynced) -> SegmentName {
        let base_offset = part.after.location.segment;
        SegmentName { partition: self.partition().clone(), topic_id: self.topic_id(), base_offset }
    }

    /// Records that these bytes are fsynced in the journal. Returns false if the log has left the journal meanwhile.
    pub(crate) fn record_journaled(&self, part: &Unsynced) -> bool {
        match &mut *self.journaled.membership.lock() {
            Membership::In { token, durable } if *token == part.token => {
                debug_assert!(
                    part.after.location.position <= durable.location.position,
                    "the journal skips bytes of a log"
                );
                debug_assert!(
                    part.after.location.position <= part.end.location.position,
                    "an entry ends before its start"
                );
                advance(durable, part.end);
                self.last_sync_ms.store(self.clock.now_ms(), Ordering::Release);
                self.journaled.end.fetch_max(part.end_offset, Ordering::AcqRel);
                true
            }
            _ => false,
        }
    }

    /// Records that the segments of this state are fsynced. The caller holds `sync_lock`, and fsyncs the directory
    /// next.
    /// A log that a round has requested joins the journal here.
    pub(super) fn record_flushed(&self, state: &LogState) -> Result<(), StorageError> {
        let mut membership = self.journaled.membership.lock();
        match (&mut *membership, state.last_batch()) {
            (Membership::Out, _) => return Ok(()),
            (Membership::In { durable, .. }, Some(end)) if durable.location.segment == end.location.segment => {
                advance(durable, end);
                return Ok(());
            }
            _ => {}
        }

        let former = std::mem::replace(&mut *membership, Membership::Out);
        drop(membership);

        match (former, state.last_batch()) {
            // The log has rolled. If it is still busy, the next round requests it again.
            (Membership::In { token, durable }, _) => self.dir.remove(&marker_name(durable.location.segment, token)),
            // The log was `Wanted`. It joins only if this process has appended a batch that entries can continue.
            (_, Some(durable)) => self.join_journal(durable),
            (_, None) => Ok(()),
        }
    }

    /// Joins the journal with a segment that is fsynced up to `durable`. If disk space or file descriptors are scarce,
    /// the log stays outside and continues with direct fsyncs.
    fn join_journal(&self, durable: BatchEnd) -> Result<(), StorageError> {
        let health = self.dir.health();
        if health.space_level() >= SpaceLevel::Scarce
            || self.dir.check_descriptors(runtime::Descriptors::Scarce).is_err()
        {
            return Ok(());
        }

        let token = health.journal.new_token();
        self.journaled.has_joined.store(true, Ordering::Release);
        match self.dir.open(&marker_name(durable.location.segment, token), Open::Create) {
            Ok(_) => *self.journaled.membership.lock() = Membership::In { token, durable },
            Err(StorageError::DiskFull { .. }) => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    pub(super) fn has_used_journal(&self) -> bool {
        self.journaled.has_joined.load(Ordering::Acquire)
    }

    /// Withdraws the log's journal entries. Call it before changing any segment below this offset. The caller holds the
    /// writer's lock.
    pub(super) fn leave_journal(&self, offset: Offset) -> Result<(), StorageError> {
        let _sync_guard = self.sync_lock.lock();
        self.leave_journal_locked(offset)
    }

    /// Like `leave_journal`, for a caller that also holds `sync_lock`.
    pub(super) fn leave_journal_locked(&self, offset: Offset) -> Result<(), StorageError> {
        // A canary is a deliberate bug that only tests enable.
        if !self.has_used_journal() || canary::planted("journal-outlives-truncation") {
            return Ok(());
        }
        self.end_membership(offset)?;
        let health = self.dir.health();
        health.journal.withdraw(&health, self.partition(), offset)
    }

    /// Withdraws the entries after the log has left a directory, with all its records fsynced or deleted. If this
    /// fails, the next startup finds no segment for them and keeps a needless copy.
    pub(super) fn withdraw_if_possible(&self, health: &Health) {
        if self.has_used_journal() {
            // `Offset::MAX` selects the entries of all segments.
            let _ = health.journal.withdraw(health, self.partition(), Offset::MAX);
        }
    }

    /// Fsyncs the segment and removes its marker. The entries stay valid, and a later round can request the log again.
    pub(super) fn stop_journaling(&self) -> Result<(), StorageError> {
        let _sync_guard = self.sync_lock.lock();
        // `Offset::MAX` selects the journaled segment, whichever it is.
        self.end_membership(Offset::MAX)
    }

    /// Falls back to an fsync of the segment if another program has removed its marker.
    pub(super) fn check_journal_marker(&self) -> Result<(), StorageError> {
        let _sync_guard = self.sync_lock.lock();
        let Membership::In { token, durable } = *self.journaled.membership.lock() else { return Ok(()) };
        let marker = self.dir.file(&marker_name(durable.location.segment, token));
        if self.is_deleted() || self.dir.disk.exists(&marker) {
            return Ok(());
        }
        self.dir.health().journal.report_removed_marker(&marker);
        self.end_membership(Offset::MAX)
    }

    /// Ends the journaling of this log: fsyncs the journaled segment, and removes its marker durably. It does not
    /// withdraw the entries that exist. Does nothing unless that segment starts before `offset`, because a caller
    /// changes only such segments. The caller holds `sync_lock`.
    fn end_membership(&self, offset: Offset) -> Result<(), StorageError> {
        let mut membership = self.journaled.membership.lock();
        let Membership::In { token, durable } = *membership else { return Ok(()) };
        let base_offset = durable.location.segment;
        if base_offset >= offset {
            return Ok(());
        }
        // From here on, `record_journaled` rejects a round that is still in progress.
        *membership = Membership::Out;
        drop(membership);

        // This fails if the directory is offline.
        self.dir.check()?;
        let state = self.state.load();
        // Records above the offset of the last direct fsync may be durable only in the journal. `seal` fsyncs the
        // segment, if the log still has it.
        if let Some(segment) = state.segments.iter().find(|segment| segment.base_offset == base_offset)
            && self.flushed_offset() < state.end.offset
        {
            self.seal(segment)?;
        }

        // The log has left the journal, so nothing retries the removal, and a failure takes the directory offline.
        self.dir.remove(&marker_name(base_offset, token)).inspect_err(|error| self.dir.health().fail(error))?;
        self.dir.sync_directory()
    }

    /// Resets the membership before the log switches to a complete copy, which has no marker.
    pub(super) fn reset_journal_membership(&self) {
        *self.journaled.membership.lock() = Membership::Out;
    }
}

/// Moves the durable position forward only, because a round and a direct fsync can finish in either order.
fn advance(durable: &mut BatchEnd, end: BatchEnd) {
    debug_assert_eq!(durable.location.segment, end.location.segment, "a token stands for one segment");
    if end.location.position > durable.location.position {
        *durable = end;
    }
}
