//! One-off reads of records at given offsets, for tools that page through a log.
//!
//! Unlike a [`Consumer`](crate::Consumer), this keeps no position, opens no fetch session and prefetches nothing.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use batch::{Batches, DecompressionLimit};
use bytes::Bytes;
use types::{ErrorCode, NO_EPOCH, Offset, TopicPartition};
use wire::FetchRequest;
use wire::fetch_request::{Partition, Topic};
use wire::fetch_response::{FetchResponse, Partition as PartitionResponse};

use crate::admin::collect::CollectMap;
use crate::admin::rounds::{Call, KeyResult, Route, by_topic, is_retriable, key, key_result};
use crate::admin::{Admin, Each};
use crate::consumer::{ConsumerError, ConsumerRecord, Fetched};
use crate::isolation::IsolationLevel;

/// The last version of Fetch that identifies topics by name.
const LAST_VERSION_WITH_NAMES: i16 = 12;

/// The records that [`Admin::fetch_records`] read from one partition. Batches are decompressed one at a time. The
/// iteration ends after an error.
#[derive(Debug)]
pub struct FetchedRecords {
    /// The consumer's decoder, which skips markers and, with `read_committed`, aborted records.
    records: Fetched,
    end_offset: Offset,
    /// All fetched bytes, including those that `records` has already decoded.
    batches: Bytes,
    throttle_time: Duration,
}

/// The header fields of a fetched batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchedBatch {
    /// The offsets that the batch had when it was written.
    pub offsets: Range<Offset>,
    /// The number of records. After compaction, it can be less than the number of offsets.
    pub record_count: i32,
    /// The id and the epoch of the producer, or -1.
    pub producer: (i64, i16),
    /// Whether it is a control batch, such as a transaction marker.
    pub is_control: bool,
}

impl FetchedRecords {
    /// The complete batches in the response, including markers and aborted batches.
    pub fn batches(&self) -> Vec<FetchedBatch> {
        // `stored` also accepts the record formats 0 and 1. The response may end in an incomplete batch, at which the
        // list stops.
        let headers = Batches::stored(&self.batches).map_while(Result::ok).map(|view| *view.header());
        let batches = headers.map(|header| FetchedBatch {
            offsets: header.base_offset()..header.next_offset(),
            record_count: header.count(),
            producer: (header.producer_id(), header.producer_epoch()),
            is_control: header.is_control(),
        });
        batches.collect()
    }

    /// The offset to fetch next. It advances with the iteration, and moves past transaction markers and aborted
    /// records.
    pub fn next_offset(&self) -> Offset {
        self.records.next_offset()
    }

    /// The partition's high watermark, or its last stable offset with `read_committed`.
    pub fn end_offset(&self) -> Offset {
        self.end_offset
    }

    /// The size of the batches in the response, in bytes.
    pub fn size(&self) -> usize {
        self.batches.len()
    }

    /// How long the broker delays the next request, because the client has exceeded a quota.
    pub fn throttle_time(&self) -> Duration {
        self.throttle_time
    }

    /// Makes the iteration fail at a batch that decompresses to more than `max_bytes`.
    pub fn limit_decompression(&mut self, max_bytes: u64) {
        self.records.decompression_limit = Some(DecompressionLimit::bytes(max_bytes));
    }

    /// Makes the iteration fail at a record with more than `max_headers` headers.
    pub fn limit_headers(&mut self, max_headers: i32) {
        self.records.max_headers = max_headers;
    }

    /// After an error that affects only one batch, the offset after that batch.
    pub fn failed_batch_end(&self) -> Option<Offset> {
        self.records.failed_batch_end
    }

    /// Wraps one partition of a response to a fetch at `offset`. The caller sets the throttle time.
    fn new(partition: TopicPartition, offset: Offset, response: PartitionResponse, isolation: IsolationLevel) -> Self {
        let end_offset = match isolation {
            IsolationLevel::ReadUncommitted => response.high_watermark,
            IsolationLevel::ReadCommitted => response.last_stable_offset,
        };
        let batches = response.records.and_then(|records| records.as_bytes().cloned()).unwrap_or_default();
        let aborted = response.aborted_transactions.unwrap_or_default();
        let aborted = aborted.iter().map(|transaction| (transaction.first_offset, transaction.producer_id)).collect();
        let check_crcs = true;
        let records = Fetched::new(partition, batches.clone(), offset, aborted, isolation, check_crcs);
        FetchedRecords { records, end_offset, batches, throttle_time: Duration::ZERO }
    }
}

impl Iterator for FetchedRecords {
    type Item = Result<ConsumerRecord, ConsumerError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.records.next()
    }
}

impl Admin {
    /// Reads records starting at these offsets, with one Fetch request to each leader. It does not wait for new
    /// records.
    ///
    /// A partition returns at most `max_partition_bytes`. Only the first partition with records in each request may
    /// exceed that, by one batch. So a partition with a larger batch can return nothing although it has records.
    pub async fn fetch_records(
        &self,
        offsets: &[(TopicPartition, Offset)],
        max_partition_bytes: usize,
        isolation: IsolationLevel,
    ) -> Each<TopicPartition, FetchedRecords> {
        let offsets: BTreeMap<TopicPartition, Offset> = offsets.iter().cloned().collect_map();
        let partition_max_bytes = i32::try_from(max_partition_bytes).unwrap_or(i32::MAX);
        // `keys` are the partitions of one leader, and the second argument is the request's version. `by_topic` groups
        // their numbers by topic, and `key` makes a `TopicPartition` again.
        let build = |keys: &[TopicPartition], _: i16| {
            let metadata = self.cluster().metadata();
            // With the leader epoch, a broker that has stale metadata rejects the request (KIP-320).
            let epoch = |topic: &str, partition| metadata.leader(topic, partition).map_or(NO_EPOCH, |(_, epoch)| epoch);
            let topics = by_topic(keys).into_iter().map(|(topic, partitions)| Topic {
                partitions: partitions
                    .into_iter()
                    .map(|partition| Partition {
                        partition,
                        current_leader_epoch: epoch(&topic, partition),
                        fetch_offset: offsets[&key(&topic, partition)],
                        partition_max_bytes,
                        ..Partition::default()
                    })
                    .collect(),
                topic,
                ..Topic::default()
            });
            // `max_wait_ms` keeps its default of 0, so the broker responds at once.
            Ok(FetchRequest { isolation_level: isolation as i8, topics: topics.collect(), ..FetchRequest::default() })
        };

        // Kafka classifies CORRUPT_MESSAGE as retriable, but a retry would read the same corrupt batch.
        let call = Call::new("fetch_records", |code| code != ErrorCode::CorruptMessage && is_retriable(code));
        // The request names its topics, and later versions of Fetch accept only topic ids.
        let call = call.at_most(LAST_VERSION_WITH_NAMES);
        // `rounds` sends the request from `build` to each leader, and repeats it for the partitions that failed with a
        // retriable error. The function in `Route::Leader` maps a key to its partition, which here is the key itself.
        self.rounds(call, Route::Leader(TopicPartition::clone), offsets.keys().cloned(), build, |keys, response| {
            read(&offsets, keys, response, isolation)
        })
        .await
    }
}

/// A result for each of `keys`. A partition that is missing from the response, as in a throttled one, gets a result
/// without records.
fn read(
    offsets: &BTreeMap<TopicPartition, Offset>,
    keys: &[TopicPartition],
    response: FetchResponse,
    isolation: IsolationLevel,
) -> Vec<(TopicPartition, KeyResult<FetchedRecords>)> {
    let throttle_time = Duration::from_millis(u64::try_from(response.throttle_time_ms).unwrap_or(0));
    let mut partitions: BTreeMap<TopicPartition, PartitionResponse> = BTreeMap::new();
    for topic in response.responses {
        for partition in topic.partitions {
            partitions.insert(key(&topic.topic, partition.partition_index), partition);
        }
    }

    let mut results = Vec::new();
    for partition in keys {
        let offset = offsets[partition];
        // The substitute has the error code of the whole response. The real end is unknown, so it reports the fetch
        // offset.
        let found = partitions.remove(partition).unwrap_or_else(|| PartitionResponse {
            error_code: response.error_code,
            high_watermark: offset,
            last_stable_offset: offset,
            ..PartitionResponse::default()
        });
        let code = found.error_code;
        let records =
            FetchedRecords { throttle_time, ..FetchedRecords::new(partition.clone(), offset, found, isolation) };
        // `key_result` returns the records unless the code is an error. Fetch has no error message.
        results.push((partition.clone(), key_result(code, None, records)));
    }
    results
}
