//! What a broker remembers for DescribeActivity: its recent rates, its clients and its recent denials.
//!
//! Everything is in memory, has a limit, and starts empty after a restart. Nothing here runs for each Produce or Fetch
//! request: rates are differences of the metrics' counters. Elections are in `kraft/history.rs`, and rebalances in
//! `coordinator/rebalances.rs`.

mod census;
mod clients;
mod denials;
mod rates;

pub(crate) use census::{LastCensus, is_under_replicated};
pub(crate) use clients::{ClientUsage, Clients, Connected, Registration};
pub(crate) use denials::Denials;
pub(crate) use rates::{Rates, SAMPLE_INTERVAL_MS};

use std::sync::Arc;

pub(crate) use observe::escape::shortened;
use runtime::Clock;
use types::TimestampMs;

/// The recent activity of a node.
#[derive(Debug)]
pub(crate) struct RecentActivity {
    pub(crate) started_ms: TimestampMs,
    pub(crate) rates: Rates,
    pub(crate) clients: Arc<Clients>,
    pub(crate) denials: Denials,
    pub(crate) census: LastCensus,
}

impl RecentActivity {
    pub(crate) fn new(clock: &Clock) -> RecentActivity {
        let (clients, denials, census) = Default::default();
        RecentActivity { started_ms: clock.now_ms(), rates: Rates::new(clock.clone()), clients, denials, census }
    }
}
