//! Why an instance stops, and which errors it recovers from.

use std::fmt::Display;
use std::path::PathBuf;
use std::sync::Arc;

use streams_plan::PlanError;
use vltava_client::{
    AdminError, CommitError, ConfigError, ConsumerError, CoordinatorError, ErrorCode, SendError, TransactionError,
};

use crate::{StoreError, TaskError, TopologyError};

/// Why an instance cannot start, or why it has stopped.
#[derive(Clone, thiserror::Error)]
#[non_exhaustive]
pub enum StreamsError {
    /// The topology is invalid.
    #[error(transparent)]
    Topology(#[from] TopologyError),
    /// The configuration is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// Another instance uses the state directory.
    #[error("state directory {} is locked by another instance; stop it, or give each its own `state.dir`", .0.display())]
    Locked(PathBuf),
    /// These source topics do not exist.
    #[error("source topics {} do not exist; create them before starting the application", .0.join(", "))]
    MissingSourceTopics(Vec<String>),
    /// Joined topics differ in their partition counts, or an internal topic has the wrong count.
    #[error("{0}")]
    Partitioning(String),
    /// A record, a codec, user code or a store failed.
    #[error(transparent)]
    Task(Arc<TaskError>),
    /// The cluster rejected a request, or kept failing for `task.timeout.ms`.
    #[error("{0}")]
    Cluster(String),
    /// The state directory or a thread failed.
    #[error("{0}")]
    System(String),
    /// A changelog, a repartition topic or unread input was deleted or truncated, or the state does not fit the
    /// committed offsets. See [`LostState`](crate::LostState).
    #[error("{0}")]
    LostState(String),
    /// A store was added or renamed, or was built with other windows, another operator or other codecs.
    #[error("{0}")]
    ChangedStore(String),
}

/// The message with its remedy, because a `main` that returns the error prints this form.
impl std::fmt::Debug for StreamsError {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        Display::fmt(self, out)
    }
}

impl From<PlanError> for StreamsError {
    fn from(error: PlanError) -> StreamsError {
        match error {
            PlanError::MissingSourceTopics(names) => StreamsError::MissingSourceTopics(names),
            PlanError::IncorrectlyPartitioned(text) => StreamsError::Partitioning(text),
            PlanError::InvalidTopology(text) => TopologyError(vec![text]).into(),
        }
    }
}

/// An error with the way to handle it.
#[derive(Clone, Debug)]
pub(super) enum Fault {
    /// The thread drops its uncommitted work and starts again from the last commit.
    Retry(String),
    /// The instance deletes its stores and rebuilds them.
    Corrupt(String),
    /// The instance closes its threads, opens its global tables again, and restarts the threads.
    Reload(String),
    Fatal(StreamsError),
}

impl Fault {
    /// Classifies an error of the cluster. Codes that only an operator can fix are fatal.
    /// All other errors are retried, also those without a code, such as a lost connection.
    pub fn of_cluster(code: Option<ErrorCode>, error: &dyn Display) -> Fault {
        use ErrorCode::*;
        match code {
            Some(
                ClusterAuthorizationFailed
                | GroupAuthorizationFailed
                | TopicAuthorizationFailed
                | TransactionalIdAuthorizationFailed
                | SaslAuthenticationFailed
                | InvalidCommitOffsetSize
                | InvalidConfig
                | InvalidGroupId
                | InvalidPartitions
                | InvalidRecord
                | InvalidReplicationFactor
                | InvalidRequiredAcks
                | InvalidTimestamp
                | InvalidTopicException
                | InvalidTransactionTimeout
                | MessageTooLarge
                | OffsetMetadataTooLarge
                | PolicyViolation
                | RecordListTooLarge
                | UnsupportedCompressionType
                | UnsupportedSaslMechanism
                | UnsupportedVersion,
            ) => Fault::rejected(error),
            _ => Fault::Retry(error.to_string()),
        }
    }

    /// A fatal error of the cluster, which stops the instance.
    pub fn rejected(error: &dyn Display) -> Fault {
        Fault::Fatal(StreamsError::Cluster(error.to_string()))
    }

    /// The error that the application gets when the instance has given up on recovering from this fault.
    pub fn into_error(self) -> StreamsError {
        match self {
            Fault::Retry(reason) | Fault::Reload(reason) => StreamsError::Cluster(reason),
            Fault::Corrupt(reason) => StreamsError::System(format!("rebuilding the stores did not help: {reason}")),
            Fault::Fatal(error) => error,
        }
    }
}

impl From<StreamsError> for Fault {
    fn from(error: StreamsError) -> Fault {
        Fault::Fatal(error)
    }
}

impl From<ConfigError> for Fault {
    fn from(error: ConfigError) -> Fault {
        Fault::Fatal(error.into())
    }
}

impl From<TaskError> for Fault {
    fn from(error: TaskError) -> Fault {
        match error {
            TaskError::Store(StoreError::Corrupt(_)) => Fault::Corrupt(error.to_string()),
            error => Fault::Fatal(StreamsError::Task(Arc::new(error))),
        }
    }
}

impl From<StoreError> for Fault {
    fn from(error: StoreError) -> Fault {
        TaskError::Store(error).into()
    }
}

impl From<SendError> for Fault {
    fn from(error: SendError) -> Fault {
        match error {
            SendError::Topic { .. } | SendError::NoPartition(_) => {
                Fault::rejected(&format_args!("{error}; check that the output topic exists and may be written"))
            }
            error => Fault::of_cluster(error.code(), &error),
        }
    }
}

impl From<ConsumerError> for Fault {
    fn from(error: ConsumerError) -> Fault {
        use ConsumerError::{Corrupt, NoOffset, OffsetOutOfRange, Truncated};
        match error {
            // Starting again from the last commit would meet the same record or offset, so these are fatal.
            Corrupt { .. } | NoOffset { .. } | OffsetOutOfRange { .. } | Truncated { .. } => Fault::rejected(&error),
            error => Fault::of_cluster(error.code(), &error),
        }
    }
}

impl From<CoordinatorError> for Fault {
    fn from(error: CoordinatorError) -> Fault {
        match &error {
            CoordinatorError::Request(cause) if cause.is_retriable() => Fault::Retry(error.to_string()),
            CoordinatorError::NotFound { code, .. } if code.is_retriable() => Fault::Retry(error.to_string()),
            _ => Fault::rejected(&error),
        }
    }
}

impl From<TransactionError> for Fault {
    fn from(error: TransactionError) -> Fault {
        if error.code() == Some(ErrorCode::TransactionalIdAuthorizationFailed) {
            return Fault::rejected(&format_args!(
                "{error}. Exactly-once processing is the default for a topology with state. Allow Write on the \
                 transactional ids that start with the application id and `-`, as the role `streams` does, or set \
                 `processing.guarantee=at_least_once`"
            ));
        }
        Fault::of_cluster(error.code(), &error)
    }
}

impl From<CommitError> for Fault {
    fn from(error: CommitError) -> Fault {
        Fault::of_cluster(error.code(), &error)
    }
}

impl From<AdminError> for Fault {
    fn from(error: AdminError) -> Fault {
        Fault::of_cluster(error.code(), &error)
    }
}
