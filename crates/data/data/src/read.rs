//! The headers with which change capture marks a new read of a table, after which a copy removes its other rows.
//!
//! Each row of the read, and each change that the read may lack, has [`PART_HEADER`] with the read's id. A tombstone with
//! [`END_HEADER`] then follows in every partition. The earlier rows of a copy whose last record has no such header are no
//! longer in the source. A *copy* is a table that a sink builds from the change events.

use std::fmt::{self, Display, Formatter};

use serde_json::{Value, json};

/// Its value is a [`Part`].
pub const PART_HEADER: &str = "__vltava.read";
/// Its value is an [`End`].
pub const END_HEADER: &str = "__vltava.read.end";
/// The key of the tombstone. A compacted topic rejects a record without a key.
pub const END_KEY: &str = "__vltava.read";

/// How a change event relates to a new read of its table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// The connector will read the table again.
    Due,
    /// The table's key has changed. The connector has reported that to the operator, but has announced no read.
    Reported,
    /// A row of the read with this id.
    Row(i64),
    /// A change after the start of the read with this id.
    Change(i64),
}

impl Part {
    /// Parses the value of [`PART_HEADER`].
    pub fn parse(header: &[u8]) -> Option<Part> {
        let of_text = |text: &str| match text.split_once(':') {
            Some(("row", id)) => id.parse().ok().map(Part::Row),
            Some(("change", id)) => id.parse().ok().map(Part::Change),
            _ if text == "due" => Some(Part::Due),
            _ => (text == "reported").then_some(Part::Reported),
        };
        // The header is the bare text, or else JSON that a header converter has made of it.
        of_text(str::from_utf8(header).ok()?).or_else(|| of_text(unwrapped(header)?.as_str()?))
    }

    /// The id of the read, if that has begun.
    pub fn id(self) -> Option<i64> {
        match self {
            Part::Row(id) | Part::Change(id) => Some(id),
            Part::Due | Part::Reported => None,
        }
    }
}

impl Display for Part {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Part::Due => out.write_str("due"),
            Part::Reported => out.write_str("reported"),
            Part::Row(id) => write!(out, "row:{id}"),
            Part::Change(id) => write!(out, "change:{id}"),
        }
    }
}

/// The end of a read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct End {
    /// The time of the read's start in microseconds. It rises with each read of a connector.
    pub id: i64,
    /// A copy that has had fewer rows than this must remove none.
    pub rows: u64,
    /// The id of the signal that has requested the read.
    pub signal: String,
    /// Whether the table's records have keys.
    pub has_key: bool,
    /// The members `name`, `db`, `schema` and `table` of the events' `source`.
    pub source: Vec<(String, String)>,
}

impl End {
    /// Parses the value of [`END_HEADER`]. `None` if it is not a JSON object with all five fields.
    pub fn parse(header: &[u8]) -> Option<End> {
        let content = match unwrapped(header)? {
            // A header converter has quoted the JSON object as a string, so it is parsed once more.
            Value::String(text) => serde_json::from_str(&text).ok()?,
            content => content,
        };
        // A member of `source` whose value is not a string is left out.
        let member = |(name, value): (&String, &Value)| Some((name.clone(), value.as_str()?.to_owned()));
        Some(End {
            id: content["id"].as_i64()?,
            rows: content["rows"].as_u64()?,
            signal: content["signal"].as_str()?.to_owned(),
            has_key: content["has_key"].as_bool()?,
            source: content["source"].as_object()?.iter().filter_map(member).collect(),
        })
    }
}

impl Display for End {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        let End { id, rows, signal, has_key, source } = self;
        let source = Value::from_iter(source.iter().cloned());
        json!({"id": id, "rows": rows, "signal": signal, "has_key": has_key, "source": source}).fmt(out)
    }
}

/// Whether a header's value is this text.
pub fn has_text(header: &[u8], text: &str) -> bool {
    header == text.as_bytes() || unwrapped(header).is_some_and(|content| content == text)
}

/// Parses a header as JSON, and returns the `payload` of an envelope, or else the whole value.
/// A header converter may have quoted the text, and put it into an envelope with its schema.
fn unwrapped(header: &[u8]) -> Option<Value> {
    let mut content: Value = serde_json::from_slice(header).ok()?;
    Some(content.get_mut("payload").map(Value::take).unwrap_or(content))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_are_read_as_each_header_converter_writes_them() {
        let forms = |text: String| {
            [json!({"schema": {"type": "string"}, "payload": text}).to_string(), json!(text).to_string(), text]
        };
        for part in [Part::Due, Part::Reported, Part::Row(7), Part::Change(i64::MAX)] {
            assert_eq!(forms(part.to_string()).map(|it| Part::parse(it.as_bytes())), [Some(part); 3]);
        }

        let source = vec![("table".to_owned(), "a \"b\"".to_owned())];
        let end = End { id: 7, rows: 3, signal: "s".to_owned(), has_key: true, source };
        for text in forms(end.to_string()) {
            assert_eq!(End::parse(text.as_bytes()).as_ref(), Some(&end));
        }
        assert_eq!((Part::parse(b"row:x"), End::parse(b"[]")), (None, None));
    }
}
