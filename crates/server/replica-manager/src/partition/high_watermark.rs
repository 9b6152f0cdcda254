//! The high watermark that readers see: no record is below it before `acks=all` could acknowledge that record.
//!
//! `replication::Leader` knows how far the ISR has the log. Where `acks=all` also waits for this broker's fsync, the
//! log's high watermark stays at the fsynced offset, and the end of each fsync raises it. A reader could otherwise act
//! on a record that a power cut then removes. Consumers, share groups, mirrors and followers all get the log's high
//! watermark, and so does the last stable offset.
//!
//! Nothing else would fsync records with `acks=1` or `acks=0`, so the leader requests an fsync after each such append.

use std::sync::Arc;

use replication::Leader;
use tokio::time::Instant;
use types::{Offset, canary};

use super::Partition;
use super::role::Role;

/// The result of [`Partition::raise_high_watermark`].
#[must_use]
pub(super) struct Raised {
    pub(super) has_moved: bool,
    /// The caller must request an fsync up to this offset, even if the log has been fsynced meanwhile. Only the end of
    /// a requested fsync raises the high watermark further.
    pub(super) unsynced_end: Option<Offset>,
}

impl Partition {
    /// The fsynced offset, if `vltava.durability` requires an fsync with this ISR, or a flush rule of the topic is due.
    #[inline]
    pub(super) fn disk_limit(&self, leader: &Leader) -> Option<Offset> {
        let needs_disk = self.context.durability.needs_sync(leader.in_sync().len())
            || self.log.has_flush_rule() && self.log.needs_sync(self.context.clock.now_ms());
        needs_disk.then(|| self.log.synced_offset())
    }

    /// Raises the log's high watermark as far as the ISR and the disk allow. The caller holds the lock of the role.
    #[inline]
    pub(super) fn raise_high_watermark(&self, leader: &Leader) -> Raised {
        let Some(synced) = self.disk_limit(leader) else {
            return Raised { has_moved: self.log.advance_high_watermark(leader.high_watermark()), unsynced_end: None };
        };
        let has_moved = self.log.advance_high_watermark(leader.high_watermark().min(synced));

        // The fsync also covers the records below the high watermark. Two replicas had them before the ISR shrank, and
        // they must not stay in the memory of the last one.
        let safe_end =
            if canary::planted("no-fsync-at-isr-shrink") { synced.max(self.high_watermark()) } else { synced };
        Raised { has_moved, unsynced_end: Some(self.log_end()).filter(|&end| end > safe_end) }
    }

    /// Shows readers the records that an fsync has covered.
    pub(super) fn show_synced_records(&self) {
        let role = self.role.lock();
        let Role::Leader(_, leader) = &*role else { return };
        // Each append has requested its own fsync. Requesting one here would repeat a failed one for ever.
        if !self.raise_high_watermark(leader).has_moved {
            return;
        }
        self.waiters.wake();
        drop(role);

        self.context.activity.high_watermarks.raise();
        self.replica_fetches.mark_high_watermark();
    }

    /// The end of the records that lack only their fsync to be visible; `None` if there are none.
    pub fn awaited_high_watermark(&self) -> Option<Offset> {
        self.as_leader(Leader::high_watermark).filter(|&replicated| replicated > self.high_watermark())
    }

    /// Returns when the high watermark has reached `end`, when another broker leads, or at the deadline.
    pub async fn wait_for_high_watermark(self: &Arc<Partition>, end: Offset, deadline: Instant) {
        self.wait_until(deadline, || (self.high_watermark() >= end || !self.is_leader()).then_some(())).await;
    }
}
