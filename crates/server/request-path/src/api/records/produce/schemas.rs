//! A step of Produce: looks up the schema ids that the broker does not know yet, and queues their batches again.
//!
//! Only a topic with schema validation leads here (`replica-manager/schemas/mod.rs`). The connection starts no further
//! request meanwhile, so its batches keep their order. If a lookup fails, `sequences.rs` keeps the order of an idempotent
//! producer's retries, and `request/retry_order.rs` that of other producers.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use replica_manager::partition::{AppendError, Partition, Topic};
use replica_manager::schemas::{MAX_WAIT, RequestLookups, SchemaError, UnknownSchemas};
use storage::VerificationGuard;

use super::order::RequestOrder;
use super::queue::Queued;
use super::results::Slot;
use super::sequences;
use crate::request::Context;
use crate::request::rejected_batches::Sequence;
use crate::request::retry_order::{Admission, Fingerprint};

/// A request with a shorter timeout still gets the time for a lookup.
const MIN_WAIT: Duration = Duration::from_secs(1);
/// Java's producer retries its last batch first. It sends the earlier ones only while that has no response.
const REORDERED_RETRY_DELAY: Duration = Duration::from_millis(25);
/// How often and how long an early retry checks whether its turn has come. Clients back off for about a second.
const TURN_INTERVAL: Duration = Duration::from_millis(10);
const TURN_TIMEOUT: Duration = Duration::from_secs(2);

/// What a request must wait for.
#[derive(Default)]
pub(super) struct Deferred {
    batches: Vec<DeferredBatch>,
    /// Retries that have arrived before the batches which they must follow.
    early: Vec<DeferredBatch>,
    /// The producer retries in the wrong order, so the response waits for `REORDERED_RETRY_DELAY`.
    delays_response: bool,
}

pub(super) struct DeferredBatch {
    /// The place of the batch's result in the response.
    pub(super) slot: Slot,
    pub(super) partition: Arc<Partition>,
    pub(super) records: Bytes,
    /// The proof that the producer's transaction includes the partition, if the log needs one.
    pub(super) guard: Option<VerificationGuard>,
    /// `None` if the batch only follows another one of its partition.
    pub(super) unknown: Option<UnknownSchemas>,
}

impl Deferred {
    /// Whether a batch of this partition waits for a lookup. The partition's later batches must then wait too.
    pub(super) fn has(&self, partition: &Arc<Partition>) -> bool {
        self.batches.iter().any(|batch| Arc::ptr_eq(&batch.partition, partition))
    }
}

impl Queued {
    #[cold]
    pub(super) fn defer(&mut self, batch: DeferredBatch) {
        self.deferred.get_or_insert_default().batches.push(batch);
    }

    /// Adds a batch unless it would overtake one that its producer is about to retry.
    #[cold]
    pub(super) fn add_in_turn(&mut self, context: &Context, topic: &Topic, batch: DeferredBatch) {
        let DeferredBatch { slot, partition, records, guard, .. } = &batch;
        let key = (partition.topic_id(), partition.number());
        let now = context.node.clock.monotonic();
        // The connection remembers its failed batches by their fingerprints, and admits the retries in the first order.
        match context.session.retry_order().admit(key, || fingerprint(context, records), now) {
            Admission::Now => return self.add_batch(context, topic, partition, *slot, records, *guard),
            // The earlier batches are passing again, so this one waits for them instead of failing.
            Admission::Soon => return self.deferred.get_or_insert_default().early.push(batch),
            // An earlier batch must be retried first, so this one is rejected below.
            Admission::Later => {}
            Admission::LaterAndReordered => self.deferred.get_or_insert_default().delays_response = true,
        }
        // The producer retries this batch after the earlier one.
        self.reject(context, topic, partition, *slot, records, &SchemaError::BehindRetry.into());
    }

    /// Queues or rejects every deferred batch. Queuing a batch gives it its offsets and adds it to its partition's next
    /// write. `order` controls whether the connection starts its later requests meanwhile.
    pub(super) async fn wait_for_schemas(&mut self, context: &Context, order: &mut RequestOrder<'_>) {
        order.block_later_requests();
        let began = tasks::now();
        // The other half of the request's timeout is left for replication.
        let deadline = began + (tasks::millis(self.results.timeout_ms()) / 2).clamp(MIN_WAIT, MAX_WAIT);
        let mut lookups = RequestLookups::until(deadline);

        // A round can defer a batch again: an early retry whose turn has not come, or a batch with very many schemas,
        // whose lookups take several rounds. The deadline ends both.
        while let Some(deferred) = self.deferred.take() {
            // This request's queued batches have their offsets. They are written now, so that other producers' batches
            // do not wait behind them during the lookups.
            for entry in &self.batches {
                // `readers` counts the fetches that the write wakes, which run before this connection's responses.
                entry.partition.write_queued(context.session.readers());
            }
            let Deferred { batches, early, delays_response } = *deferred;
            if delays_response {
                tasks::sleep(REORDERED_RETRY_DELAY).await;
            }

            if batches.is_empty() && !early.is_empty() {
                // Only early retries are left, and the batches that they must follow may be in later requests. So the
                // connection may start those during this interval, and its `retry_order` keeps their other batches from
                // overtaking. That would not protect a batch that waits for a lookup. `is_alone` is false if a later
                // request then waits to queue its batches.
                let is_alone = order.admit_later_requests(TURN_INTERVAL).await;
                self.retry_early(context, early, is_alone, tasks::now() < deadline.min(began + TURN_TIMEOUT));
                continue;
            }

            let mut results = Vec::with_capacity(batches.len());
            for batch in &batches {
                results.push(match &batch.unknown {
                    Some(unknown) => lookups.look_up(unknown).await,
                    None => Ok(()),
                });
            }
            // A controlled shutdown may have begun during the lookups. The broker appends nothing while it hands over
            // its leaderships, so that its followers catch up.
            order.wait_for_leader_handover(context).await;

            self.options.now_ms = context.node.clock.now_ms();
            for (batch, result) in batches.into_iter().zip(results) {
                self.resume(context, batch, result);
            }
            // The early retries are left for the next round.
            if !early.is_empty() {
                self.deferred.get_or_insert_default().early = early;
            }
        }
    }

    /// Offers the early retries again, or rejects them once their time is up. A batch whose turn has not come is
    /// deferred again.
    /// Unless this request `is_alone`, another one can have an admitted batch that is not queued yet.
    fn retry_early(&mut self, context: &Context, early: Vec<DeferredBatch>, is_alone: bool, has_time: bool) {
        self.options.now_ms = context.node.clock.now_ms();
        for batch in early {
            let topic = self.topic_of(&batch);
            if !has_time {
                let error = SchemaError::BehindRetry.into();
                self.reject(context, &topic, &batch.partition, batch.slot, &batch.records, &error);
            } else if is_alone {
                self.add_in_turn(context, &topic, batch);
            } else {
                self.deferred.get_or_insert_default().early.push(batch);
            }
        }
    }

    /// Queues a deferred batch, or rejects it if its lookup has failed.
    fn resume(&mut self, context: &Context, batch: DeferredBatch, looked_up: Result<(), SchemaError>) {
        let topic = self.topic_of(&batch);
        let DeferredBatch { slot, partition, records, guard, .. } = batch;
        // With true, `keep_order` would record this batch as rejected, because its transaction failed the verification.
        let is_unverified = false;
        // During the wait, the log may have forgotten that it has rejected an earlier batch of this producer.
        sequences::keep_order(context, &self.results, slot, &partition, is_unverified);
        let Err(error) = looked_up else { return self.add_batch(context, &topic, &partition, slot, &records, guard) };

        if error.code().is_retriable() {
            keep_position(context, &partition, &records);
        }
        self.reject(context, &topic, &partition, slot, &records, &AppendError::Schema(error));
    }

    fn topic_of(&self, batch: &DeferredBatch) -> Arc<Topic> {
        self.topics[batch.slot.position.topic].clone().expect("only an authorized batch is deferred")
    }
}

/// Keeps the producer's later batches from overtaking this one, which it will retry.
fn keep_position(context: &Context, partition: &Partition, records: &Bytes) {
    // Only an idempotent batch has a sequence number, by which the log keeps the order. For any other batch, the
    // connection does that.
    if let Some(sequence) = Sequence::of(records) {
        partition.log().record_rejected_batch(sequence.producer_id, sequence.base);
    } else if let Some(batch) = fingerprint(context, records) {
        let key = (partition.topic_id(), partition.number());
        context.session.retry_order().note_failure(key, batch, context.node.clock.monotonic());
    }
}

/// The hashes by which a retry of this batch is recognized. `None` if the batch is idempotent or malformed.
fn fingerprint(context: &Context, records: &Bytes) -> Option<Fingerprint> {
    // The first record may have to be decompressed, within the memory that any thread may take at any time.
    Fingerprint::of(records, context.node.memory.work.small_limit().decompressed_bytes())
}

/// Feeds the metrics and the condition that names the producer.
pub(super) fn note_error(context: &Context, topic: &Topic, error: &SchemaError) {
    let producer = format!("client {} at {}", observe::escape::shortened(context.client_id()), context.host());
    context.node.broker().schemas.note_error(topic.name(), &producer, error);
}
