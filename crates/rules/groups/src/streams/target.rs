//! Computes the target assignment of a streams group with the sticky assignor.

use std::collections::{BTreeMap, BTreeSet};

use streams_plan::{Assignment, Member, Plan, TaskId};
use types::Str;

use super::StreamsOptions;
use super::context::Draft;
use super::group::StreamsGroup;
use super::member::{Task, TaskSets};
use super::record::Entry;
use super::topology::Planned;

// A draft is a working copy of the group. `write` adds a record to it, and applies that record at once.
impl Draft {
    /// Computes a new target, the assignment toward which all members move, if the group epoch is ahead of it. It does
    /// so at most once per assignment interval, unless no member has a task in its target. `planned` has the task
    /// counts of the topology, and `wall_ms` is the current time.
    pub(super) fn update_target(&mut self, planned: &Planned, options: &StreamsOptions, wall_ms: i64) {
        let group = &self.group;
        if group.epoch <= group.target_epoch {
            return;
        }

        let age_ms = wall_ms.saturating_sub(group.target_timestamp);
        // The range excludes a negative age, so a wall clock that went back does not delay the assignment.
        let is_recent = (0..i64::from(options.assignment_interval_ms)).contains(&age_ms);
        if is_recent && group.targets.values().any(|target| !target.is_empty()) {
            return;
        }

        let targets = match planned.ready() {
            Some(plan) => assign(group, plan, options.standby_replicas),
            // A topic is missing or has the wrong partition count, so no member gets a task.
            None => vec![TaskSets::default(); group.len()],
        };

        let ids: Vec<Str> = group.members.keys().cloned().collect();
        for (id, target) in ids.into_iter().zip(targets) {
            // Only a changed target needs a record.
            if self.group.targets.get(&id).is_none_or(|old| **old != target) {
                // `to_target` converts the tasks to the value of the record.
                self.write(Entry::Target(id, Some(target.to_target())));
            }
        }
        self.write(Entry::target_epoch(self.group.epoch, wall_ms));
    }
}

/// The targets of all members, in the order of their ids.
fn assign(group: &StreamsGroup, plan: &Plan, standby_replicas: usize) -> Vec<TaskSets> {
    // The assignor identifies a subtopology by its index. `indexed` converts tasks to that form and drops those that
    // the topology lacks, and `named` converts them back.
    let ids: Vec<Str> = group.topology.subtopologies.iter().map(|subtopology| Str::from(&subtopology.id)).collect();
    let indexes: BTreeMap<&Str, usize> = ids.iter().zip(0..).collect();
    let indexed = |tasks: &BTreeSet<Task>| {
        let task_id = |(id, partition): &Task| Some(TaskId { subtopology: *indexes.get(id)?, partition: *partition });
        tasks.iter().filter_map(task_id).collect()
    };

    // The assignor is sticky: it keeps tasks with the members that had them in the previous target.
    let members = group.members.iter().map(|(id, member)| {
        let previous = group
            .targets
            .get(id)
            .map(|target| Assignment { active: indexed(&target.active), standby: indexed(&target.standby) });
        Member { process_id: member.metadata.process_id.to_string(), previous: previous.unwrap_or_default() }
    });

    let named = |tasks: BTreeSet<TaskId>| {
        tasks.into_iter().map(|task| (ids[task.subtopology].clone(), task.partition)).collect()
    };
    let assignments = streams_plan::assign(&plan.tasks, &members.collect::<Vec<_>>(), standby_replicas);
    assignments
        .into_iter()
        .map(|assignment| TaskSets { active: named(assignment.active), standby: named(assignment.standby) })
        .collect()
}
