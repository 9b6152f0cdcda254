//! Functions of text, other than regular expressions.

use std::borrow::Cow;
use std::sync::Arc;

use rusqlite::Connection;

use super::Outcome;
use crate::Value;
use crate::conversion::ByteText;
use crate::session::Session;

pub(super) fn register(connection: &Connection, session: &Arc<Session>) -> rusqlite::Result<()> {
    // The range is the allowed numbers of arguments, and a null argument gives null. With `add_tolerant`, an invalid
    // value gives null and a warning if the query tolerates such values.
    super::add_tolerant(connection, session.clone(), "from_base64", 1..=1, |arguments| {
        let bytes = ByteText::Base64.decode_text(&text(&arguments[0])?);
        bytes.map(Value::Bytes).ok_or_else(|| "a value is not in Base64".to_owned())
    })?;
    super::add(connection, "split_part", 3..=3, split_part)
}

/// An argument that must be text. A number stands for its digits.
pub(super) fn text(value: &Value) -> Result<Cow<'_, str>, String> {
    match value {
        Value::Text(text) => Ok(Cow::Borrowed(text)),
        Value::Bytes(_) => Err("a value is binary, not text; CAST(… AS TEXT) reads it as text".to_owned()),
        other => Ok(Cow::Owned(other.text().unwrap_or_default())),
    }
}

/// `split_part(TEXT, SEPARATOR, NUMBER)`: the part with this number, counted from 1, or from the end if it is negative.
/// As in PostgreSQL, an empty separator splits nothing, and a part that does not exist is empty.
fn split_part(arguments: &[Value]) -> Outcome {
    let input = text(&arguments[0])?;
    let separator = text(&arguments[1])?;
    let number = match arguments[2] {
        Value::Integer(number) if number != 0 => number,
        _ => return Err("the third argument is an integer; the first part is 1, and the last is -1".to_owned()),
    };

    let parts = || input.splitn(if separator.is_empty() { 1 } else { usize::MAX }, &*separator);
    // A search from the end would find other parts if separators overlap, so a negative number counts the parts first.
    let index = if number > 0 { number - 1 } else { parts().count() as i64 + number };
    let part = usize::try_from(index).ok().and_then(|index| parts().nth(index));
    Ok(Value::Text(part.unwrap_or("").to_owned()))
}
