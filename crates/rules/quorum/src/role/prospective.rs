//! Prospective: requests pre-votes before it disrupts the quorum with a higher epoch (KIP-996).
//!
//! With a majority it becomes a candidate. Otherwise it follows the known leader again or becomes unattached. This role
//! never raises the epoch. It can still grant one vote per epoch to another replica.

use std::cmp::Reverse;
use std::time::Duration;

use state_machine::Now;
use types::NodeId;

use crate::io::Output;
use crate::leadership::Handling;
use crate::message::{Request, VoteRequest, VoteResponse};
use crate::quorum::Quorum;
use crate::replica::ReplicaKey;
use crate::role::Role;
use crate::votes::Votes;

/// The state of a prospective replica.
#[derive(Clone, Debug)]
pub(crate) struct Prospective {
    pub(crate) votes: Votes,
    /// When the pre-vote round times out.
    pub(crate) election_deadline: Duration,
    /// Whether this replica has stopped its round in favour of a better candidate.
    pub(crate) yielded: bool,
}

impl Quorum {
    /// Ends the round after its timeout, and otherwise requests the missing pre-votes.
    /// During a shutdown the round does not time out.
    pub(crate) fn poll_prospective(&mut self, now: Now, out: &mut Vec<Output>) {
        let Role::Prospective(prospective) = &self.role else { return };
        if prospective.election_deadline <= now.monotonic && !self.shutting_down {
            // During a failover, the short period after the leader was reported as lost or has resigned, the next round
            // starts at once instead of returning to that leader.
            if self.is_failing_over(now) {
                self.become_prospective(now, out);
            } else {
                self.abandon_pre_vote(now, out);
            }
            return;
        }
        if !prospective.yielded {
            let pre_vote = true;
            self.request_votes(now, pre_vote, out);
        }
    }

    /// Handles a concurrent pre-vote during a failover, when both rounds could succeed. To avoid a split vote, this
    /// replica stops its round if the other has the longer log, or an equal log and the lower id.
    pub(crate) fn yield_to_better_candidate(&mut self, now: Now, request: &VoteRequest) {
        let own = (self.log.last_epoch(), self.log.end_offset(), Reverse(self.options.local.id));
        let is_better = (request.last_epoch, request.end_offset, Reverse(request.candidate.id)) > own;
        if is_better
            && self.is_failing_over(now)
            && let Role::Prospective(prospective) = &mut self.role
        {
            prospective.yielded = true;
            // Forget the requests in flight, so that their responses cannot win this round.
            self.connections.reset_all();
        }
    }

    /// Follows the known leader again if its endpoints are known. Otherwise becomes unattached.
    fn abandon_pre_vote(&mut self, now: Now, out: &mut Vec<Output>) {
        let epoch = self.election.epoch;
        match self.election.leader_id {
            Some(leader_id) if !self.leader_endpoints.is_empty() => {
                let endpoints = self.leader_endpoints.clone();
                self.become_follower(now, epoch, leader_id, endpoints, out);
            }
            leader_id => self.become_unattached(now, epoch, leader_id, out),
        }
    }

    /// Sends Vote to each voter that has not responded yet, unless the round is already lost.
    pub(crate) fn request_votes(&mut self, now: Now, pre_vote: bool, out: &mut Vec<Output>) {
        let votes = match &self.role {
            Role::Prospective(prospective) => &prospective.votes,
            Role::Candidate(candidate) => &candidate.votes,
            Role::Unattached(_) | Role::Leader(_) | Role::Follower(_) | Role::Resigned(_) => return,
        };
        if votes.is_lost() {
            return;
        }
        for voter in votes.unrecorded() {
            // A voter has no destination if it lacks an endpoint on the listener that this replica sends requests to.
            if let Some(to) = self.voter_destination(voter.id) {
                // A voter with a request in flight or in its retry backoff is skipped until a later poll.
                self.send(now, to, |quorum| quorum.vote_request(voter, pre_vote), out);
            }
        }
    }

    fn vote_request(&self, voter: ReplicaKey, pre_vote: bool) -> Request {
        Request::Vote(VoteRequest {
            cluster_id: Some(self.options.cluster_id.clone()),
            voter: Some(voter),
            candidate: self.options.local,
            epoch: self.election.epoch,
            last_epoch: self.log.last_epoch(),
            end_offset: self.log.end_offset(),
            pre_vote,
        })
    }

    /// Handles a Vote response of the current round, for a prospective replica's pre-vote or a candidate's vote.
    /// Responses of earlier rounds were already dropped. Returns false if it brought no progress, which starts the
    /// retry backoff for that voter.
    pub(crate) fn on_vote_response(
        &mut self,
        now: Now,
        from: NodeId,
        response: &VoteResponse,
        out: &mut Vec<Output>,
    ) -> bool {
        // The common handling adopts the response's leader and epoch, and deals with the errors that any request can
        // get. `ForRole` means that it leaves the response to this function. `unexpected` raises an alarm for the
        // operator and returns false.
        match self.handle_common_response(now, from, response.error, &response.leader, out) {
            Handling::Done(made_progress) => return made_progress,
            Handling::ForRole if response.error.is_none() => {}
            Handling::ForRole => return self.unexpected(from, response.error, out),
        }
        // In a failover, the short period after the leader was reported as lost or has resigned, a rejection is not
        // recorded, because the voter may not have noticed the loss yet.
        if !response.granted && matches!(self.role, Role::Prospective(_)) && self.is_failing_over(now) {
            return self.on_failover_rejection(now, from, out);
        }

        match &mut self.role {
            Role::Prospective(prospective) => {
                prospective.votes.record(from, response.granted);
                if prospective.votes.is_won() {
                    self.become_candidate(now, out);
                } else if prospective.votes.is_lost() {
                    self.abandon_pre_vote(now, out);
                }
            }
            Role::Candidate(candidate) => {
                // Unlike a prospective replica, a candidate that has lost keeps its role until the election timeout, so
                // that two candidates do not keep disrupting each other.
                candidate.votes.record(from, response.granted);
                self.lead_if_elected(now, out);
            }
            Role::Unattached(_) | Role::Leader(_) | Role::Follower(_) | Role::Resigned(_) => {}
        }
        true
    }

    /// Handles a rejected pre-vote during a failover. A rejection by the leader that was reported as lost shows that it
    /// is alive: the failover ends, and this returns true. For any other voter it returns false, so that the request is
    /// retried after the retry backoff.
    fn on_failover_rejection(&mut self, now: Now, from: NodeId, out: &mut Vec<Output>) -> bool {
        let leader_is_alive = self.suspects(from);
        if leader_is_alive {
            self.end_failover();
            self.abandon_pre_vote(now, out);
        }
        leader_is_alive
    }

    /// Skips the pre-vote because a voter does not support it.
    /// Returns true if no retry backoff may delay the Vote request.
    pub(crate) fn campaign_without_pre_vote(&mut self, now: Now, out: &mut Vec<Output>) -> bool {
        // No leader announces itself to a removed voter, which would therefore raise the epoch again and again.
        if !self.is_voter() {
            return false;
        }
        if matches!(self.role, Role::Prospective(_)) {
            self.become_candidate(now, out);
        }
        true
    }
}
