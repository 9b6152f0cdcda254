//! A consumer that stops reading in the middle of a response, on a real socket.

use std::path::Path;

use batch::Codec;
use runtime::SimulatedDisk;
use tokio::io::AsyncReadExt;
use wire::{DeleteRecordsRequest, FetchRequest, delete_records_request, fetch_request};

use super::many_cores_tests::{VERSION, ask, connect, create_topic, eventually, options, produce, records, send};
use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reader_of_a_deleted_segment_is_closed_when_the_disk_needs_the_space() {
    let disk = SimulatedDisk::new(0);
    let set = [
        // The last write below rolls the segment, which far exceeds the sockets' buffers.
        ("log.segment.bytes", "12582912"),
        ("log.segment.delete.delay.ms", "0"),
        ("socket.send.buffer.bytes", "65536"),
        ("vltava.disk.reserve.bytes", "0"),
    ];
    let server = Server::start(options(disk.disk(), &set)).await.unwrap();
    let mut client = create_topic(&server, &[server.node_id()]).await;
    for _ in 0..16 {
        produce(&mut client, 0, -1, records(200, Codec::None)).await;
    }

    let partitions = vec![fetch_request::Partition { partition_max_bytes: i32::MAX, ..Default::default() }];
    let topics = vec![fetch_request::Topic { topic: "t".into(), partitions, ..Default::default() }];
    let mut reader = connect(&server).await;
    send(&mut reader, VERSION, &FetchRequest { topics, ..Default::default() }).await;
    let response_bytes = u64::from(reader.read_u32().await.unwrap());

    let partitions = vec![delete_records_request::Partition { offset: -1, ..Default::default() }];
    let topics = vec![delete_records_request::Topic { name: "t".into(), partitions, ..Default::default() }];
    ask(&mut client, 2, &DeleteRecordsRequest { topics, timeout_ms: 60_000, ..Default::default() }).await;
    let deleted_bytes = || server.node.surveyed.disk("/data").map_or(0, |it| it.deleted_bytes);
    eventually("the survey finds the deleted segment", || deleted_bytes() >= 15 * 200 * 4096).await;

    // Until now the disk had space, so the reader has kept its connection.
    let is_closed = || {
        let space = disk.disk().free_space(Path::new("/data")).unwrap();
        let used = space.total - space.available;
        disk.set_capacity(used + used / 12);
        server.node.memory.connections.deleted_bytes(Path::new("/data")) == 0
    };
    eventually("the segment is closed", is_closed).await;
    disk.set_capacity(1 << 40);
    let received = tokio::io::copy(&mut reader, &mut tokio::io::sink()).await.unwrap_or(0);
    assert!(received < response_bytes, "{received} of {response_bytes} bytes");

    // Other connections stay open.
    ask(&mut client, 0, &wire::ApiVersionsRequest::default()).await;
    server.stop().await.unwrap();
}
