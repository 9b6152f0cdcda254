//! Connect's schemas as JSON Schemas and back.

use data::json::{self, UNION};
use data::{Field, Logical, Result, Schema, Type};
use serde_json::{Map, Value as Json, json};

use super::avro_schema::has_plain_keys;
use super::{Budget, Options};

/// The parameter that marks an enum. Each symbol has a parameter that starts with this and a dot.
const ENUM: &str = "io.confluent.connect.json.Enum";
/// Starts the parameters that are not written to `connect.parameters`.
const NAMESPACE: &str = "io.confluent.connect.json";
/// The position of a field or a branch, because the members of a JSON object have no order.
const INDEX: &str = "connect.index";
/// Connect's type, where JSON Schema's is less specific.
const TYPE: &str = "connect.type";

pub(super) fn payload_options(options: Options) -> json::Options {
    json::Options { numeric_decimals: options.numeric_decimals, replace_null_with_default: !options.ignores_defaults }
}

/// The JSON Schema for `schema`. An optional schema or a union becomes a list of branches.
pub(super) fn from_connect(schema: &Schema, options: Options) -> Result<Json> {
    let mut branches = Vec::from_iter(schema.optional.then(|| json!({ "type": "null" })));
    // A struct named `UNION` has one optional field for each branch.
    if schema.name.as_deref() == Some(UNION) {
        for (index, field) in schema.fields().iter().enumerate() {
            branches.push(indexed(required(&field.schema, options)?, index));
        }
    } else if schema.optional {
        branches.push(required(schema, options)?);
    } else {
        return required(schema, options);
    }
    // A value that fits two branches is invalid under `oneOf`.
    // So overlapping types need `anyOf`. An enum has no `type` and holds strings, and every integer is a number.
    let types = branches.iter().map(|branch| branch["type"].as_str().unwrap_or("string").replace("integer", "number"));
    let overlaps = types.collect::<std::collections::BTreeSet<_>>().len() < branches.len();
    Ok(if overlaps { json!({ "anyOf": branches }) } else { json!({ "oneOf": branches }) })
}

fn indexed(mut schema: Json, index: usize) -> Json {
    schema[INDEX] = index.into();
    schema
}

/// The JSON Schema for `schema` without the branch for null.
fn required(schema: &Schema, options: Options) -> Result<Json> {
    let of = |schema| from_connect(schema, options);
    // With `decimal.format=NUMERIC`, a decimal is a JSON number instead of base64 bytes.
    let is_numeric = options.numeric_decimals && matches!(schema.logical(), Some(Logical::Decimal(_)));
    let mut text = match &schema.kind {
        Type::String if schema.parameter(ENUM).is_some() => {
            let symbols = schema.parameters.iter().filter_map(|(key, _)| key.strip_prefix(ENUM)?.strip_prefix('.'));
            json!({ "enum": symbols.collect::<Vec<_>>() })
        }
        Type::Boolean | Type::String => json!({ "type": schema.kind.name() }),
        Type::Bytes => json!({ "type": if is_numeric { "number" } else { "string" }, TYPE: "bytes" }),
        Type::Float32 | Type::Float64 => json!({ "type": "number", TYPE: schema.kind.name() }),
        Type::Array(item) => json!({ "type": "array", "items": of(item)? }),
        // Only required strings can be the keys of an object. Any other map is an array of entries.
        Type::Map(key, value) if has_plain_keys(key) => {
            json!({ "type": "object", TYPE: "map", "additionalProperties": of(value)? })
        }
        Type::Map(key, value) => {
            let entry = json!({ "key": indexed(of(key)?, 0), "value": indexed(of(value)?, 1) });
            json!({ "type": "array", TYPE: "map", "items": { "type": "object", "properties": entry } })
        }
        Type::Struct(fields) => {
            let properties = fields
                .iter()
                .enumerate()
                .map(|(at, field)| Ok((field.name.to_string(), indexed(of(&field.schema)?, at))));
            let mut object = json!({ "type": "object", "properties": properties.collect::<Result<Map<_, _>>>()? });
            // `is_open` is the converter's `object.additional.properties`.
            if !options.is_open {
                object["additionalProperties"] = false.into();
            }
            object
        }
        integer => json!({ "type": "integer", TYPE: integer.name() }),
    };

    // The default is encoded like a record's value. Without one, `default` stays empty and fails to parse, which gives
    // a null that the loop below leaves out.
    let mut default = Vec::new();
    schema
        .default
        .iter()
        .try_for_each(|value| json::write_instance(&mut default, schema, value, payload_options(options)))?;
    // The parameters in `NAMESPACE` include those of an enum, which the keyword `enum` expresses.
    let parameters = schema.parameters.iter().filter(|(key, _)| !key.starts_with(NAMESPACE));
    let parameters: Map<_, _> = parameters.map(|(key, value)| (key.to_string(), json!(**value))).collect();
    let annotations = [
        ("title", json!(schema.name.as_deref())),
        ("description", json!(schema.doc.as_deref())),
        ("connect.version", json!(schema.version)),
        ("connect.parameters", json!(Some(parameters).filter(|parameters| !parameters.is_empty()))),
        ("default", serde_json::from_slice(&default).unwrap_or_default()),
    ];
    for (key, value) in annotations.into_iter().filter(|(_, value)| !value.is_null()) {
        text[key] = value;
    }
    Ok(text)
}

/// `None` if Connect cannot express the schema: it is recursive, refers to another one, or leaves a type open.
pub(super) fn to_connect(text: &str) -> Option<Schema> {
    let root = serde_json::from_str(text).ok()?;
    Mapper { root: &root, budget: Budget::default() }.of(&root)
}

struct Mapper<'a> {
    root: &'a Json,
    budget: Budget,
}

impl Mapper<'_> {
    /// Maps one subschema. `None` if Connect cannot express it.
    fn of(&mut self, node: &Json) -> Option<Schema> {
        // The budget limits the number of types and their depth, which a recursive `$ref` exceeds.
        self.budget.enter()?;
        let schema = match (&node["$ref"], node.get("oneOf").or(node.get("anyOf")), &node["type"]) {
            _ if node.get("allOf").is_some() => return None,
            // Only a JSON Pointer within this schema can be followed.
            (Json::String(target), ..) => self.of(self.root.pointer(target.strip_prefix('#')?)?)?,
            (_, Some(branches), _) if node.get("properties").is_none() => {
                let branches = branches.as_array()?;
                let others = branches.iter().filter(|branch| branch["type"] != "null");
                union(others.map(|branch| self.of(branch)).collect::<Option<_>>()?, branches.len())?
            }
            (_, None, Json::Array(types)) => {
                let mut others = Vec::new();
                for name in types.iter().filter(|name| *name != "null") {
                    self.budget.enter()?;
                    others.push(annotated(Schema::of(self.kind(node, name)?), node));
                    self.budget.leave();
                }
                union(others, types.len())?
            }
            (_, None, name) => annotated(Schema::of(self.kind(node, name)?), node),
            _ => return None,
        };
        self.budget.leave();
        Some(schema)
    }

    /// Connect's type for `name`, which is the `type` of `node` or one item of that list.
    fn kind(&mut self, node: &Json, name: &Json) -> Option<Type> {
        Some(match (name.as_str(), node[TYPE].as_str()) {
            (Some("string" | "number"), Some("bytes")) => Type::Bytes,
            (Some("string"), _) => Type::String,
            (None, _) if symbols(node).is_some() => Type::String,
            (Some("boolean"), _) => Type::Boolean,
            (Some("integer"), Some("int8")) => Type::Int8,
            (Some("integer"), Some("int16")) => Type::Int16,
            (Some("integer"), Some("int32")) => Type::Int32,
            (Some("integer"), _) => Type::Int64,
            (Some("number"), Some("float32")) => Type::Float32,
            (Some("number"), _) => Type::Float64,
            (Some("array"), Some("map")) => {
                let entry = &node["items"]["properties"];
                Type::Map(self.of(&entry["key"])?, self.of(&entry["value"])?)
            }
            (Some("array"), _) => Type::Array(self.of(&node["items"])?),
            // An object without `properties` is a map. If `additionalProperties` is absent too, its values have no
            // type.
            (Some("object") | None, _) => match node["properties"].as_object() {
                Some(properties) => Type::Struct(self.fields(properties, &node["required"])?),
                None => Type::Map(Schema::of(Type::String), self.of(&node["additionalProperties"])?),
            },
            _ => return None,
        })
    }

    /// The fields in the order of `connect.index`. A property with that index was written by a converter.
    /// A converter lists no required properties; its fields are required unless they have a branch for null.
    fn fields(&mut self, properties: &Map<String, Json>, required: &Json) -> Option<Vec<Field>> {
        let mut properties: Vec<_> = properties.iter().collect();
        properties.sort_by_key(|(_, property)| property[INDEX].as_u64().unwrap_or(u64::MAX));
        let field = |(name, property): (&String, &Json)| {
            let is_required =
                required.as_array().is_some_and(|names| names.iter().any(|required_name| required_name == name));
            let schema = self.of(property)?;
            let may_be_absent = !is_required && property.get(INDEX).is_none();
            Some(Field::new(name.as_str(), if may_be_absent { schema.with_optional(true) } else { schema }))
        };
        properties.into_iter().map(field).collect()
    }
}

/// The type of a list of branches: the only one besides null, or else a struct with an optional field for each.
/// `others` are those of the `branches` that are not null.
fn union(others: Vec<Schema>, branches: usize) -> Option<Schema> {
    let is_optional = others.len() < branches || others.iter().any(|other| other.optional);
    if let [only] = &others[..] {
        return Some(only.clone().with_optional(is_optional));
    }
    // Only a validator could tell which of two objects or arrays a payload is.
    let is_nested = |inner: &&Schema| matches!(inner.kind, Type::Struct(_) | Type::Map(..) | Type::Array(_));
    if others.iter().filter(is_nested).count() > 1 {
        return None;
    }
    let member = |(index, schema): (usize, Schema)| {
        // The fields of the other branches must stay null, so none may have a default.
        Field::new(format!("{UNION}.field.{index}"), schema.with_optional(true).with(|parts| parts.default = None))
    };
    Some(Schema::structure(others.into_iter().enumerate().map(member)).named(UNION).with_optional(is_optional))
}

/// The values of an `enum` of strings, or the value of a `const` string without a type.
fn symbols(node: &Json) -> Option<Vec<&str>> {
    match &node["enum"] {
        Json::Array(values) => values.iter().map(Json::as_str).collect(),
        _ => node["const"].as_str().filter(|_| node.get("type").is_none()).map(|value| vec![value]),
    }
}

/// Adds the name, the doc, the version, the parameters and the default that `node` declares.
fn annotated(schema: Schema, node: &Json) -> Schema {
    let schema = schema.with(|parts| {
        parts.name = node["title"].as_str().map(Into::into);
        parts.doc = node["description"].as_str().map(Into::into);
        parts.version = node["connect.version"].as_i64().and_then(|version| version.try_into().ok());
        let parameters = node["connect.parameters"].as_object().into_iter().flatten();
        parts.parameters =
            parameters.filter_map(|(key, value)| Some((key.as_str().into(), value.as_str()?.into()))).collect();
        // An enum is a string with the parameter `ENUM`, followed by one parameter for each symbol.
        if let (Type::String, Some(symbols)) = (&parts.kind, symbols(node)) {
            let symbols = symbols.into_iter().map(|symbol| (format!("{ENUM}.{symbol}").into(), symbol.into()));
            parts.parameters.splice(..0, [(ENUM.into(), "".into())].into_iter().chain(symbols));
        }
    });
    // The defaults of nested values could expand exponentially. So objects, and arrays whose first item is not null,
    // are ignored. So is a default that does not fit the schema.
    let default = node.get("default").filter(|value| !value.is_null() && !value.is_object() && value[0].is_null());
    match default
        .and_then(|default| json::parse_payload(&default.to_string().into(), Some(&schema), Default::default()).ok())
    {
        Some(default) => schema.with_default(default),
        None => schema,
    }
}
