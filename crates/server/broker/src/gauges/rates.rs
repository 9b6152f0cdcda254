//! `Rates`: per-second rates of counters, for dashboards that query Kafka's rates instead of computing them in
//! Prometheus.

use std::collections::HashMap;
use std::time::Duration;

use observe::{Page, Recent};
use parking_lot::Mutex;

/// The earlier values of each counter, from previous scrapes.
#[derive(Debug, Default)]
pub(super) struct Rates(Mutex<HashMap<String, Recent>>);

impl Rates {
    /// Prints the recent per-second rate of a counter.
    pub(super) fn print(&self, name: &str, labels: &[(&str, &str)], now: Duration, count: u64, page: &mut Page) {
        // Each series has its own earlier values, so the key includes the values of the labels.
        let key = labels.iter().fold(name.to_owned(), |key, &(_, value)| key + "," + value);
        let mut counts = self.0.lock();
        let rate = counts.entry(key).or_default().ratio(now, count as f64, now.as_secs_f64());
        page.gauge(name, labels, rate);
    }
}
