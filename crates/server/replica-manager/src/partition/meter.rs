//! A replica's traffic: two counters on the request path, and their history, which a periodic task samples.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use activity_reports::load::Mean;
use parking_lot::Mutex;

use super::Partition;

/// A window has this many buckets. An exponential average would rise and fall with each nightly job.
const BUCKETS: u32 = 24;
const WRITTEN: usize = 0;
const SERVED: usize = 1;
/// The part of the served bytes that went to consumers that have chosen this broker for its rack.
const IN_RACK: usize = 2;

/// The counters of a replica.
#[derive(Debug)]
pub(super) struct Meter {
    bytes: [AtomicU64; 3],
    opened: Duration,
    /// Absent until the replica has had traffic.
    history: Mutex<Option<Box<History>>>,
}

/// The written and the served bytes of a replica.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Measured {
    /// Per second, during the last one to two samples.
    pub recent: [f32; 2],
    /// During the window: written, served because this replica leads, and served because of its rack.
    pub means: [Mean; 3],
}

#[derive(Clone, Copy, Debug, Default)]
struct Reading {
    at: Duration,
    bytes: [u64; 3],
}

#[derive(Debug)]
struct History {
    last: Reading,
    before_last: Reading,
    /// Each with its start in seconds, the oldest first. They take 700 bytes.
    buckets: VecDeque<(u32, [Mean; 3])>,
}

impl Meter {
    pub(super) fn new(now: Duration) -> Meter {
        Meter { bytes: Default::default(), opened: now, history: Mutex::default() }
    }

    fn read(&self, now: Duration) -> Reading {
        Reading { at: now, bytes: [WRITTEN, SERVED, IN_RACK].map(|index| self.bytes[index].load(Ordering::Relaxed)) }
    }

    /// Adds the traffic since the last sample to the history. `is_observing` says for each counter whether this replica
    /// would have seen the partition's traffic.
    fn sample(&self, now: Duration, window: Duration, is_observing: impl FnOnce() -> [bool; 2]) {
        let reading = self.read(now);
        // A replica without any traffic needs no history.
        if reading.bytes == [0; 3] {
            return;
        }
        let is_observing = is_observing();
        let mut history = self.history.lock();
        let history = history.get_or_insert_with(|| Box::new(History::new(self.opened, now, window, is_observing)));

        let added = history.since_last(reading, is_observing);
        // Buckets that have left the window are dropped, and a new one begins when the last has reached its length.
        while history.buckets.pop_front_if(|(start, _)| seconds(*start) + window <= now).is_some() {}
        if history.buckets.back().is_none_or(|(start, _)| now >= seconds(*start) + window / BUCKETS) {
            history.buckets.push_back((now.as_secs() as u32, Default::default()));
        }
        if let Some((_, means)) = history.buckets.back_mut() {
            add(means, added);
        }
        history.before_last = std::mem::replace(&mut history.last, reading);
    }

    /// The traffic up to now, including what has not been sampled yet. `window` is the time that the means cover, and
    /// `is_observing` is as for `sample`. The history is not changed.
    fn measure(&self, now: Duration, window: Duration, is_observing: [bool; 2]) -> Measured {
        let reading = self.read(now);
        if reading.bytes == [0; 3] {
            return Measured::default();
        }
        let stored = self.history.lock();
        let unsampled;
        let history = match stored.as_deref() {
            Some(history) => history,
            None => {
                unsampled = History::new(self.opened, now, window, is_observing);
                &unsampled
            }
        };

        // A `Mean` has bytes and the observed seconds, so adding both gives the mean over all buckets.
        let mut means = history.since_last(reading, is_observing);
        for (_, bucket) in history.buckets.iter() {
            add(&mut means, *bucket);
        }
        // The rate starts at the sample before the last, so that it does not cover only a moment. At least one second
        // counts.
        let time = now.saturating_sub(history.before_last.at).as_secs_f32().max(1.0);
        let recent = [WRITTEN, SERVED]
            .map(|kind| reading.bytes[kind].saturating_sub(history.before_last.bytes[kind]) as f32 / time);
        Measured { recent, means }
    }
}

impl History {
    /// The time between two samples. The first traffic counts as having come within the last such interval.
    const INTERVAL: Duration = Duration::from_secs(10);

    /// Creates the history at the first traffic. The idle time before that counts, or a short burst would look like a
    /// steady load.
    fn new(opened: Duration, now: Duration, window: Duration, is_observing: [bool; 2]) -> History {
        let last = Reading { at: now.saturating_sub(History::INTERVAL).max(opened), bytes: [0; 3] };
        let mut buckets = VecDeque::with_capacity(BUCKETS as usize + 1);
        // The buckets are filled with idle time, from the start of the window or the opening of the replica on.
        let mut start = now.saturating_sub(window).max(opened);
        while start < last.at {
            let end = (start + (window / BUCKETS).max(History::INTERVAL)).min(last.at);
            buckets.push_back((start.as_secs() as u32, observed([0; 3], end - start, is_observing)));
            start = end;
        }
        History { last, before_last: last, buckets }
    }

    fn since_last(&self, reading: Reading, is_observing: [bool; 2]) -> [Mean; 3] {
        let time = reading.at.saturating_sub(self.last.at);
        let bytes = [WRITTEN, SERVED, IN_RACK].map(|kind| reading.bytes[kind].saturating_sub(self.last.bytes[kind]));
        observed(bytes, time, is_observing)
    }
}

fn seconds(count: u32) -> Duration {
    Duration::from_secs(count.into())
}

/// The parts of [`Measured::means`] for a period. The time counts towards a partition's means only if this replica would
/// have seen the traffic. Consumers that read in their own rack stay with this replica when the leader changes, so
/// their bytes are kept apart. A follower has no other consumers.
fn observed([written, served, in_rack]: [u64; 3], time: Duration, [is_in_isr, is_leader]: [bool; 2]) -> [Mean; 3] {
    let mean = |bytes: u64, is_observing: bool| Mean {
        bytes: bytes as f32,
        seconds: if is_observing { time.as_secs_f32() } else { 0.0 },
    };
    let in_rack = if is_leader { in_rack } else { served };
    [mean(written, is_in_isr), mean(served.saturating_sub(in_rack), is_leader), mean(in_rack, true)]
}

fn add(sums: &mut [Mean; 3], more: [Mean; 3]) {
    for (sum, more) in sums.iter_mut().zip(more) {
        sum.add(more);
    }
}

impl Partition {
    /// Counts new records. What a replica copies to catch up is no traffic of the partition.
    #[inline]
    pub fn count_written(&self, bytes: usize) {
        self.meter.bytes[WRITTEN].fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Counts records that a consumer has fetched. `is_in_rack` says that it reads from this broker because of its rack.
    #[inline]
    pub fn count_served(&self, bytes: usize, is_in_rack: bool) {
        self.meter.bytes[SERVED].fetch_add(bytes as u64, Ordering::Relaxed);
        if is_in_rack {
            self.meter.bytes[IN_RACK].fetch_add(bytes as u64, Ordering::Relaxed);
        }
    }

    /// All bytes that [`Partition::count_written`] has counted.
    pub(super) fn written_bytes(&self) -> u64 {
        self.meter.bytes[WRITTEN].load(Ordering::Relaxed)
    }

    /// Adds the traffic since the last sample to the history, and forgets what is older than the window.
    pub fn sample_traffic(&self, now: Duration, window: Duration) {
        self.meter.sample(now, window, || self.is_observing());
    }

    /// The traffic up to now.
    pub fn measure_traffic(&self, now: Duration, window: Duration) -> Measured {
        self.meter.measure(now, window, self.is_observing())
    }

    /// A member of the ISR sees all writes, and only the leader is sure to see the reads.
    fn is_observing(&self) -> [bool; 2] {
        [self.is_in_isr(), self.is_leader()]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: Duration = Duration::from_secs(86_400);

    /// Samples every ten seconds. `rate` gives the written bytes per second at a time of the run.
    fn run(meter: &Meter, seconds: std::ops::Range<u64>, is_observing: bool, rate: impl Fn(u64) -> u64) -> Measured {
        for second in seconds.clone().step_by(10) {
            meter.bytes[WRITTEN].fetch_add(10 * rate(second), Ordering::Relaxed);
            meter.sample(Duration::from_secs(second + 10), DAY, || [is_observing; 2]);
        }
        meter.measure(Duration::from_secs(seconds.end), DAY, [is_observing; 2])
    }

    #[test]
    fn nightly_job_has_the_same_mean_all_day() {
        let meter = Meter::new(Duration::ZERO);
        let rate = |second: u64| if (3_600..7_200).contains(&(second % 86_400)) { 24_000 } else { 0 };
        run(&meter, 0..86_400 + 4 * 3_600, true, rate);
        for hour in 28..48 {
            let measured = run(&meter, hour * 3_600..(hour + 1) * 3_600, true, rate);
            assert!((990..1_050).contains(&measured.means[WRITTEN].rate()), "hour {hour}: {measured:?}");
            assert_eq!(measured.recent, [0.0; 2]);
        }
    }

    #[test]
    fn reads_in_the_rack_do_not_follow_the_leadership() {
        let meter = Meter::new(Duration::ZERO);
        meter.bytes[SERVED].fetch_add(5_000, Ordering::Relaxed);
        meter.bytes[IN_RACK].fetch_add(4_000, Ordering::Relaxed);
        let rates = |is_leader| meter.measure(Duration::from_secs(10), DAY, [true, is_leader]).means.map(Mean::rate);
        assert_eq!(rates(true), [0, 100, 400]);
        assert_eq!(rates(false), [0, 0, 500]);
    }

    #[test]
    fn first_burst_counts_the_idle_time_before_it() {
        let meter = Meter::new(Duration::ZERO);
        run(&meter, 0..990, true, |_| 0);
        assert!(meter.history.lock().is_none(), "an idle replica has no history");
        let measured = run(&meter, 990..1_000, true, |_| 5_000);
        assert_eq!((measured.recent[WRITTEN], measured.means[WRITTEN].rate()), (5_000.0, 50));
    }

    #[test]
    fn time_outside_the_isr_does_not_lower_the_mean() {
        let meter = Meter::new(Duration::ZERO);
        run(&meter, 0..100, true, |_| 700);
        assert_eq!(run(&meter, 100..5_000, false, |_| 0).means[WRITTEN].rate(), 700);
    }
}
