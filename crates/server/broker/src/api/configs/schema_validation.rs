//! Rejects turning on a topic's schema validation while some node would not enforce it.
//!
//! A mirror skips this check, because it must copy the source topic's configuration. For its topics, and for nodes that
//! join later, the health condition `schema-validation-missing` reports the problem instead.

use broker_state::node::Node;
use config::SchemaOptions;
use metadata::ConfigResource;
use metadata::image::ConfigResourceType;
use replica_manager::schemas::FEATURE;
use types::{ErrorCode, Str};

/// Checks one config that a request sets. Fails with INVALID_CONFIG if it turns on a topic's validation of the schema
/// ids in records, and some node could not enforce that. A key that is already on passes, so that a request which
/// repeats it can change the topic's other keys.
pub(crate) fn check_schema_validation(
    node: &Node,
    resource: &ConfigResource,
    key: &str,
    value: Option<&Str>,
) -> Result<(), (ErrorCode, Str)> {
    let turns_on = |value: Option<&Str>| value.is_some_and(|value| SchemaOptions::is_turned_on_by(key, value));
    if resource.kind != ConfigResourceType::TOPIC || !turns_on(value) {
        return Ok(());
    }
    // A broker registers `FEATURE` if it has a schema registry, and a controller if it knows the topic keys. These are
    // the nodes that have not, each as a text such as `broker 2`.
    let lacking = node.nodes_without(FEATURE);
    if lacking.is_empty() || turns_on(node.cluster.image().config(resource, key)) {
        return Ok(());
    }

    let message = format!(
        "{key}: {} cannot validate schema ids; every node must run this version of Vltava, and every broker needs \
         confluent.schema.registry.url or vltava.registry.listener",
        lacking.join(", ")
    );
    Err((ErrorCode::InvalidConfig, message.into()))
}
