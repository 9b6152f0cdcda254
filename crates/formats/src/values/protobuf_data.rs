//! Connect's values as Protobuf messages.

use bytes::Bytes;
use data::{Decimal, Error, Field, Logical, Result, Schema, Struct, Type, Value};

use super::from_protobuf::{entry, oneofs, plain_fields, wrapped};
use super::protobuf_schema::{oneof_name, scrub_name};
use super::{Options, integer, mismatch, or_default};
use crate::protobuf::prost_reflect::prost::Message;
use crate::protobuf::prost_reflect::{
    DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, ReflectMessage, Value as Proto,
};

const NANOS_PER_MS: i64 = 1_000_000;

pub(super) fn write(
    message: &MessageDescriptor,
    schema: &Schema,
    value: &Value,
    options: Options,
    out: &mut Vec<u8>,
) -> Result<()> {
    to_message(message, schema, value, options)?.encode(out).map_err(Error::data)
}

fn to_message(kind: &MessageDescriptor, schema: &Schema, value: &Value, options: Options) -> Result<DynamicMessage> {
    let mut message = DynamicMessage::new(kind.clone());
    if let Value::Struct(row) = value {
        set_fields(&mut message, row, options)?;
        return Ok(message);
    }
    let numbers = |numbers: &[i32]| numbers.iter().copied().map(Proto::I32).collect();
    // The values of the fields 1, 2, and so on.
    let values: Vec<Proto> = match (kind.full_name(), value) {
        ("confluent.type.Decimal", Value::Decimal(it)) => {
            // The precision 0 means any. Another value would change the bytes, and so the partition, of existing keys.
            vec![Proto::Bytes(it.unscaled().clone()), Proto::U32(0), Proto::I32(it.scale())]
        }
        ("google.type.Date", Value::Date(days)) => {
            let date = data::time::date_of((*days).into()).ok_or_else(|| Error::data("the date is out of range"))?;
            numbers(&date.map(|part| part as i32))
        }
        ("google.type.TimeOfDay", Value::Time(ms)) => {
            numbers(&[ms / 3_600_000, ms / 60_000 % 60, ms / 1000 % 60, ms % 1000 * NANOS_PER_MS as i32])
        }
        ("google.protobuf.Timestamp", Value::Timestamp(ms)) => {
            vec![Proto::I64(ms.div_euclid(1000)), Proto::I32((ms.rem_euclid(1000) * NANOS_PER_MS) as i32)]
        }
        (name, _) => vec![to_item(&wrapped(kind).ok_or_else(|| mismatch(name, value))?, schema, value, options)?],
    };
    for (number, value) in (1..).zip(values) {
        message.try_set_field_by_number(number, value).map_err(Error::data)?;
    }
    Ok(message)
}

/// Skips the fields that the message lacks. Only a schema from the registry can lack some.
fn set_fields(message: &mut DynamicMessage, row: &Struct, options: Options) -> Result<()> {
    let kind = message.descriptor();
    for (Field { name, schema }, value) in row.schema.fields().iter().zip(&row.values) {
        if let (Value::Struct(members), Some(_)) = (value, oneof_name(schema)) {
            set_fields(message, members, options)?;
            continue;
        }
        let scrubbed = || options.scrubs_names.then(|| kind.get_field_by_name(&scrub_name(name)))?;
        if let Some(field) = kind.get_field_by_name(name).or_else(scrubbed) {
            set(message, &field, schema, value, options).map_err(|it| it.context(format_args!("the field {name}")))?;
        }
    }
    Ok(())
}

fn set(
    message: &mut DynamicMessage,
    field: &FieldDescriptor,
    schema: &Schema,
    value: &Value,
    options: Options,
) -> Result<()> {
    let converted = match (or_default(schema, value, options), &schema.kind) {
        (Value::Null, _) if schema.optional => return Ok(()),
        (Value::Array(items), Type::Array(item)) => {
            let explain = |value: &Value, error| match value {
                Value::Null => Error::data("a Protobuf list cannot hold null; leave the field out, or use Avro"),
                _ => error,
            };
            let convert = |value| to_item(field, item, value, options).map_err(|error| explain(value, error));
            Proto::List(items.iter().map(convert).collect::<Result<_>>()?)
        }
        (Value::Map(entries), Type::Map(keys, values)) => {
            let (key, item) = entry(field).ok_or_else(|| mismatch("list", value))?;
            let to_entry = |it: &(Value, Value)| {
                let mut entry = DynamicMessage::new(key.parent_message().clone());
                set(&mut entry, &key, keys, &it.0, options)?;
                set(&mut entry, &item, values, &it.1, options).map(|()| entry)
            };
            let entries = entries.iter().map(to_entry).collect::<Result<Vec<_>>>()?.into_iter();
            let pair = |it: DynamicMessage| {
                Some((it.get_field(&key).into_owned().into_map_key()?, it.get_field(&item).into_owned()))
            };
            if field.is_map() {
                Proto::Map(entries.filter_map(pair).collect())
            } else {
                Proto::List(entries.map(Proto::Message).collect())
            }
        }
        (value, _) => to_item(field, schema, value, options)?,
    };
    message
        .try_set_field(field, converted)
        .map_err(|_| Error::data("the field is repeated in only one of the two schemas"))
}

fn to_item(field: &FieldDescriptor, schema: &Schema, value: &Value, options: Options) -> Result<Proto> {
    let (kind, number) = (field.kind(), integer(value));
    let converted = match (&kind, value) {
        (Kind::Message(kind), _) => Some(Proto::Message(to_message(kind, schema, value, options)?)),
        (Kind::Bool, Value::Boolean(flag)) => Some(Proto::Bool(*flag)),
        (Kind::Float, Value::Float32(number)) => Some(Proto::F32(*number)),
        (Kind::Double, Value::Float32(number)) => Some(Proto::F64((*number).into())),
        (Kind::Double, Value::Float64(number)) => Some(Proto::F64(*number)),
        (Kind::String, Value::String(text)) => Some(Proto::String(text.to_string())),
        (Kind::Bytes, Value::Bytes(bytes)) => Some(Proto::Bytes(bytes.clone())),
        (Kind::Bytes, Value::Decimal(decimal)) => Some(Proto::Bytes(decimal.unscaled().clone())),
        (Kind::Enum(choice), Value::String(name)) => {
            choice.get_value_by_name(name).map(|it| it.number()).or_else(|| name.parse().ok()).map(Proto::EnumNumber)
        }
        (Kind::Int32 | Kind::Sint32 | Kind::Sfixed32, _) => number.and_then(|it| it.try_into().ok()).map(Proto::I32),
        (Kind::Uint32 | Kind::Fixed32, _) => number.and_then(|it| it.try_into().ok()).map(Proto::U32),
        (Kind::Int64 | Kind::Sint64 | Kind::Sfixed64, _) => number.map(Proto::I64),
        (Kind::Uint64 | Kind::Fixed64, _) => number.map(|it| Proto::U64(it.cast_unsigned())),
        _ => None,
    };
    converted.ok_or_else(|| mismatch(&format!("{kind:?}"), value))
}

/// Reads a payload. `schema` must be the result of [`super::from_protobuf::schema`].
pub(super) fn read(message: &MessageDescriptor, schema: &Schema, payload: &Bytes) -> Result<Value> {
    let message = DynamicMessage::decode(message.clone(), payload.clone());
    of_message(&message.map_err(|error| Error::data(format!("cannot decode the payload: {error}")))?, schema)
}

fn of_message(message: &DynamicMessage, schema: &Schema) -> Result<Value> {
    let kind = message.descriptor();
    let number = |field| {
        let value = message.get_field_by_number(field);
        value.and_then(|it| it.as_i64().or(it.as_i32().map(Into::into))).unwrap_or(0)
    };
    let out_of_range = || Error::data(format!("the {} is out of range", kind.full_name()));
    match (schema.logical(), &schema.kind) {
        (_, Type::Struct(_)) => of_struct(message, schema),
        (Some(Logical::Decimal(scale)), _) => {
            let bytes =
                message.get_field_by_number(1).and_then(|it| it.as_bytes().filter(|it| !it.is_empty()).cloned());
            let decimal = Decimal::from_bytes(bytes.unwrap_or(Bytes::from_static(&[0])), number(3) as i32)?;
            Ok(decimal.with_scale(scale).unwrap_or(decimal).into())
        }
        (Some(Logical::Date), _) => {
            data::time::days_of([1, 2, 3].map(number)).map(Value::Date).ok_or_else(out_of_range)
        }
        (Some(Logical::Time), _) => {
            let seconds = i128::from(number(1)) * 3600 + i128::from(number(2)) * 60 + i128::from(number(3));
            (seconds * 1000 + i128::from(number(4) / NANOS_PER_MS))
                .try_into()
                .map(Value::Time)
                .map_err(|_| out_of_range())
        }
        (Some(Logical::Timestamp), _) => {
            let ms = number(1).checked_mul(1000).and_then(|ms| ms.checked_add(number(2) / NANOS_PER_MS));
            ms.map(Value::Timestamp).ok_or_else(out_of_range)
        }
        (None, _) => {
            let field = wrapped(&kind).ok_or_else(out_of_range)?;
            of_value(&field, &message.get_field(&field), schema)
        }
    }
}

fn of_struct(message: &DynamicMessage, schema: &Schema) -> Result<Value> {
    let (kind, mut values) = (message.descriptor(), Vec::with_capacity(schema.fields().len()));
    for (oneof, union) in oneofs(&kind).zip(schema.fields()) {
        let members =
            oneof.fields().zip(union.schema.fields()).map(|(it, field)| of_field(message, &it, &field.schema));
        let members = members.collect::<Result<Vec<_>>>()?;
        let is_set = !members.iter().all(Value::is_null);
        values.push(is_set.then(|| Struct::new(union.schema.clone(), members)).into());
    }
    for (source, field) in plain_fields(&kind).zip(&schema.fields()[values.len()..]) {
        let value = of_field(message, &source, &field.schema);
        values.push(value.map_err(|error| error.context(format_args!("the field {}", field.name)))?);
    }
    Ok(Struct::new(schema.clone(), values).into())
}

fn of_field(message: &DynamicMessage, field: &FieldDescriptor, schema: &Schema) -> Result<Value> {
    if schema.optional && field.supports_presence() && !message.has_field(field) {
        return Ok(Value::Null);
    }
    of_value(field, &message.get_field(field), schema)
}

fn of_value(field: &FieldDescriptor, value: &Proto, schema: &Schema) -> Result<Value> {
    let narrow = |_| Error::data(format!("the number does not fit the type {}", schema.kind.name()));
    Ok(match (value, &schema.kind) {
        (Proto::Bool(flag), _) => (*flag).into(),
        (Proto::I32(number), Type::Int8) => Value::Int8((*number).try_into().map_err(narrow)?),
        (Proto::I32(number), Type::Int16) => Value::Int16((*number).try_into().map_err(narrow)?),
        (Proto::I32(number), _) => (*number).into(),
        (Proto::I64(number), _) => (*number).into(),
        (Proto::U32(number), _) => i64::from(*number).into(),
        (Proto::U64(number), _) => number.cast_signed().into(),
        (Proto::F32(number), _) => (*number).into(),
        (Proto::F64(number), _) => (*number).into(),
        (Proto::String(text), _) => text.as_str().into(),
        (Proto::Bytes(bytes), _) => bytes.clone().into(),
        (Proto::EnumNumber(number), _) => match field.kind().as_enum().and_then(|choice| choice.get_value(*number)) {
            Some(known) => known.name().into(),
            None => number.to_string().into(),
        },
        (Proto::Message(message), _) => of_message(message, schema)?,
        (Proto::List(items), Type::Array(item)) => {
            Value::Array(items.iter().map(|value| of_value(field, value, item)).collect::<Result<_>>()?)
        }
        (_, Type::Map(keys, values)) => Value::Map(of_entries(field, value, keys, values)?),
        _ => return Err(Error::data("Connect has no type for this field")),
    })
}

/// The entries of a real map are sorted, because the decoder keeps no order.
fn of_entries(field: &FieldDescriptor, map: &Proto, keys: &Schema, values: &Schema) -> Result<Vec<(Value, Value)>> {
    let (key, value) = entry(field).ok_or_else(|| Error::data("the field is not a map"))?;
    if let Some(map) = map.as_map() {
        let mut entries: Vec<_> = map.iter().collect();
        entries.sort_by_key(|(key, _)| *key);
        let entries = entries.into_iter();
        return entries
            .map(|it| Ok((of_value(&key, &it.0.clone().into(), keys)?, of_value(&value, it.1, values)?)))
            .collect();
    }
    let entries = map.as_list().unwrap_or_default().iter().filter_map(Proto::as_message);
    entries.map(|entry| Ok((of_field(entry, &key, keys)?, of_field(entry, &value, values)?))).collect()
}
