//! Copies topic configs. A value that an operator has changed in this cluster is kept.

use std::collections::{BTreeMap, BTreeSet};

use config::Scope;
use metadata::image::mirror::{MirroredTopic, key};
use metadata::image::{Configs, ResourceType};
use types::Str;
use wire::mirror_update::{Config, Topic};
use wire::{DescribeConfigsRequest, describe_configs_request, describe_configs_response};

use super::Result;
use super::settings::MirrorSettings;
use super::source::{self, Source};
use super::view::{entry, removal};

const TOPICS_AT_ONCE: usize = 200;
/// The source of a value that is set for the topic, and of a built-in default.
const SET_FOR_TOPIC: i8 = 1;
const DEFAULT: i8 = 5;
/// Copied even if they are defaults, because this cluster's defaults could delete records that the source keeps.
const ALWAYS: &[&str] = &["cleanup.policy", "retention.ms", "retention.bytes", "delete.retention.ms"];
/// Copied also from the source brokers' settings, because applications depend on them.
const INHERITED: &[&str] =
    &["max.message.bytes", "message.timestamp.type", "min.compaction.lag.ms", "max.compaction.lag.ms"];
/// The starts of the keys that depend on a cluster's brokers and storage.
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

/// The configs to copy, by topic.
pub(super) async fn read(source: &mut Source, names: &[Str]) -> Result<BTreeMap<Str, Result<Configs>>> {
    let mut found = BTreeMap::new();
    for names in names.chunks(TOPICS_AT_ONCE) {
        let resources = names.iter().map(|name| describe_configs_request::Resource {
            resource_type: ResourceType::TOPIC.0,
            resource_name: name.clone(),
            configuration_keys: None,
            ..Default::default()
        });
        let request = DescribeConfigsRequest { resources: resources.collect(), ..Default::default() };
        for result in source.ask(&source.any.clone(), &request).await?.results {
            let checked = source::check(result.error_code, "DescribeConfigs on the topic");
            found.insert(
                result.resource_name.detached(),
                checked.map(|()| result.configs.iter().filter_map(copied).collect()),
            );
        }
    }
    Ok(found)
}

fn copied(it: &describe_configs_response::Config) -> Option<(Str, Str)> {
    let (name, value) = (it.name.as_str(), it.value.as_ref()?);
    let is_set = it.config_source == SET_FOR_TOPIC || (INHERITED.contains(&name) && it.config_source != DEFAULT);
    // Other versions and vendors have keys and values that mean nothing here.
    let is_valid = || {
        config::validate(Scope::Topic, name, value)
            .and_then(|()| config::check_supported(Scope::Topic, name, value))
            .is_ok()
    };
    let is_copied =
        ALWAYS.contains(&name) || (is_set && !NEVER.iter().any(|start| name.starts_with(start)) && is_valid());
    is_copied.then(|| (it.name.detached(), value.detached()))
}

pub(super) fn config(name: &str, value: Option<&Str>) -> Config {
    Config { name: name.into(), value: value.cloned(), ..Config::default() }
}

/// Adds what has changed at the source. `before` is the topic's state and configs, unless it is new in the mirror.
pub(super) fn merge(
    update: &mut Topic,
    settings: &MirrorSettings,
    source: &Configs,
    before: Option<(&MirroredTopic, &Configs)>,
) {
    let entries = before.iter().flat_map(|it| it.0.entries());
    let seen: BTreeMap<&str, &Str> =
        entries.filter_map(|(name, it)| Some((name.strip_prefix(key::COPIED_PREFIX)?, it))).collect();
    let names: BTreeSet<&str> = source.keys().map(Str::as_str).chain(seen.keys().copied()).collect();
    for name in names {
        let (new, old) = (source.get(name), seen.get(name).copied());
        if new == old {
            continue;
        }
        let key = format!("{}{name}", key::COPIED_PREFIX);
        update.entries.push(new.map_or_else(|| removal(&key), |value| entry(&key, value)));
        if before.is_none_or(|(_, local)| local.get(name) == old) && !settings.excluded_configs.matches(name) {
            update.configs.push(config(name, new));
        }
    }
}
