//! The task that owns a connection's socket.
//!
//! ```text
//!  queue ──▶ outbox ──writev──▶ socket ──read──▶ inbox ──▶ in flight (front first) ──▶ caller
//! ```
//!
//! Each poll writes all queued requests together and delivers all complete responses. One timer tracks the earliest
//! deadline of the in-flight requests, and is recomputed only when it fires. An out-of-order response, a timeout or a
//! closed socket ends the connection, because later responses could not be trusted.

use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc;
use tokio::time::{Instant, Sleep};
use wire::{ApiKey, Encoded};

use super::failover_watch::{FailoverWatch, REPLACED};
use super::inbox::Inbox;
use super::outbox::Outbox;
use super::renewal::{Event, Renewal};
use super::throttle::Throttle;
use super::traffic::OpenConnection;
use super::{Peer, RequestError, ResponseTarget};

/// The limit on in-flight requests per connection. Further requests stay in the queue.
const MAX_IN_FLIGHT: usize = 1_024;

/// An encoded request in the queue.
#[derive(Debug)]
pub(super) struct Command {
    pub(super) api: ApiKey,
    pub(super) correlation: i32,
    pub(super) frame: Encoded,
    pub(super) timeout: Duration,
    pub(super) deadline: Instant,
    pub(super) target: ResponseTarget,
}

/// A request that was sent.
struct PendingRequest {
    api: ApiKey,
    correlation: i32,
    timeout: Duration,
    deadline: Instant,
    target: ResponseTarget,
}

/// Why a connection ended.
enum CloseReason {
    /// All handles were dropped, or the connection was idle for too long.
    Unused,
    /// The server closed it, or an I/O or protocol error occurred.
    Broken(String),
    /// A request timed out.
    TimedOut,
    /// The server is silent, and the cluster has replaced it.
    Replaced,
}

pub(super) struct Task<S> {
    stream: S,
    peer: Peer,
    commands: mpsc::Receiver<Command>,
    /// The encoded requests that are not written to the socket yet.
    outbox: Outbox,
    /// The received bytes that do not form a complete response yet.
    inbox: Inbox,
    /// The requests that await a response, in the order in which they were sent.
    waiting: VecDeque<PendingRequest>,
    /// Requests that expect no response, kept until they are written to the socket.
    unsent: Vec<PendingRequest>,
    /// The length of `waiting`, published for the selection of the least-loaded broker.
    in_flight: Arc<AtomicUsize>,
    throttle: Arc<Throttle>,
    /// Fires at the earliest request deadline, or at the idle timeout.
    timer: Pin<Box<Sleep>>,
    max_idle: Duration,
    /// Set if the SASL session expires.
    renewal: Option<Renewal>,
    /// A request that waits for the renewal.
    deferred: Option<Command>,
    last_use: Instant,
    /// True until the first response on a connection without SASL. A SASL listener responds to ApiVersions, and closes
    /// the connection on the next request.
    may_need_sasl: bool,
    /// Detects that the server is silent and that the cluster has replaced it.
    failover_watch: Option<FailoverWatch>,
    /// Wraps the client's traffic counters. They count this connection as open until the task is dropped.
    open: OpenConnection,
}

/// The hint that is appended to the error if a connection without SASL closes before its first response.
pub(super) const SASL_HINT: &str =
    "; the listener may require SASL: set `security.protocol` to SASL_PLAINTEXT or SASL_SSL";

/// The settings that control a connection's lifetime.
pub(super) struct Limits {
    /// The idle timeout (`connections.max.idle.ms`).
    pub(super) idle: Duration,
    /// Set if the SASL session expires.
    pub(super) renewal: Option<Renewal>,
    /// Whether the connection uses SASL.
    pub(super) has_sasl: bool,
    /// Closes the connection early after a failover.
    pub(super) failover_watch: Option<FailoverWatch>,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Task<S> {
    pub(super) fn new(
        stream: S,
        peer: Peer,
        commands: mpsc::Receiver<Command>,
        in_flight: Arc<AtomicUsize>,
        throttle: Arc<Throttle>,
        limits: Limits,
        open: OpenConnection,
    ) -> Task<S> {
        Task {
            stream,
            peer,
            commands,
            outbox: Outbox::default(),
            inbox: Inbox::default(),
            waiting: VecDeque::new(),
            unsent: Vec::new(),
            in_flight,
            throttle,
            timer: Box::pin(tokio::time::sleep(limits.idle)),
            max_idle: limits.idle,
            renewal: limits.renewal,
            deferred: None,
            last_use: Instant::now(),
            may_need_sasl: !limits.has_sasl,
            failover_watch: limits.failover_watch,
            open,
        }
    }

    /// The flag that is set by [`Connection::free_receive_buffers`](super::Connection::free_receive_buffers).
    pub(super) fn frees_buffers(&self) -> Arc<AtomicBool> {
        self.inbox.frees_buffers.clone()
    }

    /// Serves the connection until it ends, and then fails all requests that are left.
    pub(super) async fn run(mut self) {
        let close_reason = std::future::poll_fn(|context| self.poll(context)).await;
        // Closing the queue makes the handles report the connection as closed.
        self.commands.close();
        if let CloseReason::Broken(reason) = &close_reason {
            tracing::debug!(peer = %self.peer, reason, "connection ended");
        }
        // Nothing is written any more. `begin` only makes this request pending, so that it fails with the others.
        if let Some(command) = self.deferred.take() {
            self.begin(command);
        }
        self.fail_all(&close_reason).await;
    }

    /// Sends requests, delivers responses and checks the timer until none of these makes progress. Returns `Ready` when
    /// the connection must end.
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<CloseReason> {
        let mut is_queue_open = true;
        loop {
            let mut progress = false;
            // A renewal is a SASL re-authentication (KIP-368). During its exchange, ordinary requests stay in the
            // queue.
            while is_queue_open && self.waiting.len() < MAX_IN_FLIGHT && !self.is_renewing() {
                // This request was deferred below, and the renewal that it waited for has ended.
                if let Some(command) = self.deferred.take() {
                    self.begin(command);
                    progress = true;
                    continue;
                }
                match self.commands.poll_recv(context) {
                    Poll::Ready(Some(command)) => {
                        // `precedes_request` starts a re-authentication that is due. The request is then sent after it.
                        if self.renewal.as_mut().is_some_and(Renewal::precedes_request) {
                            self.deferred = Some(command);
                        } else {
                            self.begin(command);
                        }
                        progress = true;
                    }
                    // All handles were dropped or the queue was closed, and the queue is empty.
                    Poll::Ready(None) => is_queue_open = false,
                    Poll::Pending => break,
                }
            }

            progress |= self.renew(context);
            match self.outbox.poll_flush(&mut self.stream, context) {
                // The whole outbox is written. A request that expects no response (Produce with `acks=0`) has then
                // succeeded, and its caller gets an empty frame.
                Poll::Ready(Ok(())) => self.unsent.drain(..).for_each(|sent| sent.target.send(Ok(Bytes::new()))),
                Poll::Ready(Err(error)) => return Poll::Ready(CloseReason::Broken(error.to_string())),
                Poll::Pending => {}
            }

            // No further request can arrive, and none is outstanding.
            if !is_queue_open && self.waiting.is_empty() && self.unsent.is_empty() {
                return Poll::Ready(CloseReason::Unused);
            }
            match self.receive(context) {
                Ok(received) => progress |= received,
                Err(reason) => return Poll::Ready(CloseReason::Broken(reason)),
            }

            if let Poll::Ready(()) = self.timer.as_mut().poll(context) {
                if let Some(close_reason) = self.on_timer() {
                    return Poll::Ready(close_reason);
                }
                // The timer was reset, and must be polled again to register the waker.
                progress = true;
            }

            // Nothing more can be done until the task is woken. `poll_silence` returns `Pending`, unless the connection
            // is to be abandoned.
            if !progress {
                return self.poll_silence(context);
            }
        }
    }

    /// Returns `Ready` if requests are pending, the server is silent, and the cluster has replaced it.
    fn poll_silence(&mut self, context: &mut Context<'_>) -> Poll<CloseReason> {
        let Some(failover_watch) = &mut self.failover_watch else { return Poll::Pending };
        if self.waiting.is_empty() && self.unsent.is_empty() {
            // A server that has nothing to respond to is not silent.
            failover_watch.end();
            return Poll::Pending;
        }
        // The time during which the connection is throttled does not count as silence.
        failover_watch.poll_replaced(context, &self.throttle).map(|()| CloseReason::Replaced)
    }

    fn is_renewing(&self) -> bool {
        self.renewal.as_ref().is_some_and(Renewal::is_exchanging)
    }

    /// Drives re-authentication. Returns true if it made progress.
    fn renew(&mut self, context: &mut Context<'_>) -> bool {
        let Some(renewal) = &mut self.renewal else { return false };
        // The renewal retires a connection on which no request was sent during the whole session.
        let Poll::Ready(event) = renewal.poll(context, self.last_use) else { return false };
        match event {
            Event::Send(command) => self.begin(command),
            Event::Renewed(Some(_)) => {}
            // The new session does not expire, so no further renewal is needed.
            Event::Renewed(None) => self.renewal = None,
            Event::Retire => {
                // Queued requests still complete. Later callers open and authenticate a new connection.
                self.renewal = None;
                self.commands.close();
            }
        }
        true
    }

    /// Moves a request to the outbox, and tracks it until its response arrives or, if it has none, until it is written.
    fn begin(&mut self, command: Command) {
        let Command { api, correlation, frame, timeout, deadline, target } = command;
        self.open.0.requests.add(1);
        self.open.0.sent_bytes.add(frame.length());
        self.outbox.push(frame);
        self.last_use = Instant::now();
        // The timer only moves earlier here. `on_timer` recomputes it when it fires.
        if deadline < self.timer.deadline() {
            self.timer.as_mut().reset(deadline);
        }
        let request = PendingRequest { api, correlation, timeout, deadline, target };
        match request.target {
            ResponseTarget::NoResponse(..) => self.unsent.push(request),
            ResponseTarget::One(_) | ResponseTarget::Tagged(..) => self.waiting.push_back(request),
        }
        self.in_flight.store(self.waiting.len(), Ordering::Relaxed);
    }

    /// Reads and delivers the available responses. Returns true if there were any.
    /// An error is the reason why the connection must close.
    fn receive(&mut self, context: &mut Context<'_>) -> Result<bool, String> {
        let mut received = false;
        while let Poll::Ready(read) = self.inbox.poll_fill(&mut self.stream, context) {
            if read.map_err(|error: io::Error| error.to_string())? == 0 {
                return Err("the server closed it".to_owned());
            }
            // Any bytes show that the server is alive, even if they do not complete a response.
            if let Some(failover_watch) = &mut self.failover_watch {
                failover_watch.end();
            }
            while let Some(frame) = self.inbox.next_frame().map_err(|error| error.0)? {
                self.deliver_response(frame)?;
                received = true;
            }
        }
        Ok(received)
    }

    /// Passes a response to the oldest waiting request. An error is the reason why the connection must close.
    fn deliver_response(&mut self, frame: Bytes) -> Result<(), String> {
        self.may_need_sasl = false;
        self.open.0.responses.add(1);
        // The frame lacks its length prefix, which was received too.
        self.open.0.received_bytes.add(size_of::<i32>() + frame.len());
        let correlation = frame.first_chunk::<4>().map(|bytes| i32::from_be_bytes(*bytes));
        let Some(front) = self.waiting.pop_front() else {
            return Err("the server sent an unexpected response".to_owned());
        };
        self.in_flight.store(self.waiting.len(), Ordering::Relaxed);
        if correlation != Some(front.correlation) {
            // Put the request back, so that `fail_all` reports the error to its caller.
            self.waiting.push_front(front);
            return Err("the server sent a response out of order".to_owned());
        }
        front.target.send(Ok(frame));
        Ok(())
    }

    /// Checks for a request timeout or the idle timeout, and otherwise resets the timer.
    fn on_timer(&mut self) -> Option<CloseReason> {
        let now = Instant::now();
        let earliest = self.waiting.iter().chain(&self.unsent).map(|waiting| self.effective_deadline(waiting)).min();
        let next = match earliest {
            Some(deadline) if deadline <= now => return Some(CloseReason::TimedOut),
            Some(deadline) => deadline,
            None if now.duration_since(self.last_use) >= self.max_idle => return Some(CloseReason::Unused),
            None => self.last_use + self.max_idle,
        };
        self.timer.as_mut().reset(next);
        None
    }

    /// The request's deadline, extended so that it gets its full timeout after the broker's throttle time has ended.
    fn effective_deadline(&self, waiting: &PendingRequest) -> Instant {
        self.throttle.extend(waiting.deadline, waiting.timeout)
    }

    /// Fails the pending and the queued requests, and closes the socket.
    async fn fail_all(mut self, close_reason: &CloseReason) {
        let now = Instant::now();
        let peer = self.peer.to_string();
        let reason = match close_reason {
            CloseReason::Unused => "it was idle".to_owned(),
            CloseReason::Broken(reason) if self.may_need_sasl => format!("{reason}{SASL_HINT}"),
            CloseReason::Broken(reason) => reason.clone(),
            CloseReason::Replaced => REPLACED.to_owned(),
            CloseReason::TimedOut => "an earlier request timed out".to_owned(),
        };

        let disconnected = |api| RequestError::Disconnected { api, peer: peer.clone(), reason: reason.clone() };
        for waiting in std::mem::take(&mut self.waiting).into_iter().chain(std::mem::take(&mut self.unsent)) {
            // Only a request whose own deadline has passed fails as timed out. The others fail as disconnected.
            let is_timed_out =
                matches!(close_reason, CloseReason::TimedOut) && self.effective_deadline(&waiting) <= now;
            let PendingRequest { api, timeout, target, .. } = waiting;
            let timed_out = RequestError::TimedOut { api, peer: peer.clone(), after: timeout };
            target.send(Err(if is_timed_out { timed_out } else { disconnected(api) }));
        }

        self.in_flight.store(0, Ordering::Relaxed);
        drop(self.stream);
        // Another thread may have reserved a slot in the closed queue. `recv` waits for its request; `try_recv` would
        // not.
        while let Some(command) = self.commands.recv().await {
            command.target.send(Err(disconnected(command.api)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::ClientConfig;
    use crate::connection::{Connection, Versions};
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
    use wire::frame::{decode_request_header, response_frame};
    use wire::{ApiVersionsResponse, MetadataRequest, MetadataResponse};

    const TIMEOUT: Duration = Duration::from_secs(5);

    fn connection(config: &ClientConfig) -> (Connection, DuplexStream) {
        let (ours, theirs) = tokio::io::duplex(1 << 16);
        let row = wire::api_versions_response::ApiKey {
            api_key: ApiKey::Metadata.code(),
            min_version: 0,
            max_version: 12,
            ..Default::default()
        };
        let versions = Versions::new(&ApiVersionsResponse { api_keys: vec![row], ..Default::default() });
        let peer = Peer { node: Some(1), address: "test:1".to_owned() };
        // Like TLS, the `BufWriter` buffers writes until it is flushed.
        (Connection::start(tokio::io::BufWriter::new(ours), peer, versions, config, None, None, Arc::default()), theirs)
    }

    async fn next_correlation(stream: &mut DuplexStream) -> i32 {
        let length = stream.read_i32().await.expect("a request");
        let mut frame = vec![0; length as usize];
        stream.read_exact(&mut frame).await.expect("a whole request");
        decode_request_header(frame.into()).expect("a header").1.correlation_id
    }

    async fn respond(stream: &mut DuplexStream, correlation: i32, controller_id: i32) {
        let response = MetadataResponse { controller_id, ..MetadataResponse::default() };
        let frame = response_frame(correlation, ApiKey::Metadata, 12, &response).and_then(Encoded::into_bytes);
        stream.write_all(&frame.expect("encoded")).await.expect("open");
    }

    #[tokio::test(start_paused = true)]
    async fn pipelined_requests_each_get_their_response() {
        let (connection, mut server) = connection(&ClientConfig::default());
        let pending: Vec<_> = (0..50)
            .map(|_| {
                let connection = connection.clone();
                tokio::spawn(async move { connection.request(&MetadataRequest::default()).await })
            })
            .collect();
        let mut correlations = Vec::new();

        for _ in 0..50 {
            correlations.push(next_correlation(&mut server).await);
        }
        assert_eq!(connection.in_flight(), 50);

        for correlation in correlations {
            respond(&mut server, correlation, correlation).await;
        }
        let mut got = Vec::new();

        for task in pending {
            got.push(task.await.expect("no panic").expect("a response").controller_id);
        }
        got.sort_unstable();
        assert_eq!(got, (2..52).collect::<Vec<_>>());
        assert_eq!(connection.in_flight(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn timeout_closes_the_connection_and_fails_all_requests() {
        let (connection, mut server) = connection(&ClientConfig::default());
        let long_request = connection.clone();
        let long_request =
            tokio::spawn(async move { long_request.request_within(&MetadataRequest::default(), 4 * TIMEOUT).await });
        let correlation = next_correlation(&mut server).await;
        let result = connection.request_within(&MetadataRequest::default(), TIMEOUT).await;
        assert!(matches!(result, Err(RequestError::TimedOut { after: TIMEOUT, .. })), "{result:?}");
        let other = long_request.await.expect("no panic");
        assert!(matches!(other, Err(RequestError::Disconnected { .. })), "{other:?}");
        assert!(connection.is_closed());
        let after = connection.request(&MetadataRequest::default()).await;
        assert!(matches!(after, Err(RequestError::Disconnected { .. })));
        assert_eq!(correlation, 2);
    }

    #[tokio::test(start_paused = true)]
    async fn throttle_time_extends_request_deadlines() {
        let (connection, mut server) = connection(&ClientConfig::default());
        let throttled = async {
            let correlation = next_correlation(&mut server).await;
            let response = MetadataResponse { throttle_time_ms: 20_000, ..MetadataResponse::default() };
            let frame = response_frame(correlation, ApiKey::Metadata, 12, &response).and_then(Encoded::into_bytes);
            server.write_all(&frame.expect("encoded")).await.expect("open");
            let correlation = next_correlation(&mut server).await;
            tokio::time::sleep(4 * TIMEOUT).await;
            respond(&mut server, correlation, 7).await;
            next_correlation(&mut server).await;
        };

        let requests = async {
            connection.request_within(&MetadataRequest::default(), TIMEOUT).await.expect("a response");
            let second = connection.request_within(&MetadataRequest::default(), TIMEOUT).await;
            assert_eq!(second.expect("in time").controller_id, 7);
            let third = connection.request_within(&MetadataRequest::default(), 2 * TIMEOUT).await;
            assert!(matches!(third, Err(RequestError::TimedOut { .. })), "the throttle time is over: {third:?}");
        };
        tokio::join!(throttled, requests);
    }

    #[tokio::test(start_paused = true)]
    async fn request_without_a_response_completes_when_written() {
        let (connection, mut server) = connection(&ClientConfig::default());
        let topic = wire::metadata_request::Topic { name: Some("t".repeat(200).into()), ..Default::default() };
        let long = MetadataRequest { topics: Some(vec![topic; 1_000]), ..MetadataRequest::default() };
        let (sender, mut done) = mpsc::unbounded_channel();
        connection.send(12, &long, TIMEOUT, ResponseTarget::NoResponse(7, sender)).await.expect("queued");
        assert!(tokio::time::timeout(TIMEOUT / 2, done.recv()).await.is_err(), "the server has not read the request");
        next_correlation(&mut server).await;
        assert!(matches!(done.recv().await, Some((7, Ok(_)))));
    }

    #[tokio::test(start_paused = true)]
    async fn out_of_order_response_closes_the_connection() {
        let (connection, mut server) = connection(&ClientConfig::default());
        let pending = tokio::spawn({
            let connection = connection.clone();
            async move { connection.request(&MetadataRequest::default()).await }
        });
        let correlation = next_correlation(&mut server).await;
        respond(&mut server, correlation + 1, 0).await;
        let got = pending.await.expect("no panic").expect_err("wrong correlation id");
        assert!(got.to_string().contains("a response out of order"), "{got}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_that_is_queued_while_the_connection_closes_fails() {
        let (connection, server) = connection(&ClientConfig::default());
        let (sender, mut outcomes) = mpsc::unbounded_channel();
        let command = connection.command(12, &MetadataRequest::default(), TIMEOUT, ResponseTarget::Tagged(7, sender));
        // These are the two steps of `send`. On another thread, the connection can close between them.
        let slot = connection.0.commands.reserve().await.expect("open");
        drop(server);
        connection.0.commands.closed().await;
        slot.send(command.expect("encoded"));
        let outcome = tokio::time::timeout(TIMEOUT, outcomes.recv()).await;
        assert!(matches!(outcome, Ok(Some((7, Err(RequestError::Disconnected { .. }))))), "{outcome:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn an_idle_connection_is_closed_and_a_used_one_is_not() {
        let config = ClientConfig::default().connections_max_idle(Duration::from_secs(10));
        let (connection, mut server) = connection(&config);
        for _ in 0..4 {
            tokio::time::sleep(Duration::from_secs(6)).await;
            let request = MetadataRequest::default();
            let pending = connection.request(&request);
            let served = async {
                let correlation = next_correlation(&mut server).await;
                respond(&mut server, correlation, 0).await;
            };
            let (result, ()) = tokio::join!(pending, served);
            result.expect("still open");
        }

        tokio::time::sleep(Duration::from_secs(11)).await;
        assert!(connection.is_closed());
    }
}
