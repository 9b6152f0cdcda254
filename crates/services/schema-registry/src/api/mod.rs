//! The REST API: finds a request's route, checks its permission, and runs its handler on a snapshot of the state.
//!
//! One registry of a cluster is the writer, and the others forward their commands to it. `Box::pin` keeps the large
//! futures of the rarer paths out of that of a cached read.

mod call;
mod routes;
mod schemas;
mod settings;
mod subjects;

use std::sync::Arc;

use axum::Router;
use axum::extract::{FromRequest, FromRequestParts, Request};
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use http_server::access::Origin;
use http_server::{Body, Caller, Operation, Query, Resource};
use serde_json::{Value, json};

use self::call::Call;
use self::routes::{Handler, Read, Route};
use crate::decide::Command;
use crate::error::{Code, Result};
use crate::records::to_json;
use crate::state::State;
use crate::store::Store;
use crate::{changes, permissions};

const MEDIA_TYPES: [&str; 3] =
    ["application/vnd.schemaregistry.v1+json", "application/vnd.schemaregistry+json", "application/json"];

/// Routes `/metrics`, which shows the registry's conditions, and passes every other request to the table in `routes`.
pub(crate) fn router(store: Arc<Store>) -> Router {
    let registry = observe::Registry::default();
    let conditions = store.monitor.conditions.clone();
    registry.collect_with(move |page| conditions.print(page));
    let metrics = axum::routing::get(move |caller: Caller| std::future::ready(metrics(&registry, &caller)));
    Router::new().route("/metrics", metrics).fallback(move |request: Request| respond(store.clone(), request))
}

fn metrics(registry: &observe::Registry, caller: &Caller) -> Result<Response> {
    caller.require(Operation::Describe, Resource::CLUSTER)?;
    Ok(([(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], registry.print()).into_response())
}

async fn respond(store: Arc<Store>, request: Request) -> Response {
    let media_type = HeaderValue::from_static(media_type(request.headers()));
    let mut response = match handle(&store, request).await {
        Ok(body) if body.is_empty() => return StatusCode::NO_CONTENT.into_response(),
        Ok(body) => Response::new(body.into()),
        Err(error) => error.into_response(),
    };
    response.headers_mut().insert(header::CONTENT_TYPE, media_type);
    response
}

/// The first of our types that `Accept` names, or else the first of `MEDIA_TYPES`.
fn media_type(headers: &HeaderMap) -> &'static str {
    let accept = headers.get(header::ACCEPT).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let mut accepted = accept.split(',').filter_map(|entry| entry.split(';').next()).map(str::trim);
    accepted.find_map(|name| MEDIA_TYPES.into_iter().find(|known| *known == name)).unwrap_or(MEDIA_TYPES[0])
}

/// Authenticates a request and runs its route. Returns the body of the response, which is empty for 204.
async fn handle(store: &Store, request: Request) -> Result<Vec<u8>> {
    let (mut parts, body) = request.into_parts();
    let caller = Caller::from_request_parts(&mut parts, &()).await?;
    let (route, path) = routes::find(&parts.method, parts.uri.path())?;
    let query = parts.uri.query().map(Query::parse).unwrap_or_default();
    let is_write = matches!(route.handler, Handler::Write(_) | Handler::Forwarded);
    // The origin says who makes a change, for the cluster's history.
    let origin = if is_write { Origin::of(&caller, &parts.headers, &store.config.topic) } else { Origin::default() };
    // A client certificate cannot be forwarded, so the forwarding registry names the caller in a header. That name
    // counts only from a principal that may write the schemas topic.
    let caller = match route.handler {
        Handler::Forwarded => Origin::caller(caller, &parts.headers, &store.config.topic),
        _ => caller,
    };
    let body = Body::from_request(Request::from_parts(parts, body), &()).await?;
    let call = Call { caller, path, query, body, config: store.config.clone() };
    match route.handler {
        Handler::Constant(text) => Ok(text.into()),
        Handler::Immutable(handler) | Handler::ByGuid(handler) | Handler::Quick(handler) | Handler::Slow(handler) => {
            read(store, route, handler, Arc::new(call)).await
        }
        Handler::Write(handler) => Box::pin(write(store, handler, call, origin)).await,
        Handler::Forwarded => Box::pin(write_forwarded(store, call, origin)).await,
        Handler::ClusterId => {
            let clusters = json!({
                "kafka-cluster": Box::pin(store.kafka_cluster_id()).await?,
                "schema-registry-cluster": store.config.cluster_name,
            });
            Ok(to_json(&json!({"id": "", "scope": {"path": [], "clusters": clusters}})))
        }
    }
}

/// Runs a read on the latest state, or on the cached one while the cluster is unavailable. A result from the cached
/// state counts only if it is a success, because the schema may be newer than the cache. After an error, the read is
/// repeated on the latest state.
async fn read(store: &Store, route: &'static Route, handler: Read, call: Arc<Call>) -> Result<Vec<u8>> {
    // A `format` needs the schema to be parsed.
    let is_slow =
        matches!(route.handler, Handler::Slow(_)) || call.query.get("format").is_some_and(|format| !format.is_empty());
    let run = async |state: Arc<State>| {
        // This checks the permission that the route requires.
        route.needs.check(&call, &state)?;
        // Quick work runs here, and the rest on a blocking thread. The first lookup by GUID is slow, because it builds
        // an index.
        if !is_slow && (!matches!(route.handler, Handler::ByGuid(_)) || state.has_guid_index()) {
            return handler(&call, &state);
        }
        let call = call.clone();
        store.compute(move || handler(&call, &state)).await
    };
    if let Some(cached) = store.reader.cached() {
        // What an id or a GUID names does not change, so those routes try the cached state without catching up.
        if !matches!(route.handler, Handler::Immutable(_) | Handler::ByGuid(_))
            && let Some(latest) = Box::pin(store.reader.latest_if_available()).await
        {
            return run(latest).await;
        }
        if let Ok(body) = run(cached).await {
            return Ok(body);
        }
    }
    run(Box::pin(store.reader.latest()).await?.state).await
}

/// Builds the command of a request, checks the caller's permission, and has the writer carry it out. `origin` says who
/// makes the change, for the cluster's history of administrative changes.
async fn write(store: &Store, handler: routes::Write, call: Call, origin: Origin) -> Result<Vec<u8>> {
    // The state is the registry's content, as read from the schemas topic. While the cluster is unavailable, the cached
    // state serves to build and check the command. Without one, the request waits for the latest or fails.
    let cached = store.reader.cached();
    let (state, is_latest) = match (cached, store.reader.latest_if_available().await) {
        (_, Some(latest)) => (latest, true),
        (Some(cached), None) => (cached, false),
        (None, None) => (store.reader.latest().await?.state, true),
    };
    let command = handler(&call, &state)?;
    let permitted = permissions::require_command(&call.caller, &state, &command);
    // A denied command goes into the cluster's history too.
    permitted.inspect_err(|_| store.reporter.denied(changes::tried(&origin, &command)))?;

    // Only a registration can succeed from the cached state during an outage, and only it takes a `format`. For the
    // other commands, a null result gives an empty body, and so 204.
    let Command::Register { subject, .. } = &command else {
        return store
            .write(&call.caller, &origin, command)
            .await
            .map(|value| if value.is_null() { Vec::new() } else { to_json(&value) });
    };
    let subject = subject.clone();
    // During an outage, a schema that the subject already has is reported without a write.
    let known = if is_latest { None } else { known_schema(store, state.clone(), command.clone()).await };
    let mut response = match known {
        Some(response) => response,
        None => store.write(&call.caller, &origin, command).await?,
    };
    // `format` requests the schema in the response in another notation, which needs the state after the write.
    if call.query.get("format").is_some() {
        let state = store.reader.latest().await?.state;
        response = store.compute(move || subjects::format_registered(&call, &state, &subject, response)).await?;
    }
    Ok(to_json(&response))
}

/// The response to registering a schema that the subject already has, so that producers can start during an outage.
/// `None` if the command would write records, or would fail.
async fn known_schema(store: &Store, state: Arc<State>, command: Command) -> Option<Value> {
    let defaults = store.config.defaults;
    let decision = store.compute(move || crate::decide::decide(&state, defaults, &command)).await.ok()?;
    decision.records.is_empty().then_some(decision.response)
}

/// Carries out a command that another registry has forwarded. A denial here is not reported, because the forwarding
/// registry then makes the change itself.
async fn write_forwarded(store: &Store, call: Call, origin: Origin) -> Result<Vec<u8>> {
    // The path names the writer's instance id, so a registry that has restarted at the same URL rejects the command.
    if call.path.parameter(0).parse() != Ok(store.instance.id) {
        return Err(Code::NotTheWriter.with("This registry is not the writer."));
    }
    let command: Command = call.json()?;
    permissions::require_command(&call.caller, &store.reader.latest().await?.state, &command)?;
    Ok(to_json(&json!({"result": store.write_forwarded(&origin, command).await?})))
}
