//! The idempotent producer with a broker that rejects batches or loses producer state. No record may be duplicated or
//! reordered, and each failed record must report its error.

use std::time::Duration;

use vltava_client::{ErrorCode, Producer, ProducerConfig, ProducerRecord, SendError};

use crate::scripted::{BatchAction, ScriptedBroker};

fn producer(broker: &ScriptedBroker, delivery_timeout: Duration) -> Producer {
    let mut config = ProducerConfig::new(broker.address.as_str())
        .batch_size(1usize)
        .linger(Duration::ZERO)
        .delivery_timeout(delivery_timeout);
    config.client = config.client.request_timeout(delivery_timeout).retry_backoff(Duration::from_millis(5));
    Producer::new(config).expect("a valid configuration")
}

/// Sends `count` records in batches of one, with at most five in flight. Returns the offset or error of each.
async fn send(broker: &ScriptedBroker, count: usize, delivery_timeout: Duration) -> Vec<Result<i64, SendError>> {
    let producer = producer(broker, delivery_timeout);
    let mut deliveries = Vec::new();
    for number in 0..count {
        let value = number.to_string();
        deliveries.push(producer.send(ProducerRecord::to("t").value(&value)).await.expect("accepted"));
    }
    let mut outcomes = Vec::new();
    for delivery in deliveries {
        outcomes.push(delivery.await.map(|written| written.offset.unwrap_or(-1)));
    }
    outcomes
}

const LONG_TIMEOUT: Duration = Duration::from_secs(60);

fn numbers(range: impl Iterator<Item = usize>) -> Vec<String> {
    range.map(|number| number.to_string()).collect()
}

#[tokio::test(start_paused = true)]
async fn retriable_errors_are_retried_in_order() {
    testkit::simulate();
    let retriable = [
        BatchAction::Reject(ErrorCode::NotLeaderOrFollower),
        BatchAction::Append,
        BatchAction::AppendAndFail(ErrorCode::NotEnoughReplicasAfterAppend),
        BatchAction::Reject(ErrorCode::NotEnoughReplicas),
        BatchAction::AppendAndFail(ErrorCode::RequestTimedOut),
    ];
    let broker = ScriptedBroker::start(&retriable).await;
    let outcomes = send(&broker, 40, LONG_TIMEOUT).await;
    assert!(outcomes.iter().all(Result::is_ok), "{outcomes:?}");
    assert_eq!(broker.values(), numbers(0..40));
    assert_eq!(broker.epochs(), [0]);
}

#[tokio::test(start_paused = true)]
async fn producer_recovers_from_unknown_producer_id() {
    testkit::simulate();
    let broker =
        ScriptedBroker::start(&[BatchAction::Append, BatchAction::Append, BatchAction::DropProducerState]).await;
    let outcomes = send(&broker, 30, LONG_TIMEOUT).await;
    assert!(outcomes.iter().all(Result::is_ok), "{outcomes:?}");
    assert_eq!(broker.values(), numbers(0..30));
}

#[tokio::test(start_paused = true)]
async fn permanently_rejected_batch_leaves_no_sequence_gap() {
    testkit::simulate();
    let broker = ScriptedBroker::start(&[BatchAction::Append, BatchAction::Reject(ErrorCode::InvalidRecord)]).await;
    let outcomes = send(&broker, 30, LONG_TIMEOUT).await;
    let failed: Vec<usize> = (0..30).filter(|number| outcomes[*number].is_err()).collect();
    assert_eq!(failed, [1], "{outcomes:?}");
    assert_eq!(outcomes[1].as_ref().expect_err("rejected").code(), Some(ErrorCode::InvalidRecord));
    assert_eq!(broker.values(), numbers((0..30).filter(|number| *number != 1)));
    assert_eq!(broker.epochs(), [0, 1], "sequence numbers restart in the next epoch (KIP-360)");
}

#[tokio::test(start_paused = true)]
async fn expired_batches_do_not_block_later_ones() {
    testkit::simulate();
    let broker = ScriptedBroker::start(&[]).await;
    let producer = producer(&broker, Duration::from_secs(3));
    let send = async |value: &str| producer.send(ProducerRecord::to("t").value(value)).await.expect("accepted");
    send("before").await.await.expect("written");
    broker.set_default_action(Some(BatchAction::Reject(ErrorCode::NotEnoughReplicas)));
    let expiring = [send("late 1").await, send("late 2").await];
    for delivery in expiring {
        let failed = delivery.await.expect_err("rejected until the delivery timeout");
        assert!(
            failed.to_string().contains("NOT_ENOUGH_REPLICAS"),
            "the error names the last attempt's cause: {failed}"
        );
    }
    broker.set_default_action(None);
    send("after").await.await.expect("written");
    assert_eq!(broker.values(), ["before", "after"]);
    assert_eq!(broker.epochs(), [0, 1], "expired batches leave a sequence gap, which bumps the epoch");
}

#[tokio::test(start_paused = true)]
async fn duplicate_sequence_number_is_treated_as_success() {
    testkit::simulate();
    let broker = ScriptedBroker::start(&[BatchAction::AppendAndFail(ErrorCode::DuplicateSequenceNumber)]).await;
    let outcomes = send(&broker, 5, LONG_TIMEOUT).await;
    assert_eq!(outcomes[0], Ok(-1), "the response has no offset");
    assert_eq!(broker.values(), numbers(0..5));
}

#[tokio::test(start_paused = true)]
async fn repeated_out_of_order_error_bumps_the_epoch_again() {
    testkit::simulate();
    let out_of_order = BatchAction::Reject(ErrorCode::OutOfOrderSequenceNumber);
    let broker = ScriptedBroker::start(&[BatchAction::Append, out_of_order, out_of_order]).await;
    let outcomes = send(&broker, 2, LONG_TIMEOUT).await;
    assert!(outcomes.iter().all(Result::is_ok), "{outcomes:?}");
    assert_eq!((broker.values(), broker.epochs()), (numbers(0..2), vec![0, 2]));
}

#[tokio::test(start_paused = true)]
async fn a_negative_timestamp_is_rejected() {
    testkit::simulate();
    let broker = ScriptedBroker::start(&[]).await;
    let record = ProducerRecord { timestamp_ms: Some(-5), ..ProducerRecord::to("t") };
    assert_eq!(producer(&broker, LONG_TIMEOUT).send(record).await.err(), Some(SendError::InvalidTimestamp(-5)));
}
