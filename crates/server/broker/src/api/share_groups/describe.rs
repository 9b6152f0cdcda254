//! ShareGroupDescribe (77), version 1: share groups with their members.
//!
//! Authorization: Describe on each group, and on every topic that its members read.

use groups::{ShareGroup, ShareMember};
use metadata::ClusterImage;
use request_path::request::Context;
use security::{Operation, Resource};
use types::{ErrorCode, Str};
use wire::share_group_describe_response::{Assignment, Group, Member, TopicPartition};
use wire::{ShareGroupDescribeRequest, ShareGroupDescribeResponse};

use super::ask::{self, Error};
use crate::api::once::once;
use crate::api::together::{AT_ONCE, together};

pub(crate) async fn handle(context: Context, request: ShareGroupDescribeRequest) -> ShareGroupDescribeResponse {
    // Each group is described once, and up to `AT_ONCE` of them concurrently.
    let named = once(&request.group_ids, |group_id| group_id.as_str());
    let mut groups = Vec::with_capacity(named.len());
    for chunk in named.chunks(AT_ONCE) {
        let descriptions: Vec<_> = chunk.iter().map(|&group_id| describe(&context, group_id)).collect();
        for (result, &group_id) in together(descriptions).await.into_iter().zip(chunk) {
            let group = match result {
                Ok(group) if request.include_authorized_operations => {
                    Group { authorized_operations: context.allowed_bits(Resource::group(group_id)), ..group }
                }
                Ok(group) => group,
                Err((code, error_message)) => Group { error_code: code.code(), error_message, ..Group::default() },
            };
            groups.push(Group { group_id: group_id.clone(), ..group });
        }
    }
    ShareGroupDescribeResponse { groups, ..Default::default() }
}

/// Describes one group, except for its id. Fails unless the client may describe every topic that a member subscribes to
/// or is assigned.
async fn describe(context: &Context, group_id: &Str) -> Result<Group, Error> {
    // This fails if share groups are disabled, or if the client lacks Describe on the group.
    ask::check(context, Operation::Describe, group_id)?;
    // The group's coordinator on this broker returns a copy of the group's state.
    let group = ask::group(context, group_id).await?;
    let image = context.node.cluster.image();
    let members: Vec<_> = group.members.iter().map(|(id, state)| member(&image, &group, id, state)).collect();

    let assigned = members.iter().flat_map(|member| &member.assignment.topic_partitions).map(|topic| &topic.topic_name);
    let mut topics = members.iter().flat_map(|member| &member.subscribed_topic_names).chain(assigned);
    // `would_allow` checks the ACLs, but does not record a denial as a rejected request.
    if topics.any(|topic| !context.would_allow(Operation::Describe, Resource::topic(topic))) {
        let message = "The group reads topics that the client is not authorized to describe.";
        return Err((ErrorCode::TopicAuthorizationFailed, Some(Str::from_static(message))));
    }

    // A group that AlterShareGroupOffsets created may have no record of an epoch, and Kafka reports 1 then.
    // `target_epoch` is the epoch of the target assignment. Vltava has no other assignor for share groups than
    // `simple`.
    Ok(Group {
        group_state: Str::from_static(group.state()),
        group_epoch: group.epoch.max(1),
        assignment_epoch: group.target_epoch.max(1),
        assignor_name: Str::from_static("simple"),
        members,
        ..Group::default()
    })
}

/// Converts a member for the response. Assigned topics that have been deleted are left out.
fn member(image: &ClusterImage, group: &ShareGroup, id: &Str, member: &ShareMember) -> Member {
    let assignment = group.assignments.get(id).cloned().unwrap_or_default();
    let topics = assignment.partitions.iter().filter_map(|(&topic_id, numbers)| {
        let topic_name = image.topic_by_id(topic_id)?.name.clone();
        Some(TopicPartition {
            topic_id,
            topic_name,
            partitions: numbers.iter().copied().collect(),
            ..Default::default()
        })
    });
    Member {
        member_id: id.clone(),
        rack_id: member.rack_id.clone(),
        member_epoch: assignment.epoch,
        client_id: member.client_id.clone(),
        client_host: member.client_host.clone(),
        subscribed_topic_names: member.topics.iter().cloned().collect(),
        assignment: Assignment { topic_partitions: topics.collect(), ..Default::default() },
        ..Member::default()
    }
}
