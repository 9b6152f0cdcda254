//! Which object store a node uses: from the `vltava.store.*` keys, or from those of Aiven's plug-in.

pub(crate) mod aiven;
mod log_topic;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

pub use log_topic::RemoteLogTopic;

use crate::error::{ConfigError, Warning};
use crate::key::Scope;
use crate::secrets::is_secret_name;

const URL: &str = "vltava.store.url";
const ENDPOINT: &str = "vltava.store.endpoint";
const REGION: &str = "vltava.store.region";
const KEY_ID: &str = "vltava.store.access.key.id";
const SECRET: &str = "vltava.store.secret.access.key";
const TOKEN: &str = "vltava.store.session.token";
const TIMEOUT: &str = "vltava.store.request.timeout.ms";
const OPTION_PREFIX: &str = "vltava.store.option.";

type Pairs = BTreeMap<String, String>;

/// The API of an object store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StoreProvider {
    /// Amazon S3 and compatible stores.
    S3,
    /// Google Cloud Storage.
    Google,
    /// Azure Blob Storage.
    Azure,
    /// A directory.
    File,
}

/// The location of an object store and its credentials.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoreConfig {
    /// The location for messages, without a trailing slash. It contains no secret.
    pub url: String,
    /// The API.
    pub provider: StoreProvider,
    /// The bucket, container or directory.
    pub bucket: String,
    /// The prefix of each object's name. Aiven's need not end with a slash.
    pub prefix: String,
    /// `vltava.store.endpoint`.
    pub endpoint: Option<String>,
    /// `vltava.store.region`.
    pub region: Option<String>,
    /// `vltava.store.access.key.id`.
    pub access_key_id: Option<String>,
    /// `vltava.store.secret.access.key`.
    pub secret_access_key: Option<String>,
    /// `vltava.store.session.token`.
    pub session_token: Option<String>,
    /// Further options, by their names in the `object_store` crate.
    pub options: BTreeMap<String, String>,
    /// Whether the provider's environment variables apply.
    pub uses_environment: bool,
    /// The timeout of a request, including its retries.
    pub timeout: Duration,
    /// The number of immediate retries.
    pub retries: usize,
}

impl StoreConfig {
    /// A store with default options and without static credentials.
    pub fn new(provider: StoreProvider, bucket: &str, prefix: &str) -> StoreConfig {
        // The schemes are in the order of `StoreProvider`'s variants.
        let scheme = ["s3", "gs", "az", "file"][provider as usize];
        StoreConfig {
            url: format!("{scheme}://{}/{prefix}", bucket.trim_end_matches('/')).trim_end_matches('/').to_owned(),
            provider,
            bucket: bucket.to_owned(),
            prefix: prefix.to_owned(),
            endpoint: None,
            region: None,
            access_key_id: None,
            secret_access_key: None,
            session_token: None,
            options: BTreeMap::new(),
            uses_environment: true,
            timeout: Duration::from_secs(30),
            retries: 3,
        }
    }

    /// The store that a node's keys select, if any. Without `vltava.store.url`, the keys of Aiven's plug-in apply,
    /// and other `vltava.store.*` keys override them.
    pub fn from_pairs(pairs: &BTreeMap<String, String>) -> Result<Option<StoreConfig>, ConfigError> {
        let located = match value(pairs, URL) {
            // Aiven's plug-in is a tiered storage plug-in for Apache Kafka. If the file still configures a plug-in, its
            // objects must be in a format that Vltava can read, even with a URL.
            Some(url) => Some(aiven::check_format(pairs).and_then(|()| parse_url(url))?),
            // This gives `None` if no plug-in is configured either.
            None => aiven::translate(pairs)?,
        };
        let Some(mut store) = located else { return Ok(None) };

        for (key, field) in [
            (ENDPOINT, &mut store.endpoint),
            (REGION, &mut store.region),
            (KEY_ID, &mut store.access_key_id),
            (SECRET, &mut store.secret_access_key),
            (TOKEN, &mut store.session_token),
        ] {
            *field = value(pairs, key).map(str::to_owned).or(field.take());
        }

        // `vltava.store.option.a.b` becomes the option `a_b` of the `object_store` crate.
        for (key, text) in pairs {
            let name = key.strip_prefix(OPTION_PREFIX);
            store.options.extend(name.map(|name| (name.replace('.', "_"), text.trim().to_owned())));
        }

        if let Some(text) = value(pairs, TIMEOUT) {
            // This rejects anything but a positive integer, so the fallback below is not reached.
            crate::validate(Scope::Broker, TIMEOUT, text)?;
            store.timeout = text.parse().map_or(store.timeout, Duration::from_millis);
        }

        store.endpoint = store.endpoint.map(|url| url.trim_end_matches('/').to_owned());
        // A configured secret or token turns the provider's environment variables off, because a token there would
        // belong to other access keys. A key id alone does not: for Azure, it is only the account name.
        store.uses_environment = store.secret_access_key.is_none() && store.session_token.is_none();
        store.check().map(|()| Some(store))
    }

    /// The name in this store of an object that Aiven's plug-in has written. `full_key` includes the plug-in's
    /// `key.prefix`. `None` if that key does not start with this store's prefix.
    pub fn aiven_name<'a>(&self, full_key: &'a str) -> Option<&'a str> {
        full_key.strip_prefix(&self.prefix)
    }

    /// The values that no message may contain.
    pub fn secrets(&self) -> impl Iterator<Item = &str> {
        // A proxy's URL can contain a password.
        let is_secret = |name: &str| is_secret_name(name) || name.contains("key") || name.contains("proxy_url");
        let options = self.options.iter().filter(move |(name, _)| is_secret(name)).map(|(_, value)| value);
        let all = self.secret_access_key.iter().chain(&self.session_token).chain(options);
        all.map(String::as_str).filter(|secret| !secret.is_empty())
    }

    /// Checks the syntax of the values that become part of a request's URL or headers, and that the credentials are
    /// complete.
    fn check(&self) -> Result<(), ConfigError> {
        if self.provider != StoreProvider::File && !is_host_part(&self.bucket) {
            return Err(invalid(URL, &self.url, "a URL whose bucket has only letters, digits, `-`, `.` and `_`"));
        }
        if let Some(endpoint) = self.endpoint.as_deref().filter(|endpoint| !is_endpoint(endpoint)) {
            return Err(invalid(ENDPOINT, endpoint, "an http or https URL without credentials or a query"));
        }
        if let Some(region) = self.region.as_deref().filter(|region| !is_host_part(region)) {
            return Err(invalid(REGION, region, "a region's name, such as eu-central-1"));
        }
        for (key, text) in [(KEY_ID, &self.access_key_id), (TOKEN, &self.session_token)] {
            if text.as_ref().is_some_and(|text| !text.bytes().all(|byte| byte.is_ascii_graphic())) {
                return Err(invalid(key, "", "printable ASCII without spaces").without_value());
            }
        }

        let missing = |key, other| Err(ConfigError::Missing { key, remedy: format!("{other} needs it") });
        // For Azure, the key id is the account name. It may stand alone, but an account key or a token needs it.
        match (self.provider, &self.access_key_id, &self.secret_access_key, &self.session_token) {
            (StoreProvider::S3, Some(_), None, _) => missing(SECRET, KEY_ID),
            (StoreProvider::S3 | StoreProvider::Azure, None, Some(_), _) => missing(KEY_ID, SECRET),
            (StoreProvider::S3 | StoreProvider::Azure, None, _, Some(_)) => missing(KEY_ID, TOKEN),
            _ => Ok(()),
        }
    }
}

impl fmt::Debug for StoreConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoreConfig").field("url", &self.url).finish_non_exhaustive()
    }
}

/// The store of a node's file. A plug-in that cannot be translated gives only a warning, because no topic may need it.
pub(crate) fn of_node(pairs: &Pairs, warnings: &mut Vec<Warning>) -> Result<Option<StoreConfig>, ConfigError> {
    let has_url = value(pairs, URL).is_some();
    let store = match StoreConfig::from_pairs(pairs) {
        Err(error) if !has_url => {
            let reason = "the remote storage plug-in's configuration cannot be translated, so this node has no object \
                          store; `vltava store check` with this file shows why";
            // This warning replaces any earlier one about the same key.
            warnings.retain(|warning| warning.key() != error.key());
            warnings.push(Warning::NotYet { key: error.key().to_owned(), reason });
            None
        }
        result => result?,
    };
    if store.is_some() {
        // This call only validates the keys of `__remote_log_metadata`, so any default replication factor will do.
        RemoteLogTopic::from_pairs(pairs, 1)?;
        // These keys have no row in the key table, so the caller has warned about them. With a store, they do have an
        // effect.
        let is_read = |key: &str| log_topic::reads(pairs, key) || (!has_url && aiven::reads(pairs, key));
        warnings.retain(|warning| !warning.key().starts_with(OPTION_PREFIX) && !is_read(warning.key()));
    }
    Ok(store)
}

/// Parses `vltava.store.url` into a provider, a bucket and a prefix.
fn parse_url(url: &str) -> Result<StoreConfig, ConfigError> {
    let (scheme, rest) = url.split_once("://").unwrap_or_default();
    let provider = match scheme {
        "s3" => StoreProvider::S3,
        "gs" => StoreProvider::Google,
        "az" => StoreProvider::Azure,
        "file" if rest.len() > 1 && (rest.starts_with('/') || rest.starts_with("./")) => {
            return Ok(StoreConfig::new(StoreProvider::File, rest, ""));
        }
        "http" | "https" => {
            return Err(invalid(URL, url, "s3://bucket/prefix, with the server in vltava.store.endpoint"));
        }
        _ => {
            let forms = "s3://bucket/prefix, gs://bucket/prefix, az://container/prefix or file:///directory";
            return Err(invalid(URL, url, forms));
        }
    };
    if rest.contains(['@', '?', '#']) {
        return Err(invalid(URL, url, "a URL without credentials or a query; use the other vltava.store.* keys"));
    }
    // The added slash makes the split succeed, and ends a prefix that is not empty with exactly one slash.
    let rest = format!("{}/", rest.trim_end_matches('/'));
    let (bucket, prefix) = rest.split_once('/').unwrap_or_default();
    Ok(StoreConfig::new(provider, bucket, prefix))
}

/// Whether the text can be put into a host name or a URL's path without escaping.
fn is_host_part(name: &str) -> bool {
    name.starts_with(|letter: char| letter.is_ascii_alphanumeric())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
}

/// Whether the text is an `http` or `https` URL with only a host, an optional port and a plain path.
fn is_endpoint(url: &str) -> bool {
    let Some(("http" | "https", rest)) = url.split_once("://") else { return false };
    let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
    // The colons of a bracketed IPv6 address start no port. Without a port, "0" stands in to pass the check below.
    let (host, port) = authority.rsplit_once(':').filter(|_| !authority.ends_with(']')).unwrap_or((authority, "0"));
    let ipv6 = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')?.parse::<std::net::Ipv6Addr>().ok());
    (ipv6.is_some() || is_host_part(host))
        && port.parse::<u16>().is_ok()
        && path.split_terminator('/').all(is_host_part)
}

/// The trimmed value of a key. An empty value counts as not set.
fn value<'a>(pairs: &'a Pairs, key: &str) -> Option<&'a str> {
    pairs.get(key).map(|text| text.trim()).filter(|text| !text.is_empty())
}

/// The error for an invalid value. It hides a URL that may contain credentials.
fn invalid(key: &str, text: &str, allowed: &str) -> ConfigError {
    let error = ConfigError::Invalid { key: key.to_owned(), value: text.to_owned(), allowed: allowed.to_owned() };
    if text.contains(['@', '?', '=']) { error.without_value() } else { error }
}
