//! The APIs of the metadata quorum (KIP-595). The `quorum` crate decides; the handlers authorize and convert.

pub(crate) mod describe_quorum;
pub(crate) mod elections;
pub(crate) mod fetch;
pub(crate) mod voters;

use controller::kraft::Tagged;
use quorum::message::{LogSummary, Request, Response};
use request_path::request::{Context, Outcome};
use types::ErrorCode;

/// Checks ClusterAction and passes a request to the quorum. `request` is an error if it could not be converted.
/// `rejected` builds a response with a top-level error. `convert` builds the normal one, and returns `None` for a
/// response of the wrong type.
///
/// `sender` is the peer's summary of its metadata log: where that log ends, how far it is committed, and checksums by
/// which the quorum recognizes an unrelated log. It travels in a tagged field, which Apache Kafka does not send. A peer
/// that sends one gets this node's in the response, for which `M` must be `Tagged`.
async fn serve<M: Tagged>(
    context: &Context,
    sender: Option<LogSummary>,
    request: Result<Request, ErrorCode>,
    rejected: fn(ErrorCode) -> M,
    convert: impl FnOnce(Response) -> Option<M>,
) -> Outcome<M> {
    let request = match context.require_cluster_action().and(request) {
        Ok(request) => request,
        Err(code) => return Outcome::Respond(rejected(code)),
    };

    // `kraft` is the handle of the thread that runs the quorum's state machine.
    let kraft = &context.node.kraft;
    let is_tagged = sender.is_some();
    let mut response = match kraft.ask_quorum_from(context.session.listener(), request, sender).await {
        Ok(response) => convert(response).unwrap_or_else(|| rejected(ErrorCode::UnknownServerError)),
        // The quorum's thread has ended or is overloaded. Apache Kafka's nodes expect this error code only from their
        // own network layer, so close the connection.
        Err(ErrorCode::BrokerNotAvailable) => return Outcome::Close,
        // This log cannot be compared with that of another cluster, so the response has no summary.
        Err(code @ ErrorCode::InconsistentClusterId) => return Outcome::Respond(rejected(code)),
        Err(code) => rejected(code),
    };
    if is_tagged {
        response.set_summary(&kraft.log_summary());
    }
    Outcome::Respond(response)
}
