//! Moving a partition's replicas to other brokers.
//!
//! A reassignment adds the new replicas and records which replicas are being added and which will be removed. It is
//! complete when the ISR, without the replicas to be removed, contains every replica of the target list. The old
//! replicas are then removed. A reassignment that only changes the order is complete at once.
//!
//! The balancer's moves do not wait for a replica that stays, if the ISR is large enough without it. Otherwise two
//! brokers with full disks, which are both outside the ISR, would each hold up the moves that relieve the other.

use types::{NodeId, Str};

use crate::image::{ClusterImage, PartitionRegistration, Topic};

/// The replica lists of a partition during a reassignment.
pub(super) struct Plan {
    pub replicas: Vec<NodeId>,
    pub adding: Vec<NodeId>,
    pub removing: Vec<NodeId>,
}

/// Plans the move to these replicas. It replaces a reassignment in progress. The replicas which that one has added stay
/// marked as added, so that a cancellation still removes them.
pub(super) fn plan(partition: &PartitionRegistration, target: &[NodeId]) -> Plan {
    let current = &partition.replicas;
    let is_original = |id: &NodeId| current.contains(id) && !partition.adding_replicas.contains(id);
    let mut removing: Vec<NodeId> = current.iter().copied().filter(|id| !target.contains(id)).collect();
    removing.sort_unstable();
    // The target comes first, so that its order is the final one when the others are removed.
    let replicas: Vec<NodeId> = target.iter().chain(&removing).copied().collect();
    let mut adding: Vec<NodeId> = replicas.iter().copied().filter(|id| !is_original(id)).collect();
    adding.sort_unstable();
    Plan { replicas, adding, removing }
}

/// The final replicas and ISR, if a reassignment is in progress and can complete. With `sufficient_isr`, it also
/// completes when the final ISR has all new replicas and at least that many members.
pub(super) fn completed(
    replicas: &[NodeId],
    isr: &[NodeId],
    adding: &[NodeId],
    removing: &[NodeId],
    sufficient_isr: Option<usize>,
) -> Option<(Vec<NodeId>, Vec<NodeId>)> {
    if adding.is_empty() && removing.is_empty() {
        return None;
    }

    let staying = |ids: &[NodeId]| -> Vec<NodeId> { ids.iter().copied().filter(|id| !removing.contains(id)).collect() };
    let replicas = staying(replicas);
    let isr = staying(isr);
    let is_complete = !replicas.is_empty() && replicas.iter().all(|id| isr.contains(id));
    let has_new_replicas = staying(adding).iter().all(|id| isr.contains(id));
    let is_sufficient = has_new_replicas && sufficient_isr.is_some_and(|size| isr.len() >= size);
    (is_complete || is_sufficient).then_some((replicas, isr))
}

/// The replicas and the ISR after a cancellation, and whether it could lose committed records.
pub(super) fn reverted(partition: &PartitionRegistration) -> (Vec<NodeId>, Vec<NodeId>, bool) {
    let staying = |ids: &[NodeId]| -> Vec<NodeId> {
        ids.iter().copied().filter(|id| !partition.adding_replicas.contains(id)).collect()
    };
    let replicas = staying(&partition.replicas);
    let mut isr = staying(&partition.isr);

    // If only added replicas are in sync, the first original replica forms the ISR, although it may lack records.
    let unclean = isr.is_empty() && !partition.isr.is_empty();
    if unclean && let Some(&first) = replicas.first() {
        isr.push(first);
    }

    // Without a leader, it is unknown what is left on the other disks, so a new replica may have the only copy.
    // The holders are the replicas that were given every committed record.
    let strands_records = !partition.has_leader() && partition.holders().any(|id| !replicas.contains(&id));
    (replicas, isr, unclean || strands_records)
}

/// Partitions of one topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicPartitions {
    /// The topic's name.
    pub name: Str,
    /// The partitions' numbers.
    pub partitions: Vec<i32>,
}

/// A reassignment in progress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OngoingReassignment {
    /// The topic's name.
    pub topic: Str,
    /// The partition's number.
    pub partition: i32,
    /// All replicas, including those being added and removed.
    pub replicas: Vec<NodeId>,
    /// The replicas being added.
    pub adding_replicas: Vec<NodeId>,
    /// The replicas being removed.
    pub removing_replicas: Vec<NodeId>,
}

/// The reassignments in progress, by topic, for the named partitions or for all.
/// A named topic or partition that does not exist is skipped.
pub fn list_partition_reassignments(image: &ClusterImage, of: Option<&[TopicPartitions]>) -> Vec<OngoingReassignment> {
    let ongoing = |topic: &Topic, number: i32, partition: &PartitionRegistration| {
        partition.is_reassigning().then(|| OngoingReassignment {
            topic: topic.name.clone(),
            partition: number,
            replicas: partition.replicas.clone(),
            adding_replicas: partition.adding_replicas.clone(),
            removing_replicas: partition.removing_replicas.clone(),
        })
    };

    let mut found = Vec::new();
    match of {
        None => {
            for topic in image.topics() {
                found.extend(
                    topic.partitions.iter().filter_map(|(number, partition)| ongoing(topic, *number, partition)),
                );
            }
        }
        Some(named) => {
            for requested in named {
                let Some(topic) = image.topic(&requested.name) else { continue };
                let numbers = requested.partitions.iter();
                found.extend(numbers.filter_map(|number| ongoing(topic, *number, topic.partitions.get(number)?)));
            }
        }
    }
    found
}
