//! `Location`: the parsed value of one of Kafka's `*.url` keys for an identity provider. `Source`: the reader of such a
//! location.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

use bytes::Bytes;
use hyper::Uri;
use hyper::http::uri::Scheme;
use runtime::Disk;

use crate::{Endpoint, EndpointTimes};

/// The location of an identity provider's keys or tokens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Location {
    /// In a file (`file:///path`).
    File(PathBuf),
    /// At an HTTP or HTTPS URL.
    Web(Uri),
}

/// The text is not a supported URL.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("it is not a valid URL: use https://host/path, http://host/path or file:///path, without a user name")]
pub struct MalformedLocation;

impl Location {
    /// Reads a URL with the scheme https, http or file.
    pub fn parse(text: &str) -> Result<Location, MalformedLocation> {
        let text = text.trim();
        if let Some((_, path)) = text.split_once(':').filter(|(scheme, _)| scheme.eq_ignore_ascii_case("file")) {
            // `file:/path`, `file:///path` and `file://localhost/path` name the same file. Any other host is rejected.
            let path = path.strip_prefix("//").unwrap_or(path);
            let path = path.strip_prefix("localhost").unwrap_or(path);
            return if path.starts_with('/') { Ok(Location::File(path.into())) } else { Err(MalformedLocation) };
        }
        let uri: Uri = text.parse().map_err(|_| MalformedLocation)?;
        let is_web = uri.scheme().is_some_and(|scheme| *scheme == Scheme::HTTPS || *scheme == Scheme::HTTP);
        // Reject credentials in the URL, because they would appear in logs.
        let has_user = uri.authority().is_none_or(|authority| authority.as_str().contains('@'));
        if is_web && !has_user { Ok(Location::Web(uri)) } else { Err(MalformedLocation) }
    }

    /// Whether the content crosses the network unencrypted, so that others could read or change it.
    pub fn is_open(&self) -> bool {
        match self {
            Location::File(_) => false,
            Location::Web(uri) => {
                // A URL has an IPv6 address in brackets.
                let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
                let is_loopback =
                    host == "localhost" || host.parse().is_ok_and(|ip: std::net::IpAddr| ip.is_loopback());
                uri.scheme() == Some(&Scheme::HTTP) && !is_loopback
            }
        }
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Location::File(path) => write!(f, "{}", path.display()),
            Location::Web(uri) => write!(f, "{uri}"),
        }
    }
}

/// Why a [`Source`] has no usable content.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
#[non_exhaustive]
pub struct ReadError {
    /// The cause.
    pub message: String,
    /// The provider is unavailable, so the configuration may be right.
    pub is_retriable: bool,
}

impl ReadError {
    pub(crate) fn rejected(cause: impl fmt::Display) -> ReadError {
        ReadError { message: cause.to_string(), is_retriable: false }
    }
}

/// A file or an endpoint that can be read repeatedly.
#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "a listener or a client has only one")]
pub enum Source {
    /// A file.
    File(Disk, PathBuf),
    /// An address.
    Endpoint(Endpoint),
}

impl Source {
    /// Creates the source for a location. `options` are as in [`Endpoint::new`].
    pub fn new(
        location: &Location,
        options: &BTreeMap<String, String>,
        disk: &Disk,
        times: EndpointTimes,
    ) -> Result<Source, String> {
        Ok(match location {
            Location::File(path) => Source::File(disk.clone(), path.clone()),
            Location::Web(uri) => Source::Endpoint(Endpoint::new(uri, options, disk, times)?),
        })
    }

    /// Reads the current content.
    pub(crate) async fn read(&self) -> Result<Bytes, ReadError> {
        match self {
            Source::Endpoint(endpoint) => endpoint.get().await,
            Source::File(disk, path) => {
                let disk = disk.clone();
                let path = path.clone();
                let read = tokio::task::spawn_blocking(move || disk.read_bounded(&path, config::MAX_FILE_BYTES)).await;
                // The first error is a failure of the blocking task, and the second is that of the read. Neither is
                // retriable.
                let bytes = read.map_err(ReadError::rejected)?.map_err(ReadError::rejected)?;
                let text = config::text::decode(&bytes).map_err(ReadError::rejected)?;
                Ok(Bytes::from(text.into_owned()))
            }
        }
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Source::File(_, path) => write!(f, "{}", path.display()),
            Source::Endpoint(endpoint) => write!(f, "{endpoint}"),
        }
    }
}

/// A URL without its user information, which may contain a password.
pub fn shown(url: &str) -> Cow<'_, str> {
    let Some((scheme, rest)) = url.split_once("://") else { return url.into() };
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    // A password may itself contain `@`, so the last one ends the user information.
    match authority.rfind('@') {
        Some(at) => format!("{scheme}://…{}", &rest[at..]).into(),
        None => url.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_in_a_url_are_not_shown() {
        assert_eq!(shown("https://client:s3cret@id.test/token?a=b@c"), "https://…@id.test/token?a=b@c");
        assert_eq!(shown("https://id.test/a@b"), "https://id.test/a@b");
        assert_eq!(shown("nowhere"), "nowhere");
    }

    #[test]
    fn file_and_http_urls_are_distinguished() {
        for file in ["file:///etc/keys.json", "file:/etc/keys.json", "FILE://localhost/etc/keys.json"] {
            assert_eq!(Location::parse(file), Ok(Location::File("/etc/keys.json".into())), "{file}");
        }
        assert_eq!(Location::parse(" https://id.test/keys?a=b ").unwrap().to_string(), "https://id.test/keys?a=b");
        for wrong in
            ["", "keys.json", "/etc/keys.json", "file:keys.json", "ftp://a/b", "https://", "https://a:b@c/d", "id.test"]
        {
            assert_eq!(Location::parse(wrong), Err(MalformedLocation), "{wrong}");
        }
    }

    #[test]
    fn plain_http_to_another_machine_is_open() {
        let is_open = |text| Location::parse(text).unwrap().is_open();
        assert!(is_open("http://id.test/keys") && is_open("http://10.0.0.1/"));
        assert!(!is_open("https://id.test/keys") && !is_open("http://[::1]:80/") && !is_open("http://localhost/"));
    }
}
