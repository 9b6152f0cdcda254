//! The config rules that the controller needs, derived from the table of keys.

use std::collections::BTreeMap;
use std::sync::Arc;

use broker_state::telemetry::Subscription;
use config::{BrokerLayers, ConfigError, Scope, Settings};
use controller_client::live_config::{LiveConfig, in_file};
use metadata::controller::{ConfigRules, EffectiveConfig};
use metadata::image::{ConfigResourceType, Configs};
use metadata::state::all_topics;
use metadata::{ClusterImage, ConfigResource, Refusal};
use remote_storage::catalog_topic::{self, CATALOG_TOPIC};
use remote_storage::topic_rules;
use security::jaas::LoginModule;
use security::sasl::Mechanism;
use types::{CHANGE_HISTORY, ErrorCode, SharedSort, Str};

/// CreateTopics responses omit longer defaults. Only padding makes a default this long, and the response would repeat
/// it for every topic.
const MAX_DEFAULT_LENGTH: usize = 512;

/// The broker key with the time up to which an operator has dismissed the reports of lost records.
pub(crate) const DISMISSED_LOSSES_KEY: &str = "vltava.lost.records.dismissed.ms";
const MECHANISMS: &str = "sasl.enabled.mechanisms";

/// The table of keys, with this node's settings for the defaults.
#[derive(Debug)]
pub(crate) struct KeyTable {
    settings: Arc<Settings>,
}

impl KeyTable {
    pub(crate) fn new(settings: Arc<Settings>) -> KeyTable {
        KeyTable { settings }
    }

    /// Rejects a change of the mechanisms. An operator would otherwise believe that a mechanism is disabled while
    /// clients can still use it.
    fn check_mechanisms(&self, changed: &Settings) -> Result<(), Refusal> {
        let mut with_sasl =
            self.settings.listeners().all.iter().filter(|listener| listener.security_protocol.has_sasl());
        // `None` stands for no SASL mechanism: the key has at most the listener's prefix.
        let differs = |name: &str| {
            changed.listener_value(name, None, MECHANISMS) != self.settings.listener_value(name, None, MECHANISMS)
        };
        let Some(listener) = with_sasl.find(|listener| differs(&listener.name)) else { return Ok(()) };
        let message = format!(
            "{MECHANISMS} of listener {} cannot be changed dynamically: edit the configuration file and restart; if \
             it was set dynamically, delete the dynamic config",
            listener.name
        );
        Err(Refusal::new(ErrorCode::InvalidConfig, message))
    }

    /// Checks the rules between the keys of one resource. Each value is already valid by itself.
    fn check_together(&self, scope: Scope, configs: &BTreeMap<String, String>) -> Result<(), ConfigError> {
        match scope {
            // The node must be able to apply the keys together. Otherwise it would ignore some of them. They are laid
            // over this node's file as one layer, so the second layer is empty.
            Scope::Broker => match self.settings.overlaid(configs, &BTreeMap::new()) {
                Ok(_) => Ok(()),
                Err(errors) => errors.into_iter().next().map_or(Ok(()), Err),
            },
            Scope::Group => config::validate_group(configs, |name| self.default_of(name)),
            Scope::Topic => config::validate_topic(configs, |name| self.default_of(name)),
        }
    }

    /// The value that a key has on this node without dynamic configs.
    fn default_of(&self, name: &str) -> Option<String> {
        in_file(&self.settings, name)
    }
}

/// The table of keys for a resource type. `None` for the others, including client metrics subscriptions.
fn scope_of(kind: ConfigResourceType) -> Option<Scope> {
    match kind {
        ConfigResourceType::TOPIC => Some(Scope::Topic),
        ConfigResourceType::BROKER => Some(Scope::Broker),
        ConfigResourceType::GROUP => Some(Scope::Group),
        _ => None,
    }
}

/// Converts the configs to the `String` map that the `config` crate takes.
fn plain(configs: &Configs) -> BTreeMap<String, String> {
    configs.iter().map(|(name, value)| (String::from(name.clone()), String::from(value.clone()))).collect()
}

/// Accepts only Kafka's own login module for the mechanism in the key, or for any supported mechanism if the key names
/// none. With other modules, a principal that could alter configs made Kafka's nodes download and run code
/// (CVE-2025-27819). The error omits the options, because they include passwords.
fn check_login(name: &str, value: &str) -> Result<(), Refusal> {
    let Some(prefix_of_key) =
        name.strip_suffix("sasl.jaas.config").filter(|prefix| prefix.is_empty() || prefix.ends_with('.'))
    else {
        return Ok(());
    };
    // In `listener.name.LISTENER.MECHANISM.sasl.jaas.config`, the mechanism is the last part before the prefix's final
    // dot.
    let of_key = prefix_of_key.split('.').rev().nth(1).and_then(|name| Mechanism::parse(&name.to_uppercase()));
    let rejected = |reason: String| Refusal::new(ErrorCode::InvalidConfig, format!("{name}: {reason}"));

    if config::has_variable(value) {
        return Err(rejected(
            "config provider variables are resolved only in the node's configuration file: use the literal value"
                .to_owned(),
        ));
    }

    let modules = LoginModule::parse(value).map_err(|error| rejected(error.to_string()))?;
    let is_supported = |module: &LoginModule| {
        let mut meant = Mechanism::ALL.iter().filter(|known| of_key.is_none_or(|mechanism| mechanism == **known));
        meant.any(|mechanism| mechanism.login_module() == module.class)
    };
    match modules.iter().find(|module| !is_supported(module)) {
        Some(module) => Err(rejected(format!("the login module {} is not supported for this key", module.class))),
        None => Ok(()),
    }
}

/// Checks the syntax of the rules that map Kerberos principals to user names. Other keys pass.
fn check_name_rules(name: &str, value: &str) -> Result<(), Refusal> {
    if !name.ends_with(broker_state::authentication::RULES_KEY) {
        return Ok(());
    }
    let rules: Vec<&str> = value.split(',').map(str::trim).filter(|rule| !rule.is_empty()).collect();
    let rejected = |error| Refusal::new(ErrorCode::InvalidConfig, format!("{name}: {error}"));
    kerberos::NameRules::parse(&rules).map(drop).map_err(rejected)
}

/// The time of a dismissal, up to which an operator has accepted the reported losses of records. One near the largest
/// number is ignored, because no later loss could follow it.
pub(crate) fn dismissal_time(time_ms: i64) -> Option<i64> {
    (time_ms < 1 << 60).then_some(time_ms)
}

/// The stored dismissal, if the new one is earlier. Each broker prints a command with its own time, and an
/// operator may run these in any order.
/// The result is the key and the value to store instead, so that the time never moves back.
fn later_dismissal(key: &str, present: &Configs, configs: &Configs) -> Option<(Str, Str)> {
    let time = |configs: &Configs| configs.get(key)?.trim().parse::<i64>().ok();
    let stored = time(present).and_then(dismissal_time)?;
    (time(configs)? < stored).then(|| (key.into(), stored.to_string().into()))
}

fn invalid_config(error: ConfigError) -> Refusal {
    Refusal::new(ErrorCode::InvalidConfig, error.to_string())
}

/// Checks one key and its value, without the resource's other keys.
fn check_alone(resource: &ConfigResource, name: &Str, value: &Str) -> Result<(), Refusal> {
    match scope_of(resource.kind) {
        Some(Scope::Broker) => {
            // A broker resource with the empty name holds the cluster-wide defaults.
            match config::validate_broker_change(name, value, resource.name.is_empty()) {
                // Kafka keeps broker keys that it does not know: plug-ins read them.
                Err(ConfigError::Unknown { .. }) => {}
                checked => checked.map_err(invalid_config)?,
            }
            // `all_topics::KEY` is `vltava.backup.all.topics`. Like the balancer's keys except its rate, it cannot be
            // set for one broker.
            let is_of_balancer =
                name.starts_with("vltava.balancer.") && name.as_str() != "vltava.balancer.bytes.per.second";
            if (name.as_str() == all_topics::KEY || is_of_balancer) && !resource.name.is_empty() {
                let message = format!("{name} applies to the whole cluster; set it with --broker-defaults");
                return Err(Refusal::new(ErrorCode::InvalidConfig, message));
            }
            check_login(name, value)?;
            check_name_rules(name, value)
        }
        Some(scope) => config::validate(scope, name, value).map_err(invalid_config),
        // The only other resource that gets here is a client metrics subscription.
        None => Subscription::parse(&resource.name, &Configs::from([(name.clone(), value.clone())])).map(drop),
    }
}

/// Keeps `cleanup.policy=delete` on the topic with the history of changes. Its records have no keys, so compaction
/// would remove them all. Without a policy of its own, the topic could inherit `compact`.
fn check_history_policy(resource: &ConfigResource, present: &Configs, configs: &Configs) -> Result<(), Refusal> {
    let is_history = resource.kind == ConfigResourceType::TOPIC && resource.name.as_str() == CHANGE_HISTORY;
    let before = present.get("cleanup.policy");
    let after = configs.get("cleanup.policy");
    if is_history && before != after && after.is_none_or(|policy| policy.contains("compact")) {
        let message = format!(
            "{CHANGE_HISTORY} needs cleanup.policy=delete, because compaction would remove all its entries; to keep \
             them for ever, set retention.ms=-1"
        );
        return Err(Refusal::new(ErrorCode::InvalidConfig, message));
    }
    Ok(())
}

/// The configs without those that are invalid by themselves.
fn valid_part(resource: &ConfigResource, configs: &Configs) -> Configs {
    let mut valid = configs.clone();
    valid.retain(|name, value| check_alone(resource, name, value).is_ok());
    valid
}

impl ConfigRules for KeyTable {
    fn check(&self, resource: &ConfigResource, configs: &Configs) -> Result<(), Refusal> {
        self.check_change(resource, &Configs::new(), configs)
    }

    /// Checks the step from the stored configs (`present`) to `configs`. What is invalid already and stays unchanged is
    /// no error, because an earlier version of Kafka may have stored it under other rules.
    /// Each map has all of the resource's dynamic configs, not only the changed ones.
    fn check_change(&self, resource: &ConfigResource, present: &Configs, configs: &Configs) -> Result<(), Refusal> {
        let scope = scope_of(resource.kind);
        if scope.is_none() && resource.kind != ConfigResourceType::CLIENT_METRICS {
            let message = "configs of this resource type cannot be altered";
            return Err(Refusal::new(ErrorCode::InvalidRequest, message));
        }

        let changed = || configs.iter().filter(|(name, value)| present.get(*name) != Some(*value));
        for (name, value) in changed() {
            check_alone(resource, name, value)?;
        }
        check_history_policy(resource, present, configs)?;
        let valid = valid_part(resource, configs);
        // A resource without a scope is a client metrics subscription, which has its own parser.
        let Some(scope) = scope else { return Subscription::parse(&resource.name, &valid).map(drop) };

        // Check the rules between keys. A conflict that the stored configs have too is tolerated: its key is dropped
        // from both sides, and the check runs again.
        let mut before = plain(&valid_part(resource, present));
        let mut after = plain(&valid);
        while let Err(error) = self.check_together(scope, &after) {
            let is_stored = !present.is_empty() && self.check_together(scope, &before).as_ref() == Err(&error);
            if !is_stored {
                return Err(invalid_config(error));
            }
            // Only the first conflict is reported, and the stored one must not hide a new one.
            before.remove(error.key());
            // Without a key to remove, the same conflict would be found forever.
            if after.remove(error.key()).is_none() {
                break;
            }
        }

        // A change of the SASL mechanisms would have no effect before a restart. `overlaid` lays the new configs over
        // this node's file, so that `check_mechanisms` can compare the effective values.
        if scope == Scope::Broker
            && changed().any(|(name, _)| name.ends_with(MECHANISMS))
            && let Ok(together) = self.settings.overlaid(&after, &BTreeMap::new())
        {
            self.check_mechanisms(&together)?;
        }
        Ok(())
    }

    /// Rejects a value that is about to be stored if it requests a feature that Vltava does not support.
    fn check_new(&self, kind: ConfigResourceType, name: &str, value: &str) -> Result<(), Refusal> {
        let checked = scope_of(kind).map_or(Ok(()), |scope| config::check_supported(scope, name, value));
        checked.map_err(|error| Refusal::new(ErrorCode::InvalidConfig, error.to_string()))
    }

    /// Checks the step from `present` to `configs`, and returns further values that must be stored with them.
    fn check_transition(
        &self,
        resource: &ConfigResource,
        present: &Configs,
        configs: &Configs,
    ) -> Result<Vec<(Str, Str)>, Refusal> {
        if resource.kind == ConfigResourceType::GROUP {
            return Ok(Vec::from_iter(later_dismissal("vltava.share.deleted.records.dismissed.ms", present, configs)));
        }
        if resource.kind == ConfigResourceType::BROKER {
            return Ok(Vec::from_iter(later_dismissal(DISMISSED_LOSSES_KEY, present, configs)));
        }
        if resource.kind != ConfigResourceType::TOPIC {
            return Ok(Vec::new());
        }

        config::validate_topic_change(&resource.name, &plain(present), &plain(configs), &self.settings)
            .map_err(|error| Refusal::new(ErrorCode::InvalidConfig, error.to_string()))?;
        // The catalog topic lists the segments in the object store, and has rules of its own.
        if resource.name == CATALOG_TOPIC {
            return catalog_topic::check_configs(present, configs, &self.settings);
        }
        // Some settings imply others. For example, a diskless topic also has remote storage enabled.
        Ok(topic_rules::implied(&plain(present), &plain(configs), |name| self.default_of(name)))
    }

    /// Whether the cluster writes a backup to its object store. That needs `vltava.store.url`, and a plug-in's keys are
    /// not enough: Apache Kafka's brokers may still be there, and cannot lead a compacted tiered topic.
    fn has_backup(&self) -> bool {
        let has_url = self.settings.explicit("vltava.store.url").is_some();
        self.settings.has_store() && has_url && self.settings.get_bool("vltava.backup.enable")
    }

    fn is_list(&self, kind: ConfigResourceType, name: &str) -> bool {
        if kind == ConfigResourceType::CLIENT_METRICS {
            return Subscription::is_list(name);
        }
        let key = scope_of(kind).and_then(|scope| config::find(scope, name));
        key.is_some_and(|key| key.kind == config::Kind::List)
    }

    /// The value of a key that is not set. A topic's comes from this node's file, without the dynamic broker configs.
    fn default_value(&self, kind: ConfigResourceType, name: &str) -> Option<Str> {
        match scope_of(kind)? {
            Scope::Topic => {
                let nothing = BTreeMap::new();
                let layers =
                    BrokerLayers { dynamic_broker: &nothing, dynamic_default: &nothing, settings: &self.settings };
                config::resolve_topic(name, &nothing, &layers)?.value.map(Str::from)
            }
            Scope::Broker => self.default_of(name).map(Str::from),
            Scope::Group => config::find(Scope::Group, name)?.default_text().map(Str::from),
        }
    }

    /// All configs that a topic with these overrides has, sorted by name, for the CreateTopics response.
    fn effective_topic_configs(&self, configs: &Configs, image: &ClusterImage) -> Vec<EffectiveConfig> {
        // `LiveConfig` has the dynamic configs of this node and of all nodes, from which a topic inherits.
        let live = LiveConfig::of(image, self.settings.node_id());
        let layers = live.layers(&self.settings);
        // A value that only follows from another config is shown as a default.
        let set = topic_rules::without_implied(plain(configs));
        // Internal keys are left out. So are those that this node lists only if a topic sets them, such as the keys for
        // an object store that it does not have.
        let mut effective: Vec<EffectiveConfig> = config::keys(Scope::Topic)
            .filter(|key| key.importance != config::Importance::Internal)
            .filter(|key| self.settings.lists(key) || set.contains_key(key.name))
            .filter_map(|key| config::resolve_topic(key.name, &set, &layers))
            .map(|resolved| EffectiveConfig {
                value: resolved
                    .value
                    .filter(|value| value.len() <= MAX_DEFAULT_LENGTH || set.contains_key(&resolved.name[..]))
                    .map(Str::from),
                name: Str::from(resolved.name),
                read_only: resolved.read_only,
                source: resolved.source.code(),
                is_sensitive: resolved.sensitive,
            })
            .collect();
        effective.shared_sort_by(|one, other| one.name.cmp(&other.name));
        effective
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn diskless_topic_hides_its_implied_key_and_keeps_its_local_retention_as_a_tiered_one() {
        let set = |pairs: &[(&str, &str)]| pairs.iter().map(|it| (it.0.to_owned(), it.1.to_owned())).collect();
        let diskless: BTreeMap<String, String> = set(&[("diskless.enable", "true")]);
        let mut stored = diskless.clone();
        stored.extend(plain(&topic_rules::implied(&set(&[]), &diskless, |_| None).into_iter().collect()));
        assert!(stored.len() == 2 && config::validate_topic(&stored, |_| None).is_ok());
        assert_eq!(topic_rules::without_implied(stored.clone()), diskless);

        let mut tiered = stored.clone();
        tiered.remove("diskless.enable");
        let implied = plain(&topic_rules::implied(&stored, &tiered, |_| None).into_iter().collect());
        assert_eq!(implied, set(&[("local.retention.ms", "300000"), ("remote.storage.enable", "true")]));
    }

    fn configs(text: &str) -> Configs {
        text.split_whitespace().filter_map(|it| it.split_once('=')).map(|(a, b)| (a.into(), b.into())).collect()
    }

    #[test]
    fn backup_of_all_topics_needs_a_store_and_the_whole_cluster() {
        let mut pairs = Settings::zero_configuration_properties();
        pairs.push(("vltava.store.url".to_owned(), "file:///bucket".to_owned()));
        let with_store = KeyTable::new(Arc::new(Settings::from_properties(&pairs).unwrap().0));
        let without_store = KeyTable::new(Arc::new(Settings::zero_configuration()));

        let setting = configs("vltava.backup.all.topics=true");
        assert_eq!(with_store.check(&ConfigResource::cluster(), &setting), Ok(()));
        assert!(with_store.check(&ConfigResource::broker(1), &setting).is_err());
        assert!(without_store.check(&ConfigResource::cluster(), &setting).is_err());
    }

    #[test]
    fn dismissal_that_no_loss_could_follow_is_ignored_and_can_be_replaced() {
        assert_eq!(dismissal_time(i64::MAX), None);
        assert_eq!(dismissal_time(1_780_000_000_000), Some(1_780_000_000_000));
        assert!(later_dismissal("key", &configs("key=9223372036854775807"), &configs("key=5")).is_none());
        assert!(later_dismissal("key", &configs("key=6"), &configs("key=5")).is_some());
    }

    #[test]
    fn configs_stored_by_kafka_3_block_no_change_and_hide_no_error() {
        let rules = KeyTable::new(Arc::new(Settings::zero_configuration()));
        let topic = (ConfigResource::topic("t"), "retention.ms=1", "remote.storage.enable=true local.retention.ms=-1");
        let broker = (ConfigResource::broker(1), "max.connections=7", "max.connections.per.ip=0");
        let metrics = ConfigResource { kind: ConfigResourceType::CLIENT_METRICS, name: "m".into() };
        let metrics = (metrics, "interval.ms=1000", "interval.ms=1");
        for ((resource, valid, invalid), stored) in [
            (&topic, "message.format.version=2.8"),
            (&topic, "message.downconversion.enable=true"),
            (&topic, "message.timestamp.difference.max.ms=5"),
            (&topic, "segment.bytes=1000"),
            (&topic, "min.compaction.lag.ms=9 max.compaction.lag.ms=5"),
            (&broker, "log.segment.bytes=1000"),
            (&broker, "metric.reporters=com.example.Reporter"),
            (&broker, "log.dirs=/elsewhere"),
            (&metrics, "match=client_id=(?<=a"),
        ] {
            let change =
                |added: &str| rules.check_change(resource, &configs(stored), &configs(&format!("{stored} {added}")));
            assert!(rules.check(resource, &configs(stored)).is_err(), "{stored} cannot be set today");
            assert_eq!(change(valid), Ok(()), "{stored}");
            assert!(change(invalid).is_err(), "{invalid} beside {stored}");
        }
    }

    #[test]
    fn small_segments_of_kafka_3_get_the_smallest_size_and_not_the_default() {
        let options = config::TopicOptions::resolve(&plain(&configs("segment.bytes=1000")), |_| None);
        assert_eq!(options.segment_bytes, 1 << 20);
    }

    #[test]
    fn conflicting_node_settings_are_rejected() {
        let rules = KeyTable::new(Arc::new(Settings::zero_configuration()));
        let check = |pairs: &[(&str, &str)]| {
            let configs = pairs.iter().map(|(name, value)| (Str::from(*name), Str::from(*value))).collect();
            rules.check(&ConfigResource::cluster(), &configs).map_err(|refusal| refusal.code)
        };
        let zero_per_ip = ("max.connections.per.ip", "0");
        assert_eq!(check(&[zero_per_ip]), Err(ErrorCode::InvalidConfig), "it would reject every connection");
        assert_eq!(check(&[zero_per_ip, ("max.connections.per.ip.overrides", "127.0.0.1:5")]), Ok(()));
    }

    #[test]
    fn listener_mechanisms_cannot_change_dynamically() {
        let mut pairs = Settings::zero_configuration_properties();
        let own = [
            ("listener.security.protocol.map", "PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT"),
            ("inter.broker.listener.name", "PLAINTEXT"),
            ("sasl.enabled.mechanisms", "PLAIN"),
        ];
        pairs.extend(own.map(|(key, value)| (key.to_owned(), value.to_owned())));
        let rules = KeyTable::new(Arc::new(Settings::from_properties(&pairs).unwrap().0));
        for key in ["sasl.enabled.mechanisms", "listener.name.plaintext.sasl.enabled.mechanisms"] {
            let check = |value: &str| {
                rules.check(&ConfigResource::broker(1), &Configs::from([(Str::from(key), Str::from(value))]))
            };
            assert_eq!(check("PLAIN"), Ok(()));
            assert!(check("SCRAM-SHA-256").is_err_and(|refusal| refusal.message.contains("restart")), "{key}");
        }
    }

    #[test]
    fn login_module_must_be_kafkas_for_a_supported_mechanism() {
        let rules = KeyTable::new(Arc::new(Settings::zero_configuration()));
        let check = |name: &str, value: &str| {
            rules.check(&ConfigResource::broker(1), &Configs::from([(Str::from(name), Str::from(value))]))
        };
        let key = "listener.name.outside.plain.sasl.jaas.config";
        let own = "org.apache.kafka.common.security.plain.PlainLoginModule required user_a=\"a-secret\";";
        assert_eq!(check(key, own), Ok(()));
        let fetched = "com.sun.security.auth.module.JndiLoginModule required user.provider.url=\"ldap://a-secret\";";
        for (name, value) in [
            (key, fetched.to_owned()),
            ("sasl.jaas.config", fetched.to_owned()),
            (key, own.replace("plain.Plain", "scram.Scram")),
            (key, format!("{own} {fetched}")),
            (key, own.replace(';', "")),
            (key, own.replace("a-secret", "${env:PASSWORD}")),
        ] {
            let rejected = check(name, &value).expect_err("it is rejected");
            assert_eq!(rejected.code, ErrorCode::InvalidConfig);
            assert!(rejected.message.contains(name) && !rejected.message.contains("a-secret"), "{}", rejected.message);
        }
    }
}
