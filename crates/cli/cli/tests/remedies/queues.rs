//! The conditions of share groups and coordinators, and a redrive that meets records which its topic rejects.

use serde_json::Value;
use testkit::{BrokerProcess, TestCluster, eventually_eq, wait_until};

use super::{LOOK_INTERVAL, Operator, start_node};

const CREATE_DLQ: &str = "vltava topics create dlq.jobs --config errors.deadletterqueue.group.enable=true";
const WORK: &str = "vltava consume jobs --share --group workers --follow";

/// A node with the topic `jobs`, and the group `workers` whose dead letter topic does not exist yet.
async fn queue() -> (BrokerProcess, Operator) {
    let node = start_node(&[
        ("offsets.topic.num.partitions", "1"),
        ("share.coordinator.state.topic.num.partitions", "1"),
        ("group.share.min.record.lock.duration.ms", "1000"),
    ])
    .await;
    let operator = create_queue(&node);
    (node, operator)
}

fn create_queue(node: &BrokerProcess) -> Operator {
    let operator = Operator::of(node.address());
    operator.run("vltava topics create jobs");
    operator.configure("share.auto.offset.reset=earliest --set errors.deadletterqueue.topic.name=dlq.jobs");
    operator
}

impl Operator {
    fn configure(&self, settings: &str) {
        self.run(&format!("vltava configs alter --group workers --set {settings}"));
    }

    fn reject_a_job(&self) {
        self.run(&format!("echo job | vltava produce jobs && {WORK} --count 1 --ack reject"));
    }

    async fn wait_for_records(&self, topic: &str, count: usize) {
        eventually_eq(
            &format!("{topic} has {count} records"),
            async || {
                tokio::time::sleep(LOOK_INTERVAL).await;
                self.run(&format!("vltava consume {topic} --format '%o\\n'")).lines().count()
            },
            count,
        )
        .await;
    }

    fn describe_workers(&self) -> Value {
        serde_json::from_str(&self.run("vltava groups describe workers --json")).unwrap()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dead_letters_wait_without_stopping_the_queue_until_each_command_frees_them() {
    let (mut node, operator) = queue().await;
    for name in ["jobs", "__dlq.jobs", "'dlq.a b'"] {
        let output = operator
            .try_run(&format!("vltava configs alter --group workers --set errors.deadletterqueue.topic.name={name}"));
        assert!(String::from_utf8_lossy(&output.stderr).contains("INVALID_CONFIG"), "{name}: {output:?}");
    }
    operator.configure("share.partition.max.record.locks=100");
    operator.reject_a_job();
    let condition = operator.wait_for("dead-letter-topic-missing").await;
    // The description omits the conditions if the broker does not respond within 2 s.
    let describe = async || operator.describe_workers();
    let described = wait_until("the group has conditions", describe, |it| it["conditions"].is_array()).await;
    assert_eq!(described["conditions"][0]["command"], condition["command"]);
    for _ in 0..2 {
        operator.run(&format!("seq 150 | vltava produce jobs && {WORK} --count 150"));
    }
    operator.run_command(&condition);
    operator.wait_for_records("dlq.jobs", 1).await;

    operator.run("vltava configs alter --topic dlq.jobs --set max.message.bytes=100");
    operator.reject_a_job();
    operator.run_command(&operator.wait_for("dead-letters-rejected").await);
    operator.wait_for_records("dlq.jobs", 2).await;

    operator.run("vltava topics delete dlq.jobs");
    operator.reject_a_job();
    operator.run("vltava configs alter --group workers --delete errors.deadletterqueue.topic.name");
    node.stop();
    node.start().await;
    operator.run_all_commands(&operator.wait_for("dead-letter-topic-unusable").await);
    operator.wait_for_records("dlq.jobs", 1).await;
    operator.wait_until_cleared("dead-letter-topic-unusable").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dead_letter_that_fails_the_schema_validation_waits_until_the_command_frees_it() {
    let node = start_node(&[
        ("offsets.topic.num.partitions", "1"),
        ("share.coordinator.state.topic.num.partitions", "1"),
        ("vltava.registry.listener", "127.0.0.1:0"),
    ])
    .await;
    let operator = create_queue(&node);
    operator.run(&format!("{CREATE_DLQ} --config confluent.value.schema.validation=true"));
    operator.configure("errors.deadletterqueue.copy.record.enable=true");

    operator.reject_a_job();
    operator.run_command(&operator.wait_for("dead-letters-rejected").await);
    operator.wait_for_records("dlq.jobs", 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn group_that_reads_its_own_dead_letters_does_not_loop() {
    let (_node, operator) = queue().await;
    operator.run(CREATE_DLQ);
    operator.run("echo job | vltava produce dlq.jobs");
    let _worker = operator.spawn("vltava consume dlq.jobs --share --group workers --follow --ack reject");
    let condition = operator.wait_for("dead-letter-loop").await;
    operator.wait_for_records("dlq.jobs", 2).await;
    operator.run_all_commands(&condition);
    operator.wait_until_cleared("dead-letter-loop").await;
    operator.run("echo job | vltava produce dlq.jobs");
    operator.wait_for_records("dlq.jobs.failed", 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dead_letters_start_when_the_feature_is_upgraded() {
    let (_node, operator) = queue().await;
    operator.run(CREATE_DLQ);
    operator.run("vltava features downgrade share.version=1");
    let _worker = operator.spawn(&format!("{WORK} --ack reject"));
    operator.run_command(&operator.wait_for("dead-letters-disabled").await);
    operator.wait_until_cleared("dead-letters-disabled").await;
    operator.run("echo job | vltava produce jobs");
    operator.wait_for_records("dlq.jobs", 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deleted_jobs_are_no_lag_and_are_reported_until_they_are_dismissed() {
    const NAME: &str = "share-records-deleted";
    let (_node, operator) = queue().await;
    operator.run(&format!("echo first | vltava produce jobs && {WORK} --count 1 && seq 99 | vltava produce jobs"));
    for (before, deleted, lag) in [(91, "90", 9), (95, "4", 5)] {
        operator.run(&format!("vltava topics delete-records jobs:0={before}"));
        assert_eq!(operator.describe_workers()["groups"][0]["offsets"][0]["lag"], lag);
        let condition = operator.wait_for(NAME).await;
        assert_eq!(condition["values"]["records"], deleted);
        operator.run_command(&condition);
        // An older command does not take the dismissal back.
        operator.configure("vltava.share.deleted.records.dismissed.ms=1");
        operator.wait_until_cleared(NAME).await;
    }
    assert_eq!(operator.run(&format!("{WORK} --count 1")), "95\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn job_that_is_skipped_without_a_dead_letter_is_reported_until_it_is_dismissed() {
    const NAME: &str = "share-records-skipped";
    let (_node, operator) = queue().await;
    operator.configure("share.delivery.count.limit=2 --delete errors.deadletterqueue.topic.name");
    operator.reject_a_job();
    operator.run(&format!("echo job | vltava produce jobs && {WORK} --count 2 --ack release"));
    let condition = operator.wait_for(NAME).await;
    assert!(condition["cause"].as_str().unwrap().starts_with("the record at offset 1 has"), "{condition}");
    operator.run_command(&condition);
    operator.wait_until_cleared(NAME).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn colliding_topic_is_replaced_and_a_job_deleted_before_its_copy_is_reported() {
    let (_node, operator) = queue().await;
    operator.run("vltava topics create dlq_jobs");
    operator.configure("errors.deadletterqueue.copy.record.enable=true");
    operator.reject_a_job();
    operator.reject_a_job();
    let unusable = operator.wait_for("dead-letter-topic-unusable").await;
    operator.run("vltava topics delete-records jobs:0=1");
    operator.run_all_commands(&unusable);
    operator.wait_for_records("dlq.jobs.failed", 2).await;
    assert_eq!(operator.wait_for("share-records-deleted").await["values"]["records"], "1");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn jobs_deleted_from_an_added_partition_are_reported_without_a_worker() {
    let (_node, operator) = queue().await;
    operator.run(&format!("echo first | vltava produce jobs && {WORK} --count 1"));
    operator.run("vltava topics alter jobs --partitions 2 && seq 4 | vltava produce jobs --partition 1");
    operator.run("vltava topics delete-records jobs:1=3");
    assert_eq!(operator.wait_for("share-records-deleted").await["values"]["records"], "3");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blocked_window_moves_after_the_command() {
    let (_node, operator) = queue().await;
    operator.configure("share.partition.max.record.locks=100 --set vltava.share.retry.backoff.ms=3600000");
    operator.run("seq 100 | vltava produce jobs && echo last | vltava produce jobs");
    operator.run(&format!("{WORK} --count 100 --ack release"));
    // The condition is due only after the duration of a lock. No lock is held while that is short.
    operator.configure("share.record.lock.duration.ms=1000");
    let _worker = operator.spawn(WORK);
    let condition = operator.wait_for("share-window-blocked").await;
    operator.configure("share.record.lock.duration.ms=30000");
    operator.run_command(&condition);
    operator.wait_until_cleared("share-window-blocked").await;
    eventually_eq(
        "the last job is done",
        async || operator.describe_workers()["groups"][0]["offsets"][0]["lag"].clone(),
        100,
    )
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_below_the_minimum_isr_are_named_and_continue_after_the_commands() {
    let mut cluster = TestCluster::separate(1, 2).start().await;
    let operator = Operator::of(cluster.bootstrap_servers());
    let replicated = "--replica-assignment 1:2 --config min.insync.replicas=2";
    operator.run(&format!("vltava topics create __share_group_state {replicated} && {CREATE_DLQ} {replicated}"));
    operator.run("vltava topics create __consumer_offsets --replica-assignment 1 --config cleanup.policy=compact");
    operator.change(&cluster, "vltava topics create jobs --replica-assignment 1").await;
    operator.run("echo job | vltava produce jobs");
    operator.configure("share.auto.offset.reset=earliest --set errors.deadletterqueue.topic.name=dlq.jobs");
    cluster.await_metadata().await;
    cluster.stop(2).await;
    let _worker = operator.spawn(&format!("{WORK} --ack reject"));
    let unassigned = operator.wait_for("share-state-failing").await;
    assert_eq!((&unassigned["subject"]["group"], &unassigned["subject"]["topic"]), (&"workers".into(), &"jobs".into()));
    operator.run_all_commands(&operator.wait_for("coordinator-failing").await);
    operator.run_all_commands(&operator.wait_for("dead-letters-failing").await);
    operator.wait_for_records("dlq.jobs", 1).await;
    for name in ["share-state-failing", "coordinator-failing", "dead-letters-failing"] {
        operator.wait_until_cleared(name).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn compacted_share_state_gets_its_policy_back() {
    let (_node, operator) = queue().await;
    operator.run("vltava topics create __share_group_state --config cleanup.policy=compact");
    operator.run_command(&operator.wait_for("share-state-compacted").await);
    operator.wait_until_cleared("share-state-compacted").await;
    operator.run(&format!("echo job | vltava produce jobs && {WORK} --count 1"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn letters_in_a_compacted_topic_have_unique_keys_and_their_copies_are_sent_back() {
    let (_node, operator) = queue().await;
    operator.run(&format!("{CREATE_DLQ} --config cleanup.policy=compact"));
    operator.configure("errors.deadletterqueue.copy.record.enable=true");
    operator.run(&format!("seq 2 | vltava produce jobs --key same && {WORK} --count 2 --ack reject"));
    operator.wait_for_records("dlq.jobs", 2).await;
    assert_eq!(operator.run("vltava consume dlq.jobs --format '%k\\n' | sort -u | wc -l").trim(), "2");
    operator.run("vltava topics delete-records jobs:0=2 && vltava groups redrive workers --execute --use-copies");
    assert_eq!(operator.run("vltava consume jobs --format '%k=%s '"), "same=1 same=2 ");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copy_in_a_letter_keeps_the_headers_that_name_its_schemas() {
    let (_node, operator) = queue().await;
    operator.run(CREATE_DLQ);
    operator.configure("errors.deadletterqueue.copy.record.enable=true");
    let headers = "--header __key_schema_id=k --header __value_schema_id=v --header trace=1";
    operator.run(&format!("echo job | vltava produce jobs --key a {headers} && {WORK} --count 1 --ack reject"));
    operator.wait_for_records("dlq.jobs", 1).await;

    operator.run("vltava topics delete-records jobs:0=1 && vltava groups redrive workers --execute --use-copies");
    assert_eq!(
        operator.run("vltava consume jobs --format '%h'"),
        "__key_schema_id=k,__value_schema_id=v,vltava.redrive=workers:0"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn redrive_compresses_keeps_its_progress_and_passes_one_record() {
    let (_node, operator) = queue().await;
    operator.run(CREATE_DLQ);
    // The first job does not fit into the lowered limit, and the second fits only compressed.
    let jobs = "head -c 3000 /dev/urandom | base64 -w 0; echo; printf '%05000d\\n' 0; seq 3";
    operator.run(&format!("({jobs}) | vltava produce jobs && {WORK} --count 5 --ack reject"));
    operator.wait_for_records("dlq.jobs", 5).await;
    operator.run("vltava configs alter --topic jobs --set max.message.bytes=1000");
    for _ in 0..2 {
        let output = operator.try_run("vltava groups redrive workers --execute");
        assert!(String::from_utf8_lossy(&output.stderr).contains("--skip 0:0 continues"), "{output:?}");
        operator.wait_for_records("jobs", 9).await;
    }
    assert!(operator.run("vltava groups redrive workers --execute --skip 0:0").contains("1 dead letter skipped"));
    assert!(operator.run("vltava groups redrive workers --execute").contains("no records to send"));
    operator.wait_for_records("jobs", 9).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn redrive_finds_a_sent_record_that_was_not_replicated_yet() {
    let mut cluster = TestCluster::separate(1, 2).start().await;
    let operator = Operator::of(cluster.address(1));
    let single = "--replica-assignment 1";
    operator.run(&format!("vltava topics create __share_group_state {single} && {CREATE_DLQ} {single}"));
    operator.run(&format!("vltava topics create __consumer_offsets {single} --config cleanup.policy=compact"));
    operator
        .change(&cluster, "vltava topics create jobs --replica-assignment 1:2 --config min.insync.replicas=2")
        .await;
    operator.configure("share.auto.offset.reset=earliest --set errors.deadletterqueue.topic.name=dlq.jobs");
    cluster.await_metadata().await;
    operator.reject_a_job();
    operator.wait_for_records("dlq.jobs", 1).await;

    cluster.stop(2).await;
    let failed = operator.try_run("vltava groups redrive workers --execute -X retries=1");
    assert!(String::from_utf8_lossy(&failed.stderr).contains("NOT_ENOUGH_REPLICAS"), "{failed:?}");
    // This stands for a send of that run which has reached the leader before the ISR shrank.
    operator.run("echo job | vltava produce jobs --header vltava.redrive=workers:0 -X acks=1");
    let count = async || operator.try_run("vltava groups redrive workers --timeout-ms 1000").stderr;
    wait_until("the next run stops", count, |text| String::from_utf8_lossy(text).contains("not replicated yet")).await;

    cluster.start(&[2]).await;
    operator.wait_for_records("jobs", 2).await;
    assert!(operator.run("vltava groups redrive workers --execute").contains("no records to send"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn redrive_names_the_feature_that_it_needs() {
    let (_node, operator) = queue().await;
    operator.run(&format!("{CREATE_DLQ} && vltava features downgrade group.version=0"));
    let output = operator.try_run("vltava groups redrive workers --execute");
    assert!(String::from_utf8_lossy(&output.stderr).contains("features upgrade group.version=1"), "{output:?}");
}
