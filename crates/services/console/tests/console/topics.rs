//! The pages of topics.

use serde_json::{Value, json};
use testkit::{TestCluster, eventually_eq, wait_until};
use vltava_client::{Producer, ProducerConfig, ProducerRecord};

use crate::support::{MARKUP, admin, create_topic, open, start};

fn names(page: &Value) -> Vec<&str> {
    page["topics"].as_array().expect("topics").iter().filter_map(|topic| topic["name"].as_str()).collect()
}

pub async fn produce(servers: String, topic: &str, count: usize) {
    let producer = Producer::new(ProducerConfig::new(servers)).expect("valid settings");
    for _ in 0..count {
        drop(producer.send(ProducerRecord::to(topic).value("value")).await.expect("sent"));
    }
    producer.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_storage_choice_without_an_object_store_is_rejected_at_its_field() {
    let (_broker, browser) = open().await;
    for storage in ["remote.storage.enable", "diskless.enable"] {
        let page = browser.post("/create-topic", &[("name", "events"), ("storage", storage)]).await;
        assert!(page.text.contains(r#"<select name="storage" aria-invalid"#), "{page:?}");
    }
    assert_eq!(browser.get("/topics/events").await.status, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_is_created_configured_grown_emptied_and_deleted() {
    let (broker, browser) = open().await;
    assert!(browser.html("/topics").await.contains("No topics yet"));
    let fields =
        [("name", "orders"), ("partitions", "2"), ("retention.ms", "86400000"), ("configs", "segment.ms=60000")];
    assert!(browser.submit("/create-topic", &fields).await.contains("Created the topic orders."));
    assert!(!browser.html("/topics/orders").await.contains("Created the topic"), "the message is shown once");

    browser.submit("/topics/orders/config", &[("key", "retention.bytes"), ("value", "2048")]).await;
    browser.submit("/topics/orders/config", &[("key", "segment.ms"), ("reset", "true")]).await;
    eventually_eq(
        "the topic has two keys of its own",
        async || {
            let page = browser.json("/topics/orders/config").await;
            let own = page["entries"].as_array().expect("entries").iter().filter(|it| it["is_set_on_topic"] == true);
            own.map(|it| json!([it["key"], it["value"]])).collect::<Value>()
        },
        json!([["retention.bytes", "2048"], ["retention.ms", "86400000"]]),
    )
    .await;

    browser.submit("/topics/orders/grow", &[("partitions", "3")]).await;
    produce(broker.address().to_string(), "orders", 5).await;
    let usage = &browser.json("/topics/orders").await["usage"];
    assert!(usage["partitions"] == 3 && usage["records"] == 5 && usage["bytes"].as_i64() > Some(0), "{usage}");

    for action in ["empty", "delete"] {
        assert_eq!(browser.post(&format!("/topics/orders/{action}"), &[("confirm", "order")]).await.status, 422);
        assert_eq!(browser.json("/topics/orders").await["usage"]["records"], 5);
    }
    browser.submit("/topics/orders/empty", &[("confirm", "orders")]).await;
    assert_eq!(browser.json("/topics/orders").await["usage"]["records"], 0);
    assert!(browser.submit("/topics/orders/delete", &[("confirm", "orders")]).await.contains("No topics yet"));
    assert_eq!(browser.get("/topics/orders").await.status, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rejected_form_keeps_its_values_and_marks_the_field() {
    let (broker, browser) = open().await;
    create_topic(&admin(&broker), "taken", 1).await;
    for (field, value) in [
        ("name", MARKUP),
        ("name", "taken"),
        ("name", ""),
        ("partitions", "many"),
        ("partitions", "0"),
        ("replication_factor", "9"),
        ("configs", "retention.ms"),
        ("configs", "retention.ms=soon"),
    ] {
        let fields = [(field, value), ("name", "typed-name")];
        let page = browser.post("/create-topic?as=json", &fields).await;
        assert!(page.status == 422 && page.text.contains(&format!(r#""errors":{{"{field}":"#)), "{value}: {page:?}");
        let html = browser.post("/create-topic", &fields).await.text;
        assert!(html.contains("aria-invalid") && !html.contains("<img"), "{html}");
        assert_eq!(html.contains("typed-name"), field != "name");
    }
    let page = browser.post("/topics/taken/config", &[("key", "retention.ms"), ("value", "soon")]).await;
    assert!(page.status == 422 && page.text.contains(r#"value="soon""#), "{page:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_list_is_searched_sorted_and_paged() {
    let (broker, browser) = open().await;
    let topics = (0..60).map(|number| vltava_client::NewTopic::new(format!("topic-{number:02}"), 1, 1));
    admin(&broker).create_topics(topics, vltava_client::Execution::Apply).await;
    produce(broker.address().to_string(), "topic-57", 1).await;
    eventually_eq("all topics are listed", async || browser.json("/topics").await["listing"]["total"].clone(), 60)
        .await;
    assert_eq!(names(&browser.json("/topics").await).len(), 50);
    for last in ["/topics?page=2", "/topics?page=99999999999"] {
        assert_eq!(names(&browser.json(last).await)[0], "topic-50");
    }
    assert_eq!(names(&browser.json("/topics?q=IC-07").await), ["topic-07"]);
    assert_eq!(names(&browser.json("/topics?sort=-size").await)[0], "topic-57");
    assert_eq!(names(&browser.json("/topics?sort=-name").await)[0], "topic-59");
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_show_what_is_known_while_a_broker_is_down() {
    let mut cluster = TestCluster::combined(3).start().await;
    let browser = start(&cluster.address(1).to_string(), &[]).await;
    browser.submit("/create-topic", &[("name", "orders"), ("partitions", "3"), ("replication_factor", "3")]).await;
    cluster.kill(3).await;
    eventually_eq(
        "the list shows the replicas that are out of sync",
        async || browser.json("/topics?unhealthy=true").await["topics"][0]["under_replicated"].clone(),
        3,
    )
    .await;
    wait_until(
        "the topic names the broker",
        async || browser.html("/topics/orders").await,
        |it| it.contains("3 not in ISR"),
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_owner_is_shown_and_a_change_by_hand_names_it() {
    let (broker, browser) = open().await;
    let admin = admin(&broker);
    create_topic(&admin, "orders", 1).await;
    create_topic(&admin, "_vltava_owners", 1).await;
    assert!(!browser.html("/topics/orders").await.contains("Owner:"));

    let producer = Producer::new(ProducerConfig::new(broker.address().to_string())).expect("valid settings");
    let claim = ProducerRecord::to("_vltava_owners").key(r#"["topic","orders","shop"]"#).value("{}");
    producer.send(claim).await.expect("sent").await.expect("stored");
    wait_until("the owner", async || browser.html("/topics/orders").await, |it| it.contains("Owner: shop")).await;
    let saved = browser.submit("/topics/orders/config", &[("key", "retention.ms"), ("value", "-1")]).await;
    assert!(saved.contains("belongs to the owner shop"), "{saved}");
}
