//! Starts and cancels reassignments (AlterPartitionReassignments, key 45).

use types::{ErrorCode, NodeId, Str};

use super::draft::Draft;
use super::placement::check_chosen_replicas;
use super::reassignment;
use crate::Refusal;
use crate::image::{PartitionRegistration, Topic};

/// Starts and cancels reassignments.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlterPartitionReassignments {
    /// The topics.
    pub topics: Vec<TopicReassignment>,
    /// Whether a reassignment may change the number of replicas.
    pub allow_replication_factor_change: bool,
}

/// Reassignments of a topic's partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicReassignment {
    /// The topic's name.
    pub name: Str,
    /// The partitions.
    pub partitions: Vec<PartitionReassignment>,
}

/// The reassignment of a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionReassignment {
    /// The partition's number.
    pub partition: i32,
    /// The target replicas; `None` cancels the reassignment in progress.
    pub replicas: Option<Vec<NodeId>>,
}

/// The results for one topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReassignedTopic {
    /// The topic's name.
    pub name: Str,
    /// Its partitions.
    pub partitions: Vec<ReassignedPartition>,
}

/// The result for one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReassignedPartition {
    /// The partition's number.
    pub partition: i32,
    /// Success, or why the reassignment was not started or cancelled.
    pub result: Result<(), Refusal>,
}

/// Returns one result for each partition. `draft` collects the records, and its image is the metadata with them
/// applied.
pub(super) fn alter(draft: &mut Draft<'_>, command: AlterPartitionReassignments) -> Vec<ReassignedTopic> {
    let mut altered = Vec::with_capacity(command.topics.len());
    for topic in command.topics {
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for PartitionReassignment { partition, replicas } in topic.partitions {
            let result = alter_one(draft, &topic.name, partition, replicas, command.allow_replication_factor_change);
            partitions.push(ReassignedPartition { partition, result });
        }
        altered.push(ReassignedTopic { name: topic.name, partitions });
    }
    altered
}

/// Starts the move of one partition to `replicas`, or cancels its reassignment if that is `None`.
fn alter_one(
    draft: &mut Draft<'_>,
    name: &str,
    number: i32,
    replicas: Option<Vec<NodeId>>,
    may_change_factor: bool,
) -> Result<(), Refusal> {
    let topic = draft.image().topic(name).cloned();
    let found = topic.as_ref().and_then(|topic| Some((topic, topic.partitions.get(&number)?)));
    let Some((topic, partition)) = found else {
        return Err(Refusal::no_partition(name, number));
    };
    match replicas {
        Some(target) => begin(draft, topic, number, partition, &target, may_change_factor),
        None => cancel_reassignment(draft, topic, number, partition),
    }
}

/// Starts a reassignment to the `target` replicas. It replaces one that is in progress.
/// `number` is the partition's number, and `may_change_factor` allows another replication factor.
fn begin(
    draft: &mut Draft<'_>,
    topic: &Topic,
    number: i32,
    partition: &PartitionRegistration,
    target: &[NodeId],
    may_change_factor: bool,
) -> Result<(), Refusal> {
    // The target must name distinct, registered brokers, each with a log directory that is not cordoned. Its replica
    // count may differ from that of the topic's other partitions.
    let required_count = None;
    check_chosen_replicas(draft.image(), target, required_count)?;

    // During a reassignment the list has the old and the new replicas, so the replication factor excludes those being
    // removed.
    let staying = partition.replicas.iter().filter(|id| !partition.removing_replicas.contains(id)).count();
    if !may_change_factor && target.len() != staying {
        let message = format!(
            "The replication factor would change from {staying} to {}, which the request does not allow.",
            target.len()
        );
        return Err(Refusal::new(ErrorCode::InvalidReplicationFactor, message));
    }

    // The plan has the target and the outgoing replicas together, and lists those to add and to remove. `change` is an
    // editable copy of the partition. `into_record` completes the reassignment at once if all target replicas are in
    // the ISR, and gives no record if nothing changes.
    let plan = reassignment::plan(partition, target);
    let mut change = draft.change(topic, number, partition);
    change.replicas = plan.replicas;
    change.adding_replicas = plan.adding;
    change.removing_replicas = plan.removing;
    let record = change.into_record();
    draft.push_partition_change(record);
    Ok(())
}

/// Removes the replicas that the reassignment has added, and keeps those that it would have removed.
fn cancel_reassignment(
    draft: &mut Draft<'_>,
    topic: &Topic,
    number: i32,
    partition: &PartitionRegistration,
) -> Result<(), Refusal> {
    if !partition.is_reassigning() {
        return Err(Refusal::new(ErrorCode::NoReassignmentInProgress, "The partition is not being reassigned."));
    }

    // The replicas and the ISR without the added replicas. If only added replicas were in sync, the first original one
    // forms the ISR. Records may be lost then, or if there is no leader and an added replica may have the only copy.
    let (replicas, isr, may_lose_records) = reassignment::reverted(partition);
    if replicas.is_empty() {
        return Err(Refusal::new(
            ErrorCode::InvalidReplicaAssignment,
            "The reassignment cannot be cancelled: the partition has only adding replicas.",
        ));
    }
    if may_lose_records && !draft.allows_unclean_election(&topic.name) {
        let message = "The reassignment cannot be cancelled: committed records may be on adding replicas alone, \
             and unclean leader election is disabled.";
        return Err(Refusal::new(ErrorCode::InvalidReplicaAssignment, message));
    }

    let mut change = draft.change(topic, number, partition);
    change.replicas = replicas;
    change.isr = isr;
    change.adding_replicas.clear();
    change.removing_replicas.clear();
    // Building the record elects another leader if the current one was an added replica.
    let record = change.into_record();
    draft.push_partition_change(record);
    Ok(())
}
