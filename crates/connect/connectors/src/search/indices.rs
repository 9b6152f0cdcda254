//! Names and creates the index or data stream of each topic, and gives an index without a mapping that of a schema.

use std::collections::HashMap;

use connect_api::{Config, Error, Logical, Record, Result, Schema, Text, Type};
use reqwest::Method;
use serde_json::{Value, json};

use super::keys::{self, RESOURCES};
use super::server::Server;

/// A full cache is emptied.
const MAX_CACHED_TOPICS: usize = 4096;
/// The server's limits.
const MAX_NAME_BYTES: usize = 255;
const MAX_NAMESPACE_CHARS: usize = 100;

pub(super) struct Indices {
    config: Config,
    /// The index of each topic, and whether its mapping has yet to be checked.
    known: HashMap<String, (Text, bool)>,
}

impl Indices {
    pub(super) fn new(config: &Config) -> Indices {
        Indices { config: config.clone(), known: HashMap::new() }
    }

    /// The record's index, which exists afterwards.
    pub(super) async fn prepare(&mut self, server: &Server, record: &Record) -> Result<Text> {
        let topic = &*record.topic;
        let (index, needs_mapping) = match self.known.get(topic).cloned() {
            Some(known) => known,
            None => self.add(server, topic).await?,
        };
        let schema = record.value.schema.as_ref().filter(|schema| matches!(schema.kind, Type::Struct(_)));
        if let Some(schema) = schema.filter(|_| needs_mapping) {
            self.map(server, &index, schema).await.map_err(|error| error.context(format!("the mapping of {index}")))?;
            self.known.insert(topic.to_owned(), (index.clone(), false));
        }
        Ok(index)
    }

    /// Creates the index of a topic that is not cached, and caches it. Also returns whether its mapping has yet to be
    /// checked.
    async fn add(&mut self, server: &Server, topic: &str) -> Result<(Text, bool)> {
        let config = &self.config;
        let index = Text::from(self.name(topic)?);
        let is_stream = keys::is_data_stream(config);
        self.create(server, &index).await.map_err(|error| error.context(format!("cannot use the index {index}")))?;
        if !is_stream && let Some((other, _)) = self.known.iter().find(|(_, (known, _))| *known == index) {
            let outcome = "so their equal keys share a document";
            config.warnings().warn("topics", format_args!("{other} and {topic} have the index {index}, {outcome}"));
        }
        if self.known.len() >= MAX_CACHED_TOPICS {
            self.known.clear();
        }
        // A data stream gets its mapping from a template. `schema.ignore` leaves the mapping to the server for all
        // topics, and `topic.schema.ignore` for the listed ones.
        let entry = (index, !is_stream && !keys::ignores(config, "topic.schema.ignore", topic));
        self.known.insert(topic.to_owned(), entry.clone());
        Ok(entry)
    }

    /// The name of a topic's index or data stream: the one that `topic.to.external.resource.mapping` lists, or one that
    /// is derived from the topic.
    fn name(&self, topic: &str) -> Result<String> {
        let config = &self.config;
        let name = if config.get(RESOURCES).is_some() {
            let mut pairs = config.list(RESOURCES).into_iter().filter_map(|item| item.split_once(':'));
            let found = pairs.find(|(known, _)| known.trim() == topic);
            found.ok_or_else(|| Error::fatal(format!("add the topic {topic} to `{RESOURCES}`")))?.1.trim().to_owned()
        } else if let Some(dataset) = config.get("data.stream.dataset") {
            let namespace = config.text("data.stream.namespace").replace("${topic}", topic);
            format!("{}-{dataset}-{namespace:.MAX_NAMESPACE_CHARS$}", config.text("data.stream.type")).to_lowercase()
        } else {
            // The name of an index must be in lower case, and must not start with `-` or `_`.
            topic.strip_prefix(['-', '_']).unwrap_or(topic).to_lowercase()
        };

        // The server would read some of these as a list, a pattern or an API.
        let has_syntax =
            name.starts_with(['-', '_', '+']) || name.contains(|letter: char| "\\/*?\"<>|, #:".contains(letter));
        if has_syntax || name.len() > MAX_NAME_BYTES || matches!(&*name, "" | "." | "..") {
            let message = format!("`{name:.300}` is no valid index name; rename the topic with RegexRouter");
            // The record is at fault only if a transform takes its topic from its content.
            return Err(if config.routes_by_content() { Error::data(message) } else { Error::fatal(message) });
        }
        Ok(name)
    }

    /// Creates the index or the data stream, unless it exists. One that the configuration lists must exist already.
    async fn create(&self, server: &Server, index: &str) -> Result<()> {
        let found = server.call(Method::HEAD, &[index], Vec::new()).await?;
        if found.status != 404 {
            return found.into_success().map(drop);
        }
        if self.config.get(RESOURCES).is_some() {
            return Err(Error::failed(format!("it does not exist; create it, or correct `{RESOURCES}`")));
        }
        let path = if keys::is_data_stream(&self.config) { vec!["_data_stream", index] } else { vec![index] };
        match server.call(Method::PUT, &path, Vec::new()).await? {
            // Another task has created it meanwhile.
            response if response.error_type() == "resource_already_exists_exception" => Ok(()),
            response => response.into_success().map(drop),
        }
    }

    /// Gives the index the mapping of `schema`, unless it has a mapping already.
    async fn map(&self, server: &Server, index: &str, schema: &Schema) -> Result<()> {
        let path = [index, "_mapping"];
        let existing = server.call(Method::GET, &path, Vec::new()).await?.into_success()?;
        // The response has a member for each index behind the name, which may be an alias.
        if existing.as_object().is_some_and(|all| all.values().all(|index| index["mappings"] == json!({}))) {
            let body = mapping(schema, self.config.flag("compact.map.entries")).to_string();
            server.call(Method::PUT, &path, body.into()).await?.into_success()?;
        }
        Ok(())
    }
}

/// The Elasticsearch mapping of a field with this Connect schema. With `is_compact`, a map with string keys is an
/// object. Any other map is a list of entries, each with the members `key` and `value`.
fn mapping(schema: &Schema, is_compact: bool) -> Value {
    let kind = match (schema.logical(), &schema.kind) {
        // A Date is a number of days, which a `date` field would read as milliseconds.
        // So only times and timestamps are mapped as `date`, and a Date becomes an `integer` below.
        (Some(Logical::Timestamp | Logical::Time), _) => "date",
        (Some(Logical::Decimal(_)), _) | (_, Type::Float64) => "double",
        (_, Type::Int8) => "byte",
        (_, Type::Int16) => "short",
        (_, Type::Int32) => "integer",
        (_, Type::Int64) => "long",
        (_, Type::Float32) => "float",
        (_, Type::Boolean) => "boolean",
        (_, Type::Bytes) => "binary",
        (_, Type::String) => {
            // This is the mapping that the server itself chooses for a string.
            return json!({"type": "text", "fields": {"keyword": {"type": "keyword", "ignore_above": 256}}});
        }
        // Any field can hold several values, so an array has the mapping of its items.
        (_, Type::Array(item)) => return mapping(item, is_compact),
        (_, Type::Map(key, _)) if is_compact && key.kind == Type::String => "object",
        (_, Type::Map(key, value)) => {
            return json!({"properties": {"key": mapping(key, is_compact), "value": mapping(value, is_compact)}});
        }
        (_, Type::Struct(fields)) => {
            let members = fields.iter().map(|field| (&*field.name, mapping(&field.schema, is_compact)));
            return json!({"properties": Value::from_iter(members)});
        }
    };
    json!({"type": kind})
}
