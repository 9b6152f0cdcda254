//! What a broker remembers for DescribeActivity: its rates, the lag of its groups, its clients and its recent denials.
//!
//! Everything is in memory, has a limit, and starts empty after a restart. Rates are differences of the metrics' counters;
//! only `client_rates.rs` runs for each Produce and Fetch request. Elections are in `kraft/history.rs`, and rebalances in
//! `coordinator/rebalances.rs`.

mod backlogs;
mod census;
mod client_rates;
mod clients;
mod denials;
mod lags;
mod rates;

pub use backlogs::{Backlog, Backlogs, Bounds, PartitionId, Unread};
pub use census::{LastCensus, is_under_replicated};
pub use client_rates::{ClientRates, Identity, Meter};
pub use clients::{ClientUsage, Clients, Connected, Registration};
pub use denials::Denials;
pub use lags::{Lags, Progress};
pub use rates::{Rates, SAMPLE_INTERVAL_MS};

use std::collections::BTreeMap;
use std::sync::Arc;

pub use observe::escape::shortened;
use parking_lot::Mutex;
use replicas::metrics::Requests;
use replicas::partition::Partitions;
use runtime::Clock;
use traffic::{History, Key, Values};
use types::{Str, TimestampMs};

/// With the history of the lag, a broker's graphs take at most 32 MiB.
const TOPIC_HISTORY_BYTES: usize = 15 << 20;
const CONNECTOR_HISTORY_BYTES: usize = 1 << 20;

/// The recent activity of a node.
#[derive(Debug)]
pub struct RecentActivity {
    pub started_ms: TimestampMs,
    pub rates: Rates,
    pub client_rates: ClientRates,
    pub topic_history: Mutex<History>,
    pub connector_history: Mutex<History>,
    pub lags: Lags,
    pub clients: Arc<Clients>,
    pub denials: Denials,
    pub census: LastCensus,
}

impl RecentActivity {
    pub fn new(clock: &Clock) -> RecentActivity {
        RecentActivity {
            started_ms: clock.now_ms(),
            rates: Rates::new(clock.clone()),
            client_rates: ClientRates::default(),
            topic_history: Mutex::new(History::of_rates(TOPIC_HISTORY_BYTES)),
            connector_history: Mutex::new(History::of_rates(CONNECTOR_HISTORY_BYTES)),
            lags: Lags::new(),
            clients: Arc::default(),
            denials: Denials::default(),
            census: LastCensus::default(),
        }
    }

    /// Samples all rates if a new interval has begun.
    pub fn sample_if_due(&self, partitions: &Partitions, requests: &Requests) {
        let Some(interval) = self.rates.sample_if_due(partitions, requests) else { return };
        self.client_rates.sample(interval.seconds, interval.end_ms);
        if interval.stays_idle {
            return;
        }
        let topics = interval.topics.into_iter().map(|(id, rates)| ((Str::default(), id), rates));
        self.topic_history.lock().record(interval.start_ms, topics);
        let mut connectors: BTreeMap<Key, Values> = BTreeMap::new();
        self.client_rates.for_each(|client, topic, pair| {
            if let Some(name) = traffic::source_connector(&client.client_id).filter(|_| pair.rates[0] > 0.0) {
                let sums = connectors.entry((name.into(), topic)).or_default();
                sums.iter_mut().zip(pair.rates).for_each(|(sum, rate)| *sum += rate);
            }
        });
        self.connector_history.lock().record(interval.start_ms, connectors);
    }
}
