//! The formats of diskless topics: WAL objects, references to their sections, and the marks that end their use.
//!
//! ```text
//!  WAL object   sections of unchanged batches | metadata offset 8, one entry for each section | trailer
//!  marks        one entry for each partition | trailer
//!  receipt      metadata offset 8, has marks 1, count 4, that many offsets backups, one entry for each log | trailer
//!  trailer      length of the entries 4 | their CRC-32C 4 | version 2 | magic 4
//! ```
//!
//! Numbers are big-endian. A section has its own CRC, because a batch's CRC covers neither its offset nor its epoch.
//!
//! A *section* is a run of batches of one partition. The *directory* is the part of a WAL object after its sections.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

use batch::Batches;
use bytes::{Buf, BufMut, Bytes};
use types::{LeaderEpoch, NodeId, Offset, TimestampMs, Uuid};

const TRAILER_BYTES: usize = 14;
const VERSION: u16 = 0;
const WAL_MAGIC: &[u8; 4] = b"VWAL";
const MARKS_MAGIC: &[u8; 4] = b"VMRK";
const RECEIPT_MAGIC: &[u8; 4] = b"VRCT";
/// The metadata offset, whether there are marks, and the number of offsets backups.
const RECEIPT_HEAD_BYTES: usize = 13;
/// A partition of `__consumer_offsets` and a leader epoch.
const OFFSETS_BACKUP_BYTES: usize = 8;
const STORED_LOG_BYTES: usize = 40;
/// The entry of a receipt that has its time in place of an end offset. Earlier releases take it for a deleted topic.
const TIME_KEY: Key = (Uuid::ZERO, -1);
const SECTION_BYTES: usize = 76;
const MARK_BYTES: usize = 48;
const REFERENCE_BYTES: usize = 40;

/// A topic id and a partition.
pub type Key = crate::PartitionKey;

/// Why an object cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum WalError {
    /// The directory needs this many bytes from the end of the object.
    #[error("the directory needs {0} bytes")]
    Incomplete(usize),
    /// A check has failed.
    #[error("the object is corrupt")]
    Corrupt,
    /// A later release wrote the object.
    #[error("the object has format version {0}; upgrade Vltava")]
    Version(u16),
}

/// The CRC-32C of these bytes.
pub fn checksum(bytes: &[u8]) -> u32 {
    crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32Iscsi, bytes) as u32
}

/// The CRC-32C of these buffers, one after the other.
pub fn checksum_of_all(buffers: &[Bytes]) -> u32 {
    let mut digest = crc_fast::Digest::new(crc_fast::CrcAlgorithm::Crc32Iscsi);
    for buffer in buffers {
        digest.update(buffer);
    }
    digest.finalize() as u32
}

/// Identifies a WAL object. It displays as the object's name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ObjectId {
    /// The incarnation of the bucket's owner, which rises with each restore and each `vltava store claim`.
    pub incarnation: u64,
    /// The epoch of the broker that wrote it.
    pub broker_epoch: i64,
    /// That broker.
    pub broker: NodeId,
    /// Counts the objects of one broker process.
    pub sequence: u64,
}

impl fmt::Display for ObjectId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "vltava/{}/wal/{}/{}-{:012}", self.incarnation, self.broker, self.broker_epoch, self.sequence)
    }
}

impl ObjectId {
    /// The object with this name.
    pub fn parse(name: &str) -> Option<ObjectId> {
        let (incarnation, rest) = name.strip_prefix("vltava/")?.split_once("/wal/")?;
        let (broker, rest) = rest.split_once('/')?;
        let (broker_epoch, sequence) = rest.rsplit_once('-')?;
        Some(ObjectId {
            incarnation: incarnation.parse().ok()?,
            broker_epoch: broker_epoch.parse().ok()?,
            broker: broker.parse().ok()?,
            sequence: sequence.parse().ok()?,
        })
    }
}

/// Where the bytes of a section are.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Reference {
    /// The object.
    pub object: ObjectId,
    /// The position in it.
    pub position: u32,
    /// The number of bytes.
    pub length: u32,
    /// Their CRC-32C.
    pub crc: u32,
}

impl Reference {
    /// The positions in the object.
    pub fn range(&self) -> Range<u64> {
        u64::from(self.position)..u64::from(self.position) + u64::from(self.length)
    }

    fn put_range(&self, out: &mut Vec<u8>) {
        out.put_u32(self.position);
        out.put_u32(self.length);
        out.put_u32(self.crc);
    }

    fn get_range(object: ObjectId, bytes: &mut &[u8]) -> Reference {
        Reference { object, position: bytes.get_u32(), length: bytes.get_u32(), crc: bytes.get_u32() }
    }
}

/// What a leader adds to a diskless partition in a Fetch response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Referral {
    /// The bucket has all records below this offset; -1 if the leader does not know one.
    pub stored_end: Offset,
    /// Consecutive sections, in place of the records. The first holds the fetch offset.
    pub references: Vec<Reference>,
}

impl Referral {
    /// The value of the tagged field.
    pub fn encode(&self) -> Bytes {
        let mut out = self.stored_end.to_be_bytes().to_vec();
        for reference in &self.references {
            out.put_u64(reference.object.incarnation);
            out.put_i64(reference.object.broker_epoch);
            out.put_i32(reference.object.broker);
            out.put_u64(reference.object.sequence);
            reference.put_range(&mut out);
        }
        out.into()
    }

    /// Reads the value of the tagged field.
    pub fn decode(bytes: &[u8]) -> Result<Referral, WalError> {
        let (stored_end, rest) = bytes.split_first_chunk().ok_or(WalError::Corrupt)?;
        let references = entries(rest, REFERENCE_BYTES)?.map(|mut entry| {
            let object = ObjectId {
                incarnation: entry.get_u64(),
                broker_epoch: entry.get_i64(),
                broker: entry.get_i32(),
                sequence: entry.get_u64(),
            };
            Reference::get_range(object, &mut entry)
        });
        Ok(Referral { stored_end: Offset::from_be_bytes(*stored_end), references: references.collect() })
    }
}

/// Consecutive batches of one partition that have the same leader epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Section {
    /// The partition.
    pub key: Key,
    /// The epoch of the leader that uploaded the section.
    pub leader_epoch: LeaderEpoch,
    /// The epoch in the batches.
    pub batch_epoch: LeaderEpoch,
    /// The epoch of the record before `first`; -1 if it is unknown.
    pub previous_epoch: LeaderEpoch,
    /// The first offset.
    pub first: Offset,
    /// The offset after the last record.
    pub next: Offset,
    /// The log start offset before the upload.
    pub log_start: Offset,
    /// The high watermark before the upload.
    pub high_watermark: Offset,
    /// Where the batches are.
    pub reference: Reference,
}

/// The end of a WAL object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Directory {
    /// The metadata log has created the topics of all sections by this offset.
    pub metadata_offset: Offset,
    /// In the order of their positions.
    pub sections: Vec<Section>,
}

impl Directory {
    /// The bytes that follow the sections.
    pub fn encode(&self) -> Bytes {
        let mut out = self.metadata_offset.to_be_bytes().to_vec();
        for section in &self.sections {
            put_key(section.key, &mut out);
            out.put_i32(section.leader_epoch);
            out.put_i32(section.batch_epoch);
            out.put_i32(section.previous_epoch);
            out.put_i64(section.first);
            out.put_i64(section.next);
            out.put_i64(section.log_start);
            out.put_i64(section.high_watermark);
            section.reference.put_range(&mut out);
        }
        seal(out, WAL_MAGIC)
    }

    /// Decodes the directory from `tail`, the last bytes of the WAL object `object`, which has `size` bytes in all.
    /// If `tail` is too short for the directory, `WalError::Incomplete` has the number of bytes to read.
    pub fn decode(object: ObjectId, size: u64, tail: &[u8]) -> Result<Directory, WalError> {
        let (metadata_offset, rest) = unseal(tail, size, WAL_MAGIC)?.split_first_chunk().ok_or(WalError::Corrupt)?;
        let sections = entries(rest, SECTION_BYTES)?.map(|mut entry| {
            let section = Section {
                key: get_key(&mut entry),
                leader_epoch: entry.get_i32(),
                batch_epoch: entry.get_i32(),
                previous_epoch: entry.get_i32(),
                first: entry.get_i64(),
                next: entry.get_i64(),
                log_start: entry.get_i64(),
                high_watermark: entry.get_i64(),
                reference: Reference::get_range(object, &mut entry),
            };
            let is_valid = (0..section.next).contains(&section.first) && section.reference.range().end <= size;
            if is_valid { Ok(section) } else { Err(WalError::Corrupt) }
        });
        let sections = sections.collect::<Result<_, _>>()?;
        Ok(Directory { metadata_offset: Offset::from_be_bytes(*metadata_offset), sections })
    }
}

/// A *mark*: the offsets that a leader has reported for a tiered partition. The greater of two marks is the later one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Mark {
    /// The leader's epoch.
    pub leader_epoch: LeaderEpoch,
    /// The offset at which that epoch starts.
    pub epoch_start: Offset,
    /// The log start offset.
    pub log_start: Offset,
    /// Remote segments hold the records below this offset.
    pub tiered_end: Offset,
}

impl Mark {
    /// Are the records that a leader uploaded below `next` tiered, deleted or truncated?
    /// `leader_epoch` is that leader's epoch.
    pub fn supersedes(&self, leader_epoch: LeaderEpoch, next: Offset) -> bool {
        // An earlier leader's records from the start of this epoch on were truncated. A mark says nothing about a later
        // leader's uploads.
        let kept_end = if leader_epoch < self.leader_epoch { next.min(self.epoch_start) } else { next };
        leader_epoch <= self.leader_epoch && kept_end <= self.tiered_end.max(self.log_start)
    }
}

/// The latest mark of each partition.
pub type Marks = BTreeMap<Key, Mark>;

/// The content of a broker's marks object.
pub fn encode_marks(marks: &Marks) -> Bytes {
    let mut out = Vec::new();
    for (key, mark) in marks {
        put_key(*key, &mut out);
        out.put_i32(mark.leader_epoch);
        out.put_i64(mark.epoch_start);
        out.put_i64(mark.log_start);
        out.put_i64(mark.tiered_end);
    }
    seal(out, MARKS_MAGIC)
}

/// Reads a marks object.
pub fn decode_marks(bytes: &[u8]) -> Result<Marks, WalError> {
    let content = unseal(bytes, bytes.len() as u64, MARKS_MAGIC)?;
    let marks = entries(content, MARK_BYTES)?.map(|mut entry| {
        let key = get_key(&mut entry);
        let mark = Mark {
            leader_epoch: entry.get_i32(),
            epoch_start: entry.get_i64(),
            log_start: entry.get_i64(),
            tiered_end: entry.get_i64(),
        };
        (key, mark)
    });
    Ok(marks.collect())
}

/// The offsets of one partition that a leader knew to be in the bucket. The greater of two is the later one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct StoredLog {
    /// The leader's epoch.
    pub leader_epoch: LeaderEpoch,
    /// The offset after the last stored record.
    pub end: Offset,
    /// The log start offset.
    pub start: Offset,
}

/// A *receipt*: the list of what one broker has put into the bucket. A restore uses it to detect missing objects.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Receipt {
    /// The offset of its newest metadata backup.
    pub metadata_offset: Option<Offset>,
    /// It has written a marks object.
    pub has_marks: bool,
    /// The leader epoch of its newest backup of each partition of `__consumer_offsets`.
    pub offsets: BTreeMap<i32, LeaderEpoch>,
    /// The tiered partitions that it has led.
    pub logs: BTreeMap<Key, StoredLog>,
    /// It covers the uploads that had finished by this time.
    pub time_ms: Option<TimestampMs>,
}

impl Receipt {
    /// The object's content.
    pub fn encode(&self) -> Bytes {
        let mut out = self.metadata_offset.unwrap_or(-1).to_be_bytes().to_vec();
        out.put_u8(self.has_marks.into());
        out.put_u32(self.offsets.len() as u32);
        for (&partition, &leader_epoch) in &self.offsets {
            out.put_i32(partition);
            out.put_i32(leader_epoch);
        }

        for (&key, &log) in &self.logs {
            put_stored_log(key, log, &mut out);
        }
        if let Some(time_ms) = self.time_ms {
            // Only `end` has a meaning in this entry.
            put_stored_log(TIME_KEY, StoredLog { leader_epoch: 0, end: time_ms, start: 0 }, &mut out);
        }
        seal(out, RECEIPT_MAGIC)
    }

    /// Reads the object.
    pub fn decode(bytes: &[u8]) -> Result<Receipt, WalError> {
        let content = unseal(bytes, bytes.len() as u64, RECEIPT_MAGIC)?;
        let (mut head, rest) = content.split_at_checked(RECEIPT_HEAD_BYTES).ok_or(WalError::Corrupt)?;
        let metadata_offset = Some(head.get_i64()).filter(|&offset| offset >= 0);
        let has_marks = head.get_u8() != 0;
        let backup_count = head.get_u32() as usize;

        let (offsets, logs) = rest.split_at_checked(backup_count * OFFSETS_BACKUP_BYTES).ok_or(WalError::Corrupt)?;
        let offsets =
            entries(offsets, OFFSETS_BACKUP_BYTES)?.map(|mut entry| (entry.get_i32(), entry.get_i32())).collect();

        let logs = entries(logs, STORED_LOG_BYTES)?.map(|mut entry| {
            let key = get_key(&mut entry);
            (key, StoredLog { leader_epoch: entry.get_i32(), end: entry.get_i64(), start: entry.get_i64() })
        });
        let mut logs: BTreeMap<_, _> = logs.collect();
        let time_ms = logs.remove(&TIME_KEY).map(|entry| entry.end);
        Ok(Receipt { metadata_offset, has_marks, offsets, logs, time_ms })
    }
}

/// The batches whose last offset is in this range.
/// `records` must be batches in the order of their offsets.
pub fn batches_in(records: &Bytes, offsets: Range<Offset>) -> Bytes {
    let length_below = |offset: Offset| -> usize {
        let batches = Batches::stored(records).map_while(Result::ok);
        batches.take_while(|batch| batch.last_offset() < offset).map(|batch| batch.bytes().len()).sum()
    };
    // An inverted range counts as empty.
    records.slice(length_below(offsets.start)..length_below(offsets.end.max(offsets.start)))
}

fn put_key((topic_id, partition): Key, out: &mut Vec<u8>) {
    out.put_slice(&topic_id.to_bytes());
    out.put_i32(partition);
}

fn put_stored_log(key: Key, log: StoredLog, out: &mut Vec<u8>) {
    put_key(key, out);
    out.put_i32(log.leader_epoch);
    out.put_i64(log.end);
    out.put_i64(log.start);
}

fn get_key(bytes: &mut &[u8]) -> Key {
    (Uuid::from_bytes(bytes.get_u128().to_be_bytes()), bytes.get_i32())
}

/// Splits the bytes into entries of one size, which must leave no remainder.
fn entries(bytes: &[u8], size: usize) -> Result<impl Iterator<Item = &[u8]>, WalError> {
    let chunks = bytes.chunks_exact(size);
    if chunks.remainder().is_empty() { Ok(chunks) } else { Err(WalError::Corrupt) }
}

/// Appends the trailer.
fn seal(mut out: Vec<u8>, magic: &[u8; 4]) -> Bytes {
    let length = out.len() as u32;
    let crc = checksum(&out);
    out.put_u32(length);
    out.put_u32(crc);
    out.put_u16(VERSION);
    out.put_slice(magic);
    out.into()
}

/// Checks the trailer in the last bytes of an object that has `size` bytes, and returns the entries before it.
fn unseal<'t>(tail: &'t [u8], size: u64, magic: &[u8; 4]) -> Result<&'t [u8], WalError> {
    let (before, mut trailer) = tail.split_at(tail.len().checked_sub(TRAILER_BYTES).ok_or(WalError::Corrupt)?);
    let length = trailer.get_u32() as usize;
    let crc = trailer.get_u32();
    let version = trailer.get_u16();
    // The reads have advanced `trailer`, so only the magic is left in it.
    if trailer != magic || (length + TRAILER_BYTES) as u64 > size {
        return Err(WalError::Corrupt);
    }
    if version != VERSION {
        return Err(WalError::Version(version));
    }

    // The caller may have read too short a tail. The error tells it how many bytes to read.
    let start = before.len().checked_sub(length).ok_or(WalError::Incomplete(length + TRAILER_BYTES))?;
    let content = &before[start..];
    if checksum(content) == crc { Ok(content) } else { Err(WalError::Corrupt) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_round_trip_and_every_flipped_bit_is_rejected() {
        let object = ObjectId { incarnation: 1, broker_epoch: 2, broker: 3, sequence: 4 };
        assert_eq!(ObjectId::parse(&object.to_string()), Some(object));
        let (key, reference) = ((Uuid::from_bytes([7; 16]), 8), Reference { object, position: 5, length: 6, crc: 7 });
        let epochs = Section { leader_epoch: 3, batch_epoch: 2, previous_epoch: 1, ..Section::default() };
        let section = Section { key, first: 10, next: 12, log_start: 4, high_watermark: 9, reference, ..epochs };
        let directory = Directory { metadata_offset: 11, sections: vec![section; 2] };
        let bytes = directory.encode();
        assert_eq!(Directory::decode(object, 999, &bytes), Ok(directory));
        assert_eq!(Directory::decode(object, 999, &bytes[1..]), Err(WalError::Incomplete(bytes.len())));
        for bit in 0..bytes.len() * 8 {
            let mut flipped = bytes.to_vec();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(Directory::decode(object, 999, &flipped).is_err(), "bit {bit}");
            assert!(Directory::decode(object, 999, &bytes[..bit / 8]).is_err());
        }
        let marks = Marks::from([(key, Mark { leader_epoch: 1, epoch_start: 2, log_start: 3, tiered_end: 4 })]);
        assert_eq!(decode_marks(&encode_marks(&marks)), Ok(marks));
        let logs = [(key, StoredLog { leader_epoch: 1, end: 3, start: 2 })].into();
        let receipt =
            Receipt { metadata_offset: Some(4), has_marks: true, offsets: [(5, 6)].into(), logs, time_ms: Some(7) };
        assert_eq!(Receipt::decode(&receipt.encode()), Ok(receipt));
        let referral = Referral { stored_end: 9, references: vec![reference; 2] };
        assert_eq!(Referral::decode(&referral.encode()), Ok(referral));
    }
}
