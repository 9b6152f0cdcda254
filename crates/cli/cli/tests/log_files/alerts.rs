//! `cluster health` reports truncated and corrupt records, and `log dump` reads the truncated ones.
#![allow(clippy::unwrap_used, reason = "the helpers are test code")]

use std::process::Command;

use serde_json::Value;
use testkit::{Client, TestBroker, TestCluster, eventually, eventually_eq, wait_until};
use types::ErrorCode;
use vltava_client::{Admin, AdminConfig, Execution, NewTopic, Producer, ProducerConfig, ProducerRecord};
use wire::{Message, OffsetForLeaderEpochRequest, ReplicaQuery, ReplicaReport};

fn run(words: &[&str]) -> String {
    let output = tokio::task::block_in_place(|| Command::new(env!("CARGO_BIN_EXE_vltava")).args(words).output());
    String::from_utf8(output.unwrap().stdout).unwrap()
}

fn finding(cluster: &TestCluster, check: &str) -> Option<Value> {
    let health = run(&["cluster", "health", "--json", "--bootstrap-server", &cluster.bootstrap_servers()]);
    let health: Value = serde_json::from_str(&health).unwrap();
    health["findings"].as_array().unwrap().iter().find(|it| it["check"] == check).cloned()
}

async fn create(cluster: &TestCluster, replicas: &[i32], (key, value): (&str, &str)) {
    let admin = Admin::new(AdminConfig::new(cluster.bootstrap_servers())).unwrap();
    let topic = NewTopic::assigned("t", [(0, replicas.to_vec())].into()).config(key, value);
    admin.create_topics([topic], Execution::Apply).await["t"].as_ref().unwrap();
    cluster.await_metadata().await;
}

async fn write(cluster: &TestCluster, broker: i32, value: &'static str) {
    let producer = Producer::new(ProducerConfig::new(cluster.address(broker).to_string().as_str())).unwrap();
    producer.send(ProducerRecord::to("t").partition(0).value(value)).await.unwrap().await.unwrap();
    producer.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_lost_in_an_unclean_election_are_reported_until_their_copy_is_deleted() {
    let mut cluster = TestCluster::separate(1, 2).on_disk().start().await;
    create(&cluster, &[1, 2], ("unclean.leader.election.enable", "true")).await;
    write(&cluster, 1, "on-both").await;
    cluster.stop(2).await;
    write(&cluster, 1, "acknowledged").await;
    cluster.stop(1).await;
    cluster.start(&[2]).await;
    write(&cluster, 2, "in-its-place").await;
    cluster.start(&[1]).await;
    let is_reported = async |cluster: &TestCluster| finding(cluster, "truncated-committed").is_some();
    eventually("the truncation is reported", async || is_reported(&cluster).await).await;
    cluster.restart(1).await;
    eventually("it is reported after a restart", async || is_reported(&cluster).await).await;

    let found = finding(&cluster, "truncated-committed").unwrap();
    assert_eq!(found["severity"], "error");
    let copy = found["conditions"][0]["subject"]["path"].as_str().unwrap();
    let dump = run(&["log", "dump", "--records", copy]);
    assert!(dump.contains("acknowledged") && !dump.contains("on-both"), "{dump}");
    cluster.disk(1).remove_dir_all(copy.as_ref()).unwrap();
    assert!(!is_reported(&cluster).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn corruption_that_no_client_reads_is_reported() {
    let cluster = TestCluster::combined(1).on_disk().set("vltava.log.scan.max.pause.ms", "100").start().await;
    create(&cluster, &[1], ("segment.ms", "1")).await;
    wait_until(
        "a segment is scanned",
        async || {
            write(&cluster, 1, "value").await;
            cluster.metric(1, "vltava_log_scan_bytes_total")
        },
        |it| *it > Some(0.0),
    )
    .await;
    assert_eq!(finding(&cluster, "corrupt-log"), None);
    let segment = cluster.data(1).join("t-0/00000000000000000000.log");
    let file = cluster.disk(1).open(&segment, runtime::Open::ReadWrite).unwrap();
    file.write_all_at(&[std::io::IoSlice::new(b"?")], 68).unwrap();
    eventually_eq("the scan finds it", async || cluster.metric(1, "vltava_log_damaged"), Some(1.0)).await;
    assert_eq!(finding(&cluster, "corrupt-log").unwrap()["nodes"][0], 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn query_between_replicas_needs_cluster_action() {
    let (broker, mut request) = (TestBroker::secured_with(&[]).await, OffsetForLeaderEpochRequest::default());
    request.unknown_tags.push(10042, ReplicaQuery::default().to_bytes(0).unwrap());
    let response = Client::connect(broker.address()).await.ask(4, &request).await;
    let report = ReplicaReport::from_bytes(response.unknown_tags.as_slice()[0].1.clone(), 0).unwrap();
    assert_eq!(report.error_code, ErrorCode::ClusterAuthorizationFailed.code());
}
