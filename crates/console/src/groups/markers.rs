//! Clears the lag of positions that only transaction markers and aborted records follow.

use std::collections::{BTreeMap, BTreeSet};

use vltava_client::{Admin, IsolationLevel, TopicPartition};

use super::lag::Positions;

/// A larger lag is not examined.
const MAX_LAG: i64 = 1000;
const MAX_PARTITIONS: usize = 10_000;
/// Each round fetches one offset of each partition, from the highest one down.
const MAX_ROUNDS: usize = 3;
const ROUND_BYTES: usize = 2 << 20;
const MAX_PARTITION_BYTES: usize = 128 << 10;

pub(super) async fn clear_lag(admin: &Admin, groups: &mut [Positions]) {
    let mut candidates: BTreeMap<TopicPartition, BTreeSet<i64>> = BTreeMap::new();
    for (partition, position) in groups.iter().flatten() {
        if let (Some(1..=MAX_LAG), None) = (position.lag, position.missed()) {
            candidates.entry(partition.clone()).or_default().extend(position.committed);
        }
    }
    for _ in 0..MAX_ROUNDS {
        let highest = candidates.iter_mut().filter_map(|(key, offsets)| Some((key.clone(), offsets.pop_last()?)));
        let offsets: Vec<_> = highest.take(MAX_PARTITIONS).collect();
        let Some(bytes) = ROUND_BYTES.checked_div(offsets.len()) else { return };
        let mut fetched =
            admin.fetch_records(&offsets, bytes.min(MAX_PARTITION_BYTES), IsolationLevel::ReadCommitted).await;
        let mut empty = BTreeMap::new();
        for (partition, offset) in offsets {
            let Some(Ok(mut records)) = fetched.remove(&partition) else { continue };
            // An error also shows that there is a record, so it need not be decoded.
            records.limit_decompression(MAX_PARTITION_BYTES as u64);
            records.limit_headers(0);
            if records.next().is_none() {
                empty.insert(partition, offset..records.next_offset());
            }
        }
        candidates.retain(|partition, _| empty.contains_key(partition));
        for (partition, position) in groups.iter_mut().flatten() {
            let Some(empty) = empty.get(partition) else { continue };
            if position.committed == Some(empty.start) && position.end <= Some(empty.end) {
                (position.lag, position.lag_ms) = (Some(0), Some(0));
            }
        }
    }
}
