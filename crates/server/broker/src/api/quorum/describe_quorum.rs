//! DescribeQuorum (55), versions 0–2: leader, voters and observers of the metadata quorum, and the progress of each.
//!
//! Version notes: 1+ timestamps of fetches; 2+ directory ids, error messages and the voters' listeners.
//! Authorization: Describe on the cluster.

use quorum::message::{DescribeQuorumResponse as Status, Request, Response};
use request_path::request::Context;
use security::{Operation, Resource};
use types::ErrorCode;
use wire::{DescribeQuorumRequest, DescribeQuorumResponse};

pub(crate) async fn handle(context: Context, request: DescribeQuorumRequest) -> DescribeQuorumResponse {
    if !context.allows(Operation::Describe, Resource::CLUSTER) {
        return Status::top_level_error(ErrorCode::ClusterAuthorizationFailed);
    }
    // The request must name partition 0 of `__cluster_metadata`, and nothing else.
    if !Status::is_for_metadata_partition(&request) {
        return Status::top_level_error(ErrorCode::UnknownTopicOrPartition);
    }
    // `ask_quorum` passes the request to this node's Raft state machine, and fails if that has stopped or is
    // overloaded. It takes the listener's name because the responses to other requests depend on it.
    match context.node.kraft.ask_quorum(context.session.listener(), Request::DescribeQuorum).await {
        Ok(Response::DescribeQuorum(status)) => status.to_wire(context.version()),
        // Only a bug can make the quorum return the response to another request.
        Ok(_) => Status::top_level_error(ErrorCode::UnknownServerError),
        Err(code) => Status::top_level_error(code),
    }
}
