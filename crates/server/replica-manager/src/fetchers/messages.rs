//! The requests that a follower sends to its leader.

use std::time::Duration;

use replication::SessionFetch;
use types::{ErrorCode, LeaderEpoch, NO_NODE, NodeId, Offset};
use wire::fetch_request::{ForgottenTopicsData, Partition as FetchPartition, ReplicaState, Topic};
use wire::{FetchRequest, ListOffsetsRequest, list_offsets_request};

use super::{FetcherOptions, Key};
use crate::partition::Partition;
use crate::peers::{Connection, PeerError};

/// The first version of Fetch with topic ids. Every broker in a KRaft cluster has it.
pub(super) const MIN_FETCH_VERSION: i16 = 13;
/// From this version on, Fetch carries the follower's broker epoch (KIP-903).
const REPLICA_STATE_SINCE: i16 = 15;

const LATEST: i64 = -1;
const EARLIEST: i64 = -2;

/// Builds the Fetch request. `fetch` has the fetch session's next step: the partitions that the request must list, and
/// those that leave the session (`forgotten`). `window` is the response size that the fetcher's measurements call for.
pub(super) fn fetch_request(
    fetch: &SessionFetch<Key>,
    options: &FetcherOptions,
    broker_epoch: i64,
    max_wait: Duration,
    window: i32,
    version: i16,
) -> FetchRequest {
    // A limit that the user has not configured is raised to `window`.
    let (max_bytes, partition_max_bytes) = options.limits(window);
    // The partitions are sorted by their key of topic id and number, so those of one topic are adjacent.
    let topics = fetch.partitions.chunk_by(|(a, _), (b, _)| a.0 == b.0).map(|of_topic| {
        let partitions = of_topic.iter().map(|((_, number), position)| FetchPartition {
            partition: *number,
            current_leader_epoch: position.leader_epoch,
            fetch_offset: position.fetch_offset,
            last_fetched_epoch: position.last_fetched_epoch,
            log_start_offset: position.log_start,
            partition_max_bytes,
            ..Default::default()
        });
        Topic { topic_id: of_topic[0].0.0, partitions: partitions.collect(), ..Default::default() }
    });
    let forgotten = fetch.forgotten.chunk_by(|a, b| a.0 == b.0).map(|of_topic| ForgottenTopicsData {
        topic_id: of_topic[0].0,
        partitions: of_topic.iter().map(|key| key.1).collect(),
        ..Default::default()
    });

    // The follower's id is in `replica_state` in the later versions, and in `replica_id` in the earlier ones.
    let (replica_id, replica_state) = match version {
        REPLICA_STATE_SINCE.. => {
            (NO_NODE, ReplicaState { replica_id: options.node, replica_epoch: broker_epoch, ..Default::default() })
        }
        _ => (options.node, ReplicaState::default()),
    };

    let mut request = FetchRequest {
        replica_id,
        replica_state,
        max_wait_ms: i32::try_from(max_wait.as_millis()).unwrap_or(i32::MAX),
        min_bytes: options.min_bytes,
        max_bytes,
        session_id: fetch.session_id,
        session_epoch: fetch.session_epoch,
        topics: topics.collect(),
        forgotten_topics_data: forgotten.collect(),
        ..Default::default()
    };
    // The first fetch of a session has the epoch 0. With this extension of Vltava, it reports that this follower adopts
    // the leader's log start offsets, so the leader admits it to an ISR only if these are equal. Kafka's followers
    // apply retention by themselves.
    if fetch.session_epoch == 0 {
        request.set_matches_log_starts(true);
    }
    request
}

/// The leader's log start offset and log end offset of a partition.
/// The outer error is that of the connection, and the inner one is the leader's for the partition.
pub(super) async fn offset_range(
    leader: &mut Connection,
    node: NodeId,
    partition: &Partition,
    epoch: LeaderEpoch,
) -> Result<Result<(Offset, Offset), ErrorCode>, PeerError> {
    let mut range = [0; 2];
    for (offset, timestamp) in range.iter_mut().zip([EARLIEST, LATEST]) {
        let query = list_offsets_request::Partition {
            partition_index: partition.number(),
            current_leader_epoch: epoch,
            timestamp,
            ..Default::default()
        };
        let name = partition.topic_name().into();
        let topics = vec![list_offsets_request::Topic { name, partitions: vec![query], ..Default::default() }];
        let response = leader.ask(&ListOffsetsRequest { replica_id: node, topics, ..Default::default() }).await?;
        match response.topics.first().and_then(|topic| topic.partitions.first()) {
            Some(found) if found.error_code != 0 => return Ok(Err(ErrorCode::from_code(found.error_code))),
            Some(found) if found.offset >= 0 => *offset = found.offset,
            _ => return Err(PeerError::Malformed("a ListOffsets response has no offset".to_owned())),
        }
    }
    Ok(Ok((range[0], range[1])))
}
