//! What producers and consumers tell each other about a group.

use types::{Offset, TopicPartition};

/// The coordinator writes the offsets of one request as one batch, which by default must not exceed 1 MiB.
const MAX_COMMIT_BYTES: usize = 512 * 1024;
/// An upper bound on the size of an offset record without its group id, topic name and metadata.
const OFFSET_RECORD_BYTES: usize = 80;

/// Splits a group's offsets into parts that the coordinator can write as one batch each. There is at least one part.
pub(crate) fn commit_parts<'a, T>(
    group: &str,
    items: &'a [T],
    describe: impl Fn(&T) -> (&TopicPartition, usize),
) -> Vec<&'a [T]> {
    let (mut parts, mut start, mut bytes) = (Vec::new(), 0, 0);
    for (index, item) in items.iter().enumerate() {
        let (partition, metadata_bytes) = describe(item);
        let size = OFFSET_RECORD_BYTES + group.len() + partition.topic.len() + metadata_bytes;
        if bytes + size > MAX_COMMIT_BYTES && index > start {
            parts.push(&items[start..index]);
            (start, bytes) = (index, 0);
        }
        bytes += size;
    }
    parts.push(&items[start..]);
    parts
}

/// How far a group has read a partition, with what it wants to remember beside it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommittedOffset {
    /// The offset of the next record to read.
    pub offset: Offset,
    /// The epoch of the leader that wrote the last record read, where it is known.
    pub leader_epoch: Option<i32>,
    /// Words of the consumer's own.
    pub metadata: String,
}

impl CommittedOffset {
    /// This offset, without epoch and words.
    pub fn new(offset: Offset) -> CommittedOffset {
        CommittedOffset { offset, leader_epoch: None, metadata: String::new() }
    }
}

/// A consumer as a member of its group: for transactions that contain its offsets (KIP-447).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerGroupMetadata {
    /// The group.
    pub group_id: String,
    /// The generation it is in; −1 where it is no member.
    pub generation_id: i32,
    /// Its id in the group; empty where it is no member.
    pub member_id: String,
    /// The id that it gave itself, if it is a static member.
    pub group_instance_id: Option<String>,
}

impl ConsumerGroupMetadata {
    /// The group alone, without membership.
    pub fn new(group_id: impl Into<String>) -> ConsumerGroupMetadata {
        ConsumerGroupMetadata {
            group_id: group_id.into(),
            generation_id: -1,
            member_id: String::new(),
            group_instance_id: None,
        }
    }
}
