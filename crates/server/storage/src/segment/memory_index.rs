//! The offset index and the time index of a segment while they grow.

use batch::Header;
use types::{NO_TIMESTAMP, Offset};

use crate::format::index::{IndexEntry, OffsetEntry, TimeEntry};

/// The indexes of the active segment.
#[derive(Debug, Default)]
pub(crate) struct MemoryIndex {
    pub(crate) offsets: Vec<OffsetEntry>,
    pub(crate) times: Vec<TimeEntry>,
    /// The highest timestamp and the batch that has it.
    pub(crate) largest: Option<TimeEntry>,
    /// Bytes of batches since the last entry.
    pub(crate) unindexed: u64,
    /// Entries that are already in the files.
    pub(super) offsets_written: usize,
    pub(super) times_written: usize,
    /// Earlier entries that are only in the files.
    pub(super) offsets_evicted: usize,
    pub(super) times_evicted: usize,
    /// The files contained only valid entries when they were loaded.
    pub(crate) intact: bool,
}

impl MemoryIndex {
    /// Takes note of an appended batch. The indexes are sparse: the batch gets an offset entry only if more than
    /// `interval` bytes (`index.interval.bytes`) lie between the last indexed batch's start and its own. The time index
    /// then gets the highest timestamp so far, if that is new. `base_offset` is that of the segment, and `position` is
    /// where the batch starts in its file.
    #[inline]
    pub(crate) fn add(&mut self, base_offset: Offset, position: u64, batch: &Header, interval: u32) {
        // In Kafka's index format, an entry has the batch's last offset relative to the segment, and a position, each
        // in 32 bits. A segment rolls before either would overflow.
        let relative_offset = (batch.last_offset() - base_offset) as u32;
        let timestamp = batch.max_timestamp();
        if timestamp > self.largest.map_or(NO_TIMESTAMP, |largest| largest.timestamp) {
            self.largest = Some(TimeEntry { timestamp, relative_offset });
        }
        if self.unindexed > u64::from(interval) {
            self.offsets.push(OffsetEntry { relative_offset, position: position as u32 });
            self.add_largest();
            self.unindexed = 0;
        }
        self.unindexed += batch.size() as u64;
    }

    /// The number of entries in the offset index and in the time index.
    pub(crate) fn entry_counts(&self) -> (usize, usize) {
        (self.offsets_evicted + self.offsets.len(), self.times_evicted + self.times.len())
    }

    /// The memory usage of the entries, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.offsets.capacity() * size_of::<OffsetEntry>() + self.times.capacity() * size_of::<TimeEntry>()
    }

    /// Adds a time index entry for the highest timestamp, unless it has one.
    pub(crate) fn add_largest(&mut self) {
        if let Some(largest) = self.largest
            && self.times.last().is_none_or(|&last| largest.follows(last))
        {
            self.times.push(largest);
        }
    }

    /// Removes the entries from this offset and position on.
    pub(super) fn truncate(&mut self, relative_offset: u32, position: u64) {
        self.offsets.retain(|entry| entry.relative_offset < relative_offset && u64::from(entry.position) < position);
        self.times.retain(|entry| entry.relative_offset < relative_offset);
        self.largest = self.times.last().copied();
        self.unindexed = position - self.offsets.last().map_or(0, |entry| u64::from(entry.position));
    }
}
