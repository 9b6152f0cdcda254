//! The settings of a streams group, with Kafka's defaults.

/// The settings of one streams group: its own, or else the broker's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StreamsOptions {
    /// `streams.session.timeout.ms`: a member without a heartbeat for this long is removed.
    pub session_timeout_ms: i32,
    /// `streams.heartbeat.interval.ms`: the heartbeat interval of a stable group.
    pub heartbeat_interval_ms: i32,
    /// `streams.assignment.interval.ms`: the minimum time between two target assignments.
    pub assignment_interval_ms: i32,
    /// `streams.initial.rebalance.delay.ms`: how long a group that was empty waits for more members.
    pub initial_rebalance_delay_ms: i32,
    /// `streams.num.standby.replicas`: standbys for each stateful task.
    pub standby_replicas: usize,
    /// `group.streams.max.size`: the maximum number of members.
    pub max_group_size: usize,
}

impl Default for StreamsOptions {
    fn default() -> Self {
        StreamsOptions {
            session_timeout_ms: 45_000,
            heartbeat_interval_ms: 5_000,
            assignment_interval_ms: 1_000,
            initial_rebalance_delay_ms: 3_000,
            standby_replicas: 0,
            max_group_size: i32::MAX as usize,
        }
    }
}
