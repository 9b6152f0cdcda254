//! What an idempotent producer does when a broker refuses, forgets, or answers nonsense: no record twice, none out of order, and those
//! that failed are told.

use std::time::Duration;

use vltava_client::{ErrorCode, Producer, ProducerConfig, ProducerRecord, SendError};

use crate::scripted::{Fate, ScriptedBroker};

fn producer(broker: &ScriptedBroker, delivery_timeout: Duration) -> Producer {
    let mut config = ProducerConfig::new(broker.address.as_str())
        .batch_size(1usize)
        .linger(Duration::ZERO)
        .delivery_timeout(delivery_timeout);
    config.client = config.client.request_timeout(delivery_timeout).retry_backoff(Duration::from_millis(5));
    Producer::new(config).expect("a valid configuration")
}

/// Sends so many records in batches of one, at most five under way: how many were written, in their order, and which failed.
async fn send(broker: &ScriptedBroker, count: usize, delivery_timeout: Duration) -> Vec<Result<i64, SendError>> {
    let producer = producer(broker, delivery_timeout);
    let mut deliveries = Vec::new();
    for number in 0..count {
        let value = number.to_string();
        deliveries.push(producer.send(ProducerRecord::to("t").value(&value)).await.expect("taken"));
    }
    let mut outcomes = Vec::new();
    for delivery in deliveries {
        outcomes.push(delivery.await.map(|written| written.offset.unwrap_or(-1)));
    }
    outcomes
}

const LONG: Duration = Duration::from_secs(60);

fn numbers(range: impl Iterator<Item = usize>) -> Vec<String> {
    range.map(|number| number.to_string()).collect()
}

#[tokio::test(start_paused = true)]
async fn what_passes_is_tried_again_and_stays_in_order() {
    testkit::simulate();
    let passing = [
        Fate::Refused(ErrorCode::NotLeaderOrFollower),
        Fate::Written,
        Fate::WrittenBut(ErrorCode::NotEnoughReplicasAfterAppend),
        Fate::Refused(ErrorCode::NotEnoughReplicas),
        Fate::WrittenBut(ErrorCode::RequestTimedOut),
    ];
    let broker = ScriptedBroker::start(&passing).await;
    let outcomes = send(&broker, 40, LONG).await;
    assert!(outcomes.iter().all(Result::is_ok), "{outcomes:?}");
    assert_eq!(broker.values(), numbers(0..40));
    assert_eq!(broker.epochs(), [0]);
}

#[tokio::test(start_paused = true)]
async fn a_broker_that_has_forgotten_the_producer_gets_a_new_epoch() {
    testkit::simulate();
    let broker = ScriptedBroker::start(&[Fate::Written, Fate::Written, Fate::Forgotten]).await;
    let outcomes = send(&broker, 30, LONG).await;
    assert!(outcomes.iter().all(Result::is_ok), "{outcomes:?}");
    assert_eq!(broker.values(), numbers(0..30));
}

#[tokio::test(start_paused = true)]
async fn a_batch_that_is_refused_for_good_leaves_no_gap_in_the_numbers() {
    testkit::simulate();
    let broker = ScriptedBroker::start(&[Fate::Written, Fate::Refused(ErrorCode::InvalidRecord)]).await;
    let outcomes = send(&broker, 30, LONG).await;
    let failed: Vec<usize> = (0..30).filter(|number| outcomes[*number].is_err()).collect();
    assert_eq!(failed, [1], "{outcomes:?}");
    assert_eq!(outcomes[1].as_ref().expect_err("refused").code(), Some(ErrorCode::InvalidRecord));
    assert_eq!(broker.values(), numbers((0..30).filter(|number| *number != 1)));
    assert_eq!(broker.epochs(), [0, 1], "the numbers begin anew under the next epoch (KIP-360)");
}

#[tokio::test(start_paused = true)]
async fn batches_that_run_out_of_time_do_not_keep_back_what_follows() {
    testkit::simulate();
    let broker = ScriptedBroker::start(&[]).await;
    let producer = producer(&broker, Duration::from_secs(3));
    let send = async |value: &str| producer.send(ProducerRecord::to("t").value(value)).await.expect("taken");
    send("before").await.await.expect("written");
    broker.rest(Some(Fate::Refused(ErrorCode::NotEnoughReplicas)));
    let late = [send("late 1").await, send("late 2").await];
    for delivery in late {
        let failed = delivery.await.expect_err("refused until its time was over");
        assert!(failed.to_string().contains("NOT_ENOUGH_REPLICAS"), "it says what the last attempt met: {failed}");
    }
    broker.rest(None);
    send("after").await.await.expect("written");
    assert_eq!(broker.values(), ["before", "after"]);
    assert_eq!(broker.epochs(), [0, 1], "the late numbers leave a gap, so that a new epoch begins");
}

#[tokio::test(start_paused = true)]
async fn a_duplicate_counts_as_written() {
    testkit::simulate();
    let broker = ScriptedBroker::start(&[Fate::WrittenBut(ErrorCode::DuplicateSequenceNumber)]).await;
    let outcomes = send(&broker, 5, LONG).await;
    assert_eq!(outcomes[0], Ok(-1), "the broker does not tell where");
    assert_eq!(broker.values(), numbers(0..5));
}

#[tokio::test(start_paused = true)]
async fn a_renumbered_batch_that_is_out_of_order_again_gets_another_epoch() {
    testkit::simulate();
    let out_of_order = Fate::Refused(ErrorCode::OutOfOrderSequenceNumber);
    let broker = ScriptedBroker::start(&[Fate::Written, out_of_order, out_of_order]).await;
    let outcomes = send(&broker, 2, LONG).await;
    assert!(outcomes.iter().all(Result::is_ok), "{outcomes:?}");
    assert_eq!((broker.values(), broker.epochs()), (numbers(0..2), vec![0, 2]));
}

#[tokio::test(start_paused = true)]
async fn a_negative_timestamp_is_rejected() {
    testkit::simulate();
    let broker = ScriptedBroker::start(&[]).await;
    let record = ProducerRecord { timestamp_ms: Some(-5), ..ProducerRecord::to("t") };
    assert_eq!(producer(&broker, LONG).send(record).await.err(), Some(SendError::InvalidTimestamp(-5)));
}
