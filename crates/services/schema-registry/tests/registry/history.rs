//! What registries report to the cluster's history of changes.

use std::collections::BTreeSet;
use std::sync::Arc;

use activity::history::{self, Change, ChangeQuery, kind};
use http_server::access::Origin;
use http_server::{Caller, Grant};
use reqwest::header::{HeaderMap, HeaderValue};
use runtime::Random;
use security::{Authorizer, Operation, Principal, ResourceType};
use serde_json::Value::Null;
use serde_json::json;
use testkit::{TestBroker, wait_until};
use vltava_client::{Admin, AdminConfig, ClientConfig, SecurityProtocol};

use crate::harness::{Api, admin, record, start};
use crate::security::{start_as, user};

const HISTORY: [(&str, &str); 1] = [("vltava.history.enable", "true")];

fn super_user(broker: &TestBroker) -> Admin {
    let mut client = ClientConfig::new(&broker.sasl_address().to_string());
    client.security_protocol = SecurityProtocol::SaslPlaintext;
    client.sasl_mechanism = "PLAIN".to_owned();
    client.sasl_username = Some("admin".to_owned());
    client.sasl_password = Some("admin-secret".to_owned().into());
    Admin::new(AdminConfig::new(client)).expect("valid settings")
}

/// Waits for this number of changes of schemas, and returns all of them, the oldest first.
async fn changes(admin: &Admin, count: usize) -> Vec<Change> {
    let query = ChangeQuery { kind: Some(kind::SCHEMA.to_owned()), limit: 1_000, ..ChangeQuery::default() };
    let read = async || history::read(admin, &query, &|_| {}).await.expect("a broker responds").changes;
    let mut changes = wait_until("the history has the changes", read, |found| found.len() >= count).await;
    changes.reverse();
    changes
}

fn line(change: &Change) -> String {
    let values = change
        .differences()
        .map(|(key, before, after)| format!("; {key}: {} > {}", before.unwrap_or("none"), after.unwrap_or("none")));
    format!("{} {} {} '{}'{}", change.user, change.outcome, change.action, change.name, String::from_iter(values))
}

#[tokio::test(flavor = "multi_thread")]
async fn each_change_and_each_denial_is_recorded_once_with_its_caller() {
    let broker = TestBroker::secured_with(&HISTORY).await;
    let writer = start_as(&broker, "admin", &[]).await;
    let follower = start_as(&broker, "admin", &[("leader.eligibility", "false")]).await;
    user(&writer, "admin").register("s", record(&[])).await;

    let root = user(&follower, "admin");
    root.register("s", record(&[])).await;
    root.ok("PUT /config/s", json!({"compatibility": "NONE"})).await;
    root.ok("PUT /config/s", json!({"compatibility": "NONE"})).await;
    root.register("s", record(&["a"])).await;
    root.fails("POST /subjects/s/versions", json!({"schema": "{"}), 42201).await;
    root.ok("PUT /config/s", json!({"defaultMetadata": {"properties": {"pin": "classified"}}})).await;
    root.delete("/subjects/s/versions/1").await;
    root.delete("/subjects/s").await;
    root.delete("/subjects/s?permanent=true").await;
    root.ok("PUT /mode", json!({"mode": "READONLY"})).await;
    writer.stop().await;

    let bob = user(&follower, "bob");
    bob.fails("GET /subjects/s/versions", Null, 40301).await;
    bob.fails("PUT /config", json!({"compatibility": "NONE"}), 40301).await;
    follower.stop().await;

    let expected = [
        "User:admin done register 's'; version 1: none > id 1, AVRO",
        "User:admin done alter 's'; compatibility: none > NONE",
        "User:admin done register 's'; version 2: none > id 2, AVRO",
        "User:admin done alter 's'; defaultMetadata: none > [hidden]",
        "User:admin done delete 's'; version 1: id 1, AVRO > id 1, AVRO, soft-deleted",
        "User:admin done delete 's'; version 2: id 2, AVRO > id 2, AVRO, soft-deleted",
        "User:admin done delete 's'; compatibility: NONE > none; defaultMetadata: [hidden] > none; \
         version 1: id 1, AVRO, soft-deleted > none; version 2: id 2, AVRO, soft-deleted > none",
        "User:admin done alter ''; mode: none > READONLY",
        "User:bob denied alter ''; compatibility: none > NONE",
    ];
    let found = changes(&super_user(&broker), expected.len()).await;
    assert_eq!(Vec::from_iter(found.iter().map(line)), expected);
    for change in found {
        assert_eq!((&*change.address, change.reported_by.as_deref()), ("127.0.0.1", Some("User:admin")));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_schema_that_several_clients_register_at_once_is_one_change() {
    let broker = TestBroker::in_memory_with(&HISTORY).await;
    let registries = [start(&broker, &[]).await, start(&broker, &[("leader.eligibility", "false")]).await];
    let apis = [Api::of(&registries[0]), Api::of(&registries[1])];
    apis[0].register("first", record(&[])).await;

    let random = Random::seeded(1);
    let mut subjects = BTreeSet::from(["first".to_owned()]);
    let mut clients = Vec::new();
    for _ in 0..40 {
        let subject = format!("s{}", random.next_u64() % 8);
        let api = apis[random.next_u64() as usize % 2].clone();
        subjects.insert(subject.clone());
        clients.push(tokio::spawn(async move { api.register(&subject, record(&[])).await }));
    }
    for client in clients {
        client.await.unwrap();
    }
    apis[1].register("the-last", record(&[])).await;
    subjects.insert("the-last".to_owned());

    let mut found = Vec::from_iter(changes(&admin(&broker), subjects.len()).await.into_iter().map(|it| it.name));
    found.sort();
    assert_eq!(found, Vec::from_iter(subjects));
}

#[tokio::test(flavor = "multi_thread")]
async fn reports_wait_until_the_registry_may_write_the_history() {
    let broker = TestBroker::secured_with(&HISTORY).await;
    for operation in [Operation::Create, Operation::Read, Operation::Write, Operation::DescribeConfigs] {
        broker.allow("alice", operation, ResourceType::Topic, "_schemas").await;
    }
    broker.allow("alice", Operation::Write, ResourceType::TransactionalId, "*").await;
    let registry = start_as(&broker, "alice", &[("http.authentication", "none")]).await;
    assert_eq!(Api::of(&registry).register("s", record(&[])).await, 1);

    let admin = super_user(&broker);
    assert_eq!(changes(&admin, 0).await, []);
    broker.allow("alice", Operation::Write, ResourceType::Topic, types::CHANGE_HISTORY).await;
    let found = changes(&admin, 1).await;
    assert_eq!(line(&found[0]), "User:ANONYMOUS done register 's'; version 1: none > id 1, AVRO");
    assert_eq!(found[0].reported_by.as_deref(), Some("User:alice"));
}

#[test]
fn only_an_instance_with_a_certificate_may_name_another_user() {
    let caller = |user: &str, host: u8, authorization: Option<&'static str>| {
        let grant = Grant { principal: Principal::user(user), authorizer: Arc::new(Authorizer::AllowEveryone) };
        Caller::new(grant, [192, 0, 2, host].into(), authorization.map(HeaderValue::from_static))
    };
    let forwarded = Origin::of(&caller("žofie\x7f\n", 1, None), &HeaderMap::new(), "_schemas").headers();

    for (sender, authorization, expected) in [
        ("registry", None, "User:žofie\x7f\n"),
        ("bob", Some("Basic Ym9iOng="), "User:bob"),
        ("ANONYMOUS", None, "User:ANONYMOUS"),
    ] {
        let change = Origin::of(&caller(sender, 2, authorization), &forwarded, "_schemas").change("", "", "");
        let voucher = if sender == "registry" { "User:registry at " } else { "" };
        assert_eq!([&change.user, &change.address], [expected, &format!("192.0.2.1 via {voucher}192.0.2.2")]);
    }
}
