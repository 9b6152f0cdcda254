//! `ConsumerMember`: the durable state of a member: its metadata and its assignment.

use std::collections::BTreeSet;

use bytes::Bytes;
use internal_records::consumer_group_current_member_assignment_value::{
    AssignedPartition, PartitionsPendingRevocation,
};
use internal_records::consumer_group_member_metadata_value::{ClassicMemberMetadata, SupportedProtocol};
use internal_records::{ConsumerGroupCurrentMemberAssignmentValue, ConsumerGroupMemberMetadataValue};
use types::{Str, Uuid};

use super::partitions::{HeldPartitions, Partitions, each, holds};

/// The epoch of a member that joins.
pub(crate) const JOINS: i32 = 0;
/// The epoch of a member that leaves, and of one that is no member yet.
pub(crate) const LEAVES: i32 = -1;
/// The epoch of a static member that has left temporarily.
pub(crate) const AWAY: i32 = -2;

/// A member's progress toward its target assignment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MemberState {
    /// It has its target assignment.
    #[default]
    Stable,
    /// It must revoke partitions before it gets the next epoch.
    UnrevokedPartitions,
    /// It waits for other members to revoke partitions.
    UnreleasedPartitions,
    /// A state that a newer version wrote.
    Unknown(i8),
}

impl MemberState {
    const fn number(self) -> i8 {
        match self {
            MemberState::Stable => 0,
            MemberState::UnrevokedPartitions => 1,
            MemberState::UnreleasedPartitions => 2,
            MemberState::Unknown(number) => number,
        }
    }

    const fn from_number(number: i8) -> MemberState {
        match number {
            0 => MemberState::Stable,
            1 => MemberState::UnrevokedPartitions,
            2 => MemberState::UnreleasedPartitions,
            other => MemberState::Unknown(other),
        }
    }
}

/// The JoinGroup parameters of a member that uses the classic protocol.
#[derive(Clone, Debug, PartialEq)]
pub struct ClassicMember {
    /// Its session timeout.
    pub session_timeout_ms: i32,
    /// Its protocols with its metadata for each, the preferred one first.
    pub protocols: Vec<(Str, Bytes)>,
}

/// One member.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ConsumerMember {
    /// `group.instance.id` of a static member.
    pub instance_id: Option<Str>,
    /// Its rack.
    pub rack_id: Option<Str>,
    /// The client id of its last request that changed its metadata.
    pub client_id: Str,
    /// The client address of that request.
    pub client_host: Str,
    /// The topics that it subscribes to by name.
    pub topics: BTreeSet<Str>,
    /// The pattern it subscribes to; empty for none.
    pub regex: Option<Str>,
    /// Its rebalance timeout: how long it may take to revoke partitions.
    pub rebalance_timeout_ms: i32,
    /// Its preferred assignor.
    pub assignor: Option<Str>,
    /// Set while it uses the classic protocol.
    pub classic: Option<ClassicMember>,
    /// The epoch of the assignment it has.
    pub epoch: i32,
    /// Its previous epoch.
    pub previous_epoch: i32,
    /// Its progress toward its target.
    pub state: MemberState,
    /// Its assigned partitions, by topic id and number, each with the member epoch in which it was assigned.
    pub assigned: HeldPartitions,
    /// The partitions that it must revoke.
    pub revoking: HeldPartitions,
}

impl ConsumerMember {
    /// A new member.
    pub(crate) fn new() -> ConsumerMember {
        // In the protocol, a rebalance timeout of -1 means that none was sent.
        ConsumerMember { rebalance_timeout_ms: -1, ..ConsumerMember::default() }
    }

    /// Whether it uses the classic protocol.
    pub(crate) fn is_classic(&self) -> bool {
        self.classic.is_some()
    }

    /// The pattern, if there is one.
    pub(crate) fn pattern(&self) -> Option<&Str> {
        self.regex.as_ref().filter(|regex| !regex.is_empty())
    }

    /// Whether it has its full target assignment of this epoch.
    pub(crate) fn is_reconciled_to(&self, target_epoch: i32) -> bool {
        self.state == MemberState::Stable && self.epoch == target_epoch
    }

    /// A classic member's preferred protocol, which its responses name.
    pub(crate) fn classic_protocol(&self) -> Option<&(Str, Bytes)> {
        self.classic.as_ref().and_then(|classic| classic.protocols.first())
    }

    /// Sets the member epoch, and remembers the previous one.
    pub(crate) fn advance_to(&mut self, epoch: i32) {
        self.previous_epoch = self.epoch;
        self.epoch = epoch;
    }

    /// The epoch since which it has owned a partition, if it owns it.
    pub(crate) fn held_since(&self, topic: Uuid, partition: i32) -> Option<i32> {
        let of = |held: &HeldPartitions| held.get(&topic).and_then(|numbers| numbers.get(&partition)).copied();
        of(&self.assigned).or_else(|| of(&self.revoking))
    }

    /// All partitions that it owns, including those that it must revoke.
    pub(crate) fn held(&self) -> impl Iterator<Item = (Uuid, i32)> {
        let assigned = each(&self.assigned).map(|(topic, partition, _)| (topic, partition));
        // The two sets are disjoint, unless a stored record has a partition in both.
        let revoking = each(&self.revoking).filter(|&(topic, partition, _)| !holds(&self.assigned, topic, partition));
        assigned.chain(revoking.map(|(topic, partition, _)| (topic, partition)))
    }

    /// The value of its metadata record in `__consumer_offsets`. Its epochs and partitions are in a separate record,
    /// which `assignment_value` builds.
    pub(crate) fn metadata_value(&self) -> ConsumerGroupMemberMetadataValue {
        ConsumerGroupMemberMetadataValue {
            instance_id: self.instance_id.clone(),
            rack_id: self.rack_id.clone(),
            client_id: self.client_id.clone(),
            client_host: self.client_host.clone(),
            subscribed_topic_names: self.topics.iter().cloned().collect(),
            subscribed_topic_regex: self.regex.clone(),
            rebalance_timeout_ms: self.rebalance_timeout_ms,
            server_assignor: self.assignor.clone(),
            classic_member_metadata: self.classic.as_ref().map(|classic| ClassicMemberMetadata {
                session_timeout_ms: classic.session_timeout_ms,
                supported_protocols: classic
                    .protocols
                    .iter()
                    .map(|(name, metadata)| SupportedProtocol {
                        name: name.clone(),
                        metadata: metadata.clone(),
                        ..Default::default()
                    })
                    .collect(),
                ..Default::default()
            }),
            ..Default::default()
        }
    }

    /// Applies its metadata record.
    pub(crate) fn set_metadata(&mut self, value: &ConsumerGroupMemberMetadataValue) {
        self.instance_id = value.instance_id.clone();
        self.rack_id = value.rack_id.clone();
        self.client_id = value.client_id.clone();
        self.client_host = value.client_host.clone();
        self.topics = value.subscribed_topic_names.iter().cloned().collect();
        self.regex = value.subscribed_topic_regex.clone();
        self.rebalance_timeout_ms = value.rebalance_timeout_ms;
        self.assignor = value.server_assignor.clone();
        self.classic = value.classic_member_metadata.as_ref().map(|classic| ClassicMember {
            session_timeout_ms: classic.session_timeout_ms,
            protocols: classic
                .supported_protocols
                .iter()
                .map(|protocol| (protocol.name.clone(), protocol.metadata.clone()))
                .collect(),
        });
    }

    /// The value of its assignment record.
    pub(crate) fn assignment_value(&self) -> ConsumerGroupCurrentMemberAssignmentValue {
        let assigned = self.assigned.iter().map(|(&topic_id, numbers)| AssignedPartition {
            topic_id,
            partitions: numbers.keys().copied().collect(),
            assignment_epochs: Some(numbers.values().copied().collect()),
            ..Default::default()
        });
        let revoking = self.revoking.iter().map(|(&topic_id, numbers)| PartitionsPendingRevocation {
            topic_id,
            partitions: numbers.keys().copied().collect(),
            assignment_epochs: Some(numbers.values().copied().collect()),
            ..Default::default()
        });
        ConsumerGroupCurrentMemberAssignmentValue {
            member_epoch: self.epoch,
            previous_member_epoch: self.previous_epoch,
            state: self.state.number(),
            assigned_partitions: assigned.collect(),
            partitions_pending_revocation: revoking.collect(),
            ..Default::default()
        }
    }

    /// Applies its assignment record. Records from before KIP-1251 have no assignment epochs, so the member epoch is
    /// used.
    pub(crate) fn set_assignment(&mut self, value: &ConsumerGroupCurrentMemberAssignmentValue) {
        let epoch = value.member_epoch;
        self.epoch = epoch;
        self.previous_epoch = value.previous_member_epoch;
        self.state = MemberState::from_number(value.state);

        let assigned = value.assigned_partitions.iter();
        let assigned = assigned.map(|topic| (topic.topic_id, &topic.partitions, &topic.assignment_epochs));
        self.assigned = held_of(assigned, epoch);

        let revoking = value.partitions_pending_revocation.iter();
        let revoking = revoking.map(|topic| (topic.topic_id, &topic.partitions, &topic.assignment_epochs));
        self.revoking = held_of(revoking, epoch);
    }

    /// Clears its assignment, for the tombstone of its assignment record.
    pub(crate) fn reset_assignment(&mut self) {
        self.epoch = LEAVES;
        self.previous_epoch = LEAVES;
        self.state = MemberState::Stable;
        self.assigned = HeldPartitions::new();
        self.revoking = HeldPartitions::new();
    }
}

/// Pairs each topic's partitions with its epochs. A partition without one gets `default_epoch`.
fn held_of<'v>(
    topics: impl Iterator<Item = (Uuid, &'v Vec<i32>, &'v Option<Vec<i32>>)>,
    default_epoch: i32,
) -> HeldPartitions {
    let mut held = HeldPartitions::new();
    for (topic, numbers, epochs) in topics.filter(|(_, numbers, _)| !numbers.is_empty()) {
        let epochs = epochs.as_deref().unwrap_or_default();
        let of_topic = held.entry(topic).or_default();
        for (index, &number) in numbers.iter().enumerate() {
            of_topic.insert(number, epochs.get(index).copied().unwrap_or(default_epoch));
        }
    }
    held
}

/// The partitions without their epochs, as targets and responses have them.
pub(crate) fn partitions_of(held: &HeldPartitions) -> Partitions {
    super::partitions::without_epochs(held)
}
