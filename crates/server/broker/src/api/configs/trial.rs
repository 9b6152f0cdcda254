//! Validates this node's TLS settings and cordoned directories before the controller stores them. Settings that cannot
//! be loaded would leave the old certificate in use, although the response has reported success.
//!
//! Only the node itself can validate them, because the files are on its machine. A listener is validated if the request
//! names one of its keys, even with an unchanged value, which is how Kafka's operators announce a new file. So a broken
//! file does not block changes of other settings.

use std::collections::BTreeMap;
use std::sync::Arc;

use broker_state::authentication::ListenerSecurity;
use controller_client::live_config::{in_file, set_for};
use metadata::ConfigResource;
use metadata::controller::{ConfigOperation, ResourceChanges, ResourceConfigs};
use request_path::request::Context;
use types::ErrorCode;

use super::refusal::Refused;

/// Whether this node must validate the change: the resource is this node, and no broker has forwarded the request.
pub(super) fn is_due(context: &Context, resource: &ConfigResource) -> bool {
    !context.is_forwarded() && *resource == ConfigResource::broker(context.node.id)
}

/// Validates these settings as a replacement for all dynamic settings of the node.
pub(super) async fn of_whole(context: &Context, asked: &ResourceConfigs) -> Result<(), Refused> {
    let given = asked.configs.iter().filter_map(|(name, value)| Some((name.to_string(), value.as_ref()?.to_string())));
    let own = BTreeMap::from_iter(given);
    // These are the node's present dynamic settings.
    let before = set_for(&context.node.cluster.image(), &asked.resource);
    // The replacement removes the keys that it omits, so those concern their listeners too.
    let listener_security = concerned(context, own.keys().chain(before.keys()).map(String::as_str));
    of(context, listener_security, own).await
}

/// Validates the node's settings with these changes applied.
pub(super) async fn of_changes(context: &Context, asked: &ResourceChanges) -> Result<(), Refused> {
    // It does not matter which change of a repeated key is kept, because the controller rejects such a request.
    let changes: BTreeMap<&str, _> = asked.changes.iter().map(|change| (&change.name[..], change)).collect();
    let listener_security = concerned(context, changes.keys().copied());
    let mut own = set_for(&context.node.cluster.image(), &asked.resource);
    for (name, change) in changes {
        // A list without a dynamic value starts from the value in the configuration file.
        let present = own.remove(name).or_else(|| match change.operation {
            ConfigOperation::Append | ConfigOperation::Subtract => in_file(&context.node.settings, name),
            ConfigOperation::Set | ConfigOperation::Delete => None,
        });
        let value = change.operation.applied(&present.unwrap_or_default(), change.value.as_deref().unwrap_or_default());
        // A deletion leaves no value.
        own.extend(value.map(|value| (name.to_owned(), value)));
    }
    of(context, listener_security, own).await
}

/// Returns the listeners whose TLS settings include one of these keys.
fn concerned<'k>(context: &Context, keys: impl Iterator<Item = &'k str> + Clone) -> Vec<Arc<ListenerSecurity>> {
    let is_concerned =
        |security: &&Arc<ListenerSecurity>| security.encryption().is_some_and(|tls| tls.follows_any(keys.clone()));
    context.node.listener_security.iter().filter(is_concerned).cloned().collect()
}

/// Rejects a cordoned directory that the node does not have. Only the node knows its `log.dirs`. A value that is stored
/// already must not keep other keys from changing.
fn check_cordoned(context: &Context, own: &BTreeMap<String, String>) -> Result<(), Refused> {
    const KEY: &str = "cordoned.log.dirs";
    let node = &context.node;
    let image = context.node.cluster.image();
    let stored = image.config(&ConfigResource::broker(node.id), KEY).map(|value| value.as_str());
    let changed = own.get(KEY).filter(|value| stored != Some(value.as_str()));

    let Some(path) = changed.and_then(|value| node.directories.unknown_path(value.split(','))) else { return Ok(()) };
    let message = format!(
        "{KEY} names {path}, which is not among this broker's log.dirs: {}",
        node.settings.log_dirs().join(",")
    );
    Err((ErrorCode::InvalidRequest, message.into()))
}

/// Validates `own`, which has all dynamic settings that the node would have. Each of the given listeners loads its TLS
/// files with them, without applying the result.
async fn of(
    context: &Context,
    listener_security: Vec<Arc<ListenerSecurity>>,
    own: BTreeMap<String, String>,
) -> Result<(), Refused> {
    check_cordoned(context, &own)?;
    if listener_security.is_empty() {
        return Ok(());
    }

    let node = context.node.clone();
    // Only one task at a time may do slow work on a blocking thread. The permit moves into the closure, so that it is
    // held until the files have been read, even if this future is dropped.
    let permit = context.node.memory.work.reserve_blocking_thread().await;
    let tried = tasks::blocking(move || {
        let _permit = permit;
        // `overlaid` applies the cluster-wide defaults and then `own` to the file's settings. The defaults can have no
        // TLS key, so an empty map stands for them. Invalid values pass here, because the controller rejects them.
        let Ok(settings) = node.settings.overlaid(&BTreeMap::new(), &own) else { return Ok(()) };
        listener_security
            .iter()
            .filter_map(|security| security.encryption())
            .try_for_each(|tls| tls.try_out(&settings, node.clock.now_ms()))
    });
    match tried.await {
        Ok(tried) => tried.map_err(|reason| (ErrorCode::InvalidRequest, reason.into())),
        // The blocking task has panicked or was cancelled.
        Err(_) => Err((ErrorCode::UnknownServerError, "the configuration could not be validated".into())),
    }
}
