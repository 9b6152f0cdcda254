//! Aborting a transaction whose producer did not end it: it took too long, or another producer took over.
//!
//! The epoch goes up by one, so that what the producer still writes is refused. Where the cluster's transactions have an epoch each
//! (`transaction.version` 2), a producer that comes back and asks for the abort that it got hears of its new epoch and goes on: to it,
//! its request has only come again (KAFKA-19367).

use types::Str;

use crate::coordinator::Turn;
use crate::markers::Ending;
use crate::{Producer, Transaction, TransactionState};

impl Turn<'_> {
    /// Aborts an open transaction that is past its time-out.
    pub(crate) fn time_out(&mut self, transactional_id: &Str) {
        if self.transaction(transactional_id).is_some_and(|it| it.state == TransactionState::Ongoing) {
            self.fence(transactional_id, Ending::TimedOut);
        }
    }

    /// Aborts an open transaction and fences its producer.
    pub(crate) fn fence(&mut self, transactional_id: &Str, ending: Ending) {
        let level = self.soft.options.transaction_version;
        let Some(open) = self.transaction(transactional_id) else { return };
        let Producer { id, epoch } = open.producer;
        let prepared = Transaction {
            // The last epoch is kept back for this: the step always exists.
            producer: Producer { id, epoch: epoch.saturating_add(1) },
            state: TransactionState::PrepareAbort,
            client_version: level,
            ..open.clone()
        };
        if level >= 2 {
            self.soft.last_epochs.insert(transactional_id.detached(), epoch);
        } else {
            self.soft.last_epochs.remove(transactional_id.as_str());
        }
        self.prepare(transactional_id, prepared, ending);
    }
}
