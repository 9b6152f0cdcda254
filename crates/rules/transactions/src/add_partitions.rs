//! AddPartitionsToTxn (24) and AddOffsetsToTxn (25): adds partitions to a transaction, or verifies that it has them.
//!
//! The first partition begins the transaction. Adding partitions that it already has writes nothing. The request waits
//! while the previous transaction is not complete; see `hold`.

use state_machine::Ticket;
use types::{ErrorCode, Str};

use crate::coordinator::DecisionContext;
use crate::{Answer, Command, Partitions, Producer, Transaction, TransactionState};

/// A request to add partitions to a transaction.
#[derive(Clone, Debug, PartialEq)]
pub struct AddPartitions {
    /// The transactional id.
    pub transactional_id: Str,
    /// The producer's id and epoch.
    pub producer: Producer,
    /// The client's transaction version. From version 2, each transaction bumps the producer's epoch.
    pub client_version: i16,
    /// The partitions. A group is represented by its partition of the offsets topic.
    pub partitions: Partitions,
}

/// A request to verify that partitions are part of the transaction.
#[derive(Clone, Debug, PartialEq)]
pub struct VerifyPartitions {
    /// The transactional id.
    pub transactional_id: Str,
    /// The producer's id and epoch.
    pub producer: Producer,
    /// The partitions.
    pub partitions: Partitions,
}

/// The result for one partition.
#[derive(Clone, Debug, PartialEq)]
pub struct VerifiedPartition {
    /// The topic.
    pub topic: Str,
    /// The partition.
    pub partition: i32,
    /// `ErrorCode::None` if it is part of the transaction; TRANSACTION_ABORTABLE if not.
    pub error: ErrorCode,
}

impl VerifyPartitions {
    /// The same response for every partition.
    pub(crate) fn response_with(self, error: ErrorCode) -> Answer {
        let partitions = self.partitions.into_iter();
        let verified = partitions.flat_map(|(topic, numbers)| {
            numbers.into_iter().map(move |partition| VerifiedPartition { topic: topic.clone(), partition, error })
        });
        Answer::Verified(verified.collect())
    }
}

impl DecisionContext<'_> {
    /// Adds the partitions, and responds once that is committed. `ticket` identifies the request in its response.
    pub(crate) fn add_partitions(&mut self, ticket: Ticket, command: AddPartitions) {
        match self.check_added(&command) {
            Ok(Some(transaction)) => {
                self.write(&command.transactional_id, transaction);
                self.answer(ticket, Answer::Done(ErrorCode::None));
            }
            Ok(None) => self.answer(ticket, Answer::Done(ErrorCode::None)),
            // The previous transaction still waits for its markers. `hold` parks the request until it is complete.
            Err(ErrorCode::ConcurrentTransactions) => {
                let id = command.transactional_id.clone();
                self.hold(ticket, &id, Command::AddPartitions(command));
            }
            Err(code) => self.answer(ticket, Answer::Done(code)),
        }
    }

    /// The transaction with the partitions added; `None` if it already has them.
    fn check_added(&self, command: &AddPartitions) -> Result<Option<Transaction>, ErrorCode> {
        let transaction = self.check_writer(&command.transactional_id, command.producer)?;
        // A prepared transaction has its outcome, but its markers are not all written yet.
        if transaction.state.is_prepared() {
            return Err(ErrorCode::ConcurrentTransactions);
        }

        let is_open = transaction.state == TransactionState::Ongoing;
        if is_open && transaction.contains_all(&command.partitions) {
            return Ok(None);
        }

        let mut added = Transaction {
            state: TransactionState::Ongoing,
            start_ms: if is_open { transaction.start_ms } else { self.now.wall_ms },
            client_version: command.client_version,
            ..transaction.clone()
        };
        added.add(&command.partitions);

        let id = &command.transactional_id;
        // The whole state of a transactional id must fit into one record batch.
        if !self.fits(id, &added) {
            // From transaction version 2, a Produce request adds its partition and gets this error too.
            // MESSAGE_TOO_LARGE would make its producer split the batch.
            return Err(ErrorCode::PolicyViolation);
        }
        let growth = added.bytes(id).saturating_sub(transaction.bytes(id));
        // `memory_with` is the transactions' memory in all coordinators of the node, plus `growth`. `soft` is the state
        // that is not in the log. It counts the rejection, so that the node can report the limit to the operator.
        if self.memory_with(growth) > self.soft.options.max_bytes {
            self.soft.rejections.note(&state_machine::limits::TRANSACTION_MEMORY);
            return Err(ErrorCode::PolicyViolation);
        }
        Ok(Some(added))
    }

    /// Reports for each partition whether it is part of the producer's transaction, without adding any.
    pub(crate) fn verify_partitions(&mut self, ticket: Ticket, command: VerifyPartitions) {
        let answer = match self.check_writer(&command.transactional_id, command.producer) {
            Err(code) => command.response_with(code),
            Ok(transaction) if transaction.state.is_prepared() => {
                command.response_with(ErrorCode::ConcurrentTransactions)
            }
            Ok(transaction) => {
                let mut verified = Vec::new();
                for (topic, partitions) in &command.partitions {
                    for &partition in partitions {
                        let is_added = transaction.contains(topic, partition);
                        let error = if is_added { ErrorCode::None } else { ErrorCode::TransactionAbortable };
                        verified.push(VerifiedPartition { topic: topic.clone(), partition, error });
                    }
                }
                Answer::Verified(verified)
            }
        };
        self.answer(ticket, answer);
    }

    /// Checks that this is the producer's current id and epoch. While a transaction is completing, its successor is
    /// accepted too, because the client may already know it.
    /// The successor is the producer id and epoch for the next transaction.
    fn check_writer(&self, transactional_id: &Str, producer: Producer) -> Result<&Transaction, ErrorCode> {
        if transactional_id.is_empty() {
            return Err(ErrorCode::InvalidRequest);
        }
        let transaction = self.transaction(transactional_id).ok_or(ErrorCode::InvalidProducerIdMapping)?;
        if transaction.state.is_prepared() && producer == transaction.successor() {
            return Ok(transaction);
        }
        if transaction.producer.id != producer.id {
            return Err(ErrorCode::InvalidProducerIdMapping);
        }
        if transaction.producer.epoch != producer.epoch {
            return Err(ErrorCode::ProducerFenced);
        }
        Ok(transaction)
    }
}
