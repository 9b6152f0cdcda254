//! JDBC URLs.

use std::collections::BTreeMap;

use connect_api::{Config, ConfigError};
use percent_encoding::percent_decode_str;
use reqwest::Url;

use super::dialect::Dialect;

pub(super) const URL_KEY: &str = "connection.url";
/// The worker allows certificates and keys only for settings of TLS, which it recognizes by their names.
pub(super) const URL_TLS_KEY: &str = "connection.url (ssl)";

/// Parameters of the Java drivers that would change the results or the security, in lower case.
const UNSUPPORTED: &[&str] = &[
    "options",
    "sslfactory",
    "socketfactory",
    "sessionvariables",
    "initsql",
    "truststore",
    "keystore",
    "trustcertificatekeystoreurl",
    "clientcertificatekeystoreurl",
];

pub(super) struct Address {
    pub dialect: Dialect,
    pub host: String,
    pub port: Option<u16>,
    /// The name of the database, or SQLite's path.
    pub database: String,
    /// The URL's parameters and the `connection.*` keys, with names in lower case.
    parameters: BTreeMap<String, String>,
}

impl Address {
    /// The kind of database in a URL, and the text behind it.
    pub(super) fn dialect(url: &str) -> Option<(Dialect, &str)> {
        match url.strip_prefix("jdbc:").unwrap_or(url).split_once(':')? {
            ("postgresql" | "postgres", rest) => Some((Dialect::Postgres, rest)),
            ("mysql" | "mariadb", rest) => Some((Dialect::MySql, rest)),
            ("sqlite", rest) => Some((Dialect::Sqlite, rest)),
            _ => None,
        }
    }

    /// Errors do not quote the URL, which may contain a password.
    pub(super) fn parse(config: &Config) -> Result<Address, ConfigError> {
        let text = config.text(URL_KEY);
        let text = text.strip_prefix("jdbc:").unwrap_or(text);
        let Some((dialect, rest)) = Address::dialect(text) else {
            return Err(invalid(
                "use jdbc:postgresql://, jdbc:mysql://, jdbc:mariadb:// or jdbc:sqlite:. Other databases need Apache \
                 Kafka's worker with a JDBC driver: see docs/how-to/apache-worker.md",
            ));
        };
        // The drivers for MySQL and SQLite are optional features of the build.
        if !dialect.is_built() {
            return Err(dialect.left_out());
        }
        let mut address = match dialect {
            Dialect::Sqlite => Address::of_file(rest)?,
            _ => Address::of_server(dialect, text)?,
        };

        // A key `connection.NAME` takes precedence over the URL's parameter of the same name.
        let keys = config.with_prefix("connection.").into_iter().filter(|(_, value)| !value.is_empty());
        address.parameters.extend(keys.map(|(name, value)| (name.to_lowercase(), value)));
        match UNSUPPORTED.iter().find(|name| address.parameter(name).is_some()) {
            Some(name) => Err(invalid(format!("the driver parameter `{name}` is not supported; remove it"))),
            None => Ok(address),
        }
    }

    /// The address of an SQLite file. It rejects `:memory:` and URIs, because the worker must be able to check the
    /// path.
    fn of_file(path: &str) -> Result<Address, ConfigError> {
        if path.is_empty() || path.starts_with(':') || path.starts_with("file:") || path.contains('?') {
            return Err(invalid("use jdbc:sqlite:PATH with the path of a file, without `file:` and parameters"));
        }
        let (host, parameters) = Default::default();
        Ok(Address { dialect: Dialect::Sqlite, host, port: None, database: path.to_owned(), parameters })
    }

    /// Parses the URL of a PostgreSQL or MySQL server. Credentials before the host become the parameters `user` and
    /// `password`.
    fn of_server(dialect: Dialect, text: &str) -> Result<Address, ConfigError> {
        // JDBC allows a list of hosts with commas, which is not supported.
        let url = Url::parse(text).ok().filter(|url| url.host_str().is_some_and(|host| !host.contains(',')));
        let url = url.ok_or_else(|| invalid("use jdbc:KIND://HOST[:PORT]/DATABASE[?PARAMETERS] with one host"))?;
        let decode = |text| percent_decode_str(text).decode_utf8_lossy().into_owned();
        let credentials = [("user", url.username()), ("password", url.password().unwrap_or_default())];
        let mut parameters: BTreeMap<String, String> =
            credentials.into_iter().map(|(name, value)| (name.to_owned(), decode(value))).collect();
        parameters.extend(url.query_pairs().map(|(name, value)| (name.to_lowercase(), value.into_owned())));
        let host = url.host_str().unwrap_or_default();
        let database = url.path().trim_start_matches('/');
        Ok(Address { dialect, host: host.to_owned(), port: url.port(), database: decode(database), parameters })
    }

    /// The `connection.*` keys and the URL's parameters that the database's driver does not read. The worker reports
    /// them as settings without an effect.
    pub(super) fn ineffective(config: &Config) -> Vec<ConfigError> {
        // Validation reports an invalid URL.
        let Ok(address) = Address::parse(config) else { return Vec::new() };
        let known = match address.dialect {
            Dialect::Postgres => "user password ssl sslmode sslrootcert sslcert sslkey sslpassword currentSchema",
            Dialect::MySql => "user password sslMode useSSL requireSSL verifyServerCertificate serverSslCert",
            Dialect::Sqlite => "",
        };
        // `connection.url` and `connection.username` also appear among the parameters, but are the connectors' own
        // keys.
        let is_read =
            |name: &str| known.split(' ').chain(["url", "username"]).any(|option| option.eq_ignore_ascii_case(name));
        let known = if known.is_empty() { "none".to_owned() } else { known.replace(' ', ", ") };
        let report = |name: &String| {
            let key = config.properties().keys().find(|key| key.eq_ignore_ascii_case(&format!("connection.{name}")));
            // An unescaped `&` makes a part of the URL's password look like a name.
            // So the message does not name a parameter of the URL.
            let subject = if key.is_some() { "this key" } else { "a parameter of the URL" };
            ConfigError::new(
                key.map_or(URL_KEY, String::as_str),
                format!("the driver ignores {subject}; it reads {known}"),
            )
        };
        let mut found: Vec<_> = address.parameters.keys().filter(|name| !is_read(name)).map(report).collect();
        // All unknown parameters of the URL have the same message, and adjacent ones are merged.
        found.dedup();
        found
    }

    pub(super) fn parameter(&self, lower_case_name: &str) -> Option<&str> {
        self.parameters.get(lower_case_name).map(String::as_str).filter(|value| !value.is_empty())
    }
}

pub(super) fn invalid(message: impl ToString) -> ConfigError {
    ConfigError::new(URL_KEY, message)
}
