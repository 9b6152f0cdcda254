//! Candidate: has voted for itself in a new epoch and requests votes from the other voters.
//!
//! With a majority it becomes the leader. Otherwise it waits for its election timeout, even if the election is already
//! lost, and becomes prospective. This file also handles incoming Vote requests.

use std::time::Duration;

use state_machine::Now;
use types::ErrorCode;

use crate::io::Output;
use crate::message::{Response, VoteRequest, VoteResponse};
use crate::quorum::Quorum;
use crate::replica::ReplicaKey;
use crate::role::Role;
use crate::votes::Votes;

/// The state of a candidate.
#[derive(Clone, Debug)]
pub(crate) struct Candidate {
    pub(crate) votes: Votes,
    /// When the candidate becomes prospective again.
    pub(crate) election_deadline: Duration,
}

impl Quorum {
    /// Starts a new pre-vote round after the election timeout, and otherwise requests the missing votes.
    pub(crate) fn poll_candidate(&mut self, now: Now, out: &mut Vec<Output>) {
        let Role::Candidate(candidate) = &self.role else { return };
        // No new round starts during a shutdown, or while a downloaded snapshot is replacing the log.
        if candidate.election_deadline <= now.monotonic && !self.shutting_down && self.installing.is_none() {
            self.become_prospective(now, out);
            return;
        }
        let pre_vote = false;
        self.request_votes(now, pre_vote, out);
    }

    /// Handles a Vote request. The response names the leader's address on `listener`, on which the request arrived. An
    /// `Err` is a top-level error, which does not reveal this replica's epoch and leader.
    pub(crate) fn on_vote(
        &mut self,
        now: Now,
        listener: &str,
        request: &VoteRequest,
        out: &mut Vec<Output>,
    ) -> Result<Response, ErrorCode> {
        if !self.is_this_cluster(&request.cluster_id) {
            return Err(ErrorCode::InconsistentClusterId);
        }

        // A candidate has no records of its new epoch. A prospective replica may have records of its current one.
        let has_invalid_epoch =
            if request.pre_vote { request.last_epoch > request.epoch } else { request.last_epoch >= request.epoch };
        // `request.voter` is the intended recipient. If that is another directory id of this node, which is now a sole
        // voter in a higher epoch, this node was reformatted as a quorum of its own. Its epoch must not reach the
        // sender, where it would depose the leader.
        let is_foreign = self.is_from_foreign_quorum(&request.voter, request.epoch);
        if request.end_offset < 0 || request.last_epoch < 0 || has_invalid_epoch || is_foreign {
            return Err(ErrorCode::InvalidRequest);
        }

        // The last argument says whether the vote is granted.
        let respond = |quorum: &Quorum, error, granted| {
            Ok(Response::Vote(VoteResponse { error, leader: quorum.leader_hint(listener), granted }))
        };

        if request.epoch < self.election.epoch {
            return respond(self, ErrorCode::FencedLeaderEpoch, false);
        }
        if request.candidate.id < 0 || request.candidate.id == self.options.local.id {
            return Err(ErrorCode::InvalidRequest);
        }
        // Any higher epoch is adopted, even if the vote is then rejected. Its leader is not known yet.
        if request.epoch > self.election.epoch {
            self.become_unattached(now, request.epoch, None, out);
        }

        // This can change the directory id, so it precedes the comparison.
        if request.end_offset > 0 && self.is_listed_with_directory() {
            self.learn_of_records();
        }
        if !self.is_addressed_to_local(&request.voter) {
            return respond(self, ErrorCode::InvalidVoterKey, false);
        }

        // `supports` applies the rules of `eligibility.rs`. The comparison is Raft's rule that the candidate's log must
        // be at least as recent.
        let own_end = (self.log.last_epoch(), self.log.end_offset());
        let up_to_date = self.supports(request) && (request.last_epoch, request.end_offset) >= own_end;
        // `grants` also allows only one vote per epoch, and no pre-vote while this replica has a working leader.
        let granted = self.role.grants(&self.election, &request.candidate, up_to_date, request.pre_vote);
        // A pre-vote binds nothing, and a repeated vote is already persisted.
        if granted && !request.pre_vote && self.election.voted.is_none() {
            self.vote_for(now, request.candidate, out);
            if request.end_offset == 0 {
                self.eligibility.voted_for_empty_log();
            }
        }

        // If this replica is requesting pre-votes too after the loss of a leader, it stops its round for a candidate
        // with a longer log, or an equal log and a lower id. That avoids a split vote.
        if granted && request.pre_vote {
            self.yield_to_better_candidate(now, request);
        }
        respond(self, ErrorCode::None, granted)
    }

    /// Persists the vote before the response is sent, and restarts the election timer to give the candidate time to
    /// win.
    fn vote_for(&mut self, now: Now, candidate: ReplicaKey, out: &mut Vec<Output>) {
        self.election.voted = Some(candidate);
        self.persist(out);
        let deadline = self.election_deadline(now);
        match &mut self.role {
            Role::Unattached(unattached) => {
                // A replica that starts no elections has no timer.
                if let Some(running) = &mut unattached.election_deadline {
                    *running = deadline;
                }
            }
            Role::Prospective(prospective) => prospective.election_deadline = deadline,
            // These roles grant no binding votes.
            Role::Candidate(_) | Role::Leader(_) | Role::Follower(_) | Role::Resigned(_) => {}
        }
    }

    /// Returns true if the request is addressed to this replica, and not to an earlier one with the same address or
    /// node id.
    pub(crate) fn is_addressed_to_local(&self, voter: &Option<ReplicaKey>) -> bool {
        voter.is_none_or(|voter| voter.matches(&self.options.local))
    }
}
