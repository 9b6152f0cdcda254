//! JSON without a tree: compaction that keeps numbers and field order, and small request bodies.

use std::borrow::Cow;
use std::str::FromStr;

use data::json::{Scanner, Syntax, write_string};
use http_server::MAX_JSON_DEPTH;
use serde::de::{Deserialize, Deserializer, Error as _, IgnoredAny};
use serde_json::Value;

use crate::error::{Code, Error, Result};

pub(crate) fn scanner(text: &str) -> Scanner<'_> {
    Scanner::new(text, Syntax::Strict, MAX_JSON_DEPTH)
}

/// Runs `parse` again with the lenient syntax if the text is valid JSON after all. That lets a string keep half of a
/// surrogate pair, which JavaScript leaves when it shortens text.
pub(crate) fn with_lone_surrogates<T>(text: &str, parse: impl Fn(Syntax) -> Result<T>) -> Result<T> {
    parse(Syntax::Strict).or_else(|error| {
        match text.contains("\\u") && serde_json::from_str::<IgnoredAny>(text).is_ok() {
            true => parse(Syntax::Lenient),
            false => Err(error),
        }
    })
}

/// The text of a body, without a byte order mark.
pub(crate) fn utf8(bytes: &[u8]) -> Result<&str> {
    let text = str::from_utf8(bytes).map_err(|error| Code::BadRequest.with(format_args!("invalid JSON: {error}")))?;
    Ok(text.strip_prefix('\u{feff}').unwrap_or(text))
}

/// Appends `text`, which must be valid JSON, without the white space between its tokens. Strings get the escapes that
/// Confluent's proxy writes, so that a key has the same bytes and partition with both proxies.
pub(crate) fn compact(text: &str, out: &mut Vec<u8>) -> Result<()> {
    // Only white space, an escape, or a character above U+FFFF can make the output differ from the text. Such a
    // character starts with a byte from 0xF0 on, and is written as an escaped surrogate pair.
    let is_special = |byte: &u8| (*byte <= b' ') | (*byte == b'\\') | (*byte >= 0xF0);
    let mut rest = text;
    // A fold has no early exit, so the compiler checks many bytes at once.
    if text.as_bytes().iter().fold(false, |found, byte| found | is_special(byte)) {
        // White space is dropped between the strings, and each string is decoded and written again.
        while let Some(quote) = memchr::memchr(b'"', rest.as_bytes()) {
            out.extend(rest[..quote].bytes().filter(|byte| *byte > b' '));
            let mut string = scanner(&rest[quote..]);
            match string.string() {
                Ok(content) => write_string(out, &content),
                // The string has half of a surrogate pair, which only the lenient syntax accepts, and is copied as it
                // is. The 0 is the nesting limit, which a string does not need.
                Err(_) => {
                    string = Scanner::new(&rest[quote..], Syntax::Lenient, 0);
                    out.extend_from_slice(string.skip()?.as_bytes());
                }
            }
            rest = &rest[quote + string.position()..];
        }
        out.extend(rest.bytes().filter(|byte| *byte > b' '));
    } else {
        out.extend_from_slice(text.as_bytes());
    }
    Ok(())
}

/// The content of a JSON string. `what` describes the expected content.
pub(crate) fn string<'a>(text: &'a str, what: &str) -> Result<Cow<'a, str>> {
    scanner(text).string().map_err(|_| Code::BadRequest.with(format_args!("expected {what}")))
}

pub(crate) fn push_number(out: &mut Vec<u8>, number: impl itoa::Integer) {
    out.extend_from_slice(itoa::Buffer::new().format(number).as_bytes());
}

/// Parses text whose syntax and depth have been checked.
pub(crate) fn parse<'a, T: Deserialize<'a>>(text: &'a str) -> Result<T> {
    serde_json::from_str(text).map_err(invalid)
}

/// An unknown or missing field gets 422, and any other error 400.
#[cold]
fn invalid(error: serde_json::Error) -> Error {
    let text = error.to_string();
    let is_about_field = text.starts_with("unknown field") || text.starts_with("missing field");
    let code = if is_about_field { Code::Invalid } else { Code::BadRequest };
    code.with(format_args!("invalid request: {text:.300}"))
}

/// A scalar that may also be written as another kind, such as `"3"` for 3. Confluent's clients send both.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Loose<T>(pub(crate) T);

impl<'de, T: FromStr> Deserialize<'de> for Loose<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let raw = <&serde_json::value::RawValue>::deserialize(deserializer)?.get();
        let parsed = match raw.as_bytes().first() {
            Some(b'"') => scanner(raw).string().ok().and_then(|text| text.parse().ok()),
            // An array, an object or `null` is no scalar.
            Some(b'[' | b'{' | b'n') => None,
            _ => raw.parse().ok(),
        };
        // The message shows the type's name without its module path.
        let expected = std::any::type_name::<T>().rsplit(':').next().unwrap_or_default();
        parsed.map(Loose).ok_or_else(|| D::Error::custom(format_args!("expected a value of the type {expected}")))
    }
}

/// Adds the members of the object `more` to `object`.
pub(crate) fn merged(mut object: Value, more: Value) -> Value {
    if let (Value::Object(members), Value::Object(more)) = (&mut object, more) {
        members.extend(more);
    }
    object
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compaction_keeps_digits_and_order_and_normalizes_escapes() {
        for (text, expected) in [
            ("{\"b\":0.12345678901234567890,\"a\":1E400}", "{\"b\":0.12345678901234567890,\"a\":1E400}"),
            ("[ \"a\\ud83d\" ]", "[\"a\\ud83d\"]"),
            ("{ \"a b\" :\n[ 1 , \"c \\\" d\" ]\t}", "{\"a b\":[1,\"c \\\" d\"]}"),
            ("\"\\u00e9\\/\\u000a😀\"", "\"é/\\n\\uD83D\\uDE00\""),
        ] {
            let mut out = Vec::new();
            compact(text, &mut out).unwrap();
            assert_eq!(String::from_utf8(out).unwrap(), expected);
        }
    }
}
