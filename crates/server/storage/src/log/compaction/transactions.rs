//! Tracks transactions while the cleaner scans a log. Aborted records are removed, and a marker is removed only after
//! all records of its transaction.

use std::collections::{HashMap, HashSet, VecDeque};

use batch::{BatchView, ControlRecordType, control_record_type, first_record};
use types::SharedSort;

use crate::error::StorageError;
use crate::format::txn_index::AbortedTransaction;
use crate::producers::Producers;

/// The transaction state at one offset of a log.
#[derive(Clone, Debug, Default)]
pub(super) struct SeenTransactions {
    /// Aborted transactions that the scan has not reached, sorted by first offset.
    upcoming: VecDeque<AbortedTransaction>,
    /// Ongoing aborted transactions by producer id. The flag is true once one of their batches was seen.
    aborted: HashMap<i64, (AbortedTransaction, bool)>,
    /// Producers with a batch in an ongoing transaction that is not aborted.
    committed: HashSet<i64>,
    /// Aborted transactions that still have batches. They form the new transaction index.
    retained: Vec<AbortedTransaction>,
    /// Producers whose next marker must be retained.
    pinned: HashSet<i64>,
}

impl SeenTransactions {
    /// Starts a scan over a range with these aborted transactions.
    pub(super) fn new(mut aborted: Vec<AbortedTransaction>) -> SeenTransactions {
        aborted.shared_sort_by_key(|transaction| transaction.first_offset);
        SeenTransactions { upcoming: aborted.into(), ..SeenTransactions::default() }
    }

    /// Handles a retained producer snapshot. Recovery from it needs the markers of its open transactions, so they are
    /// pinned.
    pub(super) fn observe_snapshot(&mut self, producers: &Producers) {
        self.pinned.extend(producers.open_transactions().map(|(_, id)| id));
    }

    /// Handles the next batch. Returns true if the transaction state allows removing the whole batch.
    pub(super) fn observe(&mut self, batch: &BatchView<'_>) -> Result<bool, StorageError> {
        self.begin_up_to(batch);
        // Forget an aborted transaction that has ended without a marker. That happens to one that a `GapFiller`, the
        // stand-in for lost remote segments, has aborted.
        if self.aborted.get(&batch.producer_id()).is_some_and(|(entry, ..)| entry.last_offset < batch.base_offset()) {
            self.aborted.remove(&batch.producer_id());
        }

        if batch.is_control() {
            // A reset marker is an abort marker with a reserved producer id. It makes the log clear its producer state
            // after records that were mirrored from another cluster, so it must stay too.
            let is_pinned = self.pinned.remove(&batch.producer_id()) || crate::producers::is_reset(batch.header());
            return Ok(self.observe_control(batch)? && !is_pinned);
        }

        if !batch.is_transactional() {
            return Ok(false);
        }

        // The batches of an aborted transaction can be removed.
        if let Some((_, seen)) = self.aborted.get_mut(&batch.producer_id()) {
            *seen = true;
            return Ok(true);
        }
        // The transaction still has a batch, so its commit marker must stay.
        self.committed.insert(batch.producer_id());
        Ok(false)
    }

    /// Ends the producer's transaction. Returns true if its marker can be removed, because the scan has seen no batch
    /// of that transaction.
    fn observe_control(&mut self, batch: &BatchView<'_>) -> Result<bool, StorageError> {
        // An earlier run emptied this batch.
        if batch.count() == 0 {
            return Ok(true);
        }
        let record = first_record(batch.header(), batch.body())?;
        Ok(match control_record_type(record.key)? {
            Some(ControlRecordType::Abort) => match self.aborted.remove(&batch.producer_id()) {
                // This run removes the aborted batches. Their marker and index entry stay until a later run.
                Some((transaction, true)) => {
                    self.retained.push(transaction);
                    false
                }
                _ => true,
            },
            Some(ControlRecordType::Commit) => !self.committed.remove(&batch.producer_id()),
            // Control records other than transaction markers always stay.
            _ => false,
        })
    }

    /// Moves the aborted transactions that start at or before the end of this batch from `upcoming` to `aborted`.
    fn begin_up_to(&mut self, batch: &BatchView<'_>) {
        while let Some(transaction) = self.upcoming.pop_front_if(|next| next.first_offset <= batch.last_offset()) {
            // `false` means that no batch of the transaction has been seen yet.
            let current = self.aborted.entry(transaction.producer_id).or_insert((transaction, false));
            // The producer's earlier transaction keeps the entry, unless it ended before this batch, or no later than
            // the new transaction starts.
            if current.0.last_offset < batch.base_offset().max(transaction.first_offset + 1) {
                *current = (transaction, false);
            }
        }
    }

    /// Takes the aborted transactions that ended since the last call and still have batches.
    pub(super) fn take_retained(&mut self) -> Vec<AbortedTransaction> {
        std::mem::take(&mut self.retained)
    }
}
