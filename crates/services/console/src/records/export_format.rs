//! The lines of an export: JSON lines as `vltava consume --json` prints them, or CSV. Chosen columns come last.

use std::borrow::Cow;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use formats::wire::SchemaId;
use record_filter::content::{self, as_json as json_bytes};
use record_filter::{Column, Fields, csv, time};
use serde_json::{Value, json};
use vltava_client::{ConsumerRecord, TimestampType};

use super::decode::{Decoded, Origin};
use super::transactions::Mark;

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

    /// The header line of a CSV file, with the byte-order mark that Excel needs to read it as UTF-8. JSON lines have
    /// none.
    pub(super) fn first_line(self, columns: &[Column]) -> String {
        const NAMES: &str = "partition,offset,timestamp,key,key_encoding,value,value_encoding,headers,transaction";
        if self == Format::JsonLines {
            return String::new();
        }
        let chosen: String = columns.iter().map(|column| format!(",{}", csv::cell(column.name()).0)).collect();
        format!("{}{NAMES}{chosen}\r\n", csv::BYTE_ORDER_MARK)
    }

    /// One record's line. `mark` is the state of its transaction unless that is committed, and `parts` are its decoded
    /// key and value.
    pub(super) fn line(self, record: &ConsumerRecord, mark: Mark, parts: &[Decoded; 2], columns: &[Column]) -> String {
        // `or` gives the decoded text, or else the record's own bytes.
        let fields = Fields::new(record, [parts[0].or(record.key.as_deref()), parts[1].or(record.value.as_deref())]);
        match self {
            Format::JsonLines if columns.is_empty() => json_line(record, mark, parts) + "}\n",
            Format::JsonLines => format!("{},\"columns\":{}}}\n", json_line(record, mark, parts), fields.json(columns)),
            Format::Csv => {
                // `cell` also returns whether it has added an apostrophe against formulas. A chosen column has no
                // encoding column that could say so.
                let chosen: String = columns.iter().map(|column| format!(",{}", fields.cell(column).0)).collect();
                csv_line(record, mark, parts) + &chosen + "\r\n"
            }
        }
    }
}

/// The record as a JSON object without its closing brace, so that the caller can append the chosen columns.
/// `mark` and `parts` are as in `Format::line`.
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
    // A part's `outcome` is `None` if no decoder applies to it, and otherwise an error or what has decoded it: a chosen
    // decoder that gives text or JSON, or a schema from the registry. `or(None)` gives the decoded text or JSON.
    // `json_bytes` gives null, a string, or `{"base64": …}` for bytes that are not UTF-8.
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
    line + &format!(",\"headers\":{},\"leader_epoch\":{}", json_headers(record), json!(record.leader_epoch))
}

fn json_headers(record: &ConsumerRecord) -> Value {
    let headers = record.headers.iter();
    headers
        .map(|header| json!({ "key": String::from_utf8_lossy(&header.key), "value": json_bytes(header.value.as_deref()) }))
        .collect()
}

/// The fixed cells of a record, without the end of the line.
fn csv_line(record: &ConsumerRecord, mark: Mark, parts: &[Decoded; 2]) -> String {
    let mut line = format!("{},{},{}", record.partition.partition, record.offset, time::format(record.timestamp_ms));
    for (raw, part) in [&record.key, &record.value].into_iter().zip(parts) {
        let (text, encoding) = match part.or(raw.as_deref()).map(|bytes| (bytes, content::printable(bytes))) {
            None => (Cow::Borrowed(""), "null"),
            Some((_, Ok(text))) => (text.into(), if let Some(Ok(_)) = part.outcome { "decoded" } else { "text" }),
            Some((bytes, Err(_))) => (STANDARD.encode(bytes).into(), "base64"),
        };
        // A cell that a spreadsheet would run as a formula gets apostrophes, which its encoding then says.
        let (cell, is_escaped) = csv::cell(&text);
        line += &format!(",{cell},{encoding}{}", if is_escaped { "-escaped" } else { "" });
    }
    // A semicolon could make `csv::cell` add an apostrophe. In JSON it has an escape, which changes no value.
    let (headers, _) = csv::cell(&json_headers(record).to_string().replace(';', "\\u003b"));
    line + &format!(",{headers},{}", mark.unwrap_or_default())
}
