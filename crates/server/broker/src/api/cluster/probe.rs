//! A probe of the failure detector, in a tagged field of ApiVersions. The response lists no APIs.
//!
//! Authorization: ClusterAction on the cluster.

use replica_manager::peers::Role;
use request_path::request::Context;
use types::ErrorCode;
use wire::{ApiVersionsRequest, ApiVersionsResponse, ProbeResponse};

pub(crate) fn handle(context: &Context, request: &ApiVersionsRequest) -> ApiVersionsResponse {
    let probe = respond(context, request)
        .unwrap_or_else(|code| ProbeResponse { error_code: code.code(), ..Default::default() });
    let mut response = ApiVersionsResponse::default();
    response.set_probe(&probe);
    response
}

/// Checks that the probe is meant for this node, and passes it to the failure detector with the role of its listener.
fn respond(context: &Context, request: &ApiVersionsRequest) -> Result<ProbeResponse, ErrorCode> {
    context.require_cluster_action()?;
    let request = &request.probe().map_err(|_| ErrorCode::InvalidRequest)?;
    let node = &context.node;

    // An outdated address can lead to another node.
    if request.cluster_id != node.cluster_id {
        return Err(ErrorCode::InconsistentClusterId);
    }
    if request.target_id != node.id || request.node_id == node.id {
        return Err(ErrorCode::InvalidRequest);
    }

    if !context.session.is_for_controllers() {
        return node.detector.probed(Role::Broker, request);
    }
    // The controller watches this connection. If a broker closes all such connections, it is fenced without waiting for
    // its session to expire.
    context.session.peer().shows_presence(|| node.liveness.attach(request.node_id));
    node.detector.probed(Role::Controller, request)
}
