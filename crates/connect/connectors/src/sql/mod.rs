//! The SQL source and sink, with the keys of the JDBC connectors.
//!
//! [`database::Database`] hides the drivers, and [`dialect::Dialect`] the differences between their SQL.

mod address;
mod database;
mod dialect;
mod limit;
#[cfg(feature = "mysql")]
mod mysql;
mod postgres;
pub(crate) mod sink;
mod source;
#[cfg(feature = "sqlite")]
mod sqlite;

use connect_api::{Config, ConfigError, ConnectorContext, Key, KeyType, Result};
use jiff::tz::TimeZone;

use self::address::{Address, URL_KEY};
use self::database::{Access, Database};
use self::dialect::Dialect;
pub(crate) use self::sink::SqlSink;
pub(crate) use self::source::SqlSource;

/// The keys that the source and the sink share.
fn connection_keys() -> Vec<Key> {
    vec![
        Key::new(URL_KEY, KeyType::String, "A JDBC URL for PostgreSQL, MySQL, MariaDB or SQLite.").required(),
        Key::new("connection.user", KeyType::String, "The user.").alias("connection.username"),
        Key::new("connection.password", KeyType::Password, "The user's password."),
        Key::new("db.timezone", KeyType::String, "The time zone of timestamp columns that have none.")
            .alias("use.time.zone")
            .alias("database.time_zone")
            .default("UTC"),
        Key::new("quote.sql.identifiers", KeyType::String, "With `never`, PostgreSQL's names are in lower case.")
            .one_of(&["always", "never"])
            .default("always"),
    ]
}

fn time_zone(config: &Config, dialect: Dialect) -> Result<TimeZone, ConfigError> {
    match config.text("db.timezone") {
        "" | "UTC" => Ok(TimeZone::UTC),
        _ if dialect == Dialect::Sqlite => {
            Err(ConfigError::new("db.timezone", "SQLite's times are UTC; remove the key"))
        }
        name => TimeZone::get(name).map_err(|error| ConfigError::new("db.timezone", error)),
    }
}

/// Opens a connection. The error is retriable unless the configuration is invalid.
async fn connect(context: &ConnectorContext, access: Access) -> Result<Box<dyn Database>> {
    let address = Address::parse(&context.config)?;
    match address.dialect {
        Dialect::Postgres => postgres::connect(&address, &*context.files, access).await,
        #[cfg(feature = "mysql")]
        Dialect::MySql => mysql::connect(&address, &*context.files, access).await,
        #[cfg(feature = "sqlite")]
        Dialect::Sqlite => sqlite::connect(&address, &*context.files, access).await,
        #[allow(unreachable_patterns, reason = "a build may have all drivers")]
        // The error names the Cargo feature that this build lacks.
        other => Err(other.left_out().into()),
    }
}

/// A failed connection as a validation error.
fn connection_error(error: connect_api::Error) -> ConfigError {
    // The message of a `ConfigError` gets its key as a prefix, which must not appear twice.
    ConfigError::new(URL_KEY, error.message.trim_start_matches("`connection.url`: "))
}

/// The error for a JDBC URL that only a Java driver can use. One with a placeholder is judged when it is resolved.
fn unsupported_url(config: &Config) -> Option<ConfigError> {
    let is_literal = config.get(URL_KEY).is_some_and(|url| url.starts_with("jdbc:"));
    // A placeholder such as `${file:…}` stands for a secret. An unknown kind of database is an error whatever it
    // resolves to.
    let has_placeholder = config.text(URL_KEY).contains("${");
    let is_known_kind = Address::dialect(config.text(URL_KEY)).is_some();
    Address::parse(config).err().filter(|_| is_literal && !(has_placeholder && is_known_kind))
}
