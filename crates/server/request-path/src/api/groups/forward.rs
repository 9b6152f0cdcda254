//! Forwards OffsetCommit 0 and OffsetFetch 0 to the group's coordinator.
//!
//! In Kafka 3, any broker serves these versions from ZooKeeper. Their clients therefore look for no coordinator, and
//! some ignore NOT_COORDINATOR, so they would lose their position.
//!
//! The handler has authorized the client already. The forwarded requests have a current version and this broker's
//! principal. Each has one topic, because a response names its topics by name or by id, depending on its version.

use std::time::Duration;

use groups::{
    Answer, Command, CommitOffsets, CommittedTopic, FetchTopic, FetchedGroup, FetchedPartition, FetchedTopic,
    PartitionResult,
};
use types::{ErrorCode, NO_EPOCH, NO_OFFSET, NodeId, Str};
use wire::{
    FindCoordinatorRequest, OffsetCommitRequest, OffsetFetchRequest, Request, offset_commit_request,
    offset_fetch_request,
};

use super::ask::UNEXPECTED;
use crate::request::Context;

/// The client may not retry, so this broker waits this long for a coordinator, as when the offsets topic is new.
const TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

type Result<T> = std::result::Result<T, ErrorCode>;

/// Returns what the coordinator would have returned for the command, which commits or fetches one group's offsets.
pub(super) async fn forward(context: &Context, group_id: &str, command: Command) -> Result<Answer> {
    let group_id = Str::from(group_id);
    let deadline = tasks::now() + TIMEOUT;
    loop {
        match attempt(context, &group_id, &command).await {
            Err(code) if code.is_retriable() && tasks::now() < deadline => tasks::sleep(RETRY_INTERVAL).await,
            result => return result,
        }
    }
}

async fn attempt(context: &Context, group_id: &Str, command: &Command) -> Result<Answer> {
    // The lookup also creates the offsets topic.
    let lookup = FindCoordinatorRequest { coordinator_keys: vec![group_id.clone()], ..Default::default() };
    let found = send(context, context.node.id, &lookup).await?.coordinators.pop().ok_or(UNEXPECTED)?;
    check(found.error_code)?;

    match command {
        Command::CommitOffsets(offsets) => commit(context, found.node_id, offsets).await.map(Answer::CommitOffsets),
        Command::FetchOffsets(wanted) => {
            let mut topics = Vec::new();
            for topic in wanted.groups.iter().flat_map(|group| group.topics.iter().flatten()) {
                topics.push(fetch(context, found.node_id, group_id, topic).await?);
            }
            Ok(Answer::FetchOffsets(vec![FetchedGroup { group_id: group_id.clone(), error: ErrorCode::None, topics }]))
        }
        _ => Err(UNEXPECTED),
    }
}

async fn commit(context: &Context, coordinator: NodeId, offsets: &CommitOffsets) -> Result<Vec<CommittedTopic>> {
    let mut committed = Vec::new();
    for topic in &offsets.topics {
        let partitions = topic.partitions.iter().map(|partition| offset_commit_request::Partition {
            partition_index: partition.partition,
            committed_offset: partition.offset,
            committed_metadata: partition.metadata.clone(),
            ..Default::default()
        });
        let topics = vec![offset_commit_request::Topic {
            name: topic.name.clone(),
            topic_id: topic.topic_id,
            partitions: partitions.collect(),
            ..Default::default()
        }];
        let request = OffsetCommitRequest { group_id: offsets.group_id.clone(), topics, ..Default::default() };

        let mut partitions = Vec::new();
        for result in send(context, coordinator, &request).await?.topics.iter().flat_map(|topic| &topic.partitions) {
            check(result.error_code)?;
            partitions.push(PartitionResult { partition: result.partition_index, error: ErrorCode::None });
        }
        committed.push(CommittedTopic { name: topic.name.clone(), topic_id: topic.topic_id, partitions });
    }
    Ok(committed)
}

async fn fetch(context: &Context, coordinator: NodeId, group_id: &Str, topic: &FetchTopic) -> Result<FetchedTopic> {
    let without_offset = |&partition: &i32| FetchedPartition {
        partition,
        offset: NO_OFFSET,
        leader_epoch: NO_EPOCH,
        metadata: Str::EMPTY,
        error: ErrorCode::None,
    };
    let partitions = topic.partitions.iter().map(without_offset).collect();
    let mut fetched = FetchedTopic { name: topic.name.clone(), topic_id: topic.topic_id, partitions };
    // A topic that does not exist has no offsets.
    let Some(topic_id) = context.node.cluster.image().topic_id(&topic.name) else { return Ok(fetched) };

    let topics = Some(vec![offset_fetch_request::GroupTopic {
        name: topic.name.clone(),
        topic_id,
        partition_indexes: topic.partitions.clone(),
        ..Default::default()
    }]);
    let groups = vec![offset_fetch_request::Group { group_id: group_id.clone(), topics, ..Default::default() }];
    let request = OffsetFetchRequest { groups, ..Default::default() };
    let group = send(context, coordinator, &request).await?.groups.pop().ok_or(UNEXPECTED)?;
    check(group.error_code)?;

    fetched.partitions.clear();
    for found in group.topics.into_iter().flat_map(|topic| topic.partitions) {
        check(found.error_code)?;
        fetched.partitions.push(FetchedPartition {
            offset: found.committed_offset,
            metadata: found.metadata.unwrap_or_default(),
            ..without_offset(&found.partition_index)
        });
    }
    Ok(fetched)
}

async fn send<R: Request>(context: &Context, broker: NodeId, request: &R) -> Result<R::Response> {
    context.node.broker().coordinators.ask(broker, request).await.map_err(|_| ErrorCode::CoordinatorNotAvailable)
}

fn check(code: i16) -> Result<()> {
    let code = ErrorCode::from_code(code);
    if code.is_none() { Ok(()) } else { Err(code) }
}
