//! Converts the bare payloads of one schema. The wire format's prefix is not part of a payload.

use std::borrow::Cow;
use std::sync::Arc;

use prost_reflect::MessageDescriptor;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::avro::binary::{Reader, write_bytes};
use crate::avro::{AvroSchema, Kind};
use crate::json::JsonSchema;
use crate::protobuf::ProtobufSchema;
use crate::schema::limits::MAX_DECODED_BYTES;
use crate::schema::{Schema, SchemaError};
use crate::tree::{self, Numbers, Tree};
use crate::{DataError, Error, json, protobuf};

/// Encodes and decodes the payloads of one schema, without I/O. Clones are cheap.
///
/// The methods append to `out`, and leave it unchanged after an error. The crate's documentation shows how each type
/// appears in JSON and in serde.
#[derive(Clone, Debug)]
pub struct Codec(Format);

#[derive(Clone, Debug)]
enum Format {
    Avro(Arc<AvroSchema>),
    Json(Arc<JsonSchema>),
    Protobuf(Arc<ProtobufSchema>, MessageDescriptor),
}

impl Codec {
    /// `message` names a Protobuf message, with or without its package. The default is the file's first message.
    /// The other formats ignore it.
    pub fn new(schema: &Schema, message: Option<&str>) -> Result<Self, Error> {
        let indexes = match (schema, message) {
            (Schema::Protobuf(file), Some(name)) => {
                let qualified = || file.indexes_of(&format!("{}.{name}", file.file().package_name()));
                let indexes = file.indexes_of(name).or_else(qualified);
                indexes.ok_or_else(|| SchemaError::new(format!("the schema has no message {name}")))?
            }
            _ => vec![0],
        };
        Self::at(schema, &indexes).ok_or_else(|| SchemaError::new("the schema has no message").into())
    }

    /// The codec for these Protobuf message indexes.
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

    pub(crate) fn message_indexes(&self) -> Option<Vec<u32>> {
        if let Format::Protobuf(schema, message) = &self.0 { schema.indexes_of(message.full_name()) } else { None }
    }

    /// Decodes a payload to one line of JSON. Of a JSON Schema's payload, only the syntax is checked.
    pub fn decode_json(&self, payload: &[u8], out: &mut Vec<u8>) -> Result<(), Error> {
        self.decode_json_within(payload, MAX_DECODED_BYTES, out)
    }

    /// Like [`Self::decode_json`], but fails when an Avro or Protobuf payload expands to more than about `max_bytes`.
    pub fn decode_json_within(&self, payload: &[u8], max_bytes: usize, out: &mut Vec<u8>) -> Result<(), Error> {
        let max_bytes = max_bytes.min(MAX_DECODED_BYTES);
        append(out, |out| {
            let decoded = match &self.0 {
                Format::Avro(schema) => schema.to_json(&avro_datum(schema, payload), max_bytes, out),
                Format::Json(_) => json::compact(payload, out),
                Format::Protobuf(_, message) => protobuf::to_json(message, payload, max_bytes, out),
            };
            decoded.map_err(Error::CorruptPayload)
        })
    }

    /// Encodes JSON text, which must be valid under the schema.
    pub fn encode_json(&self, json: &str, out: &mut Vec<u8>) -> Result<(), Error> {
        append(out, |out| {
            let encoded = match &self.0 {
                Format::Avro(schema) => {
                    tree::parse(json).map_err(DataError::new).and_then(|tree| encode_avro(schema, &tree, out))
                }
                Format::Json(schema) => {
                    schema.validate(json.as_bytes())?;
                    json::compact(json.as_bytes(), out)
                }
                Format::Protobuf(_, message) => protobuf::encode_json(message, json, out),
            };
            encoded.map_err(Error::InvalidValue)
        })
    }

    /// Decodes a payload into a type.
    pub fn decode<T: DeserializeOwned>(&self, payload: &[u8]) -> Result<T, Error> {
        let mut converted = Vec::new();
        let json = match &self.0 {
            Format::Avro(schema) => {
                return schema.deserialize(&avro_datum(schema, payload)).map_err(Error::CorruptPayload);
            }
            Format::Json(_) => payload,
            Format::Protobuf(..) => self.decode_json(payload, &mut converted).map(|()| &converted)?,
        };
        serde_json::from_slice(json).map_err(|error| Error::CorruptPayload(DataError::new(error)))
    }

    /// Encodes a value, which must be valid under the schema.
    pub fn encode<T: Serialize + ?Sized>(&self, value: &T, out: &mut Vec<u8>) -> Result<(), Error> {
        if let Format::Json(_) = self.0 {
            let json = serde_json::to_string(value).map_err(|error| Error::InvalidValue(DataError::new(error)))?;
            return self.encode_json(&json, out);
        }
        self.encode_tree(&tree::to_tree(value).map_err(Error::InvalidValue)?, out)
    }

    fn encode_tree(&self, tree: &Tree, out: &mut Vec<u8>) -> Result<(), Error> {
        if let Format::Avro(schema) = &self.0 {
            return append(out, |out| encode_avro(schema, tree, out).map_err(Error::InvalidValue));
        }
        let mut json = String::new();
        tree.print(Numbers::AsWritten, false, &mut json);
        self.encode_json(&json, out)
    }
}

/// Confluent's serializers omit the length if the whole schema is `bytes`.
fn omits_length(schema: &AvroSchema) -> bool {
    matches!(schema.node(schema.root()).kind, Kind::Bytes)
}

/// A payload in Avro's own encoding.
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
    out.extend_from_slice(Reader::new(&datum).bytes()?);
    Ok(())
}

/// Removes what `write` has appended if it fails.
pub(crate) fn append(out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>) -> Result<(), Error>) -> Result<(), Error> {
    let start = out.len();
    write(out).inspect_err(|_| out.truncate(start))
}
