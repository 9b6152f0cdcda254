//! The settings of a server, and the keys that set them.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use axum::http::HeaderValue;

use crate::{Cors, ServerTls};

/// The keys and values of a service's configuration.
pub type Properties = BTreeMap<String, String>;

/// A setting cannot be used. The message names the key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ConfigError(pub String);

/// An address to listen on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listener {
    /// Whether it uses TLS.
    pub is_https: bool,
    /// A name or an address without brackets. Empty means all interfaces.
    pub host: String,
    /// The port. 0 means any free one.
    pub port: u16,
}

impl Listener {
    /// Parses `http://host:port`, `https://host:port` or `host:port`.
    pub fn parse(url: &str) -> Result<Listener, ConfigError> {
        let invalid = || ConfigError(format!("`{url}` is not a listener: use http://host:port or https://host:port"));
        let (scheme, address) = url.split_once("://").unwrap_or(("http", url));
        let is_https = match scheme.to_ascii_lowercase().as_str() {
            "http" => false,
            "https" => true,
            _ => return Err(invalid()),
        };
        let (host, port) = address.trim_end_matches('/').rsplit_once(':').ok_or_else(invalid)?;
        let port = port.parse().map_err(|_| invalid())?;
        Ok(Listener { is_https, host: host.trim_matches(['[', ']']).to_owned(), port })
    }

    /// Whether it listens on all interfaces.
    pub fn is_wildcard(&self) -> bool {
        matches!(self.host.as_str(), "" | "0.0.0.0" | "::")
    }

    /// Whether only this machine can reach it.
    pub fn is_local(&self) -> bool {
        self.host.eq_ignore_ascii_case("localhost")
            || self.host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
    }

    /// The listener as other machines reach it: under `host`, or else under its own host or the machine's name.
    pub fn advertised(&self, host: Option<&str>) -> Listener {
        let host = match host {
            Some(host) => host.trim_matches(['[', ']']).to_owned(),
            None if self.is_wildcard() => runtime::host_name().unwrap_or_else(|| "localhost".to_owned()),
            None => self.host.clone(),
        };
        Listener { host, ..self.clone() }
    }

    /// The URL, without a slash at the end.
    pub fn url(&self) -> String {
        let scheme = if self.is_https { "https" } else { "http" };
        match self.host.contains(':') {
            true => format!("{scheme}://[{}]:{}", self.host, self.port),
            false => format!("{scheme}://{}:{}", self.host, self.port),
        }
    }
}

/// The limits on the memory and the time that clients can make a server use.
#[derive(Clone, Debug)]
pub struct Limits {
    /// Open connections (`http.max.connections`). At the limit, the server closes the one that has been idle longest.
    pub max_connections: usize,
    /// The request line and the headers together. At least 8 KiB.
    pub max_header_bytes: usize,
    /// One request body (`http.max.request.bytes`).
    pub max_body_bytes: usize,
    /// All request bodies in memory together.
    pub max_buffered_bytes: usize,
    /// The time for a TLS handshake, for receiving a request body, and between the end of one handler and the start of
    /// the next (`http.idle.timeout.ms`).
    pub idle_timeout: Duration,
    /// The time that running requests get when the server stops.
    pub stop_timeout: Duration,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            max_connections: 1024,
            max_header_bytes: 64 << 10,
            max_body_bytes: 8 << 20,
            max_buffered_bytes: 64 << 20,
            idle_timeout: Duration::from_secs(60),
            stop_timeout: Duration::from_secs(5),
        }
    }
}

/// The settings of a server.
#[derive(Clone, Debug, Default)]
pub struct ServerConfig {
    /// Where it listens (`listeners`).
    pub listeners: Vec<Listener>,
    /// The TLS settings of its `https` listeners.
    pub tls: Option<ServerTls>,
    /// The certificate revocation lists, which the process enforces for as long as these settings exist. `None` if no
    /// list is configured.
    pub revocations: Option<tls::RevocationFile>,
    /// Its limits.
    pub limits: Limits,
    /// Names other than `localhost` that the checks of `Host` accept, or `*`
    /// (`http.allowed.hosts`).
    pub allowed_hosts: Vec<String>,
    /// Origins whose pages may call the server, or `*` (`access.control.allow.origin`).
    pub allowed_origins: Vec<String>,
    /// What those pages may send (`access.control.allow.methods` and `access.control.allow.headers`).
    pub cors: Cors,
    /// Whether responses are compressed on request (`compression.enable`).
    pub compresses: bool,
    /// Whether the service checks the `Host` header itself. Otherwise the server does, on unauthenticated loopback
    /// listeners. No key sets it: such a service changes the field.
    pub leaves_host_to_service: bool,
}

impl ServerConfig {
    /// Reads a service's keys, and the TLS key stores, trust stores and revocation lists that they name.
    /// `default_listener` applies if `listeners` is not set.
    pub fn from_properties(properties: &Properties, default_listener: &str) -> Result<ServerConfig, ConfigError> {
        let mut urls = list(properties, "listeners");
        if urls.is_empty() {
            urls.push(default_listener.to_owned());
        }
        let listeners = urls.iter().map(|url| Listener::parse(url)).collect::<Result<Vec<_>, _>>();
        let listeners = listeners.map_err(|error| ConfigError(format!("`listeners`: {error}")))?;
        let tls = listeners
            .iter()
            .any(|listener| listener.is_https)
            .then(|| ServerTls::from_properties(properties))
            .transpose()?;

        let mut limits = Limits::default();
        limits.max_connections = positive(properties, "http.max.connections")?.unwrap_or(limits.max_connections);
        limits.max_body_bytes = positive(properties, "http.max.request.bytes")?.unwrap_or(limits.max_body_bytes);
        // The memory for all bodies must fit at least one body of the maximum size.
        limits.max_buffered_bytes = limits.max_buffered_bytes.max(limits.max_body_bytes);
        if let Some(millis) = positive(properties, "http.idle.timeout.ms")? {
            limits.idle_timeout = Duration::from_millis(millis as u64);
        }

        let mut cors = Cors::default();
        cors.methods = header_value(properties, "access.control.allow.methods")?.unwrap_or(cors.methods);
        cors.headers = header_value(properties, "access.control.allow.headers")?.unwrap_or(cors.headers);
        Ok(ServerConfig {
            listeners,
            tls,
            revocations: crate::revocation_file(properties)?,
            limits,
            allowed_hosts: list(properties, "http.allowed.hosts"),
            allowed_origins: list(properties, "access.control.allow.origin"),
            cors,
            compresses: !properties
                .get("compression.enable")
                .is_some_and(|property| property.trim().eq_ignore_ascii_case("false")),
            leaves_host_to_service: false,
        })
    }

    pub(crate) fn allows_origin(&self, origin: &str) -> bool {
        self.allowed_origins.iter().any(|allowed| allowed == "*" || allowed.eq_ignore_ascii_case(origin))
    }
}

pub(crate) fn split_list(text: &str) -> Vec<String> {
    text.split(',').map(str::trim).filter(|item| !item.is_empty()).map(str::to_owned).collect()
}

fn list(properties: &Properties, key: &str) -> Vec<String> {
    properties.get(key).map(|text| split_list(text)).unwrap_or_default()
}

fn header_value(properties: &Properties, key: &str) -> Result<Option<HeaderValue>, ConfigError> {
    let Some(text) = properties.get(key).map(|text| text.trim()).filter(|text| !text.is_empty()) else {
        return Ok(None);
    };
    text.parse().map(Some).map_err(|_| ConfigError(format!("`{key}` cannot be `{text}`: expected a list of names")))
}

/// The key's value as a number from 1 to `i32::MAX`. `None` if the key is not set.
fn positive(properties: &Properties, key: &str) -> Result<Option<usize>, ConfigError> {
    let Some(text) = properties.get(key) else { return Ok(None) };
    match text.trim().parse::<i32>() {
        Ok(number) if number > 0 => Ok(Some(number as usize)),
        _ => Err(ConfigError(format!("`{key}` cannot be `{text}`: expected a number from 1 to {}", i32::MAX))),
    }
}
