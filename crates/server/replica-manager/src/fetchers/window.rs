//! How many bytes a fetcher requests at once. Only one fetch is in flight, so that is its window. Both windows here are
//! a measured rate times a duration, and memory limits them.

use std::time::Duration;

use tokio::time::Instant;

/// A fetcher that is behind spends one part in this many waiting for round trips.
const ROUND_TRIPS: u32 = 8;

/// The bytes that take `target`, if these took `elapsed`.
fn bytes_within(target: Duration, bytes: usize, elapsed: Duration) -> usize {
    let scaled = bytes as u128 * target.as_nanos() / elapsed.as_nanos().max(1);
    usize::try_from(scaled).unwrap_or(usize::MAX)
}

/// The window for records that the leader sends. On a short link, it stays below Kafka's default limits.
#[derive(Debug, Default)]
pub(super) struct FetchWindow {
    /// The shortest time from a request to the first byte of its response.
    round_trip: Option<Duration>,
    last_response: Option<Instant>,
    last_response_bytes: usize,
    bytes: usize,
}

impl FetchWindow {
    pub(super) fn bytes(&self) -> i32 {
        i32::try_from(self.bytes).unwrap_or(i32::MAX)
    }

    pub(super) fn last_response_bytes(&self) -> usize {
        self.last_response_bytes
    }

    /// Records the time to a response's first byte. The leader may have parked the fetch, so only the minimum counts.
    pub(super) fn note_round_trip(&mut self, time: Duration) {
        self.round_trip = Some(self.round_trip.map_or(time, |known| known.min(time)));
    }

    /// Recomputes the window after a response was appended. The rate includes all waits, so a throttle keeps the window
    /// small.
    pub(super) fn note_response(&mut self, bytes: usize, now: Instant) {
        self.last_response_bytes = bytes;
        let previous = self.last_response.replace(now);
        let Some((previous, round_trip)) = previous.zip(self.round_trip) else { return };
        self.bytes = bytes_within(ROUND_TRIPS * round_trip, bytes, now.saturating_duration_since(previous));
    }
}

/// The window for WAL sections that the fetcher downloads.
#[derive(Debug, Default)]
pub(super) struct DownloadWindow {
    bytes: usize,
}

impl DownloadWindow {
    /// A download should take at most this long.
    pub(super) const TARGET: Duration = Duration::from_secs(1);

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adjusts the window after a download. `bytes` is 0 if it has failed, which resets the window.
    pub(super) fn note_download(&mut self, bytes: usize, elapsed: Duration) {
        let measured = bytes_within(Self::TARGET, bytes, elapsed);
        // A small download is mostly latency, which says nothing against a larger window.
        let is_in_time = bytes > 0 && elapsed <= Self::TARGET;
        self.bytes = if is_in_time { measured.max(self.bytes) } else { measured };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    /// Links with a latency of up to `max_latency`, that carry a MiB in 0.25 to 16 ms.
    fn links(max_latency: Duration) -> Vec<(Duration, Duration)> {
        let random = runtime::Random::seeded(1);
        let link = |_| {
            let latency = max_latency / 1_000 * (random.next_u64() % 1_000) as u32;
            (latency, Duration::from_micros(250 << (random.next_u64() % 7)))
        };
        (0..200).map(link).collect()
    }

    fn transfer(bytes: usize, per_mib: Duration) -> Duration {
        per_mib.mul_f64(bytes as f64 / MIB as f64)
    }

    /// The bytes of the last of many fetches of an endless backlog, with Kafka's limit for a partition as the minimum.
    fn settled_fetch(round_trip: Duration, per_mib: Duration) -> usize {
        let (mut window, mut now, mut bytes) = (FetchWindow::default(), tasks::now(), 0);
        window.note_round_trip(Duration::from_millis(500));
        for _ in 0..10 {
            bytes = (window.bytes() as usize).max(MIB);
            now += round_trip + transfer(bytes, per_mib);
            window.note_round_trip(round_trip);
            window.note_response(bytes, now);
        }
        bytes
    }

    #[test]
    fn fetches_fill_most_of_any_link_and_stay_small_on_a_short_one() {
        for (round_trip, per_mib) in links(Duration::from_millis(50)) {
            let busy = transfer(settled_fetch(round_trip, per_mib), per_mib);
            assert!(busy >= 4 * round_trip, "{round_trip:?}, {per_mib:?}: {busy:?}");
            assert!(busy <= per_mib.max(ROUND_TRIPS * round_trip), "{round_trip:?}, {per_mib:?}: {busy:?}");
        }
        assert_eq!(settled_fetch(Duration::from_micros(100), Duration::from_millis(1)), MIB);
    }

    #[test]
    fn downloads_grow_to_the_target_time_and_start_again_after_a_failure() {
        for (latency, per_mib) in links(Duration::from_millis(500)) {
            let (mut window, mut elapsed) = (DownloadWindow::default(), Duration::ZERO);
            for _ in 0..15 {
                let bytes = window.bytes().max(32 * MIB);
                elapsed = latency + transfer(bytes, per_mib);
                window.note_download(bytes, elapsed);
            }
            assert!((950..1_050).contains(&elapsed.as_millis()), "{latency:?}, {per_mib:?}: {elapsed:?}");

            let settled = window.bytes();
            window.note_download(1, latency);
            assert!(window.bytes() >= settled);
            window.note_download(0, latency);
            assert_eq!(window.bytes(), 0);
        }
    }
}
