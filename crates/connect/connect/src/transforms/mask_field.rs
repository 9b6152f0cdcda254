//! `MaskField`: replaces fields by the empty value of their type, or by a fixed value.

use bytes::Bytes;
use connect_api::{
    Config, Decimal, Error, Key, KeyType, Record, Result, Text, Transform, Type, Value, Verdict, Warnings,
};

use super::cast::cast;
use super::fields::{self, Fields, ReplaceNull, Side};
use crate::plugins::Built;

pub(super) fn keys() -> Vec<Key> {
    vec![
        Key::new("fields", KeyType::List, "The fields to mask.").required(),
        Key::new("replacement", KeyType::String, "The new value of the fields, which must be strings or numbers."),
        fields::replace_null_key(),
    ]
}

pub(super) fn new(config: &Config, side: Side) -> Built<dyn Transform> {
    let names = fields::some_names(config, "fields")?;
    let replacement = config.get("replacement").map(Text::from);
    Ok(Box::new(MaskField {
        side,
        names,
        replacement,
        replace_null: ReplaceNull::new(config),
        warnings: config.warnings().clone(),
    }))
}

struct MaskField {
    side: Side,
    names: Vec<Text>,
    replacement: Option<Text>,
    replace_null: ReplaceNull,
    warnings: Warnings,
}

impl MaskField {
    /// Masks one field. A null stays null.
    fn mask(&self, name: &str, value: &mut Value) -> Result<()> {
        let masked = match &self.replacement {
            _ if value.is_null() => return Ok(()),
            Some(replacement) => replaced(value, replacement),
            None => emptied(value),
        };
        *value = masked.ok_or_else(|| {
            let how = if self.replacement.is_some() { " with this `replacement`" } else { "" };
            Error::data(format!("the field `{name}` of the type {} cannot be masked{how}", value.type_name()))
        })?;
        Ok(())
    }
}

impl Transform for MaskField {
    fn apply(&mut self, record: &mut Record) -> Result<Verdict> {
        // `edit` passes the fields of the record's key or value, which must be a struct or a map without a schema. It
        // skips a null, and fails for any other value. `expected` adds a missing entry to a map as null. A missing
        // field gets a warning that names the configuration key `fields`.
        fields::edit(self.side.of(record), |fields| match fields {
            Fields::Map(entries) => self
                .names
                .iter()
                .try_for_each(|name| self.mask(name, fields::expected(entries, name, &self.warnings, "fields"))),
            Fields::Struct(row) => {
                // With `replace.null.with.default`, a null first gets its default, and is then masked too.
                self.replace_null.fill(row);
                self.names.iter().try_for_each(|name| match row.schema.field_index(name) {
                    Some(index) => self.mask(name, &mut row.values[index]),
                    None => {
                        fields::warn_missing(&self.warnings, "fields", name);
                        Ok(())
                    }
                })
            }
        })?;
        Ok(Verdict::Keep)
    }
}

/// The zero or empty value of the same type. `None` for a null or a struct.
fn emptied(value: &Value) -> Option<Value> {
    Some(match value {
        Value::Null | Value::Struct(_) => return None,
        Value::Int8(_) => Value::Int8(0),
        Value::Int16(_) => Value::Int16(0),
        Value::Int32(_) => Value::Int32(0),
        Value::Int64(_) => Value::Int64(0),
        Value::Float32(_) => Value::Float32(0.0),
        Value::Float64(_) => Value::Float64(0.0),
        Value::Boolean(_) => Value::Boolean(false),
        Value::String(_) => Value::String(Text::new()),
        Value::Bytes(_) => Value::Bytes(Bytes::new()),
        Value::Array(_) => Value::Array(Vec::new()),
        Value::Map(_) => Value::Map(Vec::new()),
        Value::Decimal(decimal) => Decimal::from_bytes(Bytes::from_static(&[0]), decimal.scale()).ok()?.into(),
        Value::Date(_) => Value::Date(0),
        Value::Time(_) => Value::Time(0),
        Value::Timestamp(_) => Value::Timestamp(0),
    })
}

/// `replacement` in the type of `value`. `None` if that is no string or number, or if the text does not fit it.
fn replaced(value: &Value, replacement: &Text) -> Option<Value> {
    let kind = match value {
        Value::String(_) => return Some(replacement.clone().into()),
        Value::Decimal(_) => return replacement.parse().ok().map(Value::Decimal),
        Value::Int8(_) => Type::Int8,
        Value::Int16(_) => Type::Int16,
        Value::Int32(_) => Type::Int32,
        Value::Int64(_) => Type::Int64,
        Value::Float32(_) => Type::Float32,
        Value::Float64(_) => Type::Float64,
        _ => return None,
    };
    // As in Apache, an integer field takes the whole part of a replacement such as 1.5.
    let number = replacement.parse().map(Value::Int64).or_else(|_| replacement.parse().map(Value::Float64));
    cast(&number.ok()?, &kind).ok()
}
