//! Names of files and directories.

use types::{TopicPartition, Uuid};

pub(crate) const LOG: &str = "log";
pub(crate) const OFFSET_INDEX: &str = "index";
pub(crate) const TIME_INDEX: &str = "timeindex";
pub(crate) const TXN_INDEX: &str = "txnindex";
/// See `segment/aborted_checksum.rs`.
pub(crate) const TXN_CHECKSUM: &str = "txncrc.deleted";
pub(crate) const SNAPSHOT: &str = "snapshot";

/// Suffix of a file that awaits removal.
pub(crate) const DELETED: &str = ".deleted";
/// Suffix of a file that compaction is writing.
pub(crate) const CLEANED: &str = ".cleaned";
/// Suffix of a file that compaction has finished and is swapping in.
pub(crate) const SWAP: &str = ".swap";
/// Marks a segment that was created before the previous one was fsynced (`log/unsynced_markers.rs`).
pub(crate) const UNSYNCED: &str = "unsynced.deleted";
/// Suffix of the temporary file of an atomic replacement.
pub(crate) const TEMPORARY: &str = ".tmp";
/// Suffix of a metadata snapshot that awaits removal. The snapshot's owner removes it.
pub(crate) const DELETED_CHECKPOINT: &str = ".checkpoint.deleted";

pub(crate) const EPOCHS: &str = "leader-epoch-checkpoint";
pub(crate) const PURGED: &str = "vltava-purged-offset";
/// The name prefix of the file that records where a log may have gaps (`log/gaps.rs`).
pub(crate) const GAPS_PREFIX: &str = "vltava-gaps-";
pub(crate) const PARTITION_METADATA: &str = "partition.metadata";

pub(crate) const LOCK: &str = ".lock";
pub(crate) const META: &str = "meta.properties";
pub(crate) const CLEAN_SHUTDOWN: &str = ".kafka_cleanshutdown";
pub(crate) const MISSING_SEGMENTS: &str = "vltava-missing-segments";
pub(crate) const REPLACED_LOGS: &str = "vltava-replaced-logs";
pub(crate) const JOURNALS: [&str; 2] = ["vltava-journal-0", "vltava-journal-1"];
/// A corrupt journal file after its replay. A later corrupt file overwrites it.
pub(crate) const CORRUPT_JOURNALS: [&str; 2] = ["vltava-journal-0.corrupt", "vltava-journal-1.corrupt"];
/// An empty directory beside the journal's files. Apache Kafka fails to start if it finds a directory that is not a
/// partition.
pub(crate) const JOURNAL_GUARD: &str = "vltava-must-replay-its-journal";
pub(crate) const LOSSES: &str = "vltava-lost-offsets";
pub(crate) const COMMITTED_EPOCHS: &str = "vltava-epoch-checkpoint";
pub(crate) const BOOT: &str = "vltava-boot";
pub(crate) const RUN: &str = "vltava-run";
/// `vltava-run` after a failure of the directory. Only its segment lists are used.
pub(crate) const FAILED_RUN: &str = "vltava-run-failed";
pub(crate) const RECOVERY_POINTS: &str = "recovery-point-offset-checkpoint";
pub(crate) const HIGH_WATERMARKS: &str = "replication-offset-checkpoint";
pub(crate) const LOG_STARTS: &str = "log-start-offset-checkpoint";
pub(crate) const DELETIONS: &str = "vltava-deleted-offsets";
pub(crate) const CLEANED_TO: &str = "cleaner-offset-checkpoint";
/// Reserves disk space for essential writes when the disk is full.
pub(crate) const RESERVE: &str = "vltava-reserve";
pub(crate) const LOGS: &str = "vltava-logs-checkpoint";

const DELETE_SUFFIX: &str = "-delete";
const FUTURE_SUFFIX: &str = "-future";
pub(crate) const STRAY_SUFFIX: &str = "-stray";
/// The longest name that file systems allow.
const MAX_NAME_LENGTH: usize = 255;

/// The file of a segment (or a snapshot) with this first offset.
pub(crate) fn file_name(base_offset: i64, kind: &str) -> String {
    format!("{base_offset:020}.{kind}")
}

/// First offset and kind of a segment's file, from its name.
pub(crate) fn parse_file_name(name: &str) -> Option<(i64, &str)> {
    let (digits, kind) = name.split_once('.')?;
    if digits.len() != 20 || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    Some((digits.parse().ok()?, kind))
}

/// The kind of a subdirectory of a log directory, derived from its name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum DirectoryName {
    /// A partition.
    Partition(TopicPartition),
    /// A deleted partition that awaits removal.
    Deleted,
    /// A future replica. The partition is `None` if the name may have been truncated.
    Future(Option<TopicPartition>),
    /// A partition that this node should not have.
    Stray,
    /// Any other directory.
    Other,
}

/// The directory of a partition.
pub(crate) fn partition_directory(partition: &TopicPartition) -> String {
    partition.to_string()
}

/// The directory of a deleted partition; the id makes it unique.
pub(crate) fn deleted_directory(partition: &TopicPartition, id: Uuid) -> String {
    directory_with(partition, id, DELETE_SUFFIX)
}

/// The directory of a replica that is moving here.
pub(crate) fn future_directory(partition: &TopicPartition, id: Uuid) -> String {
    directory_with(partition, id, FUTURE_SUFFIX)
}

/// The directory of a replica that is not used.
pub(crate) fn stray_directory(partition: &TopicPartition, id: Uuid) -> String {
    directory_with(partition, id, STRAY_SUFFIX)
}

/// If the name would be too long, the topic is shortened, never the partition number: Kafka does not start if a
/// directory lacks it.
fn directory_with(partition: &TopicPartition, id: Uuid, suffix: &str) -> String {
    let id = data_encoding::HEXLOWER.encode(&id.to_bytes());
    let rest = format!("-{}.{id}{suffix}", partition.partition);
    let topic = partition.topic.get(..MAX_NAME_LENGTH - rest.len()).unwrap_or(&partition.topic);
    format!("{topic}{rest}")
}

/// Classifies a subdirectory. A deleted, future or stray one is named `<topic>-<partition>.<id><suffix>`, and its id
/// has 32 hexadecimal digits.
pub(crate) fn parse_directory(name: &str) -> DirectoryName {
    for suffix in [DELETE_SUFFIX, FUTURE_SUFFIX, STRAY_SUFFIX] {
        // A topic may be called "x-delete", but then a partition number follows. A real suffix follows an id.
        if let Some(rest) = name.strip_suffix(suffix)
            && let Some((partition, _)) = rest.rsplit_once('.').filter(|(_, id)| id.len() == 32)
        {
            return match suffix {
                DELETE_SUFFIX => DirectoryName::Deleted,
                // A name of the maximum length may hold only a prefix of the topic name.
                FUTURE_SUFFIX => {
                    DirectoryName::Future(parse_partition(partition).filter(|_| name.len() < MAX_NAME_LENGTH))
                }
                _ => DirectoryName::Stray,
            };
        }
    }
    parse_partition(name).map_or(DirectoryName::Other, DirectoryName::Partition)
}

/// The partition in the name of a deleted, future or stray directory. A long topic name may have been shortened.
pub(crate) fn parse_renamed_partition(name: &str) -> Option<TopicPartition> {
    parse_partition(name.rsplit_once('.')?.0)
}

/// Parses `<topic>-<partition>`. The number must have no sign and no leading zeros, so that a partition has only one
/// name.
pub(crate) fn parse_partition(name: &str) -> Option<TopicPartition> {
    let (topic, number) = name.rsplit_once('-')?;
    let canonical = !number.is_empty()
        && number.bytes().all(|byte| byte.is_ascii_digit())
        && (number == "0" || !number.starts_with('0'));
    match number.parse::<i32>() {
        Ok(partition) if canonical && types::validate_topic_name(topic).is_ok() => {
            Some(TopicPartition::new(topic, partition))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn segment_names_match_kafka() {
        assert_eq!(file_name(42, LOG), "00000000000000000042.log");
        assert_eq!(parse_file_name("00000000000000000042.log"), Some((42, "log")));
        assert_eq!(parse_file_name("00000000000000000042.log.deleted"), Some((42, "log.deleted")));
        for wrong in ["42.log", "leader-epoch-checkpoint", "99999999999999999999.log", "0000000000000000004x.log"] {
            assert_eq!(parse_file_name(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn directory_kinds_are_distinguished() {
        let partition = TopicPartition::new("my-topic.x-delete", 7);
        assert_eq!(parse_directory("my-topic.x-delete-7"), DirectoryName::Partition(partition.clone()));
        let deleted = deleted_directory(&partition, Uuid::from_bytes([0xab; 16]));
        assert_eq!(deleted, "my-topic.x-delete-7.abababababababababababababababab-delete");
        assert_eq!(parse_directory(&deleted), DirectoryName::Deleted);
        assert_eq!(parse_directory("t-0.abababababababababababababababab-stray"), DirectoryName::Stray);
        let future = future_directory(&partition, Uuid::from_bytes([0xcd; 16]));
        assert_eq!(parse_directory(&future), DirectoryName::Future(Some(partition)));
        let truncated = future_directory(&TopicPartition::new("t".repeat(249), 123), Uuid::ZERO);
        assert_eq!(parse_directory(&truncated), DirectoryName::Future(None));
        for other in ["lost+found", "topic", "topic-", "topic-x", "topic-01", "-1", "topic-99999999999"] {
            assert_eq!(parse_directory(other), DirectoryName::Other, "{other}");
        }
    }

    #[test]
    fn name_of_a_deleted_directory_is_never_too_long() {
        let partition = TopicPartition::new("t".repeat(249), 123);
        let name = deleted_directory(&partition, Uuid::ZERO);
        assert_eq!(name.len(), 255);
        assert!(name.starts_with("tttt") && name.ends_with("t-123.00000000000000000000000000000000-delete"), "{name}");
    }
}
