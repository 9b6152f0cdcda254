//! DescribeTopicPartitions (75), version 0: topics page by page, with eligible leader replicas (KIP-966).
//!
//! Behaviour: topics are sorted by name, and an empty list means all. A response has at most
//! `max.request.partition.size.limit` partitions, and a cursor for the next page. Authorization: Describe on each
//! topic.

use std::collections::BTreeSet;

use metadata::ClusterImage;
use metadata::image::Topic;
use request_path::request::Context;
use security::{Operation, Resource};
use types::{ErrorCode, Str};
use wire::describe_topic_partitions_response as response;
use wire::{DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse};

use super::placement;

pub(crate) async fn handle(
    context: Context,
    request: DescribeTopicPartitionsRequest,
) -> DescribeTopicPartitionsResponse {
    if !has_valid_cursor(&request) {
        let topics = request.topics.into_iter().map(|topic| rejected(topic.name, ErrorCode::InvalidRequest));
        return DescribeTopicPartitionsResponse { topics: topics.collect(), ..Default::default() };
    }

    let image = context.node.cluster.image();
    let lists_all = request.topics.is_empty();
    let names: BTreeSet<Str> = if lists_all {
        image.topic_names().cloned().collect()
    } else {
        request.topics.iter().map(|topic| topic.name.clone()).collect()
    };

    let configured = context.node.settings.get_int("max.request.partition.size.limit").max(1);
    // The number of partitions that still fit into this page. A topic with an error takes none. Both limits are at
    // least 1, so that every page makes progress.
    let mut remaining = configured.min(request.response_partition_limit.max(1)) as usize;
    let mut answer = DescribeTopicPartitionsResponse::default();
    for name in names {
        // The first partition to list. The topics before the cursor were on earlier pages.
        let first = match &request.cursor {
            Some(cursor) if name < cursor.topic_name => continue,
            Some(cursor) if name == cursor.topic_name => cursor.partition_index,
            _ => 0,
        };
        // Authorization comes before the lookup, so that the error does not reveal whether the topic exists.
        if !context.allows(Operation::Describe, Resource::topic(&name)) {
            // A request for all topics must not reveal the names of those that the principal may not describe.
            if !lists_all {
                answer.topics.push(rejected(name, ErrorCode::TopicAuthorizationFailed));
            }
            continue;
        }
        let Some(topic) = image.topic(&name) else {
            let is_invalid = types::validate_topic_name(&name).is_err();
            let code = if is_invalid { ErrorCode::InvalidTopicException } else { ErrorCode::UnknownTopicOrPartition };
            // This bit field has the principal's operations on the name. ACLs apply to it even if the topic does not
            // exist.
            let topic_authorized_operations = context.allowed_bits(Resource::topic(&name));
            answer.topics.push(response::Topic { topic_authorized_operations, ..rejected(name, code) });
            continue;
        };

        if remaining == 0 {
            answer.next_cursor = Some(cursor(name, first));
            break;
        }
        let described = describe(&context, &image, topic, first, remaining);
        remaining -= described.partitions.len();
        // Partitions are numbered from 0 without gaps, so this is the first one that the page lacks.
        let next = first + described.partitions.len() as i32;
        let unfinished = (next as usize) < topic.partitions.len();
        answer.topics.push(described);
        if unfinished {
            answer.next_cursor = Some(cursor(name, next));
            break;
        }
    }

    answer
}

/// A cursor must point into one of the requested topics.
fn has_valid_cursor(request: &DescribeTopicPartitionsRequest) -> bool {
    let Some(cursor) = &request.cursor else { return true };
    let is_requested = request.topics.is_empty() || request.topics.iter().any(|topic| topic.name == cursor.topic_name);
    is_requested && cursor.partition_index >= 0
}

fn cursor(topic_name: Str, partition_index: i32) -> response::NextCursor {
    response::NextCursor { topic_name, partition_index, ..response::NextCursor::default() }
}

fn rejected(name: Str, code: ErrorCode) -> response::Topic {
    response::Topic { error_code: code.code(), name: Some(name), ..response::Topic::default() }
}

/// Describes at most `remaining` partitions of a topic, starting with the partition `first`.
fn describe(context: &Context, image: &ClusterImage, topic: &Topic, first: i32, remaining: usize) -> response::Topic {
    let listener = context.session.listener();
    let partitions = topic.partitions.iter_from(&first).take(remaining).map(|(&number, partition)| {
        // This is an error if the partition has no active leader, or if the leader lacks the client's listener.
        let error = placement::leader_error(image, partition, listener);
        response::Partition {
            error_code: error.code(),
            partition_index: number,
            leader_id: if error.is_none() { partition.leader } else { types::NO_NODE },
            leader_epoch: partition.leader_epoch,
            replica_nodes: partition.replicas.clone(),
            isr_nodes: partition.isr.clone(),
            eligible_leader_replicas: Some(partition.eligible_leader_replicas.clone()),
            last_known_elr: Some(partition.last_known_elr.clone()),
            offline_replicas: placement::offline_replicas(image, partition),
            ..response::Partition::default()
        }
    });
    response::Topic {
        name: Some(topic.name.clone()),
        topic_id: topic.id,
        is_internal: types::is_internal(&topic.name),
        partitions: partitions.collect(),
        topic_authorized_operations: context.allowed_bits(Resource::topic(&topic.name)),
        ..response::Topic::default()
    }
}
