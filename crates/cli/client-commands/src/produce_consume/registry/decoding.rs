//! Decodes keys and values in the Schema Registry's wire format to JSON, for `vltava consume`.

use std::collections::BTreeMap;
use std::sync::Arc;

use formats::client::Client;
use formats::schema::Schema;
use formats::wire::{KEY_HEADER, SchemaId, VALUE_HEADER, seems_framed};
use formats::{Codec, Decoder, Encoder, EncoderOptions, Error, Lookup, Payload, Selection};
use serde_json::{Value, json};
use terminal::connect::settings::Settings;
use terminal::exit::Failure;
use vltava_client::ConsumerRecord;

use crate::produce_consume::cells::Table;
use crate::produce_consume::consume::{Need, Purpose};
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

    pub(crate) fn is_avro(&self) -> bool {
        matches!(self.outcome, Some(Ok(_)))
            && self.codec.as_ref().is_some_and(|codec| matches!(codec.schema(), Schema::Avro(_)))
    }

    /// The JSON text, or else the record's own bytes.
    pub(crate) fn or<'a>(&'a self, raw: Option<&'a [u8]>) -> Option<&'a [u8]> {
        if let Some(Ok(_)) = self.outcome { Some(&self.json) } else { raw }
    }
}

pub(crate) struct Decoding {
    /// `None` if no registry is known, or if a guessed one has failed.
    decoder: Option<Decoder>,
    client: Option<Client>,
    /// Whether the user has named the registry. One that was only guessed may be absent or belong to other data.
    is_named: bool,
    /// Whether the result is for whole records, for chosen fields or for a filter.
    purpose: Purpose,
    needs: [Need; 2],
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
    pub(crate) fn new(settings: &Settings, needs: [Need; 2], purpose: Purpose) -> Result<Decoding, Failure> {
        let named = if needs == [Need::Nothing; 2] { None } else { connection::named(settings)? };
        let is_named = named.is_some();
        // Whole records in a pipe or a file may be on their way to another topic, and must then keep their bytes. So
        // only a registry that the user has named decodes them. `unnamed` guesses that of a local cluster.
        let may_be_copied = purpose == Purpose::Records && !terminal::is_displayed();
        let client = named.or_else(|| (!may_be_copied).then(|| connection::unnamed(settings))?);
        Ok(Decoding {
            // For whole records, the warning is printed only if there is a local registry to suggest.
            warns_of_binary: purpose != Purpose::Records || (client.is_none() && connection::is_local(settings)),
            decoder: client.clone().map(Decoder::new),
            client,
            is_named,
            purpose,
            needs,
            checks_keys: may_be_copied,
            trusted: BTreeMap::new(),
            warnings: 0,
            parts: Default::default(),
        })
    }

    /// Decodes the key and the value. It fails if a named registry does, or if a part that is needed stays undecoded.
    pub(crate) async fn decode(&mut self, record: &ConsumerRecord) -> Result<&[Decoded; 2], Failure> {
        for (index, bytes) in [&record.key, &record.value].into_iter().enumerate() {
            let part = &mut self.parts[index];
            part.outcome = None;
            part.has_new_schema = false;
            let Some(bytes) = bytes.as_ref().filter(|_| self.needs[index] != Need::Nothing) else { continue };
            let header = record.headers.iter().rfind(|header| header.key == ID_HEADERS[index]);
            let header = header.and_then(|header| header.value.as_deref());
            if !seems_framed(bytes, header) {
                continue;
            }

            let place = || {
                let topic = &record.partition.topic;
                let partition = record.partition.partition;
                format!("the {} at offset {} of {topic}-{partition}", PARTS[index], record.offset)
            };
            let is_required = match self.needs[index] {
                Need::Nothing | Need::IfPossible => false,
                Need::Whole if bytes.len() == size_of::<i64>() => false,
                // Unless a registry is named or has decoded an earlier record, the bytes are an exact output.
                Need::Whole => self.is_named || part.last_id.is_some() || self.purpose == Purpose::Filter,
                Need::Members => true,
            };
            let undecodable = |cause: &str| {
                let place = place();
                Failure::new(terminal::visible(&format!(
                    "cannot decode {place}: {cause}; --keep-undecoded uses the bytes of such records"
                )))
            };

            let Some(decoder) = &self.decoder else {
                if is_required {
                    return Err(undecodable("it seems to have a schema, so name its registry with --registry"));
                }
                if std::mem::take(&mut self.warns_of_binary) {
                    warn_of_binary(self.purpose);
                }
                continue;
            };

            part.json.clear();
            // Opening a payload finds its schema, in the cache or else with a request to the registry. `explained`
            // prints the `WAITING` warning if that takes long, and keeps waiting.
            let opened = match decoder.open_cached(bytes, header) {
                Ok(Lookup::Ready(payload)) => Ok(payload),
                _ => terminal::waiting::explained(connection::WAITING, decoder.open(bytes, header)).await,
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
                        if !is_trusted && (is_required || known.is_none()) {
                            let cause = format!(
                                "it may fit the schema with id {id} only by chance or in part, and that was not found in \
                                 a subject of the topic. If it is the topic's, run `vltava schemas get --id {id} | \
                                 vltava schemas register {}-{} -`",
                                key.0, PARTS[index]
                            );
                            if is_required {
                                return Err(undecodable(&cause));
                            }
                            let warning = format!("{} and others like it are not decoded: {cause}", place());
                            terminal::warn(&terminal::visible(&warning));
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
                Err(error) if is_required && !self.is_named => {
                    return Err(undecodable(&format!("{error}; if {LOCAL_URL} is not its registry, add --registry")));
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
                Err(error) if is_required => return Err(undecodable(&error.to_string())),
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

    /// The result of the last call of [`Self::decode`].
    pub(crate) fn last(&self) -> &[Decoded; 2] {
        &self.parts
    }

    /// The fields of the latest schema in the subject `TOPIC-value`. `None` if the registry has none for this caller.
    pub(crate) async fn latest_table(&self, topic: &str) -> Result<Option<Table>, Failure> {
        let Some(client) = &self.client else { return Ok(None) };
        let mut options = EncoderOptions::default();
        options.selection = Selection::Latest;
        let encoder = Encoder::new(client.clone(), options);
        match terminal::waiting::explained(connection::WAITING, encoder.fetch(topic, None)).await {
            Ok(writer) => Ok(Some(super::types::table(writer.codec()))),
            Err(error) if error.is_retriable() => Err(error.into()),
            Err(_) => Ok(None),
        }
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
