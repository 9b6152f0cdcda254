//! What the metadata says about this replica apart from its role: ISR membership, reassignment and throttles. Fetches
//! read these flags instead of looking the partition up in the image.

use std::sync::atomic::{AtomicBool, AtomicI32, Ordering};

use metadata::image::PartitionRegistration;
use parking_lot::Mutex;
use types::{LeaderEpoch, NodeId};

use super::Partition;
use crate::quotas::Credit;

/// The flags of one replica.
#[derive(Debug, Default)]
pub(super) struct Placement {
    is_in_isr: AtomicBool,
    has_adding_replicas: AtomicBool,
    has_eligible_replicas: AtomicBool,
    becomes_only_replica: AtomicBool,
    allows_unclean_election: AtomicBool,
    is_throttled_as_leader: AtomicBool,
    is_throttled_as_follower: AtomicBool,
    /// Spares the fetches of all other partitions the lock of `balancer_move`.
    is_balancer_move: AtomicBool,
    balancer_move: Mutex<Option<Box<BalancerMove>>>,
    awaits_first_fetch: AtomicBool,
    is_confirmed: AtomicBool,
    clean_since: AtomicI32,
    has_doubtful_election: AtomicBool,
}

/// The balancer's move of this partition, within one leader epoch.
#[derive(Debug)]
struct BalancerMove {
    adding: Vec<NodeId>,
    is_added_here: bool,
    /// In bytes on the leader, and in offsets on a new replica.
    credit: Credit,
    leader_epoch: LeaderEpoch,
}

impl Partition {
    /// Applies the partition's registration, its entry in the metadata, on the broker `node`. It is `None` if the
    /// replica is being removed.
    pub fn set_placement(&self, node: NodeId, registration: Option<&PartitionRegistration>) {
        let Placement { is_in_isr, has_adding_replicas, has_eligible_replicas, .. } = &self.placement;
        has_eligible_replicas.store(
            registration.is_some_and(|registration| !registration.eligible_leader_replicas.is_empty()),
            Ordering::Relaxed,
        );
        // Every leader after the epoch `clean_since` had all committed records, which `MAX` claims of none. With
        // `has_doubtful_election`, the leader of that epoch itself may have lacked some.
        self.placement
            .clean_since
            .store(registration.map_or(LeaderEpoch::MAX, |registration| registration.clean_since), Ordering::Relaxed);
        self.placement
            .has_doubtful_election
            .store(registration.is_some_and(|registration| registration.has_doubtful_election), Ordering::Relaxed);
        is_in_isr.store(registration.is_some_and(|registration| registration.isr.contains(&node)), Ordering::Relaxed);
        has_adding_replicas.store(
            registration.is_some_and(|registration| !registration.adding_replicas.is_empty()),
            Ordering::Relaxed,
        );
        let becomes_only_replica = registration.is_some_and(|registration| {
            let mut others = registration.replicas.iter().filter(|id| **id != node);
            registration.is_reassigning() && others.all(|id| registration.removing_replicas.contains(id))
        });
        self.placement.becomes_only_replica.store(becomes_only_replica, Ordering::Relaxed);
        // The balancer is the part of the controller that moves replicas to even out the load. Only its reassignments
        // have a `balancer_reason`, and they have a throttle of their own.
        self.set_balancer_move(node, registration.filter(|registration| registration.balancer_reason.is_some()));
    }

    /// Starts, keeps or ends the state of the balancer's move. `registration` is `None` if there is no such move.
    fn set_balancer_move(&self, node: NodeId, registration: Option<&PartitionRegistration>) {
        let mut moving = self.placement.balancer_move.lock();
        // The state, with its throttle credit, carries over only while the leader epoch and the added replicas stay the
        // same.
        let before = moving
            .take()
            .zip(registration)
            .filter(|(before, now)| before.leader_epoch == now.leader_epoch && before.adding == now.adding_replicas);
        *moving = before.map(|(before, _)| before).or_else(|| {
            let registration = registration?;
            let adding = registration.adding_replicas.clone();
            let is_added_here = registration.adding_replicas.contains(&node);
            Some(Box::new(BalancerMove {
                adding,
                is_added_here,
                credit: Credit::default(),
                leader_epoch: registration.leader_epoch,
            }))
        });
        self.placement.is_balancer_move.store(moving.is_some(), Ordering::Relaxed);
    }

    #[inline]
    fn with_balancer_move<T>(&self, work: impl FnOnce(&mut BalancerMove) -> T) -> Option<T> {
        let is_moving = self.placement.is_balancer_move.load(Ordering::Relaxed);
        is_moving.then(|| self.placement.balancer_move.lock().as_deref_mut().map(work)).flatten()
    }

    /// Does the balancer add this follower?
    #[inline]
    pub fn is_balanced_to(&self, follower: NodeId) -> bool {
        self.with_balancer_move(|moving| moving.adding.contains(&follower)).unwrap_or(false)
    }

    /// Does the balancer add this replica?
    pub(crate) fn is_balanced_here(&self) -> bool {
        self.with_balancer_move(|moving| moving.is_added_here).unwrap_or(false)
    }

    /// The part of the bytes sent to a new replica that counts towards the balancer's throttle. That is the backlog:
    /// what is sent beyond the bytes that producers have written meanwhile. Without a move of the balancer, all bytes
    /// count.
    pub fn backlog_in_sent(&self, bytes: usize) -> usize {
        let written = self.written_bytes();
        let backlog = self.with_balancer_move(|moving| {
            // The credit grows with the first argument, and `spend` returns the part of `bytes` that it does not cover.
            // Each new replica needs its own copy of the new records.
            moving.credit.spend(written.saturating_mul(moving.adding.len() as u64), bytes as u64)
        });
        backlog.map_or(bytes, |backlog| backlog as usize)
    }

    /// An estimate of the same on the new replica, which knows the leader's new records only by their offsets.
    pub(crate) fn backlog_in_fetched(&self, bytes: usize, offsets: u64, high_watermark: u64) -> usize {
        // Here the credit grows with the leader's high watermark.
        let backlog = self.with_balancer_move(|moving| moving.credit.spend(high_watermark, offsets)).unwrap_or(offsets);
        // The backlog in offsets is converted to bytes by the average record size of this fetch.
        (bytes as u128 * u128::from(backlog) / u128::from(offsets.max(1))) as usize
    }

    /// Applies `leader.replication.throttled.replicas` and `follower.replication.throttled.replicas`.
    pub fn set_throttled(&self, as_leader: bool, as_follower: bool) {
        self.placement.is_throttled_as_leader.store(as_leader, Ordering::Relaxed);
        self.placement.is_throttled_as_follower.store(as_follower, Ordering::Relaxed);
    }

    /// Is this replica in the ISR, by the last published metadata?
    pub fn is_in_isr(&self) -> bool {
        self.placement.is_in_isr.load(Ordering::Relaxed)
    }

    /// Has the replica been in the ISR of a live leader since this process started?
    pub fn is_confirmed(&self) -> bool {
        self.placement.is_confirmed.load(Ordering::Relaxed)
    }

    pub fn confirm(&self) {
        self.placement.is_confirmed.store(true, Ordering::Relaxed);
    }

    /// Every leader after this leader epoch had all committed records.
    pub(super) fn clean_since(&self) -> LeaderEpoch {
        self.placement.clean_since.load(Ordering::Relaxed)
    }

    /// Does the metadata show an election that may have lost committed records?
    pub(super) fn has_doubtful_election(&self) -> bool {
        self.placement.has_doubtful_election.load(Ordering::Relaxed)
    }

    /// Is a reassignment adding replicas to the partition?
    pub fn has_adding_replicas(&self) -> bool {
        self.placement.has_adding_replicas.load(Ordering::Relaxed)
    }

    /// Will the running reassignment remove all other replicas?
    pub(crate) fn becomes_only_replica(&self) -> bool {
        self.placement.becomes_only_replica.load(Ordering::Relaxed)
    }

    /// Applies `unclean.leader.election.enable`.
    pub fn set_allows_unclean_election(&self, allows: bool) {
        self.placement.allows_unclean_election.store(allows, Ordering::Relaxed);
    }

    /// Can the controller elect a replica outside the ISR, uncleanly or as an eligible leader replica (KIP-966)?
    #[inline]
    pub(super) fn can_elect_outside_isr(&self) -> bool {
        self.placement.allows_unclean_election.load(Ordering::Relaxed)
            || self.placement.has_eligible_replicas.load(Ordering::Relaxed)
    }

    pub fn is_throttled_as_leader(&self) -> bool {
        self.placement.is_throttled_as_leader.load(Ordering::Relaxed)
    }

    pub(crate) fn is_throttled_as_follower(&self) -> bool {
        self.placement.is_throttled_as_follower.load(Ordering::Relaxed)
    }

    /// Keeps a follower offline for the controller until its leader has responded to a fetch. An empty log may replace
    /// one whose end the leader still counts. Any other log may have first records that the leader has lost.
    pub fn await_first_fetch(&self) {
        self.placement.awaits_first_fetch.store(true, Ordering::SeqCst);
    }

    pub fn awaits_first_fetch(&self) -> bool {
        self.placement.awaits_first_fetch.load(Ordering::SeqCst)
    }

    /// The leader has responded to a fetch of this log.
    pub(super) fn note_fetched(&self) {
        if self.awaits_first_fetch() {
            self.placement.awaits_first_fetch.store(false, Ordering::SeqCst);
            // The replica's directory can now be reported to the controller, which brings the replica online.
            self.context.activity.directories.notify_one();
        }
    }
}
