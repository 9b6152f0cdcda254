//! The state of one producer.

use batch::{EndTransactionMarker, Header, NO_PRODUCER_EPOCH, NO_SEQUENCE};
use types::{NO_OFFSET, NO_TIMESTAMP, Offset, TimestampMs, canary};

use super::{Applied, CompletedTransaction};
use crate::error::StorageError;
use crate::format::producer_snapshot::SnapshotEntry;
use crate::log::Origin;

/// The number of batches kept for duplicate detection. It equals a producer's maximum number of in-flight batches.
const RETAINED_BATCHES: usize = 5;

/// A batch that is in the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LastBatch {
    pub last_sequence: i32,
    pub last_offset: Offset,
    pub offset_delta: i32,
    pub timestamp: TimestampMs,
}

impl LastBatch {
    pub(crate) fn first_offset(&self) -> Offset {
        self.last_offset - i64::from(self.offset_delta)
    }

    fn first_sequence(&self) -> i32 {
        let first = i64::from(self.last_sequence) - i64::from(self.offset_delta);
        // A negative value means that the sequence number wrapped around inside the batch.
        if first < 0 { (first + i64::from(i32::MAX) + 1) as i32 } else { first as i32 }
    }
}

/// The state of one producer. The default is an unknown producer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ProducerEntry {
    /// The producer epoch, which fences older instances of the producer.
    pub epoch: i16,
    pub coordinator_epoch: i32,
    pub last_timestamp: TimestampMs,
    /// The first offset of its open transaction.
    pub transaction_start: Option<Offset>,
    /// The offset of its last write. The producer that has been idle longest has the lowest.
    pub last_use: Offset,
    /// The time of the first expiration check since its last write.
    idle_since: Option<TimestampMs>,
    /// The last batches of this epoch, oldest first. Only the first `count` are valid.
    batches: [LastBatch; RETAINED_BATCHES],
    count: u8,
}

impl Default for ProducerEntry {
    fn default() -> ProducerEntry {
        ProducerEntry {
            epoch: NO_PRODUCER_EPOCH,
            coordinator_epoch: -1,
            last_timestamp: NO_TIMESTAMP,
            transaction_start: None,
            last_use: NO_OFFSET,
            idle_since: None,
            batches: [LastBatch::default(); RETAINED_BATCHES],
            count: 0,
        }
    }
}

impl ProducerEntry {
    /// Applies the next of this producer's entries in a snapshot.
    pub(super) fn load(&mut self, entry: &SnapshotEntry) {
        self.enter_epoch(entry.epoch);
        self.coordinator_epoch = entry.coordinator_epoch;
        self.last_timestamp = entry.timestamp;
        // A snapshot stores a negative offset for a producer without an open transaction, or without a batch.
        self.transaction_start = Some(entry.transaction_first_offset).filter(|&offset| offset >= 0);
        self.last_use = entry.last_offset;
        if entry.last_offset >= 0 {
            self.push_batch(LastBatch {
                last_sequence: entry.last_sequence,
                last_offset: entry.last_offset,
                offset_delta: entry.offset_delta,
                timestamp: entry.timestamp,
            });
        }
    }

    /// An entry for each retained batch, oldest first, or a single one without a batch.
    pub(super) fn to_snapshot(&self, producer_id: i64) -> impl Iterator<Item = SnapshotEntry> {
        let entry = move |batch: Option<&LastBatch>, timestamp| SnapshotEntry {
            producer_id,
            epoch: self.epoch,
            last_sequence: batch.map_or(NO_SEQUENCE, |batch| batch.last_sequence),
            last_offset: batch.map_or(NO_OFFSET, |batch| batch.last_offset),
            offset_delta: batch.map_or(0, |batch| batch.offset_delta),
            timestamp,
            coordinator_epoch: self.coordinator_epoch,
            transaction_first_offset: self.transaction_start.unwrap_or(NO_OFFSET),
        };
        let (last, earlier) = self.batches().split_last().unzip();
        // Kafka skips each entry whose timestamp has expired, so an earlier one must not outlast the last.
        let earlier = earlier.into_iter().flatten();
        let earlier = earlier.map(move |batch| entry(Some(batch), batch.timestamp.min(self.last_timestamp)));
        earlier.chain([entry(last, self.last_timestamp)])
    }

    pub(crate) fn batches(&self) -> &[LastBatch] {
        &self.batches[..usize::from(self.count)]
    }

    /// The last sequence number, or -1 if no batch of this epoch is known.
    pub(crate) fn last_sequence(&self) -> i32 {
        self.batches().last().map_or(NO_SEQUENCE, |batch| batch.last_sequence)
    }

    /// Returns true if the producer has no open transaction and has been idle since `expired_before`. Record timestamps
    /// are ignored, because they can be arbitrarily old. For a producer loaded from disk, the idle time starts at the
    /// first check.
    pub(super) fn has_expired(&mut self, now: TimestampMs, expired_before: TimestampMs) -> bool {
        let idle_since = *self.idle_since.get_or_insert(now);
        self.transaction_start.is_none() && idle_since <= expired_before
    }

    fn record_use(&mut self, offset: Offset) {
        self.last_use = offset;
        self.idle_since = None;
    }

    /// The retained batch with the same epoch and sequence numbers, of which `batch` is a retry.
    pub(crate) fn duplicate(&self, batch: &Header) -> Option<LastBatch> {
        if batch.producer_epoch() != self.epoch {
            return None;
        }
        let first = batch.base_sequence();
        let last = batch.last_sequence();
        self.batches().iter().find(|known| known.first_sequence() == first && known.last_sequence == last).copied()
    }

    /// Retains a batch, and drops the oldest one if there is no space.
    fn push_batch(&mut self, batch: LastBatch) {
        // A canary is a deliberate bug that only tests enable.
        let retained = if canary::planted("dedup-window-of-four") { RETAINED_BATCHES - 1 } else { RETAINED_BATCHES };
        if usize::from(self.count) == retained {
            self.batches.rotate_left(1);
            self.count -= 1;
        }
        self.batches[usize::from(self.count)] = batch;
        self.count += 1;
    }

    /// Sets the producer epoch. Sequence numbers restart with each epoch, so a change forgets the retained batches.
    pub(super) fn enter_epoch(&mut self, epoch: i16) {
        if self.epoch != epoch {
            self.epoch = epoch;
            self.count = 0;
        }
    }

    /// Records a batch for duplicate detection, at the offsets in its header.
    pub(crate) fn record_batch(&mut self, batch: &Header) {
        self.enter_epoch(batch.producer_epoch());
        self.push_batch(LastBatch {
            last_sequence: batch.last_sequence(),
            last_offset: batch.last_offset(),
            offset_delta: batch.last_offset_delta(),
            timestamp: batch.max_timestamp(),
        });
    }

    /// Applies a validated batch, at the offsets in its header.
    /// Returns whether it starts a transaction. A batch that is not transactional is rejected while one is open.
    pub(super) fn append(&mut self, producer_id: i64, batch: &Header, origin: Origin) -> Result<Applied, StorageError> {
        // A replica must accept whatever its leader has appended.
        if self.transaction_start.is_some() && !batch.is_transactional() && origin != Origin::Replication {
            let reason = "a batch outside of the producer's open transaction";
            return Err(StorageError::InvalidTxnState { producer_id, reason });
        }
        self.record_batch(batch);
        self.last_timestamp = batch.max_timestamp();
        self.record_use(batch.last_offset());
        if self.transaction_start.is_none() && batch.is_transactional() {
            self.transaction_start = Some(batch.base_offset());
            return Ok(Applied::Started);
        }
        Ok(Applied::Plain)
    }

    /// Applies a validated COMMIT or ABORT marker, which is the only record of `batch`. Returns the transaction that it
    /// ends, or `Plain` if none is open: such a marker has no effect on readers.
    pub(super) fn end_transaction(
        &mut self,
        producer_id: i64,
        batch: &Header,
        marker: &EndTransactionMarker,
        timestamp: TimestampMs,
    ) -> Applied {
        // A marker can have a higher epoch than the producer's batches, which fences that instance of the producer.
        self.enter_epoch(batch.producer_epoch());
        self.coordinator_epoch = marker.coordinator_epoch;
        self.last_timestamp = timestamp;
        self.record_use(batch.last_offset());
        match self.transaction_start.take() {
            None => Applied::Plain,
            Some(first_offset) => Applied::Completed(CompletedTransaction {
                producer_id,
                first_offset,
                last_offset: batch.base_offset(),
                aborted: !marker.committed,
            }),
        }
    }
}
