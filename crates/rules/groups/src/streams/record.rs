//! The records of a streams group in `__consumer_offsets`: Kafka's types 17 and 19 to 23. `None` is a tombstone.

use bytes::Bytes;
use internal_records::coordinator::{CoordinatorValue, decode_value};
use internal_records::{
    GroupRecordKey as Key, GroupRecordValue as Value, RecordError, StreamsGroupCurrentMemberAssignmentKey,
    StreamsGroupCurrentMemberAssignmentValue, StreamsGroupMemberMetadataKey, StreamsGroupMemberMetadataValue,
    StreamsGroupMetadataKey, StreamsGroupMetadataValue, StreamsGroupTargetAssignmentMemberKey,
    StreamsGroupTargetAssignmentMemberValue, StreamsGroupTargetAssignmentMetadataKey,
    StreamsGroupTargetAssignmentMetadataValue, StreamsGroupTopologyKey, StreamsGroupTopologyValue,
};
use types::Str;

use super::{member, topology};

/// The only version of these values.
const VALUE_VERSION: i16 = 0;
/// The size of a task list without its subtopology id and partitions.
const LIST_BYTES: usize = 24;
/// The size of an int32: a partition or an epoch.
const NUMBER_BYTES: usize = 4;

/// One record about a streams group.
#[derive(Clone, Debug, PartialEq)]
pub struct StreamsRecord {
    pub(crate) group: Str,
    pub(super) entry: Entry,
}

/// The key and the value of a record, without the group id. A `Str` is a member id.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Entry {
    Group(Option<StreamsGroupMetadataValue>),
    Topology(Option<StreamsGroupTopologyValue>),
    Member(Str, Option<StreamsGroupMemberMetadataValue>),
    TargetEpoch(Option<StreamsGroupTargetAssignmentMetadataValue>),
    Target(Str, Option<StreamsGroupTargetAssignmentMemberValue>),
    Assignment(Str, Option<StreamsGroupCurrentMemberAssignmentValue>),
}

impl Entry {
    pub(super) fn target_epoch(assignment_epoch: i32, assignment_timestamp: i64) -> Entry {
        Entry::TargetEpoch(Some(StreamsGroupTargetAssignmentMetadataValue {
            assignment_epoch,
            assignment_timestamp,
            ..Default::default()
        }))
    }

    /// The tombstones of a member, in the order that Kafka's replay requires.
    pub(super) fn member_tombstones(id: &Str) -> [Entry; 3] {
        [Entry::Assignment(id.clone(), None), Entry::Target(id.clone(), None), Entry::Member(id.clone(), None)]
    }
}

/// The size of task lists in which a partition takes this many numbers.
macro_rules! list_bytes {
    ($numbers:expr; $($lists:expr),+) => {
        0 $(+ $lists
            .iter()
            .map(|list| LIST_BYTES + list.subtopology_id.len() + list.partitions.len() * $numbers * NUMBER_BYTES)
            .sum::<usize>())+
    };
}

impl StreamsRecord {
    pub(crate) fn is_tombstone(&self) -> bool {
        use Entry::*;
        matches!(
            self.entry,
            Group(None) | Topology(None) | Member(_, None) | TargetEpoch(None) | Target(_, None) | Assignment(_, None)
        )
    }

    pub(crate) fn removes_group(&self) -> bool {
        matches!(self.entry, Entry::Group(None))
    }

    /// Whether it writes the group's metadata, which happens once for each new group epoch.
    pub(crate) fn starts_epoch(&self) -> bool {
        matches!(self.entry, Entry::Group(Some(_)))
    }

    /// An upper estimate of its size, without the frame of a record.
    /// Warm-up tasks are not counted, because no assignor produces them.
    pub(crate) fn estimated_bytes(&self) -> usize {
        let entry = match &self.entry {
            // These values have only a few numbers and at most one short config, so a constant stands for their size.
            Entry::Group(_) | Entry::TargetEpoch(_) => 2 * LIST_BYTES,
            Entry::Topology(value) => value.as_ref().map_or(0, topology::value_bytes),
            Entry::Member(id, value) => id.len() + value.as_ref().map_or(0, member::metadata_bytes),
            Entry::Target(id, value) => {
                id.len() + value.as_ref().map_or(0, |target| list_bytes!(1; target.active_tasks, target.standby_tasks))
            }
            Entry::Assignment(id, value) => {
                // An active task takes two numbers: its partition and the epoch at which it was assigned. A standby
                // takes one.
                let lists = |assignment: &StreamsGroupCurrentMemberAssignmentValue| {
                    list_bytes!(2; assignment.active_tasks, assignment.active_tasks_pending_revocation)
                        + list_bytes!(1; assignment.standby_tasks, assignment.standby_tasks_pending_revocation)
                };
                id.len() + value.as_ref().map_or(0, lists)
            }
        };
        self.group.len() + entry
    }

    /// Decodes a record. Returns `None` for a key of another type.
    pub(crate) fn from_parts(key: Key, value: Option<Bytes>) -> Result<Option<StreamsRecord>, RecordError> {
        let (group, entry) = match key {
            Key::StreamsGroupMetadata(key) => (key.group_id, Entry::Group(read(value)?)),
            Key::StreamsGroupTopology(key) => (key.group_id, Entry::Topology(read(value)?)),
            Key::StreamsGroupMemberMetadata(key) => (key.group_id, Entry::Member(key.member_id, read(value)?)),
            Key::StreamsGroupTargetAssignmentMetadata(key) => (key.group_id, Entry::TargetEpoch(read(value)?)),
            Key::StreamsGroupTargetAssignmentMember(key) => (key.group_id, Entry::Target(key.member_id, read(value)?)),
            Key::StreamsGroupCurrentMemberAssignment(key) => {
                (key.group_id, Entry::Assignment(key.member_id, read(value)?))
            }
            _ => return Ok(None),
        };
        // `detached` copies the id, so that the record does not keep the log's buffer alive.
        Ok(Some(StreamsRecord { group: group.detached(), entry }))
    }

    /// The key, the value and the value's version.
    pub(crate) fn to_parts(&self) -> (Key, Option<Value>, i16) {
        let group_id = self.group.clone();
        let (key, value) = match self.entry.clone() {
            Entry::Group(value) => (
                Key::StreamsGroupMetadata(StreamsGroupMetadataKey { group_id }),
                value.map(Value::StreamsGroupMetadata),
            ),
            Entry::Topology(value) => (
                Key::StreamsGroupTopology(StreamsGroupTopologyKey { group_id }),
                value.map(Value::StreamsGroupTopology),
            ),
            Entry::Member(member_id, value) => (
                Key::StreamsGroupMemberMetadata(StreamsGroupMemberMetadataKey { group_id, member_id }),
                value.map(Value::StreamsGroupMemberMetadata),
            ),
            Entry::TargetEpoch(value) => (
                Key::StreamsGroupTargetAssignmentMetadata(StreamsGroupTargetAssignmentMetadataKey { group_id }),
                value.map(Value::StreamsGroupTargetAssignmentMetadata),
            ),
            Entry::Target(member_id, value) => (
                Key::StreamsGroupTargetAssignmentMember(StreamsGroupTargetAssignmentMemberKey { group_id, member_id }),
                value.map(Value::StreamsGroupTargetAssignmentMember),
            ),
            Entry::Assignment(member_id, value) => (
                Key::StreamsGroupCurrentMemberAssignment(StreamsGroupCurrentMemberAssignmentKey {
                    group_id,
                    member_id,
                }),
                value.map(Value::StreamsGroupCurrentMemberAssignment),
            ),
        };
        (key, value, VALUE_VERSION)
    }
}

fn read<V: CoordinatorValue>(value: Option<Bytes>) -> Result<Option<V>, RecordError> {
    value.map(decode_value).transpose().map_err(RecordError::from)
}
