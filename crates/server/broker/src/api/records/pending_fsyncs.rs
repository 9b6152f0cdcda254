//! Lets a request about the end of a log see the records that were acknowledged before it.
//!
//! On a sole replica, a client may expect the latest offset to include its `acks=1` records, as it does in Kafka. Here
//! the high watermark passes them only after their fsync, which is already running. After a kill, the same holds for all
//! records since the last checkpoint.

use std::sync::Arc;
use std::time::Duration;

use replica_manager::partition::Partition;
use request_path::request::Context;
use security::{Operation, Resource};
use types::Str;

/// A slower disk leaves ListOffsets with an earlier high watermark, as a slow follower would.
pub(super) const TIMEOUT: Duration = Duration::from_secs(1);
/// After a kill, every log that was being written needs an fsync.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(30);

/// [`wait_for`] the partitions that a request names, as far as its client may know of them.
pub(super) async fn wait(context: &Context, named: &[(&Str, i32)], timeout: Duration) -> bool {
    let mut partitions = Vec::new();
    for &(topic, number) in named {
        if let Some(partition) = context.node.broker().partitions.topic(topic).and_then(|topic| topic.partition(number))
            && partition.awaited_high_watermark().is_some()
            && context.would_allow(Operation::Describe, Resource::topic(topic))
        {
            partitions.push(partition);
        }
    }
    wait_for(&partitions, timeout).await
}

/// [`wait_for`] a starting broker's partitions, and logs the reason if that delays the start.
pub(crate) async fn wait_at_startup(partitions: &[Arc<Partition>]) {
    let waiting = || partitions.iter().filter(|partition| partition.awaited_high_watermark().is_some()).count();
    if wait_for(partitions, TIMEOUT).await {
        return;
    }
    tracing::info!(partitions = waiting(), "waiting for the first fsync of logs before serving clients");
    if !wait_for(partitions, STARTUP_TIMEOUT - TIMEOUT).await {
        tracing::warn!(
            partitions = waiting(),
            "serving clients, but they see the last records of some logs only after a slow fsync; check the disks"
        );
    }
}

/// Waits for the records of these partitions that lack only their fsync. Records that arrive meanwhile do not count.
/// Returns false if the time has run out.
async fn wait_for(partitions: &[Arc<Partition>], timeout: Duration) -> bool {
    let ends: Vec<_> = partitions.iter().map(|partition| partition.awaited_high_watermark()).collect();
    let deadline = tasks::now() + timeout;
    for (partition, end) in partitions.iter().zip(ends) {
        if let Some(end) = end {
            partition.wait_for_high_watermark(end, deadline).await;
        }
    }
    tasks::now() < deadline
}
