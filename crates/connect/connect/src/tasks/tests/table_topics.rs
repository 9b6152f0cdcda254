//! The topics of a source that writes the changes of a table.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use testkit::eventually_eq;
use vltava_client::{ConfigResource, Execution, NewTopic};

use super::fixtures::{Rig, properties};
use crate::offsets::differences::Differences;

const RETENTION: (&str, &str) = ("log.retention.ms", "3600000");
const COMPACTED: [&str; 3] = ["compact", "3600000", "7200000"];

/// Runs a task until it has written these lines, which have no keys.
async fn write(rig: &Rig, lines: &[&str], keys: &[(&str, &str)]) {
    rig.world.append(lines);
    let total = rig.world.input.borrow().len() as u32;
    let task = rig.spawn(0, &properties(&[&[("connector.class", "source")], keys].concat()));
    eventually_eq("the offsets are stored", async || rig.world.stored.load(Ordering::SeqCst), total).await;
    task.stop().await;
}

/// The policy of the source's topic, and its two compaction lags.
async fn cleanup(rig: &Rig) -> [String; 3] {
    let described = rig.admin().describe_configs([ConfigResource::topic("lines")], Default::default()).await;
    let entries = described.into_values().next().unwrap().unwrap();
    let value = |key| entries.iter().find(|entry| entry.name == key).unwrap().value.clone().unwrap();
    ["cleanup.policy", "min.compaction.lag.ms", "max.compaction.lag.ms"].map(value)
}

fn reports_lost_rows(rig: &Rig) -> bool {
    Differences::of(&rig.environment.offsets, "c").all().contains_key("lines (recreated)")
}

#[tokio::test(start_paused = true)]
async fn new_topic_is_compacted_behind_its_retention_and_keeps_records_without_keys() {
    testkit::simulate();
    let own = [("topic.creation.default.partitions", "1"), ("topic.creation.default.replication.factor", "1")];
    for (may_create, keys) in [("true", &[][..]), ("true", &own[..]), ("false", &[][..])] {
        let rig = Rig::with_broker(&[RETENTION], &[("topic.creation.enable", may_create)]).await;
        write(&rig, &["a", "b", "c"], &[&[("is.table", "true")], keys].concat()).await;

        assert_eq!(cleanup(&rig).await, COMPACTED);
        let keys = BTreeSet::from_iter(rig.records("lines").await.into_iter().filter_map(|record| record.key));
        assert_eq!(keys.len(), 3);
        assert!(!reports_lost_rows(&rig));
    }
}

#[tokio::test(start_paused = true)]
async fn topic_of_an_earlier_release_is_compacted_and_reported() {
    testkit::simulate();
    let rig = Rig::with_broker(&[RETENTION], &[]).await;
    write(&rig, &["a"], &[]).await;
    assert_eq!(cleanup(&rig).await[0], "delete");

    write(&rig, &["b"], &[("is.table", "true")]).await;
    assert_eq!(cleanup(&rig).await, COMPACTED);
    eventually_eq("the loss is stored", async || reports_lost_rows(&rig), true).await;
}

#[tokio::test(start_paused = true)]
async fn chosen_policy_and_unlimited_retention_stay() {
    testkit::simulate();
    for (key, value) in [("cleanup.policy", "delete"), ("retention.ms", "-1")] {
        let rig = Rig::with_broker(&[RETENTION], &[]).await;
        rig.admin().create_topics([NewTopic::new("lines", 1, 1).config(key, value)], Execution::Apply).await;
        write(&rig, &["a"], &[("is.table", "true")]).await;

        assert_eq!(cleanup(&rig).await[0], "delete");
        assert_eq!(rig.records("lines").await[0].key, None);
    }
}
