//! The disk is a cache of the bucket. When a log directory runs short, its broker removes the local segments that the
//! store has, the oldest first, whatever their local retention.
//!
//! This is a task of its own, because a replica's task can be busy with one upload or compaction for minutes.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use conditions::table::cluster::DISK_LOW;
use config::key;
use replicas::partition::{Partition, Tiered};
use storage::{LogDirectory, StorageError, Tiering};
use types::{SharedSort, TimestampMs};

use super::local::{self, Reason, Removable};
use super::{download, overdue, rewind};
use crate::remote::{Remote, RemoteError};

/// Eviction starts below this free part of a disk, in percent. The alert fires at 10, and writes stop at 5 or less.
const START_PERCENT: u64 = 12;
/// One pass frees this much, so that it is not needed for every new segment.
const GOAL_PERCENT: u64 = 14;
const INTERVAL: Duration = Duration::from_secs(1);
/// After a pass that has freed something, because producers are then filling the disk.
const BUSY_INTERVAL: Duration = Duration::from_millis(100);
/// An active segment of this size is rolled, so that it can be uploaded. Smaller ones would flood the catalog.
const MIN_ROLLED_BYTES: u64 = 16 << 20;

pub(super) async fn run(remote: Arc<Remote>) {
    loop {
        let mut has_freed = false;
        for index in 0..remote.logs.directories.iter().count() {
            match make_room(&remote, index).await {
                Ok(freed) => has_freed |= freed > 0,
                // The replicas' own tasks meet the same error, and raise its condition.
                Err(error) => tracing::debug!(%error, "cannot evict segments"),
            }
        }
        let aligned = tasks::until_multiple(remote.logs.clock.now_ms(), INTERVAL);
        tasks::sleep(if has_freed { BUSY_INTERVAL } else { aligned }).await;
    }
}

/// Returns the bytes that it has evicted from a directory.
async fn make_room(remote: &Arc<Remote>, index: usize) -> Result<u64, RemoteError> {
    let Some(directory) = remote.logs.directories.at(index).filter(|it| it.failure().is_none()) else { return Ok(0) };
    let measured = directory.clone();
    let Some(space) = remote.blocking(move || Ok(measured.free_space().ok())).await? else { return Ok(0) };
    let percent = space.total / 100;
    let is_short = space.available < START_PERCENT * percent;
    if remote.is_read_only() || (!is_short && remote.is_usable()) {
        return Ok(0);
    }

    let mut replicas = remote.logs.partitions.all();
    replicas.retain(|it| it.directory() == index && it.log().is_tiered());
    if remote.logs.may_repair() {
        // A follower with a full disk leaves the ISR, and frees space only when its leader moves the log start.
        let lacks_follower =
            |it: &Partition| remote.logs.registration(it).is_some_and(|it| it.isr.len() < it.replicas.len());
        let pressed = replicas.iter().filter(|it| is_short || lacks_follower(it));
        // This comes first, because the store may not respond.
        overdue::expire(remote, directory, pressed.cloned().collect()).await?;
    }
    if !is_short || !is_enabled(remote) {
        return Ok(0);
    }

    replicas.retain(|it| is_evictable(it));
    if !remote.is_usable() {
        // Retention deletes only whole segments, and it may be all that an operator has left.
        let (all, min_bytes) = (replicas.clone(), (4 * MIN_ROLLED_BYTES).min(percent));
        remote.blocking(move || roll_largest(all, u64::MAX, min_bytes)).await?;
    }

    // The bytes are counted, because a file system can take a while to show the space of a removed file.
    let shortage = GOAL_PERCENT * percent - space.available;
    let mut freed = 0;
    let evicted = evict_oldest(remote, &replicas, shortage, &mut freed).await;
    report(remote, directory, freed);
    evicted?;

    if freed < shortage && remote.is_usable() {
        let min_bytes = MIN_ROLLED_BYTES.min(percent / 2);
        remote.blocking(move || roll_largest(replicas, shortage - freed, min_bytes)).await?;
    }
    Ok(freed)
}

fn is_enabled(remote: &Remote) -> bool {
    remote.logs.is_on(key!("vltava.disk.eviction.enable"))
}

/// A topic that has stopped copying is about to do without the store, and the last two would download the segments again.
fn is_evictable(partition: &Partition) -> bool {
    let is_copying = || Tiered::of(partition).state().rules.lock().tiering == Tiering::Copying;
    partition.log().is_tiered() && is_copying() && !download::needs_whole_log(partition) && !rewind::is_due(partition)
}

/// The oldest segment of a replica, with the empty ones before it.
struct Candidate {
    removable: Removable,
    newest_ms: TimestampMs,
}

async fn evict_oldest(
    remote: &Arc<Remote>,
    replicas: &[Arc<Partition>],
    shortage: u64,
    freed: &mut u64,
) -> Result<(), RemoteError> {
    // By age, and then by the index of the replica.
    let mut candidates: BTreeMap<(TimestampMs, usize), Removable> = BTreeMap::new();
    for (index, partition) in replicas.iter().enumerate() {
        candidates.extend(oldest_segment(remote, partition).await.map(|it| ((it.newest_ms, index), it.removable)));
    }

    while *freed < shortage
        && let Some(((_, index), removable)) = candidates.pop_first()
    {
        let partition = &replicas[index];
        let bytes = partition.log().size().saturating_sub(partition.log().size_from(removable.offsets.end));
        match local::remove(remote, partition, removable).await {
            Ok(true) => *freed += bytes,
            Ok(false) | Err(RemoteError::Log(_)) => continue,
            // The leader copies that segment again. The other replicas are not affected.
            Err(error) if error.is_loss() => continue,
            Err(error) => return Err(error),
        }
        candidates.extend(oldest_segment(remote, partition).await.map(|it| ((it.newest_ms, index), it.removable)));
    }
    Ok(())
}

/// `None` if the store lacks that segment, or if the catalog or the log cannot be read now.
async fn oldest_segment(remote: &Arc<Remote>, partition: &Arc<Partition>) -> Option<Candidate> {
    let log = partition.log().clone();
    let rules = *Tiered::of(partition).state().rules.lock();
    let truncations = log.truncation_count();
    let start = partition.local_start();
    let chain = remote.chain(partition).ok()?;
    if chain.covered_from(start) <= start || !is_evictable(partition) {
        return None;
    }

    let now_ms = remote.logs.clock.now_ms();
    let find = move || {
        let limit = local::removable_end(&log, &chain, start)?;
        let mut end = start;
        while let Some(segment) = log.local_segment(end)?.filter(|it| !it.is_active && it.offsets.end <= limit) {
            end = segment.offsets.end;
            if segment.size > 0 {
                // A timestamp in the future must not keep a segment longer than all others.
                let newest_ms = segment.modified_ms.filter(|_| segment.newest_ms > now_ms).unwrap_or(segment.newest_ms);
                let removable = Removable { rules, truncations, chain, offsets: start..end, reason: Reason::Evicted };
                return Ok(Some(Candidate { removable, newest_ms }));
            }
        }
        Ok(None)
    };
    remote.blocking(find).await.ok()?
}

/// With many partitions, the active segments alone can fill a disk.
fn roll_largest(replicas: Vec<Arc<Partition>>, shortage: u64, min_bytes: u64) -> Result<(), StorageError> {
    let active_bytes = |partition: &Partition| partition.log().size_from(partition.log().closed_end());
    // Closed segments are on their way to the store already.
    let closed_bytes: u64 = replicas.iter().map(|it| it.log().closed_from(it.local_start()).1).sum();
    let mut sized: Vec<(u64, Arc<Partition>)> = replicas.into_iter().map(|it| (active_bytes(&it), it)).collect();
    sized.shared_sort_by_key(|(bytes, _)| Reverse(*bytes));

    let mut needed = shortage.saturating_sub(closed_bytes);
    for (bytes, partition) in sized {
        if needed == 0 || bytes < min_bytes.max(1) {
            break;
        }
        partition.log().roll()?;
        Tiered::of(&partition).state().changed.notify_one();
        needed = needed.saturating_sub(bytes);
    }
    Ok(())
}

fn report(remote: &Remote, directory: &LogDirectory, freed: u64) {
    if freed > 0 {
        remote.stats.evicted_bytes.fetch_add(freed, Ordering::Relaxed);
        let path = directory.path().display();
        let what =
            format!("removed {freed} bytes of segments that the object store has, because {path} is nearly full");
        remote.logs.conditions.repaired(&DISK_LOW, what);
    }
}

/// The local segments of a log directory that the store has too.
#[derive(Clone, Copy, Debug, Default)]
pub struct Cached {
    /// What eviction may remove. It is 0 if that is turned off.
    pub bytes: u64,
    /// Their active segments, which eviction rolls if it needs their space.
    pub active_bytes: u64,
    /// Eviction checks each object, so it stops while the store fails.
    pub can_be_evicted: bool,
}

impl Cached {
    /// Measures the directory with this index. `partitions` are the broker's replicas.
    pub fn of(remote: &Remote, partitions: &[Arc<Partition>], index: usize) -> Cached {
        if !is_enabled(remote) || remote.is_read_only() {
            return Cached::default();
        }
        let mut cached = Cached { can_be_evicted: remote.is_usable(), ..Cached::default() };
        for partition in partitions.iter().filter(|it| it.directory() == index && is_evictable(it)) {
            if Tiered::of(partition).state().blocks_eviction.load(Ordering::Relaxed) {
                continue;
            }
            let log = partition.log();
            let closed_bytes = log.closed_from(partition.local_start()).1;
            let only_local = remote.tiered_end(partition).map_or(closed_bytes, |end| log.closed_from(end).1);
            cached.bytes += closed_bytes.saturating_sub(only_local);
            cached.active_bytes += log.size_from(log.closed_end());
        }
        cached
    }

    /// The space that eviction can free now.
    pub fn evictable_bytes(self) -> u64 {
        if self.can_be_evicted { self.bytes } else { 0 }
    }
}
