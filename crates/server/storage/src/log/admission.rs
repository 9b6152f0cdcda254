//! Decides whether a log accepts a batch from an unknown producer.
//!
//! An unknown producer may start with any sequence number. If its first batch is rejected with a retriable error, the
//! log would accept the second, which is already in flight. Every retry of the first would then be out of order.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use batch::Header;
use parking_lot::Mutex;

use super::writer::OpenLog;
use super::{Log, LogAccounts};
use crate::error::StorageError;

/// How long after a rejection the log expects batches that the producer sent before it received the error.
const IN_FLIGHT_WINDOW: Duration = Duration::from_secs(10);
/// The maximum number of rejected producers that are tracked by id. Beyond it, every producer counts as rejected.
const MAX_TRACKED_PRODUCERS: usize = 16;

/// The batches that a log has recently rejected.
#[derive(Debug, Default)]
pub(super) struct Rejections {
    /// When the last rejection expires, in nanoseconds of the monotonic clock.
    until: AtomicU64,
    recent: Mutex<RecentRejections>,
}

#[derive(Debug, Default)]
struct RecentRejections {
    tracked: Vec<RejectedBatch>,
    /// Until this time, there are rejected producers that are not tracked by id.
    untracked_until: Duration,
}

/// The earliest batch that a producer must retry.
#[derive(Debug)]
struct RejectedBatch {
    producer_id: i64,
    sequence: i32,
    until: Duration,
}

impl Log {
    /// Fails for an unknown producer if there is no memory for it, or if this batch could be appended ahead of a
    /// rejected one.
    /// A producer that the log knows always passes. `sequence` is the batch's first sequence number, and
    /// `open.producers` is the log's producer state.
    pub(super) fn admit_producer(
        &self,
        open: &OpenLog,
        memory: &LogAccounts,
        producer_id: i64,
        sequence: i32,
    ) -> Result<(), StorageError> {
        // This fails if the topic's memory for producer state has no room for one more producer.
        let memory_check = memory.check_producers();
        // The log is at its own limit on producers, so a new one evicts idle ones. The node records that, in order to
        // report the topic to the operator.
        if memory_check.is_ok() && open.producers.is_full() && !open.producers.contains(producer_id) {
            memory.record_producer_eviction(self.clock.monotonic());
        }

        // A batch with sequence number 0 has no predecessor.
        let may_follow_rejected_batch = sequence > 0 && self.may_follow_rejected_batch(producer_id, sequence);
        if (memory_check.is_ok() && !may_follow_rejected_batch) || open.producers.contains(producer_id) {
            return Ok(());
        }
        // A lack of memory takes precedence as the error.
        memory_check.and(Err(StorageError::PossibleReordering { producer_id, sequence }))
    }

    /// Returns true if an earlier batch of this producer may have been rejected recently.
    pub fn may_follow_rejected_batch(&self, producer_id: i64, sequence: i32) -> bool {
        // `until` is when the last rejection expires, so the usual case takes no lock.
        if !self.is_before(&self.rejections.until) {
            return false;
        }

        let now = self.clock.monotonic();
        let recent = self.rejections.recent.lock();
        let own = recent.tracked.iter().find(|tracked| tracked.producer_id == producer_id && now < tracked.until);
        // A producer without an entry may be one of the untracked ones.
        own.map_or(now < recent.untracked_until, |rejected| sequence > rejected.sequence)
    }

    /// Records that this batch failed with this error. Call it before the next batch is appended.
    pub(super) fn record_failed_batch(&self, batch: &Header, error: &StorageError) {
        self.record_rejection(batch.producer_id(), batch.base_sequence(), error);
    }

    /// Like `record_failed_batch`, given the producer id and sequence number.
    pub(super) fn record_rejection(&self, producer_id: i64, sequence: i32, error: &StorageError) {
        // Such an error can end at any moment, so the next batch could succeed before this one is retried.
        if error.is_resource_exhausted() {
            self.record_rejected_batch(producer_id, sequence);
        }
    }

    /// Records that a batch was rejected with a retriable error. If the log does not know the producer, it rejects the
    /// later batches until this one arrives again.
    pub fn record_rejected_batch(&self, producer_id: i64, sequence: i32) {
        // The batch is not idempotent.
        if producer_id < 0 || sequence < 0 {
            return;
        }

        let now = self.clock.monotonic();
        let mut recent = self.rejections.recent.lock();
        let until = now + IN_FLIGHT_WINDOW;
        self.rejections.until.store(until.as_nanos() as u64, Ordering::Relaxed);
        recent.tracked.retain(|tracked| now < tracked.until);
        if let Some(earlier) = recent.tracked.iter_mut().find(|tracked| tracked.producer_id == producer_id) {
            earlier.sequence = earlier.sequence.min(sequence);
            earlier.until = until;
        } else if recent.tracked.len() < MAX_TRACKED_PRODUCERS && recent.untracked_until <= now {
            recent.tracked.push(RejectedBatch { producer_id, sequence, until });
        } else {
            // The producer may be one of the untracked ones, so this may not be its earliest rejected batch.
            recent.untracked_until = until;
        }
    }
}
