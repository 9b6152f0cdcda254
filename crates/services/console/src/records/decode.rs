//! Decodes keys and values in the Schema Registry's wire format to JSON, or with the decoders that the user has chosen.

use std::collections::BTreeMap;

use formats::schema::SchemaType;
use formats::wire::{KEY_HEADER, SchemaId, VALUE_HEADER, seems_framed};
use formats::{Decoder, Error, Lookup};
use tokio::runtime::Handle;
use vltava_client::ConsumerRecord;

use super::decoders::Choice;

/// The headers that can hold the schema id of the key and of the value.
pub(super) const ID_HEADERS: [&str; 2] = [KEY_HEADER, VALUE_HEADER];
/// A larger key or value is not decoded.
const MAX_PAYLOAD_BYTES: usize = 2 << 20;
/// The limit on the JSON text of one key or value.
pub(super) const MAX_JSON_BYTES: usize = 8 << 20;
/// Binary data can look like the wire format, with another id in each record. After this many failed lookups, a scan
/// uses only the schemas that it already has.
const MAX_FAILED_LOOKUPS: u32 = 20;

/// Why a key or a value that seems to be in the wire format was not decoded.
#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum Undecoded {
    #[error("it starts like a Schema Registry record, but the console has no registry")]
    NoRegistry,
    #[error("it is larger than the {} MiB that the console decodes", MAX_PAYLOAD_BYTES >> 20)]
    TooLarge,
    #[error("the schema with {0} was not looked up, because {MAX_FAILED_LOOKUPS} other lookups had failed")]
    NotLookedUp(SchemaId),
    #[error("it fits the schema with {0} only by chance or in part, and no subject of this topic has that schema")]
    Foreign(SchemaId),
    #[error("{0}")]
    Mismatch(String),
    #[error(transparent)]
    Failed(#[from] Error),
}

/// What has decoded a key or a value.
#[derive(Clone, Copy, Debug)]
pub(super) enum Origin {
    Registry(SchemaId, SchemaType),
    /// A chosen decoder that gives JSON.
    Json(&'static str),
    /// A chosen decoder that gives plain text.
    Text(&'static str),
}

/// The result for the key or the value of the last record.
#[derive(Debug, Default)]
pub(super) struct Decoded {
    /// `None` if the bytes are not in the wire format.
    pub(super) outcome: Option<Result<Origin, Undecoded>>,
    json: Vec<u8>,
}

impl Decoded {
    /// The JSON text, or else the record's own bytes.
    pub(super) fn or<'a>(&'a self, raw: Option<&'a [u8]>) -> Option<&'a [u8]> {
        if let Some(Ok(_)) = self.outcome { Some(&self.json) } else { raw }
    }
}

/// The session's client of the registry.
#[derive(Clone)]
pub(super) struct Registry {
    pub(super) client: formats::client::Client,
    /// The console's runtime, on which the lookups run. The client's pooled connections must not belong to the runtime
    /// of a scan, which ends.
    pub(super) runtime: Handle,
}

/// Decodes the records of one request, with that user's access to the registry.
pub(super) struct Decoding {
    schemas: Schemas,
    /// These and `parts` have the key first and the value second.
    choices: [Choice; 2],
    parts: [Decoded; 2],
}

struct Schemas {
    decoder: Option<(Decoder, Handle)>,
    failed_lookups: u32,
    /// Set when the registry is down, so that each record does not wait for it again.
    outage: Option<Error>,
    /// For a part and a schema id, whether bytes that could be something else are decoded with it.
    trusted: BTreeMap<(usize, i32), bool>,
}

impl Decoding {
    pub(super) fn new(registry: Option<Registry>, choices: [Choice; 2]) -> Decoding {
        let decoder = registry.map(|Registry { client, runtime }| (Decoder::new(client), runtime));
        let schemas = Schemas { decoder, failed_lookups: 0, outage: None, trusted: BTreeMap::new() };
        Decoding { schemas, choices, parts: Default::default() }
    }

    /// The errors of the registry or the format for the last record.
    #[cfg(feature = "sql")]
    pub(super) fn errors(&self) -> impl Iterator<Item = &Error> {
        self.parts.iter().filter_map(|part| match &part.outcome {
            Some(Err(Undecoded::Failed(error))) => Some(error),
            _ => None,
        })
    }

    /// Decodes the key and the value, where `wanted` says so.
    /// A part that is null or not wanted gets no outcome.
    pub(super) async fn decode(&mut self, record: &ConsumerRecord, wanted: [bool; 2]) -> &[Decoded; 2] {
        for (index, bytes) in [&record.key, &record.value].into_iter().enumerate() {
            let part = &mut self.parts[index];
            part.outcome = None;
            let (Some(bytes), true) = (bytes, wanted[index]) else { continue };
            let header = record.headers.iter().rfind(|header| header.key == ID_HEADERS[index]);
            let header = header.and_then(|header| header.value.as_deref());
            part.json.clear();
            part.outcome = match &self.choices[index] {
                // The bytes start like the registry's wire format, or a header has the schema id.
                Choice::Automatic if seems_framed(bytes, header) => {
                    Some(self.schemas.decode((&record.partition.topic, index), bytes, header, &mut part.json).await)
                }
                // These bytes are not parsed, so the size limit does not apply to them.
                Choice::Automatic | Choice::Plain => None,
                _ if bytes.len() > MAX_PAYLOAD_BYTES => Some(Err(Undecoded::TooLarge)),
                choice => choice.decode(bytes, &mut part.json).map(|result| result.map_err(Undecoded::Mismatch)),
            };
        }
        &self.parts
    }
}

impl Schemas {
    /// Decodes a key (`part` 0) or a value (1) in the wire format into `json`, and fetches its schema if that is not
    /// cached. `header` is the value of the header with its schema id.
    async fn decode(
        &mut self,
        (topic, part): (&str, usize),
        bytes: &[u8],
        header: Option<&[u8]>,
        json: &mut Vec<u8>,
    ) -> Result<Origin, Undecoded> {
        let (decoder, runtime) = self.decoder.as_ref().ok_or(Undecoded::NoRegistry)?;
        if bytes.len() > MAX_PAYLOAD_BYTES {
            return Err(Undecoded::TooLarge);
        }

        // `open_cached` finds the schema id, and returns the rest of the bytes with a codec if the schema is cached. A
        // successful fetch caches it, so the next iteration ends the loop.
        let payload = loop {
            let id = match decoder.open_cached(bytes, header)? {
                Lookup::Ready(payload) => break payload,
                Lookup::Missing(id) => id,
            };
            if let Some(outage) = &self.outage {
                return Err(outage.clone().into());
            }
            if self.failed_lookups >= MAX_FAILED_LOOKUPS {
                return Err(Undecoded::NotLookedUp(id));
            }

            let decoder = decoder.clone();
            let fetched = runtime.spawn(async move { decoder.fetch(id).await }).await;
            if let Err(error) = fetched.unwrap_or_else(|error| Err(Error::Unavailable(error.to_string()))) {
                self.failed_lookups += 1;
                self.outage = error.is_retriable().then(|| error.clone());
                return Err(error.into());
            }
        };

        payload.codec.decode_json_within(payload.bytes, MAX_JSON_BYTES, json)?;
        // Other data can fit a numeric schema id and its schema by chance, for example a big-endian `long`, which
        // starts with the same zero byte. Such bytes count as decoded only if the topic is known to use that schema.
        // The other kind of id, a GUID, is not checked.
        if let SchemaId::Id(id) = payload.id {
            let is_trusted = match self.trusted.get(&(part, id)) {
                // The record neither has the size of a `long` nor Protobuf fields that the schema lacks, or its id is
                // in a header. That shows that the topic uses the schema, and overrides an earlier result.
                _ if !payload.may_be_other_data(bytes, json) => true,
                Some(known) => *known,
                // The registry decides: a subject that is named after the topic must have the schema.
                None => {
                    let decoder = decoder.clone();
                    let topic = topic.to_owned();
                    let lookup = async move { decoder.is_of_topic(SchemaId::Id(id), &topic, part == 0).await };
                    runtime.spawn(lookup).await.unwrap_or(false)
                }
            };
            self.trusted.insert((part, id), is_trusted);
            if !is_trusted {
                return Err(Undecoded::Foreign(payload.id));
            }
        }
        Ok(Origin::Registry(payload.id, payload.codec.schema().schema_type()))
    }
}
