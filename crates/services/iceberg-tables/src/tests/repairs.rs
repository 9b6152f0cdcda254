//! A value that is valid in its source reaches a column, and a table that is going wrong says so.

use formats::schema::SchemaType;
use iceberg::data_file::DataWriter;
use iceberg::metadata::Update;
use iceberg::{Batch, Change, Field, Partitioner, Schema};
use runtime::Random;
use serde_json::{Value, json};
use vltava_client::{ConsumerRecord, Header};

use super::formats::{encode, framed, world};
use super::migrations::envelope;
use super::neighbors::update;
use super::{PLACEHOLDER, START_MS, TOPIC, World, options, record, seeds};
use crate::maintenance::merge_and_trim;
use crate::progress::Progress;
use crate::rows::{KAFKA, Renames};

const UPSERT: &[(&str, &str)] = &[("mode", "upsert")];

fn log_of(values: impl IntoIterator<Item = Value>) -> Vec<Vec<u8>> {
    values.into_iter().map(|value| value.to_string().into()).collect()
}

/// The rows, none of which may have an error.
async fn exact_rows(world: &World) -> Vec<Value> {
    let rows = world.rows().await;
    assert_eq!(rows.iter().find(|(_, error)| error.is_some()), None);
    rows.into_iter().map(|(row, _)| row).collect()
}

async fn difference(world: &World) -> String {
    world.progress().await.difference.unwrap_or_default()
}

fn keyed(offset: i64, key: &str, value: Option<Value>) -> ConsumerRecord {
    record(0, offset, Some(key.to_owned()), value.map(|value| value.to_string().into()))
}

fn change(after: Value) -> Value {
    json!({"op": "u", "source": {}, "after": after})
}

fn with_ids(mut record: ConsumerRecord, ids: Value) -> ConsumerRecord {
    let header = json!({"lineage": 1, "version": 1, "ids": ids}).to_string();
    record.headers.push(Header { key: "__vltava.column.ids".into(), value: Some(header.into()) });
    record
}

async fn set_columns(world: &World, edit: impl FnOnce(&mut Vec<Field>)) {
    let metadata = world.table().await.unwrap().metadata;
    let mut columns = metadata.schema().unwrap().root().children.clone();
    edit(&mut columns);
    let schema = Schema::new(columns).to_json(metadata.next_schema_id());
    update(world, [Update::AddSchema { schema, last_column_id: None }, Update::SetCurrentSchema { schema_id: -1 }])
        .await;
}

#[tokio::test(start_paused = true)]
async fn each_json_value_is_in_the_one_column_of_its_field_after_each_rebuild() {
    let values =
        [json!(7), json!(0.5), json!("n/a"), json!(true), json!([1]), json!(["a"]), json!({"a": 1}), json!({"a": "b"})];
    for seed in seeds(10) {
        let random = Random::seeded(seed);
        let pick = |count: usize| random.next_u64() as usize % count;
        let world = World::new(seed, &[("partition.by", "none")], None);
        let mut log = Vec::new();
        for _ in 0..3 {
            let run = log_of(vec![json!({"v": values[pick(values.len())]}); 1 + pick(14)]);
            log.extend(run.clone());
            world.commit_values(run).await;
            world.rebuild(&log).await;
            assert!(exact_rows(&world).await.iter().all(|row| !row["v"].is_null()), "seed {seed}");
            assert!(!world.columns().await.contains('_'), "seed {seed}");
        }
    }
}

#[tokio::test]
async fn each_valid_value_of_a_json_schema_reaches_a_column() {
    let object = |kind: &str| json!({"type": "object", "properties": {"x": {"type": kind}}});
    let tuple = json!({"type": "array", "items": [{"type": "string"}, {"type": "integer"}]});
    for (property, values) in [
        (json!({}), json!([1, "s", [1], [1, "a"], [[1], ["a"]], {"x": [true, 1]}])),
        (tuple, json!([["a", 1], ["b"]])),
        (json!({"enum": [1, "auto"]}), json!([1, "auto"])),
        (json!({"type": "object"}), json!([{"x": 1}, {"x": "a"}])),
        (json!({"allOf": [object("number")]}), json!([{"x": 1, "y": 1}, {"y": "a"}])),
        (json!({"oneOf": [object("string"), object("integer")]}), json!([{"x": "a"}, {"x": 1}])),
        (json!({"$ref": "#"}), json!([{"v": {"price": 1}}])),
    ] {
        let schema = json!({"type": "object", "properties": {"price": {"type": "number"}, "v": property}});
        let world = world(SchemaType::Json, &[schema.to_string()]).await;
        let values = values.as_array().unwrap();
        world.commit_values(values.iter().map(|v| framed(1, json!({"price": 1, "v": v}).to_string().as_bytes()))).await;
        for row in exact_rows(&world).await {
            assert_eq!((&row["price"], row.as_object().unwrap().len()), (&json!(1.0), 2), "{property}");
        }

        world.commit_values([framed(1, br#"{"price":"invalid"}"#)]).await;
        assert!(world.rows().await[values.len()].1.as_ref().is_some_and(|error| error.ends_with("; it is a string")));
    }
}

#[tokio::test]
async fn inferred_column_continues_under_a_json_schema_with_open_types() {
    let schema = json!({"type": "object", "properties": {"price": {"type": "number"}, "any": {}}});
    let world = world(SchemaType::Json, &[schema.to_string()]).await;
    world.commit_values([r#"{"price":1}"#]).await;
    world.commit_values([framed(1, br#"{"price":2}"#)]).await;
    assert_eq!(world.columns().await, "price: long");
}

#[tokio::test(start_paused = true)]
async fn unchanged_value_survives_without_the_envelope() {
    let world = World::new(1, UPSERT, None);
    world.commit_records(&[keyed(0, "1", Some(json!({"doc": "large", "n": 0})))]).await;
    world.commit_records(&[keyed(1, "1", Some(json!({"doc": PLACEHOLDER, "n": 1})))]).await;
    assert_eq!(exact_rows(&world).await, [json!({"doc": "large", "n": 1})]);
}

#[tokio::test(start_paused = true)]
async fn rows_that_an_engine_has_written_without_their_keys_are_reported_once() {
    let world = World::new(1, UPSERT, None);
    let send = async |offset| world.commit_records(&[keyed(offset, "1", Some(json!({"n": offset})))]).await;
    send(0).await;

    let table = world.table().await.unwrap();
    let schema = table.metadata.schema().unwrap();
    let mut batch = Batch::of(&schema);
    for column in &mut batch.columns {
        column.push_levels(0, 0);
    }
    batch.rows = 1;
    let part =
        Partitioner::new(table.metadata.spec().unwrap(), &schema).unwrap().split(batch).into_iter().next().unwrap();
    let mut file = DataWriter::new(&table.files, &schema, part.partition).unwrap();
    file.write(part.batch).await.unwrap();
    let added = vec![file.finish().await.unwrap()];
    world.lake.commit(&table, Change { added, removes_all: true, ..Change::default() }, None).await.unwrap();
    send(1).await;
    assert!(difference(&world).await.contains("rows without `_kafka`"));

    let resumed = world.progress().await.resumed(&world.topic, START_MS);
    world.lake.commit(&world.table().await.unwrap(), Change::default(), Some(&resumed)).await.unwrap();
    send(2).await;
    assert_eq!(difference(&world).await, "");
}

#[tokio::test(start_paused = true)]
async fn declared_path_leads_through_lists() {
    for path in ["items.tax.rate", "items.element.tax.rate"] {
        let world = World::new(1, &[("columns", &format!("{path} decimal(4, 2)"))], None);
        for value in ["{}", r#"{"items":[{"sku":"a"}]}"#, r#"{"items":[{"tax":[{"rate":1.5}]}]}"#] {
            world.commit_values([value]).await;
        }
        assert_eq!(world.columns().await, "items: list<struct<sku: string, tax: list<struct<rate: decimal(4, 2)>>>>");
        assert_eq!(exact_rows(&world).await[2], json!({"items": [{"tax": [{"rate": "1.50"}]}]}));
    }
}

#[tokio::test(start_paused = true)]
async fn declared_member_partitions_a_table_before_it_has_a_value() {
    let world = World::new(1, &[("columns", "a.at timestamptz"), ("partition.by", "day(a.at)")], None);
    world.commit_values(["{}"]).await;
    assert_eq!(world.columns().await, "a: struct<at: timestamptz>");
}

#[tokio::test]
async fn rebuild_keeps_an_alias_when_the_last_record_has_the_old_name() {
    let fields = [json!({"name": "a", "type": "int"}), json!({"name": "b", "type": "int", "aliases": ["a"]})];
    let schemas = fields.map(|field| json!({"type": "record", "name": "R", "fields": [field]}).to_string());
    let log = [(1, json!({"a": 1})), (2, json!({"b": 2})), (1, json!({"a": 3}))];
    let log = log.map(|(id, value)| encode(SchemaType::Avro, &schemas, id, value));
    let world = world(SchemaType::Avro, &schemas).await;
    world.commit_values(log.clone()).await;
    world.rebuild(&log).await;
    assert_eq!(exact_rows(&world).await, [1, 2, 3].map(|b| json!({"b": b})));
}

#[tokio::test(start_paused = true)]
async fn declaration_follows_a_rename_through_a_rebuild() {
    let world = World::new(1, &[("columns", "price decimal(10, 2)")], None);
    let renamed = with_ids(keyed(1, "2", Some(change(json!({"amount": "2.5"})))), json!({"amount": ["price", 0]}));
    let log = [keyed(0, "1", Some(change(json!({"price": "1.5"})))), renamed];
    world.commit_records(&log).await;
    for _ in 0..2 {
        world.rebuild_from(&log).await;
        assert_eq!(world.columns().await, "amount: decimal(10, 2)");
        assert_eq!(exact_rows(&world).await, ["1.50", "2.50"].map(|amount| json!({"amount": amount})));
    }
}

#[tokio::test(start_paused = true)]
async fn update_without_a_key_is_reported() {
    let world = World::new(1, &[], None);
    world.commit_values(log_of([change(json!({"n": 1}))])).await;
    assert!(difference(&world).await.contains("an update has no key"));
}

#[tokio::test(start_paused = true)]
async fn row_keeps_its_identity_when_its_keys_type_changes_or_the_table_stops() {
    let decimal =
        json!({"type": "bytes", "name": "org.apache.kafka.connect.data.Decimal", "parameters": {"scale": "2"}});
    let key = |kind: &Value, value: &Value| String::from_utf8(envelope(kind, value)).unwrap();
    let int = |number: i32| key(&json!({"type": "int32"}), &json!(number));
    for (kind, [one, two], is_followed) in [
        (json!({"type": "int64"}), [json!(1), json!(2)], true),
        (json!({"type": "string"}), [json!("1"), json!("2")], true),
        (decimal, [json!("ZA=="), json!("AMg=")], true),
        (json!({"type": "double"}), [json!(1.0), json!(2.0)], false),
    ] {
        for wrap in [change, |row: Value| row] {
            let row = |n: i32| Some(wrap(json!({"n": n})));
            let log = [
                keyed(0, &int(1), row(1)),
                keyed(1, &int(2), row(2)),
                keyed(2, &int(10), row(10)),
                keyed(3, &key(&kind, &one), row(3)),
                keyed(4, &key(&kind, &two), None),
            ];
            for length in [1, 5] {
                let world = World::new(1, UPSERT, None);
                let mut has_stopped = false;
                for records in log.chunks(length) {
                    has_stopped |= world.commit_despite_stop(records).await.is_some();
                }
                assert_eq!(has_stopped, !is_followed, "{kind}");
                assert_eq!(difference(&world).await.is_empty(), is_followed, "{kind}");
                assert_eq!(exact_rows(&world).await == [json!({"n": 10}), json!({"n": 3})], is_followed, "{kind}");
            }
        }
    }
}

#[tokio::test]
async fn changed_key_in_avro_or_without_a_schema_is_reported() {
    let schemas = ["int", "string"]
        .map(|kind| json!({"type": "record", "name": "K", "fields": [{"name": "id", "type": kind}]}).to_string());
    let avro = [framed(1, b"\x02"), framed(2, b"\x021")].map(|key| String::from_utf8(key).unwrap());
    for keys in [avro, [r#"{"id":1}"#, r#"{"id":"AQ=="}"#].map(str::to_owned)] {
        let world = world(SchemaType::Avro, &schemas).await;
        for (offset, key) in (0..).zip(&keys) {
            world.commit_despite_stop(&[keyed(offset, key, Some(change(json!({"n": 1}))))]).await;
            assert_eq!(difference(&world).await.contains("schema of the keys"), offset == 1);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn integer_key_after_a_text_key_is_reported_only_if_it_is_newer() {
    let key = |kind: &str, value: Value| String::from_utf8(envelope(&json!({"type": kind}), &value)).unwrap();
    for is_newer in [false, true] {
        let mut integer = keyed(1, &key("int32", json!(2)), Some(json!({"n": 2})));
        integer.timestamp_ms += if is_newer { 1 } else { -1 };
        let world = World::new(1, UPSERT, None);
        world.commit_despite_stop(&[keyed(0, &key("string", json!("1")), Some(json!({"n": 1}))), integer]).await;
        assert_eq!(difference(&world).await.contains("schema of the keys"), is_newer);
    }
}

#[tokio::test(start_paused = true)]
async fn null_in_a_key_without_a_schema_has_no_type() {
    for (first, second, differs) in [("null", r#""a""#, false), ("1", r#""a""#, true)] {
        let world = World::new(1, &[], None);
        let event = |offset: i64, id: &str| keyed(offset, &format!(r#"{{"id":{id}}}"#), Some(change(json!({"n": 1}))));
        world.commit_despite_stop(&[event(0, "null"), event(1, first), event(2, second)]).await;
        assert_eq!(difference(&world).await.contains("schema of the keys"), differs);
    }
}

#[tokio::test]
async fn compacted_topic_can_have_several_avro_records_as_keys() {
    let schemas = [("User", "int"), ("Order", "int"), ("User", "string")].map(|(name, kind)| {
        json!({"type": "record", "name": name, "fields": [{"name": "id", "type": kind}]}).to_string()
    });
    let mut world = world(SchemaType::Avro, &schemas).await;
    world.topic.options = options(UPSERT);
    for (offset, key) in (0..).zip([framed(1, b"\x02"), framed(2, b"\x02"), framed(3, b"\x021")]) {
        world.commit_despite_stop(&[record(0, offset, String::from_utf8(key).ok(), Some(framed(1, b"\x02")))]).await;
        assert_eq!(difference(&world).await.contains("schema of the keys"), offset == 2);
    }
}

#[tokio::test(start_paused = true)]
async fn swap_in_both_headers_is_applied_once() {
    let ids = json!({"a": ["b", 0], "b": ["a", 0]});
    let mut swapped = with_ids(keyed(1, "2", Some(change(json!({"a": "y", "b": 2})))), ids);
    let former_names = Some(r#"{"a":["b"],"b":["a"]}"#.into());
    swapped.headers.push(Header { key: "__vltava.former.names".into(), value: former_names });

    let world = World::new(1, &[], None);
    world.commit_records(&[keyed(0, "1", Some(change(json!({"a": 1, "b": "x"}))))]).await;
    world.commit_records(&[swapped]).await;
    assert_eq!((world.columns().await.as_str(), difference(&world).await.as_str()), ("b: long, a: string", ""));
}

#[tokio::test(start_paused = true)]
async fn rename_that_an_earlier_release_has_applied_is_not_repeated() {
    let event = |offset: i64, name: &str| keyed(offset, &offset.to_string(), Some(change(json!({name: "x"}))));
    for (name, differs) in [("w", false), ("z", true)] {
        // That release follows the former names, and only stores the ids.
        let mut second = event(1, "w");
        second.headers.push(Header { key: "__vltava.column.ids".into(), value: None });
        second.headers.push(Header { key: "__vltava.former.names".into(), value: Some(r#"{"w":["v"]}"#.into()) });

        let world = World::new(1, &[], None);
        for record in [event(0, "v"), second, with_ids(event(2, name), json!({name: ["v", 0]}))] {
            world.commit_records(&[record]).await;
        }
        assert_eq!(world.columns().await, if differs { "w: string, z: string" } else { "w: string" });
        assert_eq!(difference(&world).await.contains("an earlier release"), differs);
    }
}

#[tokio::test(start_paused = true)]
async fn rename_that_an_earlier_release_has_ignored_is_reported() {
    let renamed = |offset, w: &str| with_ids(keyed(offset, w, Some(change(json!({"w": w})))), json!({"w": ["v", 0]}));
    for (has_ignored, has_time) in [(true, true), (true, false), (false, true), (false, false)] {
        // Earlier releases store a header without reading it. Some store the time of the newest event.
        let mut second = renamed(1, "b");
        second.headers[0].value = None;
        second.headers.retain(|_| has_ignored);
        let first = keyed(0, "a", Some(change(json!({"v": "a"}))));
        let world = World::new(1, &[], None);
        world.commit_records(&[first.clone(), second]).await;
        let mut earlier: Progress = world.progress().await;
        assert!(!earlier.renames.is_empty());
        if !has_time {
            earlier.renames = Renames::default();
        }
        world.lake.commit(&world.table().await.unwrap(), Change::default(), Some(&earlier)).await.unwrap();

        world.commit_records(&[renamed(2, "c")]).await;
        merge_and_trim(&world.lake, &world.process(), TOPIC, None).await.unwrap();
        assert_eq!(
            world.columns().await,
            if has_ignored { "v: string, w: string" } else { "w: string, w_dropped: string" }
        );
        assert_eq!(difference(&world).await.contains("an earlier release"), has_ignored);

        world.rebuild_from(&[first, renamed(1, "b"), renamed(2, "c")]).await;
        assert_eq!(exact_rows(&world).await, ["a", "b", "c"].map(|w| json!({"w": w})));
    }
}

#[tokio::test(start_paused = true)]
async fn rebuild_restores_a_dropped_or_renamed_kafka_column() {
    let edits: [fn(&mut Vec<Field>); 2] =
        [|columns| columns.retain(|column| column.name != KAFKA), |columns| columns[1].name = "k".to_owned()];
    for edit in edits {
        let world = World::new(1, &[], None);
        let log = log_of([json!({"n": 1})]);
        world.commit_values(log.clone()).await;
        set_columns(&world, edit).await;
        let error = world.open(&world.process()).await.err().unwrap().to_string();
        assert!(error.contains("`vltava tables rebuild events`"), "{error}");

        world.rebuild(&log).await;
        assert_eq!(exact_rows(&world).await, [json!({"n": 1})]);
    }
}

#[tokio::test(start_paused = true)]
async fn time_beyond_its_type_is_readable_text() {
    let cases = [
        ("MicroTimestamp", i64::MAX, "infinity"),
        ("Timestamp", -9_223_372_036_832_400_000, "-infinity"),
        ("MicroTimestamp", -63_517_824_000_000_000 + 1500, "-0043-03-15T00:00:00.001500"),
        ("Timestamp", 253_402_300_800_000, "+10000-01-01T00:00:00"),
        ("Date", 2_146_033_979, "infinity"),
        ("Date", -719_163, "0000-12-31"),
        ("MicroTime", 86_400_000_000, "24:00:00"),
        ("MicroTime", -1_000_000, "-00:00:01"),
    ];
    let value = |(name, count, _): (&str, i64, &str)| {
        let kind = if name == "Date" { "int32" } else { "int64" };
        envelope(&json!({"type": kind, "name": format!("io.debezium.time.{name}")}), &json!(count))
    };
    let world = World::new(1, &[], None);
    world.commit_values(cases.map(value)).await;
    assert_eq!(exact_rows(&world).await, cases.map(|(.., text)| json!({"v": text})));
}

#[tokio::test(start_paused = true)]
async fn declared_types_are_promoted_and_an_error_costs_only_its_own_value() {
    let world = World::new(1, &[("columns", "i int, f float, d date")], None);
    let values = [
        r#"{"i":5000000000,"f":0.3333333333333333,"d":"1970-01-03T00:00:00Z"}"#,
        r#"{"i":-1,"f":NaN,"l":[-Infinity],"s":"\"NaN"}"#,
        r#"{"d":"1970-01-03T00:00:01Z"}"#,
    ];
    world.commit_values(values).await;

    assert_eq!(world.columns().await, "i: long, f: double, d: date, s: string");
    let rows = world.rows().await;
    assert_eq!(Vec::from_iter(rows.iter().map(|(_, error)| error.is_some())), [false, true, true]);
    assert_eq!(
        Vec::from_iter(rows.into_iter().map(|(row, _)| row)),
        [json!({"i": 5_000_000_000_i64, "f": 1.0 / 3.0, "d": 2}), json!({"i": -1, "s": "\"NaN"}), json!({})]
    );
}
