//! Exponential backoff with jitter (KIP-580): the delay before a retry.
//!
//! The delay doubles with each failure in a row, up to a maximum. Jitter keeps callers that failed together from
//! retrying together. The caller passes the random number, so that a simulation can repeat a run from its seed.

use std::time::Duration;

/// Jitter changes a delay by at most this fraction of it, in either direction: 20 %.
const JITTER_DIVISOR: u32 = 5;

/// The delays between the attempts of one operation.
///
/// Use [`next_delay`](Backoff::next_delay) and [`reset`](Backoff::reset), or count the failures yourself and use
/// [`delay`](Backoff::delay).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Backoff {
    first: Duration,
    max: Duration,
    failures: u32,
}

impl Backoff {
    /// Delays that double from `first`. None exceeds `max`, even if `first` does.
    pub const fn new(first: Duration, max: Duration) -> Backoff {
        Backoff { first, max, failures: 0 }
    }

    /// Delays that do not grow. Jitter only shortens them.
    pub const fn constant(delay: Duration) -> Backoff {
        Backoff::new(delay, delay)
    }

    /// Counts a failure, and returns the delay before the next attempt. `random` is uniform over all of `u64`.
    pub fn next_delay(&mut self, random: u64) -> Duration {
        self.failures = self.failures.saturating_add(1);
        self.delay(self.failures, random)
    }

    /// Starts again with the first delay. Call it after a success.
    pub fn reset(&mut self) {
        self.failures = 0;
    }

    /// The failures since the last reset.
    pub fn failures(&self) -> u32 {
        self.failures
    }

    /// Whether the next delay has grown to the maximum.
    pub fn is_at_max(&self) -> bool {
        self.exact_delay(self.failures.saturating_add(1)) == self.max
    }

    /// The delay after this many failures in a row: within 20 % of the exact one, and never above the maximum.
    pub fn delay(&self, failures: u32, random: u64) -> Duration {
        let exact = self.exact_delay(failures);
        let jitter = exact / JITTER_DIVISOR;
        let shortest = exact - jitter;
        // The range ends at the maximum. Capping the result instead would put half of the callers in step again.
        let longest = exact.saturating_add(jitter).min(self.max);
        // A duration has less than 2^94 nanoseconds, so a fraction of 32 bits cannot overflow.
        let fraction = u128::from(random >> 32);
        shortest + from_nanos((longest - shortest).as_nanos() * fraction / u128::from(u32::MAX))
    }

    /// The delay without jitter, for where a configuration key prescribes it. Zero failures give the first delay too.
    pub fn exact_delay(&self, failures: u32) -> Duration {
        let factor = 2_u128.saturating_pow(failures.saturating_sub(1));
        from_nanos(self.first.as_nanos().saturating_mul(factor).min(self.max.as_nanos()))
    }
}

/// `nanos` must be at most those of `Duration::MAX`.
fn from_nanos(nanos: u128) -> Duration {
    const PER_SECOND: u128 = 1_000_000_000;
    Duration::new((nanos / PER_SECOND) as u64, (nanos % PER_SECOND) as u32)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn durations() -> impl Strategy<Value = Duration> {
        prop_oneof![
            Just(Duration::ZERO),
            Just(Duration::MAX),
            (0..100_000_u64).prop_map(Duration::from_millis),
            any::<u64>().prop_map(Duration::from_nanos),
            any::<u64>().prop_map(Duration::from_secs),
        ]
    }

    fn failure_counts() -> impl Strategy<Value = u32> {
        prop_oneof![0..20_u32, 20..200_u32, Just(u32::MAX)]
    }

    #[test]
    fn jitter_spreads_the_delays_also_at_the_maximum() {
        let backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));
        let millis = |failures| [0, 1 << 63, u64::MAX].map(|random| backoff.delay(failures, random).as_millis());
        assert_eq!(millis(1), [40, 50, 60]);
        assert_eq!(millis(5), [640, 800, 960]);
        assert_eq!(millis(6), [800, 900, 1000]);
    }

    proptest! {
        #[test]
        fn exact_delay_doubles_up_to_the_maximum(first in durations(), max in durations()) {
            let backoff = Backoff::new(first, max);
            let mut expected = first.min(max);
            prop_assert_eq!(backoff.exact_delay(0), expected);
            for failures in (1..200).chain([u32::MAX]) {
                prop_assert_eq!(backoff.exact_delay(failures), expected);
                expected = expected.saturating_mul(2).min(max);
            }
        }

        #[test]
        fn jitter_stays_within_its_bounds(
            first in durations(),
            max in durations(),
            failures in failure_counts(),
            random in prop_oneof![Just(0), Just(u64::MAX), any::<u64>()],
        ) {
            let backoff = Backoff::new(first, max);
            let exact = backoff.exact_delay(failures);
            let delay = backoff.delay(failures, random);
            prop_assert!(delay <= max);
            prop_assert!(delay.abs_diff(exact) <= exact / 5);
        }

        #[test]
        fn reset_starts_again_with_the_first_delay(
            first in durations(),
            max in durations(),
            randoms in prop::collection::vec(any::<u64>(), 0..40),
        ) {
            let fresh = Backoff::new(first, max);
            let mut backoff = fresh.clone();
            for (failures, random) in (1..).zip(randoms) {
                prop_assert_eq!(backoff.is_at_max(), fresh.exact_delay(failures) == max);
                prop_assert_eq!(backoff.next_delay(random), fresh.delay(failures, random));
                prop_assert_eq!(backoff.failures(), failures);
            }
            backoff.reset();
            prop_assert_eq!(backoff, fresh);
        }
    }
}
