//! The response to a streams heartbeat: tasks, statuses, endpoint information and the next heartbeat interval.

use std::collections::{BTreeMap, BTreeSet};

use state_machine::Now;
use streams_plan::{InternalTopic, PlanError};
use types::{ErrorCode, Str};

use super::StreamsOptions;
use super::context::LiveStreamsGroup;
use super::group::{StreamsGroup, StreamsGroupState};
use super::member::{Assignment, Member, Task, TaskSets};
use super::request::{JOINS, StreamsHeartbeat};
use super::topology::{Planned, inputs};
use crate::consumer::{Refusal, Topics};
use crate::holding::Holding;

/// The maximum number of topic names in the text of a status.
const MAX_NAMES: usize = 10;

/// A condition that every heartbeat response reports while it holds. The numbers are the protocol's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamsStatus {
    /// The member's topology epoch is lower than the group's.
    StaleTopology = 0,
    /// A source topic does not exist.
    MissingSourceTopics = 1,
    /// Copartitioned topics differ in size, or an internal topic has the wrong size.
    IncorrectlyPartitionedTopics = 2,
    /// A repartition or changelog topic does not exist yet.
    MissingInternalTopics = 3,
    /// A member requested that the application stop.
    ShutdownApplication = 4,
    /// The group waits for its next target assignment.
    AssignmentDelayed = 5,
}

/// The input partitions of the tasks at one endpoint, by topic.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct EndpointPartitions {
    /// Those of active tasks.
    pub active: BTreeMap<Str, BTreeSet<i32>>,
    /// Those of standby tasks.
    pub standby: BTreeMap<Str, BTreeSet<i32>>,
}

/// The response to a [`StreamsHeartbeat`].
#[derive(Clone, Debug, Default, PartialEq)]
pub struct StreamsHeartbeatAnswer {
    /// The error code.
    pub error: ErrorCode,
    /// The error message.
    pub message: Option<Str>,
    /// The member's id.
    pub member_id: Str,
    /// The member's epoch from now on.
    pub member_epoch: i32,
    /// When the member must send its next heartbeat.
    pub heartbeat_interval_ms: i32,
    /// The conditions that hold, each with a description.
    pub statuses: Vec<(StreamsStatus, String)>,
    /// The member's tasks; `None` if it knows them.
    pub tasks: Option<TaskSets>,
    /// The version of the endpoint information.
    pub endpoint_epoch: i32,
    /// The partitions at each host and port; `None` if the member has this version.
    pub endpoints: Option<BTreeMap<(Str, u16), EndpointPartitions>>,
    /// The internal topics that the broker must create in the member's name.
    pub missing_topics: Vec<InternalTopic>,
}

impl From<Refusal> for StreamsHeartbeatAnswer {
    fn from(refusal: Refusal) -> Self {
        StreamsHeartbeatAnswer { error: refusal.code, message: refusal.message.map(Str::from), ..Default::default() }
    }
}

/// The state after an accepted heartbeat.
pub(super) struct Outcome<'a> {
    pub(super) request: &'a StreamsHeartbeat,
    pub(super) group: &'a StreamsGroup,
    pub(super) member: &'a Member,
    /// The task counts and missing internal topics that follow from the topology, or why it cannot run.
    pub(super) planned: &'a Planned,
    /// The group's in-memory state.
    pub(super) live: &'a LiveStreamsGroup,
    pub(super) topics: &'a Topics,
    /// The initial rebalance delay has not ended.
    pub(super) is_delayed: bool,
    /// Set if this client may get a shorter heartbeat interval than the configured one: it is `vltava-client`, or the
    /// group has `vltava.heartbeat.hold.ms`.
    pub(super) holding: Option<Holding>,
}

impl Outcome<'_> {
    /// Builds the response. `before` is the member's assignment before this heartbeat. Tasks and endpoints are included
    /// only if the member may lack them.
    pub(super) fn response(&self, before: &Assignment, options: &StreamsOptions, now: Now) -> StreamsHeartbeatAnswer {
        let request = self.request;
        let assignment = &self.member.assignment;
        let joins = request.member_epoch == JOINS;
        // A member that reports other tasks or an old epoch may have missed a response, so it gets its tasks again.
        // It has certainly received them if it sends the epoch that came in one response with them.
        // `delivered_with` has that epoch for each member.
        let has_received_tasks = self.live.delivered_with.get(&request.member_id) == Some(&request.member_epoch);
        let sends_tasks = joins
            || assignment.tasks != before.tasks
            || request.member_epoch != before.epoch
            || (!has_received_tasks && request.owned.as_ref().is_some_and(|owned| *owned != assignment.tasks));

        let endpoint_epoch = self.group.endpoint_epoch();
        // Epoch 0 means that no member has an endpoint, so a join then has nothing to receive.
        let sends_endpoints = request.endpoint_epoch != endpoint_epoch || (joins && endpoint_epoch != 0);

        StreamsHeartbeatAnswer {
            member_id: request.member_id.clone(),
            member_epoch: assignment.epoch,
            heartbeat_interval_ms: self.interval_ms(options.heartbeat_interval_ms, now),
            statuses: self.statuses(),
            tasks: sends_tasks.then(|| assignment.tasks.clone()),
            endpoint_epoch,
            endpoints: sends_endpoints.then(|| self.endpoints()),
            missing_topics: self.planned.result.as_ref().map(|plan| plan.missing_topics.clone()).unwrap_or_default(),
            ..Default::default()
        }
    }

    /// The time until the member's next heartbeat. It is short while the group changes, because a rebalance advances
    /// only with heartbeats. Larger groups get longer short intervals.
    fn interval_ms(&self, configured_ms: i32, now: Now) -> i32 {
        // The Java client stops after two intervals without its source topics. So the interval is not shortened while
        // the plan has an error.
        let Some(holding) = self.holding.filter(|_| self.planned.result.is_ok()) else { return configured_ms };

        let members = self.group.len();
        if matches!(self.group.state(), StreamsGroupState::Assigning | StreamsGroupState::Reconciling) {
            return holding.short_interval_ms(configured_ms, members);
        }
        // The interval stays short for a while after the last change.
        self.live.recent_change.interval_ms(now, Some(holding), configured_ms, members)
    }

    /// The conditions that hold for this member, each with its description.
    fn statuses(&self) -> Vec<(StreamsStatus, String)> {
        let mut statuses = Vec::new();
        // The topology epoch is the version of the application's topology, which the member has reported (KIP-1071).
        let own = self.member.metadata.topology_epoch;
        let current = self.group.topology.epoch;
        if own < current {
            let detail = format!("The member's topology epoch {own} is behind the group's topology epoch {current}.");
            statuses.push((StreamsStatus::StaleTopology, detail));
        }

        match &self.planned.result {
            Ok(plan) if plan.missing_topics.is_empty() => {}
            Ok(plan) => {
                let names = some_of(plan.missing_topics.iter().map(|topic| &topic.name).collect());
                statuses.push((StreamsStatus::MissingInternalTopics, format!("Internal topics are missing: {names}.")));
            }
            Err(PlanError::MissingSourceTopics(names)) => {
                let detail = format!("Source topics {} are missing.", some_of(names.iter().collect()));
                statuses.push((StreamsStatus::MissingSourceTopics, detail));
            }
            // An invalid topology has already failed the heartbeat, so the remaining errors concern partition counts.
            // The text is limited, because every response repeats it.
            Err(error) => {
                let detail = error.to_string().chars().take(MAX_NAMES * types::MAX_TOPIC_NAME_LENGTH).collect();
                statuses.push((StreamsStatus::IncorrectlyPartitionedTopics, detail));
            }
        }

        if let Some(member_id) = &self.live.shutdown_by {
            // The member chose its id, so it is shortened. The maximum length of a topic name serves as the limit.
            let member_id: String = member_id.chars().take(types::MAX_TOPIC_NAME_LENGTH).collect();
            let detail = format!("Member {member_id} had a fatal error and requested the shutdown of the application.");
            statuses.push((StreamsStatus::ShutdownApplication, detail));
        }

        // The target assignment is older than the group epoch. The next one waits either for the initial rebalance
        // delay, or for the minimum interval between two assignments.
        if self.group.epoch > self.group.target_epoch {
            let key = if self.is_delayed { "initial.rebalance.delay.ms" } else { "assignment.interval.ms" };
            statuses.push((StreamsStatus::AssignmentDelayed, format!("The assignment waits for streams.{key}.")));
        }

        statuses
    }

    /// The input partitions at each host and port, by which clients route interactive queries.
    fn endpoints(&self) -> BTreeMap<(Str, u16), EndpointPartitions> {
        let mut endpoints: BTreeMap<(Str, u16), EndpointPartitions> = BTreeMap::new();
        let inputs = self.input_counts();
        // Task n reads partition n of each input topic of its subtopology, unless that topic has fewer partitions.
        let add = |topics: &mut BTreeMap<Str, BTreeSet<i32>>, tasks: &BTreeSet<Task>| {
            for (id, partition) in tasks {
                for (topic, _) in inputs.get(id.as_str()).into_iter().flatten().filter(|(_, count)| partition < count) {
                    topics.entry(topic.clone()).or_default().insert(*partition);
                }
            }
        };

        for member in self.group.members.values() {
            let Some(endpoint) = &member.metadata.user_endpoint else { continue };
            let partitions = endpoints.entry((endpoint.host.clone(), endpoint.port)).or_default();
            add(&mut partitions.active, &member.assignment.tasks.active);
            add(&mut partitions.standby, &member.assignment.tasks.standby);
        }
        endpoints
    }

    /// The input topics of each subtopology, with their partition counts.
    fn input_counts(&self) -> BTreeMap<&str, Vec<(Str, i32)>> {
        let count = |name: &String| (Str::from(name), self.topics.topic(name).map_or(0, |topic| topic.partitions));
        self.group
            .topology
            .subtopologies
            .iter()
            .map(|subtopology| (subtopology.id.as_str(), inputs(subtopology).map(count).collect()))
            .collect()
    }
}

/// Lists the first `MAX_NAMES` names, and the number of the others.
fn some_of(names: Vec<&String>) -> String {
    let shown: Vec<&str> = names.iter().take(MAX_NAMES).map(|name| name.as_str()).collect();
    match names.len() - shown.len() {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}
