//! Avro, JSON and Protobuf schemas, as a registry receives them.
//!
//! The stored text of an accepted schema is accepted too.
#![no_main]

use base64::Engine;
use formats::schema::{Direction, Policy, Schema, SchemaType};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| {
    let text = String::from_utf8_lossy(data);
    for schema_type in [SchemaType::Avro, SchemaType::Json, SchemaType::Protobuf] {
        check(schema_type, &text);
    }
    check(SchemaType::Protobuf, &base64::engine::general_purpose::STANDARD.encode(data));
});

fn check(schema_type: SchemaType, text: &str) {
    let Ok(schema) = Schema::parse(schema_type, text, &[]) else { return };
    for normalize in [false, true] {
        let stored = Schema::parse(schema_type, &schema.stored_text(normalize), &[]).expect("the stored text is valid");
        let _ = stored.check(&schema, Direction::Backward, Policy::Strict);
    }
}
