//! Invalid bytes close the connection that sends them, and all other clients are still served.

use testkit::{Client, ClientError, TestBroker, eventually_eq, in_time, produce_request, wait_until};
use wire::fetch_request::{Partition, Topic};
use wire::offset_fetch_request::OffsetFetchRequestTopic;
use wire::{CreateTopicsRequest, FetchRequest, OffsetFetchRequest, ProduceRequest, create_topics_request as topics};

async fn still_serves(broker: &TestBroker) {
    let mut client = Client::connect(broker.address()).await;
    let answer = client.ask(9, &produce_request("t", 0, &["well"])).await;
    assert_eq!(answer.responses.len(), 1);
}

async fn closes(broker: &TestBroker, name: &str, bytes: &[u8]) {
    let mut client = Client::connect(broker.address()).await;
    client.send_raw(bytes).await;
    assert_eq!(in_time(name, client.receive_raw()).await, None, "{name}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_request_closes_only_its_connection() {
    let broker = TestBroker::in_memory().await;
    let frames: &[(&str, &[u8])] = &[
        ("size -1", &[0xff, 0xff, 0xff, 0xff]),
        ("size 0", &[0, 0, 0, 0]),
        ("size 3, shorter than a header", &[0, 0, 0, 3, 0, 18, 0]),
        ("size 2^31-1", &[0x7f, 0xff, 0xff, 0xff]),
        ("TLS ClientHello", &[0x16, 0x03, 0x01, 0x00, 0xa5, 0x01, 0x00, 0x00, 0xa1, 0x03, 0x03]),
        ("HTTP", b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n"),
        ("SSH", b"SSH-2.0-OpenSSH_9.2\r\n"),
        ("api key 32767", &[0, 0, 0, 10, 0x7f, 0xff, 0, 0, 0, 0, 0, 1, 0xff, 0xff]),
        ("api key -1", &[0, 0, 0, 10, 0xff, 0xff, 0, 0, 0, 0, 0, 1, 0xff, 0xff]),
        ("removed api 4", &[0, 0, 0, 10, 0, 4, 0, 0, 0, 0, 0, 1, 0xff, 0xff]),
        ("controllers' api on a broker's listener", &[0, 0, 0, 10, 0, 52, 0, 0, 0, 0, 0, 1, 0xff, 0xff]),
        ("metadata version 99", &[0, 0, 0, 10, 0, 3, 0, 99, 0, 0, 0, 1, 0xff, 0xff]),
        ("produce version 2", &[0, 0, 0, 10, 0, 0, 0, 2, 0, 0, 0, 1, 0xff, 0xff]),
        (
            "metadata 12 with 2^32-1 topics",
            &[0, 0, 0, 16, 0, 3, 0, 12, 0, 0, 0, 1, 0xff, 0xff, 0, 0xff, 0xff, 0xff, 0xff, 0x0f],
        ),
        ("metadata 1 with 2^31-1 topics", &[0, 0, 0, 14, 0, 3, 0, 1, 0, 0, 0, 1, 0xff, 0xff, 0x7f, 0xff, 0xff, 0xff]),
        ("client id of length -2", &[0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 1, 0xff, 0xfe]),
    ];
    for (name, bytes) in frames {
        closes(&broker, name, bytes).await;
    }
    still_serves(&broker).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_frames_that_are_only_announced_cost_nothing() {
    if testkit::ran_in_own_process() {
        return;
    }
    let broker = TestBroker::in_memory().await;
    let before = runtime::resident_bytes().unwrap_or(0);
    let mut crowd = Vec::new();
    for _ in 0..200 {
        let mut client = Client::connect(broker.address()).await;
        client.send_raw(&(100 * 1024 * 1024i32).to_be_bytes()).await;
        crowd.push(client);
    }
    still_serves(&broker).await;
    let after = runtime::resident_bytes().unwrap_or(0);
    assert!(after.saturating_sub(before) < 200 * 1024 * 1024, "{before} to {after}");
}

/// Fetches that a client sends at once. Their responses have 54 MB, far more than the socket buffers hold.
const UNREAD_FETCHES: i32 = 60;

/// Starts a broker with this `vltava.connection.answer.bytes`, and sends it the fetches in one write.
async fn send_fetches_without_reading(limit: &str) -> (TestBroker, Client) {
    let set = [("vltava.connection.answer.bytes", limit), ("socket.send.buffer.bytes", "65536")];
    let broker = TestBroker::in_memory_with(&set).await;
    let mut client = Client::connect(broker.address()).await;
    let topic = topics::Topic { name: "t".into(), num_partitions: 1, replication_factor: 1, ..Default::default() };
    client.ask(5, &CreateTopicsRequest { topics: vec![topic], timeout_ms: 10_000, ..Default::default() }).await;
    assert_eq!(write_much(&mut client).await, 0);
    let frame = |id| wire::frame::request_frame(id, None, 11, &all_records(1, 0)).and_then(wire::Encoded::into_bytes);
    let frames: Vec<_> = (0..UNREAD_FETCHES).map(|id| frame(id).expect("a valid request")).collect();
    client.send_raw(&frames.concat()).await;
    wait_until("the broker has started on them", async || broker.metric(FETCHED), |it| *it >= Some(1.0)).await;
    (broker, client)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_that_never_reads_blocks_only_itself() {
    let all = Some(f64::from(UNREAD_FETCHES));
    let (limited, mut client) = send_fetches_without_reading("1048576").await;
    // A broker with a high limit starts later and handles them all, so the first one has had the time too.
    let (unlimited, _client) = send_fetches_without_reading("1073741824").await;
    eventually_eq("nothing else stops the client", async || unlimited.metric(FETCHED), all).await;
    still_serves(&limited).await;
    let handled = limited.metric(FETCHED).expect("the metric exists");
    assert!(handled < f64::from(UNREAD_FETCHES / 2), "the broker handled {handled} fetches");

    for id in 0..UNREAD_FETCHES {
        client.receive::<FetchRequest>(11, id).await.expect("the broker continues when the client reads");
    }
    assert_eq!(limited.metric(FETCHED), all);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unread_responses_are_counted() {
    let broker = TestBroker::in_memory_with(&[("vltava.answer.memory.bytes", "1048576")]).await;
    let mut deaf = Client::connect(broker.address()).await;
    // The response is larger than the request, and none of it is sent from a file.
    let partitions = (0..50_000).map(|partition| Partition { partition, ..Partition::default() });
    let topic = Topic { topic: "nobody".into(), partitions: partitions.collect(), ..Topic::default() };
    let request = FetchRequest { topics: vec![topic], session_epoch: -1, ..FetchRequest::default() };
    let asking = tokio::spawn(async move {
        loop {
            deaf.send(11, &request).await;
        }
    });
    let waiting = || broker.metric("vltava_memory_used_bytes{for=\"answers\"}").expect("it is printed");
    wait_until("they are somewhere", async || waiting(), |it| *it > 0.0).await;
    still_serves(&broker).await;
    asking.abort();
    eventually_eq("they go with the connection", async || waiting(), 0.0).await;
}

/// The number of completed fetches.
const FETCHED: &str = "kafka_network_requestmetrics_requests_total{request=\"Fetch\",version=\"11\"}";
/// Nearly all of the request memory in the next two tests.
const LARGE_REQUEST_BYTES: usize = 1_000_000;

/// A broker with little request memory. A response with all records of `t` is larger than the broker can send to a
/// client that does not read.
async fn broker_with_little_memory() -> (TestBroker, Client) {
    let memory = (1 << 20).to_string();
    let set = [
        ("socket.request.max.bytes", memory.as_str()),
        ("socket.send.buffer.bytes", "65536"),
        ("vltava.request.memory.bytes", &memory),
        ("vltava.connection.answer.bytes", &memory),
    ];
    let broker = TestBroker::in_memory_with(&set).await;
    let mut client = Client::connect(broker.address()).await;
    let topic = topics::Topic { name: "t".into(), num_partitions: 1, replication_factor: 1, ..Default::default() };
    let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 10_000, ..Default::default() };
    assert_eq!(client.ask(5, &request).await.topics[0].error_code, 0);
    for _ in 0..4 {
        assert_eq!(write_much(&mut client).await, 0);
    }
    (broker, client)
}

/// A record of 900 kB, for which most of the memory is needed.
fn much() -> ProduceRequest {
    produce_request("t", 0, &[&"x".repeat(900_000)])
}

async fn write_much(client: &mut Client) -> i16 {
    client.ask(9, &much()).await.responses[0].partition_responses[0].error_code
}

/// Fetches all of `t` as soon as it has `min_bytes`.
fn all_records(min_bytes: i32, max_wait_ms: i32) -> FetchRequest {
    let wanted = Partition { partition_max_bytes: 1 << 30, ..Partition::default() };
    let topics = vec![Topic { topic: "t".into(), partitions: vec![wanted], ..Topic::default() }];
    FetchRequest { min_bytes, max_bytes: 1 << 30, max_wait_ms, session_epoch: -1, topics, ..FetchRequest::default() }
}

/// Sends all but the end of a request that needs most of the memory. Returns when the request has that memory.
async fn occupy_most_memory(broker: &TestBroker, client: &mut Client) {
    client
        .send_raw(&[&(LARGE_REQUEST_BYTES as i32).to_be_bytes()[..], &vec![0; LARGE_REQUEST_BYTES - 1]].concat())
        .await;
    let held = || broker.metric("vltava_memory_used_bytes{for=\"requests\"}").expect("it is printed");
    wait_until("a client holds the memory", async || held(), |it| *it >= LARGE_REQUEST_BYTES as f64).await;
}

/// A connection that waits for memory must leave the queue when its unread responses block it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_that_does_not_read_leaves_the_memory_queue() {
    let (broker, mut client) = broker_with_little_memory().await;
    let mut holder = Client::connect(broker.address()).await;
    occupy_most_memory(&broker, &mut holder).await;
    let mut deaf = Client::connect(broker.address()).await;
    let deaf = tokio::spawn(async move {
        // The response is ready while the next request waits for memory.
        deaf.send(11, &all_records(1 << 30, 2_000)).await;
        deaf.send(9, &much()).await;
        std::future::pending::<()>().await;
    });
    eventually_eq("it is answered", async || broker.metric(FETCHED), Some(1.0)).await;
    drop(holder);
    assert_eq!(in_time("no request waits before this one", write_much(&mut client)).await, 0);
    deaf.abort();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_that_holds_memory_and_does_not_read_is_disconnected() {
    let (broker, mut client) = broker_with_little_memory().await;
    let mut deaf = Client::connect(broker.address()).await;
    // A few small records are missing.
    deaf.send(11, &all_records(4 * 900_000 + 1_000, 300_000)).await;
    occupy_most_memory(&broker, &mut deaf).await;
    let small = produce_request("t", 0, &["x"]);
    eventually_eq(
        "it is answered",
        async || {
            client.ask(9, &small).await;
            broker.metric(FETCHED)
        },
        Some(1.0),
    )
    .await;
    assert_eq!(in_time("the memory is given back", write_much(&mut client)).await, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn more_partitions_than_there_are_cannot_be_fetched() {
    let broker = TestBroker::in_memory().await;
    let mut client = Client::connect(broker.address()).await;
    let partitions = (0..101_000).map(|partition| Partition { partition, ..Partition::default() });
    let topic = Topic { topic: "nobody".into(), partitions: partitions.collect(), ..Topic::default() };
    let request = FetchRequest { topics: vec![topic], session_epoch: -1, ..FetchRequest::default() };
    assert!(matches!(client.try_ask(11, &request).await, Err(ClientError::Closed)));
    still_serves(&broker).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn request_with_too_many_entries_closes_its_connection() {
    let broker = TestBroker::in_memory().await;
    let ask = async |count: i32| {
        let (name, partition_indexes) = ("nobody".into(), (0..count).collect());
        let topic = OffsetFetchRequestTopic { name, partition_indexes, ..Default::default() };
        let request = OffsetFetchRequest { group_id: "g".into(), topics: Some(vec![topic]), ..Default::default() };
        Client::connect(broker.address()).await.try_ask(7, &request).await
    };
    assert!(ask(400_000).await.is_ok());
    assert!(matches!(ask(600_000).await, Err(ClientError::Closed)));
    still_serves(&broker).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bytes_after_a_body_are_ignored() {
    let broker = TestBroker::in_memory().await;
    let mut client = Client::connect(broker.address()).await;
    // ApiVersions 0 with two bytes too many, as some clients send; then an ordinary request on the same connection.
    client.send_raw(&[0, 0, 0, 12, 0, 18, 0, 0, 0, 0, 0, 1, 0xff, 0xff, 1, 2]).await;
    assert!(client.receive_raw().await.is_some());
    client.ask(1, &wire::MetadataRequest { topics: None, ..Default::default() }).await;
}
