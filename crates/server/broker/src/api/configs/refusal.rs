//! Authorization and validation that the config APIs share.

use coordinators::share_partitions::check_dead_letter_topic;
use metadata::image::ConfigResourceType;
use metadata::{ConfigResource, Refusal};
use remote_storage::topic_rules::{AtStake, ends_tiering};
use replica_manager::peers::SOFTWARE_NAME;
use request_path::request::Context;
use security::{Operation, Resource};
use types::{ErrorCode, Str};

/// The error code and message for a rejected resource.
pub(super) type Refused = (ErrorCode, Str);

/// Checks that the principal may perform this operation on the configuration of a resource.
pub(super) fn authorize(
    context: &Context,
    operation: Operation,
    kind: ConfigResourceType,
    name: &str,
) -> Result<(), Refused> {
    let (resource, code) = match kind {
        ConfigResourceType::TOPIC => (Resource::topic(name), ErrorCode::TopicAuthorizationFailed),
        ConfigResourceType::GROUP => (Resource::group(name), ErrorCode::GroupAuthorizationFailed),
        ConfigResourceType::BROKER | ConfigResourceType::BROKER_LOGGER | ConfigResourceType::CLIENT_METRICS => {
            (Resource::CLUSTER, ErrorCode::ClusterAuthorizationFailed)
        }
        _ => return Err((ErrorCode::InvalidRequest, "unknown config resource type".into())),
    };
    let alters_topic = kind == ConfigResourceType::TOPIC && operation == Operation::AlterConfigs;
    // The topic with the history of changes also needs a permission on the cluster.
    let is_allowed = context.allows(operation, resource) && (!alters_topic || context.may_administer_topic(name));
    if is_allowed { Ok(()) } else { Err((code, Str::EMPTY)) }
}

/// A broker accepts changes of its own configs and of the cluster-wide defaults. A controller accepts those of any
/// node.
pub(super) fn check_node(context: &Context, kind: ConfigResourceType, name: &str) -> Result<(), Refused> {
    // `is_for_controllers` means that the request has arrived on a controller listener.
    let is_here = name.is_empty() || name.parse() == Ok(context.node.id) || context.session.is_for_controllers();
    if kind != ConfigResourceType::BROKER || is_here {
        return Ok(());
    }
    let message = format!("this is broker {}; send the request to broker {name}", context.node.id);
    Err((ErrorCode::InvalidRequest, message.into()))
}

/// Rejects a new dead letter topic that can never be written. A broker checks this, because a controller may lack the
/// brokers' `errors.deadletterqueue.topic.name.prefix`.
pub(super) fn check_group_value(
    context: &Context,
    resource: &ConfigResource,
    key: &str,
    value: Option<&Str>,
) -> Result<(), Refused> {
    let is_checked = resource.kind == ConfigResourceType::GROUP && key == "errors.deadletterqueue.topic.name";
    let Some(value) = value.filter(|value| is_checked && context.node.broker.is_some() && !value.trim().is_empty())
    else {
        return Ok(());
    };
    let image = context.node.cluster.image();
    match check_dead_letter_topic(value.trim(), &image, &context.node.settings) {
        // A value that is stored already passes, so that the group's other keys can change.
        Err(error) if image.config(resource, key) != Some(value) => {
            Err((ErrorCode::InvalidConfig, format!("{key}: {error}").into()))
        }
        _ => Ok(()),
    }
}

/// Converts the controller's error into the one that a broker returns: an invalid node config is an invalid request.
pub(super) fn as_broker_error(context: &Context, kind: ConfigResourceType, refusal: Refusal) -> Refused {
    // The client has sent the request to a broker: to this one, or to one that has forwarded it.
    let is_of_node =
        kind == ConfigResourceType::BROKER && (context.is_forwarded() || !context.session.is_for_controllers());
    match refusal.code {
        ErrorCode::InvalidConfig if is_of_node => (ErrorCode::InvalidRequest, refusal.message),
        code => (code, refusal.message),
    }
}

/// Rejects the end of a topic's tiered storage if that would lose records which are only in the object store. Only a
/// broker with an object store can check the replicas for those. `change` turns the topic's present configs into the
/// requested ones.
pub(super) async fn check_tiering(
    context: &Context,
    resource: &ConfigResource,
    change: impl FnOnce(&mut std::collections::BTreeMap<String, String>),
) -> Result<(), Refused> {
    let node = &context.node;
    if resource.kind != ConfigResourceType::TOPIC || was_checked_by_sender(context) {
        return Ok(());
    }
    // `None` unless the change deletes the remote segments of a topic whose settings keep its data on the disks too.
    // Otherwise it says what the disks may lack nevertheless: the keys of a compacted topic, or records whose local
    // copies were deleted to free a full disk. `announced().1` is the published metadata image.
    let at_stake = ends_tiering(&node.cluster.announced().1, (node.id, &node.settings), &resource.name, change);
    // The second value is this broker's access to the object store, which a controller or a broker without a store
    // lacks.
    let checked = match (at_stake, node.broker.as_ref().and_then(|broker| broker.remote.as_ref())) {
        (Some(AtStake::Keys), Some(remote)) => Box::pin(remote.check_all_keys_local(&resource.name)).await,
        (Some(AtStake::Records), Some(remote)) => Box::pin(remote.check_all_records_local(&resource.name)).await,
        // Records that this node cannot check pass: Apache Kafka accepts that change, and its brokers must keep working
        // with a controller of Vltava.
        (None, _) | (Some(AtStake::Records), None) => Ok(()),
        (Some(AtStake::Keys), None) => Err(format!(
            "the compacted topic {} may have keys that are only in the object store, and this node cannot check that; \
             send the request to a broker of this release with vltava.store.url. To lose these keys, set cleanup.policy=delete first",
            resource.name
        )),
    };
    checked.map_err(|message| (ErrorCode::InvalidConfig, message.into()))
}

/// Whether a broker has run `check_tiering` before it forwarded the request. Brokers of Apache Kafka and of release
/// 0.1.0 forward such a change without that check.
fn was_checked_by_sender(context: &Context) -> bool {
    let session = &context.session;
    context.is_forwarded()
        && session.software() == Some(SOFTWARE_NAME)
        && session.software_version().is_some_and(|version| !version.starts_with("0.1."))
}

/// Checks that this type of configuration can be changed through the controller.
pub(super) fn check_alterable(kind: ConfigResourceType) -> Result<(), Refused> {
    match kind {
        ConfigResourceType::TOPIC
        | ConfigResourceType::BROKER
        | ConfigResourceType::GROUP
        | ConfigResourceType::CLIENT_METRICS => Ok(()),
        ConfigResourceType::BROKER_LOGGER => Err((
            ErrorCode::InvalidRequest,
            "AlterConfigs cannot change log levels: use IncrementalAlterConfigs".into(),
        )),
        _ => Err((ErrorCode::InvalidRequest, "unknown config resource type".into())),
    }
}
