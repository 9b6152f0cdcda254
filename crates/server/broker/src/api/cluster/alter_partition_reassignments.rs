//! AlterPartitionReassignments (45), versions 0–1: moves replicas to other brokers, or cancels a reassignment
//! (KIP-455).
//!
//! Version notes: 1+ specifies whether the number of replicas may change. Authorization: Alter on the cluster.

use metadata::controller::{AlterPartitionReassignments, PartitionReassignment, TopicReassignment};
use metadata::{Answer, Command};
use request_path::request::Context;
use security::{Operation, Resource};
use types::{ErrorCode, Str};
use wire::alter_partition_reassignments_request::Topic;
use wire::alter_partition_reassignments_response::{Partition, Response};
use wire::{AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse};

/// Submits the reassignments to the controller, which accepts or rejects each partition separately. A partition without
/// a list of replicas has its reassignment cancelled.
pub(crate) async fn handle(
    context: Context,
    request: AlterPartitionReassignmentsRequest,
) -> AlterPartitionReassignmentsResponse {
    if !context.allows(Operation::Alter, Resource::CLUSTER) {
        return rejected(&request.topics, ErrorCode::ClusterAuthorizationFailed);
    }

    // The command consumes the topics, but an error response has to list them.
    let requested_topics = request.topics.clone();
    let allow_replication_factor_change = request.allow_replication_factor_change;
    let topics = request.topics.into_iter().map(|topic| TopicReassignment {
        name: topic.name,
        partitions: topic
            .partitions
            .into_iter()
            .map(|each| PartitionReassignment { partition: each.partition_index, replicas: each.replicas })
            .collect(),
    });
    let command = AlterPartitionReassignments { topics: topics.collect(), allow_replication_factor_change };

    match context.ask_controller(Command::AlterPartitionReassignments(command)).await {
        Ok(Answer::AlterPartitionReassignments(topics)) => {
            let responses = topics.into_iter().map(|topic| Response {
                name: topic.name,
                partitions: topic
                    .partitions
                    .into_iter()
                    .map(|partition| {
                        let rejection = partition.result.err();
                        Partition {
                            partition_index: partition.partition,
                            error_code: rejection.as_ref().map_or(0, |rejection| rejection.code.code()),
                            error_message: rejection.map(|rejection| rejection.message),
                            ..Partition::default()
                        }
                    })
                    .collect(),
                ..Response::default()
            });
            AlterPartitionReassignmentsResponse {
                allow_replication_factor_change,
                responses: responses.collect(),
                ..AlterPartitionReassignmentsResponse::default()
            }
        }
        // The controller returned the result of another command, which only a bug can cause.
        Ok(_) => rejected(&requested_topics, ErrorCode::UnknownServerError),
        // The whole command has failed, for example with NOT_CONTROLLER.
        Err(code) => rejected(&requested_topics, code),
    }
}

/// Repeats the error for each partition, because some clients check only the partitions.
fn rejected(topics: &[Topic], code: ErrorCode) -> AlterPartitionReassignmentsResponse {
    let error_code = code.code();
    let error_message = Some(Str::from_static(code.name()));
    let responses = topics.iter().map(|topic| Response {
        name: topic.name.clone(),
        partitions: topic
            .partitions
            .iter()
            .map(|partition| Partition {
                partition_index: partition.partition_index,
                error_code,
                error_message: error_message.clone(),
                ..Partition::default()
            })
            .collect(),
        ..Response::default()
    });
    AlterPartitionReassignmentsResponse {
        responses: responses.collect(),
        error_code,
        error_message: error_message.clone(),
        ..AlterPartitionReassignmentsResponse::default()
    }
}
