//! Grants of the acknowledgement lease (`partition/ack_lease.rs`), as pure state. They travel with the probes.
//!
//! ```text
//!  voter  ── probe: the stamp of the last response ──▶ active controller   a majority of stamps confirms it
//!  broker ◀── response: stamp, metadata offset, duration ── active controller
//! ```
//!
//! Every lease counts from a moment at which its holder sent something. A message that has waited in a socket during a
//! pause or a cut therefore grants nothing.
//!
//! While it holds the lease, a leader may acknowledge records that a possible successor lacks. A *stamp* is the active
//! controller's monotonic time in a response, which a voter echoes to confirm that it still follows. A lease is
//! *offered* with a metadata offset, and starts when its holder has applied that offset, and so knows of every election
//! until then. `PAUSE`, `TIMEOUT` and `LEASE` are numbers of probe intervals.

use std::collections::BTreeMap;
use std::time::Duration;

use metadata::controller::MAX_BROKERS;
use replica_manager::peers::Role;
use types::{LeaderEpoch, NO_OFFSET, NodeId, Offset};
use wire::ProbeResponse;

use super::machine::{LEASE, PAUSE, TIMEOUT, Target, View};

/// A voter that has sent a new controller no stamp after this many ticks takes no part. A controller that is cut off
/// resigns earlier.
const INTRODUCTION_TICKS: u32 = 10 * TIMEOUT;

/// When a voter last followed this controller.
#[derive(Clone, Copy, Debug, Default)]
struct Confirmation {
    /// The time of the response that its probe echoes.
    stamp: Duration,
    /// The arrival of that probe, or the time at which it was due if that is earlier.
    probed: Duration,
}

/// One node's part in the grants.
#[derive(Debug, Default)]
pub(super) struct Grants {
    interval: Duration,
    controller: Option<(NodeId, LeaderEpoch)>,
    is_active: bool,
    is_voter: bool,
    voters: usize,
    /// The ticks since the controller changed.
    ticks: u32,
    last_tick: Duration,
    /// After a pause, this controller needs its voters' confirmations until this moment.
    may_be_replaced_until: Duration,
    /// The voters that echo stamps. Apache Kafka and earlier builds do not.
    confirmations: BTreeMap<NodeId, Confirmation>,
    /// The stamp of the controller's last response.
    stamp: Option<i64>,
    /// A voter that has suspected the controller may have voted for a successor, so it confirms nothing for a while.
    confirms_from: Duration,
    /// The brokers that this controller is about to fence. `true` marks those for which it has decided.
    fencing: BTreeMap<NodeId, bool>,
    /// The end of a lease that starts when this node has applied the metadata offset.
    offered: Option<(Offset, Duration)>,
}

impl Grants {
    pub(super) fn new(interval: Duration) -> Grants {
        Grants { interval, ..Grants::default() }
    }

    /// The length of a lease, 240 ms by default. A stamp is two intervals old when the next one returns, so a lease
    /// must last somewhat longer than that.
    fn duration(&self) -> Duration {
        self.interval * 12 / 5
    }

    /// Advances the grants by one probe interval. `decided` is the last offset in this node's metadata log, and the
    /// published offset is the last one that it has applied. Returns the new end of this node's lease, or `None` if
    /// that has not changed.
    pub(super) fn tick(&mut self, now: Duration, view: &View, decided: Offset) -> Option<Duration> {
        if self.controller != view.controller {
            self.controller = view.controller;
            self.ticks = 0;
            self.confirmations.clear();
            self.confirms_from = Duration::ZERO;
            self.stamp = None;
            self.offered = None;
        }

        if self.was_paused(now) {
            self.may_be_replaced_until = now + self.interval * LEASE;
        }

        self.last_tick = now;
        self.ticks = self.ticks.saturating_add(1);
        self.is_active = view.is_active;
        self.is_voter = view.is_voter;
        self.voters = view.voters;

        // A decided fencing is in the log up to `decided`, so a lease that is offered from now on starts only after it.
        self.fencing.retain(|_, is_decided| !*is_decided);
        self.grant_own(now, decided, view.published_offset).or_else(|| self.take_offer(view.published_offset))
    }

    /// Offers the active controller its own lease, which counts from the stamps that a majority has echoed. Returns the
    /// end of a lease that starts now.
    pub(super) fn grant_own(&mut self, now: Duration, decided: Offset, published: Offset) -> Option<Duration> {
        let until = self.confirmed(now, |confirmation| confirmation.stamp) + self.duration();
        if self.is_active { self.offer(decided, until, published) } else { None }
    }

    /// When a majority of the voters last followed this controller, by the `time` of each confirmation.
    fn confirmed(&self, now: Duration, time: impl Fn(&Confirmation) -> Duration) -> Duration {
        // This controller counts itself, so a majority needs `voters / 2` others. A sole voter needs none.
        let Some(index) = (self.voters / 2).checked_sub(1) else { return now };
        let mut times: Vec<_> = self.confirmations.values().map(time).collect();
        times.sort_unstable_by(|one, other| other.cmp(one));
        // With too few confirmations, zero grants no lease.
        times.get(index).copied().unwrap_or(if self.vouches_alone(now) { now } else { Duration::ZERO })
    }

    /// Whether this controller may grant leases without a majority's confirmation. Without enough voters that take
    /// part, Apache Kafka's timeouts replace the controller. A pause can outlast them, and the writes that have waited
    /// in its sockets must not be acknowledged before it has heard of a successor.
    fn vouches_alone(&self, now: Duration) -> bool {
        self.ticks > INTRODUCTION_TICKS && !self.was_paused(now) && now >= self.may_be_replaced_until
    }

    fn was_paused(&self, now: Duration) -> bool {
        now.saturating_sub(self.last_tick) > self.interval * PAUSE
    }

    /// Offers this node a lease that ends at `until`, and starts when `offset` is published. Returns the end of a lease
    /// that starts now.
    fn offer(&mut self, offset: Offset, until: Duration, published: Offset) -> Option<Duration> {
        // An earlier offer stays, so that a node which is always a little behind still gets a lease.
        if offset <= published || self.offered.is_none() {
            self.offered = Some((offset, until));
        }
        self.take_offer(published)
    }

    fn take_offer(&mut self, published: Offset) -> Option<Duration> {
        self.offered.take_if(|(offset, _)| *offset <= published).map(|(_, until)| until)
    }

    fn is_controller(&self, target: Target) -> bool {
        target.role == Role::Controller
            && self.controller.is_some_and(|(id, epoch)| (id, i64::from(epoch)) == (target.node, target.epoch))
    }

    /// The stamp in a probe. `follows` says that this node's quorum has a leader.
    /// The stamp is -1 if this voter confirms nothing, and `None` if the probe is not from a voter to a controller.
    pub(super) fn probe_stamp(&self, now: Duration, target: Target, follows: bool) -> Option<i64> {
        (self.is_voter && target.role == Role::Controller).then(|| {
            let confirms = follows && self.is_controller(target) && now >= self.confirms_from;
            self.stamp.filter(|_| confirms).unwrap_or(-1)
        })
    }

    /// Handles a probe on the controller listener, and adds the lease to the response. Only the active controller
    /// grants one. `stamp_ms` is the stamp that a voter echoes, and `decided` is the last offset in this node's
    /// metadata log.
    pub(super) fn probed(
        &mut self,
        now: Duration,
        from: NodeId,
        stamp_ms: Option<i64>,
        decided: Offset,
        response: &mut ProbeResponse,
    ) {
        if !self.is_active {
            return;
        }
        match stamp_ms {
            // The limit bounds the memory, because the sender chooses its id.
            Some(ms) if self.confirmations.len() < MAX_BROKERS => {
                let known = self.confirmations.entry(from).or_default();
                // A stamp counts only if it is neither older than the last one nor from the future. -1 confirms
                // nothing.
                let stamp = u64::try_from(ms).ok().map(Duration::from_millis);
                if let Some(stamp) = stamp.filter(|stamp| (known.stamp..=now).contains(stamp)) {
                    // The next probe was due one interval after the stamp. One that arrives later may have waited in a
                    // socket, so it counts from that time.
                    *known = Confirmation { stamp, probed: now.min(stamp + self.interval) };
                }
            }
            // The sender is no voter or takes no part, or the table is full.
            _ => drop(self.confirmations.remove(&from)),
        }

        // A majority has followed this controller at least until it last probed, so no lease may end later than one
        // duration after that. The sender gets what is left of this time.
        let left = (self.confirmed(now, |confirmation| confirmation.probed) + self.duration()).saturating_sub(now);
        response.set_lease_stamp_ms(now.as_millis() as i64);
        response.set_lease_offset(decided);
        // A broker that is being fenced gets no lease, because its partitions are about to get other leaders.
        response.set_lease_duration_ms(if self.fencing.contains_key(&from) { 0 } else { left.as_millis() as i64 });
    }

    /// Handles the response to a probe that was sent at `sent`. Returns the new end of this node's lease.
    pub(super) fn responded(
        &mut self,
        from: Target,
        sent: Duration,
        response: &ProbeResponse,
        published: Offset,
    ) -> Option<Duration> {
        // A response without a metadata offset is from a controller that is no longer active.
        if !self.is_controller(from) || response.metadata_offset == NO_OFFSET {
            return None;
        }
        self.stamp = response.lease_stamp_ms();
        // An earlier build sends none of the lease's fields. It counts as granting the full duration.
        let granted = response.lease_duration_ms().map_or(Duration::MAX, |ms| Duration::from_millis(ms.max(0) as u64));
        let offset = response.lease_offset().unwrap_or(response.metadata_offset);
        // The lease counts from the sending of the probe, and is never longer than this node's own duration.
        self.offer(offset, sent + granted.min(self.duration()), published)
    }

    /// The target takes no part in failure detection. If it is the controller, Apache Kafka's timing applies.
    /// The lease then has no end, which `Duration::MAX` stands for.
    pub(super) fn unsupported(&mut self, target: Target) -> Option<Duration> {
        self.is_controller(target).then_some(Duration::MAX)
    }

    /// Stops this voter's confirmations for one timeout, because it may vote for a successor.
    pub(super) fn suspect_controller(&mut self, now: Duration) {
        self.confirms_from = now + self.interval * TIMEOUT;
    }

    /// The broker gets no lease until the result is in the metadata log.
    pub(super) fn begin_fencing(&mut self, broker: NodeId) {
        self.fencing.insert(broker, false);
    }

    /// The fencing has been decided or has failed. The next tick lets the broker get leases again.
    pub(super) fn end_fencing(&mut self, broker: NodeId) {
        self.fencing.entry(broker).and_modify(|is_decided| *is_decided = true);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONTROLLER: Target = Target { role: Role::Controller, node: 0, epoch: 1 };

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    /// The active controller, a voter and a broker that is no voter.
    fn nodes() -> [Grants; 3] {
        [0, 1, 2].map(|id| {
            let mut grants = Grants::new(ms(100));
            let view =
                View { controller: Some((0, 1)), is_active: id == 0, is_voter: id < 2, voters: 3, ..View::default() };
            grants.tick(ms(0), &view, 0);
            grants
        })
    }

    /// Returns the end of the prober's lease.
    fn probe(nodes: &mut [Grants; 3], id: usize, sent: u64, arrived: u64) -> Option<Duration> {
        let stamp = nodes[id].probe_stamp(ms(sent), CONTROLLER, true);
        let mut response = ProbeResponse { metadata_offset: 0, ..Default::default() };
        nodes[0].probed(ms(arrived), id as NodeId, stamp, 0, &mut response);
        nodes[id].responded(CONTROLLER, ms(sent), &response, 0)
    }

    #[test]
    fn controller_grants_no_lease_beyond_its_last_confirmation() {
        let mut nodes = nodes();
        probe(&mut nodes, 1, 1_000, 1_000);
        assert_eq!(probe(&mut nodes, 1, 1_100, 1_100), Some(ms(1_340)));
        assert_eq!(nodes[0].grant_own(ms(1_100), 0, 0), Some(ms(1_240)));
        assert_eq!(probe(&mut nodes, 2, 1_200, 1_200), Some(ms(1_340)));
        // The voter's probe has waited in a socket while the controller was paused.
        probe(&mut nodes, 1, 1_200, 3_000);
        assert_eq!(nodes[0].grant_own(ms(3_000), 0, 0), Some(ms(1_340)));
        assert_eq!(probe(&mut nodes, 2, 3_000, 3_000), Some(ms(3_000)));
        nodes[1].suspect_controller(ms(2_900));
        probe(&mut nodes, 1, 3_100, 3_100);
        assert_eq!(nodes[0].grant_own(ms(3_100), 0, 0), Some(ms(1_340)));
    }

    #[test]
    fn broker_that_is_being_fenced_gets_no_lease() {
        let mut nodes = nodes();
        probe(&mut nodes, 1, 900, 900);
        probe(&mut nodes, 1, 1_000, 1_000);
        assert_eq!(probe(&mut nodes, 2, 1_000, 1_000), Some(ms(1_240)));
        nodes[0].begin_fencing(2);
        assert_eq!(probe(&mut nodes, 2, 1_010, 1_010), Some(ms(1_010)));
    }

    #[test]
    fn controller_among_voters_that_take_no_part_vouches_alone() {
        let mut grants = Grants::new(ms(100));
        let view = View { controller: Some((0, 1)), is_active: true, voters: 3, ..View::default() };
        let ends: Vec<_> = (10..=100).map(|tick| grants.tick(ms(tick * 100), &view, 0)).collect();
        assert_eq!([ends[0], ends[90]], [Some(ms(240)), Some(ms(10_240))]);
    }

    #[test]
    fn controller_that_wakes_from_a_pause_does_not_vouch_alone_at_once() {
        let mut grants = Grants::new(ms(100));
        let view = View { controller: Some((0, 1)), is_active: true, voters: 5, ..View::default() };
        for tick in 0..=100 {
            grants.tick(ms(tick * 100), &view, 0);
        }
        assert_eq!(grants.grant_own(ms(10_000), 0, 0), Some(ms(10_240)));

        // A probe can arrive before the first tick.
        let mut response = ProbeResponse::default();
        grants.probed(ms(13_000), 1, None, 0, &mut response);
        assert_eq!(response.lease_duration_ms(), Some(0));
        assert_eq!(grants.grant_own(ms(13_000), 0, 0), Some(ms(240)));

        for tick in 130..146 {
            assert_eq!(grants.tick(ms(tick * 100), &view, 0), Some(ms(240)), "tick {tick}");
        }
        assert_eq!(grants.tick(ms(14_600), &view, 0), Some(ms(14_840)));
    }

    #[test]
    fn controller_of_an_earlier_build_grants_a_lease_once_its_offset_is_applied() {
        let ([_, _, mut broker], response) = (nodes(), ProbeResponse { metadata_offset: 7, ..Default::default() });
        assert_eq!(broker.responded(CONTROLLER, ms(1_000), &response, 6), None);
        assert_eq!(broker.take_offer(7), Some(ms(1_240)));
    }
}
