//! Cases with the verdicts and the stored texts of Confluent's registry 8.3, one JSON object a line.
//!
//! `VLTAVA_SCHEMA_VECTORS` may name another directory with files of the same names.
#![allow(clippy::disallowed_methods, reason = "the cases are files")]

use serde_json::Value;
use vltava_formats::schema::{Direction, Policy, Schema};

pub fn cases(name: &str) -> Vec<Value> {
    let own = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/formats/vectors");
    let directory = std::env::var("VLTAVA_SCHEMA_VECTORS").unwrap_or_else(|_| own.to_owned());
    let text = std::fs::read_to_string(format!("{directory}/{name}.jsonl")).unwrap();
    let cases: Vec<_> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    println!("{name}: {} cases", cases.len());
    assert!(!cases.is_empty());
    cases
}

fn parse(case: &Value, text: &str) -> Schema {
    Schema::parse(case["type"].as_str().unwrap().parse().unwrap(), text, &[])
        .unwrap_or_else(|error| panic!("{}: {error}\n{text}", case["name"]))
}

fn check_verdicts(name: &str) {
    let mut wrong = Vec::new();
    for case in cases(name) {
        let new = parse(&case, case["schema"].as_str().unwrap());
        let previous: Vec<_> =
            case["previous"].as_array().unwrap().iter().map(|text| parse(&case, text.as_str().unwrap())).collect();
        for (level, expected) in case["expect"].as_object().unwrap() {
            let compared = if level.ends_with("_TRANSITIVE") { &previous[..] } else { &previous[previous.len() - 1..] };
            let directions = [(Direction::Backward, "FORWARD"), (Direction::Forward, "BACKWARD")];
            let differences: Vec<_> = (directions.iter().filter(|(_, opposite)| !level.starts_with(opposite)))
                .flat_map(|(direction, _)| {
                    compared.iter().flat_map(|old| new.check(old, *direction, Policy::Strict).unwrap())
                })
                .collect();
            if *expected != differences.is_empty() {
                wrong.push(format!("{level} of {case}: {differences:?}"));
            }
        }
        for normalize in [false, true] {
            let text = new.stored_text(normalize);
            assert_eq!(parse(&case, &text).stored_text(normalize), text, "printing is not stable");
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn avro_verdicts_match_confluent() {
    check_verdicts("avro");
}

#[test]
fn protobuf_verdicts_match_confluent() {
    check_verdicts("protobuf");
}

#[test]
fn json_verdicts_match_confluent() {
    check_verdicts("json");
}

#[test]
fn stored_texts_match_confluent() {
    for case in cases("canonical") {
        let schema = parse(&case, case["schema"].as_str().unwrap());
        assert_eq!(schema.stored_text(false), case["stored"], "{}", case["name"]);
        assert_eq!(schema.stored_text(true), case["normalized"], "{}", case["name"]);
        if let Some(serialized) = schema.serialized() {
            assert_eq!(parse(&case, &serialized).stored_text(true), case["normalized"], "{}", case["name"]);
        }
    }
}
