//! Replaces all configs of a resource (AlterConfigs, key 33). Also has the rules that apply to every config change.
//!
//! The changes of each resource are applied atomically. A broker config is written even if its value is unchanged,
//! because the record makes brokers reload the files that the value names (KAFKA-14136). A change of
//! `min.insync.replicas` updates the partitions in the same decision (`min_in_sync.rs`).

use std::collections::BTreeSet;

use types::{ErrorCode, NodeId, Str};

use super::draft::{Draft, MIN_IN_SYNC_REPLICAS};
use super::{backup_all, min_in_sync};
use crate::Refusal;
use crate::image::{ConfigResource, ConfigResourceType, Configs, size};
use crate::state::{StateTopic, all_topics};

/// The longest value, in bytes.
pub const MAX_CONFIG_VALUE_LENGTH: usize = i16::MAX as usize;

/// The limits on the number and the bytes of the keys of one broker, or of the cluster default. These resources accept
/// any key, and each topic creation reads all of them.
const MAX_BROKER_KEYS: usize = 1_000;
const MAX_BROKER_BYTES: usize = 1024 * 1024;

const CORDONED_LOG_DIRS: &str = "cordoned.log.dirs";

/// Replaces all configs of resources.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlterConfigs {
    /// The resources.
    pub resources: Vec<ResourceConfigs>,
    /// Validates the request without applying it.
    pub validate_only: bool,
}

/// The complete new configuration of a resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResourceConfigs {
    /// The resource.
    pub resource: ConfigResource,
    /// Its configurations.
    pub configs: Vec<(Str, Option<Str>)>,
}

/// The result for one resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlterConfigsResult {
    /// The resource.
    pub resource: ConfigResource,
    /// After an error, none of its configs has changed.
    pub result: Result<(), Refusal>,
}

/// Turns each complete configuration into changes: the named keys are set, and all others are removed.
pub(super) fn alter(draft: &mut Draft<'_>, command: AlterConfigs) -> Vec<AlterConfigsResult> {
    let entries: Vec<_> = command.resources.into_iter().map(|entry| (entry.resource, entry.configs)).collect();
    alter_each(draft, entries, command.validate_only, |draft, resource, configs| {
        let mut changes: Vec<Change> = Vec::with_capacity(configs.len());
        let mut named = BTreeSet::new();
        for (name, value) in configs {
            if !named.insert(name) {
                let message = format!("Configuration '{name}' appears more than once.");
                return Err(Refusal::new(ErrorCode::InvalidRequest, message));
            }
            if value.is_none() {
                return Err(Refusal::new(ErrorCode::InvalidRequest, format!("Configuration '{name}' has no value.")));
            }
            changes.push((name.clone(), value.clone()));
        }

        if let Some(present) = draft.image().configs_of(resource) {
            // A tool that sets one key with this request does not mean to end the deletion protection, so that key
            // stays although the request omits it.
            let is_removed = |name: &&Str| !named.contains(name) && name.as_str() != super::PROTECTION;
            changes.extend(present.keys().filter(is_removed).map(|name| (name.clone(), None)));
        }
        Ok(changes)
    })
}

/// A key and its new value; none for the default.
pub(super) type Change = (Str, Option<Str>);

/// Applies the changes that `changes_of` derives from each entry, one resource at a time.
pub(super) fn alter_each<C>(
    draft: &mut Draft<'_>,
    entries: Vec<(ConfigResource, C)>,
    validate_only: bool,
    changes_of: impl Fn(&Draft<'_>, &ConfigResource, &C) -> Result<Vec<Change>, Refusal>,
) -> Vec<AlterConfigsResult> {
    // `draft` collects the records of this request. A validation runs the real changes and then rolls back to this
    // point.
    let before = draft.mark();
    let mut seen = BTreeSet::new();
    let mut duplicates = BTreeSet::new();
    for (resource, _) in &entries {
        if !seen.insert(resource) {
            duplicates.insert(resource.clone());
        }
    }

    let mut results = Vec::with_capacity(entries.len());
    for (resource, entry) in entries {
        let result = if duplicates.contains(&resource) {
            Err(Refusal::new(ErrorCode::InvalidRequest, "The resource appears more than once in the request."))
        } else {
            changes_of(draft, &resource, &entry).and_then(|changes| change(draft, &resource, changes))
        };
        results.push(AlterConfigsResult { resource, result });
    }

    if validate_only {
        draft.roll_back(before);
    }
    results
}

/// Validates the configs that result from the changes, and only then adds the records to `draft`. That collects the
/// metadata records of the request, and its `image()` is the cluster's metadata with those records applied.
pub(super) fn change(
    draft: &mut Draft<'_>,
    resource: &ConfigResource,
    mut changes: Vec<Change>,
) -> Result<(), Refusal> {
    check_kind(resource)?;

    let present = draft.image().configs_of(resource).cloned().unwrap_or_default();
    let mut configs = Configs::clone(&present);
    for (name, value) in &changes {
        check_change(draft, resource, name, value.as_ref())?;
        match value {
            Some(value) => configs.insert(name.clone(), value.clone()),
            None => configs.remove(name),
        };
    }

    // The configs that the backup needs override the request's changes of the same keys.
    for (name, value) in backup_configs(draft, resource, &present, &configs) {
        changes.retain(|(changed, _)| *changed != name);
        changes.push((name.clone(), Some(value.clone())));
        configs.insert(name, value);
    }

    // `options().configs` are the rules for each key. They check the resulting configs as a whole, then each new value,
    // and last the step from the old configs. That step can imply further values, which are stored too.
    check_amount(resource, &present, &configs)?;
    draft.options().configs.check_change(resource, &present, &configs)?;
    for (name, value) in configs.iter().filter(|(name, value)| present.get(*name) != Some(*value)) {
        draft.options().configs.check_new(resource.kind, name, value)?;
    }
    for (name, value) in draft.options().configs.check_transition(resource, &present, &configs)? {
        changes.retain(|(changed, _)| *changed != name);
        changes.push((name, Some(value)));
    }

    // Keys can outlive their resource, such as those of a broker that was unregistered. So a change that only removes
    // stored keys does not need the resource.
    if present.is_empty() || changes.iter().any(|(_, value)| value.is_some()) {
        check_existence(draft, resource)?;
    }

    let changes_min_in_sync = changes.iter().any(|(name, _)| *name == MIN_IN_SYNC_REPLICAS);
    // A mark is a position in the draft, with the metadata at that point. `follow_change` compares the effective
    // `min.insync.replicas` at the mark with the new one, and updates the affected partitions, such as their eligible
    // leader replicas, in one metadata transaction with these records.
    let before = changes_min_in_sync.then(|| draft.mark());
    for (name, value) in changes {
        // An unchanged broker config is written again, so that brokers reload the file that it names.
        if resource.kind != ConfigResourceType::BROKER && present.get(&name) == value.as_ref() {
            continue;
        }
        draft.push_config(resource, &name, value);
    }
    if let Some(before) = before {
        min_in_sync::follow_change(draft, &before, resource);
    }
    Ok(())
}

/// The further configs that put a topic into the backup, the cluster's copy in an object store, or keep it there.
///
/// A topic with a service's state, such as a Streams changelog, gets them by default. With `vltava.backup.all.topics`,
/// any other topic that is in the backup keeps them, although the change omits them.
///
/// `present` are the topic's configs before the change, and `configs` those after it.
pub(super) fn backup_configs(
    draft: &Draft<'_>,
    resource: &ConfigResource,
    present: &Configs,
    configs: &Configs,
) -> Vec<(Str, Str)> {
    if resource.kind != ConfigResourceType::TOPIC || !draft.options().configs.has_backup() {
        return Vec::new();
    }
    let of_state = StateTopic::backup_configs(&resource.name, present, configs);
    if of_state.is_empty() && backup_all::is_on(draft.image(), draft.options()) {
        return all_topics::kept_configs(&resource.name, present, configs);
    }
    of_state
}

fn check_kind(resource: &ConfigResource) -> Result<(), Refusal> {
    let known = [
        ConfigResourceType::TOPIC,
        ConfigResourceType::BROKER,
        ConfigResourceType::CLIENT_METRICS,
        ConfigResourceType::GROUP,
    ];
    if known.contains(&resource.kind) {
        return Ok(());
    }
    let message = format!("Resources of type {} are not configured through the metadata log.", resource.kind.0);
    Err(Refusal::new(ErrorCode::InvalidRequest, message))
}

/// Checks the limits on a broker's configs. Configs that already exceed them may stay or shrink.
fn check_amount(resource: &ConfigResource, before: &Configs, after: &Configs) -> Result<(), Refusal> {
    let bytes = |configs| size::of_configs(resource, configs);
    let fits = after.len() <= MAX_BROKER_KEYS.max(before.len()) && bytes(after) <= MAX_BROKER_BYTES.max(bytes(before));
    if fits || resource.kind != ConfigResourceType::BROKER {
        return Ok(());
    }
    let message = format!("At most {MAX_BROKER_KEYS} keys, and {MAX_BROKER_BYTES} bytes, can be set for a broker.");
    Err(Refusal::new(ErrorCode::PolicyViolation, message))
}

/// Checks the change of one key against the cluster's features and the length limit. A `value` of `None` removes the
/// key.
fn check_change(draft: &Draft<'_>, resource: &ConfigResource, name: &Str, value: Option<&Str>) -> Result<(), Refusal> {
    let invalid = |message: String| Err(Refusal::new(ErrorCode::InvalidConfig, message));
    let of_brokers = resource.kind == ConfigResourceType::BROKER;
    // The controller decides which replicas are eligible from this value, so it must know the one that every broker
    // applies. An empty resource name is the cluster-wide default.
    if of_brokers && *name == MIN_IN_SYNC_REPLICAS && draft.keeps_eligible_replicas() {
        if !resource.name.is_empty() {
            return invalid(format!(
                "{name} cannot be set for individual brokers while eligible leader replicas (ELR) are enabled."
            ));
        }
        if value.is_none() {
            return invalid(format!(
                "The cluster-wide {name} cannot be removed while eligible leader replicas (ELR) are enabled."
            ));
        }
    }
    if of_brokers && *name == CORDONED_LOG_DIRS && !draft.image().metadata_version().has_cordoned_directories() {
        return invalid(format!("{name} cannot be set at metadata.version {}.", draft.image().metadata_version()));
    }
    value.map_or(Ok(()), |value| check_value(name, value))
}

/// Checks that a config value has at most `MAX_CONFIG_VALUE_LENGTH` bytes. `name` is only for the error message.
pub(super) fn check_value(name: &str, value: &str) -> Result<(), Refusal> {
    if value.len() <= MAX_CONFIG_VALUE_LENGTH {
        return Ok(());
    }
    let message =
        format!("The value of '{name}' has {} bytes; at most {MAX_CONFIG_VALUE_LENGTH} are allowed.", value.len());
    Err(Refusal::new(ErrorCode::InvalidConfig, message))
}

/// Checks that the named topic or node exists. Groups, metrics subscriptions and the cluster-wide default need no
/// check.
fn check_existence(draft: &Draft<'_>, resource: &ConfigResource) -> Result<(), Refusal> {
    match resource.kind {
        ConfigResourceType::TOPIC if resource.name.is_empty() => {
            Err(Refusal::new(ErrorCode::InvalidRequest, "Topics have no default resource: name a topic."))
        }
        ConfigResourceType::TOPIC if draft.image().topic_id(&resource.name).is_none() => {
            if let Err(error) = types::validate_topic_name(&resource.name) {
                return Err(Refusal::new(ErrorCode::InvalidTopicException, error.to_string()));
            }
            let message = format!("Topic '{}' does not exist.", resource.name);
            Err(Refusal::new(ErrorCode::UnknownTopicOrPartition, message))
        }
        ConfigResourceType::BROKER if !resource.name.is_empty() => {
            // No node would look up its configs under a name such as `01`.
            let Some(id) = resource.name.parse().ok().filter(|id: &NodeId| id.to_string() == *resource.name) else {
                let message = format!("'{}' is not a valid broker id.", resource.name);
                return Err(Refusal::new(ErrorCode::InvalidRequest, message));
            };
            let image = draft.image();
            // A controller has broker configs too, and this one may not have a registration.
            let known =
                image.broker(id).is_some() || image.controllers().contains_key(&id) || draft.options().node_id == id;
            if known {
                return Ok(());
            }
            Err(Refusal::new(ErrorCode::BrokerIdNotRegistered, format!("No node with id {id} is registered.")))
        }
        _ => Ok(()),
    }
}
