//! The records and results of API v3, and `records:batch`. `stream.rs` has the streamed request.
//!
//! The parameters of the path are the cluster's id and the topic. A `Draft` is a record whose bytes are in a shared
//! buffer. A `Loose` is a scalar that may also be written as another JSON type, such as `"3"` for 3.

use std::collections::BTreeSet;
use std::io::Write;
use std::ops::Range;
use std::sync::Arc;

use axum::http::StatusCode;
use axum::response::Response;
use data::json::write_utf8_string;
use runtime::Clock;
use serde::Deserialize;
use serde_json::value::RawValue;
use vltava_client::RecordMetadata;

use super::{Draft, InFlight, RECORD_BYTES, append};
use crate::call::{Call, JSON, check_topic, response};
use crate::callers::Clients;
use crate::error::{Code, Error, Result};
use crate::format::Format;
use crate::json::{self, Loose, push_number};
use crate::schemas::{Registered, Selector, Source, Strategy};

const MAX_ID_BYTES: usize = 80;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Record<'a> {
    /// Only in a batch.
    #[serde(borrow)]
    id: Option<&'a RawValue>,
    partition_id: Option<Loose<i32>>,
    #[serde(borrow)]
    headers: Option<&'a RawValue>,
    #[serde(borrow)]
    key: Option<Data<'a>>,
    #[serde(borrow)]
    value: Option<Data<'a>>,
    timestamp: Option<Loose<String>>,
}

/// A key or a value, with the way to encode it.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Data<'a> {
    #[serde(rename = "type")]
    format: Option<String>,
    subject: Option<String>,
    subject_name_strategy: Option<Strategy>,
    schema_id: Option<Loose<i32>>,
    schema_version: Option<Loose<i32>>,
    schema: Option<String>,
    #[serde(borrow)]
    data: &'a RawValue,
}

/// What the result says about a record besides its position.
#[derive(Default)]
pub(super) struct Summary {
    pub(super) timestamp_ms: i64,
    /// Of the key and of the value.
    parts: [Option<Part>; 2],
}

/// What the result says about a key or a value.
struct Part {
    format: Format,
    schema: Option<Arc<Registered>>,
    /// -1 for null.
    size: i64,
}

impl Record<'_> {
    /// Appends the record's key, value and headers to `buffer`. Returns the record to send, and what its result
    /// reports.
    pub(super) async fn encode(self, call: &Call, clients: &Clients, buffer: &mut Vec<u8>) -> Result<(Draft, Summary)> {
        let mut draft = Draft { partition: self.partition_id.map(|id| id.0), ..Draft::default() };
        if draft.partition.is_some_and(|partition| partition < 0) {
            return Err(Code::NoPartition.with("a partition cannot be negative"));
        }
        let timestamp_ms = self.timestamp.map_or_else(|| Ok(Clock::system().now_ms()), |time| parse_time(&time.0))?;
        let mut summary = Summary { timestamp_ms, parts: [None, None] };
        for (index, (data, range)) in
            [(self.key, &mut draft.key), (self.value, &mut draft.value)].into_iter().enumerate()
        {
            if let Some(data) = data {
                let is_key = index == 0;
                let (part, encoded) = data.encode(call, clients, is_key, buffer).await?;
                summary.parts[index] = Some(part);
                *range = encoded;
            }
        }
        if let Some(headers) = self.headers {
            draft.add_headers(headers.get(), buffer)?;
        }
        Ok((draft, summary))
    }
}

/// Reads ISO 8601, or seconds since 1970 as Confluent's proxy does. Returns milliseconds.
pub(crate) fn parse_time(text: &str) -> Result<i64> {
    let seconds = text.parse::<f64>().ok().filter(|seconds| seconds.is_finite());
    let millis = seconds.and_then(|seconds| jiff::Timestamp::from_millisecond((seconds * 1e3).round() as i64).ok());
    let time = millis.or_else(|| text.parse().ok()).map(jiff::Timestamp::as_millisecond).filter(|millis| *millis >= 0);
    time.ok_or_else(|| Code::BadRequest.with("a timestamp is ISO 8601 text or a number of seconds, from 1970 on"))
}

impl Data<'_> {
    /// Finds the schema, if there is one, and appends the encoded data to `buffer`. Returns its description and its
    /// range in `buffer`, which is `None` for null.
    async fn encode(
        self,
        call: &Call,
        clients: &Clients,
        is_key: bool,
        buffer: &mut Vec<u8>,
    ) -> Result<(Part, Option<Range<usize>>)> {
        let invalid = |text: &str| Code::BadRequest.with(text);
        let format = self.format.as_deref().map(Format::parse).transpose().map_err(|error| invalid(&error.message))?;
        let names_subject = self.subject.is_some() || self.subject_name_strategy.is_some();
        // `source` says how to find the schema. It is `None` for a format without one.
        let source = match (format, self.schema, self.schema_id, self.schema_version) {
            _ if self.subject.is_some() && self.subject_name_strategy.is_some() => {
                return Err(invalid("use only one of subject and subject_name_strategy"));
            }
            (None, None, None, None) => Some(Source::Latest),
            (None, None, Some(id), None) => Some(Source::Id(id.0)),
            (None, None, None, Some(version)) => Some(Source::Version(version.0)),
            (Some(Format::Schema(schema_type)), Some(text), None, None) => Some(Source::Text(schema_type, text)),
            (Some(Format::Binary | Format::Json | Format::String), None, None, None) if !names_subject => None,
            _ => {
                return Err(invalid(
                    "BINARY, JSON and STRING take no schema or subject, and the other types take `schema`; without \
                     `type`, give at most one of schema_id and schema_version",
                ));
            }
        };
        let schema = match source {
            Some(source) => {
                let topic = call.parameter(1).to_owned();
                let strategy = self.subject_name_strategy.unwrap_or_default();
                let selector = Selector { topic, is_key, subject: self.subject, strategy, source };
                Some(clients.schemas()?.find(&call.who, selector).await?)
            }
            None => None,
        };
        // Without a schema the request has named a format, so the last default never applies.
        let format =
            schema.as_ref().map(|schema| Format::Schema(schema.schema_type)).or(format).unwrap_or(Format::Binary);
        let write = |text: &str, out: &mut Vec<u8>| match &schema {
            Some(schema) => schema.encode(text, out),
            None => format.encode(text, out),
        };
        let data = Some(self.data).filter(|data| data.get() != "null");
        let range = data.map(|data| append(buffer, |out| write(data.get(), out))).transpose()?;
        Ok((Part { format, schema, size: range.as_ref().map_or(-1, |range| range.len() as i64) }, range))
    }
}

/// Writes the members of a result, each with a comma in front.
pub(super) fn write_success(call: &Call, written: &RecordMetadata, summary: &Summary, out: &mut Vec<u8>) {
    out.extend_from_slice(b",\"cluster_id\":");
    write_utf8_string(out, call.parameter(0));
    out.extend_from_slice(b",\"topic_name\":");
    write_utf8_string(out, call.parameter(1));
    out.extend_from_slice(b",\"partition_id\":");
    push_number(out, written.partition.partition);
    out.extend_from_slice(b",\"offset\":");
    push_number(out, written.offset.unwrap_or(-1));

    // A topic with `LogAppendTime` replaces the record's timestamp. Whole seconds are printed without a fraction.
    let millis = written.log_append_time_ms.unwrap_or(summary.timestamp_ms);
    if let Ok(time) = jiff::Timestamp::from_millisecond(millis) {
        // Writing to a vector cannot fail.
        let _ = write!(out, ",\"timestamp\":\"{time:.*}\"", if millis % 1000 == 0 { 0 } else { 3 });
    }

    for (name, part) in [",\"key\":{\"type\":", ",\"value\":{\"type\":"].into_iter().zip(&summary.parts) {
        let Some(part) = part else { continue };
        out.extend_from_slice(name.as_bytes());
        write_utf8_string(out, part.format.name());
        if let Some(schema) = &part.schema {
            out.extend_from_slice(b",\"subject\":");
            write_utf8_string(out, &schema.subject);
            out.extend_from_slice(b",\"schema_id\":");
            push_number(out, schema.id);
            out.extend_from_slice(b",\"schema_version\":");
            push_number(out, schema.version);
        }
        out.extend_from_slice(b",\"size\":");
        push_number(out, part.size);
        out.push(b'}');
    }
}

/// Writes the members of a failed result.
pub(super) fn write_failure(error: &Error, out: &mut Vec<u8>) {
    out.extend_from_slice(b"\"error_code\":");
    // In a result, Confluent's proxy reports all codes 422xx by their status.
    push_number(out, if error.code / 100 == 422 { 422 } else { error.code });
    out.extend_from_slice(b",\"message\":");
    write_utf8_string(out, &error.message);
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Batch<'a> {
    #[serde(borrow)]
    entries: Option<Vec<&'a RawValue>>,
}

/// Serves `records:batch`, and returns 207 with the successes and the failures by id. A record that cannot be encoded
/// or sent fails alone, but a malformed entry fails the whole request. `call` is the HTTP request with its caller.
pub(crate) async fn batch(mut call: Call) -> Result<Response> {
    // The charge is the request's part of the memory budget. `grow` fails if the budget is full.
    let mut charge = call.charge.take();
    let topic = call.parameter(1);
    check_topic(topic)?;
    let entries = call.optional_json::<Batch>()?.and_then(|batch| batch.entries).unwrap_or_default();
    let max_entries = call.shared.config.max_batch_entries;
    if !(1..=max_entries).contains(&entries.len()) {
        return Err(Code::InvalidBatch.with(format_args!("a batch has 1 to {max_entries} entries")));
    }

    let records: Vec<Record> = entries.iter().map(|entry| json::parse(entry.get())).collect::<Result<_>>()?;
    let ids: Vec<String> = records.iter().map(entry_id).collect::<Result<_>>()?;
    if BTreeSet::from_iter(&ids).len() < ids.len() {
        return Err(Code::InvalidBatch.with("the ids of a batch must be distinct"));
    }

    let clients = call.clients()?;
    // The brokers cannot check the permissions of a caller that has authenticated with a certificate, so the proxy
    // does.
    clients.require_write(&call.who, topic).await?;
    let mut buffer = Vec::new();
    let mut encoded = Vec::new();
    for record in records {
        let start = buffer.len();
        encoded.push(record.encode(&call, &clients, &mut buffer).await);
        // `RECORD_BYTES` is the memory that a record takes besides its encoded bytes.
        charge.grow(buffer.len() - start + RECORD_BYTES)?;
    }

    // All records are passed to the producer before any acknowledgement is awaited. An entry that could not be encoded
    // gets its error in the same queue, so the order is kept.
    let mut in_flight = InFlight::new(clients, call.shared.monitor.clone(), charge, ids.len());
    for entry in &encoded {
        let result = match entry {
            Ok((draft, summary)) => in_flight.send(topic, draft, summary.timestamp_ms, &buffer).await,
            Err(error) => Err(error.clone()),
        };
        in_flight.results.push_back(result);
    }

    // These are the two halves of one JSON object, which are joined at the end.
    let mut successes = b"{\"successes\":[".to_vec();
    let mut failures = b"],\"failures\":[".to_vec();
    for (id, entry) in ids.iter().zip(encoded) {
        // `in_flight` has one result for each entry, in the same order.
        let Some(result) = in_flight.next().await else { break };
        let out = if result.is_ok() { &mut successes } else { &mut failures };
        out.extend_from_slice(b"{\"id\":");
        write_utf8_string(out, id);
        // `entry?.1` is the entry's `Summary`. A record that was written has always been encoded.
        match result.and_then(|written| Ok((written, entry?.1))) {
            Ok((written, summary)) => write_success(&call, &written, &summary, out),
            Err(error) => {
                out.push(b',');
                write_failure(&error, out);
            }
        }
        out.extend_from_slice(b"},");
    }

    successes.pop_if(|last| *last == b',');
    failures.pop_if(|last| *last == b',');
    // `hold` keeps the response charged until the server has written it.
    let body = in_flight.charge.take().hold([&successes[..], &failures, b"]}"].concat());
    Ok(response(StatusCode::MULTI_STATUS, JSON, body))
}

/// The id by which the response refers to an entry. It fails if that is missing or invalid.
fn entry_id(record: &Record<'_>) -> Result<String> {
    let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
    // The error is replaced below, so it needs no description.
    let id = record.id.and_then(|id| json::string(id.get(), "").ok());
    let id = id.filter(|id| (1..=MAX_ID_BYTES).contains(&id.len()) && id.bytes().all(is_legal));
    let text = "each entry needs an id: a string of 1 to 80 letters, digits, hyphens and underscores";
    id.map(String::from).ok_or_else(|| Code::InvalidBatch.with(text))
}
