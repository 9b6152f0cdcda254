//! Chooses the subject and the schema id for a topic, and writes records in the wire format.
//!
//! A *subject* is the name under which the schema registry keeps the versions of a schema. A *context* is a namespace
//! of subjects and schema ids. A *GUID* is an alternative to a schema's id that can be sent in a record header.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use indexmap::Equivalent;
use serde::Serialize;

use crate::cache::Cache;
use crate::client::{Client, ResolvedSchema};
use crate::codec::append;
use crate::wire::{self, Guid, SchemaId};
use crate::{Codec, Error};

/// How the subject is named.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum SubjectStrategy {
    /// `<topic>-key` or `<topic>-value`: Confluent's `TopicNameStrategy`.
    #[default]
    Topic,
    /// The record's full name: `RecordNameStrategy`.
    Record,
    /// `<topic>-<record's full name>`: `TopicRecordNameStrategy`.
    TopicRecord,
    /// This subject for every topic.
    Fixed(String),
}

/// Which schema the records are written with.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Selection {
    /// The caller's schema, which is registered if necessary: Confluent's `auto.register.schemas=true`.
    #[default]
    AutoRegister,
    /// The caller's schema, which the subject must already have.
    Lookup,
    /// The subject's latest version: `use.latest.version=true`.
    Latest,
    /// The schema with this id: `use.schema.id`.
    Id(i32),
}

/// The options of an [`Encoder`]. The defaults are those of Confluent's serializers for values.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct EncoderOptions {
    /// Whether the encoder writes keys instead of values.
    pub is_key: bool,
    /// How the subject is named.
    pub subject: SubjectStrategy,
    /// Which schema is used.
    pub selection: Selection,
    /// Whether the registry normalizes the schema when it registers it or looks it up.
    pub normalize: bool,
    /// Whether the GUID goes into a record header, instead of the id in front of the payload.
    pub guid_in_header: bool,
    /// The Protobuf message. The default is the first of the file.
    pub message: Option<String>,
    /// How long [`Selection::Latest`] keeps a version before it checks for a newer one. The default is no limit.
    pub latest_lifetime: Option<Duration>,
}

/// Provides the [`Writer`] for a topic and a schema. It caches up to 1000 of them, and clones share the cache.
///
/// `schema` may be `None` under [`Selection::Latest`] and [`Selection::Id`], unless the subject needs the record's
/// name.
#[derive(Clone, Debug)]
pub struct Encoder {
    pub(crate) client: Client,
    pub(crate) options: Arc<EncoderOptions>,
    writers: Arc<Cache<(String, Option<ResolvedSchema>), Writer>>,
}

/// The cache's key, borrowed.
#[derive(Hash)]
struct Key<'a>(&'a str, Option<&'a ResolvedSchema>);

impl Equivalent<(String, Option<ResolvedSchema>)> for Key<'_> {
    fn equivalent(&self, (topic, schema): &(String, Option<ResolvedSchema>)) -> bool {
        self.0 == topic && self.1 == schema.as_ref()
    }
}

impl Encoder {
    /// An encoder with an empty cache.
    pub fn new(client: Client, options: EncoderOptions) -> Self {
        Self { client, options: Arc::new(options), writers: Arc::new(Cache::new()) }
    }

    /// Returns the writer if it is cached. This does no I/O.
    pub fn cached(&self, topic: &str, schema: Option<&ResolvedSchema>) -> Option<Writer> {
        self.writers.get(&Key(topic, schema))
    }

    /// Returns the writer. Unless it is cached, this registers, looks up or fetches the schema.
    pub async fn fetch(&self, topic: &str, schema: Option<&ResolvedSchema>) -> Result<Writer, Error> {
        if let Some(writer) = self.cached(topic, schema) {
            return Ok(writer);
        }
        self.cache(topic, schema, self.select(&self.subject(topic, schema)?, schema).await?)
    }

    /// Makes and caches the writer for a result of [`Self::select`].
    pub(crate) fn cache(
        &self,
        topic: &str,
        schema: Option<&ResolvedSchema>,
        (id, guid, selected): (i32, Option<String>, ResolvedSchema),
    ) -> Result<Writer, Error> {
        let id = match (self.options.guid_in_header, guid.as_deref().and_then(Guid::parse)) {
            (false, _) => SchemaId::Id(id),
            (true, Some(guid)) => SchemaId::Guid(guid),
            (true, None) => {
                return Err(Error::Config("the registry returns no GUIDs; put the id in the prefix".into()));
            }
        };

        let codec = Codec::new(selected.schema(), self.options.message.as_deref())?;
        let header = if self.options.is_key { wire::KEY_HEADER } else { wire::VALUE_HEADER };
        let writer = Writer::new(id, codec, self.options.guid_in_header.then_some(header));
        // Only the latest version can change, so other writers never expire.
        let lifetime = self.options.latest_lifetime.filter(|_| self.options.selection == Selection::Latest);
        // The size of the schema's text counts against the cache's limit.
        self.writers.insert((topic.to_owned(), schema.cloned()), writer.clone(), selected.text_bytes(), lifetime);
        Ok(writer)
    }

    /// The subject for a topic and a schema.
    pub fn subject(&self, topic: &str, schema: Option<&ResolvedSchema>) -> Result<String, Error> {
        let record_name = || {
            let name = match schema {
                // For Protobuf, the name is that of the selected message, which need not be the first of the file.
                Some(schema) => match Codec::new(schema.schema(), self.options.message.as_deref())?.message() {
                    Some(message) => Some(message.full_name().to_owned()),
                    None => schema.schema().record_name(),
                },
                None => self.options.message.clone(),
            };
            name.ok_or_else(|| Error::Config("the subject name strategy needs a schema with a name or a title".into()))
        };
        Ok(match &self.options.subject {
            SubjectStrategy::Topic => format!("{topic}-{}", if self.options.is_key { "key" } else { "value" }),
            SubjectStrategy::Record => record_name()?,
            SubjectStrategy::TopicRecord => format!("{topic}-{}", record_name()?),
            SubjectStrategy::Fixed(subject) => subject.clone(),
        })
    }

    /// Queries the registry for the id, the GUID and the schema to write with. The GUID is `None` if the registry is
    /// too old to return one. `own` is the caller's schema, which only `AutoRegister` and `Lookup` need.
    pub(crate) async fn select(
        &self,
        subject: &str,
        own: Option<&ResolvedSchema>,
    ) -> Result<(i32, Option<String>, ResolvedSchema), Error> {
        let client = &self.client;
        let normalize = self.options.normalize;
        let own =
            || own.ok_or_else(|| Error::Config(format!("no schema is given to register or look up in {subject}")));
        Ok(match self.options.selection {
            Selection::AutoRegister => {
                let registered = client.register(subject, own()?.definition(), normalize).await?;
                (registered.id, registered.guid, own()?.clone())
            }
            Selection::Lookup => {
                let found = client.lookup(subject, own()?.definition(), normalize).await?;
                (found.id, found.guid, own()?.clone())
            }
            Selection::Latest => {
                // A request without a version number returns the latest version.
                let latest_version = None;
                let include_deleted = false;
                let latest = client.version(subject, latest_version, include_deleted).await?;
                // `resolve` fetches the schema's references and parses it. The subject supplies the context of a
                // reference that names none.
                (latest.id, latest.guid, client.resolve(latest.definition, Some(subject)).await?)
            }
            Selection::Id(id) => {
                // The subject selects the context in which the id is looked up.
                let found = client.schema_with_guid(SchemaId::Id(id), Some(subject)).await?;
                (id, found.guid, client.resolve(found.definition, Some(subject)).await?)
            }
        })
    }
}

/// Writes keys or values of one registered schema, without I/O. Clones are cheap.
#[derive(Clone, Debug)]
pub struct Writer(Arc<Framing>);

#[derive(Debug)]
struct Framing {
    id: SchemaId,
    codec: Codec,
    /// The magic byte, the id and the message indexes.
    bytes: Bytes,
    /// The header that holds `bytes`. Without one, they are the prefix.
    header: Option<&'static str>,
}

impl Writer {
    /// With a `header` name, the id goes into that record header instead of in front of the payload.
    fn new(id: SchemaId, codec: Codec, header: Option<&'static str>) -> Self {
        let mut bytes = Vec::new();
        id.write(&mut bytes);
        // For Protobuf, the indexes select the message within the file.
        if let Some(indexes) = codec.message_indexes() {
            wire::write_message_indexes(&indexes, &mut bytes);
        }
        Self(Arc::new(Framing { id, codec, bytes: bytes.into(), header }))
    }

    /// A writer that checks values before their schema is registered. Its records have the id 0, which no schema has.
    pub fn unregistered(codec: Codec) -> Self {
        Self::new(SchemaId::Id(0), codec, None)
    }

    /// The id that the records carry.
    pub fn id(&self) -> SchemaId {
        self.0.id
    }

    /// The schema that payloads must be encoded with.
    pub fn codec(&self) -> &Codec {
        &self.0.codec
    }

    /// The bytes in front of each payload. There are none if the id is in a header.
    pub fn prefix(&self) -> &[u8] {
        if self.0.header.is_some() { &[] } else { &self.0.bytes }
    }

    /// The header that the caller must add to each record under [`EncoderOptions::guid_in_header`].
    pub fn header(&self) -> Option<(&'static str, Bytes)> {
        self.0.header.map(|name| (name, self.0.bytes.clone()))
    }

    /// Appends the prefix and the encoded JSON text. Its member `@type` may select another Protobuf message.
    pub fn encode_json(&self, json: &str, out: &mut Vec<u8>) -> Result<(), Error> {
        // Another message needs other indexes. They can change only in the prefix, because the caller adds the header.
        if let Some(codec) = self.0.codec.other_message(json).filter(|_| self.0.header.is_none()) {
            return Self::new(self.0.id, codec, None).encode_json(json, out);
        }
        // `append` removes the prefix again if the encoding fails.
        append(out, |out| {
            out.extend_from_slice(self.prefix());
            self.0.codec.encode_json(json, out)
        })
    }

    /// Appends the prefix and the encoded value.
    pub fn encode<T: Serialize + ?Sized>(&self, value: &T, out: &mut Vec<u8>) -> Result<(), Error> {
        append(out, |out| {
            out.extend_from_slice(self.prefix());
            self.0.codec.encode(value, out)
        })
    }
}
