//! Leader: writes the first record of its epoch, serves fetches and derives the high watermark from them.
//!
//! The high watermark is the largest offset that is durable on a majority of the voters. It is reported only once it is
//! above the epoch's first record, because until then an older record may be overwritten even if a majority has it. The
//! leader counts the durable part of its own log, unless it was removed from the voter set. It resigns if a majority
//! has not fetched for 1.5 fetch timeouts (check-quorum), since another leader may have been elected.

mod changes;
mod describe;
mod fetch;
mod fingerprint;
mod progress;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use state_machine::Now;
use types::{ErrorCode, LeaderEpoch, NodeId, Offset};

use self::changes::PendingChange;
use self::fetch::WaitingFetch;
use self::progress::Progress;
use crate::control::ControlRecord;
use crate::io::{Alarm, Output};
use crate::leadership::Handling;
use crate::membership::Membership;
use crate::message::{BeginQuorumEpochRequest, BeginQuorumEpochResponse, Request};
use crate::options::{MAX_OBSERVERS, OBSERVER_SESSION_MS, QuorumOptions};
use crate::quorum::Quorum;
use crate::replica::ReplicaKey;
use crate::role::Role;
use crate::voters::VoterSet;

/// The state of a leader.
#[derive(Clone, Debug)]
pub(crate) struct Leader {
    local: ReplicaKey,
    epoch: LeaderEpoch,
    epoch_start_offset: Offset,
    high_watermark: Option<Offset>,
    /// The offset up to which the local log is durable.
    durable_offset: Offset,
    /// The progress of the voters. In the leader's own entry only the key is used.
    voters: BTreeMap<NodeId, Progress>,
    pub(crate) observers: BTreeMap<ReplicaKey, Progress>,
    /// The voters that have fetched since the check-quorum timer was last reset.
    fetched: BTreeSet<NodeId>,
    pub(crate) check_quorum_deadline: Duration,
    /// By this time the voters have answered the first BeginQuorumEpoch with a fetch, if they can.
    fetches_due: Duration,
    /// When BeginQuorumEpoch is next sent to the voters that do not fetch.
    begin_deadline: Duration,
    /// The parked fetches.
    waiting: Vec<WaitingFetch>,
    /// The pending addition, removal or update of a voter.
    change: Option<PendingChange>,
    /// With kraft.version 0: the voter details from UpdateRaftVoter requests, kept for the upgrade to 1.
    reported_voters: Option<VoterSet>,
    /// If set, the leader resigns at the next poll.
    pub(crate) resigning: bool,
}

impl Leader {
    /// Creates the state for an epoch whose first record will have `epoch_start_offset`. The caller then sets
    /// `durable_offset` from the log. BeginQuorumEpoch is due at once, so that the voters learn of their leader.
    pub(crate) fn new(
        now: Now,
        options: &QuorumOptions,
        membership: &Membership,
        epoch: LeaderEpoch,
        epoch_start_offset: Offset,
    ) -> Leader {
        let voters = membership.voters();
        // With static voters (kraft.version 0), an upgrade to version 1 needs each voter's directory id and endpoints.
        // The leader enters its own here, and the others send theirs with UpdateRaftVoter.
        let reported = if membership.is_dynamic() { None } else { voters.replaced(options.local_voter()) };
        Leader {
            local: options.local,
            epoch,
            epoch_start_offset,
            high_watermark: None,
            durable_offset: 0,
            voters: voters.iter().map(|voter| (voter.key.id, Progress::new(voter.key))).collect(),
            observers: BTreeMap::new(),
            fetched: BTreeSet::new(),
            check_quorum_deadline: now.after_ms(options.check_quorum_ms()),
            fetches_due: now.after_ms(options.begin_quorum_ms()),
            begin_deadline: now.monotonic,
            waiting: Vec::new(),
            change: None,
            reported_voters: reported,
            resigning: false,
        }
    }

    /// The timer deadlines. A sole voter without observers has none.
    pub(crate) fn timers(&self) -> Vec<Duration> {
        let mut timers: Vec<Duration> = self.waiting.iter().map(|fetch| fetch.deadline).collect();
        timers.extend(self.change.as_ref().map(|change| change.deadline));
        if self.has_other_voters() {
            timers.extend([self.check_quorum_deadline, self.begin_deadline]);
        }
        timers
    }

    fn has_lost_quorum(&self, now: Now) -> bool {
        self.has_other_voters() && self.check_quorum_deadline <= now.monotonic
    }

    /// This is also true if the leader was removed and a single voter remains.
    fn has_other_voters(&self) -> bool {
        self.voters.keys().any(|id| *id != self.local.id)
    }

    /// False once the leader's log has its own removal from the voter set.
    fn is_local_voter(&self) -> bool {
        self.voters.get(&self.local.id).is_some_and(|progress| progress.key.matches(&self.local))
    }

    /// The preferred successors: the other voters by descending log end offset.
    fn successors(&self) -> Vec<ReplicaKey> {
        let mut others: Vec<&Progress> =
            self.voters.values().filter(|progress| progress.key.id != self.local.id).collect();
        others.sort_by_key(|progress| (std::cmp::Reverse(progress.end_offset), progress.key));
        others.iter().map(|progress| progress.key).collect()
    }

    /// The largest offset that is durable on a majority; `None` until a majority has reported an offset.
    fn majority_offset(&self) -> Option<Offset> {
        let durable_end = |progress: &Progress| {
            if progress.key.matches(&self.local) { Some(self.durable_offset) } else { progress.end_offset }
        };
        let mut ends: Vec<Option<Offset>> = self.voters.values().map(durable_end).collect();

        // In descending order, the middle entry and those before it form a majority. `None` sorts last.
        ends.sort_unstable_by(|left, right| right.cmp(left));
        ends.get(ends.len() / 2).copied().flatten()
    }

    /// Records a Fetch or FetchSnapshot of `replica`, and resets the check-quorum timer once a majority has fetched.
    fn count_for_quorum(&mut self, replica: &ReplicaKey, now: Now, check_quorum_ms: i64) {
        // A replica with a voter's node id but another directory id is an observer, and does not count.
        let is_other = replica.id != self.local.id;
        if is_other && self.voters.get(&replica.id).is_some_and(|progress| progress.key.matches(replica)) {
            self.fetched.insert(replica.id);
        }

        let majority = self.voters.len() / 2 + 1;
        let others_needed = if self.is_local_voter() { majority - 1 } else { majority };
        if self.fetched.len() >= others_needed {
            self.fetched.clear();
            // A new leader's timer may have been extended for slow writes on the voters. A voter can fetch once before
            // it writes the leader to `quorum-state`, so a fetch must not shorten the timer.
            self.check_quorum_deadline = self.check_quorum_deadline.max(now.after_ms(check_quorum_ms));
        }
    }

    /// Applies a new voter set: added voters keep their progress, and removed voters become observers.
    fn update_voters(&mut self, voters: &VoterSet) {
        let mut previous_voters = std::mem::take(&mut self.voters);
        for voter in voters.iter() {
            let id = voter.key.id;
            let is_same_replica = previous_voters.get(&id).is_some_and(|progress| progress.key.matches(&voter.key));
            let known = if is_same_replica { previous_voters.remove(&id) } else { self.observers.remove(&voter.key) };
            let mut progress = known.unwrap_or_else(|| Progress::new(voter.key));
            // A static voter's key gains its directory id with the upgrade to kraft.version 1.
            progress.key = voter.key;
            self.voters.insert(id, progress);
        }

        // A removed leader does not fetch, so it is not tracked as an observer.
        let removed = previous_voters.into_values().filter(|progress| progress.key.id != self.local.id);
        self.observers.extend(removed.map(|progress| (progress.key, progress)));
        let voters = &self.voters;
        self.fetched.retain(|id| voters.contains_key(id));
    }

    /// Returns the progress entry of a voter or observer. At `MAX_OBSERVERS`, a new observer evicts an old one.
    fn progress_of(&mut self, replica: &ReplicaKey, now: Now) -> &mut Progress {
        let is_voter = self.voters.get(&replica.id).is_some_and(|progress| progress.key.matches(replica));
        if !is_voter && !self.observers.contains_key(replica) && self.observers.len() >= MAX_OBSERVERS {
            self.expire_observers(now);
            if self.observers.len() >= MAX_OBSERVERS {
                let oldest =
                    self.observers.values().min_by_key(|progress| progress.last_fetch).map(|progress| progress.key);
                if let Some(key) = oldest {
                    self.observers.remove(&key);
                }
            }
        }

        match self.voters.get_mut(&replica.id) {
            Some(progress) if is_voter => progress,
            _ => self.observers.entry(*replica).or_insert_with(|| Progress::new(*replica)),
        }
    }

    fn expire_observers(&mut self, now: Now) {
        self.observers.retain(|_, progress| progress.fetched_within(OBSERVER_SESSION_MS, now));
    }
}

impl Quorum {
    /// Resigns if that is due, and otherwise runs the timers of the voter change, the parked fetches and
    /// BeginQuorumEpoch.
    pub(crate) fn poll_leader(&mut self, now: Now, out: &mut Vec<Output>) {
        self.note_reachability(now);
        let Role::Leader(leader) = &self.role else { return };
        let has_lost_quorum = leader.has_lost_quorum(now);
        if has_lost_quorum || leader.resigning || self.shutting_down {
            let successors = leader.successors();
            // An alarm is an abnormal condition that is reported to the operator.
            if has_lost_quorum {
                out.push(Output::Alarm(Alarm::QuorumLost(self.election.epoch)));
            }
            self.become_resigned(now, successors, out);
            return;
        }
        self.expire_change(now, out);
        self.complete_parked_fetches(|fetch| fetch.deadline <= now.monotonic, out);
        self.send_begin_epoch(now, out);
    }

    /// A leader that no majority reaches, as with a wrong address, has the latest log and would win again. So however
    /// its epoch ends, it lets the others' fetch and election timers expire first. Each voter of a minority can have
    /// such a fault, and the pause outlasts a turn of each.
    fn note_reachability(&mut self, now: Now) {
        let Role::Leader(leader) = &self.role else { return };
        if leader.majority_offset().is_some() {
            self.stands_back_until = Duration::ZERO;
        } else if leader.fetches_due <= now.monotonic {
            let minority = (leader.voters.len().saturating_sub(1) / 2).max(1) as i64;
            let turn_ms = self.options.fetch_timeout_ms + 2 * self.options.election_timeout_ms;
            self.stands_back_until = now.after_ms(minority * turn_ms);
        }
    }

    /// Sends BeginQuorumEpoch to the voters that have not fetched recently.
    fn send_begin_epoch(&mut self, now: Now, out: &mut Vec<Output>) {
        let period_ms = self.options.begin_quorum_ms();
        let Role::Leader(leader) = &mut self.role else { return };
        if leader.begin_deadline > now.monotonic {
            return;
        }

        // With a period of zero the new deadline would already have expired.
        leader.begin_deadline = now.after_ms(period_ms.max(1));
        let others = leader.voters.values().filter(|progress| progress.key.id != leader.local.id);
        let inactive: Vec<ReplicaKey> =
            others.filter(|progress| !progress.fetched_within(period_ms, now)).map(|progress| progress.key).collect();
        for voter in inactive {
            // A voter has no destination if it has no address on the listener that requests go to.
            if let Some(to) = self.voter_destination(voter.id) {
                // A voter that is not ready for a request is skipped until the next period.
                self.send(now, to, |quorum| quorum.begin_epoch_request(voter), out);
            }
        }
    }

    fn begin_epoch_request(&self, voter: ReplicaKey) -> Request {
        Request::BeginQuorumEpoch(BeginQuorumEpochRequest {
            cluster_id: Some(self.options.cluster_id.clone()),
            voter: Some(voter),
            leader_id: self.options.local.id,
            epoch: self.election.epoch,
            endpoints: self.options.endpoints.clone(),
        })
    }

    /// Handles a BeginQuorumEpoch response. Returns false if it brought no progress, which starts the retry backoff.
    pub(crate) fn on_begin_epoch_response(
        &mut self,
        now: Now,
        from: NodeId,
        response: &BeginQuorumEpochResponse,
        out: &mut Vec<Output>,
    ) -> bool {
        // The common handling adopts a newer epoch, and deals with the errors that any request can get. `unexpected`
        // raises an alarm for the operator and returns false.
        match self.handle_common_response(now, from, response.error, &response.leader, out) {
            Handling::Done(made_progress) => made_progress,
            Handling::ForRole if response.error.is_none() => true,
            Handling::ForRole => self.unexpected(from, response.error, out),
        }
    }

    /// The error, if any, for a request that only the leader of `epoch` can serve.
    pub(crate) fn leader_request_error(&self, epoch: LeaderEpoch) -> Option<ErrorCode> {
        if epoch < self.election.epoch {
            Some(ErrorCode::FencedLeaderEpoch)
        } else if epoch > self.election.epoch {
            Some(ErrorCode::UnknownLeaderEpoch)
        } else if !matches!(self.role, Role::Leader(_)) {
            Some(ErrorCode::NotLeaderOrFollower)
        } else if self.shutting_down {
            Some(ErrorCode::BrokerNotAvailable)
        } else {
            None
        }
    }

    /// Appends a control batch; a voter set in it takes effect immediately. Returns the offset of its last record.
    pub(crate) fn append_control(&mut self, records: Vec<ControlRecord>, out: &mut Vec<Output>) -> Offset {
        let base_offset = self.log.end_offset();
        let epoch = self.election.epoch;
        let end_offset = base_offset + records.len() as Offset;
        let mut voters_changed = false;
        for (offset, record) in (base_offset..end_offset).zip(&records) {
            voters_changed |= self.membership.record(offset, record);
        }

        self.log.append(epoch, end_offset);
        out.push(Output::AppendControl { base_offset, epoch, records });
        if let Role::Leader(leader) = &mut self.role
            && voters_changed
        {
            leader.update_voters(self.membership.voters());
            // The majority has changed, so the offsets that are already known may commit more.
            self.update_high_watermark(out);
        }

        self.complete_parked_fetches(|fetch| fetch.request.fetch_offset < end_offset, out);
        end_offset - 1
    }

    /// Handles `Input::Appended`: the driver has appended data records.
    /// The driver is the code that does this state machine's I/O.
    pub(crate) fn on_appended(&mut self, epoch: LeaderEpoch, end_offset: Offset, out: &mut Vec<Output>) {
        assert!(
            matches!(self.role, Role::Leader(_)) && epoch == self.election.epoch,
            "records are appended by the leader of the epoch only"
        );
        self.log.append(epoch, end_offset);
        self.complete_parked_fetches(|fetch| fetch.request.fetch_offset < end_offset, out);
    }

    /// Updates the leader's durable offset and the high watermark.
    pub(crate) fn leader_log_is_durable(&mut self, out: &mut Vec<Output>) {
        if let Role::Leader(leader) = &mut self.role {
            leader.durable_offset = self.log.synced_end_offset();
            self.update_high_watermark(out);
        }
    }

    /// Advances the high watermark to the majority's offset, once that is above the first record of the epoch.
    fn update_high_watermark(&mut self, out: &mut Vec<Output>) {
        let Role::Leader(leader) = &mut self.role else { return };
        let Some(offset) = leader.majority_offset() else { return };
        let has_advanced = leader.high_watermark.is_none_or(|known| offset > known);
        if offset <= leader.epoch_start_offset || !has_advanced {
            return;
        }
        leader.high_watermark = Some(offset);
        // A sole voter that has committed on its own can have no other leader. `has_committed_alone` uses this to
        // recognize the leader of a foreign quorum.
        if self.membership.voters().is_only(&self.options.local) {
            self.sole_voter_epoch = Some(self.election.epoch);
        }
        self.commit(offset, out);
        // This completes a voter change that is committed, and makes a removed leader resign.
        self.change_may_be_committed(offset, out);
        // All parked fetches complete, so that the followers learn the new high watermark at once.
        self.complete_parked_fetches(|_| true, out);
    }

    /// Makes the leader resign at the next poll, unless the request is for another epoch.
    pub(crate) fn on_resign(&mut self, epoch: LeaderEpoch) {
        if let Role::Leader(leader) = &mut self.role
            && leader.epoch == epoch
        {
            leader.resigning = true;
        }
    }

    /// After the role has changed, fails the parked fetches and the pending voter change.
    pub(crate) fn leave_leadership(&mut self, leader: Leader, out: &mut Vec<Output>) {
        out.push(Output::LostLeadership { epoch: leader.epoch });
        for fetch in leader.waiting {
            self.fail_fetch(fetch, ErrorCode::NotLeaderOrFollower, out);
        }
        if let Some(change) = leader.change {
            // The response has no error message.
            self.respond_to_change(change, ErrorCode::NotLeaderOrFollower, None, out);
        }
    }
}
