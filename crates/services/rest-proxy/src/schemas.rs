//! Finds or registers the schema that a request names. Each caller has a cache and a registry client of its own.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use formats::client::{Client, ClientOptions, ResolvedSchema};
use formats::schema::{Schema, SchemaType};
use formats::wire::{self, SchemaId};
use formats::{Codec, Decoder};
use http_server::{Operation, Resource};
use parking_lot::Mutex;
use serde::Deserialize;
use tokio::time::Instant;

use crate::callers::Who;
use crate::error::{Code, Error, Result};

/// A full cache is emptied.
const MAX_CACHED: usize = 256;
const MAX_CACHED_BYTES: usize = 2 << 20;
/// How long a subject's latest version is used before the registry is asked again.
const LATEST_LIFETIME: Duration = Duration::from_secs(10);

/// Confluent's subject name strategies, which derive a subject from the topic, from the record's type, or from both.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Deserialize)]
pub(crate) enum Strategy {
    #[default]
    #[serde(rename = "TOPIC_NAME")]
    Topic,
    #[serde(rename = "RECORD_NAME")]
    Record,
    #[serde(rename = "TOPIC_RECORD_NAME")]
    TopicRecord,
}

/// Where a request's schema comes from: an id, a version of the subject, a text, or the subject's latest version.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Source {
    Id(i32),
    Version(i32),
    Text(SchemaType, String),
    Latest,
}

/// How a request names the schema of its keys or values.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Selector {
    pub(crate) topic: String,
    pub(crate) is_key: bool,
    pub(crate) subject: Option<String>,
    pub(crate) strategy: Strategy,
    pub(crate) source: Source,
}

impl Selector {
    /// The subject that the request names, or else that of its strategy. The strategies with a record's name need
    /// `schema`.
    fn subject(&self, schema: Option<&ResolvedSchema>) -> Result<String> {
        let record = || {
            let missing =
                || Code::BadRequest.with("the subject name strategy needs a schema or a schema id with a name");
            schema.and_then(|schema| schema.schema().record_name()).ok_or_else(missing)
        };
        Ok(match (&self.subject, self.strategy) {
            (Some(subject), _) => subject.clone(),
            (None, Strategy::Topic) => format!("{}-{}", self.topic, if self.is_key { "key" } else { "value" }),
            (None, Strategy::Record) => record()?,
            (None, Strategy::TopicRecord) => format!("{}-{}", self.topic, record()?),
        })
    }
}

/// A version of a subject.
pub(crate) struct Registered {
    pub(crate) subject: String,
    pub(crate) id: i32,
    pub(crate) version: i32,
    pub(crate) schema_type: SchemaType,
    schema: ResolvedSchema,
    codec: Codec,
    /// The start of each key or value in the registry's wire format.
    prefix: Vec<u8>,
    fetched_at: Instant,
}

impl Registered {
    /// Appends the schema's id and the encoding of the JSON value `text`.
    pub(crate) fn encode(&self, text: &str, out: &mut Vec<u8>) -> Result<()> {
        out.extend_from_slice(&self.prefix);
        let encoded = match self.schema.schema() {
            // The proxy takes Avro's own JSON encoding, which the codec would misread in some decimals.
            Schema::Avro(schema) => crate::avro::encode(schema, text, out).map_err(formats::Error::InvalidValue),
            Schema::Protobuf(_) => self.codec.encode_json(text, out),
            // The payload is the JSON text itself, so it first gets the form that Confluent's proxy writes.
            Schema::Json(_) => {
                let mut compact = Vec::with_capacity(text.len());
                crate::json::compact(text, &mut compact)?;
                self.codec.encode_json(crate::json::utf8(&compact)?, out)
            }
        };
        encoded.map_err(|error| Code::BadRequest.with(error))
    }
}

pub(crate) struct Schemas {
    client: Client,
    pub(crate) decoder: Decoder,
    /// With the total size of the texts.
    cache: Mutex<(HashMap<Selector, Arc<Registered>>, usize)>,
}

impl Schemas {
    pub(crate) fn new(options: ClientOptions) -> Result<Schemas> {
        let client = Client::new(options).map_err(|error| Code::Failed.with(error))?;
        Ok(Schemas { decoder: Decoder::new(client.clone()), client, cache: Mutex::default() })
    }

    /// Returns the schema for a selector, from the cache if possible.
    pub(crate) async fn find(&self, who: &Who, selector: Selector) -> Result<Arc<Registered>> {
        let cached = self.cache.lock().0.get(&selector).cloned();
        // Only the latest version can change.
        let is_current = |registered: &Arc<Registered>| {
            selector.source != Source::Latest || registered.fetched_at.elapsed() < LATEST_LIFETIME
        };
        if let Some(found) = cached.filter(is_current) {
            // Callers with certificates share one cache, and permissions change, so a cached schema needs the check
            // too.
            return require(who, Operation::Describe, &found.subject).map(|()| found);
        }
        let found = Arc::new(Box::pin(self.fetch(who, &selector)).await?);
        let bytes = found.schema.definition().schema.len();
        let mut cache = self.cache.lock();
        if cache.0.len() >= MAX_CACHED || cache.1 + bytes > MAX_CACHED_BYTES {
            *cache = Default::default();
        }
        cache.0.insert(selector, found.clone());
        cache.1 += bytes;
        Ok(found)
    }

    /// Looks the schema up in the registry. A schema that is given as text is registered if the subject lacks it.
    /// The caller, `who`, needs Describe for the subject, and Write to register.
    async fn fetch(&self, who: &Who, selector: &Selector) -> Result<Registered> {
        let client = &self.client;
        // An id or a text gives the schema first, because the subject can depend on its record's name.
        let given = match &selector.source {
            Source::Id(id) => {
                // The subject selects the registry's context, a namespace with its own ids. `resolve` fetches the
                // schema's references from there too, and parses it.
                let subject = selector.subject.as_deref();
                let definition = client.schema(SchemaId::Id(*id), subject).await.map_err(unavailable)?;
                Some(client.resolve(definition, subject).await.map_err(unavailable)?)
            }
            Source::Text(schema_type, text) => Some(parse(*schema_type, text.clone()).await?),
            Source::Version(_) | Source::Latest => None,
        };

        let subject = selector.subject(given.as_ref())?;
        require(who, Operation::Describe, &subject)?;
        let with_deleted = false;
        let normalize = false;
        let version = match (&selector.source, &given) {
            (Source::Version(number), _) => client.version(&subject, Some(*number), with_deleted).await,
            // Without a number, this is the latest version.
            (_, None) => client.version(&subject, None, with_deleted).await,
            // The lookup finds the subject's version that has this schema. A schema that is named by id must be in the
            // subject already.
            (source, Some(schema)) => match client.lookup(&subject, schema.definition(), normalize).await {
                Err(formats::Error::Registry { status: 404, .. }) if matches!(source, Source::Text(..)) => {
                    require(who, Operation::Write, &subject)?;
                    client.register(&subject, schema.definition(), normalize).await.map_err(unavailable)?;
                    // Registering returns the id, and the lookup adds the version.
                    client.lookup(&subject, schema.definition(), normalize).await
                }
                found => found,
            },
        };
        let version = version.map_err(unavailable)?;

        let schema = match given {
            Some(schema) => schema,
            None => client.resolve(version.definition, Some(&subject)).await.map_err(unavailable)?,
        };
        // The records carry the id that the request has named, even if the lookup has returned another for the same
        // schema.
        let id = if let Source::Id(id) = selector.source { id } else { version.id };

        // For Protobuf, `None` selects the first message of the file, and the index `[0]` tells consumers so.
        let codec = Codec::new(schema.schema(), None).map_err(|error| Code::InvalidSchema.with(error))?;
        let mut prefix = Vec::new();
        SchemaId::Id(id).write(&mut prefix);
        if codec.message().is_some() {
            wire::write_message_indexes(&[0], &mut prefix);
        }

        let schema_type = schema.definition().schema_type;
        let fetched_at = Instant::now();
        Ok(Registered { subject, id, version: version.version, schema_type, schema, codec, prefix, fetched_at })
    }
}

/// Parses a schema on a blocking thread. A large one takes too long for a thread that serves requests.
async fn parse(schema_type: SchemaType, text: String) -> Result<ResolvedSchema> {
    let parsed = tokio::task::spawn_blocking(move || ResolvedSchema::parse(schema_type, &text)).await;
    let parsed = parsed.map_err(|error| Code::Failed.with(error))?;
    parsed.map_err(|error| Code::InvalidSchema.with(format_args!("invalid schema: {error}")))
}

/// Applies the rule of Vltava's registry, because the registry may be open, or may see the proxy's own credentials.
/// By that rule, `orders-key` and `orders-value` have the ACLs of the topic `orders`, and any other subject those of a
/// topic with its own name.
fn require(who: &Who, operation: Operation, subject: &str) -> Result<()> {
    let topic = subject.strip_suffix("-value").or_else(|| subject.strip_suffix("-key")).unwrap_or(subject);
    who.caller.require(operation, Resource::topic(topic)).map_err(|error| Code::Forbidden.with(error))
}

fn unavailable(error: formats::Error) -> Error {
    registry_failure(&error).unwrap_or(Code::SchemaUnavailable).with(error)
}

/// The code for an error that is not the fault of a schema or a record.
pub(crate) fn registry_failure(error: &formats::Error) -> Option<Code> {
    match error {
        formats::Error::Registry { status: 401 | 403, .. } => Some(Code::Forbidden),
        error => error.is_retriable().then_some(Code::Retriable),
    }
}
