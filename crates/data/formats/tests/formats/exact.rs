//! A value keeps its bytes through JSON and Rust's types, or it is rejected, or the change is noted.

use std::collections::BTreeMap;

use data::{Loss, Losses};
use serde::{Deserialize, Serialize};
use vltava_formats::Codec;
use vltava_formats::schema::SchemaType::{Avro, Json, Protobuf};

use crate::codecs::{codec, decode, encode};

const EVENTS: &str = r#"[{"type":"record","name":"Paid","fields":[{"name":"id","type":"int"}]},
    {"type":"record","name":"Refunded","fields":[{"name":"id","type":"int"}]},
    {"type":"record","name":"Note","fields":[{"name":"n","type":"int"}]}]"#;
const TEXT_OR_MAP: &str = r#"["null","string",{"type":"map","values":"string"}]"#;

fn message(syntax: u8, body: &str) -> Codec {
    let imports = "import 'google/protobuf/any.proto'; import 'google/protobuf/timestamp.proto';";
    codec(Protobuf, &format!("syntax = 'proto{syntax}'; {imports} message M {{ {body} }}"))
}

fn logical(kind: &str, name: &str) -> Codec {
    codec(Avro, &format!(r#"{{"type":"{kind}","logicalType":"{name}","precision":20}}"#))
}

#[test]
fn json_has_what_the_bytes_need() {
    let extended = "optional group G = 1 { optional int32 n = 2; } extensions 5; extend M { optional bool x = 5; }";
    for (codec, payload, json) in [
        (codec(Avro, EVENTS), &b"\x02\x0e"[..], r#"{"Refunded":{"id":7}}"#),
        (codec(Avro, EVENTS), b"\x04\x0e", r#"{"n":7}"#),
        (codec(Avro, r#"["int","long"]"#), b"\x02\x0e", r#"{"long":7}"#),
        (codec(Avro, TEXT_OR_MAP), b"\x04\x02\x0cstring\x02a\0", r#"{"map":{"string":"a"}}"#),
        (codec(Avro, r#""float""#), b"\0\0\xc0\xff", r#""NaN:ffc00000""#),
        (message(3, "float f = 1;"), b"\x0d\0\0\0\x80", r#"{"f":-0.0}"#),
        (message(3, "int32 n = 2;"), b"\x08\x01\x10\x02", r#"{"n":2,"@unknown":"CAE="}"#),
        (message(3, "int32 n = 2;"), b"\x10\x02\x08\x01", r#"{"n":2,"@trailing":"CAE="}"#),
        (message(3, "google.protobuf.Any a = 1;"), b"\x0a\x05\x0a\x03a/B", r#"{"a":{"type_url":"a/B","value":""}}"#),
        (message(2, extended), b"\x0b\x10\0\x0c\x28\0", r#"{"g":{"n":0},"[M.x]":false}"#),
    ] {
        assert_eq!((decode(&codec, payload).as_deref(), encode(&codec, json).as_deref()), (Ok(json), Ok(payload)));
    }
    assert_eq!(encode(&codec(Avro, TEXT_OR_MAP), r#"{"string":"a"}"#).unwrap(), b"\x02\x02a");
}

#[test]
fn protobuf_merges_messages_and_keeps_the_last_member_of_a_oneof() {
    let codec = message(2, "optional M m = 1; oneof o { int32 a = 2; int32 b = 3; } repeated int32 l = 4;");
    let payload = b"\x0a\x04\x18\x01\x20\x01\x0a\x05\x10\x02\x22\x01\x02";
    assert_eq!(decode(&codec, payload).unwrap(), r#"{"m":{"a":2,"l":[1,2]},"l":[]}"#);
}

#[test]
fn text_for_a_decimal_is_its_number_or_rejected() {
    let price = codec(
        Avro,
        r#"{"type":"record","name":"R","fields":[{"name":"p","type":
        {"type":"bytes","logicalType":"decimal","precision":9,"scale":2}}]}"#,
    );
    let stored = |json: &str| {
        let payload = encode(&price, &format!(r#"{{"p":{json}}}"#)).map_err(|error| error.to_string())?;
        decode(&price, &payload).map_err(|error| error.to_string())
    };
    for (json, number) in [(r#"".5""#, "0.50"), (r#""+1.5""#, "1.50"), (r#""\u0004Ò""#, "12.34"), ("[100]", "1.00")] {
        assert_eq!(stored(json), Ok(format!(r#"{{"p":{number}}}"#)));
    }
    for json in [r#""n/a""#, r#""""#, r#""-""#, r#""$5""#, r#""£5""#, r#""12.5\r""#, r#""NaN""#, "null"] {
        assert!(stored(json).is_err_and(|error| error.contains("expected a decimal number")), "{json}");
    }
}

#[test]
fn unknown_symbol_lists_the_symbols() {
    let state = r#"{"type":"enum","name":"State","symbols":["OPEN","PAID"]}"#;
    for schema in [state.to_owned(), format!(r#"["null",{state}]"#)] {
        let error = encode(&codec(Avro, &schema), r#""open""#).unwrap_err().to_string();
        assert!(error.contains("enum State (OPEN, PAID)"), "{error}");
    }
}

#[test]
fn input_that_would_change_is_rejected() {
    for (codec, json) in [
        (logical("long", "timestamp-millis"), r#""2024-01-01T00:00:00.0001Z""#),
        (logical("long", "timestamp-millis"), r#""2016-12-31T23:59:60Z""#),
        (logical("long", "local-timestamp-millis"), r#""2024-01-01T00:00:00-05:00""#),
        (logical("int", "date"), r#""2024-01-01T12:00:00""#),
        (logical("int", "time-millis"), r#""2024-01-01T12:00:00""#),
        (logical("bytes", "decimal"), r#""12,50""#),
        (codec(Avro, r#""double""#), "9007199254740993"),
        (codec(Avro, TEXT_OR_MAP), r#"{"a":"1","a":"2"}"#),
        (message(3, "float f = 1;"), r#"{"f":1e39}"#),
        (message(3, "int64 n = 1;"), r#"{"n":9007199254740992.5}"#),
        (message(3, "int32 a_b = 1;"), r#"{"a_b":1,"aB":2}"#),
        (message(3, "oneof o { int32 a = 1; int32 b = 2; }"), r#"{"a":1,"b":2}"#),
        (message(3, "int32 n = 1;"), r#"{"@unknown":"CAE="}"#),
        (message(2, "required int32 n = 1;"), "{}"),
    ] {
        assert!(encode(&codec, json).is_err(), "{json}");
    }
    let loss = |json| Losses::of(|| encode(&codec(Avro, r#""float""#), json).unwrap()).1.next();
    assert_eq!(
        ["0.1", "0.10000000149011612", "0.123456789012", "1e-60"].map(loss),
        [None, None, Some(Loss::Rounded), Some(Loss::Rounded)]
    );
}

#[test]
fn rust_values_are_read_back_or_rejected() {
    #[derive(Debug, Serialize, Deserialize)]
    struct Row {
        m: BTreeMap<i32, f64>,
    }
    #[derive(Serialize)]
    struct Refunded {
        id: Option<i32>,
    }
    fn written(codec: &Codec, value: impl Serialize) -> Option<Vec<u8>> {
        let mut out = Vec::new();
        codec.encode(&value, &mut out).ok().map(|()| out)
    }
    let row = Row { m: [(-1, f64::NAN), (0, -0.0), (1, f64::INFINITY)].into() };
    let avro =
        r#"{"type":"record","name":"R","fields":[{"name":"m","type":{"type":"map","values":["string","double"]}}]}"#;
    for codec in [codec(Avro, avro), message(3, "map<int32, double> m = 1;")] {
        assert_eq!(format!("{:?}", codec.decode::<Row>(&written(&codec, &row).unwrap()).unwrap()), format!("{row:?}"));
    }
    assert_eq!(written(&codec(Json, "{}"), &row), None);
    assert_eq!(written(&codec(Avro, r#""float""#), 0.1_f64), None);
    assert_eq!(written(&message(3, "int32 id = 1;"), Refunded { id: None }), None);
    assert_eq!(written(&codec(Avro, EVENTS), Refunded { id: Some(7) }).unwrap(), b"\x02\x0e");
    assert_eq!(written(&codec(Avro, TEXT_OR_MAP), BTreeMap::from([("string", "a")])).unwrap()[0], 4);
}
