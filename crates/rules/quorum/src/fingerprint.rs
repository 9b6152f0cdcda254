//! What a model checker needs in order to recognize a state that it has seen.
//!
//! A derived `Hash` would merge no states, because of absolute deadlines, correlation ids and the random generator. The
//! checker's clock only jumps past all timers at once, and its replicas have no retry backoff and park no fetch. So a
//! timer matters only by whether it has expired.

use std::hash::{Hash, Hasher};

use types::NodeId;

use crate::connections::RequestKind;
use crate::quorum::Quorum;
use crate::role::{Candidate, Follower, Prospective, Resigned, Role, Unattached};

#[doc(hidden)]
impl Quorum {
    /// Hashes everything on which this replica's further decisions depend.
    pub fn fingerprint(&self, hasher: &mut impl Hasher) {
        let now = self.polled_at;
        (self.options.local, self.election, &self.leader_endpoints).hash(hasher);
        (&self.history, &self.eligibility, self.sole_voter_epoch, self.is_rejoining).hash(hasher);
        (&self.log, &self.membership, self.committed, self.installing, self.sync_requested).hash(hasher);
        (self.shutting_down, self.failover.map(|failover| failover.fingerprint(now))).hash(hasher);
        for (peer, _, kind, _) in self.connections.in_flight().filter(|(.., until)| *until > now) {
            // A replica looks for the leader at a random server, and the checker tries all of them.
            let is_search = kind == RequestKind::Fetch && Some(peer) != self.election.leader_id;
            ((!is_search).then_some(peer), kind).hash(hasher);
        }

        self.role.name().hash(hasher);
        // An election or fetch timer that has expired has already caused its transition.
        match &self.role {
            Role::Unattached(Unattached { election_deadline: _ }) => {}
            Role::Prospective(Prospective { votes, yielded, election_deadline: _ }) => (votes, yielded).hash(hasher),
            Role::Candidate(Candidate { votes, election_deadline: _ }) => votes.hash(hasher),
            Role::Leader(leader) => leader.fingerprint(now, hasher),
            Role::Follower(follower) => {
                let Follower { has_fetched, has_caught_up, absent_voter, leader_is_updated, download, .. } = follower;
                (has_fetched, has_caught_up, absent_voter, leader_is_updated, download).hash(hasher);
                (follower.update_deadline <= now, follower.fetch_deadline <= now).hash(hasher);
            }
            Role::Resigned(Resigned { unacknowledged, preferred, election_deadline: _ }) => {
                (unacknowledged, preferred).hash(hasher);
            }
        }
    }

    /// Returns true if this replica would still accept the response to this request.
    pub fn awaits(&self, peer: NodeId, correlation: u64) -> bool {
        self.connections.in_flight().any(|(id, awaited, ..)| (id, awaited) == (peer, correlation))
    }
}
