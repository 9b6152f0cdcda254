//! Follows a path through JSON text without building a tree. It does not validate the parts that it skips.

use std::borrow::Cow;

use data::json::{string_length, value_length};

/// One step of a path.
#[derive(Clone, Debug)]
pub(super) enum Step {
    Member(String),
    /// Every member with this name. `Member` stops at the first.
    Members(String),
    Index(usize),
    /// Every item of an array, or every member of an object.
    Every,
}

/// Gets the JSON text of a value.
type Predicate<'a, 'j> = &'a mut dyn FnMut(&'j [u8]) -> bool;

/// Whether a value that `path` selects in `json` satisfies `predicate`.
pub(super) fn any<'j>(json: &'j [u8], path: &[Step], predicate: Predicate<'_, 'j>) -> bool {
    search(json.trim_ascii_start(), path, predicate).is_some()
}

/// Returns `Some` if a value that `path` selects satisfies `predicate`. `None` stands both for no match and for
/// malformed JSON. `json` starts with the value that `path` is applied to, and may continue after it.
fn search<'j>(json: &'j [u8], path: &[Step], predicate: Predicate<'_, 'j>) -> Option<()> {
    let Some((step, path)) = path.split_first() else {
        let (value, _) = split_value(json)?;
        return predicate(value).then_some(());
    };
    // A step selects nothing in a scalar, or in a container of the wrong kind.
    let is_object = match (json.first()?, step) {
        (b'{', Step::Member(_) | Step::Members(_) | Step::Every) => true,
        (b'[', Step::Index(_) | Step::Every) => false,
        _ => return None,
    };

    let mut rest = json[1..].trim_ascii_start();
    let mut index = 0;
    // Each pass handles one member or item, with `rest` at its value. Without a comma after it, the search has failed.
    loop {
        let mut name = &[][..];
        if is_object {
            (name, rest) = split_value(rest)?;
            rest = rest.strip_prefix(b":")?.trim_ascii_start();
        }
        match step {
            Step::Member(wanted) if *unquote(name) == *wanted.as_bytes() => return search(rest, path, predicate),
            Step::Members(wanted)
                if *unquote(name) == *wanted.as_bytes() && search(rest, path, predicate).is_some() =>
            {
                return Some(());
            }
            Step::Index(wanted) if *wanted == index => return search(rest, path, predicate),
            Step::Every if search(rest, path, predicate).is_some() => return Some(()),
            _ => {}
        }
        rest = split_value(rest)?.1.strip_prefix(b",")?.trim_ascii_start();
        index += 1;
    }
}

/// The name of a member, and the JSON text of its value.
pub(crate) type Member<'a> = (Cow<'a, [u8]>, &'a [u8]);

/// The members of an object, in their order. `None` for any other value.
pub fn members(json: &[u8]) -> Option<Vec<Member<'_>>> {
    let mut rest = json.trim_ascii_start().strip_prefix(b"{")?.trim_ascii_start();
    let mut members = Vec::new();
    while !rest.starts_with(b"}") {
        let (name, after_name) = split_value(rest)?;
        let (value, after_value) = split_value(after_name.strip_prefix(b":")?.trim_ascii_start())?;
        members.push((unquote(name), value));
        rest = after_value.strip_prefix(b",").unwrap_or(after_value).trim_ascii_start();
    }
    Some(members)
}

/// The value at the start of `json`, and what follows it after any white space.
fn split_value(json: &[u8]) -> Option<(&[u8], &[u8])> {
    let length = value_length(json)?;
    Some((&json[..length], json[length..].trim_ascii_start()))
}

/// The content of a string, the text of any other value, or `None` for null.
pub(super) fn content(value: &[u8]) -> Option<Cow<'_, [u8]>> {
    (value != b"null").then(|| unquote(value))
}

/// Whether the bytes are one JSON value in UTF-8.
pub(super) fn is_valid(json: &[u8]) -> bool {
    str::from_utf8(json).is_ok_and(|text| serde_json::from_str::<serde::de::IgnoredAny>(text).is_ok())
}

/// The content of a string. Any other value is returned unchanged.
fn unquote(value: &[u8]) -> Cow<'_, [u8]> {
    match value {
        [b'"', content @ .., b'"'] if !content.contains(&b'\\') => Cow::Borrowed(content),
        [b'"', ..] => {
            // Only a string with escapes needs the parser. An invalid one keeps its quotes.
            serde_json::from_slice(value).map_or(Cow::Borrowed(value), |text: String| text.into_bytes().into())
        }
        _ => Cow::Borrowed(value),
    }
}

/// JSON text with the escapes in its strings replaced by their characters. `None` if there are none, or for other text.
pub(super) fn without_escapes(mut json: &[u8]) -> Option<Vec<u8>> {
    // The next two lines return early: for text that starts like no object, array or string, and for text without a
    // backslash.
    json.trim_ascii_start().first().filter(|first| b"{[\"".contains(first))?;
    memchr::memchr(b'\\', json)?;
    let mut text = Vec::with_capacity(json.len());
    while let Some(start) = memchr::memchr(b'"', json) {
        let Some(length) = string_length(&json[start..]) else { break };
        text.extend_from_slice(&json[..=start]);
        text.extend_from_slice(&unquote(&json[start..start + length]));
        text.push(b'"');
        json = &json[start + length..];
    }
    text.extend_from_slice(json);
    Some(text)
}
