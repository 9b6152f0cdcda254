//! Open transactions and their outcomes survive restarts and the deletion of records.

use std::time::Duration;

use testkit::{Client, TestBroker, TransactionalProducer, Versions, committed_values};
use wire::DeleteRecordsRequest;
use wire::delete_records_request::{Partition, Topic};

use super::support::{create, end_of, eventually, eventually_committed};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_open_transaction_continues_after_a_restart() {
    for versions in [Versions::ONE, Versions::TWO] {
        let broker = TestBroker::on_disk_with(&[]).await;
        let mut client = Client::connect(broker.address()).await;
        create(&mut client, "t", 1).await;
        let mut producer = TransactionalProducer::start(broker.address(), "x", versions).await;
        producer.send("t", 0, &["aborted"]).await.expect("a write");
        producer.end(false).await.expect("an abort");
        producer.send("t", 0, &["before"]).await.expect("a write");
        client.ask(9, &testkit::produce_request("t", 0, &["plain"])).await;
        let broker = broker.restart().await;
        let mut client = Client::connect(broker.address()).await;
        assert_eq!(committed_values(&mut client, "t", 0).await, [""; 0]);
        assert_eq!(end_of(&mut client, 0, 1).await, 2, "the last stable offset stands where it stood");
        let mut after = TransactionalProducer::connect(broker.address(), "x", versions).await;
        after.take_from(&producer);
        after.send("t", 0, &["after"]).await.expect("a write in the same transaction");
        after.end(true).await.expect("a commit");
        eventually_committed(&mut client, 0, &["before", "plain", "after"]).await;
        let broker = broker.restart().await;
        let mut client = Client::connect(broker.address()).await;
        eventually_committed(&mut client, 0, &["before", "plain", "after"]).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deleted_records_of_an_open_transaction_block_no_consumer() {
    let broker = TestBroker::on_disk_with(&[]).await;
    let mut client = Client::connect(broker.address()).await;
    create(&mut client, "t", 1).await;
    let mut producer = TransactionalProducer::start(broker.address(), "x", Versions::TWO).await;
    producer.send("t", 0, &["open"]).await.expect("a write");
    client.ask(9, &testkit::produce_request("t", 0, &["plain"])).await;
    assert_eq!(end_of(&mut client, 0, 1).await, 0);
    let asked = Partition { partition_index: 0, offset: 1, ..Partition::default() };
    let topic = Topic { name: "t".into(), partitions: vec![asked], ..Topic::default() };
    let request = DeleteRecordsRequest { topics: vec![topic], timeout_ms: 10_000, ..Default::default() };
    let answer = client.ask(2, &request).await;
    assert_eq!(answer.topics[0].partitions[0].error_code, 0);
    assert_eq!(end_of(&mut client, 0, 1).await, 1, "never below the log start");
    producer.send("t", 0, &["more"]).await.expect("a write");
    producer.end(true).await.expect("a commit");
    eventually(4, async || end_of(&mut client, 0, 1).await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn retention_may_delete_an_open_transaction_and_later_aborted_ones_stay_known() {
    let set = [
        ("log.retention.check.interval.ms", "1"),
        ("log.segment.bytes", "1048576"),
        ("log.retention.bytes", "1048576"),
    ];
    let broker = TestBroker::on_disk_with(&set).await;
    let mut client = Client::connect(broker.address()).await;
    create(&mut client, "t", 1).await;
    let mut open = TransactionalProducer::start(broker.address(), "open", Versions::TWO).await;
    open.send("t", 0, &["open"]).await.expect("a write");
    let mut busy = TransactionalProducer::start(broker.address(), "busy", Versions::TWO).await;
    let large = "x".repeat(200_000);
    for round in 0..20 {
        busy.send("t", 0, &[&large]).await.expect("a write");
        busy.end(round % 2 == 0).await.expect("an end");
    }
    // Once the open transaction is older than all retained records, it no longer blocks consumers.
    let moved = async {
        while end_of(&mut client, 0, 1).await < 5 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    testkit::in_time("retention goes on", moved).await;
    open.end(true).await.expect("a commit");
    let end = async |client: &mut Client| end_of(client, 0, 0).await;
    let last = end(&mut client).await;
    eventually(true, async || end_of(&mut client, 0, 1).await >= last).await;
    let broker = broker.restart().await;
    let mut client = Client::connect(broker.address()).await;
    assert!(end_of(&mut client, 0, 1).await >= last);
}
