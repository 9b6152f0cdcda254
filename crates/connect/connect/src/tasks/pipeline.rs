//! The stages between a task and Kafka: its transforms with their predicates, and its converters.

use std::fmt::{self, Display, Formatter};
use std::sync::Arc;

use bytes::Bytes;
use connect_api::{
    Config, ConfigError, ConnectorType, ConsumerRecord, Converter, Data, Encoded, Error, ErrorKind, Header, Key,
    KeyType, Predicate, Properties, RawHeader, Record, Role, Step, Text, Transform, Value, Verdict, read,
};

use super::settings::with_prefix;
use super::{TaskSettings, exact_copy, find_connector};
use crate::plugins::Plugins;

const JSON_CONVERTER: &str = "org.apache.kafka.connect.json.JsonConverter";
const HEADER_CONVERTER: &str = "org.apache.kafka.connect.storage.SimpleHeaderConverter";
/// How often a converter may ask to fetch for one conversion.
const MAX_FETCHES: usize = 32;
/// A buffer that one large record has grown beyond this size is released.
const MAX_KEPT_BUFFER_BYTES: usize = 256 * 1024;

/// Where a record has failed.
#[derive(Clone, Debug)]
pub(crate) enum Stage {
    Converter(Role),
    /// The transform with this alias, or its predicate.
    Transform(Arc<str>),
    Produce,
    Put,
}

impl Stage {
    /// Apache's name, for the headers in a dead letter queue.
    pub fn name(&self) -> &'static str {
        match self {
            Stage::Converter(Role::Key) => "KEY_CONVERTER",
            Stage::Converter(Role::Value) => "VALUE_CONVERTER",
            Stage::Converter(Role::Header) => "HEADER_CONVERTER",
            Stage::Transform(_) => "TRANSFORMATION",
            Stage::Produce => "KAFKA_PRODUCE",
            Stage::Put => "TASK_PUT",
        }
    }

    /// The remedy that lets a record pass this stage without being lost.
    pub fn remedy(&self) -> String {
        match self {
            Stage::Converter(_) => format!("Make `{self}` and its keys fit the data"),
            Stage::Transform(_) => format!("Correct `{self}` or give it a predicate"),
            Stage::Produce => "Remove the cause and restart the task".to_owned(),
            Stage::Put => "Make the target or the sink's configuration accept the record".to_owned(),
        }
    }
}

/// The key that configures it.
impl Display for Stage {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Stage::Converter(role) => out.write_str(converter_key(*role)),
            Stage::Transform(alias) => write!(out, "transforms.{alias}"),
            Stage::Produce => out.write_str("the producer"),
            Stage::Put => out.write_str("the sink"),
        }
    }
}

/// The failure of one record.
#[derive(Clone, Debug)]
pub(crate) struct Failure {
    pub stage: Stage,
    /// The class of the stage's plug-in.
    pub class: Arc<str>,
    pub error: Error,
}

impl Display for Failure {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        write!(out, "{} failed: {}", self.stage, self.error)
    }
}

impl TaskSettings {
    /// The worker's class for `key.converter`, `value.converter` or `header.converter`.
    pub(crate) fn converter(&self, key: &str) -> &str {
        let default = if key == converter_key(Role::Header) { HEADER_CONVERTER } else { JSON_CONVERTER };
        self.worker.get(key).map_or(default, String::as_str)
    }

    /// Whether a connector's values are JSON without schemas.
    pub(crate) fn omits_schemas(&self, connector: &Properties) -> bool {
        let properties = if connector.contains_key("value.converter") { connector } else { &self.worker };
        properties.get("value.converter.schemas.enable").is_some_and(|value| value.trim().eq_ignore_ascii_case("false"))
    }
}

fn converter_key(role: Role) -> &'static str {
    match role {
        Role::Key => "key.converter",
        Role::Value => "value.converter",
        Role::Header => "header.converter",
    }
}

/// Whether `connector.class` is the short name of a connector of this type. Under a Java class name, its converters and
/// clients have that program's defaults.
pub(super) fn has_short_name(plugins: &Plugins, kind: ConnectorType, properties: &Properties) -> bool {
    let Some(class) = properties.get("connector.class").map(|class| class.trim()) else { return false };
    plugins.connector(class).is_ok_and(|connector| {
        let short_name = connector.description().aliases.into_iter().find(|alias| !alias.contains('.'));
        connector.connector_type() == kind && short_name.as_deref() == Some(class)
    })
}

/// A converter with its output buffer.
struct Codec {
    converter: Box<dyn Converter>,
    role: Role,
    class: Arc<str>,
    buffer: Vec<u8>,
}

impl Codec {
    /// As in Apache's worker, a connector's `key.converter.*` applies only together with its `key.converter`.
    /// `exact_direction` is the connector's type, if it must copy exactly.
    fn new(
        settings: &TaskSettings,
        plugins: &Plugins,
        role: Role,
        connector: &Properties,
        exact_direction: Option<ConnectorType>,
    ) -> Result<Codec, Vec<ConfigError>> {
        let key = converter_key(role);
        let is_own = connector.get(key).is_some_and(|class| !class.trim().is_empty());
        let mut properties = if is_own { connector } else { &settings.worker }.clone();
        // With `vltava.identity.dir`, a converter's Schema Registry client can inherit TLS keys from the worker.
        if let Some(identity) = &settings.identity {
            let own = with_prefix(&properties, &format!("{key}."));
            // A connector's keys may name a registry other than the worker's, which must not get the worker's
            // certificate.
            let inherited = if is_own { identity.for_connector(&own) } else { identity.for_worker(&own) };
            properties.extend(inherited.into_iter().map(|(name, value)| (format!("{key}.{name}"), value)));
        }
        // Protobuf writes a null as 0 unless its field is `optional`. Keys are left alone, because another schema would
        // change their bytes.
        if role == Role::Value
            && has_short_name(plugins, ConnectorType::Source, connector)
            && !properties.contains_key("value.converter.wrapper.for.nullables")
        {
            properties.entry("value.converter.optional.for.nullables".to_owned()).or_insert_with(|| "true".to_owned());
        }
        let class =
            properties.entry(key.to_owned()).or_insert_with(|| settings.converter(key).to_owned()).trim().into();
        // The default converter of headers guesses their types from text, and most sinks do not write them.
        if let Some(direction) = exact_direction.filter(|_| role != Role::Header) {
            exact_copy::configure_converter(&mut properties, key, direction);
        }
        Ok(Codec { converter: plugins.converter(key, role, &properties)?, role, class, buffer: Vec::new() })
    }

    #[cold]
    fn failure(&self, error: Error) -> Failure {
        Failure { stage: Stage::Converter(self.role), class: self.class.clone(), error }
    }

    /// Lets the converter get what it lacks, such as a schema. `fetches` counts the calls for one conversion.
    async fn fetch(&mut self, fetches: &mut usize) -> Result<(), Failure> {
        *fetches += 1;
        if *fetches > MAX_FETCHES {
            return Err(self.failure(Error::failed(format!("it is still incomplete after {MAX_FETCHES} lookups"))));
        }
        self.converter.fetch().await.map_err(|error| self.failure(error))
    }

    /// Encodes `data`, and repeats that after each fetch that the converter requests. `bytes` returns the result.
    async fn encode<'a>(
        &mut self,
        topic: &str,
        data: &'a Data,
        headers: &mut Vec<RawHeader>,
    ) -> Result<Encoded<'a>, Failure> {
        if self.buffer.capacity() > MAX_KEPT_BUFFER_BYTES {
            self.buffer = Vec::new();
        }
        let mut fetches = 0;
        let header_count = headers.len();
        loop {
            self.buffer.clear();
            match self.converter.encode(topic, data, &mut self.buffer, headers) {
                Ok(Step::Done(encoded)) => return Ok(encoded),
                // The next attempt adds its headers again.
                Ok(Step::Fetch) => headers.truncate(header_count),
                Err(error) => return Err(self.failure(error)),
            }
            self.fetch(&mut fetches).await?;
        }
    }

    /// Encodes a marker: the record that ends a read (see `ends_read`), or a key that only fills in for a missing one.
    /// Markers are no rows, so their schemas must not be registered under the topic's subjects, and `END_KEY` stands in
    /// for the topic. If the converter cannot write a string, the text is written unconverted: a compacted topic
    /// rejects a null key, and removes a null value.
    #[cold]
    async fn encode_marker<'a>(
        &mut self,
        data: &'a Data,
        headers: &mut Vec<RawHeader>,
    ) -> Result<Encoded<'a>, Failure> {
        match self.encode(read::END_KEY, data, headers).await {
            Err(failure) if failure.error.kind == ErrorKind::Retriable => Err(failure),
            Err(_) | Ok(Encoded::Null) => {
                Ok(Encoded::Borrowed(data.value.as_str().unwrap_or(read::END_KEY).as_bytes()))
            }
            encoded => encoded,
        }
    }

    async fn decode(&mut self, record: &ConsumerRecord, bytes: Option<&Bytes>) -> Result<Data, Failure> {
        let mut fetches = 0;
        loop {
            match self.converter.decode(&record.partition.topic, bytes, &record.headers) {
                Ok(Step::Done(data)) => return Ok(data),
                Ok(Step::Fetch) => {}
                Err(error) => return Err(self.failure(error)),
            }
            self.fetch(&mut fetches).await?;
        }
    }

    fn bytes<'a>(&'a self, encoded: Encoded<'a>) -> Option<&'a [u8]> {
        match encoded {
            Encoded::Null => None,
            Encoded::Borrowed(bytes) => Some(bytes),
            Encoded::Written => Some(&self.buffer),
        }
    }
}

/// A transform with its predicate.
pub(crate) struct Transformer {
    pub alias: Arc<str>,
    class: Arc<str>,
    transform: Box<dyn Transform>,
    /// The predicate, and whether it is negated.
    condition: Option<(Box<dyn Predicate>, bool)>,
}

impl Transformer {
    /// Makes the transform `transforms.ALIAS`, with the predicate that it names.
    fn new(plugins: &Plugins, alias: &str, config: &Config) -> Result<Transformer, Vec<ConfigError>> {
        let prefix = format!("transforms.{alias}");
        let properties = config.properties();
        let transform = plugins.transform(&prefix, properties)?;
        let predicate_key = format!("{prefix}.predicate");
        let negate_key = format!("{prefix}.negate");
        // This parses the one key as a boolean. The empty string is its documentation.
        let is_negated = Config::parse(&[Key::new(&negate_key, KeyType::Boolean, "")], properties)?.flag(&negate_key);
        let condition = match config.text(&predicate_key).trim() {
            "" if is_negated => {
                return Err(vec![ConfigError::new(negate_key, format!("this needs `{predicate_key}`"))]);
            }
            "" => None,
            name if config.list("predicates").contains(&name) => {
                Some((plugins.predicate(&format!("predicates.{name}"), properties)?, is_negated))
            }
            name => {
                return Err(vec![ConfigError::new(predicate_key, format!("`{name}` is not listed in `predicates`"))]);
            }
        };
        let class = config.text(&format!("{prefix}.type")).trim().into();
        Ok(Transformer { alias: alias.into(), class, transform, condition })
    }

    /// Transforms the record if the predicate selects it.
    pub fn apply(&mut self, record: &mut Record) -> Result<Verdict, Failure> {
        let is_selected = match &mut self.condition {
            Some((predicate, is_negated)) => predicate.test(record).map(|matches| matches != *is_negated),
            None => Ok(true),
        };
        let outcome = is_selected
            .and_then(|is_selected| if is_selected { self.transform.apply(record) } else { Ok(Verdict::Keep) });
        outcome.map_err(|error| Failure {
            stage: Stage::Transform(self.alias.clone()),
            class: self.class.clone(),
            error,
        })
    }
}

/// A record's key and value after [`Pipeline::encode`].
pub(crate) struct EncodedRecord<'a>(Encoded<'a>, Encoded<'a>);

/// The stages of one task.
pub(crate) struct Pipeline {
    pub transformers: Vec<Transformer>,
    key: Codec,
    value: Codec,
    header: Codec,
    /// The headers of the record that was encoded last.
    headers: Vec<RawHeader>,
    /// The topic of the record that was decoded last.
    topic: Text,
}

impl Pipeline {
    /// Makes the stages that a connector's properties name, or returns all errors. Placeholders such as `${env:NAME}`
    /// must already be resolved.
    pub fn new(
        settings: &TaskSettings,
        plugins: &Plugins,
        properties: &Properties,
    ) -> Result<Pipeline, Vec<ConfigError>> {
        let connector = find_connector(plugins, properties).ok();
        let exact = connector.filter(|connector| exact_copy::is_required(&**connector, properties));
        let exact_direction = exact.map(|connector| connector.connector_type());
        let mut properties = properties.clone();
        if exact_direction.is_some() {
            exact_copy::configure_transforms(&mut properties);
        }
        let properties = &properties;

        // Without key definitions, nothing is validated. This only wraps the properties for `list` and `text`.
        let config = Config::parse(&[], properties)?;
        let mut errors = Vec::new();
        let codec = |role| {
            Codec::new(settings, plugins, role, properties, exact_direction).map_err(|found| errors.extend(found))
        };
        let codecs = [Role::Key, Role::Value, Role::Header].map(codec);

        for key in ["transforms", "predicates"] {
            let aliases = config.list(key);
            let repeated = aliases.iter().enumerate().find(|(index, alias)| aliases[..*index].contains(alias));
            errors.extend(repeated.map(|(_, alias)| ConfigError::new(key, format!("`{alias}` is listed twice"))));
        }

        let mut transformers = Vec::new();
        for alias in config.list("transforms") {
            transformers.extend(Transformer::new(plugins, alias, &config).map_err(|found| errors.extend(found)));
        }
        // This also checks the predicates that no transform uses.
        for alias in config.list("predicates") {
            errors.extend(plugins.predicate(&format!("predicates.{alias}"), properties).err().unwrap_or_default());
        }

        // The errors of a predicate that a transform uses were found twice: by `Transformer::new`, and above.
        errors.sort_by(|one, other| one.key.cmp(&other.key));
        errors.dedup();
        match codecs {
            [Ok(key), Ok(value), Ok(header)] if errors.is_empty() => {
                Ok(Pipeline { transformers, key, value, header, headers: Vec::new(), topic: Text::default() })
            }
            _ => Err(errors),
        }
    }

    /// Applies the transforms in order.
    pub fn transform(&mut self, record: &mut Record) -> Result<Verdict, Failure> {
        for transformer in &mut self.transformers {
            if transformer.apply(record)? == Verdict::Drop {
                return Ok(Verdict::Drop);
            }
        }
        Ok(Verdict::Keep)
    }

    /// Decodes the end of a read. Of the transforms, only those that rename its topic apply, because it is no row.
    #[cold]
    pub async fn decode_read_end(&mut self, origin: &ConsumerRecord) -> Result<Record, Failure> {
        let mut record = self.decode(&ConsumerRecord { key: None, value: None, ..origin.clone() }).await?;
        for router in self.transformers.iter_mut().filter(|transformer| transformer.class.ends_with("RegexRouter")) {
            router.apply(&mut record)?;
        }
        Ok(record)
    }

    /// Encodes a record into buffers that the next call reuses. [`Pipeline::bytes`] returns them.
    pub async fn encode<'a>(&mut self, record: &'a Record) -> Result<EncodedRecord<'a>, Failure> {
        self.headers.clear();
        for Header { key, data } in &record.headers {
            // The headers that a header converter might add are discarded.
            let encoded = self.header.encode(&record.topic, data, &mut Vec::new()).await?;
            let value = self.header.bytes(encoded).map(Bytes::copy_from_slice);
            self.headers.push(RawHeader { key: key.clone().into_bytes(), value });
        }
        if ends_read(record) {
            let key = Box::pin(self.key.encode_marker(&record.key, &mut self.headers)).await?;
            let value = Box::pin(self.value.encode_marker(&record.value, &mut self.headers)).await?;
            return Ok(EncodedRecord(key, value));
        }
        let key = if record.headers.iter().any(|header| *header.key == *FILLER_KEY_HEADER) {
            Box::pin(self.key.encode_marker(&record.key, &mut self.headers)).await?
        } else {
            self.key.encode(&record.topic, &record.key, &mut self.headers).await?
        };
        let value = self.value.encode(&record.topic, &record.value, &mut self.headers).await?;
        Ok(EncodedRecord(key, value))
    }

    /// The key, the value and the headers of the record that was encoded last.
    pub fn bytes<'a>(&'a self, record: EncodedRecord<'a>) -> (Option<&'a [u8]>, Option<&'a [u8]>, &'a [RawHeader]) {
        (self.key.bytes(record.0), self.value.bytes(record.1), &self.headers)
    }

    /// Converts a consumed record, without its transforms. A key that only fills in for a missing one is read as null.
    pub async fn decode(&mut self, origin: &ConsumerRecord) -> Result<Record, Failure> {
        // Consecutive records of one topic share its name, which saves an allocation for each.
        if *self.topic != *origin.partition.topic {
            self.topic = Text::from(&*origin.partition.topic);
        }
        let has_filler_key = origin.headers.iter().any(|header| header.key == FILLER_KEY_HEADER);
        let key = self.key.decode(origin, origin.key.as_ref().filter(|_| !has_filler_key)).await?;
        let value = self.value.decode(origin, origin.value.as_ref()).await?;
        let mut headers = Vec::with_capacity(origin.headers.len());
        for RawHeader { key, value } in &origin.headers {
            let key = Text::try_from(key.clone()).unwrap_or_else(|_| String::from_utf8_lossy(key).as_ref().into());
            headers.push(Header { key, data: self.header.decode(origin, value.as_ref()).await? });
        }
        Ok(Record {
            topic: self.topic.clone(),
            partition: Some(origin.partition.partition),
            offset: Some(origin.offset),
            timestamp_ms: Some(origin.timestamp_ms).filter(|ms| *ms >= 0),
            key,
            value,
            headers,
        })
    }
}

/// Marks a record whose key is only there because its topic is compacted. Readers take it as a record without a key.
const FILLER_KEY_HEADER: &str = "__vltava.filler.key";

/// Gives a record without a key, such as a truncate event, one that a compacted topic accepts. Each record needs its own
/// `id`, because compaction must not replace one with another.
pub(crate) fn add_filler_key(record: &mut Record, id: impl Display) {
    let text = |text: String| Data::new(connect_api::Schema::of(connect_api::Type::String), text);
    record.key = text(format!("__vltava.{id}"));
    record.headers.push(Header { key: FILLER_KEY_HEADER.into(), data: text("true".to_owned()) });
}

/// Whether a record ends a read: a new snapshot of a table that a change capture connector streams.
pub(crate) fn ends_read(record: &Record) -> bool {
    record.key.value.as_str() == Some(read::END_KEY)
        && record.headers.iter().any(|header| *header.key == *read::END_HEADER)
}

/// A value as JSON for people to read. It needs no schema and cannot fail. Bytes are base64, and decimals are strings.
pub(crate) fn to_json(value: &Value) -> serde_json::Value {
    match value {
        Value::Null => serde_json::Value::Null,
        Value::Int8(_) | Value::Int16(_) | Value::Int32(_) | Value::Int64(_) => value.as_i64().into(),
        Value::Float32(number) if number.is_finite() => (*number).into(),
        Value::Float64(number) if number.is_finite() => (*number).into(),
        Value::Boolean(flag) => (*flag).into(),
        Value::Date(number) | Value::Time(number) => (*number).into(),
        Value::Timestamp(ms) => (*ms).into(),
        Value::Array(items) => items.iter().map(to_json).collect(),
        Value::Map(entries) => entries.iter().map(|(key, value)| (key.to_string(), to_json(value))).collect(),
        Value::Struct(row) => {
            row.schema.fields().iter().zip(&row.values).map(|(field, value)| (&*field.name, to_json(value))).collect()
        }
        _ => value.to_string().into(),
    }
}
