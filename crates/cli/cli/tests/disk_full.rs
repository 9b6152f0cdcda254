//! A full disk: Produce fails with a retriable error, reads and deletions continue, and freeing space ends the failure.
#![allow(clippy::disallowed_methods, reason = "tests touch real files and processes")]

use std::path::Path;

use batch::BatchBuilder;
use testkit::{BrokerProcess, Client, SmallDisk, eventually, records_of, wait_until};
use types::ErrorCode;
use wire::produce_request::{PartitionData, TopicData};
use wire::{CreateTopicsRequest, DeleteTopicsRequest, FetchRequest, ProduceRequest};

fn produce(topic: &str, bytes: usize) -> ProduceRequest {
    let mut builder = BatchBuilder::new(0);
    builder.append(1_700_000_000_000, None, Some(&vec![7; bytes]), &[]);
    let records = builder.build().expect("a batch of one record");
    let data = PartitionData { index: 0, records: Some(records.into()), ..PartitionData::default() };
    let topic = TopicData { name: topic.into(), partition_data: vec![data], ..TopicData::default() };
    ProduceRequest { acks: 1, timeout_ms: 10_000, topic_data: vec![topic], ..ProduceRequest::default() }
}

async fn produced(client: &mut Client, topic: &str, bytes: usize) -> ErrorCode {
    let answer = client.ask(9, &produce(topic, bytes)).await;
    ErrorCode::from_code(answer.responses[0].partition_responses[0].error_code)
}

async fn create(client: &mut Client, name: &str) {
    let topic = wire::create_topics_request::Topic {
        name: name.into(),
        num_partitions: 1,
        replication_factor: 1,
        ..Default::default()
    };
    let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 10_000, ..Default::default() };
    assert_eq!(client.ask(5, &request).await.topics[0].error_code, 0);
}

async fn count(client: &mut Client, topic: &str) -> usize {
    let mut offset = 0;
    loop {
        let wanted =
            wire::fetch_request::Partition { fetch_offset: offset, partition_max_bytes: 1 << 20, ..Default::default() };
        let topics =
            vec![wire::fetch_request::Topic { topic: topic.into(), partitions: vec![wanted], ..Default::default() }];
        let request = FetchRequest { max_bytes: 1 << 20, session_epoch: -1, topics, ..FetchRequest::default() };
        let answer = client.ask(11, &request).await;
        let told = &answer.responses[0].partitions[0];
        assert_eq!(told.error_code, 0);
        let batches = told.records.as_ref().and_then(|records| records.as_bytes()).cloned().unwrap_or_default();
        match records_of(&batches).last() {
            Some(last) => offset = last.offset + 1,
            None => return offset as usize,
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_disk_rejects_only_producers() {
    let Some(disk) = SmallDisk::mount(16) else { return };
    // The records are old, and a full disk applies retention at once.
    let set = [("log.segment.delete.delay.ms", "0"), ("vltava.durability", "kafka"), ("log.retention.ms", "-1")];
    let mut process =
        BrokerProcess::prepare_at(Path::new(env!("CARGO_BIN_EXE_vltava")), &disk.path().join("data"), &set);
    process.format();
    process.start().await;
    let mut client = Client::connect(process.address()).await;
    create(&mut client, "large").await;
    create(&mut client, "small").await;
    assert_eq!(produced(&mut client, "small", 100).await, ErrorCode::None);
    let mut written = 0;
    let refusal = loop {
        match produced(&mut client, "large", 500_000).await {
            ErrorCode::None => written += 1,
            code => break code,
        }
        assert!(written < 100, "the disk never fills");
    };
    assert_eq!(refusal, ErrorCode::KafkaStorageError);
    assert!(refusal.is_retriable());
    // The acknowledged records are still readable, and the rejected one is not among them.
    assert_eq!(count(&mut client, "large").await, written);
    assert_eq!(count(&mut client, "small").await, 1);
    // Deleting a topic works on a disk without a single free block. It frees space, and producers continue without a
    // restart.
    disk.fill();
    let request = DeleteTopicsRequest { topic_names: vec!["large".into()], timeout_ms: 10_000, ..Default::default() };
    assert_eq!(client.ask(5, &request).await.responses[0].error_code, 0);
    let again = async || produced(&mut client, "small", 500_000).await;
    wait_until("freed space is used", again, |code: &ErrorCode| *code == ErrorCode::None).await;
    // A start on a full disk uses the previous process's reserve file. The next start has none: it reports the full
    // disk, and no corruption.
    let reserve = disk.path().join("data/vltava-reserve");
    eventually("the reserve is made again", async || reserve.exists()).await;
    process.kill();
    disk.make_room();
    disk.fill();
    process.start().await;
    let mut client = Client::connect(process.address()).await;
    assert!(count(&mut client, "small").await >= 2);
    assert_eq!(produced(&mut client, "small", 100).await, ErrorCode::KafkaStorageError);
    process.kill();
    assert!(!reserve.exists());
    disk.make_room();
    disk.fill();
    let told = process.fail_to_start();
    assert!(told.contains("no space is left on the disk of"), "{told}");
    disk.make_room();
    // The log that hit the full disk is intact.
    process.start().await;
    let mut client = Client::connect(process.address()).await;
    assert!(count(&mut client, "small").await >= 2);
}
