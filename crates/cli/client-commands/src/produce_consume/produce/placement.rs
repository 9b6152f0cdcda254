//! Finds how the keys of a compacted topic were partitioned. A record in another partition than the earlier ones of its
//! key would never replace them.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use types::TopicPartition;
use vltava_client::{Admin, ClientConfig, OffsetSpec, partition_for_key};

use super::progress;
use crate::topics::TopicReader;

const SAMPLE_TIMEOUT: Duration = Duration::from_secs(4);
/// The sample ends with the poll that reaches this number of records.
const SAMPLE_RECORDS: usize = 100;
/// Fewer keys could fit CRC32 by chance.
const MIN_KEYS: usize = 10;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Placement {
    /// The producer's own, which is that of Java.
    Murmur2,
    /// The default of librdkafka, and so of most clients for Python, Go and .NET.
    Crc32,
}

impl Placement {
    /// Infers the placement from the topic's first records. It is `Murmur2` if they cannot be read, and also, with a
    /// warning, if their keys fit neither placement.
    pub(super) async fn of(admin: &Admin, client: &ClientConfig, topic: &str, partitions: usize) -> Placement {
        let mut keys = BTreeSet::new();
        // After a timeout or a failure, the keys that were read until then are still used.
        let _ = tokio::time::timeout(SAMPLE_TIMEOUT, sample(admin, client, topic, &mut keys)).await;
        // `partition_for_key` is Murmur2. An empty sample passes too. `partitions` is the topic's partition count.
        if keys.iter().all(|(key, partition)| partition_for_key(key, partitions) == *partition) {
            return Placement::Murmur2;
        }
        if keys.len() >= MIN_KEYS && keys.iter().all(|(key, partition)| by_crc32(key, partitions) == *partition) {
            terminal::note(&format!(
                "the keys of {topic} are partitioned by CRC32, as librdkafka does, and so are these"
            ));
            return Placement::Crc32;
        }
        terminal::warn(&format!(
            "some keys of {topic} are not in the partition that they get now, so a new record does not replace theirs; \
             name it with --partition or --partition-column"
        ));
        Placement::Murmur2
    }

    /// `None` leaves the choice to the producer.
    pub(super) fn partition(self, key: &[u8], partitions: usize) -> Option<i32> {
        (self == Placement::Crc32).then(|| by_crc32(key, partitions))
    }
}

/// Adds the keys of the topic's first records to `keys`, each with its partition. `None` if the topic ends or a request
/// fails before the sample is full.
async fn sample(admin: &Admin, client: &ClientConfig, topic: &str, keys: &mut BTreeSet<(Bytes, i32)>) -> Option<()> {
    // The dropped value is the topic id. Partitions whose leader does not respond are left out.
    let (_, starts) = progress::offsets(admin, topic, OffsetSpec::Earliest).await?;
    let starts = starts.into_iter().map(|(number, start)| (TopicPartition::new(topic, number), start));
    let mut reader = TopicReader::new(client.clone(), starts.collect()).await.ok()?;
    let mut count = 0;
    while count < SAMPLE_RECORDS {
        let records = reader.next().await.ok()??;
        count += records.len();
        // librdkafka spreads empty keys at random.
        keys.extend(
            records
                .into_iter()
                .filter_map(|record| Some((record.key.filter(|key| !key.is_empty())?, record.partition.partition))),
        );
    }
    Some(())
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
