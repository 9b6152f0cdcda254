//! The truncation of a failback. It removes acknowledged records that the new source does not have, so it saves them
//! first, and truncates nothing if that copy is incomplete.
//!
//! In a failback, an existing topic becomes the copy of a former standby. The common end is where the records end that
//! both clusters have. The target is where the log must end: the common end, or 0 if the topic is copied again from its
//! start. A transaction is split if it has records before the common end, and its marker after it.

use std::sync::Arc;

use replica_manager::mirror_state::{Rewind, StoreStep};
use replica_manager::partition::{Mirrored, Partition};
use storage::{LogDirectory, SavedCopy, StorageError, Truncation};
use types::{NO_NODE, Offset};

use super::rejoin::DISCARDED_ENDS;

/// Has this replica still to truncate or to save records for the current failback?
pub(super) fn awaits_rewind(partition: &Partition) -> bool {
    // `with` locks the replica's mirror state, and returns `None` if the topic has had no mirror.
    Mirrored::of(partition).with(|state| state.awaits_rewind(partition.number())) == Some(true)
}

/// The current step in the object store, if this replica has done it or is not tiered.
/// That is the download of the records before the truncation, or their deletion from the store after it.
pub(super) fn finished_store_step(partition: &Partition) -> Option<StoreStep> {
    let epoch = partition.leader_epoch();
    let (step, is_done) = Mirrored::of(partition).with(|state| state.store_step(partition.number(), epoch))??;
    (is_done || !partition.log().is_tiered()).then_some(step)
}

/// Truncates for a failback, if one is in progress. Every replica does that by itself, before it takes its role in the
/// new leader epoch. The removed records are saved in `directory`. `set_rewound` records whether this replica is done,
/// for `awaits_rewind`.
pub fn rewind(partition: &Partition, directory: &Arc<LogDirectory>) {
    let mirrored = Mirrored::of(partition);
    let Some(Rewind { common_end, target }) = mirrored.with(|state| state.rewind(partition.number())).flatten() else {
        return;
    };
    // Batches that are queued but not yet written must be saved too.
    partition.log().write_queued();

    // An earlier attempt may have ended between the truncation and the copy of a split transaction.
    let is_unfinished = common_end > 0 && partition.log_end() == common_end && awaits_rewind(partition);
    if partition.log_end() > target {
        // A log is never truncated while this broker leads, so the replica first becomes a follower without a leader.
        partition.become_follower(NO_NODE, partition.leader_epoch());
    } else if !is_unfinished {
        mirrored.with(|state| state.set_rewound(true));
        return;
    }

    // The gate is a lock that keeps appends out. The key `DISCARDED_ENDS` of the topic's mirror state has, by
    // partition, the offset up to which nothing is worth saving.
    let _gate = partition.lock_write_gate();
    let discarded_ends =
        mirrored.with(|state| state.read_only_topic().map(|stored| stored.offsets(DISCARDED_ENDS))).flatten();
    let discarded_end = discarded_ends.and_then(|ends| ends.get(partition.number() as usize).copied());
    let truncated = if discarded_end.is_some_and(|end| partition.log_end() <= end) {
        // The records to remove are only the markers that the switch wrote when it made the topic writable, or the
        // writes of a rehearsal, which is a trial switch.
        truncate_for_failback(partition, directory, target).map(|()| true)
    } else {
        save_and_truncate(partition, directory, common_end, target)
    };

    let is_done = truncated.unwrap_or_else(|error| {
        tracing::error!(%partition, %error, "cannot truncate for a failback; `vltava mirrors resume` tries again");
        false
    });
    debug_assert!(!is_done || partition.log_end() <= common_end.max(partition.log_start()));
    mirrored.with(|state| state.set_rewound(is_done));
}

/// Saves the records after the common end and those of split transactions, and truncates the log to `target`.
/// Returns false if a copy is incomplete.
fn save_and_truncate(
    partition: &Partition,
    directory: &Arc<LogDirectory>,
    common_end: Offset,
    target: Offset,
) -> Result<bool, StorageError> {
    if partition.log_end() > common_end {
        if !save_from(partition, directory, common_end, common_end)? {
            return Ok(false);
        }
        truncate_for_failback(partition, directory, common_end)?;
    }

    // The transactions that are open after the truncation have lost their markers, and the new source has aborted them.
    // Their records are saved too.
    let split_start =
        partition.log().active_producers()?.into_iter().filter_map(|producer| producer.transaction_start).min();
    let is_saved = save_from(partition, directory, split_start.unwrap_or(common_end), common_end)?;
    if is_saved && target < common_end {
        if partition.log_start() < partition.log_end() {
            // The source has these records too, so an incomplete copy is enough.
            directory.keep_copy(partition.log(), partition.log_start(), Truncation::Refetched)?;
        }
        truncate_for_failback(partition, directory, target)?;
    }
    Ok(is_saved)
}

/// Saves the records from `offset` on in a directory on the disk, with a file that marks it as a failback's.
/// Returns false if the copy is incomplete.
fn save_from(
    partition: &Partition,
    directory: &Arc<LogDirectory>,
    offset: Offset,
    common_end: Offset,
) -> Result<bool, StorageError> {
    let from = offset.max(partition.log_start());
    let log_end = partition.log_end();
    if from < log_end {
        // The last argument is the reason for the copy: these records were committed. `omitted_bytes` counts what the
        // copy lacks.
        let (copy, omitted_bytes) = directory.keep_copy(partition.log(), from, Truncation::Committed)?;
        if omitted_bytes > 0 {
            tracing::error!(%partition, copy = %copy.display(), omitted_bytes,
                "cannot save the records that a failback would truncate: delete the incomplete copy, then free disk \
                 space and run `vltava mirrors resume`, or raise vltava.log.truncated.max.bytes and restart the broker");
            return Ok(false);
        }
        // Either file shows that this was a failback. Of a split copy, `vltava log resend` sends only the transactions.
        let marker = if from < common_end { SavedCopy::SPLIT } else { SavedCopy::FAILBACK };
        if let Err(error) = directory.disk().write_durably(&copy.join(marker), b"") {
            tracing::error!(%partition, copy = %copy.display(), %error,
                "cannot complete the copy of the records that a failback truncates; `vltava mirrors resume` tries again");
            return Ok(false);
        }
        tracing::warn!(%partition, from, log_end, copy = %copy.display(),
            "truncating for a failback; `vltava log resend` produces the saved records again");
    }
    Ok(true)
}

/// Truncates the log, and lowers the directory's checkpoints to match, also after a truncation that has failed midway.
fn truncate_for_failback(
    partition: &Partition,
    directory: &Arc<LogDirectory>,
    target: Offset,
) -> Result<(), StorageError> {
    let truncated = partition.log().truncate_to(target);
    // This only marks the checkpoint files as outdated. `checkpoint_truncation` below writes them.
    partition.note_truncation(directory);
    // The file `vltava-run` lists the log's segments, so that a start detects missing ones. It must follow the change.
    partition.log().record_end();
    truncated.and(partition.checkpoint_truncation())
}
