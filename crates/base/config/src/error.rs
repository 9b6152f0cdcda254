//! Configuration errors and warnings. An error stops the node or rejects a change. A warning is only logged.

use std::fmt;

use crate::key::{Key, Scope};
use crate::nearest::nearest;
use crate::secrets::MASK;

/// The reason why a configuration is rejected, with the key, the value and the remedy.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// The value is outside what the key allows.
    #[error("{key}: `{value}` is not allowed; it must be {allowed}")]
    Invalid {
        /// The key.
        key: String,
        /// Its value, hidden for passwords.
        value: String,
        /// What is allowed.
        allowed: String,
    },
    /// The value contradicts another key.
    #[error("{key}: `{value}` is invalid: {reason}")]
    Conflict {
        /// The key.
        key: String,
        /// Its value, hidden for passwords.
        value: String,
        /// What it contradicts and how to resolve that.
        reason: String,
    },
    /// A required key is not set.
    #[error("{key} is not set: {remedy}")]
    Missing {
        /// The key.
        key: &'static str,
        /// What to do.
        remedy: String,
    },
    /// The value is valid in Kafka, but Vltava does not support it.
    #[error("{key}: `{value}` is not supported: {reason}")]
    Unsupported {
        /// The key.
        key: String,
        /// Its value.
        value: String,
        /// What is missing.
        reason: String,
    },
    /// No key has this name.
    #[error("{key} is not a known configuration key{}", did_you_mean(.nearest))]
    Unknown {
        /// The name.
        key: String,
        /// A key with a similar name.
        nearest: Option<&'static str>,
    },
    /// The key cannot change at run time, or not for all brokers at once.
    #[error("{key} cannot be updated dynamically: {reason}")]
    NotDynamic {
        /// The key.
        key: String,
        /// How it can be changed.
        reason: &'static str,
    },
}

impl ConfigError {
    /// The key that is wrong.
    pub fn key(&self) -> &str {
        match self {
            ConfigError::Invalid { key, .. }
            | ConfigError::Conflict { key, .. }
            | ConfigError::Unsupported { key, .. }
            | ConfigError::Unknown { key, .. }
            | ConfigError::NotDynamic { key, .. } => key,
            ConfigError::Missing { key, .. } => key,
        }
    }

    /// The same error with its value hidden.
    pub fn without_value(mut self) -> ConfigError {
        if let ConfigError::Invalid { value, .. }
        | ConfigError::Conflict { value, .. }
        | ConfigError::Unsupported { value, .. } = &mut self
        {
            MASK.clone_into(value);
        }
        self
    }

    /// The error for a value that the key does not allow. It hides a secret, and adds a hint for a common mistake, such
    /// as a trailing comment or a thousands separator.
    pub(crate) fn invalid(key: &Key, value: &str, allowed: impl Into<String>) -> ConfigError {
        let value = if key.is_sensitive() { MASK } else { value };
        let allowed = match crate::units::mistake(key.name, value) {
            Some(mistake) => format!("{}: {mistake}", allowed.into()),
            None => allowed.into(),
        };
        ConfigError::Invalid { key: key.name.to_owned(), value: value.to_owned(), allowed }
    }

    /// Puts another key name into an `Invalid` error, such as the name with a listener's prefix. Other errors stay as
    /// they are.
    pub(crate) fn renamed(self, name: &str) -> ConfigError {
        match self {
            ConfigError::Invalid { value, allowed, .. } => {
                ConfigError::Invalid { key: name.to_owned(), value, allowed }
            }
            other => other,
        }
    }

    pub(crate) fn conflict(key: &str, value: impl Into<String>, reason: impl Into<String>) -> ConfigError {
        ConfigError::Conflict { key: key.to_owned(), value: value.into(), reason: reason.into() }
    }

    pub(crate) fn unknown(scope: Scope, key: &str) -> ConfigError {
        ConfigError::Unknown { key: key.to_owned(), nearest: nearest(scope, key) }
    }
}

/// A problem that the operator should know about, but that does not stop the node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Warning {
    /// No key has this name.
    Unknown {
        /// The name.
        key: String,
        /// A key with a similar name.
        nearest: Option<&'static str>,
    },
    /// The key is known, but is not implemented yet.
    NotYet {
        /// The key.
        key: String,
        /// What is missing.
        reason: &'static str,
    },
    /// The key is known, but does not apply to Vltava.
    Inert {
        /// The key.
        key: String,
        /// Why it does not apply.
        reason: &'static str,
    },
    /// The key appears in the file more than once. The last value is used.
    Duplicate {
        /// The key.
        key: String,
        /// The file.
        file: String,
        /// The line of the value that is used.
        line: usize,
    },
    /// A line does not start with a plausible key. Its text is not shown, because it may be the rest of a password.
    Stray {
        /// The file.
        file: String,
        /// The line.
        line: usize,
    },
    /// The value contains a variable whose config provider is not configured.
    NoProvider {
        /// The key.
        key: String,
        /// The variable.
        variable: String,
    },
    /// A limit is set higher than its fraction of the memory budget.
    HeldToShare {
        /// The key.
        key: &'static str,
        /// The effective value.
        most: i64,
    },
    /// The value is valid and in force, but probably not what the operator meant.
    Doubtful {
        /// The key.
        key: String,
        /// What is doubtful, and what to do.
        advice: String,
    },
}

impl Warning {
    /// The key that the warning is about. Empty if there is none.
    pub fn key(&self) -> &str {
        match self {
            Warning::Unknown { key, .. }
            | Warning::NotYet { key, .. }
            | Warning::Inert { key, .. }
            | Warning::Duplicate { key, .. }
            | Warning::Doubtful { key, .. }
            | Warning::NoProvider { key, .. } => key,
            Warning::HeldToShare { key, .. } => key,
            Warning::Stray { .. } => "",
        }
    }
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Warning::Unknown { key, nearest } => {
                write!(f, "{key} is not a known configuration key and is ignored{}", did_you_mean(nearest))
            }
            Warning::NotYet { key, reason } => write!(f, "{key} is set but has no effect yet: {reason}"),
            Warning::Inert { key, reason } => write!(f, "{key} is set but has no effect in Vltava: {reason}"),
            Warning::Doubtful { key, advice } => write!(f, "{key}: {advice}"),
            Warning::Duplicate { key, file, line } => {
                write!(f, "{file}:{line}: {key} is set more than once; the last value is used")
            }
            Warning::Stray { file, line } => {
                write!(f, "{file}:{line}: this line sets no key and is ignored; should the previous line end in \\?")
            }
            Warning::HeldToShare { key, most } => {
                write!(
                    f,
                    "{key} is capped at {most}, its fraction of the node's memory limit; raise vltava.memory.bytes to allow more"
                )
            }
            Warning::NoProvider { key, variable } => {
                write!(f, "{key}: {variable} is used literally because its provider is not listed in config.providers")
            }
        }
    }
}

fn did_you_mean(nearest: &Option<&'static str>) -> String {
    nearest.as_ref().map(|name| format!("; did you mean {name}?")).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::find;

    #[test]
    fn errors_name_key_value_and_what_is_allowed() {
        let key = find(Scope::Broker, "num.partitions").unwrap();
        let error = ConfigError::invalid(key, "0", "at least 1");
        assert_eq!(error.to_string(), "num.partitions: `0` is not allowed; it must be at least 1");
        assert_eq!(error.key(), "num.partitions");
    }

    #[test]
    fn errors_do_not_show_passwords() {
        let key = find(Scope::Broker, "ssl.key.password").unwrap();
        assert!(!ConfigError::invalid(key, "secret", "something else").to_string().contains("secret"));
    }

    #[test]
    fn unknown_names_come_with_the_nearest_key() {
        let error = ConfigError::unknown(Scope::Topic, "retension.ms");
        assert_eq!(error.to_string(), "retension.ms is not a known configuration key; did you mean retention.ms?");
    }
}
