//! DescribeProducers (61), version 0: the active producers of a partition (KIP-664).
//!
//! Behaviour: a partition that is named twice is described once. Followers respond too, because
//! `kafka-transactions find-hanging --broker-id` queries every replica on a broker.
//! Authorization: Read on each topic.

use request_path::request::Context;
use security::{Operation, Resource};
use types::ErrorCode;
use wire::describe_producers_response::{ActiveProducer, Partition, Topic};
use wire::{DescribeProducersRequest, DescribeProducersResponse};

use crate::api::once::Seen;

pub(crate) async fn handle(context: Context, request: DescribeProducersRequest) -> DescribeProducersResponse {
    let mut seen = Seen::default();
    let topics = request.topics.into_iter().map(|topic| {
        let allowed = context.allows(Operation::Read, Resource::topic(&topic.name));
        let is_valid = types::validate_topic_name(&topic.name).is_ok();
        let found = context.node.broker().partitions.topic(&topic.name);
        // `Seen` has a set of partition numbers for each topic name, because a request can name a topic twice.
        let seen = seen.of(topic.name.clone());
        // `insert` is false for a partition that the request has named before.
        let numbers = topic.partition_indexes.into_iter().filter(|number| seen.insert(*number));
        let partitions = numbers.map(|number| {
            let partition = found.as_ref().and_then(|topic| topic.partition(number));
            let result = match partition {
                _ if !is_valid => Err(ErrorCode::InvalidTopicException),
                _ if !allowed => Err(ErrorCode::TopicAuthorizationFailed),
                // There is no local replica. The error says whether the partition is unknown, elsewhere or offline.
                None => Err(context.node.why_missing(&topic.name, number)),
                Some(partition) => Ok(partition.producers()),
            };
            let (code, producers) = match result {
                Ok(producers) => (ErrorCode::None, producers),
                Err(code) => (code, Vec::new()),
            };
            let active = producers.into_iter().map(|producer| ActiveProducer {
                producer_id: producer.producer_id,
                producer_epoch: producer.epoch.into(),
                last_sequence: producer.last_sequence,
                last_timestamp: producer.last_timestamp,
                coordinator_epoch: producer.coordinator_epoch,
                current_txn_start_offset: producer.transaction_start.unwrap_or(types::NO_OFFSET),
                ..ActiveProducer::default()
            });
            Partition {
                partition_index: number,
                error_code: code.code(),
                error_message: (!code.is_none()).then(|| code.name().into()),
                active_producers: active.collect(),
                ..Partition::default()
            }
        });
        Topic { name: topic.name.clone(), partitions: partitions.collect(), ..Topic::default() }
    });
    DescribeProducersResponse { topics: topics.collect(), ..DescribeProducersResponse::default() }
}
