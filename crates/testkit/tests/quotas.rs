//! Quotas over the wire: they are altered, described, kept across a restart, and enforced.

use testkit::{Client, TestBroker, produce_request, values_of};
use types::ErrorCode;
use wire::alter_client_quotas_request::{Entity, Entry, Op};
use wire::create_topics_request::Topic as NewTopic;
use wire::describe_client_quotas_request::Component;
use wire::fetch_request::{Partition, Topic};
use wire::incremental_alter_configs_request::{Config, Resource};
use wire::{
    AlterClientQuotasRequest, ApiVersionsRequest, CreateTopicsRequest, DescribeClientQuotasRequest, FetchRequest,
    IncrementalAlterConfigsRequest, MetadataRequest,
};

type Parts<'a> = &'a [(&'a str, Option<&'a str>)];

fn entry(parts: Parts<'_>, key: &str, value: Option<f64>) -> Entry {
    let entity = parts.iter().map(|(kind, name)| Entity {
        entity_type: (*kind).into(),
        entity_name: name.map(Into::into),
        ..Default::default()
    });
    let op = Op { key: key.into(), value: value.unwrap_or(0.0), remove: value.is_none(), ..Default::default() };
    Entry { entity: entity.collect(), ops: vec![op], ..Default::default() }
}

async fn alter(client: &mut Client, entries: Vec<Entry>) -> Vec<ErrorCode> {
    let answer = client.ask(1, &AlterClientQuotasRequest { entries, ..Default::default() }).await;
    answer.entries.iter().map(|entry| ErrorCode::from_code(entry.error_code)).collect()
}

async fn quota(client: &mut Client, parts: Parts<'_>, key: &str, value: Option<f64>) {
    assert_eq!(alter(client, vec![entry(parts, key, value)]).await, [ErrorCode::None], "{parts:?} {key}={value:?}");
}

/// Values of all entities that have a user.
async fn of_users(client: &mut Client) -> Vec<f64> {
    let component = Component { entity_type: "user".into(), match_type: 2, match_: None, ..Default::default() };
    let request = DescribeClientQuotasRequest { components: vec![component], strict: true, ..Default::default() };
    let answer = client.ask(1, &request).await;
    assert_eq!(answer.error_code, 0);
    answer.entries.iter().flatten().flat_map(|entry| entry.values.iter()).map(|value| value.value).collect()
}

#[tokio::test(start_paused = true)]
async fn quotas_are_altered_described_and_kept() {
    testkit::simulate();
    let broker = TestBroker::in_memory().await;
    let mut client = Client::connect(broker.address()).await;
    quota(&mut client, &[("user", Some("alice"))], "producer_byte_rate", Some(1000.0)).await;
    quota(&mut client, &[("user", None)], "consumer_byte_rate", Some(2000.0)).await;
    quota(&mut client, &[("client-id", Some("c"))], "request_percentage", Some(3000.0)).await;
    assert_eq!(of_users(&mut client).await, [2000.0, 1000.0]);
    let broker = broker.restart().await;
    let mut client = Client::connect(broker.address()).await;
    assert_eq!(of_users(&mut client).await, [2000.0, 1000.0]);
    quota(&mut client, &[("user", None)], "consumer_byte_rate", None).await;
    assert_eq!(of_users(&mut client).await, [1000.0]);
}

#[tokio::test(start_paused = true)]
async fn altering_a_quota_needs_alter_configs() {
    testkit::simulate();
    let broker = TestBroker::secured_with(&[]).await;
    let mut client = Client::connect(broker.address()).await;
    let alice = entry(&[("user", Some("alice"))], "producer_byte_rate", Some(1.0));
    assert_eq!(alter(&mut client, vec![alice]).await, [ErrorCode::ClusterAuthorizationFailed]);
    let mut admin = Client::login(broker.sasl_address(), "admin").await;
    assert!(of_users(&mut admin).await.is_empty());
}

/// A broker with this quota for the anonymous user.
async fn limited(key: &str, value: f64) -> TestBroker {
    limited_with(&[], key, value).await
}

async fn limited_with(set: &[(&str, &str)], key: &str, value: f64) -> TestBroker {
    let broker = TestBroker::in_memory_with(set).await;
    let mut client = Client::connect(broker.address()).await;
    quota(&mut client, &[("user", Some("ANONYMOUS"))], key, Some(value)).await;
    broker
}

async fn create(client: &mut Client, version: i16, name: &str, partitions: i32) -> (ErrorCode, i32) {
    let topic =
        NewTopic { name: name.into(), num_partitions: partitions, replication_factor: 1, ..NewTopic::default() };
    let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 10_000, ..CreateTopicsRequest::default() };
    let answer = client.ask(version, &request).await;
    (ErrorCode::from_code(answer.topics[0].error_code), answer.throttle_time_ms)
}

fn fetch(offset: i64) -> FetchRequest {
    let partition = Partition { fetch_offset: offset, partition_max_bytes: 1 << 20, ..Partition::default() };
    let topic = Topic { topic: "t".into(), partitions: vec![partition], ..Topic::default() };
    FetchRequest { max_bytes: 1 << 20, session_epoch: -1, topics: vec![topic], ..FetchRequest::default() }
}

#[tokio::test(start_paused = true)]
async fn producer_over_its_quota_gets_a_response_at_once_and_is_then_muted() {
    testkit::simulate();
    // A request of 1,200 bytes at 100 bytes a second exceeds the burst by 200 bytes.
    let broker = limited("producer_byte_rate", 100.0).await;
    let mut client = Client::connect(broker.address()).await;
    assert_eq!(create(&mut client, 7, "t", 1).await, (ErrorCode::None, 0));
    let value = "x".repeat(1_100);
    let answer = client.ask(9, &produce_request("t", 0, &[&value])).await;
    assert_eq!(answer.responses[0].partition_responses[0].error_code, 0);
    assert!((1_000..3_000).contains(&answer.throttle_time_ms), "{}", answer.throttle_time_ms);

    let asked = client.send(9, &MetadataRequest::default()).await;
    let mut heard = std::pin::pin!(client.receive::<MetadataRequest>(9, asked));
    let mut other = Client::connect(broker.address()).await;
    let more = produce_request("t", 0, &["y"]);
    tokio::select! {
        biased;
        _ = &mut heard => panic!("the connection was read"),
        answer = other.ask(9, &more) => {
            assert!(answer.throttle_time_ms > 0, "all connections of a user share his quota");
        }
    }
    heard.await.expect("the pause is over");
}

/// Sends three Produce requests in one write, and returns the number of records in the log after the first response.
async fn appended_after_first_response(broker: &TestBroker, client: &mut Client, value: &str) -> f64 {
    let request = produce_request("t", 0, &[value]);
    let frame = |id| wire::frame::request_frame(id, Some("testkit"), 9, &request).and_then(wire::Encoded::into_bytes);
    client.send_raw(&[101, 102, 103].map(|id| frame(id).expect("a valid request")).concat()).await;
    let first = client.receive::<wire::ProduceRequest>(9, 101).await.expect("a response");
    assert!(first.throttle_time_ms > 0);
    broker.metric("kafka_log_log_logendoffset{topic=\"t\",partition=\"0\"}").expect("the metric exists")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pipelined_requests_wait_behind_a_throttled_produce() {
    // The first request is throttled for more than 100 seconds.
    let broker = limited("producer_byte_rate", 1.0).await;
    let mut client = Client::connect(broker.address()).await;
    create(&mut client, 7, "t", 1).await;
    assert_eq!(appended_after_first_response(&broker, &mut client, &"x".repeat(100)).await, 1.0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_over_its_request_quota_gets_one_produce_for_each_throttle_time() {
    // The throttle time of this quota is at most one window.
    let seconds = testkit::short_timeout_ms() as i32 / 1_000;
    let window = seconds.to_string();
    let broker = limited_with(&[("quota.window.size.seconds", window.as_str())], "request_percentage", 1e-9).await;
    let mut client = Client::connect(broker.address()).await;
    assert_eq!(create(&mut client, 7, "t", 1).await, (ErrorCode::None, seconds * 1_000));
    // The second request starts one window after the first response.
    assert!(appended_after_first_response(&broker, &mut client, "x").await < 3.0);
}

#[tokio::test(start_paused = true)]
async fn a_fetch_over_the_quota_gets_no_records() {
    testkit::simulate();
    let broker = limited("consumer_byte_rate", 100.0).await;
    let mut client = Client::connect(broker.address()).await;
    create(&mut client, 7, "t", 1).await;
    for _ in 0..2 {
        client.ask(9, &produce_request("t", 0, &[&"x".repeat(800)])).await;
    }
    let first = client.ask(11, &fetch(0)).await;
    let records = first.responses[0].partitions[0].records.as_ref().and_then(|records| records.as_bytes());
    assert_eq!((records.map(values_of).map(|values| values.len()), first.throttle_time_ms), (Some(1), 0));
    let second = client.ask(11, &fetch(1)).await;
    assert!(second.responses.is_empty() && second.throttle_time_ms > 0, "{second:?}");
    assert_eq!(second.error_code, 0);
    let metrics = broker.server().metrics();
    assert!(metrics.contains("kafka_server_fetch_byte_rate{user=\"ANONYMOUS\",client_id=\"\"}"), "{metrics}");
}

#[tokio::test(start_paused = true)]
async fn partitions_over_the_quota_are_rejected_in_versions_with_the_error_code() {
    testkit::simulate();
    let broker = limited("controller_mutation_rate", 1.0).await;
    let mut client = Client::connect(broker.address()).await;
    assert_eq!(create(&mut client, 7, "a", 31).await, (ErrorCode::None, 0));
    let (code, pause) = create(&mut client, 7, "b", 1).await;
    assert_eq!(code, ErrorCode::ThrottlingQuotaExceeded);
    assert!((15_000..=20_000).contains(&pause), "{pause}");
    let mut old = Client::connect(broker.address()).await;
    let (code, pause) = create(&mut old, 5, "b", 1).await;
    assert_eq!(code, ErrorCode::None);
    assert!(pause > 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_over_the_time_quota_are_throttled_briefly() {
    let broker = limited("request_percentage", 1e-6).await;
    let mut client = Client::connect(broker.address()).await;
    let answer = client.ask(9, &MetadataRequest::default()).await;
    assert_eq!(answer.throttle_time_ms, 1_000);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_address_that_connects_too_often_is_disconnected() {
    let broker = TestBroker::in_memory().await;
    let mut client = Client::connect(broker.address()).await;
    quota(&mut client, &[("ip", None)], "connection_creation_rate", Some(1.0)).await;
    let is_served = async || {
        let mut client = Client::connect(broker.address()).await;
        client.try_ask(9, &MetadataRequest::default()).await.is_ok()
    };
    for _ in 0..10 {
        assert!(is_served().await, "the quota allows a burst of ten");
    }
    // Each second that a stall takes allows one more connection.
    testkit::eventually("a connection is closed", async || !is_served().await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_number_of_connections_is_limited_at_run_time() {
    let broker = TestBroker::in_memory().await;
    let mut client = Client::connect(broker.address()).await;
    let config = Config { name: "max.connections".into(), value: Some("2".into()), ..Config::default() };
    let all = Resource { resource_type: 4, configs: vec![config], ..Resource::default() };
    let request = IncrementalAlterConfigsRequest { resources: vec![all], ..Default::default() };
    assert_eq!(client.ask(1, &request).await.responses[0].error_code, 0);
    let mut second = Client::connect(broker.address()).await;
    second.ask(9, &MetadataRequest::default()).await;
    let mut third = Client::connect(broker.address()).await;
    assert!(third.try_ask(9, &MetadataRequest::default()).await.is_err());
    Client::connect(broker.controller_address()).await.ask(3, &api_versions()).await;
}

fn api_versions() -> ApiVersionsRequest {
    ApiVersionsRequest {
        client_software_name: "testkit".into(),
        client_software_version: "1".into(),
        ..ApiVersionsRequest::default()
    }
}
