//! The form that produces one record.

use std::time::Duration;

use askama::Template;
use axum::http::StatusCode;
use axum::response::Response;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use formats::data::Losses;
use formats::{Encoder, EncoderOptions, Selection, SubjectStrategy};
use serde::Serialize;
use vltava_client::{Producer, ProducerConfig, ProducerRecord, RecordMetadata, SendError};

use super::slots::{self, Kind};
use super::source;
use crate::frame::{Context, Error, Form, Outcome, url};

const SEND_TIMEOUT: Duration = Duration::from_secs(15);
/// The topic's `max.message.bytes` is usually much lower.
const MAX_RECORD_BYTES: usize = 32 << 20;
const PARTS: [&str; 2] = ["key", "value"];
/// The last one needs a registry.
const ENCODINGS: [(&str, &str); 4] =
    [("text", "Text"), ("hex", "Hex"), ("base64", "Base64"), ("schema", "JSON, encoded with a schema")];

#[derive(Template, Serialize)]
#[template(path = "records/produce.html")]
struct Page {
    topic: String,
    has_registry: bool,
    form: Form,
}

impl Page {
    fn new(context: &Context, form: Form) -> Page {
        let topic = context.name("topic").to_owned();
        let form = PARTS.iter().fold(form, |form, part| form.or(&format!("{part}_subject"), format!("{topic}-{part}")));
        Page { topic, has_registry: context.config().registry_url.is_some(), form }
    }

    fn encodings(&self) -> &'static [(&'static str, &'static str)] {
        &ENCODINGS[..ENCODINGS.len() - usize::from(!self.has_registry)]
    }
}

pub(super) async fn show(context: Context) -> Outcome {
    let (topic, mut form) = (context.name("topic"), Form::default());
    source::partitions(&context.admin(), topic).await?;
    if let Some(registry) = context.registry()? {
        let subjects = context.partial("The topic's subjects", registry.subjects(Some(topic), false).await);
        for part in PARTS.iter().filter(|part| subjects.iter().flatten().any(|it| *it == format!("{topic}-{part}"))) {
            form = form.or(&format!("{part}_encoding"), "schema");
        }
    }
    context.page(&format!("Produce to {topic}"), &Page::new(&context, form))
}

pub(super) async fn submit(context: Context) -> Outcome {
    let _slot = slots::acquire(&context, Kind::Page).await?;
    let Page { topic, mut form, .. } = Page::new(&context, context.form());
    source::partitions(&context.admin(), &topic).await?;
    let partition = form.number("partition");
    let mut warnings = String::new();
    let key = if form.raw("key").is_empty() { None } else { encode(&context, &mut form, "key", &mut warnings).await? };
    let value = if !form.is_checked("tombstone") {
        encode(&context, &mut form, "value", &mut warnings).await?
    } else {
        if !form.get("value").is_empty() {
            form.reject("value", "A tombstone has no value. Clear this field or the check box.");
        }
        None
    };
    let lines = form.raw("headers").to_owned();
    let headers = parse_headers(&lines).inspect_err(|error| form.reject("headers", error)).unwrap_or_default();
    let (key, value) = (key.as_deref(), value.as_deref());
    let record = ProducerRecord { partition, key, value, headers: &headers, ..ProducerRecord::to(&topic) };
    match send(&context, &mut form, record, &warnings).await? {
        Some(redirect) => Ok(redirect),
        None => context.rejected(&format!("Produce to {topic}"), &Page::new(&context, form)),
    }
}

/// The bytes of the key or the value. `None` means that the form has an error. Changed values add to `warnings`.
async fn encode(
    context: &Context,
    form: &mut Form,
    part: &str,
    warnings: &mut String,
) -> Result<Option<Vec<u8>>, Error> {
    // Browsers send every line break as CR LF.
    let text = form.raw(part).replace("\r\n", "\n");
    let compact = || text.split_whitespace().collect::<String>();
    let encoded = match (form.get(&format!("{part}_encoding")), context.registry()?) {
        ("text" | "", _) => Ok(text.clone().into_bytes()),
        ("hex", _) => from_hex(&compact()).ok_or_else(|| "Enter two hex digits for each byte.".to_owned()),
        ("base64", _) => STANDARD.decode(compact()).map_err(|error| format!("This is not Base64: {error}")),
        ("schema", Some(registry)) => {
            let (subject, mut options) = (format!("{part}_subject"), EncoderOptions::default());
            options.subject = SubjectStrategy::Fixed(form.get(&subject).to_owned());
            options.selection = Selection::Latest;
            options.message = Some(form.get(&format!("{part}_message")).to_owned()).filter(|it| !it.is_empty());
            let writer = Encoder::new(registry, options).fetch(context.name("topic"), None).await;
            let Ok(writer) = writer.inspect_err(|error| form.reject(&subject, error)) else { return Ok(None) };
            let mut bytes = Vec::new();
            let (encoded, losses) = Losses::of(|| writer.encode_json(&text, &mut bytes));
            warnings.extend(losses.map(|loss| format!(" Warning: in the {part}, {loss}.")));
            encoded.map(|()| bytes).map_err(|error| error.to_string())
        }
        _ => Err("Choose one of the listed encodings.".to_owned()),
    };
    Ok(encoded.inspect_err(|error| form.reject(part, error)).ok())
}

fn from_hex(digits: &str) -> Option<Vec<u8>> {
    let digit = |byte: &u8| char::from(*byte).to_digit(16);
    digits.as_bytes().chunks(2).map(|pair| u8::try_from(digit(&pair[0])? * 16 + digit(pair.get(1)?)?).ok()).collect()
}

type Header<'a> = (&'a str, Option<&'a [u8]>);

fn parse_headers(lines: &str) -> Result<Vec<Header<'_>>, String> {
    let lines = lines.lines().enumerate().filter(|(_, line)| !line.trim().is_empty());
    let headers = lines.map(|(index, line)| match line.split_once('=') {
        Some((name, value)) if !name.trim().is_empty() => Ok((name.trim(), Some(value.as_bytes()))),
        _ => Err(format!("Line {} must have the form name=value.", index + 1)),
    });
    headers.collect()
}

/// Sends a record unless the form has errors, and returns the redirect to its page. A failure becomes an error of the
/// form.
pub(super) async fn send(
    context: &Context,
    form: &mut Form,
    record: ProducerRecord<'_>,
    warnings: &str,
) -> Result<Option<Response>, Error> {
    if !form.is_valid() {
        return Ok(None);
    }
    // A producer would create a missing topic.
    match source::partitions(&context.admin(), record.topic).await.map_err(Error::from) {
        Ok(all) => {
            source::check_partition(record.partition, all.len()).unwrap_or_else(|it| form.reject("partition", it))
        }
        Err(error) => fail(form, Error::new(error.status, format!("Nothing was sent to {}: {error}", record.topic)))?,
    }
    if !form.is_valid() {
        return Ok(None);
    }
    let mut config = ProducerConfig::new(context.client_config()).linger(Duration::ZERO);
    config.client.request_timeout = config.client.request_timeout.min(SEND_TIMEOUT);
    (config.max_block, config.delivery_timeout) = (SEND_TIMEOUT, SEND_TIMEOUT);
    // With idempotence, a missing Write permission would be reported as a missing permission on the cluster.
    (config.idempotence, config.retries) = (false, 0);
    config.max_request_size = MAX_RECORD_BYTES;
    let RecordMetadata { partition, offset, .. } = match deliver(Producer::new(config)?, record).await {
        Ok(metadata) => metadata,
        Err(error) => return fail(form, Error::of_kafka(error.code(), error.to_string())).map(|()| None),
    };
    let (list, number) = (super::path(record.topic), partition.partition);
    let link = offset.map_or_else(|| list.clone(), |offset| format!("{list}/{number}/{offset}"));
    context
        .redirect(link, &format!("The record was written to partition {number} of {}.{warnings}", record.topic))
        .map(Some)
}

/// Shows an error in the form. A missing permission is not the form's fault, and fails the request.
fn fail(form: &mut Form, error: Error) -> Result<(), Error> {
    if matches!(error.status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) {
        return Err(error);
    }
    form.fail(error);
    Ok(())
}

async fn deliver(producer: Producer, record: ProducerRecord<'_>) -> Result<RecordMetadata, SendError> {
    producer.send(record).await?.await
}
