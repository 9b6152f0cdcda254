//! `{"schema": …, "payload": …}`, which Connect's `JsonConverter` writes.

use data::json::{Scanner, Syntax};

/// A scanner for the JSON of a record.
pub fn scanner(text: &str) -> Scanner<'_> {
    Scanner::new(text, Syntax::Strict, data::json::MAX_DEPTH)
}

/// The schema of an envelope, and all text from its payload on.
/// `None` unless the first two members are `schema` and `payload`, in that order.
pub fn split_envelope(text: &str) -> Option<(&str, &str)> {
    let mut scanner = scanner(text);
    // `open` consumes the brace, and `more` a comma. Both return whether a member follows before `}`. `skip` returns
    // the text of a value.
    let has_schema = scanner.peek() == Some(b'{') && scanner.open(b'}').ok()? && scanner.name().ok()? == "schema";
    let schema = has_schema.then(|| scanner.skip().ok())??;
    (scanner.more(b'}').ok()? && scanner.name().ok()? == "payload").then(|| (schema, &text[scanner.position()..]))
}

/// The payload, if nothing but the envelope's end follows it.
/// `rest` is the second part of what `split_envelope` returns.
pub fn payload_of(rest: &str) -> Option<&str> {
    let mut scanner = scanner(rest);
    let payload = scanner.skip().ok()?;
    (rest[scanner.position()..].trim_ascii() == "}").then_some(payload)
}

/// Whether a text starts as an envelope does. It costs next to nothing for other JSON.
#[inline]
pub fn may_be_envelope(text: &str) -> bool {
    text.strip_prefix('{').is_some_and(|rest| rest.trim_ascii_start().starts_with("\"schema\""))
}

/// A record's key without its schema id or its envelope, so that the table row which the key identifies stays the
/// same when the key's schema changes. Any other key is returned unchanged.
pub fn key_payload(key: &[u8]) -> &[u8] {
    let in_envelope = || payload_of(split_envelope(std::str::from_utf8(key).ok()?)?.1);
    match key {
        // The Schema Registry's wire format is a zero byte, a schema id of four bytes, and a payload. Ids start at 1,
        // so a key that starts with five zeros is something else, such as a small big-endian `long`.
        [0, a, b, c, d, rest @ ..] if [*a, *b, *c, *d] != [0; 4] && !rest.is_empty() => rest,
        [b'{', ..] => in_envelope().map_or(key, str::as_bytes),
        _ => key,
    }
}
