//! What the pages show before they delete, offboarding, and the mark of a group that keeps rebalancing.
#![allow(clippy::unwrap_used, reason = "a helper fails its test by panicking")]

use std::time::Duration;

use http_server::encode_segment;
use serde_json::json;
use testkit::{Client, TestBroker, eventually_eq, wait_until};
use vltava_client::{Admin, AdminConfig, CommittedOffset, ErrorCode, TopicPartition};
use wire::{ApiVersionsRequest, ConsumerGroupHeartbeatRequest, DescribeActivityRequest, MetadataRequest};

use crate::support::{self, MARKUP, admin, create_topic, open};
use crate::topics::produce;

const PROTECTION: &str = "vltava.deletion.protection.enable";

async fn commit(admin: &Admin, group: &str, topic: &str, offset: i64) {
    let offsets = [(TopicPartition::new(topic, 0), CommittedOffset::new(offset))];
    assert!(admin.alter_group_offsets(group, offsets).await.unwrap().values().all(Result::is_ok));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_users_are_shown_and_only_previewed_unprotected_topics_are_deleted() {
    let (broker, browser) = open().await;
    let admin = admin(&broker);
    for name in ["risk.a", "risk.b", "riskless"] {
        create_topic(&admin, name, 1).await;
    }
    assert!(!browser.html("/topics/risk.a/manage").await.contains("is in use"));
    produce(broker.address().to_string(), "risk.a", 1).await;
    commit(&admin, MARKUP, "risk.a", 0).await;
    browser.submit("/topics/risk.b/config", &[("key", PROTECTION), ("value", "true")]).await;

    for path in ["/topics/risk.a/manage", "/delete-topics?prefix=risk."] {
        let html = wait_until("the writer", async || browser.html(path).await, |it| it.contains(" wrote ")).await;
        assert!(html.contains("in use") && html.contains("onerror") && !html.contains("<img"), "{html}");
        assert!(!html.contains("riskless") && !html.contains(r#"name="topic" value="risk.b""#), "{html}");
    }
    assert!(browser.html("/topics/risk.b/manage").await.contains("is protected from deletion"));
    let page = browser.post("/topics/risk.b/delete", &[("confirm", "risk.b")]).await;
    assert!(page.status == 422 && page.text.contains("first run"), "{page:?}");

    create_topic(&admin, "risk.new", 1).await;
    let form = |confirm| [("prefix", "risk."), ("topic", "risk.a"), ("topic", "riskless"), ("confirm", confirm)];
    assert_eq!(browser.post("/delete-topics", &form("risk")).await.status, 422);
    assert!(browser.submit("/delete-topics", &form("risk.")).await.contains("Deleted 1 topic."));
    let left = admin.list_topics().await.unwrap().into_iter().filter(|it| !it.is_internal).map(|it| it.name);
    assert_eq!(Vec::from_iter(left), ["risk.b", "risk.new", "riskless"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lower_retention_is_saved_only_after_its_preview() {
    let (broker, browser) = open().await;
    let admin = admin(&broker);
    create_topic(&admin, "t", 1).await;
    produce(broker.address().to_string(), "t", 5).await;
    commit(&admin, MARKUP, "t", 2).await;
    assert!(browser.html("/topics/t/config?edit=retention.bytes").await.contains(r#"name="preview""#));

    let form = |value, preview| [("key", "retention.bytes"), ("value", value), ("preview", preview)];
    browser.submit("/topics/t/config", &form("1GiB", "true")).await;
    let html = browser.post("/topics/t/config", &form("0", "true")).await.text;
    assert!(html.contains("about 5 of 5 records") && html.contains("has not read 3 of them"), "{html}");
    assert!(html.contains("1073741824") && !html.contains(r#"name="preview""#) && !html.contains("<img"), "{html}");
    assert!(browser.submit("/topics/t/config", &form("0", "")).await.contains("retention.bytes is now 0"));

    create_topic(&admin, "inherits", 1).await;
    produce(broker.address().to_string(), "inherits", 2).await;
    let default = [("key", "log.retention.bytes"), ("value", "0"), ("scope", "cluster"), ("preview", "true")];
    assert!(browser.post("/brokers/1/config", &default).await.text.contains("inherits: about 2 of 2 records"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_committed_offset_links_to_records_with_and_without_lag() {
    let (broker, browser) = open().await;
    let admin = admin(&broker);
    create_topic(&admin, "t", 1).await;
    produce(broker.address().to_string(), "t", 5).await;
    for (offset, link, target) in
        [(2, "records/t/0/2", "Offset 2 of"), (5, "records/t?partition=0&amp;offset=4", "t/0/4")]
    {
        commit(&admin, "g", "t", offset).await;
        assert!(browser.html("/groups/g").await.contains(link), "{link}");
        assert!(browser.html(&format!("/{}", link.replace("&amp;", "&"))).await.contains(target), "{link}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn offboarding_removes_a_users_acls_and_connections_but_not_those_of_nodes() {
    let broker = TestBroker::secured_with(&[("super.users", "User:admin;User:alice")]).await;
    let browser = support::secured(&broker, &[]).await.login("admin").await;
    let user = [("name", "alice"), ("SCRAM-SHA-256", "true"), ("password", "p"), ("repeat", "p")];
    browser.submit("/security/create-user", &user).await;
    for (principal, pattern) in [("User:alice", "Literal"), ("User:alice", "Prefixed"), ("User:bob", "Literal")] {
        let acl = [("permission", "Allow"), ("resource_type", "Topic"), ("resource", "t"), ("READ", "true")];
        let form = [&acl[..], &[("principal", principal), ("pattern", pattern), ("host", "*")]].concat();
        browser.submit("/security/create-acl", &form).await;
    }
    let count = async |path| browser.json(path).await["acls"].as_array().unwrap().len();
    eventually_eq("the preview", async || count("/security/delete-acls?principal=User:alice").await, 2).await;
    assert_eq!(browser.post("/security/delete-acls", &[("principal", ""), ("confirm", "")]).await.status / 100, 4);
    let outdated = [("principal", "User:alice"), ("confirm", "User:alice"), ("shown", "1")];
    assert!(browser.post("/security/delete-acls", &outdated).await.text.contains("The ACLs have changed"));
    browser.submit("/security/delete-acls", &[("principal", "User:alice"), ("confirm", "User:alice")]).await;
    eventually_eq("the other principal's ACL", async || count("/security/acls").await, 1).await;

    let mut alice = Client::login(broker.sasl_address(), "alice").await;
    let mut bob = Client::login(broker.sasl_address(), "bob").await;
    let mut node = Client::login(broker.sasl_address(), "alice").await;
    let versions = ApiVersionsRequest {
        client_software_name: "vltava-node".into(),
        client_software_version: "1".into(),
        ..Default::default()
    };
    let metadata = MetadataRequest::default();
    node.ask(3, &versions).await;
    node.ask(1, &metadata).await;

    let mut request = DescribeActivityRequest::default();
    request.set_disconnect("User:admin");
    let of_bob = Admin::new(AdminConfig::new(support::client_of(&broker, "bob"))).unwrap();
    let id = of_bob.describe_cluster(false).await.unwrap().nodes[0].node.id;
    let denied = of_bob.describe_activity(&[id], &request).await.remove(&id).unwrap().unwrap_err();
    assert_eq!(denied.code(), Some(ErrorCode::ClusterAuthorizationFailed));

    let html = browser.submit("/security/users/alice/delete", &[("confirm", "alice")]).await;
    assert!(html.contains("Deleted the user alice.") && html.contains("keeps 1 that come from nodes"), "{html}");
    // This connection has authenticated with PLAIN, so the deletion alone would not close it.
    assert!(alice.receive_raw().await.is_none());
    node.ask(1, &metadata).await;
    bob.ask(1, &metadata).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_whose_member_keeps_leaving_is_marked_with_its_client() {
    let (broker, browser) = open().await;
    create_topic(&admin(&broker), "t", 1).await;
    commit(&admin(&broker), MARKUP, "t", 0).await;
    let mut client = Client::connect(broker.address()).await;
    let heartbeat = |member_epoch| ConsumerGroupHeartbeatRequest {
        group_id: MARKUP.into(),
        member_id: "opaque".into(),
        member_epoch,
        rebalance_timeout_ms: 300_000,
        subscribed_topic_names: Some(vec!["t".into()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };

    let path = format!("/groups/{}", encode_segment(MARKUP));
    assert_eq!(client.ask(1, &heartbeat(0)).await.error_code, 0);
    for round in 0..3 {
        assert!(!browser.html(&path).await.contains("keeps rebalancing"));
        // Rebalances within two seconds count once.
        tokio::time::sleep(Duration::from_millis(round.min(1) * 2_100)).await;
        for epoch in [-1, 0] {
            assert_eq!(client.ask(1, &heartbeat(epoch)).await.error_code, 0);
        }
    }

    for page in ["/groups".to_owned(), format!("{path}/members"), path.clone()] {
        let html = browser.html(&page).await;
        assert!(
            html.contains("keeps rebalancing") && html.contains("leave and join") && !html.contains("<img"),
            "{page}"
        );
    }
    let left = browser.json(&format!("{path}/rebalances")).await["rebalances"][1].take();
    assert_eq!([&left["reason"], &left["client_id"]], [&json!("the member left"), &json!("testkit")]);
}
