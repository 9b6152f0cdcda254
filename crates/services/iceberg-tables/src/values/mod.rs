//! Recognizes the format of a record's value, and decodes those that declare their types.
//!
//! JSON without a schema stays text, which `rows` scans straight into columns. The other formats become a [`Datum`] with
//! a [`Shape`], so that one set of rules puts them into columns.

mod avro;
pub(crate) mod bits;
mod connect;
pub(crate) mod debezium;
mod json_schema;
mod protobuf;

use std::borrow::Cow;
use std::collections::VecDeque;
use std::sync::Arc;

use data::json::{Scanner, Syntax};
use formats::schema::Schema as Registered;
use formats::wire::{SchemaId, VALUE_HEADER, seems_framed};
use formats::{Lookup, Payload};
use iceberg::Kind;
use vltava_client::ConsumerRecord;

use crate::options::Format;

/// The deepest nesting of a value that gets columns.
pub(crate) const MAX_DEPTH: usize = 24;
/// The most types of one shape. Named types can double it at each level.
const MAX_SHAPE_TYPES: usize = 4000;
/// The schemas that one table remembers.
pub(crate) const MAX_CACHED_SHAPES: usize = 16;
/// The column of a value that is no struct.
pub(crate) const VALUE_COLUMN: &str = "value";

/// A declared type.
#[derive(Clone, Debug, Default)]
pub(crate) struct Shape {
    pub(crate) name: String,
    /// `None` if no column can hold it, as for a type that is nested too deeply.
    pub(crate) kind: Option<Kind>,
    pub(crate) encoding: Encoding,
    /// Identifies a Protobuf field whatever its name. It is stored as the column's description.
    pub(crate) number: Option<String>,
    /// The earlier names of an Avro field.
    pub(crate) aliases: Vec<String>,
    pub(crate) children: Vec<Arc<Shape>>,
    /// The types of a union in JSON, whose values do not name their branch.
    pub(crate) alternatives: Vec<Arc<Shape>>,
    /// It repeats another member in the form of an earlier version, and fills only columns that exist.
    pub(crate) is_copy: bool,
    /// It is from a JSON Schema with open types. Its field keeps a column whose type was inferred from the values.
    pub(crate) is_inferred_too: bool,
    /// For Debezium's `Bits`, their [`bits::width`].
    pub(crate) bits_width: Option<usize>,
    /// Whether it or one of its parts has that.
    pub(crate) has_bits: bool,
}

/// How a datum differs from the column's values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Encoding {
    #[default]
    Plain,
    Millis,
    /// A timestamp in ISO 8601.
    Iso,
    /// The unscaled value of a decimal with this scale, as bytes.
    Unscaled(i32),
    /// Debezium's struct of a scale and an unscaled value.
    VariableScale,
}

/// A decoded value.
#[derive(Clone, Debug)]
pub(crate) enum Datum<'a> {
    Null,
    Boolean(bool),
    Integer(i128),
    Float(f64),
    /// A JSON number.
    Number(&'a str),
    Text(Cow<'a, str>),
    Bytes(Cow<'a, [u8]>),
    /// The fields of a struct in the order of its shape, the elements of a list, or a map's keys and values in turn.
    Items(Vec<Datum<'a>>),
    /// The microseconds of a time that also has nanoseconds.
    Rounded(i128),
    /// As much as could be decoded, and what is missing.
    Incomplete(Box<Datum<'a>>, &'static str),
}

impl Datum<'_> {
    /// Whether it has no value that would need a column.
    pub(crate) fn is_empty(&self) -> bool {
        match self {
            Datum::Items(items) => items.iter().all(Datum::is_empty),
            other => matches!(other, Datum::Null),
        }
    }

    fn unfit(cause: &'static str) -> Self {
        Datum::Incomplete(Box::new(Datum::Null), cause)
    }
}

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

impl Shape {
    fn of(kind: Kind) -> Shape {
        Shape { kind: Some(kind), ..Shape::default() }
    }

    fn encoded(kind: Kind, encoding: Encoding) -> Shape {
        Shape { encoding, ..Shape::of(kind) }
    }

    fn nested(kind: Kind, children: impl IntoIterator<Item = Shape>) -> Shape {
        let children = Vec::from_iter(children.into_iter().map(Arc::new));
        Shape { has_bits: children.iter().any(|child| child.has_bits), children, ..Shape::of(kind) }
    }

    fn named(self, name: &str) -> Shape {
        Shape { name: name.to_owned(), ..self }
    }

    /// A decimal that Iceberg cannot hold becomes its text.
    fn decimal(precision: Option<u32>, scale: i32) -> Shape {
        let max = u32::from(Kind::MAX_PRECISION);
        let precision = precision.unwrap_or(max).max(scale.max(1).cast_unsigned());
        let kind = match u8::try_from(scale) {
            Ok(scale) if precision <= max => Kind::Decimal { precision: precision as u8, scale },
            _ => Kind::String,
        };
        Shape::encoded(kind, Encoding::Unscaled(scale))
    }

    fn position(&self, name: &str) -> Option<usize> {
        self.children.iter().position(|child| child.name == name)
    }
}

/// Bounds the translation of a schema.
#[derive(Default)]
struct Budget {
    types: usize,
}

impl Budget {
    fn allows(&mut self, depth: usize) -> bool {
        self.types += 1;
        self.types <= MAX_SHAPE_TYPES && depth < MAX_DEPTH
    }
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
            _ => utf8(bytes).map_or_else(Value::Invalid, |text| self.envelope(text).unwrap_or(Value::Json(text, None))),
        })
    }

    /// The name of the record or message with which these bytes were written, if its schema has been fetched.
    pub(crate) fn record_name(&self, bytes: &[u8]) -> Option<String> {
        let Ok(Lookup::Ready(payload)) = self.registry.as_ref()?.open_cached(bytes, None) else { return None };
        match payload.codec.message() {
            Some(message) => Some(message.full_name().to_owned()),
            None => payload.codec.schema().record_name(),
        }
    }

    fn remember(&mut self, key: ShapeKey, shape: Shape, is_connect: bool) -> (Arc<Shape>, bool) {
        let shape = Arc::new(shape);
        self.shapes.truncate(MAX_CACHED_SHAPES - 1);
        self.shapes.push_front((key, shape.clone(), is_connect));
        (shape, is_connect)
    }

    fn registered<'a>(&mut self, payload: &Payload<'a>) -> Result<Value<'a>, String> {
        let (schema, message) = (payload.codec.schema(), payload.codec.message());
        let name = message.map_or("", |message| message.full_name());
        let is_key = |key: &ShapeKey| matches!(key, ShapeKey::Registered(id, it) if *id == payload.id && it == name);
        let (shape, is_connect) = match self.shapes.iter().find(|(key, ..)| is_key(key)) {
            Some((_, shape, is_connect)) => (shape.clone(), *is_connect),
            None => {
                let (shape, is_connect) = match (&schema, message) {
                    (Registered::Avro(avro), _) => (avro::shape(avro), false),
                    (_, Some(message)) => (protobuf::shape(message), false),
                    _ => {
                        let mapped = formats::values::schema_of(&payload.codec, Default::default());
                        let text = schema.stored_text(false);
                        match mapped {
                            Some(mapped) => (connect::shape(&mapped), text.contains("\"connect.index\"")),
                            None => (json_schema::shape(&text), false),
                        }
                    }
                };
                self.remember(ShapeKey::Registered(payload.id, name.to_owned()), shape, is_connect)
            }
        };
        let datum = match (&schema, message) {
            (Registered::Avro(avro), _) => {
                avro::decode(avro, payload.bytes).map_err(|it| format!("invalid Avro: {it}"))?
            }
            (_, Some(message)) => protobuf::decode(message, payload.bytes)?,
            _ if is_connect => connect::decode(&shape, utf8(payload.bytes)?).map_err(|error| error.to_string())?,
            _ => return Ok(Value::Json(utf8(payload.bytes)?, Some(shape))),
        };
        Ok(Value::Typed(datum, shape))
    }

    /// Unwraps `{"schema": …, "payload": …}`, which Connect's `JsonConverter` writes. `None` for other JSON.
    pub(crate) fn envelope<'a>(&mut self, text: &'a str) -> Option<Value<'a>> {
        if !text.strip_prefix('{')?.trim_ascii_start().starts_with("\"schema\"") {
            return None;
        }
        // The schema is most of the text and rarely changes, so it is compared instead of scanned.
        let known = self.shapes.iter().find_map(|(key, shape, _)| match key {
            ShapeKey::Envelope(start) => Some((text.strip_prefix(start.as_str())?, shape.clone())),
            ShapeKey::Registered(..) => None,
        });
        let (rest, shape) = match known {
            Some(known) => known,
            None => {
                let (schema, rest) = split_envelope(text)?;
                let Some(schema) = data::json::parse_schema(&schema.to_owned().into()).ok()? else {
                    return Some(Value::Json(payload_of(rest)?, None));
                };
                let start = text[..text.len() - rest.len()].to_owned();
                (rest, self.remember(ShapeKey::Envelope(start), connect::shape(&schema), true).0)
            }
        };
        Some(match connect::decode(&shape, rest.trim_ascii_end().strip_suffix('}')?).ok()? {
            Datum::Null => Value::Tombstone,
            datum => Value::Typed(datum, shape),
        })
    }
}

fn utf8(bytes: &[u8]) -> Result<&str, String> {
    std::str::from_utf8(bytes).map_err(|_| "invalid JSON: it is not UTF-8".to_owned())
}

pub(crate) fn scanner(text: &str) -> Scanner<'_> {
    Scanner::new(text, Syntax::Strict, data::json::MAX_DEPTH)
}

/// The schema of an envelope, and all text from its payload on.
pub(crate) fn split_envelope(text: &str) -> Option<(&str, &str)> {
    let mut scanner = scanner(text);
    let has_schema = scanner.peek() == Some(b'{') && scanner.open(b'}').ok()? && scanner.name().ok()? == "schema";
    let schema = has_schema.then(|| scanner.skip().ok())??;
    (scanner.more(b'}').ok()? && scanner.name().ok()? == "payload").then(|| (schema, &text[scanner.position()..]))
}

/// The payload, if nothing but the envelope's end follows it.
fn payload_of(rest: &str) -> Option<&str> {
    let mut scanner = scanner(rest);
    let payload = scanner.skip().ok()?;
    (rest[scanner.position()..].trim_ascii() == "}").then_some(payload)
}
