//! Finds tombstones and transaction markers that the source removed before they were copied.
//!
//! The committed records of both sides are merged by offset. Each side compacts at its own time, so a record that only
//! one has proves nothing if the copy has a later record with its key. Otherwise:
//!
//! - A value that only the copy has was deleted or aborted at the source.
//! - A tombstone that only one side has is harmless, unless the other side still has the value before it. The copy has
//!   then missed the tombstone, or the marker that aborted it.
//!
//! The copy is the mirrored partition in this cluster. A gap is a range of offsets that the source compacted before it
//! was copied.

use std::collections::BTreeMap;

use types::{NO_OFFSET, Offset};

use super::committed::{Logs, Reader, Side};
use super::copy::{Assigned, Stop, missed_tombstones};
use super::source::Source;
use super::{Mirrors, Running};

/// The memory for one suspect, with the overhead of the map.
const SUSPECT_BYTES: usize = 64;

/// A key that may have a value on only one side. An offset that is not known is -1.
struct Suspect {
    /// The side that may have the value, which is at the offset `value`.
    side: Side,
    value: Offset,
    /// The offset of the key's tombstone on the other side.
    tombstone: Offset,
}

struct Comparison<'a> {
    logs: Logs<'a>,
    /// By the hash of the key.
    suspects: BTreeMap<u64, Suspect>,
}

/// The suspects that fit into half of the mirrors' memory, which the running mirrors share equally.
/// More suspects take further passes over the copy.
fn max_suspects(mirrors: &Mirrors) -> usize {
    let bytes = mirrors.parts.logs.settings.get_long("vltava.mirror.memory.bytes") as usize / 2;
    // A simulation uses a tiny limit, so that short runs reach it.
    if tasks::is_simulated() { 2 } else { bytes / mirrors.running.lock().len().max(1) / SUSPECT_BYTES }
}

/// Compares the copy with the source from their start. Returns the offset before which the copy's gaps are harmless.
/// Fails with `Stop::Fail` if the copy has missed a tombstone or a marker.
pub(super) async fn run(
    mirrors: &Mirrors,
    running: &Running,
    source: &mut Source,
    copy: &Assigned,
) -> Result<Offset, Stop> {
    let end = copy.partition.log_end();
    let limit = max_suspects(mirrors);
    let mut logs = Logs::open(mirrors, running, source, copy).await?;
    // `catch_up` waits until the copy has the source's current records, and returns the copy's last stable offset. The
    // comparison ends there, because the source does not compact past the start of an open transaction.
    let until = end.min(logs.catch_up().await?);

    let mut comparison = Comparison { logs, suspects: BTreeMap::new() };
    let mut own = Reader::new(Side::Copy, 0);
    let mut other = Reader::new(Side::Source, 0);
    loop {
        // `peek` returns a reader's next committed record with a key, if that is before `until`. `take` below removes
        // that record from the reader if it has the given offset.
        let next = [comparison.logs.peek(&mut own, until).await?, comparison.logs.peek(&mut other, until).await?];
        let Some(record) = next.into_iter().flatten().min_by_key(|record| record.offset) else { break };

        let offset = record.offset;
        let key = record.key_hash;
        let suspects = &mut comparison.suspects;
        let deleted = |side| Suspect { side, value: NO_OFFSET, tombstone: offset };
        // Which sides have a record at this offset: the copy, and the source. The value of the `match` is unused.
        match (own.take(offset), other.take(offset)) {
            // The source may have deleted or aborted this value.
            (true, false) if record.has_value => {
                suspects.insert(key, Suspect { side: Side::Copy, value: offset, tombstone: NO_OFFSET })
            }
            // The source may have aborted this tombstone, and kept the value before it.
            (true, false) if record.is_transactional => suspects.insert(key, deleted(Side::Source)),
            // Both sides have the record, or the copy has deleted the key for good. Earlier records do not matter.
            (true, _) => suspects.remove(&key),
            // The copy has compacted this value away, so it has a later record with the key.
            (false, _) if record.has_value => None,
            // The copy may have missed this tombstone, and kept the value before it.
            (false, _) => suspects.insert(key, deleted(Side::Copy)),
        };

        if suspects.len() >= limit {
            comparison.reduce_to(limit / 2, offset + 1).await?;
        }
    }
    // All remaining suspects must be cleared. The result is `end`, because the source has not compacted the offsets
    // from `until` on, so no gap lies between the two.
    comparison.reduce_to(0, until).await.map(|()| end)
}

impl Comparison<'_> {
    /// Clears suspects until at most `count` are left, or fails. All are from before the offset `next`.
    async fn reduce_to(&mut self, count: usize, next: Offset) -> Result<(), Stop> {
        if self.suspects.is_empty() {
            return Ok(());
        }

        // A later record of the key in the copy clears a suspect.
        let end = self.logs.catch_up().await?;
        let mut reader = Reader::new(Side::Copy, next);
        while !self.suspects.is_empty()
            && let Some(record) = self.logs.pop(&mut reader, end).await?
        {
            self.suspects.remove(&record.key_hash);
        }

        // The suspects that remain need a pass over their own side, which either clears them or fails.
        for side in [Side::Copy, Side::Source] {
            if self.suspects.len() > count {
                self.find_values(side).await?;
                self.check_values(side).await?;
            }
        }
        Ok(())
    }

    /// Finds this side's values that the other side's tombstones have deleted.
    /// Stores the offset of the key's last record up to the tombstone, or -1 if that record has no value.
    async fn find_values(&mut self, side: Side) -> Result<(), Stop> {
        let end = self
            .suspects
            .values()
            .filter(|suspect| suspect.side == side)
            .map(|suspect| suspect.tombstone + 1)
            .max()
            .unwrap_or(0);
        let mut reader = Reader::new(side, 0);
        while let Some(record) = self.logs.pop(&mut reader, end).await? {
            let suspect = self.suspects.get_mut(&record.key_hash);
            if let Some(suspect) = suspect.filter(|suspect| suspect.side == side && record.offset <= suspect.tombstone)
            {
                suspect.value = if record.has_value { record.offset } else { NO_OFFSET };
            }
        }
        Ok(())
    }

    /// Fails if a suspect's value still exists on this side, and otherwise clears this side's suspects.
    /// Reads the values again, because compaction may have removed one and its tombstone between the reads of the two.
    async fn check_values(&mut self, side: Side) -> Result<(), Stop> {
        let mut offsets =
            Vec::from_iter(self.suspects.values().filter(|suspect| suspect.side == side).map(|suspect| suspect.value));
        offsets.sort_unstable();
        let mut reader = Reader::new(side, 0);
        for offset in offsets {
            // For a suspect without a value, the offset is -1, and nothing is found before offset 0.
            reader.skip_to(offset);
            if self.logs.peek(&mut reader, offset + 1).await?.is_some() {
                let other = if side == Side::Copy { "source" } else { "copy" };
                let cause = format!("only the {other} has deleted the key of the record at offset {offset}");
                return Err(missed_tombstones(&cause));
            }
        }
        self.suspects.retain(|_, suspect| suspect.side != side);
        Ok(())
    }
}
