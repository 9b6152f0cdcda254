//! Validates dynamic configuration changes.

use std::collections::BTreeMap;

use crate::error::ConfigError;
use crate::group_options::GroupOptions;
use crate::key::{Acted, Key, Kind, Scope, Update};
use crate::settings::base_key;
use crate::table::find;
use crate::topic_options::TopicOptions;
use crate::value::{Value, parse};

/// Checks that the key allows this value.
pub fn validate(scope: Scope, name: &str, value: &str) -> Result<(), ConfigError> {
    let key = row(scope, name)?;
    // Only the error matters. `renamed` puts the requested name into it, which may have a listener prefix.
    parse(key, value).map_err(|error| error.renamed(name))?;
    Ok(())
}

/// Rejects a new value that asks for a feature which is not supported. A key's default asks for nothing.
pub fn check_supported(scope: Scope, name: &str, value: &str) -> Result<(), ConfigError> {
    // An unknown key is for `validate` to reject.
    let Ok(key) = row(scope, name) else { return Ok(()) };
    // `NotYet` marks a key that Kafka has and Vltava does not implement.
    let Acted::NotYet(reason) = key.acted_on else { return Ok(()) };
    let parsed = parse(key, value).map_err(|error| error.renamed(name))?;
    if asks_for_nothing(key, &parsed) {
        return Ok(());
    }
    let error = ConfigError::Unsupported { key: name.to_owned(), value: value.to_owned(), reason: reason.to_owned() };
    Err(if key.is_sensitive() { error.without_value() } else { error })
}

/// Whether the value equals the key's default, or is empty for a key that has none.
fn asks_for_nothing(key: &Key, value: &Value) -> bool {
    parse(key, key.default_text().unwrap_or_default()).is_ok_and(|default| default == *value)
}

/// Whether a broker key can change without a restart, also one with a listener's prefix.
pub fn is_dynamic(name: &str) -> bool {
    base_key(name).is_some_and(|key| key.update != Update::ReadOnly)
}

/// Checks that a broker key may be set to this value at run time, for one broker or for all brokers.
pub fn validate_broker_change(name: &str, value: &str, for_all_brokers: bool) -> Result<(), ConfigError> {
    let key = row(Scope::Broker, name)?;
    let not_dynamic = |reason| Err(ConfigError::NotDynamic { key: name.to_owned(), reason });
    match key.update {
        Update::ReadOnly => return not_dynamic("it is read-only; change the configuration file and restart the node"),
        Update::PerBroker if for_all_brokers => return not_dynamic("it can only be set per broker"),
        // `key.name` has no listener prefix, so the names differ only if the request has one.
        _ if for_all_brokers && key.name != name => {
            return not_dynamic("with a listener prefix it can only be set per broker");
        }
        Update::PerBroker | Update::ClusterWide | Update::PerResource => {}
    }
    if names_custom_class(key, value) {
        return not_dynamic("it names a Java class, and Vltava cannot load Java classes");
    }
    validate(Scope::Broker, name, value)
}

/// Whether the value names a custom class, which a request must never do. The default value is exempt, because it
/// describes the built-in behaviour.
fn names_custom_class(key: &Key, value: &str) -> bool {
    // `metric.reporters` has the type list, but its items are classes.
    let names_classes = key.kind == Kind::Class || key.name == "metric.reporters";
    names_classes && !value.trim().is_empty() && Some(value.trim()) != key.default_text()
}

/// The keys that a group may override, each with the broker keys of its minimum and maximum.
const GROUP_BOUNDS: [(&str, &str, &str); 13] = [
    ("consumer.session.timeout.ms", "group.consumer.min.session.timeout.ms", "group.consumer.max.session.timeout.ms"),
    (
        "consumer.heartbeat.interval.ms",
        "group.consumer.min.heartbeat.interval.ms",
        "group.consumer.max.heartbeat.interval.ms",
    ),
    (
        "consumer.assignment.interval.ms",
        "group.consumer.min.assignment.interval.ms",
        "group.consumer.max.assignment.interval.ms",
    ),
    ("streams.session.timeout.ms", "group.streams.min.session.timeout.ms", "group.streams.max.session.timeout.ms"),
    (
        "streams.heartbeat.interval.ms",
        "group.streams.min.heartbeat.interval.ms",
        "group.streams.max.heartbeat.interval.ms",
    ),
    (
        "streams.assignment.interval.ms",
        "group.streams.min.assignment.interval.ms",
        "group.streams.max.assignment.interval.ms",
    ),
    ("share.session.timeout.ms", "group.share.min.session.timeout.ms", "group.share.max.session.timeout.ms"),
    ("share.heartbeat.interval.ms", "group.share.min.heartbeat.interval.ms", "group.share.max.heartbeat.interval.ms"),
    (
        "share.assignment.interval.ms",
        "group.share.min.assignment.interval.ms",
        "group.share.max.assignment.interval.ms",
    ),
    (
        "share.record.lock.duration.ms",
        "group.share.min.record.lock.duration.ms",
        "group.share.max.record.lock.duration.ms",
    ),
    ("share.delivery.count.limit", "group.share.min.delivery.count.limit", "group.share.max.delivery.count.limit"),
    (
        "share.partition.max.record.locks",
        "group.share.min.partition.max.record.locks",
        "group.share.max.partition.max.record.locks",
    ),
    // It has no minimum key.
    ("streams.num.standby.replicas", "", "group.streams.max.standby.replicas"),
];

/// Checks a group's overrides against each other and against the broker's bounds.
/// `broker_value` returns the effective value of a broker key on this node.
pub fn validate_group(
    overrides: &BTreeMap<String, String>,
    broker_value: impl Fn(&str) -> Option<String>,
) -> Result<(), ConfigError> {
    // `least` and `most` are the names of broker keys, and the messages quote those names.
    for (name, least, most) in GROUP_BOUNDS {
        // The caller has already checked each value by itself, so an override always parses.
        let Some(value) = overrides.get(name).and_then(|value| value.trim().parse::<i64>().ok()) else { continue };
        let bound = |key: &str| {
            Some(key)
                .filter(|key| !key.is_empty())
                .and_then(&broker_value)
                .and_then(|value| value.trim().parse::<i64>().ok())
        };
        if bound(least).is_some_and(|least| value < least) {
            return Err(ConfigError::conflict(name, value.to_string(), format!("it must be at least {least}")));
        }
        if bound(most).is_some_and(|most| value > most) {
            return Err(ConfigError::conflict(name, value.to_string(), format!("it must be at most {most}")));
        }
    }

    // The options combine the overrides with the broker's defaults, so this also finds a conflict between the two.
    let options = GroupOptions::resolve(overrides, broker_value);
    // Unlike the streams check below, this one needs no test for an override: the broker's own consumer heartbeat
    // interval and session timeout are validated at startup.
    if options.consumer_heartbeat_interval_ms >= options.consumer_session_timeout_ms {
        let name = "consumer.heartbeat.interval.ms";
        let value = options.consumer_heartbeat_interval_ms;
        return Err(ConfigError::conflict(name, value.to_string(), "it must be less than consumer.session.timeout.ms"));
    }

    // A group that sets neither key is not rejected for a conflict between the broker's own defaults.
    let sets_streams_timing =
        overrides.contains_key("streams.heartbeat.interval.ms") || overrides.contains_key("streams.session.timeout.ms");
    if sets_streams_timing && options.streams_heartbeat_interval_ms >= options.streams_session_timeout_ms {
        let name = "streams.heartbeat.interval.ms";
        let value = options.streams_heartbeat_interval_ms;
        return Err(ConfigError::conflict(name, value.to_string(), "it must be less than streams.session.timeout.ms"));
    }
    validate_share_group(overrides, &options)
}

/// Checks a share group's heartbeat interval, if the group overrides its timing, and its dead-letter topic.
fn validate_share_group(overrides: &BTreeMap<String, String>, options: &GroupOptions) -> Result<(), ConfigError> {
    let name = "share.heartbeat.interval.ms";
    let interval = options.share_heartbeat_interval_ms;
    let sets_timing = overrides.contains_key(name) || overrides.contains_key("share.session.timeout.ms");
    if sets_timing && interval >= options.share_session_timeout_ms {
        return Err(ConfigError::conflict(name, interval.to_string(), "it must be less than share.session.timeout.ms"));
    }

    let topic = options.errors_deadletterqueue_topic_name.as_str();
    // An empty name means no dead-letter topic. The prefix `__` marks internal topics.
    if !topic.is_empty() && (topic.starts_with("__") || types::validate_topic_name(topic).is_err()) {
        let reason = "it must be a valid topic name that does not start with `__`";
        return Err(ConfigError::conflict("errors.deadletterqueue.topic.name", topic, reason));
    }
    Ok(())
}

/// Checks a topic's overrides against each other.
pub fn validate_topic(
    overrides: &BTreeMap<String, String>,
    broker_value: impl Fn(&str) -> Option<String>,
) -> Result<(), ConfigError> {
    for (name, value) in overrides {
        validate(Scope::Topic, name, value)?;
    }
    let options = TopicOptions::resolve(overrides, &broker_value);
    // A conflict between the broker's defaults must not prevent every topic, least of all the internal ones.
    let sets_lag = overrides.contains_key("min.compaction.lag.ms") || overrides.contains_key("max.compaction.lag.ms");
    if sets_lag && options.min_compaction_lag_ms > options.max_compaction_lag_ms {
        let reason = format!("it must not exceed max.compaction.lag.ms, which is {}", options.max_compaction_lag_ms);
        return Err(ConfigError::conflict("min.compaction.lag.ms", options.min_compaction_lag_ms.to_string(), reason));
    }
    // Tiered and diskless topics have further rules, about their local retention and copy lag.
    crate::remote_options::check(overrides, &options, &broker_value)
}

/// The definition of a key. The name of a broker key may have a listener prefix, which `base_key` ignores.
fn row(scope: Scope, name: &str) -> Result<&'static Key, ConfigError> {
    let key = if scope == Scope::Broker { base_key(name) } else { find(scope, name) };
    key.ok_or_else(|| ConfigError::unknown(scope, name))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    }

    fn refused(pairs: &[(&str, &str)]) -> String {
        validate_topic(&map(pairs), |_| None).unwrap_err().key().to_owned()
    }

    #[test]
    fn values_are_checked_by_scope() {
        assert!(validate(Scope::Topic, "retention.ms", "-1").is_ok());
        assert!(validate(Scope::Topic, "retention.ms", "-2").is_err());
        assert!(validate(Scope::Broker, "log.retention.ms", "-2").is_ok());
        assert!(validate(Scope::Group, "consumer.session.timeout.ms", "0").is_err());
    }

    #[test]
    fn group_overrides_must_be_within_the_brokers_bounds() {
        let broker = |name: &str| match name {
            "group.consumer.min.session.timeout.ms" => Some("1000".to_owned()),
            "group.consumer.max.session.timeout.ms" => Some("60000".to_owned()),
            _ => None,
        };
        let with = |value: &str| {
            let set = BTreeMap::from([("consumer.session.timeout.ms".to_owned(), value.to_owned())]);
            validate_group(&set, broker)
        };
        assert!(with("50000").is_ok());
        assert!(with("999").is_err() && with("60001").is_err());
        assert!(with("5000").is_err(), "members would not be heard of within their session");
        let error = validate(Scope::Topic, "log.retention.ms", "1").unwrap_err();
        assert!(matches!(error, ConfigError::Unknown { .. }));
    }

    #[test]
    fn share_group_keys_are_checked() {
        let broker = |name: &str| find(Scope::Broker, name)?.default_text().map(str::to_owned);
        for (name, valid, invalid) in [
            ("share.record.lock.duration.ms", "15000", "14999"),
            ("share.delivery.count.limit", "10", "11"),
            ("share.partition.max.record.locks", "4000", "4001"),
            ("share.session.timeout.ms", "60000", "60001"),
            ("errors.deadletterqueue.topic.name", "dlq.a", "__consumer_offsets"),
            ("errors.deadletterqueue.topic.name", "", "dlq a"),
        ] {
            assert_eq!(validate_group(&map(&[(name, valid)]), broker), Ok(()));
            assert_eq!(validate_group(&map(&[(name, invalid)]), broker).unwrap_err().key(), name);
        }
    }

    #[test]
    fn only_some_broker_keys_change_at_run_time() {
        assert!(is_dynamic("log.retention.ms"));
        assert!(is_dynamic("listener.name.outside.ssl.keystore.location"));
        assert!(!is_dynamic("log.retention.hours"));
        assert!(!is_dynamic("no.such.key"));
    }

    #[test]
    fn change_is_rejected_if_the_update_mode_forbids_it() {
        let refusal =
            |name, for_all| matches!(validate_broker_change(name, "1", for_all), Err(ConfigError::NotDynamic { .. }));
        assert!(refusal("node.id", false));
        assert!(refusal("ssl.keystore.location", true));
        assert!(!refusal("ssl.keystore.location", false));
        assert!(refusal("listener.name.a.max.connections", true));
        assert!(!refusal("max.connections", true));
        assert!(matches!(validate_broker_change("max.connections", "x", true), Err(ConfigError::Invalid { .. })));
    }

    #[test]
    fn values_that_ask_for_a_missing_feature_are_rejected() {
        for (scope, name, asking, harmless) in [
            (Scope::Topic, "preallocate", "true", "false"),
            (Scope::Broker, "log.dir.failure.timeout.ms", "1", "30000"),
            (Scope::Group, "streams.num.warmup.replicas", "5", "2"),
        ] {
            assert!(matches!(check_supported(scope, name, asking), Err(ConfigError::Unsupported { .. })), "{name}");
            assert_eq!(check_supported(scope, name, harmless), Ok(()), "{name}");
        }
        assert_eq!(check_supported(Scope::Topic, "remote.log.delete.on.disable", "true"), Ok(()));
        assert_eq!(check_supported(Scope::Broker, "num.io.threads", "3"), Ok(()));
    }

    #[test]
    fn dynamic_change_cannot_name_a_class() {
        for name in ["ssl.engine.factory.class", "principal.builder.class", "metric.reporters"] {
            let refused = validate_broker_change(name, "com.example.Mine", false);
            assert!(matches!(refused, Err(ConfigError::NotDynamic { .. })), "{name}: {refused:?}");
            let default = find(Scope::Broker, name).unwrap().default_text().unwrap_or_default();
            assert_eq!(validate_broker_change(name, default, false), Ok(()), "{name}");
        }
    }

    #[test]
    fn topic_overrides_must_be_consistent() {
        assert!(validate_topic(&map(&[("min.compaction.lag.ms", "5")]), |_| None).is_ok());
        let pairs = [("min.compaction.lag.ms", "5"), ("max.compaction.lag.ms", "4")];
        assert_eq!(refused(&pairs), "min.compaction.lag.ms");
        let pairs = [("remote.storage.enable", "true"), ("retention.ms", "10"), ("local.retention.ms", "11")];
        assert_eq!(refused(&pairs), "local.retention.ms");
        let pairs = [("remote.storage.enable", "true"), ("retention.bytes", "10"), ("local.retention.bytes", "-1")];
        assert_eq!(refused(&pairs), "local.retention.bytes");
        assert!(validate_topic(&map(&[("retention.ms", "10"), ("local.retention.ms", "11")]), |_| None).is_ok());
        assert_eq!(refused(&[("retention.ms", "x")]), "retention.ms");
    }
}
