//! Tests of the writer and the parser together.

use bytes::Bytes;

use super::*;
use crate::{Logical, Result, Schema, Type, Value};

fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

fn written(schema: Option<&Schema>, value: &Value, options: Options) -> String {
    let mut out = Vec::new();
    write_payload(&mut out, schema, value, options).unwrap();
    String::from_utf8(out).unwrap()
}

fn rewritten(text: &str) -> String {
    written(None, &parse(&bytes(text)).unwrap(), Options::default())
}

fn typed(schema: &str, payload: &str) -> Result<String> {
    let schema = parse_schema(&bytes(schema))?;
    let value = parse_payload(&bytes(payload), schema.as_ref(), Options::default())?;
    Ok(written(schema.as_ref(), &value, Options::default()))
}

#[test]
fn plain_json_is_written_as_jackson_writes_it() {
    assert_eq!(rewritten(r#" {"b" : [1, -2.50, true,null], "a":{} } "#), r#"{"b":[1,-2.5,true,null],"a":{}}"#);
    assert_eq!(rewritten("[1e10,0.0001,100.0,9999999.0,-0.0,007]"), "[1.0E10,1.0E-4,100.0,9999999.0,-0.0,7]");
    assert_eq!(rewritten("123456789012345678901234567890"), "123456789012345678901234567890");
    assert_eq!(rewritten(r#""\u001f\/\n\"\\é😀\ud83d\ude00""#), r#""\u001F/\n\"\\é\uD83D\uDE00\uD83D\uDE00""#);
    assert_eq!(rewritten(r#""\ud83d\u0041""#), "\"\u{fffd}A\"");
    assert_eq!(rewritten(r#"{"a":1,"b":2,"a":3}"#), r#"{"a":3,"b":2}"#);
    let floats = Value::Array(vec![0.1f32.into(), 1234567f32.into(), f64::NAN.into()]);
    assert_eq!(written(None, &floats, Options::default()), r#"[0.1,1234567.0,"NaN"]"#);
}

#[test]
fn strings_share_the_input() {
    let input = bytes(r#"["some text of a certain length"]"#);
    let Value::Array(items) = parse(&input).unwrap() else { panic!("not an array") };
    assert_eq!(items[0].as_str().unwrap().as_ptr(), input[2..].as_ptr());
}

#[test]
fn invalid_json_is_rejected() {
    let nested = |depth: usize| "[".repeat(depth) + &"]".repeat(depth);
    assert!(parse(&bytes(&nested(MAX_DEPTH))).is_ok());
    let invalid = ["", "{", "[1,]", r#"{"a" 1}"#, "1 2", "-", "1.", "tru", "\"a\nb\"", r#""\é""#, r#""\u+123""#];
    for text in invalid.into_iter().chain([&*nested(MAX_DEPTH + 1)]) {
        assert!(parse(&bytes(text)).is_err() && members(&bytes(text)).is_err(), "{text}");
    }
    assert!(parse(&Bytes::from_static(b"\"\xff\"")).is_err());
    let valid = r#"{"é":["a\u00e9\"é",1.5e3,{"b":null}]}"#;
    assert!((0..valid.len()).all(|end| parse(&Bytes::from_static(&valid.as_bytes()[..end])).is_err()));
}

#[test]
fn schema_and_payload_round_trip() {
    let text = concat!(
        r#"{"type":"struct","fields":[{"type":"int8","optional":false,"default":7,"field":"a"},"#,
        r#"{"type":"map","keys":{"type":"int32","optional":false},"values":{"type":"double","optional":true},"#,
        r#""optional":true,"field":"m"},{"type":"bytes","optional":true,"#,
        r#""name":"org.apache.kafka.connect.data.Decimal","version":1,"doc":"d","parameters":{"scale":"2"},"#,
        r#""field":"d"}],"optional":false,"name":"row"}"#
    );
    let mut out = Vec::new();
    write_schema(&mut out, &parse_schema(&bytes(text)).unwrap().unwrap(), Options::default()).unwrap();
    assert_eq!(String::from_utf8(out).unwrap(), text);
    let payload = r#"{"a":1,"m":[[1,2.0],[2,null],[3,"NaN"]],"d":"AIA="}"#;
    assert_eq!(typed(text, payload).unwrap(), payload);
    assert_eq!(typed(text, r#"{"x":[{}],"d":1.5,"a":null}"#).unwrap(), r#"{"a":7,"m":null,"d":"AJY="}"#);
    for wrong in [r#"{"a":"1"}"#, r#"{"a":128}"#, r#"{"a":1.5}"#, r#"{"m":[[1]]}"#, r#"{"d":"?"}"#, "null", "[]"] {
        assert!(typed(text, wrong).is_err(), "{wrong}");
    }
    let message = typed(text, r#"{"a":true}"#).unwrap_err().message;
    assert_eq!(message, "field `a`: the schema has the type int8, but the JSON has a boolean");
}

#[test]
fn numeric_decimals_are_written_as_java_prints_them() {
    let options = Options { numeric_decimals: true, ..Options::default() };
    let schema = Schema::of_logical(Logical::Decimal(2));
    for text in ["-1.50", "0.000001", "1E-7", "-1.20E-8", "1.5E+3"] {
        assert_eq!(written(Some(&schema), &Value::Decimal(text.parse().unwrap()), options), text);
    }
}

#[test]
fn writer_rejects_a_value_of_another_type() {
    let schema = Schema::of(Type::Int32);
    for value in [Value::Null, Value::Int64(1)] {
        assert!(write_payload(&mut Vec::new(), Some(&schema), &value, Options::default()).is_err());
    }
}

#[test]
fn missing_fields_cannot_expand_without_limit() {
    let fields: Vec<_> = (0..1100).map(|n| format!(r#"{{"type":"int8","optional":true,"field":"f{n}"}}"#)).collect();
    let schema = format!(r#"{{"type":"array","items":{{"type":"struct","fields":[{}]}}}}"#, fields.join(","));
    let error = typed(&schema, &format!("[{}]", ["{}"; 1000].join(","))).unwrap_err();
    assert!(error.message.contains("missing fields"), "{error}");
}

#[test]
fn numbers_keep_their_digits() {
    let numbers = "[0.1234567890123456789,1E+400,1E-400,9007199254740993.0]";
    assert_eq!(rewritten(numbers), numbers);
    assert_eq!(parse(&bytes("0.10000000000000001")), Ok(Value::Float64(0.1)));
    assert_eq!(typed(r#"{"type":"int64"}"#, "9007199254740993.0").unwrap(), "9007199254740993");
    assert!(typed(r#"{"type":"int32"}"#, "1.00000000000000000001").is_err());
    assert!(typed(r#"{"type":"float"}"#, "1e39").is_err());
}

#[test]
fn number_without_a_schema_keeps_its_digits_or_is_reported() {
    for step in 0..8000u64 {
        let mut number = (step.wrapping_mul(0x9e37_79b9_7f4a_7c15) % (8 << 53) + (1 << 50)).to_string();
        number.insert(1 + step as usize % 15, '.');
        let (written, losses) = crate::Losses::of(|| rewritten(&number));
        assert_eq!(crate::decimal::has_same_digits(&number, &written), losses.is_empty(), "{number} {written}");
    }
}

#[test]
fn amounts_are_rewritten_unchanged_and_printed_floats_are_not_rounded() {
    use crate::{Losses, decimal::has_same_digits, java_float};
    for step in 0..8000u64 {
        let mut amount = (step.wrapping_mul(0x9e37_79b9_7f4a_7c15) % (2 << 53) + (1 << 50)).to_string();
        amount.insert(amount.len() - 1 - step as usize % 8, '.');
        assert!(has_same_digits(&amount, &rewritten(&amount)), "{amount}");
        let double: f64 = amount.parse().unwrap();
        let single = (double / 1e7) as f32;
        let (_, mut losses) = Losses::of(|| {
            (
                [java_float(double), serde_json::to_string(&double).unwrap()].map(|it| float::<f64>(&it)),
                [java_float(single), serde_json::to_string(&single).unwrap()].map(|it| float::<f32>(&it)),
            )
        });
        assert_eq!(losses.next(), None, "{amount}");
    }
}

#[test]
fn each_change_is_noted() {
    use crate::{Loss, Losses};
    let row = r#"{"type":"struct","fields":[{"type":"float","optional":true,"default":1,"field":"a"}]}"#;
    for (schema, payload, expected) in [
        (row, "{}", None),
        (row, r#"{"a":null}"#, Some(Loss::NullToDefault)),
        (row, r#"{"a":16777217}"#, Some(Loss::Rounded)),
        (row, r#"{"a":1234567.12}"#, Some(Loss::Rounded)),
        (r#"{"type":"double"}"#, "80046999920793.59", Some(Loss::Rounded)),
        (row, r#"{"b":1}"#, Some(Loss::DroppedField)),
        (row, r#"{"a":1,"a":2}"#, Some(Loss::DuplicateKey)),
        ("null", r#""\ud800""#, Some(Loss::InvalidText)),
    ] {
        assert_eq!(Losses::of(|| typed(schema, payload).unwrap()).1.next(), expected, "{payload}");
    }
}
