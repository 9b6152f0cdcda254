//! The moves of the balancer, the part of the controller that spreads replicas and leaders over the brokers. They are
//! ordinary reassignments with a private tagged field, which holds the reason.
//!
//! The balancer plans on another thread, from an older image. So each change names the partition epoch that it was
//! planned for, and the rules that protect records are checked again here.

use types::{ErrorCode, NodeId, Str, Uuid};

use super::backup_all::broker_value;
use super::draft::Draft;
use super::elections::Election;
use super::options::ControllerOptions;
use super::reassignment;
use crate::Refusal;
use crate::image::{ClusterImage, ConfigResource, FeatureRange, PartitionRegistration, Topic};

/// The key that turns the balancer on.
pub const BALANCER_ENABLE: &str = "vltava.balancer.enable";
/// The key with the ids of the brokers that it drains.
pub const BALANCER_DRAIN: &str = "vltava.balancer.drain";
/// The feature name with which a node registers that it has the balancer. It is never finalized, so its range includes
/// level 0.
const FEATURE: &str = "vltava.balancer";

/// The entry for the registration of a node that has the balancer.
pub fn balancer_feature() -> FeatureRange {
    FeatureRange { name: Str::from_static(FEATURE), minimum: 0, maximum: 1 }
}

/// Whether a node with these features has the balancer.
pub fn has_balancer(features: &[FeatureRange]) -> bool {
    features.iter().any(|feature| feature.name == FEATURE)
}

/// The ids in a value of `vltava.balancer.drain`.
pub fn drained_ids(value: &str) -> Vec<NodeId> {
    value.split(',').filter_map(|id| id.trim().parse().ok()).collect()
}

/// The balancer's change of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Balance {
    /// The topic.
    pub topic_id: Uuid,
    /// The partition's number.
    pub partition: i32,
    /// Its epoch in the image from which the change was planned.
    pub partition_epoch: i32,
    /// What changes.
    pub step: BalanceStep,
}

/// What the balancer does with a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BalanceStep {
    /// Starts a move to these replicas, with the code of its reason.
    Start(Vec<NodeId>, i8),
    /// Cancels its own move.
    Cancel,
    /// Elects the preferred leader.
    Elect,
}

/// Whether the balancer is on: by the cluster-wide config, or else by the controller's own file.
fn is_enabled(image: &ClusterImage, options: &ControllerOptions) -> bool {
    broker_value(image, options, BALANCER_ENABLE).is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}

/// The brokers that get no new replicas, because the balancer would move them away again.
pub(super) fn draining(draft: &Draft<'_>) -> Vec<NodeId> {
    let image = draft.image();
    let options = draft.options();
    if !is_enabled(image, options) {
        return Vec::new();
    }
    drained_ids(&broker_value(image, options, BALANCER_DRAIN).unwrap_or_default())
}

/// Ends the drain of a broker that is unregistered, so that a later broker with its id gets replicas.
pub(super) fn forget_drain(draft: &mut Draft<'_>, broker: NodeId) {
    let cluster = ConfigResource::cluster();
    let Some(value) = draft.image().config(&cluster, BALANCER_DRAIN) else { return };
    let ids = drained_ids(value);
    if !ids.contains(&broker) {
        return;
    }

    let others: Vec<String> = ids.iter().filter(|id| **id != broker).map(NodeId::to_string).collect();
    let value = if others.is_empty() { None } else { Some(Str::from(others.join(","))) };
    draft.push_config(&cluster, &Str::from_static(BALANCER_DRAIN), value);
}

/// Applies the balancer's changes, and returns one result for each. `draft` collects their records.
pub(super) fn balance(draft: &mut Draft<'_>, changes: Vec<Balance>) -> Vec<Result<(), Refusal>> {
    let is_enabled = is_enabled(draft.image(), draft.options());
    let draining = draining(draft);
    changes.into_iter().map(|change| balance_one(draft, change, is_enabled, &draining)).collect()
}

/// Applies one change, if the partition is still in the state for which it was planned.
/// `draft` has the metadata image, and collects the records to append. `draining` lists the brokers that the balancer
/// is emptying.
fn balance_one(draft: &mut Draft<'_>, change: Balance, is_enabled: bool, draining: &[NodeId]) -> Result<(), Refusal> {
    let outdated = || Refusal::new(ErrorCode::InvalidUpdateVersion, "The partition has changed since the plan.");
    let topic = draft.image().topic_by_id(change.topic_id).cloned().ok_or_else(outdated)?;
    let partition = topic.partitions.get(&change.partition).ok_or_else(outdated)?;
    if partition.partition_epoch != change.partition_epoch {
        return Err(outdated());
    }
    if !partition.has_leader() {
        return reject("The partition has no leader.");
    }
    // Only a reassignment of the balancer has a reason.
    if partition.is_reassigning() && partition.balancer_reason.is_none() {
        return reject("Another client reassigns the partition.");
    }

    match change.step {
        // A cancellation is also allowed while the balancer is off.
        BalanceStep::Cancel => cancel(draft, &topic, change.partition, partition),
        _ if !is_enabled => reject("The balancer is off."),
        BalanceStep::Start(target, reason) => {
            check_target(draft.image(), partition, &target, draining)?;
            start(draft, &topic, change.partition, partition, &target, reason);
            Ok(())
        }
        BalanceStep::Elect => {
            let mut election = draft.change(&topic, change.partition, partition);
            election.election = Election::Preferred;
            // `into_record` runs the election. There is no record, and no error, if the preferred replica already leads
            // or cannot take over.
            let record = election.into_record();
            draft.push_partition_change(record);
            Ok(())
        }
    }
}

fn reject(message: &'static str) -> Result<(), Refusal> {
    Err(Refusal::new(ErrorCode::InvalidReplicaAssignment, message))
}

/// Checks that a move keeps the replication factor, and adds replicas only on brokers that can take them.
///
/// Unlike a client's assignment, it may keep a replica on a cordoned broker, whose directories take no new replicas.
fn check_target(
    image: &ClusterImage,
    partition: &PartitionRegistration,
    target: &[NodeId],
    draining: &[NodeId],
) -> Result<(), Refusal> {
    // During a reassignment the list has the old and the new replicas, so the replication factor excludes those being
    // removed.
    let staying = partition.replicas.iter().filter(|id| !partition.removing_replicas.contains(id)).count();
    let has_duplicate = (1..target.len()).any(|index| target[..index].contains(&target[index]));
    if target.len() != staying || has_duplicate {
        return reject("The balancer must keep the replication factor.");
    }

    let takes_replica = |id: &NodeId| {
        image.broker(*id).is_some_and(|broker| broker.is_active() && broker.takes_new_replicas())
            && !draining.contains(id)
    };
    if !target.iter().all(|id| partition.replicas.contains(id) || takes_replica(id)) {
        return reject("A new replica's broker is down, cordoned or being drained.");
    }
    Ok(())
}

/// Starts the move to the `target` replicas. It replaces a move that is in progress.
fn start(
    draft: &mut Draft<'_>,
    topic: &Topic,
    number: i32,
    partition: &PartitionRegistration,
    target: &[NodeId],
    reason: i8,
) {
    // The planned list has the target replicas first, followed by those to remove once the move completes.
    let plan = reassignment::plan(partition, target);
    let only_reorders = plan.adding.is_empty() && plan.removing.is_empty();
    let mut change = draft.change(topic, number, partition);
    // A new order of the replicas only changes the preferred leader, which is then elected. `Online` keeps the current
    // leader, and never elects uncleanly.
    change.election = if only_reorders { Election::Preferred } else { Election::Online };
    change.replicas = plan.replicas;
    change.adding_replicas = plan.adding;
    change.removing_replicas = plan.removing;
    change.is_balancers_target = true;

    let mut record = change.into_record();
    // A new order is complete at once, so there is no running reassignment to mark as the balancer's.
    if !only_reorders && let Some(record) = &mut record {
        record.set_balancer_reason(reason);
    }
    draft.push_partition_change(record);
}

/// Cancels the balancer's move, unless that could lose committed records. It never elects uncleanly, whatever the topic
/// allows.
fn cancel(draft: &mut Draft<'_>, topic: &Topic, number: i32, partition: &PartitionRegistration) -> Result<(), Refusal> {
    // The replicas and the ISR without those that the move has added, and whether that could lose committed records.
    let (replicas, isr, is_unclean) = reassignment::reverted(partition);
    if !partition.is_reassigning() || is_unclean || isr.is_empty() {
        return reject("The partition is not moving, or only its new replicas have all records.");
    }
    // An eligible leader replica has all committed records although it left the ISR. Removing it would give up a copy
    // while there are too few.
    if partition.adding_replicas.iter().any(|id| partition.eligible_leader_replicas.contains(id)) {
        return reject("The ISR is below its minimum, and a new replica is an eligible leader replica.");
    }

    let mut change = draft.change(topic, number, partition);
    change.election = Election::Online;
    change.replicas = replicas;
    change.isr = isr;
    change.adding_replicas.clear();
    change.removing_replicas.clear();

    let record = change.into_record();
    draft.push_partition_change(record);
    Ok(())
}
