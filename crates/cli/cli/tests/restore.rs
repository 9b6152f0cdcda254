//! Three nodes are killed under load and lose every disk. `vltava restore` returns all that they acknowledged.
#![allow(clippy::disallowed_methods, reason = "the test erases real directories")]

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::Value;
use testkit::{BrokerProcess, Client, free_port, produce_request};

const PROGRAM: &str = env!("CARGO_BIN_EXE_vltava");
const PARTITIONS: i32 = 3;

/// The partition, offset and value of each acknowledged record.
type Acknowledged = Arc<Mutex<Vec<(i64, i64, String)>>>;

/// Runs a command until it succeeds, and returns its output.
fn vltava(line: &str) -> String {
    let mut errors = Vec::new();
    let began = tokio::time::Instant::now();
    while began.elapsed() < testkit::DEADLINE {
        let output = Command::new(PROGRAM).args(line.split(' ')).output().expect("the binary runs");
        if output.status.success() {
            return String::from_utf8(output.stdout).expect("the output is text");
        }
        errors = output.stderr;
        std::thread::sleep(Duration::from_millis(250));
    }
    panic!("vltava {line}: {}", String::from_utf8_lossy(&errors));
}

/// Writes to whichever node leads the partition.
async fn produce(addresses: [SocketAddr; 3], partition: i32, acknowledged: Acknowledged) {
    let mut number = 0;
    for address in addresses.into_iter().cycle() {
        tokio::time::sleep(Duration::from_millis(10)).await;
        let Some(mut client) = Client::try_connect(address).await else { continue };
        loop {
            number += 1;
            let value = format!("record-{number}");
            let Ok(response) = client.try_ask(9, &produce_request("logs", partition, &[&value])).await else { break };
            let result = &response.responses[0].partition_responses[0];
            if result.error_code != 0 {
                break;
            }
            acknowledged.lock().expect("no producer has panicked").push((partition.into(), result.base_offset, value));
        }
    }
}

async fn start([a, b, c]: &mut [BrokerProcess; 3]) {
    tokio::join!(a.start(), b.start(), c.start());
}

/// Formats three nodes with these stores.
fn prepare(urls: [&str; 3]) -> [BrokerProcess; 3] {
    let ports = [(); 3].map(|()| free_port());
    let voters = [0, 1, 2].map(|index| format!("{}@127.0.0.1:{}", index + 1, ports[index])).join(",");
    [0, 1, 2].map(|index| {
        let id = (index + 1).to_string();
        let set = [
            ("node.id", id.as_str()),
            ("controller.quorum.voters", &voters),
            ("min.insync.replicas", "2"),
            ("vltava.store.url", urls[index]),
            ("vltava.diskless.interval.ms", "20"),
            ("rlmm.config.remote.log.metadata.topic.num.partitions", "1"),
        ];
        let node = BrokerProcess::prepare(Path::new(PROGRAM), &set);
        let text = std::fs::read_to_string(node.configuration()).expect("the file is accessible");
        let text = text.replace(&node.address_of("CONTROLLER").to_string(), &format!("127.0.0.1:{}", ports[index]));
        std::fs::write(node.configuration(), text).expect("the file is accessible");
        node.format();
        node
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_health_names_the_broker_with_another_store() {
    let buckets = tempfile::tempdir().unwrap();
    let [one, other] = ["one", "other"].map(|name| format!("file://{}/{name}", buckets.path().display()));
    let mut nodes = prepare([&one, &format!("{one}/"), &other]);
    start(&mut nodes).await;
    let at = nodes[0].address().to_string();
    let health = || {
        let output = Command::new(PROGRAM).args(["cluster", "health", "--json", "-b", &at]).output().unwrap();
        String::from_utf8(output.stdout).unwrap()
    };
    assert!(!health().contains("store-mismatch"), "no topic needs the store");
    vltava(&format!("topics create logs --if-not-exists -b {at} --replication-factor 3 --config diskless.enable=true"));
    let expected = ["store-mismatch".to_owned(), format!("{one} on brokers 1"), format!("{other} on broker 3")];
    let report = async || {
        tokio::time::sleep(Duration::from_millis(100)).await;
        health()
    };
    let names_both = |report: &String| expected.iter().all(|it| report.contains(it.as_str()));
    testkit::wait_until("the report names both stores", report, names_both).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_acknowledged_record_survives_the_loss_of_all_disks() {
    let bucket = tempfile::tempdir().unwrap();
    let url = format!("file://{}", bucket.path().display());
    let mut nodes = prepare([&url, &url, &url]);
    start(&mut nodes).await;
    let addresses = nodes.each_ref().map(BrokerProcess::address);
    let at = format!("-b {}", addresses[0]);
    vltava(&format!(
        "topics create logs --if-not-exists {at} --partitions {PARTITIONS} --replication-factor 3 --config diskless.enable=true --config retention.ms=-1 --config internal.segment.bytes=1500"
    ));
    let acknowledged = Acknowledged::default();
    let producers: Vec<_> =
        (0..PARTITIONS).map(|it| tokio::spawn(produce(addresses, it, acknowledged.clone()))).collect();
    let enough = async {
        while acknowledged.lock().unwrap().len() < 200 {
            tokio::time::sleep(Duration::from_millis(3)).await;
        }
    };
    testkit::in_time("records are acknowledged", enough).await;
    nodes.iter_mut().for_each(BrokerProcess::kill);
    producers.iter().for_each(|it| it.abort());
    nodes.iter().for_each(|node| std::fs::remove_dir_all(node.data()).unwrap());

    let report: Value = serde_json::from_str(&vltava(&format!("restore {url} --dry-run --json"))).unwrap();
    for node in &nodes {
        vltava(&format!("restore {url} -c {} -t restored", node.configuration().display()));
    }
    start(&mut nodes).await;
    let count: i64 = report["partitions"].as_array().unwrap().iter().map(|it| it["end"].as_i64().unwrap()).sum();
    let output = vltava(&format!("consume logs {at} --from 0 -n {count} --json"));
    let read: Vec<Value> = output.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    for (partition, offset, value) in acknowledged.lock().unwrap().iter() {
        let is_it = |it: &Value| it["partition"] == *partition && it["offset"] == *offset && it["value"] == *value;
        assert!(read.iter().any(is_it), "{value} is not at offset {offset} of partition {partition}: {report}");
    }
    assert!(vltava(&format!("topics describe logs {at}")).contains("diskless"));
}
