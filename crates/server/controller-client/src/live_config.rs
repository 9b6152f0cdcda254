//! The effective configuration: the file's settings, overridden by the dynamic configs in the metadata log.

use std::collections::BTreeMap;
use std::sync::Arc;

use config::{BrokerLayers, GroupOptions, Settings};
use metadata::{ClusterImage, ConfigResource};
use types::NodeId;

/// The dynamic configs of this node and of all nodes.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct LiveConfig {
    dynamic_broker: BTreeMap<String, String>,
    dynamic_default: BTreeMap<String, String>,
}

impl LiveConfig {
    pub fn of(image: &ClusterImage, node: NodeId) -> LiveConfig {
        LiveConfig {
            dynamic_broker: set_for(image, &ConfigResource::broker(node)),
            dynamic_default: set_for(image, &ConfigResource::cluster()),
        }
    }

    /// The layers in which keys are looked up.
    pub fn layers<'a>(&'a self, settings: &'a Settings) -> BrokerLayers<'a> {
        BrokerLayers { dynamic_broker: &self.dynamic_broker, dynamic_default: &self.dynamic_default, settings }
    }

    /// The settings of a group with these overrides, if it has any.
    /// The broker's effective configuration supplies the keys that `set` lacks.
    pub fn group_options(&self, settings: &Settings, set: Option<&BTreeMap<String, String>>) -> GroupOptions {
        let layers = self.layers(settings);
        let nothing = BTreeMap::new();
        GroupOptions::resolve(set.unwrap_or(&nothing), |name| layers.value(name))
    }

    /// The dynamic configs of all nodes.
    pub fn for_all(&self) -> &BTreeMap<String, String> {
        &self.dynamic_default
    }

    /// The file's `settings` with all valid dynamic configs applied. This node's configs override those of all nodes.
    pub fn settings(&self, settings: &Arc<Settings>) -> Arc<Settings> {
        let mut remaining = self.clone();
        // Apache Kafka may have accepted a reference to a config provider, such as `${file:PATH:KEY}`. It is not
        // resolved in a dynamic config here, so its literal text would become the password.
        for layer in [&mut remaining.dynamic_default, &mut remaining.dynamic_broker] {
            let unresolved =
                layer.extract_if(.., |key, value| key.ends_with("sasl.jaas.config") && config::has_variable(value));
            for (key, _) in unresolved {
                tracing::warn!(key, "ignoring a dynamic sasl.jaas.config that contains a config provider variable")
            }
        }

        // Each round drops the keys that have an error, until the rest is valid. An error names only the key, so the
        // key is dropped from both layers.
        loop {
            let errors = match settings.overlaid(&remaining.dynamic_default, &remaining.dynamic_broker) {
                Ok(overlaid) => return Arc::new(overlaid),
                Err(errors) => errors,
            };

            let mut has_dropped_key = false;
            for error in errors {
                tracing::warn!(%error, "ignoring a dynamic config");
                has_dropped_key |= remaining.dynamic_default.remove(error.key()).is_some();
                has_dropped_key |= remaining.dynamic_broker.remove(error.key()).is_some();
            }
            if !has_dropped_key {
                // The errors name only keys of the file, which conflict with the dynamic configs. Another round would
                // fail in the same way, so no dynamic config applies.
                return settings.clone();
            }
        }
    }
}

/// The value of a key without dynamic configs.
pub fn in_file(settings: &Settings, name: &str) -> Option<String> {
    LiveConfig::default().layers(settings).value(name)
}

/// The dynamic configs of a resource, by name.
pub fn set_for(image: &ClusterImage, resource: &ConfigResource) -> BTreeMap<String, String> {
    let overrides = image.configs_of(resource);
    overrides
        .map(|configs| {
            configs.iter().map(|(name, value)| (String::from(name.clone()), String::from(value.clone()))).collect()
        })
        .unwrap_or_default()
}

/// Whether this boolean key of a node is true now. It copies nothing, so the request path can call it.
pub fn is_on(image: &ClusterImage, settings: &Settings, key: &str) -> bool {
    let layers = [ConfigResource::broker(settings.node_id()), ConfigResource::cluster()];
    let dynamic = layers.iter().find_map(|resource| image.config(resource, key));
    dynamic.map_or_else(|| settings.get_bool(key), |value| value.trim().eq_ignore_ascii_case("true"))
}

/// The value of a key for the whole cluster, or else in this node's file.
pub fn cluster_value(image: &ClusterImage, settings: &Settings, key: &str) -> Option<String> {
    image.config(&ConfigResource::cluster(), key).map(|value| value.to_string()).or_else(|| in_file(settings, key))
}

/// The same for a positive number. Apache Kafka's controller stores any text under a key that it does not know, so
/// an invalid value falls back to the file, and then to 1.
pub fn cluster_long(image: &ClusterImage, settings: &Settings, key: &str) -> i64 {
    let valid =
        cluster_value(image, settings, key).filter(|value| config::validate(config::Scope::Broker, key, value).is_ok());
    valid.or_else(|| in_file(settings, key)).and_then(|value| value.trim().parse().ok()).unwrap_or(1)
}

/// Does the topic set this key to true?
pub fn is_enabled(image: &ClusterImage, topic: &types::Str, key: &str) -> bool {
    image
        .config(&ConfigResource::topic(topic.clone()), key)
        .is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_dynamic_config_does_not_affect_the_others() {
        let set = |pairs: &[(&str, &str)]| {
            pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
        };
        let live = LiveConfig {
            dynamic_broker: set(&[("max.connections", "7")]),
            dynamic_default: set(&[("max.connections.per.ip", "0"), ("log.retention.ms", "0")]),
        };
        let file = Arc::new(Settings::zero_configuration());
        let settings = live.settings(&file);
        assert_eq!(settings.get_int("max.connections"), 7);
        assert_eq!(settings.get_int("max.connections.per.ip"), file.get_int("max.connections.per.ip"));
        assert_eq!(settings.retention_ms(), file.retention_ms());
    }
}
