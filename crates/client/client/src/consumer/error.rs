//! The errors of the consumer.

use std::time::Duration;

use types::{ErrorCode, Offset, TopicPartition};

use crate::admin::AdminError;
use crate::connection::{ConnectError, RequestError};

/// A consumer operation failed. Polling can continue unless [`ConsumerError::is_fatal`] is true.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConsumerError {
    /// An argument is invalid, or the call is not allowed in the consumer's state, such as a poll without a
    /// subscription.
    #[error("{0}")]
    WrongUse(String),
    /// The partition has no committed offset and `auto.offset.reset` is `none`. Seek to a start offset.
    #[error("{partition} has no committed offset and `auto.offset.reset` is none: seek to a start offset")]
    NoOffset {
        /// The partition.
        partition: TopicPartition,
    },
    /// The position is outside the log and `auto.offset.reset` is `none`. Seek to a valid offset.
    #[error("offset {offset} is out of range for {partition}, and `auto.offset.reset` is none: seek to a valid offset")]
    OffsetOutOfRange {
        /// The partition.
        partition: TopicPartition,
        /// The requested offset.
        offset: Offset,
    },
    /// A new leader lacks records that were already consumed (KIP-320), and `auto.offset.reset` is `none`. Seek to a
    /// valid offset. Java's `LogTruncationException`.
    #[error(
        "{partition} was truncated: the consumer read up to offset {position}, but the leader's log diverges {}; seek \
         to a valid offset",
        end.map_or("there".to_owned(), |end| format!("from offset {end}"))
    )]
    Truncated {
        /// The partition.
        partition: TopicPartition,
        /// The offset of the next record that would have been read.
        position: Offset,
        /// The offset at which the leader's log diverges, if the leader reported it.
        end: Option<Offset>,
    },
    /// A record batch is corrupt. Seek past it to continue.
    #[error("the batch of {partition} at offset {offset} is corrupt: {reason}")]
    Corrupt {
        /// The partition.
        partition: TopicPartition,
        /// The offset at which reading failed.
        offset: Offset,
        /// A description of the corruption.
        reason: String,
    },
    /// A partition cannot be read.
    #[error("{partition} cannot be read: {code}")]
    Partition {
        /// The partition.
        partition: TopicPartition,
        /// The Kafka error code.
        code: ErrorCode,
    },
    /// A topic cannot be subscribed to.
    #[error("the topic {topic} cannot be read: {code}")]
    Topic {
        /// The topic.
        topic: String,
        /// The Kafka error code.
        code: ErrorCode,
    },
    /// The coordinator rejected this member, or a broker rejected its share session. See [`ConsumerError::is_fatal`].
    #[error("the coordinator of group {group} returned an error: {code}{}", message_suffix(message.as_deref()))]
    Group {
        /// The group.
        group: String,
        /// The Kafka error code.
        code: ErrorCode,
        /// The coordinator's error message, if any.
        message: Option<String>,
    },
    /// Offsets were not committed.
    #[error(transparent)]
    Commit(#[from] CommitError),
    /// An offset lookup or another admin request failed.
    #[error(transparent)]
    Admin(#[from] AdminError),
    /// A request got no response.
    #[error(transparent)]
    Request(#[from] RequestError),
    /// The call timed out.
    #[error("{call} timed out after {after:?}")]
    TimedOut {
        /// The name of the method.
        call: &'static str,
        /// The timeout that expired.
        after: Duration,
    },
}

impl ConsumerError {
    /// Returns the Kafka error code, if there is one.
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            ConsumerError::Partition { code, .. }
            | ConsumerError::Topic { code, .. }
            | ConsumerError::Group { code, .. } => Some(*code),
            // Kafka has no code for a truncation, which the client detects itself. It has the same remedy, a seek.
            ConsumerError::OffsetOutOfRange { .. } | ConsumerError::Truncated { .. } => {
                Some(ErrorCode::OffsetOutOfRange)
            }
            ConsumerError::Corrupt { .. } => Some(ErrorCode::CorruptMessage),
            ConsumerError::Commit(error) => error.code(),
            ConsumerError::Admin(error) => error.code(),
            ConsumerError::Request(error) => error.code(),
            ConsumerError::TimedOut { .. } => Some(ErrorCode::RequestTimedOut),
            ConsumerError::WrongUse(_) | ConsumerError::NoOffset { .. } => None,
        }
    }

    /// Returns the partition that the error concerns, if any.
    pub fn partition(&self) -> Option<&TopicPartition> {
        match self {
            ConsumerError::NoOffset { partition }
            | ConsumerError::OffsetOutOfRange { partition, .. }
            | ConsumerError::Truncated { partition, .. }
            | ConsumerError::Corrupt { partition, .. }
            | ConsumerError::Partition { partition, .. } => Some(partition),
            _ => None,
        }
    }

    /// Returns true for [`ConsumerError::Group`], after which further polls of a [`Consumer`](crate::Consumer) fail
    /// too.
    ///
    /// No error is fatal for a [`ShareConsumer`](crate::ShareConsumer), even if this returns true. It keeps retrying,
    /// and its polls succeed again once the cause, such as a missing ACL, is fixed.
    pub fn is_fatal(&self) -> bool {
        matches!(self, ConsumerError::Group { .. })
    }

    /// Returns true for a [`ConsumerError::Group`] whose cause is a failed authentication. That variant has a failed
    /// connection only as text.
    #[doc(hidden)]
    pub fn is_group_authentication_failure(&self) -> bool {
        let ConsumerError::Group { message: Some(message), .. } = self else { return false };
        ConnectError::is_authentication_message(message)
    }
}

fn message_suffix(message: Option<&str>) -> String {
    message.map(|message| format!(" ({message})")).unwrap_or_default()
}

/// Offsets were not committed, or it is not known whether they were.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CommitError {
    /// `group.id` is not set.
    #[error("committing offsets requires a group: set `group.id`")]
    NoGroup,
    /// The group has removed this member or reassigned its partitions. Java's `CommitFailedException`.
    #[error(
        "the group has reassigned the partitions to other members ({0}): poll more often, raise \
         `max.poll.interval.ms` or lower `max.poll.records`"
    )]
    Fenced(ErrorCode),
    /// The group is rebalancing. Poll, then commit the partitions that are still assigned.
    #[error("the group is rebalancing: poll, then commit again")]
    Rebalancing,
    /// The coordinator rejected the commit with this error code.
    #[error("the coordinator rejected the commit: {0}")]
    Refused(ErrorCode),
    /// The request got no response.
    #[error(transparent)]
    Request(#[from] RequestError),
    /// The commit did not succeed within `default.api.timeout.ms`, or too many commits are already pending.
    #[error("the commit timed out after {after:?}: {last}")]
    TimedOut {
        /// The timeout that expired.
        after: Duration,
        /// The error of the last attempt.
        last: String,
    },
    /// The consumer was dropped before the commit completed.
    #[error("the consumer was dropped before the commit completed")]
    Dropped,
}

impl CommitError {
    /// Returns the Kafka error code, if there is one.
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            CommitError::Fenced(code) | CommitError::Refused(code) => Some(*code),
            CommitError::Rebalancing => Some(ErrorCode::RebalanceInProgress),
            CommitError::Request(error) => error.code(),
            CommitError::TimedOut { .. } => Some(ErrorCode::RequestTimedOut),
            CommitError::NoGroup | CommitError::Dropped => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ConnectFailure;

    #[test]
    fn failed_authentication_is_recognized_in_a_group_error() {
        let group_error = |reason| {
            let cause = RequestError::Connect(ConnectError { address: "broker:9092".to_owned(), reason });
            let code = ErrorCode::UnknownServerError;
            ConsumerError::Group { group: "shop".to_owned(), code, message: Some(cause.to_string()) }
        };
        let rejected = group_error(ConnectFailure::Authentication("wrong password".to_owned()));
        assert!(rejected.is_group_authentication_failure());
        assert!(!group_error(ConnectFailure::NoToken("timed out".to_owned())).is_group_authentication_failure());
    }
}
