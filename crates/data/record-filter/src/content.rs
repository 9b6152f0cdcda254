//! What the bytes of a key, a value or a header probably are: text, a binary integer, or other binary data.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

/// The integer that Kafka's `ShortSerializer`, `IntegerSerializer` or `LongSerializer` writes as these bytes.
pub fn integer(bytes: &[u8]) -> Option<i64> {
    match *bytes {
        [a, b] => Some(i16::from_be_bytes([a, b]).into()),
        [a, b, c, d] => Some(i32::from_be_bytes([a, b, c, d]).into()),
        _ => bytes.try_into().ok().map(i64::from_be_bytes),
    }
}

/// The same, unless the bytes are text.
pub fn binary_integer(bytes: &[u8]) -> Option<i64> {
    integer(bytes).filter(|_| str::from_utf8(bytes).is_err() || bytes.iter().any(is_control))
}

/// The bytes as text, or why they are binary.
pub fn printable(bytes: &[u8]) -> Result<&str, String> {
    let text = str::from_utf8(bytes).map_err(|error| format!("byte {} is not valid UTF-8", error.valid_up_to()))?;
    match bytes.iter().position(is_control) {
        Some(at) => Err(format!("byte {at} is a control character")),
        None => Ok(text),
    }
}

/// Whether it is a control character other than a tab or a line break.
fn is_control(byte: &u8) -> bool {
    *byte < b' ' && !matches!(byte, b'\t' | b'\n' | b'\r')
}

/// The bytes in JSON: null, a string, or `{"base64": "…"}` if they are not UTF-8.
pub fn as_json(bytes: Option<&[u8]>) -> Value {
    let Some(bytes) = bytes else { return Value::Null };
    str::from_utf8(bytes).map_or_else(|_| as_base64(bytes), Value::from)
}

/// The bytes as `{"base64": "…"}`.
pub fn as_base64(bytes: &[u8]) -> Value {
    json!({ "base64": STANDARD.encode(bytes) })
}
