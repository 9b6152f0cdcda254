//! A broker's access to remote segments: the catalog, the objects, and reads through a cache.
//!
//! ```text
//!  __remote_log_metadata ─▶ feed ─▶ catalog ─▶ a replica's chain ─▶ cursor ─▶ fetch, search
//!                                                        store ─▶ cache ─┘
//! ```
//!
//! `tier` copies and deletes the segments.
//!
//! The *catalog* lists the segments in the store. A replica's *chain* selects one of them for each offset of its log.
//! The *owner* is the one cluster that may write to the store, and its *incarnation* rises with each restore and each
//! `vltava store claim`.

mod cache;
mod catalog;
mod claim_file;
pub(crate) mod claim_report;
mod cursor;
mod feed;
mod fetch;
mod objects;
mod owner;
mod search;
mod stats;

pub use crate::catalog_topic::CATALOG_TOPIC;
pub use cursor::Access;
pub(crate) use cursor::Cursor;
pub use owner::wrong_url;
pub(crate) use owner::{claim_of, incarnations};

use std::ops::Range;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use bucket_client::{Store, StoreError};
use conditions::Condition;
use conditions::table::store::{STORE_CATALOG_UNAVAILABLE, STORE_SEGMENT_LIMIT};
use config::StoreConfig;
use controller_client::topic_client::TopicClient;
use log_upkeep::log_manager::LogManager;
use replica_manager::partition::{Partition, RemoteReads, Tiered};
use replica_manager::quotas::Throttles;
use storage::StorageError;
use tasks::TaskGroup;
use tiering::{Author, Chain};
use types::{ErrorCode, LeaderEpoch, Offset, Str};

/// How many small segments are checked at once. A check downloads the indexes, so a large segment counts as several.
pub(crate) const CHECK_PERMITS: u32 = 32;
/// The remote segments that the catalog may list for each GiB of the memory budget.
const SEGMENTS_PER_GIB: usize = 400_000;

/// Why work on remote segments has failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum RemoteError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Log(#[from] StorageError),
    #[error("the object {name} is corrupt: {reason}; put back a copy, or delete the records up to its end")]
    Corrupt { name: String, reason: String },
    #[error(
        "the object store belongs to the cluster {0}, so this cluster neither writes nor deletes there; give each \
         cluster its own vltava.store.url, or stop this cluster if it was restored"
    )]
    Foreign(String),
    /// The owner has this cluster's id, but another metadata log.
    #[error(
        "the object store belongs to another cluster with the same id, so this cluster neither writes nor deletes \
         there; if the disks were lost, run `vltava restore` on empty disks, and otherwise use another vltava.store.url"
    )]
    Reformatted,
    #[error(
        "the object store names the cluster {owner} as its owner, so this cluster neither writes nor deletes there"
    )]
    Taken { owner: String, own_incarnation: u64 },
    #[error("the cluster uses the object store {0}, and this broker has another vltava.store.url")]
    WrongUrl(String),
    #[error(
        "the object store lacks vltava/owner and the cluster's other objects, so this cluster does not write there"
    )]
    Lost { own_incarnation: u64 },
    #[error("the controller has not recorded the cluster's object store yet ({0})")]
    NotRecorded(ErrorCode),
    #[error("cannot record the cluster's object store: {0}")]
    ClaimFile(String),
    #[error("the object store lacks {0}")]
    WrongStore(String),
    #[error(
        "__remote_log_metadata is unavailable ({0}); it needs enough live brokers for its replication factor and \
         minimum ISR, and the brokers' principal needs Create, Read and Write on it"
    )]
    Catalog(ErrorCode),
    #[error("no segment has offset {0}; put its objects back, or delete the records up to the next segment")]
    Gap(Offset),
    #[error(
        "the cluster has reached the limit of {0} remote segments, so new segments stay on the disks; raise \
         vltava.store.max.segments or vltava.memory.bytes, or lower the retention of tiered topics"
    )]
    TooManySegments(usize),
    #[error("offsets {} to {} have no records and no known cause, and {doubt}", .gap.start, .gap.end - 1)]
    UnconfirmedGap {
        gap: Range<Offset>,
        doubt: String,
        /// The name of the marker file with which an operator accepts the gap.
        marker: String,
    },
    #[error(
        "the object store lacks the records at offset {0}, so this replica keeps them until it has uploaded them, \
         which needs remote.log.copy.disable=false"
    )]
    Hole(Offset),
    #[error("__remote_log_metadata is still being read")]
    Loading,
    #[error("the data is not in the cache")]
    NotCached,
    #[error("the partition has changed meanwhile")]
    Outdated,
}

impl RemoteError {
    fn corrupt(name: &str, reason: impl std::fmt::Display) -> RemoteError {
        RemoteError::Corrupt { name: name.to_owned(), reason: reason.to_string() }
    }

    /// The error for clients. It is never OFFSET_OUT_OF_RANGE, which would make a consumer skip records.
    fn code(&self) -> ErrorCode {
        match self {
            RemoteError::Corrupt { .. } => ErrorCode::CorruptMessage,
            RemoteError::Store(error) if error.kind() == bucket_client::ErrorKind::Corrupt => ErrorCode::CorruptMessage,
            // Clients retry this error.
            _ => ErrorCode::KafkaStorageError,
        }
    }

    /// Is an object missing or corrupt?
    pub(crate) fn is_loss(&self) -> bool {
        match self {
            RemoteError::Store(error) => {
                matches!(error.kind(), bucket_client::ErrorKind::NotFound | bucket_client::ErrorKind::Corrupt)
            }
            RemoteError::Corrupt { .. } | RemoteError::Gap(_) | RemoteError::Hole(_) | RemoteError::WrongStore(_) => {
                true
            }
            _ => false,
        }
    }

    /// Does the store belong to another cluster, or is it the wrong one? The check of the owner raises these.
    pub(crate) fn is_about_owner(&self) -> bool {
        use RemoteError::{Foreign, Lost, Reformatted, Taken, WrongUrl};
        matches!(self, Foreign(_) | Reformatted | Taken { .. } | WrongUrl(_) | Lost { .. })
    }

    /// False if the error is transient, or if the store's client has logged it.
    pub(crate) fn needs_log_line(&self) -> bool {
        match self {
            RemoteError::Store(error) => {
                matches!(error.kind(), bucket_client::ErrorKind::NotFound | bucket_client::ErrorKind::Corrupt)
            }
            RemoteError::Log(StorageError::Deleted { .. } | StorageError::OffsetOutOfRange { .. }) => false,
            RemoteError::Loading | RemoteError::NotCached | RemoteError::Outdated => false,
            // Its condition is logged.
            RemoteError::UnconfirmedGap { .. } => false,
            _ => true,
        }
    }
}

/// A broker's access to remote segments.
#[derive(Debug)]
pub struct Remote {
    pub store: Store,
    pub logs: LogManager,
    pub client: TopicClient,
    pub throttles: Arc<Throttles>,
    pub tasks: TaskGroup,
    pub catalog: catalog::SharedCatalog,
    pub stats: stats::Stats,
    cluster_id: Str,
    config: Option<StoreConfig>,
    /// The state of the check that this cluster owns the store.
    ownership: owner::Ownership,
    /// Limits the checks and listings of objects that run at once.
    checks: tokio::sync::Semaphore,
    cache: cache::Cache,
    fetches: fetch::Fetches,
}

impl Remote {
    /// Creates the broker's access to the store, and registers it with the partitions for their remote reads.
    pub fn new(
        store: Store,
        cluster_id: Str,
        logs: LogManager,
        client: TopicClient,
        throttles: Arc<Throttles>,
        tasks: TaskGroup,
        disk: &runtime::Disk,
    ) -> Arc<Remote> {
        // A sixth of this memory holds the results that wait for their fetches, and the rest the downloaded parts of
        // segments.
        let cache_bytes = logs.settings.get_long("vltava.store.cache.bytes") as usize;
        // The raiser reports a failed check of the owner to operators. The claim file is this broker's copy of the
        // controller's record of which store the cluster uses.
        let remote = Arc::new(Remote {
            catalog: Default::default(),
            stats: Default::default(),
            config: logs.settings.store(),
            ownership: owner::Ownership::new(
                logs.conditions.raiser(),
                claim_file::ClaimFile::load(disk, &logs.settings),
            ),
            checks: tokio::sync::Semaphore::new(CHECK_PERMITS as usize),
            cache: cache::Cache::new(cache_bytes - cache_bytes / 6),
            fetches: fetch::Fetches::new(cache_bytes / 6),
            store,
            logs,
            client,
            throttles,
            tasks,
            cluster_id,
        });
        // The partitions reach the store through this handle. It is weak, because `Remote` refers to the partitions
        // too.
        let weak = Arc::downgrade(&remote);
        remote.logs.partitions.store().reads.get_or_init(|| weak as Weak<dyn RemoteReads>);
        remote
    }

    /// The remote segments that belong to a replica's log.
    /// The result is cached until the catalog or the log changes. It fails with `Outdated` if the log is truncated
    /// meanwhile.
    pub fn chain(&self, partition: &Partition) -> Result<Arc<Chain>, RemoteError> {
        let log = partition.log();
        let key = partition.key();
        let mut cached = Tiered::of(partition).state().chain.lock();
        // The version rises with each change of the partition's segments. A partition without any has none.
        let version = self.catalog.with(key, |catalog| catalog.version)?.unwrap_or(0);

        // The epochs are read after the offsets, so they cover them.
        let truncations = log.truncation_count();
        let offsets = partition.log_start()..partition.log_end();
        // Appends keep a chain valid, unless they start a leader epoch or make more of a segment belong to the log.
        let is_current = |chain: &Chain| {
            chain.fits(&offsets) && chain.history().last().map(|(epoch, _)| *epoch) == log.latest_epoch()
        };
        if let Some((cached_version, cached_truncations, chain)) = cached.as_ref()
            && (*cached_version, *cached_truncations) == (version, truncations)
            && is_current(chain)
        {
            return Ok(chain.clone());
        }

        let history: Vec<_> = log.epoch_starts()?.iter().map(|start| (start.epoch, start.start_offset)).collect();
        // After a truncation, the epochs may not be those of `offsets`.
        if log.truncation_count() != truncations || partition.log_end() < offsets.end {
            return Err(RemoteError::Outdated);
        }
        let chain = Arc::new(Chain::new(self.catalog.segments(key).ok_or(RemoteError::Loading)?, &history, offsets));
        *cached = Some((version, truncations, chain.clone()));
        Ok(chain)
    }

    /// The first offset that awaits its upload; `None` while the catalog loads, or if the chain cannot be built.
    pub fn tiered_end(&self, partition: &Partition) -> Option<Offset> {
        Some(self.chain(partition).ok()?.covered_from(partition.local_start()))
    }

    /// Like `tiered_end`, but also `None` while the catalog may list segments that were lost before a claim.
    pub(crate) fn stored_tiered_end(&self, partition: &Partition) -> Option<Offset> {
        if self.unchecked_claim(partition).is_some() { None } else { self.tiered_end(partition) }
    }

    /// The owner, if it has claimed the store and this replica has not compared its segments with the store since.
    pub(crate) fn unchecked_claim(&self, partition: &Partition) -> Option<tiering::Owner> {
        // `checked_in` is the incarnation in which the replica made that comparison last.
        let checked_in = || Tiered::of(partition).state().checked_in.load(Ordering::Relaxed);
        self.last_owner().filter(|owner| owner.is_claimed && owner.incarnation != checked_in())
    }

    /// The condition for an error that concerns the whole broker and has a remedy of its own.
    /// A condition is a named problem that the broker reports to operators.
    pub(crate) fn condition_for(&self, error: &RemoteError) -> Option<Condition> {
        match error {
            RemoteError::Catalog(_) => Some(STORE_CATALOG_UNAVAILABLE.because(error)),
            RemoteError::TooManySegments(limit) => {
                // The remedy suggests twice the limit, and the memory budget that so many segments need.
                let mut flags = format!("--set vltava.store.max.segments={}", (2 * limit).min(i32::MAX as usize));
                let needed = (2 * limit * ((1 << 30) / SEGMENTS_PER_GIB)) as i64;
                // Even the smallest memory budget allows a limit this low, so such a limit needs no larger budget.
                if *limit > SEGMENTS_PER_GIB / 32 && needed > self.logs.settings.get_long("vltava.memory.bytes") {
                    flags += &format!(" --set vltava.memory.bytes={needed}");
                }
                Some(STORE_SEGMENT_LIMIT.because(error).with("flags", flags))
            }
            _ => None,
        }
    }

    /// This broker as the writer of catalog records.
    /// `leader_epoch` is the epoch in which it leads the segments' partition.
    pub(crate) fn author(&self, leader_epoch: LeaderEpoch) -> Author {
        let LogManager { node, cluster, clock, .. } = &self.logs;
        // With `metadata_offset`, another broker can tell a deleted topic from one that it does not know yet.
        Author { broker: *node, leader_epoch, metadata_offset: cluster.applying_offset(), now_ms: clock.now_ms() }
    }

    /// Runs work that waits for the disk or takes much CPU time.
    /// It fails with `Outdated` if the task does not finish, as during a shutdown.
    pub async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, StorageError> + Send + 'static,
    ) -> Result<T, RemoteError> {
        Ok(self.tasks.blocking(work).await.map_err(|_| RemoteError::Outdated)??)
    }

    fn replica(&self, (topic_id, number): tiering::PartitionKey) -> Option<Arc<Partition>> {
        self.logs.partitions.topic_by_id(topic_id)?.partition(number)
    }
}
