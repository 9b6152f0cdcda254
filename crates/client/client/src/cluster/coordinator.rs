//! Coordinator lookup for groups and transactions. A result is cached until a request to that coordinator fails.

use types::{ErrorCode, NodeId, Str};
use wire::FindCoordinatorRequest;
use wire::find_coordinator_response::FindCoordinatorResponse;

use tokio::time::Instant;

use super::{Cluster, Node};
use crate::connection::RequestError;

/// The limit on cached coordinators. The cache is cleared when it is full.
const MAX_CACHED_COORDINATORS: usize = 10_000;
/// The maximum number of keys in one FindCoordinator request.
const MAX_PREFETCHED: usize = 1_000;
/// The first version of FindCoordinator that accepts several keys.
const FIRST_BATCHED_VERSION: i16 = 4;

/// The key type of FindCoordinator. The discriminants are the protocol's values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum CoordinatorKind {
    /// A group and its offsets.
    Group = 0,
    /// A producer's transactions.
    Transaction = 1,
}

/// Why a lookup failed: `Ok` has a request error, and `Err` has the broker's error code and message.
pub(crate) type NoCoordinator = Result<RequestError, (ErrorCode, Option<String>)>;

/// The error code and message of a response, or `None` on success.
pub(crate) fn error_of(code: i16, message: Option<&Str>) -> Option<(ErrorCode, Option<String>)> {
    match ErrorCode::from_code(code) {
        ErrorCode::None => None,
        code => Some((code, message.map(|text| text.as_str().to_owned()).filter(|text| !text.is_empty()))),
    }
}

impl Cluster {
    /// Returns the coordinator's node id, from the cache or with FindCoordinator.
    pub(crate) async fn coordinator(
        &self,
        kind: CoordinatorKind,
        key: &str,
        deadline: Instant,
    ) -> Result<NodeId, NoCoordinator> {
        if let Some(&node) = self.shared().coordinators.lock().get(&(kind, key.to_owned())) {
            return Ok(node);
        }
        let node = self.find_coordinator(kind, key, deadline).await?;
        self.cache_coordinator(kind, key, node);
        Ok(node)
    }

    /// Finds the coordinators of several keys with one request, so that [`Cluster::coordinator`] finds them in the
    /// cache. It skips the keys that fail or exceed `MAX_PREFETCHED`: `coordinator` requests those one by one, and
    /// returns their errors.
    pub(crate) async fn prefetch_coordinators(&self, kind: CoordinatorKind, keys: &[String], deadline: Instant) {
        let mut coordinator_keys: Vec<Str> = Vec::new();
        for key in keys {
            if coordinator_keys.len() < MAX_PREFETCHED && self.cached_coordinator(kind, key).is_none() {
                coordinator_keys.push(key.as_str().into());
            }
        }

        // A single key gains nothing from a batched request.
        if coordinator_keys.len() < 2 {
            return;
        }
        // The prefetch is only an optimization, so any failure ends it silently. `i16::MAX` sets no limit on the
        // version.
        let Ok(connection) = self.connect_any(deadline).await else { return };
        let Ok(version) = connection.version::<FindCoordinatorRequest>(i16::MAX) else { return };
        if version < FIRST_BATCHED_VERSION {
            return;
        }

        let request =
            FindCoordinatorRequest { key_type: kind as i8, coordinator_keys, ..FindCoordinatorRequest::default() };
        let timeout = self.config().request_timeout.min(deadline.saturating_duration_since(Instant::now()));
        let Ok(response) = connection.request_version(version, &request, timeout).await else { return };

        for found in response.coordinators.iter().filter(|found| found.error_code == 0) {
            let host = found.host.as_str().to_owned();
            // The metadata may not list the coordinator yet. The response has no rack.
            self.add_node(Node { id: found.node_id, host, port: found.port, rack: None });
            self.cache_coordinator(kind, found.key.as_str(), found.node_id);
        }
    }

    fn cache_coordinator(&self, kind: CoordinatorKind, key: &str, node: NodeId) {
        let mut cache = self.shared().coordinators.lock();
        if cache.len() >= MAX_CACHED_COORDINATORS {
            cache.clear();
        }
        cache.insert((kind, key.to_owned()), node);
    }

    /// The cached coordinator, if there is one.
    pub(crate) fn cached_coordinator(&self, kind: CoordinatorKind, key: &str) -> Option<NodeId> {
        self.shared().coordinators.lock().get(&(kind, key.to_owned())).copied()
    }

    /// Removes a coordinator from the cache.
    pub(crate) fn invalidate_coordinator(&self, kind: CoordinatorKind, key: &str) {
        self.shared().coordinators.lock().remove(&(kind, key.to_owned()));
    }

    /// Sends FindCoordinator to any broker, without reading or filling the cache. `map_err(Ok)` wraps a request error
    /// as a `NoCoordinator`.
    pub(super) async fn find_coordinator(
        &self,
        kind: CoordinatorKind,
        key: &str,
        deadline: Instant,
    ) -> Result<NodeId, NoCoordinator> {
        // Wait until the client knows the cluster's brokers. `connect_any` then chooses among them.
        self.known_metadata(deadline).await.map_err(Ok)?;
        let connection = self.connect_any(deadline).await.map_err(Ok)?;
        let version = connection.version::<FindCoordinatorRequest>(i16::MAX).map_err(Ok)?;
        let is_batched = version >= FIRST_BATCHED_VERSION;

        // The batched versions have a list of keys in place of the single key.
        let request = FindCoordinatorRequest {
            key_type: kind as i8,
            key: if is_batched { Default::default() } else { key.into() },
            coordinator_keys: if is_batched { vec![key.into()] } else { Vec::new() },
            ..FindCoordinatorRequest::default()
        };

        let timeout = self.config().request_timeout;
        let response = connection.request_version(version, &request, timeout).await.map_err(Ok)?;
        let node = read(response)?;
        let id = node.id;
        // The metadata may not list the coordinator yet, and the caller needs its address to connect.
        self.add_node(node);
        Ok(id)
    }

    /// Adds a node from a FindCoordinator response. It is kept until the next metadata update.
    fn add_node(&self, node: Node) {
        self.shared().metadata.send_if_modified(|metadata| {
            // A node that the metadata already lists keeps its entry. Subscribers are notified only if a node is added.
            let is_new = metadata.nodes.get(&node.id) != Some(&node) && !metadata.nodes.contains_key(&node.id);
            if is_new {
                let mut changed = (**metadata).clone();
                changed.nodes.insert(node.id, node.clone());
                *metadata = std::sync::Arc::new(changed);
            }
            is_new
        });
    }
}

/// Extracts the coordinator from the response to a lookup of one key. The batched versions return it in a list, and
/// older versions in top-level fields.
fn read(response: FindCoordinatorResponse) -> Result<Node, NoCoordinator> {
    let first = response.coordinators.into_iter().next();
    let (code, message, id, host, port) = match first {
        Some(found) => (found.error_code, found.error_message, found.node_id, found.host, found.port),
        None => (response.error_code, response.error_message, response.node_id, response.host, response.port),
    };
    match error_of(code, message.as_ref()) {
        Some(error) => Err(Err(error)),
        None => Ok(Node { id, host: host.as_str().to_owned(), port, rack: None }),
    }
}
