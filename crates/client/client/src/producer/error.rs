//! Why a record was not written, and why a transaction could not go on.

use std::time::Duration;

use types::{ErrorCode, TopicPartition};

use crate::connection::RequestError;

/// A record was not written, or it is not known whether it was.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SendError {
    /// The topic is not known, or is refused; the cluster was asked until `max.block.ms` was over.
    #[error("the topic {topic} cannot be written to: {code}{}", if after.is_zero() { String::new() } else { format!(" (retried for {after:?})") })]
    Topic {
        /// The topic.
        topic: String,
        /// Kafka's code.
        code: ErrorCode,
        /// How long was asked.
        after: Duration,
    },
    /// No metadata could be had.
    #[error("no metadata for topic {topic}: {error}")]
    Metadata {
        /// The topic.
        topic: String,
        /// Why.
        error: RequestError,
    },
    /// The topic has no such partition.
    #[error("{0} does not exist")]
    NoPartition(TopicPartition),
    /// The record's timestamp is negative, and not -1, which stands for no timestamp.
    #[error("the timestamp {0} is negative; use milliseconds since 1970")]
    InvalidTimestamp(i64),
    /// The record is longer than is allowed.
    #[error("the record has {size} bytes, which exceeds the limit of {limit} set by `{key}`")]
    TooLarge {
        /// Its bytes with everything around it.
        size: usize,
        /// What is allowed.
        limit: usize,
        /// The key that says so.
        key: &'static str,
    },
    /// `buffer.memory` was full for `max.block.ms`.
    #[error("`buffer.memory` stayed full for {0:?}: records are produced faster than the brokers accept them")]
    BufferFull(Duration),
    /// `delivery.timeout.ms` is over.
    #[error("delivery to {partition} timed out after {after:?}{}", last_failure(last.as_deref()))]
    TimedOut {
        /// The partition.
        partition: TopicPartition,
        /// The time it had.
        after: Duration,
        /// What the last attempt failed with.
        last: Option<Box<SendError>>,
    },
    /// The broker refused.
    #[error("{partition} rejected the batch: {code}{}{}", words(message.as_deref()), remedy(*code))]
    Refused {
        /// The partition.
        partition: TopicPartition,
        /// Kafka's code.
        code: ErrorCode,
        /// The broker's words, where it gave some.
        message: Option<String>,
    },
    /// The request has no answer.
    #[error("{partition}: {error}")]
    Request {
        /// The partition.
        partition: TopicPartition,
        /// Why.
        error: RequestError,
    },
    /// The batch could not be made.
    #[error("cannot build the batch for {partition}: {reason}")]
    Batch {
        /// The partition.
        partition: TopicPartition,
        /// What the codec says.
        reason: String,
    },
    /// The producer cannot write any more, or not outside a transaction, or not before the present one is aborted.
    #[error(transparent)]
    Transaction(#[from] TransactionError),
    /// The transaction was aborted before the record was sent.
    #[error("the transaction was aborted before the record was sent")]
    Aborted,
    /// The producer was closed before the record was sent.
    #[error("the producer was closed before the record was sent")]
    Closed,
}

impl SendError {
    /// Kafka's code, where there is one.
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            SendError::Topic { code, .. } | SendError::Refused { code, .. } => Some(*code),
            SendError::Metadata { error, .. } | SendError::Request { error, .. } => error.code(),
            SendError::TimedOut { .. } => Some(ErrorCode::RequestTimedOut),
            SendError::TooLarge { .. } => Some(ErrorCode::MessageTooLarge),
            SendError::InvalidTimestamp(_) => Some(ErrorCode::InvalidTimestamp),
            SendError::Transaction(error) => error.code(),
            _ => None,
        }
    }
}

fn words(message: Option<&str>) -> String {
    message.map(|message| format!(" ({message})")).unwrap_or_default()
}

/// As in Java's client, a principal that may write to no topic fails in InitProducerId, with the cluster's error code.
fn remedy(code: ErrorCode) -> &'static str {
    match code {
        ErrorCode::ClusterAuthorizationFailed => "; the principal needs Write on the topic, and no ACL may deny it",
        _ => "",
    }
}

fn last_failure(last: Option<&SendError>) -> String {
    last.map(|last| format!(": {last}")).unwrap_or_default()
}

/// A transaction cannot go on.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransactionError {
    /// The call does not fit what the producer is doing.
    #[error("{call} is not allowed in the current state: {state}")]
    WrongState {
        /// The call.
        call: &'static str,
        /// What the producer is doing.
        state: &'static str,
    },
    /// Something of the transaction failed: it has to be aborted, then the next one may begin.
    #[error("the transaction must be aborted: {0}")]
    Abortable(String),
    /// The producer is of no more use: another one with its `transactional.id` is running, or it may not do what it does.
    #[error("the producer had a fatal error: {code}: close it{}", words(message.as_deref()))]
    Fatal {
        /// Kafka's code.
        code: ErrorCode,
        /// More about it.
        message: Option<String>,
    },
    /// The coordinator could not be asked in time; the call may be made again.
    #[error("{call} timed out after {after:?}: {last}")]
    TimedOut {
        /// The call.
        call: &'static str,
        /// The time it had.
        after: Duration,
        /// What the last attempt failed with.
        last: String,
    },
}

impl TransactionError {
    /// Kafka's code, where there is one.
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            TransactionError::Fatal { code, .. } => Some(*code),
            TransactionError::TimedOut { .. } => Some(ErrorCode::RequestTimedOut),
            _ => None,
        }
    }

    /// Can the producer go on after `abort_transaction`?
    pub fn is_abortable(&self) -> bool {
        matches!(self, TransactionError::Abortable(_))
    }
}
