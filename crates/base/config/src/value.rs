//! Parses text as a value of the key's type, and validates it against the key's constraint.

use std::collections::BTreeSet;

use crate::error::ConfigError;
use crate::key::{Key, Kind};

/// A parsed and validated value.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// Not set, and no default.
    Null,
    /// A boolean.
    Bool(bool),
    /// A short, int or long.
    Int(i64),
    /// A double.
    Double(f64),
    /// A string, class or password.
    Text(String),
    /// A list.
    List(Vec<String>),
}

impl Value {
    /// The integer, or 0 for any other kind of value.
    pub fn int(&self) -> i64 {
        match self {
            Value::Int(value) => *value,
            _ => 0,
        }
    }

    /// The text, if there is one.
    pub fn text(&self) -> Option<&str> {
        match self {
            Value::Text(text) => Some(text),
            _ => None,
        }
    }

    /// The items of a list. Empty for any other kind of value.
    pub fn items(&self) -> &[String] {
        match self {
            Value::List(items) => items,
            _ => &[],
        }
    }
}

/// Parses and validates a value of this key.
pub(crate) fn parse(key: &Key, text: &str) -> Result<Value, ConfigError> {
    // The error of each arm is the text that follows "it must be" in the message.
    let value = match key.kind {
        Kind::Bool => boolean(text).map(Value::Bool).ok_or("`true` or `false`"),
        Kind::Short => whole(text, i16::MIN.into(), i16::MAX.into()).ok_or("a 16-bit integer"),
        Kind::Int => whole(text, i32::MIN.into(), i32::MAX.into()).ok_or("a 32-bit integer"),
        Kind::Long => whole(text, i64::MIN, i64::MAX).ok_or("a 64-bit integer"),
        Kind::Double => double(text).map(Value::Double).ok_or("a number"),
        // As in Kafka, passwords are trimmed too, because one may come from a file that ends with a line break.
        Kind::Str | Kind::Class | Kind::Password => Ok(Value::Text(text.trim().to_owned())),
        Kind::List => Ok(Value::List(list(text))),
    };
    let value = value.map_err(|allowed| ConfigError::invalid(key, text, allowed))?;
    // `valid` is the key's constraint, such as a minimum. `words` describes it in the same form as the errors above.
    if !key.valid.admits(&value) {
        return Err(ConfigError::invalid(key, text, key.valid.words()));
    }
    Ok(value)
}

/// The trimmed items of a comma-separated list. An empty text has no items.
pub(crate) fn list(text: &str) -> Vec<String> {
    let text = text.trim();
    if text.is_empty() {
        return Vec::new();
    }
    text.split(',').map(|item| item.trim().to_owned()).collect()
}

/// The value as Kafka prints it after parsing. Invalid text is returned unchanged.
pub(crate) fn canonical(key: &Key, text: String) -> String {
    match parse(key, &text) {
        Ok(Value::Bool(value)) => value.to_string(),
        Ok(Value::Int(value)) => value.to_string(),
        Ok(Value::Double(value)) => java_double(value),
        Ok(Value::Text(value)) => value,
        Ok(Value::List(items)) => {
            // Kafka drops repeated items, and keeps the order.
            let mut seen = BTreeSet::new();
            items.iter().map(String::as_str).filter(|item| seen.insert(*item)).collect::<Vec<_>>().join(",")
        }
        Ok(Value::Null) | Err(_) => text,
    }
}

/// Formats a number as Java's `Double.toString` does.
fn java_double(value: f64) -> String {
    // Java uses plain notation in this range, and scientific notation outside it. Both always have a decimal point,
    // which `{:?}` also prints.
    if value == 0.0 || (1e-3..1e7).contains(&value.abs()) {
        return format!("{value:?}");
    }
    let text = format!("{value:E}");
    if text.contains('.') { text } else { text.replace('E', ".0E") }
}

fn boolean(text: &str) -> Option<bool> {
    let text = text.trim();
    if text.eq_ignore_ascii_case("true") {
        Some(true)
    } else if text.eq_ignore_ascii_case("false") {
        Some(false)
    } else {
        None
    }
}

fn whole(text: &str, min: i64, max: i64) -> Option<Value> {
    let number: i64 = text.trim().parse().ok()?;
    (min..=max).contains(&number).then_some(Value::Int(number))
}

fn double(text: &str) -> Option<f64> {
    text.trim().parse().ok().filter(|number: &f64| number.is_finite())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key::Scope;
    use crate::table::find;

    fn read(name: &str, text: &str) -> Result<Value, ConfigError> {
        parse(find(Scope::Broker, name).unwrap(), text)
    }

    #[test]
    fn values_are_read_by_their_type() {
        assert_eq!(read("log.preallocate", " TRUE ").unwrap(), Value::Bool(true));
        assert_eq!(read("num.partitions", " 3 ").unwrap(), Value::Int(3));
        assert_eq!(read("log.cleaner.min.cleanable.ratio", "0.25").unwrap(), Value::Double(0.25));
        assert_eq!(read("broker.rack", " a ").unwrap(), Value::Text("a".to_owned()));
        assert_eq!(read("ssl.key.password", " a ").unwrap(), Value::Text("a".to_owned()));
        assert_eq!(read("log.dirs", "/a , /b").unwrap(), Value::List(vec!["/a".to_owned(), "/b".to_owned()]));
        assert_eq!(read("log.dirs", " ").unwrap(), Value::List(Vec::new()));
    }

    #[test]
    fn numbers_that_do_not_fit_their_type_are_rejected() {
        assert!(read("num.partitions", "2147483647").is_ok());
        assert!(read("num.partitions", "2147483648").is_err());
        assert!(read("offsets.topic.replication.factor", "32768").is_err());
        assert!(read("log.retention.bytes", "9223372036854775808").is_err());
        assert!(read("num.partitions", "1.0").is_err());
        assert!(read("log.cleaner.io.buffer.load.factor", "NaN").is_err());
        assert!(read("log.preallocate", "yes").is_err());
    }

    #[test]
    fn bounds_of_a_key_are_enforced() {
        assert!(read("num.partitions", "0").is_err());
        assert!(read("log.cleaner.min.cleanable.ratio", "1.01").is_err());
        assert!(read("compression.gzip.level", "-1").is_ok());
        assert!(read("compression.gzip.level", "0").is_err());
        assert!(read("compression.type", "brotli").is_err());
        assert!(read("log.cleanup.policy", "compact,delete").is_ok());
        assert!(read("log.cleanup.policy", "compact,keep").is_err());
    }
}
