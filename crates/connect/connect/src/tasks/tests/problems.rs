//! Problems that no single operation shows: lost records, missing topics, and a task that never works.

use std::sync::atomic::Ordering;
use std::time::Duration;

use conditions::Active;
use runtime::Random;
use testkit::{Proxy, TestCluster, eventually_eq};
use tokio::time::sleep;
use vltava_client::{Admin, AdminConfig, Execution, NewTopic};

use super::fixtures::{Rig, properties};
use crate::offsets::differences::Differences;
use crate::offsets::losses::LossSignal;
use crate::tasks::TaskState;

const NO_AUTO_CREATION: [(&str, &str); 1] = [("auto.create.topics.enable", "false")];
const MINUTE: Duration = Duration::from_secs(60);

fn conditions(rig: &Rig) -> Vec<Active> {
    rig.environment.conditions.list().conditions
}

async fn create_lines(rig: &Rig) {
    assert!(rig.admin().create_topics([NewTopic::new("lines", 1, 1)], Execution::Apply).await["lines"].is_ok());
}

async fn delete_lines(rig: &Rig) {
    assert!(rig.admin().delete_topics(["lines"]).await["lines"].is_ok());
}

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

#[tokio::test(start_paused = true)]
async fn stalled_source_names_its_missing_topic() {
    testkit::simulate();
    for support in ["disabled", "enabled"] {
        let rig = Rig::with_broker(&NO_AUTO_CREATION, &[("exactly.once.source.support", support)]).await;
        let _task = rig.spawn(0, &properties(&[("connector.class", "source")]));
        // The topic is missing at first, and is later deleted under the running task.
        for position in [1, 2] {
            rig.world.append(&["line"]);
            sleep(Duration::from_secs(20)).await;
            let stalled = conditions(&rig).pop().expect("a condition");
            let expected = "the topic lines does not exist; run `vltava topics create lines`";
            assert!(stalled.cause.starts_with(expected), "{support}, {position}: {}", stalled.cause);

            create_lines(&rig).await;
            eventually_eq("the task continues", async || rig.world.stored.load(Ordering::SeqCst), position).await;
            assert!(!has_condition(&rig, "task-stalled"));
            sleep(Duration::from_secs(3)).await;
            delete_lines(&rig).await;
            sleep(Duration::from_secs(1)).await;
        }

        // The topic has never lasted until a regular check, and its recreation is noticed all the same.
        create_lines(&rig).await;
        sleep(MINUTE).await;
        let differences = Differences::of(&rig.environment.offsets, "c");
        assert_eq!(differences.dismiss(None).await.unwrap(), ["lines (recreated)"]);
    }
}

/// The rule: a source reports its topic exactly if that was recreated since the source last started from nothing.
#[tokio::test(start_paused = true)]
async fn source_reports_each_recreation_of_its_topic_once() {
    testkit::simulate();
    let rig = Rig::with_broker(&NO_AUTO_CREATION, &[]).await;
    let config = properties(&[("connector.class", "source")]);
    let differences = Differences::of(&rig.environment.offsets, "c");
    create_lines(&rig).await;
    rig.world.append(&["line"]);
    let mut task = rig.spawn(0, &config);
    sleep(MINUTE).await;

    for (is_stopped, is_recreated, is_reset) in
        [(false, true, false), (true, false, false), (true, true, false), (true, true, true), (false, false, false)]
    {
        let recreate = async || {
            if is_recreated {
                delete_lines(&rig).await;
                create_lines(&rig).await;
            }
        };
        if is_stopped {
            task.stop().await;
            recreate().await;
            if is_reset {
                crate::offset_admin::reset(&rig.environment, "c", &config).await.unwrap();
            }
            task = rig.spawn(0, &config);
        } else {
            recreate().await;
        }
        sleep(MINUTE).await;

        let expected: &[&str] = if is_recreated && !is_reset { &["lines (recreated)"] } else { &[] };
        assert_eq!(differences.dismiss(None).await.unwrap(), expected, "{is_stopped} {is_recreated} {is_reset}");
    }
}

#[tokio::test(start_paused = true)]
async fn sink_has_a_condition_while_it_only_skips() {
    testkit::simulate();
    let rig = Rig::new(&[("consumer.heartbeat.interval.ms", "2000"), ("consumer.fetch.max.wait.ms", "2000")]).await;
    let config = properties(&[
        ("connector.class", "sink"),
        ("topics", "in"),
        ("errors.tolerance", "all"),
        ("value.converter", "JsonConverter"),
        ("value.converter.schemas.enable", "false"),
    ]);
    rig.produce(1, &["1"]).await;
    let _task = rig.spawn(0, &config);

    let mixed = ["secret", "1"].repeat(10);
    let skipping = "it skips nearly all records as bad";
    for (values, expected) in [
        (&mixed[..], None),
        (&["secret"; 3], None),
        (&["secret"; 3], Some(format!("{skipping} (the data is not JSON)"))),
        (&[], Some(format!("{skipping} (the data is not JSON)"))),
        (&["1"], None),
        (&["\"reject\""; 5], Some(skipping.to_owned())),
    ] {
        rig.produce(1, values).await;
        sleep(Duration::from_secs(20)).await;
        let cause = conditions(&rig).pop().and_then(|active| Some(active.cause.split_once(';')?.0.to_owned()));
        assert_eq!(cause, expected, "{values:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn tasks_name_the_leader_that_they_cannot_reach_and_the_partition_without_one() {
    testkit::simulate();
    let mut cluster = TestCluster::combined(3).format().await;
    let proxy = Proxy::start().await;
    proxy.pass_to(cluster.address(2));
    let advertised = format!("CLIENT://{},REPLICATION://{}", proxy.address(), cluster.replication_address(2));
    cluster.set(2, "advertised.listeners", &advertised);
    cluster.start(&[1, 2, 3]).await;
    let servers = cluster.address(1).to_string();
    let topic = NewTopic::assigned("lines", [(0, vec![2])].into()).config("min.insync.replicas", "1");
    Admin::new(AdminConfig::new(servers.as_str())).unwrap().create_topics([topic], Execution::Apply).await;

    let rig = Rig::new(&[("consumer.heartbeat.interval.ms", "2000"), ("consumer.fetch.max.wait.ms", "2000")]).await;
    let sink = [("connector.class", "sink"), ("topics", "lines"), ("consumer.override.bootstrap.servers", &servers)];
    let source = [("connector.class", "source"), ("producer.override.bootstrap.servers", &servers)];
    let _tasks = [rig.spawn(1, &properties(&sink)), rig.spawn(2, &properties(&source))];
    rig.world.append(&["first"]);
    rig.world.has_output(1).await;
    let tasks_with = async |cause: &str| {
        let stalled = conditions(&rig).into_iter().filter(|active| active.cause.starts_with(cause));
        Vec::from_iter(stalled.filter_map(|active| active.subject.task))
    };

    proxy.pause();
    rig.world.append(&["second"]);
    sleep(MINUTE).await;
    let cause = "it gets no response from broker 2, which leads lines-0";
    eventually_eq("both name the broker", async || tasks_with(cause).await, vec![1, 2]).await;
    proxy.resume();
    eventually_eq("the conditions end", async || conditions(&rig).len(), 0).await;

    cluster.kill(2).await;
    rig.world.append(&["third"]);
    sleep(MINUTE).await;
    let cause = "a partition of the topic lines has no leader";
    eventually_eq("both name the topic", async || tasks_with(cause).await, vec![1, 2]).await;
    assert!(conditions(&rig).iter().all(|active| active.values["input"] == "lines"));
}

#[tokio::test(start_paused = true)]
async fn source_does_not_blame_the_network_for_a_leader_that_waits_for_its_follower() {
    testkit::simulate();
    let cluster = TestCluster::combined(3).proxied().set("replica.lag.time.max.ms", "600000").start().await;
    let servers = cluster.address(1).to_string();
    let topic = NewTopic::assigned("lines", [(0, vec![2, 3])].into()).config("min.insync.replicas", "2");
    let admin = Admin::new(AdminConfig::new(servers.as_str())).unwrap();
    assert!(admin.create_topics([topic], Execution::Apply).await["lines"].is_ok());

    let rig = Rig::new(&[]).await;
    let source = [("connector.class", "source"), ("producer.override.bootstrap.servers", &servers)];
    let _task = rig.spawn(0, &properties(&source));
    rig.world.append(&["first"]);
    sleep(Duration::from_secs(5)).await;

    for id in cluster.brokers() {
        cluster.replication_proxy(id).pause();
    }
    rig.world.append(&["second"]);
    let mut causes = std::collections::BTreeSet::new();
    for _ in 0..60 {
        sleep(Duration::from_secs(1)).await;
        causes.extend(conditions(&rig).into_iter().map(|active| active.cause.to_string()));
    }
    assert_eq!(rig.world.delivered.lock().len(), 1, "only the first record is acknowledged");
    assert!(!causes.is_empty());
    assert!(causes.iter().all(|cause| cause.starts_with("Kafka has not acknowledged")), "{causes:?}");
}
