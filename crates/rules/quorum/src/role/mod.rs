//! The six roles of a replica, with their state, timers and voting rules.

mod candidate;
mod follower;
mod leader;
mod prospective;
mod resigned;
mod unattached;

pub(crate) use candidate::Candidate;
pub(crate) use follower::Follower;
pub(crate) use leader::Leader;
pub(crate) use prospective::Prospective;
pub(crate) use resigned::Resigned;
pub(crate) use unattached::Unattached;

use std::fmt;
use std::time::Duration;

use crate::quorum::Election;
use crate::replica::ReplicaKey;

/// The name of a role.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RoleName {
    /// No reachable leader is known. The replica looks for one, and runs its election timer if it has one.
    Unattached,
    /// Requests pre-votes.
    Prospective,
    /// Requests votes in a new epoch.
    Candidate,
    /// Leads the current epoch.
    Leader,
    /// Fetches from the leader.
    Follower,
    /// Has resigned as leader of the current epoch.
    Resigned,
}

impl fmt::Display for RoleName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// A role and its state.
#[derive(Clone, Debug)]
pub(crate) enum Role {
    Unattached(Unattached),
    Prospective(Prospective),
    Candidate(Candidate),
    Leader(Box<Leader>),
    Follower(Follower),
    Resigned(Resigned),
}

impl Role {
    pub(crate) fn unattached(election_deadline: Option<Duration>) -> Role {
        Role::Unattached(Unattached { election_deadline })
    }

    pub(crate) fn name(&self) -> RoleName {
        match self {
            Role::Unattached(_) => RoleName::Unattached,
            Role::Prospective(_) => RoleName::Prospective,
            Role::Candidate(_) => RoleName::Candidate,
            Role::Leader(_) => RoleName::Leader,
            Role::Follower(_) => RoleName::Follower,
            Role::Resigned(_) => RoleName::Resigned,
        }
    }

    /// The timer deadlines of the role.
    /// A replica that starts no elections has no election or fetch deadline.
    pub(crate) fn timers(&self, starts_elections: bool) -> Vec<Duration> {
        match self {
            Role::Unattached(unattached) => {
                unattached.election_deadline.filter(|_| starts_elections).into_iter().collect()
            }
            Role::Prospective(prospective) => vec![prospective.election_deadline],
            Role::Candidate(candidate) => vec![candidate.election_deadline],
            Role::Leader(leader) => leader.timers(),
            // At `update_deadline`, a follower checks its own entry in the voter set.
            Role::Follower(follower) if starts_elections => vec![follower.fetch_deadline, follower.update_deadline],
            Role::Follower(follower) => vec![follower.update_deadline],
            Role::Resigned(resigned) => vec![resigned.election_deadline],
        }
    }

    /// Decides whether to grant a vote. `election` has this replica's vote and leader in the current epoch.
    /// `up_to_date` is true if the candidate's log is at least as recent as the local one.
    ///
    /// A pre-vote is not binding, and any replica without a working leader grants it. A vote is granted once per epoch,
    /// and never after the leader of the epoch is known.
    pub(crate) fn grants(&self, election: &Election, candidate: &ReplicaKey, up_to_date: bool, pre_vote: bool) -> bool {
        match self {
            Role::Unattached(_) | Role::Prospective(_) if pre_vote => up_to_date,
            Role::Unattached(_) | Role::Prospective(_) => match (election.voted, election.leader_id) {
                // A repeated request gets the same vote. `matches` compares the node ids, and the directory ids if the
                // vote has one. The canary is a deliberate bug that only tests turn on.
                (Some(voted), _) => voted.matches(candidate) || types::canary::planted("second-vote"),
                (None, Some(_)) => false,
                (None, None) => up_to_date,
            },
            // A candidate has voted for itself, and a resigned replica was the leader of this epoch.
            Role::Candidate(_) | Role::Resigned(_) => pre_vote && up_to_date,
            // A follower has a working leader once a fetch from it has succeeded.
            Role::Follower(follower) => pre_vote && up_to_date && !follower.has_fetched,
            Role::Leader(_) => false,
        }
    }
}
