//! Confluent's converters for Avro, Protobuf and JSON Schema, which keep their schemas in a Schema Registry.
//!
//! A schema is mapped, registered or fetched once. After that, a record costs two cache lookups and its encoding.

mod avro_data;
mod avro_schema;
mod from_avro;
mod from_protobuf;
mod json_schema;
mod keys;
mod protobuf_data;
mod protobuf_schema;
#[cfg(test)]
mod tests;

use async_trait::async_trait;
use bytes::Bytes;
use connect_api::{
    Config, Converter, Data, Description, Encoded, Error, RawHeader, Result, Role, Schema, Step, Type, Value, json,
};
use foldhash::HashMap;
use formats::client::ResolvedSchema;
use formats::schema::{Direction, Policy, Schema as Registered, SchemaType};
use formats::wire::{self, SchemaId};
use formats::{Codec, Decoder, Encoder, Lookup, Payload, Selection};

use self::keys::Options;
use crate::plugins::{Built, Plugins};
use crate::schema_cache::{DEFAULT_CAPACITY, SchemaCache};

/// The most types that a registered schema may expand to. Named types can double it at each level.
const MAX_MAPPED_TYPES: usize = 50_000;
/// The deepest nesting of a mapped schema. A recursive schema exceeds it.
const MAX_MAPPED_DEPTH: usize = 64;
const PRECISION: &str = "connect.decimal.precision";

/// Adds the three converters. Those of a trial register nothing, and write the id 0 instead.
pub(crate) fn register(plugins: &mut Plugins, is_trial: bool) {
    for (class, alias, format) in [
        ("avro.AvroConverter", "avro", SchemaType::Avro),
        ("protobuf.ProtobufConverter", "protobuf", SchemaType::Protobuf),
        ("json.JsonSchemaConverter", "json-schema", SchemaType::Json),
    ] {
        let description = Description::new(&format!("io.confluent.connect.{class}"), &[alias], keys::keys(format));
        plugins.add_converter(description, move |config, role| new(format, config, role, is_trial));
    }
}

fn new(format: SchemaType, config: &Config, role: Role, is_trial: bool) -> Built<dyn Converter> {
    let (client, encoding) = (keys::client(config)?, keys::encoder_options(config, role)?);
    let selection = encoding.selection;
    Ok(Box::new(RegistryConverter {
        format,
        options: Options::new(config),
        header: if role == Role::Key { wire::KEY_HEADER } else { wire::VALUE_HEADER },
        is_offline: is_trial && selection == Selection::AutoRegister,
        has_own_schema: matches!(selection, Selection::AutoRegister | Selection::Lookup),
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
    }))
}

struct RegistryConverter {
    format: SchemaType,
    options: Options,
    /// The record header that can hold the schema's GUID.
    header: &'static str,
    is_offline: bool,
    /// Whether records are written with the schema that is derived from theirs.
    has_own_schema: bool,
    checks_compatibility: bool,
    encoder: Encoder,
    decoder: Decoder,
    written: SchemaCache<Derived>,
    /// The key in `written` for data without a schema.
    no_schema: Schema,
    /// For each id, the Connect schema of each Protobuf message. The other formats have one, without a name.
    read: HashMap<SchemaId, Vec<(String, Option<Schema>)>>,
    missing: Option<Missing>,
}

/// The registry's form of a Connect schema.
struct Derived {
    schema: ResolvedSchema,
    /// The id of the last registered schema that was found to read this one.
    checked: std::cell::Cell<Option<SchemaId>>,
}

enum Missing {
    Writer { topic: String, schema: ResolvedSchema },
    Schema(SchemaId),
}

#[async_trait]
impl Converter for RegistryConverter {
    fn encode<'a>(
        &mut self,
        topic: &str,
        data: &'a Data,
        out: &mut Vec<u8>,
        headers: &mut Vec<RawHeader>,
    ) -> Result<Step<Encoded<'a>>> {
        let schema = match &data.value {
            Value::Null => return Ok(Step::Done(Encoded::Null)),
            Value::Struct(row) => Some(data.schema.as_ref().unwrap_or(&row.schema)),
            _ => data.schema.as_ref(),
        };
        let (format, options) = (self.format, self.options);
        let derived = self.written.get(schema.unwrap_or(&self.no_schema), |_| derive(format, schema, options))?;
        if self.is_offline {
            SchemaId::Id(0).write(out);
            out.extend((format == SchemaType::Protobuf).then_some(0));
            let codec = Codec::new(derived.schema.schema(), None).map_err(Error::data)?;
            return self.write(&codec, schema, &data.value, out);
        }
        let Some(writer) = self.encoder.cached(topic, Some(&derived.schema)) else {
            self.missing = Some(Missing::Writer { topic: topic.to_owned(), schema: derived.schema.clone() });
            return Ok(Step::Fetch);
        };
        if self.checks_compatibility && derived.checked.get() != Some(writer.id()) {
            check(&writer.codec().schema(), writer.id(), &derived.schema)?;
            derived.checked.set(Some(writer.id()));
        }
        // A header that was copied from another record would override the prefix.
        headers.retain(|header| header.key != self.header);
        headers.extend(writer.header().map(|(key, value)| RawHeader { key: key.into(), value: Some(value) }));
        out.extend_from_slice(writer.prefix());
        self.write(writer.codec(), schema, &data.value, out)
    }

    fn decode(&mut self, _topic: &str, bytes: Option<&Bytes>, headers: &[RawHeader]) -> Result<Step<Data>> {
        let Some(bytes) = bytes else { return Ok(Step::Done(Data::NULL)) };
        let header = headers.iter().rfind(|header| header.key == self.header).and_then(|it| it.value.as_deref());
        match self.decoder.open_cached(bytes, header).map_err(Error::data)? {
            Lookup::Ready(payload) => self.read(&payload, &bytes.slice_ref(payload.bytes)).map(Step::Done),
            Lookup::Missing(id) => {
                self.missing = Some(Missing::Schema(id));
                Ok(Step::Fetch)
            }
        }
    }

    async fn fetch(&mut self) -> Result<()> {
        let (fetched, is_reading) = match self.missing.take() {
            Some(Missing::Writer { topic, schema }) => {
                (self.encoder.fetch(&topic, Some(&schema)).await.map(drop), false)
            }
            Some(Missing::Schema(id)) => (self.decoder.fetch(id).await.map(drop), true),
            None => return Ok(()),
        };
        // A schema that cannot be registered would make `errors.tolerance` skip all following records.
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
    fn write<'a>(
        &self,
        codec: &Codec,
        schema: Option<&Schema>,
        value: &Value,
        out: &mut Vec<u8>,
    ) -> Result<Step<Encoded<'a>>> {
        let (options, start) = (self.options, out.len());
        match (codec.schema(), schema, codec.message()) {
            (Registered::Avro(avro), Some(schema), _) => {
                let writer = avro_data::Writer { avro: &avro, options, is_positional: self.has_own_schema };
                writer.write_payload(schema, value, out)?;
            }
            (Registered::Avro(_), None, _) if self.has_own_schema => avro_data::write_anything(value, out)?,
            (Registered::Protobuf(_), Some(schema), Some(message)) => {
                protobuf_data::write(message, schema, value, options, out)?;
            }
            (Registered::Json(registered), Some(schema), _) => {
                json_schema::write(schema, value, options, out)?;
                if options.validates {
                    registered.validate(&out[start..]).map_err(Error::data)?;
                }
            }
            // The registered schema decides what data without a schema means.
            _ => {
                let mut text = Vec::new();
                json::write_payload(&mut text, None, value, json::Options::default())?;
                codec.encode_json(&String::from_utf8_lossy(&text), out).map_err(Error::data)?;
            }
        }
        Ok(Step::Done(Encoded::Written))
    }

    fn read(&mut self, payload: &Payload<'_>, bytes: &Bytes) -> Result<Data> {
        let (registered, options) = (payload.codec.schema(), self.options);
        if registered.schema_type() != self.format {
            let (id, found, expected) = (payload.id, registered.schema_type(), self.format);
            return Err(Error::data(format!("the schema with {id} is {found}, but this converter reads {expected}")));
        }
        if let (Registered::Json(registered), true) = (&registered, options.validates) {
            registered.validate(bytes).map_err(Error::data)?;
        }
        let schema = self.connect_schema(payload);
        let value = match (&registered, &schema, payload.codec.message()) {
            (Registered::Avro(avro), Some(schema), _) => avro_data::read(avro, schema, bytes, self.options)?,
            (Registered::Avro(avro), None, _) if avro.node(avro.root()).label() == avro_schema::ANYTHING => {
                avro_data::read_anything(bytes)?
            }
            (_, Some(schema), Some(message)) => protobuf_data::read(message, schema, bytes)?,
            (Registered::Json(_), Some(schema), _) => json_schema::read(schema, bytes, options)?,
            _ => {
                let mut text = Vec::new();
                payload.decode_json(&mut text).map_err(Error::data)?;
                json::parse(&text.into())?
            }
        };
        Ok(Data { schema, value })
    }

    /// `None` if Connect cannot express the payload's schema.
    fn connect_schema(&mut self, payload: &Payload<'_>) -> Option<Schema> {
        let name = payload.codec.message().map_or("", |message| message.full_name());
        if let Some((_, schema)) = self.read.get(&payload.id).and_then(|all| all.iter().find(|it| it.0 == name)) {
            return schema.clone();
        }
        let schema = match (payload.codec.schema(), payload.codec.message()) {
            (Registered::Avro(avro), _) => from_avro::schema(&avro, self.options),
            (_, Some(message)) => from_protobuf::schema(message, self.options),
            (registered, None) => json_schema::to_connect(&registered.stored_text(false)),
        };
        if self.read.len() >= DEFAULT_CAPACITY {
            self.read.clear();
        }
        self.read.entry(payload.id).or_default().push((name.to_owned(), schema.clone()));
        schema
    }
}

fn derive(format: SchemaType, schema: Option<&Schema>, options: Options) -> Result<Derived> {
    let text = match (format, schema) {
        (SchemaType::Avro, _) => avro_schema::text(schema, options)?,
        (SchemaType::Protobuf, Some(schema)) => protobuf_schema::text(schema, options)?,
        (SchemaType::Json, Some(schema)) => json_schema::from_connect(schema, options)?.to_string(),
        (SchemaType::Json, None) => "{}".to_owned(),
        (SchemaType::Protobuf, None) => return Err(Error::data("ProtobufConverter needs data with a schema")),
    };
    let schema = ResolvedSchema::parse(format, &text).map_err(|error| {
        Error::failed(format!("the schema is not valid {format}: {error}. For a name, set `scrub.invalid.names=true`"))
    })?;
    Ok(Derived { schema, checked: None.into() })
}

/// Fails unless the registered schema can read data of the record's own schema.
fn check(registered: &Registered, id: SchemaId, own: &ResolvedSchema) -> Result<()> {
    match registered.check(own.schema(), Direction::Backward, Policy::Strict).map_err(Error::failed)?.first() {
        None => Ok(()),
        Some(difference) => Err(Error::failed(format!(
            "the schema with {id} cannot read the record's schema: {difference}. `latest.compatibility.strict=false` \
             or `id.compatibility.strict=false` skips this check"
        ))),
    }
}

/// Bounds the mapping of a registered schema.
#[derive(Default)]
struct Budget {
    types: usize,
    depth: usize,
}

impl Budget {
    /// `None` beyond a limit.
    fn enter(&mut self) -> Option<()> {
        (self.types, self.depth) = (self.types + 1, self.depth + 1);
        (self.types <= MAX_MAPPED_TYPES && self.depth <= MAX_MAPPED_DEPTH).then_some(())
    }

    fn leave(&mut self) {
        self.depth -= 1;
    }
}

/// The value to write: a null becomes the schema's default, unless `ignore.default.for.nullables` is set.
fn or_default<'a>(schema: &'a Schema, value: &'a Value, options: Options) -> &'a Value {
    match (value, &schema.default) {
        (Value::Null, Some(default)) if !(options.ignores_defaults && schema.optional) => default,
        _ => value,
    }
}

/// The number of an integer, a date or a time.
fn integer(value: &Value) -> Option<i64> {
    match *value {
        Value::Date(number) | Value::Time(number) => Some(number.into()),
        Value::Timestamp(number) => Some(number),
        _ => value.as_i64(),
    }
}

#[cold]
fn mismatch(expected: &str, value: &Value) -> Error {
    Error::data(format!("the schema has the type {expected}, but the value is {}", value.type_name()))
}

/// Replaces what a name may not contain as Confluent does: URL encoding, and then `_` for each `%` and other sign.
fn scrub(name: &str) -> String {
    let mut scrubbed = String::from(if name.starts_with(|first: char| first.is_ascii_digit()) { "x" } else { "" });
    for byte in name.bytes() {
        match byte {
            b'_' | b' ' | b'.' | b'-' | b'*' => scrubbed.push('_'),
            _ if byte.is_ascii_alphanumeric() => scrubbed.push(byte.into()),
            _ => scrubbed += &format!("_{byte:02X}"),
        }
    }
    scrubbed
}
