//! Tracks why the log start offset has advanced.
//!
//! Retention, DeleteRecords and a lost file all raise the log start offset. Replicas must distinguish them: a deletion
//! must reach every replica, and a loss must reach none.

use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use types::{LeaderEpoch, Offset, TimestampMs};

use super::Log;
use super::retention::is_too_old;
use crate::error::StorageError;
use crate::segment::{Headers, Step};

/// A leader's deletion of records that retention would keep.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Deletion {
    /// The records before this offset are deleted.
    pub offset: Offset,
    /// None of them had a higher leader epoch. After an unclean election, newer records can have the same offsets.
    pub epoch: LeaderEpoch,
}

#[derive(Debug, Default)]
pub(super) struct Start {
    deletion: Mutex<Option<Deletion>>,
    follows_leader: AtomicBool,
}

impl Log {
    /// The furthest deletion that this log has applied.
    pub fn deletion(&self) -> Option<Deletion> {
        let deletion = *self.start.deletion.lock();
        // A truncation can have lowered the log start.
        deletion.filter(|deletion| deletion.offset <= self.log_start_offset())
    }

    /// Records a deletion that the log start has reached. Returns whether it is new.
    pub fn record_deletion(&self, deletion: Deletion) -> bool {
        let log_start = self.log_start_offset();
        let mut known = self.start.deletion.lock();
        // A known deletion that reaches at least as far makes this one redundant, unless a truncation has undone it.
        let is_known = known.is_some_and(|known| (deletion.offset..=log_start).contains(&known.offset));
        let is_new = deletion.offset <= log_start && !is_known;
        if is_new {
            *known = Some(deletion);
        }
        is_new
    }

    /// While this is set, [`Log::retain`] deletes nothing above the log start.
    pub fn set_follows_leader(&self, follows: bool) {
        self.start.follows_leader.store(follows, Ordering::Relaxed);
    }

    pub(super) fn follows_leader(&self) -> bool {
        self.start.follows_leader.load(Ordering::Relaxed)
    }

    /// Returns true if retention could delete every record before this offset, assuming that a segment ended there.
    /// A replica uses this to decide whether retention explains another replica's higher log start offset.
    pub fn has_expired_before(&self, offset: Offset, now_ms: TimestampMs) -> Result<bool, StorageError> {
        let state = self.state.load();
        let options = self.options.load_full();
        // In a tiered log, the retention limits may apply to the remote segments instead of the local ones.
        if !self.expires_locally(&state) {
            return Ok(false);
        }
        // By size: the records from `offset` on already fill `retention.bytes`, which is no limit if it is negative.
        // `options.delete` is true if `cleanup.policy` includes `delete`.
        if let Some(allowed) = u64::try_from(options.retention_bytes).ok().filter(|_| options.delete) {
            let mut later_bytes = 0;
            self.each_slice_from(offset, |_, slice| {
                later_bytes += u64::from(slice.length);
                Ok(())
            })?;
            if later_bytes >= allowed {
                return Ok(true);
            }
        }

        // By age: the range check holds if `retention.ms` is not negative, and the batch is older than that. A batch
        // without a timestamp expires only with its whole segment, for which `is_too_old` uses the file's time.
        let is_expired = |timestamp: TimestampMs| {
            options.delete && timestamp >= 0 && (0..now_ms.saturating_sub(timestamp)).contains(&options.retention_ms)
        };

        // `floor` gives the index of the segment that contains an offset.
        let segments = state.segments.iter().enumerate().skip(state.floor(state.log_start).unwrap_or(0));
        for (index, segment) in segments.take_while(|(_, segment)| segment.base_offset < offset) {
            let size = state.size_of(index);
            // Only a segment that has not expired as a whole needs a look at its batches.
            if is_too_old(segment, size, &options, now_ms)? {
                continue;
            }
            // The index gives the byte position of a batch at or before that offset. From there, only the batch headers
            // are read.
            let position = segment.position_before(state.log_start.max(segment.base_offset))?;
            let mut headers = Headers::new(segment.file()?, position, size);
            loop {
                match headers.next().map_err(|error| segment.failed("read", error))? {
                    Step::Batch(_, header) if header.base_offset() >= offset => break,
                    // Batches that are deleted already, or that have no records, need not have expired.
                    Step::Batch(_, header) if header.last_offset() < state.log_start || header.count() == 0 => {}
                    Step::Batch(_, header) if is_expired(header.max_timestamp()) => {}
                    Step::Batch(..) => return Ok(false),
                    Step::End => break,
                    Step::Broken(position, reason) => return Err(segment.corrupt(position, reason)),
                }
            }
        }
        Ok(true)
    }
}
