//! The calls of Connect's REST API. They work with Apache Kafka's workers too.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use config::secrets::{MASK, Masker};
use reqwest::{Method, StatusCode, Url};
use serde_json::{Value, json};
use tls::rustls;
use tokio::time::Instant;
use types::ErrorCode;
use vltava_client::JobState;

use super::{Boxed, Observer};
use crate::plan::ConnectorChange;
use crate::snapshot::ConnectorStatus;
use crate::{ConnectorState, Kind, ObjectId, Plan, Problem, Snapshot};

/// For a request with its retries. A worker has the same limit.
const TIMEOUT: Duration = Duration::from_secs(90);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The wait before a request is repeated that has met a rebalance or a starting worker.
const RETRY_DELAY: Duration = Duration::from_millis(200);
const MAX_RESPONSE_BYTES: usize = 64 * 1024 * 1024;

/// A client of one Connect worker.
#[derive(Clone)]
pub struct ConnectClient {
    http: reqwest::Client,
    url: Url,
    login: Option<(String, String)>,
    token: Option<String>,
}

impl ConnectClient {
    /// `login` is for Basic authentication. An `https` URL needs `tls`.
    pub fn new(
        url: &str,
        tls: Option<Arc<rustls::ClientConfig>>,
        login: Option<(String, String)>,
    ) -> Result<ConnectClient, Problem> {
        // The URL is stored with each claim, the record of a connector's owner, so it must have no secret.
        let is_plain = |url: &Url| url.username().is_empty() && url.password().is_none() && url.query().is_none();
        let url = Url::parse(url).ok().filter(|url| matches!(url.scheme(), "http" | "https") && is_plain(url));
        let url =
            url.ok_or_else(|| Problem::new("expected a URL without credentials, such as http://localhost:8083"))?;
        let http = http_client::Builder::new(tls).connect_timeout(CONNECT_TIMEOUT).build();
        Ok(ConnectClient { http: http.map_err(|error| Problem::new(error.to_string()))?, url, login, token: None })
    }

    /// The same client, which authenticates with a bearer token.
    #[must_use]
    pub fn with_token(self, token: &str) -> ConnectClient {
        ConnectClient { login: None, token: Some(token.to_owned()), ..self }
    }

    /// The status of a connector and its tasks, or `None` if the worker has none.
    pub async fn status(&self, name: &str) -> Result<Option<Value>, Problem> {
        self.call(Method::GET, &["connectors", name, "status"], "", None).await
    }

    /// Restarts those of a connector and its tasks that have failed.
    pub async fn restart_failed(&self, name: &str) -> Result<(), Problem> {
        let query = "includeTasks=true&onlyFailed=true";
        self.call(Method::POST, &["connectors", name, "restart"], query, None).await.map(drop)
    }

    /// The id of the worker's Kafka cluster, if it reports one.
    pub async fn cluster_id(&self) -> Result<Option<String>, Problem> {
        let about = self.call(Method::GET, &[], "", None).await?.unwrap_or_default();
        Ok(about["kafka_cluster_id"].as_str().map(str::to_owned))
    }

    /// A connector's configuration, or `None` if it does not exist.
    pub async fn config(&self, name: &str) -> Result<Option<Value>, Problem> {
        self.call(Method::GET, &["connectors", name, "config"], "", None).await
    }

    /// Whether the worker has stored offsets for a connector, which may be those of an earlier one with its name.
    pub async fn has_offsets(&self, name: &str) -> Result<bool, Problem> {
        let stored = self.call(Method::GET, &["connectors", name, "offsets"], "", None).await?;
        let stored = stored.ok_or_else(|| Problem::new(format!("the Connect worker has no connector {name}")))?;
        // A response without the list counts as having offsets.
        Ok(stored["offsets"].as_array().is_none_or(|offsets| !offsets.is_empty()))
    }

    /// Creates a connector, or replaces its configuration.
    pub async fn put_config(&self, name: &str, config: &BTreeMap<String, String>) -> Result<(), Problem> {
        self.require(Method::PUT, &["connectors", name, "config"], Some(to_json(config))).await
    }

    /// Like [`Self::put_config`], and the connector starts without its stored offsets.
    pub async fn put_without_offsets(&self, name: &str, config: &BTreeMap<String, String>) -> Result<(), Problem> {
        if self.config(name).await?.is_none() {
            return self.put_config(name, config).await;
        }
        // Connect deletes offsets only while the connector is stopped.
        self.require(Method::PUT, &["connectors", name, "stop"], None).await?;
        self.put_config(name, config).await?;
        self.require(Method::DELETE, &["connectors", name, "offsets"], None).await?;
        self.require(Method::PUT, &["connectors", name, "resume"], None).await
    }

    fn base(&self) -> &str {
        self.url.as_str().trim_end_matches('/')
    }

    pub(super) async fn list(&self) -> Result<Vec<String>, Problem> {
        let listed = self.call(Method::GET, &["connectors"], "", None).await?;
        let Some(Value::Array(names)) = listed else {
            return Err(Problem::new(format!("{} has no list of connectors; is it a Connect worker?", self.base())));
        };
        Ok(names.iter().filter_map(Value::as_str).map(str::to_owned).collect())
    }

    /// Reads these connectors, and the password keys of their classes. `desired` has the documents' names and classes.
    /// A connector that cannot be read gets an entry in the snapshot's failures.
    pub(super) async fn read(&self, names: &[String], desired: Vec<(String, String)>, snapshot: &mut Snapshot) {
        snapshot.connect_url = Some(self.base().to_owned());
        if names.is_empty() {
            return;
        }
        // The listing shows that this is a worker. A 404 from anything else must not count as a missing connector.
        let listed = self.list().await;
        for name in names {
            let status = match &listed {
                Ok(listed) if listed.contains(name) => self.read_connector(name).await,
                Ok(_) => Ok(None),
                Err(problem) => Err(problem.clone()),
            };
            match status {
                Ok(status) => snapshot.connectors.extend(status.map(|status| (name.clone(), status))),
                Err(problem) => _ = snapshot.failures.insert(ObjectId::new(Kind::Connector, name), problem),
            }
        }

        if listed.is_ok() {
            self.read_masker(desired, snapshot).await;
        }
    }

    /// Builds the masker, which hides the values of the keys that the connectors' classes declare as passwords. A
    /// connector whose password keys are unknown fails, because a plan or an export would show its secrets.
    async fn read_masker(&self, desired: Vec<(String, String)>, snapshot: &mut Snapshot) {
        let mut names_by_class: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for (name, class) in desired {
            names_by_class.entry(class).or_default().push(name);
        }
        for (name, status) in &snapshot.connectors {
            let Some(class) = status.config.get("connector.class") else { continue };
            names_by_class.entry(class.clone()).or_default().push(name.clone());
        }

        let mut passwords = Vec::new();
        for (class, names) in names_by_class {
            match self.password_keys(&class).await {
                Ok(keys) => passwords.extend(keys),
                Err(problem) => {
                    let problem = problem.during(&format!("cannot read which keys of {class} are secrets"));
                    for name in names {
                        snapshot.failures.insert(ObjectId::new(Kind::Connector, &name), problem.clone());
                    }
                }
            }
        }
        snapshot.masker = Masker::new(passwords);
    }

    /// A connector's configuration and state, or `None` if it does not exist. `compare_secrets` fills in `is_same`
    /// later.
    async fn read_connector(&self, name: &str) -> Result<Option<ConnectorStatus>, Problem> {
        let Some(Value::Object(entries)) = self.call(Method::GET, &["connectors", name, "config"], "", None).await?
        else {
            return Ok(None);
        };
        let mut config = BTreeMap::new();
        for (key, value) in entries {
            config.insert(key, value.as_str().unwrap_or_default().to_owned());
        }

        let status = self.status(name).await?.unwrap_or_default();
        let text = status["connector"]["state"].as_str().unwrap_or_default();
        let state = ConnectorState::ALL.into_iter().find(|state| state.name().eq_ignore_ascii_case(text));
        let has_failed = text == JobState::Failed.as_str();
        Ok(Some(ConnectorStatus { config, state, has_failed, is_same: BTreeMap::new() }))
    }

    /// Lets the worker compare the values that it masks. Without a result, the plan sends them again.
    pub(super) async fn compare_secrets(
        &self,
        name: &str,
        desired: &BTreeMap<String, String>,
        status: &mut ConnectorStatus,
    ) {
        let is_masked = |key: &String| status.config.get(key).is_some_and(|stored| stored.contains(MASK));
        // Only the values that the worker has replaced with `MASK` need it, and only if the document has the real
        // value.
        let mut secrets = desired.clone();
        secrets.retain(|key, value| is_masked(key) && !value.contains(MASK));
        if secrets.is_empty() {
            return;
        }

        // A failure is no error: older workers lack the route, and it needs the permission to change the connector.
        let path = ["connectors", name, "config", "compare"];
        let Ok(Some(response)) = self.call(Method::POST, &path, "", Some(to_json(&secrets))).await else { return };
        let Some(differing) = response["differing"].as_array() else { return };
        for key in secrets.into_keys() {
            let is_same = differing.iter().all(|other| *other != key);
            status.is_same.insert(key, is_same);
        }
    }

    /// The keys of a connector class that have the type PASSWORD. For a class that the worker does not describe there
    /// are none, and secrets are recognized by their keys' names alone.
    async fn password_keys(&self, class: &str) -> Result<Vec<String>, Problem> {
        let Some(described) = self.call(Method::GET, &["connector-plugins", class, "config"], "", None).await? else {
            return Ok(Vec::new());
        };
        let keys = described.as_array().ok_or_else(|| Problem::new("the response is no list of keys"))?;
        let selected = keys.iter().filter(|key| key["type"] == "PASSWORD");
        Ok(selected.filter_map(|key| key["name"].as_str()).map(str::to_owned).collect())
    }

    /// Validates only the configurations that are known to differ, so that a connector can be stopped while its
    /// database is down.
    pub(super) async fn validate(&self, plan: &mut Plan) {
        for step in plan.steps.values_mut().filter(|step| step.problem.is_none() && step.change.connector.differs) {
            let Some(config) = &step.change.connector.config else { continue };
            if let Err(problem) = self.validate_config(config).await {
                step.fail(problem);
            }
        }
    }

    /// Lets the worker validate a configuration without storing it. The problem lists the errors of all keys.
    async fn validate_config(&self, config: &BTreeMap<String, String>) -> Result<(), Problem> {
        let class = config.get("connector.class").map_or("", String::as_str);
        let path = ["connector-plugins", class, "config", "validate"];
        let Some(result) = self.call(Method::PUT, &path, "", Some(to_json(config))).await? else {
            return Err(Problem::new(format!("the worker has no plug-in for the class {class}")));
        };

        let mut errors = Vec::new();
        for entry in result["configs"].as_array().into_iter().flatten() {
            let key = entry["value"]["name"].as_str().unwrap_or_default();
            // The errors of a masked value are ignored. It stands for the stored secret, which only the real request
            // restores.
            if config.get(key).is_some_and(|value| value.contains(MASK)) {
                continue;
            }
            for error in entry["value"]["errors"].as_array().into_iter().flatten().filter_map(Value::as_str) {
                errors.push(format!("{key}: {error}"));
            }
        }
        if errors.is_empty() { Ok(()) } else { Err(Problem::new(errors.join("; "))) }
    }

    /// With `deletes`, deletes the removed connectors. Otherwise it creates and changes the others.
    pub(super) async fn execute(&self, plan: &mut Plan, deletes: bool, observer: &dyn Observer) {
        let is_selected = |change: &ConnectorChange| match deletes {
            true => change.is_deleted,
            false => change.config.is_some() || change.state.is_some(),
        };
        let steps =
            plan.steps.iter_mut().filter(|(_, step)| step.problem.is_none() && is_selected(&step.change.connector));
        let steps: Vec<_> = steps.collect();
        let total = steps.len() as u64;
        for (index, (id, step)) in steps.into_iter().enumerate() {
            observer.progress(index as u64, total, "changing connectors");
            if let Err(problem) = self.change(&id.name, &step.change.connector).await {
                step.fail(problem);
            }
        }
    }

    /// Deletes, creates or updates one connector. A connector that is gone already counts as deleted.
    async fn change(&self, name: &str, change: &ConnectorChange) -> Result<(), Problem> {
        if change.is_deleted {
            return self.call(Method::DELETE, &["connectors", name], "", None).await.map(drop);
        }
        let config = change.config.as_ref().map(to_json);
        if change.is_new {
            // A connector that is to be paused or stopped must not run first.
            let mut body = json!({ "name": name, "config": config });
            if let Some(state) = change.state {
                body["initial_state"] = state.name().to_ascii_uppercase().into();
            }
            return self.require(Method::POST, &["connectors"], Some(body)).await;
        }

        // A pause or a stop comes before the new configuration, and a resume after it. So the new configuration runs
        // only if the new state is RUNNING, and the old one does not run again. The verbs are in the order of the
        // variants of `ConnectorState`.
        let verb = change.state.map(|state| ["resume", "pause", "stop"][state as usize]);
        if let Some(verb) = verb.filter(|verb| *verb != "resume") {
            self.require(Method::PUT, &["connectors", name, verb], None).await?;
        }
        if config.is_some() {
            self.require(Method::PUT, &["connectors", name, "config"], config).await?;
        }
        if verb == Some("resume") {
            self.require(Method::PUT, &["connectors", name, "resume"], None).await?;
        }
        Ok(())
    }

    /// Sends a request for which a 404 is a failure. The problem is marked as stale: the cluster seems to have changed
    /// since the snapshot, so a new plan may succeed.
    async fn require(&self, method: Method, path: &[&str], body: Option<Value>) -> Result<(), Problem> {
        let missing = || Problem { is_stale: true, ..Problem::new("the worker responded with 404 Not Found") };
        self.call(method, path, "", body).await?.map(drop).ok_or_else(missing)
    }

    /// Returns the body of a successful response, or `None` for a 404.
    /// It retries until `TIMEOUT` while the worker rebalances or starts. `query` is the URL's query string, or empty.
    /// The future is boxed so that it is compiled once, and not again in each crate that awaits it.
    fn call<'a>(
        &'a self,
        method: Method,
        path: &'a [&'a str],
        query: &'a str,
        body: Option<Value>,
    ) -> Boxed<'a, Result<Option<Value>, Problem>> {
        Box::pin(async move {
            let mut url = self.url.clone();
            // A URL that ends with a slash has an empty last segment, which would leave two slashes before `path`.
            url.path_segments_mut().expect("an HTTP URL has a path").pop_if_empty().extend(path);
            url.set_query(Some(query).filter(|query| !query.is_empty()));

            let deadline = Instant::now() + TIMEOUT;
            loop {
                let (status, response) = self.send(&method, &url, body.as_ref(), deadline).await.map_err(|error| {
                    Problem::new(format!("no response from the Connect worker at {}: {error}", self.base()))
                })?;
                let message = response["message"].as_str().unwrap_or_default();
                // Connect responds with 409 both during a rebalance and for a connector that exists. Only the first is
                // worth a retry.
                let exists = status == StatusCode::CONFLICT && message.contains("already exists");
                let is_transient = !exists && matches!(status, StatusCode::CONFLICT | StatusCode::SERVICE_UNAVAILABLE);
                if status.is_success() || status == StatusCode::NOT_FOUND {
                    return Ok(status.is_success().then_some(response));
                }
                // A retry needs time for its delay and for the request itself.
                if !is_transient || Instant::now() + 2 * RETRY_DELAY >= deadline {
                    let text = format!("the Connect worker responded with {status}: {message}");
                    // A 403 gets the error code with which a broker reports a missing permission. `is_stale` means that
                    // a new plan may succeed: the connector was created after the cluster had been read for this one.
                    let code = (status == StatusCode::FORBIDDEN).then_some(ErrorCode::ClusterAuthorizationFailed);
                    let is_unauthenticated = status == StatusCode::UNAUTHORIZED;
                    let problem = Problem::new(text.trim_end_matches([' ', ':']));
                    return Err(Problem { is_stale: exists, is_unauthenticated, code, ..problem });
                }
                tokio::time::sleep(RETRY_DELAY).await;
            }
        })
    }

    /// One attempt. A body that is not JSON, such as an empty one, is returned as null.
    async fn send(
        &self,
        method: &Method,
        url: &Url,
        body: Option<&Value>,
        deadline: Instant,
    ) -> Result<(StatusCode, Value), http_client::Error> {
        let mut request = self.http.request(method.clone(), url.clone()).timeout(deadline - Instant::now());
        request = request.header("content-type", "application/json").header("accept", "application/json");
        if let Some((user, password)) = &self.login {
            request = request.basic_auth(user, Some(password));
        }
        if let Some(token) = &self.token {
            request = request.bearer_auth(token);
        }
        if let Some(body) = body {
            request = request.body(body.to_string());
        }
        let mut response = request.send().await?;
        let bytes = http_client::read_body(&mut response, MAX_RESPONSE_BYTES).await?;
        Ok((response.status(), serde_json::from_slice(&bytes).unwrap_or_default()))
    }
}

fn to_json(config: &BTreeMap<String, String>) -> Value {
    Value::Object(config.iter().map(|(key, value)| (key.clone(), value.as_str().into())).collect())
}
