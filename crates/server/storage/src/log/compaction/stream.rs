//! Compaction of batches that the caller reads and writes, such as those of remote segments. It uses the same offset
//! map and rules as local compaction.

use std::ops::Range;

use batch::{BatchView, Batches};
use types::{Offset, TimestampMs};

use super::super::Log;
use super::clean::{CleanerOptions, map_keys, upgrade};
use super::offset_map::OffsetMap;
use super::retain::{Kept, Rules, Scratch};
use super::transactions::SeenTransactions;
use crate::error::StorageError;
use crate::producers::LastRecords;
use crate::remote_index::AbortedList;

/// One compaction run. It first builds its offset map from the dirty batches, and then filters all batches from the log
/// start on.
pub struct StreamCleaner {
    /// The last offset of each key in `dirty`.
    map: OffsetMap,
    /// The offsets that no run has cleaned yet.
    dirty: Range<Offset>,
    is_full: bool,
    /// The transaction state of the first pass, which keeps aborted records out of the map.
    mapped: SeenTransactions,
    /// The last record of each producer. Its batch is retained, because it carries the producer's sequence number.
    producers: LastRecords,
    now_ms: TimestampMs,
    delete_retention_ms: i64,
    keeps_from: Offset,
}

/// The progress of filtering. Filtering again from a clone gives the same result.
#[derive(Clone, Debug)]
pub struct CleanerPosition(SeenTransactions);

impl CleanerPosition {
    /// The transaction index of the batches that were kept since the last call.
    pub fn take_aborted(&mut self) -> AbortedList {
        let mut list = AbortedList::default();
        list.entries = self.0.take_retained();
        list
    }
}

impl Log {
    /// Starts a run. `aborted` covers the log from its start to the end of the dirty offsets. Tombstones and markers
    /// from `keeps_from` on are retained.
    pub fn stream_cleaner(
        &self,
        dirty: Range<Offset>,
        aborted: AbortedList,
        keeps_from: Offset,
        options: &CleanerOptions,
    ) -> Result<(StreamCleaner, CleanerPosition), StorageError> {
        let in_dirty = aborted.entries.iter().copied().filter(|entry| entry.last_offset >= dirty.start);
        let cleaner = StreamCleaner {
            // The random bytes are the key of the map's hash function.
            map: OffsetMap::new(runtime::random_bytes(), options.dedupe_bytes, options.load_factor, dirty.clone()),
            is_full: false,
            mapped: SeenTransactions::new(in_dirty.collect()),
            producers: self.with_writer(|open| Ok(open.producers.last_records()))?,
            now_ms: self.clock.now_ms(),
            delete_retention_ms: self.options.load().delete_retention_ms,
            // A tombstone in the dirty range must not be removed in the same run as the value that it deletes.
            keeps_from: keeps_from.min(dirty.start),
            dirty,
        };
        Ok((cleaner, CleanerPosition(SeenTransactions::new(aborted.entries))))
    }
}

impl StreamCleaner {
    /// Adds the next dirty batches to the offset map. The caller must have validated them. Returns false once the map
    /// is full.
    pub fn map(&mut self, batches: &[u8]) -> Result<bool, StorageError> {
        let mut scratch = Scratch::default();
        for batch in Batches::stored(batches) {
            // `map_keys` returns false when the map is full. Later batches are then ignored.
            self.is_full =
                self.is_full || !map_keys(batch?, self.dirty.start, &mut self.map, &mut self.mapped, &mut scratch)?;
        }
        Ok(!self.is_full)
    }

    /// Call this after the last dirty batch. Returns the offset up to which the run cleans.
    pub fn finish_map(&mut self) -> Offset {
        // The map also covers any gap between the last batch and the end of the dirty range.
        if !self.is_full {
            self.map.covers(self.dirty.end - 1);
        }
        self.map.latest() + 1
    }

    /// Returns the retained part of the next batches, which the caller passes in the order of their offsets. `position`
    /// carries the state of their transactions from call to call. The batch that ends at `segment_end` is always
    /// retained, if necessary as an empty batch, so that the segment does not end in a gap.
    pub fn filter(
        &self,
        batches: &[u8],
        segment_end: Offset,
        position: &mut CleanerPosition,
    ) -> Result<Vec<u8>, StorageError> {
        // `Rules` uses `first_uncleanable` to recognize that last batch. Tombstones and markers from `keeps_from` on
        // are retained, whatever their age. `has_skipped` would mean that an earlier segment was left uncleaned, which
        // does not happen here. `purged` and `last_kept` are outputs that only local compaction reads.
        let rules = Rules {
            map: &self.map,
            producers: &self.producers,
            // A remote segment's metadata has its epochs.
            later_epochs: &[],
            first_uncleanable: segment_end,
            now_ms: self.now_ms,
            delete_retention_ms: self.delete_retention_ms,
            keeps_from: self.keeps_from,
            has_skipped: false,
            purged: 0.into(),
            last_kept: None.into(),
        };
        // These are reusable buffers. `apply` leaves a rewritten batch in `scratch.output`.
        let mut scratch = Scratch::default();
        let mut output = Vec::new();
        for batch in Batches::stored(batches) {
            let batch = batch?;
            // A message of format 0 or 1 is filtered as a batch of format 2. If nothing changes, its original bytes are
            // kept.
            let upgraded = upgrade(&batch)?;
            let current = upgraded.as_deref().map_or(Ok(batch), BatchView::parse)?;
            match rules.apply(&current, &mut position.0, &mut scratch)? {
                Kept::Untouched => output.extend_from_slice(batch.bytes()),
                Kept::Rewritten(_) => output.extend_from_slice(&scratch.output),
                Kept::Nothing => {}
            }
        }
        Ok(output)
    }
}
