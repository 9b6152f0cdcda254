//! `Settings`: the validated static configuration of one node.
//!
//! Every broker key has a value here, which is its default if the file does not set it. Dynamic configs take precedence
//! over these values (`resolve.rs`), and `overlaid` combines the two.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;

use types::NodeId;

use crate::advice;
use crate::checks;
use crate::error::{ConfigError, Warning};
use crate::key::{Acted, DefaultValue, Key, Scope, Synonym};
use crate::listeners::{self, ListenerTexts, Listeners, host_port};
use crate::memory;
use crate::nearest::nearest;
use crate::providers::is_setting_of_a_provider;
use crate::quorum_voters::Voter;
use crate::remote_options::{DIRECT, DISKLESS};
use crate::secrets::{MASK, Masker};
use crate::store::{self, RemoteLogTopic, StoreConfig};
use crate::table::{find, keys};
use crate::valid::address_counts;
use crate::value::{Value, parse};

/// The settings of a node that starts without a file: a single combined broker and controller.
const ZERO_CONFIGURATION: &[(&str, &str)] = &[
    ("process.roles", "broker,controller"),
    ("node.id", "1"),
    ("listeners", "PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093"),
    ("controller.listener.names", "CONTROLLER"),
    ("log.dirs", "./vltava-data"),
    ("offsets.topic.replication.factor", "1"),
    ("transaction.state.log.replication.factor", "1"),
    ("transaction.state.log.min.isr", "1"),
    ("share.coordinator.state.topic.replication.factor", "1"),
    ("share.coordinator.state.topic.min.isr", "1"),
    ("group.initial.rebalance.delay.ms", "0"),
    ("group.consumer.assignment.interval.ms", "0"),
    ("group.share.assignment.interval.ms", "0"),
    ("group.streams.initial.rebalance.delay.ms", "0"),
    ("group.streams.assignment.interval.ms", "0"),
];

/// The validated configuration of one node.
#[derive(Clone, PartialEq)]
pub struct Settings {
    /// The keys that the configuration sets, as text. They include unknown keys and those with a listener prefix.
    explicit: BTreeMap<String, String>,
    /// The parsed value of every broker key, which is its default if it is not set.
    values: BTreeMap<&'static str, Value>,
    listeners: Listeners,
    store: Option<Box<StoreConfig>>,
}

impl Settings {
    /// Validates a file's settings. The last value of a duplicate key is used. The warnings are about keys that are
    /// unknown or have no effect. On failure, it returns all errors that it could find.
    pub fn from_properties(pairs: &[(String, String)]) -> Result<(Settings, Vec<Warning>), Vec<ConfigError>> {
        // `plain` converts sizes and durations such as `10GiB` or `7d` to the plain numbers that Kafka uses.
        let explicit: BTreeMap<String, String> =
            pairs.iter().map(|(key, value)| (key.clone(), crate::units::plain(key, value))).collect();
        // A file for ZooKeeper mode gets one error with the remedy, instead of one for each missing KRaft key.
        if let Some(error) = advice::zookeeper_mode(&explicit) {
            return Err(vec![error]);
        }

        // Check each key on its own. A doubtful value is taken literally, although it looks like a comment, shell
        // syntax or a Windows path.
        let mut errors = Vec::new();
        let mut warnings = advice::doubtful_values(&explicit);
        warnings.extend(explicit.iter().filter_map(|(name, value)| examine(name, value, &mut errors)));

        let mut values = BTreeMap::new();
        for key in keys(Scope::Broker) {
            match initial(key, &explicit) {
                Ok(value) => {
                    values.insert(key.name, value);
                }
                Err(error) => errors.push(error),
            }
        }
        // The rules between keys can read any key, so they need all values.
        if !errors.is_empty() {
            return Err(errors);
        }

        // The configs of the object store and the listeners are derived from the settings, and are filled in below.
        let mut settings = Settings { explicit, values, listeners: Listeners::default(), store: None };
        // This also removes the warnings about keys that the object store turns out to use.
        match store::of_node(&settings.explicit, &mut warnings) {
            Ok(store) => settings.store = store.map(Box::new),
            Err(error) => errors.push(error),
        }

        // These are the rules between keys, such as those for the node's roles and the quorum.
        checks::check(&settings, &mut errors);
        let resolved = listeners::resolve(&settings.listener_texts());
        match resolved {
            Ok(listeners) => settings.listeners = listeners,
            Err(found) => errors.extend(found),
        }
        if errors.is_empty() { Ok((settings, warnings)) } else { Err(errors) }
    }

    /// The settings of a node without a file: one broker and controller on localhost, with data in `./vltava-data` and
    /// one replica of each internal topic.
    pub fn zero_configuration() -> Settings {
        let (settings, _) = Settings::from_properties(&Settings::zero_configuration_properties())
            .expect("the built-in settings pass their own checks");
        settings
    }

    /// The same settings as key-value pairs, for callers that change some of them first.
    pub fn zero_configuration_properties() -> Vec<(String, String)> {
        ZERO_CONFIGURATION.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    }

    /// These settings with the dynamic configs applied: first the cluster-wide defaults, then this broker's.
    pub fn overlaid(
        &self,
        for_all: &BTreeMap<String, String>,
        for_this: &BTreeMap<String, String>,
    ) -> Result<Settings, Vec<ConfigError>> {
        let mut merged = self.explicit.clone();
        merged.extend(for_all.iter().chain(for_this).map(|(key, value)| (key.clone(), value.clone())));
        let merged: Vec<(String, String)> = merged.into_iter().collect();
        // The result keeps this node's memory budget, which may come from the machine and not from the file.
        Settings::from_properties(&merged).map(|(settings, _)| settings.within(self.get_long(memory::TOTAL)))
    }

    /// These settings for a machine or container with `memory_bytes` of memory. `vltava.memory.bytes` gets a value, and
    /// each memory limit is capped at its fraction of that budget.
    pub fn on_machine(self, memory_bytes: u64) -> Settings {
        match self.get_long(memory::TOTAL) {
            // A negative value selects the default, which depends on the machine.
            ..0 => self.within(memory::of_machine(memory_bytes)),
            total => self.within(total),
        }
    }

    /// Caps each memory limit at its fraction of a budget of `total` bytes. It changes nothing if `total` is not
    /// positive, as before `on_machine` has determined the budget.
    fn within(mut self, total: i64) -> Settings {
        if total > 0 {
            self.values.insert(memory::TOTAL, Value::Int(total));
            for (key, most) in memory::shares(total, self.has_store()) {
                self.values.insert(key, Value::Int(self.get_long(key).min(most)));
            }
            // The default for request memory depends on the connections' limit, so it is computed after that is capped.
            if self.explicit(memory::REQUESTS).is_none() {
                self.values.insert(memory::REQUESTS, Value::Int(memory::default_for_requests(&self)));
            }
        }
        self
    }

    /// The effective value of a key that is set to `value`, if [`Settings::on_machine`] changes it.
    pub fn in_force(&self, name: &str, value: &str) -> Option<i64> {
        memory::in_force(self.get_long(memory::TOTAL), self.has_store(), name, value)
    }

    /// The maximum number of serving threads that the memory budget allows.
    pub fn most_threads(&self) -> usize {
        // The conversion fails while the budget is still -1, and there is no limit then.
        usize::try_from(self.get_long(memory::TOTAL)).map_or(usize::MAX, |total| total / memory::THREAD_BYTES)
    }

    /// Warnings about the keys that [`Settings::on_machine`] has made smaller than they were set.
    pub fn held_down(&self) -> Vec<Warning> {
        memory::held_down(self)
    }

    /// The file's value for a key, if any. This includes listener-prefixed and unknown keys.
    pub fn explicit(&self, name: &str) -> Option<&str> {
        self.explicit.get(name).map(String::as_str)
    }

    /// The file's keys that begin with `prefix`, without it, and their values.
    pub fn with_prefix(&self, prefix: &str) -> Vec<(String, String)> {
        let pairs = self.explicit.iter();
        pairs.filter_map(|(key, value)| Some((key.strip_prefix(prefix)?.to_owned(), value.clone()))).collect()
    }

    /// The keys that the file has.
    pub(crate) fn explicit_keys(&self) -> impl Iterator<Item = &String> {
        self.explicit.keys()
    }

    /// The file's value for a key. As in Kafka, `node.id` and its older name `broker.id` are interchangeable.
    pub(crate) fn stated(&self, name: &str) -> Option<&str> {
        let other = match name {
            "node.id" => Some("broker.id"),
            "broker.id" => Some("node.id"),
            _ => None,
        };
        self.explicit(name).or_else(|| self.explicit(other?))
    }

    /// The value of a broker key. Panics if there is no such key, which is a bug.
    pub fn value(&self, name: &str) -> &Value {
        self.values.get(name).unwrap_or_else(|| panic!("`{name}` is no broker key"))
    }

    /// The value of a boolean key.
    pub fn get_bool(&self, name: &str) -> bool {
        match self.value(name) {
            Value::Bool(value) => *value,
            _ => panic!("`{name}` is no boolean key"),
        }
    }

    /// The value of an int or short key that always has one.
    pub fn get_int(&self, name: &str) -> i32 {
        i32::try_from(self.get_long(name)).unwrap_or_else(|_| panic!("`{name}` is a long key"))
    }

    /// The value of a long, int or short key that always has one.
    pub fn get_long(&self, name: &str) -> i64 {
        self.get_optional_long(name).unwrap_or_else(|| panic!("`{name}` has no value by default"))
    }

    /// The value of a long, int or short key that may have none.
    pub fn get_optional_long(&self, name: &str) -> Option<i64> {
        match self.value(name) {
            Value::Int(value) => Some(*value),
            Value::Null => None,
            _ => panic!("`{name}` is no whole number"),
        }
    }

    /// The value of a double key.
    pub fn get_double(&self, name: &str) -> f64 {
        match self.value(name) {
            Value::Double(value) => *value,
            _ => panic!("`{name}` is no double key"),
        }
    }

    /// The value of a string, class or password key. Empty if it has no value.
    pub fn get_str(&self, name: &str) -> &str {
        self.get_optional_str(name).unwrap_or_default()
    }

    /// The value of a string, class or password key, if it has one.
    pub fn get_optional_str(&self, name: &str) -> Option<&str> {
        match self.value(name) {
            Value::Text(value) => Some(value),
            Value::Null => None,
            _ => panic!("`{name}` is no text"),
        }
    }

    /// The items of a list key. Empty if it has no value.
    pub fn get_list(&self, name: &str) -> &[String] {
        match self.value(name) {
            Value::List(items) => items,
            Value::Null => &[],
            _ => panic!("`{name}` is no list"),
        }
    }

    /// The node's id: `node.id`, or `broker.id` if only that is set.
    pub fn node_id(&self) -> NodeId {
        self.get_int("node.id")
    }

    /// Whether this node is a broker.
    pub fn is_broker(&self) -> bool {
        self.get_list("process.roles").iter().any(|role| role == "broker")
    }

    /// Whether this node is a controller.
    pub fn is_controller(&self) -> bool {
        self.get_list("process.roles").iter().any(|role| role == "controller")
    }

    /// Where this node listens.
    pub fn listeners(&self) -> &Listeners {
        &self.listeners
    }

    /// The node's object store, if it has one.
    pub fn store(&self) -> Option<StoreConfig> {
        self.store.as_deref().cloned()
    }

    /// Whether the node has an object store.
    pub fn has_store(&self) -> bool {
        self.store.is_some()
    }

    /// Whether a description of configs includes this key while it is not set for a topic. Without an object store, a
    /// topic's list of keys equals Kafka's.
    pub fn lists(&self, key: &Key) -> bool {
        // Tools take these keys for a sign of Confluent's server, so only a broker key that the file sets is listed.
        if key.name.starts_with("confluent.") {
            return key.scope == Scope::Broker && self.explicit(key.name).is_some();
        }
        // `diskless.enable` and `vltava.diskless.direct` need an object store.
        self.has_store() || key.scope != Scope::Topic || ![DISKLESS, DIRECT].contains(&key.name)
    }

    /// The settings for creating `__remote_log_metadata`.
    pub fn remote_log_topic(&self) -> RemoteLogTopic {
        let replicas = self.get_int("offsets.topic.replication.factor") as i16;
        // `from_properties` has validated the keys if the node has a store, so only a node without one can fall back.
        RemoteLogTopic::from_pairs(&self.explicit, replicas).unwrap_or(RemoteLogTopic::with_replicas(replicas))
    }

    /// The host and port for metrics and health checks. `None` if that listener is disabled.
    pub fn metrics_listener(&self) -> Option<(String, u16)> {
        host_port(self.get_str("vltava.metrics.listener"))
    }

    /// The per-address overrides of the connection limit.
    pub fn connections_of_addresses(&self) -> Vec<(IpAddr, usize)> {
        // `from_properties` has validated the value, so the parsing cannot fail.
        address_counts(self.get_str("max.connections.per.ip.overrides")).unwrap_or_default()
    }

    /// The static voters of the quorum. Empty if the voters are stored in the metadata log.
    pub fn quorum_voters(&self) -> Vec<Voter> {
        self.get_list("controller.quorum.voters").iter().filter_map(|voter| Voter::parse(voter)).collect()
    }

    /// The name under which other controllers reach this node's listener on `host`. For a listener that binds all interfaces,
    /// it is this node's entry in the static voter list, or the machine's name if the quorum spans machines.
    pub fn controller_host(&self, host: &str, machine_name: fn() -> Option<String>) -> String {
        let is_wildcard = host.is_empty() || host.parse::<IpAddr>().is_ok_and(|address| address.is_unspecified());
        if !is_wildcard {
            return host.to_owned();
        }
        let own_voter = self.quorum_voters().into_iter().find(|voter| voter.id == self.node_id());
        let is_local = |server: &String| ["localhost:", "127.", "[::1]"].iter().any(|local| server.starts_with(local));
        let spans_machines = !self.get_list("controller.quorum.bootstrap.servers").iter().all(is_local);
        let machine = || machine_name().filter(|_| spans_machines);
        own_voter.map(|voter| voter.host).or_else(machine).unwrap_or_else(|| "localhost".to_owned())
    }

    /// The log directories: `log.dirs`, or `log.dir` if that is not set.
    pub fn log_dirs(&self) -> &[String] {
        match self.get_list("log.dirs") {
            [] => self.get_list("log.dir"),
            directories => directories,
        }
    }

    /// The directory of the metadata log.
    pub fn metadata_log_dir(&self) -> &str {
        let first = self.log_dirs().first().map(String::as_str).unwrap_or_default();
        self.get_optional_str("metadata.log.dir").unwrap_or(first)
    }

    /// The memory limit for requests in progress, in bytes: `queued.max.request.bytes` if it is set, otherwise
    /// `vltava.request.memory.bytes`. It is never less than the maximum size of one request.
    pub fn request_memory_bytes(&self) -> i64 {
        let largest = self.get_long("socket.request.max.bytes");
        match self.get_long("queued.max.request.bytes") {
            bytes if bytes > 0 => bytes.max(largest),
            _ => self.get_long("vltava.request.memory.bytes").max(largest),
        }
    }

    /// How long records are kept, in milliseconds; -1 means forever.
    pub fn retention_ms(&self) -> i64 {
        self.with_fallbacks("log.retention.ms").max(-1)
    }

    /// The age at which a log rolls a new segment, in milliseconds.
    pub fn log_roll_ms(&self) -> i64 {
        self.with_fallbacks("log.roll.ms")
    }

    /// The maximum random jitter that is subtracted from that age, in milliseconds.
    pub fn log_roll_jitter_ms(&self) -> i64 {
        self.with_fallbacks("log.roll.jitter.ms")
    }

    /// The time after which written records are flushed to disk, in milliseconds.
    pub fn flush_ms(&self) -> i64 {
        self.with_fallbacks("log.flush.interval.ms")
    }

    /// The value of a whole-number key. If it has none, the value of its first synonym that has one, converted to the
    /// key's unit.
    fn with_fallbacks(&self, name: &str) -> i64 {
        let key = find(Scope::Broker, name).unwrap_or_else(|| panic!("`{name}` is no broker key"));
        let fallback = |synonym: &Synonym| Some(self.get_optional_long(synonym.key)?.saturating_mul(synonym.factor));
        self.get_optional_long(name)
            .or_else(|| key.synonyms.iter().find_map(fallback))
            .unwrap_or_else(|| panic!("`{name}` and its fallbacks have no value by default"))
    }

    /// The unparsed values of the listener keys. Some rules depend on whether a key is set or has its default.
    fn listener_texts(&self) -> ListenerTexts<'_> {
        let default = |name| find(Scope::Broker, name).and_then(Key::default_text).unwrap_or_default();
        let text = |name| self.explicit(name).unwrap_or_else(|| default(name));
        ListenerTexts {
            listeners: text("listeners"),
            advertised: self.explicit("advertised.listeners"),
            protocol_map: text("listener.security.protocol.map"),
            protocol_map_is_set: self.explicit("listener.security.protocol.map").is_some(),
            controller_names: text("controller.listener.names"),
            inter_broker_name: self.explicit("inter.broker.listener.name"),
            inter_broker_protocol: self.explicit("security.inter.broker.protocol"),
            is_broker: self.is_broker(),
            is_controller: self.is_controller(),
        }
    }
}

impl fmt::Debug for Settings {
    /// Shows the file's settings, with passwords hidden.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown = |(name, value): (&String, &String)| {
            let key = base_key(name);
            // An unknown key may be a secret, so it is hidden too. `Masker` hides secrets within a value, such as a
            // URL's password.
            let hidden = key.is_none_or(Key::is_sensitive);
            (name.clone(), if hidden { MASK.to_owned() } else { Masker::default().mask(name, value) })
        };
        f.debug_map().entries(self.explicit.iter().map(shown)).finish()
    }
}

/// The definition of a broker key, also of one with the prefix of a listener: `listener.name.<name>.<key>` or
/// `listener.name.<name>.<mechanism>.<key>`.
pub(crate) fn base_key(name: &str) -> Option<&'static Key> {
    if let Some(key) = find(Scope::Broker, name) {
        return Some(key);
    }
    let (_, rest) = name.strip_prefix("listener.name.")?.split_once('.')?;
    // The second lookup skips the name of a SASL mechanism.
    find(Scope::Broker, rest).or_else(|| find(Scope::Broker, rest.split_once('.')?.1))
}

/// Checks one setting of the file in isolation. It reports an invalid value only for listener-prefixed keys, because
/// the others are validated when they are read with their defaults.
/// Returns a warning if the key is unknown or has no effect.
fn examine(name: &str, value: &str, errors: &mut Vec<ConfigError>) -> Option<Warning> {
    let Some(key) = base_key(name) else {
        // Config providers and embedded services have keys without a definition, which get no warning here.
        return Some(name).filter(|name| !is_setting_of_a_provider(name) && !is_key_of_a_service(name)).map(plugin_key);
    };
    // The names differ if the key has a listener prefix.
    if key.name != name
        && let Err(error) = parse(key, value)
    {
        errors.push(error.renamed(name));
    }
    // Ignoring a policy would allow what it rejects.
    if key.name.ends_with(".policy.class.name") && !value.trim().is_empty() {
        let reason = "Vltava runs no Java classes, so it would allow what the policy rejects; restrict those requests \
                      with ACLs, and remove the key";
        errors.push(ConfigError::Unsupported {
            key: name.to_owned(),
            value: value.to_owned(),
            reason: reason.to_owned(),
        });
    }
    // `NotYet` is a key that is not implemented, and `Inert` is one that does not apply to Vltava.
    match key.acted_on {
        Acted::Yes => None,
        Acted::NotYet(reason) => Some(Warning::NotYet { key: name.to_owned(), reason }),
        Acted::Inert(reason) => Some(Warning::Inert { key: name.to_owned(), reason }),
    }
}

/// A service inside the node checks its own keys, and so does the broker's client of the Schema Registry.
fn is_key_of_a_service(name: &str) -> bool {
    ["vltava.connect.", "vltava.console.", "vltava.proxy.", "vltava.registry.", "vltava.tables.", "confluent.ssl."]
        .iter()
        .any(|prefix| name.starts_with(prefix))
}

/// The warning for a key without a definition. Keys that Kafka hands to a tiered storage plug-in have its prefix, and
/// have no effect for the same reason as the plug-in's class path key. Any other key is unknown.
fn plugin_key(name: &str) -> Warning {
    // Each prefix, with the key whose reason applies to it.
    let owners = [
        ("rsm.config.", "remote.log.storage.manager.class.path"),
        ("rlmm.config.", "remote.log.metadata.manager.class.path"),
    ];
    let owner = owners.iter().find(|(prefix, _)| name.starts_with(prefix)).and_then(|(_, owner)| base_key(owner));
    match owner.map(|key| key.acted_on) {
        Some(Acted::NotYet(reason)) => Warning::NotYet { key: name.to_owned(), reason },
        Some(Acted::Inert(reason)) => Warning::Inert { key: name.to_owned(), reason },
        Some(Acted::Yes) | None => Warning::Unknown { key: name.to_owned(), nearest: nearest(Scope::Broker, name) },
    }
}

/// A broker key's value from the file, or its default.
fn initial(key: &Key, explicit: &BTreeMap<String, String>) -> Result<Value, ConfigError> {
    let older_name = if key.name == "node.id" { explicit.get("broker.id") } else { None };
    match (explicit.get(key.name).or(older_name), key.default) {
        (Some(text), _) => parse(key, text),
        (None, DefaultValue::Is(text)) => parse(key, text),
        (None, DefaultValue::Null) => Ok(Value::Null),
        (None, DefaultValue::Required) => {
            Err(ConfigError::Missing { key: key.name, remedy: format!("it is required on every node. {}", key.words) })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::is_sensitive;
    use crate::key::Kind;

    fn settings(changes: &[(&str, &str)]) -> Result<(Settings, Vec<Warning>), Vec<ConfigError>> {
        let mut pairs = Settings::zero_configuration_properties();
        pairs.extend(changes.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())));
        Settings::from_properties(&pairs)
    }

    fn error_message(changes: &[(&str, &str)]) -> String {
        let errors = settings(changes).unwrap_err();
        errors.iter().map(ConfigError::to_string).collect::<Vec<_>>().join("\n")
    }

    /// The warnings, except those that a node without a file also gets.
    fn warned(changes: &[(&str, &str)]) -> Vec<String> {
        let (_, usual) = settings(&[]).unwrap();
        let (_, warnings) = settings(changes).unwrap();
        warnings.iter().filter(|warning| !usual.contains(warning)).map(Warning::to_string).collect()
    }

    #[test]
    fn a_node_without_a_file_is_broker_and_controller() {
        let settings = Settings::zero_configuration();
        assert!(settings.is_broker() && settings.is_controller());
        assert_eq!(settings.node_id(), 1);
        assert_eq!(settings.log_dirs(), ["./vltava-data"]);
        assert_eq!(settings.metadata_log_dir(), "./vltava-data");
        assert!(settings.quorum_voters().is_empty());
        assert_eq!(settings.listeners().advertised[0].port, 9092);
        assert_eq!(settings.get_int("offsets.topic.replication.factor"), 1);
        assert_eq!(settings.get_str("vltava.durability"), "replicated-or-synced");
    }

    #[test]
    fn every_broker_key_can_be_read_by_its_type() {
        let settings = Settings::zero_configuration();
        for key in keys(Scope::Broker) {
            match key.kind {
                Kind::Bool => assert_eq!(Value::Bool(settings.get_bool(key.name)), *settings.value(key.name)),
                Kind::Double => assert_eq!(Value::Double(settings.get_double(key.name)), *settings.value(key.name)),
                Kind::Short | Kind::Int | Kind::Long => {
                    let number = settings.get_optional_long(key.name).map_or(Value::Null, Value::Int);
                    assert_eq!(number, *settings.value(key.name));
                }
                Kind::Str | Kind::Class | Kind::Password => {
                    let text = settings.get_optional_str(key.name).map(str::to_owned);
                    assert_eq!(text.map_or(Value::Null, Value::Text), *settings.value(key.name));
                }
                Kind::List if *settings.value(key.name) == Value::Null => {
                    assert!(settings.get_list(key.name).is_empty());
                }
                Kind::List => {
                    let items = settings.get_list(key.name).to_vec();
                    assert_eq!(Value::List(items), *settings.value(key.name));
                }
            }
        }
    }

    #[test]
    #[should_panic(expected = "`no.such.key` is no broker key")]
    fn reading_an_unknown_key_panics() {
        Settings::zero_configuration().get_int("no.such.key");
    }

    #[test]
    fn explicit_values_are_distinguished_from_defaults() {
        let (settings, _) = settings(&[("num.partitions", "1")]).unwrap();
        assert_eq!(settings.explicit("num.partitions"), Some("1"));
        assert_eq!(settings.explicit("message.max.bytes"), None);
        assert_eq!(settings.get_int("message.max.bytes"), 1_048_588);
    }

    #[test]
    fn all_errors_are_reported_together() {
        let errors = error_message(&[("num.partitions", "0"), ("log.preallocate", "maybe")]);
        assert!(errors.contains("num.partitions: `0` is not allowed; it must be at least 1"), "{errors}");
        assert!(errors.contains("log.preallocate: `maybe` is not allowed"), "{errors}");
    }

    #[test]
    fn missing_required_keys_are_reported() {
        let errors = Settings::from_properties(&[]).unwrap_err();
        let missing: Vec<&str> = errors.iter().map(ConfigError::key).collect();
        assert_eq!(missing, ["process.roles", "node.id", "controller.listener.names"]);
    }

    #[test]
    fn the_older_name_of_the_node_id_works() {
        let pairs: Vec<(String, String)> = Settings::zero_configuration_properties()
            .into_iter()
            .map(|(key, value)| if key == "node.id" { ("broker.id".to_owned(), "7".to_owned()) } else { (key, value) })
            .collect();
        assert_eq!(Settings::from_properties(&pairs).unwrap().0.node_id(), 7);
        assert!(error_message(&[("broker.id", "2")]).contains("broker.id"));
        assert!(settings(&[("broker.id", "1")]).is_ok());
    }

    #[test]
    fn retention_takes_the_finest_unit_that_is_set() {
        let retention = |changes: &[(&str, &str)]| settings(changes).unwrap().0.retention_ms();
        assert_eq!(retention(&[]), 604_800_000);
        assert_eq!(retention(&[("log.retention.hours", "1")]), 3_600_000);
        assert_eq!(retention(&[("log.retention.hours", "1"), ("log.retention.minutes", "2")]), 120_000);
        assert_eq!(retention(&[("log.retention.minutes", "2"), ("log.retention.ms", "3")]), 3);
        assert_eq!(retention(&[("log.retention.hours", "-1")]), -1);
    }

    #[test]
    fn rolling_and_flushing_fall_back_too() {
        let (settings, _) = settings(&[("log.roll.hours", "2"), ("log.flush.scheduler.interval.ms", "5000")]).unwrap();
        assert_eq!(settings.log_roll_ms(), 7_200_000);
        assert_eq!(settings.log_roll_jitter_ms(), 0);
        assert_eq!(settings.flush_ms(), 5000);
    }

    #[test]
    fn the_request_budget_holds_at_least_one_request() {
        let budget = |changes: &[(&str, &str)]| settings(changes).unwrap().0.request_memory_bytes();
        assert_eq!(budget(&[]), 4 << 30);
        assert_eq!(budget(&[("vltava.request.memory.bytes", "268435456")]), 268_435_456);
        let large = [("socket.request.max.bytes", "500000000"), ("vltava.connection.memory.bytes", "600000000")];
        assert_eq!(settings(&large).unwrap().0.on_machine(64 << 30).request_memory_bytes(), 500_000_000);
        assert_eq!(budget(&[("queued.max.request.bytes", "200000000")]), 200_000_000);
    }

    #[test]
    fn unknown_keys_are_named_with_the_nearest_one() {
        let warnings = warned(&[("log.retention.hour", "1")]);
        assert_eq!(warnings.len(), 1);
        assert!(warnings[0].ends_with("did you mean log.retention.hours?"), "{warnings:?}");
    }

    #[test]
    fn keys_without_effect_get_a_warning_with_the_reason() {
        let warnings = warned(&[("log.preallocate", "true"), ("num.io.threads", "8"), ("rsm.config.bucket", "b")]);
        assert_eq!(warnings.len(), 3);
        assert!(warnings.iter().any(|warning| warning.contains("segments are not preallocated")), "{warnings:?}");
        assert!(warnings.iter().any(|warning| warning.starts_with("num.io.threads is set but has no effect")));
        assert!(warned(&[("num.partitions", "3")]).is_empty());
    }

    #[test]
    fn listener_prefixes_are_recognised_and_checked() {
        assert!(warned(&[("listener.name.plaintext.max.connections", "10")]).is_empty());
        let error = error_message(&[("listener.name.plaintext.max.connections", "many")]);
        assert!(error.starts_with("listener.name.plaintext.max.connections: `many`"), "{error}");
        assert!(warned(&[("listener.name.outside.scram-sha-256.sasl.jaas.config", "x")]).is_empty());
    }

    #[test]
    fn passwords_are_not_shown() {
        let (settings, _) =
            settings(&[("ssl.key.password", "secret"), ("listener.name.a.ssl.key.password", "secret")]).unwrap();
        let shown = format!("{settings:?}");
        assert!(!shown.contains("secret") && shown.contains("ssl.key.password"), "{shown}");
    }

    #[test]
    fn listener_passwords_and_unknown_keys_are_sensitive() {
        for name in ["ssl.key.password", "listener.name.a.ssl.key.password", "plugin.token"] {
            assert!(is_sensitive(name), "{name}");
        }
        for name in ["retention.ms", "num.partitions", "listener.name.a.max.connections", "consumer.session.timeout.ms"]
        {
            assert!(!is_sensitive(name), "{name}");
        }
    }

    #[test]
    fn dynamic_configs_override_the_file() {
        let (settings, _) = settings(&[("message.max.bytes", "100")]).unwrap();
        let change = |value: &str| BTreeMap::from([("message.max.bytes".to_owned(), value.to_owned())]);
        let overlaid = settings.overlaid(&change("200"), &change("300")).unwrap();
        assert_eq!(overlaid.get_int("message.max.bytes"), 300);
        let overlaid = settings.overlaid(&change("200"), &BTreeMap::new()).unwrap();
        assert_eq!(overlaid.get_int("message.max.bytes"), 200);
        assert!(settings.overlaid(&change("-1"), &BTreeMap::new()).is_err());
    }

    #[test]
    fn policy_class_stops_the_start() {
        for key in ["create.topic.policy.class.name", "alter.config.policy.class.name"] {
            let message = error_message(&[(key, "com.example.Policy")]);
            assert!(message.starts_with(key) && message.ends_with("remove the key"), "{message}");
            assert!(settings(&[(key, "")]).is_ok());
        }
    }
}
