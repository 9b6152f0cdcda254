//! A probe of the failure detector, in a tagged field of ApiVersions. The response lists no APIs. Nodes send probes
//! periodically, to notice a dead node before Kafka's timeouts do.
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

    // An outdated address can lead to another cluster, to another node than the target, or back to the sender.
    if request.cluster_id != node.cluster_id {
        return Err(ErrorCode::InconsistentClusterId);
    }
    if request.target_id != node.id || request.node_id == node.id {
        return Err(ErrorCode::InvalidRequest);
    }

    // On a broker listener, a probe only checks that the advertised address is reachable.
    if !context.session.is_for_controllers() {
        return node.detector.probed(Role::Broker, request);
    }
    // The closure runs only for the connection's first probe, and counts the connection as a sign that the sender is
    // alive. A broker that closes all such connections is fenced without waiting for its session to expire.
    context.session.peer().shows_presence(|| node.liveness.attach(request.node_id));
    node.detector.probed(Role::Controller, request)
}
