//! ConsumerGroupHeartbeat (68), versions 0–1: the heartbeat of a member of a group with server-side assignment
//! (KIP-848).
//!
//! Behaviour: the coordinator can delay a response that has no changes, and send it as soon as the member's assignment
//! changes.
//! Version notes: 1 topic patterns that the coordinator resolves, and member ids that clients generate (KIP-1082).
//! Authorization: Read on the group, Describe on each topic that is named; a pattern matches only topics that the
//! client may describe.

use groups::{Answer, Command, ConsumerHeartbeat, ConsumerHeartbeatAnswer, Viewer};
use request_path::api::groups::ask;
use request_path::request::{Context, Outcome};
use security::{Operation, Resource};
use types::{ErrorCode, Str, Uuid};
use wire::consumer_group_heartbeat_response::{Assignment, TopicPartition};
use wire::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};

use super::heartbeat;

/// Authorizes the heartbeat, passes it to the group's coordinator, and returns the coordinator's response.
pub(crate) async fn handle(
    context: Context,
    request: ConsumerGroupHeartbeatRequest,
) -> Outcome<ConsumerGroupHeartbeatResponse> {
    // The protocol needs the feature `group.version`, and `consumer` in `group.coordinator.rebalance.protocols`.
    if !ask::serves_consumer_protocol(&context) {
        return rejected(ErrorCode::UnsupportedVersion);
    }
    if !context.allows(Operation::Read, Resource::group(&request.group_id)) {
        return rejected(ErrorCode::GroupAuthorizationFailed);
    }
    // The list is null if the subscription has not changed since the last heartbeat.
    let names = request.subscribed_topic_names.iter().flatten();
    if names.into_iter().any(|name| !context.allows(Operation::Describe, Resource::topic(name))) {
        return rejected(ErrorCode::TopicAuthorizationFailed);
    }

    // Copy the ids, so that a delayed response does not keep the request's buffer allocated.
    let group_id = request.group_id.detached();
    let member_id = request.member_id.detached();
    let command = Command::ConsumerHeartbeat(command(&context, request));
    // `answered` waits for the response. If another request arrives on the connection, which could not overtake this
    // one, it uses the two ids to make the coordinator end the delay.
    match heartbeat::answered(&context, group_id, member_id, command).await {
        // `held` is the time for which the coordinator has delayed the response. The request metrics leave it out.
        Ok((Answer::ConsumerHeartbeat(answer), held)) => Outcome::RespondDelayed(to_response(answer), held),
        // `Done` is a result that has only an error code.
        Ok((Answer::Done(code), _)) | Err(code) => rejected(code),
        // Any other result belongs to another command. Only a bug can cause it, and it gives UNKNOWN_SERVER_ERROR.
        Ok(_) => rejected(ask::UNEXPECTED),
    }
}

/// Converts the request for the coordinator. A rebalance timeout of -1 means that it is unchanged. `new_member_id` is
/// for a member that joins without an id. `is_own_client` means Vltava's client library, whose responses the
/// coordinator may delay by default.
fn command(context: &Context, request: ConsumerGroupHeartbeatRequest) -> ConsumerHeartbeat {
    // The partitions that the member says it has.
    let owned = request.topic_partitions.map(|topics| {
        topics.into_iter().map(|topic| (topic.topic_id, topic.partitions)).collect::<Vec<(Uuid, Vec<i32>)>>()
    });
    ConsumerHeartbeat {
        group_id: request.group_id,
        member_id: request.member_id,
        member_epoch: request.member_epoch,
        instance_id: request.instance_id,
        rack_id: request.rack_id,
        rebalance_timeout_ms: Some(request.rebalance_timeout_ms).filter(|&timeout| timeout != -1),
        topics: request.subscribed_topic_names,
        regex: request.subscribed_topic_regex,
        assignor: request.server_assignor,
        owned,
        client_id: context.client_id().into(),
        client_host: format!("/{}", context.session.host()).into(),
        new_member_id: Str::from(Uuid::from_random(context.node.random.next_16()).to_string()),
        requires_member_id: context.version() >= 1,
        is_own_client: context.session.is_own_client(),
        viewer: viewer(context),
    }
}

/// Decides which topics the principal may describe. It outlives the request, because patterns are matched again when
/// topics are created.
fn viewer(context: &Context) -> Viewer {
    let authorization = context.node.authorization.clone();
    let host = context.session.host();
    let Some(principal) = context.principal().cloned() else { return Viewer::new(|_| false) };
    Viewer::new(move |topic| {
        // `now` returns the current authorizer, so each call sees the latest ACLs.
        authorization.now().decide(&principal, host, Operation::Describe, Resource::topic(topic)).allowed
    })
}

fn to_response(answer: ConsumerHeartbeatAnswer) -> ConsumerGroupHeartbeatResponse {
    let assignment = answer.assignment.map(|topics| Assignment {
        topic_partitions: topics
            .into_iter()
            .map(|(topic_id, numbers)| TopicPartition {
                topic_id,
                partitions: numbers.into_iter().collect(),
                ..TopicPartition::default()
            })
            .collect(),
        ..Assignment::default()
    });
    ConsumerGroupHeartbeatResponse {
        error_code: answer.error.code(),
        error_message: answer.message,
        member_id: answer.member_id,
        member_epoch: answer.member_epoch,
        heartbeat_interval_ms: answer.heartbeat_interval_ms,
        assignment,
        ..ConsumerGroupHeartbeatResponse::default()
    }
}

fn rejected(code: ErrorCode) -> Outcome<ConsumerGroupHeartbeatResponse> {
    ConsumerGroupHeartbeatResponse { error_code: code.code(), ..ConsumerGroupHeartbeatResponse::default() }.into()
}
