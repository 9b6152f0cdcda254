//! DeleteGroups (42), versions 0–3: removes empty groups and their offsets. Authorization: Delete on each group.

use groups::{Answer, Command, DeleteGroups};
use request_path::api::groups::ask;
use request_path::request::Context;
use security::{Operation, Resource};
use types::{ErrorCode, Str};
use wire::delete_groups_response::Result as Deleted;
use wire::{DeleteGroupsRequest, DeleteGroupsResponse};

use crate::api::once::once;
use crate::api::share_groups;
use crate::api::together::{AT_ONCE, together};

pub(crate) async fn handle(context: Context, request: DeleteGroupsRequest) -> DeleteGroupsResponse {
    // `once` drops repeated ids. A second deletion of a group would fail, and a client would take that for the result.
    let named = once(&request.groups_names, |group_id| group_id.as_str());
    let mut results = Vec::with_capacity(named.len());
    // Up to `AT_ONCE` deletions run concurrently, so that a coordinator commits their records together.
    for chunk in named.chunks(AT_ONCE) {
        let deletions: Vec<_> = chunk.iter().map(|&group_id| delete(&context, group_id.clone())).collect();
        results.extend(together(deletions).await);
    }
    DeleteGroupsResponse { results, ..DeleteGroupsResponse::default() }
}

/// The mirror that would copy the group's offsets from its source cluster again, if there is one.
/// A mirror replicates topics and consumer offsets from another cluster into this one.
fn mirror_of(context: &Context, group_id: &str) -> Option<Str> {
    let any_topic = None;
    mirrors::mirror_of_group(&context.node.cluster.image(), group_id, any_topic)
}

/// Deletes one group. A share group's state in the share coordinators is deleted first, and a failure there keeps the
/// group. That step succeeds at once for a group of another type.
async fn delete(context: &Context, group_id: Str) -> Deleted {
    let code = if !context.allows(Operation::Delete, Resource::group(&group_id)) {
        ErrorCode::GroupAuthorizationFailed
    // The deletion would not last, so it is rejected.
    } else if let Some(mirror) = mirror_of(context, &group_id) {
        let message = format!("Mirror '{mirror}' would copy the group again: reset it, or add it to groups.exclude.");
        let error_code = ErrorCode::PolicyViolation.code();
        return Deleted { group_id, error_code, error_message: Some(message.into()), ..Deleted::default() };
    } else if let Err(code) = share_groups::ask::delete_state(context, &group_id).await {
        code
    } else {
        let command = Command::DeleteGroups(DeleteGroups { group_ids: vec![group_id.clone()] });
        // `ask` sends the command to the group's coordinator on this broker. `UNEXPECTED` is the error for a result of
        // the wrong type, which only a bug can cause.
        match ask::ask(context, &group_id, command).await {
            Ok(Answer::DeleteGroups(deleted)) => deleted.first().map_or(ask::UNEXPECTED, |group| group.error),
            Ok(_) => ask::UNEXPECTED,
            Err(code) => code,
        }
    };
    Deleted { group_id, error_code: code.code(), ..Deleted::default() }
}
