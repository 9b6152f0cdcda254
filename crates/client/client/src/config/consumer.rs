//! The configuration of a [`Consumer`](crate::Consumer).

use std::time::Duration;

use super::setting::Setting;
use super::{ClientConfig, ConfigError, KeyWarning, fill, settings};
use crate::IsolationLevel;

/// Where reading begins in a partition without a committed offset, or whose offset is gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum OffsetReset {
    /// With the first record.
    Earliest,
    /// With the next record that is written.
    #[default]
    Latest,
    /// Nowhere: polling fails.
    None,
    /// With the first record that is not older than this (KIP-1106).
    ByDuration(Duration),
}

impl Setting for OffsetReset {
    const EXPECTED: &str = "earliest, latest, none or by_duration:PnDTnHnMn.nS";
    fn parse(text: &str) -> Option<OffsetReset> {
        match text.to_ascii_lowercase().as_str() {
            "earliest" => Some(OffsetReset::Earliest),
            "latest" => Some(OffsetReset::Latest),
            "none" => Some(OffsetReset::None),
            lower => iso_duration(lower.strip_prefix("by_duration:")?).map(OffsetReset::ByDuration),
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

/// A duration as ISO 8601 says it, in lower case and without a sign: `p1dt2h3m4.5s`.
fn iso_duration(text: &str) -> Option<Duration> {
    let (days, time) = match text.strip_prefix('p')?.split_once('t') {
        Some((days, time)) if !time.is_empty() => (days, time),
        Some(_) => return None,
        None => (text.strip_prefix('p')?, ""),
    };
    let mut total = Duration::ZERO;
    let mut any = false;
    for (part, units) in [(days, &[('d', 86_400)][..]), (time, &[('h', 3_600), ('m', 60), ('s', 1)][..])] {
        let mut rest = part;
        for (unit, seconds) in units {
            if let Some((number, after)) = rest.split_once(*unit) {
                let number: f64 = number.parse().ok().filter(|number| *number >= 0.0 && *number <= 1e9)?;
                total += Duration::from_secs_f64(number * f64::from(*seconds));
                rest = after;
                any = true;
            }
        }
        if !rest.is_empty() {
            return None;
        }
    }
    any.then_some(total)
}

/// Who divides the partitions among the members of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum AssignmentStrategy {
    /// Each topic for itself, in ranges.
    Range,
    /// All partitions in turn.
    RoundRobin,
    /// Evenly, and as little as possible changes hands.
    Sticky,
    /// The same, and members keep reading what they keep (KIP-429).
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

/// Names as on the wire, or the classes of the Java client.
impl Setting for Vec<AssignmentStrategy> {
    const EXPECTED: &str = "a list of range, roundrobin, sticky and cooperative-sticky";
    fn parse(text: &str) -> Option<Vec<AssignmentStrategy>> {
        let strategy = |name: &str| {
            let class = name.strip_prefix("class ").unwrap_or(name);
            let class = class.strip_prefix("org.apache.kafka.clients.consumer.").unwrap_or(class);
            let mut all = AssignmentStrategy::ALL.into_iter();
            all.find(|strategy| strategy.name() == class || strategy.java_class() == class)
        };
        let found: Option<Vec<_>> = text.split(',').map(|name| strategy(name.trim())).collect();
        found.filter(|strategies| !strategies.is_empty())
    }
}

/// How the members of a group agree on who reads what.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum GroupProtocol {
    /// One of the members divides the partitions.
    #[default]
    Classic,
    /// The coordinator does, and members read on while single partitions change hands (KIP-848). Needs Kafka 4.0 or Vltava.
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

    /// The keys that only the other protocol has. Java's client refuses them as well.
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
    /// How a [`Consumer`](crate::Consumer) works.
    pub struct ConsumerConfig {
        nested client: ClientConfig = ClientConfig::default();
        /// The group; without one, offsets are neither stored nor partitions shared.
        "group.id" group_id: Option<String> = None;
        /// A name for this member that survives a restart (KIP-345): its partitions wait for it.
        "group.instance.id" group_instance_id: Option<String> = None;
        /// How the group shares partitions.
        "group.protocol" group_protocol: GroupProtocol = GroupProtocol::Classic;
        /// Who divides the partitions at the coordinator: `uniform` or `range`; without it the coordinator chooses. Only in the
        /// consumer protocol.
        "group.remote.assignor" group_remote_assignor: Option<String> = None;
        /// The rack it stands in: replicas there are read from where the brokers allow it (KIP-392).
        "client.rack" client_rack: String = String::new();
        /// A member that is not heard of for so long has left. Only in the classic protocol: in the other the coordinator says.
        "session.timeout.ms" session_timeout: Duration = Duration::from_secs(45);
        /// How often the coordinator hears of a member. Only in the classic protocol, too.
        "heartbeat.interval.ms" heartbeat_interval: Duration = Duration::from_secs(3);
        /// A member that does not poll for so long leaves.
        "max.poll.interval.ms" max_poll_interval: Duration = Duration::from_mins(5);
        /// Records that one poll returns at most.
        "max.poll.records" max_poll_records: usize = 500;
        /// Who divides the partitions: the first one that all members know. Members keep reading while they change hands only
        /// where all strategies of the list allow it. Only in the classic protocol.
        "partition.assignment.strategy" assignment_strategies: Vec<AssignmentStrategy> =
            vec![AssignmentStrategy::Range, AssignmentStrategy::CooperativeSticky];
        /// Where reading begins without a committed offset.
        "auto.offset.reset" offset_reset: OffsetReset = OffsetReset::Latest;
        /// Are offsets committed by themselves? A record counts as read when the poll after it begins.
        "enable.auto.commit" auto_commit: bool = true;
        /// How often that happens.
        "auto.commit.interval.ms" auto_commit_interval: Duration = Duration::from_secs(5);
        /// Which records of transactions are seen.
        "isolation.level" isolation_level: IsolationLevel = IsolationLevel::ReadUncommitted;
        /// Bytes that a broker waits for.
        "fetch.min.bytes" fetch_min_bytes: usize = 1;
        /// Bytes of one answer, roughly.
        "fetch.max.bytes" fetch_max_bytes: usize = 50 * 1024 * 1024;
        /// How long a broker waits for `fetch.min.bytes`.
        "fetch.max.wait.ms" fetch_max_wait: Duration = Duration::from_millis(500);
        /// Bytes of one partition in one answer, roughly.
        "max.partition.fetch.bytes" max_partition_fetch_bytes: usize = 1024 * 1024;
        /// Are the checksums of batches checked?
        "check.crcs" check_crcs: bool = true;
        /// Does subscribing to a topic that is missing create it, where the broker allows it?
        "allow.auto.create.topics" allow_auto_create_topics: bool = true;
        /// Are the broker's own topics left out when a pattern matches them?
        "exclude.internal.topics" exclude_internal_topics: bool = true;
        /// How long calls may take that have no limit of their own.
        "default.api.timeout.ms" api_timeout: Duration = Duration::from_mins(1);
    }
}

impl ConsumerConfig {
    /// The defaults, for this cluster.
    pub fn new(client: impl Into<ClientConfig>) -> ConsumerConfig {
        ConsumerConfig { client: client.into(), ..ConsumerConfig::default() }
    }

    /// A member of this group.
    #[must_use]
    pub fn in_group(mut self, group_id: impl Into<String>) -> ConsumerConfig {
        self.group_id = Some(group_id.into());
        self
    }

    /// From Kafka's keys and their texts, on top of the defaults; keys that are passed over are named.
    pub fn from_properties<K: AsRef<str>, V: AsRef<str>>(
        pairs: impl IntoIterator<Item = (K, V)>,
    ) -> Result<(ConsumerConfig, Vec<KeyWarning>), ConfigError> {
        let pairs: Vec<(K, V)> = pairs.into_iter().collect();
        let given = pairs.iter().filter(|(_, value)| !value.as_ref().trim().is_empty());
        let given: Vec<String> = given.map(|(key, _)| key.as_ref().to_owned()).collect();
        let mut config = ConsumerConfig::default();
        let warnings = fill(&mut config, pairs)?;
        config.refuse_foreign_keys(|key| given.iter().any(|it| it == key))?;
        config.check()?;
        Ok((config, warnings))
    }

    fn refuse_foreign_keys(&self, is_set: impl Fn(&str) -> bool) -> Result<(), ConfigError> {
        let protocol = self.group_protocol;
        match protocol.foreign_keys().iter().find(|key| is_set(key)) {
            None => Ok(()),
            Some(key) => {
                Err(ConfigError::Conflict(format!("`{key}` cannot be set with `group.protocol={}`", protocol.name())))
            }
        }
    }

    /// Is this key of one protocol something else than by default?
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

    pub(crate) fn check(&self) -> Result<(), ConfigError> {
        self.client.check()?;
        self.refuse_foreign_keys(|key| self.has_changed(key))?;
        let conflict = |text: &str| Err(ConfigError::Conflict(text.to_owned()));
        if self.heartbeat_interval >= self.session_timeout {
            return conflict("`heartbeat.interval.ms` must be less than `session.timeout.ms`");
        }
        if self.max_poll_records == 0 {
            return conflict("`max.poll.records` must be at least 1");
        }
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
        for wrong in ["by_duration:", "by_duration:1h", "by_duration:P", "by_duration:PT", "by_duration:-PT1S", "first"]
        {
            assert_eq!(reset(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn strategies_are_named_as_on_the_wire_or_as_in_java() {
        let parsed = Vec::<AssignmentStrategy>::parse("org.apache.kafka.clients.consumer.StickyAssignor, range");
        assert_eq!(parsed, Some(vec![AssignmentStrategy::Sticky, AssignmentStrategy::Range]));
        assert_eq!(Vec::<AssignmentStrategy>::parse("fair"), None);
    }

    #[test]
    fn each_group_protocol_refuses_the_keys_of_the_other() {
        let read = |protocol, key, value| {
            let pairs = [("bootstrap.servers", "a:1"), ("group.protocol", protocol), (key, value)];
            ConsumerConfig::from_properties(pairs).map(|(config, _)| config)
        };
        let config = read("CONSUMER", "group.remote.assignor", "range").expect("they belong together");
        assert_eq!(
            (config.group_protocol, config.group_remote_assignor.as_deref()),
            (GroupProtocol::Consumer, Some("range"))
        );
        assert!(read("classic", "session.timeout.ms", "45000").is_ok());
        for (protocol, key, value) in [
            // The default values are refused as well: whoever sets them expects something of them.
            ("consumer", "session.timeout.ms", "45000"),
            ("consumer", "heartbeat.interval.ms", "3000"),
            ("consumer", "partition.assignment.strategy", "range"),
            ("classic", "group.remote.assignor", "range"),
        ] {
            let refused = read(protocol, key, value).expect_err("they exclude each other").to_string();
            assert_eq!(refused, format!("`{key}` cannot be set with `group.protocol={protocol}`"));
        }
        assert!(matches!(read("streams", "group.id", "g"), Err(ConfigError::Invalid { .. })));
        let by_fields = ConsumerConfig::new("a:1").group_protocol(GroupProtocol::Consumer);
        assert_eq!(by_fields.check(), Ok(()));
        assert!(matches!(by_fields.session_timeout(Duration::from_secs(6)).check(), Err(ConfigError::Conflict(_))));
    }
}
