//! Encodes and decodes a `GroupRecord` as the key and the value of a log record.
//!
//! Decoded records live long, so names and bytes are copied out of the log's large read buffers.

use bytes::Bytes;
use internal_records::coordinator::decode_value;
use internal_records::{
    GroupMetadataValue, GroupRecordKey, GroupRecordValue, LegacyOffsetCommitValue, OffsetCommitKey, OffsetCommitValue,
    RecordError,
};
use types::Str;

use crate::{ConsumerRecord, GroupRecord, Producer, ShareRecord, StreamsRecord};

/// Why a record cannot be read or written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CodecError {
    /// The bytes do not match the record type in the key.
    #[error("malformed group record: {0}")]
    Malformed(#[from] RecordError),
    /// A string is too long for the record format.
    #[error("cannot encode the record: {0}")]
    Unwritable(String),
}

impl GroupRecord {
    /// Decodes a record of a data batch in `__consumer_offsets`. A `value` of `None` is a tombstone. `producer` is the
    /// batch's producer if the batch is transactional. The caller handles the control batch that ends a transaction,
    /// and turns it into `GroupRecord::EndTransaction`.
    pub fn from_bytes(key: Bytes, value: Option<Bytes>, producer: Option<Producer>) -> Result<GroupRecord, CodecError> {
        match GroupRecordKey::from_bytes(key.clone()).map_err(RecordError::from)? {
            // This is Kafka's oldest record type for an offset. It is converted to the current one.
            GroupRecordKey::LegacyOffsetCommit(key) => {
                let value = value.map(decode_value).transpose().map_err(RecordError::from)?;
                // An offset's names and metadata stay in the read buffer here. They are copied when the offset is
                // stored.
                let key = OffsetCommitKey { group: key.group, topic: key.topic, partition: key.partition };
                Ok(offset_record(key, value.map(from_legacy), producer))
            }
            GroupRecordKey::OffsetCommit(key) => {
                let value = value.map(decode_value).transpose().map_err(RecordError::from)?;
                Ok(offset_record(key, value, producer))
            }
            // This is the state of a classic group. `detached` copies a name out of the read buffer.
            GroupRecordKey::GroupMetadata(key) => {
                let value = value.map(decode_value).transpose().map_err(RecordError::from)?;
                let key = internal_records::GroupMetadataKey { group: key.group.detached() };
                Ok(GroupRecord::GroupMetadata { key, value: value.map(detached_group) })
            }
            // Each `from_parts` returns `None` for a key of another group type.
            parsed_key => {
                if let Some(record) = ConsumerRecord::from_parts(parsed_key.clone(), value.clone())? {
                    Ok(GroupRecord::Consumer(record))
                } else if let Some(record) = ShareRecord::from_parts(parsed_key.clone(), value.clone())? {
                    Ok(GroupRecord::Share(record))
                } else if let Some(record) = StreamsRecord::from_parts(parsed_key, value.clone())? {
                    Ok(GroupRecord::Streams(record))
                } else {
                    // A record of an unknown type keeps its bytes, and is no error.
                    Ok(GroupRecord::Unknown { key, value })
                }
            }
        }
    }

    /// The key and the value to write, in the versions that Kafka writes. `None` for the end of a transaction, which is
    /// a control batch.
    pub fn to_bytes(&self) -> Result<Option<(Bytes, Option<Bytes>)>, CodecError> {
        match self {
            GroupRecord::OffsetCommit { key, value } => {
                let key = key_bytes(&GroupRecordKey::OffsetCommit(key.clone()))?;
                Ok(Some((key, value.as_ref().map(offset_bytes).transpose()?)))
            }
            GroupRecord::TransactionalOffsetCommit { key, value, .. } => {
                let key = key_bytes(&GroupRecordKey::OffsetCommit(key.clone()))?;
                Ok(Some((key, Some(offset_bytes(value)?))))
            }
            GroupRecord::GroupMetadata { key, value } => {
                let key = key_bytes(&GroupRecordKey::GroupMetadata(key.clone()))?;
                Ok(Some((key, value.as_ref().map(group_bytes).transpose()?)))
            }
            GroupRecord::Consumer(record) => parts_bytes(record.to_parts()).map(Some),
            GroupRecord::Streams(record) => parts_bytes(record.to_parts()).map(Some),
            GroupRecord::Share(record) => parts_bytes(record.to_parts()).map(Some),
            GroupRecord::EndTransaction { .. } => Ok(None),
            GroupRecord::Unknown { key, value } => Ok(Some((key.clone(), value.clone()))),
        }
    }
}

/// An offset in a transactional batch is pending until its transaction ends. A tombstone always takes effect at once.
fn offset_record(key: OffsetCommitKey, value: Option<OffsetCommitValue>, producer: Option<Producer>) -> GroupRecord {
    match (value, producer) {
        (Some(value), Some(producer)) => GroupRecord::TransactionalOffsetCommit { producer, key, value },
        (value, _) => GroupRecord::OffsetCommit { key, value },
    }
}

fn from_legacy(value: LegacyOffsetCommitValue) -> OffsetCommitValue {
    OffsetCommitValue {
        offset: value.offset,
        metadata: value.metadata,
        commit_timestamp: value.commit_timestamp,
        ..Default::default()
    }
}

/// Copies the names and bytes out of the read buffer.
fn detached_group(mut value: GroupMetadataValue) -> GroupMetadataValue {
    value.protocol_type = value.protocol_type.detached();
    value.protocol = value.protocol.as_ref().map(Str::detached);
    value.leader = value.leader.as_ref().map(Str::detached);
    for member in &mut value.members {
        member.member_id = member.member_id.detached();
        member.group_instance_id = member.group_instance_id.as_ref().map(Str::detached);
        member.client_id = member.client_id.detached();
        member.client_host = member.client_host.detached();
        member.subscription = Bytes::copy_from_slice(&member.subscription);
        member.assignment = Bytes::copy_from_slice(&member.assignment);
    }
    value
}

/// Encodes a key, and a value in the given version. A value of `None` is a tombstone.
fn parts_bytes(
    (key, value, version): (GroupRecordKey, Option<GroupRecordValue>, i16),
) -> Result<(Bytes, Option<Bytes>), CodecError> {
    let value = value.map(|value| value.to_bytes(version)).transpose();
    Ok((key_bytes(&key)?, value.map_err(|error| CodecError::Unwritable(error.to_string()))?))
}

fn key_bytes(key: &GroupRecordKey) -> Result<Bytes, CodecError> {
    key.to_bytes().map_err(|error| CodecError::Unwritable(error.to_string()))
}

fn offset_bytes(value: &OffsetCommitValue) -> Result<Bytes, CodecError> {
    // The version is 1 for an offset with an expiry time, which later versions lack, and otherwise 4.
    let written = GroupRecordValue::OffsetCommit(value.clone()).to_bytes(value.written_version());
    written.map_err(|error| CodecError::Unwritable(error.to_string()))
}

fn group_bytes(value: &GroupMetadataValue) -> Result<Bytes, CodecError> {
    let written = GroupRecordValue::GroupMetadata(value.clone()).to_bytes(GroupMetadataValue::WRITTEN_VERSION);
    written.map_err(|error| CodecError::Unwritable(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::offsets::OffsetAndMetadata;

    fn round_trip(record: &GroupRecord, producer: Option<Producer>) -> GroupRecord {
        let (key, value) = record.to_bytes().unwrap().unwrap();
        GroupRecord::from_bytes(key, value, producer).unwrap()
    }

    fn offset(expire_timestamp: Option<i64>) -> OffsetAndMetadata {
        OffsetAndMetadata {
            offset: 42,
            leader_epoch: -1,
            metadata: Str::from("half way"),
            commit_timestamp: 1_000,
            expire_timestamp,
            topic_id: types::Uuid::ZERO,
            is_local: false,
            is_reset: false,
            order: 0,
        }
    }

    #[test]
    fn offsets_and_groups_survive_the_log() {
        let (group, topic) = (Str::from("g"), Str::from("t"));
        for record in [
            GroupRecord::offset(&group, &topic, 3, &offset(None)),
            GroupRecord::offset(&group, &topic, 3, &offset(Some(9_000))),
            GroupRecord::offset_tombstone(&group, &topic, 3),
            GroupRecord::group_tombstone(&group),
            GroupRecord::group(&group, GroupMetadataValue { generation: 7, ..Default::default() }),
        ] {
            assert_eq!(round_trip(&record, None), record);
        }
    }

    #[test]
    fn an_offset_in_a_transactional_batch_is_pending() {
        let producer = Producer { id: 5, epoch: 1 };
        let (group, topic) = (Str::from("g"), Str::from("t"));
        let record = GroupRecord::transactional_offset(producer, &group, &topic, 0, &offset(None));
        assert_eq!(round_trip(&record, Some(producer)), record);
    }

    #[test]
    fn the_oldest_offsets_are_understood() {
        let key = Bytes::from_static(b"\0\0\0\x01g\0\x01t\0\0\0\x03");
        let value = Bytes::from_static(b"\0\0\0\0\0\0\0\0\0\x2a\0\0\0\0\0\0\0\0\x03\xe8");
        let record = GroupRecord::from_bytes(key, Some(value), None).unwrap();
        let GroupRecord::OffsetCommit { key, value: Some(value) } = record else { panic!("another record") };
        assert_eq!((key.group.as_str(), key.topic.as_str(), key.partition), ("g", "t", 3));
        assert_eq!((value.offset, value.commit_timestamp), (42, 1_000));
    }

    #[test]
    fn records_of_other_groups_are_kept_as_they_are() {
        let record =
            GroupRecord::Unknown { key: Bytes::from_static(b"\x03\xe7x"), value: Some(Bytes::from_static(b"y")) };
        assert_eq!(round_trip(&record, None), record);
    }

    #[test]
    fn truncated_bytes_are_malformed() {
        assert!(GroupRecord::from_bytes(Bytes::from_static(b"\0"), None, None).is_err());
        assert!(GroupRecord::from_bytes(Bytes::from_static(b"\0\x02\0\x05g"), None, None).is_err());
    }
}
