//! DescribeQuorum (55), versions 0–2: leader, voters and observers of the metadata quorum, and the progress of each.
//!
//! Version notes: 1+ timestamps of fetches; 2+ directory ids, error messages and the voters' listeners.
//! Authorization: Describe on the cluster.
//!
//! Two private tagged fields extend it. With one, any node describes its own replica instead, also without a leader.
//! With the other, the leader adds what `cluster health` could not read from a controller that is no broker.

use conditions::table::nodes::{CONTROLLER_UNREACHABLE, UNRELATED_LOG};
use conditions::{Listing, Subject};
use quorum::message::{DescribeQuorumResponse as Status, Request, Response};
use request_path::request::Context;
use security::{Operation, Resource};
use types::ErrorCode;
use wire::{DescribeQuorumRequest, DescribeQuorumResponse, QuorumLeaderReport};

use crate::api::cluster::describe_activity::conditions::listing;

/// Whether a broker forwards the request to the active controller.
pub(crate) fn is_for_leader(_: &Context, request: &DescribeQuorumRequest) -> bool {
    !request.wants_replica()
}

pub(crate) async fn handle(context: Context, request: DescribeQuorumRequest) -> DescribeQuorumResponse {
    if !context.allows(Operation::Describe, Resource::CLUSTER) {
        return Status::top_level_error(ErrorCode::ClusterAuthorizationFailed);
    }
    // The request must name partition 0 of `__cluster_metadata`, and nothing else.
    if !Status::is_for_metadata_partition(&request) {
        return Status::top_level_error(ErrorCode::UnknownTopicOrPartition);
    }
    if request.wants_replica() {
        return describe_replica(&context).await;
    }
    // `ask_quorum` passes the request to this node's Raft state machine, and fails if that has stopped or is
    // overloaded. It takes the listener's name because the responses to other requests depend on it.
    match context.node.kraft.ask_quorum(context.session.listener(), Request::DescribeQuorum).await {
        Ok(Response::DescribeQuorum(status)) => {
            let mut response = status.to_wire(context.version());
            if request.wants_leader_report() {
                response.set_leader_report(&leader_report(&context));
            }
            response
        }
        // Only a bug can make the quorum return the response to another request.
        Ok(_) => Status::top_level_error(ErrorCode::UnknownServerError),
        Err(code) => Status::top_level_error(code),
    }
}

async fn describe_replica(context: &Context) -> DescribeQuorumResponse {
    match context.node.kraft.describe_replica(&context.node.cluster_id).await {
        Ok(report) => {
            let mut response = DescribeQuorumResponse::default();
            response.set_replica(&report);
            response
        }
        Err(code) => Status::top_level_error(code),
    }
}

fn leader_report(context: &Context) -> QuorumLeaderReport {
    let mut conditions = listing(context, &Subject::default()).conditions;
    conditions.retain(|active| [CONTROLLER_UNREACHABLE.name, UNRELATED_LOG.name].contains(&active.name.as_str()));
    QuorumLeaderReport {
        controller_ids: context.node.cluster.image().controllers().keys().copied().collect(),
        conditions: serde_json::to_vec(&Listing { conditions, ..Listing::default() }).unwrap_or_default().into(),
        ..QuorumLeaderReport::default()
    }
}
