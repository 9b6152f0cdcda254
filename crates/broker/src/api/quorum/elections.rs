//! Vote (52), BeginQuorumEpoch (53) and EndQuorumEpoch (54): the election of the quorum's leader.
//!
//! Version notes: Vote 2 has pre-votes (KIP-996). Authorization: ClusterAction on the cluster.

use quorum::message::{self, Request, Response};
use wire::{BeginQuorumEpochRequest, BeginQuorumEpochResponse, EndQuorumEpochRequest, EndQuorumEpochResponse};
use wire::{VoteRequest, VoteResponse};

use super::{ask, failure};
use crate::request::{Context, Outcome};

pub(crate) async fn vote(context: Context, request: VoteRequest) -> Outcome<VoteResponse> {
    match ask(&context, message::VoteRequest::from_wire(&request).map(Request::Vote)).await {
        Ok(Response::Vote(response)) => response.to_wire(context.version()).into(),
        other => failure(other, message::VoteResponse::refused),
    }
}

pub(crate) async fn begin_epoch(
    context: Context,
    request: BeginQuorumEpochRequest,
) -> Outcome<BeginQuorumEpochResponse> {
    match ask(&context, message::BeginQuorumEpochRequest::from_wire(&request).map(Request::BeginQuorumEpoch)).await {
        Ok(Response::BeginQuorumEpoch(response)) => response.to_wire(context.version()).into(),
        other => failure(other, message::BeginQuorumEpochResponse::refused),
    }
}

pub(crate) async fn end_epoch(context: Context, request: EndQuorumEpochRequest) -> Outcome<EndQuorumEpochResponse> {
    match ask(&context, message::EndQuorumEpochRequest::from_wire(&request).map(Request::EndQuorumEpoch)).await {
        Ok(Response::EndQuorumEpoch(response)) => response.to_wire(context.version()).into(),
        other => failure(other, message::EndQuorumEpochResponse::refused),
    }
}
