//! Looks at how much room a log directory has, and keeps a reserve for the day when there is none.
//!
//! Whoever appends reads one byte in memory; the file system is asked here, from time to time.

use std::io;
use std::time::Duration;

use runtime::Open;

use super::LogDirectory;
use crate::error::StorageError;
use crate::names;
use crate::segment::{Delay, Room};

/// Where a log directory's steps are, in free bytes, and the size of its reserve. On a small file system each counts for a share of it
/// at most: a tenth, a twentieth, a fiftieth and a hundredth.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RoomMarks {
    /// Below this it is said.
    pub warn: u64,
    /// Below this producers are refused.
    pub refuse: u64,
    /// Below this so are coordinators.
    pub read_only: u64,
    /// Bytes of the reserve; 0: there is none.
    pub reserve: u64,
}

impl RoomMarks {
    pub(super) fn on_disk_of(&self, total: u64) -> RoomMarks {
        RoomMarks {
            warn: self.warn.min(total / 10),
            refuse: self.refuse.min(total / 20),
            read_only: self.read_only.min(total / 50),
            reserve: self.reserve.min(total / 100),
        }
    }

    /// A step is left only when there is a tenth more than its mark, so that nothing goes to and fro at it.
    fn room(&self, available: u64, before: Room) -> Room {
        let is_below = |mark: u64, room: Room| available < if before >= room { mark + mark / 10 } else { mark };
        if is_below(self.read_only, Room::Exhausted) {
            Room::Exhausted
        } else if is_below(self.refuse, Room::Scarce) {
            Room::Scarce
        } else if is_below(self.warn, Room::Little) {
            Room::Little
        } else {
            Room::Enough
        }
    }
}

impl LogDirectory {
    /// How much room there was at the last look.
    pub fn room(&self) -> Room {
        self.health.room()
    }

    /// A call to the disk is late, so the next writes must not block a worker thread.
    pub fn expect_slow_writes(&self) {
        self.health.slowness.note_long_write(self.clock.monotonic(), Duration::MAX, Delay::Slept);
    }

    /// Is there a reserve to give up?
    pub fn has_reserve(&self) -> bool {
        self.health.has_reserve()
    }

    /// May one of its logs have padding? Who is told so calls [`crate::Log::trim_if_calm`] on all of them; at rest nobody has to visit them.
    pub fn take_note_of_padding(&self) -> bool {
        self.health.take_note_of_padding()
    }

    /// Asks the file system. Producers and coordinators are refused or let in from now on as the answer says; the reserve is made where it
    /// is missing and there is room for it.
    pub fn look_at_room(&self, marks: &RoomMarks) -> io::Result<Room> {
        if self.failure().is_some() {
            return Ok(self.room());
        }
        let space = self.disk.free_space(&self.path)?;
        let marks = marks.on_disk_of(space.total);
        // What the reserve will take is not there for others.
        let missing = if self.has_reserve() { 0 } else { marks.reserve };
        let mut room = marks.room(space.available.saturating_sub(missing), self.room());
        // Free space that cannot be had, because of a quota, is none.
        if missing > 0 && room < Room::Scarce && self.make_reserve(missing).is_err() {
            room = Room::Scarce;
        }
        let before = self.health.set_room(room);
        if room != before {
            self.tell(room, before, space.available);
        }
        Ok(room)
    }

    fn make_reserve(&self, bytes: u64) -> Result<(), StorageError> {
        let path = self.path.join(names::RESERVE);
        let made = self.disk.open(&path, Open::Create).and_then(|file| file.allocate(bytes));
        made.map_err(|error| {
            // What it got of the room goes back.
            let _ = self.disk.remove_file(&path);
            self.failed("write", &path, error)
        })?;
        self.health.hold_reserve(self.disk.clone(), path);
        Ok(())
    }

    /// The reserve of an earlier process is this one's, unless it is sparse: deleting that would free nothing.
    pub(super) fn find_reserve(&self) {
        let path = self.path.join(names::RESERVE);
        let is_allocated = || self.disk.open(&path, Open::Read).and_then(|file| file.is_allocated());
        if self.disk.exists(&path) && is_allocated().unwrap_or(false) {
            self.health.hold_reserve(self.disk.clone(), path);
        }
    }

    fn tell(&self, room: Room, before: Room, available: u64) {
        let directory = self.path.display();
        match room {
            Room::Enough if before == Room::Little => {
                tracing::info!(%directory, available, "the disk has enough free space again")
            }
            Room::Enough => {
                tracing::warn!(%directory, available, "the disk has enough free space again: accepting all writes")
            }
            Room::Little if before > Room::Little => {
                tracing::warn!(%directory, available, "accepting all writes again, but disk space is still low");
            }
            Room::Little => tracing::warn!(%directory, available, "the disk is filling up"),
            Room::Scarce => tracing::error!(
                %directory, available,
                "the disk is nearly full: produce requests fail with a retriable error until disk space is freed"
            ),
            Room::Exhausted => tracing::error!(
                %directory, available,
                "the disk is full: the log directory is read-only until disk space is freed; deletions continue"
            ),
        }
    }

    /// Does what the node cannot go on without: where the disk is full, the reserve is given up for it.
    pub fn insist<T>(&self, work: impl FnMut() -> Result<T, StorageError>) -> Result<T, StorageError> {
        self.health.insist(StorageError::is_full, work)
    }

    /// Replaces a file of this directory, in one step and durably; on a full disk the reserve is given up for it.
    pub fn write_durably(&self, path: &std::path::Path, content: &[u8]) -> Result<(), StorageError> {
        let written = self.health.insist(crate::error::is_full, || self.disk.write_durably(path, content));
        written.map_err(|error| self.failed("write", path, error))
    }
}
