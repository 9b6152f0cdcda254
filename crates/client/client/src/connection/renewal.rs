//! SASL re-authentication on the same connection, before the session expires (KIP-368).
//!
//! ```text
//!  requests ─▶ 85 % of the session ─▶ fetch a token, if needed ─▶ SaslHandshake, SaslAuthenticate ─▶ requests
//!                                       (requests continue)              (requests wait)
//! ```
//!
//! Responses to earlier requests still arrive in order during the exchange. A connection that was unused for a whole
//! session is closed instead. A failed re-authentication also closes the connection. The next caller then opens a new
//! connection and gets the error from that attempt.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, Sleep};
use wire::Request;
use wire::frame::{decode_response, request_frame};

use super::authenticate::{SaslTransport, authenticate};
use super::error::ConnectFailure;
use super::task::Command;
use super::{RequestError, ResponseTarget, Versions};
use crate::config::{ClientConfig, Login};

/// The fraction of a session's lifetime after which the session is renewed.
const RENEWAL_FRACTION: f64 = 0.85;
/// The minimum interval between re-authentications. Brokers reject more frequent ones.
const MIN_INTERVAL: Duration = Duration::from_secs(1);

/// Re-authenticates one connection.
pub(super) struct Renewal {
    login: Arc<Login>,
    address: String,
    versions: Versions,
    client_id: String,
    timeout: Duration,
    /// When the current session began.
    since: Instant,
    /// Fires when the session must be renewed.
    due: Pin<Box<Sleep>>,
    work: Option<Work>,
    /// Whether only a request starts a renewal, because the secret may have expired while the connection is idle.
    is_lazy: bool,
}

/// A re-authentication in progress.
struct Work {
    /// Fetches the credentials and authenticates. It yields the lifetime of the new session, if that expires.
    exchange: Pin<Box<dyn Future<Output = Result<Option<Duration>, ConnectFailure>> + Send>>,
    /// The SASL requests of `exchange`, which the connection's task must send.
    requests: mpsc::Receiver<Command>,
    /// Whether the exchange has begun, so that other requests must wait.
    has_begun: bool,
}

/// What the connection must do.
pub(super) enum Event {
    /// Send this SASL request.
    Send(Command),
    /// A new session has begun, with this lifetime if it expires.
    Renewed(Option<Duration>),
    /// Stop accepting requests.
    Retire,
}

impl Renewal {
    /// Schedules the re-authentication of a session that expires after `lifetime`.
    pub(super) fn new(
        login: Arc<Login>,
        address: &str,
        versions: &Versions,
        config: &ClientConfig,
        lifetime: Duration,
    ) -> Renewal {
        Renewal {
            // A renewable secret is one that the application replaces, possibly only after it has expired.
            is_lazy: login.renewable_secret().is_some(),
            login,
            address: address.to_owned(),
            versions: versions.clone(),
            client_id: config.client_id.clone(),
            timeout: config.request_timeout,
            since: Instant::now(),
            due: Box::pin(tokio::time::sleep(lifetime.mul_f64(RENEWAL_FRACTION))),
            work: None,
        }
    }

    /// Whether only the requests of the SASL exchange may be sent now.
    pub(super) fn is_exchanging(&self) -> bool {
        self.work.as_ref().is_some_and(|work| work.has_begun)
    }

    /// Begins a lazy renewal that is due, and returns true if the next request must wait for it.
    pub(super) fn precedes_request(&mut self) -> bool {
        let is_due = self.is_lazy && self.work.is_none() && Instant::now() >= self.due.deadline();
        if is_due {
            self.begin();
        }
        is_due
    }

    /// Drives the renewal and returns the next event. `last_use` is when the last request was sent.
    pub(super) fn poll(&mut self, context: &mut Context<'_>, last_use: Instant) -> Poll<Event> {
        let Some(work) = &mut self.work else {
            // The connection's task starts a lazy renewal through `precedes_request` before it sends a request, so no
            // timer needs to wake it.
            if self.is_lazy {
                return Poll::Pending;
            }
            std::task::ready!(self.due.as_mut().poll(context));
            // No request was sent during the whole session, so the connection is not worth renewing.
            if last_use <= self.since {
                return Poll::Ready(Event::Retire);
            }
            self.begin();
            // Poll the new exchange at once, so that it starts and registers the waker.
            return self.poll(context, last_use);
        };

        if let Poll::Ready(outcome) = work.exchange.as_mut().poll(context) {
            self.work = None;
            return Poll::Ready(match outcome {
                Ok(lifetime) => {
                    self.since = Instant::now();
                    // If the new session does not expire, the task drops this `Renewal`.
                    if let Some(lifetime) = lifetime {
                        self.due.as_mut().reset(self.since + lifetime.mul_f64(RENEWAL_FRACTION));
                    }
                    Event::Renewed(lifetime)
                }
                Err(failure) => {
                    tracing::debug!(?failure, "SASL re-authentication failed");
                    Event::Retire
                }
            });
        }

        match work.requests.poll_recv(context) {
            Poll::Ready(Some(command)) => {
                work.has_begun = true;
                Poll::Ready(Event::Send(command))
            }
            // The exchange has no request to send. Its poll above has registered the waker.
            _ => Poll::Pending,
        }
    }

    /// Creates the future that re-authenticates. `poll` drives it, and passes its requests to the connection's task.
    fn begin(&mut self) {
        // The exchange waits for each response, so it has at most one request at a time.
        let (sender, requests) = mpsc::channel(1);
        let login = self.login.clone();
        let versions = self.versions.clone();
        let address = self.address.clone();

        let mut transport =
            TaskTransport { client_id: self.client_id.clone(), timeout: self.timeout, requests: sender };
        // A token that was about to expire gets a session shorter than `MIN_INTERVAL`. A new connection would lose the
        // share session, so the renewal waits.
        let earliest = self.is_lazy.then(|| self.since + MIN_INTERVAL);

        let exchange = Box::pin(async move {
            if let Some(earliest) = earliest {
                tokio::time::sleep_until(earliest).await;
            }
            let exchange = login.begin(&address).await?;
            authenticate(&mut transport, &versions, exchange).await
        });
        // A lazy renewal blocks other requests from the start, because the old session may already have expired.
        // Otherwise they continue while a token is fetched.
        self.work = Some(Work { exchange, requests, has_begun: self.is_lazy });
    }
}

/// Sends SASL requests through the task that owns the connection.
struct TaskTransport {
    client_id: String,
    timeout: Duration,
    requests: mpsc::Sender<Command>,
}

impl SaslTransport for TaskTransport {
    async fn request<R: Request>(&mut self, version: i16, request: &R) -> Result<R::Response, ConnectFailure> {
        // Responses are matched by their order, so the correlation id need not be unique.
        const CORRELATION: i32 = i32::MAX;
        let failed = |error: RequestError| ConnectFailure::Unreachable(error.to_string());
        let frame = request_frame(CORRELATION, Some(&self.client_id), version, request)
            .map_err(|error| ConnectFailure::Unreachable(error.to_string()))?;
        let (sender, response) = oneshot::channel();
        let timeout = self.timeout;
        let deadline = Instant::now() + self.timeout;

        let command = Command {
            api: R::API,
            correlation: CORRELATION,
            frame,
            timeout,
            deadline,
            target: ResponseTarget::One(sender),
        };
        // An error means that the connection has closed, which the next line reports.
        let _ = self.requests.send(command).await;
        let frame = response.await.map_err(|_| ConnectFailure::ClosedAtOnce)?.map_err(failed)?;
        let decoded = decode_response::<R::Response>(frame, R::API, version);
        decoded.map(|(_, response)| response).map_err(|error| ConnectFailure::NotKafka(error.to_string()))
    }
}
