//! A data directory that an earlier version wrote keeps opening, and everything in it is served unchanged.
//!
//! `stored_format/ff203fd` was written by that commit and librdkafka, and stopped cleanly. Only `.lock` and
//! `vltava-reserve` were removed. Never regenerate it: add another directory when the stored format changes.
//!
//! Partition 0 of the topic `stored` has two records for each codec, then an aborted and a committed transaction of two
//! records each. Partition 1 is empty. The group `stored-group` has committed offset 7.

use std::path::Path;

use bytes::Bytes;
use runtime::Disk;
use testkit::{
    Client, TestBroker, TransactionalProducer, Versions, committed_values, eventually_eq, produce_request, records_of,
};
use wire::offset_fetch_request::OffsetFetchRequestTopic;
use wire::{FetchRequest, OffsetFetchRequest, fetch_request};

const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/stored_format/ff203fd");
/// The batches in the order in which they were produced. Each record has its batch's name in the value and in a header.
const BATCHES: [&str; 7] = ["none", "gzip", "snappy", "lz4", "zstd", "aborted", "committed"];
const SEGMENTS: [i64; 2] = [0, 12];
const MARKERS: [i64; 2] = [12, 15];
/// The fixture gets older, and its group and transactional id must not expire.
const SETTINGS: [(&str, &str); 2] = [
    ("offsets.retention.minutes", "2147483647"),
    ("transaction.remove.expired.transaction.cleanup.interval.ms", "2147483647"),
];

fn copy(from: &Path, disk: &Disk, to: &Path) {
    disk.create_dir_all(to).expect("the directory can be created");
    for entry in Disk::os().list(from).expect("the fixture exists") {
        let (from, to) = (from.join(&entry.name), to.join(&entry.name));
        if entry.is_dir {
            copy(&from, disk, &to);
        } else {
            disk.write_durably(&to, &Disk::os().read(&from).expect("it can be read")).expect("it can be written");
        }
    }
}

fn value(batch: &str, number: usize) -> String {
    format!("{batch}-{number}-{}", "x".repeat(200))
}

async fn fetch(client: &mut Client, partition: i32, fetch_offset: i64) -> Bytes {
    let wanted =
        fetch_request::Partition { partition, fetch_offset, partition_max_bytes: 1 << 20, ..Default::default() };
    let topic = fetch_request::Topic { topic: "stored".into(), partitions: vec![wanted], ..Default::default() };
    let request = FetchRequest { max_bytes: 1 << 20, session_epoch: -1, topics: vec![topic], ..Default::default() };
    let response = client.ask(11, &request).await;
    let fetched = &response.responses[0].partitions[0];
    assert_eq!(fetched.error_code, 0);
    fetched.records.as_ref().and_then(|records| records.as_bytes()).cloned().unwrap_or_default()
}

async fn check_records(client: &mut Client) {
    let mut records = Vec::new();
    for offset in SEGMENTS {
        let fetched = fetch(client, 0, offset).await;
        let file = Path::new(FIXTURE).join(format!("stored-0/{offset:020}.log"));
        assert_eq!(fetched, Disk::os().read(&file).expect("the segment exists"));
        records.extend(records_of(&fetched).into_iter().filter(|record| !MARKERS.contains(&record.offset)));
    }
    assert_eq!(records.len(), 2 * BATCHES.len());
    for (number, record) in records.into_iter().enumerate() {
        let batch = BATCHES[number / 2];
        assert_eq!(record.timestamp, 1_700_000_000_000 + number as i64);
        assert_eq!(record.key, Some(format!("key-{number}").into()));
        assert_eq!(record.value, Some(value(batch, number % 2).into()));
        assert_eq!(record.headers, [batch::RecordHeader { key: "name".into(), value: Some(batch.into()) }]);
    }
    let visible = BATCHES.into_iter().filter(|batch| *batch != "aborted");
    let visible: Vec<_> = visible.flat_map(|batch| [value(batch, 0), value(batch, 1)]).collect();
    assert_eq!(committed_values(client, "stored", 0).await, visible);
    assert!(fetch(client, 1, 0).await.is_empty());
}

async fn check_committed_offset(client: &mut Client) {
    let topic = OffsetFetchRequestTopic { name: "stored".into(), partition_indexes: vec![0], ..Default::default() };
    let request =
        OffsetFetchRequest { group_id: "stored-group".into(), topics: Some(vec![topic]), ..Default::default() };
    eventually_eq("the coordinator has loaded", async || client.ask(7, &request).await.error_code, 0).await;
    let response = client.ask(7, &request).await;
    let committed = &response.topics[0].partitions[0];
    // The client that committed the offset sent the terminating zero too.
    assert_eq!((committed.committed_offset, committed.metadata.as_deref()), (7, Some("note\0")));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn directory_written_by_ff203fd_is_served_unchanged() {
    let disk = Disk::memory();
    copy(Path::new(FIXTURE), &disk, Path::new("/vltava-data"));
    let mut broker = TestBroker::on(disk, &SETTINGS).await;
    // The second round reads what the first clean stop of this version wrote.
    for _ in 0..2 {
        let mut client = Client::connect(broker.address()).await;
        check_records(&mut client).await;
        check_committed_offset(&mut client).await;
        broker = broker.restart().await;
    }
    let producer = TransactionalProducer::start(broker.address(), "stored-transactions", Versions::ONE).await;
    assert_eq!(producer.producer, (0, 1), "the transactional id keeps its producer id");
    let appended = Client::connect(broker.address()).await.ask(9, &produce_request("stored", 0, &["new"])).await;
    assert_eq!(appended.responses[0].partition_responses[0].base_offset, 16);
}
