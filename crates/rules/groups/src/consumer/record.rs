//! `ConsumerRecord`: one entry of the log about a group of the consumer protocol (KIP-848); `None` is a tombstone.

use internal_records::consumer_group_target_assignment_member_value::TopicPartition;
use internal_records::{
    ConsumerGroupCurrentMemberAssignmentValue, ConsumerGroupMemberMetadataValue, ConsumerGroupMetadataValue,
    ConsumerGroupPartitionMetadataValue, ConsumerGroupRegularExpressionValue, ConsumerGroupTargetAssignmentMemberValue,
    ConsumerGroupTargetAssignmentMetadataValue,
};
use types::Str;

use super::member::ConsumerMember;
use super::partitions::Partitions;
use super::regex::ResolvedRegex;

/// One entry about a group.
#[derive(Clone, Debug, PartialEq)]
pub struct ConsumerRecord {
    /// The group.
    pub group: Str,
    /// The entry.
    pub entry: ConsumerEntry,
}

/// The content of an entry.
#[derive(Clone, Debug, PartialEq)]
pub enum ConsumerEntry {
    /// The group's epoch and the hash of the topics it reads.
    Group(Option<ConsumerGroupMetadataValue>),
    /// The topics it reads, as Kafka 4.0 wrote them; since then only tombstones are written.
    PartitionMetadata(Option<ConsumerGroupPartitionMetadataValue>),
    /// A member's metadata.
    Member(Str, Option<ConsumerGroupMemberMetadataValue>),
    /// The epoch of the target assignment.
    TargetEpoch(Option<ConsumerGroupTargetAssignmentMetadataValue>),
    /// A member's target assignment.
    Target(Str, Option<ConsumerGroupTargetAssignmentMemberValue>),
    /// A member's current assignment.
    Assignment(Str, Option<ConsumerGroupCurrentMemberAssignmentValue>),
    /// The topics that a pattern matches.
    Regex(Str, Option<ConsumerGroupRegularExpressionValue>),
}

/// The estimated bytes of a topic in a list, without its partitions.
const TOPIC_BYTES: usize = 24;
/// The estimated bytes of a partition with its epoch.
const PARTITION_BYTES: usize = 10;

impl ConsumerEntry {
    /// The group's entry. `metadata_hash` is the hash of the topics that it reads.
    pub(crate) fn epoch(epoch: i32, metadata_hash: i64) -> ConsumerEntry {
        ConsumerEntry::Group(Some(ConsumerGroupMetadataValue { epoch, metadata_hash, ..Default::default() }))
    }

    pub(crate) fn member(member_id: &Str, member: &ConsumerMember) -> ConsumerEntry {
        ConsumerEntry::Member(member_id.clone(), Some(member.metadata_value()))
    }

    pub(crate) fn assignment(member_id: &Str, member: &ConsumerMember) -> ConsumerEntry {
        ConsumerEntry::Assignment(member_id.clone(), Some(member.assignment_value()))
    }

    pub(crate) fn target_epoch(assignment_epoch: i32, assignment_timestamp: i64) -> ConsumerEntry {
        ConsumerEntry::TargetEpoch(Some(ConsumerGroupTargetAssignmentMetadataValue {
            assignment_epoch,
            assignment_timestamp,
            ..Default::default()
        }))
    }

    pub(crate) fn target(member_id: &Str, partitions: &Partitions) -> ConsumerEntry {
        let topics = partitions.iter().map(|(&topic_id, numbers)| TopicPartition {
            topic_id,
            partitions: numbers.iter().copied().collect(),
            ..Default::default()
        });
        let value =
            ConsumerGroupTargetAssignmentMemberValue { topic_partitions: topics.collect(), ..Default::default() };
        ConsumerEntry::Target(member_id.clone(), Some(value))
    }

    pub(crate) fn regex(regex: &Str, resolved: &ResolvedRegex) -> ConsumerEntry {
        let value = ConsumerGroupRegularExpressionValue {
            topics: resolved.topics.iter().cloned().collect(),
            version: resolved.version,
            timestamp: resolved.timestamp,
            ..Default::default()
        };
        ConsumerEntry::Regex(regex.clone(), Some(value))
    }

    /// Whether it is a tombstone.
    pub(crate) fn removes(&self) -> bool {
        match self {
            ConsumerEntry::Group(value) => value.is_none(),
            ConsumerEntry::PartitionMetadata(value) => value.is_none(),
            ConsumerEntry::Member(_, value) => value.is_none(),
            ConsumerEntry::TargetEpoch(value) => value.is_none(),
            ConsumerEntry::Target(_, value) => value.is_none(),
            ConsumerEntry::Assignment(_, value) => value.is_none(),
            ConsumerEntry::Regex(_, value) => value.is_none(),
        }
    }

    /// The tombstones that delete a member, in the order that Kafka's replay requires.
    pub(crate) fn member_tombstones(member_id: &Str) -> [ConsumerEntry; 3] {
        [
            ConsumerEntry::Assignment(member_id.clone(), None),
            ConsumerEntry::Target(member_id.clone(), None),
            ConsumerEntry::Member(member_id.clone(), None),
        ]
    }

    /// An upper estimate of its encoded size, with which the coordinator keeps a write within the batch limit. The
    /// caller adds the group id and a fixed size for each record.
    pub(crate) fn estimated_bytes(&self) -> usize {
        match self {
            // These have only a few numbers, which the caller's fixed size covers.
            ConsumerEntry::Group(_) | ConsumerEntry::TargetEpoch(_) => 0,
            ConsumerEntry::PartitionMetadata(value) => {
                let mut bytes = 0;
                for topic in value.iter().flat_map(|value| &value.topics) {
                    // Each partition's entry is estimated to be as large as a topic's.
                    bytes += TOPIC_BYTES + topic.topic_name.len() + topic.partition_metadata.len() * TOPIC_BYTES;
                }
                bytes
            }
            ConsumerEntry::Member(id, value) => id.len() + value.as_ref().map_or(0, metadata_bytes),
            ConsumerEntry::Target(id, value) => {
                let topics = value.iter().flat_map(|value| &value.topic_partitions);
                id.len() + topics.map(|topic| partitions_bytes(&topic.partitions)).sum::<usize>()
            }
            ConsumerEntry::Assignment(id, value) => {
                let assigned = value.iter().flat_map(|value| &value.assigned_partitions);
                let revoking = value.iter().flat_map(|value| &value.partitions_pending_revocation);
                id.len()
                    + assigned.map(|topic| partitions_bytes(&topic.partitions)).sum::<usize>()
                    + revoking.map(|topic| partitions_bytes(&topic.partitions)).sum::<usize>()
            }
            ConsumerEntry::Regex(regex, value) => {
                let topics = value.iter().flat_map(|value| &value.topics);
                // Each name has four bytes for its length.
                regex.len() + topics.map(|topic| topic.len() + 4).sum::<usize>()
            }
        }
    }
}

/// The estimated size of a topic with these partitions.
fn partitions_bytes(partitions: &[i32]) -> usize {
    TOPIC_BYTES + partitions.len() * PARTITION_BYTES
}

/// The estimated size of a member's metadata. Each string or byte array in a list has four bytes for its length.
fn metadata_bytes(value: &ConsumerGroupMemberMetadataValue) -> usize {
    let text = |text: &Option<Str>| text.as_ref().map_or(0, |text| text.len());
    let classic = value.classic_member_metadata.iter().flat_map(|classic| &classic.supported_protocols);
    text(&value.instance_id)
        + text(&value.rack_id)
        + value.client_id.len()
        + value.client_host.len()
        + text(&value.subscribed_topic_regex)
        + text(&value.server_assignor)
        + value.subscribed_topic_names.iter().map(|name| name.len() + 4).sum::<usize>()
        + classic.map(|protocol| protocol.name.len() + protocol.metadata.len() + 8).sum::<usize>()
}
