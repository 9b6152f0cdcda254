//! Connectors with `inexact.copy.handling.mode=fail`: differences stop them, and converters change no value.

use std::sync::atomic::Ordering;
use std::time::Duration;

use connect_api::{CommittedOffset, Config, Properties, TopicPartition};
use serde_json::json;
use testkit::{eventually, eventually_eq};
use tokio::time::sleep;

use super::fixtures::{Rig, properties};
use crate::offsets::differences::Differences;
use crate::offsets::losses::LossSignal;
use crate::tasks::TaskState;

const MINUTE: Duration = Duration::from_secs(60);

fn exact(class: &str, more: &[(&str, &str)]) -> Properties {
    properties(&[&[("connector.class", class), ("topics", "in"), (Config::INEXACT_MODE, "fail")], more].concat())
}

fn state(rig: &Rig) -> TaskState {
    rig.world.statuses.lock().last().unwrap().state
}

fn has_failed_condition(rig: &Rig) -> bool {
    rig.environment.conditions.list().conditions.iter().any(|active| active.name == "task-failed")
}

/// Checks that the task waits for this difference, and dismisses it.
async fn dismiss(rig: &Rig, key: &str) {
    assert!(state(rig) == TaskState::Failed && has_failed_condition(rig));
    let trace = rig.world.status(TaskState::Failed).await.trace.unwrap();
    assert!(trace.starts_with(key) && trace.contains("`vltava connect dismiss c`"), "{trace}");
    assert_eq!(Differences::of(&rig.environment.offsets, "c").dismiss(None).await.unwrap(), [key]);
}

/// A sink that has committed `offset`, and whose topic starts at offset 2.
async fn rig_with_gap(offset: i64) -> Rig {
    let rig = Rig::new(&[]).await;
    rig.produce(1, &["first", "expired", "kept"]).await;
    let partition = TopicPartition::new("in", 0);
    rig.admin().alter_group_offsets("connect-c", [(partition.clone(), CommittedOffset::new(offset))]).await.unwrap();
    rig.admin().delete_records([(partition, 2)]).await;
    rig
}

#[tokio::test(start_paused = true)]
async fn sink_writes_nothing_after_a_gap_until_one_dismissal_also_across_a_restart() {
    testkit::simulate();
    for (offset, restarts) in [(1, false), (1, true), (0, false)] {
        let (rig, config) = (rig_with_gap(offset).await, exact("sink", &[]));
        let mut task = rig.spawn(0, &config);
        sleep(MINUTE).await;
        if restarts {
            task.stop().await;
            task = rig.spawn(0, &config);
            sleep(MINUTE).await;
        }
        assert_eq!(rig.world.taken.load(Ordering::SeqCst), 0);

        dismiss(&rig, "in (gap)").await;
        assert_eq!(rig.world.has_output(1).await, ["kept"]);
        sleep(MINUTE).await;
        assert!(state(&rig) == TaskState::Running && !has_failed_condition(&rig));
        task.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn mode_warn_continues_a_sink_that_a_difference_has_stopped() {
    testkit::simulate();
    let rig = rig_with_gap(1).await;
    let task = rig.spawn(0, &exact("sink", &[]));
    rig.world.status(TaskState::Failed).await;
    task.stop().await;
    let _task = rig.spawn(0, &exact("sink", &[(Config::INEXACT_MODE, "warn")]));
    assert_eq!(rig.world.has_output(1).await, ["kept"]);
}

#[tokio::test(start_paused = true)]
async fn sink_writes_nothing_of_a_recreated_topic_until_a_dismissal() {
    testkit::simulate();
    let (rig, config) = (Rig::new(&[("consumer.metadata.max.age.ms", "100")]).await, exact("sink", &[]));
    rig.produce(1, &["a", "b"]).await;
    let _task = rig.spawn(0, &config);
    eventually_eq("both are committed", async || rig.offsets(&config).await, json!([{ "kafka_offset": 2 }])).await;
    rig.admin().delete_topics(["in"]).await;
    rig.produce(1, &["c"]).await;
    // The user is faster than the next comparison of the topics' ids.
    rig.world.status(TaskState::Failed).await;
    sleep(Duration::from_secs(5)).await;
    assert_eq!(*rig.world.output.lock(), ["a", "b"]);

    dismiss(&rig, "in (recreated)").await;
    assert_eq!(rig.world.has_output(3).await, ["a", "b", "c"]);
    sleep(2 * MINUTE).await;
    assert_eq!(state(&rig), TaskState::Running, "one event needs one dismissal");
}

#[tokio::test(start_paused = true)]
async fn source_waits_for_a_dismissal_after_a_loss() {
    testkit::simulate();
    let (rig, config) = (Rig::new(&[]).await, exact("source", &[]));
    let stored = || rig.world.stored.load(Ordering::SeqCst);
    rig.world.append(&["before"]);
    let task = rig.spawn(0, &config);
    eventually("the offset is stored", async || stored() == 1).await;
    task.stop().await;

    *rig.environment.loss_signal.lock() = LossSignal::LossId(Some("1".to_owned()));
    rig.world.append(&["after"]);
    let _task = rig.spawn(0, &config);
    sleep(MINUTE).await;
    assert_eq!(stored(), 1);
    dismiss(&rig, "cluster (loss)").await;
    eventually("the source continues", async || stored() == 2).await;
}

#[tokio::test(start_paused = true)]
async fn converter_and_transform_keep_a_null_and_a_dropped_field_is_a_bad_record() {
    testkit::simulate();
    let schema =
        json!({"type": "struct", "fields": [{"field": "v", "type": "string", "optional": true, "default": "d"}]});
    let values = [json!({"v": null}), json!({"v": "x", "other": 1})];
    let values = values.map(|payload| json!({"schema": schema, "payload": payload}).to_string());
    let json = [
        ("value.converter", "JsonConverter"),
        ("transforms", "v"),
        ("transforms.v.type", "ExtractField$Value"),
        ("transforms.v.field", "v"),
    ];
    for (more, expected) in [(None, "null"), (Some(("value.converter.replace.null.with.default", "true")), "d")] {
        let rig = Rig::new(&[]).await;
        rig.produce(1, &[&values[0], &values[1]]).await;
        let task = rig.spawn(0, &exact("sink", &[&json[..], more.as_slice()].concat()));
        let trace = rig.world.status(TaskState::Failed).await.trace.unwrap();
        assert!(trace.contains("a field was dropped") && trace.contains(Config::INEXACT_MODE), "{trace}");
        assert_eq!(rig.world.has_output(1).await, [expected]);
        task.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn second_sink_with_the_same_name_is_a_difference_but_a_second_task_is_not() {
    testkit::simulate();
    let (rig, config) = (Rig::new(&[("consumer.heartbeat.interval.ms", "2000")]).await, exact("sink", &[]));
    let differences = || Vec::from_iter(Differences::of(&rig.environment.offsets, "c").all().into_keys());
    rig.produce(2, &["a", "b"]).await;
    let _tasks = [rig.spawn(0, &config), rig.spawn(1, &config)];
    sleep(3 * MINUTE).await;
    assert!(differences().is_empty());
    let _of_another_cluster = rig.spawn(0, &config);
    sleep(3 * MINUTE).await;
    assert_eq!(differences(), ["connect-c (shared)"]);
    assert_eq!(state(&rig), TaskState::Failed);
}
