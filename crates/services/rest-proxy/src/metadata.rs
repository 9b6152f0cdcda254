//! Brokers, topics and partitions in API v2, and the lookups that API v3 shares.

use axum::response::Response;
use http_server::{Operation, Resource};
use serde_json::{Value, json};
use types::SharedSort;
use vltava_client::{
    Admin, ConfigEntry, ConfigResource, ConfigResourceKind, DescribeConfigs, Each, IsolationLevel, OffsetSpec,
    PartitionDescription, TopicDescription, TopicPartition,
};

use crate::call::{Call, check_topic};
use crate::error::{Code, Error, Result};

/// Takes the result of a call about one item. Confluent's proxy reports an unknown topic here as 40403.
pub(crate) fn only<K, V>(results: Each<K, V>) -> Result<V> {
    let result = results.into_values().next().ok_or_else(|| Code::Retriable.with("the cluster returned no result"))?;
    result.map_err(|cause| match Error::from(cause) {
        // The code 40403 is named after its meaning in the consumer routes.
        error if error.is(Code::NoTopic) => Code::NoInstance.with("the topic or partition does not exist"),
        error => error,
    })
}

pub(crate) async fn describe_topic(call: &Call, admin: &Admin, name: &str) -> Result<TopicDescription> {
    check_topic(name)?;
    call.who.require(Operation::Describe, Resource::topic(name))?;
    only(admin.describe_topics([name]).await)
}

/// The topics that the caller may see, without internal ones, by name.
pub(crate) async fn describe_topics(call: &Call, admin: &Admin) -> Result<Vec<TopicDescription>> {
    let mut topics = admin.describe_all_topics().await?;
    topics.retain(|topic| !topic.is_internal && call.who.may(Operation::Describe, Resource::topic(&topic.name)));
    topics.shared_sort_by(|a, b| a.name.cmp(&b.name));
    Ok(topics)
}

/// What an ACL for a configuration names.
pub(crate) fn acl_resource(resource: &ConfigResource) -> Resource<'_> {
    if resource.kind == ConfigResourceKind::Topic { Resource::topic(&resource.name) } else { Resource::CLUSTER }
}

pub(crate) async fn describe_configs(
    call: &Call,
    admin: &Admin,
    resource: &ConfigResource,
) -> Result<Vec<ConfigEntry>> {
    call.who.require(Operation::DescribeConfigs, acl_resource(resource))?;
    only(admin.describe_configs([resource.clone()], DescribeConfigs { synonyms: true, documentation: false }).await)
}

/// The earliest and the latest offset.
pub(crate) async fn offsets(call: &Call, admin: &Admin, topic: &str, partition: i32) -> Result<[Option<i64>; 2]> {
    // This only checks that the partition exists, and that the caller may see it.
    find_partition(describe_topic(call, admin, topic).await?, partition, Code::NoPartition)?;
    let list = async |spec| {
        let wanted = [(TopicPartition::new(topic, partition), spec)];
        only(admin.list_offsets(wanted, IsolationLevel::ReadUncommitted).await).map(|listed| listed.offset)
    };
    Ok([list(OffsetSpec::Earliest).await?, list(OffsetSpec::Latest).await?])
}

/// Takes one partition of a topic. `missing` is the code if it does not exist, which differs between the routes.
pub(crate) fn find_partition(topic: TopicDescription, id: i32, missing: Code) -> Result<PartitionDescription> {
    let found = topic.partitions.into_iter().find(|partition| partition.partition == id);
    found.ok_or_else(|| missing.with(format_args!("the topic {} has no partition {id}", topic.name)))
}

fn partition_json(partition: &PartitionDescription) -> Value {
    let replica = |id: &i32| json!({"broker": id, "leader": partition.leader == Some(*id), "in_sync": partition.isr.contains(id)});
    let replicas: Value = partition.replicas.iter().map(replica).collect();
    json!({"partition": partition.partition, "leader": partition.leader.unwrap_or(-1), "replicas": replicas})
}

pub(crate) async fn brokers(call: Call) -> Result<Response> {
    let with_fenced = false;
    let cluster = call.clients()?.admin.describe_cluster(with_fenced).await?;
    call.ok(&json!({"brokers": Vec::from_iter(cluster.nodes.iter().map(|node| node.node.id))}))
}

pub(crate) async fn topics(call: Call) -> Result<Response> {
    call.ok(&describe_topics(&call, &call.clients()?.admin).await?.into_iter().map(|topic| topic.name).collect())
}

pub(crate) async fn topic(call: Call) -> Result<Response> {
    let admin = &call.clients()?.admin;
    let topic = describe_topic(&call, admin, call.parameter(0)).await?;
    let configs = describe_configs(&call, admin, &ConfigResource::topic(&topic.name)).await?;
    let configs: Value = configs.into_iter().map(|entry| (entry.name, entry.value)).collect();
    let partitions: Value = topic.partitions.iter().map(partition_json).collect();
    call.ok(&json!({"name": topic.name, "configs": configs, "partitions": partitions}))
}

pub(crate) async fn partitions(call: Call) -> Result<Response> {
    let topic = describe_topic(&call, &call.clients()?.admin, call.parameter(0)).await?;
    call.ok(&topic.partitions.iter().map(partition_json).collect())
}

pub(crate) async fn partition(call: Call) -> Result<Response> {
    let id = call.id(1)?;
    let topic = describe_topic(&call, &call.clients()?.admin, call.parameter(0)).await?;
    call.ok(&partition_json(&find_partition(topic, id, Code::NoPartition)?))
}

pub(crate) async fn partition_offsets(call: Call) -> Result<Response> {
    let [beginning, end] = offsets(&call, &call.clients()?.admin, call.parameter(0), call.id(1)?).await?;
    call.ok(&json!({"beginning_offset": beginning, "end_offset": end}))
}
