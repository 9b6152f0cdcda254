//! Sends requests to the first URL that works, with authentication, TLS and retries.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use reqwest::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HeaderValue};
use reqwest::{Method, StatusCode, Url};
use runtime::Random;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tls::rustls::ClientConfig;
use types::Backoff;

use super::{ClientOptions, Credentials};
use crate::Error;

const MEDIA_TYPE: &str = "application/vnd.schemaregistry.v1+json";
const MAX_RESPONSE_BYTES: usize = 64 << 20;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The delay before the first retry. It doubles up to `MAX_BACKOFF`.
const FIRST_BACKOFF: Duration = Duration::from_millis(200);
const MAX_BACKOFF: Duration = Duration::from_secs(5);
/// The characters that are percent-encoded in path segments and query values.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

pub(super) struct Request {
    method: Method,
    segments: Vec<String>,
    query: Vec<String>,
    body: Option<String>,
}

impl Request {
    pub fn new(method: Method, segments: &[&str]) -> Self {
        let request = Self { method, segments: Vec::new(), query: Vec::new(), body: None };
        segments.iter().fold(request, |request, segment| request.segment(Some(segment)))
    }

    pub fn get(segments: &[&str]) -> Self {
        Self::new(Method::GET, segments)
    }

    /// Appends a path segment, unless it is `None`.
    pub fn segment(mut self, segment: Option<&str>) -> Self {
        self.segments.extend(segment.map(|segment| utf8_percent_encode(segment, ESCAPED).to_string()));
        self
    }

    /// Appends a query parameter, unless its value is `None`.
    pub fn parameter(mut self, name: &str, value: Option<&str>) -> Self {
        self.query.extend(value.map(|value| format!("{name}={}", utf8_percent_encode(value, ESCAPED))));
        self
    }

    pub fn flag(self, name: &str, is_set: bool) -> Self {
        self.parameter(name, is_set.then_some("true"))
    }

    pub fn body(self, body: Value) -> Self {
        Self { body: Some(body.to_string()), ..self }
    }
}

#[derive(Debug)]
pub(super) struct Transport {
    http: reqwest::Client,
    endpoints: Vec<Endpoint>,
    /// The index of the endpoint that responded last.
    preferred: AtomicUsize,
    retries: u32,
}

#[derive(Debug)]
struct Endpoint {
    /// The URL without credentials and without a final slash.
    base: String,
    authorization: Option<HeaderValue>,
}

impl Transport {
    pub fn new(options: ClientOptions) -> Result<Self, Error> {
        let endpoints = options.urls.iter().map(|url| Endpoint::new(url, options.credentials.as_ref()));
        let endpoints = endpoints.collect::<Result<Vec<_>, _>>()?;
        if endpoints.is_empty() {
            return Err(Error::Config("no Schema Registry URL is given".to_owned()));
        }
        let has_tls = endpoints.iter().any(|endpoint| endpoint.base.starts_with("https:"));
        let tls = has_tls.then(|| tls_config(&options)).transpose().map_err(Error::Config)?;
        let builder = http_client::Builder::new(tls).connect_timeout(CONNECT_TIMEOUT).timeout(options.timeout);
        let http = builder.build().map_err(|error| Error::Config(error.to_string()))?;
        Ok(Self { http, endpoints, preferred: AtomicUsize::new(0), retries: options.retries })
    }

    /// Executes a request and parses the JSON of its response.
    pub async fn send<T: DeserializeOwned>(&self, request: Request) -> Result<T, Error> {
        serde_json::from_slice(&self.execute(request).await?)
            .map_err(|error| Error::Unavailable(format!("the response is not that of a Schema Registry: {error}")))
    }

    /// Returns the body of a successful response. After a retriable error it tries the next URL, and it backs off after
    /// each round through all of them. A failed connection and the statuses 408, 429 and 5xx are retriable.
    pub async fn execute(&self, request: Request) -> Result<Vec<u8>, Error> {
        // URL parsers remove these segments, so the request would reach another resource. The message assumes that the
        // segment is a subject's name.
        if let Some(segment) = request.segments.iter().find(|segment| matches!(segment.as_str(), "" | "." | "..")) {
            return Err(Error::Config(format!("{segment:?} is not a valid subject")));
        }

        let first = self.preferred.load(Ordering::Relaxed);
        let count = self.endpoints.len();
        let mut attempts = 0;
        let mut backoff = Backoff::new(FIRST_BACKOFF, MAX_BACKOFF);
        loop {
            let index = (first + attempts) % count;
            attempts += 1;
            match self.attempt(&self.endpoints[index], &request).await {
                // `attempts / count` is the number of complete rounds. The first round is not a retry.
                Err(error) if error.is_retriable() && attempts / count > self.retries as usize => return Err(error),
                Err(error) if error.is_retriable() => {}
                // The endpoint has responded, even if with a rejection, so the next request starts there.
                result => {
                    self.preferred.store(index, Ordering::Relaxed);
                    return result;
                }
            }
            if attempts.is_multiple_of(count) {
                // The random number adds jitter to the delay.
                tokio::time::sleep(backoff.next_delay(Random::system().next_u64())).await;
            }
        }
    }

    /// Sends the request once to one endpoint, and returns the body of a successful response.
    async fn attempt(&self, endpoint: &Endpoint, request: &Request) -> Result<Vec<u8>, Error> {
        let separator = if request.query.is_empty() { "" } else { "?" };
        let url = format!("{}/{}{separator}{}", endpoint.base, request.segments.join("/"), request.query.join("&"));
        let mut builder = self.http.request(request.method.clone(), url).header(ACCEPT, MEDIA_TYPE);
        if let Some(authorization) = &endpoint.authorization {
            builder = builder.header(AUTHORIZATION, authorization);
        }
        if let Some(body) = &request.body {
            builder = builder.header(CONTENT_TYPE, MEDIA_TYPE).body(body.clone());
        }

        let unavailable = |cause: http_client::Error| Error::Unavailable(format!("{}: {cause}", endpoint.base));
        let mut response = builder.send().await.map_err(|error| unavailable(error.into()))?;
        let body = http_client::read_body(&mut response, MAX_RESPONSE_BYTES).await.map_err(unavailable)?;
        if response.status().is_success() { Ok(body) } else { Err(rejection(response.status(), &body)) }
    }
}

impl Endpoint {
    /// Splits a URL into its base and its `Authorization` header. Credentials in the URL replace `credentials`.
    fn new(url: &str, credentials: Option<&Credentials>) -> Result<Self, Error> {
        // The message does not quote the URL, which may hold a password.
        let invalid =
            || Error::Config("a Schema Registry URL must have the form http://host:port or https://host:port".into());
        let mut url =
            Url::parse(url).ok().filter(|url| matches!(url.scheme(), "http" | "https")).ok_or_else(invalid)?;

        let decode = |text| percent_decode_str(text).decode_utf8_lossy().into_owned();
        let url_credentials =
            Credentials::Basic { user: decode(url.username()), password: decode(url.password().unwrap_or("")) };
        let credentials = if url.username().is_empty() { credentials } else { Some(&url_credentials) };
        let authorization = credentials.map(authorization).transpose()?;

        // Errors quote the base, so it must not keep the credentials.
        url.set_username("").and(url.set_password(None)).map_err(|()| invalid())?;
        url.set_query(None);
        url.set_fragment(None);
        Ok(Self { base: url.as_str().trim_end_matches('/').to_owned(), authorization })
    }
}

fn authorization(credentials: &Credentials) -> Result<HeaderValue, Error> {
    let text = match credentials {
        Credentials::Basic { user, password } => format!("Basic {}", STANDARD.encode(format!("{user}:{password}"))),
        Credentials::Bearer(token) => format!("Bearer {token}"),
    };
    let mut value =
        HeaderValue::try_from(text).map_err(|_| Error::Config("the bearer token has a control character".into()))?;
    // This hides the value from `Debug` output.
    value.set_sensitive(true);
    Ok(value)
}

/// The error for an unsuccessful response. If the body is not the registry's JSON, the HTTP status supplies the code
/// and the message.
fn rejection(status: StatusCode, body: &[u8]) -> Error {
    let body: Value = serde_json::from_slice(body).unwrap_or_default();
    let code = body["error_code"].as_u64().and_then(|code| code.try_into().ok());
    let message = body["message"].as_str().or(status.canonical_reason()).unwrap_or_default().to_owned();
    Error::Registry { status: status.as_u16(), code: code.unwrap_or(status.as_u16().into()), message }
}

/// Builds the TLS configuration from the `ssl.*` keys. It reloads the files that they name when those change.
fn tls_config(options: &ClientOptions) -> Result<Arc<ClientConfig>, String> {
    // An empty value counts as unset, except for the key whose empty value disables host name verification.
    let is_set = |key: &str, value: &str| !value.is_empty() || key == "ssl.endpoint.identification.algorithm";
    let keys =
        tls::ReloadingKeys::new(|key| options.ssl.get(key).map(String::as_str).filter(|value| is_set(key, value)));
    // All protocols and cipher suites are enabled. The system's CAs apply if no trust store is configured.
    keys.client_config(&http_client::OsFiles, tls::Choice::all(), http_client::system_roots)
}
