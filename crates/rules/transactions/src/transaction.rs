//! `Transaction`: the durable state of one transactional id, which is its newest record.

use std::collections::{BTreeMap, BTreeSet};

use internal_records::TransactionLogValue;
use internal_records::transaction_log_value::TransactionPartition;
use types::{NO_TIMESTAMP, Str, TimestampMs};

use crate::TransactionState;

/// No producer id.
pub(crate) const NO_PRODUCER_ID: i64 = -1;
/// The highest epoch that a producer gets. One more is reserved, so that the producer can always be fenced.
pub(crate) const LAST_EPOCH: i16 = i16::MAX - 1;

/// The approximate memory of a transactional id with its deadline, of a topic in its transaction, and of a partition,
/// excluding names.
const ID_BYTES: usize = 1_024;
const TOPIC_BYTES: usize = 256;
const PARTITION_BYTES: usize = 8;

/// Partitions by topic.
pub type Partitions = BTreeMap<Str, BTreeSet<i32>>;

/// A producer id with one of its epochs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Producer {
    /// Its id.
    pub id: i64,
    /// Its epoch: the higher fences the lower.
    pub epoch: i16,
}

/// The state of a transactional id.
#[derive(Clone, Debug, PartialEq)]
pub struct Transaction {
    /// The producer that may write.
    pub producer: Producer,
    /// The producer id before the last change of this state, or -1. It identifies a retry after the id has changed.
    pub previous_producer_id: i64,
    /// The producer id that takes over when the transaction is complete, because this one's epochs are used up; -1 for
    /// none.
    pub next_producer_id: i64,
    /// How long a transaction may stay open, in milliseconds.
    pub timeout_ms: i32,
    /// The transaction's state.
    pub state: TransactionState,
    /// The partitions it wrote to, or was about to.
    pub partitions: Partitions,
    /// When it began, -1 before it has.
    pub start_ms: TimestampMs,
    /// When this record was written.
    pub last_update_ms: TimestampMs,
    /// The client's transaction version. From version 2, each transaction bumps the epoch.
    pub client_version: i16,
}

impl Transaction {
    /// A transactional id that is seen for the first time.
    pub(crate) fn new(producer_id: i64, timeout_ms: i32, now_ms: TimestampMs) -> Transaction {
        Transaction {
            producer: Producer { id: producer_id, epoch: 0 },
            previous_producer_id: NO_PRODUCER_ID,
            next_producer_id: NO_PRODUCER_ID,
            timeout_ms,
            state: TransactionState::Empty,
            partitions: Partitions::new(),
            start_ms: NO_TIMESTAMP,
            last_update_ms: now_ms,
            client_version: 0,
        }
    }

    /// The producer id and epoch that write once the transaction is complete.
    pub fn successor(&self) -> Producer {
        match self.next_producer_id {
            NO_PRODUCER_ID => self.producer,
            next => Producer { id: next, epoch: 0 },
        }
    }

    /// Whether this producer id has no epoch left for a client.
    pub(crate) fn is_exhausted(&self) -> bool {
        self.producer.epoch >= LAST_EPOCH
    }

    /// Its approximate memory, including this id.
    pub(crate) fn bytes(&self, transactional_id: &str) -> usize {
        let mut bytes = ID_BYTES + transactional_id.len();
        for (topic, partitions) in &self.partitions {
            bytes += TOPIC_BYTES + topic.len() + PARTITION_BYTES * partitions.len();
        }
        bytes
    }

    /// Does it contain all these partitions?
    pub fn contains_all(&self, partitions: &Partitions) -> bool {
        partitions.iter().all(|(topic, numbers)| {
            numbers.is_empty() || self.partitions.get(topic.as_str()).is_some_and(|known| numbers.is_subset(known))
        })
    }

    /// Does it contain this partition?
    pub fn contains(&self, topic: &str, partition: i32) -> bool {
        self.partitions.get(topic).is_some_and(|known| known.contains(&partition))
    }

    /// Adds partitions, and copies their topic names.
    pub(crate) fn add(&mut self, partitions: &Partitions) {
        for (topic, numbers) in partitions {
            match self.partitions.get_mut(topic.as_str()) {
                Some(known) => known.extend(numbers),
                None => {
                    // `detached` copies the name, so that it does not keep the request's buffer alive.
                    self.partitions.insert(topic.detached(), numbers.clone());
                }
            }
        }
    }

    /// Decodes a record's value. Returns `None` for an unknown state.
    pub(crate) fn from_value(value: &TransactionLogValue) -> Option<Transaction> {
        let state = TransactionState::from_code(value.transaction_status)?;
        // A transaction that has not begun has no partitions, even if the record lists some.
        let topics = value.transaction_partitions.iter().flatten().filter(|_| state != TransactionState::Empty);
        let partitions = topics.map(|topic| (topic.topic.detached(), topic.partition_ids.iter().copied().collect()));
        Some(Transaction {
            producer: Producer { id: value.producer_id, epoch: value.producer_epoch },
            previous_producer_id: value.previous_producer_id,
            next_producer_id: value.next_producer_id,
            timeout_ms: value.transaction_timeout_ms,
            state,
            partitions: partitions.collect(),
            start_ms: value.transaction_start_timestamp_ms,
            last_update_ms: value.transaction_last_update_timestamp_ms,
            client_version: value.client_transaction_version,
        })
    }

    /// The value of its record in `__transaction_state`. `version` is that of the record's schema. Version 0 has
    /// neither the previous and the next producer id nor the client's version.
    pub(crate) fn to_value(&self, version: i16) -> TransactionLogValue {
        let partitions = self.partitions.iter().map(|(topic, numbers)| TransactionPartition {
            topic: topic.clone(),
            partition_ids: numbers.iter().copied().collect(),
            ..TransactionPartition::default()
        });
        let mut value = TransactionLogValue {
            producer_id: self.producer.id,
            producer_epoch: self.producer.epoch,
            transaction_timeout_ms: self.timeout_ms,
            transaction_status: self.state.code(),
            transaction_partitions: (self.state != TransactionState::Empty).then(|| partitions.collect()),
            transaction_last_update_timestamp_ms: self.last_update_ms,
            transaction_start_timestamp_ms: self.start_ms,
            ..TransactionLogValue::default()
        };
        if version >= 1 {
            value.previous_producer_id = self.previous_producer_id;
            value.next_producer_id = self.next_producer_id;
            value.client_transaction_version = self.client_version;
        }
        value
    }
}
