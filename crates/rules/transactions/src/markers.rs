//! Markers, which write a transaction's outcome to its partitions.
//!
//! The state machine orders them only after the Prepare record is committed, because a marker cannot be undone. The
//! driver, which does its I/O, writes them to every partition, waits until they are durable, and reports that. The
//! transaction is then complete, and the next one may begin. Writing markers twice after a restart is harmless, because
//! no transaction can have begun in between.

use state_machine::Ticket;
use types::{ErrorCode, Str};

use crate::coordinator::DecisionContext;
use crate::{Answer, Partitions, Producer, TransactionState};

/// Why a transaction ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// Its producer sent EndTxn.
    Client,
    /// Another producer took over the transactional id.
    Fenced,
    /// It was open for too long.
    TimedOut,
    /// It had been decided before this coordinator started, or the driver has asked for the order again.
    Resumed,
}

/// An order to the driver to write markers. The driver carries it out once the Prepare record is committed.
#[derive(Clone, Debug, PartialEq)]
pub struct MarkerOrder {
    /// The transactional id.
    pub transactional_id: Str,
    /// The producer whose transaction it is, with the epoch that the markers carry.
    pub producer: Producer,
    /// Commit or abort?
    pub committed: bool,
    /// The partitions.
    pub partitions: Partitions,
    /// The version of transactions that it ends with: with 2 the epoch of the markers is above that of the records.
    pub transaction_version: i16,
    /// Why it ends.
    pub ending: Ending,
}

impl MarkerOrder {
    /// Whether the transaction still waits for exactly these markers. A repeated order may arrive when the next
    /// transaction is open.
    pub fn is_due(&self, coordinator: &crate::TransactionCoordinator) -> bool {
        let state = if self.committed { TransactionState::PrepareCommit } else { TransactionState::PrepareAbort };
        let Some(transaction) = coordinator.transaction(&self.transactional_id) else { return false };
        transaction.state == state && transaction.producer == self.producer && transaction.partitions == self.partitions
    }
}

/// The markers of an order are durable in all logs.
#[derive(Clone, Debug, PartialEq)]
pub struct MarkersWritten {
    /// The transactional id of the order.
    pub transactional_id: Str,
    /// The producer of the order.
    pub producer: Producer,
}

impl DecisionContext<'_> {
    /// Asks the driver, which does the I/O, to write the markers of a transaction in the state PrepareCommit or
    /// PrepareAbort. In any other state this does nothing. The state includes the records of the current decision.
    pub(crate) fn order_markers(&mut self, transactional_id: &Str, ending: Ending) {
        let Some(transaction) = self.transaction(transactional_id) else { return };
        if !transaction.state.is_prepared() {
            return;
        }

        let order = MarkerOrder {
            // `detached` copies the id, so that the order does not keep a request's buffer allocated.
            transactional_id: transactional_id.detached(),
            producer: transaction.producer,
            committed: transaction.state == TransactionState::PrepareCommit,
            partitions: transaction.partitions.clone(),
            transaction_version: transaction.client_version,
            ending,
        };
        self.order(Answer::WriteMarkers(order));
    }

    /// Completes the transaction, and decides the requests that waited for that.
    pub(crate) fn markers_written(&mut self, ticket: Ticket, command: &MarkersWritten) {
        let id = &command.transactional_id;
        // A repeated or late report must not complete a later transaction.
        let awaits_markers = self
            .transaction(id)
            .is_some_and(|transaction| transaction.state.is_prepared() && transaction.producer == command.producer);
        if !awaits_markers {
            return self.answer(ticket, Answer::Done(ErrorCode::InvalidTxnState));
        }

        self.complete(id);
        self.answer(ticket, Answer::Done(ErrorCode::None));
        self.release_held(id);
    }
}
