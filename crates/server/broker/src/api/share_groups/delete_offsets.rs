//! DeleteShareGroupOffsets (92), version 0: deletes the state that an empty share group has for some topics.
//!
//! Authorization: Delete on the group, Read on each topic.

use groups::ShareCommand;
use request_path::request::Context;
use security::{Operation, Resource};
use types::{ErrorCode, Str, Uuid};
use wire::delete_share_group_offsets_response::Response;
use wire::{DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse};

use super::ask::{self, Error};

const NO_OFFSETS: Str = Str::from_static("There is no offset information to delete.");
const MIRRORED: Str =
    Str::from_static("A mirror would copy the offsets again: reset them, or add the group to groups.exclude.");

pub(crate) async fn handle(
    context: Context,
    request: DeleteShareGroupOffsetsRequest,
) -> DeleteShareGroupOffsetsResponse {
    match delete(&context, &request).await {
        Ok(responses) => DeleteShareGroupOffsetsResponse { responses, ..Default::default() },
        Err((code, error_message)) => {
            DeleteShareGroupOffsetsResponse { error_code: code.code(), error_message, ..Default::default() }
        }
    }
}

/// Deletes the state of the valid topics, and returns a result for every topic of the request.
async fn delete(context: &Context, request: &DeleteShareGroupOffsetsRequest) -> Result<Vec<Response>, Error> {
    // This checks the permission on the group, and that share groups are enabled.
    ask::check(context, Operation::Delete, &request.group_id)?;
    let ids: Vec<_> =
        request.topics.iter().map(|topic| topic_id(context, &request.group_id, &topic.topic_name)).collect();
    // The command gets the ids of the valid topics. `None` would delete the state of all topics.
    let command = ShareCommand::DeleteOffsets(Some(ids.iter().flatten().copied().collect()));
    // `change` runs the command on the group's coordinator. It returns the errors of the partitions whose state was not
    // deleted, by topic id and partition.
    let failures = ask::change(context, &request.group_id, command).await?;

    let responses = request.topics.iter().zip(ids).map(|(topic, id)| {
        // The failures are by partition, and a topic reports the first of its own.
        let failure = id.ok().and_then(|id| failures.range((id, 0)..=(id, i32::MAX)).next()).map(|(_, code)| *code);
        Response {
            topic_name: topic.topic_name.clone(),
            topic_id: id.unwrap_or(Uuid::ZERO),
            error_code: id.err().or(failure).map_or(0, ErrorCode::code),
            // The coordinator reports a topic for which the group has no state as UNKNOWN_TOPIC_OR_PARTITION.
            error_message: match (id, failure) {
                (Err(ErrorCode::PolicyViolation), _) => Some(MIRRORED),
                (_, Some(ErrorCode::UnknownTopicOrPartition)) => Some(NO_OFFSETS),
                _ => None,
            },
            ..Response::default()
        }
    });
    Ok(responses.collect())
}

/// The id of a topic whose offsets the caller may delete, or the error for that topic.
fn topic_id(context: &Context, group_id: &str, name: &str) -> Result<Uuid, ErrorCode> {
    if !context.allows(Operation::Read, Resource::topic(name)) {
        return Err(ErrorCode::TopicAuthorizationFailed);
    }
    let image = context.node.cluster.image();
    // A mirror copies these offsets from another cluster, and would bring deleted ones back.
    if mirrors::mirror_of_group(&image, group_id, Some(name)).is_some() {
        return Err(ErrorCode::PolicyViolation);
    }
    image.topic(name).map(|topic| topic.id).ok_or(ErrorCode::UnknownTopicOrPartition)
}
