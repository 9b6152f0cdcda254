//! Assembles a node: reads its directories, replays the metadata log and connects its parts. The node serves no
//! requests yet.

use std::sync::Arc;
use std::sync::atomic::AtomicI64;

use broker_state::activity::RecentActivity;
use broker_state::authentication::{ListenerSecurity, Tokens};
use broker_state::authorization::Authorization;
use broker_state::node::{Broker, Node, Surveyed};
use broker_state::telemetry::Telemetry;
use conditions::Conditions;
use config::{Settings, key};
use controller::balancer::Balancer;
use controller::detector::FailureDetector;
use controller::fitness::Fitness;
use controller::kraft::{Driver, DriverParts, Kraft, Liveness};
use controller_client::controller_link::ControllerLink;
use controller_client::isr::IsrManager;
use controller_client::live_config::LiveConfig;
use controller_client::producer_ids::ProducerIds;
use controller_client::topic_client::TopicClient;
use coordinators::coordinator::{
    ClusterTopics, GroupCoordinators, MarkerWriter, Persister, ShareCoordinators, TransactionCoordinators,
};
use coordinators::coordinator::{group_options, share_coordinator_options, transaction_options};
use coordinators::share_partitions::{SharePartitions, ShareParts};
use log_upkeep::compaction::Compaction;
use log_upkeep::log_manager::LogManager;
use log_upkeep::moves::Moves;
use log_upkeep::scrub::Scrubber;
use metadata::ClusterImage;
use metadata::controller::ControllerOptions;
use metadata_files::format::controller_endpoints;
use mirrors::{MirrorParts, Mirrors};
use observe::Registry;
use quorum::{QuorumOptions, ReplicaKey, VoterSet};
use remote_storage::remote::Remote;
use remote_storage::wal::Wal;
use replica_manager::cluster::MetadataCache;
use replica_manager::directories::Directories;
use replica_manager::fetch_sessions::FetchSessions;
use replica_manager::fetchers::{FetcherOptions, FetcherParts, Fetchers};
use replica_manager::memory::Memory;
use replica_manager::metrics::Metrics;
use replica_manager::partition::{Durability, Partition, PartitionContext, Partitions, SyncTurns};
use replica_manager::peers::{BrokerClient, LostBrokers, Peers, Transport};
use replica_manager::quotas::{Connections, Quotas, Throttles};
use replica_manager::schemas::{SchemaRegistry, SchemaValidator};
use runtime::Random;
use storage::LogDirectories;
use tasks::{TaskGroup, Watched};
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};
use types::{NO_TIMESTAMP, Uuid};

use super::start::{ServerOptions, StartError};
use super::{identity, open, preflight};
use crate::config_rules::KeyTable;
use crate::publish::{DeletedCredentials, MirrorGuard, Publisher, ReplicaPublisher};

/// An assembled node, and the parts that its start runs.
pub struct Assembled {
    /// The node.
    pub node: Arc<Node>,
    /// Runs the metadata log, with the quorum and the controller.
    pub(super) driver: Driver,
    /// Applies committed metadata to the parts of the node.
    pub(super) publisher: Publisher,
    pub(super) background: TaskGroup,
    /// The partitions whose leader proposes a change of the ISR.
    pub(super) isr_changes: UnboundedReceiver<Arc<Partition>>,
    /// The broker epoch of the last clean shutdown; -1 if the last shutdown was not clean.
    pub(super) clean_broker_epoch: i64,
}

/// Assembles a node. Blocks on disk I/O.
pub fn assemble(
    mut options: ServerOptions,
    settings: Arc<Settings>,
    listener_security: Arc<[Arc<ListenerSecurity>]>,
    memory: Memory,
    transport: Arc<dyn Transport>,
    store: Option<bucket_client::Store>,
) -> Result<Assembled, StartError> {
    let authorization = Authorization::of(&settings).map_err(StartError::Configuration)?;
    // The identity has the cluster id and the directories. Empty ones are formatted here if the settings allow it.
    let identity = identity::establish(&options, &settings)?;
    // The disk counts the system calls in flight under each directory, so that the node can detect one that hangs.
    options.disk = options.disk.watching(&identity.paths);
    // This checks the directories' owner and the metadata log, and returns the bootstrap records.
    let bootstrap = preflight::check(&options.disk, &settings, &identity)?;
    let opened = open::open(&options, &settings, &identity)?;

    let id = settings.node_id();
    let clock = options.clock.clone();
    let metadata = (opened.metadata_directory.clone(), opened.metadata_log.clone());
    // `for_topics` has the directories of `log.dirs`, and `damaged` the logs that were found corrupt.
    let directories = Directories::new(LogDirectories::new(opened.for_topics)?, metadata, opened.damaged, opened.logs);
    let cluster = MetadataCache::new(ControllerOptions::default().supported_features);
    // The handle through which the node reaches the quorum and its own controller.
    let kraft = Kraft::new(clock.clone());
    let peers = Peers::new(id, transport, options.random.clone());
    let quotas = Arc::new(Quotas::new(&settings));
    let request_timeout = tasks::millis(settings.get_int(key!("request.timeout.ms")));
    let detector = Arc::new(FailureDetector::new(&settings, &identity.cluster_id, &clock, &cluster, &kraft, &peers));
    // Fitness tracks the problems that keep this node or others from working.
    let fitness = Arc::new(Fitness::new(&settings, &identity.cluster_id, &clock, &cluster, &kraft, &peers));
    let balancer = Arc::new(Balancer::new(&settings, &clock, &cluster, &kraft));
    let role = if settings.is_broker() { "broker" } else { "controller" };
    // Conditions are the problems that the node reports. `file` is the argument with which the commands in their
    // remedies find the configuration.
    let conditions = Conditions::of_node(role, id, clock.clone(), options.random.clone());
    conditions.set_value("file", &options.config_argument);
    let incarnation_id = Uuid::from_random(options.random.next_16());

    // The broker's parts are built from the node's, so they are added afterwards. `surveyed` has the findings of the
    // node's periodic inspection, and `lost_brokers` the brokers to which it has lost its connection.
    let mut node = Node {
        id,
        cluster_id: identity.cluster_id.as_str().into(),
        incarnation_id,
        directory_id: opened.metadata_directory.id(),
        activity: RecentActivity::new(id, incarnation_id, &opened.metadata_directory, &clock),
        clock,
        authorization,
        tokens: Arc::new(Tokens::new(&settings)),
        connections: Connections::new(&settings, quotas.clone()),
        quotas,
        listener_security,
        loggers: options.loggers,
        metrics: Metrics::new(Registry::default()),
        surveyed: Surveyed::new(&conditions),
        conditions,
        memory,
        controller: Arc::new(ControllerLink::new(Box::new(kraft.clone()), cluster.clone(), &peers, request_timeout)),
        liveness: Arc::new(Liveness::new(id, kraft.clone(), cluster.clone())),
        detector,
        fitness,
        balancer,
        lost_brokers: LostBrokers::new(cluster.clone()),
        peers: peers.clone(),
        cluster,
        kraft,
        directories: Arc::new(directories),
        store,
        broker: None,
        full_disk_warned_ms: AtomicI64::new(NO_TIMESTAMP),
        failed: Arc::new(Watched::new(None)),
        random: options.random,
        settings,
    };

    let background = TaskGroup::default();
    // Leaders send their proposed ISR changes through this channel to the task that submits them.
    let (proposals, isr_changes) = mpsc::unbounded_channel();
    if node.settings.is_broker() {
        node.broker = Some(broker(&node, &options.disk, &peers, &background, options.schema_registry)?);
    }

    // The guard is a file that keeps Apache Kafka from starting on these directories while the cluster has a mirror.
    let mirror_guard = MirrorGuard::open(options.disk.clone(), node.settings.metadata_log_dir().as_ref());
    let failed = node.failed.clone();
    // Opening the driver replays the metadata log. A negative `metadata.max.retention.bytes` means no limit. With
    // `has_lost_log`, the replica knows that it once had records. With `ignores_case`, no new topic may
    // differ from another only in case. With `names_other_controllers`, a sole voter stops when the leader of another
    // quorum contacts it. The driver calls `failed` when the log fails and the node must stop.
    let driver = Driver::open(DriverParts {
        kraft: node.kraft.clone(),
        cluster: node.cluster.clone(),
        peers: peers.clone(),
        lost: node.lost_brokers.clone(),
        clock: node.clock.clone(),
        quorum: QuorumOptions {
            has_lost_log: identity.has_lost_metadata,
            ..quorum_options(&node.settings, &node.cluster_id, opened.metadata_directory.voter_id(), &node.random)?
        },
        controller: ControllerOptions {
            own_incarnation_id: Some(node.incarnation_id),
            ignores_case: node.directories.ignores_case(),
            ..controller_options(&node.settings, &node.cluster_id)
        },
        bootstrap,
        snapshot_bytes: node.settings.get_long(key!("metadata.log.max.record.bytes.between.snapshots")) as u64,
        keep_bytes: u64::try_from(node.settings.get_long(key!("metadata.max.retention.bytes"))).unwrap_or(u64::MAX),
        names_other_controllers: metadata_files::format::names_other_controllers(&node.settings),
        failed: Box::new(move |reason| failed.set(Some(reason))),
        disk: options.disk,
        directory: opened.metadata_directory,
        log: opened.metadata_log,
    });
    let driver = driver.map_err(|error| StartError::Metadata(format!("the metadata log cannot be used: {error}")))?;

    let publisher = publisher(&node, peers, proposals, mirror_guard);
    Ok(Assembled {
        node: Arc::new(node),
        driver,
        publisher,
        background,
        isr_changes,
        clean_broker_epoch: opened.clean_broker_epoch,
    })
}

fn durability(settings: &Settings) -> Durability {
    Durability::named(settings.get_str(key!("vltava.durability")))
}

/// Builds the parts that only a broker has. `registry` is the schema registry against which it validates schema ids.
/// `peers` connects to the other nodes, and `background` runs the parts' tasks.
fn broker(
    node: &Node,
    disk: &runtime::Disk,
    peers: &Peers,
    background: &TaskGroup,
    registry: Option<Arc<dyn SchemaRegistry>>,
) -> Result<Broker, StartError> {
    // `cluster` is the metadata cache, and `partitions` has this broker's replicas. Many parts also get
    // `node.conditions`, through which they report problems to the operator.
    let settings = &node.settings;
    let clock = &node.clock;
    let cluster = &node.cluster;
    let partitions = Arc::new(Partitions::default());

    let commit_timeout = tasks::millis(settings.get_int(key!("offsets.commit.timeout.ms")));
    // This is the coordinators' view of the topics in the last published metadata.
    let topics = Arc::new(ClusterTopics::new());
    // There is no metadata yet, so the coordinators start without dynamic configs.
    let of_groups = group_options(settings, &LiveConfig::default(), &ClusterImage::new());
    let groups = Arc::new(GroupCoordinators::new(of_groups, topics.clone(), clock.clone(), commit_timeout));

    // Each part that sends requests to other brokers gets a client of its own.
    let brokers = || BrokerClient::new(peers.clone(), cluster.clone(), settings);
    let write_timeout = tasks::millis(settings.get_int(key!("share.coordinator.write.timeout.ms")));
    let share_state = ShareCoordinators::new(share_coordinator_options(settings), topics, clock.clone(), write_timeout);
    // The persister reads and writes the share groups' state of each partition, wherever its coordinator is.
    let persister = Persister::new(share_state, node.id, cluster.clone(), brokers(), background.clone());

    // The transaction coordinators write their commit and abort markers through this, to local and remote partitions.
    let markers = Arc::new(MarkerWriter::new(
        partitions.clone(),
        groups.clone(),
        clock.clone(),
        node.id,
        cluster.clone(),
        brokers,
    ));

    // The feature level `transaction.version` is set later, when the metadata log is read.
    let transaction_version = 0;
    let transactions = TransactionCoordinators::new(
        transaction_options(settings, transaction_version),
        markers.clone(),
        clock.clone(),
        commit_timeout,
    );

    // `logs` bundles what the parts that work on local logs need, such as compaction and tiered storage.
    let logs = LogManager {
        node: node.id,
        settings: settings.clone(),
        clock: clock.clone(),
        random: node.random.clone(),
        conditions: node.conditions.clone(),
        durability: durability(settings),
        cluster: cluster.clone(),
        partitions: partitions.clone(),
        directories: node.directories.clone(),
    };
    // Moves of replicas between this broker's directories.
    let moves = Arc::new(Moves::new(logs.clone(), node.controller.clone(), moves_at_a_time(settings)));
    // These are the rate limits of replication and of tiered storage.
    let throttles = Arc::new(Throttles::new(settings));

    // With this client, a part reads and writes topics of its own cluster. `work` limits the memory of work such as
    // decompression.
    let client = || TopicClient {
        node: node.id,
        clock: clock.clone(),
        random: node.random.clone(),
        conditions: node.conditions.clone(),
        cluster: cluster.clone(),
        controller: node.controller.clone(),
        partitions: partitions.clone(),
        brokers: brokers(),
        work: node.memory.work.clone(),
    };
    // `remote` is tiered storage, which exists only with an object store.
    let remote = node.store.clone().map(|store| {
        Remote::new(store, node.cluster_id.clone(), logs.clone(), client(), throttles.clone(), background.clone(), disk)
    });
    // Through this, the mirrors and the backup access the groups' offsets. A mirror copies topics from another cluster,
    // and the backup keeps what a restore of this cluster needs in the object store.
    let shared_groups = Arc::new(super::shared_groups::SharedGroups(groups.clone(), persister.clone()));
    // The write-ahead log in the object store serves the backup, and the diskless topics, which replicate through it.
    let new_wal = |remote| Wal::new(remote, shared_groups.clone(), disk, &node.memory.node, background.clone());
    let wal = remote.clone().map(new_wal).transpose().map_err(|error| StartError::Metadata(error.to_string()))?;
    let wal = wal.map(Arc::new);

    // The fetchers copy the leaders' records to this broker's followers. With `downloads`, they get those of a diskless
    // topic from the object store. `detector` is the node's failure detection, and `lost` has the brokers to which it
    // has lost its connection.
    let fetcher_parts = FetcherParts {
        downloads: wal.as_ref().map(|wal| wal.downloads.clone()),
        options: FetcherOptions::of(settings, node.memory.replica_fetches.clone()),
        clock: clock.clone(),
        conditions: node.conditions.clone(),
        durability: durability(settings),
        cluster: cluster.clone(),
        peers: peers.clone(),
        detector: node.detector.clone(),
        lost: node.lost_brokers.clone(),
        directories: node.directories.clone(),
        metrics: node.metrics.replication.clone(),
        throttles: throttles.clone(),
    };

    // The two topics are the definitions with which a mirror creates these internal topics.
    let mirrors = Mirrors::new(MirrorParts {
        logs: logs.clone(),
        cluster_id: node.cluster_id.clone(),
        random: node.random.clone(),
        peers: peers.clone(),
        controller: node.controller.clone(),
        groups: shared_groups,
        offsets_topic: crate::api::topics::auto_create::topic(&node.settings, types::CONSUMER_OFFSETS),
        share_state_topic: crate::api::topics::auto_create::topic(&node.settings, types::SHARE_GROUP_STATE),
        background: background.clone(),
    });

    // This manages the ISRs of the partitions that the broker leads. `lines` limits its log lines about changes.
    let isr = IsrManager {
        node: node.id,
        clock: clock.clone(),
        conditions: node.conditions.clone(),
        cluster: cluster.clone(),
        controller: node.controller.clone(),
        partitions: partitions.clone(),
        metrics: node.metrics.replication.clone(),
        lines: observe::RateLimitedLog::new(),
    };

    let share_partitions = SharePartitions::new(ShareParts {
        settings: settings.clone(),
        clock: clock.clone(),
        cluster: cluster.clone(),
        partitions: partitions.clone(),
        persister: persister.clone(),
        client: client(),
        work: node.memory.work.clone(),
        background: background.clone(),
    });

    // `coordinators` sends requests to the transaction coordinators of other brokers. `handing_over` is set while a
    // controlled shutdown moves the leaderships away. A telemetry push is decompressed, so the work memory limits its
    // size too.
    // The scrubber finds corrupt segments, and repairs them from other replicas. `max_fetch_pause` is the longest delay
    // between two small responses to a consumer that has many partitions and no fetch session.
    Ok(Broker {
        partitions,
        share_partitions,
        fetchers: Arc::new(Fetchers::new(fetcher_parts, settings, background.clone())),
        isr: Arc::new(isr),
        wal,
        throttles,
        selects_by_rack: selects_by_rack(settings),
        max_fetch_pause: tasks::millis(settings.get_long(key!("vltava.fetch.pause.max.ms"))),
        groups,
        transactions: Arc::new(transactions),
        markers,
        mirrors,
        persister,
        coordinators: brokers(),
        remote,
        scrubber: Arc::new(Scrubber::new(logs.clone(), brokers(), background.clone())),
        compaction: Arc::new(Compaction::new(logs, moves.clone(), brokers())),
        moves,
        max_fetch_bytes: settings.get_int(key!("fetch.max.bytes")),
        telemetry: Telemetry::new(
            (settings.get_int(key!("telemetry.max.bytes")) as u64)
                .min(node.memory.work.large_limit().decompressed_bytes()),
            settings.get_long(key!("vltava.telemetry.memory.bytes")) as usize,
        ),
        fetch_sessions: FetchSessions::new(
            settings.get_int(key!("max.incremental.fetch.session.cache.slots")).max(0) as usize,
            settings.get_int(key!("vltava.max.fetch.session.partitions")) as usize,
            node.random.clone(),
        ),
        producer_ids: ProducerIds::new(node.id, node.controller.clone()),
        schemas: Arc::new(SchemaValidator::new(registry, clock.clone(), background.clone(), &node.metrics.registry)),
        handing_over: Watched::new(false),
    })
}

/// Whether consumers may fetch from a replica in their rack. Any other selector gets only a warning: it only chooses
/// among replicas with the same records, so the broker can run without it.
fn selects_by_rack(settings: &Settings) -> bool {
    const RACK_AWARE: &str = "org.apache.kafka.common.replica.RackAwareReplicaSelector";
    let class = settings.get_str(key!("replica.selector.class"));
    if !class.is_empty() && class != RACK_AWARE {
        tracing::warn!(
            class,
            "replica.selector.class is not supported, so consumers fetch from leaders; use {RACK_AWARE}"
        );
    }
    class == RACK_AWARE
}

/// Builds the publisher, which applies each committed metadata image to the node. Only a broker has the part for
/// replicas.
fn publisher(
    node: &Node,
    peers: Peers,
    isr_changes: UnboundedSender<Arc<Partition>>,
    mirror_guard: MirrorGuard,
) -> Publisher {
    // `sync_turns` limits the concurrent fsyncs of logs in each directory, and `activity` has the reasons for which
    // periodic tasks must visit the partitions. `lease` is the active controller's guarantee of this broker's
    // leaderships.
    let replicas = node.broker.as_ref().map(|broker| ReplicaPublisher {
        node: node.id,
        settings: node.settings.clone(),
        context: Arc::new(PartitionContext {
            clock: node.clock.clone(),
            durability: durability(&node.settings),
            sync_turns: SyncTurns::new(node.directories.iter().count()),
            isr_changes,
            activity: broker.partitions.activity().clone(),
            lease: node.detector.lease.clone(),
            store: broker.partitions.store().clone(),
        }),
        partitions: broker.partitions.clone(),
        directories: node.directories.clone(),
        fetchers: broker.fetchers.clone(),
        throttles: broker.throttles.clone(),
        groups: broker.groups.clone(),
        transactions: broker.transactions.clone(),
        share_state: broker.persister.coordinators.clone(),
        log_memory: node.memory.logs.clone(),
        wal: broker.wal.clone(),
        schemas: broker.schemas.clone(),
    });
    Publisher {
        node: node.id,
        incarnation_id: node.incarnation_id,
        settings: node.settings.clone(),
        clock: node.clock.clone(),
        kraft: node.kraft.clone(),
        cluster: node.cluster.clone(),
        peers,
        authorization: node.authorization.clone(),
        listener_security: node.listener_security.clone(),
        tokens: node.tokens.clone(),
        deleted_credentials: DeletedCredentials {
            clients: node.activity.clients.clone(),
            connections: node.memory.connections.clone(),
        },
        quotas: node.quotas.clone(),
        connections: node.connections.clone(),
        mirror_guard,
        replicas,
    }
}

/// The number of concurrent moves, which defaults to the number of log directories.
fn moves_at_a_time(settings: &Settings) -> usize {
    let set = settings.get_optional_long(key!("num.replica.alter.log.dirs.threads"));
    set.and_then(|threads| usize::try_from(threads).ok()).unwrap_or_else(|| settings.log_dirs().len())
}

/// Reads this node's settings for the metadata quorum. Fails if the voters or the bootstrap servers are malformed.
fn quorum_options(
    settings: &Settings,
    cluster_id: &str,
    directory_id: Uuid,
    random: &Random,
) -> Result<QuorumOptions, StartError> {
    // The quorum uses the first of the controller listeners.
    let listener = settings.listeners().controller_names.first().cloned().unwrap_or_default();
    let key = ReplicaKey::new(settings.node_id(), directory_id);
    let mut options = QuorumOptions::new(cluster_id, key, listener.as_str(), controller_endpoints(settings));

    let voters = settings.get_list(key!("controller.quorum.voters")).join(",");
    options.static_voters =
        VoterSet::parse(&voters, &listener).map_err(|error| StartError::Configuration(error.to_string()))?;

    options.election_timeout_ms = settings.get_int(key!("controller.quorum.election.timeout.ms")).into();
    options.fetch_timeout_ms = settings.get_int(key!("controller.quorum.fetch.timeout.ms")).into();
    options.election_backoff_max_ms = settings.get_int(key!("controller.quorum.election.backoff.max.ms")).into();
    options.request_timeout_ms = settings.get_int(key!("controller.quorum.request.timeout.ms")).into();
    options.retry_backoff_ms = settings.get_int(key!("controller.quorum.retry.backoff.ms")).into();
    options.fetch_max_bytes = settings.get_int(key!("controller.quorum.fetch.max.bytes"));
    options.fetch_snapshot_max_bytes = settings.get_int(key!("controller.quorum.fetch.snapshot.max.bytes"));

    // A candidate with an empty log then needs all votes, so that voters which have lost their disks cannot start a new
    // log.
    options.unanimous_bootstrap = settings.get_bool(key!("vltava.quorum.unanimous.bootstrap"));
    options.can_become_voter = settings.is_controller();
    options.auto_join = settings.is_controller() && settings.get_bool(key!("controller.quorum.auto.join.enable"));
    let servers = settings.get_list(key!("controller.quorum.bootstrap.servers")).join(",");
    options.bootstrap_servers =
        quorum::parse_bootstrap_servers(&servers).map_err(|error| StartError::Configuration(error.to_string()))?;
    options.seed = random.next_u64();
    Ok(options)
}

fn controller_options(settings: &Arc<Settings>, cluster_id: &str) -> ControllerOptions {
    ControllerOptions {
        cluster_id: cluster_id.into(),
        node_id: settings.node_id(),
        default_partitions: settings.get_int(key!("num.partitions")),
        default_replication_factor: settings.get_int(key!("default.replication.factor")) as i16,
        min_in_sync_replicas: settings.get_int(key!("min.insync.replicas")),
        unclean_leader_election: settings.get_bool(key!("unclean.leader.election.enable")),
        session_timeout_ms: settings.get_int(key!("broker.session.timeout.ms")).into(),
        election_interval_ms: settings.get_long(key!("leader.imbalance.check.interval.seconds")).saturating_mul(1_000),
        leader_rebalance: settings.get_bool(key!("auto.leader.rebalance.enable")),
        delete_topics: settings.get_bool(key!("delete.topic.enable")),
        max_partitions: settings.get_int(key!("vltava.max.partitions")) as usize,
        max_entry_bytes: settings.get_long(key!("vltava.metadata.memory.bytes")) as usize,
        token_max_lifetime_ms: settings.get_long(key!("delegation.token.max.lifetime.ms")),
        token_expiry_ms: settings.get_long(key!("delegation.token.expiry.time.ms")),
        token_check_interval_ms: settings.get_long(key!("delegation.token.expiry.check.interval.ms")),
        configs: Arc::new(KeyTable::new(settings.clone())),
        ..ControllerOptions::default()
    }
}
