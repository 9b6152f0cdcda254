//! No schema text and no payload causes a panic, and what is accepted can be printed and read again.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use proptest::prelude::*;
use proptest::sample::Index;
use vltava_formats::schema::SchemaType::{Avro, Json, Protobuf};
use vltava_formats::schema::{Direction, Policy, Schema, SchemaType};
use vltava_formats::wire::{SchemaId, read_message_indexes};

use crate::codecs::{ORDER, ORDER_JSON, codec, decode, encode};
use crate::schemas::parse;

const PROTO: &str = "syntax = 'proto2'; package p; message M { reserved 9 to 11; map<string, M> m = 1; optional bytes b = 2 \
    [default = 'x', deprecated = true]; oneof o { E e = 3; double d = 4; } repeated group G = 5 {} } enum E { A = 0; }";
const JSON_SCHEMA: &str = r##"{"type":["object","null"],"properties":{"a":{"$ref":"#/$defs/a"},"b":{"enum":[1.5e3,"é"]}},
    "patternProperties":{"^x":{"items":[{"$ref":"#"}]}},"$defs":{"a":{"not":{"multipleOf":2}}}}"##;

/// Up to three edits, each of which removes a byte, overwrites it or copies another over it.
fn edits() -> impl Strategy<Value = Vec<(Index, Index, u8)>> {
    prop::collection::vec(any::<(Index, Index, u8)>(), 1..4)
}

fn edit(original: &[u8], edits: &[(Index, Index, u8)]) -> Vec<u8> {
    let mut bytes = original.to_vec();
    for (at, from, byte) in edits {
        let at = at.index(bytes.len());
        match byte % 3 {
            0 => _ = bytes.remove(at),
            1 => bytes[at] = *byte,
            _ => bytes[at] = *from.get(original),
        }
    }
    bytes
}

fn exercise(original: &Schema, text: &str) {
    let schema_type: SchemaType = original.schema_type();
    let Ok(schema) = Schema::parse(schema_type, text, &[]) else { return };
    for normalize in [false, true] {
        let stored = schema.stored_text(normalize);
        let again =
            Schema::parse(schema_type, &stored, &[]).unwrap_or_else(|error| panic!("{error}\n{text}\n{stored}"));
        assert_eq!(again.stored_text(normalize), stored, "{text}");
    }
    let _ = schema.check(original, Direction::Forward, Policy::Strict);
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn edited_schemas_are_rejected_or_printed_stably(edits in edits()) {
        for (schema_type, text) in [(Avro, ORDER), (Json, JSON_SCHEMA), (Protobuf, PROTO)] {
            let original = parse(schema_type, text);
            exercise(&original, &String::from_utf8_lossy(&edit(text.as_bytes(), &edits)));
            if let Some(serialized) = original.serialized() {
                exercise(&original, &STANDARD.encode(edit(&STANDARD.decode(serialized).unwrap(), &edits)));
            }
        }
    }

    #[test]
    fn arbitrary_payloads_are_rejected_or_decode_to_json(bytes in prop::collection::vec(any::<u8>(), 0..40), edits in edits()) {
        let _ = (SchemaId::read(&bytes), read_message_indexes(&bytes));
        let cases = [(Avro, ORDER, ORDER_JSON), (Json, "{}", ORDER_JSON), (Protobuf, PROTO, r#"{"m":{"k":{"e":"A"}},"b":"AA=="}"#)];
        for (schema_type, text, json) in cases {
            let _ = Schema::parse(schema_type, &String::from_utf8_lossy(&bytes), &[]);
            let codec = codec(schema_type, text);
            let _ = encode(&codec, &String::from_utf8_lossy(&edit(json.as_bytes(), &edits)));
            for payload in [bytes.clone(), edit(&encode(&codec, json).unwrap(), &edits)] {
                let _ = codec.decode::<serde_json::Value>(&payload);
                if let Ok(json) = decode(&codec, &payload) {
                    prop_assert!(serde_json::from_str::<serde::de::IgnoredAny>(&json).is_ok(), "{json}");
                }
            }
        }
    }
}
