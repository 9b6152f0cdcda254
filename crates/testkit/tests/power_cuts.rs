//! A node loses its power at an arbitrary disk operation. Everything that it has acknowledged must survive.

use std::time::Duration;

use runtime::{Fault, SimulatedDisk};
use testkit::{Client, TestBroker, committed_values, eventually, produce_request};
use wire::create_topics_request::Topic as NewTopic;
use wire::offset_commit_request::{Partition as CommitPartition, Topic as CommitTopic};
use wire::offset_fetch_request::OffsetFetchRequestTopic;
use wire::{CreateTopicsRequest, FindCoordinatorRequest, MetadataRequest, OffsetCommitRequest, OffsetFetchRequest};

/// How long a client waits for responses after the power cut.
const SILENCE: Duration = Duration::from_secs(5);

/// The acknowledgements that a client got before the power cut.
#[derive(Debug, Default)]
struct Told {
    values: Vec<String>,
    committed: i64,
    topics: Vec<String>,
}

fn creation(name: &str) -> CreateTopicsRequest {
    let topic = NewTopic { name: name.into(), num_partitions: 1, replication_factor: 1, ..NewTopic::default() };
    CreateTopicsRequest { topics: vec![topic], timeout_ms: 10_000, ..CreateTopicsRequest::default() }
}

fn commit(offset: i64) -> OffsetCommitRequest {
    let partition = CommitPartition { committed_offset: offset, ..CommitPartition::default() };
    let topic = CommitTopic { name: "t".into(), partitions: vec![partition], ..CommitTopic::default() };
    OffsetCommitRequest {
        group_id: "g".into(),
        generation_id_or_member_epoch: -1,
        topics: vec![topic],
        ..OffsetCommitRequest::default()
    }
}

/// Writes, commits and creates topics in turn, until a request fails.
async fn work(client: &mut Client, told: &mut Told) -> Option<()> {
    for round in 1.. {
        let value = round.to_string();
        let written = client.try_ask(9, &produce_request("t", 0, &[&value])).await.ok()?;
        (written.responses[0].partition_responses[0].error_code == 0).then_some(())?;
        told.values.push(value);
        let committed = client.try_ask(8, &commit(round)).await.ok()?;
        (committed.topics[0].partitions[0].error_code == 0).then_some(())?;
        told.committed = round;
        let name = format!("topic-{round}");
        let created = client.try_ask(5, &creation(&name)).await.ok()?;
        (created.topics[0].error_code == 0).then_some(())?;
        told.topics.push(name);
    }
    None
}

/// Runs `requests` until one fails or the broker has been without power for [`SILENCE`].
async fn until_power_cut(disk: &SimulatedDisk, requests: impl Future<Output = Option<()>>) {
    let silence = async {
        eventually("the power is cut", async || !disk.is_powered()).await;
        tokio::time::sleep(SILENCE).await;
    };
    tokio::select! {
        _ = requests => {}
        () = silence => {}
    }
}

async fn committed(client: &mut Client) -> i64 {
    let topic = OffsetFetchRequestTopic { name: "t".into(), partition_indexes: vec![0], ..Default::default() };
    let request = OffsetFetchRequest { group_id: "g".into(), topics: Some(vec![topic]), ..Default::default() };
    let asked = async {
        loop {
            let answer = client.ask(5, &request).await;
            // After a start, the coordinator loads its log first.
            if answer.error_code == 0 {
                return answer.topics[0].partitions[0].committed_offset;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    testkit::in_time("the coordinator is there", asked).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_records_offsets_and_topics_survive_power_cuts() {
    let mut acknowledged = 0;
    for seed in 0..16 {
        let simulated = SimulatedDisk::new(seed);
        // Only the power cut may fail a commit.
        let timeout_ms = (5_000 + testkit::stall_allowance_ms()).to_string();
        let broker = TestBroker::on(simulated.disk(), &[("offsets.commit.timeout.ms", timeout_ms.as_str())]).await;
        let mut client = Client::connect(broker.address()).await;
        assert_eq!(client.ask(5, &creation("t")).await.topics[0].error_code, 0);
        client.ask(3, &FindCoordinatorRequest { key: "g".into(), ..Default::default() }).await;
        committed(&mut client).await;
        simulated.fail_after(20 + 7 * seed, Fault::PowerCut);
        let mut told = Told::default();
        until_power_cut(&simulated, work(&mut client, &mut told)).await;
        assert!(!simulated.is_powered());
        drop(broker);
        simulated.restore_power();

        let broker = TestBroker::on(simulated.disk(), &[]).await;
        let mut client = Client::connect(broker.address()).await;
        let values = committed_values(&mut client, "t", 0).await;
        assert_eq!(values.get(..told.values.len()), Some(&told.values[..]), "seed {seed}: records");
        let offset = committed(&mut client).await.max(0);
        assert!(offset >= told.committed, "seed {seed}: offset {offset}, told {}", told.committed);
        let known = client.ask(8, &MetadataRequest { topics: None, ..MetadataRequest::default() }).await;
        for name in &told.topics {
            let is_there = known.topics.iter().any(|topic| topic.name.as_deref() == Some(name));
            assert!(is_there, "seed {seed}: {name}");
        }
        acknowledged += told.topics.len();
    }
    assert!(acknowledged > 20, "{acknowledged}");
}

const PARTITIONS: i32 = 12;

/// Writes one record to every partition in each request, and counts the requests that are acknowledged.
async fn write_to_all_partitions(client: &mut Client, acknowledged: &mut usize, until: usize) -> Option<()> {
    while *acknowledged < until {
        let value = acknowledged.to_string();
        let mut request = produce_request("t", 0, &[&value]);
        let others = (1..PARTITIONS).map(|number| produce_request("t", number, &[&value]).topic_data.remove(0));
        request.topic_data[0].partition_data.extend(others.flat_map(|topic| topic.partition_data));
        let response = client.try_ask(9, &request).await.ok()?;
        response.responses[0].partition_responses.iter().all(|it| it.error_code == 0).then_some(())?;
        *acknowledged += 1;
    }
    Some(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn request_to_many_partitions_takes_one_fsync_and_survives_power_cuts() {
    for seed in 0..8 {
        let simulated = SimulatedDisk::new(seed);
        // The journal changes files every eight requests.
        let broker = TestBroker::on(simulated.disk(), &[("vltava.log.journal.bytes", "24576")]).await;
        let mut client = Client::connect(broker.address()).await;
        let mut topic = creation("t");
        topic.topics[0].num_partitions = PARTITIONS;
        assert_eq!(client.ask(5, &topic).await.topics[0].error_code, 0);
        let mut acknowledged = 0;
        write_to_all_partitions(&mut client, &mut acknowledged, 3).await.unwrap();
        let before = simulated.trace().len();
        write_to_all_partitions(&mut client, &mut acknowledged, 4).await.unwrap();
        let mut fsyncs = simulated.trace().split_off(before);
        fsyncs.retain(|line| line.contains("sync ") && (line.contains("/t-") || line.contains("vltava-journal")));
        assert!(matches!(&fsyncs[..], [only] if only.contains("vltava-journal")), "{fsyncs:?}");

        simulated.fail_after(10 + 53 * seed, Fault::PowerCut);
        until_power_cut(&simulated, write_to_all_partitions(&mut client, &mut acknowledged, 1000)).await;
        drop(broker);
        simulated.restore_power();
        let broker = TestBroker::on(simulated.disk(), &[]).await;
        let mut client = Client::connect(broker.address()).await;
        let expected: Vec<_> = (0..acknowledged).map(|number| number.to_string()).collect();
        for partition in 0..PARTITIONS {
            let values = committed_values(&mut client, "t", partition).await;
            assert_eq!(values.get(..acknowledged), Some(&expected[..]), "seed {seed}, partition {partition}");
        }
    }
}
