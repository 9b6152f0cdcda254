//! `Message`: a top-level struct of the schema, with its own name and versions. `Request`: a message that has a
//! response.

use std::fmt::Debug;
use std::ops::RangeInclusive;

use bytes::Bytes;

use crate::ApiKey;
use crate::error::{DecodeError, EncodeError};
use crate::reader::Reader;
use crate::value::Value;
use crate::writer::Writer;

/// The initial capacity of a message's buffer. Most messages fit.
const TYPICAL_SIZE: usize = 256;

/// A message of the schema.
pub trait Message: Value + Default + Clone + PartialEq + Debug + Send + Sync + 'static {
    /// The name in the schema.
    const NAME: &str;
    /// The versions it has.
    const VERSIONS: RangeInclusive<i16>;
    /// The first version with compact lengths and tagged fields.
    const FLEXIBLE_SINCE: Option<i16>;

    /// Whether this version has compact lengths and tagged fields.
    fn is_flexible(version: i16) -> bool {
        Self::FLEXIBLE_SINCE.is_some_and(|since| version >= since)
    }

    /// The throttle time, or 0 if the message has no such field.
    fn throttle_time_ms(&self) -> i32 {
        0
    }

    /// Sets the throttle time, if the message has such a field.
    fn set_throttle_time_ms(&mut self, _ms: i32) {}

    /// Visits every non-zero error code of a response, at any level: request, topic or partition.
    fn each_error(&self, _see: &mut dyn FnMut(i16)) {}

    /// Decodes the message at the reader's position, and leaves any following bytes unread.
    fn decode(reader: &mut Reader, version: i16) -> Result<Self, DecodeError> {
        if !Self::VERSIONS.contains(&version) {
            return Err(DecodeError::UnsupportedVersion { message: Self::NAME, version });
        }
        reader.set_flexible(Self::is_flexible(version));
        Self::read(reader, version)
    }

    /// Writes the message.
    fn encode(&self, writer: &mut Writer, version: i16) -> Result<(), EncodeError> {
        if !Self::VERSIONS.contains(&version) {
            return Err(EncodeError::UnsupportedVersion { message: Self::NAME, version });
        }
        writer.set_flexible(Self::is_flexible(version));
        self.write(writer, version)
    }

    /// The message in one buffer.
    fn to_bytes(&self, version: i16) -> Result<Bytes, EncodeError> {
        let mut writer = Writer::with_capacity(TYPICAL_SIZE);
        self.encode(&mut writer, version)?;
        writer.into_bytes()
    }

    /// Reads a message that takes all of these bytes.
    fn from_bytes(bytes: Bytes, version: i16) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(bytes);
        let message = Self::decode(&mut reader, version)?;
        reader.finish()?;
        Ok(message)
    }
}

/// A request and the type of its response. Both have the same versions.
pub trait Request: Message {
    /// The response type.
    type Response: Message;
    /// The API, or a stand-in if `ApiKey` lacks it. [`Api::of`](crate::Api::of) is always exact.
    const API: ApiKey;
    /// The number on the wire. It differs from that of `API` for a request without a variant of its own.
    const CODE: i16 = Self::API.code();
}
