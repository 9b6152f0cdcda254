//! One connection with pipelined requests. Responses arrive in request order.
//!
//! [`Connection`] is a cheaply cloned handle that encodes requests in the caller's task. The task in `task.rs` owns the
//! socket. The first error closes the connection and fails all pending requests; `cluster/broker.rs` then reconnects.

mod authenticate;
mod dial;
mod error;
mod exchange;
mod failover_watch;
mod handshake;
mod inbox;
mod outbox;
pub mod raw;
mod renewal;
mod revocable;
mod task;
mod throttle;
mod traffic;
mod versions;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use wire::{ApiKey, Message, Request};

pub(crate) use dial::{Dialer, ServerKind};
pub use error::{ConnectError, ConnectFailure, RequestError};
pub(crate) use failover_watch::{FailoverCheck, LATE_AFTER};
pub(crate) use handshake::api_versions_request;
pub use traffic::{Count, Traffic};
pub use versions::Features;
pub(crate) use versions::Versions;

use crate::config::ClientConfig;
use failover_watch::FailoverWatch;
use renewal::Renewal;
use task::{Command, Limits, Task};
use throttle::Throttle;
use traffic::OpenConnection;

/// The capacity of the request queue. Callers wait when it is full.
const QUEUE_CAPACITY: usize = 256;

/// The server at the other end of a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Peer {
    /// The node id, or `None` for a bootstrap address.
    pub(crate) node: Option<i32>,
    /// `host:port`.
    pub(crate) address: String,
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.node {
            Some(node) => write!(f, "node {node} ({})", self.address),
            None => f.write_str(&self.address),
        }
    }
}

/// A response frame, or the request's error.
pub(crate) type Outcome = Result<Bytes, RequestError>;

/// The destination of a response.
#[derive(Debug)]
pub(crate) enum ResponseTarget {
    /// A caller that waits for this one response.
    One(oneshot::Sender<Outcome>),
    /// A channel that receives many responses, each identified by its tag.
    Tagged(u64, mpsc::UnboundedSender<(u64, Outcome)>),
    /// No response is expected (Produce with `acks=0`). The channel is notified when the request has been written.
    NoResponse(u64, mpsc::UnboundedSender<(u64, Outcome)>),
}

impl ResponseTarget {
    fn send(self, outcome: Outcome) {
        // The caller may have stopped waiting.
        match self {
            ResponseTarget::One(sender) => drop(sender.send(outcome)),
            ResponseTarget::Tagged(tag, sender) | ResponseTarget::NoResponse(tag, sender) => {
                drop(sender.send((tag, outcome)));
            }
        }
    }
}

/// A connection that has completed the ApiVersions handshake.
#[derive(Clone, Debug)]
pub(crate) struct Connection(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    peer: Peer,
    versions: Versions,
    client_id: String,
    request_timeout: Duration,
    commands: mpsc::Sender<Command>,
    next_correlation: AtomicI32,
    in_flight: Arc<AtomicUsize>,
    /// The broker's throttle time, by which the task extends the request deadlines.
    throttle: Arc<Throttle>,
    /// Tells the task to free the buffer of each large response, instead of reusing it.
    frees_buffers: Arc<AtomicBool>,
}

impl Connection {
    /// Spawns the task that owns `stream`, and returns the handle for it. The ApiVersions handshake and any SASL
    /// exchange are already complete. `renewal` is set if the SASL session expires, and re-authenticates it. `failover`
    /// lets the task close the connection early if the server is silent and other nodes have taken over from it.
    fn start<S: AsyncRead + AsyncWrite + Unpin + Send + 'static>(
        stream: S,
        peer: Peer,
        versions: Versions,
        config: &ClientConfig,
        renewal: Option<Renewal>,
        failover: Option<Arc<dyn FailoverCheck>>,
        traffic: Arc<Traffic>,
    ) -> Connection {
        let (commands, received) = mpsc::channel(QUEUE_CAPACITY);
        let in_flight = Arc::new(AtomicUsize::new(0));
        let throttle = Arc::new(Throttle::new());
        // If `has_sasl` is false and the server closes the connection before its first response, the task's error
        // hints that the listener may require SASL.
        let limits = Limits {
            idle: config.connections_max_idle,
            renewal,
            has_sasl: config.security_protocol.has_sasl(),
            failover_watch: failover.map(FailoverWatch::new),
        };

        // The connection counts as open in the client's traffic counters until the task drops this guard.
        let open = OpenConnection::new(traffic);
        let task = Task::new(stream, peer.clone(), received, in_flight.clone(), throttle.clone(), limits, open);
        let frees_buffers = task.frees_buffers();
        tokio::spawn(task.run());
        Connection(Arc::new(Shared {
            peer,
            versions,
            client_id: config.client_id.clone(),
            request_timeout: config.request_timeout,
            commands,
            // ApiVersions uses id 0, and id 1 for a retry in an older version. SASL's ids can be reused, because
            // its responses have all arrived.
            next_correlation: AtomicI32::new(2),
            in_flight,
            throttle,
            frees_buffers,
        }))
    }

    /// Makes the connection free the buffer of each large response, instead of reusing it.
    pub(crate) fn free_receive_buffers(&self) {
        self.0.frees_buffers.store(true, Ordering::Relaxed);
    }

    /// The server at the other end.
    pub(crate) fn peer(&self) -> &Peer {
        &self.0.peer
    }

    /// The API versions that the server supports.
    pub(crate) fn versions(&self) -> &Versions {
        &self.0.versions
    }

    /// Whether the connection has stopped accepting requests.
    pub(crate) fn is_closed(&self) -> bool {
        self.0.commands.is_closed()
    }

    /// The number of requests that await a response.
    pub(crate) fn in_flight(&self) -> usize {
        self.0.in_flight.load(Ordering::Relaxed)
    }

    /// The newest version of a request, up to `at_most`, that both sides support.
    pub(crate) fn version<R: Request>(&self, at_most: i16) -> Result<i16, RequestError> {
        self.0.versions.pick::<R>(at_most).ok_or_else(|| RequestError::Unsupported {
            api: R::API,
            peer: self.peer().to_string(),
            served: match self.0.versions.supported_range(R::API) {
                Some((first, last)) => format!("it supports versions {first} to {last}"),
                None => "it supports no version".to_owned(),
            },
        })
    }

    /// Sends a request in the newest common version, and waits up to `request.timeout.ms` for the response.
    pub(crate) async fn request<R: Request>(&self, request: &R) -> Result<R::Response, RequestError> {
        self.request_within(request, self.0.request_timeout).await
    }

    /// Like `request`, with a custom timeout for requests that the server may delay.
    pub(crate) async fn request_within<R: Request>(
        &self,
        request: &R,
        timeout: Duration,
    ) -> Result<R::Response, RequestError> {
        let no_version_limit = i16::MAX;
        let version = self.version::<R>(no_version_limit)?;
        self.request_version(version, request, timeout).await
    }

    /// Like `request_within`, in a version that the caller has chosen.
    pub(crate) async fn request_version<R: Request>(
        &self,
        version: i16,
        request: &R,
        timeout: Duration,
    ) -> Result<R::Response, RequestError> {
        let (sender, receiver) = oneshot::channel();
        self.send(version, request, timeout, ResponseTarget::One(sender)).await?;
        // The outer error means that the task was dropped without responding, and the inner one is the request's own.
        let frame = receiver.await.map_err(|_| self.disconnected(R::API, "the client shut down"))??;
        self.read::<R>(version, frame)
    }

    /// Queues a request. Its response is sent to `target`. Requests are sent in queue order.
    pub(crate) async fn send<R: Request>(
        &self,
        version: i16,
        request: &R,
        timeout: Duration,
        target: ResponseTarget,
    ) -> Result<(), RequestError> {
        let command = self.command(version, request, timeout, target)?;
        self.0.commands.send(command).await.map_err(|_| self.disconnected(R::API, "it was closed"))
    }

    /// Like `send`, but fails if the queue is full. It suits callers with few requests in flight.
    pub(crate) fn try_send<R: Request>(
        &self,
        version: i16,
        request: &R,
        timeout: Duration,
        target: ResponseTarget,
    ) -> Result<(), RequestError> {
        let command = self.command(version, request, timeout, target)?;
        self.0.commands.try_send(command).map_err(|_| self.disconnected(R::API, "it accepts no more requests"))
    }

    /// Assigns a correlation id and encodes the request. The timeout starts here, so it includes the time in the queue.
    fn command<R: Request>(
        &self,
        version: i16,
        request: &R,
        timeout: Duration,
        target: ResponseTarget,
    ) -> Result<Command, RequestError> {
        let shared = &self.0;
        // The mask keeps the id non-negative when the counter wraps around.
        let correlation = shared.next_correlation.fetch_add(1, Ordering::Relaxed) & i32::MAX;
        let encoded = wire::frame::request_frame(correlation, Some(&shared.client_id), version, request);
        let frame = encoded.map_err(|error| RequestError::Inexpressible {
            api: R::API,
            peer: self.peer().to_string(),
            reason: error.to_string(),
        })?;
        let deadline = Instant::now() + timeout;
        Ok(Command { api: R::API, correlation, frame, timeout, deadline, target })
    }

    /// Decodes a response and records its throttle time.
    pub(crate) fn read<R: Request>(&self, version: i16, frame: Bytes) -> Result<R::Response, RequestError> {
        let decoded = wire::frame::decode_response::<R::Response>(frame, R::API, version);
        let decoded = decoded.inspect(|(_, response)| self.0.throttle.record(response.throttle_time_ms()));
        // The discarded value is the correlation id, which the task has already checked.
        decoded.map(|(_, response)| response).map_err(|error| RequestError::Malformed {
            api: R::API,
            peer: self.peer().to_string(),
            reason: error.to_string(),
        })
    }

    fn disconnected(&self, api: ApiKey, reason: &str) -> RequestError {
        RequestError::Disconnected { api, peer: self.peer().to_string(), reason: reason.to_owned() }
    }
}
