//! Requests to the cluster's nodes in turn, with credentials and retries.

use std::io::Write;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use connect_api::{Bytes, Config, ConfigError, ConnectorContext, Error, Result};
use connector_support::net::{self, ConfiguredFile, TlsFiles, Verify};
use reqwest::header::{CONTENT_ENCODING, CONTENT_TYPE};
use reqwest::{Client, Method, Proxy, Url};
use runtime::Random;
use serde_json::Value;
use types::Backoff;

const URL: &str = "connection.url";
const MAX_RESPONSE_BYTES: usize = 64 << 20;
const MAX_BACKOFF: Duration = Duration::from_secs(30);
const VALIDATION_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_TIMEOUT: Duration = Duration::from_secs(86_400);
const BULK_FIELDS: &str = "error,items.*.status,items.*.error";
const CONDITIONAL_BULK_FIELDS: &str = "error,items.*.status,items.*.error,items.*._seq_no,items.*._primary_term";

pub(super) struct Server {
    pub config: Config,
    client: Client,
    urls: Vec<Url>,
    next_url: AtomicUsize,
    in_doubt: AtomicUsize,
}

/// A response, or an item of a bulk response.
pub(super) struct Response {
    pub status: u64,
    pub body: Value,
}

impl Response {
    pub(super) fn is_success(&self) -> bool {
        (200..300).contains(&self.status)
    }

    pub(super) fn is_retriable(&self) -> bool {
        matches!(self.status, 408 | 429 | 500..)
    }

    pub(super) fn error_type(&self) -> &str {
        self.body["error"]["type"].as_str().unwrap_or_default()
    }

    pub(super) fn describe(&self) -> String {
        let reason = self.body["error"]["reason"].as_str().or(self.body["error"].as_str()).unwrap_or_default();
        let remedy = match self.status {
            401 => "; check `connection.username` and `connection.password`",
            403 => "; check `connection.username` and its privileges",
            _ => "",
        };
        format!("the server responds with {} {}: {reason:.300}{remedy}", self.status, self.error_type())
    }

    pub(super) fn into_success(self) -> Result<Value> {
        if self.is_success() { Ok(self.body) } else { Err(Error::failed(self.describe())) }
    }
}

/// The default scheme is http.
fn parse_url(key: &str, text: &str) -> Result<Url, ConfigError> {
    let url = Url::parse(&if text.contains("://") { text.to_owned() } else { format!("http://{text}") }).ok();
    let url = url.filter(|url| matches!(url.scheme(), "http" | "https"));
    url.ok_or_else(|| ConfigError::new(key, "use a URL such as `https://example.com:9200`"))
}

/// The HTTP proxy with its credentials, if one is configured.
fn proxy(config: &Config) -> Result<Option<Proxy>, ConfigError> {
    let Some(host) = config.get("proxy.host") else { return Ok(None) };
    let url = parse_url("proxy.host", &format!("{host}:{}", config.text("proxy.port")))?;
    let proxy = Proxy::all(url).map_err(|error| ConfigError::new("proxy.host", error))?;
    Ok(Some(match config.get("proxy.username") {
        Some(user) => proxy.basic_auth(user, config.text("proxy.password")),
        None => proxy,
    }))
}

impl Server {
    /// Builds the HTTP client with the configured TLS, proxy and timeouts. It sends no request.
    pub(super) async fn new(context: &ConnectorContext) -> Result<Server, ConfigError> {
        let config = &context.config;
        let urls: Vec<Url> = config.list(URL).into_iter().map(|text| parse_url(URL, text)).collect::<Result<_, _>>()?;
        let is_https = |url: &Url| url.scheme() == "https";
        let uses_tls = urls.iter().any(is_https) || config.text("elastic.security.protocol") == "SSL";
        if urls.is_empty() || (uses_tls && !urls.iter().all(is_https)) {
            return Err(ConfigError::new(URL, "list at least one URL; with TLS, each must start with https://"));
        }

        // `certificate` stays `None`, because the key store holds the client's certificate chain as well as its key.
        let file = |key| config.get(key).map(|path| ConfiguredFile { key, path });
        let files = TlsFiles {
            roots: file("elastic.https.ssl.truststore.location"),
            roots_password: config.get("elastic.https.ssl.truststore.password"),
            certificate: None,
            private_key: file("elastic.https.ssl.keystore.location"),
            key_password: config.get("elastic.https.ssl.keystore.password"),
        };
        // `get` gives `None` for an empty algorithm, which turns off the check of the host name. Only the CA is
        // verified.
        let verify =
            config.get("elastic.https.ssl.endpoint.identification.algorithm").map_or(Verify::Ca, |_| Verify::Full);
        let tls = if uses_tls { Some(net::client_config(URL, verify, files, &*context.files).await?) } else { None };

        // A timeout of 0 is replaced by one day. The client's overall timeout includes the time to connect.
        let timeout = |key| if config.millis(key).is_zero() { MAX_TIMEOUT } else { config.millis(key) };
        let [connect, read] = ["connection.timeout.ms", "read.timeout.ms"].map(timeout);
        let builder =
            http_client::Builder::new(tls).proxy(proxy(config)?).connect_timeout(connect).timeout(connect + read);
        let client = builder.build().map_err(|error| ConfigError::new(URL, error))?;
        Ok(Server {
            config: config.clone(),
            client,
            urls,
            next_url: AtomicUsize::new(0),
            in_doubt: AtomicUsize::new(0),
        })
    }

    /// Finds rejected credentials. A server that is down does not make the configuration invalid.
    pub(super) async fn validate(&self) -> Option<ConfigError> {
        // One request for the root path of the first node, without retries.
        let request = self.authenticated(Method::GET, self.url(0, &[], &[])).timeout(VALIDATION_TIMEOUT);
        let rejected = send(request).await.ok().filter(|response| response.status == 401)?;
        Some(ConfigError::new("connection.password", rejected.describe()))
    }

    /// Fails unless a node accepts the credentials. The user need not have the privilege for the request itself.
    pub(super) async fn connect(&self) -> Result<()> {
        match self.call(Method::GET, &[], Vec::new()).await? {
            response if response.status == 401 => Err(Error::failed(response.describe())),
            _ => Ok(()),
        }
    }

    fn authenticated(&self, method: Method, url: Url) -> reqwest::RequestBuilder {
        let request = self.client.request(method, url);
        match self.config.get("connection.username") {
            Some(user) => request.basic_auth(user, self.config.get("connection.password")),
            None => request,
        }
    }

    /// The number of bulk requests so far that got no result. The server may yet execute them, so a document that a
    /// retry finds may be the sink's own.
    pub(super) fn requests_in_doubt(&self) -> usize {
        self.in_doubt.load(Ordering::Relaxed)
    }

    pub(super) fn note_request_in_doubt(&self) {
        self.in_doubt.fetch_add(1, Ordering::Relaxed);
    }

    /// Like `request`, without query parameters.
    pub(super) async fn call(&self, method: Method, path: &[&str], body: Vec<u8>) -> Result<Response> {
        self.request(method, path, body, &[]).await
    }

    /// Sends a bulk request. Only conditional writes need the sequence numbers and primary terms in its response.
    pub(super) async fn bulk(&self, body: Vec<u8>, is_conditional: bool) -> Result<Response> {
        let fields = if is_conditional { CONDITIONAL_BULK_FIELDS } else { BULK_FIELDS };
        self.request(Method::POST, &["_bulk"], body, &[("filter_path", fields)]).await
    }

    /// Returns the first response that a retry would not change, even if it is an error. Successive requests start at
    /// successive nodes, and each retry goes to the next node. Fails after `max.retries` retries.
    pub(super) async fn request(
        &self,
        method: Method,
        path: &[&str],
        mut body: Vec<u8>,
        query: &[(&str, &str)],
    ) -> Result<Response> {
        let is_compressed = !body.is_empty() && self.config.flag("connection.compression");
        if is_compressed {
            let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
            body = encoder.write_all(&body).and_then(|()| encoder.finish()).map_err(Error::failed)?;
        }

        let body = Bytes::from(body);
        let first = self.next_url.fetch_add(1, Ordering::Relaxed);
        let mut retries = 0;
        let mut retrying = self.config.warnings().retrying("send a request to the cluster");

        loop {
            let mut request = self.authenticated(method.clone(), self.url(first.wrapping_add(retries), path, query));
            if is_compressed {
                request = request.header(CONTENT_ENCODING, "gzip");
            }
            let outcome = send(request.header(CONTENT_TYPE, "application/json").body(body.clone())).await;

            // A proxy's error (502, 504, or one without the cluster's error type) or a lost response does not show
            // whether the cluster got the request. Only a failed connect, or an error from the cluster itself, settles
            // that.
            let may_still_run = match &outcome {
                Ok(response) => {
                    matches!(response.status, 502 | 504) || (response.status >= 500 && response.error_type().is_empty())
                }
                Err(error) => !matches!(error, http_client::Error::Request(error) if error.is_connect()),
            };
            if may_still_run && path == ["_bulk"] {
                self.note_request_in_doubt();
            }

            let cause = match outcome {
                Ok(response) if response.is_retriable() => response.describe(),
                Ok(response) => return Ok(response),
                Err(error) => format!("the request has failed: {error}; check `{URL}` and `read.timeout.ms`"),
            };
            // While attempts keep failing, the worker reports a problem of the task. Dropping `retrying` clears it.
            retrying.failed(&cause);
            self.back_off(&mut retries, cause).await?;
        }
    }

    /// The URL of a request to the node whose turn it is.
    fn url(&self, turn: usize, path: &[&str], query: &[(&str, &str)]) -> Url {
        let mut url = self.urls[turn % self.urls.len()].clone();
        if let Ok(mut segments) = url.path_segments_mut() {
            segments.pop_if_empty().extend(path);
        }
        for (name, value) in query {
            url.query_pairs_mut().append_pair(name, value);
        }
        url
    }

    /// Waits before a retry, or fails with `cause` after the last one.
    pub(super) async fn back_off(&self, retries: &mut usize, cause: String) -> Result<()> {
        if *retries >= self.config.count("max.retries") {
            return Err(Error::failed(cause));
        }
        let first = self.config.millis("retry.backoff.ms");
        *retries += 1;
        let backoff = Backoff::new(first, MAX_BACKOFF.max(first));
        // The delay doubles with each retry, and the random number adds jitter.
        tokio::time::sleep(backoff.delay(*retries as u32, Random::system().next_u64())).await;
        Ok(())
    }
}

/// Sends one request. A body that is not JSON, as from a proxy, becomes null.
async fn send(request: reqwest::RequestBuilder) -> Result<Response, http_client::Error> {
    let mut response = request.send().await?;
    let body = http_client::read_body(&mut response, MAX_RESPONSE_BYTES).await?;
    Ok(Response { status: response.status().as_u16().into(), body: serde_json::from_slice(&body).unwrap_or_default() })
}
