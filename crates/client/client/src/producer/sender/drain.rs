//! From the queue of a partition to a batch that can be sent: one of each partition of a broker, numbered, packed, sealed.

use std::sync::Arc;

use tokio::time::{Duration, Instant};
use types::NodeId;

use super::{Due, Sender};
use crate::producer::accumulator::{OpenBatch, Readiness};
use crate::producer::delivery::BatchOutcome;
use crate::producer::error::SendError;
use crate::producer::identity::Identity;
use crate::producer::window::{BatchState, Next, SentBatch};

impl Sender {
    /// Takes the next batches of a broker's partitions, one each, as many as fit into a request.
    pub(in crate::producer) fn collect(&mut self, node: NodeId, now: Instant) -> Vec<(usize, u64)> {
        let Some(leader) = self.leaders.get_mut(&node) else { return Vec::new() };
        let active = leader.active.clone();
        let begin = leader.turn % active.len().max(1);
        let mut collected = Vec::new();
        let mut size = 0;
        for step in 0..active.len() {
            let place = active[(begin + step) % active.len()];
            let Some((serial, bytes)) = self.take(place, now) else { continue };
            collected.push((place, serial));
            size += bytes;
            if size + self.shared.config.batch_size > self.shared.config.max_request_size {
                if let Some(leader) = self.leaders.get_mut(&node) {
                    leader.turn = begin + step + 1;
                }
                break;
            }
        }
        collected
    }

    /// The next batch of a partition, marked as sent: its serial number and its bytes.
    fn take(&mut self, place: usize, now: Instant) -> Option<(u64, usize)> {
        let identity = self.identity?;
        let most = self.shared.config.max_in_flight;
        match self.windows[place].next(now, most, identity) {
            Next::Again => {
                let window = &mut self.windows[place];
                let front = window.batches.front_mut()?;
                front.state = BatchState::Sent;
                front.leader_epoch = window.leader_epoch;
                // An error for this attempt is about the new sequence number.
                front.renumbered = false;
                front.attempts += 1;
                Some((front.serial, front.bytes.len()))
            }
            Next::New => {
                // Whoever shares a request with a batch that is due goes along, before its own time.
                if self.windows[place].queue.readiness(now, Duration::ZERO, true) != Readiness::Ready
                    || self.permitted(place, now) != Due::At(now)
                {
                    return None;
                }
                let open = self.windows[place].queue.take()?;
                self.seal(place, open, identity)
            }
            Next::Later(_) | Next::Blocked => None,
        }
    }

    /// Makes a batch ready to be sent: number, checksum, compression.
    fn seal(&mut self, place: usize, open: OpenBatch, identity: Identity) -> Option<(u64, usize)> {
        let OpenBatch { serial, builder, completion: _, permit, created, .. } = open;
        let (count, unpacked) = (builder.count(), builder.size());
        let window = &mut self.windows[place];
        let base_sequence =
            if identity == Identity::NONE { batch::NO_SEQUENCE } else { window.number(identity, count) };
        let built = builder.producer(identity.id, identity.epoch, base_sequence).build();
        let bytes = match built {
            Ok(bytes) => bytes,
            Err(error) => {
                let partition = window.queue.partition.clone();
                if identity != Identity::NONE {
                    // The number was not used: the next batch gets it.
                    window.next_sequence = base_sequence;
                }
                let failed = SendError::Batch { partition, reason: error.to_string() };
                self.shared.accumulator.complete(serial, BatchOutcome::Failed(failed));
                return None;
            }
        };
        if let Some(topic) = window.queue.topic.upgrade() {
            topic.packed(unpacked, bytes.len());
        }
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
            overtaken_by: 0,
            last_error: None,
            _permit: Arc::new(permit),
        });
        Some((serial, size))
    }
}
