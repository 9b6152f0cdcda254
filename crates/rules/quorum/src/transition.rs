//! Role transitions. Each one persists the election state, leaves the old role and enters the new one.
//!
//! Within an epoch a replica never votes again and the leader never changes. Both are reset when the epoch increases.

use std::time::Duration;

use state_machine::Now;
use types::{LeaderEpoch, NodeId};

use crate::control::{ControlRecord, LeaderChange};
use crate::eligibility::Completeness;
use crate::endpoints::Endpoints;
use crate::io::{Alarm, Output};
use crate::quorum::{Election, Quorum};
use crate::replica::ReplicaKey;
use crate::role::{Candidate, Follower, Leader, Prospective, Resigned, Role};
use crate::votes::Votes;

impl Quorum {
    /// Persists the election state, drops the in-flight requests and replaces the role.
    fn enter(&mut self, role: Role, out: &mut Vec<Output>) {
        self.persist(out);
        // Responses to the old role's requests must not reach the new role.
        self.connections.reset_all();
        // `poll` detects a change of the role by this counter.
        self.transitions += 1;
        match std::mem::replace(&mut self.role, role) {
            Role::Leader(leader) => self.leave_leadership(*leader, out),
            Role::Follower(follower) => {
                // The driver, which does the I/O, deletes the partly downloaded file.
                if let Some(download) = follower.download {
                    out.push(Output::AbandonSnapshot(download.id));
                }
            }
            Role::Unattached(_) | Role::Prospective(_) | Role::Candidate(_) | Role::Resigned(_) => {}
        }
    }

    /// Becomes unattached: the leader of a higher epoch is unknown or unreachable, or an election was lost.
    pub(crate) fn become_unattached(
        &mut self,
        now: Now,
        epoch: LeaderEpoch,
        leader_id: Option<NodeId>,
        out: &mut Vec<Output>,
    ) {
        assert!(epoch >= self.election.epoch, "the epoch must not decrease");
        // A replica that starts no election needs no deadline.
        let deadline = if self.starts_elections() { Some(self.remaining_deadline(now)) } else { None };
        let voted = if epoch == self.election.epoch { self.election.voted } else { None };
        self.election = Election { epoch, leader_id, voted };
        self.leader_endpoints = Endpoints::default();
        self.enter(Role::unattached(deadline), out);
    }

    /// Keeps a running election timer, so that a peer cannot postpone this replica's election by raising the epoch.
    fn remaining_deadline(&mut self, now: Now) -> Duration {
        let running = match &self.role {
            // No leader announces itself to a removed voter. It needs a pause between its rounds, to ask the bootstrap
            // servers.
            Role::Prospective(_) if !self.is_voter() => None,
            Role::Unattached(unattached) => unattached.election_deadline,
            Role::Prospective(prospective) if !prospective.votes.is_lost() => Some(prospective.election_deadline),
            Role::Candidate(candidate) => Some(candidate.election_deadline),
            Role::Resigned(resigned) => Some(resigned.election_deadline),
            // These have no timer to keep, so a new one starts. A lost pre-vote round counts as finished.
            Role::Prospective(_) | Role::Follower(_) | Role::Leader(_) => None,
        };
        running.unwrap_or_else(|| self.election_deadline(now))
    }

    /// Follows the leader of the current or a higher epoch.
    pub(crate) fn become_follower(
        &mut self,
        now: Now,
        epoch: LeaderEpoch,
        leader_id: NodeId,
        endpoints: Endpoints,
        out: &mut Vec<Output>,
    ) {
        assert!(epoch >= self.election.epoch, "the epoch must not decrease");
        assert_ne!(leader_id, self.options.local.id, "a replica cannot follow itself");
        let voted = if epoch == self.election.epoch { self.election.voted } else { None };
        self.election = Election { epoch, leader_id: Some(leader_id), voted };
        self.leader_endpoints = endpoints;
        // A failover shortens the timers after the loss of a leader. A leader of a later epoch ends it.
        self.end_failover_before(epoch);
        let role = self.follower_role(now);
        self.enter(role, out);
    }

    /// Starts a pre-vote round, without changing the epoch or the vote.
    pub(crate) fn become_prospective(&mut self, now: Now, out: &mut Vec<Output>) {
        // No election starts while a downloaded snapshot is replacing the log.
        if !self.starts_elections() || self.installing.is_some() {
            return;
        }
        let votes = self.new_votes();
        // A sole voter has won with its own vote.
        let won = votes.is_won();
        // During a failover each further round gets a longer timeout, so the round is counted first.
        self.count_failover_round();
        let election_deadline = self.election_deadline(now);
        // `yielded` is set later if this replica stops its round in favour of a better candidate.
        self.enter(Role::Prospective(Prospective { votes, election_deadline, yielded: false }), out);
        if won {
            self.become_candidate(now, out);
        }
    }

    /// Votes for itself in the next epoch.
    pub(crate) fn become_candidate(&mut self, now: Now, out: &mut Vec<Output>) {
        // At the maximum epoch no election is possible. The alarm reports that to the operator.
        let Some(epoch) = self.election.epoch.checked_add(1) else {
            out.push(Output::Alarm(Alarm::EpochsExhausted(self.election.epoch)));
            let leader_id = self.election.leader_id;
            self.become_unattached(now, self.election.epoch, leader_id, out);
            return;
        };
        self.election = Election { epoch, leader_id: None, voted: Some(self.options.local) };
        self.leader_endpoints = Endpoints::default();
        let role = self.candidate_role(now);
        self.enter(role, out);
        self.lead_if_elected(now, out);
    }

    /// Becomes the leader if this candidate has won the election.
    pub(crate) fn lead_if_elected(&mut self, now: Now, out: &mut Vec<Output>) {
        let Role::Candidate(candidate) = &self.role else { return };
        // `abstention` is a reason not to lead, such as an unwritable log or a peer with committed records that this
        // log lacks. It can arise while the votes are being collected.
        if !candidate.votes.is_won() || self.installing.is_some() || self.abstention().is_some() {
            return;
        }
        let granting_voters = candidate.votes.granting();
        self.become_leader(now, granting_voters, out);
    }

    /// Starts the epoch as its leader, and appends the LeaderChange record that lists the `granting_voters`. `out`
    /// collects the actions for the driver, which does the I/O.
    fn become_leader(&mut self, now: Now, granting_voters: Vec<NodeId>, out: &mut Vec<Output>) {
        let local = self.options.local.id;
        // The vote need not be kept, because no vote is granted in an epoch whose leader is known.
        self.election = Election { leader_id: Some(local), voted: None, ..self.election };
        self.leader_endpoints = self.options.endpoints.clone();
        // A failover is the time after the loss of a leader, in which the timers are shorter.
        self.end_failover();
        // A replica that may have lost records, for example with its disk, is restricted in elections. The leader's log
        // is complete by definition, so those restrictions end.
        self.eligibility.completeness = Completeness::Complete;

        let epoch_start_offset = self.log.end_offset();
        let leader = Leader::new(now, &self.options, &self.membership, self.election.epoch, epoch_start_offset);
        self.enter(Role::Leader(Box::new(leader)), out);

        let voters = self.membership.voters().ids().collect();
        let change = LeaderChange { leader_id: local, voters, granting_voters };
        let mut records = vec![ControlRecord::LeaderChange(change)];
        records.extend(self.voters_of_new_epoch());
        self.append_control(records, out);

        // The controller becomes active only after the record at `epoch_start_offset` is committed.
        out.push(Output::BecameLeader { epoch: self.election.epoch, epoch_start_offset });
        // The leader counts toward the high watermark only with the part of its log that is fsynced. This initializes
        // that offset.
        self.leader_log_is_durable(out);
    }

    /// With kraft.version 1, a new leader writes the voter set if only the bootstrap checkpoint has it, or if its own
    /// entry is out of date.
    /// The bootstrap checkpoint is the snapshot that formatting writes. It is not replicated, and its offset is -1.
    fn voters_of_new_epoch(&self) -> Vec<ControlRecord> {
        let voters = self.membership.voters();
        let local = self.options.local_voter();
        let only_in_checkpoint = self.membership.voters_offset().is_none_or(|offset| offset < 0);
        if !self.membership.is_dynamic() || !(only_in_checkpoint || voters.needs_update(&local)) {
            return Vec::new();
        }
        match voters.updated(local) {
            Some(voters) => {
                vec![ControlRecord::KRaftVersion(self.membership.kraft_version()), ControlRecord::Voters(voters)]
            }
            // The voter set does not contain this replica.
            None => Vec::new(),
        }
    }

    /// Resigns and keeps the epoch. The voters are notified, and elect a successor in a higher epoch.
    /// `preferred` has the preferred successors: the other voters, by descending log end offset.
    pub(crate) fn become_resigned(&mut self, now: Now, preferred: Vec<ReplicaKey>, out: &mut Vec<Output>) {
        let role = self.resigned_role(now, preferred);
        self.enter(role, out);
    }

    pub(crate) fn unattached_role(&mut self, now: Now) -> Role {
        let deadline = if self.starts_elections() { Some(self.election_deadline(now)) } else { None };
        Role::unattached(deadline)
    }

    /// The tally for a new round, with this replica's own vote if it is a voter.
    fn new_votes(&self) -> Votes {
        let votes = Votes::new(self.membership.voters(), self.options.local.id);
        // A replica that must not lead cannot win its round.
        if self.abstention().is_some() {
            votes.unwinnable()
        } else if self.needs_all_votes() {
            votes.unanimous()
        } else {
            votes
        }
    }

    /// Any voter with records rejects an empty candidate, so voters that lost their disks then cannot start a new log.
    pub(crate) fn needs_all_votes(&self) -> bool {
        self.log_end_offset() == 0 && self.options.unanimous_bootstrap
    }

    pub(crate) fn candidate_role(&mut self, now: Now) -> Role {
        let votes = self.new_votes();
        Role::Candidate(Candidate { votes, election_deadline: self.election_deadline(now) })
    }

    /// A follower that has had no response yet. At `update_deadline` it checks whether its own entry in the voter set
    /// is current. With kraft.version 0, `leader_is_updated` says that the leader knows its listeners and versions.
    pub(crate) fn follower_role(&self, now: Now) -> Role {
        Role::Follower(Follower {
            fetch_deadline: self.deadline_to_stand(now, self.options.fetch_timeout_ms),
            update_deadline: now.after_ms(self.options.update_voter_ms()),
            has_fetched: false,
            has_caught_up: false,
            absent_voter: None,
            leader_is_updated: false,
            download: None,
        })
    }

    pub(crate) fn resigned_role(&mut self, now: Now, preferred: Vec<ReplicaKey>) -> Role {
        let local = self.options.local.id;
        // These voters have yet to acknowledge EndQuorumEpoch.
        let unacknowledged = self.membership.voters().ids().filter(|id| *id != local).collect();
        Role::Resigned(Resigned { election_deadline: self.election_deadline(now), unacknowledged, preferred })
    }
}
