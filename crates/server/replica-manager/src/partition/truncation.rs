//! A follower's truncations. Records that are or may be committed are copied first. The caller of each holds the write
//! gate.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use parking_lot::Mutex;
use storage::{LogDirectory, StorageError, Truncation};
use types::{LeaderEpoch, NO_EPOCH, Offset, canary};

use super::Partition;

/// What a replica knows for its truncations.
#[derive(Debug)]
pub(super) struct Truncations {
    /// The end of the records of earlier processes. Their checkpointed high watermark can be stale.
    loaded_end: AtomicI64,
    /// The end of the fetched records. A follower learns one fetch later that they are committed.
    pub(super) fetched_end: AtomicI64,
    /// The directory whose checkpoint files must be lowered before the next append.
    pending: Mutex<Option<Arc<LogDirectory>>>,
    is_pending: AtomicBool,
}

impl Truncations {
    pub(super) fn new(log_end: Offset) -> Truncations {
        Truncations {
            loaded_end: log_end.into(),
            fetched_end: 0.into(),
            pending: None.into(),
            is_pending: false.into(),
        }
    }
}

impl Partition {
    /// Removes the records from `offset` on. `directory` is the log directory of this replica. Records that are or may
    /// be committed are first saved in a copy there, for the operator.
    pub fn truncate(&self, directory: &Arc<LogDirectory>, offset: Offset) -> Result<(), StorageError> {
        let from = self.log_end();
        // An offset at or beyond the log end removes nothing, so nothing needs a copy.
        if let Some(reason) = self.reason_to_keep(offset).filter(|_| (0..from).contains(&offset)) {
            self.keep_copy(directory, offset, reason)?;
            // Compaction may have removed a key's older value because of a newer one that is about to be truncated.
            // Then neither would remain, so the whole log is fetched again. A member of the ISR keeps its log, because
            // it could be elected.
            if self.log.options().compact
                && !self.is_in_isr()
                && offset > self.log_start()
                && self.compacted_end(directory)? > offset
            {
                self.keep_copy(directory, self.log_start(), Truncation::Refetched)?;
                return self.restart_log(directory, self.log_start());
            }
        }

        // A failed truncation may have shortened the log too, so its error is returned only at the end.
        let result = self.log.truncate_to(offset);
        // This logs and counts any removed records that this broker had acknowledged with `acks=1` as the leader.
        self.report_lost_acks(from);
        if self.log_end() < from {
            self.note_truncation(directory);
            // The lines are limited, because a former leader may truncate every partition that it led.
            const MAX_LINES: u32 = 10;
            static LINES: observe::RateLimitedLog = observe::RateLimitedLog::new();
            let now = self.context.clock.monotonic();
            observe::info_up_to!(LINES, MAX_LINES, now, target: "replication", partition = %self, from, to = self.log_end(), "truncated records that the leader does not have");
        }
        result.map(drop)
    }

    /// The offset below which records may have replaced older ones. A compaction that has skipped a segment does not
    /// show in the cleaner's checkpoint, but only in the gap limits.
    fn compacted_end(&self, directory: &LogDirectory) -> Result<Offset, StorageError> {
        let cleaned = directory.cleaned_offset(&self.name)?.unwrap_or(0);
        Ok(cleaned.max(self.log.gap_limits()?.known))
    }

    /// Returns why the records from this offset on must be copied, or `None` if they cannot have been committed.
    ///
    /// A leader knows which of its own appends it has committed. A replica that is still in the ISR follows a leader
    /// from the ISR, which has all committed records. So does any leader after a series of clean elections.
    fn reason_to_keep(&self, offset: Offset) -> Option<Truncation> {
        let is_below = |end: &AtomicI64| offset < end.load(Ordering::Relaxed);
        if offset < self.high_watermark() {
            return Some(Truncation::Committed);
        }
        // Records of an earlier process, or those fetched before this replica left the ISR, may have been committed
        // without its knowledge.
        let is_unknown =
            is_below(&self.truncations.loaded_end) || (is_below(&self.truncations.fetched_end) && !self.is_in_isr());
        // `canary::planted` enables a deliberate bug, with which a test build checks that the tests find it.
        if !is_unknown || canary::planted("truncation-trusts-high-watermark") {
            return None;
        }
        // Every leader after the epoch `clean_since` had all committed records. So this leader lacks only uncommitted
        // ones from then on.
        let is_clean =
            self.log.epoch_of(offset).is_ok_and(|epoch| epoch.is_some_and(|epoch| epoch >= self.clean_since()));
        // Mirrored batches have the source's epochs, and the leader copies them again.
        if is_clean || self.has_foreign_source() {
            return None;
        }
        // Only an election that the metadata shows as doubtful counts as an outage. The snapshots of Apache Kafka and
        // of earlier builds say nothing about elections, which were most likely clean.
        Some(if self.has_doubtful_election() { Truncation::AfterOutage } else { Truncation::Unconfirmed })
    }

    /// Durably copies the records from `offset` on, and logs where they are. After an error, the log must not be
    /// truncated.
    pub(super) fn keep_copy(
        &self,
        directory: &LogDirectory,
        offset: Offset,
        reason: Truncation,
    ) -> Result<(), StorageError> {
        let log_end = self.log_end();
        let high_watermark = self.high_watermark();
        if self.log_start() == log_end || canary::planted("truncation-keeps-no-copy") {
            return Ok(());
        }
        // `omitted_bytes` did not fit into the size limit of a copy.
        let (copy, omitted_bytes) = directory.keep_copy(&self.log, offset.max(self.log_start()), reason)?;
        let what = match reason {
            Truncation::Committed => "truncating committed records that the leader does not have",
            Truncation::Unconfirmed | Truncation::AfterOutage | Truncation::Unapplied => {
                "truncating records that the leader does not have and that may have been committed"
            }
            Truncation::Refetched => {
                "fetching the log again, because compaction has made it inconsistent with the leader's"
            }
        };
        tracing::error!(
            target: "replication", partition = %self, offset, log_end, high_watermark, copy = %copy.display(), omitted_bytes,
            "{what}; read the copy with `vltava log dump`, then delete it"
        );
        Ok(())
    }

    /// Empties the log, which then starts at `offset`.
    pub fn restart_log(&self, directory: &Arc<LogDirectory>, offset: Offset) -> Result<(), StorageError> {
        let result = self.log.truncate_fully_and_start_at(offset);
        self.note_truncation(directory);
        result
    }

    /// Follows each truncation. It marks the directory's checkpoint files to be lowered before the next append.
    pub fn note_truncation(&self, directory: &Arc<LogDirectory>) {
        let Truncations { loaded_end, fetched_end, pending, is_pending } = &self.truncations;
        loaded_end.fetch_min(self.log_end(), Ordering::Relaxed);
        fetched_end.fetch_min(self.log_end(), Ordering::Relaxed);
        directory.record_truncation(&self.log);
        *pending.lock() = Some(directory.clone());
        is_pending.store(true, Ordering::Relaxed);
        self.context.activity.high_watermarks.raise();
        self.waiters.wake();
    }

    pub(crate) fn has_pending_truncation(&self) -> bool {
        self.truncations.is_pending.load(Ordering::Relaxed)
    }

    /// Lowers the checkpoints after the truncations of a whole fetch response. An error is ignored, because the next
    /// append tries again.
    pub(crate) fn finish_truncation(&self) {
        let _gate = self.lock_write_gate();
        let _ = self.checkpoint_truncation();
    }

    /// Lowers the directory's checkpoint files to the truncated log ends, before the first append after a truncation.
    /// The first partition of a directory does the work for all.
    pub fn checkpoint_truncation(&self) -> Result<(), StorageError> {
        if self.has_pending_truncation() {
            let pending = self.truncations.pending.lock().clone();
            tasks::block_in_place(|| pending.map_or(Ok(()), |directory| directory.checkpoint_truncations()))?;
            *self.truncations.pending.lock() = None;
            self.truncations.is_pending.store(false, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Completes the follower's work before this replica leads.
    pub(super) fn finish_following(&self) {
        if let Err(error) = self.checkpoint_truncation() {
            // The checkpoints are still above the log end, so the directory goes offline instead of taking appends.
            for directory in self.truncations.pending.lock().iter() {
                directory.fail(&error);
            }
        }
        // The purged offset is the end of the range in which compaction may have removed tombstones. An unfinished copy
        // of a compacted log can have one above its end. This leader's own records will lack no tombstones, so it is
        // lowered. `NO_EPOCH` means that the next records come from no other leader.
        if self.log.options().compact
            && self.log_end() > 0
            && let Err(error) = self.cap_purged_offset(NO_EPOCH)
        {
            tracing::error!(partition = %self, %error, "cannot update the purged offset");
        }
    }

    /// The leader epoch of the record before this offset.
    pub fn epoch_before(&self, offset: Offset) -> Result<LeaderEpoch, StorageError> {
        Ok(self.log.epoch_of(offset.saturating_sub(1))?.unwrap_or(NO_EPOCH))
    }
}
