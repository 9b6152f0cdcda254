//! ListGroups (16), versions 0–5: the groups that this node coordinates.
//!
//! Version notes: 4+ filter by state; 5+ filter by type. Authorization: Describe on the cluster lists all groups.
//! Otherwise each group needs Describe.

use groups::{Answer, Command, ListGroups};
use request_path::request::Context;
use security::{Operation, Resource};
use types::{ErrorCode, Str};
use wire::list_groups_response::Group;
use wire::{ListGroupsRequest, ListGroupsResponse};

pub(crate) async fn handle(context: Context, request: ListGroupsRequest) -> ListGroupsResponse {
    let command = Command::List(ListGroups { states: request.states_filter, types: request.types_filter });
    // Each partition of `__consumer_offsets` that this broker leads has a coordinator. If one is loading or fails, the
    // response has an error, and still lists the groups of the others.
    let (answers, loading) = context.node.broker().groups.ask_all(command).await;
    let mut error = if loading { ErrorCode::CoordinatorLoadInProgress } else { ErrorCode::None };

    let mut groups = Vec::new();
    for answer in answers {
        match answer {
            Answer::List(Ok(listed)) => groups.extend(listed),
            // `Done` is a result that has only an error code.
            Answer::List(Err(code)) | Answer::Done(code) => error = code,
            // Only a bug can return the result of another command. The code is UNKNOWN_SERVER_ERROR.
            _ => error = request_path::api::groups::ask::UNEXPECTED,
        }
    }

    // `would_allow` only filters: it does not count a denial as a rejected request.
    let sees_all = context.would_allow(Operation::Describe, Resource::CLUSTER);
    let groups = groups
        .into_iter()
        .filter(|group| sees_all || context.would_allow(Operation::Describe, Resource::group(&group.group_id)))
        .map(|group| Group {
            group_id: group.group_id,
            protocol_type: group.protocol_type,
            group_state: Str::from_static(group.state),
            group_type: Str::from_static(group.group_type.name()),
            ..Group::default()
        });
    ListGroupsResponse { error_code: error.code(), groups: groups.collect(), ..ListGroupsResponse::default() }
}
