//! Restores records from the object store to the local disk.
//!
//! The new segments are written as `.tmp` files, which the next start removes. They are then renamed together, as in
//! compaction (`.cleaned`, `.swap`, final name), so after a crash the log has all of them or none.

use std::sync::Arc;

use batch::Batches;
use runtime::Open;
use types::Offset;

use super::{GapLimits, Log};
use crate::error::StorageError;
use crate::names;
use crate::remote_index::AbortedList;
use crate::segment::{CleanedSegment, FinishedSegment, PartitionDirectory, Segment};

/// A segment's batches are buffered until they have this size, and are then written.
const IO_BYTES: usize = 1024 * 1024;

/// Segments that will precede a log's first one. Dropping it removes their files.
pub struct Prefix {
    dir: Arc<PartitionDirectory>,
    /// The base offset of the log's first segment.
    end: Offset,
    /// The log's truncation count when the prefix was started, to detect a truncation or a move since then.
    truncations: u64,
    index_interval: u32,
    /// The base offsets of all segments that were begun, finished or not.
    started: Vec<Offset>,
    open: Option<CleanedSegment>,
    finished: Vec<FinishedSegment>,
    /// The producer snapshot at the start of the prefix.
    producers: Option<Vec<u8>>,
}

impl Prefix {
    /// The offset at which the prefix must end.
    pub fn end(&self) -> Offset {
        self.end
    }

    /// Sets the producer snapshot of a prefix that starts after the log start offset. A truncation replays from it.
    pub fn set_producers(&mut self, snapshot: Vec<u8>) {
        self.producers = Some(snapshot);
    }

    /// Starts the next segment.
    pub fn begin_segment(&mut self, base_offset: Offset) -> Result<(), StorageError> {
        self.started.push(base_offset);
        self.open = Some(CleanedSegment::create_as(&self.dir, base_offset, self.index_interval, names::TEMPORARY)?);
        Ok(())
    }

    /// Adds whole batches to the current segment.
    ///
    /// # Panics
    ///
    /// If no segment is open, because the batches would be lost.
    pub fn write(&mut self, batches: &[u8]) -> Result<(), StorageError> {
        let open = self.open.as_mut().expect("`begin_segment` is called before `write`");
        Batches::stored(batches).try_for_each(|batch| open.add(batch?.bytes(), IO_BYTES))
    }

    /// Finishes and fsyncs the current segment. `aborted` lists the transactions with an abort marker in that segment.
    pub fn end_segment(&mut self, aborted: AbortedList) -> Result<(), StorageError> {
        let finished = self.open.take().map(|open| open.finish(aborted.entries)).transpose()?;
        self.finished.extend(finished);
        Ok(())
    }

    /// Gives the finished segments their final names. Each stage is durable before the next one starts.
    fn rename_all(&self) -> Result<(), StorageError> {
        // Recovery discards the `.swap` files while the first segment is `.cleaned`. So that segment is the first to
        // get this suffix and the last to lose it.
        self.finished.iter().try_for_each(|segment| segment.rename(&self.dir, names::TEMPORARY, names::CLEANED))?;
        self.dir.sync_directory()?;
        self.finished.iter().rev().try_for_each(|segment| segment.rename(&self.dir, names::CLEANED, names::SWAP))?;
        self.dir.sync_directory()?;
        self.finished.iter().try_for_each(|segment| segment.rename(&self.dir, names::SWAP, ""))?;
        self.dir.sync_directory()
    }
}

impl std::fmt::Debug for Prefix {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Prefix").field("end", &self.end).finish_non_exhaustive()
    }
}

impl Drop for Prefix {
    fn drop(&mut self) {
        for base_offset in &self.started {
            // The next startup removes any files that remain.
            let _ = CleanedSegment::remove_as(&self.dir, *base_offset, names::TEMPORARY);
        }
    }
}

impl Log {
    /// Starts a prefix that ends at the first local segment.
    pub fn begin_prefix(&self) -> Prefix {
        Prefix {
            dir: self.dir.clone(),
            truncations: self.truncation_count(),
            end: self.local_start_offset(),
            index_interval: self.options.load().index_interval_bytes,
            started: Vec::new(),
            open: None,
            finished: Vec::new(),
            producers: None,
        }
    }

    /// Inserts the prefix before the first segment. Returns false, and adds no segment, if the log is being compacted
    /// or moved, if it has changed, or if the prefix has no finished segment. `before` runs while compaction is locked
    /// out, so that the caller can move the cleaner's checkpoint back to cover the new segments.
    pub fn prepend(
        &self,
        prefix: Prefix,
        before: impl FnOnce() -> Result<(), StorageError>,
    ) -> Result<bool, StorageError> {
        let Some(_maintenance_guard) = self.maintenance.try_lock() else { return Ok(false) };
        let Some(first) = prefix.finished.first().map(|segment| segment.base_offset) else { return Ok(false) };
        before()?;

        // The store's compaction may have removed batches and tombstones anywhere in the prefix. So the limit below
        // which gaps in the offsets are legitimate (`known`) must reach its end, and so must the purged offset, below
        // which tombstones may be missing. The limits only rise, so 0 keeps the one for gaps inherited from another
        // broker.
        self.allow_gaps(GapLimits { known: prefix.end, inherited: 0 })?;
        if self.options.load().compact {
            self.update_purged(|purged| purged.offset = purged.offset.max(prefix.end))?;
        }

        self.with_writer(|open| {
            // Tiering may have been turned off since the prefix was started.
            let is_unchanged = self.is_tiered()
                && self.truncation_count() == prefix.truncations
                && self.state.load().segments.first().is_some_and(|segment| segment.base_offset == prefix.end);
            // A move to another log directory leaves the `.tmp` files behind, so check that the first one is still
            // here.
            let name = names::file_name(first, names::LOG) + names::TEMPORARY;
            if !is_unchanged || self.dir.open_if_exists(&name, Open::Read)?.is_none() {
                return Ok(false);
            }

            if let Some(snapshot) = &prefix.producers {
                let durably = true;
                self.dir.write(&names::file_name(first, names::SNAPSHOT), snapshot, durably)?;
                open.producers.snapshots.insert(first);
            }
            // The log directory's journal holds acknowledged batches whose segments may not be fsynced yet, and may
            // still have some of deleted segments in this range. Withdraw them, so that a replay after a crash cannot
            // write them into the new segments.
            self.leave_journal(prefix.end)?;
            // After a partial rename, only the next startup can complete or undo it, so the log directory goes offline.
            prefix.rename_all().inspect_err(|error| self.dir.health().fail(error))?;

            let to_segment = |finished: &FinishedSegment| {
                Arc::new(Segment::new(self.dir.clone(), finished.base_offset, finished.size))
            };
            let added: Vec<_> = prefix.finished.iter().map(to_segment).collect();
            // Readers see the new segments from here on.
            self.publish(|state, _| state.segments = [&added[..], &state.segments[..]].concat().into());
            // Update `vltava-run`, which lists the segments so that startup can detect missing ones.
            self.dir.record_first_segment(first);
            self.record_segments();
            self.count_memory(open);
            // Store the checksums of the transaction indexes. The background scan writes a missing one, so a failure
            // counts only if it has taken the directory offline.
            added.iter().try_for_each(|segment| segment.record_aborted_checksum().or_else(|_| self.dir.check()))?;
            Ok(true)
        })
    }
}
