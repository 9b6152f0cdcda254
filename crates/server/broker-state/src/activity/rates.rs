//! Rates from counters: the last 24 hours of the broker, and the last seconds of each topic.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use activity_reports::Values;
use observe::Summary;
use parking_lot::Mutex;
use replica_manager::metrics::{Requests, TopicCounts};
use replica_manager::partition::Partitions;
use runtime::Clock;
use types::{TimestampMs, Uuid};
use wire::describe_activity_response::Sample;

pub const SAMPLE_INTERVAL_MS: TimestampMs = 10_000;
/// One hour.
const MAX_SAMPLES: usize = 360;
/// Older samples are averaged over this time.
const MEAN_INTERVAL_MS: TimestampMs = 300_000;
const MAX_MEANS: usize = (activity_reports::DAY_MS / MEAN_INTERVAL_MS) as usize;
/// A rate is never computed for a shorter time, so that a single request does not look like a peak.
const MIN_WINDOW: Duration = Duration::from_secs(1);

/// The samples of a broker.
#[derive(Debug)]
pub struct Rates {
    clock: Clock,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    samples: VecDeque<Sample>,
    /// The means of what has left `samples`, each with the number of samples in it.
    means: VecDeque<(Sample, i64)>,
    /// The counters at the last two samples. Before there are two, the counters at the start.
    last: Arc<Reading>,
    before_last: Arc<Reading>,
}

impl State {
    /// Merges a sample that has left the last hour into the mean of its five minutes, or starts that mean.
    fn add_to_means(&mut self, sample: Sample) {
        let is_same = |(mean, _): &&mut (Sample, i64)| mean.at_ms / MEAN_INTERVAL_MS == sample.at_ms / MEAN_INTERVAL_MS;
        let Some((mean, count)) = self.means.back_mut().filter(is_same) else {
            self.means.drain(..self.means.len().saturating_sub(MAX_MEANS - 1));
            self.means.push_back((sample, 1));
            return;
        };

        *count += 1;
        mean.bytes_in_per_sec += (sample.bytes_in_per_sec - mean.bytes_in_per_sec) / *count as f64;
        mean.bytes_out_per_sec += (sample.bytes_out_per_sec - mean.bytes_out_per_sec) / *count as f64;
        mean.records_in_per_sec += (sample.records_in_per_sec - mean.records_in_per_sec) / *count as f64;

        // Quantiles have no mean. The worst interval shows when a problem began.
        mean.produce_p50_micros = mean.produce_p50_micros.max(sample.produce_p50_micros);
        mean.produce_p99_micros = mean.produce_p99_micros.max(sample.produce_p99_micros);
        mean.fetch_p50_micros = mean.fetch_p50_micros.max(sample.fetch_p50_micros);
        mean.fetch_p99_micros = mean.fetch_p99_micros.max(sample.fetch_p99_micros);
        // The size on disk is no rate, so the latest value stands for the five minutes.
        mean.log_bytes = sample.log_bytes;
    }
}

/// The time between two samples.
pub(super) struct Interval {
    pub(super) start_ms: TimestampMs,
    pub(super) end_ms: TimestampMs,
    pub(super) seconds: f32,
    /// The bytes in, bytes out and records in per second of each topic that had traffic.
    pub(super) topics: Vec<(Uuid, Values)>,
    /// Whether neither this interval nor the one before it had traffic.
    pub(super) stays_idle: bool,
}

/// The counters at one time.
#[derive(Debug, Default)]
struct Reading {
    at: Duration,
    at_ms: TimestampMs,
    all: Traffic,
    /// The topics that had any traffic, in the order of their ids.
    topics: Vec<(Uuid, Traffic)>,
    produce_times: Summary,
    fetch_times: Summary,
}

/// Bytes in, bytes out and records in. The console is no consumer, so its fetches are left out.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Traffic([u64; 3]);

impl Traffic {
    fn of(counts: &TopicCounts) -> Traffic {
        let consumed = counts.bytes_out.value().saturating_sub(counts.console_bytes_out.value());
        Traffic([counts.bytes_in.value(), consumed, counts.messages_in.value()])
    }

    fn per_second_since(self, earlier: Traffic, window: Duration) -> [f64; 3] {
        let seconds = window.max(MIN_WINDOW).as_secs_f64();
        std::array::from_fn(|index| self.0[index].saturating_sub(earlier.0[index]) as f64 / seconds)
    }
}

impl Rates {
    pub(super) fn new(clock: Clock) -> Rates {
        let start = Arc::new(Reading { at: clock.monotonic(), at_ms: clock.now_ms(), ..Reading::default() });
        let state = State { samples: VecDeque::new(), means: VecDeque::new(), last: start.clone(), before_last: start };
        Rates { clock, state: Mutex::new(state) }
    }

    /// Takes a sample if a new interval has begun. Intervals follow the wall clock, so all brokers share them.
    /// A sample has the whole broker's rates between two readings of the counters, and is stored here. The result has
    /// each topic's rates for the same time.
    pub(super) fn sample_if_due(&self, partitions: &Partitions, requests: &Requests) -> Option<Interval> {
        let last = self.state.lock().last.clone();
        if self.clock.now_ms() / SAMPLE_INTERVAL_MS == last.at_ms / SAMPLE_INTERVAL_MS {
            return None;
        }

        let reading = Arc::new(self.read(partitions, requests));
        let sample = reading.sample_since(&last, partitions);

        let mut state = self.state.lock();
        if state.samples.len() == MAX_SAMPLES
            && let Some(oldest) = state.samples.pop_front()
        {
            state.add_to_means(oldest);
        }
        state.samples.push_back(sample);
        let before_last = std::mem::replace(&mut state.before_last, last.clone());
        state.last = reading.clone();
        drop(state);
        // The counters have not changed in the last two intervals. The caller has then recorded the drop to zero
        // already, and can skip this interval.
        let stays_idle = reading.topics == last.topics && last.topics == before_last.topics;
        Some(reading.interval_since(&last, stays_idle))
    }

    /// One sample for each five minutes of the day before [`Rates::history`], oldest first.
    pub fn earlier_history(&self) -> Vec<Sample> {
        self.state.lock().means.iter().map(|(mean, _)| mean.clone()).collect()
    }

    /// The samples, oldest first. Until the first is due, there is one for the time since the start.
    pub fn history(&self, partitions: &Partitions, requests: &Requests) -> Vec<Sample> {
        let state = self.state.lock();
        if !state.samples.is_empty() {
            return state.samples.iter().cloned().collect();
        }
        let start = state.last.clone();
        drop(state);
        vec![self.read(partitions, requests).sample_since(&start, partitions)]
    }

    /// A topic's bytes in, bytes out and records in per second, during the last one to two intervals.
    pub fn of_topic(&self, id: Uuid, counts: &TopicCounts) -> [f64; 3] {
        let earlier = self.state.lock().before_last.clone();
        Traffic::of(counts).per_second_since(earlier.of_topic(id), self.clock.monotonic().saturating_sub(earlier.at))
    }

    fn read(&self, partitions: &Partitions, requests: &Requests) -> Reading {
        // `topics` returns them in the order of their ids, which the binary search in `of_topic` needs.
        let topics = partitions.topics().into_iter().map(|topic| (topic.id(), Traffic::of(topic.counts())));
        let mut topics: Vec<(Uuid, Traffic)> = topics.filter(|(_, traffic)| *traffic != Traffic::default()).collect();
        topics.shrink_to_fit();
        Reading {
            at: self.clock.monotonic(),
            at_ms: self.clock.now_ms(),
            all: Traffic::of(&partitions.counts_of_all()),
            topics,
            produce_times: requests.produce_times(),
            fetch_times: requests.consumer_fetch_times(),
        }
    }
}

impl Reading {
    fn of_topic(&self, id: Uuid) -> Traffic {
        let index = self.topics.binary_search_by_key(&id, |(id, _)| *id);
        index.map_or(Traffic::default(), |index| self.topics[index].1)
    }

    /// The rates of each topic between the earlier reading and this one.
    fn interval_since(&self, earlier: &Reading, stays_idle: bool) -> Interval {
        let window = self.at.saturating_sub(earlier.at).max(MIN_WINDOW);
        let topics = self.topics.iter().filter(|_| !stays_idle).map(|(id, traffic)| {
            (*id, traffic.per_second_since(earlier.of_topic(*id), window).map(|rate| rate as f32))
        });
        let topics = topics.filter(|(_, rates)| *rates != Values::default()).collect();
        Interval { start_ms: earlier.at_ms, end_ms: self.at_ms, seconds: window.as_secs_f32(), topics, stays_idle }
    }

    /// The rates and the latencies of the whole broker between the earlier reading and this one.
    fn sample_since(&self, earlier: &Reading, partitions: &Partitions) -> Sample {
        let [bytes_in_per_sec, bytes_out_per_sec, records_in_per_sec] =
            self.all.per_second_since(earlier.all, self.at.saturating_sub(earlier.at));
        // The median and the 99th percentile, or -1 for both if there was no request.
        let quantiles = |times: Summary| {
            if times.count() == 0 { [-1; 2] } else { [0.5, 0.99].map(|quantile| times.quantile(quantile) as i64) }
        };
        let [produce_p50_micros, produce_p99_micros] = quantiles(self.produce_times.since(&earlier.produce_times));
        let [fetch_p50_micros, fetch_p99_micros] = quantiles(self.fetch_times.since(&earlier.fetch_times));
        Sample {
            at_ms: self.at_ms,
            bytes_in_per_sec,
            bytes_out_per_sec,
            records_in_per_sec,
            produce_p50_micros,
            produce_p99_micros,
            fetch_p50_micros,
            fetch_p99_micros,
            log_bytes: partitions.all().iter().map(|partition| partition.size_on_disk() as i64).sum(),
            ..Sample::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use wire::Api;

    use super::*;
    use replica_manager::metrics::Answered;

    const INTERVAL: Duration = Duration::from_millis(SAMPLE_INTERVAL_MS as u64);

    #[test]
    fn a_sample_covers_only_its_interval_and_one_hour_is_kept() {
        let (clock, partitions, requests) = (Clock::manual(0), Partitions::default(), Requests::default());
        let rates = Rates::new(clock.clone());
        let next = || {
            clock.advance(INTERVAL);
            rates.sample_if_due(&partitions, &requests);
            rates.sample_if_due(&partitions, &requests);
            rates.history(&partitions, &requests)
        };
        partitions.elsewhere().bytes_in.add(500);
        let took = Duration::from_micros(3);
        let answered = Answered { version: 9, bytes: 1, took, worked: None, pause: Duration::ZERO };
        requests.answered_to(false, Api::Produce, &answered);
        next();
        let rows: Vec<_> = next().iter().map(|it| (it.at_ms, it.bytes_in_per_sec, it.produce_p99_micros)).collect();
        assert_eq!(rows, [(10_000, 50.0, 3), (20_000, 0.0, -1)]);
        (2..MAX_SAMPLES).for_each(|_| drop(next()));
        let history = next();
        assert_eq!((history.len(), history[0].at_ms), (MAX_SAMPLES, 20_000));
        assert_eq!(rates.earlier_history()[0].bytes_in_per_sec, 50.0);
        for _ in 0..MAX_SAMPLES + 4 * MAX_MEANS {
            clock.advance(10 * INTERVAL);
            rates.sample_if_due(&partitions, &requests);
        }
        assert_eq!(rates.earlier_history().len(), MAX_MEANS);
    }

    #[test]
    fn a_topics_rate_falls_to_zero_after_two_intervals() {
        let (clock, partitions, requests) = (Clock::manual(0), Partitions::default(), Requests::default());
        let (rates, id) = (Rates::new(clock.clone()), Uuid::from_random([7; 16]));
        partitions.enter(&"orders".into(), id, Vec::new());
        let topic = partitions.topic_by_id(id).unwrap();
        topic.counts().messages_in.add(30);
        let next = || {
            clock.advance(INTERVAL);
            rates.sample_if_due(&partitions, &requests);
            rates.of_topic(id, topic.counts())
        };
        assert_eq!([next(), next()], [[0.0, 0.0, 3.0], [0.0; 3]]);
    }
}
