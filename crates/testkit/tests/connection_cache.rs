//! A connection caches its topics, permissions and quotas. Each change applies to its next Produce and its next Fetch.
//!
//! The test of a new login is in `token_groups.rs`.

use security::{Operation, PatternType, Permission, ResourceType};
use testkit::{Client, TestBroker, produce_request};
use types::{ErrorCode, Uuid};
use wire::alter_client_quotas_request::{Entity, Entry, Op};
use wire::create_acls_request::Creation;
use wire::delete_acls_request::Filter;
use wire::{
    AlterClientQuotasRequest, CreateAclsRequest, CreateTopicsRequest, DeleteAclsRequest, DeleteTopicsRequest,
    FetchRequest, ProduceRequest, create_topics_request, fetch_request,
};

const TOPIC: &str = "orders";
/// The last version of Produce and of Fetch that names topics. The next one has their ids.
const BY_NAME: i16 = 12;
const BY_ID: i16 = 13;

pub(crate) const ALLOWED: [ErrorCode; 2] = [ErrorCode::None; 2];
pub(crate) const DENIED: [ErrorCode; 2] = [ErrorCode::TopicAuthorizationFailed; 2];

pub(crate) async fn create_topic(admin: &mut Client) -> Uuid {
    let topic = create_topics_request::Topic {
        name: TOPIC.into(),
        num_partitions: 1,
        replication_factor: 1,
        ..Default::default()
    };
    let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 10_000, ..Default::default() };
    let response = admin.ask(7, &request).await;
    assert_eq!(response.topics[0].error_code, 0);
    response.topics[0].topic_id
}

/// Lets the principal write and read the topic.
pub(crate) async fn allow(admin: &mut Client, principal: &str) {
    let creations = [Operation::Write, Operation::Read].map(|operation| Creation {
        resource_type: ResourceType::Topic.code(),
        resource_name: TOPIC.into(),
        resource_pattern_type: PatternType::Literal.code(),
        principal: principal.into(),
        host: "*".into(),
        operation: operation.code(),
        permission_type: Permission::Allow.code(),
        ..Default::default()
    });
    let response = admin.ask(3, &CreateAclsRequest { creations: creations.to_vec(), ..Default::default() }).await;
    assert!(response.results.iter().all(|result| result.error_code == 0), "{response:?}");
}

async fn revoke(admin: &mut Client, operation: Operation) {
    let filter = Filter {
        resource_type_filter: ResourceType::Topic.code(),
        resource_name_filter: None,
        pattern_type_filter: PatternType::Literal.code(),
        principal_filter: None,
        host_filter: None,
        operation: operation.code(),
        permission_type: Permission::Allow.code(),
        ..Default::default()
    };
    let response = admin.ask(3, &DeleteAclsRequest { filters: vec![filter], ..Default::default() }).await;
    assert_eq!(response.filter_results[0].matching_acls.len(), 1);
}

/// `None` is the default user.
async fn set_quota(admin: &mut Client, user: Option<&str>, key: &str, value: f64) {
    let entity = Entity { entity_type: "user".into(), entity_name: user.map(Into::into), ..Default::default() };
    let op = Op { key: key.into(), value, ..Default::default() };
    let entry = Entry { entity: vec![entity], ops: vec![op], ..Default::default() };
    let response = admin.ask(1, &AlterClientQuotasRequest { entries: vec![entry], ..Default::default() }).await;
    assert_eq!(response.entries[0].error_code, 0);
}

/// One record of 2,000 bytes, to the topic with this id or else by name.
fn produce(id: Option<Uuid>) -> ProduceRequest {
    let mut request = produce_request(if id.is_some() { "" } else { TOPIC }, 0, &[&"x".repeat(2_000)]);
    request.topic_data[0].topic_id = id.unwrap_or_default();
    request
}

fn fetch(id: Option<Uuid>) -> FetchRequest {
    let topic = fetch_request::Topic {
        topic: if id.is_some() { "" } else { TOPIC }.into(),
        topic_id: id.unwrap_or_default(),
        partitions: vec![fetch_request::Partition { partition_max_bytes: 1 << 20, ..Default::default() }],
        ..Default::default()
    };
    FetchRequest { max_bytes: 1 << 20, session_epoch: -1, topics: vec![topic], ..Default::default() }
}

/// The errors of a Produce and a Fetch.
pub(crate) async fn produce_and_fetch(client: &mut Client, id: Option<Uuid>) -> [ErrorCode; 2] {
    let version = if id.is_some() { BY_ID } else { BY_NAME };
    let produced = client.ask(version, &produce(id)).await;
    let fetched = client.ask(version, &fetch(id)).await;
    [produced.responses[0].partition_responses[0].error_code, fetched.responses[0].partitions[0].error_code]
        .map(ErrorCode::from_code)
}

/// A broker with the topic, the topic's id, and connections of the admin and of alice. Alice's cache is warm.
async fn start() -> (TestBroker, Uuid, Client, Client) {
    let broker = TestBroker::secured_with(&[]).await;
    let mut admin = Client::login(broker.sasl_address(), "admin").await;
    let id = create_topic(&mut admin).await;
    allow(&mut admin, "User:alice").await;

    let mut alice = Client::login(broker.sasl_address(), "alice").await;
    for id in [None, Some(id), None, Some(id)] {
        assert_eq!(produce_and_fetch(&mut alice, id).await, ALLOWED);
    }
    (broker, id, admin, alice)
}

#[tokio::test(start_paused = true)]
async fn revoked_acl_applies_to_the_next_request() {
    testkit::simulate();
    let (_broker, id, mut admin, mut alice) = start().await;

    // The cached permission to write must not allow a read.
    revoke(&mut admin, Operation::Read).await;
    for id in [None, Some(id)] {
        assert_eq!(produce_and_fetch(&mut alice, id).await, [ErrorCode::None, ErrorCode::TopicAuthorizationFailed]);
    }

    revoke(&mut admin, Operation::Write).await;
    for id in [None, Some(id)] {
        assert_eq!(produce_and_fetch(&mut alice, id).await, DENIED);
    }
}

#[tokio::test(start_paused = true)]
async fn revoked_acl_applies_to_an_idle_partition_of_a_fetch_session() {
    testkit::simulate();
    let (_broker, id, mut admin, mut alice) = start().await;

    let mut at_end = FetchRequest { session_epoch: 0, ..fetch(Some(id)) };
    at_end.topics[0].partitions[0].fetch_offset = 4;
    let session_id = alice.ask(BY_ID, &at_end).await.session_id;
    let incremental = |session_epoch| FetchRequest { session_id, session_epoch, topics: Vec::new(), ..fetch(None) };
    let unchanged = alice.ask(BY_ID, &incremental(1)).await;
    assert_eq!(unchanged.error_code, 0);
    assert!(unchanged.responses.is_empty(), "{unchanged:?}");

    revoke(&mut admin, Operation::Read).await;
    let denied = alice.ask(BY_ID, &incremental(2)).await;
    assert_eq!(denied.responses[0].partitions[0].error_code, ErrorCode::TopicAuthorizationFailed.code());
}

#[tokio::test(start_paused = true)]
async fn new_quota_applies_to_the_next_request() {
    testkit::simulate();
    for key in ["producer_byte_rate", "consumer_byte_rate"] {
        let (_broker, _, mut admin, mut alice) = start().await;
        let mut throttle_time_ms = async || match key {
            "producer_byte_rate" => alice.ask(BY_NAME, &produce(None)).await.throttle_time_ms,
            _ => alice.ask(BY_NAME, &fetch(None)).await.throttle_time_ms,
        };

        // A connection caches its quotas only while the cluster has one.
        set_quota(&mut admin, None, key, 1e9).await;
        for _ in 0..2 {
            assert_eq!(throttle_time_ms().await, 0, "{key}");
        }

        set_quota(&mut admin, Some("alice"), key, 100.0).await;
        assert!(throttle_time_ms().await > 0, "{key}");
    }
}

#[tokio::test(start_paused = true)]
async fn recreated_topic_applies_to_the_next_request() {
    testkit::simulate();
    let (_broker, old_id, mut admin, mut alice) = start().await;

    let delete = DeleteTopicsRequest { topic_names: vec![TOPIC.into()], timeout_ms: 10_000, ..Default::default() };
    assert_eq!(admin.ask(5, &delete).await.responses[0].error_code, 0);
    let new_id = create_topic(&mut admin).await;

    let produced = alice.ask(BY_NAME, &produce(None)).await;
    assert_eq!(produced.responses[0].partition_responses[0].error_code, 0);
    assert_eq!(produced.responses[0].partition_responses[0].base_offset, 0);
    let fetched = alice.ask(BY_NAME, &fetch(None)).await;
    assert_eq!(fetched.responses[0].partitions[0].high_watermark, 1);

    assert_eq!(produce_and_fetch(&mut alice, Some(old_id)).await, [ErrorCode::UnknownTopicId; 2]);
    assert_eq!(produce_and_fetch(&mut alice, Some(new_id)).await, ALLOWED);
}
