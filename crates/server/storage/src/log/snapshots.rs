//! The producer snapshots at the segments' base offsets.
//!
//! A roll writes such a snapshot without an fsync, so a power failure can lose it. That is harmless while the earlier
//! segments exist, because their batches can rebuild it. Once they are deleted, it is the only record of their producers.

use super::Log;
use super::replay::load_producers;
use super::state::{LogState, Mark};
use super::writer::OpenLog;
use crate::error::StorageError;
use crate::names;
use crate::producers::Producers;

impl Log {
    /// The snapshot at the start of the segment with this index, if its file is intact.
    pub(super) fn stored_snapshot(&self, state: &LogState, index: usize) -> Result<Option<Vec<u8>>, StorageError> {
        let segment = &state.segments[index];
        let stored = self.dir.read_if_exists(&segment.name(names::SNAPSHOT))?;
        // The producers are decoded only to validate the file, so their number is not limited.
        Ok(stored.filter(|content| Producers::from_snapshot(content, segment.base_offset, usize::MAX).is_ok()))
    }

    /// Computes the snapshot at the start of the segment with this index from the earlier segments.
    pub(super) fn rebuild_snapshot(&self, state: &LogState, index: usize) -> Result<Vec<u8>, StorageError> {
        let offset = state.segments[index].base_offset;
        let segments = state.segments[..index].into();
        let end = Mark::without_position(offset);
        // A view of the log that ends where this segment starts.
        let before = LogState { segments, end, log_start: offset, ..state.without_tail() };
        Ok(load_producers(&self.dir, &before, self.options.load().max_producers)?.to_snapshot())
    }

    /// Makes the snapshot at the start of this segment intact and durable. Call it before the earlier segments are
    /// deleted, and then fsync the directory.
    /// If the snapshot cannot be rebuilt because of corruption or a full disk, this only logs a warning, and the
    /// producers of the deleted segments may be forgotten.
    pub(super) fn secure_snapshot(
        &self,
        open: &mut OpenLog,
        state: &LogState,
        index: usize,
    ) -> Result<(), StorageError> {
        let segment = &state.segments[index];
        let name = segment.name(names::SNAPSHOT);
        if self.stored_snapshot(state, index)?.is_none() {
            // The file is fsynced below, and the caller fsyncs the directory.
            let durably = false;
            let written =
                self.rebuild_snapshot(state, index).and_then(|content| self.dir.write(&name, &content, durably));
            match written {
                // Deleting the segments is the way out of both errors, so they must not prevent it.
                Err(error @ (StorageError::Corrupt { .. } | StorageError::DiskFull { .. })) => {
                    tracing::warn!(partition = %self.dir.partition, name, %error, "cannot rebuild a producer snapshot");
                    return Ok(());
                }
                written => written?,
            }
            // The open log keeps the offsets of all its snapshot files.
            open.producers.snapshots.insert(segment.base_offset);
        }
        self.dir.sync_file(&name)
    }
}
