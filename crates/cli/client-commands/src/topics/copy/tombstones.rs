//! A copy that misses a tombstone keeps a deleted key. That can happen once the source has removed records that the copy
//! has not read: by compaction after `delete.retention.ms`, or by moving its log start offset. Such a copy ends with a
//! comparison of the keys.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::RangeInclusive;

use runtime::Clock;
use terminal::exit::Failure;
use types::{Offset, TopicPartition};
use vltava_client::{ClientConfig, ConsumerRecord};

use super::reader::Reader;
use crate::topics::layout::Layout;

/// More keys than this are compared in several passes.
const MAX_KEYS: usize = 4_000_000;
/// How often a pass reads the source, each time from where the last read ended. During a read, compaction can remove a
/// key's record in favor of a newer one beyond that read's end offset.
const SOURCE_READS: u32 = 3;

/// Whether the source may have removed a tombstone before a copy that started at this time has read it.
/// `has_gap` says that the copy was resumed, or has skipped deleted offsets.
pub(super) fn may_be_missed(source: &Layout, started_ms: i64, has_gap: bool) -> bool {
    // The value is empty if the broker has not reported it. With 0, every copy of a compacted topic is then compared.
    let retention_ms: i64 = source.value("delete.retention.ms").parse().unwrap_or(0);
    source.value("cleanup.policy").contains("compact")
        && (has_gap || Clock::system().now_ms() - started_ms >= retention_ms)
}

/// Fails if the target has a value for a key of which the source has no record.
/// `name` is the source's name, and `source` has its partition count and configuration.
/// The target has the same partition count, because a copy keeps each record's partition.
pub(super) async fn compare(client: &ClientConfig, [name, target]: [&str; 2], source: &Layout) -> Result<(), Failure> {
    let from_start = |topic: &str| (0..source.partitions).map(|index| (TopicPartition::new(topic, index), 0)).collect();
    // Retention removes an older key without a tombstone, and will remove it from the target too.
    let retention_ms = source.value("retention.ms").parse::<i64>().ok();
    let retention_ms = retention_ms.filter(|ms| *ms >= 0 && source.value("cleanup.policy").contains("delete"));
    let retained_from_ms = retention_ms.map_or(i64::MIN, |ms| Clock::system().now_ms() - ms);

    // Each pass covers the range of key hashes that fits in memory. It collects the target's keys that have a value in
    // `keys.places`, and removes those that the source has. Any key that is left was deleted from the source.
    let mut next_hash = Some(0);
    while let Some(first_hash) = next_hash {
        let mut keys = LiveKeys::new(first_hash, MAX_KEYS);
        read(client, from_start(target), &mut |record| keys.add(record, retained_from_ms)).await?;
        let mut starts = from_start(name);
        for _ in 0..SOURCE_READS {
            if !keys.places.is_empty() {
                starts = read(client, starts, &mut |record| keys.remove(record)).await?;
            }
        }
        if let Some((partition, offset)) = keys.places.values().min() {
            return Err(Failure::new(format!(
                "{target} has keys that were deleted from {name} during the copy, such as that at offset {offset} of \
                 partition {partition}. Run `vltava topics delete {target}`, and copy again within the \
                 `delete.retention.ms` of {name}; raise it if the copy needs longer"
            )));
        }
        // The overflow after `u64::MAX` ends the last pass.
        next_hash = keys.hashes.end().checked_add(1);
    }
    Ok(())
}

/// Reads up to the current end offsets, and returns where another read would continue.
async fn read(
    client: &ClientConfig,
    mut starts: BTreeMap<TopicPartition, Offset>,
    see: &mut dyn FnMut(&ConsumerRecord),
) -> Result<BTreeMap<TopicPartition, Offset>, Failure> {
    let mut reader = Reader::new(client.clone(), starts.clone()).await?;
    starts.extend(reader.ends());
    while let Some(records) = reader.next().await? {
        for record in records.iter() {
            see(record);
        }
        terminal::progress(&format!("comparing the keys, {} offsets left", reader.remaining()));
    }
    Ok(starts)
}

/// The keys that have a value, as far as their hashes are in a range. The range shrinks to stay within a limit.
struct LiveKeys {
    hashes: RangeInclusive<u64>,
    limit: usize,
    /// The partition and the offset of each key's last record.
    places: BTreeMap<u64, (i32, Offset)>,
}

impl LiveKeys {
    fn new(first_hash: u64, limit: usize) -> LiveKeys {
        LiveKeys { hashes: first_hash..=u64::MAX, limit, places: BTreeMap::new() }
    }

    /// Applies a record of the target. A tombstone, or a record older than `retained_from_ms`, takes its key out of the
    /// comparison.
    fn add(&mut self, record: &ConsumerRecord, retained_from_ms: i64) {
        let hash = key_hash(record);
        if record.key.is_none() || record.value.is_none() || record.timestamp_ms < retained_from_ms {
            self.places.remove(&hash);
        } else if self.hashes.contains(&hash) {
            self.places.insert(hash, (record.partition.partition, record.offset));
        }
        // Over the limit, the highest hash is left to a later pass.
        if self.places.len() > self.limit
            && let Some((highest, _)) = self.places.pop_last()
        {
            self.hashes = *self.hashes.start()..=highest - 1;
        }
    }

    fn remove(&mut self, record: &ConsumerRecord) {
        self.places.remove(&key_hash(record));
    }
}

fn key_hash(record: &ConsumerRecord) -> u64 {
    let mut hasher = DefaultHasher::new();
    (record.partition.partition, &record.key).hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use vltava_client::TimestampType;

    use super::*;

    #[test]
    fn passes_within_any_limit_find_each_live_key_once() {
        for seed in 0..200 {
            let random = runtime::Random::seeded(seed);
            let record = |offset| ConsumerRecord {
                partition: TopicPartition::new("t", 0),
                offset,
                timestamp_ms: 0,
                timestamp_type: TimestampType::CreateTime,
                leader_epoch: None,
                key: Some((random.next_u64() % 20).to_string().into()),
                value: (!random.next_u64().is_multiple_of(3)).then(|| "v".into()),
                headers: Vec::new(),
            };
            let log: Vec<ConsumerRecord> = (0..60).map(record).collect();
            let is_last = |it: &ConsumerRecord| log[it.offset as usize + 1..].iter().all(|later| later.key != it.key);
            let live: Vec<_> = log.iter().filter(|it| it.value.is_some() && is_last(it)).map(|it| it.offset).collect();

            let mut found = Vec::new();
            let mut next_hash = Some(0);
            while let Some(first_hash) = next_hash {
                let mut keys = LiveKeys::new(first_hash, 1 + seed as usize % 25);
                log.iter().for_each(|record| keys.add(record, i64::MIN));
                assert!(keys.places.len() <= keys.limit);
                found.extend(keys.places.values().map(|(_, offset)| *offset));
                next_hash = keys.hashes.end().checked_add(1);
            }
            found.sort_unstable();
            assert_eq!(found, live, "seed {seed}");
        }
    }
}
