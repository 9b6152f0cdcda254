//! `--verify`: the progress of a plan's moves.

use std::collections::{BTreeMap, BTreeSet};

use client_commands::partitions::reassign::Plan;
use terminal::exit::Failure;
use terminal::output::list;
use types::ErrorCode;
use vltava_client::{Admin, TopicPartitionReplica};

use super::{Directories, ReassignPartitions, throttles};
use crate::printed::{Printed, message};

/// Prints the state of the plan's moves, between brokers and between directories. It removes the throttles once nothing
/// moves any more.
/// `plan` has each partition's target replicas, and `directories` has the target directory of each replica that moves.
pub(super) async fn run(
    tool: &ReassignPartitions,
    admin: &Admin,
    plan: &Plan,
    directories: &Directories,
    printed: &mut Printed,
) -> Result<(), Failure> {
    let any_moves = partitions(admin, plan, printed).await?;
    let moves = directory_moves(admin, directories).await;
    let lines: Vec<String> = moves.iter().map(|(replica, state)| state.text(replica, &directories[replica])).collect();
    // An empty line where there are none, as Kafka's tool has it.
    printed.line(lines.join("\n"));
    let done = moves.values().all(Move::is_done);
    // The brokers' rates also limit the reassignments of other plans, so those must have ended too.
    if !any_moves && done && !tool.preserve_throttles {
        throttles::clear(admin, plan, printed).await?;
    }
    Ok(())
}

/// Prints the state of each partition. Returns whether any reassignment is in progress, also outside the plan.
async fn partitions(admin: &Admin, plan: &Plan, printed: &mut Printed) -> Result<bool, Failure> {
    let all_partitions = None;
    let moving = admin.list_partition_reassignments(all_partitions).await?;
    // A partition that is not being reassigned has either reached its target or not, which only its replicas show.
    let settled_topics: BTreeSet<&str> =
        plan.keys().filter(|key| !moving.contains_key(key)).map(|key| &*key.topic).collect();
    let described = admin.describe_topics(settled_topics).await;
    printed.line("Status of partition reassignment:");
    for (key, target) in plan {
        if moving.contains_key(key) {
            printed.line(format!("Reassignment of partition {key} is still in progress."));
            continue;
        }
        let replicas = match described.get(&*key.topic) {
            Some(Ok(topic)) => {
                // A topic's description has its partitions sorted by index.
                let index = topic.partitions.binary_search_by_key(&key.partition, |partition| partition.partition);
                index.ok().map(|index| topic.partitions[index].replicas.clone())
            }
            Some(Err(error)) if error.code() != Some(ErrorCode::UnknownTopicOrPartition) => {
                return Err(Failure::new(format!("Error: {}", message(error))));
            }
            _ => None,
        };
        // A topic or a partition that does not exist is reported with no replicas.
        let replicas = replicas.unwrap_or_default();
        printed.line(match replicas == *target {
            true => format!("Reassignment of partition {key} is completed."),
            false => format!(
                "There is no active reassignment of partition {key}, but replica set is {} rather than {}.",
                list(&replicas),
                list(target)
            ),
        });
    }
    Ok(!moving.is_empty())
}

/// The state of a move to another directory.
pub(super) enum Move {
    /// The broker does not report the replica.
    NoReplica,
    /// It moves, to this directory.
    Active { current: String, future: String },
    /// It does not move, and is somewhere else.
    Elsewhere(String),
    /// It is where it should be.
    Done,
}

impl Move {
    /// Whether the replica exists and does not move, even if it is not in its target directory.
    fn is_done(&self) -> bool {
        matches!(self, Move::Done | Move::Elsewhere(_))
    }

    fn text(&self, replica: &TopicPartitionReplica, target: &str) -> String {
        let TopicPartitionReplica { partition, broker } = replica;
        match self {
            Move::NoReplica => {
                format!("Partition {partition} cannot be found in any live log directory on broker {broker}.")
            }
            Move::Active { future, .. } if future == target => {
                format!("Reassignment of replica {partition}-{broker} is still in progress.")
            }
            Move::Active { future, .. } => format!(
                "Partition {partition} on broker {broker} is being moved to log dir {future} instead of {target}."
            ),
            Move::Elsewhere(current) => format!(
                "Partition {partition} on broker {broker} is not being moved from log dir {current} to {target}."
            ),
            Move::Done => format!("Reassignment of replica {partition}-{broker} completed successfully."),
        }
    }
}

/// The state of each of these moves, sorted by broker first as in Kafka's tool.
pub(super) async fn directory_moves(admin: &Admin, targets: &Directories) -> BTreeMap<TopicPartitionReplica, Move> {
    let brokers: BTreeSet<i32> = targets.keys().map(|replica| replica.broker).collect();
    let mut current = Directories::new();
    let mut future = Directories::new();
    // The replicas of a broker or a directory that returns an error get `Move::NoReplica`, which keeps the throttles.
    for (broker, outcome) in admin.describe_log_dirs(brokers).await {
        for (path, directory) in outcome.unwrap_or_default() {
            for (partition, replica) in directory.into_iter().flat_map(|directory| directory.replicas) {
                // During a move, the broker reports the incomplete copy in the new directory as a future replica.
                let place = if replica.is_future { &mut future } else { &mut current };
                place.insert(TopicPartitionReplica { partition, broker }, path.clone());
            }
        }
    }

    let state = |replica: &TopicPartitionReplica, target: &String| match (current.get(replica), future.get(replica)) {
        (None, _) => Move::NoReplica,
        (Some(current), Some(future)) => Move::Active { current: current.clone(), future: future.clone() },
        (Some(current), None) if current == target => Move::Done,
        (Some(current), None) => Move::Elsewhere(current.clone()),
    };
    targets.iter().map(|(replica, target)| (replica.clone(), state(replica, target))).collect()
}
