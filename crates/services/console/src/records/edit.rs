//! Fills the produce form from an existing record. If the user changes nothing, the copy has the same content.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use formats::data::Losses;
use formats::wire::{SchemaId, seems_framed};
use formats::{Decoder, Lookup};
use percent_encoding::{AsciiSet, CONTROLS, percent_encode};
use serde::de::IgnoredAny;
use vltava_client::ConsumerRecord;

use super::produce::{PARTS, Page, parse_headers};
use super::slots::{self, Kind};
use super::{reader, record, row};
use crate::frame::{Context, Error, Form, Outcome, fmt};

const MAX_RECORD_BYTES: usize = 1 << 20;
const ESCAPED: &AsciiSet = &CONTROLS.add(b'%').add(b'=').add(b' ');

/// Shows the produce form with the record in the request's path. It rejects a record with masked fields, which are
/// those that the console hides from this user.
pub(super) async fn show(context: Context) -> Outcome {
    // The slot limits how many pages of records the node reads at once.
    let _slot = slots::acquire(&context, Kind::Page).await?;
    let (_, record) = record::read_unmasked(&context).await?;
    if reader::size(&record) > MAX_RECORD_BYTES {
        let limit = fmt::bytes(MAX_RECORD_BYTES);
        return Err(Error::invalid(format!(
            "The form takes records of up to {limit}. Use \"Send again\", or vltava produce."
        )));
    }

    // `or` sets the initial value of a field. The form takes an empty key field for a null key, unless `empty_key` is
    // set.
    let mut form = with_headers(&record)?
        .or("partition", record.partition.partition)
        .or("tombstone", record.value.is_none())
        .or("empty_key", record.key.as_ref().is_some_and(|key| key.is_empty()));
    for (part, bytes) in PARTS.into_iter().zip([&record.key, &record.value]) {
        let Some(bytes) = bytes else { continue };
        // `part` is "key" or "value". Each gets the most readable encoding that keeps its content.
        let (encoding, text) = match (with_schema(&context, bytes, part, &mut form).await, editable(bytes)) {
            (Some(json), _) => ("schema", json),
            (_, Some(text)) if text.starts_with(['{', '[']) && serde_json::from_str::<IgnoredAny>(text).is_ok() => {
                ("json", text.to_owned())
            }
            (_, Some(text)) => ("text", text.to_owned()),
            _ => ("base64", STANDARD.encode(bytes)),
        };
        form = form.or(part, text).or(&format!("{part}_encoding"), encoding);
    }
    Page::new(&context, form).respond(&context)
}

/// Text that a browser sends back unchanged.
/// A browser changes line breaks, so text with a carriage return does not qualify.
fn editable(bytes: &[u8]) -> Option<&str> {
    record_filter::content::printable(bytes).ok().filter(|text| !text.contains('\r'))
}

/// The JSON of a payload in the registry's format, if it can be encoded again without loss. The form gets its schema.
async fn with_schema(context: &Context, bytes: &[u8], part: &str, form: &mut Form) -> Option<String> {
    // The `None` here and below is the header with a schema id: only an id in the bytes themselves is used.
    let decoder = Decoder::new(context.registry().ok()?.filter(|_| seems_framed(bytes, None))?);
    let (id @ SchemaId::Id(number), _) = SchemaId::read(bytes).ok()? else { return None };
    // This caches the schema. `partial` turns a failure into a notice on the page.
    context.partial("The record's schema", decoder.fetch(id).await)?;
    let Lookup::Ready(payload) = decoder.open_cached(bytes, None).ok()? else { return None };
    let mut json = Vec::new();
    payload.codec.decode_json_within(payload.bytes, MAX_RECORD_BYTES, &mut json).ok()?;
    let json = String::from_utf8(json).ok()?;

    // The JSON is encoded again as a test. `losses` has the values that the encoding has changed.
    let mut reencoded = Vec::new();
    let (encoded, mut losses) = Losses::of(|| payload.codec.encode_json(&json, &mut reencoded));
    // Compaction and partitioners compare the bytes of keys, so a key must come out exactly the same.
    encoded.ok().filter(|()| losses.next().is_none() && (part != "key" || reencoded == payload.bytes))?;
    if reencoded != payload.bytes {
        // `missing` adds a sentence to the page's notice about missing information.
        context.missing(
            "The exact bytes of the value: the form encodes the same fields differently. \"Send again\" keeps them.",
        );
    }
    form.set(&format!("{part}_schema_id"), number);
    form.set(&format!("{part}_message"), payload.codec.message().map_or("", |message| message.full_name()));
    // Indenting deeply nested JSON would make it too long.
    Some(if row::can_indent(&json) { formats::text::indent_json(&json) } else { json })
}

/// A form with the headers as plain lines, or percent-encoded if plain lines would change them.
fn with_headers(record: &ConsumerRecord) -> Result<Form, Error> {
    // Each of the two notations is written and parsed back. The first that gives the same headers is used.
    let form = [false, true].into_iter().find_map(|is_escaped| {
        let text = |bytes: &[u8]| match is_escaped {
            true => percent_encode(bytes, ESCAPED).to_string(),
            false => editable(bytes).unwrap_or_default().to_owned(),
        };
        let lines = record.headers.iter().map(|header| {
            Vec::from_iter([&header.key].into_iter().chain(&header.value).map(|part| text(part))).join("=")
        });
        let lines = Vec::from_iter(lines).join("\n");
        let parsed = parse_headers(&lines, is_escaped).ok()?;
        let original = record.headers.iter().map(|header| (&header.key[..], header.value.as_deref()));
        let is_same = original.eq(parsed.iter().map(|(name, value)| (name.as_bytes(), value.as_deref())));
        is_same.then(|| Form::default().or("headers", lines).or("escaped", is_escaped))
    });
    form.ok_or_else(|| {
        Error::invalid("The name of a header is empty or not UTF-8, so the form cannot hold this record.")
    })
}
