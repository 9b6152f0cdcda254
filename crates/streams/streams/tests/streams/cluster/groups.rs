//! Both group protocols: a word count, scaling out, standbys, routing and failover.

use super::*;
use vltava_streams::{QueryError, State};

async fn counts_words_and_restarts(app: App, protocol: GroupProtocol) {
    app.create(&[("lines", 3), ("totals", 2)]).await;
    let lines = lines(1, 200);
    app.produce_lines(&lines[..100]).await;
    let mut config = app.config("a").threads(2).group_protocol(protocol);
    config.purge_interval = Duration::from_millis(50);
    let streams = Streams::start(app.word_count("counts".into()), config.clone()).await.unwrap();
    app.expect_totals(&lines[..100]).await;
    eventually_eq("the store has the counts", async || stored(&streams), Some(totals(&lines[..100]))).await;
    wait_until(
        "the repartition topic is purged",
        async || app.read("counts-repartition", |_| true).await,
        |it| it.is_empty(),
    )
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

#[tokio::test(flavor = "local", start_paused = true)]
async fn word_count_falls_back_to_a_classic_group() {
    simulate();
    let app = App::with(&[("group.coordinator.rebalance.protocols", "classic,consumer")]).await;
    let protocol = if app.broker.is_some() { GroupProtocol::Auto } else { GroupProtocol::Classic };
    counts_words_and_restarts(app, protocol).await;
}

async fn scales_out_and_fails_over(protocol: GroupProtocol) {
    let app = App::new().await;
    app.create(&[("lines", 4), ("totals", 1)]).await;
    let start = async |name: &str| {
        let config =
            app.config(name).exactly_once().standby_replicas(1).application_server(format!("{name}.invalid:80"));
        let mut config = config.group_protocol(protocol);
        // An external cluster runs on the real clock.
        if app.broker.is_none() {
            config.consumer.session_timeout = Duration::from_secs(6);
        }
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
    for word in expected.keys().map(String::as_str).chain(["absent"]).map(str::to_owned) {
        let found = b.stores().key_value::<String, i64>("counts").unwrap().get(&word);
        let is_local = b.locate_key("counts", &word).unwrap().is_local;
        assert_eq!(matches!(found, Err(QueryError::NotLocal { .. })), !is_local, "{word}: {found:?}");
    }
    assert_eq!(b.hosts("counts").unwrap(), ["a.invalid:80", "b.invalid:80"]);
    assert_eq!(tasks(&a, TaskState::Standby) + tasks(&b, TaskState::Standby), 4);

    let restored = b.metrics().restored;
    drop(a);
    eventually_eq("the other instance has all tasks", async || tasks(&b, TaskState::Running), 8).await;
    assert_eq!(stored(&b), Some(expected));
    let replayed = b.metrics().restored - restored;
    assert!(replayed < 40, "the standbys were promoted, but {replayed} records were replayed");
    app.produce_lines(&lines[200..]).await;
    app.expect_totals(&lines).await;
    b.close().await.unwrap();
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn streams_group_scales_out_and_promotes_standbys() {
    simulate();
    scales_out_and_fails_over(GroupProtocol::Streams).await;
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn classic_group_scales_out_and_promotes_standbys() {
    simulate();
    scales_out_and_fails_over(GroupProtocol::Classic).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_clone_keeps_the_instance_running_and_returns_the_output_of_its_work() {
    let app = App::new().await;
    app.create(&[("lines", 4), ("totals", 1)]).await;
    let first = Streams::start(app.word_count("counts".into()), app.config("a")).await.unwrap();
    let (streams, word) = (first.clone(), "be".to_owned());
    drop(first);
    let work = async {
        app.produce_lines(&["to be"]).await;
        app.expect_totals(&["to be"]).await;
        assert_eq!(streams.locate_key("counts", &word).unwrap(), streams.locate("counts", &word, Str).unwrap());
        streams.locate_key("counts", &7).unwrap_err().to_string()
    };
    let output = streams.run_with(work).await.unwrap().unwrap();
    assert!(output.starts_with("store counts is not a store with keys of type i32"), "{output}");
    assert_eq!(streams.run_with(std::future::pending::<()>()).await.unwrap(), None);
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn a_task_reads_a_partition_that_is_added_to_its_smaller_input() {
    simulate();
    let app = App::new().await;
    app.create(&[("wide", 2), ("narrow", 1), ("out", 1)]).await;
    let topology = Topology::new(&app.id);
    topology.stream(vec![app.topic("wide"), app.topic("narrow")], Str, Str).to(&app.topic("out"), Str, Str);
    let mut config = app.config("a");
    config.consumer.client.metadata_max_age = Duration::from_millis(100);
    let streams = Streams::start(topology, config).await.unwrap();
    eventually_eq("the tasks run", async || tasks(&streams, TaskState::Running), 2).await;
    let grown = [(app.topic("narrow"), vltava_client::NewPartitions { total: 2, assignments: None })];
    app.admin().create_partitions(grown.into(), Execution::Apply).await.into_values().for_each(Result::unwrap);
    let keys: Vec<String> = (0..20).map(|key| key.to_string()).collect();
    app.produce("narrow", &keys.iter().map(|key| (key.as_str(), &b"v"[..], 0)).collect::<Vec<_>>()).await;
    app.read("out", |records| records.len() == keys.len()).await;
    streams.close().await.unwrap();
}
