//! What a group's application needs beside its offsets. Its configs are copied; a value that an operator has changed
//! here is kept. What cannot be copied is stored, so that a failover can name it without the source.
//!
//! A promotion makes the mirrored topics writable once nothing would be lost, and a failover does so without the
//! source. A topic fails back if it returns to the cluster that was its source earlier.

use std::collections::{BTreeMap, BTreeSet};

use config::Scope;
use metadata::ConfigResource;
use metadata::image::mirror::{group_resource, key};
use metadata::image::{ConfigResourceType, Configs};
use metadata::state::StateTopic;
use types::{ErrorCode, Str};
use wire::mirror_update::{Change, Group};
use wire::{Api, DescribeConfigsRequest, ListConfigResourcesRequest, MirrorUpdate, describe_configs_request};

use super::share_groups::{CARRY, CARRY_FINAL};
use super::source::{self, Source};
use super::source_groups::SourceGroups;
use super::view::View;
use super::{Mirrors, Result};

/// The keys of a group's stored state: the topics that its application needs but the mirror does not select, why its
/// configs are not copied, and a config key that the controller has rejected.
pub(super) const OMITTED_TOPICS: &str = "omitted.topics";
pub(super) const CONFIG_ERROR: &str = "config-error";
pub(super) const REJECTED_KEY: &str = "rejected.key";
/// Set while the start offsets of a share group cannot be copied.
pub(super) const LACKS_OFFSETS: &str = "lacks.offsets";

const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";
const GROUPS_AT_ONCE: usize = 200;
/// The maximum number of groups whose configs are copied.
const MAX_GROUPS: usize = 10_000;
/// The maximum number of omitted topics that are stored for one group.
const MAX_OMITTED: usize = 50;

/// The configs that are set at the source, or why they cannot be read.
type SourceConfigs = BTreeMap<Str, std::result::Result<Configs, Str>>;

impl Mirrors {
    /// Copies the share groups' offsets and all groups' configs. With `is_full`, it also looks for the configs of
    /// groups that are no share groups. Returns the problems.
    pub(super) async fn follow_group_state(
        &self,
        source: &mut Source,
        view: &mut View,
        found: &SourceGroups,
        is_full: bool,
    ) -> Result<Vec<Str>> {
        // With `CARRY`, the group coordinators take the source's start offsets. No topic fails back in a periodic
        // round, so that list is empty. `copied` has the groups that are up to date.
        let offsets = self.copy_share_offsets(view, CARRY, &[], &found.shares).await;
        let copied = offsets.iter().flat_map(|gathered| gathered.group_ids.iter().cloned()).collect();
        let offsets = offsets.map(|gathered| gathered.problems);
        let flags = self.flag_missing_offsets(view, found, &copied).await.map(|()| Vec::new());
        let configs = self.copy_group_configs(source, view, found, is_full).await;

        let mut problems = Vec::new();
        for result in [offsets, flags, configs] {
            match result {
                Ok(more) => problems.extend(more),
                // The mirror has changed meanwhile, so the view is outdated and the round ends.
                Err(error) if error.code == ErrorCode::InvalidUpdateVersion => return Err(error),
                Err(error) => problems.push(error.message),
            }
        }
        Ok(problems)
    }

    /// The same for a promotion, which waits for the source's share groups. `returning` are the topics that fail back.
    /// The reasons to wait are added to the response's `blockers`.
    pub(super) async fn finish_group_state(
        &self,
        source: &mut Source,
        view: &mut View,
        found: &SourceGroups,
        returning: &[Str],
        is_dry_run: bool,
        response: &mut wire::MirrorResponse,
    ) -> Result<()> {
        // A share group's `commits` are its start offsets at the source.
        for id in found
            .shares
            .iter()
            .filter(|share| share.is_active && !share.commits.is_empty())
            .map(|share| &share.group_id)
        {
            let blocker = format!("share group {id} has members at the source: stop them, or add it to groups.exclude");
            response.blockers.push(blocker.into());
        }
        if response.blockers.is_empty() {
            let is_full = true;
            response.blockers.extend(self.copy_group_configs(source, view, found, is_full).await?);
            // In the overridden topics, the source's offsets replace even those that clients have set here.
            let overridden = if is_dry_run { &[] } else { returning };
            let mut copied = self.copy_share_offsets(view, CARRY_FINAL, overridden, &found.shares).await?;
            // The dry run of a failback overrides nothing. It must not report offsets as kept that the real promotion
            // replaces.
            if overridden == returning {
                response.notes.extend(copied.notes);
            } else {
                copied.problems.retain(|problem| !problem.contains(super::resets::AHEAD));
            }
            response.blockers.extend(copied.problems);
        }
        Ok(())
    }

    /// Sets `LACKS_OFFSETS` for each share group with start offsets that is not in `copied`, and clears it for the
    /// rest.
    async fn flag_missing_offsets(&self, view: &mut View, found: &SourceGroups, copied: &BTreeSet<Str>) -> Result<()> {
        let mut updates = Vec::new();
        for id in found.shares.iter().filter(|share| !share.commits.is_empty()).map(|share| &share.group_id) {
            let flag = (!copied.contains(id)).then(|| Str::from_static("true"));
            if stored(view, id).get(LACKS_OFFSETS) != flag.as_ref() {
                updates.push(Group {
                    group_id: id.clone(),
                    changes: vec![entry(LACKS_OFFSETS, flag)],
                    ..Group::default()
                });
            }
        }
        for groups in updates.chunks(GROUPS_AT_ONCE) {
            self.update_groups(view, groups.to_vec()).await?;
        }
        Ok(())
    }

    /// Copies the configs of groups from the source cluster, and updates the keys that the mirror stores about each
    /// group in the metadata log. `view` has the mirror's state and this cluster's metadata, and `found` has the
    /// source's groups. With `is_full`, it also asks the source which groups have configs. Returns the problems to
    /// report.
    async fn copy_group_configs(
        &self,
        source: &mut Source,
        view: &mut View,
        found: &SourceGroups,
        is_full: bool,
    ) -> Result<Vec<Str>> {
        // `known` are the groups with stored keys. The configs to read are those of groups that have had some, and of
        // all share groups.
        let known: BTreeSet<Str> = view.image.mirrored_groups(&view.name).map(|(id, _)| id.into()).collect();
        let has_configs = |id: &&Str| has_seen_configs(&stored(view, id));
        let mut ids: BTreeSet<Str> = known.iter().filter(has_configs).cloned().collect();
        ids.extend(found.shares.iter().map(|share| share.group_id.clone()));
        if is_full {
            ids.extend(list_configured(source).await?);
        }
        ids.retain(|id| source.settings.selects_group(id));

        let mut problems = Vec::new();
        if ids.len() > MAX_GROUPS {
            problems.push(format!("over {MAX_GROUPS} groups have configs: add some to groups.exclude").into());
        }

        let configs = read_configs(source, &Vec::from_iter(ids.into_iter().take(MAX_GROUPS))).await?;
        let omitted = omitted_topics(source, view, found, &configs).await?;

        let mut updates = Vec::new();
        for id in known.iter().chain(configs.keys()).chain(omitted.keys()).collect::<BTreeSet<_>>() {
            let stored = stored(view, id);
            let mut changes = Vec::new();
            // The mirror forgets a group that it does not select any more. An entry without a value removes its key.
            if !source.settings.selects_group(id) {
                changes.extend(stored.keys().map(|name| entry(name, None)));
            } else {
                changes.extend(configs.get(id).into_iter().flat_map(|config| config_changes(view, id, config)));
                // `found.listed` has the selected groups that exist at the source. It may be incomplete while reading
                // the groups has `problems`, so a group counts as deleted only without any.
                let is_gone = found.problems.is_empty() && !found.listed.contains(id);
                if is_gone {
                    changes.push(entry(LACKS_OFFSETS, None));
                }
                if omitted.contains_key(id) || is_gone {
                    changes.push(entry(OMITTED_TOPICS, omitted.get(id).filter(|topics| !topics.is_empty()).cloned()));
                }
            }
            // A change sets either a config of the group or a key of its stored state. Unchanged state is not written.
            changes.retain(|change| change.is_config || stored.get(&change.name) != change.value.as_ref());
            if !changes.is_empty() {
                updates.push(Group { group_id: id.clone(), changes, ..Group::default() });
            }
        }

        for groups in updates.chunks(GROUPS_AT_ONCE) {
            // If the controller rejects a config, it applies nothing of the chunk, so the keys are retried one at a
            // time.
            if self.update_groups(view, groups.to_vec()).await?.is_some() {
                for group in groups {
                    self.update_by_key(view, group).await?;
                }
            }
        }
        Ok(problems)
    }

    /// Returns the controller's reason if it rejects a config.
    async fn update_groups(&self, view: &mut View, groups: Vec<Group>) -> Result<Option<Str>> {
        match self.update(view, MirrorUpdate { groups, ..MirrorUpdate::default() }).await {
            Err(error) if matches!(error.code, ErrorCode::InvalidConfig | ErrorCode::InvalidRequest) => {
                Ok(Some(error.message))
            }
            result => result.map(|()| None),
        }
    }

    /// Applies each config of a group in an update of its own, and stores the reason for a rejection.
    /// One value that this cluster's limits reject must not keep the others out.
    async fn update_by_key(&self, view: &mut View, group: &Group) -> Result<()> {
        let with = |changes: Vec<Change>| vec![Group { changes, ..group.clone() }];
        // A config travels with the entry that records its copy. `rest` keeps the entries that belong to no config.
        let mut rest: Vec<Change> = group.changes.iter().filter(|change| !change.is_config).cloned().collect();
        for config in group.changes.iter().filter(|change| change.is_config) {
            let name = format!("{}{}", key::COPIED_PREFIX, config.name);
            let mut changes: Vec<Change> = rest.extract_if(.., |change| change.name == name.as_str()).collect();
            changes.push(config.clone());
            if let Some(reason) = self.update_groups(view, with(changes)).await? {
                rest.retain(|change| change.name != CONFIG_ERROR && change.name != REJECTED_KEY);
                rest.extend([entry(CONFIG_ERROR, Some(reason)), entry(REJECTED_KEY, Some(config.name.clone()))]);
            }
        }

        let stored = stored(view, &group.group_id);
        rest.retain(|change| stored.get(&change.name) != change.value.as_ref());
        if !rest.is_empty() {
            // `rest` has no config that the controller could reject, so no reason is expected.
            self.update_groups(view, with(rest)).await?;
        }
        Ok(())
    }
}

/// Flags the source's share groups as lacking their start offsets.
/// For a new mirror, so that a failover before its first round names the share groups.
pub(super) fn initial_flags(found: &SourceGroups) -> Vec<Group> {
    let flag = |id: &Str| Group {
        group_id: id.clone(),
        changes: vec![entry(LACKS_OFFSETS, Some(Str::from_static("true")))],
        ..Group::default()
    };
    found
        .shares
        .iter()
        .filter(|share| !share.commits.is_empty())
        .take(MAX_GROUPS)
        .map(|share| flag(&share.group_id))
        .collect()
}

fn stored(view: &View, id: &str) -> std::sync::Arc<Configs> {
    view.image.configs_of(&group_resource(&view.name, id)).cloned().unwrap_or_default()
}

/// Whether a group's stored state shows that the mirror has copied its configs, or has tried to.
fn has_seen_configs(stored: &Configs) -> bool {
    stored.keys().any(|name| name != OMITTED_TOPICS && name != LACKS_OFFSETS)
}

fn entry(name: &str, value: Option<Str>) -> Change {
    Change { name: name.into(), value, ..Change::default() }
}

/// What has changed at the source since the last copy.
fn config_changes(view: &View, id: &Str, at_source: &std::result::Result<Configs, Str>) -> Vec<Change> {
    let own = view.image.configs_of(&ConfigResource::group(id.clone())).cloned().unwrap_or_default();
    let stored = stored(view, id);
    let at_source = match at_source {
        Ok(configs) => configs,
        Err(reason) => {
            // Configs that the operator has set by hand stand in for the source's.
            // Such a config differs from the last copied value. If there is one, the error is not reported.
            let is_set_here =
                own.iter().any(|(name, value)| stored.get(&*format!("{}{name}", key::COPIED_PREFIX)) != Some(value));
            return vec![entry(CONFIG_ERROR, (!is_set_here).then(|| reason.clone())), entry(REJECTED_KEY, None)];
        }
    };

    // `seen` has the source's values of the last copy. A config follows the source only while it still has that value.
    let seen: BTreeMap<&str, &Str> =
        stored.iter().filter_map(|(name, value)| Some((name.strip_prefix(key::COPIED_PREFIX)?, value))).collect();
    let mut changes = vec![entry(CONFIG_ERROR, None), entry(REJECTED_KEY, None)];
    for name in at_source.keys().map(Str::as_str).chain(seen.keys().copied()).collect::<BTreeSet<_>>() {
        let new = at_source.get(name);
        let old = seen.get(name).copied();
        if new == old {
            continue;
        }
        changes.push(entry(&format!("{}{name}", key::COPIED_PREFIX), new.cloned()));
        // The first copy also replaces what this cluster had before the mirror, as in a failback.
        if !has_seen_configs(&stored) || own.get(name) == old {
            changes.push(Change { is_config: true, ..entry(name, new.cloned()) });
        }
    }
    changes
}

/// The groups that have configs. A source before Kafka 4.1, or one that denies the request, returns none.
async fn list_configured(source: &mut Source) -> Result<Vec<Str>> {
    // `source.any` is the broker that sent the last metadata. Version 0 of the API cannot list groups.
    let address = source.any.clone();
    let connection = source.connect(&address).await?;
    let is_supported = connection.version(Api::ListConfigResources).is_ok_and(|version| version >= 1);
    source.release(&address, connection);
    if !is_supported {
        return Ok(Vec::new());
    }
    let request =
        ListConfigResourcesRequest { resource_types: vec![ConfigResourceType::GROUP.0], ..Default::default() };
    let listed = source.ask(&address, &request).await?.config_resources;
    Ok(listed.iter().map(|resource| resource.resource_name.detached()).collect())
}

/// Reads the configs that are set for these groups at the source, without the defaults.
async fn read_configs(source: &mut Source, ids: &[Str]) -> Result<SourceConfigs> {
    let mut found = SourceConfigs::new();
    for ids in ids.chunks(GROUPS_AT_ONCE) {
        let resources = ids.iter().map(|id| describe_configs_request::Resource {
            resource_type: ConfigResourceType::GROUP.0,
            resource_name: id.clone(),
            configuration_keys: None,
            ..Default::default()
        });
        let request = DescribeConfigsRequest { resources: resources.collect(), ..Default::default() };
        for result in source.ask(&source.any.clone(), &request).await?.results {
            // Other versions and vendors have keys that mean nothing here.
            let set = result.configs.iter().filter(|config| {
                config.config_source == config::Source::Group.code()
                    && config::find(Scope::Group, &config.name).is_some()
            });
            let configs =
                set.filter_map(|config| Some((config.name.detached(), config.value.as_ref()?.detached()))).collect();
            let checked = source::check(result.error_code, "DescribeConfigs on the group");
            found.insert(result.resource_name.detached(), checked.map(|()| configs).map_err(|error| error.message));
        }
    }
    Ok(found)
}

/// For each group with offsets in the mirror, the topics with its application's state that the mirror does not select,
/// separated by commas.
async fn omitted_topics(
    source: &mut Source,
    view: &View,
    found: &SourceGroups,
    configs: &SourceConfigs,
) -> Result<BTreeMap<Str, Str>> {
    let groups: Vec<&Str> = found
        .groups
        .iter()
        .chain(&found.shares)
        .filter(|group| !group.commits.is_empty())
        .map(|group| &group.group_id)
        .collect();

    // Without patterns the mirror selects every topic, so the source's topics need not be listed.
    let has_patterns = ["topics.include", "topics.exclude"].iter().any(|name| view.stored.contains_key(*name));
    let mut left_out = Vec::new();
    if has_patterns && !groups.is_empty() {
        // `None` requests all topics. The names are sorted, which the binary search below needs.
        left_out.extend(source.metadata(None).await?.into_keys());
        left_out.retain(|name| !view.topics.contains_key(name) && !source.settings.selects_topic(name));
    }
    // A `StateTopic` is a topic whose name shows that Connect, Streams or another service keeps its state there.
    let state_topics: Vec<(&Str, StateTopic)> =
        left_out.iter().filter_map(|name| Some((name, StateTopic::named(name)?))).collect();

    let mut omitted = BTreeMap::new();
    for id in groups {
        // The groups of sink connectors start with `connect-`. The internal topics of a Streams application start with
        // its group id and a hyphen.
        let needed = state_topics.iter().filter(|(name, kind)| match kind {
            StateTopic::ConnectConfigs | StateTopic::ConnectOffsets => id.starts_with("connect-"),
            _ => kind.is_of_streams() && name.strip_prefix(id.as_str()).is_some_and(|rest| rest.starts_with('-')),
        });
        let dead_letters = configs.get(id).and_then(|config| config.as_ref().ok()?.get(DEAD_LETTER_TOPIC));
        let dead_letters = dead_letters.filter(|name| left_out.binary_search(*name).is_ok());
        let names: Vec<&str> =
            dead_letters.into_iter().chain(needed.map(|(name, _)| *name)).map(Str::as_str).take(MAX_OMITTED).collect();
        omitted.insert(id.clone(), names.join(",").into());
    }
    Ok(omitted)
}
