//! The partitions that a consumer fetches, kept from one request to the next: in its fetch session, or else with its
//! connection.
//!
//! A slot is *idle* when the consumer has read its partition to the end and knows its offsets. It is not read again
//! until the partition or the request changes. Slots keep no partition alive, because a session can be abandoned.

use std::collections::BTreeMap;
use std::collections::hash_map::Entry;
use std::sync::Weak;

use foldhash::HashMap;
use tokio::time::Instant;
use types::{ErrorCode, Offset, Str};
use wire::FetchRequest;

use super::{TopicRef, Wanted};
use crate::partition::{Topic, Waiter, Watch};

/// The number of a topic among the consumer's, and a partition.
pub type SlotKey = (u32, i32);

/// The offsets of a partition in a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Offsets {
    pub high_watermark: Offset,
    pub last_stable_offset: Offset,
    pub log_start_offset: Offset,
}

/// One partition.
#[derive(Debug)]
pub struct ConsumerSlot {
    /// The fetch offset and the other parameters that the consumer has sent last.
    pub wanted: Wanted,
    /// `None` before the first response, and after an error.
    pub sent: Option<Offsets>,
    /// Reports the partition's next change, which makes the slot active again.
    pub watch: Option<Watch>,
    /// Slots are read in the order of their ranks.
    rank: u64,
    is_active: bool,
}

/// The result of looking a topic up and authorizing it.
#[derive(Debug)]
pub enum Access {
    Allowed,
    Rejected(ErrorCode),
    /// The topic was deleted, and another one with this many partitions has its name.
    Recreated(usize),
}

/// One topic.
#[derive(Debug)]
pub struct ConsumerTopic {
    pub reference: TopicRef,
    pub partitions: usize,
    /// As in Kafka, a session keeps the name of a topic id after the topic is deleted.
    pub name: Option<Str>,
    pub local: Weak<Topic>,
    pub access: Access,
}

/// A consumer's topics and partitions.
#[derive(Debug, Default)]
pub struct ConsumerPartitions {
    pub waiter: Waiter,
    /// The next fetch does not read before this moment.
    pub next_read: Option<Instant>,
    /// The connection whose permissions are in `topics`.
    pub authorized_for: u64,
    pub topics: BTreeMap<u32, ConsumerTopic>,
    numbers: BTreeMap<TopicRef, u32>,
    slots: HashMap<SlotKey, ConsumerSlot>,
    active: Vec<SlotKey>,
    next_rank: u64,
    /// The isolation level and the version of the last request, and whether it named a rack.
    mode: (i8, i16, bool),
}

impl ConsumerPartitions {
    pub fn len(&self) -> usize {
        self.slots.len()
    }

    pub fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    /// Applies a request that names all partitions. Returns them in its order. The last of two equal entries counts.
    pub fn replace(&mut self, request: &FetchRequest, version: i16) -> Vec<SlotKey> {
        // A slot's rank is its position in the order of reading. Each entry of the request takes the next one.
        let first_rank = self.next_rank;
        let is_full = true;
        let (mut named, repeated) = self.add(request, version, is_full);
        if repeated > 0 {
            // A slot has the rank of its last entry, so the earlier duplicates do not match.
            let mut ranks = first_rank..;
            named.retain(|key| self.slots.get(key).map(|slot| slot.rank) == ranks.next());
        }
        // A slot that still has an older rank is not in this request.
        if named.len() < self.len() {
            let unnamed = self.slots.iter().filter(|(_, slot)| slot.rank < first_rank).map(|(key, _)| *key).collect();
            self.remove(unnamed);
        }
        named
    }

    /// Applies an incremental request.
    pub fn update(&mut self, request: &FetchRequest, version: i16) {
        let is_full = false;
        self.add(request, version, is_full);
        let mut forgotten = Vec::new();
        for topic in &request.forgotten_topics_data {
            if let Some(&number) = self.numbers.get(&TopicRef::of(version, topic.topic_id, &topic.topic)) {
                forgotten.extend(topic.partitions.iter().map(|&partition| (number, partition)));
            }
        }
        if !forgotten.is_empty() {
            self.remove(forgotten);
        }
    }

    /// Adds a slot for each new partition and updates the others. A full request (`is_full`) also puts them into its
    /// own order. Returns the request's entries, and how many of them repeat an earlier one.
    fn add(&mut self, request: &FetchRequest, version: i16, is_full: bool) -> (Vec<SlotKey>, usize) {
        // Another mode can change the result of any partition, so the idle slots are read again.
        let mode = (request.isolation_level, version, !request.rack_id.is_empty());
        if std::mem::replace(&mut self.mode, mode) != mode {
            self.activate_all();
        }

        let mut named = Vec::new();
        let mut repeated = 0;
        let first_rank = self.next_rank;
        for topic in request.topics.iter().filter(|topic| !topic.partitions.is_empty()) {
            // Depending on the version, a request identifies a topic by its name or its id.
            let number = self.number_of(TopicRef::of(version, topic.topic_id, &topic.topic));
            let before = self.len();
            named.reserve(topic.partitions.len());
            for partition in &topic.partitions {
                let key = (number, partition.partition);
                let wanted = Wanted::of(partition);
                let rank = self.next_rank;
                match self.slots.entry(key) {
                    Entry::Vacant(entry) => {
                        entry.insert(ConsumerSlot { wanted, sent: None, watch: None, rank, is_active: true });
                        self.active.push(key);
                    }
                    Entry::Occupied(entry) => {
                        let slot = entry.into_mut();
                        // An idle slot becomes active when its fetch parameters change.
                        if slot.wanted != wanted && !std::mem::replace(&mut slot.is_active, true) {
                            self.active.push(key);
                        }
                        // In a full request, a rank from `first_rank` on shows that an earlier entry has named this
                        // partition.
                        repeated += usize::from(slot.rank >= first_rank);
                        slot.wanted = wanted;
                        if is_full {
                            slot.rank = rank;
                        }
                    }
                }
                self.next_rank += 1;
                named.push(key);
            }
            self.topics.entry(number).and_modify(|topic| topic.partitions += self.slots.len() - before);
        }

        (named, repeated)
    }

    /// The number of a topic, which is added if it is new.
    fn number_of(&mut self, reference: TopicRef) -> u32 {
        *self.numbers.entry(reference).or_insert_with_key(|reference| {
            // Any unused number will do. Ranks only grow, so the next rank is almost always one.
            let mut number = self.next_rank as u32;
            while self.topics.contains_key(&number) {
                number = number.wrapping_add(1);
            }
            let reference = reference.clone();
            // The topic counts as unknown until it has been looked up and authorized.
            let access = Access::Rejected(ErrorCode::UnknownTopicOrPartition);
            self.topics
                .insert(number, ConsumerTopic { reference, partitions: 0, name: None, local: Weak::new(), access });
            number
        })
    }

    /// Removes these slots, and the topics that have none left.
    fn remove(&mut self, keys: Vec<SlotKey>) {
        for key in keys.iter().filter(|key| self.slots.remove(*key).is_some()) {
            let Some(topic) = self.topics.get_mut(&key.0) else { continue };
            topic.partitions -= 1;
            if topic.partitions == 0 {
                self.numbers.remove(&topic.reference);
                self.topics.remove(&key.0);
            }
        }

        self.active.retain(|key| self.slots.contains_key(key));
        // The memory is limited by counting partitions, so the capacity must follow their number.
        self.active.shrink_to(2 * self.slots.len());
        self.slots.shrink_to(2 * self.slots.len());
    }

    pub fn activate_all(&mut self) {
        for slot in self.slots.values_mut() {
            slot.is_active = true;
        }
        self.active = self.slots.keys().copied().collect();
    }

    /// Visits the slots that are not idle, in their order. A slot becomes idle if `visit` returns false.
    pub fn retain_active(
        &mut self,
        mut visit: impl FnMut(SlotKey, &ConsumerTopic, &mut ConsumerSlot, &Waiter) -> bool,
    ) {
        // A watch reports only one change of its partition. The slot is active from then on.
        for key in self.waiter.take_changed() {
            let Some(slot) = self.slots.get_mut(&key) else { continue };
            slot.watch = None;
            if !std::mem::replace(&mut slot.is_active, true) {
                self.active.push(key);
            }
        }

        self.active.sort_by_cached_key(|key| self.slots.get(key).map(|slot| slot.rank));
        self.active.retain(|key| {
            let Some((topic, slot)) = self.topics.get(&key.0).zip(self.slots.get_mut(key)) else { return false };
            slot.is_active = visit(*key, topic, slot, &self.waiter);
            slot.is_active
        });
    }

    /// The offsets in the slot's last response, which are still current if the slot is idle.
    pub fn offsets(&self, key: SlotKey) -> Option<Offsets> {
        self.slots.get(&key)?.sent
    }

    /// Notes a partition's result, and returns whether an incremental response must include it. `offsets` is `None` for
    /// an error, which every response reports. A partition with records moves behind the others, so that none starves.
    pub fn note_sent(&mut self, key: SlotKey, offsets: Option<Offsets>, has_records: bool) -> bool {
        let Some(slot) = self.slots.get_mut(&key) else { return true };
        if has_records {
            slot.rank = self.next_rank;
            self.next_rank += 1;
        }
        std::mem::replace(&mut slot.sent, offsets) != offsets || offsets.is_none() || has_records
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fetch_sessions::tests::request;

    fn read(partitions: &mut ConsumerPartitions, stay_active: bool) -> Vec<i32> {
        let mut visited = Vec::new();
        partitions.retain_active(|key, _, _, _| {
            visited.push(key.1);
            stay_active
        });
        visited
    }

    #[test]
    fn idle_partitions_are_read_only_when_their_request_changes() {
        let (mut partitions, mut all) = (ConsumerPartitions::default(), request(0, -1, &Vec::from_iter(0..1_000), &[]));
        partitions.replace(&all, 12);
        assert_eq!(read(&mut partitions, false).len(), 1_000);
        all.topics[0].partitions[7].fetch_offset = 1;
        all.topics[0].partitions.rotate_left(1);
        partitions.replace(&all, 12);
        assert_eq!(read(&mut partitions, false), [7]);
        partitions.update(&FetchRequest { isolation_level: 1, ..request(1, 1, &[], &[3]) }, 12);
        assert_eq!(read(&mut partitions, false).len(), 999);
    }

    #[test]
    fn only_changes_are_sent_and_a_partition_with_records_moves_to_the_end() {
        let mut partitions = ConsumerPartitions::default();
        let keys = partitions.replace(&request(0, 0, &[1, 0, 1], &[]), 12);
        assert_eq!((keys.len(), read(&mut partitions, true)), (2, vec![0, 1]));
        let offsets = Some(Offsets { high_watermark: 5, last_stable_offset: 5, log_start_offset: 0 });
        let results =
            [(offsets, false), (offsets, false), (offsets, true), (None, false), (None, false), (offsets, false)];
        assert_eq!(results.map(|it| partitions.note_sent(keys[0], it.0, it.1)), [true, false, true, true, true, true]);
        assert_eq!(read(&mut partitions, true), [1, 0]);
    }

    #[test]
    fn forgotten_partitions_take_no_memory() {
        let (mut partitions, many) = (ConsumerPartitions::default(), Vec::from_iter(0..1_000));
        partitions.update(&request(1, 1, &many, &many[1..]), 12);
        assert!(partitions.slots.capacity() + partitions.active.capacity() < 10);
    }
}
