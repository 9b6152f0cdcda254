//! Describes changes of connectors for the cluster's history, without their secrets.
//!
//! The leader reports a change when it writes it. The worker that denies a request reports that.

use activity::history::{Change, kind};
use config::secrets::{MASK, Masker};
use connect_api::Properties;
use http_server::access::Origin;
use serde_json::Value;

use crate::catalog::{CLASS_KEY, Catalog};
use crate::secrets::Secrets;
use crate::stores::config_state::TargetState;

/// The origin of the connectors that a worker gets at its start.
pub(crate) fn from_file() -> Origin {
    Origin::without_caller("a connector file of the worker")
}

/// Describes the creation, reconfiguration or deletion of a connector. A configuration that does not exist is empty.
/// `origin` says who has requested the change. The result has only the keys that differ.
pub(crate) fn of_config(
    origin: &Origin,
    catalog: &Catalog,
    name: &str,
    before: &Properties,
    after: &Properties,
) -> Change {
    let action = match (before.is_empty(), after.is_empty()) {
        (true, _) => "create",
        (false, true) => "delete",
        (false, false) => "alter",
    };
    let mut change = origin.change(action, kind::CONNECTOR, name);
    change.before = masked(catalog, before, after);
    change.after = masked(catalog, after, before);

    // The real values decide, so that a new password shows as a change. The change itself has the connector's name.
    let is_changed = |key: &String| key != "name" && before.get(key) != after.get(key);
    change.before.retain(|key, _| is_changed(key));
    change.after.retain(|key, _| is_changed(key));
    change
}

/// Hides what is a secret for the plug-ins of either configuration.
/// `other` is the configuration before or after `config`, whose plug-ins may declare further secrets.
pub(crate) fn masked(catalog: &Catalog, config: &Properties, other: &Properties) -> Properties {
    let mut masked = catalog.masker(other).mask(&catalog.masker(config).mask(config));
    // Without the connector's class, any key may be a password.
    if catalog.connector(config).is_err() {
        for (_, value) in masked.iter_mut().filter(|(key, _)| *key != CLASS_KEY) {
            MASK.clone_into(value);
        }
    }
    masked
}

/// Describes that a connector is paused, resumed or stopped.
pub(crate) fn of_target(origin: &Origin, name: &str, before: Option<TargetState>, after: TargetState) -> Change {
    let action = match after {
        TargetState::Started => "resume",
        TargetState::Paused => "pause",
        TargetState::Stopped => "stop",
    };
    let mut change = origin.change(action, kind::CONNECTOR, name);
    set_target(&mut change, before, Some(after));
    change
}

/// Records the connector's target state in `change`, unless it stays the same.
pub(crate) fn set_target(change: &mut Change, before: Option<TargetState>, after: Option<TargetState>) {
    let text = |target| match target {
        TargetState::Started => "RUNNING".to_owned(),
        TargetState::Paused => "PAUSED".to_owned(),
        TargetState::Stopped => "STOPPED".to_owned(),
    };
    change.set("state", before.map(text), after.map(text));
}

/// Describes that a connector's offsets are altered as in `request`, or reset if there is none. `listed` has the
/// offsets before. Both have the REST API's form, `{"offsets": [{"partition": {…}, "offset": {…}}]}`. Each text in
/// `secrets` is masked.
pub(crate) fn of_offsets(
    origin: &Origin,
    name: &str,
    listed: &Value,
    request: Option<&Value>,
    secrets: &Secrets,
) -> Change {
    let action = if request.is_some() { "set-offsets" } else { "delete-offsets" };
    let mut change = origin.change(action, kind::CONNECTOR, name);
    let text = |fields: &Value| secrets.scrub(&fields_text(fields));

    for entry in entries(listed) {
        change.before.insert(text(&entry["partition"]), text(&entry["offset"]));
    }
    // A reset deletes all earlier offsets, so it shows them all. A request affects only the partitions that it names.
    if let Some(request) = request {
        let mut listed = std::mem::take(&mut change.before);
        for entry in entries(request) {
            let partition = text(&entry["partition"]);
            change.before.extend(listed.remove_entry(&partition));
            // A null offset removes the partition's offset.
            if !entry["offset"].is_null() {
                change.after.insert(partition, text(&entry["offset"]));
            }
        }
    }
    change
}

fn entries(offsets: &Value) -> &[Value] {
    offsets["offsets"].as_array().map_or(&[], Vec::as_slice)
}

/// `a=1, b=2`, in the order of the names. A source's partition can be a URL with a password.
fn fields_text(object: &Value) -> String {
    let mut fields = Properties::new();
    for (name, value) in object.as_object().into_iter().flatten() {
        fields.insert(name.clone(), value.as_str().map_or_else(|| value.to_string(), str::to_owned));
    }
    let masked = Masker::default().mask_all(&fields);
    Vec::from_iter(masked.iter().map(|(name, value)| format!("{name}={value}"))).join(", ")
}
