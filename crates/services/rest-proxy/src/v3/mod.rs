//! The resources of API v3. Each has a `kind`, its own URL, a resource name, and the URLs of related resources.

pub(crate) mod acls;
mod changes;
pub(crate) mod configs;
pub(crate) mod groups;
pub(crate) mod partitions;
pub(crate) mod topics;

use axum::response::Response;
use http_server::encode_segment;
use serde_json::{Value, json};
use vltava_client::{Admin, ClusterDescription, Node};

use crate::call::Call;
use crate::error::{Code, Result};
use crate::json::merged;

/// A request about the cluster whose id is the first parameter of its path.
pub(crate) struct Cluster {
    call: Call,
    admin: Admin,
    description: ClusterDescription,
    url: String,
}

/// Where a resource is: its path below the cluster's URL, and the end of its resource name.
#[derive(Clone, Default)]
struct Address {
    path: String,
    name: String,
}

impl Address {
    /// The element `id` of the collection `plural`, whose elements are called `singular` in resource names.
    fn child(&self, plural: &str, singular: &str, id: impl ToString) -> Address {
        let id = id.to_string();
        Address {
            path: format!("{}/{plural}/{}", self.path, encode_segment(&id)),
            name: format!("{}/{singular}={id}", self.name),
        }
    }

    fn broker(id: i32) -> Address {
        Address::default().child("brokers", "broker", id)
    }

    fn topic(name: &str) -> Address {
        Address::default().child("topics", "topic", name)
    }

    fn partition(&self, id: i32) -> Address {
        self.child("partitions", "partition", id)
    }

    /// The path of something under this resource.
    fn below(&self, rest: &str) -> String {
        format!("{}/{rest}", self.path)
    }
}

impl Cluster {
    /// Describes the cluster for a request. It fails with 404 if the path has the id of another cluster.
    pub(crate) async fn of(call: Call) -> Result<Cluster> {
        let admin = call.clients()?.admin.clone();
        let with_fenced = false;
        let description = admin.describe_cluster(with_fenced).await?;
        if call.parameters.first().is_some_and(|id| *id != description.cluster_id) {
            return Err(Code::NotFound.with("the proxy serves another cluster; GET /v3/clusters returns its id"));
        }
        let url = format!("{}/v3/clusters/{}", call.base_url(), encode_segment(&description.cluster_id));
        Ok(Cluster { call, admin, description, url })
    }

    /// Adds to `members` what every resource has. Its resource name is in Confluent's format, which starts with
    /// `crn://`.
    fn resource(&self, kind: &str, address: &Address, members: Value) -> Value {
        let id = &self.description.cluster_id;
        let name = format!("crn:///kafka={id}{}", address.name);
        let metadata = json!({"self": format!("{}{}", self.url, address.path), "resource_name": name});
        merged(json!({"kind": kind, "metadata": metadata, "cluster_id": id}), members)
    }

    /// A link to a path below the cluster's URL.
    fn related(&self, path: &str) -> Value {
        json!({"related": format!("{}{path}", self.url)})
    }

    /// Responds with a list of resources, whose own URL ends with `path`.
    fn list(&self, kind: &str, path: &str, data: impl IntoIterator<Item = Value>) -> Result<Response> {
        self.call.ok(&list(kind, &format!("{}{path}", self.url), data))
    }

    /// The broker whose id is the path's parameter at `index`. Parameter 0 is the cluster id.
    fn broker(&self, index: usize) -> Result<&Node> {
        let id = self.call.id(index)?;
        let found = self.description.nodes.iter().map(|node| &node.node).find(|node| node.id == id);
        found.ok_or_else(|| Code::NotFound.with(format_args!("the cluster has no broker {id}")))
    }

    /// The cluster's own resource, which has only links. `controller` is null if the cluster has reported none. In a
    /// path, `-` stands for all topics or partitions.
    fn json(&self) -> Value {
        let controller = self.description.controller.map(|id| self.related(&Address::broker(id).path));
        let members = json!({
            "controller": controller,
            "acls": self.related("/acls"),
            "brokers": self.related("/brokers"),
            "broker_configs": self.related("/broker-configs"),
            "consumer_groups": self.related("/consumer-groups"),
            "topics": self.related("/topics"),
            "partition_reassignments": self.related("/topics/-/partitions/-/reassignment"),
        });
        self.resource("KafkaCluster", &Address::default(), members)
    }

    fn broker_json(&self, node: &Node) -> Value {
        let address = Address::broker(node.id);
        let members = json!({
            "broker_id": node.id,
            "host": node.host,
            "port": node.port,
            "rack": node.rack,
            "configs": self.related(&address.below("configs")),
            "partition_replicas": self.related(&address.below("partition-replicas")),
        });
        self.resource("KafkaBroker", &address, members)
    }
}

/// A list of resources. It has no pages, so `next` is always null.
fn list(kind: &str, url: &str, data: impl IntoIterator<Item = Value>) -> Value {
    let mut list = json!({"kind": format!("{kind}List"), "metadata": {"self": url, "next": null}});
    list["data"] = Value::from_iter(data);
    list
}

pub(crate) async fn clusters(cluster: Cluster) -> Result<Response> {
    cluster.call.ok(&list("KafkaCluster", &format!("{}/v3/clusters", cluster.call.base_url()), [cluster.json()]))
}

pub(crate) async fn cluster(cluster: Cluster) -> Result<Response> {
    cluster.call.ok(&cluster.json())
}

pub(crate) async fn brokers(cluster: Cluster) -> Result<Response> {
    cluster.list(
        "KafkaBroker",
        "/brokers",
        cluster.description.nodes.iter().map(|node| cluster.broker_json(&node.node)),
    )
}

pub(crate) async fn broker(cluster: Cluster) -> Result<Response> {
    cluster.call.ok(&cluster.broker_json(cluster.broker(1)?))
}
