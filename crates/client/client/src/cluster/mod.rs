//! The client's view of the cluster: its nodes, metadata and coordinators.
//!
//! ```text
//!  producer, consumer, admin ──▶ Cluster ──▶ Broker ──▶ Connection
//!                                   │
//!                 refresh.rs: one task keeps the metadata fresh ──▶ watch::Sender<Arc<Metadata>>
//! ```
//!
//! Each producer or consumer has its own [`Cluster`], which its admin client shares. The bootstrap addresses are used
//! only for the first metadata, and again when no known node responds (KIP-899).

mod broker;
mod coordinator;
mod failover;
mod hedge;
mod metadata;
mod refresh;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use runtime::Random;
use tokio::sync::Notify;
use tokio::task::AbortHandle;
use tokio::time::Instant;
use types::{Backoff, ErrorCode, NodeId};

pub(crate) use broker::Broker;
pub(crate) use coordinator::{CoordinatorKind, NoCoordinator, error_of};
pub(crate) use metadata::Metadata;
pub use metadata::Node;

use crate::config::{ClientConfig, without_scheme};
use crate::connection::{Connection, Dialer, Peer, RequestError, ServerKind, Traffic};
use crate::watch;
use failover::{NodeCheck, NodeHealth};

/// The purpose of a connection. Requests that the broker may delay use separate connections, so that they do not block
/// other requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Purpose {
    /// Everything else.
    Data,
    /// Group membership. JoinGroup waits for the other members.
    Coordination,
    /// Heartbeats that must not wait behind a join.
    Heartbeat,
    /// A consumer's fetches, which the broker delays until it has records.
    Fetch,
    /// Probes that check whether the node is responsive while requests on its other connections are pending.
    Probe,
}

/// Topics whose metadata is kept.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Interest {
    /// These topics, each with the time at which it expires unless it is used again. `None` never expires.
    Topics(BTreeMap<Arc<str>, Option<Instant>>),
    /// Every topic: for a subscription by pattern.
    All,
}

/// The failure of a metadata request.
#[derive(Clone, Debug)]
struct MetadataFailure {
    error: RequestError,
    /// Whether the refresh task has given up: all bootstrap addresses have failed with non-retriable errors, or none
    /// was reached within the bootstrap timeout.
    is_final: bool,
    /// No broker has responded yet, and every bootstrap address has failed.
    is_unreachable: bool,
    /// Authentication has failed at the bootstrap addresses on every attempt for `request.timeout.ms`.
    is_persistent: bool,
}

impl MetadataFailure {
    /// The error, if it is an authentication failure that is not retried.
    fn authentication_failure(&self) -> Option<&RequestError> {
        (self.is_final && self.error.is_authentication_failure()).then_some(&self.error)
    }
}

/// The cluster. Cheap to clone; the last clone closes the connections.
#[derive(Clone, Debug)]
pub(crate) struct Cluster(Arc<Handle>);

/// Aborts the metadata refresh task when it is dropped.
#[derive(Debug)]
struct Handle {
    shared: Arc<Shared>,
    task: AbortHandle,
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.task.abort();
    }
}

#[derive(Debug)]
struct Shared {
    /// The owner of this state, for the failover checks. It is weak so that a connection does not keep the client
    /// alive.
    handle: Weak<Handle>,
    /// Opens the connections, including TLS and SASL.
    dialer: Dialer,
    random: Random,
    bootstrap: Vec<String>,
    /// Whether a metadata request may create a missing topic.
    creates_topics: bool,
    /// The connection handle for each node and purpose, created on first use.
    nodes: Mutex<BTreeMap<(NodeId, Purpose), Broker>>,
    bootstrap_nodes: Mutex<Vec<Broker>>,
    interest: Mutex<Interest>,
    metadata: watch::Sender<Arc<Metadata>>,
    /// The error of the last metadata request, if it failed.
    last_failure: watch::Sender<Option<MetadataFailure>>,
    /// Wakes the refresh task.
    wanted: Notify,
    /// Whether the last metadata response had an older leader epoch than the client had already seen.
    is_stale: AtomicBool,
    coordinators: Mutex<BTreeMap<(CoordinatorKind, String), NodeId>>,
    /// The nodes that have responded late or lost a leadership recently.
    node_health: Mutex<NodeHealth>,
}

impl Cluster {
    /// Creates a cluster handle with these bootstrap addresses. It connects on first use.
    /// `creates_topics` allows its metadata requests to create missing topics.
    pub(crate) fn new(config: &ClientConfig, bootstrap: &[String], kind: ServerKind, creates_topics: bool) -> Cluster {
        Cluster::with_dialer(Dialer::new(Arc::new(config.clone()), kind), bootstrap, creates_topics)
    }

    /// Returns a handle for the same cluster with its own connections. They tell the broker on whose behalf a service,
    /// which has its own credentials, makes the requests. Vltava records that `caller` in its history of changes.
    pub(crate) fn for_caller(&self, caller: &str) -> Cluster {
        let shared = self.shared();
        Cluster::with_dialer(shared.dialer.for_caller(caller), &shared.bootstrap, shared.creates_topics)
    }

    /// Creates the shared state and starts the metadata refresh task.
    fn with_dialer(dialer: Dialer, bootstrap: &[String], creates_topics: bool) -> Cluster {
        // `Shared` needs a weak reference to the handle that owns it.
        Cluster(Arc::new_cyclic(|handle| {
            let shared = Arc::new(Shared {
                handle: handle.clone(),
                dialer,
                random: crate::environment::random(),
                bootstrap: bootstrap.iter().map(|address| without_scheme(address).to_owned()).collect(),
                creates_topics,
                nodes: Mutex::default(),
                bootstrap_nodes: Mutex::default(),
                interest: Mutex::new(Interest::Topics(BTreeMap::new())),
                metadata: watch::Sender::new(Arc::default()),
                last_failure: watch::Sender::new(None),
                wanted: Notify::new(),
                is_stale: AtomicBool::new(false),
                coordinators: Mutex::default(),
                node_health: Mutex::default(),
            });
            shared.fill_bootstrap_nodes();
            let task = tokio::spawn(refresh::refresh_loop(shared.clone())).abort_handle();
            Handle { shared, task }
        }))
    }

    fn shared(&self) -> &Shared {
        &self.0.shared
    }

    /// The configuration that all clients share.
    pub(crate) fn config(&self) -> &ClientConfig {
        &self.shared().dialer.config
    }

    /// The traffic counters of all connections.
    pub(crate) fn traffic(&self) -> Arc<Traffic> {
        self.shared().dialer.traffic.clone()
    }

    /// Whether the nodes are brokers or controllers.
    pub(crate) fn kind(&self) -> ServerKind {
        self.shared().dialer.kind
    }

    /// The source of jitter and random choices.
    pub(crate) fn random(&self) -> &Random {
        &self.shared().random
    }

    /// The retry backoff after `failures` failed attempts.
    pub(crate) fn retry_backoff(&self, failures: u32) -> Duration {
        let config = self.config();
        Backoff::new(config.retry_backoff, config.retry_backoff_max).delay(failures, self.random().next_u64())
    }

    /// The current metadata snapshot.
    pub(crate) fn metadata(&self) -> Arc<Metadata> {
        self.shared().metadata.borrow().clone()
    }

    /// Replaces the metadata in a test.
    #[cfg(test)]
    pub(crate) fn update_metadata(&self, metadata: Metadata) {
        self.shared().metadata.send_replace(Arc::new(metadata));
    }

    /// Subscribes to metadata changes.
    pub(crate) fn metadata_changes(&self) -> watch::Receiver<Arc<Metadata>> {
        self.shared().metadata.subscribe()
    }

    /// Adds topics to the metadata requests for the duration `keep`, or indefinitely with `None`. It never shortens an
    /// earlier duration: clients share a cluster, and a one-off lookup must not expire a consumer's topics.
    pub(crate) fn want_topics<'a>(&self, topics: impl IntoIterator<Item = &'a Arc<str>>, keep: Option<Duration>) {
        let until = keep.map(|keep| Instant::now() + keep);
        let metadata = self.metadata();
        let mut missing = false;
        // With `Interest::All`, the requests already cover every topic.
        if let Interest::Topics(wanted) = &mut *self.shared().interest.lock() {
            for topic in topics {
                missing |= !metadata.topics.contains_key(topic);
                let kept = wanted.entry(topic.clone()).or_insert(until);
                // The later expiry wins. `zip` yields `None`, which never expires, if either side is `None`.
                *kept = kept.zip(until).map(|(kept, until)| kept.max(until));
            }
        }
        if missing {
            self.refresh();
        }
    }

    /// Replaces the set of topics whose metadata is kept.
    pub(crate) fn set_interest(&self, interest: Interest) {
        let changed = {
            let mut current = self.shared().interest.lock();
            let changed = *current != interest;
            *current = interest;
            changed
        };
        if changed {
            self.refresh();
        }
    }

    /// Requests a metadata refresh without waiting for it.
    pub(crate) fn refresh(&self) {
        self.shared().wanted.notify_one();
    }

    /// Requests fresh metadata from a random broker, because the usual one has returned an outdated leader.
    pub(crate) fn refresh_stale(&self) {
        self.shared().is_stale.store(true, Ordering::Relaxed);
        self.refresh();
    }

    /// Waits for metadata that is newer than the current snapshot. Fails at the deadline, or as soon as all bootstrap
    /// addresses have failed with non-retriable errors.
    pub(crate) async fn fresh_metadata(&self, deadline: Instant) -> Result<Arc<Metadata>, RequestError> {
        let mut changes = self.metadata_changes();
        let known = changes.borrow_and_update().version;
        self.metadata_after(known, deadline).await
    }

    /// Waits for metadata with a version above `version`, and requests a refresh if needed. The version is the client's
    /// own count of metadata responses and leader updates. Fails at the deadline, or when the refresh task gives up.
    pub(crate) async fn metadata_after(&self, version: u64, deadline: Instant) -> Result<Arc<Metadata>, RequestError> {
        let mut changes = self.metadata_changes();
        let mut last_failure = self.shared().last_failure.subscribe();
        // Only a failure from now on ends the wait early, so an earlier one gets a new attempt.
        last_failure.mark_unchanged();
        let mut has_requested = false;

        loop {
            let current = changes.borrow_and_update().clone();
            if current.version > version {
                return Ok(current);
            }

            // Request the refresh only once. The refresh task repeats a failed request itself.
            if !std::mem::replace(&mut has_requested, true) {
                self.refresh();
            }
            tokio::select! {
                biased;
                changed = changes.changed() => changed.map_err(|_| RequestError::Closed)?,
                changed = last_failure.changed() => {
                    changed.map_err(|_| RequestError::Closed)?;
                    let last = last_failure.borrow_and_update().clone();
                    if let Some(MetadataFailure { error, is_final: true, .. }) = last {
                        return Err(error);
                    }
                }
                () = tokio::time::sleep_until(deadline) => {
                    // The last failure, if there is one, explains more than a plain timeout.
                    let last = last_failure.borrow().clone();
                    return Err(last.map_or(RequestError::Metadata(ErrorCode::RequestTimedOut), |last| last.error));
                }
            }
        }
    }

    /// The error of the last metadata request, if authentication has failed at all bootstrap addresses for
    /// `request.timeout.ms`. A shorter failure may be caused by a broker that lacks a new signing key or password.
    pub(crate) fn authentication_failure(&self) -> Option<RequestError> {
        self.shared()
            .last_failure
            .borrow()
            .as_ref()
            .filter(|failure| failure.is_persistent)?
            .authentication_failure()
            .cloned()
    }

    /// Calls `notify` whenever authentication has failed at all bootstrap addresses. It does not wait for the failure
    /// to persist, so that the caller can request the next attempt at once.
    pub(crate) fn on_authentication_failure<F: Fn()>(&self, notify: F) -> impl Future<Output = ()> + use<F> {
        let mut last_failure = self.shared().last_failure.subscribe();
        async move {
            while last_failure.changed().await.is_ok() {
                if last_failure.borrow_and_update().as_ref().and_then(MetadataFailure::authentication_failure).is_some()
                {
                    notify();
                }
            }
        }
    }

    /// See [`crate::Admin::bootstrap_failure`].
    /// Completes with the error when no bootstrap address can be reached and the requests are still retried, or with
    /// `None` when the client is dropped.
    pub(crate) fn bootstrap_failure(&self) -> impl Future<Output = Option<RequestError>> + use<> {
        let mut last_failure = self.shared().last_failure.subscribe();
        async move {
            let last = last_failure
                .wait_for(|last| last.as_ref().is_some_and(|last| last.is_unreachable && !last.is_final))
                .await;
            last.ok()?.map(|last| last.error)
        }
    }

    /// Returns the current metadata, or waits for the first response.
    pub(crate) async fn known_metadata(&self, deadline: Instant) -> Result<Arc<Metadata>, RequestError> {
        // The empty snapshot before the first response has version 0.
        self.metadata_after(0, deadline).await
    }

    /// The node with this id.
    pub(crate) fn broker(&self, id: NodeId, purpose: Purpose) -> Result<Broker, RequestError> {
        self.shared().broker(id, purpose)
    }

    /// The least-loaded node. Connected nodes come first, and nodes in reconnect backoff last.
    pub(crate) fn any_broker(&self) -> Broker {
        self.shared().any_broker()
    }

    /// Connects to a node, or fails at the deadline.
    pub(crate) async fn connect(&self, broker: &Broker, deadline: Instant) -> Result<Connection, RequestError> {
        let began = Instant::now();
        match tokio::time::timeout_at(deadline, broker.connection()).await {
            Ok(Ok(connection)) => Ok(connection),
            Ok(Err(error)) => {
                // A failure that `is_final` is not retried. Without this refresh, the client would not learn that the
                // node has left the cluster, as one with a revoked certificate does. A bootstrap address has no node
                // id, and is not in the metadata.
                if error.reason.is_final() && broker.node().is_some() {
                    self.refresh();
                }
                Err(error.into())
            }
            Err(_) => Err(connect_timeout(broker, began)),
        }
    }

    /// Applies a partition leader from a Produce or Fetch response (KIP-951). `endpoints` are the nodes in that
    /// response. Returns true if the metadata changed.
    pub(crate) fn leader_moved(
        &self,
        topic: &str,
        partition: i32,
        leader: NodeId,
        epoch: i32,
        endpoints: impl IntoIterator<Item = Node>,
    ) -> bool {
        let endpoints: Vec<Node> = endpoints.into_iter().filter(|node| node.id == leader).collect();
        let mut is_updated = false;
        self.shared().metadata.send_if_modified(|metadata| {
            // The new leader may be a node that the metadata lacks, so its address is added first. The copy is
            // discarded if the leader epoch is not newer than the known one.
            let mut with_nodes = (**metadata).clone();
            with_nodes.nodes.extend(endpoints.iter().map(|node| (node.id, node.clone())));
            if let Some(changed) = with_nodes.with_leader(topic, partition, leader, epoch) {
                *metadata = Arc::new(changed);
                is_updated = true;
            }
            is_updated
        });

        if is_updated {
            self.shared().update_addresses();
        }
        is_updated
    }
}

/// The error for a connection attempt that started at `began` and got no response to its first request.
fn connect_timeout(broker: &Broker, began: Instant) -> RequestError {
    RequestError::TimedOut { api: wire::ApiKey::ApiVersions, peer: broker.peer().to_string(), after: began.elapsed() }
}

impl Shared {
    /// Updates the nodes' addresses from the metadata, and drops the nodes that it no longer lists.
    fn update_addresses(&self) {
        let metadata = self.metadata.borrow().clone();
        self.coordinators.lock().retain(|_, id| metadata.nodes.contains_key(id));
        let mut nodes = self.nodes.lock();
        nodes.retain(|(id, _), _| metadata.nodes.contains_key(id));
        for ((id, _), broker) in nodes.iter() {
            if let Some(node) = metadata.nodes.get(id) {
                broker.set_address(&node.address());
            }
        }
    }

    /// Returns the handle for a node's connection of this purpose, and creates it on first use. Does not connect.
    fn broker(&self, id: NodeId, purpose: Purpose) -> Result<Broker, RequestError> {
        let mut nodes = self.nodes.lock();
        if let Some(broker) = nodes.get(&(id, purpose)) {
            return Ok(broker.clone());
        }

        let metadata = self.metadata.borrow();
        let node = metadata.nodes.get(&id).ok_or(RequestError::UnknownNode(id))?;
        let peer = Peer { node: Some(id), address: node.address() };
        let mut dialer = self.dialer.clone();
        // The failover check closes a connection early if its node is silent and has been replaced. The check itself
        // uses the probe connection, which therefore has no check.
        if purpose != Purpose::Probe {
            dialer = dialer.with_failover(Arc::new(NodeCheck { cluster: self.handle.clone(), node: id, purpose }));
        }
        let broker = Broker::new(dialer, self.random.clone(), peer);
        nodes.insert((id, purpose), broker.clone());
        Ok(broker)
    }

    fn any_broker(&self) -> Broker {
        self.best_by(Broker::load)
    }

    /// The broker for the next Metadata request. A broker that has lost the controller keeps returning old metadata,
    /// so an open connection gets no preference after a stale response.
    fn metadata_broker(&self) -> Broker {
        // With an equal rank for all brokers, the choice is random.
        if self.is_stale.swap(false, Ordering::Relaxed) { self.best_by(|_| ()) } else { self.any_broker() }
    }

    /// The brokers in the metadata, or the bootstrap addresses if no broker is known.
    fn candidates(&self) -> Vec<Broker> {
        let ids: BTreeSet<NodeId> = self.metadata.borrow().nodes.keys().copied().collect();
        let known: Vec<Broker> = ids.into_iter().filter_map(|id| self.broker(id, Purpose::Data).ok()).collect();
        if known.is_empty() { self.bootstrap_nodes.lock().clone() } else { known }
    }

    /// The broker with the lowest rank. Ties are broken randomly, to spread clients over the brokers.
    fn best_by<R: Ord>(&self, rank: impl Fn(&Broker) -> R) -> Broker {
        let best = self.candidates().into_iter().min_by_key(|broker| {
            let tie_breaker = self.random.next_u64();
            // `None` and `false` sort first. So a reconnect backoff, and then a recent late response, outweigh the
            // rank.
            (broker.backoff_until(), self.node_health.lock().avoids(broker), rank(broker), tie_breaker)
        });
        best.expect("a configuration without addresses is rejected when the client is created")
    }

    /// Creates new handles for the bootstrap addresses.
    fn fill_bootstrap_nodes(&self) {
        let broker = |address: &String| {
            let peer = Peer { node: None, address: address.clone() };
            Broker::new(self.dialer.clone(), self.random.clone(), peer)
        };
        *self.bootstrap_nodes.lock() = self.bootstrap.iter().map(broker).collect();
    }

    /// Discards all nodes and returns to the bootstrap addresses.
    fn rebootstrap(&self) {
        tracing::info!(bootstrap = ?self.bootstrap, "no known broker is reachable; rebootstrapping");
        self.nodes.lock().clear();
        self.coordinators.lock().clear();
        // `clear_nodes` keeps the leader epochs, so that a former leader is not accepted again.
        self.metadata.send_modify(|metadata| Arc::make_mut(metadata).clear_nodes());
        self.fill_bootstrap_nodes();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn topic_lookup_does_not_shorten_an_existing_interest() {
        let config = ClientConfig::new("127.0.0.1:1");
        let cluster = Cluster::new(&config, &config.bootstrap_servers, ServerKind::Broker, false);
        let [read, looked_up]: [Arc<str>; 2] = ["read".into(), "looked-up".into()];
        cluster.set_interest(Interest::Topics([(read.clone(), None)].into()));
        let minute = Duration::from_secs(60);
        cluster.want_topics([&read, &looked_up], Some(minute));
        cluster.want_topics([&looked_up], Some(minute / 2));
        tokio::time::advance(minute - Duration::from_secs(1)).await;
        assert_eq!(cluster.shared().topics_to_request(), Some(vec![looked_up, read.clone()]));
        tokio::time::advance(minute).await;
        assert_eq!(cluster.shared().topics_to_request(), Some(vec![read]));
    }
}
