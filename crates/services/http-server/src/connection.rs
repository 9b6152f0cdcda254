//! One connection: the TLS handshake, its requests, and the idle timeout.

use std::convert::Infallible;
use std::net::IpAddr;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use axum::http::{Extensions, HeaderValue, Method, Request, StatusCode, header};
use axum::response::{IntoResponse, Response};
use futures_util::FutureExt;
use http_body_util::BodyExt;
use hyper::body::{Body as _, Incoming};
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;

use crate::delivery::{QuietClose, TrackedSocket, lock};
use crate::server::Shared;
use crate::{Delivery, HttpError, Outcome, Principal, Tracker, browser, compression};

/// The value of `idle_since_ms` while a handler runs.
const BUSY: u64 = u64::MAX;
/// hyper does not accept a smaller buffer.
const MIN_HEADER_BYTES: usize = 8 << 10;

trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Stream for S {}

/// A connection's stream, and the watch on its client's certificate.
type Established = (Box<dyn Stream>, Option<tls::PeerWatch>);

/// The state of a connection. Extractors find it in the request's extensions.
pub(crate) struct Connection {
    pub(crate) server: Arc<Shared>,
    pub(crate) address: IpAddr,
    /// The principal of the client's certificate, which the TLS handshake sets.
    pub(crate) certificate: OnceLock<Principal>,
    /// The tracker of the response that is being written.
    /// A service adds one to a response to learn whether that response reaches the client.
    pub(crate) sending: Mutex<Option<Tracker>>,
    /// The last tracked response, from its last byte until the next request.
    pub(crate) sent: Mutex<Option<Delivery>>,
    /// Whether `Host` must name this machine, which protects an unauthenticated listener from DNS rebinding.
    checks_host: bool,
    idle_since_ms: AtomicU64,
}

impl Connection {
    pub(crate) fn new(server: Arc<Shared>, address: IpAddr, checks_host: bool) -> Connection {
        let idle_since_ms = AtomicU64::new(server.started.elapsed().as_millis() as u64);
        Connection {
            server,
            address,
            certificate: OnceLock::new(),
            sending: Mutex::default(),
            sent: Mutex::default(),
            checks_host,
            idle_since_ms,
        }
    }

    pub(crate) fn of(extensions: &Extensions) -> Result<&Arc<Connection>, HttpError> {
        extensions.get().ok_or_else(|| HttpError::new(500, "the request did not come through the HTTP server"))
    }

    /// When the last handler ended, as the time since the server's start. `None` while one runs.
    pub(crate) fn idle_since(&self) -> Option<Duration> {
        Some(self.idle_since_ms.load(Ordering::Relaxed)).filter(|since_ms| *since_ms != BUSY).map(Duration::from_millis)
    }

    fn restart_idle_time(&self) {
        self.idle_since_ms.store(self.server.started.elapsed().as_millis() as u64, Ordering::Relaxed);
    }

    /// Completes when no handler has run for the idle timeout. This also ends clients that send a request's head or
    /// read a response too slowly.
    async fn timed_out(&self) {
        let timeout = self.server.config.limits.idle_timeout;
        loop {
            let idle = self.idle_since().map(|since| self.server.started.elapsed().saturating_sub(since));
            // While a handler runs, the idle time counts as zero, so the next check comes after a whole timeout.
            match timeout.checked_sub(idle.unwrap_or_default()) {
                Some(left) => tokio::time::sleep(left).await,
                None => return,
            }
        }
    }
}

/// Serves a connection's requests until the client leaves, the connection is idle for too long, the client's
/// certificate is revoked, or the server stops.
pub(crate) async fn serve(connection: Arc<Connection>, socket: TcpStream, is_https: bool) {
    // The error is ignored, because without TCP_NODELAY a response is only slower.
    let _ = socket.set_nodelay(true);
    // The wrapper reports whether a response reaches the client, if its service has requested that (`sending`).
    let socket = TrackedSocket::new(socket, connection.clone());
    let mut timed_out = pin!(connection.timed_out());
    let mut stopping = pin!(connection.server.stopping.cancelled());
    let revoked = CancellationToken::new();
    // `_watch` must live as long as the connection, because it reports the revocation of the certificate.
    let (stream, _watch): Established = match is_https {
        false => (Box::new(socket), None),
        true => tokio::select! {
            // Unboxed, the handshake's state would be part of every connection's task.
            done = Box::pin(handshake(&connection, socket, revoked.clone())) => match done {
                Some((stream, watch)) => (Box::new(QuietClose { stream, connection: connection.clone() }), watch),
                None => return,
            },
            () = &mut timed_out => return,
            () = &mut stopping => return,
        },
    };

    let service = service_fn(|request| respond(connection.clone(), request));
    // A request's head must fit into hyper's read buffer, so the buffer's size limits the headers.
    let max_header_bytes = connection.server.config.limits.max_header_bytes.max(MIN_HEADER_BYTES);
    let requests = http1::Builder::new().max_buf_size(max_header_bytes).serve_connection(TokioIo::new(stream), service);
    let mut requests = pin!(requests);
    tokio::select! {
        _ = &mut requests => return,
        () = &mut timed_out => return,
        () = revoked.cancelled() => return,
        () = &mut stopping => requests.as_mut().graceful_shutdown(),
    }
    // The server stops, and a running request may finish first.
    // An error here means that the client has left.
    let _ = requests.await;
}

/// Cancels `revoked` if the client's certificate is revoked later.
/// Returns `None` if the handshake fails.
async fn handshake(connection: &Connection, socket: TrackedSocket, revoked: CancellationToken) -> Option<Established> {
    let tls = connection.server.config.tls.as_ref()?;
    // `now` returns the TLS configuration that is in force for a new connection.
    let stream = TlsAcceptor::from(tls.config.now()).accept(socket).await;
    let stream =
        stream.inspect_err(|error| tracing::debug!(client = %connection.address, %error, "TLS handshake failed"));
    let stream = stream.ok()?;
    // The second part of the stream is the TLS session. The first certificate of the chain is the client's own.
    let chain = stream.get_ref().1.peer_certificates();
    let certificate = chain.and_then(|chain| chain.first());
    if let Some(principal) = certificate.and_then(|certificate| tls.principal(certificate)) {
        connection.certificate.get_or_init(|| principal);
    }
    let watch = tls::close_when_revoked(chain, &connection.address, move || revoked.cancel());
    Some((Box::new(stream), watch))
}

/// Handles one request. The connection does not count as idle meanwhile, and a panic of the handler becomes a 500.
async fn respond(connection: Arc<Connection>, request: Request<Incoming>) -> Result<Response, Infallible> {
    connection.idle_since_ms.store(BUSY, Ordering::Relaxed);
    // A pipelined request can arrive before the previous response is acknowledged. That response stays tracked.
    // `try_settle` checks for the client's TCP acknowledgement, and returns `Written` while there is none.
    drop(lock(&connection.sent).take_if(|sent| sent.try_settle() != Outcome::Written));

    let outcome = AssertUnwindSafe(route(&connection, request)).catch_unwind().await;
    let outcome = outcome.unwrap_or_else(|_| Err(HttpError::new(500, "internal error; see the server's log")));
    let mut response = outcome.into_response();
    response.headers_mut().insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    connection.restart_idle_time();

    // Only a response of known length can be tracked. The socket reports its outcome once it has flushed it.
    if response.body().size_hint().exact().is_some() {
        if let Some(tracker) = response.extensions_mut().remove() {
            *lock(&connection.sending) = Some(tracker);
        }
        return Ok(response);
    }
    // A streamed response, such as server-sent events, stays open while the client takes its parts.
    let restart = move |frame| {
        connection.restart_idle_time();
        frame
    };
    Ok(response.map(|body| axum::body::Body::new(body.map_frame(restart))))
}

/// The address of the client that sent a request. `None` if the request did not come through the server.
pub fn client_address(extensions: &Extensions) -> Option<IpAddr> {
    Connection::of(extensions).ok().map(|connection| connection.address)
}

/// Applies the checks against foreign web pages and the CORS rules, and passes the request to the service's router.
async fn route(connection: &Arc<Connection>, mut request: Request<Incoming>) -> Result<Response, HttpError> {
    let server = &connection.server;
    if connection.checks_host {
        browser::check_host(request.headers(), &server.config)?;
    }
    // `origin` is set only for a page of another origin that the configuration allows.
    let origin = browser::check_origin(request.headers(), &server.config)?;
    // `OPTIONS` from such a page is a CORS preflight, whose response needs only the headers that are added below.
    let mut response = if origin.is_some() && request.method() == Method::OPTIONS {
        StatusCode::NO_CONTENT.into_response()
    } else if origin.is_some() && !server.config.cors.allows(request.method()) {
        let text = format!("the method {} is not in access.control.allow.methods", request.method());
        HttpError::new(403, text).into_response()
    } else {
        request.extensions_mut().insert(connection.clone());
        call_router(server, request).await.into_response()
    };
    if let Some(origin) = origin {
        server.config.cors.allow_origin(response.headers_mut(), origin);
    }
    Ok(response)
}

/// Calls the service's router, and handles gzip in both directions.
async fn call_router(server: &Shared, request: Request<Incoming>) -> Result<Response, HttpError> {
    let compresses = server.config.compresses && compression::accepts_gzip(request.headers());
    let request = compression::decode(request)?;
    // The router's error type is `Infallible`.
    let Ok(response) = TowerToHyperService::new(server.router.clone()).call(request).await;
    let response = with_json_error(response);
    if compresses { Box::pin(compression::encode(response)).await } else { Ok(response) }
}

/// Gives the router's own errors (unknown path, wrong method, undecodable path) the form of all others.
fn with_json_error(response: Response) -> Response {
    let status = response.status();
    let content_type = response.headers().get(header::CONTENT_TYPE);
    // axum's own errors have no body, or one of plain text. Those of the handlers are JSON.
    let is_router_error = match status {
        StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED => content_type.is_none(),
        StatusCode::BAD_REQUEST => content_type.is_some_and(|value| value.as_bytes().starts_with(b"text/plain")),
        _ => false,
    };
    if !is_router_error {
        return response;
    }
    let mut error = HttpError::new(status.as_u16().into(), format!("HTTP {status}")).into_response();
    if let Some(methods) = response.headers().get(header::ALLOW) {
        error.headers_mut().insert(header::ALLOW, methods.clone());
    }
    error
}
