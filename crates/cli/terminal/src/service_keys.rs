//! The keys with which a profile or a client's file names the cluster's HTTP services.

/// The key that names the Schema Registry.
pub const URL_KEY: &str = "schema.registry.url";
/// The key with the URLs of one Connect cluster's workers.
pub const CONNECT_URL_KEY: &str = "connect.url";
/// The key with the URLs of the processes that write tables.
pub const TABLES_URL_KEY: &str = "tables.url";
/// With the value [`SASL_INHERIT`], the Schema Registry gets the Kafka login.
pub const CREDENTIALS_SOURCE_KEY: &str = "basic.auth.credentials.source";
/// Confluent's name for that.
pub const SASL_INHERIT: &str = "SASL_INHERIT";

/// True for the keys with the URLs of Connect and of the table service.
pub fn is_service_key(key: &str) -> bool {
    key == CONNECT_URL_KEY || key == TABLES_URL_KEY
}

/// The entries of a list of URLs.
pub(crate) fn split(urls: &str) -> impl Iterator<Item = &str> {
    urls.split(',').map(str::trim).filter(|url| !url.is_empty())
}
