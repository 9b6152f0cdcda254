//! The Schema Registry's wire format, which tells a consumer the schema of a key or a value.
//!
//! ```text
//! in front of the payload    0x00, the id in 4 bytes big-endian, message indexes
//! or in a record header      0x01, the GUID in 16 bytes, message indexes
//! ```
//!
//! Only Protobuf has message indexes. They are the path to the message within its file.

use std::fmt;

use crate::avro::binary::{Reader, write_long};
use crate::schema::limits::MAX_PROTOBUF_NESTING;
use crate::{DataError, Error};

/// The record header that can hold the schema id of the key.
pub const KEY_HEADER: &str = "__key_schema_id";
/// The record header that can hold the schema id of the value.
pub const VALUE_HEADER: &str = "__value_schema_id";

/// The hash that identifies a schema in every context and registry. `Display` writes it as a UUID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Guid(pub [u8; 16]);

impl Guid {
    /// Parses the form that `Display` writes.
    pub fn parse(text: &str) -> Option<Self> {
        let digits = text.replace('-', "");
        let is_uuid =
            text.split('-').map(str::len).eq([8, 4, 4, 4, 12]) && digits.bytes().all(|c| c.is_ascii_hexdigit());
        u128::from_str_radix(&digits, 16).ok().filter(|_| is_uuid).map(|value| Self(value.to_be_bytes()))
    }
}

impl fmt::Display for Guid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hex = format!("{:032x}", u128::from_be_bytes(self.0));
        write!(f, "{}-{}-{}-{}-{}", &hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..])
    }
}

/// How a record names its schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SchemaId {
    /// By the id within a context.
    Id(i32),
    /// By the GUID.
    Guid(Guid),
}

impl SchemaId {
    /// Reads the id at the start of a record or of its header. Returns it with the bytes that follow.
    pub fn read(bytes: &[u8]) -> Result<(Self, &[u8]), Error> {
        let id = match bytes {
            [0, rest @ ..] => rest.split_first_chunk().map(|(id, rest)| (Self::Id(i32::from_be_bytes(*id)), rest)),
            [1, rest @ ..] => rest.split_first_chunk().map(|(guid, rest)| (Self::Guid(Guid(*guid)), rest)),
            [] => None,
            _ => return Err(Error::NotFramed("the magic byte is neither 0 nor 1")),
        };
        id.ok_or(Error::NotFramed("it is too short for a schema id"))
    }

    /// Appends the magic byte and the id.
    pub fn write(self, out: &mut Vec<u8>) {
        match self {
            Self::Id(id) => out.extend([0].into_iter().chain(id.to_be_bytes())),
            Self::Guid(guid) => out.extend([1].into_iter().chain(guid.0)),
        }
    }
}

impl fmt::Display for SchemaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Id(id) => write!(f, "id {id}"),
            Self::Guid(guid) => write!(f, "GUID {guid}"),
        }
    }
}

/// Whether a key or a value of unknown format seems to be in the wire format. `header` is the value of its
/// [`KEY_HEADER`] or [`VALUE_HEADER`].
pub fn seems_framed(bytes: &[u8], header: Option<&[u8]>) -> bool {
    // Small big-endian numbers are common as keys, and would be read as the id 0. So only ids from 1 on count.
    header.is_some() || matches!(SchemaId::read(bytes), Ok((SchemaId::Id(1..), _)))
}

/// Reads Protobuf's message indexes, which are zigzag varints after their count. Returns them with the bytes that
/// follow.
pub fn read_message_indexes(bytes: &[u8]) -> Result<(Vec<u32>, &[u8]), Error> {
    let mut reader = Reader::new(bytes);
    let mut next = || u32::try_from(reader.long().ok()?).ok();
    let indexes = match next() {
        // A count of 0 is the short form of `[0]`, the first message of the file.
        Some(0) => Some(vec![0]),
        // There is one index for each level of nested messages, so a valid count is within the limit on nesting.
        Some(count) if count as usize <= MAX_PROTOBUF_NESTING => (0..count).map(|_| next()).collect(),
        _ => None,
    };
    let indexes = indexes.ok_or_else(|| Error::CorruptPayload(DataError::new("the message indexes are invalid")))?;
    Ok((indexes, reader.rest()))
}

/// Appends Protobuf's message indexes as zigzag varints after their count. `[0]` is the single byte 0.
pub fn write_message_indexes(indexes: &[u32], out: &mut Vec<u8>) {
    let indexes = if indexes == [0] { &[] } else { indexes };
    write_long(out, indexes.len() as i64);
    for index in indexes.iter() {
        write_long(out, (*index).into());
    }
}
