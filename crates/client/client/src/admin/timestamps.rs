//! Looks up record timestamps by offset, so that a caller can compute a group's lag in seconds.
//!
//! No Kafka API returns them, so this module fetches the batch at each offset.

use std::collections::BTreeMap;

use batch::{BatchError, BatchView, DecompressionLimit, Records};
use bytes::{Buf, Bytes};
use types::{Offset, TimestampMs, TopicPartition};
use wire::fetch_request::{Partition, Topic};
use wire::{FetchRequest, FetchResponse};

use super::rounds::{Call, Route, by_topic, is_retriable, key, key_result};
use super::{Admin, AdminError, Each};
use crate::join_all::Boxed;

/// For a batch that exceeds these limits, the result is the batch's maximum timestamp.
const MAX_DECOMPRESSED_BYTES: u64 = 8 << 20;
const MAX_HEADERS: i32 = 10_000;

/// The last version of Fetch that identifies topics by name.
const LAST_VERSION_WITH_TOPIC_NAMES: i16 = 12;
/// The bytes fetched for each partition. A partition whose batch does not fit is fetched again with the next size.
const PARTITION_BYTES: [i32; 3] = [16 << 10, 128 << 10, 2 << 20];
/// The maximum size of one response.
const MAX_RESPONSE_BYTES: i32 = 16 << 20;

/// The result of one fetch for one partition.
#[derive(Debug, PartialEq, Eq)]
enum Probe {
    /// The timestamp of the first record at or after the offset.
    Record(TimestampMs),
    /// No record follows the offset.
    End,
    /// The response ended before a record. The search continues at this offset.
    Continue(Offset),
    /// The batch cannot be decoded.
    Corrupt(String),
}

impl Admin {
    /// Returns the timestamp of the first record at or after an offset in each partition, or `None` if no record
    /// follows. Transaction markers are skipped. The call sends at most three requests to each leader, and needs the
    /// Read permission on the topics. An offset outside the log fails with OFFSET_OUT_OF_RANGE.
    pub async fn record_timestamps(
        &self,
        offsets: BTreeMap<TopicPartition, Offset>,
    ) -> Each<TopicPartition, Option<TimestampMs>> {
        self.record_timestamps_boxed(offsets).await
    }

    /// The body of `record_timestamps`. It is boxed so that it is compiled once, and not in each crate that awaits it.
    fn record_timestamps_boxed(
        &self,
        offsets: BTreeMap<TopicPartition, Offset>,
    ) -> Boxed<'_, Each<TopicPartition, Option<TimestampMs>>> {
        Box::pin(async move {
            let mut found: Each<TopicPartition, Option<TimestampMs>> = BTreeMap::new();
            let mut pending = offsets;
            for partition_bytes in PARTITION_BYTES {
                let probes = self.probe_timestamps(&pending, partition_bytes).await;
                pending.clear();
                for (partition, probe) in probes {
                    let outcome = match probe {
                        Ok(Probe::Record(timestamp)) => Ok(Some(timestamp)),
                        Ok(Probe::End) => Ok(None),
                        Ok(Probe::Continue(offset)) => {
                            pending.insert(partition, offset);
                            continue;
                        }
                        Ok(Probe::Corrupt(reason)) => Err(AdminError::Invalid(reason)),
                        Err(error) => Err(error),
                    };
                    found.insert(partition, outcome);
                }
            }

            // These partitions returned no record even with the largest fetch size.
            for partition in pending.into_keys() {
                found.insert(partition, Err(AdminError::Unanswered("record_timestamps")));
            }
            found
        })
    }

    /// Fetches up to `partition_max_bytes` from the offset of each partition, and searches the batches for a record.
    /// The result has a probe or an error for each partition.
    async fn probe_timestamps(
        &self,
        offsets: &BTreeMap<TopicPartition, Offset>,
        partition_max_bytes: i32,
    ) -> Each<TopicPartition, Probe> {
        // `keys` are the partitions of one leader. The second argument is the request's version.
        let build = |keys: &[TopicPartition], _: i16| {
            let mut topics = Vec::new();
            for (topic, numbers) in by_topic(keys) {
                let mut partitions = Vec::new();
                for partition in numbers {
                    let fetch_offset = offsets[&key(&topic, partition)];
                    partitions.push(Partition { partition, fetch_offset, partition_max_bytes, ..Partition::default() });
                }
                topics.push(Topic { topic, partitions, ..Topic::default() });
            }
            Ok(FetchRequest { max_bytes: MAX_RESPONSE_BYTES, topics, ..FetchRequest::default() })
        };

        let read = |_: &[TopicPartition], response: FetchResponse| {
            let mut probes = Vec::new();
            for topic in response.responses {
                for data in topic.partitions {
                    let partition = key(&topic.topic, data.partition_index);
                    // Ignore a partition that was not requested.
                    let Some(&offset) = offsets.get(&partition) else { continue };
                    let bytes = data.records.and_then(|records| records.as_bytes().cloned()).unwrap_or_default();
                    let probe = first_timestamp(bytes, offset, data.high_watermark);
                    // `key_result` discards the probe if the code is an error. Fetch has no error message.
                    probes.push((partition, key_result(data.error_code, None, probe)));
                }
            }
            probes
        };

        // The request names its topics, and later versions of Fetch accept only topic ids.
        let call = Call::new("record_timestamps", is_retriable).at_most(LAST_VERSION_WITH_TOPIC_NAMES);
        let keys: Vec<TopicPartition> = offsets.keys().cloned().collect();
        // `rounds` sends a request to the leader of each key, and retries the retriable errors. The route's function
        // maps a key to its partition, which here is the key itself.
        self.rounds(call, Route::Leader(TopicPartition::clone), keys, build, read).await
    }
}

/// Searches fetched batches for the first record at or after `offset`. The last batch may be incomplete.
fn first_timestamp(mut bytes: Bytes, mut offset: Offset, high_watermark: Offset) -> Probe {
    // Parsing fails at the end of the bytes or at an incomplete batch, which ends the search in this response.
    while let Ok((size, header)) = BatchView::parse_stored(&bytes).map(|view| (view.bytes().len(), *view.header())) {
        let records = match Records::with_limit(&bytes, DecompressionLimit::bytes(MAX_DECOMPRESSED_BYTES)) {
            Ok(records) => records.limit_headers(MAX_HEADERS),
            // The batch is too large to decompress, so its maximum timestamp serves as an approximation.
            Err(BatchError::UnpacksTooLarge { .. }) => return Probe::Record(header.max_timestamp()),
            Err(error) => return Probe::Corrupt(error.to_string()),
        };
        let header = *records.header();
        // A control batch has only a transaction marker, which does not count as a record.
        for record in records.filter(|_| !header.is_control()) {
            match record {
                Ok(record) if record.offset >= offset => return Probe::Record(record.timestamp),
                // A fetch returns whole batches, so this record precedes the offset.
                Ok(_) => {}
                // The record is unreadable or has too many headers, so the batch's maximum timestamp is used.
                Err(_) => return Probe::Record(header.max_timestamp()),
            }
        }
        offset = offset.max(header.next_offset());
        bytes.advance(size);
    }
    if offset >= high_watermark { Probe::End } else { Probe::Continue(offset) }
}
