//! The rare work before a follower's append: after a truncation, an election of an incomplete log, a compaction on the
//! leader that has passed this replica, or DeleteRecords. Usually each step only finds that it has nothing to do.

use std::sync::Arc;

use batch::BatchView;
use bytes::Bytes;
use storage::{LogDirectory, Purged, StorageError};

use super::{LogStart, Partition};

/// What a follower does with the leader's response.
#[derive(PartialEq, Eq)]
pub(super) enum FetchedData {
    Apply,
    /// It takes neither the records nor the offsets, and fetches again.
    Discard,
}

impl Partition {
    /// Makes the log ready for a fetch response of the leader. `records` is `None` if nothing will be appended.
    /// `leader_start` has the leader's log start offset, and `leader_purged` the offset below which its compaction may
    /// have removed tombstones and markers. The caller holds the write gate, the lock that orders writes and changes of
    /// role.
    #[inline]
    pub(super) fn reconcile_with_leader(
        &self,
        directory: &Arc<LogDirectory>,
        records: Option<&Bytes>,
        leader_start: LogStart,
        leader_purged: Purged,
    ) -> Result<FetchedData, StorageError> {
        // After a truncation, the offsets in the checkpoint files are lowered before new records can take those
        // offsets.
        self.checkpoint_truncation()?;
        // If an incomplete log was elected, the leader may have lost the records before its start offset. They are then
        // copied to a separate directory, before this log follows that offset and deletes them.
        self.keep_lost_start(directory, leader_start)?;

        let Some(records) = records else { return Ok(FetchedData::Apply) };
        // If the leader has removed tombstones or markers beyond this log's end, this log may keep values that they
        // delete. The call then decides whether the log can continue or must start again empty. It returns false in
        // that case, because this response may be older than the leader's compaction.
        if !self.follow_purged_offset(directory, leader_start.offset, leader_purged)? {
            return Ok(FetchedData::Discard);
        }
        self.restart_at_first_batch(directory, records)?;
        Ok(FetchedData::Apply)
    }

    /// DeleteRecords can leave the leader's log start offset inside a batch, which is fetched whole. An empty log then
    /// restarts at that batch.
    fn restart_at_first_batch(&self, directory: &Arc<LogDirectory>, records: &Bytes) -> Result<(), StorageError> {
        // A log with remote records is not empty, even if it has no local ones.
        if let Ok(first) = BatchView::parse_stored(records)
            && (0..self.log_end()).contains(&first.base_offset())
            && self.log.size() == 0
            && !self.is_remote(self.log_start())
        {
            // A corrupt batch must not move the log.
            first.check_crc()?;
            self.restart_log(directory, first.base_offset())?;
            self.checkpoint_truncation()?;
        }
        Ok(())
    }
}
