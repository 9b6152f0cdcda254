//! The errors of a partition's appends and reads.

use batch::{BatchError, RecordError};
use storage::StorageError;
use types::{ErrorCode, LeaderEpoch, Offset};

use crate::schemas::SchemaError;

/// Why records were not appended.
#[derive(Debug, thiserror::Error)]
pub enum AppendError {
    /// The client's batch is invalid.
    #[error(transparent)]
    Batch(#[from] BatchError),
    /// The batch has not passed the topic's schema validation.
    #[error(transparent)]
    Schema(#[from] SchemaError),
    /// The log has rejected the batch, or cannot be written.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The topic is a copy that this mirror maintains.
    #[error(
        "the topic is a read-only copy that mirror '{0}' maintains: write to the source, or run `vltava mirrors promote {0}`"
    )]
    Mirrored(Box<str>),
    /// Another node leads.
    #[error("this broker is not the leader of the partition")]
    NotLeader,
    /// A diskless partition has exceeded `vltava.diskless.backlog.ms`.
    #[error(
        "uploads to the object store are too far behind; run `vltava store check`, or set vltava.diskless.direct=auto"
    )]
    UploadBacklog,
    /// `min.insync.replicas` is not met.
    #[error("the ISR has {in_sync} replica(s), but {required} are required")]
    NotEnoughReplicas {
        /// The current size of the ISR.
        in_sync: usize,
        /// `min.insync.replicas`.
        required: usize,
    },
}

impl AppendError {
    pub fn code(&self) -> ErrorCode {
        match self {
            AppendError::Batch(error) => error.code(),
            AppendError::Schema(error) => error.code(),
            AppendError::Storage(error) => error.code(),
            // Producers do not retry this error, and the topic stays read-only until it is promoted.
            AppendError::Mirrored(_) => ErrorCode::PolicyViolation,
            AppendError::NotLeader => ErrorCode::NotLeaderOrFollower,
            // Producers retry NOT_ENOUGH_REPLICAS, which suits a backlog of uploads too.
            AppendError::NotEnoughReplicas { .. } | AppendError::UploadBacklog => ErrorCode::NotEnoughReplicas,
        }
    }

    /// The errors of individual records.
    pub fn record_errors(&self) -> &[RecordError] {
        match self {
            AppendError::Batch(error) => error.record_errors(),
            AppendError::Schema(SchemaError::Invalid { errors, .. }) => errors,
            _ => &[],
        }
    }
}

/// Why nothing was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadError {
    /// The read has failed with this error code.
    Refused(ErrorCode),
    /// The reader's log is not a prefix of this one.
    Diverging {
        /// The largest epoch not above the reader's.
        epoch: LeaderEpoch,
        /// The end offset of that epoch.
        end_offset: Offset,
    },
}

impl From<ErrorCode> for ReadError {
    fn from(code: ErrorCode) -> ReadError {
        ReadError::Refused(code)
    }
}

impl From<StorageError> for ReadError {
    fn from(error: StorageError) -> ReadError {
        ReadError::Refused(error.code())
    }
}
