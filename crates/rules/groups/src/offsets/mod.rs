//! Committed offsets: how far each group has read each partition.
//!
//! An offset that is committed in a transaction is pending until the transaction ends. Meanwhile the previous offset
//! stays in effect, and a fetch that requires stable offsets must retry.

mod by_partition;
mod commit;
mod delete;
mod expire;
mod fetch;
mod pending;
mod topics_deleted;

use by_partition::{ByPartition, WithText};
pub use commit::{CommitOffsets, CommitPartition, CommitTopic, CommittedTopic};
pub use delete::{DeleteOffsets, DeleteOffsetsAnswer, DeletedOffsets};
pub(crate) use expire::ExpiryCursor;
pub(crate) use fetch::is_same_topic;
pub use fetch::{FetchGroup, FetchOffsets, FetchTopic, FetchedGroup, FetchedPartition, FetchedTopic};
pub(crate) use pending::PendingOffsets;
pub use topics_deleted::DeletedTopic;

use internal_records::OffsetCommitValue;
use internal_records::tags::LocalCommitField;
use types::{ErrorCode, LeaderEpoch, NO_TIMESTAMP, Offset, Str, TimestampMs, Uuid};

/// The committed offsets of all groups.
pub(crate) type Offsets = ByPartition<OffsetAndMetadata>;

/// A committed offset.
#[derive(Clone, Debug, PartialEq)]
pub struct OffsetAndMetadata {
    /// The next record to read.
    pub offset: Offset,
    /// The leader epoch of the last record read, or -1.
    pub leader_epoch: LeaderEpoch,
    /// The client's metadata for the offset.
    pub metadata: Str,
    /// When it was committed.
    pub commit_timestamp: TimestampMs,
    /// When it expires, if its commit set a retention (OffsetCommit versions 2 to 4).
    pub expire_timestamp: Option<TimestampMs>,
    /// The topic it was committed for, if that was known; zero if not.
    pub topic_id: Uuid,
    /// A client committed it without a leader epoch while the topic was mirrored. Not stored with an expiry time.
    /// The flag tells it from an offset that the mirror has copied from the source cluster.
    pub is_local: bool,
    /// That client was no member of the group, so the commit counts as an operator's reset.
    pub is_reset: bool,
    /// The sequence number of its record. Of two offsets, the later one wins.
    pub(crate) order: u64,
}

impl OffsetAndMetadata {
    /// The offset in a record of `__consumer_offsets`. `order` is the record's sequence number.
    pub(crate) fn from_value(value: &OffsetCommitValue, order: u64) -> OffsetAndMetadata {
        // This tagged field is Vltava's own. It marks a client's commit to a topic that a mirror was copying from
        // another cluster. Only the presence of its `is_reset` matters.
        let local = value.local_commit();
        OffsetAndMetadata {
            offset: value.offset,
            leader_epoch: value.leader_epoch,
            // `detached` copies the text, so that it does not keep the record's whole buffer in memory.
            metadata: if value.metadata.is_empty() { Str::EMPTY } else { value.metadata.detached() },
            commit_timestamp: value.commit_timestamp,
            expire_timestamp: (value.expire_timestamp >= 0).then_some(value.expire_timestamp),
            topic_id: value.topic_id,
            is_local: local.is_some(),
            is_reset: local.is_some_and(|field| field.is_reset.is_some()),
            order,
        }
    }

    pub(crate) fn to_value(&self) -> OffsetCommitValue {
        let mut value = OffsetCommitValue {
            offset: self.offset,
            leader_epoch: self.leader_epoch,
            metadata: self.metadata.clone(),
            commit_timestamp: self.commit_timestamp,
            expire_timestamp: self.expire_timestamp.unwrap_or(NO_TIMESTAMP),
            topic_id: self.topic_id,
            ..Default::default()
        };
        // An expiry time needs version 1, which has no tagged fields.
        if self.is_local && self.expire_timestamp.is_none() {
            value.set_local_commit(LocalCommitField { is_reset: self.is_reset.then_some(1) });
        }
        value
    }
}

impl WithText for OffsetAndMetadata {
    fn text_bytes(&self) -> usize {
        self.metadata.len()
    }
}

/// The result for one partition of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionResult {
    /// The partition.
    pub partition: i32,
    /// The error code.
    pub error: ErrorCode,
}

impl Offsets {
    /// Merges the offsets of a committed transaction, except where a later commit exists.
    pub(crate) fn merge_later(&mut self, ended: Offsets) {
        for (group, topic, partition, offset) in ended.iter() {
            let is_later = self.get(group, topic, partition).is_none_or(|standing| standing.order < offset.order);
            if is_later {
                self.insert(group, topic, partition, offset.clone());
            }
        }
    }
}
