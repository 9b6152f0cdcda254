//! `Replication`: the counters of replica fetches and ISR changes.

use observe::Counter;

use super::Delayed;

/// The counters of replica fetches and ISR changes.
#[derive(Debug, Default)]
pub(crate) struct Replication {
    /// Record bytes that this broker fetched from leaders.
    pub(crate) bytes_in: Counter,
    /// Record bytes that this broker sent to followers.
    pub(crate) bytes_out: Counter,
    /// The parts of both for replicas that a reassignment adds.
    pub(crate) reassignment_bytes_in: Counter,
    pub(crate) reassignment_bytes_out: Counter,
    /// Fetch responses that this broker received from leaders.
    pub(crate) fetches: Counter,
    /// Fetches of followers that wait for records.
    pub(crate) parked_fetches: Delayed,
    pub(crate) isr_shrinks: Counter,
    pub(crate) isr_expands: Counter,
    pub(crate) failed_isr_updates: Counter,
}
