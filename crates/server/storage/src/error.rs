//! Errors of logs and log directories, and the error codes that clients receive for them.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use batch::BatchError;
use types::ErrorCode;

/// Why an operation on a log failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum StorageError {
    /// A system call failed.
    #[error("cannot {operation} {}: {source}", .path.display())]
    Io {
        /// The operation that failed.
        operation: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The operating system's error.
        source: Arc<io::Error>,
    },
    /// The disk is full. Nothing was written, and writes succeed again once space is freed.
    #[error("no space is left on the disk of {}", .path.display())]
    DiskFull {
        /// The file that could not grow.
        path: PathBuf,
    },
    /// The remaining disk space is reserved for more important writes. Writes succeed again once space is freed.
    #[error("the disk of {} is nearly full", .path.display())]
    NearlyFull {
        /// The log's directory.
        path: PathBuf,
    },
    /// There is no memory for another producer until idle ones expire.
    #[error(
        "this topic has too many producer ids: their state has reached its {limit} bytes of \
         vltava.producer.memory.bytes; reuse producers instead of creating new ones"
    )]
    TooManyProducers {
        /// The memory limit for producer state, in bytes.
        limit: usize,
    },
    /// The remaining file descriptors are reserved for essential operations.
    #[error("this node is close to its open file limit: raise the limit (ulimit -n)")]
    TooManyFiles,
    /// The producer is unknown to the log, which has just rejected a batch that may have been an earlier one from the
    /// same producer.
    #[error("batch {sequence} of producer {producer_id} must be retried: an earlier batch may just have been rejected")]
    PossibleReordering {
        /// The producer.
        producer_id: i64,
        /// The sequence number of the batch's first record.
        sequence: i32,
    },
    /// The directory failed earlier, and accepts no more writes.
    #[error("the log directory is offline: {reason}")]
    Offline {
        /// The first failure.
        reason: Arc<str>,
    },
    /// A log cannot be moved because its target directory already exists.
    #[error("{} already exists and holds a log that is not in use; inspect it, then remove it", .path.display())]
    Occupied {
        /// The directory.
        path: PathBuf,
    },
    /// The log was deleted.
    #[error("the log of {partition} has been deleted")]
    Deleted {
        /// The partition.
        partition: String,
    },
    /// The data on disk is corrupt.
    #[error("{} is corrupt at byte {position}: {reason}", .path.display())]
    Corrupt {
        /// The file.
        path: PathBuf,
        /// The position in the file.
        position: u64,
        /// What is wrong.
        reason: String,
    },
    /// The offset is outside the log.
    #[error("offset {offset} is not in [{log_start}, {log_end}]")]
    OffsetOutOfRange {
        /// The requested offset.
        offset: i64,
        /// First offset of the log.
        log_start: i64,
        /// The offset after the last readable one.
        log_end: i64,
    },
    /// A batch that no segment can hold.
    #[error("a batch of {size} bytes is larger than a segment ({segment_bytes})")]
    BatchTooLarge {
        /// Bytes of the batch.
        size: usize,
        /// `segment.bytes`.
        segment_bytes: u32,
    },
    /// A replicated batch that does not continue the log.
    #[error("offsets {first} to {last} do not follow the log end offset {log_end}")]
    UnexpectedOffset {
        /// First offset of the batch.
        first: i64,
        /// Last offset of the batch.
        last: i64,
        /// Where the log ends.
        log_end: i64,
    },
    /// A batch of the metadata log whose epoch differs from the leader's.
    #[error("the batch has leader epoch {batch}, expected {expected}")]
    UnexpectedEpoch {
        /// The epoch in the batch.
        batch: i32,
        /// The leader's epoch.
        expected: i32,
    },
    /// This node has lost or regained leadership since it accepted the batch.
    #[error("the batch was accepted in leader epoch {epoch}, but the log has records of epoch {latest}")]
    StaleLeaderEpoch {
        /// The leader epoch in which the batch was accepted.
        epoch: i32,
        /// The latest epoch in the log.
        latest: i32,
    },
    /// A replicated or internally built batch is invalid.
    #[error(transparent)]
    Batch(#[from] BatchError),
    /// A sequence number that does not follow the last one.
    #[error("producer {producer_id} sent sequence {sequence} after {last_sequence}")]
    OutOfOrderSequence {
        /// The producer.
        producer_id: i64,
        /// The first sequence number of the batch.
        sequence: i32,
        /// The last sequence number in the log, or -1 if there is none.
        last_sequence: i32,
    },
    /// The producer has been fenced by a newer epoch.
    #[error("producer {producer_id} has epoch {epoch}, but its current epoch is {current}")]
    InvalidProducerEpoch {
        /// The producer.
        producer_id: i64,
        /// The epoch in the batch.
        epoch: i16,
        /// The epoch in the log.
        current: i16,
    },
    /// A transactional batch outside of a transaction, or another batch inside one.
    #[error("producer {producer_id}: {reason}")]
    InvalidTxnState {
        /// The producer.
        producer_id: i64,
        /// The violated rule.
        reason: &'static str,
    },
    /// A marker from a fenced coordinator.
    #[error(
        "producer {producer_id}: the marker has coordinator epoch {epoch}, but the current coordinator epoch is {current}"
    )]
    TransactionCoordinatorFenced {
        /// The producer.
        producer_id: i64,
        /// The coordinator epoch in the marker.
        epoch: i32,
        /// The coordinator epoch in the log.
        current: i32,
    },
}

impl StorageError {
    pub(crate) fn io(operation: &'static str, path: &Path, source: io::Error) -> StorageError {
        if is_full(&source) {
            return StorageError::DiskFull { path: path.to_owned() };
        }
        StorageError::Io { operation, path: path.to_owned(), source: Arc::new(source) }
    }

    /// Returns true if the disk was full.
    pub(crate) fn is_full(&self) -> bool {
        matches!(self, StorageError::DiskFull { .. })
    }

    /// Returns true if a resource was exhausted, so that a retry may succeed.
    pub(crate) fn is_resource_exhausted(&self) -> bool {
        matches!(
            self,
            StorageError::DiskFull { .. }
                | StorageError::NearlyFull { .. }
                | StorageError::TooManyProducers { .. }
                | StorageError::TooManyFiles
        )
    }

    /// The error code for the response to the client.
    pub fn code(&self) -> ErrorCode {
        match self {
            // Clients retry after KAFKA_STORAGE_ERROR, so it also stands for temporary rejections on a healthy disk.
            StorageError::Io { .. }
            | StorageError::DiskFull { .. }
            | StorageError::NearlyFull { .. }
            | StorageError::TooManyProducers { .. }
            | StorageError::TooManyFiles
            | StorageError::PossibleReordering { .. }
            | StorageError::Offline { .. }
            | StorageError::Occupied { .. } => ErrorCode::KafkaStorageError,
            // The replica was removed after the request had found it. The disk is healthy.
            StorageError::Deleted { .. } => ErrorCode::NotLeaderOrFollower,
            StorageError::Corrupt { .. } => ErrorCode::CorruptMessage,
            StorageError::OffsetOutOfRange { .. } => ErrorCode::OffsetOutOfRange,
            StorageError::BatchTooLarge { .. } => ErrorCode::RecordListTooLarge,
            StorageError::UnexpectedOffset { .. } => ErrorCode::UnknownServerError,
            StorageError::UnexpectedEpoch { .. } => ErrorCode::InvalidRecord,
            StorageError::StaleLeaderEpoch { .. } => ErrorCode::NotLeaderOrFollower,
            StorageError::Batch(error) => error.code(),
            StorageError::OutOfOrderSequence { .. } => ErrorCode::OutOfOrderSequenceNumber,
            StorageError::InvalidProducerEpoch { .. } => ErrorCode::InvalidProducerEpoch,
            StorageError::InvalidTxnState { .. } => ErrorCode::InvalidTxnState,
            StorageError::TransactionCoordinatorFenced { .. } => ErrorCode::TransactionCoordinatorFenced,
        }
    }
}

/// Returns true if the error means a full disk or an exceeded quota.
pub(crate) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Why a log directory cannot be used; the message names the remedy.
#[derive(Clone, Debug, thiserror::Error)]
pub enum DirectoryError {
    /// Another process holds the directory's lock.
    #[error("log directory {} is in use by another process: stop that process, or use a different directory", .0.display())]
    Locked(PathBuf),
    /// The directory was never formatted.
    #[error(
        "log directory {} has no meta.properties: format it first (`vltava format`), or correct log.dirs. If the disk is \
         not mounted, mount it instead. For a new disk of an existing node, see docs/how-to/replace-a-disk.md",
        .0.display()
    )]
    Unformatted(PathBuf),
    /// The directory was formatted for another cluster or node.
    #[error("log directory {} belongs to {what} {found}, not to {expected}: correct log.dirs or the configuration", .path.display())]
    Foreign {
        /// The directory.
        path: PathBuf,
        /// "cluster" or "node".
        what: &'static str,
        /// In meta.properties.
        found: String,
        /// In the configuration.
        expected: String,
    },
    /// The directory is already formatted.
    #[error("log directory {} is already formatted: use it as it is, or empty it first", .0.display())]
    AlreadyFormatted(PathBuf),
    /// Two directories have the same id.
    #[error("log directories {} and {} have the same directory.id: one is a copy of the other; remove the copy from log.dirs", .0.display(), .1.display())]
    SameId(PathBuf, PathBuf),
    /// A file cannot be parsed.
    #[error("{} is unreadable: {reason}; restore it from another copy, or format an empty directory", .path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        reason: String,
    },
    /// A system call failed.
    #[error("cannot {operation} {}: {source}; {}", .path.display(), advice(.source))]
    Io {
        /// The operation that failed.
        operation: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The operating system's error.
        source: Arc<io::Error>,
    },
}

fn advice(error: &io::Error) -> &'static str {
    /// The same on all Unix systems. The standard library has no stable kind for it.
    const EIO: i32 = 5;

    if error.raw_os_error() == Some(EIO) {
        "the disk has probably failed; check the kernel log, and follow docs/how-to/replace-a-disk.md"
    } else if is_full(error) {
        "free some space on that disk, or choose another directory in log.dirs"
    } else {
        "check that the directory exists, and that it and its files belong to this user"
    }
}

impl DirectoryError {
    /// Returns true if the directory itself has failed, as with a broken disk. A node can start without such a
    /// directory. The operator must fix all other errors first, including a full disk.
    pub fn is_failure(&self) -> bool {
        match self {
            DirectoryError::Io { source, .. } => !is_full(source),
            DirectoryError::Unreadable { .. } => true,
            DirectoryError::Locked(_)
            | DirectoryError::Unformatted(_)
            | DirectoryError::Foreign { .. }
            | DirectoryError::AlreadyFormatted(_)
            | DirectoryError::SameId(..) => false,
        }
    }

    pub(crate) fn io(operation: &'static str, path: &Path, source: io::Error) -> DirectoryError {
        DirectoryError::Io { operation, path: path.to_owned(), source: Arc::new(source) }
    }
}
