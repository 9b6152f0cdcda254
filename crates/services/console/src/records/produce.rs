//! The form that produces one record.

use std::time::Duration;

use askama::Template;
use axum::http::StatusCode;
use axum::response::Response;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use formats::client::Client;
use formats::data::Losses;
use formats::{Encoder, EncoderOptions, Selection, SubjectStrategy, Writer};
use percent_encoding::percent_decode_str;
use serde::Serialize;
use vltava_client::{Producer, ProducerConfig, ProducerRecord, RecordMetadata, SendError};

use super::slots::{self, Kind};
use super::source;
use crate::frame::{Context, Error, Form, Outcome, fmt, url};

const SEND_TIMEOUT: Duration = Duration::from_secs(15);
/// The topic's `max.message.bytes` is usually much lower.
const MAX_RECORD_BYTES: usize = 32 << 20;
pub(super) const PARTS: [&str; 2] = ["key", "value"];
/// The last one needs a registry.
const ENCODINGS: [(&str, &str); 5] =
    [("text", "Text"), ("json", "JSON"), ("hex", "Hex"), ("base64", "Base64"), ("schema", "With a schema")];

#[derive(Template, Serialize)]
#[template(path = "records/produce.html")]
pub(super) struct Page {
    topic: String,
    has_registry: bool,
    /// The result of a successful validation.
    verdict: Option<String>,
    form: Form,
}

impl Page {
    pub(super) fn new(context: &Context, form: Form) -> Page {
        let topic = context.name("topic").to_owned();
        // Unless the form names one, each part's subject is the default `TOPIC-key` or `TOPIC-value`.
        let form = PARTS.iter().fold(form, |form, part| form.or(&format!("{part}_subject"), format!("{topic}-{part}")));
        Page { topic, has_registry: context.config().registry_url.is_some(), verdict: None, form }
    }

    pub(super) fn respond(&self, context: &Context) -> Outcome {
        let title = format!("Produce to {}", self.topic);
        if self.form.is_valid() { context.page(&title, self) } else { context.rejected(&title, self) }
    }

    fn encodings(&self) -> &'static [(&'static str, &'static str)] {
        &ENCODINGS[..ENCODINGS.len() - usize::from(!self.has_registry)]
    }
}

/// Starts with a sample for each part whose subject exists.
pub(super) async fn show(context: Context) -> Outcome {
    let mut page = Page::new(&context, Form::default());
    // This fails if the topic does not exist, or the user may not describe it.
    source::partitions(&context.admin(), &page.topic).await?;
    if let Some(registry) = context.registry()? {
        let include_deleted = false;
        let listed = registry.subjects(Some(&page.topic), include_deleted).await;
        let subjects = context.partial("The topic's subjects", listed);
        for part in PARTS {
            if subjects.iter().flatten().any(|subject| *subject == format!("{}-{part}", page.topic)) {
                fill_sample(&context, &registry, &mut page.form, part).await;
            }
        }
    }
    page.respond(&context)
}

/// Puts a sample of the schema into the form's key or value, as `part` says, and selects the encoding with a schema.
async fn fill_sample(context: &Context, registry: &Client, form: &mut Form, part: &str) {
    form.set(&format!("{part}_encoding"), "schema");
    let Some(writer) = writer(context, registry, form, part).await else { return };
    match writer.codec().sample_json() {
        Some(sample) => form.set(part, formats::text::indent_json(&sample)),
        None => context.missing(format!("A sample of the {part}: its schema is too large, or has no finite value.")),
    }
}

/// Checks the record, or fills in the sample of the part that the field `sample` names. It sends nothing.
pub(super) async fn validate(context: Context) -> Outcome {
    process(context, false).await
}

pub(super) async fn submit(context: Context) -> Outcome {
    process(context, true).await
}

/// Encodes the form's record, and with `sends` also produces it. The response is a redirect to the new record, or else
/// the form again, with its errors or with the sizes of the key and the value. `reject` and `fail` add an error to a
/// field or to the whole form, and a form with an error is not sent.
async fn process(context: Context, sends: bool) -> Outcome {
    // The slot limits how many pages of records the user and the node have in progress. The wait can fail with 503.
    let _slot = slots::acquire(&context, Kind::Page).await?;
    let Page { topic, mut form, .. } = Page::new(&context, context.form());
    let partition_count = source::partitions(&context.admin(), &topic).await?.len();
    // A request for a sample only fills in the key or the value with an example of its schema.
    let sampled = PARTS.into_iter().find(|part| *part == form.get("sample"));
    if let (Some(part), Some(registry)) = (sampled, context.registry()?) {
        fill_sample(&context, &registry, &mut form, part).await;
        return Page::new(&context, form).respond(&context);
    }

    // An empty field gives `None`, and the producer then chooses the partition.
    let partition = form.number("partition");
    source::check_partition(partition, partition_count).unwrap_or_else(|error| form.reject("partition", error));

    // A warning says that encoding with a schema has changed a value. Each starts with a space.
    let mut warnings = String::new();
    // An empty field is a null key, unless the user has chosen an empty one. `raw` is a field as it was typed, and
    // `get` trims it, so a key may consist of white space.
    let key = if form.raw("key").is_empty() && !form.is_checked("empty_key") {
        None
    } else {
        encode(&context, &mut form, "key", &mut warnings).await?
    };
    let value = if !form.is_checked("tombstone") {
        encode(&context, &mut form, "value", &mut warnings).await?
    } else {
        if !form.get("value").is_empty() {
            form.reject("value", "A tombstone has no value. Clear this field or the check box.");
        }
        None
    };

    let headers = parse_headers(form.raw("headers"), form.is_checked("escaped"));
    let headers = headers.inspect_err(|error| form.reject("headers", error)).unwrap_or_default();
    let headers: Vec<_> = headers.iter().map(|(name, value)| (name.as_str(), value.as_deref())).collect();
    let key = key.as_deref();
    let value = value.as_deref();
    let record = ProducerRecord { partition, key, value, headers: &headers, ..ProducerRecord::to(&topic) };

    // The form posts the warnings that it has shown in the hidden field `warned`. If these differ, the record is not
    // sent, so that the user sees them first. A request without that field is not stopped.
    if sends && !warnings.is_empty() && form.fields().any(|(field, shown)| field == "warned" && shown != warnings) {
        form.fail(format!("Nothing was sent.{warnings} Produce again to accept this."));
    }
    // The page shows the warnings in the verdict of a valid form, or in the error of the whole form, whose field name
    // is empty. With only errors of fields, it does not show them, so they are not marked as shown.
    form.set("warned", if form.is_valid() || form.error("").is_some() { &warnings } else { "" });
    if sends && let Some(redirect) = send(&context, &mut form, record, &warnings).await? {
        return Ok(redirect);
    }

    let [key, value] = [key, value].map(|part| part.map_or_else(|| "null".to_owned(), |bytes| fmt::bytes(bytes.len())));
    let verdict = form.is_valid().then(|| format!("Key: {key}. Value: {value}. Nothing was sent.{warnings}"));
    Page { verdict, ..Page::new(&context, form) }.respond(&context)
}

/// The encoder for the schema that the form names. `None` means that the form has an error.
async fn writer(context: &Context, registry: &Client, form: &mut Form, part: &str) -> Option<Writer> {
    let subject = format!("{part}_subject");
    let mut options = EncoderOptions::default();
    options.subject = SubjectStrategy::Fixed(form.get(&subject).to_owned());
    options.selection = form.number(&format!("{part}_schema_id")).map_or(Selection::Latest, Selection::Id);
    options.message = Some(form.get(&format!("{part}_message")).to_owned()).filter(|name| !name.is_empty());
    // The `None` is a schema of the caller's own. Without one, the encoder fetches the selected schema.
    let writer = Encoder::new(registry.clone(), options).fetch(context.name("topic"), None).await;
    writer.inspect_err(|error| form.reject(&subject, error)).ok()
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
        ("json", _) => match serde_json::from_str::<serde::de::IgnoredAny>(&text) {
            Ok(_) => Ok(text.clone().into_bytes()),
            Err(error) => Err(format!("This is not JSON: {error}")),
        },
        ("hex", _) => from_hex(&compact()).ok_or_else(|| "Enter two hex digits for each byte.".to_owned()),
        ("base64", _) => STANDARD.decode(compact()).map_err(|error| format!("This is not Base64: {error}")),
        ("schema", Some(registry)) => {
            let Some(writer) = writer(context, &registry, form, part).await else { return Ok(None) };
            let mut bytes = Vec::new();
            // A loss is a value that the encoding has changed to fit the schema.
            let (encoded, losses) = Losses::of(|| writer.encode_json(&text, &mut bytes));
            warnings.extend(losses.map(|loss| format!(" Warning: in the {part}, {loss}.")));
            encoded.map(|()| bytes).map_err(|error| error.to_string())
        }
        _ => Err("Choose one of the listed encodings.".to_owned()),
    };
    Ok(encoded.inspect_err(|error| form.reject(part, error)).ok())
}

fn from_hex(digits: &str) -> Option<Vec<u8>> {
    data_encoding::HEXLOWER_PERMISSIVE.decode(digits.as_bytes()).ok()
}

type Header = (String, Option<Vec<u8>>);

/// With `is_escaped`, names and values are percent-encoded, and a name alone has a null value.
/// Each line has one header as `name=value`. The error names the first line that does not.
pub(super) fn parse_headers(lines: &str, is_escaped: bool) -> Result<Vec<Header>, String> {
    let header = |line: &str| {
        let (name, value) =
            line.split_once('=').map_or((line.trim(), None), |(name, value)| (name.trim(), Some(value)));
        match is_escaped {
            true => Some((
                percent_decode_str(name).decode_utf8().ok()?.into_owned(),
                value.map(|encoded| percent_decode_str(encoded).collect()),
            )),
            false => value.filter(|_| !name.is_empty()).map(|value| (name.to_owned(), Some(value.as_bytes().to_vec()))),
        }
    };
    let lines = lines.lines().enumerate().filter(|(_, line)| !line.trim().is_empty());
    lines
        .map(|(index, line)| header(line).ok_or_else(|| format!("Line {} must have the form name=value.", index + 1)))
        .collect()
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
    // A producer would create a missing topic, so the topic is described first.
    match source::partitions(&context.admin(), record.topic).await.map_err(Error::from) {
        Ok(all) => {
            source::check_partition(record.partition, all.len()).unwrap_or_else(|error| form.reject("partition", error))
        }
        Err(error) => fail(form, Error::new(error.status, format!("Nothing was sent to {}: {error}", record.topic)))?,
    }
    if !form.is_valid() {
        return Ok(None);
    }

    let mut config = ProducerConfig::new(context.client_config()).linger(Duration::ZERO);
    config.client.request_timeout = config.client.request_timeout.min(SEND_TIMEOUT);
    config.max_block = SEND_TIMEOUT;
    config.delivery_timeout = SEND_TIMEOUT;
    // With idempotence, a missing Write permission would be reported as a missing permission on the cluster.
    config.idempotence = false;
    // Without idempotence, a retry could write the record twice.
    config.retries = 0;
    config.max_request_size = MAX_RECORD_BYTES;

    let RecordMetadata { partition, offset, .. } = match deliver(Producer::new(config)?, record).await {
        Ok(metadata) => metadata,
        Err(error) => return fail(form, Error::of_kafka(error.code(), error.to_string())).map(|()| None),
    };

    let list = super::path(record.topic);
    let number = partition.partition;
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

/// The first wait ends when the producer has accepted the record, and the second when the broker has acknowledged it.
async fn deliver(producer: Producer, record: ProducerRecord<'_>) -> Result<RecordMetadata, SendError> {
    producer.send(record).await?.await
}
