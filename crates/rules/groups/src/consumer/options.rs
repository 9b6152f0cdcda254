//! `ConsumerOptions`: the settings of groups of the consumer protocol, with Kafka's defaults.

use super::assignors::Assignor;

/// Whether a group may change its protocol while it has members (`group.consumer.migration.policy`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MigrationPolicy {
    /// Never.
    Disabled,
    /// From consumer to classic.
    Downgrade,
    /// From classic to consumer.
    Upgrade,
    /// Both ways.
    Bidirectional,
}

impl MigrationPolicy {
    /// The policy of this name, in any case.
    pub fn named(name: &str) -> Option<MigrationPolicy> {
        let policies = [
            ("disabled", MigrationPolicy::Disabled),
            ("downgrade", MigrationPolicy::Downgrade),
            ("upgrade", MigrationPolicy::Upgrade),
            ("bidirectional", MigrationPolicy::Bidirectional),
        ];
        policies.into_iter().find(|(known, _)| name.eq_ignore_ascii_case(known)).map(|(_, policy)| policy)
    }

    pub(crate) fn allows_upgrade(self) -> bool {
        matches!(self, MigrationPolicy::Upgrade | MigrationPolicy::Bidirectional)
    }

    pub(crate) fn allows_downgrade(self) -> bool {
        matches!(self, MigrationPolicy::Downgrade | MigrationPolicy::Bidirectional)
    }
}

/// The settings of one group: its own, or else the broker's.
#[derive(Clone, Debug, PartialEq)]
pub struct ConsumerOptions {
    /// `consumer.session.timeout.ms`: a member without a heartbeat for this long is removed.
    pub session_timeout_ms: i32,
    /// `consumer.heartbeat.interval.ms`: the interval between a member's heartbeats.
    pub heartbeat_interval_ms: i32,
    /// `consumer.assignment.interval.ms`: the minimum time between two target assignments.
    pub assignment_interval_ms: i32,
    /// `group.consumer.max.size`: members of one group.
    pub max_group_size: usize,
    /// `group.consumer.assignors`: the assignors that members may request. The first is the default.
    pub assignors: Vec<Assignor>,
    /// `group.consumer.migration.policy`.
    pub migration: MigrationPolicy,
    /// `group.consumer.regex.refresh.interval.ms`: how often patterns are resolved again, to follow the member's
    /// permissions.
    pub regex_refresh_interval_ms: i32,
}

impl ConsumerOptions {
    pub(crate) fn default_assignor(&self) -> Assignor {
        self.assignors.first().copied().unwrap_or(Assignor::Uniform)
    }
}

impl Default for ConsumerOptions {
    fn default() -> Self {
        ConsumerOptions {
            session_timeout_ms: 45_000,
            heartbeat_interval_ms: 5_000,
            assignment_interval_ms: 1_000,
            max_group_size: i32::MAX as usize,
            assignors: vec![Assignor::Uniform, Assignor::Range],
            migration: MigrationPolicy::Bidirectional,
            regex_refresh_interval_ms: 600_000,
        }
    }
}
