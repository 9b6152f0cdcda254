//! Protobuf's messages as shapes, and its payloads as data.
//!
//! A *shape* is a declared type in the model that all formats share, and a *datum* is a value with that structure.
//! `Detail::Substitute` marks a shape that only stands in for a type that the model lacks. The module `nested` adds
//! *copies* after a message's fields: its `Struct`, `Value` and `ListValue` fields as nested columns, for older tables.

mod nested;

use formats::protobuf::has_presence;
use formats::protobuf::prost_reflect::{
    DynamicMessage, FieldDescriptor, Kind as Proto, MapKey, MessageDescriptor, ReflectMessage, Value,
};

use crate::shape::Budget;
use crate::{Datum, Detail, Encoding, Kind, Shape, VALUE_COLUMN, connect};

/// A message that stands for one value.
#[derive(Clone, Copy)]
enum WellKnown {
    /// A message such as `Int32Value`, whose only field is a scalar.
    Wrapper,
    Timestamp,
    Date,
    TimeOfDay,
    Decimal,
    /// `Struct`, `Value` and `ListValue`, which are JSON.
    Json,
}

fn well_known(message: &MessageDescriptor) -> Option<WellKnown> {
    let wrapped = message.full_name().strip_prefix("google.protobuf.").and_then(|name| name.strip_suffix("Value"));
    let is_scalar = |field: FieldDescriptor| !field.is_list() && field.kind().as_message().is_none();
    match message.full_name() {
        "google.protobuf.Timestamp" => Some(WellKnown::Timestamp),
        "google.protobuf.Struct" | "google.protobuf.Value" | "google.protobuf.ListValue" => Some(WellKnown::Json),
        "google.type.Date" => Some(WellKnown::Date),
        "google.type.TimeOfDay" => Some(WellKnown::TimeOfDay),
        "confluent.type.Decimal" => Some(WellKnown::Decimal),
        _ if wrapped.is_some() && message.fields().len() == 1 && message.fields().all(is_scalar) => {
            Some(WellKnown::Wrapper)
        }
        _ => None,
    }
}

fn is_json(message: &MessageDescriptor) -> bool {
    matches!(well_known(message), Some(WellKnown::Json))
}

/// The shape of a payload's message.
pub(crate) fn shape(message: &MessageDescriptor) -> Shape {
    // JSON text has no fields, so it gets a column of its own.
    if is_json(message) {
        let text = Shape::of(Kind::String).named(VALUE_COLUMN);
        return Shape::nested(Kind::Struct, [text].into_iter().chain(nested::shapes(message)))
            .with_detail(Detail::Substitute);
    }
    // The top-level message is in no field, and has no enclosing messages.
    message_shape(message, None, &mut Vec::new(), &mut Budget::default())
}

/// `path` has the enclosing messages.
/// `field` is the one that has the message as its type. Its options have a decimal's precision and scale.
fn message_shape(
    message: &MessageDescriptor,
    field: Option<&FieldDescriptor>,
    path: &mut Vec<MessageDescriptor>,
    budget: &mut Budget,
) -> Shape {
    match well_known(message) {
        Some(WellKnown::Timestamp) => Shape::of(Kind::TimestampTz),
        Some(WellKnown::Date) => Shape::of(Kind::Date),
        Some(WellKnown::TimeOfDay) => Shape::of(Kind::Time),
        Some(WellKnown::Decimal) => {
            let number = |key| parameter(field?, key)?.parse::<u16>().ok();
            let shape = number("scale").map(|scale| Shape::decimal(number("precision").map(u32::from), scale.into()));
            // Each value carries its own scale, which `VariableScale` tells the reader of the datum. Without a declared
            // scale, only text can hold them all.
            Shape { encoding: Encoding::VariableScale, ..shape.unwrap_or(Shape::of(Kind::String)) }
        }
        Some(WellKnown::Wrapper) => {
            message.fields().map(|field| item_shape(&field, path, budget)).next().unwrap_or_default()
        }
        Some(WellKnown::Json) => Shape::of(Kind::String).with_detail(Detail::Substitute),
        // Columns cannot nest without end, so a message within itself becomes JSON text.
        None if path.contains(message) => Shape::of(Kind::String).with_detail(Detail::Substitute),
        // Only its presence carries information, as in the arms of a `oneof`.
        None if message.fields().len() == 0 && !path.is_empty() => {
            Shape::of(Kind::Boolean).with_detail(Detail::Substitute)
        }
        None => {
            path.push(message.clone());
            let mut fields: Vec<Shape> = message.fields().map(|field| field_shape(&field, path, budget)).collect();
            path.pop();
            fields.extend(nested::shapes(message));
            let detail = match message.full_name() {
                "google.protobuf.Duration" => Some(Detail::Duration),
                "google.protobuf.Any" | "google.protobuf.FieldMask" => Some(Detail::Substitute),
                _ => None,
            };
            Shape { detail, ..Shape::nested(Kind::Struct, fields) }
        }
    }
}

/// The shape of a field, with its name and its default. Beyond the `budget` of types and depth, it has no type, and
/// gets no column.
fn field_shape(field: &FieldDescriptor, path: &mut Vec<MessageDescriptor>, budget: &mut Budget) -> Shape {
    let shape = match field.kind() {
        // A repeated message takes two levels.
        _ if !budget.allows(2 * path.len()) => Shape::default(),
        Proto::Message(entry) if field.is_map() => {
            let parts = [entry.map_entry_key_field(), entry.map_entry_value_field()];
            Shape::nested(Kind::Map, parts.map(|part| item_shape(&part, path, budget)))
        }
        _ if field.is_list() => Shape::nested(Kind::List, [item_shape(field, path, budget)]),
        _ => item_shape(field, path, budget),
    };
    Shape { default: default_json(field), ..with_identity(shape, field) }
}

/// The JSON of the value that a payload without this field has.
/// A field with presence, for which unset differs from the default value, has no default: it is absent.
fn default_json(field: &FieldDescriptor) -> Option<String> {
    let json = match field.kind() {
        _ if field.is_map() => "{}",
        _ if field.is_list() => "[]",
        _ if has_presence(field) => return None,
        Proto::Enum(symbols) => return Some(format!("\"{}\"", symbols.default_value().name())),
        Proto::Bool => "false",
        Proto::String | Proto::Bytes => "\"\"",
        Proto::Float | Proto::Double => "0.0",
        _ => "0",
    };
    Some(json.to_owned())
}

/// Adds the field's name, and a text with its number, which identifies it after a rename.
fn with_identity(shape: Shape, field: &FieldDescriptor) -> Shape {
    let number = format!("Field {} of {}", field.number(), field.parent_message().full_name());
    Shape { number: Some(number), ..shape.named(field.name()) }
}

/// The shape of one value of a field, even if the field is repeated.
fn item_shape(field: &FieldDescriptor, path: &mut Vec<MessageDescriptor>, budget: &mut Budget) -> Shape {
    let shape = match field.kind() {
        Proto::Bool => Shape::of(Kind::Boolean),
        Proto::Int32 | Proto::Sint32 | Proto::Sfixed32 => Shape::of(Kind::Int),
        Proto::Int64 | Proto::Sint64 | Proto::Sfixed64 | Proto::Uint32 | Proto::Fixed32 => Shape::of(Kind::Long),
        // An unsigned 64-bit integer can exceed a long, and has up to 20 digits.
        Proto::Uint64 | Proto::Fixed64 => Shape::of(Kind::Decimal { precision: 20, scale: 0 }),
        Proto::Float => Shape::of(Kind::Float),
        Proto::Double => Shape::of(Kind::Double),
        Proto::String => Shape::of(Kind::String),
        Proto::Enum(symbols) => Shape {
            symbols: symbols.values().map(|symbol| (symbol.number(), symbol.name().to_owned())).collect(),
            ..Shape::of(Kind::String)
        },
        Proto::Bytes => Shape::of(Kind::Binary),
        Proto::Message(message) => message_shape(&message, Some(field), path, budget),
    };
    // Debezium's logical types are named in the field's options, or by the message. Any other name leaves the shape
    // unchanged.
    let message_name = field.kind().as_message().map(|message| message.name().to_owned());
    let name = parameter(field, "connect.name").or(message_name).unwrap_or_default();
    connect::with_logical_name(shape, &name, &|key| parameter(field, key))
}

/// A parameter in the option `confluent.field_meta`.
fn parameter(field: &FieldDescriptor, key: &str) -> Option<String> {
    let extension = field.parent_pool().get_extension_by_name("confluent.field_meta")?;
    let options = field.options();
    let (_, meta) = options.extensions().find(|(found, _)| *found == extension)?;
    let parameters = meta.as_message()?.get_field_by_name("params")?;
    Some(parameters.as_map()?.get(&MapKey::String(key.to_owned()))?.as_str()?.to_owned())
}

/// Decodes a payload to the values of its message's shape.
pub fn decode(message: &MessageDescriptor, payload: &[u8]) -> Result<Datum<'static>, String> {
    let message =
        DynamicMessage::decode(message.clone(), payload).map_err(|error| format!("invalid Protobuf: {error}"))?;
    // As in `shape`, the JSON text is the first column, and the copies follow it.
    if is_json(&message.descriptor()) {
        let copies = nested::data(&message);
        return Ok(Datum::Items([message_datum(message, &mut Vec::new())].into_iter().chain(copies).collect()));
    }
    Ok(message_datum(message, &mut Vec::new()))
}

/// The message in Protobuf's JSON mapping. If it has none, the result is `unfit`: a null with the reason.
fn json_datum(message: &DynamicMessage) -> Datum<'static> {
    let Ok(mut json) = serde_json::to_value(message) else { return Datum::unfit("it has no form in JSON") };
    // The same payload must give the same row, and the entries of a decoded map have no fixed order.
    json.sort_all_objects();
    Datum::Text(json.to_string().into())
}

/// Converts a message to a datum with the structure that `message_shape` gives it. `path` has the enclosing messages,
/// by which a recursive type is recognized.
fn message_datum(mut message: DynamicMessage, path: &mut Vec<MessageDescriptor>) -> Datum<'static> {
    let descriptor = message.descriptor();
    // The shape has no place for unknown fields and extensions, so a message with some is marked as incomplete.
    let is_complete = message.unknown_fields().next().is_none() && message.extensions().next().is_none();
    let well_known = well_known(&descriptor);
    // A well-known JSON type, or a message within itself, becomes JSON text, and its fields are not converted.
    let json =
        (matches!(well_known, Some(WellKnown::Json)) || path.contains(&descriptor)).then(|| json_datum(&message));

    // The copies are made first, because `field_datum` takes the values out of the message.
    let copies = if json.is_none() { nested::data(&message) } else { Vec::new() };
    path.push(descriptor.clone());
    let fields = descriptor.fields().filter(|_| json.is_none());
    let mut fields: Vec<Datum<'static>> = fields.map(|field| field_datum(&mut message, &field, path)).collect();
    path.pop();
    fields.extend(copies);

    let number = |index: usize| if let Some(Datum::Integer(number)) = fields.get(index) { *number } else { 0 };
    // Timestamps and times of day become microseconds. `Rounded` records that nanoseconds were lost.
    let micros = |seconds: i128, nanos: i128| {
        let micros = seconds * 1_000_000 + nanos.div_euclid(1000);
        if nanos % 1000 == 0 { Datum::Integer(micros) } else { Datum::Rounded(micros) }
    };
    let datum = match well_known {
        _ if let Some(json) = json => json,
        // The fields of a timestamp are seconds and nanos, those of a time of day hours, minutes, seconds and nanos,
        // and those of a date year, month and day.
        Some(WellKnown::Timestamp) => micros(number(0), number(1)),
        Some(WellKnown::TimeOfDay) => micros(number(0) * 3600 + number(1) * 60 + number(2), number(3)),
        Some(WellKnown::Date) => {
            // A date becomes days since 1970. One with a year alone, or a month of 0, has none, so it is `unfit`.
            let days = data::time::days_of([0, 1, 2].map(|index| number(index) as i64));
            days.map_or(Datum::unfit("it is no whole date"), |days| Datum::Integer(days.into()))
        }
        // Its fields are the unscaled value, the precision and the scale. The datum is the scale and then the value.
        Some(WellKnown::Decimal) => {
            Datum::Items(vec![Datum::Integer(number(2)), fields.into_iter().next().unwrap_or(Datum::Null)])
        }
        Some(WellKnown::Wrapper) => fields.pop().unwrap_or(Datum::Null),
        // As in the shape, a nested message without fields is a boolean for its presence.
        _ if fields.is_empty() && !path.is_empty() => Datum::Boolean(true),
        _ => Datum::Items(fields),
    };
    if is_complete { datum } else { Datum::Incomplete(Box::new(datum), "it has fields that its schema lacks") }
}

/// Takes a field's value out of the message. An unset field is null if it has presence, and else its default.
fn field_datum(
    message: &mut DynamicMessage,
    field: &FieldDescriptor,
    path: &mut Vec<MessageDescriptor>,
) -> Datum<'static> {
    // `take_field` drops -0.0, which equals the default.
    if matches!(field.kind(), Proto::Float | Proto::Double) && !field.is_list() && !has_presence(field) {
        return value_datum(message.get_field(field).into_owned(), field, path);
    }
    match message.take_field(field) {
        Some(value) => value_datum(value, field, path),
        None if has_presence(field) => Datum::Null,
        None => value_datum(Value::default_value_for_field(field), field, path),
    }
}

/// Converts a value of `field`. An enum becomes its name, or its number as text if the schema lacks that. A map's keys
/// and values alternate in one list.
fn value_datum(value: Value, field: &FieldDescriptor, path: &mut Vec<MessageDescriptor>) -> Datum<'static> {
    match value {
        Value::Bool(flag) => Datum::Boolean(flag),
        Value::I32(number) => Datum::Integer(number.into()),
        Value::I64(number) => Datum::Integer(number.into()),
        Value::U32(number) => Datum::Integer(number.into()),
        Value::U64(number) => Datum::Integer(number.into()),
        Value::F32(number) => Datum::Float(number.into()),
        Value::F64(number) => Datum::Float(number),
        Value::String(text) => Datum::Text(text.into()),
        Value::Bytes(bytes) => Datum::Bytes(Vec::from(bytes).into()),
        Value::EnumNumber(number) => {
            let known = field.kind().as_enum().and_then(|symbols| symbols.get_value(number));
            Datum::Text(known.map_or_else(|| number.to_string(), |symbol| symbol.name().to_owned()).into())
        }
        Value::Message(message) => message_datum(message, path),
        Value::List(items) => Datum::Items(items.into_iter().map(|item| value_datum(item, field, path)).collect()),
        Value::Map(entries) => {
            let Proto::Message(entry) = field.kind() else { return Datum::unfit("it is no map") };
            let key_field = entry.map_entry_key_field();
            let value_field = entry.map_entry_value_field();
            // The same payload must give the same row, and the entries of a decoded map have no fixed order.
            let mut entries: Vec<(MapKey, Value)> = entries.into_iter().collect();
            entries.sort_by(|(key, _), (other, _)| key.cmp(other));
            let pairs = entries.into_iter();
            Datum::Items(
                pairs
                    .flat_map(|(key, value)| {
                        [value_datum(key.into(), &key_field, path), value_datum(value, &value_field, path)]
                    })
                    .collect(),
            )
        }
    }
}
