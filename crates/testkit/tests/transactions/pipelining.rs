//! The requests of one connection take effect in the order in which they were sent, even if an earlier one waits.

use batch::BatchBuilder;
use testkit::{TransactionalProducer, Versions};
use wire::produce_request::{PartitionData, TopicData};
use wire::{CreateTopicsRequest, ProduceRequest, Request, create_topics_request};

use super::support::broker_with_topic;

const IN_FLIGHT: i32 = 5;
const PRODUCE_VERSION: i16 = 12;

fn frame<R: Request>(correlation: i32, version: i16, request: &R) -> Vec<u8> {
    wire::frame::request_frame(correlation, None, version, request)
        .and_then(wire::Encoded::into_bytes)
        .expect("a frame")
        .to_vec()
}

fn transactional_write((id, epoch): (i64, i16), sequence: i32) -> ProduceRequest {
    let mut builder = BatchBuilder::new(0).producer(id, epoch, sequence).transactional();
    builder.append(testkit::now_ms(), None, Some(b"value"), &[]);
    let data =
        PartitionData { index: 0, records: Some(builder.build().expect("a batch").into()), ..Default::default() };
    let topic_data = vec![TopicData { name: "t".into(), partition_data: vec![data], ..Default::default() }];
    ProduceRequest {
        transactional_id: Some("id".into()),
        acks: -1,
        timeout_ms: 30_000,
        topic_data,
        ..Default::default()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_do_not_overtake_one_that_waits_for_the_coordinator() {
    let (broker, mut client) = broker_with_topic(1).await;
    let mut producer = TransactionalProducer::start(broker.address(), "id", Versions::TWO).await;
    for transaction in 0..200 {
        let sent = tokio::time::Instant::now();
        for sequence in 0..IN_FLIGHT {
            let write = transactional_write(producer.producer, sequence);
            client.send_raw(&frame(sequence, PRODUCE_VERSION, &write)).await;
            tokio::task::yield_now().await;
        }
        let mut codes = Vec::new();
        for sequence in 0..IN_FLIGHT {
            let response = client.receive::<ProduceRequest>(PRODUCE_VERSION, sequence).await.unwrap();
            codes.push(response.responses[0].partition_responses[0].error_code);
        }
        // After a stall of the markers, the first write is rejected, so all later ones must be too.
        if codes[0] == types::ErrorCode::ConcurrentTransactions.code() && sent.elapsed() >= testkit::MARKER_WAIT {
            assert!(!codes.contains(&0), "transaction {transaction}: {codes:?}");
            producer.write("t", 0, &["value"]).await.unwrap();
        } else {
            assert_eq!(codes, [0; IN_FLIGHT as usize], "transaction {transaction}");
        }
        producer.end(true).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn write_finds_the_topic_that_the_request_before_it_creates() {
    let (_broker, mut client) = broker_with_topic(1).await;
    let topic = create_topics_request::Topic {
        name: "new".into(),
        num_partitions: 1,
        replication_factor: 1,
        ..Default::default()
    };
    let create = CreateTopicsRequest { topics: vec![topic], timeout_ms: 30_000, ..Default::default() };
    client
        .send_raw(&[frame(1, 7, &create), frame(2, 9, &testkit::produce_request("new", 0, &["value"]))].concat())
        .await;
    assert_eq!(client.receive::<CreateTopicsRequest>(7, 1).await.unwrap().topics[0].error_code, 0);
    let response = client.receive::<ProduceRequest>(9, 2).await.unwrap();
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
}
