//! `RegexRouter` and `TimestampRouter`, which change a record's topic.

use connect_api::{
    Config, ConfigError, DatePattern, Error, Key, KeyType, Pattern, Record, Result, Text, Transform, Verdict,
};
use foldhash::HashMap;
use jiff::tz::TimeZone;

use crate::plugins::Built;

/// The most topics in a [`TopicCache`].
const MAX_CACHED_TOPICS: usize = 1000;

/// The result of a regular expression for each topic. A full cache is emptied.
#[derive(Default)]
pub(super) struct TopicCache<T>(HashMap<String, T>);

impl<T: Clone> TopicCache<T> {
    pub(super) fn get(&mut self, topic: &str, derive: impl FnOnce() -> Result<T>) -> Result<T> {
        if let Some(result) = self.0.get(topic) {
            return Ok(result.clone());
        }
        if self.0.len() >= MAX_CACHED_TOPICS {
            self.0.clear();
        }
        Ok(self.0.entry(topic.to_owned()).or_insert(derive()?).clone())
    }
}

pub(super) fn regex_keys() -> Vec<Key> {
    vec![
        Key::new("regex", KeyType::String, "A regular expression that must match the whole topic.").required(),
        Key::new("replacement", KeyType::String, "The new topic, with `$1` or `${name}` for groups.").required(),
    ]
}

pub(super) fn new_regex(config: &Config) -> Built<dyn Transform> {
    let pattern = Pattern::new(config.text("regex")).map_err(|why| ConfigError::new("regex", why))?;
    let replacement = config.text("replacement").to_owned();
    Ok(Box::new(RegexRouter { pattern, replacement, topics: TopicCache::default() }))
}

struct RegexRouter {
    pattern: Pattern,
    replacement: String,
    /// The new name of each topic, or `None` if the pattern does not match it.
    topics: TopicCache<Option<Text>>,
}

impl Transform for RegexRouter {
    fn apply(&mut self, record: &mut Record) -> Result<Verdict> {
        let route = || Ok(self.pattern.replace(&record.topic, &self.replacement)?.map(Text::from));
        if let Some(topic) = self.topics.get(&record.topic, route)? {
            record.topic = topic;
        }
        Ok(Verdict::Keep)
    }
}

pub(super) fn timestamp_keys() -> Vec<Key> {
    vec![
        Key::new("topic.format", KeyType::String, "The new topic, with `${topic}` and `${timestamp}`.")
            .default("${topic}-${timestamp}"),
        Key::new("timestamp.format", KeyType::String, "A pattern of Java's SimpleDateFormat, in UTC.")
            .default("yyyyMMdd"),
    ]
}

pub(super) fn new_timestamp(config: &Config) -> Built<dyn Transform> {
    let key = "timestamp.format";
    let pattern = DatePattern::new(config.text(key)).map_err(|why| ConfigError::new(key, why))?;
    Ok(Box::new(TimestampRouter { format: config.text("topic.format").to_owned(), pattern }))
}

struct TimestampRouter {
    format: String,
    pattern: DatePattern,
}

impl Transform for TimestampRouter {
    fn apply(&mut self, record: &mut Record) -> Result<Verdict> {
        let timestamp = record.timestamp_ms.ok_or_else(|| Error::data("the record has no timestamp"))?;
        let time = self.pattern.format(timestamp, &TimeZone::UTC)?;
        record.topic = self.format.replace("${topic}", &record.topic).replace("${timestamp}", &time).into();
        Ok(Verdict::Keep)
    }
}
