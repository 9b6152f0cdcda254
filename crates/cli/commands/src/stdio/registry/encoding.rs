//! Encodes JSON keys and values in the Schema Registry's wire format, for `vltava produce`.

use std::path::{Path, PathBuf};
use std::sync::{Mutex, Once, PoisonError};

use clap::Args;
use config::text::excerpt;
use formats::client::{Client, ResolvedSchema};
use formats::data::{Logical, Losses, Type};
use formats::schema::{Schema, SchemaType};
use formats::values;
use formats::wire::SchemaId;
use formats::{Codec, Encoder, EncoderOptions, Selection, SubjectStrategy, Writer};
use serde_json::value::RawValue;
use terminal::connect::settings::Settings;
use terminal::exit::Failure;

use super::decoding::{ID_HEADERS, PARTS};
use crate::schemas::imports::Imports;
use crate::schemas::{connection, file};
use crate::stdio::csv_rows::{CellKind, CellType, Kinds};
use crate::stdio::json::{Fields, text_of, to_bytes};
use crate::stdio::line_format::Outgoing;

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
}

/// The writers of the key and the value, and the changes that they have warned of.
#[derive(Default)]
pub(crate) struct Encoding([Option<Writer>; 2], Mutex<Losses>);

impl SchemaFlags {
    /// Registers or fetches the schemas.
    pub(crate) async fn encoding(&self, settings: &Settings, topic: &str) -> Result<Encoding, Failure> {
        terminal::waiting::explained(connection::WAITING, self.fetch(settings, topic)).await
    }

    async fn fetch(&self, settings: &Settings, topic: &str) -> Result<Encoding, Failure> {
        let parts =
            [(&self.key_subject, &self.key_schema, &self.key_message), (&self.subject, &self.schema, &self.message)];
        let mut writers = [None, None];
        for (index, (subject, file, message)) in parts.into_iter().enumerate() {
            match (file, subject, message) {
                (None, None, Some(_)) => return Err(Failure::usage("a message name needs a subject or a schema file")),
                (None, None, None) => continue,
                _ => {}
            }
            let client = connection::required(settings)?;
            let schema = match file {
                Some(file) => {
                    let loaded = self.load(&client, file, subject.as_deref(), message.as_deref()).await;
                    Some(loaded.map_err(|failure| failure.about(file.display()))?)
                }
                None => None,
            };
            let mut options = EncoderOptions::default();
            options.is_key = index == 0;
            options.subject = subject.clone().map_or(SubjectStrategy::Topic, SubjectStrategy::Fixed);
            options.selection = if schema.is_some() { Selection::AutoRegister } else { Selection::Latest };
            options.message.clone_from(message);
            let encoder = Encoder::new(client, options);
            writers[index] = Some(encoder.fetch(topic, schema.as_ref()).await?);
        }
        Ok(Encoding(writers, Mutex::default()))
    }

    /// Reads a schema and registers its imports. It checks them and the message before anything is registered.
    async fn load(
        &self,
        client: &Client,
        path: &Path,
        subject: Option<&str>,
        message: Option<&str>,
    ) -> Result<ResolvedSchema, Failure> {
        let mut definition = file::read(path, self.schema_type)?;
        let imports = Imports::of(path, &definition)?;
        let schema = Schema::parse_stored(definition.schema_type, &definition.schema, &imports.texts())?;
        Codec::new(&schema, message)?;

        definition.references = imports.register(client, subject).await?;
        Ok(client.resolve(definition, subject).await?)
    }
}

impl Encoding {
    /// Whether the part, `key` or `value`, has a schema.
    pub(crate) fn encodes(&self, part: &str) -> bool {
        self.writer(part).is_some()
    }

    /// How the cells of a CSV file become the fields of the values' schema.
    pub(crate) fn cell_kinds(&self) -> Kinds {
        let schema = self.writer("value").and_then(|it| values::schema_of(it.codec(), values::Options::default()));
        let mut kinds = Kinds::new();
        for field in schema.iter().flat_map(|schema| schema.fields()) {
            let cell_type = match (field.schema.logical(), &field.schema.kind) {
                // A number such as 20260304 would be taken as days since 1970.
                (Some(Logical::Date | Logical::Time), _) | (None, Type::String | Type::Bytes) => CellType::Text,
                (Some(Logical::Timestamp), _) => CellType::Timestamp,
                (_, Type::Boolean) => CellType::Boolean,
                (_, Type::Array(_) | Type::Map(..) | Type::Struct(_)) => CellType::Nested,
                _ => CellType::Number,
            };
            let has_default = field.schema.default.as_ref().is_some_and(|default| !default.is_null());
            kinds.insert(
                field.name.to_string(),
                CellKind { cell_type, is_optional: field.schema.optional, has_default },
            );
        }
        kinds
    }

    fn writer(&self, part: &str) -> Option<&Writer> {
        self.0[PARTS.iter().position(|name| *name == part)?].as_ref()
    }

    /// The key or the value of a JSON line. With a schema it stays JSON text, which must keep its meaning.
    pub(crate) fn to_part(&self, fields: &Fields<'_>, part: &str, value: &RawValue) -> Result<Option<Vec<u8>>, String> {
        static OTHER_SCHEMA: Once = Once::new();
        let Some(writer) = self.writer(part) else { return to_bytes(value) };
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
            let (read, written) = (excerpt(read), written.full_name());
            return Err(format!(
                "the {part} is a {read}, not a {written}; give {flag}, or copy it with `consume --raw`"
            ));
        }
        let id = fields.get(id);
        if let Some(id) = id.and_then(|id| id.get().parse().ok()).filter(|id| SchemaId::Id(*id) != writer.id()) {
            OTHER_SCHEMA.call_once(|| {
                terminal::warn(&format!("a {part} of schema id {id} is encoded with the schema of {}", writer.id()));
            });
        }
        // A null with a schema id was an encoded null, not a tombstone.
        Ok((id.is_some() || value.get() != "null").then(|| value.get().into()))
    }

    /// Replaces JSON text with its encoding. A null stays a null.
    pub(crate) fn apply(&self, mut record: Outgoing) -> Result<Outgoing, String> {
        for (index, part) in [&mut record.key, &mut record.value].into_iter().enumerate() {
            let (Some(writer), Some(bytes)) = (&self.0[index], part) else { continue };
            let json = str::from_utf8(bytes).map_err(|_| format!("the {} is not UTF-8", PARTS[index]))?;
            let mut encoded = Vec::new();
            let (result, losses) = Losses::of(|| writer.encode_json(json, &mut encoded));
            result.map_err(|error| format!("{}: {error}", PARTS[index]))?;
            for loss in self.1.lock().unwrap_or_else(PoisonError::into_inner).merge(losses) {
                terminal::warn(&format!("in a {}, {loss}", PARTS[index]));
            }
            *bytes = encoded;
            // Consumers would prefer the header of a copied record to the new prefix.
            record.headers.retain(|(name, _)| name != ID_HEADERS[index]);
        }
        Ok(record)
    }
}
