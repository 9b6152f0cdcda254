//! Expiry of batches after `delivery.timeout.ms`, and of topic metadata after `metadata.max.idle.ms`.
//!
//! A window holds a partition's batches that are in flight or await a retry, and refers to its queue of unsent ones.

use std::sync::Arc;

use tokio::time::Instant;

use super::{RENEWALS, Sender};
use crate::producer::delivery::BatchOutcome;
use crate::producer::error::SendError;
use crate::producer::identity::Identity;

impl Sender {
    /// Fails the batches that are older than `delivery.timeout.ms`.
    pub(super) fn expire(&mut self, now: Instant) {
        // No batch is due to expire yet.
        if self.next_expiry.is_none_or(|at| at > now) {
            self.schedule_expiry();
            return;
        }

        let timeout = self.shared.config.delivery_timeout;
        let cutoff = now.checked_sub(timeout).unwrap_or(now);
        let mut oldest: Option<Instant> = None;
        for window_id in 0..self.windows.len() {
            self.expire_partition(window_id, cutoff);
            let oldest_remaining = self.windows[window_id].oldest();
            oldest = match (oldest, oldest_remaining) {
                (Some(oldest), Some(oldest_remaining)) => Some(oldest.min(oldest_remaining)),
                (oldest, oldest_remaining) => oldest.or(oldest_remaining),
            };
        }
        self.next_expiry = oldest.map(|oldest| oldest + timeout);
    }

    /// Sets the next expiry, if there is none, from the queued batches, which can expire before they are sent.
    fn schedule_expiry(&mut self) {
        if self.next_expiry.is_none() {
            let oldest = self.windows.iter().filter_map(|window| window.queue.oldest()).min();
            self.next_expiry = oldest.map(|oldest| oldest + self.shared.config.delivery_timeout);
        }
    }

    /// Fails a partition's batches that were created at or before `cutoff`, whether sent or queued.
    fn expire_partition(&mut self, window_id: usize, cutoff: Instant) {
        let timeout = self.shared.config.delivery_timeout;
        // The identity is the producer id and epoch. It is `None` until the producer has one, and `Identity::NONE` if
        // the producer is not idempotent.
        let idempotent = self.identity.is_some_and(|identity| identity != Identity::NONE);
        let window = &mut self.windows[window_id];
        let partition = window.queue.partition.clone();

        // `last` is the error of the last attempt. A batch that was never sent has none.
        let timed_out = |last: Option<SendError>| {
            let last = last.map(Box::new);
            BatchOutcome::Failed(SendError::TimedOut { partition: partition.clone(), after: timeout, last })
        };

        // A batch's serial number identifies it in the window, and in the accumulator, whose `complete` passes the
        // outcome to those that wait for its records.
        let expired: Vec<u64> =
            window.batches.iter().filter(|batch| batch.created <= cutoff).map(|batch| batch.serial).collect();
        // Fail the transaction before completing the batches, so that a commit that waits for them sees the failure.
        if let Some(transactions) = &self.shared.transactions
            && window.oldest().is_some_and(|at| at <= cutoff)
        {
            // A timeout has no error code (`None`), so the transaction becomes abortable and the producer stays usable.
            transactions.failed(None, "records expired before they were delivered");
        }

        for serial in expired {
            if let Some(batch) = window.remove(serial) {
                // The broker may not have written the batch, which would leave a gap in the sequence numbers. While the
                // window is `unresolved`, new batches wait until its other batches have completed and show whether
                // there is a gap. The sender lists each such window once, for `Sender::resolve`.
                if idempotent && !std::mem::replace(&mut window.unresolved, true) {
                    self.unresolved.push(window_id);
                }
                self.shared.accumulator.complete(serial, timed_out(batch.last_error));
            }
        }

        // The queued batches were never sent, so they leave no gap.
        for open in window.queue.take_older(cutoff) {
            self.shared.accumulator.complete(open.serial, timed_out(None));
        }
    }

    /// Keeps the metadata of active topics from expiring.
    pub(in crate::producer) fn renew(&mut self, now: Instant) {
        let max_idle = self.shared.config.metadata_max_idle;
        // Extending the expiry `RENEWALS` times in each idle period is enough, and saves doing it for each request.
        if now.duration_since(self.renewed) < max_idle / RENEWALS {
            return;
        }
        self.renewed = now;
        // A leader's `active` list has the windows with batches to send.
        let used: Vec<Arc<str>> = self
            .leaders
            .values()
            .flat_map(|leader| &leader.active)
            .map(|&window_id| self.windows[window_id].queue.partition.topic.clone())
            .collect();
        self.shared.cluster.want_topics(used.iter(), Some(max_idle));
    }
}
