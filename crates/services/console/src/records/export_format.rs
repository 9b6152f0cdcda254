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
            Format::Csv => "partition,offset,timestamp,key,key_encoding,value,value_encoding,headers,transaction\r\n",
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
        line += &format!(",{},{encoding}{}", csv_cell(&text), if is_formula(&text) { "-escaped" } else { "" });
    }
    line + &format!(",{},{}\r\n", csv_cell(&json_headers(record).to_string()), mark.unwrap_or_default())
}

/// A quoted cell. Text that a spreadsheet would take for a formula gets an apostrophe in front.
fn csv_cell(text: &str) -> String {
    format!("\"{}{}\"", if is_formula(text) { "'" } else { "" }, text.replace('"', "\"\""))
}

fn is_formula(text: &str) -> bool {
    (text.starts_with(['\t', '\r']) || text.trim_start().starts_with(['=', '+', '-', '@']))
        && !text.parse::<f64>().is_ok_and(f64::is_finite)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn csv_cells_are_never_formulas() {
        let cells = ["=1+1", " @SUM(A1)", "-2+3", "\tx", "-2.5", "a,\"b\""].map(csv_cell);
        assert_eq!(cells, ["\"'=1+1\"", "\"' @SUM(A1)\"", "\"'-2+3\"", "\"'\tx\"", "\"-2.5\"", "\"a,\"\"b\"\"\""]);
    }
}
