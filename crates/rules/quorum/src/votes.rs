//! The vote tally of one election or pre-vote round.

use std::collections::{BTreeMap, BTreeSet};

use types::NodeId;

use crate::replica::ReplicaKey;
use crate::voters::VoterSet;

/// The votes of one round, recorded once per voter.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Votes {
    voters: BTreeMap<NodeId, ReplicaKey>,
    granted: BTreeSet<NodeId>,
    rejected: BTreeSet<NodeId>,
    /// The number of votes needed to win the round.
    needed: usize,
}

impl Votes {
    /// Starts a round in which `local` has voted for itself, if it is a voter.
    pub(crate) fn new(voters: &VoterSet, local: NodeId) -> Votes {
        let voters: BTreeMap<NodeId, ReplicaKey> = voters.iter().map(|voter| (voter.key.id, voter.key)).collect();
        let granted = voters.keys().copied().filter(|&id| id == local).collect();
        Votes { needed: voters.len() / 2 + 1, voters, granted, rejected: BTreeSet::new() }
    }

    /// Requires the votes of all voters to win the round.
    /// A candidate with an empty log can need this, so that voters that have lost their disks cannot start a new log.
    pub(crate) fn unanimous(self) -> Votes {
        Votes { needed: self.voters.len().max(1), ..self }
    }

    /// Makes the round impossible to win, for a replica that must not lead.
    pub(crate) fn unwinnable(self) -> Votes {
        Votes { needed: self.voters.len() + 1, ..self }
    }

    /// Records a vote. Votes of non-voters and repeated votes are ignored.
    pub(crate) fn record(&mut self, id: NodeId, granted: bool) {
        if !self.voters.contains_key(&id) || self.granted.contains(&id) || self.rejected.contains(&id) {
            return;
        }
        if granted {
            self.granted.insert(id);
        } else {
            self.rejected.insert(id);
        }
    }

    /// Returns true if enough voters have granted their votes.
    pub(crate) fn is_won(&self) -> bool {
        self.granted.len() >= self.needed
    }

    /// Returns true if the voters that have not rejected the request are too few to win the round.
    pub(crate) fn is_lost(&self) -> bool {
        self.voters.len() - self.rejected.len() < self.needed
    }

    /// The voters that have not responded yet.
    pub(crate) fn unrecorded(&self) -> Vec<ReplicaKey> {
        let is_pending = |id: &NodeId| !self.granted.contains(id) && !self.rejected.contains(id);
        self.voters.iter().filter(|(id, _)| is_pending(id)).map(|(_, key)| *key).collect()
    }

    /// The voters that granted their votes, ordered by id.
    pub(crate) fn granting(&self) -> Vec<NodeId> {
        self.granted.iter().copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn round(voters: &str) -> Votes {
        Votes::new(&VoterSet::parse(voters, "C").expect("valid"), 1)
    }

    #[test]
    fn sole_voter_has_won_at_once() {
        assert!(round("1@a:1").is_won());
    }

    #[test]
    fn majority_wins_and_a_vote_counts_once() {
        let mut votes = round("1@a:1,2@a:1,3@a:1,4@a:1");
        votes.record(2, true);
        votes.record(2, true);
        votes.record(9, true);
        assert!(!votes.is_won());
        votes.record(3, true);
        assert!(votes.is_won());
    }

    #[test]
    fn election_is_lost_when_no_majority_is_left() {
        let mut votes = round("1@a:1,2@a:1,3@a:1");
        votes.record(2, false);
        assert!(!votes.is_lost());
        assert_eq!(votes.unrecorded(), [ReplicaKey::without_directory(3)]);
        votes.record(3, false);
        assert!(votes.is_lost());
    }

    #[test]
    fn empty_voter_set_cannot_win() {
        assert!(!Votes::new(&VoterSet::default(), 1).is_won());
    }
}
