//! `Rates`: how fast counts grow, for dashboards that ask for Kafka's rates and not for those that Prometheus works out.

use std::collections::HashMap;
use std::time::Duration;

use observe::{Page, Recent};
use parking_lot::Mutex;

/// What counts were when they were printed before.
#[derive(Debug, Default)]
pub(super) struct Rates(Mutex<HashMap<String, Recent>>);

impl Rates {
    /// Prints by how much a count has grown a second lately.
    pub(super) fn print(&self, name: &str, labels: &[(&str, &str)], now: Duration, count: u64, page: &mut Page) {
        let key = labels.iter().fold(name.to_owned(), |key, &(_, value)| key + "," + value);
        let mut counts = self.0.lock();
        let rate = counts.entry(key).or_default().ratio(now, count as f64, now.as_secs_f64());
        page.gauge(name, labels, rate);
    }
}
