//! The log of one partition.
//!
//! ```text
//!            log start            last stable    high watermark      log end
//! ───────────────┼──────────────────────┼──────────────┼───────────────┼
//!    deleted     │  read_committed      │ consumers    │ followers     │ next append
//! ```
//!
//! There is one writer at a time (`append`, `replicate`, `truncate`, `retention`). Reads (`read`, `timestamps`) and
//! fsyncs (`sync`) run concurrently with it. `relocate` moves a log to another log directory. `recovery` makes a
//! partition directory consistent before the log is opened.
//!
//! Every change asserts the order of these offsets. The synced offset is at most the log end, and is independent of the
//! others.

mod abort_replay;
mod admission;
mod append;
mod bookmarks;
mod checkpoint;
mod compaction;
mod discarded;
mod gaps;
mod group;
mod header_check;
mod holes;
mod index_check;
mod journaled;
mod leader_epochs;
mod memory;
mod preallocation;
mod prefix;
mod producer_memory;
mod read;
mod read_buffer;
mod recorded_end;
mod recovery;
mod relocate;
mod repair;
mod replay;
mod replicate;
mod retention;
mod roll;
mod snapshots;
mod stalls;
mod start;
mod state;
mod stored_bytes;
mod swap;
mod sync;
mod tail;
mod tiered;
mod timestamps;
mod topic_id;
mod truncate;
mod trusted;
mod txn_index_check;
mod unread;
mod unsynced_markers;
mod verify;
mod writer;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU8, AtomicU64, AtomicUsize, Ordering};

use arc_swap::ArcSwap;
use batch::ValidatedBatch;
use parking_lot::{Mutex, RwLock};
use runtime::{Clock, Disk};
use types::{LeaderEpoch, Offset, TopicPartition, Uuid};

pub use append::Queued;
pub use checkpoint::Checkpoint;
pub use compaction::{CleanStats, Cleanable, Cleaned, CleanerOptions, CleanerPosition, Purged, StreamCleaner};
pub use gaps::{GapLimits, GapVerdict};
pub use memory::{LogAccounts, LogLimits};
pub use prefix::Prefix;
pub use producer_memory::{FloodedTopic, ProducerPressure};
pub use read::{Isolation, ReadResult};
pub use read_buffer::ReadBuffer;
pub use relocate::{Move, MoveControl, MoveProgress};
pub use repair::Patches;
pub use retention::Removal;
pub use start::Deletion;
pub use tiered::{LocalSegment, StartState, Tiering};
pub use timestamps::OffsetAndTimestamp;
pub use truncate::Truncated;
pub use verify::{Checked, Gaps, Verified};

pub(crate) use abort_replay::AbortReplay;
pub(crate) use discarded::CopySource;
pub(crate) use gaps::is_gap_marker;
pub(crate) use journaled::Unsynced;
pub(crate) use recovery::{Changes, Hints, load};
pub(crate) use relocate::Relocation;

use crate::error::StorageError;
use crate::format::logs_checkpoint::Summary;
use crate::names;
use crate::options::LogOptions;
use crate::producers::{ActiveProducer, VerificationGuard};
use crate::segment::{Health, PartitionDirectory, Segment, SpaceLevel};
use leader_epochs::EpochsOnDemand;
use state::{LogState, Mark, Published, Transactions};
use tail::Tail;
use writer::Writer;

/// The catalog of remote segments. No free-space threshold rejects its records, because a segment can leave the disk
/// only after the catalog has recorded its upload.
pub const CATALOG_TOPIC: &str = "__remote_log_metadata";

/// Where a batch comes from, which decides what is checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// A producer: everything is checked.
    Client,
    /// A coordinator of this cluster, which writes committed offsets and transaction markers. Sequence numbers are not
    /// checked. Markers carry their producer's transaction version.
    Coordinator {
        /// 0, 1 or 2. In version 2, each transaction has its own producer epoch.
        transaction_version: i16,
    },
    /// The leader of the metadata log: batches carry their offsets and epoch.
    RaftLeader,
    /// Another replica, or the disk: everything was checked before.
    Replication,
}

impl Origin {
    /// The level of free disk space at which batches of this origin are rejected.
    fn rejected_at(self) -> Option<SpaceLevel> {
        match self {
            Origin::Client => Some(SpaceLevel::Scarce),
            Origin::Coordinator { .. } => Some(SpaceLevel::Exhausted),
            Origin::RaftLeader | Origin::Replication => None,
        }
    }
}

/// A batch to append.
#[derive(Clone, Debug)]
pub struct Append {
    /// The batch. Offsets and epoch in it are overwritten, except for [`Origin::RaftLeader`].
    pub batch: ValidatedBatch,
    /// The epoch of this leader.
    pub leader_epoch: LeaderEpoch,
    /// The origin of the batch.
    pub origin: Origin,
    /// The verification guard, for the first batch of a transaction.
    pub guard: Option<VerificationGuard>,
}

impl Append {
    /// A batch from a producer.
    pub fn from_client(batch: ValidatedBatch, leader_epoch: LeaderEpoch) -> Append {
        Append { batch, leader_epoch, origin: Origin::Client, guard: None }
    }
}

/// Where a batch was appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AppendInfo {
    /// Offset of its first record.
    pub base_offset: Offset,
    /// Offset of its last record.
    pub last_offset: Offset,
    /// The log append time, or -1 if the batch keeps its producer's timestamps.
    pub log_append_time_ms: i64,
    /// First offset of the log.
    pub log_start_offset: Offset,
    /// The batch was already in the log. The offsets are those of the original.
    pub duplicate: bool,
}

/// The log of one partition.
#[derive(Debug)]
// The fields that each append uses come first, so that they share cache lines.
#[repr(C)]
pub struct Log {
    dir: Arc<PartitionDirectory>,
    clock: Clock,
    options: Arc<ArcSwap<LogOptions>>,
    writer: Mutex<Writer>,
    /// A writer is waiting for the disk or for the writer's lock.
    is_blocked: AtomicBool,
    /// `flush.messages` or `flush.ms` is or was set.
    has_flush_rule: AtomicBool,
    /// How many more writes also keep their bytes in memory for readers at the log end. Such readers raise it.
    writes_to_cache: AtomicU8,
    /// A [`Tiering`].
    tiering: AtomicU8,
    /// A tiered log is compacted only below this offset, so that its copies in the object store have every record.
    tiered_end: AtomicI64,
    /// The latest of `epochs`, or `i64::MIN`.
    latest_epoch: AtomicI64,
    /// The number of producers in the producer state, as of the last write.
    producer_count: AtomicUsize,
    /// The end offset that `vltava-run` records for this log. That file of the log directory lets the next startup
    /// detect a log that has lost records or segments.
    recorded_end: AtomicI64,
    /// The address of the segment list that `vltava-run` was last written from. Every change of the segments replaces
    /// the list.
    recorded_segments: AtomicUsize,
    /// The segments that `vltava-run` lists.
    listed: Mutex<recorded_end::SegmentListHash>,
    state: Published,
    /// Recently rejected batches, which later batches of the same producer must not overtake.
    rejections: admission::Rejections,
    topic_id: topic_id::TopicId,
    /// The leader epochs. Only the latest is known until their file is read at the first use.
    epochs: RwLock<EpochsOnDemand>,
    /// The segments are fsynced up to this offset.
    synced: AtomicI64,
    /// The log's membership in its directory's journal, a write-ahead log that makes many logs durable with one fsync.
    journaled: journaled::Journaled,
    /// Everything before this offset is fsynced, and recovery must not truncate it.
    recovery_point: AtomicI64,
    /// The highest recovery point so far. The checkpoint file may still have it after a truncation.
    max_recovery_point: AtomicI64,
    /// Counts truncations, so that work outside the writer's lock can detect one.
    truncations: AtomicU64,
    /// The segments that were created before all earlier records were fsynced.
    unsynced_markers: Mutex<unsynced_markers::UnsyncedMarkers>,
    last_sync_ms: AtomicI64,
    /// The active segment may end in zeros.
    is_padded: AtomicBool,
    /// Where recent reads of old records ended, to recognize a client that fetches the same batch again.
    bookmarks: bookmarks::Bookmarks,
    /// The offset below which compaction has removed tombstones or transaction markers.
    purged: compaction::PurgedFile,
    /// The offsets below which the log may have gaps.
    gaps: gaps::GapMarker,
    /// Why the log start offset has advanced.
    start: start::Start,
    /// Counts checkpoints, and is held during one.
    checkpoints: Mutex<u8>,
    /// Held during an fsync. Other threads wait for its result.
    sync_lock: Mutex<()>,
    /// Held by a run of compaction, and by a move to another log directory.
    maintenance: Mutex<()>,
}

impl Log {
    /// A new log. Its files are created at the first append.
    pub(crate) fn create(
        disk: &Disk,
        directory: &Path,
        partition: TopicPartition,
        topic_id: Uuid,
        options: Arc<LogOptions>,
        clock: Clock,
        health: Arc<Health>,
    ) -> Log {
        let summary = Summary {
            topic_id,
            log_start: 0,
            log_end: 0,
            recovery_point: 0,
            first_open_transaction: None,
            latest_epoch: None,
            segments: Vec::new(),
        };
        Log::from_summary(disk, directory, partition, &summary, options, clock, health)
    }

    /// An existing, consistent log. `summary` has its offsets and segments, so its files are opened only at the first
    /// use. `directory` is the log directory, and `health` is the state that all its logs share, including their count.
    pub(crate) fn from_summary(
        disk: &Disk,
        directory: &Path,
        partition: TopicPartition,
        summary: &Summary,
        options: Arc<LogOptions>,
        clock: Clock,
        health: Arc<Health>,
    ) -> Log {
        health.add_log();
        let path = directory.join(names::partition_directory(&partition));
        let dir = Arc::new(PartitionDirectory::new(disk.clone(), partition, path, health));

        let segments: Arc<[Arc<Segment>]> = summary
            .segments
            .iter()
            .map(|&(base_offset, size)| Arc::new(Segment::new(dir.clone(), base_offset, size)))
            .collect();
        // The log ends at the end of its last segment's file.
        let location = summary.segments.last().map(|&(segment, position)| state::FilePosition { segment, position });

        let mut transactions = Transactions::default();
        // Only the first open transaction limits the last stable offset. The others are loaded with the producer state.
        transactions.reset(summary.first_open_transaction.into_iter());
        let mut state = LogState {
            segments,
            log_start: summary.log_start,
            end: Mark { offset: summary.log_end, location },
            high_watermark: Mark::without_position(summary.log_start),
            last_stable: Mark::without_position(summary.log_start),
            tail: Tail::default(),
            last_append: None,
        };
        // The high watermark starts at the first offset on the disk, and the caller advances it. In a tiered log, that
        // offset can be above the log start offset.
        state.high_watermark = Mark::without_position(state.local_start());
        state.last_stable = transactions.last_stable(&state);

        let now = clock.now_ms();
        let has_flush_rule = options.has_flush_rule();
        let options = Arc::new(ArcSwap::new(options));
        Log {
            dir,
            topic_id: topic_id::TopicId::stored(summary.topic_id),
            clock,
            has_flush_rule: has_flush_rule.into(),
            options: options.clone(),
            state: Published::new(state, transactions),
            latest_epoch: summary.latest_epoch.map_or(i64::MIN, i64::from).into(),
            epochs: RwLock::new(EpochsOnDemand::Latest(summary.latest_epoch)),
            writer: Mutex::new(Writer::new(options)),
            synced: AtomicI64::new(summary.recovery_point),
            journaled: journaled::Journaled::default(),
            recovery_point: AtomicI64::new(summary.recovery_point),
            max_recovery_point: AtomicI64::new(summary.recovery_point),
            truncations: AtomicU64::new(0),
            unsynced_markers: Mutex::default(),
            last_sync_ms: AtomicI64::new(now),
            recorded_end: AtomicI64::new(0),
            recorded_segments: AtomicUsize::new(0),
            listed: Default::default(),
            is_padded: AtomicBool::new(false),
            is_blocked: AtomicBool::new(false),
            writes_to_cache: AtomicU8::new(0),
            tiering: AtomicU8::new(Tiering::Off as u8),
            tiered_end: 0.into(),
            checkpoints: Mutex::new(0),
            bookmarks: bookmarks::Bookmarks::default(),
            purged: compaction::PurgedFile::default(),
            start: start::Start::default(),
            // The argument is the end offset at load time, below which the log may already have gaps. It is `None`
            // for a log without segments, which has none.
            gaps: gaps::GapMarker::new(summary.segments.last().map(|_| summary.log_end)),
            rejections: admission::Rejections::default(),
            producer_count: AtomicUsize::new(0),
            sync_lock: Mutex::new(()),
            maintenance: Mutex::new(()),
        }
    }

    /// The partition.
    pub fn partition(&self) -> &TopicPartition {
        &self.dir.partition
    }

    /// The directory of the partition.
    pub fn path(&self) -> PathBuf {
        self.dir.path()
    }

    /// Returns true if the log is in the log directory that `health` belongs to.
    pub(crate) fn is_in(&self, health: &Arc<Health>) -> bool {
        self.dir.is_in(health)
    }

    /// Returns true if the log was deleted.
    pub(crate) fn is_deleted(&self) -> bool {
        self.dir.is_deleted()
    }

    /// Fails if the log directory is offline, or has too little free space for records of this origin.
    #[inline(always)]
    fn check_space_for(&self, origin: Origin) -> Result<(), StorageError> {
        match origin.rejected_at() {
            // The catalog is exempt, because its records are needed to free space.
            Some(level) if *self.dir.partition.topic != *CATALOG_TOPIC => self.dir.check_space(level),
            _ => self.dir.check(),
        }
    }

    /// Returns true if the monotonic clock is before `until`, in nanoseconds. If `until` was never set, the clock is
    /// not read.
    #[inline]
    fn is_before(&self, until: &AtomicU64) -> bool {
        let until = until.load(Ordering::Relaxed);
        until > 0 && self.clock.monotonic().as_nanos() < u128::from(until)
    }

    /// The current options.
    pub fn options(&self) -> Arc<LogOptions> {
        self.options.load_full()
    }

    /// The offset below which recovery truncates nothing, as of the last checkpoint or truncation.
    pub fn recovery_point(&self) -> Offset {
        self.recovery_point.load(Ordering::Acquire)
    }

    /// Replaces the options.
    pub fn update_options(&self, options: Arc<LogOptions>) {
        // The flag is never cleared. It only lets `needs_sync` skip loading the options of a log that never had a rule.
        self.has_flush_rule.fetch_or(options.has_flush_rule(), Ordering::AcqRel);
        self.options.store(options);
    }

    /// The first offset that is not deleted.
    #[inline]
    pub fn log_start_offset(&self) -> Offset {
        self.state.offsets().log_start()
    }

    /// Offset of the next record.
    #[inline]
    pub fn log_end_offset(&self) -> Offset {
        self.state.offsets().log_end()
    }

    /// Offset up to which all in-sync replicas have the log.
    #[inline]
    pub fn high_watermark(&self) -> Offset {
        self.state.offsets().high_watermark()
    }

    /// Offset below which every transaction is decided and replicated.
    #[inline]
    pub fn last_stable_offset(&self) -> Offset {
        self.state.offsets().last_stable()
    }

    /// Bytes of all segments.
    pub fn size(&self) -> u64 {
        self.state.peek(|state| (0..state.segments.len()).map(|index| state.size_of(index)).sum())
    }

    /// Number of segments.
    pub fn segment_count(&self) -> usize {
        self.state.peek(|state| state.segments.len())
    }

    /// Everything before this offset survives a crash, in the segments or in the directory's journal.
    pub fn synced_offset(&self) -> Offset {
        self.flushed_offset().max(self.journaled.end.load(Ordering::Acquire))
    }

    /// The segments themselves are fsynced up to this offset.
    pub(crate) fn flushed_offset(&self) -> Offset {
        self.synced.load(Ordering::Acquire)
    }

    /// Raises the high watermark, clamped between log start and log end. Returns true if it rose. Only a truncation
    /// lowers it.
    pub fn advance_high_watermark(&self, offset: Offset) -> bool {
        // Check without the lock first, and again under it.
        if offset <= self.high_watermark() {
            return false;
        }
        self.publish(|state, _| {
            let offset = offset.clamp(state.log_start, state.end.offset);
            if offset <= state.high_watermark.offset {
                return false;
            }
            state.high_watermark = state.mark(offset);
            true
        })
    }

    /// Changes the published state. Readers wait for `change`, so it must be short and do no I/O.
    #[inline]
    fn publish<T>(&self, change: impl FnOnce(&mut LogState, &mut Transactions) -> T) -> T {
        self.state.change(|state, transactions| {
            let result = change(state, transactions);
            // A truncation lowers the synced offset before it publishes the new log end.
            debug_assert!(self.synced_offset() <= state.end.offset, "the synced offset is above the log end");
            result
        })
    }

    /// The producers, for DescribeProducers.
    pub fn active_producers(&self) -> Result<Vec<ActiveProducer>, StorageError> {
        // A log without segments has no producers, and opening it for writing would create its files.
        if self.segment_count() == 0 {
            return Ok(Vec::new());
        }
        self.with_writer(|open| Ok(open.producers.active()))
    }

    /// Returns true if the producer has an open transaction with this epoch in this log.
    pub fn has_open_transaction(&self, producer_id: i64, epoch: i16) -> Result<bool, StorageError> {
        // A log without segments has no producers, and opening it for writing would create its files.
        if self.segment_count() == 0 {
            return Ok(false);
        }
        self.with_writer(|open| Ok(open.producers.has_open_transaction(producer_id, epoch)))
    }

    /// Starts verifying that a producer's transaction includes this partition. Pass the guard to the append once the
    /// coordinator has confirmed it. Returns `None` if the transaction is already open here and needs no verification.
    /// `sequence` is the first sequence number of the batch. `supports_epoch_bump` is true for a producer that gets a
    /// new epoch with each transaction (transaction version 2).
    pub fn begin_verification(
        &self,
        producer_id: i64,
        epoch: i16,
        sequence: i32,
        supports_epoch_bump: bool,
    ) -> Result<Option<VerificationGuard>, StorageError> {
        let now = self.monotonic_ms();
        // Queued appends need not be written first: their batches are already in the producer state.
        let mut writer = self.lock_writer();
        // Remember a rejection, so that the producer's next batch is not accepted ahead of this one.
        let on_error = |error: &StorageError| self.record_rejection(producer_id, sequence, error);
        let open = self.opened_with_queue(&mut writer).inspect_err(on_error)?;
        // An unknown producer is rejected if there is no memory for it, or if it may have an earlier rejected batch.
        self.admit_producer(open, &self.options.load().memory, producer_id, sequence).inspect_err(on_error)?;
        let guard = open.producers.begin_verification(producer_id, epoch, sequence, supports_epoch_bump, now);
        // The producer state may have grown, so this updates the log's part of the shared memory counters.
        self.count_memory(open);
        Ok(guard)
    }

    /// The clock for a producer's idle time. A jump of the wall clock would expire producers that are still retrying.
    fn monotonic_ms(&self) -> i64 {
        self.clock.monotonic().as_millis() as i64
    }

    /// Expires producers that were idle for `producer.id.expiration.ms`. Call it periodically: idleness is detected
    /// from one call to the next.
    pub fn expire_producers(&self) {
        // Without an idle limit of the caller's, only the configured one applies.
        self.expire_producers_after(i64::MAX);
    }

    /// Like [`Log::expire_producers`], and also expires producers that were idle for `idle_ms`.
    pub fn expire_producers_after(&self, idle_ms: i64) {
        let now = self.monotonic_ms();
        let options = self.options.load();
        let expired_before = now.saturating_sub(idle_ms.min(options.producer_id_expiration_ms));
        let mut writer = self.lock_writer();
        if let Some(open) = writer.opened() {
            open.producers.expire(now, expired_before);
            self.count_memory(open);
            self.producer_count.store(open.producers.len(), Ordering::Relaxed);
        } else if let Some(idle) = writer.idle() {
            // An idle log has closed its files but kept its producers. It has no index in memory.
            idle.producers.expire(now, expired_before);
            let index_bytes = 0;
            self.count(&mut idle.counted, &idle.producers, index_bytes);
            self.producer_count.store(idle.producers.len(), Ordering::Relaxed);
        }
    }

    /// The number of idempotent producers in the producer state; 0 before the first write.
    pub fn producer_count(&self) -> usize {
        self.producer_count.load(Ordering::Relaxed)
    }

    /// Closes the files of fsynced segments. The next read reopens them. Other files stay open, because the kernel
    /// reports a failed writeback only on an open file.
    pub fn release_files(&self) {
        let synced = self.flushed_offset();
        let state = self.state.load();
        let ends = state.segments.iter().skip(1).map(|next| next.base_offset).chain([state.end.offset]);
        for (segment, _) in state.segments.iter().zip(ends).filter(|(_, end)| *end <= synced) {
            segment.release();
        }
    }
}

#[cfg(test)]
mod crash_tests;
#[cfg(test)]
mod model_tests;
#[cfg(test)]
mod tests;
