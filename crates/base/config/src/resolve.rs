//! Resolves the effective value of a key and its source, as DescribeConfigs reports them.
//!
//! The order of precedence is: the topic's or group's override, this broker's dynamic config, the cluster-wide dynamic
//! default, the broker's file, and the default. At each level, a key takes precedence over its synonyms.

use std::collections::{BTreeMap, BTreeSet};

use crate::key::{Key, Kind, Scope, Synonym, Update};
use crate::layered::bounded;
use crate::remote_options::diskless_default;
use crate::settings::{Settings, base_key};
use crate::table::{find, keys};
use crate::value::canonical;

/// Where a value comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// Set for this topic.
    DynamicTopic,
    /// Set at run time for this broker.
    DynamicBroker,
    /// Set at run time for all brokers.
    DynamicDefaultBroker,
    /// Set in the broker's file.
    StaticBroker,
    /// Not set, so the default applies.
    Default,
    /// The level of one of the broker's loggers.
    DynamicBrokerLogger,
    /// Set for a subscription to clients' metrics.
    ClientMetrics,
    /// Set for this group.
    Group,
}

impl Source {
    /// The source's code in DescribeConfigs responses.
    pub fn code(self) -> i8 {
        match self {
            Source::DynamicTopic => 1,
            Source::DynamicBroker => 2,
            Source::DynamicDefaultBroker => 3,
            Source::StaticBroker => 4,
            Source::Default => 5,
            Source::DynamicBrokerLogger => 6,
            Source::ClientMetrics => 7,
            Source::Group => 8,
        }
    }
}

/// A key's value in one source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourcedValue {
    /// The key it was set under.
    pub name: String,
    /// The value as it was set, in that key's unit. `None` for passwords.
    pub value: Option<String>,
    /// The source.
    pub source: Source,
}

/// The effective configuration of one key.
#[derive(Clone, Debug, PartialEq)]
pub struct Resolved {
    /// The key.
    pub name: String,
    /// The effective value, in the key's unit. `None` for passwords and for keys without a value.
    pub value: Option<String>,
    /// Where it comes from.
    pub source: Source,
    /// The key's values in all sources, in order of precedence.
    pub synonyms: Vec<SourcedValue>,
    /// Whether it takes a restart to change it.
    pub read_only: bool,
    /// Whether its value is not shown.
    pub sensitive: bool,
    /// The type of its values.
    pub kind: Kind,
    /// The key's description.
    pub words: &'static str,
}

/// The sources of a broker's configuration.
#[derive(Clone, Copy, Debug)]
pub struct BrokerLayers<'a> {
    /// The dynamic configs of this broker.
    pub dynamic_broker: &'a BTreeMap<String, String>,
    /// The dynamic defaults of all brokers.
    pub dynamic_default: &'a BTreeMap<String, String>,
    /// The broker's file.
    pub settings: &'a Settings,
}

impl BrokerLayers<'_> {
    /// The value a broker key has, its default included; without the keys it falls back to.
    pub fn value(&self, name: &str) -> Option<String> {
        Some(self.values(&[name]).into_iter().next()?.1)
    }

    /// The keys that are set with a listener's prefix.
    pub fn of_listeners(&self) -> BTreeSet<&str> {
        // A key with a listener prefix cannot be a cluster-wide default, so those are not searched.
        let set = self.settings.explicit_keys().chain(self.dynamic_broker.keys());
        set.map(String::as_str).filter(|name| name.starts_with("listener.name.")).collect()
    }

    /// All values of these keys, each with its key and source, in order of precedence.
    fn values(&self, names: &[&str]) -> Vec<(String, String, Source)> {
        let mut values = Vec::new();
        let mut add = |source, get: &dyn Fn(&str) -> Option<String>| {
            for &name in names {
                values.extend(get(name).map(|value| (name.to_owned(), value, source)));
            }
        };
        add(Source::DynamicBroker, &|name| self.dynamic_broker.get(name).cloned());
        add(Source::DynamicDefaultBroker, &|name| self.dynamic_default.get(name).cloned());
        // `stated` returns the file's value, and treats `node.id` and `broker.id` as one key.
        add(Source::StaticBroker, &|name| self.settings.stated(name).map(str::to_owned));
        add(Source::Default, &|name| find(Scope::Broker, name)?.default_text().map(str::to_owned));
        values
    }
}

/// Resolves a key of a topic with these overrides. `None` for an unknown key.
pub fn resolve_topic(name: &str, overrides: &BTreeMap<String, String>, broker: &BrokerLayers<'_>) -> Option<Resolved> {
    let key = find(Scope::Topic, name)?;
    Some(resolve_with_overrides(key, overrides, Source::DynamicTopic, broker))
}

/// Resolves a key of a group with these overrides. `None` for an unknown key.
pub fn resolve_group(name: &str, overrides: &BTreeMap<String, String>, broker: &BrokerLayers<'_>) -> Option<Resolved> {
    let key = find(Scope::Group, name)?;
    Some(resolve_with_overrides(key, overrides, Source::Group, broker))
}

/// Resolves a key of a topic or a group. `source` is what to report for a value from `overrides`.
fn resolve_with_overrides(
    key: &'static Key,
    overrides: &BTreeMap<String, String>,
    source: Source,
    broker: &BrokerLayers<'_>,
) -> Resolved {
    // `canonical` prints a value as Kafka does after parsing it, for example a list without spaces and repeated items.
    let own = overrides.get(key.name).map(|value| (key.name.to_owned(), canonical(key, value.clone()), source));
    // A diskless topic, which replicates through the object store, has its own defaults for a few keys, such as a
    // limit on the inherited `segment.bytes`. They take precedence over the broker's values. For any other topic or
    // key, and for a group, `implied` is `None`.
    let implied = diskless_default(key.name, overrides, &|name| broker.value(name));
    let own = own.or(implied.map(|value| (key.name.to_owned(), value, Source::Default)));

    // The synonyms are the broker keys that this key falls back to.
    let names: Vec<&str> = key.synonyms.iter().map(|synonym| synonym.key).collect();
    let mut values: Vec<(String, String, Source)> = own.into_iter().chain(broker.values(&names)).collect();
    // The broker's values include the defaults of its keys, so this key's own default is the last resort.
    if values.is_empty() {
        values.extend(key.default_text().map(|text| (key.name.to_owned(), text.to_owned(), Source::Default)));
    }

    let effective = values.first().map(|(name, value, source)| {
        let is_own = matches!(source, Source::DynamicTopic | Source::Group);
        match key.synonyms.iter().find(|synonym| !is_own && synonym.key == name) {
            // Convert a broker key's value to this key's unit. A broker key may allow more values, so `bounded` takes
            // the nearest that this key allows, such as -1 for any negative retention time.
            Some(synonym) => bounded(key, synonym.scaled(value)),
            None => value.clone(),
        }
    });
    resolved(key, key.name, effective, values)
}

/// Resolves a broker key, which may have a listener's prefix. `None` for an unknown key.
pub fn resolve_broker(name: &str, broker: &BrokerLayers<'_>) -> Option<Resolved> {
    let key = base_key(name)?;
    // The names differ if `name` has a listener prefix. It then falls back to the plain key.
    let chain = if key.name == name { chain(key) } else { vec![name, key.name] };
    let mut values = broker.values(&chain);
    let own_first = values.iter().position(|(set, ..)| set == name).unwrap_or(values.len());
    if key.name == name {
        // The list starts at the requested key's first value, and is empty if it has none. So `log.retention.hours` is
        // described with its own value, even if `log.retention.ms` overrides it.
        values.drain(..own_first);
    } else {
        // A value with the listener's prefix takes precedence, whatever its source.
        values.sort_by_key(|(set, ..)| set != name);
    }
    // A plain key never takes a synonym's value, which may be in another unit. A prefixed key may take the plain key's.
    let effective =
        values.first().filter(|(set, ..)| set == name || key.name != name).map(|(_, value, _)| value.clone());
    Some(resolved(key, name, effective, values))
}

/// A broker key and its synonyms in other units, the finest unit first. All of them have the same chain.
fn chain(key: &'static Key) -> Vec<&'static str> {
    let falls_back_to = |other: &&Key| other.synonyms.iter().any(|synonym| is_unit_of(synonym, key));
    // The head is the key in the finest unit, whose synonyms are the others. Only it declares them.
    let head = if key.synonyms.is_empty() { keys(Scope::Broker).find(falls_back_to).unwrap_or(key) } else { key };
    std::iter::once(head.name).chain(head.synonyms.iter().map(|synonym| synonym.key)).collect()
}

/// Whether `synonym` is `key` as a coarser unit of another key. A synonym with the factor 1, such as
/// `log.flush.scheduler.interval.ms`, has a meaning of its own besides being a fallback.
fn is_unit_of(synonym: &Synonym, key: &Key) -> bool {
    synonym.factor != 1 && synonym.key == key.name
}

/// Assembles the result, and hides the values of a secret. `name` is the requested name, with any listener prefix.
/// `values` has the key, value and source of each candidate, in order of precedence.
fn resolved(key: &Key, name: &str, effective: Option<String>, values: Vec<(String, String, Source)>) -> Resolved {
    let sensitive = key.is_sensitive();
    let source = values.first().map_or(Source::Default, |(_, _, source)| *source);
    // Kafka returns the parsed value, except for keys with a listener's prefix.
    let is_parsed = source != Source::Default && name == key.name;
    let effective = effective.map(|text| if is_parsed { canonical(key, text) } else { text });
    let synonyms = values
        .into_iter()
        .map(|(name, value, source)| SourcedValue { name, value: Some(value).filter(|_| !sensitive), source })
        .collect();
    Resolved {
        name: name.to_owned(),
        value: effective.filter(|_| !sensitive),
        source,
        synonyms,
        read_only: key.update == Update::ReadOnly,
        sensitive,
        kind: key.kind,
        words: key.words,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    }

    /// A node with a file, cluster-wide dynamic defaults and dynamic configs of its own.
    struct Node {
        settings: Settings,
        default: BTreeMap<String, String>,
        broker: BTreeMap<String, String>,
    }

    impl Node {
        fn new(file: &[(&str, &str)], default: &[(&str, &str)], broker: &[(&str, &str)]) -> Node {
            let mut pairs = Settings::zero_configuration_properties();
            pairs.extend(map(file));
            let (settings, _) = Settings::from_properties(&pairs).unwrap();
            Node { settings, default: map(default), broker: map(broker) }
        }

        fn layers(&self) -> BrokerLayers<'_> {
            BrokerLayers { dynamic_broker: &self.broker, dynamic_default: &self.default, settings: &self.settings }
        }
    }

    fn sources(resolved: &Resolved) -> Vec<Source> {
        resolved.synonyms.iter().map(|synonym| synonym.source).collect()
    }

    #[test]
    fn sources_apply_in_order_of_precedence() {
        use Source::{Default, DynamicBroker, DynamicDefaultBroker, DynamicTopic, StaticBroker};
        let name = "message.max.bytes";
        let node = Node::new(&[(name, "1")], &[(name, "2")], &[(name, "3")]);
        let topic = resolve_topic("max.message.bytes", &map(&[("max.message.bytes", "4")]), &node.layers()).unwrap();
        assert_eq!((topic.value.as_deref(), topic.source), (Some("4"), DynamicTopic));
        assert_eq!(sources(&topic), [DynamicTopic, DynamicBroker, DynamicDefaultBroker, StaticBroker, Default]);
        let broker = resolve_broker(name, &node.layers()).unwrap();
        assert_eq!((broker.value.as_deref(), broker.source), (Some("3"), DynamicBroker));
        let node = Node::new(&[(name, "1")], &[(name, "2")], &[]);
        assert_eq!(resolve_broker(name, &node.layers()).unwrap().value.as_deref(), Some("2"));
        let node = Node::new(&[(name, "1")], &[], &[]);
        assert_eq!(resolve_broker(name, &node.layers()).unwrap().source, StaticBroker);
        let node = Node::new(&[], &[], &[]);
        let broker = resolve_broker(name, &node.layers()).unwrap();
        assert_eq!((broker.value.as_deref(), broker.source), (Some("1048588"), Default));
        assert!(!broker.read_only);
    }

    #[test]
    fn node_id_is_described_under_both_names() {
        let node = Node::new(&[("node.id", "7")], &[], &[]);
        for name in ["node.id", "broker.id"] {
            let resolved = resolve_broker(name, &node.layers()).unwrap();
            assert_eq!((resolved.value.as_deref(), resolved.source), (Some("7"), Source::StaticBroker), "{name}");
        }
    }

    #[test]
    fn a_topic_inherits_retention_in_its_own_unit() {
        let node = Node::new(&[("log.retention.hours", "2")], &[], &[]);
        let topic = resolve_topic("retention.ms", &map(&[]), &node.layers()).unwrap();
        assert_eq!((topic.value.as_deref(), topic.source), (Some("7200000"), Source::StaticBroker));
        assert_eq!(topic.synonyms[0].name, "log.retention.hours");
        assert_eq!(topic.synonyms[0].value.as_deref(), Some("2"));
        let node = Node::new(&[("log.retention.hours", "2")], &[("log.retention.ms", "9")], &[]);
        let topic = resolve_topic("retention.ms", &map(&[]), &node.layers()).unwrap();
        assert_eq!((topic.value.as_deref(), topic.source), (Some("9"), Source::DynamicDefaultBroker));
        let node = Node::new(&[("log.retention.hours", "-1")], &[], &[]);
        let topic = resolve_topic("retention.ms", &map(&[]), &node.layers()).unwrap();
        assert_eq!(topic.value.as_deref(), Some("-1"));
    }

    #[test]
    fn an_override_with_the_broker_keys_own_name_is_not_scaled() {
        let node = Node::new(&[], &[], &[]);
        let overrides = map(&[("min.insync.replicas", "2")]);
        let topic = resolve_topic("min.insync.replicas", &overrides, &node.layers()).unwrap();
        assert_eq!((topic.value.as_deref(), topic.source), (Some("2"), Source::DynamicTopic));
    }

    #[test]
    fn values_are_described_as_parsed() {
        let node = Node::new(&[("log.cleaner.min.cleanable.ratio", "0.30")], &[], &[("message.max.bytes", "+7")]);
        for (key, typed, parsed) in [
            ("min.cleanable.dirty.ratio", "5E-02", "0.05"),
            ("min.cleanable.dirty.ratio", "1", "1.0"),
            ("min.cleanable.dirty.ratio", "0", "0.0"),
            ("min.cleanable.dirty.ratio", "0.0004", "4.0E-4"),
            ("min.cleanable.dirty.ratio", "0.00045", "4.5E-4"),
            ("cleanup.policy", "compact, delete", "compact,delete"),
            ("cleanup.policy", "compact,compact", "compact"),
            ("retention.ms", " +86400000 ", "86400000"),
            ("unclean.leader.election.enable", "False", "false"),
        ] {
            let topic = resolve_topic(key, &map(&[(key, typed)]), &node.layers()).unwrap();
            assert_eq!((topic.value.as_deref(), topic.synonyms[0].value.as_deref()), (Some(parsed), Some(parsed)));
        }
        let inherited = resolve_topic("min.cleanable.dirty.ratio", &map(&[]), &node.layers()).unwrap();
        assert_eq!(inherited.value.as_deref(), Some("0.3"));
        assert_eq!(resolve_broker("message.max.bytes", &node.layers()).unwrap().value.as_deref(), Some("7"));
    }

    #[test]
    fn a_topic_key_without_broker_key_has_its_default() {
        let node = Node::new(&[], &[], &[]);
        let topic = resolve_topic("remote.storage.enable", &map(&[]), &node.layers()).unwrap();
        assert_eq!((topic.value.as_deref(), topic.source), (Some("false"), Source::Default));
        assert_eq!(resolve_topic("no.such.key", &map(&[]), &node.layers()), None);
    }

    #[test]
    fn a_group_falls_back_to_the_broker() {
        let node = Node::new(&[], &[("group.consumer.assignment.interval.ms", "7")], &[]);
        let name = "consumer.assignment.interval.ms";
        let group = resolve_group(name, &map(&[]), &node.layers()).unwrap();
        assert_eq!((group.value.as_deref(), group.source), (Some("7"), Source::DynamicDefaultBroker));
        let group = resolve_group(name, &map(&[(name, "8")]), &node.layers()).unwrap();
        assert_eq!((group.value.as_deref(), group.source), (Some("8"), Source::Group));
    }

    #[test]
    fn synonyms_in_other_units_are_described_from_the_requested_key() {
        let node = Node::new(&[("log.retention.minutes", "5")], &[], &[]);
        let names = |name| {
            let resolved = resolve_broker(name, &node.layers()).unwrap();
            resolved.synonyms.into_iter().map(|synonym| synonym.name).collect::<Vec<_>>()
        };
        assert_eq!(names("log.retention.minutes"), ["log.retention.minutes", "log.retention.hours"]);
        assert_eq!(names("log.retention.hours"), ["log.retention.hours"]);
        let milliseconds = resolve_broker("log.retention.ms", &node.layers()).unwrap();
        assert_eq!(milliseconds.value, None);
        let hours = resolve_broker("log.retention.hours", &node.layers()).unwrap();
        assert_eq!(hours.value.as_deref(), Some("168"));
        assert!(hours.read_only);
    }

    #[test]
    fn listener_key_falls_back_to_the_plain_key() {
        let name = "listener.name.plaintext.max.connections";
        let node = Node::new(&[("max.connections", "5")], &[], &[]);
        let resolved = resolve_broker(name, &node.layers()).unwrap();
        assert_eq!((resolved.name.as_str(), resolved.value.as_deref()), (name, Some("5")));
        let node = Node::new(&[("max.connections", "5")], &[], &[(name, "6")]);
        assert_eq!(resolve_broker(name, &node.layers()).unwrap().value.as_deref(), Some("6"));
        let node = Node::new(&[(name, "6")], &[], &[("max.connections", "5")]);
        assert_eq!(
            resolve_broker(name, &node.layers()).unwrap().value.as_deref(),
            Some("6"),
            "as the listener takes it"
        );
    }

    #[test]
    fn passwords_are_never_described() {
        let node = Node::new(&[("ssl.key.password", "secret")], &[], &[]);
        let resolved = resolve_broker("ssl.key.password", &node.layers()).unwrap();
        assert!(resolved.sensitive);
        assert_eq!(resolved.source, Source::StaticBroker);
        assert!(!format!("{resolved:?}").contains("secret"));
    }
}
