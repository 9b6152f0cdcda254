//! Compaction over the wire: the offsets topic stays small, and a compacted topic keeps the last value of every key.
//! Neither loses anything in a restart.

use std::collections::BTreeMap;
use std::time::Duration;

use batch::BatchBuilder;
use runtime::SimulatedDisk;
use testkit::{Client, TestBroker, records_of, wait_until};
use wire::create_topics_request::{Config, Topic as NewTopic};
use wire::offset_commit_request::{Partition as CommitPartition, Topic as CommitTopic};
use wire::offset_fetch_request::OffsetFetchRequestTopic;
use wire::produce_request::{PartitionData, TopicData};
use wire::{
    CreateTopicsRequest, FetchRequest, FindCoordinatorRequest, OffsetCommitRequest, OffsetFetchRequest, ProduceRequest,
};

const SETTINGS: [(&str, &str); 5] = [
    // Beyond the deadline, so that a stall fails no commit.
    ("offsets.commit.timeout.ms", "3600000"),
    ("offsets.topic.num.partitions", "1"),
    ("offsets.topic.segment.bytes", "1048576"),
    ("log.cleaner.backoff.ms", "20"),
    ("log.cleaner.min.cleanable.ratio", "0.3"),
];
const TIMEOUT: Duration = testkit::DEADLINE;

/// The size of a partition's segments, without those that await deletion.
fn size(broker: &TestBroker, partition: &str) -> u64 {
    let entries = broker.disk().list(&broker.data().join(partition)).expect("the partition has a directory");
    entries.iter().filter(|entry| entry.name.ends_with(".log")).map(|entry| entry.length).sum()
}

async fn commit(client: &mut Client, group: &str, offset: i64) {
    let partition = CommitPartition {
        partition_index: 0,
        committed_offset: offset,
        committed_metadata: Some("m".repeat(4000).as_str().into()),
        ..CommitPartition::default()
    };
    let topic = CommitTopic { name: "t".into(), partitions: vec![partition], ..CommitTopic::default() };
    let request = OffsetCommitRequest {
        group_id: group.into(),
        generation_id_or_member_epoch: -1,
        topics: vec![topic],
        ..OffsetCommitRequest::default()
    };
    let answer = client.ask(8, &request).await;
    assert_eq!(answer.topics[0].partitions[0].error_code, 0);
}

async fn committed(client: &mut Client, group: &str) -> i64 {
    let topic = OffsetFetchRequestTopic { name: "t".into(), partition_indexes: vec![0], ..Default::default() };
    let request = OffsetFetchRequest { group_id: group.into(), topics: Some(vec![topic]), ..Default::default() };
    let asked = tokio::time::timeout(TIMEOUT, async {
        loop {
            let answer = client.ask(5, &request).await;
            // After a start, the coordinator loads its log first.
            if answer.error_code == 0 {
                return answer.topics[0].partitions[0].committed_offset;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    });
    asked.await.expect("the coordinator is there")
}

async fn create(client: &mut Client, name: &str, configs: &[(&str, &str)]) {
    let configs = configs
        .iter()
        .map(|(name, value)| Config { name: (*name).into(), value: Some((*value).into()), ..Config::default() })
        .collect();
    let topic =
        NewTopic { name: name.into(), num_partitions: 1, replication_factor: 1, configs, ..NewTopic::default() };
    let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 10_000, ..CreateTopicsRequest::default() };
    let answer = client.ask(7, &request).await;
    assert_eq!(answer.topics[0].error_code, 0, "{answer:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn offsets_topic_shrinks_and_keeps_every_group() {
    let broker = TestBroker::in_memory_with(&SETTINGS).await;
    let mut client = Client::connect(broker.address()).await;
    create(&mut client, "t", &[]).await;
    client.ask(3, &FindCoordinatorRequest { key: "g".into(), ..Default::default() }).await;
    commit(&mut client, "quiet", 7).await;
    for offset in 0..1200 {
        commit(&mut client, "busy", offset).await;
    }
    // Five segments were written; one, the active one, stays as it is.
    wait_until("the offsets topic is compacted", async || size(&broker, "__consumer_offsets-0"), |it| *it < 1_300_000)
        .await;
    assert_eq!((committed(&mut client, "quiet").await, committed(&mut client, "busy").await), (7, 1199));
    let broker = broker.restart().await;
    let mut client = Client::connect(broker.address()).await;
    assert_eq!((committed(&mut client, "quiet").await, committed(&mut client, "busy").await), (7, 1199));
    commit(&mut client, "busy", 1200).await;
    assert_eq!(committed(&mut client, "busy").await, 1200);
}

async fn put(client: &mut Client, key: usize, value: &str) {
    let mut builder = BatchBuilder::new(0);
    builder.append(1000, Some(format!("key {key}").as_bytes()), Some(value.as_bytes()), &[]);
    let partition = PartitionData {
        index: 0,
        records: Some(builder.build().expect("one record fits").into()),
        ..PartitionData::default()
    };
    let topic = TopicData { name: "c".into(), partition_data: vec![partition], ..TopicData::default() };
    let request = ProduceRequest { acks: -1, timeout_ms: 10_000, topic_data: vec![topic], ..ProduceRequest::default() };
    let answer = client.ask(9, &request).await;
    assert_eq!(answer.responses[0].partition_responses[0].error_code, 0);
}

/// Reads from the start. Returns the last value of each key, and the number of records read.
async fn read(client: &mut Client) -> (BTreeMap<String, String>, usize) {
    let (mut values, mut offset, mut count) = (BTreeMap::new(), 0, 0);
    loop {
        let partition = wire::fetch_request::Partition {
            partition: 0,
            fetch_offset: offset,
            partition_max_bytes: 1 << 20,
            ..Default::default()
        };
        let topic = wire::fetch_request::Topic { topic: "c".into(), partitions: vec![partition], ..Default::default() };
        let request =
            FetchRequest { max_bytes: 1 << 20, session_epoch: -1, topics: vec![topic], ..FetchRequest::default() };
        let answer = client.ask(11, &request).await;
        let told = &answer.responses[0].partitions[0];
        assert_eq!(told.error_code, 0);
        let bytes = told.records.as_ref().and_then(|records| records.as_bytes()).cloned().unwrap_or_default();
        let Some(last) = batch::Batches::new(&bytes).last() else { return (values, count) };
        for record in records_of(&bytes).into_iter().filter(|record| record.offset >= offset) {
            let text = |bytes: bytes::Bytes| String::from_utf8_lossy(&bytes).into_owned();
            values.insert(text(record.key.unwrap_or_default()), text(record.value.unwrap_or_default()));
            count += 1;
        }
        offset = last.expect("whole batches").next_offset();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn last_value_of_every_key_survives_compaction_and_a_power_cut() {
    let simulated = SimulatedDisk::new(7);
    let broker = TestBroker::on(simulated.disk(), &SETTINGS).await;
    let mut client = Client::connect(broker.address()).await;
    let configs = [("cleanup.policy", "compact"), ("internal.segment.bytes", "20000")];
    create(&mut client, "c", &configs).await;
    let mut expected = BTreeMap::new();
    for round in 0..400 {
        let (key, value) = (round % 17, format!("{round} {}", "x".repeat(500)));
        put(&mut client, key, &value).await;
        expected.insert(format!("key {key}"), value);
    }
    wait_until("the topic is compacted", async || size(&broker, "c-0"), |it| *it < 60_000).await;
    let (values, count) = read(&mut client).await;
    assert_eq!(values, expected);
    assert!(count < 120, "{count} of 400 records are left");
    drop(broker);
    simulated.restore_power();
    let broker = TestBroker::on(simulated.disk(), &SETTINGS).await;
    let mut client = Client::connect(broker.address()).await;
    assert_eq!(read(&mut client).await.0, expected);
}
