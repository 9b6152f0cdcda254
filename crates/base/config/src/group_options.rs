//! A group's configuration as typed values. The group's overrides take precedence over the broker's settings.

use std::collections::BTreeMap;

use crate::iso_duration::iso_duration;
use crate::key::Scope;
use crate::layered::Layered;

/// Where a new share group begins to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetReset {
    /// After the last record.
    Latest,
    /// At the first record.
    Earliest,
    /// At the first record that is not older than this, in milliseconds.
    ByDuration(i64),
}

impl OffsetReset {
    /// Reads `latest`, `earliest` or `by_duration:PnDTnHnMn.nS`.
    pub fn parse(text: &str) -> Option<OffsetReset> {
        let text = text.trim();
        if text.eq_ignore_ascii_case("latest") {
            return Some(OffsetReset::Latest);
        }
        if text.eq_ignore_ascii_case("earliest") {
            return Some(OffsetReset::Earliest);
        }
        let (word, duration) = text.split_once(':')?;
        if !word.eq_ignore_ascii_case("by_duration") {
            return None;
        }
        i64::try_from(iso_duration(duration)?.as_millis()).ok().map(OffsetReset::ByDuration)
    }
}

/// Which records are delivered to a share group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IsolationLevel {
    /// All records.
    ReadUncommitted,
    /// Records of committed transactions, and non-transactional records.
    ReadCommitted,
}

/// The settings of one group. Each field is the group key of the same name (`.` written `_`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupOptions {
    /// The shortest time between two assignments of a consumer group.
    pub consumer_assignment_interval_ms: i32,
    /// How often members of a consumer group send heartbeats.
    pub consumer_heartbeat_interval_ms: i32,
    /// How long a member of a consumer group stays in it without a heartbeat.
    pub consumer_session_timeout_ms: i32,
    /// The shortest time between two assignments of a share group.
    pub share_assignment_interval_ms: i32,
    /// Where a new share group begins.
    pub share_auto_offset_reset: OffsetReset,
    /// The maximum number of delivery attempts for a record.
    pub share_delivery_count_limit: i32,
    /// How often members of a share group send heartbeats.
    pub share_heartbeat_interval_ms: i32,
    /// Which records are delivered to a share group.
    pub share_isolation_level: IsolationLevel,
    /// The maximum number of in-flight records of one partition.
    pub share_partition_max_record_locks: i32,
    /// The duration of a record's acquisition lock.
    pub share_record_lock_duration_ms: i32,
    /// Whether a member may renew an acquisition lock.
    pub share_renew_acknowledge_enable: bool,
    /// How long a member of a share group stays in it without a heartbeat.
    pub share_session_timeout_ms: i32,
    /// The shortest time between two assignments of a streams group.
    pub streams_assignment_interval_ms: i32,
    /// How often members of a streams group send heartbeats.
    pub streams_heartbeat_interval_ms: i32,
    /// How long an empty streams group waits for more members.
    pub streams_initial_rebalance_delay_ms: i32,
    /// How many standby replicas of each task a streams group keeps.
    pub streams_num_standby_replicas: i32,
    /// How long a member of a streams group stays in it without a heartbeat.
    pub streams_session_timeout_ms: i32,
    /// The dead-letter topic of a share group; empty for none.
    pub errors_deadletterqueue_topic_name: String,
    /// Whether a dead letter contains the original key and value.
    pub errors_deadletterqueue_copy_record_enable: bool,
    /// The maximum delay of a heartbeat response; 0 for none.
    pub vltava_heartbeat_hold_ms: i32,
    /// The delay before the second delivery of a record; 0 for none.
    pub vltava_share_retry_backoff_ms: i64,
    /// The limit up to which the retry delay doubles.
    pub vltava_share_retry_backoff_max_ms: i64,
    /// The delay before the first delivery of a record.
    pub vltava_share_delivery_delay_ms: i64,
}

impl GroupOptions {
    /// The settings of a group with these overrides, on a node whose broker keys have these values (defaults
    /// included, as `BrokerLayers::value` returns them). An invalid value is ignored.
    pub fn resolve(
        overrides: &BTreeMap<String, String>,
        broker_value: impl Fn(&str) -> Option<String>,
    ) -> GroupOptions {
        // `Layered` reads the group's override, then the broker key that it falls back to, then the default.
        let group = Layered { scope: Scope::Group, overrides, broker_value };
        GroupOptions {
            consumer_assignment_interval_ms: group.int("consumer.assignment.interval.ms"),
            consumer_heartbeat_interval_ms: group.int("consumer.heartbeat.interval.ms"),
            consumer_session_timeout_ms: group.int("consumer.session.timeout.ms"),
            share_assignment_interval_ms: group.int("share.assignment.interval.ms"),
            share_auto_offset_reset: OffsetReset::parse(&group.text("share.auto.offset.reset"))
                .unwrap_or(OffsetReset::Latest),
            share_delivery_count_limit: group.int("share.delivery.count.limit"),
            share_heartbeat_interval_ms: group.int("share.heartbeat.interval.ms"),
            share_isolation_level: isolation_level(&group.text("share.isolation.level")),
            share_partition_max_record_locks: group.int("share.partition.max.record.locks"),
            share_record_lock_duration_ms: group.int("share.record.lock.duration.ms"),
            share_renew_acknowledge_enable: group.boolean("share.renew.acknowledge.enable"),
            share_session_timeout_ms: group.int("share.session.timeout.ms"),
            streams_assignment_interval_ms: group.int("streams.assignment.interval.ms"),
            streams_heartbeat_interval_ms: group.int("streams.heartbeat.interval.ms"),
            streams_initial_rebalance_delay_ms: group.int("streams.initial.rebalance.delay.ms"),
            streams_num_standby_replicas: group.int("streams.num.standby.replicas"),
            streams_session_timeout_ms: group.int("streams.session.timeout.ms"),
            errors_deadletterqueue_topic_name: group.text("errors.deadletterqueue.topic.name"),
            errors_deadletterqueue_copy_record_enable: group.boolean("errors.deadletterqueue.copy.record.enable"),
            vltava_heartbeat_hold_ms: group.int("vltava.heartbeat.hold.ms"),
            vltava_share_retry_backoff_ms: group.long("vltava.share.retry.backoff.ms"),
            vltava_share_retry_backoff_max_ms: group.long("vltava.share.retry.backoff.max.ms"),
            vltava_share_delivery_delay_ms: group.long("vltava.share.delivery.delay.ms"),
        }
    }
}

impl Default for GroupOptions {
    /// The settings of a group when all keys have their defaults.
    fn default() -> GroupOptions {
        // With no overrides and no broker values, only the defaults remain.
        GroupOptions::resolve(&BTreeMap::new(), |_| None)
    }
}

fn isolation_level(text: &str) -> IsolationLevel {
    match text {
        "read_committed" => IsolationLevel::ReadCommitted,
        _ => IsolationLevel::ReadUncommitted,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_groups_own_settings_win_over_the_brokers() {
        let overrides = BTreeMap::from([("consumer.session.timeout.ms".to_owned(), "50000".to_owned())]);
        let broker = |name: &str| name.starts_with("group.consumer.").then(|| "7000".to_owned());
        let options = GroupOptions::resolve(&overrides, broker);
        assert_eq!(options.consumer_session_timeout_ms, 50_000);
        assert_eq!(options.consumer_heartbeat_interval_ms, 7000);
        assert_eq!(options.streams_session_timeout_ms, 45_000);
        assert_eq!(options.share_auto_offset_reset, OffsetReset::Latest);
        assert_eq!(options.share_isolation_level, IsolationLevel::ReadUncommitted);
    }

    #[test]
    fn offset_reset_accepts_names_and_durations() {
        assert_eq!(OffsetReset::parse("earliest"), Some(OffsetReset::Earliest));
        assert_eq!(OffsetReset::parse("LATEST"), Some(OffsetReset::Latest));
        let by = |text: &str| OffsetReset::parse(&format!("by_duration:{text}"));
        assert_eq!(by("PT1H"), Some(OffsetReset::ByDuration(3_600_000)));
        assert_eq!(by("P1DT2H3M4.5S"), Some(OffsetReset::ByDuration(93_784_500)));
        assert_eq!(by("pt0.001s"), Some(OffsetReset::ByDuration(1)));
        assert_eq!(by("PT1.5M"), Some(OffsetReset::ByDuration(90_000)));
        assert_eq!(by("P2D"), Some(OffsetReset::ByDuration(172_800_000)));
    }

    #[test]
    fn invalid_offset_reset_is_rejected() {
        let by = |text: &str| OffsetReset::parse(&format!("by_duration:{text}"));
        for text in [
            "",
            "P",
            "PT",
            "1H",
            "P1H",
            "PT1D",
            "PT1M1H",
            "PT-1H",
            "P1DT",
            "PTT1H",
            "PT1",
            "PT.S",
            "PTé",
            "P9999999999999999999D",
        ] {
            assert_eq!(by(text), None, "{text}");
        }
        assert_eq!(OffsetReset::parse("none"), None);
        assert_eq!(OffsetReset::parse("in:PT1H"), None);
    }
}
