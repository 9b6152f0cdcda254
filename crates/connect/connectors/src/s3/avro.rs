//! The Avro schema of a file, and its rows. Files for Parquet buffer their rows in Avro's encoding too.
//!
//! A `Shape` is the type of a file's rows or of one of their fields. It comes from a Connect schema, or is inferred.

use std::collections::HashSet;
use std::sync::Arc;

use connect_api::{Bytes, Error, Result, Schema, Text, Value};
use formats::avro::AvroSchema;
use formats::avro::container::{self, Compression};
use formats::data::Loss;
use formats::schema::{Schema as Parsed, SchemaType};
use formats::values::{AvroWriter, Options};
use serde_json::{Value as Json, json};

use super::format::{Block, write_json};
use super::plan::hash;
use super::shape::{Kind, Shape};

/// The Avro schema for rows of this shape.
pub(super) fn schema(shape: &Shape) -> Result<Arc<AvroSchema>> {
    let no_references = &[];
    match Parsed::parse_stored(SchemaType::Avro, &Names::default().schema(shape).to_string(), no_references) {
        Ok(Parsed::Avro(schema)) => Ok(schema),
        other => {
            Err(Error::data(other.err().map(|error| error.reason).unwrap_or_default()).context("the file's schema"))
        }
    }
}

/// Writes a value into the empty buffer `out`. `own` is its schema, if the shape was derived from that.
pub(super) fn encode(
    shape: &Shape,
    avro: &AvroSchema,
    own: Option<&Schema>,
    value: &Value,
    out: &mut Vec<u8>,
) -> Result<()> {
    // Fields are matched by position, and a null stays a null. Bytes always have their length, which Confluent's
    // serializers omit if the whole schema is `bytes`.
    let mut options = Options::default();
    options.is_derived = true;
    options.ignores_defaults = true;
    options.prefixes_bytes = true;
    let writer = AvroWriter::new(avro, options);

    // A value with the file's own schema usually needs no conversion. If it does, the partial output is discarded.
    if own.is_some() && writer.append(own, value, out).is_ok() {
        return Ok(());
    }
    out.clear();
    writer.append(None, &project(shape, value)?, out)
}

/// The value in the file's shape. Fields are matched by name, so it may have another version of the schema, or none.
fn project(shape: &Shape, value: &Value) -> Result<Value> {
    Ok(match (&shape.kind, value) {
        // A null in a required field becomes the field's default. Without a default it stays null, for the Avro writer
        // to reject.
        (_, Value::Null) => match shape.default.as_ref().filter(|default| !shape.optional && !default.is_null()) {
            Some(default) => {
                // A `Loss` records that a value was altered. The task turns these notes into warnings.
                Loss::NullToDefault.note();
                project(shape, default)?
            }
            None => Value::Null,
        },
        // `Unknown` is a field in which inference has seen only nulls, and the file has a string there. Any other value
        // in a string field is written as its JSON text.
        (Kind::Text | Kind::Unknown, _) if value.as_str().is_none() => {
            // An empty struct loses nothing as the text `{}`.
            Loss::AsText.note_if(!matches!(value, Value::Struct(row) if row.values.is_empty()));
            let mut text = Vec::new();
            let numeric_decimals = true;
            write_json(None, value, numeric_decimals, &mut text)?;
            String::from_utf8(text).map_err(Error::data)?.into()
        }
        (Kind::List(item), Value::Array(items)) => {
            Value::Array(items.iter().map(|element| project(item, element)).collect::<Result<_>>()?)
        }
        (Kind::Map(key, item), Value::Map(entries)) => {
            let entries = entries.iter().map(|(name, value)| Ok((project(key, name)?, project(item, value)?)));
            Value::Map(entries.collect::<Result<_>>()?)
        }
        (Kind::Record { fields, .. }, Value::Struct(_) | Value::Map(_)) => {
            // A field that the file's shape lacks is dropped, which is a loss unless it is null.
            if let Value::Struct(row) = value {
                let mut present = row.schema.fields().iter().zip(&row.values).filter(|(_, value)| !value.is_null());
                Loss::DroppedField.note_if(present.any(|(own, _)| fields.iter().all(|(name, _)| *name != own.name)));
            }
            // The Avro writer takes a record without a schema as the array of its fields' values.
            let values = fields.iter().enumerate().map(|(position, (name, shape))| {
                project(shape, field(value, position, name).or(shape.default.as_ref()).unwrap_or(&Value::Null))
            });
            Value::Array(values.collect::<Result<_>>()?)
        }
        // The writer could take this array for a record, so it must not pass through like the other values.
        (_, Value::Array(_)) => return Err(Error::data("an array does not fit the schema")),
        _ => value.clone(),
    })
}

/// A field by name. It is usually at `position`.
fn field<'a>(record: &'a Value, position: usize, name: &str) -> Option<&'a Value> {
    let expected = match record {
        Value::Struct(record) => {
            record.schema.fields().get(position).map(|field| Some(&*field.name)).zip(record.values.get(position))
        }
        Value::Map(entries) => entries.get(position).map(|(key, value)| (key.as_str(), value)),
        _ => None,
    };
    expected.filter(|(found, _)| *found == Some(name)).map(|(_, value)| value).or_else(|| record.get(name))
}

/// A container file. Its sync marker derives from `name`, so a replay gives the same bytes.
pub(super) fn container(shape: &Shape, blocks: Vec<Block>, codec: Compression, name: &str) -> Result<Vec<Bytes>> {
    // The marker's 16 bytes are four 32-bit hashes of the name, each with another digit before it.
    let marker = std::array::from_fn(|index| hash(&format!("{}{name}", index / 4)).to_le_bytes()[index % 4]);
    let header = container::header(&Names::default().schema(shape).to_string(), codec, &marker);
    let blocks = blocks.into_iter().map(|block| container::block(block.rows, block.bytes, codec, &marker));
    [Ok(header)].into_iter().chain(blocks).map(|piece| piece.map(Bytes::from).map_err(Error::failed)).collect()
}

/// The records that a schema has defined so far. Avro allows one definition for each name.
struct Names<'a> {
    /// Each record type with its full name in the schema.
    defined: Vec<(&'a Kind, String)>,
    taken: HashSet<String>,
}

impl Default for Names<'_> {
    fn default() -> Self {
        // No record may have the name of a primitive type.
        let primitives = ["null", "boolean", "int", "long", "float", "double", "bytes", "string"];
        Names { defined: Vec::new(), taken: primitives.map(str::to_owned).into() }
    }
}

impl<'a> Names<'a> {
    /// The Avro schema of a shape, as JSON.
    fn schema(&mut self, shape: &'a Shape) -> Json {
        let logical = |base, name| json!({"type": base, "logicalType": name});
        let schema = match &shape.kind {
            Kind::Boolean => json!("boolean"),
            Kind::Int(32) => json!("int"),
            // Avro has no narrower integers, so a property keeps Connect's type.
            Kind::Int(bits) => json!({"type": "int", "connect.type": format!("int{bits}")}),
            Kind::Long => json!("long"),
            Kind::Float => json!("float"),
            Kind::Double => json!("double"),
            Kind::Text | Kind::Unknown => json!("string"),
            Kind::Bytes => json!("bytes"),
            Kind::Decimal { precision, scale } => {
                json!({"type": "bytes", "logicalType": "decimal", "precision": precision, "scale": scale})
            }
            Kind::Date => logical("int", "date"),
            Kind::Time => logical("int", "time-millis"),
            Kind::Timestamp => logical("long", "timestamp-millis"),
            Kind::List(item) => json!({"type": "array", "items": self.schema(item)}),
            Kind::Map(key, value) if key.kind == Kind::Text => json!({"type": "map", "values": self.schema(value)}),
            // An Avro map has only string keys. As in Confluent's converter, any other map becomes an array of entries.
            Kind::Map(key, value) => {
                let name = unique("io.confluent.connect.avro.MapEntry".to_owned(), &mut self.taken);
                let fields = [self.field("key", key), self.field("value", value)];
                json!({"type": "array", "items": {"type": "record", "name": name, "fields": fields}})
            }
            Kind::Record { name, fields } => self.record(&shape.kind, name.as_deref(), fields),
        };
        if shape.optional { json!(["null", schema]) } else { schema }
    }

    /// Defines a record type under a valid and unused name, or refers by name to an equal one that is already defined.
    fn record(&mut self, kind: &'a Kind, name: Option<&str>, fields: &'a [(Text, Shape)]) -> Json {
        // A name without a namespace would be looked up in that of the enclosing record.
        // So only a name with a dot can serve as a reference, and other records are defined again.
        if let Some((_, name)) = self.defined.iter().find(|(known, name)| *known == kind && name.contains('.')) {
            return json!(name);
        }
        let parts = name.unwrap_or("io.confluent.connect.avro.ConnectDefault").split('.').map(identifier);
        let name = unique(parts.collect::<Vec<_>>().join("."), &mut self.taken);
        self.defined.push((kind, name.clone()));
        // Different field names can become equal when their illegal characters are replaced.
        let mut taken = HashSet::new();
        let fields: Vec<Json> =
            fields.iter().map(|(name, shape)| self.field(&unique(identifier(name), &mut taken), shape)).collect();
        json!({"type": "record", "name": name, "fields": fields})
    }

    fn field(&mut self, name: &str, shape: &'a Shape) -> Json {
        let mut field = json!({"name": name, "type": self.schema(shape)});
        match &shape.default {
            // A union's default must have the type of its first branch, which is null.
            _ if shape.optional => field["default"] = Json::Null,
            Some(Value::String(text)) => field["default"] = json!(&**text),
            Some(Value::Boolean(value)) => field["default"] = json!(value),
            Some(value) if value.as_i64().is_some() => field["default"] = json!(value.as_i64()),
            _ => {}
        }
        field
    }
}

/// Replaces the characters that Avro does not allow in a name.
fn identifier(name: &str) -> String {
    let prefix = if name.starts_with(|letter: char| !letter.is_ascii_digit()) { "" } else { "_" };
    prefix.chars().chain(name.chars().map(|letter| if letter.is_ascii_alphanumeric() { letter } else { '_' })).collect()
}

/// Returns `name`, with a number from 2 on appended if it is taken, and adds the result to `taken`.
fn unique(name: String, taken: &mut HashSet<String>) -> String {
    let mut candidate = name.clone();
    let mut number = 1;
    while !taken.insert(candidate.clone()) {
        number += 1;
        candidate = format!("{name}{number}");
    }
    candidate
}
