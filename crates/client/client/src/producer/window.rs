//! The sender's state for one partition: its sequence numbers, and the batches in flight or awaiting a retry, in
//! sequence order.
//!
//! ```text
//!   acknowledged │ window: [retry][sent][sent] │ queue: [waiting][waiting]
//!                └─ last_acked                 └─ next_sequence
//! ```
//!
//! Two rules preserve the order. A failed batch is retried only when it is at the front, and no new batch is sent while
//! one awaits a retry. In addition, brokers reject an out-of-order sequence number.

use std::collections::VecDeque;
use std::sync::Arc;

use batch::increment_sequence;
use bytes::Bytes;
use runtime::Permit;
use tokio::time::Instant;
use types::{LeaderEpoch, NO_EPOCH};

use super::accumulator::PartitionQueue;
use super::error::SendError;
use super::identity::Identity;

/// A batch that is in flight or awaits a retry.
#[derive(Debug)]
pub(super) struct SentBatch {
    /// Identifies the batch among all batches of the producer.
    pub(super) serial: u64,
    pub(super) bytes: Bytes,
    pub(super) count: i32,
    pub(super) base_sequence: i32,
    pub(super) created: Instant,
    pub(super) attempts: u32,
    pub(super) state: BatchState,
    /// The epoch of the leader that got the last attempt.
    pub(super) leader_epoch: LeaderEpoch,
    /// True if the batch was assigned a new sequence number since it was last sent.
    pub(super) renumbered: bool,
    /// The number of later batches that were acknowledged before this one. A broken connection can report its failure
    /// after a new one has delivered responses.
    pub(super) later_batches_acked: usize,
    /// The error of the last attempt.
    pub(super) last_error: Option<SendError>,
    /// Keeps the batch's bytes reserved in `buffer.memory`. The parts of a split batch share it.
    pub(super) _permit: Arc<Permit>,
}

/// The state of a batch in the window.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BatchState {
    /// The batch awaits its response.
    Sent,
    /// The batch will be retried at or after this time.
    Retry(Instant),
}

/// A partition and its batches.
#[derive(Debug)]
pub(super) struct Window {
    pub(super) queue: Arc<PartitionQueue>,
    pub(super) batches: VecDeque<SentBatch>,
    /// The producer id and epoch that the sequence numbers belong to.
    pub(super) identity: Identity,
    pub(super) next_sequence: i32,
    /// The last sequence number and the last offset that were acknowledged.
    pub(super) last_acked_sequence: Option<i32>,
    pub(super) last_acked_offset: Option<i64>,
    /// Whether a batch failed that the broker may have written, so that the sequence numbers may have a gap.
    pub(super) unresolved: bool,
    /// Whether the partition has been added to the open transaction.
    pub(super) in_transaction: bool,
    /// Whether the partition is on a leader's list or on the list of leaderless partitions.
    pub(super) listed: bool,
    /// The leader epoch at the time when the partition was last added to a leader's list.
    pub(super) leader_epoch: LeaderEpoch,
}

/// What may be sent next.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Next {
    /// A retry of the batch at the front.
    RetryFront,
    /// A new batch from the queue.
    New,
    /// Nothing before this time.
    Later(Instant),
    /// Nothing until a response arrives.
    Blocked,
}

impl Window {
    pub(super) fn new(queue: Arc<PartitionQueue>) -> Window {
        Window {
            queue,
            batches: VecDeque::new(),
            identity: Identity::NONE,
            next_sequence: 0,
            last_acked_sequence: None,
            last_acked_offset: None,
            unresolved: false,
            in_transaction: false,
            listed: false,
            leader_epoch: NO_EPOCH,
        }
    }

    /// Decides what may be sent next, given the limit on in-flight batches.
    /// `identity` is the producer's current id and epoch, or `Identity::NONE` without idempotence.
    /// `New` only permits a batch: the caller checks whether the queue has one.
    pub(super) fn next(&self, now: Instant, max_in_flight: usize, identity: Identity) -> Next {
        if self.batches.iter().any(|batch| matches!(batch.state, BatchState::Retry(_))) {
            return match self.batches.front().map(|batch| (batch.state, batch.leader_epoch)) {
                // The backoff protects the broker that failed. A new leader gets the batch at once (KIP-951).
                Some((BatchState::Retry(at), tried_epoch)) if at <= now || tried_epoch < self.leader_epoch => {
                    Next::RetryFront
                }
                Some((BatchState::Retry(at), _)) => Next::Later(at),
                // A later batch awaits a retry, but the front one is still in flight.
                _ => Next::Blocked,
            };
        }

        // A broker accepts any sequence number from an unknown producer. The leader may reject a partition's first
        // batch because it does not know the new topic yet, and then accept the second out of order. So no other batch
        // is sent until the first one is acknowledged.
        let max_in_flight =
            if identity != Identity::NONE && self.last_acked_offset.is_none() { 1 } else { max_in_flight };
        // A new identity restarts the sequence numbers, so the batches with the old one must finish first.
        let has_old_identity = self.identity != identity && !self.batches.is_empty();

        // A broker recognizes a retry only among a producer's last five batches, and with idempotence `max_in_flight`
        // is at most five. So the batches that were acknowledged before the front one count toward the limit too.
        let since_front = self.batches.len() + self.batches.front().map_or(0, |batch| batch.later_batches_acked);
        // An unresolved window waits until it is empty, when the sender decides whether its sequence numbers need a new
        // epoch.
        if since_front >= max_in_flight || self.unresolved || has_old_identity { Next::Blocked } else { Next::New }
    }

    /// Assigns the base sequence for a new batch of `count` records. Sequences restart at 0 with a new identity.
    pub(super) fn assign_sequence(&mut self, identity: Identity, count: i32) -> i32 {
        if self.identity != identity {
            self.reset_sequences(identity);
        }
        let base = self.next_sequence;
        self.next_sequence = increment_sequence(base, count);
        base
    }

    fn reset_sequences(&mut self, identity: Identity) {
        self.identity = identity;
        self.next_sequence = 0;
        self.last_acked_sequence = None;
    }

    /// Rewrites the batches in the window with this identity and with sequence numbers from 0 (KIP-360).
    pub(super) fn renumber(&mut self, identity: Identity) {
        self.reset_sequences(identity);
        self.unresolved = false;
        for batch in &mut self.batches {
            batch.base_sequence = self.next_sequence;
            self.next_sequence = increment_sequence(self.next_sequence, batch.count);
            batch.renumbered = true;
            // The acknowledgements of later batches belonged to the old sequence numbers.
            batch.later_batches_acked = 0;
            // This client built the batch, so parsing it cannot fail.
            if let Ok(bytes) = batch::with_producer(&batch.bytes, identity.id, identity.epoch, batch.base_sequence) {
                batch.bytes = bytes;
            }
        }
    }

    /// The batch with this serial number.
    pub(super) fn find(&mut self, serial: u64) -> Option<&mut SentBatch> {
        self.batches.iter_mut().find(|batch| batch.serial == serial)
    }

    /// Removes the batch with this serial number.
    pub(super) fn remove(&mut self, serial: u64) -> Option<SentBatch> {
        let index = self.batches.iter().position(|batch| batch.serial == serial)?;
        self.batches.remove(index)
    }

    /// Removes a batch that was written, and updates the acknowledged sequence and offset.
    pub(super) fn acknowledge(&mut self, serial: u64, base_offset: Option<i64>) -> Option<SentBatch> {
        let index = self.batches.iter().position(|batch| batch.serial == serial)?;
        let batch = self.batches.remove(index)?;
        for earlier in self.batches.range_mut(..index) {
            earlier.later_batches_acked += 1;
        }
        // If a later batch was acknowledged first, the acknowledged sequence number is already past this batch.
        if self.identity != Identity::NONE && batch.later_batches_acked == 0 {
            self.last_acked_sequence = Some(increment_sequence(batch.base_sequence, batch.count - 1));
        }
        let last = base_offset.map(|base| base + i64::from(batch.count) - 1);
        // `None` sorts below every offset, so an unknown offset changes nothing.
        self.last_acked_offset = self.last_acked_offset.max(last);
        Some(batch)
    }

    /// Whether `sequence` directly follows the last acknowledged sequence number.
    pub(super) fn follows_last_acked(&self, sequence: i32) -> bool {
        match self.last_acked_sequence {
            Some(last) => sequence == increment_sequence(last, 1),
            None => sequence == 0,
        }
    }

    /// The creation time of the oldest batch, whether sent or queued.
    pub(super) fn oldest(&self) -> Option<Instant> {
        let sent = self.batches.iter().map(|batch| batch.created).min();
        match (sent, self.queue.oldest()) {
            (Some(sent), Some(waiting)) => Some(sent.min(waiting)),
            (sent, waiting) => sent.or(waiting),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::producer::accumulator::{Accumulator, Limits};
    use tokio::time::Duration;

    const PRODUCER: Identity = Identity { id: 7, epoch: 0 };

    fn window() -> Window {
        let limits = Limits {
            batch_size: 1_000,
            max_request_size: 100_000,
            compression: batch::Compression::NONE,
            transactional: false,
        };
        let accumulator = Accumulator::new(limits, 1 << 20);
        Window::new(accumulator.topic_with("t", 1).partition(0).expect("the partition exists"))
    }

    fn send(window: &mut Window, serial: u64, count: i32, state: BatchState) {
        let mut builder = batch::BatchBuilder::new(0);
        for _ in 0..count {
            builder.append(0, None, None, &[]);
        }

        let base_sequence = window.assign_sequence(PRODUCER, count);
        let permit = runtime::Account::new(1).try_acquire(1).expect("free");
        window.batches.push_back(SentBatch {
            serial,
            bytes: builder.producer(PRODUCER.id, PRODUCER.epoch, base_sequence).build().expect("records"),
            count,
            base_sequence,
            created: Instant::now(),
            attempts: 1,
            state,
            leader_epoch: window.leader_epoch,
            renumbered: false,
            later_batches_acked: 0,
            last_error: None,
            _permit: Arc::new(permit),
        });
    }

    #[tokio::test(start_paused = true)]
    async fn retries_start_at_the_front_and_block_new_batches() {
        let mut window = window();
        let now = Instant::now();
        assert_eq!(window.next(now, 5, PRODUCER), Next::New);
        send(&mut window, 1, 2, BatchState::Sent);
        send(&mut window, 2, 3, BatchState::Retry(now));
        assert_eq!(window.next(now, 5, PRODUCER), Next::Blocked, "the previous batch may fail as well");
        let later = now + Duration::from_millis(10);
        window.find(1).expect("the batch is in the window").state = BatchState::Retry(later);
        assert_eq!(window.next(now, 5, PRODUCER), Next::Later(later));
        assert_eq!(window.next(later, 5, PRODUCER), Next::RetryFront);
        window.acknowledge(1, Some(40)).expect("the batch is in the window");
        assert_eq!(window.next(later, 5, PRODUCER), Next::RetryFront);
        assert!(window.follows_last_acked(2) && !window.follows_last_acked(3));
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_leader_ends_the_retry_backoff() {
        let mut window = window();
        let now = Instant::now();
        let later = now + Duration::from_millis(100);
        window.leader_epoch = 4;
        send(&mut window, 1, 2, BatchState::Retry(later));
        assert_eq!(window.next(now, 5, PRODUCER), Next::Later(later));
        window.leader_epoch = 5;
        assert_eq!(window.next(now, 5, PRODUCER), Next::RetryFront);
    }

    #[tokio::test]
    async fn a_batch_with_a_late_failure_stays_among_the_last_five() {
        let mut window = window();
        let now = Instant::now();
        send(&mut window, 0, 1, BatchState::Sent);
        window.acknowledge(0, Some(0)).expect("the batch is in the window");
        send(&mut window, 1, 1, BatchState::Sent);
        for serial in 2..=5 {
            assert_eq!(window.next(now, 5, PRODUCER), Next::New);
            send(&mut window, serial, 1, BatchState::Sent);
            window.acknowledge(serial, Some(serial as i64)).expect("the batch is in the window");
        }
        assert_eq!(window.next(now, 5, PRODUCER), Next::Blocked);
        window.acknowledge(1, Some(1)).expect("the batch is in the window");
        assert_eq!(window.next(now, 5, PRODUCER), Next::New);
        assert!(window.follows_last_acked(6));
    }

    #[tokio::test]
    async fn later_batches_wait_for_the_first_acknowledgement() {
        let mut window = window();
        let now = Instant::now();
        send(&mut window, 1, 2, BatchState::Sent);
        assert_eq!(window.next(now, 5, PRODUCER), Next::Blocked);
        assert_eq!(window.next(now, 5, Identity::NONE), Next::Blocked, "batches with the old identity are in flight");
        window.acknowledge(1, Some(0)).expect("the batch is in the window");
        send(&mut window, 2, 2, BatchState::Sent);
        assert_eq!(window.next(now, 5, PRODUCER), Next::New);
    }

    #[tokio::test]
    async fn epoch_bump_rewrites_sequences_from_zero() {
        let mut window = window();
        send(&mut window, 1, 2, BatchState::Sent);
        send(&mut window, 2, 3, BatchState::Sent);
        assert_eq!(window.next_sequence, 5);
        window.acknowledge(1, Some(0)).expect("the batch is in the window");
        let bumped = PRODUCER.bumped().expect("the epochs are not exhausted");
        assert_eq!(
            window.next(Instant::now(), 5, bumped),
            Next::Blocked,
            "batches with the old identity are in flight"
        );
        window.renumber(bumped);
        assert_eq!((window.next_sequence, window.batches[0].base_sequence), (3, 0));
        let view = batch::BatchView::parse(&window.batches[0].bytes).expect("a batch");
        assert_eq!((view.producer_epoch(), view.base_sequence(), view.crc_is_valid()), (1, 0, true));
        assert_eq!(window.next(Instant::now(), 5, bumped), Next::New);
    }

    #[test]
    fn epoch_bump_never_uses_the_last_epoch() {
        assert_eq!(Identity { id: 1, epoch: i16::MAX - 1 }.bumped(), None);
        assert_eq!(Identity { id: 1, epoch: 4 }.bumped(), Some(Identity { id: 1, epoch: 5 }));
    }
}
