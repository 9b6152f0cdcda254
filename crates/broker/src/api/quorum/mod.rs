//! The APIs of the metadata quorum (KIP-595). The `quorum` crate decides; the handlers authorize and convert.

pub(crate) mod describe_quorum;
pub(crate) mod elections;
pub(crate) mod fetch;
pub(crate) mod voters;

use quorum::message::{Request, Response};
use types::ErrorCode;

use crate::request::{Context, Outcome};

/// Checks ClusterAction and passes a request to the quorum.
async fn ask(context: &Context, request: Result<Request, ErrorCode>) -> Result<Response, ErrorCode> {
    context.require_cluster_action()?;
    context.node.kraft.ask_quorum(context.session.listener(), request?).await
}

/// The response with a top-level error. If the driver has ended, the connection closes instead, because Apache
/// Kafka's nodes expect that error code only from their own network layer.
fn failure<M>(result: Result<Response, ErrorCode>, rejected: fn(ErrorCode) -> M) -> Outcome<M> {
    match result.err().unwrap_or(ErrorCode::UnknownServerError) {
        ErrorCode::BrokerNotAvailable => Outcome::Close,
        code => Outcome::Respond(rejected(code)),
    }
}
