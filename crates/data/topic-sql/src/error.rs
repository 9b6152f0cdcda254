//! Why a query fails.

use types::ErrorCode;
use vltava_client::AdminError;

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

/// The kinds differ in their remedies, which each caller names in its own terms.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// The statement is wrong, or names a topic or a column that does not exist.
    Invalid,
    /// The caller may not read a topic or a schema.
    Denied,
    /// A record cannot be decoded, or has a value that does not fit its column.
    Record,
    /// Retention or a truncation has deleted input.
    Deleted,
    /// A partition or the registry is unavailable. The same query may succeed later.
    Unavailable,
    /// The query needs more memory than its limit.
    Memory,
    /// The query writes more temporary data than its limit.
    Disk,
    /// The query runs longer than its limit.
    Time,
    /// The caller has dropped the query.
    Cancelled,
}

/// An error with a message that quotes no record's content.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    /// Its kind.
    pub kind: ErrorKind,
    /// What has happened.
    pub message: String,
}

pub(crate) const NO_REGISTRY: &str = "it seems to have a schema, and no Schema Registry is known";
const NO_ACL: &str = "no ACL allows READ on the topic";

impl Error {
    /// Whether the cause may be that the query has no registry.
    pub fn lacks_registry(&self) -> bool {
        self.message.contains(NO_REGISTRY)
    }

    /// Whether the query's principal may not read a topic.
    pub fn lacks_acl(&self) -> bool {
        self.kind == ErrorKind::Denied && self.message.ends_with(NO_ACL)
    }

    /// Whether the registry has rejected the query's credentials, or their absence.
    pub fn is_denied_by_registry(&self) -> bool {
        self.kind == ErrorKind::Denied
            && ["401", "403"].iter().any(|status| self.message.contains(&format!("error {status}")))
    }

    /// Whether an `@latest` table has exceeded the memory limit. It has all keys, so a later start does not help.
    pub fn is_latest_too_large(&self) -> bool {
        self.kind == ErrorKind::Memory && self.message.contains(crate::table::LATEST_SUFFIX)
    }

    pub(crate) fn new(kind: ErrorKind, message: impl ToString) -> Error {
        Error { kind, message: message.to_string() }
    }

    pub(crate) fn invalid(message: impl ToString) -> Error {
        Error::new(ErrorKind::Invalid, message)
    }

    pub(crate) fn cancelled() -> Error {
        Error::new(ErrorKind::Cancelled, "the query was cancelled")
    }

    /// Like [`Error::of_cluster`]. A denial names the topic, because an ACL is about that.
    pub(crate) fn of_partition(topic: &str, partition: i32, error: &AdminError) -> Error {
        match error.code() {
            Some(ErrorCode::TopicAuthorizationFailed) => Error::of_cluster(topic, error),
            _ => Error::of_cluster(&format!("{topic}-{partition}"), error),
        }
    }

    /// Converts the error of a request that reads `source`, which is a topic or one of its partitions.
    pub(crate) fn of_cluster(source: &str, error: &AdminError) -> Error {
        match (error.code(), error) {
            (Some(ErrorCode::TopicAuthorizationFailed), _) => {
                Error::new(ErrorKind::Denied, format!("cannot read {source}: {NO_ACL}"))
            }
            (Some(ErrorCode::OffsetOutOfRange), _) => {
                Error::new(ErrorKind::Deleted, format!("records of {source} were deleted before the query read them"))
            }
            // A non-retriable error, such as a failed authentication, is not `Unavailable`, which suggests a later
            // attempt.
            (_, AdminError::Request(cause)) if !cause.is_retriable() => {
                Error::new(ErrorKind::Denied, format!("cannot read {source}: {error}"))
            }
            _ => Error::new(ErrorKind::Unavailable, format!("cannot read {source}: {error}")),
        }
    }
}
