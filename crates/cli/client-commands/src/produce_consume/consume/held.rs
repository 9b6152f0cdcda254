//! The results that need all partitions: records in the order of their times, the newest of a key, and a topic's
//! current state. Their records stay in memory until the reading ends.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use terminal::exit::Failure;
use terminal::output::counted;
use types::{SharedSort, TopicPartition};
use vltava_client::{Admin, ConsumerRecord, Header, IsolationLevel, OffsetSpec};

const MAX_HELD_BYTES: usize = 1 << 30;
/// Marks a change event that has a key only because its topic is compacted, such as a truncate.
const FILLER_KEY_HEADER: &str = "__vltava.filler.key";

#[derive(Default)]
pub(super) struct Held {
    /// `--current`.
    is_state: bool,
    /// How many of the newest records each topic keeps.
    newest: Option<usize>,
    is_sorted: bool,
    /// The matching records in the order of their offsets. With `--current` it stays empty, and `keys` has the records.
    partitions: BTreeMap<TopicPartition, Vec<ConsumerRecord>>,
    /// For each topic and key, its last record in each partition.
    keys: BTreeMap<(Arc<str>, Bytes), Vec<Last>>,
    without_key: u64,
    bytes: usize,
}

/// The last record of a key in one partition.
struct Last {
    partition: i32,
    timestamp_ms: i64,
    /// `None` for a tombstone, and for a record that the filter leaves out. Both still replace earlier ones.
    record: Option<ConsumerRecord>,
}

/// For `--current`: fails if a partition has lost its oldest records, because a key's newest one can be of any age.
/// Compaction does not move the log start offset.
pub(super) async fn check_whole(admin: &Admin, partitions: Vec<TopicPartition>) -> Result<(), Failure> {
    let specs = Vec::from_iter(partitions.into_iter().map(|partition| (partition, OffsetSpec::Earliest)));
    for (partition, start) in admin.list_offsets(specs, IsolationLevel::ReadUncommitted).await {
        if start?.offset > Some(0) {
            return Err(Failure::new(format!(
                "the oldest records of {partition} have been deleted, so --current would lack the keys that have not \
                 changed since; add --from earliest to print the keys that remain"
            )));
        }
    }
    Ok(())
}

/// For `--current`: fails at a record of change capture that is no row, and that can remove the rows of other keys.
fn check_plain(record: &ConsumerRecord) -> Result<(), Failure> {
    if record.headers.iter().any(|header| header.key == FILLER_KEY_HEADER || header.key == data::read::END_HEADER) {
        let topic = &record.partition.topic;
        return Err(Failure::new(format!(
            "{topic} has a truncate or another record of change capture that is no row, so --current could print \
             deleted rows; run: vltava sql 'SELECT * FROM \"{topic}@latest\"'"
        )));
    }
    Ok(())
}

impl Held {
    /// `None` if records can be printed as they arrive.
    /// `is_state` is `--current`, `newest` is the count of `--last` with `--key`, and `is_sorted` is `--sort`.
    pub(super) fn new(is_state: bool, newest: Option<usize>, is_sorted: bool) -> Option<Held> {
        (is_state || newest.is_some() || is_sorted).then(|| Held { is_state, newest, is_sorted, ..Held::default() })
    }

    /// Takes the next record that was read. `is_match` says whether the filter accepts it. Fails if the held records
    /// exceed `MAX_HELD_BYTES`.
    pub(super) fn add(&mut self, record: &ConsumerRecord, is_match: bool) -> Result<(), Failure> {
        if self.is_state {
            check_plain(record)?;
            self.replace(record, is_match);
        } else if is_match {
            self.bytes += size(record);
            self.partitions.entry(record.partition.clone()).or_default().push(detached(record));
        }
        if self.bytes > MAX_HELD_BYTES {
            return Err(Failure::new(
                "the records to sort or compare exceed 1 GiB; select fewer with --from, --partition or --filter",
            ));
        }
        Ok(())
    }

    /// For `--current`: makes the record the last one of its key in its partition.
    fn replace(&mut self, record: &ConsumerRecord, is_match: bool) {
        let Some(key) = &record.key else {
            self.without_key += 1;
            return;
        };
        let lasts = self.keys.entry((record.partition.topic.clone(), Bytes::copy_from_slice(key))).or_default();
        let held_bytes = |last: &Last| size_of::<Last>() + key.len() + last.record.as_ref().map_or(0, size);
        if let Some(index) = lasts.iter().position(|last| last.partition == record.partition.partition) {
            self.bytes -= held_bytes(&lasts.remove(index));
        }
        let shown = (is_match && record.value.is_some()).then(|| detached(record));
        let last = Last { partition: record.partition.partition, timestamp_ms: record.timestamp_ms, record: shown };
        self.bytes += held_bytes(&last);
        // Most keys are in one partition, and `push` alone would allocate room for four entries.
        lasts.reserve_exact(1);
        lasts.push(last);
    }

    /// Returns the records to print. Unless `is_sorted` is set, they are ordered by topic and key for `--current`, and
    /// oldest first for `newest`.
    ///
    /// Within a partition, the offset decides which record is newer. Between partitions, the timestamp does.
    pub(super) fn finish(mut self) -> Vec<ConsumerRecord> {
        if self.without_key > 0 {
            terminal::warn(&format!("--current leaves out {} without a key", counted(self.without_key, "record")));
        }

        let is_tie = |all: &Vec<Last>| {
            let latest = all.iter().map(|last| last.timestamp_ms).max();
            all.iter().filter(|last| Some(last.timestamp_ms) == latest).count() > 1
        };
        if self.keys.values().any(is_tie) {
            terminal::warn("a key's newest records in two partitions have the same time; the higher partition counts");
        }

        // A key is left out if its newest record is a tombstone or does not match the filter.
        let newest = |all: Vec<Last>| all.into_iter().max_by_key(|last| (last.timestamp_ms, last.partition))?.record;
        let mut records: Vec<ConsumerRecord> = self.keys.into_values().filter_map(newest).collect();
        match self.newest {
            None => records.extend(self.partitions.into_values().flatten()),
            Some(count) => {
                // The partitions are merged from their ends, newest first, and each topic keeps its first `count` of
                // those. An empty partition has the lowest time, `None`, so the loop ends only when all are empty.
                let mut taken: BTreeMap<Arc<str>, usize> = BTreeMap::new();
                let last_time = |records: &&mut Vec<ConsumerRecord>| records.last().map(|record| record.timestamp_ms);
                while let Some(record) = self.partitions.values_mut().max_by_key(last_time).and_then(Vec::pop) {
                    let taken = taken.entry(record.partition.topic.clone()).or_default();
                    *taken += 1;
                    if *taken <= count {
                        records.push(record);
                    }
                }
                records.reverse();
            }
        }

        if self.is_sorted {
            // Like `sort_by_key`, this sort is stable, so records with the same timestamp keep their order.
            records.shared_sort_by_key(|record| record.timestamp_ms);
        }
        records
    }
}

/// The approximate memory that a held record takes, in bytes.
fn size(record: &ConsumerRecord) -> usize {
    let length = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
    let headers = record.headers.iter().map(|header| size_of::<Header>() + header.key.len() + length(&header.value));
    size_of::<ConsumerRecord>() + length(&record.key) + length(&record.value) + headers.sum::<usize>()
}

/// A copy that does not keep the whole fetch response in memory.
fn detached(record: &ConsumerRecord) -> ConsumerRecord {
    let copy = |bytes: &Option<Bytes>| bytes.as_deref().map(Bytes::copy_from_slice);
    let header = |header: &Header| Header { key: Bytes::copy_from_slice(&header.key), value: copy(&header.value) };
    let headers = record.headers.iter().map(header).collect();
    ConsumerRecord { key: copy(&record.key), value: copy(&record.value), headers, ..record.clone() }
}

#[cfg(test)]
mod tests {
    use vltava_client::TimestampType;

    use super::*;

    #[test]
    fn generated_histories_give_the_state_and_the_order_of_one_log() {
        for seed in 0..200 {
            let random = runtime::Random::seeded(seed);
            let record = |number: i64| ConsumerRecord {
                partition: TopicPartition::new("t", (random.next_u64() % 3) as i32),
                offset: number,
                timestamp_ms: number,
                timestamp_type: TimestampType::CreateTime,
                leader_epoch: None,
                key: Some((random.next_u64() % 5).to_string().into()),
                value: (!random.next_u64().is_multiple_of(4)).then(|| "v".into()),
                headers: Vec::new(),
            };
            let log: Vec<ConsumerRecord> = (0..seed as i64 % 30).map(record).collect();
            let is_match = |record: &ConsumerRecord| record.offset % 3 > 0;
            let mut fetched = log.clone();
            fetched.sort_by_key(|record| record.partition.partition);
            let result = |held: Option<Held>| {
                let mut held = held.unwrap();
                fetched.iter().for_each(|record| held.add(record, is_match(record)).unwrap());
                held.finish().iter().map(|record| record.offset).collect::<Vec<_>>()
            };

            let matches: Vec<i64> = log.iter().filter(|it| is_match(it)).map(|it| it.offset).collect();
            assert_eq!(result(Held::new(false, None, true)), matches, "seed {seed}");
            assert_eq!(
                result(Held::new(false, Some(2), false)),
                matches[matches.len().saturating_sub(2)..],
                "seed {seed}"
            );
            let is_current = |offset: &i64| {
                let record = &log[*offset as usize];
                record.value.is_some() && log[*offset as usize + 1..].iter().all(|later| later.key != record.key)
            };
            let state: Vec<i64> = matches.into_iter().filter(is_current).collect();
            assert_eq!(result(Held::new(true, None, true)), state, "seed {seed}");
        }
    }
}
