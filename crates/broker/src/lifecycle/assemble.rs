//! Putting a node together: its directories are read, the metadata log is replayed, and every part knows the others. It serves nobody yet.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicI64;

use config::Settings;
use metadata::ClusterImage;
use metadata::controller::{Bootstrap, ControllerOptions};
use observe::Registry;
use quorum::{QuorumOptions, ReplicaKey, VoterSet};
use records::MetadataRecord;
use runtime::{Disk, Random};
use storage::LogDirectories;
use tokio::sync::watch;
use types::{NO_TIMESTAMP, Uuid};

use super::start::{ServerOptions, StartError};
use super::{identity, open};
use crate::api::records::fetch_session::FetchSessions;
use crate::authentication::{Door, Tokens};
use crate::authorization::Authorization;
use crate::cluster::checkpoint::{BOOTSTRAP, Checkpoint};
use crate::cluster::{self, Driver, DriverParts, KeyTable, Publisher};
use crate::compaction::Compaction;
use crate::coordinator::{ClusterTopics, GroupCoordinators, MarkerWriter, TransactionCoordinators};
use crate::directories::Directories;
use crate::format::{Format, controller_endpoints};
use crate::live_config::LiveConfig;
use crate::memory::Memory;
use crate::metrics::Metrics;
use crate::moves::Moves;
use crate::node::{Node, group_options, transaction_options};
use crate::partition::{Durability, Partitions};
use crate::producer_ids::ProducerIds;
use crate::quotas::{Connections, Quotas};

/// A node that is put together.
pub(crate) struct Assembled {
    pub(crate) node: Arc<Node>,
    /// What makes the cluster's decisions, as soon as somebody lets it.
    pub(crate) driver: Driver,
    /// Why the node cannot go on.
    pub(crate) failure: watch::Receiver<Option<String>>,
    /// The session of the broker that stopped here cleanly; -1 where the last stop was not clean.
    pub(crate) clean_broker_epoch: i64,
}

/// Puts a node together. Waits for the disk.
pub(crate) fn assemble(
    options: ServerOptions,
    settings: Arc<Settings>,
    doors: Arc<[Arc<Door>]>,
    memory: Memory,
) -> Result<Assembled, StartError> {
    let authorization = Authorization::of(&settings).map_err(StartError::Configuration)?;
    let identity = identity::establish(&options.disk, &settings, &options.clock, options.formats_itself)?;
    let opened = open::open(&options, &settings, &identity)?;
    let durability = Durability::named(settings.get_str("vltava.durability"));
    let partitions = Arc::new(Partitions::default());
    let clock = options.clock.clone();
    let of_groups = group_options(&settings, &LiveConfig::default(), &ClusterImage::new());
    let topics = Arc::new(ClusterTopics::new());
    let groups = Arc::new(GroupCoordinators::new(of_groups, topics, clock.clone(), durability));
    let markers = Arc::new(MarkerWriter::new(partitions.clone(), groups.clone(), clock.clone(), durability));
    // The level of the feature follows when the metadata log is read.
    let of_transactions = transaction_options(&settings, 0);
    let transactions = Arc::new(TransactionCoordinators::new(of_transactions, markers.clone(), clock, durability));
    let log_directories = LogDirectories::new(opened.for_topics.clone())?;
    let metadata = (opened.metadata_directory.clone(), opened.metadata_log.clone());
    let directories = Arc::new(Directories::new(log_directories, metadata, opened.damaged, opened.logs));
    let tokens = Arc::new(Tokens::new(&settings));
    let quotas = Arc::new(Quotas::new(&settings));
    let connections = Connections::new(&settings, quotas.clone());
    let (failed, failure) = watch::channel(None);
    let failed = Arc::new(failed);
    let of_cluster = failed.clone();
    let publisher = Publisher {
        node: settings.node_id(),
        settings: settings.clone(),
        clock: options.clock.clone(),
        partitions: partitions.clone(),
        directories: directories.clone(),
        groups: groups.clone(),
        transactions: transactions.clone(),
        authorization: authorization.clone(),
        doors: doors.clone(),
        tokens: tokens.clone(),
        quotas: quotas.clone(),
        connections: connections.clone(),
        log_memory: memory.logs.clone(),
    };
    let parts = DriverParts {
        disk: options.disk.clone(),
        directory: opened.metadata_directory.clone(),
        log: opened.metadata_log.clone(),
        clock: options.clock.clone(),
        quorum: quorum_options(&settings, &identity.cluster_id, opened.metadata_directory.id(), &options.random)?,
        controller: controller_options(&settings, &identity.cluster_id),
        bootstrap: read_bootstrap(&options.disk, &settings)?,
        supported: ControllerOptions::default().supported_features.into(),
        snapshot_bytes: settings.get_long("metadata.log.max.record.bytes.between.snapshots") as u64,
        keep_bytes: u64::try_from(settings.get_long("metadata.max.retention.bytes")).unwrap_or(u64::MAX),
        failed: Box::new(move |reason| {
            of_cluster.send_replace(Some(reason));
        }),
    };
    let prepared = cluster::prepare(parts, publisher);
    let (cluster, driver) = prepared.map_err(|error| StartError::Metadata(error.to_string()))?;
    let node = Arc::new(Node {
        id: settings.node_id(),
        cluster_id: identity.cluster_id.as_str().into(),
        directory_id: opened.metadata_directory.id(),
        clock: options.clock.clone(),
        authorization,
        tokens,
        quotas,
        connections,
        doors: doors.clone(),
        loggers: options.loggers,
        durability,
        metrics: Metrics::new(Registry::default()),
        memory,
        cluster,
        partitions,
        directories: directories.clone(),
        groups,
        compaction: Compaction::default(),
        moves: Moves::new(moves_at_a_time(&settings)),
        transactions,
        markers,
        fetch_sessions: FetchSessions::new(
            settings.get_int("max.incremental.fetch.session.cache.slots").max(0) as usize,
            settings.get_int("vltava.max.fetch.session.partitions") as usize,
            options.random.clone(),
        ),
        producer_ids: ProducerIds::new(settings.node_id()),
        full_disk_warned_ms: AtomicI64::new(NO_TIMESTAMP),
        failed,
        random: options.random,
        settings,
    });
    node.markers.connect(node.cluster.clone());
    Ok(Assembled { node, driver, failure, clean_broker_epoch: opened.clean_broker_epoch })
}

/// As many as there are directories, where nothing else is set.
fn moves_at_a_time(settings: &Settings) -> usize {
    let set = settings.get_optional_long("num.replica.alter.log.dirs.threads");
    set.and_then(|threads| usize::try_from(threads).ok()).unwrap_or_else(|| settings.log_dirs().len())
}

fn quorum_options(
    settings: &Settings,
    cluster_id: &str,
    directory_id: Uuid,
    random: &Random,
) -> Result<QuorumOptions, StartError> {
    let listener = settings.listeners().controller_names.first().cloned().unwrap_or_default();
    let key = ReplicaKey::new(settings.node_id(), directory_id);
    let mut options = QuorumOptions::new(cluster_id, key, listener.as_str(), controller_endpoints(settings));
    let voters = settings.get_list("controller.quorum.voters").join(",");
    options.static_voters =
        VoterSet::parse(&voters, &listener).map_err(|error| StartError::Configuration(error.to_string()))?;
    options.election_timeout_ms = settings.get_int("controller.quorum.election.timeout.ms").into();
    options.fetch_timeout_ms = settings.get_int("controller.quorum.fetch.timeout.ms").into();
    options.election_backoff_max_ms = settings.get_int("controller.quorum.election.backoff.max.ms").into();
    options.request_timeout_ms = settings.get_int("controller.quorum.request.timeout.ms").into();
    options.seed = random.next_u64();
    Ok(options)
}

fn controller_options(settings: &Arc<Settings>, cluster_id: &str) -> ControllerOptions {
    ControllerOptions {
        cluster_id: cluster_id.into(),
        node_id: settings.node_id(),
        default_partitions: settings.get_int("num.partitions"),
        default_replication_factor: settings.get_int("default.replication.factor") as i16,
        min_in_sync_replicas: settings.get_int("min.insync.replicas"),
        unclean_leader_election: settings.get_bool("unclean.leader.election.enable"),
        session_timeout_ms: settings.get_int("broker.session.timeout.ms").into(),
        election_interval_ms: settings.get_long("leader.imbalance.check.interval.seconds").saturating_mul(1_000),
        leader_rebalance: settings.get_bool("auto.leader.rebalance.enable"),
        delete_topics: settings.get_bool("delete.topic.enable"),
        max_partitions: settings.get_int("vltava.max.partitions") as usize,
        max_entry_bytes: settings.get_long("vltava.metadata.memory.bytes") as usize,
        token_max_lifetime_ms: settings.get_long("delegation.token.max.lifetime.ms"),
        token_expiry_ms: settings.get_long("delegation.token.expiry.time.ms"),
        token_check_interval_ms: settings.get_long("delegation.token.expiry.check.interval.ms"),
        configs: Arc::new(KeyTable::new(settings.clone())),
        ..ControllerOptions::default()
    }
}

/// What formatting left for the first active controller.
fn read_bootstrap(disk: &Disk, settings: &Settings) -> Result<Bootstrap, StartError> {
    let path = PathBuf::from(settings.metadata_log_dir()).join(BOOTSTRAP);
    let mut bootstrap = Format::default().bootstrap()?;
    if !disk.exists(&path) {
        return Ok(bootstrap);
    }
    let checkpoint = Checkpoint::read(disk, &path).map_err(|error| StartError::Metadata(error.to_string()))?;
    bootstrap.features.clear();
    for record in checkpoint.records {
        match record {
            MetadataRecord::FeatureLevel(feature) if feature.name == metadata::features::METADATA_VERSION => {
                let level = feature.feature_level;
                bootstrap.metadata_version = metadata::MetadataVersion::from_level(level).ok_or_else(|| {
                    let path = path.display();
                    StartError::Metadata(format!(
                        "{path} names metadata.version {level}, which this program does not know"
                    ))
                })?;
            }
            MetadataRecord::FeatureLevel(feature) => bootstrap.features.push((feature.name, feature.feature_level)),
            record => bootstrap.records.push(record),
        }
    }
    Ok(bootstrap)
}
