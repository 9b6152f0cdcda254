//! `Headroom`: what is made ready behind the last batch of the active segment, so that appends and syncs find less to do.
//!
//! ```text
//!  │ batches                    │ padding: zeros       │ reserve: blocks that are put aside │
//!  0                           size            the file's length
//! ```
//!
//! A write into the reserve need not look for blocks. A write into padding need not look for pages either, and leaves length and blocks of
//! the file as they are, so that its sync writes nothing but the data: each takes about half the time. Only a busy log is padded. When it
//! calms down, rolls or closes, its file ends with its last batch again; that this reaches the disk in time is the affair of `sync`.

use std::sync::atomic::Ordering;
use std::time::Duration;

use runtime::Disk;

use super::Log;
use super::writer::Active;
use crate::error::StorageError;
use crate::format::padding;
use crate::options::LogOptions;
use crate::segment::Room;

/// From this size on, a segment's blocks are put aside before they are written.
const RESERVE_FROM: u64 = 1024 * 1024;
/// At most so many bytes are put aside, and never more than a quarter of the segment.
const RESERVE_MOST: u64 = 16 * 1024 * 1024;
/// Nothing is put aside where less than this is left: others need it more.
const RESERVE_LEAVES: u64 = 2 * 1024 * 1024 * 1024;

/// Padding lasts for about so many writes. More would slow small ones down: ext4 visits every block of the pages that were made together.
const PADDED_WRITES: u64 = 64;
/// A write of this size gets its pages in large pieces by itself.
const LARGE_WRITE: u64 = 256 * 1024;
const SECOND: Duration = Duration::from_secs(1);

/// What the active segment has behind its batches, and how often it is written.
#[derive(Debug, Default)]
pub(crate) struct Headroom {
    /// Up to here the file system has put blocks aside.
    reserved: u64,
    /// Blocks were preallocated, and have not been freed.
    has_reserve: bool,
    /// Up to here zeros were written.
    padded: u64,
    /// Writes from `since` on, which is on the clock's monotonic scale.
    writes: u32,
    since: Duration,
    is_busy: bool,
}

impl Headroom {
    fn count_write(&mut self, now: Duration, busy_from: u32) {
        if self.writes == 0 {
            self.since = now;
        }
        self.writes += 1;
        if self.writes >= busy_from {
            (self.is_busy, self.writes) = (!self.is_calm(now), 0);
        }
    }

    fn is_calm(&self, now: Duration) -> bool {
        now.saturating_sub(self.since) > SECOND
    }

    /// The file was cut behind its last batch.
    pub(super) fn forget(&mut self) {
        *self = Headroom::default();
    }
}

impl Log {
    /// The batches of the active segment are about to grow to `end`. So many zeros are to be written with them.
    pub(super) fn make_headroom(
        &self,
        active: &mut Active,
        end: u64,
        now: Duration,
        options: &LogOptions,
    ) -> Result<u64, StorageError> {
        let length = self.padded_length(active, end, now, options).unwrap_or(end);
        self.reserve(active, length)?;
        if length > end {
            active.headroom.padded = length;
            self.is_padded.store(true, Ordering::Release);
            self.home.health().note_padding();
        }
        Ok(length - end)
    }

    /// The file's new length, where it is to get new padding.
    fn padded_length(&self, active: &mut Active, end: u64, now: Duration, options: &LogOptions) -> Option<u64> {
        active.headroom.count_write(now, options.padding_writes_per_second?);
        let written = end - active.size;
        if end <= active.headroom.padded || !active.headroom.is_busy || written >= LARGE_WRITE {
            return None;
        }
        let stride = (written * PADDED_WRITES).next_power_of_two().clamp(padding::UNIT, padding::MOST);
        let length = end.next_multiple_of(stride);
        let fits = length <= u64::from(options.segment_bytes).max(padding::UNIT);
        (fits && self.home.health().room() == Room::Enough).then_some(length)
    }

    /// The file will grow to `end`: puts blocks aside for that and for some of what comes then.
    fn reserve(&self, active: &mut Active, end: u64) -> Result<(), StorageError> {
        if end < RESERVE_FROM || end <= active.headroom.reserved {
            return Ok(());
        }
        let has_room =
            |disk: &Disk| disk.free_space(&self.home.path()).is_ok_and(|space| space.available > RESERVE_LEAVES);
        if !has_room(&self.home.disk) {
            // Not one `statvfs` for each write.
            active.headroom.reserved = end + RESERVE_FROM;
            return Ok(());
        }
        let limit = u64::from(self.options.load().segment_bytes);
        let until = (end + (end / 4).min(RESERVE_MOST)).min(limit).max(end);
        let from = active.headroom.reserved.max(active.size);
        active.headroom.reserved = match active.file.reserve(from, until - from) {
            Ok(()) => until,
            // A file system that cannot is not asked again for this segment. What it may have put aside in part goes back; that it is
            // full is said by the write, if it matters.
            Err(_) => {
                active.file.set_len(active.size).map_err(|error| active.segment.failed("truncate", error))?;
                u64::MAX
            }
        };
        active.headroom.has_reserve = true;
        Ok(())
    }

    /// The log has not grown for a while: what was put aside for it is free for others.
    pub(super) fn give_back_reserve(&self) -> Result<(), StorageError> {
        // If another thread holds the lock, the next checkpoint tries again.
        if let Some(mut writer) = self.writer.try_lock()
            && let Some(open) = writer.opened()
            && open.active.headroom.has_reserve
        {
            open.active.give_back()?;
        }
        Ok(())
    }

    /// Cuts the padding off where the log is not busy any more. Due whenever [`crate::LogDirectory::take_note_of_padding`] says so.
    pub fn trim_if_calm(&self) -> Result<(), StorageError> {
        if !self.is_padded.load(Ordering::Acquire) {
            return Ok(());
        }
        let mut writer = self.writer.lock();
        self.home.check()?;
        if let Some(open) = writer.opened() {
            if !open.active.headroom.is_calm(self.clock.monotonic()) {
                self.home.health().note_padding();
                return Ok(());
            }
            open.active.give_back()?;
        }
        self.is_padded.store(false, Ordering::Release);
        Ok(())
    }
}

impl Active {
    /// The file ends with its last batch, and what was put aside and not used goes back, also what an earlier process put aside.
    pub(super) fn give_back(&mut self) -> Result<(), StorageError> {
        if self.size >= RESERVE_FROM || self.headroom.padded > self.size {
            self.file.set_len(self.size).map_err(|error| self.segment.failed("truncate", error))?;
        }
        self.headroom.forget();
        Ok(())
    }
}
