//! The leader's side of replication: a follower's fetch acknowledges records, and an append wakes the parked fetches.
//!
//! A fetch session subscribes to its partitions once. An append marks its partition in each session, so that the work
//! of a fetch follows the partitions that changed.

use std::collections::BTreeSet;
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

/// The slots of one fetch session whose partitions have changed.
#[derive(Debug, Default)]
pub struct ChangedSlots {
    slots: Mutex<BTreeSet<u64>>,
    notify: Notify,
    last_fetch: Mutex<Option<LastFetch>>,
}

impl ChangedSlots {
    /// Notes a fetch for the leader's lease. It may have waited in a socket for any time, so it only shows that the
    /// follower still followed after its previous fetch.
    pub fn note_fetch(&self, follower: NodeId, max_wait: Duration, now: Duration) {
        let mut last = self.last_fetch.lock();
        let counts_until = last.map_or(Duration::ZERO, |previous| previous.at + 2 * max_wait + LEASE_GRACE);
        *last = Some(LastFetch { follower, at: now, counts_until });
    }

    pub fn take(&self) -> BTreeSet<u64> {
        std::mem::take(&mut self.slots.lock())
    }

    /// Returns when a slot has been marked since the last return.
    pub async fn marked(&self) {
        self.notify.notified().await;
    }
}

/// The fetch sessions that include a partition.
#[derive(Debug, Default)]
pub(super) struct Subscribers {
    /// Lets an append without followers skip the lock.
    has_any: AtomicBool,
    /// Consumers may read from the followers, which therefore need each new high watermark at once.
    wants_high_watermark: AtomicBool,
    sessions: Mutex<Vec<(Arc<ChangedSlots>, u64)>>,
}

impl Subscribers {
    /// Is the partition in a session in which this follower has fetched recently?
    pub(super) fn is_fetched_by(&self, follower: NodeId, now: Duration) -> bool {
        let counts = |fetch: LastFetch| fetch.follower == follower && now < fetch.counts_until;
        self.sessions.lock().iter().any(|(session, _)| session.last_fetch.lock().is_some_and(counts))
    }

    pub(super) fn mark_high_watermark(&self) {
        if self.wants_high_watermark.load(Ordering::Relaxed) {
            self.mark();
        }
    }

    pub(super) fn mark(&self) {
        if !self.has_any.load(Ordering::SeqCst) {
            return;
        }
        for (session, slot) in &*self.sessions.lock() {
            let mut slots = session.slots.lock();
            let is_first = slots.insert(*slot) && slots.len() == 1;
            drop(slots);
            if is_first {
                session.notify.notify_one();
            }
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
        sessions.retain(|(session, slot)| !(Arc::ptr_eq(session, &self.session) && *slot == self.slot));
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
        self.replica_fetches.wants_high_watermark.store(wants_high_watermark, Ordering::Relaxed);
        let mut sessions = self.replica_fetches.sessions.lock();
        sessions.push((session.clone(), slot));
        self.replica_fetches.has_any.store(true, Ordering::SeqCst);
        drop(sessions);
        Subscription { partition: self, session: session.clone(), slot }
    }

    /// Checks a follower's position and counts it towards the high watermark and the ISR. Returns whether the follower
    /// is in the ISR.
    pub fn follower_fetched(
        self: &Arc<Partition>,
        fetch: &FollowerFetch,
        leader_epoch: LeaderEpoch,
        last_fetched_epoch: LeaderEpoch,
    ) -> Result<bool, ReadError> {
        let is_replica = self.role.lock().leader_in(leader_epoch)?.followers().iter().any(|it| it.node == fetch.node);
        match leader_epoch {
            NO_EPOCH => return Err(ErrorCode::NotLeaderOrFollower.into()),
            // The follower's metadata may be ahead of this broker's.
            _ if !is_replica => return Err(ErrorCode::UnknownLeaderEpoch.into()),
            _ => self.check_divergence(fetch.offset, last_fetched_epoch)?,
        }
        if !(self.log_start()..=self.log_end()).contains(&fetch.offset) {
            return Err(ErrorCode::OffsetOutOfRange.into());
        }
        let (now, mut is_in_sync) = (self.context.clock.monotonic(), false);
        self.change_leader(|leader| {
            if leader.epoch() != leader_epoch {
                return None;
            }
            is_in_sync = leader.in_sync().contains(&fetch.node);
            let low_watermark = leader.low_watermark();
            let committed = leader.fetched(fetch, now);
            // DeleteRecords waits for the low watermark, so its change wakes the waiters too.
            committed.or((leader.low_watermark() != low_watermark).then(|| leader.high_watermark()))
        });
        Ok(is_in_sync)
    }
}
