//! Recognizes the format of a record's value, and decodes those that declare their types.
//!
//! JSON without a schema stays text, which `rows` scans straight into columns. The other formats become a [`Datum`] with
//! a [`Shape`], so that one set of rules puts them into columns.

pub(crate) mod bits;
pub(crate) mod debezium;
pub(crate) mod defaults;

use std::collections::VecDeque;
use std::sync::Arc;

use formats::schema::Schema as Registered;
use formats::wire::{SchemaId, VALUE_HEADER, seems_framed};
use formats::{Codec, Lookup, Payload};
pub(crate) use record_types::{Datum, Encoding, MAX_DEPTH, Shape, VALUE_COLUMN, scanner, split_envelope};
use record_types::{avro, connect, may_be_envelope, payload_of, protobuf, with_column_types};
use vltava_client::ConsumerRecord;

use crate::options::Format;

/// The schemas that one table remembers.
pub(crate) const MAX_CACHED_SHAPES: usize = 16;

/// A record's value.
pub(crate) enum Value<'a> {
    Tombstone,
    /// The format is `bytes`.
    Bytes,
    /// The format is `auto`, and it is neither framed nor a JSON object.
    Unrecognized,
    /// JSON text, which may be invalid, and the columns that its JSON Schema declares.
    Json(&'a str, Option<Arc<Shape>>),
    Typed(Datum<'a>, Arc<Shape>),
    /// It cannot be decoded, for this reason.
    Invalid(String),
}

#[derive(PartialEq)]
enum ShapeKey {
    /// With the name of the Protobuf message.
    Registered(SchemaId, String),
    /// The text before the payload of Connect's JSON envelope.
    Envelope(String),
}

/// Decodes the values of one topic.
pub(crate) struct Decoder {
    registry: Option<formats::Decoder>,
    /// Each with whether its payloads are JSON as Connect writes it. The newest is first.
    shapes: VecDeque<(ShapeKey, Arc<Shape>, bool)>,
}

impl Decoder {
    pub(crate) fn new(registry: Option<formats::Decoder>) -> Decoder {
        Decoder { registry, shapes: VecDeque::new() }
    }

    /// Fails with the id of a schema that must be fetched first.
    pub(crate) fn decode<'a>(&mut self, record: &'a ConsumerRecord, format: Format) -> Result<Value<'a>, SchemaId> {
        let Some(bytes) = record.value.as_deref() else { return Ok(Value::Tombstone) };
        let header = record.headers.iter().rfind(|header| header.key == VALUE_HEADER);
        let header = header.and_then(|header| header.value.as_deref());
        // A framed value names its schema in the registry, by an id in its first bytes or in a header.
        let is_framed = format == Format::Registry || (format == Format::Auto && seems_framed(bytes, header));
        Ok(match (format, &self.registry) {
            (Format::Bytes, _) => Value::Bytes,
            (_, None) if is_framed => Value::Invalid("it names a schema, but `schema.registry.url` is not set".into()),
            (_, Some(registry)) if is_framed => match registry.open_cached(bytes, header) {
                Ok(Lookup::Ready(payload)) => self.registered(&payload).unwrap_or_else(Value::Invalid),
                Ok(Lookup::Missing(id)) => return Err(id),
                Err(error) => Value::Invalid(error.to_string()),
            },
            (Format::Auto, _) if !bytes.trim_ascii_start().starts_with(b"{") => Value::Unrecognized,
            // Any other value is JSON, which may be in Connect's envelope with a schema.
            _ => utf8(bytes).map_or_else(Value::Invalid, |text| self.envelope(text).unwrap_or(Value::Json(text, None))),
        })
    }

    /// The name of the record or message with which these bytes were written, if its schema has been fetched.
    pub(crate) fn record_name(&self, bytes: &[u8]) -> Option<String> {
        // `None` means that no header has the schema's id, so the bytes must start with it.
        let Ok(Lookup::Ready(payload)) = self.registry.as_ref()?.open_cached(bytes, None) else { return None };
        match payload.codec.message() {
            Some(message) => Some(message.full_name().to_owned()),
            None => payload.codec.schema().record_name(),
        }
    }

    /// The name of the Avro type that a recently decoded value has, and the id of its schema. `None` for another format.
    /// Like `decode`, it fails with the id of a schema that must be fetched first.
    pub(crate) fn avro_type(&self, shape: &Arc<Shape>) -> Result<Option<(String, SchemaId)>, SchemaId> {
        let Some((ShapeKey::Registered(id, _), ..)) =
            self.shapes.iter().find(|(_, known, _)| Arc::ptr_eq(known, shape))
        else {
            return Ok(None);
        };
        // A top-level union has no name.
        Ok(self.avro_codec(*id)?.map(|codec| (codec.schema().record_name().unwrap_or_default(), *id)))
    }

    /// The shape of an Avro schema. `None` if the registry no longer has it.
    pub(crate) fn avro_shape(&self, id: SchemaId) -> Result<Option<Shape>, SchemaId> {
        Ok(self.avro_codec(id)?.map(|codec| Shape::of_codec(&codec).0))
    }

    fn avro_codec(&self, id: SchemaId) -> Result<Option<Codec>, SchemaId> {
        let mut header = Vec::new();
        id.write(&mut header);
        match self.registry.as_ref().map(|registry| registry.open_cached(&[], Some(&header))) {
            Some(Ok(Lookup::Missing(id))) => Err(id),
            Some(Ok(Lookup::Ready(payload))) if matches!(payload.codec.schema(), Registered::Avro(_)) => {
                Ok(Some(payload.codec))
            }
            _ => Ok(None),
        }
    }

    /// Caches a shape, in place of the oldest one if the cache is full. Returns it with its flag `is_connect`.
    fn remember(&mut self, key: ShapeKey, shape: Shape, is_connect: bool) -> (Arc<Shape>, bool) {
        let shape = Arc::new(shape);
        self.shapes.truncate(MAX_CACHED_SHAPES - 1);
        self.shapes.push_front((key, shape.clone(), is_connect));
        (shape, is_connect)
    }

    /// Decodes a payload with a schema from the registry. The error says why the payload is invalid.
    fn registered<'a>(&mut self, payload: &Payload<'a>) -> Result<Value<'a>, String> {
        let schema = payload.codec.schema();
        let message = payload.codec.message();
        let name = message.map_or("", |message| message.full_name());
        let is_key =
            |key: &ShapeKey| matches!(key, ShapeKey::Registered(id, other) if *id == payload.id && other == name);
        let (shape, is_connect) = match self.shapes.iter().find(|(key, ..)| is_key(key)) {
            Some((_, shape, is_connect)) => (shape.clone(), *is_connect),
            None => {
                let (mut shape, is_connect) = Shape::of_codec(&payload.codec);
                if matches!(schema, Registered::Json(_)) && !is_connect {
                    let normalize = false;
                    shape = with_column_types(&shape, &schema.stored_text(normalize));
                }
                self.remember(ShapeKey::Registered(payload.id, name.to_owned()), shape, is_connect)
            }
        };
        let datum = match (&schema, message) {
            (Registered::Avro(avro), _) => {
                avro::decode(avro, payload.bytes).map_err(|error| format!("invalid Avro: {error}"))?
            }
            (_, Some(message)) => protobuf::decode(message, payload.bytes)?,
            // Both remaining cases have a JSON Schema. Only Connect's JSON is decoded here, and any other stays text.
            _ if is_connect => connect::decode(&shape, utf8(payload.bytes)?).map_err(|error| error.to_string())?,
            _ => return Ok(Value::Json(utf8(payload.bytes)?, Some(shape))),
        };
        Ok(Value::Typed(datum, shape))
    }

    /// Unwraps `{"schema": …, "payload": …}`, which Connect's `JsonConverter` writes. `None` for other JSON, and for an
    /// envelope with an invalid schema or a payload that does not match it.
    pub(crate) fn envelope<'a>(&mut self, text: &'a str) -> Option<Value<'a>> {
        if !may_be_envelope(text) {
            return None;
        }
        // The schema is most of the text and rarely changes, so it is compared instead of scanned. `rest` is the text
        // from the payload on, and `shape` has the types that the schema declares.
        let known = self.shapes.iter().find_map(|(key, shape, _)| match key {
            ShapeKey::Envelope(start) => Some((text.strip_prefix(start.as_str())?, shape.clone())),
            ShapeKey::Registered(..) => None,
        });
        let (rest, shape) = match known {
            Some(known) => known,
            None => {
                let (schema, rest) = split_envelope(text)?;
                // The envelope's schema is null, so its payload is plain JSON.
                let Some(schema) = data::json::parse_schema(&schema.to_owned().into()).ok()? else {
                    return Some(Value::Json(payload_of(rest)?, None));
                };
                let start = text[..text.len() - rest.len()].to_owned();
                // `true` is `is_connect`: an envelope's payload is always JSON as Connect writes it.
                (rest, self.remember(ShapeKey::Envelope(start), connect::shape(&schema), true).0)
            }
        };
        // The last brace closes the envelope, and is no part of the payload.
        Some(match connect::decode(&shape, rest.trim_ascii_end().strip_suffix('}')?).ok()? {
            Datum::Null => Value::Tombstone,
            datum => Value::Typed(datum, shape),
        })
    }
}

fn utf8(bytes: &[u8]) -> Result<&str, String> {
    std::str::from_utf8(bytes).map_err(|_| "invalid JSON: it is not UTF-8".to_owned())
}
