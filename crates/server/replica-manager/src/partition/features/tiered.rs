//! A replica of a tiered topic: its settings, and the reads that go to the object store.

use std::fmt::Debug;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use config::{RemoteOptions, TopicOptions};
use parking_lot::Mutex;
use storage::{Deletion, LogDirectory, ReadBuffer, StartState, Tiering};
use tasks::BoxFuture;
use tiering::{Chain, PartitionId};
use tokio::sync::Notify;
use tokio::time::Instant;
use types::{ErrorCode, LeaderEpoch, NO_EPOCH, Offset, TimestampMs};

use crate::partition::{AppendError, Found, Isolation, Partition, Read, ReadData, ReadRequest};

/// A topic's settings for tiered storage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TierRules {
    pub tiering: Tiering,
    /// Negative for no limit.
    pub local_retention_ms: i64,
    pub local_retention_bytes: i64,
    pub remote: RemoteOptions,
}

impl TierRules {
    pub fn of(options: &TopicOptions, remote: RemoteOptions) -> TierRules {
        // As in Kafka, a local retention of -2 means the same as the total retention.
        let or_total = |local: i64, total: i64| if local == -2 { total } else { local };
        TierRules {
            tiering: match (options.remote_storage_enable, options.remote_log_copy_disable) {
                (false, _) => Tiering::Off,
                (true, false) => Tiering::Copying,
                (true, true) => Tiering::ReadOnly,
            },
            local_retention_ms: or_total(options.local_retention_ms, options.retention_ms),
            local_retention_bytes: or_total(options.local_retention_bytes, options.retention_bytes),
            remote,
        }
    }
}

/// The state of a replica whose topic is or was tiered.
#[derive(Debug, Default)]
pub struct Tier {
    pub rules: Mutex<TierRules>,
    /// The settings or the catalog have changed.
    pub changed: Notify,
    /// The last chain, which is the selection of remote segments that forms this log, with the catalog's version and
    /// the log's truncation count for which it holds.
    pub chain: Mutex<Option<(u64, u64, Arc<Chain>)>>,
    /// A local offset whose remote segment is missing or corrupt.
    pub unreadable: Mutex<Option<Offset>>,
    /// Below this offset, the local segments have no batch that the store lacks.
    pub compared_end: AtomicI64,
    /// The local segments below this offset are about to be deleted, so their comparison is thorough.
    pub thorough_end: AtomicI64,
    /// The last check of the oldest local segment has not found it in the store, so eviction cannot pass it.
    pub blocks_eviction: AtomicBool,
    /// A replica's disk runs short, so the leader uploads the segments before this offset whatever the copy lag.
    pub upload_before: AtomicI64,
    /// The offset for which this follower has last requested that, and when.
    pub upload_request: Mutex<Option<(Offset, Instant)>>,
    /// An offset that is only in the store, and whose object is missing or corrupt.
    pub missing: Mutex<Option<Offset>>,
    /// The incarnation of the store's owner in which this replica last compared the catalog's segments with the store.
    pub checked_in: AtomicU64,
    /// The local start after the last deletion by local retention.
    pub expired_end: AtomicI64,
    /// The leader has returned OFFSET_MOVED_TO_TIERED_STORAGE.
    pub moved: Notify,
    /// Where this follower can continue: the leader epoch, the leader's log start offset, and the state.
    pub start: Mutex<Option<(LeaderEpoch, Offset, StartState)>>,
}

/// The result of a remote read.
#[derive(Debug)]
pub enum RemoteRead {
    /// Whole batches, and the aborted transactions in them.
    Records(Bytes, Vec<(i64, Offset)>),
    /// There is no batch before this offset.
    GapUntil(Offset),
    /// Nothing fits, or a download is running and will wake the partition's waiters.
    Pending,
}

/// Reads from the object store. The crate `remote-storage` implements it.
pub trait RemoteReads: Debug + Send + Sync {
    /// The offset below which a replica reads from the store.
    fn remote_end(&self, partition: &Partition) -> Offset;

    /// Reads without waiting.
    fn read(self: Arc<Self>, partition: &Partition, request: &ReadRequest) -> Result<RemoteRead, ErrorCode>;

    /// Completes [`Partition::search`], given its result in the local segments.
    fn search(
        self: Arc<Self>,
        partition: &Partition,
        timestamp: Option<TimestampMs>,
        local: Option<Found>,
    ) -> BoxFuture<'_, Result<Option<Found>, ErrorCode>>;
}

/// A replica as tiering sees it.
#[derive(Clone, Copy, Debug)]
pub struct Tiered<'p>(&'p Partition);

impl<'p> Tiered<'p> {
    #[inline]
    pub fn of(partition: &'p Partition) -> Tiered<'p> {
        Tiered(partition)
    }

    /// The partition's name in the store.
    pub fn id(self) -> PartitionId {
        PartitionId::new(self.0.topic_name(), self.0.topic_id(), self.0.number())
    }

    /// The replica's tiering state. The first call creates it, which starts a tiering task for the replica.
    pub fn state(self) -> &'p Tier {
        let is_new = !self.has_state();
        let tier = self.0.features.tier.get_or_init(Box::default);
        if is_new {
            self.0.context.store.tiered.notify_one();
        }
        tier
    }

    pub fn has_state(self) -> bool {
        self.0.features.tier.get().is_some()
    }

    /// Applies the topic's settings.
    pub fn set_rules(self, rules: TierRules) {
        let partition = self.0;
        let was_tiered = partition.log.is_tiered();
        partition.log.set_tiering(rules.tiering);
        if was_tiered && !partition.log.is_tiered() {
            self.note_end_of_tiering();
        }
        // While tiering is off, the log start offset is not recorded in the object store, which may still hold records
        // that have been deleted since. So the leader wakes the backup task, which records that offset there.
        if !was_tiered && partition.log.is_tiered() && partition.is_leader() {
            partition.log_start_moved();
        }

        // A topic that was never tiered gets no state, and so no task.
        if rules.tiering == Tiering::Off && !self.has_state() {
            return;
        }
        // `reads` is set only on a broker that has an object store.
        if partition.context.store.reads.get().is_none() {
            // Logged only for the first call, which creates the state.
            if !self.has_state() {
                tracing::error!(%partition, "the topic has remote.storage.enable=true, but this broker has no object \
                    store: remote records are unavailable and local ones do not expire; set vltava.store.url");
            }
            // This makes the health checks examine the partition.
            partition.note_alert();
        }

        *self.state().rules.lock() = rules;
        // This wakes the replica's tiering task.
        self.state().changed.notify_one();
        // This wakes the waiting fetches, because the log start offset may have changed with the tiering.
        partition.announce_log_start();
    }

    /// Call it when tiering is turned off. The log then starts at its first local segment, which differs between the
    /// replicas. If local retention left that start, it is recorded as a deletion, so that the leader deletes up to it
    /// too. A replica that skipped remote records is fetched again instead.
    fn note_end_of_tiering(self) {
        let offset = self.0.log_start();
        // A compacted topic is exempt, because its leader has the only values of many keys below that offset.
        if offset > 0 && !self.0.log.options().compact && self.state().expired_end.load(Ordering::Relaxed) == offset {
            // Replicas compare their recorded deletions, so the leader adopts this one.
            self.0.log.record_deletion(Deletion { offset, epoch: self.0.log.latest_epoch().unwrap_or(NO_EPOCH) });
        }
    }

    /// Fails on a broker without an object store.
    pub(super) fn remote_reads(self) -> Result<Arc<dyn RemoteReads>, ErrorCode> {
        self.0.context.store.reads.get().and_then(Weak::upgrade).ok_or(ErrorCode::KafkaStorageError)
    }

    /// Whether this offset is read from the store. The active segment never is. Without a store, the offsets before the
    /// local segments count as remote, so that their reads fail.
    pub(super) fn is_remote(self, offset: Offset) -> bool {
        let partition = self.0;
        partition.log.is_tiered()
            && (partition.log_start()..partition.log.closed_end()).contains(&offset)
            && offset
                < self.remote_reads().map_or_else(|_| partition.local_start(), |reads| reads.remote_end(partition))
    }

    /// Reads from the disk or from the store.
    pub(super) fn read(self, request: &ReadRequest, buffer: &mut ReadBuffer) -> Result<Read, ErrorCode> {
        let mut offset = request.offset;
        if self.is_remote(offset) {
            match self.remote_reads()?.read(self.0, request)? {
                RemoteRead::Records(bytes, aborted) => return Ok(self.remote_result(request, Some(bytes), aborted)),
                // The next batch may be on the disk.
                RemoteRead::GapUntil(next) => offset = next,
                RemoteRead::Pending => {}
            }
        }
        if !self.is_remote(offset) {
            let read = self.0.read_local(offset, request, buffer);
            // The segment may have left the disk during the read, whose result is then dropped. Such a move wakes the
            // waiters, which read again. `note_damage` starts a repair if an error means corruption.
            if !self.is_remote(offset) {
                return read.inspect_err(|error| self.0.note_damage(error)).map_err(|error| error.code());
            }
        }
        // There are no records yet, so the result has only the offsets.
        let no_aborted_transactions = Vec::new();
        Ok(self.remote_result(request, None, no_aborted_transactions))
    }

    fn remote_result(self, request: &ReadRequest, bytes: Option<Bytes>, aborted: Vec<(i64, Offset)>) -> Read {
        let log_start_offset = self.0.log_start();
        // Read before the high watermark, so that it is not above it.
        let last_stable_offset = self.0.log.last_stable_offset();
        let high_watermark = self.0.high_watermark();
        let is_committed = request.isolation == Isolation::Committed;
        let readable_end = if is_committed { last_stable_offset } else { high_watermark };
        Read {
            // `is_cut` says that more records follow, so that the fetch does not wait for a larger response.
            is_cut: bytes.is_some() && request.offset < readable_end,
            data: bytes.map(ReadData::Remote),
            high_watermark,
            last_stable_offset,
            log_start_offset,
            aborted: is_committed.then_some(aborted),
            preferred_replica: None,
        }
    }

    /// Empties a follower's log and continues after records that are in the store.
    pub fn start_from(
        self,
        epoch: LeaderEpoch,
        directory: &Arc<LogDirectory>,
        log_start: Offset,
        state: &StartState,
    ) -> Result<(), AppendError> {
        self.0.as_follower(epoch, || {
            let started = self.0.log.start_from(log_start, state);
            // Also after an error, the directory's checkpoints must be lowered before the next append.
            self.0.note_truncation(directory);
            started
        })
    }

    /// Handles OFFSET_MOVED_TO_TIERED_STORAGE. The fetcher must not wait for the start state, so it retries the
    /// partition until this returns true.
    pub(crate) fn skip_remote(self, epoch: LeaderEpoch, directory: &Arc<LogDirectory>) -> Result<bool, AppendError> {
        let partition = self.0;
        // The start state is the leader epochs and the producer snapshot at the offset where this follower can
        // continue.
        let start = self.state().start.lock().take();
        let Some((_, log_start, state)) = start.filter(|(of_epoch, _, state)| {
            *of_epoch == epoch && state.offset > partition.log_end() && partition.log.is_tiered()
        }) else {
            // This has the replica's tiering task load a start state.
            self.state().moved.notify_one();
            return Ok(false);
        };
        tracing::info!(target: "replication", %partition, from = partition.log_end(), to = state.offset,
            "skipping the records that are in the object store");
        self.start_from(epoch, directory, log_start, &state).map(|()| true)
    }
}
