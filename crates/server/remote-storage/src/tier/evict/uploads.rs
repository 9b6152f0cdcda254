//! Gets records into the store before the disk needs their space. Only closed segments are uploaded, and only by the
//! leader. So a replica rolls its active segment, and a follower requests the same from its leader.
//!
//! While a segment is uploaded, producers that are slower than the store write less than its size. So the uploads start
//! when the bytes that the store lacks no longer fit into the space that is free or evictable.
//!
//! A segment is *evictable* if the store has it, so that a full disk may remove it. `closed_end` is the base offset of
//! a log's active segment.

use std::cmp::Reverse;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use replica_manager::partition::{Partition, Tiered};
use runtime::Space;
use storage::StorageError;
use types::{Offset, SharedSort};
use wire::ReplicaQuery;

use super::Cached;
use super::thresholds::Thresholds;
use crate::remote::{Remote, RemoteError};

/// On a large disk, a smaller active segment is not rolled, because that would flood the list of remote segments.
const MIN_ROLLED_BYTES: u64 = 16 << 20;
/// A follower repeats its request after this time, because the leader may have changed.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// The requests to leaders in one pass.
const MAX_REQUESTS: usize = 64;

/// Rolls the segments whose space the disk will need, and has the leaders upload them.
pub(super) async fn start(
    remote: &Arc<Remote>,
    replicas: Vec<Arc<Partition>>,
    space: Space,
    thresholds: Thresholds,
) -> Result<(), RemoteError> {
    let shared_remote = remote.clone();
    let mut waiting = remote.blocking(move || Ok(roll_largest(&shared_remote, replicas, space, thresholds))).await?;
    // The replicas that have sent no request come first, and then those whose last request is the oldest. Requests
    // without effect, as on a leader of an earlier version, then cannot take the place of all others.
    // `shared_sort_by_key` does what `sort_by_key` does, with less generated code.
    waiting.shared_sort_by_key(|replica| Tiered::of(replica).state().upload_request.lock().map(|(_, at)| at));

    let mut requests = 0;
    for partition in waiting {
        let offset = partition.log().closed_end();
        if partition.is_leader() {
            wake_upload(&partition, offset);
        } else if requests < MAX_REQUESTS {
            requests += usize::from(request_upload(remote, partition, offset));
        }
    }
    Ok(())
}

/// Rolls the largest active segments, until their uploads would free enough space.
/// Returns the replicas whose closed segments must be uploaded now.
fn roll_largest(
    remote: &Remote,
    replicas: Vec<Arc<Partition>>,
    space: Space,
    thresholds: Thresholds,
) -> Vec<Arc<Partition>> {
    let mut replicas: Vec<_> =
        replicas.into_iter().map(|replica| (Cached::of_replica(remote, &replica), replica)).collect();
    // Of a replica's `cached` bytes, `bytes` are evictable now, `uploading_bytes` are in closed segments that the store
    // lacks, and `active_bytes` are in the active segment. `thresholds.goal` is the free space at which an eviction
    // ends.
    let spare = space.available + replicas.iter().map(|(cached, _)| cached.bytes).sum::<u64>();
    if spare >= thresholds.goal {
        // A topic with a copy lag, which delays its uploads, keeps that lag until the space is needed. `is_due` takes a
        // segment's age and the bytes after it, so with zeros it is true only for a topic without a lag.
        replicas.retain(|(_, replica)| Tiered::of(replica).state().rules.lock().remote.is_due(0, 0));
    }

    let all = replicas.iter().map(|(cached, _)| *cached).fold(Cached::default(), Cached::plus);
    // The bytes that the store lacks, plus the goal, should fit into `spare`. `needed` is the bytes to upload for that.
    // It is half the shortfall, because each uploaded byte both leaves the first sum and adds to `spare`.
    let needed = (all.uploading_bytes + all.active_bytes + thresholds.goal).saturating_sub(spare) / 2;
    if needed == 0 {
        return Vec::new();
    }

    // A pass, one check of the directory, is urgent if the disk is nearly out of free and evictable space. An open
    // transaction or an absent leader can delay an upload, so an urgent pass counts on no pending one.
    let is_urgent = spare < thresholds.urgent;
    // `missing` is what rolls must add to the uploads.
    let mut missing = if is_urgent { needed } else { needed.saturating_sub(all.uploading_bytes) };
    // Smaller active segments are not rolled, and replicas with fewer bytes in closed segments get no early upload.
    let min_active_bytes = min_rolled_bytes(space.total, all.active_bytes, replicas.len());
    let min_uploading_bytes = min_rolled_bytes(space.total, all.active_bytes + all.uploading_bytes, replicas.len());

    replicas.shared_sort_by_key(|(cached, _)| Reverse(cached.active_bytes));
    for (cached, partition) in &mut replicas {
        if missing == 0 || cached.active_bytes < min_active_bytes {
            break;
        }
        // An urgent pass does not roll a replica again while enough of its closed segments wait for their upload.
        let is_waiting = is_urgent && cached.uploading_bytes >= min_uploading_bytes;
        if !is_waiting && roll(partition) {
            missing = missing.saturating_sub(cached.active_bytes);
            cached.uploading_bytes += cached.active_bytes;
        }
    }

    replicas
        .into_iter()
        .filter(|(cached, _)| cached.uploading_bytes >= min_uploading_bytes)
        .map(|(_, replica)| replica)
        .collect()
}

/// The smallest size that is worth a roll or an upload: normally 1/200 of the disk, and at most `MIN_ROLLED_BYTES`.
/// If the segments of many replicas take a tenth of the disk together, an average one is worth an upload however small.
fn min_rolled_bytes(disk_bytes: u64, segment_bytes: u64, replicas: usize) -> u64 {
    let parts = if segment_bytes >= disk_bytes / 10 { (10 * replicas as u64).max(200) } else { 200 };
    (disk_bytes / parts).clamp(1, MIN_ROLLED_BYTES)
}

/// Without the store, retention may be all that an operator has left, and it deletes only whole segments.
/// So this rolls the active segments that take a hundredth of the disk, or 64 MiB.
pub(super) async fn roll_for_retention(
    remote: &Arc<Remote>,
    replicas: Vec<Arc<Partition>>,
    space: Space,
) -> Result<(), RemoteError> {
    let min_bytes = (space.total / 100).clamp(1, 4 * MIN_ROLLED_BYTES);
    let work = move || {
        for partition in
            replicas.iter().filter(|replica| replica.log().size_from(replica.log().closed_end()) >= min_bytes)
        {
            roll(partition);
        }
        Ok(())
    };
    remote.blocking(work).await
}

/// Returns false if it has failed. One replica's error must not stop the others.
fn roll(partition: &Partition) -> bool {
    let rolled = partition.log().roll();
    // Wake the replica's tiering task, which copies closed segments and applies retention.
    Tiered::of(partition).state().changed.notify_one();
    rolled.inspect_err(|error| tracing::debug!(%partition, %error, "cannot roll a segment for eviction")).is_ok()
}

/// Sends the leader a request to upload the records before `offset`, without waiting for the response.
/// Returns false if the request was sent a moment ago, or if the partition has no leader.
fn request_upload(remote: &Arc<Remote>, partition: Arc<Partition>, offset: Offset) -> bool {
    let Some(leader) = remote
        .logs
        .registration(&partition)
        .filter(|registration| registration.has_leader())
        .map(|registration| registration.leader)
    else {
        return false;
    };

    let now = tasks::now();
    let mut last = Tiered::of(&partition).state().upload_request.lock();
    if last.is_some_and(|(requested, at)| requested == offset && now < at + REQUEST_TIMEOUT) {
        return false;
    }
    *last = Some((offset, now));
    drop(last);

    let shared_remote = remote.clone();
    remote.tasks.spawn(async move {
        let mut query = ReplicaQuery::default();
        query.set_upload_before(offset);
        let response =
            tasks::timeout(REQUEST_TIMEOUT, partition.query(&shared_remote.client.brokers, leader, query)).await;
        if let Some(Err(error)) = response {
            tracing::debug!(%partition, leader, %error, "cannot request an upload");
        }
    });
    true
}

/// Handles a follower's request on the leader: closes the segment with the records before this offset, and starts its
/// upload. It blocks on disk I/O.
pub fn upload_before(partition: &Partition, offset: Offset) -> Result<(), StorageError> {
    let log = partition.log();
    // A follower that is ahead has diverged, and will truncate its log.
    if !partition.is_leader() || !log.is_tiered() || offset > partition.log_end() {
        return Ok(());
    }
    if log.closed_end() < offset {
        log.roll()?;
    }
    wake_upload(partition, offset);
    Ok(())
}

/// Has the leader's tiering task upload the segments before this offset, whatever the topic's copy lag.
fn wake_upload(partition: &Partition, offset: Offset) {
    let tier = Tiered::of(partition).state();
    if tier.upload_before.fetch_max(offset, Ordering::Relaxed) < offset {
        tier.changed.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn smallest_rolled_segment_shrinks_with_the_disk_and_when_small_ones_fill_it() {
        assert_eq!(min_rolled_bytes(1 << 40, 1 << 39, 4_000), MIN_ROLLED_BYTES);
        assert_eq!(min_rolled_bytes(1_000_000, 99_999, 1_000), 5_000);
        assert_eq!([1, 20, 1_000].map(|replicas| min_rolled_bytes(1_000_000, 100_000, replicas)), [5_000, 5_000, 100]);
    }
}
