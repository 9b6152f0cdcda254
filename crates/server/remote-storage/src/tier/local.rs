//! Local retention. A replica deletes a segment only if its own catalog covers it, it finds the objects itself, and
//! they have all its records (`holes`).
//!
//! A compacted topic is also compacted on each disk, below the tiered offset. With unlimited local retention, a replica
//! downloads what it lacks of it (`download`).
//!
//! The *catalog* lists the segments in the store. The *chain* is the selection of them that forms the remote part of
//! this log, and a *piece* is the range of offsets that it takes from one segment. Below the *purged offset*, the local
//! cleaner may have removed tombstones.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use replica_manager::partition::{Partition, TierRules, Tiered};
use storage::{Log, StorageError, Tiering};
use tiering::Chain;
use types::{Offset, TimestampMs, canary};

use super::{download, holes};
use crate::remote::{CHECK_PERMITS, Remote, RemoteError};

/// The segments that one round checks and deletes.
const MAX_SEGMENTS: usize = 4;

/// Runs one round of local retention: deletes the local segments that are due and that the store has. Returns true if
/// more may be due.
pub(super) async fn retain(remote: &Arc<Remote>, partition: &Arc<Partition>) -> Result<bool, RemoteError> {
    // `rules` has the topic's tiering mode and its local retention.
    let rules = *Tiered::of(partition).state().rules.lock();
    let log = partition.log().clone();
    let now_ms = remote.logs.clock.now_ms();
    if rules.tiering == Tiering::Off || log.size() == 0 {
        return Ok(false);
    }

    // A download is due if a compacted topic has unlimited local retention, and only the store has some of its records.
    let wants_all = download::is_due(partition);
    // The count is read before the plan, so that `delete` notices a truncation in between and deletes nothing.
    let truncations = log.truncation_count();
    let start = partition.local_start();
    let chain = remote.chain(partition)?;
    // The tiered end is the first offset from `start` on that the chain lacks. The local cleaner compacts only below
    // it, and stops altogether while a download is due.
    log.set_tiered_end(if wants_all { 0 } else { chain.covered_from(start) });
    // While a download is due, the segments below the purged offset go whatever the retention, because they may lack
    // the tombstones of the values that it brings back. The download replaces them.
    let outdated_end = if wants_all { log.purged_offset()? } else { 0 };

    let planned = chain.clone();
    let directories = remote.logs.directories.clone();
    let plan = move || {
        let end = deletable_end(&log, &rules, &planned, start..outdated_end, now_ms);
        // Besides local retention, this removes the segments below the log start offset.
        directories.retain(&log, now_ms);
        end
    };

    let log_start = partition.log_start();
    let end = remote.blocking(plan).await?;
    if partition.log_start() != log_start {
        // Wake the consumers and followers, so that they see the new log start offset.
        partition.announce_log_start();
    }
    if end <= start {
        return Ok(false);
    }

    let removable = Removable { rules, truncations, chain, offsets: start..end, reason: Reason::Expired };
    // Nothing is deleted unless the store has all the chosen segments.
    check(remote, partition, &removable).await.1?;
    let deleted = delete(remote, partition, removable).await;
    record_segments(remote, partition).await?;
    deleted
}

/// Lists the log's remaining segments, so that a restart detects removed files. The list can be larger than a segment,
/// so it follows a whole series of deletions.
pub(super) async fn record_segments(remote: &Arc<Remote>, partition: &Arc<Partition>) -> Result<(), RemoteError> {
    let partition = partition.clone();
    let record = move || {
        partition.log().record_end();
        Ok(())
    };
    remote.blocking(record).await
}

/// Local segments that a chain covers, with the state in which they were chosen.
#[derive(Clone)]
pub(super) struct Removable {
    pub(super) rules: TierRules,
    /// The log's truncation count. A later truncation cancels the deletion.
    pub(super) truncations: u64,
    pub(super) chain: Arc<Chain>,
    pub(super) offsets: Range<Offset>,
    pub(super) reason: Reason,
}

#[derive(Clone, Copy)]
pub(super) enum Reason {
    /// The local retention has ended.
    Expired,
    /// The disk needs the space now.
    Evicted,
}

/// Looks for the segments' objects in parallel. Returns the offset up to which the store has them, and the error there.
pub(super) async fn check(
    remote: &Arc<Remote>,
    partition: &Partition,
    Removable { chain, offsets, .. }: &Removable,
) -> (Offset, Result<(), RemoteError>) {
    // The objects count only in a store that this cluster owns.
    if let Err(error) = remote.owner().await {
        return (offsets.start, Err(error));
    }

    let tiered = Tiered::of(partition);
    let id = tiered.id();
    for pieces in chain.within(offsets.clone()).chunks(CHECK_PERMITS as usize) {
        let checks: Vec<_> = pieces.iter().map(|piece| remote.check_stored(&id, &piece.segment)).collect();
        for (piece, checked) in pieces.iter().zip(tasks::join_all(checks).await) {
            let start = piece.start.max(offsets.start);
            let checked = match checked {
                // The objects exist, so check that they have every batch that the local log has.
                Ok(()) => Box::pin(holes::check_whole(remote, partition, chain, piece)).await,
                failed => failed,
            };

            // The leader copies an `unreadable` segment again. `WrongStore` means that an object is missing.
            let is_unreadable = matches!(checked, Err(RemoteError::WrongStore(_) | RemoteError::Corrupt { .. }));
            *tiered.state().unreadable.lock() = is_unreadable.then_some(start);
            // Eviction, which frees a full disk, cannot pass a segment that the store lacks in whole or in part.
            let is_lost = checked.as_ref().is_err_and(RemoteError::is_loss);
            tiered.state().blocks_eviction.store(is_lost, Ordering::Relaxed);
            if checked.is_err() {
                return (start, checked);
            }
        }
    }
    (offsets.end, Ok(()))
}

/// Deletes the first few of the segments, which have passed the [`check`]. Returns false if the log has changed
/// meanwhile. The caller ends with [`record_segments`].
pub(super) async fn delete(
    remote: &Arc<Remote>,
    partition: &Arc<Partition>,
    Removable { rules, truncations, offsets, reason, .. }: Removable,
) -> Result<bool, RemoteError> {
    let partition = partition.clone();
    let directories = remote.logs.directories.clone();
    let delete = move || {
        let removal = {
            // A compacted topic can become classic once its brokers report an unlimited local retention. So a deletion
            // under the earlier rules must end before the new ones are applied, or not begin.
            let tiered = Tiered::of(&partition);
            let current = partition.log().options().compact.then(|| tiered.state().rules.lock());
            if current.as_ref().is_some_and(|current| **current != rules) {
                // For local retention, true makes the next round plan again with the new rules. An eviction fails
                // instead.
                return Ok(matches!(reason, Reason::Expired));
            }
            partition.log().delete_local_before(offsets.end, truncations)
        };

        // Parked fetches may have to read from the store now.
        partition.waiters().wake();
        let Some(removal) = removal? else { return Ok(false) };
        match reason {
            Reason::Expired => {
                // If tiering ends, `expired_end` shows that local retention has deleted the earlier records.
                Tiered::of(&partition).state().expired_end.store(partition.local_start(), Ordering::Relaxed);
                // The files go after a delay that lets readers finish.
                directories.later(removal);
            }
            // An eviction needs the space at once.
            Reason::Evicted => removal.run()?,
        }
        Ok(true)
    };
    remote.blocking(delete).await
}

/// The offset up to which the local segments from `start` on may leave the disk.
pub(super) fn removable_end(log: &Log, chain: &Chain, start: Offset) -> Result<Offset, StorageError> {
    // A canary is a deliberate bug that only tests turn on.
    let tiered_end =
        if canary::planted("local-deletion-ignores-catalog") { Offset::MAX } else { chain.covered_from(start) };
    // Nothing may go before the store has the log up to the purged offset. Until then, this replica would have to
    // copy its whole log as the leader.
    Ok(if tiered_end < log.purged_offset()? { start } else { tiered_end.min(log.high_watermark()) })
}

/// The end of the segments that can go. Rolls the active segment if it is due, so that a quiet partition is copied too.
/// The range starts at the first local offset. Its segments go whatever the retention.
fn deletable_end(
    log: &Log,
    rules: &TierRules,
    chain: &Chain,
    Range { start, end: outdated_end }: Range<Offset>,
    now_ms: TimestampMs,
) -> Result<Offset, StorageError> {
    let limit = removable_end(log, chain, start)?;
    // `end` is the next segment to look at. `deletable` stays behind it while emptied segments wait for a later one.
    let mut end = start;
    let mut deletable = start;
    let mut segments_left = MAX_SEGMENTS;

    while segments_left > 0 {
        let Some(segment) = log.local_segment(end)? else { break };
        // Old timestamps must not roll a busy segment again and again, and future ones must not fill the disk.
        let goes_by_file = segment.is_active || segment.newest_ms > now_ms;
        let age_ms = now_ms.saturating_sub(segment.modified_ms.filter(|_| goes_by_file).unwrap_or(segment.newest_ms));
        // A negative limit means none, and fails both tests. `newer_bytes` is the size of all later segments.
        let is_expired = (0..age_ms).contains(&rules.local_retention_ms)
            || u64::try_from(rules.local_retention_bytes).is_ok_and(|bytes| segment.newer_bytes >= bytes.max(1));
        if !is_expired && segment.size > 0 && end >= outdated_end {
            break;
        }

        // With `remote.log.copy.disable` the state is not `Copying`, and a rolled segment would not be copied.
        if segment.is_active && rules.tiering == Tiering::Copying {
            log.roll()?;
        }
        if segment.is_active || segment.offsets.end > limit {
            break;
        }

        // A segment that compaction has emptied has no age, so it goes with the next one.
        if segment.size > 0 || !log.options().compact || end < outdated_end {
            deletable = segment.offsets.end;
            segments_left -= 1;
        }
        end = segment.offsets.end;
    }
    Ok(deletable)
}
