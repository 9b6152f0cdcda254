//! The log on disk, in Kafka's file formats.
//!
//! A log directory holds:
//!
//! ```text
//! .lock                               held by the process that uses the directory
//! meta.properties                     which cluster, node and directory this is
//! .kafka_cleanshutdown                everything was fsynced when the last process stopped
//! vltava-boot                         the machine's boot id and the mount when the logs were last recovered
//! vltava-run                          the running broker process, and a lower bound for each log's end offset
//! vltava-journal-0, -1                acknowledged batches whose segments may not be fsynced yet
//! vltava-must-replay-its-journal/     an empty directory that keeps Kafka from starting without the journal
//! vltava-lost-offsets                 committed records that were missing at startup
//! vltava-epoch-checkpoint             per partition: the latest leader epoch below the high watermark
//! recovery-point-offset-checkpoint    per partition: fsynced up to this offset
//! replication-offset-checkpoint       per partition: high watermark
//! log-start-offset-checkpoint         per partition: records before this offset are deleted
//! cleaner-offset-checkpoint           per partition: compacted up to this offset
//! vltava-logs-checkpoint              a summary of the partition directories, so that a clean start only lists them
//! vltava-scan-checkpoint              where the background scan continues
//! vltava-corrupt-checkpoint           per partition: a corrupt segment that is not repaired yet
//! vltava-remote-catalog-<n>           a snapshot of one partition of __remote_log_metadata
//! <topic>-<partition>/
//!     vltava-purged-offset            tombstones and markers below this offset may have been removed
//!     vltava-gaps-<known>-<inherited>.deleted
//!                                     offsets may be absent below these two (ours; Kafka removes it)
//!     partition.metadata              topic id
//!     leader-epoch-checkpoint         epoch and first offset, line by line
//!     00000000000000000000.log        record batches, in order; the name is the first offset
//!     00000000000000000000.index      offset (relative) -> position, one entry per 4 KiB or so
//!     00000000000000000000.timeindex  highest timestamp so far -> offset (relative)
//!     00000000000000000000.txnindex   aborted transactions that end in this segment
//!     00000000000000000000.txncrc.deleted
//!                                     its length and checksum (ours; Kafka removes it)
//!     00000000000000000000.journal-<token>.deleted
//!                                     new batches go to the journal with this token (ours; Kafka removes it)
//!     00000000000000000123.snapshot   producers as of this offset
//!     00000000000000000123.unsynced.deleted
//!                                     earlier segments are not fsynced yet (ours; Kafka removes it)
//! ```
//!
//! [`LogDirectory`] owns a directory, and [`Log`] one partition. An unused log costs little: its files are created by
//! the first append and opened on first use. One writer at a time writes all queued batches in one system call. Readers
//! load the published state and never wait for a writer.

mod directory;
mod epochs;
mod error;
mod format;
mod gap_filler;
pub mod inspect;
mod journal;
mod log;
mod names;
mod options;
mod producers;
mod remote_index;
mod segment;
mod threads;

pub use directory::{
    CopyPosition, FailedLog, Leftovers, LoadedLogs, LogDirectories, LogDirectory, Run, SavedCopy, ScanFile,
    SpaceThresholds, Stray, Truncation, load_all, resolve_duplicates,
};
pub use epochs::{EpochEnd, EpochStart};
pub use error::{DirectoryError, StorageError};
pub use format::losses::{Loss, LossState};
pub use gap_filler::GapFiller;
pub use journal::{JournalFlush, JournalRound, sync_through_journal};
pub use log::{
    Append, AppendInfo, Checked, Checkpoint, CleanStats, Cleanable, Cleaned, CleanerOptions, GapLimits, GapVerdict,
    Gaps, Isolation, Log, LogAccounts, LogLimits, Move, MoveControl, MoveProgress, OffsetAndTimestamp, Origin, Patches,
    Purged, Queued, ReadBuffer, ReadResult, Removal, Truncated, Verified,
};
pub use log::{CATALOG_TOPIC, CleanerPosition, Deletion, LocalSegment, Prefix, StartState, StreamCleaner, Tiering};
pub use log::{FloodedTopic, ProducerPressure};
pub use options::LogOptions;
pub use producers::{ActiveProducer, RESET_PRODUCER_ID, VerificationGuard};
pub use remote_index::{AbortedList, IndexBuilder, RemoteIndex};
pub use segment::SpaceLevel;
