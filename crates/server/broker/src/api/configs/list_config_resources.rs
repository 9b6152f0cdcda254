//! ListConfigResources (74), versions 0–1: the resources that can be or are configured.
//!
//! Version notes: 0 lists subscriptions to clients' metrics only (its name was ListClientMetricsResources); 1 names the
//! types, none meaning all. Authorization: DescribeConfigs on the cluster.

use metadata::image::ConfigResourceType;
use request_path::request::Context;
use security::{Operation, Resource};
use types::{ErrorCode, Str};
use wire::list_config_resources_response::ConfigResource as Listed;
use wire::{ListConfigResourcesRequest, ListConfigResourcesResponse};

const TYPES: [ConfigResourceType; 5] = [
    ConfigResourceType::TOPIC,
    ConfigResourceType::BROKER,
    ConfigResourceType::BROKER_LOGGER,
    ConfigResourceType::CLIENT_METRICS,
    ConfigResourceType::GROUP,
];

pub(crate) async fn handle(context: Context, request: ListConfigResourcesRequest) -> ListConfigResourcesResponse {
    if !context.allows(Operation::DescribeConfigs, Resource::CLUSTER) {
        return rejected(ErrorCode::ClusterAuthorizationFailed);
    }

    let types: Vec<ConfigResourceType> = match (context.version(), request.resource_types.as_slice()) {
        (0, _) => vec![ConfigResourceType::CLIENT_METRICS],
        (_, []) => TYPES.to_vec(),
        // Kafka adds a resource type only with a new version of this request, so an unknown type is a matter of the
        // version.
        (_, asked) if asked.iter().any(|&code| !TYPES.contains(&ConfigResourceType(code))) => {
            return rejected(ErrorCode::UnsupportedVersion);
        }
        // List each type once, even if the request repeats it.
        (_, asked) => TYPES.into_iter().filter(|kind| asked.contains(&kind.0)).collect(),
    };

    let image = context.node.cluster.image();
    let mut resources = Vec::new();
    for kind in types {
        let names: Vec<Str> = match kind {
            ConfigResourceType::TOPIC => image.topic_names().cloned().collect(),
            ConfigResourceType::BROKER | ConfigResourceType::BROKER_LOGGER => {
                image.brokers().keys().map(|id| Str::from(id.to_string())).collect()
            }
            // Groups and subscriptions are listed only if they have configs.
            _ => image
                .configs()
                .keys()
                .filter(|resource| resource.kind == kind)
                .map(|resource| resource.name.clone())
                .collect(),
        };
        let listed = names.into_iter();
        resources.extend(listed.map(|name| Listed { resource_name: name, resource_type: kind.0, ..Listed::default() }));
    }
    ListConfigResourcesResponse { config_resources: resources, ..ListConfigResourcesResponse::default() }
}

fn rejected(code: ErrorCode) -> ListConfigResourcesResponse {
    ListConfigResourcesResponse { error_code: code.code(), ..ListConfigResourcesResponse::default() }
}
