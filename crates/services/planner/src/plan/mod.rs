//! The planner of `rebalance` and `drain`. It does no I/O, and the same input always gives the same plan.
//!
//! A rebalance has four phases. Each keeps what the earlier ones achieved.
//!
//! 1. Spread each partition over the racks (`replicas.rs`).
//! 2. Move replicas from the fullest broker to the emptiest, until their counts differ by at most one (`replicas.rs`).
//! 3. Swap large replicas for small ones, until the brokers' bytes differ by at most a tenth (`bytes.rs`).
//! 4. Reorder replicas, which copies no data, until the preferred leaders are even (`leaders.rs`).
//!
//! A drain places the replicas of one broker, and then runs phase 4 on those partitions only.

mod bytes;
mod factor;
mod layout;
mod leaders;
mod replicas;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

pub use factor::change_factor;
use layout::Layout;
use types::{NodeId, TopicPartition};

/// Limit on the repetitions of a phase. A repetition finds the moves that other moves have made possible.
const MAX_PASSES: usize = 16;

/// Whether the plan may use a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// The broker may receive and lose replicas.
    Available,
    /// The broker receives no replica. It loses replicas only when it is drained.
    Excluded,
    /// As `Excluded`, and the controller rejects every assignment that includes the broker.
    Cordoned,
    /// The broker is fenced or unreachable.
    Down,
}

/// A broker as the planner sees it.
#[derive(Clone, Debug)]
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
}

/// What a plan achieves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Goal {
    /// Even out replicas, bytes and preferred leaders.
    Rebalance,
    /// Move every replica off this broker.
    Drain(NodeId),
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
    /// The partition would keep a replica on this broker, which is down, so its move would never complete.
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
pub fn plan(brokers: &[Broker], partitions: &[Partition], goal: Goal) -> Result<Vec<Move>, Obstacles> {
    reject(missing_racks(brokers, goal))?;
    if goal == Goal::Rebalance {
        reject(unavailable(brokers, partitions))?;
    }
    let mut layout = Layout::new(brokers, partitions, goal);
    arrange(&mut layout, goal)?;
    let moves = layout.moves();
    reject(unusable_targets(brokers, &moves))?;
    Ok(moves)
}

/// The controller accepts a move only to registered brokers that are not cordoned, and completes it only when all of them
/// are in the ISR.
fn unusable_targets(brokers: &[Broker], moves: &[Move]) -> Obstacles {
    let states: BTreeMap<NodeId, State> = brokers.iter().map(|it| (it.id, it.state)).collect();
    let obstacle = |id: &NodeId| match states.get(id) {
        None | Some(State::Down) => Some(Obstacle::KeepsLostReplica(*id)),
        Some(State::Cordoned) => Some(Obstacle::KeepsCordonedReplica(*id)),
        Some(State::Available | State::Excluded) => None,
    };
    moves.iter().filter_map(|it| Some((it.to.iter().find_map(obstacle)?, Some(it.key.clone())))).collect()
}

fn arrange(layout: &mut Layout<'_>, goal: Goal) -> Result<(), Obstacles> {
    match goal {
        Goal::Rebalance => {
            reject(replicas::spread_over_racks(layout))?;
            replicas::even_out(layout);
            reject(replicas::lacking_space(layout))?;
            for _ in 0..MAX_PASSES {
                if !bytes::even_out(layout) {
                    break;
                }
                replicas::even_out(layout);
            }
        }
        Goal::Drain(id) => reject(replicas::drain(layout, id))?,
    }
    leaders::even_out(layout, goal);
    Ok(())
}

fn reject(obstacles: Obstacles) -> Result<(), Obstacles> {
    if obstacles.is_empty() { Ok(()) } else { Err(obstacles) }
}

fn missing_racks(brokers: &[Broker], goal: Goal) -> Obstacles {
    let used = || brokers.iter().filter(|it| it.state == State::Available && goal != Goal::Drain(it.id));
    let has_racks = used().any(|it| it.rack.is_some());
    used().filter(|it| has_racks && it.rack.is_none()).map(|it| (Obstacle::MissingRack(it.id), None)).collect()
}

/// A rebalance needs every replica's broker. Otherwise it would balance around a failure.
fn unavailable(brokers: &[Broker], partitions: &[Partition]) -> Obstacles {
    let running: BTreeSet<NodeId> = brokers.iter().filter(|it| it.state != State::Down).map(|it| it.id).collect();
    let obstacle = |partition: &Partition| match partition.replicas.iter().find(|id| !running.contains(id)) {
        Some(id) => Some(Obstacle::BrokerDown(*id)),
        None => (!partition.has_leader).then_some(Obstacle::NoLeader),
    };
    partitions.iter().filter_map(|it| Some((obstacle(it)?, Some(it.key.clone())))).collect()
}
