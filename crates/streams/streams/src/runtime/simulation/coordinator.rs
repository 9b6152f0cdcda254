//! A model of the coordinator of a streams group (KIP-1071), with the broker's assignor.
//!
//! Like Apache Kafka's, it returns a member's tasks only in the response to the heartbeat that changes them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use streams_plan::{Assignment, TaskId, Tasks};
use tokio::time::Instant;
use vltava_client::ErrorCode;
use wire::{
    StreamsGroupDescribeResponse, StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse,
    streams_group_describe_response as described, streams_group_heartbeat_response as response,
};

use super::process::Dice;

const SESSION_TIMEOUT: Duration = Duration::from_secs(1);
const HEARTBEAT_INTERVAL_MS: i32 = 150;

struct Member {
    process_id: String,
    epoch: i32,
    previous_epoch: i32,
    tasks: Assignment,
    /// The tasks that the member must give up before it gets others.
    revoking: BTreeSet<TaskId>,
    target: Assignment,
    last_heartbeat: Instant,
}

pub struct Coordinator {
    tasks: Vec<Tasks>,
    standby_replicas: usize,
    epoch: i32,
    members: BTreeMap<String, Member>,
    dice: Dice,
}

/// Lists tasks in one of the generated types, one element for each.
macro_rules! list {
    ($tasks:expr, $element:path) => {
        ($tasks.iter())
            .map(|task| {
                use $element as Element;
                let subtopology_id = task.subtopology.to_string().into();
                Element { subtopology_id, partitions: vec![task.partition], ..Default::default() }
            })
            .collect()
    };
}

impl Coordinator {
    pub fn new(tasks: Vec<Tasks>, standby_replicas: usize, dice: Dice) -> Coordinator {
        Coordinator { tasks, standby_replicas, epoch: 0, members: BTreeMap::new(), dice }
    }

    pub fn heartbeat(&mut self, request: &StreamsGroupHeartbeatRequest) -> StreamsGroupHeartbeatResponse {
        let id = request.member_id.to_string();
        let epoch = request.member_epoch;
        let failed = |code: ErrorCode| StreamsGroupHeartbeatResponse { error_code: code.code(), ..Default::default() };
        match (epoch, self.members.get(&id)) {
            (-1, _) => {
                self.members.remove(&id);
                self.rebalance();
                return failed(ErrorCode::None);
            }
            (0, None) => self.add_member(&id, request.process_id.as_deref().unwrap_or_default()),
            (0, Some(_)) => self.dice.note("a member continued after a restart"),
            (_, None) => return failed(ErrorCode::UnknownMemberId),
            (_, Some(member)) if epoch == member.epoch || epoch == member.previous_epoch => {}
            _ => return failed(ErrorCode::FencedMemberEpoch),
        }
        let mut member = self.members.remove(&id).unwrap();
        let before = member.tasks.clone();
        member.last_heartbeat = Instant::now();
        self.reconcile(&mut member, &owned_tasks(request));
        let tasks = Some(&member.tasks).filter(|tasks| epoch == 0 || **tasks != before);
        let response = StreamsGroupHeartbeatResponse {
            member_epoch: member.epoch,
            heartbeat_interval_ms: HEARTBEAT_INTERVAL_MS,
            active_tasks: tasks.map(|tasks| list!(tasks.active, response::ActiveTask)),
            standby_tasks: tasks.map(|tasks| list!(tasks.standby, response::StandbyTask)),
            ..Default::default()
        };
        self.members.insert(id, member);
        response
    }

    pub fn describe(&self) -> StreamsGroupDescribeResponse {
        let members = self.members.iter().map(|(id, member)| {
            let mut found =
                described::Member { member_id: id.into(), member_epoch: member.epoch, ..Default::default() };
            found.assignment.active_tasks = list!(member.tasks.active, described::AssignmentActiveTask);
            found.assignment.standby_tasks = list!(member.tasks.standby, described::AssignmentStandbyTask);
            found
        });
        let group = described::Group { members: members.collect(), ..Default::default() };
        StreamsGroupDescribeResponse { groups: vec![group], ..Default::default() }
    }

    pub fn task_count(&self) -> usize {
        self.tasks.iter().map(|tasks| tasks.count as usize).sum()
    }

    pub fn check_commit(&self, id: &str, epoch: i32) -> Result<(), ErrorCode> {
        match self.members.get(id) {
            Some(member) if member.epoch == epoch => Ok(()),
            Some(_) => Err(ErrorCode::StaleMemberEpoch),
            None => {
                self.dice.note("a zombie tried to commit");
                Err(ErrorCode::UnknownMemberId)
            }
        }
    }

    pub fn expire_members(&mut self) {
        let count = self.members.len();
        self.members.retain(|_, member| member.last_heartbeat.elapsed() <= SESSION_TIMEOUT);
        if self.members.len() < count {
            self.rebalance();
        }
    }

    fn add_member(&mut self, id: &str, process_id: &str) {
        let process_id = process_id.into();
        let last_heartbeat = Instant::now();
        let (tasks, revoking, target) = <_>::default();
        let member = Member { process_id, epoch: 0, previous_epoch: 0, tasks, revoking, target, last_heartbeat };
        self.members.insert(id.to_owned(), member);
        self.rebalance();
    }

    fn rebalance(&mut self) {
        self.epoch += 1;
        let members = self.members.values();
        let members = members.map(|member| streams_plan::Member {
            process_id: member.process_id.clone(),
            previous: member.target.clone(),
        });
        let targets = streams_plan::assign(&self.tasks, &members.collect::<Vec<_>>(), self.standby_replicas);
        for (member, target) in self.members.values_mut().zip(targets) {
            member.target = target;
        }
    }

    /// Moves a member toward its target. `self.members` has only the others.
    fn reconcile(&self, member: &mut Member, owned: &BTreeSet<TaskId>) {
        let Member { tasks, revoking, target, .. } = member;
        revoking.extend(tasks.active.extract_if(.., |task| !target.active.contains(task)));
        revoking.extend(
            tasks.standby.extract_if(.., |task| !target.standby.contains(task) && !target.active.contains(task)),
        );
        if !revoking.is_disjoint(owned) {
            return self.dice.note("a task was revoked");
        }

        revoking.clear();
        if member.epoch != self.epoch {
            member.previous_epoch = std::mem::replace(&mut member.epoch, self.epoch);
        }

        let is_free = |task: &&TaskId, as_active: bool| {
            self.members.values().all(|other| {
                let is_owner = other.tasks.active.contains(task) || other.revoking.contains(task);
                let is_local = other.process_id == member.process_id;
                !((is_owner && (as_active || is_local)) || (is_local && other.tasks.standby.contains(task)))
            })
        };
        tasks.standby.extend(target.standby.iter().filter(|task| is_free(task, false)));
        for task in target.active.iter().filter(|task| is_free(task, true)) {
            if tasks.standby.remove(task) {
                self.dice.note("a standby was promoted");
            }
            tasks.active.insert(*task);
        }
    }
}

fn owned_tasks(request: &StreamsGroupHeartbeatRequest) -> BTreeSet<TaskId> {
    let active = request.active_tasks.iter().flatten().map(|tasks| (&tasks.subtopology_id, &tasks.partitions));
    let standby = request.standby_tasks.iter().flatten().map(|tasks| (&tasks.subtopology_id, &tasks.partitions));
    let mut owned = BTreeSet::new();
    for (id, partitions) in active.chain(standby) {
        owned.extend(partitions.iter().map(|number| TaskId { subtopology: id.parse().unwrap(), partition: *number }));
    }
    owned
}
