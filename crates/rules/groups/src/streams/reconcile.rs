//! Moves one member toward its target: it first revokes tasks, then gets the target's epoch and the tasks that are
//! free.
//!
//! A standby that is to become active on the same member is not revoked. It keeps following the changelog until the
//! task is free, and is then promoted in one step, so a store in memory need not be restored.

use std::collections::BTreeSet;

use types::{ErrorCode, Str};

use super::group::StreamsGroup;
use super::member::{Assignment, Member, Progress, Task, TaskSets};
use crate::consumer::Refusal;

/// The member's next assignment, or `None` if it does not change or the group has no such member. `owned` has the tasks
/// that the member reported in its heartbeat.
pub(super) fn next(
    group: &StreamsGroup,
    member_id: &Str,
    owned: Option<&TaskSets>,
) -> Result<Option<Assignment>, Refusal> {
    let Some(member) = group.members.get(member_id) else { return Ok(None) };
    let current = &member.assignment;
    // Whether the member may still run one of these tasks. A heartbeat without task lists proves nothing, so it counts
    // as owning them.
    let may_own = |tasks: &TaskSets| !tasks.is_empty() && owned.is_none_or(|owned| owned.overlaps(tasks));
    // A member epoch of 0 would mean a join, so a member gets at least epoch 1.
    let target_epoch = group.target_epoch.max(1);
    // A `Stable` member has the target of its epoch. With `UnrevokedTasks` it must still give up tasks, and with
    // `UnreleasedTasks` it waits for other members to give up theirs.
    match current.progress {
        Progress::Stable if current.epoch == target_epoch => return Ok(None),
        Progress::UnrevokedTasks if may_own(&current.revoking) => return Ok(None),
        // A newer version wrote this state, so the member may continue only if it reports that it owns no tasks.
        Progress::Unknown if !owned.is_some_and(TaskSets::is_empty) => {
            let message = "The member is in an unknown state. It must abandon all its tasks and rejoin.";
            return Err(Refusal::new(ErrorCode::FencedMemberEpoch, message));
        }
        _ => {}
    }

    let target = group.targets.get(member_id).cloned().unwrap_or_default();
    // Splits the current tasks into those that stay and those that the member must revoke.
    let split = |tasks: &BTreeSet<Task>, stays: &dyn Fn(&Task) -> bool| tasks.iter().cloned().partition(stays);
    let mut tasks = TaskSets::default();
    let mut revoking = TaskSets::default();
    (tasks.active, revoking.active) = split(&current.tasks.active, &|task| target.active.contains(task));
    (tasks.standby, revoking.standby) =
        split(&current.tasks.standby, &|task| target.standby.contains(task) || target.active.contains(task));

    let mut next = if may_own(&revoking) {
        // The member keeps its epoch and gets no new task until it reports the revocation.
        Assignment { epoch: current.epoch, progress: Progress::UnrevokedTasks, tasks, revoking, ..Default::default() }
    } else {
        // Nothing is to be revoked, or the member has reported that it runs none of those tasks, so `revoking` is
        // dropped.
        add_free_tasks(group, member_id, member, &target, &mut tasks);
        // Tasks that other members have not released yet follow in a later heartbeat.
        let progress = if tasks == *target { Progress::Stable } else { Progress::UnreleasedTasks };
        Assignment { epoch: target_epoch, progress, tasks, ..Default::default() }
    };
    debug_assert!(next.revoking.is_empty() || next.epoch == current.epoch, "a revoking member gets a new epoch");

    // A member that misses the response with its new epoch may still send the previous one without being fenced.
    next.previous_epoch = if next.epoch == current.epoch { current.previous_epoch } else { current.epoch };
    // A task that stays keeps the epoch at which it was assigned, so that its offset commits with an older member epoch
    // stay valid.
    let assigned_at = |task: &Task| (task.clone(), current.assigned_at.get(task).copied().unwrap_or(next.epoch));
    next.assigned_at = next.tasks.active.iter().chain(&next.revoking.active).map(assigned_at).collect();
    Ok((next != *current).then_some(next))
}

/// Adds the tasks of `target` that are free to `tasks`.
/// An active task is free if no other member has it as active, and no other member of the process has it as standby.
/// A standby is free if no other member of the process has the task in any role. A task that a member is still revoking
/// counts as that member's.
fn add_free_tasks(group: &StreamsGroup, member_id: &Str, member: &Member, target: &TaskSets, tasks: &mut TaskSets) {
    let mut active: Vec<Task> = target.active.difference(&tasks.active).cloned().collect();
    let mut standby: Vec<Task> = target.standby.difference(&tasks.standby).cloned().collect();
    for (_, other) in group.members.iter().filter(|(id, _)| *id != member_id) {
        let other_tasks = &other.assignment;
        let is_same_process = other.metadata.process_id == member.metadata.process_id;
        active.retain(|task| !(other_tasks.has_active(task) || (is_same_process && other_tasks.has_standby(task))));
        if is_same_process {
            standby.retain(|task| !(other_tasks.has_active(task) || other_tasks.has_standby(task)));
        }
    }

    tasks.standby.extend(standby);
    for task in active {
        // A standby of the same task is promoted.
        tasks.standby.remove(&task);
        tasks.active.insert(task);
    }
}
