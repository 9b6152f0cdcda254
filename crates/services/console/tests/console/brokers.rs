//! The configuration of a broker, and plans that move replicas.
#![allow(clippy::unwrap_used, reason = "a helper fails its test by panicking")]

use std::collections::BTreeMap;

use serde_json::{Value, json};
use testkit::{TestCluster, eventually, eventually_eq, wait_until};
use vltava_client::{Admin, AdminConfig, NewTopic};

use crate::support::{self, Browser, Page};

async fn preview(browser: &Browser, goal: &str) -> Value {
    browser.json(&format!("/move-replicas?{goal}")).await
}

async fn start(browser: &Browser, goal: &str, preview: &Value) -> Page {
    let fields = goal.split('&').filter_map(|pair| pair.split_once('='));
    let fields = fields.chain([("plan", preview["plan"].as_str().unwrap()), ("throttle", "1"), ("confirm", "t")]);
    browser.post("/move-replicas", &Vec::from_iter(fields)).await
}

/// Runs a plan, and checks that the partitions end where the preview has shown them. Returns the number of moves.
async fn run(cluster: &TestCluster, browser: &Browser, goal: &str) -> usize {
    let plan = preview(browser, goal).await;
    let page = start(browser, goal, &plan).await;
    assert_eq!(page.status, 303, "{}", page.text);
    let status = async || browser.json("/operations/reassignments").await["run"].take();
    wait_until(goal, async || status().await["state"].clone(), |it| *it != "running").await;
    assert_eq!(status().await["state"], "done", "{}", status().await);
    cluster.await_metadata().await;
    let moves = plan["moves"].as_array().unwrap();
    eventually("the new replicas, and no throttle", async || {
        let topic = browser.json("/topics/t").await;
        moves.iter().all(|it| topic["partitions"][it["partition"].as_u64().unwrap() as usize]["replicas"] == it["to"])
            && !browser.html("/topics/t/config?q=throttled").await.contains("This topic")
    })
    .await;
    moves.len()
}

#[tokio::test(flavor = "multi_thread")]
async fn plans_run_as_previewed_and_unsafe_or_outdated_ones_are_rejected() {
    let mut cluster = TestCluster::combined(3).start().await;
    let admin = Admin::new(AdminConfig::new(cluster.bootstrap_servers())).unwrap();
    let topic = NewTopic::assigned("t", BTreeMap::from_iter((0..3).map(|partition| (partition, vec![1]))));
    support::create_in_cluster(&cluster, topic.config("min.insync.replicas", "2")).await;
    let browser = support::start(&cluster.address(1).to_string(), &[]).await;
    eventually_eq("the topic", async || browser.get("/records/t").await.status, 200).await;
    browser.submit("/records/t/produce", &[("value", "kept")]).await;
    let outdated = preview(&browser, "goal=drain&broker=1").await;
    assert_eq!(run(&cluster, &browser, "goal=rebalance").await, 2);
    assert!(start(&browser, "goal=drain&broker=1", &outdated).await.text.contains("has changed since the preview"));
    for factor in [3, 2] {
        assert_eq!(run(&cluster, &browser, &format!("goal=factor&topic=t&factor={factor}")).await, 3);
    }
    for (factor, check) in [(1, "under-min-isr"), (4, "too-few-brokers")] {
        let goal = format!("goal=factor&topic=t&factor={factor}");
        let plan = preview(&browser, &goal).await;
        assert_eq!((&plan["findings"][0]["check"], start(&browser, &goal, &plan).await.status), (&json!(check), 422));
    }
    assert!(run(&cluster, &browser, "goal=drain&broker=3").await > 0);
    eventually_eq("an empty broker", async || browser.json("/brokers/3").await["node"]["replicas"].clone(), 0).await;

    cluster.kill(3).await;
    eventually_eq("a fenced broker", async || browser.json("/brokers/3").await["node"]["state"].clone(), "Down").await;
    let outdated = preview(&browser, "goal=cancel").await;
    let stuck = admin.move_partitions([(types::TopicPartition::new("t", 0), vec![1, 3])]).await;
    assert!(stuck.values().all(Result::is_ok), "{stuck:?}");
    cluster.await_metadata().await;
    assert!(start(&browser, "goal=cancel", &outdated).await.text.contains("out of date"));
    assert_eq!(run(&cluster, &browser, "goal=cancel").await, 1);
    assert!(browser.html("/records/t").await.contains("kept"));
}

#[tokio::test(flavor = "multi_thread")]
async fn preview_of_a_cancellation_omits_a_partition_without_a_leader() {
    let mut cluster = TestCluster::separate(1, 2).start().await;
    support::create_in_cluster(&cluster, NewTopic::assigned("t", BTreeMap::from([(0, vec![1]), (1, vec![2])]))).await;
    cluster.stop(2).await;
    cluster.await_metadata().await;
    let admin = Admin::new(AdminConfig::new(cluster.address(1).to_string())).unwrap();
    let stuck = admin.move_partitions([0, 1].map(|it| (types::TopicPartition::new("t", it), vec![2 - it]))).await;
    assert!(stuck.values().all(Result::is_ok), "{stuck:?}");
    cluster.await_metadata().await;

    let browser = support::start(&cluster.address(1).to_string(), &[]).await;
    assert_eq!(preview(&browser, "goal=cancel").await["findings"][0]["check"], "offline");
    assert_eq!(run(&cluster, &browser, "goal=cancel").await, 1);
    assert_eq!(admin.list_partition_reassignments(None).await.unwrap().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dynamic_key_is_set_for_one_broker_or_all_and_removed() {
    const KEY: &str = "message.max.bytes";
    let (_broker, browser) = support::open().await;
    let path = format!("/brokers/{}", browser.json("/brokers").await["brokers"][0]["id"]);
    for (scope, value, reset, expected) in
        [("cluster", "5000", "", "5000"), ("broker", "6000", "", "6000"), ("broker", "", "true", "5000")]
    {
        browser
            .submit(&format!("{path}/config"), &[("key", KEY), ("scope", scope), ("value", value), ("reset", reset)])
            .await;
        eventually_eq(
            expected,
            async || browser.json(&format!("{path}?q={KEY}")).await["entries"][0]["value"].clone(),
            expected,
        )
        .await;
    }
    for (key, value) in [(KEY, "many"), ("node.id", "7")] {
        assert_eq!(browser.post(&format!("{path}/config"), &[("key", key), ("value", value)]).await.status, 422);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn drain_of_the_balancer_runs_until_the_broker_is_empty_and_can_be_ended() {
    let builder = TestCluster::separate(1, 2).proxied().set("vltava.balancer.enable", "true");
    let builder = builder.set("vltava.balancer.bytes.per.second", "1048576");
    let cluster = builder.set("vltava.balancer.broker.timeout.ms", "90000").start().await;
    support::create_in_cluster(&cluster, NewTopic::assigned("t", BTreeMap::from([(0, vec![1])]))).await;
    let admin = Admin::new(AdminConfig::new(cluster.bootstrap_servers())).unwrap();
    let browser = support::start(&cluster.address(1).to_string(), &[]).await;
    let state = async || browser.json("/operations/reassignments").await["run"]["state"].clone();
    let draining = async || browser.json("/brokers").await["balancer"]["draining"].clone();
    let goal = "goal=drain&broker=1";

    cluster.replication_proxy(1).pause();
    assert_eq!(start(&browser, goal, &preview(&browser, goal).await).await.status, 303);
    eventually("a move", async || !admin.list_partition_reassignments(None).await.unwrap().is_empty()).await;
    cluster.await_metadata().await;
    assert_eq!((state().await, draining().await), (json!("running"), json!([1])));
    run(&cluster, &browser, "goal=cancel").await;
    eventually_eq("the drain is cancelled", async || draining().await, json!([])).await;

    cluster.replication_proxy(1).resume();
    run(&cluster, &browser, goal).await;
    assert_eq!(browser.post("/balancer", &[("end_drain", "1")]).await.status, 303);
    eventually_eq("the drain has ended", async || draining().await, json!([])).await;
}
