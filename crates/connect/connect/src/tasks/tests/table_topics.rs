//! The topics of a source that writes the changes of a table.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use testkit::eventually_eq;
use vltava_client::{
    Acl, AclOperation, AclPermission, AclResourceType, ConfigResource, Execution, Granted, NewTopic, PatternType,
};

use super::fixtures::{Rig, properties};
use crate::offsets::differences::Differences;
use crate::tasks::TaskState;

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

/// Runs a task that has a line to write until it fails, and returns its error.
async fn failure(rig: &Rig, table: &str) -> String {
    rig.world.append(&["unwritten"]);
    let task = rig.spawn(0, &properties(&[("connector.class", "source"), ("is.table", table)]));
    let error = rig.world.status(TaskState::Failed).await.trace.unwrap();
    task.stop().await;
    assert!(!rig.values("lines").await.contains(&"unwritten".to_owned()));
    error
}

async fn set_policy(rig: &Rig, policy: &str) {
    let change = (ConfigResource::topic("lines"), vec![vltava_client::ConfigChange::set("cleanup.policy", policy)]);
    assert!(rig.admin().alter_configs([change], Execution::Apply).await.values().all(Result::is_ok));
    eventually_eq("the broker has the policy", async || cleanup(rig).await[0].clone(), policy.to_owned()).await;
}

#[tokio::test(start_paused = true)]
async fn unsuitable_keys_are_not_compacted_and_stop_at_a_topic_that_the_worker_has_compacted() {
    testkit::simulate();
    let rig = Rig::with_broker(&[RETENTION], &[]).await;
    write(&rig, &["a"], &[("is.table", "shared")]).await;
    assert_eq!(cleanup(&rig).await[0], "delete");

    write(&rig, &["b"], &[("is.table", "true")]).await;
    let error = failure(&rig, "shared").await;
    assert!(error.contains("it is shared") && error.contains("--topic lines --set cleanup.policy=delete"), "{error}");
    set_policy(&rig, "delete").await;
    write(&rig, &[], &[("is.table", "shared")]).await;
}

#[tokio::test(start_paused = true)]
async fn topic_of_a_table_that_stays_without_a_key_gets_its_retention_back() {
    testkit::simulate();
    let rig = Rig::with_broker(&[RETENTION], &[("offset.flush.interval.ms", "1000")]).await;
    write(&rig, &["a"], &[("is.table", "true")]).await;

    let task = rig.spawn(0, &properties(&[("connector.class", "source"), ("is.table", "keyless")]));
    for (pause_s, total, policy) in [(0, 2, "compact"), (601, 3, "delete")] {
        tokio::time::sleep(Duration::from_secs(pause_s)).await;
        rig.world.append(&["b"]);
        eventually_eq("the offsets are stored", async || rig.world.stored.load(Ordering::SeqCst), total).await;
        assert_eq!(cleanup(&rig).await[0], policy);
    }
    task.stop().await;

    write(&rig, &["c"], &[("is.table", "true")]).await;
    assert_eq!(cleanup(&rig).await, COMPACTED);
    eventually_eq("the loss is stored", async || reports_lost_rows(&rig), true).await;
}

/// A broker on which the task has only these permissions on its topic.
async fn secured(operations: &[AclOperation]) -> Rig {
    let authorizer = ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer");
    let rig = Rig::with_broker(&[RETENTION, authorizer, ("allow.everyone.if.no.acl.found", "true")], &[]).await;
    allow(&rig, &[&[AclOperation::Create, AclOperation::Read, AclOperation::Write], operations].concat()).await;
    rig
}

async fn allow(rig: &Rig, operations: &[AclOperation]) {
    let acls = operations.iter().map(|operation| Acl {
        kind: AclResourceType::Topic,
        pattern: PatternType::Literal,
        name: "lines".into(),
        principal: "User:ANONYMOUS".into(),
        host: "*".into(),
        operation: Granted::One(*operation),
        permission: AclPermission::Allow,
    });
    assert!(rig.admin().create_acls(acls).await.values().all(Result::is_ok));
    tokio::time::sleep(Duration::from_secs(1)).await;
}

#[tokio::test(start_paused = true)]
async fn task_that_may_not_check_or_compact_its_topic_fails_until_the_grant() {
    testkit::simulate();
    for (exists, operations) in [(false, &[][..]), (true, &[][..]), (true, &[AclOperation::DescribeConfigs][..])] {
        let rig = secured(operations).await;
        if exists {
            rig.admin().create_topics([NewTopic::new("lines", 1, 1)], Execution::Apply).await;
        }
        let error = failure(&rig, "true").await;
        assert!(error.contains("vltava acls add") && error.contains("cleanup.policy"), "{error}");

        allow(&rig, &[AclOperation::AlterConfigs]).await;
        write(&rig, &[], &[("is.table", "true")]).await;
        assert_eq!(cleanup(&rig).await[0], "compact");
    }
}

#[tokio::test(start_paused = true)]
async fn chosen_policy_needs_only_describe_configs() {
    testkit::simulate();
    for (policy, table) in [("delete", "true"), ("compact", "true"), ("compact", "shared")] {
        let rig = secured(&[AclOperation::DescribeConfigs]).await;
        let topic = NewTopic::new("lines", 1, 1).config("cleanup.policy", policy);
        rig.admin().create_topics([topic], Execution::Apply).await;
        write(&rig, &["a"], &[("is.table", table)]).await;
        assert_eq!(cleanup(&rig).await[0], policy);
    }
}
