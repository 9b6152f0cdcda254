//! Finds the schema of a record in the wire format.

use std::sync::Arc;
use std::time::Duration;

use serde::de::DeserializeOwned;

use crate::cache::Cache;
use crate::client::Client;
use crate::protobuf::has_unknown_fields;
use crate::schema::Schema;
use crate::wire::{self, SchemaId};
use crate::{Codec, DataError, Error};

/// How long an unknown id or an invalid schema is remembered, so that each bad record does not cost a request.
const FAILURE_LIFETIME: Duration = Duration::from_secs(10);

/// Decodes records of any schema. It caches up to 1000 schemas, and clones share the cache.
///
/// Where a method takes `header`, pass the value of the record's last [`wire::KEY_HEADER`] or [`wire::VALUE_HEADER`],
/// if it has one.
#[derive(Clone, Debug)]
pub struct Decoder {
    client: Client,
    /// The context as the prefix of a subject.
    /// A context is a separate namespace of subjects and ids in the registry. `None` is the default one.
    context: Option<Arc<str>>,
    schemas: Arc<Cache<SchemaId, Result<Schema, Error>>>,
}

/// The result of [`Decoder::open_cached`].
#[derive(Debug)]
pub enum Lookup<'a> {
    /// The schema is cached.
    Ready(Payload<'a>),
    /// Call [`Decoder::fetch`] with this id, and try again.
    Missing(SchemaId),
}

/// A key or a value with the schema that it was written with.
#[derive(Debug)]
#[non_exhaustive]
pub struct Payload<'a> {
    /// The id of the schema.
    pub id: SchemaId,
    /// The schema, and the message for Protobuf.
    pub codec: Codec,
    /// The bytes after the prefix.
    pub bytes: &'a [u8],
}

impl Payload<'_> {
    /// Appends the payload as one line of JSON. A Protobuf message that could be taken for the first of its file
    /// has its name in the member `@type`.
    pub fn decode_json(&self, out: &mut Vec<u8>) -> Result<(), Error> {
        let start = out.len();
        self.codec.decode_json(self.bytes, out).map(|()| self.codec.name_message(start, out))
    }

    /// Whether `whole`, which this payload has decoded to `json`, may only look like the wire format: it has the size of
    /// a big-endian `long`, or Protobuf fields that the schema lacks. [`Decoder::is_of_topic`] then decides.
    pub fn may_be_other_data(&self, whole: &[u8], json: &[u8]) -> bool {
        let has_prefix = whole.len() > self.bytes.len();
        // A small `long` starts with a zero byte, which is also the wire format's magic byte.
        has_prefix && (whole.len() == size_of::<i64>() || (self.codec.message().is_some() && has_unknown_fields(json)))
    }

    /// Decodes the payload into a type.
    pub fn decode<T: DeserializeOwned>(&self) -> Result<T, Error> {
        self.codec.decode(self.bytes)
    }
}

impl Decoder {
    /// A decoder for the ids of the default context.
    pub fn new(client: Client) -> Self {
        Self { client, context: None, schemas: Arc::new(Cache::new()) }
    }

    /// A decoder for the ids of a context such as `.staging`.
    pub fn in_context(client: Client, context: &str) -> Self {
        Self { context: Some(format!(":.{}:", context.trim_start_matches('.')).into()), ..Self::new(client) }
    }

    /// Splits a key or a value into its schema and its payload. Fetches the schema unless it is cached.
    pub async fn open<'a>(&self, bytes: &'a [u8], header: Option<&[u8]>) -> Result<Payload<'a>, Error> {
        match self.open_cached(bytes, header)? {
            Lookup::Ready(payload) => Ok(payload),
            Lookup::Missing(id) => split(&self.fetch(id).await?, bytes, header),
        }
    }

    /// Like [`Self::open`], without I/O.
    pub fn open_cached<'a>(&self, bytes: &'a [u8], header: Option<&[u8]>) -> Result<Lookup<'a>, Error> {
        let (id, _) = SchemaId::read(header.unwrap_or(bytes))?;
        match self.schemas.get(&id) {
            Some(schema) => split(&schema?, bytes, header).map(Lookup::Ready),
            None => Ok(Lookup::Missing(id)),
        }
    }

    /// Fetches a schema with its references, and caches it. For ten seconds it also caches that the id is unknown or
    /// that the schema is invalid.
    pub async fn fetch(&self, id: SchemaId) -> Result<Schema, Error> {
        let context = self.context.as_deref();
        let fetched = async { self.client.resolve(self.client.schema(id, context).await?, context).await }.await;
        match &fetched {
            // A schema never changes under its id, so it has no lifetime. Its size counts against the cache's limit.
            Ok(resolved) => self.schemas.insert(id, Ok(resolved.schema().clone()), resolved.text_bytes(), None),
            Err(error @ (Error::UnknownSchema(_) | Error::InvalidSchema(_))) => {
                self.schemas.insert(id, Err(error.clone()), 0, Some(FAILURE_LIFETIME));
            }
            // Other errors, such as an unreachable registry, say nothing about the id and are not cached.
            Err(_) => {}
        }
        fetched.map(|resolved| resolved.schema().clone())
    }

    /// Whether a subject that the topic may use has this schema for its keys or its values. It is false if the
    /// registry does not provide that information. The result is not cached.
    /// Callers use it to confirm that bytes which look like the wire format are not other data, such as a `long`.
    pub async fn is_of_topic(&self, id: SchemaId, topic: &str, is_key: bool) -> bool {
        let context = self.context.as_deref();
        let Ok(definition) = self.client.schema(id, context).await else { return false };
        let normalize = false;
        let has_schema = async |subject: &str| self.client.lookup(subject, &definition, normalize).await.is_ok();
        let name = format!("{}{topic}", context.unwrap_or_default());
        // This is the subject of the default strategy, TopicNameStrategy.
        if has_schema(&format!("{name}-{}", if is_key { "key" } else { "value" })).await {
            return true;
        }

        // A subject of RecordNameStrategy may belong to any topic. So it does not count for keys, which often are longs.
        let record_name = if is_key { None } else { self.fetch(id).await.ok().and_then(|schema| schema.record_name()) };
        if let Some(record_name) = record_name
            && has_schema(&format!("{}{record_name}", context.unwrap_or_default())).await
        {
            return true;
        }

        let include_deleted = false;
        // The other candidates among the subjects with this prefix are the bare topic name, and those of
        // TopicRecordNameStrategy. That appends the record's name, which has no hyphen, so a further hyphen means
        // another topic.
        for subject in self.client.subjects(Some(&name), include_deleted).await.unwrap_or_default() {
            let record = subject.strip_prefix(&name).and_then(|rest| rest.strip_prefix('-'));
            let is_record = record.is_some_and(|record| !record.contains('-') && !["key", "value"].contains(&record));
            if (subject == name || is_record) && has_schema(&subject).await {
                return true;
            }
        }
        false
    }
}

/// Splits a key or a value whose schema is known. The id and Protobuf's message indexes, which select a message of the
/// file, come from `header` if there is one, and otherwise from a prefix of `bytes`.
fn split<'a>(schema: &Schema, bytes: &'a [u8], header: Option<&[u8]>) -> Result<Payload<'a>, Error> {
    let (id, mut rest) = SchemaId::read(header.unwrap_or(bytes))?;
    let mut indexes = Vec::new();
    if let Schema::Protobuf(_) = schema {
        // Some serializers put no indexes in the header for the first message. The byte 0 encodes that message.
        (indexes, rest) = wire::read_message_indexes(if header.is_some() && rest.is_empty() { &[0] } else { rest })?;
    }
    let codec = Codec::at(schema, &indexes).ok_or_else(|| {
        Error::CorruptPayload(DataError::new(format_args!(
            "the schema with {id} has no message at the indexes {indexes:?}"
        )))
    })?;
    Ok(Payload { id, codec, bytes: if header.is_some() { bytes } else { &bytes[bytes.len() - rest.len()..] } })
}
