//! A schema on the first line, and after it a payload to decode or JSON to encode.
#![no_main]

use formats::Codec;
use formats::schema::{Schema, SchemaType};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| {
    let (text, payload) = data.split_at(data.iter().position(|byte| *byte == b'\n').map_or(0, |end| end + 1));
    let _ = (formats::wire::SchemaId::read(payload), formats::wire::read_message_indexes(payload));
    for schema_type in [SchemaType::Avro, SchemaType::Json, SchemaType::Protobuf] {
        let Ok(schema) = Schema::parse_stored(schema_type, &String::from_utf8_lossy(text), &[]) else { continue };
        let Ok(codec) = Codec::new(&schema, None) else { continue };
        let _ = codec.decode_json(payload, &mut Vec::new());
        let _ = codec.encode_json(&String::from_utf8_lossy(payload), &mut Vec::new());
    }
});
