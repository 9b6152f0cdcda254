//! Requests for an instance of another proxy.
//!
//! An instance is a consumer of API v2, and a peer is another proxy. A cursor is the number of a response with records.
//!
//! Only this proxy sees whether the caller gets a forwarded read, so it reports that to the instance. It must look at
//! the connection after the caller's next request has arrived, which may be at any proxy. So it waits for the instance:
//!
//! ```text
//!  this proxy                              the instance's proxy
//!  POST ?read=7 ─────────────────────────▶ waits for the caller's next request
//!  looks at the connection ◀────────────── 204, or 202 to wait again
//!  POST ?read=7&outcome=received ────────▶ confirms the response, or goes back
//! ```

use std::sync::Arc;
use std::time::Duration;

use axum::http::{HeaderName, Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use http_server::{Delivery, Outcome, encode_segment};
use tokio::time::timeout;

use super::sent::{SETTLE_TIMEOUT, Sent};
use super::{CURSOR, Key, MAX_WAIT, not_found};
use crate::call::{Call, no_content};
use crate::callers::Who;
use crate::error::{Code, Result};
use crate::peers::Peer;
use crate::shared::Shared;

/// The header of a forwarded read whose outcome the instance needs. It holds the response's cursor.
pub(super) const NEEDS_REPORT: &str = "vltava-read";
/// The header of a forwarded read with the size of a page that the forwarding proxy can hold.
pub(super) const PAGE_BYTES: &str = "vltava-page-bytes";
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// The longest read, and time for a commit or a lookup.
const FORWARD_TIMEOUT: Duration = MAX_WAIT.saturating_mul(2);
const OUTCOMES: [(&str, Outcome); 3] =
    [("received", Outcome::Received), ("reset", Outcome::Reset), ("lost", Outcome::Lost)];

/// The route at which peers ask about an instance. `internal` serves it.
fn internal_path(key: &Key) -> String {
    format!("/vltava/instances/{}/{}", encode_segment(&key.group), encode_segment(&key.name))
}

/// Asks all peers for the instance. One that does not respond counts as dead.
pub(super) async fn locate(call: &Call, key: &Key) -> Result<Option<Peer>> {
    let mut probes = FuturesUnordered::new();
    for peer in call.shared.other_peers().await? {
        let request =
            call.shared.request_to(&peer, &call.who, Method::GET, &internal_path(key))?.timeout(PROBE_TIMEOUT);
        probes.push(async move {
            request.send().await.is_ok_and(|response| response.status().is_success()).then_some(peer)
        });
    }
    while let Some(probed) = probes.next().await {
        if probed.is_some() {
            return Ok(probed);
        }
    }
    Ok(None)
}

/// Passes a request for an instance that this proxy lacks to the peer that has it. It fails with 404 if none has.
pub(super) async fn forward(call: &Call, key: &Key) -> Result<Response> {
    let locations = &call.shared.instances.locations;
    // A request is forwarded at most once, so it cannot circle between proxies.
    if call.is_forwarded {
        return Err(not_found());
    }
    let known = locations.lock().get(key).cloned();
    if let Some(peer) = known {
        if let Some(response) = send(call, key, peer).await? {
            return Ok(response);
        }
        locations.lock().remove(key);
    }
    let peer = locate(call, key).await?.ok_or_else(not_found)?;
    {
        let mut locations = locations.lock();
        // The locations are only a cache, so emptying it is enough to bound it.
        if locations.len() >= 10 * call.shared.config.max_instances {
            locations.clear();
        }
        locations.insert(key.clone(), peer.clone());
    }
    send(call, key, peer).await?.ok_or_else(not_found)
}

/// Sends the request to a peer in the name of its caller (`call.who`), and copies the response. `key` names the
/// instance. `None` if the peer is unreachable, does not respond in time, or does not have the instance.
async fn send(call: &Call, key: &Key, peer: Peer) -> Result<Option<Response>> {
    let path = call.parts.uri.path_and_query().map_or("/", |path| path.as_str());
    let mut request = call.shared.request_to(&peer, &call.who, call.parts.method.clone(), path)?;
    for name in [header::ACCEPT, header::CONTENT_TYPE] {
        if let Some(value) = call.parts.headers.get(&name) {
            request = request.header(name, value);
        }
    }
    // A read's response passes through this proxy's memory, so it must fit this proxy's budget too. `check` fails
    // with 429 if there is no memory for a large response.
    if call.parts.method == Method::GET {
        call.shared.budget.check()?;
        request = request.header(PAGE_BYTES, call.shared.budget.page_bytes());
    }

    let Ok(mut received) = request.body(call.body.clone()).timeout(FORWARD_TIMEOUT).send().await else {
        return Ok(None);
    };

    // The response counts against this proxy's memory budget with its announced length, even while it arrives.
    let mut charge = call.shared.budget.reader_charge();
    charge.set(received.content_length().unwrap_or(0).min(call.shared.config.memory_bytes as u64) as usize);
    let body = http_client::read_body(&mut received, call.shared.config.memory_bytes).await;
    let body = body.map_err(|error| Code::Retriable.with(format_args!("the instance's proxy has failed: {error}")))?;

    // Only the error `NoInstance` means that the peer lacks the instance. Any other 404 goes to the caller.
    let code = || serde_json::from_slice::<serde_json::Value>(&body).ok()?["error_code"].as_u64();
    if received.status() == StatusCode::NOT_FOUND && code() == Some(Code::NoInstance as u64) {
        return Ok(None);
    }

    call.shared.monitor.counters.forwarded.add(1);
    // `hold` keeps the body charged until the server has written it.
    let mut response = Response::new(charge.hold(body).into());
    *response.status_mut() = received.status();
    for name in [header::CONTENT_TYPE, header::CACHE_CONTROL, header::RETRY_AFTER, HeaderName::from_static(CURSOR)] {
        if let Some(value) = received.headers().get(&name) {
            response.headers_mut().insert(name, value.clone());
        }
    }

    if let Some(cursor) =
        received.headers().get(NEEDS_REPORT).and_then(|header| header.to_str().ok()?.parse::<u64>().ok())
    {
        // With the tracker in the response, the HTTP server records in `delivery` whether the caller's connection takes
        // it.
        let delivery = Delivery::default();
        response.extensions_mut().insert(delivery.tracker());
        let path = format!("{}?read={cursor}", internal_path(key));
        let report = report(call.shared.clone(), call.who.clone(), peer, path, delivery);
        // `ended` is cancelled when the proxy aborts its tasks.
        tokio::spawn(call.shared.ended.clone().run_until_cancelled_owned(Box::pin(report)));
    }
    Ok(Some(response))
}

/// Waits until the instance needs the outcome of a forwarded read, and then reports it. Without a report, the instance
/// counts the response as lost. The result only serves `?`: `None` means that no report was made.
async fn report(shared: Arc<Shared>, who: Who, peer: Peer, path: String, delivery: Delivery) -> Option<()> {
    let post = async |path: &str, timeout| {
        let request = shared.request_to(&peer, &who, Method::POST, path).ok()?;
        request.timeout(timeout).send().await.ok().map(|response| response.status())
    };
    loop {
        match post(&path, FORWARD_TIMEOUT).await? {
            // The peer's wait has timed out before the caller's next request came.
            StatusCode::ACCEPTED => {}
            StatusCode::NO_CONTENT => break,
            _ => return None,
        }
    }
    // This decides from the state of the caller's connection whether the response has arrived.
    let outcome = delivery.settle(SETTLE_TIMEOUT).await;
    let (name, _) = OUTCOMES.iter().find(|(_, known)| *known == outcome)?;
    post(&format!("{path}&outcome={name}"), FORWARD_TIMEOUT).await.map(drop)
}

/// A peer asks whether this proxy has an instance, waits until the outcome of a read is needed, or reports it.
pub(crate) async fn internal(call: Call) -> Result<Response> {
    let instance = call.shared.instances.own.lock().get(&Key::of(&call)).cloned();
    // Only a peer may use this route.
    let instance = instance.filter(|_| call.is_forwarded).ok_or_else(not_found)?;
    // An instance that is closing cannot be found, but still needs the outcome of its last read.
    let Some(cursor) = call.query.number::<u64>("read")? else {
        return if instance.closing.is_cancelled() { Err(not_found()) } else { no_content() };
    };
    let find = |sent: &Sent| (sent.cursor == cursor).then(|| (sent.delivery.clone(), sent.is_due.clone()));
    let found = instance.last_response.lock().as_ref().and_then(find);
    let (delivery, is_due) = found.ok_or_else(|| Code::NotFound.with("the read has been settled"))?;
    // The wait below must also end when the instance is dropped, so this request must not keep it alive.
    drop(instance);
    match OUTCOMES.iter().find(|(name, _)| call.query.get("outcome") == Some(name)) {
        Some((_, outcome)) => delivery.report(*outcome),
        // Without an outcome, the peer waits for `is_due`, which is cancelled when the instance needs the report.
        None if timeout(MAX_WAIT, is_due.cancelled()).await.is_err() => return Ok(StatusCode::ACCEPTED.into_response()),
        None => {}
    }
    no_content()
}
