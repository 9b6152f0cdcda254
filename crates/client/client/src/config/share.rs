//! The configuration of a [`ShareConsumer`](crate::ShareConsumer).

use std::time::Duration;

use super::setting::Setting;
use super::{ClientConfig, ConfigError, KeyWarning, fill, settings};

/// Consumer keys that a share group sets for all its members, with the prefix `share.`.
const GROUP_KEYS: [&str; 4] = ["auto.offset.reset", "heartbeat.interval.ms", "isolation.level", "session.timeout.ms"];
/// Consumer keys that share groups do not have.
const CONSUMER_KEYS: [&str; 5] = [
    "enable.auto.commit",
    "group.instance.id",
    "group.protocol",
    "group.remote.assignor",
    "partition.assignment.strategy",
];

/// How a broker applies `max.poll.records` (KIP-1206).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum AcquireMode {
    /// The limit is rounded up to the end of a batch.
    #[default]
    BatchOptimized = 0,
    /// The limit is exact.
    RecordLimit = 1,
}

impl Setting for AcquireMode {
    const EXPECTED: &str = "batch_optimized or record_limit";
    fn parse(text: &str) -> Option<AcquireMode> {
        match text.to_ascii_lowercase().as_str() {
            "batch_optimized" => Some(AcquireMode::BatchOptimized),
            "record_limit" => Some(AcquireMode::RecordLimit),
            _ => None,
        }
    }
}

settings! {
    /// The settings of a [`ShareConsumer`](crate::ShareConsumer).
    #[non_exhaustive]
    pub struct ShareConsumerConfig {
        nested client: ClientConfig = ClientConfig::default();
        /// The share group.
        "group.id" group_id: String = String::new();
        /// The rack of this member.
        "client.rack" client_rack: String = String::new();
        /// A member that does not poll for this long leaves the group until its next poll.
        "max.poll.interval.ms" max_poll_interval: Duration = Duration::from_mins(5);
        /// The number of records that one fetch acquires.
        "max.poll.records" max_poll_records: usize = 500;
        /// Whether `max.poll.records` is exact.
        "share.acquire.mode" acquire_mode: AcquireMode = AcquireMode::BatchOptimized;
        /// The number of bytes that a broker waits for.
        "fetch.min.bytes" fetch_min_bytes: usize = 1;
        /// The approximate size limit of a response.
        "fetch.max.bytes" fetch_max_bytes: usize = 50 * 1024 * 1024;
        /// How long a broker waits for `fetch.min.bytes`.
        "fetch.max.wait.ms" fetch_max_wait: Duration = Duration::from_millis(500);
        /// Whether batch checksums are verified.
        "check.crcs" check_crcs: bool = true;
        /// Whether subscribing creates a missing topic, if the broker allows it.
        "allow.auto.create.topics" allow_auto_create_topics: bool = true;
    }
}

impl ShareConsumerConfig {
    /// The defaults for a member of this group.
    pub fn new(client: impl Into<ClientConfig>, group_id: impl Into<String>) -> ShareConsumerConfig {
        ShareConsumerConfig { client: client.into(), group_id: group_id.into(), ..ShareConsumerConfig::default() }
    }

    /// Reads Kafka's keys on top of the defaults, and lists the ignored keys. Keys of consumer groups are rejected.
    pub fn from_properties<K: AsRef<str>, V: AsRef<str>>(
        pairs: impl IntoIterator<Item = (K, V)>,
    ) -> Result<(ShareConsumerConfig, Vec<KeyWarning>), ConfigError> {
        let mut config = ShareConsumerConfig::default();
        let warnings = fill(&mut config, pairs)?;
        // `fill` has reported the keys of consumer groups as unknown, because `ShareConsumerConfig` lacks them. They
        // become errors here.
        for warning in &warnings {
            let KeyWarning::Unknown { key, .. } = warning else { continue };
            let conflict = |remedy: &str| ConfigError::Conflict(format!("a share consumer has no `{key}`: {remedy}"));
            if GROUP_KEYS.contains(&key.as_str()) {
                return Err(conflict(&format!("set `share.{key}` in the configuration of the group")));
            }
            if CONSUMER_KEYS.contains(&key.as_str()) {
                return Err(conflict("remove the key"));
            }
        }
        config.check()?;
        Ok((config, warnings))
    }

    /// True for the keys of consumer groups, which [`from_properties`](Self::from_properties) rejects.
    pub fn rejects(key: &str) -> bool {
        GROUP_KEYS.contains(&key) || CONSUMER_KEYS.contains(&key)
    }

    pub(crate) fn check(&self) -> Result<(), ConfigError> {
        self.client.check()?;
        let conflict = |text: &str| Err(ConfigError::Conflict(text.to_owned()));
        if self.group_id.trim().is_empty() {
            return Err(ConfigError::Missing("group.id"));
        }
        if self.max_poll_records == 0 || self.max_poll_interval.is_zero() {
            return conflict("`max.poll.records` and `max.poll.interval.ms` must be at least 1");
        }
        // A broker may delay a fetch for `fetch.max.wait.ms`, which must not look like a timeout.
        if self.client.request_timeout <= self.fetch_max_wait {
            return conflict("`request.timeout.ms` must be greater than `fetch.max.wait.ms`");
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn share_consumer_rejects_keys_of_consumer_groups() {
        let read = |key, value| {
            ShareConsumerConfig::from_properties([("bootstrap.servers", "a:1"), ("group.id", "g"), (key, value)])
        };
        assert_eq!(read("share.acquire.mode", "record_limit").unwrap().0.acquire_mode, AcquireMode::RecordLimit);
        assert!(read("auto.offset.reset", "earliest").unwrap_err().to_string().contains("`share.auto.offset.reset`"));
        assert!(matches!(read("enable.auto.commit", "true"), Err(ConfigError::Conflict(_))));
        assert_eq!(read("group.id", "").unwrap_err(), ConfigError::Missing("group.id"));
    }
}
