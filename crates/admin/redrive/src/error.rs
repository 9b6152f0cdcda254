//! Why a redrive stops at a dead letter, or does not start.

use std::fmt::Display;

use types::{ErrorCode, Offset, TopicPartition};
use vltava_client::{AclOperation, AclResourceType, AdminError, ConfigError, ConsumerError, SendError};

/// Why a redrive cannot continue. The texts name the command's flags, and contain no key or value of a record.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages say it")]
pub enum Error {
    #[error("the group has no `errors.deadletterqueue.topic.name`: name its dead letter topic with --topic")]
    NoTopic,
    #[error("{action}: {error}")]
    Admin { action: String, error: AdminError },
    #[error("{action}: the principal needs {operation:?} on the {} {name} ({code})", kind.name().to_lowercase())]
    Denied { action: String, code: ErrorCode, operation: AclOperation, kind: AclResourceType, name: String },
    #[error(
        "another redrive of this group is running; if it was killed, try again when its session has timed out, by \
         default after 45 seconds"
    )]
    Running,
    #[error(
        "a redrive needs the consumer group protocol: run `vltava features upgrade group.version=1`, and keep \
         `consumer` in the brokers' `group.coordinator.rebalance.protocols`"
    )]
    NoConsumerProtocol,
    #[error("{text}")]
    Progress { text: String, code: Option<ErrorCode> },
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    Decode(#[from] ConsumerError),
    #[error("cannot read offset {1} of {0}: check for an open transaction or a quota, and try again")]
    Unreadable(TopicPartition, Offset),
    #[error(
        "{0} has records that are not replicated yet, which an earlier redrive may have sent: try again when its \
         replicas are in sync"
    )]
    Uncommitted(TopicPartition),
    #[error("cannot find the log end of {0}: {1}; try again")]
    UnknownEnd(TopicPartition, String),
    #[error("a dead letter has no valid topic, partition and offset headers")]
    NoSource,
    #[error(
        "the record at offset {offset} of {partition} {reason}{}",
        if *has_copy { "; --use-copies sends its key and value without the application's headers" } else { "" }
    )]
    NoOriginal { partition: TopicPartition, offset: Offset, reason: Mismatch, has_copy: bool },
    #[error("the group has no offsets in {0}; --allow-topic sends to that topic anyway")]
    ForeignTopic(String),
    #[error(
        "{0} is compacted, so a record would replace any newer value of its key; --allow-compacted sends it anyway"
    )]
    Compacted(String),
    #[error(transparent)]
    Send(#[from] SendError),
}

/// Why the record at a dead letter's offset is not sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages say it")]
pub enum Mismatch {
    #[error("was deleted or aborted")]
    Deleted,
    #[error("differs from the dead letter's copy")]
    Differs,
    #[error("is not the original, because the topic was recreated")]
    Recreated,
    #[error("is not the original, because the log was truncated")]
    Truncated,
    #[error("cannot be verified (if the topic was neither recreated nor truncated, add --allow-unverified)")]
    Unverified,
    #[error("has a header name that is not UTF-8")]
    HeaderName,
}

impl Error {
    /// Whether the record cannot be restored, so that [`Options::skip_missing`](crate::Options) passes it.
    pub fn is_missing(&self) -> bool {
        match self {
            Error::NoSource | Error::NoOriginal { .. } | Error::ForeignTopic(_) => true,
            // The topic rejects this one record as too large or invalid, and may accept others.
            Error::Send(error) => crate::sender::is_about_record(error),
            _ => false,
        }
    }

    /// Whether an ACL is missing, so that every other letter would fail too.
    pub fn is_denial(&self) -> bool {
        match self {
            Error::Denied { .. } => true,
            Error::Send(error) => {
                matches!(
                    error.code(),
                    Some(ErrorCode::TopicAuthorizationFailed | ErrorCode::ClusterAuthorizationFailed)
                )
            }
            _ => false,
        }
    }

    /// The failure of a call that needs `operation` on a topic.
    pub(crate) fn of_topic(action: impl Display, error: AdminError, operation: AclOperation, topic: &str) -> Error {
        Error::of_call(action, error, operation, &[(AclResourceType::Topic, topic)])
    }

    /// The failure of a call that needs `operation` on each of these resources.
    /// An authorization error becomes `Denied`, and names the resource whose type fits its code.
    pub(crate) fn of_call(
        action: impl Display,
        error: AdminError,
        operation: AclOperation,
        resources: &[(AclResourceType, &str)],
    ) -> Error {
        let denied = resources.iter().find(|(kind, _)| match error.code() {
            Some(ErrorCode::TopicAuthorizationFailed) => *kind == AclResourceType::Topic,
            Some(ErrorCode::GroupAuthorizationFailed) => *kind == AclResourceType::Group,
            _ => false,
        });
        let action = action.to_string();
        match denied.zip(error.code()) {
            Some((&(kind, name), code)) => Error::Denied { action, code, operation, kind, name: name.to_owned() },
            None => Error::Admin { action, error },
        }
    }
}
