//! Fast failover: short timers after the driver reports the leader as lost, or after the leader resigns.
//!
//! ```text
//! LeaderLost ──▶ fetch from the leader ──▶ succeeds: the hint was false, the failover ends
//!                        │ fails, or no response in PROBE_TIMEOUT_MS
//!                        ▼
//! EndQuorumEpoch ──▶ wait RANK_STEP_MS per rank ──▶ pre-vote ──▶ vote ──▶ a new leader ends the failover
//! ```
//!
//! A failover only changes timing. The pre-vote is never skipped and the voting rules stay the same. While it lasts:
//!
//! - A follower grants pre-votes.
//! - A rejected pre-vote is retried after the retry backoff, because the voter may not have noticed the loss yet.
//! - If two voters request pre-votes at the same time, the one with the shorter log or the higher id stops its round.
//! - An election round times out after about `ROUND_TIMEOUT_MS`. Each further round gets more time, so that slow
//!   networks can complete one. `slow_disks.rs` adds the time for slow writes.
//! - Fetches go to the leader and to all bootstrap servers in parallel and are not parked, so that an unresponsive node
//!   does not delay the discovery of the new leader.
//!
//! After one fetch timeout plus one election timeout the configured timeouts apply again. This period is long enough
//! for an Apache Kafka voter, which rejects pre-votes until its own fetch timeout expires.
//!
//! A voter's *rank* is its position by id among the remaining voters. It staggers their pre-votes. The *driver* is the
//! code that does the I/O for this state machine.

use std::time::Duration;

use state_machine::Now;
use types::{LeaderEpoch, NodeId};

use crate::quorum::Quorum;
use crate::role::Role;

/// The delay between the pre-votes of two voters of adjacent rank. It exceeds a typical fsync, which avoids split
/// votes.
pub(crate) const RANK_STEP_MS: i64 = 20;
/// How long a voter waits for a suspected leader that neither responds nor refuses the connection.
const PROBE_TIMEOUT_MS: i64 = 40;
/// The timeout of the first election round.
pub(crate) const ROUND_TIMEOUT_MS: i64 = 100;
/// The increase of the timeout with each further round.
const ROUND_TIMEOUT_STEP_MS: i64 = 50;
/// The upper bound of the random part of a round's timeout.
const ROUND_JITTER_MS: u64 = 10;

/// The loss of one leader. It is kept after `until`, so that repeated hints do not extend the short timers.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Failover {
    epoch: LeaderEpoch,
    leader_id: NodeId,
    /// The leader reported its own resignation, so this is not a false hint.
    resigned: bool,
    /// When this voter starts its pre-vote if the loss is confirmed.
    campaign_at: Duration,
    /// When the configured timeouts apply again.
    until: Duration,
    /// The number of pre-vote rounds that this voter has started.
    rounds: i64,
}

impl Failover {
    /// This part of `Quorum::fingerprint`.
    pub(crate) fn fingerprint(self, now: Duration) -> impl std::hash::Hash {
        (self.epoch, self.resigned, self.until <= now)
    }
}

impl Quorum {
    /// Handles `Input::LeaderLost`.
    /// That is a hint, which may be late or false, that the leader has refused a connection.
    pub(crate) fn on_leader_lost(&mut self, now: Now, epoch: LeaderEpoch, leader_id: NodeId) {
        let is_current = epoch == self.election.epoch && self.election.leader_id == Some(leader_id);
        let is_repeated = self.failover.is_some_and(|failover| failover.epoch == epoch);
        if !is_current || is_repeated || leader_id == self.options.local.id {
            return;
        }

        let wait_ms = self.failover_rank(leader_id) * RANK_STEP_MS;
        // The loss is only suspected, so a rejected pre-vote from that leader shows it alive and ends the failover.
        let resigned = false;
        self.begin_failover(now, leader_id, resigned, wait_ms);
        // This deadline applies if the probing fetch gets no response. If it fails, `confirm_leader_loss` brings the
        // pre-vote forward.
        self.campaign_by(now.after_ms(PROBE_TIMEOUT_MS + wait_ms));
    }

    /// The leader of the current epoch has resigned. A voter starts its pre-vote after `wait_ms`.
    pub(crate) fn on_leader_resigned(&mut self, now: Now, leader_id: NodeId, wait_ms: i64) {
        // A repeated resignation must not extend the short timers. One that follows a mere hint replaces it.
        if !self.failover.is_some_and(|failover| failover.epoch == self.election.epoch && failover.resigned) {
            let resigned = true;
            self.begin_failover(now, leader_id, resigned, wait_ms);
        }
        self.campaign_by(now.after_ms(wait_ms));
    }

    /// Starts the period of short timers. `wait_ms` is the delay of this voter's pre-vote once the loss is confirmed.
    /// `resigned` is true if the leader itself has announced its end, and false if the loss is only suspected.
    fn begin_failover(&mut self, now: Now, leader_id: NodeId, resigned: bool, wait_ms: i64) {
        self.failover = Some(Failover {
            epoch: self.election.epoch,
            leader_id,
            resigned,
            campaign_at: now.after_ms(wait_ms),
            until: now.after_ms(self.options.fetch_timeout_ms.saturating_add(self.options.election_timeout_ms)),
            rounds: 0,
        });
        if let Role::Follower(follower) = &mut self.role {
            // A follower grants pre-votes only while it has not fetched from its leader.
            follower.has_fetched = false;
            // Forget the requests in flight and the backoffs, so that their responses are ignored. A response that the
            // leader sent before it was lost must not count as a sign of life.
            self.connections.reset_all();
        }
    }

    /// Brings the start of the next pre-vote round forward to `instant`.
    fn campaign_by(&mut self, instant: Duration) {
        // In each of these roles, the expiry of this deadline starts a pre-vote, if the replica starts elections.
        let deadline = match &mut self.role {
            Role::Follower(follower) => Some(&mut follower.fetch_deadline),
            Role::Unattached(unattached) => unattached.election_deadline.as_mut(),
            Role::Prospective(prospective) => Some(&mut prospective.election_deadline),
            Role::Candidate(_) | Role::Leader(_) | Role::Resigned(_) => None,
        };
        if let Some(deadline) = deadline {
            *deadline = instant.min(*deadline);
        }
    }

    /// A request to `peer` failed. If that is the suspected leader, the hint is confirmed.
    pub(crate) fn confirm_leader_loss(&mut self, now: Now, peer: NodeId) {
        if let Some(failover) = self.active_failover(now)
            && failover.leader_id == peer
            && matches!(self.role, Role::Follower(_))
        {
            self.campaign_by(failover.campaign_at);
        }
    }

    /// Returns true if `peer` is the leader of the current epoch and was reported as lost, but has not resigned.
    pub(crate) fn suspects(&self, peer: NodeId) -> bool {
        self.failover
            .is_some_and(|failover| !failover.resigned && failover.leader_id == peer && failover.epoch == self.epoch())
    }

    /// Ends the failover because a live leader was found. Responses to the parallel fetches are dropped, so that no
    /// offset is fetched twice.
    pub(crate) fn end_failover(&mut self) {
        if self.failover.take().is_some() {
            self.connections.reset_all();
        }
    }

    /// Ends a failover from an earlier epoch once the leader of `epoch` is known.
    /// Unlike `end_failover`, it leaves the requests in flight to the change of role that follows, which drops them.
    pub(crate) fn end_failover_before(&mut self, epoch: LeaderEpoch) {
        if self.failover.is_some_and(|failover| failover.epoch < epoch) {
            self.failover = None;
        }
    }

    /// Returns true while the short failover timers apply.
    pub(crate) fn is_failing_over(&self, now: Now) -> bool {
        self.active_failover(now).is_some()
    }

    fn active_failover(&self, now: Now) -> Option<Failover> {
        self.failover.filter(|failover| now.monotonic < failover.until)
    }

    /// Counts a pre-vote round that this voter starts.
    pub(crate) fn count_failover_round(&mut self) {
        if let Some(failover) = &mut self.failover {
            failover.rounds = failover.rounds.saturating_add(1);
        }
    }

    /// The timeout of an election round during a failover.
    /// `None` if no failover is active, so that the configured timeout applies.
    pub(crate) fn failover_round_ms(&mut self, now: Now) -> Option<i64> {
        let failover = self.active_failover(now)?;
        // `rounds` includes the current round, so the first one gets no extra time.
        let growth_ms = (failover.rounds - 1).max(0).saturating_mul(ROUND_TIMEOUT_STEP_MS);
        let stagger_ms = self.failover_rank(failover.leader_id) * RANK_STEP_MS;
        let jitter_ms = self.random.below(ROUND_JITTER_MS) as i64;
        Some(growth_ms.saturating_add(ROUND_TIMEOUT_MS + stagger_ms + jitter_ms))
    }

    /// The number of voters with a lower id than this replica, not counting the lost leader.
    pub(crate) fn failover_rank(&self, leader_id: NodeId) -> i64 {
        let local = self.options.local.id;
        self.membership.voters().ids().filter(|&id| id != leader_id && id < local).count() as i64
    }
}
