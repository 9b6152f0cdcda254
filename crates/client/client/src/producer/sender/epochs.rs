//! Who the producer is: its identity, and the next epoch where sequence numbers leave a gap (KIP-360).

use super::{Event, Sender};
use crate::producer::identity::{self, NoIdentity};

impl Sender {
    pub(super) fn ask_for_identity(&mut self) {
        let waits = self.leaders.values().any(|leader| !leader.active.is_empty()) || !self.homeless.is_empty();
        if self.shared.transactions.is_some() || self.asking_for_identity || !waits {
            return;
        }
        self.asking_for_identity = true;
        let (cluster, events) = (self.shared.cluster.clone(), self.events.clone());
        tokio::spawn(async move {
            let mut fetched = identity::fetch(&cluster).await;
            if fetched.as_ref().is_err_and(NoIdentity::is_retriable) {
                tokio::time::sleep(cluster.retry_pause(1)).await;
                fetched = identity::fetch(&cluster).await;
            }
            // A sender that has ended does not need it.
            let _ = events.send(Event::Identity(fetched));
        });
    }

    /// A batch whose fate was unknown has been followed by acknowledged ones, or leaves a gap.
    pub(super) fn resolve(&mut self) {
        let transactional = self.shared.transactions.is_some();
        for place in std::mem::take(&mut self.unresolved) {
            let window = &mut self.windows[place];
            if window.unresolved && !window.batches.is_empty() {
                self.unresolved.push(place);
            } else if std::mem::take(&mut window.unresolved) {
                if !window.is_next_acknowledged(window.next_sequence) && !transactional {
                    self.bump_for.push(place);
                }
                self.list(place);
            }
        }
    }

    /// Goes on under the next epoch where numbers leave a gap (KIP-360). Transactions do this when they end.
    pub(super) fn bump(&mut self) {
        let Some(identity) = self.identity.filter(|_| !self.bump_for.is_empty()) else { return };
        if self.shared.transactions.is_some() {
            self.bump_for.clear();
            return;
        }
        let Some(bumped) = identity.bumped() else {
            // Epochs are used up: a new id, under which all numbers begin anew.
            self.identity = None;
            return;
        };
        self.identity = Some(bumped);
        for place in std::mem::take(&mut self.bump_for) {
            self.windows[place].renumber(bumped);
            self.list(place);
        }
    }
}
