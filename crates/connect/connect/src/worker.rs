//! A running worker: its REST server and its herder, which assigns and runs the connectors and their tasks.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use http_server::{Listener, Server};
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::AbortOnDropHandle;

use crate::catalog::Catalog;
use crate::herder::{Existing, Health, Internal, Setup};
use crate::requests::NewConnector;
use crate::rest::{self, Routes, Service};
use crate::worker_config::AdminRoutes;
use crate::{Mode, Plugins, WorkerConfig, WorkerError, changes, lifecycle, stall};

/// How often [`Worker::create_connector`] sends its request while the group has no reachable leader.
const MAX_CREATE_ATTEMPTS: u32 = 60;
const CREATE_RETRY_DELAY: Duration = Duration::from_millis(500);

/// A worker. Dropping it aborts its tasks without a commit, as a crash would.
pub struct Worker {
    server: Server,
    /// The server of `admin.listeners`.
    admin_server: Option<Server>,
    url: String,
    service: Arc<Service>,
    /// Requests an orderly shutdown of the herder.
    stop: CancellationToken,
    /// Set when the herder has ended.
    outcome: watch::Receiver<Option<Result<(), WorkerError>>>,
    _herder: AbortOnDropHandle<()>,
    /// Aborts all that the herder has spawned when the worker is dropped.
    _kill: DropGuard,
}

impl Worker {
    /// Opens the REST API and returns. The worker connects to the cluster in the background, for as long as it takes.
    pub async fn start(config: WorkerConfig, plugins: Plugins) -> Result<Worker, WorkerError> {
        // The catalog has the plug-ins and the config providers, and limits the files that connectors may use.
        let catalog = Arc::new(Catalog::new(&config, plugins).await?);
        for (key, warning) in catalog.converter_warnings(config.values.properties()) {
            tracing::warn!(key, warning, "check the worker's configuration");
        }

        // `access` authenticates and authorizes the callers of the REST API.
        let access = config.http.access().map_err(WorkerError::config)?;
        let bound = Server::bind(config.http.server.clone()).await;
        let bound = bound.map_err(|error| WorkerError::Listen(error.to_string()))?;
        // The admin routes are those below `/admin`. `admin.listeners` can give them a server of their own.
        let admin_bound = match &config.admin_routes {
            AdminRoutes::Apart(http) => Some(Server::bind(http.server.clone()).await),
            // The admin routes share the main listeners, are turned off, or have invalid listener settings. In the last
            // case, loading the configuration has produced a warning, and the worker starts without them.
            AdminRoutes::WithOthers | AdminRoutes::Nowhere | AdminRoutes::Unusable(_) => None,
        };
        let admin_bound = admin_bound.transpose().map_err(|error| WorkerError::Listen(error.to_string()))?;
        // The URL is derived after the bind, because the configured port may be 0.
        let url = advertised_url(&config, bound.listeners())?;
        tracing::info!(url, mode = ?config.mode, "started a Connect worker");

        // Conditions are the lasting problems that the worker reports to operators. The metrics include them.
        let conditions = stall::new_conditions(&url);
        let printed = conditions.clone();
        config.metrics.collect_with(move |page| printed.print(page));
        // `stop` requests an orderly shutdown. `killed` aborts the herder's jobs when the `Worker` is dropped.
        let stop = CancellationToken::new();
        let killed = CancellationToken::new();
        let health = watch::Sender::new(Health::Starting("Worker is still starting up.".to_owned()));
        // The REST API starts before the herder exists. It receives the herder here once the stores for configurations,
        // offsets and statuses are open.
        let (opened, herders) = watch::channel(None);
        let service = Arc::new(Service::new(config.clone(), catalog.clone(), health.subscribe(), herders));
        let routes =
            if matches!(config.admin_routes, AdminRoutes::WithOthers) { Routes::All } else { Routes::NotAdmin };
        let admin_server =
            admin_bound.map(|bound| bound.serve(rest::router(service.clone(), Routes::Admin), access.clone()));
        let server = bound.serve(rest::router(service.clone(), routes), access);

        // `lifecycle::run` creates the herder from this, and runs it until it stops or fails. The reporter sends the
        // entries of the activity log.
        let setup = Setup {
            config,
            catalog,
            url: url.clone(),
            conditions,
            reporter: service.reporter.clone(),
            health,
            opened,
            stop: stop.clone(),
            killed: killed.clone(),
        };
        let (ended, outcome) = watch::channel(None);
        let herder = tokio::spawn(async move { drop(ended.send_replace(Some(lifecycle::run(setup).await))) });
        Ok(Worker {
            server,
            admin_server,
            url,
            service,
            stop,
            outcome,
            _herder: AbortOnDropHandle::new(herder),
            _kill: killed.drop_guard(),
        })
    }

    /// The address of the first listener.
    pub fn address(&self) -> SocketAddr {
        self.server.address()
    }

    /// The address of the first of `admin.listeners`.
    pub fn admin_address(&self) -> Option<SocketAddr> {
        self.admin_server.as_ref().map(Server::address)
    }

    /// The URL that the worker advertises, without a slash at its end.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Creates a connector from an operator's file: `{"name": ..., "config": {...}, "initial_state": ...}`, or the flat
    /// configuration with the key `name`. It waits until the worker has reached the cluster.
    ///
    /// A distributed worker replaces the connector of this name, which an earlier start has stored. A standalone worker
    /// rejects a second connector of one name.
    pub async fn create_connector(&self, connector: Value) -> Result<(), WorkerError> {
        let rejected = |error: crate::error::ApiError| WorkerError::Connector(error.message);
        // A flat configuration is wrapped to give it the form of a request.
        let body = if connector["config"].is_object() { connector } else { json!({"config": connector}) };
        let new = NewConnector::parse(&body).map_err(rejected)?;
        let herder = tokio::select! {
            Some(herder) = self.service.wait_until_healthy() => herder,
            error = self.failed() => return Err(error),
        };
        // A standalone worker has no leader to forward to. `from_file` names the origin of the change.
        if herder.config.mode == Mode::Standalone {
            return herder
                .put_connector(&changes::from_file(), new, Existing::Reject)
                .await
                .map(drop)
                .map_err(rejected);
        }
        // The leader may also die or be fenced during the request. Repeating the declaration changes nothing.
        let is_transient = |status: StatusCode| status == StatusCode::CONFLICT || status.is_server_error();
        let mut attempts = 1;
        loop {
            // `Declare` has the group's leader create or replace the connector.
            match herder.on_leader(&new.name, Internal::Declare(body.clone())).await {
                Err(error) if is_transient(error.status) && attempts < MAX_CREATE_ATTEMPTS => attempts += 1,
                outcome => return outcome.map_err(rejected),
            }
            tokio::time::sleep(CREATE_RETRY_DELAY).await;
        }
    }

    /// Completes when the worker has a fatal error. An unavailable cluster is not fatal. It is safe to cancel.
    pub async fn failed(&self) -> WorkerError {
        match self.outcome.clone().wait_for(Option::is_some).await.as_deref() {
            Ok(Some(Err(error))) => error.clone(),
            _ => WorkerError::Failed("the worker has ended unexpectedly; see its log".to_owned()),
        }
    }

    /// Stops the tasks, commits their offsets, leaves the group and closes the REST API.
    pub async fn stop(mut self) {
        self.stop.cancel();
        // This waits for the herder to end, with or without an error.
        let _ = self.outcome.wait_for(Option::is_some).await;
        self.server.stop().await;
        if let Some(server) = self.admin_server {
            server.stop().await;
        }
        // The reporter sends the activity log's entries in the background. Dropping it would discard those that wait.
        self.service.reporter.flush().await;
    }
}

/// The URL at which the other workers reach this one.
fn advertised_url(config: &WorkerConfig, listeners: &[Listener]) -> Result<String, WorkerError> {
    let chosen = match config.values.get("rest.advertised.listener") {
        Some(scheme) => listeners.iter().find(|listener| listener.is_https == (scheme == "https")),
        // Without the key, an HTTP listener is preferred, because `false` sorts first.
        None => listeners.iter().min_by_key(|listener| listener.is_https),
    };
    let missing = || WorkerError::config("`rest.advertised.listener` names a protocol that `listeners` does not have");
    let mut listener = chosen.ok_or_else(missing)?.advertised(config.values.get("rest.advertised.host.name"));
    listener.port = config.values.integer("rest.advertised.port").map_or(listener.port, |port| port as u16);
    Ok(listener.url())
}
