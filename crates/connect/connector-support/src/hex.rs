//! Bytes as hexadecimal text.

/// In lower case.
pub fn hex(bytes: &[u8]) -> String {
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    digits.map(|digit| char::from(b"0123456789abcdef"[usize::from(digit)])).collect()
}

pub fn unhex(digits: &str) -> Option<Vec<u8>> {
    let digit = |byte: u8| char::from(byte).to_digit(16);
    let mut bytes = Vec::with_capacity(digits.len() / 2);
    for pair in digits.as_bytes().chunks(2) {
        bytes.push((digit(pair[0])? << 4 | digit(*pair.get(1)?)?) as u8);
    }
    Some(bytes)
}

/// Writes the UTF-16 units of each letter that is not kept as `_uXXXX`. Like Debezium, it pads only one or two digits.
pub fn escape_unicode(name: &str, keeps: impl Fn(char) -> bool) -> String {
    let escape = |unit: u16| match char::from_u32(unit.into()).filter(|letter| keeps(*letter)) {
        Some(letter) => letter.to_string(),
        None => format!("_u{}{unit:x}", if unit < 0x100 { "00" } else { "" }),
    };
    name.encode_utf16().map(escape).collect()
}
