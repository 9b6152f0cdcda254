//! The schemas of `output.schema.key` and `output.schema.value`.
//!
//! They have Avro's syntax but are not Avro: a field's name may be a path, and logical types have no effect.

use std::collections::HashMap;

use connect_api::{Config, ConfigError, Error, Field, Result, Schema, Type, json};
use serde_json::Value;

/// The limit on the types of a schema, with each reference to a record counted in full.
const MAX_TYPES: usize = 10_000;

/// The schema under `key`, or the default one for a key or an event.
pub(super) fn configured(config: &Config, key: &str) -> Result<Schema, ConfigError> {
    let Some(text) = config.get(key) else { return Ok(default(key.ends_with("key"))) };
    let tree = serde_json::from_str(text).map_err(|error| ConfigError::new(key, error))?;
    // The top level has no namespace.
    match Parser::default().parse(&tree, "") {
        Ok(schema) if matches!(schema.kind, Type::Struct(_)) => Ok(schema),
        Ok(_) => Err(ConfigError::new(key, "the schema must be a record")),
        Err(error) => Err(ConfigError::new(key, error)),
    }
}

/// The default schema of a record's key or value. A key has only the id of the change stream event. A value has the
/// event's fields under MongoDB's names, with the nested documents whose fields vary as JSON text.
fn default(is_key: bool) -> Schema {
    let required = |name: &str| Field::new(name, Schema::of(Type::String));
    let optional = |name: &str, kind| Field::new(name, Schema::of(kind).with_optional(true));
    let text = |name: &str| optional(name, Type::String);
    let record =
        |name: &str, fields: Vec<Field>| Field::new(name, Schema::structure(fields).named(name).with_optional(true));
    if is_key {
        return Schema::structure([required("_id")]).named("keySchema");
    }
    let truncation = Schema::structure([required("field"), Field::new("newSize", Schema::of(Type::Int32))]);
    let update = vec![
        text("updatedFields"),
        optional("removedFields", Type::Array(Schema::of(Type::String))),
        optional("truncatedArrays", Type::Array(truncation.named("truncatedArray"))),
        text("disambiguatedPaths"),
    ];
    // `ns` is the changed collection, `to` its new name after a rename, and `lsid` the session of a transaction.
    let fields = [
        required("_id"),
        text("operationType"),
        text("fullDocumentBeforeChange"),
        text("fullDocument"),
        record("ns", vec![required("db"), text("coll")]),
        record("to", vec![required("db"), text("coll")]),
        text("documentKey"),
        record("updateDescription", update),
        text("clusterTime"),
        optional("txnNumber", Type::Int64),
        record("lsid", vec![required("id"), required("uid")]),
    ];
    Schema::structure(fields).named("ChangeStream")
}

#[derive(Default)]
struct Parser {
    /// The complete records by their full names, each with the number of its types.
    records: HashMap<String, (Schema, usize)>,
    /// The number of types so far.
    types: usize,
}

fn full_name(name: &str, namespace: &str) -> String {
    if name.contains('.') || namespace.is_empty() { name.to_owned() } else { format!("{namespace}.{name}") }
}

fn name_of(node: &Value) -> Result<&str> {
    node["name"].as_str().ok_or_else(|| Error::data("each record and field needs a name"))
}

impl Parser {
    /// Parses a type. `namespace` is that of the enclosing record, and qualifies names without a dot.
    fn parse(&mut self, node: &Value, namespace: &str) -> Result<Schema> {
        self.types += 1;
        if self.types > MAX_TYPES {
            return Err(Error::data(format!("the schema has more than {MAX_TYPES} types")));
        } else if let Some(branches) = node.as_array() {
            let [other] = Vec::from_iter(branches.iter().filter(|branch| *branch != "null"))[..] else {
                return Err(Error::data("a union must have null and one other type"));
            };
            return Ok(self.parse(other, namespace)?.with_optional(true));
        }
        Ok(Schema::of(match node.as_str().or(node["type"].as_str()).unwrap_or_default() {
            "string" => Type::String,
            "bytes" => Type::Bytes,
            "boolean" => Type::Boolean,
            "int" => Type::Int32,
            "long" => Type::Int64,
            "float" => Type::Float32,
            "double" => Type::Float64,
            "array" => Type::Array(self.parse(&node["items"], namespace)?),
            "map" => Type::Map(Schema::of(Type::String), self.parse(&node["values"], namespace)?),
            "record" => return self.record(node, node["namespace"].as_str().unwrap_or(namespace)),
            name => {
                // This refers to an earlier record. A recursive one is not complete yet, so it is not found.
                let unknown = || Error::data(format!("the type `{name}` is unsupported or recursive; use `string`"));
                let (schema, types) = self.records.get(&full_name(name, namespace)).ok_or_else(unknown)?;
                self.types += types;
                return Ok(schema.clone());
            }
        }))
    }

    fn record(&mut self, node: &Value, namespace: &str) -> Result<Schema> {
        let name = full_name(name_of(node)?, namespace);
        let before = self.types;
        let mut fields = Vec::new();
        for field in node["fields"].as_array().ok_or_else(|| Error::data("a record needs `fields`"))? {
            // The fields inherit the namespace of the record's full name.
            let mut schema = self.parse(&field["type"], name.rsplit_once('.').unwrap_or_default().0)?;
            // MongoDB's own connector gives an optional field no default.
            if !schema.optional && !field["default"].is_null() {
                let default = match (&schema.kind, field["default"].as_str()) {
                    (Type::Bytes, Some(text)) => {
                        // Avro writes bytes as a string with one character for each byte.
                        connect_api::Value::Bytes(text.chars().map(|character| character as u8).collect())
                    }
                    _ => json::parse_payload(&field["default"].to_string().into(), Some(&schema), Default::default())?,
                };
                schema = schema.with_default(default);
            }
            fields.push(Field::new(name_of(field)?, schema));
        }
        let schema = Schema::structure(fields).named(&*name);
        self.records.insert(name, (schema.clone(), self.types - before));
        Ok(schema)
    }
}
