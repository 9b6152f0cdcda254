//! Masks records, and decodes the keys and values that are in the Schema Registry's wire format.
//!
//! A *mask* hides the parts of a record that the caller must not see. A *part* is the key (0) or the value (1).

use std::collections::BTreeMap;

use formats::wire::{KEY_HEADER, SchemaId, VALUE_HEADER, seems_framed};
use formats::{Decoder, Lookup};
use types::Offset;
use vltava_client::ConsumerRecord;

use crate::error::{NO_REGISTRY, Result};
use crate::schemas::Written;
use crate::session::Session;
use crate::{Error, ErrorKind, Mask, Value};

const ID_HEADERS: [&str; 2] = [KEY_HEADER, VALUE_HEADER];
pub(crate) const MAX_JSON_BYTES: usize = 16 << 20;
/// Binary data can look like the wire format, with another id in each record. After this many failed lookups, bytes that
/// may be something else cause no more.
const MAX_FAILED_LOOKUPS: u32 = 20;

/// What became of a key or a value.
#[derive(Default)]
pub(crate) enum Part {
    /// It stays as it is.
    #[default]
    Raw,
    /// The JSON text of what a schema has encoded.
    /// `Written` is that schema, with its id.
    Decoded(String, Written),
    /// It is in the wire format, and cannot be decoded for this reason.
    Undecodable(String),
}

impl Part {
    /// The JSON text, or else the record's own bytes.
    pub(crate) fn or<'a>(&'a self, raw: Option<&'a [u8]>) -> Option<&'a [u8]> {
        if let Part::Decoded(json, _) = self { Some(json.as_bytes()) } else { raw }
    }
}

/// Prepares the records of one topic for SQL.
pub(crate) struct Decoding {
    mask: Option<Box<dyn Mask>>,
    /// The mask's text, once it has changed a record.
    mask_text: Option<&'static str>,
    /// The schemas of the values that the last masking has changed, by partition and offset. Those values are plain JSON.
    masked_schemas: BTreeMap<(i32, Offset), Written>,
    decoder: Option<Decoder>,
    failed_lookups: u32,
    /// For a part and a schema id, whether bytes that could be something else are decoded with it.
    trusted: BTreeMap<(usize, i32), bool>,
}

impl Decoding {
    /// Clones of one `decoder` share their schemas.
    pub(crate) fn new(session: &Session, topic: &str, decoder: Option<Decoder>) -> Decoding {
        let mask = session.cluster.masks.as_ref().map(|masks| masks(topic));
        Decoding {
            mask,
            mask_text: None,
            masked_schemas: BTreeMap::new(),
            decoder,
            failed_lookups: 0,
            trusted: BTreeMap::new(),
        }
    }

    /// Applies the topic's mask to the records, if it has one. It remembers the schemas of the changed values, because
    /// their types still apply.
    pub(crate) fn mask(&mut self, session: &Session, records: &mut [ConsumerRecord]) -> Result<()> {
        let Some(mask) = &mut self.mask else { return Ok(()) };
        let mut originals = Vec::new();
        // `wait` blocks the query's thread until the work is done or the query is cancelled.
        session.wait(async {
            for record in records {
                let original = record.clone();
                // `apply` returns whether it has changed the record.
                if mask.apply(record).await {
                    self.mask_text = Some(mask.text());
                    originals.push(original);
                }
                // The mask hides all of what it cannot decode. If the registry is the cause, the query fails instead.
                if let Some(error) = mask.decoding_errors().into_iter().find_map(failure_of_registry) {
                    return Err(error);
                }
            }
            Ok(())
        })?;

        self.masked_schemas.clear();
        let value_part = 1;
        for original in originals {
            if let Part::Decoded(_, written) = self.decode(session, &original, value_part)? {
                self.masked_schemas.insert((original.partition.partition, original.offset), written);
            }
        }
        Ok(())
    }

    /// The registered schema of a record's value, which has been decoded to `part`.
    #[inline]
    pub(crate) fn schema_of<'a>(&'a self, record: &ConsumerRecord, part: &'a Part) -> Option<&'a Written> {
        match part {
            Part::Decoded(_, written) => Some(written),
            _ => self.masked_schemas.get(&(record.partition.partition, record.offset)),
        }
    }

    pub(crate) fn has_masked(&self) -> bool {
        self.mask_text.is_some()
    }

    /// Whether the mask has replaced the value or a part of it.
    pub(crate) fn is_masked(&self, value: &Value) -> bool {
        let (Value::Text(text) | Value::Json(text)) = value else { return false };
        self.mask_text.is_some_and(|mask| text.contains(mask))
    }

    /// Decodes the key (0) or the value (1). The only errors are a failure of the registry and the query's
    /// cancellation.
    pub(crate) fn decode(&mut self, session: &Session, record: &ConsumerRecord, part: usize) -> Result<Part> {
        let Some(bytes) = [&record.key, &record.value][part] else { return Ok(Part::Raw) };
        // The schema id can be in a header instead of a prefix. Of several such headers, the last counts.
        let header = record.headers.iter().rfind(|header| header.key == ID_HEADERS[part]);
        let header = header.and_then(|header| header.value.as_deref());
        // The bytes seem to be in the wire format if that header exists, or if they start with the prefix of a schema
        // id.
        if !seems_framed(bytes, header) {
            return Ok(Part::Raw);
        }

        // A big-endian `long` usually starts with a zero byte, like the wire format, and so does one binary key in 256.
        // Such bytes may only look like the wire format, so they stay raw if they cannot be decoded.
        let is_long = header.is_none() && bytes.len() == size_of::<i64>();
        let may_be_raw = is_long || (header.is_none() && part == 0);
        let failed = |reason: &dyn ToString| if may_be_raw { Part::Raw } else { Part::Undecodable(reason.to_string()) };
        let Some(decoder) = &self.decoder else {
            return Ok(failed(&NO_REGISTRY));
        };

        // Opening finds the schema and separates the payload from its id. Only a schema that is not cached (`Missing`)
        // needs a request, for which `wait` blocks the query's thread.
        let opened = match decoder.open_cached(bytes, header) {
            Ok(Lookup::Ready(payload)) => Ok(payload),
            Ok(Lookup::Missing(_)) if may_be_raw && self.failed_lookups >= MAX_FAILED_LOOKUPS => return Ok(Part::Raw),
            Ok(Lookup::Missing(_)) => {
                let opened = session.wait(async { Ok(decoder.open(bytes, header).await) })?;
                self.failed_lookups = self.failed_lookups.saturating_add(opened.is_err().into());
                opened
            }
            Err(error) => Err(error),
        };
        let payload = match opened {
            Ok(payload) => payload,
            Err(error) => return failure_of_registry(&error).map_or_else(|| Ok(failed(&error)), Err),
        };
        let mut json = Vec::new();
        if let Err(error) = payload.codec.decode_json_within(payload.bytes, MAX_JSON_BYTES, &mut json) {
            return Ok(failed(&error));
        }

        // Other data can decode by chance: a `long`, or Protobuf with unknown fields. `may_be_other_data` recognizes
        // both. The result then counts only if the topic is known to use the schema: from another record, or because a
        // registry subject that is named after the topic has it. A GUID needs no check, because it counts only in a
        // header.
        if let SchemaId::Id(id) = payload.id {
            let is_trusted = match self.trusted.get(&(part, id)) {
                // A record that cannot be anything else shows that the topic uses the schema.
                _ if !payload.may_be_other_data(bytes, &json) => true,
                Some(known) => *known,
                None => {
                    let topic = &record.partition.topic;
                    session.wait(async { Ok(decoder.is_of_topic(payload.id, topic, part == 0).await) })?
                }
            };
            self.trusted.insert((part, id), is_trusted);
            if !is_trusted {
                return Ok(failed(&format!(
                    "it fits the schema with id {id} only in part, and no subject of the topic has that schema"
                )));
            }
        }
        let written = Written { id: payload.id, codec: payload.codec };
        Ok(String::from_utf8(json).map_or_else(|error| failed(&error), |json| Part::Decoded(json, written)))
    }
}

/// The query's error if the registry is unavailable or rejects the request.
/// Other errors are about one record. A missing reference of its schema has the code 40401 or 40402.
fn failure_of_registry(error: &formats::Error) -> Option<Error> {
    match error {
        _ if error.is_retriable() => Some(Error::new(ErrorKind::Unavailable, error)),
        formats::Error::Registry { code, .. } if !matches!(code, 40401 | 40402) => {
            Some(Error::new(ErrorKind::Denied, error))
        }
        _ => None,
    }
}
