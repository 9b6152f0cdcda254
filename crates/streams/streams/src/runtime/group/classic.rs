//! A member of a classic group, for brokers without streams groups. The leader creates the internal topics and runs the
//! same assignor as a coordinator would. Subscriptions and assignments are JSON.
//!
//! Every thread commits and pauses before its member joins, but keeps its tasks open. A task that moves therefore has no
//! uncommitted work. Members are static (KIP-345), so a restart gets its tasks back without a rebalance.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use streams_plan::{Assignment, TaskId};
use tokio::time::Instant;
use types::Backoff;
use vltava_client::{AdminConfig, ClassicMember, ErrorCode, Execution, LongWait, MemberError};
use wire::JoinGroupResponse;

use super::{MAX_RETRY_BACKOFF, Member, RETRY_BACKOFF};
use crate::runtime::clients::{Admin, jitter};
use crate::runtime::error::Fault;
use crate::runtime::topics;

const PROTOCOL_TYPE: &str = "vltava-streams";
const PROTOCOL: &str = "sticky";

/// Pairs of sub-topology and partition.
#[derive(Clone, Default, Serialize, Deserialize)]
struct TaskLists {
    active: Vec<(usize, i32)>,
    standby: Vec<(usize, i32)>,
}

impl TaskLists {
    fn add(&mut self, tasks: &Assignment) {
        self.active.extend(tasks.active.iter().map(|task| (task.subtopology, task.partition)));
        self.standby.extend(tasks.standby.iter().map(|task| (task.subtopology, task.partition)));
    }

    fn to_assignment(&self) -> Assignment {
        let ids = |list: &[(usize, i32)]| -> BTreeSet<TaskId> {
            list.iter().map(|&(subtopology, partition)| TaskId { subtopology, partition }).collect()
        };
        Assignment { active: ids(&self.active), standby: ids(&self.standby) }
    }
}

#[derive(Serialize, Deserialize)]
struct Subscription {
    process_id: String,
    endpoint: Option<String>,
    topology: u32,
    tasks: TaskLists,
    /// Differs in each join, because a follower that joins with unchanged metadata starts no rebalance.
    attempt: u64,
}

#[derive(Clone, Serialize, Deserialize)]
struct Assigned {
    /// The leader's topology. A member with another one gets no tasks.
    topology: u32,
    /// The number of tasks of each sub-topology.
    task_counts: Vec<i32>,
    tasks: TaskLists,
    /// The tasks of each `application.server` endpoint.
    hosts: BTreeMap<String, TaskLists>,
}

struct Classic<'a> {
    member: &'a mut Member,
    admin: Admin,
    group: ClassicMember,
    backoff: Backoff,
    wait: LongWait,
    /// A hash of the topics that each sub-topology uses.
    topology: u32,
    attempt: u64,
}

/// Takes part in the classic group until an error is fatal. Each round joins, passes the assignment to the stream
/// thread, and sends heartbeats until the next rebalance.
pub(super) async fn run(member: &mut Member) -> Result<(), Fault> {
    let admin = Admin::new(AdminConfig::new(member.instance.config.consumer.client.clone()))?;
    // Members compare this hash to notice that they run different topologies.
    let names = member
        .instance
        .subtopologies
        .iter()
        .map(|subtopology| topics::names(subtopology).collect::<Vec<_>>().join(","));
    let topology = vltava_client::murmur2(names.collect::<Vec<_>>().join(";").as_bytes());

    let config = &member.instance.config.consumer;
    let group = member.link.classic_member(PROTOCOL_TYPE, config.session_timeout, config.max_poll_interval);
    // `member` keeps a handle, so that it can leave the group after this future is dropped.
    let group = member.classic.insert(group.with_instance_id(&member.id)).clone();
    let backoff = Backoff::new(RETRY_BACKOFF, MAX_RETRY_BACKOFF);
    let mut classic = Classic { member, admin, group, backoff, wait: LongWait::default(), topology, attempt: 0 };

    let mut is_restart = true;
    loop {
        let Some((joined, assigned)) = classic.rebalance().await? else { continue };
        // The first assignment of a static member may be the one from before its restart. If that lacks the current
        // endpoint or has another topology, the member joins again to get a new one.
        let may_be_old = std::mem::take(&mut is_restart);
        match assigned.filter(|assigned| assigned.topology == topology) {
            Some(assigned) if may_be_old && !classic.lists_endpoint(&assigned) => {}
            Some(assigned) => {
                classic.apply(joined.generation_id, &assigned);
                classic.follow(&joined, &assigned).await?;
            }
            None if may_be_old => {}
            None => {
                let problem = "the topology differs from that of the group's leader; stop all instances of the \
                               application before you start it with a changed topology";
                return Err(Fault::rejected(&problem));
            }
        }
    }
}

/// Leaves the group, and retries for as long as the coordinator is unreachable. The caller limits the time.
pub(super) async fn leave(group: &ClassicMember) -> Result<(), Fault> {
    let mut backoff = Backoff::constant(RETRY_BACKOFF);
    loop {
        match group.leave("the stream thread is stopping").await {
            Err(MemberError::Retriable(_)) => tokio::time::sleep(backoff.next_delay(jitter())).await,
            result => return result.map_err(|error| Fault::rejected(&error)),
        }
    }
}

impl Classic<'_> {
    /// Joins and syncs. Returns `None` if the member must try again, and no assignment if it cannot be read.
    async fn rebalance(&mut self) -> Result<Option<(JoinGroupResponse, Option<Assigned>)>, Fault> {
        let subscription = self.subscription();
        let joined = self.group.join(vec![(PROTOCOL, subscription)]).await;
        let Some(joined) = self.check(joined).await? else { return Ok(None) };
        let assignments = match self.lead(&joined).await {
            Err(Fault::Retry(reason)) => {
                tracing::warn!(reason, "cannot assign the tasks; joining again");
                tokio::time::sleep(MAX_RETRY_BACKOFF).await;
                return Ok(None);
            }
            result => result?,
        };
        let synced = self.group.sync(&joined, assignments).await;
        Ok(self.check(synced).await?.map(|assignment| (joined, serde_json::from_slice(&assignment).ok())))
    }

    /// The metadata for JoinGroup. It lists the current tasks, so that the assignor can leave them with this member.
    fn subscription(&mut self) -> Bytes {
        self.attempt += 1;
        let instance = &self.member.instance;
        let mut tasks = TaskLists::default();
        tasks.add(&self.member.grant.borrow().tasks);
        let process_id = instance.process_id.clone();
        let endpoint = instance.config.application_server.clone();
        to_json(&Subscription { process_id, endpoint, topology: self.topology, tasks, attempt: self.attempt })
    }

    /// Returns `None` after an error from which the member can recover.
    async fn check<T>(&mut self, result: Result<T, MemberError>) -> Result<Option<T>, Fault> {
        // Any other result is a response of the coordinator. It ends the backoff and the series of failures that `wait`
        // logs.
        if !matches!(result, Err(MemberError::Retriable(_))) {
            self.backoff.reset();
            self.wait.succeeded();
        }
        match result {
            Ok(value) => return Ok(Some(value)),
            Err(MemberError::Rebalance) => {}
            // Other members may have the tasks by now, so the thread drops them without a commit.
            Err(MemberError::Lost(code)) => self.member.lose(code).await,
            Err(MemberError::Retriable(reason)) => {
                tracing::debug!(reason, "cannot reach the group coordinator");
                self.wait.failed(super::REACH_COORDINATOR, &reason);
                tokio::time::sleep(self.backoff.next_delay(jitter())).await;
            }
            Err(MemberError::Rejected(code @ ErrorCode::FencedInstanceId)) => {
                let remedy = "Another instance uses a copy of this `state.dir`; start one with an empty directory.";
                return Err(self.member.rejected(code, remedy));
            }
            Err(error) => return Err(Fault::rejected(&format!("group {}: {error}", self.member.instance.id))),
        }
        Ok(None)
    }

    /// If the member is the leader, creates the internal topics and returns the assignments of all members.
    async fn lead(&self, joined: &JoinGroupResponse) -> Result<Vec<(String, Bytes)>, Fault> {
        // The coordinator sets `skip_assignment` if a static leader rejoins and the current assignment stays (KIP-814).
        if joined.leader != joined.member_id || joined.skip_assignment {
            return Ok(Vec::new());
        }
        let instance = &self.member.instance;
        let planned = topics::plan(&self.admin, &instance.subtopologies).await?;
        self.create_topics(&planned).await?;

        // Only the members with the leader's topology get tasks. Sorting makes the result independent of the order of
        // the joins.
        let read = |metadata: &[u8]| serde_json::from_slice::<Subscription>(metadata).ok();
        let mut subscriptions: Vec<_> =
            joined.members.iter().filter_map(|member| Some((&member.member_id, read(&member.metadata)?))).collect();
        subscriptions.retain(|(_, subscription)| subscription.topology == self.topology);
        subscriptions.sort_by_key(|(id, _)| *id);

        let members = subscriptions.iter().map(|(_, subscription)| streams_plan::Member {
            process_id: subscription.process_id.clone(),
            previous: subscription.tasks.to_assignment(),
        });
        let replicas = instance.config.standby_replicas.unwrap_or(0);
        let assignments = streams_plan::assign(&planned.tasks, &members.collect::<Vec<_>>(), replicas);

        // Every member gets the task counts and the tasks of all endpoints, so that it can route interactive queries.
        let task_counts = planned.tasks.iter().map(|tasks| tasks.count).collect();
        let mut shared =
            Assigned { topology: self.topology, task_counts, tasks: TaskLists::default(), hosts: BTreeMap::new() };
        for ((_, subscription), tasks) in subscriptions.iter().zip(&assignments) {
            if let Some(endpoint) = &subscription.endpoint {
                shared.hosts.entry(endpoint.clone()).or_default().add(tasks);
            }
        }

        let assignments = subscriptions.iter().zip(&assignments).map(|((id, _), tasks)| {
            let mut assigned = shared.clone();
            assigned.tasks.add(tasks);
            (id.to_string(), to_json(&assigned))
        });
        Ok(assignments.collect())
    }

    /// Creates the missing internal topics. A topic that has been created meanwhile is no error.
    async fn create_topics(&self, planned: &streams_plan::Plan) -> Result<(), Fault> {
        let topics = planned.missing_topics.iter().map(topics::new_topic);
        for (name, outcome) in self.admin.create_topics(topics.collect::<Vec<_>>(), Execution::Apply).await {
            if let Some(error) = outcome.err().filter(|error| error.code() != Some(ErrorCode::TopicAlreadyExists)) {
                return Err(Fault::of_cluster(error.code(), &format!("cannot create topic {name}: {error}")));
            }
        }
        Ok(())
    }

    /// Whether an assignment has this instance's `application.server`. It is true for an instance without one.
    fn lists_endpoint(&self, assigned: &Assigned) -> bool {
        self.member
            .instance
            .config
            .application_server
            .as_ref()
            .is_none_or(|endpoint| assigned.hosts.contains_key(endpoint))
    }

    /// Publishes an assignment: the endpoints for queries, and the grant, which tells the stream thread its tasks and
    /// the identity with which it commits.
    fn apply(&self, generation: i32, assigned: &Assigned) {
        let hosts = assigned.hosts.iter().map(|(host, tasks)| (host.clone(), tasks.to_assignment()));
        self.member.instance.routes.lock().hosts = hosts.collect();
        // The thread is suspended or has no tasks, so it needs no notification before the one of `assign`.
        self.member.grant.send_if_modified(|grant| {
            // Another member may have had the tasks in a generation that this one has missed. A new session makes the
            // thread drop its uncommitted work.
            grant.session += u64::from(generation != grant.epoch.wrapping_add(1));
            grant.member_id = self.group.identity().member_id;
            grant.epoch = generation;
            grant.instance_id = Some(self.member.id.clone());
            false
        });
        // In a classic group, every assignment is final until the next rebalance.
        let is_settled = true;
        self.member.assign(assigned.tasks.to_assignment(), is_settled);
    }

    /// Sends heartbeats until the member must join again and its stream thread has committed. It also returns when the
    /// group has removed the member. The member directs the thread through the grant, a shared value with the thread's
    /// tasks and a flag that suspends it.
    async fn follow(&mut self, joined: &JoinGroupResponse, assigned: &Assigned) -> Result<(), Fault> {
        let instance = self.member.instance.clone();
        let config = &instance.config.consumer;
        let mut is_suspended = false;
        let mut checked_at = Instant::now();

        loop {
            // This waits for the next heartbeat, or until the thread acknowledges a change of the grant.
            self.member.wait(config.heartbeat_interval).await;
            // The thread acknowledges a suspension when it has committed.
            if self.member.is_acknowledged() && is_suspended {
                return Ok(());
            }

            // Repeat the heartbeat until the coordinator responds.
            let mut must_join = loop {
                match self.group.heartbeat().await {
                    Err(MemberError::Rebalance) => break true,
                    // The group has removed the member. `check` makes the thread drop its tasks, and the caller joins
                    // again.
                    lost @ Err(MemberError::Lost(_)) => return self.check(lost).await.map(drop),
                    result => {
                        if self.check(result).await?.is_some() {
                            break false;
                        }
                    }
                }
            };

            // The coordinator of a classic group does not watch the topics, so the leader does.
            if joined.leader == joined.member_id && checked_at.elapsed() >= config.client.metadata_max_age {
                checked_at = Instant::now();
                must_join |= self.has_outdated_topics(assigned).await;
            }
            // Suspend the thread once. A new `version` makes it apply the grant, and `is_settled` is false until the
            // group has given the next assignment. The heartbeats continue, so that the member stays in the group while
            // the thread commits.
            if must_join && !std::mem::replace(&mut is_suspended, true) {
                self.member.grant.send_modify(|grant| {
                    grant.version += 1;
                    grant.is_suspended = true;
                    grant.is_settled = false;
                });
            }
        }
    }

    /// Whether a topic has grown or is gone. The rebalance then assigns the new tasks or reports the error.
    async fn has_outdated_topics(&self, assigned: &Assigned) -> bool {
        match topics::plan(&self.admin, &self.member.instance.subtopologies).await {
            Ok(planned) => {
                !planned.missing_topics.is_empty()
                    || !planned.tasks.iter().map(|task| &task.count).eq(&assigned.task_counts)
            }
            // A fatal error, such as a missing source topic, needs the rebalance. A retriable one shows no change.
            Err(fault) => !matches!(fault, Fault::Retry(_)),
        }
    }
}

fn to_json(value: &impl Serialize) -> Bytes {
    serde_json::to_vec(value).expect("the maps have text keys").into()
}
