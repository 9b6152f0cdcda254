//! Handles the leader and epoch that any message reports.
//!
//! Apache Kafka stops when it sees two leaders for one epoch. Vltava keeps its state, raises an alarm and backs off
//! from the peer, so that one faulty peer cannot take down the quorum. Its own messages never stop an Apache Kafka
//! node: they name only the leader of the epoch, and only together with its address.

use state_machine::Now;
use types::{ErrorCode, LeaderEpoch, NodeId};

use crate::endpoints::Endpoints;
use crate::io::{Alarm, Output};
use crate::message::{Address, LeaderHint};
use crate::quorum::Quorum;
use crate::replica::ReplicaKey;
use crate::role::{Role, RoleName};

/// The result of the handling that is common to all responses.
pub(crate) enum Handling {
    /// The response is fully handled. False means no progress, which starts the retry backoff.
    Done(bool),
    /// The current role must handle the response.
    ForRole,
}

/// The effect of a reported leader and epoch.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum LeaderReport {
    /// The report caused a transition.
    Learned,
    /// The report is stale or already known.
    Known,
    /// The report conflicts with the local state.
    Conflict,
}

impl Quorum {
    /// The leader and epoch to return for a request that arrived on `listener`.
    /// The leader is named only if it has an address on that listener.
    pub(crate) fn leader_hint(&self, listener: &str) -> LeaderHint {
        let endpoint = self.leader_endpoints.of(listener);
        let address = endpoint.map(|endpoint| Address { host: endpoint.host.clone(), port: endpoint.port });
        let leader_id = self.election.leader_id.filter(|_| address.is_some());
        LeaderHint { epoch: self.election.epoch, leader_id, address }
    }

    /// The endpoints of the leader in `hint`. They come from the hint if it has an address, and otherwise from the
    /// voter set.
    fn hinted_endpoints(&self, hint: &LeaderHint) -> Endpoints {
        match (&hint.address, hint.leader_id) {
            (Some(address), Some(_)) => Endpoints::single(&self.options.listener, &address.host, address.port),
            (_, Some(leader_id)) => self.membership.voters().endpoints(leader_id),
            (_, None) => Endpoints::default(),
        }
    }

    /// Handles the leader and epoch in a response, and the errors that are common to all responses.
    pub(crate) fn handle_common_response(
        &mut self,
        now: Now,
        from: NodeId,
        error: ErrorCode,
        hint: &LeaderHint,
        out: &mut Vec<Output>,
    ) -> Handling {
        // The peer is in an older epoch, so its response is of no use until it has caught up.
        if hint.epoch < self.election.epoch || error == ErrorCode::UnknownLeaderEpoch {
            return Handling::Done(false);
        }

        let same_epoch = hint.epoch == self.election.epoch;
        let is_not_leader_error = matches!(error, ErrorCode::FencedLeaderEpoch | ErrorCode::NotLeaderOrFollower);
        let endpoints = self.hinted_endpoints(hint);
        // A follower that restarts takes its leader's address from its log, which may be far behind. Only the leader
        // responds without an error, so if it does that as a bootstrap server, it also says where it is now.
        let listener = &self.options.listener;
        let is_leader_itself = from < 0 && error.is_none() && same_epoch && hint.leader_id == self.election.leader_id;
        let has_moved = hint.address.is_some() && endpoints.of(listener) != self.leader_endpoints.of(listener);
        if is_leader_itself && has_moved && self.role.name() == RoleName::Follower {
            self.leader_endpoints = endpoints.clone();
        }
        let report = self.on_leader_report(now, from, hint.leader_id, hint.epoch, endpoints, out);
        match (report, error) {
            (LeaderReport::Conflict, _) => Handling::Done(false),
            // An observer finds its leader and the first records in one response, so the follower role still handles
            // it.
            (LeaderReport::Learned, ErrorCode::None) if same_epoch && self.role.name() == RoleName::Follower => {
                Handling::ForRole
            }
            (LeaderReport::Learned, _) => Handling::Done(true),
            // The peer is not the leader, and has named no new one.
            (LeaderReport::Known, _) if is_not_leader_error => Handling::Done(false),
            // The peer is unreachable, or is not the voter that the request was addressed to.
            (LeaderReport::Known, ErrorCode::BrokerNotAvailable | ErrorCode::InvalidVoterKey) => Handling::Done(false),
            // `unexpected` raises an alarm for the operator and returns false.
            (LeaderReport::Known, ErrorCode::InvalidRequest) => Handling::Done(self.unexpected(from, error, out)),
            (LeaderReport::Known, _) => Handling::ForRole,
        }
    }

    /// Handles a report that `leader_id` leads `epoch`. `None` means that the leader is unknown.
    /// `from` is the reporting peer, and `endpoints` are the leader's, as far as they are known.
    pub(crate) fn on_leader_report(
        &mut self,
        now: Now,
        from: NodeId,
        leader_id: Option<NodeId>,
        epoch: LeaderEpoch,
        endpoints: Endpoints,
        out: &mut Vec<Output>,
    ) -> LeaderReport {
        let known = self.election.leader_id;
        let same_epoch = epoch == self.election.epoch;
        if epoch < self.election.epoch {
            return LeaderReport::Known;
        }

        let Some(named) = leader_id else {
            if same_epoch {
                return LeaderReport::Known;
            }
            // A newer epoch has begun without a known leader. An unattached replica follows no leader.
            self.become_unattached(now, epoch, None, out);
            return LeaderReport::Learned;
        };

        let is_local = named == self.options.local.id;
        if is_local && same_epoch && known == Some(named) {
            // This replica is the leader, or has resigned.
            return LeaderReport::Known;
        }
        // The named leader must belong to another quorum with the same cluster id.
        if !is_local && self.has_committed_alone() {
            out.push(Output::Alarm(Alarm::ForeignLeader { leader_id: named, epoch }));
            return LeaderReport::Conflict;
        }

        // Either the peer names this replica for an epoch that it has not won, or the epoch has two leaders.
        if is_local || (same_epoch && known.is_some_and(|known| known != named)) {
            out.push(Output::Alarm(Alarm::InconsistentLeader { from, named, epoch, known }));
            return LeaderReport::Conflict;
        }

        // `options.listener` is the listener on which this node contacts the others.
        let reachable = endpoints.of(&self.options.listener).is_some();
        // A report of the known leader still counts if it has more of its listeners, because a response names only one
        // address.
        let adds_endpoints = reachable && endpoints.len() > self.leader_endpoints.len();
        if same_epoch && known.is_some() && !adds_endpoints {
            return LeaderReport::Known;
        }
        if reachable {
            self.follow(now, epoch, named, endpoints, out);
        } else {
            // Record the leader, so that no vote is granted in this epoch, and discover its address from other nodes.
            self.become_unattached(now, epoch, Some(named), out);
        }
        LeaderReport::Learned
    }

    /// Returns true if this replica is the only voter and has committed the last epoch of its log on its own.
    ///
    /// In that case no other node of its quorum can lead this or a later epoch: a voter from an earlier voter set needs
    /// this replica's vote, which `supports` rejects. Any other leader must belong to a different quorum with the same
    /// cluster id. Its log has different records at the same offsets and epochs, so fetching from it would merge two
    /// unrelated logs.
    pub(crate) fn has_committed_alone(&self) -> bool {
        self.sole_voter_epoch == Some(self.log.last_epoch()) && self.membership.voters().is_only(&self.options.local)
    }

    /// Returns true if this replica is the only voter, and a request with an older epoch is addressed to a different
    /// directory id of this node.
    ///
    /// In that case this node was reformatted as a standalone quorum. The response must not include its epoch and
    /// leader, because they would depose the leader of the sender's quorum.
    pub(crate) fn is_from_foreign_quorum(&self, voter: &Option<ReplicaKey>, epoch: LeaderEpoch) -> bool {
        epoch < self.election.epoch && !self.is_addressed_to_local(voter) && self.has_committed_alone()
    }

    /// Becomes a follower. If this replica already follows that leader, only updates the leader's endpoints.
    fn follow(&mut self, now: Now, epoch: LeaderEpoch, leader_id: NodeId, endpoints: Endpoints, out: &mut Vec<Output>) {
        if matches!(self.role, Role::Follower(_)) && epoch == self.election.epoch {
            self.leader_endpoints = endpoints;
        } else {
            self.become_follower(now, epoch, leader_id, endpoints, out);
        }
    }
}
