//! DescribeGroups (15), versions 0–6: the state and members of classic groups.
//!
//! Version notes: 3+ authorized operations; 4+ instance ids; 6 a missing group is GROUP_ID_NOT_FOUND, and in earlier
//! versions has the state "Dead" (KIP-1043). Authorization: Describe on each group.

use groups::{Answer, Command, DescribeGroups, DescribedGroup};
use request_path::api::groups::ask;
use request_path::request::Context;
use security::{Operation, Resource};
use types::{ErrorCode, Str};
use wire::describe_groups_response::{Group, Member};
use wire::{DescribeGroupsRequest, DescribeGroupsResponse};

use crate::api::once::once;
use crate::api::together::{AT_ONCE, together};

pub(crate) async fn handle(context: Context, request: DescribeGroupsRequest) -> DescribeGroupsResponse {
    // Each group is described once, and up to `AT_ONCE` of them concurrently.
    let named = once(&request.groups, |group_id| group_id.as_str());
    let mut groups = Vec::with_capacity(named.len());
    for chunk in named.chunks(AT_ONCE) {
        let descriptions: Vec<_> = chunk.iter().map(|&group_id| describe(&context, group_id.clone())).collect();
        groups.extend(together(descriptions).await);
    }
    if request.include_authorized_operations {
        let denied = ErrorCode::GroupAuthorizationFailed.code();
        for group in groups.iter_mut().filter(|group| group.error_code != denied) {
            group.authorized_operations = context.allowed_bits(Resource::group(&group.group_id));
        }
    }
    DescribeGroupsResponse { groups, ..DescribeGroupsResponse::default() }
}

/// Authorizes one group, and requests its description from its coordinator on this broker.
async fn describe(context: &Context, group_id: Str) -> Group {
    if !context.allows(Operation::Describe, Resource::group(&group_id)) {
        return rejected(group_id, ErrorCode::GroupAuthorizationFailed);
    }
    let command = Command::Describe(DescribeGroups {
        group_ids: vec![group_id.clone()],
        reports_missing_group: context.version() >= 6,
    });
    match ask::ask(context, &group_id, command).await {
        Ok(Answer::Describe(mut described)) => match described.pop() {
            Some(described) => to_group(described),
            None => rejected(group_id, ask::UNEXPECTED),
        },
        // `UNEXPECTED` is the error for a result of the wrong type, which only a bug can cause.
        Ok(_) => rejected(group_id, ask::UNEXPECTED),
        Err(code) => rejected(group_id, code),
    }
}

/// Converts the coordinator's description to the response's entry. `rejected` supplies the id and the error code, which
/// is NONE for a success.
fn to_group(group: DescribedGroup) -> Group {
    // A missing group has a state too, which is "Dead".
    let has_state = matches!(group.error, ErrorCode::None | ErrorCode::GroupIdNotFound);
    let members = group.members.into_iter().map(|member| Member {
        member_id: member.member_id,
        group_instance_id: member.instance_id,
        client_id: member.client_id,
        client_host: member.client_host,
        member_metadata: member.metadata,
        member_assignment: member.assignment,
        ..Member::default()
    });
    Group {
        error_message: group.error_message,
        group_state: if has_state { Str::from_static(group.state.name()) } else { Str::EMPTY },
        protocol_type: group.protocol_type,
        protocol_data: group.protocol_name,
        members: members.collect(),
        ..rejected(group.group_id, group.error)
    }
}

/// A group with only its id and error code. `i32::MIN` is the protocol's value for omitted authorized operations.
fn rejected(group_id: Str, code: ErrorCode) -> Group {
    Group { error_code: code.code(), group_id, authorized_operations: i32::MIN, ..Group::default() }
}
