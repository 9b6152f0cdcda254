//! Floods: each sends the same request on many connections that stay open, and would exceed the budget without a limit.

use std::net::SocketAddr;
use std::time::Duration;

use batch::{BatchBuilder, Codec, Compression};
use bytes::Bytes;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use wire::produce_request::{PartitionData, TopicData};
use wire::{
    ApiVersionsRequest, DescribeConfigsRequest, DescribeProducersRequest, FetchRequest, OffsetFetchRequest,
    ProduceRequest, Request, describe_configs_request, describe_producers_request, fetch_request, offset_fetch_request,
};

use crate::memory::remembered::COMMITTER;
use crate::memory::{PARTITIONS, REPACKED, REPACKED_PARTITIONS, TOPIC, creation};

pub const MAX_CONNECTIONS: usize = 5_000;
/// After this time, the client assumes that the node will not read the bytes.
const SENDING: Duration = Duration::from_secs(3);

type Open = Vec<TcpStream>;

/// What a connection does after it has sent its request.
#[derive(Clone, Copy, PartialEq)]
enum Then {
    Nothing,
    /// It waits for the start of a response or for the close, and reads no further.
    AwaitsAnswer,
}

async fn flood(address: SocketAddr, connections: usize, bytes: impl Into<Bytes>, then: Then) -> Open {
    let (bytes, mut all) = (bytes.into(), JoinSet::new());
    for _ in 0..connections {
        let (mut stream, bytes) = (TcpStream::connect(address).await.expect("the node listens"), bytes.clone());
        all.spawn(async move {
            // The node may close it at any moment.
            match then {
                Then::Nothing => drop(tokio::time::timeout(SENDING, stream.write_all(&bytes)).await),
                Then::AwaitsAnswer => drop((stream.write_all(&bytes).await, stream.read_u8().await)),
            }
            stream
        });
    }
    all.join_all().await
}

fn frame<R: Request>(version: i16, request: &R) -> Bytes {
    frame_of("flood", version, request)
}

fn frame_of<R: Request>(client_id: &str, version: i16, request: &R) -> Bytes {
    let encoded = wire::frame::request_frame(1, Some(client_id), version, request);
    encoded.and_then(wire::Encoded::into_bytes).expect("the request fits the version")
}

fn unfinished(announced: i32, sent: usize) -> Vec<u8> {
    [&announced.to_be_bytes()[..], &vec![7; sent]].concat()
}

pub async fn short_frames(address: SocketAddr) -> Open {
    let bytes = [&frame(0, &ApiVersionsRequest::default())[..], &unfinished(64_000, 60_000)].concat();
    flood(address, MAX_CONNECTIONS, bytes, Then::AwaitsAnswer).await
}

pub async fn long_frames(address: SocketAddr) -> Open {
    flood(address, 200, unfinished(16_000_000, 3_000_000), Then::Nothing).await
}

fn fetch(partitions: impl Iterator<Item = i32>) -> FetchRequest {
    let wanted = partitions.map(|partition| fetch_request::Partition { partition, ..Default::default() });
    let topic = fetch_request::Topic { topic: "wide-0".into(), partitions: wanted.collect(), ..Default::default() };
    FetchRequest {
        replica_id: -1,
        max_wait_ms: 300_000,
        min_bytes: 1,
        max_bytes: 1,
        topics: vec![topic],
        ..Default::default()
    }
}

pub async fn waiting_fetches(address: SocketAddr) -> Open {
    flood(address, 150, frame_of(&"c".repeat(32_000), 4, &fetch(0..100)).repeat(64), Then::Nothing).await
}

pub async fn repeating_fetches(address: SocketAddr) -> Open {
    flood(address, 2, frame(4, &fetch(std::iter::repeat_n(0, 40_000))).repeat(64), Then::Nothing).await
}

pub async fn unread_settings(address: SocketAddr) -> Open {
    const GROUP: i8 = 32;
    let resources = (0..10_000).map(|number| describe_configs_request::Resource {
        resource_type: GROUP,
        resource_name: number.to_string().into(),
        configuration_keys: None,
        ..Default::default()
    });
    let request =
        DescribeConfigsRequest { resources: resources.collect(), include_documentation: true, ..Default::default() };
    flood(address, 16, frame(4, &request), Then::AwaitsAnswer).await
}

pub async fn unread_offsets(address: SocketAddr) -> Open {
    let groups = (0..100).map(|number| offset_fetch_request::Group {
        group_id: format!("{COMMITTER}{number}").into(),
        topics: None,
        ..Default::default()
    });
    let request = OffsetFetchRequest { groups: groups.collect(), ..Default::default() };
    flood(address, 40, frame(8, &request).repeat(64), Then::AwaitsAnswer).await
}

pub async fn unread_producers(address: SocketAddr) -> Open {
    let partition_indexes = (0..PARTITIONS).collect();
    let topic = describe_producers_request::Topic { name: TOPIC.into(), partition_indexes, ..Default::default() };
    let request = DescribeProducersRequest { topics: vec![topic], ..Default::default() };
    flood(address, 16, frame(0, &request).repeat(8), Then::AwaitsAnswer).await
}

/// These batches, each for its partition.
pub fn produce(batches: impl Iterator<Item = (i32, Bytes)>) -> ProduceRequest {
    let data = batches.map(|(index, batch)| PartitionData { index, records: Some(batch.into()), ..Default::default() });
    let topic = TopicData { name: TOPIC.into(), partition_data: data.collect(), ..Default::default() };
    ProduceRequest { acks: 1, timeout_ms: 30_000, topic_data: vec![topic], ..Default::default() }
}

fn packed() -> BatchBuilder {
    BatchBuilder::new(0).compression(Compression::new(Codec::Zstd))
}

/// One record with two million empty headers, to a topic that recompresses it.
pub async fn headers(address: SocketAddr) -> Open {
    let mut builder = packed();
    builder.append_record(1, None, None, std::iter::repeat_n((&[][..], None), 2_000_000));
    let mut request = produce([(0, builder.build().expect("a batch"))].into_iter());
    request.topic_data[0].name = REPACKED.into();
    flood(address, 8, frame(9, &request), Then::AwaitsAnswer).await
}

/// For each partition of that topic a few bytes that become a batch just too small to be written at once.
pub async fn growing_batches(address: SocketAddr) -> Open {
    let mut builder = packed();
    builder.append(1, None, Some(&[0; 127_000]), &[]);
    let mut request = produce((0..REPACKED_PARTITIONS).zip(std::iter::repeat(builder.build().expect("a batch"))));
    request.topic_data[0].name = REPACKED.into();
    flood(address, 1, frame(9, &request), Then::AwaitsAnswer).await
}

pub async fn zeros(address: SocketAddr) -> Open {
    let mut builder = packed();
    builder.append(1, None, Some(&vec![0; 60_000_000]), &[]);
    let request = produce([(0, builder.build().expect("a batch"))].into_iter());
    flood(address, 32, frame(9, &request), Then::AwaitsAnswer).await
}

/// Batches of a thousand records from the far future.
pub async fn wrong_records(address: SocketAddr) -> Open {
    let mut builder = packed();
    for _ in 0..1_000 {
        builder.append(i64::MAX, None, None, &[]);
    }
    let request = produce(std::iter::repeat_n((0, builder.build().expect("a batch")), 1_000));
    flood(address, 1, frame(9, &request), Then::AwaitsAnswer).await
}

/// The response has all configs of each topic that could be created.
pub async fn trial_topics(address: SocketAddr) -> Open {
    let mut request = creation((0..1_800).map(|number| (number.to_string(), 1)));
    request.validate_only = true;
    flood(address, 8, frame(5, &request).repeat(2), Then::AwaitsAnswer).await
}

pub async fn questions(address: SocketAddr) -> Open {
    let request = creation((0..40_000).map(|number| (number.to_string(), 1)));
    flood(address, 16, frame(5, &request), Then::AwaitsAnswer).await
}
