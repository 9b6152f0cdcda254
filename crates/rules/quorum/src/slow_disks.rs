//! Keeps slow disks from ending a leadership or an election. These rules only change timing.
//!
//! 1. A voter that waits for the fsync of its log sends heartbeats: fetches at its durable offset, whose records it
//!    discards. They acknowledge nothing new, but they reset its fetch timer and count for check-quorum, also on an
//!    Apache Kafka leader. They stop when the driver reports that the disk hangs.
//! 2. The replica's clock stops while the driver is blocked in a write such as `Persist`.
//! 3. Each step of an election includes such a write on another voter. So after its own write, a replica extends its
//!    timer by a multiple of the longest write that any voter has reported in this election.

use std::time::Duration;

use state_machine::Now;
use types::NodeId;

use crate::connections::RequestKind;
use crate::endpoints::Destination;
use crate::failover::ROUND_TIMEOUT_MS;
use crate::io::Output;
use crate::leadership::Handling;
use crate::message::{FetchRequest, FetchResponse, LogSummary, Request};
use crate::quorum::Quorum;
use crate::role::Role;

/// The shortest election round has time for writes of half its length, so they extend no timer.
const FAST_WRITE: Duration = Duration::from_millis(ROUND_TIMEOUT_MS as u64 / 2);
/// A write counts as at most this many fetch timeouts, so that a disk that hung once does not hold up an election.
const MAX_WRITE_FETCH_TIMEOUTS: u32 = 5;
/// A voter may write a new epoch and its vote separately. The third write is the margin.
const WRITES_PER_STEP: u32 = 3;
/// The heartbeats of a follower in one fetch timeout.
const HEARTBEATS_PER_FETCH_TIMEOUT: u32 = 4;

/// The durations of blocking writes.
#[derive(Clone, Debug, Default)]
pub(crate) struct WriteTimes {
    /// The sum of this replica's writes. Its clock is that far behind the driver's.
    pub(crate) total: Duration,
    /// This replica's longest write since the last successful fetch.
    pub(crate) own: Duration,
    /// The longest write that another voter has reported since then.
    others: Duration,
}

impl WriteTimes {
    /// A fetch has succeeded, so the election is over.
    pub(crate) fn end_election(&mut self) {
        self.own = Duration::ZERO;
        self.others = Duration::ZERO;
    }
}

impl Quorum {
    /// Applies rules 2 and 3 after a write has blocked the driver for `took`: it excludes that time from the replica's
    /// clock, and extends the election or check-quorum timer.
    ///
    /// The driver does the state machine's I/O, and calls this before the next step. It must report every `Persist`,
    /// its write of the `quorum-state` file, even a fast one, because a replica with a fast disk also waits for the
    /// slow ones.
    pub fn write_returned(&mut self, took: Duration) {
        let longest_counted = self.fetch_timeout() * MAX_WRITE_FETCH_TIMEOUTS;
        let times = &mut self.write_times;
        times.total += took;
        times.own = times.own.max(took);
        let longest = times.own.max(times.others).min(longest_counted);

        let extension = longest.saturating_sub(FAST_WRITE) * WRITES_PER_STEP;
        // A timer that runs through several writes must be extended only once. So the deadline is capped at the longest
        // possible timer plus one extension, counted from the state machine's last poll.
        let longest_timer_ms = self.options.check_quorum_ms().max(self.options.election_timeout_ms.saturating_mul(2));
        let latest = self.polled_at + Duration::from_millis(longest_timer_ms.max(0) as u64) + extension;

        let deadline = match &mut self.role {
            // A replica that starts no elections has no deadline.
            Role::Unattached(unattached) => unattached.election_deadline.as_mut(),
            Role::Prospective(prospective) => Some(&mut prospective.election_deadline),
            Role::Candidate(candidate) => Some(&mut candidate.election_deadline),
            Role::Leader(leader) => Some(&mut leader.check_quorum_deadline),
            // A follower's leader has finished the writes of its election, and a resigned replica waits for no other
            // node.
            Role::Follower(_) | Role::Resigned(_) => None,
        };
        if let Some(deadline) = deadline {
            // The cap never shortens a running timer.
            *deadline = latest.min(*deadline + extension).max(*deadline);
        }
    }

    /// Records the longest write of the sender, if that is a voter.
    pub(crate) fn record_write_time(&mut self, sender: &LogSummary) {
        if self.voters().get(sender.node_id).is_some() {
            self.write_times.others = self.write_times.others.max(sender.election_write);
        }
    }

    /// The driver's time without the time for which it was blocked.
    pub(crate) fn unblocked_time(&self, now: Now) -> Now {
        Now { monotonic: now.monotonic.saturating_sub(self.write_times.total), ..now }
    }

    fn fetch_timeout(&self) -> Duration {
        Duration::from_millis(self.options.fetch_timeout_ms.max(0) as u64)
    }

    /// When the next heartbeat is due; `None` unless this voter follows a leader and waits for an fsync. A failover
    /// brings the fetch deadline forward, so a heartbeat then checks the suspected leader at once.
    pub(crate) fn heartbeat_deadline(&self) -> Option<Duration> {
        let Role::Follower(follower) = &self.role else { return None };
        // Without a snapshot installation, only a pending fsync prevents a fetch.
        let awaits_fsync = self.installing.is_none() && !self.may_fetch();
        // `is_writable` is false once the driver has reported that the log cannot be written, as on a hanging disk.
        if !awaits_fsync || !self.is_voter() || !self.eligibility.is_writable {
            return None;
        }
        let timeout = self.fetch_timeout();
        // The fetch deadline is one timeout after the last response, so this is a quarter of the timeout after it.
        Some(follower.fetch_deadline.saturating_sub(timeout - timeout / HEARTBEATS_PER_FETCH_TIMEOUT))
    }

    /// Sends a heartbeat, unless the leader has a request in flight or is in its retry backoff.
    pub(crate) fn send_heartbeat(&mut self, now: Now, leader: Destination, out: &mut Vec<Output>) {
        if !self.connections.is_ready(leader.id, now.monotonic) {
            return;
        }
        // If no record is durable, the default is offset 0 in epoch 0.
        let durable = self.log.position_at(self.log.synced_end_offset()).unwrap_or_default();
        // The records are discarded, so the request asks for as few bytes as possible, and is not parked.
        let request = Request::Fetch(FetchRequest {
            fetch_offset: durable.end_offset,
            last_fetched_epoch: durable.epoch,
            max_bytes: 1,
            ..self.fetch_with_wait(0)
        });
        // Unlike `send`, this tracks the request as a heartbeat, so that its response is not applied to the log.
        let correlation = self.connections.sent(leader.id, RequestKind::Heartbeat, now.monotonic);
        out.push(Output::Send { correlation, to: leader, request });
    }

    /// The response only shows that the leader is alive. The next ordinary fetch gets its content again.
    /// Returns false to start the retry backoff.
    pub(crate) fn on_heartbeat_response(
        &mut self,
        now: Now,
        from: NodeId,
        response: &FetchResponse,
        out: &mut Vec<Output>,
    ) -> bool {
        // The common handling adopts a newer epoch, and deals with the errors that any request can get.
        match self.handle_common_response(now, from, response.error, &response.leader, out) {
            Handling::Done(made_progress) => made_progress,
            Handling::ForRole if response.error.is_none() => {
                self.reset_fetch_timer(now);
                true
            }
            Handling::ForRole => self.unexpected(from, response.error, out),
        }
    }
}
