//! The arithmetic of quotas: the rate over the last windows, and the throttle time that brings it back to the limit.
//!
//! Both algorithms are Kafka's. A [`Rate`] sums the amounts of its windows and divides by the time that they span. That
//! time is at least all windows but one, which determines the burst that a client may send before it is throttled. A
//! [`Bucket`] is a token bucket: it refills at a constant rate, and rejects requests only while it is in debt.

use std::collections::VecDeque;
use std::time::Duration;

/// The maximum throttle time. The protocol's field has 31 bits of milliseconds.
const MAX_THROTTLE_TIME: Duration = Duration::from_millis(i32::MAX as u64);
/// Above this number, several windows are merged into one, so that a rate takes little memory under any configuration.
const MAX_WINDOWS: usize = 1_024;

/// How rates are averaged: `quota.window.num` and `quota.window.size.seconds`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Windows {
    count: usize,
    length: Duration,
}

impl Windows {
    pub fn new(count: i32, seconds: i32) -> Windows {
        let count = usize::try_from(count).unwrap_or(1).max(1);
        // This many configured windows are merged into one.
        let together = count.div_ceil(MAX_WINDOWS);
        let length = Duration::from_secs(u64::try_from(seconds).unwrap_or(1).max(1));
        Windows { count: count.div_ceil(together), length: length * together as u32 }
    }

    /// The length of one window.
    pub fn length(&self) -> Duration {
        self.length
    }

    /// The length of all windows. Older amounts are dropped.
    pub fn all(&self) -> Duration {
        self.length * self.count as u32
    }

    /// The burst that this limit allows.
    pub(crate) fn burst(&self, per_second: f64) -> f64 {
        // A rate is averaged over at least all windows but one.
        per_second * self.length.as_secs_f64() * self.count.saturating_sub(1).max(1) as f64
    }
}

/// The amount in each of the last windows.
#[derive(Debug, Default)]
pub struct Rate(VecDeque<Window>);

#[derive(Debug)]
struct Window {
    began: Duration,
    amount: f64,
}

impl Rate {
    /// Records an amount. A negative one refunds an earlier amount.
    pub fn record(&mut self, amount: f64, now: Duration, windows: Windows) {
        self.forget(now, windows);
        match self.0.back_mut().filter(|last| now.saturating_sub(last.began) < windows.length) {
            Some(last) => last.amount += amount,
            None => self.0.push_back(Window { began: now, amount }),
        }
    }

    /// The sum of all windows.
    pub fn sum(&mut self, now: Duration, windows: Windows) -> f64 {
        self.forget(now, windows);
        self.0.iter().map(|window| window.amount).sum()
    }

    /// The rate per second.
    pub(crate) fn per_second(&mut self, now: Duration, windows: Windows) -> f64 {
        self.sum(now, windows) / self.span(now, windows).as_secs_f64()
    }

    /// The throttle time after which the rate is back at the limit.
    pub fn pause(&mut self, limit: f64, now: Duration, windows: Windows) -> Duration {
        let rate = self.per_second(now, windows);
        if rate <= limit {
            return Duration::ZERO;
        }
        // This is the time in which the limit covers the excess.
        pause_of((rate - limit) / limit * self.span(now, windows).as_secs_f64())
    }

    /// The time over which the rate is averaged. It starts with the oldest window, and covers at least all windows but
    /// the current one.
    fn span(&self, now: Duration, windows: Windows) -> Duration {
        let elapsed = self.0.front().map_or(Duration::ZERO, |oldest| now.saturating_sub(oldest.began));
        let full = (elapsed.as_nanos() / windows.length.as_nanos()) as usize;
        let missing = (windows.count - 1).saturating_sub(full);
        (elapsed + windows.length * missing as u32).max(windows.length)
    }

    fn forget(&mut self, now: Duration, windows: Windows) {
        while self.0.front().is_some_and(|oldest| now.saturating_sub(oldest.began) >= windows.all()) {
            self.0.pop_front();
        }
    }
}

/// A token bucket.
#[derive(Debug, Default)]
pub struct Bucket {
    tokens: f64,
    filled: Option<Duration>,
}

impl Bucket {
    /// The remaining tokens. A negative number is a debt.
    pub fn left(&mut self, limit: f64, now: Duration, windows: Windows) -> f64 {
        let full = limit * windows.all().as_secs_f64();
        // A new bucket starts full.
        let since = self.filled.map_or(f64::INFINITY, |filled| now.saturating_sub(filled).as_secs_f64());
        self.filled = Some(now);
        self.tokens = (self.tokens + limit * since).min(full);
        self.tokens
    }

    /// Takes an amount, even if that causes a debt. A negative amount is a refund.
    pub fn take(&mut self, amount: f64, limit: f64, now: Duration, windows: Windows) {
        self.tokens = (self.left(limit, now, windows) - amount).min(limit * windows.all().as_secs_f64());
    }

    /// How long it takes until the debt is paid.
    pub fn pause(&mut self, limit: f64, now: Duration, windows: Windows) -> Duration {
        pause_of(-self.left(limit, now, windows) / limit)
    }
}

/// Converts seconds to a throttle time in whole milliseconds.
fn pause_of(seconds: f64) -> Duration {
    let ms = (seconds * 1_000.0).round();
    if ms > 0.0 { Duration::from_millis(ms as u64).min(MAX_THROTTLE_TIME) } else { Duration::ZERO }
}

#[cfg(test)]
mod tests {
    use super::*;

    const USUAL: fn() -> Windows = || Windows::new(11, 1);

    fn at(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn a_burst_of_all_windows_but_one_passes() {
        let (mut rate, windows) = (Rate::default(), USUAL());
        rate.record(1_000.0, at(5_000), windows);
        assert_eq!(rate.pause(100.0, at(5_000), windows), Duration::ZERO);
        assert_eq!(windows.burst(100.0), 1_000.0);
        rate.record(100.0, at(5_000), windows);
        // A rate of 110 per second over ten seconds falls to 100 after one more second.
        assert_eq!(rate.pause(100.0, at(5_000), windows), at(1_000));
        assert_eq!(
            rate.pause(100.0, at(6_000), windows),
            at(1_000),
            "the span begins to grow with the eleventh second"
        );
    }

    #[test]
    fn amounts_older_than_the_windows_expire() {
        let (mut rate, windows) = (Rate::default(), USUAL());
        rate.record(5_000.0, at(0), windows);
        assert!(rate.pause(100.0, at(10_999), windows) > Duration::ZERO);
        assert_eq!(rate.pause(100.0, at(11_000), windows), Duration::ZERO);
        assert_eq!(rate.sum(at(11_000), windows), 0.0);
    }

    #[test]
    fn steady_traffic_is_measured_at_its_rate() {
        let (mut rate, windows) = (Rate::default(), USUAL());
        (0..3_000).for_each(|step| rate.record(5.0, at(step * 10), windows));
        let found = rate.per_second(at(30_000), windows);
        assert!((found - 500.0).abs() < 25.0, "{found}");
        assert!(rate.0.len() <= 11);
    }

    #[test]
    fn throttle_time_fits_the_protocol_field() {
        let (mut rate, windows) = (Rate::default(), USUAL());
        rate.record(1e300, at(0), windows);
        assert_eq!(rate.pause(1e-300, at(0), windows), MAX_THROTTLE_TIME);
        let one = Windows::new(1, 1);
        let mut rate = Rate::default();
        rate.record(3.0, at(0), one);
        assert_eq!(rate.pause(1.0, at(0), one), at(2_000), "one window spans itself");
    }

    #[test]
    fn excess_windows_are_merged() {
        let many = Windows::new(i32::MAX, 1);
        assert!(many.count <= MAX_WINDOWS && many.all() >= Duration::from_secs(i32::MAX as u64));
        assert_eq!(Windows::new(-1, 0), Windows::new(1, 1));
    }

    #[test]
    fn a_bucket_gives_credit_once_and_waits_for_the_debt() {
        let (mut bucket, windows) = (Bucket::default(), USUAL());
        assert_eq!(bucket.left(5.0, at(0), windows), 55.0);
        bucket.take(155.0, 5.0, at(0), windows);
        assert_eq!(bucket.pause(5.0, at(0), windows), at(20_000));
        assert_eq!(bucket.pause(5.0, at(15_000), windows), at(5_000));
        bucket.take(-1_000.0, 5.0, at(15_000), windows);
        assert_eq!(bucket.left(5.0, at(15_000), windows), 55.0, "never more than full");
    }
}
