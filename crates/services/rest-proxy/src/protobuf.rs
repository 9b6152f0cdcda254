//! Protobuf's own JSON mapping with default values, which Confluent's proxy returns: names in camel case, and 64-bit
//! numbers as strings. The codec in `formats` prefers the names and numbers of the schema.

use std::io::{self, Write};

use formats::DataError;
use prost_reflect::{DynamicMessage, MessageDescriptor, SerializeOptions};

/// Default values let a small payload expand. This limits the result for one key or value.
const MAX_OUTPUT_BYTES: usize = 16 << 20;

/// Appends a payload as JSON.
pub(crate) fn decode(descriptor: &MessageDescriptor, payload: &[u8], out: &mut Vec<u8>) -> Result<(), DataError> {
    let message = DynamicMessage::decode(descriptor.clone(), payload).map_err(DataError::new)?;
    let mut serializer = serde_json::Serializer::new(Limited { limit: out.len() + MAX_OUTPUT_BYTES, out });
    let options = SerializeOptions::new().skip_default_fields(false);
    message.serialize_with_options(&mut serializer, &options).map_err(DataError::new)
}

/// A writer that fails once `out` is longer than `limit`.
struct Limited<'a> {
    out: &'a mut Vec<u8>,
    limit: usize,
}

impl Write for Limited<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.out.len() > self.limit {
            return Err(io::Error::other(format!("the value expands to more than {MAX_OUTPUT_BYTES} bytes")));
        }
        self.out.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
