//! A member of a streams group (KIP-1071).
//!
//! The member id is the same after a restart. The coordinator then continues the member, with its tasks.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use streams_plan::{Assignment, Subtopology, TaskId};
use tokio::time::Instant;
use types::Backoff;
use vltava_client::{AdminConfig, ConfigChange, ConfigResource, CoordinatorError, ErrorCode, Execution, LongWait};
use wire::streams_group_heartbeat_request as request;
use wire::{
    StreamsGroupDescribeRequest, StreamsGroupDescribeResponse, StreamsGroupHeartbeatRequest,
    StreamsGroupHeartbeatResponse,
};

use super::{Member, RETRY_BACKOFF, send, send_counted};
use crate::runtime::StreamsError;
use crate::runtime::clients::{Admin, jitter};
use crate::runtime::error::Fault;
use crate::runtime::routing::Hosts;
use crate::runtime::topics;

// The member epochs with which a heartbeat joins and leaves the group.
const JOIN: i32 = 0;
const LEAVE: i32 = -1;

// The status codes of a heartbeat response.
const MISSING_SOURCE_TOPICS: i8 = 1;
const INCORRECTLY_PARTITIONED_TOPICS: i8 = 2;
const MISSING_INTERNAL_TOPICS: i8 = 3;
const SHUTDOWN_APPLICATION: i8 = 4;

/// Well below the default session timeout, which leaves time to find a new coordinator. `request.timeout.ms` can
/// shorten it.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the coordinator may report missing topics before the instance stops.
const MISSING_TOPICS_TIMEOUT: Duration = Duration::from_secs(30);
const MIN_HEARTBEAT_INTERVAL_MS: i32 = 10;

/// Sends heartbeats and publishes each assignment to the stream thread, until an error is fatal. It returns `Ok` only
/// if the member cannot use a streams group, with the reason. The caller may then join a classic group instead.
pub(super) async fn run(member: &mut Member) -> Result<String, Fault> {
    let mut backoff = Backoff::constant(RETRY_BACKOFF);
    let mut wait = LongWait::default();
    // Find out whether the coordinator supports version 0 of the heartbeat. `wait` logs failures that last.
    while let Err(error) = member.link.version::<StreamsGroupHeartbeatRequest>(0).await {
        if matches!(&error, CoordinatorError::Request(cause) if cause.code() == Some(ErrorCode::UnsupportedVersion)) {
            return Ok("the brokers do not support streams groups".to_owned());
        }
        match Fault::from(error) {
            Fault::Retry(cause) => {
                wait.failed(super::REACH_COORDINATOR, &cause);
                tokio::time::sleep(backoff.next_delay(jitter())).await;
            }
            fault => return Err(fault),
        }
    }
    wait.succeeded();

    let mut epoch = JOIN;
    // The version of the endpoint list that the member has. The coordinator sends the list when it has changed.
    let mut endpoint_epoch = 0;
    let mut missing_since = None;
    // The tasks that the heartbeats report. A grant is an assignment that the member has published to its thread. The
    // thread may have any task of a grant that it has not acknowledged, so a task leaves this set only after that.
    let mut owned = Assignment::default();

    loop {
        let is_acknowledged = member.is_acknowledged();
        let tasks = member.grant.borrow().tasks.clone();
        if is_acknowledged {
            owned = tasks.clone();
        }
        owned.active.extend(&tasks.active);
        owned.standby.extend(&tasks.standby);
        owned.standby.retain(|task| !owned.active.contains(task));

        let request = heartbeat_request(member, epoch, endpoint_epoch, &owned);
        let mut retries = 0;
        let (code, response) = heartbeat(member, &request, &mut retries).await?;
        let message = response.error_message.as_deref().unwrap_or_default();
        match code {
            ErrorCode::None => {}
            // Streams groups are disabled, or the group id belongs to a group of another type.
            ErrorCode::UnsupportedVersion | ErrorCode::GroupIdNotFound if epoch == JOIN => {
                return Ok(format!("{code} {message}").trim_end_matches([' ', '.']).to_owned());
            }
            // The group has removed the member. The thread drops its tasks without a commit before the member joins
            // again.
            ErrorCode::FencedMemberEpoch | ErrorCode::UnknownMemberId | ErrorCode::GroupIdNotFound => {
                member.lose(code).await;
                epoch = JOIN;
                continue;
            }
            code => return Err(member.rejected(code, message)),
        }

        epoch = response.member_epoch;
        endpoint_epoch = response.endpoint_information_epoch;
        let is_settled = check_statuses(&response, &mut missing_since)?;
        // Apache Kafka sends changed tasks only once, and that response may have been lost.
        // So after a retry, a response without tasks does not mean that they are unchanged.
        let assigned = match assigned_tasks(&response) {
            None if retries > 0 => described_tasks(member).await?,
            assigned => Some(assigned.unwrap_or(tasks)),
        };
        // The group's description lacks this member, so the group has removed it.
        let Some(assigned) = assigned else {
            member.lose(ErrorCode::UnknownMemberId).await;
            epoch = JOIN;
            continue;
        };

        // The thread reads its identity when it commits, so this change needs no notification.
        member.grant.send_if_modified(|grant| {
            grant.member_id = member.id.clone();
            grant.epoch = epoch;
            false
        });
        // This publishes the tasks as a grant. The thread counts as running only once the grant is settled, that is,
        // once the group has computed its assignment.
        member.assign(assigned, is_settled);
        update_hosts(member, &response);
        // One member of each instance has this flag, and configures the group once.
        if std::mem::take(&mut member.configures_group) {
            configure_standbys(member)?;
        }

        // The wait ends early when the thread acknowledges a grant, so that the coordinator soon learns of released
        // tasks.
        member.wait(Duration::from_millis(response.heartbeat_interval_ms.max(MIN_HEARTBEAT_INTERVAL_MS) as u64)).await;
    }
}

/// Sends the heartbeat that leaves the group. The response's error code is ignored.
pub(super) async fn leave(member: &Member) -> Result<(), Fault> {
    heartbeat(member, &heartbeat_request(member, LEAVE, 0, &Assignment::default()), &mut 0).await.map(drop)
}

/// Sends a heartbeat until a coordinator responds, and adds the number of repeated attempts to `retries`.
async fn heartbeat(
    member: &Member,
    request: &StreamsGroupHeartbeatRequest,
    retries: &mut u64,
) -> Result<(ErrorCode, StreamsGroupHeartbeatResponse), Fault> {
    let timeout = HEARTBEAT_TIMEOUT.min(member.instance.config.consumer.client.request_timeout);
    let max_version = 0;
    send_counted(&member.link, request, max_version, timeout, |response| response.error_code, retries).await
}

/// Returns the member's tasks from the description of the group, or `None` if the member is not in it.
async fn described_tasks(member: &Member) -> Result<Option<Assignment>, Fault> {
    let request = StreamsGroupDescribeRequest { group_ids: vec![(&member.instance.id).into()], ..Default::default() };
    let code = |response: &StreamsGroupDescribeResponse| response.groups.first().map_or(0, |group| group.error_code);
    let max_version = 0;
    let (_, response) = send(&member.link, &request, max_version, HEARTBEAT_TIMEOUT, code).await?;
    let ids = |subtopology: &str, partitions: &[i32]| task_ids(subtopology.parse().ok(), partitions);
    let mut members = response.groups.iter().flat_map(|group| &group.members);
    Ok(members.find(|described| *described.member_id == *member.id).map(|found| Assignment {
        active: found
            .assignment
            .active_tasks
            .iter()
            .flat_map(|task| ids(&task.subtopology_id, &task.partitions))
            .collect(),
        standby: found
            .assignment
            .standby_tasks
            .iter()
            .flat_map(|task| ids(&task.subtopology_id, &task.partitions))
            .collect(),
    }))
}

/// Returns whether the group is ready and has computed its assignment.
/// Fails at a status that needs an operator. `missing_since` keeps the time since which every response has reported
/// missing topics.
fn check_statuses(
    response: &StreamsGroupHeartbeatResponse,
    missing_since: &mut Option<Instant>,
) -> Result<bool, Fault> {
    let statuses = response.status.as_deref().unwrap_or_default();
    let previously_missing = missing_since.take();
    for status in statuses {
        let detail = status.status_detail.to_string();
        match status.status_code {
            INCORRECTLY_PARTITIONED_TOPICS => return Err(StreamsError::Partitioning(detail).into()),
            SHUTDOWN_APPLICATION => return Err(Fault::rejected(&detail)),
            MISSING_SOURCE_TOPICS | MISSING_INTERNAL_TOPICS => {
                let since = missing_since.insert(previously_missing.unwrap_or_else(Instant::now));
                if since.elapsed() > MISSING_TOPICS_TIMEOUT {
                    return Err(Fault::rejected(&format!(
                        "{detail} Create the topics, and start the application again."
                    )));
                }
            }
            _ => {}
        }
    }
    Ok(statuses.is_empty())
}

/// The tasks in a response, or `None` if the coordinator has left them out because they are unchanged.
fn assigned_tasks(response: &StreamsGroupHeartbeatResponse) -> Option<Assignment> {
    let ids = |subtopology: &str, partitions: &[i32]| task_ids(subtopology.parse().ok(), partitions);
    let active = response.active_tasks.as_ref()?.iter();
    let standby = response.standby_tasks.iter().flatten();
    Some(Assignment {
        active: active.flat_map(|tasks| ids(&tasks.subtopology_id, &tasks.partitions)).collect(),
        standby: standby.flat_map(|tasks| ids(&tasks.subtopology_id, &tasks.partitions)).collect(),
    })
}

/// The tasks of a sub-topology for these partitions. There are none if the sub-topology is unknown.
fn task_ids(subtopology: Option<usize>, partitions: &[i32]) -> Vec<TaskId> {
    partitions
        .iter()
        .filter_map(|partition| Some(TaskId { subtopology: subtopology?, partition: *partition }))
        .collect()
}

/// Updates which endpoint has which tasks, for routing interactive queries. A response without the list changes
/// nothing.
fn update_hosts(member: &Member, response: &StreamsGroupHeartbeatResponse) {
    let Some(endpoints) = &response.partitions_by_user_endpoint else { return };
    // The response names input partitions. Only one sub-topology reads a topic, so each partition identifies a task.
    let ids = |topic: &str, partitions: &[i32]| {
        let reads = |subtopology: &Subtopology| topics::inputs(subtopology).any(|input| input == topic);
        task_ids(member.instance.subtopologies.iter().position(reads), partitions)
    };
    let mut hosts = Hosts::new();
    // Apache Kafka lists an endpoint once for each of its members, so the entries are merged.
    for entry in endpoints {
        let tasks = hosts.entry(format!("{}:{}", entry.user_endpoint.host, entry.user_endpoint.port)).or_default();
        tasks
            .active
            .extend(entry.active_partitions.iter().flat_map(|partition| ids(&partition.topic, &partition.partitions)));
        tasks
            .standby
            .extend(entry.standby_partitions.iter().flat_map(|partition| ids(&partition.topic, &partition.partitions)));
    }
    member.instance.routes.lock().hosts = hosts;
}

/// In a streams group, the number of standbys is a configuration of the group.
/// This sets it in the background if the application has `num.standby.replicas`. A failure only causes a warning.
fn configure_standbys(member: &Member) -> Result<(), Fault> {
    let Some(replicas) = member.instance.config.standby_replicas else { return Ok(()) };
    let admin = Admin::new(AdminConfig::new(member.instance.config.consumer.client.clone()))?;
    let change = ConfigChange::set("streams.num.standby.replicas", replicas.to_string());
    let changes = [(ConfigResource::group(member.instance.id.clone()), vec![change])];
    tokio::spawn(async move {
        for error in admin.alter_configs(changes, Execution::Apply).await.into_values().filter_map(Result::err) {
            tracing::warn!(%error, "cannot set `streams.num.standby.replicas` of the group; set it with kafka-configs");
        }
    });
    Ok(())
}

/// Builds a list of tasks in one of the generated types.
macro_rules! task_list {
    ($tasks:expr, $element:ident) => {
        by_subtopology($tasks)
            .map(|(id, partitions)| request::$element { subtopology_id: id.into(), partitions, ..Default::default() })
            .collect()
    };
}

/// Groups tasks as the protocol lists them: each sub-topology's id with its partitions.
fn by_subtopology(tasks: &BTreeSet<TaskId>) -> impl Iterator<Item = (String, Vec<i32>)> {
    let mut partitions = BTreeMap::<String, Vec<i32>>::new();
    for task in tasks.iter() {
        partitions.entry(task.subtopology.to_string()).or_default().push(task.partition);
    }
    partitions.into_iter()
}

/// Builds a heartbeat that reports the `owned` tasks. Only a join carries the topology and the description of the
/// member.
fn heartbeat_request(
    member: &Member,
    epoch: i32,
    endpoint_epoch: i32,
    owned: &Assignment,
) -> StreamsGroupHeartbeatRequest {
    let instance = &member.instance;
    let mut heartbeat = StreamsGroupHeartbeatRequest {
        group_id: (&instance.id).into(),
        member_id: (&member.id).into(),
        member_epoch: epoch,
        endpoint_information_epoch: endpoint_epoch,
        active_tasks: Some(task_list!(&owned.active, ActiveTask)),
        standby_tasks: Some(task_list!(&owned.standby, StandbyTask)),
        warmup_tasks: Some(Vec::new()),
        ..Default::default()
    };
    if epoch == JOIN {
        let subtopologies = instance.subtopologies.iter().map(describe).collect();
        let endpoint =
            |(host, port): (&str, u16)| request::UserEndpoint { host: host.into(), port, ..Default::default() };
        heartbeat.topology = Some(request::Topology { subtopologies, ..Default::default() });
        heartbeat.rebalance_timeout_ms = member.rebalance_timeout_ms();
        heartbeat.process_id = Some((&instance.process_id).into());
        heartbeat.user_endpoint = instance.config.endpoint().map(endpoint);
        heartbeat.client_tags = Some(Vec::new());
    }
    heartbeat
}

/// Copies internal topics into one of the generated types.
macro_rules! topic_list {
    ($topics:expr, $element:ident, $config:ident) => {
        ($topics.iter())
            .map(|topic| request::$element {
                name: (&topic.name).into(),
                partitions: topic.partitions,
                replication_factor: topic.replication_factor,
                topic_configs: (topic.configs.iter())
                    .map(|(key, value)| request::$config { key: key.into(), value: value.into(), ..Default::default() })
                    .collect(),
                ..Default::default()
            })
            .collect()
    };
}

/// Converts a sub-topology to its form in the heartbeat.
fn describe(subtopology: &Subtopology) -> request::Subtopology {
    let Subtopology { source_topics: sources, repartition_source_topics: repartitioned, .. } = subtopology;
    // The protocol names the topics of a co-partition group by their indexes in the sub-topology's two lists.
    let groups = subtopology.copartition_groups.iter().map(|group| request::CopartitionGroup {
        source_topics: (0..).zip(sources).filter(|(_, name)| group.contains(name)).map(|(index, _)| index).collect(),
        repartition_source_topics: (0..)
            .zip(repartitioned)
            .filter(|(_, topic)| group.contains(&topic.name))
            .map(|(index, _)| index)
            .collect(),
        ..Default::default()
    });
    request::Subtopology {
        subtopology_id: (&subtopology.id).into(),
        source_topics: sources.iter().map(Into::into).collect(),
        repartition_sink_topics: subtopology.repartition_sink_topics.iter().map(Into::into).collect(),
        state_changelog_topics: topic_list!(
            subtopology.changelog_topics,
            StateChangelogTopic,
            StateChangelogTopicTopicConfig
        ),
        repartition_source_topics: topic_list!(
            repartitioned,
            RepartitionSourceTopic,
            RepartitionSourceTopicTopicConfig
        ),
        copartition_groups: groups.collect(),
        ..Default::default()
    }
}
