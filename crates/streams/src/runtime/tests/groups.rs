//! Both group protocols: a word count, scaling out, standbys, routing and failover.

use super::*;
use crate::State;

async fn counts_words_and_restarts(app: App, protocol: GroupProtocol) {
    app.create(&[("lines", 3), ("totals", 2)]).await;
    let lines = lines(1, 200);
    app.produce_lines(&lines[..100]).await;
    let mut config = app.config("a").threads(2).group_protocol(protocol);
    config.purge_interval = Duration::from_millis(50);
    let streams = Streams::start(app.word_count("counts".into()), config.clone()).await.unwrap();
    app.expect_totals(&lines[..100]).await;
    eventually("the store has the counts", async || stored(&streams) == Some(totals(&lines[..100]))).await;
    eventually("the repartition topic is purged", async || app.read("counts-repartition", |_| true).await.is_empty())
        .await;
    streams.close().await.unwrap();
    assert_eq!((streams.state(), stored(&streams)), (State::Stopped, None));
    assert!(streams.metrics().to_string().contains("vltava_streams_processed_records_total 400\n"));

    app.produce_lines(&lines[100..]).await;
    let streams = Streams::start(app.word_count("counts".into()), config).await.unwrap();
    app.expect_totals(&lines).await;
    streams.close().await.unwrap();
    assert_eq!((streams.metrics().processed, streams.metrics().restored), (400, 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn word_count_runs_in_a_streams_group() {
    counts_words_and_restarts(App::new().await, GroupProtocol::Streams).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn word_count_falls_back_to_a_classic_group() {
    let app = App::with(&[("group.coordinator.rebalance.protocols", "classic,consumer")]).await;
    let protocol = if app.broker.is_some() { GroupProtocol::Auto } else { GroupProtocol::Classic };
    counts_words_and_restarts(app, protocol).await;
}

async fn scales_out_and_fails_over(protocol: GroupProtocol) {
    let app = App::with(&[("group.streams.session.timeout.ms", "3000")]).await;
    app.create(&[("lines", 4), ("totals", 1)]).await;
    let start = async |name: &str| {
        let config =
            app.config(name).exactly_once().standby_replicas(1).application_server(format!("{name}.invalid:80"));
        let mut config = config.group_protocol(protocol);
        config.consumer.session_timeout = Duration::from_secs(if app.broker.is_some() { 3 } else { 6 });
        Streams::start(app.word_count(Materialized::new("counts").in_memory()), config).await.unwrap()
    };
    let (lines, a) = (lines(2, 300), start("a").await);
    app.produce_lines(&lines[..100]).await;
    app.expect_totals(&lines[..100]).await;

    let b = start("b").await;
    app.produce_lines(&lines[100..200]).await;
    let expected = totals(&lines[..200]);
    let is_found_through = |streams: &Streams, (word, total): (&String, &i64)| {
        let location = streams.locate("counts", word, Str).unwrap();
        let (owner, standby) = match location.active.as_deref() {
            Some("a.invalid:80") => (&a, "b.invalid:80"),
            _ => (&b, "a.invalid:80"),
        };
        let found = owner.stores().key_value("counts").unwrap().get(word).ok().flatten();
        found == Some(*total) && location.standbys == [standby] && location.is_local == std::ptr::eq(streams, owner)
    };
    eventually("both instances have half the tasks and find each key", async || {
        [&a, &b].into_iter().all(|streams| {
            let is_caught_up = streams.metrics().tasks.iter().all(|task| task.lag == Some(0));
            is_caught_up
                && tasks(streams, TaskState::Running) == 4
                && expected.iter().all(|it| is_found_through(streams, it))
        })
    })
    .await;
    assert_eq!(b.hosts("counts").unwrap(), ["a.invalid:80", "b.invalid:80"]);
    assert_eq!(tasks(&a, TaskState::Standby) + tasks(&b, TaskState::Standby), 4);

    let restored = b.metrics().restored;
    drop(a);
    eventually("the other instance has all tasks", async || tasks(&b, TaskState::Running) == 8).await;
    assert_eq!(stored(&b), Some(expected));
    let replayed = b.metrics().restored - restored;
    assert!(replayed < 40, "the standbys were promoted, but {replayed} records were replayed");
    app.produce_lines(&lines[200..]).await;
    app.expect_totals(&lines).await;
    b.close().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn streams_group_scales_out_and_promotes_standbys() {
    scales_out_and_fails_over(GroupProtocol::Streams).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn classic_group_scales_out_and_promotes_standbys() {
    scales_out_and_fails_over(GroupProtocol::Classic).await;
}
