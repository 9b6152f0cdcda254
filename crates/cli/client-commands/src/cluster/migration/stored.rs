//! What an earlier version of Apache Kafka has stored and Vltava ignores: removed keys, values that are no longer
//! allowed, and quotas for host names.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use config::{ConfigError, Scope};
use vltava_client::{ConfigEntry, ConfigResource, ConfigSource, QuotaEntity, QuotaEntityKind};

use crate::cluster::findings::{Finding, some_of};

/// Warns of the dynamic configurations of an Apache Kafka cluster that would not take effect in Vltava. A key gets one
/// warning for all resources in which Vltava does not know it, and one for all in which its value is invalid.
pub(super) fn keys<'a>(resources: impl Iterator<Item = (&'a ConfigResource, &'a [ConfigEntry])>) -> Vec<Finding> {
    // By key and by whether it is unknown: the first error, and the resources that have the key. Topics, groups and
    // brokers have different keys, so the same key can be unknown for one resource and invalid for another.
    let mut found: BTreeMap<(&str, bool), (ConfigError, BTreeSet<String>)> = BTreeMap::new();
    for (resource, entries) in resources {
        for entry in entries {
            let Some((owner, error)) = check(&resource.name, entry) else { continue };
            let is_unknown = matches!(error, ConfigError::Unknown { .. });
            found.entry((&entry.name, is_unknown)).or_insert((error, BTreeSet::new())).1.insert(owner);
        }
    }

    // "Owners" are the topics, groups and brokers for which the key is set. `some_of` names the first few of them.
    let finding = |((key, is_unknown), (error, owners)): ((&str, bool), (ConfigError, BTreeSet<String>))| {
        let owners = some_of(&Vec::from_iter(owners));
        if is_unknown {
            return Finding::warning("dropped-key", format!("{key} will be dropped: it is set for {owners}"))
                .cause("Vltava does not have this key. It has no effect, is not shown, and blocks no change")
                .remedy(replacement(key));
        }
        Finding::warning("invalid-value", format!("{key} has a value that cannot be set in Vltava, for {owners}"))
            .cause(format!("{error}. The stored value blocks no change, but may not take effect"))
            .remedy("set an allowed value with `kafka-configs.sh --alter`, or delete the key")
    };
    found.into_iter().map(finding).collect()
}

/// Who has set this entry and what is wrong with it, if it is stored in the metadata log.
fn check(name: &str, entry: &ConfigEntry) -> Option<(String, ConfigError)> {
    // Vltava shows a topic's history of restores and mirrors as read-only entries, which no user has set.
    if entry.name.starts_with("vltava.") {
        return None;
    }
    let value = entry.value.as_deref().unwrap_or_default();
    let (owner, checked) = match entry.source {
        ConfigSource::DynamicTopic => (format!("topic {name}"), config::validate(Scope::Topic, &entry.name, value)),
        ConfigSource::Group => (format!("group {name}"), config::validate(Scope::Group, &entry.name, value)),
        ConfigSource::DynamicBroker => (format!("broker {name}"), config::validate(Scope::Broker, &entry.name, value)),
        ConfigSource::DynamicDefaultBroker => {
            ("all brokers".to_owned(), config::validate(Scope::Broker, &entry.name, value))
        }
        _ => return None,
    };
    // Apache Kafka hides passwords, and the values of keys that it does not know.
    let error = checked.err().filter(|error| entry.value.is_some() || matches!(error, ConfigError::Unknown { .. }))?;
    Some((owner, error))
}

/// The remedy for a removed key. Kafka has split `*.timestamp.difference.max.ms` into a limit for each direction.
fn replacement(key: &str) -> String {
    match key.strip_suffix("difference.max.ms") {
        Some(prefix) => {
            format!("to keep the limit, set {prefix}before.max.ms and {prefix}after.max.ms; then delete the key")
        }
        None => "delete the key with `kafka-configs.sh --alter --delete-config`".to_owned(),
    }
}

/// Warns of quotas whose `ip` entity is a host name, which Apache Kafka accepts.
pub(super) fn host_quotas<'a>(entities: impl Iterator<Item = &'a QuotaEntity>) -> Option<Finding> {
    // An entity without a name is the default for all addresses.
    let addresses = entities.filter_map(|entity| entity.0.get(&QuotaEntityKind::Ip)?.as_ref());
    let hosts: Vec<&String> = addresses.filter(|address| address.parse::<IpAddr>().is_err()).collect();
    let finding = Finding::warning("host-quotas", format!("connection quotas name hosts: {}", some_of(&hosts)))
        .cause("Vltava applies them only to IP addresses")
        .remedy("set the quotas for the hosts' addresses, and delete those for the names");
    (!hosts.is_empty()).then_some(finding)
}

#[cfg(test)]
mod tests {
    use vltava_client::ConfigValueKind;

    use super::*;

    fn entry(name: &str, value: Option<&str>, source: ConfigSource) -> ConfigEntry {
        ConfigEntry {
            name: name.to_owned(),
            value: value.map(str::to_owned),
            source,
            is_sensitive: false,
            is_read_only: false,
            kind: ConfigValueKind::Unknown,
            documentation: None,
            synonyms: Vec::new(),
        }
    }

    #[test]
    fn only_stored_keys_that_would_not_take_effect_are_reported() {
        let entries = [
            entry("message.format.version", None, ConfigSource::DynamicTopic),
            entry("message.downconversion.enable", Some("true"), ConfigSource::Default),
            entry("segment.bytes", Some("1000"), ConfigSource::DynamicTopic),
            entry("retention.ms", Some("1000"), ConfigSource::DynamicTopic),
            entry("log.segment.bytes", None, ConfigSource::DynamicBroker),
        ];
        let topics = [ConfigResource::topic("a"), ConfigResource::topic("b")];

        let found = keys(topics.iter().map(|topic| (topic, &entries[..])));
        assert_eq!(found.iter().map(|it| it.check).collect::<Vec<_>>(), ["dropped-key", "invalid-value"]);
        assert_eq!(found[0].problem, "message.format.version will be dropped: it is set for topic a, topic b");
    }

    #[test]
    fn quota_for_a_host_name_is_reported() {
        let ip = |name: Option<&str>| QuotaEntity([(QuotaEntityKind::Ip, name.map(str::to_owned))].into());
        assert_eq!(host_quotas([ip(None), ip(Some("::1"))].iter()), None);
        assert!(host_quotas([ip(Some("db.example"))].iter()).is_some());
    }
}
