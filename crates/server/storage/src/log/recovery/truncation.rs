//! Ends a log where its scan has stopped, and keeps a copy of the intact batches after that.

use std::sync::Arc;

use types::{CLUSTER_METADATA, Offset};

use super::{Recovery, read_topic_id};
use crate::error::StorageError;
use crate::format::padding;
use crate::log::discarded::{CopySource, intact_batches};
use crate::names;
use crate::segment::Segment;

impl Recovery<'_> {
    /// Truncates the log here if only padding follows, as in a busy log after a kill. Returns true if it did.
    /// Padding is the zeros that a busy log writes after its last batch. `offset` is the offset that a batch at
    /// `position` would have.
    pub(super) fn truncate_padding(
        &self,
        segment: &Arc<Segment>,
        position: u64,
        offset: Offset,
    ) -> Result<bool, StorageError> {
        let is_last = self.segments.last().is_some_and(|last| Arc::ptr_eq(last, segment));
        let file = segment.file()?;
        let is_padding = is_last
            && offset >= self.hints.recovery_point
            && padding::begins_at(&file, position, segment.size()).map_err(|error| segment.failed("read", error))?;
        if is_padding {
            file.set_len(position).map_err(|error| segment.failed("truncate", error))?;
            segment.set_size(position);
        }

        // With no records above the recovery point, not even a clean shutdown would fsync this file again, so do it
        // here.
        if is_padding && offset == self.hints.recovery_point {
            segment.sync()?;
        }
        Ok(is_padding)
    }

    /// Truncates the log at this position of the segment `index`, where the scan has found the invalid bytes that
    /// `reason` describes. Fails with a corruption error instead if an interrupted write cannot explain them.
    ///
    /// There are two recovery points. `self.synced` is the one in the checkpoint file. `hints.recovery_point` is the
    /// one that this recovery relies on, which can be lower if the files were copied or the last segment was replaced.
    pub(super) fn truncate(&mut self, index: usize, position: u64, reason: String) -> Result<(), StorageError> {
        let segment = self.segments[index].clone();
        // Returns true if the scan has stopped below this offset, so that records before it would be lost. `self.end`
        // is the offset after the last valid batch. Records below the log start offset are deleted, so corruption
        // there is harmless.
        let is_below = |point: Offset| self.end < point && self.hints.log_start < point;
        let next_offset = self.segments.get(index + 1).map(|next| next.base_offset);
        // The segments before `closed_end` are known to be complete. In a copy of a running node's directory, those are
        // the fsynced ones: only its last segment can have changed while it was read.
        let closed_end = if self.hints.is_copy { self.synced } else { self.hints.closed_end };
        let was_complete = next_offset.is_some_and(|next| self.hints.log_start < next && next <= closed_end);
        // The checkpoint says nothing about the last segment of a copy, which may have been read before the fsync.
        let was_synced = is_below(self.synced) && !(self.hints.is_copy && next_offset.is_none());
        // Above the recovery point, invalid bytes are corruption only if no interrupted write explains them.
        let is_corrupt = !is_below(self.hints.recovery_point) && self.is_corrupt(index, position)?;

        if is_corrupt {
            // The startup later raises the recovery point above the recorded offset, so that later starts do not take
            // the corruption for an interrupted write.
            self.dir.health().run.record_corrupt_batch(&self.dir.partition, self.end.max(self.hints.log_start));
        }
        if was_complete || is_corrupt {
            // Both cases fail below, and the startup then raises the recovery point. The next start must not begin at a
            // later producer snapshot and skip this segment.
            let scanned_from = segment.base_offset.max(self.hints.recovery_point);
            for &offset in self.snapshots.iter().filter(|&&offset| offset > scanned_from) {
                self.dir.remove(&names::file_name(offset, names::SNAPSHOT))?;
            }
            self.dir.sync_directory()?;
        }

        // Report corruption instead of truncating. Between the two recovery points, that takes an intact batch after
        // the invalid bytes.
        if was_complete
            || is_corrupt
            || is_below(self.hints.recovery_point)
            || (was_synced && intact_batches(self.dir, &segment, position)?.is_some())
        {
            return Err(segment.corrupt(position, reason));
        }

        let partition = &self.dir.partition;
        tracing::warn!(%partition, segment = segment.base_offset, position, reason, log_end = self.end, "truncating an incomplete or corrupt batch at the end of the log");
        // A voter fetches the truncated records of the metadata log from the quorum again. For a topic, the flag lets
        // the startup decide whether the directory may have lost acknowledged records.
        if *partition.topic != *CLUSTER_METADATA {
            self.dir.health().run.record_torn_log();
            // Keep a copy even if the segment only ends early: the next one may have been removed.
            self.keep_intact_batches(index, position)?;
        }

        // Remove the newest segment first, so that an interruption leaves a valid log.
        for later in self.segments.drain(index + 1..).rev() {
            for kind in [names::LOG, names::OFFSET_INDEX, names::TIME_INDEX, names::TXN_INDEX, names::TXN_CHECKSUM] {
                self.dir.remove(&later.name(kind))?;
            }
        }

        // Make the removals durable first. After a valid segment, restored files would count as its continuation.
        self.dir.sync_directory()?;
        segment.file()?.set_len(position).map_err(|error| segment.failed("truncate", error))?;
        segment.set_size(position);
        // Fsync now: once another segment starts at this offset, this one is not checked again.
        segment.sync()
    }

    /// Stores a copy of the intact batches from this position on, including those of later segments, because they may
    /// have been acknowledged.
    fn keep_intact_batches(&self, index: usize, mut position: u64) -> Result<(), StorageError> {
        let mut found = Vec::new();
        for segment in &self.segments[index..] {
            // `position` applies only to the first segment. `take` leaves 0 for the others.
            found.extend(intact_batches(self.dir, segment, std::mem::take(&mut position))?);
        }

        let Some((last, _)) = found.last() else { return Ok(()) };
        // With this flag, the startup treats the directory as one that may have lost acknowledged records.
        self.dir.health().run.record_discarded_batches();
        // The callback `keep` stores the copy durably. The high watermark is unknown during recovery.
        (self.keep)(CopySource {
            partition: &self.dir.partition,
            topic_id: read_topic_id(self.dir)?,
            epoch: self.epoch,
            offsets: self.end..last.end,
            high_watermark: -1,
            each_slice: &|visit| found.iter().try_for_each(|(offsets, slice)| visit(offsets.start, slice.clone())),
        })
    }
}
