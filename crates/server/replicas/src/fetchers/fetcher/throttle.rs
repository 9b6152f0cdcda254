//! The follower throttle (`follower.replication.throttled.rate`): while it is exceeded, throttled replicas outside the
//! ISR leave the fetch session.

use std::time::Duration;

use super::Fetcher;
use crate::fetchers::Key;
use crate::partition::Partition;

impl Fetcher {
    /// Counts appended bytes towards the throttle. Returns whether the throttle may delay the replica.
    pub(super) fn charge_throttle(&self, partition: &Partition, bytes: usize, lag: i64) -> bool {
        if !partition.is_throttled_as_follower() {
            return false;
        }

        let is_in_isr = partition.is_in_isr();
        self.parts.throttles.follower.record(bytes, is_in_isr, self.parts.clock.monotonic());
        // A replica that has reached the high watermark is about to join the ISR.
        !is_in_isr && lag > 0
    }

    /// Takes these partitions out of the session if the throttle is exceeded.
    pub(super) fn throttle(&mut self, keys: Vec<Key>) {
        if keys.is_empty() {
            return;
        }
        let now = self.parts.clock.monotonic();
        let Err(delay) = self.parts.throttles.follower.allowance(now) else { return };

        for key in keys {
            self.session.remove(&key);
            self.throttled.insert(key);
        }
        self.throttled_until = now + delay;
    }

    /// Puts throttled partitions back into the session when that is due. Returns the time of the next check.
    pub(super) fn resume_throttled(&mut self, now: Duration) -> Option<Duration> {
        if !self.throttled.is_empty() && now >= self.throttled_until {
            let delay = self.parts.throttles.follower.allowance(now).err();
            self.throttled.retain(|key| {
                let Some((partition, epoch)) = self.partitions.get(key) else { return false };
                let stays = delay.is_some() && partition.is_throttled_as_follower() && !partition.is_in_isr();
                if !stays {
                    self.session.set(*key, partition.position(*epoch));
                }
                stays
            });
            self.throttled_until = now + delay.unwrap_or_default();
        }
        (!self.throttled.is_empty()).then_some(self.throttled_until)
    }
}
