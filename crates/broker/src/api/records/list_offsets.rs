//! ListOffsets (2), versions 1–11: offsets by timestamp, and the ends of a partition.
//!
//! Behaviour: −1 latest (the high watermark, or the last stable offset for read-committed), −2 earliest, −3 the record with
//! the greatest timestamp (7+), −4 earliest local (8+), −5 latest tiered (9+), −6 earliest pending upload (11+): without
//! remote storage −4 is the log start, −5 and −6 have no answer (−1). A timestamp gives the first record that is not
//! older, looked for inside compressed batches. A special timestamp that the version does not know: UNSUPPORTED_VERSION.
//! Other replica ids than a consumer's see up to the log end, and the debugging id −2 may query a follower.
//! Version notes: 4+ leader epochs are checked and told; 5+ OFFSET_NOT_AVAILABLE. A partition that is named twice: INVALID_REQUEST.
//! Authorization: Describe on each topic, or ClusterAction on the cluster for a follower.

use security::{Operation, Resource};
use types::{ErrorCode, LeaderEpoch, NO_EPOCH, NO_OFFSET, NO_TIMESTAMP, Offset, TimestampMs};
use wire::list_offsets_request::Partition as Asked;
use wire::list_offsets_response::{Partition as Answer, Topic};
use wire::{ListOffsetsRequest, ListOffsetsResponse};

use crate::api::once::Seen;
use crate::partition::{Isolation, Partition};
use crate::request::Context;

const LATEST: TimestampMs = -1;
const EARLIEST: TimestampMs = -2;
const MAX_TIMESTAMP: TimestampMs = -3;
const EARLIEST_LOCAL: TimestampMs = -4;
const LATEST_TIERED: TimestampMs = -5;
const EARLIEST_PENDING_UPLOAD: TimestampMs = -6;
/// Replica id of a consumer.
const CONSUMER: i32 = -1;
/// Replica id of tools that compare replicas.
const DEBUGGING: i32 = -2;

pub(crate) async fn handle(context: Context, request: ListOffsetsRequest) -> ListOffsetsResponse {
    let isolation = if request.isolation_level == 1 { Isolation::Committed } else { Isolation::Uncommitted };
    let is_follower = request.replica_id >= 0 && context.would_allow(Operation::ClusterAction, Resource::CLUSTER);
    let mut seen = Seen::default();
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let allowed = is_follower || context.allows(Operation::Describe, Resource::topic(&topic.name));
        let found = context.node.broker().partitions.topic(&topic.name);
        let seen = seen.of(topic.name.clone());
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for asked in topic.partitions {
            let number = asked.partition_index;
            let partition = found.as_ref().and_then(|topic| topic.partition(number));
            let result = if !allowed {
                Err(ErrorCode::TopicAuthorizationFailed)
            } else if !seen.insert(number) {
                Err(ErrorCode::InvalidRequest)
            } else {
                partition
                    .ok_or_else(|| context.node.why_unreadable(&topic.name, number))
                    .and_then(|partition| look_up(&context, &partition, &asked, request.replica_id, isolation))
            };
            partitions.push(answer(context.version(), number, result));
        }
        topics.push(Topic { name: topic.name, partitions, ..Topic::default() });
    }
    ListOffsetsResponse { topics, ..ListOffsetsResponse::default() }
}

type Found = Option<(Offset, TimestampMs, LeaderEpoch)>;

fn look_up(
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
    let known = match asked.timestamp {
        MAX_TIMESTAMP => context.version() >= 7,
        EARLIEST_LOCAL => context.version() >= 8,
        LATEST_TIERED => context.version() >= 9,
        EARLIEST_PENDING_UPLOAD => context.version() >= 11,
        timestamp => timestamp >= EARLIEST,
    };
    if !known {
        return Err(ErrorCode::UnsupportedVersion);
    }
    let is_consumer = replica_id == CONSUMER;
    // Checked before the end is read: a high watermark that is known stays known.
    let is_end_known = !is_consumer || partition.knows_high_watermark();
    let end = if is_consumer { partition.readable_end(isolation) } else { partition.log_end() };
    let work = &context.node.memory.work;
    let found = match asked.timestamp {
        LATEST if is_end_known => return Ok(Some((end, NO_TIMESTAMP, partition.leader_epoch()))),
        EARLIEST | EARLIEST_LOCAL => {
            let (offset, epoch) = partition.earliest();
            return Ok(Some((offset, NO_TIMESTAMP, epoch)));
        }
        LATEST_TIERED | EARLIEST_PENDING_UPLOAD => return Ok(None),
        LATEST => None,
        MAX_TIMESTAMP => partition.newest_timestamp(work)?,
        timestamp => partition.offset_for_timestamp(timestamp, work)?,
    };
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
    // Answers before version 4 have no place for it.
    let leader_epoch = if version >= 4 { leader_epoch } else { NO_EPOCH };
    Answer { partition_index: number, error_code: code.code(), timestamp, offset, leader_epoch, ..Answer::default() }
}
