//! Changes of configurations. A value is hidden by Kafka's rule: if its key is a password, or unknown.
//! Other values are shown without the secrets that `config::secrets` finds in them.

use std::collections::BTreeMap;

use metadata::ConfigResource;
use metadata::controller::ConfigOperation;
use metadata::image::ResourceType;
use request_path::request::{Context, PendingChanges};
use traffic::changes::{Change, kind};
use types::Str;
use wire::{AlterConfigsRequest, IncrementalAlterConfigsRequest};

use super::Administrative;

pub(super) fn set_config(change: &mut Change, key: &str, before: Option<&str>, after: Option<&str>) {
    if config::is_sensitive(key) {
        change.set_secret(key, before.is_some(), after.is_some());
    } else if before != after {
        // The real values decide, so that a new password in a URL shows as a change.
        let masked = |value: &str| (key.to_owned(), config::secrets::Masker::default().mask(key, value));
        change.before.extend(before.map(masked));
        change.after.extend(after.map(masked));
    }
}

fn key_of(resource_type: i8, name: &str) -> String {
    format!("{resource_type} {name}")
}

fn change_of<'p>(pending: &'p mut PendingChanges, resource_type: i8, name: &str) -> Option<&'p mut Change> {
    let key = key_of(resource_type, name);
    match ResourceType(resource_type) {
        ResourceType::TOPIC => pending.change(&key, "alter", kind::TOPIC, name),
        ResourceType::GROUP => pending.change(&key, "alter", kind::GROUP, name),
        ResourceType::BROKER if name.is_empty() => pending.change(&key, "alter", kind::CLUSTER, "broker defaults"),
        ResourceType::BROKER => pending.change(&key, "alter", kind::BROKER, name),
        ResourceType::BROKER_LOGGER => pending.change(&key, "set-log-levels", kind::BROKER, name),
        ResourceType::CLIENT_METRICS => pending.change(&key, "alter", kind::CLUSTER, &format!("client metrics {name}")),
        _ => None,
    }
}

impl Administrative for IncrementalAlterConfigsRequest {
    const MAY_ENABLE: bool = true;

    fn describe(&self, context: &Context, pending: &mut PendingChanges) {
        let image = context.node.cluster.image();
        let mut levels = None;

        for asked in self.resources.iter().filter(|_| !self.validate_only) {
            let Some(change) = change_of(pending, asked.resource_type, &asked.resource_name) else { continue };
            let resource =
                ConfigResource { kind: ResourceType(asked.resource_type), name: asked.resource_name.clone() };

            for config in &asked.configs {
                let Some(operation) = ConfigOperation::from_code(config.config_operation) else { continue };
                let before = image.config(&resource, &config.name).map(Str::as_str);
                let after = operation.applied(before.unwrap_or_default(), config.value.as_deref().unwrap_or_default());

                if resource.kind == ResourceType::BROKER_LOGGER {
                    let levels = levels.get_or_insert_with(|| context.node.loggers.levels());
                    change.set(&config.name, levels.get(config.name.as_str()).map(|it| it.name().to_owned()), after);
                } else {
                    set_config(change, &config.name, before, after.as_deref());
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

/// This request removes the keys that it does not name.
impl Administrative for AlterConfigsRequest {
    const MAY_ENABLE: bool = true;

    fn describe(&self, context: &Context, pending: &mut PendingChanges) {
        let image = context.node.cluster.image();
        for asked in self.resources.iter().filter(|_| !self.validate_only) {
            let Some(change) = change_of(pending, asked.resource_type, &asked.resource_name) else { continue };
            let resource =
                ConfigResource { kind: ResourceType(asked.resource_type), name: asked.resource_name.clone() };

            let mut wanted: BTreeMap<&str, Option<&str>> = BTreeMap::new();
            for key in image.configs_of(&resource).into_iter().flat_map(|configs| configs.keys()) {
                wanted.insert(key, None);
            }
            for config in &asked.configs {
                wanted.insert(&config.name, config.value.as_deref());
            }
            for (key, after) in wanted {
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
