//! OffsetCommit (8), versions 2–10: stores the offsets up to which a consumer has read.
//!
//! Behaviour: partitions of unknown topics are rejected individually. The others are written in one batch, and the
//! response is sent when that is committed. Version notes: 2–4 the request says how long to keep the offsets; 6+ leader
//! epochs; 7+ static members; 9+ GROUP_ID_NOT_FOUND for a missing group; 10 topics by id. Authorization: Read on the
//! group, Read on each topic.

use std::collections::HashMap;

use groups::{Answer, Command, CommitOffsets, CommitPartition, CommitTopic};
use mirrors::epoch_to_commit;
use security::{Operation, Resource};
use types::{ErrorCode, Str};
use wire::offset_commit_request::Topic as Asked;
use wire::offset_commit_response::{Partition, Topic};
use wire::{OffsetCommitRequest, OffsetCommitResponse};

use super::{ask, offset_changes};
use crate::request::Context;

pub(crate) async fn handle(context: Context, request: OffsetCommitRequest) -> OffsetCommitResponse {
    // A commit from outside the group has generation -1. It may be an operator's reset, which the cluster's history of
    // changes records.
    let is_member = request.generation_id_or_member_epoch >= 0;
    let pending = if is_member { None } else { offset_changes::begin(&context, &request) };

    let response = commit(&context, request).await;
    if let Some(mut pending) = pending {
        offset_changes::settle(&mut pending, &response);
    }
    response
}

/// Checks each topic, submits the valid offsets to the group's coordinator, and builds the response.
async fn commit(context: &Context, request: OffsetCommitRequest) -> OffsetCommitResponse {
    let allowed = context.allows(Operation::Read, Resource::group(&request.group_id));
    // The response lists the topics in the order of the request. The coordinator's results are filled in later.
    let mut topics: Vec<Topic> = request.topics.iter().map(|topic| echo(topic, ErrorCode::None)).collect();
    if !allowed {
        let rejected = request.topics.iter().map(|topic| echo(topic, ErrorCode::GroupAuthorizationFailed));
        return OffsetCommitResponse { topics: rejected.collect(), ..OffsetCommitResponse::default() };
    }

    let is_member = request.generation_id_or_member_epoch >= 0;
    let mut commits = Vec::new();
    // The position of each of `commits` in the request and the response.
    let mut topic_indexes = Vec::new();
    for (topic_index, requested) in request.topics.into_iter().enumerate() {
        match checked(context, requested, is_member, &mut topics[topic_index]) {
            Some(commit) if !commit.partitions.is_empty() => {
                topic_indexes.push(topic_index);
                commits.push(commit);
            }
            // The topic's errors are in the response already.
            _ => {}
        }
    }
    if commits.is_empty() {
        return OffsetCommitResponse { topics, ..OffsetCommitResponse::default() };
    }

    // `transaction` is set only by TxnOffsetCommit, which uses the same command. `reports_missing_group` allows the
    // error GROUP_ID_NOT_FOUND.
    let group_id = request.group_id.clone();
    let command = Command::CommitOffsets(CommitOffsets {
        group_id: request.group_id,
        generation: request.generation_id_or_member_epoch,
        member_id: request.member_id,
        instance_id: request.group_instance_id,
        // -1 selects the broker's retention, and is also the value in versions that lack the field.
        retention_ms: (request.retention_time_ms >= 0).then_some(request.retention_time_ms),
        reports_missing_group: context.version() >= 9,
        transaction: None,
        topics: commits,
    });
    let answer = ask::ask(context, &group_id, command).await;

    for (index, topic_index) in topic_indexes.into_iter().enumerate() {
        // The coordinator's results are in the order of `commits`.
        let outcome: HashMap<i32, ErrorCode> = match &answer {
            Ok(Answer::CommitOffsets(outcome)) => outcome
                .get(index)
                .into_iter()
                .flat_map(|topic| topic.partitions.iter().map(|result| (result.partition, result.error)))
                .collect(),
            _ => HashMap::new(),
        };
        // An error of the whole command applies to all its partitions. Those that have failed a check keep their error.
        // `UNEXPECTED` is for a missing result or one of the wrong type, which only a bug can cause.
        let otherwise = answer.as_ref().err().copied().unwrap_or(ask::UNEXPECTED);
        for partition in topics[topic_index].partitions.iter_mut().filter(|partition| partition.error_code == 0) {
            partition.error_code = outcome.get(&partition.partition_index).copied().unwrap_or(otherwise).code();
        }
    }
    OffsetCommitResponse { topics, ..OffsetCommitResponse::default() }
}

/// The response for a topic, with this code for each of its partitions.
fn echo(topic: &Asked, code: ErrorCode) -> Topic {
    let partitions = topic.partitions.iter().map(|partition| Partition {
        partition_index: partition.partition_index,
        error_code: code.code(),
        ..Partition::default()
    });
    Topic { name: topic.name.clone(), topic_id: topic.topic_id, partitions: partitions.collect(), ..Topic::default() }
}

/// Returns the offsets of a topic that go to the coordinator, and sets the errors of the others in the response.
/// Returns `None` if the whole topic is rejected.
fn checked(context: &Context, asked: Asked, is_member: bool, answer: &mut Topic) -> Option<CommitTopic> {
    let image = context.node.cluster.image();
    let by_id = context.version() >= 10;
    let topic = if by_id { image.topic_by_id(asked.topic_id) } else { image.topic(&asked.name) };
    let name: Str = topic.map_or(asked.name, |topic| topic.name.clone());

    // Only a client with the permission may learn whether a name exists.
    let refusal = if by_id && topic.is_none() {
        Some(ErrorCode::UnknownTopicId)
    } else if !context.allows(Operation::Read, Resource::topic(&name)) {
        Some(ErrorCode::TopicAuthorizationFailed)
    } else if topic.is_none() {
        Some(ErrorCode::UnknownTopicOrPartition)
    } else {
        None
    };
    if let Some(code) = refusal {
        for partition in answer.partitions.iter_mut() {
            partition.error_code = code.code();
        }
        return None;
    }

    let topic = topic?;
    let mut partitions = Vec::with_capacity(asked.partitions.len());
    for (partition, outcome) in asked.partitions.into_iter().zip(&mut answer.partitions) {
        if !topic.partitions.contains_key(&partition.partition_index) {
            outcome.error_code = ErrorCode::UnknownTopicOrPartition.code();
            continue;
        }
        // On a mirrored topic, an offset without an epoch would look like one that the mirror has copied. So
        // `epoch_to_commit` flags it as a member's commit or as an operator's reset.
        partitions.push(CommitPartition {
            partition: partition.partition_index,
            offset: partition.committed_offset,
            leader_epoch: epoch_to_commit(&image, &name, partition.committed_leader_epoch, is_member),
            metadata: partition.committed_metadata,
        });
    }
    Some(CommitTopic { name, topic_id: topic.id, partitions })
}
