//! The indexes of a remote segment. They have the same formats as the index files of a local segment.

use std::ops::Range;

use batch::{BatchError, Batches};
use bytes::Bytes;
use types::{Offset, TimestampMs};

use crate::format::index::{self, OffsetEntry, TimeEntry};
use crate::format::txn_index::{self, AbortedTransaction};
use crate::log::StartState;
use crate::segment::MemoryIndex;

/// The bytes between two entries. A reader downloads far more at once, so denser indexes would only take memory.
const INTERVAL: u32 = 64 * 1024;

/// Builds the indexes of a segment from its batches.
#[derive(Debug)]
pub struct IndexBuilder {
    base_offset: Offset,
    position: u64,
    index: MemoryIndex,
}

impl IndexBuilder {
    /// Creates a builder for a segment with this base offset.
    pub fn new(base_offset: Offset) -> IndexBuilder {
        IndexBuilder { base_offset, position: 0, index: MemoryIndex::default() }
    }

    /// Indexes the next whole batches.
    pub fn add(&mut self, batches: &[u8]) -> Result<(), BatchError> {
        for batch in Batches::stored(batches) {
            let batch = batch?;
            self.index.add(self.base_offset, self.position, &batch, INTERVAL);
            self.position += batch.size() as u64;
        }
        Ok(())
    }

    /// The offset index, the time index, the producer snapshot, the leader epochs and the transaction index.
    /// `end` has the producer snapshot and the epochs at the end of the segment.
    pub fn finish(mut self, end: StartState, aborted: &AbortedList) -> [Bytes; 5] {
        // The time index must end with the segment's largest timestamp.
        self.index.add_largest();
        let offsets = index::encode(&self.index.offsets);
        let times = index::encode(&self.index.times);
        [offsets, times, end.producers, end.epochs, txn_index::encode(&aborted.entries)].map(Bytes::from)
    }
}

/// The decoded indexes of a segment.
#[derive(Debug)]
pub struct RemoteIndex {
    base_offset: Offset,
    offsets: Vec<OffsetEntry>,
    times: Vec<TimeEntry>,
    aborted: Vec<AbortedTransaction>,
}

impl RemoteIndex {
    /// Takes the parts in the order of [`IndexBuilder::finish`], and ignores the producer snapshot and the epochs.
    pub fn decode(base_offset: Offset, [offsets, times, _, _, aborted]: &[Bytes; 5]) -> Result<RemoteIndex, String> {
        if aborted.len() % txn_index::ENTRY_LENGTH != 0 {
            return Err("the transaction index ends inside an entry".to_owned());
        }
        let mut offsets = index::decode::<OffsetEntry>(offsets);
        let times = index::decode::<TimeEntry>(times);
        // Thin out dense indexes to save memory: keep one offset entry per `INTERVAL`, and about as many time entries.
        // A lookup then only starts at an earlier batch.
        offsets.dedup_by(|entry, kept| entry.position - kept.position < INTERVAL);
        offsets.shrink_to_fit();
        let times = times.iter().copied().step_by((times.len() / (offsets.len() + 1)).max(1)).collect();
        Ok(RemoteIndex { base_offset, offsets, times, aborted: txn_index::decode_remote(aborted, base_offset)? })
    }

    /// The memory usage in bytes.
    pub fn bytes(&self) -> usize {
        size_of_val(&*self.offsets) + size_of_val(&*self.times) + size_of_val(&*self.aborted)
    }

    /// The position of a batch that ends before this offset, or 0.
    pub fn position_before(&self, offset: Offset) -> u32 {
        let count = self.offsets.partition_point(|entry| i64::from(entry.relative_offset) < offset - self.base_offset);
        self.offsets[..count].last().map_or(0, |entry| entry.position)
    }

    /// Returns an offset such that all earlier records are older than `timestamp`.
    pub fn offset_before(&self, timestamp: TimestampMs) -> Offset {
        let count = self.times.partition_point(|entry| entry.timestamp < timestamp);
        self.base_offset.saturating_add(self.times[..count].last().map_or(0, |entry| entry.relative_offset.into()))
    }

    /// Adds the aborted transactions that end within `markers` to `list`.
    pub fn collect_aborted(&self, markers: Range<Offset>, list: &mut AbortedList) {
        list.extend(&self.aborted, &markers);
    }
}

/// The aborted transactions that overlap a range of offsets. It is filled in the order of their markers, which can be
/// many segments later.
#[derive(Clone, Debug, Default)]
pub struct AbortedList {
    offsets: Range<Offset>,
    pub(crate) entries: Vec<AbortedTransaction>,
    is_complete: bool,
}

impl AbortedList {
    /// An empty list for these offsets.
    pub fn new(offsets: Range<Offset>) -> AbortedList {
        AbortedList { offsets, ..AbortedList::default() }
    }

    /// Adds the entries of a segment's transaction index whose abort markers have their offsets in `markers`, and whose
    /// transactions overlap the list's offsets. An entry's last offset is that of its marker, and `index` is sorted by
    /// it.
    pub(crate) fn extend(&mut self, index: &[AbortedTransaction], markers: &Range<Offset>) {
        // A transaction whose marker precedes the list's offsets cannot overlap them.
        let first = index.partition_point(|entry| entry.last_offset < markers.start.max(self.offsets.start));
        for entry in &index[first..] {
            if self.is_complete || entry.last_offset >= markers.end {
                break;
            }
            if entry.first_offset < self.offsets.end {
                self.entries.push(*entry);
            }
            // If the last stable offset had passed the range at this marker, every transaction that overlaps the range
            // had ended.
            self.is_complete = entry.last_stable_offset >= self.offsets.end;
        }
    }

    /// Returns true if no later marker can belong to the list.
    pub fn is_complete(&self) -> bool {
        self.is_complete
    }

    /// Returns true if the list has no transaction.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// The producer id and the first offset of each transaction, by first offset.
    pub fn for_fetch(&self) -> Vec<(i64, Offset)> {
        let mut aborted: Vec<_> = self.entries.iter().map(|entry| (entry.producer_id, entry.first_offset)).collect();
        aborted.sort_unstable_by_key(|&(_, first_offset)| first_offset);
        aborted
    }
}
