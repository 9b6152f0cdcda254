//! Changes feature levels, atomically for the whole request (UpdateFeatures, key 57).
//!
//! This node, every registered broker and every registered voter must support the level. A downgrade must be requested
//! explicitly, and `metadata.version` can be downgraded only if both levels have the same record format. The quorum,
//! not the controller, decides `kraft.version`.
//!
//! Apache Kafka also checks the controllers that are no longer voters. One of them can then block every upgrade, because
//! removing its registration needs `metadata.version` 4.4-IV2.

use std::collections::BTreeMap;

use types::{ErrorCode, NodeId, Str};

use super::draft::{Draft, MIN_IN_SYNC_REPLICAS};
use super::min_in_sync;
use crate::features::{ELIGIBLE_LEADER_REPLICAS_VERSION, Feature, KRAFT_VERSION, METADATA_VERSION};
use crate::image::{ConfigResource, ConfigResourceType, FeatureRange, feature_record};
use crate::refusal::{REPEATED_BYTES, abridged};
use crate::{MetadataVersion, Refusal};

/// Changes feature levels.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UpdateFeatures {
    /// The changes.
    pub updates: Vec<FeatureUpdate>,
    /// Validates the request without applying it.
    pub validate_only: bool,
    /// The voters of the metadata quorum. If it is empty, every registered controller counts as one.
    pub voters: Vec<NodeId>,
}

/// The update of one feature.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FeatureUpdate {
    /// The feature's name.
    pub feature: Str,
    /// The level wanted; 0 switches it off.
    pub level: i16,
    /// Whether it is an upgrade, a safe downgrade or an unsafe one.
    pub upgrade_type: UpgradeType,
}

/// The direction in which a level may change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpgradeType {
    /// An upgrade.
    Upgrade,
    /// A downgrade that loses no metadata.
    SafeDowngrade,
    /// A downgrade that may lose metadata.
    UnsafeDowngrade,
}

impl UpgradeType {
    /// The type with Kafka's code.
    pub fn from_code(code: i8) -> Option<UpgradeType> {
        match code {
            1 => Some(UpgradeType::Upgrade),
            2 => Some(UpgradeType::SafeDowngrade),
            3 => Some(UpgradeType::UnsafeDowngrade),
            _ => None,
        }
    }
}

/// Applies all updates or, after an error or for a validation, none. `draft` collects the records.
pub(super) fn update(draft: &mut Draft<'_>, command: UpdateFeatures) -> Result<(), Refusal> {
    let before = draft.mark();
    let result = update_all(draft, &command.updates, &command.voters);
    if result.is_err() || command.validate_only {
        draft.roll_back(before);
    }
    result
}

/// Validates all updates, and only then writes their records.
fn update_all(draft: &mut Draft<'_>, updates: &[FeatureUpdate], voters: &[NodeId]) -> Result<(), Refusal> {
    let wanted: BTreeMap<&Str, i16> = updates.iter().map(|update| (&update.feature, update.level)).collect();
    if wanted.len() != updates.len() {
        return Err(Refusal::new(ErrorCode::InvalidRequest, "A feature appears more than once in the request."));
    }

    // The request may also change `metadata.version`, and the other features are then checked against its new level.
    let metadata_level = wanted.get(&Str::from_static(METADATA_VERSION)).copied();
    for update in updates {
        check_direction(draft, update)?;
        check_support(draft, update, voters)?;
        if update.feature == METADATA_VERSION {
            check_metadata_version(draft, update)?;
        } else {
            check_needs(draft, update, metadata_level)?;
        }
    }

    // A mark saves the draft's current state, with which `follow_change` compares the result.
    let before = draft.mark();
    for update in updates {
        let switches_on = update.level > 0 && draft.image().feature_level(&update.feature) == 0;
        draft.push(feature_record(&update.feature, update.level));
        if switches_on && update.feature == ELIGIBLE_LEADER_REPLICAS_VERSION {
            unify_min_in_sync_replicas(draft);
        }
    }
    // The feature decides which replicas outside the ISR stay eligible for election (KIP-966), so `follow_change` adds
    // the partition changes to the same metadata transaction. With the cluster as the resource, it visits all topics.
    if updates.iter().any(|update| update.feature == ELIGIBLE_LEADER_REPLICAS_VERSION) {
        min_in_sync::follow_change(draft, &before, &ConfigResource::cluster());
    }
    Ok(())
}

/// The error for an update. The feature's name comes from the client, so a long one is shortened.
fn refused(update: &FeatureUpdate, why: &str) -> Refusal {
    Refusal::new(
        ErrorCode::InvalidUpdateVersion,
        format!("{} cannot be set to {}: {why}", abridged(&update.feature, REPEATED_BYTES), update.level),
    )
}

/// Checks that the level may be set by this request, and moves in the direction that its upgrade type allows.
fn check_direction(draft: &Draft<'_>, update: &FeatureUpdate) -> Result<(), Refusal> {
    if update.feature == KRAFT_VERSION {
        return Err(refused(update, "it is managed by the controller quorum."));
    }
    if update.level < 0 {
        return Err(refused(update, "a level cannot be negative."));
    }
    let present = match &*update.feature {
        METADATA_VERSION => draft.image().metadata_version().level(),
        other => draft.image().feature_level(other),
    };
    let upgrade = update.upgrade_type == UpgradeType::Upgrade;
    if update.level < present && upgrade {
        return Err(refused(
            update,
            &format!("the current level is {present}, and the request does not allow a downgrade."),
        ));
    }
    if update.level > present && !upgrade {
        return Err(refused(update, &format!("the current level is {present}, so this is not a downgrade.")));
    }
    Ok(())
}

/// Checks that this controller and the registered brokers and voters support the level. A node that does not list the
/// feature supports only level 0.
fn check_support(draft: &Draft<'_>, update: &FeatureUpdate, voters: &[NodeId]) -> Result<(), Refusal> {
    let check = |who: String, range: Option<&FeatureRange>| {
        if range.map_or(update.level == 0, |range| range.contains(update.level)) {
            return Ok(());
        }
        let (minimum, maximum) = range.map_or((0, 0), |range| (range.minimum, range.maximum));
        Err(refused(update, &format!("{who} supports levels {minimum} to {maximum}.")))
    };
    let range_in = |ranges: &[FeatureRange]| ranges.iter().find(|range| range.name == update.feature).cloned();
    check("this controller".to_owned(), Some(&draft.options().supported(&update.feature)))?;
    for broker in draft.image().brokers().values() {
        check(format!("broker {}", broker.id), range_in(&broker.features).as_ref())?;
    }
    // This controller was checked above by its own settings.
    for controller in draft.image().voting_controllers(voters).filter(|other| other.id != draft.options().node_id) {
        check(format!("controller {}", controller.id), range_in(&controller.features).as_ref())?;
    }
    Ok(())
}

/// Checks that the metadata version is supported, and that a downgrade crosses no change of the record format.
fn check_metadata_version(draft: &Draft<'_>, update: &FeatureUpdate) -> Result<(), Refusal> {
    let present = draft.image().metadata_version();
    let Some(wanted) = MetadataVersion::from_level(update.level) else {
        return Err(refused(update, "this version of Vltava does not support that level."));
    };
    if wanted < present && wanted.format_differs(present) {
        return Err(refused(update, "records of the current level could not be read at that level."));
    }
    Ok(())
}

/// Checks that the metadata version is high enough for the feature's level. `metadata_level` is the one that the same
/// request sets, if any.
fn check_needs(draft: &Draft<'_>, update: &FeatureUpdate, metadata_level: Option<i16>) -> Result<(), Refusal> {
    let Some(feature) = Feature::named(&update.feature) else {
        return Err(refused(update, "the feature is unknown."));
    };
    let needed = feature.needed_version(update.level);
    let version = metadata_level.unwrap_or(draft.image().metadata_version().level());
    if version < needed.level() {
        return Err(refused(update, &format!("it requires {METADATA_VERSION} {needed}.")));
    }
    Ok(())
}

/// Eligible leader replicas need the same `min.insync.replicas` on all brokers. So it is set for the cluster, and
/// removed from individual brokers.
fn unify_min_in_sync_replicas(draft: &mut Draft<'_>) {
    let name = Str::from_static(MIN_IN_SYNC_REPLICAS);
    if draft.image().config(&ConfigResource::cluster(), &name).is_none() {
        let value = Str::from(draft.options().min_in_sync_replicas.to_string());
        draft.push_config(&ConfigResource::cluster(), &name, Some(value));
    }
    let configured = draft.image().configs().iter();
    let of_single_brokers: Vec<ConfigResource> = configured
        .filter(|(resource, configs)| {
            // The broker resource with the empty name holds the cluster's defaults.
            resource.kind == ConfigResourceType::BROKER && !resource.name.is_empty() && configs.contains_key(&name)
        })
        .map(|(resource, _)| resource.clone())
        .collect();
    for resource in of_single_brokers {
        // `None` deletes the key.
        draft.push_config(&resource, &name, None);
    }
}
