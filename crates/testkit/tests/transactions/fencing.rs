//! A fenced producer cannot write, and gets an error code that its version supports.

use testkit::{TransactionalProducer, Trouble, Versions};
use types::ErrorCode;

use super::support::{broker_with_topic, eventually, eventually_committed, refused};

#[tokio::test(start_paused = true)]
async fn the_code_of_a_fenced_producer_follows_the_version() {
    testkit::simulate();
    let (broker, _) = broker_with_topic(1).await;
    let mut old = TransactionalProducer::start(broker.address(), "x", Versions::ONE).await;
    TransactionalProducer::start(broker.address(), "x", Versions::ONE).await;
    for version in 0..=3 {
        old.versions.add = version;
        let code = if version < 2 { ErrorCode::InvalidProducerEpoch } else { ErrorCode::ProducerFenced };
        assert_eq!(old.add("t", 0).await, refused(code), "AddPartitionsToTxn {version}");
    }
    for version in 0..=5 {
        old.versions.end = version;
        let code = if version < 2 { ErrorCode::InvalidProducerEpoch } else { ErrorCode::ProducerFenced };
        assert_eq!(old.end(true).await, refused(code), "EndTxn {version}");
    }
    for version in 3..=5 {
        old.versions.init = version;
        let code = if version < 4 { ErrorCode::InvalidProducerEpoch } else { ErrorCode::ProducerFenced };
        let who = old.producer;
        assert_eq!(old.init_as(who).await, refused(code), "InitProducerId {version}");
    }
    let written = old.write("t", 0, &["x"]).await;
    assert_eq!(written, Err(Trouble::Refused(ErrorCode::InvalidProducerEpoch)), "what producers expect of a write");
}

#[tokio::test(start_paused = true)]
async fn a_new_producer_aborts_the_open_transaction_of_its_predecessor() {
    testkit::simulate();
    let (broker, mut reader) = broker_with_topic(1).await;
    for versions in [Versions::ONE, Versions::TWO] {
        let mut old = TransactionalProducer::start(broker.address(), "x", versions).await;
        old.send("t", 0, &["left"]).await.expect("a write");
        let mut new = TransactionalProducer::start(broker.address(), "x", versions).await;
        assert!(new.producer.1 > old.producer.1);
        assert!(matches!(old.write("t", 0, &["zombie"]).await, Err(Trouble::Refused(_))));
        new.end(false).await.err();
    }
    eventually_committed(&mut reader, 0, &[]).await;
}

#[tokio::test(start_paused = true)]
async fn a_transaction_past_its_timeout_is_aborted() {
    testkit::simulate();
    let (broker, mut reader) = broker_with_topic(1).await;
    let mut producer = TransactionalProducer::connect(broker.address(), "x", Versions::TWO).await;
    producer.timeout_ms = 50;
    producer.find().await.expect("a coordinator");
    producer.init().await.expect("a producer id");
    // On a slow machine, the transaction times out before the write ends.
    let written = producer.send("t", 0, &["slow"]).await.map(|_| ());
    assert!(written.is_ok() || written == refused(ErrorCode::InvalidProducerEpoch), "{written:?}");
    reader.ask(9, &testkit::produce_request("t", 0, &["plain"])).await;
    eventually_committed(&mut reader, 0, &["plain"]).await;
    // The commit now fails. An abort returns the next epoch, with which the producer continues.
    let fenced = producer.producer;
    assert_eq!(producer.end(true).await, refused(ErrorCode::InvalidTxnState));
    producer.end(false).await.expect("an abort");
    assert_eq!(producer.producer, (fenced.0, fenced.1 + 1));
}

#[tokio::test(start_paused = true)]
async fn timeouts_outside_of_the_bounds_are_rejected() {
    testkit::simulate();
    let (broker, _) = broker_with_topic(1).await;
    let mut producer = TransactionalProducer::connect(broker.address(), "x", Versions::ONE).await;
    producer.find().await.expect("a coordinator");
    for (timeout_ms, code) in [(0, false), (-1, false), (900_000, true), (900_001, false), (i32::MAX, false)] {
        producer.timeout_ms = timeout_ms;
        let wanted = if code { Ok(()) } else { refused(ErrorCode::InvalidTransactionTimeout) };
        assert_eq!(producer.init().await, wanted, "{timeout_ms}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_repeated_end_txn_gets_the_same_response() {
    testkit::simulate();
    let (broker, _) = broker_with_topic(1).await;
    let mut producer = TransactionalProducer::start(broker.address(), "x", Versions::TWO).await;
    producer.send("t", 0, &["x"]).await.expect("a write");
    let before = producer.producer;
    producer.end(true).await.expect("a commit");
    let after = producer.producer;
    assert_eq!(after, (before.0, before.1 + 1));
    for _ in 0..3 {
        let mut again = TransactionalProducer::connect(broker.address(), "x", Versions::TWO).await;
        again.producer = before;
        assert_eq!(again.end(true).await, Ok(()));
        assert_eq!(again.producer, after);
    }
    let mut other = TransactionalProducer::connect(broker.address(), "x", Versions::TWO).await;
    other.producer = before;
    eventually(refused(ErrorCode::InvalidTxnState), async || other.end(false).await).await;
}
