//! Generates the input of a demo. Every run makes the same choices.

use std::cell::Cell;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use serde::Serialize;

/// The time between two calls of a demo's `generate`.
pub const TICK: Duration = Duration::from_millis(100);

/// A topic, a key and a value.
pub type Record = (&'static str, String, String);

/// Gives a demo random choices, and collects its records.
pub struct Generator {
    /// The number of earlier ticks.
    pub ticks: u64,
    /// The time of this tick, in milliseconds since 1970.
    pub now: i64,
    generate: fn(&mut Generator),
    /// The number of earlier choices. Its hash makes the next one.
    choices: Cell<u64>,
    records: Vec<Record>,
}

impl Generator {
    pub fn new(generate: fn(&mut Generator)) -> Generator {
        Generator { ticks: 0, now: 0, generate, choices: Cell::new(0), records: Vec::new() }
    }

    /// Returns the records of the next tick.
    pub fn tick(&mut self, now: i64) -> Vec<Record> {
        self.now = now;
        (self.generate)(self);
        self.ticks += 1;
        std::mem::take(&mut self.records)
    }

    /// Returns a number in `0..limit`.
    pub fn below(&self, limit: u32) -> u32 {
        let mut hasher = DefaultHasher::new();
        self.choices.replace(self.choices.get() + 1).hash(&mut hasher);
        (hasher.finish() % u64::from(limit)) as u32
    }

    pub fn pick<T: Copy>(&self, choices: &[T]) -> T {
        choices[self.below(choices.len() as u32) as usize]
    }

    pub fn send_text(&mut self, topic: &'static str, key: &str, value: String) {
        self.records.push((topic, key.to_owned(), value));
    }

    pub fn send_json(&mut self, topic: &'static str, key: &str, value: &impl Serialize) {
        self.send_text(topic, key, serde_json::to_string(value).expect("the demos' types convert to JSON"));
    }
}
