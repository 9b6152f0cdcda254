//! Partition values in manifests, and their bounds in manifest lists.

use formats::avro::binary::{write_bytes, write_long};
use serde_json::{Value as Json, json};

use super::{Entry, PartitionSummary};
use crate::avro::{Value, write_optional};
use crate::data_file::widen_decimal;
use crate::metadata::{Metadata, PartitionField, PartitionSpec};
use crate::partition::{Transform, shortest_bytes};
use crate::{Error, Kind, Partition, PartitionValue, Result, Schema};

/// A spec with the type of each field's values.
pub(crate) struct TypedSpec<'a> {
    pub(super) spec: &'a PartitionSpec,
    kinds: Vec<Kind>,
}

impl<'a> TypedSpec<'a> {
    /// `schema` is that of the new snapshot. The column of an earlier spec may be only in an earlier schema.
    pub(crate) fn new(metadata: &'a Metadata, spec_id: i32, schema: &Json) -> Result<TypedSpec<'a>> {
        let spec = metadata.spec_with_id(spec_id)?;
        let kind = |field: &PartitionField| {
            let schemas = [schema].into_iter().chain(metadata.schemas.iter().rev());
            // The type of the field's source column, from the newest schema that has it.
            let mut sources =
                schemas.filter_map(|schema| Some(Schema::from_json(schema).ok()?.root().find(field.source_id)?.kind));
            let transform = Transform::parse(&field.transform)?;
            // Most transforms have one result type, whatever the type of a column that is gone.
            // They all accept a timestamp, which therefore stands in for the column.
            let needs_source = matches!(transform, Transform::Identity | Transform::Truncate(_));
            transform.result(sources.next().or((!needs_source).then_some(Kind::TimestampTz))?)
        };
        let unsupported =
            |field: &PartitionField| Error::Invalid(format!("the partition field {} is not supported", field.name));
        let kinds = spec.fields.iter().map(|field| kind(field).ok_or_else(|| unsupported(field)));
        Ok(TypedSpec { spec, kinds: kinds.collect::<Result<_>>()? })
    }

    /// The fields of the Avro record.
    pub(super) fn avro_fields(&self) -> Vec<Json> {
        let field = |(field, kind): (&PartitionField, &Kind)| {
            super::optional(field.field_id, &avro_name(&field.name), avro_type(*kind, field.field_id))
        };
        self.spec.fields.iter().zip(&self.kinds).map(field).collect()
    }

    /// Appends a file's partition as the Avro record of `avro_fields`. Fails if a value does not have its field's type.
    pub(super) fn write(&self, out: &mut Vec<u8>, partition: &Partition) -> Result<()> {
        let invalid = || Error::invalid("a file's partition does not have the types of its spec");
        if partition.values.len() != self.kinds.len() {
            return Err(invalid());
        }
        for (value, kind) in partition.values.iter().zip(&self.kinds) {
            let mut encoded = Vec::new();
            match (value, *kind) {
                (PartitionValue::Null, _) => {}
                // `Long` holds booleans, integers, dates and times. `Bytes` holds the types for which `has_bytes` is
                // true. Avro encodes an int like a long.
                (PartitionValue::Long(flag), Kind::Boolean) => encoded.push((*flag != 0).into()),
                (PartitionValue::Long(number), kind) if !kind.has_bytes() => write_long(&mut encoded, *number),
                (PartitionValue::Bytes(bytes), Kind::String | Kind::Binary) => write_bytes(&mut encoded, bytes),
                (PartitionValue::Bytes(bytes), Kind::Decimal { precision, .. }) => {
                    // The bytes are a big-endian two's complement number of any length. `widen_decimal` sign-extends it
                    // to 16 bytes, and fails if it cannot. Avro's fixed type has only the bytes that the precision
                    // needs.
                    encoded.extend(&widen_decimal(bytes).ok_or_else(invalid)?[16 - Kind::decimal_bytes(precision)..]);
                }
                (PartitionValue::Bytes(bytes), Kind::Uuid) if bytes.len() == 16 => encoded.extend(&**bytes),
                (PartitionValue::Bytes(bytes), Kind::Fixed(size)) if bytes.len() == usize::from(size) => {
                    encoded.extend(&**bytes)
                }
                _ => return Err(invalid()),
            }
            // Each field is a union of null and its type.
            write_optional(out, (*value != PartitionValue::Null).then_some(encoded), |out, encoded| {
                out.extend(encoded)
            });
        }
        Ok(())
    }

    /// For each partition field, whether one of the entries has a null in it, and the bounds of the other values.
    /// The entries must have passed [`TypedSpec::write`].
    pub(super) fn summarize(&self, entries: &[Entry]) -> Vec<PartitionSummary> {
        let summarize = |(index, kind): (usize, &Kind)| {
            let values = || entries.iter().map(move |entry| &entry.file.partition.values[index]);
            let bounds = || values().filter_map(|value| bound(value, *kind));
            PartitionSummary {
                has_null: values().any(|value| *value == PartitionValue::Null),
                // Partitioning by a float is not supported, so no value is NaN.
                has_nan: Some(false),
                bounds: [bounds().min(), bounds().max()].map(|bound| bound.map(|(_, bytes)| bytes)),
            }
        };
        self.kinds.iter().enumerate().map(summarize).collect()
    }
}

/// A value's sort key: a number, and the value's single-value serialization. The number is 0 for a value that sorts by
/// its bytes. `None` for a null.
fn bound(value: &PartitionValue<'_>, kind: Kind) -> Option<(i128, Vec<u8>)> {
    Some(match (value, kind) {
        (PartitionValue::Null, _) => return None,
        (PartitionValue::Long(number), _) => {
            let length = match kind {
                Kind::Boolean => 1,
                Kind::Int | Kind::Date => 4,
                _ => 8,
            };
            ((*number).into(), number.to_le_bytes()[..length].to_vec())
        }
        (PartitionValue::Bytes(bytes), Kind::Decimal { .. }) => {
            let number = i128::from_be_bytes(widen_decimal(bytes)?);
            (number, shortest_bytes(number))
        }
        (PartitionValue::Bytes(bytes), _) => (0, bytes.to_vec()),
    })
}

/// Converts the record `partition` of a manifest entry. `None` if it is not a record.
pub(super) fn read(record: &Value<'_>, spec_id: i32) -> Option<Partition> {
    let Value::Record(fields) = record else { return None };
    let value = |(_, value): &(&str, Value<'_>)| match value {
        Value::Long(number) => PartitionValue::Long(*number),
        Value::Bytes(bytes) => PartitionValue::Bytes(bytes.to_vec().into()),
        _ => PartitionValue::Null,
    };
    Some(Partition { spec_id, values: fields.iter().map(value).collect() })
}

/// Avro allows only letters, digits and `_`, and no digit first. Readers match the fields by their ids.
/// Any other character is escaped with its code point.
fn avro_name(name: &str) -> String {
    let mut escaped = String::from(if name.starts_with(|first: char| first.is_ascii_digit()) { "_" } else { "" });
    for letter in name.chars() {
        if letter.is_ascii_alphanumeric() || letter == '_' {
            escaped.push(letter);
        } else {
            escaped += &format!("_x{:X}", u32::from(letter));
        }
    }
    escaped
}

/// The type that the specification's appendix A gives a primitive.
fn avro_type(kind: Kind, field_id: i32) -> Json {
    // Avro requires a unique name for each fixed type.
    let name = format!("fixed_{field_id}");
    match kind {
        Kind::Date => json!({"type": "int", "logicalType": "date"}),
        Kind::Time => json!({"type": "long", "logicalType": "time-micros"}),
        Kind::Timestamp | Kind::TimestampTz => {
            json!({"type": "long", "logicalType": "timestamp-micros", "adjust-to-utc": kind == Kind::TimestampTz})
        }
        Kind::Decimal { precision, scale } => json!({
            "type": "fixed", "name": name, "size": Kind::decimal_bytes(precision),
            "logicalType": "decimal", "precision": precision, "scale": scale,
        }),
        Kind::Uuid => json!({"type": "fixed", "name": name, "size": 16, "logicalType": "uuid"}),
        Kind::Fixed(size) => json!({"type": "fixed", "name": name, "size": size}),
        Kind::Binary => "bytes".into(),
        _ => kind.name().into(),
    }
}
