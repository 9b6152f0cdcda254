//! Adds, removes and updates voters (KIP-853), and handles the upgrade to kraft.version 1 that this requires.
//!
//! The leader makes one change at a time, and only after it has committed a record of its epoch and the previous
//! change. So two voter sets that are in effect at the same time differ by one voter. A change takes effect when it is
//! appended and completes when it is committed. A removed leader keeps leading until its removal is committed, but does
//! not count towards the majority.

use std::time::Duration;

use state_machine::{Now, Ticket};
use types::{ErrorCode, NodeId, Offset, Str};

use crate::control::ControlRecord;
use crate::endpoints::{Destination, Endpoints};
use crate::io::Output;
use crate::message::{
    AddVoterRequest, AddVoterResponse, ApiVersionsResponse, RemoveVoterRequest, RemoveVoterResponse, Request, Response,
    UpdateVoterRequest, UpdateVoterResponse,
};
use crate::options::CAUGHT_UP_WITHIN_MS;
use crate::quorum::Quorum;
use crate::replica::ReplicaKey;
use crate::role::Role;
use crate::voters::{VersionRange, Voter, VoterSet};

/// A change that is not committed yet.
#[derive(Clone, Debug)]
pub(crate) struct PendingChange {
    pub(super) kind: ChangeKind,
    /// The request that awaits a response; `None` once the response is sent.
    ticket: Option<Ticket>,
    pub(crate) deadline: Duration,
    /// The offset of the Voters record, once it is appended.
    pub(super) offset: Option<Offset>,
}

#[derive(Clone, Debug, Hash)]
pub(super) enum ChangeKind {
    Add { voter: ReplicaKey, endpoints: Endpoints, ack_when_committed: bool },
    Remove,
    Update { voter: ReplicaKey, endpoints: Endpoints, kraft_version: VersionRange, listener: Str },
}

impl ChangeKind {
    fn voter(&self) -> Option<ReplicaKey> {
        match self {
            ChangeKind::Add { voter, .. } | ChangeKind::Update { voter, .. } => Some(*voter),
            ChangeKind::Remove => None,
        }
    }
}

/// The error code and message of a rejected change.
type Rejection = (ErrorCode, &'static str);

const PENDING: Rejection = (ErrorCode::RequestTimedOut, "another voter change is in progress");
const EPOCH_NOT_COMMITTED: Rejection =
    (ErrorCode::RequestTimedOut, "the leader has not yet committed a record of its epoch");
const STATIC: Rejection = (ErrorCode::UnsupportedVersion, "voters cannot change with kraft.version 0");
const UNCOMMITTED: Rejection = (ErrorCode::RequestTimedOut, "the previous voter change is not yet committed");
const NO_VOTER: Rejection = (ErrorCode::InvalidRequest, "a node id and a directory id are required");
const NO_LISTENER: Rejection = (ErrorCode::InvalidRequest, "the endpoints do not include the controller listener");
const DUPLICATE: Rejection = (ErrorCode::DuplicateVoter, "the node is already a voter");
const FULL: Rejection = (ErrorCode::InvalidRequest, "the quorum has the maximum number of voters");
const UNKNOWN: Rejection = (ErrorCode::VoterNotFound, "the replica is not a voter, or is the last voter");
const UNREACHABLE: Rejection = (ErrorCode::RequestTimedOut, "the ApiVersions request to the replica failed");
const OTHER_NODE: Rejection = (
    ErrorCode::InvalidRequest,
    "another node answers at the replica's address: correct its controller listener in advertised.listeners",
);
const BAD_VERSIONS: Rejection = (ErrorCode::InvalidRequest, "the replica does not support the current kraft.version");
const LAGGING: Rejection = (ErrorCode::RequestTimedOut, "the replica has not caught up with the leader");
const OTHER_CLUSTER: Rejection = (ErrorCode::InconsistentClusterId, "the request has a different cluster id");

impl Quorum {
    /// Handles AddRaftVoter. The leader first sends ApiVersions to the replica, to check that it is reachable and
    /// supports the kraft.version, and continues in `on_api_versions`. `ticket` identifies the request in its response.
    pub(crate) fn on_add_voter(&mut self, now: Now, ticket: Ticket, request: AddVoterRequest, out: &mut Vec<Output>) {
        // A change that has timed out must not block this one.
        self.expire_change(now, out);
        let to = match self.check_add_request(&request) {
            Ok(to) => to,
            Err((error, message)) => return out.push(respond_add(ticket, error, Some(message))),
        };

        // `send` returns false if the replica has a request in flight or is in its retry backoff.
        if !self.send(now, to, |_| Request::ApiVersions, out) {
            let (error, message) = UNREACHABLE;
            return out.push(respond_add(ticket, error, Some(message)));
        }

        let AddVoterRequest { voter, endpoints, ack_when_committed, .. } = request;
        self.begin_change(now, ticket, ChangeKind::Add { voter, endpoints, ack_when_committed });
    }

    /// Validates an addition before the leader sends ApiVersions to the new voter.
    /// Returns the address for that request.
    fn check_add_request(&self, request: &AddVoterRequest) -> Result<Destination, Rejection> {
        self.check_sender(&request.cluster_id)?;
        check_voter_key(&request.voter)?;
        let endpoint = request.endpoints.of(&self.options.listener).ok_or(NO_LISTENER)?;
        self.check_change()?;
        // The node id alone decides: a voter with an old directory id must be removed first.
        if self.membership.voters().get(request.voter.id).is_some() {
            return Err(DUPLICATE);
        }
        Ok(Destination::at(request.voter.id, endpoint))
    }

    /// Handles RemoveRaftVoter. The response is sent when the new voter set is committed.
    pub(crate) fn on_remove_voter(
        &mut self,
        now: Now,
        ticket: Ticket,
        request: &RemoveVoterRequest,
        out: &mut Vec<Output>,
    ) {
        self.expire_change(now, out);
        let allowed = self.check_sender(&request.cluster_id).and_then(|()| {
            check_voter_key(&request.voter)?;
            self.check_change()
        });
        if let Err((error, message)) = allowed {
            return out.push(respond_remove(ticket, error, Some(message)));
        }

        match self.voters_after_removal(now, &request.voter) {
            Ok(voters) => {
                self.begin_change(now, ticket, ChangeKind::Remove);
                self.write_voters(voters, out);
            }
            Err((error, message)) => {
                let response = RemoveVoterResponse { error, message: Some(message.into()) };
                out.push(Output::Respond { ticket, response: Ok(Response::RemoveVoter(response)) });
            }
        }
    }

    /// Returns the voters that remain after a removal. A majority of them must be running: the new set takes effect
    /// before it is committed, so without one the quorum would lose its leader and could not undo the change.
    fn voters_after_removal(&self, now: Now, voter: &ReplicaKey) -> Result<VoterSet, (ErrorCode, String)> {
        let voters = self.membership.voters();
        let id = voter.id;
        let Some(remaining) = voters.with_removed(voter) else {
            let message = match voters.get(id).map(|known| known.key) {
                None => format!("node {id} is not a voter; the voters are {:?}", voters.ids().collect::<Vec<_>>()),
                Some(key) if key != *voter => format!("voter {id} has the directory id {}", key.directory_or_zero()),
                Some(_) => format!("node {id} is the last voter; add another one first"),
            };
            return Err((ErrorCode::VoterNotFound, message));
        };

        // The caller has checked the role, so this cannot fail.
        let Role::Leader(leader) = &self.role else {
            let (error, message) = EPOCH_NOT_COMMITTED;
            return Err((error, message.to_owned()));
        };
        let has_fetched = |id: &NodeId| {
            leader.voters.get(id).is_some_and(|progress| progress.fetched_within(self.options.fetch_timeout_ms, now))
        };
        let inactive: Vec<NodeId> = remaining.ids().filter(|id| *id != leader.local.id && !has_fetched(id)).collect();
        // More than half of the remaining voters are active.
        if inactive.len() * 2 < remaining.len() {
            return Ok(remaining);
        }

        let message = format!(
            "the quorum needs voter {id} for its majority, because the voters {inactive:?} do not fetch from the \
             leader; start or remove those first"
        );
        Err((ErrorCode::InvalidRequest, message))
    }

    /// Handles UpdateRaftVoter. The leader first checks the voter's new endpoint with ApiVersions, and continues in
    /// `on_api_versions`.
    pub(crate) fn on_update_voter(
        &mut self,
        now: Now,
        ticket: Ticket,
        listener: Str,
        request: UpdateVoterRequest,
        out: &mut Vec<Output>,
    ) {
        self.expire_change(now, out);
        let rejection = match self.check_update(&request) {
            Ok(to) => {
                let sent = self.send(now, to, |_| Request::ApiVersions, out);
                let (error, _) = UNREACHABLE;
                if sent { None } else { Some(error) }
            }
            Err(error) => Some(error),
        };

        // This response has no message. It names the current leader on the listener that received the request.
        if let Some(error) = rejection {
            let response = UpdateVoterResponse { error, leader: self.leader_hint(&listener) };
            return out.push(Output::Respond { ticket, response: Ok(Response::UpdateVoter(response)) });
        }

        let UpdateVoterRequest { voter, endpoints, kraft_version, .. } = request;
        self.begin_change(now, ticket, ChangeKind::Update { voter, endpoints, kraft_version, listener });
    }

    /// Validates an update before the leader sends ApiVersions to the voter's new endpoint.
    /// Returns the address for that request.
    fn check_update(&self, request: &UpdateVoterRequest) -> Result<Destination, ErrorCode> {
        if !self.is_this_cluster(&request.cluster_id) {
            return Err(ErrorCode::InconsistentClusterId);
        }
        if let Some(error) = self.leader_request_error(request.epoch) {
            return Err(error);
        }
        check_voter_key(&request.voter).map_err(|(error, _)| error)?;
        if !request.kraft_version.is_valid() {
            return Err(ErrorCode::InvalidRequest);
        }
        // Unlike `check_change`, this allows kraft.version 0, where the updates prepare the upgrade.
        self.check_no_change().map_err(|(error, _)| error)?;
        let endpoint = request.endpoints.of(&self.options.listener).ok_or(ErrorCode::InvalidRequest)?;
        Ok(Destination::at(request.voter.id, endpoint))
    }

    /// Checks that the request is for this cluster, and that this replica is an active leader.
    fn check_sender(&self, cluster_id: &Option<Str>) -> Result<(), Rejection> {
        if !self.is_this_cluster(cluster_id) {
            return Err(OTHER_CLUSTER);
        }
        // These requests carry no epoch, so the current one is passed and only the role and the shutdown are checked.
        match self.leader_request_error(self.election.epoch) {
            Some(error) => Err((error, "this node is not the leader of the metadata quorum")),
            None => Ok(()),
        }
    }

    /// Checks that no change is pending and that a record of this epoch is committed. Returns the high watermark.
    fn check_no_change(&self) -> Result<Offset, Rejection> {
        let Role::Leader(leader) = &self.role else { return Err(EPOCH_NOT_COMMITTED) };
        if leader.change.is_some() {
            return Err(PENDING);
        }
        leader.high_watermark.ok_or(EPOCH_NOT_COMMITTED)
    }

    /// Runs `check_no_change`, and also checks that the voter set is dynamic and that the previous change is committed.
    fn check_change(&self) -> Result<(), Rejection> {
        let high_watermark = self.check_no_change()?;
        if !self.membership.is_dynamic() {
            return Err(STATIC);
        }
        match self.membership.voters_offset() {
            Some(offset) if offset < high_watermark => Ok(()),
            _ => Err(UNCOMMITTED),
        }
    }

    /// Returns true if this replica is the leader and has a voter change in progress.
    pub fn is_changing_voters(&self) -> bool {
        matches!(&self.role, Role::Leader(leader) if leader.change.is_some())
    }

    /// Records the pending change, which blocks other changes until it completes or times out.
    fn begin_change(&mut self, now: Now, ticket: Ticket, kind: ChangeKind) {
        let deadline = now.after_ms(self.options.request_timeout_ms);
        if let Role::Leader(leader) = &mut self.role {
            leader.change = Some(PendingChange { kind, ticket: Some(ticket), deadline, offset: None });
        }
    }

    /// Appends the new voter set, which takes effect immediately. The pending change completes when it is committed.
    fn write_voters(&mut self, voters: VoterSet, out: &mut Vec<Output>) {
        assert!(self.membership.voters().overlaps(&voters), "only one voter can be changed at a time");
        let offset = self.log.end_offset();
        if let Role::Leader(leader) = &mut self.role
            && let Some(change) = &mut leader.change
        {
            change.offset = Some(offset);
        }
        self.append_control(vec![ControlRecord::Voters(voters)], out);
    }

    /// Handles the ApiVersions result of the replica that is being added or updated.
    /// Returns false if the request failed, which starts the retry backoff.
    pub(crate) fn on_api_versions(
        &mut self,
        now: Now,
        from: NodeId,
        result: Result<ApiVersionsResponse, ErrorCode>,
        out: &mut Vec<Output>,
    ) -> bool {
        // The result is obsolete unless a change of this replica is still waiting for it. A change with an offset has
        // been appended, and waits only for its commit.
        let Role::Leader(leader) = &self.role else { return true };
        let Some(change) = &leader.change else { return true };
        if change.offset.is_some() || change.kind.voter().is_none_or(|voter| voter.id != from) {
            return true;
        }

        let Ok(ApiVersionsResponse { kraft_version: range, responder }) = result else {
            self.reject_change(UNREACHABLE, out);
            return false;
        };
        // The same node with another directory id has not caught up under the requested one, which is checked below.
        if responder.is_some_and(|responder| responder.id != from) {
            self.reject_change(OTHER_NODE, out);
            return true;
        }

        match change.kind.clone() {
            ChangeKind::Add { voter, endpoints, ack_when_committed } => {
                match self.check_addition(now, voter, endpoints, range) {
                    Ok(voters) => {
                        self.write_voters(voters, out);
                        // The request has chosen a response after the append. Otherwise `change_may_be_committed`
                        // responds.
                        if !ack_when_committed {
                            self.acknowledge_change(out);
                        }
                    }
                    Err(rejection) => self.reject_change(rejection, out),
                }
            }
            // The node at the new endpoint must report the same levels as the update.
            ChangeKind::Update { voter, endpoints, kraft_version, .. } if range == Some(kraft_version) => {
                self.apply_update(now, Voter { key: voter, endpoints, kraft_version }, out);
            }
            ChangeKind::Update { .. } => self.reject_change(BAD_VERSIONS, out),
            // A removal has no `voter`, so it has returned above.
            ChangeKind::Remove => {}
        }
        true
    }

    /// Returns the voter set with the replica added, if that supports the kraft.version and has caught up as an
    /// observer.
    fn check_addition(
        &self,
        now: Now,
        key: ReplicaKey,
        endpoints: Endpoints,
        range: Option<VersionRange>,
    ) -> Result<VoterSet, Rejection> {
        let Role::Leader(leader) = &self.role else { return Err(EPOCH_NOT_COMMITTED) };
        let current_level = self.membership.kraft_version();
        let kraft_version = range.filter(|range| range.contains(current_level)).ok_or(BAD_VERSIONS)?;
        // `was_caught_up` is true if the observer has reached the leader's log end at any time.
        let caught_up = leader
            .observers
            .get(&key)
            .is_some_and(|progress| progress.was_caught_up() && progress.fetched_within(CAUGHT_UP_WITHIN_MS, now));
        if !caught_up {
            return Err(LAGGING);
        }
        // `check_add_request` has ruled out a duplicate.
        self.membership.voters().with(Voter { key, endpoints, kraft_version }).ok_or(FULL)
    }

    /// With kraft.version 1, appends the updated voter to the log. With 0, keeps it in memory for the upgrade.
    fn apply_update(&mut self, now: Now, voter: Voter, out: &mut Vec<Output>) {
        let check_quorum_ms = self.options.check_quorum_ms();
        let current_level = self.membership.kraft_version();
        let Role::Leader(leader) = &mut self.role else { return };
        if !voter.kraft_version.contains(current_level) {
            return self.reject_change(BAD_VERSIONS, out);
        }

        let key = voter.key;
        if current_level == 0 {
            // `reported_voters` is the static voter set with the details that the voters have reported. It is `None` if
            // the voter set lacks this leader, or once the upgrade has been appended.
            let Some(reported) = &leader.reported_voters else {
                return self.reject_change(UNCOMMITTED, out);
            };
            // Static voters have no directory ids, so the entry is found by its node id alone.
            let Some(updated) = reported.replaced(voter) else {
                return self.reject_change(UNKNOWN, out);
            };
            leader.reported_voters = Some(updated);
            // The request shows that the voter is alive, so it counts for check-quorum like a fetch.
            leader.count_for_quorum(&key, now, check_quorum_ms);
            return self.finish_change(ErrorCode::None, None, out);
        }

        let high_watermark = leader.high_watermark.unwrap_or(0);
        if self.membership.voters_offset().is_none_or(|offset| offset >= high_watermark) {
            return self.reject_change(UNCOMMITTED, out);
        }

        let Some(voters) = self.membership.voters().updated(voter) else {
            return self.reject_change(UNKNOWN, out);
        };

        leader.count_for_quorum(&key, now, check_quorum_ms);
        self.write_voters(voters, out);
        // The voter fetches only after it gets the response, and the commit may need that fetch.
        self.acknowledge_change(out);
    }

    /// Sends a successful response while the change is still pending.
    fn acknowledge_change(&mut self, out: &mut Vec<Output>) {
        let Role::Leader(leader) = &mut self.role else { return };
        let Some(change) = &mut leader.change else { return };
        if let Some(ticket) = change.ticket.take() {
            let kind = change.kind.clone();
            out.push(self.change_response(&kind, ticket, ErrorCode::None, None));
        }
    }

    fn reject_change(&mut self, (error, message): Rejection, out: &mut Vec<Output>) {
        self.finish_change(error, Some(message), out);
    }

    /// Ends the pending change, and responds unless that was done after the append.
    fn finish_change(&mut self, error: ErrorCode, message: Option<&'static str>, out: &mut Vec<Output>) {
        let Role::Leader(leader) = &mut self.role else { return };
        if let Some(change) = leader.change.take() {
            self.respond_to_change(change, error, message, out);
        }
    }

    /// Responds to the request of a change, unless `acknowledge_change` has done so.
    pub(crate) fn respond_to_change(
        &self,
        change: PendingChange,
        error: ErrorCode,
        message: Option<&'static str>,
        out: &mut Vec<Output>,
    ) {
        if let Some(ticket) = change.ticket {
            out.push(self.change_response(&change.kind, ticket, error, message));
        }
    }

    fn change_response(
        &self,
        kind: &ChangeKind,
        ticket: Ticket,
        error: ErrorCode,
        message: Option<&'static str>,
    ) -> Output {
        match kind {
            ChangeKind::Add { .. } => respond_add(ticket, error, message),
            ChangeKind::Remove => respond_remove(ticket, error, message),
            ChangeKind::Update { listener, .. } => {
                let response = UpdateVoterResponse { error, leader: self.leader_hint(listener) };
                Output::Respond { ticket, response: Ok(Response::UpdateVoter(response)) }
            }
        }
    }

    /// Fails the pending change if it has timed out. Its record, if appended, may still be committed.
    pub(crate) fn expire_change(&mut self, now: Now, out: &mut Vec<Output>) {
        let Role::Leader(leader) = &self.role else { return };
        if leader.change.as_ref().is_some_and(|change| change.deadline <= now.monotonic) {
            self.finish_change(ErrorCode::RequestTimedOut, Some("the change was not committed in time"), out);
        }
    }

    /// After the high watermark advances, completes a committed change and resigns if the leader was removed.
    pub(crate) fn change_may_be_committed(&mut self, high_watermark: Offset, out: &mut Vec<Output>) {
        let Role::Leader(leader) = &self.role else { return };
        let offset = leader.change.as_ref().and_then(|change| change.offset);
        if offset.is_some_and(|offset| offset < high_watermark) {
            self.finish_change(ErrorCode::None, None, out);
        }

        // This does not depend on the pending change, which may have timed out before its record was committed.
        let voters_committed = self.membership.voters_offset().is_none_or(|offset| offset < high_watermark);
        let removed = voters_committed && !self.is_voter();
        if removed && let Role::Leader(leader) = &mut self.role {
            // The leader resigns at its next poll.
            leader.resigning = true;
        }
    }

    /// Upgrades kraft.version from 0 to 1 and writes the voter set, as reported by UpdateRaftVoter, to the log.
    pub(crate) fn upgrade_kraft_version(
        &mut self,
        level: i16,
        validate_only: bool,
        out: &mut Vec<Output>,
    ) -> Result<Response, ErrorCode> {
        // The request has no epoch, so only the role and the shutdown are checked.
        if let Some(error) = self.leader_request_error(self.election.epoch) {
            return Err(error);
        }

        let Role::Leader(leader) = &mut self.role else { return Err(ErrorCode::NotLeaderOrFollower) };
        let current_level = self.membership.kraft_version();
        if level == current_level {
            return Ok(Response::KRaftVersionUpgraded);
        }

        if level != 1 || current_level != 0 {
            return Err(ErrorCode::InvalidUpdateVersion);
        }
        // Every static voter must have reported its directory id and its support for the level.
        let complete_voters = leader.reported_voters.as_ref().filter(|voters| {
            voters.supports(level)
                && voters.iter().all(|voter| voter.key.directory_id.is_some())
                && voters.ids().eq(self.membership.voters().ids())
        });
        let Some(voters) = complete_voters.cloned() else { return Err(ErrorCode::InvalidUpdateVersion) };

        if !validate_only {
            leader.reported_voters = None;
            self.append_control(vec![ControlRecord::KRaftVersion(level), ControlRecord::Voters(voters)], out);
        }
        Ok(Response::KRaftVersionUpgraded)
    }
}

fn check_voter_key(voter: &ReplicaKey) -> Result<(), Rejection> {
    if voter.id < 0 || voter.directory_id.is_none() { Err(NO_VOTER) } else { Ok(()) }
}

fn respond_add(ticket: Ticket, error: ErrorCode, message: Option<&'static str>) -> Output {
    let response = AddVoterResponse { error, message: message.map(Str::from_static) };
    Output::Respond { ticket, response: Ok(Response::AddVoter(response)) }
}

fn respond_remove(ticket: Ticket, error: ErrorCode, message: Option<&'static str>) -> Output {
    let response = RemoveVoterResponse { error, message: message.map(Str::from_static) };
    Output::Respond { ticket, response: Ok(Response::RemoveVoter(response)) }
}
