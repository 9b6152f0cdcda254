//! Reads the files of a log directory without opening a log, for inspection tools. The files may be corrupt.
//!
//! This module changes no file and trusts no content. It reports invalid data with its position, and continues after it
//! where possible.
//!
//! ```text
//! BatchFile     .log and .checkpoint: batches with their positions, and corrupt ranges
//! read_small    all other files, read whole
//! verify        checks a segment's indexes against its batches, and a log up to its recovery point
//! LogOutline    finds the offsets that a log lacks, and judges them as the broker does
//! ```

mod batches;
mod gaps;
mod journal;
mod small;
mod verify;

use std::path::Path;

pub use batches::{BatchFile, Found};
pub use gaps::{Gap, LogOutline};
pub use journal::{JournalReport, relies_on_journal, verify_journals};
pub use small::{Aborted, ProducerEntry, SmallFile, read_small};
pub use verify::{SegmentReport, first_corruption, trusted_end, verify_segment};

use crate::names;

/// A corrupt part of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Corruption {
    /// The byte position in the file.
    pub position: u64,
    /// What is wrong there.
    pub reason: String,
}

/// The kind of a file, derived from its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum FileKind {
    /// `.log`: a segment's batches.
    Log,
    /// `.checkpoint`: a snapshot of the metadata, which also consists of batches.
    Checkpoint,
    /// `.index`: batch positions by offset.
    OffsetIndex,
    /// `.timeindex`: offsets by time.
    TimeIndex,
    /// `.txnindex`: aborted transactions.
    TxnIndex,
    /// `.snapshot`: the producers at an offset.
    ProducerSnapshot,
    /// `leader-epoch-checkpoint`.
    LeaderEpochs,
    /// `partition.metadata`.
    PartitionMetadata,
    /// `recovery-point-offset-checkpoint`, `replication-offset-checkpoint`, `log-start-offset-checkpoint`.
    OffsetCheckpoint,
    /// `meta.properties`.
    MetaProperties,
    /// `quorum-state` and `.kafka_cleanshutdown`: one line of JSON.
    Json,
}

impl FileKind {
    /// Returns the kind of a file with this name, or `None` if it is not one of Kafka's files.
    pub fn of(path: &Path) -> Option<FileKind> {
        let name = path.file_name()?.to_str()?;
        // A file keeps its kind while it awaits removal (`.deleted`), or while compaction writes it (`.cleaned`) or
        // swaps it in (`.swap`).
        let name = [names::DELETED, names::SWAP, names::CLEANED]
            .iter()
            .find_map(|suffix| name.strip_suffix(suffix))
            .unwrap_or(name);
        // These files have fixed names, which the variants of `FileKind` list.
        match name {
            names::EPOCHS => return Some(FileKind::LeaderEpochs),
            names::PARTITION_METADATA => return Some(FileKind::PartitionMetadata),
            names::META => return Some(FileKind::MetaProperties),
            names::RECOVERY_POINTS | names::HIGH_WATERMARKS | names::LOG_STARTS => {
                return Some(FileKind::OffsetCheckpoint);
            }
            names::CLEAN_SHUTDOWN | "quorum-state" => return Some(FileKind::Json),
            "bootstrap.checkpoint" => return Some(FileKind::Checkpoint),
            _ => {}
        }
        match name.rsplit_once('.')?.1 {
            "checkpoint" => Some(FileKind::Checkpoint),
            kind => {
                // The remaining kinds belong to a segment, so their names must start with an offset.
                base_offset(Path::new(name))?;
                match kind {
                    names::LOG => Some(FileKind::Log),
                    names::OFFSET_INDEX => Some(FileKind::OffsetIndex),
                    names::TIME_INDEX => Some(FileKind::TimeIndex),
                    names::TXN_INDEX => Some(FileKind::TxnIndex),
                    names::SNAPSHOT => Some(FileKind::ProducerSnapshot),
                    _ => None,
                }
            }
        }
    }

    /// Kafka's term for this kind of file.
    pub fn name(self) -> &'static str {
        match self {
            FileKind::Log => "log",
            FileKind::Checkpoint => "snapshot",
            FileKind::OffsetIndex => "offset index",
            FileKind::TimeIndex => "time index",
            FileKind::TxnIndex => "transaction index",
            FileKind::ProducerSnapshot => "producer snapshot",
            FileKind::LeaderEpochs => "leader epochs",
            FileKind::PartitionMetadata => "partition metadata",
            FileKind::OffsetCheckpoint => "offset checkpoint",
            FileKind::MetaProperties => "meta.properties",
            FileKind::Json => "state",
        }
    }
}

/// The first offset of a segment's file, from its name.
pub fn base_offset(path: &Path) -> Option<i64> {
    names::parse_file_name(path.file_name()?.to_str()?).map(|(offset, _)| offset)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_kind_is_derived_from_the_name() {
        let kind = |name: &str| FileKind::of(Path::new(name));
        assert_eq!(kind("t-0/00000000000000000000.log"), Some(FileKind::Log));
        assert_eq!(kind("00000000000000000007.index.deleted"), Some(FileKind::OffsetIndex));
        assert_eq!(kind("00000000000000000007-0000000003.checkpoint"), Some(FileKind::Checkpoint));
        assert_eq!(kind("bootstrap.checkpoint"), Some(FileKind::Checkpoint));
        assert_eq!(kind("leader-epoch-checkpoint"), Some(FileKind::LeaderEpochs));
        assert_eq!(kind("quorum-state"), Some(FileKind::Json));
        assert_eq!(kind("notes.txt"), None);
        assert_eq!(kind("short.log"), None);
        assert_eq!(base_offset(Path::new("x/00000000000000000007.log")), Some(7));
    }
}
