//! The registry's formats and Connect's JSON, with their types and their schema changes.

use axum::Router;
use axum::extract::Path;
use axum::http::StatusCode;
use axum::routing::get;
use formats::client::{Client, ClientOptions};
use formats::schema::{Schema, SchemaType};
use formats::wire::SchemaId;
use formats::{Codec, Decoder};
use http_server::json_response;
use iceberg::{Change, Field, Kind};
use parquet::basic::ColumnOrder;
use parquet::file::metadata::ParquetMetaDataReader;
use serde_json::{Value, json};

use super::{PLACEHOLDER, World, append, record};
use crate::error::Error;

/// A registry responds with 503 for this id.
const UNAVAILABLE: i32 = 99;

/// A table whose registry has these schemas, with the ids from 1.
pub(super) async fn world(kind: SchemaType, schemas: &[String]) -> World {
    let schemas = schemas.to_vec();
    let schema = move |Path(id): Path<usize>| async move {
        match schemas.get(id - 1) {
            Some(text) => json_response(StatusCode::OK, &json!({"schema": text, "schemaType": kind.as_str()})),
            None if id == UNAVAILABLE as usize => json_response(StatusCode::SERVICE_UNAVAILABLE, &json!({})),
            None => json_response(StatusCode::NOT_FOUND, &json!({"error_code": 40403, "message": "Schema not found"})),
        }
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut options = ClientOptions::new(&format!("http://{}", listener.local_addr().unwrap()));
    options.retries = 0;
    tokio::spawn(axum::serve(listener, Router::new().route("/schemas/ids/{id}", get(schema))).into_future());
    World::new(1, &[], Some(Decoder::new(Client::new(options).unwrap())))
}

pub(super) fn framed(id: i32, payload: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    SchemaId::Id(id).write(&mut out);
    out.extend(payload);
    out
}

pub(super) fn encode(kind: SchemaType, schemas: &[String], id: usize, value: Value) -> Vec<u8> {
    let codec = Codec::new(&Schema::parse(kind, &schemas[id - 1], &[]).unwrap(), None).unwrap();
    let mut out = framed(id as i32, if kind == SchemaType::Protobuf { &[0] } else { &[] });
    codec.encode_json(&value.to_string(), &mut out).unwrap();
    out
}

fn error_of(row: &(Value, Option<String>)) -> &str {
    row.1.as_deref().unwrap_or_default()
}

#[tokio::test]
async fn avro_keeps_its_types_and_promotes_columns() {
    let record = |fields: Value| json!({"type": "record", "name": "R", "fields": fields}).to_string();
    let price = |precision| json!({"type": "bytes", "logicalType": "decimal", "precision": precision, "scale": 2});
    let schemas = [
        record(json!([
            {"name": "n", "type": "int"},
            {"name": "price", "type": price(5)},
            {"name": "at", "type": {"type": "long", "logicalType": "timestamp-millis"}},
            {"name": "either", "type": ["null", "int", "string"]},
            {"name": "sizes", "type": {"type": "map", "values": ["null", "float"]}},
            {"name": "next", "type": ["null", "R"]},
        ])),
        record(
            json!([{"name": "n", "type": "long"}, {"name": "price", "type": price(30)}, {"name": "new", "type": "boolean"}]),
        ),
        record(json!([{"name": "n", "type": "string"}, {"name": "new", "type": "boolean"}])),
    ];
    let world = world(SchemaType::Avro, &schemas).await;
    // 7, -1.50, 1,000 ms, "x", {"a": 0.5}, null
    let first = framed(1, b"\x0e\x04\xff\x6a\xd0\x0f\x04\x02x\x02\x02a\x02\x00\x00\x00\x3f\x00\x00");
    world.commit_values([first.clone()]).await;
    let wider = framed(2, b"\x80\x80\x80\x80\x40\x02\x05\x01");
    world.commit_values([wider, first[..9].to_vec(), framed(50, b""), first]).await;
    assert_eq!(
        world.columns().await,
        "n: long, price: decimal(30, 2), at: timestamptz, either: struct<int: int, string: string>, \
         sizes: map<string, float>, next: string, new: boolean"
    );
    let rows = world.rows().await;
    let expected = json!({"n": 7, "price": "-1.50", "at": 1_000_000, "either": {"string": "x"}, "sizes": [["a", 0.5]]});
    assert_eq!([&rows[0], &rows[4]], [&(expected, None); 2]);
    assert_eq!(rows[1], (json!({"n": 1_i64 << 33, "price": "0.05", "new": true}), None));
    assert!(error_of(&rows[2]).starts_with("invalid Avro") && error_of(&rows[3]).contains("no schema with id 50"));

    world.commit_values([encode(SchemaType::Avro, &schemas, 3, json!({"n": "x", "new": false}))]).await;
    let rows = world.rows().await;
    assert_eq!([0, 1, 5].map(|index| &rows[index].0["n"]), ["7", "8589934592", "x"]);
}

#[tokio::test]
async fn registry_that_is_down_pauses_the_table() {
    let world = world(SchemaType::Avro, &[]).await;
    let mut writer = world.open(&world.process()).await.unwrap();
    let outcome = append(&mut writer, &record(0, 0, None, Some(framed(UNAVAILABLE, b"")))).await;
    assert!(matches!(outcome, Err(Error::Unavailable(_))) && writer.progress.positions[0].0 == 0);
}

#[tokio::test]
async fn protobuf_fields_are_matched_by_number() {
    let message =
        |fields| format!("syntax = \"proto3\"; import \"google/protobuf/timestamp.proto\"; message M {{ {fields} }}");
    let schemas = [
        message("string name = 1; uint64 big = 2; google.protobuf.Timestamp at = 3; repeated sint32 list = 4;"),
        message("string title = 1; optional int32 count = 5;"),
    ];
    let (kind, world) = (SchemaType::Protobuf, world(SchemaType::Protobuf, &schemas).await);
    let first = json!({"name": "a", "big": "18446744073709551615", "at": "1970-01-01T00:00:01.000002Z", "list": [-1]});
    let values = [
        encode(kind, &schemas, 1, first),
        encode(kind, &schemas, 2, json!({"title": "b"})),
        encode(kind, &schemas, 1, json!({"at": "1970-01-01T00:00:00.000001999Z"})),
        // Field 9 is not in the schema.
        framed(2, b"\x00\x48\x01"),
    ];
    world.commit_values(values).await;
    assert_eq!(
        world.columns().await,
        "name: string, big: decimal(20, 0), at: timestamptz, list: list<int>, count: int"
    );
    let rows = world.rows().await;
    assert_eq!(rows[0], (json!({"name": "a", "big": "18446744073709551615", "at": 1_000_002, "list": [-1]}), None));
    assert_eq!(rows[1], (json!({"name": "b"}), None));
    assert_eq!((&rows[2].0["at"], &rows[2].1), (&json!(1), &None));
    assert!(error_of(&rows[3]).contains("fields that its schema lacks"));
    // Only the raw value has the nanoseconds.
    let stored = world.rows_of(&world.table().await.unwrap()).await;
    assert_eq!(
        Vec::from_iter(stored.values().map(|row| row["_kafka"]["value"].is_string())),
        [false, false, true, true]
    );
}

#[tokio::test]
async fn protobuf_markers_structs_and_recursive_messages_have_columns() {
    let schemas = ["syntax = \"proto3\"; import \"google/protobuf/struct.proto\"; message M { \
        oneof event { Paid paid = 1; Cancelled cancelled = 2; } google.protobuf.Struct more = 3; M parent = 4; \
        message Paid {} message Cancelled {} }"
        .to_owned()];
    let world = world(SchemaType::Protobuf, &schemas).await;
    let values = [json!({"paid": {}, "more": {"z": [true], "a": {"b": "c"}}}), json!({"parent": {"cancelled": {}}})];
    world.commit_values(values.map(|value| encode(SchemaType::Protobuf, &schemas, 1, value))).await;

    assert_eq!(world.columns().await, "paid: boolean, cancelled: boolean, more: string, parent: string");
    let rows = world.rows().await;
    assert_eq!(rows[0], (json!({"paid": true, "more": r#"{"a":{"b":"c"},"z":[true]}"#}), None));
    assert_eq!(rows[1], (json!({"parent": r#"{"cancelled":{}}"#}), None));
}

#[tokio::test]
async fn nested_column_of_a_protobuf_struct_is_filled_beside_its_text() {
    let schemas = ["syntax = \"proto3\"; import \"google/protobuf/struct.proto\"; \
        message M { google.protobuf.Struct more = 1; }"
        .to_owned()];
    let world = world(SchemaType::Protobuf, &schemas).await;
    world.commit_values(["{}"]).await;

    // The column as the previous version has created it.
    let numbered = |number: &str, field| Field { doc: Some(format!("Field {number}")), ..field };
    let members = vec![
        numbered("2 of google.protobuf.Value", Field::new("number_value", Kind::Double)),
        numbered("3 of google.protobuf.Value", Field::new("string_value", Kind::String)),
    ];
    let parts = vec![Field::new("", Kind::String), Field::nested("", Kind::Struct, members)];
    let fields = numbered("1 of google.protobuf.Struct", Field::nested("fields", Kind::Map, parts));
    let mut more = numbered("1 of M", Field::nested("more", Kind::Struct, vec![fields]));
    let table = world.table().await.unwrap();
    let mut last_id = table.metadata.last_column_id;
    more.assign_ids(&mut last_id);
    let schema = iceberg::Schema::new([vec![more], table.metadata.schema().unwrap().root().children.clone()].concat());
    let change = Change { schema: Some((&schema, last_id)), ..Change::default() };
    world.lake.commit(&table, change, None).await.unwrap();

    let value = json!({"more": {"b": "x", "a": 1.5, "c": {"d": true}}});
    world.commit_values([encode(SchemaType::Protobuf, &schemas, 1, value)]).await;
    let entries = json!([["a", {"number_value": 1.5}], ["b", {"string_value": "x"}], ["c", {}]]);
    let expected = json!({"more": {"fields": entries}, "more_string": r#"{"a":1.5,"b":"x","c":{"d":true}}"#});
    assert_eq!(world.rows().await[1], (expected, None));
}

#[tokio::test]
async fn recursive_avro_record_becomes_json() {
    let fields = json!([{"name": "n", "type": "int"}, {"name": "next", "type": ["null", "R"]}]);
    let world = world(SchemaType::Avro, &[json!({"type": "record", "name": "R", "fields": fields}).to_string()]).await;
    // 1, then 2, then null
    world.commit_values([framed(1, b"\x02\x02\x04\x00")]).await;
    assert_eq!(world.rows().await, [(json!({"n": 1, "next": r#"{"n":2,"next":null}"#}), None)]);
}

#[tokio::test]
async fn json_schema_gives_the_types_of_a_union_one_column() {
    let schema = |kind: Value| json!({"type": "object", "properties": {"v": kind}}).to_string();
    let schemas =
        [schema(json!({"type": "integer"})), schema(json!({"oneOf": [{"type": "integer"}, {"type": "string"}]}))];
    let world = world(SchemaType::Json, &schemas).await;
    world.commit_values([framed(1, br#"{"v":1}"#)]).await;
    world.commit_values([framed(2, br#"{"v":"x"}"#), framed(2, br#"{"v":2}"#)]).await;
    assert_eq!(world.rows().await, ["1", "x", "2"].map(|text| (json!({"v": text}), None)));
}

#[tokio::test]
async fn numbers_and_strings_of_an_open_type_share_one_column_in_any_order() {
    let schema = |kind: Value| json!({"type": "object", "properties": {"v": kind}}).to_string();
    let schemas = [schema(json!({})), schema(json!({"anyOf": [{"type": "number"}, {"type": "string"}]}))];
    let value = |id: i32, text: &str| framed(id, format!(r#"{{"v":{text}}}"#).as_bytes());
    for first in [["10", r#""n/a""#], [r#""n/a""#, "10"]] {
        for id in [1, 2] {
            let world = world(SchemaType::Json, &schemas).await;
            world.commit_values(first.map(|text| value(1, text))).await;
            world.commit_values([value(id, "1"), value(id, "10.5")]).await;
            let rows = world.rows().await;
            let sum: f64 = rows.iter().filter_map(|(row, _)| row["v"].as_str()?.parse::<f64>().ok()).sum();
            assert_eq!(sum, 21.5, "schema {id}: {rows:?}");
        }
    }
}

#[tokio::test]
async fn only_a_union_turns_numbers_into_text() {
    let union = json!({"anyOf": [{"type": "number"}, {"type": "string"}]});
    let properties = json!({"list": {"type": "array", "items": union}, "name": {"type": "string"}});
    let world = world(SchemaType::Json, &[json!({"type": "object", "properties": properties}).to_string()]).await;
    world.commit_values([framed(1, br#"{"list":[1.50,"2"]}"#), framed(1, br#"{"name":7}"#)]).await;
    let rows = world.rows().await;
    assert_eq!(rows[0], (json!({"list": ["1.50", "2"]}), None));
    assert!(rows[1].1.is_some(), "{rows:?}");
}

#[tokio::test]
async fn json_schema_gives_times_their_type_and_a_decimal_one_column() {
    let time = json!({"type": "string", "format": "date-time"});
    let properties = json!({
        "at": {"anyOf": [time, {"type": "null"}]},
        "days": {"type": "array", "items": {"type": "string", "format": "date"}},
        "old": time,
        "total": {"anyOf": [{"type": "number"}, {"type": "string"}]},
    });
    let world = world(SchemaType::Json, &[json!({"type": "object", "properties": properties}).to_string()]).await;
    world.commit_values([r#"{"old":"kept"}"#]).await;
    let first =
        br#"{"at":"1970-01-01T01:00:01+01:00","days":["1970-01-03"],"old":"1970-01-01T00:00:00Z","total":"1.50"}"#;
    world.commit_values([framed(1, first), framed(1, br#"{"total":2.25}"#)]).await;

    assert_eq!(world.columns().await, "old: string, at: timestamptz, days: list<date>, total: string");
    let expected = json!({"at": 1_000_000, "days": [2], "old": "1970-01-01T00:00:00Z", "total": "1.50"});
    assert_eq!(world.rows().await[1..], [(expected, None), (json!({"total": "2.25"}), None)]);
}

#[tokio::test]
async fn json_schema_declares_columns_and_other_members_are_inferred() {
    let properties = json!({"price": {"type": "number"}, "tags": {"type": "array", "items": {"type": "string"}}});
    let world = world(SchemaType::Json, &[json!({"type": "object", "properties": properties}).to_string()]).await;
    world.commit_values([framed(1, br#"{"price":2,"tags":[],"more":true}"#)]).await;
    assert_eq!(world.columns().await, "price: double, tags: list<string>, more: boolean");
    assert_eq!(world.rows().await, [(json!({"price": 2.0, "tags": [], "more": true}), None)]);
}

#[tokio::test(start_paused = true)]
async fn debezium_events_in_connect_json_get_the_source_tables_types() {
    let field =
        |name: &str, kind: &str, logical: &str| json!({"field": name, "type": kind, "name": logical, "optional": true});
    let structure = |name: &str, logical: &str, fields| json!({"field": name, "type": "struct", "name": logical, "optional": true, "fields": fields});
    let mut price = field("price", "bytes", "org.apache.kafka.connect.data.Decimal");
    price["parameters"] = json!({"scale": "2", "connect.decimal.precision": "10"});
    let variable = vec![field("scale", "int32", ""), field("value", "bytes", "")];
    let row = vec![
        price,
        structure("amount", "io.debezium.data.VariableScaleDecimal", variable),
        field("day", "int32", "io.debezium.time.Date"),
        field("at", "string", "io.debezium.time.ZonedTimestamp"),
        field("blob", "bytes", ""),
    ];
    let source = structure("source", "", vec![field("db", "string", "")]);
    let schema = structure("", "", vec![structure("after", "", row), source, field("op", "string", "")]);
    let event = |op, after: Value| {
        format!(r#"{{"schema":{schema},"payload":{}}}"#, json!({"after": after, "source": {}, "op": op}))
    };
    // The key's schema changes, and the row stays the same.
    let key = |version, id| format!(r#"{{"schema":{{"version":{version}}},"payload":{{"id":{id}}}}}"#);
    let unchanged = base64::Engine::encode(&base64::engine::general_purpose::STANDARD, PLACEHOLDER);
    let first = json!({"price": "/2o=", "amount": {"scale": 3, "value": "BNI="}, "day": 2, "at": "1970-01-01T01:00:01+01:00", "blob": "YWI="});
    let events = [
        (key(1, 1), event("c", first.clone())),
        (key(1, 2), event("c", first)),
        (key(2, 2), event("u", json!({"day": 3, "at": "infinity", "blob": unchanged}))),
    ];
    let world = World::new(1, &[], None);
    let mut writer = world.open(&world.process()).await.unwrap();
    for (offset, (key, value)) in events.into_iter().enumerate() {
        append(&mut writer, &record(0, offset as i64, Some(key), Some(value.into()))).await.unwrap();
        writer.commit().await.unwrap();
        assert_eq!(world.columns().await.contains("at: timestamptz"), offset < 2);
    }
    assert_eq!(world.columns().await, "price: decimal(10, 2), amount: string, day: date, at: string, blob: binary");
    let rows = world.rows().await;
    assert_eq!(
        rows[0],
        (json!({"price": "-1.50", "amount": "1.234", "day": 2, "at": "1970-01-01T00:00:01Z", "blob": "ab"}), None)
    );
    assert_eq!(rows[1..], [(json!({"day": 3, "at": "infinity", "blob": "ab"}), None)]);
}

#[tokio::test]
async fn column_with_a_nan_has_no_bounds() {
    let fields = ["a", "b"].map(|name| json!({"name": name, "type": "double"}));
    let world = world(SchemaType::Avro, &[json!({"type": "record", "name": "R", "fields": fields}).to_string()]).await;
    world.commit_values([[1.5, 1.5], [2.5, f64::NAN]].map(|row| framed(1, &row.map(f64::to_le_bytes).concat()))).await;
    let table = world.table().await.unwrap();
    let schema = table.metadata.schema().unwrap();
    for (name, expected) in [("a", Some(2.5_f64.to_bits().cast_signed())), ("b", None)] {
        let live = table.live_files(schema.root().child(name).unwrap().id).await.unwrap();
        assert_eq!(live.data[0].upper_bound, expected);
    }

    // The same holds in the footer, whose column orders are the ones that all readers know.
    let (_, file) = world.store.objects().into_iter().find(|(name, _)| name.ends_with(".parquet")).unwrap();
    let footer = ParquetMetaDataReader::new().parse_and_finish(&file).unwrap();
    let has_bounds = |column| footer.row_group(0).column(column).statistics().unwrap().max_bytes_opt().is_some();
    assert_eq!([0, 1].map(has_bounds), [true, false]);
    assert!(!footer.file_metadata().column_orders().unwrap().contains(&ColumnOrder::IEEE_754_TOTAL_ORDER));
}

#[tokio::test]
async fn protobuf_keeps_a_negative_zero() {
    let world = world(SchemaType::Protobuf, &["syntax = \"proto3\"; message M { double x = 1; }".to_owned()]).await;
    world.commit_values([framed(1, &[&b"\x00\x09"[..], &(-0.0_f64).to_le_bytes()].concat())]).await;
    assert!(world.rows().await[0].0["x"].as_f64().unwrap().is_sign_negative());
}
