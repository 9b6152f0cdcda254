//! Changes of a mirror and its topics. Brokers decide them. The controller applies each as a whole, and only to the
//! version of the mirror that the broker has seen.
//!
//! A mirror copies topics from another cluster. Its state is stored as configs of private resources: one for its
//! settings, one for its ACLs, and one for each topic and group (`image/mirror.rs`).

use internal_records::{AccessControlEntryRecord, MetadataRecord, RemoveAccessControlEntryRecord};
use types::{ErrorCode, Str, Uuid};
use wire::MirrorUpdate;
use wire::mirror_update::Topic;

use super::allocate_producer_ids::leave_common_range;
use super::alter_configs::{self, check_value};
use super::create_partitions::{self, MorePartitions};
use super::create_topics::{self, MAX_PARTITIONS_PER_REQUEST, NewTopic};
use super::draft::Draft;
use super::random::Random;
use crate::Refusal;
use crate::image::mirror::{ADOPTED_ACL, acls_resource, group_resource, key, settings_resource, topic_resource};
use crate::image::{ConfigResource, PartitionRegistration};

/// Applies all of an update or, after an error or for a validation, none of it. `draft` collects the records.
pub(super) fn update(draft: &mut Draft<'_>, update: &MirrorUpdate) -> Result<(), Refusal> {
    let before = draft.mark();
    let result = apply(draft, update);
    if result.is_err() || update.validate_only {
        draft.roll_back(before);
    }
    result
}

/// Writes the records of an update. After an error, the caller must roll them back.
fn apply(draft: &mut Draft<'_>, update: &MirrorUpdate) -> Result<(), Refusal> {
    if draft.image().mirror_version(&update.mirror) != update.expected_version {
        return Err(outdated());
    }

    let resource = settings_resource(&update.mirror);
    set(draft, &resource, key::VERSION, Some(update.new_version.to_string().into()))?;
    for setting in &update.settings {
        set(draft, &resource, &setting.name, setting.value.clone())?;
    }

    // The broker supplies the seed for the random choices, such as the ids of new topics and ACLs.
    let mut random = Random::new(u128::from_be_bytes(update.seed.to_bytes()));
    let mut partitions_left = MAX_PARTITIONS_PER_REQUEST;
    for topic in &update.topics {
        update_topic(draft, topic, &mut partitions_left, &mut random)
            .map_err(|error| Refusal::new(error.code, format!("topic {}: {}", topic.name, error.message)))?;
    }
    for group in &update.groups {
        update_group(draft, &update.mirror, group)?;
    }
    update_acls(draft, update, &mut random)?;

    // Version 0 removes the mirror.
    if update.new_version == 0 {
        let groups: Vec<Str> = draft.image().mirrored_groups(&update.mirror).map(|(id, _)| id.into()).collect();
        for id in &groups {
            clear(draft, &group_resource(&update.mirror, id));
        }
        clear(draft, &acls_resource(&update.mirror));
        clear(draft, &resource);
    }
    leave_common_range(draft, &mut random);
    Ok(())
}

fn outdated() -> Refusal {
    Refusal::new(ErrorCode::InvalidUpdateVersion, "the mirror was changed at the same time; try again")
}

/// Stores the mirror's state of one topic (`topic.entries`), and creates the local topic or changes its ordinary
/// configs (`topic.configs`) and partition count. `partitions_left` is the number of partitions that the update may
/// still create. `draft.image()` is the cluster's metadata with the records so far applied.
fn update_topic(
    draft: &mut Draft<'_>,
    topic: &Topic,
    partitions_left: &mut usize,
    random: &mut Random,
) -> Result<(), Refusal> {
    let name = &topic.name;
    let resource = topic_resource(name);
    // An update that sets the mirror's name adds the topic to that mirror. The topic is taken if a mirror still keeps
    // it read-only.
    let mirror = topic.entries.iter().find(|entry| entry.name == key::MIRROR).and_then(|entry| entry.value.as_ref());
    let is_taken = mirror.is_some() && draft.image().read_only_topic(name).is_some();
    // The broker must have seen the same local topic. The zero id means that it saw none.
    if is_taken || draft.image().topic_id(name).unwrap_or(Uuid::ZERO) != topic.topic_id {
        return Err(outdated());
    }

    if mirror.is_some() {
        // The topic starts without the state that an earlier mirror has left.
        clear(draft, &resource);
    }
    // The state comes first, because it makes the topic read-only. The records of a large update take several batches,
    // and a broker that has applied only the first ones must not accept writes to the topic.
    for entry in &topic.entries {
        set(draft, &resource, &entry.name, entry.value.clone())?;
    }

    let configs: Vec<_> = topic.configs.iter().map(|config| (config.name.clone(), config.value.clone())).collect();
    if let Some(present_count) = draft.image().topic(name).map(|local| local.partitions.len() as i32) {
        if !configs.is_empty() {
            alter_configs::change(draft, &ConfigResource::topic(name), configs)?;
        }
        if topic.partition_count > present_count {
            let more = MorePartitions { name: name.clone(), count: topic.partition_count, assignments: None };
            create_partitions::extend(draft, &more, partitions_left, random)?;
        }
    } else {
        let new = NewTopic {
            name: name.clone(),
            num_partitions: topic.partition_count,
            replication_factor: topic.replication_factor,
            assignments: Vec::new(),
            configs,
        };
        create_topics::create_topic(draft, &new, partitions_left, random)?;
    }

    // The rest applies only while the topic is mirrored. The stored id tells this topic from a later one of the same
    // name.
    let Some(local) = draft.image().topic(name).cloned() else { return Ok(()) };
    let Some(state) = draft.image().read_only_topic(name) else { return Ok(()) };
    set(draft, &resource, key::TOPIC_ID, Some(local.id.to_string().into()))?;

    // Local leaders must have higher epochs than all mirrored batches, so the state names the lowest leader epoch
    // that they may use. A PartitionChangeRecord can only add 1 to the leader epoch, so the whole partition is written
    // again, with the next partition epoch as for any change.
    let leader_epoch = state.first_local_epoch();
    let version = draft.image().metadata_version();
    for (number, partition) in local.partitions.iter().filter(|(_, partition)| partition.leader_epoch < leader_epoch) {
        let partition_epoch = partition.partition_epoch.wrapping_add(1);
        let raised = PartitionRegistration { leader_epoch, partition_epoch, ..PartitionRegistration::clone(partition) };
        draft.push(MetadataRecord::Partition(raised.to_record(local.id, *number, version)));
    }
    Ok(())
}

/// Changes a group's configs, and what the mirror stores about the group.
fn update_group(draft: &mut Draft<'_>, mirror: &str, group: &wire::mirror_update::Group) -> Result<(), Refusal> {
    let (configs, entries): (Vec<_>, Vec<_>) = group.changes.iter().partition(|change| change.is_config);
    for entry in entries {
        set(draft, &group_resource(mirror, &group.group_id), &entry.name, entry.value.clone())?;
    }
    if configs.is_empty() {
        return Ok(());
    }
    let changes = configs.iter().map(|config| (config.name.clone(), config.value.clone())).collect();
    alter_configs::change(draft, &ConfigResource::group(group.group_id.clone()), changes)
}

/// Creates and removes the mirrored ACLs. The mirror's ACL resource has their ids as keys, with an empty value for one
/// that the mirror has created. An *adopted* ACL existed here before.
fn update_acls(draft: &mut Draft<'_>, update: &MirrorUpdate, random: &mut Random) -> Result<(), Refusal> {
    let resource = acls_resource(&update.mirror);
    let before = draft.image().clone();
    for acl in &update.acls {
        let mut record = AccessControlEntryRecord {
            resource_type: acl.resource_type,
            resource_name: acl.resource_name.detached(),
            pattern_type: acl.pattern_type,
            principal: acl.principal.detached(),
            host: acl.host.detached(),
            operation: acl.operation,
            permission_type: acl.permission_type,
            ..Default::default()
        };
        if let Some(id) = draft.image().acl_id(&record) {
            // An update may name an ACL twice. One that the mirror has just created is not adopted.
            if before.acls().contains_key(&id) {
                set(draft, &resource, &id.to_string(), Some(ADOPTED_ACL.into()))?;
            }
            continue;
        }

        record.id = super::acls::new_id(draft, random);
        set(draft, &resource, &record.id.to_string(), Some(Str::EMPTY))?;
        draft.push(MetadataRecord::AccessControlEntry(record));
    }

    for &id in &update.removed_acl_ids {
        // Only an ACL that this mirror has created or adopted is removed.
        if draft.image().config(&resource, &id.to_string()).is_some() && draft.image().acls().contains_key(&id) {
            let record = RemoveAccessControlEntryRecord { id, ..Default::default() };
            draft.push(MetadataRecord::RemoveAccessControlEntry(record));
        }
        set(draft, &resource, &id.to_string(), None)?;
    }
    Ok(())
}

/// Stores one value of a mirror's state, or removes it if `value` is `None`. It writes no record if nothing changes,
/// and fails if the value is too long.
fn set(draft: &mut Draft<'_>, resource: &ConfigResource, name: &str, value: Option<Str>) -> Result<(), Refusal> {
    check_value(name, value.as_deref().unwrap_or(""))?;
    if draft.image().config(resource, name) != value.as_ref() {
        draft.push_config(resource, &name.into(), value);
    }
    Ok(())
}

/// Removes all keys of a resource.
fn clear(draft: &mut Draft<'_>, resource: &ConfigResource) {
    for name in draft.image().configs_of(resource).cloned().unwrap_or_default().keys() {
        draft.push_config(resource, name, None);
    }
}

/// Removes the state of a deleted topic.
pub(super) fn forget_topic(draft: &mut Draft<'_>, name: &str) {
    clear(draft, &topic_resource(name));
}

/// Rejects a change of a topic that is being mirrored.
/// `remedy` ends the error message.
pub(super) fn check_not_mirrored(draft: &Draft<'_>, topic: &str, remedy: &str) -> Result<(), Refusal> {
    let Some(state) = draft.image().read_only_topic(topic) else { return Ok(()) };
    let message = format!("Topic '{topic}' is a read-only copy that mirror '{}' maintains: {remedy}.", state.mirror());
    Err(Refusal::new(ErrorCode::PolicyViolation, message))
}
