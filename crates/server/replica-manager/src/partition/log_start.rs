//! Keeps the log start offsets of a partition's replicas equal.
//!
//! Only the leader deletes. A follower stores the leader's log start offset before it confirms it, so deleted records
//! do not return after a crash. A follower can still start later than its leader, and then queries it
//! (`scrub/log_start.rs`):
//!
//! | The records in between | Result |
//! |---|---|
//! | were deleted by an earlier leader, or have expired by this leader's clock | The leader deletes them too. |
//! | should exist | The follower has lost them. It leaves the ISR and fetches the log again. |

use std::sync::atomic::{AtomicI64, Ordering};

use parking_lot::Mutex;
use storage::{Deletion, LogDirectory, StorageError};
use types::{ErrorCode, NO_EPOCH, Offset};
use wire::tags::LogStartField;

use super::Partition;

/// A log start offset, and the deletion that explains it if there is one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogStart {
    pub offset: Offset,
    pub deletion: Option<Deletion>,
}

impl LogStart {
    pub fn to_field(self) -> LogStartField {
        LogStartField {
            offset: self.offset,
            deletion_offset: self.deletion.map(|deletion| deletion.offset),
            deletion_epoch: self.deletion.map(|deletion| deletion.epoch),
        }
    }

    pub fn from_field(field: LogStartField) -> LogStart {
        let deletion = field.deletion_offset.zip(field.deletion_epoch);
        LogStart { offset: field.offset, deletion: deletion.map(|(offset, epoch)| Deletion { offset, epoch }) }
    }
}

/// How far a follower has dealt with a log start offset above its leader's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LaterStart {
    /// The leader has not been queried yet.
    Noticed,
    /// The leader does not compare log start offsets.
    Tolerated,
    /// The leader keeps the records.
    Confirmed,
    /// The leader's log is intact, so this one can be replaced.
    Replaceable,
}

#[derive(Debug)]
pub(super) struct FollowedStart {
    /// The log start offset before the moves that are not stored yet; `Offset::MAX` if there are none.
    stored: AtomicI64,
    later: Mutex<Option<LaterStart>>,
}

impl Default for FollowedStart {
    fn default() -> FollowedStart {
        FollowedStart { stored: Offset::MAX.into(), later: None.into() }
    }
}

impl Partition {
    /// The first offset on this replica's disk.
    pub fn local_start(&self) -> Offset {
        self.log.local_start_offset()
    }

    /// Lets consumers and followers see a new log start offset.
    pub fn announce_log_start(&self) {
        self.replica_fetches.mark();
        self.waiters.wake();
    }

    pub fn explained_log_start(&self) -> LogStart {
        let deletion = self.log.deletion();
        LogStart { offset: self.log_start(), deletion }
    }

    /// Applies the log start of a fetch response. The caller holds the write gate.
    pub(super) fn follow_log_start(&self, leader: LogStart) -> Result<(), StorageError> {
        let own = self.log_start();
        // This follower starts later than its leader. A background task queries the leader about the records in
        // between.
        if (0..own).contains(&leader.offset) {
            let mut later = self.followed_start.later.lock();
            if later.is_none() {
                *later = Some(LaterStart::Noticed);
                self.context.activity.later_starts.notify_one();
            }
        } else if leader.offset > own {
            // Fetches confirm the old log start offset until the new one is on the disk.
            self.followed_start.stored.fetch_min(own, Ordering::Relaxed);
            // The log start offset does not pass this replica's high watermark.
            self.log.advance_log_start(leader.offset.min(self.high_watermark()))?;
        }
        // A deletion says that a leader has removed records that retention would keep. A new one must be stored too.
        if leader.deletion.is_some_and(|deletion| self.log.record_deletion(deletion)) {
            self.followed_start.stored.fetch_min(own, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Before a follower adopts its leader's log start offset, saves the records before it in a copy for the operator,
    /// if the leader may have lost them.
    ///
    /// That is possible only while the follower awaits its first fetch. When the controller elects an incomplete log,
    /// it marks the other replicas as LOST, and they stay offline until the leader has responded to a fetch.
    pub(super) fn keep_lost_start(&self, directory: &LogDirectory, leader: LogStart) -> Result<(), StorageError> {
        if !self.awaits_first_fetch() {
            return Ok(());
        }
        let end = leader.offset.min(self.log_end());
        // A deletion records that a leader has removed the records before its offset on purpose.
        let is_deleted = leader.deletion.is_some_and(|deletion| deletion.offset >= end);
        if end <= self.local_start() || is_deleted {
            return Ok(());
        }

        tasks::block_in_place(|| {
            // If the expiry cannot be checked, the records are copied.
            let has_expired = self.log.has_expired_before(end, self.context.clock.now_ms()).unwrap_or(false);
            // No copy is needed if retention allows the deletion, or if this log has lost the same segments.
            // `missing_start_end` is the offset after the first segments, if their files were removed.
            if has_expired || self.log.missing_start_end().is_some_and(|first| first >= end) {
                return Ok(());
            }
            // `copy` is the directory of the copy, and `omitted_bytes` are those that did not fit on the disk.
            let (copy, omitted_bytes) = directory.keep_start(&self.log, end)?;
            tracing::error!(
                target: "replication", partition = %self, from = self.local_start(), end, copy = %copy.display(), omitted_bytes,
                "removing the first records, which the leader does not have; read the copy with `vltava log dump`, then delete it"
            );
            Ok(())
        })
    }

    /// The log start offset that a fetch may confirm.
    pub(super) fn stored_log_start(&self) -> Offset {
        self.log_start().min(self.followed_start.stored.load(Ordering::Relaxed))
    }

    pub(crate) fn has_unstored_log_start(&self) -> bool {
        self.followed_start.stored.load(Ordering::Relaxed) != Offset::MAX
    }

    /// Call it after the directory has stored the log start offset. Fetches may then confirm it.
    pub(crate) fn note_stored_log_start(&self) {
        self.followed_start.stored.store(Offset::MAX, Ordering::Relaxed);
    }

    pub fn later_start(&self) -> Option<LaterStart> {
        *self.followed_start.later.lock()
    }

    /// Records the result of a check that began in this leader epoch; `None` means that nothing is missing. It does
    /// nothing if the epoch has changed, or if no later start is noted.
    pub fn set_later_start(&self, epoch: types::LeaderEpoch, next: Option<LaterStart>) {
        let mut later = self.followed_start.later.lock();
        if later.is_some() && self.leader_epoch() == epoch {
            *later = next;
            // This makes the health checks examine the partitions, and wakes the task that reports the replica's
            // directory to the controller.
            self.note_alert();
            self.context.activity.directories.notify_one();
        }
    }

    /// Call it when the leader changes. The new one has its own log start offset, and reports it in its first response.
    pub(super) fn forget_later_start(&self) {
        if self.followed_start.later.lock().take() == Some(LaterStart::Replaceable) {
            self.context.activity.directories.notify_one();
        }
    }

    /// Must this log be fetched again, because it starts later than its leader's?
    pub fn lacks_first_records(&self) -> bool {
        self.later_start() == Some(LaterStart::Replaceable)
    }

    /// Moves a leader's log start offset towards a follower's, as far as the records are deleted or have expired.
    pub fn adopt_log_start(&self, directory: &LogDirectory, follower: LogStart) -> Result<(), ErrorCode> {
        // This broker must lead, in any epoch.
        self.check_leader(NO_EPOCH)?;
        let before = self.log_start();
        let adopted = self.delete_like(follower);
        // The start can have moved before an error, and must then be stored all the same.
        if self.log_start() > before {
            tracing::info!(target: "replication", partition = %self, from = before, to = self.log_start(),
                "moved the log start offset past records that an earlier leader deleted or that have expired");
            self.announce_log_start();
            // This notifies the backup in the object store, which must record the new offset.
            self.log_start_moved();
            directory.store_log_starts(std::slice::from_ref(&self.log)).map_err(|error| error.code())?;
        }
        adopted.map_err(|error| error.code())
    }

    /// Advances the log start offset over the records that the follower's deletion covers, and over those that have
    /// expired. The high watermark is no limit here: it may wait for this follower, and only committed records are ever
    /// deleted.
    fn delete_like(&self, follower: LogStart) -> Result<(), StorageError> {
        let is_ahead = |offset: Offset| (self.log_start() + 1..=self.log_end()).contains(&offset);
        // The follower's deletion applies only to the records that it covered. After an unclean election, records of a
        // newer epoch can have the same offsets.
        if let Some(deletion) = follower.deletion.filter(|deletion| is_ahead(deletion.offset))
            && self.epoch_before(deletion.offset)? <= deletion.epoch
        {
            self.log.advance_log_start(deletion.offset)?;
            self.log.record_deletion(deletion);
        }
        if is_ahead(follower.offset) && self.log.has_expired_before(follower.offset, self.context.clock.now_ms())? {
            self.log.advance_log_start(follower.offset)?;
        }
        Ok(())
    }
}
