//! The planner of `rebalance` and `drain`. The balancer uses its phases one by one.
//!
//! A rebalance has six phases. Each keeps what the earlier ones achieved.
//!
//! 1. Spread each partition over the racks (`replicas.rs`).
//! 2. Move replicas off disks that are nearly full (`disks.rs`).
//! 3. Move replicas from the fullest broker to the emptiest, until their counts differ by at most one (`replicas.rs`).
//! 4. Swap large replicas for small ones, until the brokers' bytes differ by at most a tenth (`bytes.rs`).
//! 5. Reorder replicas, which copies no data, until the preferred leaders are even (`leaders.rs`).
//! 6. Swap busy leaders for quiet ones, which copies no data either, until the traffic is even (`traffic.rs`).
//!
//! Phases 3 and 5 choose their moves so that each topic is spread too. A drain replaces the replicas of some brokers,
//! and then runs phase 5 on those partitions only.

mod bytes;
pub(crate) mod disks;
mod factor;
pub(crate) mod layout;
pub(crate) mod leaders;
pub(crate) mod replicas;
#[cfg(test)]
mod tests;
pub(crate) mod traffic;

use std::collections::{BTreeMap, BTreeSet};

pub use factor::change_factor;
use layout::Layout;
use types::{NodeId, TopicPartition};

/// Limit on the repetitions of a phase. A repetition finds the moves that other moves have made possible.
const MAX_PASSES: usize = 16;
/// A rebalance evens out the traffic if a broker is this far above the mean.
const UNEVEN_TRAFFIC_PERCENT: u64 = 10;

/// Whether the plan may use a broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum State {
    /// The broker may receive and lose replicas.
    #[default]
    Available,
    /// The broker receives no replica. It loses replicas only when it is drained.
    Excluded,
    /// As `Excluded`, and the controller rejects every assignment that includes the broker.
    Cordoned,
    /// The broker is fenced or unreachable.
    Down,
}

/// A broker as the planner sees it.
#[derive(Clone, Debug, Default)]
pub struct Broker {
    /// Its `node.id`.
    pub id: NodeId,
    /// Its `broker.rack`.
    pub rack: Option<String>,
    /// Whether the plan may use it.
    pub state: State,
    /// The disk space that new replicas may use.
    pub free_bytes: u64,
    /// The part of that space that is on one disk, which limits the size of a new replica.
    pub disk_bytes: u64,
    /// The part of that space that no move may use only to even out the load.
    pub reserved_bytes: u64,
    /// A further part that its daily peak may need. Moves for the counts leave it free, and others do if they can.
    pub peak_bytes: u64,
    /// The bytes that it must lose because its disks are nearly full.
    pub excess_bytes: u64,
    /// It copies as many replicas as it may at once, so a further move to it would wait.
    pub is_busy: bool,
    /// The bytes per second that consumers fetch from it because of its rack, which no change of leaders moves.
    pub rack_reads: u64,
}

/// The traffic of a partition, in bytes per second.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    /// What producers write.
    pub written: u64,
    /// What consumers fetch from the leader.
    pub served: u64,
}

impl Traffic {
    /// The bytes in and out of one of `factor` replicas. A leader also sends the records to each follower.
    pub fn of_replica(self, factor: usize, is_leader: bool) -> u64 {
        if is_leader {
            self.written.saturating_mul(factor.max(1) as u64).saturating_add(self.served)
        } else {
            self.written
        }
    }
}

/// A partition as the planner sees it.
#[derive(Clone, Debug)]
pub struct Partition {
    /// The topic and the partition number.
    pub key: TopicPartition,
    /// The preferred leader is first.
    pub replicas: Vec<NodeId>,
    /// The size of one replica.
    pub bytes: u64,
    /// A new replica needs a leader to copy from.
    pub has_leader: bool,
    /// Zero if it is unknown.
    pub traffic: Traffic,
    /// The phases of a rebalance leave it in place. A drain or the replacement of a lost replica still moves it.
    pub is_pinned: bool,
    /// It does not move to even out traffic.
    pub is_pinned_for_traffic: bool,
    /// The brokers whose replicas a running move removes, and which could keep them without a copy.
    pub may_stay: Vec<NodeId>,
}

impl Partition {
    /// A partition that has a leader and no traffic, and may move.
    pub fn new(key: TopicPartition, replicas: Vec<NodeId>, bytes: u64) -> Partition {
        let traffic = Traffic::default();
        Partition {
            key,
            replicas,
            bytes,
            has_leader: true,
            traffic,
            is_pinned: false,
            is_pinned_for_traffic: false,
            may_stay: Vec::new(),
        }
    }
}

/// What a plan achieves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Goal<'a> {
    /// Even out replicas, bytes, preferred leaders and traffic.
    Rebalance,
    /// Move every replica off these brokers.
    Drain(&'a [NodeId]),
}

impl Goal<'_> {
    /// The brokers to drain.
    pub fn leaving(&self) -> &[NodeId] {
        if let Goal::Drain(ids) = self { ids } else { &[] }
    }
}

/// Why a partition moves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    /// A client has requested it.
    Requested,
    /// A replica has been down or outside the ISR for too long.
    Lost,
    /// A replica is on a broker that is drained.
    Drain,
    /// A replica is on a disk that is nearly full.
    Disk,
    /// The partition could use more racks.
    Racks,
    /// The numbers of replicas are uneven.
    Replicas,
    /// The numbers of preferred leaders are uneven.
    Leaders,
    /// The traffic is uneven.
    Traffic,
    /// The stored bytes are uneven.
    Bytes,
}

impl Reason {
    /// In the order of their codes, which the metadata log stores.
    const ALL: [Reason; 9] = [
        Reason::Requested,
        Reason::Lost,
        Reason::Drain,
        Reason::Disk,
        Reason::Racks,
        Reason::Replicas,
        Reason::Leaders,
        Reason::Traffic,
        Reason::Bytes,
    ];

    /// Its number in the metadata log.
    pub fn code(self) -> i8 {
        Reason::ALL.iter().position(|reason| *reason == self).unwrap_or(0) as i8
    }

    /// A number of a later version gives `Requested`.
    pub fn from_code(code: i8) -> Reason {
        usize::try_from(code).ok().and_then(|index| Reason::ALL.get(index)).copied().unwrap_or(Reason::Requested)
    }

    /// Its name in tables and in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Reason::Requested => "requested",
            Reason::Lost => "lost",
            Reason::Drain => "drain",
            Reason::Disk => "full-disk",
            Reason::Racks => "racks",
            Reason::Replicas => "replica-count",
            Reason::Leaders => "leader-count",
            Reason::Traffic => "traffic",
            Reason::Bytes => "size",
        }
    }
}

/// A partition whose replicas, or their order, change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    /// The topic and the partition number.
    pub key: TopicPartition,
    /// The replicas before the move.
    pub from: Vec<NodeId>,
    /// The replicas after the move.
    pub to: Vec<NodeId>,
    /// The size of one replica.
    pub bytes: u64,
    /// The first phase that has changed the partition.
    pub reason: Reason,
}

impl Move {
    /// The brokers that copy the partition.
    pub fn added(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.to.iter().copied().filter(|id| !self.from.contains(id))
    }

    /// The bytes that all new replicas copy together.
    pub fn copied_bytes(&self) -> u64 {
        self.bytes * self.added().count() as u64
    }
}

/// Why no plan exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Obstacle {
    /// This broker holds replicas and is down.
    BrokerDown(NodeId),
    /// The partition would keep a replica on this broker, which is down, so its move might never complete.
    KeepsLostReplica(NodeId),
    /// The partition would keep a replica on this cordoned broker.
    KeepsCordonedReplica(NodeId),
    /// This broker has no rack, and others have one.
    MissingRack(NodeId),
    /// The partition has no leader to copy from.
    NoLeader,
    /// Every available broker has a replica of the partition already.
    TooFewBrokers,
    /// The partition would be in fewer racks than now.
    TooFewRacks,
    /// This broker should receive the partition and has too little disk space.
    NoSpace(NodeId),
}

/// Each obstacle with the partition that it affects, if any.
pub type Obstacles = Vec<(Obstacle, Option<TopicPartition>)>;

/// Returns the moves that reach the goal, in the order of `partitions`. A broker that only `partitions` names is down.
pub fn plan(brokers: &[Broker], partitions: &[Partition], goal: Goal<'_>) -> Result<Vec<Move>, Obstacles> {
    reject(missing_racks(brokers, goal.leaving()))?;
    if goal == Goal::Rebalance {
        reject(unavailable(brokers, partitions))?;
    }
    let mut layout = Layout::new(brokers, partitions, goal.leaving());
    arrange(&mut layout, goal)?;
    let moves = layout.moves();
    reject(unusable_targets(brokers, &moves))?;
    Ok(moves)
}

/// The controller accepts a client's move only to registered brokers that are not cordoned, and completes it only when
/// all of them are in the ISR.
fn unusable_targets(brokers: &[Broker], moves: &[Move]) -> Obstacles {
    let states: BTreeMap<NodeId, State> = brokers.iter().map(|broker| (broker.id, broker.state)).collect();
    let obstacle = |id: &NodeId| match states.get(id) {
        None | Some(State::Down) => Some(Obstacle::KeepsLostReplica(*id)),
        Some(State::Cordoned) => Some(Obstacle::KeepsCordonedReplica(*id)),
        Some(State::Available | State::Excluded) => None,
    };
    moves.iter().filter_map(|moving| Some((moving.to.iter().find_map(obstacle)?, Some(moving.key.clone())))).collect()
}

/// Runs the module's phases on `layout`, a working copy of the assignment. A move gets the `reason` that is set when
/// its partition first changes.
fn arrange(layout: &mut Layout<'_>, goal: Goal<'_>) -> Result<(), Obstacles> {
    if let Goal::Drain(ids) = goal {
        layout.reason = Reason::Drain;
        reject(replicas::drain(layout, ids))?;
        // `Changed` reorders only the partitions that the drain moves anyway.
        leaders::even_out(layout, leaders::Scope::Changed);
        return Ok(());
    }

    layout.reason = Reason::Racks;
    reject(replicas::spread_over_racks(layout))?;

    layout.reason = Reason::Disk;
    // From here on, moves leave each broker's `reserved_bytes` free. The moves for the racks may use them.
    layout.keeps_reserve = true;
    // A disk that stays nearly full is no obstacle, so that the later phases still even out the rest.
    disks::relieve(layout);

    layout.reason = Reason::Replicas;
    replicas::even_out(layout);
    // The plan fails if the counts stay uneven only because a broker lacks disk space.
    reject(replicas::lacking_space(layout))?;

    layout.reason = Reason::Bytes;
    for _ in 0..MAX_PASSES {
        // `bytes::even_out` returns whether any replica has moved.
        if !bytes::even_out(layout) {
            break;
        }
        // Swaps can make further moves for the counts possible, and those change the bytes again.
        replicas::even_out(layout);
    }

    layout.reason = Reason::Leaders;
    leaders::even_out(layout, leaders::Scope::All);

    layout.reason = Reason::Traffic;
    if traffic::busiest_above(layout, UNEVEN_TRAFFIC_PERCENT).is_some() {
        traffic::even_out(layout);
    }
    Ok(())
}

/// Fails if there is any obstacle.
fn reject(obstacles: Obstacles) -> Result<(), Obstacles> {
    if obstacles.is_empty() { Ok(()) } else { Err(obstacles) }
}

/// The brokers that may receive replicas and have no rack, if another such broker has one.
pub(crate) fn missing_racks(brokers: &[Broker], leaving: &[NodeId]) -> Obstacles {
    let used = || brokers.iter().filter(|broker| broker.state == State::Available && !leaving.contains(&broker.id));
    let has_racks = used().any(|broker| broker.rack.is_some());
    used()
        .filter(|broker| has_racks && broker.rack.is_none())
        .map(|broker| (Obstacle::MissingRack(broker.id), None))
        .collect()
}

/// A rebalance needs every replica's broker. Otherwise it would balance around a failure.
fn unavailable(brokers: &[Broker], partitions: &[Partition]) -> Obstacles {
    let running: BTreeSet<NodeId> =
        brokers.iter().filter(|broker| broker.state != State::Down).map(|broker| broker.id).collect();
    let obstacle = |partition: &Partition| match partition.replicas.iter().find(|id| !running.contains(id)) {
        Some(id) => Some(Obstacle::BrokerDown(*id)),
        None => (!partition.has_leader).then_some(Obstacle::NoLeader),
    };
    partitions.iter().filter_map(|partition| Some((obstacle(partition)?, Some(partition.key.clone())))).collect()
}
