//! `Node`: what every handler can reach. Every process has a `Node`; one with the broker role also has a `Broker`. The
//! controller role is in `kraft`, because it exists only while this node leads the quorum.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use conditions::{Conditions, DiskUse, Raiser};
use config::{Settings, key};
use controller::balancer::Balancer;
use controller::detector::FailureDetector;
use controller::fitness::Fitness;
use controller::kraft::{Kraft, Liveness};
use controller_client::controller_link::ControllerLink;
use controller_client::isr::IsrManager;
use controller_client::live_config;
use controller_client::producer_ids::ProducerIds;
use coordinators::coordinator::{GroupCoordinators, MarkerWriter, Persister, TransactionCoordinators};
use coordinators::share_partitions::SharePartitions;
use log_upkeep::compaction::Compaction;
use log_upkeep::moves::Moves;
use log_upkeep::scrub::Scrubber;
use mirrors::Mirrors;
use observe::Loggers;
use parking_lot::Mutex;
use remote_storage::remote::Remote;
use remote_storage::wal::Wal;
use replica_manager::cluster::MetadataCache;
use replica_manager::directories::Directories;
use replica_manager::fetch_sessions::FetchSessions;
use replica_manager::fetchers::Fetchers;
use replica_manager::memory::Memory;
use replica_manager::metrics::Metrics;
use replica_manager::partition::{Partition, Partitions};
use replica_manager::peers::{BrokerClient, LostBrokers, Peers};
use replica_manager::quotas::{Connections, Quotas, Throttles};
use replica_manager::schemas::SchemaValidator;
use runtime::{Clock, Random};
use state_machine::limits::Rejections;
use storage::StorageError;
use tasks::Watched;
use tokio::time::Instant;
use types::{ErrorCode, NO_TIMESTAMP, NodeId, Str, TimestampMs, Uuid};

use crate::activity::RecentActivity;
use crate::authentication::{ListenerSecurity, Tokens};
use crate::authorization::Authorization;
use crate::telemetry::Telemetry;

/// The maximum wait of a request, whatever its timeout.
const MAX_WAIT: Duration = Duration::from_secs(24 * 3_600);

/// The minimum interval between warnings about a full disk.
const FULL_DISK_WARNING_EVERY_MS: TimestampMs = 60_000;

/// A running node.
#[derive(Debug)]
pub struct Node {
    pub id: NodeId,
    pub cluster_id: Str,
    /// Identifies this process in its registrations.
    pub incarnation_id: Uuid,
    /// The id of the metadata log's directory. It also serves as a secret that survives restarts, for the decoy SCRAM
    /// salts of unknown users: only clients that may also list all users can see it.
    pub directory_id: Uuid,
    pub settings: Arc<Settings>,
    pub clock: Clock,
    pub random: Random,

    /// The memory accounts: parts of the memory budget, from which requests and buffers reserve bytes.
    pub memory: Memory,
    pub authorization: Authorization,
    /// The client quotas and their usage.
    pub quotas: Arc<Quotas>,
    /// The open connections and their limits.
    pub connections: Connections,
    pub tokens: Arc<Tokens>,
    /// The security settings of each listener.
    pub listener_security: Arc<[Arc<ListenerSecurity>]>,
    pub loggers: Loggers,
    pub metrics: Metrics,
    /// The problems that this process reports to its operator.
    pub conditions: Conditions,
    pub surveyed: Surveyed,
    pub activity: RecentActivity,
    pub cluster: MetadataCache,
    /// This node's part in the metadata quorum.
    pub kraft: Kraft,
    pub controller: Arc<ControllerLink>,
    /// The connections that brokers hold to this controller.
    pub liveness: Arc<Liveness>,
    pub detector: Arc<FailureDetector>,
    /// What this node knows about its own problems, such as a hung disk, and about those of the other nodes.
    pub fitness: Arc<Fitness>,
    pub balancer: Arc<Balancer>,
    /// The brokers to which this node has lost its connection.
    pub lost_brokers: LostBrokers,
    pub peers: Peers,
    pub directories: Arc<Directories>,
    /// The object store, if one is configured.
    pub store: Option<bucket_client::Store>,
    /// Absent on a node that is only a controller.
    pub broker: Option<Broker>,
    pub full_disk_warned_ms: AtomicI64,
    /// Why the node cannot continue.
    pub failed: Arc<Watched<Option<String>>>,
}

/// What the *survey*, a periodic inspection of the node's state, has found. A `Raiser` keeps *conditions* raised, which
/// are the problems that the node reports to its operator.
#[derive(Debug)]
pub struct Surveyed {
    pub logs: Raiser,
    /// The conditions about directories of records that the broker does not serve.
    pub strays: Raiser,
    pub missing_topics: Mutex<BTreeMap<&'static str, MissingTopic>>,
    /// What the handlers of requests have rejected at a limit.
    pub rejections: Rejections,
    /// By the index of a log directory: the time until it is full, if it is filling.
    pub full_in: Mutex<Vec<Option<Duration>>>,
    /// What the broker can free in each online log directory. The lock is never held during I/O.
    pub disks: Mutex<Vec<DiskUse>>,
}

/// An internal topic that could not be created.
#[derive(Debug)]
pub struct MissingTopic {
    /// When a request last needed the topic, on the monotonic clock.
    pub needed_at: Duration,
    /// Holds its condition.
    pub raiser: Raiser,
}

impl Surveyed {
    pub fn new(conditions: &Conditions) -> Surveyed {
        let [logs, strays] = std::array::from_fn(|_| conditions.raiser());
        let (missing_topics, rejections, full_in, disks) = Default::default();
        Surveyed { logs, strays, missing_topics, rejections, full_in, disks }
    }

    /// What the broker can free in this log directory; `None` before the first survey.
    pub fn disk(&self, path: &str) -> Option<DiskUse> {
        self.disks.lock().iter().find(|disk| disk.path == path).cloned()
    }
}

/// The parts of a node with the broker role.
#[derive(Debug)]
pub struct Broker {
    pub partitions: Arc<Partitions>,
    pub fetchers: Arc<Fetchers>,
    pub isr: Arc<IsrManager>,
    /// The log of the diskless topics in the object store. Absent without a store.
    pub wal: Option<Arc<Wal>>,
    pub throttles: Arc<Throttles>,
    /// `replica.selector.class` is Kafka's `RackAwareReplicaSelector`.
    pub selects_by_rack: bool,
    /// `vltava.fetch.pause.max.ms`.
    pub max_fetch_pause: Duration,
    pub groups: Arc<GroupCoordinators>,
    pub transactions: Arc<TransactionCoordinators>,
    /// Writes the transaction markers for this broker's transaction coordinators.
    pub markers: Arc<MarkerWriter>,
    /// Reads and writes the state of share groups at the share coordinators.
    pub persister: Arc<Persister>,
    pub share_partitions: Arc<SharePartitions>,
    /// Sends requests to the transaction coordinators of other brokers to verify or add partitions.
    pub coordinators: BrokerClient,
    pub compaction: Arc<Compaction>,
    /// Finds corrupt segments, and repairs them from the other replicas.
    pub scrubber: Arc<Scrubber>,
    /// The segments in tiered storage. Absent without an object store.
    pub remote: Option<Arc<Remote>>,
    /// The moves of replicas between this broker's log directories.
    pub moves: Arc<Moves>,
    pub mirrors: Arc<Mirrors>,
    pub fetch_sessions: FetchSessions,
    pub telemetry: Telemetry,
    /// `fetch.max.bytes`.
    pub max_fetch_bytes: i32,
    pub producer_ids: ProducerIds,
    pub schemas: Arc<SchemaValidator>,
    /// A controlled shutdown is moving the leaderships away, and Produce requests wait for that.
    pub handing_over: Watched<bool>,
}

impl Node {
    /// The broker role, for the handlers of APIs that only broker listeners serve.
    #[inline]
    pub fn broker(&self) -> &Broker {
        self.broker.as_ref().expect("only a node with the broker role opens broker listeners")
    }

    /// Whether the node may itself apply the remedy for a condition, which an operator would otherwise apply.
    pub fn may_repair(&self) -> bool {
        self.is_on(key!("vltava.auto.repair.enable"))
    }

    /// The present value of a boolean key.
    pub fn is_on(&self, key: &str) -> bool {
        live_config::is_on(&self.cluster.image(), &self.settings, key)
    }

    /// The brokers and controllers that lack a private feature, such as `broker 2`.
    pub fn nodes_without(&self, feature: &str) -> Vec<String> {
        metadata::private_features::nodes_without(&self.cluster.image(), &self.kraft.status().voter_ids(), feature)
    }

    /// All replicas on this node.
    pub fn all_partitions(&self) -> Vec<Arc<Partition>> {
        self.broker.as_ref().map(|broker| broker.partitions.all()).unwrap_or_default()
    }

    /// For each kind of long-lived state that has its own limit instead of a memory account: its name in the metrics,
    /// its bytes, and the config key that limits them.
    pub fn memory_use(&self) -> [(&'static str, usize, &'static str); 6] {
        // A controller-only node has no coordinators. The transaction coordinators share the marker writer, which keeps
        // the total of their memory as `remembered`.
        let (members, offsets, transactions) = self.broker.as_ref().map_or((0, 0, 0), |broker| {
            let groups = broker.groups.usage();
            (groups.member_bytes(), groups.offset_bytes(), broker.markers.remembered().get())
        });
        // `entry_bytes` counts configs, quotas, ACLs, SCRAM credentials and delegation tokens.
        [
            ("metadata", self.cluster.image().entry_bytes(), "vltava.metadata.memory.bytes"),
            ("members", members, "vltava.group.memory.bytes"),
            ("offsets", offsets, "vltava.offset.memory.bytes"),
            ("transactions", transactions, "vltava.transaction.memory.bytes"),
            (
                "shares",
                self.broker.as_ref().map_or(0, |broker| broker.share_partitions.bytes()),
                "vltava.share.memory.bytes",
            ),
            (
                "telemetry",
                self.broker.as_ref().map_or(0, |broker| broker.telemetry.bytes()),
                "vltava.telemetry.memory.bytes",
            ),
        ]
    }

    /// Takes what all parts of the node have rejected at a limit since the last call.
    pub fn take_rejections(&self) -> Vec<state_machine::limits::Rejection> {
        let mut sources = vec![&self.surveyed.rejections, self.memory.connections.rejections()];
        if let Some(broker) = &self.broker {
            sources.extend([
                &broker.groups.counted().rejections,
                &broker.transactions.counted().rejections,
                &broker.persister.coordinators.counted().rejections,
                &broker.telemetry.rejections,
            ]);
        }
        sources.into_iter().flat_map(Rejections::take).collect()
    }

    /// Reports that the node cannot continue.
    pub fn fail(&self, reason: String) {
        self.failed.set(Some(reason));
    }

    /// Returns when the node cannot continue, with the reason.
    pub async fn failure(&self) -> String {
        self.failed.wait_for(Option::is_some).await.unwrap_or_default()
    }

    /// The broker that is advertised to clients as the controller. Every broker forwards, so any active one will do.
    pub fn advertised_controller(&self) -> NodeId {
        let image = self.cluster.image();
        let other = || image.brokers().values().find(|broker| broker.is_active()).map(|broker| broker.id);
        if image.is_active(self.id) { self.id } else { other().unwrap_or(types::NO_NODE) }
    }

    /// The moment until which a request with this timeout may wait.
    #[inline]
    pub fn deadline_in(&self, timeout_ms: i32) -> Instant {
        tasks::now() + Duration::from_millis(timeout_ms.max(0) as u64).min(MAX_WAIT)
    }

    /// The error for a partition of which a request has found no local replica.
    ///
    /// The publisher, which applies the metadata to this node, opens and removes replicas before it publishes their
    /// image. So a replica is offline (its directory has failed, or its log is corrupt) only if the images before and
    /// after another lookup both place it here. Otherwise the client must refresh its metadata.
    pub fn why_missing(&self, topic: &str, partition: i32) -> ErrorCode {
        let is_here = |image: &metadata::ClusterImage| {
            image.partition(topic, partition).is_some_and(|state| state.replicas.contains(&self.id))
        };
        let published = self.cluster.image();
        let local = self.broker().partitions.topic(topic).and_then(|topic| topic.partition(partition));
        // This is the image that the publisher is applying, or else the published one.
        let newest = self.cluster.newest_image();

        if newest.partition(topic, partition).is_none() {
            return ErrorCode::UnknownTopicOrPartition;
        }
        // A different topic id means that the topic was created again between the two images.
        let stays_here = is_here(&published) && is_here(&newest) && published.topic_id(topic) == newest.topic_id(topic);
        if stays_here && local.is_none() { ErrorCode::KafkaStorageError } else { ErrorCode::NotLeaderOrFollower }
    }

    /// The same for a read, whose error also reports a corrupt log.
    pub fn why_unreadable(&self, topic: &str, partition: i32) -> ErrorCode {
        let is_damaged = self.directories.is_damaged(topic, partition);
        if is_damaged { ErrorCode::CorruptMessage } else { self.why_missing(topic, partition) }
    }

    /// Logs that a disk is full, at most once a minute however many producers are rejected.
    pub fn warn_of_full_disk(&self, error: &StorageError) {
        let now = self.clock.now_ms();
        let last = self.full_disk_warned_ms.load(Ordering::Relaxed);
        // A negative difference means that the wall clock has jumped back, which must not suppress the warning.
        let due = last == NO_TIMESTAMP || !(0..FULL_DISK_WARNING_EVERY_MS).contains(&now.saturating_sub(last));
        // Of several threads that find the warning due, only the one whose swap succeeds logs it.
        let swap = |last| self.full_disk_warned_ms.compare_exchange(last, now, Ordering::Relaxed, Ordering::Relaxed);
        if due && swap(last).is_ok() {
            tracing::warn!(%error, "rejecting records with a retriable error; free some disk space to let producers continue");
        }
    }
}
