//! Requests to the Kubernetes API server, within one namespace.
//!
//! This module uses the workspace's HTTP client instead of the `kube` crate, so that the operator adds no library to
//! the build.

mod events;
pub(crate) mod lease;
pub(crate) mod nesting;
pub(crate) mod watch;

use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use http_client::OsFiles;
use reqwest::{Client, Method, RequestBuilder, Response};
use runtime::Disk;
use serde_json::{Value, json};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The limit on a page of a listing, and on one event of a watch.
const MAX_RESPONSE_BYTES: usize = 64 << 20;
const MAX_ERROR_BYTES: usize = 16 << 10;
const MAX_FILE_BYTES: usize = 1 << 20;

/// How to reach the API server.
#[derive(Clone, Debug)]
pub struct ApiServer {
    /// Such as `https://10.96.0.1:443`.
    pub url: String,
    /// The PEM file with its CA. `None` selects the system trust store.
    pub ca_file: Option<PathBuf>,
    /// The file with a bearer token.
    pub token_file: Option<PathBuf>,
    /// The namespace of the resources, their Secrets and the Lease.
    pub namespace: String,
}

/// A failed request.
#[derive(Clone, Debug)]
pub(crate) struct Error {
    /// The HTTP status, if there was a response.
    pub(crate) status: Option<u16>,
    message: String,
}

impl Error {
    /// An error without an HTTP status, such as a failed connection.
    fn local(message: impl fmt::Display) -> Error {
        Error { status: None, message: message.to_string() }
    }

    /// Reads a `Status` object.
    fn of_status(status: u16, body: &Value) -> Error {
        let text = body["message"].as_str().unwrap_or("no message");
        let remedy = match status {
            401 => "; check the token",
            403 => "; check the operator's Role",
            _ => "",
        };
        Error { status: Some(status), message: format!("the Kubernetes API server returned {status}: {text}{remedy}") }
    }

    pub(crate) fn is_not_found(&self) -> bool {
        self.status == Some(404)
    }
}

impl fmt::Display for Error {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.message)
    }
}

impl From<http_client::Error> for Error {
    fn from(error: http_client::Error) -> Error {
        Error::local(format_args!("a request to the Kubernetes API server failed: {error}"))
    }
}

/// A client of the API server.
pub(crate) struct Api {
    client: Client,
    server: ApiServer,
}

impl Api {
    /// Creates the client without connecting. It fails if the CA file or the token file is unusable.
    pub(crate) fn new(server: ApiServer) -> Result<Api, String> {
        let tls = match &server.ca_file {
            Some(file) => {
                // This only validates the file. The errors of `ReloadingKeys`, which reads it again when it changes,
                // would name Kafka's `ssl.*` keys, which the operator does not have.
                tls::store::roots_of_pem(&read(file)?).map_err(|error| format!("{}: {error}", file.display()))?;
                let location = file.to_string_lossy();
                // The closure supplies the values of Kafka's `ssl.*` keys, in which the `tls` crate takes its
                // configuration.
                let keys = tls::ReloadingKeys::new(|key| match key {
                    "ssl.truststore.location" => Some(&*location),
                    "ssl.truststore.type" => Some("PEM"),
                    _ => None,
                });
                // `Choice::all` enables all supported TLS versions and cipher suites. The last argument would supply
                // the default root certificates, which the trust store replaces.
                Some(keys.client_config(&OsFiles, tls::Choice::all(), || None)?)
            }
            None if server.url.starts_with("https:") => {
                // No `ssl.*` key is set, so the system's roots apply. If it has none, the client trusts no server.
                let roots = http_client::system_roots();
                let keys = tls::ReloadingKeys::new(|_| None);
                roots.map(|roots| keys.client_config(&OsFiles, tls::Choice::all(), || Some(roots))).transpose()?
            }
            // A plain `http:` URL needs no TLS.
            None => None,
        };
        let client = http_client::Builder::new(tls).connect_timeout(CONNECT_TIMEOUT).build();

        // Each request reads the token again. This read only reports a wrong path at the start.
        if let Some(file) = &server.token_file {
            read(file)?;
        }
        Ok(Api { client: client.map_err(|error| error.to_string())?, server })
    }

    /// The URL of a collection or an object. `group` is such as `api/v1`, and `path` such as `secrets/alice`.
    pub(crate) fn url(&self, group: &str, path: &str) -> String {
        self.url_in(&self.server.namespace, group, path)
    }

    /// The same in any namespace.
    pub(crate) fn url_in(&self, namespace: &str, group: &str, path: &str) -> String {
        format!("{}/{group}/namespaces/{namespace}/{path}", self.server.url.trim_end_matches('/'))
    }

    pub(crate) async fn get(&self, url: &str) -> Result<Value, Error> {
        self.exchange(self.client.get(url)).await
    }

    /// Returns `None` if the object does not exist.
    pub(crate) async fn find(&self, url: &str) -> Result<Option<Value>, Error> {
        match self.get(url).await {
            Err(error) if error.is_not_found() => Ok(None),
            result => result.map(Some),
        }
    }

    /// Sends an object with POST or PUT, or a JSON Patch with PATCH.
    pub(crate) async fn write(&self, method: Method, url: &str, body: &Value) -> Result<Value, Error> {
        let content_type = if method == Method::PATCH { "application/json-patch+json" } else { "application/json" };
        let request = self.client.request(method, url).header("content-type", content_type);
        self.exchange(request.body(body.to_string())).await
    }

    /// Fails while the namespace is being deleted. Reading the Namespace would need a ClusterRole, but a terminating
    /// one also rejects each creation with 403, even in a dry run.
    pub(crate) async fn check_namespace(&self) -> Result<(), Error> {
        let secret = json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "generateName": "vltava-dry-run-" } });
        match self.write(Method::POST, &self.url("api/v1", "secrets?dryRun=All"), &secret).await {
            // These come from admission policies, which run after the check of the namespace.
            Err(error) if matches!(error.status, Some(400 | 422)) => Ok(()),
            result => result.map(drop),
        }
    }

    /// Sends a request, and parses the body of its response.
    async fn exchange(&self, request: RequestBuilder) -> Result<Value, Error> {
        let mut response = self.send(request.timeout(REQUEST_TIMEOUT)).await?;
        parse(&http_client::read_body(&mut response, MAX_RESPONSE_BYTES).await?)
    }

    /// Sends a request with the token. A status other than 2xx is an error.
    async fn send(&self, mut request: RequestBuilder) -> Result<Response, Error> {
        // The kubelet replaces the token before it expires.
        if let Some(file) = &self.server.token_file {
            let token = read(file).map_err(Error::local)?;
            request = request.bearer_auth(String::from_utf8_lossy(&token).trim());
        }

        let response = request.send().await.map_err(http_client::Error::from)?;
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }
        let body = http_client::read_prefix(response, MAX_ERROR_BYTES).await;
        Err(Error::of_status(status.as_u16(), &parse(&body).unwrap_or_default()))
    }
}

/// Parses a response. Values that are nested too deeply for `serde_json` are replaced with a marker first.
fn parse(body: &[u8]) -> Result<Value, Error> {
    let not_json = |error| Error::local(format_args!("the Kubernetes API server's response is not JSON: {error}"));
    serde_json::from_slice(&nesting::truncate(body)).map_err(not_json)
}

fn read(file: &Path) -> Result<Vec<u8>, String> {
    Disk::os().read_bounded(file, MAX_FILE_BYTES).map_err(|error| format!("cannot read {}: {error}", file.display()))
}

/// Whether a text can be the name of a Kubernetes object, and so is safe as a segment of a URL.
pub fn is_object_name(name: &str) -> bool {
    let is_plain = |letter: char| letter.is_ascii_lowercase() || letter.is_ascii_digit();
    let has_plain_ends = name.starts_with(is_plain) && name.ends_with(is_plain);
    // Kubernetes limits a name to the length of a DNS subdomain.
    name.len() <= 253 && has_plain_ends && name.chars().all(|letter| is_plain(letter) || letter == '-' || letter == '.')
}

/// A field's text, or the empty text.
pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
