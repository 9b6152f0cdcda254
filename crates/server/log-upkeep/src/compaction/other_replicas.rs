//! Before each run of compaction, a replica queries all others for how much of the log they have. Tombstones and
//! transaction markers stay from the lowest offset on, because a replica that missed one would keep a deleted key or an
//! open transaction. Nothing is remembered, so elections, restarts and reassignments need no handling.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use replica_manager::partition::{Awaited, Partition};
use replica_manager::peers::PeerError;
use types::{NodeId, Offset, canary};
use wire::ReplicaQuery;

use super::Compaction;

/// A replica that takes longer counts as empty for this run.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);

/// What the other replicas have.
#[derive(Debug, Default)]
pub(super) struct Replicated {
    /// All have the log up to here. `None` if there is no other replica.
    pub(super) offset: Option<Offset>,
    /// Those that are outside the ISR or did not respond. They are reported if the run keeps expired tombstones.
    pub(super) behind: Vec<Awaited>,
}

/// Asks each other replica how far it has this log. One that does not respond counts as having nothing.
pub(super) async fn query(compaction: &Compaction, partition: &Partition) -> Replicated {
    let Some(registration) = compaction.logs.registration(partition) else {
        // The partition is not in the metadata, so its replicas are unknown and all tombstones stay.
        return Replicated { offset: Some(0), behind: Vec::new() };
    };
    let mut replicated = Replicated::default();
    // A planted canary is a deliberate bug that only tests turn on.
    if canary::planted("compaction-ignores-replicas") {
        return replicated;
    }
    for &node in registration.replicas.iter().filter(|node| **node != compaction.logs.node) {
        let is_in_isr = registration.isr.contains(&node);
        let offset = progress_of(compaction, partition, node, is_in_isr).await;
        replicated.offset = Some(replicated.offset.unwrap_or(Offset::MAX).min(offset.unwrap_or(0)));
        if offset.is_none() || !is_in_isr {
            // `is_silent` marks a member of the ISR that did not respond.
            replicated.behind.push(Awaited { node, is_silent: is_in_isr });
        }
    }
    replicated
}

/// Stops reporting the replicas that were silent at a log's last run, and respond now. The next run may be days away.
pub(super) async fn query_silent_again(compaction: &Compaction, partitions: &[Arc<Partition>]) {
    // One failure is enough for a broker, so that this waits at most once for each.
    let mut still_silent = BTreeSet::new();
    for partition in partitions {
        let mut remaining = Vec::new();
        for awaited in partition.awaited() {
            if awaited.is_silent && !still_silent.contains(&awaited.node) {
                // `true` treats it as a member of the ISR, which a silent replica was at the last run.
                if progress_of(compaction, partition, awaited.node, true).await.is_some() {
                    continue;
                }
                still_silent.insert(awaited.node);
            }
            remaining.push(awaited);
        }
        partition.set_awaited(remaining);
    }
}

/// The offset up to which another replica has the same records as this log; `None` if it is fenced or does not respond.
async fn progress_of(compaction: &Compaction, partition: &Partition, node: NodeId, is_in_isr: bool) -> Option<Offset> {
    if compaction.logs.cluster.image().broker(node)?.fenced {
        return None;
    }
    // The default query requests the replica's high watermark, and the leader epoch of the record before it.
    match tasks::timeout(QUERY_TIMEOUT, partition.query(&compaction.brokers, node, ReplicaQuery::default())).await? {
        Ok(response) if response.error_code == 0 => {
            // After an unclean election, a replica may still have other records at these offsets.
            let is_same_log = partition.epoch_before(response.next_offset).ok()? == response.last_epoch;
            Some(if is_same_log { response.next_offset } else { 0 })
        }
        // Apache Kafka, or an earlier version. As a member of the ISR, it has the log up to the high watermark.
        Err(PeerError::Unsupported(_)) if is_in_isr => Some(partition.high_watermark()),
        _ => None,
    }
}
