//! The configurations of topics, of brokers and of the whole cluster in API v3. The route's name says which.
//!
//! `changing_admin` is a client that names the caller in the cluster's history of changes, and `only` takes the result
//! of a call about one item. `Loose` wraps a scalar that JSON may have as another type, such as a number for a string.

use activity::history;
use axum::http::StatusCode;
use axum::response::Response;
use http_server::Operation;
use serde::Deserialize;
use serde_json::{Value, json};
use types::SharedSort;
use vltava_client::{
    ConfigChange, ConfigEntry, ConfigResource, ConfigResourceKind, ConfigSource, DescribeConfigs, Execution,
};

use super::{Address, Cluster};
use crate::call::no_content;
use crate::error::{Code, Error, Result};
use crate::json::{Loose, merged};
use crate::metadata::{acl_resource, describe_configs, describe_topics, only};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Update {
    value: Option<Loose<String>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Batch<T> {
    data: Vec<T>,
    validate_only: Option<bool>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Change {
    name: String,
    value: Option<Loose<String>>,
    operation: Option<ChangeKind>,
}

#[derive(Deserialize)]
#[serde(rename_all = "UPPERCASE")]
enum ChangeKind {
    Set,
    Delete,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct TopicChanges {
    topic_name: String,
    configs: Vec<Change>,
}

impl<T> Batch<T> {
    fn execution(&self) -> Execution {
        if self.validate_only == Some(true) { Execution::ValidateOnly } else { Execution::Apply }
    }
}

impl Change {
    /// Converts the change for the admin client. Without an operation it sets the key, which needs a value.
    fn checked(self) -> Result<ConfigChange> {
        match (self.operation, self.value) {
            (Some(ChangeKind::Delete), _) => Ok(ConfigChange::delete(self.name)),
            (_, Some(value)) => Ok(ConfigChange::set(self.name, value.0)),
            (_, None) => Err(Code::Rejected.with(format_args!("setting {} needs a value", self.name))),
        }
    }
}

/// Kafka addresses the defaults of all brokers as a broker with an empty name.
fn is_cluster_wide(resource: &ConfigResource) -> bool {
    resource.kind == ConfigResourceKind::Broker && resource.name.is_empty()
}

/// The kind of a resource's entries, the path of their list, and the members that name the resource.
fn describe(resource: &ConfigResource) -> (&'static str, Address, Value) {
    match (resource.kind, resource.name.parse()) {
        (ConfigResourceKind::Topic, _) => {
            ("KafkaTopicConfig", Address::topic(&resource.name), json!({"topic_name": resource.name}))
        }
        (_, Ok(id)) => ("KafkaBrokerConfig", Address::broker(id), json!({"broker_id": id})),
        // The name is empty, so these are the defaults of all brokers.
        (_, Err(_)) => ("KafkaClusterConfig", Address::default(), json!({"config_type": "BROKER"})),
    }
}

/// The path segment of a resource's configuration.
fn collection(resource: &ConfigResource) -> &'static str {
    if is_cluster_wide(resource) { "broker-configs" } else { "configs" }
}

fn not_found(name: &str) -> Error {
    Code::NotFound.with(format_args!("the configuration has no key {name:.200}"))
}

impl Cluster {
    /// The resource that the route is about. The third part of a route's name, as in `api.v3.topic-configs.get`, gives
    /// its kind. The second parameter of the path names it.
    fn config_resource(&self) -> Result<ConfigResource> {
        Ok(match self.call.endpoint.split('.').nth(2) {
            Some("topic-configs") => ConfigResource::topic(self.call.parameter(1)),
            Some("broker-configs") => ConfigResource::broker(self.broker(1)?.id),
            _ => ConfigResource::brokers(),
        })
    }

    /// The last parameter of the path.
    fn config_key(&self) -> String {
        self.call.parameters.last().cloned().unwrap_or_default()
    }

    fn config_json(&self, resource: &ConfigResource, entry: &ConfigEntry) -> Value {
        let (kind, parent, resource_members) = describe(resource);
        let plural = collection(resource);
        let synonyms = entry
            .synonyms
            .iter()
            .map(|synonym| json!({"name": synonym.name, "value": synonym.value, "source": synonym.source.name()}));
        let members = json!({
            "name": entry.name,
            "value": entry.value,
            "is_default": entry.source == ConfigSource::Default,
            "is_read_only": entry.is_read_only,
            "is_sensitive": entry.is_sensitive,
            "source": entry.source.name(),
            "synonyms": Value::from_iter(synonyms),
        });
        // The entry's address is below its resource. The path has the plural, and the entry's resource name the
        // singular.
        self.resource(
            kind,
            &parent.child(plural, plural.trim_end_matches('s'), &entry.name),
            merged(members, resource_members),
        )
    }

    fn configs_json(&self, resource: &ConfigResource, mut entries: Vec<ConfigEntry>) -> Vec<Value> {
        entries.shared_sort_by(|a, b| a.name.cmp(&b.name));
        entries.iter().map(|entry| self.config_json(resource, entry)).collect()
    }

    /// Lists the entries of many resources in one response. `kind` is the API's type name of an entry, and `path` is
    /// the list's URL below the cluster's. Leaves out a topic that the caller may not describe, or that was just
    /// deleted.
    async fn list_all(&self, kind: &str, path: &str, mut resources: Vec<ConfigResource>) -> Result<Response> {
        resources.retain(|resource| self.call.who.may(Operation::DescribeConfigs, acl_resource(resource)));
        // The charge counts the response against the proxy's memory budget. `grow` fails if that is full, and `hold`
        // keeps the charge until the response is written.
        let mut charge = self.call.shared.budget.reader_charge();
        // This is the response with an empty list. The entries are inserted into it at the end.
        let mut text = super::list(kind, &format!("{}{path}", self.url), []).to_string().into_bytes();
        let mut data = Vec::new();
        // A cluster can have millions of entries, so each becomes text at once.
        // Describing 100 resources at a time bounds the entries that are in memory as values.
        for part in resources.chunks(100) {
            let options = DescribeConfigs { synonyms: true, documentation: false };
            for (resource, entries) in self.admin.describe_configs(part.to_vec(), options).await {
                let entries = match entries.map_err(Error::from) {
                    // A topic may also be denied by the broker, although the check above has passed.
                    Err(error) if error.is(Code::NoTopic) || (error.is(Code::Forbidden) && kind.contains("Topic")) => {
                        continue;
                    }
                    entries => entries?,
                };
                for entry in self.configs_json(&resource, entries) {
                    let entry = format!("{entry},");
                    charge.grow(entry.len())?;
                    data.extend(entry.into_bytes());
                }
            }
        }

        // The last comma goes, and the entries follow the 8 bytes of `"data":[`.
        data.pop();
        let start = memchr::memmem::find(&text, b"\"data\":[").map_or(0, |position| position + 8);
        text.splice(start..start, data);
        Ok(crate::call::response(StatusCode::OK, crate::call::JSON, charge.hold(text)))
    }

    /// Checks the caller's permission, and rejects a key that the resource does not have. The cluster's configuration
    /// lists only the keys that are set, so its keys cannot be checked.
    async fn check_changes(&self, resource: &ConfigResource, changes: Vec<Change>) -> Result<Vec<ConfigChange>> {
        // The history records this if the permission is denied.
        let attempt = match resource.kind {
            ConfigResourceKind::Topic => {
                history::Change::new(history::action::ALTER, history::kind::TOPIC, &resource.name)
            }
            _ if resource.name.is_empty() => {
                history::Change::new(history::action::ALTER, history::kind::CLUSTER, "broker defaults")
            }
            _ => history::Change::new(history::action::ALTER, history::kind::BROKER, &resource.name),
        };
        self.require_change(Operation::AlterConfigs, acl_resource(resource), attempt)?;
        if !is_cluster_wide(resource) {
            let entries = describe_configs(&self.call, &self.admin, resource).await?;
            if let Some(unknown) = changes.iter().find(|change| entries.iter().all(|entry| entry.name != change.name)) {
                return Err(not_found(&unknown.name));
            }
        }
        changes.into_iter().map(Change::checked).collect()
    }

    async fn alter(&self, changes: Vec<Change>, execution: Execution) -> Result<Response> {
        let resource = self.config_resource()?;
        let changes = self.check_changes(&resource, changes).await?;
        only(self.changing_admin().alter_configs([(resource, changes)], execution).await)?;
        no_content()
    }
}

pub(crate) async fn list(cluster: Cluster) -> Result<Response> {
    let resource = cluster.config_resource()?;
    let entries = describe_configs(&cluster.call, &cluster.admin, &resource).await?;
    let (kind, parent, _) = describe(&resource);
    cluster.list(kind, &parent.below(collection(&resource)), cluster.configs_json(&resource, entries))
}

pub(crate) async fn list_of_all_topics(cluster: Cluster) -> Result<Response> {
    let topics = describe_topics(&cluster.call, &cluster.admin).await?;
    let resources = topics.into_iter().map(|topic| ConfigResource::topic(topic.name)).collect();
    cluster.list_all("KafkaTopicConfig", "/topics/-/configs", resources).await
}

pub(crate) async fn list_of_all_brokers(cluster: Cluster) -> Result<Response> {
    cluster.call.who.require(Operation::DescribeConfigs, http_server::Resource::CLUSTER)?;
    let resources = cluster.description.nodes.iter().map(|node| ConfigResource::broker(node.node.id)).collect();
    cluster.list_all("KafkaBrokerConfig", "/brokers/-/configs", resources).await
}

pub(crate) async fn get(cluster: Cluster) -> Result<Response> {
    let resource = cluster.config_resource()?;
    let key = cluster.config_key();
    let entries = describe_configs(&cluster.call, &cluster.admin, &resource).await?;
    let entry = entries.iter().find(|entry| entry.name == key).ok_or_else(|| not_found(&key))?;
    cluster.call.ok(&cluster.config_json(&resource, entry))
}

pub(crate) async fn set(cluster: Cluster) -> Result<Response> {
    let change = Change { name: cluster.config_key(), value: cluster.call.json::<Update>()?.value, operation: None };
    cluster.alter(vec![change], Execution::Apply).await
}

pub(crate) async fn reset(cluster: Cluster) -> Result<Response> {
    let change = Change { name: cluster.config_key(), value: None, operation: Some(ChangeKind::Delete) };
    cluster.alter(vec![change], Execution::Apply).await
}

pub(crate) async fn alter(cluster: Cluster) -> Result<Response> {
    let batch: Batch<Change> = cluster.call.json()?;
    let execution = batch.execution();
    cluster.alter(batch.data, execution).await
}

/// Changes the keys of several topics. It checks all of them first, and returns 207 with the topics that the brokers
/// then reject.
pub(crate) async fn alter_topics(cluster: Cluster) -> Result<Response> {
    let batch: Batch<TopicChanges> = cluster.call.json()?;
    let execution = batch.execution();
    let mut changes = std::collections::BTreeMap::<_, Vec<_>>::new();
    for topic in batch.data {
        let resource = ConfigResource::topic(topic.topic_name);
        let checked = cluster.check_changes(&resource, topic.configs).await?;
        changes.entry(resource).or_default().extend(checked);
    }
    let failures = cluster.changing_admin().alter_configs(changes, execution).await.into_iter().filter_map(
        |(resource, result)| {
            let error = Error::from(result.err()?);
            Some(json!({"topic_name": resource.name, "error_code": error.code, "message": &*error.message}))
        },
    );
    match Vec::from_iter(failures) {
        failures if failures.is_empty() => no_content(),
        failures => Ok(cluster.call.respond(StatusCode::MULTI_STATUS, &json!({"failures": failures}))),
    }
}
