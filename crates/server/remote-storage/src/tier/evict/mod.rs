//! The disk is a cache of the bucket. When a log directory runs short, its broker removes the local segments that the
//! store has, whatever their local retention.
//!
//! A *pass* is one check of a directory. Each starts from the free space that the file system reports (`thresholds`). A
//! removed segment is not counted as freed, because a reader may still have it open. The pass starts the uploads that
//! the disk will need (`uploads`), and removes a few segments (`round`).
//!
//! This is a task of its own, because a replica's task can be busy with one upload or compaction for minutes.

mod cached;
mod round;
mod thresholds;
mod uploads;

pub use cached::Cached;
pub use uploads::upload_before;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use conditions::table::cluster::DISK_LOW;
use config::key;
use replica_manager::partition::{Partition, Tiered};
use storage::{LogDirectory, Tiering};
use tiering::PartitionKey;

use self::round::Order;
use self::thresholds::Thresholds;
use super::{download, overdue, rewind};
use crate::remote::{Remote, RemoteError};

const INTERVAL: Duration = Duration::from_secs(1);
/// After an eviction, because producers are then filling the disk. The file system gets this long to show the space.
const BUSY_INTERVAL: Duration = Duration::from_millis(100);
/// Between the rounds of one eviction.
const ROUND_INTERVAL: Duration = Duration::from_millis(1);

/// The state that one pass over a directory keeps for the next.
#[derive(Default)]
struct Progress {
    unfinished: Option<Eviction>,
    /// The free space when a pass last visited the replicas.
    visited_at_bytes: u64,
}

/// An eviction in one directory that needs further rounds to reach its goal.
#[derive(Default)]
struct Eviction {
    removed_bytes: u64,
    /// These replicas cannot evict now, and must not take the others' place in each round.
    failed: BTreeSet<PartitionKey>,
}

/// Runs passes over all log directories, and never returns.
pub(super) async fn run(remote: Arc<Remote>) {
    let mut directories: Vec<Progress> = remote.logs.directories.iter().map(|_| Progress::default()).collect();
    loop {
        let mut pause = INTERVAL;
        for (index, progress) in directories.iter_mut().enumerate() {
            match pass(&remote, index, progress).await {
                Ok(next) => pause = pause.min(next),
                // The replicas' own tasks meet the same error, and raise its condition.
                Err(error) => tracing::debug!(%error, "cannot evict segments"),
            }
        }
        // The regular pause ends on a full second of the clock, so that it shares a wake-up with other timers.
        let aligned = tasks::until_multiple(remote.logs.clock.now_ms(), INTERVAL);
        tasks::sleep(if pause < INTERVAL { pause } else { aligned }).await;
    }
}

/// Does what the log directory with this index needs now. Returns the time until its next pass.
///
/// An *eviction* removes local segments until enough space is free. It takes one or more *rounds*, of which each pass
/// runs at most one.
async fn pass(remote: &Arc<Remote>, index: usize, progress: &mut Progress) -> Result<Duration, RemoteError> {
    let continued = progress.unfinished.take();
    // A failed directory is skipped. So is every directory while the cluster rehearses a restore and only reads the
    // store.
    let directory =
        remote.logs.directories.at(index).filter(|directory| directory.failure().is_none() && !remote.is_read_only());
    let Some(directory) = directory else { return Ok(INTERVAL) };
    let measured = directory.clone();
    // The directory is also skipped if its free space cannot be read.
    let Some(space) = remote.blocking(move || Ok(measured.free_space().ok())).await? else { return Ok(INTERVAL) };

    // An eviction starts below `start` bytes of free space, and continues until `goal` bytes are free.
    let thresholds = Thresholds::of(&remote.logs.settings, space.total);
    let is_short = space.available < thresholds.start;
    // The free space above the goal exceeds the used space. So even if the store lacked all that is on the disk, there
    // would be time to upload it.
    let is_ample = space.available >= thresholds.goal + space.total.saturating_sub(space.available);
    // A visit of all replicas is skipped until the free space has moved by a hundredth of the threshold.
    let is_unchanged = space.available.abs_diff(progress.visited_at_bytes) < thresholds.start / 100;
    let is_calm = !is_short && continued.is_none() && (is_ample || is_unchanged);
    // While the store fails, the pass always continues, because a follower's disk may be full although this one is not.
    if is_calm && remote.is_usable() {
        return Ok(INTERVAL);
    }
    progress.visited_at_bytes = space.available;

    let mut replicas = remote.logs.partitions.all();
    replicas.retain(|replica| replica.directory() == index && replica.log().is_tiered());
    // Retention normally needs the store. `overdue::expire` deletes expired records without it, if
    // `vltava.auto.repair.enable` allows that.
    if (is_short || !remote.is_usable()) && remote.logs.may_repair() {
        // A follower with a full disk leaves the ISR, and frees space only when its leader moves the log start.
        let lacks_follower = |replica: &Partition| {
            remote
                .logs
                .registration(replica)
                .is_some_and(|registration| registration.isr.len() < registration.replicas.len())
        };
        let pressed = replicas.iter().filter(|replica| is_short || lacks_follower(replica));
        // This comes before the uploads and the round, because they may wait for a store that does not respond.
        overdue::expire(remote, directory, pressed.cloned().collect()).await?;
    }

    replicas.retain(|replica| is_evictable(replica));
    if replicas.is_empty() || !is_enabled(remote) {
        return Ok(INTERVAL);
    }

    // Roll and upload the segments whose space the disk will need. While the store fails, only retention can free
    // space, so segments are rolled for that.
    if remote.is_usable() {
        uploads::start(remote, replicas.clone(), space, thresholds).await?;
    } else if is_short {
        uploads::roll_for_retention(remote, replicas.clone(), space).await?;
    }

    // An unfinished eviction continues to its goal, even if the disk is no longer short.
    let Some(mut eviction) = continued.or_else(|| is_short.then(Eviction::default)) else { return Ok(INTERVAL) };

    let shortage = thresholds.goal.saturating_sub(space.available);
    // With fewer than `urgent` free bytes, speed matters more than the segments' age. Each segment costs one check in
    // the store, so the largest go first.
    let order = if space.available < thresholds.urgent { Order::LargestFirst } else { Order::OldestFirst };
    replicas.retain(|replica| !eviction.failed.contains(&replica.key()));
    let round = round::run(remote, replicas, shortage, order).await?;
    remote.stats.evicted_bytes.fetch_add(round.removed_bytes, Ordering::Relaxed);
    eviction.removed_bytes += round.removed_bytes;

    // A further round is useful if this one has freed space, or has excluded replicas whose place others can take.
    let has_more = round.removed_bytes < shortage && (round.removed_bytes > 0 || !round.failed.is_empty());
    if has_more && round.store_error.is_none() {
        eviction.failed.extend(round.failed);
        progress.unfinished = Some(eviction);
        return Ok(ROUND_INTERVAL);
    }

    report(remote, directory, eviction.removed_bytes);
    // After an error of the store, the eviction ends. The next pass starts another if the disk is still short.
    round.store_error.map_or(Ok(if eviction.removed_bytes > 0 { BUSY_INTERVAL } else { INTERVAL }), Err)
}

fn is_enabled(remote: &Remote) -> bool {
    remote.logs.is_on(key!("vltava.disk.eviction.enable"))
}

/// Whether eviction may remove this replica's segments. It may not if the topic has stopped copying, because that
/// topic is about to do without the store. A compacted topic that keeps its whole log on the disk, and a replica that a
/// mirror's failback is about to truncate (`rewind`), would download the segments again.
fn is_evictable(partition: &Partition) -> bool {
    let is_copying = || Tiered::of(partition).state().rules.lock().tiering == Tiering::Copying;
    partition.log().is_tiered() && is_copying() && !download::needs_whole_log(partition) && !rewind::is_due(partition)
}

/// Logs a finished eviction, and counts it as an automatic repair of a low disk.
fn report(remote: &Remote, directory: &LogDirectory, removed_bytes: u64) {
    if removed_bytes > 0 {
        let path = directory.path().display();
        let what = format!(
            "evicted {removed_bytes} bytes of segments, because {path} is nearly full; the object store may now have \
             the only copy of their records"
        );
        remote.logs.conditions.repaired(&DISK_LOW, what);
    }
}
