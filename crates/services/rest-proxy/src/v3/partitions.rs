//! Partitions, their replicas, offsets and reassignments in API v3.
//!
//! The parameters of a path are the cluster's id, the topic, the partition and a replica's broker, in that order.
//! `resource` wraps members into a resource with its URL, and `related` is a link to another resource. An `Address`
//! has a resource's `path` below the cluster's URL, and the end of its resource `name`.

use axum::response::Response;
use http_server::{Operation, Resource};
use serde_json::{Value, json};
use types::SharedSort;
use vltava_client::PartitionDescription;

use super::{Address, Cluster};
use crate::error::{Code, Result};
use crate::metadata::{self, find_partition};

impl Cluster {
    /// The partition that the second and third parameters of the path name.
    async fn partition(&self) -> Result<PartitionDescription> {
        let id = self.call.id(2)?;
        // The code is the error for a partition that does not exist.
        find_partition(self.topic().await?, id, Code::NotFound)
    }

    fn partition_json(&self, topic: &str, partition: &PartitionDescription) -> Value {
        let address = Address::topic(topic).partition(partition.partition);
        let members = json!({
            "topic_name": topic,
            "partition_id": partition.partition,
            "leader": partition.leader.map(|id| self.related(&address.below(&format!("replicas/{id}")))),
            "replicas": self.related(&address.below("replicas")),
            "reassignment": self.related(&address.below("reassignment")),
        });
        self.resource("KafkaPartition", &address, members)
    }

    fn replica_json(&self, topic: &str, partition: &PartitionDescription, broker: i32) -> Value {
        let address = Address::topic(topic).partition(partition.partition).child("replicas", "replica", broker);
        let members = json!({
            "topic_name": topic,
            "partition_id": partition.partition,
            "broker_id": broker,
            "is_leader": partition.leader == Some(broker),
            "is_in_sync": partition.isr.contains(&broker),
            "broker": self.related(&Address::broker(broker).path),
        });
        self.resource("KafkaReplica", &address, members)
    }

    /// The reassignments in progress, of the topic and the partition that the path names, if it does.
    async fn reassignments(&self) -> Result<Vec<Value>> {
        // ListPartitionReassignments needs this permission in Kafka.
        self.call.who.require(Operation::Describe, Resource::CLUSTER)?;
        // Parameter 1 is the topic, and parameter 2 is the partition, which `id` parses as a number.
        let topic = self.call.parameters.get(1);
        let id = (self.call.parameters.len() > 2).then(|| self.call.id(2)).transpose()?;
        // `None` lists the reassignments of all partitions.
        let mut all = self.admin.list_partition_reassignments(None).await?;
        all.retain(|partition, _| {
            topic.is_none_or(|topic| **topic == *partition.topic) && id.is_none_or(|id| id == partition.partition)
        });
        let found = all.iter().map(|(partition, reassignment)| {
            let parent = Address::topic(&partition.topic).partition(partition.partition);
            let address = Address { path: parent.below("reassignment"), name: format!("{}/reassignment", parent.name) };
            let members = json!({
                "topic_name": &*partition.topic,
                "partition_id": partition.partition,
                "adding_replicas": reassignment.adding,
                "removing_replicas": reassignment.removing,
                "replicas": self.related(&parent.below("replicas")),
            });
            self.resource("KafkaReassignment", &address, members)
        });
        Ok(found.collect())
    }
}

pub(crate) async fn list(cluster: Cluster) -> Result<Response> {
    let topic = cluster.topic().await?;
    let partitions = topic.partitions.iter().map(|partition| cluster.partition_json(&topic.name, partition));
    cluster.list("KafkaPartition", &Address::topic(&topic.name).below("partitions"), partitions)
}

pub(crate) async fn get(cluster: Cluster) -> Result<Response> {
    let partition = cluster.partition().await?;
    cluster.call.ok(&cluster.partition_json(cluster.call.parameter(1), &partition))
}

pub(crate) async fn offsets(cluster: Cluster) -> Result<Response> {
    let topic = cluster.call.parameter(1);
    let id = cluster.call.id(2)?;
    let [earliest, latest] = metadata::offsets(&cluster.call, &cluster.admin, topic, id).await?;
    let parent = Address::topic(topic).partition(id);
    let address =
        Address { path: parent.below("offset"), name: format!("{}/offset_type=earliest_and_latest", parent.name) };
    let members =
        json!({"topic_name": topic, "partition_id": id, "earliest_offset": earliest, "latest_offset": latest});
    cluster.call.ok(&cluster.resource("KafkaPartitionWithOffsets", &address, members))
}

pub(crate) async fn replicas(cluster: Cluster) -> Result<Response> {
    let topic = cluster.call.parameter(1);
    let partition = cluster.partition().await?;
    let replicas = partition.replicas.iter().map(|broker| cluster.replica_json(topic, &partition, *broker));
    cluster.list("KafkaReplica", &Address::topic(topic).partition(partition.partition).below("replicas"), replicas)
}

pub(crate) async fn replica(cluster: Cluster) -> Result<Response> {
    let broker = cluster.call.id(3)?;
    let partition = cluster.partition().await?;
    if !partition.replicas.contains(&broker) {
        return Err(Code::NotFound.with(format_args!("broker {broker} has no replica of the partition")));
    }
    cluster.call.ok(&cluster.replica_json(cluster.call.parameter(1), &partition, broker))
}

/// Lists the replicas on the broker that the second parameter names, of all topics that the caller may see.
pub(crate) async fn replicas_of_broker(cluster: Cluster) -> Result<Response> {
    let broker = cluster.broker(1)?.id;
    let mut topics = cluster.admin.describe_all_topics().await?;
    topics.retain(|topic| cluster.call.who.may(Operation::Describe, Resource::topic(&topic.name)));
    topics.shared_sort_by(|a, b| a.name.cmp(&b.name));
    let partitions =
        topics.iter().flat_map(|topic| topic.partitions.iter().map(move |partition| (&topic.name, partition)));
    let replicas = partitions.filter(|(_, partition)| partition.replicas.contains(&broker));
    let replicas = replicas.map(|(topic, partition)| cluster.replica_json(topic, partition, broker));
    cluster.list("KafkaReplica", &Address::broker(broker).below("partition-replicas"), replicas)
}

pub(crate) async fn reassignments(cluster: Cluster) -> Result<Response> {
    let found = cluster.reassignments().await?;
    // In a path, `-` stands for all topics.
    let topic = cluster.call.parameters.get(1).map_or("-", String::as_str);
    cluster.list("KafkaReassignment", &Address::topic(topic).below("partitions/-/reassignment"), found)
}

pub(crate) async fn reassignment(cluster: Cluster) -> Result<Response> {
    let found = cluster.reassignments().await?;
    cluster.call.ok(found.first().ok_or_else(|| Code::NotFound.with("the partition is not being reassigned"))?)
}
