//! What the controller must know about config keys. The caller supplies the implementation.

use types::Str;

use crate::Refusal;
use crate::image::{ClusterImage, ConfigResource, ConfigResourceType, Configs};

/// What the controller must know about configuration keys.
pub trait ConfigRules: Send + Sync {
    /// Checks a resource's configs together. `configs` has all values that would be set for it.
    fn check(&self, resource: &ConfigResource, configs: &Configs) -> Result<(), Refusal>;

    /// The same for a resource that has the `present` values. An invalid value that stays unchanged is no error,
    /// because an earlier version of Apache Kafka stored it under other rules.
    fn check_change(&self, resource: &ConfigResource, _present: &Configs, configs: &Configs) -> Result<(), Refusal> {
        self.check(resource, configs)
    }

    /// Checks one value that is about to be stored. Unlike `check`, this never sees values that are stored already.
    fn check_new(&self, _kind: ConfigResourceType, _name: &str, _value: &str) -> Result<(), Refusal> {
        Ok(())
    }

    /// Checks the step from the `present` values to `configs`, and returns further values that must be stored with
    /// them.
    fn check_transition(
        &self,
        _resource: &ConfigResource,
        _present: &Configs,
        _configs: &Configs,
    ) -> Result<Vec<(Str, Str)>, Refusal> {
        Ok(Vec::new())
    }

    /// Does the cluster write a backup to its object store?
    fn has_backup(&self) -> bool {
        false
    }

    /// Whether the value of this key is a list, which supports append and subtract.
    fn is_list(&self, kind: ConfigResourceType, name: &str) -> bool;

    /// The value of this key where nothing is set, if it has one.
    fn default_value(&self, kind: ConfigResourceType, name: &str) -> Option<Str>;

    /// All effective configs of a topic with these overrides, sorted by name, for the CreateTopics response. They
    /// include the cluster-wide broker configs.
    fn effective_topic_configs(&self, configs: &Configs, image: &ClusterImage) -> Vec<EffectiveConfig>;
}

/// The effective value of a config.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EffectiveConfig {
    /// Its key.
    pub name: Str,
    /// Its value; none where it is sensitive or unset.
    pub value: Option<Str>,
    /// Whether it is read-only.
    pub read_only: bool,
    /// Kafka's code for the value's source: 1 topic, 2 broker, 3 cluster default, 4 static, 5 default.
    pub source: i8,
    /// Whether its value must be hidden.
    pub is_sensitive: bool,
}

/// Allows every key and knows none.
#[derive(Clone, Copy, Debug, Default)]
pub struct AnyConfig;

impl ConfigRules for AnyConfig {
    fn check(&self, _: &ConfigResource, _: &Configs) -> Result<(), Refusal> {
        Ok(())
    }

    fn is_list(&self, _: ConfigResourceType, _: &str) -> bool {
        false
    }

    fn default_value(&self, _: ConfigResourceType, _: &str) -> Option<Str> {
        None
    }

    fn effective_topic_configs(&self, configs: &Configs, _: &ClusterImage) -> Vec<EffectiveConfig> {
        // These rules know no defaults, so only the topic's overrides are reported. Source 1 is Kafka's code for those.
        let set = configs.iter().map(|(name, value)| EffectiveConfig {
            name: name.clone(),
            value: Some(value.clone()),
            read_only: false,
            source: 1,
            is_sensitive: false,
        });
        set.collect()
    }
}
