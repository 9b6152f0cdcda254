//! Confluent's converters for Avro, Protobuf and JSON Schema, which keep their schemas in a Schema Registry.
//!
//! A schema is mapped, registered or fetched once. After that, a record costs two cache lookups and its encoding.

mod keys;
#[cfg(test)]
mod tests;

use async_trait::async_trait;
use bytes::Bytes;
use connect_api::{
    Config, Converter, Data, Description, Encoded, Error, RawHeader, Result, Role, Schema, Step, Type, Value,
};
use foldhash::HashMap;
use formats::client::ResolvedSchema;
use formats::schema::{Direction, Policy, Schema as Registered, SchemaType};
use formats::values::{self, Options};
use formats::wire::{self, SchemaId};
use formats::{Codec, Decoder, Encoder, Lookup, Payload, Selection};

use crate::plugins::{Built, Plugins};
use crate::schema_cache::{DEFAULT_CAPACITY, SchemaCache};

/// Adds the three converters. Those of a trial register nothing, and write the id 0 instead.
pub(crate) fn register(plugins: &mut Plugins, is_trial: bool) {
    for (class, alias, format) in [
        ("avro.AvroConverter", "avro", SchemaType::Avro),
        ("protobuf.ProtobufConverter", "protobuf", SchemaType::Protobuf),
        ("json.JsonSchemaConverter", "json-schema", SchemaType::Json),
    ] {
        let description = Description::new(&format!("io.confluent.connect.{class}"), &[alias], keys::keys(format));
        // `also_reads` names the keys of the registry's client, so that they cause no warning about unknown keys.
        plugins.add_converter(description.also_reads(keys::OF_CLIENT), move |config, role| {
            new(format, config, role, is_trial)
        });
    }
}

/// Builds a converter. In a trial (`vltava connect try`), it must not change the registry.
fn new(format: SchemaType, config: &Config, role: Role, is_trial: bool) -> Built<dyn Converter> {
    let client = keys::client(config)?;
    let encoding = keys::encoder_options(config, role)?;
    let selection = encoding.selection;
    let mut options = keys::options(config);
    // With the other selections, the registered schema is not the record's own, so fields are matched by name.
    options.is_derived = matches!(selection, Selection::AutoRegister | Selection::Lookup);
    let converter = RegistryConverter {
        format,
        options,
        header: if role == Role::Key { wire::KEY_HEADER } else { wire::VALUE_HEADER },
        is_offline: is_trial && selection == Selection::AutoRegister,
        checks_compatibility: match selection {
            Selection::Latest => config.flag("latest.compatibility.strict"),
            Selection::Id(_) => config.flag("id.compatibility.strict"),
            _ => false,
        },
        encoder: Encoder::new(client.clone(), encoding),
        decoder: Decoder::new(client),
        written: SchemaCache::default(),
        no_schema: Schema::of(Type::Bytes),
        read: HashMap::default(),
        missing: None,
    };
    // The wrapper warns when a conversion changes a value. For a null that became a default, it names this setting.
    Ok(super::losses::reporting(config, Some(("ignore.default.for.nullables", true)), converter))
}

struct RegistryConverter {
    format: SchemaType,
    options: Options,
    /// The record header that can hold the schema's GUID.
    header: &'static str,
    /// Encoding skips the registry, because a trial must not register the schema.
    is_offline: bool,
    /// The registered schema was chosen by the configuration, and must be able to read each record's schema.
    checks_compatibility: bool,
    encoder: Encoder,
    decoder: Decoder,
    /// The registry's form of each Connect schema that was encoded.
    written: SchemaCache<Derived>,
    /// The key in `written` for data without a schema.
    no_schema: Schema,
    /// For each id, the Connect schema of each Protobuf message. The other formats have one, without a name.
    read: HashMap<SchemaId, Vec<(String, Option<Schema>)>>,
    /// What the last `encode` or `decode` has lacked. The worker calls `fetch` after `Step::Fetch`, and tries again.
    missing: Option<Missing>,
}

/// The registry's form of a Connect schema.
struct Derived {
    schema: ResolvedSchema,
    /// The id of the last registered schema that was found to read this one.
    checked: std::cell::Cell<Option<SchemaId>>,
}

enum Missing {
    /// The registered schema with which records of this topic and schema are written.
    Writer { topic: String, derived: ResolvedSchema, schema: Option<Schema> },
    /// The schema with which a record was written, for decoding.
    Schema(SchemaId),
}

#[async_trait]
impl Converter for RegistryConverter {
    /// Writes the schema's id and the encoded value to `out`, without I/O. Returns `Step::Fetch` if the registered
    /// schema is not cached yet.
    fn encode<'a>(
        &mut self,
        topic: &str,
        data: &'a Data,
        out: &mut Vec<u8>,
        headers: &mut Vec<RawHeader>,
    ) -> Result<Step<Encoded<'a>>> {
        // A struct carries a schema itself, which applies if the data has none.
        let schema = match &data.value {
            Value::Null => return Ok(Step::Done(Encoded::Null)),
            Value::Struct(row) => Some(data.schema.as_ref().unwrap_or(&row.schema)),
            _ => data.schema.as_ref(),
        };

        let format = self.format;
        let options = self.options;
        // The derived schema is the Connect schema translated to Avro, Protobuf or JSON Schema.
        let derived = self.written.get(schema.unwrap_or(&self.no_schema), |_| derive(format, schema, options))?;
        if self.is_offline {
            // Without the registry there is no id, so 0 takes its place.
            SchemaId::Id(0).write(out);
            if format == SchemaType::Protobuf {
                // Protobuf's framing also names the message within the schema. One zero byte stands for the first
                // message.
                out.push(0);
            }
            // `None` selects the schema's first Protobuf message. The other formats ignore it.
            let codec = Codec::new(derived.schema.schema(), None).map_err(Error::data)?;
            return values::write(&codec, schema, &data.value, options, out).map(|()| Step::Done(Encoded::Written));
        }

        // The writer has the id and the codec of the registered schema with which this topic's records are encoded.
        let Some(writer) = self.encoder.cached(topic, Some(&derived.schema)) else {
            self.missing = Some(Missing::Writer {
                topic: topic.to_owned(),
                derived: derived.schema.clone(),
                schema: schema.cloned(),
            });
            return Ok(Step::Fetch);
        };
        if self.checks_compatibility && derived.checked.get() != Some(writer.id()) {
            check(&writer.codec().schema(), writer.id(), &derived.schema)?;
            derived.checked.set(Some(writer.id()));
        }

        // The schema's id is either in a prefix of the payload or in a record header, which readers prefer.
        // A header that was copied from another record would override the prefix.
        headers.retain(|header| header.key != self.header);
        headers.extend(writer.header().map(|(key, value)| RawHeader { key: key.into(), value: Some(value) }));
        out.extend_from_slice(writer.prefix());
        values::write(writer.codec(), schema, &data.value, options, out).map(|()| Step::Done(Encoded::Written))
    }

    fn decode(&mut self, _topic: &str, bytes: Option<&Bytes>, headers: &[RawHeader]) -> Result<Step<Data>> {
        let Some(bytes) = bytes else { return Ok(Step::Done(Data::NULL)) };
        let header =
            headers.iter().rfind(|header| header.key == self.header).and_then(|header| header.value.as_deref());
        match self.decoder.open_cached(bytes, header).map_err(Error::data)? {
            Lookup::Ready(payload) => self.read(&payload, &bytes.slice_ref(payload.bytes)).map(Step::Done),
            Lookup::Missing(id) => {
                self.missing = Some(Missing::Schema(id));
                Ok(Step::Fetch)
            }
        }
    }

    /// Gets what `missing` names from the registry, into the cache of the encoder or the decoder.
    async fn fetch(&mut self) -> Result<()> {
        let (fetched, is_reading) = match self.missing.take() {
            Some(Missing::Writer { topic, derived, schema }) => {
                (self.encoder.fetch_derived(&topic, &derived, schema.as_ref(), self.options).await.map(drop), false)
            }
            Some(Missing::Schema(id)) => (self.decoder.fetch(id).await.map(drop), true),
            None => return Ok(()),
        };
        // Only a record whose own schema is unknown or invalid is a data error (40401 and 40402 are the registry's
        // "subject not found" and "version not found"). A schema that cannot be registered fails the task: as a data
        // error, it would make `errors.tolerance` skip all following records.
        fetched.map_err(|error| match error {
            _ if error.is_retriable() => Error::retriable(error),
            formats::Error::UnknownSchema(_)
            | formats::Error::InvalidSchema(_)
            | formats::Error::Registry { code: 40401 | 40402, .. }
                if is_reading =>
            {
                Error::data(error)
            }
            _ => Error::failed(error),
        })
    }
}

impl RegistryConverter {
    /// Decodes `bytes`, a record's key or value without its framing, with the schema that `payload` has resolved.
    fn read(&mut self, payload: &Payload<'_>, bytes: &Bytes) -> Result<Data> {
        let registered = payload.codec.schema();
        let options = self.options;
        if registered.schema_type() != self.format {
            let id = payload.id;
            let found = registered.schema_type();
            let expected = self.format;
            return Err(Error::data(format!("the schema with {id} is {found}, but this converter reads {expected}")));
        }
        let schema = self.connect_schema(payload);
        Ok(Data { value: values::read(&payload.codec, schema.as_ref(), bytes, options)?, schema })
    }

    /// `None` if Connect cannot express the payload's schema.
    fn connect_schema(&mut self, payload: &Payload<'_>) -> Option<Schema> {
        let name = payload.codec.message().map_or("", |message| message.full_name());
        if let Some((_, schema)) =
            self.read.get(&payload.id).and_then(|messages| messages.iter().find(|(known, _)| *known == name))
        {
            return schema.clone();
        }
        let schema = values::schema_of(&payload.codec, self.options);
        if self.read.len() >= DEFAULT_CAPACITY {
            self.read.clear();
        }
        self.read.entry(payload.id).or_default().push((name.to_owned(), schema.clone()));
        schema
    }
}

fn derive(format: SchemaType, schema: Option<&Schema>, options: Options) -> Result<Derived> {
    let text = values::derive(format, schema, options)?;
    let schema = ResolvedSchema::parse(format, &text).map_err(|error| {
        Error::failed(format!("the schema is not valid {format}: {error}. For a name, set `scrub.invalid.names=true`"))
    })?;
    Ok(Derived { schema, checked: None.into() })
}

/// Fails unless the registered schema can read data of the record's own schema.
fn check(registered: &Registered, id: SchemaId, own: &ResolvedSchema) -> Result<()> {
    // The check lists the incompatibilities, and the message names the first.
    match registered.check(own.schema(), Direction::Backward, Policy::Strict).map_err(Error::failed)?.first() {
        None => Ok(()),
        Some(difference) => Err(Error::failed(format!(
            "the schema with {id} cannot read the record's schema: {difference}. `latest.compatibility.strict=false` \
             or `id.compatibility.strict=false` skips this check"
        ))),
    }
}
