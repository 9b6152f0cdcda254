//! EndTxn (26): a transaction commits or aborts.
//!
//! In transaction version 2 (request version 5 and later), every end bumps the epoch, so that no delayed request can
//! land in the next transaction. The response has the producer id and epoch to use from then on. A retry carries the
//! previous epoch, and gets the same response. In the table, "again" is such a retry, and "present" is a request with
//! the current epoch:
//!
//! ```text
//!                   abort                    commit
//!                   again      present       again      present
//!   Empty           fenced     new epoch     fenced     INVALID_TXN_STATE
//!   CompleteAbort   same       new epoch     ✗          ✗
//!   CompleteCommit  ✗          new epoch     same       ✗              ✗ = INVALID_TXN_STATE
//! ```
//!
//! An abort without a transaction is allowed, because a client cannot know whether its requests have arrived. The end
//! of a transaction waits until the previous one is complete. Before version 2, the epoch does not change, Empty
//! accepts neither commit nor abort, and a complete transaction accepts only a repetition of its own end.

use state_machine::Ticket;
use types::{ErrorCode, Str};

use crate::coordinator::DecisionContext;
use crate::markers::Ending;
use crate::transaction::{LAST_EPOCH, NO_PRODUCER_ID};
use crate::{Answer, Command, Producer, Transaction, TransactionState};

/// An EndTxn request.
#[derive(Clone, Debug, PartialEq)]
pub struct EndTransaction {
    /// The transactional id.
    pub transactional_id: Str,
    /// The producer's id and epoch.
    pub producer: Producer,
    /// Commit or abort?
    pub committed: bool,
    /// The client's transaction version.
    pub client_version: i16,
    /// An unused producer id, if the driver has one available.
    pub fresh_producer_id: Option<i64>,
}

/// The next step, which depends on the transaction's state.
enum Next {
    /// Prepare the transaction. `begins` is set for an abort without an open transaction.
    Prepare { begins: bool },
    /// The transaction has already ended with this result.
    Ended,
    /// The transaction is ending with this result, so the request waits.
    Ending,
}

impl DecisionContext<'_> {
    /// Handles EndTxn. The response is sent once the Prepare record is committed, without waiting for the markers.
    pub(crate) fn end(&mut self, ticket: Ticket, command: EndTransaction) {
        let id = command.transactional_id.clone();
        let bumps_epoch = command.client_version >= 2;
        let next = if bumps_epoch { self.next_with_epochs(&command) } else { self.next_without_epochs(&command) };
        let begins = match next {
            Ok(Next::Prepare { begins }) => begins,
            Ok(Next::Ended) => {
                let producer = self.transaction(&id).map_or(command.producer, |transaction| transaction.producer);
                return self.answer(ticket, Answer::Producer(Ok(producer)));
            }
            // `hold` parks the request, and decides it again when the transaction is complete.
            Ok(Next::Ending) => return self.hold(ticket, &id, Command::End(command)),
            Err(code) => return self.answer(ticket, Answer::Producer(Err(code))),
        };

        // The checks above have found the transaction, so this cannot fail.
        let Some(known) = self.transaction(&id) else { return };
        let mut prepared = Transaction {
            state: if command.committed { TransactionState::PrepareCommit } else { TransactionState::PrepareAbort },
            start_ms: if begins { self.now.wall_ms } else { known.start_ms },
            client_version: command.client_version,
            ..known.clone()
        };
        if bumps_epoch {
            // The producer id has no epoch left for a client, so a new id takes over after this transaction. Without
            // one at hand, the driver (the broker's code that runs the coordinator) repeats the command with one.
            if known.is_exhausted() {
                let Some(fresh) = command.fresh_producer_id else {
                    return self.answer(ticket, Answer::NeedsProducerId);
                };
                prepared.next_producer_id = fresh;
            }
            // A canary is a deliberate bug that only tests turn on.
            if !types::canary::planted("epoch-not-bumped") {
                prepared.producer.epoch = known.producer.epoch.saturating_add(1);
            }
            // An InitProducerId that still carries the previous epoch is then treated as a retry.
            self.soft.last_epochs.insert(id.detached(), known.producer.epoch);
        }

        // The producer id and epoch for the next transaction.
        let producer = prepared.successor();
        self.prepare(&id, prepared, Ending::Client);
        self.answer(ticket, Answer::Producer(Ok(producer)));
    }

    /// The next step in transaction version 2, as in the table at the top of this file.
    fn next_with_epochs(&self, command: &EndTransaction) -> Result<Next, ErrorCode> {
        let known = self.known(&command.transactional_id)?;
        let current = known.producer;
        let requested = command.producer;
        // A prepared transaction is decided, but lacks markers. Its `successor` is the producer id and epoch for the
        // next one. So the client is already ending that next transaction, which has to wait for this one.
        if known.state.is_prepared() && requested == known.successor() {
            return Ok(Next::Ending);
        }

        // A retry carries the producer from before the bump. That is the previous epoch, or the last epoch of the
        // previous producer id if the bump exhausted that id.
        let is_retry_with_old_id = known.previous_producer_id == requested.id
            && current.id != requested.id
            && requested.epoch == LAST_EPOCH
            && current.epoch == 0;
        let is_retry = is_retry_with_old_id || i32::from(current.epoch) == i32::from(requested.epoch) + 1;
        if current.id != requested.id && !is_retry_with_old_id {
            return Err(ErrorCode::InvalidProducerIdMapping);
        }

        let has_valid_epoch = match known.state {
            // Only a retry can refer to a prepared transaction, whose producer id has not been replaced yet.
            state if state.is_prepared() => is_retry && !is_retry_with_old_id,
            state if state.is_complete() => is_retry || requested.epoch == current.epoch,
            _ => requested.epoch == current.epoch,
        };
        if !has_valid_epoch {
            return Err(ErrorCode::ProducerFenced);
        }
        // `LAST_EPOCH` is the highest that a client gets. The one above it is reserved for fencing, and no producer may
        // write with it. A new producer gets a new id.
        if known.state.is_complete() && current.epoch > LAST_EPOCH {
            return Err(ErrorCode::ProducerFenced);
        }

        match (known.state, command.committed) {
            (TransactionState::Ongoing, _) => Ok(Next::Prepare { begins: false }),
            (TransactionState::PrepareCommit, true) | (TransactionState::PrepareAbort, false) => Ok(Next::Ending),
            (TransactionState::CompleteCommit, true) | (TransactionState::CompleteAbort, false) if is_retry => {
                Ok(Next::Ended)
            }
            // An abort without an open transaction succeeds, and bumps the epoch.
            (TransactionState::Empty, false) => Ok(Next::Prepare { begins: true }),
            (state, false) if state.is_complete() && !is_retry => Ok(Next::Prepare { begins: true }),
            _ => Err(ErrorCode::InvalidTxnState),
        }
    }

    /// The next step before transaction version 2, where the end of a transaction leaves the epoch as it is.
    fn next_without_epochs(&self, command: &EndTransaction) -> Result<Next, ErrorCode> {
        let known = self.known(&command.transactional_id)?;
        if known.producer.id != command.producer.id {
            return Err(ErrorCode::InvalidProducerIdMapping);
        }
        if known.producer.epoch != command.producer.epoch {
            return Err(ErrorCode::ProducerFenced);
        }
        match (known.state, command.committed) {
            (TransactionState::Ongoing, _) => Ok(Next::Prepare { begins: false }),
            (TransactionState::PrepareCommit, true) | (TransactionState::PrepareAbort, false) => Ok(Next::Ending),
            (TransactionState::CompleteCommit, true) | (TransactionState::CompleteAbort, false) => Ok(Next::Ended),
            _ => Err(ErrorCode::InvalidTxnState),
        }
    }

    /// The state of a transactional id, or the error for an empty or unknown one.
    fn known(&self, transactional_id: &Str) -> Result<&Transaction, ErrorCode> {
        if transactional_id.is_empty() {
            return Err(ErrorCode::InvalidRequest);
        }
        self.transaction(transactional_id).ok_or(ErrorCode::InvalidProducerIdMapping)
    }

    /// Writes a transaction whose end is decided, and orders its markers. One without partitions is finished at once.
    /// `ending` is why it ends. To order the markers is to have the driver write them once this record is committed.
    pub(crate) fn prepare(&mut self, id: &Str, prepared: Transaction, ending: Ending) {
        let is_empty = prepared.partitions.is_empty();
        self.write(id, prepared);
        if is_empty {
            self.complete(id);
        } else {
            self.order_markers(id, ending);
        }
    }

    /// Writes the Complete record of a prepared transaction.
    pub(crate) fn complete(&mut self, id: &Str) {
        let Some(prepared) = self.transaction(id) else { return };
        let complete = Transaction {
            producer: prepared.successor(),
            next_producer_id: NO_PRODUCER_ID,
            state: match prepared.state {
                TransactionState::PrepareCommit => TransactionState::CompleteCommit,
                _ => TransactionState::CompleteAbort,
            },
            partitions: Default::default(),
            ..prepared.clone()
        };
        self.write(id, complete);
    }
}
