//! Debezium's outbox `EventRouter`: turns each row that is inserted into an outbox table into an event.

use connect_api::{
    Config, ConfigError, Data, Error, Field, Header, Key, KeyType, Pattern, Record, Result, Schema, Struct, Text,
    Transform, Value, Verdict,
};
use jiff::tz::TimeZone;

use super::expand_json::{self, Expander};
use super::fields;
use super::routers::TopicCache;
use crate::plugins::Built;
use crate::schema_cache::Interned;

const ID: &str = "table.field.event.id";
const KEY: &str = "table.field.event.key";
const PAYLOAD: &str = "table.field.event.payload";
const TIMESTAMP: &str = "table.field.event.timestamp";
const ZONE: &str = "table.field.event.timestamp.timezone";
const VERSION: &str = "table.field.event.schema.version";
const ADDITIONAL: &str = "table.fields.additional.placement";
const ON_UPDATE: &str = "table.op.invalid.behavior";
const ROUTE: &str = "route.by.field";
/// By default, a broker rejects a timestamp that is further in the future (`message.timestamp.after.max.ms`).
const MAX_AHEAD_MS: i64 = 3_600_000;

pub(super) fn keys() -> Vec<Key> {
    let key = |name, doc| Key::new(name, KeyType::String, doc);
    let flag = |name, doc| Key::new(name, KeyType::Boolean, doc);
    let own = [
        key(ID, "The column for the header `id`.").default("id"),
        key(KEY, "The column for the key.").default("aggregateid"),
        key(PAYLOAD, "The column for the value.").default("payload"),
        key(TIMESTAMP, "The column for the timestamp. The default is the time of the capture."),
        key(ZONE, "The time zone of that column, if its type has none. The default is UTC."),
        key(VERSION, "The column for the version of the envelope's schema."),
        key("table.field.event.type", "Not used.").default("type").ignored("Debezium does not use it either"),
        Key::new(ADDITIONAL, KeyType::List, "More columns, each as `COLUMN:header|envelope|partition[:ALIAS]`."),
        key("table.field.additional.missing", "Whether a row must have them.")
            .one_of(&["error", "ignore"])
            .default("error"),
        flag("table.fields.additional.error.on.missing", "The older key for the same.").default("true"),
        key(ON_UPDATE, "With `fatal`, an update is an error. Otherwise it is dropped with a warning.")
            .alias("debezium.op.invalid.behavior")
            .one_of(&["warn", "error", "fatal"])
            .default("warn"),
        key(ROUTE, "The column that selects the topic.").default("aggregatetype"),
        key("route.topic.regex", "A regular expression for that column's value.").default("(?<routedByValue>.*)"),
        key("route.topic.replacement", "The topic, if the value matches.").default("outbox.event.${routedByValue}"),
        flag("route.tombstone.on.empty.payload", "Whether a null or blank payload is a tombstone.").default("false"),
    ];
    let tracing = ["tracing.span.context.field", "tracing.operation.name", "tracing.with.context.field.only"];
    let tracing = tracing.map(|name| key(name, "Not supported.").ignored("the worker creates no tracing spans"));
    own.into_iter().chain(expand_json::keys()).chain(tracing).collect()
}

#[derive(Clone, Copy, PartialEq)]
enum Placement {
    Header,
    Envelope,
    Partition,
}

struct Additional {
    column: String,
    placement: Placement,
    alias: Text,
}

impl Additional {
    /// Parses `COLUMN:PLACEMENT[:ALIAS]`. `None` if the item is malformed.
    fn parse(item: &str) -> Option<Additional> {
        let mut parts = item.split(':').map(str::trim);
        let column = parts.next()?;
        let placement = match &*parts.next()?.to_lowercase() {
            "header" => Placement::Header,
            "envelope" => Placement::Envelope,
            "partition" => Placement::Partition,
            _ => return None,
        };
        let alias = parts.next().filter(|alias| !alias.is_empty()).unwrap_or(column).into();
        parts.next().is_none().then(|| Additional { column: column.to_owned(), placement, alias })
    }
}

pub(super) fn new(config: &Config) -> Built<dyn Transform> {
    let additional: Option<Vec<Additional>> = config.list(ADDITIONAL).into_iter().map(Additional::parse).collect();
    let malformed = || ConfigError::new(ADDITIONAL, "write each item as COLUMN:header|envelope|partition[:ALIAS]");
    let regex = "route.topic.regex";
    let zone = config.get(ZONE).map(TimeZone::get).transpose();
    Ok(Box::new(EventRouter {
        zone: zone.map_err(|_| ConfigError::new(ZONE, "use the name of a time zone, such as Asia/Kolkata"))?,
        additional: additional.ok_or_else(malformed)?,
        ignores_missing: config.text("table.field.additional.missing") == "ignore"
            || !config.flag("table.fields.additional.error.on.missing"),
        pattern: Pattern::new(config.text(regex)).map_err(|why| ConfigError::new(regex, why))?,
        expander: Expander::new(config),
        topics: TopicCache::default(),
        envelopes: Interned::default(),
        config: config.clone(),
    }))
}

struct EventRouter {
    config: Config,
    additional: Vec<Additional>,
    ignores_missing: bool,
    zone: Option<TimeZone>,
    pattern: Pattern,
    /// Turns a JSON payload into a struct, if that is configured.
    expander: Option<Expander>,
    topics: TopicCache<Text>,
    /// Reuses equal envelope schemas, because later stages cache their work by a schema's identity.
    envelopes: Interned,
}

/// The column `name`, which the configuration's `key` requests.
fn column(row: &Struct, key: &str, name: &str) -> Result<(Schema, Value)> {
    let found = row.schema.fields().iter().zip(&row.values).find(|(field, _)| *field.name == *name);
    let (field, value) = found.ok_or_else(|| {
        Error::data(format!(
            "`{key}`: the row has no column `{name}`; correct it, or exclude other tables with a predicate"
        ))
    })?;
    Ok((field.schema.clone(), value.clone()))
}

/// A column's value, or `None` for a null. An error names the configuration's `key`.
fn int32(key: &str, value: &Value) -> Result<Option<i32>> {
    match value.as_i64().and_then(|number| number.try_into().ok()) {
        None if !value.is_null() => Err(Error::data(format!("`{key}`: the column must have a 32-bit integer"))),
        number => Ok(number),
    }
}

impl EventRouter {
    fn column(&self, row: &Struct, key: &str) -> Result<(Schema, Value)> {
        column(row, key, self.config.text(key))
    }

    /// The event's timestamp. `captured_ms`, the time at which the source has read the change, is the fallback.
    fn timestamp_ms(&self, row: &Struct, captured_ms: Option<i64>) -> Result<Option<i64>> {
        let Some(name) = self.config.get(TIMESTAMP) else { return Ok(captured_ms) };
        let (schema, value) = column(row, TIMESTAMP, name)?;
        let local = |ms| self.local_time_ms(ms, captured_ms);
        // Debezium gives the unit of a time in the name of its schema.
        let ms = match (value, schema.name.as_deref().and_then(|name| name.strip_prefix("io.debezium.time."))) {
            (Value::Null, _) => return Ok(captured_ms),
            (Value::Timestamp(ms), _) | (Value::Int64(ms), Some("Timestamp")) => local(ms),
            (Value::Int64(micros), Some("MicroTimestamp")) => local(micros / 1000),
            (Value::Int64(nanos), Some("NanoTimestamp")) => local(nanos / 1_000_000),
            (Value::String(text), Some("IsoTimestamp")) => {
                text.parse().ok().map(jiff::Timestamp::as_millisecond).and_then(local)
            }
            // Such a string has its own offset, so the configured zone does not apply.
            (Value::String(text), Some(_)) => text.parse().ok().map(jiff::Timestamp::as_millisecond),
            _ => None,
        };
        let invalid = || Error::data(format!("`{TIMESTAMP}`: the column `{name}` must have a timestamp after 1970"));
        ms.filter(|ms| *ms >= 0).map(Some).ok_or_else(invalid)
    }

    /// The instant of a column without a time zone, which the source has read as UTC.
    /// It is `None` if the time is out of range.
    fn local_time_ms(&self, ms: i64, captured_ms: Option<i64>) -> Option<i64> {
        if let Some(zone) = &self.zone {
            let local = TimeZone::UTC.to_datetime(jiff::Timestamp::from_millisecond(ms).ok()?);
            return zone.to_timestamp(local).ok().map(jiff::Timestamp::as_millisecond);
        }
        // A local time east of UTC looks like a future one, and the broker would reject the record.
        if captured_ms.is_some_and(|captured_ms| ms.saturating_sub(captured_ms) > MAX_AHEAD_MS) {
            let message = "read as UTC, an event's timestamp is more than an hour in the future, so it got the time of \
                its capture; set this key to the column's time zone";
            self.config.warnings().warn(ZONE, message);
            return captured_ms;
        }
        Some(ms)
    }

    /// Sets the record's topic, key, partition and value from the inserted `row`, and adds the headers. `self.column`
    /// returns the schema and the value of the column that a configuration key names.
    fn route(&mut self, row: &Struct, record: &mut Record) -> Result<()> {
        let data = |(schema, value): (Schema, Value)| Data::new(schema, value);
        let (_, Value::String(route)) = self.column(row, ROUTE)? else {
            return Err(Error::data(format!("`{ROUTE}`: the column must have a string that is not null")));
        };
        // The topic is cached for each route. `replace` returns `None` unless the whole route matches, and the route
        // itself is then the topic.
        record.topic = self.topics.get(&route, || {
            let topic = self.pattern.replace(&route, self.config.text("route.topic.replacement"))?;
            Ok(topic.unwrap_or_else(|| route.to_string()).into())
        })?;

        record.key = data(self.column(row, KEY)?);
        // The old partition belongs to the outbox table's topic. The producer chooses one unless a column names it.
        record.partition = None;
        record.headers.push(Header { key: Text::from_static("id"), data: data(self.column(row, ID)?) });

        let payload = self.column(row, PAYLOAD)?;
        let is_empty = payload.1.is_null() || payload.1.as_str().is_some_and(|text| text.trim().is_empty());
        let expander = self.expander.as_mut().filter(|_| !is_empty);
        // The expander parses a JSON string into a struct. A payload that it cannot parse stays as it is.
        let payload =
            expander.and_then(|expander| expander.expand(self.config.text(PAYLOAD), &payload.1)).unwrap_or(payload);

        // The envelope is a struct that becomes the record's value, with the payload and further columns as its fields.
        // It is used if any column has that placement, even if this row lacks the column.
        let mut envelope = Vec::new();
        for addition in
            self.additional.iter().filter(|addition| !self.ignores_missing || row.get(&addition.column).is_some())
        {
            let (schema, value) = column(row, ADDITIONAL, &addition.column)?;
            match addition.placement {
                Placement::Header => {
                    record.headers.push(Header { key: addition.alias.clone(), data: data((schema, value)) })
                }
                Placement::Envelope => envelope.push((Field::new(addition.alias.clone(), schema), value)),
                Placement::Partition => record.partition = int32(ADDITIONAL, &value)?,
            }
        }

        record.value = if is_empty && self.config.flag("route.tombstone.on.empty.payload") {
            Data::NULL
        } else if self.additional.iter().any(|addition| addition.placement == Placement::Envelope) {
            envelope.insert(0, (Field::new("payload", payload.0), payload.1));
            self.envelope(row, &route, envelope)?
        } else {
            data(payload)
        };
        Ok(())
    }

    /// Builds the struct of the payload and the columns with the placement `envelope`.
    fn envelope(&mut self, row: &Struct, route: &str, parts: Vec<(Field, Value)>) -> Result<Data> {
        // The route goes before the last part of the row's schema name: `db.outbox.Value` becomes
        // `db.outbox.ROUTE.Value`.
        let mut name: Vec<&str> = row.schema.name.iter().flat_map(|name| name.split('.')).collect();
        name.insert(name.len().saturating_sub(1), route);
        let version = match self.config.get(VERSION) {
            Some(_) => int32(VERSION, &self.column(row, VERSION)?.1)?,
            None => None,
        };
        let (members, values) = parts.into_iter().unzip();
        let empty = Schema::structure([]).named(name.join(".")).with(|parts| parts.version = version);
        let schema = self.envelopes.get(fields::with_fields(&empty, members)?);
        Ok(Data::new(schema.clone(), Struct::new(schema, values)))
    }
}

impl Transform for EventRouter {
    fn apply(&mut self, record: &mut Record) -> Result<Verdict> {
        match &record.value.value {
            // A tombstone follows the delete of an outbox row, which is no event.
            Value::Null => return Ok(Verdict::Drop),
            Value::Struct(event) if fields::is_envelope(&event.schema) => {}
            // Structs other than Debezium's change events, such as heartbeats, pass unchanged.
            Value::Struct(_) => return Ok(Verdict::Keep),
            _ => {
                // A warning is filed under a config key, here the transform's `type`, and only the first for a key
                // counts.
                self.config.warnings().warn("type", "a record was not routed, because it is no struct with a schema");
                return Ok(Verdict::Keep);
            }
        }

        let event = std::mem::take(&mut record.value).value;
        // The operation `u` is an update, `d` a delete and `t` a truncation.
        match (event.get("op").and_then(Value::as_str), event.get("after")) {
            (Some("u"), _) if self.config.text(ON_UPDATE) == "fatal" => {
                Err(Error::data(format!("a row of the outbox was updated, and `{ON_UPDATE}` is `fatal`")))
            }
            (Some("u"), _) => {
                self.config.warnings().warn(ON_UPDATE, "an update of the outbox was dropped; only inserts are events");
                Ok(Verdict::Drop)
            }
            (Some("d" | "t"), _) => Ok(Verdict::Drop),
            (_, Some(Value::Struct(row))) => {
                record.timestamp_ms = self.timestamp_ms(row, event.get("ts_ms").and_then(Value::as_i64))?;
                self.route(row, record).map(|()| Verdict::Keep)
            }
            _ => Err(Error::data("the change event has no row in `after`")),
        }
    }
}
