//! Drains the partition queues: takes one batch per partition of a broker, assigns its sequence number and encodes it.
//!
//! A partition's window holds its batches that are in flight or await a retry. A batch's serial number identifies it
//! among all batches of this producer. Unlike its sequence number, it is never sent and never changes.

use std::sync::Arc;

use tokio::time::{Duration, Instant};
use types::NodeId;

use super::{Due, Sender};
use crate::producer::accumulator::{OpenBatch, Readiness};
use crate::producer::identity::Identity;
use crate::producer::window::{BatchState, Next, SentBatch};

impl Sender {
    /// Takes the next batches of a broker's partitions, one each, as many as fit into a request.
    /// Returns the window index and the serial number of each batch.
    pub(in crate::producer) fn collect(&mut self, node: NodeId, now: Instant) -> Vec<(usize, u64)> {
        let Some(leader) = self.leaders.get_mut(&node) else { return Vec::new() };
        // `active` has the windows of this broker's partitions that have batches to send.
        let active = leader.active.clone();
        let begin = leader.drain_start % active.len().max(1);
        let mut collected = Vec::new();
        let mut size = 0;

        for step in 0..active.len() {
            let window_id = active[(begin + step) % active.len()];
            let Some((serial, bytes)) = self.take(window_id, now) else { continue };
            collected.push((window_id, serial));
            size += bytes;
            // Another full batch could exceed `max.request.size`. The next request starts with the next partition, so
            // that none starves.
            if size + self.shared.config.batch_size > self.shared.config.max_request_size {
                if let Some(leader) = self.leaders.get_mut(&node) {
                    leader.drain_start = begin + step + 1;
                }
                break;
            }
        }
        collected
    }

    /// Marks a partition's next batch as sent, and returns its serial number and size.
    /// Returns `None` if the partition cannot send now.
    fn take(&mut self, window_id: usize, now: Instant) -> Option<(u64, usize)> {
        // The identity is the producer id and epoch. Nothing is sent before there is one.
        let identity = self.identity?;
        let max_in_flight = self.shared.config.max_in_flight;
        match self.windows[window_id].next(now, max_in_flight, identity) {
            Next::RetryFront => {
                let window = &mut self.windows[window_id];
                let front = window.batches.front_mut()?;
                front.state = BatchState::Sent;
                // If this attempt fails, a later leader epoch lets the retry skip its backoff.
                front.leader_epoch = window.leader_epoch;
                // An error for this attempt is about the new sequence number.
                front.renumbered = false;
                front.attempts += 1;
                Some((front.serial, front.bytes.len()))
            }
            Next::New => {
                // A request is being sent anyway, so `true` includes this batch even if its `linger.ms` has not passed.
                // `permitted` returns `Due::At(now)` if there is no transaction, or if the transaction allows the
                // batch.
                if self.windows[window_id].queue.readiness(now, Duration::ZERO, true) != Readiness::Ready
                    || self.permitted(window_id, now) != Due::At(now)
                {
                    return None;
                }
                let open = self.windows[window_id].queue.take()?;
                self.seal(window_id, open, identity)
            }
            Next::Later(_) | Next::Blocked => None,
        }
    }

    /// Finishes a batch: assigns its sequence number, compresses it and computes its checksum.
    /// Adds it to the window as sent, and returns its serial number and size. If it cannot be built, fails its records
    /// and returns `None`.
    fn seal(&mut self, window_id: usize, open: OpenBatch, identity: Identity) -> Option<(u64, usize)> {
        // The permit keeps the batch's bytes reserved in `buffer.memory` for as long as the window has the batch.
        // `completion` delivers the outcome to the callers of `send`. The accumulator keeps its own reference to it,
        // under the serial number.
        let OpenBatch { serial, builder, completion: _, permit, created, .. } = open;
        let count = builder.count();
        let uncompressed_size = builder.size();
        let window = &mut self.windows[window_id];

        // `Identity::NONE` stands for a producer without idempotence, whose batches have no sequence numbers.
        let base_sequence =
            if identity == Identity::NONE { batch::NO_SEQUENCE } else { window.assign_sequence(identity, count) };
        let built = builder.producer(identity.id, identity.epoch, base_sequence).build();
        let bytes = match built {
            Ok(bytes) => bytes,
            Err(error) => {
                if identity != Identity::NONE {
                    // The sequence number was not used, so the next batch gets it.
                    window.next_sequence = base_sequence;
                }
                // This fails the batch's records, and its transaction if there is one.
                self.abandon(window_id, serial, &error.to_string());
                return None;
            }
        };

        // The topic's estimated compression ratio decides how many records later batches take.
        if let Some(topic) = window.queue.topic.upgrade() {
            topic.record_compression(uncompressed_size, bytes.len());
        }
        // The sender must wake up when this batch reaches `delivery.timeout.ms`.
        let expiry = created + self.shared.config.delivery_timeout;
        self.next_expiry = Some(self.next_expiry.map_or(expiry, |known| known.min(expiry)));

        let size = bytes.len();
        window.batches.push_back(SentBatch {
            serial,
            bytes,
            count,
            base_sequence,
            created,
            attempts: 1,
            state: BatchState::Sent,
            leader_epoch: window.leader_epoch,
            renumbered: false,
            later_batches_acked: 0,
            last_error: None,
            _permit: Arc::new(permit),
        });
        Some((serial, size))
    }
}
