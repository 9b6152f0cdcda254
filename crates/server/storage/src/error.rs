//! What goes wrong in a log or its directory, and the code that a client gets for it.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use batch::BatchError;
use types::ErrorCode;

/// Why an operation on a log failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum StorageError {
    /// The operating system refused.
    #[error("cannot {operation} {}: {source}", .path.display())]
    Io {
        /// What was tried.
        operation: &'static str,
        /// On what.
        path: PathBuf,
        /// What the system said.
        source: Arc<io::Error>,
    },
    /// No room: nothing was written, and freeing space is enough to go on.
    #[error("no space is left on the disk of {}", .path.display())]
    DiskFull {
        /// The file that could not grow.
        path: PathBuf,
    },
    /// So little room is left that it is kept for others. Freeing space is enough to go on.
    #[error("the disk of {} is nearly full", .path.display())]
    NearlyFull {
        /// The log's directory.
        path: PathBuf,
    },
    /// There is no memory for one more producer until idle ones are forgotten.
    #[error(
        "this topic has too many producer ids: their state has reached its {limit} bytes of \
         vltava.producer.memory.bytes; reuse producers instead of creating new ones"
    )]
    TooManyProducers {
        /// The bytes that they may take.
        limit: usize,
    },
    /// The descriptors that are left are kept for what the node cannot do without.
    #[error("this node is close to its open file limit: raise the limit (ulimit -n)")]
    TooManyFiles,
    /// A batch was refused a moment ago, which may have been an earlier one of this producer, whom the log does not know.
    #[error("batch {sequence} of producer {producer_id} must be retried: an earlier batch may just have been rejected")]
    MayOvertake {
        /// The producer.
        producer_id: i64,
        /// Of the batch's first record.
        sequence: i32,
    },
    /// The directory failed earlier; nothing is written to it any more.
    #[error("the log directory is offline: {reason}")]
    Offline {
        /// The first failure.
        reason: Arc<str>,
    },
    /// A log cannot move to where something else has its name.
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
    /// The bytes on disk are not what was written.
    #[error("{} is corrupt at byte {position}: {reason}", .path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// Where.
        position: u64,
        /// What is wrong.
        reason: String,
    },
    /// No such offset.
    #[error("offset {offset} is not in [{log_start}, {log_end}]")]
    OffsetOutOfRange {
        /// The offset asked for.
        offset: i64,
        /// First offset of the log.
        log_start: i64,
        /// Offset after the last one that counts.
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
    /// A batch of the metadata log that carries another epoch than its leader's.
    #[error("the batch has leader epoch {batch}, expected {expected}")]
    UnexpectedEpoch {
        /// In the batch.
        batch: i32,
        /// The leader's.
        expected: i32,
    },
    /// This node's leadership has ended, or begun anew, since the batch was taken in.
    #[error("the batch was accepted in leader epoch {epoch}, but the log has records of epoch {latest}")]
    StaleLeaderEpoch {
        /// The epoch of the leader that took it in.
        epoch: i32,
        /// The latest in the log.
        latest: i32,
    },
    /// A replicated or own batch is not one.
    #[error(transparent)]
    Batch(#[from] BatchError),
    /// A sequence number that does not follow the last one.
    #[error("producer {producer_id} sent sequence {sequence} after {last_sequence}")]
    OutOfOrderSequence {
        /// The producer.
        producer_id: i64,
        /// The first sequence number of the batch.
        sequence: i32,
        /// The last one in the log, -1 where there is none.
        last_sequence: i32,
    },
    /// An older incarnation of the producer.
    #[error("producer {producer_id} has epoch {epoch}, but its current epoch is {current}")]
    InvalidProducerEpoch {
        /// The producer.
        producer_id: i64,
        /// In the batch.
        epoch: i16,
        /// In the log.
        current: i16,
    },
    /// A transactional batch outside of a transaction, or another batch inside one.
    #[error("producer {producer_id}: {reason}")]
    InvalidTxnState {
        /// The producer.
        producer_id: i64,
        /// What does not fit.
        reason: &'static str,
    },
    /// A marker from a deposed coordinator.
    #[error(
        "producer {producer_id}: the marker has coordinator epoch {epoch}, but the current coordinator epoch is {current}"
    )]
    TransactionCoordinatorFenced {
        /// The producer.
        producer_id: i64,
        /// In the marker.
        epoch: i32,
        /// In the log.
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

    /// Was there no room?
    pub(crate) fn is_full(&self) -> bool {
        matches!(self, StorageError::DiskFull { .. })
    }

    /// Was something lacking that may be there again at the next try?
    pub(crate) fn is_shortage(&self) -> bool {
        matches!(
            self,
            StorageError::DiskFull { .. }
                | StorageError::NearlyFull { .. }
                | StorageError::TooManyProducers { .. }
                | StorageError::TooManyFiles
        )
    }

    /// The code in the answer to the client.
    pub fn code(&self) -> ErrorCode {
        match self {
            StorageError::Io { .. }
            | StorageError::DiskFull { .. }
            | StorageError::NearlyFull { .. }
            | StorageError::TooManyProducers { .. }
            | StorageError::TooManyFiles
            | StorageError::MayOvertake { .. }
            | StorageError::Offline { .. }
            | StorageError::Occupied { .. } => ErrorCode::KafkaStorageError,
            // The replica was removed after the request had found it. The disk is healthy.
            StorageError::Deleted { .. } => ErrorCode::NotLeaderOrFollower,
            StorageError::Damaged { .. } => ErrorCode::CorruptMessage,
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

/// Does the operating system say that there is no room?
pub(crate) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Why a log directory cannot be used; the message names the remedy.
#[derive(Clone, Debug, thiserror::Error)]
pub enum DirectoryError {
    /// Another process has it.
    #[error("log directory {} is in use by another process: stop that process, or use a different directory", .0.display())]
    Locked(PathBuf),
    /// Never formatted.
    #[error(
        "log directory {} has no meta.properties: format it first (`vltava format`), or correct log.dirs. If the disk is \
         not mounted, mount it instead. For a new disk of an existing node, see docs/how-to/replace-a-disk.md",
        .0.display()
    )]
    Unformatted(PathBuf),
    /// Formatted, for somebody else.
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
    /// Formatted already.
    #[error("log directory {} is already formatted: use it as it is, or empty it first", .0.display())]
    AlreadyFormatted(PathBuf),
    /// Two directories with one id.
    #[error("log directories {} and {} have the same directory.id: one is a copy of the other; remove the copy from log.dirs", .0.display(), .1.display())]
    SameId(PathBuf, PathBuf),
    /// A file that does not parse.
    #[error("{} is unreadable: {reason}; restore it from another copy, or format an empty directory", .path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        reason: String,
    },
    /// The operating system refused.
    #[error("cannot {operation} {}: {source}; {}", .path.display(), advice(.source))]
    Io {
        /// What was tried.
        operation: &'static str,
        /// On what.
        path: PathBuf,
        /// What the system said.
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
    /// Is it the directory itself that fails, as a broken disk does? A node can go on without it. Everything else somebody has to set right
    /// first, a full disk among it.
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
