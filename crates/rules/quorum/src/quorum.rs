//! `Quorum`: one replica of the metadata quorum.
//!
//! ```text
//!            timeout                majority of pre-votes          majority of votes
//! Unattached ───────▶ Prospective ───────────────────▶ Candidate ─────────────────▶ Leader
//!   ▲  ▲ ▲              │    ▲                            │  ▲ (epoch + 1)             │ check-quorum,
//!   │  │ └──────────────┘    └────────────────────────────┘  │                         │ Resign, Shutdown
//!   │  │   lost, no leader known       timeout               │                         ▼
//!   │  └──────────────────────────────────────────────── Resigned ◀────────────────────┘
//!   │ a higher epoch, leader unknown       (epoch + 1)
//!   └── any role ──▶ Follower: a leader of this or a higher epoch is known; on a fetch timeout ──▶ Prospective
//! ```
//!
//! Each step handles its input and then polls the role for expired timers and requests to send. See `transition.rs` for
//! role transitions, `leadership.rs` for leader discovery and `persist.rs` for the durability rules. `failover.rs`
//! shortens the timers after the loss of a leader, and `slow_disks.rs` extends them while writes are slow.

use std::collections::BTreeMap;
use std::time::Duration;

use state_machine::{Machine, Now};
use types::{ErrorCode, LeaderEpoch, NodeId, Offset};

use crate::checkpoint::SnapshotId;
use crate::connections::{Connections, RequestKind};
use crate::eligibility::Eligibility;
use crate::endpoints::{Destination, Endpoints};
use crate::failover::Failover;
use crate::io::{Alarm, Input, Output};
use crate::log_view::{LogView, RecoveredLog};
use crate::membership::Membership;
use crate::message::{Request, Response};
use crate::options::QuorumOptions;
use crate::origin::History;
use crate::random::Random;
use crate::replica::ReplicaKey;
use crate::role::{Role, RoleName};
use crate::slow_disks::WriteTimes;
use crate::stall::Verdict;
use crate::state::QuorumState;
use crate::voters::VoterSet;

/// Only a bug causes more transitions in one step. The rest are deferred to the next tick.
const MAX_TRANSITIONS_PER_STEP: usize = 16;

/// The election state, as stored in `quorum-state`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Election {
    pub(crate) epoch: LeaderEpoch,
    pub(crate) leader_id: Option<NodeId>,
    pub(crate) voted: Option<ReplicaKey>,
}

/// A replica of the metadata quorum: voter or observer.
#[derive(Clone, Debug)]
pub struct Quorum {
    pub(crate) options: QuorumOptions,
    /// What identifies the committed log, so that a peer with an unrelated log is detected.
    pub(crate) history: History,
    /// The state of the voting restrictions that Vltava adds to Raft's rules.
    pub(crate) eligibility: Eligibility,
    /// The last epoch in which this replica committed records as the only voter, since it started.
    pub(crate) sole_voter_epoch: Option<LeaderEpoch>,
    /// See `LogIdentity::is_rejoining`.
    pub(crate) is_rejoining: bool,
    pub(crate) election: Election,
    /// The endpoints of the current leader; empty if they are unknown.
    pub(crate) leader_endpoints: Endpoints,
    pub(crate) role: Role,
    pub(crate) log: LogView,
    /// The voter set and kraft.version, with their history by offset.
    pub(crate) membership: Membership,
    /// The request in flight or the retry backoff of each peer.
    pub(crate) connections: Connections,
    pub(crate) random: Random,
    /// The last reported high watermark. It never decreases while the process runs.
    pub(crate) committed: Option<Offset>,
    /// The snapshot that is being installed. Meanwhile the replica neither fetches nor becomes a candidate.
    pub(crate) installing: Option<SnapshotId>,
    /// The last content of `quorum-state` that was read at startup or passed to the driver to be written.
    pub(crate) persisted: Option<QuorumState>,
    /// The log end offset and the epoch of the last `Output::Sync`.
    pub(crate) sync_requested: Option<(Offset, LeaderEpoch)>,
    pub(crate) shutting_down: bool,
    /// Set from the loss of a leader until a live leader is found.
    pub(crate) failover: Option<Failover>,
    /// The election and fetch timers of a new role begin no earlier. See `note_reachability`.
    pub(crate) stands_back_until: Duration,
    /// The durations of the writes in which the driver was blocked.
    pub(crate) write_times: WriteTimes,
    /// What each voter has answered since this replica last had a leader. It only explains a stall.
    pub(crate) verdicts: BTreeMap<NodeId, Verdict>,
    /// The number of role transitions. `poll` uses it to detect that the role has changed.
    pub(crate) transitions: u64,
    /// The epoch and the leader of the last `Output::LeaderChanged`.
    announced: (LeaderEpoch, Option<NodeId>),
    /// The time of the last poll, on the clock that stops during blocking writes.
    pub(crate) polled_at: Duration,
    /// The last poll stopped at `MAX_TRANSITIONS_PER_STEP`, so the next tick is due at once.
    needs_poll: bool,
}

impl Quorum {
    /// Starts a replica from its state on disk. `stored` is the content of `quorum-state`, if that file exists.
    /// The actions that the driver, which does all I/O, must perform are appended to `out`.
    ///
    /// A former leader starts as resigned and never leads the same epoch again: it may have lost records, and no two
    /// records may have the same offset and epoch. A sole voter is the leader of the next epoch when this returns.
    pub fn start(
        options: QuorumOptions,
        stored: Option<QuorumState>,
        log: &RecoveredLog,
        now: Now,
        out: &mut Vec<Output>,
    ) -> Quorum {
        assert!(
            options.local.id >= 0 && options.local.directory_id.is_some(),
            "a replica needs a node id and a directory id"
        );

        let view = LogView::new(log);
        let stored_or_default = stored.clone().unwrap_or_default();
        let mut election = Election {
            epoch: stored_or_default.epoch,
            leader_id: stored_or_default.leader_id,
            voted: stored_or_default.voted,
        };
        if election.epoch < view.last_epoch() {
            // The log is ahead of the file, so the stored vote and leader belong to an older epoch.
            election = Election { epoch: view.last_epoch(), leader_id: None, voted: None };
        }

        // The role is a placeholder until `resume`. The node id is mixed into the seed, so that replicas with the same
        // seed draw different election timeouts.
        let mut quorum = Quorum {
            election,
            leader_endpoints: Endpoints::default(),
            role: Role::unattached(None),
            membership: Membership::new(options.static_voters.clone(), log),
            connections: Connections::new(options.request_timeout_ms, options.retry_backoff_ms),
            random: Random::new(options.seed ^ ((options.local.id as u64) << 32)),
            committed: view.latest_snapshot().map(|id| id.end_offset),
            history: History::new(log, &view),
            log: view,
            installing: None,
            sole_voter_epoch: None,
            is_rejoining: log.identity.is_some_and(|identity| identity.is_rejoining),
            persisted: stored,
            sync_requested: None,
            shutting_down: false,
            failover: None,
            stands_back_until: Duration::ZERO,
            write_times: WriteTimes::default(),
            verdicts: BTreeMap::new(),
            transitions: 0,
            announced: (types::NO_EPOCH, None),
            polled_at: now.monotonic,
            needs_poll: false,
            eligibility: Eligibility::new(&options, log),
            options,
        };

        quorum.check_directory_id(log);
        quorum.resume(now, out);
        quorum.poll(now, out);
        quorum
    }

    /// Enters the role that matches the stored election state.
    fn resume(&mut self, now: Now, out: &mut Vec<Output>) {
        let Election { leader_id, voted, .. } = self.election;
        let local = self.options.local;
        if leader_id == Some(local.id) {
            self.leader_endpoints = self.options.endpoints.clone();
            // The followers' progress was lost with the restart, so there are no preferred successors.
            let preferred_successors = Vec::new();
            self.role = self.resigned_role(now, preferred_successors);
        } else if voted.is_some_and(|voted| voted.matches(&local)) && leader_id.is_none() && self.is_voter() {
            // This replica had voted for itself, and the election had no known winner.
            self.role = self.candidate_role(now);
        } else if let Some(leader_id) = leader_id {
            let endpoints = self.membership.voters().endpoints(leader_id);
            // Without an address of the leader, the replica has to discover one from other nodes.
            if endpoints.of(&self.options.listener).is_some() {
                self.leader_endpoints = endpoints;
                self.role = self.follower_role(now);
            } else {
                self.role = self.unattached_role(now);
            }
        } else {
            self.role = self.unattached_role(now);
        }

        self.persist(out);
        // A sole voter needs no other vote, so it does not wait for an election timeout.
        if self.membership.voters().is_only(&local) {
            match self.role.name() {
                RoleName::Candidate => self.lead_if_elected(now, out),
                _ => self.become_prospective(now, out),
            }
        }
    }

    /// Polls the current role until no further transition occurs.
    fn poll(&mut self, now: Now, out: &mut Vec<Output>) {
        self.needs_poll = true;
        // A replica that may have lost records has voting restrictions until it has durably caught up with a leader.
        self.complete_if_caught_up();
        self.end_rejoin_if_committed();
        // A replica that has taken a new directory id is no longer the voter that began the election.
        if matches!(self.role, Role::Prospective(_) | Role::Candidate(_)) && !self.starts_elections() {
            self.become_unattached(now, self.election.epoch, self.election.leader_id, out);
        }
        for _ in 0..MAX_TRANSITIONS_PER_STEP {
            let before = self.transitions;
            match self.role.name() {
                RoleName::Unattached => self.poll_unattached(now, out),
                RoleName::Prospective => self.poll_prospective(now, out),
                RoleName::Candidate => self.poll_candidate(now, out),
                RoleName::Leader => self.poll_leader(now, out),
                RoleName::Follower => self.poll_follower(now, out),
                RoleName::Resigned => self.poll_resigned(now, out),
            }
            if self.transitions == before {
                self.needs_poll = false;
                break;
            }
        }

        self.polled_at = now.monotonic;
        if self.has_working_leader() {
            self.verdicts.clear();
        }
        // One fsync covers all appends of this step.
        self.request_sync(out);

        let Election { epoch, leader_id, .. } = self.election;
        if (epoch, leader_id) != self.announced {
            self.announced = (epoch, leader_id);
            out.push(Output::LeaderChanged { epoch, leader_id });
        }
    }

    /// Passes a peer's response, or the failure of the request, to the handler for that type of request. `correlation`
    /// is the id that the request got when it was sent. Each handler returns false if the exchange made no progress,
    /// which starts the retry backoff for the peer.
    fn handle_response(
        &mut self,
        now: Now,
        from: NodeId,
        correlation: u64,
        result: Result<Response, ErrorCode>,
        out: &mut Vec<Output>,
    ) {
        // The request is unknown if a role transition or a newer request has replaced it.
        let Some(kind) = self.connections.complete(from, correlation) else { return };
        // The driver, which does the I/O, may have reported this peer as a lost leader (`Input::LeaderLost`). That is
        // only a hint. A failed request confirms it, and brings the election forward.
        if result.is_err() {
            self.confirm_leader_loss(now, from);
        }

        let made_progress = match (kind, result) {
            (RequestKind::PreVote | RequestKind::Vote, Ok(Response::Vote(response))) => {
                self.on_vote_response(now, from, &response, out)
            }
            (RequestKind::BeginQuorumEpoch, Ok(Response::BeginQuorumEpoch(response))) => {
                self.on_begin_epoch_response(now, from, &response, out)
            }
            (RequestKind::EndQuorumEpoch, Ok(Response::EndQuorumEpoch(response))) => {
                self.on_end_epoch_response(now, from, &response, out)
            }
            (RequestKind::Fetch, Ok(Response::Fetch(response))) => self.on_fetch_response(now, from, response, out),
            // A heartbeat is a fetch that only shows that both sides are alive. A voter sends it while it waits for an
            // fsync.
            (RequestKind::Heartbeat, Ok(Response::Fetch(response))) => {
                self.on_heartbeat_response(now, from, &response, out)
            }
            (RequestKind::FetchSnapshot, Ok(Response::FetchSnapshot(response))) => {
                self.on_fetch_snapshot_response(now, from, response, out)
            }
            // A follower sends AddRaftVoter and RemoveRaftVoter only to become a voter itself.
            (RequestKind::AddVoter, Ok(Response::AddVoter(response))) => {
                self.on_join_response(from, response.error, response.message, out)
            }
            (RequestKind::RemoveVoter, Ok(Response::RemoveVoter(response))) => {
                self.on_join_response(from, response.error, response.message, out)
            }
            (RequestKind::UpdateVoter, Ok(Response::UpdateVoter(response))) => {
                self.on_update_response(now, from, &response, out)
            }
            // A follower sends UpdateRaftVoter to give the leader its endpoints and its kraft.version range. A leader
            // that does not support the request cannot use these, so the follower stops sending it.
            (RequestKind::UpdateVoter, Err(ErrorCode::UnsupportedVersion)) => self.leader_needs_no_update(),
            // A follower asks whether its earlier identity still runs, and the leader checks a replica that it adds or
            // updates. Both wait for the result, so they get a failure too.
            (RequestKind::ApiVersions, Ok(Response::ApiVersions(response))) if self.role() == RoleName::Follower => {
                self.on_earlier_identity(now, Ok(response.responder), out)
            }
            (RequestKind::ApiVersions, Err(error)) if self.role() == RoleName::Follower => {
                self.on_earlier_identity(now, Err(error), out)
            }
            (RequestKind::ApiVersions, Ok(Response::ApiVersions(response))) => {
                self.on_api_versions(now, from, Ok(response), out)
            }
            (RequestKind::ApiVersions, Err(error)) => self.on_api_versions(now, from, Err(error), out),
            // The voter does not support pre-votes, so this replica becomes a candidate at once.
            (RequestKind::PreVote, Err(ErrorCode::UnsupportedVersion)) => self.campaign_without_pre_vote(now, out),
            // The peer is unreachable, which is ordinary and raises no alarm.
            (_, Err(ErrorCode::BrokerNotAvailable)) => false,
            (_, Err(error)) => self.unexpected(from, error, out),
            // The response has another type than the request.
            (_, Ok(_)) => self.unexpected(from, ErrorCode::CorruptMessage, out),
        };

        if !made_progress {
            self.connections.back_off(from, now.monotonic);
        }
    }

    /// Handles a request that arrived on `listener`. `ticket` identifies it in the response.
    fn handle_request(
        &mut self,
        now: Now,
        ticket: state_machine::Ticket,
        listener: types::Str,
        request: Request,
        out: &mut Vec<Output>,
    ) {
        // The handlers that take the ticket respond themselves, possibly in a later step.
        let response = match request {
            Request::Vote(request) => self.on_vote(now, &listener, &request, out),
            Request::BeginQuorumEpoch(request) => self.on_begin_epoch(now, &listener, request, out),
            Request::EndQuorumEpoch(request) => self.on_end_epoch(now, &listener, request, out),
            Request::Fetch(request) => return self.on_fetch(now, ticket, listener, request, out),
            Request::FetchSnapshot(request) => self.on_fetch_snapshot(now, &listener, &request),
            Request::DescribeQuorum => Ok(Response::DescribeQuorum(self.describe(now))),
            Request::AddVoter(request) => return self.on_add_voter(now, ticket, request, out),
            Request::RemoveVoter(request) => return self.on_remove_voter(now, ticket, &request, out),
            Request::UpdateVoter(request) => return self.on_update_voter(now, ticket, listener, request, out),
            // The driver handles ApiVersions itself.
            Request::ApiVersions => Err(ErrorCode::InvalidRequest),
        };
        out.push(Output::Respond { ticket, response });
    }

    /// Raises an alarm for an unexpected response. Returns false, which starts the retry backoff.
    /// An alarm is an abnormal condition that the driver reports to the operator.
    pub(crate) fn unexpected(&self, from: NodeId, error: ErrorCode, out: &mut Vec<Output>) -> bool {
        out.push(Output::Alarm(Alarm::UnexpectedResponse { from, error }));
        false
    }

    /// Sends a request if the peer is ready for one.
    /// A peer is ready if it has no request in flight and no retry backoff. Returns true if the request was sent.
    pub(crate) fn send(
        &mut self,
        now: Now,
        to: Destination,
        request: impl FnOnce(&Quorum) -> Request,
        out: &mut Vec<Output>,
    ) -> bool {
        if !self.connections.is_ready(to.id, now.monotonic) {
            return false;
        }
        let request = request(&*self);
        // Only DescribeQuorum has no kind, and a replica never sends it.
        let Some(kind) = request.kind() else { return false };
        let correlation = self.connections.sent(to.id, kind, now.monotonic);
        out.push(Output::Send { correlation, to, request });
        true
    }

    /// A random deadline one to two election timeouts from now; earlier during a failover.
    /// A failover is the short period after the leader was reported as lost or has resigned.
    pub(crate) fn election_deadline(&mut self, now: Now) -> Duration {
        let timeout = self.options.election_timeout_ms.max(0);
        let configured_ms = timeout + self.random.below(timeout as u64) as i64;
        let wait_ms = self.failover_round_ms(now).map_or(configured_ms, |short_ms| short_ms.min(configured_ms));
        self.deadline_to_stand(now, wait_ms)
    }

    /// The end of a timer after which this replica stands for election.
    pub(crate) fn deadline_to_stand(&self, now: Now, wait_ms: i64) -> Duration {
        now.after_ms(wait_ms) + self.stands_back_until.saturating_sub(now.monotonic)
    }

    /// Returns true if this replica is a voter.
    pub fn is_voter(&self) -> bool {
        self.membership.voters().contains(&self.options.local)
    }

    /// Returns true if this replica starts an election when it finds no leader.
    ///
    /// A voter does, and so does a removed voter until it knows that its removal is committed. A voter that lacks the
    /// removal may need this replica's vote, but its log is shorter. Then only this replica can win. Its own vote does
    /// not count, and it resigns when the removal is committed (the Raft dissertation, section 4.2.2).
    pub(crate) fn starts_elections(&self) -> bool {
        self.is_voter() || self.has_uncommitted_removal()
    }

    /// Returns true if the last Voters record has removed this controller, and is not known to be committed.
    fn has_uncommitted_removal(&self) -> bool {
        let Some(offset) = self.membership.voters_offset() else { return false };
        let previous_voters = self.membership.voters_before(offset);
        let was_voter = previous_voters.is_some_and(|voters| voters.contains(&self.options.local));
        // Votes are counted by node id, so this replica's vote would count for another directory of its node.
        let is_removed = self.membership.voters().get(self.options.local.id).is_none();
        let is_committed = offset < self.history.committed.end_offset;
        self.options.can_become_voter && was_voter && is_removed && !is_committed
    }

    /// The address of a voter on the listener that requests go to.
    pub(crate) fn voter_destination(&self, id: NodeId) -> Option<Destination> {
        self.membership.voters().destination(id, &self.options.listener)
    }

    /// Returns true if the request's cluster id is absent or equal to the local one.
    pub(crate) fn is_this_cluster(&self, cluster_id: &Option<types::Str>) -> bool {
        cluster_id.as_ref().is_none_or(|id| *id == self.options.cluster_id)
    }
}

/// Accessors for the driver.
impl Quorum {
    /// This replica's node id and directory id. When the directory id changes (`rejoin.rs`), the driver stores it
    /// durably before it executes the outputs of that step.
    pub fn local(&self) -> ReplicaKey {
        self.options.local
    }

    /// The current epoch.
    pub fn epoch(&self) -> LeaderEpoch {
        self.election.epoch
    }

    /// The leader of the current epoch, if known.
    pub fn leader_id(&self) -> Option<NodeId> {
        self.election.leader_id
    }

    /// The node that this replica voted for in the current epoch, if any.
    pub fn voted_id(&self) -> Option<NodeId> {
        self.election.voted.map(|voted| voted.id)
    }

    /// The leader's endpoints; empty if they are unknown.
    pub fn leader_endpoints(&self) -> &Endpoints {
        &self.leader_endpoints
    }

    /// The role.
    pub fn role(&self) -> RoleName {
        self.role.name()
    }

    /// The epoch in which the driver may append; `None` unless this replica is the leader and is not resigning.
    pub fn append_epoch(&self) -> Option<LeaderEpoch> {
        match &self.role {
            Role::Leader(leader) if !leader.resigning && !self.shutting_down => Some(self.election.epoch),
            _ => None,
        }
    }

    /// The high watermark: all records below it are committed.
    pub fn high_watermark(&self) -> Option<Offset> {
        self.committed
    }

    /// The log end offset.
    pub fn log_end_offset(&self) -> Offset {
        self.log.end_offset()
    }

    /// The epoch of the last record.
    pub fn log_end_epoch(&self) -> LeaderEpoch {
        self.log.last_epoch()
    }

    /// The current voter set.
    pub fn voters(&self) -> &VoterSet {
        self.membership.voters()
    }

    /// The number of observers that the leader knows; 0 on any other replica.
    pub fn observer_count(&self) -> usize {
        if let Role::Leader(leader) = &self.role { leader.observers.len() } else { 0 }
    }

    /// The current kraft.version.
    pub fn kraft_version(&self) -> i16 {
        self.membership.kraft_version()
    }

    /// Returns true when the graceful shutdown that `Input::Shutdown` started is complete.
    pub fn may_stop(&self) -> bool {
        // A voter with peers stays until another node leads, because the election may need its vote.
        let remote_leader = self.election.leader_id.is_some_and(|id| id != self.options.local.id);
        self.shutting_down && (!self.is_voter() || self.membership.voters().len() == 1 || remote_leader)
    }
}

impl Machine for Quorum {
    type Input = Input;
    type Output = Output;

    fn step(&mut self, now: Now, input: Input, out: &mut Vec<Output>) {
        // Timers do not count the time for which the driver was blocked in writes.
        let now = self.unblocked_time(now);
        match input {
            Input::Tick => {}
            Input::Request { ticket, listener, request } => self.handle_request(now, ticket, listener, request, out),
            Input::Response { from, correlation, result } => self.handle_response(now, from, correlation, result, out),
            Input::Appended { epoch, end_offset } => self.on_appended(epoch, end_offset, out),
            Input::LogSynced { end_offset, epoch } => self.on_log_synced(end_offset, epoch, out),
            Input::SnapshotStored(snapshot) => self.log.snapshot_stored(snapshot),
            Input::LogStartAdvanced { start_offset } => {
                self.log.start_advanced(start_offset);
                self.membership.start_advanced(self.log.start_offset());
            }
            Input::SnapshotInstalled { snapshot, kraft_version, voters } => {
                self.on_snapshot_installed(now, snapshot, kraft_version, voters, out);
            }
            Input::SnapshotRejected { id } => self.on_snapshot_rejected(now, id, out),
            Input::UpgradeKRaftVersion { ticket, level, validate_only } => {
                let response = self.upgrade_kraft_version(level, validate_only, out);
                out.push(Output::Respond { ticket, response });
            }
            Input::Resign { epoch } => self.on_resign(epoch),
            // This is only a hint, which may be late or false, that the leader has refused a connection.
            Input::LeaderLost { epoch, leader_id } => self.on_leader_lost(now, epoch, leader_id),
            // A voter that cannot write its log does not become a candidate, and resigns unless it is the only voter.
            Input::Writable(is_writable) => self.on_writable(is_writable),
            Input::Shutdown => self.shutting_down = true,
        }
        self.poll(now, out);
    }

    /// The next timer deadline. Work that was due but blocked at the last step waits for an input.
    fn deadline(&self) -> Option<Duration> {
        // The timers run on a clock that stops during blocking writes. Adding their total gives the driver's time.
        if self.needs_poll {
            return Some(self.polled_at + self.write_times.total);
        }
        let timers = self.role.timers(self.starts_elections()).into_iter().chain(self.connections.deadlines());
        // An expired deadline is left out, or the driver would tick without a pause.
        let next = timers.chain(self.heartbeat_deadline()).filter(|instant| *instant > self.polled_at).min()?;
        Some(next + self.write_times.total)
    }
}
