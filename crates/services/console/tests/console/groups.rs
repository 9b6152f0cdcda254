//! The pages of consumer groups.
#![allow(clippy::unwrap_used, reason = "a helper fails its test by panicking")]

use std::time::Duration;

use futures_util::StreamExt;
use http_server::{Operation, encode_segment};
use serde_json::{Value, json};
use testkit::{Client, TestBroker, TestCluster, eventually, eventually_eq, wait_until};
use vltava_client::{
    Admin, AdminConfig, ClientConfig, CommittedOffset, Consumer, ConsumerConfig, GroupProtocol, NewTopic, Producer,
    ProducerConfig, ProducerRecord, ShareConsumer, ShareConsumerConfig, TopicPartition,
};
use wire::streams_group_heartbeat_request::{Subtopology, Topology};

use crate::support::{self, Browser, MARKUP, admin, create_topic};

const HOUR_MS: i64 = 3_600_000;
const QUICK: [(&str, &str); 2] =
    [("group.initial.rebalance.delay.ms", "0"), ("group.streams.initial.rebalance.delay.ms", "0")];

fn now_ms() -> i64 {
    runtime::Clock::system().now_ms()
}

/// A broker with the topic `orders`, whose partition 0 has ten records. Offset N is 10 - N hours old.
async fn with_orders() -> (TestBroker, Browser) {
    let broker = TestBroker::in_memory_with(&QUICK).await;
    create_topic(&admin(&broker), "orders", 2).await;
    produce(broker.address().to_string(), (1..=10).rev().map(|hours| now_ms() - hours * HOUR_MS).collect(), 1).await;
    let browser = support::start(&broker.address().to_string(), &[]).await;
    (broker, browser)
}

async fn produce(client: impl Into<ClientConfig>, timestamps: Vec<i64>, value_bytes: usize) {
    let (producer, value) = (Producer::new(ProducerConfig::new(client)).unwrap(), vec![b'x'; value_bytes]);
    // A batch waits from its newest record on, so each record gets its own.
    for timestamp in timestamps {
        let record = ProducerRecord::to("orders").partition(0).timestamp_ms(timestamp).value(&value);
        producer.send(record).await.unwrap().await.unwrap();
    }
}

async fn commit(admin: &Admin, group: &str, partition: i32, offset: i64) {
    let offsets = [(TopicPartition::new("orders", partition), CommittedOffset::new(offset))];
    assert!(admin.alter_group_offsets(group, offsets).await.unwrap().values().all(Result::is_ok));
}

async fn committed(admin: &Admin, group: &str) -> Vec<i64> {
    admin.list_group_offsets(group, None).await.unwrap().into_values().map(|it| it.unwrap().unwrap().offset).collect()
}

fn hours(lag_ms: &Value) -> i64 {
    lag_ms.as_i64().unwrap() / HOUR_MS
}

fn ids(page: &Value) -> Vec<&str> {
    page["groups"].as_array().unwrap().iter().map(|group| group["id"].as_str().unwrap()).collect()
}

fn requests(broker: &TestBroker) -> u64 {
    let metrics = broker.server().metrics();
    let lines = metrics.lines().filter(|line| line.starts_with("kafka_network_requestmetrics_requests_total"));
    let of_clients = lines.filter(|line| !line.contains("Heartbeat"));
    of_clients.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn lag_is_shown_in_records_and_in_time() {
    let (broker, browser) = with_orders().await;
    assert!(browser.html("/groups").await.contains("No consumer groups"));
    let admin = admin(&broker);
    // Once the group exists, a new record waits from its append on, whatever its timestamp.
    produce(broker.address().to_string(), vec![now_ms() - HOUR_MS], 300_000).await;
    commit(&admin, "billing", 0, 4).await;
    commit(&admin, "billing", 1, 0).await;
    let page = browser.json("/groups").await;
    let group = &page["groups"][0];
    assert_eq!((&group["lag"]["records"], hours(&group["lag"]["ms"]), &page["missing"]), (&json!(7), 6, &json!([])));

    let page = browser.json("/groups/billing").await;
    assert_eq!(
        (&page["lag"]["records"], &page["trend"]["direction"]),
        (&json!(7), &Value::Null),
        "two samples make no trend"
    );
    assert_eq!(page["partitions"][1]["lag_ms"], 0);
    commit(&admin, "billing", 0, 10).await;
    assert_eq!(hours(&browser.json("/groups/billing").await["lag"]["ms"]), 1);

    commit(&admin, "billing", 0, 2).await;
    admin.delete_records([(TopicPartition::new("orders", 0), 7)]).await;
    assert!(browser.html("/groups/billing").await.contains("5 deleted unread"));
    assert_eq!(hours(&browser.json("/groups/billing").await["lag"]["ms"]), 3);
    assert_eq!(browser.get("/groups/unknown").await.status, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_list_is_paged_and_sends_no_request_per_row() {
    let (broker, browser) = with_orders().await;
    let admin = admin(&broker);
    for index in 0..60 {
        commit(&admin, &format!("Group-{index:02}"), 0, 9 - index % 10).await;
    }
    let before = requests(&broker);
    let first = browser.json("/groups").await;
    assert!(requests(&broker) - before < 25, "{} requests", requests(&broker) - before);
    assert_eq!((ids(&first).len(), &first["total"]), (50, &json!(60)));
    assert!((0..50).all(|index| hours(&first["groups"][index]["lag"]["ms"]) == index as i64 % 10 + 1), "{first}");

    let second = browser.json(&format!("/{}", first["next"].as_str().unwrap())).await;
    assert_eq!((ids(&second)[0], ids(&second).len(), &second["next"]), ("Group-50", 10, &Value::Null));
    assert_eq!(ids(&browser.json("/groups?q=group-07").await), ["Group-07"]);
    assert_eq!(ids(&browser.json("/groups?sort=-lag").await)[..2], ["Group-09", "Group-19"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_share_group_shows_its_unfinished_records_and_can_be_reset() {
    let (broker, browser) = with_orders().await;
    let start = [(TopicPartition::new("orders", 0), 0)].into();
    assert!(admin(&broker).alter_share_group_offsets("workers", &start).await.unwrap().values().all(Result::is_ok));
    let mut consumer = ShareConsumer::new(ShareConsumerConfig::new(broker.address().to_string(), "workers")).unwrap();
    consumer.subscribe(["orders"]);
    let mut records = consumer.poll(Duration::from_secs(60)).await.unwrap();
    records.drain(3..).for_each(|record| record.accept());
    consumer.commit().await.unwrap();
    assert_eq!(browser.json("/groups").await["groups"][0]["lag"]["records"], 3);
    assert_eq!(browser.json("/groups/workers/members").await["members"][0]["lag"], 3);
    assert!(browser.html("/groups/workers").await.contains("Start offset"));
    assert_eq!(
        browser.json("/groups/workers/reset?to=shift&value=4&topic=orders&partitions=0").await["plan"],
        "orders:0:0:4"
    );
    let form = [("to", "latest"), ("plan", "orders:0:0:4"), ("confirm", "workers")];
    assert_eq!(browser.post("/groups/workers/reset", &form).await.status, 422);
    consumer.close().await.unwrap();
    browser.submit("/groups/workers/reset", &form).await;
    assert_eq!(browser.json("/groups/workers").await["lag"]["records"], 6);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reset_commits_exactly_what_was_previewed() {
    let (broker, browser) = with_orders().await;
    let admin = admin(&broker);
    commit(&admin, "billing", 0, 4).await;
    let time = format!("to=time&value={}", now_ms() - 5 * HOUR_MS / 2);
    for (query, plan) in [
        ("to=earliest", "orders:0:4:0"),
        ("to=shift&value=-1", "orders:0:4:3"),
        ("to=offset&value=99&topic=orders", "orders:0:4:10 orders:1:-1:0"),
        ("to=latest&topic=orders&partitions=1", "orders:1:-1:0"),
        (&time, "orders:0:4:8"),
    ] {
        assert_eq!(browser.json(&format!("/groups/billing/reset?{query}")).await["plan"], plan, "{query}");
    }
    for (query, message) in [
        ("to=time&value=noon", "Enter a time"),
        ("to=latest&topic=orders&partitions=2", "partitions 0 to 1"),
        ("to=latest&topic=unknown", "UNKNOWN_TOPIC_OR_PARTITION"),
    ] {
        let page = browser.get(&format!("/groups/billing/reset?{query}")).await;
        let typed = format!("value=\"{}\"", query.rsplit('=').next().unwrap());
        assert!(page.status == 422 && page.text.contains(message) && page.text.contains(&typed), "{}", page.text);
    }

    let preview = browser.json("/groups/billing/reset?to=latest").await;
    produce(broker.address().to_string(), vec![now_ms()], 1).await;
    let form = |name| [("to", "latest"), ("plan", preview["plan"].as_str().unwrap()), ("confirm", name)];
    assert_eq!(browser.post("/groups/billing/reset", &form("other")).await.status, 422);
    assert_eq!(committed(&admin, "billing").await, [4]);
    browser.submit("/groups/billing/reset", &form("billing")).await;
    assert_eq!(committed(&admin, "billing").await, [10]);

    commit(&admin, "billing", 0, 6).await;
    let stale = browser.post("/groups/billing/reset", &form("billing")).await;
    assert!(stale.status == 422 && stale.text.contains("orders:0:6:11"), "{}", stale.text);
    assert_eq!(committed(&admin, "billing").await, [6]);
}

#[tokio::test(flavor = "multi_thread")]
async fn members_made_of_markup_stay_text_and_block_changes() {
    let (broker, browser) = with_orders().await;
    let path = format!("/groups/{}", encode_segment(MARKUP));
    for protocol in [GroupProtocol::Classic, GroupProtocol::Consumer] {
        let mut config = ConsumerConfig::new(broker.address().to_string()).in_group(MARKUP).group_protocol(protocol);
        (config.client.client_id, config.auto_commit) = (MARKUP.to_owned(), false);
        let mut consumer = Consumer::new(config).unwrap();
        consumer.subscribe(["orders"]).unwrap();
        eventually_eq(
            "the assignment",
            async || {
                consumer.poll(Duration::from_millis(10)).await.unwrap();
                consumer.assignment().len()
            },
            2,
        )
        .await;
        let member = &browser.json(&format!("{path}/members")).await["members"][0];
        assert_eq!((&member["client_id"], &member["assignment"]), (&json!(MARKUP), &json!(["orders: 0-1"])));
        let rebalances = browser.json(&format!("{path}/rebalances")).await;
        assert!(rebalances["rebalances"][0]["reason"].as_str().is_some_and(|it| !it.is_empty()), "{rebalances}");
        let tabs = ["", "/members", "/rebalances", "/reset?topic=orders&to=latest", "/delete"];
        for page in tabs.map(|tab| format!("{path}{tab}")).into_iter().chain(["/groups".to_owned()]) {
            let html = browser.html(&page).await;
            assert!(html.contains("onerror") && !html.contains("<img"), "{page}");
        }
        for action in ["reset", "delete"] {
            let page =
                browser.post(&format!("{path}/{action}"), &[("plan", "orders:0:-1:3"), ("confirm", MARKUP)]).await;
            assert!(page.status == 422 && page.text.contains("Stop them first"), "{action}: {}", page.text);
        }
        consumer.close().await.unwrap();
        assert_eq!(browser.post(&format!("{path}/delete"), &[("confirm", "other")]).await.status, 422);
        let list = browser.submit(&format!("{path}/delete"), &[("confirm", MARKUP)]).await;
        assert!(list.contains("No consumer groups") && !list.contains("<img"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_streams_group_shows_the_partitions_of_its_tasks() {
    let (broker, browser) = with_orders().await;
    commit(&admin(&broker), "other", 0, 0).await;
    let subtopologies =
        vec![Subtopology { subtopology_id: "0".into(), source_topics: vec!["orders".into()], ..Default::default() }];
    let join = wire::StreamsGroupHeartbeatRequest {
        group_id: "app".into(),
        member_id: "m".into(),
        rebalance_timeout_ms: 60_000,
        topology: Some(Topology { subtopologies, ..Default::default() }),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        ..Default::default()
    };
    let mut client = Client::connect(broker.address()).await;
    eventually("tasks", async || client.ask(0, &join).await.active_tasks.is_some_and(|tasks| !tasks.is_empty())).await;
    let group = &browser.json("/groups?q=app").await["groups"][0];
    assert_eq!((&group["kind"], &group["member_count"]), (&json!("streams"), &json!(1)));
    assert_eq!(browser.json("/groups/app/members").await["members"][0]["assignment"], json!(["orders: 0-1"]));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "creates 10,000 groups, and compares times"]
async fn the_list_of_10_000_groups_takes_at_most_three_times_as_long_as_that_of_100() {
    let (broker, browser) = with_orders().await;
    let (admin, mut fastest) = (admin(&broker), Vec::new());
    for groups in [0..100, 100..10_000] {
        let commits = groups.map(|index| {
            let admin = &admin;
            async move { commit(admin, &format!("group-{index:05}"), 0, index % 10).await }
        });
        futures_util::stream::iter(commits).buffer_unordered(32).count().await;
        let mut times = Vec::new();
        for _ in 0..30 {
            let start = tokio::time::Instant::now();
            browser.html("/groups").await;
            times.push(start.elapsed());
        }
        fastest.push(times.into_iter().min().unwrap());
    }
    println!("100 and 10,000 groups: {fastest:?}");
    assert!(fastest[1] <= 3 * fastest[0], "{fastest:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_sees_and_changes_only_what_the_acls_allow() {
    let broker = TestBroker::secured_with(&QUICK).await;
    let admin = Admin::new(AdminConfig::new(support::client_of(&broker, "admin"))).unwrap();
    create_topic(&admin, "orders", 1).await;
    produce(support::client_of(&broker, "admin"), vec![now_ms(); 3], 1).await;
    commit(&admin, "billing", 0, 1).await;
    commit(&admin, "private", 0, 1).await;
    broker.allow("alice", Operation::Describe, vltava_client::AclResourceType::Group, "billing").await;
    broker.allow("alice", Operation::Describe, vltava_client::AclResourceType::Topic, "orders").await;

    let alice = support::secured(&broker, &[]).await.login("alice").await;
    let page = alice.json("/groups").await;
    assert_eq!((ids(&page), &page["groups"][0]["lag"]["records"]), (vec!["billing"], &json!(2)));
    assert_eq!(page["groups"][0]["lag"]["is_upper_bound"], true, "markers cannot be found without Read");
    assert!(page["groups"][0]["lag"]["ms"].is_null() && page["missing"][0].as_str().unwrap().contains("Read"));
    assert_eq!(alice.get("/groups/private").await.status, 403);
    for action in ["/groups/billing/reset", "/groups/billing/delete"] {
        assert_eq!(alice.post(action, &[("plan", "orders:0:1:3"), ("confirm", "billing")]).await.status, 403);
    }
    assert_eq!(committed(&admin, "billing").await, [1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partition_without_a_leader_leaves_the_rest_of_the_lag() {
    let mut cluster = TestCluster::separate(1, 2)
        .set("offsets.topic.num.partitions", "1")
        .set("offsets.topic.replication.factor", "2")
        .start()
        .await;
    let admin = Admin::new(AdminConfig::new(cluster.bootstrap_servers())).unwrap();
    support::create_in_cluster(&cluster, NewTopic::new("orders", 2, 1)).await;
    commit(&admin, "billing", 0, 0).await;
    commit(&admin, "billing", 1, 0).await;
    let coordinator = admin.describe_groups(["billing"]).await["billing"].as_ref().unwrap().coordinator;
    let other = cluster.brokers().into_iter().find(|id| Some(*id) != coordinator).unwrap();
    cluster.stop(other).await;

    let browser = support::start(&cluster.bootstrap_servers(), &[("page.timeout.ms", "500")]).await;
    let is_partial = |html: &String| html.contains("The end offsets of 1 partition") && html.contains("≥ 0");
    wait_until("a page with what is known", async || browser.get("/groups").await.text, is_partial).await;
}
