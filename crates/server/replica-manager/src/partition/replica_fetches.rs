//! The leader's side of replication: a follower's fetch acknowledges records, and an append wakes the parked fetches.
//!
//! A fetch session subscribes to its partitions once, each under a number that is its *slot*. An append marks its
//! partition's slot in each session, so that the work of a fetch follows the partitions that changed.
//!
//! The *append lease* lets a leader take writes that it would acknowledge on its own. Without a controller, it holds
//! only while the partition's possible successors still fetch from this broker.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use replication::FollowerFetch;
use tokio::sync::Notify;
use types::{ErrorCode, LeaderEpoch, NO_EPOCH, NodeId};

use super::{Partition, ReadError};

/// The time that a follower has for appending a response before it no longer counts for the leader's lease.
const LEASE_GRACE: Duration = Duration::from_secs(2);

/// The last fetch of a session.
#[derive(Clone, Copy, Debug)]
struct LastFetch {
    follower: NodeId,
    at: Duration,
    counts_until: Duration,
}

/// The slots that were marked since the session last took them.
#[derive(Debug, Default)]
struct Marks {
    slots: Vec<u64>,
    /// How often the session has taken them. A subscriber adds its slot once in each round, which limits the list.
    round: u64,
}

/// The slots of one fetch session whose partitions have changed.
#[derive(Debug, Default)]
pub struct ChangedSlots {
    marks: Mutex<Marks>,
    notify: Notify,
    last_fetch: Mutex<Option<LastFetch>>,
}

impl ChangedSlots {
    /// Notes a fetch for the leader's append lease. The fetch may have waited in a socket for any time, so it shows
    /// only that the follower still followed after its previous fetch.
    pub fn note_fetch(&self, follower: NodeId, max_wait: Duration, now: Duration) {
        let mut last = self.last_fetch.lock();
        // The time counts from the previous fetch, and allows for both fetches to be parked. So the first fetch of a
        // session does not count.
        let counts_until = last.map_or(Duration::ZERO, |previous| previous.at + 2 * max_wait + LEASE_GRACE);
        *last = Some(LastFetch { follower, at: now, counts_until });
    }

    /// Exchanges the marked slots for an empty list, so that neither side allocates. They are in ascending order.
    pub fn take(&self, slots: &mut Vec<u64>) {
        debug_assert!(slots.is_empty(), "the previous marks were not used");
        let mut marks = self.marks.lock();
        std::mem::swap(&mut marks.slots, slots);
        marks.round += 1;
        drop(marks);

        slots.sort_unstable();
    }

    /// Returns when a slot is marked.
    pub async fn marked(&self) {
        // A notification can be left over from marks that an earlier read has taken.
        while self.is_empty() {
            self.notify.notified().await;
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.marks.lock().slots.is_empty()
    }
}

/// A partition's slot in one fetch session.
#[derive(Debug)]
struct Subscriber {
    session: Arc<ChangedSlots>,
    slot: u64,
    marked_in_round: Option<u64>,
}

impl Subscriber {
    /// Adds the slot to its session's changed slots, unless it is among them.
    fn mark(&mut self) {
        let mut marks = self.session.marks.lock();
        if self.marked_in_round == Some(marks.round) {
            return;
        }
        self.marked_in_round = Some(marks.round);
        marks.slots.push(self.slot);
        let is_first = marks.slots.len() == 1;
        drop(marks);

        // Only the first mark must wake the session, which then takes all of them.
        if is_first {
            self.session.notify.notify_one();
        }
    }
}

/// The fetch sessions that include a partition.
#[derive(Debug, Default)]
pub(super) struct Subscribers {
    /// Lets an append without followers skip the lock.
    has_any: AtomicBool,
    /// Consumers may read from the followers, which therefore need each new high watermark at once.
    wants_high_watermark: AtomicBool,
    sessions: Mutex<Vec<Subscriber>>,
}

impl Subscribers {
    /// Is the partition in a session in which this follower has fetched recently?
    pub(super) fn is_fetched_by(&self, follower: NodeId, now: Duration) -> bool {
        let counts = |fetch: LastFetch| fetch.follower == follower && now < fetch.counts_until;
        self.sessions.lock().iter().any(|subscriber| subscriber.session.last_fetch.lock().is_some_and(counts))
    }

    pub(super) fn mark_high_watermark(&self) {
        if self.wants_high_watermark.load(Ordering::Relaxed) {
            self.mark();
        }
    }

    /// Marks the partition as changed in each session, which wakes the followers' parked fetches.
    pub(super) fn mark(&self) {
        if !self.has_any.load(Ordering::SeqCst) {
            return;
        }
        for subscriber in self.sessions.lock().iter_mut() {
            subscriber.mark();
        }
    }
}

/// A partition in a follower's fetch session. Dropping it ends the subscription.
#[derive(Debug)]
pub struct Subscription {
    pub partition: Arc<Partition>,
    session: Arc<ChangedSlots>,
    slot: u64,
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let subscribers = &self.partition.replica_fetches;
        let mut sessions = subscribers.sessions.lock();
        sessions.retain(|other| !(Arc::ptr_eq(&other.session, &self.session) && other.slot == self.slot));
        subscribers.has_any.store(!sessions.is_empty(), Ordering::SeqCst);
    }
}

impl Partition {
    /// Marks this slot of a session whenever the log, the ISR or the role changes, and if wanted the high watermark.
    pub fn subscribe(
        self: Arc<Partition>,
        session: &Arc<ChangedSlots>,
        slot: u64,
        wants_high_watermark: bool,
    ) -> Subscription {
        // The value is a setting of the broker, so it is the same for all sessions.
        self.replica_fetches.wants_high_watermark.store(wants_high_watermark, Ordering::Relaxed);
        let mut sessions = self.replica_fetches.sessions.lock();
        sessions.push(Subscriber { session: session.clone(), slot, marked_in_round: None });
        self.replica_fetches.has_any.store(true, Ordering::SeqCst);
        drop(sessions);
        Subscription { partition: self, session: session.clone(), slot }
    }

    /// Counts a follower's fetch offset towards the high watermark and the ISR. Returns whether the follower is in the
    /// ISR. That is false also if the leader epoch has changed meanwhile, and the fetch is then ignored.
    /// `leader_epoch` is the epoch in which the follower fetches, and `last_fetched_epoch` that of its last record.
    pub fn follower_fetched(
        self: &Arc<Partition>,
        fetch: &FollowerFetch,
        leader_epoch: LeaderEpoch,
        last_fetched_epoch: LeaderEpoch,
        now: Duration,
    ) -> Result<bool, ReadError> {
        self.check_follower_position(fetch, leader_epoch, last_fetched_epoch)?;

        // The closure runs under the lock on the role, if this broker still leads. It returns the high watermark if
        // that has moved, which wakes the consumers and the Produce requests that wait for it.
        let mut is_in_sync = false;
        self.update_isr_and_high_watermark(|leader| {
            // The role was not locked during the check.
            if leader.epoch() != leader_epoch {
                return None;
            }
            is_in_sync = leader.in_sync().contains(&fetch.node);

            let low_watermark = leader.low_watermark();
            // This records the follower's offsets, and may propose to add it to the ISR.
            let high_watermark = leader.fetched(fetch, now);
            // DeleteRecords waits for the low watermark, which is the followers' lowest log start offset. So its change
            // is reported as a moved high watermark, to wake the waiters.
            high_watermark.or_else(|| (leader.low_watermark() != low_watermark).then(|| leader.high_watermark()))
        });
        Ok(is_in_sync)
    }

    /// A fetch offset counts only if it is from a replica in this leader epoch, whose log is a prefix of this one.
    fn check_follower_position(
        &self,
        fetch: &FollowerFetch,
        leader_epoch: LeaderEpoch,
        last_fetched_epoch: LeaderEpoch,
    ) -> Result<(), ReadError> {
        let is_replica =
            self.role.lock().leader_in(leader_epoch)?.followers().iter().any(|follower| follower.node == fetch.node);
        // `leader_in` accepts a fetch without an epoch, but its offset cannot count as an acknowledgement.
        if leader_epoch == NO_EPOCH {
            return Err(ErrorCode::NotLeaderOrFollower.into());
        }
        // The follower's metadata may be ahead of this broker's.
        if !is_replica {
            return Err(ErrorCode::UnknownLeaderEpoch.into());
        }

        self.check_divergence(fetch.offset, last_fetched_epoch)?;
        if !(self.log_start()..=self.log_end()).contains(&fetch.offset) {
            return Err(ErrorCode::OffsetOutOfRange.into());
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Waker};

    use super::*;

    #[test]
    fn slot_is_marked_once_in_each_round_and_taken_marks_wake_no_fetch() {
        let mut context = Context::from_waker(Waker::noop());
        let session = Arc::new(ChangedSlots::default());
        let mut subscribers = [7, 3].map(|slot| Subscriber { session: session.clone(), slot, marked_in_round: None });

        for _ in 0..2 {
            assert!(pin!(session.marked()).poll(&mut context).is_pending());
            for index in [0, 1, 0, 1] {
                subscribers[index].mark();
            }
            assert!(pin!(session.marked()).poll(&mut context).is_ready());

            let mut slots = Vec::new();
            session.take(&mut slots);
            assert_eq!(slots, [3, 7]);
        }
    }
}
