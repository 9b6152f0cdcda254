//! How long to pause before the next attempt: doubling, up to a limit, with a fifth of chance so that many clients do not
//! come back in step (KIP-580).

use std::time::Duration;

use runtime::Random;

/// Part of a pause that is left to chance, in both directions.
const JITTER: f64 = 0.2;
/// Doubling stops here at the latest; the limit is reached long before.
const MAX_DOUBLINGS: u32 = 30;

/// A rule for pauses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Backoff {
    first: Duration,
    longest: Duration,
}

impl Backoff {
    /// Pauses from `first` up to `longest`.
    pub(crate) fn new(first: Duration, longest: Duration) -> Backoff {
        Backoff { first: first.min(longest), longest }
    }

    /// The pause after so many failures in a row.
    pub(crate) fn pause(&self, failures: u32, random: &Random) -> Duration {
        let doubled = self.first.saturating_mul(1 << failures.saturating_sub(1).min(MAX_DOUBLINGS));
        let chance = (random.next_u64() >> 11) as f64 / (1u64 << 53) as f64;
        let factor = 1.0 - JITTER + 2.0 * JITTER * chance;
        doubled.min(self.longest).mul_f64(factor)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_the_limit_with_a_fifth_of_chance() {
        let backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));
        let random = Random::seeded(1);
        for (failures, expected) in [(1, 50.0), (2, 100.0), (3, 200.0), (5, 800.0), (6, 1000.0), (1000, 1000.0)] {
            for _ in 0..50 {
                let pause = backoff.pause(failures, &random).as_secs_f64() * 1000.0;
                assert!((expected * 0.8..=expected * 1.2).contains(&pause), "{failures}: {pause}");
            }
        }
    }
}
