//! What the controller must know about configuration keys, supplied by whoever knows them.

use types::Str;

use crate::Refusal;
use crate::image::{ClusterImage, ConfigResource, Configs, ResourceType};

/// What the controller must know about configuration keys.
pub trait ConfigRules: Send + Sync {
    /// May the resource be configured like this, all in all? `configs` is everything that would be set for it.
    fn check(&self, resource: &ConfigResource, configs: &Configs) -> Result<(), Refusal>;

    /// The same for a resource that has the `present` values. What was wrong with those and stays as it is, is no
    /// error: an earlier version of Apache Kafka stored it under other rules.
    fn check_change(&self, resource: &ConfigResource, _present: &Configs, configs: &Configs) -> Result<(), Refusal> {
        self.check(resource, configs)
    }

    /// Checks one value that is about to be stored. Unlike `check`, this never sees values that are stored already.
    fn check_new(&self, _kind: ResourceType, _name: &str, _value: &str) -> Result<(), Refusal> {
        Ok(())
    }

    /// Checks the step from the `present` values to `configs`, and returns further values that must be stored with them.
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

    /// Is the value of this key a list, to which can be appended?
    fn is_list(&self, kind: ResourceType, name: &str) -> bool;

    /// The value of this key where nothing is set, if it has one.
    fn default_value(&self, kind: ResourceType, name: &str) -> Option<Str>;

    /// Every configuration of a topic for which these are set, in the order of the names, for the answer to its creator. What is set for
    /// all brokers counts, too.
    fn effective_topic_configs(&self, configs: &Configs, image: &ClusterImage) -> Vec<EffectiveConfig>;
}

/// A configuration as it is in force.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EffectiveConfig {
    /// Its key.
    pub name: Str,
    /// Its value; none where it is sensitive or unset.
    pub value: Option<Str>,
    /// Can it not be changed?
    pub read_only: bool,
    /// Kafka's number of where the value comes from: 1 set for the topic, 2 for the broker, 3 for all brokers, 4 static, 5 default.
    pub source: i8,
    /// Must its value not be shown?
    pub is_sensitive: bool,
}

/// Allows every key and knows none.
#[derive(Clone, Copy, Debug, Default)]
pub struct AnyConfig;

impl ConfigRules for AnyConfig {
    fn check(&self, _: &ConfigResource, _: &Configs) -> Result<(), Refusal> {
        Ok(())
    }

    fn is_list(&self, _: ResourceType, _: &str) -> bool {
        false
    }

    fn default_value(&self, _: ResourceType, _: &str) -> Option<Str> {
        None
    }

    fn effective_topic_configs(&self, configs: &Configs, _: &ClusterImage) -> Vec<EffectiveConfig> {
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
