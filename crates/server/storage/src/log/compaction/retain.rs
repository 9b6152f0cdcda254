//! What stays of a batch.

use std::cell::Cell;

use batch::{BatchView, DecompressionLimit, KeyedRecord, Retained, UnpackedRecords, walk_keys, write_emptied};
use types::{Offset, TimestampMs, canary};

use super::offset_map::{OffsetMap, Probe};
use super::transactions::SeenTransactions;
use crate::error::StorageError;
use crate::producers::LastRecords;

/// Everything that a decision about a batch depends on.
pub(super) struct Rules<'a> {
    pub map: &'a OffsetMap,
    pub producers: &'a LastRecords,
    /// Where the run ends: the last batch before it stays, so that the log's gap has an end.
    pub first_uncleanable: Offset,
    pub now_ms: TimestampMs,
    /// `delete.retention.ms`: how long tombstones and markers stay once nothing else holds them.
    pub delete_retention_ms: i64,
    /// Tombstones and markers from this offset on stay even after that time.
    pub keeps_from: Offset,
    /// An earlier segment has kept its old values, so the time of later tombstones must not start yet.
    pub has_skipped: bool,
    /// The offset after the last tombstone or marker that has been removed.
    pub purged: Cell<Offset>,
    /// The last one that stayed because of `keeps_from`.
    pub last_kept: Cell<Option<Offset>>,
}

/// Memory that batches use one after the other.
#[derive(Default)]
pub(super) struct Scratch {
    pub unpacked: UnpackedRecords,
    pub probes: Vec<Probe>,
    /// What stays of a batch, where that is not all.
    pub output: Vec<u8>,
    last: Vec<bool>,
    retained: Retained,
}

/// What was done with a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kept {
    /// It stays as it is, byte for byte.
    Untouched,
    /// It was written anew with so many records, perhaps none.
    Rewritten(i32),
    /// It is gone.
    Nothing,
}

impl Rules<'_> {
    /// Decides about a batch. What stays of it is in the scratch's output, where that is not all.
    pub(super) fn apply(
        &self,
        batch: &BatchView<'_>,
        transactions: &mut SeenTransactions,
        scratch: &mut Scratch,
    ) -> Result<Kept, StorageError> {
        scratch.output.clear();
        let discardable = transactions.meet(batch)?;
        let horizon = batch.delete_horizon_ms();
        // A marker whose transaction is gone waits for its horizon, as a tombstone does.
        let drops_all = match batch.is_control() {
            true => discardable && batch.count() > 0 && self.purges(batch.last_offset(), horizon),
            false => discardable,
        };
        let is_needed = self.ends_a_producer(batch) || batch.next_offset() == self.first_uncleanable;
        if drops_all || batch.count() == 0 {
            return self.empty(batch, is_needed, &mut scratch.output);
        }
        let Scratch { unpacked, probes, output, last, retained } = scratch;
        let records = unpacked.of(batch, DecompressionLimit::for_stored(batch.bytes().len()))?;
        let superseded = self.map.superseded();
        if batch.is_control() {
            retained.filter(batch, records, |_| true)?;
        } else if superseded.knows(batch.base_offset()) && superseded.knows(batch.last_offset()) {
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
        // Behind the end of a full table, what a tombstone deletes is still there to be read.
        let has_deleted = retained.has_tombstones && batch.last_offset() <= self.map.latest();
        let is_spent = has_deleted || (discardable && batch.is_control());
        let sets_horizon = horizon.is_none() && is_spent && !self.has_skipped;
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

    /// Does the numbering or the epoch of a producer hang on this batch?
    fn ends_a_producer(&self, batch: &BatchView<'_>) -> bool {
        batch.has_producer_id()
            && match self.producers.get(&batch.producer_id()) {
                Some((Some(last_offset), _)) => batch.last_offset() == *last_offset,
                Some((None, epoch)) => batch.is_control() && batch.producer_epoch() == *epoch,
                None => false,
            }
    }

    /// A record without a key should not be in a compacted log, and nothing could ever replace it: it is never the last.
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
