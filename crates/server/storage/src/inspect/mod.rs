//! Files of a log directory, read without a log: for people who look into them, also when they are damaged.
//!
//! Nothing here changes a file, and nothing is believed: what does not fit is told with its position, and reading goes on
//! behind it where that is possible.
//!
//! ```text
//! BatchFile     .log and .checkpoint: batches with their positions, damage in between
//! read_small    everything else, in one piece
//! verify        do a segment's indexes and producers fit its batches? Can a log be read as far as it is believed?
//! ```

mod batches;
mod journal;
mod small;
mod verify;

use std::path::Path;

pub use batches::{BatchFile, Found};
pub use journal::{JournalReport, relies_on_journal, verify_journals};
pub use small::{Aborted, ProducerEntry, SmallFile, read_small};
pub use verify::{SegmentReport, believed_to, first_damage, verify_segment};

use crate::names;

/// Something in a file that cannot be.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    /// Where, in bytes from the beginning of the file.
    pub position: u64,
    /// What is wrong there.
    pub reason: String,
}

/// What a file is, by its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum FileKind {
    /// `.log`: a segment's batches.
    Log,
    /// `.checkpoint`: a snapshot of the metadata, batches as well.
    Checkpoint,
    /// `.index`: where batches are, by offset.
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
    /// The kind of a file with this name; `None` for what is none of Kafka's.
    pub fn of(path: &Path) -> Option<FileKind> {
        let name = path.file_name()?.to_str()?;
        // A file that waits for its removal, or was being put in place, is still what it was.
        let name = [names::DELETED, names::SWAP, names::CLEANED]
            .iter()
            .find_map(|suffix| name.strip_suffix(suffix))
            .unwrap_or(name);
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

    /// Kafka's word for it.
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
    fn files_are_known_by_their_names() {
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
