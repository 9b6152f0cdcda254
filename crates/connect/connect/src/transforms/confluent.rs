//! Confluent's `Filter`, `ExtractTopic` and `TombstoneHandler`, as its manual describes them.

use connect_api::{Config, ConfigError, Error, Key, KeyType, Record, Result, Text, Transform, Value, Verdict};

use super::fields::Side;
use super::json_path::Path;
use crate::plugins::Built;

const MISSING: &str = "missing.or.null.behavior";

fn key(name: &str, doc: &str) -> Key {
    Key::new(name, KeyType::String, doc)
}

fn path(config: &Config, key: &str) -> Result<Path, ConfigError> {
    Path::parse(config.text(key)).map_err(|why| ConfigError::new(key, why))
}

pub(super) fn filter_keys() -> Vec<Key> {
    vec![
        key("filter.condition", "A JSONPath, such as `$[?(@.total > 10)]`. It matches if it selects a value.")
            .required(),
        key("filter.type", "What becomes of a record that matches.").one_of(&["include", "exclude"]).required(),
        key(MISSING, "What becomes of a record that is null or lacks a field of the condition.")
            .one_of(&["fail", "include", "exclude"])
            .default("fail"),
    ]
}

/// `side` selects the record's key or its value.
pub(super) fn new_filter(config: &Config, side: Side) -> Built<dyn Transform> {
    Ok(Box::new(Filter {
        condition: path(config, "filter.condition")?,
        keeps_matches: config.text("filter.type") == "include",
        keeps_missing: (config.text(MISSING) != "fail").then(|| config.text(MISSING) == "include"),
        side,
    }))
}

struct Filter {
    side: Side,
    condition: Path,
    keeps_matches: bool,
    /// Whether a record stays if it is null or lacks a field of the condition. `None` makes that an error.
    keeps_missing: Option<bool>,
}

impl Transform for Filter {
    fn apply(&mut self, record: &mut Record) -> Result<Verdict> {
        let keeps = match self.condition.select(&self.side.of(record).value)?.as_deref() {
            // `None` means that a field is missing. A selection of only a null is treated the same.
            None | Some([Value::Null]) => self.keeps_missing.ok_or_else(|| {
                Error::data(format!("the record is null or lacks a field of `filter.condition`; set `{MISSING}`"))
            })?,
            // The condition matches if it has selected any value.
            Some(found) => found.is_empty() != self.keeps_matches,
        };
        Ok(if keeps { Verdict::Keep } else { Verdict::Drop })
    }
}

pub(super) fn topic_keys() -> Vec<Key> {
    vec![
        key("field", "The field or header with the topic. Without it, the whole key or value is the topic."),
        key("field.format", "Whether `field` is a name or a JSONPath.")
            .one_of(&["PLAIN", "JSON_PATH"])
            .default("PLAIN"),
        Key::new("skip.missing.or.null", KeyType::Boolean, "Whether a record without it keeps its topic.")
            .default("false"),
    ]
}

/// Without a side, the topic is in a header.
pub(super) fn new_topic(config: &Config, side: Option<Side>) -> Built<dyn Transform> {
    let field = config.get("field").map(str::to_owned);
    let is_path = config.text("field.format") == "JSON_PATH";
    if side.is_none() && (field.is_none() || is_path) {
        return Err(ConfigError::new("field", "name the header, with `field.format=PLAIN`"));
    }
    let path = (is_path && field.is_some()).then(|| path(config, "field")).transpose()?;
    Ok(Box::new(ExtractTopic { side, field, path, skips_missing: config.flag("skip.missing.or.null") }))
}

struct ExtractTopic {
    /// Whether the topic is in the record's key or its value. `None` means that it is in a header.
    side: Option<Side>,
    /// The name of the field or the header. `None` makes the whole key or value the topic.
    field: Option<String>,
    /// `field` as a JSONPath, if `field.format` is `JSON_PATH`.
    path: Option<Path>,
    /// Whether a record keeps its topic if the new one is missing, null or empty. Otherwise that is an error.
    skips_missing: bool,
}

impl Transform for ExtractTopic {
    fn apply(&mut self, record: &mut Record) -> Result<Verdict> {
        let found = match (self.side, &self.path, self.field.as_deref()) {
            // If several headers have the name, the last one counts.
            (None, _, name) => {
                record.headers.iter().rfind(|header| Some(&*header.key) == name).map(|header| &header.data.value)
            }
            // A missing field counts as an empty selection.
            (Some(side), Some(path), _) => match path.select(&side.of(record).value)?.unwrap_or_default()[..] {
                [] => None,
                [value] => Some(value),
                _ => return Err(Error::data("`field` selects several values; a record has one topic")),
            },
            (Some(side), None, Some(name)) => side.of(record).value.get(name),
            (Some(side), None, None) => Some(&side.of(record).value),
        };
        record.topic = match found.filter(|value| !value.is_null() && value.as_str() != Some("")) {
            None if self.skips_missing => return Ok(Verdict::Keep),
            None => {
                return Err(Error::data("the topic is missing or null; check `field`, or set `skip.missing.or.null`"));
            }
            // The worker caches topic names, so the name is copied instead of sharing the record's buffer.
            Some(Value::String(text)) => Text::from(&**text),
            Some(Value::Bytes(bytes)) => std::str::from_utf8(bytes).map_err(Error::data)?.into(),
            Some(value) if value.as_i64().is_some() || matches!(value, Value::Boolean(_)) => value.to_string().into(),
            Some(value) => {
                return Err(Error::data(format!("a topic cannot be a {}; check `field`", value.type_name())));
            }
        };
        Ok(Verdict::Keep)
    }
}

pub(super) fn tombstone_keys() -> Vec<Key> {
    let doc = "Whether a tombstone is dropped with a warning, is dropped, or is an error.";
    vec![key("behavior", doc).one_of(&["warn", "ignore", "fail"]).default("warn")]
}

pub(super) fn new_tombstone(config: &Config) -> Built<dyn Transform> {
    Ok(Box::new(TombstoneHandler(config.clone())))
}

struct TombstoneHandler(Config);

impl Transform for TombstoneHandler {
    fn apply(&mut self, record: &mut Record) -> Result<Verdict> {
        if !record.value.value.is_null() {
            return Ok(Verdict::Keep);
        }
        match self.0.text("behavior") {
            "fail" => return Err(Error::data("the record is a tombstone; set `behavior=ignore` to drop it")),
            "warn" => self.0.warnings().warn("behavior", "a tombstone was dropped"),
            // This is `ignore`.
            _ => {}
        }
        Ok(Verdict::Drop)
    }
}
