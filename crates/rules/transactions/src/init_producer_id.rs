//! InitProducerId (22) with a transactional id: assigns the producer id and epoch that may write from now on.
//!
//! A new transactional id gets a producer id with epoch 0. A known one gets the next epoch, which fences the previous
//! producer; an open transaction is aborted first. A producer that sends its id and epoch (KIP-360) recovers instead:
//! it gets the next epoch only if it is the current producer, and a retry gets the same response. When the epochs of a
//! producer id are exhausted, a new producer id starts at epoch 0.

use state_machine::Ticket;
use types::{ErrorCode, NO_TIMESTAMP, Str};

use crate::coordinator::DecisionContext;
use crate::markers::Ending;
use crate::transaction::{LAST_EPOCH, NO_PRODUCER_ID, Partitions};
use crate::{Answer, Command, Producer, Transaction, TransactionState};

/// An InitProducerId request with a transactional id.
#[derive(Clone, Debug, PartialEq)]
pub struct InitProducerId {
    /// The transactional id.
    pub transactional_id: Str,
    /// How long its transactions may stay open, in milliseconds.
    pub timeout_ms: i32,
    /// The id and epoch that the producer has; `None` for a new producer.
    pub expected: Option<Producer>,
    /// An unused producer id, if the driver has one available.
    pub fresh_producer_id: Option<i64>,
}

/// The next step, which depends on the state of the transactional id.
enum Next {
    /// Write this state, and respond with its producer.
    Write(Box<Transaction>),
    /// The open transaction must be aborted first.
    Fence,
    /// A transaction must be finished first.
    Wait,
    /// A new producer id is needed.
    NeedsProducerId,
}

impl DecisionContext<'_> {
    /// Handles InitProducerId. `ticket` identifies the request in its response.
    pub(crate) fn init_producer_id(&mut self, ticket: Ticket, command: InitProducerId) {
        let id = command.transactional_id.clone();
        match self.next_producer(&command) {
            Err(code) => self.answer(ticket, Answer::Producer(Err(code))),
            // The driver, which does the I/O, obtains a producer id and repeats the command with it.
            Ok(Next::NeedsProducerId) => self.answer(ticket, Answer::NeedsProducerId),
            Ok(Next::Write(transaction)) => {
                self.note_recovery(&id, command.expected, transaction.producer);
                let producer = transaction.producer;
                self.write(&id, *transaction);
                self.answer(ticket, Answer::Producer(Ok(producer)));
            }
            Ok(Next::Fence) => {
                // This starts the abort, with an epoch bump that fences the transaction's producer.
                self.fence(&id, Ending::Fenced);
                // `hold` parks the request, and decides it again once the abort is complete.
                self.hold(ticket, &id, Command::InitProducerId(command));
            }
            Ok(Next::Wait) => self.hold(ticket, &id, Command::InitProducerId(command)),
        }
    }

    /// Validates the request and chooses its next step, without changing any state.
    fn next_producer(&self, command: &InitProducerId) -> Result<Next, ErrorCode> {
        if command.transactional_id.is_empty() {
            return Err(ErrorCode::InvalidRequest);
        }
        // `soft` is the coordinator's in-memory state, and the maximum is `transaction.max.timeout.ms`.
        if command.timeout_ms <= 0 || command.timeout_ms > self.soft.options.max_timeout_ms {
            return Err(ErrorCode::InvalidTransactionTimeout);
        }

        let Some(known) = self.transaction(&command.transactional_id) else {
            return self.first_producer(command);
        };
        if command.expected.is_some_and(|expected| !is_expected(expected, known)) {
            return Err(ErrorCode::ProducerFenced);
        }
        match known.state {
            // The current producer or a new one may abort the open transaction, but an older one may not.
            // `is_expected` has not compared the epoch of the current id, and has let its predecessor pass.
            TransactionState::Ongoing if command.expected.is_some_and(|expected| expected != known.producer) => {
                return Err(ErrorCode::ProducerFenced);
            }
            TransactionState::Ongoing => return Ok(Next::Fence),
            // Idle means empty or complete. Here the commit or abort is prepared, and its markers are not all written
            // yet.
            state if !state.is_idle() => return Ok(Next::Wait),
            _ => {}
        }

        let Some(producer) = self.next_epoch(command, known)? else {
            return Ok(Next::NeedsProducerId);
        };
        // The client's transaction version (`client_version`) is not known until it adds a partition or ends a
        // transaction. `next_producer_id` is set only while a transaction ends whose producer id has no epochs left.
        Ok(Next::Write(Box::new(Transaction {
            producer,
            next_producer_id: NO_PRODUCER_ID,
            timeout_ms: command.timeout_ms,
            state: TransactionState::Empty,
            partitions: Partitions::new(),
            start_ms: NO_TIMESTAMP,
            client_version: 0,
            ..known.clone()
        })))
    }

    /// The next step for a transactional id that is not known yet, if the limits allow one more.
    fn first_producer(&self, command: &InitProducerId) -> Result<Next, ErrorCode> {
        if self.durable.transactions.len() >= self.soft.options.max_transactional_ids {
            // The note lets the node report the limit to the operator.
            self.soft.rejections.note(&state_machine::limits::TRANSACTIONAL_IDS);
            return Err(ErrorCode::PolicyViolation);
        }

        // The limits are checked first, so that a rejected request does not use up a producer id.
        let producer_id = command.fresh_producer_id.unwrap_or(NO_PRODUCER_ID);
        let transaction = Transaction::new(producer_id, command.timeout_ms, self.now.wall_ms);
        let memory = self.memory_with(transaction.bytes(&command.transactional_id));
        // New ids may use seven eighths of the limit. The rest is reserved for existing ones.
        if memory > state_machine::for_newcomers(self.soft.options.max_bytes) {
            self.soft.rejections.note(&state_machine::limits::TRANSACTION_MEMORY);
            return Err(ErrorCode::PolicyViolation);
        }

        if command.fresh_producer_id.is_none() {
            return Ok(Next::NeedsProducerId);
        }
        Ok(Next::Write(Box::new(transaction)))
    }

    /// The next producer epoch; `None` if that needs a new producer id.
    fn next_epoch(&self, command: &InitProducerId, known: &Transaction) -> Result<Option<Producer>, ErrorCode> {
        let present = known.producer;
        // The epoch that the producer had before its last bump, while a retry may still carry it.
        let last_epoch = self.soft.last_epochs.get(command.transactional_id.as_str()).copied();
        let fresh = command.fresh_producer_id.map(|id| Producer { id, epoch: 0 });
        match command.expected {
            Some(expected) if expected.epoch != present.epoch => {
                if last_epoch != Some(expected.epoch) {
                    return Err(ErrorCode::ProducerFenced);
                }
                // This is a retry after a lost response, so no other producer can have come in between. The epoch that
                // is reserved for fencing is never given to a producer.
                Ok(if present.epoch > LAST_EPOCH { fresh } else { Some(present) })
            }
            // `LAST_EPOCH` is the highest epoch that a producer gets, and this id has reached it.
            _ if known.is_exhausted() => Ok(fresh),
            _ => Ok(Some(Producer { id: present.id, epoch: present.epoch + 1 })),
        }
    }

    /// Remembers the previous epoch of a recovering producer, so that it can retry. A new producer clears that epoch.
    fn note_recovery(&mut self, id: &Str, expected: Option<Producer>, granted: Producer) {
        match expected {
            None => {
                self.soft.last_epochs.remove(id.as_str());
            }
            Some(expected) if expected.epoch != granted.epoch => {
                self.soft.last_epochs.insert(id.detached(), expected.epoch);
            }
            Some(_) => {}
        }
    }
}

/// Whether `expected` has the current producer id, or is its predecessor with exhausted epochs that has not received
/// the new id. The caller checks the epoch of the current id.
fn is_expected(expected: Producer, known: &Transaction) -> bool {
    expected.id == known.producer.id || (expected.id == known.previous_producer_id && expected.epoch >= LAST_EPOCH)
}
