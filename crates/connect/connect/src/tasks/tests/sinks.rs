//! Sink tasks, and the checks of a configuration.

use std::sync::atomic::Ordering;

use connect_api::{CommittedOffset, Error, Properties, TopicPartition};
use serde_json::json;
use testkit::{eventually, eventually_eq, wait_until};
use vltava_client::{Producer, ProducerConfig, ProducerRecord};

use super::fixtures::{Rig, context, properties, text};
use crate::offset_admin;
use crate::offsets::differences::Differences;
use crate::offsets::topic_ids::TopicIds;
use crate::tasks::{TaskEnvironment, TaskState, check_pipeline, find_connector};

const PLAIN_JSON: [(&str, &str); 2] =
    [("value.converter", "JsonConverter"), ("value.converter.schemas.enable", "false")];

fn sink(more: &[(&str, &str)]) -> Properties {
    properties(&[&[("connector.class", "sink"), ("topics", "in")], more].concat())
}

/// A stopping task waits only briefly for its LeaveGroup response, and only an empty group's offsets can be changed.
async fn until_group_is_empty(rig: &Rig) {
    let admin = rig.admin();
    let members = async || admin.describe_groups(["connect-c"]).await.remove("connect-c").unwrap().unwrap().members;
    wait_until("the tasks have left their group", members, Vec::is_empty).await;
}

#[tokio::test(start_paused = true)]
async fn a_rebalance_waits_until_the_task_has_flushed_and_committed() {
    testkit::simulate();
    let rig = Rig::new(&[("offset.flush.interval.ms", "600000")]).await;
    let config = sink(&[
        ("transforms", "r"),
        ("transforms.r.type", "RegexRouter"),
        ("transforms.r.regex", ".*"),
        ("transforms.r.replacement", "x"),
    ]);
    rig.produce(2, &["a", "b"]).await;
    let first = rig.spawn(0, &config);
    eventually_eq("the task has the records", async || rig.world.taken.load(Ordering::SeqCst), 2).await;
    let second = rig.spawn(1, &config);
    eventually_eq("both tasks have a partition", async || rig.world.opened.load(Ordering::SeqCst), 3).await;
    assert_eq!(rig.offsets(&config).await, json!([{ "kafka_offset": 1 }, { "kafka_offset": 1 }]));
    rig.produce(2, &["c", "d"]).await;
    wait_until("the tasks have the records", async || rig.world.taken.load(Ordering::SeqCst), |it| *it >= 4).await;
    first.stop().await;
    second.stop().await;
    let mut output = rig.world.has_output(4).await;
    output.sort();
    assert_eq!(output, ["a", "b", "c", "d"]);

    let entry =
        |number, offset| json!({ "partition": { "kafka_topic": "in", "kafka_partition": number }, "offset": offset });
    let body = json!({ "offsets": [entry(0, json!({ "kafka_offset": 0 })), entry(1, json!(null))] });
    until_group_is_empty(&rig).await;
    offset_admin::alter(&rig.environment, "c", &config, &body).await.unwrap();
    assert_eq!(rig.offsets(&config).await, json!([{ "kafka_offset": 0 }]));
    offset_admin::reset(&rig.environment, "c", &config).await.unwrap();
    assert_eq!(rig.offsets(&config).await, json!([]));
}

#[tokio::test(start_paused = true)]
async fn retries_failures_and_panics_lose_no_record() {
    testkit::simulate();
    let rig = Rig::new(&[]).await;
    let config = sink(&[("errors.retry.delay.max.ms", "10")]);
    *rig.world.put_errors.lock() =
        vec![Error::retriable("busy"), Error::failed("wrong password hunter2"), Error::failed("panic")];
    rig.produce(1, &["a", "b"]).await;
    let task = rig.spawn(0, &config);
    assert_eq!(rig.world.has_output(2).await, ["a", "b"]);
    assert!(rig.world.statuses.lock().iter().any(|it| it.trace.as_ref().is_some_and(|it| it.contains("panicked"))));
    let failed = rig.world.status(TaskState::Failed).await;
    assert_eq!(failed.trace.as_deref(), Some("wrong password ***"));
    assert_eq!(rig.world.status(TaskState::Running).await.restarts, 2);
    assert!(failed.next_restart_ms.is_some());
    assert_eq!(rig.world.status(TaskState::Running).await.details["last_failure"], "wrong password ***");

    task.pause();
    rig.world.status(TaskState::Paused).await;
    rig.produce(1, &["c"]).await;
    assert_eq!(rig.offsets(&config).await, json!([{ "kafka_offset": 2 }]));
    task.resume();
    assert_eq!(rig.world.has_output(3).await, ["a", "b", "c"]);
}

#[tokio::test(start_paused = true)]
async fn restarts_at_a_bad_record_do_not_repeat_the_records_before_it() {
    testkit::simulate();
    let rig = Rig::new(&[]).await;
    rig.produce(1, &["1", "2", "{", "3"]).await;
    let task = rig.spawn(0, &sink(&PLAIN_JSON));
    wait_until("it restarts", async || rig.world.status(TaskState::Failed).await.restarts, |it| *it >= 2).await;
    task.stop().await;
    assert!(rig.world.status(TaskState::Failed).await.trace.unwrap().starts_with("in-0 at offset 2: value.converter"));
    assert_eq!(*rig.world.output.lock(), ["1", "2"]);
    assert_eq!(rig.offsets(&sink(&[])).await, json!([{ "kafka_offset": 2 }]));
}

#[tokio::test(start_paused = true)]
async fn tolerated_records_reach_the_dead_letter_queue_with_their_context() {
    testkit::simulate();
    let rig = Rig::new(&[]).await;
    let errors = [
        ("errors.tolerance", "all"),
        ("errors.deadletterqueue.topic.name", "dead"),
        ("errors.deadletterqueue.context.headers.enable", "true"),
    ];
    let config = sink(&[&PLAIN_JSON[..], &errors].concat());
    rig.produce(1, &["1", "{", "2", "\"reject\""]).await;
    let _task = rig.spawn(0, &config);
    eventually_eq("all is committed", async || rig.offsets(&config).await, json!([{ "kafka_offset": 4 }])).await;
    assert_eq!(*rig.world.output.lock(), ["1", "2"]);
    let dead = rig.records("dead").await;
    let dead: Vec<_> = dead.iter().map(|it| [text(&it.value), context(it, "offset"), context(it, "stage")]).collect();
    assert_eq!(dead, [["{", "1", "VALUE_CONVERTER"], ["\"reject\"", "3", "TASK_PUT"]]);
}

#[tokio::test(flavor = "multi_thread")]
async fn overrides_cannot_send_the_workers_identity_to_unlisted_servers() {
    let login =
        |options: &str| format!("com.sun.security.auth.module.Krb5LoginModule required serviceName=k {options};");
    let with_keytab = login(r#"useKeyTab=true keyTab="worker-keys" principal=worker"#);
    let with_default_cache = login("useTicketCache=true");
    let worker = [
        ("consumer.security.protocol", "SASL_SSL"),
        ("consumer.sasl.mechanism", "AWS_MSK_IAM"),
        ("consumer.sasl.jaas.config", "software.amazon.msk.auth.iam.IAMLoginModule required;"),
        ("unused.sasl.jaas.config", &with_keytab),
        ("vltava.allowed.login.servers", "listed.test:9098"),
    ];
    let rig = Rig::new(&worker).await;
    let TaskEnvironment { settings, plugins, .. } = &*rig.environment;
    let own_servers = settings.bootstrap_servers().unwrap().as_str();
    let all = worker.into_iter().chain([("bootstrap.servers", own_servers)]);
    let files =
        crate::files::AllowedFiles::new(&all.map(|(key, value)| (key.into(), value.into())).collect(), None, &[]);
    let servers = "consumer.override.bootstrap.servers";
    let jaas = "consumer.override.sasl.jaas.config";
    let kerberos = ("consumer.override.sasl.mechanism", "GSSAPI");
    type Case<'a> = (&'a [(&'a str, &'a str)], &'a [&'a str]);
    let cases: [Case; 6] = [
        (&[("consumer.override.max.poll.records", "1")], &[]),
        (&[(servers, "listed.test:9098")], &[]),
        (
            &[(servers, "listed.test:9098,other.test:9098"), ("consumer.override.security.protocol", "SASL_SSL")],
            &[servers],
        ),
        (&[(servers, "listed.test:1")], &[servers]),
        (&[kerberos, (jaas, &with_keytab)], &[jaas]),
        (&[kerberos, (jaas, &with_default_cache)], &[jaas]),
    ];
    for (more, expected) in cases {
        let config = sink(more);
        let errors = check_pipeline(settings, plugins, &files, &*find_connector(plugins, &config).unwrap(), &config);
        assert_eq!(errors.iter().map(|error| &error.key).collect::<Vec<_>>(), expected, "{more:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn each_mistake_in_the_pipeline_names_its_key() {
    testkit::simulate();
    let rig = Rig::new(&[("connector.client.config.override.policy", "Principal")]).await;
    let TaskEnvironment { settings, plugins, files, .. } = &*rig.environment;
    let (source, filter) = (("connector.class", "source"), ("transforms.f.type", "Filter"));
    type Case<'a> = (&'a [(&'a str, &'a str)], &'a [&'a str]);
    let cases: [Case; 11] = [
        (&[], &[]),
        (&[("topics", "")], &["topics"]),
        (
            &[("topics", ""), ("topics.regex", "d.*"), ("errors.deadletterqueue.topic.name", "dead")],
            &["errors.deadletterqueue.topic.name"],
        ),
        (&[("value.converter", "Xml"), ("transforms", "t")], &["transforms.t.type", "value.converter"]),
        (&[("transforms", "f,f"), filter], &["transforms"]),
        (&[("transforms", "f"), filter, ("transforms.f.predicate", "p")], &["transforms.f.predicate"]),
        (&[("consumer.override.group.id", "g")], &["consumer.override.group.id"]),
        (&[("consumer.override.security.protocol", "x")], &["consumer.override.security.protocol"]),
        (&[source, ("topic.creation.default.partitions", "1")], &["topic.creation.default.replication.factor"]),
        (&[source, ("exactly.once.support", "required")], &["exactly.once.support"]),
        (&[source, ("transaction.boundary", "connector")], &["transaction.boundary"]),
    ];
    for (more, expected) in cases {
        let config = sink(more);
        let errors = check_pipeline(settings, plugins, &**files, &*find_connector(plugins, &config).unwrap(), &config);
        assert_eq!(errors.iter().map(|error| &error.key).collect::<Vec<_>>(), expected, "{more:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn restarts_stop_repeating_what_a_failed_put_has_written() {
    testkit::simulate();
    for (bad, tolerance) in [(r#""reject""#, "none"), (r#""fail""#, "all")] {
        let rig = Rig::new(&[]).await;
        let errors = [("errors.tolerance", tolerance), ("errors.deadletterqueue.topic.name", "dead")];
        let config = sink(&[&PLAIN_JSON[..], &errors].concat());
        rig.produce(1, &[r#""direct""#, bad, "{"]).await;
        let task = rig.spawn(0, &config);
        wait_until("it restarts", async || rig.world.status(TaskState::Failed).await.restarts, |it| *it >= 4).await;
        task.stop().await;
        assert!(rig.world.output.lock().len() <= 3, "{bad}");
        assert!(rig.records("dead").await.len() <= 2, "{bad}");
        assert_eq!(rig.offsets(&config).await, json!([{ "kafka_offset": 1 }]));
    }
}

#[tokio::test(start_paused = true)]
async fn status_accounts_for_skipped_filtered_deleted_and_changed_records() {
    testkit::simulate();
    let rig = Rig::new(&[]).await;
    let detail = |name: &str| rig.world.statuses.lock().last().and_then(|it| it.details.get(name).cloned());
    rig.produce(1, &["a", "b", "c", "skip"]).await;
    let (admin, partition) = (rig.admin(), TopicPartition::new("in", 0));
    admin.alter_group_offsets("connect-c", [(partition.clone(), CommittedOffset::new(1))]).await.unwrap();
    admin.delete_records([(partition.clone(), 3)]).await;
    let task = rig.spawn(0, &sink(&[]));
    eventually_eq("three are skipped", async || detail("skipped_records"), Some(json!(3))).await;
    task.pause();
    rig.world.status(TaskState::Paused).await;
    // A fetch that is still open may get some of these.
    rig.produce(1, &["skip"; 20]).await;
    admin.delete_records([(partition.clone(), 23)]).await;
    task.resume();
    eventually_eq("all are counted", async || detail("skipped_records"), Some(json!(23))).await;
    for end in [26, 28, 30] {
        rig.world.statuses.lock().clear();
        task.pause();
        rig.world.status(TaskState::Paused).await;
        rig.produce(1, &["skip"; 2]).await;
        admin.delete_records([(partition.clone(), end - 1)]).await;
        task.resume();
        eventually_eq("a single one is counted", async || detail("skipped_records"), Some(json!(end - 1))).await;
    }
    task.stop().await;

    rig.produce(1, &["yes", "no"]).await;
    let cast = [("transforms.c.type", "Cast$Value"), ("transforms.c.spec", "boolean")];
    let _task = rig.spawn(0, &sink(&[cast, [("transforms", "c,f"), ("transforms.f.type", "Filter")]].concat()));
    eventually_eq("two are filtered", async || detail("filtered_records"), Some(json!(2))).await;
    assert!(detail("warnings").unwrap()["transforms.c.spec"].is_string());
}

#[tokio::test(start_paused = true)]
async fn topic_is_reported_again_by_the_first_record_after_a_reset() {
    testkit::simulate();
    let rig = Rig::new(&[]).await;
    rig.produce(1, &[]).await;
    let _task = rig.spawn(0, &sink(&[]));
    for count in 1..=3 {
        rig.produce(1, &["a"]).await;
        rig.world.has_output(count).await;
        assert!(rig.world.topics.lock().remove("in"));
    }
}

#[tokio::test(start_paused = true)]
async fn status_names_a_missing_topic_until_it_exists_and_a_recreated_one() {
    testkit::simulate();
    let rig = Rig::new(&[("consumer.metadata.max.age.ms", "100")]).await;
    let warns = |key: &str| {
        rig.world
            .statuses
            .lock()
            .last()
            .is_some_and(|it| it.details.get("warnings").is_some_and(|all| all[key].is_string()))
    };
    let config = sink(&[("topics", ""), ("topics.regex", "i.")]);
    let _task = rig.spawn(0, &config);
    eventually("the pattern is reported", async || warns("topics.regex (missing)")).await;
    rig.produce(1, &["a", "b"]).await;
    eventually("the warning ends", async || !warns("topics.regex (missing)")).await;
    eventually_eq("both are committed", async || rig.offsets(&config).await, json!([{ "kafka_offset": 2 }])).await;
    assert!(differences(&rig).is_empty());
    rig.admin().delete_topics(["in"]).await;
    rig.produce(1, &["c"]).await;
    assert_eq!(rig.world.has_output(3).await, ["a", "b", "c"]);
    eventually_eq("the recreation is reported", async || differences(&rig), ["in (recreated)"]).await;
}

fn differences(rig: &Rig) -> Vec<String> {
    Differences::of(&rig.environment.offsets, "c").all().into_keys().collect()
}

#[tokio::test(start_paused = true)]
async fn topic_that_was_recreated_under_a_stopped_sink_is_a_difference_unless_it_was_reset() {
    testkit::simulate();
    let (rig, config) = (Rig::new(&[]).await, sink(&[]));
    let ids = TopicIds::of(&rig.environment.offsets, "c");
    for (count, resets, expected) in [(1, false, vec![]), (2, true, vec![]), (3, false, vec!["in (recreated)"])] {
        let before = ids.all();
        if resets {
            until_group_is_empty(&rig).await;
            offset_admin::reset(&rig.environment, "c", &config).await.unwrap();
        }
        rig.admin().delete_topics(["in"]).await;
        rig.produce(1, &["a"]).await;
        let task = rig.spawn(0, &config);
        rig.world.has_output(count).await;
        eventually("the id is stored", async || ids.all().get("in").is_some_and(|it| before.get("in") != Some(it)))
            .await;
        task.stop().await;
        assert_eq!(differences(&rig), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn records_that_expired_before_the_sink_read_them_are_a_difference() {
    testkit::simulate();
    let (rig, config) = (Rig::new(&[]).await, sink(&[]));
    rig.produce(1, &["read", "expired", "kept"]).await;
    let partition = TopicPartition::new("in", 0);
    rig.admin().alter_group_offsets("connect-c", [(partition.clone(), CommittedOffset::new(1))]).await.unwrap();
    rig.admin().delete_records([(partition, 2)]).await;
    let _task = rig.spawn(0, &config);
    assert_eq!(rig.world.has_output(1).await, ["kept"]);
    eventually_eq("the gap is stored", async || differences(&rig), ["in (gap)"]).await;
}

#[tokio::test(start_paused = true)]
async fn metrics_show_the_uncommitted_records_and_the_time_of_a_commit() {
    testkit::simulate();
    let rig = Rig::new(&[("offset.flush.interval.ms", "1000")]).await;
    rig.produce(1, &["a", "b", "c"]).await;
    let _task = rig.spawn(0, &sink(&[]));
    let value = |name: &str| -> Option<f64> {
        let series = format!("kafka_connect_{name}{{connector=\"c\",task=\"0\"}} ");
        rig.registry.print().lines().find_map(|line| line.strip_prefix(series.as_str())?.parse().ok())
    };
    eventually_eq("a commit", async || value("sink_task_offset_commit_completion_total"), Some(1.0)).await;
    assert_eq!(value("sink_task_sink_record_active_count_max"), Some(3.0));
    assert_eq!(value("connector_task_batch_size_max"), Some(3.0));
    // The task's flush takes 50 ms.
    assert!(value("connector_task_offset_commit_max_time_ms") >= Some(50.0));

    tokio::time::sleep(std::time::Duration::from_secs(61)).await;
    assert_eq!(value("connector_task_batch_size_max"), None);
}

#[tokio::test(start_paused = true)]
async fn sink_without_its_topics_is_degraded_after_a_minute_and_reads_them_once_they_exist() {
    testkit::simulate();
    let rig = Rig::new(&[("consumer.metadata.max.age.ms", "86400000")]).await;
    let names = || Vec::from_iter(rig.environment.conditions.list().conditions.into_iter().map(|active| active.name));
    let _task = rig.spawn(0, &sink(&[("topics", ""), ("topics.regex", "i.")]));
    tokio::time::sleep(std::time::Duration::from_secs(50)).await;
    assert!(names().is_empty(), "{:?}", names());
    eventually_eq("the sink is degraded", async || names(), ["task-degraded"]).await;

    rig.produce(1, &["a"]).await;
    assert_eq!(rig.world.has_output(1).await, ["a"]);
    eventually("the condition ends", async || names().is_empty()).await;
}

#[tokio::test(start_paused = true)]
async fn sink_with_a_pattern_reads_a_further_topic_before_its_metadata_expires() {
    testkit::simulate();
    let rig = Rig::new(&[("consumer.metadata.max.age.ms", "86400000"), ("consumer.fetch.max.wait.ms", "2000")]).await;
    let first = vltava_client::NewTopic::new("it", 1, 1);
    assert!(rig.admin().create_topics([first], vltava_client::Execution::Apply).await["it"].is_ok());
    let _task = rig.spawn(0, &sink(&[("topics", ""), ("topics.regex", "i.")]));
    tokio::time::sleep(std::time::Duration::from_secs(20)).await;

    rig.produce(1, &["a"]).await;
    tokio::time::sleep(std::time::Duration::from_secs(60)).await;
    assert_eq!(*rig.world.output.lock(), ["a"]);
}

#[tokio::test(start_paused = true)]
async fn sink_under_its_short_name_skips_aborted_records() {
    testkit::simulate();
    let short_name = ("connector.class", "short-name");
    for (keys, expected) in [
        (&[short_name][..], &["a", "b"][..]),
        (&[short_name, ("consumer.override.isolation.level", "read_uncommitted")], &["a", "aborted", "b"]),
        (&[], &["a", "aborted", "b"]),
    ] {
        let rig = Rig::new(&[]).await;
        rig.produce(1, &["a"]).await;
        let config = properties(&[("bootstrap.servers", &rig.proxy.address().to_string()), ("transactional.id", "t")]);
        let producer = Producer::new(ProducerConfig::from_properties(config).unwrap().0).unwrap();
        producer.init_transactions().await.unwrap();
        producer.begin_transaction().unwrap();
        producer.send(ProducerRecord::to("in").value("aborted")).await.unwrap().await.unwrap();
        producer.abort_transaction().await.unwrap();
        rig.produce(1, &["b"]).await;

        let task = rig.spawn(0, &sink(keys));
        assert_eq!(rig.world.has_output(expected.len()).await, expected);
        task.stop().await;
    }
}
