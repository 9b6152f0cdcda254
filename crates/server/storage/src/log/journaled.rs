//! A log's side of its directory's journal (`journal`).
//!
//! A log joins the journal with a direct fsync, which also makes its marker durable. From then on, rounds copy what it
//! appends to that segment. It leaves before the segment changes in any other way: it fsyncs the segment, so that the
//! entries are not needed, and durably removes the marker, so that they are not replayed.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use parking_lot::Mutex;
use runtime::{File, Open};
use types::{Offset, canary};

use super::Log;
use super::state::Place;
use crate::error::StorageError;
use crate::format::journal::marker_name;
use crate::segment::{Health, Room};

/// With more new bytes, an fsync of the segment costs less than writing them twice.
const MAX_JOURNALED_BYTES: u64 = 128 * 1024;

#[derive(Debug)]
pub(super) struct Journaled {
    /// The journal has made the records before this offset durable.
    pub end: AtomicI64,
    /// Only a holder of `sync_turn` replaces it.
    membership: Mutex<Membership>,
}

impl Default for Journaled {
    fn default() -> Journaled {
        Journaled { end: AtomicI64::new(Offset::MIN), membership: Mutex::new(Membership::Out) }
    }
}

#[derive(Clone, Copy, Debug)]
enum Membership {
    Out,
    /// A round has asked for the log, so it joins with its next fsync.
    Wanted,
    /// The segment is durable up to this place.
    In {
        token: u64,
        durable: Place,
    },
}

/// The bytes that a log has appended since it was last durable.
#[derive(Debug)]
pub(crate) struct Unsynced {
    pub token: u64,
    pub position: u64,
    pub length: usize,
    pub end_offset: Offset,
    file: File,
}

impl Unsynced {
    /// Fails if the log was truncated meanwhile.
    pub(crate) fn read(&self, bytes: &mut [u8]) -> io::Result<()> {
        self.file.read_exact_at(bytes, self.position)
    }
}

/// The bytes between two places, if a round may copy them.
fn journaled_length(durable: Place, end: Option<Place>) -> Option<u64> {
    let end = end.filter(|end| end.segment == durable.segment)?;
    end.position.checked_sub(durable.position).filter(|length| *length <= MAX_JOURNALED_BYTES)
}

impl Log {
    pub(crate) fn health(&self) -> Arc<Health> {
        self.home.health()
    }

    /// Is a round faster than a direct fsync even for this log alone? It is if the segment has grown, and the journal
    /// has not. A busy log has padding, so its segment does not grow either.
    pub fn prefers_journal(&self) -> bool {
        !self.is_padded.load(Ordering::Acquire) && matches!(*self.journaled.membership.lock(), Membership::In { .. })
    }

    /// Is it known that a round would leave this log out, because it has rolled or has much new data?
    pub fn bypasses_journal(&self) -> bool {
        let Membership::In { durable, .. } = *self.journaled.membership.lock() else { return false };
        journaled_length(durable, self.state.peek(|state| state.end.place)).is_none()
    }

    /// What a round of this directory must copy; `None` if the log needs an fsync of its own.
    pub(crate) fn unsynced_part(&self, directory: &Arc<Health>) -> Option<Unsynced> {
        let mut membership = self.journaled.membership.lock();
        let Membership::In { token, durable } = *membership else {
            *membership = Membership::Wanted;
            return None;
        };
        let (end, segment) = self.state.peek(|state| (state.end, state.active().cloned()));
        let length = journaled_length(durable, end.place).filter(|_| self.is_in(directory))?;
        drop(membership);
        // The records may rely on a new name, such as the marker.
        if !self.home.are_names_synced() {
            return None;
        }
        let file = segment?.file().ok()?;
        Some(Unsynced { token, position: durable.position, length: length as usize, end_offset: end.offset, file })
    }

    /// The part is in the journal and fsynced. Returns false if the log has left the journal meanwhile.
    pub(crate) fn note_journaled(&self, part: &Unsynced) -> bool {
        match &mut *self.journaled.membership.lock() {
            Membership::In { token, durable } if *token == part.token => {
                durable.position = durable.position.max(part.position + part.length as u64);
                self.last_sync_ms.store(self.clock.now_ms(), Ordering::Release);
                self.journaled.end.fetch_max(part.end_offset, Ordering::AcqRel);
                true
            }
            _ => false,
        }
    }

    /// The segments are fsynced up to this place. The caller holds `sync_turn`, and fsyncs the names next.
    pub(super) fn note_flushed(&self, place: Option<Place>) -> Result<(), StorageError> {
        let mut membership = self.journaled.membership.lock();
        match (&mut *membership, place) {
            (Membership::Out, _) => return Ok(()),
            (Membership::In { durable, .. }, Some(place)) if durable.segment == place.segment => {
                durable.position = durable.position.max(place.position);
                return Ok(());
            }
            _ => {}
        }
        let former = std::mem::replace(&mut *membership, Membership::Out);
        drop(membership);
        match (former, place) {
            // The log has rolled. If it is still busy, the next round asks for it again.
            (Membership::In { token, durable }, _) => self.home.remove(&marker_name(durable.segment, token)),
            (_, Some(durable)) => self.join_journal(durable),
            (_, None) => Ok(()),
        }
    }

    fn join_journal(&self, durable: Place) -> Result<(), StorageError> {
        let health = self.home.health();
        if health.room() >= Room::Scarce || self.home.check_descriptors(runtime::Descriptors::Scarce).is_err() {
            return Ok(());
        }
        let token = health.journal.new_token();
        match self.home.open(&marker_name(durable.segment, token), Open::Create) {
            Ok(_) => *self.journaled.membership.lock() = Membership::In { token, durable },
            Err(StorageError::DiskFull { .. }) => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Precedes a change of the segments before this offset. The caller holds the writer's lock.
    pub(super) fn leave_journal(&self, offset: Offset) -> Result<(), StorageError> {
        let _turn = self.sync_turn.lock();
        self.leave_journal_in_turn(offset)
    }

    /// The same for a caller that also holds `sync_turn`.
    pub(super) fn leave_journal_in_turn(&self, offset: Offset) -> Result<(), StorageError> {
        let mut membership = self.journaled.membership.lock();
        let Membership::In { token, durable } = *membership else { return Ok(()) };
        if durable.segment >= offset || canary::planted("journal-outlives-truncation") {
            return Ok(());
        }
        *membership = Membership::Out;
        drop(membership);
        self.home.check()?;
        let state = self.state.load();
        if let Some(segment) = state.segments.iter().find(|segment| segment.base_offset == durable.segment)
            && self.flushed_offset() < state.end.offset
        {
            self.seal(segment)?;
        }
        // Nobody would try again to remove the marker.
        self.home.remove(&marker_name(durable.segment, token)).inspect_err(|error| self.home.health().fail(error))?;
        self.home.sync_names()
    }

    /// The log is about to continue in a complete copy that has no marker.
    pub(super) fn forget_journal(&self) {
        *self.journaled.membership.lock() = Membership::Out;
    }
}
