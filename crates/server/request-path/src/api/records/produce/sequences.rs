//! Keeps an idempotent producer's batches in order after one of them has failed with a retriable error.
//!
//! The producer sends further batches until it reads that error. A log that does not know the producer must not accept
//! one of them first. Nor may one fail with OUT_OF_ORDER_SEQUENCE_NUMBER, after which librdkafka takes a new epoch, in
//! which no log recognizes the batches that it retries.
//!
//! `context.session` is the connection. While it has no such error, each function returns at once.

use std::time::Duration;

use replica_manager::partition::{AppendError, Partition};
use storage::StorageError;
use types::ErrorCode;
use wire::produce_response::PartitionResponse;

use super::results::{Results, Slot};
use crate::request::Context;
use crate::request::rejected_batches::{SentBatch, Sequence};

/// Runs before a batch is queued. `is_unverified` means that its transaction failed the verification.
///
/// A log accepts any sequence number from a producer that it does not know. So if this broker rejects a producer's
/// first batch, for example because its metadata is behind, the log must learn of that before the second batch arrives.
#[inline]
pub(super) fn keep_order(context: &Context, results: &Results, slot: Slot, partition: &Partition, is_unverified: bool) {
    if is_unverified || !context.session.rejected_batches().is_empty() {
        record_rejections(context, results, slot, partition, is_unverified);
    }
}

/// Tells the log of the rejections that this batch, or its producer's next one, must not overtake.
#[cold]
fn record_rejections(context: &Context, results: &Results, slot: Slot, partition: &Partition, is_unverified: bool) {
    // `slot` identifies the batch in the request. A batch without a sequence number cannot be out of order.
    let Some(batch) = results.idempotent_batch(slot) else { return };

    let log = partition.log();
    let rejected = context.session.rejected_batches();
    let Sequence { producer_id, base, .. } = batch.sequence;
    // The connection knows of an earlier rejected batch, but the log does not. Once the rejection is recorded, the log
    // rejects an unknown producer's later batches until that one arrives again.
    if let Some(earlier) = rejected.predecessor(batch, context.node.clock.monotonic())
        && !log.may_follow_rejected_batch(producer_id, base)
    {
        log.record_rejected_batch(producer_id, earlier);
    }
    // The caller is about to reject this batch, so the producer's next one must not overtake it.
    if is_unverified {
        log.record_rejected_batch(producer_id, base);
    }
}

/// The log has queued the batch, so its producer is in order again.
#[inline]
pub(super) fn note_accepted(context: &Context, results: &Results, slot: Slot) {
    let rejected = context.session.rejected_batches();
    if !rejected.is_empty()
        && let Some(batch) = results.idempotent_batch(slot)
    {
        rejected.accepted(batch);
    }
}

/// The code for a batch that the partition has rejected. One that must only wait for its predecessor gets the
/// predecessor's error, because the log's own code would report a disk failure.
pub(super) fn error_code(context: &Context, results: &Results, slot: Slot, error: &AppendError) -> ErrorCode {
    let must_wait = matches!(error, AppendError::Storage(StorageError::PossibleReordering { .. }));
    let batch = results.idempotent_batch(slot).filter(|_| must_wait);
    let rejected = context.session.rejected_batches();

    batch.and_then(|batch| rejected.earlier_error(batch, context.node.clock.monotonic())).unwrap_or(error.code())
}

/// Remembers a batch's retriable error, and repeats it for the later batches that it has put out of order.
/// `timeout` is the request's timeout, which bounds how long the producer may take to read the error.
/// `partition` is `None` if the batch was rejected without a replica.
pub(super) fn note_error(
    context: &Context,
    batch: SentBatch,
    partition: Option<&Partition>,
    result: &mut PartitionResponse,
    timeout: Duration,
) {
    let rejected = context.session.rejected_batches();
    let now = context.node.clock.monotonic();

    match ErrorCode::from_code(result.error_code) {
        ErrorCode::OutOfOrderSequenceNumber => {
            let Sequence { producer_id, base, .. } = batch.sequence;
            // The log can know of a failed write before the connection does, whose result arrives only after the next
            // batch is queued.
            let log_has_rejected =
                partition.is_some_and(|partition| partition.log().may_follow_rejected_batch(producer_id, base));
            // `explain` returns the retriable error of the earlier batch. Without one, the batch is really out of order
            // and keeps its code.
            if let Some(code) = rejected.explain(batch, log_has_rejected, now) {
                result.error_code = code.code();
                result.error_message = Some("an earlier batch of this producer must be retried first".into());
            }
        }
        code if code.is_retriable() => rejected.note(batch, code, now, timeout),
        _ => {}
    }
}
