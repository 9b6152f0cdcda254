//! The node: what every handler can reach.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use config::Settings;
use groups::{Assignor, ConsumerOptions, GroupOptions, MigrationPolicy};
use metadata::{ClusterImage, ConfigResource};
use observe::Loggers;
use runtime::{Clock, Random};
use storage::StorageError;
use tokio::sync::watch;
use tokio::time::Instant;
use transactions::TransactionOptions;
use types::{ErrorCode, NO_TIMESTAMP, NodeId, Str, TimestampMs, Uuid};

use crate::api::records::fetch_session::FetchSessions;
use crate::authentication::{Door, Tokens};
use crate::authorization::Authorization;
use crate::cluster::Cluster;
use crate::compaction::Compaction;
use crate::coordinator::{GroupCoordinators, MarkerWriter, TransactionCoordinators};
use crate::directories::Directories;
use crate::live_config::{LiveConfig, set_for};
use crate::memory::Memory;
use crate::metrics::Metrics;
use crate::moves::Moves;
use crate::partition::{Durability, Partitions};
use crate::producer_ids::ProducerIds;
use crate::quotas::{Connections, Quotas};
use crate::tasks;

/// A request may wait so long at the most, whatever it says.
const LONGEST_WAIT: Duration = Duration::from_secs(24 * 3_600);

/// A full disk is worth a line this often.
const FULL_DISK_WARNING_EVERY_MS: TimestampMs = 60_000;

/// A running node.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) id: NodeId,
    pub(crate) cluster_id: Str,
    /// That of the directory with the metadata log. Clients never see it, apart from those who may see all users as well: it serves as a
    /// secret that outlives a restart.
    pub(crate) directory_id: Uuid,
    pub(crate) settings: Arc<Settings>,
    pub(crate) clock: Clock,
    pub(crate) random: Random,
    pub(crate) durability: Durability,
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
    pub(crate) cluster: Cluster,
    pub(crate) partitions: Arc<Partitions>,
    pub(crate) directories: Arc<Directories>,
    pub(crate) groups: Arc<GroupCoordinators>,
    pub(crate) compaction: Compaction,
    pub(crate) moves: Moves,
    pub(crate) transactions: Arc<TransactionCoordinators>,
    pub(crate) markers: Arc<MarkerWriter>,
    pub(crate) fetch_sessions: FetchSessions,
    pub(crate) producer_ids: ProducerIds,
    pub(crate) full_disk_warned_ms: AtomicI64,
    /// Why the node cannot go on.
    pub(crate) failed: Arc<watch::Sender<Option<String>>>,
}

impl Node {
    /// The moment until which a request with this timeout may wait.
    pub(crate) fn deadline_in(&self, timeout_ms: i32) -> Instant {
        tasks::now() + Duration::from_millis(timeout_ms.max(0) as u64).min(LONGEST_WAIT)
    }

    /// What somebody is told who wants a partition that is not among those that are served. One that the cluster's metadata places here is
    /// offline: its directory has failed or is missing, or its log is damaged. That may pass, so clients try again.
    pub(crate) fn why_missing(&self, topic: &str, partition: i32) -> ErrorCode {
        let image = self.cluster.image();
        let placed_here = image.partition(topic, partition).is_some_and(|it| it.replicas.contains(&self.id));
        if placed_here { ErrorCode::KafkaStorageError } else { ErrorCode::UnknownTopicOrPartition }
    }

    /// The same for who wants to read, and is told of damage.
    pub(crate) fn why_unreadable(&self, topic: &str, partition: i32) -> ErrorCode {
        let is_damaged = self.directories.is_damaged(topic, partition);
        if is_damaged { ErrorCode::CorruptMessage } else { self.why_missing(topic, partition) }
    }

    /// Says that a disk is full, once a minute however many producers are refused.
    pub(crate) fn warn_of_full_disk(&self, error: &StorageError) {
        let (now, last) = (self.clock.now_ms(), self.full_disk_warned_ms.load(Ordering::Relaxed));
        let due = last == NO_TIMESTAMP || now.saturating_sub(last) >= FULL_DISK_WARNING_EVERY_MS;
        let swap = |last| self.full_disk_warned_ms.compare_exchange(last, now, Ordering::Relaxed, Ordering::Relaxed);
        if due && swap(last).is_ok() {
            tracing::warn!(%error, "records are refused, and clients try again; free some space and they go on");
        }
    }
}

/// Members that start together belong in the first generation: who has its partitions already hears of the others only seconds later, at
/// its first heartbeat.
const LEAST_INITIAL_DELAY_MS: i32 = 3;

/// The settings of group coordinators, with what was set for single groups.
pub(crate) fn group_options(settings: &Settings, live: &LiveConfig, image: &ClusterImage) -> GroupOptions {
    GroupOptions {
        min_session_timeout_ms: settings.get_int("group.min.session.timeout.ms"),
        max_session_timeout_ms: settings.get_int("group.max.session.timeout.ms"),
        initial_rebalance_delay_ms: settings.get_int("group.initial.rebalance.delay.ms").max(LEAST_INITIAL_DELAY_MS),
        max_group_size: settings.get_int("group.max.size").min(settings.get_int("vltava.max.group.members")) as usize,
        consumer: consumer_options(settings, &live.group_options(settings, None)),
        consumer_of_group: Arc::new(
            image
                .configured_groups()
                .map(|name| {
                    let set = set_for(image, &ConfigResource::group(name.clone()));
                    (name.clone(), consumer_options(settings, &live.group_options(settings, Some(&set))))
                })
                .collect(),
        ),
        offset_metadata_max_bytes: settings.get_int("offset.metadata.max.bytes") as usize,
        offsets_retention_ms: i64::from(settings.get_int("offsets.retention.minutes")) * 60_000,
        retention_check_interval_ms: settings.get_long("offsets.retention.check.interval.ms"),
        max_record_bytes: settings.get_int("message.max.bytes") as usize,
        max_groups: settings.get_int("vltava.max.groups") as usize,
        max_groups_of_node: settings.get_int("vltava.max.groups.per.node") as usize,
        max_member_bytes: settings.get_long("vltava.group.memory.bytes") as usize,
        max_offset_bytes: settings.get_long("vltava.offset.memory.bytes") as usize,
        ..GroupOptions::default()
    }
}

/// The settings of groups of the consumer protocol, on top of which a group's own stand.
fn consumer_options(settings: &Settings, own: &config::GroupOptions) -> ConsumerOptions {
    let within = |value: i32, key: &str| {
        let bound = |end: &str| settings.get_int(&format!("group.consumer.{end}.{key}"));
        value.clamp(bound("min"), bound("max").max(bound("min")))
    };
    let assignors = settings.get_list("group.consumer.assignors");
    ConsumerOptions {
        session_timeout_ms: within(own.consumer_session_timeout_ms, "session.timeout.ms"),
        heartbeat_interval_ms: within(own.consumer_heartbeat_interval_ms, "heartbeat.interval.ms"),
        assignment_interval_ms: within(own.consumer_assignment_interval_ms, "assignment.interval.ms"),
        max_group_size: settings.get_int("group.consumer.max.size").min(settings.get_int("vltava.max.group.members"))
            as usize,
        assignors: assignors.iter().filter_map(|name| Assignor::named(name)).collect(),
        migration: MigrationPolicy::named(settings.get_str("group.consumer.migration.policy"))
            .unwrap_or(MigrationPolicy::Bidirectional),
        regex_refresh_interval_ms: settings.get_int("group.consumer.regex.refresh.interval.ms"),
    }
}

/// The settings of transaction coordinators, at this level of `transaction.version`.
pub(crate) fn transaction_options(settings: &Settings, transaction_version: i16) -> TransactionOptions {
    TransactionOptions {
        max_timeout_ms: settings.get_int("transaction.max.timeout.ms"),
        id_expiration_ms: settings.get_int("transactional.id.expiration.ms").into(),
        expiration_check_interval_ms: settings
            .get_int("transaction.remove.expired.transaction.cleanup.interval.ms")
            .into(),
        transaction_version,
        max_record_bytes: settings.get_int("message.max.bytes") as usize,
        max_transactional_ids: settings.get_int("vltava.max.transactional.ids") as usize,
        max_bytes: settings.get_long("vltava.transaction.memory.bytes") as usize,
        ..TransactionOptions::default()
    }
}
