//! Reports the denied requests that would have changed a connector.

use activity::history::{Change, kind};
use connect_api::Properties;
use serde_json::Value;

use super::Call;
use crate::catalog::CLASS_KEY;
use crate::changes;
use crate::requests;
use crate::secrets::Secrets;
use crate::stores::config_state::TargetState;

/// A larger body is not examined for a caller without the permission.
const MAX_BODY_BYTES: usize = 64 << 10;

pub(super) fn report(call: &Call, method: &str, path: &[&str]) {
    if let Some(change) = attempt(call, method, path) {
        call.service.reporter.denied(change);
    }
}

/// The entry that describes a denied request in the cluster's history of changes, or `None` if the history does not
/// record its route. `path` has the segments of the URL's path.
fn attempt(call: &Call, method: &str, path: &[&str]) -> Option<Change> {
    // The origin is the author of the request.
    let origin = call.origin();
    // Nothing has changed, so the entries have no earlier target state and no earlier offsets.
    let target = |name, target| changes::of_target(&origin, name, None, target);
    // The empty `Secrets` masks nothing in the offsets that the caller has sent. Without a `request`, it is a reset.
    let offsets =
        |name, request: Option<&Value>| changes::of_offsets(&origin, name, &Value::Null, request, &Secrets::default());

    Some(match (method, path) {
        ("POST", ["connectors"]) => {
            let body = body(call);
            let name = body["name"].as_str().or(body["config"]["name"].as_str()).unwrap_or_default();
            of_config(call, name.trim(), &body["config"], None)
        }
        ("PUT" | "PATCH", &["connectors", name, "config"]) => {
            // The herder has the connectors' stored configurations, and exists only while the worker's stores are open.
            // If no stored configuration is found, the attempt counts as a creation.
            let herder = call.service.herder.borrow().clone();
            let stored = herder.and_then(|herder| herder.connector(name).ok());
            of_config(call, name, &body(call), stored.as_ref().map(|connector| &*connector.config))
        }
        ("DELETE", &["connectors", name]) => origin.change("delete", kind::CONNECTOR, name),
        ("PUT", &["connectors", name, "pause"]) => target(name, TargetState::Paused),
        ("PUT", &["connectors", name, "resume"]) => target(name, TargetState::Started),
        ("PUT", &["connectors", name, "stop"]) => target(name, TargetState::Stopped),
        ("PATCH", &["connectors", name, "offsets"]) => offsets(name, Some(&body(call))),
        ("DELETE", &["connectors", name, "offsets"]) => offsets(name, None),
        _ => return None,
    })
}

/// The body as JSON, or null if it is too large or malformed.
fn body(call: &Call) -> Value {
    if call.body.bytes().len() > MAX_BODY_BYTES { Value::Null } else { call.body.json().unwrap_or_default() }
}

/// The attempt to create a connector, or to alter the `stored` one. It has only the keys that were sent, with secrets
/// masked.
fn of_config(call: &Call, name: &str, sent: &Value, stored: Option<&Properties>) -> Change {
    let mut change = call.origin().change(if stored.is_some() { "alter" } else { "create" }, kind::CONNECTOR, name);
    let sent = requests::properties(sent).unwrap_or_default();
    let stored = stored.cloned().unwrap_or_default();

    // A patch names no class, and the stored one tells which of its keys are passwords.
    let mut config = sent.clone();
    if let Some(class) = stored.get(CLASS_KEY) {
        config.entry(CLASS_KEY.to_owned()).or_insert_with(|| class.clone());
    }
    // `masked` hides each value that the plug-ins of either configuration declare as a secret.
    change.after = changes::masked(&call.service.catalog, &config, &stored);
    change.after.retain(|key, _| key != "name" && sent.contains_key(key));
    change
}
