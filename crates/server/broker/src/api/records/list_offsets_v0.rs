//! ListOffsets (2), version 0, which Kafka 4 has removed: up to `max_offsets` offsets for each partition, highest first.
//!
//! Behaviour: the first offset is the one that later versions return, or the latest offset if no record is as new as
//! the timestamp. The log start offset follows. Kafka 3 lists the start of each segment in between, and resolves a
//! timestamp only to the start of a segment, by its file's modification time. With either result, a consumer misses no
//! record after that time.
//! Authorization: Describe on each topic.

use std::ops::RangeInclusive;

use replica_manager::partition::{Isolation, Partition};
use request_path::request::Context;
use security::{Operation, Resource};
use types::{ErrorCode, NO_EPOCH, Offset, Str, TimestampMs};
use wire::{ApiKey, DecodeError, EncodeError, Message, Reader, Value, Writable, Writer, list_offsets_request};

use super::list_offsets::{EARLIEST, LATEST, look_up};
use super::pending_fsyncs;
use crate::api::once::Seen;

/// Declares structs with their codec. The generated messages have only the versions of Kafka 4.
macro_rules! wire_structs {
    ($($name:ident { $($field:ident: $type:ty),* })*) => {$(
        #[derive(Clone, Debug, Default, PartialEq)]
        pub(crate) struct $name { $($field: $type),* }

        impl Writable for $name {
            fn write(&self, writer: &mut Writer, version: i16) -> Result<(), EncodeError> {
                $(writer.put(&self.$field, version)?;)*
                Ok(())
            }
        }

        impl Value for $name {
            fn minimum_size(version: i16, flexible: bool) -> usize {
                [$(<$type>::minimum_size(version, flexible)),*].iter().sum()
            }

            fn read(reader: &mut Reader, version: i16) -> Result<$name, DecodeError> {
                Ok($name { $($field: reader.get(version)?),* })
            }
        }
    )*};
}

wire_structs! {
    Request { replica_id: i32, topics: Vec<TopicRequest> }
    TopicRequest { name: Str, partitions: Vec<PartitionRequest> }
    PartitionRequest { index: i32, timestamp: TimestampMs, max_offsets: i32 }

    Response { topics: Vec<TopicResponse> }
    TopicResponse { name: Str, partitions: Vec<PartitionResponse> }
    PartitionResponse { index: i32, error_code: i16, offsets: Vec<Offset> }
}

impl Message for Request {
    const NAME: &str = "ListOffsetsRequest";
    const VERSIONS: RangeInclusive<i16> = 0..=0;
    const FLEXIBLE_SINCE: Option<i16> = None;
}

impl Message for Response {
    const NAME: &str = "ListOffsetsResponse";
    const VERSIONS: RangeInclusive<i16> = 0..=0;
    const FLEXIBLE_SINCE: Option<i16> = None;

    fn each_error(&self, see: &mut dyn FnMut(i16)) {
        let codes = self.topics.iter().flat_map(|topic| &topic.partitions).map(|partition| partition.error_code);
        codes.filter(|code| *code != 0).for_each(see);
    }
}

impl wire::Request for Request {
    type Response = Response;
    const API: ApiKey = <wire::ListOffsetsRequest as wire::Request>::API;
}

pub(crate) async fn handle(context: Context, request: Request) -> Response {
    let mut ends = Vec::new();
    for topic in &request.topics {
        ends.extend(topic.partitions.iter().map(|asked| (&topic.name, asked.index)));
    }
    pending_fsyncs::wait(&context, &ends, pending_fsyncs::TIMEOUT).await;

    // The partitions that the request has named so far, by topic.
    let mut seen = Seen::default();
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let is_allowed = context.allows(Operation::Describe, Resource::topic(&topic.name));
        let seen = seen.of(topic.name.clone());

        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for asked in &topic.partitions {
            let found = if !is_allowed {
                Err(ErrorCode::TopicAuthorizationFailed)
            } else if !seen.insert(asked.index) && asked.timestamp >= 0 {
                // Version 0 allows a partition twice, but one request must not repeat a costly search of its log. A
                // negative timestamp stands for the latest or the earliest offset, which needs no search.
                Err(ErrorCode::InvalidRequest)
            } else {
                offsets(&context, &topic.name, asked, request.replica_id).await
            };
            partitions.push(match found {
                Ok(offsets) => PartitionResponse { index: asked.index, error_code: 0, offsets },
                Err(code) => PartitionResponse { index: asked.index, error_code: code.code(), offsets: Vec::new() },
            });
        }
        topics.push(TopicResponse { name: topic.name, partitions });
    }
    Response { topics }
}

/// Returns at most two offsets, highest first: the one for the timestamp, and the log start offset if that is lower. A
/// negative timestamp stands for the latest or the earliest offset.
async fn offsets(
    context: &Context,
    topic: &Str,
    asked: &PartitionRequest,
    replica_id: i32,
) -> Result<Vec<Offset>, ErrorCode> {
    let local = context.node.broker().partitions.topic(topic);
    let partition = local.and_then(|local| local.partition(asked.index));
    // Without a local replica, the error says whether the partition is unknown, elsewhere, offline or corrupt.
    let partition = partition.ok_or_else(|| context.node.why_unreadable(topic, asked.index))?;
    let offset_at = |timestamp| offset(context, &partition, timestamp, replica_id);

    // The end is read before the search, so that a record which arrives in between is not skipped.
    let end = if asked.timestamp >= 0 { offset_at(LATEST).await? } else { None };
    let mut offsets = Vec::from_iter(offset_at(asked.timestamp).await?.or(end));
    if let Some(start) = offset_at(EARLIEST).await?
        && offsets.first().is_some_and(|first| start < *first)
    {
        offsets.push(start);
    }
    offsets.truncate(usize::try_from(asked.max_offsets).unwrap_or(0));
    Ok(offsets)
}

/// The offset that the later versions return for this timestamp; `None` if no record is that new.
async fn offset(
    context: &Context,
    partition: &Partition,
    timestamp: TimestampMs,
    replica_id: i32,
) -> Result<Option<Offset>, ErrorCode> {
    // Version 0 has neither a leader epoch to check nor an isolation level.
    let query = list_offsets_request::Partition { timestamp, current_leader_epoch: NO_EPOCH, ..Default::default() };
    let found = look_up(context, partition, &query, replica_id, Isolation::Uncommitted).await?;
    Ok(found.map(|(offset, ..)| offset))
}
