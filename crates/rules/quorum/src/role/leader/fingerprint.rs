//! The leader's part of `Quorum::fingerprint`.

use std::hash::{Hash, Hasher};
use std::time::Duration;

use super::Leader;

impl Leader {
    pub(crate) fn fingerprint(&self, now: Duration, hasher: &mut impl Hasher) {
        (self.epoch_start_offset, self.high_watermark, self.durable_offset).hash(hasher);
        (&self.reported_voters, self.resigning).hash(hasher);
        self.change.as_ref().map(|change| (&change.kind, change.offset)).hash(hasher);
        for progress in self.voters.values().chain(self.observers.values()) {
            let is_active = progress.last_fetch == Some(now);
            (progress.key, progress.end_offset, is_active, progress.was_caught_up()).hash(hasher);
        }
    }
}
