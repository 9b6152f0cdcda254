//! A producer that isolates invalid records writes each valid one once, and in order.

use std::time::Duration;

use vltava_client::{ErrorCode, NewTopic, Producer, ProducerConfig, ProducerRecord, SendError};

use crate::fixture::{Fixture, unique};
use crate::scripted::{BatchAction, ScriptedBroker};

/// Sends the records without waiting in between, and returns the offset or error of each.
async fn send(producer: &Producer, records: &[ProducerRecord<'_>]) -> Vec<Result<i64, Option<ErrorCode>>> {
    let mut deliveries = Vec::new();
    for record in records {
        deliveries.push(producer.send(*record).await.expect("accepted"));
    }
    producer.flush().await;

    let mut outcomes = Vec::new();
    for delivery in deliveries {
        let outcome = tokio::time::timeout(Duration::ZERO, delivery).await.expect("the flush has waited for it");
        outcomes.push(outcome.map(|written| written.offset.unwrap_or(-1)).map_err(|error: SendError| error.code()));
    }
    outcomes
}

#[tokio::test(start_paused = true)]
async fn only_the_records_that_the_broker_names_fail() {
    let fixture = Fixture::start().await;
    // The first records, scattered ones, whole batches, and the last record.
    let is_invalid = |number: usize| number < 2 || number % 17 == 5 || (100..130).contains(&number) || number == 199;

    for batch_size in [1_usize, 200, 16_384] {
        let name = unique("compacted");
        let configs = [("cleanup.policy".to_owned(), "compact".to_owned())].into();
        fixture.create(NewTopic { configs, ..NewTopic::new(&name, 1, 1) }).await;
        let config = ProducerConfig::new(fixture.servers.as_str()).batch_size(batch_size);
        let producer = Producer::isolating_invalid_records(config).expect("a valid configuration");

        let keyless = ProducerRecord::to(&name).value("value");
        let records =
            Vec::from_iter((0..200).map(|number| if is_invalid(number) { keyless } else { keyless.key("k") }));
        let mut offsets = 0..;
        let expected = (0..200).map(|number| {
            if is_invalid(number) { Err(Some(ErrorCode::InvalidRecord)) } else { offsets.next().ok_or(None) }
        });
        assert_eq!(send(&producer, &records).await, Vec::from_iter(expected), "batch.size={batch_size}");
    }
}

#[tokio::test(start_paused = true)]
async fn batch_is_halved_if_the_broker_names_no_record() {
    testkit::simulate();
    let reject = BatchAction::Reject(ErrorCode::InvalidRecord);
    // The batches are abcd, ab, cd, c and d.
    let broker = ScriptedBroker::start(&[reject, BatchAction::Append, reject, reject]).await;
    let config = ProducerConfig::new(broker.address.as_str());
    let producer = Producer::isolating_invalid_records(config).expect("a valid configuration");

    let records = ["a", "b", "c", "d"].map(|value| ProducerRecord::to("t").value(value));
    assert_eq!(send(&producer, &records).await, [Ok(0), Ok(1), Err(Some(ErrorCode::InvalidRecord)), Ok(2)]);
    assert_eq!(broker.values(), ["a", "b", "d"]);
}

#[tokio::test(start_paused = true)]
async fn retry_of_a_written_batch_is_not_duplicated_by_a_later_rejection() {
    testkit::simulate();
    let reject = BatchAction::Reject(ErrorCode::InvalidRecord);
    let in_doubt = BatchAction::AppendAndFail(ErrorCode::RequestTimedOut);
    // The batches are a, b, c, and then b and c again.
    let broker = ScriptedBroker::start(&[BatchAction::Append, in_doubt, reject, BatchAction::Append, reject]).await;
    let config = ProducerConfig::new(broker.address.as_str()).batch_size(1_usize);
    let producer = Producer::isolating_invalid_records(config).expect("a valid configuration");

    let records = ["a", "b", "c"].map(|value| ProducerRecord::to("t").value(value));
    assert_eq!(send(&producer, &records).await, [Ok(0), Ok(1), Err(Some(ErrorCode::InvalidRecord))]);
    assert_eq!(broker.values(), ["a", "b"]);
}
