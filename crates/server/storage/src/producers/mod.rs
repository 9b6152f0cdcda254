//! The producer state of a log: the last batches and the open transaction of each idempotent producer.
//!
//! A producer's batches carry its id, its epoch and consecutive sequence numbers. The last five batches are kept, so a
//! duplicate gets its original offsets in the response (`entry`). A batch with a sequence gap or an older epoch is
//! rejected (`sequence`). The state is rebuilt from the log, starting at a snapshot file.

mod entry;
mod sequence;

use std::collections::BTreeSet;

use batch::{EndTransactionMarker, Header};
use foldhash::{HashMap, HashMapExt};
use types::{Offset, SharedSort, TimestampMs};

pub(crate) use entry::{LastBatch, ProducerEntry};

use crate::error::StorageError;
use crate::format::producer_snapshot::{self, SnapshotEntry};
use crate::log::Origin;

/// A transaction marker with this producer id makes a log clear its producer state. The marker follows records that
/// were mirrored from another cluster, because this cluster may assign the same producer ids again. To Apache Kafka it
/// is an ordinary abort marker.
pub const RESET_PRODUCER_ID: i64 = i64::MAX;

/// Returns true if this is the marker of [`RESET_PRODUCER_ID`].
pub(crate) fn is_reset(batch: &Header) -> bool {
    batch.producer_id() == RESET_PRODUCER_ID && batch.is_control()
}

/// Proof that the transaction coordinator was asked whether a producer's transaction includes this partition. It is
/// valid only for the first batch of that transaction (KIP-890).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VerificationGuard(u64);

/// By producer id: the offset of its last record (`None` if it has no batch in its epoch), and its epoch.
pub(crate) type LastRecords = HashMap<i64, (Option<Offset>, i16)>;

/// A producer as DescribeProducers shows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ActiveProducer {
    /// The producer.
    pub producer_id: i64,
    /// Its epoch.
    pub epoch: i16,
    /// The sequence number of its last record, or -1 if unknown.
    pub last_sequence: i32,
    /// When it last wrote.
    pub last_timestamp: TimestampMs,
    /// The epoch of the coordinator that ended its last transaction, or -1 if unknown.
    pub coordinator_epoch: i32,
    /// First offset of its open transaction.
    pub transaction_start: Option<Offset>,
}

/// A transaction that a marker ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CompletedTransaction {
    pub producer_id: i64,
    pub first_offset: Offset,
    pub last_offset: Offset,
    pub aborted: bool,
}

/// The effect of a batch on its producer's transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Applied {
    /// The batch neither starts nor ends a transaction.
    Plain,
    /// The batch starts a transaction.
    Started,
    /// The batch ends a transaction.
    Completed(CompletedTransaction),
}

/// A transaction that awaits verification by the coordinator.
#[derive(Clone, Copy, Debug)]
struct Verification {
    guard: VerificationGuard,
    /// The lowest first sequence number among the batches that wait for this verification.
    lowest_sequence: i32,
    epoch: i16,
    /// The producer gets a new epoch with each transaction (transaction version 2).
    supports_epoch_bump: bool,
    since: TimestampMs,
}

/// Undoes [`Producers::apply`] if the write of the batch fails.
#[derive(Debug)]
pub(crate) struct Undo {
    producer_id: i64,
    before: Option<ProducerEntry>,
}

/// The producers of one log, as of [`Producers::end`].
#[derive(Debug)]
pub(crate) struct Producers {
    entries: HashMap<i64, ProducerEntry>,
    /// The first offset and the producer of each open transaction in `entries`.
    open: BTreeSet<(Offset, i64)>,
    verifications: HashMap<i64, Verification>,
    next_guard: u64,
    /// The offset after the last applied batch.
    end: Offset,
    /// Offsets of the snapshot files.
    pub(crate) snapshots: BTreeSet<Offset>,
    /// The maximum number of producers, and also of pending verifications.
    limit: usize,
}

impl Producers {
    pub(crate) fn new(end: Offset, limit: usize) -> Producers {
        Producers {
            entries: HashMap::new(),
            open: BTreeSet::new(),
            verifications: HashMap::new(),
            next_guard: 1,
            end,
            snapshots: BTreeSet::new(),
            limit: limit.max(1),
        }
    }

    /// The producers in a snapshot that was taken at this offset.
    pub(crate) fn from_snapshot(content: &[u8], end: Offset, limit: usize) -> Result<Producers, String> {
        let mut producers = Producers::new(end, limit);
        for entry in producer_snapshot::decode(content)? {
            producers.entries.entry(entry.producer_id).or_default().load(&entry);
        }
        producers.open =
            producers.entries.iter().filter_map(|(&id, entry)| Some((entry.transaction_start?, id))).collect();
        Ok(producers)
    }

    /// A snapshot file's content.
    pub(crate) fn to_snapshot(&self) -> Vec<u8> {
        let mut entries: Vec<SnapshotEntry> =
            self.entries.iter().flat_map(|(&producer_id, entry)| entry.to_snapshot(producer_id)).collect();
        // The sort is stable, so each producer's entries keep their order.
        entries.shared_sort_by_key(|entry| entry.producer_id);
        producer_snapshot::encode(entries.into_iter())
    }

    /// The number of producers.
    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns true if one more producer would evict idle ones.
    pub(crate) fn is_full(&self) -> bool {
        self.entries.len() >= self.limit
    }

    /// Returns true if this producer has an entry or a pending verification.
    pub(crate) fn contains(&self, producer_id: i64) -> bool {
        self.entries.contains_key(&producer_id) || self.verifications.contains_key(&producer_id)
    }

    /// Returns true if a transaction awaits verification. Snapshots do not store that state.
    pub(crate) fn is_verifying(&self) -> bool {
        !self.verifications.is_empty()
    }

    /// The approximate memory usage in bytes.
    pub(crate) fn bytes(&self) -> usize {
        table_bytes(&self.entries) + table_bytes(&self.verifications)
    }

    pub(crate) fn end(&self) -> Offset {
        self.end
    }

    pub(crate) fn set_end(&mut self, end: Offset) {
        self.end = end;
    }

    /// Returns the batch in the log that has the same sequence numbers, if any.
    pub(crate) fn duplicate(&self, batch: &Header) -> Option<LastBatch> {
        self.entries.get(&batch.producer_id())?.duplicate(batch)
    }

    /// First offsets of the open transactions, with their producers, in ascending order.
    pub(crate) fn open_transactions(&self) -> impl Iterator<Item = (Offset, i64)> {
        self.open.iter().copied()
    }

    /// Keeps `open` current when a producer's `transaction_start` changes.
    fn move_transaction_start(&mut self, producer_id: i64, from: Option<Offset>, to: Option<Offset>) {
        if from == to {
            return;
        }
        if let Some(from) = from {
            self.open.remove(&(from, producer_id));
        }
        self.open.extend(to.map(|to| (to, producer_id)));
    }

    /// The last stable offset once this transaction has ended, based only on the producer state.
    /// The caller has already applied its marker, so `open` has only the other transactions.
    pub(crate) fn last_stable_after(&self, completed: &CompletedTransaction) -> Offset {
        self.open.first().map_or(completed.last_offset + 1, |(offset, _)| *offset)
    }

    /// Returns true if the producer has an open transaction in this epoch.
    pub(crate) fn has_open_transaction(&self, producer_id: i64, epoch: i16) -> bool {
        self.entries.get(&producer_id).is_some_and(|entry| entry.epoch == epoch && entry.transaction_start.is_some())
    }

    /// Checks that a transactional batch belongs to a transaction that the coordinator knows of.
    pub(crate) fn check_verified(&self, batch: &Header, guard: Option<VerificationGuard>) -> Result<(), StorageError> {
        let producer_id = batch.producer_id();
        // Only the first batch of a transaction needs verification.
        if !batch.is_transactional()
            || batch.is_control()
            || self.has_open_transaction(producer_id, batch.producer_epoch())
        {
            return Ok(());
        }
        // An older epoch gets the more specific error, although its guard is invalid too (KAFKA-19690).
        if let Some(entry) = self.entries.get(&producer_id)
            && batch.producer_epoch() < entry.epoch
        {
            let epoch = batch.producer_epoch();
            let current = entry.epoch;
            return Err(StorageError::InvalidProducerEpoch { producer_id, epoch, current });
        }
        let expected = self.verifications.get(&producer_id).map(|verification| verification.guard);
        if expected.is_some() && expected == guard {
            return Ok(());
        }
        let reason = "the batch is not part of an ongoing transaction";
        Err(StorageError::InvalidTxnState { producer_id, reason })
    }

    /// Starts verifying a producer's transaction. Returns `None` if it is already open in this log.
    pub(crate) fn begin_verification(
        &mut self,
        producer_id: i64,
        epoch: i16,
        sequence: i32,
        supports_epoch_bump: bool,
        now: TimestampMs,
    ) -> Option<VerificationGuard> {
        if self.has_open_transaction(producer_id, epoch) {
            return None;
        }
        if self.verifications.len() >= self.limit && !self.verifications.contains_key(&producer_id) {
            self.evict_oldest_verifications();
        }

        // All batches that wait for one verification share its guard.
        let next_guard = &mut self.next_guard;
        let verification = self.verifications.entry(producer_id).or_insert_with(|| {
            *next_guard += 1;
            let guard = VerificationGuard(*next_guard);
            Verification { guard, lowest_sequence: sequence, epoch, supports_epoch_bump, since: now }
        });
        // Track the earliest waiting batch of the newest epoch, so that a later one is not appended ahead of it.
        if epoch > verification.epoch {
            verification.epoch = epoch;
            verification.lowest_sequence = sequence;
        } else if epoch == verification.epoch {
            verification.lowest_sequence = verification.lowest_sequence.min(sequence);
        }
        Some(verification.guard)
    }

    /// Validates a batch that is about to be appended at its offsets, and applies it to its producer's entry. It does
    /// not move `end`. If the write fails, the caller passes the returned `Undo` to `undo`.
    ///
    /// `marker` is the batch's transaction marker with its timestamp, if it has one. `origin` decides what is checked:
    /// everything for a client's batch, and no sequence numbers for a coordinator's or a replicated one.
    pub(crate) fn apply(
        &mut self,
        batch: &Header,
        marker: Option<(EndTransactionMarker, TimestampMs)>,
        origin: Origin,
    ) -> Result<(Applied, Undo), StorageError> {
        let producer_id = batch.producer_id();
        if is_reset(batch) {
            // Forget all producers without an open transaction. A failed write does not undo this: no producer can
            // write before the marker is in the log.
            self.entries.retain(|_, entry| entry.transaction_start.is_some());
            // The reset marker creates no entry of its own. If its id has an open transaction, it also ends that below,
            // like any marker.
            if !self.entries.contains_key(&producer_id) {
                return Ok((Applied::Plain, Undo { producer_id, before: None }));
            }
        }

        let slot = self.entries.get_mut(&producer_id);
        // Change a copy, so that a rejected batch leaves the state as it was.
        let mut entry = slot.as_deref().cloned().unwrap_or_default();
        let applied = match marker {
            Some((marker, timestamp)) => {
                sequence::check_marker(&entry, batch, &marker, origin)?;
                entry.end_transaction(producer_id, batch, &marker, timestamp)
            }
            // Compaction has removed the marker from this control batch. The empty batch still shows the producer's
            // epoch, and starts no transaction. `last_use` orders the producers for `evict_idle`.
            None if batch.is_control() => {
                entry.enter_epoch(entry.epoch.max(batch.producer_epoch()));
                entry.last_timestamp = entry.last_timestamp.max(batch.max_timestamp());
                entry.last_use = batch.last_offset();
                Applied::Plain
            }
            None => {
                // A pending verification knows the sequence number of the earliest waiting batch, which must come
                // first.
                let verification = self.verifications.get(&producer_id);
                sequence::check_batch(&entry, verification, batch, origin)?;
                entry.append(producer_id, batch, origin)?
            }
        };

        let transaction_start = entry.transaction_start;
        let before = match slot {
            Some(slot) => Some(std::mem::replace(slot, entry)),
            None => {
                if self.entries.len() >= self.limit {
                    self.evict_idle();
                }
                self.entries.insert(producer_id, entry)
            }
        };
        self.move_transaction_start(
            producer_id,
            before.as_ref().and_then(|before| before.transaction_start),
            transaction_start,
        );
        // A `VerificationGuard` is valid only for the first batch of a transaction.
        if batch.is_transactional() {
            self.verifications.remove(&producer_id);
        }
        Ok((applied, Undo { producer_id, before }))
    }

    /// Records only the producer epoch of a batch, when nothing else is known about its transaction.
    pub(crate) fn record_epoch(&mut self, batch: &Header) {
        let entry = self.entries.entry(batch.producer_id()).or_default();
        if batch.producer_epoch() > entry.epoch {
            entry.enter_epoch(batch.producer_epoch());
        }
        entry.last_timestamp = entry.last_timestamp.max(batch.max_timestamp());
        entry.last_use = entry.last_use.max(batch.last_offset());
    }

    /// Reverts [`Producers::apply`]. Several calls must be reverted in reverse order.
    pub(crate) fn undo(&mut self, undo: Undo) {
        let transaction_start = undo.before.as_ref().and_then(|before| before.transaction_start);
        let undone = match undo.before {
            Some(entry) => self.entries.insert(undo.producer_id, entry),
            None => self.entries.remove(&undo.producer_id),
        };
        self.move_transaction_start(
            undo.producer_id,
            undone.and_then(|undone| undone.transaction_start),
            transaction_start,
        );
    }

    /// Removes the producers that have been idle since `expired_before` and have no open transaction. A producer's idle
    /// time starts at the first call after its last write, because record timestamps can be arbitrarily old.
    pub(crate) fn expire(&mut self, now: TimestampMs, expired_before: TimestampMs) {
        self.entries.retain(|_, entry| !entry.has_expired(now, expired_before));
        self.verifications.retain(|_, verification| verification.since > expired_before);
        self.entries.shrink_to_fit();
        self.verifications.shrink_to_fit();
    }

    /// Evicts the oldest tenth of the pending verifications. Their guards become invalid, and the producers retry.
    fn evict_oldest_verifications(&mut self) {
        let mut pending: Vec<(TimestampMs, i64)> =
            self.verifications.iter().map(|(&id, verification)| (verification.since, id)).collect();
        let count = (self.limit / 10).clamp(1, pending.len());
        if count < pending.len() {
            // This moves the `count` oldest to the front without a full sort.
            pending.select_nth_unstable(count);
        }
        for (_, id) in &pending[..count] {
            self.verifications.remove(id);
        }
    }

    /// Evicts the tenth of the producers that have been idle longest.
    /// Producers with an open transaction are never evicted.
    fn evict_idle(&mut self) {
        // `last_use` is the offset of a producer's last write, so the lowest has been idle longest.
        let mut idle: Vec<(Offset, i64)> = self
            .entries
            .iter()
            .filter(|(_, entry)| entry.transaction_start.is_none())
            .map(|(&id, entry)| (entry.last_use, id))
            .collect();
        let count = (self.limit / 10).max(1).min(idle.len());
        if count < idle.len() {
            // This moves the `count` longest idle to the front without a full sort.
            idle.select_nth_unstable(count);
        }
        for (_, id) in &idle[..count] {
            self.entries.remove(id);
        }
    }

    /// The last record offset and the epoch of each producer.
    pub(crate) fn last_records(&self) -> LastRecords {
        let last = |entry: &ProducerEntry| entry.batches().last().map(|batch| batch.last_offset);
        self.entries.iter().map(|(&id, entry)| (id, (last(entry), entry.epoch))).collect()
    }

    /// The producers, for DescribeProducers.
    pub(crate) fn active(&self) -> Vec<ActiveProducer> {
        let mut active: Vec<_> = self
            .entries
            .iter()
            .map(|(&producer_id, entry)| ActiveProducer {
                producer_id,
                epoch: entry.epoch,
                last_sequence: entry.last_sequence(),
                last_timestamp: entry.last_timestamp,
                coordinator_epoch: entry.coordinator_epoch,
                transaction_start: entry.transaction_start,
            })
            .collect();
        active.shared_sort_by_key(|producer| producer.producer_id);
        active
    }
}

/// A hash table has a power-of-two number of slots, each with one control byte.
fn table_bytes<V>(table: &HashMap<i64, V>) -> usize {
    match table.capacity() {
        0 => 0,
        capacity => capacity.next_power_of_two() * (size_of::<(i64, V)>() + 1),
    }
}

#[cfg(test)]
mod tests;
