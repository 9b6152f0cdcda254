//! The figures from which the balancer decides, for its status. The balancer is the part of the active controller that
//! starts moves, which are partition reassignments, by itself.

use std::collections::BTreeMap;

use types::NodeId;

use super::Context;
use crate::plan::{self, State};

/// What the balancer knows of one registered broker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Figures {
    /// The number of its replicas, with those that are arriving or leaving.
    pub replicas: usize,
    /// The number of partitions whose preferred leader it is after the running moves.
    pub preferred_leaders: usize,
    /// Its mean bytes in and out per second after the running moves, with replication and reads from its followers.
    pub traffic: u64,
    /// That traffic as a percentage of the mean of the brokers that take replicas. `None` for another broker, or if the
    /// mean is zero.
    pub traffic_percent: Option<u64>,
    /// How full its disks are; `None` without a current report.
    pub disk_used_percent: Option<u64>,
}

/// Sums up the figures of each broker. `brokers` and `partitions` are the planner's input, in which the running moves
/// count as complete.
pub(super) fn measure(
    context: &Context<'_>,
    brokers: &[plan::Broker],
    partitions: &[plan::Partition],
) -> BTreeMap<NodeId, Figures> {
    let mut all: BTreeMap<NodeId, Figures> = BTreeMap::new();
    for broker in brokers {
        // `report` is the broker's report of its disks, and `None` if that is missing or out of date. `fullest_sum`
        // adds up the disks. It includes the cordoned ones, which take no new partitions, only if they make the broker
        // fuller.
        let disk_used_percent = context.report(broker.id).map(|report| report.disks.fullest_sum().used_percent());
        all.insert(broker.id, Figures { disk_used_percent, traffic: broker.rack_reads, ..Figures::default() });
    }

    // The replicas are counted in the cluster's state, which includes those that are arriving or leaving.
    for id in context.cluster.partitions.iter().flat_map(|partition| &partition.replicas) {
        if let Some(figures) = all.get_mut(id) {
            figures.replicas += 1;
        }
    }

    for partition in partitions {
        for (position, id) in partition.replicas.iter().enumerate() {
            let Some(figures) = all.get_mut(id) else { continue };
            // The first replica is the preferred leader. Each replica receives the written bytes, and the leader also
            // sends them to each follower and serves the consumers. Reads from followers are in the brokers'
            // `rack_reads`, which are counted above.
            let traffic = partition.traffic.of_replica(partition.replicas.len(), position == 0);
            figures.traffic = figures.traffic.saturating_add(traffic);
            figures.preferred_leaders += usize::from(position == 0);
        }
    }

    // The mean covers only the brokers that may receive replicas, and not those that are excluded, cordoned or down.
    let available = brokers.iter().filter(|broker| broker.state == State::Available);
    let available: Vec<NodeId> = available.map(|broker| broker.id).collect();
    let total = available.iter().map(|id| all[id].traffic).fold(0, u64::saturating_add);
    let mean = total / available.len().max(1) as u64;
    for (_, figures) in all.iter_mut().filter(|(id, _)| available.contains(id)) {
        figures.traffic_percent = percent_of(figures.traffic, mean);
    }
    all
}

/// `None` if the mean is zero.
pub(super) fn percent_of(traffic: u64, mean: u64) -> Option<u64> {
    traffic.saturating_mul(100).checked_div(mean)
}
