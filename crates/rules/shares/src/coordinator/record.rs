//! The records of `__share_group_state`: Kafka's ShareSnapshot and ShareUpdate.

use bytes::Bytes;
use internal_records::coordinator::{decode_value, encode_key, encode_value};
use internal_records::tags::ShareFenceField;
use internal_records::{
    ShareRecordKey, ShareSnapshotKey, ShareSnapshotValue, ShareUpdateKey, ShareUpdateValue, share_snapshot_value,
    share_update_value,
};
use types::{NO_OFFSET, Offset, TimestampMs};

use super::order::Fence;
use super::{DeletedRecords, LogEpoch, OrderId, ShareKey, ShareState, SkippedRecords};
use crate::{decode_batches, encode_batches};

/// The only version of the values.
const VALUE_VERSION: i16 = 0;
/// An upper bound for a record and its batch header, without the group id and the state batches.
const FRAME_BYTES: usize = 287;
/// The encoded size of a state batch.
const BATCH_BYTES: usize = 20;
const UNKNOWN_STATE: &str = "unknown delivery state";

type CodecError = Box<dyn std::error::Error>;

/// One record of the log.
#[derive(Clone, Debug, PartialEq)]
pub struct ShareStateRecord {
    pub(super) key: ShareKey,
    pub(super) value: Value,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Value {
    /// A replay that includes this record may start at `replay_from`, unless that is -1. Kafka skips the field.
    Snapshot {
        snapshot: Snapshot,
        replay_from: Offset,
    },
    Update {
        snapshot_epoch: i32,
        change: ShareState,
    },
    Tombstone,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Snapshot {
    pub(super) epoch: i32,
    pub(super) created_ms: TimestampMs,
    pub(super) written_ms: TimestampMs,
    pub(super) state: ShareState,
    /// The group coordinator's request that last initialized the state. Older requests are rejected.
    /// Its `OrderId` is the leader epoch and the high watermark of the group's partition of `__consumer_offsets`.
    pub(super) fence: Option<Fence>,
}

/// An upper bound for the size of a record with this number of state batches.
pub(super) fn record_bytes(key: &ShareKey, batches: usize) -> usize {
    FRAME_BYTES + key.group.len() + batches * BATCH_BYTES
}

impl ShareStateRecord {
    /// Whether it is a ShareUpdate.
    pub fn is_update(&self) -> bool {
        matches!(self.value, Value::Update { .. })
    }

    /// Encodes the key and the value. The value is `None` for a tombstone.
    pub fn to_bytes(&self) -> Result<(Bytes, Option<Bytes>), CodecError> {
        let ShareKey { group: group_id, topic_id, partition } = self.key.clone();
        // A tombstone has the key of a snapshot.
        let key = if self.is_update() {
            encode_key(&ShareUpdateKey { group_id, topic_id, partition })?
        } else {
            encode_key(&ShareSnapshotKey { group_id, topic_id, partition })?
        };

        let value = match &self.value {
            Value::Snapshot { snapshot: Snapshot { epoch, created_ms, written_ms, state, fence }, replay_from } => {
                let mut value = ShareSnapshotValue {
                    snapshot_epoch: *epoch,
                    state_epoch: state.state_epoch,
                    leader_epoch: state.leader_epoch,
                    start_offset: state.start_offset,
                    delivery_complete_count: state.complete_count,
                    create_timestamp: *created_ms,
                    write_timestamp: *written_ms,
                    state_batches: encode_batches!(state.batches, share_snapshot_value),
                    ..Default::default()
                };
                // These are Vltava's tagged fields, which Kafka skips. `log_epoch` is a leader epoch of the topic's
                // log, by which a truncation is detected. `deleted` counts the records that were deleted before the
                // group had finished them.
                value.set_share_replay_from(Some(*replay_from).filter(|offset| *offset != NO_OFFSET));
                value.set_fence(fence.map(|Fence { id: OrderId(epoch, offset), at_ms }| ShareFenceField {
                    epoch,
                    offset,
                    at_ms,
                }));
                value.set_share_log_epoch(state.log_epoch.map(LogEpoch::to_field));
                value.set_share_deleted_records(state.deleted.map(DeletedRecords::to_field));
                value.set_share_skipped_records(state.skipped.map(SkippedRecords::to_field));
                Some(encode_value(&value, VALUE_VERSION)?)
            }
            // An update has one change, and the epoch of the snapshot that it follows.
            Value::Update { snapshot_epoch, change } => {
                let mut value = ShareUpdateValue {
                    snapshot_epoch: *snapshot_epoch,
                    leader_epoch: change.leader_epoch,
                    start_offset: change.start_offset,
                    delivery_complete_count: change.complete_count,
                    state_batches: encode_batches!(change.batches, share_update_value),
                    ..Default::default()
                };
                value.set_share_log_epoch(change.log_epoch.map(LogEpoch::to_field));
                value.set_share_deleted_records(change.deleted.map(DeletedRecords::to_field));
                value.set_share_skipped_records(change.skipped.map(SkippedRecords::to_field));
                Some(encode_value(&value, VALUE_VERSION)?)
            }
            Value::Tombstone => None,
        };
        Ok((key, value))
    }

    /// Decodes a record.
    pub fn from_bytes(key: Bytes, value: Option<Bytes>) -> Result<ShareStateRecord, CodecError> {
        match (ShareRecordKey::from_bytes(key)?, value) {
            (ShareRecordKey::ShareSnapshot(key), value) => {
                let key = ShareKey { group: key.group_id, topic_id: key.topic_id, partition: key.partition };
                let value = match value {
                    Some(bytes) => decode_snapshot(bytes)?,
                    None => Value::Tombstone,
                };
                Ok(ShareStateRecord { key, value })
            }
            (ShareRecordKey::ShareUpdate(key), Some(bytes)) => {
                let key = ShareKey { group: key.group_id, topic_id: key.topic_id, partition: key.partition };
                Ok(ShareStateRecord { key, value: decode_update(bytes)? })
            }
            // An update without a value is invalid too.
            _ => Err("unknown record type".into()),
        }
    }
}

fn decode_snapshot(bytes: Bytes) -> Result<Value, CodecError> {
    let value: ShareSnapshotValue = decode_value(bytes)?;
    let state = ShareState {
        log_epoch: value.share_log_epoch().and_then(LogEpoch::from_field),
        deleted: value.share_deleted_records().map(DeletedRecords::from_field),
        skipped: value.share_skipped_records().map(SkippedRecords::from_field),
        state_epoch: value.state_epoch,
        leader_epoch: value.leader_epoch,
        start_offset: value.start_offset,
        complete_count: value.delivery_complete_count,
        batches: decode_batches!(value.state_batches).ok_or(UNKNOWN_STATE)?,
    };
    let fence = value.fence().map(|field| Fence { id: OrderId(field.epoch, field.offset), at_ms: field.at_ms });
    let snapshot = Snapshot {
        epoch: value.snapshot_epoch,
        created_ms: value.create_timestamp,
        written_ms: value.write_timestamp,
        state,
        fence,
    };
    let replay_from = value.share_replay_from().unwrap_or(NO_OFFSET);
    Ok(Value::Snapshot { snapshot, replay_from })
}

fn decode_update(bytes: Bytes) -> Result<Value, CodecError> {
    let value: ShareUpdateValue = decode_value(bytes)?;
    // An update has no state epoch, because only an initialization changes that.
    let change = ShareState {
        log_epoch: value.share_log_epoch().and_then(LogEpoch::from_field),
        deleted: value.share_deleted_records().map(DeletedRecords::from_field),
        skipped: value.share_skipped_records().map(SkippedRecords::from_field),
        leader_epoch: value.leader_epoch,
        start_offset: value.start_offset,
        complete_count: value.delivery_complete_count,
        batches: decode_batches!(value.state_batches).ok_or(UNKNOWN_STATE)?,
        ..ShareState::default()
    };
    Ok(Value::Update { snapshot_epoch: value.snapshot_epoch, change })
}
