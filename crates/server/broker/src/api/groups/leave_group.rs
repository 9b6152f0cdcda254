//! LeaveGroup (13), versions 0–5: members leave at once instead of timing out.
//!
//! Version notes: 3+ several members, also by instance id (KIP-345). Authorization: Read on the group.

use groups::{Answer, Command, LeaveAnswer, LeaveGroup, LeavingMember};
use request_path::api::groups::ask;
use request_path::request::Context;
use security::{Operation, Resource};
use types::ErrorCode;
use wire::leave_group_response::Member;
use wire::{LeaveGroupRequest, LeaveGroupResponse};

pub(crate) async fn handle(context: Context, request: LeaveGroupRequest) -> LeaveGroupResponse {
    if !context.allows(Operation::Read, Resource::group(&request.group_id)) {
        return rejected(ErrorCode::GroupAuthorizationFailed);
    }

    let has_member_list = context.version() >= 3;
    let reasons: Vec<_> = request.members.iter().map(|member| member.reason.clone()).collect();
    let members = if has_member_list {
        let members = request.members.into_iter();
        members.map(|each| LeavingMember { member_id: each.member_id, instance_id: each.group_instance_id }).collect()
    } else {
        vec![LeavingMember { member_id: request.member_id, instance_id: None }]
    };

    let group_id = request.group_id.clone();
    let command = Command::Leave(LeaveGroup { group_id: request.group_id, members });
    // `ask` submits the command to the group's coordinator, and waits for the result.
    match ask::ask(&context, &group_id, command).await {
        Ok(Answer::Leave(answer)) => {
            // The broker keeps a history of rebalances for the operator, which shows why members have left.
            let log = &context.node.broker().groups.counted().decisions.log;
            // The results are in the order of the request. Before version 3, that has no list of members, and the added
            // `None` is the single member's reason.
            let reasons = reasons.into_iter().chain([None]);
            for (member, reason) in answer.members.iter().zip(reasons).filter(|(member, _)| member.error.is_none()) {
                if let Some(reason) = reason.filter(|reason| !reason.is_empty()) {
                    log.left(&group_id, &member.member_id, &reason, context.node.clock.monotonic());
                } else if !context.session.is_librdkafka() && !context.session.is_own_client() {
                    // Without a reason, the history may infer an exceeded `max.poll.interval.ms` from the member's
                    // rebalance timeout. librdkafka and Vltava's client send that interval as the timeout, but others
                    // need not: aiokafka sends its session timeout, and Sarama has no poll interval.
                    log.rebalances.forget_poll_interval(&group_id, &member.member_id);
                }
            }
            to_response(answer, has_member_list)
        }
        // Only a bug can make the coordinator return the result of another command.
        Ok(_) => rejected(ask::UNEXPECTED),
        Err(code) => rejected(code),
    }
}

fn to_response(answer: LeaveAnswer, has_member_list: bool) -> LeaveGroupResponse {
    if !has_member_list {
        // With one member there is one error: the request's or the member's.
        let member = answer.members.first().map_or(ErrorCode::None, |member| member.error);
        return rejected(if answer.error.is_none() { member } else { answer.error });
    }
    let members = answer.members.into_iter().map(|member| Member {
        member_id: member.member_id,
        group_instance_id: member.instance_id,
        error_code: member.error.code(),
        ..Member::default()
    });
    LeaveGroupResponse { members: members.collect(), ..rejected(answer.error) }
}

/// A response with only a top-level code, which can also be that of a success.
fn rejected(code: ErrorCode) -> LeaveGroupResponse {
    LeaveGroupResponse { error_code: code.code(), ..LeaveGroupResponse::default() }
}
