//! A fast path for the schema's text in a SCHEMA record.
//!
//! The text is most of the record, and about every fifth character of an Avro schema is an escaped quote. `serde_json`
//! is slow with so many escapes. This module never rejects a record: without a result, the caller uses `serde_json`.

/// A record's value whose string after the first `"schema":` has been taken out.
pub(crate) struct Split {
    pub(crate) text: String,
    /// The value with an empty string in place of the text.
    pub(crate) rest: Vec<u8>,
    /// The index of that string in `rest`. The caller must check that the top-level member `schema` is there.
    pub(crate) position: usize,
}

pub(crate) fn split(value: &[u8]) -> Option<Split> {
    const NAME: &[u8] = br#""schema":"#;
    let after_name = &value[value.windows(NAME.len()).position(|window| window == NAME)? + NAME.len()..];
    let after_quote = after_name.strip_prefix(b" ").unwrap_or(after_name).strip_prefix(b"\"")?;
    let start = value.len() - after_quote.len();
    let (text, length) = unescape(after_quote)?;
    Some(Split { text, rest: [&value[..start], &after_quote[length..]].concat(), position: start - 1 })
}

/// The contents of a JSON string, and the index of its closing quote. `None` if it is invalid or has a rare escape.
fn unescape(escaped: &[u8]) -> Option<(String, usize)> {
    let (mut text, mut bytes) = (vec![0; escaped.len()], escaped.iter());
    for length in 0..text.len() {
        text[length] = match *bytes.next()? {
            b'\\' => match *bytes.next()? {
                literal @ (b'"' | b'\\') => literal,
                b'n' => b'\n',
                _ => return None,
            },
            b'"' => return Some((str::from_utf8(&text[..length]).ok()?.to_owned(), escaped.len() - bytes.len() - 1)),
            ..b' ' => return None,
            byte => byte,
        };
    }
    None
}
