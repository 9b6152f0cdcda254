//! `Slowness`: predicts whether the next write to a log directory will wait for the disk.
//!
//! When Linux throttles writers, most writes are fast and a few sleep for up to 200 ms, in any log. So fast writes prove
//! nothing, and the prediction expires with time. A long write proves little either, because its thread may have been
//! preempted. Distinguishing the two cases costs a system call before the write, so there are three states:
//!
//! ```text
//!  fast ── long writes add up ──▶ watched ── a long write has slept ──▶ slow
//!       ◀─ one was only preempted ─
//! ```
//!
//! A stall is longer than a usual preemption, and makes a fast directory slow at once.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use runtime::Clock;

/// A long write affects the prediction for this multiple of its duration. Reaching the slow state takes two
/// transitions, so unpredicted long writes take less than 1% of the time.
const PENALTY_FACTOR: u32 = 250;
/// The maximum time for which a write affects the prediction.
const MAX_PENALTY: Duration = Duration::from_secs(10);
/// The directory is watched only once the accumulated penalty exceeds this, which corresponds to 8 ms of long writes.
const TOLERANCE: Duration = Duration::from_secs(2);
/// A write that takes longer is a stall.
const STALL: Duration = Duration::from_millis(40);

/// Why a write took long.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Delay {
    /// The write was not watched.
    Unknown,
    Preempted,
    Slept,
}

/// Both times are nanoseconds on the monotonic clock. A lost update only delays a change of state.
#[derive(Debug, Default)]
pub(crate) struct Slowness {
    watched_until: AtomicU64,
    /// 0 on a fast disk.
    slow_until: AtomicU64,
}

impl Slowness {
    /// Returns true if the next write is likely to sleep. On a fast disk this does not read the clock.
    #[inline]
    pub(crate) fn is_slow(&self, clock: &Clock) -> bool {
        let until = self.slow_until.load(Ordering::Relaxed);
        if until == 0 {
            return false;
        }

        let is_slow = nanos(clock.monotonic()) < until;
        if !is_slow {
            // Reset the time, so that later calls skip the clock. A failure means that another write has slept
            // meanwhile.
            let _ = self.slow_until.compare_exchange(until, 0, Ordering::Relaxed, Ordering::Relaxed);
        }
        is_slow
    }

    /// Returns true if a write that starts now must measure whether it sleeps.
    #[inline]
    pub(crate) fn is_watched(&self, now: Duration) -> bool {
        nanos(now) < self.watched_until.load(Ordering::Relaxed).max(self.slow_until.load(Ordering::Relaxed))
    }

    /// Counts a long write that ends now. Its penalty is the time for which it keeps the directory watched or slow.
    #[cold]
    pub(crate) fn record_long_write(&self, now: Duration, duration: Duration, delay: Delay) {
        let penalty = duration.saturating_mul(PENALTY_FACTOR);
        let max_until = now + MAX_PENALTY;
        match delay {
            Delay::Unknown if duration <= STALL => {
                // Penalties add up from `TOLERANCE` in the past, so the result lies in the future only once they exceed
                // it.
                let earlier = Duration::from_nanos(self.watched_until.load(Ordering::Relaxed));
                let until = earlier.max(now.saturating_sub(TOLERANCE)).saturating_add(penalty);
                self.watched_until.store(nanos(until.min(max_until)), Ordering::Relaxed);
            }
            // The disk was not the cause, so stop watching.
            Delay::Preempted => self.watched_until.store(0, Ordering::Relaxed),
            // The write has slept, or was an unwatched stall.
            Delay::Slept | Delay::Unknown => {
                self.slow_until.fetch_max(nanos(now.saturating_add(penalty).min(max_until)), Ordering::Relaxed);
            }
        }
    }
}

#[inline]
fn nanos(time: Duration) -> u64 {
    time.as_nanos() as u64
}

#[cfg(test)]
mod tests {
    use runtime::Random;

    use super::*;

    const RUN: Duration = Duration::from_secs(600);

    /// Makes long writes of up to 40 ms at random intervals, all with this cause. Returns the time of those that were not
    /// predicted, and whether the directory ever became slow.
    fn run(seed: u64, cause: Delay) -> (Duration, bool) {
        let (random, clock, slowness) = (Random::seeded(seed), Clock::manual(0), Slowness::default());
        let longest_ms = 1 + random.next_u64() % 40;
        let max_interval_ms = 50_u64 << (random.next_u64() % 10);
        let mut unpredicted = Duration::ZERO;
        let mut was_slow = false;

        while clock.monotonic() < RUN {
            let duration = Duration::from_millis(1 + random.next_u64() % longest_ms);
            if slowness.is_slow(&clock) {
                was_slow = true;
            } else {
                unpredicted += duration;
            }

            let delay = if slowness.is_watched(clock.monotonic()) { cause } else { Delay::Unknown };
            clock.advance(duration);
            slowness.record_long_write(clock.monotonic(), duration, delay);
            clock.advance(Duration::from_millis(random.next_u64() % max_interval_ms));
        }

        clock.advance(MAX_PENALTY);
        assert!(!slowness.is_slow(&clock) && !slowness.is_watched(clock.monotonic()), "seed {seed}");
        (unpredicted, was_slow)
    }

    #[test]
    fn unpredicted_sleeps_take_less_than_one_percent_of_the_time() {
        for seed in 0..100 {
            let (unpredicted, _) = run(seed, Delay::Slept);
            assert!(unpredicted < RUN / 100, "seed {seed}: {unpredicted:?}");
        }
    }

    #[test]
    fn short_preemptions_never_make_a_directory_slow() {
        for seed in 0..20 {
            let (_, was_slow) = run(seed, Delay::Preempted);
            assert!(!was_slow, "seed {seed}");
        }
    }

    #[test]
    fn rare_short_delays_do_not_start_watching() {
        let slowness = Slowness::default();
        for now in (10..100).map(Duration::from_secs) {
            slowness.record_long_write(now, Duration::from_millis(3), Delay::Unknown);
            assert!(!slowness.is_watched(now));
        }
    }
}
