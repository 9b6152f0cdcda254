//! Static members of streams groups (`group.instance.id`).
//!
//! A static member that leaves with epoch -2 keeps its tasks until its session expires. The next member with its
//! instance id takes them over without a rebalance.

use types::{ErrorCode, Str};

use super::context::Draft;
use super::group::StreamsGroup;
use super::heartbeat::unknown_member;
use super::member::Assignment;
use super::record::Entry;
use super::request::{JOINS, LEAVES_TEMPORARILY, StreamsHeartbeat};
use crate::consumer::Refusal;

/// Checks that the request's instance id belongs to its member. For a join that replaces a member, returns the old id.
/// Every other accepted request gives `Ok(None)`. A join has the member epoch `JOINS` (0), and a static member that
/// has left and will return has `LEAVES_TEMPORARILY` (-2).
pub(super) fn check_instance(group: &StreamsGroup, request: &StreamsHeartbeat) -> Result<Option<Str>, Refusal> {
    let Some(instance) = &request.instance_id else { return Ok(None) };
    let sender = group.members.get(&request.member_id);
    if sender.is_some_and(|member| member.metadata.instance_id == request.instance_id) {
        return Ok(None);
    }

    let joins = request.member_epoch == JOINS;
    let Some((id, owner)) = group.members.iter().find(|(_, member)| member.metadata.instance_id == request.instance_id)
    else {
        // No member has this instance id, so only a join can use it.
        return if joins { Ok(None) } else { Err(unknown_member(request)) };
    };
    // Only a member id that is new to the group replaces the owner, and only if the owner has left temporarily.
    if joins && sender.is_none() && owner.assignment.epoch == LEAVES_TEMPORARILY {
        return Ok(Some(id.clone()));
    }

    // A joining member cannot have the instance id before its owner has left. Any other sender claims an instance id
    // that belongs to another member, and is fenced.
    let code = if joins { ErrorCode::UnreleasedInstanceId } else { ErrorCode::FencedInstanceId };
    Err(Refusal::new(
        code,
        format!("Another member has the instance id {instance}. Stop it, or use another group.instance.id."),
    ))
}

// A draft is a working copy of the group. `write` adds a record to it, and applies that record at once.
impl Draft {
    /// Marks a member as absent, and frees the tasks that it was revoking.
    pub(super) fn suspend_member(&mut self, id: &Str) {
        let tasks = self.group.members.get(id).map(|member| member.assignment.tasks.clone()).unwrap_or_default();
        // Epoch 0 is before every member epoch, so the member that takes over can commit offsets for these tasks with
        // any of its epochs.
        let assigned_at = tasks.active.iter().map(|task| (task.clone(), 0)).collect();
        let assignment = Assignment { epoch: LEAVES_TEMPORARILY, tasks, assigned_at, ..Default::default() };
        self.write(Entry::Assignment(id.clone(), Some(assignment.to_value())));
    }

    /// Moves an absent member's tasks and target to a new member id.
    pub(super) fn replace_member(&mut self, old: &Str, new: &Str) {
        let member = self.group.members.get(old).cloned().unwrap_or_default();
        let target = self.group.targets.get(old).cloned().unwrap_or_default();
        for entry in Entry::member_tombstones(old) {
            self.write(entry);
        }

        // The new member starts with the epoch of a join. The rest of its heartbeat gives it the target's epoch.
        let assignment = Assignment { epoch: JOINS, previous_epoch: JOINS, ..member.assignment.clone() };
        self.write(Entry::Member(new.clone(), Some(member.metadata.clone())));
        self.write(Entry::Target(new.clone(), Some(target.to_target())));
        self.write(Entry::Assignment(new.clone(), Some(assignment.to_value())));
    }
}
