//! `Summary`: how values are spread, in fixed memory: 4 buckets for each power of two, so a quantile is off by 12 % at the most.

use std::sync::atomic::{AtomicU64, Ordering};

const BUCKETS_PER_POWER: usize = 4;
const POWERS: usize = 40;
const BUCKETS: usize = BUCKETS_PER_POWER * POWERS;

/// Counts values into buckets without locks.
#[derive(Debug)]
pub struct Summary {
    buckets: Box<[AtomicU64]>,
    sum: AtomicU64,
    largest: AtomicU64,
}

impl Default for Summary {
    fn default() -> Summary {
        let buckets = std::iter::repeat_with(AtomicU64::default).take(BUCKETS).collect();
        Summary { buckets, sum: AtomicU64::new(0), largest: AtomicU64::new(0) }
    }
}

impl Summary {
    /// Enters one value (microseconds, bytes, whatever the metric says).
    pub fn record(&self, value: u64) {
        self.record_often(value, 1);
    }

    /// Enters a value so many times.
    pub fn record_often(&self, value: u64, times: u64) {
        self.buckets[bucket_of(value)].fetch_add(times, Ordering::Relaxed);
        self.sum.fetch_add(value.wrapping_mul(times), Ordering::Relaxed);
        self.raise(value);
    }

    /// Enters everything that another summary holds.
    pub fn record_all(&self, other: &Summary) {
        for (bucket, more) in self.buckets.iter().zip(other.buckets.iter()) {
            bucket.fetch_add(more.load(Ordering::Relaxed), Ordering::Relaxed);
        }
        self.sum.fetch_add(other.sum(), Ordering::Relaxed);
        self.raise(other.largest());
    }

    /// The values that were entered after `earlier` was copied from this summary. The largest value stays that of all time.
    #[must_use]
    pub fn since(&self, earlier: &Summary) -> Summary {
        let difference = |(now, then): (&AtomicU64, &AtomicU64)| {
            AtomicU64::new(now.load(Ordering::Relaxed).saturating_sub(then.load(Ordering::Relaxed)))
        };
        Summary {
            buckets: self.buckets.iter().zip(earlier.buckets.iter()).map(difference).collect(),
            sum: AtomicU64::new(self.sum().wrapping_sub(earlier.sum())),
            largest: AtomicU64::new(self.largest()),
        }
    }

    fn raise(&self, value: u64) {
        // Mostly it is not the largest, and looking costs less than writing.
        if value > self.largest() {
            self.largest.fetch_max(value, Ordering::Relaxed);
        }
    }

    /// How many values were entered.
    pub fn count(&self) -> u64 {
        self.buckets.iter().map(|bucket| bucket.load(Ordering::Relaxed)).sum()
    }

    /// Their sum.
    pub fn sum(&self) -> u64 {
        self.sum.load(Ordering::Relaxed)
    }

    /// The largest of them.
    pub fn largest(&self) -> u64 {
        self.largest.load(Ordering::Relaxed)
    }

    /// The value below which the share `quantile` (0 to 1) of all values lies; 0 without values.
    pub fn quantile(&self, quantile: f64) -> u64 {
        let rank = (self.count() as f64 * quantile).ceil() as u64;
        let mut seen = 0;
        for (index, bucket) in self.buckets.iter().enumerate() {
            seen += bucket.load(Ordering::Relaxed);
            if seen >= rank && seen > 0 {
                return upper_end(index).min(self.largest());
            }
        }
        0
    }
}

fn bucket_of(value: u64) -> usize {
    if value < BUCKETS_PER_POWER as u64 {
        return value as usize;
    }
    let power = value.ilog2() as usize;
    let within = (value >> (power - 2)) as usize & (BUCKETS_PER_POWER - 1);
    ((power - 1) * BUCKETS_PER_POWER + within).min(BUCKETS - 1)
}

fn upper_end(bucket: usize) -> u64 {
    if bucket < BUCKETS_PER_POWER {
        return bucket as u64;
    }
    let (power, within) = (bucket / BUCKETS_PER_POWER + 1, (bucket % BUCKETS_PER_POWER) as u64);
    ((BUCKETS_PER_POWER as u64 + within + 1) << (power - 2)) - 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_are_near() {
        let summary = Summary::default();
        (1..=1_000).for_each(|value| summary.record(value));
        for (quantile, exact) in [(0.5, 500.0), (0.99, 990.0), (0.999, 999.0)] {
            let found = summary.quantile(quantile) as f64;
            assert!((found - exact).abs() / exact < 0.13, "{quantile}: {found}");
        }
        assert_eq!((summary.count(), summary.largest(), summary.sum()), (1_000, 1_000, 500_500));
    }

    #[test]
    fn summaries_can_be_put_together() {
        let (all, some, others) = (Summary::default(), Summary::default(), Summary::default());
        (1..=500).for_each(|value| some.record(value));
        others.record_often(900, 500);
        all.record_all(&some);
        all.record_all(&others);
        assert_eq!((all.count(), all.largest(), all.sum()), (1_000, 900, 125_250 + 450_000));
        assert!(all.quantile(0.25) < 300 && all.quantile(0.75) > 800);
    }

    #[test]
    fn a_difference_has_only_the_later_values() {
        let (summary, earlier) = (Summary::default(), Summary::default());
        summary.record_often(900, 100);
        earlier.record_all(&summary);
        summary.record_often(2, 10);
        let later = summary.since(&earlier);
        assert_eq!((later.count(), later.sum(), later.quantile(0.99)), (10, 20, 2));
    }

    #[test]
    fn every_value_has_a_bucket_that_holds_it() {
        for value in (0..70_000).chain([u64::MAX, 1 << 35]) {
            let bucket = bucket_of(value);
            assert!(bucket < BUCKETS);
            assert!(bucket == BUCKETS - 1 || value <= upper_end(bucket));
            assert!(bucket == 0 || value > upper_end(bucket - 1));
        }
    }
}
