//! Lists partition offsets and deletes records from the start of a log.

use std::collections::BTreeMap;

use types::{ErrorCode, NO_EPOCH, Offset, TimestampMs, TopicPartition};
use wire::delete_records_request::{Partition as DeletedPartition, Topic as DeletedTopic};
use wire::list_offsets_request::{Partition, Topic};
use wire::{DeleteRecordsRequest, ListOffsetsRequest};

use super::collect::CollectMap;
use super::rounds::{Call, Route, by_topic, is_retriable, key, key_result};
use super::{Admin, AdminError, Each};
use crate::IsolationLevel;
use crate::join_all::Boxed;

/// The offset that [`Admin::list_offsets`] looks up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum OffsetSpec {
    /// The log start offset.
    Earliest,
    /// The end offset: the high watermark, or the last stable offset with `read_committed`.
    Latest,
    /// The first offset at or after this timestamp, in milliseconds since the Unix epoch.
    Timestamp(TimestampMs),
    /// The offset of the record with the highest timestamp (KIP-734).
    MaxTimestamp,
    /// The first offset on the broker's local disk (KIP-405).
    EarliestLocal,
    /// The last offset in tiered storage (KIP-1005).
    LatestTiered,
    /// The first offset that has not been copied to tiered storage yet (KIP-1023).
    EarliestPendingUpload,
}

impl OffsetSpec {
    /// The value of the timestamp field in ListOffsets.
    pub(crate) fn timestamp(self) -> i64 {
        match self {
            OffsetSpec::Timestamp(timestamp_ms) => timestamp_ms,
            OffsetSpec::Latest => -1,
            OffsetSpec::Earliest => -2,
            OffsetSpec::MaxTimestamp => -3,
            OffsetSpec::EarliestLocal => -4,
            OffsetSpec::LatestTiered => -5,
            OffsetSpec::EarliestPendingUpload => -6,
        }
    }

    /// The first version of ListOffsets that supports this lookup.
    fn since(self) -> i16 {
        match self {
            OffsetSpec::Earliest | OffsetSpec::Latest | OffsetSpec::Timestamp(_) => 1,
            OffsetSpec::MaxTimestamp => 7,
            OffsetSpec::EarliestLocal => 8,
            OffsetSpec::LatestTiered => 9,
            OffsetSpec::EarliestPendingUpload => 11,
        }
    }
}

/// The result of [`Admin::list_offsets`] for one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListedOffset {
    /// The offset; `None` if no record matches.
    pub offset: Option<Offset>,
    /// The record's timestamp; `None` if the lookup was not by timestamp, or no record matches.
    pub timestamp_ms: Option<TimestampMs>,
    /// The leader epoch of the offset, if known.
    pub leader_epoch: Option<i32>,
}

impl Admin {
    /// Looks up an offset in each partition, on the partition's leader.
    ///
    /// Java's equivalent is `Admin.listOffsets`.
    pub async fn list_offsets(
        &self,
        partitions: impl IntoIterator<Item = (TopicPartition, OffsetSpec)>,
        isolation: IsolationLevel,
    ) -> Each<TopicPartition, ListedOffset> {
        self.list_offsets_boxed(partitions.into_iter().collect(), isolation).await
    }

    /// The body of `list_offsets`. It is boxed so that it is compiled once, and not in each crate that awaits it.
    fn list_offsets_boxed(
        &self,
        partitions: Vec<(TopicPartition, OffsetSpec)>,
        isolation: IsolationLevel,
    ) -> Boxed<'_, Each<TopicPartition, ListedOffset>> {
        Box::pin(async move { self.list_offsets_of(partitions.into_iter().collect_map(), isolation).await })
    }

    /// Sends one ListOffsets request to each leader, and returns a separate result for each partition.
    async fn list_offsets_of(
        &self,
        specs: BTreeMap<TopicPartition, OffsetSpec>,
        isolation: IsolationLevel,
    ) -> Each<TopicPartition, ListedOffset> {
        // This is the call's timeout, capped at `request.timeout.ms`. The request passes it to the broker.
        let timeout_ms = self.broker_timeout_ms();
        let spec = |topic: &str, partition| specs.get(&TopicPartition::new(topic, partition)).copied();
        // `keys` are the partitions of one leader, and `version` is the newest version that both sides support.
        let build = |keys: &[TopicPartition], version: i16| {
            // An older broker does not know the special timestamp, so all partitions of its request fail.
            if keys.iter().any(|key| specs[key].since() > version) {
                return Err(AdminError::refused(ErrorCode::UnsupportedVersion));
            }

            // Send the leader epoch, so that a broker with stale metadata rejects the request (KIP-320). `NO_EPOCH`,
            // for an unknown leader, turns that check off.
            let metadata = self.cluster().metadata();
            let epoch = |topic: &str, partition| metadata.leader(topic, partition).map_or(NO_EPOCH, |(_, epoch)| epoch);
            let topics = by_topic(keys).into_iter().map(|(name, partitions)| Topic {
                partitions: partitions
                    .into_iter()
                    .map(|partition_index| Partition {
                        partition_index,
                        current_leader_epoch: epoch(&name, partition_index),
                        // Every key comes from `specs`, so the fallback to `Latest` never applies.
                        timestamp: spec(&name, partition_index).unwrap_or(OffsetSpec::Latest).timestamp(),
                        ..Partition::default()
                    })
                    .collect(),
                name,
                ..Topic::default()
            });
            Ok(ListOffsetsRequest {
                // A request with a replica id would also see offsets above the high watermark.
                replica_id: types::NO_NODE,
                isolation_level: isolation as i8,
                topics: topics.collect(),
                timeout_ms,
                ..ListOffsetsRequest::default()
            })
        };

        let call = Call::new("list_offsets", is_retriable);
        // `rounds` sends the request from `build` to each leader, reads the response with the closure, and repeats this
        // for the partitions that failed with a retriable error. `Route::Leader` takes the function that gives a key's
        // partition, which here is the key itself. The closure ignores its first argument, the request's keys.
        self.rounds(call, Route::Leader(TopicPartition::clone), specs.keys().cloned(), build, |_, response| {
            let listed = response.topics.into_iter().flat_map(|topic| {
                topic.partitions.into_iter().map(move |result| {
                    // The response uses -1 for a missing value.
                    let found = ListedOffset {
                        offset: Some(result.offset).filter(|offset| *offset >= 0),
                        timestamp_ms: Some(result.timestamp).filter(|timestamp| *timestamp >= 0),
                        leader_epoch: Some(result.leader_epoch).filter(|epoch| *epoch >= 0),
                    };
                    // `key_result` returns `found` unless the code is an error. ListOffsets has no error message.
                    (key(&topic.name, result.partition_index), key_result(result.error_code, None, found))
                })
            });
            listed.collect()
        })
        .await
    }

    /// Deletes all records before the given offset in each partition; −1 means the high watermark. Returns the new log
    /// start offset of each partition.
    ///
    /// Java's equivalent is `Admin.deleteRecords`.
    pub async fn delete_records(
        &self,
        before: impl IntoIterator<Item = (TopicPartition, Offset)>,
    ) -> Each<TopicPartition, Offset> {
        self.delete_records_boxed(before.into_iter().collect()).await
    }

    fn delete_records_boxed(&self, before: Vec<(TopicPartition, Offset)>) -> Boxed<'_, Each<TopicPartition, Offset>> {
        Box::pin(async move {
            let before: BTreeMap<TopicPartition, Offset> = before.into_iter().collect_map();
            let timeout_ms = self.broker_timeout_ms();
            // `keys` are the partitions of one leader.
            let build = |keys: &[TopicPartition], _| {
                let topics = by_topic(keys).into_iter().map(|(name, partitions)| DeletedTopic {
                    partitions: partitions
                        .into_iter()
                        .map(|partition_index| DeletedPartition {
                            partition_index,
                            offset: before[&key(&name, partition_index)],
                            ..DeletedPartition::default()
                        })
                        .collect(),
                    name,
                    ..DeletedTopic::default()
                });
                Ok(DeleteRecordsRequest { topics: topics.collect(), timeout_ms, ..DeleteRecordsRequest::default() })
            };

            let call = Call::new("delete_records", is_retriable);
            self.rounds(call, Route::Leader(TopicPartition::clone), before.keys().cloned(), build, |_, response| {
                let deleted = response.topics.into_iter().flat_map(|topic| {
                    // The low watermark is the new log start offset. DeleteRecords has no error message.
                    topic.partitions.into_iter().map(move |result| {
                        (
                            key(&topic.name, result.partition_index),
                            key_result(result.error_code, None, result.low_watermark),
                        )
                    })
                });
                deleted.collect()
            })
            .await
        })
    }
}
