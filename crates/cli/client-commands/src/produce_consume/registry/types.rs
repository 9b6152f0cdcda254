//! The types of a schema's fields, by which the text of a cell is converted. Each field is judged alone, whatever the
//! others are. A `Type::Structure` is an array or an object whose content only the encoder checks.
//!
//! A `Field` also says what becomes of a cell without a value (`Null`), and what a consumer gets for a field that a
//! record leaves out (`Absence`). `Null::Invalid` has the change of the schema that would allow null.

use formats::Codec;
use formats::avro::{self, AvroSchema, Logical, NodeId, TimeUnit};
use formats::json::{JsonSchema, Types};
use formats::protobuf::has_presence;
use formats::protobuf::prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};
use formats::schema::Schema;
use serde_json::Value;

use crate::produce_consume::cells::times::{MILLISECOND, TimeKind, TimeType};
use crate::produce_consume::cells::{Absence, Field, Null, Table, Type};

/// A type can contain itself. What lies beyond these limits is a [`Type::Structure`].
const MAX_DEPTH: usize = 6;
const MAX_NESTED_FIELDS: usize = 10_000;

/// The types of a codec's Avro schema, JSON Schema or Protobuf message. `whole` is the root, which has no name and the
/// depth 0, and `other` is the type of undeclared members if the schema allows them.
pub(super) fn table(codec: &Codec) -> Table {
    let mut builder = Builder { fields_left: MAX_NESTED_FIELDS };
    match (codec.schema(), codec.message()) {
        (Schema::Avro(schema), _) => Table { whole: builder.avro(&schema, "", schema.root(), 0), other: None },
        // `false` leaves the schema's text unnormalized.
        (Schema::Json(schema), _) => json_table(&schema, &codec.schema().stored_text(false)),
        // The remaining format is Protobuf.
        (_, message) => {
            let mut types: Vec<Type> = message.map(|message| builder.message(message, 0)).into_iter().collect();
            if let Some(Type::Record(fields)) = types.first_mut() {
                // `consume` prints these members for another message of the file, and for unknown fields.
                let extra = |name| Field::new(name, vec![Type::Text], Null::Omitted, Absence::Nothing);
                fields.extend(["@type", "@unknown", "@trailing"].map(extra));
            }
            Table { whole: Field::new("", types, Null::Allowed, Absence::Nothing), other: None }
        }
    }
}

struct Builder {
    fields_left: usize,
}

impl Builder {
    /// Whether to describe the content of a type at this depth, which has this many fields. It counts them against
    /// `MAX_NESTED_FIELDS`. The root is always described.
    fn enters(&mut self, depth: usize, fields: usize) -> bool {
        self.fields_left = self.fields_left.saturating_sub(fields);
        depth == 0 || (depth < MAX_DEPTH && self.fields_left > 0)
    }

    /// The field for an Avro node. A union gives it one type for each branch other than null.
    fn avro(&mut self, schema: &AvroSchema, name: &str, id: NodeId, depth: usize) -> Field {
        let all = if let avro::Kind::Union(branches) = &schema.node(id).kind { &branches[..] } else { &[id] };
        let branches: Vec<NodeId> =
            all.iter().copied().filter(|id| !matches!(schema.node(*id).kind, avro::Kind::Null)).collect();
        let mut types: Vec<Type> = branches.iter().map(|id| self.avro_type(schema, *id, depth)).collect();
        // A cell may also name its branch, as in `{"long": 5}`.
        if branches.len() > 1 {
            types.push(Type::Branch(branches.iter().map(|id| schema.node(*id).label().to_owned()).collect()));
        }
        // The field is optional if the union had a null branch.
        match branches.len() < all.len() {
            true => Field::new(name, types, Null::Allowed, Absence::Nothing),
            false => Field::new(name, types, Null::Invalid("make its type a union with null"), Absence::Invalid),
        }
    }

    /// The type of an Avro node that is no union. A logical type takes precedence over its underlying one.
    /// `depth` is the number of records, arrays and maps around the node.
    fn avro_type(&mut self, schema: &AvroSchema, id: NodeId, depth: usize) -> Type {
        let node = schema.node(id);
        // `nanos` is the length of the unit in nanoseconds.
        let time = |kind, unit| {
            let nanos = match unit {
                TimeUnit::Millis => MILLISECOND,
                TimeUnit::Micros => 1_000,
                TimeUnit::Nanos => 1,
            };
            Type::Time(TimeType::new(kind, nanos))
        };
        match (node.logical, &node.kind) {
            (Some(Logical::Decimal { .. }), _) => Type::Number,
            (Some(Logical::Date), _) => Type::Time(TimeType::DATE),
            (Some(Logical::Time(unit)), _) => time(TimeKind::Clock, unit),
            (Some(Logical::Timestamp(unit)), _) => time(TimeKind::Instant, unit),
            (Some(Logical::LocalTimestamp(unit)), _) => time(TimeKind::Local, unit),
            (Some(Logical::Uuid), _) => Type::Uuid,
            (_, avro::Kind::String) => Type::Text,
            // Avro's JSON has each byte as the character with that code, whereas Protobuf's has Base64.
            (_, avro::Kind::Bytes | avro::Kind::Fixed(_)) => Type::Bytes { is_base64: false },
            (_, avro::Kind::Boolean) => Type::Boolean,
            (_, avro::Kind::Int) => integer(i32::MIN, i32::MAX),
            (_, avro::Kind::Long) => integer(i64::MIN, i64::MAX),
            (_, avro::Kind::Float | avro::Kind::Double) => Type::Float,
            (_, avro::Kind::Enum(symbols)) => Type::Symbol(symbols.symbols.clone()),
            (_, avro::Kind::Array(item) | avro::Kind::Map(item)) if self.enters(depth, 1) => {
                let item = Box::new(self.avro(schema, "an item", *item, depth + 1));
                if matches!(node.kind, avro::Kind::Map(_)) { Type::Map(item) } else { Type::Array(item) }
            }
            (_, avro::Kind::Record(record)) if self.enters(depth, record.fields.len()) => {
                let field = |declared: &avro::Field| {
                    let field = self.avro(schema, &declared.name, declared.node, depth + 1);
                    // `Absence::Default` warns the user when a record leaves the field out. A default of null needs no
                    // warning.
                    let default = declared.default_json().filter(|default| default != "null");
                    Field {
                        absence: if default.is_some() { Absence::Default } else { field.absence },
                        default,
                        ..field
                    }
                };
                Type::Record(record.fields.iter().map(field).collect())
            }
            // This is an array, a map or a record beyond the limits of `enters`.
            _ => Type::Structure,
        }
    }

    /// The type of a Protobuf message. Well-known types have that of their JSON form. The unit of times is 1
    /// nanosecond.
    fn message(&mut self, message: &MessageDescriptor, depth: usize) -> Type {
        match message.full_name().strip_prefix("google.protobuf.") {
            Some("Timestamp") => Type::Time(TimeType::new(TimeKind::Instant, 1)),
            Some("Duration" | "FieldMask" | "Value") => Type::Text,
            // A wrapper such as `Int32Value` has the type of its only field.
            Some(name) if name.ends_with("Value") && name != "ListValue" => {
                let inner = message.get_field(1).and_then(|field| self.protobuf_types(&field.kind(), depth).pop());
                inner.unwrap_or(Type::Structure)
            }
            // `TimeParts` is a time that is written as a message with a field for each of its parts.
            None if message.full_name() == "google.type.Date" => Type::TimeParts(TimeType::DATE),
            None if message.full_name() == "google.type.TimeOfDay" => {
                Type::TimeParts(TimeType::new(TimeKind::Clock, 1))
            }
            None if self.enters(depth, message.fields().len()) => {
                Type::Record(message.fields().map(|field| self.protobuf(&field, depth + 1)).collect())
            }
            _ => Type::Structure,
        }
    }

    /// The field for a Protobuf field. A map stays a `Type::Structure`, whose content only the encoder checks.
    fn protobuf(&mut self, declared: &FieldDescriptor, depth: usize) -> Field {
        let mut field = Field::new(declared.name(), vec![Type::Structure], Null::Allowed, Absence::Nothing);
        field.alias = Some(declared.json_name().to_owned());
        if declared.is_map() {
            return field;
        }
        field.types = self.protobuf_types(&declared.kind(), depth);
        if declared.is_list() {
            field.types = vec![Type::Array(Box::new(field.clone()))];
        } else if declared.is_required() || !has_presence(declared) {
            // A field without presence cannot tell unset from zero, so a null would be read as 0.
            field.null = Null::Invalid("declare it optional");
            field.absence = if declared.is_required() { Absence::Invalid } else { Absence::Zero };
        }
        field
    }

    /// The types that a value of this kind may have. An enum takes a name or a number.
    fn protobuf_types(&mut self, kind: &Kind, depth: usize) -> Vec<Type> {
        vec![match kind {
            Kind::Double | Kind::Float => Type::Float,
            Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => integer(i32::MIN, i32::MAX),
            Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => integer(i64::MIN, i64::MAX),
            Kind::Uint32 | Kind::Fixed32 => integer(0, u32::MAX),
            Kind::Uint64 | Kind::Fixed64 => integer(0, u64::MAX),
            Kind::Bool => Type::Boolean,
            Kind::String => Type::Text,
            Kind::Bytes => Type::Bytes { is_base64: true },
            Kind::Message(message) if message.full_name() == "google.protobuf.Value" => {
                return vec![Type::Text, Type::Number, Type::Boolean, Type::Structure];
            }
            Kind::Message(message) => self.message(message, depth),
            Kind::Enum(choice) => {
                let symbols = choice.values().map(|value| value.name().to_owned()).collect();
                return vec![Type::Symbol(symbols), integer(i32::MIN, i32::MAX)];
            }
        }]
    }
}

fn integer<T: Into<i128>>(min: T, max: T) -> Type {
    Type::Integer(min.into()..=max.into())
}

/// The types of a JSON Schema. `text` is its source, from which the `format` of each property is read.
fn json_table(schema: &JsonSchema, text: &str) -> Table {
    let root: Value = serde_json::from_str(text).unwrap_or_default();
    // The root has no name, and is required.
    let mut whole = json_field("", schema.types(), true);
    let names = schema.property_names();
    if !names.is_empty() {
        let property = |name: &str| {
            let mut field = json_field(name, schema.property_types(Some(name)), schema.requires(name));
            // A property that can only be a string becomes a time as text if it has a time's `format`.
            if let ([only @ Type::Text], Some(kind)) =
                (&mut field.types[..], time_type(&root, &root["properties"][name], 0))
            {
                *only = Type::TimeText(kind);
            }
            field
        };
        whole.types.insert(0, Type::Record(names.into_iter().map(property).collect()));
    }
    // `None` stands for the properties that the schema does not declare. None of those is required.
    let other = schema.property_types(None);
    Table { whole, other: (other != Types::NONE).then(|| json_field("", other, false)) }
}

/// The `format` of a subschema, through local references and alternatives with null.
fn time_type(root: &Value, schema: &Value, depth: usize) -> Option<TimeType> {
    match schema["format"].as_str() {
        Some("date") => return Some(TimeType::DATE),
        Some("date-time") => return Some(TimeType::new(TimeKind::Instant, 1)),
        _ => {}
    }
    let target = schema["$ref"].as_str().and_then(|reference| root.pointer(reference.strip_prefix('#')?));
    let alternatives = ["anyOf", "oneOf"].into_iter().filter_map(|name| schema[name].as_array()).flatten();
    let mut inner = target.into_iter().chain(alternatives.filter(|alternative| alternative["type"] != "null"));
    let only = inner.next().filter(|_| inner.next().is_none() && depth < MAX_DEPTH)?;
    time_type(root, only, depth + 1)
}

/// The field for a property that may have the `allowed` types. One that allows everything is read as text.
fn json_field(name: &str, allowed: Types, is_required: bool) -> Field {
    let absence = if is_required { Absence::Invalid } else { Absence::Nothing };
    if allowed == Types::ALL {
        return Field { name: name.to_owned(), absence, ..Field::untyped() };
    }
    // `Types::NUMBER` contains `Types::INTEGER`, so the first entry of `all` covers both.
    let number = if allowed.contains(Types::NUMBER) { Type::Number } else { integer(i128::MIN, i128::MAX) };
    let all = [
        (Types::INTEGER, number),
        (Types::BOOLEAN, Type::Boolean),
        (Types::STRING, Type::Text),
        (Types::ARRAY, Type::Structure),
        (Types::OBJECT, Type::Structure),
    ];
    let types = all.into_iter().filter(|(kinds, _)| allowed.contains(*kinds)).map(|(_, kind)| kind).collect();
    let null = match (allowed.contains(Types::NULL), is_required) {
        (true, _) => Null::Allowed,
        (false, false) => Null::Omitted,
        (false, true) => Null::Invalid("add null to its types"),
    };
    Field::new(name, types, null, absence)
}
