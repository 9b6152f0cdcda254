//! `--execute` and `--cancel`: starts and cancels reassignments.

use std::collections::BTreeSet;
use std::time::Duration;

use client_commands::partitions::reassign::Plan;
use terminal::exit::Failure;
use tokio::time::{Instant, sleep};
use types::TopicPartition;
use vltava_client::{Admin, AdminError, TopicPartitionReplica};

use super::verify::{Move, directory_moves};
use super::{Directories, ReassignPartitions, assignment_of, directories_of, names, plan_text, throttles};
use crate::printed::{Printed, message};

/// The retry interval for a replica that is new on its broker and cannot move to a directory yet.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

const BUSY: &str = "Cannot execute because there is an existing partition assignment.  Use --additional to override this \
    and create a new partition assignment in addition to the existing one. The --additional flag can also be used to \
    change the throttle by resubmitting the current reassignment.";
const RUN_VERIFY: &str = "Warning: You must run --verify periodically, until the reassignment completes, to ensure the \
    throttle is removed.";

/// Checks the plan, prints the current assignment as a plan that would undo it, and starts the moves. `plan` has each
/// partition's new replicas, and `directories` the target log directories of replicas. `tool` has the command's flags.
pub(super) async fn run(
    tool: &ReassignPartitions,
    admin: &Admin,
    plan: &Plan,
    directories: &Directories,
    printed: &mut Printed,
) -> Result<(), Failure> {
    let all_partitions = None;
    let moving = admin.list_partition_reassignments(all_partitions).await?;
    if !tool.additional && !moving.is_empty() {
        return Err(Failure::new(BUSY));
    }

    let live: BTreeSet<i32> = admin.nodes().await?.into_iter().map(|node| node.id).collect();
    if let Some(unknown) = plan.values().flatten().find(|id| !live.contains(id)) {
        return Err(Failure::new(format!("Error: Unknown broker id {unknown}")));
    }

    let mut current = assignment_of(admin, plan.keys().map(|key| key.topic.to_string()).collect()).await?;
    current.retain(|key, _| plan.contains_key(key));
    let missing: Vec<&TopicPartition> = plan.keys().filter(|key| !current.contains_key(key)).collect();
    if !missing.is_empty() {
        return Err(Failure::new(format!("Error: Unable to find partition: {}", names(missing))));
    }

    if let Some((key, _)) =
        plan.iter().find(|(key, nodes)| tool.disallow_replication_factor_change && current[key].len() != nodes.len())
    {
        return Err(Failure::new(format!(
            "Error reassigning partition(s):\n{key}: the replication factor would change"
        )));
    }

    printed.line(format!(
        "Current partition replica assignment\n\n{}\n\nSave this to use as the --reassignment-json-file option during rollback",
        plan_text(&current, &directories_of(admin, &current).await)
    ));
    // The first rate limits the copying between brokers, and the second that between a broker's log directories. A
    // negative rate means no throttle. The throttles are set first, so that the moves are limited from their start.
    if tool.throttle >= 0 || tool.replica_alter_log_dirs_throttle >= 0 {
        printed.line(RUN_VERIFY);
        // The throttle between brokers also covers the reassignments that are already in progress, in `moving`.
        throttles::set(tool, admin, &moving, plan, &current, directories, printed).await?;
    }

    // A target of `None` would cancel the partition's reassignment.
    let targets = plan.iter().map(|(key, nodes)| (key.clone(), Some(nodes.clone())));
    let outcomes = admin.alter_partition_reassignments(targets).await;
    refused(
        "Error reassigning partition(s)",
        outcomes.iter().filter_map(|(key, outcome)| Some((key, outcome.as_ref().err()?))),
    )?;
    let plural = if plan.len() == 1 { "" } else { "s" };
    printed.line(format!("Successfully started partition reassignment{plural} for {}", names(plan.keys())));
    move_directories(tool, admin, directories.clone(), printed).await
}

/// Fails with `title` and a line for each partition's error, if there is any.
fn refused<'a>(title: &str, errors: impl Iterator<Item = (&'a TopicPartition, &'a AdminError)>) -> Result<(), Failure> {
    let lines: Vec<String> = errors.map(|(key, error)| format!("{key}: {}", message(error))).collect();
    match lines.is_empty() {
        true => Ok(()),
        false => Err(Failure::new(format!("{title}:\n{}", lines.join("\n")))),
    }
}

/// Starts the moves between directories. Waits for replicas that are not on their brokers yet.
async fn move_directories(
    tool: &ReassignPartitions,
    admin: &Admin,
    mut pending: Directories,
    printed: &mut Printed,
) -> Result<(), Failure> {
    let deadline = Instant::now() + Duration::from_millis(tool.timeout);
    while !pending.is_empty() {
        for (replica, outcome) in admin.alter_replica_log_dirs(pending.clone()).await {
            match outcome {
                Ok(()) => {
                    let path = pending.remove(&replica).unwrap_or_default();
                    let TopicPartitionReplica { partition, broker } = replica;
                    printed.line(format!(
                        "Successfully started moving log directory to {path} for replica {partition} with broker {broker} "
                    ));
                }
                // The replica stays pending, and is tried again in the next round.
                Err(error) if error.code().is_some_and(|code| code.is_retriable()) => {}
                Err(error) => {
                    let TopicPartitionReplica { partition, broker } = replica;
                    return Err(Failure::new(format!(
                        "Failed to move the log directory of {partition} on broker {broker}: {}",
                        message(&error)
                    )));
                }
            }
        }
        if pending.is_empty() {
            break;
        }
        if Instant::now() >= deadline {
            let plural = if pending.len() == 1 { "" } else { "s" };
            let left: Vec<String> =
                pending.keys().map(|replica| format!("{}-{}", replica.partition, replica.broker)).collect();
            return Err(Failure::new(format!(
                "Timed out before log directory move{plural} could be started for: {}",
                left.join(",")
            )));
        }
        sleep(RETRY_INTERVAL).await;
    }
    Ok(())
}

/// Cancels the plan's moves that are in progress, between brokers and between directories, and removes the throttles.
pub(super) async fn cancel(
    tool: &ReassignPartitions,
    admin: &Admin,
    plan: &Plan,
    directories: &Directories,
    printed: &mut Printed,
) -> Result<(), Failure> {
    let all_partitions = None;
    let moving = admin.list_partition_reassignments(all_partitions).await?;
    let active: BTreeSet<TopicPartition> = plan.keys().filter(|key| moving.contains_key(key)).cloned().collect();
    let plural = if active.len() == 1 { "" } else { "s" };
    if active.is_empty() {
        printed.line("None of the specified partition reassignments are active.");
    } else {
        // A reassignment without target replicas is a cancellation.
        let outcomes = admin.alter_partition_reassignments(active.iter().map(|key| (key.clone(), None))).await;
        let title = format!("Error cancelling partition reassignment{plural} for");
        refused(&title, outcomes.iter().filter_map(|(key, outcome)| Some((key, outcome.as_ref().err()?))))?;
        printed.line(format!("Successfully cancelled partition reassignment{plural} for: {}", names(&active)));
    }

    // A move between directories is cancelled by a move to the directory that the replica is still in.
    let moves = directory_moves(admin, directories).await.into_iter();
    let back: Directories = moves
        .filter_map(|(replica, state)| match state {
            Move::Active { current, .. } => Some((replica, current)),
            _ => None,
        })
        .collect();
    match back.is_empty() {
        // Unlike `line`, `text` adds no line break.
        true => printed.text("None of the specified partition moves are active."),
        false => move_directories(tool, admin, back, printed).await?,
    }
    if !tool.preserve_throttles {
        throttles::clear(admin, plan, printed).await?;
    }
    Ok(())
}
