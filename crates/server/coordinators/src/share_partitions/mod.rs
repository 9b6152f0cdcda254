//! The share sessions of this broker, and the share partitions that it leads (Kafka's `SharePartitionManager`).
//!
//! ```text
//!  connection ─▶ ShareSession ─▶ Attachment ─▶ LedPartition ─▶ shares::partition::SharePartition
//!                                                   └─ driver: state writes, timers, dead letters
//! ```
//!
//! The first ShareFetch, or a request of its share coordinator, loads a share partition and starts its task. Both end
//! when no session uses it and nothing is pending, so a broker without share consumers has neither.

mod dead_letters;
mod driver;
mod group_config;
mod led;
mod log_offsets;
mod metrics;
mod scan;
mod sessions;
mod survey;
mod truncation;
mod unattended;

pub use dead_letters::check_dead_letter_topic;
pub use led::{Attachment, Delivery, FetchLimits, Fetched, LedPartition};
pub use log_offsets::LogEnd;
pub use sessions::{ConnectionSessions, PartitionId, ShareSession};

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use config::Settings;
use controller_client::topic_client::TopicClient;
use parking_lot::Mutex;
use replica_manager::cluster::MetadataCache;
use replica_manager::memory::WorkScheduler;
use replica_manager::partition::{Partition, Partitions};
use runtime::Clock;
use shares::coordinator::ShareKey;
use state_machine::{Now, Share, Total};
use tasks::TaskGroup;
use tokio::sync::Semaphore;
use types::{ErrorCode, Str};

use crate::coordinator::Persister;
use metrics::ShareMetrics;

/// The memory of a loaded share partition with its task, without its in-flight records.
const PARTITION_BYTES: usize = 8 * 1024;
/// The batches of dead letters that a broker has in memory at once.
const MAX_DEAD_LETTER_WRITES: usize = 16;

/// What share partitions use of their broker.
pub struct ShareParts {
    pub settings: Arc<Settings>,
    pub clock: Clock,
    pub cluster: MetadataCache,
    pub partitions: Arc<Partitions>,
    pub persister: Arc<Persister>,
    /// Writes dead letters.
    pub client: TopicClient,
    pub work: Arc<WorkScheduler>,
    pub background: TaskGroup,
}

/// The share sessions and share partitions of a broker. The lock order is a session's state, `led`, a partition's
/// state.
pub struct SharePartitions {
    pub(crate) parts: ShareParts,
    /// By group id and member id.
    sessions: Mutex<BTreeMap<(Str, Str), Arc<ShareSession>>>,
    next_owner: AtomicU64,
    led: Mutex<BTreeMap<ShareKey, Arc<LedPartition>>>,
    /// The memory of sessions and loaded partitions, and that of in-flight records.
    fixed_bytes: Total,
    record_bytes: Total,
    /// `vltava.share.memory.bytes`.
    max_bytes: usize,
    dead_letter_writes: Semaphore,
    /// The groups whose dead letters would return to a topic that they have come from, by group id.
    loops: Mutex<BTreeMap<Str, dead_letters::Loop>>,
    pub metrics: ShareMetrics,
}

impl fmt::Debug for SharePartitions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SharePartitions")
    }
}

impl SharePartitions {
    pub fn new(parts: ShareParts) -> Arc<SharePartitions> {
        Arc::new(SharePartitions {
            max_bytes: parts.settings.get_long("vltava.share.memory.bytes") as usize,
            parts,
            sessions: Mutex::default(),
            next_owner: AtomicU64::new(0),
            led: Mutex::default(),
            fixed_bytes: Total::default(),
            record_bytes: Total::default(),
            dead_letter_writes: Semaphore::new(MAX_DEAD_LETTER_WRITES),
            loops: Mutex::default(),
            metrics: ShareMetrics::default(),
        })
    }

    fn now(&self) -> Now {
        Now { monotonic: self.parts.clock.monotonic(), wall_ms: self.parts.clock.now_ms() }
    }

    /// What counts against `vltava.share.memory.bytes`.
    pub fn bytes(&self) -> usize {
        self.fixed_bytes.get() + self.record_bytes.get()
    }

    /// Takes memory for a session or a partition, until the result is dropped. Returns `None` at the limit.
    fn reserve(&self, bytes: usize) -> Option<Share> {
        // The bytes count from here on. If the limit is exceeded, dropping `reserved` gives them back.
        let reserved = self.fixed_bytes.share(bytes);
        // New entries may use only part of the limit, so that the existing ones can keep working.
        if self.fixed_bytes.get() <= state_machine::for_newcomers(self.max_bytes) {
            return Some(reserved);
        }
        self.parts.persister.coordinators.counted().rejections.note(&state_machine::limits::SHARE_MEMORY);
        None
    }

    /// Attaches a session to a group's share partition, which stays loaded until its last `Attachment` is dropped. If
    /// the share partition is new, this starts its driver, the task that loads it.
    fn attach(self: &Arc<Self>, group: &Str, partition: &Arc<Partition>) -> Result<Attachment, ErrorCode> {
        let key = ShareKey { group: group.clone(), topic_id: partition.topic_id(), partition: partition.number() };
        let mut all = self.led.lock();
        // `LedPartition::attach` returns `None` if the entry is closed, or is for an earlier replica of the partition.
        if let Some(attachment) = all.get(&key).and_then(|led| led.attach(partition)) {
            return Ok(attachment);
        }
        // `vltava.share.memory.bytes` is used up. Java clients retry after this partition error, but not after the
        // codes for limits.
        let memory = self.reserve(PARTITION_BYTES + group.len()).ok_or(ErrorCode::KafkaStorageError)?;
        let leader_epoch = partition.as_leader(|leader| leader.epoch()).ok_or(ErrorCode::NotLeaderOrFollower)?;
        let led = Arc::new(LedPartition::new(self.clone(), key.clone(), partition.clone(), leader_epoch, memory));
        // A new entry cannot reject this. The attachment comes first, because the driver unloads an entry that has
        // none.
        let attachment = led.attach(partition).ok_or(ErrorCode::NotLeaderOrFollower);
        all.insert(key, led.clone());
        drop(all);
        self.parts.background.spawn(driver::Driver(led).run());
        attachment
    }
}
