//! `ShareGroup`: a share group as its records describe it. A clone shares the memory of the original.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use state_machine::SharedMap;
use types::{Str, TimestampMs, Uuid};

use super::record::Entry;
use crate::Partitions;

/// Memory is estimated as this many times the encoded size.
const MEMORY_FACTOR: usize = 4;
/// The fixed memory of each of a member's three entries: its metadata, its target and its assignment.
const ENTRY_BYTES: usize = 384;

/// A share group.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ShareGroup {
    /// The group epoch.
    pub epoch: i32,
    /// The group epoch for which the targets were computed.
    pub target_epoch: i32,
    /// The members by their ids.
    pub members: SharedMap<Str, Arc<ShareMember>>,
    /// What each member was last sent.
    pub assignments: SharedMap<Str, ShareAssignment>,
    pub(super) targets: SharedMap<Str, Arc<Partitions>>,
    pub(super) target_timestamp: TimestampMs,
    /// The hash of the subscribed topics at the group epoch.
    pub(super) metadata_hash: i64,
    pub(super) topics: Arc<StateTopics>,
    bytes: usize,
}

/// What a member reports about itself.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ShareMember {
    /// The client's rack.
    pub rack_id: Option<Str>,
    /// The client id of its last heartbeat.
    pub client_id: Str,
    /// "/" and the client's address.
    pub client_host: Str,
    /// The subscribed topics.
    pub topics: Arc<BTreeSet<Str>>,
}

/// A member's epoch and partitions.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ShareAssignment {
    /// The member epoch.
    pub epoch: i32,
    /// The assigned partitions.
    pub partitions: Arc<Partitions>,
    pub(super) previous_epoch: i32,
}

/// The partitions for which share coordinators have, or may have, state of the group.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct StateTopics {
    pub(super) initializing: Partitions,
    pub(super) initialized: Partitions,
    pub(super) deleting: BTreeSet<Uuid>,
    /// The name of each of those topics.
    pub(super) names: BTreeMap<Uuid, Str>,
    /// The names of the last topics that were deleted while the group had state in them, oldest first.
    pub(super) deleted: Vec<Str>,
    /// The start offsets that a restore or a mirror has set.
    pub(super) carried: super::CarriedOffsets,
}

impl StateTopics {
    /// Forgets a topic. Returns its name, or `None` if it was unknown.
    pub(super) fn remove(&mut self, id: &Uuid) -> Option<Str> {
        self.initializing.remove(id);
        self.initialized.remove(id);
        self.deleting.remove(id);
        self.carried.remove(id);
        self.names.remove(id)
    }

    pub(super) fn is_initialized(&self, id: Uuid, partition: i32) -> bool {
        self.initialized.get(&id).is_some_and(|numbers| numbers.contains(&partition))
    }
}

impl ShareGroup {
    /// The state, as responses name it.
    pub fn state(&self) -> &'static str {
        if self.members.is_empty() { "Empty" } else { "Stable" }
    }

    /// The partitions whose share state is initialized.
    pub fn initialized(&self) -> &Partitions {
        &self.topics.initialized
    }

    /// The time at which its target assignment was last computed.
    pub fn assigned_at_ms(&self) -> i64 {
        self.target_timestamp
    }

    /// Its approximate memory.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn subscribed_topics(&self) -> BTreeSet<&Str> {
        self.members.values().flat_map(|member| member.topics.iter()).collect()
    }

    /// Applies the key and value of a record, where `None` is a tombstone, and updates the memory estimate.
    /// Each key sets only its own field or map entry, so the order of keys in a compacted log does not matter.
    pub(super) fn apply(&mut self, entry: &Entry) {
        // The previous value is wrapped in an `Entry` too, so that `memory` can measure it.
        let replaced = match entry.clone() {
            // These two have a fixed size, so they return before the estimate is updated.
            Entry::Group(value) => return (self.epoch, self.metadata_hash) = value.unwrap_or_default(),
            Entry::TargetEpoch(value) => return (self.target_epoch, self.target_timestamp) = value.unwrap_or_default(),
            Entry::Member(id, value) => Entry::Member(id.clone(), put(&mut self.members, id, value)),
            Entry::Target(id, value) => Entry::Target(id.clone(), put(&mut self.targets, id, value)),
            Entry::Assignment(id, value) => Entry::Assignment(id.clone(), put(&mut self.assignments, id, value)),
            Entry::Topics(value) => Entry::Topics(Some(std::mem::replace(&mut self.topics, value.unwrap_or_default()))),
        };
        self.bytes = self.bytes + memory(entry) - memory(&replaced);
    }
}

/// The approximate memory of an entry's content.
fn memory(entry: &Entry) -> usize {
    match entry {
        _ if entry.is_tombstone() => 0,
        Entry::Topics(_) => MEMORY_FACTOR * entry.estimated_bytes(),
        _ => ENTRY_BYTES + MEMORY_FACTOR * entry.estimated_bytes(),
    }
}

/// Sets the value, or removes it for `None`. Returns the previous one.
fn put<V: Clone>(map: &mut SharedMap<Str, V>, id: Str, value: Option<V>) -> Option<V> {
    match value {
        Some(value) => map.insert(id, value),
        None => map.remove(&id),
    }
}
