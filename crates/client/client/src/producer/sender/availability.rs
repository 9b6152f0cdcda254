//! Steers records without a key away from brokers that accept no requests while batches wait for them
//! (`partitioner.availability.timeout.ms`, KIP-794).

use std::sync::atomic::Ordering;

use tokio::time::{Duration, Instant};
use types::NodeId;

use super::Sender;

/// Tracks whether a broker accepts the batches that are queued for it.
#[derive(Debug, Default)]
pub(super) struct Availability {
    /// The start of the period in which batches have been waiting and none was sent.
    blocked_since: Option<Instant>,
    /// Whether the availability timeout has passed.
    is_avoided: bool,
}

impl Availability {
    /// Records whether a request was `sent` and whether batches are still `is_blocked`. Returns the time at which the
    /// availability timeout passes, if that is in the future.
    fn update(&mut self, sent: bool, is_blocked: bool, now: Instant, timeout: Duration) -> Option<Instant> {
        // A sent request restarts the period, even if further batches are blocked.
        if sent || !is_blocked {
            self.blocked_since = None;
        }
        if is_blocked {
            self.blocked_since.get_or_insert(now);
        }
        let until = self.blocked_since.map(|since| since + timeout);
        self.is_avoided = until.is_some_and(|until| until <= now);
        until.filter(|until| *until > now)
    }
}

impl Sender {
    /// Updates a broker's availability after an attempt to send its batches. `sent` says whether a request was sent,
    /// and `is_connected` is false if the lack of a connection prevented one. Returns the time at which a blocked
    /// broker will be avoided, so that the caller checks it again then. `None` if no such timeout is running.
    pub(super) fn update_availability(
        &mut self,
        node: NodeId,
        sent: bool,
        is_connected: bool,
        now: Instant,
    ) -> Option<Instant> {
        let config = &self.shared.config;
        let timeout = config.availability_timeout;
        // A timeout of 0 turns the feature off, and only adaptive partitioning uses its result.
        if timeout.is_zero() || !config.adaptive_partitioning {
            return None;
        }
        // A broker without an entry has no batches and no requests in flight.
        let leader = self.leaders.get_mut(&node)?;
        let is_full = leader.in_flight >= config.max_in_flight;
        // `active` lists the broker's partitions that have batches to send, as indices into `windows`. A window is a
        // partition with its batches.
        let has_batches = leader.active.iter().any(|&window_id| self.windows[window_id].queue.has_waiting());
        let was_avoided = leader.availability.is_avoided;
        // Batches that only wait for `linger.ms` are not blocked. The in-flight limit or a missing connection blocks
        // them.
        let next_check = leader.availability.update(sent, has_batches && (is_full || !is_connected), now, timeout);
        if leader.availability.is_avoided != was_avoided {
            self.publish_availability();
        }
        next_check
    }

    /// Sets the `is_avoided` flag of each partition for the partitioner.
    pub(super) fn publish_availability(&self) {
        if self.shared.config.availability_timeout.is_zero() {
            return;
        }
        let metadata = self.metadata.borrow().clone();
        for topic in self.shared.accumulator.all_topics() {
            let partitions = metadata.topic(&topic.name).map(|topic| topic.partitions.as_slice()).unwrap_or_default();
            for (number, partition) in partitions.iter().enumerate() {
                let leader = self.leaders.get(&partition.leader);
                if let Some(queue) = topic.partition(number as i32) {
                    let is_avoided = leader.is_some_and(|leader| leader.availability.is_avoided);
                    queue.is_avoided.store(is_avoided, Ordering::Relaxed);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn broker_is_avoided_after_the_timeout_until_a_request_is_sent() {
        let begin = Instant::now();
        let at = |ms: u64| begin + Duration::from_millis(ms);
        let mut broker = Availability::default();
        assert_eq!(broker.update(true, false, at(0), TIMEOUT), None);
        assert_eq!(broker.update(false, true, at(100), TIMEOUT), Some(at(1_100)));
        assert_eq!(broker.update(false, true, at(500), TIMEOUT), Some(at(1_100)));
        assert!(!broker.is_avoided);
        assert_eq!(broker.update(false, true, at(1_100), TIMEOUT), None);
        assert!(broker.is_avoided);
        assert_eq!(
            broker.update(true, true, at(1_200), TIMEOUT),
            Some(at(2_200)),
            "a request was sent, and more batches wait"
        );
        assert!(!broker.is_avoided);
        broker.update(false, true, at(2_200), TIMEOUT);
        assert!(broker.is_avoided);
        assert_eq!(broker.update(false, false, at(2_300), TIMEOUT), None);
        assert!(!broker.is_avoided, "the waiting batches have expired");
    }
}
