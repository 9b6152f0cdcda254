//! `Endpoint`: a URL of an identity provider. Requests are rare, so each has its own connection.
//!
//! Redirects are followed, but never from https to http. The client secret and the client certificate go only to the
//! configured origin.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hyper::Uri;
use reqwest::header::{ACCEPT, AUTHORIZATION, CACHE_CONTROL, CONTENT_TYPE, LOCATION};
use reqwest::{Response, Url};
use runtime::{Clock, Disk};
use tls::rustls::ClientConfig;
use tls::{Choice, ClientKeys, ReloadingKeys};
use tokio::time::timeout;

use crate::proxy::Proxies;
use crate::{Field, ReadError};

/// A longer response is rejected.
const MAX_RESPONSE_BYTES: usize = 1 << 20;
/// Redirects that one request follows.
const MAX_REDIRECTS: usize = 5;
/// Characters of a provider's error code, or of its description, that are shown.
const MAX_ERROR_CHARS: usize = 200;

/// The start of the text of rustls's errors about a server's certificate.
const INVALID_CERTIFICATE: &str = "invalid peer certificate";
const TRUST_REMEDY: &str = "if the provider has a private CA, set the login module's option ssl.truststore.location \
    (oauth.ssl.truststore.location with Strimzi's classes), or -Djavax.net.ssl.trustStore in KAFKA_OPTS";

/// The timeouts of a request to a provider.
#[derive(Clone, Copy, Debug)]
pub struct EndpointTimes {
    /// The timeout for connecting, including the TLS handshake.
    pub connect: Duration,
    /// The timeout for the response. A request may take `connect` and `read` together.
    pub read: Duration,
}

impl Default for EndpointTimes {
    fn default() -> EndpointTimes {
        EndpointTimes { connect: Duration::from_secs(10), read: Duration::from_secs(10) }
    }
}

/// An address of an identity provider.
pub struct Endpoint {
    uri: Uri,
    url: Url,
    tls: Option<Arc<ClientConfig>>,
    /// The same without a client certificate, for other origins.
    anonymous_tls: Option<Arc<ClientConfig>>,
    proxies: Proxies,
    times: EndpointTimes,
    /// The scheme and the credentials of the Authorization header of GET requests.
    pub(crate) login: Option<(&'static str, Field)>,
    /// Whether requests have `Accept: application/json`, which some providers reject.
    pub(crate) accepts_only_json: bool,
}

/// A request's content.
struct Content<'a> {
    authorization: Option<&'a str>,
    /// The body of a POST request.
    form: Option<String>,
}

impl fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Endpoint({})", self.uri)
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.uri)
    }
}

/// The reason why a request to an endpoint failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EndpointError {
    /// It cannot be reached, or its certificate is not trusted.
    #[error("it cannot be reached: {0}")]
    Unreachable(String),
    /// The request timed out.
    #[error("it did not respond within {0:?}")]
    Silent(Duration),
    /// The response is not valid HTTP, or is too long.
    #[error("its response cannot be read: {0}")]
    Unreadable(String),
    /// The provider responded with an error status.
    #[error("it returned HTTP status {status}{}{reason}", if .reason.is_empty() { "" } else { ": " })]
    Refused {
        /// The HTTP status.
        status: u16,
        /// The error code and description, if the response has the format of RFC 6749 §5.2.
        reason: String,
    },
    /// It redirects in a way that is not safe to follow.
    #[error("it redirects to {to}: {reason}")]
    Redirect {
        /// The origin and path of the target.
        to: String,
        /// Why the redirect is not followed.
        reason: &'static str,
    },
}

impl EndpointError {
    /// Whether the error is permanent, so that a retry would fail too.
    pub fn is_final(&self) -> bool {
        // Redirects and client errors are permanent, except for 408 (Request Timeout) and 429 (Too Many Requests).
        matches!(self, EndpointError::Refused { status: 300..=499, .. } | EndpointError::Redirect { .. })
            && !matches!(self, EndpointError::Refused { status: 408 | 429, .. })
    }
}

impl From<EndpointError> for ReadError {
    fn from(error: EndpointError) -> ReadError {
        // An untrusted certificate needs a change of the configuration, so it is not retriable either.
        let is_distrusted =
            matches!(&error, EndpointError::Unreachable(cause) if cause.starts_with(INVALID_CERTIFICATE));
        ReadError { is_retriable: !error.is_final() && !is_distrusted, message: error.to_string() }
    }
}

impl Endpoint {
    /// Takes the trust store (`ssl.*`) and the proxy (`https.proxyHost` and others) from the options of a login module.
    /// The default is the system trust store and no proxy. The error names the invalid option.
    pub fn new(
        uri: &Uri,
        options: &BTreeMap<String, String>,
        disk: &Disk,
        times: EndpointTimes,
    ) -> Result<Endpoint, String> {
        let url = Url::parse(&uri.to_string()).map_err(|error| format!("{uri} is not a valid URL: {error}"))?;
        // An identity is the client certificate and its key.
        let tls_with = |has_identity: bool| match tls_config(options, disk, has_identity) {
            // An http URL needs TLS only after a redirect, so it also works on a machine without a trust store.
            Err(_) if url.scheme() == "http" => Ok(None),
            config => config.map(Some),
        };
        let tls = tls_with(true)?;
        let has_identity = tls.as_ref().is_some_and(|tls| tls.client_auth_cert_resolver.has_certs());
        let anonymous_tls = if has_identity { tls_with(false)? } else { tls.clone() };
        let proxies = Proxies::of(options)?;
        Ok(Endpoint { uri: uri.clone(), url, tls, anonymous_tls, proxies, times, login: None, accepts_only_json: true })
    }

    /// Returns the body of a GET request.
    pub(crate) async fn get(&self) -> Result<Bytes, ReadError> {
        let Some((scheme, field)) = &self.login else {
            return Ok(self.request(Content { authorization: None, form: None }).await?);
        };
        // The field has the credential itself, or says where to get it, such as from a file.
        let secret = field.value(Clock::system().now_ms()).await.map_err(|error| ReadError::rejected(error.reason))?;
        let header = format!("{scheme} {secret}");
        match self.request(Content { authorization: Some(&header), form: None }).await {
            // The provider's description could quote the credentials.
            Err(EndpointError::Refused { status, .. }) => Err(EndpointError::Refused { status, reason: String::new() }),
            outcome => outcome,
        }
        .map_err(ReadError::from)
    }

    /// Posts a form with this Authorization header, and returns the body of the response.
    pub(crate) async fn post(&self, authorization: Option<&str>, form: String) -> Result<Bytes, EndpointError> {
        self.request(Content { authorization, form: Some(form) }).await
    }

    /// Sends a request and returns the body of the response. One timeout covers all redirects.
    async fn request(&self, content: Content<'_>) -> Result<Bytes, EndpointError> {
        let limit = self.times.connect.saturating_add(self.times.read);
        timeout(limit, self.follow_redirects(&content)).await.map_err(|_| EndpointError::Silent(limit))?
    }

    async fn follow_redirects(&self, content: &Content<'_>) -> Result<Bytes, EndpointError> {
        let mut url = self.url.clone();
        let mut redirects = 0;
        loop {
            let response = self.send(&url, content).await.map_err(|error| self.unreachable(&url, &error))?;
            let Some(next) = redirect_target(&url, &response) else { return body_of(response).await };
            // Each branch but the last gives a reason not to follow the redirect.
            let reason = if url.scheme() == "https" && next.scheme() != "https" {
                "a redirect from https must lead to https"
            } else if content.form.is_some() && next.origin() != self.url.origin() {
                "the client secret is not sent to another origin; configure that URL if you trust it"
            } else if redirects == MAX_REDIRECTS {
                "too many redirects"
            } else {
                url = next;
                redirects += 1;
                continue;
            };
            // The error leaves out the target's query, which could contain a secret.
            let to = format!("{}{}", next.origin().ascii_serialization(), printable(next.path()));
            return Err(EndpointError::Redirect { to, reason });
        }
    }

    /// Sends one request on a new connection. Only the configured origin gets the credentials and the client
    /// certificate.
    async fn send(&self, url: &Url, content: &Content<'_>) -> Result<Response, http_client::Error> {
        let is_own_origin = url.origin() == self.url.origin();
        let tls = if is_own_origin { &self.tls } else { &self.anonymous_tls };
        let builder = http_client::Builder::new(tls.clone()).proxy(self.proxies.for_url(url).cloned());
        let client = builder.connect_timeout(self.times.connect).build()?;
        let mut request = match &content.form {
            None => client.get(url.clone()),
            Some(form) => {
                client.post(url.clone()).header(CONTENT_TYPE, "application/x-www-form-urlencoded").body(form.clone())
            }
        };
        if let Some(authorization) = content.authorization.filter(|_| is_own_origin) {
            request = request.header(AUTHORIZATION, authorization);
        }
        if self.accepts_only_json {
            request = request.header(ACCEPT, "application/json");
        }
        Ok(request.header(CACHE_CONTROL, "no-cache").send().await?)
    }

    /// Explains why a request to `url` got no response.
    fn unreachable(&self, url: &Url, error: &http_client::Error) -> EndpointError {
        match error {
            // The client's only timeout is the one for connecting.
            http_client::Error::Request(cause) if cause.is_timeout() => EndpointError::Silent(self.times.connect),
            _ if error.to_string().starts_with(INVALID_CERTIFICATE) => {
                EndpointError::Unreachable(format!("{error}; {TRUST_REMEDY}"))
            }
            _ if self.proxies.for_url(url).is_some() => {
                EndpointError::Unreachable(format!("{error} (through the proxy)"))
            }
            _ => EndpointError::Unreachable(error.to_string()),
        }
    }
}

/// Builds the TLS settings from a login module's `ssl.*` options, of which an empty one counts as unset. Without
/// `has_identity`, they have no client certificate. `Choice::all` allows all supported protocols and cipher suites, and
/// `system_roots` applies only if the options name no trust store.
fn tls_config(
    options: &BTreeMap<String, String>,
    disk: &Disk,
    has_identity: bool,
) -> Result<Arc<ClientConfig>, String> {
    // The prefix covers `ssl.keystore.*` and `ssl.key.password`.
    let applies = |name: &str| has_identity || !name.starts_with("ssl.key");
    let value = |name: &str| options.get(name).map(String::as_str).filter(|value| !value.is_empty() && applies(name));
    // `ReloadingKeys` picks up changes of the stores, but only in the operating system's files. So the stores on an
    // in-memory or simulated disk are read once, by `ClientKeys`.
    if !disk.is_memory() {
        return ReloadingKeys::new(value).client_config(
            &http_client::OsFiles,
            Choice::all(),
            http_client::system_roots,
        );
    }
    let keys = ClientKeys {
        value,
        read: |path: &str| {
            disk.read_bounded(Path::new(path), tls::store::MAX_STORE_BYTES).map_err(|error| error.to_string())
        },
    };
    keys.client_config(Choice::all(), http_client::system_roots)
}

/// Where a redirect leads, or `None` if the response is no redirect or has no valid `Location`.
fn redirect_target(url: &Url, response: &Response) -> Option<Url> {
    let is_redirect = matches!(response.status().as_u16(), 301..=303 | 307 | 308);
    let location = response.headers().get(LOCATION).filter(|_| is_redirect)?;
    url.join(location.to_str().ok()?).ok()
}

/// Returns the body of a successful response. Any other status is an error with the provider's reason.
async fn body_of(mut response: Response) -> Result<Bytes, EndpointError> {
    let body = http_client::read_body(&mut response, MAX_RESPONSE_BYTES).await;
    let body = body.map_err(|error| EndpointError::Unreadable(error.to_string()))?;
    match response.status() {
        status if status.is_success() => Ok(body.into()),
        status => Err(EndpointError::Refused { status: status.as_u16(), reason: reason(&body) }),
    }
}

/// The error code and description of RFC 6749 §5.2.
fn reason(body: &[u8]) -> String {
    let json = serde_json::from_slice::<serde_json::Value>(body).unwrap_or_default();
    let field =
        |name: &str| json.get(name).and_then(|value| value.as_str()).map(printable).filter(|text| !text.is_empty());
    match (field("error"), field("error_description")) {
        (Some(code), Some(description)) => format!("{code} ({description})"),
        (code, description) => code.or(description).unwrap_or_default(),
    }
}

/// The start of a provider's text, as one line of ASCII. It ends with a whole word, because a part of a quoted secret
/// could not be recognized and hidden.
pub(crate) fn printable(text: &str) -> String {
    let ascii = text.chars().map(|character| match character {
        '!'..='~' => character,
        _ if character.is_ascii() => ' ',
        _ => '?',
    });
    // One more character shows whether the text is too long. A text without a space is then dropped entirely.
    let mut line: String = ascii.take(MAX_ERROR_CHARS + 1).collect();
    if line.len() > MAX_ERROR_CHARS {
        line.truncate(line.rfind(' ').unwrap_or(0));
    }
    line
}
