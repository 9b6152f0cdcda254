//! Reclaims memory from logs: idle producers expire early, and large indexes move to their files.

use std::cmp::Reverse;
use std::sync::Arc;

use broker_state::node::Node;
use replica_manager::partition::Partition;
use storage::{Log, LogAccounts, ProducerPressure, StorageError};

/// How long a producer must be silent before it may expire early. A batch that is retried after this time would be
/// written twice, but by default clients give up on a batch after two to five minutes.
const SILENT_MS: i64 = 60 * 60 * 1000;

/// Expires idle producers early where memory gets short, so that new ones need not be rejected.
pub(crate) fn forget_producers(node: &Node) {
    forget_silent(&node.memory.logs, || node.all_partitions());
}

/// Expires the producers that have been silent for `SILENT_MS`, in the topics that are short of memory for producer
/// state. A follower may become the leader, and should then know every producer that the old leader knew. So followers
/// expire producers early only if their topic would otherwise reject new ones on this broker.
pub fn forget_silent(memory: &LogAccounts, partitions: impl Fn() -> Vec<Arc<Partition>>) {
    // If memory is ample, no topic is close to its limit, and the partitions need not even be listed.
    if memory.has_ample_producer_memory() {
        return;
    }

    // Each topic has its own limit for producer state. Its pressure is `Normal` up to three quarters of that limit,
    // `High` above that, and `Full` at the limit.
    let expire = |mut partitions: Vec<Arc<Partition>>, min_pressure: ProducerPressure| {
        // All partitions are chosen before any expires its producers. Otherwise the first ones would lower the topic's
        // pressure, the others would be skipped, and the topic would stay just below the threshold.
        partitions.retain(|partition| partition.log().options().memory.producer_pressure() >= min_pressure);
        for partition in partitions.iter() {
            partition.log().expire_producers_after(SILENT_MS);
        }
    };

    let (leaders, followers) = partitions().into_iter().partition(|partition| partition.is_leader());
    // Many topics that are each well below their limit can together use up the node's memory. Then the leaders of all
    // topics expire their producers, since every pressure is at least `Normal`.
    let is_short = memory.is_short_of_producer_memory();
    expire(leaders, if is_short { ProducerPressure::Normal } else { ProducerPressure::High });
    expire(followers, ProducerPressure::Full);
}

/// Keeps indexes and tail caches within their limit. Waits for the disk.
/// A tail cache holds the latest records of a log in memory.
pub(crate) fn shrink_indexes(node: &Node) {
    let memory = &node.memory.logs;
    let limit = memory.indexes().limit();
    let is_over = || memory.indexes().is_over_limit();

    // First the entries of the largest indexes move to their files, down to half of what the tail caches leave.
    if is_over() {
        shrink_largest(node, limit.saturating_sub(memory.tail_bytes()) / 2, Log::evict_index);
    }
    if is_over() {
        for partition in node.all_partitions().iter() {
            partition.log().release_tail();
        }
    }
    // Only a roll frees the list of aborted transactions, which counts as part of the index.
    if memory.index_bytes() > limit {
        shrink_largest(node, limit / 4 * 3, Log::roll);
    }
}

/// Shrinks the largest indexes until all take at most `target` bytes.
fn shrink_largest(node: &Node, target: usize, shrink: fn(&Log) -> Result<(), StorageError>) {
    let memory = &node.memory.logs;
    let mut partitions = node.all_partitions();
    partitions.sort_by_cached_key(|partition| Reverse(partition.log().index_bytes()));
    for partition in
        partitions.iter().take_while(|partition| memory.index_bytes() > target && partition.log().index_bytes() > 0)
    {
        // A log that is gone or cannot be written at the moment is skipped without an error.
        match shrink(partition.log()) {
            Ok(())
            | Err(
                StorageError::Offline { .. }
                | StorageError::Deleted { .. }
                | StorageError::DiskFull { .. }
                | StorageError::TooManyFiles,
            ) => {}
            Err(error) => tracing::error!(%partition, %error, "cannot free the memory of an index"),
        }
    }
}
