//! Step 3 of a follower's Fetch: reads, and parks the fetch until it has something to send.
//!
//! | The wait ends | When |
//! |---|---|
//! | At once | An append, an error, or another request on the connection. A Vltava follower sends one when it has new partitions. |
//! | After `METADATA_TIMEOUT` | The follower's metadata is ahead of this broker's. Apache Kafka would back off for a second after an error. |
//! | After `METADATA_TIMEOUT` | The metadata has changed, and the follower is Apache Kafka, which cannot end the wait itself. |
//! | After `HIGH_WATERMARK_DELAY` | The high watermark has moved, and consumers may read from followers. |
//! | After `max_wait_ms` | Otherwise. |

use std::time::Duration;

use super::fetch_offsets::{AcknowledgedFetch, acknowledge_unchecked};
use super::read::{Pass, has_nothing_new, read_active};
use super::session::ReplicaFetch;
use crate::api::records::fetch::response::PartitionResult;

/// How long a response waits for metadata that the follower already has.
const METADATA_TIMEOUT: Duration = Duration::from_millis(100);
/// If consumers may read from followers, a new high watermark waits this long for records to travel with.
const HIGH_WATERMARK_DELAY: Duration = Duration::from_millis(2);

/// The read that the response will carry.
pub(super) struct FinalRead<'c> {
    pub(super) fetch: ReplicaFetch<'c>,
    /// In the order of the session's active slots.
    pub(super) results: Vec<PartitionResult>,
}

/// Reads until the fetch has `min_bytes`, or one of the other reasons above ends its wait.
/// The fetch is *acknowledged*: its partitions have counted its fetch offsets as the follower's progress.
/// `metadata_offset` is that of the metadata before the partitions were looked up.
pub(super) async fn read_until_ready(acknowledged: AcknowledgedFetch<'_>) -> FinalRead<'_> {
    let AcknowledgedFetch { mut fetch, mut metadata_offset } = acknowledged;
    let context = fetch.context;
    let node = &*context.node;
    let follower = fetch.follower;

    let began = tasks::now();
    let mut respond_by = began + fetch.max_wait;
    let mut is_due = fetch.min_bytes == 0;
    let mut parked = None;
    let mut results = Vec::new();

    loop {
        // `context.session` is the connection, and `fetch.session` the fetch session. The count of arrivals rises when
        // another request arrives on the connection.
        let is_interrupted = context.session.arrivals() > fetch.arrivals;
        let must_respond = is_due || is_interrupted;
        // A follower that is at the end of all its logs parks without a read, whose results would be discarded.
        let skips_read = !must_respond && has_nothing_new(&fetch);
        let pass = if skips_read { Pass::default() } else { read_active(&mut fetch, &mut results) };
        // A pass is one read of the session's partitions. It is urgent if waiting would not improve the response.
        if must_respond || pass.bytes >= fetch.min_bytes || pass.is_urgent {
            break;
        }

        // With `selects_by_rack`, consumers may read from followers, which need the high watermark soon.
        if pass.has_new_high_watermark && node.broker().selects_by_rack {
            respond_by = respond_by.min(tasks::now() + HIGH_WATERMARK_DELAY);
        }
        // `lacks_metadata` means that a partition has failed because the follower's metadata may be newer.
        let deadline = if pass.lacks_metadata { respond_by.min(began + METADATA_TIMEOUT) } else { respond_by };

        // The guard counts the fetch as parked in the metrics.
        parked.get_or_insert_with(|| node.metrics.replication.parked_fetches.hold());
        // The alarm is the connection's timer. A partition is marked in the session when it changes. Every branch is
        // followed by another round of the loop.
        tokio::select! {
            biased;
            () = context.session.alarm().at(deadline) => {
                // This counts the timeout in the metrics.
                node.metrics.replication.parked_fetches.expire();
                is_due = true;
            }
            () = fetch.session.changed.marked() => {}
            // The leader throttle has withheld records, and may allow them after this time.
            () = tasks::sleep(pass.throttled_for.unwrap_or_default()), if pass.throttled_for.is_some() => {}
            () = context.session.another_after(fetch.arrivals) => {}
            // Newer metadata may resolve an error, or give an Apache Kafka follower new partitions.
            () = node.cluster.reached(metadata_offset + 1), if pass.lacks_metadata || !follower.is_vltava => {
                if !follower.is_vltava {
                    respond_by = respond_by.min(tasks::now() + METADATA_TIMEOUT);
                }
            }
            // The follower was not eligible for an ISR (KIP-903), for example because it was fenced, and now is. Its
            // next fetch can bring it into the ISRs.
            () = node.cluster.wait_for(|image| follower.is_eligible(image)), if !fetch.is_eligible => is_due = true,
        }

        metadata_offset = node.cluster.published_offset();
        // Newer metadata may have resolved the errors, so those partitions are looked up and acknowledged again.
        if pass.lacks_metadata {
            acknowledge_unchecked(&mut fetch, node.clock.monotonic());
        }
    }
    FinalRead { fetch, results }
}
