//! ShareGroupHeartbeat (76), version 1: a member of a share group joins, gets its partitions, or leaves.
//!
//! Authorization: Read on the group, Describe on each subscribed topic.

use groups::{Partitions, ShareAnswer, ShareCommand, ShareHeartbeat};
use request_path::request::Context;
use security::{Operation, Resource};
use types::ErrorCode;
use wire::share_group_heartbeat_response::{Assignment, TopicPartition};
use wire::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};

use super::ask::{self, Error};

pub(crate) async fn handle(context: Context, request: ShareGroupHeartbeatRequest) -> ShareGroupHeartbeatResponse {
    heartbeat(&context, request).await.unwrap_or_else(|(code, error_message)| ShareGroupHeartbeatResponse {
        error_code: code.code(),
        error_message,
        ..Default::default()
    })
}

/// Authorizes the heartbeat, sends it to the group's coordinator, and creates `__share_group_state` if it is missing.
async fn heartbeat(
    context: &Context,
    request: ShareGroupHeartbeatRequest,
) -> Result<ShareGroupHeartbeatResponse, Error> {
    // This also fails if share groups are disabled.
    ask::check(context, Operation::Read, &request.group_id)?;
    // The names are null if the subscription has not changed.
    if request
        .subscribed_topic_names
        .iter()
        .flatten()
        .any(|name| !context.allows(Operation::Describe, Resource::topic(name)))
    {
        return Err((ErrorCode::TopicAuthorizationFailed, None));
    }

    // The host has a leading slash, as Java prints an address. `is_own_client` means Vltava's client library, for which
    // the coordinator may choose a shorter heartbeat interval.
    let command = ShareCommand::Heartbeat(ShareHeartbeat {
        member_id: request.member_id.clone(),
        member_epoch: request.member_epoch,
        rack_id: request.rack_id,
        topics: request.subscribed_topic_names,
        client_id: context.client_id().into(),
        client_host: format!("/{}", context.session.host()).into(),
        is_own_client: context.session.is_own_client(),
    });
    // `assignment` is `None` if the member knows its partitions already.
    let ShareAnswer::Heartbeat { member_epoch, interval_ms, assignment } =
        ask::ask(context, &request.group_id, command).await?
    else {
        // Only a bug can make the coordinator return the result of another command.
        return Err((ErrorCode::UnknownServerError, None));
    };

    // The result is ignored: without the topic the member gets no partitions, and its next heartbeat tries again.
    ask::create_state_topic(context).await;
    Ok(ShareGroupHeartbeatResponse {
        member_id: Some(request.member_id),
        member_epoch,
        heartbeat_interval_ms: interval_ms,
        assignment: assignment.map(listed),
        ..Default::default()
    })
}

fn listed(partitions: Partitions) -> Assignment {
    let topics = partitions.into_iter().map(|(topic_id, numbers)| TopicPartition {
        topic_id,
        partitions: numbers.into_iter().collect(),
        ..Default::default()
    });
    Assignment { topic_partitions: topics.collect(), ..Default::default() }
}
