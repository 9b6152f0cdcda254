//! Decodes records into field names and values, for tools that dump a log.
//!
//! The generated structs do not know their field names. This module reads the same schema (`schema/records.txt`) at run
//! time, so it shows a new field automatically.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use bytes::Bytes;
use schema::{Field, Kind, Message, Section, Type};
use types::{Str, Uuid};
use wire::{DecodeError, Reader};

use crate::error::RecordError;
use crate::frame;

/// A decoded value, with the names of its fields.
#[derive(Clone, Debug, PartialEq)]
pub enum Described {
    /// Null.
    Null,
    /// A boolean.
    Bool(bool),
    /// An integer.
    Int(i64),
    /// A floating-point number.
    Float(f64),
    /// A string.
    Text(Str),
    /// An id.
    Uuid(Uuid),
    /// Bytes.
    Bytes(Bytes),
    /// An array.
    List(Vec<Described>),
    /// A struct's fields in schema order. As in Kafka's JSON, names start with a lower-case letter.
    Fields(Vec<(String, Described)>),
}

/// A decoded record with its name and version.
#[derive(Clone, Debug, PartialEq)]
pub struct DescribedRecord {
    /// The name as the table writes it: "TopicRecord", "OffsetCommitKey".
    pub name: String,
    /// The record type.
    pub number: i16,
    /// The version.
    pub version: i16,
    /// Its fields.
    pub fields: Described,
}

/// A log whose records are described.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CoordinatorLog {
    /// `__consumer_offsets`.
    Groups,
    /// `__transaction_state`.
    Transactions,
    /// `__share_group_state`.
    Shares,
}

impl CoordinatorLog {
    fn topic(self) -> &'static str {
        match self {
            CoordinatorLog::Groups => "__consumer_offsets",
            CoordinatorLog::Transactions => "__transaction_state",
            CoordinatorLog::Shares => "__share_group_state",
        }
    }
}

/// The table, read once.
static SECTIONS: LazyLock<Vec<Section>> = LazyLock::new(|| {
    // The build script has parsed the same text, so this cannot fail.
    schema::parse(include_str!("../schema/records.txt")).unwrap_or_default()
});

/// The schema of a record by its kind and record type. `section` is a part of a heading in the table: the log's topic.
fn message(section: &str, kind: Kind, number: i16) -> Option<&'static Message> {
    let section = SECTIONS.iter().find(|candidate| candidate.title.contains(section))?;
    section.messages.iter().find(|message| message.kind == kind && message.number == Some(number))
}

/// Describes the value of a record of the metadata log.
pub fn describe_metadata(value: Bytes) -> Result<DescribedRecord, RecordError> {
    framed("__cluster_metadata", value)
}

/// Describes the value of a record of the tiering log.
pub fn describe_remote_log(value: Bytes) -> Result<DescribedRecord, RecordError> {
    framed("__remote_log_metadata", value)
}

/// Describes a value that starts with a frame: the frame version, the record type and the record version.
fn framed(section: &str, value: Bytes) -> Result<DescribedRecord, RecordError> {
    let (number, version, mut reader) = frame::open(value)?;
    // The records of the tiering log have the kind `Metadata` too.
    let message = message(section, Kind::Metadata, number).ok_or(RecordError::UnknownType(number as u32))?;
    described(message, number, version, &mut reader)
}

/// Describes the key of a record of a coordinator's log.
pub fn describe_key(log: CoordinatorLog, key: Bytes) -> Result<DescribedRecord, RecordError> {
    let mut reader = Reader::new(key);
    let number = i16::from_be_bytes(reader.fixed()?);
    let message = message(log.topic(), Kind::CoordinatorKey, number);
    let message = message.ok_or(RecordError::UnknownType(u32::from(number as u16)))?;
    // Keys have only one version, so the record type determines their format.
    described(message, number, message.versions.first, &mut reader)
}

/// Describes the value of a record whose key has this number.
pub fn describe_value(log: CoordinatorLog, number: i16, value: Bytes) -> Result<DescribedRecord, RecordError> {
    let mut reader = Reader::new(value);
    let version = i16::from_be_bytes(reader.fixed()?);
    let message = message(log.topic(), Kind::CoordinatorValue, number);
    let message = message.ok_or(RecordError::UnknownType(u32::from(number as u16)))?;
    described(message, number, version, &mut reader)
}

/// Decodes the rest of the reader as this message. Fails if the version is unknown or bytes are left.
fn described(
    message: &Message,
    number: i16,
    version: i16,
    reader: &mut Reader,
) -> Result<DescribedRecord, RecordError> {
    if !message.versions.contains(version) {
        return Err(RecordError::Version(version as u32));
    }
    reader.set_flexible(message.flexible.contains(version));
    let fields = fields(&message.fields, version, reader)?;
    reader.finish()?;
    Ok(DescribedRecord { name: message.name.clone(), number, version, fields })
}

/// Decodes one struct: its ordinary fields, then its tagged ones. The result omits absent and unknown tagged fields.
fn fields(table: &[Field], version: i16, reader: &mut Reader) -> Result<Described, DecodeError> {
    let in_version = || table.iter().filter(|field| field.versions.contains(version));
    let mut values: BTreeMap<&str, Described> = BTreeMap::new();
    for field in in_version().filter(|field| !field.tagged().contains(version)) {
        values.insert(&field.name, value(field, &field.kind, field.nullable.contains(version), version, reader)?);
    }

    // The closure returns false for a tag that it does not know. The call returns those tags, which are not shown.
    reader.tagged_fields(&mut |tag, reader| {
        let known = in_version()
            .find(|field| field.tag.is_some_and(|(number, versions)| number == tag && versions.contains(version)));
        let Some(field) = known else { return Ok(false) };
        let nullable = field.nullable.contains(version);
        // A nullable tagged struct starts with a varint that is 0 for null.
        if field.is_nullable_tagged_struct() && reader.unsigned_varint()? == 0 {
            values.insert(&field.name, Described::Null);
            return Ok(true);
        }
        // Its null marker has been read above, so `value` must not read another.
        let nullable = nullable && !field.is_nullable_tagged_struct();
        values.insert(&field.name, value(field, &field.kind, nullable, version, reader)?);
        Ok(true)
    })?;

    // This restores the order of the schema.
    let named = in_version().filter_map(|field| Some((lower_first(&field.name), values.remove(field.name.as_str())?)));
    Ok(Described::Fields(named.collect()))
}

/// Decodes one value. `kind` is the field's type, or the element type if the field is an array. `nullable` matters only
/// for a struct, which then starts with a byte that is negative for null.
fn value(
    field: &Field,
    kind: &Type,
    nullable: bool,
    version: i16,
    reader: &mut Reader,
) -> Result<Described, DecodeError> {
    Ok(match kind {
        Type::Bool => Described::Bool(reader.fixed::<1>()? != [0]),
        Type::Int8 => Described::Int(i64::from(i8::from_be_bytes(reader.fixed()?))),
        Type::Int16 => Described::Int(i64::from(i16::from_be_bytes(reader.fixed()?))),
        Type::Uint16 => Described::Int(i64::from(u16::from_be_bytes(reader.fixed()?))),
        Type::Int32 => Described::Int(i64::from(i32::from_be_bytes(reader.fixed()?))),
        Type::Uint32 => Described::Int(i64::from(u32::from_be_bytes(reader.fixed()?))),
        Type::Int64 => Described::Int(i64::from_be_bytes(reader.fixed()?)),
        Type::Float64 => Described::Float(f64::from_be_bytes(reader.fixed()?)),
        Type::Uuid => Described::Uuid(Uuid::from_bytes(reader.fixed()?)),
        // The length prefix of a string has 16 bits, and that of bytes or an array 32. In a flexible version, which
        // `described` has set in the reader, both are varints. `None` is null.
        Type::String => match reader.text_length()? {
            Some(length) => Described::Text(reader.text(length)?),
            None => Described::Null,
        },
        Type::Bytes | Type::Records => match reader.length()? {
            Some(length) => Described::Bytes(reader.take(length)?),
            None => Described::Null,
        },
        Type::Struct => {
            if nullable && (i8::from_be_bytes(reader.fixed()?)) < 0 {
                return Ok(Described::Null);
            }
            fields(&field.children, version, reader)?
        }
        Type::Array(element) => match reader.length()? {
            None => Described::Null,
            Some(count) => {
                // Every element takes at least one byte, so a larger count is invalid.
                if count > reader.remaining() {
                    return Err(DecodeError::CountBeyondInput(count));
                }
                let is_element_nullable = false;
                let elements = (0..count).map(|_| value(field, element, is_element_nullable, version, reader));
                Described::List(elements.collect::<Result<_, _>>()?)
            }
        },
    })
}

/// `brokerId` for `BrokerId`.
fn lower_first(name: &str) -> String {
    let mut letters = name.chars();
    letters.next().map(|first| first.to_ascii_lowercase()).into_iter().chain(letters).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::coordinator::{encode_key, encode_value};
    use crate::{OffsetCommitKey, OffsetCommitValue, PartitionChangeRecord, TopicRecord, metadata};

    fn names(described: &Described) -> Vec<&str> {
        match described {
            Described::Fields(fields) => fields.iter().map(|(name, _)| name.as_str()).collect(),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn metadata_records_have_names_and_values() {
        let record =
            TopicRecord { name: "orders".into(), topic_id: Uuid::from_bytes([7; 16]), ..TopicRecord::default() };
        let described = describe_metadata(metadata::encode_one(&record, 0).expect("valid")).expect("known");
        assert_eq!((described.name.as_str(), described.version), ("TopicRecord", 0));
        let expected = [
            ("name".to_owned(), Described::Text("orders".into())),
            ("topicId".to_owned(), Described::Uuid(Uuid::from_bytes([7; 16]))),
        ];
        assert_eq!(described.fields, Described::Fields(expected.to_vec()));
    }

    #[test]
    fn tagged_fields_are_there_when_they_were_written() {
        let record = PartitionChangeRecord { leader: 3, isr: Some(vec![3, 4]), ..PartitionChangeRecord::default() };
        let described = describe_metadata(metadata::encode_one(&record, 2).expect("valid")).expect("known");
        assert_eq!(names(&described.fields), ["partitionId", "topicId", "isr", "leader"]);
    }

    #[test]
    fn coordinator_records_are_identified_by_their_type() {
        let key = OffsetCommitKey { group: "g".into(), topic: "t".into(), partition: 2 };
        let described = describe_key(CoordinatorLog::Groups, encode_key(&key).expect("valid")).expect("known");
        assert_eq!(names(&described.fields), ["group", "topic", "partition"]);
        let value = OffsetCommitValue { offset: 9, ..OffsetCommitValue::default() };
        let bytes = encode_value(&value, 4).expect("valid");
        let described = describe_value(CoordinatorLog::Groups, described.number, bytes).expect("known");
        assert_eq!(described.version, 4);
        assert!(names(&described.fields).starts_with(&["offset", "leaderEpoch"]));
    }

    #[test]
    fn malformed_records_are_rejected() {
        assert!(describe_metadata(Bytes::from_static(&[1, 2, 0])).is_err());
        assert!(describe_metadata(Bytes::from_static(&[1, 200, 1, 0])).is_err());
        assert!(describe_key(CoordinatorLog::Groups, Bytes::from_static(&[0])).is_err());
        assert!(describe_value(CoordinatorLog::Transactions, 9, Bytes::from_static(&[0, 0])).is_err());
    }
}
