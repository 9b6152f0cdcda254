//! ISR management: when the leader asks the controller to remove a follower from the ISR or to add one (KIP-497).
//!
//! At most one change is pending. Until its result is known, the high watermark waits for the members of both the old
//! and the proposed ISR (the maximal ISR), because the controller can elect any of them.

use std::fmt;
use std::time::Duration;

use types::{LeaderEpoch, NodeId, Offset};

use crate::leader::{Follower, Leader, LeaderView};

/// What the last event says about a follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Standing {
    /// It has not fetched since it left the ISR, or its broker may not join an ISR.
    Unknown,
    /// It fetches, and is behind.
    Fetching,
    /// It has all that the leader had at its previous fetch.
    KeepingUp,
    /// It has not caught up within `replica.lag.time.max.ms`.
    Lagging,
    /// It closed its fetch connection and did not return.
    Disconnected,
    /// It took the partition out of its fetches while it was behind, and did not return.
    Withdrawn,
}

/// A change of the ISR that the leader proposes with AlterPartition.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct IsrChange {
    /// The leader epoch.
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch that the change is based on.
    pub partition_epoch: i32,
    /// The proposed members with their broker epochs; -1 where the leader does not know one.
    pub isr: Vec<(NodeId, i64)>,
    /// Why the leader proposes it.
    pub reason: IsrReason,
}

/// Why the leader proposes an ISR change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum IsrReason {
    /// This follower has reached the high watermark.
    CaughtUp(NodeId),
    /// This follower has not caught up within `replica.lag.time.max.ms`.
    Lagging(NodeId),
    /// This follower closed its fetch connection.
    Disconnected(NodeId),
    /// This follower stopped fetching the partition, for example because its disk is full.
    Withdrawn(NodeId),
    /// The members stay; the leader reports that it has recovered from an unclean election (KIP-704).
    Recovered,
}

impl fmt::Display for IsrReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            IsrReason::CaughtUp(node) => write!(f, "follower {node} caught up"),
            IsrReason::Lagging(node) => write!(f, "follower {node} exceeded replica.lag.time.max.ms"),
            IsrReason::Disconnected(node) => write!(f, "follower {node} closed its fetch connection"),
            IsrReason::Withdrawn(node) => write!(f, "follower {node} stopped fetching the partition"),
            IsrReason::Recovered => f.write_str("the leader recovered from an unclean election"),
        }
    }
}

impl Leader {
    /// The change whose result is not known yet.
    pub fn pending_change(&self) -> Option<&IsrChange> {
        self.pending.as_ref()
    }

    /// Returns true once for each new pending change. The caller must then send it to the controller.
    pub fn take_unsent(&mut self) -> bool {
        std::mem::take(&mut self.is_unsent)
    }

    /// Looks for followers that lag for longer than `max_lag`. Returns the high watermark if it moved.
    /// `max_lag` is `replica.lag.time.max.ms`. A follower that has all records never lags, however long it is silent.
    pub fn check_lag(&mut self, max_lag: Duration, now: Duration) -> Option<Offset> {
        for follower in &mut self.followers {
            if follower.log_end < self.local_end && now.saturating_sub(follower.caught_up) > max_lag {
                follower.standing = Standing::Lagging;
            } else if follower.standing == Standing::KeepingUp {
                // The high watermark waits for a follower that keeps up, even outside the ISR. One that stops while it
                // joins must not hold it for long, so only its next fetch restores the standing.
                follower.standing = Standing::Fetching;
            }
        }
        // `reconsider` proposes an ISR change if one is due, and then advances the high watermark.
        self.reconsider()
    }

    /// A follower closed this connection. That counts only if the follower has not fetched on another one since.
    /// Returns the high watermark if it moved.
    pub fn disconnected(&mut self, node: NodeId, connection: u64) -> Option<Offset> {
        let follower = self
            .followers
            .iter_mut()
            .find(|follower| follower.node == node && follower.connection == Some(connection))?;
        follower.standing = Standing::Disconnected;
        self.reconsider()
    }

    /// A follower took the partition out of its fetch session at `since`. That counts only if it lacks records and has
    /// not fetched again. Returns the high watermark if it moved.
    pub fn withdrew(&mut self, node: NodeId, since: Duration) -> Option<Offset> {
        let local_end = self.local_end;
        let follower =
            self.followers.iter_mut().find(|follower| follower.node == node && follower.log_end < local_end)?;
        // `last_fetch` has the leader's log end offset and the time at the follower's last fetch.
        let (_, fetched_at) = follower.last_fetch?;
        if fetched_at > since {
            return None;
        }

        follower.standing = Standing::Withdrawn;
        self.reconsider()
    }

    /// Does the high watermark wait for this follower? Such a follower must not be throttled.
    pub fn awaits(&self, node: NodeId) -> bool {
        self.followers.iter().any(|follower| follower.node == node && self.holds_high_watermark(follower))
    }

    /// Can [`Leader::check_lag`] find anything before the next append, fetch or registration?
    pub fn needs_lag_check(&self) -> bool {
        let is_joining = |follower: &Follower| follower.standing == Standing::KeepingUp && !follower.is_in_isr;
        self.followers.iter().any(|follower| follower.log_end < self.local_end || is_joining(follower))
    }

    /// The controller committed this change under a new partition epoch. Returns the high watermark if it moved.
    pub fn change_accepted(&mut self, change: &IsrChange, partition_epoch: i32, now: Duration) -> Option<Offset> {
        // A newer registration from the metadata log may already have ended the pending change.
        if self.pending.as_ref() != Some(change) {
            return None;
        }
        let in_sync: Vec<NodeId> = change.isr.iter().map(|&(node, _)| node).collect();
        // The leader leaves replicas that a reassignment adds (`uncounted_replicas`) out of its minimum ISR only while
        // no replica outside the ISR is eligible as leader. The response does not say whether the controller keeps a
        // removed replica eligible, so assume that it does.
        let has_shrunk = self.view.in_sync.iter().any(|node| !in_sync.contains(node));
        let uncounted_replicas = if has_shrunk { 0 } else { self.view.uncounted_replicas };
        let view =
            LeaderView { in_sync, uncounted_replicas, partition_epoch, is_recovering: false, ..self.view.clone() };
        self.update(view, now)
    }

    /// The controller rejected this change, and certainly has not applied it. Returns the high watermark if it moved.
    pub fn change_rejected(&mut self, change: &IsrChange) -> Option<Offset> {
        if self.pending.as_ref() != Some(change) {
            return None;
        }
        self.end_pending();
        self.reconsider()
    }

    /// Drops the pending change. A follower that it has failed to add is proposed again only after its next fetch, which
    /// shows whether its broker may still join.
    pub(crate) fn end_pending(&mut self) {
        if let Some(IsrChange { reason: IsrReason::CaughtUp(node), .. }) = self.pending.take() {
            for follower in self.followers.iter_mut().filter(|follower| follower.node == node && !follower.is_in_isr) {
                follower.standing = Standing::Unknown;
            }
        }
    }

    /// Must the high watermark wait for this follower? It also waits for a follower that keeps up outside the ISR,
    /// which under load could otherwise never reach it.
    #[inline]
    pub(crate) fn holds_high_watermark(&self, follower: &Follower) -> bool {
        let is_proposed = || self.pending.iter().flat_map(|change| &change.isr).any(|&(node, _)| node == follower.node);
        // A canary is a deliberate bug that only tests turn on.
        if types::canary::planted("proposed-follower-not-awaited") {
            return follower.is_in_isr;
        }
        follower.is_in_isr || follower.standing == Standing::KeepingUp || is_proposed()
    }

    /// Makes the next due change pending, unless one is pending already.
    pub(crate) fn propose(&mut self) {
        if self.pending.is_none()
            && let Some(reason) = self.due_change()
        {
            self.propose_for(reason);
        }
    }

    #[cold]
    fn propose_for(&mut self, reason: IsrReason) {
        let mut members = self.view.in_sync.clone();
        match reason {
            IsrReason::CaughtUp(node) => members.push(node),
            IsrReason::Lagging(node) | IsrReason::Disconnected(node) | IsrReason::Withdrawn(node) => {
                members.retain(|&member| member != node);
            }
            IsrReason::Recovered => {}
        }

        // The controller uses the broker epochs to reject a follower that has restarted since its fetch (KIP-903). The
        // leader has no entry for itself, and -1 is not checked.
        let epoch_of = |node| {
            self.followers.iter().find(|follower| follower.node == node).map_or(-1, |follower| follower.broker_epoch)
        };
        let isr = members.into_iter().map(|node| (node, epoch_of(node))).collect();
        self.pending =
            Some(IsrChange { leader_epoch: self.view.epoch, partition_epoch: self.view.partition_epoch, isr, reason });
        self.is_unsent = true;
    }

    /// The reason for the next ISR change, if one is due. Each change adds or removes a single follower.
    fn due_change(&self) -> Option<IsrReason> {
        // `view` is the partition's state as the controller has committed it. After an unclean election, the controller
        // allows no further member until the leader has reported its recovery.
        if self.view.is_recovering {
            return Some(IsrReason::Recovered);
        }

        // A closed connection or a withdrawn partition is only a hint, so it never takes the ISR below
        // `min.insync.replicas`. The controller's minimum is used, which counts the replicas that a reassignment adds.
        let can_spare_one = self.view.in_sync.len() > self.controller_min_in_sync();
        // `start` is the first offset of this leader epoch. Earlier leaders may have committed any record before it,
        // even above this leader's high watermark, so a new member needs those too.
        let committed = self.high_watermark().max(self.start());
        self.followers.iter().find_map(|follower| match (follower.is_in_isr, follower.standing) {
            (true, Standing::Lagging) => Some(IsrReason::Lagging(follower.node)),
            (true, Standing::Disconnected) if can_spare_one => Some(IsrReason::Disconnected(follower.node)),
            (true, Standing::Withdrawn) if can_spare_one => Some(IsrReason::Withdrawn(follower.node)),
            // The canary is a deliberate bug that only tests turn on.
            (false, Standing::Fetching | Standing::KeepingUp)
                if follower.log_end >= committed || types::canary::planted("follower-joins-isr-early") =>
            {
                Some(IsrReason::CaughtUp(follower.node))
            }
            _ => None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::FollowerFetch;
    use crate::leader::tests::{at, fetch, view};

    const MAX_LAG: Duration = Duration::from_secs(30);

    fn reason(leader: &Leader) -> Option<IsrReason> {
        leader.pending_change().map(|change| change.reason)
    }

    fn accept(leader: &mut Leader) -> Option<Offset> {
        let change = leader.pending_change().unwrap().clone();
        leader.change_accepted(&change, change.partition_epoch + 1, at(0))
    }

    #[test]
    fn lagging_follower_holds_the_high_watermark_until_the_controller_removes_it() {
        let mut leader = Leader::new(view(&[1, 2, 3], 0), 10, 0, 2, at(0));
        leader.fetched(&fetch(2, 10), at(1));
        assert_eq!(leader.check_lag(MAX_LAG, at(30)), None);
        assert!(!leader.take_unsent());
        assert_eq!(leader.check_lag(MAX_LAG, at(31)), None);
        assert_eq!(reason(&leader), Some(IsrReason::Lagging(3)));
        assert!(leader.take_unsent() && !leader.take_unsent());
        assert_eq!(accept(&mut leader), Some(10));
        assert_eq!((leader.in_sync(), reason(&leader)), (&[1, 2][..], None));
    }

    #[test]
    fn added_replicas_raise_the_minimum_only_when_one_has_left_the_isr() {
        let moving = |in_sync| LeaderView { uncounted_replicas: 2, ..view(in_sync, 0) };
        assert_eq!(Leader::new(moving(&[1]), 10, 0, 2, at(0)).high_watermark(), 10);

        // The controller keeps replica 2 eligible, so nothing may be committed without it.
        let mut leader = Leader::new(moving(&[1, 2]), 10, 0, 2, at(0));
        leader.check_lag(MAX_LAG, at(31));
        assert_eq!(accept(&mut leader), None);
        assert!(leader.in_sync() == [1] && !leader.has_enough_in_sync());
    }

    #[test]
    fn registration_corrects_the_uncounted_replicas_after_a_response() {
        let mut leader = Leader::new(LeaderView { uncounted_replicas: 1, ..view(&[1, 2], 0) }, 10, 10, 3, at(0));
        leader.fetched(&fetch(3, 10), at(1));
        accept(&mut leader);
        assert_eq!((leader.in_sync().len(), leader.required_in_sync()), (3, 2));

        leader.update(view(&[1, 2, 3], 1), at(2));
        assert_eq!(leader.required_in_sync(), 3);
    }

    #[test]
    fn follower_of_an_idle_partition_does_not_lag() {
        let mut leader = Leader::new(view(&[1, 2], 0), 10, 0, 1, at(0));
        leader.fetched(&fetch(2, 10), at(1));
        leader.check_lag(MAX_LAG, at(1_000));
        leader.local_end(11, || at(1_001));
        leader.check_lag(MAX_LAG, at(1_002));
        assert_eq!(reason(&leader), None);
    }

    #[test]
    fn follower_that_keeps_up_under_load_stays_in_the_isr() {
        let mut leader = Leader::new(view(&[1, 2], 0), 0, 0, 1, at(0));
        for second in 1..100 {
            leader.local_end(second * 10, || at(second as u64));
            leader.fetched(&fetch(2, (second - 1) * 10), at(second as u64));
            leader.check_lag(MAX_LAG, at(second as u64));
        }
        assert_eq!(reason(&leader), None);
    }

    #[test]
    fn follower_joins_under_load_and_is_awaited_while_the_change_is_pending() {
        let mut leader = Leader::new(view(&[1], 0), 10, 10, 1, at(0));
        leader.fetched(&fetch(2, 0), at(1));
        assert_eq!(leader.local_end(20, || at(1)), Some(20));
        leader.fetched(&fetch(2, 10), at(2));
        assert_eq!((leader.local_end(30, || at(2)), reason(&leader)), (None, None));
        leader.fetched(&fetch(2, 20), at(3));
        assert_eq!(leader.pending_change().unwrap().isr, [(1, -1), (2, 7)]);
        assert_eq!(leader.check_lag(MAX_LAG, at(4)), None);
        let change = leader.pending_change().unwrap().clone();
        assert_eq!(leader.change_rejected(&change), Some(30));
        assert_eq!(reason(&leader), None);
    }

    #[test]
    fn follower_joins_only_with_the_records_of_earlier_epochs_and_an_active_broker() {
        let mut leader = Leader::new(view(&[1, 2], 0), 10, 4, 1, at(0));
        leader.fetched(&fetch(3, 8), at(1));
        leader.fetched(&FollowerFetch { is_eligible: false, ..fetch(3, 10) }, at(2));
        assert_eq!(reason(&leader), None);
        leader.fetched(&fetch(3, 10), at(3));
        assert_eq!(reason(&leader), Some(IsrReason::CaughtUp(3)));
    }

    #[test]
    fn closed_connection_shrinks_the_isr_down_to_min_isr_only() {
        let mut leader = Leader::new(view(&[1, 2, 3], 0), 10, 0, 2, at(0));
        leader.fetched(&fetch(2, 10), at(1));
        leader.fetched(&fetch(3, 10), at(1));
        leader.disconnected(2, 99);
        assert_eq!(reason(&leader), None);
        leader.disconnected(2, 2);
        leader.disconnected(3, 3);
        assert_eq!(reason(&leader), Some(IsrReason::Disconnected(2)));
        accept(&mut leader);
        assert_eq!((leader.in_sync(), reason(&leader)), (&[1, 3][..], None));
    }

    #[test]
    fn follower_that_the_controller_removed_is_not_proposed_before_it_fetches() {
        let mut leader = Leader::new(view(&[1, 2], 0), 10, 0, 1, at(0));
        leader.fetched(&fetch(2, 10), at(1));
        leader.update(view(&[1], 1), at(2));
        assert_eq!((leader.local_end(11, || at(2)), reason(&leader)), (Some(11), None));
    }

    #[test]
    fn follower_is_not_proposed_again_if_the_metadata_overtakes_its_rejection() {
        let mut leader = Leader::new(view(&[1], 0), 10, 10, 1, at(0));
        leader.fetched(&fetch(2, 10), at(1));
        assert_eq!((leader.local_end(11, || at(1)), reason(&leader)), (None, Some(IsrReason::CaughtUp(2))));
        assert_eq!((leader.update(view(&[1], 1), at(2)), reason(&leader)), (Some(11), None));
    }

    #[test]
    fn unclean_leader_reports_its_recovery_first() {
        let mut leader = Leader::new(LeaderView { is_recovering: true, ..view(&[1], 0) }, 0, 0, 1, at(0));
        leader.fetched(&fetch(2, 0), at(1));
        assert_eq!(reason(&leader), Some(IsrReason::Recovered));
        accept(&mut leader);
        assert_eq!(reason(&leader), Some(IsrReason::CaughtUp(2)));
    }

    #[test]
    fn follower_that_withdraws_while_behind_leaves_the_isr_unless_it_fetches_again() {
        let mut leader = Leader::new(view(&[1, 2, 3], 0), 10, 0, 2, at(0));
        leader.fetched(&fetch(2, 10), at(1));
        leader.fetched(&fetch(3, 4), at(3));
        leader.withdrew(2, at(2));
        leader.withdrew(3, at(2));
        assert_eq!(leader.pending_change(), None, "follower 2 has all records, and follower 3 has fetched again");
        leader.withdrew(3, at(3));
        assert_eq!(leader.pending_change().map(|it| it.reason), Some(IsrReason::Withdrawn(3)));
    }

    #[test]
    fn idle_partition_needs_no_lag_check() {
        let mut leader = Leader::new(view(&[1, 2, 3], 0), 10, 0, 2, at(0));
        leader.fetched(&fetch(2, 10), at(1));
        assert!(leader.needs_lag_check());
        leader.fetched(&fetch(3, 10), at(1));
        assert!(!leader.needs_lag_check());
        leader.local_end(11, || at(2));
        assert!(leader.needs_lag_check());
    }
}
