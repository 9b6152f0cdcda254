//! Records of the coordinators' logs. A key is an `int16` record type followed by its fields. A value is an `int16`
//! version followed by its fields. A key without a value is a tombstone.

use bytes::Bytes;
use wire::{DecodeError, EncodeError, Message, Reader, Writer};

use crate::{
    GroupMetadataValue, GroupRecordKey, GroupRecordValue, OffsetCommitValue, RecordError, ShareRecordKey,
    ShareRecordValue, TransactionLogValue, TransactionRecordKey, TransactionRecordValue,
};

/// The initial capacity of a record's buffer. Most keys and values fit.
const TYPICAL_SIZE: usize = 128;
/// All keys have this version and no other.
const KEY_VERSION: i16 = 0;

/// The key of a kind of record.
pub trait CoordinatorKey: Message {
    /// The record type.
    const NUMBER: i16;
}

/// The value of a kind of record.
pub trait CoordinatorValue: Message {
    /// The record type, which is stored in the key.
    const NUMBER: i16;
}

/// The bytes of a key.
pub fn encode_key<K: CoordinatorKey>(key: &K) -> Result<Bytes, EncodeError> {
    numbered(K::NUMBER, |writer| key.encode(writer, KEY_VERSION))
}

/// The bytes of a value in this version.
pub fn encode_value<V: CoordinatorValue>(value: &V, version: i16) -> Result<Bytes, EncodeError> {
    numbered(version, |writer| value.encode(writer, version))
}

/// Decodes a value whose record type the caller already knows.
pub fn decode_value<V: CoordinatorValue>(bytes: Bytes) -> Result<V, DecodeError> {
    let (version, mut reader) = open(bytes)?;
    let value = V::decode(&mut reader, version)?;
    reader.finish()?;
    Ok(value)
}

/// Encodes an `int16`, which is a key's record type or a value's version, and then the fields.
fn numbered(number: i16, fields: impl FnOnce(&mut Writer) -> Result<(), EncodeError>) -> Result<Bytes, EncodeError> {
    let mut writer = Writer::with_capacity(TYPICAL_SIZE);
    writer.raw(&number.to_be_bytes());
    fields(&mut writer)?;
    writer.into_bytes()
}

/// Returns the leading `int16`, and a reader positioned at the fields.
fn open(bytes: Bytes) -> Result<(i16, Reader), DecodeError> {
    let mut reader = Reader::new(bytes);
    let number = i16::from_be_bytes(reader.fixed()?);
    Ok((number, reader))
}

/// Implements the codec of one log's keys and values, which the record type in the key distinguishes.
macro_rules! log {
    ($key:ident, $value:ident) => {
        impl $key {
            /// The bytes of the key.
            pub fn to_bytes(&self) -> Result<Bytes, EncodeError> {
                numbered(self.number(), |writer| self.write(writer, KEY_VERSION))
            }

            /// Reads a key; the fields of an unknown kind are left unread.
            pub fn from_bytes(bytes: Bytes) -> Result<$key, DecodeError> {
                let (number, mut reader) = open(bytes)?;
                match $key::read(number, &mut reader, KEY_VERSION)? {
                    Some(key) => reader.finish().map(|()| key),
                    None => Ok($key::Unknown(number)),
                }
            }
        }

        impl $value {
            /// The bytes of the value in this version.
            pub fn to_bytes(&self, version: i16) -> Result<Bytes, EncodeError> {
                numbered(version, |writer| self.write(writer, version))
            }

            /// Reads the value of a record whose key has this number.
            pub fn from_bytes(number: i16, bytes: Bytes) -> Result<$value, RecordError> {
                let (version, mut reader) = open(bytes)?;
                let value = $value::read(number, &mut reader, version)?;
                let value = value.ok_or(RecordError::UnknownType(u32::from(number as u16)))?;
                reader.finish()?;
                Ok(value)
            }
        }
    };
}

log!(GroupRecordKey, GroupRecordValue);
log!(TransactionRecordKey, TransactionRecordValue);
log!(ShareRecordKey, ShareRecordValue);

impl OffsetCommitValue {
    /// The version to write: 1 if the offset has an expiry time, which no other version supports, and otherwise the
    /// newest.
    pub const fn written_version(&self) -> i16 {
        if self.expire_timestamp == -1 { 4 } else { 1 }
    }
}

impl GroupMetadataValue {
    /// The version that is written: the newest that releases without tagged fields can read.
    pub const WRITTEN_VERSION: i16 = 3;
}

impl TransactionLogValue {
    /// The version that is written at this level of `transaction.version`.
    pub const fn written_version(transaction_version_level: i16) -> i16 {
        if transaction_version_level >= 1 { 1 } else { 0 }
    }
}
