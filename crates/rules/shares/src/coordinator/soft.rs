//! The settings and the in-memory state of a share coordinator.

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use state_machine::limits::Rejections;
use state_machine::{Now, Share, Total};
use types::{LeaderEpoch, Offset, Uuid};

use super::{ShareCoordinator, ShareKey};

/// The partitions of the cluster.
pub trait PartitionView: Debug + Send + Sync {
    /// The current leader epoch of the partition, if it exists.
    fn leader_epoch(&self, topic_id: Uuid, partition: i32) -> Option<LeaderEpoch>;

    /// Whether the partition exists now.
    fn has_partition(&self, topic_id: Uuid, partition: i32) -> bool {
        self.leader_epoch(topic_id, partition).is_some()
    }
}

/// The settings of a share coordinator, with Kafka's defaults.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct CoordinatorOptions {
    /// `share.coordinator.snapshot.update.records.per.snapshot`.
    pub updates_per_snapshot: usize,
    /// `share.coordinator.cold.partition.snapshot.interval.ms`.
    pub cold_snapshot_interval_ms: i64,
    /// `share.coordinator.state.topic.prune.interval.ms`.
    pub prune_interval_ms: i64,
    /// All keys get a new snapshot after this many records, which limits the time to load the log.
    pub records_per_checkpoint: i64,
    /// `max.message.bytes` of the state topic: the limit for the records of one decision.
    pub max_record_bytes: usize,
    /// `share.coordinator.state.topic.compression.codec`.
    pub codec_id: u8,
    /// The memory limit for all coordinators of a node. New keys fail with POLICY_VIOLATION near it.
    pub max_bytes: usize,
}

/// The record limit is Kafka's default `max.message.bytes`, and codec 0 means no compression.
impl Default for CoordinatorOptions {
    fn default() -> Self {
        CoordinatorOptions {
            updates_per_snapshot: 500,
            cold_snapshot_interval_ms: 300_000,
            prune_interval_ms: 300_000,
            records_per_checkpoint: 2_000,
            max_record_bytes: 1_048_588,
            codec_id: 0,
            max_bytes: 1024 * 1024 * 1024,
        }
    }
}

/// The soft state: the state that a share coordinator keeps only in memory, and not in its log.
#[derive(Debug)]
pub struct Soft {
    /// The settings. Running timers keep their time when these change.
    pub options: CoordinatorOptions,
    /// What has been rejected at a limit.
    pub rejections: Rejections,
    pub(super) partitions: Arc<dyn PartitionView>,
    /// This coordinator's part of the memory of all coordinators of the node.
    pub(super) bytes: Share,
    pub(super) writes: u64,
    /// The log position when a request last wrote a record.
    pub(super) last_write: Offset,
    /// The start of the latest checkpoint, which gives every key a new snapshot. While `is_checkpointing`, the
    /// snapshots before this offset are being replaced.
    pub(super) checkpoint: Offset,
    pub(super) is_checkpointing: bool,
    pub(super) next_checkpoint: Duration,
    /// The offset to which the log is pruned at `next_prune`.
    pub(super) prunable: Offset,
    pub(super) next_prune: Duration,
}

impl Soft {
    pub(super) fn exists(&self, key: &ShareKey) -> bool {
        self.partitions.has_partition(key.topic_id, key.partition)
    }

    /// The number of records that requests have written since the last call.
    pub fn take_writes(&mut self) -> u64 {
        std::mem::take(&mut self.writes)
    }
}

impl ShareCoordinator {
    /// Creates the soft state of a coordinator that has replayed its log into `self`, and becomes active now. `total`
    /// is the memory of all share coordinators of the node, to which this adds the size of the loaded state.
    pub fn resume(
        &self,
        options: CoordinatorOptions,
        partitions: Arc<dyn PartitionView>,
        total: &Total,
        now: Now,
    ) -> Soft {
        // `position` is the base offset of the log's last batch. The loaded log counts as checkpointed up to there.
        // Pruning deletes the start of the log, up to the offset that the previous pruning has noted. So the first one,
        // with `prunable` at 0, deletes nothing.
        Soft {
            rejections: Rejections::default(),
            partitions,
            bytes: total.share(self.bytes),
            writes: 0,
            last_write: self.position,
            checkpoint: self.position,
            is_checkpointing: false,
            next_checkpoint: now.after_ms(options.cold_snapshot_interval_ms),
            prunable: 0,
            next_prune: now.after_ms(options.prune_interval_ms),
            options,
        }
    }

    /// Updates this coordinator's part of the node's total.
    pub fn count_memory(&self, soft: &mut Soft) {
        soft.bytes.set(self.bytes);
    }
}
