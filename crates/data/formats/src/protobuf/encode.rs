//! Encodes a `Tree`, a parsed JSON value, by Protobuf's JSON mapping. Fields are written in the order of their numbers,
//! and map entries in the given order.

use base64::Engine;
use base64::engine::general_purpose::{STANDARD_NO_PAD, URL_SAFE_NO_PAD};
use data::Loss;
use prost_reflect::{Kind, MessageDescriptor};

use super::binary::{Entry, Field, Message, Scalar, deeper, write_scalars};
use super::well_known::{self, Form, NULL_VALUE, TYPE_KEY, UNKNOWN_KEYS};
use crate::DataError;
use crate::tree::{Members, Tree, Value, shorten};

type Encoded<T = ()> = Result<T, DataError>;

/// Appends a message. `depth` is that of the enclosing one.
pub(crate) fn encode(kind: &MessageDescriptor, tree: &Tree, depth: usize, out: &mut Vec<u8>) -> Encoded {
    // `deeper` adds a level, and fails beyond the limit on nesting.
    let depth = deeper(depth)?;
    // Google's well-known types have JSON forms of their own, and other messages are objects.
    match (well_known::form(kind), &tree.value) {
        // A wrapper, a `Struct` or a `ListValue` is written as its only field.
        (Some(Form::Wrapper), _) => field(&Field::numbered(kind, 1)?, tree, depth, out),
        (Some(Form::Value), value) => {
            // These are the field numbers in the oneof of `google.protobuf.Value`.
            let number = match value {
                Value::Null => 1,
                Value::Number(_) => 2,
                Value::String(_) | Value::Bytes(_) => 3,
                Value::Bool(_) => 4,
                Value::Object(_) => 5,
                Value::Array(_) => 6,
            };
            field(&Field::numbered(kind, number)?, tree, depth, out)
        }
        // A timestamp, a duration or a field mask is a string.
        (Some(Form::Text), Value::String(text)) => {
            well_known::encode_text(kind, text, out).ok_or_else(|| mismatch(kind.full_name(), tree))
        }
        (Some(Form::Any), Value::Object(members)) if members.contains_key(TYPE_KEY) => any(kind, members, depth, out),
        (_, Value::Object(members)) => fields(kind, members, depth, out),
        _ => Err(mismatch(kind.full_name(), tree)),
    }
}

/// Appends a `google.protobuf.Any`, whose member `@type` has the URL of the packed message.
fn any(kind: &MessageDescriptor, members: &Members, depth: usize, out: &mut Vec<u8>) -> Encoded {
    let url = members[TYPE_KEY].as_str().unwrap_or_default();
    let mut payload = Vec::new();
    let packed =
        well_known::packed_type(kind, url).ok_or_else(|| mismatch("the URL of a known message", &members[TYPE_KEY]))?;
    // A message with a JSON form of its own is under `value`. The fields of any other are beside `@type`.
    match members.get("value").filter(|_| members.len() == 2 && well_known::form(&packed).is_some()) {
        Some(value) => encode(&packed, value, depth, &mut payload)?,
        None => fields(&packed, members, deeper(depth)?, &mut payload)?,
    }
    // The URL is field 1, and the payload is field 2.
    write_scalars(kind, &[Scalar::Text(url), Scalar::Bytes(&payload)], out)
}

/// Appends the members of an object as fields, together with the unknown fields that decoding has kept.
fn fields(kind: &MessageDescriptor, members: &Members, depth: usize, out: &mut Vec<u8>) -> Encoded {
    let start = out.len();
    for (target, name, tree) in given(kind, members)? {
        field(&target, tree, depth, out).map_err(|error| error.within(name))?;
    }

    // The unknown fields are base64 in `@unknown` and `@trailing`. To restore the original bytes, the first are merged
    // with the known fields by number, and the second follow at the end.
    let [in_order, trailing] = UNKNOWN_KEYS.map(|key| members.get(key).map(|tree| unknown(kind, tree)).transpose());
    if let Some(bytes) = in_order? {
        let all = [out.split_off(start), bytes].concat();
        let mut rest = &all[..];
        let mut entries = Vec::new();
        while !rest.is_empty() {
            // `read` consumes one field, and also returns its bytes. 0 is the depth of nesting.
            entries.push(Entry::read(&mut rest, 0)?);
        }
        entries.sort_by_key(|(entry, _)| entry.number);
        out.extend(entries.into_iter().flat_map(|(_, bytes)| bytes));
    }
    out.extend(trailing?.unwrap_or_default());
    Ok(())
}

/// The fields that an object sets, sorted by their numbers. Each comes with its name in the object and its value.
fn given<'t>(kind: &MessageDescriptor, members: &'t Members) -> Encoded<Vec<(Field, &'t str, &'t Tree)>> {
    let mut given = Vec::with_capacity(members.len());
    for (name, tree) in members {
        let declared = kind.get_field_by_name(name).or_else(|| kind.get_field_by_json_name(name));
        let extension = || kind.get_extension_by_json_name(name).as_ref().map(Field::of_extension);
        let names_kind = || tree.as_str().and_then(|url| url.rsplit('/').next()) == Some(kind.full_name());
        match declared.as_ref().map(Field::of).or_else(extension) {
            Some(field) if !matches!(tree.value, Value::Null) || takes_null(&field) => {
                given.push((field, &**name, tree))
            }
            // A null leaves the field unset, which a reader sees as an empty list, or as a zero if the field does not
            // track presence. `note` records that change in a thread-local set, so that the caller can warn or reject
            // the value.
            Some(field) if field.is_repeated => Loss::NullToEmpty.note(),
            Some(field) => Loss::NullToZero.note_if(!field.has_presence),
            // The caller handles unknown fields, and an `@type` that names this message adds nothing.
            None if UNKNOWN_KEYS.contains(&&**name) || (name == TYPE_KEY && names_kind()) => {}
            None if name == TYPE_KEY => return Err(mismatch(kind.full_name(), tree)),
            None => {
                return Err(DataError::new(format_args!(
                    "{} has no field {:?}",
                    kind.full_name(),
                    shorten(name.clone())
                )));
            }
        }
    }
    given.sort_by_key(|(field, ..)| field.number);
    check_numbers(kind, &given, |(field, ..)| field.number)?;
    Ok(given)
}

/// Checks the sorted numbers of the fields that are set in a message.
/// It fails if a field is set twice, a oneof has several members, or a required field is missing.
pub(crate) fn check_numbers<T>(kind: &MessageDescriptor, set: &[T], number: fn(&T) -> u32) -> Encoded {
    let is_set = |field: &prost_reflect::FieldDescriptor| set.binary_search_by_key(&field.number(), number).is_ok();
    if let Some(pair) = set.windows(2).find(|pair| number(&pair[0]) == number(&pair[1])) {
        return Err(DataError::new(format_args!("the field with the number {} is given twice", number(&pair[0]))));
    }
    if let Some(oneof) = kind.oneofs().find(|oneof| oneof.fields().filter(is_set).count() > 1) {
        return Err(DataError::new(format_args!("several fields of the oneof {} are set", oneof.name())));
    }
    let missing = kind.fields().find(|field| field.is_required() && !is_set(field));
    missing.map_or(Ok(()), |field| Err(DataError::new("the required field is missing").within(field.name())))
}

/// Whether null is a value of the field, as for `google.protobuf.Value` and `NullValue`, and does not mean unset.
fn takes_null(field: &Field) -> bool {
    match &field.kind {
        Kind::Message(kind) => !field.is_repeated && well_known::form(kind) == Some(Form::Value),
        kind => !field.is_repeated && kind.as_enum().is_some_and(|choice| choice.full_name() == NULL_VALUE),
    }
}

/// Decodes the base64 of unknown fields. Fails unless it has valid fields, none of which the schema knows.
fn unknown(kind: &MessageDescriptor, tree: &Tree) -> Encoded<Vec<u8>> {
    // A message's `entries` are only the fields that its schema knows.
    let is_unknown = |bytes: &Vec<u8>| {
        Message::read(kind, &Entry::of_payload(bytes), 0).is_ok_and(|message| message.entries.is_empty())
    };
    bytes(tree).filter(is_unknown).ok_or_else(|| mismatch("the base64 of fields that the schema lacks", tree))
}

/// Appends a singular field, a list or a map, with the tags that carry its number and wire type.
fn field(field: &Field, tree: &Tree, depth: usize, out: &mut Vec<u8>) -> Encoded {
    let write = |tree, out: &mut Vec<u8>| match &field.kind {
        Kind::Message(kind) => encode(kind, tree, depth, out),
        kind => scalar(kind, tree, out).ok_or_else(|| mismatch(&format!("{kind:?}"), tree)),
    };
    match (&tree.value, field.entry_type()) {
        _ if !field.is_repeated => field.write([tree], out, write),
        (Value::Array(items), None) => field.write(items, out, write),
        (Value::Object(members), Some(entry)) => {
            field.write(members.iter(), out, |member, out| map_entry(entry, member, deeper(depth)?, out))
        }
        (_, entry) => Err(mismatch(if entry.is_some() { "an object" } else { "an array" }, tree)),
    }
}

/// Appends the content of a map's entry, whose key is field 1 and whose value is field 2.
fn map_entry(kind: &MessageDescriptor, (key, value): (&String, &Tree), depth: usize, out: &mut Vec<u8>) -> Encoded {
    let keys = Field::numbered(kind, 1)?;
    // A JSON key is always a string. `scalar` reads numbers from strings, but a boolean must be converted here.
    let key =
        key.parse().ok().filter(|_| keys.kind == Kind::Bool).map_or_else(|| Value::String(key.clone()), Value::Bool);
    field(&keys, &Tree::new(key), depth, out)?;
    field(&Field::numbered(kind, 2)?, value, depth, out)
}

/// Appends a value that is not a message, without a tag or a length. `None` if it does not fit the type.
fn scalar(kind: &Kind, tree: &Tree, out: &mut Vec<u8>) -> Option<()> {
    let scalar = match (kind, &tree.value) {
        (Kind::Bytes, _) => return bytes(tree).map(|bytes| out.extend(bytes)),
        (Kind::String, _) => Scalar::Text(tree.as_str()?),
        (Kind::Float, _) => Scalar::Float(tree.as_f32()?),
        (Kind::Double, _) => Scalar::Double(tree.as_f64()?),
        (Kind::Enum(choice), Value::Null) if choice.full_name() == NULL_VALUE => Scalar::Integer(0),
        (Kind::Enum(choice), Value::String(name)) => Scalar::Integer(choice.get_value_by_name(name)?.number().into()),
        (_, Value::Bool(flag)) => Scalar::Bool(*flag),
        (_, Value::Number(digits) | Value::String(digits)) => {
            // An integer may also be written as `1.0` or `1e3`.
            Scalar::Integer(digits.parse().ok().or_else(|| well_known::scaled(digits, 0))?)
        }
        _ => return None,
    };
    scalar.write(kind, out)
}

/// Raw bytes, or those of a string in standard or URL-safe base64, with or without padding.
fn bytes(tree: &Tree) -> Option<Vec<u8>> {
    if let Value::Bytes(bytes) = &tree.value {
        return Some(bytes.clone());
    }
    let text = tree.as_str()?.trim_end_matches('=');
    STANDARD_NO_PAD.decode(text).or_else(|_| URL_SAFE_NO_PAD.decode(text)).ok()
}

fn mismatch(expected: &str, tree: &Tree) -> DataError {
    DataError::new(format_args!("expected {expected}, found {}", tree.summary()))
}
