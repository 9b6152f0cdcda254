//! How many WAL objects may be on their way to the store: as many as it takes within [`TARGET`], as measured.
//!
//! A store with a long latency gets more PUTs at once, and finishes each as fast as before. On a link that is full,
//! more PUTs only make each slower, until all time out. The measured time tells the two apart.

use std::time::Duration;

use tokio::time::Instant;

/// This many are always allowed.
pub(super) const MIN_PUTS: usize = 4;
/// The window grows until an upload takes this long. That is before it counts as late.
const TARGET: Duration = Duration::from_millis(1_500);

#[derive(Debug, Default)]
pub(super) struct PutWindow {
    in_flight: usize,
    /// The measured window. It can be below `MIN_PUTS`.
    limit: usize,
}

/// An upload in flight.
#[derive(Debug)]
pub(super) struct Put {
    began: Instant,
    /// The uploads in flight then, with this one.
    in_flight: usize,
}

impl PutWindow {
    pub(super) fn is_full(&self) -> bool {
        self.in_flight >= self.limit.max(MIN_PUTS)
    }

    pub(super) fn start(&mut self, now: Instant) -> Put {
        self.in_flight += 1;
        Put { began: now, in_flight: self.in_flight }
    }

    /// Adjusts the window to an upload's duration. The caller calls this once all earlier uploads have finished too, so
    /// the duration includes the wait for them.
    pub(super) fn finish(&mut self, put: Put, now: Instant) {
        self.in_flight -= 1;

        // A shorter time counts as half of `TARGET`, so the window at most doubles in each round trip.
        let elapsed = now.saturating_duration_since(put.began).max(TARGET / 2);
        // The number of uploads that would take `TARGET` at this upload's rate.
        let measured = (put.in_flight as u128 * TARGET.as_micros() / elapsed.as_micros()) as usize;

        // The first upload of a burst has few others beside it, which says nothing against a larger window.
        // So a fast upload shrinks the window by at most one.
        self.limit = if elapsed <= TARGET { measured.max(self.limit.saturating_sub(1)) } else { measured };
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    /// Uploads an endless backlog for a minute, over a link that carries one object in `transfer`. Returns the
    /// uploads of the last 50 s, and the longest time that any took.
    fn saturate(latency: Duration, transfer: Duration) -> (u32, Duration) {
        let began = tasks::now();
        let (mut window, mut in_flight) = (PutWindow::default(), VecDeque::new());
        let (mut now, mut link_free_at) = (began, began);
        let (mut count, mut longest) = (0, Duration::ZERO);
        while now < began + Duration::from_secs(60) {
            while !window.is_full() {
                link_free_at = link_free_at.max(now) + transfer;
                in_flight.push_back((window.start(now), link_free_at + latency));
            }
            let Some((put, ends_at)) = in_flight.pop_front() else { break };
            now = ends_at;
            longest = longest.max(now - put.began);
            count += u32::from(now >= began + Duration::from_secs(10));
            window.finish(put, now);
        }
        (count, longest)
    }

    #[test]
    fn window_fills_any_link_and_no_upload_becomes_late() {
        let random = runtime::Random::seeded(1);
        for _ in 0..100 {
            let latency = Duration::from_millis(random.next_u64() % 700);
            let transfer = Duration::from_millis(2 << (random.next_u64() % 7));
            let (count, longest) = saturate(latency, transfer);
            assert!(transfer * count >= Duration::from_secs(45), "{latency:?}, {transfer:?}: {count} uploads");
            assert!(longest < Duration::from_secs(2), "{latency:?}, {transfer:?}: {longest:?}");
        }
    }

    #[test]
    fn slow_upload_shrinks_the_window_at_once() {
        let now = tasks::now();
        let mut window = PutWindow { in_flight: 9, limit: 100 };
        let put = window.start(now);
        window.finish(put, now + 2 * TARGET);
        assert_eq!((window.limit, window.is_full()), (5, true));
    }
}
