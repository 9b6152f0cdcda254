//! `Pool`: connections for one purpose, each with one request at a time, so that no request waits behind another.
//!
//! A connection that was idle for a while is tested before it is used. A request is not repeated merely because it is
//! late: its first copy could still arrive, and a late transaction marker would end the wrong transaction.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
use wire::{ApiVersionsRequest, Request};

use super::{Address, Connection, PeerError, Peers, Role};

/// A connection that was idle for longer is tested. Heartbeats are more frequent.
const MAX_UNTESTED_IDLE: Duration = Duration::from_millis(2_500);
/// A connection that fails to respond in this time is taken for half-open.
const TEST_TIMEOUT: Duration = Duration::from_millis(500);

/// Connections for one purpose.
pub struct Pool {
    peers: Peers,
    role: Role,
    max_per_address: usize,
    slots: Mutex<BTreeMap<Address, Slot>>,
}

struct Slot {
    /// With the time of its last response, the latest at the end.
    idle: Vec<(Connection, Instant)>,
    permits: Arc<Semaphore>,
}

/// A connection that one caller uses. Dropping it closes the connection; [`Pool::release`] keeps it.
pub struct Lease {
    pub connection: Connection,
    address: Address,
    _permit: OwnedSemaphorePermit,
}

impl Pool {
    /// A pool with at most `max_per_address` connections to one address. Further callers wait.
    pub fn new(peers: Peers, role: Role, max_per_address: usize) -> Pool {
        Pool { peers, role, max_per_address, slots: Mutex::default() }
    }

    /// Takes an idle connection or opens one. The caller limits the time.
    pub async fn lease(&self, address: &Address) -> Result<Lease, PeerError> {
        let permit = self.permits(address).acquire_owned().await.map_err(|_| PeerError::Closed)?;
        let connection = match self.take_working(address).await {
            Some(connection) => connection,
            None => self.peers.connect(self.role, address).await?,
        };
        Ok(Lease { connection, address: address.clone(), _permit: permit })
    }

    /// Returns a connection that has no request in flight.
    pub fn release(&self, mut lease: Lease) {
        lease.connection.release_buffer();
        if let Some(slot) = self.slots.lock().get_mut(&lease.address) {
            slot.idle.push((lease.connection, tasks::now()));
        }
    }

    /// Sends one request and waits for the response. The caller limits the time.
    pub async fn ask<R: Request>(&self, address: &Address, request: &R) -> Result<R::Response, PeerError> {
        let mut lease = self.lease(address).await?;
        let response = lease.connection.ask(request).await?;
        self.release(lease);
        Ok(response)
    }

    /// The semaphore that limits the connections to an address.
    fn permits(&self, address: &Address) -> Arc<Semaphore> {
        let mut slots = self.slots.lock();
        if !slots.contains_key(address) {
            // Each new address triggers a cleanup, so that those of departed nodes do not accumulate. An idle
            // connection is unusable if it was closed or its SASL session is about to expire.
            slots.retain(|_, slot| {
                slot.idle.retain_mut(|(connection, _)| connection.is_usable());
                // Any further reference to the semaphore belongs to a caller that has or awaits a connection.
                !slot.idle.is_empty() || Arc::strong_count(&slot.permits) > 1
            });
        }
        let empty = || Slot { idle: Vec::new(), permits: Arc::new(Semaphore::new(self.max_per_address)) };
        slots.entry(address.clone()).or_insert_with(empty).permits.clone()
    }

    /// An idle connection, which is tested with ApiVersions v0 if it was idle for long. `None` if there is none or the
    /// test fails.
    async fn take_working(&self, address: &Address) -> Option<Connection> {
        let (mut connection, used) = self.take_idle(address)?;
        if tasks::now() - used > MAX_UNTESTED_IDLE {
            tasks::timeout(TEST_TIMEOUT, connection.ask_version(0, &ApiVersionsRequest::default())).await?.ok()?;
        }
        Some(connection)
    }

    /// The most recently used connection that is still open, with the time of its last response. Unusable ones are
    /// dropped.
    fn take_idle(&self, address: &Address) -> Option<(Connection, Instant)> {
        let mut slots = self.slots.lock();
        let idle = &mut slots.get_mut(address)?.idle;
        std::iter::from_fn(|| idle.pop()).find_map(|mut idle| idle.0.is_usable().then_some(idle))
    }
}

impl fmt::Debug for Pool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Pool({:?})", self.role)
    }
}
