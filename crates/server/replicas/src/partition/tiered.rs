//! A replica of a tiered topic: its settings, and the reads that go to the object store.

use std::fmt::Debug;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use config::{RemoteOptions, TopicOptions};
use parking_lot::Mutex;
use runtime::FileSlice;
use storage::{Deletion, LogDirectory, ReadResult, StartState, Tiering};
use tasks::BoxFuture;
use tiering::{Chain, PartitionId, PartitionKey};
use tokio::sync::Notify;
use types::{ErrorCode, LeaderEpoch, NO_EPOCH, Offset, TimestampMs};

use super::lookups::Found;
use super::{AppendError, Partition, ReadRequest};
use crate::memory::Work;

/// A slice at this position or above is in no file. It has only its bytes, which are already checked.
pub const REMOTE_POSITION: u64 = 1 << 62;

/// Did these batches come from the object store?
pub fn is_remote(slice: &FileSlice) -> bool {
    slice.position >= REMOTE_POSITION
}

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
    /// The last chain, with the catalog's version and the log's truncation count for which it holds.
    pub chain: Mutex<Option<(u64, u64, Arc<Chain>)>>,
    /// A local offset whose remote segment is missing or corrupt.
    pub unreadable: Mutex<Option<Offset>>,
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
    Records(FileSlice, Vec<(i64, Offset)>),
    /// There is no batch before this offset.
    GapUntil(Offset),
    /// Nothing fits, or a download is running and will wake the partition's waiters.
    Pending,
}

/// The reads of `remote`, which is a higher layer.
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

impl Partition {
    pub fn remote_id(&self) -> PartitionId {
        PartitionId::new(self.topic_name(), self.topic_id, self.number())
    }

    pub fn remote_key(&self) -> PartitionKey {
        (self.topic_id, self.number())
    }

    /// The first offset on this replica's disk.
    pub fn local_start(&self) -> Offset {
        self.log.local_start_offset()
    }

    /// The first call has a task started for the replica.
    pub fn tier(&self) -> &Tier {
        let is_new = self.tier.get().is_none();
        let tier = self.tier.get_or_init(Box::default);
        if is_new {
            self.context.activity.tiered.notify_one();
        }
        tier
    }

    pub fn has_tier(&self) -> bool {
        self.tier.get().is_some()
    }

    /// Applies the topic's settings.
    pub fn set_tier_rules(&self, rules: TierRules) {
        let was_tiered = self.log.is_tiered();
        self.log.set_tiering(rules.tiering);
        if was_tiered && !self.log.is_tiered() {
            self.note_end_of_tiering();
        }
        // The bucket has no log start offset while tiering is off, but may still have deleted records.
        if !was_tiered && self.log.is_tiered() && self.is_leader() {
            self.context.activity.uploads.log_start_moved.notify_one();
        }
        if rules.tiering == Tiering::Off && !self.has_tier() {
            return;
        }
        if self.context.activity.remote.get().is_none() && !self.has_tier() {
            tracing::error!(partition = %self, "the topic has remote.storage.enable=true, but this broker has no object \
                store: remote records are unavailable and local ones do not expire; set vltava.store.url");
        }
        if self.context.activity.remote.get().is_none() {
            self.note_alert();
        }
        *self.tier().rules.lock() = rules;
        self.tier().changed.notify_one();
        self.announce_log_start();
    }

    /// The log now starts at its first segment, and the replicas' segments end at different offsets. If local retention
    /// left that start, the leader deletes up to it too. A replica that skipped remote records is fetched again instead.
    fn note_end_of_tiering(&self) {
        let offset = self.log_start();
        if offset > 0 && self.tier().expired_end.load(Ordering::Relaxed) == offset {
            self.log.note_deletion(Deletion { offset, epoch: self.log.latest_epoch().unwrap_or(NO_EPOCH) });
        }
    }

    /// Lets consumers and followers see a new log start offset.
    pub fn announce_log_start(&self) {
        self.replica_fetches.mark();
        self.waiters.wake();
    }

    fn remote(&self) -> Option<Arc<dyn RemoteReads>> {
        self.context.activity.remote.get().and_then(Weak::upgrade)
    }

    /// Is this offset read from the object store?
    pub fn is_remote(&self, offset: Offset) -> bool {
        self.log.is_tiered()
            && (self.log_start()..self.log.closed_end()).contains(&offset)
            && offset < self.remote().map_or_else(|| self.local_start(), |remote| remote.remote_end(self))
    }

    /// Reads from the disk or from the store.
    pub(super) fn read_tiered(
        &self,
        request: &ReadRequest,
        isolation: storage::Isolation,
    ) -> Result<ReadResult, ErrorCode> {
        let (mut offset, mut found) = (request.offset, RemoteRead::Pending);
        if self.is_remote(offset) {
            found = self.remote().ok_or(ErrorCode::KafkaStorageError)?.read(self, request)?;
        }
        let (slice, aborted) = match found {
            RemoteRead::Records(slice, aborted) => (Some(slice), aborted),
            RemoteRead::GapUntil(next) => {
                offset = next;
                (None, Vec::new())
            }
            RemoteRead::Pending => (None, Vec::new()),
        };
        if slice.is_none() && !self.is_remote(offset) {
            let read = self.read_local(offset, request, isolation);
            // The segment may have left the disk during the read. That wakes the waiters.
            if !self.is_remote(offset) {
                return read.inspect_err(|error| self.note_damage(error)).map_err(|error| error.code());
            }
        }
        Ok(ReadResult {
            slice,
            next_offset: offset,
            aborted,
            log_start_offset: self.log_start(),
            last_stable_offset: self.log.last_stable_offset(),
            high_watermark: self.high_watermark(),
            log_end_offset: self.log_end(),
        })
    }

    /// The first record that is not older than a timestamp, or with `None` the record with the highest timestamp.
    pub async fn search(&self, timestamp: Option<TimestampMs>, work: &Work) -> Result<Option<Found>, ErrorCode> {
        // The disk first: a segment that leaves it meanwhile is then searched in the store.
        let local = match timestamp {
            Some(timestamp) => self.offset_for_timestamp(timestamp, work)?,
            None => self.newest_timestamp(work)?,
        };
        if !self.is_remote(self.log_start()) {
            return Ok(local);
        }
        self.remote().ok_or(ErrorCode::KafkaStorageError)?.search(self, timestamp, local).await
    }

    /// Empties a follower's log and continues after records that are in the store.
    pub fn start_from(
        &self,
        epoch: LeaderEpoch,
        directory: &Arc<LogDirectory>,
        log_start: Offset,
        state: &StartState,
    ) -> Result<(), AppendError> {
        self.as_follower(epoch, || {
            let started = self.log.start_from(log_start, state);
            self.note_truncation(directory);
            started
        })
    }

    /// Handles OFFSET_MOVED_TO_TIERED_STORAGE. The fetcher must not wait for the start state, so it retries the
    /// partition until this returns true.
    pub(crate) fn skip_remote(&self, epoch: LeaderEpoch, directory: &Arc<LogDirectory>) -> Result<bool, AppendError> {
        let start = self.tier().start.lock().take();
        let Some((_, log_start, state)) =
            start.filter(|it| it.0 == epoch && it.2.offset > self.log_end() && self.log.is_tiered())
        else {
            self.tier().moved.notify_one();
            return Ok(false);
        };
        tracing::info!(target: "replication", partition = %self, from = self.log_end(), to = state.offset,
            "skipping the records that are in the object store");
        self.start_from(epoch, directory, log_start, &state).map(|()| true)
    }
}

/// The bytes of a slice that came from the object store.
pub fn remote_bytes(slice: &FileSlice) -> Option<Bytes> {
    is_remote(slice).then(|| slice.bytes.clone()).flatten()
}
