//! One round of eviction: chooses a few segments, checks their objects in parallel, and deletes them.
//!
//! A replica evicts only its oldest segments, so the choice is between replicas.
//!
//! Eviction frees a full disk by removing local segments that the object store has. A replica's *chain* is the remote
//! part of its log.

use std::collections::BTreeSet;
use std::sync::Arc;

use replica_manager::partition::{Partition, Tiered};
use storage::{LocalSegment, Log, StorageError};
use tiering::PartitionKey;
use types::{Offset, TimestampMs};

use super::is_evictable;
use crate::remote::{CHECK_PERMITS, Remote, RemoteError};
use crate::tier::local::{self, Reason, Removable};

/// The maximum number of segments in one round. This many small ones are checked at once, so a round takes about one
/// round trip.
const MAX_SEGMENTS: usize = CHECK_PERMITS as usize;

/// Which replicas evict first.
#[derive(Clone, Copy)]
pub(super) enum Order {
    OldestFirst,
    /// By the average size of the evictable segments, which is what one check frees.
    LargestFirst,
}

/// The result of a round.
#[derive(Default)]
pub(super) struct Round {
    pub(super) removed_bytes: u64,
    /// The replicas that could not evict all their chosen segments.
    pub(super) failed: Vec<PartitionKey>,
    /// An error that is not about a single replica.
    pub(super) store_error: Option<RemoteError>,
}

/// The segments that one replica can evict.
struct Candidate {
    partition: Arc<Partition>,
    /// Its offsets grow as segments are chosen.
    removable: Removable,
    /// The end and the size of each chosen segment.
    chosen: Vec<(Offset, u64)>,
    /// The offset up to which its segments may leave the disk.
    limit: Offset,
    /// The average size of the segments below `limit`.
    average_bytes: u64,
}

/// Evicts segments until they make up `shortage`, or the round is full.
pub(super) async fn run(
    remote: &Arc<Remote>,
    replicas: Vec<Arc<Partition>>,
    shortage: u64,
    order: Order,
) -> Result<Round, RemoteError> {
    let shared_remote = remote.clone();
    let candidates = remote.blocking(move || Ok(choose(&shared_remote, replicas, shortage, order))).await?;
    let results = tasks::join_all(candidates.iter().map(|candidate| candidate.evict(remote)).collect()).await;

    let mut round = Round::default();
    for (candidate, (removed_bytes, result)) in candidates.iter().zip(results) {
        round.removed_bytes += removed_bytes;
        let Err(error) = result else { continue };
        round.failed.push(candidate.partition.key());
        // The leader copies a lost segment again. The other replicas are not affected.
        // Any error that is neither such a loss nor about this log means that the store itself fails.
        if !error.is_loss() && !matches!(error, RemoteError::Log(_) | RemoteError::Outdated) {
            round.store_error = Some(error);
        }
    }
    Ok(round)
}

/// Chooses at most `MAX_SEGMENTS` segments in this order, until they make up `shortage`, the bytes that the disk must
/// free. Returns the replicas that have a chosen segment.
fn choose(remote: &Remote, replicas: Vec<Arc<Partition>>, shortage: u64, order: Order) -> Vec<Candidate> {
    let now_ms = remote.logs.clock.now_ms();
    let mut candidates: Vec<Candidate> =
        replicas.into_iter().filter_map(|replica| Candidate::of(remote, replica)).collect();
    // An entry of the queue has the rank, the index of the candidate, and the end and the size of its next segment.
    let entry = |index: usize, candidate: &Candidate| {
        // A replica without a further segment, or whose log cannot be read, leaves the queue.
        let segment = candidate.next_segment().ok()??;
        let rank = match order {
            Order::OldestFirst => age_key(&segment, now_ms),
            // The lowest rank comes first, so the size is negated.
            Order::LargestFirst => -candidate.average_bytes.cast_signed(),
        };
        Some((rank, index, segment.offsets.end, segment.size))
    };
    let mut queue: BTreeSet<_> =
        candidates.iter().enumerate().filter_map(|(index, candidate)| entry(index, candidate)).collect();

    let mut chosen_bytes = 0;
    for _ in 0..MAX_SEGMENTS {
        let Some((_, index, end, size)) = queue.pop_first().filter(|_| chosen_bytes < shortage) else { break };
        let candidate = &mut candidates[index];
        candidate.chosen.push((end, size));
        // `next_segment` continues from this offset.
        candidate.removable.offsets.end = end;
        chosen_bytes += size;
        // The replica competes again with its next segment.
        queue.extend(entry(index, candidate));
    }
    candidates.retain(|candidate| !candidate.chosen.is_empty());
    candidates
}

/// A timestamp in the future must not keep a segment longer than all others.
/// Such a segment is ranked by its file's modification time instead.
fn age_key(segment: &LocalSegment, now_ms: TimestampMs) -> TimestampMs {
    segment.modified_ms.filter(|_| segment.newest_ms > now_ms).unwrap_or(segment.newest_ms)
}

impl Candidate {
    /// `None` if the store lacks the oldest segment, or if the catalog or the log cannot be read now.
    fn of(remote: &Remote, partition: Arc<Partition>) -> Option<Candidate> {
        let log: &Log = partition.log();
        let rules = *Tiered::of(&partition).state().rules.lock();
        // The deletion compares this count, so that it does nothing if the log is truncated after the choice.
        let truncations = log.truncation_count();
        let start = partition.local_start();
        let chain = remote.chain(&partition).ok()?;
        // `covered_from` returns the first offset at or after its argument that the store lacks. A replica is not
        // evictable if its topic has stopped copying, or if it would download the segments again.
        if chain.covered_from(start) <= start || !is_evictable(&partition) {
            return None;
        }

        let limit = local::removable_end(log, &chain, start).ok()?;
        // `closed_from` returns the number and the bytes of the closed segments from an offset on.
        let (count, bytes) = log.closed_from(start);
        let (kept_count, kept_bytes) = log.closed_from(limit);
        let average_bytes = bytes.saturating_sub(kept_bytes) / count.saturating_sub(kept_count).max(1);
        let removable = Removable { rules, truncations, chain, offsets: start..start, reason: Reason::Evicted };
        Some(Candidate { partition, removable, chosen: Vec::new(), limit, average_bytes })
    }

    /// The first segment after the chosen ones. One that compaction has emptied goes with the next.
    fn next_segment(&self) -> Result<Option<LocalSegment>, StorageError> {
        let log = self.partition.log();
        let mut offset = self.removable.offsets.end;
        while let Some(segment) =
            log.local_segment(offset)?.filter(|segment| !segment.is_active && segment.offsets.end <= self.limit)
        {
            if segment.size > 0 {
                return Ok(Some(segment));
            }
            offset = segment.offsets.end;
        }
        Ok(None)
    }

    /// Deletes the chosen segments before the first that the store lacks. Returns their size.
    /// The second value is the error that has stopped it, if any.
    async fn evict(&self, remote: &Arc<Remote>) -> (u64, Result<(), RemoteError>) {
        // `check` returns the offset up to which the store has the segments' objects, and the error at that offset.
        let (stored_end, mut result) = local::check(remote, &self.partition, &self.removable).await;
        let mut removed_bytes = 0;
        for &(end, size) in self.chosen.iter().take_while(|(end, _)| *end <= stored_end) {
            if let Err(error) = self.delete_before(remote, end).await {
                result = Err(error);
                break;
            }
            removed_bytes += size;
        }
        let recorded = local::record_segments(remote, &self.partition).await;
        (removed_bytes, result.and(recorded))
    }

    /// Deletes the local segments before `end`. It loops, because one call of `local::delete` deletes only a few
    /// segments, and there can be many empty ones.
    async fn delete_before(&self, remote: &Arc<Remote>, end: Offset) -> Result<(), RemoteError> {
        while self.partition.local_start() < end {
            let removable = Removable { offsets: self.removable.offsets.start..end, ..self.removable.clone() };
            // False means that the log or its settings have changed since the choice.
            if !local::delete(remote, &self.partition, removable).await? {
                return Err(RemoteError::Outdated);
            }
        }
        Ok(())
    }
}
