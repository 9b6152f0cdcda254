//! A value that is valid in its source reaches a column, whatever happens to its field's type and name.

use bytes::Bytes;
use data::decimal::has_same_digits;
use formats::schema::SchemaType;
use runtime::Random;
use serde_json::{Value, json};
use vltava_client::{ConsumerRecord, Header};

use super::formats::{encode, world};
use super::{PLACEHOLDER, TOPIC, World, append, record, seeds};
use crate::maintenance::merge_and_trim;
use crate::progress::Progress;

/// A type in Connect's JSON, a value of it, and that value as `to_json` reads it from a column of the same type.
pub(super) fn typed_values() -> Vec<(Value, Value, Value)> {
    let named = |kind: &str, name: &str| json!({"type": kind, "name": name});
    let decimal = |precision: &str, scale: &str| {
        let parameters = json!({"scale": scale, "connect.decimal.precision": precision});
        json!({"type": "bytes", "name": "org.apache.kafka.connect.data.Decimal", "parameters": parameters})
    };
    let list = |kind: &str| json!({"type": "array", "items": {"type": kind}});
    vec![
        (json!({"type": "int32"}), json!(7), json!(7)),
        (json!({"type": "int64"}), json!(i64::MAX), json!(i64::MAX)),
        (json!({"type": "float"}), json!(0.5), json!(0.5)),
        (json!({"type": "double"}), json!(0.1), json!(0.1)),
        (json!({"type": "boolean"}), json!(true), json!(true)),
        (json!({"type": "string"}), json!("01234"), json!("01234")),
        (json!({"type": "bytes"}), json!("YWI="), json!("ab")),
        (decimal("5", "2"), json!("BNI="), json!("12.34")),
        (decimal("6", "4"), json!("BNI="), json!("0.1234")),
        (named("int32", "io.debezium.time.Date"), json!(3), json!(3)),
        (named("int64", "io.debezium.time.MicroTimestamp"), json!(5), json!(5)),
        (named("string", "io.debezium.time.ZonedTimestamp"), json!("1970-01-01T00:00:01Z"), json!(1_000_000)),
        // MySQL's TIME can exceed a day.
        (named("int64", "io.debezium.time.MicroTime"), json!(90_000_000_000_i64), json!("25:00:00")),
        (list("int32"), json!([1, 2]), json!([1, 2])),
        (list("string"), json!(["a"]), json!(["a"])),
        (json!({"type": "struct", "fields": [{"field": "a", "type": "int32"}]}), json!({"a": 1}), json!({"a": 1})),
    ]
}

pub(super) fn envelope(kind: &Value, value: &Value) -> Vec<u8> {
    let mut field = kind.clone();
    field["field"] = "v".into();
    format!(r#"{{"schema":{},"payload":{}}}"#, json!({"type": "struct", "fields": [field]}), json!({"v": value})).into()
}

#[tokio::test(start_paused = true)]
async fn each_value_is_in_one_column_after_any_changes_of_its_type() {
    let types = typed_values();
    for seed in seeds(6) {
        let (world, random) = (World::new(seed, &[("partition.by", "none")], None), Random::seeded(!seed));
        let chosen: Vec<_> = (0..16).map(|_| &types[random.next_u64() as usize % types.len()]).collect();
        for commit in chosen.chunks(1 + seed as usize % 4) {
            world.commit_values(commit.iter().map(|(kind, value, _)| envelope(kind, value))).await;
        }
        merge_and_trim(&world.lake, &world.process(), TOPIC, None).await.unwrap();

        let rows = world.rows().await;
        assert_eq!(rows.len(), chosen.len());
        assert!(!world.columns().await.contains("v_"), "seed {seed}");
        for ((row, error), (kind, _, expected)) in rows.iter().zip(chosen) {
            let found: Vec<&Value> = row.as_object().unwrap().values().collect();
            // A number can be in a column of another number type, where a decimal is read as text.
            let text = |it: &Value| it.as_str().map_or(it.to_string(), str::to_owned);
            let is_number = |it: &Value| it.is_number() || text(it).contains('.') || text(it) == text(expected);
            let is_same_number = |it: &Value| {
                let [own, other] = [it, expected].map(|it| text(it).parse::<f64>().ok());
                is_number(it) && own.is_some() && own == other && has_same_digits(&text(it), &text(expected))
            };
            let as_text = match kind["name"].as_str().and_then(|name| name.rsplit('.').next()) {
                Some("Date") => "1970-01-04".to_owned(),
                Some("MicroTimestamp") => "1970-01-01T00:00:00.000005".to_owned(),
                Some("ZonedTimestamp") => "1970-01-01T00:00:01Z".to_owned(),
                _ => text(expected),
            };
            // Two lists have become a list of text before a third type has made that JSON.
            let is_list_of_text = |it: &Value| *expected == json!([1, 2]) && text(it) == r#"["1","2"]"#;
            let is_same = |it: &Value| it == expected || is_same_number(it) || *it == as_text || is_list_of_text(it);
            assert!(matches!(found[..], [only] if is_same(only)) && error.is_none(), "seed {seed}: {row} {error:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn rebuild_has_the_newest_type_only_if_all_values_stay_the_same() {
    let (text, number) = (json!({"type": "string"}), json!({"type": "int32"}));
    for (old, columns, values) in [("12", "v: int", json!([12, 3])), ("012", "v: string", json!(["012", "3"]))] {
        let world = World::new(1, &[], None);
        let log = [envelope(&text, &json!(old)), envelope(&number, &json!(3))];
        world.commit_values(log.clone()).await;
        assert_eq!(world.columns().await, "v: string");

        world.rebuild(&log).await;
        assert_eq!(world.columns().await, columns);
        assert_eq!(Value::from_iter(world.rows().await.into_iter().map(|(row, _)| row["v"].clone())), values);

        // Later records are not converted.
        world.commit_values([envelope(&text, &json!("4"))]).await;
        assert_eq!(world.rows().await[2].0, json!({"v": "4"}));
    }
}

#[tokio::test(start_paused = true)]
async fn declared_column_is_promoted_or_stops_the_table_at_a_value_that_it_cannot_hold() {
    let world = World::new(1, &[("columns", "v int")], None);
    let (long, text) = (json!({"type": "int64"}), json!({"type": "string"}));
    world.commit_values([envelope(&long, &json!(1)), envelope(&text, &json!("2"))]).await;
    assert_eq!(world.columns().await, "v: int");
    world.commit_values([envelope(&long, &json!(i64::MAX))]).await;
    let stop = world.commit_despite_stop(&[record(0, 3, None, Some(envelope(&text, &json!("x"))))]).await;
    assert!(stop.is_some_and(|cause| cause.contains("the columns v, v_string")));

    let expected = [json!({"v": 1}), json!({"v": 2}), json!({"v": i64::MAX}), json!({"v_string": "x"})];
    assert_eq!(world.rows().await, expected.map(|row| (row, None)));
}

#[tokio::test(start_paused = true)]
async fn rebuild_keeps_whole_numbers_and_fractions_in_one_column() {
    let world = World::new(1, &[], None);
    let log = [r#"{"price":10}"#, r#"{"price":10.5}"#, r#"{"price":11}"#].map(Vec::from);
    for value in &log {
        world.commit_values([value.clone()]).await;
    }
    assert_eq!(world.columns().await, "price: double");

    world.rebuild(&log).await;
    assert_eq!(world.rows().await, [10.0, 10.5, 11.0].map(|price| (json!({"price": price}), None)));
}

#[tokio::test]
async fn avro_alias_keeps_the_column_for_records_of_both_schemas() {
    let schema = |field: Value| json!({"type": "record", "name": "R", "fields": [field]}).to_string();
    let schemas = [
        schema(json!({"name": "name", "type": "int"})),
        schema(json!({"name": "title", "type": "long", "aliases": ["name"]})),
    ];
    let old = encode(SchemaType::Avro, &schemas, 1, json!({"name": 1}));
    let new = encode(SchemaType::Avro, &schemas, 2, json!({"title": 2}));
    for (log, titles) in [([&old, &new, &old], [1, 2, 1]), ([&new, &old, &new], [2, 1, 2])] {
        let world = world(SchemaType::Avro, &schemas).await;
        for value in log {
            world.commit_values([value.clone()]).await;
        }
        assert_eq!(world.columns().await, "title: long");
        // The merged file has the present name.
        merge_and_trim(&world.lake, &world.process(), TOPIC, None).await.unwrap();
        assert_eq!(world.rows().await, titles.map(|title| (json!({"title": title}), None)));
    }
}

fn event(offset: i64, key: Option<&str>, operation: &str, after: Value) -> ConsumerRecord {
    let value = json!({"op": operation, "source": {}, "after": after}).to_string();
    record(0, offset, key.map(str::to_owned), Some(value.into()))
}

async fn commit(world: &World, record: &ConsumerRecord) {
    let mut writer = world.open(&world.process()).await.unwrap();
    append(&mut writer, record).await.unwrap();
    writer.commit().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn unchanged_value_survives_a_rename_or_its_row_has_an_error() {
    for names_rename in [true, false] {
        let world = World::new(1, &[], None);
        commit(&world, &event(0, Some("1"), "c", json!({"doc": "large"}))).await;
        let mut update = event(1, Some("1"), "u", json!({"body": PLACEHOLDER, "doc": 5}));
        let header = Header { key: "__vltava.former.names".into(), value: Some(Bytes::from(r#"{"body":["doc"]}"#)) };
        update.headers.extend(names_rename.then_some(header));
        commit(&world, &update).await;

        let [(row, error)] = &world.rows().await[..] else { panic!("the key has one row") };
        if names_rename {
            assert_eq!((row, error), (&json!({"body": "large", "doc": 5}), &None));
        } else {
            assert!(
                error.as_ref().is_some_and(|it| it.starts_with("body: the event leaves it unchanged")),
                "{error:?}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn unchanged_value_survives_a_change_of_its_type() {
    let world = World::new(1, &[], None);
    commit(&world, &event(0, Some("1"), "c", json!({"doc": "large"}))).await;
    commit(&world, &event(1, Some("1"), "u", json!({"doc": [PLACEHOLDER]}))).await;
    assert_eq!(world.columns().await, "doc: string");
    assert_eq!(world.rows().await, [(json!({"doc": "large"}), None)]);
}

#[tokio::test(start_paused = true)]
async fn source_without_a_key_has_errors_only_for_what_cannot_be_applied() {
    let world = World::new(1, &[], None);
    commit(&world, &event(0, None, "c", json!({"n": 1}))).await;
    commit(&world, &event(1, None, "d", Value::Null)).await;
    commit(&world, &record(0, 2, None, None)).await;

    assert_eq!(world.rows().await, [(json!({"n": 1}), None)]);
    let progress = Progress::of(&world.table().await.unwrap()).unwrap().unwrap();
    assert!(progress.difference.is_some_and(|cause| cause.contains("a delete has no key")));
}
