//! Clients cannot use up the file descriptors that the logs need. That matters because a log directory goes offline
//! when a file cannot be opened.

use std::path::Path;

use batch::BatchBuilder;
use testkit::{BrokerProcess, Client, eventually, eventually_eq, produce_request};
use tokio::net::TcpStream;
use types::ErrorCode;
use wire::create_topics_request::Topic;
use wire::{ApiVersionsRequest, CreateTopicsRequest, FetchRequest, ProduceRequest, fetch_request};

const LIMIT: usize = 256;
const TOPIC: &str = "t";
/// A segment rolls when a batch is this much later than its first one.
const LATER_MS: i64 = 8 * 86_400_000;
const KEEPING: (&str, &str) = ("log.retention.ms", "-1");

async fn start(set: &[(&str, &str)]) -> (BrokerProcess, Client) {
    let program = Path::new(env!("CARGO_BIN_EXE_vltava"));
    let mut process = BrokerProcess::prepare(program, set).with_open_files(LIMIT).keeping_log();
    process.format();
    process.start().await;
    let mut client = Client::connect(process.address()).await;
    let topic =
        Topic { name: TOPIC.into(), num_partitions: 2 * LIMIT as i32, replication_factor: 1, ..Topic::default() };
    client.ask(5, &CreateTopicsRequest { topics: vec![topic], timeout_ms: 60_000, ..Default::default() }).await;
    (process, client)
}

/// Writes a record that begins a segment of its own if its number is higher than those before.
async fn write(client: &mut Client, partition: usize, number: usize) -> ErrorCode {
    let mut builder = BatchBuilder::new(0);
    builder.append(1 + number as i64 * LATER_MS, None, None, &[]);
    let mut request = ProduceRequest { acks: 1, ..produce_request(TOPIC, partition as i32, &["replaced"]) };
    request.topic_data[0].partition_data[0].records = Some(builder.build().expect("a batch").into());
    ErrorCode::from_code(client.ask(9, &request).await.responses[0].partition_responses[0].error_code)
}

/// A clean stop writes all of the node's state, and opens a file for each part.
fn stop(mut process: BrokerProcess) {
    process.stop();
    let log = process.log();
    // A remedy that restarts the node has this warning.
    let events = log.replace("stopping a node can take partitions offline", "");
    assert!(!events.contains("offline"), "{log}");
}

#[tokio::test]
async fn connections_leave_descriptors_for_logs() {
    let (process, mut client) = start(&[KEEPING]).await;
    let mut strangers = Vec::new();
    for _ in 0..LIMIT {
        strangers.push(TcpStream::connect(process.address()).await.expect("the node listens"));
    }
    eventually("the last are sent away", async || process.log().contains("ulimit -n")).await;
    for partition in 0..LIMIT / 16 {
        assert_eq!(write(&mut client, partition, 0).await, ErrorCode::None);
    }
    stop(process);
}

#[tokio::test]
async fn unauthenticated_connections_at_the_limit_block_no_authentication() {
    let users = "org.apache.kafka.common.security.plain.PlainLoginModule required user_alice=\"alice-secret\";";
    // The file descriptors are the limit in the first round, and the configured maximum in the second.
    for most in ["100000", "64"] {
        let set = [
            ("sasl.enabled.mechanisms", "PLAIN"),
            ("listener.name.sasl_plaintext.plain.sasl.jaas.config", users),
            ("vltava.unauthenticated.timeout.ms", "3600000"),
            ("max.connections", most),
        ];
        let (program, listeners) =
            (Path::new(env!("CARGO_BIN_EXE_vltava")), ["PLAINTEXT", "SASL_PLAINTEXT", "CONTROLLER"]);
        let mut process = BrokerProcess::prepare_with(program, &listeners, &set).with_open_files(LIMIT).keeping_log();
        process.format();
        process.start().await;
        let (door, versions) = (process.address_of("SASL_PLAINTEXT"), ApiVersionsRequest::default());
        eventually("the second listener is bound", async || TcpStream::connect(door).await.is_ok()).await;
        let mut oldest = Client::login(door, "alice").await;
        let mut strangers = Vec::new();
        for _ in 0..LIMIT {
            let mut stranger = Client::connect(door).await;
            strangers.push((stranger.try_ask(0, &versions).await.is_ok(), stranger));
        }
        assert!(strangers.iter().any(|(is_in, _)| !is_in), "the limit holds");
        eventually("there is a place", async || {
            let mut client = Client::connect(door).await;
            let is_in = client.try_ask(0, &versions).await.is_ok();
            is_in && client.authenticated("alice").await.try_ask(0, &versions).await.is_ok()
        })
        .await;
        assert!(oldest.try_ask(0, &versions).await.is_ok(), "who has logged in stays");
        stop(process);
    }
}

#[tokio::test]
async fn more_segments_than_descriptors_are_written_and_read() {
    let (process, mut client) = start(&[KEEPING]).await;
    for number in 0..2 * LIMIT {
        assert_eq!(write(&mut client, 0, number).await, ErrorCode::None, "{number}");
    }
    for fetch_offset in 0..2 * LIMIT as i64 {
        let wanted = fetch_request::Partition { fetch_offset, partition_max_bytes: 1, ..Default::default() };
        let topic = fetch_request::Topic { topic: TOPIC.into(), partitions: vec![wanted], ..Default::default() };
        let request = FetchRequest { replica_id: -1, max_bytes: 1, topics: vec![topic], ..Default::default() };
        assert_eq!(client.ask(4, &request).await.responses[0].partitions[0].error_code, 0, "{fetch_offset}");
    }
    stop(process);
}

#[tokio::test]
async fn partitions_beyond_the_descriptors_are_rejected_and_the_others_continue() {
    let (process, mut client) = start(&[KEEPING]).await;
    let mut written = 0;
    // A file that the broker has open for a moment can cause a single rejection.
    let repeated = loop {
        if write(&mut client, written, 0).await != ErrorCode::None {
            let repeated = write(&mut client, written, 0).await;
            if repeated != ErrorCode::None {
                break repeated;
            }
        }
        written += 1;
    };
    assert!((LIMIT / 2..LIMIT).contains(&written), "{written}");
    assert_eq!(repeated, ErrorCode::KafkaStorageError);
    let mut newcomer = Client::connect(process.address()).await;
    assert_eq!(write(&mut newcomer, 0, 1).await, ErrorCode::None);
    // Only a lasting shortage is logged, so further partitions take each descriptor that becomes free.
    eventually("the log says why", async || {
        while write(&mut client, written % (2 * LIMIT), 0).await == ErrorCode::None {
            written += 1;
        }
        process.log().contains("ulimit -n")
    })
    .await;
    stop(process);
}

#[tokio::test]
async fn idle_logs_free_descriptors_for_others_and_for_retention() {
    let often = [("log.flush.offset.checkpoint.interval.ms", "100"), ("log.retention.check.interval.ms", "100")];
    let (process, mut client) = start(&often).await;
    for partition in 0..LIMIT + LIMIT / 8 {
        eventually_eq("there is room", async || write(&mut client, partition, 0).await, ErrorCode::None).await;
    }
    stop(process);
}
