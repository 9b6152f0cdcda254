//! The open connections of a node, and what is known of the client on each.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use types::{NO_TIMESTAMP, SharedSort, Str, TimestampMs};
use wire::describe_activity_response::Client;

use super::{Meter, shortened};

/// An open connection.
pub trait Connected: Send + Sync {
    /// The client on this connection. `None` before it has authenticated.
    fn client(&self) -> Option<Client>;
}

/// The connections by their ids. `max.connections` and the open file limit bound their number.
#[derive(Debug, Default)]
pub struct Clients(Mutex<BTreeMap<u64, Weak<dyn Connected>>>);

/// Keeps a connection listed until it is dropped.
#[derive(Debug)]
pub struct Registration {
    clients: Arc<Clients>,
    id: u64,
}

impl Clients {
    pub fn register(self: &Arc<Clients>, id: u64, connection: Weak<dyn Connected>) -> Registration {
        self.0.lock().insert(id, connection);
        Registration { clients: self.clone(), id }
    }

    pub fn connection_count(&self) -> usize {
        self.0.lock().len()
    }

    /// The clients, each with the sum of its connections. Other nodes come last.
    pub fn list(&self) -> Vec<Client> {
        // Dropping the last reference to a connection takes the lock, so none is upgraded while it is held.
        let connections: Vec<Weak<dyn Connected>> = self.0.lock().values().cloned().collect();
        let mut clients: Vec<Client> = connections.iter().filter_map(|it| it.upgrade()?.client()).collect();
        clients.shared_sort_by(|a, b| identity(a).cmp(&identity(b)));
        clients.dedup_by(|next, kept| {
            let is_same = identity(next) == identity(kept);
            if is_same {
                kept.connections += next.connections;
                kept.requests += next.requests;
                kept.throttled_ms += next.throttled_ms;
                kept.connected_at_ms = kept.connected_at_ms.min(next.connected_at_ms);
                kept.throttled_at_ms = kept.throttled_at_ms.max(next.throttled_at_ms);
            }
            is_same
        });
        clients
    }
}

fn identity(it: &Client) -> (bool, [&Str; 6]) {
    (it.is_node, [&it.principal, &it.client_id, &it.host, &it.listener, &it.software_name, &it.software_version])
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.clients.0.lock().remove(&self.id);
    }
}

/// The client id of one connection, and how long it was throttled.
#[derive(Debug)]
pub struct ClientUsage {
    connected_ms: TimestampMs,
    client_id: OnceLock<Str>,
    throttled_ms: AtomicI64,
    throttled_at_ms: AtomicI64,
    /// Absent until the connection writes or reads records.
    pub meter: OnceLock<Arc<Meter>>,
}

impl ClientUsage {
    pub fn new(connected_ms: TimestampMs) -> ClientUsage {
        let (throttled_ms, throttled_at_ms) = (AtomicI64::new(0), AtomicI64::new(NO_TIMESTAMP));
        ClientUsage { connected_ms, client_id: OnceLock::new(), throttled_ms, throttled_at_ms, meter: OnceLock::new() }
    }

    /// The time since the connection opened.
    pub fn age(&self, now_ms: TimestampMs) -> Duration {
        Duration::from_millis(now_ms.saturating_sub(self.connected_ms).max(0) as u64)
    }

    /// Stores the client id of the connection's first request.
    pub fn set_client_id(&self, client_id: &str) {
        self.client_id.get_or_init(|| shortened(client_id).into());
    }

    pub fn add_throttle(&self, throttle_time: Duration, now_ms: TimestampMs) {
        self.throttled_ms.fetch_add(throttle_time.as_millis() as i64, Ordering::Relaxed);
        self.throttled_at_ms.store(now_ms, Ordering::Relaxed);
    }

    /// A client with this one connection.
    pub fn to_client(&self) -> Client {
        Client {
            client_id: self.client_id.get().cloned().unwrap_or_default(),
            connections: 1,
            connected_at_ms: self.connected_ms,
            throttled_ms: self.throttled_ms.load(Ordering::Relaxed),
            throttled_at_ms: self.throttled_at_ms.load(Ordering::Relaxed),
            ..Client::default()
        }
    }
}
