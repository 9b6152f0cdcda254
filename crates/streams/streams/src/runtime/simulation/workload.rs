//! The simulated application, its input, and the comparison of its results with those of the test driver.
//!
//! The results do not depend on how the partitions interleave or on when tasks commit:
//!
//! | Topic | What must equal the driver's results |
//! |---|---|
//! | `updates` | all values of each key, in order |
//! | `tables` | the last value of each key, since caches and repartitioning decide the others |
//! | `ticks` | nothing; each task's wall-clock timer must count 1, 2, 3 and so on |

use std::collections::BTreeMap;
use std::time::Duration;

use vltava_client::{ConsumerRecord, IsolationLevel, ProducerRecord};

use super::cluster::Cluster;
use super::process::Dice;
use super::producer::stored;
use crate::codec::{I64, Str};
use crate::task::Route;
use crate::testing::{TestDriver, TestOptions, TestTopic};
use crate::{
    BoxError, JoinWindows, KeyValueStore, Materialized, Processor, ProcessorContext, Schedule, StreamJoin, Table,
    Timer, Topology, Windowed, Windows,
};

pub const INPUT: &str = "events";
pub const OUTPUTS: [&str; 3] = ["updates", "tables", "ticks"];
pub const PARTITIONS: i32 = 3;

/// The values of each key of a topic, in order.
pub type Results = BTreeMap<String, Vec<String>>;

struct Ticker(KeyValueStore<String, i64>);

impl Processor<String, String> for Ticker {
    type Key = String;
    type Value = String;

    fn init(&mut self, cx: &mut ProcessorContext<'_, String, String>) -> Result<(), BoxError> {
        let timer = cx.schedule(Schedule::wall_clock(Duration::from_millis(400)));
        self.punctuate(cx, timer)
    }

    fn process(
        &mut self,
        _: &mut ProcessorContext<'_, String, String>,
        _: &String,
        _: &String,
    ) -> Result<(), BoxError> {
        Ok(())
    }

    fn punctuate(&mut self, cx: &mut ProcessorContext<'_, String, String>, _: Timer) -> Result<(), BoxError> {
        let key = cx.partition().to_string();
        let count = self.0.get(cx, &key)?.unwrap_or(0) + 1;
        self.0.put(cx, &key, &count)?;
        cx.forward(&key, &count.to_string());
        Ok(())
    }
}

pub fn topology() -> Topology {
    let topology = Topology::new("app");
    let ms = Duration::from_millis;
    let events = topology.stream::<String, String>(INPUT, Str, Str);
    let write_windows = |name: &'static str, counts: Table<Windowed<String>, i64>| {
        let text = counts
            .updates()
            .map(move |window, count| (format!("{name} {}", window.key), format!("{}:{count}", window.start)));
        text.to("updates", Str, Str);
    };
    let write_counts = |name: &'static str, topic: &str, counts: &Table<String, i64>| {
        counts.updates().map(move |key, count| (format!("{name} {key}"), count.to_string())).to(topic, Str, Str);
    };

    let words = events.group_by(Str, Str, |_, word| word.clone()).count(Materialized::new("words").emit_every_update());
    write_counts("word", "updates", &words);
    let totals = events.group_by_key(Str, Str).count(Materialized::new("totals").in_memory());
    write_counts("total", "tables", &totals);
    let sums = totals.group_by(Str, I64, |user, total| (user[user.len() - 1..].to_owned(), *total));
    write_counts("sum", "tables", &sums.reduce("sums", |sum, total| *sum += total, |sum, total| *sum -= total));

    let windowed = events.group_by_key(Str, Str).windowed_by(Windows::tumbling(ms(100)).grace(ms(20)).emit_on_close());
    windowed.late_records().map(|user, word| (format!("late {user}"), word.clone())).to("updates", Str, Str);
    write_windows("window", windowed.count("windows"));
    let sessions = events.group_by_key(Str, Str).windowed_by(Windows::session(ms(40)).grace(ms(50))).count("sessions");
    write_windows("session", sessions.suppress_until_window_closes("open-sessions"));

    let (left, right) = events.branch(|_, word| word.as_str() < "w4");
    let options = StreamJoin::new("pairs", JoinWindows::within(ms(60)).grace(ms(30)), Str, Str, Str);
    let pairs = left.outer_join(&right, options, |left, right| format!("{left:?}+{right:?}"));
    pairs.map(|user, pair| (format!("pair {user}"), pair.clone())).to("updates", Str, Str);

    let ticks = topology.key_value_store("tick-counts", Str, I64);
    events.process(&[&ticks.clone()], move || Ticker(ticks.clone())).to("ticks", Str, Str);
    topology
}

/// Events with a user as key and a word as value. Their timestamps are out of order, and some are late.
pub fn input(dice: &Dice, count: usize) -> Vec<ConsumerRecord> {
    let event = |index: usize| {
        let user = format!("u{}{}", dice.below(4), dice.below(3));
        let word = format!("w{}", dice.below(8));
        let delay = dice.below(if dice.below(6) == 0 { 300 } else { 20 });
        let mut record =
            ProducerRecord::to(INPUT).key(&user).value(&word).timestamp_ms((1000 + index * 5 - delay) as i64);
        record.partition = Route::of_key(record.key).partition(PARTITIONS);
        stored(&record)
    };
    (0..count).map(event).collect()
}

fn text(bytes: Option<&[u8]>) -> String {
    String::from_utf8_lossy(bytes.unwrap_or_default()).into_owned()
}

/// The results of an undisturbed run in `updates` and `tables`.
pub fn expected(topology: &Topology, input: &[ConsumerRecord]) -> [Results; 2] {
    let mut driver = TestDriver::with_options(topology, TestOptions::default().partitions(PARTITIONS as u16)).unwrap();
    let events = TestTopic::new(INPUT, Str, Str);
    for record in input {
        let user = text(record.key.as_deref());
        let word = text(record.value.as_deref());
        driver.send(&events, user, word, record.timestamp_ms).unwrap();
    }
    ["updates", "tables"].map(|topic| {
        let mut results = Results::new();
        for (key, value, _) in driver.read(&TestTopic::new(topic, Str, Str)).unwrap() {
            results.entry(key).or_default().push(value);
        }
        results
    })
}

/// The committed records of a topic.
pub fn results(cluster: &Cluster, topic: &str) -> Results {
    let mut results = Results::new();
    for partition in cluster.logs.keys().filter(|partition| *partition.topic == *topic) {
        for record in cluster.read(partition, 0, i64::MAX, IsolationLevel::ReadCommitted).0 {
            results.entry(text(record.key.as_deref())).or_default().push(text(record.value.as_deref()));
        }
    }
    results
}

pub fn check_exactly_once(cluster: &Cluster, [updates, tables]: &[Results; 2]) {
    let found = results(cluster, "updates");
    for key in updates.keys().chain(found.keys()) {
        assert_eq!(found.get(key), updates.get(key), "the updates of {key}");
    }
    let found = results(cluster, "tables");
    for key in tables.keys().chain(found.keys()) {
        assert_eq!(
            found.get(key).map(|values| values.last()),
            tables.get(key).map(|table| table.last()),
            "the last value of {key}"
        );
    }
    let found = results(cluster, "ticks");
    assert_eq!(found.len(), PARTITIONS as usize);
    for (task, ticks) in found {
        assert_eq!(
            ticks,
            Vec::from_iter((1..=ticks.len()).map(|number| number.to_string())),
            "the ticks of task {task}"
        );
    }
}

/// A count may be too high, but not too low.
pub fn check_at_least_once(cluster: &Cluster, expected: &[Results; 2]) {
    let last = |values: &Vec<String>| values.last().unwrap().parse::<i64>().unwrap();
    for (expected, (topic, prefix)) in expected.iter().zip([("updates", "word"), ("tables", "total")]) {
        let found = results(cluster, topic);
        for (key, values) in expected.iter().filter(|(key, _)| key.starts_with(prefix)) {
            assert!(found.get(key).map(last) >= Some(last(values)), "{key} has {:?} of {values:?}", found.get(key));
        }
    }
}
