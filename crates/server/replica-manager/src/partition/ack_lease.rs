//! The acknowledgement lease: when a leader may acknowledge records that a possible successor lacks.
//!
//! It may while both hold:
//!
//! - The active controller has confirmed that this broker leads within the last 240 ms (`detector/grants.rs`).
//! - Enough followers fetch the partition that the controller would not move it (`controller/reachability.rs`).
//!
//! Otherwise the response waits until they hold again, or until every possible successor has the records. So a late
//! probe costs a round of replication and no error, and a network cut costs at most the records of one lease.
//!
//! A *probe* is the exchange in which the controller gives that confirmation. A *term* is one leadership of this
//! broker.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use observe::{Counter, RateLimitedLog};
use replication::Leader;
use types::{ErrorCode, Offset, canary};

use super::append_lease::millis;
use super::role::Role;
use super::{Partition, Unacknowledged};

/// Reports of lost records per minute.
const MAX_LINES: u32 = 100;

/// The broker's part of the lease.
#[derive(Debug)]
pub struct AckLease {
    /// In milliseconds of the monotonic clock; `u64::MAX` without fast failure detection.
    until: AtomicU64,
    /// The controller may replace this broker because it is unfit, although its probes arrive.
    is_suspended: AtomicBool,
    /// A follower that lacks records counts as cut off when it has not fetched for this time.
    follower_timeout: Duration,
    /// Produce responses that have waited for the lease.
    pub delayed_responses: Counter,
    /// Records that were truncated although this broker had acknowledged them with `acks=1`.
    pub lost_records: Counter,
}

impl AckLease {
    pub(super) fn new(follower_timeout: Duration) -> AckLease {
        AckLease {
            until: AtomicU64::new(u64::MAX),
            is_suspended: AtomicBool::new(false),
            follower_timeout,
            delayed_responses: Counter::default(),
            lost_records: Counter::default(),
        }
    }

    /// Extends the lease up to this time of the monotonic clock. `Duration::MAX` turns the lease off.
    pub fn renew(&self, until: Duration) {
        self.until.store(millis(until), Ordering::Release);
    }

    pub fn set_suspended(&self, is_suspended: bool) {
        self.is_suspended.store(is_suspended, Ordering::Relaxed);
    }

    pub fn is_enabled(&self) -> bool {
        self.until.load(Ordering::Relaxed) != u64::MAX || self.is_suspended.load(Ordering::Relaxed)
    }

    /// Whether the lease is valid at this time. The canary is a deliberate bug that only tests turn on.
    pub fn holds(&self, now: Duration) -> bool {
        millis(now) < self.until.load(Ordering::Acquire) && !self.is_suspended.load(Ordering::Relaxed)
            || canary::planted("lease-never-expires")
    }
}

impl Partition {
    /// Must the acknowledgement of these records wait for `ack_lease_state`? If the lease is off, this also records
    /// them as acknowledged.
    #[inline]
    pub fn needs_ack_lease(&self, records: Unacknowledged) -> bool {
        let is_enabled = self.context.lease.acks.is_enabled();
        if !is_enabled {
            self.note_acknowledged(records);
        }
        // With `acks=all`, the whole ISR has the records. Only a successor from outside the ISR could lack them.
        is_enabled && (!records.needs_isr || self.can_elect_outside_isr())
    }

    /// The error code for the producer, or `None` while the response must wait.
    /// `records` were appended in `term`, and `end` is the offset after them. With `needs_isr` (`acks=all`), the caller
    /// has already waited until the ISR has them.
    pub fn ack_lease_state(&self, records: Unacknowledged, now: Duration) -> Option<ErrorCode> {
        let lease = &self.context.lease.acks;
        let Unacknowledged { term, end, needs_isr, .. } = records;
        // The lease is read before the role. A new lease starts only after the metadata that has ended the term is
        // applied, so in this order it is never taken for a lease of the old term.
        let holds = lease.holds(now);
        match &*self.role.lock() {
            Role::Leader(current, leader) if *current == term => {
                // The records are safe if a follower in the ISR has confirmed them (`acks=all` with an ISR of two or
                // more), if the lease holds, or if every replica that could be elected has them.
                let is_safe = needs_isr && leader.in_sync().len() > 1
                    || holds && has_enough_followers(leader, lease.follower_timeout, now)
                    || self.successors(leader).all(|successor| successor.log_end >= end);
                if is_safe {
                    self.note_acknowledged(records);
                }
                is_safe.then_some(ErrorCode::None)
            }
            // The term has ended. The records were below its last high watermark, and the ISR had a follower, so that
            // follower has them too.
            Role::Follower { last_term: Some(ended), .. }
                if ended.term == term && ended.high_watermark >= end && ended.in_sync > 1 =>
            {
                Some(ErrorCode::None)
            }
            _ => Some(ErrorCode::NotLeaderOrFollower),
        }
    }

    /// Whether no other replica can have become the leader. If this lease is off, the append lease decides.
    pub(super) fn is_sure_to_lead(&self) -> bool {
        let (lease, now) = (&self.context.lease.acks, self.context.clock.monotonic());
        let holds = lease.holds(now);
        let is_sure = self.as_leader(|leader| match lease.is_enabled() {
            _ if self.successors(leader).next().is_none() => true,
            true => holds && has_enough_followers(leader, lease.follower_timeout, now),
            false => self.is_still_leader(leader),
        });
        is_sure == Some(true)
    }

    /// Waits until [`Partition::ack_lease_state`] has a result. Only replication or the end of the term wakes it.
    /// Nothing signals a renewal of the lease, so the caller needs a timeout.
    pub async fn wait_for_ack_lease_state(&self, records: Unacknowledged) {
        let has_result = || self.ack_lease_state(records, self.context.clock.monotonic()).is_some();
        self.commits.wait(records.end, has_result).await;
    }

    /// Remembers how far records were acknowledged without the ISR, so that a truncation can report their loss.
    fn note_acknowledged(&self, records: Unacknowledged) {
        if !records.needs_isr {
            self.acks_1_end.fetch_max(records.end, Ordering::Relaxed);
        }
    }

    /// Reports the records with `acks=1` that a truncation has removed. `from` is the log end before it. A restarted
    /// broker does not know what it has acknowledged, and reports nothing.
    pub(super) fn report_lost_acks(&self, from: Offset) {
        let first_offset = self.log_end();
        // The acknowledged end falls to the new log end. The records between that and its old value are lost.
        let end = self.acks_1_end.fetch_min(first_offset, Ordering::Relaxed).min(from);
        if end <= first_offset {
            return;
        }
        let records = (end - first_offset) as u64;
        self.context.lease.acks.lost_records.add(records);
        static LINE: RateLimitedLog = RateLimitedLog::new();
        LINE.log_up_to(MAX_LINES, self.context.clock.monotonic(), |left_out| {
            tracing::warn!(
                target: "replication", partition = %self, records, first_offset, last_offset = end - 1, left_out,
                "lost records that were acknowledged with acks=1, because the new leader does not have them; any \
                 change of leader can do that, also in a controlled shutdown; use acks=all"
            );
        });
    }
}

/// Returns true unless a lack of responsive followers would make the controller replace this leader. The controller
/// does that if the leader would be left alone or below `min.insync.replicas`, and the ISR is large enough for another
/// member to do better.
fn has_enough_followers(leader: &Leader, timeout: Duration, now: Duration) -> bool {
    let required = leader.controller_min_in_sync().max(2);
    // The leader itself is the additional member.
    leader.in_sync().len() < required || leader.responsive_followers(timeout, now) + 1 >= required
}
