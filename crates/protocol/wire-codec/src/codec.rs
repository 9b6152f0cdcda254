//! The building blocks of generated code, here and in other crates. Do not call them directly.

pub use std::result::Result;

pub use bytes::Bytes;
pub use types::{Str, Uuid};

pub use crate::api_key::ApiRow;
pub use crate::error::{DecodeError, EncodeError};
pub use crate::message::{Message, Request};
pub use crate::private_tags::Fixed;
#[cfg(any(test, feature = "arbitrary"))]
pub use crate::probe::Probe;
use crate::reader::MAX_TEXT_LENGTH;
pub use crate::reader::Reader;
pub use crate::records::Records;
#[cfg(any(test, feature = "arbitrary"))]
pub use crate::sampler::{Sample, Sampler};
pub use crate::unknown_tags::UnknownTags;
pub use crate::value::{TaggedStruct, Value, Writable};
pub use crate::writer::Writer;

/// The functions behind the accessors of private tagged fields.
pub mod private {
    pub use crate::private_tags::{bytes, data, fixed, set_bytes, set_data, set_fixed, text};
}

/// A field that the version lacks must have its default.
pub fn absent(is_default: bool, field: &'static str, version: i16) -> Result<(), EncodeError> {
    if is_default { Ok(()) } else { Err(EncodeError::FieldAbsent { field, version }) }
}

/// The bytes of these records that a writer copies into its buffer.
#[inline]
pub fn copied_bytes(records: Option<&Records>) -> usize {
    match records {
        Some(Records::Bytes(bytes)) if bytes.len() <= crate::writer::COPY_LIMIT => bytes.len(),
        _ => 0,
    }
}

/// Truncates an error message to the maximum length of a string on the wire.
pub fn words(text: &Option<Str>) -> Option<Str> {
    let cut = |text: &Str| Str::from(&text[..text.floor_char_boundary(MAX_TEXT_LENGTH)]);
    text.as_ref().map(|text| if text.len() > MAX_TEXT_LENGTH { cut(text) } else { text.clone() })
}

/// Decodes and drops.
pub fn decode_and_drop<M: Message>(bytes: Bytes, version: i16) -> Result<(), DecodeError> {
    M::from_bytes(bytes, version).map(drop)
}

/// `Message::decode` as a function.
pub fn decode<M: Message>(reader: &mut Reader, version: i16) -> Result<M, DecodeError> {
    M::decode(reader, version)
}

/// `Message::encode` as a function.
pub fn encode<M: Message>(message: &M, writer: &mut Writer, version: i16) -> Result<(), EncodeError> {
    message.encode(writer, version)
}
