//! Typed client configuration with Kafka's keys and defaults. Build it with setters, or parse it from properties.
//!
//! Each setting is a public field with a setter of the same name, and its documentation names the Kafka key.
//! [`ClientConfig`] has the settings common to all clients, and the other structs contain it in their field `client`.
//! Adding a field to a struct that is not `non_exhaustive` would break the API, so additional keys are in
//! [`LoginConfig`].

mod admin;
mod assertion;
mod client;
mod consumer;
mod identity;
mod librdkafka;
mod login;
mod login_keys;
mod producer;
mod security;
mod setting;
mod share;

pub use admin::AdminConfig;
pub(crate) use client::without_scheme;
pub use client::{ClientConfig, RecoveryStrategy, SecurityProtocol};
pub use consumer::{AssignmentStrategy, ConsumerConfig, GroupProtocol, OffsetReset};
pub use identity::{ProcessLogin, is_listed_server, kerberos_file};
pub use librdkafka::with_java_names;
pub use login::HttpCredential;
pub(crate) use login::{Credential, Login};
pub use login_keys::LoginConfig;
pub use producer::{Acks, CompressionType, Partitioner, ProducerConfig};
pub(crate) use security::Security;
pub use setting::Secret;
use setting::Setting;
pub use share::{AcquireMode, ShareConsumerConfig};

use std::fmt;
use std::sync::LazyLock;

/// The configuration is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// A required key is not set.
    #[error("`{0}` is not set")]
    Missing(&'static str),
    /// A value cannot be parsed.
    #[error("`{key}` cannot be `{value}`: expected {expected}")]
    Invalid {
        /// The key.
        key: String,
        /// The rejected value.
        value: String,
        /// A description of the valid values.
        expected: String,
    },
    /// Settings conflict, are out of range or cannot be loaded. The message names the keys.
    #[error("{0}")]
    Conflict(String),
    /// The Java client supports this value, but this client does not.
    #[error("`{key}={value}` is not supported by this client")]
    Unsupported {
        /// The key.
        key: &'static str,
        /// The rejected value.
        value: String,
    },
}

/// A property that `from_properties` ignored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyWarning {
    /// The key is unknown to this kind of client.
    Unknown {
        /// The key.
        key: String,
        /// The key that was probably meant.
        nearest: Option<String>,
    },
    /// A key of the Java client or librdkafka that has no effect in this client.
    WithoutEffect(String),
}

impl fmt::Display for KeyWarning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            KeyWarning::Unknown { key, nearest: Some(nearest) } => {
                write!(f, "the key `{key}` is unknown: did you mean `{nearest}`?")
            }
            KeyWarning::Unknown { key, nearest: None } => write!(f, "the key `{key}` is unknown"),
            KeyWarning::WithoutEffect(key) => write!(f, "the key `{key}` has no effect in this client"),
        }
    }
}

/// Common keys of the Java client that have no effect in this client.
const WITHOUT_EFFECT: &[&str] = &[
    "auto.include.jmx.reporter",
    "config.providers",
    "enable.metrics.push",
    "interceptor.classes",
    "key.deserializer",
    "key.serializer",
    "metric.reporters",
    "metrics.num.samples",
    "metrics.recording.level",
    "metrics.sample.window.ms",
    "partitioner.class",
    "security.providers",
    "share.acknowledgement.mode",
    "share.acquire.mode",
    "value.deserializer",
    "value.serializer",
];

/// Keys that get no warning, because the Kerberos library renews tickets without them.
const KERBEROS_RENEWAL: [&str; 4] = [
    "sasl.kerberos.kinit.cmd",
    "sasl.kerberos.min.time.before.relogin",
    "sasl.kerberos.ticket.renew.jitter",
    "sasl.kerberos.ticket.renew.window.factor",
];

/// The prefixes of Java's TLS and SASL keys. The supported keys are declared in the settings tables.
const WITHOUT_EFFECT_PREFIXES: &[&str] = &["ssl.", "sasl."];

/// The keys that configure a producer, a consumer or an admin client, by their Java and librdkafka names.
pub fn known_keys<'a>() -> impl Iterator<Item = &'a str> {
    static KEYS: LazyLock<Vec<&str>> = LazyLock::new(|| {
        let renamed = librdkafka::RENAMED.iter().map(|(name, _)| *name).collect();
        [ProducerConfig::default().keys(), ConsumerConfig::default().keys(), AdminConfig::default().keys(), renamed]
            .concat()
    });
    KEYS.iter().map(|key| -> &'a str { key })
}

/// True if the key is one of [`known_keys`].
pub fn is_known_key(key: &str) -> bool {
    known_keys().any(|known| known == key)
}

/// A table of settings that can be filled from properties.
pub(crate) trait Table {
    /// Every key.
    fn keys(&self) -> Vec<&'static str>;
    /// Sets the key. Returns false if the table has no such key.
    fn set(&mut self, key: &str, value: &str) -> Result<bool, ConfigError>;
}

/// Fills a table from properties, and returns a warning for each ignored key.
pub(crate) fn fill<K: AsRef<str>, V: AsRef<str>>(
    table: &mut impl Table,
    pairs: impl IntoIterator<Item = (K, V)>,
) -> Result<Vec<KeyWarning>, ConfigError> {
    let mut warnings = Vec::new();
    // `with_java_names` translates librdkafka's keys and values.
    for (key, value) in with_java_names(pairs) {
        let key = key.as_str();
        let value = value.trim();
        // `set` returns false for an unknown key. AWS's Java library requires `sasl.client.callback.handler.class`
        // to name its handler. That gets no warning, because `sasl.mechanism` already implies the handler.
        if !table.set(key, value)? && !identity::is_aws_handler(key, value) && !KERBEROS_RENEWAL.contains(&key) {
            warnings.push(warning(table, key));
        }
    }
    Ok(warnings)
}

/// Classifies a key that the table lacks: as a key of another client that has no effect here, or as unknown.
fn warning(table: &impl Table, key: &str) -> KeyWarning {
    // The supported key with the most similar spelling, if one is close enough.
    let nearest = config::nearest_of(table.keys().into_iter(), key).map(str::to_owned);
    // The first column of `java.tsv` lists the keys of Kafka's Java clients.
    let is_java_key = || include_str!("java.tsv").lines().any(|line| line.split('\t').next() == Some(key));
    // An `ssl.` or `sasl.` key that resembles a supported one is probably misspelled, unless Java really has it.
    let is_without_effect = WITHOUT_EFFECT.contains(&key)
        || librdkafka::WITHOUT_EFFECT.contains(&key)
        || (WITHOUT_EFFECT_PREFIXES.iter().any(|prefix| key.starts_with(prefix))
            && (nearest.is_none() || is_java_key()));
    if is_without_effect {
        return KeyWarning::WithoutEffect(key.to_owned());
    }
    KeyWarning::Unknown { key: key.to_owned(), nearest }
}

/// Declares a table of settings: each row has a Kafka key and the field's name, type and default.
///
/// Other keys go to `nested`, which is a field with another table, or to the function `set_in` of the table `further`.
macro_rules! settings {
    (
        $(#[$doc:meta])*
        pub struct $name:ident {
            $(nested $nested:ident: $nested_type:ty = $nested_default:expr;)?
            $(further $further:ident;)?
            $($(#[$field_doc:meta])* $key:literal $field:ident: $type:ty = $default:expr;)*
        }
    ) => {
        $(#[$doc])*
        #[derive(Clone, Debug)]
        pub struct $name {
            $(
                /// The settings common to all clients.
                pub $nested: $nested_type,
            )?
            $($(#[$field_doc])* #[doc = concat!("\n\nKey: `", $key, "`.")] pub $field: $type,)*
        }

        impl Default for $name {
            fn default() -> $name {
                $name { $($nested: $nested_default,)? $($field: $default,)* }
            }
        }

        impl $name {
            $(
                $(#[$field_doc])*
                #[doc = concat!("\n\nSets `", $key, "`.")]
                #[must_use]
                pub fn $field(mut self, value: impl Into<$type>) -> $name {
                    $crate::config::Setting::assign(&mut self.$field, value.into());
                    self
                }
            )*
        }

        impl $crate::config::Table for $name {
            fn keys(&self) -> Vec<&'static str> {
                #[allow(unused_mut, reason = "only tables that contain another one add to it")]
                let mut keys = vec![$($key),*];
                $(keys.extend($crate::config::Table::keys(&self.$nested));)?
                $(keys.extend($crate::config::Table::keys(&$further::default()));)?
                keys
            }

            fn set(&mut self, key: &str, value: &str) -> Result<bool, $crate::config::ConfigError> {
                match key {
                    $($key => $crate::config::Setting::assign(&mut self.$field, $crate::config::read(key, value)?),)*
                    _ => {
                        $(return $crate::config::Table::set(&mut self.$nested, key, value);)?
                        $(return $further::set_in(self, key, value);)?
                        #[allow(unreachable_code, reason = "reached in tables that contain no other")]
                        return Ok(false);
                    }
                }
                Ok(true)
            }
        }
    };
}
use settings;

/// Parses the value of a key.
fn read<T: Setting>(key: &str, text: &str) -> Result<T, ConfigError> {
    T::parse(text).ok_or_else(|| ConfigError::Invalid {
        key: key.to_owned(),
        value: text.to_owned(),
        // `mistake` explains a common error in a number, if the value has one.
        expected: match config::units::mistake(key, text) {
            Some(mistake) => format!("{}: {mistake}", T::EXPECTED),
            None => T::EXPECTED.to_owned(),
        },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_keys_are_named_with_the_nearest_one() {
        let pairs =
            [("bootstrap.servers", "a:1, b:2"), ("retry.backof.ms", "7"), ("ssl.protocol", "x"), ("zzzzz", "1")];
        let (config, warnings) = AdminConfig::from_properties(pairs).expect("valid");
        assert_eq!(config.client.bootstrap_servers, ["a:1", "b:2"]);
        assert_eq!(warnings.len(), 3);
        assert_eq!(warnings[0].to_string(), "the key `retry.backof.ms` is unknown: did you mean `retry.backoff.ms`?");
        assert_eq!(warnings[1], KeyWarning::WithoutEffect("ssl.protocol".to_owned()));
        assert_eq!(warnings[2].to_string(), "the key `zzzzz` is unknown");
    }

    #[test]
    fn durations_and_sizes_may_have_units() {
        let pairs = [("bootstrap.servers", "a:1"), ("linger.ms", "1s"), ("batch.size", "1MiB")];
        let (with_units, _) = ProducerConfig::from_properties(pairs).expect("valid");
        let pairs = [("bootstrap.servers", "a:1"), ("linger.ms", "1000"), ("batch.size", "1048576")];
        let (plain, _) = ProducerConfig::from_properties(pairs).expect("valid");
        assert_eq!(format!("{with_units:?}"), format!("{plain:?}"));
    }

    const JAVA: &str = include_str!("java.tsv");
    /// Java sets fixed socket buffer sizes by default. This client lets the operating system choose them.
    const BUFFERS: [&str; 2] = ["send.buffer.bytes", "receive.buffer.bytes"];

    /// Asserts that each key of the Java client is known and has the same default.
    fn assert_java_defaults<T: Table + Default + fmt::Debug>(column: usize) {
        let default = format!("{:?}", T::default());
        let rows = JAVA.lines().skip(1).map(|line| line.split('\t').collect::<Vec<_>>());
        for row in rows.filter(|row| row[column] != ".") {
            let key = row[0];
            let text = row[column];
            let mut table = T::default();
            if !table.keys().contains(&key) {
                assert!(matches!(warning(&table, key), KeyWarning::WithoutEffect(_)), "{key} is not known");
            } else if !matches!(text, "null" | "(required)") && !BUFFERS.contains(&key) {
                assert_eq!(table.set(key, text), Ok(true), "{key}");
                assert_eq!(format!("{table:?}"), default, "{key}={text}");
            }
        }
    }

    #[test]
    fn names_and_defaults_are_those_of_the_java_client() {
        assert_java_defaults::<ProducerConfig>(1);
        assert_java_defaults::<ConsumerConfig>(2);
        assert_java_defaults::<AdminConfig>(3);
    }

    #[test]
    fn invalid_value_is_rejected_with_its_key() {
        let parse = |key, value| AdminConfig::from_properties([("bootstrap.servers", "a:1"), (key, value)]);
        let error = parse("request.timeout.ms", "soon").expect_err("no number");
        assert_eq!(error.to_string(), "`request.timeout.ms` cannot be `soon`: expected a number of milliseconds");
        assert!(matches!(parse("security.protocol", "SASL_SSL"), Err(ConfigError::Conflict(_))));
        assert!(matches!(parse("security.protocol", "TLS"), Err(ConfigError::Invalid { .. })));
        assert!(parse("security.protocol", "plaintext").is_ok());
        assert!(matches!(
            AdminConfig::from_properties([("client.id", "x")]),
            Err(ConfigError::Missing("bootstrap.servers"))
        ));
    }
}
