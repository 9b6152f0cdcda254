//! Log truncation: a new leader lacks records that the consumer has already read (KIP-320).

use std::time::Duration;

use vltava_client::{Consumer, ConsumerConfig, ConsumerError, OffsetReset, TopicPartition};

use crate::consumer::{poll_records, value};
use crate::scripted::ScriptedBroker;
use crate::scripted_log::Log;

/// How long a test waits for the consumer to detect the truncation.
const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

fn partition() -> TopicPartition {
    TopicPartition::new("t", 0)
}

/// A broker with three records of epoch 3, and a consumer that has read them.
async fn broker_and_consumer(reset: OffsetReset) -> (ScriptedBroker, Consumer) {
    let broker = ScriptedBroker::start(&[]).await;
    broker.with_log(|log| *log = Log::new(3, &["a", "b", "c"]));
    let config = ConsumerConfig::new(broker.address.as_str()).offset_reset(reset);
    let mut consumer = Consumer::new(config).expect("a valid configuration");
    consumer.assign([partition()]).expect("no subscription");
    consumer.seek(&partition(), 0).expect("the partition is assigned");
    assert_eq!(read(&mut consumer, 3).await, ["0 a", "1 b", "2 c"]);
    (broker, consumer)
}

/// Polls the next records, and formats each as its offset and value.
async fn read(consumer: &mut Consumer, count: usize) -> Vec<String> {
    poll_records(consumer, count).await.iter().map(|record| format!("{} {}", record.offset, value(record))).collect()
}

#[tokio::test(start_paused = true)]
async fn consumer_resumes_where_the_logs_diverge() {
    testkit::simulate();
    let (broker, mut consumer) = broker_and_consumer(OffsetReset::Latest).await;
    broker.with_log(|log| log.change_leader(3, &["d"]));
    assert_eq!(read(&mut consumer, 1).await, ["3 d"], "a leader change without truncation keeps the position");
    broker.with_log(|log| log.change_leader(2, &["C", "D", "E"]));
    assert_eq!(read(&mut consumer, 3).await, ["2 C", "3 D", "4 E"]);
}

#[tokio::test(start_paused = true)]
async fn truncation_is_reported_without_a_reset_policy() {
    testkit::simulate();
    let (broker, mut consumer) = broker_and_consumer(OffsetReset::None).await;
    broker.with_log(|log| log.change_leader(1, &["B", "C", "D"]));
    let failure = tokio::time::timeout(WAIT_TIMEOUT, async {
        loop {
            if let Err(error) = consumer.poll(WAIT_TIMEOUT).await {
                return error;
            }
        }
    });
    let truncated = ConsumerError::Truncated { partition: partition(), position: 3, end: Some(1) };
    assert_eq!(failure.await.expect("the truncation is detected"), truncated);
    consumer.seek(&partition(), 1).expect("the partition is assigned");
    assert_eq!(read(&mut consumer, 3).await, ["1 B", "2 C", "3 D"]);
}

#[tokio::test(start_paused = true)]
async fn list_offsets_carries_the_leader_epoch() {
    testkit::simulate();
    let (broker, consumer) = broker_and_consumer(OffsetReset::Latest).await;
    assert_eq!(consumer.end_offsets([partition()]).await.expect("listed")[&partition()], 3);
    assert_eq!(broker.with_log(|log| log.list_offsets_epoch), Some(3));
}
