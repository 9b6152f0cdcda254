//! Tables: expiry, caches, several partitions and JSON.

use serde::{Deserialize, Serialize};
use vltava_streams::codec::{Codec, CodecError, Field, I64, Ignore, Json, Opt, Str};
use vltava_streams::testing::{TestDriver, TestOptions, TestTopic};
use vltava_streams::{ErrorHandler, Materialized, Suppress, Topology};

use crate::{ms, read, send};

fn cached() -> TestOptions {
    TestOptions::default().cache_bytes(1 << 20)
}

#[test]
fn word_count_spreads_words_over_partitions() {
    let topology = Topology::new("word-count");
    topology
        .stream("lines", Ignore, Str)
        .flat_map(|_, line, words| line.split(' ').for_each(|word| words.emit_ref(word, word)))
        .group_by_key(Str, Str)
        .count("counts")
        .to("word-counts", Str, I64);
    let mut driver = TestDriver::with_options(&topology, TestOptions::default().partitions(3)).unwrap();
    driver.send(&TestTopic::new("lines", Ignore, Str), (), "to be or not to be", 0).unwrap();
    assert_eq!(driver.stores().key_value("counts").unwrap().get(&"be".to_owned()).unwrap(), Some(2_i64));
    let results = driver.records("word-counts");
    assert_eq!(results.len(), 6);
    for record in results {
        assert_eq!(record.partition, vltava_client::partition_for_key(&record.key.unwrap(), 3));
    }
}

#[test]
fn expired_rows_are_deleted_and_start_again() {
    let topology = Topology::new("app");
    let store = Materialized::new("counts").expire_after(ms(100)).emit_every_update();
    topology.stream("in", Str, Str).group_by_key(Str, Str).count(store).map_values(i64::to_string).to("out", Str, Str);
    let mut driver = TestDriver::with_options(&topology, cached()).unwrap();
    send(&mut driver, "in", "a=x@0 b=x@50 b=x@100 a=x@120");
    assert_eq!(read(&mut driver, "out"), "a=1@0 b=1@50 b=2@100 a=-@100 a=1@120");
}

#[test]
fn cache_holds_results_and_queries_back_until_the_commit() {
    let topology = Topology::new("app");
    topology
        .stream("in", Str, Str)
        .group_by_key(Str, Str)
        .count("counts")
        .map_values(i64::to_string)
        .to("out", Str, Str);
    let mut driver = TestDriver::with_options(&topology, cached()).unwrap();
    let counts = driver.stores().key_value::<String, i64>("counts").unwrap();
    send(&mut driver, "in", "a=x@0 b=x@1 c=x@2 a=x@3");
    assert_eq!((read(&mut driver, "out"), counts.all().unwrap()), (String::new(), Vec::new()));
    driver.commit().unwrap();
    assert_eq!(read(&mut driver, "out"), "b=1@1 c=1@2 a=2@3");
    let (a, b) = ("a".to_owned(), "b".to_owned());
    assert_eq!(counts.range(a.clone()..=b.clone(), 10).unwrap(), [(a, 2), (b, 1)]);
}

#[test]
fn join_of_cached_aggregates_can_be_aggregated_again() {
    let topology = Topology::new("app");
    let [left, right] =
        ["left", "right"].map(|name| topology.stream(name, Str, Str).group_by_key(Str, Str).count(name));
    let products =
        left.join(&right, |left, right| left * right).group_by(Str, I64, |_, product| ("all".to_owned(), *product));
    products.reduce("total", |total, product| *total += product, |total, product| *total -= product);
    let mut driver = TestDriver::with_options(&topology, cached()).unwrap();
    for _ in 0..3 {
        send(&mut driver, "left", "a=x@0");
        send(&mut driver, "right", "a=x@0");
        driver.commit().unwrap();
    }
    assert_eq!(driver.stores().key_value("total").unwrap().get(&"all".to_owned()).unwrap(), Some(9_i64));
}

#[derive(Clone, Serialize, Deserialize)]
struct Order {
    customer: String,
    cents: i64,
}

#[test]
fn foreign_key_join_crosses_partitions() {
    let topology = Topology::new("app");
    let orders = topology.table::<String, Order>("orders", "orders", Str, Json);
    let customers = topology.table("customers", "customers", Str, Str);
    orders
        .join_by_foreign_key(
            &customers,
            "buyer",
            |_, order| order.customer.clone(),
            |order, name| format!("{name}:{}", order.cents),
        )
        .materialize("sales", Str);
    let mut driver = TestDriver::with_options(&topology, TestOptions::default().partitions(4)).unwrap();
    for cents in 0..8 {
        let order = Order { customer: format!("c{}", cents % 2), cents };
        driver.send(&TestTopic::<String, Order>::new("orders", Str, Json), format!("o{cents}"), order, 0).unwrap();
    }
    send(&mut driver, "customers", "c0=Ann@1 c1=Bo@1 c1=-@2 c0=Eve@3");
    let sales = driver.stores().key_value::<String, String>("sales").unwrap().all().unwrap();
    assert_eq!(sales.into_iter().map(|(_, sale)| sale).collect::<Vec<_>>(), ["Eve:0", "Eve:2", "Eve:4", "Eve:6"]);
}

#[test]
fn repartition_keeps_null_keys_for_a_left_join() {
    let topology = Topology::new("app");
    let table = topology.table("table", "table", Str, Str);
    let stream = topology.stream("in", Opt(Str), Str).repartition("moved", Opt(Str), Str);
    stream.left_join_table(&table, |value, row| format!("{value}{}", row.is_some())).to("out", Opt(Str), Str);
    let mut driver = TestDriver::new(&topology).unwrap();
    send(&mut driver, "in", "-=x@0");
    assert_eq!(read(&mut driver, "out"), "-=xfalse@0");
}

#[test]
fn full_suppression_buffer_can_stop_the_task() {
    let topology = Topology::new("app");
    topology
        .table("in", "rows", Str, Str)
        .suppress("held", Suppress::until_time_limit(ms(100)).max_records(1).stop_when_full());
    let mut driver = TestDriver::new(&topology).unwrap();
    send(&mut driver, "in", "a=x@0 a=y@1");
    let error = driver.send(&TestTopic::new("in", Str, Str), "b", "x", 2).unwrap_err();
    assert_eq!(error.to_string(), "suppression buffer held is full; raise its limit or let it emit early");
}

#[test]
fn transformed_values_use_a_store_once_for_each_change() {
    let topology = Topology::new("app");
    let previous = topology.key_value_store::<String, String>("previous", Str, Str);
    let rows = topology.table::<String, String>("in", "rows", Str, Str);
    let steps = rows.transform_values(&[&previous.clone()], move |cx, key, value| {
        let Some(value) = value else { return Ok(None) };
        let before = previous.get(cx, key)?.unwrap_or_default();
        previous.put(cx, key, value)?;
        Ok(Some(format!("{before}>{value}")))
    });
    steps.to("out", Str, Str);
    let probes = topology.stream::<String, String>("probes", Str, Str);
    probes.join_table(&steps.materialize("steps", Str), |_, step| step.clone()).to("found", Str, Str);
    let mut driver = TestDriver::new(&topology).unwrap();
    send(&mut driver, "in", "a=x@1 a=y@2 b=z@3 b=-@4");
    send(&mut driver, "probes", "a=?@5 a=?@6 b=?@7");
    assert_eq!(read(&mut driver, "out"), "a=>x@1 a=x>y@2 b=>z@3 b=-@4");
    assert_eq!(read(&mut driver, "found"), "a=x>y@5 a=x>y@6");
}

#[test]
fn a_null_aggregate_starts_again_with_and_without_a_cache() {
    for cache_bytes in [0, 1 << 20] {
        let topology = Topology::new("app");
        let add = |text: &mut Option<String>, _: &String, value: &String| {
            *text = text.take().filter(|_| value != "end").map(|text| text + value);
        };
        let grouped = topology.stream("in", Str, Str).group_by_key(Str, Str);
        grouped.aggregate("texts", Opt(Str), || Some(String::new()), add);
        let options = TestOptions::default().cache_bytes(cache_bytes);
        let mut driver = TestDriver::with_options(&topology, options).unwrap();
        send(&mut driver, "in", "a=x@1 a=end@2 a=y@3");
        driver.commit().unwrap();
        let stored = driver.stores().key_value::<String, Option<String>>("texts").unwrap().get(&"a".to_owned());
        assert_eq!(stored.unwrap(), Some(Some("y".to_owned())), "with a cache of {cache_bytes} bytes");
    }
}

#[test]
fn a_key_that_is_too_long_for_the_disk_stays_out_of_the_changelog() {
    let topology = Topology::new("app");
    topology.table::<String, String>("in", "rows", Str, Str);
    let mut driver = TestDriver::new(&topology).unwrap();
    let input = TestTopic::new("in", Str, Str);
    driver.send(&input, "k".repeat(65_000), "v", 0).unwrap();
    let error = driver.send(&input, "k".repeat(65_001), "v", 0).unwrap_err().to_string();
    assert!(error.contains("topic in, partition 0, offset 1") && error.contains("too long"), "{error}");
    assert_eq!(driver.records("app-rows-changelog").len(), 1);
}

/// The last result of a join with counts that pass a filter, after two commits.
fn last_joined(options: TestOptions, is_by_foreign_key: bool, inputs: [&[&str]; 2]) -> String {
    let topology = Topology::new("app");
    let single = |name| topology.stream(name, Str, Str).group_by_key(Str, Str).count(name).filter(|_, n| *n == 1);
    let joined = match is_by_foreign_key {
        true => topology.table("left", "left", Str, Str).join_by_foreign_key(
            &single("right"),
            "by-key",
            |key, _| Some(key.clone()),
            |_, _| "row".to_owned(),
        ),
        false => single("left").join(&single("right"), |_, _| "row".to_owned()),
    };
    joined.to("out", Str, Str);
    let mut driver = TestDriver::with_options(&topology, options).unwrap();
    for topics in inputs {
        topics.iter().for_each(|topic| send(&mut driver, topic, "a=x@0"));
        driver.commit().unwrap();
    }
    read(&mut driver, "out").rsplit(' ').next().unwrap().to_owned()
}

#[test]
fn caches_do_not_change_the_last_result_of_a_join() {
    let cases: [(bool, [&[&str]; 2]); 2] =
        [(false, [&["left", "right"], &["left", "right"]]), (true, [&["right", "left", "right"], &[]])];
    for (is_by_foreign_key, inputs) in cases {
        assert_eq!(last_joined(TestOptions::default(), is_by_foreign_key, inputs), "a=-@0");
        assert_eq!(last_joined(cached(), is_by_foreign_key, inputs), "a=-@0");
    }
}

struct RejectsBad;

impl Codec<String> for RejectsBad {
    fn encode(&self, field: &Field, value: &String, out: &mut Vec<u8>) -> Result<(), CodecError> {
        if value == "bad" { Err(CodecError::invalid("it is bad")) } else { Str.encode(field, value, out) }
    }

    fn decode(&self, field: &Field, bytes: &[u8]) -> Result<String, CodecError> {
        Str.decode(field, bytes)
    }
}

#[test]
fn a_key_that_a_store_cannot_encode_goes_to_the_error_handler() {
    let topology = Topology::new("app");
    let counts = topology.stream("in", Str, Str).group_by_key(RejectsBad, Str).count("counts");
    counts.map_values(i64::to_string).to("out", Str, Str);
    let options = TestOptions::default().error_handler(ErrorHandler::skip());
    let mut driver = TestDriver::with_options(&topology, options).unwrap();
    send(&mut driver, "in", "bad=x@0 a=x@1");
    assert_eq!(read(&mut driver, "out"), "a=1@1");
}
