//! What a node needs to use many cores, shown with counts and a blocked write on real sockets.

use std::time::Duration;

use batch::{BatchBuilder, Codec, Compression};
use bytes::Bytes;
use runtime::SimulatedDisk;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use wire::{CreateTopicsRequest, FetchRequest, ProduceRequest, Records, Request, frame};
use wire::{create_topics_request, fetch_request, produce_request};

use super::*;

/// The last version of Produce and Fetch with topic names.
pub(super) const VERSION: i16 = 12;

pub(super) fn options(disk: Disk, set: &[(&str, &str)]) -> ServerOptions {
    let common = [
        ("listeners", "PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0"),
        ("log.dirs", "/data"),
        ("vltava.metrics.listener", ""),
        ("vltava.memory.bytes", "4294967296"),
        ("vltava.failure.detection.timeout.ms", "0"),
        ("broker.session.timeout.ms", "600000"),
        ("log.retention.ms", "-1"),
    ];
    let mut pairs = Settings::zero_configuration_properties();
    for &(key, value) in common.iter().chain(set) {
        pairs.retain(|(name, _)| name != key);
        pairs.push((key.to_owned(), value.to_owned()));
    }
    ServerOptions { disk, formats_itself: true, ..ServerOptions::new(Settings::from_properties(&pairs).unwrap().0) }
}

pub(super) async fn eventually(what: &str, holds: impl Fn() -> bool) {
    for _ in 0..6_000 {
        if holds() {
            return;
        }
        tasks::sleep(Duration::from_millis(10)).await;
    }
    panic!("timed out waiting until {what}");
}

pub(super) async fn connect(server: &Server) -> TcpStream {
    TcpStream::connect(server.address().unwrap()).await.unwrap()
}

pub(super) async fn send<R: Request>(client: &mut TcpStream, version: i16, request: &R) {
    client.write_all(&frame::request_frame(1, None, version, request).unwrap().into_bytes().unwrap()).await.unwrap();
}

pub(super) async fn ask<R: Request>(client: &mut TcpStream, version: i16, request: &R) -> R::Response {
    send(client, version, request).await;
    let mut response = vec![0; client.read_u32().await.unwrap() as usize];
    client.read_exact(&mut response).await.unwrap();
    frame::decode_response(response.into(), wire::Api::of::<R>(), version).unwrap().1
}

/// Creates the topic `t` with four partitions.
pub(super) async fn create_topic(leader: &Server, replicas: &[i32]) -> TcpStream {
    create_partitions(leader, replicas, 4).await
}

async fn create_partitions(leader: &Server, replicas: &[i32], count: i32) -> TcpStream {
    let assignments = (0..count).map(|partition_index| create_topics_request::Assignment {
        partition_index,
        broker_ids: replicas.to_vec(),
        ..Default::default()
    });
    let topic = create_topics_request::Topic {
        name: "t".into(),
        num_partitions: -1,
        replication_factor: -1,
        assignments: assignments.collect(),
        ..Default::default()
    };
    let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 60_000, ..Default::default() };
    let mut client = connect(leader).await;
    assert_eq!(ask(&mut client, 5, &request).await.topics[0].error_code, 0);
    eventually("the topic is published", || leader.node.cluster.image().topic("t").is_some()).await;
    client
}

/// A batch with records of 4 KiB.
pub(super) fn records(count: usize, codec: Codec) -> Bytes {
    let mut builder = BatchBuilder::new(0).compression(Compression::new(codec));
    for _ in 0..count {
        builder.append(0, None, Some(&[7; 4096]), &[]);
    }
    builder.build().unwrap()
}

pub(super) async fn produce(client: &mut TcpStream, index: i32, acks: i16, records: Bytes) {
    let response = ask(client, VERSION, &produce_request(index, acks, records)).await;
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
}

fn produce_request(index: i32, acks: i16, records: Bytes) -> ProduceRequest {
    let data = produce_request::PartitionData { index, records: Some(Records::Bytes(records)), ..Default::default() };
    let topic = produce_request::TopicData { name: "t".into(), partition_data: vec![data], ..Default::default() };
    ProduceRequest { acks, timeout_ms: 60_000, topic_data: vec![topic], ..Default::default() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 32)]
async fn requests_use_no_node_wide_reference_count_budget_or_work_lock() {
    let server = Server::start(options(Disk::memory(), &[])).await.unwrap();
    let mut client = create_topic(&server, &[server.node_id()]).await;

    let references = Arc::strong_count(&server.node);
    let partitions = vec![fetch_request::Partition { partition: 1, ..Default::default() }];
    let topics = vec![fetch_request::Topic { topic: "t".into(), partitions, ..Default::default() }];
    let fetch = FetchRequest { max_wait_ms: 300_000, min_bytes: 1, topics, ..Default::default() };
    let mut consumers = Vec::new();
    for _ in 0..100 {
        let mut consumer = connect(&server).await;
        send(&mut consumer, VERSION, &fetch).await;
        consumers.push(consumer);
    }
    eventually("the fetches wait", || server.metrics().contains("size{delayedOperation=\"Fetch\"} 100\n")).await;
    assert!(Arc::strong_count(&server.node) < references + 50, "one reference for each thread, not for each request");

    for _ in 0..500 {
        produce(&mut client, 0, 1, records(1, Codec::None)).await;
    }
    let writes = server.node.memory.requests.shared_writes();
    assert!(writes < 100, "{writes} writes to the shared budget");

    assert!(server.node.memory.work.small_limit().decompressed_bytes() < 500 * 4096);
    for codec in [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
        produce(&mut client, 0, 1, records(500, codec)).await;
        assert!(server.metrics().contains("vltava_memory_large_work_total 0\n"), "{codec}");
    }
    produce(&mut client, 1, 1, records(1, Codec::None)).await;
    server.stop().await.unwrap();
}

/// Releases the blocked write, also when the test fails.
struct Release(SimulatedDisk);

impl Drop for Release {
    fn drop(&mut self) {
        self.0.unblock_writes();
    }
}

#[test]
fn a_blocked_follower_write_does_not_delay_the_partitions_of_other_fetchers() {
    let [small, large] = [2, 8]
        .map(|count| tokio::runtime::Builder::new_multi_thread().worker_threads(count).enable_all().build().unwrap());
    // A controller advertises its configured port, so that cannot be 0. Another test may take the free port first.
    let started = (0..5).find_map(|_| {
        let controller = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let listeners = format!("PLAINTEXT://127.0.0.1:0,CONTROLLER://{controller}");
        let leader = small.block_on(Server::start(options(Disk::memory(), &[("listeners", listeners.as_str())])));
        Some((leader.ok()?, controller))
    });
    let (leader, controller) = started.expect("the leader starts");
    let (disk, voters) = (SimulatedDisk::new(0), format!("{}@{controller}", leader.node_id()));
    let set = [
        ("process.roles", "broker"),
        ("node.id", "7"),
        ("num.replica.fetchers", "4"),
        ("listeners", "PLAINTEXT://127.0.0.1:0"),
        ("controller.quorum.voters", voters.as_str()),
    ];
    let options = options(disk.disk(), &set);
    let format = Format { cluster_id: leader.cluster_id().to_owned(), ..Format::default() };
    format.run(&options.disk, &options.settings, &options.clock).unwrap();
    let follower = large.block_on(tasks::timeout(Duration::from_secs(90), Server::start(options))).unwrap().unwrap();
    small.block_on(async {
        let mut client = create_topic(&leader, &[leader.node_id(), 7]).await;
        let log_end = |number| Some(follower.node.broker().partitions.topic("t")?.partition(number)?.log_end());
        for number in 0..4 {
            produce(&mut client, number, -1, records(1, Codec::None)).await;
            eventually("the follower has the first record", || log_end(number) == Some(1)).await;
        }
        assert_eq!(follower.node.broker().fetchers.count(), 4);

        let release = Release(disk.clone());
        disk.block_writes_to("t-0");
        produce(&mut client, 0, 1, records(1, Codec::None)).await;
        eventually("the write blocks", || disk.blocked_threads() > 0).await;
        // On an idle node, the blocked worker may be the one that polled the sockets. Any task wakes another.
        large.spawn(async {}).await.unwrap();
        for number in 1..4 {
            produce(&mut client, number, -1, records(1, Codec::None)).await;
            eventually("the other partitions replicate", || log_end(number) == Some(2)).await;
        }
        assert!(disk.blocked_threads() > 0);
        drop(release);
        eventually("the blocked partition catches up", || log_end(0) == Some(2)).await;
    });
    large.block_on(follower.stop()).unwrap();
    small.block_on(leader.stop()).unwrap();
}

/// Writes a record to partition 0 on each connection. There are enough of them for every runtime to have some.
async fn produce_on_all(clients: &mut [TcpStream]) {
    for client in clients {
        let written = tasks::timeout(Duration::from_secs(60), produce(client, 0, 1, records(1, Codec::None))).await;
        written.expect("a write to a partition that is not stalled gets its response");
    }
}

/// The first blocked worker is the one that polled its runtime's sockets. The later writes outnumber the workers.
#[test]
fn stalled_writes_stop_none_of_several_runtimes() {
    // The directories of these partitions contain `t-1`.
    const STALLED: std::ops::Range<i32> = 10..20;
    let runtimes = runtime::Runtimes::start_multiple("test", 6, 3).unwrap();
    let disk = SimulatedDisk::new(0);
    let start = Server::start(options(disk.disk(), &[("vltava.fitness.timeout.ms", "0")]));
    let server = runtimes.block_on(start).unwrap();

    // The clients have a runtime of their own, so that their wake-ups cannot help the node.
    let clients = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    clients.block_on(async {
        let mut others = vec![create_partitions(&server, &[server.node_id()], STALLED.end).await];
        let mut victims = Vec::new();
        for number in STALLED {
            let mut victim = connect(&server).await;
            produce(&mut victim, number, 1, records(1, Codec::None)).await;
            victims.push(victim);
            others.push(connect(&server).await);
        }
        produce_on_all(&mut others).await;

        let release = Release(disk.clone());
        disk.block_writes_to("t-1");
        for (blocked, (number, victim)) in STALLED.zip(&mut victims).enumerate() {
            send(victim, VERSION, &produce_request(number, 1, records(1, Codec::None))).await;
            eventually("the write blocks", || disk.blocked_threads() > blocked).await;
            produce_on_all(&mut others).await;
        }
        drop(release);
        for victim in &mut victims {
            assert!(victim.read_u32().await.unwrap() > 0, "the stalled write gets its response too");
        }
    });
    runtimes.block_on(server.stop()).unwrap();
}
