//! The open connections of a node, and what is known of the client on each.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicI64, AtomicU8, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use metadata::ClusterImage;
use parking_lot::Mutex;
use types::{NO_TIMESTAMP, SharedSort, Str, TimestampMs};
use wire::Api;
use wire::describe_activity_response::Client;

use super::{Meter, shortened};

/// Kafka's APIs have keys below this.
const API_KEYS: usize = 104;
/// In `ClientUsage::versions`: the connection has not used the API.
const UNUSED: u8 = u8::MAX;

/// An open connection.
pub trait Connected: Send + Sync {
    /// The client on this connection. `None` before it has authenticated.
    fn client(&self) -> Option<Client>;

    /// Whether it has authenticated as this principal. [`Connected::client`] shortens a long one.
    fn is_of(&self, principal: &str) -> bool;

    fn usage(&self) -> &ClientUsage;

    /// The id of the SCRAM password with which it has authenticated. `None` after any other authentication.
    fn password_id(&self) -> Option<u64>;

    /// Whether the credential with which it has authenticated has been deleted.
    fn has_lost_credential(&self, image: &ClusterImage) -> bool;

    /// Rejects its further requests, unless it authenticates again.
    fn end_session(&self);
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

    /// The connections of a principal, by id.
    pub fn of_principal(&self, principal: &str) -> Vec<(u64, Client)> {
        // The copy lets the lock be released at once, because dropping the last reference to a connection takes it too.
        let connections = self.0.lock().clone();
        let own = |connection: Arc<dyn Connected>| connection.is_of(principal).then(|| connection.client())?;
        connections.into_iter().filter_map(|(id, connection)| Some((id, own(connection.upgrade()?)?))).collect()
    }

    /// The connections whose credentials have been deleted, by id.
    pub fn without_credentials(&self, image: &ClusterImage) -> Vec<(u64, Arc<dyn Connected>)> {
        let connections = self.0.lock().clone();
        let open = connections.into_iter().filter_map(|(id, connection)| Some((id, connection.upgrade()?)));
        open.filter(|(_, connection)| connection.has_lost_credential(image)).collect()
    }

    /// The connections whose SCRAM password is selected, each with that password's id.
    pub fn with_password(&self, is_selected: impl Fn(u64) -> bool) -> Vec<(u64, Client)> {
        let connections: Vec<Weak<dyn Connected>> = self.0.lock().values().cloned().collect();
        let selected = |connection: Arc<dyn Connected>| {
            let id = connection.password_id().filter(|id| is_selected(*id))?;
            Some((id, connection.client()?))
        };
        connections.iter().filter_map(Weak::upgrade).filter_map(selected).collect()
    }

    /// Visits each connection that has authenticated.
    pub fn for_each(&self, visit: &mut dyn FnMut(Client, &ClientUsage)) {
        // Dropping the last reference to a connection takes the lock, so none is upgraded while it is held.
        let connections: Vec<Weak<dyn Connected>> = self.0.lock().values().cloned().collect();
        for connection in connections.iter().filter_map(Weak::upgrade) {
            if let Some(client) = connection.client() {
                visit(client, connection.usage());
            }
        }
    }

    /// The clients, each with the sum of its connections. The cluster's own nodes come last.
    pub fn list(&self) -> Vec<Client> {
        let mut clients = Vec::new();
        self.for_each(&mut |client, _| clients.push(client));
        // `shared_sort_by` is a stable `sort_by` that generates less machine code.
        clients.shared_sort_by(|a, b| identity(a).cmp(&identity(b)));
        // The connections of one client are adjacent after the sort, and are merged into the first of them.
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

/// The key that the connections of one client share. It starts with `is_node`, so that other nodes sort last.
fn identity(client: &Client) -> (bool, [&Str; 6]) {
    (
        client.is_node,
        [
            &client.principal,
            &client.client_id,
            &client.host,
            &client.listener,
            &client.software_name,
            &client.software_version,
        ],
    )
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.clients.0.lock().remove(&self.id);
    }
}

/// The client id of one connection, the versions of its requests, and how long it was throttled.
#[derive(Debug)]
pub struct ClientUsage {
    connected_ms: TimestampMs,
    client_id: OnceLock<Str>,
    throttled_ms: AtomicI64,
    throttled_at_ms: AtomicI64,
    /// The oldest version of each API, by its key.
    versions: [AtomicU8; API_KEYS],
    /// Absent until the connection writes or reads records.
    pub meter: OnceLock<Arc<Meter>>,
}

impl ClientUsage {
    pub fn new(connected_ms: TimestampMs) -> ClientUsage {
        ClientUsage {
            connected_ms,
            client_id: OnceLock::new(),
            throttled_ms: AtomicI64::new(0),
            throttled_at_ms: AtomicI64::new(NO_TIMESTAMP),
            versions: [const { AtomicU8::new(UNUSED) }; API_KEYS],
            meter: OnceLock::new(),
        }
    }

    /// Notes a request in a supported version. Only the connection's task calls this.
    #[inline]
    pub fn note_request(&self, api: Api, version: i16) {
        // `UNUSED` is above every version, so the first request always stores its own.
        if let Some(oldest) = self.versions.get(api.code() as usize)
            && (version as u8) < oldest.load(Ordering::Relaxed)
        {
            oldest.store(version as u8, Ordering::Relaxed);
        }
    }

    pub fn has_used(&self, api: Api) -> bool {
        self.versions.get(api.code() as usize).is_some_and(|oldest| oldest.load(Ordering::Relaxed) != UNUSED)
    }

    /// The oldest version of each API that the connection has used, by the API's key.
    pub fn oldest_versions(&self) -> BTreeMap<i16, i16> {
        let mut versions = BTreeMap::new();
        for (key, oldest) in (0..).zip(&self.versions) {
            let version = oldest.load(Ordering::Relaxed);
            if version != UNUSED {
                versions.insert(key, i16::from(version));
            }
        }
        versions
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
