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
    pub(super) log_start: Offset,
}

/// Appends the source's batches unchanged, if this broker leads in this epoch and the topic is still being copied.
pub(super) fn append(
    partition: &Partition,
    epoch: LeaderEpoch,
    directory: &Arc<LogDirectory>,
    batches: &SourceBatches,
) -> Result<(), AppendError> {
    debug_assert!(batches.restart_at.is_some() || batches.from <= batches.to);
    let mirrored = Mirrored::of(partition);
    let appended = partition.block_if_slow(|| {
        let _gate = partition.lock_write_gate();
        let is_current = partition.check_leader(epoch).is_ok() && partition.log_end() == batches.from;
        if !is_current || mirrored.with(|state| state.is_mirroring()) != Some(true) {
            return Err(AppendError::NotLeader);
        }
        // Before the append, because a follower can fetch the batches at once.
        mirrored.with(|state| state.note_copy(epoch, batches.to));
        let written = write(partition, epoch, directory, batches);
        mirrored.with(|state| state.note_copy(epoch, partition.log_end()));
        Ok(written?)
    });
    partition.log_has_grown(&Precedence::default());
    appended
}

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
        partition.log().delete_records_before(expired.min(source_start))?;
        partition.announce_log_start();
        Ok(())
    })
}
