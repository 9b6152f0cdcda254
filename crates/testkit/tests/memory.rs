//! A node's behaviour when one part of its memory budget is used up. `cli/tests/memory` checks the total with a real
//! process.

use std::sync::Arc;

use batch::{BatchBuilder, Codec, Compression};
use testkit::{Client, TestBroker, committed_values, eventually_eq, produce_request, wait_until};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use types::ErrorCode;
use wire::{
    FindCoordinatorRequest, ListOffsetsRequest, MetadataRequest, ProduceRequest, list_offsets_request, metadata_request,
};

const MIB: &str = "1048576";

async fn with_topic(set: &[(&str, &str)]) -> (TestBroker, Client) {
    let broker = TestBroker::in_memory_with(set).await;
    let mut client = Client::connect(broker.address()).await;
    let topics = Some(vec![metadata_request::Topic { name: Some("t".into()), ..Default::default() }]);
    client.ask(4, &MetadataRequest { topics, allow_auto_topic_creation: true, ..Default::default() }).await;
    (broker, client)
}

/// A request with all these batches for the only partition.
fn request(batches: impl IntoIterator<Item = BatchBuilder>) -> ProduceRequest {
    let mut request = produce_request("t", 0, &[""]);
    let data = request.topic_data[0].partition_data.remove(0);
    request.topic_data[0].partition_data.extend(batches.into_iter().map(|batch| {
        wire::produce_request::PartitionData { records: Some(batch.build().expect("a batch").into()), ..data.clone() }
    }));
    request
}

fn with_record(mut builder: BatchBuilder, value: &[u8]) -> BatchBuilder {
    builder.append(1_700_000_000_000, None, Some(value), &[]);
    builder
}

/// Code and offset of the first of them.
async fn write(client: &mut Client, batches: impl IntoIterator<Item = BatchBuilder>) -> (ErrorCode, i64) {
    let answer = client.ask(9, &request(batches)).await;
    let first = &answer.responses[0].partition_responses[0];
    (ErrorCode::from_code(first.error_code), first.base_offset)
}

fn used(broker: &TestBroker, kind: &str) -> f64 {
    broker.metric(&format!("vltava_memory_used_bytes{{for=\"{kind}\"}}")).expect("it is counted")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_producers_are_rejected_and_known_ones_are_kept() {
    let (broker, mut client) = with_topic(&[("vltava.producer.memory.bytes", MIB)]).await;
    let of = |id, sequence| with_record(BatchBuilder::new(0).producer(id, 0, sequence), b"");
    assert_eq!(write(&mut client, (0..5_000).map(|id| of(id, 0))).await, (ErrorCode::None, 0));
    assert!(used(&broker, "producers") >= 1_048_576.0 * 2.0 / 3.0);
    assert_eq!(write(&mut client, [of(9_999, 0)]).await.0, ErrorCode::KafkaStorageError);
    assert_eq!(write(&mut client, [of(0, 0)]).await, (ErrorCode::None, 0), "a repetition is known for one");
    assert_eq!(write(&mut client, [of(0, 1)]).await.0, ErrorCode::None);
    assert_eq!(write(&mut client, [with_record(BatchBuilder::new(0), b"")]).await.0, ErrorCode::None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_indexes_leave_memory_without_a_roll() {
    const BATCHES: usize = 70_000;
    let set = [("vltava.index.memory.bytes", MIB), ("log.index.interval.bytes", "0")];
    let (broker, mut client) = with_topic(&set).await;
    let batches = (0..BATCHES).map(|_| with_record(BatchBuilder::new(0), b"v"));
    assert_eq!(write(&mut client, batches).await.0, ErrorCode::None);
    let segments = || broker.metric("kafka_log_log_numlogsegments{topic=\"t\",partition=\"0\"}");
    let usage = async || (segments(), used(&broker, "indexes"));
    wait_until("they are evicted", usage, |(count, bytes)| *count == Some(1.0) && *bytes < 1_048_576.0).await;
    assert_eq!(committed_values(&mut client, "t", 0).await.len(), BATCHES);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn highly_compressed_batch_is_accepted_and_searched_and_a_larger_one_is_rejected() {
    let (broker, mut client) = with_topic(&[("vltava.work.memory.bytes", "50331648")]).await;
    let zeros = |count| with_record(BatchBuilder::new(0).compression(Compression::new(Codec::Zstd)), &vec![0; count]);
    let turns = || broker.metric("vltava_memory_large_work_total");
    assert_eq!((write(&mut client, [zeros(3_000_000)]).await.0, turns()), (ErrorCode::None, Some(1.0)));
    assert_eq!((write(&mut client, [zeros(500_000)]).await.0, turns()), (ErrorCode::None, Some(1.0)));
    let partitions = vec![list_offsets_request::Partition { timestamp: 1, ..Default::default() }];
    let topics = vec![list_offsets_request::Topic { name: "t".into(), partitions, ..Default::default() }];
    let answer = client.ask(2, &ListOffsetsRequest { replica_id: -1, topics, ..Default::default() }).await;
    let found = &answer.topics[0].partitions[0];
    assert_eq!((found.error_code, found.offset, turns()), (0, 0, Some(2.0)));
    assert_eq!(write(&mut client, [zeros(5_000_000)]).await.0, ErrorCode::MessageTooLarge);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_keep_their_order_when_large_ones_wait_for_their_turn() {
    /// More batches than fit into one thread's part of the budget.
    const LARGE: usize = 5_000;
    let (broker, _) = with_topic(&[("vltava.work.memory.bytes", "16777216")]).await;
    let requests =
        Arc::new([LARGE, 1].map(|count| request((0..count).map(|_| with_record(BatchBuilder::new(0), b"")))));
    let mut writers = JoinSet::new();
    for _ in 0..4 {
        let (mut client, requests) = (Client::connect(broker.address()).await, requests.clone());
        writers.spawn(async move {
            for _ in 0..3 {
                let sent = [client.send(9, &requests[0]).await, client.send(9, &requests[1]).await];
                let mut offsets = Vec::new();
                for correlation in sent {
                    let answer = client.receive::<ProduceRequest>(9, correlation).await.expect("an answer");
                    offsets.extend(answer.responses[0].partition_responses.iter().map(|it| it.base_offset));
                }
                assert!(offsets.len() == LARGE + 1 && offsets[0] >= 0 && offsets.is_sorted());
            }
        });
    }
    writers.join_all().await;
    assert!(broker.metric("vltava_memory_large_work_total") >= Some(12.0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn groups_get_their_topic_in_a_cluster_that_is_full() {
    let (_broker, mut client) = with_topic(&[("vltava.max.partitions", "1")]).await;
    let request = FindCoordinatorRequest { key: "g".into(), ..Default::default() };
    eventually_eq("there is a coordinator", async || client.ask(2, &request).await.error_code, 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn silent_metrics_connections_are_limited_and_block_no_scrape() {
    let broker = TestBroker::in_memory_with(&[("vltava.metrics.listener", "127.0.0.1:0")]).await;
    let address = broker.server().metrics_address().expect("they are served");
    let mut silent = Vec::new();
    for _ in 0..50 {
        silent.push(TcpStream::connect(address).await.expect("it listens"));
    }
    assert!(silent[0].read_u8().await.is_err(), "the oldest is closed");
    let (mut asker, mut page) = (TcpStream::connect(address).await.expect("it listens"), String::new());
    asker.write_all(b"GET /health HTTP/1.0\r\n\r\n").await.expect("it is open");
    asker.read_to_string(&mut page).await.expect("a page");
    assert!(page.ends_with("ok\n"), "{page}");
}
