//! Gets the producer id, and bumps the epoch when the sequence numbers have a gap (KIP-360).

use super::{Event, Sender};
use crate::producer::identity::{self, InitProducerIdError};

impl Sender {
    pub(super) fn request_identity(&mut self) {
        let has_batches = self.leaders.values().any(|leader| !leader.active.is_empty()) || !self.leaderless.is_empty();
        if self.shared.transactions.is_some() || self.is_requesting_identity || !has_batches {
            return;
        }

        self.is_requesting_identity = true;
        let cluster = self.shared.cluster.clone();
        let events = self.events.clone();
        tokio::spawn(async move {
            let mut fetched = identity::fetch(&cluster).await;
            if fetched.as_ref().is_err_and(InitProducerIdError::is_retriable) {
                tokio::time::sleep(cluster.retry_backoff(1)).await;
                fetched = identity::fetch(&cluster).await;
            }
            // The result is not needed if the sender has stopped.
            let _ = events.send(Event::Identity(fetched));
        });
    }

    /// Resolves the partitions with a batch of unknown outcome, once their windows are empty. Unless later batches were
    /// acknowledged, the sequence numbers have a gap.
    pub(super) fn resolve(&mut self) {
        let transactional = self.shared.transactions.is_some();
        for window_id in std::mem::take(&mut self.unresolved) {
            let window = &mut self.windows[window_id];
            if window.unresolved && !window.batches.is_empty() {
                self.unresolved.push(window_id);
            } else if std::mem::take(&mut window.unresolved) {
                if !window.follows_last_acked(window.next_sequence) && !transactional {
                    self.pending_bumps.push(window_id);
                }
                self.list(window_id);
            }
        }
    }

    /// Bumps the epoch after a gap in the sequence numbers (KIP-360). A transactional producer does so when the
    /// transaction ends.
    pub(super) fn bump(&mut self) {
        let Some(identity) = self.identity.filter(|_| !self.pending_bumps.is_empty()) else { return };
        if self.shared.transactions.is_some() {
            self.pending_bumps.clear();
            return;
        }

        let Some(bumped) = identity.bumped() else {
            // The epochs are exhausted. Request a new producer id, which restarts all sequence numbers.
            self.identity = None;
            return;
        };

        self.identity = Some(bumped);
        for window_id in std::mem::take(&mut self.pending_bumps) {
            self.windows[window_id].renumber(bumped);
            self.list(window_id);
        }
    }
}
