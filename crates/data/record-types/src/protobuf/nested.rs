//! `Struct`, `Value` and `ListValue` as nested columns. Tables have these three JSON types as JSON text, but those that
//! an earlier version of Vltava has created also have the nested columns.
//!
//! So each field of these types gets a *copy* after the fields of its message, in the shape and in the datum.
//! A *shape* is a declared type, and a *datum* is a value with that structure.

use formats::protobuf::has_presence;
use formats::protobuf::prost_reflect::{
    DynamicMessage, FieldDescriptor, Kind as Proto, MessageDescriptor, ReflectMessage, Value,
};

use super::{is_json, item_shape, value_datum, with_identity};
use crate::shape::Budget;
use crate::{Datum, Kind, Shape};

/// The field that has the type of a field's items.
/// That is the value field of a map's entry, or else the field itself.
fn item_of(field: &FieldDescriptor) -> FieldDescriptor {
    match field.kind() {
        Proto::Message(entry) if field.is_map() => entry.map_entry_value_field(),
        _ => field.clone(),
    }
}

/// The fields that get a copy, whether or not Protobuf calls them repeated: all fields of one of the three JSON types,
/// and in another message those that have such a type.
fn repeated_fields(message: &MessageDescriptor) -> impl Iterator<Item = FieldDescriptor> {
    let repeats_all = is_json(message);
    message.fields().filter(move |field| repeats_all || item_of(field).kind().as_message().is_some_and(is_json))
}

/// The shapes of a message's copies. `is_copy` makes each fill only a column that the table already has.
pub(super) fn shapes(message: &MessageDescriptor) -> impl Iterator<Item = Shape> {
    let copy = |field| Shape { is_copy: true, ..field_shape(&field, &mut vec![message.clone()]) };
    repeated_fields(message).map(copy)
}

/// The shape of a field, in which the JSON types are ordinary messages instead of text. `path` has the enclosing
/// messages, to end the recursion: `Value` can contain itself through `Struct` and `ListValue`.
fn field_shape(field: &FieldDescriptor, path: &mut Vec<MessageDescriptor>) -> Shape {
    // `item_shape` gives the shape of one value. Its path and its budget bound nested messages, so a scalar needs only
    // empty ones.
    let scalar = |field: &FieldDescriptor| item_shape(field, &mut Vec::new(), &mut Budget::default());
    let item = match item_of(field).kind() {
        // A message within itself gets the default shape, which has no column.
        Proto::Message(message) if path.contains(&message) => Shape::default(),
        Proto::Message(message) => {
            path.push(message.clone());
            let fields: Vec<Shape> = message.fields().map(|field| field_shape(&field, path)).collect();
            path.pop();
            Shape::nested(Kind::Struct, fields)
        }
        _ => scalar(field),
    };
    let shape = match field.kind() {
        Proto::Message(entry) if field.is_map() => {
            Shape::nested(Kind::Map, [scalar(&entry.map_entry_key_field()), item])
        }
        _ if field.is_list() => Shape::nested(Kind::List, [item]),
        _ => item,
    };
    // The shape gets the field's name and number.
    with_identity(shape, field)
}

/// The values of a message's copies, in the order of `shapes`.
pub(super) fn data(message: &DynamicMessage) -> Vec<Datum<'static>> {
    let field_datum = |field: FieldDescriptor| {
        let is_absent = has_presence(&field) && !message.has_field(&field);
        if is_absent { Datum::Null } else { datum(&message.get_field(&field), &field) }
    };
    repeated_fields(&message.descriptor()).map(field_datum).collect()
}

/// Converts a value of `field`. A map's keys and values alternate in one list.
fn datum(value: &Value, field: &FieldDescriptor) -> Datum<'static> {
    match value {
        Value::Message(message) => Datum::Items(data(message)),
        Value::List(items) => Datum::Items(items.iter().map(|item| datum(item, field)).collect()),
        Value::Map(entries) => {
            // The same payload must give the same row, and the entries of a decoded map have no fixed order.
            let mut entries: Vec<_> = entries.iter().collect();
            entries.sort_by_key(|(key, _)| *key);
            let pairs =
                // Only an enum needs its field, and no key or value of these maps is an enum. So the map's field
                // serves for both.
                entries.into_iter().flat_map(|(key, value)| [datum(&key.clone().into(), field), datum(value, field)]);
            Datum::Items(pairs.collect())
        }
        scalar => value_datum(scalar.clone(), field, &mut Vec::new()),
    }
}
