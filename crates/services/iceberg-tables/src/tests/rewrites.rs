//! A field's values are in one column, and an Avro default reaches the older rows.

use formats::schema::SchemaType;
use iceberg::{Change, Field, Kind, Schema};
use runtime::Random;
use serde_json::{Value, json};

use super::formats::{encode, world};
use super::migrations::envelope;
use super::{TOPIC, World, append, options, record, records_of, seeds};
use crate::maintenance::merge_and_trim;
use crate::writer::Need;

async fn exact_rows(world: &World) -> Vec<Value> {
    world.rows().await.into_iter().map(|(row, error)| error.map_or(row, |error| panic!("{error}"))).collect()
}

#[tokio::test(start_paused = true)]
async fn fraction_moves_the_whole_numbers_of_its_field_at_any_depth() {
    let world = World::new(1, &[], None);
    world.commit_values([r#"{"p":10,"l":[[1],[],null],"items":[{"n":1,"s":"a"},{},{"n":2}]}"#, "{}"]).await;
    world.commit_values([r#"{"p":11,"l":[[2]]}"#, r#"{"p":10.5,"l":[[1,2.5]],"items":[{"n":0.5},{"n":3}]}"#]).await;

    assert_eq!(world.columns().await, "p: double, l: list<list<double>>, items: list<struct<n: double, s: string>>");
    let expected = [
        json!({"p": 10.0, "l": [[1.0], [], null], "items": [{"n": 1.0, "s": "a"}, {}, {"n": 2.0}]}),
        json!({}),
        json!({"p": 11.0, "l": [[2.0]]}),
        json!({"p": 10.5, "l": [[1.0, 2.5]], "items": [{"n": 0.5}, {"n": 3.0}]}),
    ];
    assert_eq!(exact_rows(&world).await, expected);
    // No snapshot has had a further column.
    let schemas = world.table().await.unwrap().metadata.schemas;
    assert!(!json!(schemas).to_string().contains("_double"));
}

#[tokio::test(start_paused = true)]
async fn numbers_that_no_type_holds_together_become_text() {
    let world = World::new(1, &[], None);
    world.commit_values([r#"{"n":9007199254740993}"#]).await;
    world.commit_values([r#"{"n":0.25}"#]).await;
    assert_eq!(exact_rows(&world).await, [json!({"n": "9007199254740993.00"}), json!({"n": "0.25"})]);
    assert_eq!(world.progress().await.difference, None);

    world.commit_values([r#"{"n":1e300}"#]).await;
    assert_eq!(exact_rows(&world).await, ["9007199254740993.00", "0.25", "1e300"].map(|text| json!({"n": text})));
    assert_eq!(world.progress().await.difference, None);
}

#[tokio::test(start_paused = true)]
async fn declaration_moves_the_values_that_all_fit_its_type() {
    let mut world = World::new(1, &[], None);
    world.commit_values([r#"{"a":"1.50","b":7}"#]).await;
    world.topic.options = options(&[("columns", "a decimal(4, 2), b string")]);
    world.commit_records(&[]).await;
    assert_eq!(world.columns().await, "a: decimal(4, 2), b: string");
    assert_eq!(exact_rows(&world).await, [json!({"a": "1.50", "b": "7"})]);
}

#[tokio::test(start_paused = true)]
async fn map_and_bytes_within_a_value_become_json() {
    let world = World::new(1, &[], None);
    let map = json!({"type": "map", "keys": {"type": "string"}, "values": {"type": "bytes"}});
    let values = [json!({"a": "/w==", "b": "YWI="}), json!({})];
    world.commit_values(values.iter().map(|value| envelope(&map, value))).await;
    world.commit_values([envelope(&json!({"type": "boolean"}), &json!(true))]).await;
    assert_eq!(exact_rows(&world).await, [r#"{"a":"/w==","b":"YWI="}"#, "{}", "true"].map(|text| json!({"v": text})));
}

#[tokio::test(start_paused = true)]
async fn records_of_the_earlier_type_rewrite_no_committed_file() {
    let world = World::new(1, &[], None);
    let map = |kind: &str| json!({"type": "map", "keys": {"type": "string"}, "values": {"type": kind}});
    world.commit_values([envelope(&map("int64"), &json!({"a": 1}))]).await;
    world.commit_values([envelope(&map("double"), &json!({"b": 0.5}))]).await;
    let before = world.table().await.unwrap();
    world.commit_values([envelope(&map("int64"), &json!({"c": 2}))]).await;

    let after = world.table().await.unwrap().metadata;
    assert_eq!(after.snapshot().unwrap().summary["operation"], "append");
    assert_eq!(
        (after.current_schema_id, after.last_column_id),
        (before.metadata.current_schema_id, before.metadata.last_column_id)
    );
    let expected = [json!([["a", 1.0]]), json!([["b", 0.5]]), json!([["c", 2.0]])];
    assert_eq!(exact_rows(&world).await, expected.map(|entries| json!({"v": entries})));
}

#[tokio::test(start_paused = true)]
async fn columns_that_an_earlier_release_has_split_are_joined_without_a_new_record() {
    let world = World::new(1, &[], None);
    world.commit_values([r#"{"price":10}"#, r#"{"price_double":10.5}"#]).await;
    let table = world.table().await.unwrap();
    let link = |column: &Field| Field {
        doc: (column.kind == Kind::Double).then(|| r#"Source field: "price""#.to_owned()),
        ..column.clone()
    };
    let schema = Schema::new(table.metadata.schema().unwrap().root().children.iter().map(link).collect());
    let change = Change { schema: Some((&schema, table.metadata.last_column_id)), ..Change::default() };
    world.lake.commit(&table, change, Some(&world.progress().await)).await.unwrap();

    let mut writer = world.open(&world.process()).await.unwrap();
    writer.commit().await.unwrap();
    assert!(!writer.has_changes());
    assert_eq!(world.columns().await, "price: double");
    assert_eq!(exact_rows(&world).await, [10.0, 10.5].map(|price| json!({"price": price})));
}

#[tokio::test(start_paused = true)]
async fn upsert_table_keeps_each_last_value_through_joins_and_faults() {
    for seed in seeds(4) {
        let (world, random) = (World::new(seed, &[("mode", "upsert")], None), Random::seeded(!seed));
        let pick = |count: u64| random.next_u64() % count;
        let mut log = Vec::new();
        let mut last = std::collections::BTreeMap::new();
        for offset in 0..60 {
            let numbers = ["7", "-3", "2.5", "9007199254740993", "0.125"];
            let number = (pick(5) > 0).then(|| numbers[pick(2 + offset as u64 / 15) as usize]);
            let key = pick(12).to_string();
            log.push(record(0, offset, Some(key.clone()), number.map(|number| format!(r#"{{"n":{number}}}"#).into())));
            last.insert(key, number);
        }

        world.store.set_faults(bucket_client::Faults { corrupt: 0, truncate: 0, ..bucket_client::Faults::all() });
        let state = world.process();
        let write = async || {
            let mut writer = world.open(&state).await?;
            for record in &log[writer.progress.positions[0].0 as usize..] {
                append(&mut writer, record).await?;
                match pick(8) {
                    0 => writer.commit().await?,
                    1 => writer.provide(Need::Flush).await?,
                    _ => {}
                }
            }
            writer.commit().await
        };
        for _ in 0..20 {
            let _ = write().await;
        }
        world.store.set_faults(bucket_client::Faults::none());
        // Late writes land.
        tokio::time::sleep(std::time::Duration::from_secs(3600)).await;
        write().await.unwrap();
        merge_and_trim(&world.lake, &state, TOPIC, None).await.unwrap();

        assert!(!world.columns().await.contains("n_"), "seed {seed}");
        let rows = world.rows_of(&world.table().await.unwrap()).await;
        assert_eq!(rows.len(), last.values().flatten().count(), "seed {seed}");
        for row in rows.values() {
            let wanted = last[row["_kafka"]["key"].as_str().unwrap()].unwrap();
            let found = row["n"].as_str().map_or(row["n"].to_string(), str::to_owned);
            let digits = |text: &str| text.trim_end_matches('0').trim_end_matches('.').to_owned();
            assert_eq!(digits(&found), digits(wanted), "seed {seed}");
        }
    }
}

fn avro(name: &str, fields: Value) -> String {
    json!({"type": "record", "name": name, "fields": fields}).to_string()
}

#[tokio::test]
async fn avro_default_reaches_the_older_rows_in_any_order_and_in_a_rebuild() {
    let item = |more: &[Value]| {
        let fields = [&[json!({"name": "n", "type": "int"})], more].concat();
        json!({"name": "items", "type": {"type": "array", "items": {"type": "record", "name": "I", "fields": fields}}})
    };
    let price = json!({"type": "bytes", "logicalType": "decimal", "precision": 5, "scale": 2});
    let schemas = [
        avro("Sale", json!([item(&[])])),
        avro(
            "Sale",
            json!([
                item(&[json!({"name": "tags", "type": {"type": "array", "items": "string"}, "default": ["a", "b"]})]),
                {"name": "currency", "type": ["string", "null"], "default": "USD"},
                {"name": "note", "type": ["null", "string"], "default": null},
                {"name": "fee", "type": price, "default": "\u{ff}j"},
            ]),
        ),
    ];
    let old = encode(SchemaType::Avro, &schemas, 1, json!({"items": [{"n": 1}, {"n": 2}]}));
    let new = encode(SchemaType::Avro, &schemas, 2, json!({"items": [], "currency": null}));
    let old_row = json!({"items": [{"n": 1, "tags": ["a", "b"]}, {"n": 2, "tags": ["a", "b"]}], "currency": "USD", "fee": "-1.50"});
    let new_row = json!({"items": [], "fee": "-1.50"});

    for (is_new, commit_size) in [([false, true, false], 1), ([false, false, true], 3), ([true, false, false], 3)] {
        let world = world(SchemaType::Avro, &schemas).await;
        let log = is_new.map(|is_new| if is_new { new.clone() } else { old.clone() });
        for values in log.chunks(commit_size) {
            world.commit_values(values.to_vec()).await;
        }
        let expected = is_new.map(|is_new| if is_new { new_row.clone() } else { old_row.clone() });
        assert_eq!(exact_rows(&world).await, expected);

        world.rebuild(&log).await;
        assert_eq!(exact_rows(&world).await, expected);
        assert_eq!(world.progress().await.difference, None);
    }
}

#[tokio::test]
async fn avro_default_reaches_no_tombstone_no_newer_record_and_no_other_type() {
    let (id, currency) = (json!({"name": "id", "type": "int"}), json!({"name": "c", "type": "int", "default": 9}));
    let schemas = [
        avro("Sale", json!([id])),
        avro("Sale", json!([id, currency])),
        avro("Sale", json!([{"name": "id", "type": "long"}])),
        avro("Refund", json!([id])),
    ];
    let value = |schema: usize| encode(SchemaType::Avro, &schemas, schema, json!({"id": schema}));

    let single = world(SchemaType::Avro, &schemas).await;
    let values = [Some(value(1)), None, Some(value(2)), Some(value(3))];
    single
        .commit_records(&Vec::from_iter((0..).zip(values).map(|(offset, value)| record(0, offset, None, value))))
        .await;
    assert_eq!(
        exact_rows(&single).await,
        [json!({"id": 1, "c": 9}), json!({}), json!({"id": 2, "c": 9}), json!({"id": 3})]
    );

    // Its rows do not name their types, so only a rebuild can tell them apart.
    let mixed = world(SchemaType::Avro, &schemas).await;
    let log = [1, 4, 2].map(value);
    let stop = mixed.try_commit(&records_of(&log)).await.unwrap_err().to_string();
    assert!(stop.contains("`vltava tables rebuild events`"), "{stop}");
    mixed.rebuild(&log).await;
    assert_eq!(exact_rows(&mixed).await, [json!({"id": 1, "c": 9}), json!({"id": 4}), json!({"id": 2, "c": 9})]);
    assert_eq!(mixed.progress().await.difference, None);
}
