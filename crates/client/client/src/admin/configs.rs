//! Configurations of topics, brokers, loggers, groups and client metrics: describe, alter, list.

use std::collections::BTreeMap;

use types::{ErrorCode, SharedSort, Str};
use wire::describe_configs_request::Resource;
use wire::describe_configs_response::Config as DescribedConfig;
use wire::incremental_alter_configs_request::{Config as AlteredConfig, Resource as AlteredResource};
use wire::{DescribeConfigsRequest, IncrementalAlterConfigsRequest, ListConfigResourcesRequest};

use super::collect::CollectMap;
use super::rounds::{Call, Route, is_controller_retry, key_result};
use super::unknowns::Part;
use super::{Admin, AdminError, Each, Execution, only};
use crate::join_all::Boxed;

/// The type of a [`ConfigResource`]. The discriminants are Kafka's wire codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[repr(i8)]
pub enum ConfigResourceKind {
    /// A topic.
    Topic = 2,
    /// A broker, named by its id. The empty name is the cluster-wide default.
    Broker = 4,
    /// The loggers of a broker.
    BrokerLogger = 8,
    /// A subscription to client metrics (KIP-714).
    ClientMetrics = 16,
    /// A group.
    Group = 32,
}

impl ConfigResourceKind {
    const ALL: [ConfigResourceKind; 5] = [
        ConfigResourceKind::Topic,
        ConfigResourceKind::Broker,
        ConfigResourceKind::BrokerLogger,
        ConfigResourceKind::ClientMetrics,
        ConfigResourceKind::Group,
    ];

    fn from_code(code: i8) -> Option<ConfigResourceKind> {
        ConfigResourceKind::ALL.into_iter().find(|kind| *kind as i8 == code)
    }
}

/// A resource that has a configuration, such as a topic or a broker.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ConfigResource {
    /// The resource type.
    pub kind: ConfigResourceKind,
    /// The name or id; empty for the cluster-wide broker default.
    pub name: String,
}

impl ConfigResource {
    /// Creates a resource from its type and name.
    pub fn new(kind: ConfigResourceKind, name: impl Into<String>) -> ConfigResource {
        ConfigResource { kind, name: name.into() }
    }

    /// A topic.
    pub fn topic(name: impl Into<String>) -> ConfigResource {
        ConfigResource::new(ConfigResourceKind::Topic, name)
    }

    /// A broker.
    pub fn broker(id: i32) -> ConfigResource {
        ConfigResource::new(ConfigResourceKind::Broker, id.to_string())
    }

    /// The cluster-wide default of all brokers.
    pub fn brokers() -> ConfigResource {
        ConfigResource::new(ConfigResourceKind::Broker, "")
    }

    /// A group.
    pub fn group(id: impl Into<String>) -> ConfigResource {
        ConfigResource::new(ConfigResourceKind::Group, id)
    }

    /// Returns the broker that must receive requests for this resource, or `None` if any broker can.
    fn node(&self) -> Option<i32> {
        match self.kind {
            ConfigResourceKind::Broker | ConfigResourceKind::BrokerLogger => self.name.parse().ok(),
            _ => None,
        }
    }
}

/// The source of a configuration value. The discriminants are Kafka's wire codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(i8)]
pub enum ConfigSource {
    /// The broker reported no source, or one that this client does not know.
    Unknown = 0,
    /// Set for the topic.
    DynamicTopic = 1,
    /// Set for the broker at run time.
    DynamicBroker = 2,
    /// Set for all brokers at run time.
    DynamicDefaultBroker = 3,
    /// Set in the broker's properties file.
    StaticBroker = 4,
    /// Kafka's default.
    Default = 5,
    /// Set for the logger at run time.
    DynamicBrokerLogger = 6,
    /// Set for the client metrics subscription.
    ClientMetrics = 7,
    /// Set for the group.
    Group = 8,
}

impl ConfigSource {
    fn from_code(code: i8) -> ConfigSource {
        use ConfigSource::*;
        match code {
            1 => DynamicTopic,
            2 => DynamicBroker,
            3 => DynamicDefaultBroker,
            4 => StaticBroker,
            5 => Default,
            6 => DynamicBrokerLogger,
            7 => ClientMetrics,
            8 => Group,
            _ => Unknown,
        }
    }

    /// Kafka's name, as its tools print it.
    pub fn name(self) -> &'static str {
        use ConfigSource::*;
        match self {
            Unknown => "UNKNOWN",
            DynamicTopic => "DYNAMIC_TOPIC_CONFIG",
            DynamicBroker => "DYNAMIC_BROKER_CONFIG",
            DynamicDefaultBroker => "DYNAMIC_DEFAULT_BROKER_CONFIG",
            StaticBroker => "STATIC_BROKER_CONFIG",
            Default => "DEFAULT_CONFIG",
            DynamicBrokerLogger => "DYNAMIC_BROKER_LOGGER_CONFIG",
            ClientMetrics => "DYNAMIC_CLIENT_METRICS_CONFIG",
            Group => "DYNAMIC_GROUP_CONFIG",
        }
    }
}

/// The type of a configuration value. The discriminants are Kafka's wire codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(i8)]
#[allow(missing_docs, reason = "the variants are named after Kafka's types")]
pub enum ConfigValueKind {
    Unknown = 0,
    Boolean = 1,
    String = 2,
    Int = 3,
    Short = 4,
    Long = 5,
    Double = 6,
    List = 7,
    Class = 8,
    Password = 9,
}

impl ConfigValueKind {
    fn from_code(code: i8) -> ConfigValueKind {
        use ConfigValueKind::*;
        [Boolean, String, Int, Short, Long, Double, List, Class, Password]
            .into_iter()
            .find(|kind| *kind as i8 == code)
            .unwrap_or(Unknown)
    }
}

/// A configuration key with its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigEntry {
    /// The key.
    pub name: String,
    /// The value; `None` if it is unset or sensitive.
    pub value: Option<String>,
    /// The source of the value.
    pub source: ConfigSource,
    /// Whether the value is sensitive, such as a password. Brokers do not return such values.
    pub is_sensitive: bool,
    /// Whether the key is read-only, so that it cannot be changed at run time.
    pub is_read_only: bool,
    /// The value's type.
    pub kind: ConfigValueKind,
    /// The key's documentation, if [`DescribeConfigs::documentation`] was set.
    pub documentation: Option<String>,
    /// The value from each source, highest precedence first, if [`DescribeConfigs::synonyms`] was set.
    pub synonyms: Vec<ConfigSynonym>,
}

/// The value of a key in one source. It applies unless a source of higher precedence overrides it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigSynonym {
    /// The key.
    pub name: String,
    /// The value.
    pub value: Option<String>,
    /// The source of the value.
    pub source: ConfigSource,
}

/// The options of [`Admin::describe_configs`], like Java's `DescribeConfigsOptions`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct DescribeConfigs {
    /// Whether to return [`ConfigEntry::synonyms`].
    pub synonyms: bool,
    /// Whether to return [`ConfigEntry::documentation`].
    pub documentation: bool,
}

/// The operation of a [`ConfigChange`], like Java's `AlterConfigOp.OpType`. The discriminants are Kafka's wire codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(i8)]
pub enum ConfigOperation {
    /// Sets the value.
    Set = 0,
    /// Reverts the key to its default.
    Delete = 1,
    /// Adds the value to a list.
    Append = 2,
    /// Removes the value from a list.
    Subtract = 3,
}

/// A change of one configuration key, like Java's `AlterConfigOp`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigChange {
    /// The key.
    pub name: String,
    /// The operation.
    pub operation: ConfigOperation,
    /// The value; `None` for [`ConfigOperation::Delete`].
    pub value: Option<String>,
}

impl ConfigChange {
    /// Sets a key.
    pub fn set(name: impl Into<String>, value: impl Into<String>) -> ConfigChange {
        ConfigChange { name: name.into(), operation: ConfigOperation::Set, value: Some(value.into()) }
    }

    /// Reverts a key to its default.
    pub fn delete(name: impl Into<String>) -> ConfigChange {
        ConfigChange { name: name.into(), operation: ConfigOperation::Delete, value: None }
    }

    /// Appends a value to a list-valued key.
    pub fn append(name: impl Into<String>, value: impl Into<String>) -> ConfigChange {
        ConfigChange { operation: ConfigOperation::Append, ..ConfigChange::set(name, value) }
    }

    /// Removes a value from a list-valued key.
    pub fn subtract(name: impl Into<String>, value: impl Into<String>) -> ConfigChange {
        ConfigChange { operation: ConfigOperation::Subtract, ..ConfigChange::set(name, value) }
    }
}

impl Admin {
    /// Returns the configuration entries of each resource, sorted by key.
    ///
    /// Java's equivalent is `Admin.describeConfigs`.
    pub async fn describe_configs(
        &self,
        resources: impl IntoIterator<Item = ConfigResource>,
        options: DescribeConfigs,
    ) -> Each<ConfigResource, Vec<ConfigEntry>> {
        self.describe_configs_boxed(resources.into_iter().collect(), options).await
    }

    /// The body of the public method, boxed so that it is compiled once, in this crate.
    fn describe_configs_boxed(
        &self,
        resources: Vec<ConfigResource>,
        options: DescribeConfigs,
    ) -> Boxed<'_, Each<ConfigResource, Vec<ConfigEntry>>> {
        Box::pin(async move {
            // A client can record which parts of a result could not be read. The retry loop would record only a
            // broker's id, so its recording is turned off, and the failures are recorded here with the resource's name.
            let described = self.unrecorded().describe_configs_of(resources, options).await;
            for (resource, entries) in &described {
                if let Err(error) = entries {
                    let name = format!("{:?} ", resource.kind).to_lowercase() + resource.name.as_str();
                    // The cluster-wide default has an empty name, which leaves a trailing space.
                    self.record(Part::SETTINGS, Some(&name.trim_end()), error);
                }
            }
            described
        })
    }

    /// Sends DescribeConfigs, and returns the sorted entries or the error of each resource.
    async fn describe_configs_of(
        &self,
        resources: Vec<ConfigResource>,
        options: DescribeConfigs,
    ) -> Each<ConfigResource, Vec<ConfigEntry>> {
        // This builds one broker's request. The ignored argument is the request's version.
        let build = |resources: &[ConfigResource], _| {
            // `configuration_keys: None` requests all keys.
            let resources = resources.iter().map(|resource| Resource {
                resource_type: resource.kind as i8,
                resource_name: (&resource.name).into(),
                configuration_keys: None,
                ..Resource::default()
            });
            Ok(DescribeConfigsRequest {
                resources: resources.collect(),
                include_synonyms: options.synonyms,
                include_documentation: options.documentation,
                ..DescribeConfigsRequest::default()
            })
        };

        // `rounds` sends one request to each responsible broker, and returns a result for each resource. `Route::Node`
        // gets the function that names that broker, and the last closure reads its response. `|_| false` means that no
        // error code is retried.
        let call = Call::new("describe_configs", |_| false);
        self.rounds(call, Route::Node(ConfigResource::node), resources, build, |_, response| {
            let described = response.results.into_iter().filter_map(|result| {
                let resource = resource(result.resource_type, &result.resource_name)?;
                let mut entries: Vec<ConfigEntry> = result.configs.into_iter().map(entry).collect();
                // This is `sort_by` with less generated code.
                entries.shared_sort_by(|a, b| a.name.cmp(&b.name));
                // `key_result` gives the entries if the error code is 0, and otherwise the error.
                Some((resource, key_result(result.error_code, result.error_message.as_ref(), entries)))
            });
            described.collect()
        })
        .await
    }

    /// Changes the given keys of each resource. Other keys keep their values (KIP-339).
    ///
    /// Java's equivalent is `Admin.incrementalAlterConfigs`.
    pub async fn alter_configs(
        &self,
        changes: impl IntoIterator<Item = (ConfigResource, Vec<ConfigChange>)>,
        execution: Execution,
    ) -> Each<ConfigResource, ()> {
        self.alter_configs_boxed(changes.into_iter().collect(), execution).await
    }

    fn alter_configs_boxed(
        &self,
        changes: Vec<(ConfigResource, Vec<ConfigChange>)>,
        execution: Execution,
    ) -> Boxed<'_, Each<ConfigResource, ()>> {
        Box::pin(async move {
            let changes: BTreeMap<ConfigResource, Vec<ConfigChange>> = changes.into_iter().collect_map();
            let build = |resources: &[ConfigResource], _| {
                let resources = resources.iter().map(|resource| AlteredResource {
                    resource_type: resource.kind as i8,
                    resource_name: (&resource.name).into(),
                    configs: changes[resource].iter().map(altered).collect(),
                    ..AlteredResource::default()
                });
                Ok(IncrementalAlterConfigsRequest {
                    resources: resources.collect(),
                    validate_only: execution == Execution::ValidateOnly,
                    ..IncrementalAlterConfigsRequest::default()
                })
            };

            // The call is retried after a controller change or throttling.
            let call = Call::new("alter_configs", is_controller_retry);
            self.rounds(call, Route::Node(ConfigResource::node), changes.keys().cloned(), build, |_, response| {
                let altered = response.responses.into_iter().filter_map(|response| {
                    let resource = resource(response.resource_type, &response.resource_name)?;
                    Some((resource, key_result(response.error_code, response.error_message.as_ref(), ())))
                });
                altered.collect()
            })
            .await
        })
    }

    /// Lists the configuration resources of these types (KIP-1142), or of all types if `kinds` is empty. Brokers before
    /// Apache Kafka 4.1 list only client metrics, and other types fail with UNSUPPORTED_VERSION.
    ///
    /// Java's equivalent is `Admin.listConfigResources`.
    pub async fn list_config_resources(
        &self,
        kinds: impl IntoIterator<Item = ConfigResourceKind>,
    ) -> Result<Vec<ConfigResource>, AdminError> {
        self.list_config_resources_boxed(kinds.into_iter().collect()).await
    }

    fn list_config_resources_boxed(
        &self,
        kinds: Vec<ConfigResourceKind>,
    ) -> Boxed<'_, Result<Vec<ConfigResource>, AdminError>> {
        Box::pin(async move {
            const CALL: &str = "list_config_resources";
            let kinds: Vec<i8> = kinds.into_iter().map(|kind| kind as i8).collect();
            // `build` gets the keys of one request and the request's version. This call has no keys of its own, so it
            // uses the single key `()`, whose result `only` extracts.
            let build = |_: &[()], version| {
                let only_metrics = kinds == [ConfigResourceKind::ClientMetrics as i8];
                // Version 0 has no field for the types, and always lists client metrics.
                if version == 0 && !only_metrics {
                    return Err(AdminError::refused(ErrorCode::UnsupportedVersion));
                }
                let resource_types = if version == 0 { Vec::new() } else { kinds.clone() };
                Ok(ListConfigResourcesRequest { resource_types, ..ListConfigResourcesRequest::default() })
            };

            let outcome = self.rounds(Call::new(CALL, |_| false), Route::Any, [()], build, |_, response| {
                let listed = response.config_resources.iter();
                let listed = listed.filter_map(|entry| resource(entry.resource_type, &entry.resource_name)).collect();
                // This response has no error message, hence `None`.
                vec![((), key_result(response.error_code, None, listed))]
            });
            only(CALL, outcome.await)
        })
    }
}

/// A resource from a response. `None` if this client does not know its type.
fn resource(kind: i8, name: &Str) -> Option<ConfigResource> {
    Some(ConfigResource { kind: ConfigResourceKind::from_code(kind)?, name: name.as_str().to_owned() })
}

fn altered(change: &ConfigChange) -> AlteredConfig {
    AlteredConfig {
        name: (&change.name).into(),
        config_operation: change.operation as i8,
        value: change.value.as_ref().map(Into::into),
        ..AlteredConfig::default()
    }
}

fn entry(config: DescribedConfig) -> ConfigEntry {
    let synonyms = config.synonyms.into_iter().map(|synonym| ConfigSynonym {
        name: synonym.name.into(),
        value: synonym.value.map(Into::into),
        source: ConfigSource::from_code(synonym.source),
    });
    ConfigEntry {
        name: config.name.into(),
        value: config.value.map(Into::into),
        source: ConfigSource::from_code(config.config_source),
        is_sensitive: config.is_sensitive,
        is_read_only: config.read_only,
        kind: ConfigValueKind::from_code(config.config_type),
        documentation: config.documentation.map(Into::into),
        synonyms: synonyms.collect(),
    }
}
