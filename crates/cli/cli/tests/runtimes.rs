//! Nodes with many workers divide them among several runtimes. Linux shows which runtime has a socket, because each
//! runtime has an epoll of its own.
#![cfg(target_os = "linux")]
#![allow(clippy::disallowed_methods, reason = "the test reads /proc")]

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use testkit::{BrokerProcess, Client, in_time, wait_until};
use vltava_client::{
    Admin, AdminConfig, AdminError, Consumer, ConsumerConfig, ErrorCode, Execution, NewTopic, OffsetReset, Producer,
    ProducerConfig, ProducerRecord, TopicPartition,
};
use wire::ApiVersionsRequest;

const WORKERS: usize = 16;
const RUNTIMES: usize = 4;
const TOPIC: &str = "orders";
const PARTITIONS: i32 = 12;
const PRODUCERS: usize = 4;

/// An established TCP connection, as one of its ends sees it.
struct Socket {
    local_port: u16,
    remote_port: u16,
    inode: u64,
}

/// The node's directory in `/proc`, found by the configuration file in its command line.
fn process_directory(node: &BrokerProcess) -> PathBuf {
    let configuration = node.configuration().display().to_string();
    let is_node = |process: &PathBuf| {
        fs::read_to_string(process.join("cmdline")).is_ok_and(|arguments| arguments.contains(&configuration))
    };
    let mut processes = fs::read_dir("/proc").expect("/proc exists").flatten().map(|entry| entry.path());
    processes.find(is_node).expect("the node runs")
}

fn parse_socket(line: &str) -> Option<Socket> {
    const ESTABLISHED: &str = "01";
    let fields: Vec<&str> = line.split_whitespace().collect();
    let port = |index: usize| u16::from_str_radix(fields.get(index)?.split_once(':')?.1, 16).ok();
    let socket = Socket { local_port: port(1)?, remote_port: port(2)?, inode: fields.get(9)?.parse().ok()? };
    (fields[3] == ESTABLISHED).then_some(socket)
}

/// The inodes of the files that an epoll watches, from its `fdinfo`. Empty for other descriptors.
fn watched_inodes(info: &str) -> impl Iterator<Item = u64> {
    let watched = info.lines().filter(|line| line.starts_with("tfd:"));
    watched.filter_map(|line| u64::from_str_radix(line.split_once(" ino:")?.1.split(' ').next()?, 16).ok())
}

/// The number of the node's runtimes that have one of the selected sockets.
fn runtimes_with(node: &BrokerProcess, select: impl Fn(&Socket) -> bool) -> usize {
    let process = process_directory(node);
    let table = fs::read_to_string(process.join("net/tcp")).expect("the table of sockets");
    let selected: BTreeSet<u64> = table.lines().filter_map(parse_socket).filter(select).map(|it| it.inode).collect();

    // A runtime has two descriptors for its epoll, which show the same sockets.
    let mut epolls = BTreeSet::new();
    for descriptor in fs::read_dir(process.join("fdinfo")).expect("the node's descriptors").flatten() {
        let info = fs::read_to_string(descriptor.path()).unwrap_or_default();
        epolls.extend(watched_inodes(&info).filter(|inode| selected.contains(inode)).min());
    }
    epolls.len()
}

/// Creates the topic, and waits until all replicas are in the ISR.
async fn create_topic(admin: &Admin) {
    // Too few brokers may be registered at first.
    let create = async || {
        let created = admin.create_topics([NewTopic::new(TOPIC, PARTITIONS, 3)], Execution::Apply).await.remove(TOPIC);
        created.expect("a result for the topic").err()
    };
    let exists =
        |error: &Option<AdminError>| error.as_ref().is_none_or(|it| it.code() == Some(ErrorCode::TopicAlreadyExists));
    wait_until("the topic exists", create, exists).await;

    let in_sync = async || {
        let topic = admin.describe_topics([TOPIC]).await.remove(TOPIC)?.ok()?;
        Some(topic.partitions.iter().filter(|partition| partition.isr.len() == 3).count())
    };
    wait_until("all replicas are in the ISR", in_sync, |count| *count == Some(PARTITIONS as usize)).await;
}

/// Each producer writes one record to each partition. Returns the acknowledged values.
async fn write(producers: &[Producer]) -> Vec<String> {
    let mut deliveries = Vec::new();
    for (number, producer) in producers.iter().enumerate() {
        for partition in 0..PARTITIONS {
            let value = format!("producer {number}, partition {partition}");
            let record = ProducerRecord::to(TOPIC).partition(partition).value(&value);
            deliveries.push((producer.send(record).await.expect("accepted"), value));
        }
    }

    let mut written = Vec::new();
    for (delivery, value) in deliveries {
        in_time(&value, delivery).await.expect("acknowledged");
        written.push(value);
    }
    written
}

async fn read(servers: &str, count: usize) -> Vec<String> {
    let config = ConsumerConfig::new(servers).offset_reset(OffsetReset::Earliest);
    let mut consumer = Consumer::new(config).expect("valid");
    consumer.assign((0..PARTITIONS).map(|partition| TopicPartition::new(TOPIC, partition))).expect("no group");

    let mut read = Vec::new();
    let poll = async || {
        let records = consumer.poll(Duration::from_secs(1)).await.expect("the poll succeeds");
        read.extend(records.into_iter().map(|it| String::from_utf8_lossy(&it.value.unwrap_or_default()).into_owned()));
        read.len()
    };
    wait_until("all records arrive", poll, |arrived| *arrived >= count).await;
    read
}

#[tokio::test]
async fn nodes_with_several_runtimes_spread_connections_replicate_and_stop_cleanly() {
    let set = [
        ("min.insync.replicas", "2"),
        ("num.replica.fetchers", "4"),
        ("vltava.runtime.min.workers", "4"),
        // The probes of failure detection have a runtime of their own, and would count as fetchers below.
        ("vltava.failure.detection.timeout.ms", "0"),
        ("vltava.fitness.timeout.ms", "600000"),
        ("broker.session.timeout.ms", "600000"),
    ];
    let nodes = BrokerProcess::prepare_cluster(Path::new(env!("CARGO_BIN_EXE_vltava")), 3, &set);
    let mut nodes: Vec<_> = nodes.into_iter().map(|node| node.with_threads(WORKERS).keeping_log()).collect();
    for node in &mut nodes {
        node.format();
        node.start().await;
    }
    let servers = nodes.iter().map(|node| node.address().to_string()).collect::<Vec<_>>().join(",");
    create_topic(&Admin::new(AdminConfig::new(servers.as_str())).expect("valid")).await;

    let producer = |_| Producer::new(ProducerConfig::new(servers.as_str())).expect("valid");
    let producers: Vec<Producer> = (0..PRODUCERS).map(producer).collect();
    let mut written = write(&producers).await;
    let mut read = read(&servers, written.len()).await;
    written.sort();
    read.sort();
    assert_eq!(read, written);

    let mut clients = Vec::new();
    for _ in 0..8 * RUNTIMES {
        let mut client = Client::connect(nodes[0].address()).await;
        assert_eq!(client.ask(0, &ApiVersionsRequest::default()).await.error_code, 0);
        clients.push(client);
    }
    let ports: Vec<u16> = nodes.iter().map(|node| node.address().port()).collect();
    let accepted = async || runtimes_with(&nodes[0], |socket| socket.local_port == ports[0]);
    wait_until("every runtime serves connections", accepted, |count| *count == RUNTIMES).await;
    // One node may lead all partitions, and then has no fetchers.
    let is_fetcher = |socket: &Socket| ports.contains(&socket.remote_port);
    let fetching = async || nodes.iter().map(|node| runtimes_with(node, is_fetcher)).max();
    wait_until("several runtimes of a follower have fetchers", fetching, |count| *count > Some(1)).await;

    // The connections are still open, so each runtime has tasks to end.
    nodes[0].stop();
    let log = nodes[0].log();
    assert!(!log.contains("panicked"), "{log}");
}
