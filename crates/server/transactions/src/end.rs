//! EndTxn (26): a transaction commits or aborts.
//!
//! With version 2 of transactions (request version 5 and later) the epoch goes up with every end, so that nothing that is still
//! on its way can land in the next transaction; the answer says who may write from here on. A request that comes again carries
//! the epoch from before, and gets the same answer:
//!
//! ```text
//!                   abort                    commit
//!                   again      present       again      present
//!   Empty           fenced     new epoch     fenced     INVALID_TXN_STATE
//!   CompleteAbort   same       new epoch     ✗          ✗
//!   CompleteCommit  ✗          new epoch     same       ✗              ✗ = INVALID_TXN_STATE
//! ```
//!
//! An abort without a transaction is allowed: a client cannot know whether what it sent has arrived. While the transaction before
//! is not finished, an end of the next one waits for that. Before version 2 the epoch stays, Empty takes neither, and a complete
//! transaction takes the end that it had.

use machine::Ticket;
use types::{ErrorCode, Str};

use crate::coordinator::Turn;
use crate::markers::Ending;
use crate::transaction::{LAST_EPOCH, NO_PRODUCER_ID};
use crate::{Answer, Command, Producer, Transaction, TransactionState};

/// A transaction is to end.
#[derive(Clone, Debug, PartialEq)]
pub struct EndTransaction {
    /// The transactional id.
    pub transactional_id: Str,
    /// Who writes.
    pub producer: Producer,
    /// Commit or abort?
    pub committed: bool,
    /// The version of transactions that the client speaks.
    pub client_version: i16,
    /// A producer id that was never given to anybody, if the driver has one at hand.
    pub fresh_producer_id: Option<i64>,
}

/// What follows from the state of the transaction.
enum Next {
    /// It is prepared; it begins now if it has not (an abort of nothing).
    Prepare { begins: bool },
    /// It has ended so before.
    Ended,
    /// It is ending so: wait.
    Ending,
}

impl Turn<'_> {
    pub(crate) fn end(&mut self, ticket: Ticket, command: EndTransaction) {
        let id = command.transactional_id.clone();
        let bumps = command.client_version >= 2;
        let next = if bumps { self.next_with_epochs(&command) } else { self.next_without_epochs(&command) };
        let begins = match next {
            Ok(Next::Prepare { begins }) => begins,
            Ok(Next::Ended) => {
                let producer = self.transaction(&id).map_or(command.producer, |transaction| transaction.producer);
                return self.answer(ticket, Answer::Producer(Ok(producer)));
            }
            Ok(Next::Ending) => return self.hold(ticket, &id, Command::End(command)),
            Err(code) => return self.answer(ticket, Answer::Producer(Err(code))),
        };
        let Some(known) = self.transaction(&id) else { return };
        let mut prepared = Transaction {
            state: if command.committed { TransactionState::PrepareCommit } else { TransactionState::PrepareAbort },
            start_ms: if begins { self.now.wall_ms } else { known.start_ms },
            client_version: command.client_version,
            ..known.clone()
        };
        if bumps {
            if known.is_exhausted() {
                let Some(fresh) = command.fresh_producer_id else {
                    return self.answer(ticket, Answer::NeedsProducerId);
                };
                prepared.next_producer_id = fresh;
            }
            if !types::canary::planted("epoch-not-bumped") {
                prepared.producer.epoch = known.producer.epoch.saturating_add(1);
            }
            self.soft.last_epochs.insert(id.detached(), known.producer.epoch);
        }
        let producer = prepared.successor();
        self.prepare(&id, prepared, Ending::Client);
        self.answer(ticket, Answer::Producer(Ok(producer)));
    }

    fn next_with_epochs(&self, command: &EndTransaction) -> Result<Next, ErrorCode> {
        let known = self.known(&command.transactional_id)?;
        let (present, said) = (known.producer, command.producer);
        if known.state.is_prepared() && said == known.successor() {
            return Ok(Next::Ending);
        }
        let again_after_new_id = known.previous_producer_id == said.id
            && known.producer.id != said.id
            && said.epoch == LAST_EPOCH
            && present.epoch == 0;
        let again = again_after_new_id || i32::from(present.epoch) == i32::from(said.epoch) + 1;
        if present.id != said.id && !again_after_new_id {
            return Err(ErrorCode::InvalidProducerIdMapping);
        }
        let has_valid_epoch = match known.state {
            state if state.is_prepared() => again && !again_after_new_id,
            state if state.is_complete() => again || said.epoch == present.epoch,
            _ => said.epoch == present.epoch,
        };
        if !has_valid_epoch {
            return Err(ErrorCode::ProducerFenced);
        }
        // Fencing has used up the epoch that is kept back for it: nobody may write under that. A new producer gets a new id.
        if known.state.is_complete() && present.epoch > LAST_EPOCH {
            return Err(ErrorCode::ProducerFenced);
        }
        match (known.state, command.committed) {
            (TransactionState::Ongoing, _) => Ok(Next::Prepare { begins: false }),
            (TransactionState::PrepareCommit, true) | (TransactionState::PrepareAbort, false) => Ok(Next::Ending),
            (TransactionState::CompleteCommit, true) | (TransactionState::CompleteAbort, false) if again => {
                Ok(Next::Ended)
            }
            (TransactionState::Empty, false) => Ok(Next::Prepare { begins: true }),
            (state, false) if state.is_complete() && !again => Ok(Next::Prepare { begins: true }),
            _ => Err(ErrorCode::InvalidTxnState),
        }
    }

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

    fn known(&self, transactional_id: &Str) -> Result<&Transaction, ErrorCode> {
        if transactional_id.is_empty() {
            return Err(ErrorCode::InvalidRequest);
        }
        self.transaction(transactional_id).ok_or(ErrorCode::InvalidProducerIdMapping)
    }

    /// Writes a transaction whose end is decided, and orders its markers. One without partitions is finished at once.
    pub(crate) fn prepare(&mut self, id: &Str, prepared: Transaction, ending: Ending) {
        let is_empty = prepared.partitions.is_empty();
        self.write(id, prepared);
        if is_empty {
            self.complete(id);
        } else {
            self.order_markers(id, ending);
        }
    }

    /// Writes that a prepared transaction is finished.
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
