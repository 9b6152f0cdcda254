//! JoinGroup (11), versions 0–9: a member joins a classic group, or joins again.
//!
//! Version notes: 4+ a member without an id is assigned one and must rejoin (KIP-394); 5+ static members (KIP-345); 7+
//! the protocol may be null in the response; 9+ the response may instruct the leader to skip the assignment.
//! Authorization: Read on the group.

use groups::{Answer, Command, JoinAnswer, JoinGroup, new_member_id};
use request_path::api::groups::ask;
use request_path::request::Context;
use security::{Operation, Resource};
use types::{ErrorCode, Str};
use wire::join_group_response::Member;
use wire::{JoinGroupRequest, JoinGroupResponse};

pub(crate) async fn handle(context: Context, request: JoinGroupRequest) -> JoinGroupResponse {
    if !context.allows(Operation::Read, Resource::group(&request.group_id)) {
        return rejected(&context, ErrorCode::GroupAuthorizationFailed, request.member_id);
    }
    // The response may take minutes. Copy the ids, so that the request's buffer is freed meanwhile.
    let group_id = request.group_id.detached();
    let member_id = request.member_id.detached();
    let command = command(&context, request);
    match ask::ask(&context, &group_id, command).await {
        Ok(Answer::Join(answer)) => to_response(&context, answer),
        // `UNEXPECTED` is the error for a result of the wrong type, which only a bug can cause.
        Ok(_) => rejected(&context, ask::UNEXPECTED, member_id),
        Err(code) => rejected(&context, code, member_id),
    }
}

/// Converts the request for the coordinator. `new_member_id` is used only if the member has no id yet. The host has a
/// leading slash, as in Kafka.
fn command(context: &Context, request: JoinGroupRequest) -> Command {
    let random = context.node.random.next_16();
    Command::Join(JoinGroup {
        new_member_id: new_member_id(context.client_id(), request.group_instance_id.as_deref(), random),
        requires_known_member_id: context.version() >= 4,
        supports_skipping_assignment: context.version() >= 9,
        client_id: context.client_id().into(),
        client_host: format!("/{}", context.session.host()).into(),
        group_id: request.group_id,
        member_id: request.member_id,
        instance_id: request.group_instance_id,
        protocol_type: request.protocol_type,
        protocols: request.protocols.into_iter().map(|protocol| (protocol.name, protocol.metadata)).collect(),
        session_timeout_ms: request.session_timeout_ms,
        rebalance_timeout_ms: request.rebalance_timeout_ms,
    })
}

/// Converts the coordinator's result. Only the group leader gets the members, from whose metadata it computes the
/// assignment.
fn to_response(context: &Context, answer: JoinAnswer) -> JoinGroupResponse {
    let members = answer.members.into_iter().map(|member| Member {
        member_id: member.member_id,
        group_instance_id: member.instance_id,
        metadata: member.metadata,
        ..Member::default()
    });
    JoinGroupResponse {
        error_code: answer.error.code(),
        generation_id: answer.generation,
        protocol_type: answer.protocol_type,
        protocol_name: protocol_name(context, answer.protocol_name),
        leader: answer.leader,
        skip_assignment: answer.skip_assignment,
        member_id: answer.member_id,
        members: members.collect(),
        ..JoinGroupResponse::default()
    }
}

/// The field is not nullable before version 7.
fn protocol_name(context: &Context, name: Option<Str>) -> Option<Str> {
    if context.version() < 7 { Some(name.unwrap_or_default()) } else { name }
}

fn rejected(context: &Context, code: ErrorCode, member_id: Str) -> JoinGroupResponse {
    JoinGroupResponse {
        error_code: code.code(),
        generation_id: -1,
        protocol_name: protocol_name(context, None),
        member_id,
        ..JoinGroupResponse::default()
    }
}
