//! The state of an assigned partition: its position, and the lookups that determine it.
//!
//! ```text
//!   Unknown ──▶ LookingUp (committed offset) ──▶ At ◀── seek
//!      ▲              │ none                     │ out of range
//!      │              ▼                          ▼
//!      └── failed ─ Resetting (earliest, latest, by time) ──▶ At
//! ```

use std::sync::Arc;

use tokio::time::Instant;
use types::{LeaderEpoch, NO_EPOCH, NodeId, Offset, Uuid};

use crate::admin::OffsetSpec;
use crate::long_wait::LongWait;

/// The fetch position of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Position {
    /// The committed offset must be looked up.
    Unknown,
    /// The committed offset is being fetched.
    LookingUp,
    /// The position must be reset to the start or end of the log, or to a timestamp.
    ToReset(OffsetSpec),
    /// The offset for the reset is being looked up.
    Resetting(OffsetSpec),
    /// The next record has this offset.
    At {
        offset: Offset,
        /// The leader epoch of the previous record, if known.
        epoch: Option<i32>,
    },
}

/// The state of an assigned partition.
#[derive(Debug)]
pub(super) struct PartitionState {
    pub(super) position: Position,
    /// Changes with every seek, which invalidates the responses to earlier requests.
    pub(super) serial: u64,
    pub(super) paused: bool,
    pub(super) high_watermark: Option<Offset>,
    pub(super) last_stable: Option<Offset>,
    pub(super) log_start: Option<Offset>,
    /// The preferred read replica, and when that preference expires (KIP-392).
    pub(super) preferred: Option<(NodeId, Instant)>,
    /// The epoch of the last leader that is known to have all records before the position.
    pub(super) validated_epoch: LeaderEpoch,
    /// The id of the topic that the epochs belong to; zero before the first fetch.
    topic_id: Uuid,
    /// The cluster that has the topic with that id.
    cluster_id: Option<Arc<str>>,
    /// Whether the position is being validated against a newer leader.
    pub(super) is_validating: bool,
    /// Tracks how long the position has been ahead of the leader's epoch, and logs a long wait.
    pub(super) ahead: LongWait,
    /// The end of the retry backoff.
    pub(super) not_before: Option<Instant>,
    /// The offset that was last committed automatically or fetched from the coordinator.
    pub(super) committed: Option<Offset>,
    /// The position before a reset by `auto.offset.reset` that is in progress.
    pub(super) reset_from: Option<Offset>,
    /// The first offset that such resets have skipped, and the number of skipped offsets.
    pub(super) skipped: Option<(Offset, u64)>,
}

impl PartitionState {
    pub(super) fn new(position: Position, serial: u64) -> PartitionState {
        PartitionState {
            position,
            serial,
            paused: false,
            high_watermark: None,
            last_stable: None,
            log_start: None,
            preferred: None,
            validated_epoch: NO_EPOCH,
            topic_id: Uuid::ZERO,
            cluster_id: None,
            is_validating: false,
            ahead: LongWait::default(),
            not_before: None,
            committed: None,
            reset_from: None,
            skipped: None,
        }
    }

    /// The offset of the next record, if it is known.
    pub(super) fn offset(&self) -> Option<Offset> {
        match self.position {
            Position::At { offset, .. } => Some(offset),
            _ => None,
        }
    }

    /// Completes a reset, and counts the offsets that it skips.
    pub(super) fn reset_to(&mut self, offset: Offset, epoch: Option<i32>) {
        self.position = Position::At { offset, epoch };
        // A reset to an earlier offset skips nothing.
        if let Some(from) = self.reset_from.take().filter(|from| *from < offset) {
            // Several resets add up, and the entry keeps the first offset that was skipped.
            let (_, count) = self.skipped.get_or_insert((from, 0));
            *count = count.saturating_add(offset.abs_diff(from));
        }
    }

    /// Clears the leader epochs if the topic id has changed, because a new topic starts at epoch 0.
    ///
    /// Returns true if the topic was recreated, which also invalidates the offset. Returns false if the cluster has
    /// changed too, because the topic may then be a mirror with the same offsets.
    pub(super) fn observe_topic(&mut self, cluster_id: Option<&Arc<str>>, topic_id: Uuid) -> bool {
        let previous_id = std::mem::replace(&mut self.topic_id, topic_id);
        if previous_id == topic_id {
            return false;
        }

        let previous_cluster = std::mem::replace(&mut self.cluster_id, cluster_id.cloned());
        // A zero id is unknown, as before the first fetch, so there is no earlier topic to compare with.
        if previous_id.is_zero() {
            return false;
        }
        self.validated_epoch = NO_EPOCH;
        if let Position::At { epoch, .. } = &mut self.position {
            *epoch = None;
        }
        // A new id of zero means that the metadata has no id, which does not prove that the topic was recreated.
        !topic_id.is_zero() && previous_cluster == self.cluster_id
    }

    /// Returns the topic id of the last fetch, if that fetch was from the given cluster.
    pub(super) fn topic_id_in(&self, cluster_id: Option<&Arc<str>>) -> Option<Uuid> {
        Some(self.topic_id).filter(|id| !id.is_zero() && self.cluster_id.as_ref() == cluster_id)
    }

    /// Returns true if the position's epoch is newer than `leader_epoch`, which means that the leader has been deposed
    /// (KIP-320).
    pub(super) fn is_ahead_of(&self, leader_epoch: LeaderEpoch) -> bool {
        // Without topic ids, a recreated topic looks the same as a deposed leader.
        let is_comparable = leader_epoch >= 0 && !self.topic_id.is_zero();
        is_comparable && matches!(self.position, Position::At { epoch: Some(epoch), .. } if epoch > leader_epoch)
    }

    /// Returns the epoch of the last consumed record if the position must be validated against a leader of this epoch.
    pub(super) fn epoch_to_validate(&self, leader_epoch: LeaderEpoch) -> Option<LeaderEpoch> {
        match self.position {
            // Only a leader that is newer than both the last record and the last validated leader can have truncated
            // the log.
            Position::At { epoch, .. } => epoch.filter(|epoch| leader_epoch > self.validated_epoch.max(*epoch)),
            _ => None,
        }
    }
}
