//! Tests of the conversion between BSON and JSON.

use mongodb::bson::{Bson, DateTime, doc};
use runtime::Random;

use super::*;
use crate::mongo::encode;

const SHELL: &str = r#"{a: 'it\'s "x"', $b: [/a\/b/mi, new Date(-1), ISODate("9999-12-31T23:59:59.999Z"), -Infinity,],
    c: NumberLong(1), d: BinData(128, "AA=="), e: {$regex: "x"}, f: ObjectId('000102030405060708090a0b'), g: "ー日😀"}"#;

#[test]
fn shell_syntax_is_read() {
    let expected = concat!(
        r#"{"a": "it's \"x\"", "$b": [{"$regex": "a\\/b", "$options": "im"}, {"$date": -1}, {"$date": 253402300799999}, "#,
        r#"-Infinity], "c": {"$numberLong": "1"}, "d": {"$binary": "AA==", "$type": "80"}, "e": {"$regex": "x"}, "#,
        r#""f": {"$oid": "000102030405060708090a0b"}, "g": "\u30fc日\ud83d\ude00"}"#
    );
    assert_eq!(to_text(&encode(&parse_document(SHELL).unwrap()).unwrap(), Style::Legacy).unwrap(), expected);
}

#[test]
fn invalid_text_is_rejected() {
    let deep = ["[", "{a:", "new ", "Date("].map(|it| it.repeat(100_000));
    let wrong = ["{} x", "9223372036854775808", "1e999", "{$oid: 1}", "{$numberInt: '2147483648'}", "[1 2]"];
    let cut = SHELL.char_indices().map(|(end, _)| &SHELL[..end]);
    for text in deep.iter().map(String::as_str).chain(wrong).chain(cut) {
        assert!(parse(text).is_err(), "{text:.80}");
    }
}

#[test]
fn generated_values_are_read_back() {
    let random = Random::seeded(1);
    let next = || random.next_u64() as i64 >> (random.next_u64() % 64);
    for _ in 0..300 {
        let text = String::from_iter((0..8).filter_map(|_| char::from_u32(next() as u32 % 0x11000)));
        let double = Some(f64::from_bits(random.next_u64())).filter(|it| !it.is_nan());
        let decimal = Bson::Decimal128(format!("{}E{}", next(), next() % 6000).parse().unwrap());
        let values = doc! {text.replace('\0', ""): [text.as_str(), next() as i32, double, decimal, DateTime::from_millis(next())]};
        for style in [Style::Legacy, Style::Canonical, Style::Relaxed] {
            let written = to_text(&encode(&values).unwrap(), style).unwrap();
            assert_eq!(parse_document(&written).unwrap(), values, "{written}");
        }
    }
}
