//! Which clients get held heartbeats and short intervals, and what the metrics say about them. All in virtual time.

use std::time::Duration;

use testkit::{Client, TestBroker};
use tokio::time::Instant;
use types::{ErrorCode, Str};
use vltava_client::{Admin, AdminConfig, Consumer, ConsumerConfig, Execution, GroupProtocol, NewTopic};
use wire::incremental_alter_configs_request::{Config, Resource};
use wire::streams_group_heartbeat_request::{Subtopology, Topology};
use wire::{
    ApiVersionsRequest, ConsumerGroupHeartbeatRequest, FindCoordinatorRequest, HeartbeatRequest,
    IncrementalAlterConfigsRequest, JoinGroupRequest, ShareGroupHeartbeatRequest, StreamsGroupHeartbeatRequest,
    SyncGroupRequest, join_group_request,
};

const OWN_CLIENT: &str = "vltava-client";
const BROKER: i8 = 4;
const GROUP: i8 = 32;

async fn broker_with_topic() -> TestBroker {
    let broker = TestBroker::in_memory().await;
    let admin = Admin::new(AdminConfig::new(broker.address().to_string().as_str())).expect("valid");
    admin.create_topics([NewTopic::new("t", 1, 1)], Execution::Apply).await["t"].as_ref().expect("created");

    let lookup = FindCoordinatorRequest { coordinator_keys: vec!["g".into()], ..Default::default() };
    assert_eq!(connect(&broker, "test").await.ask(4, &lookup).await.coordinators[0].error_code, 0);
    broker
}

async fn connect(broker: &TestBroker, software: &str) -> Client {
    let mut client = Client::connect(broker.address()).await;
    let request = ApiVersionsRequest {
        client_software_name: software.into(),
        client_software_version: "1".into(),
        ..Default::default()
    };
    client.ask(3, &request).await;
    client
}

/// `None` deletes the key.
async fn set_hold(broker: &TestBroker, resource_type: i8, name: &str, value: Option<&str>) {
    let config = Config {
        name: "vltava.heartbeat.hold.ms".into(),
        config_operation: value.is_none().into(),
        value: value.map(Str::from),
        ..Default::default()
    };
    let resource = Resource { resource_type, resource_name: name.into(), configs: vec![config], ..Default::default() };
    let request = IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
    assert_eq!(connect(broker, "test").await.ask(1, &request).await.responses[0].error_code, 0);
    tokio::time::sleep(Duration::from_secs(1)).await;
}

/// Joins a classic group alone. Returns the member's heartbeat.
async fn join_classic(client: &mut Client, group: &str) -> HeartbeatRequest {
    let join = JoinGroupRequest {
        group_id: group.into(),
        session_timeout_ms: 45_000,
        rebalance_timeout_ms: 60_000,
        protocol_type: "test".into(),
        protocols: vec![join_group_request::Protocol { name: "p".into(), ..Default::default() }],
        ..Default::default()
    };
    let joined = client.ask(3, &join).await;

    let sync = SyncGroupRequest {
        group_id: group.into(),
        generation_id: joined.generation_id,
        member_id: joined.member_id.clone(),
        ..Default::default()
    };
    assert_eq!(client.ask(2, &sync).await.error_code, 0);
    HeartbeatRequest {
        group_id: group.into(),
        generation_id: joined.generation_id,
        member_id: joined.member_id,
        ..Default::default()
    }
}

async fn held_seconds(client: &mut Client, heartbeat: &HeartbeatRequest) -> u64 {
    let sent = Instant::now();
    assert_eq!(client.ask(4, heartbeat).await.error_code, 0);
    sent.elapsed().as_secs_f64().round() as u64
}

fn consumer_join(group: &str) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest {
        group_id: group.into(),
        member_id: "m".into(),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(vec!["t".into()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    }
}

/// The intervals of the first members of a new consumer, share and streams group.
async fn first_intervals(client: &mut Client, prefix: &str) -> [i32; 3] {
    let share = ShareGroupHeartbeatRequest {
        group_id: format!("{prefix}-share").into(),
        member_id: "m".into(),
        subscribed_topic_names: Some(vec!["t".into()]),
        ..Default::default()
    };
    let subtopology = Subtopology { subtopology_id: "0".into(), source_topics: vec!["t".into()], ..Default::default() };
    let streams = StreamsGroupHeartbeatRequest {
        group_id: format!("{prefix}-streams").into(),
        member_id: "m".into(),
        rebalance_timeout_ms: 60_000,
        topology: Some(Topology { subtopologies: vec![subtopology], ..Default::default() }),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        ..Default::default()
    };

    [
        client.ask(1, &consumer_join(&format!("{prefix}-consumer"))).await.heartbeat_interval_ms,
        client.ask(1, &share).await.heartbeat_interval_ms,
        client.ask(0, &streams).await.heartbeat_interval_ms,
    ]
}

#[tokio::test(start_paused = true)]
async fn by_default_only_the_own_client_differs_from_kafka() {
    testkit::simulate();
    let broker = broker_with_topic().await;

    for software in ["apache-kafka-java", "librdkafka", "confluent-kafka-python", "kgo", "aiokafka", OWN_CLIENT] {
        let (seconds, interval_ms) = if software == OWN_CLIENT { (5, 100) } else { (0, 5_000) };
        let mut client = connect(&broker, software).await;
        let heartbeat = join_classic(&mut client, software).await;

        assert_eq!(held_seconds(&mut client, &heartbeat).await, seconds, "{software}");
        assert_eq!(first_intervals(&mut client, software).await, [interval_ms; 3], "{software}");
    }
}

#[tokio::test(start_paused = true)]
async fn key_of_the_group_overrides_that_of_the_broker_without_a_restart() {
    testkit::simulate();
    let broker = broker_with_topic().await;
    let mut client = connect(&broker, "any").await;
    let heartbeat = join_classic(&mut client, "g").await;

    for (resource, name, value, seconds) in [
        (GROUP, "other", Some("4000"), 0),
        (GROUP, "g", Some("2000"), 2),
        (BROKER, "", Some("3000"), 2),
        (GROUP, "g", Some("0"), 0),
        (GROUP, "g", None, 3),
    ] {
        set_hold(&broker, resource, name, value).await;
        assert_eq!(held_seconds(&mut client, &heartbeat).await, seconds, "after {name}={value:?}");
    }
    assert_eq!(first_intervals(&mut client, "with").await, [1_000; 3]);

    set_hold(&broker, BROKER, "", None).await;
    assert_eq!(held_seconds(&mut client, &heartbeat).await, 0);
    assert_eq!(first_intervals(&mut client, "without").await, [5_000; 3]);
}

#[tokio::test(start_paused = true)]
async fn hold_does_not_count_as_latency() {
    testkit::simulate();
    let broker = broker_with_topic().await;
    let mut client = connect(&broker, OWN_CLIENT).await;
    let heartbeat = join_classic(&mut client, "g").await;
    assert_eq!(held_seconds(&mut client, &heartbeat).await, 5);

    let total = |name: &str| broker.metric(&format!("kafka_network_requestmetrics_{name}{{request=\"Heartbeat\"}}"));
    assert_eq!(total("totaltimems_count"), Some(1.0));
    assert!(total("totaltimems_sum").unwrap() < 100.0 && total("remotetimems_sum").unwrap() < 100.0);
}

#[tokio::test(start_paused = true)]
async fn own_consumer_with_a_short_request_timeout_keeps_its_connections() {
    testkit::simulate();
    let broker = broker_with_topic().await;
    let handshakes = || broker.metric("kafka_network_requestmetrics_totaltimems_count{request=\"ApiVersions\"}");

    for protocol in [GroupProtocol::Classic, GroupProtocol::Consumer] {
        let servers = broker.address().to_string();
        let mut config =
            ConsumerConfig::new(servers.as_str()).in_group(format!("{protocol:?}")).group_protocol(protocol);
        config.client.request_timeout = Duration::from_secs(2);
        let mut consumer = Consumer::new(config).unwrap();
        consumer.subscribe(["t"]).unwrap();
        consumer.poll(Duration::from_secs(5)).await.unwrap();

        let before = handshakes().unwrap();
        consumer.poll(Duration::from_secs(60)).await.unwrap();
        assert_eq!(handshakes(), Some(before), "{protocol:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn assignment_is_sent_once_as_in_kafka() {
    testkit::simulate();
    let broker = broker_with_topic().await;
    let mut client = connect(&broker, "any").await;
    let joined = client.ask(1, &consumer_join("g")).await;
    assert!(joined.assignment.is_some());

    let heartbeat = ConsumerGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: "m".into(),
        member_epoch: joined.member_epoch,
        ..Default::default()
    };
    let response = client.ask(1, &heartbeat).await;
    assert_eq!((ErrorCode::from_code(response.error_code), response.assignment), (ErrorCode::None, None));
}
