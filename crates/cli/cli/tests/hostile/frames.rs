//! Frames and headers: wrong lengths, other protocols, unknown versions and APIs, and connections that never read.

use std::collections::BTreeSet;
use std::time::Duration;

use testkit::Client;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use wire::{
    AddPartitionsToTxnRequest, AlterClientQuotasRequest, ApiKey, ConsumerGroupHeartbeatRequest, CreateAclsRequest,
    CreateTopicsRequest, DescribeConfigsRequest, Encoded, FetchRequest, FindCoordinatorRequest,
    IncrementalAlterConfigsRequest, InitProducerIdRequest, JoinGroupRequest, ListOffsetsRequest, MetadataRequest,
    OffsetCommitRequest, OffsetFetchRequest, ProduceRequest, Request, SyncGroupRequest, WriteTxnMarkersRequest, probes,
};

use crate::hostile::stage::{Row, Stage, crowd_size, frame, reaction, row};

/// `socket.request.max.bytes`.
const LARGEST: i32 = 100 * 1024 * 1024;
const METADATA: i16 = 3;
const API_VERSIONS: i16 = 18;
const VOTE: i16 = 52;

pub const ROWS: &[Row] = &[
    row!("a frame of length -1", "closed", async |it: &Stage| it.send(&[0xff; 4]).await),
    row!("a frame of length 0", "closed", async |it: &Stage| it.send(&[0; 4]).await),
    row!("a frame that is shorter than a header", "closed", async |it: &Stage| it
        .send(&[0, 0, 0, 7, 0, 18, 0, 0, 0, 0, 0])
        .await),
    row!("frames of one to nine bytes", "closed", async |it: &Stage| {
        let mut seen = BTreeSet::new();
        for length in 1..10 {
            seen.insert(it.send(&[&(length as i32).to_be_bytes()[..], &vec![0; length]].concat()).await);
        }
        one_of(seen)
    }),
    row!("a frame of 2 GiB is announced", "closed", async |it: &Stage| it.send(&i32::MAX.to_be_bytes()).await),
    row!("a frame is announced that is a byte too long", "closed", async |it: &Stage| it
        .send(&(LARGEST + 1).to_be_bytes())
        .await),
    row!(
        "ten thousand connections announce the longest frame and send its first byte",
        "others are served",
        async |it: &Stage| {
            let mut crowd = Vec::new();
            for _ in 0..crowd_size() {
                let mut client = it.connect().await;
                client.send_raw(&[&LARGEST.to_be_bytes()[..], &[0]].concat()).await;
                crowd.push(client);
            }
            it.others().await
        }
    ),
    row!("the longest frame, byte by byte, of a hundred senders", "others are served", async |it: &Stage| {
        let mut slow = Vec::new();
        for _ in 0..100 {
            slow.push(it.connect().await);
        }
        for byte in LARGEST.to_be_bytes().into_iter().chain([0; 20]) {
            for client in &mut slow {
                client.send_raw(&[byte]).await;
            }
            // Meanwhile the node reads each byte by itself.
            if let Err(harm) = it.is_well().await {
                return harm;
            }
        }
        // They have announced eighty times the budget, and hold nothing that a long request needs.
        let long = [&[0; 4][..], &vec![0; 10 << 20]].concat();
        match it.request(METADATA, 1, &long).await.as_str() {
            "answered" => it.others().await,
            other => format!("a long request: {other}"),
        }
    }),
    row!("a TLS ClientHello", "closed", async |it: &Stage| it.send(&[0x16, 3, 1, 0, 0xa5, 1, 0, 0, 0xa1, 3, 3]).await),
    row!("HTTP", "closed", async |it: &Stage| it.send(b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n").await),
    row!("SSH", "closed", async |it: &Stage| it.send(b"SSH-2.0-OpenSSH_9.2\r\n").await),
    row!("API 32767", "closed", async |it: &Stage| it.request(i16::MAX, 0, &[]).await),
    row!("API -1", "closed", async |it: &Stage| it.request(-1, 0, &[]).await),
    row!("an API that Kafka has removed", "closed", async |it: &Stage| it.request(4, 0, &[]).await),
    row!("Metadata in version -1", "closed", async |it: &Stage| it.request(METADATA, -1, &[0; 4]).await),
    row!("Metadata in a version to come", "closed", async |it: &Stage| it.compact_request(METADATA, 99, &[0; 8]).await),
    row!("Metadata in version 32767", "closed", async |it: &Stage| it
        .compact_request(METADATA, i16::MAX, &[0; 8])
        .await),
    row!("ApiVersions in a version to come", "answered", async |it: &Stage| it
        .compact_request(API_VERSIONS, i16::MAX, &[0; 8])
        .await),
    row!("Produce in a version that is advertised and not served", "closed", async |it: &Stage| it
        .request(0, 2, &[0; 12])
        .await),
    row!("a controller's API on a listener for clients", "closed", async |it: &Stage| it
        .compact_request(VOTE, 0, &[0; 4])
        .await),
    row!("Produce on a listener for controllers", "closed", async |it: &Stage| {
        reaction(
            &mut it.connect_controller().await,
            &frame(0, 8, &[0xff, 0xff, 0xff, 0xff, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0]),
        )
        .await
    }),
    row!("the newer header before an older request", "answered", async |it: &Stage| it
        .compact_request(METADATA, 1, &[0; 4])
        .await),
    row!("the older header before a newer request", "closed", async |it: &Stage| it
        .request(METADATA, 12, &[1, 0, 0, 0])
        .await),
    row!("a client id of length -2", "closed", kafka("answered"), async |it: &Stage| it
        .send(&frame(METADATA, 1, &[0xff, 0xfe, 0, 0, 0, 0]))
        .await),
    row!("a client id that goes beyond the frame", "closed", async |it: &Stage| it
        .send(&frame(METADATA, 1, &[0x7f, 0xff, 0, 0, 0, 0]))
        .await),
    row!("a client id that is no UTF-8", "answered", async |it: &Stage| it
        .send(&frame(METADATA, 1, &[0, 1, 0xff, 0, 0, 0, 0]))
        .await),
    row!("a client id that writes lines into the log", "answered", async |it: &Stage| {
        let id = b"\x1b[31m\r\n2030-01-01 ERROR forged\0";
        let named = [&(id.len() as u16).to_be_bytes()[..], id].concat();
        // One request gets a response. The other does not, and is logged.
        it.send(&frame(METADATA, 99, &[&named[..], &[0; 8]].concat())).await;
        it.send(&frame(METADATA, 1, &[&named[..], &[0; 4]].concat())).await
    }),
    row!("bytes behind a request", "answered", async |it: &Stage| it
        .request(METADATA, 1, &[0, 0, 0, 0, 1, 2, 3])
        .await),
    row!("requests that end anywhere", "closed", async |it: &Stage| {
        let mut seen = Vec::new();
        cut::<MetadataRequest>(it, &mut seen).await;
        cut::<ProduceRequest>(it, &mut seen).await;
        cut::<FetchRequest>(it, &mut seen).await;
        cut::<ListOffsetsRequest>(it, &mut seen).await;
        cut::<OffsetCommitRequest>(it, &mut seen).await;
        cut::<OffsetFetchRequest>(it, &mut seen).await;
        cut::<FindCoordinatorRequest>(it, &mut seen).await;
        cut::<JoinGroupRequest>(it, &mut seen).await;
        cut::<SyncGroupRequest>(it, &mut seen).await;
        cut::<ConsumerGroupHeartbeatRequest>(it, &mut seen).await;
        cut::<CreateTopicsRequest>(it, &mut seen).await;
        cut::<DescribeConfigsRequest>(it, &mut seen).await;
        cut::<IncrementalAlterConfigsRequest>(it, &mut seen).await;
        cut::<InitProducerIdRequest>(it, &mut seen).await;
        cut::<AddPartitionsToTxnRequest>(it, &mut seen).await;
        cut::<WriteTxnMarkersRequest>(it, &mut seen).await;
        cut::<CreateAclsRequest>(it, &mut seen).await;
        cut::<AlterClientQuotasRequest>(it, &mut seen).await;
        cut::<wire::UnregisterControllerRequest>(it, &mut seen).await;
        seen.sort_unstable();
        seen.dedup();
        seen.join(", ")
    }),
    row!("requests of every API and every version that end anywhere", "closed", async |it: &Stage| {
        let mut seen = BTreeSet::new();
        for key in ApiKey::ALL.iter().map(|api| api.code()).chain(ApiKey::NEWER_CODES.iter().copied()) {
            let api = ApiKey::of_request(key).expect("a known key");
            let name = format!("{}Request", ApiKey::request_name(key).expect("a name"));
            let probe = probes::ALL.iter().find(|probe| probe.name == name).expect("every request has one");
            for version in api.stable_versions() {
                let body = (probe.default)(version).expect("it fits the version");
                let tagged: &[u8] = if api.request_header_version(version) > 1 { &[0] } else { &[] };
                for end in 0..body.len() {
                    let cut = frame(key, version, &[&[0xff, 0xff], tagged, &body[..end]].concat());
                    seen.insert(it.send(&cut).await);
                }
            }
        }
        one_of(seen)
    }),
    row!("a million requests of a client that never reads", "others are served", async |it: &Stage| {
        let mut deaf = TcpStream::connect(it.address()).await.expect("the node listens");
        let many = frame(METADATA, 1, &[0xff; 6]).repeat(1_000_000);
        // The node stops reading at some point, and then nothing more can be sent.
        if let Ok(sent) = tokio::time::timeout(Duration::from_secs(2), deaf.write_all(&many)).await {
            sent.expect("it is not sent away");
        }
        it.others().await
    }),
    row!("a request and then the end of what is sent", "answered", async |it: &Stage| {
        let mut half = TcpStream::connect(it.address()).await.expect("the node listens");
        half.write_all(&frame(METADATA, 1, &[0xff; 6])).await.expect("sent");
        half.shutdown().await.expect("half closed");
        let mut answer = Vec::new();
        half.read_to_end(&mut answer).await.expect("an end");
        if answer.is_empty() { "closed" } else { "answered" }
    }),
    row!("connections that are reset while they are answered", "others are served", async |it: &Stage| {
        for _ in 0..100 {
            let gone = TcpStream::connect(it.address()).await.expect("the node listens");
            gone.try_write(&frame(METADATA, 1, &[0xff; 6]).repeat(100)).expect("sent");
            // Closing a socket with unread data makes the kernel reset the connection.
            gone.readable().await.expect("an answer");
        }
        it.others().await
    }),
];

/// Joins the distinct results.
fn one_of(seen: BTreeSet<String>) -> String {
    seen.into_iter().collect::<Vec<_>>().join(", ")
}

/// Sends a request of one type, truncated at every byte after its header, each time with a matching frame length.
async fn cut<R: Request>(it: &Stage, seen: &mut Vec<String>) {
    let version = *R::API.stable_versions().end();
    let whole =
        wire::frame::request_frame(1, None, version, &R::default()).and_then(Encoded::into_bytes).expect("encoded");
    let header = 4 + 10 + usize::from(R::API.request_header_version(version) > 1);
    for end in header..whole.len() {
        let length = (end - 4) as i32;
        let mut client: Client = it.connect().await;
        seen.push(reaction(&mut client, &[&length.to_be_bytes()[..], &whole[4..end]].concat()).await);
    }
}
