//! Infers the schema of a document, with the same names and order of fields as MongoDB's own connector.

use std::collections::BTreeMap;

use connect_api::{Error, Field, Logical, Loss, Result, Schema, Type};
use mongodb::bson::{RawBsonRef, RawDocument};

use super::values::decimal;
use crate::mongo::ID;
use crate::mongo::json::{MAX_DEPTH, too_deep};

/// The name of the top-level schema.
const ROOT: &str = "default";
/// Converters cache their work by a schema's identity, so the schemas of small documents are reused.
const MAX_RECENT_SCHEMAS: usize = 16;
const MAX_REUSED_BYTES: usize = 64 << 10;

/// The type of a value. The shapes of an array's items are merged before they become a schema.
#[derive(PartialEq)]
enum Shape<'a> {
    /// A null, or the items of an empty array.
    Unknown,
    Plain(Type),
    Logical(Logical),
    Array(Box<Shape<'a>>),
    Struct(BTreeMap<&'a str, Shape<'a>>),
}

impl<'a> Shape<'a> {
    /// The shape of a BSON value within `depth` documents and arrays. Fails if it is malformed or nested too deeply.
    fn of(value: RawBsonRef<'a>, depth: usize) -> Result<Shape<'a>> {
        Ok(match value {
            _ if depth > MAX_DEPTH => return Err(too_deep()),
            RawBsonRef::Null => Shape::Unknown,
            RawBsonRef::Boolean(_) => Shape::Plain(Type::Boolean),
            RawBsonRef::Int32(_) => Shape::Plain(Type::Int32),
            RawBsonRef::Int64(_) => Shape::Plain(Type::Int64),
            RawBsonRef::Double(_) => Shape::Plain(Type::Float64),
            RawBsonRef::Binary(_) => Shape::Plain(Type::Bytes),
            // The scale is part of a decimal's type in Connect, so values with different scales have different shapes.
            RawBsonRef::Decimal128(number) => Shape::Logical(Logical::Decimal(decimal(number)?.scale())),
            RawBsonRef::DateTime(_) | RawBsonRef::Timestamp(_) => Shape::Logical(Logical::Timestamp),
            RawBsonRef::Array(items) => {
                // An array in Connect has one type for all items.
                let mut shape = Shape::Unknown;
                for item in items {
                    shape.merge(Shape::of(item.map_err(Error::data)?, depth + 1)?);
                }
                Shape::Array(shape.into())
            }
            RawBsonRef::Document(document) => {
                let mut fields = BTreeMap::new();
                for member in document {
                    let (name, value) = member.map_err(Error::data)?;
                    fields.insert(name.as_str(), Shape::of(value, depth + 1)?);
                }
                Shape::Struct(fields)
            }
            // The other types, such as an ObjectId, are written as text.
            _ => Shape::Plain(Type::String),
        })
    }

    /// Widens this shape so that it also fits `other`.
    fn merge(&mut self, other: Shape<'a>) {
        match (self, other) {
            (_, Shape::Unknown) => {}
            (own @ Shape::Unknown, other) => *own = other,
            (Shape::Array(own), Shape::Array(other)) => own.merge(*other),
            (Shape::Struct(own), Shape::Struct(other)) => {
                for (name, shape) in other {
                    own.entry(name).or_insert(Shape::Unknown).merge(shape);
                }
            }
            (own, other) if *own == other => {}
            (own, _) => {
                // Different types have only text in common. The note lets the caller warn of that.
                Loss::AsText.note();
                *own = Shape::Plain(Type::String);
            }
        }
    }

    /// `path` names an array or a struct. It joins the names of the fields above with underscores.
    fn schema(self, path: &str) -> Schema {
        let schema = match self {
            Shape::Unknown => Schema::of(Type::String),
            Shape::Plain(kind) => Schema::of(kind),
            Shape::Logical(logical) => Schema::of_logical(logical),
            Shape::Array(item) => Schema::of(Type::Array(item.schema(path))).named(path),
            Shape::Struct(mut fields) => {
                // `_id` comes first, and the other fields follow by name.
                let fields = fields.remove_entry(ID).into_iter().chain(fields).map(|(name, shape)| {
                    let path = if name == ID || path == ROOT { name.to_owned() } else { format!("{path}_{name}") };
                    Field::new(name, shape.schema(&path))
                });
                Schema::structure(fields).named(path)
            }
        };
        schema.with_optional(true)
    }
}

/// The most recently added schemas.
#[derive(Default)]
pub(super) struct Inferrer(Vec<Schema>);

impl Inferrer {
    pub(super) fn infer(&mut self, document: &RawDocument) -> Result<Schema> {
        let schema = Shape::of(document.into(), 0)?.schema(ROOT).with_optional(false);
        if let Some(known) = self.0.iter().find(|known| **known == schema) {
            return Ok(known.clone());
        } else if document.as_bytes().len() <= MAX_REUSED_BYTES {
            self.0.insert(0, schema.clone());
            self.0.truncate(MAX_RECENT_SCHEMAS);
        }
        Ok(schema)
    }
}
