//! Avro's schemas as shapes, and its payloads as data.
//!
//! A *shape* is a declared type in the model that all formats share, and a *datum* is a value with that structure.
//! `Detail::Substitute` marks a shape that only stands in for a type that the model lacks.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use formats::DataError;
use formats::avro::binary::Reader;
use formats::avro::{AvroSchema, Kind as Avro, Logical, Name, Node, NodeId, TimeUnit};
use formats::wire::Guid;
use serde_json::Value as Json;

use crate::shape::Budget;
use crate::{Datum, Detail, Encoding, Kind, Shape, connect};

/// Empty records and nulls take no bytes, so a short payload can claim many values.
const MAX_VALUES: usize = 1 << 20;

pub(crate) fn shape(schema: &AvroSchema) -> Shape {
    shape_of(schema, schema.root(), &mut Vec::new(), &mut Budget::default())
}

fn is_null(schema: &AvroSchema, id: NodeId) -> bool {
    matches!(schema.node(id).kind, Avro::Null)
}

/// The shape of the type `id`. Beyond the `budget` of types and depth, it is the default shape, which gets no column.
/// `path` has the enclosing types.
fn shape_of(schema: &AvroSchema, id: NodeId, path: &mut Vec<NodeId>, budget: &mut Budget) -> Shape {
    if !budget.allows(path.len()) {
        return Shape::default();
    }

    let node = schema.node(id);
    // Columns cannot nest without end, so a record within itself becomes JSON text.
    if matches!(node.kind, Avro::Record(_)) && path.contains(&id) {
        return Shape::of(Kind::String).with_detail(Detail::Substitute);
    }
    let is_root = path.is_empty();
    if let Some(shape) = logical(node) {
        return shape;
    }

    path.push(id);
    let mut inner = |id: NodeId| shape_of(schema, id, path, budget);
    let shape = match &node.kind {
        Avro::Null => Shape::default(),
        Avro::Boolean => Shape::of(Kind::Boolean),
        Avro::Int => Shape::of(Kind::Int),
        Avro::Long => Shape::of(Kind::Long),
        Avro::Float => Shape::of(Kind::Float),
        Avro::Double => Shape::of(Kind::Double),
        Avro::Bytes | Avro::Fixed(_) => Shape::of(Kind::Binary),
        Avro::String => Shape::of(Kind::String),
        Avro::Enum(declared) => Shape { labels: declared.symbols.clone(), ..Shape::of(Kind::String) },
        Avro::Array(item) => Shape::nested(Kind::List, [inner(*item)]),
        Avro::Map(value) => Shape::nested(Kind::Map, [Shape::of(Kind::String), inner(*value)]),
        // Only its presence carries information, as in a union of markers.
        Avro::Record(record) if record.fields.is_empty() && !is_root => {
            Shape::of(Kind::Boolean).with_detail(Detail::Substitute)
        }
        Avro::Record(record) => {
            let fields = record.fields.iter().map(|field| Shape {
                aliases: field.aliases.clone(),
                default: field.default_json(),
                ..inner(field.node).named(&field.name)
            });
            Shape::nested(Kind::Struct, fields)
        }
        Avro::Union(branches) => {
            let others: Vec<NodeId> = branches.iter().copied().filter(|id| !is_null(schema, *id)).collect();
            // A branch is named after its type: a named type without its namespace, or else the kind, such as `string`.
            let name = |id: NodeId| schema.node(id).name().map_or(schema.node(id).label(), Name::short);
            // A union of one type with null is that type. Any other becomes a struct with one field for each branch but
            // null.
            match others[..] {
                [only] => inner(only),
                _ => Shape::nested(Kind::Struct, others.into_iter().map(|id| inner(id).named(name(id))))
                    .with_detail(Detail::Substitute),
            }
        }
    };

    path.pop();
    // A schema from Kafka Connect names Debezium's logical types in properties, whose values are JSON text.
    let connect_name = node.properties().find(|(key, _)| *key == "connect.name").map(|(_, name)| name);
    let name = connect_name.as_deref().map_or(node.label(), |name| name.trim_matches('"'));
    let parameter = |key: &str| {
        let (_, text) = node.properties().find(|(key, _)| *key == "connect.parameters")?;
        serde_json::from_str::<Json>(&text).ok()?[key].as_str().map(str::to_owned)
    };
    connect::with_logical_name(shape, name, &parameter)
}

/// The shape of one of Avro's logical types. `None` if the underlying type applies.
/// Nanoseconds stay a long, because a table of format version 2 has only microseconds.
fn logical(node: &Node) -> Option<Shape> {
    let (kind, unit) = match node.logical.as_ref()? {
        Logical::Decimal { precision, scale } => {
            // Confluent's converter writes 64 if the precision is unknown.
            let is_unknown = *precision == 64 && node.properties().any(|(key, _)| key == "connect.name");
            return Some(Shape::decimal((!is_unknown).then_some(*precision), (*scale).try_into().ok()?));
        }
        Logical::Uuid => return Some(Shape { is_uuid: true, ..Shape::of(Kind::String) }),
        Logical::Date => return Some(Shape::of(Kind::Date)),
        Logical::Time(unit) => (Kind::Time, unit),
        Logical::Timestamp(unit) => (Kind::TimestampTz, unit),
        Logical::LocalTimestamp(unit) => (Kind::Timestamp, unit),
        #[allow(unreachable_patterns, reason = "the library may get further logical types")]
        _ => return None,
    };
    match unit {
        TimeUnit::Millis => Some(Shape::encoded(kind, Encoding::Millis)),
        TimeUnit::Micros => Some(Shape::of(kind)),
        // The detail keeps what the long stands for.
        TimeUnit::Nanos => Some(Shape::of(Kind::Long).with_detail(Detail::Nanos(kind))),
    }
}

/// Decodes a payload to the values of its schema's shape.
pub fn decode<'a>(schema: &AvroSchema, payload: &'a [u8]) -> Result<Datum<'a>, DataError> {
    // Confluent's serializers write top-level bytes without their length.
    if matches!(schema.node(schema.root()), Node { kind: Avro::Bytes, .. }) {
        return Ok(Datum::Bytes(payload.into()));
    }
    let mut input = Input { schema, reader: Reader::new(payload), values: 0, records: Vec::new() };
    let datum = input.read(schema.root())?;
    // `finish` fails if bytes are left after the value.
    input.reader.finish().map(|()| datum)
}

struct Input<'s, 'a> {
    schema: &'s AvroSchema,
    reader: Reader<'a>,
    /// The number of values so far.
    values: usize,
    /// The records that enclose the next value.
    records: Vec<NodeId>,
}

impl<'a> Input<'_, 'a> {
    /// Counts values against `MAX_VALUES`.
    fn count(&mut self, values: usize) -> Result<(), DataError> {
        self.values += values;
        if self.values > MAX_VALUES { Err(DataError::new("it has more than 2^20 values")) } else { Ok(()) }
    }

    /// Reads a value of the type `id`, in the structure that `shape_of` gives that type.
    fn read(&mut self, id: NodeId) -> Result<Datum<'a>, DataError> {
        let schema = self.schema;
        let node = schema.node(id);
        self.count(1)?;
        Ok(match &node.kind {
            Avro::Null => Datum::Null,
            Avro::Boolean => Datum::Boolean(self.reader.boolean()?),
            Avro::Int => Datum::Integer(self.reader.int()?.into()),
            Avro::Long => Datum::Integer(self.reader.long()?.into()),
            Avro::Float => Datum::Float(self.reader.float()?.into()),
            Avro::Double => Datum::Float(self.reader.double()?),
            Avro::Bytes => Datum::Bytes(self.reader.bytes()?.into()),
            Avro::String => Datum::Text(self.reader.string()?.into()),
            Avro::Enum(symbols) => Datum::Text(self.reader.symbol(symbols)?.to_owned().into()),
            Avro::Fixed(fixed) => {
                let bytes = self.reader.fixed(fixed.size)?;
                // The conversion succeeds only for the 16 bytes of a UUID.
                match (&node.logical, bytes.try_into()) {
                    (Some(Logical::Uuid), Ok(uuid)) => Datum::Text(Guid(uuid).to_string().into()),
                    _ => Datum::Bytes(bytes.into()),
                }
            }
            // A map's keys and values alternate in one list.
            Avro::Array(item) | Avro::Map(item) => {
                // `enter` limits the depth, and the total number of record fields that a payload of this size may have.
                // Its argument is the number of fields, which is 0 for an array or a map.
                self.reader.enter(0)?;
                let mut items = Vec::new();
                // The items come in counted blocks, and the count 0 ends them.
                while let count @ 1.. = self.reader.block()? {
                    for _ in 0..count {
                        if matches!(node.kind, Avro::Map(_)) {
                            items.push(Datum::Text(self.reader.string()?.into()));
                        }
                        items.push(self.read(*item)?);
                    }
                }
                self.reader.leave();
                Datum::Items(items)
            }
            // As in the shape, a record within itself is JSON text, and an empty record is a boolean for its presence.
            Avro::Record(_) if self.records.contains(&id) => Datum::Text(self.read_json(id)?.to_string().into()),
            Avro::Record(record) if record.fields.is_empty() && id != schema.root() => Datum::Boolean(true),
            Avro::Record(record) => {
                self.reader.enter(record.fields.len())?;
                self.records.push(id);
                let mut fields = Vec::with_capacity(record.fields.len());
                for field in &record.fields {
                    fields.push(self.read(field.node)?);
                }
                self.records.pop();
                self.reader.leave();
                Datum::Items(fields)
            }
            Avro::Union(branches) => {
                let branch = self.reader.branch(branches)?;
                let datum = self.read(branch)?;
                let others = branches.iter().filter(|id| !is_null(schema, **id));
                // With at most one branch besides null, the union is its value. A null needs no struct either.
                if others.clone().nth(1).is_none() || is_null(schema, branch) {
                    return Ok(datum);
                }
                // Otherwise it is a struct, whose fields before the branch are null. Those after it are left out. The
                // nulls take memory but no bytes of the payload, so they count as values.
                self.count(branches.len())?;
                let mut fields = vec![Datum::Null; others.take_while(|id| **id != branch).count()];
                fields.push(datum);
                Datum::Items(fields)
            }
        })
    }

    /// Reads a value of the type `id` as JSON, for a record within itself.
    /// A union is its value, and bytes are base64.
    fn read_json(&mut self, id: NodeId) -> Result<Json, DataError> {
        let schema = self.schema;
        self.count(1)?;
        Ok(match &schema.node(id).kind {
            Avro::Union(branches) => {
                let branch = self.reader.branch(branches)?;
                self.read_json(branch)?
            }
            Avro::Record(record) => {
                self.reader.enter(record.fields.len())?;
                let fields = record.fields.iter().map(|field| Ok((field.name.clone(), self.read_json(field.node)?)));
                let object = fields.collect::<Result<_, DataError>>()?;
                self.reader.leave();
                Json::Object(object)
            }
            kind @ (Avro::Array(item) | Avro::Map(item)) => {
                self.reader.enter(0)?;
                let is_map = matches!(kind, Avro::Map(_));
                let mut entries = Vec::new();
                while let count @ 1.. = self.reader.block()? {
                    for _ in 0..count {
                        let key = if is_map { self.reader.string()?.to_owned() } else { String::new() };
                        entries.push((key, self.read_json(*item)?));
                    }
                }
                self.reader.leave();
                if is_map { Json::from_iter(entries) } else { entries.into_iter().map(|(_, value)| value).collect() }
            }
            // Only types without children are left.
            _ => match self.read(id)? {
                Datum::Boolean(flag) => flag.into(),
                // The value was read as an int or a long, so the cast is exact.
                Datum::Integer(number) => (number as i64).into(),
                Datum::Float(number) if number.is_finite() => number.into(),
                // JSON has no number for NaN and the infinities.
                Datum::Float(number) => number.to_string().into(),
                Datum::Text(text) => text.into(),
                Datum::Bytes(bytes) => STANDARD.encode(bytes).into(),
                _ => Json::Null,
            },
        })
    }
}
