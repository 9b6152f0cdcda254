//! A step of Produce: looks up the schema ids that the broker does not know yet, and queues their batches again.
//!
//! Only a topic with schema validation leads here (`replica-manager/schemas/mod.rs`). The connection starts no further
//! request meanwhile, so its batches keep their order. If a lookup fails, `sequences.rs` keeps the order of an idempotent
//! producer's retries. Other producers' later batches pass, as after any retriable error, because such a producer may
//! never retry, and would then lose them too.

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

/// A request with a shorter timeout still gets the time for a lookup.
const MIN_WAIT: Duration = Duration::from_secs(1);

/// What a request must wait for.
#[derive(Default)]
pub(super) struct Deferred {
    batches: Vec<DeferredBatch>,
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

    /// Queues or rejects every deferred batch. Queuing a batch gives it its offsets and adds it to its partition's next
    /// write. `order` controls whether the connection starts its later requests meanwhile.
    pub(super) async fn wait_for_schemas(&mut self, context: &Context, order: &mut RequestOrder<'_>) {
        order.block_later_requests();
        // The other half of the request's timeout is left for replication.
        let deadline = tasks::now() + (tasks::millis(self.results.timeout_ms()) / 2).clamp(MIN_WAIT, MAX_WAIT);
        let mut lookups = RequestLookups::until(deadline);

        // A batch with very many schemas is deferred again, because its lookups take several rounds. The deadline ends
        // that.
        while let Some(deferred) = self.deferred.take() {
            // This request's queued batches have their offsets. They are written now, so that other producers' batches
            // do not wait behind them during the lookups.
            for entry in &self.batches {
                // `readers` counts the fetches that the write wakes, which run before this connection's responses.
                entry.partition.write_queued(context.session.readers());
            }
            let Deferred { batches } = *deferred;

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

        // This keeps an idempotent producer's later batches from overtaking the one that it will retry.
        if let Some(sequence) = Sequence::of(&records).filter(|_| error.code().is_retriable()) {
            partition.log().record_rejected_batch(sequence.producer_id, sequence.base);
        }
        self.reject(context, &topic, &partition, slot, &records, &AppendError::Schema(error));
    }

    fn topic_of(&self, batch: &DeferredBatch) -> Arc<Topic> {
        self.topics[batch.slot.position.topic].clone().expect("only an authorized batch is deferred")
    }
}

/// Feeds the metrics and the condition that names the producer.
pub(super) fn note_error(context: &Context, topic: &Topic, error: &SchemaError) {
    let producer = format!("client {} at {}", observe::escape::shortened(context.client_id()), context.host());
    context.node.broker().schemas.note_error(topic.name(), &producer, error);
}
