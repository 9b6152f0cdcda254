//! A leader's writes to a mirrored log: the source's batches, and the deletions by the source's retention limits.

use std::sync::Arc;

use bytes::Bytes;
use replica_manager::partition::{AppendError, Mirrored, Partition, Precedence};
use storage::{LogDirectory, StorageError};
use types::{LeaderEpoch, Offset, TimestampMs};

/// Whole batches of the source that continue the copy.
pub(super) struct SourceBatches {
    pub(super) records: Bytes,
    /// The log end offsets before and after the append.
    pub(super) from: Offset,
    pub(super) to: Offset,
    /// An empty log first moves to this offset.
    pub(super) restart_at: Option<Offset>,
    /// The records before this offset are deleted first, at most up to the high watermark. With 0, none are.
    pub(super) log_start: Offset,
}

/// Appends the source's batches unchanged, if this broker leads in `epoch`, the topic is still being copied, and the
/// log still ends at `batches.from`. Otherwise it fails with `NotLeader`. `directory` is the log's directory.
pub(super) fn append(
    partition: &Partition,
    epoch: LeaderEpoch,
    directory: &Arc<LogDirectory>,
    batches: &SourceBatches,
) -> Result<(), AppendError> {
    debug_assert!(batches.restart_at.is_some() || batches.from <= batches.to);
    // This gives access to the replica's mirror state. `with` returns `None` if the topic has none.
    let mirrored = Mirrored::of(partition);
    // If the log's disk is slow, the worker's other tasks move to another thread. The gate keeps other writers out.
    let appended = partition.block_if_slow(|| {
        let _gate = partition.lock_write_gate();
        let is_current = partition.check_leader(epoch).is_ok() && partition.log_end() == batches.from;
        // Any of these changes makes the batches outdated, so each is reported like a lost leadership.
        if !is_current || mirrored.with(|state| state.is_mirroring()) != Some(true) {
            return Err(AppendError::NotLeader);
        }
        // The batches keep the source's lower epochs, so this leader's own epoch starts after them. `note_copy` records
        // where they end. It runs before the append, because a follower can fetch the batches at once, and again in
        // case the write has failed.
        mirrored.with(|state| state.note_copy(epoch, batches.to));
        let written = write(partition, epoch, directory, batches);
        mirrored.with(|state| state.note_copy(epoch, partition.log_end()));
        Ok(written?)
    });
    // This wakes the followers' fetches, and may move the high watermark. No response has to wait for those fetches, so
    // the `Precedence` that counts them is discarded.
    partition.log_has_grown(&Precedence::default());
    appended
}

/// Moves the log start offset, and appends the batches as a follower does, which keeps their offsets and epochs.
fn write(
    partition: &Partition,
    epoch: LeaderEpoch,
    directory: &Arc<LogDirectory>,
    batches: &SourceBatches,
) -> Result<(), StorageError> {
    let log = partition.log();
    if let Some(offset) = batches.restart_at.filter(|_| log.size() == 0) {
        tasks::block_in_place(|| partition.restart_log(directory, offset))?;
    }
    // After a truncation, the directory's checkpoints must be lowered before the first append.
    partition.checkpoint_truncation()?;
    log.delete_records_before(batches.log_start.clamp(0, partition.high_watermark()))?;
    if !batches.records.is_empty() {
        partition.check_free_space(directory)?;
        log.append_as_follower(&batches.records, epoch)?;
    }
    Ok(())
}

/// Applies the copied retention limits to a leader's local log.
pub(super) fn expire(partition: &Partition, now_ms: TimestampMs) -> Result<(), StorageError> {
    let retention = Mirrored::of(partition).copied_retention().filter(|_| partition.is_leader());
    let Some((limits, source_start)) = retention else { return Ok(()) };
    tasks::block_in_place(|| {
        let Some(expired) = partition.log().expired_end(&limits, now_ms)? else { return Ok(()) };
        // The copied limits never delete a record that the source still has.
        partition.log().delete_records_before(expired.min(source_start))?;
        partition.announce_log_start();
        Ok(())
    })
}
