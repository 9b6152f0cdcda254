//! AddRaftVoter (80), RemoveRaftVoter (81) and UpdateRaftVoter (82): changes of a dynamic quorum's voters (KIP-853).
//!
//! Authorization: Alter on the cluster to add or remove a voter; ClusterAction for a voter's update of its listeners.

use quorum::message::{self, LogSummary, Request, Response};
use request_path::request::{Context, Outcome};
use security::{Operation, Resource};
use types::ErrorCode;
use wire::{AddRaftVoterRequest, AddRaftVoterResponse, RemoveRaftVoterRequest, RemoveRaftVoterResponse};
use wire::{UpdateRaftVoterRequest, UpdateRaftVoterResponse};

use super::serve;

pub(crate) async fn add(context: Context, request: AddRaftVoterRequest) -> AddRaftVoterResponse {
    match alter(&context, Request::AddVoter(message::AddVoterRequest::from_wire(&request))).await {
        Ok(Response::AddVoter(response)) => response.to_wire(),
        other => AddRaftVoterResponse { error_code: code_of(other), ..Default::default() },
    }
}

pub(crate) async fn remove(context: Context, request: RemoveRaftVoterRequest) -> RemoveRaftVoterResponse {
    match alter(&context, Request::RemoveVoter(message::RemoveVoterRequest::from_wire(&request))).await {
        Ok(Response::RemoveVoter(response)) => response.to_wire(),
        other => RemoveRaftVoterResponse { error_code: code_of(other), ..Default::default() },
    }
}

/// Handles a voter's update of its listeners. The outcome is a response, or the closing of the connection if the
/// quorum's thread has ended or is overloaded.
pub(crate) async fn update(context: Context, request: UpdateRaftVoterRequest) -> Outcome<UpdateRaftVoterResponse> {
    // A Vltava peer adds a summary of its metadata log in a tagged field, by which the quorum recognizes a peer with an
    // unrelated log. Apache Kafka sends none.
    let sender = request.log_summary().and_then(LogSummary::decode);
    // `serve` takes a `Result` for requests whose conversion can fail, which this one's cannot.
    let request = Ok(Request::UpdateVoter(message::UpdateVoterRequest::from_wire(&request)));
    // `serve` checks ClusterAction and passes the request to the quorum. `top_level_error` builds the response for a
    // rejection, and the closure's `None` becomes UNKNOWN_SERVER_ERROR.
    serve(&context, sender, request, message::UpdateVoterResponse::top_level_error, |response| match response {
        Response::UpdateVoter(response) => Some(response.to_wire()),
        _ => None,
    })
    .await
}

/// Passes an operator's change of the voters to the quorum, if the caller may alter the cluster.
async fn alter(context: &Context, request: Request) -> Result<Response, ErrorCode> {
    if !context.allows(Operation::Alter, Resource::CLUSTER) {
        return Err(ErrorCode::ClusterAuthorizationFailed);
    }
    context.node.kraft.ask_quorum(context.session.listener(), request).await
}

/// The error code of a result without the expected response. A response of another type is a bug.
fn code_of(result: Result<Response, ErrorCode>) -> i16 {
    result.err().unwrap_or(ErrorCode::UnknownServerError).code()
}
