//! The append lease: a leader that may have been replaced takes no write that it would acknowledge on its own.
//!
//! The lease holds while the broker hears from the active controller. Without a controller it holds for each partition
//! whose possible successors all still fetch it from here, because a replica that leads does not fetch.
//!
//! This lease only redirects producers. The much shorter one in `ack_lease.rs` limits the loss of records.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use observe::RateLimitedLog;
use replication::{Follower, Leader};

use super::Partition;
use super::ack_lease::AckLease;

/// Whether the active controller guarantees this broker's leaderships.
#[derive(Debug)]
pub struct Lease {
    /// The end of the session, in milliseconds of the monotonic clock.
    by_heartbeat: AtomicU64,
    by_probe: AtomicBool,
    /// The acknowledgement lease. The two fields above are the append lease.
    pub acks: AckLease,
}

impl Default for Lease {
    fn default() -> Lease {
        Lease::new(Duration::MAX)
    }
}

impl Lease {
    /// A lease without a limit until its first renewal.
    /// `follower_timeout` is for the acknowledgement lease: the time without a fetch after which a follower that lacks
    /// records counts as cut off.
    pub fn new(follower_timeout: Duration) -> Lease {
        let acks = AckLease::new(follower_timeout);
        Lease { by_heartbeat: AtomicU64::new(u64::MAX), by_probe: AtomicBool::new(true), acks }
    }

    /// The broker's session lasts at least until this moment.
    pub fn renew_by_heartbeat(&self, until: Duration) {
        self.by_heartbeat.store(millis(until), Ordering::Relaxed);
    }

    /// Sets whether the failure detector upholds the lease. It ends the lease earlier than the session does, and
    /// decides when, because it can tell silence from its own pause.
    pub fn set_by_probe(&self, holds: bool) {
        self.by_probe.store(holds, Ordering::Relaxed);
    }

    /// Whether the session that the last heartbeat has renewed still lasts. It is true before the first heartbeat.
    pub fn has_session(&self, now: Duration) -> bool {
        millis(now) < self.by_heartbeat.load(Ordering::Relaxed)
    }

    fn holds(&self, now: Duration) -> bool {
        self.has_session(now) && self.by_probe.load(Ordering::Relaxed)
    }
}

pub(super) fn millis(moment: Duration) -> u64 {
    u64::try_from(moment.as_millis()).unwrap_or(u64::MAX)
}

impl Partition {
    /// The replicas that the controller could elect instead of this one.
    pub(super) fn successors<'l>(&self, leader: &'l Leader) -> impl Iterator<Item = &'l Follower> + use<'l> {
        let any_can_lead = self.can_elect_outside_isr();
        // Without an election outside the ISR, only the followers for which the high watermark waits can lead.
        leader.followers().iter().filter(move |follower| any_can_lead || leader.awaits(follower.node))
    }

    /// May the leader take a producer's write? One that a follower must confirm needs no lease.
    #[inline]
    pub(super) fn has_append_lease(&self, leader: &Leader, needs_isr: bool) -> bool {
        // Without followers, no other replica can have become the leader.
        leader.followers().is_empty() || needs_isr && leader.in_sync().len() > 1 || self.is_still_leader(leader)
    }

    /// Whether it is certain that no other replica leads: the lease holds, or all possible successors still fetch from
    /// here.
    pub(super) fn is_still_leader(&self, leader: &Leader) -> bool {
        let now = self.context.clock.monotonic();
        // The active controller renews its own lease without applying its decisions, which may have replaced it.
        let has_lease = self.context.lease.holds(now) && !self.context.activity.is_replaced.load(Ordering::Relaxed);
        // A canary is a deliberate bug that only tests turn on.
        if has_lease || types::canary::planted("lease-never-expires") {
            return true;
        }
        // A follower counts as fetching while the partition is in a fetch session that it has used recently.
        let mut successors = self.successors(leader);
        let Some(absent) = successors.find(|successor| !self.replica_fetches.is_fetched_by(successor.node, now)) else {
            return true;
        };
        static LINE: RateLimitedLog = RateLimitedLog::new();
        // All partitions lose the lease together, so one line a minute stands for them. `left_out` is the number of
        // suppressed lines.
        LINE.log_up_to(1, now, |left_out| {
            tracing::warn!(
                partition = %self, follower = absent.node, left_out,
                "rejecting writes: this broker has no current metadata, and does not hear from a follower that may lead \
                 by now. A long pause of this process causes this for a moment; if it lasts, check this node's disks, \
                 the network and the other nodes"
            );
        });
        false
    }
}
