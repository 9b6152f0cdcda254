//! Avro's binary encoding, schemas and container files. Files for Parquet buffer their rows in this encoding too.

use std::collections::HashSet;

use apache_avro::Codec;
use connect_api::{Bytes, Decimal, Error, Result, Text, Value};
use serde_json::{Value as Json, json};

use super::format::{Block, write_json};
use super::plan::hash;
use super::shape::{Kind, Shape};

/// Appends a value. Fields are matched by name, so the value may have another version of the schema, or none.
pub(super) fn encode(shape: &Shape, value: &Value, out: &mut Vec<u8>) -> Result<()> {
    if shape.optional {
        write_long(i64::from(!value.is_null()), out);
    }
    let mismatch = || Error::data(format!("a value of the type {} does not fit the schema", value.type_name()));
    match (&shape.kind, value) {
        (_, Value::Null) if shape.optional => {}
        (_, Value::Null) => {
            return encode(shape, shape.default.as_ref().filter(|value| !value.is_null()).ok_or_else(mismatch)?, out);
        }
        (Kind::Boolean, Value::Boolean(value)) => out.push(u8::from(*value)),
        (Kind::Date, Value::Date(number)) | (Kind::Time, Value::Time(number)) => write_long((*number).into(), out),
        (Kind::Timestamp, Value::Timestamp(ms)) => write_long(*ms, out),
        (Kind::Int(_) | Kind::Date | Kind::Time, _) => {
            write_long(value.as_i64().filter(|number| i32::try_from(*number).is_ok()).ok_or_else(mismatch)?, out);
        }
        (Kind::Long | Kind::Timestamp, _) => write_long(value.as_i64().ok_or_else(mismatch)?, out),
        (Kind::Float, _) => out.extend((as_f64(value).ok_or_else(mismatch)? as f32).to_le_bytes()),
        (Kind::Double, _) => out.extend(as_f64(value).ok_or_else(mismatch)?.to_le_bytes()),
        (Kind::Text | Kind::Unknown, Value::String(text)) => write_bytes(text.as_bytes(), out),
        (Kind::Text | Kind::Unknown, _) => {
            let mut text = Vec::new();
            write_json(None, value, true, &mut text)?;
            write_bytes(&text, out);
        }
        (Kind::Bytes, Value::Bytes(bytes)) => write_bytes(bytes, out),
        (Kind::Decimal { precision, scale }, Value::Decimal(decimal)) => {
            write_bytes(fitted(decimal, *precision, *scale)?.unscaled(), out);
        }
        (Kind::List(item), Value::Array(items)) => {
            write_count(items.len(), out);
            items.iter().try_for_each(|value| encode(item, value, out))?;
            out.push(0);
        }
        (Kind::Map(key_shape, value_shape), Value::Map(entries)) => {
            write_count(entries.len(), out);
            for (key, value) in entries {
                encode(key_shape, key, out)?;
                encode(value_shape, value, out)?;
            }
            out.push(0);
        }
        (Kind::Record { fields, .. }, Value::Struct(_) | Value::Map(_)) => {
            for (position, (name, shape)) in fields.iter().enumerate() {
                let value = field(value, position, name).or(shape.default.as_ref()).unwrap_or(&Value::Null);
                encode(shape, value, out).map_err(|error| error.context(format_args!("field `{name}`")))?;
            }
        }
        _ => return Err(mismatch()),
    }
    Ok(())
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

fn as_f64(value: &Value) -> Option<f64> {
    match *value {
        Value::Float32(number) => Some(number.into()),
        Value::Float64(number) => Some(number),
        _ => value.as_i64().map(|number| number as f64),
    }
}

fn fitted(decimal: &Decimal, precision: i32, scale: i32) -> Result<Decimal> {
    let decimal = decimal.with_scale(scale)?;
    // A byte adds fewer than 2.5 digits.
    if decimal.unscaled().len() * 5 > precision as usize * 2 {
        let digits = decimal.to_string().trim_start_matches(['-', '0', '.']).bytes().filter(u8::is_ascii_digit).count();
        if digits > precision as usize {
            return Err(Error::data(format!(
                "a decimal has {digits} digits, but its schema's connect.decimal.precision is {precision}"
            )));
        }
    }
    Ok(decimal)
}

fn write_long(number: i64, out: &mut Vec<u8>) {
    let mut rest = ((number << 1) ^ (number >> 63)) as u64;
    while rest >= 0x80 {
        out.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    out.push(rest as u8);
}

fn write_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    write_long(bytes.len() as i64, out);
    out.extend_from_slice(bytes);
}

/// Starts the only block of an array or a map. An empty one has no block.
fn write_count(count: usize, out: &mut Vec<u8>) {
    if count > 0 {
        write_long(count as i64, out);
    }
}

/// A container file. Its sync marker derives from `name`, so a replay gives the same bytes.
pub(super) fn container(shape: &Shape, blocks: Vec<Block>, codec: Codec, name: &str) -> Result<Vec<Bytes>> {
    let marker: Vec<u8> = (0..4).flat_map(|round| hash(&format!("{round}{name}")).to_le_bytes()).collect();
    let schema = Names::default().schema(shape).to_string();
    let mut header = b"Obj\x01".to_vec();
    write_long(2, &mut header);
    for text in ["avro.schema", &schema, "avro.codec", codec.into()] {
        write_bytes(text.as_bytes(), &mut header);
    }
    header.push(0);
    header.extend(&marker);
    let mut pieces = vec![header.into()];
    for Block { rows, mut bytes } in blocks {
        codec.compress(&mut bytes).map_err(Error::failed)?;
        let mut piece = Vec::with_capacity(bytes.len() + 40);
        write_long(rows as i64, &mut piece);
        write_bytes(&bytes, &mut piece);
        piece.extend(&marker);
        pieces.push(piece.into());
    }
    Ok(pieces)
}

/// The records that a schema has defined so far. Avro allows one definition for each name.
#[derive(Default)]
struct Names<'a> {
    defined: Vec<(&'a Kind, String)>,
    taken: HashSet<String>,
}

impl<'a> Names<'a> {
    fn schema(&mut self, shape: &'a Shape) -> Json {
        let logical = |base, name| json!({"type": base, "logicalType": name});
        let schema = match &shape.kind {
            Kind::Boolean => json!("boolean"),
            Kind::Int(32) => json!("int"),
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
            Kind::Map(key, value) => {
                let name = unique("io.confluent.connect.avro.MapEntry".to_owned(), &mut self.taken);
                let fields = [self.field("key", key), self.field("value", value)];
                json!({"type": "array", "items": {"type": "record", "name": name, "fields": fields}})
            }
            Kind::Record { name, fields } => self.record(&shape.kind, name.as_deref(), fields),
        };
        if shape.optional { json!(["null", schema]) } else { schema }
    }

    fn record(&mut self, kind: &'a Kind, name: Option<&str>, fields: &'a [(Text, Shape)]) -> Json {
        // A name without a namespace would be looked up in that of the enclosing record.
        if let Some((_, name)) = self.defined.iter().find(|(known, name)| *known == kind && name.contains('.')) {
            return json!(name);
        }
        let parts = name.unwrap_or("io.confluent.connect.avro.ConnectDefault").split('.').map(identifier);
        let name = unique(parts.collect::<Vec<_>>().join("."), &mut self.taken);
        self.defined.push((kind, name.clone()));
        let mut taken = HashSet::new();
        let fields: Vec<Json> =
            fields.iter().map(|(name, shape)| self.field(&unique(identifier(name), &mut taken), shape)).collect();
        json!({"type": "record", "name": name, "fields": fields})
    }

    fn field(&mut self, name: &str, shape: &'a Shape) -> Json {
        let mut field = json!({"name": name, "type": self.schema(shape)});
        match &shape.default {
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

fn unique(name: String, taken: &mut HashSet<String>) -> String {
    let mut candidate = name.clone();
    let mut number = 1;
    while !taken.insert(candidate.clone()) {
        number += 1;
        candidate = format!("{name}{number}");
    }
    candidate
}
