//! From a request to its handler: the route, the caller, and the body within its limits.
//!
//! A peer is another proxy, and an instance is a consumer of API v2. A job is a record that a share group has locked
//! for a caller, and its receipt is the text with which the caller acknowledges it.

use std::sync::Arc;

use axum::body::{Body, HttpBody};
use axum::extract::{FromRequestParts, Request};
use axum::http::request::Parts;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http_body_util::BodyExt;
use http_server::{Caller, Operation, Query, Resource};
use percent_encoding::percent_decode_str;
use tokio::time::Instant;

use crate::budget::Charge;
use crate::call::{Call, JSON, blocked, response};
use crate::callers::{Acting, Who};
use crate::error::{Code, Result};
use crate::events;
use crate::peers::FORWARDED;
use crate::routes::{Handler, Pending, ROUTES, Route};
use crate::shared::Shared;

/// The limit for bodies without records, which are parsed into values.
const MAX_CONTROL_BYTES: usize = 1 << 20;

/// Serves one request. It also disposes of a body that the handler has not read, and counts the response.
pub(crate) async fn respond(shared: Arc<Shared>, request: Request) -> Response {
    let arrived_at = Instant::now();
    let (parts, mut body) = request.into_parts();
    let awaits_continue = parts.headers.contains_key(header::EXPECT);

    let path = parts.uri.path();
    let path = path.strip_suffix('/').filter(|rest| !rest.is_empty()).unwrap_or(path);
    let found = ROUTES.iter().find(|route| route.method == parts.method.as_str() && route.matches(path));
    let mut response = match found {
        Some(route) => {
            // An event stream may report an error as an event, and needs the request's headers for that.
            let stream_headers = route.path.ends_with("/events").then(|| Box::new(parts.headers.clone()));
            // The box is freed before the handler waits, which is most of a request's time.
            let started = Box::pin(start(&shared, route, arrived_at, parts, &mut body)).await;
            let result = match started {
                Ok(handling) => handling.await,
                Err(error) => Err(error),
            };
            result.unwrap_or_else(|error| match stream_headers {
                Some(headers) => events::refuse(error, &headers),
                None => error.into_response(),
            })
        }
        None => no_route(path),
    };

    // HTTP requires `Allow` with a 405. It is empty for an endpoint that the configuration disables.
    if response.status() == StatusCode::METHOD_NOT_ALLOWED {
        response.headers_mut().entry(header::ALLOW).or_insert(HeaderValue::from_static(""));
    }

    // The body is unread. A client that waits for "100 Continue" will not send it, and one of unknown length or above
    // twice the limit may not be drained. In those cases the connection cannot be reused.
    if !body.is_end_stream() {
        let max_bytes = 2 * shared.config.http.server.limits.max_body_bytes as u64;
        if awaits_continue || body.size_hint().upper().is_none_or(|bytes| bytes > max_bytes) {
            response = last_of_connection(response);
        }
        if !awaits_continue {
            tokio::spawn(discard(body, max_bytes));
        }
    }

    // There is one counter for each of 2xx to 5xx.
    shared.monitor.counters.requests[usize::from(response.status().as_u16() / 100).clamp(2, 5) - 2].add(1);
    response
}

/// Reads a body that no handler has read. Otherwise the server closes the connection, and a client that is still sending
/// sees a reset instead of the response. The connection's idle timeout ends a slow body.
async fn discard(mut body: Body, max_bytes: u64) {
    let mut bytes = 0;
    while bytes <= max_bytes
        && let Ok(Some(data)) = next_data(&mut body).await
    {
        bytes += data.len() as u64;
    }
}

/// Keeps the client from reusing a connection whose request may stay unread.
fn last_of_connection(response: impl IntoResponse) -> Response {
    ([(header::CONNECTION, "close")], response).into_response()
}

/// Returns 405 if the path has routes for other methods, and otherwise 404.
fn no_route(path: &str) -> Response {
    let methods: std::collections::BTreeSet<&str> =
        ROUTES.iter().filter(|route| route.matches(path)).map(|route| route.method).collect();
    if methods.is_empty() {
        return Code::NotFound.with("HTTP 404 Not Found; GET /openapi.json lists the routes").into_response();
    }
    ([(header::ALLOW, Vec::from_iter(methods).join(", "))], Code::WrongMethod.with("HTTP 405 Method Not Allowed"))
        .into_response()
}

/// Checks the request and reads its body, and returns the handler's future.
async fn start(
    shared: &Arc<Shared>,
    route: &'static Route,
    arrived_at: Instant,
    mut parts: Parts,
    body: &mut Body,
) -> Result<Pending> {
    let endpoints = &shared.config.endpoints;
    // Only the endpoints of the APIs v2 and v3 have such names, and the configuration can disable them.
    if route.name.starts_with("api.") {
        if !endpoints.has_api_of(route.name) {
            return Err(Code::NotFound.with("the proxy's configuration disables this API"));
        }
        // The lists are the configured allowlist and blocklist of endpoint names. `FORMAT` in a name stands for the
        // records' format, so the handler checks such a name once it knows the format.
        if endpoints.has_lists() && !route.name.ends_with("FORMAT") && !endpoints.lists_allow(route.name) {
            return Err(blocked(&parts.method));
        }
    }

    // A public route has constant JSON, and needs no authentication.
    if let Handler::Public(text) = route.handler {
        return Ok(Box::pin(std::future::ready(Ok(response(StatusCode::OK, JSON, text())))));
    }

    check_fetch_site(route, &parts)?;
    // Without authentication, a web page could reach the proxy by DNS rebinding, so its `Host` is checked.
    // With HTTPS, the certificate does not match a name that a page has pointed at this proxy.
    let server = &shared.config.http.server;
    let is_exposed =
        !shared.access.requires_authentication() && server.listeners.iter().any(|listener| !listener.is_https);
    // Browsers send `Origin` with every method but GET and HEAD, so any other request without it is not from a page.
    // Apps on phones share the browsers' other headers.
    if is_exposed && (parts.method.is_safe() || parts.headers.contains_key(header::ORIGIN)) {
        http_server::check_host_of_page(&parts.headers, server)?;
    }

    // A peer that forwards a request names the original caller in this header.
    let forwarded = parts.headers.get(FORWARDED);
    let is_forwarded = forwarded.is_some();
    // `Held` marks the routes for an instance or a job that one proxy holds.
    // A peer connects with its own certificate, which must never stand in for a caller.
    if is_forwarded && !matches!(route.handler, Handler::Held(_)) {
        return Err(Code::Forbidden.with("only requests for instances and receipts can be forwarded"));
    }
    let who = match forwarded {
        Some(header) => Box::pin(shared.forwarded_caller(header, &parts)).await?,
        None => authenticate(shared, &mut parts).await?,
    };

    check_query(route, parts.uri.query().unwrap_or_default())?;
    // A segment in braces, such as `{topic}`, is a parameter.
    let values = route.path.split('/').zip(parts.uri.path().split('/')).filter(|(segment, _)| segment.starts_with('{'));
    let decoded = values.map(|(_, value)| percent_decode_str(value).decode_utf8().map(String::from));
    let parameters = decoded.collect::<Result<_, _>>().map_err(|_| Code::BadRequest.with("the path is not UTF-8"))?;

    let mut call = Call {
        shared: shared.clone(),
        arrived_at,
        who,
        is_forwarded,
        endpoint: route.name,
        parameters,
        query: parts.uri.query().map(Query::parse).unwrap_or_default(),
        parts,
        body: Bytes::new(),
        charge: shared.budget.charge(),
    };

    let max_bytes = shared.config.http.server.limits.max_body_bytes;
    let (handler, max_bytes) = match route.handler {
        Handler::Stream(handler) => {
            // The handler takes the body, so `respond` cannot drain it, and an error must end the connection.
            let handling = handler(call, std::mem::take(body));
            return Ok(Box::pin(async { Ok(handling.await.unwrap_or_else(last_of_connection)) }));
        }
        Handler::Records(handler) => (handler, max_bytes),
        Handler::Plain(handler) | Handler::Held(handler) => (handler, max_bytes.min(MAX_CONTROL_BYTES)),
        Handler::Public(_) => unreachable!("it has returned above"),
    };

    if !body.is_end_stream() {
        let timeout = shared.config.http.server.limits.idle_timeout;
        let read = tokio::time::timeout(timeout, read_body(body, max_bytes, &mut call.charge)).await;
        call.body =
            read.map_err(|_| Code::TooSlow.with("the request body did not arrive within http.idle.timeout.ms"))??;
        // A chunked body does not report its end, even when it has been read, so `respond` would take it for unread.
        *body = Body::empty();
    }
    Ok(handler(call))
}

/// Rejects unknown query parameters of queues and events. Confluent's routes ignore them, as its clients expect.
fn check_query(route: &Route, query: &str) -> Result<()> {
    if query.is_empty() || !(route.path.starts_with("/queues/") || route.path.ends_with("/events")) {
        return Ok(());
    }
    // A signature declares each query parameter as `?name:type`.
    let known = route.signature.split(' ').filter_map(|word| Some(word.strip_prefix('?')?.split_once(':')?.0));
    let known = Vec::from_iter(known);
    let names = query.split('&').filter_map(|pair| pair.split('=').next());
    let mut names = names.map(|name| percent_decode_str(name).decode_utf8_lossy());
    let Some(name) = names.find(|name| !name.is_empty() && !known.contains(&&**name)) else { return Ok(()) };
    let known = if known.is_empty() { "only a JSON body".to_owned() } else { known.join(", ") };
    Err(Code::BadRequest.with(format_args!("unknown query parameter `{name:.100}`: this route takes {known}")))
}

/// Rejects a request that a page of another origin has made without CORS. An image or a link on another site makes a
/// browser send a GET without `Origin`, and a read moves an instance on.
///
/// Browsers send `Sec-Fetch-Site` only to https and localhost. Elsewhere, a browser is recognized by `User-Agent` and
/// `Accept-Language`, which a page cannot remove, and its read must then come from a page of this host.
fn check_fetch_site(route: &Route, parts: &Parts) -> Result<()> {
    let text = |name: &str| parts.headers.get(name).and_then(|value| value.to_str().ok());
    let is_foreign = match text("sec-fetch-site") {
        // `same-site` is another origin too, such as another port or subdomain.
        Some(site) => matches!(site, "cross-site" | "same-site"),
        None if route.name == "api.v2.consumers.consume-FORMAT" => {
            let is_browser = text("user-agent").is_some_and(|agent| agent.starts_with("Mozilla/"))
                && parts.headers.contains_key(header::ACCEPT_LANGUAGE);
            // The host is the third part of `scheme://host/path`.
            let page_host = text("referer").and_then(|url| url.split('/').nth(2));
            is_browser && (page_host.is_none() || page_host != text("host"))
        }
        None => false,
    };
    // The server applies the CORS rules to a request with `Origin`.
    match is_foreign && !parts.headers.contains_key(header::ORIGIN) {
        true => Err(Code::Forbidden.with("a page of another origin needs CORS; see access.control.allow.origin")),
        false => Ok(()),
    }
}

/// Authenticates the caller, and decides how it reaches the brokers: with its own password or token, or through the
/// proxy's credentials if it has a certificate or the proxy is open.
async fn authenticate(shared: &Shared, parts: &mut Parts) -> Result<Who> {
    let caller = Caller::from_request_parts(parts, &()).await?;
    let acting = match caller.authorization() {
        _ if !shared.access.requires_authentication() => Acting::Open,
        Some(_) => Acting::Own,
        None => Acting::Delegated,
    };
    Ok(Who::new(caller, acting))
}

/// Reads a whole body of at most `max_bytes`. It is charged to the memory budget as it arrives, so a client that only
/// announces a large one holds nothing.
async fn read_body(body: &mut Body, max_bytes: usize, charge: &mut Charge) -> Result<Bytes> {
    let too_large = || {
        // The limit for bodies without records has no key to name.
        let key = if max_bytes == MAX_CONTROL_BYTES { "" } else { " (http.max.request.bytes)" };
        Code::TooLarge.with(format_args!("the request body exceeds {max_bytes} bytes{key}"))
    };
    let announced = body.size_hint().lower();
    if announced > max_bytes as u64 {
        return Err(too_large());
    }
    let mut bytes = Vec::new();
    while let Some(data) = next_data(body).await? {
        if bytes.len() + data.len() > max_bytes {
            return Err(too_large());
        }
        charge.grow(data.len())?;
        // A body that arrives in one piece needs no copy.
        if bytes.is_empty() && data.len() as u64 == announced {
            return Ok(data);
        }
        bytes.extend_from_slice(&data);
    }
    Ok(bytes.into())
}

/// The next part of a request body. It is cancel safe.
pub(crate) async fn next_data(body: &mut Body) -> Result<Option<Bytes>> {
    while let Some(frame) = body.frame().await {
        let frame =
            frame.map_err(|error| Code::BadRequest.with(format_args!("cannot read the request body: {error}")))?;
        // Other frames are trailers, which are ignored.
        if let Ok(data) = frame.into_data() {
            return Ok(Some(data));
        }
    }
    Ok(None)
}

pub(crate) async fn metrics(call: Call) -> Result<Response> {
    call.who.caller.require(Operation::Describe, Resource::CLUSTER).map_err(|error| Code::Forbidden.with(error))?;
    let shared = &call.shared;
    let text = shared.monitor.print([
        ("vltava_proxy_instances", shared.instances.count()),
        ("vltava_proxy_queues", shared.queues.count()),
        ("vltava_proxy_event_streams", shared.config.max_event_streams - shared.event_streams.available_permits()),
        ("vltava_proxy_callers", shared.callers.count()),
        ("vltava_proxy_memory_bytes", shared.budget.used()),
    ]);
    Ok(response(StatusCode::OK, "text/plain; version=0.0.4; charset=utf-8", text))
}
