//! Copies topic configs from a mirror's source cluster. A value that an operator has changed in this cluster is kept.

use std::collections::{BTreeMap, BTreeSet};

use config::Scope;
use metadata::image::mirror::{MirroredTopic, key};
use metadata::image::{ConfigResourceType, Configs};
use types::Str;
use wire::mirror_update::{Config, Topic};
use wire::{DescribeConfigsRequest, describe_configs_request, describe_configs_response};

use super::Result;
use super::settings::MirrorSettings;
use super::source::{self, Source};
use super::view::{entry, removal};

const TOPICS_AT_ONCE: usize = 200;
/// The maximum number of warnings that `Source` collects.
const MAX_WARNINGS: usize = 20;
/// The `config_source` codes of DescribeConfigs for a value that is set for the topic, and for a built-in default.
const SET_FOR_TOPIC: i8 = 1;
const DEFAULT: i8 = 5;
/// Copied even if they are defaults, because this cluster's defaults could delete records that the source keeps. Each
/// key comes with the value that keeps all records, which replaces a value that is missing or invalid here.
const ALWAYS: &[(&str, &str)] = &[
    ("cleanup.policy", ""),
    ("retention.ms", "-1"),
    ("retention.bytes", "-1"),
    ("delete.retention.ms", "9223372036854775807"),
];
/// Copied also from the source brokers' settings and from another vendor's defaults, because applications depend on
/// them.
const INHERITED: &[&str] = &[
    "message.timestamp.type",
    "min.compaction.lag.ms",
    "max.compaction.lag.ms",
    config::SchemaOptions::STRATEGY_KEYS[0],
    config::SchemaOptions::STRATEGY_KEYS[1],
];
/// Copied wherever it comes from, because this cluster must accept every record that the source does.
const MAX_MESSAGE_BYTES: &str = "max.message.bytes";
/// The prefixes of the keys that are not copied, because their values depend on a cluster's brokers and storage.
const NEVER: &[&str] = &[
    "min.insync.",
    "unclean.",
    "leader.replication.",
    "follower.replication.",
    "remote.",
    "local.",
    "diskless.",
    "vltava.",
];
/// These are copied nevertheless, so that a topic keeps its Iceberg table and its deletion protection after a switch.
const OWN_KEYS: &[&str] = &["vltava.table.", "vltava.deletion.protection."];

/// The configs to copy, by topic.
/// The outer error is that of a request, and the inner one that of a topic. Warnings are collected in `source`.
pub(super) async fn read(source: &mut Source, names: &[Str]) -> Result<BTreeMap<Str, Result<Configs>>> {
    let mut found = BTreeMap::new();
    for names in names.chunks(TOPICS_AT_ONCE) {
        let resources = names.iter().map(|name| describe_configs_request::Resource {
            resource_type: ConfigResourceType::TOPIC.0,
            resource_name: name.clone(),
            // `None` requests all keys.
            configuration_keys: None,
            ..Default::default()
        });
        let request = DescribeConfigsRequest { resources: resources.collect(), ..Default::default() };
        // `source.any` is the broker that sent the last metadata.
        for result in source.ask(&source.any.clone(), &request).await?.results {
            let checked = source::check(result.error_code, "DescribeConfigs on the topic");
            // `detached` copies the text, so that it does not keep the whole response in memory.
            let name = result.resource_name.detached();
            let mut warn = |warning: String| {
                if source.config_warnings.len() < MAX_WARNINGS {
                    source.config_warnings.entry(warning).or_insert_with(|| name.clone());
                }
            };
            let configs = checked.map(|()| translate(&result.configs, &mut warn));
            found.insert(name, configs);
        }
    }
    Ok(found)
}

/// The warnings since the last call, each with the first topic that has it.
pub(super) fn take_warnings(source: &mut Source) -> Vec<Str> {
    let warnings = std::mem::take(&mut source.config_warnings).into_iter();
    warnings.map(|(warning, topic)| format!("{warning} (first in topic {topic})").into()).collect()
}

fn is_valid(name: &str, value: &str) -> bool {
    config::validate(Scope::Topic, name, value)
        .and_then(|()| config::check_supported(Scope::Topic, name, value))
        .is_ok()
}

/// Converts a topic's configs at the source into those to set here, and calls `warn` for each deviation.
/// Other versions and vendors have keys and values that mean nothing here. The result is always valid.
fn translate(described: &[describe_configs_response::Config], warn: &mut impl FnMut(String)) -> Configs {
    let mut configs = Configs::default();
    for config in described.iter().filter(|config| is_wanted(config)) {
        // The source returns no value for a key that is unset or sensitive.
        let Some(value) = &config.value else { continue };
        if is_valid(&config.name, value) {
            configs.insert(config.name.detached(), value.detached());
        } else {
            warn(format!("the source's {} is not copied, because the key or its value is not supported", config.name));
        }
    }

    // These keys always get a value. Of an unsupported cleanup policy, the parts that Kafka knows are kept. If there
    // are none, the policy is empty, which keeps all records.
    for (name, keep_all) in ALWAYS {
        let value = described.iter().find(|config| config.name == *name).and_then(|config| config.value.as_deref());
        let translated = match value {
            Some(value) if is_valid(name, value) => value.to_owned(),
            Some(value) if *name == "cleanup.policy" => {
                let policies = ["compact", "delete"].into_iter();
                policies.filter(|policy| value.to_ascii_lowercase().contains(policy)).collect::<Vec<_>>().join(",")
            }
            _ => (*keep_all).to_owned(),
        };
        match value {
            Some(value) if value == translated => {}
            Some(value) => warn(format!("the source's {name}={value} becomes {name}={translated} here")),
            None => warn(format!("the source reports no {name}, so {name}={translated} keeps all records here")),
        }
        configs.insert((*name).into(), translated.into());
    }

    // This cluster would reject a maximum lag below the minimum, although each value is valid. A missing minimum is
    // `None`, which is less than any `Some`.
    let lag = |name: &str| configs.get(name).and_then(|value| value.trim().parse::<i64>().ok());
    if lag("max.compaction.lag.ms").is_some_and(|max| lag("min.compaction.lag.ms") > Some(max)) {
        warn("the source's max.compaction.lag.ms is not copied, because it is below min.compaction.lag.ms".to_owned());
        configs.remove("max.compaction.lag.ms");
    }
    configs
}

/// Whether a config is copied, apart from [`ALWAYS`].
fn is_wanted(config: &describe_configs_response::Config) -> bool {
    let name = config.name.as_str();
    // Another vendor may report its own value as the default, so the value is compared too.
    let is_kafkas_default = || {
        let default = config::find(Scope::Topic, name).and_then(|key| key.default_text());
        config.config_source == DEFAULT && config.value.as_deref() == default
    };
    let is_set = config.config_source == SET_FOR_TOPIC || (INHERITED.contains(&name) && !is_kafkas_default());
    (is_set || name == MAX_MESSAGE_BYTES)
        && ALWAYS.iter().all(|(always, _)| *always != name)
        && (OWN_KEYS.iter().any(|start| name.starts_with(start)) || !NEVER.iter().any(|start| name.starts_with(start)))
}

/// A change of one config. `None` removes it.
pub(super) fn config(name: &str, value: Option<&Str>) -> Config {
    Config { name: name.into(), value: value.cloned(), ..Config::default() }
}

/// Adds the configs that have changed at the source to `update`. Its `entries` change the topic's stored mirror state,
/// and its `configs` the topic itself. `before` has both as they are, and is `None` if the topic is new in the mirror.
pub(super) fn merge(
    update: &mut Topic,
    settings: &MirrorSettings,
    source: &Configs,
    before: Option<(&MirroredTopic, &Configs)>,
) {
    // `seen` has the source's values of the last copy, which the topic's state stores under `COPIED_PREFIX`.
    let entries = before.iter().flat_map(|(stored, _)| stored.entries());
    let seen: BTreeMap<&str, &Str> =
        entries.filter_map(|(name, value)| Some((name.strip_prefix(key::COPIED_PREFIX)?, value))).collect();
    let names: BTreeSet<&str> = source.keys().map(Str::as_str).chain(seen.keys().copied()).collect();

    for name in names {
        let new = source.get(name);
        let old = seen.get(name).copied();
        if new == old {
            continue;
        }
        // The source's new value is always recorded. The topic's config follows only if it still has the last copied
        // value, because any other value is an operator's.
        let key = format!("{}{name}", key::COPIED_PREFIX);
        update.entries.push(new.map_or_else(|| removal(&key), |value| entry(&key, value)));
        // `excluded_configs` has the patterns of the mirror's `topic.properties.exclude`.
        if before.is_none_or(|(_, local)| local.get(name) == old) && !settings.excluded_configs.matches(name) {
            update.configs.push(config(name, new));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the configs, which a topic here must accept, and the warnings.
    fn translated(source: i8, pairs: &[(&str, &str)]) -> (BTreeMap<String, String>, Vec<String>) {
        let described = pairs.iter().map(|(name, value)| describe_configs_response::Config {
            name: (*name).into(),
            value: Some((*value).into()),
            config_source: source,
            ..Default::default()
        });
        let mut warnings = Vec::new();
        let configs = translate(&described.collect::<Vec<_>>(), &mut |warning| warnings.push(warning));
        let configs = configs.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
        config::validate_topic(&configs, |_| None).unwrap();
        (configs, warnings)
    }

    #[test]
    fn defaults_of_another_vendor_are_translated() {
        let (configs, warnings) = translated(
            DEFAULT,
            &[
                ("cleanup.policy", "none"),
                ("delete.retention.ms", "-1"),
                ("retention.ms", "604800000"),
                ("retention.bytes", "-1"),
                ("max.message.bytes", "8388608"),
                ("message.timestamp.type", "LogAppendTime"),
                ("min.compaction.lag.ms", "0"),
                ("write.caching", "false"),
            ],
        );
        let values: Vec<_> = configs.values().map(String::as_str).collect();
        assert_eq!(values, ["", "9223372036854775807", "8388608", "LogAppendTime", "-1", "604800000"]);
        assert_eq!(warnings.len(), 2, "{warnings:?}");
    }

    #[test]
    fn keys_of_a_table_and_of_protection_are_copied_and_those_of_storage_are_not() {
        let protection = ("vltava.deletion.protection.enable", "true");
        let keys = [("vltava.table.enable", "true"), protection, ("vltava.diskless.direct", "always")];
        let (configs, _) = translated(SET_FOR_TOPIC, &keys);
        assert_eq!(keys.map(|(name, _)| configs.contains_key(name)), [true, true, false]);
    }

    #[test]
    fn keys_of_schema_validation_are_copied() {
        let strategy = "io.confluent.kafka.serializers.subject.RecordNameStrategy";
        let keys = [("confluent.value.schema.validation", "true"), ("confluent.value.subject.name.strategy", strategy)];
        let (configs, _) = translated(SET_FOR_TOPIC, &keys);
        assert_eq!(keys.map(|(name, _)| configs[name].as_str()), ["true", strategy]);

        // Confluent's brokers can set the strategy for all topics.
        assert_eq!(translated(DEFAULT, &keys[1..]).0[keys[1].0], strategy);
    }

    #[test]
    fn no_value_makes_the_configs_invalid_or_is_dropped_in_silence() {
        let keys = config::keys(Scope::Topic).map(|key| key.name).chain(["vendor.key"]);
        for name in keys.filter(|name| !NEVER.iter().any(|start| name.starts_with(start))) {
            for value in ["", "-1", "-2", "0", "1", "disabled", "Compact", "99999999999999999999"] {
                let (configs, warnings) = translated(SET_FOR_TOPIC, &[(name, value), ("min.compaction.lag.ms", "0")]);
                let is_named = warnings.iter().any(|it| it.contains(&format!("source's {name}")));
                assert!(configs.contains_key(name) || is_named, "{name}={value}");
            }
        }
        let lags = [("min.compaction.lag.ms", "9"), ("max.compaction.lag.ms", "1")];
        assert_eq!(translated(SET_FOR_TOPIC, &lags).0["retention.ms"], "-1");
    }
}
