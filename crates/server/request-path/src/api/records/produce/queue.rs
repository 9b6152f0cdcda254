//! A step of Produce: validates each batch, and adds it to its partition's write queue, which assigns the offsets.

use std::sync::Arc;

use bytes::Bytes;
use replica_manager::metrics::TopicCounts;
use replica_manager::partition::{AppendError, Partition, ProduceFrom, QueuedBatch, Topic};
use replica_manager::schemas::SchemaError;
use storage::VerificationGuard;
use types::ErrorCode;
use wire::produce_request::TopicData;
use wire::{ProduceRequest, Records};

use super::authorize::{AuthorizedTopic, AuthorizedTopics};
use super::results::{Results, Slot};
use super::schemas::{self, Deferred, DeferredBatch};
use super::sequences;
use super::transaction::{Guards, Verified};
use crate::api::records::leader_hints::is_failure;
use crate::request::rejected_batches::Sequence;
use crate::request::{Context, limits};

const ZSTD_SINCE: i16 = 7;

/// The most entries that are reserved for a request's batches before they have proved valid.
const MAX_RESERVED_BATCHES: usize = 256;

/// A request whose batches are queued, rejected or deferred.
pub(super) struct Queued {
    pub(super) topics: AuthorizedTopics,
    /// In the request's order, except that deferred batches come last.
    pub(super) batches: Vec<QueuedEntry>,
    /// Only with schema validation.
    pub(super) deferred: Option<Box<Deferred>>,
    pub(super) results: Results,
    pub(super) options: ProduceFrom,
    /// The size of the batches that the broker has recompressed. They take memory beside the request's.
    recompressed_bytes: usize,
}

/// A batch in a partition's write queue.
pub(super) struct QueuedEntry {
    /// Where its result goes in the response.
    pub(super) slot: Slot,
    pub(super) partition: Arc<Partition>,
    pub(super) batch: QueuedBatch,
    /// The size that the producer sent.
    pub(super) bytes: usize,
}

/// Queues, defers or rejects the batch of each partition. Nothing in it waits.
pub(super) fn queue_batches(context: &Context, request: ProduceRequest, verified: Verified) -> Queued {
    let allows_zstd = context.version() >= ZSTD_SINCE;
    let options = ProduceFrom { acks: request.acks, allows_zstd, now_ms: context.node.clock.now_ms() };
    let results = Results::of(&request);
    let batch_count: usize = request.topic_data.iter().map(|topic| topic.partition_data.len()).sum();
    let batches = Vec::with_capacity(batch_count.min(MAX_RESERVED_BATCHES));
    // The topics are moved in after the loop, which borrows them.
    let mut queued =
        Queued { topics: AuthorizedTopics::new(), batches, deferred: None, results, options, recompressed_bytes: 0 };

    for (data, topic) in request.topic_data.into_iter().zip(&verified.topics) {
        queued.add_topic(context, topic, data, &verified.guards);
    }
    queued.topics = verified.topics;
    queued
}

impl Queued {
    /// Queues, defers or rejects one topic's batches. `topic` is an error if the topic is rejected as a whole, for
    /// example by the authorizer. `guards` has the result of verifying the transaction with its coordinator, for each
    /// partition that needs it.
    fn add_topic(&mut self, context: &Context, topic: &AuthorizedTopic, data: TopicData, guards: &Guards) {
        let partition_count = data.partition_data.len();
        self.results.add_topic(data.name, data.topic_id, partition_count);

        let counts = counts_of(context, topic);
        counts.produce_requests.add(partition_count as u64);
        let replicas = topic.as_ref().ok().map(|topic| topic.replicas());

        for data in data.partition_data {
            let records = match data.records {
                Some(Records::Bytes(records)) => records,
                // Null records are treated as empty ones, which the validation rejects.
                _ => Bytes::new(),
            };
            // The slot identifies the batch's result in the response. `Sequence::of` reads an idempotent producer's id,
            // epoch and base sequence from the batch.
            let slot = self.results.add_partition(data.index, Sequence::of(&records));
            // `None` if the topic is rejected, or if this broker has no usable replica of the partition.
            let partition = replicas.as_ref().and_then(|replicas| replicas.get(data.index));
            let guard = guards.of(slot.position);
            if let Some(partition) = partition {
                // A log accepts any sequence number from an unknown producer. So if this producer's earlier batch was
                // rejected, the log must know that before it gets a later one.
                sequences::keep_order(context, &self.results, slot, partition, guard.is_err());
            }

            let code = match (topic, guard, partition) {
                (Ok(topic), Ok(guard), Some(partition)) => {
                    self.add_batch(context, topic, partition, slot, &records, guard);
                    continue;
                }
                // `why_missing` gives KAFKA_STORAGE_ERROR for an offline replica, and otherwise NOT_LEADER_OR_FOLLOWER.
                (Ok(topic), Ok(_), None) => context.node.why_missing(topic.name(), data.index),
                // The topic's error comes before that of the transaction.
                (&Err(code), ..) | (_, Err(code), _) => code,
            };
            // An error that only sends the client to fresh metadata does not count as a failure.
            counts.failed_produce.add(is_failure(code).into());
            self.results.reject(context, slot, partition.map(Arc::as_ref), code);
        }
    }

    /// Validates a batch and queues it. It is deferred if its schema needs a lookup, or an earlier batch of its
    /// partition is deferred.
    #[inline(always)]
    pub(super) fn add_batch(
        &mut self,
        context: &Context,
        topic: &Topic,
        partition: &Arc<Partition>,
        slot: Slot,
        records: &Bytes,
        guard: Option<VerificationGuard>,
    ) {
        // `unknown` is what must be looked up in the Schema Registry. It is `None` for a batch that only waits behind
        // another.
        let deferred =
            |unknown| DeferredBatch { slot, partition: partition.clone(), records: records.clone(), guard, unknown };
        if self.deferred.as_ref().is_some_and(|earlier| earlier.has(partition)) {
            return self.defer(deferred(None));
        }

        let work = &context.node.memory.work;
        let batch = match partition.queue(records, &self.options, work, guard) {
            Ok(batch) => batch,
            Err(AppendError::Schema(SchemaError::Unknown(unknown))) => return self.defer(deferred(Some(unknown))),
            Err(error) => return self.reject(context, topic, partition, slot, records, &error),
        };
        // The producer's sequence is in order again, so its earlier rejection is forgotten.
        sequences::note_accepted(context, &self.results, slot);

        if let Some(conversion) = batch.conversion() {
            context.node.metrics.conversions.record(conversion);
        }
        // Recompression can turn 100 bytes into 100,000 for each partition. Beyond a quarter of a thread's work memory,
        // the batches are therefore written at once, which frees them.
        self.recompressed_bytes += batch.own_bytes();
        if self.recompressed_bytes > work.small_limit().bytes() / 4 {
            // `readers` counts the fetches that the write wakes, which run before the Produce response is sent.
            partition.write_queued(context.session.readers());
        }

        self.batches.push(QueuedEntry { slot, partition: partition.clone(), batch, bytes: records.len() });
    }

    /// Records a batch that its partition has rejected, in the metrics and in the response.
    #[cold]
    pub(super) fn reject(
        &mut self,
        context: &Context,
        topic: &Topic,
        partition: &Partition,
        slot: Slot,
        records: &Bytes,
        error: &AppendError,
    ) {
        count_rejection(context, topic, records.len(), error);
        self.results.reject_batch(context, slot, partition, error);
    }
}

/// The metrics of a topic. All topics that this broker rejects share one set.
pub(super) fn counts_of<'a>(context: &'a Context, topic: &'a AuthorizedTopic) -> &'a TopicCounts {
    match topic {
        Ok(topic) => topic.counts(),
        Err(_) => context.node.broker().partitions.elsewhere(),
    }
}

#[cold]
fn count_rejection(context: &Context, topic: &Topic, bytes: usize, error: &AppendError) {
    // A batch that exceeds a size limit is counted for the broker's report on its limits.
    limits::note_batch(&context.node, topic.name(), error);

    topic.counts().failed_produce.add(is_failure(error.code()).into());
    if error.code() == ErrorCode::MessageTooLarge {
        topic.counts().bytes_rejected.add(bytes as u64);
    }
    match error {
        AppendError::Batch(error) => context.node.metrics.refusals.count(error),
        AppendError::Schema(error) => schemas::note_error(context, topic, error),
        _ => {}
    }
}
