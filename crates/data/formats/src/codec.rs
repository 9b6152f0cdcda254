//! Converts the bare payloads of one schema. The wire format's prefix is not part of a payload.

use std::borrow::Cow;
use std::sync::Arc;

use data::Losses;
use prost_reflect::MessageDescriptor;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::avro::binary::{Reader, write_bytes};
use crate::avro::{AvroSchema, Kind};
use crate::json::JsonSchema;
use crate::protobuf::{ProtobufSchema, TYPE_KEY};
use crate::schema::limits::MAX_DECODED_BYTES;
use crate::schema::{Schema, SchemaError};
use crate::tree::{self, Numbers, Tree};
use crate::{DataError, Error, json, protobuf};

/// Encodes and decodes the payloads of one schema, without I/O. Clones are cheap.
///
/// The methods append to `out`, and leave it unchanged after an error. The crate's documentation shows how each type
/// appears in JSON and in serde.
///
/// # Avro
///
/// ```
/// use vltava_formats::Codec;
/// use vltava_formats::schema::{Schema, SchemaType};
///
/// #[derive(Debug, PartialEq, serde::Serialize, serde::Deserialize)]
/// struct Order {
///     id: i64,
///     item: String,
/// }
///
/// let text = r#"{"type": "record", "name": "Order", "fields": [
///     {"name": "id", "type": "long"}, {"name": "item", "type": "string"}]}"#;
/// let codec = Codec::new(&Schema::parse(SchemaType::Avro, text, &[])?, None)?;
///
/// let order = Order { id: 7, item: "tea".to_owned() };
/// let mut payload = Vec::new();
/// codec.encode(&order, &mut payload)?;
/// assert_eq!(payload, b"\x0e\x06tea");
/// assert_eq!(codec.decode::<Order>(&payload)?, order);
/// # Ok::<(), vltava_formats::Error>(())
/// ```
///
/// # Protobuf
///
/// The codec compiles the schema at run time, so it needs no generated code.
///
/// ```
/// use vltava_formats::Codec;
/// use vltava_formats::schema::{Schema, SchemaType};
///
/// #[derive(Debug, PartialEq, serde::Serialize, serde::Deserialize)]
/// struct Order {
///     id: i64,
///     item: String,
/// }
///
/// let text = "syntax = 'proto3'; message Order { int64 id = 1; string item = 2; }";
/// let codec = Codec::new(&Schema::parse(SchemaType::Protobuf, text, &[])?, None)?;
///
/// let order = Order { id: 7, item: "tea".to_owned() };
/// let mut payload = Vec::new();
/// codec.encode(&order, &mut payload)?;
/// assert_eq!(payload, b"\x08\x07\x12\x03tea");
/// assert_eq!(codec.decode::<Order>(&payload)?, order);
/// # Ok::<(), vltava_formats::Error>(())
/// ```
///
/// # JSON Schema
///
/// The codec validates each value that it encodes.
///
/// ```
/// use vltava_formats::Codec;
/// use vltava_formats::schema::{Schema, SchemaType};
///
/// #[derive(Debug, PartialEq, serde::Serialize, serde::Deserialize)]
/// struct Order {
///     id: i64,
///     item: String,
/// }
///
/// let text = r#"{"type": "object", "properties": {
///     "id": {"type": "integer", "minimum": 1}, "item": {"type": "string"}}}"#;
/// let codec = Codec::new(&Schema::parse(SchemaType::Json, text, &[])?, None)?;
///
/// let order = Order { id: 7, item: "tea".to_owned() };
/// let mut payload = Vec::new();
/// codec.encode(&order, &mut payload)?;
/// assert_eq!(payload, br#"{"id":7,"item":"tea"}"#);
/// assert_eq!(codec.decode::<Order>(&payload)?, order);
///
/// let error = codec.encode(&Order { id: 0, ..order }, &mut Vec::new()).unwrap_err();
/// assert!(error.to_string().contains("at /id: 0 is less than the minimum of 1"));
/// # Ok::<(), vltava_formats::Error>(())
/// ```
#[derive(Clone, Debug)]
pub struct Codec(Format);

#[derive(Clone, Debug)]
enum Format {
    Avro(Arc<AvroSchema>),
    Json(Arc<JsonSchema>),
    Protobuf(Arc<ProtobufSchema>, MessageDescriptor),
}

impl Codec {
    /// Creates a codec for `schema`. `message` names a Protobuf message, with or without its package. The default is
    /// the file's first message. The other formats ignore it.
    pub fn new(schema: &Schema, message: Option<&str>) -> Result<Self, Error> {
        let indexes = match (schema, message) {
            (Schema::Protobuf(file), Some(name)) => {
                let qualified = || file.indexes_of(&format!("{}.{name}", file.file().package_name()));
                let indexes = file.indexes_of(name).or_else(qualified);
                indexes.ok_or_else(|| SchemaError::new(format!("the schema has no message {name}")))?
            }
            // Message indexes are the path to a message in its file, and `[0]` is the first one.
            _ => vec![0],
        };
        Self::at(schema, &indexes).ok_or_else(|| SchemaError::new("the schema has no message").into())
    }

    /// The codec for these Protobuf message indexes.
    /// They are the position of the message at each level of nesting. `None` if the file has no such message.
    pub(crate) fn at(schema: &Schema, indexes: &[u32]) -> Option<Self> {
        Some(Self(match schema {
            Schema::Avro(schema) => Format::Avro(Arc::clone(schema)),
            Schema::Json(schema) => Format::Json(Arc::clone(schema)),
            Schema::Protobuf(schema) => Format::Protobuf(Arc::clone(schema), schema.message(indexes)?),
        }))
    }

    /// The schema.
    pub fn schema(&self) -> Schema {
        match &self.0 {
            Format::Avro(schema) => Schema::Avro(Arc::clone(schema)),
            Format::Json(schema) => Schema::Json(Arc::clone(schema)),
            Format::Protobuf(schema, _) => Schema::Protobuf(Arc::clone(schema)),
        }
    }

    /// The Protobuf message of the payloads. `None` for the other formats.
    pub fn message(&self) -> Option<&MessageDescriptor> {
        if let Format::Protobuf(_, message) = &self.0 { Some(message) } else { None }
    }

    /// The indexes that identify the Protobuf message in the wire format. `None` for the other formats.
    pub(crate) fn message_indexes(&self) -> Option<Vec<u32>> {
        if let Format::Protobuf(schema, message) = &self.0 { schema.indexes_of(message.full_name()) } else { None }
    }

    /// Decodes a payload to one line of JSON. With a JSON Schema, it checks only the payload's syntax.
    pub fn decode_json(&self, payload: &[u8], out: &mut Vec<u8>) -> Result<(), Error> {
        self.decode_json_within(payload, MAX_DECODED_BYTES, out)
    }

    /// Like [`Self::decode_json`], but fails when an Avro or Protobuf payload expands to more than about `max_bytes`.
    pub fn decode_json_within(&self, payload: &[u8], max_bytes: usize, out: &mut Vec<u8>) -> Result<(), Error> {
        let max_bytes = max_bytes.min(MAX_DECODED_BYTES);
        // Protobuf fields that the schema lacks are printed as base64 instead of being dropped.
        let keeps_unknown = true;
        append(out, |out| {
            let decoded = match &self.0 {
                Format::Avro(schema) => schema.to_json(&avro_datum(schema, payload), max_bytes, out),
                Format::Json(_) => json::compact(payload, out),
                Format::Protobuf(_, message) => protobuf::to_json(message, payload, max_bytes, keeps_unknown, out),
            };
            decoded.map_err(Error::CorruptPayload)
        })
    }

    /// Like [`Self::decode_json`], without Protobuf's unknown fields.
    pub(crate) fn decode_known(&self, payload: &[u8], out: &mut Vec<u8>) -> Result<(), Error> {
        let Some(message) = self.message() else { return self.decode_json(payload, out) };
        let keeps_unknown = false;
        protobuf::to_json(message, payload, MAX_DECODED_BYTES, keeps_unknown, out).map_err(Error::CorruptPayload)
    }

    /// Adds the member `@type` (`TYPE_KEY`) with the Protobuf message's name to the JSON object in `out[start..]`, if
    /// the first message of the file would also accept that object. The first message is the default for encoding, so
    /// without the name, encoding that JSON again would silently produce it.
    pub(crate) fn name_message(&self, start: usize, out: &mut Vec<u8>) {
        let Format::Protobuf(file, message) = &self.0 else { return };
        let Some(first) = file.message(&[0]).filter(|first| first != message) else { return };
        let first_has_field =
            |name: &str| first.get_field_by_name(name).or_else(|| first.get_field_by_json_name(name)).is_some();
        // This is a trial encoding at the nesting depth 0. `Losses::of` returns its result together with notes of
        // changed values, which are discarded like the output.
        let accepts = |tree: Tree| {
            tree.as_object().is_some() && Losses::of(|| protobuf::encode(&first, &tree, 0, &mut Vec::new())).0.is_ok()
        };
        // A field without presence, for which unset means the default value, is always printed. If the first message
        // lacks one, the trial would fail and is skipped.
        if message.fields().all(|field| protobuf::has_presence(&field) || first_has_field(field.name()))
            && tree::parse_data(&String::from_utf8_lossy(&out[start..])).is_ok_and(accepts)
        {
            // An empty object, `{}`, needs no comma. The new text replaces the opening brace.
            let comma = if out.len() > start + 2 { "," } else { "" };
            out.splice(start..=start, format!("{{\"{TYPE_KEY}\":\"{}\"{comma}", message.full_name()).into_bytes());
        }
    }

    /// The codec for the Protobuf message that the member `@type` names, unless that is this codec's.
    pub(crate) fn other_message(&self, json: &str) -> Option<Self> {
        // Searching the text first avoids parsing it in the usual case.
        let own = self.message().filter(|_| json.contains(TYPE_KEY))?;
        let codec = Self::new(&self.schema(), Some(tree::parse_data(json).ok()?.get(TYPE_KEY)?.as_str()?));
        codec.ok().filter(|codec| codec.message() != Some(own))
    }

    /// Encodes JSON text, which must be valid under the schema. [`Losses::of`] reports a fraction that was rounded.
    pub fn encode_json(&self, json: &str, out: &mut Vec<u8>) -> Result<(), Error> {
        let Format::Json(schema) = &self.0 else {
            return self.encode_tree(&tree::parse_data(json).map_err(Error::InvalidValue)?, out);
        };
        schema.validate(json.as_bytes())?;
        json::compact(json.as_bytes(), out).map_err(Error::InvalidValue)
    }

    /// Decodes a payload into a type.
    pub fn decode<T: DeserializeOwned>(&self, payload: &[u8]) -> Result<T, Error> {
        let decoded = match &self.0 {
            Format::Avro(schema) => schema.deserialize(&avro_datum(schema, payload)),
            Format::Json(_) => serde_json::from_slice(payload).map_err(DataError::new),
            // Protobuf is decoded through its JSON mapping, which Rust types also follow.
            Format::Protobuf(..) => {
                let mut json = Vec::new();
                self.decode_known(payload, &mut json)?;
                tree::parse_data(&String::from_utf8_lossy(&json)).and_then(|tree| T::deserialize(&tree))
            }
        };
        decoded.map_err(Error::CorruptPayload)
    }

    /// Encodes a value, which must be valid under the schema. It fails if the schema cannot hold the value unchanged.
    pub fn encode<T: Serialize + ?Sized>(&self, value: &T, out: &mut Vec<u8>) -> Result<(), Error> {
        let invalid = |reason: &dyn std::fmt::Display| Error::InvalidValue(DataError::new(reason));
        let tree = || tree::to_tree(value).map_err(Error::InvalidValue);
        if let Format::Json(_) = self.0 {
            let json = serde_json::to_string(value).map_err(|error| invalid(&error))?;
            // `serde_json` writes NaN and the infinities as null, so only a text with a null needs the check.
            if json.contains("null") && tree()?.has_non_finite() {
                return Err(invalid(&"JSON has no NaN or infinity; use Avro or Protobuf"));
            }
            return self.encode_json(&json, out);
        }

        append(out, |out| {
            // `Losses::of` collects the changes that the encoding has made to the value, such as rounding.
            let (encoded, mut losses) = Losses::of(|| self.encode_tree(&tree()?, out));
            let reject = |loss| Err(invalid(&format_args!("{loss}; change the schema or the Rust type")));
            encoded.and(losses.next().map_or(Ok(()), reject))
        })
    }

    /// Encodes a parsed JSON value, or one that serde has built from a Rust value.
    pub(crate) fn encode_tree(&self, tree: &Tree, out: &mut Vec<u8>) -> Result<(), Error> {
        append(out, |out| match &self.0 {
            Format::Avro(schema) => encode_avro(schema, tree, out).map_err(Error::InvalidValue),
            // The 0 is the depth of nesting, at which a whole payload starts.
            Format::Protobuf(_, message) => protobuf::encode(message, tree, 0, out).map_err(Error::InvalidValue),
            Format::Json(_) => {
                let mut json = String::new();
                let sort_keys = false;
                tree.print(Numbers::AsWritten, sort_keys, &mut json);
                self.encode_json(&json, out)
            }
        })
    }
}

/// Confluent's serializers omit the length if the whole schema is `bytes`.
fn omits_length(schema: &AvroSchema) -> bool {
    matches!(schema.node(schema.root()).kind, Kind::Bytes)
}

/// A payload in Avro's own encoding.
/// That has the length that `omits_length` leaves out.
fn avro_datum<'a>(schema: &AvroSchema, payload: &'a [u8]) -> Cow<'a, [u8]> {
    if !omits_length(schema) {
        return Cow::Borrowed(payload);
    }
    let mut datum = Vec::new();
    write_bytes(&mut datum, payload);
    Cow::Owned(datum)
}

fn encode_avro(schema: &AvroSchema, value: &Tree, out: &mut Vec<u8>) -> Result<(), DataError> {
    if !omits_length(schema) {
        return schema.encode(value, out);
    }
    let mut datum = Vec::new();
    schema.encode(value, &mut datum)?;
    // Reading the value back strips its length.
    out.extend_from_slice(Reader::new(&datum).bytes()?);
    Ok(())
}

/// Removes what `write` has appended if it fails.
pub(crate) fn append(out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>) -> Result<(), Error>) -> Result<(), Error> {
    let start = out.len();
    write(out).inspect_err(|_| out.truncate(start))
}
