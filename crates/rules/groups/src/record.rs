//! `GroupRecord`: one record of a partition of `__consumer_offsets`.
//!
//! Records of unknown types are kept unchanged and have no effect.

use bytes::Bytes;
use internal_records::{GroupMetadataKey, GroupMetadataValue, OffsetCommitKey, OffsetCommitValue};
use types::Str;

use crate::consumer::ConsumerRecord;
use crate::offsets::OffsetAndMetadata;
use crate::share::ShareRecord;
use crate::streams::StreamsRecord;

/// The producer of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Producer {
    /// The producer's id.
    pub id: i64,
    /// Its epoch, for the header of the batch.
    pub epoch: i16,
}

/// One entry of the log.
#[derive(Clone, Debug, PartialEq)]
pub enum GroupRecord {
    /// Commits or deletes an offset.
    OffsetCommit {
        /// The group, topic and partition.
        key: OffsetCommitKey,
        /// `None` removes it.
        value: Option<OffsetCommitValue>,
    },
    /// Stores a group's new generation or state, or deletes the group.
    GroupMetadata {
        /// The group.
        key: GroupMetadataKey,
        /// `None` removes it.
        value: Option<GroupMetadataValue>,
    },
    /// A record of a group of the consumer protocol.
    Consumer(ConsumerRecord),
    /// A record of a streams group.
    Streams(StreamsRecord),
    /// A record of a share group.
    Share(ShareRecord),
    /// An offset that takes effect when its transaction commits: a record of a transactional batch of this producer.
    TransactionalOffsetCommit {
        /// The transaction's producer.
        producer: Producer,
        /// The group, topic and partition.
        key: OffsetCommitKey,
        /// The offset.
        value: OffsetCommitValue,
    },
    /// The transaction of this producer ended: a control batch.
    EndTransaction {
        /// The transaction's producer.
        producer: Producer,
        /// The epoch of the transaction coordinator that ended it.
        coordinator_epoch: i32,
        /// False if the transaction was aborted.
        committed: bool,
    },
    /// A record of an unknown type, kept unchanged.
    Unknown {
        /// The key's bytes, with the type number in front.
        key: Bytes,
        /// The value's bytes, with the version in front; `None` is a tombstone.
        value: Option<Bytes>,
    },
}

/// A generous estimate of a record's overhead: lengths, deltas and version numbers.
const FRAME_BYTES: usize = 64;
/// The same for one member inside a group's record.
const MEMBER_FRAME_BYTES: usize = 32;

impl GroupRecord {
    pub(crate) fn offset(group: &Str, topic: &Str, partition: i32, offset: &OffsetAndMetadata) -> GroupRecord {
        GroupRecord::OffsetCommit { key: offset_key(group, topic, partition), value: Some(offset.to_value()) }
    }

    pub(crate) fn transactional_offset(
        producer: Producer,
        group: &Str,
        topic: &Str,
        partition: i32,
        offset: &OffsetAndMetadata,
    ) -> GroupRecord {
        GroupRecord::TransactionalOffsetCommit {
            producer,
            key: offset_key(group, topic, partition),
            value: offset.to_value(),
        }
    }

    pub(crate) fn offset_tombstone(group: &Str, topic: &Str, partition: i32) -> GroupRecord {
        GroupRecord::OffsetCommit { key: offset_key(group, topic, partition), value: None }
    }

    pub(crate) fn group(group: &Str, value: GroupMetadataValue) -> GroupRecord {
        GroupRecord::GroupMetadata { key: GroupMetadataKey { group: group.clone() }, value: Some(value) }
    }

    pub(crate) fn group_tombstone(group: &Str) -> GroupRecord {
        GroupRecord::GroupMetadata { key: GroupMetadataKey { group: group.clone() }, value: None }
    }

    /// The record's group. A transaction marker and a record of an unknown type have none.
    pub fn group_id(&self) -> Option<&Str> {
        match self {
            GroupRecord::OffsetCommit { key, .. } | GroupRecord::TransactionalOffsetCommit { key, .. } => {
                Some(&key.group)
            }
            GroupRecord::GroupMetadata { key, .. } => Some(&key.group),
            GroupRecord::Consumer(record) => Some(&record.group),
            GroupRecord::Streams(record) => Some(&record.group),
            GroupRecord::Share(record) => Some(&record.group),
            GroupRecord::EndTransaction { .. } | GroupRecord::Unknown { .. } => None,
        }
    }

    /// An upper estimate of its size in the log, for checks against the batch size limit without encoding the record.
    /// Fields of a fixed size count only through `FRAME_BYTES`.
    pub(crate) fn estimated_bytes(&self) -> usize {
        let content_bytes = match self {
            GroupRecord::OffsetCommit { key, value } => {
                offset_key_bytes(key) + value.as_ref().map_or(0, offset_value_bytes)
            }
            GroupRecord::TransactionalOffsetCommit { key, value, .. } => {
                offset_key_bytes(key) + offset_value_bytes(value)
            }
            GroupRecord::GroupMetadata { key, value } => key.group.len() + value.as_ref().map_or(0, group_value_bytes),
            GroupRecord::Consumer(record) => record.group.len() + record.entry.estimated_bytes(),
            GroupRecord::Streams(record) => record.estimated_bytes(),
            GroupRecord::Share(record) => record.estimated_bytes(),
            GroupRecord::EndTransaction { .. } => 0,
            GroupRecord::Unknown { key, value } => key.len() + value.as_ref().map_or(0, Bytes::len),
        };
        FRAME_BYTES + content_bytes
    }
}

fn offset_key(group: &Str, topic: &Str, partition: i32) -> OffsetCommitKey {
    OffsetCommitKey { group: group.clone(), topic: topic.clone(), partition }
}

fn offset_key_bytes(key: &OffsetCommitKey) -> usize {
    key.group.len() + key.topic.len()
}

fn offset_value_bytes(value: &OffsetCommitValue) -> usize {
    value.metadata.len()
}

fn group_value_bytes(value: &GroupMetadataValue) -> usize {
    let text = |text: &Option<Str>| text.as_ref().map_or(0, |text| text.len());
    let members = value.members.iter().map(|member| {
        MEMBER_FRAME_BYTES
            + member.member_id.len()
            + text(&member.group_instance_id)
            + member.client_id.len()
            + member.client_host.len()
            + member.subscription.len()
            + member.assignment.len()
    });
    value.protocol_type.len() + text(&value.protocol) + text(&value.leader) + members.sum::<usize>()
}
