//! Records config changes in the history, the cluster's log of administrative changes. A value is hidden by Kafka's
//! rule: if its key is a password, or unknown. Other values are shown without the secrets that `config::secrets` finds
//! in them.

use std::collections::BTreeMap;

use activity_reports::changes::{Change, action, kind};
use metadata::ConfigResource;
use metadata::controller::ConfigOperation;
use metadata::image::ConfigResourceType;
use request_path::request::{Context, PendingChanges};
use types::Str;
use wire::{AlterConfigsRequest, IncrementalAlterConfigsRequest};

use super::Administrative;

/// Adds a key's values before and after to an entry of the history, without revealing secrets. `None` means not set.
pub(super) fn set_config(change: &mut Change, key: &str, before: Option<&str>, after: Option<&str>) {
    if config::is_sensitive(key) {
        change.set_secret(key, before.is_some(), after.is_some());
    } else {
        let masked = |value: &str| config::secrets::Masker::default().mask(key, value);
        // Unlike `set`, this records the key even if both values are equal, because this node's metadata may be stale.
        change.set_requested(key, before.map(masked), after.map(masked));
    }
}

/// The result of appending or subtracting depends on the value before, which may be out of date. The operand does not.
/// So the operand is recorded too, under a key such as `cleanup.policy (append)`.
fn set_operand(change: &mut Change, key: &str, operation: ConfigOperation, operand: Option<&str>) {
    let verb = match operation {
        ConfigOperation::Append => "append",
        ConfigOperation::Subtract => "subtract",
        ConfigOperation::Set | ConfigOperation::Delete => return,
    };
    // A scratch change hides the operand's secrets by the rules of its real key.
    let mut shown = Change::default();
    set_config(&mut shown, key, None, operand);
    change.after.extend(shown.after.into_values().map(|value| (format!("{key} ({verb})"), value)));
}

/// The key under which a resource's change waits for its error code in the response.
fn key_of(resource_type: i8, name: &str) -> String {
    format!("{resource_type} {name}")
}

/// The pending history entry for a resource. Returns `None` for an unknown resource type, or if the request has more
/// changes than the history records.
fn change_of<'p>(pending: &'p mut PendingChanges, resource_type: i8, name: &str) -> Option<&'p mut Change> {
    let key = key_of(resource_type, name);
    match ConfigResourceType(resource_type) {
        ConfigResourceType::TOPIC => pending.change(&key, action::ALTER, kind::TOPIC, name),
        ConfigResourceType::GROUP => pending.change(&key, action::ALTER, kind::GROUP, name),
        ConfigResourceType::BROKER if name.is_empty() => {
            pending.change(&key, action::ALTER, kind::CLUSTER, "broker defaults")
        }
        ConfigResourceType::BROKER => pending.change(&key, action::ALTER, kind::BROKER, name),
        ConfigResourceType::BROKER_LOGGER => pending.change(&key, "set-log-levels", kind::BROKER, name),
        ConfigResourceType::CLIENT_METRICS => {
            pending.change(&key, action::ALTER, kind::CLUSTER, &format!("client metrics {name}"))
        }
        _ => None,
    }
}

/// `describe` adds the requested changes before the request is handled, and `settle` records their outcome afterwards.
impl Administrative for IncrementalAlterConfigsRequest {
    // This request can set `vltava.history.enable`, so it is described even while the history is off.
    const MAY_ENABLE: bool = true;

    fn describe(&self, context: &Context, pending: &mut PendingChanges) {
        // This node's copy of the cluster metadata. It can be behind the controller's.
        let image = context.node.cluster.image();
        // The log levels are read only if the request changes one.
        let mut levels = None;

        for requested in self.resources.iter().filter(|_| !self.validate_only) {
            let Some(change) = change_of(pending, requested.resource_type, &requested.resource_name) else { continue };
            let resource = ConfigResource {
                kind: ConfigResourceType(requested.resource_type),
                name: requested.resource_name.clone(),
            };

            for config in &requested.configs {
                let Some(operation) = ConfigOperation::from_code(config.config_operation) else { continue };
                let before = image.config(&resource, &config.name).map(Str::as_str);
                // The value after the operation, or `None` if that deletes the key.
                let after = operation.applied(before.unwrap_or_default(), config.value.as_deref().unwrap_or_default());

                // Log levels are kept in this node's memory, and not in the metadata. The value before is therefore
                // current, and `set` omits a level that does not change.
                if resource.kind == ConfigResourceType::BROKER_LOGGER {
                    let levels = levels.get_or_insert_with(|| context.node.loggers.levels());
                    change.set(
                        &config.name,
                        levels.get(config.name.as_str()).map(|level| level.name().to_owned()),
                        after,
                    );
                } else {
                    // An append or a subtraction on a key that the resource has not set starts from the inherited list.
                    // That is not known here, so only the operand is recorded then.
                    if before.is_some() || matches!(operation, ConfigOperation::Set | ConfigOperation::Delete) {
                        set_config(change, &config.name, before, after.as_deref());
                    }
                    set_operand(change, &config.name, operation, config.value.as_deref());
                }
            }
        }
    }

    fn settle(response: &Self::Response, pending: &mut PendingChanges) {
        for result in &response.responses {
            pending.settle(&key_of(result.resource_type, &result.resource_name), result.error_code);
        }
    }
}

/// This request removes the keys that it does not name, except the deletion protection.
impl Administrative for AlterConfigsRequest {
    const MAY_ENABLE: bool = true;

    fn describe(&self, context: &Context, pending: &mut PendingChanges) {
        let image = context.node.cluster.image();
        for requested in self.resources.iter().filter(|_| !self.validate_only) {
            let Some(change) = change_of(pending, requested.resource_type, &requested.resource_name) else { continue };
            let resource = ConfigResource {
                kind: ConfigResourceType(requested.resource_type),
                name: requested.resource_name.clone(),
            };

            // Each existing key is removed, which `None` stands for, unless the request sets it below.
            let mut new_values: BTreeMap<&str, Option<&str>> = BTreeMap::new();
            for key in image.configs_of(&resource).into_iter().flat_map(|configs| configs.keys()) {
                new_values.insert(key, None);
            }
            // The key of the deletion protection stays unless the request names it.
            new_values.remove(metadata::controller::PROTECTION);
            // This marks the entry as one that removes all keys which it does not list.
            change.replaces_all = true;
            for config in &requested.configs {
                new_values.insert(&config.name, config.value.as_deref());
            }
            for (key, after) in new_values {
                set_config(change, key, image.config(&resource, key).map(Str::as_str), after);
            }
        }
    }

    fn settle(response: &Self::Response, pending: &mut PendingChanges) {
        for result in &response.responses {
            pending.settle(&key_of(result.resource_type, &result.resource_name), result.error_code);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_value_of_a_change_shows_a_secret() {
        let url = |password: &str| format!("https://me:{password}@store.example/bucket?sig={password}");
        let mut change = Change::default();
        set_config(&mut change, "vltava.store.url", Some(&url("hunter1")), Some(&url("hunter2")));
        set_config(&mut change, "ssl.key.password", Some("hunter1"), None);
        set_config(&mut change, "unknown.key", None, Some("hunter2"));
        set_config(&mut change, "retention.ms", Some("5"), Some("6"));
        set_operand(&mut change, "vltava.store.url", ConfigOperation::Append, Some(&url("hunter3")));
        set_operand(&mut change, "ssl.key.password", ConfigOperation::Subtract, Some("hunter3"));

        let masked = Some("https://me:[hidden]@store.example/bucket?sig=[hidden]");
        let expected = [
            ("retention.ms", Some("5"), Some("6")),
            ("ssl.key.password", Some("[hidden]"), None),
            ("ssl.key.password (subtract)", None, Some("[hidden]")),
            ("unknown.key", None, Some("[hidden]")),
            // A new password alone is still a change.
            ("vltava.store.url", masked, masked),
            ("vltava.store.url (append)", None, masked),
        ];
        assert_eq!(Vec::from_iter(change.differences()), expected);
    }
}
