//! Crashes of instances and brokers, and corrupt stores.

use std::path::PathBuf;

use super::*;
use vltava_client::OffsetSpec;
use vltava_streams::testing::{TestDriver, TestTopic};

const ROUNDS: usize = 6;
const LINES_PER_ROUND: usize = 60;

/// Every update of every count must be written exactly once, as in the test driver.
async fn survives_kills(seed: u64, protocol: GroupProtocol) {
    let builder =
        BROKER_SETTINGS.iter().fold(TestCluster::combined(3), |builder, (key, value)| builder.set(key, value));
    let session_timeout_ms = (2_000 + testkit::stall_allowance_ms()).to_string();
    let mut cluster = builder.set("broker.session.timeout.ms", &session_timeout_ms).start().await;
    let app = App::on(cluster.bootstrap_servers());
    app.create_in_cluster(&cluster, &[("lines", 3), ("totals", 2)]).await;
    let topology = || app.word_count(Materialized::new("counts").emit_every_update());
    let start = async |index: usize| {
        let config = app.config(&index.to_string()).exactly_once().threads(index + 1).group_protocol(protocol);
        Streams::start(topology(), config).await.unwrap()
    };
    let (random, lines) = (runtime::Random::seeded(seed), lines(seed, ROUNDS * LINES_PER_ROUND));
    let mut instances = [start(0).await, start(1).await];
    let broker_round = 1 + random.next_u64() as usize % (ROUNDS - 1);
    for (round, lines) in lines.chunks(LINES_PER_ROUND).enumerate() {
        let processed = || instances.iter().map(|streams| streams.metrics().processed).sum::<u64>();
        let before = processed();
        app.produce_lines(lines).await;
        wait_until("the instances are processing", async || processed(), |it| *it > before).await;
        tokio::time::sleep(Duration::from_millis(random.next_u64() % 60)).await;
        let index = random.next_u64() as usize % 2;
        if round == broker_round {
            let broker = 1 + (random.next_u64() % 3) as i32;
            cluster.kill(broker).await;
            cluster.start(&[broker]).await;
        }
        match random.next_u64() % 4 {
            // The last commit may fail while a broker recovers.
            0 => drop(instances[index].close().await),
            _ => instances[index].abort().await,
        }
        instances[index] = start(index).await;
    }

    let mut driver = TestDriver::new(&topology()).unwrap();
    let input = TestTopic::new(&app.topic("lines"), Ignore, Str);
    lines.iter().for_each(|line| driver.send(&input, (), line.as_str(), 0).unwrap());
    let expected = driver.read(&TestTopic::new(&app.topic("totals"), Str, I64)).unwrap();
    let mut expected: Vec<(String, i64)> = expected.into_iter().map(|(word, total, _)| (word, total)).collect();
    app.read("totals", |records| records.len() >= expected.len()).await;
    eventually("no input is left", async || {
        instances.iter().all(|streams| streams.metrics().tasks.iter().all(|task| task.lag == Some(0)))
    })
    .await;
    for streams in &instances {
        streams.close().await.unwrap();
    }
    let mut found: Vec<_> = app.read("totals", |_| true).await.iter().map(count).collect();
    // The sort is stable, so the order of each word's updates is compared too.
    found.sort_by(|a, b| a.0.cmp(&b.0));
    expected.sort();
    assert_eq!(found, expected, "seed {seed}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn exactly_once_survives_kills_of_instances_and_brokers() {
    survives_kills(1, GroupProtocol::Auto).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "repeats the test with more seeds and both protocols"]
async fn exactly_once_survives_kills_under_more_seeds() {
    for seed in 2..8 {
        survives_kills(seed, if seed % 2 == 0 { GroupProtocol::Classic } else { GroupProtocol::Streams }).await;
    }
}

fn files(path: PathBuf) -> Vec<PathBuf> {
    match std::fs::read_dir(&path) {
        Ok(entries) => entries.flat_map(|entry| files(entry.unwrap().path())).collect(),
        Err(_) => vec![path],
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn stores_are_kept_after_a_crash_and_rebuilt_after_corruption() {
    let app = App::new().await;
    app.create(&[("lines", 2), ("totals", 1)]).await;
    let lines = lines(3, 200);
    let run = async |lines: &[String], new: usize| {
        let streams = Streams::start(app.word_count("counts".into()), app.config("a").exactly_once()).await.unwrap();
        app.produce_lines(&lines[lines.len() - new..]).await;
        eventually_eq("the store has the counts", async || stored(&streams), Some(totals(lines))).await;
        streams.abort().await;
        streams.metrics().restored
    };
    assert_eq!(run(&lines[..100], 100).await, 0);
    assert_eq!(run(&lines[..150], 50).await, 0);
    for path in files(app.directory.path().join("a").join(&app.id).join("stores")) {
        std::fs::write(path, [0x5a; 100]).unwrap();
    }
    assert!(run(&lines, 50).await >= totals(&lines[..150]).len() as u64);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn corruption_that_a_query_finds_rebuilds_the_store() {
    let app = App::new().await;
    app.create(&[("lines", 1), ("totals", 1)]).await;
    let lines: Vec<String> = (0..1500).map(|number| format!("{number:0200}")).collect();
    app.produce_lines(&lines).await;
    let mut config = app.config("a").exactly_once();
    config.disk_memory_bytes = 1 << 20;
    let tables = || {
        let is_table = |path: &PathBuf| path.parent().is_some_and(|parent| parent.ends_with("keyspaces/1/tables"));
        files(app.directory.path().to_owned()).into_iter().filter(is_table).collect::<Vec<_>>()
    };
    let streams = Streams::start(app.word_count("counts".into()), config.clone()).await.unwrap();
    eventually_eq("the store has the counts", async || stored(&streams), Some(totals(&lines))).await;
    wait_until("a table is written", async || tables(), |it| !it.is_empty()).await;
    streams.close().await.unwrap();

    // The middle of a table holds data blocks, which are not read when the database opens.
    for path in tables() {
        let mut bytes = std::fs::read(&path).unwrap();
        let middle = bytes.len() / 2;
        bytes.iter_mut().skip(middle).take(8).for_each(|byte| *byte ^= 0xff);
        std::fs::write(path, bytes).unwrap();
    }
    let streams = Streams::start(app.word_count("counts".into()), config).await.unwrap();
    eventually_eq("the store has the counts again", async || stored(&streams), Some(totals(&lines))).await;
    streams.close().await.unwrap();
    assert!(streams.metrics().restored >= lines.len() as u64);
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn crash_before_a_commit_counts_nothing_twice_by_default() {
    simulate();
    let app = App::new().await;
    app.create(&[("lines", 1)]).await;
    let start = async |interval| {
        let topology = Topology::new(&app.id);
        let lines = topology.stream::<String, String>(app.topic("lines"), Str, Str);
        lines.group_by_key(Str, Str).count("counts");
        let mut config = app.default_config("a").commit_interval(interval);
        config.cache_bytes = 0;
        Streams::start(topology, config).await.unwrap()
    };
    let streams = start(Duration::from_mins(10)).await;
    app.produce_lines(&["x"]).await;
    eventually_eq("the first record is committed", async || stored(&streams), Some(totals(&["x"]))).await;
    let changelog = [(TopicPartition::new(app.topic("counts-changelog").as_str(), 0), OffsetSpec::Latest)];
    let end = async || {
        let mut ends = app.admin().list_offsets(changelog.clone(), IsolationLevel::ReadUncommitted).await;
        ends.pop_first().unwrap().1.unwrap().offset
    };
    // The marker of the first transaction must not be taken for the second record.
    app.read("counts-changelog", |records| records.len() == 1).await;
    let before = end().await;
    app.produce_lines(&["x"]).await;
    eventually("the changelog is ahead of the commit", async || end().await > before).await;
    streams.abort().await;

    app.produce_lines(&["y"]).await;
    let streams = start(Duration::from_millis(50)).await;
    eventually_eq("the counts are exact", async || stored(&streams), Some(totals(&["x x y"]))).await;
    streams.close().await.unwrap();
}
