//! `StreamsGroup`: the durable state of a streams group. A clone is cheap, so a decision works on a copy.
//!
//! After compaction the records of a group come in any order, so each one is applied without relying on the others.

use std::collections::BTreeMap;
use std::sync::Arc;

use internal_records::StreamsGroupMetadataValue;
use internal_records::streams_group_metadata_value::LastAssignmentConfig;
use state_machine::SharedMap;
use types::Str;

use super::member::{self, Assignment, Member, TaskSets};
use super::record::{Entry, StreamsRecord};
use super::topology::Topology;

/// The key under which Kafka stores the number of standbys that an epoch was started with.
const STANDBY_REPLICAS: &str = "num.standby.replicas";
/// The stored value for a topology that cannot run on the current topics.
const NOT_VALIDATED: i32 = -1;

/// The state of a streams group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamsGroupState {
    /// It has no members.
    Empty,
    /// Topics are missing or have the wrong partition count.
    NotReady,
    /// The target assignment is older than the group epoch.
    Assigning,
    /// Members are moving to the target assignment.
    Reconciling,
    /// All members have their target.
    Stable,
    /// It does not exist.
    Dead,
}

impl StreamsGroupState {
    /// All states.
    pub const ALL: [StreamsGroupState; 6] =
        [Self::Empty, Self::NotReady, Self::Assigning, Self::Reconciling, Self::Stable, Self::Dead];

    /// Kafka's name.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::NotReady => "NotReady",
            Self::Assigning => "Assigning",
            Self::Reconciling => "Reconciling",
            Self::Stable => "Stable",
            Self::Dead => "Dead",
        }
    }
}

/// What a group epoch depends on besides the members. A change starts a new epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Basis {
    /// A hash of the current metadata of the topology's topics, which shows when one of them changes.
    pub(super) metadata_hash: i64,
    /// The topology's epoch, if it can run on the current topics.
    pub(super) validated_epoch: Option<i32>,
    pub(super) standby_replicas: usize,
}

impl Basis {
    fn from_value(value: &StreamsGroupMetadataValue) -> Basis {
        let standbys = value.last_assignment_configs.iter().flatten().find(|config| config.key == STANDBY_REPLICAS);
        Basis {
            metadata_hash: value.metadata_hash,
            validated_epoch: Some(value.validated_topology_epoch).filter(|&epoch| epoch != NOT_VALIDATED),
            standby_replicas: standbys.and_then(|config| config.value.parse().ok()).unwrap_or(0),
        }
    }

    /// The group's metadata record for this group epoch.
    pub(super) fn to_entry(self, epoch: i32) -> Entry {
        let key = Str::from_static(STANDBY_REPLICAS);
        let value = self.standby_replicas.to_string().into();
        Entry::Group(Some(StreamsGroupMetadataValue {
            epoch,
            metadata_hash: self.metadata_hash,
            validated_topology_epoch: self.validated_epoch.unwrap_or(NOT_VALIDATED),
            last_assignment_configs: Some(vec![LastAssignmentConfig { key, value, ..Default::default() }]),
            ..Default::default()
        }))
    }
}

/// A streams group as its records describe it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct StreamsGroup {
    pub(super) epoch: i32,
    pub(super) basis: Basis,
    pub(super) topology: Arc<Topology>,
    pub(super) members: SharedMap<Str, Arc<Member>>,
    pub(super) target_epoch: i32,
    /// When the target was computed, or when the group became empty.
    pub(crate) target_timestamp: i64,
    pub(super) targets: SharedMap<Str, Arc<TaskSets>>,
    /// The estimated memory of members and targets.
    member_bytes: usize,
    /// The wrapping sum of the members' endpoint hashes.
    endpoint_hash: u64,
}

impl StreamsGroup {
    /// The keys of a member's client tags.
    pub fn client_tag_keys(&self, member_id: &str) -> Option<Vec<Str>> {
        Some(self.members.get(member_id)?.metadata.client_tags.iter().map(|tag| tag.key.clone()).collect())
    }

    /// The group's state.
    pub fn state(&self) -> StreamsGroupState {
        if self.is_empty() {
            StreamsGroupState::Empty
        } else if self.basis.validated_epoch.is_none() {
            StreamsGroupState::NotReady
        } else if self.epoch > self.target_epoch {
            StreamsGroupState::Assigning
        } else if self.members.values().all(|member| member.assignment.is_reconciled_to(self.target_epoch)) {
            StreamsGroupState::Stable
        } else {
            StreamsGroupState::Reconciling
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.members.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// The group's estimated memory.
    pub(crate) fn bytes(&self) -> usize {
        self.member_bytes + self.topology.bytes
    }

    /// Whether members read this topic now.
    pub(crate) fn is_subscribed_to(&self, topic: &str) -> bool {
        !self.is_empty() && self.topology.readers.contains_key(topic)
    }

    /// The topics that members read now.
    pub(crate) fn subscribed_topics(&self) -> impl Iterator<Item = &Str> {
        self.topology.readers.keys().filter(|_| !self.is_empty())
    }

    /// The partitions that its active tasks read. A topic can have fewer partitions than its subtopology has tasks.
    /// Each is a topic name and a partition number.
    pub(crate) fn active_inputs(&self) -> Vec<(&Str, i32)> {
        // The task numbers of each subtopology. Task n reads partition n of each input topic of its subtopology.
        let mut tasks: BTreeMap<&Str, Vec<i32>> = BTreeMap::new();
        for (subtopology, number) in self.members.values().flat_map(|member| &member.assignment.tasks.active) {
            tasks.entry(subtopology).or_default().push(*number);
        }

        let mut inputs = Vec::new();
        // `readers` are the ids of the subtopologies that read the topic.
        for (topic, readers) in &self.topology.readers {
            inputs
                .extend(readers.iter().filter_map(|reader| tasks.get(reader)).flatten().map(|number| (topic, *number)));
        }
        inputs
    }

    /// Identifies the endpoint information. Clients only compare it for equality. It is a hash and not a counter, so
    /// that it needs no record and a new coordinator does not reuse a value for other information.
    /// The endpoint information tells clients which partitions are at which host and port, for interactive queries.
    pub(super) fn endpoint_epoch(&self) -> i32 {
        match self.endpoint_hash {
            // No member has an endpoint.
            0 => 0,
            // The partitions also depend on the topics, so their hash is mixed in. The shift leaves 31 bits, so the
            // epoch is never negative.
            hash => ((hash ^ self.basis.metadata_hash as u64) >> 33) as i32,
        }
    }

    /// Applies one record of this group. An entry with the value `None` is a tombstone.
    pub(crate) fn apply(&mut self, record: &StreamsRecord) {
        match &record.entry {
            Entry::Group(Some(value)) => (self.epoch, self.basis) = (value.epoch, Basis::from_value(value)),
            // A group's tombstone is the last record of its deletion, so it resets everything.
            Entry::Group(None) => *self = StreamsGroup::default(),
            Entry::Topology(value) => {
                self.topology = Arc::new(value.as_ref().map(Topology::from_value).unwrap_or_default())
            }
            // The target is the assignment that the coordinator has computed. This record has the group epoch for which
            // it did so, and each `Target` has one member's tasks in it. `id` is a member id.
            Entry::TargetEpoch(value) => {
                (self.target_epoch, self.target_timestamp) =
                    value.as_ref().map_or((0, 0), |value| (value.assignment_epoch, value.assignment_timestamp));
            }
            Entry::Target(id, value) => self.set_target(id, value.as_ref().map(TaskSets::from_target)),
            // `detached` copies the texts, so that the member does not keep a request or a log buffer alive.
            Entry::Member(id, Some(value)) => self.update(id, |member| member.metadata = member::detached(value)),
            Entry::Member(id, None) => drop(self.take_member(id)),
            // This is the member's current assignment, which moves towards its target.
            Entry::Assignment(id, Some(value)) => {
                self.update(id, |member| member.assignment = Assignment::from_value(value))
            }
            // `update` would create a missing member, which a tombstone must not do.
            Entry::Assignment(id, None) if self.members.contains_key(id) => {
                self.update(id, |member| member.assignment = Assignment::default());
            }
            Entry::Assignment(_, None) => {}
        }
    }

    /// Removes a member, and its part of the memory total and of the endpoint hash.
    fn take_member(&mut self, id: &Str) -> Option<Arc<Member>> {
        let member = self.members.remove(id)?;
        self.member_bytes -= member.bytes(id);
        self.endpoint_hash = self.endpoint_hash.wrapping_sub(member.endpoint_hash());
        Some(member)
    }

    /// Changes a member, and keeps the memory total and the endpoint hash current. A missing member is created, because
    /// its assignment record may come before its metadata record.
    fn update(&mut self, id: &Str, change: impl FnOnce(&mut Member)) {
        let mut member = self.take_member(id).unwrap_or_default();
        change(Arc::make_mut(&mut member));
        self.member_bytes += member.bytes(id);
        self.endpoint_hash = self.endpoint_hash.wrapping_add(member.endpoint_hash());
        self.members.insert(id.detached(), member);
    }

    /// Replaces a member's tasks in the target assignment. `None` removes its entry.
    fn set_target(&mut self, id: &Str, target: Option<TaskSets>) {
        self.member_bytes -= self.targets.remove(id).map_or(0, |old| id.len() + old.bytes());
        if let Some(target) = target {
            self.member_bytes += id.len() + target.bytes();
            self.targets.insert(id.detached(), Arc::new(target));
        }
    }

    /// The tombstones that delete an empty group, in an order that Kafka's replay accepts.
    pub(super) fn tombstones(&self) -> impl Iterator<Item = Entry> {
        let targets = self.targets.keys().map(|id| Entry::Target(id.clone(), None));
        targets.chain([Entry::TargetEpoch(None), Entry::Topology(None), Entry::Group(None)])
    }
}
