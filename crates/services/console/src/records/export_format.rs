//! The lines of an export: JSON lines as `vltava consume --json` prints them, or CSV.

use std::borrow::Cow;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use formats::wire::SchemaId;
use serde_json::{Value, json};
use vltava_client::{ConsumerRecord, TimestampType};

use super::decode::{Decoded, Origin};
use super::transactions::Mark;
use super::{row, time};

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Format {
    JsonLines,
    Csv,
}

impl Format {
    pub(super) fn content_type(self) -> &'static str {
        match self {
            Format::JsonLines => "application/jsonl",
            Format::Csv => "text/csv; charset=utf-8",
        }
    }

    pub(super) fn first_line(self) -> &'static str {
        match self {
            Format::JsonLines => "",
            // Without the byte-order mark, Excel does not read the file as UTF-8.
            Format::Csv => {
                "\u{feff}partition,offset,timestamp,key,key_encoding,value,value_encoding,headers,transaction\r\n"
            }
        }
    }

    pub(super) fn line(self, record: &ConsumerRecord, mark: Mark, parts: &[Decoded; 2]) -> String {
        match self {
            Format::JsonLines => json_line(record, mark, parts),
            Format::Csv => csv_line(record, mark, parts),
        }
    }
}

fn json_line(record: &ConsumerRecord, mark: Mark, parts: &[Decoded; 2]) -> String {
    let timestamp_type = match record.timestamp_type {
        TimestampType::CreateTime => "CreateTime",
        TimestampType::LogAppendTime => "LogAppendTime",
    };
    let mut line = format!(
        r#"{{"topic":{},"partition":{},"offset":{},"timestamp_ms":{},"timestamp_type":"{timestamp_type}""#,
        json!(*record.partition.topic),
        record.partition.partition,
        record.offset,
        record.timestamp_ms,
    );
    for ((name, raw), part) in [("key", &record.key), ("value", &record.value)].into_iter().zip(parts) {
        line += &match &part.outcome {
            None => format!(r#","{name}":{}"#, json_bytes(raw.as_deref())),
            Some(Err(error)) => {
                format!(r#","{name}":{},"{name}_error":{}"#, json_bytes(raw.as_deref()), json!(error.to_string()))
            }
            Some(Ok(Origin::Text(decoder))) => {
                format!(r#","{name}":{},"{name}_decoder":"{decoder}""#, json_bytes(part.or(None)))
            }
            Some(Ok(Origin::Json(decoder))) => {
                format!(
                    r#","{name}":{},"{name}_decoder":"{decoder}""#,
                    String::from_utf8_lossy(part.or(None).unwrap_or_default())
                )
            }
            Some(Ok(Origin::Registry(id, _))) => {
                let id = match id {
                    SchemaId::Id(id) => json!(id),
                    SchemaId::Guid(guid) => json!(guid.to_string()),
                };
                // Embedded as text, because a parsed number could lose digits.
                let decoded = String::from_utf8_lossy(part.or(None).unwrap_or_default());
                format!(r#","{name}":{decoded},"{name}_schema_id":{id}"#)
            }
        };
    }
    line.extend(mark.map(|mark| format!(r#","transaction":"{mark}""#)));
    line + &format!(",\"headers\":{},\"leader_epoch\":{}}}\n", json_headers(record), json!(record.leader_epoch))
}

fn json_headers(record: &ConsumerRecord) -> Value {
    let headers = record.headers.iter();
    headers
        .map(|it| json!({ "key": String::from_utf8_lossy(&it.key), "value": json_bytes(it.value.as_deref()) }))
        .collect()
}

fn json_bytes(bytes: Option<&[u8]>) -> Value {
    let Some(bytes) = bytes else { return Value::Null };
    str::from_utf8(bytes).map_or_else(|_| json!({ "base64": STANDARD.encode(bytes) }), Value::from)
}

fn csv_line(record: &ConsumerRecord, mark: Mark, parts: &[Decoded; 2]) -> String {
    let mut line = format!("{},{},{}", record.partition.partition, record.offset, time::format(record.timestamp_ms));
    for (raw, part) in [&record.key, &record.value].into_iter().zip(parts) {
        let (text, encoding) = match part.or(raw.as_deref()).map(|bytes| (bytes, row::printable(bytes))) {
            None => (Cow::Borrowed(""), "null"),
            Some((_, Ok(text))) => (text.into(), if let Some(Ok(_)) = part.outcome { "decoded" } else { "text" }),
            Some((bytes, Err(_))) => (STANDARD.encode(bytes).into(), "base64"),
        };
        let (cell, is_escaped) = csv_cell(&text);
        line += &format!(",{cell},{encoding}{}", if is_escaped { "-escaped" } else { "" });
    }
    // In JSON a semicolon has an escape, which changes no value.
    let (headers, _) = csv_cell(&json_headers(record).to_string().replace(';', "\\u003b"));
    line + &format!(",{headers},{}\r\n", mark.unwrap_or_default())
}

/// A quoted cell, and whether apostrophes were added to it.
///
/// A spreadsheet that splits at semicolons or tabs ignores the quotes, so a cell can also start behind one of these or a
/// line break. Wherever that cell would be a formula, it gets an apostrophe in front.
fn csv_cell(text: &str) -> (String, bool) {
    let is_number = text.parse::<f64>().is_ok_and(f64::is_finite);
    let (mut cell, mut is_escaped) = (String::from('"'), false);
    for (index, piece) in text.split_inclusive([';', '\t', '\r', '\n']).enumerate() {
        if !is_number && (is_formula(piece) || (index == 0 && piece.starts_with(['\t', '\r']))) {
            cell.push('\'');
            is_escaped = true;
        }
        cell += &piece.replace('"', "\"\"");
    }
    (cell + "\"", is_escaped)
}

/// Skips the apostrophes that the text has itself, so that removing one from each such place restores it.
fn is_formula(piece: &str) -> bool {
    let start = piece.trim_start_matches(|it: char| it.is_whitespace() || matches!(it, '"' | '\'' | '\u{feff}'));
    start.starts_with(['=', '+', '-', '@', '＝', '＋', '－', '＠'])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn csv_cells_are_never_formulas() {
        let cells = ["=1+1", " @SUM(A1)", "-2+3", "\tx", "-2.5", "a,\"b\""].map(|it| csv_cell(it).0);
        assert_eq!(cells, ["\"'=1+1\"", "\"' @SUM(A1)\"", "\"'-2+3\"", "\"'\tx\"", "\"-2.5\"", "\"a,\"\"b\"\"\""]);
    }

    #[test]
    fn no_other_separator_starts_a_formula() {
        let cells = ["a;=1;b", "a\r\n+1", "a\t@b", "a;\"=1", "a;'=1", "a;b"].map(csv_cell);
        let expected = ["a;'=1;b", "a\r\n'+1", "a\t'@b", "a;'\"\"=1", "a;''=1", "a;b"];
        assert_eq!(cells, expected.map(|it| (format!("\"{it}\""), it != "a;b")));
    }
}
