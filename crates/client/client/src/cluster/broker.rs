//! A node's address and its connection for one purpose, which is opened on demand.
//!
//! ```text
//!          request                connected               closed
//!   Idle ─────────▶ Connecting ─────────────▶ Ready ─────────────▶ Idle
//!    ▲                  │ failed
//!    └─── backoff ──── Failed
//! ```
//!
//! Concurrent callers share one connection attempt and its result. After a failure, the next attempt waits for the
//! reconnect backoff.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use runtime::Random;
use tokio::time::Instant;
use types::Backoff;

use crate::connection::{ConnectError, Connection, Dialer, Peer};
use crate::watch;

/// A node and the connection to it. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Broker(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    /// Opens the connections, including TLS and SASL.
    dialer: Dialer,
    /// The source of jitter for the backoffs.
    random: Random,
    peer: Mutex<Peer>,
    state: watch::Sender<State>,
    /// The number of consecutive failed attempts, which determines the backoff and the setup timeout.
    failures: Mutex<u32>,
    setup_time: Mutex<Duration>,
}

#[derive(Clone, Debug)]
enum State {
    Idle,
    Connecting,
    Ready(Connection),
    Failed { error: ConnectError, until: Instant },
}

impl Broker {
    pub(crate) fn new(dialer: Dialer, random: Random, peer: Peer) -> Broker {
        let (state, _) = watch::channel(State::Idle);
        Broker(Arc::new(Shared {
            dialer,
            random,
            peer: Mutex::new(peer),
            state,
            failures: Mutex::new(0),
            setup_time: Mutex::default(),
        }))
    }

    /// The node's id; `None` for a bootstrap address.
    pub(crate) fn node(&self) -> Option<i32> {
        self.0.peer.lock().node
    }

    /// How long the last successful connection setup took. A setup needs at least two round trips.
    pub(crate) fn setup_time(&self) -> Duration {
        *self.0.setup_time.lock()
    }

    /// Whether both handles refer to the same state.
    pub(crate) fn is(&self, other: &Broker) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    /// The node's id and address.
    pub(crate) fn peer(&self) -> Peer {
        self.0.peer.lock().clone()
    }

    /// Updates the node's address. If it has changed, the current connection is released.
    pub(crate) fn set_address(&self, address: &str) {
        let mut peer = self.0.peer.lock();
        if peer.address != address {
            address.clone_into(&mut peer.address);
            // The failures and the backoff belong to the old address.
            *self.0.failures.lock() = 0;
            self.0.state.send_replace(State::Idle);
        }
    }

    /// The connection, if it is open.
    pub(crate) fn ready(&self) -> Option<Connection> {
        match &*self.0.state.borrow() {
            State::Ready(connection) if !connection.is_closed() => Some(connection.clone()),
            _ => None,
        }
    }

    /// The end of the reconnect backoff, if one is in progress.
    pub(crate) fn backoff_until(&self) -> Option<Instant> {
        match &*self.0.state.borrow() {
            State::Failed { until, .. } if *until > Instant::now() => Some(*until),
            _ => None,
        }
    }

    /// Returns the connection, and opens it if needed. Waits for any reconnect backoff, then makes a single attempt and
    /// returns its error if it fails.
    pub(crate) async fn connection(&self) -> Result<Connection, ConnectError> {
        let mut states = self.0.state.subscribe();
        // Only the failure of an attempt that this call has waited for is returned. An earlier failure just imposes its
        // backoff.
        let mut waits_for_attempt = false;
        loop {
            let state = states.borrow_and_update().clone();
            match state {
                State::Ready(connection) if !connection.is_closed() => return Ok(connection),
                State::Failed { error, .. } if waits_for_attempt => return Err(error),
                State::Failed { until, .. } if until > Instant::now() => {
                    tokio::time::sleep_until(until).await;
                    continue;
                }
                State::Connecting => {}
                // `Ready` has a closed connection here, and `Failed` has an expired backoff.
                State::Idle | State::Ready(_) | State::Failed { .. } => self.attempt(),
            }

            waits_for_attempt = true;
            // This cannot fail, because the sender lives as long as this handle.
            if states.changed().await.is_err() {
                continue;
            }
        }
    }

    /// Starts a connection attempt unless one is in progress or the connection is open.
    fn attempt(&self) {
        let mut starts_attempt = false;
        // The check and the change happen under the channel's lock, so only one of several callers starts an attempt.
        self.0.state.send_if_modified(|state| {
            let is_open_or_connecting = match state {
                State::Connecting => true,
                State::Ready(connection) => !connection.is_closed(),
                State::Idle | State::Failed { .. } => false,
            };
            if !is_open_or_connecting {
                *state = State::Connecting;
                starts_attempt = true;
            }
            starts_attempt
        });

        if starts_attempt {
            // The attempt runs in its own task, so that it continues for the other callers if this one is cancelled.
            let broker = self.clone();
            tokio::spawn(async move { broker.connect().await });
        }
    }

    /// Makes one connection attempt, and publishes its result as the new state.
    async fn connect(&self) {
        let shared = &self.0;
        let failures = *shared.failures.lock();
        let peer = self.peer();
        let config = &shared.dialer.config;
        // The timeout doubles with each failure. `delay` counts from 1, so the first attempt gets the initial timeout.
        let setup_timeouts = Backoff::new(config.connection_setup_timeout, config.connection_setup_timeout_max);
        let began = Instant::now();
        // The random number is the jitter, here and for the reconnect backoff.
        let outcome =
            shared.dialer.connect(peer.clone(), setup_timeouts.delay(failures + 1, shared.random.next_u64())).await;

        let next = match outcome {
            Ok(connection) => {
                *shared.failures.lock() = 0;
                *shared.setup_time.lock() = began.elapsed();
                State::Ready(connection)
            }
            Err(error) => {
                let failures = {
                    let mut failures = shared.failures.lock();
                    *failures = failures.saturating_add(1);
                    *failures
                };
                tracing::debug!(%peer, %error, failures, "could not connect");
                let backoff = Backoff::new(config.reconnect_backoff, config.reconnect_backoff_max);
                State::Failed { error, until: Instant::now() + backoff.delay(failures, shared.random.next_u64()) }
            }
        };

        // If the node's address changed during the attempt, the result is about the old one. `Idle` makes the waiting
        // callers start a new attempt.
        let moved = self.peer().address != peer.address;
        shared.state.send_replace(if moved { State::Idle } else { next });
    }

    /// The rank for least-loaded selection: connected nodes first, then by in-flight requests.
    /// The lowest value is the best. The `bool` is true for a node without an open connection.
    pub(crate) fn load(&self) -> (bool, usize) {
        match self.ready() {
            Some(connection) => (false, connection.in_flight()),
            None => (true, 0),
        }
    }
}
