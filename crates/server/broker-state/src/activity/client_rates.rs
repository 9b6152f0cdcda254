//! Which client writes and reads which topic, and at what rate.
//!
//! A connection adds to its own [`Meter`], and joins the broker's list with its first records of each sample interval. So
//! a sample visits no idle connection, and misses none that has closed since.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use traffic::Values;
use types::{Str, TimestampMs, Uuid};

/// The connections in one interval, and the topics of each. Further ones are not counted.
const MAX_METERS: usize = 50_000;
const MAX_TOPICS_PER_METER: usize = 1_000;
/// The topics of all meters in one interval.
const MAX_COUNTS: usize = 100_000;
/// Pairs of a client and a topic.
const MAX_PAIRS: usize = 10_000;
/// A pair stays listed for this long after its last records.
const IDLE_MS: TimestampMs = 3_600_000;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Identity {
    pub client_id: Str,
    pub principal: Str,
    pub host: Str,
}

/// One connection's bytes produced, bytes fetched and records produced since the last sample, in the order of topic ids.
#[derive(Debug)]
pub struct Meter {
    identity: Identity,
    topics: Mutex<Vec<(Uuid, [u64; 3])>>,
}

impl Meter {
    pub fn new(identity: Identity) -> Arc<Meter> {
        Arc::new(Meter { identity, topics: Mutex::default() })
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Pair {
    pub rates: Values,
    pub produced_at_ms: Option<TimestampMs>,
    used_at_ms: TimestampMs,
}

#[derive(Debug, Default)]
struct Used {
    meters: Vec<Arc<Meter>>,
    counts: usize,
}

#[derive(Debug, Default)]
pub struct ClientRates {
    used: Mutex<Used>,
    pairs: Mutex<BTreeMap<(Identity, Uuid), Pair>>,
}

impl ClientRates {
    #[inline]
    pub fn add(&self, meter: &Arc<Meter>, topic: Uuid, counts: [u64; 3]) {
        let mut topics = meter.topics.lock();
        match topics.binary_search_by_key(&topic, |(id, _)| *id) {
            Ok(index) => topics[index].1.iter_mut().zip(counts).for_each(|(sum, count)| *sum += count),
            Err(_) if topics.len() >= MAX_TOPICS_PER_METER => {}
            Err(index) => {
                let mut used = self.used.lock();
                if used.meters.len() < MAX_METERS && used.counts < MAX_COUNTS {
                    used.counts += 1;
                    used.meters.extend(topics.is_empty().then(|| meter.clone()));
                    topics.insert(index, (topic, counts));
                }
            }
        }
    }

    /// Turns the counts of an interval into rates.
    pub(super) fn sample(&self, seconds: f32, now_ms: TimestampMs) {
        let used = std::mem::take(&mut *self.used.lock());
        let mut pairs = self.pairs.lock();
        // Short-lived clients must not keep the active ones out.
        let is_crowded = pairs.len() + used.counts > MAX_PAIRS;
        pairs.retain(|_, pair| {
            let was_active = std::mem::take(&mut pair.rates) != Values::default();
            was_active || (!is_crowded && now_ms - pair.used_at_ms < IDLE_MS)
        });
        for meter in used.meters {
            let topics = std::mem::take(&mut *meter.topics.lock());
            for (topic, counts) in topics {
                let key = (meter.identity.clone(), topic);
                if pairs.len() < MAX_PAIRS || pairs.contains_key(&key) {
                    let pair = pairs.entry(key).or_default();
                    pair.rates.iter_mut().zip(counts).for_each(|(rate, count)| *rate += count as f32 / seconds);
                    pair.used_at_ms = now_ms;
                    pair.produced_at_ms = if counts[0] > 0 { Some(now_ms) } else { pair.produced_at_ms };
                }
            }
        }
    }

    /// Returns whether the list is at its limit.
    pub fn for_each(&self, mut visit: impl FnMut(&Identity, Uuid, &Pair)) -> bool {
        let pairs = self.pairs.lock();
        pairs.iter().for_each(|((identity, topic), pair)| visit(identity, *topic, pair));
        pairs.len() >= MAX_PAIRS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn closed_connections_are_counted_and_idle_pairs_expire() {
        let (rates, topic) = (ClientRates::default(), Uuid::from_random([7; 16]));
        let meter = |id: String| Meter::new(Identity { client_id: id.into(), principal: "".into(), host: "".into() });
        let sample = |now_ms| {
            rates.sample(10.0, now_ms);
            let mut all = Vec::new();
            rates.for_each(|_, _, pair| all.push(pair.rates));
            all
        };
        for connection in [meter("shop".into()), meter("shop".into())] {
            rates.add(&connection, topic, [100, 0, 5]);
            rates.add(&connection, topic, [100, 0, 5]);
        }
        assert_eq!([sample(0), sample(1), sample(IDLE_MS)], [vec![[40.0, 0.0, 2.0]], vec![[0.0; 3]], vec![]]);
        (0..=MAX_PAIRS).for_each(|number| rates.add(&meter(number.to_string()), topic, [1, 0, 1]));
        assert_eq!(sample(0).len(), MAX_PAIRS);
    }
}
