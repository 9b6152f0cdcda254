//! Gives the uses their time and random choices, and collects their records.

use runtime::Random;

use super::uses::USES;

/// A record whose value is text. For a topic with a schema, that is the JSON to encode.
pub(super) struct Record {
    pub(super) topic: &'static str,
    pub(super) key: String,
    pub(super) value: String,
}

/// The source of the demo's records. A tick is one step of 200 ms, in which each use (an example scenario) sends some.
pub(super) struct Generator {
    /// The number of earlier ticks.
    pub(super) ticks: u64,
    /// The time of this tick, in milliseconds since 1970.
    pub(super) now_ms: i64,
    random: Random,
    records: Vec<Record>,
}

impl Generator {
    pub(super) fn new(random: Random) -> Generator {
        Generator { ticks: 0, now_ms: 0, random, records: Vec::new() }
    }

    /// The records of all uses for the next tick.
    pub(super) fn tick(&mut self, now_ms: i64) -> Vec<Record> {
        self.now_ms = now_ms;
        for case in &USES {
            (case.generate)(self);
        }
        self.ticks += 1;
        std::mem::take(&mut self.records)
    }

    /// True in the first tick, and then in every `ticks`-th.
    pub(super) fn every(&self, ticks: u64) -> bool {
        self.ticks.is_multiple_of(ticks)
    }

    /// A number in `0..limit`.
    pub(super) fn below(&self, limit: u64) -> u64 {
        self.random.next_u64() % limit
    }

    pub(super) fn pick<T: Copy>(&self, choices: &[T]) -> T {
        choices[self.below(choices.len() as u64) as usize]
    }

    pub(super) fn send(&mut self, topic: &'static str, key: &str, value: String) {
        self.records.push(Record { topic, key: key.to_owned(), value });
    }
}
