//! `Results`: the response to a Produce request, which the steps fill in.

use batch::BatchError;
use observe::RateLimitedLog;
use replica_manager::partition::{AppendError, AppendedBatch, Partition};
use storage::StorageError;
use types::{ErrorCode, NO_OFFSET, NO_TIMESTAMP, Offset, Str, Uuid};
use wire::produce_response::{CurrentLeader, PartitionResponse, RecordError, Response};
use wire::{ProduceRequest, ProduceResponse};

use super::sequences;
use crate::api::records::leader_hints;
use crate::request::rejected_batches::{SentBatch, Sequence};
use crate::request::{Context, Outcome};

const CURRENT_LEADER_SINCE: i16 = 10;

/// The most rejected records that one response names. A compressed batch of 100 bytes can hold a thousand.
const MAX_RECORD_ERRORS: usize = 1000;

/// The indexes of a topic in the request, and of a partition in that topic. The response has the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position {
    pub(super) topic: usize,
    pub(super) partition: usize,
}

/// Identifies a batch's result.
#[derive(Clone, Copy)]
pub(super) struct Slot {
    pub(super) position: Position,
    /// `None` unless the producer is idempotent.
    sequence: Option<Sequence>,
}

/// One result for each partition of a request.
pub(super) struct Results {
    topics: Vec<Response>,
    acks: i16,
    timeout_ms: i32,
    has_error: bool,
    /// The number of rejected records that the results name.
    record_errors: usize,
}

impl Results {
    pub(super) fn of(request: &ProduceRequest) -> Results {
        let topics = Vec::with_capacity(request.topic_data.len());
        Results { topics, acks: request.acks, timeout_ms: request.timeout_ms, has_error: false, record_errors: 0 }
    }

    /// The request's timeout.
    pub(super) fn timeout_ms(&self) -> i32 {
        self.timeout_ms
    }

    pub(super) fn add_topic(&mut self, name: Str, topic_id: Uuid, partition_count: usize) {
        let partition_responses = Vec::with_capacity(partition_count);
        self.topics.push(Response { name, topic_id, partition_responses, unknown_tags: Default::default() });
    }

    /// Adds a partition to the last topic.
    /// Returns the handle for its result.
    pub(super) fn add_partition(&mut self, index: i32, sequence: Option<Sequence>) -> Slot {
        let topic = self.topics.len() - 1;
        let partitions = &mut self.topics[topic].partition_responses;
        let position = Position { topic, partition: partitions.len() };

        partitions.push(PartitionResponse::default());
        partitions[position.partition].index = index;
        Slot { position, sequence }
    }

    /// The batch is in the leader's log.
    pub(super) fn accept(&mut self, slot: Slot, batch: &AppendedBatch) {
        let result = self.result(slot);
        debug_assert_eq!(result.error_code, 0, "a rejected batch is not written");

        result.base_offset = batch.base_offset;
        result.log_append_time_ms = batch.log_append_time_ms;
        result.log_start_offset = batch.log_start_offset;
    }

    /// The batch has not reached its partition.
    #[cold]
    pub(super) fn reject(&mut self, context: &Context, slot: Slot, partition: Option<&Partition>, code: ErrorCode) {
        self.set_error(context, slot, partition, error_result(code));
    }

    /// The partition has rejected the batch, or could not write it.
    #[cold]
    pub(super) fn reject_batch(&mut self, context: &Context, slot: Slot, partition: &Partition, error: &AppendError) {
        log_rejection(context, partition, error);

        let record_errors = record_errors(error, MAX_RECORD_ERRORS - self.record_errors);
        self.record_errors += record_errors.len();

        // A batch that is only out of order because an earlier one has failed gets that one's error.
        let code = sequences::error_code(context, self, slot, error);
        let result = PartitionResponse {
            record_errors,
            error_message: Some(error.to_string().into()),
            log_start_offset: log_start_offset(code, partition),
            current_leader: current_leader(context, code, partition),
            ..error_result(code)
        };
        self.set_error(context, slot, Some(partition), result);
    }

    /// The batch was written, but cannot be acknowledged. Its first error stays.
    #[cold]
    pub(super) fn revoke(&mut self, context: &Context, slot: Slot, partition: &Partition, code: ErrorCode) {
        if self.result(slot).error_code != 0 {
            return;
        }

        let current_leader = current_leader(context, code, partition);
        self.set_error(context, slot, Some(partition), PartitionResponse { current_leader, ..error_result(code) });
    }

    /// Replaces a partition's result with an error. `partition` is this broker's replica, or `None` if the batch was
    /// rejected without one, as for an unknown topic.
    fn set_error(
        &mut self,
        context: &Context,
        slot: Slot,
        partition: Option<&Partition>,
        mut error: PartitionResponse,
    ) {
        if let Some(partition) = partition {
            // The client still counts as a producer of the topic in the traffic statistics.
            context.count_rejected(partition);
        }
        // The connection remembers an idempotent producer's retriable error for a time that depends on the request's
        // timeout. If a later batch is out of order because of it, `note_error` puts that earlier code into `error`, so
        // that the producer retries both. This includes written batches: a truncation can remove one, and this broker
        // can lead again before the next arrives.
        if let Some(batch) = self.idempotent_batch(slot) {
            sequences::note_error(context, batch, partition, &mut error, tasks::millis(self.timeout_ms));
        }

        self.has_error = true;
        let result = self.result(slot);
        *result = PartitionResponse { index: result.index, ..error };
    }

    fn result(&mut self, slot: Slot) -> &mut PartitionResponse {
        &mut self.topics[slot.position.topic].partition_responses[slot.position.partition]
    }

    /// `None` unless the producer is idempotent.
    pub(super) fn idempotent_batch(&self, slot: Slot) -> Option<SentBatch> {
        let topic = &self.topics[slot.position.topic];
        let number = topic.partition_responses[slot.position.partition].index;
        Some(slot.sequence?.in_partition(&topic.name, topic.topic_id, number))
    }

    /// Copies the topics' names out of the request's buffer.
    /// A request that waits then does not keep that buffer in memory.
    pub(super) fn detach(&mut self) {
        for topic in &mut self.topics {
            topic.name = topic.name.detached();
        }
    }

    /// The response. With `acks=0` there is none, and an error closes the connection, because nothing else can notify
    /// the producer.
    pub(super) fn into_outcome(self, context: &Context) -> Outcome<ProduceResponse> {
        if self.acks == 0 {
            return if self.has_error { Outcome::Close } else { Outcome::Nothing };
        }

        let mut response = ProduceResponse { responses: self.topics, ..ProduceResponse::default() };
        if self.has_error {
            // This names the new leader of each partition that has moved, and adds those leaders' addresses (KIP-951).
            leader_hints::add_to_produce(context, &mut response);
        }
        Outcome::Respond(response)
    }
}

fn error_result(code: ErrorCode) -> PartitionResponse {
    PartitionResponse {
        error_code: code.code(),
        base_offset: NO_OFFSET,
        log_append_time_ms: NO_TIMESTAMP,
        log_start_offset: NO_OFFSET,
        ..PartitionResponse::default()
    }
}

/// The leader hint (KIP-951) for a partition that this broker does not lead. It is empty otherwise.
fn current_leader(context: &Context, code: ErrorCode, partition: &Partition) -> CurrentLeader {
    if code != ErrorCode::NotLeaderOrFollower || context.version() < CURRENT_LEADER_SINCE {
        return CurrentLeader::default();
    }

    let (leader_id, leader_epoch) = partition.current_leader();
    CurrentLeader { leader_id, leader_epoch, ..CurrentLeader::default() }
}

/// The log start offset for a rejected batch's result, or -1.
/// Kafka reports it if the log has rejected the batch's content or its producer. An idempotent producer can then tell
/// whether retention has deleted its earlier batches.
fn log_start_offset(code: ErrorCode, partition: &Partition) -> Offset {
    match code {
        ErrorCode::InvalidRecord
        | ErrorCode::InvalidTimestamp
        | ErrorCode::InvalidProducerEpoch
        | ErrorCode::InvalidTxnState
        | ErrorCode::OutOfOrderSequenceNumber
        | ErrorCode::UnknownProducerId => partition.log_start(),
        _ => NO_OFFSET,
    }
}

fn record_errors(error: &AppendError, max_count: usize) -> Vec<RecordError> {
    let errors = error.record_errors().iter().take(max_count).map(|record| RecordError {
        batch_index: record.batch_index,
        batch_index_error_message: Some(record.message.as_str().into()),
        ..RecordError::default()
    });
    errors.collect()
}

/// Logs the two errors that the producer's error code does not explain.
fn log_rejection(context: &Context, partition: &Partition, error: &AppendError) {
    match error {
        AppendError::Storage(full @ StorageError::DiskFull { .. }) => context.node.warn_of_full_disk(full),
        // Most clients show only MESSAGE_TOO_LARGE, which suggests the compressed size.
        &AppendError::Batch(BatchError::UnpacksTooLarge { limit }) => {
            static LINE: RateLimitedLog = RateLimitedLog::new();
            LINE.log(context.node.clock.monotonic(), |left_out| {
                tracing::info!(%partition, limit, left_out, "rejected a batch that is too large when decompressed; the limit is at most 1/64 of vltava.memory.bytes");
            });
        }
        _ => {}
    }
}
