//! Responses that third-party clients and Kafka's tools rely on in a cluster.

use testkit::{Client, eventually};
use types::ErrorCode;
use vltava_client::{Producer, ProducerConfig, ProducerRecord};
use wire::{ApiVersionsRequest, DescribeClusterRequest, DescribeProducersRequest, MetadataRequest};
use wire::{describe_producers_request, metadata_request};

use crate::cluster::support::*;

#[tokio::test(start_paused = true)]
async fn only_librdkafkas_topic_lookups_list_a_broker_that_has_just_left() {
    testkit::simulate();
    let mut cluster = brokers(2).start().await;
    create(&cluster, "t", &[1, 2], &[]).await;
    cluster.kill(1).await;
    wait_for_successor(&cluster, "t", 1).await;
    let named = || Some(vec![metadata_request::Topic { name: Some("t".into()), ..Default::default() }]);
    for (software, topics, listed) in [
        ("librdkafka", named(), &[1, 2][..]),
        ("confluent-kafka-go", named(), &[1, 2]),
        ("librdkafka", None, &[2]),
        ("librdkafka", Some(Vec::new()), &[2]),
        ("apache-kafka-java", named(), &[2]),
        ("vltava-client", named(), &[2]),
    ] {
        let mut client = Client::connect(cluster.address(2)).await;
        let (client_software_name, client_software_version) = (software.into(), "1".into());
        client
            .ask(3, &ApiVersionsRequest { client_software_name, client_software_version, ..Default::default() })
            .await;
        let response = client.ask(12, &MetadataRequest { topics, ..Default::default() }).await;
        assert_eq!(sorted(response.brokers.iter().map(|it| it.node_id)), listed, "{software}");
        assert!(response.topics.iter().all(|topic| topic.partitions[0].offline_replicas == [1]));
        assert_eq!(client.ask(0, &DescribeClusterRequest::default()).await.brokers.len(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn librdkafka_must_repeat_its_lookup_of_a_transaction_coordinator_after_a_broker_has_left() {
    testkit::simulate();
    let mut cluster = brokers(2).start().await;
    create(&cluster, types::TRANSACTION_STATE, &[1, 2], &[]).await;
    cluster.kill(1).await;
    wait_for_successor(&cluster, types::TRANSACTION_STATE, 1).await;

    let lookup = wire::FindCoordinatorRequest { key: "id".into(), key_type: 1, ..Default::default() };
    for (software, first) in [("librdkafka", ErrorCode::CoordinatorNotAvailable), ("kgo", ErrorCode::None)] {
        let mut client = Client::connect(cluster.address(2)).await;
        let introduction = ApiVersionsRequest {
            client_software_name: software.into(),
            client_software_version: "1".into(),
            ..Default::default()
        };
        client.ask(3, &introduction).await;

        assert_eq!(client.ask(3, &lookup).await.error_code, first.code(), "{software}");
        tokio::time::sleep(std::time::Duration::from_millis(1_500)).await;
        assert_eq!(client.ask(3, &lookup).await.node_id, 2, "{software}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_follower_describes_its_open_transactions() {
    testkit::simulate();
    let cluster = brokers(3).set("transaction.state.log.num.partitions", "1").start().await;
    create(&cluster, "t", &[1, 2], &[]).await;
    let config = ProducerConfig::new(cluster.bootstrap_servers().as_str()).transactional_id("open".to_owned());
    let producer = Producer::new(config).expect("valid");
    producer.init_transactions().await.expect("initialized");
    producer.begin_transaction().expect("ready");
    producer.send(ProducerRecord::to("t").value("a")).await.expect("accepted").await.expect("written");
    let topic =
        describe_producers_request::Topic { name: "t".into(), partition_indexes: vec![0], ..Default::default() };
    let request = DescribeProducersRequest { topics: vec![topic], ..Default::default() };
    eventually("the follower reports the transaction", async || {
        let response = Client::connect(cluster.address(2)).await.ask(0, &request).await;
        let partition = &response.topics[0].partitions[0];
        assert_eq!(partition.error_code, 0);
        partition.active_producers.iter().any(|it| it.current_txn_start_offset == 0)
    })
    .await;
}
