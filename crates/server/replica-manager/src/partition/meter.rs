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

/// The counters of a replica.
#[derive(Debug)]
pub(super) struct Meter {
    bytes: [AtomicU64; 2],
    opened: Duration,
    /// Absent until the replica has had traffic.
    history: Mutex<Option<Box<History>>>,
}

/// The written and the served bytes of a replica.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Measured {
    /// Per second, during the last one to two samples.
    pub recent: [f32; 2],
    /// During the window.
    pub means: [Mean; 2],
}

#[derive(Clone, Copy, Debug, Default)]
struct Reading {
    at: Duration,
    bytes: [u64; 2],
}

#[derive(Debug)]
struct History {
    last: Reading,
    before_last: Reading,
    /// Each with its start in seconds, the oldest first. They take 500 bytes.
    buckets: VecDeque<(u32, [Mean; 2])>,
}

impl Meter {
    pub(super) fn new(now: Duration) -> Meter {
        Meter { bytes: Default::default(), opened: now, history: Mutex::default() }
    }

    fn read(&self, now: Duration) -> Reading {
        Reading { at: now, bytes: [WRITTEN, SERVED].map(|index| self.bytes[index].load(Ordering::Relaxed)) }
    }

    /// `is_observing` says for each counter whether this replica would have seen the partition's traffic.
    fn sample(&self, now: Duration, window: Duration, is_observing: impl FnOnce() -> [bool; 2]) {
        let reading = self.read(now);
        // A replica without any traffic needs no history.
        if reading.bytes == [0; 2] {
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

    /// The traffic up to now, including what has not been sampled yet.
    fn measure(&self, now: Duration, window: Duration, is_observing: [bool; 2]) -> Measured {
        let reading = self.read(now);
        if reading.bytes == [0; 2] {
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
    /// The interval of the samples, in which the first traffic has come.
    const INTERVAL: Duration = Duration::from_secs(10);

    /// The idle time before the first traffic counts. Otherwise a short burst would look like a steady load.
    fn new(opened: Duration, now: Duration, window: Duration, is_observing: [bool; 2]) -> History {
        let last = Reading { at: now.saturating_sub(History::INTERVAL).max(opened), bytes: [0; 2] };
        let mut buckets = VecDeque::with_capacity(BUCKETS as usize + 1);
        // The buckets are filled with idle time, from the start of the window or the opening of the replica on.
        let mut start = now.saturating_sub(window).max(opened);
        while start < last.at {
            let end = (start + (window / BUCKETS).max(History::INTERVAL)).min(last.at);
            buckets
                .push_back((start.as_secs() as u32, is_observing.map(|observes| observed(0, end - start, observes))));
            start = end;
        }
        History { last, before_last: last, buckets }
    }

    fn since_last(&self, reading: Reading, is_observing: [bool; 2]) -> [Mean; 2] {
        let time = reading.at.saturating_sub(self.last.at);
        [WRITTEN, SERVED]
            .map(|kind| observed(reading.bytes[kind].saturating_sub(self.last.bytes[kind]), time, is_observing[kind]))
    }
}

fn seconds(count: u32) -> Duration {
    Duration::from_secs(count.into())
}

/// The time counts towards the mean only if this replica would have seen the traffic.
fn observed(bytes: u64, time: Duration, is_observing: bool) -> Mean {
    Mean { bytes: bytes as f32, seconds: if is_observing { time.as_secs_f32() } else { 0.0 } }
}

fn add(sums: &mut [Mean; 2], more: [Mean; 2]) {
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

    /// Counts records that a consumer has fetched.
    #[inline]
    pub fn count_served(&self, bytes: usize) {
        self.meter.bytes[SERVED].fetch_add(bytes as u64, Ordering::Relaxed);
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
