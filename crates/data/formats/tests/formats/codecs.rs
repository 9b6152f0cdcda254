//! Payloads to and from JSON and serde's types. The `apache-avro` crate is the independent Avro codec.

use std::collections::BTreeMap;

use apache_avro::types::Value as Avro;
use serde::{Deserialize, Serialize};
use vltava_formats::avro::binary::{write_bytes, write_long};
use vltava_formats::schema::SchemaType::{self, Json, Protobuf};
use vltava_formats::schema::limits::MAX_DATA_DEPTH;
use vltava_formats::{Codec, Error, wire};

use crate::schemas::{parse, parse_with};

pub const ORDER: &str = r#"{"type":"record","name":"shop.Order","fields":[
    {"name":"id","type":"long"},
    {"name":"note","type":["null","string"]},
    {"name":"state","type":{"type":"enum","name":"State","symbols":["Open","Paid"]},"default":"Open"},
    {"name":"at","type":{"type":"long","logicalType":"timestamp-millis"}},
    {"name":"price","type":{"type":"bytes","logicalType":"decimal","precision":9,"scale":2},"default":"1"},
    {"name":"raw","type":"bytes"},
    {"name":"weights","type":{"type":"map","values":{"type":"array","items":"double"}}},
    {"name":"payment","type":[
        {"type":"record","name":"Card","fields":[{"name":"number","type":"int"}]},
        {"type":"record","name":"Bank","fields":[{"name":"number","type":"int"}]}]}]}"#;

pub const ORDER_JSON: &str = r#"{"id":-3,"note":"ř\"\n","state":"Paid","at":"1969-12-31T23:59:59.999Z","price":-1.28,"raw":"a\u00ff","weights":{"w":[0.5,"Infinity"]},"payment":{"number":4}}"#;

pub fn codec(schema_type: SchemaType, text: &str) -> Codec {
    Codec::new(&parse(schema_type, text), None).unwrap()
}

fn avro(text: &str) -> Codec {
    codec(SchemaType::Avro, text)
}

pub fn encode(codec: &Codec, json: &str) -> Result<Vec<u8>, String> {
    let mut payload = Vec::new();
    let result = codec.encode_json(json, &mut payload);
    assert!(result.is_ok() || payload.is_empty());
    result.map(|()| payload).map_err(|error| error.to_string())
}

pub fn decode(codec: &Codec, payload: &[u8]) -> Result<String, String> {
    let mut json = Vec::new();
    match codec.decode_json(payload, &mut json) {
        Ok(()) => Ok(String::from_utf8(json).unwrap()),
        Err(Error::CorruptPayload(error)) if json.is_empty() => Err(error.to_string()),
        Err(other) => panic!("{other}"),
    }
}

#[track_caller]
fn assert_fails<T: std::fmt::Debug>(result: Result<T, String>, expected: &str) {
    let error = result.unwrap_err();
    assert!(error.contains(expected), "{error}");
}

#[test]
#[allow(deprecated, reason = "the short form of encoding one datum")]
fn avro_bytes_equal_those_of_another_implementation() {
    let record = |fields: Vec<(&str, Avro)>| {
        Avro::Record(fields.into_iter().map(|(name, value)| (name.into(), value)).collect())
    };
    let value = record(vec![
        ("id", Avro::Long(-3)),
        ("note", Avro::Union(1, Box::new("ř\"\n".into()))),
        ("state", Avro::Enum(1, "Paid".into())),
        ("at", Avro::TimestampMillis(-1)),
        ("price", Avro::Decimal(apache_avro::Decimal::new([0x80]).unwrap())),
        ("raw", Avro::Bytes(vec![b'a', 0xff])),
        ("weights", Avro::Map([("w".into(), Avro::Array(vec![0.5.into(), f64::INFINITY.into()]))].into())),
        ("payment", Avro::Union(0, Box::new(record(vec![("number", Avro::Int(4))])))),
    ]);
    let payload = apache_avro::to_avro_datum(&apache_avro::Schema::parse_str(ORDER).unwrap(), value).unwrap();
    assert_eq!(encode(&avro(ORDER), ORDER_JSON).unwrap(), payload);
    assert_eq!(decode(&avro(ORDER), &payload).unwrap(), ORDER_JSON);
}

#[test]
fn a_wrong_date_gets_the_form_of_a_date() {
    let date = r#"{"type":"int","logicalType":"date"}"#;
    for schema in [date.to_owned(), format!(r#"["null",{date}]"#)] {
        assert_fails(encode(&avro(&schema), r#""04.03.2026""#), "a date such as 2026-03-04");
    }
}

#[test]
fn avro_input_may_use_wrapped_unions_and_omit_fields() {
    let codec = avro(ORDER);
    let json = r#"{"payment":{"shop.Bank":{"number":4}},"id":1,"at":0,"raw":[1],"weights":{}}"#;
    let payload = encode(&codec, json).unwrap();
    assert_eq!(payload, [2, 0, 0, 0, 2, b'1', 2, 1, 0, 2, 8]);
    assert_fails(encode(&codec, &json.replace("\"id\"", "\"di\"")), "shop.Order has no field \"di\"");
    assert_fails(encode(&codec, &json.replace("\"id\":1,", "")), "at id: the field is missing");
    assert_fails(encode(&codec, &json.replace("4", "4.5")), "at payment.number: expected int, found 4.5");
    assert_eq!(encode(&avro(r#"["float","double"]"#), "0.1").unwrap()[0], 2);
}

#[test]
fn avro_logical_types_round_trip_as_text() {
    let decimal = r#""fixed","name":"D","size":17,"logicalType":"decimal","precision":38,"scale":4"#;
    let cases = [
        (r#""int","logicalType":"date""#, "\"2024-02-29\""),
        (r#""int","logicalType":"date""#, "2147483647"),
        (r#""int","logicalType":"time-millis""#, "\"23:59:01.020\""),
        (r#""int","logicalType":"time-millis""#, "-1"),
        (r#""long","logicalType":"timestamp-micros""#, "\"9999-12-31T23:59:59.999999Z\""),
        (r#""long","logicalType":"timestamp-millis""#, "-9223372036854775808"),
        (r#""long","logicalType":"local-timestamp-nanos""#, "\"2026-01-02T03:04:05.000000006\""),
        (r#""fixed","name":"U","size":16,"logicalType":"uuid""#, "\"00112233-4455-6677-8899-aabbccddeeff\""),
        (decimal, "-1234567890123456789012345678901234.5678"),
        (decimal, "0.0005"),
    ];
    for (schema, json) in cases {
        let codec = avro(&format!("{{\"type\":{schema}}}"));
        assert_eq!(decode(&codec, &encode(&codec, json).unwrap()).unwrap(), json);
    }
    assert_fails(encode(&avro(&format!("{{\"type\":{decimal}}}")), "0.00001"), "does not fit a decimal");
    let millis = avro(r#"{"type":"long","logicalType":"timestamp-millis"}"#);
    assert_eq!(encode(&millis, "\"1970-01-01T01:00:00.001+01:00\"").unwrap(), [2]);
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum State {
    Open,
    Paid,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Payment {
    Card { number: i32 },
    Bank { number: i32 },
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Order {
    payment: Payment,
    id: i64,
    note: Option<String>,
    state: State,
    at: i64,
    price: String,
    raw: Vec<u8>,
    weights: BTreeMap<String, [f64; 2]>,
}

#[test]
fn avro_types_round_trip_and_may_differ_from_the_writer() {
    #[derive(Debug, PartialEq, Deserialize)]
    struct Summary {
        #[serde(alias = "at")]
        time: String,
        price: f64,
        added: Option<u8>,
    }
    let order = Order {
        payment: Payment::Bank { number: 1 },
        id: i64::MIN,
        note: None,
        state: State::Paid,
        at: 1000,
        price: "12.50".into(),
        raw: vec![0, 255],
        weights: [("w".into(), [0.1, f64::NEG_INFINITY])].into(),
    };
    let (codec, mut payload) = (avro(ORDER), Vec::new());
    codec.encode(&order, &mut payload).unwrap();
    assert_eq!(codec.decode::<Order>(&payload).unwrap(), order);
    assert_eq!(
        codec.decode::<Summary>(&payload).unwrap(),
        Summary { time: "1970-01-01T00:00:01Z".into(), price: 12.5, added: None }
    );
}

#[test]
fn corrupt_avro_is_rejected_within_the_limits() {
    let payload = encode(&avro(ORDER), ORDER_JSON).unwrap();
    assert!((0..payload.len()).all(|length| decode(&avro(ORDER), &payload[..length]).is_err()));
    assert_fails(decode(&avro(ORDER), &[0, 4]), "at note: the union has no index 2");
    assert_fails(decode(&avro("\"int\""), &[0, 0]), "1 bytes are left");
    let mut huge = Vec::new();
    write_long(&mut huge, i64::MAX);
    assert_fails(decode(&avro("\"string\""), &huge), "only 0 are left");
    assert_fails(decode(&avro(r#"{"type":"array","items":"null"}"#), &huge), "more values than its size allows");
    assert_eq!(decode(&avro(r#"{"type":"array","items":"int"}"#), &[3, 4, 2, 4, 2, 6, 0]).unwrap(), "[1,2,3]");

    let list = avro(r#"{"type":"record","name":"L","fields":[{"name":"next","type":["null","L"]}]}"#);
    let deepest = [vec![2; MAX_DATA_DEPTH - 1], vec![0]].concat();
    assert_eq!(encode(&list, &decode(&list, &deepest).unwrap()).unwrap(), deepest);
    assert_fails(decode(&list, &[2; 100_000]), "deeper than the limit");
    assert!(list.decode::<serde_json::Value>(&[2; 100_000]).is_err());
}

#[test]
fn protobuf_round_trips_through_json_and_types() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Item {
        item_id: u64,
        count: i32,
        at: Option<String>,
    }
    let text = "syntax = 'proto3'; package p; import 'google/protobuf/timestamp.proto'; message First {}
        message Order { map<int32, bool> m = 1; message Item { uint64 item_id = 1; int32 count = 2; google.protobuf.Timestamp at = 3; } }";
    let codec = Codec::new(&parse(Protobuf, text), Some("Order.Item")).unwrap();
    let payload = encode(&codec, r#"{"itemId":"150","at":"1970-01-01T00:00:01Z"}"#).unwrap();
    assert_eq!(payload, [8, 0x96, 1, 26, 2, 8, 1]);
    assert_eq!(decode(&codec, &payload).unwrap(), r#"{"item_id":150,"count":0,"at":"1970-01-01T00:00:01Z"}"#);
    let (item, mut payload) = (Item { item_id: u64::MAX, count: 0, at: None }, Vec::new());
    codec.encode(&item, &mut payload).unwrap();
    assert_eq!(codec.decode::<Item>(&payload).unwrap(), item);
    assert_fails(encode(&codec, r#"{"nope":1}"#), "nope");
    assert!(decode(&codec, &[8]).is_err());
}

#[test]
fn deep_protobuf_is_rejected_also_through_any() {
    let codec = codec(
        Protobuf,
        "syntax = 'proto3'; import 'google/protobuf/any.proto'; message M { M m = 1; google.protobuf.Any a = 2; }",
    );
    let field = |tag: u8, bytes: &[u8]| {
        let mut out = vec![tag << 3 | 2];
        prost_reflect::prost::encode_length_delimiter(bytes.len(), &mut out).unwrap();
        [&out, bytes].concat()
    };
    let nested = |depth| (0..depth).fold(Vec::new(), |inner, _| field(1, &inner));
    let in_any = |depth, start| {
        (0..depth)
            .fold(start, |inner: Vec<u8>, _| field(2, &[field(1, b"type.googleapis.com/M"), field(2, &inner)].concat()))
    };
    assert_eq!(
        encode(&codec, &decode(&codec, &nested(MAX_DATA_DEPTH - 1)).unwrap()).unwrap(),
        nested(MAX_DATA_DEPTH - 1)
    );
    assert!(decode(&codec, &nested(2000)).is_err());
    assert_fails(decode(&codec, &in_any(1000, Vec::new())), "deeper than the limit");
    assert_fails(decode(&codec, &in_any(MAX_DATA_DEPTH - 2, nested(MAX_DATA_DEPTH - 1))), "deeper than the limit");
}

#[test]
fn json_schema_validates_through_references() {
    let references = [("types/count.json", r#"{"type":"integer","minimum":1}"#)];
    let schema = parse_with(Json, r#"{"properties":{"n":{"$ref":"types/count.json"}}}"#, &references).unwrap();
    let codec = Codec::new(&schema, None).unwrap();
    assert_eq!(encode(&codec, "{ \"z\": \"a \\\" b\",\n \"n\": 1 }").unwrap(), br#"{"z":"a \" b","n":1}"#);
    assert_fails(encode(&codec, r#"{"n":0}"#), "at /n: 0 is less than the minimum of 1");
    assert_fails(decode(&codec, b"{\"n\":"), "expected a value");
}

#[test]
fn json_validation_fits_the_stack_at_the_limits() {
    let nest =
        |open: &str, inner: &str, close: &str, depth| format!("{}{inner}{}", open.repeat(depth), close.repeat(depth));
    let items = codec(Json, &nest(r#"{"items":"#, "false", "}", 100));
    assert_fails(encode(&items, &nest("[", "1", "]", 100)), "/0/0/0");
    let recursive = codec(Json, &nest(r#"{"anyOf":["#, r##"{"type":"array","items":{"$ref":"#"}}"##, "]}", 28));
    assert!(encode(&recursive, &nest("[", "", "]", 20)).is_ok());
    assert_fails(encode(&recursive, &nest("[", "1", "]", 20)), "anyOf");
    assert_fails(encode(&recursive, &nest("[", "", "]", 21)), "deeper than the limit");
}

#[test]
fn json_validation_stops_at_its_step_limit() {
    let nested = |inner: &str| format!("{}{inner}{}", "[".repeat(40), "]".repeat(40));
    // Each level of an invalid value doubles the number of errors.
    let (first, second) =
        (r##"{"type":"array","items":{"$ref":"#"}}"##, r##"{"minItems":1,"type":"array","items":{"$ref":"#"}}"##);
    let doubling = codec(Json, &format!(r#"{{"anyOf":[{first},{second}]}}"#));
    assert!(encode(&doubling, &nested("")).is_ok());
    assert_fails(
        encode(&doubling, &nested("1")),
        "does not match the schema; finding the cause could exceed the limit",
    );
    assert_fails(encode(&doubling, "[[1]]"), "anyOf");

    // Each branch takes a step for each item.
    let branches: Vec<_> =
        (0..4000).map(|n| format!(r#"{{"not":{{"uniqueItems":true,"maxItems":1{n:04}}}}}"#)).collect();
    let wide = codec(Json, &format!(r#"{{"allOf":[{}]}}"#, branches.join(",")));
    assert!(encode(&wide, "[1,1]").is_ok());
    assert_fails(
        encode(&wide, &format!("{:?}", [1; 4000])),
        "validating the value exceeds the limit of 11200000 steps",
    );
}

#[test]
fn a_cycle_of_dynamic_references_is_rejected() {
    let with =
        |body: &str| codec(Json, &format!(r#"{{"$schema":"https://json-schema.org/draft/2020-12/schema",{body}}}"#));
    let cycle = with(r##""$ref":"#/$defs/a","$defs":{"a":{"allOf":[{"$dynamicRef":"#/$defs/a"}]}}"##);
    assert_fails(encode(&cycle, "1"), "cycle");
    let tree = with(r##""$dynamicAnchor":"node","type":"array","items":{"$dynamicRef":"#node"}"##);
    assert!(encode(&tree, "[[],[[]]]").is_ok());
    assert!(encode(&tree, "[[1]]").is_err());
}

#[test]
fn a_multiple_of_zero_is_an_error() {
    let codec = codec(Json, r##"{"$ref":"#/$defs/a","$defs":{"a":{"not":{"multipleOf":0}}}}"##);
    assert_fails(encode(&codec, "1500"), "multipleOf must be greater than 0");
}

#[test]
fn a_schema_of_only_bytes_has_payloads_without_a_length() {
    let codec = avro(r#""bytes""#);
    assert_eq!(encode(&codec, r#""abc""#).unwrap(), b"abc");
    assert_eq!(decode(&codec, b"abc").unwrap(), r#""abc""#);
    assert_eq!(codec.decode::<Vec<u8>>(b"").unwrap(), b"");
    assert_eq!(encode(&avro(r#"["null","bytes"]"#), r#""abc""#).unwrap(), b"\x02\x06abc");
}

#[test]
fn message_indexes_are_zigzag_varints() {
    for (indexes, bytes) in [(&[0][..], &[0][..]), (&[1, 0], &[4, 2, 0]), (&[64], &[2, 0x80, 1])] {
        let mut written = Vec::new();
        wire::write_message_indexes(indexes, &mut written);
        assert_eq!(written, bytes);
        write_bytes(&mut written, b"");
        assert_eq!(wire::read_message_indexes(&written).unwrap(), (indexes.to_vec(), &[0][..]));
    }
    assert!(wire::read_message_indexes(&[1]).is_err());
}
