//! Aborts a transaction that its producer did not end, because it timed out or another producer took over.
//!
//! The epoch is bumped, so that the producer's further writes are rejected. With `transaction.version` 2, where each
//! transaction has its own epoch, a producer that returns and aborts the same transaction receives the new epoch and
//! continues. Its request is treated as a retry (KAFKA-19367).

use types::Str;

use crate::coordinator::DecisionContext;
use crate::markers::Ending;
use crate::{Producer, Transaction, TransactionState};

impl DecisionContext<'_> {
    /// Aborts an open transaction that is past its timeout.
    pub(crate) fn time_out(&mut self, transactional_id: &Str) {
        let transaction = self.transaction(transactional_id);
        if transaction.is_some_and(|transaction| transaction.state == TransactionState::Ongoing) {
            self.fence(transactional_id, Ending::TimedOut);
        }
    }

    /// Aborts an open transaction and fences its producer. It does nothing for an unknown transactional id.
    /// `ending` is the reason for the abort. It is passed on to the code that writes the transaction markers.
    pub(crate) fn fence(&mut self, transactional_id: &Str, ending: Ending) {
        // `soft` is the coordinator's state that is only in memory. This is the cluster's `transaction.version`.
        let transaction_version = self.soft.options.transaction_version;
        let Some(open) = self.transaction(transactional_id) else { return };
        let Producer { id, epoch } = open.producer;
        let prepared = Transaction {
            // Producers never get the highest epoch: it is reserved for fencing, so the bump is always possible.
            producer: Producer { id, epoch: epoch.saturating_add(1) },
            state: TransactionState::PrepareAbort,
            // No client has requested this abort, so the cluster's version stands in for the client's.
            client_version: transaction_version,
            ..open.clone()
        };

        // `last_epochs` has the epoch with which the producer may still retry. Before version 2 it may not. `detached`
        // copies the id, so that the map does not keep a request's buffer allocated.
        if transaction_version >= 2 {
            self.soft.last_epochs.insert(transactional_id.detached(), epoch);
        } else {
            self.soft.last_epochs.remove(transactional_id.as_str());
        }
        // This writes the PrepareAbort record. The markers are written once that is committed.
        self.prepare(transactional_id, prepared, ending);
    }
}
