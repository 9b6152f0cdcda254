//! Connect's values as Protobuf messages. Strings and bytes share the record's buffer.

use bytes::Bytes;
use data::{Decimal, Error, Logical, Loss, Result, Schema, Struct, Text, Type, Value, time};
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};

use super::from_protobuf::{entry, oneofs, plain_fields, wrapped};
use super::protobuf_schema::{TYPE, oneof_name, scrub_name};
use super::{Options, integer, mismatch, or_default};
use crate::DataError;
use crate::protobuf::binary::{Entry, Field, Message, Scalar, items, write_scalars};
use crate::protobuf::{check_numbers, has_presence};

const NANOS_PER_MS: i64 = 1_000_000;

type Read<T = Value> = std::result::Result<T, DataError>;
/// A field of a message with the value to write.
type Given<'a> = (FieldDescriptor, &'a Schema, &'a Value);

/// Appends `value` as the content of the message `kind`: a struct, a logical type, or a scalar in a wrapper.
///
/// Throughout this file, a change to a value is noted as a `Loss`, which the caller can collect to warn or to reject
/// the record.
pub(super) fn write(
    kind: &MessageDescriptor,
    schema: &Schema,
    value: &Value,
    options: Options,
    out: &mut Vec<u8>,
) -> Result<()> {
    let number = |number: i64| Scalar::Integer(number.into());
    // A logical type gives the values of the message's fields 1, 2, and so on.
    let values: &[Scalar<'_>] = match (kind.full_name(), value) {
        (_, Value::Struct(row)) => {
            let mut given = Vec::with_capacity(row.values.len());
            match_fields(kind, row, options, &mut given);
            return write_fields(kind, given, options, out);
        }
        // The precision 0 means any. Another value would change the bytes, and so the partition, of existing keys.
        ("confluent.type.Decimal", Value::Decimal(decimal)) => {
            &[Scalar::Bytes(decimal.unscaled()), number(0), number(decimal.scale().into())]
        }
        ("google.type.Date", Value::Date(days)) => {
            &time::date_of((*days).into()).ok_or_else(|| Error::data("the date is out of range"))?.map(number)
        }
        ("google.type.TimeOfDay", Value::Time(ms)) => {
            // The fields are hours, minutes, seconds and nanoseconds.
            &[ms / 3_600_000, ms / 60_000 % 60, ms / 1000 % 60, ms % 1000 * NANOS_PER_MS as i32]
                .map(|part| number(part.into()))
        }
        ("google.protobuf.Timestamp", Value::Timestamp(ms)) => {
            &[ms.div_euclid(1000), ms.rem_euclid(1000) * NANOS_PER_MS].map(number)
        }
        // Any other value needs one of Google's wrappers, and goes into its only field.
        (name, _) => {
            return write_field(&wrapped(kind).ok_or_else(|| mismatch(name, value))?, schema, value, options, out);
        }
    };
    write_scalars(kind, values, out).map_err(Error::data)
}

/// Appends each field of `row` to `given`, with the message's field of that name.
/// Skips the fields that the message lacks. Only a schema from the registry can lack some.
fn match_fields<'a>(kind: &MessageDescriptor, row: &'a Struct, options: Options, given: &mut Vec<Given<'a>>) {
    for (data::Field { name, schema }, value) in row.schema.fields().iter().zip(&row.values) {
        // With `scrubs_names`, a name also matches after the characters that Protobuf forbids have been replaced.
        let scrubbed = || options.scrubs_names.then(|| kind.get_field_by_name(&scrub_name(name)))?;
        match (value, kind.get_field_by_name(name).or_else(scrubbed)) {
            // A oneof is a nested struct in Connect, but its members are fields of the message itself.
            (Value::Struct(members), _) if oneof_name(schema).is_some() => match_fields(kind, members, options, given),
            (_, Some(field)) => given.push((field, schema, value)),
            (_, None) => Loss::DroppedField.note_if(!value.is_null()),
        }
    }
}

/// Appends the fields in the order of their numbers. A null takes its default, or leaves an optional field unset.
fn write_fields(
    kind: &MessageDescriptor,
    mut given: Vec<Given<'_>>,
    options: Options,
    out: &mut Vec<u8>,
) -> Result<()> {
    given.retain_mut(|(field, schema, value)| {
        *value = or_default(schema, value, options);
        let is_unset = value.is_null() && schema.optional;
        // Without presence, a reader cannot tell an unset field from an empty one or a zero.
        if is_unset && !has_presence(field) {
            if field.is_list() || field.is_map() { Loss::NullToEmpty.note() } else { Loss::NullToZero.note() }
        }
        !is_unset
    });

    given.sort_by_key(|(field, ..)| field.number());
    // This rejects duplicate fields, several members of a oneof, and missing required fields.
    check_numbers(kind, &given, |(field, ..)| field.number()).map_err(Error::data)?;
    given.iter().try_for_each(|(field, schema, value)| {
        write_field(field, schema, value, options, out)
            .map_err(|error| error.context(format_args!("the field {}", field.name())))
    })
}

/// Appends a singular field, a list or a map, with its keys.
fn write_field(
    descriptor: &FieldDescriptor,
    schema: &Schema,
    value: &Value,
    options: Options,
    out: &mut Vec<u8>,
) -> Result<()> {
    let field = Field::of(descriptor);
    match (value, &schema.kind) {
        _ if !field.is_repeated => {
            field.write([value], out, |value, out| write_item(&field.kind, schema, value, options, out))
        }
        (Value::Array(items), Type::Array(item)) if descriptor.is_list() => {
            field.write(items, out, |value, out| match value {
                Value::Null => Err(Error::data("a Protobuf list cannot hold null; leave the field out, or use Avro")),
                _ => write_item(&field.kind, item, value, options, out),
            })
        }
        (Value::Map(entries), Type::Map(keys, values)) => {
            let (key, item) = entry(descriptor).ok_or_else(|| mismatch("list", value))?;
            field.write(entries, out, |entry, out| {
                write_fields(
                    key.parent_message(),
                    vec![(key.clone(), keys, &entry.0), (item.clone(), values, &entry.1)],
                    options,
                    out,
                )
            })
        }
        _ => Err(mismatch("list", value)),
    }
}

/// Appends one value without a key or a length. Fails if the type cannot hold it.
fn write_item(kind: &Kind, schema: &Schema, value: &Value, options: Options, out: &mut Vec<u8>) -> Result<()> {
    let scalar = match (kind, value) {
        (Kind::Message(kind), _) => return write(kind, schema, value, options, out),
        // The string is a symbol, or the number that reading gives for an unknown one.
        (Kind::Enum(choice), Value::String(name)) => choice
            .get_value_by_name(name)
            .map(|symbol| symbol.number().into())
            .or_else(|| name.parse().ok())
            .map(Scalar::Integer),
        // Connect has no unsigned type. A negative number is no loss if it was read from such a field.
        (Kind::Uint64 | Kind::Fixed64, Value::Int64(number)) => {
            Loss::Unsigned.note_if(*number < 0 && !matches!(schema.parameter(TYPE), Some("uint64" | "fixed64")));
            Some(Scalar::Integer(number.cast_unsigned().into()))
        }
        (_, Value::Boolean(flag)) => Some(Scalar::Bool(*flag)),
        (_, Value::Float32(number)) => Some(Scalar::Float(*number)),
        (_, Value::Float64(number)) => Some(Scalar::Double(*number)),
        (_, Value::String(text)) => Some(Scalar::Text(text)),
        (_, Value::Bytes(bytes)) => Some(Scalar::Bytes(bytes)),
        (_, Value::Decimal(decimal)) => {
            Loss::DecimalScale.note();
            Some(Scalar::Bytes(decimal.unscaled()))
        }
        _ => integer(value).map(|number| Scalar::Integer(number.into())),
    };
    scalar.and_then(|scalar| scalar.write(kind, out)).ok_or_else(|| mismatch(&format!("{kind:?}"), value))
}

/// Reads a payload. `schema` must be the result of [`super::from_protobuf::schema`].
pub(super) fn read(kind: &MessageDescriptor, schema: &Schema, payload: &Bytes) -> Result<Value> {
    let value = Input(payload).message(kind, &Entry::of_payload(payload), schema);
    value.map_err(|error| Error::data(crate::Error::CorruptPayload(error)))
}

/// A payload. The schema, which is not recursive, limits the depth.
struct Input<'a>(&'a Bytes);

impl Input<'_> {
    /// Reads a message of the Protobuf type `kind` as a struct, as a logical type, or as the value of a wrapper such as
    /// `google.protobuf.Int32Value`, whichever `schema` is. The logical types are Connect's decimal, date, time and
    /// timestamp, and `write` names their Protobuf types.
    fn message(&self, kind: &MessageDescriptor, value: &[Entry<'_>], schema: &Schema) -> Read {
        // `value` has each occurrence in the payload of the field that holds this message. Protobuf merges them into
        // one message. The nesting depth is given as 0 at every level, because the schema already limits it.
        let message = Message::read(kind, value, 0)?;
        // Connect's schema has no fields for unknown fields or extensions.
        Loss::DroppedField.note_if(
            message.has_unknown() || kind.extensions().any(|extension| !message.get(extension.number()).is_empty()),
        );
        // Both closures take a field number, and read an unset field as 0. They return `i128`, so that the sums below
        // cannot overflow.
        let number = |field| message.integer(field).map(i128::from);
        // The field has nanoseconds, but Connect's times have only milliseconds.
        let millis = |field| {
            let nanos = message.integer(field)?;
            Loss::TruncatedTime.note_if(nanos % NANOS_PER_MS != 0);
            Read::Ok(i128::from(nanos / NANOS_PER_MS))
        };

        let value = match (schema.logical(), &schema.kind) {
            (_, Type::Struct(_)) => return self.structure(kind, &message, schema),
            (Some(Logical::Decimal(scale)), _) => {
                // Field 1 has the unscaled value as big-endian bytes, and field 3 has the scale. An unset field 1 is
                // empty, and means zero. `slice_ref` shares the payload's buffer instead of copying the bytes.
                let bytes = Some(self.0.slice_ref(message.bytes(1)?)).filter(|bytes| !bytes.is_empty());
                let decimal = Decimal::from_bytes(bytes.unwrap_or(Bytes::from_static(&[0])), number(3)? as i32);
                // The number keeps its own scale if the schema's would lose digits.
                decimal.ok().map(|decimal| decimal.with_scale(scale).unwrap_or(decimal).into())
            }
            (Some(Logical::Date), _) => {
                // The fields are the year, the month and the day.
                time::days_of([message.integer(1)?, message.integer(2)?, message.integer(3)?]).map(Value::Date)
            }
            // The fields are hours, minutes, seconds and nanoseconds.
            (Some(Logical::Time), _) => ((number(1)? * 3600 + number(2)? * 60 + number(3)?) * 1000 + millis(4)?)
                .try_into()
                .ok()
                .map(Value::Time),
            // The fields are seconds and nanoseconds.
            (Some(Logical::Timestamp), _) => (number(1)? * 1000 + millis(2)?).try_into().ok().map(Value::Timestamp),
            // A plain type comes from one of Google's wrappers, whose only field has the number 1.
            (None, _) => return self.item(&Field::numbered(kind, 1)?.kind, message.get(1), schema),
        };
        value.ok_or_else(|| DataError::new(format_args!("the {} is out of range", kind.full_name())))
    }

    /// Reads a struct, whose schema has a field for each oneof and then the other fields. An unset oneof is null.
    fn structure(&self, kind: &MessageDescriptor, message: &Message<'_>, schema: &Schema) -> Read {
        let mut values = Vec::with_capacity(schema.fields().len());
        for (oneof, union) in oneofs(kind).zip(schema.fields()) {
            let members = oneof
                .fields()
                .zip(union.schema.fields())
                .map(|(member, field)| self.field(message, &member, &field.schema));
            let members = members.collect::<Read<Vec<_>>>()?;
            let is_set = !members.iter().all(Value::is_null);
            values.push(is_set.then(|| Struct::new(union.schema.clone(), members)).into());
        }
        for (source, field) in plain_fields(kind).zip(&schema.fields()[values.len()..]) {
            values.push(self.field(message, &source, &field.schema).map_err(|error| error.within(&field.name))?);
        }
        Ok(Struct::new(schema.clone(), values).into())
    }

    /// Reads one field of `message`.
    fn field(&self, message: &Message<'_>, field: &FieldDescriptor, schema: &Schema) -> Read {
        let kind = field.kind();
        let value = message.get(field.number());
        match &schema.kind {
            // `items` decodes a packed list. Each item is passed on as a value with one occurrence.
            Type::Array(item) => items(&kind, value)?
                .chunks(1)
                .map(|element| self.item(&kind, element, item))
                .collect::<Read<_>>()
                .map(Value::Array),
            Type::Map(keys, values) => self.map(field, value, keys, values),
            // An unset field with presence is null if the schema allows that. In a map's entry, it means the default.
            _ if value.is_empty() && has_presence(field) && !field.parent_message().is_map_entry() => {
                Loss::NullToZero.note_if(!schema.optional);
                if schema.optional { Ok(Value::Null) } else { self.item(&kind, value, schema) }
            }
            _ => self.item(&kind, value, schema),
        }
    }

    /// Reads a Protobuf map, or a list of entries as Confluent's converter writes it. A map's entries are sorted,
    /// because writers keep no order, and of several with one key, the last counts. A list stays as it is.
    fn map(&self, field: &FieldDescriptor, value: &[Entry<'_>], keys: &Schema, values: &Schema) -> Read {
        let (key, item) = entry(field).ok_or_else(|| DataError::new("the field is not a map"))?;
        let read = |entry| {
            let entry = Message::read(key.parent_message(), entry, 0)?;
            Loss::DroppedField.note_if(entry.has_unknown());
            Ok((self.field(&entry, &key, keys)?, self.field(&entry, &item, values)?))
        };
        let mut entries = value.chunks(1).map(read).collect::<Read<Vec<_>>>()?;
        if field.is_map() {
            let number = |key: &Value| key.as_i64().unwrap_or((*key == Value::Boolean(true)).into());
            // After reversing, the stable sort puts the last entry of each key first, and `dedup_by` keeps that one.
            entries.reverse();
            entries.sort_by(|(a, _), (b, _)| (a.as_str(), number(a)).cmp(&(b.as_str(), number(b))));
            entries.dedup_by(|(a, _), (b, _)| a == b);
        }
        Ok(Value::Map(entries))
    }

    /// Reads one value that is not a list or a map.
    fn item(&self, kind: &Kind, value: &[Entry<'_>], schema: &Schema) -> Read {
        if let Kind::Message(kind) = kind {
            return self.message(kind, value, schema);
        }
        let narrow = |_| DataError::new(format_args!("the number does not fit the type {}", schema.kind.name()));
        Ok(match (Scalar::read(kind, value)?, &schema.kind) {
            // An enum is its symbol, or the text of an unknown number.
            (Scalar::Integer(number), Type::String) => {
                match kind.as_enum().and_then(|choice| choice.get_value(number as i32)) {
                    Some(known) => known.name().into(),
                    None => number.to_string().into(),
                }
            }
            (Scalar::Integer(number), Type::Int8) => Value::Int8(number.try_into().map_err(narrow)?),
            (Scalar::Integer(number), Type::Int16) => Value::Int16(number.try_into().map_err(narrow)?),
            (Scalar::Integer(number), Type::Int32) => Value::Int32(number.try_into().map_err(narrow)?),
            (Scalar::Integer(number), _) => {
                // A uint64 above `i64::MAX` keeps its bits and becomes negative.
                Loss::Unsigned.note_if(i64::try_from(number).is_err());
                Value::Int64(number as i64)
            }
            (Scalar::Bool(flag), _) => flag.into(),
            (Scalar::Float(number), _) => number.into(),
            (Scalar::Double(number), _) => number.into(),
            (Scalar::Text(text), _) => {
                Text::try_from(self.0.slice_ref(text.as_bytes())).map_err(DataError::new)?.into()
            }
            (Scalar::Bytes(bytes), _) => self.0.slice_ref(bytes).into(),
        })
    }
}
