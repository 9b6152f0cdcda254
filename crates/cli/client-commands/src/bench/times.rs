//! `Times`: a histogram of durations, for percentiles.

use std::time::Duration;

use hdrhistogram::Histogram;
use serde_json::{Value, json};
use terminal::exit::Failure;

/// Longer durations are recorded as this value.
const LONGEST_US: u64 = 3_600_000_000;
/// The reported quantiles, with their names.
const PARTS: [(&str, f64); 4] = [("p50", 0.5), ("p95", 0.95), ("p99", 0.99), ("p99.9", 0.999)];

/// Many durations in little memory, exact to a thousandth.
#[derive(Clone, Debug)]
pub(super) struct Times(Histogram<u64>);

impl Times {
    pub(super) fn new() -> Result<Times, Failure> {
        // The values are microseconds, with three significant digits.
        Ok(Times(Histogram::new_with_bounds(1, LONGEST_US, 3)?))
    }

    pub(super) fn add(&mut self, time: Duration) {
        self.0.saturating_record(u64::try_from(time.as_micros()).unwrap_or(LONGEST_US));
    }

    pub(super) fn merge(&mut self, other: &Times) -> Result<(), Failure> {
        Ok(self.0.add(&other.0)?)
    }

    pub(super) fn text(&self) -> String {
        let parts = PARTS.map(|(name, part)| format!("{name} {:.3} ms", self.ms(part)));
        format!("{}, max {:.3} ms", parts.join(", "), self.ms(1.0))
    }

    pub(super) fn document(&self) -> Value {
        let mut document = json!({ "longest": self.ms(1.0) });
        for (name, part) in PARTS.iter() {
            document[*name] = json!(self.ms(*part));
        }
        document
    }

    /// The duration at this quantile, in milliseconds.
    fn ms(&self, part: f64) -> f64 {
        self.0.value_at_quantile(part) as f64 / 1_000.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_differ_from_the_maximum() {
        let mut times = Times::new().expect("bounds");
        (0..999).for_each(|_| times.add(Duration::from_millis(2)));
        times.add(Duration::from_secs(1));
        assert!(times.text().starts_with("p50 2.0"), "{}", times.text());
        assert!(times.document()["longest"].as_f64().is_some_and(|ms| ms >= 1_000.0));
    }
}
