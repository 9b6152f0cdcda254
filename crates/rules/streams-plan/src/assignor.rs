//! The sticky assignor. Members' active task counts differ by at most one, and tasks move only to reach that balance.
//!
//! An active task goes to its previous owner, else to a previous standby, else to the least loaded member. Standbys are
//! placed in the same way. A process never gets a task twice.

use std::collections::{BTreeMap, BTreeSet};

use crate::Tasks;

/// One partition of one subtopology.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TaskId {
    /// The position of the subtopology in the list given to [`assign`].
    pub subtopology: usize,
    /// The partition.
    pub partition: i32,
}

/// The tasks of one member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Assignment {
    /// The tasks that it runs.
    pub active: BTreeSet<TaskId>,
    /// The tasks whose changelogs it follows.
    pub standby: BTreeSet<TaskId>,
}

/// A member of the group, usually one thread.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Member {
    /// Members with the same process id share their local state.
    pub process_id: String,
    /// Its previous assignment. Tasks that no longer exist are ignored.
    pub previous: Assignment,
}

/// Returns the assignment of each member, in the order of `members`. A stateful task gets `standby_replicas` standbys,
/// or fewer if there are not enough processes.
pub fn assign(subtopologies: &[Tasks], members: &[Member], standby_replicas: usize) -> Vec<Assignment> {
    if members.is_empty() {
        return Vec::new();
    }

    let mut tasks = Vec::new();
    for (subtopology, Tasks { count, .. }) in subtopologies.iter().enumerate() {
        tasks.extend((0..*count).map(|partition| TaskId { subtopology, partition }));
    }
    let previous_active = owners(members, |assignment| &assignment.active);
    let previous_standby = owners(members, |assignment| &assignment.standby);
    let mut state = State::new(members);
    state.assign_active(&tasks, [&previous_active, &previous_standby]);

    let active_count = tasks.len();
    // A process never gets a task twice, and one process has the active task.
    let replicas = standby_replicas.min(state.process_tasks.len() - 1);
    // Only stateful tasks get standbys.
    tasks.retain(|task| subtopologies[task.subtopology].is_stateful);
    // The quota is the average number of tasks per member in both roles.
    let quota = (active_count + tasks.len() * replicas).div_ceil(members.len());
    state.assign_standbys(&tasks, replicas, quota, [&previous_standby, &previous_active]);
    state.assignments
}

/// The members that had each task in one role, as indexes into the list of members.
type Owners = BTreeMap<TaskId, Vec<usize>>;

fn owners(members: &[Member], role: fn(&Assignment) -> &BTreeSet<TaskId>) -> Owners {
    let mut owners = Owners::new();
    for (index, member) in members.iter().enumerate() {
        for task in role(&member.previous) {
            owners.entry(*task).or_default().push(index);
        }
    }
    owners
}

/// How a member holds a task.
#[derive(Clone, Copy)]
enum Role {
    Active,
    Standby,
}

/// A member's process, and its rank among the members of that process.
#[derive(Clone, Copy)]
struct Position {
    process: usize,
    rank: usize,
}

/// The assignment so far. Members and processes are indexes.
struct State {
    assignments: Vec<Assignment>,
    /// The position of each member.
    positions: Vec<Position>,
    /// The tasks of each process, in either role.
    process_tasks: Vec<BTreeSet<TaskId>>,
    /// (load, rank, member). The rank spreads tasks over processes before it fills the threads of one.
    by_load: BTreeSet<(usize, usize, usize)>,
}

impl State {
    fn new(members: &[Member]) -> State {
        // For each process id, the position that its next member gets.
        let mut next_positions: BTreeMap<&str, Position> = BTreeMap::new();
        let mut positions = Vec::with_capacity(members.len());
        for member in members {
            let in_new_process = Position { process: next_positions.len(), rank: 0 };
            let position = next_positions.entry(&member.process_id).or_insert(in_new_process);
            positions.push(*position);
            position.rank += 1;
        }

        State {
            assignments: vec![Assignment::default(); members.len()],
            process_tasks: vec![BTreeSet::new(); next_positions.len()],
            by_load: positions.iter().enumerate().map(|(member, position)| (0, position.rank, member)).collect(),
            positions,
        }
    }

    fn load(&self, member: usize) -> usize {
        self.assignments[member].active.len() + self.assignments[member].standby.len()
    }

    /// Whether the member's process does not have the task yet, in either role.
    fn may_take(&self, member: usize, task: TaskId) -> bool {
        !self.process_tasks[self.positions[member].process].contains(&task)
    }

    fn give(&mut self, member: usize, task: TaskId, role: Role) {
        let Position { process, rank } = self.positions[member];
        let load = self.load(member);
        self.by_load.remove(&(load, rank, member));
        self.by_load.insert((load + 1, rank, member));

        self.process_tasks[process].insert(task);
        let assignment = &mut self.assignments[member];
        match role {
            Role::Active => assignment.active.insert(task),
            Role::Standby => assignment.standby.insert(task),
        };
    }

    /// Gives the task to the least loaded of its previous owners that have fewer tasks than `quota`.
    /// Returns that member, or `None` if no previous owner can take the task.
    fn give_back(&mut self, task: TaskId, owners: &Owners, quota: usize, role: Role) -> Option<usize> {
        let candidates = owners.get(&task)?.iter().copied();
        let member = candidates
            .filter(|&owner| self.load(owner) < quota && self.may_take(owner, task))
            .min_by_key(|&owner| self.load(owner))?;
        self.give(member, task, role);
        Some(member)
    }

    /// Gives the task to the least loaded member whose process does not have it yet, if there is one.
    fn give_to_least_loaded(&mut self, task: TaskId, role: Role) {
        let member = self.by_load.iter().map(|&(_, _, member)| member).find(|&member| self.may_take(member, task));
        if let Some(member) = member {
            self.give(member, task, role);
        }
    }

    /// Makes each task active on one member. A task goes to its owner in `preferred[0]` (the previous active tasks),
    /// else to one in `preferred[1]` (the previous standbys), else to the least loaded member.
    fn assign_active(&mut self, tasks: &[TaskId], preferred: [&Owners; 2]) {
        let share = tasks.len() / self.assignments.len();
        // The number of members that may still exceed the share by one.
        let mut spare = tasks.len() % self.assignments.len();

        // Owners take their tasks back in this order. So one that had more than its quota keeps the low partitions of
        // each subtopology, instead of losing whole subtopologies.
        let mut unassigned = tasks.to_vec();
        unassigned.sort_by_key(|task| (task.partition, task.subtopology));
        for owners in preferred {
            // `retain` keeps the tasks that no previous owner has taken.
            unassigned.retain(|&task| {
                let quota = if spare > 0 { share + 1 } else { share };
                let Some(member) = self.give_back(task, owners, quota, Role::Active) else { return true };
                if self.load(member) > share {
                    spare -= 1;
                }
                false
            });
        }

        // In the order of subtopologies, the tasks of each one are spread over the members.
        unassigned.sort();
        for task in unassigned {
            self.give_to_least_loaded(task, Role::Active);
        }
    }

    /// Assigns `replicas` standbys of each task. A previous owner in `preferred` gets one back only while it has fewer
    /// than `quota` tasks.
    fn assign_standbys(&mut self, tasks: &[TaskId], replicas: usize, quota: usize, preferred: [&Owners; 2]) {
        let mut unassigned: Vec<TaskId> = tasks.iter().flat_map(|&task| std::iter::repeat_n(task, replicas)).collect();
        for owners in preferred {
            unassigned.retain(|&task| self.give_back(task, owners, quota, Role::Standby).is_none());
        }

        for task in unassigned {
            self.give_to_least_loaded(task, Role::Standby);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOPOLOGY: [Tasks; 2] = [Tasks { count: 7, is_stateful: false }, Tasks { count: 7, is_stateful: true }];

    fn members(processes: &[usize], previous: &[Assignment]) -> Vec<Member> {
        let member = |(index, process): (usize, &usize)| Member {
            process_id: process.to_string(),
            previous: previous.get(index).cloned().unwrap_or_default(),
        };
        processes.iter().enumerate().map(member).collect()
    }

    #[test]
    fn growing_group_stays_balanced_and_moves_tasks_only_to_the_new_member() {
        let mut previous: Vec<Assignment> = Vec::new();
        for size in 1..=16 {
            let processes: Vec<usize> = (0..size).map(|member| member / 2).collect();
            let next = assign(&TOPOLOGY, &members(&processes, &previous), 2);
            assert_eq!(next.iter().flat_map(|it| &it.active).collect::<BTreeSet<_>>().len(), 14);
            assert!(next.iter().all(|it| (14 / size..=14_usize.div_ceil(size)).contains(&it.active.len())));
            assert!(previous.iter().zip(&next).all(|(before, after)| after.active.is_subset(&before.active)));

            let replicas = processes[size - 1].min(2);
            let copies = next
                .iter()
                .zip(&processes)
                .flat_map(|(it, process)| it.active.iter().chain(&it.standby).map(move |task| (*process, *task)));
            assert_eq!(copies.collect::<BTreeSet<_>>().len(), 14 + 7 * replicas);
            assert!(next.iter().flat_map(|it| &it.standby).all(|task| task.subtopology == 1));
            previous = next;
        }
    }

    #[test]
    fn standby_takes_over_from_a_lost_member() {
        let task = |partition| TaskId { subtopology: 0, partition };
        let had = |active, standby| Assignment { active: [task(active)].into(), standby: [task(standby)].into() };
        let next = assign(&[Tasks { count: 3, is_stateful: true }], &members(&[0, 1], &[had(0, 1), had(1, 2)]), 1);
        assert_eq!(next[1].active, [task(1), task(2)].into());
    }

    #[test]
    fn few_tasks_spread_over_processes() {
        let next = assign(&[Tasks { count: 2, is_stateful: true }], &members(&[0, 0, 1, 1], &[]), 0);
        assert_eq!(next.iter().map(|it| it.active.len()).collect::<Vec<_>>(), [1, 0, 1, 0]);
    }
}
