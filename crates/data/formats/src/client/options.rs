//! Where the registry is, and how the client authenticates.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use crate::Error;

/// The options of a [`super::Client`]. `Debug` shows no secret.
#[derive(Clone)]
#[non_exhaustive]
pub struct ClientOptions {
    /// The URLs of one registry's nodes. A URL may have a path, and `user:password@` for Basic authentication.
    pub urls: Vec<String>,
    /// Credentials for the URLs that have none of their own.
    pub credentials: Option<Credentials>,
    /// Kafka's `ssl.*` keys, for `https` URLs. Without a trust store, the client trusts the system's CAs.
    pub ssl: BTreeMap<String, String>,
    /// The time limit of one request to one URL. The default is 30 seconds.
    pub timeout: Duration,
    /// How many times the client retries all URLs after a retriable error. The default is 3.
    pub retries: u32,
}

/// HTTP authentication.
#[derive(Clone)]
#[non_exhaustive]
pub enum Credentials {
    /// Basic authentication.
    Basic {
        /// The user name.
        user: String,
        /// The password.
        password: String,
    },
    /// A bearer token.
    Bearer(String),
}

impl ClientOptions {
    /// The defaults, with URLs that are separated by commas.
    pub fn new(urls: &str) -> Self {
        let urls = urls.split(',').map(str::trim).filter(|url| !url.is_empty()).map(str::to_owned).collect();
        Self { urls, credentials: None, ssl: BTreeMap::new(), timeout: Duration::from_secs(30), retries: 3 }
    }

    /// Reads the keys of Confluent's serializers, and ignores all others: `schema.registry.url`,
    /// `schema.registry.ssl.*`, and, with or without the prefix `schema.registry.`, `basic.auth.user.info`,
    /// `bearer.auth.token`, `http.read.timeout.ms` and `max.retries`.
    /// It fails without a URL. If both Basic credentials and a token are given, the later property wins.
    pub fn from_properties<'a>(properties: impl IntoIterator<Item = (&'a str, &'a str)>) -> Result<Self, Error> {
        let mut options = Self::new("");
        for (key, value) in properties.into_iter() {
            let invalid = |expected: &str| Error::Config(format!("{key} must be {expected}"));
            let unprefixed = key.strip_prefix("schema.registry.");
            // The flag is whether the key has the prefix. Without it, `ssl.*` keys belong to the Kafka client.
            match (unprefixed.unwrap_or(key), unprefixed.is_some()) {
                // Empty values are kept here: an empty `ssl.endpoint.identification.algorithm` disables host name
                // checks.
                (name, true) if name.starts_with("ssl.") => _ = options.ssl.insert(name.to_owned(), value.to_owned()),
                _ if value.is_empty() => {}
                ("url", true) => options.urls = Self::new(value).urls,
                ("basic.auth.user.info", _) => {
                    let (user, password) = value.split_once(':').ok_or_else(|| invalid("user:password"))?;
                    options.credentials =
                        Some(Credentials::Basic { user: user.to_owned(), password: password.to_owned() });
                }
                ("bearer.auth.token", _) => options.credentials = Some(Credentials::Bearer(value.to_owned())),
                ("http.read.timeout.ms", _) => {
                    options.timeout = Duration::from_millis(value.parse().map_err(|_| invalid("a number"))?)
                }
                ("max.retries", _) => options.retries = value.parse().map_err(|_| invalid("a number"))?,
                _ => {}
            }
        }

        if options.urls.is_empty() {
            Err(Error::Config("schema.registry.url is not set".to_owned()))
        } else {
            Ok(options)
        }
    }
}

impl fmt::Debug for ClientOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientOptions")
            .field("timeout", &self.timeout)
            .field("retries", &self.retries)
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if matches!(self, Self::Basic { .. }) { "Basic(..)" } else { "Bearer(..)" })
    }
}
