//! The records of a disaster run: which were acknowledged, and which are on a disk. The segment files are read directly,
//! so the result does not depend on the recovery code.

use std::collections::{BTreeMap, BTreeSet};
use std::io::IoSlice;
use std::path::{Path, PathBuf};

use batch::{BatchBuilder, Batches, Records};
use bytes::Bytes;
use runtime::{Disk, Open};
use types::{Offset, TimestampMs};

use crate::damage::segments;
use crate::script::COMPACTED;
use crate::shape::{LOG_DIR, METADATA_DIR};

/// The offset and the number of a record. No number is sent twice.
pub(super) type Record = (Offset, u64);
/// The records of a replica, or those that a consumer got.
pub(super) type Held = BTreeSet<Record>;

pub(super) fn directory(topic: &str) -> PathBuf {
    Path::new(LOG_DIR).join(format!("{topic}-0"))
}

/// Each even record has a new key, and this many records later a tombstone deletes the key.
const KEY_LIFETIME: u64 = 5;

fn is_tombstone(number: u64) -> bool {
    number % 2 == 1 && number >= KEY_LIFETIME
}

pub(super) fn batch(number: u64, now_ms: TimestampMs) -> Bytes {
    let name = number.to_string();
    let (key, value) =
        if is_tombstone(number) { (number - KEY_LIFETIME, None) } else { (number, Some(name.as_bytes())) };
    let mut builder = BatchBuilder::new(0);
    builder.append(now_ms, Some(key.to_string().as_bytes()), value, &[(b"name", Some(name.as_bytes()))]);
    builder.build().unwrap()
}

/// The records in the batches with a valid CRC.
pub(super) fn on_disk(disk: &Disk, topic: &str) -> Held {
    let mut held = Held::new();
    for path in segments(disk, &directory(topic)) {
        let bytes = Bytes::from(disk.read(&path).unwrap());
        for batch in Batches::new(&bytes).map_while(Result::ok).filter(|it| it.crc_is_valid()) {
            for record in Records::new(&bytes.slice_ref(batch.bytes())).into_iter().flatten().map_while(Result::ok) {
                let name = record.headers[0].value.as_ref().unwrap();
                held.insert((record.offset, String::from_utf8_lossy(name).parse().unwrap()));
            }
        }
    }
    held
}

/// Returns true if the metadata log begins with an intact batch.
pub(super) fn has_metadata(disk: &Disk) -> bool {
    let Some(first) = segments(disk, &Path::new(LOG_DIR).join(METADATA_DIR)).into_iter().next() else { return false };
    let bytes = disk.read(&first).unwrap();
    Batches::new(&bytes).next().is_some_and(|batch| batch.is_ok_and(|it| it.crc_is_valid()))
}

/// Applies damage, and undoes it if it has only moved a batch within a gap. No checksum covers a base offset, so the
/// result is a valid compacted log, which other replicas may copy.
pub(super) fn unless_invisible(disk: &Disk, topic: &str, damage: impl FnOnce() -> Option<String>) -> Option<String> {
    let files = segments(disk, &directory(topic)).into_iter().map(|path| (disk.read(&path).unwrap(), path));
    let (files, before): (Vec<_>, _) = (files.collect(), on_disk(disk, topic));
    let done = damage();
    let after = on_disk(disk, topic);

    let has_same_order = before.iter().map(|it| it.1).eq(after.iter().map(|it| it.1));
    let has_distinct_offsets = after.iter().is_sorted_by(|one, next| one.0 < next.0);
    if topic != COMPACTED
        || after == before
        || !has_same_order
        || !has_distinct_offsets
        || after.last() != before.last()
    {
        return done;
    }
    for (bytes, path) in files {
        if disk.read(&path).unwrap() != bytes {
            let file = disk.open(&path, Open::ReadWrite).unwrap();
            file.write_all_at(&[IoSlice::new(&bytes)], 0).unwrap();
            file.sync_data().unwrap();
        }
    }
    None
}

/// The offset in the checkpoint file, below which recovery truncates nothing.
pub(super) fn recovery_point(disk: &Disk, topic: &str) -> Offset {
    let content = disk.read(&Path::new(LOG_DIR).join("recovery-point-offset-checkpoint")).unwrap_or_default();
    let prefix = format!("{topic} 0 ");
    String::from_utf8_lossy(&content).lines().find_map(|line| line.strip_prefix(&prefix)?.parse().ok()).unwrap_or(0)
}

/// What was written to the only partition of a topic.
#[derive(Default)]
pub(super) struct Written {
    pub(super) sent: u64,
    pub(super) acknowledged: Held,
    /// Records that the faults have taken from every disk.
    pub(super) destroyed: Held,
}

impl Written {
    /// The acknowledged records that must not be lost.
    pub(super) fn required(&self) -> impl Iterator<Item = Record> {
        self.acknowledged.difference(&self.destroyed).copied()
    }

    /// Returns true if a copy has another record at the offset of an acknowledged one.
    pub(super) fn contradicts(&self, held: &Held) -> bool {
        held.difference(&self.acknowledged).any(|other| self.acknowledged.iter().any(|it| it.0 == other.0))
    }

    /// Compares a copy with the required records before `end`, and describes the first difference.
    pub(super) fn difference(&self, topic: &str, held: &Held, end: Offset) -> Option<String> {
        let offsets: BTreeMap<u64, Offset> = held.iter().map(|&(offset, number)| (number, offset)).collect();
        self.required().filter(|it| it.0 < end && !held.contains(it)).find_map(|(offset, number)| {
            if topic == COMPACTED && is_tombstone(number) {
                let value = offsets.get(&(number - KEY_LIFETIME)).filter(|&&value| value < offset)?;
                return Some(format!("has the value at offset {value} without its tombstone at {offset}"));
            }
            let tombstone = number + KEY_LIFETIME;
            let may_be_deleted = topic == COMPACTED && is_tombstone(tombstone) && tombstone <= self.sent;
            // Nothing shows a flipped bit that moves a base offset within a gap of a compacted log.
            let has_moved =
                topic == COMPACTED && offsets.get(&number).is_some_and(|it| (it ^ offset).count_ones() == 1);
            (!may_be_deleted && !has_moved)
                .then(|| format!("lacks record {number}, which was acknowledged at offset {offset}"))
        })
    }
}
