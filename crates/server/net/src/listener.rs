//! A listener: accepts connections within its limits and starts a task for each.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use bytes::Bytes;
use observe::RateLimitedLog;
use runtime::{Account, BufferedReads, Descriptors, Interruptible, Port, socket};
use state_machine::limits;
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::time::Instant;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{debug, info, warn};

use crate::connection::{Bounds, Connection};
use crate::end::End;
use crate::open_connections::{EvictionCause, OpenConnections, Registration};
use crate::transport::{IDLE_BYTES, TLS_BUFFER_BYTES, Transport};
use crate::{AcceptDecision, ConnectionInfo, Service};

/// The backoff after a failed accept, for example when no file descriptors are left.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

static NEXT_ID: AtomicU64 = AtomicU64::new(1);

/// Rate limits for the log lines that unauthenticated clients can trigger.
static TOO_MANY_LOG: RateLimitedLog = RateLimitedLog::new();
static ACCEPT_ERROR_LOG: RateLimitedLog = RateLimitedLog::new();
static INVALID_FRAME_LOG: RateLimitedLog = RateLimitedLog::new();
static HANDSHAKE_ERROR_LOG: RateLimitedLog = RateLimitedLog::new();
static CLOSED_LOG: RateLimitedLog = RateLimitedLog::new();
static EVICTED_LOG: RateLimitedLog = RateLimitedLog::new();

/// The limits for unauthenticated connections.
#[derive(Clone, Debug)]
pub struct UnauthenticatedLimits {
    /// The longest frame in bytes (`sasl.server.max.receive.size`).
    pub frame_bytes: usize,
    /// A connection is closed if it has not authenticated within this time, which includes the TLS handshake.
    pub timeout: Duration,
    /// Memory for unauthenticated requests, shared by all listeners of the node.
    pub budget: Account,
}

/// The limits of a listener.
#[derive(Clone, Debug)]
pub struct Limits {
    /// The longest frame in bytes (`socket.request.max.bytes`).
    pub frame_bytes: usize,
    /// The limits that apply until a client has authenticated.
    pub unauthenticated: UnauthenticatedLimits,
    /// The maximum number of requests in flight on one connection.
    pub pipeline: usize,
    /// A connection reads no further request while this many response bytes wait to be sent.
    pub outbox_bytes: usize,
    /// The idle timeout of a connection. `None` disables it.
    pub idle: Option<Duration>,
    /// The length of the accept queue.
    pub backlog: u32,
    /// The socket's send buffer size. `None` keeps the system default.
    pub send_buffer: Option<usize>,
    /// The socket's receive buffer size. `None` keeps the system default.
    pub receive_buffer: Option<usize>,
    /// Memory for received requests, shared by all listeners of the node.
    pub budget: Account,
    /// Memory for responses that wait to be sent, shared by all listeners of the node.
    pub responses: Account,
    /// The connections of all listeners of the node, and their memory.
    pub connections: OpenConnections,
}

/// A listener cannot be opened.
#[derive(Debug, thiserror::Error)]
#[error("listener {name} cannot listen on {address}: {source}")]
pub struct ListenerError {
    /// The listener's name.
    pub name: String,
    /// The address as configured.
    pub address: String,
    /// The operating system's error.
    pub source: io::Error,
}

/// The shutdown signals of a listener and its connections.
#[derive(Clone, Debug, Default)]
pub struct Stops {
    /// Stops accepting connections and reading requests.
    pub stop: CancellationToken,
    /// Closes connections without waiting for their requests in flight.
    pub abort: CancellationToken,
}

/// Connections may use half of the file descriptors. A protected listener, which is only for the cluster's nodes, may
/// use a further 1/16. No connection gets one of the last 1/8, which logs need: the level `Scarce` means that 7/8 are
/// in use, as the number of the new socket shows.
fn has_descriptor_for(stream: &TcpStream, all: &OpenConnections, is_protected: bool) -> bool {
    let limit = runtime::open_file_limit();
    let reserved = if is_protected { limit / 16 } else { 0 };
    (all.count() as u64) < limit / 2 + reserved && Descriptors::when_opening(stream) < Descriptors::Scarce
}

/// An open port.
pub struct Listener {
    name: Arc<str>,
    port: Port,
    address: SocketAddr,
    limits: Limits,
    tls: Option<tls::Shared>,
}

impl Listener {
    /// Opens the port. An empty host means every address of the machine, and port 0 selects a free port.
    pub async fn open(name: &str, host: &str, port: u16, limits: Limits) -> Result<Listener, ListenerError> {
        let failed = |source| ListenerError { name: name.to_owned(), address: format!("{host}:{port}"), source };
        let opened = Port::open(host, port, limits.backlog).await.map_err(failed)?;
        let address = opened.address().map_err(failed)?;
        Ok(Listener { name: name.into(), port: opened, address, limits, tls: None })
    }

    /// Enables TLS with these settings.
    pub fn with_tls(self, tls: Option<tls::Shared>) -> Listener {
        Listener { tls, ..self }
    }

    /// The bound address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The listener's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Accepts connections until `stops.stop`. Open connections then finish their requests in flight, until
    /// `stops.abort`.
    pub async fn serve<S: Service>(self, service: Arc<S>, stops: Stops, tasks: TaskTracker) {
        loop {
            let accepted = tokio::select! {
                biased;
                () = stops.stop.cancelled() => return,
                accepted = self.port.accept() => accepted,
            };
            match accepted {
                Ok((stream, peer)) => self.admit(stream, peer, &service, &stops, &tasks).await,
                Err(error) => {
                    self.log_accept_error(&error);
                    tokio::time::sleep(ACCEPT_BACKOFF).await;
                }
            }
        }
    }

    /// Checks a new connection against the limits, and starts its task. A rejected one is closed by dropping `stream`.
    async fn admit<S: Service>(
        &self,
        stream: TcpStream,
        peer: SocketAddr,
        service: &Arc<S>,
        stops: &Stops,
        tasks: &TaskTracker,
    ) {
        if !has_descriptor_for(&stream, &self.limits.connections, service.is_protected(&self.name)) {
            // Unauthenticated connections are evicted, so that the client's retry can succeed.
            self.limits.connections.free_connection_slots();
            // The node counts its rejections by the limit that has caused them.
            self.limits.connections.rejections().note(&limits::DESCRIPTORS);
            // `left_out` is the number of lines that the rate limit has suppressed.
            return TOO_MANY_LOG.log(since_start(), |left_out| {
                let limit = runtime::open_file_limit();
                warn!(listener = %self.name, %peer, left_out, limit, "too many connections for the open file limit: raise it (ulimit -n)");
            });
        }

        // The service applies the limits on the number and the creation rate of connections. The slot counts this
        // connection against them until it is dropped.
        let (slot, throttle_time) = match service.accept(&self.name, peer.ip()) {
            AcceptDecision::Accept(slot, throttle_time) => (slot, throttle_time),
            AcceptDecision::Throttle(slot, throttle_time) => {
                debug!(listener = %self.name, %peer, "the connection creation rate of this address exceeds its quota");
                let stop = stops.stop.clone();
                // As in Kafka, the connection is closed only after the throttle time, which slows the client's retries.
                tasks.spawn(async move {
                    let _kept_open = (stream, slot);
                    sleep_unless_stopped(throttle_time, &stop).await;
                });
                return;
            }
            AcceptDecision::NodeFull => {
                self.limits.connections.free_connection_slots();
                return self.log_too_many(peer, "of the node");
            }
            // `scope` describes the limit that was reached, for the log line.
            AcceptDecision::Reject(scope) => return self.log_too_many(peer, scope),
        };
        // The wait is in the accept loop on purpose: it limits the rate of all new connections of this listener.
        if !throttle_time.is_zero() {
            sleep_unless_stopped(throttle_time, &stops.stop).await;
        }

        // `prepare` sets `TCP_NODELAY`, keepalive and the buffer sizes.
        let prepared = socket::prepare(&stream, self.limits.send_buffer, self.limits.receive_buffer);
        let (Ok(()), Ok(local)) = (prepared, stream.local_addr()) else {
            return debug!(listener = %self.name, %peer, "the connection closed before it was accepted");
        };
        let (stream, target) = match assign_runtime(stream) {
            Ok(assigned) => assigned,
            Err(error) => return self.log_accept_error(&error),
        };

        let id = NEXT_ID.fetch_add(1, Ordering::Relaxed);
        let info = ConnectionInfo { id, listener: self.name.clone(), peer, local, certificate: None };
        let mut limits = self.limits.clone();
        let service = service.clone();
        // The connection keeps the TLS configuration of this moment. Its own abort token lets the node close it alone.
        let tls = self.tls.as_ref().map(tls::Shared::now);
        let stops = Stops { stop: stops.stop.clone(), abort: stops.abort.child_token() };

        // The interrupter lets another thread shut the socket down, even while this connection's task is blocked.
        let stream = Interruptible::new(stream);
        // The registration is the connection's entry in the node's list of connections and their memory. Through it,
        // the node evicts connections when memory, slots or disk space run out.
        let registration = limits.connections.register(id, peer.ip(), stops.abort.clone(), stream.interrupter());
        registration.set_memory(IDLE_BYTES + if tls.is_some() { TLS_BUFFER_BYTES } else { 0 });

        let connection = async move {
            let accepted = Instant::now();
            let end = match establish_transport(stream, tls, &info, &limits, &stops).await {
                Ok(established) => {
                    // The handshake counts towards the authentication timeout.
                    limits.unauthenticated.timeout = limits.unauthenticated.timeout.saturating_sub(accepted.elapsed());
                    serve(established, info, limits, service.clone(), stops, &registration).await
                }
                Err(end) => end,
            };

            // An evicted connection has only seen its abort token, so the registration supplies the real reason.
            // `DeletedFiles` means that its unread responses kept deleted files open, which take disk space.
            let end = match registration.eviction_cause() {
                Some(EvictionCause::Memory) => End::Evicted,
                Some(EvictionCause::Slots) => End::Displaced,
                Some(EvictionCause::DiskSpace) => End::DeletedFiles,
                None => end,
            };
            record_rejection(&end, &registration, &*service);
            drop(registration);
            drop(slot);
            log_close(id, peer, end);
        };
        tasks.spawn_on(connection, &target);
    }

    fn log_accept_error(&self, error: &io::Error) {
        ACCEPT_ERROR_LOG.log(since_start(), |left_out| {
            warn!(listener = %self.name, %error, left_out, "cannot accept a connection");
        });
    }

    fn log_too_many(&self, peer: SocketAddr, scope: &str) {
        TOO_MANY_LOG.log(
            since_start(),
            |left_out| warn!(listener = %self.name, %peer, left_out, "too many connections {scope}"),
        );
    }
}

/// Chooses the runtime that serves a connection, and moves the socket to that runtime's I/O driver.
fn assign_runtime(stream: TcpStream) -> io::Result<(TcpStream, Handle)> {
    // `None` means that the node has only one runtime.
    let Some(target) = runtime::next_runtime() else { return Ok((stream, Handle::current())) };

    let socket = stream.into_std()?;
    let entered = target.enter();
    let stream = TcpStream::from_std(socket)?;
    drop(entered);
    Ok((stream, target))
}

/// Sleeps for `duration`, or until the node stops.
async fn sleep_unless_stopped(duration: Duration, stop: &CancellationToken) {
    tokio::select! {
        () = stop.cancelled() => {}
        () = tokio::time::sleep(duration) => {}
    }
}

/// A connection after its TLS handshake, if it has one.
struct Established {
    transport: Transport,
    /// The client's certificate.
    certificate: Option<Bytes>,
    /// Closes the connection if that certificate is revoked.
    watch: Option<tls::PeerWatch>,
}

/// Performs the TLS handshake, if the listener uses TLS.
async fn establish_transport(
    stream: Interruptible,
    tls: Option<Arc<tls::rustls::ServerConfig>>,
    info: &ConnectionInfo,
    limits: &Limits,
    stops: &Stops,
) -> Result<Established, End> {
    let Some(config) = tls else {
        return Ok(Established { transport: Transport::Plain(stream), certificate: None, watch: None });
    };
    let timeout = limits.unauthenticated.timeout;
    let handshake = tokio::time::timeout(timeout, TlsAcceptor::from(config).accept(BufferedReads::new(stream)));
    let done = tokio::select! {
        biased;
        () = stops.stop.cancelled() => return Err(End::Stopping),
        () = stops.abort.cancelled() => return Err(End::Stopping),
        done = handshake => done,
    };
    // The outer error is the timeout, and the inner one is that of the handshake.
    match done {
        Err(_) => Err(End::AuthenticationTimeout),
        Ok(Err(error)) => Err(End::Handshake(error)),
        Ok(Ok(mut stream)) => {
            // The pair is the socket and the TLS session. The socket's reads are buffered only after the handshake.
            stream.get_mut().0.enable();
            let chain = stream.get_ref().1.peer_certificates();
            let certificate = chain.and_then(|chain| chain.first()).map(|leaf| Bytes::copy_from_slice(leaf));
            let id = info.id;
            let connections = limits.connections.clone();
            let watch = tls::close_when_revoked(chain, &info.peer, move || _ = connections.close(id));
            Ok(Established { transport: Transport::encrypted(stream), certificate, watch })
        }
    }
}

/// Creates the service's session, and serves the connection until it ends.
async fn serve<S: Service>(
    established: Established,
    info: ConnectionInfo,
    limits: Limits,
    service: Arc<S>,
    stops: Stops,
    registration: &Registration,
) -> End {
    // The watch for a revoked certificate must live as long as the connection.
    let Established { transport, certificate, watch: _watch } = established;
    let session = service.connected(ConnectionInfo { certificate, ..info });
    let bounds = Bounds {
        frame_bytes: limits.frame_bytes,
        unauthenticated: limits.unauthenticated,
        in_flight_requests: limits.pipeline,
        outbox_bytes: limits.outbox_bytes,
        idle_timeout: limits.idle,
        request_budget: limits.budget,
        response_budget: limits.responses,
    };
    Connection::new(service, session, transport, bounds, registration).serve(stops.stop, stops.abort).await
}

/// Records a rejection if the connection was closed because of a limit.
fn record_rejection(end: &End, registration: &Registration, service: &impl Service) {
    // `note` counts a rejection under a limit, and `note_for` also records a subject (none here) and the rejected size.
    // The `LOGIN_` limits are those for unauthenticated clients.
    let rejections = registration.rejections();
    match end {
        // A stalled connection held memory that others need, with a request that it did not complete.
        End::Stalled if registration.is_authenticated() => rejections.note(&limits::REQUEST_MEMORY),
        End::Stalled => rejections.note(&limits::LOGIN_MEMORY),
        End::UnreadResponses => rejections.note(&limits::RESPONSE_MEMORY),
        End::Frame(error) => match error.request_size(|key| service.is_api_key(key)) {
            Some(size) if registration.is_authenticated() => rejections.note_for(&limits::REQUEST_SIZE, "", size),
            // Omit the size: an unauthenticated client must not control the value that the remedy suggests.
            Some(_) => rejections.note(&limits::LOGIN_SIZE),
            // The bytes are not an oversized Kafka request. They may belong to another protocol.
            None => {}
        },
        _ => {}
    }
}

/// Logs why a connection ended. An ordinary end is logged only at the debug level.
fn log_close(id: u64, peer: SocketAddr, end: End) {
    match end {
        End::Frame(error) => INVALID_FRAME_LOG.log(since_start(), |left_out| {
            info!(id, %peer, %error, left_out, "closed a connection that does not use the Kafka protocol, or whose request exceeds socket.request.max.bytes");
        }),
        End::Handshake(error) => HANDSHAKE_ERROR_LOG.log(since_start(), |left_out| {
            let tls_error = error.get_ref().and_then(|inner| inner.downcast_ref::<tls::rustls::Error>());
            let error = tls_error.map_or_else(|| error.to_string(), tls::reason);
            info!(id, %peer, %error, left_out, "failed TLS handshake");
        }),
        End::Evicted | End::DeletedFiles => EVICTED_LOG.log(since_start(), |left_out| {
            warn!(id, %peer, reason = %end, left_out, "closed a connection");
        }),
        // `End::Rejected` is not among these, because the service has already logged its cause.
        End::Truncated | End::Stalled | End::UnreadResponses | End::Displaced | End::AuthenticationTimeout => {
            CLOSED_LOG.log(since_start(), |left_out| {
                info!(id, %peer, reason = %end, left_out, "closed a connection");
            });
        }
        end => debug!(id, %peer, reason = %end, "connection ended"),
    }
}

/// The time for [`RateLimitedLog`].
fn since_start() -> Duration {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    START.elapsed()
}
