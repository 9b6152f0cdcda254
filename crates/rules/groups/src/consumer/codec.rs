//! Encodes and decodes a `ConsumerRecord` as the key and the value of a log record.

use bytes::Bytes;
use internal_records::coordinator::{CoordinatorValue, decode_value};
use internal_records::{
    ConsumerGroupCurrentMemberAssignmentKey, ConsumerGroupMemberMetadataKey, ConsumerGroupMemberMetadataValue,
    ConsumerGroupMetadataKey, ConsumerGroupPartitionMetadataKey, ConsumerGroupPartitionMetadataValue,
    ConsumerGroupRegularExpressionKey, ConsumerGroupRegularExpressionValue, ConsumerGroupTargetAssignmentMemberKey,
    ConsumerGroupTargetAssignmentMetadataKey, GroupRecordKey, GroupRecordValue, RecordError,
};
use types::Str;

use super::record::{ConsumerEntry, ConsumerRecord};

/// The only version of these values.
const VALUE_VERSION: i16 = 0;

impl ConsumerRecord {
    /// Reads a record; `None` where the key is of another kind.
    /// Strings and bytes are *detached*: copied out of the log's read buffer, which they would otherwise keep
    /// allocated.
    pub(crate) fn from_parts(key: GroupRecordKey, value: Option<Bytes>) -> Result<Option<ConsumerRecord>, RecordError> {
        let (group, entry) = match key {
            GroupRecordKey::ConsumerGroupMetadata(key) => (key.group_id, ConsumerEntry::Group(read(value)?)),
            GroupRecordKey::ConsumerGroupPartitionMetadata(key) => {
                (key.group_id, ConsumerEntry::PartitionMetadata(read(value)?.map(detached_topics)))
            }
            GroupRecordKey::ConsumerGroupMemberMetadata(key) => {
                (key.group_id, ConsumerEntry::Member(key.member_id.detached(), read(value)?.map(detached_member)))
            }
            GroupRecordKey::ConsumerGroupTargetAssignmentMetadata(key) => {
                (key.group_id, ConsumerEntry::TargetEpoch(read(value)?))
            }
            GroupRecordKey::ConsumerGroupTargetAssignmentMember(key) => {
                (key.group_id, ConsumerEntry::Target(key.member_id.detached(), read(value)?))
            }
            GroupRecordKey::ConsumerGroupCurrentMemberAssignment(key) => {
                (key.group_id, ConsumerEntry::Assignment(key.member_id.detached(), read(value)?))
            }
            GroupRecordKey::ConsumerGroupRegularExpression(key) => {
                let regex = key.regular_expression.detached();
                (key.group_id, ConsumerEntry::Regex(regex, read(value)?.map(detached_regex)))
            }
            _ => return Ok(None),
        };
        Ok(Some(ConsumerRecord { group: group.detached(), entry }))
    }

    /// The key and the value to write.
    /// The third element is the value's version. A value of `None` is a tombstone.
    pub(crate) fn to_parts(&self) -> (GroupRecordKey, Option<GroupRecordValue>, i16) {
        let group_id = self.group.clone();
        let (key, value) = match &self.entry {
            ConsumerEntry::Group(value) => (
                GroupRecordKey::ConsumerGroupMetadata(ConsumerGroupMetadataKey { group_id }),
                value.clone().map(GroupRecordValue::ConsumerGroupMetadata),
            ),
            ConsumerEntry::PartitionMetadata(value) => (
                GroupRecordKey::ConsumerGroupPartitionMetadata(ConsumerGroupPartitionMetadataKey { group_id }),
                value.clone().map(GroupRecordValue::ConsumerGroupPartitionMetadata),
            ),
            ConsumerEntry::Member(member_id, value) => (
                GroupRecordKey::ConsumerGroupMemberMetadata(ConsumerGroupMemberMetadataKey {
                    group_id,
                    member_id: member_id.clone(),
                }),
                value.clone().map(GroupRecordValue::ConsumerGroupMemberMetadata),
            ),
            ConsumerEntry::TargetEpoch(value) => (
                GroupRecordKey::ConsumerGroupTargetAssignmentMetadata(ConsumerGroupTargetAssignmentMetadataKey {
                    group_id,
                }),
                value.clone().map(GroupRecordValue::ConsumerGroupTargetAssignmentMetadata),
            ),
            ConsumerEntry::Target(member_id, value) => (
                GroupRecordKey::ConsumerGroupTargetAssignmentMember(ConsumerGroupTargetAssignmentMemberKey {
                    group_id,
                    member_id: member_id.clone(),
                }),
                value.clone().map(GroupRecordValue::ConsumerGroupTargetAssignmentMember),
            ),
            ConsumerEntry::Assignment(member_id, value) => (
                GroupRecordKey::ConsumerGroupCurrentMemberAssignment(ConsumerGroupCurrentMemberAssignmentKey {
                    group_id,
                    member_id: member_id.clone(),
                }),
                value.clone().map(GroupRecordValue::ConsumerGroupCurrentMemberAssignment),
            ),
            ConsumerEntry::Regex(regex, value) => (
                GroupRecordKey::ConsumerGroupRegularExpression(ConsumerGroupRegularExpressionKey {
                    group_id,
                    regular_expression: regex.clone(),
                }),
                value.clone().map(GroupRecordValue::ConsumerGroupRegularExpression),
            ),
        };
        (key, value, VALUE_VERSION)
    }
}

/// Decodes a value. A tombstone gives `None`.
fn read<V: CoordinatorValue>(value: Option<Bytes>) -> Result<Option<V>, RecordError> {
    value.map(decode_value).transpose().map_err(RecordError::from)
}

fn detach(text: &mut Str) {
    *text = text.detached();
}

fn detached_member(mut value: ConsumerGroupMemberMetadataValue) -> ConsumerGroupMemberMetadataValue {
    value.instance_id.iter_mut().for_each(detach);
    value.rack_id.iter_mut().for_each(detach);
    detach(&mut value.client_id);
    detach(&mut value.client_host);
    value.subscribed_topic_names.iter_mut().for_each(detach);
    value.subscribed_topic_regex.iter_mut().for_each(detach);
    value.server_assignor.iter_mut().for_each(detach);
    let classic = value.classic_member_metadata.iter_mut();
    for protocol in classic.flat_map(|classic| &mut classic.supported_protocols) {
        detach(&mut protocol.name);
        protocol.metadata = Bytes::copy_from_slice(&protocol.metadata);
    }
    value
}

fn detached_topics(mut value: ConsumerGroupPartitionMetadataValue) -> ConsumerGroupPartitionMetadataValue {
    for topic in &mut value.topics {
        detach(&mut topic.topic_name);
        topic.partition_metadata.iter_mut().flat_map(|partition| &mut partition.racks).for_each(detach);
    }
    value
}

fn detached_regex(mut value: ConsumerGroupRegularExpressionValue) -> ConsumerGroupRegularExpressionValue {
    value.topics.iter_mut().for_each(detach);
    value
}
