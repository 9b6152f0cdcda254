//! The predicates, and `Filter`, which drops the records that its predicate selects.

use connect_api::{
    Config, ConfigError, Description, Key, KeyType, Pattern, Predicate, Record, Result, Text, Transform, Verdict,
};

use super::PACKAGE;
use super::routers::TopicCache;
use crate::plugins::{Built, Plugins};

/// Adds Kafka's three predicates under their Java class names. Each closure builds one from its configuration.
pub(super) fn register(plugins: &mut Plugins) {
    // The empty slice means that these classes have no aliases.
    let describe = |name: &str, keys| Description::new(&format!("{PACKAGE}.predicates.{name}"), &[], keys);
    let name = Key::new("name", KeyType::String, "The name of the header.").required();
    plugins.add_predicate(describe("HasHeaderKey", vec![name]), |config| {
        Ok(Box::new(HasHeaderKey(config.text("name").into())))
    });
    plugins.add_predicate(describe("RecordIsTombstone", Vec::new()), |_| Ok(Box::new(RecordIsTombstone)));
    let pattern = Key::new("pattern", KeyType::String, "A regular expression that must match the whole topic.");
    plugins.add_predicate(describe("TopicNameMatches", vec![pattern.required()]), |config| {
        let pattern = Pattern::new(config.text("pattern")).map_err(|why| ConfigError::new("pattern", why))?;
        Ok(Box::new(TopicNameMatches { pattern, topics: TopicCache::default() }))
    });
}

struct HasHeaderKey(Text);

impl Predicate for HasHeaderKey {
    fn test(&mut self, record: &Record) -> Result<bool> {
        Ok(record.headers.iter().any(|header| header.key == self.0))
    }
}

struct RecordIsTombstone;

impl Predicate for RecordIsTombstone {
    fn test(&mut self, record: &Record) -> Result<bool> {
        Ok(record.value.value.is_null())
    }
}

struct TopicNameMatches {
    pattern: Pattern,
    topics: TopicCache<bool>,
}

impl Predicate for TopicNameMatches {
    fn test(&mut self, record: &Record) -> Result<bool> {
        // The cache runs the regular expression only for a topic that it does not have yet.
        self.topics.get(&record.topic, || self.pattern.matches(&record.topic))
    }
}

pub(super) fn new_filter(_config: &Config) -> Built<dyn Transform> {
    Ok(Box::new(Filter))
}

struct Filter;

impl Transform for Filter {
    fn apply(&mut self, _record: &mut Record) -> Result<Verdict> {
        Ok(Verdict::Drop)
    }
}
