//! The order of a key's events. Within a partition, the offsets decide. Added partitions move keys, and partitions are
//! read in any order, so between partitions the timestamps decide.

use std::collections::BTreeMap;

use vltava_client::ConsumerRecord;

use super::key_index::{Entry, hash_of, partition_of};
use crate::rows::timestamp_of;

/// The time of a record or row without a timestamp.
pub(super) const NO_TIME_MS: i64 = -1;

/// A new row of a key, or its delete.
#[derive(Clone, Copy)]
#[repr(Rust, packed(8))]
pub(super) struct KeyEvent {
    /// A 128-bit value with a hash of the key in its top 80 bits, and the topic's partition in its lowest 16.
    pub(super) entry: Entry,
    pub(super) time_ms: i64,
}

impl KeyEvent {
    pub(super) fn hash(&self) -> Entry {
        hash_of(self.entry)
    }

    pub(super) fn partition(&self) -> i32 {
        partition_of(self.entry)
    }
}

impl From<KeyEvent> for Entry {
    fn from(event: KeyEvent) -> Entry {
        event.entry
    }
}

/// The timestamp of the record's row. `NO_TIME_MS` if the record has none, or one that a column cannot hold.
#[inline]
pub(super) fn time_of(record: &ConsumerRecord) -> i64 {
    timestamp_of(record).map_or(NO_TIME_MS, |_| record.timestamp_ms)
}

/// The earlier of two optional times.
pub(super) fn earliest(first: Option<i64>, second: Option<i64>) -> Option<i64> {
    first.into_iter().chain(second).min()
}

/// The events of each key, if they are sorted by key.
pub(super) fn by_key(events: &[KeyEvent]) -> impl Iterator<Item = &[KeyEvent]> {
    events.chunk_by(|event, next| event.hash() == next.hash())
}

/// The events of one key, if they are sorted by key.
pub(super) fn events_of(events: &[KeyEvent], key: Entry) -> &[KeyEvent] {
    let rest = &events[events.partition_point(|event| event.hash() < hash_of(key))..];
    &rest[..rest.iter().take_while(|event| event.hash() == hash_of(key)).count()]
}

/// Takes events that are sorted by key and then as they were read, and puts those of each key in their order, so that
/// the last one decides the key's row. It may lower their `time_ms`. Returns the oldest time of an event that was read
/// after a newer one of its key, which may have needed a value from it. `None` if there is no such event.
pub(super) fn put_in_order(events: &mut [KeyEvent]) -> Option<i64> {
    let mut late_ms = None;
    for events in events.chunk_by_mut(|event, next| event.hash() == next.hash()) {
        // Events of a single partition were read in the order of their offsets already.
        if events.iter().all(|event| event.partition() == events[0].partition()) {
            continue;
        }
        // Timestamps can go back within a partition, and that must not change its order.
        // So each event gets the lowest time among itself and the later events of its partition.
        let mut later: BTreeMap<i32, i64> = BTreeMap::new();
        for event in events.iter_mut().rev() {
            let time_ms = later.entry(event.partition()).or_insert(i64::MAX);
            *time_ms = event.time_ms.min(*time_ms);
            event.time_ms = *time_ms;
        }
        let late = events.windows(2).filter(|pair| pair[1].time_ms < pair[0].time_ms);
        late_ms = earliest(late_ms, late.map(|pair| pair[1].time_ms).min());
        // The sort is stable, so of two events with the same time, the one that was read later wins.
        events.sort_by_key(|event| event.time_ms);
    }
    late_ms
}
