//! Encodes JSON keys and values in the Schema Registry's wire format, for `vltava produce`.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Once;

use clap::Args;
use config::text::excerpt;
use formats::client::{Client, Definition};
use formats::data::Losses;
use formats::schema::{Schema, SchemaType};
use formats::wire::SchemaId;
use formats::{Codec, Encoder, EncoderOptions, Error, Selection, SubjectStrategy, Writer};
use serde_json::value::RawValue;
use terminal::connect::settings::Settings;
use terminal::exit::Failure;
use terminal::waiting;

use super::decoding::{ID_HEADERS, PARTS};
use super::subjects::{self, Subjects};
use super::{doubts, types};
use crate::produce_consume::cells::{Absence, Field, Notation, Notes, Table, Type};
use crate::produce_consume::json::{Fields, text_of, to_bytes};
use crate::produce_consume::line_format::Outgoing;
use crate::produce_consume::produce::Origin;
use crate::schemas::imports::Imports;
use crate::schemas::{connection, file};

/// The HTTP status with which the registry rejects a schema that is incompatible with its subject.
const INCOMPATIBLE: u16 = 409;

/// The flags that select schemas.
#[derive(Debug, Args)]
#[command(next_help_heading = "Schemas")]
pub(crate) struct SchemaFlags {
    /// Values are JSON; encode them with the latest schema of this subject.
    #[arg(long)]
    subject: Option<String>,
    /// Values are JSON; register the schema in this file under TOPIC-value or --subject, and encode them with it.
    /// The imports of a Protobuf file are found beside it, and registered under their paths.
    #[arg(long, value_name = "FILE")]
    schema: Option<PathBuf>,
    /// The Protobuf message of the values [default: the first of the schema].
    #[arg(long, value_name = "NAME")]
    message: Option<String>,
    /// The same as --subject, for keys.
    #[arg(long, value_name = "SUBJECT")]
    key_subject: Option<String>,
    /// The same as --schema, for keys. The default subject is TOPIC-key.
    #[arg(long, value_name = "FILE")]
    key_schema: Option<PathBuf>,
    /// The same as --message, for keys.
    #[arg(long, value_name = "NAME")]
    key_message: Option<String>,
    /// The type of the schema files: avro, protobuf or json [default: from the extension or the content].
    #[arg(long, value_name = "TYPE")]
    schema_type: Option<SchemaType>,
    /// Accept times in JSON that seem to be in another unit than their field's, or that do not have its format.
    #[arg(long)]
    no_time_check: bool,
    /// Accept lines that are not text, and do not compare keys, values and their schema ids with the topic's subjects.
    #[arg(long)]
    pub(crate) raw: bool,
}

/// The schemas of the key and the value.
#[derive(Default)]
pub(crate) struct Encoding {
    parts: [Option<Part>; 2],
    /// Compares the parts that have no schema here with the topic's subjects. `None` with `--raw` or without a
    /// registry.
    subjects: Option<Subjects>,
}

/// The schema of the key or of the value. Every pair in this file has the key first.
struct Part {
    writer: Writer,
    /// The types of the schema's fields, by which cells and JSON values are read.
    table: Table,
    /// A schema file is registered only when the records have passed their check.
    file: Option<SchemaFile>,
    /// The subject of the flag, if it is named after another topic. `Encoding::register` copies its schema to this
    /// topic's subject.
    foreign: Option<(Client, String)>,
    /// The fields in which a value of JSON, and a row of CSV, can be doubtful.
    /// A doubtful value is valid but probably a mistake, such as a time in the wrong unit.
    doubtful: [Option<Field>; 2],
    checks_times: bool,
    /// The changes, the doubtful fields and the assumptions that were warned of.
    warned: RefCell<(Losses, BTreeSet<String>, Notes)>,
}

struct SchemaFile {
    path: PathBuf,
    definition: Definition,
    imports: Imports,
    client: Client,
    encoder: Encoder,
}

impl SchemaFlags {
    /// Reads or fetches the schemas. It changes nothing in the registry.
    /// `ids` are the schema ids of an unfinished run that this one resumes. They replace the subjects' latest versions.
    pub(crate) async fn encoding(
        &self,
        settings: &Settings,
        topic: &str,
        ids: [Option<i32>; 2],
    ) -> Result<Encoding, Failure> {
        let flags =
            [(&self.key_subject, &self.key_schema, &self.key_message), (&self.subject, &self.schema, &self.message)];
        let mut parts = [None, None];
        for (index, (subject, path, message)) in flags.into_iter().enumerate() {
            match (path, subject, message) {
                (None, None, Some(_)) => return Err(Failure::usage("a message name needs a subject or a schema file")),
                (None, None, None) => continue,
                _ => {}
            }
            let client = connection::required(settings)?;
            let mut options = EncoderOptions::default();
            options.is_key = index == 0;
            options.subject = subject.clone().map_or(SubjectStrategy::Topic, SubjectStrategy::Fixed);
            let stored = ids[index].map_or(Selection::Latest, Selection::Id);
            // A schema file is not registered before `Encoding::register` calls its encoder.
            options.selection = if path.is_some() { Selection::AutoRegister } else { stored };
            options.message.clone_from(message);
            let encoder = Encoder::new(client.clone(), options);
            parts[index] = Some(match path {
                Some(path) => {
                    self.load(path, message.as_deref(), client, encoder).map_err(|error| error.about(path.display()))?
                }
                None => {
                    // No schema is passed, so the encoder fetches the selected one from the subject. `explained`
                    // prints a warning if the registry is slow to respond.
                    let writer = waiting::explained(connection::WAITING, encoder.fetch(topic, None)).await?;
                    // A subject such as `other-value` is named after another topic. A leading `:` starts the name of a
                    // registry context (a namespace of subjects), so such a subject does not count.
                    let is_foreign = |subject: &String| {
                        let name = subject.strip_suffix(PARTS[index]).and_then(|rest| rest.strip_suffix('-'));
                        name.is_some_and(|name| name != topic && !name.starts_with(':'))
                    };
                    Part {
                        foreign: subject.clone().filter(is_foreign).map(|subject| (client, subject)),
                        ..Part::new(writer, None, self)
                    }
                }
            });
        }
        // If `--subject` is named after another topic, `Subjects` takes that topic for the source of the records.
        let subjects = (!self.raw).then(|| Subjects::new(settings, topic, self.subject.as_deref())).flatten();
        Ok(Encoding { parts, subjects })
    }

    /// Parses a schema file with its imports. Its writer can check values, but has no schema id before `register`.
    fn load(&self, path: &Path, message: Option<&str>, client: Client, encoder: Encoder) -> Result<Part, Failure> {
        let definition = file::read(path, self.schema_type)?;
        let imports = Imports::of(path, &definition)?;
        let schema = Schema::parse_stored(definition.schema_type, &definition.schema, &imports.texts())?;
        let writer = Writer::unregistered(Codec::new(&schema, message)?);
        Ok(Part::new(writer, Some(SchemaFile { path: path.to_owned(), definition, imports, client, encoder }), self))
    }
}

impl SchemaFile {
    /// Registers the imports and then the schema. Returns a writer that has the schema's id.
    async fn register(mut self, topic: &str) -> Result<Writer, Failure> {
        // The subject is that of the flag or the topic, so the encoder needs no schema (`None`) to name it.
        let subject = self.encoder.subject(topic, None)?;
        let about = |failure: Failure| failure.about(self.path.display());
        self.definition.references = self.imports.register(&self.client, Some(&subject)).await.map_err(about)?;
        let schema = self.client.resolve(self.definition, Some(&subject)).await.map_err(|error| about(error.into()))?;
        self.encoder.fetch(topic, Some(&schema)).await.map_err(|error| match error {
            Error::Registry { status: INCOMPATIBLE, .. } => {
                Failure::new(format!("{error}\n{}", other_subject(&subject)))
            }
            error => error.into(),
        })
    }

    /// For a dry run: fails if the subject would reject the schema.
    async fn check(&self, topic: &str) -> Result<(), Failure> {
        let subject = self.encoder.subject(topic, None)?;
        if !self.imports.texts().is_empty() {
            terminal::warn(&format!("the schema has imports, so a dry run does not compare it with {subject}"));
            return Ok(());
        }
        let normalize = false;
        // A schema that the subject already has needs no check.
        if self.client.lookup(&subject, &self.definition, normalize).await.is_ok() {
            return Ok(());
        }
        // Without a version, the registry checks against those that registering would.
        match self.client.check(&subject, None, &self.definition, normalize).await {
            Ok(result) if !result.is_compatible => {
                let reasons = result.messages.join("; ");
                Err(Failure::new(format!(
                    "the schema is not compatible with {subject}: {reasons}\n{}",
                    other_subject(&subject)
                ))
                .about(self.path.display()))
            }
            // These codes mean that the subject or its version does not exist, so nothing can conflict.
            Ok(_) | Err(Error::Registry { code: 40401 | 40402, .. }) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}

/// A subject outlives its topic, so it also rejects a corrected schema after the topic was deleted.
fn other_subject(subject: &str) -> String {
    format!(
        "If no records need its schemas any more, run `vltava schemas delete {subject}`. Otherwise use another topic or \
         subject."
    )
}

impl Part {
    fn new(writer: Writer, file: Option<SchemaFile>, flags: &SchemaFlags) -> Part {
        let table = types::table(writer.codec());
        // The cells of a CSV row have been checked already, so only the JSON within a cell can be doubtful.
        let is_nested = |field: &&Field| matches!(field.types[..], [Type::Record(_) | Type::Array(_) | Type::Map(_)]);
        // The check of the header has reported the fields that have no column.
        let present = |field: &Field| Field { absence: Absence::Nothing, ..field.clone() };
        let nested = Type::Record(table.fields().iter().filter(is_nested).map(present).collect());
        let of_row = Field { types: vec![nested], ..Field::untyped() };
        let doubtful = [table.whole.clone(), of_row].map(|field| Some(field).filter(doubts::are_possible));
        Part {
            writer,
            table,
            file,
            foreign: None,
            doubtful,
            checks_times: !flags.no_time_check,
            warned: RefCell::default(),
        }
    }

    /// Encodes the JSON of one key or value in the wire format. `origin` is where the JSON comes from: JSON input, a
    /// CSV row, or a record that `consume` has decoded. `notation` has the flags that say how the input writes values.
    fn encode(&self, json: &[u8], origin: Origin, notation: &Notation, warn: &dyn Fn(&str)) -> Result<Vec<u8>, String> {
        let text = str::from_utf8(json).map_err(|_| "it is not UTF-8")?;
        // JSON input may be valid and still mean something else: a number that `--date-format` describes, or
        // PostgreSQL's bytes.
        if origin != Origin::Json || (notation.date_format.is_empty() && !text.contains(doubts::POSTGRES_BYTES)) {
            return self.encode_text(text, origin, notation, warn);
        }
        // `respell` rewrites such values in the form that the encoder expects. `warned.2` collects its assumptions.
        let respelt = doubts::respell(&self.table.whole, text, notation, &mut self.warned.borrow_mut().2).0;
        for note in self.warned.borrow_mut().2.take_new().iter() {
            warn(note.text);
        }
        // The default notation keeps `--date-format` from being applied a second time.
        self.encode_text(&respelt, origin, &Notation::default(), warn)
    }

    /// Encodes JSON, and warns once of each kind of change and of each doubtful field. If the encoder rejects the text,
    /// it tries again with the spellings that a CSV cell may have, such as `517.0` for an integer.
    fn encode_text(
        &self,
        text: &str,
        origin: Origin,
        notation: &Notation,
        warn: &dyn Fn(&str),
    ) -> Result<Vec<u8>, String> {
        let mut encoded = Vec::with_capacity(text.len());
        // `losses` are the changes that the encoding has made to values.
        let (result, mut losses) = Losses::of(|| self.writer.encode_json(text, &mut encoded));
        let (known_losses, known_doubts, notes) = &mut *self.warned.borrow_mut();
        if result.is_err() {
            // `cause` is the error of a value that could not be rewritten, which is reported in preference to the
            // encoder's.
            let (respelt, cause) = doubts::respell(&self.table.whole, text, notation, notes);
            encoded.clear();
            let retry = Losses::of(|| self.writer.encode_json(&respelt, &mut encoded));
            retry.0.map_err(|error| cause.unwrap_or_else(|| error.to_string()))?;
            losses = retry.1;
            for note in notes.take_new().iter() {
                warn(note.text);
            }
        }

        // `merge` returns only the kinds that are new.
        for loss in known_losses.merge(losses) {
            warn(&loss.to_string());
        }
        // A copy of a decoded record has what was stored, so it is not doubted.
        if let Some(field) =
            self.doubtful[usize::from(origin == Origin::Row)].as_ref().filter(|_| origin != Origin::Copy)
        {
            doubts::report(field, text.as_bytes(), self.checks_times, &mut |name, message| {
                if !known_doubts.contains(name) {
                    known_doubts.insert(name.to_owned());
                    warn(&message());
                }
            })?;
        }
        Ok(encoded)
    }
}

impl Encoding {
    /// Whether the part, `key` or `value`, has a schema.
    pub(crate) fn encodes(&self, part: &str) -> bool {
        self.writer(part).is_some()
    }

    /// The types of the key and the value.
    pub(crate) fn tables(&self) -> [Option<Table>; 2] {
        self.parts.each_ref().map(|part| part.as_ref().map(|part| part.table.clone()))
    }

    /// The schema ids of the key and the value, once they are registered.
    pub(crate) fn ids(&self) -> [Option<i32>; 2] {
        self.parts.each_ref().map(|part| match part.as_ref()?.writer.id() {
            SchemaId::Id(id) => Some(id),
            SchemaId::Guid(_) => None,
        })
    }

    /// Registers the schema files, or in a dry run asks whether the registry would accept them.
    pub(crate) async fn register(&mut self, topic: &str, is_dry_run: bool) -> Result<(), Failure> {
        for (part, name) in self.parts.iter_mut().zip(PARTS) {
            let Some(part) = part else { continue };
            // A topic without a subject also gets the schema from the other topic's subject, so that consumers find it.
            // If that fails, `share` only warns.
            if let Some((client, from)) = part.foreign.as_ref().filter(|_| !is_dry_run) {
                let to = format!("{topic}-{name}");
                waiting::explained(connection::WAITING, subjects::share(client, from, part.writer.id(), &to)).await;
            }
            match part.file.take() {
                Some(file) if is_dry_run => waiting::explained(connection::WAITING, file.check(topic)).await?,
                Some(file) => part.writer = waiting::explained(connection::WAITING, file.register(topic)).await?,
                None => {}
            }
        }
        Ok(())
    }

    fn part(&self, part: &str) -> Option<&Part> {
        self.parts[PARTS.iter().position(|name| *name == part)?].as_ref()
    }

    fn writer(&self, part: &str) -> Option<&Writer> {
        self.part(part).map(|part| &part.writer)
    }

    /// The key or the value of a JSON line. With a schema it stays JSON text, which must keep its meaning.
    /// `part` is `key` or `value`, and `fields` are all members of the line. `None` is a null key or a tombstone.
    pub(crate) fn to_part(&self, fields: &Fields<'_>, part: &str, value: &RawValue) -> Result<Option<Vec<u8>>, String> {
        static OTHER_SCHEMA: Once = Once::new();
        let Some(writer) = self.writer(part) else {
            let bytes = to_bytes(value)?;
            // A zero byte starts the wire format. The schema id after it may be from another registry.
            if let (Some(subjects), Some(bytes @ [0, ..])) = (&self.subjects, bytes.as_deref()) {
                subjects.check_copied(bytes, usize::from(part != "key"), text_of(fields, "topic").as_deref())?;
            }
            return Ok(bytes);
        };
        // `consume --json` prints these members: why a part was not decoded, its Protobuf message, and its schema id.
        let (error, message, id, flag) = match part {
            "key" => ("key_error", "key_message", "key_schema_id", "--key-message"),
            _ => ("value_error", "value_message", "value_schema_id", "--message"),
        };
        if fields.contains_key(error) {
            return Err(format!("the {part} was not decoded, so it cannot be encoded; copy it with `consume --raw`"));
        }
        if let (Some(read), Some(written)) = (text_of(fields, message), writer.codec().message())
        && read != written.full_name()
        // The writer follows a value that names its message.
        && !value.get().starts_with(r#"{"@type":"#)
        {
            let read = excerpt(read);
            let written = written.full_name();
            return Err(format!(
                "the {part} is a {read}, not a {written}; give {flag}, or copy it with `consume --raw`"
            ));
        }

        let id = fields.get(id);
        // A schema file has no id until it is registered, so it cannot be compared.
        let is_other =
            |id: &i32| self.part(part).is_some_and(|part| part.file.is_none()) && SchemaId::Id(*id) != writer.id();
        if let Some(id) = id.and_then(|id| id.get().parse().ok()).filter(is_other) {
            OTHER_SCHEMA.call_once(|| {
                terminal::warn(&format!("a {part} of schema id {id} is encoded with the schema of {}", writer.id()));
            });
        }
        // A null with a schema id was an encoded null, not a tombstone.
        Ok((id.is_some() || value.get() != "null").then(|| value.get().into()))
    }

    /// Replaces JSON text with its encoding. A null stays a null.
    pub(crate) fn apply(
        &self,
        mut record: Outgoing,
        origin: Origin,
        notation: &Notation,
        warn: &dyn Fn(&str),
    ) -> Result<Outgoing, String> {
        // A part without a schema is compared with the topic's subjects, which may say that it needs one.
        if let Some(subjects) = &self.subjects {
            // A plain key is an error only if the record is otherwise valid. Any other plain part gets a warning.
            let has_valid_value = self.encodes("value") || record.value.is_none();
            for index in (0..PARTS.len()).filter(|index| self.parts[*index].is_none()) {
                subjects.check_plain(&record, index, has_valid_value)?;
            }
        }
        for (index, bytes) in [&mut record.key, &mut record.value].into_iter().enumerate() {
            let (Some(part), Some(bytes)) = (&self.parts[index], bytes) else { continue };
            let name = PARTS[index];
            let encoded = part.encode(bytes, origin, notation, &|message| warn(&format!("in the {name}, {message}")));
            // The schema takes a string, and the input starts with a letter, so it probably lacks its quotes.
            let is_word = bytes.first().is_some_and(u8::is_ascii_alphabetic) && part.table.whole.text_type().is_some();
            let advice = if is_word { "; it is read as JSON, so text needs double quotes" } else { "" };
            *bytes = encoded.map_err(|why| format!("{name}: {why}{advice}"))?;
            // Consumers would prefer the header of a copied record to the new prefix.
            record.headers.retain(|(name, _)| name != ID_HEADERS[index]);
        }
        Ok(record)
    }
}
