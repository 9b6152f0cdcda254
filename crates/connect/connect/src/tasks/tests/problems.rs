//! Problems of sources that no single operation shows: a loss of the cluster's records, and a task that never works.

use std::sync::atomic::Ordering;
use std::time::Duration;

use runtime::Random;
use testkit::eventually_eq;
use tokio::time::sleep;

use super::fixtures::{Rig, properties};
use crate::offsets::differences::Differences;
use crate::offsets::losses::LossSignal;
use crate::tasks::TaskState;

fn has_condition(rig: &Rig, name: &str) -> bool {
    rig.environment.conditions.list().conditions.iter().any(|active| active.name == name)
}

#[tokio::test(start_paused = true)]
async fn source_that_alternates_between_a_stall_and_a_failure_has_one_lasting_condition() {
    testkit::simulate();
    let rig = Rig::new(&[("vltava.task.restart.backoff.ms", "1000")]).await;
    rig.world.append(&["far"]);
    let config = properties(&[("connector.class", "source"), ("producer.override.max.block.ms", "30000")]);
    let _task = rig.spawn(0, &config);
    sleep(Duration::from_secs(40)).await;

    let trace = rig.world.status(TaskState::Failed).await.trace.unwrap();
    assert!(!trace.contains("source offsets"), "no record is the cause: {trace}");
    for second in 0..100 {
        assert!(has_condition(&rig, "task-failed"), "after {second} s");
        sleep(Duration::from_secs(1)).await;
    }

    // The cause ends, and the source has nothing to copy.
    rig.world.input.send_replace(Vec::new());
    sleep(Duration::from_secs(90)).await;
    assert!(!has_condition(&rig, "task-failed") && !has_condition(&rig, "task-stalled"));
}

/// The rule: a start reports a loss exactly if the source has offsets and has not run since that loss.
#[tokio::test(start_paused = true)]
async fn each_loss_is_reported_once_to_a_source_that_is_older() {
    testkit::simulate();
    for (seed, has_config_topic) in [(1, true), (2, false)] {
        let random = Random::seeded(seed);
        let rig = Rig::new(&[]).await;
        let differences = Differences::of(&rig.environment.offsets, "c");
        // With a config topic, the source is created in a cluster that has been restored before.
        let mut losses = u64::from(has_config_topic);
        for run in 1..=8 {
            let is_lost = matches!(run, 2 | 4 | 5) || (run > 5 && random.next_u64().is_multiple_of(2));
            losses += u64::from(is_lost);
            *rig.environment.loss_signal.lock() = match has_config_topic {
                true => LossSignal::LossId(Some(losses.to_string())),
                // Two clusters take over from each other.
                false => LossSignal::ClusterId((losses % 2).to_string()),
            };

            rig.world.append(&["line"]);
            let task = rig.spawn(0, &properties(&[("connector.class", "source")]));
            eventually_eq("the offsets are stored", async || rig.world.stored.load(Ordering::SeqCst), run).await;
            task.stop().await;
            let expected: &[&str] = if is_lost { &["cluster (loss)"] } else { &[] };
            assert_eq!(differences.dismiss(None).await.unwrap(), expected, "seed {seed}, run {run}");
        }
    }
}
