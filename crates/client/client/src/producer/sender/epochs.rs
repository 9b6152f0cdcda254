//! Gets the producer id, and bumps the epoch when the sequence numbers have a gap (KIP-360).
//!
//! A window holds a partition's sequence numbers and its unacknowledged batches. `list` puts a partition back among
//! those that the sender checks for batches.

use super::{Event, Sender};
use crate::producer::identity::{self, InitProducerIdError};

impl Sender {
    /// Requests a producer id in a background task, once there are batches to send. The result arrives as
    /// `Event::Identity`.
    /// The sender calls this in each round of its loop while it has no id.
    pub(super) fn request_identity(&mut self) {
        // `active` has a leader's partitions with batches to send, and `leaderless` has those whose leader is unknown.
        let has_batches = self.leaders.values().any(|leader| !leader.active.is_empty()) || !self.leaderless.is_empty();
        // A transactional producer gets its id from `init_transactions`.
        if self.shared.transactions.is_some() || self.is_requesting_identity || !has_batches {
            return;
        }

        self.is_requesting_identity = true;
        let cluster = self.shared.cluster.clone();
        let events = self.events.clone();
        tokio::spawn(async move {
            let mut fetched = identity::fetch(&cluster).await;
            // The sender requests an id again as soon as it gets a retriable error, so only this sleep limits the rate
            // of the attempts. The argument is the number of failures, and 1 selects the initial backoff.
            if fetched.as_ref().is_err_and(InitProducerIdError::is_retriable) {
                tokio::time::sleep(cluster.retry_backoff(1)).await;
                fetched = identity::fetch(&cluster).await;
            }
            // The result is not needed if the sender has stopped.
            let _ = events.send(Event::Identity(fetched));
        });
    }

    /// Resolves the partitions with a batch of unknown outcome, once their windows are empty. Unless later batches were
    /// acknowledged, the sequence numbers have a gap. A window whose `unresolved` flag an epoch bump or a new
    /// transaction has cleared only leaves the list.
    pub(super) fn resolve(&mut self) {
        let transactional = self.shared.transactions.is_some();
        for window_id in std::mem::take(&mut self.unresolved) {
            let window = &mut self.windows[window_id];
            // The remaining batches can still show whether the broker has written the failed one.
            if window.unresolved && !window.batches.is_empty() {
                self.unresolved.push(window_id);
            } else if std::mem::take(&mut window.unresolved) {
                // If the last assigned sequence number was acknowledged, the broker has every batch before it. A
                // transaction has already failed with the batch, and its end bumps the epoch.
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
        // Only the windows with a gap are renumbered. The others switch to the new epoch once they are empty.
        for window_id in std::mem::take(&mut self.pending_bumps) {
            self.windows[window_id].renumber(bumped);
            self.list(window_id);
        }
    }
}
