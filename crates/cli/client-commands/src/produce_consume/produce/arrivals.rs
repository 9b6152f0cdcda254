//! Finds which records of the file an interrupted `vltava produce` has written after its last checkpoint (its saved
//! progress), so that the next run can skip them. Partitions are written independently, so these are not simply the
//! next ones of the file.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};

use vltava_client::ConsumerRecord;

use crate::produce_consume::line_format::Outgoing;
use crate::produce_consume::positions::Positions;

/// More than the records between two checkpoints and those in flight together.
const MAX_CANDIDATES: usize = 50_000;

/// A record of the file that the earlier run may have written. Its `position` is its number in the input.
struct Candidate {
    position: u64,
    /// `None` if the producer's partitioner chooses it.
    partition: Option<i32>,
    /// `None` if the record gets the time of its sending.
    timestamp_ms: Option<i64>,
    /// A hash of the key and the partition, if the record has a key. Records that share it are written in order.
    lane: Option<u64>,
}

#[derive(Default)]
pub(super) struct Arrivals {
    /// The records that were not found yet, by a hash of their content.
    missing: BTreeMap<u64, VecDeque<Candidate>>,
    /// The number of candidates, including those that were found.
    count: usize,
    /// The position of the last candidate.
    last_position: u64,
    found: Positions,
    /// The number of the topic's records that were seen. The caller derives from it how many matched no candidate.
    pub(super) seen: u64,
    /// For each lane, the highest position that was found in the topic.
    last_of_lane: BTreeMap<u64, u64>,
}

impl Arrivals {
    /// Adds the file's next record that the checkpoint lacks. Returns false when no later one can have been sent.
    pub(super) fn expect(&mut self, position: u64, record: &Outgoing) -> bool {
        let headers = record.headers.iter().map(|(name, value)| (name.as_bytes(), value.as_deref()));
        let content = content_hash(record.key.as_deref(), record.value.as_deref(), headers);
        let lane = record.key.as_ref().map(|key| hash((key, record.partition)));
        let candidate = Candidate { position, partition: record.partition, timestamp_ms: record.timestamp_ms, lane };
        self.missing.entry(content).or_default().push_back(candidate);
        self.count += 1;
        self.last_position = position;
        self.count < MAX_CANDIDATES
    }

    /// Takes a record of the topic, which another producer may have written. It marks the earliest candidate with the
    /// same content and a matching partition as found, and prefers one whose timestamp matches too.
    pub(super) fn see(&mut self, record: &ConsumerRecord) {
        self.seen += 1;
        let headers = record.headers.iter().map(|header| (&*header.key, header.value.as_deref()));
        let content = content_hash(record.key.as_deref(), record.value.as_deref(), headers);
        let Some(equal) = self.missing.get_mut(&content) else { return };
        let fits =
            |candidate: &Candidate| candidate.partition.is_none_or(|partition| partition == record.partition.partition);
        // A different timestamp does not rule a candidate out. The broker may replace it (`LogAppendTime`), and a
        // relative `--timestamp`, such as `1h`, gives another time in each run.
        let has_time = |candidate: &Candidate| {
            fits(candidate) && candidate.timestamp_ms.is_none_or(|time| time == record.timestamp_ms)
        };
        let index = equal.iter().position(has_time).or_else(|| equal.iter().position(fits));
        let Some(candidate) = index.and_then(|index| equal.remove(index)) else { return };
        self.found.add(candidate.position..=candidate.position);
        if let Some(lane) = candidate.lane {
            let last = self.last_of_lane.entry(lane).or_default();
            *last = candidate.position.max(*last);
        }
    }

    /// True if even the last candidate was found, as after a power failure that has lost the newer checkpoints.
    /// Records beyond the candidates may then be in the topic too.
    pub(super) fn may_lack_later_ones(&self) -> bool {
        self.count == MAX_CANDIDATES && self.found.contains(self.last_position)
    }

    /// The positions of the written records. In a compacted topic, these include each one that a later one has replaced.
    pub(super) fn finish(mut self, is_compacted: bool) -> Positions {
        for candidate in self.missing.into_values().flatten().filter(|_| is_compacted) {
            // A lane is written in order. If a later record of it was found, this one was written and then compacted
            // away.
            if candidate
                .lane
                .and_then(|lane| self.last_of_lane.get(&lane))
                .is_some_and(|last| *last > candidate.position)
            {
                self.found.add(candidate.position..=candidate.position);
            }
        }
        self.found
    }
}

fn content_hash<'a>(
    key: Option<&[u8]>,
    value: Option<&[u8]>,
    headers: impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)>,
) -> u64 {
    hash((key, value, headers.collect::<Vec<_>>()))
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use vltava_client::{TimestampType, TopicPartition};

    use super::*;

    #[test]
    fn generated_prefixes_of_each_partition_are_found_with_and_without_compaction() {
        for seed in 0..300 {
            let random = runtime::Random::seeded(seed);
            let is_compacted = seed % 2 == 0;
            let keys: Vec<u64> = (0..40).map(|_| random.next_u64() % 6).collect();
            let lengths = [0; 3].map(|_| random.next_u64() % 45);
            let key_of = |position: u64| keys[position as usize - 1];
            let is_written = |position: &u64| *position <= lengths[key_of(*position) as usize % 3];
            let record = |position: u64| Outgoing {
                key: Some(vec![key_of(position) as u8]),
                value: Some(vec![position as u8 % 2]),
                timestamp_ms: Some(position as i64),
                ..Outgoing::default()
            };

            let mut arrivals = Arrivals::default();
            assert!((1..=40).all(|position| arrivals.expect(position, &record(position))));
            for position in (1..=40).filter(is_written) {
                let is_replaced = (position + 1..=40).filter(is_written).any(|it| key_of(it) == key_of(position));
                if is_compacted && is_replaced {
                    continue;
                }
                let sent = record(position);
                arrivals.see(&ConsumerRecord {
                    partition: TopicPartition::new("t", key_of(position) as i32 % 3),
                    offset: 0,
                    timestamp_ms: position as i64,
                    timestamp_type: TimestampType::CreateTime,
                    leader_epoch: None,
                    key: sent.key.map(Into::into),
                    value: sent.value.map(Into::into),
                    headers: Vec::new(),
                });
            }
            let found = arrivals.finish(is_compacted);
            assert!((1..=40).all(|it| found.contains(it) == is_written(&it)), "seed {seed}: {found}");
        }
    }
}
