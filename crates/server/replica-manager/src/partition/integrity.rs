//! What is wrong with a replica's log: corrupt segments, and tombstones that wait for other replicas.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::atomic::Ordering;

use storage::{Gaps, StorageError};
use types::{LeaderEpoch, NodeId, Offset};

use super::Partition;

/// The findings about one replica.
#[derive(Debug, Default)]
pub(super) struct Integrity {
    /// The corrupt segments by base offset, each with the rule for gaps under which a read shows the corruption.
    corrupt: BTreeMap<Offset, Gaps>,
    is_replaceable: bool,
    /// The start of a gap without a known cause that a leader has sent, or that a read has passed.
    inherited_gap: Option<Offset>,
    awaited: Vec<Awaited>,
}

/// A replica for which the last compaction kept expired tombstones or markers.
#[derive(Clone, Copy, Debug)]
pub struct Awaited {
    pub node: NodeId,
    /// It was in the ISR, but did not respond.
    pub is_silent: bool,
}

impl Partition {
    /// Starts a repair if this error of a read means corruption.
    pub fn note_damage(&self, error: &StorageError) {
        if let StorageError::Corrupt { path, .. } = error {
            // If the path names no segment, the active one counts as corrupt.
            let segment = storage::inspect::base_offset(path).unwrap_or_else(|| self.log.closed_end());
            // With `Gaps::Allowed`, a gap within the log's gap limits does not count as lost records.
            self.note_corruption(segment, Gaps::Allowed, error);
        }
    }

    /// Records that the segment with this base offset is corrupt, and wakes the task that repairs it. `gaps` is the
    /// rule under which a read shows the corruption: `Gaps::Rejected` treats every gap in the offsets as lost records,
    /// and `Gaps::Allowed` accepts those that compaction may have left.
    pub fn note_corruption(&self, segment: Offset, gaps: Gaps, error: &dyn Display) {
        let mut integrity = self.integrity.lock();
        // A known finding is replaced only by a stricter one, and `Allowed` is less than `Rejected`.
        if integrity.corrupt.get(&segment).is_none_or(|known| *known < gaps) {
            integrity.corrupt.insert(segment, gaps);
            self.note_alert();
            // The flag shows without the lock that `corrupt` is not empty.
            self.damaged.store(true, Ordering::Relaxed);
            self.context.activity.corruption.notify_one();
            tracing::error!(partition = %self, segment, %error, "a log is corrupt: fetches of the corrupt range fail with CORRUPT_MESSAGE; the log is not truncated");
        }
    }

    /// Wakes the scrubber, so that it compares a gap with the other replicas before its scan reaches the gap.
    pub(super) fn note_inherited_gap(&self, offset: Offset) {
        self.integrity.lock().inherited_gap.get_or_insert(offset);
        self.context.activity.corruption.notify_one();
    }

    pub fn take_inherited_gap(&self) -> Option<Offset> {
        self.integrity.lock().inherited_gap.take()
    }

    /// Removes the finding for a segment that was repaired or deleted.
    pub fn forget_corruption(&self, segment: Offset) {
        let mut integrity = self.integrity.lock();
        integrity.corrupt.remove(&segment);
        integrity.is_replaceable &= !integrity.corrupt.is_empty();
        self.damaged.store(!integrity.corrupt.is_empty(), Ordering::Relaxed);
        // This wakes the task that reports the replica's directory to the controller. A replaceable log is reported as
        // LOST.
        self.context.activity.directories.notify_one();
    }

    pub fn corrupt_segments(&self) -> BTreeMap<Offset, Gaps> {
        self.integrity.lock().corrupt.clone()
    }

    /// Sets whether another replica has an intact log, so that this one may be fetched again.
    pub fn set_replaceable(&self, is_replaceable: bool) {
        self.integrity.lock().is_replaceable = is_replaceable;
        self.context.activity.directories.notify_one();
    }

    /// The number of other ISR members that must exist before this replica's log is given up and fetched again. One is
    /// enough if the log has a hole: consumers would skip it, which is worse than an ISR that is too small for a while.
    /// Nor does a leader wait for the followers that its own corruption keeps out of the ISR.
    pub fn others_needed(&self) -> usize {
        let corrupt = self.corrupt_segments();
        if corrupt.values().any(|gaps| *gaps == Gaps::Rejected) {
            return 1;
        }

        let last_corrupt = corrupt.last_key_value().and_then(|(base, _)| self.log.segment_range(*base));
        let before_corruption = 0..last_corrupt.map_or(0, |segment| segment.end);
        let blocked = self.as_leader(|leader| {
            let outside = leader.followers().iter().filter(|follower| !leader.in_sync().contains(&follower.node));
            outside.filter(|follower| before_corruption.contains(&follower.log_end)).count()
        });
        self.min_in_sync().saturating_sub(blocked.unwrap_or(0)).max(1)
    }

    pub fn is_replaceable(&self) -> bool {
        self.is_damaged() && self.integrity.lock().is_replaceable
    }

    /// The epoch to report as the log's last one for an election in `current`: `last`, or else the highest epoch below
    /// `current`. No leader has written `current` or a later epoch yet. But a flipped bit in the last batch can give
    /// one to the log, which would then win against longer logs.
    pub fn plausible_epoch(&self, last: LeaderEpoch, current: LeaderEpoch) -> Result<LeaderEpoch, StorageError> {
        // Mirrored batches keep the epochs of their source.
        if last < current || self.has_foreign_batches() {
            return Ok(last);
        }
        Ok(self.log.epoch_starts()?.iter().map(|start| start.epoch).rfind(|epoch| *epoch < current).unwrap_or(last))
    }

    pub fn set_awaited(&self, awaited: Vec<Awaited>) {
        if !awaited.is_empty() {
            self.note_alert();
        }
        self.integrity.lock().awaited = awaited;
    }

    /// Makes the health checks examine the partitions of this broker.
    pub(super) fn note_alert(&self) {
        self.context.activity.has_had_alerts.store(true, Ordering::Relaxed);
    }

    pub fn awaited(&self) -> Vec<Awaited> {
        self.integrity.lock().awaited.clone()
    }
}
