//! `TOPIC@latest`: the newest record of each key, without the deleted keys.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::ops::Bound::{Excluded, Unbounded};

use bytes::Bytes;
use types::Offset;
use vltava_client::ConsumerRecord;

use crate::error::Result;
use crate::session::Session;
use crate::topic::{Ranges, Records, Topic};

/// What a record and its entry take besides their bytes.
const ENTRY_BYTES: usize = size_of::<ConsumerRecord>() + 100;
/// A transaction that holds back the table for this long gets a warning.
const HELD_BACK_MS: i64 = 60_000;

/// A record's key, after a number that decides the order of the rows. For a caller with masks that is a hash, because
/// the order of the keys would tell something about masked ones.
pub(crate) type Key = (u64, Bytes);

/// The records are kept undecoded, so a replaced record never fails a query.
#[derive(Default)]
pub(crate) struct Latest {
    pub(crate) topic_id: String,
    /// Tombstones stay, because another partition may have an older record of their key.
    records: BTreeMap<Key, ConsumerRecord>,
    hasher: RandomState,
    /// Where the next update starts in each partition.
    positions: BTreeMap<i32, Offset>,
    pub(crate) reserved_bytes: usize,
    /// The largest timestamp that was not in the future when it was read.
    pub(crate) newest_ms: i64,
    held_back: HeldBack,
}

/// Since when an open transaction has kept the readable end of a partition at an offset.
#[derive(Default)]
struct HeldBack(BTreeMap<(i32, Offset), i64>);

impl HeldBack {
    /// Returns whether a partition has been stuck for long. Under a steady stream of transactions, one is always open,
    /// but the readable end advances.
    fn update(&mut self, topic: &Topic, now_ms: i64) -> bool {
        let ends = topic.held_back.keys().map(|partition| (*partition, topic.ranges[partition].end));
        self.0 = ends.map(|end| (end, self.0.get(&end).copied().unwrap_or(now_ms))).collect();
        self.0.values().any(|since_ms| now_ms - since_ms >= HELD_BACK_MS)
    }
}

impl Latest {
    pub(crate) fn is_new(&self) -> bool {
        self.positions.is_empty()
    }

    /// Reads what the topic has got since the last update. Returns whether that may have changed a row.
    pub(crate) fn update(&mut self, session: &Session, topic: &Topic) -> Result<bool> {
        let is_behind = |(partition, position): (&i32, &Offset)| {
            topic.ranges.get(partition).is_some_and(|range| range.start > *position)
        };
        // Deleted records that were never read may have been tombstones.
        let starts_again = self.topic_id != topic.id || self.positions.iter().any(is_behind);
        if starts_again {
            session.release(self.reserved_bytes);
            *self = Latest { topic_id: topic.id.clone(), ..Latest::default() };
        }

        let now_ms = session.clock.now_ms();
        let warning = format!("an open transaction holds back the new values of {}@latest", topic.name);
        if self.held_back.update(topic, now_ms) {
            session.warn_of_wait(warning)?;
        } else {
            session.resolve(warning)?;
        }

        let end_offset = session.options.offsets().end;
        let end_ms = session.options.times_ms().end;
        let unread = |(partition, range): (&i32, &std::ops::Range<Offset>)| {
            (*partition, self.positions.get(partition).copied().unwrap_or(range.start)..range.end.min(end_offset))
        };
        let ranges: Ranges = topic.ranges.iter().map(unread).collect();

        let mut records = Records::new(session, &topic.name, &ranges);
        while let Some(chunk) = records.next_chunk(session)? {
            for record in chunk.into_iter().filter(|record| record.timestamp_ms < end_ms) {
                if record.timestamp_ms <= now_ms {
                    self.newest_ms = self.newest_ms.max(record.timestamp_ms);
                }
                self.add(session, record)?;
            }
        }
        let has_changed = starts_again || ranges.values().any(|range| !range.is_empty());
        self.positions.extend(ranges.into_iter().map(|(partition, range)| (partition, range.end.max(range.start))));
        Ok(has_changed)
    }

    fn add(&mut self, session: &Session, mut record: ConsumerRecord) -> Result<()> {
        let topic = record.partition.topic.clone();
        let Some(key) = record.key.as_deref().map(Bytes::copy_from_slice) else {
            return session.warn(format!("{topic}@latest leaves out the records without a key"));
        };
        let key = (session.cluster.masks.as_ref().map_or(0, |_| self.hasher.hash_one(&key)), key);
        // A key moves to another partition when the topic gets more. Only the timestamps order the two.
        let order = |it: &ConsumerRecord| (it.timestamp_ms, it.partition.partition);
        let known = self.records.get(&key);
        if known.is_some_and(|known| known.partition != record.partition && order(known) > order(&record)) {
            return Ok(());
        }

        // The record's bytes are slices of a whole response, which they would keep in memory.
        record.key = Some(key.1.clone());
        record.value = record.value.as_deref().map(Bytes::copy_from_slice);
        for header in &mut record.headers {
            header.key = Bytes::copy_from_slice(&header.key);
            header.value = header.value.as_deref().map(Bytes::copy_from_slice);
        }

        let size = |record: &ConsumerRecord| selection::reader::size(record) + ENTRY_BYTES;
        let added = size(&record);
        let freed = self.records.insert(key, record).as_ref().map_or(0, size);
        self.reserved_bytes = self.reserved_bytes + added - freed;
        session.release(freed);
        session.reserve(added, || format!("the keys of {topic}@latest"))
    }

    /// The records of the next `count` keys after `after`, which moves on, without tombstones. `None` after the last key.
    pub(crate) fn page(&self, after: &mut Option<Key>, count: usize) -> Option<Vec<ConsumerRecord>> {
        let page: Vec<_> =
            self.records.range((after.clone().map_or(Unbounded, Excluded), Unbounded)).take(count).collect();
        *after = Some(page.last()?.0.clone());
        Some(page.into_iter().map(|(_, record)| record).filter(|record| record.value.is_some()).cloned().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_stuck_partition_is_noticed_while_others_advance() {
        let topic = |first_end: Offset, second_end: Offset| Topic {
            name: "orders".into(),
            id: String::new(),
            ranges: Ranges::from([(0, 0..first_end), (1, 0..second_end)]),
            held_back: BTreeMap::from([(0, 100), (1, 100)]),
        };
        let mut held_back = HeldBack::default();
        assert!(!held_back.update(&topic(5, 10), 0));
        assert!(held_back.update(&topic(5, 20), HELD_BACK_MS));
        assert!(!held_back.update(&topic(6, 30), 2 * HELD_BACK_MS));
    }
}
