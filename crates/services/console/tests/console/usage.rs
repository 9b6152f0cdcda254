//! Who uses what, and who has changed it: the clients, a topic's writers and readers, and the history.
#![allow(clippy::unwrap_used, reason = "a helper fails its test by panicking")]

use std::time::Duration;

use security::{Operation, ResourceType};
use serde_json::{Value, json};
use testkit::{TestBroker, eventually_eq, wait_until};
use vltava_client::{
    Admin, AdminConfig, ClientConfig, Consumer, ConsumerConfig, OffsetReset, Producer, ProducerConfig, ProducerRecord,
    TopicPartition,
};

use crate::support::{self, Browser, MARKUP, admin, client_of, create_topic};

const HISTORY: (&str, &str) = ("vltava.history.enable", "true");
const POLL: Duration = Duration::from_millis(100);

fn column(rows: &Value, field: &str) -> Vec<Value> {
    rows.as_array().unwrap().iter().map(|row| row[field].clone()).collect()
}

async fn write(client: ClientConfig, topic: &str, bytes: usize) -> Producer {
    let producer = Producer::new(ProducerConfig::new(client)).unwrap();
    producer.send(ProducerRecord::to(topic).value(&"v".repeat(bytes))).await.unwrap().await.unwrap();
    producer
}

/// Reads the first record of `orders`, as a member of `group` or without one.
async fn read(client: ClientConfig, group: Option<&str>) -> Consumer {
    let mut config = ConsumerConfig::new(client).offset_reset(OffsetReset::Earliest);
    config.group_id = group.map(str::to_owned);
    let mut consumer = Consumer::new(config).unwrap();
    match group {
        Some(_) => consumer.subscribe(["orders"]).unwrap(),
        None => consumer.assign([TopicPartition::new("orders", 0)]).unwrap(),
    }
    testkit::eventually("a record arrives", async || !consumer.poll(POLL).await.unwrap().is_empty()).await;
    consumer
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_shows_its_writers_and_its_readers_with_and_without_a_group() {
    let quick = [("group.initial.rebalance.delay.ms", "0"), ("offsets.topic.num.partitions", "1")];
    let broker = TestBroker::secured_with(&quick).await;
    let console = support::secured(&broker, &[]).await;
    let (root, bob) = (console.login("admin").await, console.login("bob").await);
    let client = |id: &str| client_of(&broker, "admin").client_id(id);
    let admin = Admin::new(AdminConfig::new(client("setup"))).unwrap();
    for topic in ["orders", "quiet"] {
        create_topic(&admin, topic, 1).await;
    }
    write(client("checkout"), "orders", 10).await.close().await;
    let _spark = read(client(MARKUP), None).await;

    let alone = wait_until(
        "the reader is listed",
        async || root.html("/topics/orders/groups").await,
        |html| html.contains("Readers without a group"),
    );
    assert!(!alone.await.contains("<img"));

    let _member = read(client("biller"), Some("billing")).await;
    let readers = async || {
        let rows = root.json("/topics/orders/clients").await["readers"]["clients"].take();
        let mut readers = Vec::from_iter(column(&rows, "client_id").into_iter().zip(column(&rows, "groups")));
        readers.sort_by_key(|(id, _)| id.to_string());
        readers
    };
    let both = vec![(json!(MARKUP), json!([])), (json!("biller"), json!(["billing"]))];
    eventually_eq("both readers are listed", readers, both).await;
    let page = root.json("/topics/orders/clients").await;
    assert_eq!(column(&page["writers"]["clients"], "client_id"), ["checkout"]);
    let consumers = root.json("/topics/orders/groups").await;
    assert_eq!(column(&consumers["groups"], "id"), ["billing"]);
    assert_eq!(column(&consumers["other_readers"]["clients"], "client_id"), [MARKUP]);

    let flow = async || {
        let topic = root.json("/flow?q=orders").await["topics"][0].take();
        [column(&topic["writers"], "name"), column(&topic["readers"], "name")]
    };
    eventually_eq("the flow has each once", flow, [vec![json!("checkout")], vec![json!("billing"), json!(MARKUP)]])
        .await;
    for path in ["/flow", "/topics/orders", "/topics/orders/clients"] {
        let html = root.html(path).await;
        assert!(html.contains("onerror") && !html.contains("<img"), "{path}");
    }

    let list = root.json("/topics?sort=-used").await;
    assert_eq!(column(&list["topics"], "name"), ["orders", "quiet"]);
    assert_eq!(column(&list["topics"], "is_unused"), [false, false]);
    let quiet = root.html("/topics?q=quiet&sort=-growth").await;
    assert!(quiet.contains(">unknown<") && !quiet.contains("unused for"), "{quiet}");
    assert_eq!(root.json("/topics?unused=true").await["topics"], json!([]));

    // A look at the lag is no read, and a look at the records is one.
    let offsets = [(TopicPartition::new("orders", 0), vltava_client::CommittedOffset::new(0))];
    admin.alter_group_offsets("stalled", offsets).await.unwrap();
    assert_eq!(root.json("/groups/stalled").await["lag"]["records"], 1);
    assert_eq!(readers().await.len(), 2);
    root.html("/records/orders").await;
    assert!(readers().await.contains(&(json!("vltava-console"), json!([]))));

    broker.allow("bob", Operation::Describe, ResourceType::Topic, "orders").await;
    for path in ["/topics/orders/clients", "/topics/orders/groups"] {
        let html = bob.html(path).await;
        assert!(html.contains("<code>Describe</code> on the cluster"), "{html}");
        assert!(["checkout", "biller", "onerror"].iter().all(|name| !html.contains(name)), "{html}");
    }
    assert_eq!(bob.get("/topics/quiet/clients").await.status, 403);
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_are_sorted_by_traffic_and_found_by_topic() {
    let (broker, browser) = support::open().await;
    let client = |id: &str| ClientConfig::new(&broker.address().to_string()).client_id(id);
    for topic in ["clicks", "videos"] {
        create_topic(&admin(&broker), topic, 1).await;
    }
    let mut producers = Vec::new();
    for (id, topic, bytes) in [("a-light", "clicks", 10), ("b-heavy", "videos", 100_000), ("c-medium", "clicks", 5_000)]
    {
        producers.push((write(client(id), topic, bytes).await, topic, bytes));
    }

    let by_traffic = async || {
        for (producer, topic, bytes) in &producers {
            producer.send(ProducerRecord::to(topic).value(&"v".repeat(*bytes))).await.unwrap().await.unwrap();
        }
        column(&browser.json("/clients?busy=true&sort=-traffic").await["clients"], "client_id")
    };
    eventually_eq("the rates are known", by_traffic, ["b-heavy", "c-medium", "a-light"]).await;

    let rows = browser.json("/clients?q=clicks&sort=client").await["clients"].take();
    assert_eq!(column(&rows, "client_id"), ["a-light", "c-medium"]);
    assert_eq!((&rows[0]["writes"], &rows[0]["reads"]), (&json!(["clicks"]), &json!([])));
    assert!(column(&rows[0]["oldest_versions"], "api").contains(&json!("Produce")), "{rows}");
    assert_eq!(browser.json("/clients?throttled=true").await["clients"], json!([]));

    // This client sends no ApiVersions request, and an old version of Metadata.
    let mut old = testkit::Client::connect(broker.address()).await;
    old.ask(1, &wire::MetadataRequest::default()).await;
    let oldest =
        async || browser.json("/clients?q=unknown&sort=-versions").await["clients"][0]["oldest_versions"].take();
    let versions = wait_until("the old client is listed", oldest, |it| it[0]["api"] == "Metadata").await;
    assert_eq!(versions[0]["version"], 1);
    assert!(browser.html("/clients?q=unknown").await.contains("<summary>Metadata v1</summary>"));
}

async fn names(browser: &Browser, path: &str) -> Vec<Value> {
    column(&browser.json(path).await["changes"], "name")
}

#[tokio::test(flavor = "multi_thread")]
async fn the_history_is_filtered_and_paged_and_follows_the_acls() {
    const TOPICS: usize = 70;
    let broker = TestBroker::secured_with(&[HISTORY]).await;
    let console = support::secured(&broker, &[]).await;
    let (root, bob) = (console.login("admin").await, console.login("bob").await);
    let admin = Admin::new(AdminConfig::new(client_of(&broker, "admin").client_id(MARKUP))).unwrap();
    for number in 0..TOPICS {
        create_topic(&admin, &format!("t{number}"), 1).await;
    }
    let last = format!("t{}", TOPICS - 1);
    eventually_eq("all are recorded", async || names(&root, &format!("/history?name={last}")).await, [&*last]).await;

    let mut seen = Vec::new();
    let mut pages = 0;
    let mut next = Some("history?kind=topic&user=admin".to_owned());
    while let Some(link) = next {
        let page = root.json(&format!("/{link}")).await;
        seen.extend(column(&page["changes"], "name"));
        pages += 1;
        next = page["older"].as_str().map(str::to_owned);
    }
    assert_eq!(seen, Vec::from_iter((0..TOPICS).rev().map(|number| format!("t{number}"))));
    assert!(pages > 1);

    let alice = Admin::new(AdminConfig::new(client_of(&broker, "alice"))).unwrap();
    assert!(alice.delete_topics(["t1"]).await["t1"].is_err());
    eventually_eq("the denial is recorded", async || names(&root, "/history?denied=true").await, ["t1"]).await;
    assert_eq!(names(&root, "/history?user=User:alice").await, ["t1"]);
    assert_eq!(column(&root.json("/topics/t1/history").await["changes"], "outcome"), ["denied", "done"]);
    let html = root.html("/topics/t1/history").await;
    assert!(html.contains("onerror") && html.contains(">denied<") && !html.contains("<img"), "{html}");
    assert_eq!(root.get("/history?before=yesterday").await.status, 404);

    assert_eq!(names(&root, "/history?name=t1&from=2020-01-01&to=2020-12-31").await, [""; 0]);
    assert_eq!(root.get("/history?from=yesterday").await.status, 400);
    assert!(root.html("/history").await.contains(r#"<button name="format" value="csv">"#));
    let export = root.get("/history?kind=topic&user=admin&from=2020-01-01&format=csv").await.text;
    let rows = Vec::from_iter(export.lines());
    assert!(rows[0].starts_with("time,user,address,") && rows.len() == 2 + TOPICS, "{export}");
    assert!(rows[1 + TOPICS].contains("the history began"), "{export}");

    root.html("/records/t3").await;
    let actions = async |query: &str| column(&root.json(&format!("/history?{query}")).await["changes"], "action");
    eventually_eq("the read is recorded", async || actions("name=t3").await, ["read-records", "create"]).await;
    assert_eq!(actions("kind=user&user=bob").await, ["log-in"]);

    broker.allow("bob", Operation::Describe, ResourceType::Topic, "t2").await;
    assert_eq!(names(&bob, "/history").await, ["t2"]);
    assert!(!bob.html("/history").await.contains("User:admin"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_history_says_that_it_is_off_and_shows_a_gap() {
    let (_broker, browser) = support::open().await;
    assert!(browser.html("/history").await.contains("vltava.history.enable=true</code>"));

    let broker = TestBroker::in_memory_with(&[HISTORY]).await;
    let browser = support::start(&broker.address().to_string(), &[]).await;
    let reporter = activity::reporter::Reporter::start("Connect", ClientConfig::new(&broker.address().to_string()));
    for _ in 0..100 {
        reporter.denied(activity::history::Change::new("delete", "connector", MARKUP));
    }
    let page = async || browser.html("/history?user=nobody").await;
    wait_until("the gap passes the filter", page, |html| html.contains("missing here: Connect denied more")).await;
}
