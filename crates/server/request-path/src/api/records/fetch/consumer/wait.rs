//! Step 3 of a consumer's Fetch: reads, and parks the fetch until it has enough (Kafka's `DelayedFetch`).

use std::time::Duration;

use parking_lot::MutexGuard;
use replica_manager::fetch_sessions::Consumer;
use tokio::sync::futures::Notified;
use tokio::time::Instant;

use super::authorize::Authorized;
use super::quota::Throttled;
use super::read::{Pass, Purpose, read_active};
use super::session::ConsumerFetch;

/// About the memory of one partition of a parked fetch.
const PARKED_BYTES_PER_PARTITION: usize = 300;
/// A fetch with at most this many partitions is parked without a share of the memory budget.
const MAX_UNCHARGED_PARTITIONS: usize = 100;
/// Without the memory to park a fetch, its client waits this long instead.
const NO_MEMORY_THROTTLE: Duration = Duration::from_millis(100);

/// A consumer that lists fewer partitions in a request is never paused.
const WIDE_FETCH: usize = 100;
const PAUSE_PER_PARTITION: Duration = Duration::from_micros(20);
/// With this many record bytes for each listed partition, the list of partitions is a small part of the cost.
const BYTES_PER_PARTITION: usize = 1024;

/// What ends the wait of a fetch that finds too few records.
pub(super) struct Wait<'f> {
    deadline: Instant,
    /// A later request on the connection, such as FindCoordinator, has ended the wait.
    released: Notified<'f>,
}

/// The read that the response will carry. The session stays locked until it has recorded what is sent.
pub(super) struct FinalRead<'f> {
    pub(super) fetch: &'f ConsumerFetch<'f>,
    pub(super) consumer: MutexGuard<'f, Consumer>,
    pub(super) pass: Pass,
}

impl<'f> Wait<'f> {
    /// Starts `max_wait_ms`. The pause that the previous response has set (`pause_after`) is a part of that time.
    pub(super) async fn begin(fetch: &'f ConsumerFetch<'f>) -> Wait<'f> {
        let now = tasks::now();
        let deadline = now + fetch.max_wait;
        let released = fetch.context.session.fetches_released();

        let next_read = fetch.consumer.lock().partitions.next_read.take();
        // A fetch with a `min_bytes` of 0 wants its response at once, so it does not pause.
        if let Some(next_read) = next_read.filter(|&next_read| fetch.min_bytes > 0 && next_read > now) {
            tasks::sleep_until(next_read.min(deadline)).await;
        }
        Wait { deadline, released }
    }

    /// Reads until the fetch has `min_bytes`, must respond for another reason, or expires. If there is no memory to
    /// park the fetch, it fails with the time for which the client is throttled instead.
    pub(super) async fn read_until_ready(self, authorized: Authorized<'f>) -> Result<FinalRead<'f>, Throttled> {
        let fetch = authorized.fetch;
        let node = &*fetch.context.node;
        let deadline = self.deadline;
        let mut released = std::pin::pin!(self.released);
        let mut is_expired = fetch.max_wait.is_zero();
        // Once the fetch is parked, this holds its memory and counts it in the metrics.
        let mut parked = None;

        loop {
            // A fetch that waits for many bytes wakes at every append, and must not check the same batch headers each
            // time. An estimate only measures the records. With a `min_bytes` of 1, any record ends the wait, so an
            // estimate would save nothing.
            let is_estimate = parked.is_some() && !is_expired && fetch.min_bytes > 1;
            let purpose = if is_estimate { Purpose::Estimate } else { Purpose::Send };

            let (waiter, partition_count) = {
                // This locks the fetch session, and authorizes its topics again if another connection has used it
                // meanwhile.
                let mut consumer = authorized.lock();
                let mut pass = read_active(fetch, &mut consumer.partitions, purpose);
                // A pass is one read of the partitions that may have something new. An urgent one has an error, or more
                // records than fit, so waiting would not improve it.
                if is_expired || pass.is_urgent || pass.bytes >= fetch.min_bytes {
                    // The batches of an estimate were not checked, so they must not be sent.
                    if is_estimate {
                        pass = read_active(fetch, &mut consumer.partitions, Purpose::Send);
                    }
                    return Ok(FinalRead { fetch, consumer, pass });
                }
                (consumer.partitions.waiter.clone(), consumer.partitions.len())
            };

            if parked.is_none() {
                let mut memory = None;
                if partition_count > MAX_UNCHARGED_PARTITIONS {
                    let permit = node.memory.try_park(partition_count * PARKED_BYTES_PER_PARTITION);
                    memory = Some(permit.ok_or(Throttled(NO_MEMORY_THROTTLE.min(fetch.max_wait)))?);
                }
                parked = Some((memory, node.metrics.fetches.hold()));
            }

            // The alarm is the connection's timer. `waiter` wakes when one of the partitions changes.
            tokio::select! {
                biased;
                // First: a partition that changes all the time must not delay the response.
                () = fetch.context.session.alarm().at(deadline) => {
                    node.metrics.fetches.expire();
                    is_expired = true;
                }
                // A later request on the connection has ended the wait. As at the deadline, one last read follows.
                () = &mut released => is_expired = true,
                () = waiter.changed() => {}
            }
        }
    }
}

/// Without a session, each request and response lists all partitions. While a few records keep arriving on several of
/// them, a pause before the next read makes the responses fewer and larger.
/// Returns that pause, if one is useful. An incremental fetch gets none.
pub(super) fn pause_after(fetch: &ConsumerFetch<'_>, pass: &Pass) -> Option<Duration> {
    let listed = fetch.listed.as_ref()?.len();
    if listed < WIDE_FETCH || pass.is_urgent || pass.bytes >= listed * BYTES_PER_PARTITION {
        return None;
    }

    let with_records = pass.results.iter().filter(|(_, result)| result.record_bytes() > 0).count();
    // `max_fetch_pause` is `vltava.fetch.pause.max.ms`.
    let pause = fetch.context.node.broker().max_fetch_pause.min(PAUSE_PER_PARTITION * listed as u32);
    (with_records > 1).then_some(pause)
}
