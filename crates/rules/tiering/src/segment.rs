//! A remote segment and the names of its objects.

use std::ops::Range;
use std::sync::Arc;

use types::{LeaderEpoch, Offset, TimestampMs, Uuid};

/// The ending of the object with a segment's batches.
pub const LOG_SUFFIX: &str = ".log";
/// The ending of the object with a segment's indexes, producer snapshot and leader epochs.
pub const INDEXES_SUFFIX: &str = ".indexes";

/// A topic id and a partition number.
pub type PartitionKey = (Uuid, i32);

/// A partition of one incarnation of a topic.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PartitionId {
    /// The topic's id.
    pub topic_id: Uuid,
    /// The partition's number.
    pub partition: i32,
    /// The topic's name.
    pub topic: Arc<str>,
}

impl PartitionId {
    /// Names a partition.
    pub fn new(topic: &str, topic_id: Uuid, partition: i32) -> PartitionId {
        PartitionId { topic_id, partition, topic: topic.into() }
    }

    /// The partition without the topic's name.
    pub fn key(&self) -> PartitionKey {
        (self.topic_id, self.partition)
    }

    /// The directory of its objects.
    pub fn directory(&self) -> String {
        format!("{}-{}/{}", self.topic, self.topic_id, self.partition)
    }

    /// The key whose murmur2 hash selects a partition's catalog partition in `__remote_log_metadata`. It is Java's
    /// `Objects.hash` of the two halves of the topic id and the number.
    pub fn routing_key((topic_id, partition): PartitionKey) -> [u8; 4] {
        let id = u128::from_be_bytes(topic_id.to_bytes());
        // This is Java's `Long.hashCode`. The low half of the id comes first.
        let fold = |half: u64| (half ^ (half >> 32)) as i32;
        let parts = [fold(id as u64), fold((id >> 64) as u64), partition];
        parts.into_iter().fold(1_i32, |hash, part| hash.wrapping_mul(31).wrapping_add(part)).to_be_bytes()
    }
}

/// A segment in the object store. Its objects never change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RemoteSegment {
    /// Random, so that two leaders cannot write the same object.
    pub id: Uuid,
    /// Its base offset.
    pub start: Offset,
    /// The offset after its last.
    pub end: Offset,
    /// The bytes of its batches.
    pub size: u32,
    /// The time from which retention counts.
    pub max_timestamp: TimestampMs,
    /// Its leader epochs, each with its first offset in the segment.
    pub epochs: Box<[(LeaderEpoch, Offset)]>,
    /// False if it is known that no aborted transaction ends in it.
    pub has_aborted: bool,
    /// 0 for a plain copy. Where segments overlap, a higher generation shadows a lower one.
    pub generation: u64,
    /// The compaction that wrote it had seen the keys up to this offset; 0 for a plain copy.
    pub cleaned_to: Offset,
    /// The key prefix and the path that Aiven's plug-in has recorded, if any.
    pub location: Option<Box<[Option<String>; 2]>>,
}

impl RemoteSegment {
    /// The name of its objects, without a prefix and an ending.
    pub fn path(&self, partition: &PartitionId) -> String {
        match self.location.as_deref() {
            Some([_, Some(path)]) => path.clone(),
            _ => format!("{}/{:020}-{}", partition.directory(), self.start, self.id),
        }
    }

    /// The key prefix under which it was written, if that was recorded.
    pub fn prefix(&self) -> Option<&str> {
        let [prefix, _] = self.location.as_deref()?;
        prefix.as_deref()
    }

    /// The leader epoch of its last record.
    pub fn last_epoch(&self) -> Option<LeaderEpoch> {
        self.epochs.last().map(|&(epoch, _)| epoch)
    }

    /// Whether the offsets are neither negative nor empty, and the epochs ascend.
    pub(crate) fn is_valid(&self) -> bool {
        (0..self.end).contains(&self.start)
            && self
                .epochs
                .is_sorted_by(|(epoch, start), (next_epoch, next_start)| epoch < next_epoch && start <= next_start)
    }
}

/// The entries of a log's leader epochs for a segment with these offsets. Kafka requires at least one.
pub fn epochs_within(history: &[(LeaderEpoch, Offset)], offsets: Range<Offset>) -> Box<[(LeaderEpoch, Offset)]> {
    // The epoch in effect at the first offset may have started before it.
    let first = history.partition_point(|&(_, start)| start <= offsets.start).saturating_sub(1);
    let within = history[first..].iter().take_while(|&&(_, start)| start < offsets.end);
    let epochs: Box<[_]> = within.map(|&(epoch, start)| (epoch, start.max(offsets.start))).collect();
    // A log without epochs counts as epoch 0.
    if epochs.is_empty() { Box::new([(0, offsets.start)]) } else { epochs }
}
