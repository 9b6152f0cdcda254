//! Which transactions were aborted, while a cleaner walks over a log: their records go, and a marker goes only after all of the records
//! that it decided about.

use std::collections::{HashMap, HashSet, VecDeque};

use batch::{BatchView, ControlRecordType, control_record_type, first_record};
use types::SharedSort;

use crate::error::StorageError;
use crate::format::txn_index::AbortedTransaction;
use crate::producers::Producers;

/// The state of transactions at one place of a log.
#[derive(Clone, Debug, Default)]
pub(super) struct SeenTransactions {
    /// Not yet begun, by first offset.
    ahead: VecDeque<AbortedTransaction>,
    /// Begun, by producer; true where a batch of it was seen.
    aborted: HashMap<i64, (AbortedTransaction, bool)>,
    /// Producers of which a batch of another transaction was seen.
    committed: HashSet<i64>,
    /// Aborted transactions of which something is left: the new index.
    left: Vec<AbortedTransaction>,
    /// Producers whose next marker stays.
    held: HashSet<i64>,
}

impl SeenTransactions {
    /// A walk that will meet these aborted transactions.
    pub(super) fn new(mut aborted: Vec<AbortedTransaction>) -> SeenTransactions {
        aborted.shared_sort_by_key(|transaction| transaction.first_offset);
        SeenTransactions { ahead: aborted.into(), ..SeenTransactions::default() }
    }

    /// The walk has come to a snapshot that stays. A recovery from there needs the markers of what is open in it.
    pub(super) fn meet_snapshot(&mut self, producers: &Producers) {
        self.held.extend(producers.open_transactions().map(|(_, id)| id));
    }

    /// The walk has come to this batch. True: as far as transactions are concerned, all of it may go.
    pub(super) fn meet(&mut self, batch: &BatchView<'_>) -> Result<bool, StorageError> {
        self.begin_up_to(batch);
        // A transaction that a `GapFiller` aborts may have no marker.
        if self.aborted.get(&batch.producer_id()).is_some_and(|it| it.0.last_offset < batch.base_offset()) {
            self.aborted.remove(&batch.producer_id());
        }
        if batch.is_control() {
            let is_held = self.held.remove(&batch.producer_id()) || crate::producers::is_reset(batch.header());
            return Ok(self.meet_control(batch)? && !is_held);
        }
        if !batch.is_transactional() {
            return Ok(false);
        }
        if let Some((_, seen)) = self.aborted.get_mut(&batch.producer_id()) {
            *seen = true;
            return Ok(true);
        }
        self.committed.insert(batch.producer_id());
        Ok(false)
    }

    fn meet_control(&mut self, batch: &BatchView<'_>) -> Result<bool, StorageError> {
        // It was emptied before.
        if batch.count() == 0 {
            return Ok(true);
        }
        let record = first_record(batch.header(), batch.body())?;
        Ok(match control_record_type(record.key)? {
            Some(ControlRecordType::Abort) => match self.aborted.remove(&batch.producer_id()) {
                Some((transaction, true)) => {
                    self.left.push(transaction);
                    false
                }
                _ => true,
            },
            Some(ControlRecordType::Commit) => !self.committed.remove(&batch.producer_id()),
            _ => false,
        })
    }

    fn begin_up_to(&mut self, batch: &BatchView<'_>) {
        while let Some(transaction) = self.ahead.pop_front_if(|next| next.first_offset <= batch.last_offset()) {
            let begun = self.aborted.entry(transaction.producer_id).or_insert((transaction, false));
            if begun.0.last_offset < batch.base_offset().max(transaction.first_offset + 1) {
                *begun = (transaction, false);
            }
        }
    }

    /// The aborted transactions that ended since the last call and of which something is left.
    pub(super) fn take_left(&mut self) -> Vec<AbortedTransaction> {
        std::mem::take(&mut self.left)
    }
}
