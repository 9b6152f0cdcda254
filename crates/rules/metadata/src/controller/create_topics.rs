//! Creates topics (CreateTopics, key 19).
//!
//! Each topic is created atomically or fails with its own error. A partition count or replication factor of -1 selects
//! the default. A topic's records are its TopicRecord, its configs and its partitions, in this order.

use std::collections::BTreeSet;

use internal_records::{MetadataRecord, TopicRecord};
use types::{CLUSTER_METADATA, ErrorCode, NodeId, Str, Uuid, validate_topic_name};

use super::alter_configs::{backup_configs, check_value};
use super::backup_all;
use super::config_rules::EffectiveConfig;
use super::draft::Draft;
use super::placement::{Placer, check_chosen_replicas, new_partition};
use super::random::Random;
use crate::Refusal;
use crate::image::{ConfigResource, ConfigResourceType, Configs, PartitionRegistration};

/// The most partitions that one request may create.
pub const MAX_PARTITIONS_PER_REQUEST: usize = 100_000;

/// Creates topics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CreateTopics {
    /// The topics.
    pub topics: Vec<NewTopic>,
    /// Validates the request without applying it.
    pub validate_only: bool,
    /// The random seed for topic ids and replica placement.
    pub seed: u128,
}

/// A topic to be created.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewTopic {
    /// Its name.
    pub name: Str,
    /// How many partitions, -1 for the default; -1 where assignments are given.
    pub num_partitions: i32,
    /// How many replicas each, -1 for the default; -1 where assignments are given.
    pub replication_factor: i16,
    /// The manual replica assignments, if any.
    pub assignments: Vec<ReplicaAssignment>,
    /// Configurations.
    pub configs: Vec<(Str, Option<Str>)>,
}

/// The manually assigned replicas of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaAssignment {
    /// The partition's number.
    pub partition: i32,
    /// Its replicas, the preferred leader first.
    pub broker_ids: Vec<NodeId>,
}

/// The result for one topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CreateTopicsResult {
    /// Its name.
    pub name: Str,
    /// The created topic, or the error.
    pub result: Result<CreatedTopic, Refusal>,
}

/// A new topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CreatedTopic {
    /// Its id.
    pub topic_id: Uuid,
    /// How many partitions it has.
    pub num_partitions: i32,
    /// How many replicas each.
    pub replication_factor: i16,
    /// How it is configured, defaults included.
    pub configs: Vec<EffectiveConfig>,
}

/// Returns one result for each topic. `draft` collects the records, and a validation rolls it back at the end.
pub(super) fn create(draft: &mut Draft<'_>, command: CreateTopics) -> Vec<CreateTopicsResult> {
    let before = draft.mark();
    let mut random = Random::new(command.seed);
    let mut partitions_left = MAX_PARTITIONS_PER_REQUEST;
    let duplicates = duplicate_names(command.topics.iter().map(|topic| &topic.name));

    let mut results = Vec::with_capacity(command.topics.len());
    for topic in command.topics {
        let result = if duplicates.contains(&topic.name) {
            Err(Refusal::new(ErrorCode::InvalidRequest, "The topic appears more than once in the request."))
        } else {
            create_topic(draft, &topic, &mut partitions_left, &mut random)
        };
        results.push(CreateTopicsResult { name: topic.name, result });
    }

    if command.validate_only {
        draft.roll_back(before);
    }
    results
}

/// The names that occur more than once.
pub(super) fn duplicate_names<'n>(names: impl Iterator<Item = &'n Str>) -> BTreeSet<Str> {
    let mut seen = BTreeSet::new();
    names.filter(|name| !seen.insert(*name)).cloned().collect()
}

/// Validates one topic, and only then adds its records to `draft`, so a rejected topic leaves none. `draft.image()` is
/// the cluster's metadata with the records so far applied, so it has the earlier topics of the request.
/// `partitions_left` is the number of partitions that the request may still create, and is reduced by this topic's.
pub(super) fn create_topic(
    draft: &mut Draft<'_>,
    topic: &NewTopic,
    partitions_left: &mut usize,
    random: &mut Random,
) -> Result<CreatedTopic, Refusal> {
    check_name(draft, &topic.name)?;
    let configs = check_configs(draft, topic)?;
    let partitions = if topic.assignments.is_empty() {
        spread_partitions(draft, topic, *partitions_left, random)?
    } else {
        chosen_partitions(draft, topic, *partitions_left)?
    };
    // Both branches have rejected a topic with more partitions than are left.
    *partitions_left -= partitions.len();

    let mut topic_id = random.uuid();
    while draft.image().topic_by_id(topic_id).is_some() {
        topic_id = random.uuid();
    }
    // The response lists all configs with their defaults, but only those in `configs` are stored.
    let created = CreatedTopic {
        topic_id,
        num_partitions: partitions.len() as i32,
        replication_factor: partitions.first().map_or(0, |partition| partition.replicas.len() as i16),
        configs: draft.options().configs.effective_topic_configs(&configs, draft.image()),
    };

    draft.push(MetadataRecord::Topic(TopicRecord { name: topic.name.clone(), topic_id, ..Default::default() }));
    for (name, value) in configs {
        draft.push_config(&ConfigResource::topic(&topic.name), &name, Some(value));
    }
    let first_number = 0;
    push_partitions(draft, topic_id, first_number, partitions);
    Ok(created)
}

/// Writes a record for each partition, numbered consecutively from `first`.
pub(super) fn push_partitions(
    draft: &mut Draft<'_>,
    topic_id: Uuid,
    first: i32,
    partitions: Vec<PartitionRegistration>,
) {
    let version = draft.image().metadata_version();
    for (number, partition) in (first..).zip(partitions) {
        draft.push(MetadataRecord::Partition(partition.to_record(topic_id, number, version)));
    }
}

/// Checks that the name is valid, and neither equals nor collides with that of an existing topic.
fn check_name(draft: &Draft<'_>, name: &Str) -> Result<(), Refusal> {
    if *name == CLUSTER_METADATA {
        return Err(Refusal::new(
            ErrorCode::InvalidRequest,
            format!("{CLUSTER_METADATA} is reserved for the metadata log."),
        ));
    }
    if let Err(why) = validate_topic_name(name) {
        return Err(Refusal::new(ErrorCode::InvalidTopicException, why.to_string()));
    }
    if draft.image().topic_id(name).is_some() {
        return Err(Refusal::new(ErrorCode::TopicAlreadyExists, format!("Topic '{name}' already exists.")));
    }
    check_case(draft, name)?;
    match draft.image().colliding_topic(name) {
        Some(other) => Err(Refusal::new(
            ErrorCode::InvalidTopicException,
            format!(
                "Topic '{name}' collides with the existing topic '{other}': names must differ in more than '.' and '_'."
            ),
        )),
        None => Ok(()),
    }
}

/// Rejects a name that differs from an existing one only in case, if a log directory of this node ignores case.
///
/// Only a developer's machine has such a disk, so a search through all topics is cheap enough.
fn check_case(draft: &Draft<'_>, name: &str) -> Result<(), Refusal> {
    if !draft.options().ignores_case {
        return Ok(());
    }
    let Some(other) = draft.image().topics().find(|topic| topic.name.eq_ignore_ascii_case(name)) else { return Ok(()) };
    let message = format!(
        "Topic '{name}' collides with the existing topic '{}': the log directory ignores case, so names must differ \
         in more than that.",
        other.name
    );
    Err(Refusal::new(ErrorCode::InvalidTopicException, message))
}

/// Validates a new topic's configs, and returns those to store. They include the ones that put the topic into the
/// backup, the cluster's copy in an object store.
fn check_configs(draft: &Draft<'_>, topic: &NewTopic) -> Result<Configs, Refusal> {
    let mut configs = Configs::new();
    for (name, value) in &topic.configs {
        let Some(value) = value else {
            let message = format!("Configuration '{name}' of a new topic has no value.");
            return Err(Refusal::new(ErrorCode::InvalidConfig, message));
        };
        // This checks only the value's length.
        check_value(name, value)?;
        configs.insert(name.clone(), value.clone());
    }

    let resource = ConfigResource::topic(&topic.name);
    // A topic with a service's state, such as a Streams changelog, gets the backup's configs by default. The empty map
    // stands for its earlier configs.
    configs.extend(backup_configs(draft, &resource, &Configs::new(), &configs));

    // `vltava.backup.all.topics` makes every other topic diskless too. A topic whose configs are valid only without
    // that is created as it was requested, and the cluster then reports the condition `topic-not-backed-up`.
    let added = backup_all::added_configs(draft, &topic.name, &configs);
    if !added.is_empty() {
        let mut backed_up = configs.clone();
        backed_up.extend(added);
        if let Ok(stored) = configs_to_store(draft, &resource, backed_up) {
            return Ok(stored);
        }
    }
    configs_to_store(draft, &resource, configs)
}

/// Checks a new topic's configs together, and adds those that they imply.
fn configs_to_store(draft: &Draft<'_>, resource: &ConfigResource, mut configs: Configs) -> Result<Configs, Refusal> {
    // A topic without configs has no values of its own to check together.
    if !configs.is_empty() {
        draft.options().configs.check(resource, &configs)?;
    }
    // The transition starts from no configs, because the topic is new. It returns the implied values.
    for (name, value) in draft.options().configs.check_transition(resource, &Configs::new(), &configs)? {
        configs.insert(name, value);
    }
    // `check` also runs on values that are stored already. `check_new` has the rules for newly stored values only.
    for (name, value) in &configs {
        draft.options().configs.check_new(ConfigResourceType::TOPIC, name, value)?;
    }
    Ok(configs)
}

/// The partitions of a manual replica assignment.
fn chosen_partitions(
    draft: &Draft<'_>,
    topic: &NewTopic,
    partitions_left: usize,
) -> Result<Vec<PartitionRegistration>, Refusal> {
    if topic.num_partitions != -1 || topic.replication_factor != -1 {
        return Err(Refusal::new(
            ErrorCode::InvalidRequest,
            "With a manual replica assignment, the number of partitions and the replication factor must be -1.",
        ));
    }

    let invalid = |message: String| Refusal::new(ErrorCode::InvalidReplicaAssignment, message);
    check_capacity(draft, &topic.name, topic.assignments.len(), partitions_left)?;

    let mut assignments: Vec<&ReplicaAssignment> = topic.assignments.iter().collect();
    assignments.sort_by_key(|assignment| assignment.partition);
    // Every partition must have as many replicas as the first one in the request.
    let factor = topic.assignments.first().map(|assignment| assignment.broker_ids.len());
    let mut partitions = Vec::with_capacity(assignments.len());
    for (number, assignment) in (0..).zip(assignments) {
        if assignment.partition != number {
            let message = "Partitions must be numbered consecutively from 0, without duplicates.";
            return Err(invalid(format!("{message} Partition {number} is missing or follows a duplicate.")));
        }
        check_chosen_replicas(draft.image(), &assignment.broker_ids, factor)?;
        let partition = new_partition(draft.image(), assignment.broker_ids.clone()).ok_or_else(|| {
            invalid(format!("No broker assigned to partition {number} is active: all are fenced or shutting down."))
        })?;
        partitions.push(partition);
    }
    Ok(partitions)
}

/// The partitions of a topic without a manual assignment. The controller chooses their replicas.
fn spread_partitions(
    draft: &Draft<'_>,
    topic: &NewTopic,
    partitions_left: usize,
    random: &mut Random,
) -> Result<Vec<PartitionRegistration>, Refusal> {
    let factor = match topic.replication_factor {
        -1 => draft.options().default_replication_factor,
        factor => factor,
    };
    let factor = usize::try_from(factor).ok().filter(|factor| *factor > 0).ok_or_else(|| {
        Refusal::new(
            ErrorCode::InvalidReplicationFactor,
            "The replication factor must be above 0, or -1 for the default.",
        )
    })?;

    let count = match topic.num_partitions {
        -1 => draft.options().default_partitions,
        count => count,
    };
    let count = usize::try_from(count).ok().filter(|count| *count > 0).ok_or_else(|| {
        Refusal::new(ErrorCode::InvalidPartitions, "The number of partitions must be above 0, or -1 for the default.")
    })?;

    check_capacity(draft, &topic.name, count, partitions_left)?;
    place_partitions(draft, count, factor, random)
}

/// New partitions, whose replicas are assigned round-robin over the racks and their brokers.
pub(super) fn place_partitions(
    draft: &Draft<'_>,
    count: usize,
    replication_factor: usize,
    random: &mut Random,
) -> Result<Vec<PartitionRegistration>, Refusal> {
    let mut placer = Placer::new(draft, random);
    let mut partitions = Vec::with_capacity(count);
    for _ in 0..count {
        let replicas = placer.place(replication_factor)?;
        let partition = new_partition(draft.image(), replicas).ok_or_else(|| {
            Refusal::new(ErrorCode::InvalidReplicationFactor, "Every broker is fenced or shutting down.")
        })?;
        partitions.push(partition);
    }
    Ok(partitions)
}

/// Each internal topic may have this many partitions even at the cluster's limit, because groups and transactions need
/// them.
const INTERNAL_PARTITIONS: usize = 1_000;

/// Checks that `count` partitions may be added to this topic.
pub(super) fn check_capacity(
    draft: &Draft<'_>,
    topic: &str,
    count: usize,
    partitions_left: usize,
) -> Result<(), Refusal> {
    if count > partitions_left {
        return Err(Refusal::new(
            ErrorCode::PolicyViolation,
            format!("One request may create at most {MAX_PARTITIONS_PER_REQUEST} partitions."),
        ));
    }

    let limit = draft.options().max_partitions;
    // Only the creation of an internal topic is exempt, not the addition of partitions to it.
    let is_exempt = types::is_internal(topic) && count <= INTERNAL_PARTITIONS && draft.image().topic(topic).is_none();
    if draft.image().partition_count().saturating_add(count) > limit && !is_exempt {
        let message =
            format!("The cluster may have at most {limit} partitions (vltava.max.partitions, vltava.memory.bytes).");
        return Err(Refusal::new(ErrorCode::PolicyViolation, message));
    }
    Ok(())
}
