//! A step of Produce: writes the queued batches to the leader's log, and works out what each must still wait for.
//!
//! The connection starts all requests that it has read before it writes. Requests that arrive together therefore cost
//! one system call for each partition.

use std::sync::Arc;

use replica_manager::partition::{AppendedBatch, Partition, ProduceFrom, Unacknowledged};

use super::authorize::AuthorizedTopic;
use super::order::{Progress, RequestOrder};
use super::queue::{Queued, QueuedEntry, counts_of};
use super::results::Slot;
use super::wait_for_acks::{AppendedRequest, Pending};
use crate::api::records::leader_hints::is_failure;
use crate::request::Context;

impl Queued {
    /// Returns once the request's batches are written. `order` knows whether the request has waited before, which
    /// decides whether the connection or the request writes them.
    pub(super) async fn write(self, context: &Context, order: RequestOrder<'_>) -> AppendedRequest {
        let session = &context.session;
        match order.into_progress() {
            Progress::FirstPoll(_) if self.batches.is_empty() => {}
            // The request has never waited, so the connection writes its batches with those of the requests that
            // arrived with it.
            Progress::FirstPoll(first_poll) => {
                let written = first_poll.join_shared_write(session, self.batches.iter().map(|entry| &entry.partition));
                written.await;
            }
            Progress::Waited(postponed) => {
                // The connection's shared write is over, so this request writes its own batches.
                for entry in &self.batches {
                    // `readers` collects the waiting fetches of consumers and followers that the write wakes.
                    entry.partition.write_queued(session.readers());
                }
                // This guard has kept the connection from starting later requests, which could have overtaken the
                // batches.
                drop(postponed);
            }
        }

        // The write has woken consumers and followers on this thread. `over` returns once their fetches have run. They
        // go first, because the rest of this request would delay them.
        session.readers().over().await;
        self.into_appended(context)
    }

    /// Enters the outcome of each batch's write in the response and the metrics. The result also lists the batches that
    /// must still wait for replication, an fsync or the leader's lease.
    fn into_appended(self, context: &Context) -> AppendedRequest {
        let Queued { topics, batches, results, options, .. } = self;
        let mut appended = AppendedRequest::new(results, batches.len());
        let mut totals = TopicTotals::default();

        // `slot` says where the batch's result goes in the response, and has its topic's index in the request. `bytes`
        // is the size that the producer sent.
        for QueuedEntry { slot, partition, batch, bytes } in batches {
            // The batches are in the request's order, so those of a topic are usually adjacent. The metrics are updated
            // whenever the topic changes.
            if slot.position.topic != totals.topic {
                totals.add_to_metrics(context, &topics);
                totals = TopicTotals { topic: slot.position.topic, ..TopicTotals::default() };
            }

            match batch.written() {
                Ok(batch) => {
                    totals.add(&batch, bytes);
                    appended.results.accept(slot, &batch);
                    note_requirements(&mut appended, slot, partition, &batch, &options);
                }
                Err(error) => {
                    let counts = counts_of(context, &topics[slot.position.topic]);
                    // As in Kafka, an error that only sends the client to fresh metadata does not count.
                    counts.failed_produce.add(is_failure(error.code()).into());
                    appended.results.reject_batch(context, slot, &partition, &error);
                }
            }
        }
        totals.add_to_metrics(context, &topics);
        appended
    }
}

/// Notes what must happen before a written batch may be acknowledged.
fn note_requirements(
    appended: &mut AppendedRequest,
    slot: Slot,
    partition: Arc<Partition>,
    batch: &AppendedBatch,
    options: &ProduceFrom,
) {
    // The producer gets no response.
    if options.acks == 0 {
        return;
    }

    // -1 is `acks=all`.
    let needs_isr = options.acks == -1;
    // `vltava.durability` can require an fsync for `acks=all`, and `flush.messages` and `flush.ms` for any request.
    let needs_disk = partition.awaits_disk(needs_isr, options.now_ms);
    // The term identifies the unbroken period of leadership in which the batch was appended.
    let records = Unacknowledged { term: batch.term, end: batch.end_offset, needs_isr, needs_disk };
    // The acknowledgement lease shows that the controller cannot have elected another leader.
    let needs_lease = partition.needs_ack_lease(records);

    if needs_isr || needs_disk || needs_lease {
        appended.add(Pending { slot, partition, records, needs_lease });
    }
}

/// What a request has appended to one topic. The metrics are updated once for all its partitions.
#[derive(Default)]
struct TopicTotals {
    /// The topic's index in the request.
    topic: usize,
    records: u64,
    bytes: u64,
    recompressed_records: u64,
}

impl TopicTotals {
    fn add(&mut self, batch: &AppendedBatch, bytes: usize) {
        self.records += batch.records as u64;
        self.bytes += bytes as u64;
        if batch.repacked {
            self.recompressed_records += batch.records as u64;
        }
    }

    fn add_to_metrics(&self, context: &Context, topics: &[AuthorizedTopic]) {
        // The totals are empty if no batch of the topic was written.
        let Some(Ok(topic)) = topics.get(self.topic).filter(|_| self.bytes > 0) else { return };

        let counts = topic.counts();
        counts.messages_in.add(self.records);
        counts.bytes_in.add(self.bytes);
        counts.conversions.add(self.recompressed_records);
        context.count_produced(topic, self.bytes, self.records);
    }
}
