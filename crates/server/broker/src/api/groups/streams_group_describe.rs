//! StreamsGroupDescribe (89), versions 0–1: streams groups with their topology and members (KIP-1071).
//!
//! Version 1 adds the assignor. Like Kafka without a plug-in, the broker stores no topology descriptions (KIP-1331).
//! Authorization: Describe on each group and on all topics of its topology.

use groups::{Answer, Command, StreamsGroupDescription, StreamsMemberDescription, TaskSets};
use request_path::api::groups::ask;
use request_path::request::Context;
use security::{Operation, Resource};
use streams_plan::Subtopology;
use types::{ErrorCode, Str};
use wire::streams_group_describe_response::{self as response, Group};
use wire::{StreamsGroupDescribeRequest, StreamsGroupDescribeResponse};

use crate::api::once::once;
use crate::api::together::{AT_ONCE, together};

/// The status that tells a client which has requested the topology description that none is stored.
const DESCRIPTION_NOT_STORED: i8 = 1;

pub(crate) async fn handle(context: Context, request: StreamsGroupDescribeRequest) -> StreamsGroupDescribeResponse {
    // Each group is described once, and up to `AT_ONCE` of them concurrently.
    let named = once(&request.group_ids, |group_id| group_id.as_str());
    let mut groups = Vec::with_capacity(named.len());
    for chunk in named.chunks(AT_ONCE) {
        let descriptions = together(chunk.iter().map(|&group_id| describe(&context, group_id)).collect()).await;
        groups.extend(chunk.iter().zip(descriptions).map(|(&group_id, described)| match described {
            Ok(group) if request.include_topology_description => {
                Group { topology_description_status: DESCRIPTION_NOT_STORED, ..to_group(group_id.clone(), group) }
            }
            Ok(group) => to_group(group_id.clone(), group),
            Err((code, error_message)) => {
                Group { group_id: group_id.clone(), error_code: code.code(), error_message, ..Group::default() }
            }
        }));
    }
    if request.include_authorized_operations {
        for group in groups.iter_mut().filter(|group| group.error_code == 0) {
            group.authorized_operations = context.allowed_bits(Resource::group(&group.group_id));
        }
    }
    StreamsGroupDescribeResponse { groups, ..Default::default() }
}

/// Requests a group's description from its coordinator. Fails unless the client may describe the group and every topic
/// of its topology.
async fn describe(context: &Context, group_id: &Str) -> Result<StreamsGroupDescription, (ErrorCode, Option<Str>)> {
    if !ask::serves_streams_protocol(context) {
        return Err((ErrorCode::UnsupportedVersion, Some(Str::from_static(ask::STREAMS_DISABLED))));
    }
    if !context.allows(Operation::Describe, Resource::group(group_id)) {
        return Err((ErrorCode::GroupAuthorizationFailed, None));
    }

    let group = match ask::ask(context, group_id, Command::DescribeStreams(group_id.clone())).await {
        Ok(Answer::DescribeStreams(described)) => described?,
        Ok(_) => return Err((ask::UNEXPECTED, None)),
        Err(code) => return Err((code, None)),
    };

    let may_describe = |subtopology: &Subtopology| {
        let internal =
            subtopology.repartition_source_topics.iter().chain(&subtopology.changelog_topics).map(|topic| &topic.name);
        let mut topics = subtopology.source_topics.iter().chain(&subtopology.repartition_sink_topics).chain(internal);
        topics.all(|topic| context.would_allow(Operation::Describe, Resource::topic(topic)))
    };
    if !group.subtopologies.iter().all(may_describe) {
        let message = "The group uses topics that the client is not authorized to describe.";
        return Err((ErrorCode::TopicAuthorizationFailed, Some(Str::from_static(message))));
    }
    Ok(group)
}

/// Converts a description. The coordinator always uses the sticky assignor.
fn to_group(group_id: Str, group: StreamsGroupDescription) -> Group {
    let subtopologies = Some(group.subtopologies.into_iter().map(to_subtopology).collect());
    Group {
        group_id,
        group_state: Str::from_static(group.state.name()),
        assignor_name: Some(Str::from_static("sticky")),
        group_epoch: group.epoch,
        assignment_epoch: group.target_epoch,
        topology: Some(response::Topology { epoch: group.topology_epoch, subtopologies, ..Default::default() }),
        members: group.members.into_iter().map(to_member).collect(),
        ..Group::default()
    }
}

/// Builds a list of internal topics. The generated element types differ only in name.
macro_rules! topics {
    ($list:expr, $topic:ident, $config:ident) => {
        $list
            .into_iter()
            .map(|topic| response::$topic {
                name: topic.name.into(),
                partitions: topic.partitions,
                replication_factor: topic.replication_factor,
                topic_configs: (topic.configs.into_iter())
                    .map(|(key, value)| response::$config {
                        key: key.into(),
                        value: value.into(),
                        ..Default::default()
                    })
                    .collect(),
                ..Default::default()
            })
            .collect()
    };
}

fn to_subtopology(subtopology: Subtopology) -> response::Subtopology {
    response::Subtopology {
        subtopology_id: subtopology.id.into(),
        source_topics: subtopology.source_topics.into_iter().map(Str::from).collect(),
        repartition_sink_topics: subtopology.repartition_sink_topics.into_iter().map(Str::from).collect(),
        state_changelog_topics: topics!(
            subtopology.changelog_topics,
            StateChangelogTopic,
            StateChangelogTopicTopicConfig
        ),
        repartition_source_topics: topics!(
            subtopology.repartition_source_topics,
            RepartitionSourceTopic,
            RepartitionSourceTopicTopicConfig
        ),
        ..Default::default()
    }
}

/// Builds a list of tasks.
macro_rules! tasks {
    ($tasks:expr, $element:ident) => {
        TaskSets::by_subtopology(&$tasks)
            .into_iter()
            .map(|(subtopology_id, partitions)| response::$element { subtopology_id, partitions, ..Default::default() })
            .collect()
    };
}

/// Converts a member, with the tasks that it has and those that the target assignment gives it.
/// Warm-up tasks are not supported, so their lists stay empty. So do the task offsets, which the description lacks.
fn to_member(member: StreamsMemberDescription) -> response::Member {
    let metadata = member.metadata;
    let endpoint = metadata.user_endpoint.map(|endpoint| response::UserEndpoint {
        host: endpoint.host,
        port: endpoint.port,
        ..Default::default()
    });
    let tags = metadata.client_tags.into_iter();
    response::Member {
        member_id: member.member_id,
        member_epoch: member.epoch,
        instance_id: metadata.instance_id,
        rack_id: metadata.rack_id,
        client_id: metadata.client_id,
        client_host: metadata.client_host,
        topology_epoch: metadata.topology_epoch,
        process_id: metadata.process_id,
        user_endpoint: endpoint,
        client_tags: tags
            .map(|tag| response::ClientTag { key: tag.key, value: tag.value, ..Default::default() })
            .collect(),
        assignment: response::Assignment {
            active_tasks: tasks!(member.tasks.active, AssignmentActiveTask),
            standby_tasks: tasks!(member.tasks.standby, AssignmentStandbyTask),
            ..Default::default()
        },
        target_assignment: response::TargetAssignment {
            active_tasks: tasks!(member.target.active, TargetAssignmentActiveTask),
            standby_tasks: tasks!(member.target.standby, TargetAssignmentStandbyTask),
            ..Default::default()
        },
        ..Default::default()
    }
}
