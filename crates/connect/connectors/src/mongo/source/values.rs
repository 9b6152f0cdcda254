//! Converts BSON to a value of a schema. A number that its field cannot hold is an error.
//!
//! A changed value is noted in two ways. `Loss` is the thread-local record that all of Connect's conversions use.
//! `writer.changes` has what is specific to BSON, and `inexact.copy.handling.mode` decides whether that stops the task.

use std::collections::HashMap;

use connect_api::{Bytes, Decimal, Error, Loss, Result, Schema, Struct, Type, Value, json};
use mongodb::bson::{Decimal128, RawBsonRef, RawDocument};

use crate::mongo::changes::{Changes, DUPLICATE, INCREMENT, NEGATIVE_ZERO, SUBTYPE};
use crate::mongo::json::Writer;

/// The server's timestamps and UUIDs in an event. They are no part of the copy.
const METADATA: [&str; 5] = ["clusterTime", "commitTimestamp", "collectionUUID", "lsid", "operationDescription"];

pub(super) struct Converter {
    /// Writes values as JSON text. It also collects the changes that make the copy inexact.
    pub writer: Writer,
    /// Whether the schema is meant to omit fields, as those of keys and the default one of events are.
    pub selects: bool,
    /// Whether a field's name can be a path. In an inferred schema, it is always a stored name.
    pub has_paths: bool,
    /// Whether the next struct is a change event.
    pub is_event: bool,
    /// The configuration key of the schema.
    pub key: String,
}

pub(super) fn decimal(number: Decimal128) -> Result<Decimal> {
    number.to_string().parse()
}

fn members(document: &RawDocument) -> impl Iterator<Item = Result<(&str, RawBsonRef<'_>)>> {
    document.iter().map(|member| member.map(|(name, value)| (name.as_str(), value)).map_err(Error::data))
}

/// The value at a path with at least one dot.
fn nested<'a>(document: &'a RawDocument, path: &str) -> Result<Option<RawBsonRef<'a>>> {
    let found = path.split_once('.').and_then(|(first, rest)| Some((document.get_document(first).ok()?, rest)));
    let Some((inner, rest)) = found else { return Ok(None) };
    inner.get(rest).map_err(Error::data)?.map_or_else(|| nested(inner, rest), |value| Ok(Some(value)))
}

impl Converter {
    /// Converts `value` to the type of `schema`. A `Loss` that it notes becomes a warning. Each `note_if` records its
    /// kind of change if the condition holds.
    pub(super) fn convert(&mut self, schema: &Schema, value: RawBsonRef<'_>) -> Result<Value> {
        use RawBsonRef as B;
        Ok(match (&schema.kind, value) {
            (_, B::Null) if schema.optional => Value::Null,
            (Type::Boolean, B::Boolean(flag)) => flag.into(),
            (Type::String, B::String(text)) => text.into(),
            (Type::String, _) => {
                // Any other value becomes its JSON text, so a null in a required field becomes `null`.
                Loss::AsText.note_if(value == B::Null);
                let text = self.writer.text(value)?;
                // Some JSON formats of `writer` give an ObjectId or a date as a JSON string, whose quotes are removed.
                if text.starts_with('"') { json::parse(&text.to_owned().into())? } else { text.into() }
            }
            // Bytes with a logical type are a Connect decimal.
            (Type::Bytes, B::Decimal128(number)) if schema.logical().is_some() => {
                let decimal = decimal(number)?;
                // The sign is the highest bit of a Decimal128, and Connect's decimals have no negative zero.
                let is_negative = i128::from_le_bytes(number.bytes()) < 0;
                self.writer.changes.note_if(is_negative && !decimal.to_java_string().starts_with('-'), NEGATIVE_ZERO);
                decimal.into()
            }
            (Type::Bytes, B::String(text)) => Bytes::copy_from_slice(text.as_bytes()).into(),
            (Type::Bytes, B::Binary(binary)) => {
                // Connect's bytes cannot keep a subtype, such as UUID. The subtype 0 is generic data, and so loses
                // nothing.
                self.writer.changes.note_if(u8::from(binary.subtype) != 0, SUBTYPE);
                Bytes::copy_from_slice(binary.bytes).into()
            }
            // A document becomes its BSON encoding.
            (Type::Bytes, B::Document(document)) => Bytes::copy_from_slice(document.as_bytes()).into(),
            (Type::Array(item), B::Array(items)) => {
                let items = items.into_iter().map(|element| self.convert(item, element.map_err(Error::data)?));
                Value::Array(items.collect::<Result<_>>()?)
            }
            (Type::Map(_, item), B::Document(document)) => {
                let entries = members(document)
                    .map(|member| member.and_then(|(name, value)| Ok((name.into(), self.convert(item, value)?))));
                Value::Map(entries.collect::<Result<_>>()?)
            }
            (Type::Struct(_), B::Document(document)) => self.structure(schema, document)?,
            (kind, _) => number(schema, value, &mut self.writer.changes).ok_or_else(|| {
                Error::data(format!(
                    "this {:?} does not fit the type {}; change the schema",
                    value.element_type(),
                    kind.name()
                ))
            })?,
        })
    }

    /// Converts a document to a struct. A missing field gets its default, or null if it is optional.
    fn structure(&mut self, schema: &Schema, document: &RawDocument) -> Result<Value> {
        // The members that no field has taken yet.
        let mut unused = HashMap::new();
        let mut values = Vec::with_capacity(schema.fields().len());
        for member in members(document) {
            let (name, value) = member?;
            self.writer.changes.note_if(unused.insert(name, value).is_some(), DUPLICATE);
        }

        // The flag is cleared, because the nested structs are no events.
        let is_event = std::mem::take(&mut self.is_event);
        for field in schema.fields() {
            let noted = self.writer.changes.0.len();
            let at_path = if self.has_paths { nested(document, &field.name)? } else { None };
            let value = match (unused.remove(&*field.name).or(at_path), &field.schema.default) {
                (Some(value), _) => self.convert(&field.schema, value),
                (None, Some(default)) => Ok(default.clone()),
                (None, None) if field.schema.optional => Ok(Value::Null),
                (None, None) => Err(Error::data("it is missing; make it optional")),
            };
            if is_event && METADATA.contains(&&*field.name) {
                // Changes to the server's own fields do not make the copy inexact, so they are discarded.
                self.writer.changes.0.truncate(noted);
            }
            values.push(value.map_err(|error| error.context(format_args!("field `{}`", field.name)))?);
        }
        Loss::DroppedField.note_if(!self.selects && !unused.is_empty());
        Ok(Struct::new(schema.clone(), values).into())
    }
}

/// Converts a number or a time to the schema's type. A time counts milliseconds. `None` if the value does not fit.
fn number(schema: &Schema, value: RawBsonRef<'_>, changes: &mut Changes) -> Option<Value> {
    let integer = match (value, &schema.kind) {
        (RawBsonRef::Double(number), Type::Float64) => return Some(number.into()),
        (RawBsonRef::Double(number), Type::Float32) => {
            // `json::float` notes a rounded value, and rejects one that overflows.
            return json::float(&connect_api::java_float(number)).map(Value::Float32);
        }
        (RawBsonRef::Double(number), _) if number.fract() == 0.0 => {
            changes.note_if(number == 0.0 && number.is_sign_negative(), NEGATIVE_ZERO);
            // The detour through `i128` makes a number out of range fail instead of saturate.
            i64::try_from(number as i128).ok()?
        }
        (RawBsonRef::Int32(number), _) => number.into(),
        (RawBsonRef::Int64(number), _) => number,
        (RawBsonRef::DateTime(time), _) => time.timestamp_millis(),
        (RawBsonRef::Timestamp(stamp), _) => {
            Loss::TruncatedTime.note_if(stamp.increment != 0);
            changes.note_if(stamp.increment != 0, INCREMENT);
            i64::from(stamp.time) * 1000
        }
        _ => return None,
    };
    match schema.kind {
        Type::Int32 => integer.try_into().ok().map(Value::Int32),
        Type::Int64 if schema.logical().is_some() => Some(Value::Timestamp(integer)),
        Type::Int64 => Some(Value::Int64(integer)),
        Type::Float32 => json::float(&integer.to_string()).map(Value::Float32),
        Type::Float64 => json::float(&integer.to_string()).map(Value::Float64),
        _ => None,
    }
}
