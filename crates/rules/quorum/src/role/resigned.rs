//! Resigned: was the leader of this epoch until it resigned or restarted.
//!
//! It sends EndQuorumEpoch to the voters, listing the most up-to-date successor first. It grants pre-votes but no votes
//! in this epoch. After an election timeout it becomes unattached in the next epoch, so that it is no longer reported
//! as the leader.

use std::collections::BTreeSet;
use std::time::Duration;

use state_machine::Now;
use types::{ErrorCode, NodeId};

use crate::failover::RANK_STEP_MS;
use crate::io::Output;
use crate::leadership::{Handling, LeaderReport};
use crate::message::{EndQuorumEpochRequest, EndQuorumEpochResponse, Request, Response};
use crate::quorum::Quorum;
use crate::replica::ReplicaKey;
use crate::role::Role;

/// The state of a resigned leader.
#[derive(Clone, Debug)]
pub(crate) struct Resigned {
    /// When the replica becomes unattached in the next epoch.
    pub(crate) election_deadline: Duration,
    /// The voters that have not acknowledged EndQuorumEpoch.
    pub(crate) unacknowledged: BTreeSet<NodeId>,
    /// The other voters, by descending log end offset.
    pub(crate) preferred: Vec<ReplicaKey>,
}

impl Quorum {
    /// Moves to the next epoch after the election timeout, and until then repeats EndQuorumEpoch to the voters that
    /// have not acknowledged it.
    pub(crate) fn poll_resigned(&mut self, now: Now, out: &mut Vec<Output>) {
        let Role::Resigned(resigned) = &self.role else { return };
        // Stay in this role during shutdown: the other voters may need this replica's pre-vote.
        if resigned.election_deadline <= now.monotonic
            && !self.shutting_down
            && let Some(epoch) = self.election.epoch.checked_add(1)
        {
            let leader_id = None;
            self.become_unattached(now, epoch, leader_id, out);
            return;
        }

        for id in resigned.unacknowledged.clone() {
            if let Some(to) = self.voter_destination(id) {
                // `send` skips a voter that has a request in flight or a retry backoff.
                self.send(now, to, Quorum::end_epoch_request, out);
            }
        }
    }

    fn end_epoch_request(&self) -> Request {
        let preferred_candidates = match &self.role {
            Role::Resigned(resigned) => resigned.preferred.clone(),
            _ => Vec::new(),
        };
        Request::EndQuorumEpoch(EndQuorumEpochRequest {
            cluster_id: Some(self.options.cluster_id.clone()),
            leader_id: self.options.local.id,
            epoch: self.election.epoch,
            preferred_candidates,
            endpoints: self.options.endpoints.clone(),
        })
    }

    /// Handles an EndQuorumEpoch response. Returns false if it brought no progress, which starts the retry backoff.
    pub(crate) fn on_end_epoch_response(
        &mut self,
        now: Now,
        from: NodeId,
        response: &EndQuorumEpochResponse,
        out: &mut Vec<Output>,
    ) -> bool {
        // The common handling adopts a newer epoch, and deals with the errors that any request can get. `unexpected`
        // raises an alarm for the operator and returns false.
        match self.handle_common_response(now, from, response.error, &response.leader, out) {
            Handling::Done(made_progress) => return made_progress,
            Handling::ForRole if response.error.is_none() => {}
            Handling::ForRole => return self.unexpected(from, response.error, out),
        }
        if let Role::Resigned(resigned) = &mut self.role {
            resigned.unacknowledged.remove(&from);
        }
        true
    }

    /// Handles the EndQuorumEpoch request with which a leader resigns. A voter then starts an election, after a delay
    /// that depends on its rank among the preferred successors.
    ///
    /// The response names the known leader, with its address on `listener`, where the request has arrived. `Err`
    /// rejects the request with only an error code.
    pub(crate) fn on_end_epoch(
        &mut self,
        now: Now,
        listener: &str,
        request: EndQuorumEpochRequest,
        out: &mut Vec<Output>,
    ) -> Result<Response, ErrorCode> {
        if !self.is_this_cluster(&request.cluster_id) {
            return Err(ErrorCode::InconsistentClusterId);
        }

        let respond = |quorum: &Quorum, error| {
            Ok(Response::EndQuorumEpoch(EndQuorumEpochResponse { error, leader: quorum.leader_hint(listener) }))
        };

        if request.epoch < self.election.epoch {
            return respond(self, ErrorCode::FencedLeaderEpoch);
        }
        if request.leader_id < 0 {
            return Err(ErrorCode::InvalidRequest);
        }

        // Version 0 of the request has no endpoints.
        let endpoints = if request.endpoints.is_empty() {
            self.membership.voters().endpoints(request.leader_id)
        } else {
            request.endpoints
        };

        // This replica may not know the epoch or its leader yet, so it adopts them first. The sender reports itself, so
        // its id is passed as both the reporter and the leader. The report conflicts if the epoch has another leader,
        // or if the sender cannot lead this quorum.
        let leader_id = Some(request.leader_id);
        let report = self.on_leader_report(now, request.leader_id, leader_id, request.epoch, endpoints, out);
        if report == LeaderReport::Conflict {
            return Err(ErrorCode::InvalidRequest);
        }

        // A replica does not stand as its own successor.
        if request.leader_id != self.options.local.id {
            let wait_ms = self.succession_wait_ms(request.leader_id, &request.preferred_candidates);
            self.on_leader_resigned(now, request.leader_id, wait_ms);
        }
        respond(self, ErrorCode::None)
    }

    /// How long this voter waits before its pre-vote. The first successor does not wait, so that the most advanced
    /// voter is elected at the first attempt. Voters that the leader did not list come last, in the order of their ids.
    fn succession_wait_ms(&self, leader_id: NodeId, successors: &[ReplicaKey]) -> i64 {
        // `failover_rank` is the number of voters with a lower id than this one, without the leader.
        let rank = match successors.iter().position(|key| key.matches(&self.options.local)) {
            Some(position) => position as i64,
            None => successors.len() as i64 + self.failover_rank(leader_id),
        };
        // The delay between two ranks exceeds a typical fsync, which avoids split votes.
        rank.saturating_mul(RANK_STEP_MS).min(self.options.election_backoff_max_ms.max(0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::endpoints::Endpoints;
    use crate::log_view::RecoveredLog;
    use crate::options::QuorumOptions;
    use types::Uuid;

    #[test]
    fn earlier_successors_wait_less() {
        let key = |id| ReplicaKey::new(id, Uuid::from_random([id as u8; 16]));
        let endpoints = Endpoints::single("CONTROLLER", "localhost", 9093);
        let options = QuorumOptions::new("cluster", key(1), "CONTROLLER", endpoints);
        let formatted = RecoveredLog { identity: Some(crate::LogIdentity::default()), ..RecoveredLog::default() };
        let quorum = Quorum::start(options, None, &formatted, Now::default(), &mut Vec::new());
        let wait = |ids: &[NodeId]| quorum.succession_wait_ms(0, &ids.iter().map(|&id| key(id)).collect::<Vec<_>>());
        assert_eq!(wait(&[1, 2, 3]), 0);
        assert_eq!(wait(&[2, 1, 3]), 20);
        assert_eq!(wait(&[2, 3, 1]), 40);
        assert_eq!(wait(&[2, 3]), 40);
        assert_eq!(wait(&[]), 0);
        let many: Vec<NodeId> = (2..200).chain([1]).collect();
        assert_eq!(wait(&many), 1_000);
    }
}
