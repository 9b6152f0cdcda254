//! What workers report to the cluster's history of changes.

use activity::history::{self, Change, ChangeQuery, kind};
use serde_json::json;
use testkit::{TestBroker, wait_until};
use vltava_client::{Admin, AdminConfig, ClientConfig, SecurityProtocol};

use crate::harness::{Api, QUICK_GROUPS, counter};
use crate::security::JAAS;

const HISTORY: (&str, &str) = ("vltava.history.enable", "true");

/// Waits for this number of changes of connectors, and returns all of them, the oldest first.
async fn changes(client: ClientConfig, count: usize) -> Vec<Change> {
    let admin = Admin::new(AdminConfig::new(client)).unwrap();
    let query = ChangeQuery { kind: Some(kind::CONNECTOR.to_owned()), limit: 1_000, ..ChangeQuery::default() };
    let read = async || history::read(&admin, &query, &|_| {}).await.unwrap().changes;
    let mut changes = wait_until("the history has the changes", read, |found| found.len() >= count).await;
    changes.reverse();
    changes
}

fn line(change: &Change) -> String {
    let values = change
        .differences()
        .map(|(key, before, after)| format!("; {key}: {} > {}", before.unwrap_or("none"), after.unwrap_or("none")));
    format!("{} {} {} {}{}", change.user, change.outcome, change.action, change.name, String::from_iter(values))
}

#[tokio::test(flavor = "multi_thread")]
async fn each_change_and_each_denial_is_recorded_once_and_without_secrets() {
    let broker = TestBroker::secured_with(&[QUICK_GROUPS[0], QUICK_GROUPS[1], HISTORY]).await;
    let set = [
        ("security.protocol", "SASL_PLAINTEXT"),
        ("sasl.mechanism", "PLAIN"),
        ("sasl.jaas.config", JAAS),
        ("super.users", "User:admin"),
    ];
    let leader = Api::joined(broker.sasl_address(), &set).await;
    let mut api = Api::joined(broker.sasl_address(), &set).await;

    api.user = Some("admin");
    let login = r#"a.PlainLoginModule required username="me" password="classified-1";"#;
    let config = counter(json!({"pin": "classified-2", "url": "db://me:classified-3@host/x", "login": login}));
    api.expect(201, "POST /connectors", json!({"name": "c", "config": config, "initial_state": "STOPPED"})).await;
    api.expect(200, "PUT /connectors/c/config", config).await;
    api.expect(400, "PATCH /connectors/c/config", json!({"count": "many"})).await;
    api.expect(200, "PATCH /connectors/c/config", json!({"pin": "classified-4", "count": 0, "login": null})).await;
    for next in [1, 2] {
        let offsets = json!([{"partition": {"url": "db://me:classified-5@host"}, "offset": {"next": next}}]);
        api.expect(200, "PATCH /connectors/c/offsets", json!({"offsets": offsets})).await;
    }
    api.expect(400, "PATCH /connectors/c/offsets", json!({})).await;
    api.send(200, "DELETE /connectors/c/offsets").await;
    for (status, action) in [(202, "pause"), (202, "pause"), (202, "resume"), (204, "stop")] {
        api.send(status, &format!("PUT /connectors/c/{action}")).await;
    }

    api.user = Some("bob");
    api.send(403, "GET /connectors/c").await;
    api.expect(403, "PATCH /connectors/c/config", json!({"pin": "classified-6", "count": 9})).await;
    api.expect(403, "PUT /connectors/d/config", json!({"connector.class": "Absent", "pin": "classified-7"})).await;
    api.send(403, "PUT /connectors/c/pause").await;
    api.send(403, "DELETE /connectors/c").await;
    api.user = Some("admin");
    api.send(204, "DELETE /connectors/c").await;
    api.worker.stop().await;
    leader.worker.stop().await;

    let done = [
        "User:admin done create c; connector.class: none > Counter; \
         login: none > a.PlainLoginModule required username=[hidden]; pin: none > [hidden]; state: none > STOPPED; \
         topic: none > out; url: none > db://me:[hidden]@host/x",
        "User:admin done alter c; count: none > 0; login: a.PlainLoginModule required username=[hidden] > none; \
         pin: [hidden] > [hidden]",
        "User:admin done set-offsets c; url=db://me:[hidden]@host: none > next=1",
        "User:admin done set-offsets c; url=db://me:[hidden]@host: next=1 > next=2",
        "User:admin done delete-offsets c; url=db://me:[hidden]@host: next=2 > none",
        "User:admin done pause c; state: STOPPED > PAUSED",
        "User:admin done resume c; state: PAUSED > RUNNING",
        "User:admin done stop c; state: RUNNING > STOPPED",
        "User:admin done delete c; connector.class: Counter > none; count: 0 > none; pin: [hidden] > none; \
         topic: out > none; url: db://me:[hidden]@host/x > none",
    ];
    let denied = [
        "User:bob denied alter c; count: none > 9; pin: none > [hidden]",
        "User:bob denied create d; connector.class: none > Absent; pin: none > [hidden]",
        "User:bob denied pause c; state: none > PAUSED",
        "User:bob denied delete c",
    ];
    let mut client = ClientConfig::new(&broker.sasl_address().to_string());
    client.security_protocol = SecurityProtocol::SaslPlaintext;
    client.sasl_mechanism = "PLAIN".to_owned();
    client.sasl_username = Some("admin".to_owned());
    client.sasl_password = Some("admin-secret".to_owned().into());

    // Each worker reports in order, but the two do not wait for each other.
    let mut found = changes(client, done.len() + denied.len()).await;
    found.sort_by_key(|change| change.user.clone());
    assert_eq!(Vec::from_iter(found.iter().map(line)), [&done[..], &denied].concat());
    assert!(!json!(found).to_string().contains("classified"));
}

#[tokio::test(flavor = "multi_thread")]
async fn forwarded_change_names_its_caller_even_with_a_claimed_origin() {
    let broker = TestBroker::in_memory_with(&[QUICK_GROUPS[0], QUICK_GROUPS[1], HISTORY]).await;
    let leader = Api::joined(broker.address(), &[]).await;
    let follower = Api::joined(broker.address(), &[]).await;
    follower.worker.create_connector(counter(json!({"name": "c", "count": 0}))).await.unwrap();

    let request = |api: &Api, action: &str| api.client.put(format!("http://{}/connectors/c/{action}", api.id()));
    let paused = request(&follower, "pause").header("user-agent", "deploy/1.2");
    assert_eq!(paused.send().await.unwrap().status(), 202);
    let claim = json!(["User:alice", "192.0.2.1", "other/1"]).to_string();
    let resumed = request(&leader, "resume?forward=true").header("x-vltava-origin", claim);
    assert_eq!(resumed.send().await.unwrap().status(), 202);

    let found = changes(ClientConfig::new(&broker.address().to_string()), 3).await;
    let callers = Vec::from_iter(found.iter().map(|it| [&*it.action, &it.user, &it.address, &it.client]));
    let expected = [
        ["create", "", "", "a connector file of the worker"],
        ["pause", "User:ANONYMOUS", "127.0.0.1", "deploy/1.2"],
        ["resume", "User:ANONYMOUS", "192.0.2.1 via 127.0.0.1", "other/1"],
    ];
    assert_eq!(callers, expected);
}
