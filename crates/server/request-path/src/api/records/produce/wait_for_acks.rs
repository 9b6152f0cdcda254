//! A step of Produce: waits until the appended batches may be acknowledged, and responds.
//!
//! A batch waits for up to three things, in this order:
//!
//! 1. With `acks=all`, for the high watermark to pass it. The followers' Fetch requests move the high watermark
//!    (`replica-manager/partition/replica_fetches.rs`).
//! 2. For an fsync, if `vltava.durability` or the topic requires one.
//! 3. For the acknowledgement lease, if a replica that lacks the batch could become leader (`wait_for_ack_lease.rs`).
//!    While the lease holds, the controller cannot have elected another leader.
//!
//! `Partition::wait_for_isr_and_disk` in `replica-manager/partition/ack_conditions.rs` is the rule for the first two.
//!
//! An error replaces the partition's result, although the batch may stay in the log:
//!
//! - REQUEST_TIMED_OUT. The first two waits share the request's timeout. The third has its own, of at least 10 s.
//!   So has the second if the request's is 0 or less.
//!   The high watermark stands still while the ISR is below `min.insync.replicas`, so that ends here too.
//! - NOT_ENOUGH_REPLICAS_AFTER_APPEND, if the high watermark has passed the batch and the ISR is too small by then.
//! - NOT_LEADER_OR_FOLLOWER, or the error of a failed fsync.

use std::sync::Arc;

use replica_manager::partition::{Partition, Unacknowledged};
use tokio::time::Instant;
use types::ErrorCode;
use wire::ProduceResponse;

use super::results::{Results, Slot};
use super::wait_for_ack_lease::{MIN_TIMEOUT_MS, check_ack_lease, wait_for_ack_lease};
use crate::request::{Context, Outcome};

/// A request whose batches are in the leader's log, or rejected.
pub(super) struct AppendedRequest {
    pub(super) results: Results,
    pending: Vec<Pending>,
    /// The most entries that `pending` can get.
    batch_count: usize,
}

/// A batch that may not be acknowledged yet.
pub(super) struct Pending {
    /// The place of the batch's result in the response.
    pub(super) slot: Slot,
    pub(super) partition: Arc<Partition>,
    /// The batch's end offset, its term (an unbroken period in which this broker leads), and what it waits for.
    pub(super) records: Unacknowledged,
    pub(super) needs_lease: bool,
}

/// A request whose results are final.
pub(super) struct Acknowledged(Results);

impl AppendedRequest {
    pub(super) fn new(results: Results, batch_count: usize) -> AppendedRequest {
        AppendedRequest { results, pending: Vec::new(), batch_count }
    }

    pub(super) fn add(&mut self, pending: Pending) {
        // One allocation serves the whole request, and a request that waits for nothing needs none.
        if self.pending.is_empty() {
            self.pending.reserve_exact(self.batch_count);
        }
        self.pending.push(pending);
    }

    /// Waits until every batch may be acknowledged or has failed.
    pub(super) async fn wait_for_replicas_and_disk(mut self, context: &mut Context) -> Acknowledged {
        if !self.is_ready(context) {
            // The client id and the topic names share the request's buffer, which must not stay allocated while a disk
            // or a follower is slow. `detach` copies them.
            context.detach();
            self.results.detach();

            // The box keeps the state of the wait out of the future of requests that do not wait.
            Box::pin(self.wait(context)).await;
        }
        Acknowledged(self.results)
    }

    /// True in the usual case of `acks=1`: no batch waits for the ISR or an fsync, and the lease holds.
    fn is_ready(&mut self, context: &Context) -> bool {
        // `check_ack_lease` returns true if no batch must wait for the lease. A batch that fails it gets its error in
        // `results` and leaves `pending`.
        !self.pending.iter().any(Pending::needs_isr_or_disk)
            && check_ack_lease(context, &mut self.pending, &mut self.results)
    }

    /// Runs the three waits, and replaces the result of each batch that fails one.
    async fn wait(&mut self, context: &Context) {
        let timeout_ms = self.results.timeout_ms();
        // A timeout of 0 or less gives the current time.
        let deadline = context.node.deadline_in(timeout_ms);
        // The purgatory is only a metric here: it counts the requests that wait, and the waits that time out.
        let purgatory = &context.node.metrics.produces;
        let _in_purgatory = purgatory.hold();

        // All fsyncs start before the first wait, so that they run in parallel or as one write to the journal.
        let unsynced = self.pending.iter().filter(|pending| pending.records.needs_disk);
        Partition::begin_syncs(unsynced.map(|pending| (&pending.partition, pending.records.end)));

        for pending in self.pending.iter().filter(|pending| pending.needs_isr_or_disk()) {
            // The fetch that commits a request's first batch usually commits the others too. A committed batch that
            // needs no fsync skips the wait.
            if pending.partition.is_safely_replicated(pending.records) {
                continue;
            }
            let code = if timeout_ms > 0 {
                pending.replicated_and_synced(context, deadline).await
            } else {
                Box::pin(pending.synced_without_timeout(deadline)).await
            };
            if code == ErrorCode::RequestTimedOut {
                purgatory.expire();
            }
            if !code.is_none() {
                // This replaces the batch's successful result with the error.
                self.results.revoke(context, pending.slot, &pending.partition, code);
            }
        }

        // All batches pass the lease in one check, so that a wait for one does not outdate the result of another.
        // `check_ack_lease` returns false if any of them must wait.
        self.pending.retain(|pending| pending.needs_lease);
        if !check_ack_lease(context, &mut self.pending, &mut self.results) {
            Box::pin(wait_for_ack_lease(context, &mut self.pending, &mut self.results)).await;
        }
    }
}

impl Pending {
    fn needs_isr_or_disk(&self) -> bool {
        self.records.needs_isr || self.records.needs_disk
    }

    async fn replicated_and_synced(&self, context: &Context, deadline: Instant) -> ErrorCode {
        // The last call waits for the ISR too, but with a new timer. Waiting here first reuses the connection's timer.
        if self.records.needs_isr {
            // The last call reports the outcome, whichever branch ends this wait.
            tokio::select! {
                biased;
                () = self.partition.wait_for_commit_or_term_end(self.records.term, self.records.end) => {}
                () = context.session.alarm().at(deadline) => {}
            }
        }
        self.partition.wait_for_isr_and_disk(self.records, deadline).await
    }

    /// In Kafka, the timeout limits only the wait for followers. So a client that has set none must get its fsync.
    async fn synced_without_timeout(&self, began: Instant) -> ErrorCode {
        // `began` serves as a deadline that has passed, so the ISR must have the batch already.
        if self.records.needs_isr
            && let Err(code) = self.partition.wait_for_commit(self.records.term, self.records.end, began).await
        {
            return code;
        }
        self.partition.wait_for_isr_and_disk(self.records, began + tasks::millis(MIN_TIMEOUT_MS)).await
    }
}

impl Acknowledged {
    pub(super) fn respond(self, context: &Context) -> Outcome<ProduceResponse> {
        self.0.into_outcome(context)
    }
}
