//! Tests of the filter grammar and of matching.

use bytes::Bytes;
use vltava_client::{Header, TimestampType, TopicPartition};

use super::*;

const ORDER: &str = r#" {"note": "a \"}\" b", "nested": {"id": 1, "list": [[], {}]}, "id": 9007199254740993, "total": 12.50,
    "items": [{"sku": "tea"}, {"sku": "caf\u00e9"}], "paid": true, "coupon": null, "a.b": "dot", "none": []}"#;

fn accepts(expression: &str, value: Option<&[u8]>) -> bool {
    let record = ConsumerRecord {
        partition: TopicPartition::new("orders", 2),
        offset: 40,
        timestamp_ms: 86_400_000,
        timestamp_type: TimestampType::CreateTime,
        leader_epoch: None,
        key: Some("customer-7".into()),
        value: value.map(Bytes::copy_from_slice),
        headers: vec![Header { key: "trace-id".into(), value: Some("7f3a".into()) }],
    };
    let mut filter = Filter::default();
    filter.require_expression(expression).unwrap();
    filter.accepts(&record, [record.key.as_deref(), value])
}

#[test]
fn expressions_select_by_every_field() {
    let matching = [
        r#"key == "customer-7" AND value contains 'tea'"#,
        r#"key matches "^customer-\d$""#,
        "value.id == 9007199254740993 and value.id != 9007199254740992",
        "value.total = 12.5 and value.total > 12 and value.total <= 1.25e1",
        r#"value.items[1].sku == "café" and value.items[*].sku == "tea""#,
        r#"value.note == "a \"}\" b" and value["a.b"] == "dot""#,
        "value.paid == true and value.coupon == null and value.coupon exists and not value.missing exists",
        r#"header.trace-id == "7f3a" and header["trace-id"] exists"#,
        r#"partition == 2 and offset >= 40 and timestamp == "1970-01-02""#,
        "offset == 1 and offset == 2 or partition == 2",
    ];
    let others = [
        "value.id == 1",
        "value.missing != 1",
        "value.none[*] exists",
        "value.items[2] exists",
        "value.note > 0",
        "value == null",
        "header.other exists",
        "offset == 1 and (offset == 2 or partition == 2)",
    ];
    matching.iter().for_each(|it| assert!(accepts(it, Some(ORDER.as_bytes())), "{it}"));
    others.iter().for_each(|it| assert!(!accepts(it, Some(ORDER.as_bytes())), "{it}"));
}

#[test]
fn tombstone_equals_null_and_has_no_fields() {
    assert!(accepts("value == null", None));
    assert!(!accepts("value exists or value.id == null or value contains ''", None));
}

#[test]
fn truncated_json_matches_only_what_is_complete() {
    let end = ORDER.find("\"dot\"").unwrap() + 5;
    for length in 0..=ORDER.len() {
        assert_eq!(accepts("value[*] == 'dot'", Some(&ORDER.as_bytes()[..length])), length >= end, "{length}");
    }
}

#[test]
fn key_is_found_as_text_as_a_decoded_string_and_as_a_binary_number() {
    assert!(is_key(b"7", Some(b"7"), Some(b"7")));
    assert!(is_key(b"7", Some(&7_i64.to_be_bytes()), Some(&7_i64.to_be_bytes())));
    assert!(is_key("é".as_bytes(), Some(b"\0\0\0\0\x01\x04\xc3\xa9"), Some("\"é\"".as_bytes())));
    for other in [&b"77"[..], b"07", b"7.0", b"\"7\"", b""] {
        assert!(!is_key(b"7", Some(other), Some(other)), "{other:?}");
    }
    assert!(!is_key(b"", None, None));
}

#[test]
fn errors_have_a_position() {
    let cases = [
        ("vlaue == 1", "At character 1 (vlaue): expected key, value,"),
        (
            "cents > 3",
            "At character 1 (cents): expected key, value, header, partition, offset or timestamp; write value.cents",
        ),
        ("key == 'é' and value.a is 1", "At character 24 (is): expected ==,"),
        ("key == paid", "At character 8 (paid): expected a text in quotes"),
        ("key contains \"a", "At character 14 (\"a): the closing quote is missing."),
        ("(key exists", "At the end of the filter: expected and, or, or a closing parenthesis."),
        ("key matches '(a'", "At character 13 ('(a'): invalid regular expression: unclosed group."),
        (r"key matches '(\w{99}){99}'", "At character 13"),
        ("offset > 'x'", "At character 10 ('x'): expected a number."),
        ("header == 1", "At character 8 (==): expected one header name"),
        (&"(".repeat(500), "At character 34"),
    ];
    for (expression, expected) in cases {
        let error = Filter::default().require_expression(expression).unwrap_err();
        assert!(error.starts_with(expected), "{expression}: {error}");
    }
}
