//! The leader's state of a partition: the progress of each follower, and the high watermark.

use std::ops::Range;
use std::time::Duration;

use types::{LeaderEpoch, NO_OFFSET, NodeId, Offset};

use crate::isr::{IsrChange, Standing};

/// What the leader knows about another replica.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Follower {
    /// The broker that holds the replica.
    pub node: NodeId,
    /// The follower has every record before this offset; -1 before its first fetch.
    pub log_end: Offset,
    /// The follower's log start offset; -1 before its first fetch.
    pub log_start: Offset,
    /// The last time at which the follower had all records of the leader.
    pub caught_up: Duration,
    /// The broker epoch of its last fetch (KIP-903).
    pub broker_epoch: i64,
    /// The connection of its last fetch.
    pub(crate) connection: Option<u64>,
    /// The leader's log end offset and the time at its last fetch.
    pub(crate) last_fetch: Option<(Offset, Duration)>,
    /// Whether it keeps up, lags or has disconnected, as its last fetch, disconnection or lag check has shown. The
    /// leader proposes ISR changes from this.
    pub(crate) standing: Standing,
    /// Whether it is in the ISR of the current registration. This is cached, because each fetch needs it several times.
    pub(crate) is_in_isr: bool,
}

/// A follower's fetch of one partition. The caller has checked its leader epoch and that its log does not diverge.
#[derive(Clone, Copy, Debug)]
pub struct FollowerFetch {
    /// The follower.
    pub node: NodeId,
    /// Its broker epoch; -1 in old versions of the request.
    pub broker_epoch: i64,
    /// Identifies the connection that carried the fetch.
    pub connection: u64,
    /// The broker is registered with this epoch, is not fenced and is not shutting down.
    pub is_eligible: bool,
    /// The fetch offset, which acknowledges all records before it.
    pub offset: Offset,
    /// The follower's log start offset.
    pub log_start: Offset,
}

/// The partition's registration in the metadata log.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct LeaderView {
    /// This broker.
    pub node: NodeId,
    /// The leader epoch.
    pub epoch: LeaderEpoch,
    /// All replicas.
    pub replicas: Vec<NodeId>,
    /// How many of them do not count toward the replication factor, because a reassignment is still adding them.
    ///
    /// It must be 0 while the controller takes a replica outside the ISR to have all committed records. The controller
    /// counts all replicas, so it would keep that replica eligible although this leader commits without it.
    pub uncounted_replicas: usize,
    /// The ISR.
    pub in_sync: Vec<NodeId>,
    /// Increases with every change of the registration.
    pub partition_epoch: i32,
    /// The leader was elected uncleanly and has not reported its recovery yet (KIP-704).
    pub is_recovering: bool,
}

/// A partition that this broker leads, in one leader epoch.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Leader {
    pub(crate) view: LeaderView,
    /// The first offset of this leader epoch.
    start: Offset,
    /// The leader's log end offset, without the records that it withholds from its followers.
    pub(crate) local_end: Offset,
    high_watermark: Offset,
    min_in_sync: usize,
    pub(crate) followers: Vec<Follower>,
    /// The ISR change that the controller may or may not have applied.
    pub(crate) pending: Option<IsrChange>,
    /// `pending` has not been handed to the caller yet.
    pub(crate) is_unsent: bool,
}

impl Follower {
    fn new(node: NodeId, now: Duration) -> Follower {
        // A new follower counts as caught up now, so that it has the full lag time for its first fetch.
        Follower {
            node,
            log_end: NO_OFFSET,
            log_start: NO_OFFSET,
            caught_up: now,
            broker_epoch: -1,
            connection: None,
            last_fetch: None,
            standing: Standing::Unknown,
            is_in_isr: false,
        }
    }
}

impl Leader {
    /// Starts a leader epoch with a log that ends at `log_end`.
    pub fn new(view: LeaderView, log_end: Offset, high_watermark: Offset, min_in_sync: usize, now: Duration) -> Leader {
        Leader::withholding(view, log_end..log_end, high_watermark, min_in_sync, now)
    }

    /// Starts a leader epoch with a log that ends with the offsets `withheld`. Until [`Leader::local_end`] passes them,
    /// they are not committed, and a follower that lacks them does not lag.
    /// A diskless topic withholds its records until they are uploaded to the object store.
    pub fn withholding(
        view: LeaderView,
        withheld: Range<Offset>,
        high_watermark: Offset,
        min_in_sync: usize,
        now: Duration,
    ) -> Leader {
        let others = view.replicas.iter().filter(|&&node| node != view.node);
        // The previous leader may have committed withheld records, so the high watermark can start above `local_end`.
        let mut leader = Leader {
            start: withheld.end,
            local_end: withheld.start,
            high_watermark: high_watermark.min(withheld.end),
            min_in_sync,
            followers: others.map(|&node| Follower::new(node, now)).collect(),
            pending: None,
            is_unsent: false,
            view,
        };
        leader.note_isr();
        // The result is not needed, because the caller reads the high watermark of the new leader.
        leader.reconsider();
        leader
    }

    /// Copies the ISR of `view` into the followers' flags. It must be called after each change of `view`.
    fn note_isr(&mut self) {
        for follower in &mut self.followers {
            let is_in_isr = self.view.in_sync.contains(&follower.node);
            // A removed follower must fetch again before it can be proposed for the ISR.
            if follower.is_in_isr && !is_in_isr {
                follower.standing = Standing::Unknown;
            }
            follower.is_in_isr = is_in_isr;
        }
    }

    /// The leader epoch.
    pub fn epoch(&self) -> LeaderEpoch {
        self.view.epoch
    }

    /// The ISR that the controller has committed.
    pub fn in_sync(&self) -> &[NodeId] {
        &self.view.in_sync
    }

    /// The current registration.
    pub fn view(&self) -> &LeaderView {
        &self.view
    }

    /// The other replicas.
    pub fn followers(&self) -> &[Follower] {
        &self.followers
    }

    /// All records before this offset are committed.
    pub fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// The lowest log start offset of the followers that could be elected. While the ISR is too small, that can be any
    /// of them (KIP-966).
    /// Returns `None` if no follower counts.
    pub fn low_watermark(&self) -> Option<Offset> {
        // The high watermark waits for the ISR, for a proposed member, and for a follower that keeps up.
        let counts = |follower: &&Follower| self.holds_high_watermark(follower) || !self.has_enough_in_sync();
        self.followers.iter().filter(counts).map(|follower| follower.log_start).min()
    }

    /// Until the high watermark reaches the start of this epoch, it may be lower than the previous leader's. The leader
    /// must not report the latest offset before then (KIP-207).
    pub fn knows_high_watermark(&self) -> bool {
        self.high_watermark >= self.start
    }

    /// Is the ISR large enough for `acks=all`?
    #[inline]
    pub fn has_enough_in_sync(&self) -> bool {
        self.view.in_sync.len() >= self.required_in_sync()
    }

    /// `min.insync.replicas`, capped at the replication factor.
    #[inline]
    pub fn required_in_sync(&self) -> usize {
        // A reassignment must not raise the minimum, or a partition with one replica would reject writes until it ends.
        self.min_in_sync.min(self.view.replicas.len() - self.view.uncounted_replicas)
    }

    /// The minimum as the controller applies it, which counts the replicas that a reassignment adds.
    pub fn controller_min_in_sync(&self) -> usize {
        self.min_in_sync.min(self.view.replicas.len())
    }

    /// The followers in the ISR that have all records, had them within `timeout`, or have fetched within it.
    pub fn responsive_followers(&self, timeout: Duration, now: Duration) -> usize {
        let is_responsive = |follower: &&Follower| {
            let last_heard =
                follower.last_fetch.map_or(follower.caught_up, |(_, fetched_at)| fetched_at.max(follower.caught_up));
            follower.log_end >= self.local_end || now.saturating_sub(last_heard) < timeout
        };
        self.followers.iter().filter(|follower| follower.is_in_isr).filter(is_responsive).count()
    }

    /// The first offset of this leader epoch.
    pub fn start(&self) -> Offset {
        self.start
    }

    /// Applies a new `min.insync.replicas`. Returns the high watermark if it moved.
    pub fn set_min_in_sync(&mut self, min_in_sync: usize) -> Option<Offset> {
        self.min_in_sync = min_in_sync;
        self.reconsider()
    }

    /// Applies a registration of the same leader epoch. Returns the high watermark if it moved.
    pub fn update(&mut self, view: LeaderView, now: Duration) -> Option<Offset> {
        // An AlterPartition response can be ahead of the metadata log.
        if view.partition_epoch < self.view.partition_epoch {
            return None;
        }
        // Such a response does not say whether it has ended a reassignment, or left a replica eligible. So the metadata
        // log's registration of the same partition epoch may still correct `uncounted_replicas`.
        if view.partition_epoch == self.view.partition_epoch {
            let is_corrected =
                view.uncounted_replicas != self.view.uncounted_replicas && view.replicas == self.view.replicas;
            if !is_corrected {
                return None;
            }
            self.view.uncounted_replicas = view.uncounted_replicas;
            return self.reconsider();
        }

        self.followers.retain(|follower| view.replicas.contains(&follower.node));
        for &node in view.replicas.iter().filter(|&&node| node != view.node) {
            if !self.followers.iter().any(|follower| follower.node == node) {
                self.followers.push(Follower::new(node, now));
            }
        }

        // The controller has applied the pending change by now, or will reject it for its partition epoch.
        self.view = view;
        self.note_isr();
        self.end_pending();
        self.reconsider()
    }

    /// The leader's log now ends at `offset`. Returns the high watermark if it moved.
    /// `now` is a closure, so that the clock is read only if a follower needs it.
    pub fn local_end(&mut self, offset: Offset, now: impl FnOnce() -> Duration) -> Option<Offset> {
        let previous = self.local_end;
        if offset <= previous {
            return None;
        }

        // A follower does not name an idle partition in its fetches. It was caught up until this append.
        if self.followers.iter().any(|follower| follower.log_end >= previous) {
            let now = now();
            for follower in self.followers.iter_mut().filter(|follower| follower.log_end >= previous) {
                follower.caught_up = now;
            }
        }

        self.local_end = offset;
        self.advance()
    }

    /// Records a follower's fetch. Returns the high watermark if it moved. A broker without a replica is ignored.
    pub fn fetched(&mut self, fetch: &FollowerFetch, now: Duration) -> Option<Offset> {
        let local_end = self.local_end;
        let follower = self.followers.iter_mut().find(|follower| follower.node == fetch.node)?;
        // The fetch comes from an earlier process of that broker, whose log may be gone.
        if fetch.broker_epoch != -1 && fetch.broker_epoch < follower.broker_epoch {
            return None;
        }

        // Under load a follower never reaches the log end. It keeps up if it has what the leader had at its last fetch.
        let previous_fetch = follower.last_fetch.replace((local_end, now));
        let caught_up_at = match previous_fetch {
            _ if fetch.offset >= local_end => Some(now),
            Some((leader_end, fetched_at)) if fetch.offset >= leader_end => Some(fetched_at),
            _ => None,
        };
        if let Some(instant) = caught_up_at {
            follower.caught_up = follower.caught_up.max(instant);
        }

        follower.broker_epoch = fetch.broker_epoch;
        follower.connection = Some(fetch.connection);
        follower.log_end = fetch.offset;
        follower.log_start = fetch.log_start;
        // `Unknown` keeps a follower from being proposed for the ISR. `Fetching` means that it is still behind what the
        // leader had at its previous fetch.
        follower.standing = match caught_up_at {
            _ if !fetch.is_eligible => Standing::Unknown,
            Some(_) => Standing::KeepingUp,
            None => Standing::Fetching,
        };
        self.reconsider()
    }

    /// Proposes an ISR change if one is due, and moves the high watermark.
    /// Returns the high watermark if it moved.
    pub(crate) fn reconsider(&mut self) -> Option<Offset> {
        self.propose();
        self.advance()
    }

    /// Moves the high watermark to the lowest log end offset that it waits for. Returns it if it moved.
    fn advance(&mut self) -> Option<Offset> {
        // A new leader can withhold records that its predecessor has committed, so `local_end` alone is no bound.
        debug_assert!(self.high_watermark <= self.local_end.max(self.start), "high watermark above the log end");
        debug_assert!(
            self.followers.iter().all(|follower| follower.node != self.view.node),
            "the leader follows itself"
        );

        // Below `min.insync.replicas` nothing is committed, so the replicas that have left the ISR since still have all
        // committed records (KIP-966).
        if !self.has_enough_in_sync() {
            return None;
        }

        // These are the ISR, a proposed member, and the followers that keep up outside the ISR.
        let awaited = self.followers.iter().filter(|follower| self.holds_high_watermark(follower));
        let committed = awaited.map(|follower| follower.log_end).fold(self.local_end, Offset::min);
        if committed <= self.high_watermark {
            return None;
        }
        self.high_watermark = committed;
        Some(committed)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn view(in_sync: &[NodeId], partition_epoch: i32) -> LeaderView {
        let in_sync = in_sync.to_vec();
        LeaderView {
            node: 1,
            epoch: 4,
            replicas: vec![1, 2, 3],
            uncounted_replicas: 0,
            in_sync,
            partition_epoch,
            is_recovering: false,
        }
    }

    pub(crate) fn fetch(node: NodeId, offset: Offset) -> FollowerFetch {
        FollowerFetch { node, broker_epoch: 7, connection: node as u64, is_eligible: true, offset, log_start: 0 }
    }

    pub(crate) fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn sole_replica_commits_its_own_log() {
        let alone = LeaderView { replicas: vec![1], ..view(&[1], 0) };
        let mut leader = Leader::new(alone, 5, 0, 2, at(0));
        assert_eq!(leader.high_watermark(), 5);
        assert!(leader.has_enough_in_sync());
        assert_eq!(leader.local_end(9, || at(1)), Some(9));
    }

    #[test]
    fn high_watermark_is_the_lowest_end_in_the_isr_and_never_decreases() {
        let mut leader = Leader::new(view(&[1, 2, 3], 0), 10, 2, 1, at(0));
        assert!(!leader.knows_high_watermark());
        assert_eq!(leader.fetched(&fetch(2, 10), at(1)), None);
        assert_eq!(leader.fetched(&fetch(3, 6), at(1)), Some(6));
        assert_eq!(leader.fetched(&fetch(3, 4), at(1)), None);
        assert_eq!(leader.high_watermark(), 6);
        assert_eq!(leader.fetched(&fetch(3, 10), at(1)), Some(10));
        assert!(leader.knows_high_watermark());
    }

    #[test]
    fn high_watermark_stands_still_below_min_isr() {
        let mut leader = Leader::new(view(&[1], 0), 0, 0, 2, at(0));
        assert_eq!(leader.local_end(5, || at(1)), None);
        assert_eq!(leader.set_min_in_sync(1), Some(5));
    }

    #[test]
    fn fetch_of_an_earlier_broker_epoch_does_not_count() {
        let mut leader = Leader::new(view(&[1, 2], 0), 10, 0, 1, at(0));
        assert_eq!(leader.fetched(&fetch(2, 3), at(1)), Some(3));
        assert_eq!(leader.fetched(&FollowerFetch { broker_epoch: 6, ..fetch(2, 10) }, at(2)), None);
    }

    #[test]
    fn older_registration_does_not_replace_a_newer_one() {
        let mut leader = Leader::new(view(&[1, 2, 3], 5), 10, 0, 1, at(0));
        assert_eq!(leader.update(view(&[1], 4), at(1)), None);
        assert_eq!(leader.in_sync(), [1, 2, 3]);
        assert_eq!(leader.update(view(&[1], 6), at(1)), Some(10));
    }
}
