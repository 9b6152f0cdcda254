//! A replica's identity: its node id and, from kraft.version 1, the id of its log directory.
//!
//! The directory id makes a replaced disk a different replica, so that an empty log cannot vote as the old one.

use std::fmt;

use types::{NodeId, Uuid};

/// A replica's identity. A key without a directory id matches any directory of the node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReplicaKey {
    /// The node.
    pub id: NodeId,
    /// The directory that holds the replica's log, if known.
    pub directory_id: Option<Uuid>,
}

impl ReplicaKey {
    /// Creates a key from its wire form, in which the zero id means an unknown directory.
    pub fn new(id: NodeId, directory_id: Uuid) -> ReplicaKey {
        ReplicaKey { id, directory_id: if directory_id.is_zero() { None } else { Some(directory_id) } }
    }

    /// Creates a key without a directory id, as used with kraft.version 0.
    pub fn without_directory(id: NodeId) -> ReplicaKey {
        ReplicaKey { id, directory_id: None }
    }

    /// The directory id in its wire form: zero if it is unknown.
    pub fn directory_or_zero(&self) -> Uuid {
        self.directory_id.unwrap_or(Uuid::ZERO)
    }

    /// Returns true if this key, taken from a voter set or a vote, matches `replica`.
    pub fn matches(&self, replica: &ReplicaKey) -> bool {
        self.id == replica.id && (self.directory_id.is_none() || self.directory_id == replica.directory_id)
    }
}

impl fmt::Debug for ReplicaKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.directory_id {
            Some(directory) => write!(f, "{}@{directory}", self.id),
            None => write!(f, "{}", self.id),
        }
    }
}

impl fmt::Display for ReplicaKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_without_directory_matches_any_directory_of_the_node() {
        let disk = |byte| Uuid::from_random([byte; 16]);
        let wildcard = ReplicaKey::without_directory(1);
        let exact = ReplicaKey::new(1, disk(7));
        assert!(wildcard.matches(&exact));
        assert!(exact.matches(&exact));
        assert!(!exact.matches(&wildcard));
        assert!(!exact.matches(&ReplicaKey::new(1, disk(8))));
        assert!(!wildcard.matches(&ReplicaKey::new(2, disk(7))));
    }

    #[test]
    fn zero_directory_is_no_directory() {
        assert_eq!(ReplicaKey::new(3, Uuid::ZERO), ReplicaKey::without_directory(3));
    }
}
