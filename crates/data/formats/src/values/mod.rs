//! Avro, Protobuf and JSON Schema to and from the schemas and values of `vltava-data`, by the rules of Confluent's
//! converters for Kafka Connect.

mod avro_data;
mod avro_schema;
mod from_avro;
mod from_protobuf;
mod json_schema;
mod protobuf_data;
mod protobuf_numbers;
mod protobuf_schema;

use bytes::Bytes;
use data::{Error, Loss, Result, Schema, Value, json};

pub use self::avro_data::AvroWriter;
use self::json_schema::payload_options;
use crate::Codec;
use crate::schema::{Schema as Registered, SchemaType};
use crate::tree::Tree;

/// The most types that a registered schema may expand to. Named types can double it at each level.
const MAX_MAPPED_TYPES: usize = 50_000;
/// The deepest nesting of a mapped schema. A recursive schema exceeds it.
const MAX_MAPPED_DEPTH: usize = 64;
const PRECISION: &str = "connect.decimal.precision";

/// How schemas and values are mapped. Each field stands for a key of the converters, and is false by default.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Options {
    /// `ignore.default.for.nullables`.
    pub ignores_defaults: bool,
    /// `scrub.invalid.names`.
    pub scrubs_names: bool,
    /// `connect.meta.data`.
    pub has_metadata: bool,
    /// `enhanced.*.schema.support`.
    pub is_enhanced: bool,
    /// `avro.bytes.length.prefix`.
    pub prefixes_bytes: bool,
    /// `optional.for.nullables`.
    pub uses_optional: bool,
    /// `wrapper.for.nullables`.
    pub uses_wrappers: bool,
    /// `decimal.format=NUMERIC`.
    pub numeric_decimals: bool,
    /// `object.additional.properties`.
    pub is_open: bool,
    /// `json.fail.invalid.schema`.
    pub validates: bool,
    /// Whether the codec's schema was derived from that of the values. Otherwise fields are matched by name.
    pub is_derived: bool,
}

/// The text of the schema for values of `schema`, or for values without one.
pub fn derive(format: SchemaType, schema: Option<&Schema>, options: Options) -> Result<String> {
    match (format, schema) {
        (SchemaType::Avro, _) => avro_schema::text(schema, options),
        // Without earlier versions of the message, no field number is taken yet.
        (SchemaType::Protobuf, Some(schema)) => protobuf_schema::text(schema, options, &[]),
        (SchemaType::Json, Some(schema)) => Ok(json_schema::from_connect(schema, options)?.to_string()),
        (SchemaType::Json, None) => Ok("{}".to_owned()),
        (SchemaType::Protobuf, None) => Err(Error::data("ProtobufConverter needs data with a schema")),
    }
}

/// The schema of a codec's values. `None` if Connect's data model cannot express it.
pub fn schema_of(codec: &Codec, options: Options) -> Option<Schema> {
    match (codec.schema(), codec.message()) {
        (Registered::Avro(avro), _) => from_avro::schema(&avro, options),
        (_, Some(message)) => from_protobuf::schema(message, options),
        // The flag is `normalize`, which the mapping does not need.
        (registered, None) => json_schema::to_connect(&registered.stored_text(false)),
    }
}

/// Appends the payload of a value. After an error, it may have appended a part.
/// `schema` is the value's own schema, if it has one.
pub fn write(codec: &Codec, schema: Option<&Schema>, value: &Value, options: Options, out: &mut Vec<u8>) -> Result<()> {
    match (codec.schema(), schema, codec.message()) {
        (Registered::Avro(avro), Some(_), _) => AvroWriter::new(&avro, options).append(schema, value, out),
        // The schema that is derived for data without a schema is the record `Anything`.
        (Registered::Avro(_), None, _) if options.is_derived => avro_data::write_anything(value, out),
        (_, Some(schema), Some(message)) => protobuf_data::write(message, schema, value, options, out),
        (Registered::Json(registered), Some(schema), _) => {
            let start = out.len();
            json::write_instance(out, schema, value, payload_options(options))?;
            if options.validates { registered.validate(&out[start..]).map_err(Error::data) } else { Ok(()) }
        }
        // The registered schema decides what data without a schema means. A `Tree` is the value as parsed JSON.
        (Registered::Avro(_), ..) => codec.encode_tree(&Tree::of(value)?, out).map_err(Error::data),
        _ => {
            let mut text = Vec::new();
            json::write_payload(&mut text, None, value, json::Options::default())?;
            codec.encode_json(&String::from_utf8_lossy(&text), out).map_err(Error::data)
        }
    }
}

/// Decodes a payload into a Connect value. `codec` has the registered schema, and for Protobuf the message. `schema`
/// must be the result of [`schema_of`].
pub fn read(codec: &Codec, schema: Option<&Schema>, payload: &Bytes, options: Options) -> Result<Value> {
    let registered = codec.schema();
    if let (Registered::Json(registered), true) = (&registered, options.validates) {
        registered.validate(payload).map_err(Error::data)?;
    }
    match (&registered, schema, codec.message()) {
        (Registered::Avro(avro), Some(schema), _) => avro_data::read(avro, schema, payload, options),
        // The Avro record `Anything` wraps data that was written without a schema.
        (Registered::Avro(avro), None, _) if avro.node(avro.root()).label() == avro_schema::ANYTHING => {
            avro_data::read_anything(payload)
        }
        (_, Some(schema), Some(message)) => protobuf_data::read(message, schema, payload),
        (Registered::Json(_), Some(schema), _) => json::parse_instance(payload, schema, payload_options(options)),
        // Without a Connect schema, the payload is read through JSON as untyped data. `decode_known` leaves out
        // Protobuf's unknown fields.
        _ => {
            let mut text = Vec::new();
            codec.decode_known(payload, &mut text).map_err(Error::data)?;
            json::parse(&text.into())
        }
    }
}

/// Bounds the mapping of a registered schema.
#[derive(Default)]
struct Budget {
    types: usize,
    depth: usize,
}

impl Budget {
    /// `None` beyond a limit.
    fn enter(&mut self) -> Option<()> {
        self.types += 1;
        self.depth += 1;
        (self.types <= MAX_MAPPED_TYPES && self.depth <= MAX_MAPPED_DEPTH).then_some(())
    }

    fn leave(&mut self) {
        self.depth -= 1;
    }
}

/// The value to write: a null becomes the schema's default, unless the schema is optional and
/// `ignore.default.for.nullables` is set.
fn or_default<'a>(schema: &'a Schema, value: &'a Value, options: Options) -> &'a Value {
    match (value, &schema.default) {
        (Value::Null, Some(default)) if !(options.ignores_defaults && schema.optional) => {
            // The note lets the caller warn of the change, or reject the record.
            Loss::NullToDefault.note_if(!default.is_null());
            default
        }
        _ => value,
    }
}

/// The number of an integer, a date or a time.
fn integer(value: &Value) -> Option<i64> {
    match *value {
        Value::Date(number) | Value::Time(number) => Some(number.into()),
        Value::Timestamp(number) => Some(number),
        _ => value.as_i64(),
    }
}

#[cold]
fn mismatch(expected: &str, value: &Value) -> Error {
    Error::data(format!("the schema has the type {expected}, but the value is {}", value.type_name()))
}

/// Replaces what a name may not contain as Confluent does: URL encoding, and then `_` for each `%` and other sign.
fn scrub(name: &str) -> String {
    // A name cannot start with a digit.
    let mut scrubbed = String::from(if name.starts_with(|first: char| first.is_ascii_digit()) { "x" } else { "" });
    for byte in name.bytes() {
        match byte {
            b'_' | b' ' | b'.' | b'-' | b'*' => scrubbed.push('_'),
            _ if byte.is_ascii_alphanumeric() => scrubbed.push(byte.into()),
            _ => scrubbed += &format!("_{byte:02X}"),
        }
    }
    scrubbed
}
