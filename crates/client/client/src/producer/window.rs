//! One partition as the sender sees it: the batches that have been sent or will be sent again, in the order of their sequence
//! numbers, and the numbers themselves.
//!
//! ```text
//!   acknowledged │ window: [retry][sent][sent] │ queue: [waiting][waiting]
//!                └─ last_acked                 └─ next_sequence
//! ```
//!
//! Order is kept by two rules. A batch that failed is sent again only when it is at the front, and nothing new is sent while one
//! waits for that. The brokers check the rest: a sequence number out of order is refused.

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

/// A batch on its way.
#[derive(Debug)]
pub(super) struct SentBatch {
    pub(super) serial: u64,
    pub(super) bytes: Bytes,
    pub(super) count: i32,
    pub(super) base_sequence: i32,
    pub(super) created: Instant,
    pub(super) attempts: u32,
    pub(super) state: BatchState,
    /// The epoch of the leader that got the last attempt.
    pub(super) leader_epoch: LeaderEpoch,
    /// True if it has got a new sequence number since it was last sent.
    pub(super) renumbered: bool,
    /// The later batches that were acknowledged before this one. A broken connection can report its failure after a new
    /// one has delivered responses.
    pub(super) overtaken_by: usize,
    /// What the last attempt failed with.
    pub(super) last_error: Option<SendError>,
    pub(super) _permit: Arc<Permit>,
}

/// Where a batch is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BatchState {
    /// Its answer is waited for.
    Sent,
    /// It will be sent again, not before this time.
    Retry(Instant),
}

/// A partition and its batches.
#[derive(Debug)]
pub(super) struct Window {
    pub(super) queue: Arc<PartitionQueue>,
    pub(super) batches: VecDeque<SentBatch>,
    /// Under which identity the sequence numbers are given.
    pub(super) identity: Identity,
    pub(super) next_sequence: i32,
    /// The last sequence number and the last offset that were acknowledged.
    pub(super) last_acked_sequence: Option<i32>,
    pub(super) last_acked_offset: Option<i64>,
    /// A batch was given up whose fate is not known: numbers after it may or may not leave a gap.
    pub(super) unresolved: bool,
    /// Does the open transaction contain it?
    pub(super) in_transaction: bool,
    /// Is it on the list of a node, or of those without a leader?
    pub(super) listed: bool,
    /// The epoch of the leader whose list it was last put on.
    pub(super) leader_epoch: LeaderEpoch,
}

/// What may be sent next.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Next {
    /// The batch at the front, again.
    Again,
    /// A new one from the queue.
    New,
    /// Nothing before this time.
    Later(Instant),
    /// Nothing before an answer has come.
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

    /// What may be sent, with at most so many batches under way.
    pub(super) fn next(&self, now: Instant, most: usize, identity: Identity) -> Next {
        if self.batches.iter().any(|batch| matches!(batch.state, BatchState::Retry(_))) {
            return match self.batches.front().map(|batch| (batch.state, batch.leader_epoch)) {
                // The backoff protects the broker that failed. A new leader gets the batch at once (KIP-951).
                Some((BatchState::Retry(at), tried)) if at <= now || tried < self.leader_epoch => Next::Again,
                Some((BatchState::Retry(at), _)) => Next::Later(at),
                _ => Next::Blocked,
            };
        }
        // A broker that does not know the producer takes any number. So nothing may overtake the first batch of a partition, which is
        // refused where the topic is so new that its leader does not know of it yet.
        let most = if identity != Identity::NONE && self.last_acked_offset.is_none() { 1 } else { most };
        let old_numbers = self.identity != identity && !self.batches.is_empty();
        // A broker recognizes a retry only among a producer's last five batches, acknowledged ones included.
        let since_front = self.batches.len() + self.batches.front().map_or(0, |batch| batch.overtaken_by);
        if since_front >= most || self.unresolved || old_numbers { Next::Blocked } else { Next::New }
    }

    /// The number for a new batch of so many records under this identity. Numbers begin at 0 under a new one.
    pub(super) fn number(&mut self, identity: Identity, count: i32) -> i32 {
        if self.identity != identity {
            self.begin_numbers(identity);
        }
        let base = self.next_sequence;
        self.next_sequence = increment_sequence(base, count);
        base
    }

    fn begin_numbers(&mut self, identity: Identity) {
        self.identity = identity;
        self.next_sequence = 0;
        self.last_acked_sequence = None;
    }

    /// Gives the batches under way new numbers under this identity, from 0 on (KIP-360).
    pub(super) fn renumber(&mut self, identity: Identity) {
        self.begin_numbers(identity);
        self.unresolved = false;
        for batch in &mut self.batches {
            batch.base_sequence = self.next_sequence;
            self.next_sequence = increment_sequence(self.next_sequence, batch.count);
            batch.renumbered = true;
            batch.overtaken_by = 0;
            // The bytes are a batch that this client has built: they can be read.
            if let Ok(bytes) = batch::with_producer(&batch.bytes, identity.id, identity.epoch, batch.base_sequence) {
                batch.bytes = bytes;
            }
        }
    }

    /// The batch with this serial number.
    pub(super) fn find(&mut self, serial: u64) -> Option<&mut SentBatch> {
        self.batches.iter_mut().find(|batch| batch.serial == serial)
    }

    /// Takes the batch with this serial number out.
    pub(super) fn remove(&mut self, serial: u64) -> Option<SentBatch> {
        let place = self.batches.iter().position(|batch| batch.serial == serial)?;
        self.batches.remove(place)
    }

    /// Takes out a batch that was written.
    pub(super) fn acknowledge(&mut self, serial: u64, base_offset: Option<i64>) -> Option<SentBatch> {
        let index = self.batches.iter().position(|batch| batch.serial == serial)?;
        let batch = self.batches.remove(index)?;
        self.batches.range_mut(..index).for_each(|earlier| earlier.overtaken_by += 1);
        if self.identity != Identity::NONE && batch.overtaken_by == 0 {
            self.last_acked_sequence = Some(increment_sequence(batch.base_sequence, batch.count - 1));
        }
        let last = base_offset.map(|base| base + i64::from(batch.count) - 1);
        self.last_acked_offset = self.last_acked_offset.max(last);
        Some(batch)
    }

    /// Follows this number the last acknowledged one?
    pub(super) fn is_next_acknowledged(&self, sequence: i32) -> bool {
        match self.last_acked_sequence {
            Some(last) => sequence == increment_sequence(last, 1),
            None => sequence == 0,
        }
    }

    /// When its oldest batch, sent or waiting, was begun.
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

    const US: Identity = Identity { id: 7, epoch: 0 };

    fn window() -> Window {
        let limits = Limits {
            batch_size: 1_000,
            max_request_size: 100_000,
            compression: batch::Compression::NONE,
            transactional: false,
        };
        let accumulator = Accumulator::new(limits, 1 << 20);
        Window::new(accumulator.topic_with("t", 1).partition(0).expect("it has one"))
    }

    fn send(window: &mut Window, serial: u64, count: i32, state: BatchState) {
        let mut builder = batch::BatchBuilder::new(0);
        for _ in 0..count {
            builder.append(0, None, None, &[]);
        }
        let base_sequence = window.number(US, count);
        let permit = runtime::Budget::new(1).try_acquire(1).expect("free");
        window.batches.push_back(SentBatch {
            serial,
            bytes: builder.producer(US.id, US.epoch, base_sequence).build().expect("records"),
            count,
            base_sequence,
            created: Instant::now(),
            attempts: 1,
            state,
            leader_epoch: window.leader_epoch,
            renumbered: false,
            overtaken_by: 0,
            last_error: None,
            _permit: Arc::new(permit),
        });
    }

    #[tokio::test(start_paused = true)]
    async fn what_failed_goes_again_from_the_front_and_nothing_new_before_it() {
        let mut window = window();
        let now = Instant::now();
        assert_eq!(window.next(now, 5, US), Next::New);
        send(&mut window, 1, 2, BatchState::Sent);
        send(&mut window, 2, 3, BatchState::Retry(now));
        assert_eq!(window.next(now, 5, US), Next::Blocked, "the one before it may fail as well");
        let later = now + Duration::from_millis(10);
        window.find(1).expect("there").state = BatchState::Retry(later);
        assert_eq!(window.next(now, 5, US), Next::Later(later));
        assert_eq!(window.next(later, 5, US), Next::Again);
        window.acknowledge(1, Some(40)).expect("there");
        assert_eq!(window.next(later, 5, US), Next::Again);
        assert!(window.is_next_acknowledged(2) && !window.is_next_acknowledged(3));
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_leader_ends_the_retry_backoff() {
        let (mut window, now) = (window(), Instant::now());
        let later = now + Duration::from_millis(100);
        window.leader_epoch = 4;
        send(&mut window, 1, 2, BatchState::Retry(later));
        assert_eq!(window.next(now, 5, US), Next::Later(later));
        window.leader_epoch = 5;
        assert_eq!(window.next(now, 5, US), Next::Again);
    }

    #[tokio::test]
    async fn a_batch_with_a_late_failure_stays_among_the_last_five() {
        let (mut window, now) = (window(), Instant::now());
        send(&mut window, 0, 1, BatchState::Sent);
        window.acknowledge(0, Some(0)).expect("there");
        send(&mut window, 1, 1, BatchState::Sent);
        for serial in 2..=5 {
            assert_eq!(window.next(now, 5, US), Next::New);
            send(&mut window, serial, 1, BatchState::Sent);
            window.acknowledge(serial, Some(serial as i64)).expect("there");
        }
        assert_eq!(window.next(now, 5, US), Next::Blocked);
        window.acknowledge(1, Some(1)).expect("there");
        assert_eq!(window.next(now, 5, US), Next::New);
        assert!(window.is_next_acknowledged(6));
    }

    #[tokio::test]
    async fn nothing_overtakes_the_first_batch() {
        let (mut window, now) = (window(), Instant::now());
        send(&mut window, 1, 2, BatchState::Sent);
        assert_eq!(window.next(now, 5, US), Next::Blocked);
        assert_eq!(window.next(now, 5, Identity::NONE), Next::Blocked, "old numbers are under way");
        window.acknowledge(1, Some(0)).expect("there");
        send(&mut window, 2, 2, BatchState::Sent);
        assert_eq!(window.next(now, 5, US), Next::New);
    }

    #[tokio::test]
    async fn numbers_under_a_new_epoch_begin_at_zero_and_the_batches_say_so() {
        let mut window = window();
        send(&mut window, 1, 2, BatchState::Sent);
        send(&mut window, 2, 3, BatchState::Sent);
        assert_eq!(window.next_sequence, 5);
        window.acknowledge(1, Some(0)).expect("there");
        let bumped = US.bumped().expect("many are left");
        assert_eq!(window.next(Instant::now(), 5, bumped), Next::Blocked, "old numbers are under way");
        window.renumber(bumped);
        assert_eq!((window.next_sequence, window.batches[0].base_sequence), (3, 0));
        let view = batch::BatchView::parse(&window.batches[0].bytes).expect("a batch");
        assert_eq!((view.producer_epoch(), view.base_sequence(), view.crc_is_valid()), (1, 0, true));
        assert_eq!(window.next(Instant::now(), 5, bumped), Next::New);
    }

    #[test]
    fn epochs_are_used_up_before_the_last_one() {
        assert_eq!(Identity { id: 1, epoch: i16::MAX - 1 }.bumped(), None);
        assert_eq!(Identity { id: 1, epoch: 4 }.bumped(), Some(Identity { id: 1, epoch: 5 }));
    }
}
