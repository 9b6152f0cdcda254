//! ACLs over the wire: they are created, described, enforced at once, deleted, and kept across a restart.

use testkit::{Client, TestBroker, produce_request};
use types::ErrorCode;
use wire::create_acls_request::Creation;
use wire::delete_acls_request::Filter;
use wire::{CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest, InitProducerIdRequest};

const TOPIC: i8 = 2;
const CLUSTER: i8 = 4;
const LITERAL: i8 = 3;
const PREFIXED: i8 = 4;
const WRITE: i8 = 4;
const DENY: i8 = 2;
const ALLOW: i8 = 3;
const ANY: i8 = 1;

fn code(number: i16) -> ErrorCode {
    ErrorCode::from_code(number)
}

fn entry(name: &str, pattern: i8, principal: &str, operation: i8, permission: i8) -> Creation {
    Creation {
        resource_type: TOPIC,
        resource_name: name.into(),
        resource_pattern_type: pattern,
        principal: principal.into(),
        host: "*".into(),
        operation,
        permission_type: permission,
        ..Creation::default()
    }
}

async fn create(client: &mut Client, creations: Vec<Creation>) -> Vec<ErrorCode> {
    let answer = client.ask(3, &CreateAclsRequest { creations, ..Default::default() }).await;
    answer.results.iter().map(|result| code(result.error_code)).collect()
}

fn everything() -> DescribeAclsRequest {
    DescribeAclsRequest {
        resource_type_filter: ANY,
        resource_name_filter: None,
        pattern_type_filter: ANY,
        principal_filter: None,
        host_filter: None,
        operation: ANY,
        permission_type: ANY,
        ..Default::default()
    }
}

async fn described(client: &mut Client, request: &DescribeAclsRequest) -> Vec<(String, i8, usize)> {
    let answer = client.ask(3, request).await;
    assert_eq!(answer.error_code, 0, "{answer:?}");
    let resources = answer.resources.iter();
    resources.map(|it| (it.resource_name.to_string(), it.pattern_type, it.acls.len())).collect()
}

async fn write(client: &mut Client, topic: &str) -> ErrorCode {
    let answer = client.ask(9, &produce_request(topic, 0, &["x"])).await;
    code(answer.responses[0].partition_responses[0].error_code)
}

async fn topics(client: &mut Client, names: &[&str]) {
    let topics = names.iter().map(|name| wire::create_topics_request::Topic {
        name: (*name).into(),
        num_partitions: 1,
        replication_factor: 1,
        ..Default::default()
    });
    let answer = client.ask(5, &wire::CreateTopicsRequest { topics: topics.collect(), ..Default::default() }).await;
    assert!(answer.topics.iter().all(|topic| topic.error_code == 0), "{answer:?}");
}

#[tokio::test(start_paused = true)]
async fn acls_apply_from_their_response_on_and_after_a_restart() {
    testkit::simulate();
    let broker = TestBroker::secured_with(&[]).await;
    let mut admin = Client::login(broker.sasl_address(), "admin").await;
    let mut alice = Client::login(broker.sasl_address(), "alice").await;
    topics(&mut admin, &["orders", "orders-secret", "other"]).await;
    assert_eq!(write(&mut alice, "orders").await, ErrorCode::TopicAuthorizationFailed);
    let entries = vec![
        entry("orders", PREFIXED, "User:alice", WRITE, ALLOW),
        entry("orders-secret", LITERAL, "User:*", WRITE, DENY),
    ];
    assert_eq!(create(&mut admin, entries.clone()).await, [ErrorCode::None; 2]);
    assert_eq!(create(&mut admin, entries).await, [ErrorCode::None; 2], "what is there already is no error");
    let expected = [("orders".to_owned(), PREFIXED, 1), ("orders-secret".to_owned(), LITERAL, 1)];
    let mut found = described(&mut admin, &everything()).await;
    found.sort();
    assert_eq!(found, expected);

    let broker = broker.restart().await;
    let mut admin = Client::login(broker.sasl_address(), "admin").await;
    let mut alice = Client::login(broker.sasl_address(), "alice").await;
    assert_eq!(write(&mut alice, "orders").await, ErrorCode::None);
    assert_eq!(write(&mut alice, "orders-secret").await, ErrorCode::TopicAuthorizationFailed);
    assert_eq!(write(&mut alice, "other").await, ErrorCode::TopicAuthorizationFailed);
    assert_eq!(write(&mut admin, "orders-secret").await, ErrorCode::None, "nothing is denied to a super user");
    let ids = alice
        .ask(
            4,
            &InitProducerIdRequest {
                transactional_id: None,
                producer_id: -1,
                producer_epoch: -1,
                ..Default::default()
            },
        )
        .await;
    assert_eq!(ids.error_code, 0, "who may write to some topic may be idempotent");

    let filter = Filter {
        resource_type_filter: TOPIC,
        resource_name_filter: Some("orders-secret".into()),
        pattern_type_filter: 2,
        principal_filter: None,
        host_filter: None,
        operation: ANY,
        permission_type: ANY,
        ..Filter::default()
    };
    let unknown = Filter { operation: 0, ..filter.clone() };
    let request = DeleteAclsRequest { filters: vec![filter, unknown], ..Default::default() };
    let answer = admin.ask(3, &request).await;
    assert_eq!(answer.filter_results[0].matching_acls.len(), 2, "both would decide about this name");
    assert_eq!(code(answer.filter_results[1].error_code), ErrorCode::InvalidRequest);
    assert!(described(&mut admin, &everything()).await.is_empty());
    assert_eq!(write(&mut alice, "orders").await, ErrorCode::TopicAuthorizationFailed);
}

#[tokio::test(start_paused = true)]
async fn changed_acls_apply_to_the_next_request_of_a_connection() {
    testkit::simulate();
    let broker = TestBroker::secured_with(&[]).await;
    let mut admin = Client::login(broker.sasl_address(), "admin").await;
    let mut alice = Client::login(broker.sasl_address(), "alice").await;
    topics(&mut admin, &["orders"]).await;
    let allowed = entry("orders", LITERAL, "User:alice", WRITE, ALLOW);
    let every_entry = Filter {
        resource_type_filter: ANY,
        resource_name_filter: None,
        pattern_type_filter: ANY,
        principal_filter: None,
        host_filter: None,
        operation: ANY,
        permission_type: ANY,
        ..Filter::default()
    };
    let delete = DeleteAclsRequest { filters: vec![every_entry], ..Default::default() };
    for _ in 0..3 {
        assert_eq!(write(&mut alice, "orders").await, ErrorCode::TopicAuthorizationFailed);
        assert_eq!(write(&mut alice, "orders").await, ErrorCode::TopicAuthorizationFailed);
        assert_eq!(create(&mut admin, vec![allowed.clone()]).await, [ErrorCode::None]);
        assert_eq!(write(&mut alice, "orders").await, ErrorCode::None);
        // The second request uses the connection's cached decision.
        assert_eq!(write(&mut alice, "orders").await, ErrorCode::None);
        assert_eq!(admin.ask(3, &delete).await.filter_results[0].matching_acls.len(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn address_ranges_allow_and_deny_their_clients() {
    testkit::simulate();
    let broker = TestBroker::secured_with(&[]).await;
    let mut admin = Client::login(broker.sasl_address(), "admin").await;
    topics(&mut admin, &["orders"]).await;
    let mut alice = Client::login(broker.sasl_address(), "alice").await;
    let denied = ErrorCode::TopicAuthorizationFailed;
    for (range, permission, then) in [
        ("10.0.0.0/8", ALLOW, denied),
        ("127.0.0.0/8", ALLOW, ErrorCode::None),
        ("127.0.0.128/25", DENY, ErrorCode::None),
        ("127.0.0.0/25", DENY, denied),
    ] {
        let rule = Creation { host: range.into(), ..entry("orders", LITERAL, "User:alice", WRITE, permission) };
        assert_eq!(create(&mut admin, vec![rule]).await, [ErrorCode::None]);
        assert_eq!(write(&mut alice, "orders").await, then, "after {range}");
    }
}

#[tokio::test(start_paused = true)]
async fn invalid_acls_are_rejected_individually() {
    testkit::simulate();
    let broker = TestBroker::secured_with(&[]).await;
    let mut admin = Client::login(broker.sasl_address(), "admin").await;
    let good = || entry("t", LITERAL, "User:alice", WRITE, ALLOW);
    let entries = vec![
        good(),
        Creation { resource_name: "".into(), ..good() },
        Creation { resource_type: CLUSTER, ..good() },
        Creation { principal: "alice".into(), ..good() },
        Creation { host: "10.0.0.0/33".into(), ..good() },
        Creation { resource_pattern_type: 2, ..good() },
        Creation { operation: ANY, ..good() },
        Creation { permission_type: 0, ..good() },
    ];
    let refused = ErrorCode::InvalidRequest;
    let expected = [ErrorCode::None, refused, refused, refused, refused, refused, refused, refused];
    assert_eq!(create(&mut admin, entries).await, expected);
    assert_eq!(described(&mut admin, &everything()).await.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn user_without_alter_on_the_cluster_neither_sees_nor_changes_acls() {
    testkit::simulate();
    let broker = TestBroker::secured_with(&[]).await;
    let mut alice = Client::login(broker.sasl_address(), "alice").await;
    let denied = ErrorCode::ClusterAuthorizationFailed;
    assert_eq!(create(&mut alice, vec![entry("t", LITERAL, "User:alice", WRITE, ALLOW)]).await, [denied]);
    assert_eq!(code(alice.ask(3, &everything()).await.error_code), denied);
    let request = DeleteAclsRequest { filters: vec![Filter::default()], ..Default::default() };
    assert_eq!(code(alice.ask(3, &request).await.filter_results[0].error_code), denied);
}

#[tokio::test(start_paused = true)]
async fn without_an_authorizer_there_are_no_acls() {
    testkit::simulate();
    let broker = TestBroker::in_memory().await;
    let mut client = Client::connect(broker.address()).await;
    let disabled = ErrorCode::SecurityDisabled;
    assert_eq!(create(&mut client, vec![entry("t", LITERAL, "User:a", WRITE, ALLOW)]).await, [disabled]);
    assert_eq!(code(client.ask(3, &everything()).await.error_code), disabled);
}
