//! Avro schemas as Connect's schemas.

use bytes::Bytes;
use data::{Decimal, Field, Logical, Schema, Struct, Text, Type, Value, json};
use serde_json::Value as Json;

use super::avro_schema::{
    AVRO_PREFIX, DEFAULT_NAME, DEFAULT_PRECISION, ENUM, ENUM_DEFAULT, ENUM_DOC, FIELD_DEFAULT, FIELD_DOC, FIXED_SIZE,
    LOGICAL_TYPE, MAP_ENTRY, RECORD_DOC, UNION,
};
use super::{Budget, Options, PRECISION};
use crate::avro::{self, AvroSchema, Kind, Node, NodeId, TimeUnit};

/// `None` if the schema is recursive or too large.
pub(super) fn schema(avro: &AvroSchema, options: Options) -> Option<Schema> {
    Mapper { avro, options, budget: Budget::default() }.of(avro.root())
}

struct Mapper<'a> {
    avro: &'a AvroSchema,
    options: Options,
    budget: Budget,
}

impl Mapper<'_> {
    /// Maps one type. Here and in the other methods, `None` means that the schema cannot be mapped.
    fn of(&mut self, id: NodeId) -> Option<Schema> {
        // The budget limits the number of types and their depth, which a recursive schema exceeds.
        self.budget.enter()?;
        let node = self.avro.node(id);
        let schema = match &node.kind {
            Kind::Union(branches) => self.union(branches)?,
            _ => with_metadata(self.plain(node)?, node, self.options),
        };
        self.budget.leave();
        Some(schema)
    }

    /// Maps a type that is not a union, without the `connect.*` attributes that `with_metadata` applies. What Connect's
    /// types cannot express, such as the size of a `fixed`, is kept in the schema's parameters, which are pairs of
    /// strings. A converter is the code that has written this Avro schema from a Connect schema, if any has.
    fn plain(&mut self, node: &Node) -> Option<Schema> {
        // Connect has only these four logical types. Any other is mapped as its underlying type.
        let logical = match node.logical {
            Some(avro::Logical::Decimal { scale, .. }) => Some(Logical::Decimal(scale.try_into().ok()?)),
            Some(avro::Logical::Date) => Some(Logical::Date),
            Some(avro::Logical::Time(TimeUnit::Millis)) => Some(Logical::Time),
            Some(avro::Logical::Timestamp(TimeUnit::Millis)) => Some(Logical::Timestamp),
            _ => None,
        };
        if let Some(schema) = logical.map(Schema::of_logical) {
            let schema = match node.logical {
                // A converter writes the default precision for a decimal without one, so that needs no parameter.
                Some(avro::Logical::Decimal { precision, .. }) if precision != DEFAULT_PRECISION => {
                    schema.with_parameter(PRECISION, precision.to_string())
                }
                _ => schema,
            };
            return Some(match &node.kind {
                Kind::Fixed(fixed) => schema.with_parameter(FIXED_SIZE, fixed.size.to_string()),
                _ => schema,
            });
        }

        let schema = match &node.kind {
            // Connect has no null type, so an optional string stands in. `of` has handled unions.
            Kind::Null | Kind::Union(_) => Schema::of(Type::String).with_optional(true),
            Kind::Boolean => Schema::of(Type::Boolean),
            // Avro has no smaller integers, so a converter notes them in an attribute.
            Kind::Int => Schema::of(match property(node, "connect.type").as_str() {
                Some("int8") => Type::Int8,
                Some("int16") => Type::Int16,
                _ => Type::Int32,
            }),
            // Connect lacks the other logical types of a long, such as `timestamp-micros`, so a parameter keeps the
            // name.
            Kind::Long => match property(node, LOGICAL_TYPE).as_str().filter(|_| node.logical.is_some()) {
                Some(name) => Schema::of(Type::Int64).with_parameter(LOGICAL_TYPE, name),
                None => Schema::of(Type::Int64),
            },
            Kind::Float => Schema::of(Type::Float32),
            Kind::Double => Schema::of(Type::Float64),
            Kind::Bytes => Schema::of(Type::Bytes),
            Kind::String => Schema::of(Type::String),
            Kind::Fixed(fixed) => Schema::of(Type::Bytes).with_parameter(FIXED_SIZE, fixed.size.to_string()),
            // An enum is a string, with one parameter for its name and one for each symbol.
            Kind::Enum(choice) => choice
                .symbols
                .iter()
                .fold(Schema::of(Type::String).with_parameter(ENUM, choice.name.full()), |schema, symbol| {
                    schema.with_parameter(format!("{ENUM}.{symbol}"), symbol.as_str())
                }),
            Kind::Map(value) => Schema::of(Type::Map(Schema::of(Type::String), self.of(*value)?)),
            // An Avro map has only string keys, so a converter writes any other map as an array of entries.
            Kind::Array(item) => Schema::of(match map_entry(self.avro.node(*item)) {
                Some((key, value)) => Type::Map(self.of(key)?, self.of(value)?),
                None => Type::Array(self.of(*item)?),
            }),
            Kind::Record(record) => {
                Schema::structure(record.fields.iter().map(|field| self.field(field)).collect::<Option<Vec<_>>>()?)
            }
        };
        // A converter gives `DEFAULT_NAME`, with a number, to structs without a name. They stay unnamed.
        Some(match node.name().filter(|name| !name.full().starts_with(DEFAULT_NAME)) {
            Some(name) => schema.named(name.full()),
            None => schema,
        })
    }

    /// Maps a field of a record. Connect keeps the field's default in the field's schema.
    fn field(&mut self, field: &avro::Field) -> Option<Field> {
        let schema = self.of(field.node)?;
        let node = self.avro.node(field.node);
        // Confluent ignores the default of a nullable field, so that it does not replace the field's nulls.
        let is_ignored = matches!(&node.kind, Kind::Union(branches) if has_one_type(self.avro, branches));
        let schema = match default_of(field, &schema).filter(|default| !is_ignored && !default.is_null()) {
            // The parameter marks the default as the field's, so that mapping back does not add it to the type.
            Some(default) if self.options.has_metadata && property(node, "connect.default").is_null() => {
                schema.with_default(default).with_parameter(FIELD_DEFAULT, "true")
            }
            Some(default) => schema.with_default(default),
            None => schema,
        };
        Some(Field::new(field.name.as_str(), schema))
    }

    /// Maps a union. With one branch besides null, it is that type. Otherwise it is a struct with an optional field for
    /// each branch.
    fn union(&mut self, branches: &[NodeId]) -> Option<Schema> {
        let avro = self.avro;
        let others: Vec<NodeId> = branches.iter().copied().filter(|id| !is_null(avro, *id)).collect();
        let is_optional = others.len() < branches.len();
        if let [only] = &others[..] {
            return Some(self.of(*only)?.with_optional(is_optional));
        }
        let short = |id: &NodeId| avro.node(*id).name().map_or(avro.node(*id).label(), avro::Name::short);
        let mut fields = Vec::new();
        for id in &others {
            // A field has its branch's short name, unless that is ambiguous or `enhanced.avro.schema.support` is set.
            let is_short =
                !self.options.is_enhanced && others.iter().filter(|other| short(other) == short(id)).count() == 1;
            // The fields of the other branches must stay null, so none may have a default.
            let schema = self.of(*id)?.with_optional(true).with(|parts| parts.default = None);
            fields.push(Field::new(if is_short { short(id) } else { avro.node(*id).label() }, schema));
        }
        Some(Schema::structure(fields).named(UNION).with_optional(is_optional))
    }
}

pub(super) fn is_null(avro: &AvroSchema, id: NodeId) -> bool {
    matches!(avro.node(id).kind, Kind::Null)
}

/// Whether a union has one branch besides null. Connect's type is then that of the branch, and not a struct.
pub(super) fn has_one_type(avro: &AvroSchema, branches: &[NodeId]) -> bool {
    branches.iter().filter(|id| !is_null(avro, **id)).take(2).count() == 1
}

/// The types of the key and the value, if this record is the entry of a Connect map.
fn map_entry(node: &Node) -> Option<(NodeId, NodeId)> {
    let is_entry = node.label() == MAP_ENTRY || property(node, "connect.internal.type") == "MapEntry";
    match &node.kind {
        Kind::Record(record) if is_entry && record.fields.len() == 2 => {
            Some((record.fields[0].node, record.fields[1].node))
        }
        _ => None,
    }
}

/// The value of an attribute that Avro does not define. It is null if the attribute is absent.
fn property(node: &Node, key: &str) -> Json {
    let text = node.properties().find(|(name, _)| *name == key);
    text.and_then(|(_, text)| serde_json::from_str(&text).ok()).unwrap_or_default()
}

/// The parameters that keep the docs of a record or an enum, and an enum's default.
fn docs(node: &Node) -> Vec<(Text, Text)> {
    let all: Vec<(String, &Option<String>)> = match &node.kind {
        Kind::Record(record) => {
            let fields = record.fields.iter().map(|field| (format!("{FIELD_DOC}{}", field.name), &field.doc));
            [(RECORD_DOC.to_owned(), &node.doc)].into_iter().chain(fields).collect()
        }
        Kind::Enum(choice) => {
            let name = choice.name.short();
            vec![(format!("{ENUM_DOC}{name}"), &node.doc), (format!("{ENUM_DEFAULT}{name}"), &choice.default)]
        }
        _ => Vec::new(),
    };
    all.into_iter().filter_map(|(key, value)| Some((key.into(), value.as_deref()?.into()))).collect()
}

/// Applies the attributes that a Connect converter has written, and keeps Avro's own, such as `avro.java.string`, as
/// parameters. Docs and `connect.parameters` are read only with `has_metadata`, which is `connect.meta.data`.
fn with_metadata(schema: Schema, node: &Node, options: Options) -> Schema {
    // `json::parse` keeps the order of the parameters.
    let parameters = node.properties().find(|(key, _)| *key == "connect.parameters" && options.has_metadata);
    let parameters = parameters.and_then(|(_, text)| json::parse(&text.into()).ok());
    let schema = schema.with(|parts| {
        parts.name = property(node, "connect.name").as_str().map(Into::into).or(parts.name.take());
        parts.doc = property(node, "connect.doc").as_str().filter(|_| options.has_metadata).map(Into::into);
        parts.version =
            property(node, "connect.version").as_i64().and_then(|version| version.try_into().ok()).or(parts.version);
        if options.has_metadata {
            parts.parameters.splice(..0, docs(node));
        }
        for (key, text) in node.properties().filter(|(key, _)| key.starts_with(AVRO_PREFIX)) {
            parts.parameters.push((key.into(), serde_json::from_str::<String>(&text).unwrap_or(text).into()));
        }
        if let Some(Value::Map(entries)) = parameters {
            let given: Vec<(Text, Text)> =
                entries.iter().map(|(key, value)| (key.to_string().into(), value.to_string().into())).collect();
            // The converter's own parameters replace the derived ones with the same keys, and come first.
            parts.parameters.retain(|(key, _)| given.iter().all(|(other, _)| other != key));
            parts.parameters.splice(..0, given);
        }
    });
    match default(&schema, &property(node, "connect.default")).filter(|default| !default.is_null()) {
        Some(default) => schema.with_default(default),
        None => schema,
    }
}

/// The default of an Avro field, as a value of the Connect schema of its type.
fn default_of(field: &avro::Field, schema: &Schema) -> Option<Value> {
    default(schema, &serde_json::from_str(&field.default_json()?).ok()?)
}

/// `None` if the default does not fit the schema.
fn default(schema: &Schema, given: &Json) -> Option<Value> {
    Some(match (&schema.kind, given) {
        (_, Json::Null) => schema.optional.then_some(Value::Null)?,
        // In an Avro default, each character is one byte.
        (Type::Bytes, Json::String(text)) => {
            let bytes: Bytes =
                text.chars().map(|character| u8::try_from(character).ok()).collect::<Option<Vec<u8>>>()?.into();
            match schema.logical() {
                Some(Logical::Decimal(scale)) => Decimal::from_bytes(bytes, scale).ok()?.into(),
                _ => bytes.into(),
            }
        }
        (Type::Array(item), Json::Array(items)) => {
            Value::Array(items.iter().map(|element| default(item, element)).collect::<Option<_>>()?)
        }
        (Type::Map(_, value), Json::Object(members)) => Value::Map(
            members
                .iter()
                .map(|(key, member)| Some((key.as_str().into(), default(value, member)?)))
                .collect::<Option<_>>()?,
        ),
        (Type::Map(key, value), Json::Array(entries)) => Value::Map(
            entries
                .iter()
                .map(|entry| default(key, &entry["key"]).zip(default(value, &entry["value"])))
                .collect::<Option<_>>()?,
        ),
        // Avro defines a union's default as a value of its first branch.
        (Type::Struct(fields), _) if schema.name.as_deref() == Some(UNION) => {
            let mut values = vec![Value::Null; fields.len()];
            *values.first_mut()? = default(&fields.first()?.schema, given)?;
            Struct::new(schema.clone(), values).into()
        }
        // Members that are left to their own defaults could expand exponentially, so a missing one counts as null.
        (Type::Struct(fields), Json::Object(members)) => {
            let values =
                fields.iter().map(|field| default(&field.schema, members.get(&*field.name).unwrap_or(&Json::Null)));
            Struct::new(schema.clone(), values.collect::<Option<_>>()?).into()
        }
        (Type::Struct(_) | Type::Array(_) | Type::Map(..), _) => return None,
        _ => json::parse_payload(&given.to_string().into(), Some(schema), json::Options::default()).ok()?,
    })
}
