//! `Replication`: the counters of replica fetches and ISR changes.

use observe::Counter;

use super::Delayed;

/// The counters of replica fetches and ISR changes.
#[derive(Debug, Default)]
pub struct Replication {
    /// Record bytes that this broker fetched from leaders.
    pub bytes_in: Counter,
    /// Record bytes that this broker sent to followers.
    pub bytes_out: Counter,
    /// The parts of both for replicas that a reassignment adds.
    pub reassignment_bytes_in: Counter,
    pub reassignment_bytes_out: Counter,
    /// Fetch responses that this broker received from leaders.
    pub fetches: Counter,
    /// Fetches of followers that wait for records.
    pub parked_fetches: Delayed,
    pub isr_shrinks: Counter,
    pub isr_expands: Counter,
    pub failed_isr_updates: Counter,
}
