//! Maps each key to its last offset in a fixed amount of memory: a hash table with linear probing, 24 bytes per key.
//!
//! The table starts small and doubles in place. At full size, even a few keys would touch every page and cause cache
//! misses.

use std::ops::Range;

use types::Offset;

use super::key_hash::KeyHash;
use super::superseded::Superseded;

/// [`Superseded`], a bitmap of the offsets whose key has a later record, may use 1/`SUPERSEDED_DIVISOR` of the
/// memory. That covers six offsets per entry.
const SUPERSEDED_DIVISOR: usize = 32;
/// The minimum initial number of slots, if the memory limit allows it.
const MIN_INITIAL_SLOTS: usize = 64;
/// Bytes of an entry: the key's hash and the offset.
pub(super) const ENTRY_BYTES: usize = 24;

/// The two halves of the key's hash, and the offset plus one. The last word is 0 in an empty slot.
type Entry = [u64; 3];

/// A hashed key to insert or look up.
#[derive(Clone, Copy, Debug)]
pub(super) struct Probe {
    hash: [u64; 2],
    /// The offset of the record.
    pub(super) offset: Offset,
}

/// Maps a key to its last offset.
pub(super) struct OffsetMap {
    hash: KeyHash,
    entries: Vec<Entry>,
    superseded: Superseded,
    /// The maximum number of slots. The current number is `slots >> halvings`.
    slots: usize,
    halvings: u32,
    count: usize,
    max_count: usize,
    latest: Offset,
}

impl OffsetMap {
    /// Creates a map with as many slots as fit in `bytes`, but no more than the dirty range needs. That range has the
    /// offsets that no compaction run has cleaned yet. The map accepts keys up to the load factor. `secret` is the key
    /// of the hash function.
    pub(super) fn new(secret: [u8; 16], bytes: usize, load_factor: f64, dirty: Range<Offset>) -> OffsetMap {
        let superseded = Superseded::new(&dirty, bytes / SUPERSEDED_DIVISOR);

        // At least one slot must stay empty, because only an empty slot ends the search for an unknown key. The dirty
        // range has at most one key per offset.
        let load_factor = load_factor.clamp(0.01, 0.99);
        let wanted = ((dirty.end - dirty.start) as f64 / load_factor) as usize + 2;
        let slots = ((bytes - superseded.bytes()) / ENTRY_BYTES).min(wanted).max(2);
        let max_count = ((slots as f64 * load_factor) as usize).clamp(1, slots - 1);

        // The table starts at the smallest `slots >> halvings` that still has `MIN_INITIAL_SLOTS`. Its full capacity is
        // reserved, so growing never reallocates.
        let halvings = (slots / MIN_INITIAL_SLOTS).checked_ilog2().unwrap_or(0);
        let mut entries = Vec::with_capacity(slots);
        entries.resize(slots >> halvings, [0; 3]);
        OffsetMap { hash: KeyHash::new(secret), entries, slots, halvings, superseded, count: 0, max_count, latest: -1 }
    }

    /// Hashes the key of the record at this offset.
    pub(super) fn probe(&self, key: &[u8], offset: Offset) -> Probe {
        Probe { hash: self.hash.of(key), offset }
    }

    /// Prefetches the slots of these keys into the CPU cache. The table is larger than the cache, and sequential misses
    /// would dominate the run time. These loads are independent, so they overlap.
    fn prefetch(&self, probes: &[Probe]) {
        // The value has no meaning. `black_box` only keeps the compiler from removing the loads.
        let touched = probes.iter().fold(0, |touched, probe| touched ^ self.entries[self.home_slot(probe.hash)][2]);
        std::hint::black_box(touched);
    }

    /// Inserts keys whose offsets are above all earlier ones. If the map is full, returns the index of the first probe
    /// that was not inserted.
    pub(super) fn put_all(&mut self, probes: &[Probe]) -> Result<(), usize> {
        // Until the table has its full size, it stays at most half full.
        while self.halvings > 0 && self.count + probes.len() > self.entries.len() / 2 {
            self.grow();
        }

        self.prefetch(probes);
        match probes.iter().position(|probe| !self.put(probe)) {
            None => Ok(()),
            Some(first) => Err(first),
        }
    }

    /// Doubles the table. Slots keep their order, so rehashing from the top moves nearly every entry into the part that
    /// is already rehashed.
    fn grow(&mut self) {
        let before = self.entries.len();
        self.halvings -= 1;
        self.entries.resize(self.slots >> self.halvings, [0; 3]);

        // The entries that cannot be placed during this pass.
        let mut left_over = Vec::new();
        for index in (0..before).rev() {
            // Take the entry out of its slot, and skip an empty slot.
            let entry @ [high, low, 1..=u64::MAX] = std::mem::take(&mut self.entries[index]) else { continue };
            let home_slot = self.home_slot([high, low]);
            // Only the slots from `index` on are rehashed, so the search must neither start below it nor wrap around.
            match self.entries[home_slot..].iter_mut().find(|entry| entry[2] == 0).filter(|_| home_slot >= index) {
                Some(free) => *free = entry,
                None => left_over.push(Probe { hash: [high, low], offset: (entry[2] - 1) as Offset }),
            }
        }

        // `put` counts these entries again. It cannot fail, because they were in the map before.
        self.count -= left_over.len();
        for probe in left_over.iter() {
            self.put(probe);
        }
    }

    /// Inserts the key, or updates its offset. Returns false if the key is new and the map is full.
    fn put(&mut self, probe: &Probe) -> bool {
        let [high, low] = probe.hash;
        // An entry stores the offset plus one, so that 0 marks an empty slot.
        let stored_offset = probe.offset as u64 + 1;
        let mut index = self.home_slot(probe.hash);

        // `max_count` leaves at least one slot empty, so the search ends.
        loop {
            let entry = &mut self.entries[index];
            if entry[2] == 0 {
                if self.count == self.max_count {
                    return false;
                }
                *entry = [high, low, stored_offset];
                self.count += 1;
                return true;
            }
            // The map stores no keys. Two keys count as equal if their 128-bit hashes are.
            if entry[0] == high && entry[1] == low {
                // The key's previous record is superseded. The bitmap lets the cleaner drop it without a lookup.
                if entry[2] < stored_offset {
                    self.superseded.insert((entry[2] - 1) as Offset);
                }
                entry[2] = stored_offset;
                return true;
            }
            index = if index + 1 == self.entries.len() { 0 } else { index + 1 };
        }
    }

    /// The offsets that a later record with the same key has superseded.
    pub(super) fn superseded(&self) -> &Superseded {
        &self.superseded
    }

    /// Sets `last[i]` to true if the map has no later offset for the key of `probes[i]`.
    pub(super) fn are_last(&self, probes: &[Probe], last: &mut Vec<bool>) {
        self.prefetch(probes);
        last.clear();
        last.extend(probes.iter().map(|probe| self.get(probe).is_none_or(|seen| probe.offset >= seen)));
    }

    /// The last offset of the probe's key, or `None` if the map lacks the key.
    fn get(&self, probe: &Probe) -> Option<Offset> {
        let [high, low] = probe.hash;
        let mut index = self.home_slot(probe.hash);
        loop {
            match self.entries[index] {
                [_, _, 0] => return None,
                [h, l, stored_offset] if h == high && l == low => return Some((stored_offset - 1) as Offset),
                _ => index = if index + 1 == self.entries.len() { 0 } else { index + 1 },
            }
        }
    }

    /// Maps the hash to a slot index without a division.
    /// The search for a key starts at this slot.
    fn home_slot(&self, hash: [u64; 2]) -> usize {
        ((u128::from(hash[0]) * self.entries.len() as u128) >> 64) as usize
    }

    /// Records that the map covers all offsets up to `latest`.
    pub(super) fn covers(&mut self, latest: Offset) {
        self.latest = self.latest.max(latest);
    }

    /// The last offset that the map covers, or -1 if it is empty.
    pub(super) fn latest(&self) -> Offset {
        self.latest
    }

    /// How much of the table is in use, 0 to 1.
    pub(super) fn utilization(&self) -> f64 {
        self.count as f64 / self.slots as f64
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashMap;

    fn put(map: &mut OffsetMap, key: &[u8], offset: Offset) -> bool {
        let probe = map.probe(key, offset);
        map.put_all(&[probe]).is_ok()
    }

    fn get(map: &OffsetMap, key: &[u8]) -> Option<Offset> {
        map.get(&map.probe(key, 0))
    }

    #[test]
    fn table_matches_a_hash_map_until_it_is_full() {
        let mut map = OffsetMap::new([1; 16], 1000 * ENTRY_BYTES + 2048 / 8, 0.9, 0..2048);
        let mut expected = HashMap::new();
        for offset in 0..2000i64 {
            let key = (offset * 7919 % 900).to_string();
            assert!(put(&mut map, key.as_bytes(), offset));
            expected.insert(key, offset);
        }
        for (key, offset) in &expected {
            assert_eq!(get(&map, key.as_bytes()), Some(*offset));
        }
        assert_eq!(get(&map, b"900"), None);
        assert!((0..2000).filter(|&offset| map.superseded().contains(offset)).eq(0..1100));
        assert!(!put(&mut map, b"one more", 2000), "full at the load factor");
        assert!(put(&mut map, b"7", 2001), "an existing key can be updated");
        assert_eq!(map.utilization(), 0.9);
        let mut last = Vec::new();
        map.are_last(&[map.probe(b"7", 2000), map.probe(b"7", 2001), map.probe(b"900", 0)], &mut last);
        assert_eq!(last, [false, true, true]);
    }

    #[test]
    fn table_grows_with_its_keys_and_keeps_them() {
        for secret in 0..100 {
            let mut map = OffsetMap::new([secret; 16], 1 << 20, 0.9, 0..1 << 20);
            assert!((0..500i64).all(|key| put(&mut map, &key.to_be_bytes(), key)));
            assert!((0..500i64).all(|key| get(&map, &key.to_be_bytes()) == Some(key)), "secret {secret}");
            assert!(map.count == 500 && map.entries.len() < 2_000);
        }
    }

    #[test]
    fn small_logs_use_small_tables() {
        let map = OffsetMap::new([1; 16], 1 << 30, 0.9, 0..10);
        assert!(map.entries.len() < 20);
        let mut tiny = OffsetMap::new([1; 16], 0, 0.9, 0..10);
        assert!(put(&mut tiny, b"a", 0) && !put(&mut tiny, b"b", 1) && get(&tiny, b"b").is_none());
    }
}
