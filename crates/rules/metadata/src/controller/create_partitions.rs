//! Adds partitions to topics (CreatePartitions, key 37). The partition count never decreases.

use types::{ErrorCode, NodeId, Str};

use super::create_topics::{
    MAX_PARTITIONS_PER_REQUEST, check_capacity, duplicate_names, place_partitions, push_partitions,
};
use super::draft::Draft;
use super::placement::{check_chosen_replicas, new_partition};
use super::random::Random;
use crate::Refusal;
use crate::image::PartitionRegistration;

/// Adds partitions to topics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CreatePartitions {
    /// The topics.
    pub topics: Vec<MorePartitions>,
    /// Validates the request without applying it.
    pub validate_only: bool,
    /// The random seed for replica placement.
    pub seed: u128,
}

/// The requested partition count of a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MorePartitions {
    /// The topic's name.
    pub name: Str,
    /// The new total, including the existing partitions.
    pub count: i32,
    /// The manually assigned replicas of each new partition.
    pub assignments: Option<Vec<Vec<NodeId>>>,
}

/// The result for one topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CreatePartitionsResult {
    /// Its name.
    pub name: Str,
    /// Success, or the error.
    pub result: Result<(), Refusal>,
}

/// Returns one result for each topic. `draft` collects the records, and a validation rolls it back at the end.
pub(super) fn create(draft: &mut Draft<'_>, command: CreatePartitions) -> Vec<CreatePartitionsResult> {
    let before = draft.mark();
    let mut random = Random::new(command.seed);
    let mut partitions_left = MAX_PARTITIONS_PER_REQUEST;
    let duplicates = duplicate_names(command.topics.iter().map(|topic| &topic.name));

    let mut results = Vec::with_capacity(command.topics.len());
    for topic in command.topics {
        let result = if duplicates.contains(&topic.name) {
            Err(Refusal::new(ErrorCode::InvalidRequest, "The topic appears more than once in the request."))
        } else {
            // A topic that a mirror copies from another cluster gets its partition count from there. The text is the
            // remedy in the error message.
            super::mirrors::check_not_mirrored(draft, &topic.name, "add the partitions at the source")
                .and_then(|()| extend(draft, &topic, &mut partitions_left, &mut random))
        };
        results.push(CreatePartitionsResult { name: topic.name, result });
    }

    if command.validate_only {
        draft.roll_back(before);
    }
    results
}

/// Adds the records of one topic's new partitions to `draft`, whose `image` is the cluster's metadata.
/// `partitions_left` is the number that the request may still create, and is reduced by those added.
pub(super) fn extend(
    draft: &mut Draft<'_>,
    more: &MorePartitions,
    partitions_left: &mut usize,
    random: &mut Random,
) -> Result<(), Refusal> {
    let Some(topic) = draft.image().topic(&more.name).cloned() else {
        return Err(Refusal::new(ErrorCode::UnknownTopicOrPartition, "The topic does not exist."));
    };

    let present = topic.partitions.len();
    // A negative count becomes 0, and so fails as no increase.
    let wanted = usize::try_from(more.count).unwrap_or(0);
    if wanted <= present {
        return Err(Refusal::new(
            ErrorCode::InvalidPartitions,
            format!(
                "Topic '{}' already has {present} partition(s); the requested count of {} is not an increase.",
                more.name, more.count
            ),
        ));
    }

    let additional = wanted - present;
    // This enforces the request's limit and the cluster's, `vltava.max.partitions`.
    check_capacity(draft, &topic.name, additional, *partitions_left)?;
    // New partitions get as many replicas as partition 0 has, after any reassignment in progress.
    let factor = topic.replication_factor();
    // Without a manual assignment, the replicas are placed round-robin over the racks and their brokers.
    let partitions = match &more.assignments {
        None => place_partitions(draft, additional, factor, random)?,
        Some(assignments) => chosen_partitions(draft, assignments, additional, factor)?,
    };
    *partitions_left -= additional;
    // Partitions are numbered from 0, so the present count is the first new number.
    push_partitions(draft, topic.id, present as i32, partitions);
    Ok(())
}

/// The new partitions of a manual assignment. Each must have `factor` replicas, like the topic's first partition.
fn chosen_partitions(
    draft: &Draft<'_>,
    assignments: &[Vec<NodeId>],
    additional: usize,
    factor: usize,
) -> Result<Vec<PartitionRegistration>, Refusal> {
    let invalid = |message: String| Refusal::new(ErrorCode::InvalidReplicaAssignment, message);
    if assignments.len() != additional {
        return Err(invalid(format!(
            "The request adds {additional} partition(s), but has replica assignments for {}.",
            assignments.len()
        )));
    }
    let chosen = assignments.iter().map(|replicas| {
        check_chosen_replicas(draft.image(), replicas, Some(factor))?;
        // The active replicas form the ISR, and the first of them leads.
        new_partition(draft.image(), replicas.clone()).ok_or_else(|| {
            invalid(format!("None of the brokers {replicas:?} is active: all are fenced or shutting down."))
        })
    });
    chosen.collect()
}
