//! Wrong topics, a locked directory, records that fail, and panics.

use super::*;
use vltava_client::CompressionType;
use vltava_streams::{ErrorHandler, State};

#[tokio::test(flavor = "local", start_paused = true)]
async fn start_names_missing_topics_unequal_partitions_and_a_locked_directory() {
    simulate();
    let app = App::new().await;
    app.create(&[("orders", 2), ("prices", 3), ("totals", 1)]).await;
    let error = Streams::start(app.word_count("counts".into()), app.config("a")).await.unwrap_err();
    assert!(matches!(&error, StreamsError::MissingSourceTopics(names) if *names == [app.topic("lines")]), "{error}");

    let topology = Topology::new(&app.id);
    let prices = topology.table::<String, String>(&app.topic("prices"), "price-rows", Str, Str);
    topology
        .stream::<String, String>(app.topic("orders").as_str(), Str, Str)
        .join_table(&prices, |_, _| ())
        .for_each(|_, _| {});
    let error = Streams::start(topology, app.config("a")).await.unwrap_err().to_string();
    assert!(
        error.contains("orders has 2") && error.contains("prices has 3") && error.contains("Repartition"),
        "{error}"
    );

    app.create(&[("lines", 1)]).await;
    let streams = Streams::start(app.word_count("counts".into()), app.config("a")).await.unwrap();
    let error = Streams::start(app.word_count("counts".into()), app.config("a")).await.unwrap_err().to_string();
    assert!(error.contains(&app.id) && error.contains("locked") && error.contains("state.dir"), "{error}");
    streams.close().await.unwrap();
}

/// Copies numbers from `in` to `out`, and panics at `poison`.
fn copy(app: &App, poison: i64) -> Topology {
    let topology = Topology::new(&app.id);
    topology
        .stream::<String, i64>(app.topic("in").as_str(), Str, I64)
        .peek(move |_, number| assert_ne!(*number, poison, "poison"))
        .to(&app.topic("out"), Str, I64);
    topology
}

async fn copied(app: &App, at_least: usize) -> Vec<i64> {
    app.read("out", |records| records.len() >= at_least).await.iter().map(|record| count(record).1).collect()
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn an_undecodable_record_stops_the_instance_or_becomes_a_dead_letter() {
    simulate();
    let app = App::new().await;
    app.create(&[("in", 1), ("out", 1), ("dead", 1)]).await;
    app.produce("in", &[("k", &1_i64.to_be_bytes(), 0), ("k", b"two", 0), ("k", &3_i64.to_be_bytes(), 0)]).await;
    let streams = Streams::start(copy(&app, 0), app.config("a").exactly_once()).await.unwrap();
    let error = failure(&streams).await.to_string();
    assert!(error.contains(&format!("topic {}, partition 0, offset 1", app.topic("in"))), "{error}");
    assert_eq!(streams.state(), State::Failed);

    let config = app.config("a").exactly_once().error_handler(ErrorHandler::dead_letter(app.topic("dead")));
    let streams = Streams::start(copy(&app, 0), config).await.unwrap();
    assert_eq!(copied(&app, 2).await, [1, 3]);
    let letters = app.read("dead", |records| !records.is_empty()).await;
    assert_eq!(letters.iter().map(|letter| text(letter.value.as_deref())).collect::<Vec<_>>(), ["two"]);
    streams.close().await.unwrap();
    assert_eq!(streams.metrics().failed, 1);
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn a_panic_commits_nothing_after_the_last_transaction() {
    simulate();
    let app = App::new().await;
    app.create(&[("in", 1), ("out", 1)]).await;
    let numbers: Vec<_> = (1..=100_i64).map(i64::to_be_bytes).collect();
    app.produce("in", &numbers.iter().map(|number| ("k", &number[..], 0)).collect::<Vec<_>>()).await;
    let config = app.config("a").exactly_once().error_handler(ErrorHandler::skip());
    let streams = Streams::start(copy(&app, 90), config.clone().commit_interval(Duration::from_secs(9))).await.unwrap();
    let error = failure(&streams).await.to_string();
    assert!(error.contains("panic") && error.contains("offset 89") && error.contains("poison"), "{error}");
    assert!(copied(&app, 0).await.len() < 90);

    let streams = Streams::start(copy(&app, 0), config).await.unwrap();
    assert_eq!(copied(&app, 100).await, Vec::from_iter(1..=100));
    streams.close().await.unwrap();
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn a_result_that_the_broker_rejects_stops_the_instance_without_a_commit() {
    simulate();
    let app = App::new().await;
    app.create(&[("in", 1)]).await;
    let out = NewTopic::new(app.topic("out"), 1, 1).config("max.message.bytes", "200");
    app.admin().create_topics([out], Execution::Apply).await.into_values().for_each(|outcome| drop(outcome.unwrap()));
    app.produce("in", &[(&"k".repeat(300), &1_i64.to_be_bytes(), 0)]).await;
    // Each run meets the record again, so none has committed it.
    for config in [app.config("a"), app.config("a").exactly_once(), app.config("a")] {
        let error = failure(&Streams::start(copy(&app, 0), config).await.unwrap()).await.to_string();
        assert!(error.contains(&app.topic("out")) && error.contains("MESSAGE_TOO_LARGE"), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_rejected_result_among_many_of_one_record_stops_the_instance_without_a_commit() {
    let app = App::new().await;
    app.create(&[("lines", 1)]).await;
    let out = NewTopic::new(app.topic("out"), 1, 1).config("max.message.bytes", "200");
    app.admin().create_topics([out], Execution::Apply).await.into_values().for_each(|outcome| drop(outcome.unwrap()));
    app.produce_lines(&["line"]).await;
    for mut config in [app.config("a"), app.config("a").exactly_once(), app.config("a")] {
        config.error_handler = ErrorHandler::skip();
        // Only the broker can tell that a compressed record is too large.
        config.producer = config.producer.max_request_size(8_usize << 20).compression(CompressionType::Lz4);
        let topology = Topology::new(&app.id);
        let lines = topology.stream(app.topic("lines").as_str(), Ignore, Str);
        let results = lines.flat_map(|_, line, results| {
            [5 << 20, 1].into_iter().for_each(|bytes| results.emit(line.clone(), "x".repeat(bytes)));
        });
        results.to(&app.topic("out"), Str, Str);
        let error = failure(&Streams::start(topology, config).await.unwrap()).await.to_string();
        assert!(error.contains("MESSAGE_TOO_LARGE"), "{error}");
    }
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn records_of_an_aborted_transaction_are_not_processed() {
    simulate();
    let app = App::new().await;
    app.create(&[("in", 1), ("out", 1)]).await;
    let config = ProducerConfig { transactional_id: Some(app.topic("writer")), ..ProducerConfig::new(&*app.servers) };
    let (producer, topic, one) = (Producer::new(config).unwrap(), app.topic("in"), 1_i64.to_be_bytes());
    producer.init_transactions().await.unwrap();
    producer.begin_transaction().unwrap();
    producer.send(ProducerRecord::to(&topic).key("k").value(&one)).await.unwrap().await.unwrap();
    producer.abort_transaction().await.unwrap();
    app.produce("in", &[("k", &2_i64.to_be_bytes(), 0)]).await;

    let streams = Streams::start(copy(&app, 0), app.default_config("a")).await.unwrap();
    assert_eq!(copied(&app, 1).await, [2]);
    streams.close().await.unwrap();
}
