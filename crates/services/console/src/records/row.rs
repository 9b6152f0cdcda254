//! Records for display: the format of each key and value, and a text of bounded length.

use std::fmt::Write;

use data::json::Nesting;
use formats::schema::SchemaType;
use formats::wire::SchemaId;
use record_filter::content::{integer, printable};
use record_filter::{Fields, time};
use serde::Serialize;
use serde::de::IgnoredAny;
use vltava_client::ConsumerRecord;

use super::dead_letter::DeadLetter;
use super::decode::{Decoded, Origin};
use super::transactions::Mark;
use super::view::View;

/// How much of a key or a value is shown.
#[derive(Clone, Copy)]
pub(super) struct Detail {
    max_text_bytes: usize,
    max_binary_bytes: usize,
    /// Whether JSON is indented, and binary data is a hex dump.
    is_multiline: bool,
}

impl Detail {
    /// A table cell.
    pub(super) const CELL: Detail = Detail { max_text_bytes: 300, max_binary_bytes: 32, is_multiline: false };
    /// A header on the page of a record.
    pub(super) const HEADER: Detail = Detail { max_text_bytes: 4 << 10, max_binary_bytes: 256, is_multiline: false };
    /// The key or the value on the page of a record.
    pub(super) const PAGE: Detail =
        Detail { max_text_bytes: 256 << 10, max_binary_bytes: 16 << 10, is_multiline: true };
}

/// JSON is not indented if that could make it longer than this, as deep nesting does.
const MAX_INDENTED_BYTES: usize = 2 << 20;
/// The maximum text that a cell in a list shows when it is expanded.
const MAX_UNFOLDED_BYTES: usize = 16 << 10;
const BYTES_PER_DUMP_LINE: usize = 16;
/// The number of headers that a list shows.
const LISTED_HEADERS: usize = 4;
const LISTED_HEADER: Detail = Detail { max_text_bytes: 60, max_binary_bytes: 8, is_multiline: false };
const ESCAPE: char = '\u{1b}';

/// A record in a list.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Row {
    pub(super) partition: i32,
    pub(super) offset: i64,
    pub(super) timestamp_ms: i64,
    pub(super) key: Shown,
    pub(super) value: Shown,
    pub(super) header_count: usize,
    /// The first headers, as `name=value`.
    #[serde(skip)]
    pub(super) header_preview: String,
    pub(super) dead_letter: Option<Box<DeadLetter>>,
    pub(super) transaction: Mark,
    /// The fields that the user has chosen.
    pub(super) columns: Vec<Shown>,
}

impl Row {
    /// A row for a list, with short cells that unfold and with the chosen columns. `parts` are the decoded key and
    /// value, and `transaction` is the state of the record's transaction unless that is committed.
    pub(super) fn new(record: &ConsumerRecord, transaction: Mark, parts: &[Decoded; 2], view: &View) -> Row {
        let mut row = Row::with(record, transaction, parts, Detail::CELL);
        // `or` gives the decoded text, or else the record's own bytes.
        let parts = [parts[0].or(record.key.as_deref()), parts[1].or(record.value.as_deref())];
        row.key.unfold(parts[0].unwrap_or_default());
        row.value.unfold(parts[1].unwrap_or_default());
        let fields = Fields::new(record, parts);
        let cells = view.columns.iter().map(|column| fields.text(column, Detail::CELL.max_text_bytes));
        row.columns = cells
            .map(|cell| Shown {
                number: None,
                is_json: false,
                ..Shown::new(cell.as_deref(), &Decoded::default(), Detail::CELL)
            })
            .collect();
        row
    }

    /// A row with this much of the key and the value, and without columns.
    pub(super) fn with(record: &ConsumerRecord, transaction: Mark, [key, value]: &[Decoded; 2], detail: Detail) -> Row {
        Row {
            partition: record.partition.partition,
            offset: record.offset,
            timestamp_ms: record.timestamp_ms,
            key: Shown::new(record.key.as_deref(), key, detail),
            value: Shown::new(record.value.as_deref(), value, detail),
            header_count: record.headers.len(),
            header_preview: header_preview(record),
            dead_letter: DeadLetter::of(record).map(Box::new),
            transaction,
            columns: Vec::new(),
        }
    }

    pub(super) fn time(&self) -> String {
        match time::format(self.timestamp_ms) {
            time if time.is_empty() => "no timestamp".to_owned(),
            time => time.replace('T', " ").replace('Z', ""),
        }
    }

    pub(super) fn size(&self) -> u64 {
        self.key.bytes + self.value.bytes
    }
}

fn header_preview(record: &ConsumerRecord) -> String {
    let show = |bytes: Option<&[u8]>| {
        let shown = Shown::new(bytes, &Decoded::default(), LISTED_HEADER);
        if shown.is_null() {
            "null".to_owned()
        } else {
            visible(&shown.text) + if shown.is_truncated { "…" } else { "" }
        }
    };
    let first = record.headers.iter().take(LISTED_HEADERS);
    let mut parts: Vec<String> =
        first.map(|header| format!("{}={}", show(Some(&header.key)), show(header.value.as_deref()))).collect();
    if record.headers.len() > LISTED_HEADERS {
        parts.push(format!("+{}", record.headers.len() - LISTED_HEADERS));
    }
    parts.join(", ")
}

/// Replaces what a browser would not show, so that two keys that differ also look different.
fn visible(text: &str) -> String {
    // `inner` is the byte range without the leading and trailing spaces. Only those outside it are replaced.
    let inner = text.len() - text.trim_start_matches(' ').len()..text.trim_end_matches(' ').len();
    let mut shown = String::new();
    for (at, character) in text.char_indices() {
        match character {
            ' ' if inner.contains(&at) => shown.push(' '),
            ' ' => shown.push('␣'),
            '\n' => shown.push('↵'),
            '\r' => shown.push('␍'),
            '\t' => shown.push('⇥'),
            ESCAPE => shown.push('␛'),
            // These are control characters, no-break spaces, the soft hyphen, and zero-width and directional marks.
            '\u{7f}'..='\u{a0}'
            | '\u{ad}'
            | '\u{200b}'
            | '\u{200e}'
            | '\u{200f}'
            | '\u{2028}'..='\u{202f}'
            | '\u{2060}'..='\u{2069}'
            | '\u{feff}' => {
                shown += &format!("<U+{:04X}>", u32::from(character));
            }
            _ => shown.push(character),
        }
    }
    shown
}

/// A key, a value or the value of a header.
#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct Shown {
    /// `null`, `text`, `JSON`, `binary`, `Avro`, `Protobuf`, `JSON Schema`, or the name of a chosen decoder.
    pub(super) format: &'static str,
    pub(super) text: String,
    /// What binary data means if one of Kafka's serializers for numbers has written it, such as `int64 42`.
    pub(super) number: Option<String>,
    /// The size in the record, before decoding.
    pub(super) bytes: u64,
    pub(super) is_truncated: bool,
    /// The id or the GUID of the schema that decoded it.
    pub(super) schema: Option<String>,
    /// Why it is not decoded, or why it is shown as hex.
    pub(super) reason: Option<String>,
    #[serde(skip)]
    pub(super) is_json: bool,
    /// In a list, the indented JSON or the longer text that the cell unfolds to.
    #[serde(skip)]
    pub(super) unfolded: Option<String>,
}

impl Shown {
    /// Shows the decoded form of `raw` if there is one, and otherwise the bytes themselves, as text or as hex.
    pub(super) fn new(raw: Option<&[u8]>, decoded: &Decoded, detail: Detail) -> Shown {
        let (Some(raw), Some(bytes)) = (raw, decoded.or(raw)) else {
            return Shown { format: "null", ..Shown::default() };
        };
        let mut shown = match readable(bytes) {
            Ok(text) => Shown::text(text, detail),
            Err(reason) => Shown { reason: Some(format!("Shown as hex: {reason}.")), ..Shown::binary(bytes, detail) },
        };
        shown.bytes = raw.len() as u64;
        match &decoded.outcome {
            None => {}
            Some(Err(reason)) => shown.reason = Some(format!("Not decoded: {reason}.")),
            // The user has chosen the decoder with this name.
            Some(Ok(Origin::Json(name) | Origin::Text(name))) => shown.format = name,
            Some(Ok(Origin::Registry(id, schema_type))) => {
                shown.format = match schema_type {
                    SchemaType::Avro => "Avro",
                    SchemaType::Protobuf => "Protobuf",
                    SchemaType::Json => "JSON Schema",
                };
                shown.schema = Some(match id {
                    SchemaId::Id(id) => id.to_string(),
                    SchemaId::Guid(guid) => guid.to_string(),
                });
            }
        }
        shown
    }

    /// Sets `unfolded` if there is more to show than the cell has: JSON, a truncated text, or several lines.
    fn unfold(&mut self, bytes: &[u8]) {
        let unfolds = |text: &&str| self.is_json || self.is_truncated || text.trim_end().contains('\n');
        let Some(text) = readable(bytes).ok().filter(unfolds) else { return };
        let start = &text[..text.floor_char_boundary(MAX_UNFOLDED_BYTES)];
        let all = if self.is_json && can_indent(start) {
            formats::text::indent_json(start)
        } else {
            start.replace(ESCAPE, "␛")
        };
        let shown = &all[..all.floor_char_boundary(MAX_UNFOLDED_BYTES)];
        let is_complete = start.len() == text.len() && shown.len() == all.len();
        self.unfolded = Some(format!("{shown}{}", if is_complete { "" } else { "…\nThe record's page has more." }));
    }

    /// The text of a cell. JSON gets spaces between its members, so that lines do not break inside a number.
    pub(super) fn preview(&self) -> String {
        if !self.is_json {
            return visible(&self.text);
        }
        let indented = formats::text::indent_json(&self.text);
        indented.lines().flat_map(|line| [line.trim_start(), if line.ends_with(',') { " " } else { "" }]).collect()
    }

    pub(super) fn with_visible_escapes(&self) -> String {
        self.text.replace(ESCAPE, "␛")
    }

    /// Whether a schema or a chosen decoder has produced the text.
    pub(super) fn is_decoded(&self) -> bool {
        !matches!(self.format, "null" | "text" | "JSON" | "binary")
    }

    pub(super) fn is_null(&self) -> bool {
        self.format == "null"
    }

    fn text(text: &str, detail: Detail) -> Shown {
        let is_json = text.trim_start().starts_with(['{', '[']) && serde_json::from_str::<IgnoredAny>(text).is_ok();
        let start = &text[..text.floor_char_boundary(detail.max_text_bytes)];
        let is_indented = is_json && detail.is_multiline && can_indent(start);
        Shown {
            is_json,
            format: if is_json { "JSON" } else { "text" },
            text: if is_indented { formats::text::indent_json(start) } else { start.to_owned() },
            is_truncated: start.len() < text.len(),
            ..Shown::default()
        }
    }

    fn binary(bytes: &[u8], detail: Detail) -> Shown {
        let start = &bytes[..bytes.len().min(detail.max_binary_bytes)];
        let text = if detail.is_multiline { hex_dump(start) } else { hex(start) };
        Shown {
            format: "binary",
            text,
            number: number(bytes),
            is_truncated: start.len() < bytes.len(),
            ..Shown::default()
        }
    }
}

/// The bytes as an integer, and also as a float if that has a usual magnitude.
fn number(bytes: &[u8]) -> Option<String> {
    let bits = bytes.len() * 8;
    // `integer` accepts only the sizes of Kafka's serializers for numbers.
    let integer = format!("int{bits} {}", integer(bytes)?);
    let float = match (bytes.try_into().map(f32::from_be_bytes), bytes.try_into().map(f64::from_be_bytes)) {
        (Ok(float), _) if (1e-6..1e9).contains(&float.abs()) => float.to_string(),
        (_, Ok(float)) if (1e-9..1e15).contains(&float.abs()) => float.to_string(),
        _ => return Some(integer),
    };
    Some(format!("{integer} or float{bits} {float}"))
}

/// The bytes as text, or why they are binary. A terminal's color codes count as text.
fn readable(bytes: &[u8]) -> Result<&str, String> {
    printable(bytes).or_else(|reason| {
        let is_colored = |text: &&str| text.split("\u{1b}[").all(|piece| printable(piece.as_bytes()).is_ok());
        str::from_utf8(bytes).ok().filter(is_colored).ok_or(reason)
    })
}

/// Whether the spaces that indentation adds stay within [`MAX_INDENTED_BYTES`].
pub(super) fn can_indent(json: &str) -> bool {
    let mut nesting = Nesting::default();
    let mut spaces = 0;
    for byte in json.bytes() {
        let depth = nesting.depth();
        // `advance` returns whether the byte is outside a string. Each level indents by two spaces. A comma starts one
        // line, and a bracket two: one after it and one for its closing bracket.
        match (nesting.advance(byte), byte) {
            (true, b'{' | b'[') => spaces += 4 * depth,
            (true, b',') => spaces += 2 * depth,
            _ => {}
        }
    }
    spaces <= MAX_INDENTED_BYTES
}

pub(super) fn hex(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(3 * bytes.len());
    for byte in bytes {
        // Writing to a string cannot fail.
        let _ = write!(text, "{byte:02x} ");
    }
    text.pop();
    text
}

/// Lines with the position, the bytes in hex, and the bytes as ASCII.
fn hex_dump(bytes: &[u8]) -> String {
    let mut dump = String::new();
    for (index, line) in bytes.chunks(BYTES_PER_DUMP_LINE).enumerate() {
        let ascii: String =
            line.iter().map(|byte| if matches!(byte, b' '..=b'~') { char::from(*byte) } else { '.' }).collect();
        // Writing to a string cannot fail.
        // A full line of hex takes 47 characters, so the ASCII of a shorter last line stays aligned.
        let _ = writeln!(dump, "{:04x}  {:<47}  {ascii}", index * BYTES_PER_DUMP_LINE, hex(line));
    }
    dump
}

#[cfg(test)]
mod tests {
    use super::*;

    fn show(bytes: &[u8], detail: Detail) -> Shown {
        Shown::new(Some(bytes), &Decoded::default(), detail)
    }

    #[test]
    fn formats_are_detected() {
        let formats =
            [&b"tea"[..], b"", br#" {"a": 1}"#, b"{a", b"\xff", b"a\0"].map(|it| show(it, Detail::CELL).format);
        assert_eq!(formats, ["text", "text", "JSON", "text", "binary", "binary"]);
        let binary = show(b"ab\xff", Detail::PAGE);
        assert_eq!(binary.text, format!("0000  {:<47}  ab.\n", "61 62 ff"));
        assert_eq!(binary.reason.unwrap(), "Shown as hex: byte 2 is not valid UTF-8.");
    }

    #[test]
    fn a_cell_shows_invisible_characters_and_color_codes_as_text() {
        let cells = ["  a b ", "a\r\nb", "\u{feff}a", "\u{1b}[31mred\u{1b}[0m"]
            .map(|it| show(it.as_bytes(), Detail::CELL).preview());
        assert_eq!(cells, ["␣␣a b␣", "a␍↵b", "<U+FEFF>a", "␛[31mred␛[0m"]);
    }

    #[test]
    fn long_text_is_truncated_between_characters() {
        let shown = show(format!("a{}", "é".repeat(500)).as_bytes(), Detail::CELL);
        assert_eq!((shown.text.len(), shown.bytes, shown.is_truncated), (299, 1001, true));
    }

    #[test]
    fn deeply_nested_json_is_not_indented() {
        let deep = "[".repeat(50_000) + &"]".repeat(50_000);
        assert_eq!(show(deep.as_bytes(), Detail::PAGE).text, deep);
        assert_eq!(show(b"[1]", Detail::PAGE).text, "[\n  1\n]");
    }
}
