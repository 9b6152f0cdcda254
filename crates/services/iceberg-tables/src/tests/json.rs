//! A JSON value arrives unchanged or as its text, or its row says why not.

use runtime::Random;
use serde_json::{Map, Value, json};

use super::{TOPIC, World, seeds, split};
use crate::maintenance::merge_and_trim;

fn generate(random: &Random, name: u64, depth: u32) -> Value {
    let pick = |count: u64| random.next_u64() % count;
    // A name mostly decides the type, so that most records fit.
    match if pick(30) == 0 { pick(8) } else { name } {
        _ if pick(10) == 0 => Value::Null,
        0 => json!(random.next_u64().cast_signed() >> pick(64)),
        1 => json!((pick(2000) as f64 - 1000.0) / [1.0, 8.0, 1000.0][pick(3) as usize]),
        2 => json!(["", "a\"\\\n", "žluťoučký 🐎"][pick(3) as usize]),
        3 => json!(pick(2) == 0),
        4 | 5 if depth < 4 => {
            (0..pick(3)).map(|_| generate(random, if name == 4 { 6 } else { 1 }, depth + 1)).collect()
        }
        _ if depth < 4 => {
            let names: Vec<u64> = (0..pick(5)).map(|_| pick(8)).collect();
            Value::Object(
                names.into_iter().map(|name| (format!("k{name}"), generate(random, name, depth + 1))).collect(),
            )
        }
        _ => Value::Null,
    }
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Object(members) => members.values().all(is_empty),
        Value::Array(items) => items.iter().all(is_empty),
        other => other.is_null(),
    }
}

/// Parsing would round the digits of a decimal.
fn quote_numbers(json: &str) -> String {
    let (mut quoted, mut rest) = (String::new(), json);
    while let Some(start) = rest.find(|first: char| matches!(first, '"' | '-' | '0'..='9')) {
        let token = crate::values::scanner(&rest[start..]).skip().unwrap();
        let quote = if token.starts_with('"') { "" } else { "\"" };
        quoted.extend([&rest[..start], quote, token, quote]);
        rest = &rest[start + token.len()..];
    }
    quoted + rest
}

/// A null member is an absent one, an empty value may have no column, and a number has no type.
fn is_same(row: &Value, value: &Value) -> bool {
    match (row, value) {
        (Value::Null, _) => is_empty(value),
        (Value::Object(own), Value::Object(other)) => {
            own.keys().chain(other.keys()).all(|key| is_same(&row[key], &value[key]))
        }
        // This is a decimal, or the text of a number.
        (Value::String(own), Value::Number(other)) => {
            own.parse().ok() == other.as_f64() && data::decimal::has_same_digits(own, &other.to_string())
        }
        (Value::String(own), Value::Bool(_) | Value::Array(_) | Value::Object(_)) => {
            serde_json::from_str(&quote_numbers(own)).is_ok_and(|parsed| is_same(&parsed, value))
        }
        (Value::Array(own), Value::Array(other)) => {
            own.len() == other.len() && own.iter().zip(other).all(|(a, b)| is_same(a, b))
        }
        (Value::Number(own), Value::Number(other)) if own.is_f64() != other.is_f64() => {
            let [own, other] = [own, other]
                .map(|it| it.as_i64().map_or_else(|| it.as_f64().unwrap().to_string(), |it| it.to_string()));
            own == other
        }
        _ => row == value,
    }
}

#[tokio::test(start_paused = true)]
async fn generated_values_arrive_unchanged_or_as_their_text() {
    for seed in seeds(4) {
        let (world, random) = (World::new(seed, &[("partition.by", "none")], None), Random::seeded(!seed));
        let values: Vec<Value> = (0..200).map(|_| generate(&random, 7, 0)).filter(Value::is_object).collect();
        for chunk in values.chunks(40) {
            world.commit_values(chunk.iter().map(Value::to_string)).await;
        }
        // The merge reads files of earlier schemas.
        merge_and_trim(&world.lake, &world.process(), TOPIC, None).await.unwrap();
        let rows = world.rows_of(&world.table().await.unwrap()).await;
        assert_eq!(rows.len(), values.len());
        for ((data, kafka), value) in rows.into_values().map(split).zip(&values) {
            assert!(kafka["error"].is_null() && is_same(&data, value), "seed {seed}: {data} {kafka} for {value}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn numbers_keep_their_digits() {
    let world = World::new(1, &[], None);
    world
        .commit_values([r#"{"n":2,"p":2,"big":18446744073709551617,"fine":0.1234567890123456789012}"#, r#"{"p":2.75}"#])
        .await;
    world.commit_values([r#"{"n":2.75,"p":3}"#, r#"{"n":2.0e1,"p":9007199254740993}"#]).await;
    assert_eq!(world.columns().await, "n: double, p: decimal(38, 2), big: decimal(38, 0), fine: decimal(38, 22)");
    let rows = world.rows().await;
    assert_eq!(
        rows[0],
        (json!({"n": 2.0, "p": "2.00", "big": "18446744073709551617", "fine": "0.1234567890123456789012"}), None)
    );
    assert_eq!(rows[1], (json!({"p": "2.75"}), None));
    assert_eq!(rows[2], (json!({"n": 2.75, "p": "3.00"}), None));
    assert_eq!(rows[3], (json!({"n": 20.0, "p": "9007199254740993.00"}), None));

    world.commit_values([r#"{"p":1e400}"#, r#"{"p":1e-400}"#]).await;
    let texts = Vec::from_iter(world.rows().await.into_iter().map(|(row, _)| row["p"].clone()));
    assert_eq!(texts, ["2.00", "2.75", "3.00", "9007199254740993.00", "1e400", "1e-400"]);
}

#[tokio::test(start_paused = true)]
async fn value_of_another_kind_turns_its_field_into_one_column_of_text() {
    let world = World::new(1, &[], None);
    world
        .commit_values([r#"{"n":1,"l":[1,null],"s":{"a":[{"b":"\""},{}],"c":[true]},"items":[{"x":1},{},{"x":2}]}"#])
        .await;
    world.commit_values([r#"{"n":"n/a","l":[true],"s":7,"items":[{"x":[3]}]}"#]).await;
    world.commit_values([r#"{"n":1.50,"s":{"d":1}}"#]).await;

    assert_eq!(world.columns().await, "n: string, l: list<string>, s: string, items: list<struct<x: string>>");
    let expected = [
        json!({"n": "1", "l": ["1", null], "s": r#"{"a":[{"b":"\""},{}],"c":[true]}"#, "items": [{"x": "1"}, {}, {"x": "2"}]}),
        json!({"n": "n/a", "l": ["true"], "s": "7", "items": [{"x": "[3]"}]}),
        json!({"n": "1.50", "s": r#"{"d":1}"#}),
    ];
    assert_eq!(world.rows().await, expected.map(|row| (row, None)));
}

#[tokio::test(start_paused = true)]
async fn empty_value_changes_no_column_and_keeps_its_record() {
    let world = World::new(1, &[], None);
    let values =
        [r#"{"s":{"a":1}}"#, r#"{"metadata":{}}"#, r#"{"tags":[]}"#, r#"{"more":{"a":[null]}}"#, r#"{"s":[]}"#];
    world.commit_values(values).await;

    assert_eq!(world.columns().await, "s: struct<a: long>");
    let rows = world.rows_of(&world.table().await.unwrap()).await;
    for (row, value) in rows.values().zip(values).skip(1) {
        assert_eq!((&row["_kafka"]["value"], &row["_kafka"]["error"]), (&json!(value), &Value::Null));
    }
}

#[tokio::test(start_paused = true)]
async fn every_field_name_gets_a_column_of_its_own() {
    let long = "x".repeat(300);
    let value =
        json!({"a": 1, "A": 2, "s": {"b": 3}, "s.b": 4, "_kafka": 5, "_pos": 6, "": 7, "\n": 8, &long: 9, "a_2": 10});
    let world = World::new(1, &[], None);
    // The second writer finds the columns again.
    for _ in 0..2 {
        world.commit_values([value.to_string()]).await;
    }

    let rows = world.rows().await;
    assert_eq!(rows[0], rows[1]);
    let (Value::Object(row), None) = &rows[0] else { panic!("{rows:?}") };
    let mut numbers: Vec<i64> = row.values().map(|it| it.as_i64().or(it["b"].as_i64()).unwrap()).collect();
    numbers.sort_unstable();
    assert_eq!(numbers, Vec::from_iter(1..=10));
    assert_eq!((&row["_kafka_2"], &row["_pos_2"], &row[&long[..200]]), (&json!(5), &json!(6), &json!(9)));
}

#[tokio::test(start_paused = true)]
async fn bad_records_become_rows_and_the_schema_stays_within_its_limits() {
    let world = World::new(1, &[("partition.by", "none")], None);
    let wide: Value = (0..1200).map(|index| (format!("w{index}"), json!(1))).collect::<Map<_, _>>().into();
    let cases = [
        (r#"{"a":1,"s":{"b":1},"l":[{"c":1}]}"#.to_owned(), ""),
        (r#"{"a":1,"l":[{"c":1},{"c":"#.to_owned(), "invalid JSON"),
        ("plain text".to_owned(), "no JSON object"),
        ("\0\0\0\0\u{1}x".to_owned(), "`schema.registry.url` is not set"),
        (r#"{"a":1,"a":2}"#.to_owned(), "this name twice"),
        (format!("{}1{}", r#"{"d":"#.repeat(100), "}".repeat(100)), "d: it has no column"),
        (r#"{"d":"#.repeat(10_000), "nests deeper"),
        (format!(r#"{{"l":[{}{{}}]}}"#, "{},".repeat(600_000)), "over 2^20 values"),
        (wide.to_string(), "the table is full"),
        (r#"{"a":2}"#.to_owned(), ""),
    ];
    world.commit_values(cases.iter().map(|(value, _)| value.clone())).await;
    for ((_, error), (_, expected)) in world.rows().await.iter().zip(&cases) {
        assert!(
            error.as_ref().map_or(expected.is_empty(), |it| it.contains(expected) && !expected.is_empty()),
            "{expected}: {error:?}"
        );
    }
    assert_eq!(world.table().await.unwrap().metadata.schema().unwrap().root().columns.len(), 1000);
}
