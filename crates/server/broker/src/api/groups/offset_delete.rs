//! OffsetDelete (47), version 0: removes committed offsets of topics that the group does not read now.
//!
//! Authorization: Delete on the group, Read on each topic.

use std::collections::{BTreeSet, HashMap};

use groups::{Answer, Command, DeleteOffsets};
use request_path::api::groups::ask;
use request_path::request::Context;
use security::{Operation, Resource};
use types::ErrorCode;
use wire::offset_delete_request::Topic as Asked;
use wire::offset_delete_response::{Partition, Topic};
use wire::{OffsetDeleteRequest, OffsetDeleteResponse};

pub(crate) async fn handle(context: Context, request: OffsetDeleteRequest) -> OffsetDeleteResponse {
    if !context.allows(Operation::Delete, Resource::group(&request.group_id)) {
        return rejected(ErrorCode::GroupAuthorizationFailed);
    }

    // Each check counts in the audit log, so a topic is checked once and not for each partition.
    let names = request.topics.iter().map(|topic| &topic.name);
    let denied: BTreeSet<_> = names.filter(|name| !context.allows(Operation::Read, Resource::topic(name))).collect();

    let image = context.node.cluster.image();
    // A mirror copies the group's offsets for these topics from another cluster, and would bring deleted ones back.
    let mut mirrored: BTreeSet<_> = request.topics.iter().map(|topic| &topic.name).collect();
    mirrored.retain(|topic| mirrors::mirror_of_group(&image, &request.group_id, Some(topic)).is_some());
    // The error with which this broker rejects a partition before it reaches the coordinator.
    let refusal = |topic: &Asked, partition: i32| {
        if denied.contains(&topic.name) {
            Some(ErrorCode::TopicAuthorizationFailed)
        } else if image.partition(&topic.name, partition).is_none() {
            Some(ErrorCode::UnknownTopicOrPartition)
        } else if mirrored.contains(&topic.name) {
            Some(ErrorCode::PolicyViolation)
        } else {
            None
        }
    };

    // The coordinator gets only the other partitions. It rejects those of topics to which the group subscribes.
    let asked = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| partition.partition_index);
        (topic.name.clone(), partitions.filter(|&partition| refusal(topic, partition).is_none()).collect::<Vec<_>>())
    });
    let asked: Vec<_> = asked.filter(|(_, partitions)| !partitions.is_empty()).collect();
    let command = Command::DeleteOffsets(DeleteOffsets { group_id: request.group_id.clone(), topics: asked });
    // `ask` runs the command on the group's coordinator. `UNEXPECTED` is UNKNOWN_SERVER_ERROR, for a result that does
    // not match its command, which only a bug can cause.
    let answer = match ask::ask(&context, &request.group_id, command).await {
        Ok(Answer::DeleteOffsets(answer)) if answer.error.is_none() => answer,
        Ok(Answer::DeleteOffsets(answer)) => return rejected(answer.error),
        Ok(_) => return rejected(ask::UNEXPECTED),
        Err(code) => return rejected(code),
    };

    // Respond in the order of the request. A partition has its error from here, or else the coordinator's result.
    let outcome: HashMap<_, _> = answer
        .topics
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(|result| ((topic.name.clone(), result.partition), result.error)))
        .collect();
    let topics = request.topics.iter().map(|topic| Topic {
        name: topic.name.clone(),
        partitions: topic
            .partitions
            .iter()
            .map(|asked| {
                let number = asked.partition_index;
                let outcome = outcome.get(&(topic.name.clone(), number)).copied().unwrap_or(ask::UNEXPECTED);
                let code = refusal(topic, number).unwrap_or(outcome);
                Partition { partition_index: number, error_code: code.code() }
            })
            .collect(),
    });
    OffsetDeleteResponse { topics: topics.collect(), ..OffsetDeleteResponse::default() }
}

fn rejected(code: ErrorCode) -> OffsetDeleteResponse {
    OffsetDeleteResponse { error_code: code.code(), ..OffsetDeleteResponse::default() }
}
