//! The formats of keys and values: from a request's JSON to a record's bytes, and back.

use std::sync::Arc;

use base64::Engine;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use data::json::{Scanner, write_base64, write_utf8_string};
use formats::schema::{Schema, SchemaType};
use formats::{Lookup, wire};
use vltava_client::ConsumerRecord;

use crate::error::{Code, Error, Result};
use crate::json::{self, push_number};
use crate::schemas::{Schemas, registry_failure};

/// The nesting of stored JSON, which other producers may have written.
const MAX_STORED_DEPTH: usize = 1000;
/// Decodes with or without padding.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &base64::alphabet::STANDARD,
    GeneralPurposeConfig::new()
        .with_decode_padding_mode(DecodePaddingMode::Indifferent)
        .with_decode_allow_trailing_bits(true),
);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    Binary,
    Json,
    String,
    Schema(SchemaType),
}

impl Format {
    /// The formats that API v2 has a media type for.
    pub(crate) const V2: [Format; 5] = [
        Format::Binary,
        Format::Json,
        Format::Schema(SchemaType::Avro),
        Format::Schema(SchemaType::Json),
        Format::Schema(SchemaType::Protobuf),
    ];

    /// The name in API v3, the media type, and the name in `api.endpoints.*`.
    fn names(self) -> [&'static str; 3] {
        match self {
            Format::Binary => ["BINARY", "application/vnd.kafka.binary.v2+json", "binary"],
            Format::Json => ["JSON", "application/vnd.kafka.json.v2+json", "json"],
            Format::String => ["STRING", "application/json", "string"],
            Format::Schema(SchemaType::Avro) => ["AVRO", "application/vnd.kafka.avro.v2+json", "avro"],
            Format::Schema(SchemaType::Json) => {
                ["JSONSCHEMA", "application/vnd.kafka.jsonschema.v2+json", "json-schema"]
            }
            Format::Schema(SchemaType::Protobuf) => ["PROTOBUF", "application/vnd.kafka.protobuf.v2+json", "protobuf"],
        }
    }

    pub(crate) fn name(self) -> &'static str {
        self.names()[0]
    }

    pub(crate) fn media_type(self) -> &'static str {
        self.names()[1]
    }

    pub(crate) fn endpoint(self) -> &'static str {
        self.names()[2]
    }

    pub(crate) fn parse(name: &str) -> Result<Format> {
        let found =
            Format::V2.into_iter().chain([Format::String]).find(|format| format.name().eq_ignore_ascii_case(name));
        found
            .ok_or_else(|| Code::Invalid.with("unknown format: use binary, json, string, avro, jsonschema or protobuf"))
    }

    pub(crate) fn of_media_type(media_type: &str) -> Option<Format> {
        Format::V2.into_iter().find(|format| format.media_type().eq_ignore_ascii_case(media_type))
    }

    /// Appends the bytes for valid JSON text. Formats with a schema are encoded by their schema instead.
    pub(crate) fn encode(self, text: &str, out: &mut Vec<u8>) -> Result<()> {
        match self {
            Format::Binary => decode_base64(&json::string(text, "a base64 string")?, out),
            Format::String => json::string(text, "a string").map(|text| out.extend_from_slice(text.as_bytes())),
            Format::Json | Format::Schema(_) => json::compact(text, out),
        }
    }
}

pub(crate) fn decode_base64(text: &str, out: &mut Vec<u8>) -> Result<()> {
    BASE64
        .decode_vec(text.trim_end_matches('='), out)
        .map_err(|error| Code::BadRequest.with(format_args!("invalid base64: {error}")))
}

/// Writes consumed records as JSON objects, each on one line. The caller adds its own members and the closing brace.
#[derive(Clone)]
pub(crate) struct Printer {
    pub(crate) format: Format,
    /// Present if the format has a schema.
    pub(crate) schemas: Option<Arc<Schemas>>,
    pub(crate) has_headers: bool,
    pub(crate) has_timestamp: bool,
}

impl Printer {
    /// Appends a record without its closing brace. Leaves `out` unchanged after an error.
    pub(crate) async fn print(&self, record: &ConsumerRecord, out: &mut Vec<u8>) -> Result<()> {
        let start = out.len();
        let printed = self.print_members(record, out).await;
        printed.map_err(|error| {
            out.truncate(start);
            let text = format!(
                "cannot decode the record of {} at offset {}: {}",
                record.partition, record.offset, error.message
            );
            Error { message: text.into(), ..error }
        })
    }

    /// Writes a record that [`Self::print`] has failed on: in base64, with the error.
    pub(crate) async fn print_undecoded(&self, record: &ConsumerRecord, error: &Error, out: &mut Vec<u8>) {
        // Base64 cannot fail.
        let _ = Printer { format: Format::Binary, schemas: None, ..*self }.print(record, out).await;
        out.extend_from_slice(b",\"error_code\":");
        push_number(out, error.code);
        out.extend_from_slice(b",\"error\":");
        write_utf8_string(out, &error.message);
    }

    /// Appends the opening brace and the record's members. After an error, `out` has a part of them.
    async fn print_members(&self, record: &ConsumerRecord, out: &mut Vec<u8>) -> Result<()> {
        out.extend_from_slice(b"{\"topic\":");
        write_utf8_string(out, &record.partition.topic);

        for (name, bytes, header) in
            [(",\"key\":", &record.key, wire::KEY_HEADER), (",\"value\":", &record.value, wire::VALUE_HEADER)]
        {
            out.extend_from_slice(name.as_bytes());
            match (bytes, &self.schemas) {
                (None, _) => out.extend_from_slice(b"null"),
                (Some(bytes), None) => print_plain(self.format, bytes, out)?,
                (Some(bytes), Some(schemas)) => {
                    // A serializer can put the schema's id into a record header instead of the start of the payload.
                    // The last such header counts.
                    let header = record
                        .headers
                        .iter()
                        .rfind(|found| found.key == header)
                        .and_then(|found| found.value.as_deref());
                    let printed = print_with_schema(schemas, bytes, header, out).await;
                    // `registry_failure` returns a code if the registry is down or denies access, which is not the
                    // record's fault. Any other error makes the record undecodable.
                    printed.map_err(|error| registry_failure(&error).unwrap_or(Code::Undecodable).with(error))?;
                }
            }
        }

        out.extend_from_slice(b",\"partition\":");
        push_number(out, record.partition.partition);
        out.extend_from_slice(b",\"offset\":");
        push_number(out, record.offset);
        if self.has_timestamp {
            out.extend_from_slice(b",\"timestamp\":");
            push_number(out, record.timestamp_ms);
        }
        if self.has_headers {
            print_headers(record, out);
        }
        Ok(())
    }
}

/// Prints a key or a value in a format that needs no registry.
fn print_plain(format: Format, bytes: &[u8], out: &mut Vec<u8>) -> Result<()> {
    let text = || str::from_utf8(bytes).map_err(|error| Code::Undecodable.with(error));
    match format {
        Format::Binary => write_base64(out, bytes),
        Format::String => write_utf8_string(out, text()?),
        Format::Json | Format::Schema(_) => {
            let text = text()?;
            // The stored text is checked to be one JSON value, because it is copied into the response.
            // `with_lone_surrogates` also accepts a string with half of a surrogate pair.
            let value = json::with_lone_surrogates(text, |syntax| {
                let mut scanner = Scanner::new(text, syntax, MAX_STORED_DEPTH);
                let value = scanner.skip().and_then(|value| scanner.finish().map(|()| value));
                value.map_err(|error| Code::Undecodable.with(error.message))
            });
            json::compact(value?, out)?;
        }
    }
    Ok(())
}

/// Prints a key or a value with the schema that it, or else the record's `header`, names by id.
async fn print_with_schema(
    schemas: &Schemas,
    bytes: &[u8],
    header: Option<&[u8]>,
    out: &mut Vec<u8>,
) -> Result<(), formats::Error> {
    // Only an unknown schema needs the registry. The box keeps that large future out of the usual path.
    let payload = match schemas.decoder.open_cached(bytes, header)? {
        Lookup::Ready(payload) => payload,
        Lookup::Missing(_) => Box::pin(schemas.decoder.open(bytes, header)).await?,
    };
    // Avro and Protobuf have their own printers, which give the JSON of Confluent's proxy. Only Protobuf has a
    // `message`.
    let decoded = match (payload.codec.schema(), payload.codec.message()) {
        (Schema::Avro(schema), _) => crate::avro::decode(&schema, payload.bytes, out),
        (_, Some(message)) => {
            // This pass only checks the payload, and its output is discarded. The codec limits the nesting, also
            // through `Any`, and the size to 4 MiB before a message is built.
            payload.codec.decode_json_within(payload.bytes, 4 << 20, &mut Vec::new())?;
            crate::protobuf::decode(message, payload.bytes, out)
        }
        (_, None) => return payload.codec.decode_json(payload.bytes, out),
    };
    decoded.map_err(formats::Error::CorruptPayload)
}

fn print_headers(record: &ConsumerRecord, out: &mut Vec<u8>) {
    out.extend_from_slice(b",\"headers\":[");
    for header in &record.headers {
        out.extend_from_slice(b"{\"key\":");
        write_utf8_string(out, &String::from_utf8_lossy(&header.key));
        out.extend_from_slice(b",\"value\":");
        match &header.value {
            Some(value) => write_base64(out, value),
            None => out.extend_from_slice(b"null"),
        }
        out.extend_from_slice(b"},");
    }
    out.pop_if(|last| *last == b',');
    out.push(b']');
}
