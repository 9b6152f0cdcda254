//! The follower throttles: `follower.replication.throttled.rate`, and the balancer's for the replicas that it adds.
//! While one is exceeded, its replicas outside the ISR leave the fetch session.
//!
//! The *balancer* is Vltava's automatic reassignment of replicas between brokers.

use std::time::Duration;

use types::Offset;

use super::Fetcher;
use crate::fetchers::Key;
use crate::partition::Partition;
use crate::quotas::{Throttle, Throttles};

/// What a fetch has appended to a replica.
#[derive(Clone, Copy)]
pub(super) struct Appended {
    pub(super) bytes: usize,
    pub(super) offsets: u64,
    /// The bytes that the leader has counted towards the balancer's throttle. Earlier versions do not send them.
    pub(super) leaders_backlog: Option<u32>,
}

/// The time for which this replica must not fetch.
/// `None` if no throttle applies to it, if the throttle has bytes left, or if the replica is in the ISR.
fn delay_of(throttles: &Throttles, partition: &Partition, now: Duration) -> Option<Duration> {
    let throttle: &Throttle = match partition.is_balanced_here() {
        true => &throttles.balancer_follower,
        false => Some(&throttles.follower).filter(|_| partition.is_throttled_as_follower())?,
    };
    // `allowance` fails with the time to wait while the rate is exceeded.
    throttle.allowance(now).err().filter(|_| !partition.is_in_isr())
}

impl Fetcher {
    /// Counts appended bytes towards a throttle. Returns whether the throttle may delay the replica, in which case the
    /// caller passes it to `throttle`. `high_watermark` is the leader's, from the same response.
    pub(super) fn charge_throttle(&self, partition: &Partition, appended: Appended, high_watermark: Offset) -> bool {
        // A replica that the balancer adds has the balancer's throttle instead of the configured one.
        let is_balanced = partition.is_balanced_here();
        if !is_balanced && !partition.is_throttled_as_follower() {
            return false;
        }

        let throttles = &self.parts.throttles;
        let now = self.parts.clock.monotonic();
        let is_in_isr = partition.is_in_isr();
        if !is_balanced {
            // Bytes beyond the rate are a debt that delays the throttled replicas. A replica in the ISR is never
            // delayed, so `record` caps the debt that its bytes cause.
            throttles.follower.record(appended.bytes, is_in_isr, now);
        } else if !is_in_isr {
            // The balancer's throttle counts only the backlog: what is copied beyond the records that producers have
            // added meanwhile. The leader's count is preferred, because the local estimate is too low if the new
            // records are smaller than the old ones.
            let estimate = partition.backlog_in_fetched(appended.bytes, appended.offsets, high_watermark.max(0) as u64);
            let backlog = appended.leaders_backlog.map_or(estimate, |bytes| appended.bytes.min(bytes as usize));
            throttles.balancer_follower.record(backlog, is_in_isr, now);
        }
        // A replica that has reached the high watermark is about to join the ISR.
        !is_in_isr && high_watermark > partition.log_end()
    }

    /// Takes these partitions out of the session if their throttle is exceeded.
    pub(super) fn throttle(&mut self, keys: Vec<Key>) {
        for key in keys {
            let now = self.parts.clock.monotonic();
            let Some((partition, _)) = self.partitions.get(&key) else { continue };
            let Some(delay) = delay_of(&self.parts.throttles, partition, now) else { continue };

            // All throttled partitions are checked together, when the first one is due.
            self.throttled_until =
                if self.throttled.is_empty() { now + delay } else { self.throttled_until.min(now + delay) };
            self.session.remove(&key);
            self.throttled.insert(key);
        }
    }

    /// Puts throttled partitions back into the session when that is due. Returns the time of the next check.
    pub(super) fn resume_throttled(&mut self, now: Duration) -> Option<Duration> {
        if !self.throttled.is_empty() && now >= self.throttled_until {
            let mut shortest: Option<Duration> = None;
            self.throttled.retain(|key| {
                let Some((partition, epoch)) = self.partitions.get(key) else { return false };
                let delay = delay_of(&self.parts.throttles, partition, now);
                match delay {
                    Some(delay) => shortest = Some(shortest.map_or(delay, |shortest| shortest.min(delay))),
                    None => self.session.set(*key, partition.position(*epoch)),
                }
                delay.is_some()
            });
            self.throttled_until = now + shortest.unwrap_or_default();
        }
        (!self.throttled.is_empty()).then_some(self.throttled_until)
    }
}
