//! Topics that are deleted, recreated or truncated, and the configurations and limits of topics.

use vltava_client::{CommittedOffset, ConfigChange, ConfigResource, DescribeConfigs, KeyWarning, NewPartitions};
use vltava_streams::{ErrorHandler, JoinWindows, LostState, StreamJoin, Suppress, Windows};

use super::*;

impl App {
    async fn delete(&self, name: &str) {
        self.admin().delete_topics([self.topic(name)]).await.into_values().for_each(Result::unwrap);
    }

    async fn start_counting(&self, instance: &str, action: LostState) -> Streams {
        let mut config = self.config(instance).exactly_once();
        config.lost_state = action;
        Streams::start(self.word_count("counts".into()), config).await.unwrap()
    }

    /// Starts the instance `a`, and lets it count "x x y".
    async fn counting() -> (App, Streams) {
        let app = App::new().await;
        app.create(&[("lines", 1), ("totals", 1)]).await;
        app.produce_lines(&["x x y"]).await;
        let streams = app.start_counting("a", LostState::Stop).await;
        expect(&streams, "x x y").await;
        (app, streams)
    }

    /// Repairs the changelog from the instance `a`, and restores it on an instance without state.
    async fn expect_rewrite(&self) {
        for (instance, action, all) in [("a", LostState::Rewrite, "x x x y"), ("new", LostState::Stop, "x x x x y")] {
            self.produce_lines(&["x"]).await;
            let streams = self.start_counting(instance, action).await;
            expect(&streams, all).await;
            streams.close().await.unwrap();
        }
    }
}

async fn expect(streams: &Streams, words: &str) {
    tokio::select! {
        () = eventually_eq(words, async || stored(streams), Some(totals(&[words]))) => {}
        result = streams.stopped() => panic!("the instance has stopped: {result:?}"),
    }
}

async fn expect_loss(streams: &Streams, text: &str) {
    let error = failure(streams).await;
    assert!(matches!(&error, StreamsError::LostState(message) if message.contains(text)), "{error}");
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn deleted_changelog_stops_every_instance_until_it_is_rewritten() {
    simulate();
    let (app, streams) = App::counting().await;
    app.delete("counts-changelog").await;
    expect_loss(&streams, "store counts, was deleted").await;
    for (instance, action) in [("a", LostState::Stop), ("new", LostState::Stop), ("new", LostState::Rewrite)] {
        expect_loss(&app.start_counting(instance, action).await, "store counts, was deleted").await;
    }
    app.expect_rewrite().await;
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn truncated_changelog_stops_every_instance_until_it_is_rewritten() {
    simulate();
    let (app, streams) = App::counting().await;
    let (admin, topic) = (app.admin(), app.topic("counts-changelog"));
    let change = (ConfigResource::topic(&topic), vec![ConfigChange::set("cleanup.policy", "compact,delete")]);
    admin.alter_configs([change], Execution::Apply).await.into_values().for_each(Result::unwrap);
    let before = [(TopicPartition::new(topic.as_str(), 0), 2)];
    eventually("records are deleted", async || admin.delete_records(before.clone()).await.values().all(Result::is_ok))
        .await;
    expect_loss(&streams, "before offset 2").await;
    expect_loss(&app.start_counting("new", LostState::Stop).await, "before offset 2").await;
    app.expect_rewrite().await;
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn deleting_all_internal_topics_empties_a_store_only_with_consent() {
    simulate();
    let (app, mut streams) = App::counting().await;
    app.produce_lines(&["z"]).await;
    expect(&streams, "x x y z").await;
    for (action, words) in [(LostState::Rewrite, "x x y z w"), (LostState::Accept, "w"), (LostState::Stop, "z w w w")] {
        streams.close().await.unwrap();
        app.delete("counts-changelog").await;
        app.delete("counts-repartition").await;
        expect_loss(&app.start_counting("a", LostState::Stop).await, "was deleted").await;
        if action == LostState::Stop {
            // This completes what the reset tool does.
            let offset = (TopicPartition::new(app.topic("lines").as_str(), 0), CommittedOffset::new(1));
            app.admin().alter_group_offsets(&app.id, [offset]).await.unwrap().into_values().for_each(Result::unwrap);
        }
        app.produce_lines(&["w"]).await;
        streams = app.start_counting("a", action).await;
        expect(&streams, words).await;
    }
    streams.close().await.unwrap();
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn store_in_memory_rewrites_its_deleted_changelog() {
    simulate();
    for protocol in [GroupProtocol::Streams, GroupProtocol::Classic] {
        let app = App::new().await;
        app.create(&[("lines", 1), ("totals", 1)]).await;
        app.produce_lines(&["x x y"]).await;
        let config = app.config("a").exactly_once().group_protocol(protocol);
        let start = || Streams::start(app.word_count(Materialized::new("counts").in_memory()), config.clone());
        let streams = start().await.unwrap();
        expect(&streams, "x x y").await;
        app.delete("counts-changelog").await;
        app.produce_lines(&["x"]).await;
        expect(&streams, "x x x y").await;
        let exists =
            async || app.admin().describe_topics([app.topic("counts-changelog")]).await.values().all(Result::is_ok);
        eventually("the changelog exists", exists).await;
        app.read("counts-changelog", |records| records.iter().any(|record| count(record).0 == "y")).await;
        streams.close().await.unwrap();
        let streams = start().await.unwrap();
        expect(&streams, "x x x y").await;
        streams.close().await.unwrap();
        app.delete("counts-changelog").await;
        expect_loss(&start().await.unwrap(), "was deleted").await;
    }
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn standby_keeps_its_copy_of_a_deleted_changelog() {
    simulate();
    let (app, active) = App::counting().await;
    let config = app.config("b").exactly_once().standby_replicas(1);
    let other = Streams::start(app.word_count("counts".into()), config).await.unwrap();
    let is_current = |it: &Streams| it.metrics().tasks.iter().any(|task| task.subtopology == 1 && task.lag == Some(0));
    eventually("both instances have the store", async || is_current(&active) && is_current(&other)).await;
    app.delete("counts-changelog").await;
    expect_loss(&active, "was deleted").await;
    expect_loss(&other, "was deleted").await;
    let streams = app.start_counting("b", LostState::Rewrite).await;
    expect(&streams, "x x y").await;
    streams.close().await.unwrap();
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn cleaner_keeps_a_store_whose_changelog_was_deleted() {
    simulate();
    let (app, streams) = App::counting().await;
    streams.close().await.unwrap();
    app.delete("counts-changelog").await;
    let (other, mut config) = (Topology::new(&app.id), app.config("a"));
    app.create(&[("other", 1)]).await;
    other.table::<String, String>(&app.topic("other"), "other", Str, Str);
    config.state_cleanup_delay = Duration::ZERO;
    let streams = Streams::start(other, config).await.unwrap();
    streams.running().await.unwrap();
    // The cleaner runs each second, and deletes a store in its second run.
    streams.run_until(tokio::time::sleep(Duration::from_secs(3))).await.unwrap();
    app.expect_rewrite().await;
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn rewritten_changelogs_of_all_layouts_have_their_former_records() {
    simulate();
    let (app, hour) = (App::new().await, Duration::from_hours(1));
    app.create(&[("lines", 1)]).await;
    app.produce_lines(&["x", "y"]).await;
    let topology = Topology::new(&app.id);
    let lines = topology.stream::<String, String>(app.topic("lines"), Str, Str);
    let grouped = lines.group_by_key(Str, Str);
    grouped.count("counts").suppress("held", Suppress::until_time_limit(hour));
    grouped.count(Materialized::new("versions").versioned(hour));
    grouped.windowed_by(Windows::tumbling(hour).grace(Duration::ZERO)).count("windows");
    grouped.windowed_by(Windows::session(hour).grace(Duration::ZERO)).count("sessions");
    let _ = lines.join(
        &lines,
        StreamJoin::new("a", JoinWindows::within(hour).grace(Duration::ZERO), Str, Str, Str),
        |it, _| it.clone(),
    );
    let mut runs = [Vec::new(), Vec::new()];
    for records in &mut runs {
        let mut config = app.config("a").exactly_once();
        config.lost_state = LostState::Rewrite;
        let streams = Streams::start(topology.clone(), config).await.unwrap();
        expect(&streams, "x y").await;
        streams.close().await.unwrap();
        for topic in
            ["held", "versions", "windows", "sessions", "a-this-join-store"].map(|it| format!("{it}-changelog"))
        {
            let found = app.read(&topic, |records| records.len() == 2).await;
            records.extend(found.into_iter().map(|it| (it.key, it.value, it.timestamp_ms, it.headers)));
            app.delete(&topic).await;
        }
    }
    assert_eq!(runs[0], runs[1]);
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn input_deleted_before_it_is_read_is_skipped_only_with_consent() {
    simulate();
    let (app, streams) = App::counting().await;
    streams.close().await.unwrap();
    app.produce_lines(&["gone", "gone", "z"]).await;
    let before = [(TopicPartition::new(app.topic("lines").as_str(), 0), 3)];
    assert!(app.admin().delete_records(before).await.values().all(Result::is_ok));
    expect_loss(&app.start_counting("a", LostState::Stop).await, "deleted before they were processed").await;
    let streams = app.start_counting("a", LostState::Accept).await;
    expect(&streams, "x x y z").await;
    streams.close().await.unwrap();
    assert_eq!(streams.metrics().missed, 2);
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn recreated_input_is_added_to_the_state_only_with_consent() {
    simulate();
    let (app, streams) = App::counting().await;
    app.delete("lines").await;
    app.create(&[("lines", 1)]).await;
    expect_loss(&streams, "lines was recreated").await;
    app.produce_lines(&["first", "second"]).await;
    expect_loss(&app.start_counting("new", LostState::Stop).await, "lines was recreated").await;
    for action in [LostState::Accept, LostState::Stop] {
        let streams = app.start_counting("a", action).await;
        expect(&streams, "x x y first second").await;
        streams.close().await.unwrap();
    }
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn application_without_state_reads_a_recreated_input_from_its_start() {
    simulate();
    let app = App::new().await;
    app.create(&[("lines", 1), ("out", 1)]).await;
    app.produce_lines(&["a", "b", "c"]).await;
    let topology = Topology::new(&app.id);
    topology.stream::<String, String>(app.topic("lines"), Str, Str).to(&app.topic("out"), Str, Str);
    let streams = Streams::start(topology, app.default_config("a")).await.unwrap();
    app.read("out", |records| records.len() == 3).await;
    app.delete("lines").await;
    app.create(&[("lines", 1)]).await;
    app.produce_lines(&["new"]).await;
    app.read("out", |records| records.iter().any(|record| text(record.value.as_deref()) == "new")).await;
    streams.close().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn global_table_follows_new_partitions_and_a_recreated_topic() {
    let (app, one) = (App::new().await, 1_i64.to_be_bytes());
    let produce =
        async |words: &str| app.produce("rows", &Vec::from_iter(words.split(' ').map(|it| (it, &one[..], 0)))).await;
    app.create(&[("rows", 1)]).await;
    let topology = Topology::new(&app.id);
    topology.global_table::<String, i64>(&app.topic("rows"), "counts", Str, I64);
    let streams = Streams::start(topology, app.config("a")).await.unwrap();
    let more = [(app.topic("rows"), NewPartitions { total: 3, assignments: None })];
    app.admin().create_partitions(more.into(), Execution::Apply).await.into_values().for_each(Result::unwrap);
    produce("a b c").await;
    expect(&streams, "a b c").await;
    app.delete("rows").await;
    app.create(&[("rows", 3)]).await;
    produce("d e f g h i").await;
    expect(&streams, "d e f g h i").await;
    streams.close().await.unwrap();
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn results_that_a_topic_would_reject_go_to_the_error_handler() {
    simulate();
    let app = App::new().await;
    app.create(&[("lines", 1), ("out", 1), ("dead", 1)]).await;
    let topics = [("small", "max.message.bytes", "300"), ("compacted", "cleanup.policy", "compact")];
    let topics = topics.map(|(name, key, value)| NewTopic::new(app.topic(name), 1, 1).config(key, value));
    app.admin().create_topics(topics, Execution::Apply).await.into_values().for_each(|outcome| drop(outcome.unwrap()));
    app.produce_lines(&["200", "300", "2000000", "1"]).await;
    let topology = Topology::new(&app.id);
    let results = topology.stream(app.topic("lines"), Ignore, Str).map_values(|size| "x".repeat(size.parse().unwrap()));
    ["out", "small", "compacted"].iter().for_each(|name| results.to(&app.topic(name), Ignore, Str));
    let config = app.config("a").exactly_once().error_handler(ErrorHandler::dead_letter(app.topic("dead")));
    let streams = Streams::start(topology, config).await.unwrap();
    for (topic, count) in [("out", 3), ("small", 2), ("dead", 7)] {
        app.read(topic, |records| records.len() == count).await;
    }
    streams.close().await.unwrap();
    assert_eq!(streams.metrics().failed, 7);
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn exactly_once_changelogs_get_a_compaction_lag_unless_a_setting_excludes_it() {
    simulate();
    const LAG: &str = "min.compaction.lag.ms";
    for (setting, expected) in [(None, "7200000"), (Some(LAG), "5"), (Some("max.compaction.lag.ms"), "0")] {
        let app = App::new().await;
        app.create(&[("lines", 1), ("totals", 1)]).await;
        let mut config = app.config("a").exactly_once();
        config.topic_configs.extend(setting.map(|key| (key.to_owned(), "5".to_owned())));
        let streams = Streams::start(app.word_count("counts".into()), config).await.unwrap();
        streams.run_until(streams.running()).await.unwrap();
        let resource = ConfigResource::topic(app.topic("counts-changelog"));
        let entries =
            app.admin().describe_configs([resource], DescribeConfigs::default()).await.pop_first().unwrap().1.unwrap();
        assert_eq!(entries.iter().find(|entry| entry.name == LAG).unwrap().value.as_deref(), Some(expected));
    }
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn exactly_once_run_that_is_shorter_than_the_purge_delay_purges_when_it_closes() {
    simulate();
    let app = App::new().await;
    app.create(&[("lines", 1), ("totals", 1)]).await;
    app.produce_lines(&["x"]).await;
    let mut config = app.config("a").exactly_once();
    config.purge_interval = Duration::from_secs(1);
    let streams = Streams::start(app.word_count("counts".into()), config.clone()).await.unwrap();
    expect(&streams, "x").await;
    tokio::time::sleep(config.purge_interval).await;
    streams.close().await.unwrap();
    // On a slow machine, the first purge may have an offset from before the record, so a further run may be needed.
    eventually("the repartition topic is purged", async || {
        let is_purged = app.read("counts-repartition", |_| true).await.iter().all(|it| it.offset > 0);
        if !is_purged {
            app.produce_lines(&["y"]).await;
            let streams = Streams::start(app.word_count("counts".into()), config.clone()).await.unwrap();
            streams.run_until(streams.running()).await.unwrap();
            tokio::time::sleep(2 * config.purge_interval).await;
            streams.close().await.unwrap();
        }
        is_purged
    })
    .await;
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn topic_keys_override_defaults_or_are_reported() {
    simulate();
    let app = App::new().await;
    app.create(&[("lines", 1), ("totals", 1)]).await;
    for (retention, ignored) in [("9000000", None), ("7000000", Some("topic.retention.ms"))] {
        let mut config = app.config("a");
        let keys = [("cleanup.policy", "compact,delete"), ("retention.ms", retention)];
        config.topic_configs.extend(keys.map(|(key, value)| (key.to_owned(), value.to_owned())));
        let store = Materialized::new("counts").changelog_config("retention.ms", "8000000");
        let streams = Streams::start(app.word_count(store), config).await.unwrap();
        streams.run_until(streams.running()).await.unwrap();
        assert_eq!(streams.warnings(), Vec::from_iter(ignored.map(|key| KeyWarning::WithoutEffect(key.to_owned()))));
    }
    for (topic, expected) in
        [("counts-changelog", ["compact,delete", "8000000"]), ("counts-repartition", ["delete", "9000000"])]
    {
        let resource = ConfigResource::topic(app.topic(topic));
        let entries =
            app.admin().describe_configs([resource], DescribeConfigs::default()).await.pop_first().unwrap().1.unwrap();
        let value = |key: &str| entries.iter().find(|entry| entry.name == key).unwrap().value.clone().unwrap();
        assert_eq!(["cleanup.policy", "retention.ms"].map(value), expected);
    }
}
