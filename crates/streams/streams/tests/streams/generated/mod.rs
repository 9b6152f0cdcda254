//! Compares the operators with plain in-memory models. A seed chooses the records, the codec, the cache, the number of
//! partitions, and the commits and restarts. `VLTAVA_SEED` repeats one seed.

mod joins;
mod time;
mod values;

use std::collections::BTreeMap;
use std::ops::Range;

use runtime::Random;
use values::{Format, KEYS, Key, Value, id, key};
use vltava_streams::Topology;
use vltava_streams::codec::{Codec, Field, Json, Opt};
use vltava_streams::testing::{TestDriver, TestOptions, TestTopic};

const RECORDS: usize = 60;

/// The last value of each key.
type Rows = BTreeMap<u64, Value>;

struct Run {
    random: Random,
    format: Format,
}

impl Run {
    fn below(&self, limit: u64) -> u64 {
        self.random.next_u64() % limit
    }

    fn value(&self) -> Value {
        let mut values = std::iter::repeat_with(|| Value::generate(&self.random, 2));
        values.find(|value| self.format != Format::Json || value.fits_json()).unwrap()
    }

    /// A value or a tombstone.
    fn row(&self) -> Option<Value> {
        (self.below(4) > 0).then(|| self.value())
    }

    /// Keys, values and timestamps that sometimes jump ahead, and that are less than `disorder` out of order.
    fn records(&self, disorder: u64) -> Vec<(u64, Value, i64)> {
        let mut time = 1000;
        let record = |_| {
            time += self.below(if self.below(12) == 0 { 200 } else { 6 });
            let delay = self.below(if self.below(3) == 0 { disorder } else { 1 });
            (self.below(KEYS), self.value(), (time - delay) as i64)
        };
        (0..RECORDS).map(record).collect()
    }

    fn start(&self, topology: &Topology, max_partitions: u64) -> TestDriver {
        let options = TestOptions::default().cache_bytes([0, 2000, 1 << 20][self.below(3) as usize]);
        TestDriver::with_options(topology, options.partitions(1 + self.below(max_partitions) as u16)).unwrap()
    }

    fn topic(&self, name: &str) -> TestTopic<Key, Option<Value>> {
        TestTopic::new(name, Json, Opt(self.format))
    }

    fn send(&self, driver: &mut TestDriver, topic: &str, id: u64, value: Option<&Value>, time: i64) {
        match self.below(20) {
            0 => driver.restart().unwrap(),
            1..4 => driver.commit().unwrap(),
            _ => {}
        }
        driver.send(&self.topic(topic), key(id), value.cloned(), time).unwrap();
    }

    fn read(&self, driver: &mut TestDriver, topic: &str) -> Vec<(u64, Option<String>)> {
        let records = driver.read(&self.topic(topic)).unwrap();
        records.iter().map(|(key, value, _)| (id(key), value.as_ref().map(Value::text))).collect()
    }
}

fn update<K: Ord, V>(rows: &mut BTreeMap<K, V>, key: K, value: Option<V>) {
    match value {
        Some(value) => rows.insert(key, value),
        None => rows.remove(&key),
    };
}

fn pair(left: Option<&Value>, right: Option<&Value>) -> Value {
    Value::List([left, right].map(|side| Value::List(Vec::from_iter(side.cloned()))).into())
}

/// An aggregate that keeps all its values, whatever their order.
fn bag<'a>(values: impl IntoIterator<Item = &'a Value>) -> Value {
    let mut values = Vec::from_iter(values.into_iter().cloned());
    values.sort_by_cached_key(Value::text);
    Value::List(values)
}

fn empty() -> Value {
    bag([])
}

fn add(all: &mut Value, _: &Key, value: &Value) {
    *all = bag(all.items().iter().chain([value]));
}

fn json_reads_back_what_it_accepts(run: &Run) {
    let field = Field::value("topic");
    for value in (0..RECORDS * 5).map(|_| Value::generate(&run.random, 3)) {
        let (mut bytes, mut again) = (Vec::new(), Vec::new());
        assert_eq!(Json.encode(&field, &value, &mut bytes).is_ok(), value.fits_json(), "{value:?}");
        if value.fits_json() {
            let copy: Value = Json.decode(&field, &bytes).unwrap();
            Json.encode(&field, &copy, &mut again).unwrap();
            assert_eq!((copy.text(), again), (value.text(), bytes));
        }
    }
}

#[allow(clippy::disallowed_methods, reason = "the environment selects a seed")]
fn check(seeds: Range<u64>) {
    let models = [
        json_reads_back_what_it_accepts,
        joins::of_tables,
        joins::of_streams,
        joins::with_versions,
        time::windows,
        time::suppression,
        time::expiry,
    ];
    let chosen = std::env::var("VLTAVA_SEED").map(|seed| seed.parse::<u64>().unwrap());
    let seeds = chosen.map_or(seeds, |seed| seed..seed + 1);
    let fails = |model: fn(&Run), seed: u64| {
        let format = [Format::Json, Format::Unstable][seed as usize % 2];
        std::panic::catch_unwind(|| model(&Run { random: Random::seeded(seed), format })).is_err()
    };
    let failed = models.map(|model| seeds.clone().find(|seed| fails(model, *seed)));
    assert!(failed.iter().all(Option::is_none), "the first seed that fails for each model: {failed:?}");
}

#[test]
fn operators_equal_their_models() {
    check(0..6);
}

#[test]
#[ignore = "repeats the test with more seeds"]
fn operators_equal_their_models_under_more_seeds() {
    check(6..300);
}
