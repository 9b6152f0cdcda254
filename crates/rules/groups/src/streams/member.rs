//! A member of a streams group and its tasks, and their conversion from and to record values.
//!
//! Warm-up tasks are ignored: no assignor of Vltava or Kafka 4.3 produces them.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};

use internal_records::{
    StreamsGroupCurrentMemberAssignmentValue as AssignmentValue, StreamsGroupMemberMetadataValue,
    StreamsGroupTargetAssignmentMemberValue as TargetValue, streams_group_current_member_assignment_value as current,
    streams_group_target_assignment_member_value as target,
};
use types::Str;

/// The estimated memory of a member without texts and tasks, including its timers.
const MEMBER_BYTES: usize = 1_024;
/// The estimated memory of a task in a set.
const TASK_BYTES: usize = 80;
/// The estimated memory of a client tag without its texts.
const TAG_BYTES: usize = 128;

/// A subtopology id and a partition.
pub type Task = (Str, i32);

/// Tasks by role.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct TaskSets {
    /// The tasks that the member runs.
    pub active: BTreeSet<Task>,
    /// The tasks whose changelogs it follows.
    pub standby: BTreeSet<Task>,
}

/// Reads the task list of a record value. The generated element types differ only in name.
macro_rules! read_tasks {
    ($list:expr) => {
        $list.iter().flat_map(|tasks| tasks_of(&tasks.subtopology_id, &tasks.partitions)).collect()
    };
}

/// Writes the task list of a record value.
macro_rules! write_tasks {
    ($tasks:expr, $module:ident::$element:ident) => {
        TaskSets::by_subtopology($tasks)
            .into_iter()
            .map(|(subtopology_id, partitions)| $module::$element { subtopology_id, partitions, ..Default::default() })
            .collect()
    };
}

/// One task for each partition. The id is copied, so that the tasks do not keep the record's buffer alive.
fn tasks_of<'a>(subtopology: &Str, partitions: &'a [i32]) -> impl Iterator<Item = Task> + use<'a> {
    let subtopology = subtopology.detached();
    partitions.iter().map(move |&partition| (subtopology.clone(), partition))
}

impl TaskSets {
    /// Groups tasks as the protocol lists them: each subtopology id with its partitions.
    pub fn by_subtopology(tasks: &BTreeSet<Task>) -> Vec<(Str, Vec<i32>)> {
        let mut lists: Vec<(Str, Vec<i32>)> = Vec::new();
        // The set is sorted, so the tasks of one subtopology are adjacent.
        for (id, partition) in tasks {
            match lists.last_mut() {
                Some((last, partitions)) if last == id => partitions.push(*partition),
                _ => lists.push((id.clone(), vec![*partition])),
            }
        }
        lists
    }

    pub(super) fn is_empty(&self) -> bool {
        self.active.is_empty() && self.standby.is_empty()
    }

    /// Whether both have a task in the same role.
    pub(super) fn overlaps(&self, other: &TaskSets) -> bool {
        !self.active.is_disjoint(&other.active) || !self.standby.is_disjoint(&other.standby)
    }

    pub(super) fn bytes(&self) -> usize {
        (self.active.len() + self.standby.len()) * TASK_BYTES
    }

    /// Reads a member's part of the target assignment, which is the assignment toward which all members move.
    pub(super) fn from_target(value: &TargetValue) -> TaskSets {
        TaskSets { active: read_tasks!(value.active_tasks), standby: read_tasks!(value.standby_tasks) }
    }

    pub(super) fn to_target(&self) -> TargetValue {
        TargetValue {
            active_tasks: write_tasks!(&self.active, target::ActiveTask),
            standby_tasks: write_tasks!(&self.standby, target::StandbyTask),
            ..Default::default()
        }
    }
}

/// How far a member has followed the target assignment. The numbers are those of Kafka's records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Progress {
    /// It has its target.
    #[default]
    Stable = 1,
    /// It must revoke tasks before it gets the next epoch.
    UnrevokedTasks = 2,
    /// It waits for other members to revoke tasks.
    UnreleasedTasks = 3,
    /// A newer version wrote a state that this one does not know.
    Unknown = 127,
}

/// What a member owns now.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Assignment {
    pub(super) epoch: i32,
    pub(super) previous_epoch: i32,
    pub(super) progress: Progress,
    pub(super) tasks: TaskSets,
    /// Tasks that it owns until it reports that it has revoked them.
    pub(super) revoking: TaskSets,
    /// The member epoch at which each active task, assigned or being revoked, was assigned.
    pub(super) assigned_at: BTreeMap<Task, i32>,
}

impl Assignment {
    pub(super) fn is_reconciled_to(&self, target_epoch: i32) -> bool {
        self.progress == Progress::Stable && self.epoch == target_epoch
    }

    /// Whether the member may run this task, which includes one that it is still revoking.
    pub(super) fn has_active(&self, task: &Task) -> bool {
        self.tasks.active.contains(task) || self.revoking.active.contains(task)
    }

    /// The same for a standby task.
    pub(super) fn has_standby(&self, task: &Task) -> bool {
        self.tasks.standby.contains(task) || self.revoking.standby.contains(task)
    }

    pub(super) fn from_value(value: &AssignmentValue) -> Assignment {
        let assigned =
            value.active_tasks.iter().map(|task| (&task.subtopology_id, &task.partitions, &task.assignment_epochs));
        let revoking = value.active_tasks_pending_revocation.iter();
        let revoking = revoking.map(|tasks| (&tasks.subtopology_id, &tasks.partitions, &tasks.assignment_epochs));
        // Kafka 4.1 wrote no assignment epochs. A task without one counts as assigned in the member's current epoch.
        let assigned_at = assigned.chain(revoking).flat_map(|(id, partitions, epochs)| {
            tasks_of(id, partitions).zip(epochs.iter().flatten().copied().chain(std::iter::repeat(value.member_epoch)))
        });

        let known = [Progress::Stable, Progress::UnrevokedTasks, Progress::UnreleasedTasks];
        Assignment {
            epoch: value.member_epoch,
            previous_epoch: value.previous_member_epoch,
            progress: known.into_iter().find(|progress| *progress as i8 == value.state).unwrap_or(Progress::Unknown),
            tasks: TaskSets { active: read_tasks!(value.active_tasks), standby: read_tasks!(value.standby_tasks) },
            revoking: TaskSets {
                active: read_tasks!(value.active_tasks_pending_revocation),
                standby: read_tasks!(value.standby_tasks_pending_revocation),
            },
            assigned_at: assigned_at.collect(),
        }
    }

    /// The value of the record that stores the member's current assignment.
    pub(super) fn to_value(&self) -> AssignmentValue {
        let mut value = AssignmentValue {
            member_epoch: self.epoch,
            previous_member_epoch: self.previous_epoch,
            state: self.progress as i8,
            active_tasks: write_tasks!(&self.tasks.active, current::ActiveTask),
            standby_tasks: write_tasks!(&self.tasks.standby, current::StandbyTask),
            active_tasks_pending_revocation: write_tasks!(&self.revoking.active, current::ActiveTasksPendingRevocation),
            standby_tasks_pending_revocation: write_tasks!(
                &self.revoking.standby,
                current::StandbyTasksPendingRevocation
            ),
            ..Default::default()
        };

        // Each list of active tasks also stores the epoch at which each of its partitions was assigned. An offset
        // commit with an older member epoch is checked against it. A task without one gets the current epoch, as in
        // `from_value`.
        let epochs = |id: &Str, partitions: &[i32]| {
            let epoch = |task| self.assigned_at.get(&task).copied().unwrap_or(self.epoch);
            Some(tasks_of(id, partitions).map(epoch).collect())
        };
        for list in &mut value.active_tasks {
            list.assignment_epochs = epochs(&list.subtopology_id, &list.partitions);
        }
        for list in &mut value.active_tasks_pending_revocation {
            list.assignment_epochs = epochs(&list.subtopology_id, &list.partitions);
        }
        value
    }
}

/// A member, usually one stream thread.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Member {
    pub(super) metadata: StreamsGroupMemberMetadataValue,
    pub(super) assignment: Assignment,
}

impl Member {
    /// The member's estimated memory, which counts toward the memory limit of members.
    pub(super) fn bytes(&self, id: &str) -> usize {
        let Assignment { tasks, revoking, assigned_at, .. } = &self.assignment;
        let tasks = tasks.bytes() + revoking.bytes() + assigned_at.len() * TASK_BYTES;
        MEMBER_BYTES + id.len() + metadata_bytes(&self.metadata) + tasks
    }

    /// Changes whenever this member's part of the endpoint information does. It is 0 without an endpoint.
    /// That information tells clients which tasks are at which host and port, for interactive queries.
    pub(super) fn endpoint_hash(&self) -> u64 {
        let Some(endpoint) = &self.metadata.user_endpoint else { return 0 };
        let mut hasher = DefaultHasher::new();
        (&endpoint.host, endpoint.port, &self.assignment.tasks).hash(&mut hasher);
        hasher.finish()
    }
}

/// The estimated size of a member's metadata, in memory or in the log.
pub(super) fn metadata_bytes(value: &StreamsGroupMemberMetadataValue) -> usize {
    let host = value.user_endpoint.iter().map(|endpoint| &endpoint.host);
    let texts = [&value.client_id, &value.client_host, &value.process_id].into_iter();
    let texts = texts.chain(&value.instance_id).chain(&value.rack_id).chain(host);
    let tags = value.client_tags.iter().map(|tag| TAG_BYTES + tag.key.len() + tag.value.len());
    // The 4 bytes allow for the length prefix of each text.
    texts.map(|text| text.len() + 4).chain(tags).sum()
}

/// A copy that does not keep the buffer of a request or of the log alive.
pub(super) fn detached(value: &StreamsGroupMemberMetadataValue) -> StreamsGroupMemberMetadataValue {
    // Unknown tagged fields are slices of that buffer too, so they are dropped.
    let mut value = StreamsGroupMemberMetadataValue { unknown_tags: Default::default(), ..value.clone() };
    let texts = [&mut value.client_id, &mut value.client_host, &mut value.process_id];
    for text in texts.into_iter().chain(&mut value.instance_id).chain(&mut value.rack_id) {
        *text = text.detached();
    }
    if let Some(endpoint) = &mut value.user_endpoint {
        endpoint.host = endpoint.host.detached();
        endpoint.unknown_tags = Default::default();
    }
    for tag in &mut value.client_tags {
        (tag.key, tag.value, tag.unknown_tags) = (tag.key.detached(), tag.value.detached(), Default::default());
    }
    value
}
