//! The errors of sends and transactions.

use std::time::Duration;

use types::{ErrorCode, TopicPartition};

use crate::connection::RequestError;

/// A send failed. After a timeout or a disconnect, the broker may still have written the record.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SendError {
    /// The topic's metadata has an error that is not retriable, or that lasted for `max.block.ms`.
    #[error("the topic {topic} cannot be written to: {code}{}", if after.is_zero() { String::new() } else { format!(" (retried for {after:?})") })]
    Topic {
        /// The topic.
        topic: String,
        /// The error code in the topic's metadata.
        code: ErrorCode,
        /// How long the producer retried. It is zero if the error is not retriable.
        after: Duration,
    },
    /// The metadata request failed.
    #[error("no metadata for topic {topic}: {error}")]
    Metadata {
        /// The topic.
        topic: String,
        /// The cause.
        error: RequestError,
    },
    /// The topic has no such partition.
    #[error("{0} does not exist")]
    NoPartition(TopicPartition),
    /// The record's timestamp is negative, and not -1, which stands for no timestamp.
    #[error("the timestamp {0} is negative; use milliseconds since 1970")]
    InvalidTimestamp(i64),
    /// The record exceeds `max.request.size` or `buffer.memory`.
    #[error("the record has {size} bytes, which exceeds the limit of {limit} set by `{key}`")]
    TooLarge {
        /// The record's uncompressed size in bytes, including the batch header.
        size: usize,
        /// The limit in bytes.
        limit: usize,
        /// The configuration key that sets the limit.
        key: &'static str,
    },
    /// `buffer.memory` was full for `max.block.ms`.
    #[error("`buffer.memory` stayed full for {0:?}: records are produced faster than the brokers accept them")]
    BufferFull(Duration),
    /// The record was not acknowledged within `delivery.timeout.ms`. It may have been written.
    #[error("delivery to {partition} timed out after {after:?}{}", last_failure(last.as_deref()))]
    TimedOut {
        /// The partition.
        partition: TopicPartition,
        /// The value of `delivery.timeout.ms`.
        after: Duration,
        /// The error of the last attempt, if one failed.
        last: Option<Box<SendError>>,
    },
    /// The batch failed with an error code that is not retriable, or its retries are exhausted.
    #[error("{partition} rejected the batch: {code}{}{}", parenthesized(message.as_deref()), remedy(*code))]
    Refused {
        /// The partition.
        partition: TopicPartition,
        /// The error code.
        code: ErrorCode,
        /// The error message, if there is one.
        message: Option<String>,
    },
    /// A request that the batch depends on failed without a usable response.
    #[error("{partition}: {error}")]
    Request {
        /// The partition.
        partition: TopicPartition,
        /// The cause.
        error: RequestError,
    },
    /// The batch could not be encoded, compressed or split.
    #[error("cannot build the batch for {partition}: {reason}")]
    Batch {
        /// The partition.
        partition: TopicPartition,
        /// The cause.
        reason: String,
    },
    /// The transaction state does not allow the send: no transaction is open, it must be aborted, or the producer had a
    /// fatal error.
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
    /// Returns the corresponding Kafka error code, if there is one.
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

fn parenthesized(message: Option<&str>) -> String {
    message.map(|message| format!(" ({message})")).unwrap_or_default()
}

/// The hint for an error message. As in Java's client, InitProducerId fails with CLUSTER_AUTHORIZATION_FAILED if the
/// principal may not write to any topic.
fn remedy(code: ErrorCode) -> &'static str {
    match code {
        ErrorCode::ClusterAuthorizationFailed => "; the principal needs Write on the topic, and no ACL may deny it",
        _ => "",
    }
}

fn last_failure(last: Option<&SendError>) -> String {
    last.map(|last| format!(": {last}")).unwrap_or_default()
}

/// A transactional operation failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransactionError {
    /// The call is not allowed in the producer's current state, like Java's `IllegalStateException`.
    #[error("{call} is not allowed in the current state: {state}")]
    WrongState {
        /// The name of the method.
        call: &'static str,
        /// A description of the current state.
        state: &'static str,
    },
    /// An operation in the transaction failed. Call `abort_transaction`, then begin a new transaction.
    #[error("the transaction must be aborted: {0}")]
    Abortable(String),
    /// The producer is unusable and must be closed. For example, another producer with the same `transactional.id` has
    /// fenced it, or it is not authorized.
    #[error("the producer had a fatal error: {code}: close it{}", parenthesized(message.as_deref()))]
    Fatal {
        /// The error code.
        code: ErrorCode,
        /// The error message, if there is one.
        message: Option<String>,
    },
    /// The coordinator did not complete the request within `max.block.ms`. The same call may be retried.
    #[error("{call} timed out after {after:?}: {last}")]
    TimedOut {
        /// The name of the method.
        call: &'static str,
        /// The value of `max.block.ms`.
        after: Duration,
        /// The error of the last attempt.
        last: String,
    },
}

impl TransactionError {
    /// Returns the corresponding Kafka error code, if there is one.
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            TransactionError::Fatal { code, .. } => Some(*code),
            TransactionError::TimedOut { .. } => Some(ErrorCode::RequestTimedOut),
            _ => None,
        }
    }

    /// Returns true if the producer can continue after `abort_transaction`.
    pub fn is_abortable(&self) -> bool {
        matches!(self, TransactionError::Abortable(_))
    }
}
