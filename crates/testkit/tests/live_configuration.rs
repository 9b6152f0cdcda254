//! Dynamic configs for all brokers, one broker or a topic apply at once. The most specific one wins, also after a
//! restart.

use testkit::{Client, TestBroker, produce_request};
use types::ErrorCode;
use wire::create_topics_request::Topic;
use wire::incremental_alter_configs_request::{Config, Resource};
use wire::{CreateTopicsRequest, IncrementalAlterConfigsRequest};

const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const SET: i8 = 0;
const DELETE: i8 = 1;

/// Sets a key of this resource, or deletes it; the empty name of a broker stands for all.
async fn alter(client: &mut Client, (resource_type, resource_name): (i8, &str), key: &str, value: Option<&str>) {
    let config_operation = if value.is_some() { SET } else { DELETE };
    let config = Config { name: key.into(), config_operation, value: value.map(Into::into), ..Config::default() };
    let resource =
        Resource { resource_type, resource_name: resource_name.into(), configs: vec![config], ..Resource::default() };
    let request =
        IncrementalAlterConfigsRequest { resources: vec![resource], ..IncrementalAlterConfigsRequest::default() };
    let told = client.ask(1, &request).await.responses.remove(0);
    assert_eq!(told.error_code, 0, "{told:?}");
}

/// Writes a record of 5,000 bytes, and returns the error code.
async fn write(client: &mut Client) -> ErrorCode {
    let answer = client.ask(9, &produce_request("t", 0, &[&"x".repeat(5_000)])).await;
    ErrorCode::from_code(answer.responses[0].partition_responses[0].error_code)
}

#[tokio::test(start_paused = true)]
async fn the_most_specific_setting_applies_from_its_response_on() {
    testkit::simulate();
    let broker = TestBroker::in_memory().await;
    let mut client = Client::connect(broker.address()).await;
    let topic = Topic { name: "t".into(), num_partitions: 1, replication_factor: 1, ..Topic::default() };
    let request = CreateTopicsRequest { topics: vec![topic], ..CreateTopicsRequest::default() };
    assert_eq!(client.ask(5, &request).await.topics[0].error_code, 0);
    assert_eq!(write(&mut client).await, ErrorCode::None);
    let (of_brokers, of_topic) = ("message.max.bytes", "max.message.bytes");
    for (resource, key, value, expected) in [
        ((BROKER, ""), of_brokers, Some("2000"), ErrorCode::MessageTooLarge),
        ((BROKER, "1"), of_brokers, Some("10000"), ErrorCode::None),
        ((TOPIC, "t"), of_topic, Some("3000"), ErrorCode::MessageTooLarge),
        ((TOPIC, "t"), of_topic, None, ErrorCode::None),
        ((BROKER, "1"), of_brokers, None, ErrorCode::MessageTooLarge),
    ] {
        alter(&mut client, resource, key, value).await;
        assert_eq!(write(&mut client).await, expected, "{resource:?} {key}={value:?}");
    }
    let broker = broker.restart().await;
    let mut client = Client::connect(broker.address()).await;
    assert_eq!(write(&mut client).await, ErrorCode::MessageTooLarge, "after a restart");
    alter(&mut client, (BROKER, ""), of_brokers, None).await;
    assert_eq!(write(&mut client).await, ErrorCode::None);
}

#[tokio::test(start_paused = true)]
async fn create_topics_returns_the_effective_configs() {
    testkit::simulate();
    let broker = TestBroker::in_memory().await;
    let mut client = Client::connect(broker.address()).await;
    let mut told = async |name: &str| {
        let topic = Topic { name: name.into(), num_partitions: 1, replication_factor: 1, ..Topic::default() };
        let request = CreateTopicsRequest { topics: vec![topic], ..CreateTopicsRequest::default() };
        let created = client.ask(5, &request).await.topics.remove(0);
        let mut configs = created.configs.expect("nobody is kept from seeing them").into_iter();
        let retention = configs.find(|config| config.name == "retention.ms").expect("every topic has it");
        (retention.value.map(|value| value.to_string()), retention.config_source)
    };
    assert_eq!(told("before").await, (Some("604800000".to_owned()), 5));
    let mut admin = Client::connect(broker.address()).await;
    alter(&mut admin, (BROKER, ""), "log.retention.ms", Some("7200000")).await;
    assert_eq!(told("after").await, (Some("7200000".to_owned()), 3), "set for all brokers");
}

#[tokio::test(start_paused = true)]
async fn tiered_storage_is_rejected_without_a_store() {
    testkit::simulate();
    let broker = TestBroker::in_memory().await;
    let mut client = Client::connect(broker.address()).await;
    let (key, invalid) = ("remote.storage.enable", ErrorCode::InvalidConfig.code());
    for (value, code) in [("true", invalid), ("false", 0)] {
        let config =
            wire::create_topics_request::Config { name: key.into(), value: Some(value.into()), ..Default::default() };
        let topic = Topic {
            name: "t".into(),
            num_partitions: 1,
            replication_factor: 1,
            configs: vec![config],
            ..Topic::default()
        };
        let request = CreateTopicsRequest { topics: vec![topic], ..CreateTopicsRequest::default() };
        assert_eq!(client.ask(5, &request).await.topics[0].error_code, code, "{value}");
    }
    let config = Config { name: key.into(), config_operation: SET, value: Some("true".into()), ..Config::default() };
    let resource =
        Resource { resource_type: TOPIC, resource_name: "t".into(), configs: vec![config], ..Resource::default() };
    let request = IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
    assert_eq!(client.ask(1, &request).await.responses[0].error_code, invalid);
}
