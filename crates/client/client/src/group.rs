//! Consumer group types that both the producer and the consumer use.

use types::{Offset, TopicPartition};

/// The coordinator writes the offsets of one request as one batch, which by default must not exceed 1 MiB.
const MAX_COMMIT_BYTES: usize = 512 * 1024;
/// An upper bound on the size of an offset record without its group id, topic name and metadata.
const OFFSET_RECORD_BYTES: usize = 80;

/// Splits a group's offsets into parts that the coordinator can write as one batch each. There is at least one part.
/// `describe` returns an item's partition and the length of its metadata string.
pub(crate) fn commit_parts<'a, T>(
    group: &str,
    items: &'a [T],
    describe: impl Fn(&T) -> (&TopicPartition, usize),
) -> Vec<&'a [T]> {
    let mut parts = Vec::new();
    let mut start = 0;
    let mut bytes = 0;
    for (index, item) in items.iter().enumerate() {
        let (partition, metadata_bytes) = describe(item);
        let size = OFFSET_RECORD_BYTES + group.len() + partition.topic.len() + metadata_bytes;
        // An item that exceeds the limit by itself still gets a part, so no part is empty unless `items` is.
        if bytes + size > MAX_COMMIT_BYTES && index > start {
            parts.push(&items[start..index]);
            start = index;
            bytes = 0;
        }
        bytes += size;
    }

    parts.push(&items[start..]);
    parts
}

/// A group's committed position in a partition. Java's client calls it `OffsetAndMetadata`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommittedOffset {
    /// The offset of the next record to read.
    pub offset: Offset,
    /// The leader epoch of the last record that was read, if known.
    pub leader_epoch: Option<i32>,
    /// A string of the application's choice, stored with the offset.
    pub metadata: String,
}

impl CommittedOffset {
    /// Creates a committed offset with no leader epoch and empty metadata.
    pub fn new(offset: Offset) -> CommittedOffset {
        CommittedOffset { offset, leader_epoch: None, metadata: String::new() }
    }
}

/// A consumer's group membership. A transactional producer sends it with the consumer's offsets, so that the
/// coordinator can fence a stale member (KIP-447).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerGroupMetadata {
    /// The group id.
    pub group_id: String,
    /// The member's generation, or -1 if the consumer is not a member.
    pub generation_id: i32,
    /// The member id, or an empty string if the consumer is not a member.
    pub member_id: String,
    /// The `group.instance.id` of a static member.
    pub group_instance_id: Option<String>,
}

impl ConsumerGroupMetadata {
    /// Creates metadata with only a group id, for a consumer that is not a member.
    pub fn new(group_id: impl Into<String>) -> ConsumerGroupMetadata {
        ConsumerGroupMetadata {
            group_id: group_id.into(),
            generation_id: -1,
            member_id: String::new(),
            group_instance_id: None,
        }
    }
}
