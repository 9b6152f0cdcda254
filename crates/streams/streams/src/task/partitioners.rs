//! Checks that a topic which is aggregated by its own key has each key in one partition.
//!
//! A task cannot see the other partitions. But any one hash keeps a key together, so the task checks that a single
//! common partitioner explains all its records. Each record rules out those that would have sent it elsewhere.

use std::collections::BTreeSet;

use super::{Clock, Context};
use crate::FailureKind;
use crate::error::Flow;
use crate::topology::TopicId;

/// A key's partition is its hash modulo the partition count. Commits save the indexes, so the order must not change.
const HASHES: [fn(&[u8]) -> u32; 4] = [
    // Java
    |key| vltava_client::murmur2(key) & 0x7fff_ffff,
    // librdkafka
    crc32,
    // Sarama and kafka-go
    |key| fnv1a(key).cast_signed().unsigned_abs(),
    // The "reference hash" of those two
    |key| fnv1a(key) & 0x7fff_ffff,
];
const ALL_HASHES: i64 = (1 << HASHES.len()) - 1;

const CRC32_POLYNOMIAL: u32 = 0xedb8_8320;
const FNV_OFFSET_BASIS: u32 = 0x811c_9dc5;
const FNV_PRIME: u32 = 0x0100_0193;

/// The inputs that reach one aggregation without a repartition.
#[derive(Clone, Debug)]
pub(crate) struct GroupedInputs {
    pub topics: BTreeSet<TopicId>,
    pub partitions: i32,
    /// Has a bit for each hash that a record has ruled out. As a clock, it survives restarts.
    pub ruled_out: Clock,
}

impl Context {
    /// Fails if the current record is aggregated by `key`, and no partitioner explains both it and the earlier records.
    pub fn check_grouping(&mut self, key: &[u8]) -> Flow {
        let Some(topic) = self.record.topic else { return Ok(()) };
        for inputs in self.config.grouped_inputs.iter().filter(|inputs| inputs.topics.contains(&topic)) {
            let mut ruled_out = self.clocks[inputs.ruled_out.0].max(0);
            for (index, hash) in HASHES.iter().enumerate() {
                let bit = 1 << index;
                if ruled_out & bit == 0
                    && hash(key) % inputs.partitions.cast_unsigned() != self.partition.cast_unsigned()
                {
                    ruled_out |= bit;
                }
            }
            if ruled_out == ALL_HASHES {
                let problem = "no single partitioner (murmur2, CRC-32 or FNV-1a) has placed this record and the \
                    earlier ones, so a key may have separate aggregates in several partitions. Producers may differ, \
                    or partitions were added. Call `repartition` before `group_by_key`, and reset the application so \
                    that its stores follow; if all producers share another partitioner, call `trust_partitions` \
                    (Python: check_partitions=False)";
                return Err(self.fatal(FailureKind::Process, problem.into()));
            }
            self.clocks[inputs.ruled_out.0] = ruled_out;
        }
        Ok(())
    }
}

fn crc32(key: &[u8]) -> u32 {
    let shift = |crc: u32, _| (crc >> 1) ^ ((crc & 1) * CRC32_POLYNOMIAL);
    !key.iter().fold(u32::MAX, |crc, byte| (0..8).fold(crc ^ u32::from(*byte), shift))
}

fn fnv1a(key: &[u8]) -> u32 {
    key.iter().fold(FNV_OFFSET_BASIS, |hash, byte| (hash ^ u32::from(*byte)).wrapping_mul(FNV_PRIME))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hashes_have_their_published_check_values() {
        assert_eq!((crc32(b"123456789"), fnv1a(b"foobar")), (0xcbf4_3926, 0xbf9c_f968));
    }
}
