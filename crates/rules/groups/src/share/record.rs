//! The records of a share group in `__consumer_offsets`: Kafka's types 10 to 15. `None` is a tombstone.

use std::sync::Arc;

use bytes::Bytes;
use internal_records::coordinator::{CoordinatorValue, decode_value};
use internal_records::share_group_current_member_assignment_value::AssignedPartition;
use internal_records::share_group_state_partition_metadata_value::{
    DeletingTopic, InitializedTopic, InitializingTopic,
};
use internal_records::share_group_target_assignment_member_value::TopicPartition;
use internal_records::{
    GroupRecordKey as Key, GroupRecordValue as Value, RecordError,
    ShareGroupCurrentMemberAssignmentKey as AssignmentKey, ShareGroupCurrentMemberAssignmentValue as AssignmentValue,
    ShareGroupMemberMetadataKey as MemberKey, ShareGroupMemberMetadataValue as MemberValue,
    ShareGroupMetadataKey as GroupKey, ShareGroupMetadataValue as GroupValue,
    ShareGroupStatePartitionMetadataKey as TopicsKey, ShareGroupStatePartitionMetadataValue as TopicsValue,
    ShareGroupTargetAssignmentMemberKey as TargetKey, ShareGroupTargetAssignmentMemberValue as TargetValue,
    ShareGroupTargetAssignmentMetadataKey as TargetEpochKey,
    ShareGroupTargetAssignmentMetadataValue as TargetEpochValue,
};
use types::{Str, TimestampMs, Uuid};

use super::carried;
use super::group::{ShareAssignment, ShareGroup, ShareMember, StateTopics};
use crate::Partitions;

/// The only version of these values.
const VALUE_VERSION: i16 = 0;
/// The size of a topic in a list, without its name and partitions.
const TOPIC_BYTES: usize = 24;

/// One record about a share group.
#[derive(Clone, Debug, PartialEq)]
pub struct ShareRecord {
    pub(crate) group: Str,
    pub(super) entry: Entry,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Entry {
    /// The group epoch and the hash of the subscribed topics.
    Group(Option<(i32, i64)>),
    /// The group epoch for which the targets were computed, and the time of that computation.
    TargetEpoch(Option<(i32, TimestampMs)>),
    /// A member's client, rack and subscription. This and the next two variants start with the member id.
    Member(Str, Option<Arc<ShareMember>>),
    /// A member's target: the partitions that the assignor has chosen for it.
    Target(Str, Option<Arc<Partitions>>),
    /// A member's current epoch and partitions.
    Assignment(Str, Option<ShareAssignment>),
    /// The partitions for which share coordinators have, or may have, state of the group.
    Topics(Option<Arc<StateTopics>>),
}

/// `Partitions` as a list of one of the generated structs.
macro_rules! listed {
    ($partitions:expr, $topic:ident $(, $name:expr)?) => {
        Vec::from_iter($partitions.iter().map(|(id, numbers)| $topic {
            topic_id: *id,
            $(topic_name: $name(id),)?
            partitions: numbers.iter().copied().collect(),
            ..Default::default()
        }))
    };
}

/// The reverse of `listed!`.
macro_rules! partitions {
    ($list:expr) => {
        crate::consumer::collect($list.into_iter().map(|topic| (topic.topic_id, topic.partitions)))
    };
}

impl Entry {
    pub(super) fn is_tombstone(&self) -> bool {
        use Entry::*;
        matches!(
            self,
            Group(None) | TargetEpoch(None) | Member(_, None) | Target(_, None) | Assignment(_, None) | Topics(None)
        )
    }

    /// An upper estimate of its encoded size, without the fixed overhead that `GroupRecord` adds for every record.
    pub(super) fn estimated_bytes(&self) -> usize {
        // A partition number takes four bytes.
        let partitions_bytes =
            |partitions: &Partitions| partitions.values().map(|numbers| TOPIC_BYTES + 4 * numbers.len()).sum::<usize>();
        match self {
            Entry::Group(_) | Entry::TargetEpoch(_) | Entry::Topics(None) => 0,
            Entry::Member(id, None) | Entry::Target(id, None) | Entry::Assignment(id, None) => id.len(),
            Entry::Member(id, Some(state)) => {
                // `TOPIC_BYTES` also serves as a generous overhead for each string.
                let texts = [id, &state.client_id, &state.client_host]
                    .into_iter()
                    .chain(&state.rack_id)
                    .chain(state.topics.iter());
                texts.map(|text| TOPIC_BYTES + text.len()).sum()
            }
            Entry::Target(id, Some(state)) => id.len() + partitions_bytes(state),
            Entry::Assignment(id, Some(state)) => id.len() + partitions_bytes(&state.partitions),
            // A topic can be in two of the lists, so its name counts twice.
            Entry::Topics(Some(state)) => {
                let names = state.names.values().map(|name| TOPIC_BYTES + 2 * name.len());
                let deleted = state.deleted.iter().map(|name| TOPIC_BYTES + name.len());
                partitions_bytes(&state.initializing)
                    + partitions_bytes(&state.initialized)
                    + names.chain(deleted).sum::<usize>()
                    + carried::encoded_bytes(&state.carried)
            }
        }
    }
}

impl ShareRecord {
    pub(crate) fn is_tombstone(&self) -> bool {
        self.entry.is_tombstone()
    }

    pub(crate) fn removes_group(&self) -> bool {
        matches!(self.entry, Entry::Group(None))
    }

    pub(crate) fn starts_epoch(&self) -> bool {
        matches!(self.entry, Entry::Group(Some(_)))
    }

    pub(crate) fn apply_to(&self, group: &mut ShareGroup) {
        group.apply(&self.entry);
    }

    /// An upper estimate of its size, without the frame of a record.
    pub(crate) fn estimated_bytes(&self) -> usize {
        self.group.len() + self.entry.estimated_bytes()
    }

    /// Decodes a record. Returns `None` for a key of another type.
    /// Strings are detached: copied out of the log's read buffer, which they would otherwise keep allocated.
    pub(crate) fn from_parts(key: Key, value: Option<Bytes>) -> Result<Option<ShareRecord>, RecordError> {
        let (group, entry) = match key {
            Key::ShareGroupMetadata(key) => {
                (key.group_id, Entry::Group(read(value, |group: GroupValue| (group.epoch, group.metadata_hash))?))
            }
            Key::ShareGroupTargetAssignmentMetadata(key) => {
                let epoch = |target: TargetEpochValue| (target.assignment_epoch, target.assignment_timestamp);
                (key.group_id, Entry::TargetEpoch(read(value, epoch)?))
            }
            Key::ShareGroupMemberMetadata(key) => {
                (key.group_id, Entry::Member(key.member_id.detached(), read(value, member)?))
            }
            Key::ShareGroupTargetAssignmentMember(key) => {
                let target = |target: TargetValue| Arc::new(partitions!(target.topic_partitions));
                (key.group_id, Entry::Target(key.member_id.detached(), read(value, target)?))
            }
            Key::ShareGroupCurrentMemberAssignment(key) => {
                (key.group_id, Entry::Assignment(key.member_id.detached(), read(value, assignment)?))
            }
            Key::ShareGroupStatePartitionMetadata(key) => (key.group_id, Entry::Topics(read(value, topics)?)),
            _ => return Ok(None),
        };
        Ok(Some(ShareRecord { group: group.detached(), entry }))
    }

    /// Converts the record to Kafka's generated types: the key, the value or `None` for a tombstone, and its version.
    pub(crate) fn to_parts(&self) -> (Key, Option<Value>, i16) {
        let group_id = self.group.clone();
        let (key, value) = match self.entry.clone() {
            Entry::Group(value) => {
                let value =
                    value.map(|(epoch, metadata_hash)| GroupValue { epoch, metadata_hash, ..Default::default() });
                (GroupKey { group_id }.into(), value.map(Value::ShareGroupMetadata))
            }
            Entry::TargetEpoch(value) => {
                let value = value.map(|(assignment_epoch, assignment_timestamp)| TargetEpochValue {
                    assignment_epoch,
                    assignment_timestamp,
                    ..Default::default()
                });
                (TargetEpochKey { group_id }.into(), value.map(Value::ShareGroupTargetAssignmentMetadata))
            }
            Entry::Member(member_id, state) => {
                (MemberKey { group_id, member_id }.into(), state.as_deref().map(member_value))
            }
            Entry::Target(member_id, state) => {
                let value = state.map(|partitions| TargetValue {
                    topic_partitions: listed!(partitions, TopicPartition),
                    ..Default::default()
                });
                (TargetKey { group_id, member_id }.into(), value.map(Value::ShareGroupTargetAssignmentMember))
            }
            Entry::Assignment(member_id, state) => {
                (AssignmentKey { group_id, member_id }.into(), state.map(assignment_value))
            }
            Entry::Topics(state) => (TopicsKey { group_id }.into(), state.as_deref().map(topics_value)),
        };
        (key, value, VALUE_VERSION)
    }
}

/// Decodes and converts a value. A tombstone gives `None`.
fn read<V: CoordinatorValue, T>(value: Option<Bytes>, convert: impl Fn(V) -> T) -> Result<Option<T>, RecordError> {
    Ok(value.map(decode_value).transpose()?.map(convert))
}

fn member(value: MemberValue) -> Arc<ShareMember> {
    Arc::new(ShareMember {
        rack_id: value.rack_id.as_ref().map(Str::detached),
        client_id: value.client_id.detached(),
        client_host: value.client_host.detached(),
        topics: Arc::new(value.subscribed_topic_names.iter().map(Str::detached).collect()),
    })
}

fn member_value(member: &ShareMember) -> Value {
    Value::ShareGroupMemberMetadata(MemberValue {
        rack_id: member.rack_id.clone(),
        client_id: member.client_id.clone(),
        client_host: member.client_host.clone(),
        subscribed_topic_names: member.topics.iter().cloned().collect(),
        ..Default::default()
    })
}

fn assignment(value: AssignmentValue) -> ShareAssignment {
    let partitions = Arc::new(partitions!(value.assigned_partitions));
    ShareAssignment { epoch: value.member_epoch, previous_epoch: value.previous_member_epoch, partitions }
}

/// The member's state is always 0, Stable.
fn assignment_value(assignment: ShareAssignment) -> Value {
    Value::ShareGroupCurrentMemberAssignment(AssignmentValue {
        member_epoch: assignment.epoch,
        previous_member_epoch: assignment.previous_epoch,
        assigned_partitions: listed!(assignment.partitions, AssignedPartition),
        ..Default::default()
    })
}

/// `deleting` has the topics whose share state is being deleted. `deleted` has the names of topics that were themselves
/// deleted while the group had state in them. Those names, and the start offsets that a restore or a mirror has carried
/// here, are in Vltava's own tagged fields.
fn topics(value: TopicsValue) -> Arc<StateTopics> {
    let initializing = value.initializing_topics.iter().map(|topic| (topic.topic_id, topic.topic_name.detached()));
    let initialized = value.initialized_topics.iter().map(|topic| (topic.topic_id, topic.topic_name.detached()));
    let deleting = value.deleting_topics.iter().map(|topic| (topic.topic_id, topic.topic_name.detached()));
    let names = initializing.chain(initialized).chain(deleting).collect();
    let deleted = value.deleted_topics().into_iter().flat_map(|names| names.split(','));
    Arc::new(StateTopics {
        names,
        deleted: deleted.map(Str::from).collect(),
        carried: value.carried_offsets().and_then(|bytes| carried::decode(bytes)).unwrap_or_default(),
        initializing: partitions!(value.initializing_topics),
        initialized: partitions!(value.initialized_topics),
        deleting: value.deleting_topics.iter().map(|topic| topic.topic_id).collect(),
    })
}

fn topics_value(topics: &StateTopics) -> Value {
    let name = |id: &Uuid| topics.names.get(id).cloned().unwrap_or_default();
    let deleting = |id: &Uuid| DeletingTopic { topic_id: *id, topic_name: name(id), ..Default::default() };
    let mut value = TopicsValue {
        initializing_topics: listed!(topics.initializing, InitializingTopic, name),
        initialized_topics: listed!(topics.initialized, InitializedTopic, name),
        deleting_topics: topics.deleting.iter().map(deleting).collect(),
        ..Default::default()
    };
    if !topics.deleted.is_empty() {
        let names: Vec<&str> = topics.deleted.iter().map(Str::as_str).collect();
        // A topic's name cannot contain a comma.
        value.set_deleted_topics(names.join(","));
    }
    if !topics.carried.is_empty() {
        value.set_carried_offsets(carried::encode(&topics.carried));
    }
    Value::ShareGroupStatePartitionMetadata(value)
}
