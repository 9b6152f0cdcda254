//! The clients of Connect, the Schema Registry and the table service. Their URLs come from the configuration, never
//! from a request.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use formats::client::{Client, ClientOptions, Credentials};
use parking_lot::Mutex;
use reqwest::{Method, header};
use serde_json::Value;

use super::Error;
use super::config::ConsoleConfig;
use super::router::Shared;
use super::session::Session;
use crate::findings::capitalized;

/// Connect holds a change until its workers have rebalanced.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(30);
const REGISTRY_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a worker may take to accept a connection if there are others to try.
const WORKER_CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_RESPONSE_BYTES: usize = 16 << 20;
/// How long a page waits for the worker at the default URL, and how long it is trusted to stay.
const DISCOVERY_TIMEOUT: Duration = Duration::from_millis(500);
const DISCOVERY_INTERVAL: Duration = Duration::from_secs(2);

/// The session's client of the Schema Registry, created on first use. `None` if no registry is configured.
pub(super) fn registry(config: &ConsoleConfig, session: &Session) -> Result<Option<Client>, Error> {
    let Some(url) = &config.registry_url else { return Ok(None) };
    let client = session.registry.get_or_init(|| {
        let mut options = ClientOptions::new(url);
        options.credentials = session.credentials.clone();
        // `trust` has only the `ssl.truststore.*` keys, because a client certificate would be an identity of the
        // console.
        options.ssl = config.trust.clone();
        options.timeout = REGISTRY_TIMEOUT.max(config.timeout);
        options.retries = 0;
        Client::new(options)
    });
    Ok(Some(client.clone()?))
}

/// Connect's REST API.
pub(crate) type Connect = RestClient;

/// For each configured list of URLs, the index of the one to try first.
#[derive(Default)]
struct Preferred(Mutex<HashMap<String, Arc<AtomicUsize>>>);

/// A service's JSON API, called with the credentials of a session.
#[derive(Clone)]
pub(crate) struct RestClient {
    /// The service, as it is called inside a sentence.
    name: &'static str,
    http: reqwest::Client,
    /// At least one. Each serves the same API.
    urls: Vec<String>,
    preferred: Arc<AtomicUsize>,
    credentials: Option<Credentials>,
    /// How long a reading request may take.
    pub(crate) timeout: Duration,
}

impl RestClient {
    /// A client of the Connect cluster whose workers have the comma-separated URLs in `url`.
    pub(super) fn at(url: &str, shared: &Shared, session: &Session) -> Result<Connect, Error> {
        RestClient::named("Connect", url, shared, session)
    }

    /// A client of the service at the comma-separated URLs in `url`. All sessions share the HTTP connections and the
    /// choice of the URL to try first, but each sends its own credentials.
    pub(super) fn named(
        name: &'static str,
        url: &str,
        shared: &Shared,
        session: &Session,
    ) -> Result<RestClient, Error> {
        let http = shared.http.get_or_init(|| connect_client(&shared.config)).clone();
        let http = http.map_err(|cause| Error::unavailable(format!("Cannot create the client for {name}: {cause}")))?;
        let preferred = shared.state.get::<Preferred>().0.lock().entry(url.to_owned()).or_default().clone();
        Ok(RestClient {
            name,
            http,
            urls: url.split(',').map(str::to_owned).collect(),
            preferred,
            credentials: session.credentials.clone(),
            timeout: shared.config.timeout,
        })
    }

    /// The URL that gets the next request.
    pub(crate) fn url(&self) -> &str {
        &self.urls[self.preferred.load(Ordering::Relaxed)]
    }

    /// Sends a request, and returns the response's JSON, or `Null` if it is empty. `segments` are the parts of the path
    /// and are not encoded yet. `query` is encoded or empty. An error status is returned without trying another URL.
    pub(crate) async fn call(
        &self,
        method: Method,
        segments: &[&str],
        query: &str,
        body: Option<&Value>,
    ) -> Result<Value, Error> {
        // A URL cannot hold these as names: the request would reach another resource.
        if segments.iter().any(|segment| matches!(*segment, "" | "." | "..")) {
            let name = capitalized(self.name);
            return Err(Error::invalid(format!("{name}'s REST API cannot address a name that is empty, `.` or `..`.")));
        }
        let path: String =
            segments.iter().map(|segment| format!("/{}", http_server::encode_segment(segment))).collect();
        let target = format!("{path}{}{query}", if query.is_empty() { "" } else { "?" });

        // The URLs are tried in turn, starting with the preferred one. Later calls start with the one that has
        // responded, or after the one that has failed.
        let first = self.preferred.load(Ordering::Relaxed);
        let mut failures = Vec::new();
        for index in (first..self.urls.len()).chain(0..first) {
            let url = &self.urls[index];
            let error = match self.request(method.clone(), format!("{url}{target}"), body).send().await {
                Ok(response) => {
                    self.preferred.store(index, Ordering::Relaxed);
                    return self.read(url, response).await;
                }
                Err(error) => error,
            };
            self.preferred.store((index + 1) % self.urls.len(), Ordering::Relaxed);
            // Any method but GET is a change, which may have been applied if it has reached the service. So it is
            // repeated only if the connection could not be opened.
            let may_repeat = error.is_connect() || method == Method::GET;
            failures.push(format!("{url}: {}", http_client::Error::from(error)));
            if !may_repeat {
                break;
            }
        }
        Err(Error::unavailable(format!("Cannot reach {} at {}", self.name, failures.join("; nor at "))))
    }

    fn request(&self, method: Method, url: String, body: Option<&Value>) -> reqwest::RequestBuilder {
        let timeout = if method == Method::GET { self.timeout } else { CHANGE_TIMEOUT };
        let mut request = self.http.request(method, url).timeout(timeout);
        request = match &self.credentials {
            Some(Credentials::Basic { user, password }) => request.basic_auth(user, Some(password)),
            Some(Credentials::Bearer(token)) => request.bearer_auth(token),
            _ => request,
        };
        if let Some(body) = body {
            request = request.header(header::CONTENT_TYPE, "application/json").body(body.to_string());
        }
        request
    }

    /// Parses a response as JSON. A status other than success becomes an error with the service's own `message`.
    async fn read(&self, url: &str, mut response: reqwest::Response) -> Result<Value, Error> {
        let bytes = http_client::read_body(&mut response, MAX_RESPONSE_BYTES)
            .await
            .map_err(|error| self.failed(url, &error))?;
        let status = response.status();
        let value = serde_json::from_slice::<Value>(&bytes);
        let name = capitalized(self.name);

        if !status.is_success() {
            let message = value.ok().and_then(|value| value["message"].as_str().map(str::to_owned));
            return Err(Error::of_service(status.as_u16(), message.unwrap_or(format!("{name} returned {status}."))));
        }
        match value {
            Err(_) if bytes.is_empty() => Ok(Value::Null),
            value => value.map_err(|error| Error::of_service(502, format!("{name}'s response is not JSON: {error}"))),
        }
    }

    /// The error for a response whose body could not be read. The status 502 is Bad Gateway.
    fn failed(&self, url: &str, error: &http_client::Error) -> Error {
        match error {
            http_client::Error::TooLarge(max) => {
                Error::of_service(502, format!("{}'s response exceeds {max} bytes.", capitalized(self.name)))
            }
            _ => Error::unavailable(format!("Cannot reach {} at {url}: {error}", self.name)),
        }
    }
}

/// The last search for a worker at the default URL: its time, and whether it found one.
#[derive(Default)]
struct Discovery(Mutex<(Option<Duration>, bool)>);

/// The default URL, if a worker of this cluster responds there.
/// The result of a search is cached for all sessions.
pub(super) async fn discover_connect(shared: &Shared, session: &Session) -> Option<String> {
    let url = shared.config.default_connect_url.as_ref()?;
    let discovery = shared.state.get::<Discovery>();
    let now = shared.clock.monotonic();
    let (searched_at, mut is_found) = *discovery.0.lock();
    if searched_at.is_none_or(|at| now > at + DISCOVERY_INTERVAL) {
        let search = async {
            // A worker's root resource names the Kafka cluster that it belongs to.
            let worker = Connect::at(url, shared, session).ok()?.call(Method::GET, &[], "", None).await.ok()?;
            let include_fenced = false;
            let cluster = session.admin.describe_cluster(include_fenced).await.ok()?;
            Some(worker["kafka_cluster_id"] == cluster.cluster_id.as_str())
        };
        // After a timeout the previous result stays, so that a worker that is only slow is not forgotten.
        is_found = tokio::time::timeout(DISCOVERY_TIMEOUT, search).await.map_or(is_found, |found| found == Some(true));
        *discovery.0.lock() = (Some(shared.clock.monotonic()), is_found);
    }
    is_found.then(|| url.clone())
}

/// Builds the HTTP client for all Connect clusters and the table service. It has TLS settings only if a URL needs them.
fn connect_client(config: &ConsoleConfig) -> Result<reqwest::Client, String> {
    let named_cluster_urls = config.connect_clusters.iter().map(|(_, url)| url);
    let url_lists = Vec::from_iter(config.connect_url.iter().chain(named_cluster_urls).chain(&config.tables_url));
    let mut urls = url_lists.iter().flat_map(|list| list.split(','));
    let tls = urls
        .any(|url| url.starts_with("https:"))
        .then(|| http_server::peer_tls(&config.trust, http_client::system_roots));
    let mut builder = http_client::Builder::new(tls.transpose().map_err(|error| error.0)?);
    // A comma means that a service has another URL to try.
    if url_lists.iter().any(|list| list.contains(',')) {
        builder = builder.connect_timeout(WORKER_CONNECT_TIMEOUT);
    }
    builder.build().map_err(|error| error.to_string())
}
