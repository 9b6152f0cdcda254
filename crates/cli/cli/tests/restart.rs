//! What a stop and a start leave behind: the metadata log after a clean stop, deleted records after a kill.
#![allow(clippy::disallowed_methods, reason = "tests touch real files and processes")]

use std::path::Path;

use internal_records::MetadataRecord;
use testkit::{BrokerProcess, Client, produce_request, records_of, wait_until};
use wire::{CreateTopicsRequest, DeleteRecordsRequest, ListOffsetsRequest};

const EARLIEST: i64 = -2;

async fn topic_with_records(client: &mut Client, count: usize) {
    let topic = wire::create_topics_request::Topic {
        name: "topic".into(),
        num_partitions: 1,
        replication_factor: 1,
        ..Default::default()
    };
    let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 10_000, ..Default::default() };
    assert_eq!(client.ask(5, &request).await.topics[0].error_code, 0);
    for _ in 0..count {
        let answer = client.ask(9, &produce_request("topic", 0, &["value"])).await;
        assert_eq!(answer.responses[0].partition_responses[0].error_code, 0);
    }
}

async fn earliest(client: &mut Client) -> i64 {
    let asked = wire::list_offsets_request::Partition { timestamp: EARLIEST, ..Default::default() };
    let topic =
        wire::list_offsets_request::Topic { name: "topic".into(), partitions: vec![asked], ..Default::default() };
    let request = ListOffsetsRequest { replica_id: -1, topics: vec![topic], ..Default::default() };
    let answer = client.ask(7, &request).await;
    assert_eq!(answer.topics[0].partitions[0].error_code, 0);
    answer.topics[0].partitions[0].offset
}

fn metadata_records(data: &Path) -> Vec<MetadataRecord> {
    let log = data.join("__cluster_metadata-0/00000000000000000000.log");
    let batches = std::fs::read(log).expect("the metadata log has one segment").into();
    let values = records_of(&batches).into_iter().filter_map(|record| record.value);
    values.filter_map(|value| internal_records::metadata::decode(value).ok()).map(|(record, _)| record).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_clean_stop_fences_the_broker() {
    let mut process = BrokerProcess::prepare(Path::new(env!("CARGO_BIN_EXE_vltava")), &[]);
    process.format();
    process.start().await;
    topic_with_records(&mut Client::connect(process.address()).await, 3).await;
    process.stop();
    let changes = metadata_records(&process.data()).into_iter().filter_map(|record| match record {
        MetadataRecord::BrokerRegistrationChange(change) => Some(change.fenced),
        _ => None,
    });
    let fenced: Vec<i8> = changes.collect();
    // 1 means fenced. Otherwise, no other process could register with these directories before the session expires.
    assert_eq!(fenced.last(), Some(&1), "{fenced:?}");
    let metadata = std::fs::read_to_string(process.data().join("__cluster_metadata-0/partition.metadata"));
    assert!(metadata.expect("it is there").ends_with("AAAAAAAAAAAAAAAAAAAAAQ"));
    process.start().await;
    let mut client = Client::connect(process.address()).await;
    let answer = client.ask(9, &produce_request("topic", 0, &["value"])).await;
    assert_eq!(answer.responses[0].partition_responses[0].error_code, 0);
    assert_eq!(answer.responses[0].partition_responses[0].base_offset, 3);
}

/// `vltava serve 2>&1 | tee log`, and Ctrl-C, which ends `tee` as well.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stop_is_clean_when_the_output_pipes_are_closed() {
    let mut process = BrokerProcess::prepare(Path::new(env!("CARGO_BIN_EXE_vltava")), &[]);
    process.format();
    process.start_unheard().await;
    topic_with_records(&mut Client::connect(process.address()).await, 1).await;
    process.stop();
    assert!(process.data().join(".kafka_cleanshutdown").exists());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_malformed_request_logs_one_line() {
    let mut process = BrokerProcess::prepare(Path::new(env!("CARGO_BIN_EXE_vltava")), &[]);
    process.format();
    let log = process.data().with_extension("log");
    process.start_into(&log).await;
    let mut client = Client::connect(process.address()).await;
    // Metadata 1 that announces more topics than there are bytes.
    client.send_raw(&[0, 0, 0, 14, 0, 3, 0, 1, 0, 0, 0, 1, 0xff, 0xff, 0x7f, 0xff, 0xff, 0xff]).await;
    assert_eq!(client.receive_raw().await, None, "the connection ends");
    process.stop();
    let text = std::fs::read_to_string(&log).expect("the process has written it");
    let told: Vec<&str> = text.lines().filter(|line| line.contains("closed a connection")).collect();
    assert!(told.len() == 1 && told[0].contains("cannot parse the request"), "{told:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_kind_of_invalid_frame_logs_one_line() {
    let mut process = BrokerProcess::prepare(Path::new(env!("CARGO_BIN_EXE_vltava")), &[]).keeping_log();
    process.format();
    process.start().await;
    let told = |process: &BrokerProcess| -> Vec<String> {
        process.log().lines().filter(|line| line.contains("closed a connection")).map(str::to_owned).collect()
    };
    // Metadata 1 of all topics.
    let request = [0, 0, 0, 14, 0, 3, 0, 1, 0, 0, 0, 1, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff];
    let cases: [(&[u8], usize, &str); 4] = [
        (&i32::MAX.to_be_bytes(), 0, "2147483647 bytes"),
        (b"GET / HTTP/1.1\r\n\r\n", 0, "does not use the Kafka protocol"),
        (&[&request[..], b"garbage"].concat(), 1, "does not use the Kafka protocol"),
        (&request[..10], 0, "in the middle of a request"),
    ];
    for (count, (sent, answers, reason)) in cases.into_iter().enumerate() {
        let mut client = Client::connect(process.address()).await;
        client.send_raw(sent).await;
        for _ in 0..answers {
            assert!(client.receive_raw().await.is_some(), "what came before the garbage is answered");
        }
        drop(client);
        wait_until("it is told", async || told(&process).len(), |it| *it > count).await;
        assert!(told(&process)[count].contains(reason), "{reason}: {:?}", told(&process));
    }
    process.stop();
    assert_eq!(told(&process).len(), cases.len(), "{:?}", told(&process));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_corrupt_metadata_log_is_reported_with_its_position() {
    let program = Path::new(env!("CARGO_BIN_EXE_vltava"));
    let mut process = BrokerProcess::prepare(program, &[]);
    process.format();
    process.start().await;
    // The port opens before the start is complete, and a stop at that time would not be clean.
    topic_with_records(&mut Client::connect(process.address()).await, 1).await;
    process.stop();
    let log = process.data().join("__cluster_metadata-0/00000000000000000000.log");
    let mut content = std::fs::read(&log).expect("the metadata log has one segment");
    content[40] ^= 1;
    std::fs::write(&log, content).expect("it can be written");
    let check = std::process::Command::new(program).arg("serve").arg(process.configuration()).arg("--check").output();
    let check = check.expect("the program runs");
    assert!(!check.status.success());
    for told in [String::from_utf8_lossy(&check.stderr).into_owned(), process.fail_to_start()] {
        let parts = [&log.display().to_string(), " at byte 0: ", "restore its directory"];
        assert!(parts.iter().all(|part| told.contains(part)), "{told}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deleted_records_stay_deleted_after_kill_9() {
    // The records are old, and retention must not delete them.
    let set = [("log.retention.ms", "-1")];
    let mut process = BrokerProcess::prepare(Path::new(env!("CARGO_BIN_EXE_vltava")), &set);
    process.format();
    process.start().await;
    let mut client = Client::connect(process.address()).await;
    topic_with_records(&mut client, 5).await;
    let asked = wire::delete_records_request::Partition { offset: 3, ..Default::default() };
    let topic =
        wire::delete_records_request::Topic { name: "topic".into(), partitions: vec![asked], ..Default::default() };
    let request = DeleteRecordsRequest { topics: vec![topic], timeout_ms: 10_000, ..Default::default() };
    let answer = client.ask(2, &request).await;
    assert_eq!((answer.topics[0].partitions[0].error_code, answer.topics[0].partitions[0].low_watermark), (0, 3));
    process.kill();
    process.start().await;
    assert_eq!(earliest(&mut Client::connect(process.address()).await).await, 3);
}
