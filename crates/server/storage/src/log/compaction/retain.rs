//! Decides which records of a batch compaction retains.

use std::cell::Cell;

use batch::{BatchView, DecompressionLimit, KeyedRecord, Retained, UnpackedRecords, walk_keys, write_emptied};
use types::{Offset, TimestampMs, canary};

use super::offset_map::{OffsetMap, Probe};
use super::transactions::SeenTransactions;
use crate::epochs::EpochStart;
use crate::error::StorageError;
use crate::producers::LastRecords;

/// The inputs that determine which records are retained.
pub(super) struct Rules<'a> {
    /// The last offset of each key in the dirty range, which is the part of the log that no run has cleaned yet. If the
    /// map fills up, it covers the range only up to its `latest` offset.
    pub map: &'a OffsetMap,
    /// By producer id: the offset of its last record, if it has one in its epoch, and that epoch.
    pub producers: &'a LastRecords,
    /// The log's leader epochs after its first. The first batch of each is retained, because a follower, or a start
    /// after a power failure, takes the epochs from the batches. If one began too late there, a former leader would
    /// keep its uncommitted records.
    pub later_epochs: &'a [EpochStart],
    /// The end of the run. The last batch before it is retained, so that the log does not end in a gap.
    pub first_uncleanable: Offset,
    pub now_ms: TimestampMs,
    /// `delete.retention.ms`: how long tombstones and markers are retained after they become removable.
    pub delete_retention_ms: i64,
    /// Tombstones and markers from this offset on are retained even after `delete.retention.ms`, because another
    /// replica or the object store may still have the records that they delete.
    pub keeps_from: Offset,
    /// The run has skipped an earlier segment for lack of disk space. That segment still has its old values, so later
    /// tombstones must not get a delete horizon yet.
    pub has_skipped: bool,
    /// The offset after the last tombstone or marker that has been removed.
    pub purged: Cell<Offset>,
    /// The offset of the last tombstone or marker that was retained because of `keeps_from`.
    pub last_kept: Cell<Option<Offset>>,
}

/// Buffers that are reused for each batch.
#[derive(Default)]
pub(super) struct Scratch {
    pub unpacked: UnpackedRecords,
    pub probes: Vec<Probe>,
    /// The rewritten batch, if it changed.
    pub output: Vec<u8>,
    /// For each of `probes`, whether its record is the last one with that key.
    last: Vec<bool>,
    retained: Retained,
}

/// The result of filtering a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kept {
    /// The batch is retained byte for byte.
    Untouched,
    /// The batch was rewritten with this number of records, which can be 0.
    Rewritten(i32),
    /// The batch is removed.
    Nothing,
}

impl Rules<'_> {
    /// Filters a batch. A rewritten batch is left in `scratch.output`. Call it in offset order, because `transactions`
    /// follows the batches to learn which transactions still have records.
    pub(super) fn apply(
        &self,
        batch: &BatchView<'_>,
        transactions: &mut SeenTransactions,
        scratch: &mut Scratch,
    ) -> Result<Kept, StorageError> {
        scratch.output.clear();
        // `discardable` is true for an aborted batch, and for a marker (the control batch that commits or aborts a
        // transaction) whose transaction has no batches left.
        let discardable = transactions.observe(batch)?;
        // The delete horizon is the time from which the batch's tombstones or marker may be removed (KIP-534).
        let horizon = batch.delete_horizon_ms();
        // A marker whose records are all removed is retained until its delete horizon, like a tombstone.
        let drops_all = match batch.is_control() {
            true => discardable && batch.count() > 0 && self.purges(batch.last_offset(), horizon),
            false => discardable,
        };
        // A batch keeps its header even if it loses all records, if a producer's state must be recoverable from it, if
        // it begins a leader epoch, or if it is the last one of the run.
        let is_needed = self.is_last_of_producer(batch)
            || self.later_epochs.binary_search_by_key(&batch.base_offset(), |epoch| epoch.start_offset).is_ok()
            || batch.next_offset() == self.first_uncleanable;
        if drops_all || batch.count() == 0 {
            return self.empty(batch, is_needed, &mut scratch.output);
        }

        // Decompress the records, and select those that stay.
        let Scratch { unpacked, probes, output, last, retained } = scratch;
        let records = unpacked.of(batch, DecompressionLimit::for_stored(batch.bytes().len()))?;
        // This is a bitmap of the offsets for which the map has seen a later record with the same key.
        let superseded = self.map.superseded();
        if batch.is_control() {
            // The marker stays, or the batch would have been emptied above.
            retained.filter(batch, records, |_| true)?;
        } else if superseded.covers(batch.base_offset()) && superseded.covers(batch.last_offset()) {
            // The bitmap of superseded offsets covers the whole batch, so no key needs to be hashed.
            retained.filter(batch, records, |record| {
                self.keeps(record, record.key.is_some() && !superseded.contains(record.offset), horizon)
            })?;
        } else {
            // A probe is a key's hash with its record's offset. All are looked up at once, and `last` gets one result
            // for each record that has a key.
            probes.clear();
            walk_keys(batch, records, |record, _| {
                probes.extend(record.key.map(|key| self.map.probe(key, record.offset)));
            })?;
            self.map.are_last(probes, last);
            let mut last = last.iter().copied();
            retained.filter(batch, records, |record| {
                let is_last = record.key.is_some() && last.next().unwrap_or(true);
                self.keeps(record, is_last, horizon)
            })?;
        }

        if retained.kept == 0 {
            return self.empty(batch, is_needed, output);
        }
        // A tombstone may start to expire only once this run removes the values that it deletes. Beyond the end of a
        // full offset map, those values are still readable.
        let has_applied_tombstones = retained.has_tombstones && batch.last_offset() <= self.map.latest();
        let is_expirable = has_applied_tombstones || (discardable && batch.is_control());
        let sets_horizon = horizon.is_none() && is_expirable && !self.has_skipped;
        if retained.dropped == 0 && !sets_horizon {
            return Ok(Kept::Untouched);
        }

        let new_horizon = sets_horizon.then(|| self.now_ms.saturating_add(self.delete_retention_ms));
        retained.write(batch, records, new_horizon, output)?;
        Ok(Kept::Rewritten(retained.kept))
    }

    /// Handles a batch that loses all its records: removes it, or writes only its header to `output` if `is_needed`.
    fn empty(&self, batch: &BatchView<'_>, is_needed: bool, output: &mut Vec<u8>) -> Result<Kept, StorageError> {
        if !is_needed {
            return Ok(Kept::Nothing);
        }
        write_emptied(batch, output)?;
        Ok(Kept::Rewritten(0))
    }

    /// Returns true if this batch carries the last sequence number or the epoch of an active producer.
    fn is_last_of_producer(&self, batch: &BatchView<'_>) -> bool {
        batch.has_producer_id()
            && match self.producers.get(&batch.producer_id()) {
                Some((Some(last_offset), _)) => batch.last_offset() == *last_offset,
                // The producer has written no records in its epoch, so only a marker records that epoch.
                Some((None, epoch)) => batch.is_control() && batch.producer_epoch() == *epoch,
                None => false,
            }
    }

    /// Returns true if the record stays. `is_last` means that no later record has its key. A record without a key is
    /// invalid in a compacted log and could never be superseded, so `is_last` is false for it.
    fn keeps(&self, record: &KeyedRecord<'_>, is_last: bool, horizon: Option<TimestampMs>) -> bool {
        // A canary is a deliberate bug that only tests enable.
        let is_last = is_last && !canary::planted("compaction-drops-last-value");
        let horizon = if canary::planted("tombstone-gone-early") { Some(TimestampMs::MIN) } else { horizon };
        // The map knows nothing about records beyond its end. Of the others, the last one of each key stays, unless it
        // is an expired tombstone.
        record.offset > self.map.latest() || (is_last && (record.has_value || !self.purges(record.offset, horizon)))
    }

    /// Returns true if the tombstone or marker at this offset is removed. If its delete horizon has passed, records the
    /// decision in `purged` or `last_kept`.
    fn purges(&self, offset: Offset, horizon: Option<TimestampMs>) -> bool {
        if horizon.is_none_or(|horizon| self.now_ms < horizon) {
            return false;
        }
        if offset < self.keeps_from {
            self.purged.set(offset + 1);
        } else {
            self.last_kept.set(Some(offset));
        }
        offset < self.keeps_from
    }
}
