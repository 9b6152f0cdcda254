//! Tests of the transforms and predicates. Data is written as JSON, and schemas in a short form.

mod routing;

use connect_api::json::{self, Options};
use connect_api::{Data, Field, Logical, Record, Result, Schema, Type, Value, Verdict};

use crate::converters::header::AsText;
use crate::plugins::Plugins;
use crate::plugins::tests::properties;

/// 2024-02-29 01:02:03.004 UTC.
const TIME: i64 = 1_709_168_523_004;

fn optional(kind: Type) -> Schema {
    Schema::of(kind).with_optional(true)
}

fn structure<const N: usize>(fields: [(&str, Schema); N]) -> Schema {
    Schema::structure(fields.map(|(name, schema)| Field::new(name, schema)))
}

fn user() -> Schema {
    let address = structure([("city", Schema::of(Type::String))]).with_optional(true);
    structure([("id", Schema::of(Type::Int64)), ("name", optional(Type::String).with_default("?")), ("at", address)])
}

const USER: &str = r#"{"id":300,"name":"Ada","at":{"city":"Brno"}}"#;

fn record(schema: Option<Schema>, text: &str) -> Record {
    let options = Options { replace_null_with_default: false, ..Options::default() };
    let value = json::parse_payload(&text.to_owned().into(), schema.as_ref(), options).unwrap();
    let record = Record::new("db.users".into(), Data { schema, value });
    Record { partition: Some(1), offset: Some(2), timestamp_ms: Some(TIME), ..record }
}

/// Writing checks the value against its schema.
fn text(data: &Data) -> String {
    let (mut out, options) = (Vec::new(), Options { replace_null_with_default: false, numeric_decimals: true });
    json::write_payload(&mut out, data.schema.as_ref(), &data.value, options).unwrap();
    String::from_utf8(out).unwrap()
}

fn headers(record: &Record) -> String {
    record.headers.iter().map(|it| format!("{}={}", it.key, AsText(&it.data.value))).collect::<Vec<_>>().join(" ")
}

/// `spec` is a class and its `key=value` pairs, with spaces between them.
fn config(spec: &str) -> connect_api::Properties {
    let spec = format!("type={spec}");
    let pairs: Vec<_> = spec.split(' ').map(|pair| pair.split_once('=').unwrap()).collect();
    properties(&pairs).into_iter().map(|(key, value)| (format!("t.{key}"), value)).collect()
}

/// Applies the transform to two copies of the record, which must get one schema.
fn try_apply(spec: &str, record: Record) -> Result<Option<Record>> {
    let mut transform = Plugins::new(Vec::new()).transform("t", &config(spec)).unwrap();
    let (mut first, mut second) = (record.clone(), record);
    let verdict = transform.apply(&mut first)?;
    assert_eq!((transform.apply(&mut second)?, &second), (verdict, &first));
    let schemas = first.value.schema.as_ref().zip(second.value.schema.as_ref());
    assert!(spec.contains("drop.fields") || schemas.is_none_or(|(first, second)| first.is(second)), "{spec}");
    Ok((verdict == Verdict::Keep).then_some(first))
}

fn apply(spec: &str, record: Record) -> Record {
    try_apply(spec, record).unwrap().unwrap()
}

#[test]
fn transforms_give_the_same_value_with_and_without_a_schema() {
    let cases = [
        ("Cast$Value spec=id:int8,name:boolean", r#"{"id":44,"name":false,"at":{"city":"Brno"}}"#),
        ("Cast$Value spec=id:string", r#"{"id":"300","name":"Ada","at":{"city":"Brno"}}"#),
        ("ExtractField$Value field=at", r#"{"city":"Brno"}"#),
        ("ExtractField$Value field=at.city field.syntax.version=V2", r#""Brno""#),
        ("Flatten$Value delimiter=_", r#"{"id":300,"name":"Ada","at_city":"Brno"}"#),
        ("HeaderFrom$Value fields=id,at headers=a,b operation=move", r#"{"name":"Ada"}"#),
        ("HoistField$Value field=user", r#"{"user":{"id":300,"name":"Ada","at":{"city":"Brno"}}}"#),
        (
            "InsertField$Value static.field=s static.value=x topic.field=t! partition.field=p offset.field=o \
             timestamp.field=ms",
            r#"{"id":300,"name":"Ada","at":{"city":"Brno"},"t":"db.users","p":1,"o":2,"ms":1709168523004,"s":"x"}"#,
        ),
        ("MaskField$Value fields=id,name", r#"{"id":0,"name":"","at":{"city":"Brno"}}"#),
        ("MaskField$Value fields=id,name replacement=7", r#"{"id":7,"name":"7","at":{"city":"Brno"}}"#),
        ("ReplaceField$Value exclude=at renames=id:name,name:id", r#"{"name":300,"id":"Ada"}"#),
        ("ReplaceField$Value whitelist=id,name blacklist=name", r#"{"id":300}"#),
        (
            "TimestampConverter$Value field=id target.type=string format=HH:mm unix.precision=seconds",
            r#"{"id":"00:05","name":"Ada","at":{"city":"Brno"}}"#,
        ),
    ];
    for (spec, expected) in cases {
        for schema in [None, Some(user())] {
            let result = apply(spec, record(schema.clone(), USER));
            assert_eq!(text(&result.value), expected, "{spec}");
            assert_eq!(result.value.schema.is_some(), schema.is_some());
            let mut swapped = record(schema, USER);
            std::mem::swap(&mut swapped.key, &mut swapped.value);
            assert_eq!(apply(&spec.replace("$Value", "$Key"), swapped).key, result.value);
        }
        if !spec.starts_with("Hoist") {
            assert_eq!(apply(spec, record(None, "null")).value, Data::NULL, "{spec}");
            assert!(try_apply(spec, record(None, "[]")).is_err(), "{spec}");
        }
    }
}

#[test]
fn nulls_get_defaults_unless_that_is_turned_off() {
    let value = |spec: &str| text(&apply(spec, record(Some(user()), r#"{"id":1}"#)).value);
    assert_eq!(value("ExtractField$Value field=name"), r#""?""#);
    assert_eq!(value("ExtractField$Value field=name replace.null.with.default=false"), "null");
    assert_eq!(value("ReplaceField$Value include=name"), r#"{"name":"?"}"#);
    assert_eq!(value("ReplaceField$Value include=name replace.null.with.default=false"), r#"{"name":null}"#);
    assert_eq!(value("Flatten$Value"), r#"{"id":1,"name":"?","at.city":null}"#);
}

#[test]
fn whole_values_are_cast_and_converted() {
    let value = |spec: &str, schema, json: &str| text(&apply(spec, record(schema, json)).value);
    let logical = |logical| Some(Schema::of_logical(logical));
    assert_eq!(value("Cast$Value spec=int32", None, "-1.9"), "-1");
    assert_eq!(value("Cast$Value spec=float64", None, r#""1e10""#), "1.0E10");
    assert_eq!(value("Cast$Value spec=int64", logical(Logical::Decimal(2)), "-12.75"), "-12");
    assert_eq!(value("Cast$Value spec=string", logical(Logical::Date), "1"), r#""1970-01-02""#);
    assert!(try_apply("Cast$Value spec=int8", record(None, r#""300""#)).is_err());
    let convert =
        |keys: &str, schema, json| value(&format!("TimestampConverter$Value target.type={keys}"), schema, json);
    assert_eq!(convert("Date", logical(Logical::Timestamp), "-1"), "-1");
    assert_eq!(convert("Time", logical(Logical::Timestamp), "-1"), "86399999");
    assert_eq!(convert("unix unix.precision=microseconds", logical(Logical::Date), "1"), "86400000000");
    assert_eq!(convert("Timestamp format=yyyyMMdd", Some(Schema::of(Type::String)), r#""19700102""#), "86400000");
}

#[test]
fn value_to_key_orders_a_map_as_java_does() {
    let key = |schema| text(&apply("ValueToKey fields=id,name", record(schema, USER)).key);
    assert_eq!(key(Some(user())), r#"{"id":300,"name":"Ada"}"#);
    // In a table with four buckets, "name" is in bucket 0 and "id" in bucket 3.
    assert_eq!(key(None), r#"{"name":"Ada","id":300}"#);
    assert_eq!(text(&apply("ValueToKey fields=b,a", record(None, r#"{"b":1}"#)).key), r#"{"a":null,"b":1}"#);
    assert!(try_apply("ValueToKey fields=other", record(Some(user()), USER)).is_err());
}

#[test]
fn schema_metadata_topics_and_headers_are_set() {
    let named = apply("SetSchemaMetadata$Value schema.name=User schema.version=3", record(Some(user()), USER));
    assert_eq!(named.value.schema, Some(user().named("User").with_version(3)));
    assert!(try_apply("SetSchemaMetadata$Value schema.name=User", record(None, USER)).is_err());
    let topic = |spec| apply(spec, record(None, "1")).topic;
    assert_eq!(topic(r"RegexRouter regex=db\.(.*) replacement=$1_v2"), "users_v2");
    assert_eq!(topic("RegexRouter regex=db replacement=x"), "db.users");
    assert_eq!(topic("TimestampRouter"), "db.users-20240229");
    let copied = apply("HeaderFrom$Value fields=id,name headers=a,b operation=copy", record(Some(user()), USER));
    let inserted = apply("InsertHeader header=c value.literal=5", copied);
    assert_eq!((headers(&inserted), text(&inserted.value)), ("a=300 b=Ada c=5".into(), USER.into()));
    assert_eq!(inserted.headers[2].data.value, Value::Int8(5));
    assert_eq!(headers(&apply("DropHeaders headers=a,c", inserted)), "b=Ada");
}

#[test]
fn predicates_select_records() {
    let records = [record(None, "null"), apply("InsertHeader header=h value.literal=x", record(None, "1"))];
    let test = |spec| {
        let mut predicate = Plugins::new(Vec::new()).predicate("t", &config(spec)).unwrap();
        records.each_ref().map(|record| predicate.test(record).unwrap())
    };
    assert_eq!(test("RecordIsTombstone"), [true, false]);
    assert_eq!(test("HasHeaderKey name=h"), [false, true]);
    assert_eq!((test("TopicNameMatches pattern=db.*"), test("TopicNameMatches pattern=db")), ([true; 2], [false; 2]));
    assert_eq!(try_apply("Filter", record(None, "1")), Ok(None));
}

#[test]
fn invalid_configurations_name_their_key() {
    for (spec, key) in [
        ("Cast$Value spec=a:bytes", "spec"),
        ("Cast$Value spec=int8,a:int8", "spec"),
        ("HeaderFrom$Value fields=a,b headers=a operation=copy", "headers"),
        ("InsertField$Value", "static.field"),
        ("InsertField$Value static.field=a", "static.value"),
        ("MaskField$Value fields=,", "fields"),
        ("ReplaceField$Value renames=a", "renames"),
        ("SetSchemaMetadata$Key", "schema.name"),
        ("TimestampConverter$Value target.type=string", "format"),
        ("TimestampRouter timestamp.format=q", "timestamp.format"),
        ("ExtractNewRecordState add.fields=a:b:c", "add.fields"),
    ] {
        let errors = Plugins::new(Vec::new()).transform("t", &config(spec)).err().unwrap();
        assert_eq!(errors[0].key, format!("t.{key}"));
    }
}

fn event(has_schema: bool, op: &str, before: &str, after: &str) -> Record {
    let row = structure([("id", Schema::of(Type::Int64)), ("to", optional(Type::String))]).with_optional(true);
    let source = structure([("table", Schema::of(Type::String)), ("lsn", optional(Type::Int64))]);
    let fields = [("before", row.clone()), ("after", row), ("source", source), ("op", Schema::of(Type::String))];
    let json = format!(r#"{{"before":{before},"after":{after},"source":{{"table":"users","lsn":9}},"op":"{op}"}}"#);
    record(has_schema.then(|| structure(fields).named("db.users.Envelope")), &json)
}

const ROW: &str = r#"{"id":1,"to":"x"}"#;

#[test]
fn deletes_and_tombstones_follow_the_mode() {
    let rewritten = r#"{"id":1,"to":"x","__deleted":"true"}"#;
    for (keys, delete, keeps_tombstone) in [
        ("", Some("null"), false),
        (" delete.tombstone.handling.mode=drop", None, false),
        (" delete.tombstone.handling.mode=rewrite", Some(rewritten), false),
        (" delete.tombstone.handling.mode=rewrite-with-tombstone", Some(rewritten), true),
        (" delete.tombstone.handling.mode=delete-to-tombstone", Some("null"), false),
        (" drop.tombstones=false", None, true),
        (" delete.handling.mode=none", Some("null"), false),
        (" delete.handling.mode=rewrite drop.tombstones=false", Some(rewritten), true),
    ] {
        let run = |record| try_apply(&format!("ExtractNewRecordState{keys}"), record).unwrap().map(|it| it.value);
        for has_schema in [false, true] {
            let result = run(event(has_schema, "d", ROW, "null"));
            assert_eq!(result.as_ref().map(text).as_deref(), delete, "{keys}");
            assert!(result.is_none_or(|it| it.schema.is_some() == (has_schema && !keys.contains("to-tombstone"))));
            assert_eq!(run(event(has_schema, "t", "null", "null")), None);
        }
        assert_eq!(run(record(None, "null")).is_some(), keeps_tombstone, "{keys}");
        assert_eq!(text(&run(record(Some(user()), USER)).unwrap()), USER);
    }
}

#[test]
fn new_record_state_adds_routes_and_drops_fields() {
    for has_schema in [false, true] {
        let spec = "ExtractNewRecordState add.fields=op,table,source.lsn add.headers=lsn:at,other route.by.field=to";
        let result = apply(spec, event(has_schema, "c", "null", ROW));
        assert_eq!(text(&result.value), r#"{"id":1,"to":"x","__op":"c","__table":"users","__source_lsn":9}"#);
        assert_eq!((&*result.topic, &*headers(&result)), ("x", "__at=9"));
        let listed = apply(r#"InsertHeader header=h value.literal=["to"]"#, event(has_schema, "u", ROW, ROW));
        assert_eq!(text(&apply("ExtractNewRecordState drop.fields.header.name=h", listed).value), r#"{"id":1}"#);
    }
}

#[test]
fn changed_values_are_reported_under_their_key() {
    let mut wrong = Vec::new();
    let mut check = |spec: &str, schema: Option<Schema>, json: &str, key: Option<&str>| {
        let warnings = connect_api::Warnings::default();
        let mut transform = Plugins::new(Vec::new()).reporting_to(&warnings).transform("t", &config(spec)).unwrap();
        transform.apply(&mut record(schema, json)).unwrap();
        if !warnings.messages().into_keys().eq(key.map(|key| format!("t.{key}"))) {
            wrong.push(format!("{spec} with {json}: {warnings:?}"));
        }
    };
    let time = |keys: &str| format!("TimestampConverter$Value target.type=Timestamp {keys}");
    for (spec, key, kept, changed) in [
        ("Cast$Value spec=int8", "spec", "-128", "128"),
        ("Cast$Value spec=int32", "spec", "2.0", "2.5"),
        ("Cast$Value spec=int64", "spec", "1e18", "1e19"),
        ("Cast$Value spec=float32", "spec", "0.1", "0.123456789"),
        ("Cast$Value spec=float64", "spec", "9007199254740992", "9007199254740993"),
        ("Cast$Value spec=float64", "spec", r#""0.10000000000000000""#, r#""1e999""#),
        ("Cast$Value spec=boolean", "spec", r#""False""#, r#""1""#),
        (&time("unix.precision=microseconds"), "unix.precision", "5000", "5001"),
        (&time("format=yyyy-MM-dd"), "format", r#""2024-02-29""#, r#""2023-02-29""#),
        (&time("format=HH:mm"), "format", r#""23:59""#, r#""23:59+02:00""#),
        (&time("format=ss.SSSSSS"), "format", r#""01.000000""#, r#""01.123456""#),
        ("Flatten$Value", "delimiter", r#"{"a":{"b":1},"a.c":2}"#, r#"{"a":{"b":1},"a.b":2}"#),
        ("Flatten$Value", "type", r#"{"a":{"b":null}}"#, r#"{"a":{}}"#),
        ("ReplaceField$Value renames=a:b", "renames", r#"{"a":1}"#, r#"{"a":1,"b":2}"#),
        ("InsertField$Value offset.field=a", "offset.field", "{}", r#"{"a":1}"#),
        ("MaskField$Value fields=a", "fields", r#"{"a":1}"#, r#"{"A":1}"#),
        ("ValueToKey fields=a", "fields", r#"{"a":null}"#, "{}"),
        ("ExtractField$Value field=a", "field", r#"{"a":null}"#, "{}"),
    ] {
        check(spec, None, kept, None);
        check(spec, None, changed, Some(key));
    }
    for (json, key) in [("12.00", None), ("12.75", Some("spec"))] {
        check("Cast$Value spec=int64", Some(Schema::of_logical(Logical::Decimal(2))), json, key);
    }
    for spec in ["Flatten$Value", "ReplaceField$Value", "ExtractField$Value field=name", "ValueToKey fields=name"] {
        let json = r#"{"id":1,"name":null}"#;
        check(spec, Some(user()), json, Some("replace.null.with.default"));
        check(&format!("{spec} replace.null.with.default=false"), Some(user()), json, None);
    }
    assert_eq!(wrong, [""; 0]);
    assert_eq!(text(&apply("Flatten$Value", record(None, r#"{"a":{"b":1},"a.b":2}"#)).value), r#"{"a.b":2}"#);
}
