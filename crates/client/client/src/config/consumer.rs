//! The configuration of a [`Consumer`](crate::Consumer).

use std::time::Duration;

use super::setting::Setting;
use super::{ClientConfig, ConfigError, KeyWarning, fill, settings};
use crate::IsolationLevel;

/// Where to start in a partition that has no committed offset, or whose offset is out of range (`auto.offset.reset`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum OffsetReset {
    /// Start at the log start offset.
    Earliest,
    /// Start at the end of the log.
    #[default]
    Latest,
    /// Do not reset: the poll returns an error.
    None,
    /// Start at the first record that is not older than this duration (KIP-1106).
    ByDuration(Duration),
}

impl Setting for OffsetReset {
    const EXPECTED: &str = "earliest, latest, none or by_duration:PnDTnHnMn.nS";
    fn parse(text: &str) -> Option<OffsetReset> {
        match text.to_ascii_lowercase().as_str() {
            "earliest" => Some(OffsetReset::Earliest),
            "latest" => Some(OffsetReset::Latest),
            "none" => Some(OffsetReset::None),
            lower => config::iso_duration(lower.strip_prefix("by_duration:")?).map(OffsetReset::ByDuration),
        }
    }
}

impl Setting for IsolationLevel {
    const EXPECTED: &str = "read_committed or read_uncommitted";
    fn parse(text: &str) -> Option<IsolationLevel> {
        match text {
            "read_committed" => Some(IsolationLevel::ReadCommitted),
            "read_uncommitted" => Some(IsolationLevel::ReadUncommitted),
            _ => None,
        }
    }
}

/// A client-side partition assignor of the classic group protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum AssignmentStrategy {
    /// Assigns each member a contiguous range of each topic. Java's `RangeAssignor`.
    Range,
    /// Assigns the partitions of all topics round-robin. Java's `RoundRobinAssignor`.
    RoundRobin,
    /// Balances the partitions and moves as few as possible. Java's `StickyAssignor`.
    Sticky,
    /// Like `Sticky`, but members continue to consume the partitions that they keep during a rebalance (KIP-429).
    /// Java's `CooperativeStickyAssignor`.
    CooperativeSticky,
}

impl AssignmentStrategy {
    const ALL: [AssignmentStrategy; 4] = [
        AssignmentStrategy::Range,
        AssignmentStrategy::RoundRobin,
        AssignmentStrategy::Sticky,
        AssignmentStrategy::CooperativeSticky,
    ];

    /// The name on the wire.
    pub fn name(self) -> &'static str {
        match self {
            AssignmentStrategy::Range => "range",
            AssignmentStrategy::RoundRobin => "roundrobin",
            AssignmentStrategy::Sticky => "sticky",
            AssignmentStrategy::CooperativeSticky => "cooperative-sticky",
        }
    }

    fn java_class(self) -> &'static str {
        match self {
            AssignmentStrategy::Range => "RangeAssignor",
            AssignmentStrategy::RoundRobin => "RoundRobinAssignor",
            AssignmentStrategy::Sticky => "StickyAssignor",
            AssignmentStrategy::CooperativeSticky => "CooperativeStickyAssignor",
        }
    }

    pub(crate) fn from_name(name: &str) -> Option<AssignmentStrategy> {
        AssignmentStrategy::ALL.into_iter().find(|strategy| strategy.name() == name)
    }
}

/// Accepts the protocol names and the Java client's class names.
impl Setting for Vec<AssignmentStrategy> {
    const EXPECTED: &str = "a list of range, roundrobin, sticky and cooperative-sticky";
    fn parse(text: &str) -> Option<Vec<AssignmentStrategy>> {
        let strategy = |name: &str| {
            // Java prints a `Class` value with the prefix `class `.
            let class = name.strip_prefix("class ").unwrap_or(name);
            let class = class.strip_prefix("org.apache.kafka.clients.consumer.").unwrap_or(class);
            let mut all = AssignmentStrategy::ALL.into_iter();
            all.find(|strategy| strategy.name() == class || strategy.java_class() == class)
        };
        // One unknown name makes the whole list invalid.
        let found: Option<Vec<_>> = text.split(',').map(|name| strategy(name.trim())).collect();
        found.filter(|strategies| !strategies.is_empty())
    }
}

/// The rebalance protocol of a consumer group (`group.protocol`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum GroupProtocol {
    /// The group leader, one of the members, computes the assignment.
    #[default]
    Classic,
    /// The coordinator computes the assignment, and partitions move incrementally while the members consume (KIP-848).
    /// Requires Kafka 4.0 or Vltava.
    Consumer,
}

impl Setting for GroupProtocol {
    const EXPECTED: &str = "classic or consumer";
    fn parse(text: &str) -> Option<GroupProtocol> {
        match text.to_ascii_lowercase().as_str() {
            "classic" => Some(GroupProtocol::Classic),
            "consumer" => Some(GroupProtocol::Consumer),
            _ => None,
        }
    }
}

impl GroupProtocol {
    fn name(self) -> &'static str {
        match self {
            GroupProtocol::Classic => "classic",
            GroupProtocol::Consumer => "consumer",
        }
    }

    /// The keys that belong to the other protocol. The Java client rejects them too.
    fn foreign_keys(self) -> &'static [&'static str] {
        match self {
            GroupProtocol::Classic => &["group.remote.assignor"],
            GroupProtocol::Consumer => {
                &["heartbeat.interval.ms", "partition.assignment.strategy", "session.timeout.ms"]
            }
        }
    }
}

settings! {
    /// The settings of a [`Consumer`](crate::Consumer).
    pub struct ConsumerConfig {
        nested client: ClientConfig = ClientConfig::default();
        /// The consumer group. It is required to subscribe and to commit offsets.
        "group.id" group_id: Option<String> = None;
        /// The id for static membership (KIP-345). A static member keeps its partitions if it restarts within the
        /// session timeout.
        "group.instance.id" group_instance_id: Option<String> = None;
        /// The rebalance protocol.
        "group.protocol" group_protocol: GroupProtocol = GroupProtocol::Classic;
        /// The server-side assignor: `uniform` or `range`. If unset, the coordinator chooses. Consumer protocol only.
        "group.remote.assignor" group_remote_assignor: Option<String> = None;
        /// The client's rack. The consumer fetches from a replica in this rack if the brokers allow it (KIP-392).
        "client.rack" client_rack: String = String::new();
        /// The coordinator removes a member that sends no heartbeat for this long. Classic protocol only: in the
        /// consumer protocol, the coordinator sets the timeout.
        "session.timeout.ms" session_timeout: Duration = Duration::from_secs(45);
        /// The interval between heartbeats. Classic protocol only.
        "heartbeat.interval.ms" heartbeat_interval: Duration = Duration::from_secs(3);
        /// The maximum time between polls. A member that exceeds it leaves the group.
        "max.poll.interval.ms" max_poll_interval: Duration = Duration::from_mins(5);
        /// The maximum number of records that one poll returns.
        "max.poll.records" max_poll_records: usize = 500;
        /// The assignors in order of preference. The group uses one that all members support. Rebalances are
        /// cooperative only if every listed assignor is. Classic protocol only.
        "partition.assignment.strategy" assignment_strategies: Vec<AssignmentStrategy> =
            vec![AssignmentStrategy::Range, AssignmentStrategy::CooperativeSticky];
        /// Where to start if there is no committed offset or the offset is out of range.
        "auto.offset.reset" offset_reset: OffsetReset = OffsetReset::Latest;
        /// Whether polls commit offsets periodically. A record counts as consumed when the next poll begins.
        "enable.auto.commit" auto_commit: bool = true;
        /// The interval between automatic commits.
        "auto.commit.interval.ms" auto_commit_interval: Duration = Duration::from_secs(5);
        /// Whether records of open and aborted transactions are returned.
        "isolation.level" isolation_level: IsolationLevel = IsolationLevel::ReadUncommitted;
        /// The number of bytes that a broker waits for before it responds to a fetch.
        "fetch.min.bytes" fetch_min_bytes: usize = 1;
        /// The approximate size limit of a fetch response.
        "fetch.max.bytes" fetch_max_bytes: usize = 50 * 1024 * 1024;
        /// How long a broker waits for `fetch.min.bytes`.
        "fetch.max.wait.ms" fetch_max_wait: Duration = Duration::from_millis(500);
        /// The approximate size limit of one partition's records in a fetch response.
        "max.partition.fetch.bytes" max_partition_fetch_bytes: usize = 1024 * 1024;
        /// Whether batch checksums are verified.
        "check.crcs" check_crcs: bool = true;
        /// Whether subscribing creates a missing topic, if the broker allows it.
        "allow.auto.create.topics" allow_auto_create_topics: bool = true;
        /// Whether pattern subscriptions exclude internal topics.
        "exclude.internal.topics" exclude_internal_topics: bool = true;
        /// The timeout of calls that take no timeout argument.
        "default.api.timeout.ms" api_timeout: Duration = Duration::from_mins(1);
    }
}

impl ConsumerConfig {
    /// Creates the default configuration from bootstrap servers or a [`ClientConfig`].
    pub fn new(client: impl Into<ClientConfig>) -> ConsumerConfig {
        ConsumerConfig { client: client.into(), ..ConsumerConfig::default() }
    }

    /// Sets `group.id`.
    #[must_use]
    pub fn in_group(mut self, group_id: impl Into<String>) -> ConsumerConfig {
        self.group_id = Some(group_id.into());
        self
    }

    /// Parses Kafka properties on top of the defaults and validates the result. Also returns a warning for each ignored
    /// key.
    pub fn from_properties<K: AsRef<str>, V: AsRef<str>>(
        pairs: impl IntoIterator<Item = (K, V)>,
    ) -> Result<(ConsumerConfig, Vec<KeyWarning>), ConfigError> {
        let pairs: Vec<(K, V)> = pairs.into_iter().collect();
        // A key of the other group protocol is rejected even if it has its default value, which `check` cannot detect.
        // An empty value counts as unset.
        let given = pairs.iter().filter(|(_, value)| !value.as_ref().trim().is_empty());
        let given: Vec<String> = given.map(|(key, _)| key.as_ref().to_owned()).collect();
        let mut config = ConsumerConfig::default();
        let warnings = fill(&mut config, pairs)?;
        config.reject_foreign_keys(|key| given.iter().any(|name| name == key))?;
        config.check()?;
        Ok((config, warnings))
    }

    /// Fails if `is_set` is true for a key that belongs to the other group protocol.
    fn reject_foreign_keys(&self, is_set: impl Fn(&str) -> bool) -> Result<(), ConfigError> {
        let protocol = self.group_protocol;
        match protocol.foreign_keys().iter().find(|key| is_set(key)) {
            None => Ok(()),
            Some(key) => {
                Err(ConfigError::Conflict(format!("`{key}` cannot be set with `group.protocol={}`", protocol.name())))
            }
        }
    }

    /// Whether this protocol-specific key differs from its default.
    fn has_changed(&self, key: &str) -> bool {
        let default = ConsumerConfig::default();
        match key {
            "group.remote.assignor" => self.group_remote_assignor != default.group_remote_assignor,
            "heartbeat.interval.ms" => self.heartbeat_interval != default.heartbeat_interval,
            "partition.assignment.strategy" => self.assignment_strategies != default.assignment_strategies,
            "session.timeout.ms" => self.session_timeout != default.session_timeout,
            _ => false,
        }
    }

    /// Validates the configuration.
    pub(crate) fn check(&self) -> Result<(), ConfigError> {
        self.client.check()?;
        // This rejects the keys of the other group protocol. The fields do not record whether they were set, so a value
        // other than the default counts as set. With the consumer protocol, the classic keys thus have their defaults,
        // which pass the checks below.
        self.reject_foreign_keys(|key| self.has_changed(key))?;
        let conflict = |text: &str| Err(ConfigError::Conflict(text.to_owned()));
        if self.heartbeat_interval >= self.session_timeout {
            return conflict("`heartbeat.interval.ms` must be less than `session.timeout.ms`");
        }
        if self.max_poll_records == 0 {
            return conflict("`max.poll.records` must be at least 1");
        }
        // A broker may delay a fetch for `fetch.max.wait.ms`, which must not look like a timeout.
        if self.client.request_timeout <= self.fetch_max_wait {
            return conflict("`request.timeout.ms` must be greater than `fetch.max.wait.ms`");
        }
        if self.assignment_strategies.is_empty() {
            return conflict("`partition.assignment.strategy` must list at least one strategy");
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_read_as_java_reads_them() {
        let reset = OffsetReset::parse;
        assert_eq!(reset("by_duration:P1D"), Some(OffsetReset::ByDuration(Duration::from_secs(86_400))));
        let long = Duration::from_millis(86_400_000 + 2 * 3_600_000 + 3 * 60_000 + 4_500);
        assert_eq!(reset("by_duration:P1DT2H3M4.5S"), Some(OffsetReset::ByDuration(long)));
        for invalid in
            ["by_duration:", "by_duration:1h", "by_duration:P", "by_duration:PT", "by_duration:-PT1S", "first"]
        {
            assert_eq!(reset(invalid), None, "{invalid}");
        }
    }

    #[test]
    fn strategies_are_named_as_on_the_wire_or_as_in_java() {
        let parsed = Vec::<AssignmentStrategy>::parse("org.apache.kafka.clients.consumer.StickyAssignor, range");
        assert_eq!(parsed, Some(vec![AssignmentStrategy::Sticky, AssignmentStrategy::Range]));
        assert_eq!(Vec::<AssignmentStrategy>::parse("fair"), None);
    }

    #[test]
    fn each_group_protocol_rejects_the_keys_of_the_other() {
        let read = |protocol, key, value| {
            let pairs = [("bootstrap.servers", "a:1"), ("group.protocol", protocol), (key, value)];
            ConsumerConfig::from_properties(pairs).map(|(config, _)| config)
        };
        let config = read("CONSUMER", "group.remote.assignor", "range").expect("the key is valid for this protocol");
        assert_eq!(
            (config.group_protocol, config.group_remote_assignor.as_deref()),
            (GroupProtocol::Consumer, Some("range"))
        );
        assert!(read("classic", "session.timeout.ms", "45000").is_ok());
        for (protocol, key, value) in [
            // Default values are rejected too: a user who sets a key expects it to have an effect.
            ("consumer", "session.timeout.ms", "45000"),
            ("consumer", "heartbeat.interval.ms", "3000"),
            ("consumer", "partition.assignment.strategy", "range"),
            ("classic", "group.remote.assignor", "range"),
        ] {
            let message = read(protocol, key, value).expect_err("the key is invalid for this protocol").to_string();
            assert_eq!(message, format!("`{key}` cannot be set with `group.protocol={protocol}`"));
        }
        assert!(matches!(read("streams", "group.id", "g"), Err(ConfigError::Invalid { .. })));
        let by_fields = ConsumerConfig::new("a:1").group_protocol(GroupProtocol::Consumer);
        assert_eq!(by_fields.check(), Ok(()));
        assert!(matches!(by_fields.session_timeout(Duration::from_secs(6)).check(), Err(ConfigError::Conflict(_))));
    }
}
