//! Resolves followers whose logs start later than their leaders' (`partition/log_start.rs`).
//!
//! One task queries the leaders, which is quick. Another has a leader verify its log before a follower gives up its
//! own, which can take hours.

use std::sync::Arc;
use std::time::Duration;

use replica_manager::partition::{LaterStart, LogStart, Partition};
use replica_manager::peers::PeerError;
use storage::Gaps;
use tokio::sync::Notify;
use types::Backoff;
use wire::ReplicaQuery;

use super::Scrubber;

const QUERY_TIMEOUT: Duration = Duration::from_secs(5);
const QUERY_RETRY_INTERVAL: Duration = Duration::from_millis(250);
const VERIFY_RETRY_INTERVAL: Duration = Duration::from_secs(5);

pub(super) async fn run(scrubber: Arc<Scrubber>) {
    // A follower goes from `Noticed` to `Confirmed` when its leader keeps the missing records, and then to
    // `Replaceable` when the leader's log is intact. `confirmed` wakes the second task.
    let confirmed = Notify::new();
    tokio::join!(query_leaders(&scrubber, &confirmed), verify_leaders(&scrubber, &confirmed));
}

fn in_state(scrubber: &Scrubber, state: LaterStart) -> Vec<Arc<Partition>> {
    let mut partitions = scrubber.logs.partitions.all();
    partitions.retain(|partition| partition.later_start() == Some(state));
    partitions
}

/// Queries the leader of each follower that has noticed a later start, until the follower has left that state.
async fn query_leaders(scrubber: &Scrubber, confirmed: &Notify) {
    let mut backoff = Backoff::constant(QUERY_RETRY_INTERVAL);
    loop {
        let noticed = in_state(scrubber, LaterStart::Noticed);
        if noticed.is_empty() {
            scrubber.logs.partitions.activity().later_starts.notified().await;
            continue;
        }
        for partition in noticed {
            tasks::timeout(QUERY_TIMEOUT, query_leader(scrubber, &partition)).await;
            if partition.later_start() == Some(LaterStart::Confirmed) {
                confirmed.notify_one();
            }
        }
        tasks::sleep(backoff.next_delay(scrubber.logs.random.next_u64())).await;
    }
}

/// Sends this follower's log start offset to the leader, and sets the follower's `LaterStart` state from the leader's
/// own start in the response. Returns false if the query has failed and must be repeated.
async fn query_leader(scrubber: &Scrubber, partition: &Partition) -> bool {
    let (leader, epoch) = partition.current_leader();
    // The start comes with the deletion that explains it, if there is one. The leader deletes the same records if an
    // earlier leader had deleted them, or if they have expired by its own clock.
    let own = partition.explained_log_start();
    let mut query = ReplicaQuery::default();
    query.set_log_start(own.to_field());
    let leader_start = match partition.query(&scrubber.brokers, leader, query).await {
        Ok(report) if report.error_code == 0 => report.log_start().map(LogStart::from_field),
        Err(PeerError::Unsupported(_)) => None,
        _ => return false,
    };

    // `set_later_start` does nothing if the leader epoch has changed since the query began.
    match leader_start.map(|start| start.offset) {
        // The leader is Apache Kafka or an earlier version, and does not compare log starts. So the later start stays.
        None => partition.set_later_start(epoch, Some(LaterStart::Tolerated)),
        // The leader has deleted the records too, so nothing is missing.
        Some(offset) if offset >= own.offset => partition.set_later_start(epoch, None),
        // The loss is already confirmed and logged.
        Some(_) if partition.later_start() != Some(LaterStart::Noticed) => {}
        Some(leader_start) => {
            // The leader keeps records that this follower has lost. `verify_leaders` continues from `Confirmed`.
            tracing::error!(%partition, log_start = own.offset, leader, leader_start,
                "this replica lacks the first records of its leader, so it is fetched again; check the disk and the clock");
            partition.set_later_start(epoch, Some(LaterStart::Confirmed));
        }
    }
    true
}

/// Marks a follower as replaceable, so that it is fetched again, once its leader has verified its committed log.
async fn verify_leaders(scrubber: &Scrubber, confirmed: &Notify) {
    let mut backoff = Backoff::constant(VERIFY_RETRY_INTERVAL);
    loop {
        let lacking = in_state(scrubber, LaterStart::Confirmed);
        if lacking.is_empty() {
            confirmed.notified().await;
            continue;
        }
        for partition in lacking {
            let (leader, epoch) = partition.current_leader();
            // With `Gaps::Allowed`, offsets without a batch count as lost only where compaction or another known cause
            // cannot have left them.
            let verified =
                scrubber.others(&partition).verify_on(leader, 0..partition.high_watermark(), Gaps::Allowed).await;
            // The missing records may have expired meanwhile, so the leader is queried again.
            let has_responded = tasks::timeout(QUERY_TIMEOUT, query_leader(scrubber, &partition)).await == Some(true);
            if verified.is_ok() && has_responded && partition.later_start() == Some(LaterStart::Confirmed) {
                partition.set_later_start(epoch, Some(LaterStart::Replaceable));
            }
        }
        tasks::sleep(backoff.next_delay(scrubber.logs.random.next_u64())).await;
    }
}
