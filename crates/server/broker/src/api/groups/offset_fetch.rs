//! OffsetFetch (9), versions 1–10: the committed offsets of groups.
//!
//! Behaviour: `null` topics mean all (from version 2); a partition without a commit has offset −1. Duplicate entries
//! are returned once. Unknown topic ids and denied topics come last in their group, as in Kafka.
//! Version notes: 2+ a top-level error; 5+ leader epochs; 7+ `require_stable`; 8+ several groups; 10 topics by id.
//! Authorization: Describe on each group, Describe on each topic; a request for all topics omits the unauthorized ones.

use groups::{Answer, Command, FetchGroup, FetchOffsets, FetchTopic, FetchedGroup, FetchedPartition, FetchedTopic};
use request_path::api::groups::ask;
use request_path::request::Context;
use security::{Operation, Resource};
use types::{ErrorCode, NO_EPOCH, NO_OFFSET, Str, Uuid};
use wire::offset_fetch_request::{Group as AskedGroup, GroupTopic as AskedTopic};
use wire::offset_fetch_response::{
    Group, GroupTopic, GroupTopicPartition, OffsetFetchResponseTopic, OffsetFetchResponseTopicPartition,
};
use wire::{OffsetFetchRequest, OffsetFetchResponse};

use crate::api::once::{Seen, once};
use crate::api::together::{AT_ONCE, together};

pub(crate) async fn handle(context: Context, request: OffsetFetchRequest) -> OffsetFetchResponse {
    if context.version() >= 8 {
        // Each group is fetched once, and up to `AT_ONCE` of them concurrently.
        let named = once(&request.groups, |group| group.group_id.as_str());
        let mut groups = Vec::with_capacity(named.len());
        for chunk in named.chunks(AT_ONCE) {
            let fetches = chunk.iter().map(|&asked| fetch(&context, wanted(asked), request.require_stable));
            let fetches: Vec<_> = fetches.collect();
            // `together` starts all fetches before it awaits any, and keeps their order.
            groups.extend(together(fetches).await.into_iter().map(to_group));
        }
        return OffsetFetchResponse { groups, ..OffsetFetchResponse::default() };
    }

    // Earlier versions have one group, no topic ids (`Uuid::ZERO`), and no member to validate (no id, and epoch -1).
    let topics = request.topics.map(|topics| {
        let topics = topics.into_iter();
        topics.map(|t| FetchTopic { name: t.name, topic_id: Uuid::ZERO, partitions: t.partition_indexes }).collect()
    });
    let asked: Vec<FetchTopic> = topics.clone().unwrap_or_default();
    let group = FetchGroup { group_id: request.group_id, member_id: None, member_epoch: -1, topics };
    let fetched = fetch(&context, group, request.require_stable).await;
    single(&context, fetched, asked)
}

/// Converts one group of a batched request for the coordinator.
fn wanted(asked: &AskedGroup) -> FetchGroup {
    let topic = |asked: &AskedTopic| FetchTopic {
        name: asked.name.clone(),
        topic_id: asked.topic_id,
        partitions: asked.partition_indexes.clone(),
    };
    FetchGroup {
        group_id: asked.group_id.clone(),
        member_id: asked.member_id.clone(),
        member_epoch: asked.member_epoch,
        topics: asked.topics.as_ref().map(|topics| topics.iter().map(topic).collect()),
    }
}

/// Builds the response before version 8. Version 1 has no top-level error, so each partition carries it.
fn single(context: &Context, fetched: FetchedGroup, asked: Vec<FetchTopic>) -> OffsetFetchResponse {
    let topics = if fetched.error.is_none() || context.version() >= 2 {
        fetched.topics
    } else {
        asked.iter().map(|topic| failed(topic, fetched.error)).collect()
    };
    let topics = topics.into_iter().map(|topic| OffsetFetchResponseTopic {
        name: topic.name,
        partitions: topic
            .partitions
            .into_iter()
            .map(|partition| OffsetFetchResponseTopicPartition {
                partition_index: partition.partition,
                committed_offset: partition.offset,
                committed_leader_epoch: partition.leader_epoch,
                metadata: Some(partition.metadata),
                error_code: partition.error.code(),
                ..OffsetFetchResponseTopicPartition::default()
            })
            .collect(),
        ..OffsetFetchResponseTopic::default()
    });
    OffsetFetchResponse {
        topics: topics.collect(),
        error_code: if context.version() >= 2 { fetched.error.code() } else { 0 },
        ..OffsetFetchResponse::default()
    }
}

fn to_group(fetched: FetchedGroup) -> Group {
    let topics = fetched.topics.into_iter().map(|topic| GroupTopic {
        name: topic.name,
        topic_id: topic.topic_id,
        partitions: topic
            .partitions
            .into_iter()
            .map(|partition| GroupTopicPartition {
                partition_index: partition.partition,
                committed_offset: partition.offset,
                committed_leader_epoch: partition.leader_epoch,
                metadata: Some(partition.metadata),
                error_code: partition.error.code(),
                ..GroupTopicPartition::default()
            })
            .collect(),
        ..GroupTopic::default()
    });
    Group { group_id: fetched.group_id, topics: topics.collect(), error_code: fetched.error.code(), ..Group::default() }
}

/// Fetches the offsets of one group in the topics that the caller may describe. With `require_stable`, a partition with
/// a pending transactional commit gets an error instead of its offset.
async fn fetch(context: &Context, mut group: FetchGroup, require_stable: bool) -> FetchedGroup {
    let group_id = group.group_id.clone();
    if !context.allows(Operation::Describe, Resource::group(&group_id)) {
        return rejected(group_id, ErrorCode::GroupAuthorizationFailed);
    }

    if let Some(mut topics) = group.topics.take() {
        // Keep only the first occurrence of each partition, also if its topic is listed twice. `of` returns the set of
        // a topic's partitions so far.
        let mut seen = Seen::default();
        for topic in &mut topics {
            let seen = seen.of((topic.name.clone(), topic.topic_id));
            topic.partitions.retain(|number| seen.insert(*number));
        }

        let (visible, hidden) = visible(context, topics);
        group.topics = Some(visible);
        // `hidden` has the error results of the unknown and unauthorized topics. A failed group lists no topics, so
        // they are added only after a success.
        let mut fetched = fetch_group(context, group, require_stable).await;
        if fetched.error.is_none() {
            fetched.topics.extend(hidden);
        }
        return fetched;
    }

    // The request is for all topics. The coordinator returns their names, which are authorized afterwards.
    let mut fetched = fetch_group(context, group, require_stable).await;
    fetched.topics.retain(|topic| context.allows(Operation::Describe, Resource::topic(&topic.name)));
    name_by_id(context, &mut fetched);
    fetched
}

/// Splits the topics into those for the coordinator and those that fail here.
/// From version 10 on, it also resolves each topic id to the name, which authorization needs.
fn visible(context: &Context, topics: Vec<FetchTopic>) -> (Vec<FetchTopic>, Vec<FetchedTopic>) {
    let image = context.node.cluster.image();
    let by_id = context.version() >= 10;
    let mut asked = Vec::new();
    let mut hidden = Vec::new();
    for mut topic in topics {
        let mut refusal = None;
        if by_id {
            match image.topic_by_id(topic.topic_id) {
                Some(found) => topic.name = found.name.clone(),
                None => refusal = Some(ErrorCode::UnknownTopicId),
            }
        }
        if refusal.is_none() && !context.allows(Operation::Describe, Resource::topic(&topic.name)) {
            refusal = Some(ErrorCode::TopicAuthorizationFailed);
        }
        match refusal {
            Some(code) => hidden.push(failed(&topic, code)),
            None => asked.push(topic),
        }
    }
    (asked, hidden)
}

/// Sends the fetch to the group's coordinator. `UNEXPECTED` is the error for a result of the wrong type.
async fn fetch_group(context: &Context, group: FetchGroup, require_stable: bool) -> FetchedGroup {
    let group_id = group.group_id.clone();
    let command = Command::FetchOffsets(FetchOffsets { groups: vec![group], require_stable });
    match ask::ask(context, &group_id, command).await {
        Ok(Answer::FetchOffsets(mut groups)) => groups.pop().unwrap_or_else(|| rejected(group_id, ask::UNEXPECTED)),
        Ok(_) => rejected(group_id, ask::UNEXPECTED),
        Err(code) => rejected(group_id, code),
    }
}

/// Version 10 identifies topics by id, also in a response for all topics. A deleted topic has no id and is omitted.
fn name_by_id(context: &Context, fetched: &mut FetchedGroup) {
    if context.version() < 10 {
        return;
    }
    let image = context.node.cluster.image();
    fetched.topics.retain_mut(|topic| match image.topic_id(&topic.name) {
        Some(id) => {
            topic.topic_id = id;
            true
        }
        None => false,
    });
}

fn failed(topic: &FetchTopic, code: ErrorCode) -> FetchedTopic {
    let partitions = topic.partitions.iter().map(|&partition| FetchedPartition {
        partition,
        offset: NO_OFFSET,
        leader_epoch: NO_EPOCH,
        metadata: Str::EMPTY,
        error: code,
    });
    FetchedTopic { name: topic.name.clone(), topic_id: topic.topic_id, partitions: partitions.collect() }
}

fn rejected(group_id: Str, code: ErrorCode) -> FetchedGroup {
    FetchedGroup { group_id, error: code, topics: Vec::new() }
}
