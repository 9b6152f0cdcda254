//! Topics in API v3.
//!
//! `require_change` checks a permission and reports a denial to the cluster's history of changes. `changing_admin` is a
//! client that names the caller in that history, and `only` takes the result of a call about one item.
//!
//! `Loose` wraps a scalar that a client may also write as another kind, such as `"3"` for 3.

use std::collections::BTreeMap;

use activity::history::{Change, action, kind};
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::Response;
use http_server::{Operation, Resource};
use serde::Deserialize;
use serde_json::{Value, json};
use vltava_client::{AclResourceType, Execution, NewPartitions, NewTopic, TopicDescription};

use super::{Address, Cluster};
use crate::call::{check_topic, no_content};
use crate::error::{Code, Result};
use crate::json::Loose;
use crate::metadata::{describe_topic, describe_topics, only};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Creation {
    topic_name: Option<String>,
    partitions_count: Option<Loose<i32>>,
    replication_factor: Option<Loose<i16>>,
    replicas_assignments: Option<BTreeMap<i32, Vec<i32>>>,
    configs: Option<Vec<Setting>>,
    validate_only: Option<bool>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Setting {
    name: String,
    value: Option<Loose<String>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Growth {
    partitions_count: Loose<i32>,
}

impl Cluster {
    /// A topic as a resource. `authorized_operations` is empty unless the query requests it.
    fn topic_json(&self, name: &str, is_internal: bool, replication_factor: usize, partitions: usize) -> Value {
        let query = &self.call.query;
        // The route for one topic and the route for the list spell this parameter differently.
        let lists_operations = query.flag("include_authorized_operations") || query.flag("includeAuthorizedOperations");
        let is_allowed =
            |operation: &&Operation| lists_operations && self.call.who.caller.may(**operation, Resource::topic(name));
        let operations = AclResourceType::Topic.operations().iter().filter(is_allowed);
        let address = Address::topic(name);
        let members = json!({
            "topic_name": name,
            "is_internal": is_internal,
            "replication_factor": replication_factor,
            "partitions_count": partitions,
            "partitions": self.related(&address.below("partitions")),
            "configs": self.related(&address.below("configs")),
            "partition_reassignments": self.related(&address.below("partitions/-/reassignment")),
            "authorized_operations": Vec::from_iter(operations.map(|operation| operation.name())),
        });
        self.resource("KafkaTopic", &address, members)
    }

    /// The replication factor is that of the first partition.
    fn described_json(&self, topic: &TopicDescription, partitions: usize) -> Value {
        let replication_factor = topic.partitions.first().map_or(0, |partition| partition.replicas.len());
        self.topic_json(&topic.name, topic.is_internal, replication_factor, partitions)
    }

    /// The topic whose name is the second parameter of the path.
    pub(super) async fn topic(&self) -> Result<TopicDescription> {
        describe_topic(&self.call, &self.admin, self.call.parameter(1)).await
    }
}

pub(crate) async fn list(cluster: Cluster) -> Result<Response> {
    let topics = describe_topics(&cluster.call, &cluster.admin).await?;
    cluster.list(
        "KafkaTopic",
        "/topics",
        topics.iter().map(|topic| cluster.described_json(topic, topic.partitions.len())),
    )
}

pub(crate) async fn get(cluster: Cluster) -> Result<Response> {
    let topic = cluster.topic().await?;
    cluster.call.ok(&cluster.described_json(&topic, topic.partitions.len()))
}

/// Creates a topic and returns 201, or only validates the request and returns 200.
pub(crate) async fn create(cluster: Cluster) -> Result<Response> {
    let creation: Creation = cluster.call.json()?;
    // A missing name has the error code 400, and an invalid one 42206.
    let name = creation.topic_name.ok_or_else(|| Code::BadRequest.with("the request needs topic_name"))?;
    check_topic(&name).map_err(|error| Code::InvalidPayload.with(error.message))?;
    // `may_create` accepts Create on the cluster or on the topic. Without either, `require_change` reports the denial
    // and fails.
    if !cluster.call.who.may_create(&name) {
        cluster.require_change(
            Operation::Create,
            Resource::topic(&name),
            Change::new(action::CREATE, kind::TOPIC, &name),
        )?;
    }

    let mut topic = NewTopic::assigned(&name, creation.replicas_assignments.unwrap_or_default());
    // Explicit assignments already determine both numbers.
    if topic.assignments.is_empty() {
        topic.partitions = creation.partitions_count.map(|count| count.0);
        topic.replication_factor = creation.replication_factor.map(|factor| factor.0);
    }
    // A config with a null value is left out, and so keeps its default.
    topic
        .configs
        .extend(creation.configs.into_iter().flatten().filter_map(|config| Some((config.name, config.value?.0))));

    let (execution, status) = match creation.validate_only {
        Some(true) => (Execution::ValidateOnly, StatusCode::OK),
        _ => (Execution::Apply, StatusCode::CREATED),
    };

    let created = only(cluster.changing_admin().create_topics([topic], execution).await)?;
    // A number that the broker does not report is shown as 0.
    let replication_factor = created.replication_factor.unwrap_or(0).max(0) as usize;
    let is_internal = false;
    let topic =
        cluster.topic_json(&name, is_internal, replication_factor, created.partitions.unwrap_or(0).max(0) as usize);
    let mut response = cluster.call.respond(status, &topic);
    set_location(&mut response, &topic);
    Ok(response)
}

/// Sets the header `Location` to the resource's own URL.
pub(super) fn set_location(response: &mut Response, resource: &Value) {
    if let Some(url) = resource["metadata"]["self"].as_str().and_then(|url| HeaderValue::from_str(url).ok()) {
        response.headers_mut().insert(header::LOCATION, url);
    }
}

pub(crate) async fn add_partitions(cluster: Cluster) -> Result<Response> {
    let total = cluster.call.json::<Growth>()?.partitions_count.0;
    let topic = cluster.topic().await?;
    let attempt = Change::new("add-partitions", kind::TOPIC, &topic.name);
    cluster.require_change(Operation::Alter, Resource::topic(&topic.name), attempt)?;
    let change = BTreeMap::from([(topic.name.clone(), NewPartitions { total, assignments: None })]);
    only(cluster.changing_admin().create_partitions(change, Execution::Apply).await)?;
    // A broker may not know the new partitions yet, so the response has the requested count instead of a new
    // description.
    cluster.call.ok(&cluster.described_json(&topic, total as usize))
}

pub(crate) async fn delete(cluster: Cluster) -> Result<Response> {
    // The first parameter of the path is the cluster's id, and the second is the topic's name.
    let name = cluster.call.parameter(1);
    cluster.require_change(Operation::Delete, Resource::topic(name), Change::new(action::DELETE, kind::TOPIC, name))?;
    only(cluster.changing_admin().delete_topics([name]).await)?;
    no_content()
}
