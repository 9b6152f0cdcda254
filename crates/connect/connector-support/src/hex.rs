//! Bytes as hexadecimal text.

use data_encoding::{HEXLOWER, HEXLOWER_PERMISSIVE};

/// In lower case.
pub fn hex(bytes: &[u8]) -> String {
    HEXLOWER.encode(bytes)
}

/// Reads digits of either case.
pub fn unhex(digits: &str) -> Option<Vec<u8>> {
    HEXLOWER_PERMISSIVE.decode(digits.as_bytes()).ok()
}

/// Writes the UTF-16 units of each letter that is not kept as `_uXXXX`. Like Debezium, it pads only one or two digits.
pub fn escape_unicode(name: &str, keeps: impl Fn(char) -> bool) -> String {
    let escape = |unit: u16| match char::from_u32(unit.into()).filter(|letter| keeps(*letter)) {
        Some(letter) => letter.to_string(),
        None => format!("_u{}{unit:x}", if unit < 0x100 { "00" } else { "" }),
    };
    name.encode_utf16().map(escape).collect()
}
