//! `vltava operator`: reconciles Strimzi's `KafkaTopic`, `KafkaUser` and `KafkaConnector` resources on Kubernetes.
//!
//! ```text
//! API server ─ list, watch ─▶ Inventory ─ due resources ─▶ Worker ─▶ manifests ─▶ Kafka and Connect
//!     ▲                                                      │
//!     └────────────────── Secrets, status, Events ───────────┘
//! ```
//!
//! Everything runs on one thread, and only while this replica holds the Lease. When it loses the Lease, it drops all work
//! and all state. Every step can be repeated, so the next holder finishes it.
//!
//! A lane is a class of work with its own worker, so that slow work does not delay the rest. A watched deletion is
//! recorded in the cluster before its object is removed, so that it survives a restart.

mod certificates;
mod connectors;
mod inventory;
mod kubernetes;
mod metrics;
mod resource;
mod revocations;
mod secret;
mod status;
mod users;
mod worker;

use std::cell::{Cell, RefCell};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
pub use http_server::Listener;
use http_server::{BindError, Server};
use manifests::{Cluster, Kind};
use tokio::sync::Notify;

use crate::inventory::{Inventory, Lane};
use crate::kubernetes::Api;
use crate::kubernetes::lease::Lease;
use crate::kubernetes::watch::Collection;
pub use crate::kubernetes::{ApiServer, is_object_name};
use crate::metrics::Metrics;
use crate::worker::Worker;

/// How long a stop waits for the records of watched deletions, and how often it checks them.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
const STOP_POLL: Duration = Duration::from_millis(20);

/// What the operator watches, and what it may do.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The value of the label `strimzi.io/cluster` on topics and users.
    pub cluster: String,
    /// The same for connectors. `None` if connectors are not reconciled.
    pub connect_cluster: Option<String>,
    /// The owner that is recorded for the objects in Kafka.
    pub owner: String,
    /// The name of the Lease.
    pub lease: String,
    /// The Secret with the clients CA's `ca.key`. Its `ca.crt` is in the Secret with the suffix `-cert`.
    pub clients_ca: String,
    /// The namespace and the name of the Secret with the revocation list of the TLS users.
    pub revocations: (String, String),
    /// The text before a user's name in the name of its Secret.
    pub secret_prefix: String,
    /// The names that no `KafkaUser` may have.
    pub reserved_users: Vec<String>,
    /// Whether a topic is deleted with its resource.
    pub delete_topics: bool,
    /// How often an unchanged resource is compared with the cluster.
    pub resync_interval: Duration,
    /// How long a resource must stay absent before its object is removed.
    pub removal_delay: Duration,
}

/// An operator that has made no request yet.
pub struct Operator {
    api: Api,
    settings: Settings,
    clusters: Vec<(Lane, Cluster)>,
    metrics: Arc<Metrics>,
}

/// What the watches and the workers share during one term as the Lease's holder.
struct Term<'a> {
    api: &'a Api,
    settings: &'a Settings,
    metrics: &'a Metrics,
    /// The uid of the Lease, which stands for that of the namespace.
    lease_uid: String,
    /// For each watched kind, the resources that have the cluster's label.
    collections: Vec<Collection<'a>>,
    /// The resources as the watches have last reported them, and which of them are due for a worker.
    inventory: RefCell<Inventory>,
    /// Wakes the workers after a change of the inventory.
    changed: Notify,
    /// Whether a stop would lose a watched deletion.
    has_unrecorded: &'a Cell<bool>,
}

impl Term<'_> {
    fn collection(&self, kind: Kind) -> &Collection<'_> {
        self.collections.iter().find(|collection| collection.kind == kind).expect("only watched kinds have resources")
    }

    /// Wakes the workers after a change of the inventory, and updates `has_unrecorded`.
    fn notify(&self) {
        self.has_unrecorded.set(self.inventory.borrow().has_unrecorded());
        self.changed.notify_waiters();
    }

    fn update_metrics(&self) {
        let inventory = self.inventory.borrow();
        self.collections
            .iter()
            .for_each(|collection| self.metrics.set_counts(collection.kind, inventory.counts(collection.kind)));
    }
}

impl Operator {
    /// `clusters` are three clients of the same cluster, so that neither Connect nor a move of replicas delays the rest.
    pub fn new(server: ApiServer, settings: Settings, clusters: [Cluster; 3]) -> Result<Operator, String> {
        let mut clusters: Vec<_> = [Lane::Kafka, Lane::Moves, Lane::Connect].into_iter().zip(clusters).collect();
        // The lane that records deletions shares the connections for moves, which are the least busy.
        let recorder = clusters[1].1.sibling();
        clusters.push((Lane::Deletions, recorder));
        Ok(Operator { api: Api::new(server)?, settings, clusters, metrics: Arc::default() })
    }

    /// Serves the metrics and the probes until the result is dropped.
    pub async fn serve_metrics(&self, listener: Listener) -> Result<Server, BindError> {
        metrics::serve(Arc::clone(&self.metrics), listener).await
    }

    /// Competes for the Lease and reconciles, until `stop` completes. The Lease is the Kubernetes object with which the
    /// operator's replicas elect a leader.
    pub async fn run(mut self, stop: Pin<&mut dyn Future<Output = ()>>) {
        let mut lease = Lease::new(&self.api, &self.settings.lease);
        let has_unrecorded = Cell::new(false);
        // Each round is one term as the Lease's holder. When `hold` returns, dropping `work` cancels all requests and
        // discards the inventory.
        let terms = async {
            loop {
                has_unrecorded.set(false);
                self.metrics.set_leader(false);
                // This waits until this replica holds the Lease, and returns the time from which its term counts.
                let acquired = lease.acquire(&self.metrics).await;
                self.metrics.set_leader(true);
                let work = reconcile(
                    &self.api,
                    &self.settings,
                    &self.metrics,
                    lease.uid.clone(),
                    &has_unrecorded,
                    &mut self.clusters,
                );
                tokio::select! {
                    // After a pause of the process, the Lease is checked before any work continues.
                    biased;
                    // `hold` renews the Lease, and returns when this replica must stop its work.
                    () = lease.hold(acquired) => {}
                    () = work => {}
                }
            }
        };
        // A watched deletion is a resource's removal that a watch has reported. Until it is recorded in Kafka, only
        // this process knows of it. So a stop waits for those records, and the term continues meanwhile.
        let stopped = async {
            stop.await;
            let deadline = tokio::time::Instant::now() + STOP_TIMEOUT;
            while has_unrecorded.get() && tokio::time::Instant::now() < deadline {
                tokio::time::sleep(STOP_POLL).await;
            }
        };
        tokio::select! {
            biased;
            () = stopped => {}
            () = terms => {}
        }
        // This lets another replica take over without waiting for the Lease to expire.
        lease.release().await;
    }
}

/// Runs the watches and the workers. It never returns.
async fn reconcile(
    api: &Api,
    settings: &Settings,
    metrics: &Metrics,
    lease_uid: String,
    has_unrecorded: &Cell<bool>,
    clusters: &mut [(Lane, Cluster)],
) {
    let mut collections =
        Vec::from([Kind::Topic, Kind::User].map(|kind| Collection::new(api, kind, &settings.cluster)));
    collections.extend(settings.connect_cluster.iter().map(|label| Collection::new(api, Kind::Connector, label)));
    let inventory = RefCell::new(Inventory::new(settings.resync_interval, settings.removal_delay));
    let term =
        Term { api, settings, metrics, lease_uid, collections, inventory, changed: Notify::new(), has_unrecorded };

    // The watches call this with each event.
    let report = |kind, event| {
        term.inventory.borrow_mut().apply(kind, event, tokio::time::Instant::now());
        // The operator is ready once every watched kind has been listed.
        metrics.set_ready(term.collections.iter().all(|collection| term.inventory.borrow().is_listed(collection.kind)));
        term.notify();
    };
    // The boxes give the watches and the workers one type.
    let mut tasks: Vec<Pin<Box<dyn Future<Output = ()>>>> = Vec::new();
    for collection in &term.collections {
        tasks.push(Box::pin(collection.follow(&report)));
    }
    for (lane, cluster) in clusters {
        tasks.push(Box::pin(Worker::new(&term, *lane, cluster).run()));
    }
    join_all(tasks).await;
}

fn now() -> jiff::Timestamp {
    jiff::Timestamp::from_millisecond(runtime::Clock::system().now_ms()).unwrap_or_default()
}
