//! DeleteRecords (21), versions 0–2: moves a partition's log start ahead.
//!
//! Behaviour: −1 means the high watermark. A higher offset, or any other negative one, fails with OFFSET_OUT_OF_RANGE.
//! An offset at or before the log start changes nothing. A topic whose only cleanup policy is `compact` fails with
//! POLICY_VIOLATION. The response has the new low watermark. It is sent when the log start offsets are on disk, so
//! deleted records do not return after a crash. It also waits until the followers that could be elected have stored
//! theirs, for at most the request's timeout. Segments that have only deleted records are deleted at once.
//! Authorization: Delete on each topic.

use std::sync::Arc;

use broker_state::node::Node;
use remote_storage::catalog_topic::CATALOG_TOPIC;
use replica_manager::partition::Partition;
use request_path::request::Context;
use security::{Operation, Resource};
use types::{ErrorCode, NO_OFFSET, TopicPartition};
use wire::delete_records_response::{Partition as PartitionResponse, Topic};
use wire::{DeleteRecordsRequest, DeleteRecordsResponse};

use super::pending_fsyncs;

pub(crate) async fn handle(context: Context, request: DeleteRecordsRequest) -> DeleteRecordsResponse {
    let mut ends = Vec::new();
    for topic in &request.topics {
        ends.extend(topic.partitions.iter().map(|asked| (&topic.name, asked.partition_index)));
    }
    let deadline = context.node.deadline_in(request.timeout_ms);
    let timeout = deadline.saturating_duration_since(tasks::now()).max(pending_fsyncs::TIMEOUT);
    let are_synced = pending_fsyncs::wait(&context, &ends, timeout).await;

    // The partitions whose log start offset must be made durable.
    let mut changed = Vec::new();

    let topics = request.topics.into_iter().map(|topic| {
        let allowed = context.allows(Operation::Delete, Resource::topic(&topic.name));
        let found = context.node.broker().partitions.topic(&topic.name);
        let partitions = topic.partitions.into_iter().map(|asked| {
            let partition = found.as_ref().and_then(|topic| topic.partition(asked.partition_index));
            let result = match partition {
                _ if !allowed => Err(ErrorCode::TopicAuthorizationFailed),
                // `CATALOG_TOPIC` lists the segments in the object store. It is protected like Kafka's internal topics.
                _ if types::is_internal(&topic.name) || topic.name == CATALOG_TOPIC => {
                    Err(ErrorCode::InvalidTopicException)
                }
                // There is no local replica. The error says whether the partition is unknown, elsewhere or offline.
                None => Err(context.node.why_missing(&topic.name, asked.partition_index)),
                // A deletion up to the high watermark would keep records that are already acknowledged.
                Some(partition) if !are_synced && partition.awaited_high_watermark().is_some() => {
                    Err(ErrorCode::RequestTimedOut)
                }
                Some(partition) => {
                    // This moves the log start offset only in memory, and returns the new one. It fails unless this
                    // broker leads.
                    let result = partition.delete_records(asked.offset);
                    if result.is_ok() {
                        changed.push(partition.clone());
                    }
                    result
                }
            };
            PartitionResponse {
                partition_index: asked.partition_index,
                low_watermark: *result.as_ref().unwrap_or(&NO_OFFSET),
                error_code: result.err().unwrap_or_default().code(),
                ..PartitionResponse::default()
            }
        });
        Topic { name: topic.name.clone(), partitions: partitions.collect(), ..Topic::default() }
    });
    let mut response = DeleteRecordsResponse { topics: topics.collect(), ..DeleteRecordsResponse::default() };

    if !changed.is_empty() {
        let node = context.node.clone();
        // `settle` writes the offsets to disk. If it panics, which is reported where it happens, every changed
        // partition counts as failed.
        let all: Vec<_> = changed.iter().map(|partition| partition.log().partition().clone()).collect();
        let failed = tasks::blocking(move || settle(&node, &changed)).await.unwrap_or(all);
        for topic in &mut response.topics {
            for answer in &mut topic.partitions {
                let name = TopicPartition::new(topic.name.as_str(), answer.partition_index);
                if answer.error_code == ErrorCode::None.code() && failed.contains(&name) {
                    answer.error_code = ErrorCode::KafkaStorageError.code();
                    answer.low_watermark = NO_OFFSET;
                }
            }
        }
    }

    await_followers(&context.node, &mut response, deadline).await;
    response
}

/// Waits until the followers that could be elected have stored each new log start offset. A partition gets an error if
/// that fails or misses the deadline, or if its replica has left this broker.
async fn await_followers(node: &Node, response: &mut DeleteRecordsResponse, deadline: tokio::time::Instant) {
    for topic in &mut response.topics {
        let found = node.broker().partitions.topic(&topic.name);
        for answer in topic.partitions.iter_mut().filter(|answer| answer.error_code == ErrorCode::None.code()) {
            let partition = found.as_ref().and_then(|topic| topic.partition(answer.partition_index));
            let code = match partition {
                Some(partition) => partition.deleted_on_followers(answer.low_watermark, deadline).await,
                // The replica has left this broker since the deletion, so the followers may still have the records.
                None => node.why_missing(&topic.name, answer.partition_index),
            };
            if !code.is_none() {
                answer.error_code = code.code();
                answer.low_watermark = NO_OFFSET;
            }
        }
    }
}

/// Makes the new log start offsets durable and deletes the segments before them. Returns the partitions whose offset
/// could not be written. Directories without a changed partition are not touched.
fn settle(node: &Node, changed: &[Arc<Partition>]) -> Vec<TopicPartition> {
    let mut failed = Vec::new();
    // A directory's checkpoint covers all of its logs, not only the changed ones.
    for (directory, logs) in node.directories.grouped(&node.broker().partitions.all()) {
        let here = |partition: &&Arc<Partition>| logs.iter().any(|log| Arc::ptr_eq(log, partition.log()));
        let concerned: Vec<_> = changed.iter().filter(here).collect();
        if concerned.is_empty() {
            continue;
        }
        if let Err(error) = directory.write_log_starts(&logs) {
            tracing::error!(directory = %directory.path().display(), %error, "cannot checkpoint the log start offsets");
            failed.extend(concerned.iter().map(|partition| partition.log().partition().clone()));
        }
    }

    // Delete the segments before the new start, and then let consumers and followers see that offset. This includes the
    // failed partitions, whose log start offset has already moved in memory.
    for partition in changed {
        node.directories.retain(partition.log(), node.clock.now_ms());
        partition.announce_log_start();
    }
    failed
}
