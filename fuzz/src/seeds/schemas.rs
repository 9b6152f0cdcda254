//! Schemas of the three formats, payloads for them, and records of a registry's topic.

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

/// Keys and values of `_schemas`. An empty value is a tombstone.
const TOPICS: [(&str, &[(&str, &str)]); 2] = [
    (
        "versions",
        &[
            (
                r#"{"keytype":"SCHEMA","subject":"a","version":1,"magic":1}"#,
                r#"{"subject":"a","version":1,"id":1,"schema":"\"int\"","deleted":false}"#,
            ),
            (
                r#"{"subject":"b","version":1,"magic":0,"keytype":"SCHEMA"}"#,
                r#"{"id":2,"schemaType":"JSON","references":[{"name":"n","subject":"a","version":1}],"schema":"{}\n\u00e9"}"#,
            ),
            (
                r#"{"keytype":"SCHEMA","subject":"a","version":2,"magic":1}"#,
                r#"{"id":1,"metadata":{"tags":{"f":["t"]},"properties":{"p":1}},"ruleSet":{"domainRules":[{"name":"r","type":"CEL"}]},"schema":"\"int\""}"#,
            ),
            (
                r#"{"keytype":"SCHEMA","subject":"c","version":1,"magic":1}"#,
                r#"{"id":7,"schemaType":"XML","schema":""}"#,
            ),
            (r#"{"keytype":"SCHEMA","subject":"b","version":1,"magic":1}"#, ""),
            (r#"{"keytype":"DELETE_SUBJECT","subject":"a","magic":0}"#, r#"{"subject":"a","version":1}"#),
            (r#"{"keytype":"CLEAR_SUBJECT","subject":"a","magic":0}"#, r#"{"subject":"a"}"#),
        ],
    ),
    (
        "settings",
        &[
            (
                r#"{"keytype":"CONTEXT","tenant":"default","context":".c","magic":0}"#,
                r#"{"tenant":"default","context":".c"}"#,
            ),
            (
                r#"{"keytype":"SCHEMA","subject":":.c:a","version":1,"magic":1}"#,
                r#"{"id":1,"schema":"\"int\"","deleted":true}"#,
            ),
            (
                r#"{"keytype":"CONFIG","subject":null,"magic":0}"#,
                r#"{"compatibilityLevel":"FULL","alias":"a","normalize":true}"#,
            ),
            (r#"{"keytype":"CONFIG","magic":0}"#, ""),
            (r#"{"keytype":"MODE","subject":":.c:","magic":0}"#, r#"{"mode":"IMPORT"}"#),
            (r#"{"keytype":"NOOP","subject":":.c:__vltava_highest_id","magic":0}"#, r#"{"id":9}"#),
        ],
    ),
];

pub fn registry_records() -> Vec<Seed> {
    let line = |(key, value): &(&str, &str)| format!("{key}{}{value}\n", if value.is_empty() { "" } else { "\t" });
    TOPICS
        .iter()
        .map(|(name, records)| (name.to_string(), records.iter().map(line).collect::<String>().into()))
        .collect()
}
