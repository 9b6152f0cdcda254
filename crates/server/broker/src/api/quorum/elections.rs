//! Vote (52), BeginQuorumEpoch (53) and EndQuorumEpoch (54): the election of the quorum's leader.
//!
//! Version notes: Vote 2 has pre-votes (KIP-996). Authorization: ClusterAction on the cluster.
//!
//! In each handler, `sender` is the summary of its metadata log that a Vltava peer adds in a tagged field, by which the
//! quorum recognizes an unrelated log. Apache Kafka sends none. `serve` authorizes the request and passes it to the
//! quorum's state machine. It responds with `top_level_error` if that fails, or if `from_wire` could not convert the
//! request. The closure returns `None` for a response of the wrong type, which gives UNKNOWN_SERVER_ERROR.

use quorum::message::{self, LogSummary, Request, Response};
use request_path::request::{Context, Outcome};
use wire::{BeginQuorumEpochRequest, BeginQuorumEpochResponse, EndQuorumEpochRequest, EndQuorumEpochResponse};
use wire::{VoteRequest, VoteResponse};

use super::serve;

pub(crate) async fn vote(context: Context, request: VoteRequest) -> Outcome<VoteResponse> {
    let sender = request.log_summary().and_then(LogSummary::decode);
    let request = message::VoteRequest::from_wire(&request).map(Request::Vote);
    serve(&context, sender, request, message::VoteResponse::top_level_error, |response| match response {
        Response::Vote(response) => Some(response.to_wire(context.version())),
        _ => None,
    })
    .await
}

/// Handles a newly elected leader's announcement of its epoch.
pub(crate) async fn begin_epoch(
    context: Context,
    request: BeginQuorumEpochRequest,
) -> Outcome<BeginQuorumEpochResponse> {
    let sender = request.log_summary().and_then(LogSummary::decode);
    let request = message::BeginQuorumEpochRequest::from_wire(&request).map(Request::BeginQuorumEpoch);
    serve(&context, sender, request, message::BeginQuorumEpochResponse::top_level_error, |response| match response {
        Response::BeginQuorumEpoch(response) => Some(response.to_wire(context.version())),
        _ => None,
    })
    .await
}

pub(crate) async fn end_epoch(context: Context, request: EndQuorumEpochRequest) -> Outcome<EndQuorumEpochResponse> {
    let sender = request.log_summary().and_then(LogSummary::decode);
    let request = message::EndQuorumEpochRequest::from_wire(&request).map(Request::EndQuorumEpoch);
    serve(&context, sender, request, message::EndQuorumEpochResponse::top_level_error, |response| match response {
        Response::EndQuorumEpoch(response) => Some(response.to_wire(context.version())),
        _ => None,
    })
    .await
}
