//! Metadata and FindCoordinator on a broker that has stepped aside and cannot apply the change.
//!
//! A broker steps aside when it cannot work, and the controller moves its leaderships. If it also fails to apply new
//! metadata, its own still names it as the leader, which is what `misleads_clients` tests.
//!
//! Its response would send the client back to this broker. Neither API has an error code that makes every client query
//! another broker, so the connection is closed. A request for the brokers alone is served, so that tools can bootstrap.

use request_path::request::{Context, Outcome};
use wire::{FindCoordinatorRequest, FindCoordinatorResponse, MetadataRequest, MetadataResponse};

use super::{groups, topics};

pub(super) async fn metadata(context: Context, request: MetadataRequest) -> Outcome<MetadataResponse> {
    // An empty list requests only the brokers, except in version 0, where it means all topics.
    let wants_topics = context.version() == 0 || request.topics.as_ref().is_none_or(|topics| !topics.is_empty());
    if wants_topics && context.node.fitness.misleads_clients() {
        return Outcome::Close;
    }
    topics::metadata::handle(context, request).await
}

pub(super) async fn find_coordinator(
    context: Context,
    request: FindCoordinatorRequest,
) -> Outcome<FindCoordinatorResponse> {
    if context.node.fitness.misleads_clients() {
        return Outcome::Close;
    }
    groups::find_coordinator::handle(context, request).await
}
