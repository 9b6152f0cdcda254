//! Nodes with many workers: a request takes no more messages than on a small node, and the workers can be divided among
//! several runtimes. Linux shows which runtime has a socket, because each runtime has an epoll of its own.
#![cfg(target_os = "linux")]
#![allow(clippy::disallowed_methods, reason = "the test reads /proc")]

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use testkit::{BrokerProcess, Client, free_port, in_time, produce_request, wait_until};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::Instant;
use vltava_client::{
    Admin, AdminConfig, AdminError, Consumer, ConsumerConfig, ErrorCode, Execution, NewTopic, OffsetReset, Producer,
    ProducerConfig, ProducerRecord, TopicPartition,
};
use wire::{ApiVersionsRequest, FetchRequest, MetadataRequest, ProduceRequest, fetch_request};

const WORKERS: usize = 16;
const RUNTIMES: usize = 4;
const TOPIC: &str = "orders";
const PARTITIONS: i32 = 30;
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
async fn create_topic(admin: &Admin, topic: NewTopic) {
    // Too few brokers may be registered at first.
    let create = async || {
        let created = admin.create_topics([topic.clone()], Execution::Apply).await.remove(TOPIC);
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
    let admin = Admin::new(AdminConfig::new(servers.as_str())).expect("valid");
    create_topic(&admin, NewTopic::new(TOPIC, PARTITIONS, 3)).await;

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

/// Reads all partitions from their leader, and fetches again as soon as it has a response.
async fn consume_forever(leader: SocketAddr) {
    let mut client = Client::connect(leader).await;
    let mut offsets = [0; PARTITIONS as usize];
    loop {
        let partitions = (0..).zip(offsets).map(|(partition, fetch_offset)| fetch_request::Partition {
            partition,
            fetch_offset,
            partition_max_bytes: 1 << 20,
            ..Default::default()
        });
        let topic =
            fetch_request::Topic { topic: TOPIC.into(), partitions: partitions.collect(), ..Default::default() };
        let request = FetchRequest {
            max_wait_ms: 10_000,
            min_bytes: 1,
            max_bytes: 1 << 20,
            topics: vec![topic],
            ..Default::default()
        };

        for fetched in &client.ask(12, &request).await.responses[0].partitions {
            assert_eq!(fetched.error_code, 0);
            offsets[fetched.partition_index as usize] = fetched.high_watermark;
        }
    }
}

/// One record for each partition.
fn wide_request() -> ProduceRequest {
    let mut request = produce_request(TOPIC, 0, &["value"]);
    for partition in 1..PARTITIONS {
        let mut other = produce_request(TOPIC, partition, &["value"]);
        request.topic_data[0].partition_data.append(&mut other.topic_data[0].partition_data);
    }
    request
}

/// The messages that a leader and its followers have sent for Produce and Fetch requests, from the leader's metrics.
async fn messages_sent(metrics_port: u16) -> usize {
    let mut socket = TcpStream::connect(("127.0.0.1", metrics_port)).await.expect("the node serves metrics");
    socket.write_all(b"GET /metrics HTTP/1.0\r\nHost: localhost\r\n\r\n").await.expect("sent");
    let mut page = String::new();
    socket.read_to_string(&mut page).await.expect("a response");

    let requests = |name: &str| {
        let series = format!("kafka_network_requestmetrics_requests_total{{request=\"{name}\",");
        let values = page.lines().filter_map(|line| line.strip_prefix(series.as_str())?.rsplit(' ').next());
        values.map(|value| value.parse::<usize>().expect("a count")).sum::<usize>()
    };
    // Brokers send both the request and the response of a follower's fetch.
    requests("Produce") + requests("FetchConsumer") + 2 * requests("FetchFollower")
}

/// Starts three brokers, whose ids are their indexes. The first serves metrics. It is no controller, because the fetches
/// of the quorum would count as those of followers.
async fn start_with_defaults(metrics_port: u16) -> [BrokerProcess; 3] {
    let program = Path::new(env!("CARGO_BIN_EXE_vltava"));
    let common = [
        ("vltava.failure.detection.timeout.ms", "0"),
        ("vltava.fitness.timeout.ms", "600000"),
        ("broker.session.timeout.ms", "600000"),
        // On a slow machine, fetches that time out would add to the count.
        ("replica.fetch.wait.max.ms", "10000"),
    ];
    let controller = BrokerProcess::prepare(program, &common);
    let voters = format!("1@{}", controller.address_of("CONTROLLER"));
    let broker = |id: &str, metrics: &str| {
        let own = [
            ("process.roles", "broker"),
            ("node.id", id),
            ("controller.quorum.voters", voters.as_str()),
            ("vltava.metrics.listener", metrics),
        ];
        BrokerProcess::prepare_with(program, &["PLAINTEXT"], &[own, common].concat())
    };

    let nodes = [broker("0", &format!("127.0.0.1:{metrics_port}")), controller, broker("2", "")];
    let mut nodes = nodes.map(|node| node.with_threads(WORKERS).keeping_log());
    for id in [1, 0, 2] {
        nodes[id].format();
        nodes[id].start().await;
    }
    nodes
}

/// The least possible is seven: a response and an acknowledgement for each follower, and a response for the producer and
/// each consumer. With a fetcher for every two workers, the followers alone would take 32.
#[tokio::test]
async fn wide_request_takes_few_messages_and_one_runtime_with_the_defaults_of_a_large_node() {
    const REQUESTS: usize = 20;
    const MIN_MESSAGES: usize = 7;
    const MAX_MESSAGES: usize = 10;

    let metrics_port = free_port();
    let nodes = start_with_defaults(metrics_port).await;
    let leader = nodes[0].address();
    let admin = Admin::new(AdminConfig::new(leader.to_string().as_str())).expect("valid");
    let mut producer = Client::connect(leader).await;
    let brokers = async || {
        let metadata = MetadataRequest { topics: Some(Vec::new()), ..Default::default() };
        producer.ask(9, &metadata).await.brokers.len()
    };
    // Otherwise the partitions could start with another leader.
    wait_until("all brokers are unfenced", brokers, |count| *count == 3).await;
    let assignment: BTreeMap<_, _> = (0..PARTITIONS).map(|partition| (partition, vec![0, 1, 2])).collect();
    create_topic(&admin, NewTopic::assigned(TOPIC, assignment)).await;

    let request = wide_request();
    let mut produce = async || {
        let response = producer.ask(9, &request).await;
        response.responses[0].partition_responses.iter().all(|partition| partition.error_code == 0)
    };
    wait_until("the leader takes writes", async || produce().await, |is_written| *is_written).await;
    let consumers = [(); 2].map(|()| tokio::spawn(consume_forever(leader)));

    let count_messages = async || {
        let before = messages_sent(metrics_port).await;
        for _ in 0..REQUESTS {
            let began = Instant::now();
            assert!(produce().await);
            // The load is light on any machine. A follower that is always busy would rightly add fetchers.
            tokio::time::sleep(began.elapsed() * 3).await;
        }
        messages_sent(metrics_port).await - before
    };
    // The first count can include the start of the consumers.
    let expected = MIN_MESSAGES * REQUESTS..=MAX_MESSAGES * REQUESTS;
    let messages = wait_until("20 requests take few messages", count_messages, |it| expected.contains(it)).await;
    println!("{messages} messages for {REQUESTS} requests");

    assert_eq!(runtimes_with(&nodes[0], |socket| socket.local_port == leader.port()), 1);
    assert!(consumers.iter().all(|consumer| !consumer.is_finished()), "a consumer has failed");
}
