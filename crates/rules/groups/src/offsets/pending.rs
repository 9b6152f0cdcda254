//! `PendingOffsets`: offsets whose transactions are still open.

use std::collections::{BTreeMap, BTreeSet};

use types::Str;

use super::by_partition::{ByPartition, Topics, WithText};
use super::{OffsetAndMetadata, Offsets};

/// Offsets that take effect when their transactions commit.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct PendingOffsets {
    by_producer: BTreeMap<i64, Offsets>,
    /// Their approximate memory.
    bytes: usize,
    /// The producers that have an open offset for a partition.
    open: ByPartition<BTreeSet<i64>>,
}

// `ByPartition` counts the memory of the strings in its values. A set of producer ids has none.
impl WithText for BTreeSet<i64> {
    fn text_bytes(&self) -> usize {
        0
    }
}

impl PendingOffsets {
    /// Adds an offset to the producer's open transaction.
    pub(crate) fn insert(
        &mut self,
        producer: i64,
        group: &Str,
        topic: &Str,
        partition: i32,
        offset: OffsetAndMetadata,
    ) {
        let offsets = self.by_producer.entry(producer).or_default();
        // The insertion may replace an earlier offset, so the producer's size leaves the total and is added again.
        self.bytes -= offsets.bytes();
        offsets.insert(group, topic, partition, offset);
        self.bytes += offsets.bytes();
        match self.open.get_mut(group, topic, partition) {
            Some(producers) => {
                producers.insert(producer);
            }
            None => self.open.insert(group, topic, partition, BTreeSet::from([producer])),
        }
    }

    /// The approximate total memory.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes + self.open.bytes()
    }

    /// Is an offset of this partition pending?
    pub(crate) fn is_open(&self, group: &str, topic: &str, partition: i32) -> bool {
        self.open.get(group, topic, partition).is_some()
    }

    /// The offset of this partition in a producer's open transaction.
    pub(crate) fn get(&self, producer: i64, group: &str, topic: &str, partition: i32) -> Option<&OffsetAndMetadata> {
        self.by_producer.get(&producer)?.get(group, topic, partition)
    }

    /// Is any offset of this group pending?
    pub(crate) fn has_group(&self, group: &str) -> bool {
        self.open.group(group).is_some()
    }

    /// The partitions of a group with pending offsets.
    pub(crate) fn group(&self, group: &str) -> Option<&Topics<BTreeSet<i64>>> {
        self.open.group(group)
    }

    /// The partitions of a topic with pending offsets, by group.
    pub(crate) fn of_topic<'a>(
        &'a self,
        topic: &'a Str,
    ) -> impl Iterator<Item = (&'a Str, &'a BTreeMap<i32, BTreeSet<i64>>)> {
        self.open.of_topic(topic)
    }

    /// Drops the pending offsets of this partition, which a tombstone has overridden.
    pub(crate) fn forget(&mut self, group: &str, topic: &str, partition: i32) {
        for producer in self.open.remove(group, topic, partition).unwrap_or_default() {
            if let Some(offsets) = self.by_producer.get_mut(&producer) {
                self.bytes -= offsets.bytes();
                offsets.remove(group, topic, partition);
                self.bytes += offsets.bytes();
            }
        }
    }

    /// Ends a producer's transaction, and returns its pending offsets.
    pub(crate) fn end(&mut self, producer: i64) -> Offsets {
        let ended = self.by_producer.remove(&producer).unwrap_or_default();
        self.bytes -= ended.bytes();
        for (group, topic, partition, _) in ended.iter() {
            let Some(producers) = self.open.get_mut(group, topic, partition) else { continue };
            producers.remove(&producer);
            if producers.is_empty() {
                self.open.remove(group, topic, partition);
            }
        }
        ended
    }
}
