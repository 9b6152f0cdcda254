//! ConsumerGroupDescribe (69), versions 0–1: the state and members of groups with server-side assignment (KIP-848).
//!
//! Version notes: 1 adds the protocol of each member. Authorization: Describe on each group. A group fails with
//! TOPIC_AUTHORIZATION_FAILED if a member reads a topic that the client may not describe.

use groups::{
    Answer, Command, ConsumerGroupDescription, ConsumerMemberDescription, DescribeConsumerGroups, Partitions,
};
use request_path::api::groups::ask;
use request_path::request::Context;
use security::{Operation, Resource};
use types::{ErrorCode, Str, Uuid};
use wire::consumer_group_describe_response::{
    Assignment, AssignmentTopicPartition, Group, Member, TargetAssignment, TargetAssignmentTopicPartition,
};
use wire::{ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse};

use crate::api::once::once;
use crate::api::together::{AT_ONCE, together};

/// The codes for a member's protocol in responses.
const CLASSIC_MEMBER: i8 = 0;
const CONSUMER_MEMBER: i8 = 1;

pub(crate) async fn handle(context: Context, request: ConsumerGroupDescribeRequest) -> ConsumerGroupDescribeResponse {
    // Each group is described once, and up to `AT_ONCE` of them concurrently.
    let named = once(&request.group_ids, |group_id| group_id.as_str());
    let mut groups = Vec::with_capacity(named.len());
    for chunk in named.chunks(AT_ONCE) {
        let descriptions: Vec<_> = chunk.iter().map(|&group_id| describe(&context, group_id.clone())).collect();
        groups.extend(together(descriptions).await);
    }
    if request.include_authorized_operations {
        for group in groups.iter_mut().filter(|group| group.error_code == 0) {
            group.authorized_operations = context.allowed_bits(Resource::group(&group.group_id));
        }
    }
    ConsumerGroupDescribeResponse { groups, ..ConsumerGroupDescribeResponse::default() }
}

/// Authorizes one group, and requests its description from its coordinator on this broker.
async fn describe(context: &Context, group_id: Str) -> Group {
    // The consumer protocol can be disabled by its feature or by the configuration.
    if !ask::serves_consumer_protocol(context) {
        return rejected(group_id, ErrorCode::UnsupportedVersion, None);
    }
    if !context.allows(Operation::Describe, Resource::group(&group_id)) {
        return rejected(group_id, ErrorCode::GroupAuthorizationFailed, None);
    }
    if group_id.is_empty() {
        return rejected(group_id, ErrorCode::InvalidGroupId, None);
    }
    let command = Command::DescribeConsumers(DescribeConsumerGroups { group_ids: vec![group_id.clone()] });
    match ask::ask(context, &group_id, command).await {
        Ok(Answer::DescribeConsumers(mut described)) => match described.pop() {
            Some(described) => to_group(context, described),
            None => rejected(group_id, ask::UNEXPECTED, None),
        },
        // `UNEXPECTED` is the error for a result of the wrong type, which only a bug can cause.
        Ok(_) => rejected(group_id, ask::UNEXPECTED, None),
        Err(code) => rejected(group_id, code, None),
    }
}

/// Converts a group for the response. The client must be allowed to describe every topic that a member subscribes to,
/// has, or is meant to get.
fn to_group(context: &Context, group: ConsumerGroupDescription) -> Group {
    if !group.error.is_none() {
        return rejected(group.group_id, group.error, group.error_message);
    }

    let members: Vec<Member> = group.members.into_iter().map(|member| member_of(context, member)).collect();
    let assigned = members.iter().flat_map(|member| &member.assignment.topic_partitions).map(|topic| &topic.topic_name);
    let target = members.iter().flat_map(|member| &member.target_assignment.topic_partitions);
    let named = assigned.chain(target.map(|topic| &topic.topic_name));
    let mut topics = members.iter().flat_map(|member| &member.subscribed_topic_names).chain(named);
    // Unlike `allows`, `would_allow` treats a denial as routine, and does not record it as a rejected request. The
    // error does not name the topic, which the client may not see.
    if topics.any(|topic| !context.would_allow(Operation::Describe, Resource::topic(topic))) {
        let message = "The group has described topic(s) that the client is not authorized to describe.";
        return rejected(group.group_id, ErrorCode::TopicAuthorizationFailed, Some(Str::from_static(message)));
    }

    // Kafka's assignment epoch is the group epoch for which the target assignment was computed.
    Group {
        group_id: group.group_id,
        group_state: Str::from_static(group.state.name()),
        group_epoch: group.epoch,
        assignment_epoch: group.target_epoch,
        assignor_name: group.assignor,
        members,
        ..Group::default()
    }
}

/// Converts a member, with the partitions that it has and those that the target assignment gives it.
fn member_of(context: &Context, described: ConsumerMemberDescription) -> Member {
    let member = described.member;
    let assigned = named(context, &described.assigned).map(|(topic_id, topic_name, partitions)| {
        AssignmentTopicPartition { topic_id, topic_name, partitions, ..AssignmentTopicPartition::default() }
    });
    let target = named(context, &described.target).map(|(topic_id, topic_name, partitions)| {
        TargetAssignmentTopicPartition { topic_id, topic_name, partitions, ..TargetAssignmentTopicPartition::default() }
    });
    Member {
        member_id: described.member_id,
        instance_id: member.instance_id,
        rack_id: member.rack_id,
        member_epoch: member.epoch,
        client_id: member.client_id,
        client_host: member.client_host,
        subscribed_topic_names: member.topics.into_iter().collect(),
        subscribed_topic_regex: Some(member.regex.unwrap_or_default()),
        assignment: Assignment { topic_partitions: assigned.collect(), ..Assignment::default() },
        target_assignment: TargetAssignment { topic_partitions: target.collect(), ..TargetAssignment::default() },
        member_type: if member.classic.is_some() { CLASSIC_MEMBER } else { CONSUMER_MEMBER },
        ..Member::default()
    }
}

/// Adds each topic's name to its id and partitions. Topics that are gone have no name and are left out.
fn named<'p>(context: &Context, partitions: &'p Partitions) -> impl Iterator<Item = (Uuid, Str, Vec<i32>)> + use<'p> {
    let image = context.node.cluster.image().clone();
    partitions.iter().filter_map(move |(&topic_id, numbers)| {
        Some((topic_id, image.topic_by_id(topic_id)?.name.clone(), numbers.iter().copied().collect()))
    })
}

fn rejected(group_id: Str, code: ErrorCode, message: Option<Str>) -> Group {
    Group { group_id, error_code: code.code(), error_message: message, ..Group::default() }
}
