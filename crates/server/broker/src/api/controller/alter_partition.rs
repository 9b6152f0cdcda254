//! AlterPartition (56), versions 2–3: a leader changes the ISRs of its partitions (KIP-497).
//!
//! Version notes: 3 carries the broker epoch of each member (KIP-903).

use metadata::controller::{AlterPartition, AlterPartitionTopic, AlteredPartition, IsrMember, NewPartitionState};
use metadata::{Answer, Command};
use request_path::request::Context;
use wire::alter_partition_response::{Partition, Topic};
use wire::{AlterPartitionRequest, AlterPartitionResponse, alter_partition_request};

pub(crate) async fn handle(context: Context, request: AlterPartitionRequest) -> AlterPartitionResponse {
    let topics = request.topics.into_iter().map(|topic| AlterPartitionTopic {
        topic_id: topic.topic_id,
        partitions: topic.partitions.into_iter().map(new_state).collect(),
    });
    let command =
        AlterPartition { broker_id: request.broker_id, broker_epoch: request.broker_epoch, topics: topics.collect() };

    // `submit` checks ClusterAction and passes the command to the controller. `pick` extracts this command's result
    // from `Answer`, which has a variant for each kind of command.
    let pick = |answer| if let Answer::AlterPartition(result) = answer { Some(result) } else { None };
    let result = super::submit(&context, Command::AlterPartition(command), pick).await;
    // An error here is about the whole request, and the response then has no topics. `code_of` is 0 for a success.
    let error_code = super::code_of(&result);

    let topics = result.unwrap_or_default().into_iter().map(|topic| Topic {
        topic_id: topic.topic_id,
        partitions: topic.partitions.into_iter().map(altered).collect(),
        ..Default::default()
    });
    AlterPartitionResponse { error_code, topics: topics.collect(), ..Default::default() }
}

/// Converts the state that the leader proposes. Version 2 fills only the ISR without broker epochs, which become -1,
/// and version 3 only the other list.
fn new_state(partition: alter_partition_request::Partition) -> NewPartitionState {
    let without_epochs = partition.new_isr.iter().map(|&broker_id| IsrMember { broker_id, broker_epoch: -1 });
    let with_epochs = partition
        .new_isr_with_epochs
        .iter()
        .map(|epoch| IsrMember { broker_id: epoch.broker_id, broker_epoch: epoch.broker_epoch });
    NewPartitionState {
        partition: partition.partition_index,
        leader_epoch: partition.leader_epoch,
        partition_epoch: partition.partition_epoch,
        isr: without_epochs.chain(with_epochs).collect(),
        leader_recovery_state: partition.leader_recovery_state,
    }
}

/// Builds a partition's response: its error, or its state after the change.
fn altered(AlteredPartition { partition, result }: AlteredPartition) -> Partition {
    let without_state =
        Partition { partition_index: partition, error_code: super::code_of(&result), ..Default::default() };
    let Ok(state) = result else { return without_state };
    Partition {
        leader_id: state.leader,
        leader_epoch: state.leader_epoch,
        isr: state.isr,
        leader_recovery_state: state.leader_recovery_state.code(),
        partition_epoch: state.partition_epoch,
        ..without_state
    }
}
