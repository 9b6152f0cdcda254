//! Protobuf payloads to and from Protobuf's JSON mapping.

use std::io::{self, Write};

use prost_reflect::prost::Message;
use prost_reflect::{DynamicMessage, MessageDescriptor, SerializeOptions};
use serde_json::ser::Formatter;

use crate::DataError;
use crate::schema::limits::MAX_DATA_DEPTH;

/// Names are those of the schema and 64-bit integers are numbers, as in the other two formats.
const OPTIONS: SerializeOptions =
    SerializeOptions::new().use_proto_field_name(true).stringify_64_bit_integers(false).skip_default_fields(false);

pub(crate) fn to_json(
    message: &MessageDescriptor,
    payload: &[u8],
    max_bytes: usize,
    out: &mut Vec<u8>,
) -> Result<(), DataError> {
    let message = DynamicMessage::decode(message.clone(), payload).map_err(DataError::new)?;
    let output = Output { limit: out.len() + max_bytes, max_bytes, out };
    let mut serializer = serde_json::Serializer::with_formatter(output, Depth(0));
    message.serialize_with_options(&mut serializer, &OPTIONS).map_err(DataError::new)
}

pub(crate) fn encode_json(message: &MessageDescriptor, json: &str, out: &mut Vec<u8>) -> Result<(), DataError> {
    let mut deserializer = serde_json::Deserializer::from_str(json);
    let message = DynamicMessage::deserialize(message.clone(), &mut deserializer).map_err(DataError::new)?;
    deserializer.end().map_err(DataError::new)?;
    message.encode(out).map_err(DataError::new)
}

struct Output<'a> {
    out: &'a mut Vec<u8>,
    limit: usize,
    max_bytes: usize,
}

impl Write for Output<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.out.len() > self.limit {
            return Err(io::Error::other(format!("the JSON text exceeds the limit of {} bytes", self.max_bytes)));
        }
        self.out.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Limits nesting while printing. Each `Any` is decoded separately, so the decoder's own limit does not cover them.
struct Depth(usize);

impl Formatter for Depth {
    fn begin_object<W: Write + ?Sized>(&mut self, writer: &mut W) -> io::Result<()> {
        self.0 += 1;
        if self.0 > MAX_DATA_DEPTH {
            return Err(io::Error::other(format!("the value nests deeper than the limit of {MAX_DATA_DEPTH}")));
        }
        writer.write_all(b"{")
    }

    fn end_object<W: Write + ?Sized>(&mut self, writer: &mut W) -> io::Result<()> {
        self.0 -= 1;
        writer.write_all(b"}")
    }
}
