//! `Node`: what every handler can reach. Every process has a `Node`; one with the broker role also has a `Broker`. The
//! controller role is in `kraft`, because it exists only while this node leads the quorum.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use conditions::{Conditions, Raiser};
use config::Settings;
use controller::detector::FailureDetector;
use controller::fitness::Fitness;
use controller::kraft::{Kraft, Liveness};
use coordinators::coordinator::{GroupCoordinators, MarkerWriter, Persister, TransactionCoordinators};
use coordinators::share_partitions::SharePartitions;
use mirrors::Mirrors;
use object_storage::remote::Remote;
use object_storage::wal::Wal;
use observe::Loggers;
use parking_lot::Mutex;
use replicas::cluster::Cluster;
use replicas::compaction::Compaction;
use replicas::controller_link::ControllerLink;
use replicas::directories::Directories;
use replicas::fetch_sessions::FetchSessions;
use replicas::fetchers::Fetchers;
use replicas::isr::IsrManager;
use replicas::memory::Memory;
use replicas::metrics::Metrics;
use replicas::moves::Moves;
use replicas::partition::{Partition, Partitions};
use replicas::peers::{BrokerClient, LostBrokers, Peers};
use replicas::producer_ids::ProducerIds;
use replicas::quotas::{Connections, Quotas, Throttles};
use replicas::scrub::Scrubber;
use runtime::{Clock, Random};
use storage::StorageError;
use tasks::Watched;
use tokio::time::Instant;
use types::{ErrorCode, NO_TIMESTAMP, NodeId, Str, TimestampMs, Uuid};

use crate::activity::RecentActivity;
use crate::authentication::{Door, Tokens};
use crate::authorization::Authorization;
use crate::telemetry::Telemetry;

/// A request may wait so long at the most, whatever it says.
const LONGEST_WAIT: Duration = Duration::from_secs(24 * 3_600);

/// A full disk is worth a line this often.
const FULL_DISK_WARNING_EVERY_MS: TimestampMs = 60_000;

/// A running node.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) id: NodeId,
    pub(crate) cluster_id: Str,
    /// Identifies this process in its registrations.
    pub(crate) incarnation_id: Uuid,
    /// That of the directory with the metadata log. Clients never see it, apart from those who may see all users as well: it serves as a
    /// secret that outlives a restart.
    pub(crate) directory_id: Uuid,
    pub(crate) settings: Arc<Settings>,
    pub(crate) clock: Clock,
    pub(crate) random: Random,

    /// What requests may take.
    pub(crate) memory: Memory,
    pub(crate) authorization: Authorization,
    /// What clients may take, and what they took.
    pub(crate) quotas: Arc<Quotas>,
    /// Who is connected.
    pub(crate) connections: Connections,
    pub(crate) tokens: Arc<Tokens>,
    /// What each listener asks of those who connect.
    pub(crate) doors: Arc<[Arc<Door>]>,
    pub(crate) loggers: Loggers,
    pub(crate) metrics: Metrics,
    pub(crate) conditions: Conditions,
    pub(crate) surveyed: Surveyed,
    pub(crate) activity: RecentActivity,
    pub(crate) cluster: Cluster,
    pub(crate) kraft: Kraft,
    pub(crate) controller: Arc<ControllerLink>,
    pub(crate) liveness: Arc<Liveness>,
    pub(crate) detector: Arc<FailureDetector>,
    pub(crate) fitness: Arc<Fitness>,
    pub(crate) lost_brokers: LostBrokers,
    pub(crate) peers: Peers,
    pub(crate) directories: Arc<Directories>,
    /// The object store, if one is configured.
    pub(crate) store: Option<store::Store>,
    /// Absent on a node that is only a controller.
    pub(crate) broker: Option<Broker>,
    pub(crate) full_disk_warned_ms: AtomicI64,
    /// Why the node cannot go on.
    pub(crate) failed: Arc<Watched<Option<String>>>,
}

/// The conditions that `survey` finds in the node's state.
#[derive(Debug)]
pub(crate) struct Surveyed {
    pub(crate) logs: Raiser,
    pub(crate) strays: Raiser,
    pub(crate) missing_topics: Mutex<BTreeMap<&'static str, MissingTopic>>,
}

/// An internal topic that could not be created.
#[derive(Debug)]
pub(crate) struct MissingTopic {
    pub(crate) needed_at: Duration,
    /// Holds its condition.
    pub(crate) raiser: Raiser,
}

impl Surveyed {
    pub(crate) fn new(conditions: &Conditions) -> Surveyed {
        let [logs, strays] = std::array::from_fn(|_| conditions.raiser());
        Surveyed { logs, strays, missing_topics: Mutex::default() }
    }
}

/// The parts of a node with the broker role.
#[derive(Debug)]
pub(crate) struct Broker {
    pub(crate) partitions: Arc<Partitions>,
    pub(crate) fetchers: Arc<Fetchers>,
    pub(crate) isr: Arc<IsrManager>,
    /// Absent without an object store.
    pub(crate) wal: Option<Arc<Wal>>,
    pub(crate) throttles: Arc<Throttles>,
    /// `replica.selector.class` is Kafka's `RackAwareReplicaSelector`.
    pub(crate) selects_by_rack: bool,
    /// `vltava.fetch.pause.max.ms`.
    pub(crate) max_fetch_pause: Duration,
    pub(crate) groups: Arc<GroupCoordinators>,
    pub(crate) transactions: Arc<TransactionCoordinators>,
    pub(crate) markers: Arc<MarkerWriter>,
    pub(crate) persister: Arc<Persister>,
    pub(crate) share_partitions: Arc<SharePartitions>,
    /// Asks the transaction coordinators of other brokers to verify or add partitions.
    pub(crate) coordinators: BrokerClient,
    pub(crate) compaction: Arc<Compaction>,
    pub(crate) scrubber: Arc<Scrubber>,
    /// Absent without an object store.
    pub(crate) remote: Option<Arc<Remote>>,
    pub(crate) moves: Arc<Moves>,
    pub(crate) mirrors: Arc<Mirrors>,
    pub(crate) fetch_sessions: FetchSessions,
    pub(crate) telemetry: Telemetry,
    /// `fetch.max.bytes`.
    pub(crate) max_fetch_bytes: i32,
    pub(crate) producer_ids: ProducerIds,
    /// A controlled shutdown is moving the leaderships away, and Produce requests wait for that.
    pub(crate) handing_over: Watched<bool>,
}

impl Node {
    /// The broker role, for the handlers of APIs that only broker listeners serve.
    pub(crate) fn broker(&self) -> &Broker {
        self.broker.as_ref().expect("only a node with the broker role opens broker listeners")
    }

    /// All replicas on this node.
    pub(crate) fn all_partitions(&self) -> Vec<Arc<Partition>> {
        self.broker.as_ref().map(|broker| broker.partitions.all()).unwrap_or_default()
    }

    /// For each kind of state: its name in the metrics, its bytes, and the key that limits them.
    pub(crate) fn memory_use(&self) -> [(&'static str, usize, &'static str); 10] {
        // A controller-only node has no coordinators.
        let (members, offsets, transactions) = self.broker.as_ref().map_or((0, 0, 0), |broker| {
            let groups = broker.groups.usage();
            (groups.member_bytes(), groups.offset_bytes(), broker.markers.remembered().get())
        });
        let fetched = self.broker.as_ref().map_or(0, |it| it.fetchers.memory_bytes());
        [
            ("metadata", self.cluster.image().entry_bytes(), "vltava.metadata.memory.bytes"),
            ("members", members, "vltava.group.memory.bytes"),
            ("offsets", offsets, "vltava.offset.memory.bytes"),
            ("transactions", transactions, "vltava.transaction.memory.bytes"),
            ("shares", self.broker.as_ref().map_or(0, |it| it.share_partitions.bytes()), "vltava.share.memory.bytes"),
            ("telemetry", self.broker.as_ref().map_or(0, |it| it.telemetry.bytes()), "vltava.telemetry.memory.bytes"),
            ("producers", self.memory.logs.producer_bytes(), "vltava.producer.memory.bytes"),
            ("indexes", self.memory.logs.index_bytes() + self.memory.logs.tail_bytes(), "vltava.index.memory.bytes"),
            ("replica_fetches", fetched, "vltava.replica.fetch.memory.bytes"),
            ("connections", self.memory.connections.used(), "vltava.connection.memory.bytes"),
        ]
    }

    /// Reports that the node cannot go on.
    pub(crate) fn fail(&self, reason: String) {
        self.failed.set(Some(reason));
    }

    /// Returns when the node cannot go on, with the reason.
    pub(crate) async fn failure(&self) -> String {
        self.failed.wait_for(Option::is_some).await.unwrap_or_default()
    }

    /// The broker that clients are told is the controller. Every broker forwards, so any active one will do.
    pub(crate) fn advertised_controller(&self) -> NodeId {
        let image = self.cluster.image();
        let other = || image.brokers().values().find(|broker| broker.is_active()).map(|broker| broker.id);
        if image.is_active(self.id) { self.id } else { other().unwrap_or(types::NO_NODE) }
    }

    /// The moment until which a request with this timeout may wait.
    pub(crate) fn deadline_in(&self, timeout_ms: i32) -> Instant {
        tasks::now() + Duration::from_millis(timeout_ms.max(0) as u64).min(LONGEST_WAIT)
    }

    /// What somebody is told who wants a partition that is not among those that are served. One that the cluster's metadata places here is
    /// offline: its directory has failed or is missing, or its log is damaged. That may pass, so clients try again.
    pub(crate) fn why_missing(&self, topic: &str, partition: i32) -> ErrorCode {
        let image = self.cluster.image();
        match image.partition(topic, partition) {
            Some(it) if it.replicas.contains(&self.id) => ErrorCode::KafkaStorageError,
            Some(_) => ErrorCode::NotLeaderOrFollower,
            None => ErrorCode::UnknownTopicOrPartition,
        }
    }

    /// The same for who wants to read, and is told of damage.
    pub(crate) fn why_unreadable(&self, topic: &str, partition: i32) -> ErrorCode {
        let is_damaged = self.directories.is_damaged(topic, partition);
        if is_damaged { ErrorCode::CorruptMessage } else { self.why_missing(topic, partition) }
    }

    /// Says that a disk is full, once a minute however many producers are refused.
    pub(crate) fn warn_of_full_disk(&self, error: &StorageError) {
        let (now, last) = (self.clock.now_ms(), self.full_disk_warned_ms.load(Ordering::Relaxed));
        let due = last == NO_TIMESTAMP || !(0..FULL_DISK_WARNING_EVERY_MS).contains(&now.saturating_sub(last));
        let swap = |last| self.full_disk_warned_ms.compare_exchange(last, now, Ordering::Relaxed, Ordering::Relaxed);
        if due && swap(last).is_ok() {
            tracing::warn!(%error, "rejecting records with a retriable error; free some disk space to let producers continue");
        }
    }
}
