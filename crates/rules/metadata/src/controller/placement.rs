//! Chooses the brokers for the replicas of new partitions.
//!
//! Replicas are assigned round-robin over the racks and, within a rack, over its brokers. The starting points are
//! random and advance with every partition. Leaders and replicas are therefore spread evenly, and two replicas of a
//! partition share a rack only if no other rack has a broker left. The first replica, the preferred leader, is on an
//! unfenced broker; a rack's fenced brokers are used last. A broker gets no replicas if it is shutting down or being
//! drained, or if all its directories are cordoned.

use std::collections::BTreeMap;

use types::{ErrorCode, NodeId, Str};

use super::draft::Draft;
use super::partition_change::directory_for_new_replica;
use super::random::Random;
use crate::Refusal;
use crate::image::{ClusterImage, LeaderRecoveryState, PartitionRegistration};

/// Assigns the replicas of one partition after another.
pub(super) struct Placer<'r> {
    racks: Vec<Rack>,
    /// Whether the balancer is moving all replicas off some registered broker. Only the error messages use it.
    has_draining: bool,
    /// The number of usable brokers, fenced or not.
    brokers: usize,
    unfenced: usize,
    /// The index of the first rack.
    start: usize,
    /// The number of partitions placed so far. Placing one partition is a round.
    round: usize,
    /// The number of partitions placed since the racks were shuffled.
    since_shuffle: usize,
    random: &'r mut Random,
}

#[derive(Default)]
struct Rack {
    unfenced: Ring,
    fenced: Ring,
}

/// Brokers that are taken round-robin, from a different start in every round.
#[derive(Default)]
struct Ring {
    brokers: Vec<NodeId>,
    start: usize,
    round: usize,
    taken: usize,
}

impl Ring {
    /// The next broker not yet taken in this round.
    fn next(&mut self, round: usize) -> Option<NodeId> {
        if self.round != round {
            self.round = round;
            self.taken = 0;
            self.start += 1;
        }
        if self.taken == self.brokers.len() {
            return None;
        }
        let broker = self.brokers[(self.start + self.taken) % self.brokers.len()];
        self.taken += 1;
        Some(broker)
    }
}

impl<'r> Placer<'r> {
    /// Groups the usable brokers by rack, and chooses random starting points. Brokers without a rack form one together.
    pub fn new(draft: &Draft<'_>, random: &'r mut Random) -> Placer<'r> {
        let image = draft.image();
        let draining = super::balance::draining(draft);
        let mut racks: BTreeMap<Option<&Str>, Rack> = BTreeMap::new();
        let usable =
            image.brokers().values().filter(|broker| !broker.in_controlled_shutdown && broker.takes_new_replicas());
        for broker in usable.filter(|broker| !draining.contains(&broker.id)) {
            let rack = racks.entry(broker.rack.as_ref()).or_default();
            let ring = if broker.fenced { &mut rack.fenced } else { &mut rack.unfenced };
            ring.brokers.push(broker.id);
        }

        let mut racks: Vec<Rack> = racks.into_values().collect();
        for rack in &mut racks {
            // `below` returns 0 for an empty ring.
            rack.unfenced.start = random.below(rack.unfenced.brokers.len());
            rack.fenced.start = random.below(rack.fenced.brokers.len());
        }

        let unfenced = racks.iter().map(|rack| rack.unfenced.brokers.len()).sum();
        let fenced: usize = racks.iter().map(|rack| rack.fenced.brokers.len()).sum();
        let start = random.below(racks.len());
        let has_draining = draining.iter().any(|id| image.broker(*id).is_some());
        Placer { racks, has_draining, brokers: unfenced + fenced, unfenced, start, round: 0, since_shuffle: 0, random }
    }

    /// The replicas of the next partition, the preferred leader first.
    pub fn place(&mut self, replication_factor: usize) -> Result<Vec<NodeId>, Refusal> {
        let or_drained = if self.has_draining { " or being drained" } else { "" };
        if self.unfenced == 0 {
            return Err(impossible(replication_factor, &format!("all brokers are fenced or cordoned{or_drained}")));
        }
        if replication_factor > self.brokers {
            let reason = format!("only {} broker(s) are registered and not cordoned{or_drained}", self.brokers);
            return Err(impossible(replication_factor, &reason));
        }

        if self.since_shuffle == self.unfenced {
            self.shuffle();
        }
        self.since_shuffle += 1;
        self.round += 1;
        let replicas = self.next_replicas(replication_factor);
        self.start = (self.start + 1) % self.racks.len();
        Ok(replicas)
    }

    /// Takes the brokers of one partition, each from the next rack. The caller has checked that there is an unfenced
    /// broker, and enough brokers in all.
    fn next_replicas(&mut self, replication_factor: usize) -> Vec<NodeId> {
        let round = self.round;
        let rack_count = self.racks.len();
        let mut replicas = Vec::with_capacity(replication_factor);
        let mut rack_index = self.start;

        // The preferred leader comes from the first rack that has an unfenced broker.
        while replicas.is_empty() {
            if let Some(leader) = self.racks[rack_index].unfenced.next(round) {
                replicas.push(leader);
            }
            rack_index = (rack_index + 1) % rack_count;
        }

        // The other replicas come from the following racks. The loop ends because there are enough brokers.
        while replicas.len() < replication_factor {
            let rack = &mut self.racks[rack_index];
            if let Some(follower) = rack.unfenced.next(round).or_else(|| rack.fenced.next(round)) {
                replicas.push(follower);
            }
            rack_index = (rack_index + 1) % rack_count;
        }
        replicas
    }

    /// Shuffles after as many partitions as there are unfenced brokers, so that the placement pattern does not repeat.
    fn shuffle(&mut self) {
        self.since_shuffle = 0;
        self.random.shuffle(&mut self.racks);
        for rack in &mut self.racks {
            self.random.shuffle(&mut rack.unfenced.brokers);
            self.random.shuffle(&mut rack.fenced.brokers);
        }
    }
}

fn impossible(replication_factor: usize, reason: &str) -> Refusal {
    Refusal::new(
        ErrorCode::InvalidReplicationFactor,
        format!("Partitions cannot have {replication_factor} replica(s): {reason}."),
    )
}

/// Validates a manual replica assignment. `others` is the replica count of the topic's other partitions.
/// With `None`, any count is allowed. A fenced broker is accepted, but not one whose log directories are all cordoned,
/// that is, closed to new replicas.
pub(super) fn check_chosen_replicas(
    image: &ClusterImage,
    replicas: &[NodeId],
    others: Option<usize>,
) -> Result<(), Refusal> {
    let invalid = |message: String| Err(Refusal::new(ErrorCode::InvalidReplicaAssignment, message));
    if replicas.is_empty() {
        return invalid("The assignment has no replicas.".to_owned());
    }

    let mut sorted = replicas.to_vec();
    sorted.sort_unstable();
    for pair in sorted.windows(2) {
        if pair[0] == pair[1] {
            return invalid(format!("The assignment includes broker {} more than once.", pair[0]));
        }
    }

    for id in &sorted {
        match image.broker(*id) {
            None => return invalid(format!("The assignment includes broker {id}, which is not registered.")),
            Some(broker) if !broker.takes_new_replicas() => {
                return invalid(format!(
                    "The assignment includes broker {id}, whose log directories are all cordoned."
                ));
            }
            Some(_) => {}
        }
    }

    match others {
        Some(others) if others != replicas.len() => invalid(format!(
            "The assignment has {} replica(s), but the topic's other partitions have {others}.",
            replicas.len()
        )),
        _ => Ok(()),
    }
}

/// A new partition with these replicas, led by the first active one. `None` if no replica is active.
/// A replica is active if its broker is unfenced and not shutting down.
pub(super) fn new_partition(image: &ClusterImage, replicas: Vec<NodeId>) -> Option<PartitionRegistration> {
    let isr: Vec<NodeId> = replicas.iter().copied().filter(|id| image.is_active(*id)).collect();
    let leader = *isr.first()?;
    Some(PartitionRegistration {
        // A broker with several log directories chooses one itself, so its entry starts as unassigned.
        directories: replicas.iter().map(|id| directory_for_new_replica(image, *id)).collect(),
        replicas,
        isr,
        removing_replicas: Vec::new(),
        adding_replicas: Vec::new(),
        leader,
        leader_recovery_state: LeaderRecoveryState::Recovered,
        leader_epoch: 0,
        partition_epoch: 0,
        eligible_leader_replicas: Vec::new(),
        last_known_elr: Vec::new(),
        ineligible_holders: Vec::new(),
        outage_min_in_sync: None,
        clean_since: 0,
        has_doubtful_election: false,
        balancer_reason: None,
    })
}
