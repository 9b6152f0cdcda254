//! AlterShareGroupOffsets (91), version 0: sets the start offsets of an empty share group, and clears the state of its
//! records. A group that does not exist is created.
//!
//! Authorization: Read on the group and on each topic.

use std::collections::BTreeMap;

use groups::ShareCommand;
use request_path::request::Context;
use security::{Operation, Resource};
use types::{ErrorCode, NO_OFFSET, Offset, Str, Uuid};
use wire::alter_share_group_offsets_request::Topic;
use wire::alter_share_group_offsets_response::{Partition, Response};
use wire::{AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse};

use super::ask::{self, Error};

const NO_STATE_TOPIC: &str =
    "Cannot create __share_group_state. Check share.coordinator.state.topic.replication.factor.";

pub(crate) async fn handle(context: Context, request: AlterShareGroupOffsetsRequest) -> AlterShareGroupOffsetsResponse {
    match alter(&context, &request).await {
        Ok(responses) => AlterShareGroupOffsetsResponse { responses, ..Default::default() },
        Err((code, error_message)) => {
            AlterShareGroupOffsetsResponse { error_code: code.code(), error_message, ..Default::default() }
        }
    }
}

/// Sets the offsets of the valid partitions, and returns a result for every partition of the request.
async fn alter(context: &Context, request: &AlterShareGroupOffsetsRequest) -> Result<Vec<Response>, Error> {
    // This checks the ACL on the group, and also fails if share groups are disabled.
    ask::check(context, Operation::Read, &request.group_id)?;
    let mut offsets = BTreeMap::new();
    let mut responses: Vec<_> = request.topics.iter().map(|topic| check_topic(context, topic, &mut offsets)).collect();
    // The start offsets are stored in `__share_group_state`, which is created at its first use.
    if !offsets.is_empty() && !ask::create_state_topic(context).await {
        return Err((ErrorCode::CoordinatorNotAvailable, Some(Str::from_static(NO_STATE_TOPIC))));
    }

    // A mirror copies a topic and its groups' start offsets from another cluster, and its first copy of the offsets
    // would replace this reset. The group records a reset only for topics whose offsets were already copied, so
    // `preparation` enters the mirrored topics as copied. It is `None` if no topic is mirrored.
    let preparation = mirrors::prepare_share_reset(&context.node.cluster.image(), &offsets);
    if let Some(command) = preparation {
        ask::change(context, &request.group_id, command).await?;
    }

    // `change` runs a command in the group's coordinator. It fails if the whole command is rejected, as for a group
    // with members. `failures` has the partitions whose share state could not be changed.
    let failures = ask::change(context, &request.group_id, ShareCommand::AlterOffsets(offsets)).await?;
    for topic in &mut responses {
        for partition in &mut topic.partitions {
            if let Some(code) = failures.get(&(topic.topic_id, partition.partition_index)) {
                partition.error_code = code.code();
            }
        }
    }

    Ok(responses)
}

/// Builds a topic's response with the errors that this broker can find, and adds the valid partitions to `offsets`.
/// A start offset of -1 (`NO_OFFSET`) is valid: the partition's leader then applies `share.auto.offset.reset`.
fn check_topic(context: &Context, topic: &Topic, offsets: &mut BTreeMap<(Uuid, i32), Offset>) -> Response {
    let image = context.node.cluster.image();
    let is_allowed = context.allows(Operation::Read, Resource::topic(&topic.topic_name));
    // An unauthorized caller must not learn whether the topic exists, or its id.
    let found = image.topic(&topic.topic_name).filter(|_| is_allowed);
    let topic_id = found.map_or(Uuid::ZERO, |topic| topic.id);
    let partitions = topic.partitions.iter().map(|partition| {
        let code = if !is_allowed {
            ErrorCode::TopicAuthorizationFailed
        } else if !found.is_some_and(|topic| topic.partitions.contains_key(&partition.partition_index)) {
            ErrorCode::UnknownTopicOrPartition
        } else if partition.start_offset < NO_OFFSET {
            ErrorCode::InvalidRequest
        } else {
            offsets.insert((topic_id, partition.partition_index), partition.start_offset);
            ErrorCode::None
        };
        Partition { partition_index: partition.partition_index, error_code: code.code(), ..Partition::default() }
    });
    Response { topic_name: topic.topic_name.clone(), topic_id, partitions: partitions.collect(), ..Response::default() }
}
