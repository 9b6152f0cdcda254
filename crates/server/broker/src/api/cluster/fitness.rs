//! A node's fitness report, in a tagged field of ApiVersions on a controller listener. The response lists no APIs.
//!
//! The report lists the problems that keep the node from working, so that the controller can move its leaderships.
//!
//! Authorization: ClusterAction on the cluster.

use request_path::request::Context;
use types::ErrorCode;
use wire::{ApiVersionsRequest, ApiVersionsResponse, FitnessData};

pub(crate) fn handle(context: &Context, request: &ApiVersionsRequest) -> ApiVersionsResponse {
    let data =
        respond(context, request).unwrap_or_else(|code| FitnessData { error_code: code.code(), ..Default::default() });
    let mut response = ApiVersionsResponse::default();
    response.set_fitness(&data);
    response
}

/// Passes the report to this controller, and returns the data for the sender. A report that is malformed or arrives on
/// a broker listener is invalid.
fn respond(context: &Context, request: &ApiVersionsRequest) -> Result<FitnessData, ErrorCode> {
    context.require_cluster_action()?;
    let report = request.fitness().ok().filter(|_| context.session.is_for_controllers());
    context.node.fitness.reported(&report.ok_or(ErrorCode::InvalidRequest)?)
}
