//! Who may read or change which configuration.

use metadata::Refusal;
use metadata::image::ResourceType;
use security::{Operation, Resource};
use types::{ErrorCode, Str};

use crate::request::Context;

/// Why a resource is refused: the code and words.
pub(super) type Refused = (ErrorCode, Str);

/// May the connection's user do this to the configuration of a resource?
pub(super) fn authorize(
    context: &Context,
    operation: Operation,
    kind: ResourceType,
    name: &str,
) -> Result<(), Refused> {
    let (resource, code) = match kind {
        ResourceType::TOPIC => (Resource::topic(name), ErrorCode::TopicAuthorizationFailed),
        ResourceType::GROUP => (Resource::group(name), ErrorCode::GroupAuthorizationFailed),
        ResourceType::BROKER | ResourceType::BROKER_LOGGER | ResourceType::CLIENT_METRICS => {
            (Resource::CLUSTER, ErrorCode::ClusterAuthorizationFailed)
        }
        _ => return Err((ErrorCode::InvalidRequest, "unknown config resource type".into())),
    };
    if context.allows(operation, resource) { Ok(()) } else { Err((code, Str::EMPTY)) }
}

/// Who talks to a broker changes that broker's own settings, or those of all. A controller takes those of any.
pub(super) fn check_node(context: &Context, kind: ResourceType, name: &str) -> Result<(), Refused> {
    let is_here = name.is_empty() || name.parse() == Ok(context.node.id) || context.session.is_for_controllers();
    if kind != ResourceType::BROKER || is_here {
        return Ok(());
    }
    let message = format!("this is broker {}; send the request to broker {name}", context.node.id);
    Err((ErrorCode::InvalidRequest, message.into()))
}

/// What the controller has refused, as a broker says it: a setting of a node that does not fit is a request that does not.
pub(super) fn as_told(context: &Context, kind: ResourceType, refusal: Refusal) -> Refused {
    let is_of_node = kind == ResourceType::BROKER && (context.is_forwarded() || !context.session.is_for_controllers());
    match refusal.code {
        ErrorCode::InvalidConfig if is_of_node => (ErrorCode::InvalidRequest, refusal.message),
        code => (code, refusal.message),
    }
}

/// Can this configuration be changed through the controller?
pub(super) fn check_alterable(kind: ResourceType) -> Result<(), Refused> {
    match kind {
        ResourceType::TOPIC | ResourceType::BROKER | ResourceType::GROUP | ResourceType::CLIENT_METRICS => Ok(()),
        ResourceType::BROKER_LOGGER => Err((
            ErrorCode::InvalidRequest,
            "AlterConfigs cannot change log levels: use IncrementalAlterConfigs".into(),
        )),
        _ => Err((ErrorCode::InvalidRequest, "unknown config resource type".into())),
    }
}
