//! Arrays, `hstore` and sparse vectors.

use std::borrow::Cow;

use connect_api::{Field, Schema, Struct, Text, Type, Value};
use serde_json::json;

use super::{Codec, semantic};
use crate::debezium::values::sort_as_java_hash_map;

type Entries = Vec<(String, Option<String>)>;

/// An array of one dimension.
/// Returns `None` if it has more, or if `schema` cannot hold an element.
pub(super) fn array(text: &Text, element: &Codec, schema: &Schema) -> Option<Value> {
    let Type::Array(schema) = &schema.kind else { return None };
    // PostGIS separates elements by colons.
    let delimiter = if matches!(element, Codec::Shape(shape) if shape.is_postgis()) { ':' } else { ',' };
    let mut values = Vec::new();
    elements(text, delimiter, |item| {
        values.push(match item {
            // An element without quotes shares the buffer of `text`.
            Some(Cow::Borrowed(item)) => element.decode(&text.slice_ref(item), schema)?,
            Some(Cow::Owned(item)) => element.decode(&item.into(), schema)?,
            None => schema.optional.then_some(Value::Null)?,
        });
        Some(())
    })?;
    Some(Value::Array(values))
}

/// Splits a PostgreSQL array literal such as `{1,"a b",NULL}`, and visits the text of each element, or `None` for a
/// null. Returns `None` if the text is malformed, if the array has several dimensions, or if `visit` returns `None`.
pub(super) fn elements<'a>(
    text: &'a str,
    delimiter: char,
    mut visit: impl FnMut(Option<Cow<'a, str>>) -> Option<()>,
) -> Option<()> {
    // Bounds such as `[0:2]=` may precede the braces.
    let mut rest = text.split_once('{')?.1.strip_suffix('}').filter(|rest| !rest.starts_with('{'))?;
    while !rest.is_empty() {
        if rest.starts_with('"') {
            visit(Some(quoted(&mut rest)?.into()))?;
        } else {
            let item;
            (item, rest) = rest.split_at(rest.find(delimiter).unwrap_or(rest.len()));
            visit((item != "NULL").then_some(item.into()))?;
        }
        rest = rest.strip_prefix(delimiter).unwrap_or(rest);
    }
    Some(())
}

/// Takes a string in double quotes with backslash escapes from the start of `rest`.
fn quoted(rest: &mut &str) -> Option<String> {
    let mut text = String::new();
    let mut letters = rest.strip_prefix('"')?.chars();
    loop {
        match letters.next()? {
            '"' => break,
            '\\' => text.push(letters.next()?),
            letter => text.push(letter),
        }
    }
    *rest = letters.as_str();
    Some(text)
}

/// Parses `"key"=>"value", "other"=>NULL`.
pub(super) fn hstore(mut rest: &str) -> Option<Entries> {
    let mut entries = Vec::new();
    while !rest.is_empty() {
        let key = quoted(&mut rest)?;
        rest = rest.strip_prefix("=>")?;
        let null = rest.strip_prefix("NULL");
        rest = null.unwrap_or(rest);
        entries.push((key, if null.is_some() { None } else { Some(quoted(&mut rest)?) }));
        rest = rest.trim_start_matches([',', ' ']);
    }
    Some(entries)
}

/// A JSON string or a map, as `schema` says.
pub(super) fn hstore_value(mut entries: Entries, schema: &Schema) -> Value {
    // Debezium has the entries in this order.
    sort_as_java_hash_map(&mut entries);
    if schema.kind != Type::String {
        return Value::Map(entries.into_iter().map(|(key, value)| (key.into(), value.into())).collect());
    }
    let members: Vec<String> = entries.iter().map(|(key, value)| format!("{}:{}", json!(key), json!(value))).collect();
    format!("{{{}}}", members.join(",")).into()
}

pub(super) fn sparse_vector_schema() -> Schema {
    let vector = Schema::of(Type::Map(Schema::of(Type::Int16), Schema::of(Type::Float64)));
    let fields = vec![Field::new("dimensions", Schema::of(Type::Int16)), Field::new("vector", vector)];
    // `semantic` prefixes the name with `io.debezium.`.
    let schema = semantic(Type::Struct(fields), "data.SparseDoubleVector");
    schema.with(|parts| parts.doc = Some("Sparse double vector".into()))
}

/// From `{1:0.5,3:2}/5`.
pub(super) fn sparse_vector(text: &str, schema: &Schema) -> Option<Value> {
    let (items, dimensions) = text.strip_prefix('{')?.split_once("}/")?;
    let entry = |item: &str| {
        let (index, number) = item.split_once(':')?;
        Some((Value::Int16(index.parse().ok()?), Value::Float64(number.parse().ok()?)))
    };
    let entries = items.split_terminator(',').map(entry).collect::<Option<_>>()?;
    Some(Struct::new(schema.clone(), vec![Value::Int16(dimensions.parse().ok()?), Value::Map(entries)]).into())
}
