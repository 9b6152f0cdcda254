//! A fast path for the schema's text in a SCHEMA record.
//!
//! The text is most of the record, and about every fifth character of an Avro schema is an escaped quote. `serde_json`
//! is slow with so many escapes. This module never rejects a record: without a result, the caller uses `serde_json`.

/// A word is the bytes of one `u64`, which `plain_bytes` examines at once.
const WORD: usize = 8;

/// A record's value whose string after the first `"schema":` has been taken out.
pub(crate) struct Split {
    pub(crate) text: String,
    /// The value with an empty string in place of the text.
    pub(crate) rest: Vec<u8>,
    /// The index of that string in `rest`. The caller must check that the top-level member `schema` is there.
    pub(crate) position: usize,
}

/// `None` if the value has no such string, or if `unescape` cannot handle it.
pub(crate) fn split(value: &[u8]) -> Option<Split> {
    const NAME: &[u8] = br#""schema":"#;
    let after_name = &value[value.windows(NAME.len()).position(|window| window == NAME)? + NAME.len()..];
    let after_quote = after_name.strip_prefix(b" ").unwrap_or(after_name).strip_prefix(b"\"")?;
    let start = value.len() - after_quote.len();
    let (text, length) = unescape(after_quote)?;
    Some(Split { text, rest: [&value[..start], &after_quote[length..]].concat(), position: start - 1 })
}

/// The contents of a JSON string, and the index of its closing quote. `escaped` starts after the opening quote.
/// `None` if the string is invalid, or has another escape than `\"`, `\\` or `\n`.
fn unescape(escaped: &[u8]) -> Option<(String, usize)> {
    // The spare word at the end lets the loop always copy a whole word.
    let mut text = vec![0; escaped.len() + WORD];
    let mut read = 0;
    let mut written = 0;
    loop {
        // A byte is plain unless it is a quote, a backslash or a control character. The whole word is copied, and later
        // writes replace what follows its leading plain bytes.
        let word = first_word(&escaped[read..]);
        text[written..written + WORD].copy_from_slice(&word);
        let plain = plain_bytes(word);
        read += plain;
        written += plain;
        if plain == WORD {
            continue;
        }
        // The zeros that pad the last word count as control characters, so a string without its closing quote ends in
        // `None`.
        text[written] = match escaped[read..] {
            [b'\\', literal @ (b'"' | b'\\'), ..] => literal,
            [b'\\', b'n', ..] => b'\n',
            [b'"', ..] => return Some((str::from_utf8(&text[..written]).ok()?.to_owned(), read)),
            _ => return None,
        };
        read += 2;
        written += 1;
    }
}

/// The first bytes, padded with zeros.
fn first_word(bytes: &[u8]) -> [u8; WORD] {
    bytes.first_chunk().copied().unwrap_or_else(|| std::array::from_fn(|index| *bytes.get(index).unwrap_or(&0)))
}

/// The number of bytes before the first quote, backslash or control character.
fn plain_bytes(word: [u8; WORD]) -> usize {
    let word = u64::from_le_bytes(word);
    let each = |byte: u8| u64::from_le_bytes([byte; WORD]);
    // A subtraction sets the top bit of the first byte that is below the limit. Its borrow affects only later bytes.
    let below = |word: u64, limit: u8| word.wrapping_sub(each(limit));
    // XOR turns a matching byte into zero, which is below 1.
    let special = below(word ^ each(b'"'), 1) | below(word ^ each(b'\\'), 1) | below(word, b' ');
    // `!word` leaves out the bytes from 0x80 on, which are plain parts of UTF-8. Without a special byte, the result is
    // 8.
    (special & !word & each(0x80)).trailing_zeros() as usize / 8
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_byte_is_classified_at_every_position() {
        for (byte, filler) in (0..=u8::MAX).flat_map(|byte| [b' ', b'#', b']', 0x80, 0xff].map(|it| (byte, it))) {
            for position in 0..WORD {
                let mut word = [filler; WORD];
                word[position] = byte;
                let is_special = matches!(byte, b'"' | b'\\' | ..b' ');
                assert_eq!(plain_bytes(word), if is_special { position } else { WORD }, "{word:?}");
            }
        }
    }
}
