//! Lets the small Produce requests of one connection share a round of replication (`vltava.coalescing.ms`). Their
//! records are written at once, and the followers are woken later.
//!
//! A delay would slow down a producer that waits for its acknowledgements. It therefore applies only to a *streaming*
//! producer: one that keeps sending at its own pace while earlier requests are in flight.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::partition::Partition;

/// An idempotent producer sends no more requests than this without a response.
const MAX_IN_FLIGHT: u32 = 5;
/// With this many bytes, the fixed cost of a round no longer matters.
const MAX_BYTES: usize = 32 * 1024;
/// A request that follows the previous request or response by less may be part of a burst, or a reaction.
const OWN_PACE: Duration = Duration::from_micros(400);
/// What a request at the producer's own pace adds to the score. Any other request subtracts one.
const GAIN: u32 = 8;
const STREAMING_SCORE: u32 = 2 * GAIN;
const MAX_SCORE: u32 = 6 * GAIN;

/// The replicated `acks=all` requests of one connection.
#[derive(Debug, Default)]
pub(crate) struct Coalescer(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    in_flight: u32,
    last_event: Option<Instant>,
    score: u32,
    /// The partitions whose followers have not been woken.
    held: Vec<Arc<Partition>>,
    held_bytes: usize,
    held_until: Option<Instant>,
    /// The requests whose timers end the hold. `held` also has the partitions of requests without a timer.
    timers: u32,
}

/// A request that waits for followers.
pub(crate) struct InFlight<'c> {
    coalescer: &'c Coalescer,
    /// When the request must call [`InFlight::release`], if it still waits.
    pub(crate) held_until: Option<Instant>,
}

impl Coalescer {
    /// Notes a request whose records are queued. They may be held for up to `limit`.
    pub(crate) fn begin(&self, bytes: usize, limit: Duration) -> InFlight<'_> {
        let (mut state, now) = (self.0.lock(), crate::tasks::now());
        let gap = state.last_event.replace(now).map_or(Duration::MAX, |last| now - last);
        let is_own_pace = state.in_flight > 0 && gap >= OWN_PACE;
        state.score = if is_own_pace { MAX_SCORE.min(state.score + GAIN) } else { state.score.saturating_sub(1) };
        state.in_flight += 1;
        state.held_bytes += bytes;
        let until = state.held_until.unwrap_or(now + limit);
        let expects_more = state.score >= STREAMING_SCORE && gap < 2 * limit && state.in_flight < MAX_IN_FLIGHT;
        state.held_until = (expects_more && state.held_bytes < MAX_BYTES && now < until).then_some(until);
        state.timers = if state.held_until.is_some() { state.timers + 1 } else { 0 };
        InFlight { coalescer: self, held_until: state.held_until }
    }

    /// Wakes the followers of these partitions, now or with the next release.
    pub(crate) fn written(&self, partitions: impl Iterator<Item = Arc<Partition>>) {
        let mut state = self.0.lock();
        if state.held_until.is_some() {
            state.held.extend(partitions);
        } else {
            state.release();
            partitions.for_each(|partition| partition.wake_followers());
        }
    }
}

impl State {
    fn release(&mut self) {
        (self.held_until, self.held_bytes, self.timers) = (None, 0, 0);
        std::mem::take(&mut self.held).iter().for_each(|partition| partition.wake_followers());
    }
}

impl InFlight<'_> {
    /// Wakes the followers, unless a later request has done so.
    pub(crate) fn release(&mut self) {
        let mut state = self.coalescer.0.lock();
        if state.held_until == self.held_until.take() {
            state.release();
        }
    }
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        let mut state = self.coalescer.0.lock();
        (state.in_flight, state.last_event) = (state.in_flight - 1, Some(crate::tasks::now()));
        // A request can complete before its timer, for example when another producer wakes its followers.
        if state.held_until == self.held_until {
            state.timers = state.timers.saturating_sub(1);
        }
        if state.timers == 0 {
            state.release();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn every_hold_has_a_request_whose_timer_ends_it() {
        let (coalescer, random) = (Coalescer::default(), runtime::Random::seeded(1));
        let below = |limit: usize| random.next_u64() as usize % limit;
        let (mut requests, mut holds) = (Vec::<InFlight<'_>>::new(), 0);
        for step in 0..2_000 {
            tokio::time::advance(Duration::from_micros([0, 500, 500, 5_000][below(4)])).await;
            let now = crate::tasks::now();
            for request in requests.iter_mut().filter(|it| it.held_until.is_some_and(|until| until <= now)) {
                request.release();
            }
            let index = below(6);
            if index < requests.len() {
                requests.swap_remove(index);
            } else {
                requests.extend((0..=below(2)).map(|_| coalescer.begin(100, Duration::from_millis(2))));
                coalescer.written(std::iter::empty());
            }
            let until = coalescer.0.lock().held_until;
            assert!(until.is_none() || requests.iter().any(|it| it.held_until == until), "step {step}");
            holds += usize::from(until.is_some());
        }
        assert!(holds > 50, "{holds}");
    }
}
