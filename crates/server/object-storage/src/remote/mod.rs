//! A broker's access to remote segments: the catalog, the objects, and reads through a cache.
//!
//! ```text
//!  __remote_log_metadata ─▶ feed ─▶ catalog ─▶ a replica's chain ─▶ cursor ─▶ fetch, search
//!                                                        store ─▶ cache ─┘
//! ```
//!
//! `tier` copies and deletes the segments.

mod cache;
mod catalog;
mod cursor;
mod feed;
mod fetch;
mod objects;
mod search;
mod stats;

pub use crate::catalog_topic::CATALOG_TOPIC;
pub use cursor::Access;
pub(crate) use cursor::Cursor;

use std::sync::{Arc, Weak};

use config::StoreConfig;
use replicas::log_manager::LogManager;
use replicas::partition::{Partition, RemoteReads, Tiered};
use replicas::quotas::Throttles;
use replicas::topic_client::TopicClient;
use storage::StorageError;
use store::{Store, StoreError};
use tasks::Group;
use tiering::{Author, Chain, Owner};
use tokio::time::Instant;
use types::{ErrorCode, LeaderEpoch, Offset, Str};

/// The segments whose objects are checked at once. Each check downloads the indexes.
const MAX_CHECKS: usize = 8;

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
    #[error(
        "the object store belongs to another cluster with the same id, so this cluster neither writes nor deletes \
         there; if the disks were lost, run `vltava restore` on empty disks, and otherwise use another vltava.store.url"
    )]
    Reformatted,
    #[error(
        "the object store lacks {0}; set the vltava.store.url under which the segments were written, the same on all \
         brokers, or delete the tiered topics if their objects are lost"
    )]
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
            RemoteError::Store(error) if error.kind() == store::ErrorKind::Corrupt => ErrorCode::CorruptMessage,
            _ => ErrorCode::KafkaStorageError,
        }
    }

    /// False if it passes by itself, or if the store has logged it.
    pub(crate) fn needs_log_line(&self) -> bool {
        match self {
            RemoteError::Store(error) => matches!(error.kind(), store::ErrorKind::NotFound | store::ErrorKind::Corrupt),
            RemoteError::Log(StorageError::Deleted { .. } | StorageError::OffsetOutOfRange { .. }) => false,
            RemoteError::Loading | RemoteError::NotCached | RemoteError::Outdated => false,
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
    pub tasks: Group,
    pub catalog: catalog::SharedCatalog,
    pub stats: stats::Stats,
    cluster_id: Str,
    config: Option<StoreConfig>,
    /// The last check of `vltava/owner`, and when it expires.
    owner: tokio::sync::Mutex<Option<(Instant, Result<Owner, RemoteError>)>>,
    /// Set once the store's lineage has admitted this cluster.
    is_descendant: std::sync::atomic::AtomicBool,
    checks: tokio::sync::Semaphore,
    cache: cache::Cache,
    fetches: fetch::Fetches,
}

impl Remote {
    pub fn new(
        store: Store,
        cluster_id: Str,
        logs: LogManager,
        client: TopicClient,
        throttles: Arc<Throttles>,
        tasks: Group,
    ) -> Arc<Remote> {
        let cache_bytes = logs.settings.get_long("vltava.store.cache.bytes") as usize;
        let remote = Arc::new(Remote {
            catalog: Default::default(),
            stats: Default::default(),
            config: logs.settings.store(),
            owner: Default::default(),
            is_descendant: false.into(),
            checks: tokio::sync::Semaphore::new(MAX_CHECKS),
            cache: cache::Cache::new(cache_bytes - cache_bytes / 6),
            fetches: fetch::Fetches::new(cache_bytes / 6),
            store,
            logs,
            client,
            throttles,
            tasks,
            cluster_id,
        });
        let weak = Arc::downgrade(&remote);
        remote.logs.partitions.store().reads.get_or_init(|| weak as Weak<dyn RemoteReads>);
        remote
    }

    /// The remote segments that belong to a replica's log.
    pub fn chain(&self, partition: &Partition) -> Result<Arc<Chain>, RemoteError> {
        let (log, key, mut cached) = (partition.log(), partition.key(), Tiered::of(partition).state().chain.lock());
        let version = self.catalog.with(key, |it| it.version)?.unwrap_or(0);
        // The epochs are read after the offsets, so they cover them.
        let (truncations, offsets) = (log.truncation_count(), partition.log_start()..partition.log_end());
        let is_current =
            |chain: &Chain| chain.fits(&offsets) && chain.history().last().map(|it| it.0) == log.latest_epoch();
        if let Some((.., chain)) =
            cached.as_ref().filter(|it| (it.0, it.1) == (version, truncations) && is_current(&it.2))
        {
            return Ok(chain.clone());
        }
        let history: Vec<_> = log.epoch_starts()?.iter().map(|it| (it.epoch, it.start_offset)).collect();
        if log.truncation_count() != truncations || partition.log_end() < offsets.end {
            return Err(RemoteError::Outdated);
        }
        let chain = Arc::new(Chain::new(self.catalog.segments(key).ok_or(RemoteError::Loading)?, &history, offsets));
        *cached = Some((version, truncations, chain.clone()));
        Ok(chain)
    }

    /// The first offset that awaits its upload; `None` while the catalog loads.
    pub fn tiered_end(&self, partition: &Partition) -> Option<Offset> {
        Some(self.chain(partition).ok()?.covered_from(partition.local_start()))
    }

    /// This broker as the writer of catalog records.
    pub(crate) fn author(&self, leader_epoch: LeaderEpoch) -> Author {
        let LogManager { node, cluster, clock, .. } = &self.logs;
        Author { broker: *node, leader_epoch, metadata_offset: cluster.applying_offset(), now_ms: clock.now_ms() }
    }

    /// Runs work that waits for the disk or takes much CPU time.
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
