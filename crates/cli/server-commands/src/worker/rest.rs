//! A client of Connect's REST API. It works with Apache Kafka's workers too.

use std::time::Duration;

use clap::Args;
use reqwest::{Method, StatusCode, Url};
use serde_json::Value;
use terminal::connect::block_on;
use terminal::connect::settings::Settings;
use terminal::exit::Failure;
use terminal::http::{self, Access, CONNECT_URL_KEY, HttpCredential, HttpLogin};
use terminal::output::Report;
use tokio::time::Instant;

use super::clusters::{Cluster, DEFAULT_URL, names};

const MAX_RESPONSE_BYTES: usize = 64 * 1024 * 1024;
/// The wait before a request is repeated that has met a rebalance or a starting worker.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Which worker to call, and as whom.
#[derive(Debug, Args)]
#[command(next_help_heading = "Worker", mut_args = http::with_short_aliases)]
pub(super) struct Endpoint {
    /// The URL of any worker of a Connect cluster. For several clusters, give NAME=URL for each, separated by commas
    /// [default: $VLTAVA_CONNECT_URL, the profile's connect.url, or http://localhost:8083].
    #[arg(long)]
    url: Option<String>,
    /// Use only these of several Connect clusters, separated by commas. Only they get the password of --http-user
    /// [default: the one that has the connector].
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    cluster: Vec<String>,
    #[command(flatten)]
    source: http::Source,
    #[command(flatten)]
    login: HttpLogin,
    /// Timeout for a request with its retries, in milliseconds or with a unit.
    #[arg(long, value_name = "MS", default_value_t = 90_000, value_parser = terminal::parse::timeout_millis)]
    timeout_ms: u32,
}

impl Endpoint {
    /// Runs a subcommand with a client of the worker.
    pub(super) fn run(
        &self,
        verb: impl AsyncFnOnce(&Rest, &mut Report) -> Result<(), Failure>,
    ) -> Result<Report, Failure> {
        let rest = self.client()?;
        let mut report = Report::new();
        block_on(verb(&rest, &mut report))?;
        Ok(report)
    }

    /// A client of the Connect clusters that `--cluster` selects from the URL of the flag, the variable or the
    /// settings.
    fn client(&self) -> Result<Rest, Failure> {
        let settings = self.source.settings()?;
        let url = match self.url.clone().or_else(|| http::url_in_variable(CONNECT_URL_KEY)) {
            None => http::url_in_settings(&settings, CONNECT_URL_KEY)?,
            given => given,
        };
        let mut clusters = Cluster::parse_all(url.as_deref().unwrap_or(DEFAULT_URL))?;
        if let Some(name) = self.cluster.iter().find(|name| clusters.iter().all(|cluster| cluster.name != **name)) {
            return Err(Failure::usage(format!("--url has no cluster {name}; it has {}", names(&clusters))));
        }
        if !self.cluster.is_empty() {
            clusters.retain(|cluster| self.cluster.contains(&cluster.name));
        } else if clusters.len() > 1 && self.login.has_user() {
            // The list may come from the environment, and its clusters may have different operators.
            let all = names(&clusters);
            return Err(Failure::usage(format!("name the clusters that may get the password with --cluster: {all}")));
        }

        let urls: Vec<&str> = clusters.iter().map(|cluster| cluster.url.as_str()).collect();
        // The flags' login applies, or else the Kafka login if the settings list these URLs for it.
        let Access { tls, credential } = self.login.access(&settings, CONNECT_URL_KEY, &urls)?;
        let http = http_client::Builder::new(tls).build()?;
        Ok(Rest { http, clusters, settings, credential, timeout: Duration::from_millis(self.timeout_ms.into()) })
    }
}

/// Replaces the REST routes in a worker's message by subcommands. `path` is that of the rejected request.
fn with_subcommands(path: &[&str], message: &str) -> String {
    match path {
        ["connectors"] if message.starts_with("Connector ") && message.ends_with(" already exists") => {
            format!("{message}; use --replace to replace its configuration")
        }
        ["connectors", name, "offsets"] if message.starts_with("Connectors must be in the STOPPED state") => {
            format!("only the offsets of a STOPPED connector can change; run `vltava connect stop {name}` first")
        }
        ["connector-plugins", name, "config"] if message.starts_with("Unknown plugin") => {
            format!("unknown plug-in {name}; `vltava connect plugins` lists the plug-ins")
        }
        _ => without_validation_route(message).to_owned(),
    }
}

/// The message about an invalid configuration lists all errors, and then names a REST route that has them too.
pub(super) fn without_validation_route(message: &str) -> &str {
    message.rsplit_once("\nYou can also find the above list of errors").map_or(message, |(errors, _)| errors)
}

pub(super) struct Rest {
    http: reqwest::Client,
    /// At least one.
    pub(super) clusters: Vec<Cluster>,
    /// The settings from the profile and `--command-config`, with which subcommands also reach the brokers and the
    /// table service.
    pub(super) settings: Settings,
    credential: Option<HttpCredential>,
    timeout: Duration,
}

impl Rest {
    pub(super) async fn get(&self, path: &[&str], query: &str) -> Result<Value, Failure> {
        self.call(Method::GET, path, query, None).await
    }

    /// Like [`Rest::call_at`], at the only cluster or at the one that has the connector in `path`.
    pub(super) async fn call(
        &self,
        method: Method,
        path: &[&str],
        query: &str,
        body: Option<&Value>,
    ) -> Result<Value, Failure> {
        let cluster = match (self.clusters.as_slice(), path) {
            ([only], _) => only,
            (_, ["connectors", name, ..]) => self.owner(name).await?,
            (all, _) => return Err(Failure::usage(format!("choose a Connect cluster with --cluster: {}", names(all)))),
        };
        self.call_at(&cluster.url, method, path, query, body).await
    }

    /// The one cluster that has a connector. All must respond, because a change must not reach the wrong one.
    async fn owner(&self, connector: &str) -> Result<&Cluster, Failure> {
        let mut owners = Vec::new();
        for cluster in &self.clusters {
            let listed = self.call_at(&cluster.url, Method::GET, &["connectors"], "", None).await;
            let listed = listed.map_err(|failure| Failure::new(format!("{failure}; --cluster skips the others")))?;
            if listed.as_array().is_some_and(|names| names.contains(&connector.into())) {
                owners.push(cluster);
            }
        }
        match owners[..] {
            [owner] => Ok(owner),
            [] => Err(Failure::new(format!("Connector {connector} not found in {}", names(&self.clusters)))),
            _ => Err(Failure::usage(format!("{} have a connector {connector}; choose with --cluster", names(owners)))),
        }
    }

    /// Sends a request to the worker at `base`, and returns the body of a successful response, or null if it is empty.
    /// A request that meets a starting worker (status 503) or a rebalance (409) is repeated until the timeout.
    pub(super) async fn call_at(
        &self,
        base: &Url,
        method: Method,
        path: &[&str],
        query: &str,
        body: Option<&Value>,
    ) -> Result<Value, Failure> {
        // URL normalization would drop these segments, and the request would go to another resource.
        if let Some(name) = path.iter().find(|segment| matches!(**segment, "" | "." | "..")) {
            return Err(Failure::usage(format!("`{name}` is not a valid name")));
        }

        let mut url = base.clone();
        // An HTTP URL always has path segments. `pop_if_empty` drops the empty one after a trailing slash of `base`.
        if let Ok(mut segments) = url.path_segments_mut() {
            segments.pop_if_empty().extend(path);
        }
        url.set_query(Some(query).filter(|query| !query.is_empty()));

        let deadline = Instant::now() + self.timeout;
        let mut is_waiting = false;
        loop {
            let sent = self.send(base, &method, &url, body, deadline);
            // `explained` prints this text if the response takes long.
            let (status, response) = terminal::waiting::explained("the Connect worker has not responded", sent).await?;
            let message = response["message"].as_str().unwrap_or_default();
            // Status 409 also means that a connector exists already, and its name may contain "rebalance".
            let is_transient = status == StatusCode::SERVICE_UNAVAILABLE
                || (status == StatusCode::CONFLICT && message.contains("rebalance") && !message.contains("exists"));
            // A retry needs time for the delay and for the request itself. Only the first wait is announced, with
            // the control characters of the message escaped.
            if status.is_success() {
                return Ok(response);
            } else if !is_transient || Instant::now() + 2 * RETRY_DELAY >= deadline {
                return Err(self.rejection(base, status, &with_subcommands(path, message)));
            } else if !std::mem::replace(&mut is_waiting, true) {
                terminal::note(&format!("waiting for the worker: {}", terminal::visible(message)));
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// Sends one request, and returns its status and its body. An empty body is null, and so is an error's that is not
    /// JSON.
    async fn send(
        &self,
        base: &Url,
        method: &Method,
        url: &Url,
        body: Option<&Value>,
        deadline: Instant,
    ) -> Result<(StatusCode, Value), Failure> {
        let mut request = self.http.request(method.clone(), url.clone()).timeout(deadline - Instant::now());
        request = request.header("content-type", "application/json").header("accept", "application/json");
        request = http::authorize(request, self.credential.as_ref());
        if let Some(body) = body {
            request = request.body(body.to_string());
        }

        let mut response = request.send().await.map_err(|error| Rest::failed(base, &error.into()))?;
        let bytes = http_client::read_body(&mut response, MAX_RESPONSE_BYTES)
            .await
            .map_err(|error| Rest::failed(base, &error))?;
        match serde_json::from_slice(&bytes) {
            Ok(body) => Ok((response.status(), body)),
            Err(_) if bytes.is_empty() || !response.status().is_success() => Ok((response.status(), Value::Null)),
            Err(_) => Err(Failure::new(format!("{base} does not respond with JSON; is it a Connect worker?"))),
        }
    }

    /// The failure for a request that got no complete response, with a remedy.
    fn failed(base: &Url, error: &http_client::Error) -> Failure {
        let cause = error.to_string();
        let http_client::Error::Request(error) = error else { return Failure::new(cause) };
        let for_certificate = http::certificate_remedy(&cause, CONNECT_URL_KEY);
        let remedy = if error.is_timeout() {
            "raise --timeout-ms, or check the worker's log"
        } else {
            for_certificate.as_deref().unwrap_or("start one with `vltava connect serve`, or name another with --url")
        };
        Failure::new(format!("no response from the Connect worker at {base}: {cause}; {remedy}"))
    }

    /// The failure for an error status. Control characters in the worker's message are escaped, and its lines are kept.
    fn rejection(&self, base: &Url, status: StatusCode, message: &str) -> Failure {
        let message = message.lines().map(terminal::visible).collect::<Vec<_>>().join("\n");
        Failure::new(match status {
            StatusCode::UNAUTHORIZED if self.credential.is_none() => {
                format!("the worker requires authentication; {}", http::login_remedy(CONNECT_URL_KEY))
            }
            _ if message.is_empty() => format!("{base} responded with {status}"),
            _ => message,
        })
    }
}
