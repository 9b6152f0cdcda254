//! Markers: what tells the partitions of a transaction how it has ended.
//!
//! The ledger orders them once the Prepare record is committed, never before: a marker cannot be taken back. The driver writes them
//! to every partition, waits until they are safe, and says so; then the transaction is complete, and the next one may begin.
//! Markers that are written twice, after a restart, do no harm: no transaction can have begun in between.

use machine::Ticket;
use types::{ErrorCode, Str};

use crate::coordinator::Turn;
use crate::{Answer, Partitions, Producer, TransactionState};

/// Why a transaction ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// Its producer said so.
    Client,
    /// Another producer took over the transactional id.
    Fenced,
    /// It was open for too long.
    TimedOut,
    /// It had been decided before this coordinator started.
    Resumed,
}

/// Markers to be written.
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
    /// Does the transaction still wait for just these markers? An order that was given twice may come when the next one is open.
    pub fn is_due(&self, coordinator: &crate::TransactionCoordinator) -> bool {
        let state = if self.committed { TransactionState::PrepareCommit } else { TransactionState::PrepareAbort };
        let found = coordinator.transaction(&self.transactional_id);
        found.is_some_and(|it| it.state == state && it.producer == self.producer && it.partitions == self.partitions)
    }
}

/// The markers of an order are in all logs, and safe there.
#[derive(Clone, Debug, PartialEq)]
pub struct MarkersWritten {
    /// The transactional id of the order.
    pub transactional_id: Str,
    /// The producer of the order.
    pub producer: Producer,
}

impl Turn<'_> {
    /// Orders the markers of a transaction that is prepared.
    pub(crate) fn order_markers(&mut self, transactional_id: &Str, ending: Ending) {
        let Some(transaction) = self.transaction(transactional_id).filter(|it| it.state.is_prepared()) else { return };
        let order = MarkerOrder {
            transactional_id: transactional_id.detached(),
            producer: transaction.producer,
            committed: transaction.state == TransactionState::PrepareCommit,
            partitions: transaction.partitions.clone(),
            transaction_version: transaction.client_version,
            ending,
        };
        self.order(Answer::WriteMarkers(order));
    }

    /// Finishes the transaction, and decides who has waited for that.
    pub(crate) fn markers_written(&mut self, ticket: Ticket, command: &MarkersWritten) {
        let id = &command.transactional_id;
        let ordered = self.transaction(id).filter(|it| it.state.is_prepared() && it.producer == command.producer);
        if ordered.is_none() {
            return self.answer(ticket, Answer::Done(ErrorCode::InvalidTxnState));
        }
        self.complete(id);
        self.answer(ticket, Answer::Done(ErrorCode::None));
        self.release_held(id);
    }
}
