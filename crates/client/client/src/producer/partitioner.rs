//! Partition selection, as in Kafka's Java client. A record with a key is assigned by the key's hash. Records without a
//! key stick to one partition until it has received `batch.size` bytes (KIP-480, KIP-794).

use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering};

/// The 32-bit MurmurHash2 with Kafka's seed.
pub fn murmur2(key: &[u8]) -> u32 {
    const SEED: u32 = 0x9747_b28c;
    // The multiplier and all shifts are those of the reference algorithm, and of Java's `Utils.murmur2`.
    const M: u32 = 0x5bd1_e995;
    const R: u32 = 24;
    let mut hash = SEED ^ key.len() as u32;
    let mut chunks = key.chunks_exact(4);

    for chunk in &mut chunks {
        let mut k = u32::from_le_bytes([chunk[0], chunk[1], chunk[2], chunk[3]]);
        k = k.wrapping_mul(M);
        k ^= k >> R;
        k = k.wrapping_mul(M);
        hash = hash.wrapping_mul(M) ^ k;
    }

    let rest = chunks.remainder();
    if !rest.is_empty() {
        for (index, byte) in rest.iter().enumerate() {
            hash ^= u32::from(*byte) << (8 * index);
        }
        hash = hash.wrapping_mul(M);
    }

    hash ^= hash >> 13;
    hash = hash.wrapping_mul(M);
    hash ^ (hash >> 15)
}

/// Returns the partition that the default partitioner chooses for `key`, given the topic's partition count. Java's
/// client chooses the same one.
pub fn partition_for_key(key: &[u8], partitions: usize) -> i32 {
    // Java clears the sign bit (`Utils.toPositive`), which differs from taking the absolute value.
    let positive = murmur2(key) & 0x7fff_ffff;
    (positive as usize % partitions.max(1)) as i32
}

/// The sticky partition, which currently receives the records without a key.
#[derive(Debug)]
pub(super) struct Sticky {
    /// −1 before the first choice.
    partition: AtomicI64,
    /// The bytes appended since the partition was chosen.
    bytes: AtomicUsize,
}

impl Default for Sticky {
    fn default() -> Sticky {
        Sticky { partition: AtomicI64::new(-1), bytes: AtomicUsize::new(0) }
    }
}

impl Sticky {
    /// Returns the sticky partition. Calls `choose` if there is none yet, or if it is not below the partition `count`.
    pub(super) fn current(&self, count: usize, choose: impl FnOnce() -> i32) -> i32 {
        let current_partition = self.partition.load(Ordering::Relaxed);
        if (0..count as i64).contains(&current_partition) {
            return current_partition as i32;
        }
        let chosen = choose();
        // If another thread chose first, its choice applies.
        let raced =
            self.partition.compare_exchange(current_partition, chosen.into(), Ordering::Relaxed, Ordering::Relaxed);
        raced.err().map_or(chosen, |other| other as i32)
    }

    /// Counts an appended record, and switches partitions after `batch_size` bytes. While the batch can still grow
    /// (`between_batches` is false), the switch is deferred until twice that size.
    pub(super) fn wrote(
        &self,
        partition: i32,
        bytes: usize,
        batch_size: usize,
        between_batches: bool,
        choose: impl FnOnce() -> i32,
    ) {
        // Another thread has switched partitions since this record was assigned, so its bytes do not count.
        if self.partition.load(Ordering::Relaxed) != i64::from(partition) {
            return;
        }
        let total = self.bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
        if (total >= batch_size && between_batches) || total >= 2 * batch_size {
            self.bytes.store(0, Ordering::Relaxed);
            self.partition.store(choose().into(), Ordering::Relaxed);
        }
    }
}

/// Picks one of the `(partition, queued batches)` candidates, and favors shorter queues (KIP-794). `random` must be
/// uniformly distributed.
/// Returns `None` if there are no candidates.
pub(super) fn choose_adaptively(candidates: &[(i32, usize)], random: u64) -> Option<i32> {
    let longest_queue = candidates.iter().map(|(_, waiting)| *waiting).max()?;
    // The longest queue has the weight 1, and each batch fewer adds 1.
    let weight = |waiting: usize| (longest_queue + 1 - waiting) as u64;
    let total: u64 = candidates.iter().map(|(_, waiting)| weight(*waiting)).sum();
    // Each candidate owns as many consecutive tickets as its weight.
    let mut ticket = random % total;
    for (partition, waiting) in candidates {
        let weight = weight(*waiting);
        if ticket < weight {
            return Some(*partition);
        }
        ticket -= weight;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// From `org.apache.kafka.common.utils.Utils.murmur2` of kafka-clients 4.3.1.
    const VECTORS: &[(&[u8], i32)] = &[
        (b"", 275646681),
        (b"a", -1563381124),
        (b"ab", 316155434),
        (b"abc", 479470107),
        (b"abcd", -1323649548),
        (b"abcde", 461995741),
        (b"21", -973932308),
        (b"foobar", -790332482),
        (b"a-little-bit-long-string", -985981536),
        (b"a-little-bit-longer-string", -1486304829),
        (b"lkjh234lh9fiuh90y23oiuhsafujhadof229phr9h19h89h8", -58897971),
        (&[247, 138, 254, 13, 225, 187, 231, 174, 40, 192, 69], 1036201279),
        (&[75, 187, 43, 241, 131, 157, 238, 70, 109, 133, 44], 1102494731),
        (&[154, 12, 97, 23, 189, 103, 67, 231, 220, 151, 133, 115, 153, 142, 104, 94, 136, 92, 179, 97], -1218732848),
        (&[32, 190, 191, 176, 17, 0, 178, 118, 84, 87, 24, 195, 15, 64, 108, 200, 227], -618951983),
        (&[111], -994553553),
        (&[131, 184, 150, 112, 214, 217, 249], 735298657),
        (&[220, 11], -1716173915),
        (&[22, 173, 104, 45, 140, 71, 138, 38, 244, 80, 39, 152, 73, 89, 155, 86, 221, 83, 179], 369880258),
    ];

    #[test]
    fn hashes_are_those_of_the_java_client() {
        for (key, hash) in VECTORS {
            assert_eq!(murmur2(key) as i32, *hash, "{}", key.escape_ascii());
        }
    }

    #[test]
    fn a_partition_is_kept_for_a_batch_and_then_changed() {
        let sticky = Sticky::default();
        assert_eq!(sticky.current(8, || 3), 3);
        assert_eq!(sticky.current(8, || 7), 3);
        sticky.wrote(3, 99, 100, true, || unreachable!("not yet full"));
        sticky.wrote(3, 50, 100, false, || unreachable!("the batch may still grow"));
        sticky.wrote(3, 1, 100, true, || 4);
        assert_eq!(sticky.current(8, || 7), 4);
        sticky.wrote(3, 1_000, 100, true, || unreachable!("another partition"));
        sticky.wrote(4, 200, 100, false, || 5);
        assert_eq!(sticky.current(8, || 7), 5);
        assert_eq!(sticky.current(2, || 1), 1, "the topic was recreated with fewer partitions");
    }

    #[test]
    fn shorter_queues_are_chosen_more_often() {
        let candidates = [(0, 0), (1, 3), (2, 4)];
        let mut chosen = [0; 3];
        for ticket in 0..8 {
            chosen[choose_adaptively(&candidates, ticket).expect("a candidate") as usize] += 1;
        }
        assert_eq!(chosen, [5, 2, 1]);
        assert_eq!(choose_adaptively(&[], 1), None);
    }

    proptest! {
        #[test]
        fn every_choice_is_a_partition_of_the_topic(key: Vec<u8>, partitions in 1usize..10_000) {
            let partition = partition_for_key(&key, partitions);
            prop_assert!((0..partitions as i32).contains(&partition));
        }
    }
}
