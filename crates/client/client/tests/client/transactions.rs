//! Transactions: atomicity, fencing, and transactional offset commits. The broker must support transactions.

use std::time::Duration;

use vltava_client::{
    CommittedOffset, Consumer, ConsumerConfig, ConsumerGroupMetadata, ErrorCode, IsolationLevel, OffsetSpec, Producer,
    ProducerConfig, ProducerRecord, SendError, TopicPartition, TransactionError,
};

use crate::fixture::{Fixture, eventually, eventually_eq, unique};
use crate::reading::read;

fn producer(fixture: &Fixture, id: &str) -> Producer {
    let config = ProducerConfig::new(fixture.servers.as_str()).transactional_id(id.to_owned());
    Producer::new(config.max_block(Duration::from_secs(20))).expect("a valid configuration")
}

/// Returns the last stable offset of partition 0.
async fn last_stable_offset(fixture: &Fixture, topic: &str) -> i64 {
    let partition = TopicPartition::new(topic, 0);
    let requested = [(partition.clone(), OffsetSpec::Latest)];
    let listed = fixture.admin().list_offsets(requested, IsolationLevel::ReadCommitted).await;
    listed[&partition].as_ref().expect("listed").offset.expect("the partition has an end offset")
}

#[tokio::test(start_paused = true)]
async fn transaction_becomes_visible_atomically_at_commit() {
    let fixture = Fixture::start().await;
    if !fixture.has_transactions().await {
        return;
    }
    let topic = fixture.topic(2).await;
    let producer = producer(&fixture, &unique("id"));
    assert!(matches!(producer.begin_transaction(), Err(TransactionError::WrongState { .. })));
    producer.init_transactions().await.expect("the transactional id is unused");
    let outside = producer.send(ProducerRecord::to(&topic).value("x")).await;
    assert!(matches!(outside, Err(SendError::Transaction(TransactionError::WrongState { .. }))));
    for round in 0..3 {
        producer.begin_transaction().expect("ready");
        for partition in 0..2 {
            let record = ProducerRecord::to(&topic).partition(partition).value("x");
            let delivery = producer.send(record).await.expect("accepted");
            // Each earlier transaction has written one record and one marker.
            assert_eq!(delivery.await.expect("written").offset, Some(2 * round));
        }
        assert_eq!(last_stable_offset(&fixture, &topic).await, 2 * round);
        producer.commit_transaction().await.expect("committed");
        eventually_eq(
            "the last stable offset advances",
            async || last_stable_offset(&fixture, &topic).await,
            2 * round + 2,
        )
        .await;
    }
    producer.begin_transaction().expect("ready");
    producer.commit_transaction().await.expect("an empty transaction commits");
}

#[tokio::test(start_paused = true)]
async fn transaction_commits_after_an_aborted_one() {
    let fixture = Fixture::start().await;
    if !fixture.has_transactions().await {
        return;
    }
    let topic = fixture.topic(1).await;
    let producer = producer(&fixture, &unique("id"));
    producer.init_transactions().await.expect("the transactional id is unused");
    for _ in 0..3 {
        producer.begin_transaction().expect("ready");
        let sent = producer.send(ProducerRecord::to(&topic).value("no")).await.expect("accepted");
        sent.await.expect("written");
        let waiting = producer.send(ProducerRecord::to(&topic).value("not sent")).await.expect("accepted");
        producer.abort_transaction().await.expect("aborted");
        // The record may or may not have been sent before the abort. If it was not, it fails.
        if let Err(error) = waiting.await {
            assert_eq!(error, SendError::Aborted);
        }
        producer.begin_transaction().expect("ready");
        let sent = producer.send(ProducerRecord::to(&topic).value("yes")).await.expect("accepted");
        producer.commit_transaction().await.expect("committed");
        sent.await.expect("written");
    }
    // Apache Kafka responds to EndTxn before it has written the markers.
    eventually("all committed records are readable", async || {
        let records = read(&fixture.servers, &topic, 0, 1).await;
        records.iter().filter(|record| record.value.as_deref() == Some(b"yes")).count() == 3
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn new_producer_fences_the_old_one_with_the_same_transactional_id() {
    let fixture = Fixture::start().await;
    if !fixture.has_transactions().await {
        return;
    }
    let topic = fixture.topic(1).await;
    let id = unique("id");
    let old = producer(&fixture, &id);
    old.init_transactions().await.expect("the transactional id is unused");
    old.begin_transaction().expect("ready");
    old.send(ProducerRecord::to(&topic).value("old")).await.expect("accepted").await.expect("written");
    let new = producer(&fixture, &id);
    new.init_transactions().await.expect("the new producer fences the old one");
    let rejection = old.commit_transaction().await.expect_err("fenced");
    assert_eq!(rejection.code(), Some(ErrorCode::ProducerFenced), "{rejection}");
    assert!(old.send(ProducerRecord::to(&topic).value("old")).await.is_err());
    assert!(old.abort_transaction().await.is_err());
    new.begin_transaction().expect("ready");
    let sent = new.send(ProducerRecord::to(&topic).value("new")).await.expect("accepted");
    new.commit_transaction().await.expect("committed");
    sent.await.expect("written");
}

#[tokio::test(start_paused = true)]
async fn offsets_are_committed_with_the_transaction_or_not_at_all() {
    let fixture = Fixture::start().await;
    if !fixture.has_transactions().await {
        return;
    }
    let topic = fixture.topic(1).await;
    let group = unique("group");
    let producer = producer(&fixture, &unique("id"));
    producer.init_transactions().await.expect("the transactional id is unused");
    let partition = TopicPartition::new(topic.as_str(), 0);
    let admin = fixture.admin();
    let committed = async || {
        let listed = admin.list_group_offsets(&group, Some(std::slice::from_ref(&partition))).await;
        listed.expect("listed")[&partition].clone().expect("no error").map(|it| it.offset)
    };
    let send = async |offset| {
        producer.begin_transaction().expect("ready");
        let offsets = [(partition.clone(), CommittedOffset::new(offset))];
        let group = ConsumerGroupMetadata::new(&group);
        producer.send_offsets_to_transaction(offsets, &group).await.expect("accepted");
    };
    send(5).await;
    producer.abort_transaction().await.expect("aborted");
    send(7).await;
    producer.commit_transaction().await.expect("committed");
    eventually_eq("the committed offset is visible", async || committed().await, Some(7)).await;
    send(9).await;
    producer.abort_transaction().await.expect("aborted");
    assert_eq!(committed().await, Some(7));
}

#[tokio::test(start_paused = true)]
async fn stream_continues_after_a_response_with_only_a_marker() {
    let fixture = Fixture::start().await;
    let topic = fixture.topic(1).await;
    let producer = producer(&fixture, &unique("id"));
    producer.init_transactions().await.expect("the transactional id is unused");
    for _ in 0..3 {
        producer.begin_transaction().expect("ready");
        drop(producer.send(ProducerRecord::to(&topic).value("x")).await.expect("accepted"));
        producer.commit_transaction().await.expect("committed");
    }
    let batch_by_batch = [("max.partition.fetch.bytes", "1"), ("auto.offset.reset", "earliest")];
    let pairs = batch_by_batch.into_iter().chain([("bootstrap.servers", fixture.servers.as_str())]);
    let (config, _) = ConsumerConfig::from_properties(pairs).expect("known keys");
    let mut consumer = Consumer::new(config).expect("a valid configuration");
    consumer.assign([TopicPartition::new(topic.as_str(), 0)]).expect("no group");
    // The reader has its own task, so that the timers of `eventually` do not wake it.
    let reader = tokio::spawn(async move {
        let mut stream = consumer.stream();
        for offset in [0, 2, 4] {
            assert_eq!(stream.next().await.expect("a record").offset, offset);
        }
    });
    eventually("all three records are read", async || reader.is_finished()).await;
    reader.await.expect("the records are in order");
}

#[tokio::test(start_paused = true)]
async fn commit_is_rejected_after_a_cancelled_abort_call() {
    let fixture = Fixture::start().await;
    let topic = fixture.topic(1).await;
    let producer = producer(&fixture, &unique("id"));
    producer.init_transactions().await.expect("the transactional id is unused");
    producer.begin_transaction().expect("ready");
    producer.send(ProducerRecord::to(&topic).value("half")).await.expect("accepted").await.expect("written");
    tokio::select! {
        biased;
        _ = producer.abort_transaction() => return,
        () = std::future::ready(()) => {}
    }
    assert!(matches!(producer.commit_transaction().await, Err(TransactionError::WrongState { .. })));
    producer.abort_transaction().await.expect("aborted");
}

#[tokio::test(start_paused = true)]
async fn abort_fails_a_record_that_the_sender_has_not_processed() {
    let fixture = Fixture::start().await;
    let topic = fixture.topic(1).await;
    let producer = producer(&fixture, &unique("id"));
    producer.init_transactions().await.expect("the transactional id is unused");
    producer.begin_transaction().expect("ready");
    // This task runs on the sender's thread, so the sender cannot run between the send and the abort.
    let aborted = tokio::spawn(async move {
        let waiting = producer.send(ProducerRecord::to(&topic).value("no")).await.expect("accepted");
        producer.abort_transaction().await.expect("aborted");
        waiting.await
    });
    let outcome =
        tokio::time::timeout(Duration::from_secs(20), aborted).await.expect("the abort does not wait for the record");
    assert_eq!(outcome.expect("no panic"), Err(SendError::Aborted));
}

#[tokio::test(start_paused = true)]
async fn batch_that_cannot_be_encoded_prevents_the_commit() {
    let fixture = Fixture::start().await;
    if !fixture.has_transactions().await {
        return;
    }
    let topic = fixture.topic(1).await;
    let largest = i32::MAX as usize;
    let config = ProducerConfig::new(fixture.servers.as_str()).transactional_id(unique("id"));
    let producer = Producer::new(config.max_request_size(largest).buffer_memory(largest)).expect("valid");
    producer.init_transactions().await.expect("the transactional id is unused");
    producer.begin_transaction().expect("ready");
    producer.send(ProducerRecord::to(&topic).value("x")).await.expect("accepted").await.expect("written");

    // This record is within the producer's limits, and too large for a batch. Its pages are never touched.
    let value = vec![0u8; largest - 85];
    let record = ProducerRecord::to(&topic).value(&value);
    let delivery = producer.send(record).await.expect("accepted");
    assert!(matches!(delivery.await, Err(SendError::Batch { .. })));

    assert!(producer.commit_transaction().await.is_err(), "the transaction lacks a record");
    producer.abort_transaction().await.expect("aborted");
}
