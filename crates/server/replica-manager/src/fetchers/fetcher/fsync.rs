//! The step before a follower sends a fetch, whose offsets acknowledge all earlier records to the leader.
//!
//! With `vltava.durability=synced`, or when `flush.messages` or `flush.ms` requires it, the follower fsyncs first. The
//! same holds for a replica that a reassignment makes the only one.

use std::sync::Arc;
use std::time::Duration;

use types::{ErrorCode, canary};

use super::Fetcher;
use super::plan::PlannedFetch;
use crate::partition::{Durability, Partition};

/// A fetch whose offsets may be acknowledged to the leader.
pub(super) struct Flushed(pub(super) PlannedFetch);

impl Fetcher {
    /// Fsyncs the logs of a fetch as far as required. Returns `None` if an fsync has failed, which outdates the fetch.
    pub(super) async fn fsync_if_required(&mut self, planned: PlannedFetch) -> Option<Flushed> {
        // An incremental fetch lists only the partitions whose position has changed, so an empty one acknowledges
        // nothing new.
        if planned.content.partitions.is_empty() {
            return Some(Flushed(planned));
        }

        // The canary is a deliberate bug that only tests enable.
        let always = self.parts.durability == Durability::Synced && !canary::planted("follower-skips-fsync");
        // A reassignment removes the old replicas in the same step in which the new one joins the ISR. From then on, no
        // other machine has the acknowledged records. `needs_sync(1)` is whether the durability mode requires an fsync
        // with an ISR of that size.
        let fsyncs_only_copy = self.parts.durability.needs_sync(1);
        let now_ms = self.parts.clock.now_ms();
        let mut due = Vec::new();
        for (key, _) in &planned.content.partitions {
            if let Some((partition, _)) = self.partitions.get(key)
                && (always
                    || (fsyncs_only_copy && partition.becomes_only_replica())
                    || partition.log().needs_sync(now_ms))
            {
                due.push(partition);
            }
        }
        if due.is_empty() {
            return Some(Flushed(planned));
        }

        // All fsyncs begin before the first wait, so that they run together.
        Partition::begin_syncs(due.iter().map(|&partition| (partition, partition.log_end())));
        let timeout = self.parts.options.socket_timeout;
        let mut failed = Vec::new();
        for partition in due {
            // `is_none` tests for the error code NONE.
            if !wait_for_fsync(partition, timeout).await.is_none() {
                failed.push(partition.key());
            }
        }
        if failed.is_empty() {
            return Some(Flushed(planned));
        }

        // Their directory is offline now. The fetch must not acknowledge them, so it is built again without them.
        for key in &failed {
            self.remove(key);
        }
        // The next fetch is a full one, which starts a new fetch session.
        self.session.reset();
        None
    }
}

/// A slow disk is no failure, so this waits again after each timeout.
async fn wait_for_fsync(partition: &Arc<Partition>, timeout: Duration) -> ErrorCode {
    loop {
        let code = partition.synced(partition.log_end(), tasks::now() + timeout).await;
        if code != ErrorCode::RequestTimedOut {
            return code;
        }
    }
}
