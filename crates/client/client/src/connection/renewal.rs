//! `Renewal`: before a session ends the client authenticates again, on the same connection (KIP-368).
//!
//! ```text
//!  requests ─▶ 85 % of the session ─▶ a token, where one is needed ─▶ SaslHandshake, SaslAuthenticate ─▶ requests
//!                                          (requests go on)               (requests wait)
//! ```
//!
//! Answers to earlier requests come in between: answers keep their order. A connection that nobody has used in a session is let go instead, and so is
//! one whose renewal fails: whoever comes next makes a new one and hears why.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, Sleep};
use wire::Request;
use wire::frame::{decode_response, request_frame};

use super::authenticate::{Ask, authenticate};
use super::error::ConnectFailure;
use super::task::Command;
use super::{Reply, RequestError, Versions};
use crate::config::{ClientConfig, Login};

/// The part of a session's lifetime after which it is renewed.
const USED_LIFETIME: f64 = 0.85;
/// Brokers reject a re-authentication that follows the previous one sooner.
const MIN_INTERVAL: Duration = Duration::from_secs(1);

/// What renews the session of a connection.
pub(super) struct Renewal {
    login: Arc<Login>,
    address: String,
    versions: Versions,
    client_id: String,
    timeout: Duration,
    since: Instant,
    due: Pin<Box<Sleep>>,
    work: Option<Work>,
    /// The secret may have expired while there is no request, so only a request begins a renewal.
    is_lazy: bool,
}

struct Work {
    exchange: Pin<Box<dyn Future<Output = Result<Option<Duration>, ConnectFailure>> + Send>>,
    requests: mpsc::Receiver<Command>,
    /// Nothing else may be sent any more.
    has_begun: bool,
}

/// What the connection must do.
pub(super) enum Event {
    /// Send this.
    Send(Command),
    /// The session begins anew; it may have no end now.
    Renewed(Option<Duration>),
    /// Take no more requests.
    Retire,
}

impl Renewal {
    /// For a session that lasts so long from now on.
    pub(super) fn new(
        login: Arc<Login>,
        address: &str,
        versions: &Versions,
        config: &ClientConfig,
        lifetime: Duration,
    ) -> Renewal {
        Renewal {
            is_lazy: login.awaited_secret().is_some(),
            login,
            address: address.to_owned(),
            versions: versions.clone(),
            client_id: config.client_id.clone(),
            timeout: config.request_timeout,
            since: Instant::now(),
            due: Box::pin(tokio::time::sleep(lifetime.mul_f64(USED_LIFETIME))),
            work: None,
        }
    }

    /// May nothing but what this sends be sent now?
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

    /// `last_use` is when the last request was sent.
    pub(super) fn poll(&mut self, context: &mut Context<'_>, last_use: Instant) -> Poll<Event> {
        let Some(work) = &mut self.work else {
            if self.is_lazy {
                return Poll::Pending;
            }
            std::task::ready!(self.due.as_mut().poll(context));
            if last_use <= self.since {
                return Poll::Ready(Event::Retire);
            }
            self.begin();
            return self.poll(context, last_use);
        };
        if let Poll::Ready(outcome) = work.exchange.as_mut().poll(context) {
            self.work = None;
            return Poll::Ready(match outcome {
                Ok(lifetime) => {
                    self.since = Instant::now();
                    if let Some(lifetime) = lifetime {
                        self.due.as_mut().reset(self.since + lifetime.mul_f64(USED_LIFETIME));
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
            _ => Poll::Pending,
        }
    }

    fn begin(&mut self) {
        let (sender, requests) = mpsc::channel(1);
        let (login, versions) = (self.login.clone(), self.versions.clone());
        let address = self.address.clone();
        let mut asker = Asker { client_id: self.client_id.clone(), timeout: self.timeout, requests: sender };
        // A token that was about to expire gets a session shorter than `MIN_INTERVAL`. A new connection would lose the
        // share session, so the renewal waits.
        let earliest = self.is_lazy.then(|| self.since + MIN_INTERVAL);
        let exchange = Box::pin(async move {
            if let Some(earliest) = earliest {
                tokio::time::sleep_until(earliest).await;
            }
            let exchange = login.begin(&address).await?;
            authenticate(&mut asker, &versions, exchange).await
        });
        self.work = Some(Work { exchange, requests, has_begun: self.is_lazy });
    }
}

/// Asks through the task that owns the connection.
struct Asker {
    client_id: String,
    timeout: Duration,
    requests: mpsc::Sender<Command>,
}

impl Ask for Asker {
    async fn ask<R: Request>(&mut self, version: i16, request: &R) -> Result<R::Response, ConnectFailure> {
        // Answers are told apart by their order; the number only has to come back.
        const CORRELATION: i32 = i32::MAX;
        let failed = |error: RequestError| ConnectFailure::Unreachable(error.to_string());
        let frame = request_frame(CORRELATION, Some(&self.client_id), version, request)
            .map_err(|error| ConnectFailure::Unreachable(error.to_string()))?;
        let (sender, answer) = oneshot::channel();
        let (timeout, deadline) = (self.timeout, Instant::now() + self.timeout);
        let command =
            Command { api: R::API, correlation: CORRELATION, frame, timeout, deadline, reply: Reply::One(sender) };
        // An error means that the connection has ended; then there is no answer either.
        let _ = self.requests.send(command).await;
        let frame = answer.await.map_err(|_| ConnectFailure::ClosedAtOnce)?.map_err(failed)?;
        let decoded = decode_response::<R::Response>(frame, R::API, version);
        decoded.map(|(_, answer)| answer).map_err(|error| ConnectFailure::NotKafka(error.to_string()))
    }
}
