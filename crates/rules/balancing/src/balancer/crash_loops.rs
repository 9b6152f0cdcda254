//! Finds the brokers that keep restarting.
//!
//! A broker's *series* of outages ends when it has run for a broker timeout. The series is a *crash loop* if it has
//! three outages, and if the broker has been down or catching up for a broker timeout in all since the second one
//! began. The first outage does not count toward that time, because it may be planned maintenance.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use types::NodeId;

use super::Context;

/// An operator who restarts a broker once while it catches up causes two.
const CRASH_LOOP_OUTAGES: u32 = 3;

#[derive(Clone, Copy, Debug, Default)]
struct Series {
    outages: u32,
    /// The time for which the broker has been down or catching up, without its first outage.
    unavailable: Duration,
    last_down_at: Duration,
    is_down: bool,
    is_loop: bool,
}

#[derive(Clone, Debug, Default)]
pub(super) struct CrashLoops {
    series: BTreeMap<NodeId, Series>,
    /// The time of the previous round.
    observed_at: Duration,
}

impl CrashLoops {
    /// Runs in each round. The brokers in `catching_up` run, and have a replica that has not joined the ISR again.
    pub(super) fn observe(&mut self, context: &Context<'_>, catching_up: &BTreeSet<NodeId>) {
        let elapsed = context.now.saturating_sub(self.observed_at);
        self.observed_at = context.now;

        for &id in context.brokers.keys().filter(|id| !context.is_active(**id)) {
            self.series.entry(id).or_default().last_down_at = context.now;
        }
        self.series
            .retain(|id, series| context.brokers.contains_key(id) && !context.has_timed_out(series.last_down_at));

        for (id, series) in &mut self.series {
            let is_down = !context.is_active(*id);
            if is_down && !series.is_down {
                series.outages = series.outages.saturating_add(1);
            }
            series.is_down = is_down;

            if series.outages > 1 && (is_down || catching_up.contains(id)) {
                series.unavailable += elapsed;
            }
            // A broker that runs may have recovered, so only an outage begins the loop.
            series.is_loop |= is_down
                && series.outages >= CRASH_LOOP_OUTAGES
                && series.unavailable >= context.settings.broker_timeout;
        }
    }

    pub(super) fn contains(&self, id: NodeId) -> bool {
        self.series.get(&id).is_some_and(|series| series.is_loop)
    }
}
