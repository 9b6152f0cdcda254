//! Why a consumer cannot go on, or could not do what it was asked.

use std::time::Duration;

use types::{ErrorCode, Offset, TopicPartition};

use crate::admin::AdminError;
use crate::connection::RequestError;

/// Something a consumer was to do failed. Polling may go on unless [`ConsumerError::is_fatal`] says otherwise.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConsumerError {
    /// The call does not fit how the consumer is used.
    #[error("{0}")]
    WrongUse(String),
    /// `auto.offset.reset` is none, and nothing says where to begin.
    #[error("{partition} has no committed offset and `auto.offset.reset` is none: seek to a start offset")]
    NoOffset {
        /// The partition.
        partition: TopicPartition,
    },
    /// `auto.offset.reset` is none, and the offset is not in the log any more, or not yet.
    #[error("offset {offset} is out of range for {partition}, and `auto.offset.reset` is none: seek to a valid offset")]
    OffsetOutOfRange {
        /// The partition.
        partition: TopicPartition,
        /// The offset that was asked for.
        offset: Offset,
    },
    /// `auto.offset.reset` is none, and a new leader does not have all records that were read (KIP-320).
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
        /// Where the leader's log parts from what was read; `None` where it does not say.
        end: Option<Offset>,
    },
    /// A batch is damaged. Seeking beyond it goes on.
    #[error("the batch of {partition} at offset {offset} is corrupt: {reason}")]
    Corrupt {
        /// The partition.
        partition: TopicPartition,
        /// Where the batch begins.
        offset: Offset,
        /// What is wrong with it.
        reason: String,
    },
    /// A partition cannot be read.
    #[error("{partition} cannot be read: {code}")]
    Partition {
        /// The partition.
        partition: TopicPartition,
        /// Kafka's code.
        code: ErrorCode,
    },
    /// A topic cannot be subscribed to.
    #[error("the topic {topic} cannot be read: {code}")]
    Topic {
        /// The topic.
        topic: String,
        /// Kafka's code.
        code: ErrorCode,
    },
    /// The group does not take this member.
    #[error("the coordinator of group {group} returned an error: {code}{}", words(message.as_deref()))]
    Group {
        /// The group.
        group: String,
        /// Kafka's code.
        code: ErrorCode,
        /// The coordinator's words, where it gave some.
        message: Option<String>,
    },
    /// Offsets were not committed.
    #[error(transparent)]
    Commit(#[from] CommitError),
    /// A question to the cluster failed.
    #[error(transparent)]
    Admin(#[from] AdminError),
    /// A request has no answer.
    #[error(transparent)]
    Request(#[from] RequestError),
    /// The time for the call is over.
    #[error("{call} timed out after {after:?}")]
    TimedOut {
        /// The call.
        call: &'static str,
        /// The time it had.
        after: Duration,
    },
}

impl ConsumerError {
    /// Kafka's code, where there is one.
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            ConsumerError::Partition { code, .. }
            | ConsumerError::Topic { code, .. }
            | ConsumerError::Group { code, .. } => Some(*code),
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

    /// The partition that it is about, where it is about one.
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

    /// Is the consumer of no more use as a member of its group?
    pub fn is_fatal(&self) -> bool {
        matches!(self, ConsumerError::Group { .. })
    }
}

fn words(message: Option<&str>) -> String {
    message.map(|message| format!(" ({message})")).unwrap_or_default()
}

/// Offsets were not committed, or it is not known whether they were.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CommitError {
    /// The consumer has no group.
    #[error("committing offsets requires a group: set `group.id`")]
    NoGroup,
    /// The group has gone on without this member: its partitions belong to others now.
    #[error(
        "the group has reassigned the partitions to other members ({0}): poll more often, raise \
         `max.poll.interval.ms` or lower `max.poll.records`"
    )]
    Fenced(ErrorCode),
    /// The group is dividing its partitions anew: poll, then commit what is still this member's.
    #[error("the group is rebalancing: poll, then commit again")]
    Rebalancing,
    /// The coordinator refused.
    #[error("the coordinator rejected the commit: {0}")]
    Refused(ErrorCode),
    /// The request has no answer.
    #[error(transparent)]
    Request(#[from] RequestError),
    /// The time for the commit is over.
    #[error("the commit timed out after {after:?}: {last}")]
    TimedOut {
        /// The time it had.
        after: Duration,
        /// What the last attempt failed with.
        last: String,
    },
    /// The consumer was dropped before.
    #[error("the consumer was dropped before the commit completed")]
    Dropped,
}

impl CommitError {
    /// Kafka's code, where there is one.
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
