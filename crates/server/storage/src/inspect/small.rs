//! Decodes the small files of a log directory, each of which is read whole.

use std::io;
use std::path::Path;

use runtime::Disk;
use types::Uuid;

use super::{Corruption, FileKind, base_offset};
use crate::format::index::{IndexEntry, OffsetEntry, TimeEntry};
use crate::format::producer_snapshot::SnapshotEntry;
use crate::format::txn_index::{self, AbortedTransaction};
use crate::format::{epoch_file, offset_checkpoint, partition_metadata, producer_snapshot};

/// The decoded content of a small file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SmallFile {
    /// Offset and position of batches.
    OffsetIndex(Vec<(i64, u32)>),
    /// Timestamps and offsets.
    TimeIndex(Vec<(i64, i64)>),
    /// Aborted transactions.
    TxnIndex(Vec<Aborted>),
    /// Producers.
    ProducerSnapshot(Vec<ProducerEntry>),
    /// Epochs and their first offsets.
    LeaderEpochs(Vec<(i32, i64)>),
    /// The topic's id.
    PartitionMetadata(Uuid),
    /// Partitions and offsets.
    OffsetCheckpoint(Vec<(String, i32, i64)>),
    /// Lines of text, as they are.
    Text(Vec<String>),
}

/// An aborted transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Aborted {
    /// The producer.
    pub producer_id: i64,
    /// Its first offset.
    pub first_offset: i64,
    /// The offset of its marker.
    pub last_offset: i64,
    /// The last stable offset after it.
    pub last_stable_offset: i64,
}

/// A producer at the offset of a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerEntry {
    /// Its id.
    pub producer_id: i64,
    /// Its epoch.
    pub epoch: i16,
    /// The sequence number of its last record, or -1 if it has none.
    pub last_sequence: i32,
    /// The offset of its last record.
    pub last_offset: i64,
    /// The last offset delta of its last batch.
    pub offset_delta: i32,
    /// When it last wrote.
    pub timestamp_ms: i64,
    /// The epoch of the coordinator that wrote its last marker.
    pub coordinator_epoch: i32,
    /// The first offset of its open transaction, or -1 if it has none.
    pub transaction_first_offset: i64,
}

/// Reads a file in the format `kind`. Returns the content that can be decoded, and the corruption found, each with its
/// byte position. Only an I/O error fails.
pub fn read_small(disk: &Disk, path: &Path, kind: FileKind) -> io::Result<(SmallFile, Vec<Corruption>)> {
    let content = disk.read(path)?;
    // Index entries are relative to the base offset in the file's name. The other kinds do not use it.
    let base = base_offset(path).unwrap_or(0);
    // The decoders of whole files report no position.
    let file_error = |reason: String| vec![Corruption { position: 0, reason }];
    Ok(match kind {
        FileKind::OffsetIndex => {
            let (entries, corruption) = index::<OffsetEntry>(&content);
            let entries = entries.into_iter().map(|entry| (base + i64::from(entry.relative_offset), entry.position));
            (SmallFile::OffsetIndex(entries.collect()), corruption)
        }
        FileKind::TimeIndex => {
            let (entries, corruption) = index::<TimeEntry>(&content);
            let entries = entries.into_iter().map(|entry| (entry.timestamp, base + i64::from(entry.relative_offset)));
            (SmallFile::TimeIndex(entries.collect()), corruption)
        }
        FileKind::TxnIndex => match txn_index::decode(&content, base) {
            Ok(entries) => (SmallFile::TxnIndex(entries.into_iter().map(Aborted::from).collect()), Vec::new()),
            Err(reason) => (SmallFile::TxnIndex(Vec::new()), file_error(reason)),
        },
        FileKind::ProducerSnapshot => {
            // A corrupt snapshot still gives the entries that can be decoded.
            let (entries, error) = producer_snapshot::decode_lenient(&content);
            let entries = entries.into_iter().map(ProducerEntry::from).collect();
            (SmallFile::ProducerSnapshot(entries), error.map(file_error).unwrap_or_default())
        }
        FileKind::LeaderEpochs => match epoch_file::decode(&content) {
            Ok(entries) => (SmallFile::LeaderEpochs(entries), Vec::new()),
            Err(reason) => (SmallFile::LeaderEpochs(Vec::new()), file_error(reason)),
        },
        FileKind::PartitionMetadata => match partition_metadata::decode(&content) {
            Ok(id) => (SmallFile::PartitionMetadata(id), Vec::new()),
            // There is no id to return, so the caller gets the file's text.
            Err(reason) => (SmallFile::Text(lines(&content)), file_error(reason)),
        },
        FileKind::OffsetCheckpoint => match offset_checkpoint::decode(&content) {
            Ok(entries) => {
                let entries = entries.into_iter().map(|(key, offset)| (key.topic.to_string(), key.partition, offset));
                let mut entries: Vec<_> = entries.collect();
                entries.sort();
                (SmallFile::OffsetCheckpoint(entries), Vec::new())
            }
            Err(reason) => (SmallFile::OffsetCheckpoint(Vec::new()), file_error(reason)),
        },
        // A segment (`Log`) and a metadata snapshot (`Checkpoint`) consist of record batches, which this function does
        // not decode. It treats them as text, like the other two kinds.
        FileKind::MetaProperties | FileKind::Json | FileKind::Log | FileKind::Checkpoint => {
            let corruption = match std::str::from_utf8(&content) {
                Ok(_) => Vec::new(),
                Err(error) => {
                    let position = error.valid_up_to() as u64;
                    vec![Corruption { position, reason: "the file is not text".to_owned() }]
                }
            };
            (SmallFile::Text(lines(&content)), corruption)
        }
    })
}

fn lines(content: &[u8]) -> Vec<String> {
    String::from_utf8_lossy(content).lines().map(str::to_owned).collect()
}

/// Decodes an index. Reports the first entry of each run of out-of-order entries. Trailing zeros are preallocated
/// space, not corruption.
fn index<E: IndexEntry>(content: &[u8]) -> (Vec<E>, Vec<Corruption>) {
    let mut entries = Vec::new();
    let mut corruption = Vec::new();
    let mut highest: Option<E> = None;
    let mut is_increasing = true;

    for (number, bytes) in content.chunks(E::LENGTH).enumerate() {
        let start = number * E::LENGTH;
        let position = start as u64;
        // A first entry of zeros can be a real one.
        if number > 0 && content[start..].iter().all(|byte| *byte == 0) {
            break;
        }
        if bytes.len() < E::LENGTH {
            corruption
                .push(Corruption { position, reason: format!("{} bytes do not form a complete entry", bytes.len()) });
            break;
        }

        let entry = E::decode(bytes);
        entries.push(entry);
        // Entries are compared with the highest so far, so a run ends only when that is exceeded.
        let was_increasing = std::mem::replace(&mut is_increasing, highest.is_none_or(|before| entry.follows(before)));
        if is_increasing {
            highest = Some(entry);
        } else if was_increasing {
            corruption
                .push(Corruption { position, reason: "the entry is not greater than the previous entry".to_owned() });
        }
    }
    (entries, corruption)
}

impl From<AbortedTransaction> for Aborted {
    fn from(aborted: AbortedTransaction) -> Aborted {
        let AbortedTransaction { producer_id, first_offset, last_offset, last_stable_offset } = aborted;
        Aborted { producer_id, first_offset, last_offset, last_stable_offset }
    }
}

impl From<SnapshotEntry> for ProducerEntry {
    fn from(entry: SnapshotEntry) -> ProducerEntry {
        ProducerEntry {
            producer_id: entry.producer_id,
            epoch: entry.epoch,
            last_sequence: entry.last_sequence,
            last_offset: entry.last_offset,
            offset_delta: entry.offset_delta,
            timestamp_ms: entry.timestamp,
            coordinator_epoch: entry.coordinator_epoch,
            transaction_first_offset: entry.transaction_first_offset,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn read(name: &str, content: &[u8]) -> (SmallFile, Vec<Corruption>) {
        let disk = Disk::memory();
        let path = Path::new("/t-0").join(name);
        disk.create_dir_all(Path::new("/t-0")).expect("created");
        disk.write_durably(&path, content).expect("written");
        read_small(&disk, &path, FileKind::of(&path).expect("known")).expect("readable")
    }

    #[test]
    fn out_of_order_entries_are_reported_once_and_reading_continues() {
        let mut content = Vec::new();
        for (offset, position) in [(5, 100), (9, 200), (7, 300), (8, 400), (12, 500)] {
            OffsetEntry { relative_offset: offset, position }.encode(&mut content);
        }
        let (file, corruption) = read("00000000000000001000.index", &content);
        let entries = vec![(1005, 100), (1009, 200), (1007, 300), (1008, 400), (1012, 500)];
        assert_eq!(file, SmallFile::OffsetIndex(entries));
        assert_eq!(corruption.iter().map(|corruption| corruption.position).collect::<Vec<_>>(), [16]);
        content.truncate(16);
        content.extend([0; 64]);
        assert_eq!(read("00000000000000001000.index", &content).1, [], "preallocated space");
    }

    #[test]
    fn producers_of_a_corrupt_snapshot_are_shown() {
        let entry = SnapshotEntry {
            producer_id: 7,
            epoch: 1,
            last_sequence: 10,
            last_offset: 100,
            offset_delta: 4,
            timestamp: 1,
            coordinator_epoch: -1,
            transaction_first_offset: -1,
        };
        let mut content = producer_snapshot::encode(std::iter::once(entry));
        content[2] ^= 1;
        let (file, corruption) = read("00000000000000000007.snapshot", &content);
        assert_eq!(file, SmallFile::ProducerSnapshot(vec![entry.into()]));
        assert_eq!(corruption, [Corruption { position: 0, reason: "CRC mismatch".to_owned() }]);
    }

    #[test]
    fn corrupt_snapshot_is_reported() {
        let (file, corruption) = read("00000000000000000007.snapshot", &[0, 1, 2, 3]);
        assert_eq!(file, SmallFile::ProducerSnapshot(Vec::new()));
        assert_eq!(corruption.len(), 1);
        let (_, corruption) = read("meta.properties", &[b'a', 0xff]);
        assert_eq!(corruption[0].position, 1);
    }

    proptest! {
        #[test]
        fn any_bytes_are_read(content in prop::collection::vec(any::<u8>(), 0..200)) {
            for name in ["00000000000000000007.index", "00000000000000000007.timeindex", "00000000000000000007.txnindex",
                         "00000000000000000007.snapshot", "leader-epoch-checkpoint", "partition.metadata",
                         "replication-offset-checkpoint", "quorum-state"] {
                read(name, &content);
            }
        }
    }
}
