//! `POST /topics/{topic}`. The whole request is decoded and checked before its first record is sent.
//!
//! The scanner reads JSON without building a tree. Its `open` and `more` return whether another item follows. A
//! `Charge` is a part of the proxy's memory budget, and a `Draft` is a record whose bytes are in a shared buffer.

use std::ops::Range;
use std::sync::Arc;

use axum::http::{StatusCode, header};
use axum::response::Response;
use data::json::{Scanner, write_utf8_string};
use http_server::MAX_JSON_DEPTH;
use runtime::Clock;

use super::{Draft, InFlight, RECORD_BYTES, append};
use crate::budget::Charge;
use crate::call::{Call, JSON, check_topic, response};
use crate::callers::Acting;
use crate::callers::Clients;
use crate::error::{Code, Error, Result};
use crate::format::Format;
use crate::json::{self, Loose, push_number};
use crate::schemas::{Registered, Selector, Source, Strategy};

const MAX_RECORDS: usize = 100_000;

/// The members of a request as JSON text. `null` counts as absent.
#[derive(Default)]
struct Request<'a> {
    records: Vec<Record<'a>>,
    /// Of keys and of values.
    schemas: [Option<&'a str>; 2],
    schema_ids: [Option<&'a str>; 2],
}

#[derive(Default)]
struct Record<'a> {
    key: Option<&'a str>,
    value: Option<&'a str>,
    partition: Option<&'a str>,
    headers: Option<&'a str>,
}

/// Encodes and sends the records of a request, and returns a result for each.
pub(crate) async fn produce(mut call: Call) -> Result<Response> {
    let format = match call.media_types(header::CONTENT_TYPE).next().unwrap_or_default() {
        "" => Format::Binary,
        name if name.eq_ignore_ascii_case(JSON) => Format::Json,
        // `navigator.sendBeacon` sends this type. The server has checked the page's origin. `Acting::Open` means that
        // the proxy has no authentication.
        "text/plain" if call.who.acting == Acting::Open && call.header(header::ORIGIN).is_some() => Format::Json,
        name => Format::of_media_type(name).ok_or_else(wrong_media_type)?,
    };
    // `api.endpoints.*` can block this route for a single format, so that check needs the format.
    call.require_endpoint(format)?;

    let mut charge = call.charge.take();
    let body = std::mem::take(&mut call.body);
    let topic = call.parameter(0);
    check_topic(topic)?;
    // The route `/topics/{topic}/partitions/{partition}` has a second parameter.
    let partition = (call.parameters.len() > 1).then(|| call.id(1)).transpose()?;
    let clients = call.clients()?;
    clients.require_write(&call.who, topic).await?;

    let text = json::utf8(&body)?;
    // A second attempt with a lenient syntax accepts strings with half of a surrogate pair.
    let request = json::with_lone_surrogates(text, |syntax| parse(Scanner::new(text, syntax, MAX_JSON_DEPTH)))?;
    // The encoded records are about as large as the body.
    charge.grow(body.len() + request.records.len() * RECORD_BYTES)?;
    let schemas = match format {
        Format::Schema(_) => Box::pin(find_schemas(&call, &clients, format, &request)).await?,
        _ => [None, None],
    };

    let mut buffer = Vec::with_capacity(body.len());
    let drafts = encode(&request.records, format, &schemas, partition, &mut buffer, &mut charge)?;
    // Each part is freed as soon as possible, because the request may wait long for its results.
    drop(request);
    drop(body);

    let mut in_flight = InFlight::new(clients, call.shared.monitor.clone(), charge, drafts.len());
    let media_type = call.media_type();
    let topic = call.parameters.swap_remove(0);
    // Its headers keep the connection's first read buffer allocated.
    drop(call);
    in_flight.send_all(&topic, &drafts, Clock::system().now_ms(), &buffer).await?;
    drop(drafts);
    // The producer has copied the records, so their buffer can hold the response.
    buffer.clear();
    let status = write_results(&mut in_flight, &schemas, &mut buffer).await;
    // `hold` keeps the response charged until the server has written it.
    Ok(response(status, media_type, in_flight.charge.take().hold(shrunk(buffer))))
}

/// Frees the spare capacity of a large buffer, because a response is charged by its length.
fn shrunk(mut buffer: Vec<u8>) -> Vec<u8> {
    if buffer.capacity() > 64 << 10 {
        buffer.shrink_to_fit();
    }
    buffer
}

fn wrong_media_type() -> Error {
    let types = Format::V2.map(Format::media_type).join(", ");
    Code::WrongMediaType.with(format_args!("set the header Content-Type to {JSON} or one of {types}"))
}

/// Splits the body into the texts of its members. It fails if there are no records.
fn parse(mut scanner: Scanner<'_>) -> Result<Request<'_>> {
    let mut request = Request::default();
    // An empty body and `null` are treated like an object without records.
    let is_absent = scanner.peek().is_none() || (scanner.peek() == Some(b'n') && present(&mut scanner)?.is_none());
    let mut more = !is_absent && open(&mut scanner, *b"{}", "the request body must be an object")?;
    while more {
        match &*scanner.name()? {
            // A second `records` falls through to the error for a repeated field.
            "records" if request.records.is_empty() => parse_records(&mut scanner, &mut request.records)?,
            "key_schema" => request.schemas[0] = present(&mut scanner)?,
            "value_schema" => request.schemas[1] = present(&mut scanner)?,
            "key_schema_id" => request.schema_ids[0] = present(&mut scanner)?,
            "value_schema_id" => request.schema_ids[1] = present(&mut scanner)?,
            name => return Err(unknown_field(name)),
        }
        more = scanner.more(b'}')?;
    }
    scanner.finish()?;
    if request.records.is_empty() { Err(Code::Invalid.with("`records` must not be empty")) } else { Ok(request) }
}

/// Appends the records of an array. `null` counts as an empty one.
fn parse_records<'a>(scanner: &mut Scanner<'a>, records: &mut Vec<Record<'a>>) -> Result<()> {
    if scanner.peek() == Some(b'n') {
        return Ok(scanner.word("null")?);
    }
    let mut more_records = open(scanner, *b"[]", "`records` must be an array")?;
    while more_records {
        if records.len() == MAX_RECORDS {
            return Err(Code::TooLarge.with(format_args!("the request has more than {MAX_RECORDS} records")));
        }
        let mut record = Record::default();
        let mut more = open(scanner, *b"{}", "a record must be an object")?;
        while more {
            let member = match &*scanner.name()? {
                "value" => &mut record.value,
                "key" => &mut record.key,
                "partition" => &mut record.partition,
                "headers" => &mut record.headers,
                name => return Err(unknown_field(name)),
            };
            *member = present(scanner)?;
            more = scanner.more(b'}')?;
        }
        records.push(record);
        more_records = scanner.more(b']')?;
    }
    Ok(())
}

/// Consumes an opening bracket, and returns whether an item follows. Any other value fails with the message `mismatch`.
fn open(scanner: &mut Scanner<'_>, [open, close]: [u8; 2], mismatch: &str) -> Result<bool> {
    if scanner.peek() == Some(open) { Ok(scanner.open(close)?) } else { Err(Code::BadRequest.with(mismatch)) }
}

/// Consumes a value and returns its text, or `None` for `null`.
fn present<'a>(scanner: &mut Scanner<'a>) -> Result<Option<&'a str>> {
    Ok(Some(scanner.skip()?).filter(|text| *text != "null"))
}

fn unknown_field(name: &str) -> Error {
    Code::Invalid.with(format_args!("unknown or repeated field `{name:.100}`"))
}

/// Finds or registers the schemas of the keys and of the values, in that order. An id takes precedence over a text. One
/// is `None` if the request names none and needs none.
async fn find_schemas(
    call: &Call,
    clients: &Clients,
    format: Format,
    request: &Request<'_>,
) -> Result<[Option<Arc<Registered>>; 2]> {
    let mut found = [None, None];
    let Format::Schema(schema_type) = format else { return Ok(found) };
    for (index, found) in found.iter_mut().enumerate() {
        let is_key = index == 0;
        let source = match (request.schema_ids[index], request.schemas[index]) {
            // `Loose` also accepts a number that is written as a string.
            (Some(id), _) => Source::Id(json::parse::<Loose<i32>>(id)?.0),
            (None, Some(text)) => Source::Text(schema_type, json::string(text, "a schema as a string")?.into_owned()),
            (None, None) if is_key && request.records.iter().any(|record| record.key.is_some()) => {
                return Err(Code::NoKeySchema.with("the request has keys, so it needs key_schema or key_schema_id"));
            }
            (None, None) if !is_key && request.records.iter().any(|record| record.value.is_some()) => {
                let text = "the request has values, so it needs value_schema or value_schema_id";
                return Err(Code::NoValueSchema.with(text));
            }
            (None, None) => continue,
        };
        let topic = call.parameter(0).to_owned();
        // The subject is derived from the topic: `TOPIC-key` or `TOPIC-value`.
        let selector = Selector { topic, is_key, subject: None, strategy: Strategy::Topic, source };
        let schema = clients.schemas()?.find(&call.who, selector).await?;
        if schema.schema_type != schema_type {
            let text = format_args!("schema {} has the type {}, not {schema_type}", schema.id, schema.schema_type);
            return Err(Code::InvalidSchema.with(text));
        }
        *found = Some(schema);
    }
    Ok(found)
}

/// Appends the records' bytes to `buffer`, and returns a draft for each. `partition` is that of the path, which a
/// record's own overrides.
fn encode(
    records: &[Record<'_>],
    format: Format,
    [key_schema, value_schema]: &[Option<Arc<Registered>>; 2],
    partition: Option<i32>,
    buffer: &mut Vec<u8>,
    charge: &mut Charge,
) -> Result<Vec<Draft>> {
    // The caller has charged the buffer's capacity.
    let mut charged = buffer.capacity();
    let mut drafts = Vec::with_capacity(records.len());
    for (index, record) in records.iter().enumerate() {
        let mut append_data = |text: Option<&str>, schema: &Option<Arc<Registered>>| -> Result<Option<Range<usize>>> {
            let Some(text) = text else { return Ok(None) };
            let write = |out: &mut Vec<u8>| match schema {
                Some(schema) => schema.encode(text, out),
                None => format.encode(text, out),
            };
            append(buffer, write).map(Some)
        };
        let with_index = |error: Error| Error { message: format!("record {index}: {}", error.message).into(), ..error };
        let own_partition = record.partition.map(json::parse::<Loose<i32>>).transpose().map_err(with_index)?;
        let mut draft = Draft {
            partition: own_partition.map(|own| own.0).or(partition),
            key: append_data(record.key, key_schema).map_err(with_index)?,
            value: append_data(record.value, value_schema).map_err(with_index)?,
            headers: Vec::new(),
        };
        if draft.partition.is_some_and(|partition| partition < 0) {
            return Err(with_index(Code::NoPartition.with("a partition cannot be negative")));
        }
        if let Some(text) = record.headers {
            draft.add_headers(text, buffer).map_err(with_index)?;
            charge.grow(draft.header_bytes())?;
        }
        // A schema's defaults can make a record larger than its JSON.
        if buffer.len() > charged {
            charge.grow(buffer.len() - charged)?;
            charged = buffer.len();
        }
        drafts.push(draft);
    }
    Ok(drafts)
}

/// Waits for the deliveries, and prints the response in the format of Confluent's v2 API, with the results in the order
/// of the records. The status is 200 even if records have failed, unless one has failed with 401 or 403.
async fn write_results(
    in_flight: &mut InFlight,
    schemas: &[Option<Arc<Registered>>; 2],
    out: &mut Vec<u8>,
) -> StatusCode {
    let mut status = StatusCode::OK;
    // This estimates 80 bytes for each result, and 64 for the rest.
    out.reserve(80 * in_flight.results.len() + 64);
    out.extend_from_slice(b"{\"offsets\":[");

    while let Some(result) = in_flight.next().await {
        match result {
            Ok(written) => {
                out.extend_from_slice(b"{\"partition\":");
                push_number(out, written.partition.partition);
                out.extend_from_slice(b",\"offset\":");
                // The offset is unknown with `acks=0`, and for some duplicates.
                push_number(out, written.offset.unwrap_or(-1));
                out.extend_from_slice(b",\"error_code\":null,\"error\":null},");
            }
            Err(error) => {
                // Apart from the first two cases, a result only says whether a retry may help: `Retriable` (50003) or
                // `Failed` (50002). `AtLimit` is the error with the code 429.
                let is_any = |codes: &[Code]| codes.iter().any(|code| error.is(*code));
                let code = if is_any(&[Code::Unauthenticated, Code::Forbidden]) {
                    status = if error.is(Code::Forbidden) { StatusCode::FORBIDDEN } else { StatusCode::UNAUTHORIZED };
                    error.code
                } else if error.is(Code::NoPartition) {
                    // The partition does not exist, so the record was never sent. `Retriable` would mean that it may be
                    // stored.
                    error.code
                } else if is_any(&[Code::Retriable, Code::AtLimit, Code::NoTopic]) {
                    Code::Retriable as u32
                } else {
                    Code::Failed as u32
                };

                out.extend_from_slice(b"{\"partition\":null,\"offset\":null,\"error_code\":");
                push_number(out, code);
                out.extend_from_slice(b",\"error\":");
                write_utf8_string(out, &error.message);
                out.extend_from_slice(b"},");
            }
        }
    }

    // `parse` rejects a request without records, so there is a result, and this removes its comma.
    out.pop();
    for (name, schema) in ["],\"key_schema_id\":", ",\"value_schema_id\":"].into_iter().zip(schemas) {
        out.extend_from_slice(name.as_bytes());
        match schema {
            Some(schema) => push_number(out, schema.id),
            None => out.extend_from_slice(b"null"),
        }
    }
    out.push(b'}');
    status
}
