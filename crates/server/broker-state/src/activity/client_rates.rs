//! Which client writes and reads which topic, and at what rate.
//!
//! A connection adds to its own [`Meter`], and joins the broker's list with its first records of each sample interval.
//! So a sample visits no idle connection, and misses none that has closed since.
//!
//! A *sample* turns the counts of one interval into rates. A *pair* is a client with one topic that it uses.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use activity_reports::Values;
use parking_lot::Mutex;
use types::{Str, TimestampMs, Uuid};

/// The connections in one interval, and the topics of each. Further ones are not counted.
const MAX_METERS: usize = 50_000;
const MAX_TOPICS_PER_METER: usize = 1_000;
/// The topics of all meters in one interval.
const MAX_COUNTS: usize = 100_000;
/// Pairs of a client and a topic.
const MAX_PAIRS: usize = 30_000;
/// A pair stays listed for this long after its last records.
const IDLE_MS: TimestampMs = 3_600_000;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Identity {
    pub client_id: Str,
    pub principal: Str,
    pub host: Str,
}

/// What a connection has done in one topic.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counts {
    pub produced_bytes: u64,
    pub fetched_bytes: u64,
    pub produced_records: u64,
    /// Also true for a fetch that found no records.
    pub has_fetched: bool,
    /// When the last request arrived, on the monotonic clock.
    pub last_at: Duration,
}

impl Counts {
    #[inline]
    fn add(&mut self, other: Counts) {
        self.produced_bytes += other.produced_bytes;
        self.fetched_bytes += other.fetched_bytes;
        self.produced_records += other.produced_records;
        self.has_fetched |= other.has_fetched;
        self.last_at = other.last_at;
    }
}

/// One connection's counts since the last sample, in the order of topic ids.
#[derive(Debug)]
pub struct Meter {
    identity: Identity,
    topics: Mutex<Vec<(Uuid, Counts)>>,
    /// The sum of the interval's number and the topics' fingerprint at the connection's last fetch.
    last_fetch: AtomicU64,
}

impl Meter {
    pub fn new(identity: Identity) -> Arc<Meter> {
        Arc::new(Meter { identity, topics: Mutex::default(), last_fetch: AtomicU64::new(0) })
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Pair {
    /// The produced bytes, the fetched bytes and the produced records per second.
    pub rates: Values,
    pub produced_at_ms: Option<TimestampMs>,
    pub has_fetched: bool,
    used_at_ms: TimestampMs,
}

impl Pair {
    /// Adds one connection's counts, spread over `seconds`, to the rates.
    fn add(&mut self, counts: Counts, seconds: f32, now_ms: TimestampMs) {
        let values = [counts.produced_bytes, counts.fetched_bytes, counts.produced_records];
        for (rate, count) in self.rates.iter_mut().zip(values) {
            *rate += count as f32 / seconds;
        }
        self.used_at_ms = now_ms;
        self.produced_at_ms = if counts.produced_bytes > 0 { Some(now_ms) } else { self.produced_at_ms };
        self.has_fetched |= counts.has_fetched;
    }
}

#[derive(Debug, Default)]
struct Used {
    meters: Vec<Arc<Meter>>,
    /// The number of topics in all these meters.
    counts: usize,
    /// How many of the meters [`ClientRates::for_each_new`] has visited.
    visited: usize,
}

/// The last sample.
#[derive(Debug, Default)]
struct Sample {
    pairs: BTreeMap<(Identity, Uuid), Pair>,
    seconds: f32,
    end_ms: TimestampMs,
}

#[derive(Debug)]
pub struct ClientRates {
    used: Mutex<Used>,
    sample: Mutex<Sample>,
    /// The number of the present interval, from 1.
    interval: AtomicU64,
    /// The topics that were used beyond a limit, and whether by a fetch.
    uncounted: Mutex<BTreeSet<(Uuid, bool)>>,
}

impl ClientRates {
    pub(super) fn new(now_ms: TimestampMs) -> ClientRates {
        let sample = Mutex::new(Sample { end_ms: now_ms, ..Sample::default() });
        ClientRates { used: Mutex::default(), sample, interval: AtomicU64::new(1), uncounted: Mutex::default() }
    }

    /// Adds the counts of one request to its connection's meter.
    #[inline]
    pub fn add(&self, meter: &Arc<Meter>, topic: Uuid, counts: Counts) {
        let mut topics = meter.topics.lock();
        match topics.binary_search_by_key(&topic, |(id, _)| *id) {
            Ok(index) => topics[index].1.add(counts),
            Err(index) => {
                if self.admit(meter, topics.len(), topic, counts.has_fetched) {
                    topics.insert(index, (topic, counts));
                }
            }
        }
    }

    /// Whether a meter with this number of topics may add one. If not, only the topic's use is noted.
    #[cold]
    #[inline(never)]
    fn admit(&self, meter: &Arc<Meter>, topics: usize, topic: Uuid, is_fetch: bool) -> bool {
        let mut used = self.used.lock();
        if topics >= MAX_TOPICS_PER_METER || used.meters.len() >= MAX_METERS || used.counts >= MAX_COUNTS {
            self.uncounted.lock().insert((topic, is_fetch));
            return false;
        }
        used.counts += 1;
        // A meter joins the list with its first topic of the interval.
        if topics == 0 {
            used.meters.push(meter.clone());
        }
        true
    }

    /// Takes the topics that were used beyond a limit, each with true for a fetch and false for a Produce request.
    pub(super) fn take_uncounted(&self) -> BTreeSet<(Uuid, bool)> {
        std::mem::take(&mut *self.uncounted.lock())
    }

    /// True unless the connection's last fetch was in this interval, and its topics had the same fingerprint.
    /// A fetch without records needs to be counted only then. `fingerprint` identifies the set of fetched topics.
    #[inline]
    pub fn is_first_fetch(&self, meter: &Meter, fingerprint: u64) -> bool {
        // The sum changes with the interval and with the set of topics, so one atomic value covers both.
        let fetch = self.interval.load(Ordering::Relaxed).wrapping_add(fingerprint);
        let is_first = meter.last_fetch.load(Ordering::Relaxed) != fetch;
        meter.last_fetch.store(fetch, Ordering::Relaxed);
        is_first
    }

    /// Ends an interval that has lasted `seconds`, and turns its counts into rates. It also passes the counts of each
    /// connection and topic to `visit`, even those for which the sample has no space.
    pub(super) fn sample(&self, seconds: f32, now_ms: TimestampMs, visit: &mut dyn FnMut(&Identity, Uuid, Counts)) {
        let used = std::mem::take(&mut *self.used.lock());
        // In the new interval, `is_first_fetch` is true again for each connection.
        self.interval.fetch_add(1, Ordering::Relaxed);
        let mut sample = self.sample.lock();
        sample.seconds = seconds;
        sample.end_ms = now_ms;

        // A pair without traffic in the previous sample stays for `IDLE_MS`, but is dropped early if the new pairs
        // might not fit otherwise. `used.counts` is an upper bound on their number.
        let pairs = &mut sample.pairs;
        let is_crowded = pairs.len() + used.counts > MAX_PAIRS;
        pairs.retain(|_, pair| {
            // Taking the rates also resets them for the new interval.
            let was_active = std::mem::take(&mut pair.rates) != Values::default();
            was_active || (!is_crowded && now_ms - pair.used_at_ms < IDLE_MS)
        });

        for meter in used.meters {
            let topics = std::mem::take(&mut *meter.topics.lock());
            for (topic, counts) in topics {
                visit(&meter.identity, topic, counts);
                // Readers that find no records must not displace active clients either, so they get a new pair only
                // while the sample is less than half full.
                let limit = if counts.produced_bytes + counts.fetched_bytes > 0 { MAX_PAIRS } else { MAX_PAIRS / 2 };
                let key = (meter.identity.clone(), topic);
                if pairs.len() < limit || pairs.contains_key(&key) {
                    pairs.entry(key).or_default().add(counts, seconds, now_ms);
                }
            }
        }
    }

    /// Visits the counts since the last sample.
    pub(super) fn for_each_unsampled(&self, visit: &mut dyn FnMut(&Identity, Uuid, Counts)) {
        // A connection takes the list's lock while it holds its meter's, so locking a meter under the list's lock could
        // deadlock.
        let meters = self.used.lock().meters.clone();
        visit_all(&meters, visit);
    }

    /// The same for the connections that have joined the list since the last call. Returns whether there were any.
    pub(super) fn for_each_new(&self, visit: &mut dyn FnMut(&Identity, Uuid, Counts)) -> bool {
        let mut used = self.used.lock();
        let meters = used.meters[used.visited..].to_vec();
        used.visited = used.meters.len();
        drop(used);

        visit_all(&meters, visit);
        !meters.is_empty()
    }

    /// Visits the pairs of the last sample. Returns whether their number has reached `MAX_PAIRS`.
    pub fn for_each(&self, mut visit: impl FnMut(&Identity, Uuid, &Pair)) -> bool {
        let pairs = &self.sample.lock().pairs;
        for ((identity, topic), pair) in pairs.iter() {
            visit(identity, *topic, pair);
        }
        pairs.len() >= MAX_PAIRS
    }

    /// The same for the time from the last sample's start until now. A pair can be visited several times, with parts of
    /// its rates.
    /// Returns whether the last sample has reached `MAX_PAIRS`.
    pub fn for_each_current(&self, now_ms: TimestampMs, visit: &mut dyn FnMut(&Identity, Uuid, &Pair)) -> bool {
        let sample = self.sample.lock();
        let seconds = (sample.seconds + (now_ms - sample.end_ms) as f32 / 1_000.0).max(1.0);

        for ((identity, topic), pair) in &sample.pairs {
            // The sampled bytes are spread over the longer time, so that both parts add up to one rate.
            visit(identity, *topic, &Pair { rates: pair.rates.map(|rate| rate * sample.seconds / seconds), ..*pair });
        }
        self.for_each_unsampled(&mut |identity, topic, counts| {
            let mut pair = Pair::default();
            pair.add(counts, seconds, now_ms);
            visit(identity, topic, &pair);
        });
        sample.pairs.len() >= MAX_PAIRS
    }
}

fn visit_all(meters: &[Arc<Meter>], visit: &mut dyn FnMut(&Identity, Uuid, Counts)) {
    for meter in meters {
        let topics = meter.topics.lock().clone();
        for (topic, counts) in topics {
            visit(&meter.identity, topic, counts);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn closed_connections_are_counted_and_idle_pairs_expire() {
        let (rates, topic) = (ClientRates::new(0), Uuid::from_random([7; 16]));
        let meter = |id: String| Meter::new(Identity { client_id: id.into(), principal: "".into(), host: "".into() });
        let sample = |now_ms| {
            rates.sample(10.0, now_ms, &mut |_, _, _| {});
            let mut all = Vec::new();
            rates.for_each(|_, _, pair| all.push(pair.rates));
            all
        };
        let counts = Counts { produced_bytes: 100, produced_records: 5, ..Counts::default() };
        for connection in [meter("shop".into()), meter("shop".into())] {
            rates.add(&connection, topic, counts);
            rates.add(&connection, topic, counts);
        }
        assert_eq!([sample(0), sample(1), sample(IDLE_MS)], [vec![[40.0, 0.0, 2.0]], vec![[0.0; 3]], vec![]]);
        (0..=MAX_PAIRS).for_each(|number| rates.add(&meter(number.to_string()), topic, counts));
        assert_eq!(sample(0).len(), MAX_PAIRS);
    }

    #[test]
    fn a_request_beyond_the_limits_still_counts_as_a_use() {
        let rates = ClientRates::new(0);
        let meter = Meter::new(Identity { client_id: "".into(), principal: "".into(), host: "".into() });
        let topic = |number: usize| Uuid::from_random((number as u128).to_be_bytes());
        for number in 0..=MAX_TOPICS_PER_METER {
            rates.add(&meter, topic(number), Counts::default());
        }
        assert_eq!(rates.take_uncounted(), [(topic(MAX_TOPICS_PER_METER), false)].into());
    }
}
