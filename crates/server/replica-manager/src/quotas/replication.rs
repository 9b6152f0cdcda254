//! Replication throttles (KIP-73): the rates at which a broker sends and fetches the records of throttled replicas.
//!
//! Each direction is a token bucket that holds one quota window. A fetch can overdraw it, and the debt delays the next.
//! As in Kafka, in-sync replicas of a throttled partition count towards the rate and are never delayed.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use config::{Settings, key};
use parking_lot::Mutex;

/// The default of both rates.
const UNLIMITED: u64 = i64::MAX as u64;
/// The longest delay before a throttled replica is checked again, so that a new rate takes effect soon.
const MAX_DELAY: Duration = Duration::from_millis(500);
const MIN_DELAY: Duration = Duration::from_millis(1);

/// The throttles of replication and of tiered storage.
#[derive(Debug)]
pub struct Throttles {
    /// `leader.replication.throttled.rate`.
    pub leader: Throttle,
    /// `follower.replication.throttled.rate`.
    pub follower: Throttle,
    /// `vltava.balancer.bytes.per.second`, for the replicas that the balancer moves and this broker sends.
    pub balancer_leader: Throttle,
    /// The same for those that it fetches.
    pub balancer_follower: Throttle,
    /// `remote.log.manager.copy.max.bytes.per.second`.
    pub remote_copy: Throttle,
    /// `remote.log.manager.fetch.max.bytes.per.second`.
    pub remote_fetch: Throttle,
}

impl Throttles {
    pub fn new(settings: &Settings) -> Throttles {
        // A bucket holds the bytes of one window. The number of windows caps the debt that in-sync replicas can cause.
        let seconds = f64::from(settings.get_int(key!("replication.quota.window.size.seconds")));
        let windows = f64::from(settings.get_int(key!("replication.quota.window.num")));
        let new = || Throttle::new(seconds, windows);
        let throttles = Throttles {
            leader: new(),
            follower: new(),
            balancer_leader: new(),
            balancer_follower: new(),
            remote_copy: new(),
            remote_fetch: new(),
        };
        throttles.reconfigure(settings);
        throttles
    }

    /// Applies the rates in these settings.
    pub fn reconfigure(&self, settings: &Settings) {
        self.leader.set_rate(settings.get_long(key!("leader.replication.throttled.rate")).max(0) as u64);
        self.follower.set_rate(settings.get_long(key!("follower.replication.throttled.rate")).max(0) as u64);
        let balancer_rate = settings.get_long(key!("vltava.balancer.bytes.per.second")).max(0) as u64;
        self.balancer_leader.set_rate(balancer_rate);
        self.balancer_follower.set_rate(balancer_rate);
        self.remote_copy.set_rate(settings.get_long(key!("remote.log.manager.copy.max.bytes.per.second")) as u64);
        self.remote_fetch.set_rate(settings.get_long(key!("remote.log.manager.fetch.max.bytes.per.second")) as u64);
    }
}

/// The throttle of one direction.
#[derive(Debug)]
pub struct Throttle {
    /// Bytes per second.
    rate: AtomicU64,
    /// The bytes of all throttled replicas since the start.
    total: AtomicU64,
    window_seconds: f64,
    windows: f64,
    bucket: Mutex<Bucket>,
}

#[derive(Debug, Default)]
struct Bucket {
    /// Bytes that may pass; a debt if negative.
    tokens: f64,
    refilled: Option<Duration>,
}

impl Throttle {
    fn new(window_seconds: f64, windows: f64) -> Throttle {
        let rate = AtomicU64::new(UNLIMITED);
        let total = AtomicU64::new(0);
        Throttle { rate, total, window_seconds, windows, bucket: Mutex::default() }
    }

    fn set_rate(&self, rate: u64) {
        // The bucket is not maintained without a limit, so a new limit starts with a full one.
        if self.rate.swap(rate, Ordering::Relaxed) == UNLIMITED {
            *self.bucket.lock() = Bucket::default();
        }
    }

    fn rate(&self) -> Option<f64> {
        Some(self.rate.load(Ordering::Relaxed)).filter(|&rate| rate != UNLIMITED).map(|rate| rate as f64)
    }

    /// The bytes of all throttled replicas since the start.
    pub fn total(&self) -> u64 {
        self.total.load(Ordering::Relaxed)
    }

    /// The bytes that replicas outside the ISR may copy now, or the time until they should check again.
    pub fn allowance(&self, now: Duration) -> Result<usize, Duration> {
        let Some(rate) = self.rate() else { return Ok(usize::MAX) };
        let tokens = self.bucket.lock().refill(rate, self.window_seconds, now);
        if tokens >= 1.0 {
            return Ok(tokens as usize);
        }
        // The time until the bucket has one byte again. The conversion fails for a rate of 0.
        Err(Duration::try_from_secs_f64((1.0 - tokens) / rate)
            .map_or(MAX_DELAY, |delay| delay.clamp(MIN_DELAY, MAX_DELAY)))
    }

    /// Counts the bytes of a throttled replica. Nothing slows an in-sync replica down, so its debt is capped.
    pub fn record(&self, bytes: usize, is_in_sync: bool, now: Duration) {
        self.total.fetch_add(bytes as u64, Ordering::Relaxed);
        let Some(rate) = self.rate() else { return };
        let mut bucket = self.bucket.lock();
        let tokens = bucket.refill(rate, self.window_seconds, now);
        // The cap is what the rate allows in all quota windows together, or the present debt if that is larger.
        let floor = if is_in_sync { tokens.min(-rate * self.window_seconds * self.windows) } else { f64::MIN };
        bucket.tokens = (tokens - bytes as f64).max(floor);
    }
}

/// The part of a copy that its throttle does not count: as much as producers have added to the partition meanwhile.
/// So the copy catches up at the throttle's rate, however fast they write. The unit is the caller's.
#[derive(Debug, Default)]
pub(crate) struct Credit {
    last_total: Option<u64>,
    balance: u64,
}

impl Credit {
    /// `total` grows with what producers add. Returns the part of `copied` that the credit does not cover.
    pub(crate) fn spend(&mut self, total: u64, copied: u64) -> u64 {
        // The first call only sets the baseline.
        let added = total.saturating_sub(self.last_total.replace(total).unwrap_or(total));
        self.balance = self.balance.saturating_add(added);
        let covered = self.balance.min(copied);
        self.balance -= covered;
        copied - covered
    }
}

impl Bucket {
    /// Adds the tokens since the last refill, up to those of one window, and returns the balance. A new bucket starts
    /// full.
    fn refill(&mut self, rate: f64, window_seconds: f64, now: Duration) -> f64 {
        let elapsed = self.refilled.map_or(window_seconds, |before| now.saturating_sub(before).as_secs_f64());
        self.refilled = self.refilled.max(Some(now));
        self.tokens = (self.tokens + rate * elapsed).min(rate * window_seconds);
        self.tokens
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limited_to(rate: u64) -> Throttle {
        let throttle = Throttle::new(1.0, 11.0);
        throttle.set_rate(rate);
        throttle
    }

    #[test]
    fn chunks_larger_than_all_windows_keep_to_the_rate() {
        let (throttle, mut now) = (limited_to(1_000), Duration::ZERO);
        while now < Duration::from_secs(990) {
            match throttle.allowance(now) {
                Ok(_) => throttle.record(50_000, false, now),
                Err(delay) => now += delay,
            }
        }
        assert_eq!(throttle.total(), 1_000_000);
    }

    #[test]
    fn credit_covers_only_what_was_written_since_the_copy_began() {
        let mut credit = Credit::default();
        let steps = [(5_000, 100), (5_030, 100), (5_230, 100), (5_230, 150)];
        assert_eq!(steps.map(|(total, copied)| credit.spend(total, copied)), [100, 70, 0, 50]);
    }

    #[test]
    fn in_sync_traffic_delays_others_for_the_windows_at_most() {
        let throttle = limited_to(1_000);
        throttle.record(1 << 30, true, Duration::ZERO);
        assert_eq!(throttle.allowance(Duration::from_secs(10)), Err(MAX_DELAY));
        assert_eq!(throttle.allowance(Duration::from_secs(12)), Ok(1_000));
    }

    #[test]
    fn zero_stops_replication_and_a_higher_rate_pays_the_debt_sooner() {
        let throttle = limited_to(0);
        assert_eq!(throttle.allowance(Duration::from_secs(100)), Err(MAX_DELAY));
        throttle.record(5_000, false, Duration::from_secs(100));
        throttle.set_rate(10_000);
        assert_eq!(throttle.allowance(Duration::from_secs(101)), Ok(5_000));
        throttle.set_rate(UNLIMITED);
        assert_eq!(throttle.allowance(Duration::from_secs(101)), Ok(usize::MAX));
    }
}
