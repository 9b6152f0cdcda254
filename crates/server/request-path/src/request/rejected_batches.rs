//! `RejectedBatches`: the idempotent batches of one connection that failed with a retriable error.
//!
//! The producer sends further batches until it reads that error, which can wait behind a delayed response. If the cause
//! ends meanwhile, two things must not happen to them:
//!
//! - A log that does not know the producer takes one, and the rejected batch is out of order for good.
//! - One fails with OUT_OF_ORDER_SEQUENCE_NUMBER. librdkafka then takes a new epoch for all partitions, in which no log
//!   recognizes the batches that it retries. So they get the earlier error instead.
//!
//! A batch that comes again without its predecessor does get OUT_OF_ORDER_SEQUENCE_NUMBER: the producer has given up.

use std::collections::BTreeMap;
use std::hash::BuildHasher;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use batch::BatchView;
use foldhash::fast::FixedState;
use parking_lot::Mutex;
use types::{ErrorCode, Uuid};

/// Pairs of producer and partition that are remembered. The log's own list of rejections covers further ones.
const MAX_ENTRIES: usize = 1_024;
/// The most batches that get a rejected one's error. An idempotent producer has at most five in flight.
const MAX_FOLLOWERS: u8 = 8;
/// The time that a response may take to reach the producer, and its last batches to arrive here.
const TRANSIT: Duration = Duration::from_secs(10);
/// The longest request timeout that counts.
const MAX_TIMEOUT: Duration = Duration::from_secs(600);

/// The position of a batch among those of its producer.
#[derive(Clone, Copy, Debug)]
pub struct Sequence {
    pub producer_id: i64,
    epoch: i16,
    pub base: i32,
}

impl Sequence {
    /// `None` unless the records start with an idempotent batch.
    #[inline]
    pub fn of(records: &[u8]) -> Option<Sequence> {
        let batch = BatchView::parse(records).ok().filter(|batch| batch.has_producer_id())?;
        Some(Sequence { producer_id: batch.producer_id(), epoch: batch.producer_epoch(), base: batch.base_sequence() })
    }

    /// The batch in a partition as the request names it. The topic may be unknown.
    pub(crate) fn in_partition(self, topic: &str, topic_id: Uuid, partition: i32) -> SentBatch {
        let topic = FixedState::default().hash_one((topic, topic_id));
        SentBatch { key: (self.producer_id, topic, partition), sequence: self }
    }
}

/// The producer id, a hash of the topic, and the partition.
type Key = (i64, u64, i32);

/// An idempotent batch of a request.
#[derive(Clone, Copy, Debug)]
pub struct SentBatch {
    key: Key,
    pub sequence: Sequence,
}

/// The latest rejected batch of each producer and partition.
#[derive(Debug, Default)]
pub struct RejectedBatches {
    /// Whether there are entries. It can be read without the lock.
    has_any: AtomicBool,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    entries: BTreeMap<Key, Rejected>,
    /// The time at which the last entry expires.
    until: Duration,
}

#[derive(Debug)]
struct Rejected {
    sequence: Sequence,
    code: ErrorCode,
    /// The base sequence of the last batch that got this code.
    last: i32,
    /// The later batches that have got this code so far.
    followers: u8,
    until: Duration,
}

impl Rejected {
    /// Can the batch have been sent before the producer read the error?
    fn precedes(&self, batch: Sequence, now: Duration) -> bool {
        // Sequence numbers wrap at 2^31, so a number counts as later if it is less than half of that range ahead.
        let is_later = (1..1 << 30).contains(&(batch.base.wrapping_sub(self.last) & i32::MAX));
        batch.epoch == self.sequence.epoch && is_later && self.followers < MAX_FOLLOWERS && now < self.until
    }
}

impl RejectedBatches {
    pub fn is_empty(&self) -> bool {
        !self.has_any.load(Ordering::Relaxed)
    }

    /// Remembers that a batch has failed with a retriable error. The error may wait behind earlier responses for the
    /// request's `timeout`, so the entry lasts that long, plus `TRANSIT`.
    pub fn note(&self, batch: SentBatch, code: ErrorCode, now: Duration, timeout: Duration) {
        // These codes say that the batch may be in the log, which is not true of the batches behind it.
        // Those get NOT_ENOUGH_REPLICAS, which is retriable and means that nothing was appended.
        let is_appended = matches!(code, ErrorCode::RequestTimedOut | ErrorCode::NotEnoughReplicasAfterAppend);
        let code = if is_appended { ErrorCode::NotEnoughReplicas } else { code };
        let until = now + timeout.min(MAX_TIMEOUT) + TRANSIT;
        let mut state = self.state.lock();
        // Any entry may make way, because the log keeps its own list of rejections.
        if state.entries.len() == MAX_ENTRIES && !state.entries.contains_key(&batch.key) {
            state.entries.pop_first();
        }
        let sequence = batch.sequence;
        state.entries.insert(batch.key, Rejected { sequence, code, last: sequence.base, followers: 0, until });
        state.until = state.until.max(until);
        self.has_any.store(true, Ordering::Relaxed);
    }

    /// The base sequence of the rejected batch that this one could overtake.
    pub fn predecessor(&self, batch: SentBatch, now: Duration) -> Option<i32> {
        let mut state = self.state.lock();
        // All entries have expired, so the connection's requests can skip these checks again.
        if now >= state.until {
            state.entries.clear();
            self.has_any.store(false, Ordering::Relaxed);
        }
        state
            .entries
            .get(&batch.key)
            .filter(|entry| entry.precedes(batch.sequence, now))
            .map(|entry| entry.sequence.base)
    }

    /// The last error of this batch's producer and partition.
    pub fn earlier_error(&self, batch: SentBatch, now: Duration) -> Option<ErrorCode> {
        self.state.lock().entries.get(&batch.key).filter(|entry| now < entry.until).map(|entry| entry.code)
    }

    /// The log has taken a batch, so its producer is in order again.
    pub fn accepted(&self, batch: SentBatch) {
        let mut state = self.state.lock();
        state.entries.remove(&batch.key);
        self.has_any.store(!state.entries.is_empty(), Ordering::Relaxed);
    }

    /// The retriable error for a batch that is out of order, if a rejection explains that. `log_has_rejected` says that
    /// the log knows of one: the result of a failed write reaches the connection only after the next batch is queued.
    pub fn explain(&self, batch: SentBatch, log_has_rejected: bool, now: Duration) -> Option<ErrorCode> {
        if let Some(rejected) = self.state.lock().entries.get_mut(&batch.key).filter(|entry| now < entry.until) {
            if !rejected.precedes(batch.sequence, now) {
                return None;
            }
            // Moving `last` makes a second attempt of this batch count as out of order.
            rejected.last = batch.sequence.base;
            rejected.followers += 1;
            return Some(rejected.code);
        }
        // The log records its own rejections when a resource is exhausted, and those have this code. The entry covers
        // the batches that follow. No request timeout is known here.
        let code = log_has_rejected.then_some(ErrorCode::KafkaStorageError)?;
        self.note(batch, code, now, Duration::ZERO);
        Some(code)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Duration = Duration::from_secs(1);
    const CODE: ErrorCode = ErrorCode::NotEnoughReplicas;

    fn batch(topic: &str, epoch: i16, base: i32) -> SentBatch {
        Sequence { producer_id: 7, epoch, base }.in_partition(topic, Uuid::default(), 0)
    }

    #[test]
    fn followers_get_the_earlier_error_once_for_each_rejection() {
        let rejected = RejectedBatches::default();
        for _ in 0..2 {
            rejected.note(batch("t", 0, i32::MAX), CODE, NOW, Duration::from_secs(30));
            let later = Duration::from_secs(35);
            assert_eq!(rejected.explain(batch("other", 0, 3), false, later), None);
            assert_eq!(rejected.explain(batch("t", 1, 3), false, later), None);
            let codes = [3, 9, 3].map(|base| rejected.explain(batch("t", 0, base), true, later));
            assert_eq!(codes, [Some(CODE), Some(CODE), None]);
        }
        rejected.accepted(batch("t", 0, i32::MAX));
        assert!(rejected.is_empty());
    }

    #[test]
    fn rejection_that_only_the_log_knows_explains_a_batch_once() {
        let rejected = RejectedBatches::default();
        let codes = [5, 5].map(|base| rejected.explain(batch("t", 0, base), true, NOW));
        assert_eq!(codes, [Some(ErrorCode::KafkaStorageError), None]);
    }
}
