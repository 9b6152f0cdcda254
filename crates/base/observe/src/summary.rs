//! `Summary`: a histogram of fixed size. It has 4 buckets for each power of two, so a quantile is up to 25 % too high.

use std::sync::atomic::{AtomicU64, Ordering};

use runtime::per_thread::PerThread;

const BUCKETS_PER_POWER: usize = 4;
const POWERS: usize = 40;
const BUCKETS: usize = BUCKETS_PER_POWER * POWERS;

/// Counts values into buckets without locks. Each thread has its own buckets.
#[derive(Debug, Default)]
pub struct Summary(PerThread<Shard>);

#[derive(Debug)]
struct Shard {
    buckets: [AtomicU64; BUCKETS],
    sum: AtomicU64,
    largest: AtomicU64,
}

impl Shard {
    #[cold]
    fn new() -> Shard {
        Shard { buckets: [const { AtomicU64::new(0) }; BUCKETS], sum: AtomicU64::new(0), largest: AtomicU64::new(0) }
    }
}

/// A [`Summary`] for one owner. It takes at most 1.3 KB, however many threads there are.
#[derive(Clone, Debug, Default)]
pub struct SmallSummary {
    buckets: Vec<u64>,
    sum: u64,
    largest: u64,
}

impl SmallSummary {
    /// Records one value.
    pub fn record(&mut self, value: u64) {
        let bucket = bucket_of(value);
        if bucket >= self.buckets.len() {
            // `resize` alone could double the capacity, which would exceed the size that this type promises.
            self.buckets.reserve_exact(bucket + 1 - self.buckets.len());
            self.buckets.resize(bucket + 1, 0);
        }
        self.buckets[bucket] += 1;
        self.sum = self.sum.wrapping_add(value);
        self.largest = self.largest.max(value);
    }

    /// A copy for printing.
    pub fn to_summary(&self) -> Summary {
        let summary = Summary::default();
        summary.add(self.buckets.iter().copied().enumerate(), self.sum, self.largest);
        summary
    }
}

impl Summary {
    /// Records one value, in the metric's unit.
    pub fn record(&self, value: u64) {
        self.record_often(value, 1);
    }

    /// Records a value `times` times.
    pub fn record_often(&self, value: u64, times: u64) {
        self.add([(bucket_of(value), times)], value.wrapping_mul(times), value);
    }

    /// Adds all values of another summary.
    pub fn record_all(&self, other: &Summary) {
        self.add(other.buckets().into_iter().enumerate(), other.sum(), other.largest());
    }

    /// The values that were recorded after `earlier` was copied from this summary. The maximum remains the all-time
    /// one.
    #[must_use]
    pub fn since(&self, earlier: &Summary) -> Summary {
        let counts = self.buckets().into_iter().zip(earlier.buckets()).map(|(now, then)| now.saturating_sub(then));
        let difference = Summary::default();
        difference.add(counts.enumerate(), self.sum().wrapping_sub(earlier.sum()), self.largest());
        difference
    }

    #[inline]
    /// Adds pairs of a bucket and a count to the calling thread's shard, with the sum and the maximum of their values.
    fn add(&self, counts: impl IntoIterator<Item = (usize, u64)>, sum: u64, largest: u64) {
        let shard = self.0.get_or(Shard::new);
        for (bucket, count) in counts {
            shard.buckets[bucket].fetch_add(count, Ordering::Relaxed);
        }
        shard.sum.fetch_add(sum, Ordering::Relaxed);
        // Most values are not a new maximum, and a load is cheaper than a write.
        if largest > shard.largest.load(Ordering::Relaxed) {
            shard.largest.fetch_max(largest, Ordering::Relaxed);
        }
    }

    /// The counts of all threads together.
    fn buckets(&self) -> [u64; BUCKETS] {
        let mut counts = [0; BUCKETS];
        for shard in self.0.iter() {
            for (count, bucket) in counts.iter_mut().zip(&shard.buckets) {
                *count += bucket.load(Ordering::Relaxed);
            }
        }
        counts
    }

    /// The number of recorded values.
    pub fn count(&self) -> u64 {
        self.buckets().iter().sum()
    }

    /// Their sum.
    pub fn sum(&self) -> u64 {
        self.0.iter().map(|shard| shard.sum.load(Ordering::Relaxed)).fold(0, u64::wrapping_add)
    }

    /// The largest of them.
    pub fn largest(&self) -> u64 {
        self.0.iter().map(|shard| shard.largest.load(Ordering::Relaxed)).max().unwrap_or(0)
    }

    /// The value at this quantile (0 to 1). Returns 0 if there are no values.
    pub fn quantile(&self, quantile: f64) -> u64 {
        let buckets = self.buckets();
        let rank = (buckets.iter().sum::<u64>() as f64 * quantile).ceil() as u64;
        let mut seen = 0;
        for (index, count) in buckets.into_iter().enumerate() {
            seen += count;
            // The result is the upper end of the bucket that has the value of this rank, but at most the largest
            // recorded value. `seen > 0` skips the leading empty buckets for the rank 0.
            if seen >= rank && seen > 0 {
                return upper_end(index).min(self.largest());
            }
        }
        0
    }
}

/// The index of a value's bucket. The values 0 to 3 have one each, and the last bucket takes all values that are too
/// large.
fn bucket_of(value: u64) -> usize {
    if value < BUCKETS_PER_POWER as u64 {
        return value as usize;
    }
    let power = value.ilog2() as usize;
    // The two bits after the leading 1 select one of the four buckets of this power of two.
    let within = (value >> (power - 2)) as usize & (BUCKETS_PER_POWER - 1);
    // The power 2 (values 4 to 7) starts at bucket 4, right after the single values.
    ((power - 1) * BUCKETS_PER_POWER + within).min(BUCKETS - 1)
}

/// The largest value of a bucket: the inverse of `bucket_of`.
fn upper_end(bucket: usize) -> u64 {
    if bucket < BUCKETS_PER_POWER {
        return bucket as u64;
    }
    let power = bucket / BUCKETS_PER_POWER + 1;
    let within = (bucket % BUCKETS_PER_POWER) as u64;
    // The next bucket starts at `4 + within + 1` quarters of 2^power.
    ((BUCKETS_PER_POWER as u64 + within + 1) << (power - 2)) - 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_are_approximately_correct() {
        let summary = Summary::default();
        (1..=1_000).for_each(|value| summary.record(value));
        for (quantile, exact) in [(0.5, 500.0), (0.99, 990.0), (0.999, 999.0)] {
            let found = summary.quantile(quantile) as f64;
            assert!((found - exact).abs() / exact < 0.13, "{quantile}: {found}");
        }
        assert_eq!((summary.count(), summary.largest(), summary.sum()), (1_000, 1_000, 500_500));
    }

    #[test]
    fn summaries_can_be_merged() {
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
