//! Every version of every request of a transaction.

use testkit::{TransactionalProducer, Trouble, Versions};
use types::ErrorCode;

use super::support::{broker_with_topic, end_of, eventually_committed, refused};

#[tokio::test(start_paused = true)]
async fn only_committed_records_are_visible_in_every_version() {
    testkit::simulate();
    let (broker, mut reader) = broker_with_topic(2).await;
    let mut expected: Vec<String> = Vec::new();
    for step in 0..=9 {
        let versions = match step {
            9 => Versions::TWO,
            step => Versions {
                init: step.min(5),
                add: step.min(3),
                add_offsets: step.min(4),
                produce: 3 + step,
                commit_offsets: step.min(4),
                end: step.min(4),
            },
        };
        let id = format!("id-{step}");
        let mut producer = TransactionalProducer::start(broker.address(), &id, versions).await;
        for (value, committed) in [("kept", true), ("dropped", false), ("kept too", true)] {
            let value = format!("{step} {value}");
            for partition in 0..2 {
                producer.send("t", partition, &[&value]).await.expect("a write");
                producer.send("t", partition, &[&value]).await.expect("a second write");
            }
            producer.end(committed).await.expect("an end");
            if committed {
                expected.extend([value.clone(), value]);
            }
        }
        let expected: Vec<&str> = expected.iter().map(String::as_str).collect();
        for partition in 0..2 {
            eventually_committed(&mut reader, partition, &expected).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_outside_of_a_transaction_gets_an_error_that_its_version_supports() {
    testkit::simulate();
    let (broker, mut reader) = broker_with_topic(1).await;
    for (produce, code) in
        [(9, ErrorCode::InvalidTxnState), (10, ErrorCode::InvalidTxnState), (11, ErrorCode::TransactionAbortable)]
    {
        let versions = Versions { produce, ..Versions::ONE };
        let mut producer = TransactionalProducer::start(broker.address(), "x", versions).await;
        assert_eq!(producer.write("t", 0, &["stray"]).await, Err(Trouble::Refused(code)));
    }
    assert_eq!(end_of(&mut reader, 0, 0).await, 0, "nothing of it was written");
    let mut producer = TransactionalProducer::start(broker.address(), "x", Versions::TWO).await;
    assert_eq!(producer.write("t", 0, &["added"]).await, Ok(0));
}

#[tokio::test(start_paused = true)]
async fn a_record_that_is_late_opens_no_transaction() {
    testkit::simulate();
    let (broker, mut reader) = broker_with_topic(1).await;
    for (id, versions, code) in [
        ("one", Versions::ONE, ErrorCode::TransactionAbortable),
        ("two", Versions::TWO, ErrorCode::InvalidProducerEpoch),
    ] {
        let mut producer = TransactionalProducer::start(broker.address(), id, versions).await;
        producer.send("t", 0, &["in time"]).await.expect("a write");
        let before = producer.producer;
        producer.end(true).await.expect("a commit");
        let mut late = TransactionalProducer::connect(broker.address(), id, versions).await;
        late.producer = before;
        super::support::eventually(Err(Trouble::Refused(code)), async || {
            late.write("t", 0, &["late"]).await.map(|_| ())
        })
        .await;
        let end = end_of(&mut reader, 0, 0).await;
        super::support::eventually(end, async || end_of(&mut reader, 0, 1).await).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_reader_of_committed_records_stops_at_the_first_open_transaction() {
    testkit::simulate();
    let (broker, mut reader) = broker_with_topic(1).await;
    let mut first = TransactionalProducer::start(broker.address(), "first", Versions::TWO).await;
    let mut second = TransactionalProducer::start(broker.address(), "second", Versions::ONE).await;
    first.send("t", 0, &["a"]).await.expect("a write");
    second.send("t", 0, &["b"]).await.expect("a write");
    second.end(true).await.expect("a commit");
    reader.ask(9, &testkit::produce_request("t", 0, &["plain"])).await;
    assert_eq!(end_of(&mut reader, 0, 1).await, 0);
    super::support::eventually(4, async || end_of(&mut reader, 0, 0).await).await;
    first.end(false).await.expect("an abort");
    eventually_committed(&mut reader, 0, &["b", "plain"]).await;
}

#[tokio::test(start_paused = true)]
async fn partitions_that_cannot_be_added_keep_the_others_out() {
    testkit::simulate();
    let (broker, _) = broker_with_topic(1).await;
    let mut producer = TransactionalProducer::start(broker.address(), "x", Versions::ONE).await;
    assert_eq!(producer.add("t", 7).await, refused(ErrorCode::UnknownTopicOrPartition));
    assert_eq!(producer.add("missing", 0).await, refused(ErrorCode::UnknownTopicOrPartition));
    assert_eq!(producer.add("__transaction_state", 0).await, refused(ErrorCode::TopicAuthorizationFailed));
    assert_eq!(producer.end(true).await, refused(ErrorCode::InvalidTxnState), "no transaction has begun");
}
