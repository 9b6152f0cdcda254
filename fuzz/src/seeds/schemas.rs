//! Schemas of the three formats, and payloads for them.

use crate::messages::Seed;

/// The name, the schema on one line, a payload, and the same value in JSON.
const EXAMPLES: [(&str, &str, &[u8], &str); 3] = [
    (
        "avro",
        r#"{"type":"record","name":"a.R","aliases":["Q"],"fields":[{"name":"next","type":["null","R"],"default":null},{"name":"at","type":{"type":"long","logicalType":"timestamp-millis"}},{"name":"m","type":{"type":"map","values":{"type":"fixed","name":"D","size":1,"logicalType":"decimal","precision":2,"scale":1}}},{"name":"e","type":{"type":"array","items":{"type":"enum","name":"E","symbols":["A"]}}}]}"#,
        b"\x00\x02\x02\x02k\x0f\x00\x02\x00\x00",
        r#"{"at":"1970-01-01T00:00:00.001Z","m":{"k":1.5},"e":["A"]}"#,
    ),
    (
        "json",
        r##"{"type":["object","null"],"properties":{"a":{"$ref":"#/$defs/a"}},"patternProperties":{"^x":{"items":[{"$ref":"#"}]}},"$defs":{"a":{"oneOf":[{"enum":[1.5e3]},{"not":{"multipleOf":2}}]}}}"##,
        br#"{ "a": 1 }"#,
        r#"{"a":1500,"x":[null]}"#,
    ),
    (
        "protobuf",
        r#"syntax = "proto3"; package p; import "confluent/meta.proto"; message M { reserved 9 to 11; map<string, M> m = 1; oneof o { E e = 2 [(confluent.field_meta) = { tags: ["t"] }]; } } enum E { A = 0; }"#,
        b"\x0a\x07\x0a\x01k\x12\x02\x10\x00",
        r#"{"m":{"k":{"e":"A"}}}"#,
    ),
];

pub fn schemas() -> Vec<Seed> {
    EXAMPLES.iter().map(|(name, schema, ..)| (name.to_string(), schema.as_bytes().to_vec())).collect()
}

pub fn payloads() -> Vec<Seed> {
    let seeds = EXAMPLES.iter().flat_map(|(name, schema, payload, json)| {
        [("decode", *payload), ("encode", json.as_bytes())]
            .map(|(action, input)| (format!("{name}-{action}"), [schema.as_bytes(), b"\n", input].concat()))
    });
    seeds.collect()
}
