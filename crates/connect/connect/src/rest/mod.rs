//! The REST API. This file takes a request through authentication, authorization, its handler and, if the handler
//! needs the leader, forwarding. `routes.rs` lists the routes with their permissions.

mod connectors;
mod denials;
mod loggers;
mod plugins;
mod routes;
mod status;

use std::sync::Arc;
use std::time::Duration;

use activity::reporter::Reporter;
use axum::Router;
use axum::extract::{FromRequest, FromRequestParts, Request, State};
use axum::http::{HeaderMap, Method, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use http_server::access::Origin;
use http_server::{Body, Caller, HttpError, Query, json_response};
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::WorkerConfig;
use crate::catalog::Catalog;
use crate::error::{ApiError, ApiResult};
use crate::herder::peers::REQUEST_TIMEOUT;
use crate::herder::{Health, Herder, Internal};

/// How long a request waits for a worker that is still starting.
const STARTUP_WAIT: Duration = Duration::from_secs(10);

/// What all requests share.
pub(crate) struct Service {
    config: WorkerConfig,
    catalog: Arc<Catalog>,
    health: watch::Receiver<Health>,
    herder: watch::Receiver<Option<Arc<Herder>>>,
    loggers: Arc<loggers::Levels>,
    pub(crate) reporter: Arc<Reporter>,
}

impl Service {
    pub(crate) fn new(
        config: WorkerConfig,
        catalog: Arc<Catalog>,
        health: watch::Receiver<Health>,
        herder: watch::Receiver<Option<Arc<Herder>>>,
    ) -> Service {
        let loggers = Arc::new(loggers::Levels::new(config.loggers.clone()));
        // This task applies the log levels that are set for all workers.
        tokio::spawn(loggers.clone().follow_cluster(herder.clone()));
        // The reporter sends changes to the cluster's history in the background.
        let reporter = Arc::new(Reporter::start("Connect", config.client.clone()));
        Service { config, catalog, health, herder, loggers, reporter }
    }

    /// Returns `None` if the herder has ended.
    pub(crate) async fn wait_until_healthy(&self) -> Option<Arc<Herder>> {
        self.health.clone().wait_for(|health| *health == Health::Healthy).await.ok()?;
        self.herder.borrow().clone()
    }

    /// The herder, the part of the worker that owns the stores and runs the connectors. It fails with 503 if that does
    /// not start in time.
    async fn herder(&self) -> ApiResult<Arc<Herder>> {
        let _ = timeout(STARTUP_WAIT, self.herder.clone().wait_for(Option::is_some)).await;
        let herder = self.herder.borrow().clone();
        herder.ok_or_else(|| ApiError::new(StatusCode::SERVICE_UNAVAILABLE, self.health().2))
    }

    /// The status code, the state and the message of `/health`.
    fn health(&self) -> (StatusCode, &'static str, String) {
        match self.health.borrow().clone() {
            Health::Healthy => {
                (StatusCode::OK, "healthy", "Worker has completed startup and is ready to handle requests.".to_owned())
            }
            Health::Starting(reason) => (StatusCode::SERVICE_UNAVAILABLE, "starting", reason),
            Health::Unhealthy(reason) => (StatusCode::INTERNAL_SERVER_ERROR, "unhealthy", reason),
        }
    }
}

/// An authenticated request.
struct Call {
    service: Arc<Service>,
    caller: Caller,
    method: Method,
    uri: Uri,
    headers: HeaderMap,
    query: Query,
    body: Body,
}

type Reply = ApiResult<Response>;

fn ok(value: &Value) -> Reply {
    Ok(json_response(StatusCode::OK, value))
}

fn empty(status: StatusCode) -> Reply {
    Ok(status.into_response())
}

/// The routes of one server.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Routes {
    All,
    /// Those below `/admin`.
    Admin,
    NotAdmin,
}

pub(crate) fn router(service: Arc<Service>, routes: Routes) -> Router {
    Router::new().fallback(serve).with_state((service, routes))
}

async fn serve(State((service, routes)): State<(Arc<Service>, Routes)>, request: Request) -> Response {
    let reply = timeout(REQUEST_TIMEOUT, respond(service, routes, request)).await;
    let reply = reply.unwrap_or_else(|_| Err(ApiError::internal("Request timed out")));
    reply.unwrap_or_else(|error| HttpError::new(error.status.as_u16().into(), error.message).into_response())
}

/// The decoded segments of a path. Clients often add a slash at its end.
fn segments(uri: &Uri) -> ApiResult<Vec<String>> {
    let decode = |segment| percent_encoding::percent_decode_str(segment).decode_utf8().map(String::from);
    let segments = uri.path().split_terminator('/').skip(1).map(decode).collect::<Result<_, _>>();
    let segments: Vec<String> = segments.map_err(|_| ApiError::invalid("The path is not valid UTF-8"))?;
    // The URL of a forwarded request would lose these, and name another resource than the one that was authorized.
    if segments.iter().any(|segment| segment == "." || segment == "..") {
        return Err(ApiError::invalid("The path must not contain `.` or `..`"));
    }
    Ok(segments)
}

/// Handles a request. `routes` are those that the listener serves.
async fn respond(service: Arc<Service>, routes: Routes, request: Request) -> Reply {
    let segments = segments(request.uri())?;
    let needed =
        if segments.first().is_some_and(|segment| segment == "admin") { Routes::Admin } else { Routes::NotAdmin };
    if routes != Routes::All && routes != needed {
        return Err(ApiError::new(StatusCode::NOT_FOUND, "HTTP 404 Not Found; see the worker's key admin.listeners"));
    }

    let path: Vec<&str> = segments.iter().map(String::as_str).collect();
    let method = request.method().clone();
    let uri = request.uri().clone();
    let headers = request.headers().clone();
    // These routes need no authenticated caller. `/health` is public. The others are for requests between workers,
    // which are signed with the session key, a secret that the workers share through the config topic.
    match (method.as_str(), &path[..]) {
        ("GET" | "HEAD", ["health"]) => {
            let (code, status, message) = service.health();
            return Ok(json_response(code, &json!({"status": status, "message": message})));
        }
        ("POST", ["connectors", name, action @ "tasks"])
        | ("PUT", ["connectors", name, action @ ("fence" | "declare")]) => {
            let herder = service.herder().await?;
            let body = Body::from_request(request, &()).await?;
            // `verify` checks that a worker of this group has signed the request.
            herder.verify(uri.path(), &headers, body.bytes())?;
            // A worker asks the leader to store task configurations, to create or replace a connector that the worker's
            // connector file declares, or to fence the producers of the previous tasks.
            let request = match *action {
                "tasks" => Internal::Tasks(body.json()?),
                "declare" => Internal::Declare(body.json()?),
                _ => Internal::Fence,
            };
            herder.execute(name, &request).await?;
            return empty(StatusCode::NO_CONTENT);
        }
        _ => {}
    }

    let (mut parts, body) = request.into_parts();
    // This fails unless the request is authenticated. `Call::handle` checks the route's permission.
    let caller = Caller::from_request_parts(&mut parts, &()).await?;
    let body = Body::from_request(Request::from_parts(parts, body), &()).await?;
    let query = Query::parse(uri.query().unwrap_or_default());
    let call = Call { service, caller, method, uri, headers, query, body };
    // A write continues when its client disconnects, so that it does not stop halfway. The timeout in `serve` cannot
    // cancel the spawned task, so that has its own.
    let handling = tokio::spawn(timeout(REQUEST_TIMEOUT, async move { call.handle(&segments).await }));
    let handled = handling.await.map_err(|_| ApiError::internal("Internal error; see the worker's log"))?;
    handled.map_err(|_| ApiError::internal("Request timed out"))?
}

impl Call {
    async fn handle(&self, segments: &[String]) -> Reply {
        let path: Vec<&str> = segments.iter().map(String::as_str).collect();
        let method = if self.method == Method::HEAD { "GET" } else { self.method.as_str() };
        let Some((permission, handler)) = routes::find(self, method, &path) else {
            // A path that has a route for another method gets 405.
            let exists = ["GET", "POST", "PUT"].iter().any(|method| routes::find(self, method, &path).is_some());
            let status = if exists { StatusCode::METHOD_NOT_ALLOWED } else { StatusCode::NOT_FOUND };
            return Err(ApiError::new(status, format!("HTTP {status}")));
        };
        // A denied attempt to change a connector is reported to the cluster's history.
        permission.check(&self.caller).inspect_err(|_| denials::report(self, method, &path))?;
        match handler.await {
            // The handler needs the leader, whose URL is in the error.
            Err(ApiError { leader: Some(leader), message, .. }) => self.forward(&leader, segments, &message).await,
            reply => reply,
        }
    }

    /// Sends the request to the leader. It takes at most two hops, which the parameter `forward` counts.
    /// After them, it fails with 409 and `conflict`.
    async fn forward(&self, leader: &str, segments: &[String], conflict: &str) -> Reply {
        // The first hop sets `forward=true`, and the second `forward=false`.
        let forward = match self.query.get("forward") {
            None => "forward=true",
            Some(_) if self.query.flag("forward") => "forward=false",
            Some(_) => return Err(ApiError::conflict(conflict)),
        };

        let parameters = self.uri.query().unwrap_or_default().split('&');
        let kept = parameters.filter(|parameter| !parameter.is_empty() && !parameter.starts_with("forward="));
        // The segments are encoded again, because the client's URL parser reads a backslash as a slash.
        let path: Vec<String> = segments.iter().map(|segment| http_server::encode_segment(segment)).collect();
        let target = format!("/{}?{}", path.join("/"), kept.chain([forward]).collect::<Vec<_>>().join("&"));

        let mut headers = copied(&self.headers, &[header::CONTENT_TYPE]);
        headers.extend(self.caller.authorization().map(|value| (header::AUTHORIZATION, value.clone())));
        headers.extend(self.origin().headers());
        let herder = self.service.herder().await?;
        let body = self.body.bytes().clone();
        let (status, headers, body) = herder.peers.send(self.method.clone(), leader, &target, headers, body).await?;

        if status.is_success() {
            // The caller's next request to this worker should see the write. It has succeeded in any case.
            let _ = herder.configs.refresh().await;
        }
        let headers = copied(&headers, &[header::CONTENT_TYPE, header::LOCATION, header::WWW_AUTHENTICATE]);
        Ok((status, headers, axum::body::Body::from(body)).into_response())
    }

    async fn herder(&self) -> ApiResult<Arc<Herder>> {
        self.service.herder().await
    }

    /// The author of the request, for the cluster's history. A forwarded request carries it in headers.
    fn origin(&self) -> Origin {
        // Only workers may write the config topic, so that permission shows whether the headers come from a worker.
        let config_topic = self.service.config.topic_names().first().copied().unwrap_or_default();
        Origin::of(&self.caller, &self.headers, config_topic)
    }

    /// The body as JSON. A request without a content type is accepted.
    fn json(&self) -> ApiResult<Value> {
        let media_type = self.headers.get(header::CONTENT_TYPE).map(|value| value.to_str().unwrap_or_default());
        let is_json = |text: &str| {
            text.split(';').next().is_some_and(|media_type| media_type.trim().eq_ignore_ascii_case("application/json"))
        };
        if !media_type.is_none_or(is_json) {
            let message = "HTTP 415 Unsupported Media Type: send the header `Content-Type: application/json`";
            return Err(ApiError::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, message));
        }
        Ok(self.body.json()?)
    }
}

fn copied(headers: &HeaderMap, names: &[header::HeaderName]) -> HeaderMap {
    names.iter().filter_map(|name| Some((name.clone(), headers.get(name)?.clone()))).collect()
}
