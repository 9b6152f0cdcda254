//! The overview, the clients and the operations pages.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use testkit::{
    Client, TestBroker, TestCluster, TransactionalProducer, Versions, eventually_eq, produce_request, wait_until,
};
use vltava_client::{
    Admin, AdminConfig, ClientConfig, ConfigChange, ConfigResource, Execution, NewTopic, TopicPartition,
};

use crate::support::{self, MARKUP};

/// One field of each row.
fn column<'a>(rows: &'a Value, field: &str) -> Vec<&'a Value> {
    rows.as_array().expect("a list").iter().map(|row| &row[field]).collect()
}

/// Returns when every broker serves the topic.
async fn create(cluster: &TestCluster, name: &str, replicas: &[i32], min_isr: &str) {
    let topic = NewTopic::assigned(name, BTreeMap::from([(0, replicas.to_vec())]));
    support::create_in_cluster(cluster, topic.config("min.insync.replicas", min_isr)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_node_is_named_as_the_cause_on_every_page() {
    let mut cluster = TestCluster::combined(3).start().await;
    create(&cluster, "orders", &[3, 1, 2], "2").await;
    let browser = support::start(&cluster.address(1).to_string(), &[]).await;
    eventually_eq("the cluster is healthy", async || browser.json("/").await["health"]["tone"].clone(), "ok").await;
    let overview = browser.json("/").await;
    assert_eq!((&overview["running_brokers"], &overview["quorum"]["voters"]), (&json!(3), &json!(3)));
    assert_eq!(browser.html("/").await.matches("<figure class=\"chart\">").count(), 4);
    let verdicts = async || browser.json("/operations/safe-to-stop").await;
    wait_until("every node is safe to stop", verdicts, |it| column(&it["nodes"], "is_safe") == [true; 3]).await;

    cluster.kill(3).await;
    let has_effects = |html: &String| {
        let is_explained =
            html.contains("Clients are not affected.") && html.contains("href=\"manual/replace-a-machine\"");
        is_explained
            && html.contains("Broker 3 is down.")
            && html.contains("Effect</span> Partitions are under-replicated")
    };
    wait_until("the cause is named", async || browser.html("/").await, has_effects).await;
    assert!(browser.html("/manual/replace-a-machine").await.contains("<h2 id=\"steps\">Steps</h2>"));
    cluster.await_metadata().await;
    let overview = browser.json("/").await;
    assert_eq!((&overview["running_brokers"], &overview["partitions"]), (&json!(2), &json!(1)));
    assert!(browser.html("/clients").await.contains("The clients of broker 3"));
    assert!(overview["graphs"]["notes"][0].as_str().unwrap().contains("lack broker 3"), "{overview}");
    assert!(overview["missing"].to_string().contains("lack broker 3"), "{overview}");
    let events = browser.html("/operations?q=election+orders-0").await;
    assert!(events.contains("Leadership moved from broker 3") && events.contains("Broker 3 was fenced"), "{events}");
    // A running voter can lag for a moment, and no node is safe to stop then.
    let query = async || browser.json("/operations/safe-to-stop").await;
    let is_settled = |page: &Value| {
        column(&page["nodes"], "is_safe") == [false, false, true]
            && column(&page["nodes"][0]["findings"], "check").len() == 2
    };
    let nodes = wait_until("only the dead node is safe to stop", query, is_settled).await;
    let health = browser.html("/operations/health").await;
    assert_eq!(column(&nodes["nodes"][0]["findings"], "check"), ["under-min-isr", "quorum-majority"]);
    assert!(health.contains("is not healthy") && health.contains("--cluster-id="), "{health}");
    assert!(!health.contains("data-copy=\"vltava format"), "formatting is only for a lost machine: {health}");
    assert!(health.contains("href=\"manual/replace-a-machine\"") && !health.contains("cluster drain"), "{health}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_throttled_reassignment_shows_what_is_left_to_copy() {
    let cluster = TestCluster::separate(1, 2).start().await;
    let admin = Admin::new(AdminConfig::new(cluster.bootstrap_servers())).expect("valid settings");
    let browser = support::start(&cluster.bootstrap_servers(), &[]).await;
    assert!(browser.html("/operations/reassignments").await.contains("No reassignment is in progress"));
    create(&cluster, "big", &[1], "1").await;
    let (mut client, batch) =
        (Client::connect(cluster.address(1)).await, produce_request("big", 0, &[&"x".repeat(900_000)]));
    for _ in 0..5 {
        let write = async || client.ask(9, &batch).await.responses[0].partition_responses[0].error_code;
        eventually_eq("the batch is written", write, 0).await;
    }
    let throttles = [
        (ConfigResource::topic("big"), vec![ConfigChange::set("leader.replication.throttled.replicas", "*")]),
        (ConfigResource::broker(1), vec![ConfigChange::set("leader.replication.throttled.rate", "1")]),
    ];
    assert!(admin.alter_configs(throttles, Execution::Apply).await.values().all(Result::is_ok));
    cluster.await_metadata().await;
    admin.alter_partition_reassignments([(TopicPartition::new("big", 0), Some(vec![2]))]).await;

    let row = async || browser.json("/operations/reassignments").await["reassignments"][0].clone();
    wait_until("the new replica is reported", &row, |it| it["copies"][0]["progress"].is_number()).await;
    let row = row().await;
    assert_eq!((&row["from"], &row["to"]), (&json!([1]), &json!([2])));
    assert!(row["copies"][0]["progress"].as_f64() < Some(1.0) && row["size_bytes"].as_i64() > Some(4_500_000), "{row}");
    assert!(browser.html("/operations/reassignments").await.contains("records behind"));
    assert_eq!(browser.json("/").await["health"]["tone"], "ok", "a replica that is being added is not missing");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn open_and_hanging_transactions_are_told_apart() {
    let broker = TestBroker::in_memory_with(&[("transaction.partition.verification.enable", "false")]).await;
    let browser = support::start(&broker.address().to_string(), &[]).await;
    support::create_topic(&support::admin(&broker), "t", 2).await;
    let mut open = TransactionalProducer::start(broker.address(), MARKUP, Versions::ONE).await;
    open.send("t", 1, &["open"]).await.expect("a write");
    // The producer does not add this partition to the transaction.
    let mut stray = TransactionalProducer::start(broker.address(), "stray", Versions::ONE).await;
    stray.write("t", 0, &["a", "b"]).await.expect("a write");

    let page = async || browser.json("/operations/transactions?minutes=0").await;
    wait_until("one transaction hangs", page, |it| column(&it["hanging"], "partition") == [0]).await;
    let page = page().await;
    assert_eq!((&page["blocked_partitions"], &page["hanging"][0]["blocked_records"]), (&json!(2), &json!(2)));
    assert_eq!(column(&page["open"], "transactional_id"), [MARKUP]);
    let html = browser.html("/operations/transactions?minutes=0").await;
    assert!(html.contains("vltava transactions abort t:0 --start-offset 0") && !html.contains("<img"), "{html}");
    assert!(browser.html("/operations/transactions?minutes=soon").await.contains("Enter a whole number"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn other_users_clients_and_denials_are_shown_only_with_describe_on_the_cluster() {
    let broker = TestBroker::secured_with(&[]).await;
    let console = support::secured(&broker, &[]).await;
    let (admin, bob) = (console.login("admin").await, console.login("bob").await);
    let config: ClientConfig = support::client_of(&broker, "alice").client_id(MARKUP);
    let alice = Admin::new(AdminConfig::new(config)).expect("valid settings");
    assert!(alice.delete_topics(["payments"]).await["payments"].is_err());

    let clients = admin.json("/clients?q=alice+vltava-client").await;
    assert_eq!(column(&clients["clients"], "client_id"), [MARKUP]);
    assert!(!admin.html("/clients").await.contains("<img"));
    let denials = admin.html("/clients/denials?q=alice").await;
    assert!(denials.contains("payments") && denials.contains("No ACL allows it"), "{denials}");

    let operations =
        ["", "/reassignments", "/transactions", "/safe-to-stop", "/health"].map(|it| format!("/operations{it}"));
    for path in operations.iter().map(String::as_str).chain(["/clients/denials"]) {
        assert_eq!(bob.get(path).await.status, 403, "{path}");
    }
    let own = bob.json("/clients").await;
    let principals = column(&own["clients"], "principal");
    assert!(!principals.is_empty() && principals.iter().all(|it| *it == "User:bob"), "{principals:?}");
    let overview = bob.json("/").await;
    assert_eq!((&overview["health"]["tone"], &overview["graphs"]), (&json!("info"), &Value::Null));
}

#[tokio::test(flavor = "multi_thread")]
async fn no_node_is_safe_to_stop_while_topics_are_hidden() {
    let broker = TestBroker::secured_with(&[]).await;
    let admin = Admin::new(AdminConfig::new(support::client_of(&broker, "admin"))).expect("valid settings");
    support::create_topic(&admin, "payments", 2).await;
    broker.allow("bob", security::Operation::Describe, security::ResourceType::Cluster, "kafka-cluster").await;
    let console = support::secured(&broker, &[]).await;
    for (user, is_hidden) in [("bob", true), ("admin", false)] {
        for path in ["/operations/safe-to-stop", "/operations/health"] {
            let page = console.login(user).await.html(path).await;
            assert_eq!(page.contains("ACLs hide 2 of"), is_hidden, "{page}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_quorum_is_named_with_the_writes_that_it_stops() {
    // The leader's lease lasts for twice this time.
    let timeout_ms = testkit::short_timeout_ms().to_string();
    let mut cluster = TestCluster::combined(3).set("vltava.failure.detection.timeout.ms", &timeout_ms).start().await;
    create(&cluster, "orders", &[2, 3, 1], "2").await;
    create(&cluster, "local", &[1], "1").await;
    let browser = support::start(&cluster.address(1).to_string(), &[("page.timeout.ms", "1000")]).await;
    wait_until("the overview loads", async || browser.get("/").await.text, |it| it.contains("3 of 3")).await;
    cluster.kill(2).await;
    cluster.kill(3).await;
    let says = async |path: &str, text: &str| {
        wait_until(text, async || browser.get(path).await.text, |it| it.contains(text)).await
    };
    says("/", "quorum has no reachable leader").await;
    says("/", "Writes fail in at least 1 of 2 partitions: without nodes 2, 3, the controller quorum has no leader.")
        .await;
    says("/", "at least 1 partition, of orders.").await;
    says("/", "Start nodes 2, 3;").await;
    says("/topics/orders", "Writes have stopped.").await;
    // This page can also fail with the short timeout.
    let topics = async || {
        let page = browser.get("/topics?as=json").await;
        (page.status, page.text)
    };
    wait_until("only the replicated topic is marked", topics, |(status, text)| {
        *status == 200 && {
            let list: Value = serde_json::from_str(text).expect("JSON");
            column(&list["topics"], "without_writes") == [0, 1]
        }
    })
    .await;
}
