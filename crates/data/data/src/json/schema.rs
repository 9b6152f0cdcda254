//! Schemas as the `schema` member of `JsonConverter`'s envelope.

use std::collections::HashSet;

use bytes::Bytes;

use super::write::{separate, write_integer};
use super::{Options, items, members, parse, parse_payload, write_payload, write_string};
use crate::{Error, Field, Result, Schema, Text, Type, Value};

/// The most fields of a parsed struct.
const MAX_FIELDS: usize = 10_000;

/// Appends a schema, with its members in Apache's order.
pub fn write_schema(out: &mut Vec<u8>, schema: &Schema, options: Options) -> Result<()> {
    let field_name = None;
    write_field(out, schema, field_name, options)
}

/// Appends a schema as an object. For a field of a struct, `field` is its name, which the same object holds.
/// `options` are the converter's settings for values, such as `decimal.format`, and apply to a default value.
fn write_field(out: &mut Vec<u8>, schema: &Schema, field: Option<&str>, options: Options) -> Result<()> {
    write_type(out, &schema.kind, options)?;
    member(out, "optional").extend_from_slice(if schema.optional { b"true" } else { b"false" });

    if let Some(name) = &schema.name {
        write_string(member(out, "name"), name);
    }
    if let Some(version) = schema.version {
        write_integer(member(out, "version"), version.into());
    }
    if let Some(doc) = &schema.doc {
        write_string(member(out, "doc"), doc);
    }
    if !schema.parameters.is_empty() {
        let entries = schema.parameters.iter().map(|(key, value)| (key.clone().into(), value.clone().into()));
        // `write_payload` writes a value as JSON. The parameters are a map of strings, which needs no schema for that.
        write_payload(member(out, "parameters"), None, &Value::Map(entries.collect()), options)?;
    }
    if let Some(default) = schema.default.as_ref().filter(|default| !default.is_null()) {
        write_payload(member(out, "default"), Some(schema), default, options)?;
    }
    if let Some(field) = field {
        write_string(member(out, "field"), field);
    }

    out.push(b'}');
    Ok(())
}

/// Opens a schema's object, and writes its type and its child schemas. The caller closes the object.
fn write_type(out: &mut Vec<u8>, kind: &Type, options: Options) -> Result<()> {
    out.extend_from_slice(br#"{"type":"#);
    // `JsonConverter` has its own names for float32 and float64.
    let name = match kind {
        Type::Float32 => "float",
        Type::Float64 => "double",
        _ => kind.name(),
    };
    write_string(out, name);
    match kind {
        Type::Array(item) => write_schema(member(out, "items"), item, options)?,
        Type::Map(key, value) => {
            write_schema(member(out, "keys"), key, options)?;
            write_schema(member(out, "values"), value, options)?;
        }
        Type::Struct(fields) => {
            member(out, "fields").push(b'[');
            for (index, field) in fields.iter().enumerate() {
                separate(out, index);
                write_field(out, &field.schema, Some(&field.name), options)?;
            }
            out.push(b']');
        }
        _ => {}
    }
    Ok(())
}

/// Starts a member that is not the first.
fn member<'a>(out: &'a mut Vec<u8>, name: &str) -> &'a mut Vec<u8> {
    out.push(b',');
    write_string(out, name);
    out.push(b':');
    out
}

/// Parses a schema. JSON's `null` stands for no schema. The schema shares the input's buffer.
pub fn parse_schema(input: &Bytes) -> Result<Option<Schema>> {
    match input.trim_ascii() {
        b"null" => Ok(None),
        _ => Node::new(input).and_then(|node| node.schema()).map(Some).map_err(|error| error.context("invalid schema")),
    }
}

/// The members of a schema. They stay text, so that a default can be parsed with its own schema.
struct Node(Vec<(Text, Bytes)>);

impl Node {
    fn new(input: &Bytes) -> Result<Node> {
        // `members` returns `None` for valid JSON that is not an object.
        members(input)?.map(Node).ok_or_else(|| Error::data("a schema must be an object"))
    }

    /// The JSON text of a member. Of several with this name, the last counts.
    fn raw(&self, name: &str) -> Option<&Bytes> {
        self.0.iter().rev().find(|(key, _)| **key == *name).map(|(_, text)| text)
    }

    fn required(&self, name: &str) -> Result<&Bytes> {
        self.raw(name).ok_or_else(|| Error::data(format!("`{name}` is missing")))
    }

    fn value(&self, name: &str) -> Result<Value> {
        self.raw(name).map_or(Ok(Value::Null), parse)
    }

    /// The value of a member if it is a string.
    fn text(&self, name: &str) -> Result<Option<Text>> {
        Ok(if let Value::String(text) = self.value(name)? { Some(text) } else { None })
    }

    fn child(&self, name: &str) -> Result<Schema> {
        Node::new(self.required(name)?)?.schema()
    }

    /// Builds the schema. The default is parsed last, because it is a value of that schema.
    fn schema(&self) -> Result<Schema> {
        let name = self.text("name")?;
        let doc = self.text("doc")?;
        let parameters = self.parameters()?;
        let version = self.value("version")?.as_i64().and_then(|version| version.try_into().ok());
        let optional = self.value("optional")? == Value::Boolean(true);
        let schema = Schema::of(self.kind()?).with(|parts| {
            parts.optional = optional;
            parts.name = name;
            parts.version = version;
            parts.doc = doc;
            parts.parameters = parameters;
        });

        match self.raw("default").filter(|text| **text != "null") {
            Some(text) => {
                let default = parse_payload(text, Some(&schema), Options::default());
                Ok(schema.with_default(default.map_err(|error| error.context("`default`"))?))
            }
            None => Ok(schema),
        }
    }

    fn kind(&self) -> Result<Type> {
        Ok(match &*self.text("type")?.ok_or_else(|| Error::data("`type` is missing"))? {
            "boolean" => Type::Boolean,
            "int8" => Type::Int8,
            "int16" => Type::Int16,
            "int32" => Type::Int32,
            "int64" => Type::Int64,
            "float" => Type::Float32,
            "double" => Type::Float64,
            "bytes" => Type::Bytes,
            "string" => Type::String,
            "array" => Type::Array(self.child("items")?),
            "map" => Type::Map(self.child("keys")?, self.child("values")?),
            "struct" => Type::Struct(self.fields()?),
            other => {
                return Err(Error::data(format!(
                    "`{other:.40}` is not a type; use boolean, int8, int16, int32, int64, float, double, bytes, \
                     string, array, map or struct"
                )));
            }
        })
    }

    /// Parses the fields of a struct. Each is a schema with its name in the member `field`.
    fn fields(&self) -> Result<Vec<Field>> {
        // `items` returns `None` for valid JSON that is not an array.
        let items = items(self.required("fields")?)?.filter(|items| items.len() <= MAX_FIELDS);
        let items = items.ok_or_else(|| Error::data(format!("`fields` must list at most {MAX_FIELDS} fields")))?;

        let mut fields = Vec::with_capacity(items.len());
        let mut names = HashSet::new();
        for item in &items {
            let node = Node::new(item)?;
            let name = node.text("field")?.ok_or_else(|| Error::data("a field has no name in `field`"))?;
            if !names.insert(name.to_string()) {
                return Err(Error::data(format!("two fields have the name `{name}`")));
            }
            let schema = node.schema().map_err(|error| error.context(format_args!("field `{name}`")))?;
            fields.push(Field::new(name, schema));
        }
        Ok(fields)
    }

    fn parameters(&self) -> Result<Vec<(Text, Text)>> {
        let Value::Map(entries) = self.value("parameters")? else { return Ok(Vec::new()) };
        let as_text = |entry| match entry {
            (Value::String(key), Value::String(value)) => Ok((key, value)),
            _ => Err(Error::data("the values of `parameters` must be strings")),
        };
        entries.into_iter().map(as_text).collect()
    }
}
