//! Finds how the keys of a compacted topic were partitioned. A record in another partition than the earlier ones of its
//! key would never replace them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use clap::ValueEnum;
use terminal::exit::Failure;
use tokio::time::Instant;
use types::TopicPartition;
use vltava_client::{Admin, ClientConfig, partition_for_key};

use crate::topics::TopicReader;

/// After this time, any key is enough. An open transaction may hide the other records for long.
const SAMPLE_TIME: Duration = Duration::from_secs(4);
const SAMPLE_RECORDS: usize = 1_000;
const REMEDY: &str = "name the hash that the topic's producers use now with --partitioner murmur2 (Java) or \
     --partitioner crc32 (librdkafka), or each record's partition with --partition or --partition-column";

#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
pub(super) enum Placement {
    /// The default of Java's producer.
    Murmur2,
    /// The default of librdkafka, and so of most clients for Python, Go and .NET.
    Crc32,
}

impl Placement {
    /// Infers the placement from the topic's first records. It fails if they cannot be read, or if their keys fit
    /// neither placement.
    pub(super) async fn of(
        admin: &Admin,
        client: &ClientConfig,
        topic: &str,
        partitions: usize,
    ) -> Result<Placement, Failure> {
        let keys = sample(admin, client, topic, partitions).await.map_err(|cause| {
            Failure::new(format!(
                "{topic} is compacted, and its keys cannot be read to find their partitions ({cause}); {REMEDY}"
            ))
        })?;
        // `partition_for_key` is Murmur2. The sample of an empty topic passes too.
        if keys.iter().all(|(key, partition)| partition_for_key(key, partitions) == *partition) {
            return Ok(Placement::Murmur2);
        }
        if keys.iter().all(|(key, partition)| by_crc32(key, partitions) == *partition) {
            terminal::note(&format!(
                "the keys of {topic} are partitioned by CRC32, as librdkafka does, and so are these"
            ));
            return Ok(Placement::Crc32);
        }
        Err(Failure::new(format!(
            "{topic} is compacted, and its keys fit no known hash, as after partitions were added, so a new record may \
             not replace the old one of its key; {REMEDY}"
        )))
    }

    /// `None` leaves the choice to the producer.
    pub(super) fn partition(self, key: &[u8], partitions: usize) -> Option<i32> {
        (self == Placement::Crc32).then(|| by_crc32(key, partitions))
    }
}

/// The keys of the topic's first records, each with its partition.
async fn sample(
    admin: &Admin,
    client: &ClientConfig,
    topic: &str,
    partitions: usize,
) -> Result<BTreeSet<(Bytes, i32)>, Failure> {
    let starts = (0..partitions as i32).map(|number| (TopicPartition::new(topic, number), 0));
    let mut reader = TopicReader::new(client.clone(), BTreeMap::from_iter(starts)).await?;
    let mut keys = BTreeSet::new();
    // The keys of an added partition always fit, so the sample must include the lowest partition that has records.
    let Some((lowest, _)) = reader.ends().next() else { return Ok(keys) };
    let mut count = 0;
    let mut count_in_lowest = 0;
    let began = Instant::now();
    while let Some(records) = reader.next().await? {
        count += records.len();
        count_in_lowest += records.iter().filter(|record| record.partition == lowest).count();
        // librdkafka spreads empty keys at random.
        keys.extend(
            records
                .into_iter()
                .filter_map(|record| Some((record.key.filter(|key| !key.is_empty())?, record.partition.partition))),
        );

        let has_finished_lowest = reader.ends().next().is_none_or(|(partition, _)| partition != lowest);
        let is_full = count_in_lowest >= SAMPLE_RECORDS || (has_finished_lowest && count >= SAMPLE_RECORDS);
        if is_full || (count > 0 && began.elapsed() >= SAMPLE_TIME) {
            break;
        }
        if count == 0 && began.elapsed() >= admin.timeout() {
            return Err(Failure::new(format!("no record of {lowest} has arrived within {:?}", admin.timeout())));
        }
    }
    Ok(keys)
}

/// The partition of a key in librdkafka: its CRC-32, as in zlib, modulo the number of partitions.
fn by_crc32(key: &[u8], partitions: usize) -> i32 {
    const POLYNOMIAL: u32 = 0xedb8_8320;
    let mut crc = u32::MAX;
    for byte in key {
        crc ^= u32::from(*byte);
        for _ in 0..u8::BITS {
            crc = (crc >> 1) ^ (POLYNOMIAL * (crc & 1));
        }
    }
    (!crc as usize % partitions) as i32
}
