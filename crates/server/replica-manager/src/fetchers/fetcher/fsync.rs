//! Step 2 of a fetcher: with `vltava.durability=synced` or a flush rule, it acknowledges only what is on its disk.

use std::sync::Arc;
use std::time::Duration;

use types::{ErrorCode, canary};

use super::Fetcher;
use super::plan::PlannedFetch;
use crate::partition::{Durability, Partition};

/// A fetch whose offsets may be acknowledged to the leader.
pub(super) struct Flushed(pub(super) PlannedFetch);

impl Fetcher {
    /// `None` if an fsync has failed.
    /// The fetch is then outdated. Otherwise its logs are fsynced as far as required.
    pub(super) async fn fsync_if_required(&mut self, planned: PlannedFetch) -> Option<Flushed> {
        // An incremental fetch lists only the partitions whose position has changed, so an empty one acknowledges
        // nothing new.
        if planned.content.partitions.is_empty() {
            return Some(Flushed(planned));
        }

        let always = self.parts.durability == Durability::Synced && !canary::planted("follower-skips-fsync");
        let now_ms = self.parts.clock.now_ms();
        let mut due = Vec::new();
        for (key, _) in &planned.content.partitions {
            if let Some((partition, _)) = self.partitions.get(key)
                && (always || partition.log().needs_sync(now_ms))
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
