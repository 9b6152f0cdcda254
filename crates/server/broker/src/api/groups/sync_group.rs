//! SyncGroup (14), versions 0–5: the group leader submits the assignment, and each member receives its part.
//!
//! Version notes: 3+ static members; 5+ protocol type and name are checked and returned (KIP-559).
//! Authorization: Read on the group.

use groups::{Answer, Command, SyncGroup};
use request_path::api::groups::ask;
use request_path::request::Context;
use security::{Operation, Resource};
use types::ErrorCode;
use wire::{SyncGroupRequest, SyncGroupResponse};

pub(crate) async fn handle(context: Context, request: SyncGroupRequest) -> SyncGroupResponse {
    if !context.allows(Operation::Read, Resource::group(&request.group_id)) {
        return rejected(ErrorCode::GroupAuthorizationFailed);
    }
    // Version 5 requires both fields. If a client omits one, the coordinator cannot check it.
    if context.version() >= 5 && (request.protocol_type.is_none() || request.protocol_name.is_none()) {
        return rejected(ErrorCode::InconsistentGroupProtocol);
    }
    // The response waits for the group leader's assignment, which may take minutes. `detached` copies the id, so that
    // the request's buffer is freed meanwhile.
    let group_id = request.group_id.detached();
    let command = command(request);
    // `ask` runs the command on the group's coordinator, and fails if this broker cannot act as that.
    match ask::ask(&context, &group_id, command).await {
        Ok(Answer::Sync(answer)) => SyncGroupResponse {
            error_code: answer.error.code(),
            protocol_type: answer.protocol_type,
            protocol_name: answer.protocol_name,
            assignment: answer.assignment,
            ..SyncGroupResponse::default()
        },
        // `UNEXPECTED` is the error for a result of the wrong type, which only a bug can cause.
        Ok(_) => rejected(ask::UNEXPECTED),
        Err(code) => rejected(code),
    }
}

fn command(request: SyncGroupRequest) -> Command {
    let assignments = request.assignments.into_iter().map(|each| (each.member_id, each.assignment));
    Command::Sync(SyncGroup {
        group_id: request.group_id,
        generation: request.generation_id,
        member_id: request.member_id,
        instance_id: request.group_instance_id,
        protocol_type: request.protocol_type,
        protocol_name: request.protocol_name,
        assignments: assignments.collect(),
    })
}

fn rejected(code: ErrorCode) -> SyncGroupResponse {
    SyncGroupResponse { error_code: code.code(), ..SyncGroupResponse::default() }
}
