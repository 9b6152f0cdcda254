//! Finds a lost or corrupt `.txnindex`, and rebuilds it from the batches. Without its entry, an aborted transaction
//! counts as committed.
//!
//! Recovery and compaction compare the file with its checksum (`segment/aborted_checksum.rs`). The background scan
//! compares it with the batches, which also covers the files of Apache Kafka and earlier versions.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use runtime::Entry;
use types::Offset;

use super::Log;
use super::abort_replay::AbortReplay;
use crate::error::StorageError;
use crate::format::txn_index;
use crate::names;
use crate::producers::Producers;
use crate::segment::{PartitionDirectory, Segment, Step, WholeBatches};

/// Rebuilds the indexes that differ from their checksums, before recovery relies on their entries below the recovery
/// point, which is `synced`. `files` is the directory's listing, sorted by name.
pub(super) fn repair_txn_indexes(
    dir: &PartitionDirectory,
    files: &[Entry],
    segments: &[Arc<Segment>],
    synced: Offset,
) -> Result<(), StorageError> {
    for (index, segment) in segments.iter().enumerate() {
        let name = segment.name(names::TXN_CHECKSUM);
        // Without a checksum file, there is nothing to compare the index with.
        if files.binary_search_by(|file| file.name.cmp(&name)).is_err() || segment.aborted_match_checksum()? {
            continue;
        }

        // A replay derives the aborted transactions from the batches, starting with those that are open at the
        // segment's start.
        let mut replay = replay_before(dir, &segments[..=index])?;
        let next = segments.get(index + 1).map_or(Offset::MAX, |next| next.base_offset);
        let (end, broken) = walk(&mut replay, segment, segment.size(), next)?;
        // The recovery scan handles corruption above the recovery point.
        if let Some(error) = broken.filter(|_| end < synced) {
            return Err(error);
        }
        report(dir, segment);
        segment.set_aborted(replay.entries())?;
        segment.record_aborted_checksum()?;
    }
    Ok(())
}

impl Log {
    /// Reads the segment that holds this offset, and rebuilds its `.txnindex` if that does not fit the batches. Returns
    /// true if it did. A log that is being compacted or moved is skipped.
    pub fn check_txn_index(&self, offset: Offset) -> Result<bool, StorageError> {
        let Some(_maintenance_guard) = self.maintenance.try_lock() else { return Ok(false) };
        self.restore_txn_index(offset)
    }

    /// Does the work of `check_txn_index`. The caller holds the maintenance lock, which keeps compaction and moves out.
    pub(super) fn restore_txn_index(&self, offset: Offset) -> Result<bool, StorageError> {
        let (state, truncations) = {
            // `state` is a snapshot of the log's segments and its end. A truncation increments `truncations` and
            // publishes the shorter log under this lock, so the two values are consistent.
            let _sync_guard = self.sync_lock.lock();
            (self.state.load(), self.truncations.load(Ordering::Acquire))
        };

        // `floor` finds the segment that holds the offset. It is `None` for an offset before the first segment.
        let Some(index) = state.floor(offset) else { return Ok(false) };
        let segment = &state.segments[index];
        let end = state.segments.get(index + 1).map_or(state.end.offset, |next| next.base_offset);
        // A replay derives the aborted transactions from the batches, starting with the transactions that are open at
        // the segment's start. This applies the whole segment to one, and fails at any corruption.
        let walked =
            |mut replay: AbortReplay| walk(&mut replay, segment, state.size_of(index), end)?.1.map_or(Ok(replay), Err);
        let start = replay_at(&self.dir, segment)?;
        let has_start = start.is_some();
        let mut replay = walked(start.unwrap_or_default())?;

        // The index must equal the replay only if the open transactions at the start are known, and the segment still
        // has all its batches. Below the offset `known`, compaction, mirroring or a rebuild from the object store has
        // left gaps. Otherwise the index must only cover the same aborted records, which `allows` checks.
        let is_exact = has_start && self.gap_limits()?.known <= segment.base_offset;
        let content = segment.read_index_file(names::TXN_INDEX)?.unwrap_or_default();
        let fits = txn_index::decode(&content, segment.base_offset).is_ok_and(|mut found| {
            // Appends continue meanwhile, so ignore the entries beyond the replayed range.
            found.retain(|entry| entry.last_offset < end);
            if is_exact { replay.equals(&found) } else { replay.allows(&found) }
        });
        if fits && segment.aborted_match_checksum()? {
            // The index is correct. Store its checksum, which may be missing.
            return segment.record_aborted_checksum().map(|()| false);
        }

        // A rebuild needs the transactions that were open at the start, so replay from an earlier snapshot.
        if !has_start {
            replay = walked(replay_before(&self.dir, &state.segments[..=index])?)?;
        }
        // The writer's lock keeps appends out. The replay is void if the segment has been removed or the log truncated
        // meanwhile.
        self.with_writer(|_| {
            let is_current =
                self.state.peek(|latest| latest.segments.iter().any(|current| Arc::ptr_eq(current, segment)));
            if !is_current || self.truncations.load(Ordering::Acquire) != truncations {
                return Ok(false);
            }

            let mut entries = replay.entries();
            // Keep the entries of the markers that were appended since the replay. `readable_aborted` returns the
            // entries that can be decoded from the old index, and a flag that is not needed.
            let appended = end..self.segment_range(segment.base_offset).map_or(end, |range| range.end);
            entries.extend(segment.readable_aborted()?.0.iter().filter(|entry| appended.contains(&entry.last_offset)));
            report(&self.dir, segment);
            segment.set_aborted(entries)?;
            segment.record_aborted_checksum().map(|()| true)
        })
    }
}

fn report(dir: &PartitionDirectory, segment: &Segment) {
    tracing::warn!(partition = %dir.partition, segment = segment.base_offset, "rebuilding a missing or corrupt transaction index; check the disk");
}

/// The transactions that are open where a segment starts, if a snapshot has them.
fn replay_at(dir: &PartitionDirectory, segment: &Segment) -> Result<Option<AbortReplay>, StorageError> {
    // No transaction can be open before offset 0.
    if segment.base_offset == 0 {
        return Ok(Some(AbortReplay::default()));
    }

    let content = dir.read_if_exists(&segment.name(names::SNAPSHOT))?;
    // `usize::MAX` lifts the limit on the number of producers. A corrupt snapshot counts as a missing one.
    let producers =
        content.and_then(|content| Producers::from_snapshot(&content, segment.base_offset, usize::MAX).ok());
    Ok(producers.map(|producers| AbortReplay::new(producers.open_transactions())))
}

/// The transactions that are open where the last of these segments starts, from the newest snapshot before it.
fn replay_before(dir: &PartitionDirectory, segments: &[Arc<Segment>]) -> Result<AbortReplay, StorageError> {
    let mut first = segments.len();
    let mut start = None;
    while first > 0 && start.is_none() {
        first -= 1;
        start = replay_at(dir, &segments[first])?;
    }

    // Without any snapshot, start at the first segment with no open transactions. Corruption in a segment is an error.
    let mut replay = start.unwrap_or_default();
    for pair in segments[first..].windows(2) {
        walk(&mut replay, &pair[0], pair[0].size(), pair[1].base_offset)?.1.map_or(Ok(()), Err)?;
        replay.next_segment();
    }
    Ok(replay)
}

/// Applies the batches in the first `size` bytes, which end at or before `limit`. Returns the offset after the last
/// intact one, and the error for any corruption after it.
fn walk(
    replay: &mut AbortReplay,
    segment: &Segment,
    size: u64,
    limit: Offset,
) -> Result<(Offset, Option<StorageError>), StorageError> {
    let mut batches = WholeBatches::new(segment.file()?, 0, size);
    let mut end = segment.base_offset;
    loop {
        let (position, reason) = match batches.next().map_err(|error| segment.failed("read", error))? {
            Step::Batch(_, batch)
                if batch.crc_is_valid() && batch.base_offset() >= end && batch.last_offset() < limit =>
            {
                replay.apply(&batch)?;
                end = batch.next_offset();
                continue;
            }
            Step::Batch(position, _) => (position, "the batch has a wrong CRC or base offset".to_owned()),
            Step::Broken(position, reason) => (position, reason),
            Step::End => return Ok((end, None)),
        };
        return Ok((end, Some(segment.corrupt(position, reason))));
    }
}
