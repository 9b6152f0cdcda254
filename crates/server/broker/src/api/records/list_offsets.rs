//! ListOffsets (2), versions 1–11: offsets by timestamp, and the ends of a partition. Version 0 is in
//! `list_offsets_v0.rs`.
//!
//! Behaviour: −1 latest (the high watermark, or the last stable offset for read-committed), −2 earliest, −3 the record
//! with the greatest timestamp (7+), −4 earliest local (8+), −5 latest tiered (9+), −6 earliest pending upload (11+):
//! without remote storage −4 is the log start, −5 and −6 return −1. A timestamp gives the first record that is not
//! older, also inside compressed batches. A special timestamp that the version lacks fails with UNSUPPORTED_VERSION.
//! Replica ids other than a consumer's see up to the log end, and the debugging id −2 may query a follower.
//! Version notes: 4+ leader epochs are checked and returned; 5+ OFFSET_NOT_AVAILABLE. A partition that is named twice
//! fails with INVALID_REQUEST. A broker's request may instead have a query for the lag of groups in a tagged field
//! (`crate::lag`).
//! Authorization: Describe on each topic, or ClusterAction on the cluster for a follower.

use std::sync::Arc;
use std::time::Duration;

use remote_storage::tier::start;
use replica_manager::partition::{Isolation, Partition};
use request_path::request::Context;
use security::{Operation, Resource};
use types::{ErrorCode, LeaderEpoch, NO_EPOCH, NO_OFFSET, NO_TIMESTAMP, Offset, TimestampMs};
use wire::list_offsets_request::Partition as Asked;
use wire::list_offsets_response::{Partition as Answer, Topic};
use wire::{ListOffsetsRequest, ListOffsetsResponse};

use super::pending_fsyncs;
use crate::api::once::Seen;

pub(super) const LATEST: TimestampMs = -1;
pub(super) const EARLIEST: TimestampMs = -2;
const MAX_TIMESTAMP: TimestampMs = -3;
const EARLIEST_LOCAL: TimestampMs = -4;
const LATEST_TIERED: TimestampMs = -5;
const EARLIEST_PENDING_UPLOAD: TimestampMs = -6;
/// Replica id of a consumer.
const CONSUMER: i32 = -1;
/// Replica id of tools that compare replicas.
const DEBUGGING: i32 = -2;
/// How long a request waits for the catalog of remote segments to load.
const CATALOG_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) async fn handle(context: Context, request: ListOffsetsRequest) -> ListOffsetsResponse {
    // Isolation level 1 is read-committed.
    let isolation = if request.isolation_level == 1 { Isolation::Committed } else { Isolation::Uncommitted };
    // Any client can send a replica id, so only one with ClusterAction counts as a broker.
    let is_follower = request.replica_id >= 0 && context.would_allow(Operation::ClusterAction, Resource::CLUSTER);
    // Brokers also use this API to measure the lag of groups. The response to such a query, which is in a tagged field,
    // replaces the usual one.
    if is_follower && let Some(response) = crate::lag::respond(&context.node, &request) {
        return response;
    }

    if request.replica_id == CONSUMER {
        let mut ends = Vec::new();
        for topic in &request.topics {
            let asked = topic.partitions.iter().filter(|asked| asked.timestamp != EARLIEST);
            ends.extend(asked.map(|asked| (&topic.name, asked.partition_index)));
        }
        pending_fsyncs::wait(&context, &ends, pending_fsyncs::TIMEOUT).await;
    }

    let mut seen = Seen::default();
    let mut topics = Vec::with_capacity(request.topics.len());
    let mut searches = Vec::new();
    for topic in request.topics {
        let allowed = is_follower || context.allows(Operation::Describe, Resource::topic(&topic.name));
        // `found` has this broker's replicas of the topic. For a partition without one, `why_unreadable` says whether
        // it is unknown, elsewhere, offline or corrupt.
        let found = context.node.broker().partitions.topic(&topic.name);
        // These are the topic's partitions that the request has named so far. Only a repetition is rejected.
        let seen = seen.of(topic.name.clone());
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for asked in topic.partitions {
            let number = asked.partition_index;
            let partition = found.as_ref().and_then(|topic| topic.partition(number));
            let partition = if !allowed {
                Err(ErrorCode::TopicAuthorizationFailed)
            } else if !seen.insert(number) {
                Err(ErrorCode::InvalidRequest)
            } else {
                partition.ok_or_else(|| context.node.why_unreadable(&topic.name, number))
            };

            // A table service is a process that writes topics to Iceberg tables. The broker periodically checks this
            // set to tell whether such a service is running for a topic.
            if number == 0
                && asked.timestamp == EARLIEST
                && request.isolation_level == 1
                && let Ok(partition) = &partition
            {
                // Every version of that service polls its topics with this query, also idle ones, with any client id.
                context.node.activity.polled_by_tables.lock().insert(partition.topic_id());
            }

            // A tiered partition has segments in the object store. Its lookup is deferred, and a placeholder keeps its
            // position in the response.
            let is_tiered = partition.as_ref().is_ok_and(|partition| partition.log().is_tiered());
            let response = respond(&context, partition, asked, request.replica_id, is_follower, isolation);
            if is_tiered {
                searches.push(((topics.len(), partitions.len()), response));
                partitions.push(Answer::default());
            } else {
                partitions.push(response.await);
            }
        }
        topics.push(Topic { name: topic.name, partitions, ..Topic::default() });
    }

    // Searches in the object store run together.
    let (positions, searches): (Vec<_>, Vec<_>) = searches.into_iter().unzip();
    let responses = tasks::join_all(searches).await;
    for ((topic, partition), response) in positions.into_iter().zip(responses) {
        topics[topic].partitions[partition] = response;
    }

    ListOffsetsResponse { topics, ..ListOffsetsResponse::default() }
}

/// Builds the response for one partition. A follower can request more about tiered storage in tagged fields.
async fn respond(
    context: &Context,
    partition: Result<Arc<Partition>, ErrorCode>,
    asked: Asked,
    replica_id: i32,
    is_follower: bool,
    isolation: Isolation,
) -> Answer {
    let with = |result| answer(context.version(), asked.partition_index, result);
    let partition = match partition {
        Ok(partition) => partition,
        Err(code) => return with(Err(code)),
    };
    let found = look_up(context, &partition, &asked, replica_id, isolation).await;
    // The stored end is the offset below which the object store has all records.
    if is_follower
        && asked.wants_stored_end()
        && let Some(stored_end) = remote_storage::wal::stored_end(&partition)
    {
        let mut response = with(found);
        response.set_stored_end(stored_end);
        return response;
    }
    // The start state has the leader epochs and the producer snapshot at the first segment that awaits its upload.
    if found.is_err() || !is_follower || !asked.wants_start_state() {
        return with(found);
    }
    let remote = context.node.broker().remote.as_deref();
    start::add_state(remote, &partition, asked.current_leader_epoch, with(found)).unwrap_or_else(|code| with(Err(code)))
}

/// The first offset that awaits its upload; `None` if the topic is not tiered.
async fn tiered_end(context: &Context, partition: &Partition) -> Result<Option<Offset>, ErrorCode> {
    let Some(remote) = context.node.broker().remote.as_ref().filter(|_| partition.log().is_tiered()) else {
        return Ok(None);
    };
    // The result of the wait is not needed: without a loaded catalog there is no end, and the client gets a retriable
    // error.
    Box::pin(tasks::timeout(CATALOG_TIMEOUT, remote.catalog.loaded(partition.key()))).await;
    remote.tiered_end(partition).map(Some).ok_or(ErrorCode::OffsetNotAvailable)
}

/// The offset, its timestamp and its leader epoch; `None` if no record matches.
type Found = Option<(Offset, TimestampMs, LeaderEpoch)>;

/// Resolves a timestamp, or one of the special negative values, to an offset that the caller may see.
pub(super) async fn look_up(
    context: &Context,
    partition: &Partition,
    asked: &Asked,
    replica_id: i32,
    isolation: Isolation,
) -> Result<Found, ErrorCode> {
    match partition.check_leader(asked.current_leader_epoch) {
        Err(ErrorCode::NotLeaderOrFollower) if replica_id == DEBUGGING => {}
        checked => checked?,
    }

    let is_supported = match asked.timestamp {
        MAX_TIMESTAMP => context.version() >= 7,
        EARLIEST_LOCAL => context.version() >= 8,
        LATEST_TIERED => context.version() >= 9,
        EARLIEST_PENDING_UPLOAD => context.version() >= 11,
        timestamp => timestamp >= EARLIEST,
    };
    if !is_supported {
        return Err(ErrorCode::UnsupportedVersion);
    }

    let is_consumer = replica_id == CONSUMER;
    // Checked before the end is read: a high watermark that is known stays known.
    // A new leader does not know what is committed until its high watermark reaches its own epoch (KIP-207).
    let is_end_known = !is_consumer || partition.knows_high_watermark();
    let end = if is_consumer { partition.readable_end(isolation) } else { partition.log_end() };
    // A search takes the memory for decompression from this budget.
    let work = &context.node.memory.work;
    // `at` builds the result for an offset that was not found by time, and so has no timestamp. `earliest` and
    // `with_epoch` return an offset with its leader epoch.
    let at = |(offset, epoch): (Offset, LeaderEpoch)| (offset, NO_TIMESTAMP, epoch);

    let found = match asked.timestamp {
        LATEST if is_end_known => return Ok(Some((end, NO_TIMESTAMP, partition.leader_epoch()))),
        EARLIEST_LOCAL if partition.log().is_tiered() => {
            return Ok(Some(at(partition.with_epoch(partition.local_start()))));
        }
        EARLIEST | EARLIEST_LOCAL => return Ok(Some(at(partition.earliest()))),
        LATEST_TIERED => {
            // The last uploaded offset is the one before the tiered end, unless retention has deleted it.
            let end = tiered_end(context, partition).await?.filter(|&end| end > partition.log_start());
            return Ok(end.map(|end| at(partition.with_epoch(end - 1))));
        }
        EARLIEST_PENDING_UPLOAD => {
            return Ok(tiered_end(context, partition).await?.map(|end| at(partition.with_epoch(end))));
        }
        // The end is unknown, which becomes an error below.
        LATEST => None,
        // Without a timestamp, the search finds the record with the highest one.
        MAX_TIMESTAMP => partition.search(None, work).await?,
        timestamp => partition.search(Some(timestamp), work).await?,
    };

    // A record at or beyond the visible end does not count. While that end is unknown, an empty result could be wrong,
    // so the client must retry.
    match found.filter(|&(offset, ..)| offset < end) {
        None if !is_end_known && context.version() >= 5 => Err(ErrorCode::OffsetNotAvailable),
        None if !is_end_known => Err(ErrorCode::LeaderNotAvailable),
        found => Ok(found),
    }
}

fn answer(version: i16, number: i32, result: Result<Found, ErrorCode>) -> Answer {
    let nothing = (NO_OFFSET, NO_TIMESTAMP, NO_EPOCH);
    let (code, (offset, timestamp, leader_epoch)) = match result {
        Ok(found) => (ErrorCode::None, found.unwrap_or(nothing)),
        Err(code) => (code, nothing),
    };
    // Responses before version 4 have no such field.
    let leader_epoch = if version >= 4 { leader_epoch } else { NO_EPOCH };
    Answer { partition_index: number, error_code: code.code(), timestamp, offset, leader_epoch, ..Answer::default() }
}
