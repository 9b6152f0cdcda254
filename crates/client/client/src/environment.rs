//! The source of a client's connections, wall clock and random numbers. They come from the operating system, unless a
//! simulation has replaced them for the current thread.
//!
//! Tasks and timers are those of the caller's tokio runtime. A runtime with one thread and paused time runs them in a
//! repeatable order, provided that the client makes no random choice of its own. So every `select!` is `biased`, the
//! client uses [`crate::watch`] in place of tokio's, and no behaviour depends on the iteration order of a randomly
//! seeded hash map.

use std::cell::RefCell;
use std::io;
use std::pin::Pin;
use std::sync::Arc;

use runtime::{Clock, Random};

use crate::stream::Stream;

/// A connection attempt of a [`Network`].
pub type Connecting = Pin<Box<dyn Future<Output = io::Result<Box<dyn Stream>>> + Send>>;

/// Replaces name resolution and TCP.
pub trait Network: Send + Sync {
    /// Connects the client with this `client.id` to `host:port`.
    fn connect(&self, client_id: &str, address: &str) -> Connecting;
}

/// The network, clock and random source that a simulation provides to the clients on its thread.
#[derive(Clone)]
pub struct Environment {
    /// Opens all connections to brokers and controllers.
    pub network: Arc<dyn Network>,
    /// The source of timestamps.
    pub clock: Clock,
    /// The source of member ids, jitter and the choice of brokers and partitions.
    pub random: Random,
}

thread_local! {
    static CURRENT: RefCell<Option<Environment>> = const { RefCell::new(None) };
}

impl Environment {
    /// The clients of this thread use this environment until the result is dropped.
    pub fn enter(self) -> Entered {
        let previous = CURRENT.replace(Some(self));
        assert!(previous.is_none(), "a thread runs one simulation at a time");
        Entered(())
    }
}

/// The guard from [`Environment::enter`]. Dropping it restores the system environment.
#[derive(Debug)]
#[must_use]
pub struct Entered(());

impl Drop for Entered {
    fn drop(&mut self) {
        CURRENT.take();
    }
}

fn current() -> Option<Environment> {
    CURRENT.with_borrow(Clone::clone)
}

/// The simulated network, if this thread runs a simulation.
pub fn network() -> Option<Arc<dyn Network>> {
    current().map(|environment| environment.network)
}

/// The wall clock.
pub fn clock() -> Clock {
    current().map_or_else(Clock::system, |environment| environment.clock)
}

/// Random numbers that need not be secret.
pub fn random() -> Random {
    current().map_or_else(Random::system, |environment| environment.random)
}
