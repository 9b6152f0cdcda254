//! A byte rate limit that all threads of one kind share: those of compaction, or those of moves between log
//! directories.

use std::time::Duration;

use parking_lot::Mutex;
use runtime::Clock;
use tokio_util::sync::CancellationToken;

/// A rate limiter. It tracks the time by which the bytes taken so far are paid for at the configured rate.
#[derive(Debug, Default)]
pub struct Pace(Mutex<Paid>);

#[derive(Debug, Default)]
struct Paid {
    /// When all bytes so far are paid for, on the monotonic clock.
    at: Duration,
    /// The rate at which `at` was computed.
    bytes_per_second: f64,
}

impl Pace {
    /// Takes these bytes, and blocks for as long as the rate requires. Returns false if the work is cancelled.
    pub fn take(&self, bytes: u64, bytes_per_second: f64, clock: &Clock, stop: &CancellationToken) -> bool {
        let wait = self.reserve(bytes, bytes_per_second, clock.monotonic());
        if !wait.is_zero() && !stop.is_cancelled() {
            tokio::runtime::Handle::current().block_on(async {
                tokio::select! {
                    () = stop.cancelled() => {}
                    () = tokio::time::sleep(wait) => {}
                }
            });
        }
        !stop.is_cancelled()
    }

    /// Takes these bytes, and returns how long the caller must wait: until the bytes taken earlier are paid for.
    pub fn reserve(&self, bytes: u64, bytes_per_second: f64, now: Duration) -> Duration {
        let seconds = bytes as f64 / bytes_per_second.max(1.0);
        // A cost that no `Duration` can hold is not charged. An unlimited rate is a huge number, at which the cost
        // rounds to zero, so nothing waits.
        let Ok(cost) = Duration::try_from_secs_f64(seconds) else { return Duration::ZERO };
        let mut paid = self.0.lock();
        let mut wait = paid.at.saturating_sub(now);
        // The debt is in bytes, so a new limit changes the time that it takes to pay.
        if paid.bytes_per_second != bytes_per_second {
            let seconds = wait.as_secs_f64() * paid.bytes_per_second.max(1.0) / bytes_per_second.max(1.0);
            wait = Duration::try_from_secs_f64(seconds).unwrap_or(Duration::ZERO);
        }
        *paid = Paid { at: now.saturating_add(wait).saturating_add(cost), bytes_per_second };
        wait
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_wait_until_earlier_ones_are_paid_for() {
        let pace = Pace::default();
        let at = Duration::from_secs;
        assert_eq!(pace.reserve(1000, 500.0, at(10)), Duration::ZERO);
        assert_eq!(pace.reserve(500, 500.0, at(10)), at(2));
        assert_eq!(pace.reserve(500, 500.0, at(12)), at(1));
        assert_eq!(pace.reserve(500, 500.0, at(100)), Duration::ZERO, "what was not used is gone");
        assert_eq!(pace.reserve(0, 5_000.0, at(100)), Duration::from_millis(100), "what is owed takes less time now");
        assert_eq!(pace.reserve(u64::MAX, f64::MAX, at(200)), Duration::ZERO);
        assert_eq!(pace.reserve(1, f64::MAX, at(200)), Duration::ZERO);
    }
}
