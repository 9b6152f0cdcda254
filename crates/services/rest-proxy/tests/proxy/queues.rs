//! Share groups over HTTP.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Value, json};
use testkit::{TestBroker, eventually_eq};
use vltava_client::{Execution, NewTopic};

use crate::harness::{Api, BROKER_KEYS, admin, broker, configure_queue, list, start};

async fn receive(api: &Api, max_records: usize, timeout: u64) -> Vec<Value> {
    let request = json!({"topic": "t", "max_records": max_records, "timeout": timeout});
    list(&api.ok("POST /queues/q/receive", request).await["jobs"]).clone()
}

/// Returns the error codes.
async fn settle(api: &Api, verb: &str, jobs: &[Value]) -> Value {
    let receipts: Value = jobs.iter().map(|job| job["receipt"].clone()).collect();
    let response = api.ok(&format!("POST /queues/q/{verb}"), json!({"receipts": receipts})).await;
    list(&response["results"]).iter().map(|result| result["error_code"].clone()).collect()
}

fn deliveries(jobs: &[Value]) -> Value {
    jobs.iter().map(|job| json!([job["value"], job["delivery_count"]])).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn jobs_are_settled_through_any_proxy() {
    let broker = broker(1, &[]).await;
    configure_queue(&admin(&broker), &[]).await;
    let (_first, api) = start(&broker, &[("queue.jobs.max", "3")]).await;
    let (_second, other) = start(&broker, &[]).await;
    api.produce(0..4, 1).await;
    let jobs = receive(&api, 3, 60_000).await;
    assert_eq!(deliveries(&jobs), json!([[0, 1], [1, 1], [2, 1]]));
    api.fails("POST /queues/q/receive", r#"{"topic": "t"}"#, 429).await;
    assert_eq!(settle(&other, "renew", &jobs).await, json!([null, null, null]));
    assert_eq!(settle(&other, "acknowledge", &jobs[..1]).await, json!([null]));
    assert_eq!(settle(&api, "release", &jobs[1..2]).await, json!([null]));
    assert_eq!(settle(&other, "reject", &jobs[1..]).await, json!([41001, null]));
    assert_eq!(deliveries(&receive(&api, 1, 60_000).await), json!([[1, 2]]));
    assert_eq!(deliveries(&receive(&api, 1, 60_000).await), json!([[3, 1]]));
    assert_eq!(receive(&api, 1, 0).await, [Value::Null; 0]);

    api.with("content-type", "application/vnd.kafka.binary.v2+json")
        .ok("POST /topics/t", json!({"records": [{"value": "/w=="}]}))
        .await;
    let job = &receive(&api, 1, 60_000).await[0];
    assert_eq!((&job["value"], &job["error_code"]), (&json!("/w=="), &json!(40801)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn job_returns_when_its_lock_ends_or_its_proxy_dies() {
    let broker = broker(1, &[("group.share.min.record.lock.duration.ms", "1000")]).await;
    let lock_ms = testkit::short_timeout_ms().to_string();
    configure_queue(&admin(&broker), &[("share.record.lock.duration.ms", lock_ms.as_str())]).await;
    let (first, api) = start(&broker, &[]).await;
    let (_second, other) = start(&broker, &[]).await;
    api.produce(0..1, 1).await;
    let expired = receive(&api, 1, 60_000).await;
    let held = receive(&api, 1, 60_000).await;
    assert_eq!(deliveries(&held), json!([[0, 2]]));
    assert_eq!(settle(&api, "acknowledge", &expired).await, json!([41001]));
    drop(first);
    assert_eq!(deliveries(&receive(&other, 1, 60_000).await), json!([[0, 3]]));
    assert_ne!(settle(&other, "acknowledge", &held).await, json!([null]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unused_member_leaves_its_partitions_and_keeps_its_jobs() {
    let broker = broker(4, &[]).await;
    let admin = admin(&broker);
    configure_queue(&admin, &[]).await;
    let (_proxy, api) = start(&broker, &[("queue.idle.timeout.ms", "1")]).await;
    api.produce(0..8, 4).await;
    let mut jobs = receive(&api, 1, 60_000).await;
    let members = async || admin.describe_share_groups(&["q".to_owned()]).await["q"].as_ref().unwrap().members.len();
    eventually_eq("the member leaves", async || members().await, 0).await;
    assert_eq!(settle(&api, "acknowledge", &jobs).await, json!([null]));
    api.until_metric("queues", 0.0).await;
    while jobs.len() < 8 {
        let more = receive(&api, 2, 60_000).await;
        assert!(list(&settle(&api, "acknowledge", &more).await).iter().all(Value::is_null));
        jobs.extend(more);
    }
    let counts: BTreeMap<_, _> =
        jobs.iter().map(|job| (job["value"].as_i64(), job["delivery_count"].as_i64())).collect();
    assert_eq!(counts, (0..8).map(|value| (Some(value), Some(1))).collect());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn job_from_a_slow_leader_waits_for_the_next_receive_and_keeps_its_attempts() {
    let network = testkit::Proxy::start().await;
    let advertised = format!("PLAINTEXT://{}", network.address());
    // Neither a lock nor the member expires during the test.
    let hour = "3600000";
    let keys = [("advertised.listeners", advertised.as_str()), ("group.share.max.record.lock.duration.ms", hour)];
    let broker = TestBroker::in_memory_with(&[&BROKER_KEYS[..], &keys[..]].concat()).await;
    network.pass_to(broker.address());
    let admin = admin(&broker);
    assert!(admin.create_topics([NewTopic::new("t", 1, 1)], Execution::Apply).await["t"].is_ok());
    configure_queue(&admin, &[("share.record.lock.duration.ms", hour)]).await;
    let (_proxy, api) = start(&broker, &[("queue.idle.timeout.ms", hour)]).await;
    api.produce(0..2, 1).await;
    assert_eq!(deliveries(&receive(&api, 1, 60_000).await), json!([[0, 1]]));
    network.pause();
    assert_eq!(receive(&api, 1, 0).await, [Value::Null; 0]);
    network.resume();
    // The member sweeps once a second, and must not release the job. A longer sleep cannot fail the test.
    tokio::time::sleep(Duration::from_millis(1200)).await;
    assert_eq!(deliveries(&receive(&api, 1, 60_000).await), json!([[1, 1]]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reading_a_mistyped_topic_does_not_create_it() {
    let broker = broker(1, &[("auto.create.topics.enable", "true")]).await;
    let (_proxy, api) = start(&broker, &[]).await;
    api.fails("POST /queues/q/receive", r#"{"topic": "typo"}"#, 40403).await;
    api.produce(0..1, 1).await;
    api.ok("POST /consumers/g", json!({"name": "a", "format": "json"})).await;
    api.ok("POST /consumers/g/instances/a/subscription", json!({"topics": ["t", "typo"]})).await;
    assert_eq!(api.read("/consumers/g/instances/a", 100).await, [0]);
    assert_eq!(api.get("/topics").await, json!(["t"]));
}
