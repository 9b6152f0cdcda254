//! Configuration keys of plug-ins, and typed access to their values.

use std::collections::BTreeMap;
use std::fmt::{self, Debug, Formatter};
use std::ops::RangeInclusive;
use std::time::Duration;

use crate::{Pattern, Warnings};

/// Keys with their values as text.
pub type Properties = BTreeMap<String, String>;

/// A key with a missing or invalid value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{key}`: {message}")]
pub struct ConfigError {
    /// The key.
    pub key: String,
    /// What is wrong, and the remedy.
    pub message: String,
}

impl ConfigError {
    /// An error about `key`.
    pub fn new(key: impl Into<String>, message: impl ToString) -> ConfigError {
        ConfigError { key: key.into(), message: message.to_string() }
    }
}

/// The type of a key, as Kafka's `ConfigDef` names it. The worker masks the values of passwords.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the names are Kafka's")]
pub enum KeyType {
    Boolean,
    String,
    Short,
    Int,
    Long,
    Double,
    List,
    Class,
    Password,
}

/// How prominently a form shows a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the names are Kafka's")]
pub enum Importance {
    High,
    Medium,
    Low,
}

/// The definition of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Key {
    /// The name.
    pub name: String,
    /// The type.
    pub kind: KeyType,
    /// One or two sentences for users.
    pub doc: String,
    /// Whether a configuration must set the key.
    pub required: bool,
    /// The default, which applies if a configuration does not set the key.
    pub default: Option<String>,
    /// The allowed values, ignoring case. Without any, all values of the type are allowed.
    pub choices: Vec<String>,
    /// The allowed values of an integer.
    pub range: Option<RangeInclusive<i64>>,
    /// Older names that are read if `name` is missing.
    pub aliases: Vec<String>,
    /// How prominently a form shows it.
    pub importance: Importance,
    /// Why the key has no effect. A configuration that sets it to anything but the default gets a warning.
    pub ignored: Option<String>,
    /// Other defaults, each with the value of `connector.class` that selects it.
    class_defaults: Vec<(String, String)>,
    is_trimmed: bool,
}

impl Key {
    /// An optional key without a default.
    pub fn new(name: &str, kind: KeyType, doc: &str) -> Key {
        Key {
            name: name.to_owned(),
            kind,
            doc: doc.to_owned(),
            required: false,
            default: None,
            choices: Vec::new(),
            range: None,
            aliases: Vec::new(),
            importance: Importance::Medium,
            ignored: None,
            class_defaults: Vec::new(),
            is_trimmed: true,
        }
    }

    /// Makes it required, and of high importance.
    #[must_use]
    pub fn required(self) -> Key {
        Key { required: true, importance: Importance::High, ..self }
    }

    /// Sets the default.
    #[must_use]
    pub fn default(self, value: &str) -> Key {
        Key { default: Some(value.to_owned()), ..self }
    }

    /// Sets the default for configurations whose `connector.class` is exactly `class`.
    #[must_use]
    pub fn default_under(mut self, class: &str, value: &str) -> Key {
        self.class_defaults.push((class.to_owned(), value.to_owned()));
        self
    }

    /// The default for this value of `connector.class`.
    pub fn default_for(&self, class: &str) -> Option<&str> {
        let found = self.class_defaults.iter().find(|(known, _)| known == class.trim());
        found.map(|(_, value)| value.as_str()).or(self.default.as_deref())
    }

    /// Declares that the key is accepted but has no effect, and why.
    #[must_use]
    pub fn ignored(self, reason: &str) -> Key {
        Key { ignored: Some(reason.to_owned()), importance: Importance::Low, ..self }
    }

    /// Allows only these values.
    #[must_use]
    pub fn one_of(self, choices: &[&str]) -> Key {
        Key { choices: choices.iter().map(ToString::to_string).collect(), ..self }
    }

    /// Allows only these integers.
    #[must_use]
    pub fn within(self, range: RangeInclusive<i64>) -> Key {
        Key { range: Some(range), ..self }
    }

    /// Keeps the white space around the value, as a separator needs.
    #[must_use]
    pub fn untrimmed(self) -> Key {
        Key { is_trimmed: false, ..self }
    }

    /// Adds an older name.
    #[must_use]
    pub fn alias(mut self, name: &str) -> Key {
        self.aliases.push(name.to_owned());
        self
    }

    /// Sets the importance.
    #[must_use]
    pub fn importance(self, importance: Importance) -> Key {
        Key { importance, ..self }
    }

    /// Checks a value, and returns the form to store: trimmed, spelled as the matching choice, and without a unit if it
    /// is an integer. The error is a message for the user.
    fn check(&self, value: &str) -> Result<String, String> {
        // White space may be part of a password.
        let value = if self.kind == KeyType::Password || !self.is_trimmed { value } else { value.trim() };
        // Only the integer types continue after this match, with the range of their type.
        let integers = match self.kind {
            KeyType::Short => i16::MIN.into()..=i16::MAX.into(),
            KeyType::Int => i32::MIN.into()..=i32::MAX.into(),
            KeyType::Long => i64::MIN..=i64::MAX,
            KeyType::Boolean => return choose(value, &["true", "false"]),
            KeyType::Double if value.parse::<f64>().is_err() => return Err(format!("`{value}` is not a number")),
            _ if self.choices.is_empty() => return Ok(value.to_owned()),
            KeyType::List => {
                let chosen: Result<Vec<String>, String> =
                    split(value).map(|item| choose(item, &self.choices)).collect();
                return Ok(chosen?.join(","));
            }
            _ => return choose(value, &self.choices),
        };

        let range = self.range.as_ref().unwrap_or(&integers);
        // A size or a duration may have a unit. `plain` converts it to a bare number in the unit of the key.
        let plain = ::config::units::plain(&self.name, value);
        if plain.parse::<i64>().is_ok_and(|number| range.contains(&number) && integers.contains(&number)) {
            return Ok(plain);
        }
        // A common mistake, such as a thousands separator, gets a hint.
        let mistake =
            ::config::units::mistake(&self.name, &plain).map(|mistake| format!(": {mistake}")).unwrap_or_default();
        Err(format!("`{value}` is not a whole number from {} to {}{mistake}", range.start(), range.end()))
    }
}

/// The choice that equals `value` if case is ignored. The error is a message.
fn choose(value: &str, choices: &[impl AsRef<str>]) -> Result<String, String> {
    let choices: Vec<&str> = choices.iter().map(AsRef::as_ref).collect();
    let found = choices.iter().find(|choice| choice.eq_ignore_ascii_case(value));
    found.map(ToString::to_string).ok_or_else(|| format!("`{value}` is not allowed; use one of {}", choices.join(", ")))
}

fn split(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|item| !item.is_empty())
}

/// Checked properties with their defaults. Keys without a definition are kept as they are.
#[derive(Clone, Default)]
pub struct Config(Properties, Warnings);

impl PartialEq for Config {
    fn eq(&self, other: &Config) -> bool {
        self.0 == other.0
    }
}

impl Eq for Config {}

impl Config {
    /// A connector that defines this key lets the worker enforce an exact copy, unless its value is `warn`.
    pub const INEXACT_MODE: &str = "inexact.copy.handling.mode";

    /// Checks `properties` against the definitions, and returns all errors.
    pub fn parse(keys: &[Key], properties: &Properties) -> Result<Config, Vec<ConfigError>> {
        let mut values = properties.clone();
        let mut errors = Vec::new();
        // The class selects the default of a key that has several.
        let class = properties.get("connector.class").map_or("", String::as_str);
        for key in keys {
            let given = std::iter::once(&key.name).chain(&key.aliases).find_map(|name| properties.get(name));
            // A blank value does not satisfy a required key. `Ok(None)` is an optional key without a value or a
            // default.
            let checked = match given.filter(|value| !(key.required && value.trim().is_empty())) {
                Some(value) => key.check(value).map(Some),
                None if key.required => Err(format!("this key is required. {}", key.doc)),
                None => Ok(key.default_for(class).map(str::to_owned)),
            };
            match checked {
                // The value of an alias is stored under the key's current name.
                Ok(value) => values.extend(value.map(|value| (key.name.clone(), value))),
                Err(message) => errors.push(ConfigError::new(&key.name, message)),
            }
        }
        if errors.is_empty() { Ok(Config(values, Warnings::default())) } else { Err(errors) }
    }

    /// Where the plug-in with this configuration reports warnings. The worker adds the plug-in's prefix to their keys.
    pub fn warnings(&self) -> &Warnings {
        &self.1
    }

    /// Whether a transform takes each record's topic from its content. Only then is an invalid name the record's fault.
    pub fn routes_by_content(&self) -> bool {
        // These are Debezium's outbox router and Confluent's `ExtractTopic`.
        let is_router = |class: &str| class.contains("EventRouter") || class.contains("ExtractTopic");
        self.list("transforms").iter().any(|alias| is_router(self.text(&format!("transforms.{alias}.type"))))
    }

    /// All keys and values.
    pub fn properties(&self) -> &Properties {
        &self.0
    }

    /// The value, unless it is missing or empty.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(String::as_str).filter(|value| !value.is_empty())
    }

    /// The value, or the empty string.
    pub fn text(&self, key: &str) -> &str {
        self.get(key).unwrap_or_default()
    }

    /// Whether a boolean is true.
    pub fn flag(&self, key: &str) -> bool {
        self.text(key).eq_ignore_ascii_case("true")
    }

    /// The value of an integer key, unless it is missing.
    pub fn integer(&self, key: &str) -> Option<i64> {
        self.get(key)?.parse().ok()
    }

    /// A count, which is 0 if the value is missing or negative.
    pub fn count(&self, key: &str) -> usize {
        self.integer(key).and_then(|number| number.try_into().ok()).unwrap_or(0)
    }

    /// A time in milliseconds, which is 0 if the value is missing or negative.
    pub fn millis(&self, key: &str) -> Duration {
        Duration::from_millis(self.count(key) as u64)
    }

    /// The items of a comma-separated list.
    pub fn list(&self, key: &str) -> Vec<&str> {
        split(self.text(key)).collect()
    }

    /// The items of a list of regular expressions.
    pub fn patterns(&self, key: &str) -> Result<Vec<Pattern>, ConfigError> {
        split(self.text(key)).map(|item| Pattern::new(item).map_err(|why| ConfigError::new(key, why))).collect()
    }

    /// The properties whose keys begin with `prefix`, with the prefix removed.
    pub fn with_prefix(&self, prefix: &str) -> Properties {
        self.0.iter().filter_map(|(key, value)| Some((key.strip_prefix(prefix)?.to_owned(), value.clone()))).collect()
    }
}

/// Shows no values, because some are secrets.
impl Debug for Config {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        out.debug_set().entries(self.0.keys()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_may_have_a_unit() {
        let key = Key::new("poll.interval.ms", KeyType::Int, "");
        assert_eq!(key.check("5m"), Ok("300000".to_owned()));
        assert!(key.check("30d").is_err(), "it exceeds an int");
        assert!(key.check("5,000").unwrap_err().ends_with("without thousands separators"));
    }

    #[test]
    fn values_are_checked_and_defaults_filled_in() {
        let keys = [
            Key::new("topic", KeyType::String, "The topic.").required().alias("old.topic"),
            Key::new("mode", KeyType::String, "").one_of(&["bulk", "timestamp"]).default("bulk"),
            Key::new("size", KeyType::Int, "").within(1..=10).default("5"),
        ];
        let parse = |pairs: &[(&str, &str)]| {
            Config::parse(&keys, &pairs.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect())
        };
        let config = parse(&[("old.topic", "t"), ("mode", " TimeStamp ")]).unwrap();
        assert_eq!((config.text("topic"), config.text("mode"), config.count("size")), ("t", "timestamp", 5));
        let errors = parse(&[("mode", "x"), ("size", "11")]).unwrap_err();
        assert_eq!(errors.iter().map(|error| &error.key).collect::<Vec<_>>(), ["topic", "mode", "size"]);
    }
}
