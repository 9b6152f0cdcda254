//! What the tabs of a topic show of groups, connectors, schemas and ACLs, and the counts of topics.
#![allow(clippy::unwrap_used, reason = "a helper fails its test by panicking")]

use formats::client::Definition;
use formats::schema::SchemaType;
use serde_json::{Value, json};
use testkit::{TestBroker, eventually_eq};
use vltava_client::{CommittedOffset, Producer, ProducerConfig, ProducerRecord, TopicPartition};

use crate::schemas::{Setup, setup};
use crate::support::{self, Browser, admin, create_topic};

async fn column(browser: &Browser, path: &str, list: &str, pointer: &str) -> Value {
    browser.json(path).await[list].as_array().unwrap().iter().map(|row| row.pointer(pointer).cloned()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_lag_in_a_topic_counts_the_committed_records_of_generated_transactions() {
    let (broker, browser) = support::open().await;
    let admin = admin(&broker);
    for topic in ["t", "other"] {
        create_topic(&admin, topic, 1).await;
    }
    browser.submit("/records/other/produce", &[]).await;
    let mut config = ProducerConfig::new(broker.address().to_string());
    config.transactional_id = Some("writer".to_owned());
    let (producer, random, mut is_readable) = (Producer::new(config).unwrap(), runtime::Random::seeded(8), Vec::new());
    producer.init_transactions().await.unwrap();
    for _ in 0..8 {
        let commits = !random.next_u64().is_multiple_of(3);
        producer.begin_transaction().unwrap();
        for _ in 0..=random.next_u64() % 3 {
            producer.send(ProducerRecord::to("t").value("v")).await.unwrap().await.unwrap();
            is_readable.push(commits);
        }
        if commits { producer.commit_transaction().await } else { producer.abort_transaction().await }.unwrap();
        is_readable.push(false);
    }
    let mut lags = Vec::new();
    for offset in 0..is_readable.len() {
        let offsets = [("t", offset as i64), ("other", 0)]
            .map(|(topic, at)| (TopicPartition::new(topic, 0), CommittedOffset::new(at)));
        admin.alter_group_offsets(&format!("g{offset:02}"), offsets).await.unwrap();
        lags.push(is_readable[offset..].iter().filter(|it| **it).count());
    }
    let shown = async || column(&browser, "/topics/t/groups", "groups", "/lag/records").await;
    eventually_eq("each group has its lag", async || shown().await, json!(lags)).await;
    browser.submit("/groups/g00/delete-offsets", &[("topic", "t"), ("confirm", "g00")]).await;
    assert_eq!(shown().await, json!(lags[1..]));
    assert_eq!(column(&browser, "/groups/g00", "partitions", "/topic").await, json!(["other"]));
    // Pages show the offsets from the first record that is left to read.
    let first_unread = |offset: usize| (offset..is_readable.len()).find(|it| is_readable[*it]);
    let lag = first_unread(1).map_or(0, |offset| is_readable.len() - offset);
    assert_eq!(column(&browser, "/groups/g01", "partitions", "/lag_records").await, json!([1, lag]));

    // The markers are now far from the end of the log.
    crate::topics::produce(broker.address().to_string(), "t", 10_001).await;
    assert!(browser.html("/groups/g01").await.contains("10,0"));
    let large = column(&browser, "/topics/t/groups", "groups", "/lag").await;
    for (index, records) in lags[1..].iter().enumerate() {
        let lag = &large[index];
        assert!(lag["is_upper_bound"] == true && lag["records"].as_u64() >= Some(*records as u64 + 10_001), "{lag}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_has_its_own_subjects_and_all_pages_count_the_same_topics() {
    let Setup { broker, registry: _registry, client, browser } = setup().await;
    for topic in ["t", "__remote_log_metadata"] {
        create_topic(&admin(&broker), topic, 1).await;
    }
    for subject in ["t-key", "t-shop.Order", "t-eu-value", "tt-value"] {
        client.register(subject, &Definition::new(SchemaType::Avro, r#""int""#), false).await.unwrap();
    }
    assert_eq!(browser.json("/topics/t/schemas").await["subjects"], json!(["t-key", "t-shop.Order"]));
    for (path, count) in [("/", "/topics"), ("/topics", "/listing/total"), ("/records", "/listing/total")] {
        assert_eq!(browser.json(path).await.pointer(count).unwrap(), 1, "{path}");
    }
    assert_eq!(column(&browser, "/topics?internal=true&q=_schemas", "topics", "/is_internal").await, json!([true]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_has_the_acls_that_match_its_name() {
    let broker = TestBroker::secured_with(&[]).await;
    let browser = support::secured(&broker, &[]).await.login("admin").await;
    browser.submit("/create-topic", &[("name", "orders")]).await;
    for (kind, pattern, name) in [
        ("Topic", "Literal", "*"),
        ("Topic", "Literal", "o"),
        ("Group", "Literal", "orders"),
        ("Topic", "Prefixed", "or"),
    ] {
        let acl = [
            ("principal", "User:a"),
            ("permission", "Allow"),
            ("ALL", "true"),
            ("resource_type", kind),
            ("pattern", pattern),
            ("resource", name),
            ("host", "*"),
        ];
        browser.submit("/security/create-acl", &acl).await;
    }
    eventually_eq(
        "the ACLs",
        async || column(&browser, "/topics/orders/acls", "acls", "/resource").await,
        json!(["*", "or"]),
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_has_the_connectors_of_the_chosen_connect_cluster() {
    let directory = tempfile::tempdir().unwrap();
    let (broker, worker, _) = crate::connect::start(directory.path()).await;
    let browser = support::start(&broker.address().to_string(), &[("connect.eu.url", worker.url())]).await;
    create_topic(&admin(&broker), "orders", 1).await;
    for (name, key, value) in [
        ("a", "config.topics", "x, orders"),
        ("b", "config.topics.regex", "ord.*"),
        ("c", "config.topics.regex", "ord"),
    ] {
        let fields = [("class", "org.apache.kafka.connect.file.FileStreamSinkConnector"), ("name", name), (key, value)];
        let page = browser.submit("/connect-clusters/eu/create-connector", &fields).await;
        assert!(page.contains(r#"<base href="/connect-clusters/eu/">"#));
    }
    assert_eq!(
        column(&browser, "/connect-clusters/eu/topics/orders/connectors", "connectors", "/name").await,
        json!(["a", "b"])
    );
    assert_eq!(browser.json("/connect").await["is_configured"], false);
}
