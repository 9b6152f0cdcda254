//! Snapshot files of the metadata log: `<end offset>-<epoch>.checkpoint`, and `bootstrap.checkpoint` of a formatted
//! directory.
//!
//! A file consists of record batches, like a log: a control batch with the header (and the voters), data batches, and a
//! control batch with the footer. Offsets start at 0, the leader epoch is the snapshot's, and nothing is compressed.

use std::path::Path;

use batch::{BatchBuilder, BatchView, Batches, Records};
use bytes::Bytes;
use internal_records::MetadataRecord;
use quorum::{ControlRecord, Framing, Part, SnapshotId};
use runtime::Disk;
use storage::inspect::{BatchFile, Found};
use types::{LeaderEpoch, TimestampMs};

/// The size at which a data batch is closed. A larger record gets a batch of its own.
const BATCH_BYTES: usize = 1024 * 1024;
/// The file that formatting leaves for the first active controller.
pub const BOOTSTRAP: &str = "bootstrap.checkpoint";

/// Takes the records of a snapshot in order. An error ends the read.
pub type Visitor<'a> = &'a mut dyn FnMut(MetadataRecord) -> Result<(), String>;

/// The contents of a snapshot.
#[derive(Clone, Debug, Default)]
pub struct MetadataSnapshot {
    /// kraft.version and voters.
    pub quorum: Vec<ControlRecord>,
    /// The image.
    pub records: Vec<MetadataRecord>,
    /// When the last record in it was written.
    pub last_contained_ms: TimestampMs,
}

/// A file cannot be read.
#[derive(Debug, thiserror::Error)]
#[error("{path} is not a valid snapshot: {reason}; restore it from another controller or from a backup")]
pub struct InvalidFile {
    path: String,
    reason: String,
}

impl MetadataSnapshot {
    /// The file's content.
    pub fn encode(&self, epoch: LeaderEpoch, metadata_version: i16, now_ms: TimestampMs) -> Result<Bytes, String> {
        self.encode_with(&mut self.records.iter().cloned(), epoch, metadata_version, now_ms)
    }

    /// Like `encode`, but with the argument `records` in place of the field, so that they need not be in memory
    /// together. `epoch` is the leader epoch of every batch, and `now_ms` the timestamp of every record.
    pub fn encode_with(
        &self,
        records: &mut dyn Iterator<Item = MetadataRecord>,
        epoch: LeaderEpoch,
        metadata_version: i16,
        now_ms: TimestampMs,
    ) -> Result<Bytes, String> {
        let mut file = Vec::new();
        let mut offset = 0;
        let header = ControlRecord::SnapshotHeader { last_contained_log_timestamp: self.last_contained_ms };
        let first: Vec<&ControlRecord> = std::iter::once(&header).chain(&self.quorum).collect();
        offset = push_control(&mut file, offset, epoch, &first, now_ms)?;

        offset = push_data(&mut file, offset, epoch, records, metadata_version, now_ms)?;
        push_control(&mut file, offset, epoch, &[&ControlRecord::SnapshotFooter], now_ms)?;
        Ok(file.into())
    }

    /// Reads a file's content.
    pub fn decode(bytes: &Bytes) -> Result<MetadataSnapshot, String> {
        let mut batches = Batches::new(bytes).map(|batch| match batch {
            Ok(batch) => Ok(bytes.slice_ref(batch.bytes())),
            Err(error) => Err(error.to_string()),
        });
        let mut records = Vec::new();
        let checkpoint = MetadataSnapshot::scan(&mut batches, &mut |record| {
            records.push(record);
            Ok(())
        })?;
        Ok(MetadataSnapshot { records, ..checkpoint })
    }

    /// Reads a file one batch at a time. The records go to `visit`, and the result has none.
    pub fn stream(disk: &Disk, path: &Path, visit: Visitor<'_>) -> Result<MetadataSnapshot, InvalidFile> {
        let invalid = |reason: String| InvalidFile { path: path.display().to_string(), reason };
        let mut file = BatchFile::open(disk, path).map_err(|error| invalid(error.to_string()))?;
        let mut batches = std::iter::from_fn(|| file.next_found().transpose()).map(|found| match found {
            Ok(Found::Batch { bytes, .. }) => Ok(bytes),
            Ok(Found::Corruption(damage)) => Err(format!("at byte {}: {}", damage.position, damage.reason)),
            Err(error) => Err(error.to_string()),
        });
        MetadataSnapshot::scan(&mut batches, visit).map_err(invalid)
    }

    /// Checks the batches of a snapshot, and passes its metadata records to `visit`. The result has the rest.
    fn scan(
        batches: &mut dyn Iterator<Item = Result<Bytes, String>>,
        visit: Visitor<'_>,
    ) -> Result<MetadataSnapshot, String> {
        let mut checkpoint = MetadataSnapshot::default();
        // `Framing` checks the order of the parts: header, quorum records, data, footer.
        let mut framing = Framing::default();
        for bytes in batches {
            let bytes = bytes?;
            let batch = BatchView::parse_stored(&bytes).map_err(|error| error.to_string())?;
            batch.check_crc().map_err(|error| error.to_string())?;
            for record in Records::new(&bytes).map_err(|error| error.to_string())? {
                let record = record.map_err(|error| error.to_string())?;
                let part = if batch.header().is_control() {
                    checkpoint.take_control(record)?
                } else {
                    visit(decode_record(record.value)?)?;
                    Some(Part::Data)
                };
                if let Some(part) = part {
                    framing.next(part).map_err(|error| error.to_string())?;
                }
            }
        }
        // A file without its footer is incomplete.
        framing.finish().map_err(|error| error.to_string())?;
        Ok(checkpoint)
    }

    /// Stores a control record, and returns which part of the snapshot it is; `None` for an unknown type.
    fn take_control(&mut self, record: batch::Record) -> Result<Option<Part>, String> {
        let key = record.key.unwrap_or_default();
        let read = ControlRecord::read(&key, record.value.unwrap_or_default()).map_err(|error| error.to_string())?;
        Ok(match read {
            Some(ControlRecord::SnapshotHeader { last_contained_log_timestamp }) => {
                self.last_contained_ms = last_contained_log_timestamp;
                Some(Part::Header)
            }
            Some(ControlRecord::SnapshotFooter) => Some(Part::Footer),
            Some(quorum) => {
                self.quorum.push(quorum);
                Some(Part::Quorum)
            }
            None => None,
        })
    }

    /// Reads a file.
    pub fn read(disk: &Disk, path: &Path) -> Result<MetadataSnapshot, InvalidFile> {
        let invalid = |reason: String| InvalidFile { path: path.display().to_string(), reason };
        let bytes = disk.read(path).map_err(|error| invalid(error.to_string()))?;
        MetadataSnapshot::decode(&bytes.into()).map_err(invalid)
    }

    /// Writes a file durably, in one step, and returns its size in bytes.
    pub fn write(
        &self,
        disk: &Disk,
        path: &Path,
        id: SnapshotId,
        metadata_version: i16,
        now_ms: TimestampMs,
    ) -> Result<u64, String> {
        let content = self.encode(id.epoch, metadata_version, now_ms)?;
        disk.write_durably(path, &content).map_err(|error| format!("cannot write {}: {error}", path.display()))?;
        Ok(content.len() as u64)
    }
}

/// Decodes a metadata record from a copy of its value. Otherwise an ACL in the image would keep its batch in memory.
pub fn decode_record(value: Option<Bytes>) -> Result<MetadataRecord, String> {
    let value = Bytes::copy_from_slice(&value.ok_or("a record has no value")?);
    internal_records::metadata::decode(value).map(|(record, _)| record).map_err(|error| error.to_string())
}

/// Appends metadata records in as many batches as they need, and returns the offset after them.
pub fn push_data(
    file: &mut Vec<u8>,
    mut offset: i64,
    epoch: LeaderEpoch,
    records: &mut dyn Iterator<Item = MetadataRecord>,
    metadata_version: i16,
    now_ms: TimestampMs,
) -> Result<i64, String> {
    let mut builder = BatchBuilder::new(offset).leader_epoch(epoch);
    for record in records {
        // Each record is written in the highest version that this `metadata.version` allows.
        let version = record.highest_version(metadata_version);
        let value = internal_records::metadata::encode(&record, version).map_err(|error| error.to_string())?;
        if builder.size() + value.len() > BATCH_BYTES && !builder.is_empty() {
            offset += i64::from(builder.count());
            let full = std::mem::replace(&mut builder, BatchBuilder::new(offset).leader_epoch(epoch));
            file.extend_from_slice(&full.build().map_err(|error| error.to_string())?);
        }
        // A metadata record has no key and no headers.
        builder.append(now_ms, None, Some(&value), &[]);
    }

    if !builder.is_empty() {
        offset += i64::from(builder.count());
        file.extend_from_slice(&builder.build().map_err(|error| error.to_string())?);
    }
    Ok(offset)
}

/// Appends one batch of control records, and returns the offset after it.
fn push_control(
    file: &mut Vec<u8>,
    offset: i64,
    epoch: LeaderEpoch,
    records: &[&ControlRecord],
    now_ms: TimestampMs,
) -> Result<i64, String> {
    file.extend_from_slice(&control_batch(offset, epoch, records.iter().copied(), now_ms)?);
    Ok(offset + records.len() as i64)
}

/// A batch of control records at an offset.
pub fn control_batch<'r>(
    offset: i64,
    epoch: LeaderEpoch,
    records: impl Iterator<Item = &'r ControlRecord>,
    now_ms: TimestampMs,
) -> Result<Bytes, String> {
    let mut builder = BatchBuilder::new(offset).leader_epoch(epoch).control();
    for record in records {
        let value = record.value().map_err(|error| error.to_string())?;
        builder.append(now_ms, Some(&record.key()), Some(&value), &[]);
    }
    builder.build().map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use internal_records::{FeatureLevelRecord, TopicRecord};

    fn sample() -> MetadataSnapshot {
        let feature = FeatureLevelRecord { name: "metadata.version".into(), feature_level: 30, ..Default::default() };
        let topics = (0..30_000).map(|number| {
            MetadataRecord::Topic(TopicRecord { name: format!("topic-{number}").into(), ..Default::default() })
        });
        MetadataSnapshot {
            quorum: vec![ControlRecord::KRaftVersion(1)],
            records: std::iter::once(MetadataRecord::FeatureLevel(feature)).chain(topics).collect(),
            last_contained_ms: 17,
        }
    }

    #[test]
    fn checkpoint_round_trips() {
        let checkpoint = sample();
        let bytes = checkpoint.encode(3, 30, 1).unwrap();
        assert!(Batches::new(&bytes).count() > 3, "large images take several batches");
        let read = MetadataSnapshot::decode(&bytes).unwrap();
        assert_eq!((read.quorum, read.records, read.last_contained_ms), (checkpoint.quorum, checkpoint.records, 17));
    }

    #[test]
    fn corruption_with_valid_checksums_is_rejected_or_decodes_to_encodable_records() {
        let mut small = sample();
        small.records.truncate(3);
        let whole = small.encode(3, 30, 1).unwrap();
        let sizes: Vec<usize> = Batches::new(&whole).map(|batch| batch.unwrap().bytes().len()).collect();
        let (random, mut read) = (runtime::Random::seeded(1), 0);
        for _ in 0..20_000 {
            let mut file = whole.to_vec();
            for _ in 0..=random.next_u64() % 3 {
                file[random.next_u64() as usize % whole.len()] = random.next_u64() as u8;
            }
            let mut rest = &mut file[..];
            for &size in &sizes {
                let (header, body) = rest.split_off_mut(..size).unwrap().split_first_chunk_mut().unwrap();
                let mut sealed = batch::Header::from_bytes(*header);
                sealed.seal(body);
                *header = *sealed.as_bytes();
            }
            let Ok(checkpoint) = MetadataSnapshot::decode(&file.into()) else { continue };
            assert_eq!(
                MetadataSnapshot::decode(&checkpoint.encode(3, 30, 1).unwrap()).unwrap().records,
                checkpoint.records
            );
            read += 1;
        }
        assert!((1_000..19_000).contains(&read), "{read}");
    }

    #[test]
    fn truncated_file_is_rejected() {
        let bytes = sample().encode(3, 30, 1).unwrap();
        for cut in [0, 1, 60, 61, bytes.len() / 2, bytes.len() - 1] {
            assert!(MetadataSnapshot::decode(&bytes.slice(..cut)).is_err(), "{cut}");
        }
    }
}
