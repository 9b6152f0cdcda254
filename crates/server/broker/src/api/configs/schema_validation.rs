//! Rejects turning on a topic's schema validation while some node would not enforce it.
//!
//! A mirror does not pass this check, because it must keep the source's keys. The condition
//! `schema-validation-missing` covers its topics, and the nodes that join later.

use broker_state::node::Node;
use config::SchemaOptions;
use metadata::ConfigResource;
use metadata::image::ConfigResourceType;
use replica_manager::schemas::FEATURE;
use types::{ErrorCode, Str};

/// Checks one value that a request sets. One that the topic already has passes, so that its other keys can change.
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
    // The nodes that have not registered the feature for schema validation, each as a text such as `broker 2`.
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
