//! The MongoDB source and sink, with the class names, keys, records and offsets of MongoDB's own connectors.

mod changes;
mod client;
mod json;
mod sink;
mod source;

use connect_api::{Config, ConfigError, Error, Key, KeyType, Losses, Result};
use mongodb::bson::{Bson, Document, RawDocumentBuf};

pub(crate) use sink::MongoSink;
pub(crate) use source::MongoSource;

const ID: &str = "_id";
const TOLERANCE: &str = "mongo.errors.tolerance";

/// A database and a collection.
type Namespace = (String, String);

fn text(name: &str, doc: &str) -> Key {
    Key::new(name, KeyType::String, doc)
}

fn flag(name: &str, doc: &str) -> Key {
    Key::new(name, KeyType::Boolean, doc).default("false")
}

fn count(name: &str, doc: &str) -> Key {
    Key::new(name, KeyType::Long, doc).within(0..=i32::MAX.into()).default("0")
}

/// A key for one of the original's built-in classes, which are in `package` below `com.mongodb.kafka.connect`.
fn class(name: &str, doc: &str, package: &str, classes: &[&str]) -> Key {
    let mut key = text(name, doc).one_of(&[""]);
    key.choices.extend(classes.iter().map(|class| format!("com.mongodb.kafka.connect.{package}.{class}")));
    key
}

/// A class name without its package.
fn simple_name(class: &str) -> &str {
    class.rsplit('.').next().unwrap_or_default()
}

/// The connector's own tolerance, or else the worker's.
fn tolerates_errors(config: &Config) -> bool {
    config
        .get(TOLERANCE)
        .or(config.get("errors.tolerance"))
        .is_some_and(|tolerance| !tolerance.trim().eq_ignore_ascii_case("none"))
}

/// The value of a key that has a JSON array of objects.
fn documents(config: &Config, key: &str) -> Result<Vec<Document>, ConfigError> {
    let parsed = parse(key, config.get(key).unwrap_or("[]"))?;
    let items = parsed.as_array().and_then(|items| items.iter().map(|item| item.as_document().cloned()).collect());
    items.ok_or_else(|| ConfigError::new(key, "write a JSON array of objects"))
}

/// The value of a key that has a JSON object.
fn document(config: &Config, key: &str) -> Result<Document, ConfigError> {
    let parsed = parse(key, config.get(key).unwrap_or("{}"))?;
    parsed.as_document().cloned().ok_or_else(|| ConfigError::new(key, "write a JSON object"))
}

/// Like the original, it also accepts regular expressions whose backslashes are not escaped.
fn parse(key: &str, text: &str) -> Result<Bson, ConfigError> {
    json::parse(text).or_else(|error| json::parse(&text.replace('\\', r"\\")).map_err(|_| ConfigError::new(key, error)))
}

fn encode(document: &Document) -> Result<RawDocumentBuf> {
    document.try_into().map_err(Error::data)
}

/// Runs a conversion, and warns under `key` if it changes a value.
fn reporting<T>(config: &Config, key: &str, convert: impl FnOnce() -> T) -> T {
    let (result, losses) = Losses::of(convert);
    for loss in losses {
        config.warnings().warn(&format!("{key} ({})", loss.name()), loss);
    }
    result
}

/// A warning for each key whose condition does not hold.
/// Each rule is a key, whether its condition holds, and the condition in words.
fn unmet(rules: &[(&str, bool, &str)]) -> Vec<ConfigError> {
    let unmet = rules.iter().filter(|(_, holds, _)| !holds);
    unmet
        .map(|(key, _, condition)| ConfigError::new(*key, format!("this key has no effect unless {condition}")))
        .collect()
}
