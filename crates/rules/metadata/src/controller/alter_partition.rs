//! A leader changes the ISRs of its partitions (AlterPartition, key 56).
//!
//! The order of the checks matters, because the leader acts on the error code. An epoch ahead of the controller's means
//! that this controller is no longer active (NOT_CONTROLLER: the leader tries another). An older leader epoch means
//! that the sender was deposed, and an older partition epoch that it must first catch up with the metadata. ISR members
//! must be active and have the broker epoch that the leader saw (KIP-903). Otherwise an old fetch could return a broker
//! that has lost its data to the ISR.
//!
//! A leader drops a change that fails with INELIGIBLE_REPLICA, and then commits without the follower that it proposed.
//! But an earlier attempt may have timed out, and still be in the network. If that could succeed later, the rejection
//! increases the partition epoch, which Apache Kafka's controller does not do.
//!
//! A change that completes a reassignment may depose the sender. The controller then writes the record *and* responds
//! with NEW_LEADER_ELECTED.

use types::{ErrorCode, LeaderEpoch, NodeId, Uuid};

use super::draft::Draft;
use super::fitness::{FitnessReports, Replicas};
use crate::Refusal;
use crate::image::{LeaderRecoveryState, NO_LEADER_CHANGE, PartitionRegistration, Topic};

/// A leader changes the ISRs of its partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlterPartition {
    /// The leader.
    pub broker_id: NodeId,
    /// The broker epoch from its registration.
    pub broker_epoch: i64,
    /// Its topics.
    pub topics: Vec<AlterPartitionTopic>,
}

/// The requested ISR changes in one topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlterPartitionTopic {
    /// The topic's id.
    pub topic_id: Uuid,
    /// The partitions.
    pub partitions: Vec<NewPartitionState>,
}

/// The requested state of a partition, with the epochs on which the leader based it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewPartitionState {
    /// The partition's number.
    pub partition: i32,
    /// The leader epoch as the leader knows it.
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch as the leader knows it.
    pub partition_epoch: i32,
    /// The requested ISR.
    pub isr: Vec<IsrMember>,
    /// The requested leader recovery state: 0 recovered, 1 recovering.
    pub leader_recovery_state: i8,
}

/// A member of an ISR.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IsrMember {
    /// The broker.
    pub broker_id: NodeId,
    /// The broker epoch in the follower's fetch; -1 if the leader does not know it.
    pub broker_epoch: i64,
}

/// The results for one topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlteredTopic {
    /// The topic's id.
    pub topic_id: Uuid,
    /// Its partitions.
    pub partitions: Vec<AlteredPartition>,
}

/// The result for one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlteredPartition {
    /// The partition's number.
    pub partition: i32,
    /// The partition's state after the request, or an error. Only NEW_LEADER_ELECTED comes with a change.
    pub result: Result<PartitionState, Refusal>,
}

/// The leader and ISR state of a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionState {
    /// Its leader.
    pub leader: NodeId,
    /// Its leader epoch.
    pub leader_epoch: LeaderEpoch,
    /// Its partition epoch.
    pub partition_epoch: i32,
    /// Its ISR.
    pub isr: Vec<NodeId>,
    /// Its recovery state.
    pub leader_recovery_state: LeaderRecoveryState,
}

/// Returns a result for each partition. `draft` collects the records, and its image is the metadata with them applied.
pub(super) fn alter(draft: &mut Draft<'_>, command: AlterPartition) -> Result<Vec<AlteredTopic>, Refusal> {
    // The whole request fails unless the sender is registered with this epoch.
    draft.broker_with_epoch(command.broker_id, command.broker_epoch)?;
    let mut altered = Vec::with_capacity(command.topics.len());
    for topic in command.topics {
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for wanted in topic.partitions {
            let result = alter_one(draft, command.broker_id, topic.topic_id, &wanted);
            partitions.push(AlteredPartition { partition: wanted.partition, result });
        }
        altered.push(AlteredTopic { topic_id: topic.topic_id, partitions });
    }
    Ok(altered)
}

/// Validates and applies the request for one partition, and returns its new state.
fn alter_one(
    draft: &mut Draft<'_>,
    sender: NodeId,
    topic_id: Uuid,
    wanted: &NewPartitionState,
) -> Result<PartitionState, Refusal> {
    let Some(topic) = draft.image().topic_by_id(topic_id).cloned() else {
        return Err(Refusal::new(ErrorCode::UnknownTopicId, format!("No topic has id {topic_id}.")));
    };
    let Some(partition) = topic.partitions.get(&wanted.partition) else {
        let message = format!("Topic '{}' has no partition {}.", topic.name, wanted.partition);
        return Err(Refusal::new(ErrorCode::UnknownTopicOrPartition, message));
    };

    check_epochs(sender, partition, wanted)?;
    let recovery_state = check_set(partition, wanted)?;
    let eligibility =
        check_members(draft, partition, wanted).and_then(|()| check_broker_health(draft, &topic, partition, wanted));
    if let Err(refusal) = eligibility {
        if may_succeed_later(draft, &topic, partition, wanted) && !types::canary::planted("rejection-not-final") {
            let mut change = draft.change(&topic, wanted.partition, partition);
            change.bumps_partition_epoch = true;
            let record = change.into_record();
            draft.push_partition_change(record);
        }
        return Err(refusal);
    }

    // Building the record also completes a reassignment whose new replicas are in sync, and then elects a leader if
    // needed. There is no record if nothing changes.
    let mut change = draft.change(&topic, wanted.partition, partition);
    change.isr = wanted.isr.iter().map(|member| member.broker_id).collect();
    change.leader_recovery_state = recovery_state;
    let Some(record) = change.into_record() else {
        return Ok(state_of(partition));
    };

    // `changed` is the partition with the record applied. The draft keeps the record even if an error is returned
    // below.
    let changed = partition.changed(&record);
    let deposed = record.leader != NO_LEADER_CHANGE && record.leader != sender;
    draft.push_partition_change(Some(record));
    if deposed {
        let message = "The change completed a reassignment, which elected another leader.";
        return Err(Refusal::new(ErrorCode::NewLeaderElected, message));
    }
    // After a restore from a backup, whichever replica started first leads, so leadership may be uneven. With automatic
    // leader rebalancing, the preferred replica takes over as soon as it is in the ISR, and the call then returns true.
    if super::rebuilt::elect_preferred(draft, &topic, wanted.partition, &changed) {
        return Err(Refusal::new(ErrorCode::NewLeaderElected, "The preferred replica leads the restored partition."));
    }
    Ok(state_of(&changed))
}

fn state_of(partition: &PartitionRegistration) -> PartitionState {
    PartitionState {
        leader: partition.leader,
        leader_epoch: partition.leader_epoch,
        partition_epoch: partition.partition_epoch,
        isr: partition.isr.clone(),
        leader_recovery_state: partition.leader_recovery_state,
    }
}

/// Checks that the sender leads the partition and has seen its current state. The module's documentation explains the
/// order.
fn check_epochs(sender: NodeId, partition: &PartitionRegistration, wanted: &NewPartitionState) -> Result<(), Refusal> {
    let PartitionRegistration { leader_epoch, partition_epoch, .. } = *partition;
    if wanted.leader_epoch > leader_epoch || wanted.partition_epoch > partition_epoch {
        let message = format!(
            "The request has leader epoch {} and partition epoch {}, but this controller has only reached \
             {leader_epoch} and {partition_epoch}.",
            wanted.leader_epoch, wanted.partition_epoch
        );
        return Err(Refusal::new(ErrorCode::NotController, message));
    }
    if wanted.leader_epoch < leader_epoch {
        let message =
            format!("Leader epoch {} is stale: the current leader epoch is {leader_epoch}.", wanted.leader_epoch);
        return Err(Refusal::new(ErrorCode::FencedLeaderEpoch, message));
    }
    if sender != partition.leader {
        let message =
            format!("Broker {sender} is not the leader of the partition; the leader is broker {}.", partition.leader);
        return Err(Refusal::new(ErrorCode::InvalidRequest, message));
    }
    if wanted.partition_epoch < partition_epoch {
        let message = format!(
            "Partition epoch {} is stale: the current partition epoch is {partition_epoch}.",
            wanted.partition_epoch
        );
        return Err(Refusal::new(ErrorCode::InvalidUpdateVersion, message));
    }
    Ok(())
}

/// Checks that the requested ISR and recovery state are valid for the partition, and returns that state.
fn check_set(partition: &PartitionRegistration, wanted: &NewPartitionState) -> Result<LeaderRecoveryState, Refusal> {
    let invalid = |message: String| Err(Refusal::new(ErrorCode::InvalidRequest, message));
    let mut isr: Vec<NodeId> = wanted.isr.iter().map(|member| member.broker_id).collect();
    isr.sort_unstable();
    if isr.windows(2).any(|pair| pair[0] == pair[1]) {
        return invalid("The ISR contains a duplicate broker.".to_owned());
    }
    if let Some(non_replica) = isr.iter().find(|id| !partition.replicas.contains(id)) {
        return invalid(format!("Broker {non_replica} is not a replica of the partition."));
    }
    if !isr.contains(&partition.leader) {
        return invalid("The ISR does not contain the leader.".to_owned());
    }

    let Some(recovery_state) = LeaderRecoveryState::from_code(wanted.leader_recovery_state) else {
        return invalid(format!("Unknown leader recovery state {}.", wanted.leader_recovery_state));
    };
    if recovery_state == LeaderRecoveryState::Recovering {
        if isr.len() > 1 {
            return invalid("The ISR cannot expand while the leader recovers from an unclean election.".to_owned());
        }
        if partition.leader_recovery_state == LeaderRecoveryState::Recovered {
            return invalid("The leader recovery state cannot change from RECOVERED to RECOVERING.".to_owned());
        }
    }
    Ok(recovery_state)
}

/// Could a rejected request succeed later, in the same partition epoch and with the same broker epochs? It could once
/// its new member is unfenced or fit again. Every other obstacle ends only with a change of one of those epochs.
fn may_succeed_later(
    draft: &Draft<'_>,
    topic: &Topic,
    partition: &PartitionRegistration,
    wanted: &NewPartitionState,
) -> bool {
    let image = draft.image();
    let is_fenced = |id| image.broker(id).is_some_and(|broker| broker.fenced);
    // Any other leader proposes an unfit follower again after each fetch, which would flood the metadata log.
    let leader_knows_fitness =
        image.broker(partition.leader).is_some_and(|leader| leader.features.contains(&FitnessReports::feature()));
    let replicas = Replicas::of(draft, topic, partition);

    let mut joining = wanted.isr.iter().map(|member| member.broker_id).filter(|id| !partition.isr.contains(id));
    joining.any(|id| is_fenced(id) || leader_knows_fitness && replicas.is_stopped(id))
}

/// A broker with a hung disk or stale metadata may join only an ISR that is too small without it.
fn check_broker_health(
    draft: &Draft<'_>,
    topic: &Topic,
    partition: &PartitionRegistration,
    wanted: &NewPartitionState,
) -> Result<(), Refusal> {
    // `is_stopped` is true for a replica whose broker reports one of those two problems, unless it only suspects it.
    let replicas = Replicas::of(draft, topic, partition);
    let mut joining = wanted.isr.iter().map(|member| member.broker_id).filter(|id| !partition.isr.contains(id));
    match joining.find(|&id| replicas.is_stopped(id)) {
        Some(id) if partition.isr.len() >= draft.min_in_sync_replicas(topic, partition) => {
            let message = format!("Broker {id} is not eligible for the ISR: its disk hangs or its metadata is stale.");
            Err(Refusal::new(ErrorCode::IneligibleReplica, message))
        }
        _ => Ok(()),
    }
}

/// Checks that each requested ISR member is on an active broker with the epoch that the leader saw, and that a new
/// member's log directory is online.
fn check_members(
    draft: &Draft<'_>,
    partition: &PartitionRegistration,
    wanted: &NewPartitionState,
) -> Result<(), Refusal> {
    for member in &wanted.isr {
        let ineligible = |why: &str| {
            let message = format!("Broker {} is not eligible for the ISR: it {why}.", member.broker_id);
            Err(Refusal::new(ErrorCode::IneligibleReplica, message))
        };
        match draft.image().broker(member.broker_id) {
            None => return ineligible("is not registered"),
            Some(broker) if broker.in_controlled_shutdown => return ineligible("is shutting down"),
            Some(broker) if broker.fenced => return ineligible("is fenced"),
            Some(broker) if member.broker_epoch != -1 && member.broker_epoch != broker.epoch => {
                return ineligible(&format!("is registered with epoch {}, not {}", broker.epoch, member.broker_epoch));
            }
            Some(broker)
                if !partition.isr.contains(&broker.id)
                    && partition
                        .directory_of(broker.id)
                        .is_some_and(|directory| !broker.has_online_directory(directory)) =>
            {
                return ineligible("has this replica in an offline log directory");
            }
            Some(_) => {}
        }
    }
    Ok(())
}
