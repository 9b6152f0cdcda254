//! What this build does not support: connectors behind Cargo features, and keys of the original connectors.

use connect_api::{Config, ConfigError};

/// The class and the short name of the S3 sink.
pub(crate) const S3_SINK_NAMES: &[&str] = &["io.confluent.connect.s3.S3SinkConnector", "s3-sink"];
pub(crate) const MONGO_SINK_NAMES: &[&str] = &["com.mongodb.kafka.connect.MongoSinkConnector", "mongodb-sink"];
pub(crate) const MONGO_SOURCE_NAMES: &[&str] = &["com.mongodb.kafka.connect.MongoSourceConnector", "mongodb-source"];
pub(crate) const SQL_QUERY_NAMES: &[&str] = &["io.vltava.connect.SqlQuerySourceConnector", "sql-query"];

/// A connector that this build lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LeftOut {
    /// Its class name, then its short name.
    pub names: &'static [&'static str],
    /// The Cargo feature that adds it. The feature `all-connectors` of the binary adds all.
    pub feature: &'static str,
}

/// The connectors that this build lacks.
pub fn left_out() -> Vec<LeftOut> {
    let optional = [
        (cfg!(feature = "mongodb"), LeftOut { names: MONGO_SINK_NAMES, feature: "mongodb" }),
        (cfg!(feature = "mongodb"), LeftOut { names: MONGO_SOURCE_NAMES, feature: "mongodb" }),
        (cfg!(feature = "s3"), LeftOut { names: S3_SINK_NAMES, feature: "s3" }),
        // The binary's feature `sql` turns on this crate's feature `query`.
        (cfg!(feature = "query"), LeftOut { names: SQL_QUERY_NAMES, feature: "sql" }),
    ];
    optional.into_iter().filter(|(is_built, _)| !is_built).map(|(_, connector)| connector).collect()
}

/// An error for each key in `table` that is set to none of the supported values beside it. The message suggests the
/// first supported value. A key with an empty list must not be set at all.
pub(crate) fn unsupported_keys(config: &Config, table: &[(&str, &[&str])]) -> Vec<ConfigError> {
    let check = |(key, supported): &(&str, &[&str])| {
        let value = config.get(key)?.trim();
        let message = match supported.first() {
            _ if supported.iter().any(|choice| choice.eq_ignore_ascii_case(value)) => return None,
            Some(choice) => format!("this value is not supported; remove the key or set it to `{choice}`"),
            None => "this key is not supported; remove it".to_owned(),
        };
        Some(ConfigError::new(*key, message))
    };
    table.iter().filter_map(check).collect()
}
