//! Decodes keys and values in the Schema Registry's wire format to JSON, for `vltava consume`.

use std::collections::BTreeMap;
use std::sync::Arc;

use formats::schema::Schema;
use formats::wire::{KEY_HEADER, SchemaId, VALUE_HEADER, seems_framed};
use formats::{Codec, Decoder, Error, Lookup, Payload};
use serde_json::{Value, json};
use terminal::connect::settings::Settings;
use terminal::exit::Failure;
use vltava_client::ConsumerRecord;

use crate::produce_consume::cells::Table;
use crate::produce_consume::consume::Purpose;
use crate::schemas::connection::{self, LOCAL_URL};

/// The names of the two parts of a record, in the order of every pair in this module.
pub(super) const PARTS: [&str; 2] = ["key", "value"];
/// The headers that can hold the schema's GUID.
pub(super) const ID_HEADERS: [&str; 2] = [KEY_HEADER, VALUE_HEADER];

/// After this many warnings of undecoded records, the rest is not reported.
const MAX_WARNINGS: u32 = 3;

/// What became of a key or a value.
#[derive(Debug, Default)]
pub(crate) struct Decoded {
    /// The schema if the part was decoded, or why that failed. `None` if it is not in the wire format.
    outcome: Option<Result<SchemaId, Error>>,
    json: Vec<u8>,
    /// The codec of a decoded part, which knows its Protobuf message.
    codec: Option<Codec>,
    /// True if the previous decoded part had another schema.
    has_new_schema: bool,
    /// The schema of the last decoded part, which may be of an earlier record.
    last_id: Option<SchemaId>,
}

impl Decoded {
    /// Adds the outcome to the record's JSON `fields`. A decoded part moves to `embedded` as text, which keeps its
    /// digits and the order of its fields.
    pub(crate) fn embed(&self, name: &str, fields: &mut Value, embedded: &mut String) {
        let id = match &self.outcome {
            None => return,
            Some(Err(error)) => {
                fields[format!("{name}_error")] = error.to_string().into();
                return;
            }
            Some(Ok(SchemaId::Id(id))) => json!(id),
            Some(Ok(SchemaId::Guid(guid))) => json!(guid.to_string()),
        };
        if let Some(message) = self.codec.as_ref().and_then(|codec| codec.message()) {
            fields[format!("{name}_message")] = message.full_name().into();
        }
        fields.as_object_mut().and_then(|fields| fields.remove(name));
        *embedded += &format!(r#","{name}":{},"{name}_schema_id":{id}"#, String::from_utf8_lossy(&self.json));
    }

    /// The fields of an Avro or Protobuf schema, if the previous part had another one. JSON Schema's have no order.
    pub(crate) fn new_table(&self) -> Option<Table> {
        let codec = self.codec.as_ref().filter(|_| self.has_new_schema)?;
        (!matches!(codec.schema(), Schema::Json(_))).then(|| super::types::table(codec))
    }

    /// The JSON text, or else the record's own bytes.
    pub(crate) fn or<'a>(&'a self, raw: Option<&'a [u8]>) -> Option<&'a [u8]> {
        if let Some(Ok(_)) = self.outcome { Some(&self.json) } else { raw }
    }
}

pub(crate) struct Decoding {
    /// `None` if no registry is known, or if a guessed one has failed.
    decoder: Option<Decoder>,
    /// Whether the user has named the registry. One that was only guessed may be absent or belong to other data.
    is_named: bool,
    /// Whether the result is for whole records, for chosen fields or for a filter.
    purpose: Purpose,
    /// Whether the key and the value are decoded.
    wanted: [bool; 2],
    /// Whether keys are encoded again, to warn once if a copy would have other bytes.
    checks_keys: bool,
    /// Whether to warn of the next record that seems to have a schema and stays undecoded.
    warns_of_binary: bool,
    /// For a topic, a part and a schema id, whether bytes that could be something else are decoded with it.
    trusted: BTreeMap<(Arc<str>, usize, i32), bool>,
    warnings: u32,
    parts: [Decoded; 2],
}

impl Decoding {
    /// `wanted` says whether the key and the value are to be decoded.
    pub(crate) fn new(settings: &Settings, wanted: [bool; 2], purpose: Purpose) -> Result<Decoding, Failure> {
        let named = if wanted.contains(&true) { connection::named(settings)? } else { None };
        let is_named = named.is_some();
        // Whole records in a pipe or a file may be on their way to another topic, and must then keep their bytes. So
        // only a registry that the user has named decodes them. `unnamed` guesses that of a local cluster.
        let may_be_copied = purpose == Purpose::Records && !terminal::is_displayed();
        let client = named.or_else(|| (!may_be_copied).then(|| connection::unnamed(settings))?);
        Ok(Decoding {
            // For whole records, the warning is printed only if there is a local registry to suggest.
            warns_of_binary: purpose != Purpose::Records || (client.is_none() && connection::is_local(settings)),
            decoder: client.map(Decoder::new),
            is_named,
            purpose,
            wanted,
            checks_keys: may_be_copied,
            trusted: BTreeMap::new(),
            warnings: 0,
            parts: Default::default(),
        })
    }

    /// Decodes the key and the value. A bad record gets a warning; only a failure of the registry is an error.
    pub(crate) async fn decode(&mut self, record: &ConsumerRecord) -> Result<&[Decoded; 2], Failure> {
        for (index, bytes) in [&record.key, &record.value].into_iter().enumerate() {
            let part = &mut self.parts[index];
            part.outcome = None;
            part.has_new_schema = false;
            let (Some(bytes), true) = (bytes, self.wanted[index]) else { continue };

            // `seems_framed` tests for the wire format: a zero byte and a schema id, or else a header with the schema's
            // GUID. No header is passed here.
            if self.warns_of_binary && self.decoder.is_none() && seems_framed(bytes, None) {
                self.warns_of_binary = false;
                warn_of_binary(self.purpose);
            }

            let Some(decoder) = &self.decoder else { continue };
            let header = record.headers.iter().rfind(|header| header.key == ID_HEADERS[index]);
            let header = header.and_then(|header| header.value.as_deref());
            if !seems_framed(bytes, header) {
                continue;
            }

            part.json.clear();
            // Opening a payload finds its schema, in the cache or else with a request to the registry. `explained`
            // prints the `WAITING` warning if that takes long, and keeps waiting.
            let opened = match decoder.open_cached(bytes, header) {
                Ok(Lookup::Ready(payload)) => Ok(payload),
                _ => terminal::waiting::explained(connection::WAITING, decoder.open(bytes, header)).await,
            };

            let place = || {
                let topic = &record.partition.topic;
                let partition = record.partition.partition;
                format!("the {} at offset {} of {topic}-{partition}", PARTS[index], record.offset)
            };
            match opened.and_then(|payload| payload.decode_json(&mut part.json).map(|()| payload)) {
                Ok(payload) => {
                    // Other data can fit a schema by chance: a small big-endian `long` also starts with a zero byte,
                    // and Protobuf accepts fields that the schema lacks. `may_be_other_data` detects these two cases.
                    // Such a part is decoded only if the topic is known to use that schema.
                    if let SchemaId::Id(id) = payload.id {
                        let key = (record.partition.topic.clone(), index, id);
                        let known = self.trusted.get(&key).copied();
                        // A record that cannot be anything else shows that the topic uses the schema.
                        let is_trusted = !payload.may_be_other_data(bytes, &part.json)
                            || match known {
                                Some(known) => known,
                                // The registry is asked whether a subject that is named after the topic has the schema.
                                // The last argument says whether the part is the key.
                                None => decoder.is_of_topic(payload.id, &key.0, index == 0).await,
                            };
                        if known.is_none() && !is_trusted {
                            terminal::warn(&terminal::visible(&format!(
                                "{} and others like it are not decoded: they may fit the schema with id {id} only by \
                                 chance or in part, and it was not found in a subject of the topic. If it is theirs, run \
                                 `vltava schemas get --id {id} | vltava schemas register {}-{} -`",
                                place(),
                                key.0,
                                PARTS[index]
                            )));
                        }
                        if known != Some(is_trusted) {
                            self.trusted.insert(key, is_trusted);
                        }
                        if !is_trusted {
                            continue;
                        }
                    }

                    if index == 0 && self.checks_keys && changes_bytes(&payload, &part.json) {
                        self.checks_keys = false;
                        terminal::warn(&format!("a copy of {} would have other bytes; --raw keeps them", place()));
                    }
                    part.has_new_schema = part.last_id.replace(payload.id) != Some(payload.id);
                    part.outcome = Some(Ok(payload.id));
                    part.codec = Some(payload.codec);
                }
                // A guessed registry may belong to other data, so an id that it lacks is no error of the record.
                Err(Error::UnknownSchema(_)) if !self.is_named => {
                    if std::mem::take(&mut self.warns_of_binary) {
                        warn_of_binary(self.purpose);
                    }
                }
                Err(error) if is_failure_of_registry(&error) && self.is_named => {
                    return Err(Failure::new(format!("{error}; --raw prints records undecoded")).about(place()));
                }
                // A guessed registry that fails is not queried again.
                Err(error) if is_failure_of_registry(&error) => {
                    self.decoder = None;
                    if std::mem::take(&mut self.warns_of_binary) {
                        warn_of_binary(self.purpose);
                    }
                }
                Err(error) => {
                    let used = if self.purpose == Purpose::Filter { "filtered" } else { "printed" };
                    self.warnings = self.warnings.saturating_add(1);
                    if self.warnings <= MAX_WARNINGS {
                        let end = if self.warnings == MAX_WARNINGS { "; further ones are not reported" } else { "" };
                        terminal::warn(&terminal::visible(&format!("{} is {used} undecoded: {error}{end}", place())));
                    }
                    part.outcome = Some(Err(error));
                }
            }
        }
        Ok(&self.parts)
    }
}

/// Warns that records which seem to have a schema stay undecoded, with the remedy for this purpose.
fn warn_of_binary(purpose: Purpose) {
    terminal::warn(&match purpose {
        Purpose::Records => format!(
            "the records seem to have a schema, and a pipe gets their bytes; add `--registry {LOCAL_URL}` to print JSON, \
             or --raw to keep the bytes"
        ),
        Purpose::Fields => "the records seem to have a schema, and are printed undecoded; add --registry".to_owned(),
        Purpose::Filter => {
            "the records seem to have a schema, and the filter sees their bytes; add --registry".to_owned()
        }
    });
}

/// Whether the same value would be encoded differently, as is JSON with white space.
fn changes_bytes(payload: &Payload<'_>, json: &[u8]) -> bool {
    let mut copy = Vec::new();
    json != payload.bytes
        && payload.codec.encode_json(&String::from_utf8_lossy(json), &mut copy).is_ok()
        && copy != payload.bytes
}

/// Whether the registry itself has failed. Other errors are about one record: a missing reference of its schema has
/// the code 40401 or 40402.
fn is_failure_of_registry(error: &Error) -> bool {
    match error {
        Error::Registry { code, .. } => !matches!(code, 40401 | 40402),
        _ => error.is_retriable(),
    }
}
