//! Three nodes are killed under load and lose every disk. `vltava restore` returns all that they acknowledged.
//! A rehearsal reads the backup of all topics, and changes nothing.
#![allow(clippy::disallowed_methods, reason = "the test erases real directories")]

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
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
    // The default, unless threads are stalled on purpose.
    let detection_timeout = (800 + testkit::stall_allowance_ms()).to_string();
    [0, 1, 2].map(|index| {
        let id = (index + 1).to_string();
        let set = [
            ("node.id", id.as_str()),
            ("controller.quorum.voters", &voters),
            ("min.insync.replicas", "2"),
            ("vltava.failure.detection.timeout.ms", &detection_timeout),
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
    // The deadline applies to each record, so the test needs no minimum throughput.
    for count in 1..=200 {
        let enough = async {
            while acknowledged.lock().unwrap().len() < count {
                tokio::time::sleep(Duration::from_millis(3)).await;
            }
        };
        testkit::in_time(&format!("{count} records are acknowledged"), enough).await;
    }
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

/// A rehearsal that is killed if the test fails.
struct Rehearsal(Child);

impl Drop for Rehearsal {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// The content of every file below a directory.
fn files(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in std::fs::read_dir(directory).expect("the directory is accessible") {
        let path = entry.expect("the directory is accessible").path();
        if path.is_dir() {
            found.extend(files(&path));
        } else {
            found.insert(path.clone(), std::fs::read(path).expect("the file is accessible"));
        }
    }
    found
}

/// Waits until a restore would return this many partitions and records.
async fn await_backup(url: &str, expected: (usize, i64)) {
    let count = async || {
        tokio::time::sleep(Duration::from_millis(300)).await;
        let report: Value = serde_json::from_str(&vltava(&format!("restore {url} --dry-run --json"))).expect("JSON");
        let partitions = report["partitions"].as_array().cloned().unwrap_or_default();
        (partitions.len(), partitions.iter().filter_map(|it| it["end"].as_i64()).sum::<i64>())
    };
    testkit::wait_until("the records are in the backup", count, |found: &(usize, i64)| *found == expected).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_setting_backs_up_all_topics_and_a_rehearsal_reads_them_with_the_production_file() {
    let folder = tempfile::tempdir().unwrap();
    let bucket = folder.path().join("bucket");
    let url = format!("file://{}", bucket.display());
    let set = [
        ("vltava.store.url", url.as_str()),
        ("vltava.backup.metadata.interval.ms", "100"),
        ("vltava.diskless.interval.ms", "20"),
        ("rlmm.config.remote.log.metadata.topic.num.partitions", "1"),
    ];
    let mut node = BrokerProcess::prepare(Path::new(PROGRAM), &set);
    node.format();
    node.start().await;
    let at = format!("-b {}", node.address());
    let create = |topic: &str, flags: &str| {
        vltava(&format!("topics create {topic} --partitions 1 {at}{flags}"));
        let line = format!("echo key:in-{topic} | '{PROGRAM}' produce {topic} --key-separator : {at}");
        assert!(Command::new("sh").args(["-c", &line]).status().unwrap().success());
    };

    create("earlier", "");
    create("compacted", " --config cleanup.policy=compact");
    create("scrap", " --config diskless.enable=false");
    vltava(&format!("configs alter --broker-defaults --set vltava.backup.all.topics=true {at}"));
    create("later", "");
    // Only a classic topic can have this local retention.
    create("conflicting", " --config retention.ms=86400000 --config local.retention.ms=-1");
    await_backup(&url, (5, 3)).await;
    // The topics stay in the backup without the setting.
    vltava(&format!("configs alter --broker-defaults --delete vltava.backup.all.topics {at}"));
    create("last", "");
    await_backup(&url, (6, 3)).await;
    node.stop();

    // The file names a certificate and a voter that do not exist, and a service.
    let file = folder.path().join("server.properties");
    let secured = "\nssl.keystore.location=/missing.pem\ncontroller.quorum.voters=1@127.0.0.1:1,2@127.0.0.1:2\n\
                   vltava.connect.listener=127.0.0.1:1\n";
    std::fs::write(&file, std::fs::read_to_string(node.configuration()).unwrap() + secured).unwrap();
    let before = (files(&bucket), files(&node.data()));

    let directory = folder.path().join("vltava-rehearsal");
    let mut command = Command::new(PROGRAM);
    command.args(["restore", "--rehearse", "-c", "server.properties"]).current_dir(folder.path());
    let mut rehearsal = Rehearsal(command.stdout(Stdio::null()).spawn().unwrap());
    let client_file = directory.join("client.properties");
    testkit::eventually("the rehearsal is ready", async || client_file.exists()).await;

    for (topic, expected) in [("earlier", 1), ("compacted", 1), ("later", 1), ("scrap", 0), ("last", 0)] {
        let read = vltava(&format!("consume {topic} --format %s, --command-config {}", client_file.display()));
        assert_eq!(read, format!("in-{topic},").repeat(expected));
    }
    assert!(!command.output().unwrap().status.success(), "a second rehearsal took the directory");
    assert!(client_file.exists());

    assert!(Command::new("sh").args(["-c", &format!("kill {}", rehearsal.0.id())]).status().unwrap().success());
    assert!(rehearsal.0.wait().unwrap().success());
    assert!(!directory.exists());
    assert!(before == (files(&bucket), files(&node.data())), "the rehearsal has changed production files");
}

#[tokio::test(flavor = "multi_thread")]
async fn rehearsal_starts_no_mirror_and_contacts_no_source() {
    let folder = tempfile::tempdir().unwrap();
    let url = format!("file://{}", folder.path().join("bucket").display());
    let mut source = BrokerProcess::prepare(Path::new(PROGRAM), &[]);
    vltava(&format!("format -t dGhlLW90aGVyLWNsdXN0ZQ -c {}", source.configuration().display()));
    let set = [("vltava.store.url", url.as_str()), ("vltava.backup.metadata.interval.ms", "100")];
    let mut node = BrokerProcess::prepare(Path::new(PROGRAM), &set);
    node.format();
    tokio::join!(source.start(), node.start());

    vltava(&format!("topics create orders --partitions 1 -b {}", source.address()));
    let source_file = folder.path().join("source.properties");
    std::fs::write(&source_file, format!("bootstrap.servers={}\nsync.interval.ms=300\n", source.address())).unwrap();
    vltava(&format!("mirrors create dr --source {} -b {}", source_file.display(), node.address()));
    // The mirror is older than its topic, so this backup has both.
    await_backup(&url, (1, 0)).await;
    node.stop();
    source.stop();

    // The port stays reserved for this test. A connection to it waits in the backlog.
    let listener = std::net::TcpListener::bind(source.address()).unwrap();
    listener.set_nonblocking(true).unwrap();
    let mut command = Command::new(PROGRAM);
    command.args(["restore", "--rehearse", "-c"]).arg(node.configuration()).current_dir(folder.path());
    let _rehearsal = Rehearsal(command.stdout(Stdio::null()).spawn().unwrap());
    let client_file = folder.path().join("vltava-rehearsal/client.properties");
    testkit::eventually("the rehearsal is ready", async || client_file.exists()).await;

    let listed = vltava(&format!("mirrors list --json --command-config {}", client_file.display()));
    assert!(listed.contains("\"dr\""), "{listed}");
    let mut create = Command::new(PROGRAM);
    create.args(["mirrors", "create", "other", "--source"]).arg(&source_file);
    let output = create.arg("--command-config").arg(&client_file).output().unwrap();
    let message = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(!output.status.success() && message.contains("contacts no source"), "{message}");

    let error = listener.accept().expect_err("the rehearsal has connected to the source");
    assert_eq!(error.kind(), std::io::ErrorKind::WouldBlock);
}
