//! DescribeCluster (60), versions 0–2: the cluster's id, its controller, its brokers.
//!
//! Version notes: 1 the type of endpoints (1 brokers, 2 controllers; a broker listener lists only brokers); 2 fenced
//! brokers on request. Authorization: none for the list; the operations need Describe on the cluster.

use request_path::request::Context;
use security::{Operation, Resource};
use types::ErrorCode;
use wire::describe_cluster_response::Broker;
use wire::{DescribeClusterRequest, DescribeClusterResponse};

/// `endpoint_type` of brokers.
const BROKERS: i8 = 1;
/// `endpoint_type` of controllers.
const CONTROLLERS: i8 = 2;

pub(crate) async fn handle(context: Context, request: DescribeClusterRequest) -> DescribeClusterResponse {
    let listener_type = if context.session.is_for_controllers() { CONTROLLERS } else { BROKERS };
    if request.endpoint_type != listener_type {
        let (code, message) = match request.endpoint_type {
            CONTROLLERS => (
                ErrorCode::MismatchedEndpointType,
                "this is a broker listener: send requests for controller endpoints to a controller",
            ),
            BROKERS => (
                ErrorCode::MismatchedEndpointType,
                "this is a controller listener: send requests for broker endpoints to a broker",
            ),
            _ => (
                ErrorCode::UnsupportedEndpointType,
                "unsupported endpoint type: expected 1 (brokers) or 2 (controllers)",
            ),
        };
        // Version 0 always means brokers, and predates both error codes.
        let code = if context.version() == 0 { ErrorCode::InvalidRequest } else { code };
        return DescribeClusterResponse {
            error_code: code.code(),
            error_message: Some(message.into()),
            ..DescribeClusterResponse::default()
        };
    }

    let image = context.node.cluster.image();
    let listener = context.session.listener();
    if listener_type == CONTROLLERS {
        return controllers(&context);
    }

    let wanted = |fenced: bool| !fenced || request.include_fenced_brokers;
    // A broker without an endpoint for the client's listener is left out.
    let brokers = image.brokers().values().filter(|broker| wanted(broker.fenced)).filter_map(|broker| {
        let endpoint = broker.endpoint(listener)?;
        Some(Broker {
            broker_id: broker.id,
            host: endpoint.host.clone(),
            port: endpoint.port.into(),
            rack: broker.rack.clone(),
            is_fenced: broker.fenced,
            ..Broker::default()
        })
    });

    // The value is a bit field of the caller's operations on the cluster, and is empty without Describe. `i32::MIN` is
    // the protocol's value for one that was not requested.
    let operations = match request.include_cluster_authorized_operations {
        false => i32::MIN,
        true if context.allows(Operation::Describe, Resource::CLUSTER) => context.allowed_bits(Resource::CLUSTER),
        true => 0,
    };
    // Clients cannot reach the controller, but every broker forwards to it. So the response names this broker as the
    // controller, or another one if this one is fenced or shutting down.
    DescribeClusterResponse {
        endpoint_type: BROKERS,
        cluster_id: context.node.cluster_id.clone(),
        controller_id: context.node.advertised_controller(),
        brokers: brokers.collect(),
        cluster_authorized_operations: operations,
        ..DescribeClusterResponse::default()
    }
}

/// Lists the registered controllers that have the client's listener, and names the quorum's leader as the controller.
/// The authorized operations are always omitted (`i32::MIN`).
fn controllers(context: &Context) -> DescribeClusterResponse {
    let image = context.node.cluster.image();
    let listener = context.session.listener();
    let controllers = image.controllers().values().filter_map(|controller| {
        let endpoint = controller.endpoints.iter().find(|endpoint| endpoint.listener == *listener)?;
        let host = endpoint.host.clone();
        let port = endpoint.port.into();
        Some(Broker { broker_id: controller.id, host, port, ..Broker::default() })
    });
    DescribeClusterResponse {
        endpoint_type: CONTROLLERS,
        cluster_id: context.node.cluster_id.clone(),
        controller_id: context.node.kraft.status().report().leader_id.unwrap_or(types::NO_NODE),
        brokers: controllers.collect(),
        cluster_authorized_operations: i32::MIN,
        ..DescribeClusterResponse::default()
    }
}
