//! The order of inputs, global tables, asynchronous calls, early commits and timers.

use super::*;
use vltava_client::OffsetSpec;
use vltava_streams::{BoxError, Processor, ProcessorContext, Schedule, Timer};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn joins_see_tables_in_timestamp_order_and_global_tables_loaded() {
    let app = App::new().await;
    app.create(&[("orders", 1), ("prices", 1), ("units", 2), ("bills", 1)]).await;
    let prices: Vec<String> = (0..30).map(|price| price.to_string()).collect();
    app.produce("orders", &(0..30).map(|index| ("tea", &b"kg"[..], index * 2 + 1)).collect::<Vec<_>>()).await;
    for (part, prices) in prices.chunks(10).enumerate() {
        let times = (part as i64 * 20..).step_by(2);
        let records: Vec<_> = prices.iter().zip(times).map(|(price, time)| ("tea", price.as_bytes(), time)).collect();
        app.produce("prices", &records).await;
    }
    app.produce("units", &[("kg", b"kilogram", 1000), ("l", b"litre", 1000)]).await;

    let topology = Topology::new(&app.id);
    let table = topology.table::<String, String>(&app.topic("prices"), "price-rows", Str, Str);
    let units = topology.global_table::<String, String>(&app.topic("units"), "unit-rows", Str, Str);
    topology
        .stream::<String, String>(app.topic("orders").as_str(), Str, Str)
        .join_table(&table, |unit, price| (unit.clone(), price.clone()))
        .join_global(&units, |_, (unit, _)| unit.clone(), |(_, price), unit| format!("{price} per {unit}"))
        .map_values_async(4, |_, bill| {
            let bill = bill.clone();
            async move {
                tokio::time::sleep(Duration::from_millis(1)).await;
                Ok::<_, std::io::Error>(bill)
            }
        })
        .to(&app.topic("bills"), Str, Str);
    let mut config = app.config("a");
    // Each fetch returns one batch, so the table arrives later than the stream.
    config.consumer.max_partition_fetch_bytes = 1;
    let streams = Streams::start(topology, config).await.unwrap();
    let bills = app.read("bills", |records| records.len() >= 30).await;
    let expected: Vec<_> = prices.iter().map(|price| format!("{price} per kilogram")).collect();
    assert_eq!(bills.iter().map(|bill| text(bill.value.as_deref())).collect::<Vec<_>>(), expected);
    assert!(bills.iter().all(|bill| bill.headers.len() == 1 && bill.headers[0].key == "trace"));

    app.produce("units", &[("l", b"liter", 1001)]).await;
    let units = streams.stores().key_value::<String, String>("unit-rows").unwrap();
    eventually_eq("the global table is updated", async || units.get(&"l".into()).unwrap().unwrap(), "liter").await;
    assert!(streams.locate("unit-rows", &"l".to_owned(), Str).unwrap().is_local);
    streams.close().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn full_memory_commits_before_the_interval() {
    let app = App::new().await;
    app.create(&[("lines", 1), ("totals", 1)]).await;
    let mut config = app.config("a").commit_interval(Duration::from_hours(1));
    (config.cache_bytes, config.uncommitted_bytes) = (0, 1);
    let streams = Streams::start(app.word_count("counts".into()), config).await.unwrap();
    let lines = lines(4, 50);
    app.produce_lines(&lines).await;
    eventually_eq("the counts are committed", async || stored(&streams), Some(totals(&lines))).await;
    streams.close().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_results_of_one_record_are_produced_before_all_of_them_exist() {
    const RESULTS: usize = 6000;
    for is_exactly_once in [false, true] {
        let app = App::new().await;
        app.create(&[("lines", 1), ("out", 1)]).await;
        let (topology, (resume, resumed)) = (Topology::new(&app.id), std::sync::mpsc::channel::<()>());
        let resumed = parking_lot::Mutex::new(resumed);
        let lines_in = topology.stream(app.topic("lines").as_str(), Ignore, Str);
        let results = lines_in.flat_map(move |_, line, results| {
            (0..RESULTS).for_each(|number| results.emit(number.to_string(), line.clone()));
            let _ = resumed.lock().recv();
        });
        results.to(&app.topic("out"), Str, Str);
        let mut config = if is_exactly_once { app.config("a").exactly_once() } else { app.config("a") };
        // The test keeps the transaction open. If that timed out, the results would be produced again.
        config.producer.transaction_timeout = 2 * DEADLINE;
        let streams = Streams::start(topology, config).await.unwrap();
        app.produce_lines(&["x".repeat(1000)]).await;
        let (admin, out) = (app.admin(), TopicPartition::new(app.topic("out").as_str(), 0));
        eventually("the first results are written", async || {
            let ends = admin.list_offsets([(out.clone(), OffsetSpec::Latest)], IsolationLevel::ReadUncommitted).await;
            ends[&out].as_ref().is_ok_and(|end| end.offset > Some(0))
        })
        .await;
        drop(resume);
        let records = app.read("out", |records| records.len() >= RESULTS).await;
        assert!(records.iter().map(|it| text(it.key.as_deref())).eq((0..RESULTS).map(|number| number.to_string())));
        streams.clone().close().await.unwrap();
        assert_eq!(streams.metrics().produced, RESULTS as u64);
    }
}

fn session_timeout_ms() -> u64 {
    3_000 + testkit::stall_allowance_ms()
}

/// Emits a record on each tick of the wall clock, and takes longer than a session for each input record.
struct Ticker;

impl Processor<(), String> for Ticker {
    type Key = String;
    type Value = String;

    fn init(&mut self, cx: &mut ProcessorContext<'_, String, String>) -> Result<(), BoxError> {
        cx.schedule(Schedule::wall_clock(Duration::from_millis(20)));
        Ok(())
    }

    fn process(
        &mut self,
        cx: &mut ProcessorContext<'_, String, String>,
        _: &(),
        line: &String,
    ) -> Result<(), BoxError> {
        std::thread::sleep(Duration::from_millis(session_timeout_ms() + 1_000));
        cx.forward(line, line);
        Ok(())
    }

    fn punctuate(&mut self, cx: &mut ProcessorContext<'_, String, String>, _: Timer) -> Result<(), BoxError> {
        cx.forward(&"tick".to_owned(), &String::new());
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn timers_fire_without_input_and_a_busy_thread_stays_in_the_group() {
    let app = App::with(&[("group.streams.session.timeout.ms", &session_timeout_ms().to_string())]).await;
    app.create(&[("lines", 1), ("out", 1)]).await;
    let topology = Topology::new(&app.id);
    topology.stream(app.topic("lines"), Ignore, Str).process(&[], || Ticker).to(&app.topic("out"), Str, Str);
    let streams = Streams::start(topology, app.config("a")).await.unwrap();
    app.read("out", |ticks| ticks.len() >= 3).await;
    app.produce_lines(&["slow"]).await;
    app.read("out", |records| records.iter().any(|record| text(record.key.as_deref()) == "slow")).await;
    streams.close().await.unwrap();
    assert_eq!((streams.metrics().processed, streams.metrics().recoveries), (1, 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn offset_reset_applies_once_and_only_to_source_topics() {
    use vltava_client::OffsetReset::{ByDuration, Latest};

    for (reset, kept) in [(Latest, &["new"][..]), (ByDuration(Duration::from_hours(1)), &["recent", "new"][..])] {
        let app = App::new().await;
        app.create(&[("lines", 1), ("totals", 1)]).await;
        app.produce("lines", &[("k", b"old", -7_200_000), ("k", b"recent", 0)]).await;
        let mut config = app.config("a");
        config.consumer.offset_reset = reset;
        let streams = Streams::start(app.word_count("counts".into()), config.clone()).await.unwrap();
        eventually_eq("the tasks run", async || tasks(&streams, TaskState::Running), 2).await;
        streams.close().await.unwrap();

        app.produce_lines(&["new"]).await;
        let streams = Streams::start(app.word_count("counts".into()), config).await.unwrap();
        app.expect_totals(kept).await;
        streams.close().await.unwrap();
    }
}
