//! Turns a change event into a record.

use connect_api::{Bytes, Config, ConfigError, Data, Error, Record, Result, Schema, TaskHost, Type};
use mongodb::bson::{RawBsonRef, RawDocument, rawdoc};

use super::infer::Inferrer;
use super::keys::{DOCUMENT_KEY, FORMATTER, FULL_ONLY, INFER, QUEUE, TOMBSTONES};
use super::replacements;
use super::topics::Topics;
use super::values::Converter;
use crate::mongo::json::{Style, Writer, to_text};
use crate::mongo::{ID, reporting, simple_name, tolerates_errors};

enum Format {
    Json(Schema),
    Bson(Schema),
    /// A struct with the configured or the default schema.
    Given(Schema),
    Inferred(Inferrer),
}

/// The format of keys or of values.
struct Output {
    format: Format,
    converter: Converter,
    side: &'static str,
    /// Whether a schema describes the event instead of its document.
    has_events: bool,
}

impl Output {
    /// `side` is `key` or `value`.
    fn new(config: &Config, side: &'static str) -> Result<Output, ConfigError> {
        // The configuration key that warnings and errors about the schema name.
        let mut key = format!("output.schema.{side}");
        let format = match config.text(&format!("output.format.{side}")) {
            "json" => Format::Json(Schema::of(Type::String)),
            "bson" => Format::Bson(Schema::of(Type::Bytes)),
            _ if side == "value" && config.flag(INFER) => {
                key = INFER.to_owned();
                Format::Inferred(Inferrer::default())
            }
            _ => Format::Given(super::schemas::configured(config, &key)?),
        };
        // The schemas of keys, and the default one of events, omit fields on purpose, so that needs no warning.
        let selects = side == "key" || (config.get(&key).is_none() && !config.flag(FULL_ONLY));
        let style = match simple_name(config.text(FORMATTER)) {
            "ExtendedJson" => Style::Canonical,
            "SimplifiedJson" => Style::Simplified,
            _ => Style::Legacy,
        };
        // In a given schema, a field's name can be a path in the document.
        let has_paths = matches!(format, Format::Given(_));
        let converter = Converter { writer: Writer::new(style), selects, has_paths, is_event: false, key };
        Ok(Output { format, converter, side, has_events: side == "key" || !config.flag(FULL_ONLY) })
    }

    /// Reports what the last call of `data` has changed.
    /// Depending on `inexact.copy.handling.mode`, a change stops the task or is a warning.
    fn report_changes(&mut self, config: &Config) -> Result<()> {
        self.converter.writer.changes.0.drain(..).try_for_each(|(kind, message)| {
            let subject = format!("output.format.{} ({kind})", self.side);
            connector_support::inexact::report(config, &subject, format_args!("{message}; use `bson`"))
        })
    }

    /// Converts a document to the key or the value of a record.
    fn data(&mut self, document: &RawDocument, config: &Config) -> Result<Data> {
        let converter = &mut self.converter;
        let value = RawBsonRef::Document(document);
        // In an event, changes to the server's own fields are not reported, because they do not make the copy inexact.
        converter.is_event = self.has_events;
        let schema = match &mut self.format {
            Format::Json(schema) => return Ok(Data::new(schema.clone(), converter.writer.text(value)?)),
            Format::Bson(schema) => return Ok(Data::new(schema.clone(), Bytes::copy_from_slice(document.as_bytes()))),
            Format::Given(schema) => schema.clone(),
            Format::Inferred(inferrer) => reporting(config, INFER, || inferrer.infer(document))?,
        };
        // `reporting` warns of lesser losses, such as an omitted field.
        let value = reporting(config, &converter.key.clone(), || converter.convert(&schema, value));
        Ok(Data::new(schema, value.map_err(|error| error.context(format_args!("`{}`", converter.key)))?))
    }
}

pub(super) struct Records {
    config: Config,
    topics: Topics,
    key: Output,
    value: Output,
    /// Whether the value is the event's document instead of the event.
    is_document_only: bool,
    has_tombstones: bool,
    uses_document_key: bool,
}

/// The fields of an event that decide its record.
#[derive(Default)]
struct Parts<'a> {
    id: Option<&'a RawDocument>,
    operation: Option<&'a str>,
    /// The database and the collection.
    ns: Option<&'a RawDocument>,
    /// The new name in a rename.
    to: Option<&'a RawDocument>,
    key: Option<&'a RawDocument>,
    full: Option<RawBsonRef<'a>>,
}

impl Records {
    pub(super) fn new(config: &Config) -> Result<Records, ConfigError> {
        Ok(Records {
            config: config.clone(),
            topics: Topics::new(config)?,
            key: Output::new(config, "key")?,
            value: Output::new(config, "value")?,
            is_document_only: config.flag(FULL_ONLY),
            has_tombstones: config.flag(TOMBSTONES),
            uses_document_key: config.flag(DOCUMENT_KEY),
        })
    }

    /// Converts a change event to its record. `None` if the event is skipped, which is reported to `host`, the worker.
    /// If errors are tolerated, an event that cannot be converted is skipped too, or becomes a record for the dead
    /// letter queue.
    pub(super) fn convert(&mut self, event: &RawDocument, host: &dyn TaskHost) -> Result<Option<Record>> {
        let mut parts = Parts::default();
        for (name, value) in event.iter().flatten() {
            match name.as_str() {
                ID => parts.id = value.as_document(),
                "operationType" => parts.operation = value.as_str(),
                "ns" => parts.ns = value.as_document(),
                "to" => parts.to = value.as_document(),
                "documentKey" => parts.key = value.as_document(),
                "fullDocument" => parts.full = Some(value),
                _ => {}
            }
        }

        // A rename goes to the topic of the old name, so the consumers of the new one do not see it. `report` stores a
        // warning that their copies of the collection `to` differ from it.
        if let (Some("rename"), Some(target)) = (parts.operation, parts.to) {
            replacements::report(&self.config, target);
        }

        let position = || format!("the event {}", parts.id.map(readable).unwrap_or_default());
        // The 1 is the number of skipped events.
        let skip = |reason: &str| host.skip_at(&position(), 1, reason);
        let Some(topic) = parts.ns.map_or(Ok(None), |ns| self.topics.get(ns))? else {
            skip("it has no `ns.db`, from which its topic is made");
            return Ok(None);
        };

        let is_removed = matches!(parts.operation, Some("drop" | "dropDatabase" | "rename"));
        // If only documents are published, the consumers never see such an event and keep the removed documents. The
        // temporary collection that the aggregation stage `$out` fills and then renames is exempt.
        if self.is_document_only && is_removed && !parts.ns.is_some_and(replacements::is_temporary) {
            let message = "a collection was dropped or renamed, and its documents get no records; copy it again";
            self.config.warnings().stop_at_difference(&format!("{topic} (dropped)"), message);
        }

        // An event without a document, such as a delete, can have the value `None`, which makes a tombstone.
        let value = match parts.full {
            _ if !self.is_document_only => Some(event),
            Some(RawBsonRef::Document(document)) => Some(document),
            None if self.has_tombstones => None,
            _ => {
                skip("it has no `fullDocument`, and `publish.full.document.only` is true");
                return Ok(None);
            }
        };

        let wrapped;
        let key = match (parts.key.filter(|_| self.uses_document_key), parts.id) {
            // The fields of a key's schema are paths in the whole event.
            _ if matches!(self.key.format, Format::Given(_)) => event,
            (Some(key), _) => key,
            (None, Some(id)) => {
                // Without a document key, the event's id is the key.
                wrapped = rawdoc! {"_id": id.to_owned()};
                &*wrapped
            }
            (None, None) => return Err(Error::fatal("`pipeline` must keep the `_id` of each event")),
        };

        let data = value.map_or(Ok(Data::NULL), |document| self.value.data(document, &self.config));
        match data.and_then(|data| Ok(Record { key: self.key.data(key, &self.config)?, ..Record::new(topic, data) })) {
            Ok(record) => {
                // A change is a way in which the format has altered the document, such as a lost duplicate field. The
                // changes of the key and the value are both reported before either error is returned, so that none is
                // left for the next event.
                let reported = self.key.report_changes(&self.config).and(self.value.report_changes(&self.config));
                reported.map(|()| Some(record)).map_err(|error| error.context(position()))
            }
            Err(error) if tolerates_errors(&self.config) => {
                skip(&error.message);
                // The event gets no record, so the changes that its partial conversion has collected are dropped.
                for output in [&mut self.key, &mut self.value] {
                    output.converter.writer.changes.0.clear();
                }
                Ok(self.dead_letter(readable(key), value.map_or_else(|| "{}".to_owned(), readable)))
            }
            Err(error) => Err(Error::fatal(format!(
                "{} is invalid: {error}. Correct the schema or the document, use the format `bson`, or move such events to \
                 a dead letter queue with `{QUEUE}` and `errors.tolerance=all`",
                position()
            ))),
        }
    }

    /// A record for the dead letter queue, or `None` if none is configured.
    pub(super) fn dead_letter(&self, key: String, value: String) -> Option<Record> {
        let topic = self.config.get(QUEUE).or(self.config.get("errors.deadletterqueue.topic.name"))?;
        let [key, value] = [key, value].map(|text| Data::new(Schema::of(Type::String), text));
        Some(Record { key, ..Record::new(topic.trim().into(), value) })
    }

    /// A record with the resume token as its key, and a null value.
    pub(super) fn heartbeat(&self, token: &RawDocument) -> Result<Record> {
        let key = Data::new(Schema::of(Type::String), to_text(token, Style::Relaxed)?);
        let value = Data { schema: Some(Schema::of(Type::Bytes).with_optional(true)), ..Data::NULL };
        Ok(Record { key, ..Record::new(self.config.text("heartbeat.topic.name").into(), value) })
    }
}

/// JSON, or hexadecimal BSON if the document has invalid UTF-8.
pub(super) fn readable(document: &RawDocument) -> String {
    to_text(document, Style::Relaxed).unwrap_or_else(|_| connector_support::hex::hex(document.as_bytes()))
}
