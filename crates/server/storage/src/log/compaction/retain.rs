//! Decides which records of a batch compaction retains.

use std::cell::Cell;

use batch::{BatchView, DecompressionLimit, KeyedRecord, Retained, UnpackedRecords, walk_keys, write_emptied};
use types::{Offset, TimestampMs, canary};

use super::offset_map::{OffsetMap, Probe};
use super::transactions::SeenTransactions;
use crate::error::StorageError;
use crate::producers::LastRecords;

/// The inputs that determine which records are retained.
pub(super) struct Rules<'a> {
    pub map: &'a OffsetMap,
    pub producers: &'a LastRecords,
    /// The end of the run. The last batch before it is retained, so that the log does not end in a gap.
    pub first_uncleanable: Offset,
    pub now_ms: TimestampMs,
    /// `delete.retention.ms`: how long tombstones and markers are retained after they become removable.
    pub delete_retention_ms: i64,
    /// Tombstones and markers from this offset on are retained even after `delete.retention.ms`.
    pub keeps_from: Offset,
    /// An earlier segment still has its old values, so later tombstones must not get a delete horizon yet.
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
    /// Filters a batch. A rewritten batch is left in `scratch.output`.
    pub(super) fn apply(
        &self,
        batch: &BatchView<'_>,
        transactions: &mut SeenTransactions,
        scratch: &mut Scratch,
    ) -> Result<Kept, StorageError> {
        scratch.output.clear();
        let discardable = transactions.observe(batch)?;
        let horizon = batch.delete_horizon_ms();
        // A marker whose records are all removed is retained until its delete horizon, like a tombstone.
        let drops_all = match batch.is_control() {
            true => discardable && batch.count() > 0 && self.purges(batch.last_offset(), horizon),
            false => discardable,
        };
        let is_needed = self.is_last_of_producer(batch) || batch.next_offset() == self.first_uncleanable;
        if drops_all || batch.count() == 0 {
            return self.empty(batch, is_needed, &mut scratch.output);
        }

        let Scratch { unpacked, probes, output, last, retained } = scratch;
        let records = unpacked.of(batch, DecompressionLimit::for_stored(batch.bytes().len()))?;
        let superseded = self.map.superseded();
        if batch.is_control() {
            retained.filter(batch, records, |_| true)?;
        } else if superseded.covers(batch.base_offset()) && superseded.covers(batch.last_offset()) {
            retained.filter(batch, records, |record| {
                self.keeps(record, record.key.is_some() && !superseded.contains(record.offset), horizon)
            })?;
        } else {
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
        // Beyond the end of a full offset map, the values that a tombstone deletes are still readable.
        let has_deleted = retained.has_tombstones && batch.last_offset() <= self.map.latest();
        let is_expirable = has_deleted || (discardable && batch.is_control());
        let sets_horizon = horizon.is_none() && is_expirable && !self.has_skipped;
        if retained.dropped == 0 && !sets_horizon {
            return Ok(Kept::Untouched);
        }

        let horizon = sets_horizon.then(|| self.now_ms.saturating_add(self.delete_retention_ms));
        retained.write(batch, records, horizon, output)?;
        Ok(Kept::Rewritten(retained.kept))
    }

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
                Some((None, epoch)) => batch.is_control() && batch.producer_epoch() == *epoch,
                None => false,
            }
    }

    /// A record without a key is invalid in a compacted log and could never be superseded, so `is_last` is false for
    /// it.
    fn keeps(&self, record: &KeyedRecord<'_>, is_last: bool, horizon: Option<TimestampMs>) -> bool {
        let is_last = is_last && !canary::planted("compaction-drops-last-value");
        let horizon = if canary::planted("tombstone-gone-early") { Some(TimestampMs::MIN) } else { horizon };
        record.offset > self.map.latest() || (is_last && (record.has_value || !self.purges(record.offset, horizon)))
    }

    /// Decides whether the tombstone or marker at this offset is removed, and records the decision.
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
