//! StreamsGroupHeartbeat (88), versions 0–1: a member of a streams group (KIP-1071).
//!
//! Missing repartition and changelog topics are created in the member's name before the response is sent. A failure is
//! added to the text of the status MISSING_INTERNAL_TOPICS.
//! Reported task offsets are ignored.
//! Authorization: Read on the group, Describe on all topics of the topology, and Create on the cluster or on each
//! missing topic.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use groups::{Answer, Command, StreamsHeartbeat, StreamsHeartbeatAnswer, StreamsStatus, Task, TaskSets};
use internal_records::{StreamsGroupTopologyValue, streams_group_topology_value as stored};
use metadata::ConfigResource;
use request_path::api::groups::ask;
use request_path::request::Context;
use security::{Operation, Resource};
use streams_plan::InternalTopic;
use types::{CONSUMER_OFFSETS, ErrorCode, Str};
use wire::create_topics_request::{Config, Topic};
use wire::streams_group_heartbeat_request::Topology;
use wire::{StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse, streams_group_heartbeat_response as response};

use crate::api::together::{AT_ONCE, together};
use crate::api::topics::auto_create;

/// How long a heartbeat waits for its internal topics.
const CREATE_TIMEOUT: Duration = Duration::from_secs(2);
/// The minimum heartbeat interval after a failed creation, because each heartbeat tries again.
const CREATE_RETRY_MS: i32 = 1_000;
/// The maximum length of the controller's reason in a status.
const MAX_REASON_CHARS: usize = 1_000;
/// The maximum number of tasks in one list of a request. No group has more.
const MAX_REPORTED_TASKS: usize = 50_000;

/// Kafka's defaults. They apply only to warm-up tasks, which are never assigned.
const TASK_OFFSET_INTERVAL_MS: i32 = 60_000;
const ACCEPTABLE_RECOVERY_LAG: i64 = 10_000;

/// A status that clients know from version 1 on.
const MISSING_CLIENT_TAGS: i8 = 6;

pub(crate) async fn handle(context: Context, request: StreamsGroupHeartbeatRequest) -> StreamsGroupHeartbeatResponse {
    let group_id = request.group_id.clone();
    let mut answer = match check(&context, &request) {
        Ok(()) => submit(&context, request).await,
        Err((error, message)) => failed(error, message),
    };

    // The coordinator only names the internal topics that are missing. This handler creates them.
    if let Some(failure) = create_topics(&context, std::mem::take(&mut answer.missing_topics)).await {
        let missing = answer.statuses.iter_mut().filter(|(status, _)| *status == StreamsStatus::MissingInternalTopics);
        for (_, detail) in missing {
            *detail = format!("{detail} {failure}");
        }
        answer.heartbeat_interval_ms = answer.heartbeat_interval_ms.max(CREATE_RETRY_MS);
    }

    let mut response = to_response(answer);
    // A negative epoch means that the member has left.
    if context.version() >= 1 && response.error_code == 0 && response.member_epoch >= 0 {
        let status = missing_tags(&context, &group_id, &response.member_id);
        response.status.get_or_insert_default().extend(status);
    }
    response
}

/// The status for a member that lacks some of `streams.rack.aware.assignment.tags`.
fn missing_tags(context: &Context, group_id: &Str, member_id: &str) -> Option<response::Status> {
    let node = &context.node;
    let image = context.node.cluster.image();
    let own = image.configs_of(&ConfigResource::group(group_id.clone()));
    // The group's own config overrides the broker's.
    let mut tags: BTreeSet<&str> = match own.and_then(|own| own.get("streams.rack.aware.assignment.tags")) {
        Some(list) => list.split(',').map(str::trim).filter(|tag| !tag.is_empty()).collect(),
        None => node.settings.get_list("group.streams.rack.aware.assignment.tags").iter().map(String::as_str).collect(),
    };
    if tags.is_empty() {
        return None;
    }

    let groups = &node.broker().groups;
    let partitions = image.topic(CONSUMER_OFFSETS)?.partitions.len();
    // Remove the tags that the member has. `ledger` is the state of the group's coordinator. There is no status if that
    // is not loaded here, or does not know the group or the member.
    for key in
        groups.look_at(group_id, partitions, |ledger, _| ledger.streams_group(group_id)?.client_tag_keys(member_id))?
    {
        tags.remove(key.as_str());
    }
    let list = Vec::from_iter(tags).join(", ");
    (!list.is_empty()).then(|| response::Status {
        status_code: MISSING_CLIENT_TAGS,
        status_detail: format!("The member lacks the client tags [{list}]. Set client.tag.<key> for each.").into(),
        ..Default::default()
    })
}

fn failed(error: ErrorCode, message: Option<&'static str>) -> StreamsHeartbeatAnswer {
    StreamsHeartbeatAnswer { error, message: message.map(Str::from_static), ..Default::default() }
}

/// Checks the permissions, and the fields that the coordinator does not get.
/// The error is the code and the optional message for the response.
fn check(context: &Context, request: &StreamsGroupHeartbeatRequest) -> Result<(), (ErrorCode, Option<&'static str>)> {
    // The protocol needs the feature `streams.version` and an entry in `group.coordinator.rebalance.protocols`.
    if !ask::serves_streams_protocol(context) {
        return Err((ErrorCode::UnsupportedVersion, Some(ask::STREAMS_DISABLED)));
    }
    if !context.allows(Operation::Read, Resource::group(&request.group_id)) {
        return Err((ErrorCode::GroupAuthorizationFailed, None));
    }

    // A member sends its topology only when it joins, so other heartbeats have no topics to authorize.
    let subtopologies = || request.topology.iter().flat_map(|topology| &topology.subtopologies);
    let mut topics = subtopologies().flat_map(|subtopology| {
        let repartitioned = subtopology.repartition_source_topics.iter().map(|topic| &topic.name);
        let changelogs = subtopology.state_changelog_topics.iter().map(|topic| &topic.name);
        subtopology
            .source_topics
            .iter()
            .chain(&subtopology.repartition_sink_topics)
            .chain(repartitioned)
            .chain(changelogs)
    });
    if topics.any(|name| !context.allows(Operation::Describe, Resource::topic(name))) {
        return Err((ErrorCode::TopicAuthorizationFailed, None));
    }

    // A null task list means that it is unchanged since the member's last heartbeat.
    let lists = [request.active_tasks.is_some(), request.standby_tasks.is_some(), request.warmup_tasks.is_some()];
    let active: usize = request.active_tasks.iter().flatten().map(|tasks| tasks.partitions.len()).sum();
    let standby: usize = request.standby_tasks.iter().flatten().map(|tasks| tasks.partitions.len()).sum();
    // Each violation is a condition with its message, and the first one that holds is reported.
    let violations = [
        (request.warmup_tasks.iter().flatten().next().is_some(), "Warm-up tasks are not supported."),
        (
            subtopologies().any(|subtopology| !subtopology.source_topic_regex.is_empty()),
            "Source topic patterns are not supported.",
        ),
        (lists.contains(&true) && lists.contains(&false), "If one task list is non-null, all must be non-null."),
        (active.max(standby) > MAX_REPORTED_TASKS, "The member reports more tasks than a group can have."),
    ];
    match violations.into_iter().find(|(is_violated, _)| *is_violated) {
        Some((_, message)) => Err((ErrorCode::InvalidRequest, Some(message))),
        None => Ok(()),
    }
}

/// Converts the request and sends it to the group's coordinator. A rebalance timeout of -1 means that it is unchanged.
async fn submit(context: &Context, request: StreamsGroupHeartbeatRequest) -> StreamsHeartbeatAnswer {
    // A task is a subtopology id with a partition. `owned` has the tasks that the member reports, if it sends any
    // lists.
    let tasks = |id: Str, partitions: Vec<i32>| partitions.into_iter().map(move |partition| (id.clone(), partition));
    let owned = request.active_tasks.zip(request.standby_tasks).map(|(active, standby)| TaskSets {
        active: active.into_iter().flat_map(|ids| tasks(ids.subtopology_id, ids.partitions)).collect(),
        standby: standby.into_iter().flat_map(|ids| tasks(ids.subtopology_id, ids.partitions)).collect(),
    });

    // `is_own_client` is true for `vltava-client`, which may get shorter heartbeat intervals.
    let heartbeat = StreamsHeartbeat {
        group_id: request.group_id.clone(),
        member_id: request.member_id,
        member_epoch: request.member_epoch,
        endpoint_epoch: request.endpoint_information_epoch,
        instance_id: request.instance_id,
        rack_id: request.rack_id,
        rebalance_timeout_ms: Some(request.rebalance_timeout_ms).filter(|&timeout| timeout != -1),
        topology: request.topology.map(to_stored),
        owned,
        process_id: request.process_id,
        endpoint: request.user_endpoint.map(|endpoint| (endpoint.host, endpoint.port)),
        client_tags: request.client_tags.map(|tags| tags.into_iter().map(|tag| (tag.key, tag.value)).collect()),
        shutdown_application: request.shutdown_application,
        client_id: context.client_id().into(),
        client_host: format!("/{}", context.session.host()).into(),
        is_own_client: context.session.is_own_client(),
    };
    match ask::ask(context, &request.group_id, Command::StreamsHeartbeat(Box::new(heartbeat))).await {
        Ok(Answer::StreamsHeartbeat(answer)) => *answer,
        Ok(_) => failed(ask::UNEXPECTED, None),
        Err(code) => failed(code, None),
    }
}

/// Copies a list of internal topics into the generated types of the record.
macro_rules! stored_topics {
    ($list:expr, $topic:ident, $config:ident) => {
        $list
            .into_iter()
            .map(|topic| stored::$topic {
                name: topic.name,
                partitions: topic.partitions,
                replication_factor: topic.replication_factor,
                topic_configs: (topic.topic_configs.into_iter())
                    .map(|setting| stored::$config { key: setting.key, value: setting.value, ..Default::default() })
                    .collect(),
                ..Default::default()
            })
            .collect()
    };
}

/// Converts the request's topology into the record that the coordinator stores.
fn to_stored(topology: Topology) -> StreamsGroupTopologyValue {
    let subtopologies = topology.subtopologies.into_iter().map(|subtopology| {
        let groups = subtopology.copartition_groups.into_iter().map(|group| stored::CopartitionGroup {
            source_topics: group.source_topics,
            repartition_source_topics: group.repartition_source_topics,
            ..Default::default()
        });
        stored::Subtopology {
            subtopology_id: subtopology.subtopology_id,
            source_topics: subtopology.source_topics,
            repartition_sink_topics: subtopology.repartition_sink_topics,
            state_changelog_topics: stored_topics!(
                subtopology.state_changelog_topics,
                StateChangelogTopic,
                StateChangelogTopicTopicConfig
            ),
            repartition_source_topics: stored_topics!(
                subtopology.repartition_source_topics,
                RepartitionSourceTopic,
                RepartitionSourceTopicTopicConfig
            ),
            copartition_groups: groups.collect(),
            ..Default::default()
        }
    });
    StreamsGroupTopologyValue { epoch: topology.epoch, subtopologies: subtopologies.collect(), ..Default::default() }
}

/// Creates internal topics concurrently and returns the first failure. It creates at most `AT_ONCE`, and leaves the
/// others to later heartbeats.
async fn create_topics(context: &Context, topics: Vec<InternalTopic>) -> Option<String> {
    if topics.is_empty() {
        return None;
    }
    let creations = topics.into_iter().take(AT_ONCE).map(|topic| create_topic(context, topic)).collect();
    // A timeout is not a failure: the topics may still be created, and the next heartbeat checks again.
    tasks::timeout(CREATE_TIMEOUT, together(creations)).await?.into_iter().find_map(Result::err)
}

/// Creates one internal topic with the member's permissions. The error is a sentence for the member's status.
async fn create_topic(context: &Context, topic: InternalTopic) -> Result<(), String> {
    let name = topic.name;
    // Either permission suffices. `would_allow` does not record a denial on the cluster as a rejected request.
    if !context.would_allow(Operation::Create, Resource::CLUSTER)
        && !context.allows(Operation::Create, Resource::topic(&name))
    {
        return Err(format!("The client is not authorized to create {name}."));
    }

    let config =
        |(name, value): (String, String)| Config { name: name.into(), value: Some(value.into()), ..Default::default() };
    let defaults = auto_create::topic(&context.node.settings, &name);
    // A topology that sets no replication factor gets that of an automatically created topic.
    let topic = Topic {
        num_partitions: topic.partitions,
        replication_factor: if topic.replication_factor > 0 {
            topic.replication_factor
        } else {
            defaults.replication_factor
        },
        configs: topic.configs.into_iter().map(config).collect(),
        ..defaults
    };

    match auto_create::create(context, topic).await.unwrap_or_else(|code| (code, None)) {
        (ErrorCode::None | ErrorCode::TopicAlreadyExists, _) => Ok(()),
        (code, None) => Err(format!("Creating {name} failed with {code}.")),
        (code, Some(reason)) => {
            let reason: String = reason.chars().take(MAX_REASON_CHARS).collect();
            Err(format!("Creating {name} failed with {code}: {reason}"))
        }
    }
}

/// Builds a list of the response from pairs of a name and partitions.
macro_rules! list {
    ($pairs:expr, $element:ident { $name:ident }) => {
        $pairs.map(|($name, partitions)| response::$element { $name, partitions, ..Default::default() }).collect()
    };
}

/// Converts the coordinator's result. Its task lists are either all null or all present, with no warm-up tasks.
fn to_response(answer: StreamsHeartbeatAnswer) -> StreamsGroupHeartbeatResponse {
    let statuses = answer.statuses.into_iter().map(|(status, detail)| response::Status {
        status_code: status as i8,
        status_detail: detail.into(),
        ..Default::default()
    });
    let grouped = |tasks: &BTreeSet<Task>| TaskSets::by_subtopology(tasks).into_iter();
    let listed =
        |topics: BTreeMap<Str, BTreeSet<i32>>| topics.into_iter().map(|(topic, set)| (topic, Vec::from_iter(set)));
    // The partitions behind each member's endpoint, with which an application routes interactive queries.
    let endpoint =
        |((host, port), partitions): ((Str, u16), groups::EndpointPartitions)| response::PartitionsByUserEndpoint {
            user_endpoint: response::UserEndpoint { host, port, ..Default::default() },
            active_partitions: list!(listed(partitions.active), ActivePartition { topic }),
            standby_partitions: list!(listed(partitions.standby), StandbyPartition { topic }),
            ..Default::default()
        };
    let tasks = answer.tasks.as_ref();
    // As in Kafka, an error and the response to a leave carry no settings.
    let is_member = answer.error.is_none() && answer.member_epoch >= 0;
    StreamsGroupHeartbeatResponse {
        error_code: answer.error.code(),
        error_message: answer.message,
        member_id: answer.member_id,
        member_epoch: answer.member_epoch,
        heartbeat_interval_ms: answer.heartbeat_interval_ms,
        task_offset_interval_ms: if is_member { TASK_OFFSET_INTERVAL_MS } else { 0 },
        acceptable_recovery_lag_long: if is_member { ACCEPTABLE_RECOVERY_LAG } else { -1 },
        status: Some(statuses.collect()),
        active_tasks: tasks.map(|tasks| list!(grouped(&tasks.active), ActiveTask { subtopology_id })),
        standby_tasks: tasks.map(|tasks| list!(grouped(&tasks.standby), StandbyTask { subtopology_id })),
        warmup_tasks: tasks.map(|_| Vec::new()),
        endpoint_information_epoch: answer.endpoint_epoch,
        partitions_by_user_endpoint: answer.endpoints.map(|endpoints| endpoints.into_iter().map(endpoint).collect()),
        ..Default::default()
    }
}
