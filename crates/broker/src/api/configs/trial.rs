//! Settings of this node are tried before the controller stores them: with a key store that cannot be read the node would not start again.
//!
//! Only the node itself can say that, for the files are on its machine.

use std::collections::BTreeMap;

use metadata::ConfigResource;
use metadata::controller::{ConfigOperation, ResourceChanges, ResourceConfigs};
use types::ErrorCode;

use super::refusal::Refused;
use crate::live_config::{in_file, set_for};
use crate::router::Context;
use crate::tasks;

/// Is there anything to try for this resource?
pub(super) fn is_due(context: &Context, resource: &ConfigResource) -> bool {
    let node = &context.node;
    node.doors.iter().any(|door| door.encryption().is_some()) && *resource == ConfigResource::broker(node.id)
}

/// Tries these settings in place of all that the node has.
pub(super) async fn of_whole(context: &Context, asked: &ResourceConfigs) -> Result<(), Refused> {
    let given = asked.configs.iter().filter_map(|(name, value)| Some((name.to_string(), value.as_ref()?.to_string())));
    of(context, given.collect()).await
}

/// Tries the node's settings with these changes.
pub(super) async fn of_changes(context: &Context, asked: &ResourceChanges) -> Result<(), Refused> {
    let mut own = set_for(&context.node.cluster.image(), &asked.resource);
    // Each key once: the controller refuses anything else.
    let changes: BTreeMap<&str, _> = asked.changes.iter().map(|change| (&change.name[..], change)).collect();
    for (name, change) in changes {
        let present = own.remove(name).or_else(|| match change.operation {
            ConfigOperation::Append | ConfigOperation::Subtract => in_file(&context.node.settings, name),
            ConfigOperation::Set | ConfigOperation::Delete => None,
        });
        let value = change.operation.applied(&present.unwrap_or_default(), change.value.as_deref().unwrap_or_default());
        own.extend(value.map(|value| (name.to_owned(), value)));
    }
    of(context, own).await
}

async fn of(context: &Context, own: BTreeMap<String, String>) -> Result<(), Refused> {
    // What follows on this connection must not reach the controller first.
    let _postponed = context.session.postpone();
    let (node, aside) = (context.node.clone(), context.node.memory.work.aside().await);
    let tried = tasks::blocking(move || {
        let _aside = aside;
        let for_all = set_for(&node.cluster.image(), &ConfigResource::cluster());
        // Values that do not fit their keys are for the controller to refuse.
        let Ok(settings) = node.settings.overlaid(&for_all, &own) else { return Ok(()) };
        node.doors.iter().filter_map(|door| door.encryption()).try_for_each(|tls| tls.try_out(&settings))
    });
    match tried.await {
        Ok(tried) => tried.map_err(|reason| (ErrorCode::InvalidRequest, reason.into())),
        Err(_) => Err((ErrorCode::UnknownServerError, "the settings could not be tried".into())),
    }
}
