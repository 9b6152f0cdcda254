//! ListOffsets by time: the special timestamps, and the versions that support them.

mod removed_records;

use batch::BatchBuilder;
use testkit::{Client, TestBroker, produce_request};
use types::ErrorCode;
use wire::{
    CreateTopicsRequest, DeleteRecordsRequest, ListOffsetsRequest, create_topics_request as topics,
    delete_records_request as deleted, list_offsets_request as asked,
};

const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;
const EARLIEST_PENDING_UPLOAD: i64 = -6;
const TIME: i64 = 1_700_000_000_000;

/// A topic whose records were made at these times, without its first record.
async fn broker_with_records(times: &[i64]) -> (TestBroker, Client) {
    let broker = TestBroker::in_memory_with(&[("log.retention.ms", "-1")]).await;
    let mut client = Client::connect(broker.address()).await;
    let topic = topics::Topic { name: "t".into(), num_partitions: 1, replication_factor: 1, ..Default::default() };
    let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
    assert_eq!(client.ask(5, &request).await.topics[0].error_code, 0);
    let mut builder = BatchBuilder::new(0);
    for &time in times {
        builder.append(time, None, Some(b"value"), &[]);
    }
    let mut request = produce_request("t", 0, &["value"]);
    request.topic_data[0].partition_data[0].records = Some(builder.build().expect("a batch").into());
    assert_eq!(client.ask(9, &request).await.responses[0].partition_responses[0].error_code, 0);
    let partition = deleted::Partition { offset: 1, ..Default::default() };
    let topic = deleted::Topic { name: "t".into(), partitions: vec![partition], ..Default::default() };
    let request = DeleteRecordsRequest { topics: vec![topic], timeout_ms: 10_000, ..Default::default() };
    assert_eq!(client.ask(2, &request).await.topics[0].partitions[0].error_code, 0);
    (broker, client)
}

/// Code, offset and time.
async fn look_up(client: &mut Client, version: i16, timestamp: i64) -> (ErrorCode, i64, i64) {
    let partition = asked::Partition { timestamp, ..Default::default() };
    let topic = asked::Topic { name: "t".into(), partitions: vec![partition], ..Default::default() };
    let request = ListOffsetsRequest { replica_id: -1, topics: vec![topic], ..Default::default() };
    let told = client.ask(version, &request).await.topics.remove(0).partitions.remove(0);
    (ErrorCode::from_code(told.error_code), told.offset, told.timestamp)
}

#[tokio::test(start_paused = true)]
async fn every_special_timestamp_is_supported_from_its_version_on() {
    testkit::simulate();
    let (_broker, mut client) = broker_with_records(&[TIME, TIME + 1, TIME + 10, TIME + 5]).await;
    for (timestamp, since, offset, time) in [
        (LATEST, 1, 4, -1),
        (EARLIEST, 1, 1, -1),
        (MAX_TIMESTAMP, 7, 2, TIME + 10),
        (EARLIEST_LOCAL, 8, 1, -1),
        // Nothing is in remote storage, or on its way there.
        (LATEST_TIERED, 9, -1, -1),
        (EARLIEST_PENDING_UPLOAD, 11, -1, -1),
        (TIME + 2, 1, 2, TIME + 10),
        (TIME + 11, 1, -1, -1),
    ] {
        for version in 1..=11 {
            let expected = match version < since {
                true => (ErrorCode::UnsupportedVersion, -1, -1),
                false => (ErrorCode::None, offset, time),
            };
            assert_eq!(look_up(&mut client, version, timestamp).await, expected, "{timestamp} in version {version}");
        }
    }
    assert_eq!(look_up(&mut client, 11, -7).await.0, ErrorCode::UnsupportedVersion);
}
