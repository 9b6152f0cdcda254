//! Source tasks.

use std::sync::atomic::Ordering;

use connect_api::Properties;
use serde_json::json;
use testkit::{eventually, eventually_eq, wait_until};
use vltava_client::{Execution, NewTopic};

use super::fixtures::{Rig, context, properties, text};
use crate::offset_admin;
use crate::offsets::OffsetStore;
use crate::tasks::{TaskState, TaskStatus};

const EXACTLY_ONCE: (&str, &str) = ("exactly.once.source.support", "enabled");

fn source(more: &[(&str, &str)]) -> Properties {
    properties(&[&[("connector.class", "source")], more].concat())
}

async fn stored(rig: &Rig, position: u32) {
    eventually_eq("the offsets are stored", async || rig.world.stored.load(Ordering::SeqCst), position).await;
}

async fn produced(rig: &Rig, count: u32) {
    let line = format!("source_record_active_count{{connector=\"c\",task=\"0\"}} {count}\n");
    wait_until("the records are in flight", async || rig.registry.print(), |it| it.contains(&line)).await;
}

#[tokio::test(start_paused = true)]
async fn a_source_resumes_at_its_stored_offsets_and_rest_changes_them() {
    testkit::simulate();
    let (rig, config) = (Rig::new(&[]).await, source(&[("offsets.storage.topic", "own")]));
    rig.world.append(&["a", "b", "c"]);
    let task = rig.spawn(0, &config);
    stored(&rig, 3).await;
    task.pause();
    rig.world.status(TaskState::Paused).await;
    rig.world.append(&["d"]);
    task.stop().await;
    assert_eq!(rig.offsets(&config).await, json!([{ "position": 3 }]));
    assert_eq!(rig.offsets(&source(&[])).await, json!([{ "position": 3 }]), "the worker's store has a copy");

    let task = rig.spawn(0, &config);
    stored(&rig, 4).await;
    task.stop().await;
    assert_eq!(rig.values("lines").await, ["a", "b", "c", "d"]);
    let offsets: Vec<i64> = rig.world.delivered.lock().iter().map(|it| it.unwrap().offset).collect();
    assert_eq!(offsets, [0, 1, 2, 3]);
    assert!(rig.world.topics.lock().contains("lines"));

    let body = json!({ "offsets": [{ "partition": {}, "offset": { "position": 1 } }] });
    offset_admin::alter(&rig.environment, "c", &config, &body).await.unwrap();
    assert_eq!(rig.offsets(&config).await, json!([{ "position": 1 }]));
    offset_admin::reset(&rig.environment, "c", &config).await.unwrap();
    assert_eq!(rig.offsets(&config).await, json!([]));
}

#[tokio::test(start_paused = true)]
async fn offsets_are_not_stored_before_the_records_are_acknowledged() {
    testkit::simulate();
    let rig = Rig::new(&[]).await;
    let config = source(&[("producer.override.linger.ms", "600000")]);
    rig.world.append(&["a", "b", "c"]);
    let task = rig.spawn(0, &config);
    produced(&rig, 3).await;
    tokio::time::sleep(std::time::Duration::from_secs(5)).await;
    drop(task);
    assert_eq!(rig.offsets(&config).await, json!([]));
}

#[tokio::test(start_paused = true)]
async fn a_source_fails_if_its_offsets_cannot_be_stored_at_a_pause() {
    testkit::simulate();
    let rig = Rig::new(&[("offset.flush.interval.ms", "600000")]).await;
    let own = NewTopic::new("own", 1, 1).config("cleanup.policy", "compact").config("max.message.bytes", "1");
    rig.admin().create_topics([own], Execution::Apply).await;
    rig.world.append(&["a"]);
    let task = rig.spawn(0, &source(&[("offsets.storage.topic", "own")]));
    eventually("the record is delivered", async || !rig.world.delivered.lock().is_empty()).await;
    task.pause();
    rig.world.status(TaskState::Failed).await;
}

#[tokio::test(start_paused = true)]
async fn a_source_survives_a_restart_of_the_broker() {
    testkit::simulate();
    let mut rig = Rig::new(&[]).await;
    rig.world.append(&["a"]);
    let task = rig.spawn(0, &source(&[]));
    stored(&rig, 1).await;
    rig.broker = rig.broker.restart().await;
    rig.world.append(&["b"]);
    rig.proxy.pass_to(rig.broker.address());
    stored(&rig, 2).await;
    task.stop().await;
    assert_eq!(rig.offsets(&source(&[])).await, json!([{ "position": 2 }]));
    assert_eq!(rig.values("lines").await, ["a", "b"]);
}

#[tokio::test(start_paused = true)]
async fn bad_records_of_a_source_go_to_the_dead_letter_queue() {
    testkit::simulate();
    let rig = Rig::new(&[]).await;
    let config = source(&[
        ("errors.tolerance", "all"),
        ("errors.deadletterqueue.topic.name", "dead"),
        ("errors.deadletterqueue.context.headers.enable", "true"),
        ("topic.creation.groups", "small"),
        ("topic.creation.default.partitions", "5"),
        ("topic.creation.default.replication.factor", "1"),
        ("topic.creation.small.include", "li.*"),
        ("topic.creation.small.partitions", "1"),
        ("topic.creation.small.max.message.bytes", "1000"),
    ]);
    let (rejected_by_broker, rejected_by_client) = ("x".repeat(2000), "y".repeat(2 << 20));
    rig.world.append(&["a", &rejected_by_broker, &rejected_by_client, "b"]);
    let _task = rig.spawn(0, &config);
    stored(&rig, 4).await;
    assert_eq!(rig.values("lines").await, ["a", "b"]);
    let dead = rig.records("dead").await;
    let mut values: Vec<String> = dead.iter().map(|record| text(&record.value)).collect();
    values.sort();
    assert_eq!(values, ["null", &rejected_by_broker]);
    assert!(dead.iter().all(|record| context(record, "stage") == "KAFKA_PRODUCE"));
    assert!(rig.registry.print().contains("total_records_skipped{connector=\"c\",task=\"0\"} 2\n"));
}

#[tokio::test(start_paused = true)]
async fn a_bad_record_within_a_batch_fails_the_source_without_repeating_the_batch() {
    testkit::simulate();
    let rig = Rig::new(&[]).await;
    let config = source(&[("value.converter", "IntegerConverter")]);
    rig.world.append(&["int", "int", "int", "text"]);
    let _task = rig.spawn(0, &config);
    let status = rig.world.status(TaskState::Failed).await;
    assert!(status.trace.unwrap().contains("value.converter failed"));
    assert_eq!(status.next_restart_ms, None);
    assert_eq!(rig.world.stored.load(Ordering::SeqCst), 2, "the task learns what was stored before it failed");
    assert_eq!(rig.offsets(&config).await, json!([{ "position": 2 }]));
}

async fn waits_for_a_user_after_one_repeat(rig: &Rig) {
    let is_final = |status: &TaskStatus| status.state == TaskState::Failed && status.next_restart_ms.is_none();
    eventually("the task stays failed", async || rig.world.statuses.lock().last().is_some_and(is_final)).await;
    assert_eq!(rig.values("lines").await, ["a", "a"]);
}

#[tokio::test(start_paused = true)]
async fn a_lasting_send_error_repeats_the_earlier_records_only_once() {
    testkit::simulate();
    let rig = Rig::new(&[]).await;
    rig.world.append(&["a", "far"]);
    let _task = rig.spawn(0, &source(&[("producer.override.max.block.ms", "300")]));
    waits_for_a_user_after_one_repeat(&rig).await;
}

#[tokio::test(start_paused = true)]
async fn a_dead_letter_queue_that_rejects_writes_repeats_records_only_once() {
    testkit::simulate();
    let rig = Rig::new(&[]).await;
    rig.admin().create_topics([NewTopic::new("dead", 1, 1).config("max.message.bytes", "1")], Execution::Apply).await;
    rig.world.append(&["a", &"x".repeat(1 << 20)]);
    let _task = rig.spawn(0, &source(&[("errors.tolerance", "all"), ("errors.deadletterqueue.topic.name", "dead")]));
    waits_for_a_user_after_one_repeat(&rig).await;
}

#[tokio::test(start_paused = true)]
async fn an_exactly_once_source_that_is_killed_in_a_transaction_writes_nothing_twice() {
    testkit::simulate();
    let (rig, config) = (Rig::new(&[EXACTLY_ONCE]).await, source(&[("transaction.boundary", "connector")]));
    rig.world.append(&["a", "end", "b", "c"]);
    let task = rig.spawn(0, &config);
    stored(&rig, 2).await;
    produced(&rig, 2).await;
    let reached_log = async || {
        let latest = [(connect_api::TopicPartition::new("lines", 0), vltava_client::OffsetSpec::Latest)];
        let ends = rig.admin().list_offsets(latest, vltava_client::IsolationLevel::ReadUncommitted).await;
        ends.into_values().flatten().any(|end| end.offset == Some(5))
    };
    eventually("the open transaction has reached the log", reached_log).await;
    drop(task);

    rig.world.append(&["end"]);
    let task = rig.spawn(0, &config);
    stored(&rig, 5).await;
    task.stop().await;
    assert_eq!(rig.values("lines").await, ["a", "end", "b", "c", "end"]);
    assert_eq!(rig.offsets(&config).await, json!([{ "position": 5 }]));
}

#[tokio::test(start_paused = true)]
async fn poll_and_interval_boundaries_commit_while_the_source_is_idle() {
    testkit::simulate();
    let rig = Rig::new(&[EXACTLY_ONCE]).await;
    for (position, boundary) in [(1, "poll"), (2, "interval")] {
        rig.world.append(&[boundary]);
        let task = rig.spawn(0, &source(&[("transaction.boundary", boundary)]));
        stored(&rig, position).await;
        task.stop().await;
    }
    assert_eq!(rig.values("lines").await, ["poll", "interval"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_offsets_file_keeps_offsets_across_a_restart() {
    let (mut rig, directory) = (Rig::new(&[]).await, tempfile::tempdir().unwrap());
    let (partition, offset) =
        (json!({ "f": "x" }).as_object().cloned().unwrap(), json!({ "n": 1 }).as_object().cloned());
    for expected in [None, offset.clone()] {
        let store = OffsetStore::in_file(directory.path().join("new/offsets")).await.unwrap();
        std::sync::Arc::get_mut(&mut rig.environment).unwrap().offsets = store;
        let offsets = rig.environment.open_offsets("c", &source(&[])).await.unwrap();
        assert_eq!(offsets.get(&partition).unwrap(), expected);
        offsets.write(&[(partition.clone(), offset.clone())]).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn invalid_topics_and_timestamps_follow_the_error_tolerance() {
    testkit::simulate();
    let rig = Rig::new(&[]).await;
    let config = source(&[
        ("errors.tolerance", "all"),
        ("errors.deadletterqueue.topic.name", "dead"),
        ("topic.creation.default.partitions", "1"),
        ("topic.creation.default.replication.factor", "1"),
    ]);
    let _task = rig.spawn(0, &config);
    for (position, line) in (1..).zip(["future", "a"]) {
        rig.world.append(&[line]);
        stored(&rig, position).await;
    }
    assert_eq!(rig.values("lines").await, ["a"]);
    rig.world.append(&["lost"]);
    let failed = rig.world.status(TaskState::Failed).await;
    assert!(failed.trace.unwrap().contains("RegexRouter"), "an invalid topic is about the target");
    assert_eq!(rig.values("dead").await, ["future"]);
    assert_eq!(*rig.world.topics.lock(), ["lines".to_owned()].into());
}

#[tokio::test(start_paused = true)]
async fn valid_records_in_the_batch_of_a_tolerated_one_are_written() {
    testkit::simulate();
    let rig = Rig::new(&[]).await;
    let config = source(&[
        ("errors.tolerance", "all"),
        ("errors.deadletterqueue.topic.name", "dead"),
        ("topic.creation.default.partitions", "1"),
        ("topic.creation.default.replication.factor", "1"),
    ]);
    rig.world.append(&["a", "future", "future", "b", "c"]);
    let _task = rig.spawn(0, &config);
    stored(&rig, 5).await;
    assert_eq!(rig.values("lines").await, ["a", "b", "c"]);
    assert_eq!(rig.values("dead").await, ["future", "future"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn secrets_are_masked_in_nested_details() {
    let rig = Rig::new(&[]).await;
    let _task = rig.spawn(0, &source(&[]));
    assert_eq!(rig.world.status(TaskState::Running).await.details["logins"], json!([{ "password": "***" }]));
}

#[tokio::test(start_paused = true)]
async fn topic_for_records_without_keys_is_created_without_compaction() {
    testkit::simulate();
    let rig = Rig::new(&[]).await;
    let config = source(&[
        ("topic.creation.default.partitions", "1"),
        ("topic.creation.default.replication.factor", "1"),
        ("topic.creation.default.cleanup.policy", "compact"),
    ]);
    rig.world.append(&["a"]);
    let _task = rig.spawn(0, &config);
    stored(&rig, 1).await;
    assert_eq!(Vec::from_iter(rig.records("lines").await.iter().map(|record| record.key.is_none())), [true]);
}
