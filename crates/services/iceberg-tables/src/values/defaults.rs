//! Avro's schema resolution for added fields: a record that lacks a field of a newer schema has the field's default.

use std::collections::BTreeSet;
use std::sync::Arc;

use formats::wire::Guid;
use iceberg::Kind;
use serde_json::Value as Json;

use super::{Datum, Encoding, Shape};

/// Whether a field of an older schema is this field of a newer one.
pub(crate) fn same_field(older: &Shape, newer: &Shape) -> bool {
    older.name == newer.name || newer.aliases.contains(&older.name)
}

/// Whether one of its fields, at any depth, has a default other than null.
pub(crate) fn has_defaults(shape: &Shape) -> bool {
    shape.children.iter().any(|member| default_of(member).is_some() || has_defaults(member))
}

/// The name of a field at any depth that has another default in `newer`, and that has or had one of these `names`.
pub(crate) fn changed_default<'a>(older: &Shape, newer: &'a Shape, names: &BTreeSet<String>) -> Option<&'a str> {
    newer.children.iter().enumerate().find_map(|(index, member)| {
        let earlier = match newer.kind {
            Some(Kind::Struct) => older.children.iter().find(|earlier| same_field(earlier, member))?,
            _ => older.children.get(index)?,
        };
        let is_named = member.aliases.iter().chain([&member.name]).any(|name| names.contains(name));
        if is_named && earlier.default != member.default {
            return Some(member.name.as_str());
        }
        changed_default(earlier, member, names)
    })
}

/// The default of an Avro field, unless that is null.
pub(crate) fn default_of(member: &Shape) -> Option<Datum<'static>> {
    let json: Json = serde_json::from_str(member.default.as_ref()?).ok()?;
    datum_of(member, &json).filter(|datum| !matches!(datum, Datum::Null))
}

/// Reads a value in the form that Avro's defaults have. `None` if it does not have the shape's type.
fn datum_of(shape: &Shape, json: &Json) -> Option<Datum<'static>> {
    // Avro writes a character for each byte.
    let bytes = |text: &str| text.chars().map(|character| u8::try_from(character).ok()).collect::<Option<Vec<u8>>>();
    let is_substitute = shape.detail == Some(record_types::Detail::Substitute);
    Some(match (json, shape.kind?) {
        (Json::Null, _) => Datum::Null,
        // A union's default does not name its branch.
        (_, Kind::Struct) if is_substitute => {
            let mut branches = shape.children.iter().enumerate();
            let (position, value) = branches.find_map(|(index, branch)| Some((index, datum_of(branch, json)?)))?;
            Datum::Items([vec![Datum::Null; position], vec![value]].concat())
        }
        // These stand for a record without fields, and for one within itself.
        (Json::Object(_), Kind::Boolean) if is_substitute => Datum::Boolean(true),
        (Json::Object(_), Kind::String) if is_substitute => Datum::Text(json.to_string().into()),
        (Json::Object(members), Kind::Struct) => {
            let field = |member: &Arc<Shape>| match members.get(&member.name) {
                Some(value) if member.kind.is_some() => datum_of(member, value),
                _ => Some(default_of(member).unwrap_or(Datum::Null)),
            };
            Datum::Items(shape.children.iter().map(field).collect::<Option<_>>()?)
        }
        (Json::Object(entries), Kind::Map) => {
            let mut items = Vec::new();
            for (key, value) in entries {
                items.extend([Datum::Text(key.clone().into()), datum_of(shape.children.last()?, value)?]);
            }
            Datum::Items(items)
        }
        (Json::Array(items), Kind::List) => {
            Datum::Items(items.iter().map(|item| datum_of(shape.children.last()?, item)).collect::<Option<_>>()?)
        }
        (Json::Bool(flag), Kind::Boolean) => Datum::Boolean(*flag),
        (Json::String(text), kind) if kind == Kind::Binary || matches!(shape.encoding, Encoding::Unscaled(_)) => {
            Datum::Bytes(bytes(text)?.into())
        }
        (Json::String(text), Kind::String | Kind::TimestampTz) => {
            let fixed_uuid = bytes(text).filter(|_| shape.is_uuid).and_then(|bytes| bytes.try_into().ok());
            Datum::Text(fixed_uuid.map_or_else(|| text.clone(), |uuid| Guid(uuid).to_string()).into())
        }
        // `NaN` and the infinities are strings.
        (_, kind @ (Kind::Float | Kind::Double)) => {
            let number = json.as_f64().or_else(|| json.as_str()?.parse().ok())?;
            Datum::Float(if kind == Kind::Float { f64::from(number as f32) } else { number })
        }
        (_, Kind::Int | Kind::Long | Kind::Date | Kind::Time | Kind::Timestamp | Kind::TimestampTz) => {
            Datum::Integer(json.as_i64()?.into())
        }
        _ => return None,
    })
}

/// What the values of an older schema lack.
pub(crate) struct Additions {
    /// The older schema with the added fields at the end of their structs.
    pub(crate) shape: Arc<Shape>,
    defaults: Vec<Datum<'static>>,
    /// By the position of a field, or of the part of a list or a map.
    within: Vec<(usize, Additions)>,
}

impl Additions {
    /// `None` if `newer` adds no default.
    pub(crate) fn between(older: &Shape, newer: &Shape) -> Option<Additions> {
        if older.kind != newer.kind {
            return None;
        }
        let mut shape = older.clone();
        let mut defaults = Vec::new();
        let mut within = Vec::new();
        for (index, part) in newer.children.iter().enumerate() {
            let position = match older.kind {
                Some(Kind::Struct) => older.children.iter().position(|member| same_field(member, part)),
                _ => Some(index),
            };
            if let Some(position) = position {
                if let Some(inner) = Additions::between(older.children.get(position)?, part) {
                    shape.children[position] = inner.shape.clone();
                    within.push((position, inner));
                }
            } else if let Some(default) = default_of(part) {
                shape.children.push(part.clone());
                defaults.push(default);
            }
        }
        (!defaults.is_empty() || !within.is_empty()).then(|| Additions { shape: Arc::new(shape), defaults, within })
    }

    /// The names of the added fields, at any depth.
    pub(crate) fn names(&self) -> Vec<String> {
        let added = self.shape.children.iter().rev().take(self.defaults.len()).map(|member| member.name.clone());
        added.chain(self.within.iter().flat_map(|(_, inner)| inner.names())).collect()
    }

    /// Turns a value of the older schema into one of `shape`.
    pub(crate) fn apply(&self, datum: &mut Datum<'_>) {
        let Datum::Items(items) = datum else { return };
        // The items of a list or a map repeat its parts. A struct has at most one item for each.
        for (position, inner) in &self.within {
            for item in items.iter_mut().skip(*position).step_by(self.shape.children.len()) {
                inner.apply(item);
            }
        }
        for default in &self.defaults {
            items.push(default.clone());
        }
    }
}
