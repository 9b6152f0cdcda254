//! The copy of a log from which compaction has removed tombstones or transaction markers.
//!
//! Below its purged offset, a log is consistent only as a whole. A follower that combined two logs there could keep a
//! value without its tombstone, or a transaction without its marker. So a copy continues under another leader only if
//! its earlier sources had compacted all that this leader has purged, and only from outside any transaction.
//!
//! In `Purged`, `copied_in` is the epoch of the leader that is the copy's source. It is `NO_EPOCH` for a log that is no
//! copy, which `Purged::own` describes.

use std::sync::Arc;

use storage::{LogDirectory, Purged, StorageError, Truncation};
use types::{LeaderEpoch, NO_EPOCH, Offset, canary};
use wire::tags::PurgedOffsetField;

use super::Partition;

/// Decodes what the leader of this epoch has purged above the fetch offset. Below `offset`, its log may lack tombstones
/// and markers, and up to `cleaned` it is compacted. Both are 0 without the field.
pub(super) fn from_field(field: Option<PurgedOffsetField>, epoch: LeaderEpoch) -> Purged {
    let offset = field.map_or(0, |field| field.offset);
    let cleaned = field.and_then(|field| field.cleaned_to).unwrap_or(0);
    Purged { offset, copied_in: epoch, cleaned: cleaned.max(offset) }
}

impl Partition {
    /// The purged offset to send to a follower with this fetch offset; `None` if the follower has reached it.
    pub fn purged_above(&self, offset: Offset) -> Option<Offset> {
        // If the purged offset cannot be read, all closed segments count as purged.
        let purged = self.log.purged_offset().unwrap_or_else(|_| self.log.closed_end());
        // An unclean election can choose a replica that had not copied the log up to its purged offset.
        (purged > offset).then(|| purged.min(self.log_end()))
    }

    /// The tagged field for a follower with this fetch offset.
    pub fn purged_field(&self, offset: Offset) -> Option<PurgedOffsetField> {
        Some(PurgedOffsetField { offset: self.purged_above(offset)?, cleaned_to: Some(self.log.cleaned_end()) })
    }

    /// Lowers the purged offset to the log end, after which the log no longer counts as an unfinished copy. Call it
    /// when the next records lack no tombstone or marker. They come from the leader of the epoch `source`, which may
    /// have compacted less than the earlier ones.
    pub(super) fn cap_purged_offset(&self, source: LeaderEpoch) -> Result<(), StorageError> {
        if self.log.purged_offset()? == 0 {
            return Ok(());
        }
        let own = self.log.purged()?;
        let end = self.log_end();
        // Nothing changes if the log has passed its purged offset, and the copy is either finished or continues from
        // the same leader.
        if own.offset <= end && (own.cleaned <= end || own.copied_in == source) {
            return Ok(());
        }
        let capped = Purged::own(own.offset.min(end));
        tasks::block_in_place(|| self.log.update_purged(|purged| *purged = capped))
    }

    /// Returns whether fetched records may be appended. `leader` is what the leader has purged. If that reaches beyond
    /// the log end, this log must first adopt it or start again.
    pub(super) fn follow_purged_offset(
        &self,
        directory: &Arc<LogDirectory>,
        leader_start: Offset,
        leader: Purged,
    ) -> Result<bool, StorageError> {
        // The leader has every tombstone and marker from this log's end on. The canary is a bug that only tests enable.
        if leader.offset == 0 || leader.offset <= self.log_end() || canary::planted("follower-ignores-purged-offset") {
            return self.cap_purged_offset(leader.copied_in).map(|()| true);
        }
        let own = self.log.purged()?;
        // This log is a copy that was started from the same leader, which has purged nothing more since.
        if own.copied_in == leader.copied_in && own.offset >= leader.offset {
            return Ok(true);
        }
        // The records of this response may be older than the leader's compaction, so the next response is the first to
        // count.
        tasks::block_in_place(|| self.change_source(directory, leader_start, own, leader)).map(|()| false)
    }

    /// Prepares the log for a leader that has purged tombstones or markers beyond its end. The log continues if that is
    /// safe, and otherwise starts again at `leader_start`, the leader's log start offset.
    ///
    /// `own` and `leader` describe the two logs. Each may lack tombstones and markers below `offset`, and is compacted
    /// up to `cleaned`.
    fn change_source(
        &self,
        directory: &Arc<LogDirectory>,
        leader_start: Offset,
        own: Purged,
        leader: Purged,
    ) -> Result<(), StorageError> {
        // The log has no record that could be inconsistent with the leader's, so it becomes a copy from this leader.
        if self.log_end() <= leader_start || self.log.size() == 0 {
            return self.log.update_purged(|purged| *purged = leader);
        }

        // A member of the ISR keeps its log, because it could be elected. It makes no progress meanwhile, so the leader
        // removes it from the ISR.
        if self.is_in_isr() {
            return Ok(());
        }

        // Earlier versions did not store `cleaned`. A log is compacted at least as far as it is purged.
        let cleaned = if own.cleaned == 0 { own.offset } else { own.cleaned };
        // The log is an unfinished copy: it was started empty from a compacted log, and still ends in the compacted
        // range.
        let is_copy = own.copied_in != NO_EPOCH && self.log_end() < cleaned;
        // The earlier sources had removed each value whose tombstone is below `cleaned`, so the copy has no such value.
        // This leader has purged only below that, so the copy needs none of the tombstones that it lacks.
        if is_copy && leader.offset <= cleaned {
            // The marker of an open transaction may be purged, so the log is truncated to the start of the first one.
            if let Some(first_open) =
                self.log.active_producers()?.iter().filter_map(|producer| producer.transaction_start).min()
                && first_open.max(self.log_start()) < self.log_end()
            {
                // The truncation can remove the marker of an earlier transaction. `own` stays as it is, so the next
                // response leads here again. `note_truncation` has the directory's checkpoints lowered, even after an
                // error.
                let truncated = self.log.truncate_to(first_open.max(self.log_start()));
                self.note_truncation(directory);
                return truncated.map(drop);
            }
            // The rest of the log comes from this leader, so the copy is compacted only as far as all its sources are.
            let merged = Purged { cleaned: cleaned.min(leader.cleaned), ..leader };
            return self.log.update_purged(|purged| *purged = merged);
        }

        // A copy that has not reached its purged offset was never consistent, so it is only discarded. The records of
        // any other log are first saved in a separate directory by `keep_copy`, for the operator.
        if is_copy && self.log_end() < own.offset {
            tracing::info!(target: "replication", partition = %self, copied = self.log_end(), purged = leader.offset,
                "restarting the copy of a compacted log, because this leader has removed more tombstones than the last");
        } else {
            self.keep_copy(directory, self.log_start(), Truncation::Refetched)?;
        }
        // The next response finds the log empty, and makes it a copy from this leader.
        self.restart_log(directory, leader_start.max(0))
    }
}
