//! Requests that brokers pass to the active controller, and producer id blocks.

use std::collections::BTreeSet;

use testkit::{Client, TestCluster, eventually, eventually_eq};
use types::{ErrorCode, NodeId};
use wire::{
    CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest, DescribeConfigsRequest, DescribeQuorumRequest,
    IncrementalAlterConfigsRequest, InitProducerIdRequest, MetadataRequest, create_partitions_request,
    create_topics_request, describe_configs_request, describe_quorum_request, incremental_alter_configs_request,
    metadata_request,
};

use crate::cluster::support::*;

/// The resource type of topics in configuration requests.
const TOPIC: i8 = 2;

pub(crate) async fn create_topic(client: &mut Client, name: &str) -> ErrorCode {
    let topic = create_topics_request::Topic {
        name: name.into(),
        num_partitions: 1,
        replication_factor: -1,
        ..Default::default()
    };
    let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 30_000, ..Default::default() };
    ErrorCode::from_code(client.ask(7, &request).await.topics[0].error_code)
}

/// The number of partitions in a Metadata response.
async fn partitions(client: &mut Client, name: &str, allow_auto_topic_creation: bool) -> usize {
    let topics = Some(vec![metadata_request::Topic { name: Some(name.into()), ..Default::default() }]);
    let request = MetadataRequest { topics, allow_auto_topic_creation, ..Default::default() };
    client.ask(12, &request).await.topics[0].partitions.len()
}

async fn set_retention(client: &mut Client, name: &str, value: &str) -> ErrorCode {
    use incremental_alter_configs_request::{Config, Resource};
    let configs = vec![Config { name: "retention.ms".into(), value: Some(value.into()), ..Default::default() }];
    let resources = vec![Resource { resource_type: TOPIC, resource_name: name.into(), configs, ..Default::default() }];
    let response = client.ask(1, &IncrementalAlterConfigsRequest { resources, ..Default::default() }).await;
    ErrorCode::from_code(response.responses[0].error_code)
}

async fn retention(client: &mut Client, name: &str) -> Option<String> {
    let resource = describe_configs_request::Resource {
        resource_type: TOPIC,
        resource_name: name.into(),
        configuration_keys: Some(vec!["retention.ms".into()]),
        ..Default::default()
    };
    let response = client.ask(4, &DescribeConfigsRequest { resources: vec![resource], ..Default::default() }).await;
    response.results[0].configs.first()?.value.as_deref().map(str::to_owned)
}

async fn administer_through(cluster: &TestCluster, broker: NodeId) {
    let mut client = Client::connect(cluster.address(broker)).await;
    let mut other = Client::connect(cluster.address(broker % 3 + 1)).await;
    let name = format!("through-{broker}");
    assert_eq!(create_topic(&mut client, &name).await, ErrorCode::None);
    assert_eq!(partitions(&mut client, &name, false).await, 1, "the forwarding broker knows the topic at once");
    assert_eq!(create_topic(&mut other, &name).await, ErrorCode::TopicAlreadyExists);

    let grown =
        create_partitions_request::Topic { name: (&name).into(), count: 2, assignments: None, ..Default::default() };
    let request = CreatePartitionsRequest { topics: vec![grown], timeout_ms: 30_000, ..Default::default() };
    assert_eq!(client.ask(3, &request).await.results[0].error_code, 0);
    assert_eq!(set_retention(&mut client, &name, "soon").await, ErrorCode::InvalidConfig);
    assert_eq!(set_retention(&mut client, &name, "1234567").await, ErrorCode::None);
    eventually_eq(
        "another broker has the value",
        async || retention(&mut other, &name).await,
        Some("1234567".to_owned()),
    )
    .await;
    assert_eq!(partitions(&mut other, &name, false).await, 2);

    let request = DeleteTopicsRequest { topic_names: vec![(&name).into()], timeout_ms: 30_000, ..Default::default() };
    assert_eq!(client.ask(5, &request).await.responses[0].error_code, 0);
    eventually_eq("the topic is deleted", async || partitions(&mut other, &name, false).await, 0).await;
    let automatic = format!("automatic-{broker}");
    eventually_eq("Metadata creates a topic", async || partitions(&mut client, &automatic, true).await, 1).await;

    let topic = describe_quorum_request::Topic {
        topic_name: types::CLUSTER_METADATA.into(),
        partitions: vec![describe_quorum_request::Partition::default()],
        ..Default::default()
    };
    let response = client.ask(2, &DescribeQuorumRequest { topics: vec![topic], ..Default::default() }).await;
    let quorum = &response.topics[0].partitions[0];
    assert_eq!((quorum.error_code, quorum.leader_id), (0, active_controller(cluster).await));
}

#[tokio::test(start_paused = true)]
async fn every_broker_forwards_admin_requests() {
    testkit::simulate();
    for cluster in [combined(3), brokers(3)] {
        let cluster = cluster.start().await;
        for broker in 1..=3 {
            administer_through(&cluster, broker).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn producer_ids_are_unique_across_brokers_and_restarts() {
    testkit::simulate();
    let mut cluster = brokers(3).start().await;
    let request =
        InitProducerIdRequest { transactional_id: None, transaction_timeout_ms: 60_000, ..Default::default() };
    let mut ids = BTreeSet::new();
    for round in 0..2 {
        for broker in [1, 2, 3, 1, 2, 3] {
            let mut client = Client::connect(cluster.address(broker)).await;
            eventually("the broker has a block of ids", async || {
                let response = client.ask(4, &request).await;
                let code = ErrorCode::from_code(response.error_code);
                assert!(code.is_retriable() || (code.is_none() && ids.insert(response.producer_id)), "{response:?}");
                code.is_none()
            })
            .await;
        }
        if round == 0 {
            cluster.kill(testkit::FIRST_CONTROLLER).await;
            cluster.kill(2).await;
            cluster.start(&[testkit::FIRST_CONTROLLER, 2]).await;
        }
    }
    assert_eq!(ids.len(), 12);
}
