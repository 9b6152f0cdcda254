//! What an engineer on call reads: the overview's problems, partial lag, graphs and the flow.
#![allow(clippy::unwrap_used, reason = "a helper fails its test by panicking")]

use std::collections::BTreeSet;

use formats::client::Definition;
use formats::schema::SchemaType;
use security::{Operation, ResourceType};
use serde_json::{Value, json};
use testkit::{TestBroker, eventually_eq, wait_until};
use vltava_client::{
    Admin, AdminConfig, ClientConfig, CommittedOffset, Producer, ProducerConfig, ProducerRecord, TopicPartition,
};

use crate::support::{self, MARKUP, admin, create_topic};

const HOUR_MS: i64 = 3_600_000;

/// Writes records that are an hour old.
async fn produce(client: impl Into<ClientConfig>, topic: &str, partition: i32, count: usize) {
    let producer = Producer::new(ProducerConfig::new(client)).unwrap();
    let timestamp_ms = runtime::Clock::system().now_ms() - HOUR_MS;
    for _ in 0..count {
        let record = ProducerRecord::to(topic).partition(partition).timestamp_ms(timestamp_ms).value("v");
        producer.send(record).await.unwrap().await.unwrap();
    }
}

async fn commit(admin: &Admin, group: &str, topic: &str, partition: i32, offset: i64) {
    let offsets = [(TopicPartition::new(topic, partition), CommittedOffset::new(offset))];
    assert!(admin.alter_group_offsets(group, offsets).await.unwrap().values().all(Result::is_ok));
}

/// The values of a line in a page's first graph.
fn values(page: &Value, line: usize) -> Vec<f64> {
    let values = page["graphs"]["charts"][0]["series"][line]["values"].as_array();
    values.into_iter().flatten().filter_map(Value::as_f64).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partition_with_records_and_without_a_commit_makes_the_lag_partial() {
    let (broker, browser) = support::open().await;
    let (admin, servers) = (admin(&broker), broker.address().to_string());
    create_topic(&admin, "clicks", 3).await;
    produce(servers.clone(), "clicks", 0, 5).await;
    commit(&admin, "slow", "clicks", 0, 2).await;
    assert_eq!(browser.json("/groups/slow").await["lag"]["is_partial"], false, "the other partitions are empty");

    produce(servers, "clicks", 1, 7).await;
    for path in ["/groups", "/groups/slow", "/topics/clicks/groups"] {
        let html = browser.html(path).await;
        assert!(html.contains("≥ 3") && html.contains("up to 7 without a commit"), "{path}: {html}");
    }
    commit(&admin, "slow", "clicks", 1, 1).await;
    let lag = &browser.json("/groups").await["groups"][0]["lag"];
    assert_eq!((&lag["records"], &lag["is_partial"]), (&json!(9), &json!(false)));
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_and_metrics_have_the_same_lag_at_every_offset_of_a_generated_log() {
    let (broker, browser) = support::open().await;
    let admin = admin(&broker);
    create_topic(&admin, "t", 1).await;
    let mut config = ProducerConfig::new(broker.address().to_string());
    config.transactional_id = Some("writer".to_owned());
    let (producer, random) = (Producer::new(config).unwrap(), runtime::Random::seeded(8));
    producer.init_transactions().await.unwrap();

    // Each transaction is an hour younger than the one before it. The last stays open.
    let now_ms = runtime::Clock::system().now_ms();
    let mut end = 0;
    for hours in (1..=6).rev() {
        producer.begin_transaction().unwrap();
        for _ in 0..=random.next_u64() % 2 {
            let record = ProducerRecord::to("t").timestamp_ms(now_ms - hours * HOUR_MS).value("v");
            producer.send(record).await.unwrap().await.unwrap();
            end += 1;
        }
        match hours {
            1 => break,
            2 | 4 => producer.abort_transaction().await.unwrap(),
            _ => producer.commit_transaction().await.unwrap(),
        }
        end += 1;
    }
    let partition = TopicPartition::new("t", 0);
    assert!(admin.delete_records([(partition.clone(), 1)]).await[&partition].is_ok());
    for offset in 0..=end {
        commit(&admin, &format!("g{offset}"), "t", 0, offset).await;
    }

    let mut seen = BTreeSet::new();
    for offset in 0..=end {
        let lag = browser.json(&format!("/groups/g{offset}")).await["lag"].clone();
        let shown = (lag["lag_records"].as_i64(), lag["ms"].as_i64().map(|it| it / HOUR_MS));
        let metric = |unit: &str| {
            broker.metric(&format!("vltava_group_lag_{unit}{{group=\"g{offset}\",topic=\"t\",type=\"consumer\"}}"))
        };
        let reported = async || {
            // The overview requests a sample.
            browser.json("/").await;
            (metric("records").map(|it| it as i64), metric("seconds").map(|it| it as i64 / 3_600))
        };
        eventually_eq(&format!("the lag at offset {offset}"), reported, shown).await;
        seen.extend(shown.1);
    }
    assert!(seen.is_superset(&[0, 1, 3, 5].into()) && seen.is_disjoint(&[2, 4].into()), "{seen:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_with_an_old_timestamp_has_waited_only_since_it_was_appended() {
    let (broker, browser) = support::open().await;
    let admin = admin(&broker);
    create_topic(&admin, "backfill", 1).await;
    commit(&admin, "loader", "backfill", 0, 0).await;
    let sampled = async || {
        browser.json("/").await;
        broker.metric("vltava_group_lag_records{group=\"loader\",topic=\"backfill\",type=\"consumer\"}")
    };
    eventually_eq("the coordinator has seen the empty log", sampled, Some(0.0)).await;

    produce(broker.address().to_string(), "backfill", 0, 1).await;
    let lag = browser.json("/groups/loader").await["lag"].take();
    assert!(lag["lag_records"] == 1 && lag["ms"].as_i64().is_some_and(|ms| ms < HOUR_MS), "{lag}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_overview_the_graphs_and_the_flow_follow_the_acls_and_leave_out_the_consoles_reads() {
    let broker = TestBroker::secured_with(&[("offsets.topic.num.partitions", "1")]).await;
    let client = support::client_of(&broker, "admin").client_id(MARKUP);
    let admin = Admin::new(AdminConfig::new(client.clone())).unwrap();
    let console = support::secured(&broker, &[]).await;
    let (root, bob) = (console.login("admin").await, console.login("bob").await);
    for (topic, count) in [("orders", 3), ("salaries", 20)] {
        create_topic(&admin, topic, 1).await;
        produce(client.clone(), topic, 0, count).await;
        commit(&admin, "billing", topic, 0, 0).await;
    }
    commit(&admin, "audit", "orders", 0, 1).await;
    commit(&admin, "current", "orders", 0, 3).await;
    broker.allow("bob", Operation::Read, ResourceType::Topic, "orders").await;
    broker.allow("bob", Operation::Describe, ResourceType::Group, "billing").await;

    let behind = |page: &Value| -> Vec<Value> {
        page["groups_behind"].as_array().unwrap().iter().map(|it| json!([it["id"], it["lag"]["records"]])).collect()
    };
    let both = [json!(["billing", 23]), json!(["audit", 2])];
    let has_both = |found: &Vec<Value>| found.len() == 2 && both.iter().all(|it| found.contains(it));
    wait_until("two groups are behind", async || behind(&root.json("/").await), has_both).await;
    let overview = bob.json("/").await;
    assert_eq!((behind(&overview), &overview["health"]["tone"]), (vec![json!(["billing", 3])], &json!("warn")));
    assert!(overview["health"]["sentence"].as_str().unwrap().starts_with("Group billing is 1 h"), "{overview}");

    let highest_lag = |page: Value| values(&page, 0).into_iter().fold(0.0, f64::max);
    wait_until("the lag is drawn", async || highest_lag(root.json("/groups/billing").await), |it| *it > 3.0).await;
    assert_eq!(highest_lag(bob.json("/groups/billing").await), 3.0);

    // The pages above have fetched records. This fetch comes after the sample, too.
    let rates = async || values(&root.json("/topics/orders").await, 0);
    wait_until("the topic's rate is drawn", rates, |it| it.iter().any(|rate| *rate > 0.0)).await;
    root.html("/records/orders").await;
    let topic = root.json("/topics/orders").await;
    assert_eq!((topic["usage"]["bytes_out_per_second"].as_f64(), values(&topic, 1).iter().sum()), (Some(0.0), 0.0));

    eventually_eq(
        "the producer is drawn",
        async || root.json("/flow").await["topics"][0]["writers"][0]["name"].clone(),
        MARKUP,
    )
    .await;
    let html = root.html("/flow").await;
    assert!(html.contains("lag 20 (1 h") && html.contains("<svg class=\"flow\"") && !html.contains("<img"), "{html}");
    assert_eq!(root.json("/flow?q=audit").await["topics"].as_array().unwrap().len(), 1);
    let flow = bob.json("/flow").await;
    let [topic] = &flow["topics"].as_array().unwrap()[..] else { panic!("{flow}") };
    assert_eq!((&topic["writers"], topic["readers"].as_array().unwrap().len()), (&json!([]), 1));
    assert_eq!(root.json("/clients?q=onerror").await["clients"][0]["topics"][0], "orders");
    assert_eq!(root.json("/brokers/1").await["graphs"]["charts"].as_array().unwrap().len(), 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subject_links_only_to_a_topic_that_exists_and_topics_show_their_retention() {
    let setup = crate::schemas::setup().await;
    create_topic(&admin(&setup.broker), "real", 1).await;
    for topic in ["real", "absent"] {
        let (subject, link) = (format!("{topic}-value"), format!("href=\"records/{topic}\""));
        setup.client.register(&subject, &Definition::new(SchemaType::Avro, r#""int""#), false).await.unwrap();
        for path in ["/schemas".to_owned(), format!("/schemas/{subject}")] {
            assert_eq!(setup.browser.html(&path).await.contains(&link), topic == "real", "{path}");
        }
    }
    let topic = &setup.browser.json("/topics").await["topics"][0];
    assert_eq!((&topic["cleanup_policy"], &topic["retention"]), (&json!("delete"), &json!("7 days")));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_at_the_default_url_is_used_only_by_its_own_cluster() {
    let directory = tempfile::tempdir().unwrap();
    let ((own, worker, _), other) = (crate::connect::start(directory.path()).await, TestBroker::in_memory().await);
    let start = async |broker: &TestBroker| {
        let mut config = support::config(&broker.address().to_string(), &[]);
        config.look_for_connect_at(worker.url());
        support::start_with(config).await
    };
    let browser = start(&own).await;
    eventually_eq("the worker is found", async || browser.json("/connect").await["is_configured"].clone(), true).await;
    let ids = [admin(&own).describe_cluster(false).await, admin(&other).describe_cluster(false).await];
    let [own_id, other_id] = ids.map(|it| it.unwrap().cluster_id);
    assert_ne!(own_id, other_id);
    assert!(start(&other).await.html("/connect").await.contains("No Connect worker is running"));
}
