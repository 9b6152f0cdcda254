//! The voter set: the replicas that elect the leader and count towards the high watermark.
//!
//! With kraft.version 0 the set comes from `controller.quorum.voters` and never changes. With kraft.version 1 it is
//! stored in the log (`VotersRecord`) and changes by one voter at a time, so that old and new majorities intersect.

use std::collections::BTreeMap;

use types::{NodeId, Str};
use wire::voters_record;

use crate::endpoints::{Destination, Endpoint, Endpoints, parse_host_port};
use crate::replica::ReplicaKey;

/// The maximum size of a voter set. A record or setting with more voters is rejected.
pub const MAX_VOTERS: usize = 1_000;

/// An inclusive range of feature levels.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct VersionRange {
    /// The lowest level.
    pub min: i16,
    /// The highest level.
    pub max: i16,
}

impl VersionRange {
    /// The kraft.version levels that Vltava supports.
    pub const SUPPORTED: VersionRange = VersionRange { min: 0, max: 1 };

    /// Returns true if the range contains `level`.
    pub fn contains(&self, level: i16) -> bool {
        (self.min..=self.max).contains(&level)
    }

    /// Returns true if `0 <= min <= max`.
    pub fn is_valid(&self) -> bool {
        self.min >= 0 && self.max >= self.min
    }
}

/// One voter.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Voter {
    /// Its identity.
    pub key: ReplicaKey,
    /// The voter's endpoints.
    pub endpoints: Endpoints,
    /// The kraft.version levels that the voter supports.
    pub kraft_version: VersionRange,
}

/// The voters by node id.
#[derive(Clone, Debug, PartialEq, Eq, Default, Hash)]
pub struct VoterSet(BTreeMap<NodeId, Voter>);

/// `controller.quorum.voters` or a Voters record cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidVoters {
    /// An entry of the setting is not `id@host:port`.
    #[error("'{0}' is not a valid voter: expected id@host:port")]
    Entry(String),
    /// A node id is listed twice.
    #[error("node {0} appears twice in the voter list")]
    Duplicate(NodeId),
    /// A negative node id.
    #[error("{0} is not a valid node id: voter ids cannot be negative")]
    NodeId(NodeId),
    /// More than `MAX_VOTERS` entries.
    #[error("too many voters ({0})")]
    TooMany(usize),
}

impl VoterSet {
    /// Creates a validated voter set.
    pub fn new(voters: impl IntoIterator<Item = Voter>) -> Result<VoterSet, InvalidVoters> {
        let mut set = BTreeMap::new();
        for voter in voters {
            let id = voter.key.id;
            if id < 0 {
                return Err(InvalidVoters::NodeId(id));
            }
            if set.insert(id, voter).is_some() {
                return Err(InvalidVoters::Duplicate(id));
            }
            if set.len() > MAX_VOTERS {
                return Err(InvalidVoters::TooMany(set.len()));
            }
        }
        Ok(VoterSet(set))
    }

    /// Parses `controller.quorum.voters`: `id@host:port` separated by commas. The addresses belong to `listener`, the
    /// first of `controller.listener.names`. An empty string gives an empty set.
    pub fn parse(text: &str, listener: &str) -> Result<VoterSet, InvalidVoters> {
        let entries = text.split(',').map(str::trim).filter(|entry| !entry.is_empty());
        // The setting has no directory ids or supported levels, so the voters count as supporting only kraft.version 0.
        let voters = entries.map(|entry| {
            let invalid = || InvalidVoters::Entry(entry.to_owned());
            let (id, address) = entry.split_once('@').ok_or_else(invalid)?;
            let id: NodeId = id.trim().parse().map_err(|_| invalid())?;
            let (host, port) = parse_host_port(address).ok_or_else(invalid)?;
            Ok(Voter {
                key: ReplicaKey::without_directory(id),
                endpoints: Endpoints::single(listener, host, port),
                kraft_version: VersionRange { min: 0, max: 0 },
            })
        });
        VoterSet::new(voters.collect::<Result<Vec<_>, InvalidVoters>>()?)
    }

    /// Converts a Voters record to a set.
    pub fn from_record(record: &wire::VotersRecord) -> Result<VoterSet, InvalidVoters> {
        VoterSet::new(record.voters.iter().map(|voter| Voter {
            key: ReplicaKey::new(voter.voter_id, voter.voter_directory_id),
            endpoints: Endpoints::new(
                voter.endpoints.iter().map(|endpoint| Endpoint::new(&endpoint.name, &endpoint.host, endpoint.port)),
            ),
            kraft_version: VersionRange {
                min: voter.k_raft_version_feature.min_supported_version,
                max: voter.k_raft_version_feature.max_supported_version,
            },
        }))
    }

    /// Converts the set to a Voters record, the control record that stores it in the metadata log or a snapshot.
    /// A voter whose directory id is unknown gets the zero id.
    pub fn to_record(&self) -> wire::VotersRecord {
        let voters = self.0.values().map(|voter| voters_record::Voter {
            voter_id: voter.key.id,
            voter_directory_id: voter.key.directory_or_zero(),
            endpoints: voter
                .endpoints
                .iter()
                .map(|endpoint| voters_record::Endpoint {
                    name: endpoint.name.clone(),
                    host: endpoint.host.clone(),
                    port: endpoint.port,
                    ..Default::default()
                })
                .collect(),
            k_raft_version_feature: voters_record::KRaftVersionFeature {
                min_supported_version: voter.kraft_version.min,
                max_supported_version: voter.kraft_version.max,
                ..Default::default()
            },
            ..Default::default()
        });
        // This is the version of the record's schema, not a kraft.version level.
        wire::VotersRecord { version: 0, voters: voters.collect(), ..Default::default() }
    }

    /// The number of voters.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns true if there are no voters.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The voters, ordered by node id.
    pub fn iter(&self) -> impl Iterator<Item = &Voter> {
        self.0.values()
    }

    /// The voters' node ids in order.
    pub fn ids(&self) -> impl Iterator<Item = NodeId> {
        self.0.keys().copied()
    }

    /// The voter with this node id.
    pub fn get(&self, id: NodeId) -> Option<&Voter> {
        self.0.get(&id)
    }

    /// Returns true if the replica is a voter. The node id must match, and so must the directory id if the set has one.
    pub fn contains(&self, replica: &ReplicaKey) -> bool {
        self.get(replica.id).is_some_and(|voter| voter.key.matches(replica))
    }

    /// Returns true if the replica is the only voter.
    pub fn is_only(&self, replica: &ReplicaKey) -> bool {
        self.len() == 1 && self.contains(replica)
    }

    /// The endpoints of a voter; empty if the node is not a voter.
    pub fn endpoints(&self, id: NodeId) -> Endpoints {
        self.get(id).map(|voter| voter.endpoints.clone()).unwrap_or_default()
    }

    /// The address of a voter on one listener.
    pub fn destination(&self, id: NodeId, listener: &str) -> Option<Destination> {
        self.get(id)?.endpoints.of(listener).map(|endpoint| Destination::at(id, endpoint))
    }

    /// Returns the set with `voter` added; `None` if its node is already a voter or the set is full.
    pub fn with(&self, voter: Voter) -> Option<VoterSet> {
        if self.0.contains_key(&voter.key.id) || self.len() >= MAX_VOTERS {
            return None;
        }
        let mut set = self.clone();
        set.0.insert(voter.key.id, voter);
        Some(set)
    }

    /// Returns the set with `replica` removed; `None` if no voter has exactly this key, or if it is the last voter.
    pub fn with_removed(&self, replica: &ReplicaKey) -> Option<VoterSet> {
        if self.len() <= 1 || self.get(replica.id)?.key != *replica {
            return None;
        }
        let mut set = self.clone();
        set.0.remove(&replica.id);
        Some(set)
    }

    /// Returns the set with a voter's listeners and versions updated; `None` if the replica is not a voter.
    pub fn updated(&self, voter: Voter) -> Option<VoterSet> {
        if self.contains(&voter.key) { self.replaced(voter) } else { None }
    }

    /// Returns the set with the entry for `voter`'s node id replaced, regardless of its directory id.
    /// Returns `None` if the node is not a voter.
    pub fn replaced(&self, voter: Voter) -> Option<VoterSet> {
        let mut set = self.clone();
        let entry = set.0.get_mut(&voter.key.id)?;
        *entry = voter;
        Some(set)
    }

    /// Returns true if the set has different listeners or versions for `voter`.
    pub fn needs_update(&self, voter: &Voter) -> bool {
        self.get(voter.key.id).is_some_and(|known| known.key.matches(&voter.key) && known != voter)
    }

    /// Returns true if every voter supports this level of kraft.version.
    pub fn supports(&self, kraft_version: i16) -> bool {
        self.iter().all(|voter| voter.kraft_version.contains(kraft_version))
    }

    /// Returns true if each set has at most one voter that the other lacks. If only one voter is added or removed, the
    /// majorities of the two sets intersect.
    pub fn overlaps(&self, other: &VoterSet) -> bool {
        // The number of voters in `set` that `other_set` lacks. Another directory id makes another voter.
        let missing = |other_set: &VoterSet, set: &VoterSet| {
            set.iter().filter(|voter| other_set.get(voter.key.id).is_none_or(|known| known.key != voter.key)).count()
        };
        missing(self, other) <= 1 && missing(other, self) <= 1
    }
}

/// Parses `controller.quorum.bootstrap.servers`: `host:port` separated by commas; ids count from −2 downward.
pub fn parse_bootstrap_servers(text: &str) -> Result<Vec<Destination>, InvalidVoters> {
    let entries: Vec<&str> = text.split(',').map(str::trim).filter(|entry| !entry.is_empty()).collect();
    if entries.len() > MAX_VOTERS {
        return Err(InvalidVoters::TooMany(entries.len()));
    }
    // The servers' node ids are unknown. Negative ids cannot collide with a real node's, and -1 means no node.
    let servers = entries.iter().zip((NodeId::MIN..=-2).rev()).map(|(entry, id)| {
        let (host, port) = parse_host_port(entry).ok_or_else(|| InvalidVoters::Entry((*entry).to_owned()))?;
        Ok(Destination { id, host: Str::from(host), port })
    });
    servers.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use types::Uuid;

    fn voter(id: NodeId, disk: u8) -> Voter {
        Voter {
            key: ReplicaKey::new(id, Uuid::from_random([disk; 16])),
            endpoints: Endpoints::single("CONTROLLER", "localhost", 9000 + id as u16),
            kraft_version: VersionRange::SUPPORTED,
        }
    }

    #[test]
    fn setting_is_parsed() {
        let set = VoterSet::parse("1@a:9093, 2@[::1]:9094", "CONTROLLER").expect("valid");
        assert_eq!(set.ids().collect::<Vec<_>>(), [1, 2]);
        let second = set.destination(2, "CONTROLLER").expect("has the listener");
        assert_eq!((second.host.as_str(), second.port), ("::1", 9094));
        assert!(VoterSet::parse("", "CONTROLLER").expect("valid").is_empty());
    }

    #[test]
    fn invalid_setting_is_rejected() {
        for invalid in ["a:1", "x@a:1", "1@a", "1@a:1,1@b:2", "-1@a:1"] {
            assert!(VoterSet::parse(invalid, "C").is_err(), "{invalid}");
        }
    }

    #[test]
    fn voter_set_round_trips_through_its_record() {
        let set = VoterSet::new([voter(1, 1), voter(2, 2)]).expect("valid");
        assert_eq!(VoterSet::from_record(&set.to_record()), Ok(set));
    }

    #[test]
    fn replaced_disk_is_another_voter() {
        let set = VoterSet::new([voter(1, 1), voter(2, 2)]).expect("valid");
        assert!(set.contains(&voter(1, 1).key));
        assert!(!set.contains(&voter(1, 9).key));
        assert_eq!(set.with_removed(&voter(1, 9).key), None);
        assert!(set.with(voter(1, 9)).is_none(), "one node, one vote");
    }

    #[test]
    fn last_voter_cannot_be_removed() {
        let set = VoterSet::new([voter(1, 1)]).expect("valid");
        assert_eq!(set.with_removed(&voter(1, 1).key), None);
    }

    #[test]
    fn sets_one_voter_apart_overlap() {
        let two = VoterSet::new([voter(1, 1), voter(2, 2)]).expect("valid");
        let three = two.with(voter(3, 3)).expect("new");
        let four = three.with(voter(4, 4)).expect("new");
        assert!(two.overlaps(&three) && three.overlaps(&two));
        assert!(!two.overlaps(&four));
    }

    #[test]
    fn bootstrap_servers_have_ids_from_minus_two_downward() {
        let servers = parse_bootstrap_servers("a:1,b:2").expect("valid");
        assert_eq!(servers.iter().map(|server| server.id).collect::<Vec<_>>(), [-2, -3]);
    }
}
