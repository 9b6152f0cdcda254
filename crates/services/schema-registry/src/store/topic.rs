//! Creates the registry's topic, and checks that an existing one is safe to use.

use vltava_client::{Admin, ConfigResource, DescribeConfigs, ErrorCode, Execution, NewTopic};

use super::store_failed;
use crate::RegistryConfig;
use crate::error::Result;

/// Whether the registry's topic exists. Fails if it has several partitions, which would leave the schemas without a
/// total order. Unless `skips_topic_validation` is set, it also fails if retention could delete schemas.
pub(super) async fn exists(admin: &Admin, config: &RegistryConfig) -> Result<bool> {
    let topic = &config.topic;
    let failed = |error| store_failed(format!("cannot describe the topic {topic}: {error}"));
    let partitions = match admin.describe_topics([topic]).await.into_values().next() {
        Some(Ok(description)) => description.partitions.len(),
        Some(Err(error)) if error.code() != Some(ErrorCode::UnknownTopicOrPartition) => return Err(failed(error)),
        // The topic is unknown.
        _ => return Ok(false),
    };
    if partitions != 1 {
        return Err(store_failed(format!("the topic {topic} has {partitions} partitions, but must have exactly one")));
    }

    if config.skips_topic_validation {
        return Ok(true);
    }

    let described = admin.describe_configs([ConfigResource::topic(topic)], DescribeConfigs::default()).await;
    let entries = match described.into_values().next() {
        Some(Ok(entries)) => entries,
        Some(Err(error)) if error.code() != Some(ErrorCode::UnknownTopicOrPartition) => return Err(failed(error)),
        // The topic is unknown to this broker, or was deleted since the first request.
        _ => return Ok(false),
    };
    match entries.iter().find(|entry| entry.name == "cleanup.policy").and_then(|entry| entry.value.as_deref()) {
        Some("compact") => Ok(true),
        policy => Err(store_failed(format!(
            "the topic {topic} has cleanup.policy={}, so retention would delete schemas; set cleanup.policy=compact",
            policy.unwrap_or_default()
        ))),
    }
}

/// The topic's id, if the cluster reports one.
pub(super) async fn id(admin: &Admin, config: &RegistryConfig) -> Result<Option<[u8; 16]>> {
    match admin.describe_topics([&config.topic]).await.into_values().next() {
        Some(Ok(topic)) if !topic.id.is_zero() => Ok(Some(topic.id.to_bytes())),
        Some(Err(error)) if error.code() != Some(ErrorCode::UnknownTopicOrPartition) => Err(store_failed(error)),
        _ => Ok(None),
    }
}

/// Creates the topic, unless another registry has just done so.
pub(super) async fn create(admin: &Admin, config: &RegistryConfig) -> Result<()> {
    let brokers = admin.nodes().await.map_err(store_failed)?.len();
    // A small cluster gets as many replicas as it has brokers.
    let factor = config.replication_factor.min(brokers.try_into().unwrap_or(i16::MAX));
    let topic = NewTopic { configs: config.topic_configs.clone(), ..NewTopic::new(&config.topic, 1, factor) };
    match admin.create_topics([topic.config("cleanup.policy", "compact")], Execution::Apply).await.into_values().next()
    {
        Some(Err(error)) if error.code() == Some(ErrorCode::TopicAlreadyExists) => {}
        Some(Err(error)) => return Err(store_failed(format!("cannot create the topic {}: {error}", config.topic))),
        _ => tracing::info!(topic = config.topic, replication_factor = factor, "created the Schema Registry's topic"),
    }
    Ok(())
}
