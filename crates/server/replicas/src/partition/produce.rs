//! Appending: what a producer sends, and what this node's own coordinators write.
//!
//! Batches are queued first and written by `write_queued`: requests that arrive together on a connection cost one write a partition.

use std::sync::atomic::Ordering;
use std::time::Duration;

use batch::{BatchError, BatchView, Compression, ProduceRules, ValidatedBatch, validate_produce_streaming};
use bytes::Bytes;
use parking_lot::MutexGuard;
use replication::Leader;
use storage::{Append, Origin, Queued, VerificationGuard};
use types::{ErrorCode, LeaderEpoch, Offset, TimestampMs};

use super::{AppendError, Partition, Precedence, Role, Term};
use crate::memory::Work;
use crate::metrics::Conversion;

/// Validating a batch of this size costs about as much as checking the role a second time.
const SMALL_BATCH_BYTES: usize = 1024;

/// What the topic's configuration says about appends.
#[derive(Clone, Debug)]
pub struct TopicRules {
    pub produce: ProduceRules,
    pub min_in_sync: usize,
    /// Records may be deleted by request.
    pub deletes: bool,
}

/// What the request says about an append.
#[derive(Clone, Copy, Debug)]
pub struct ProduceFrom {
    pub acks: i16,
    pub allows_zstd: bool,
    pub now_ms: TimestampMs,
}

/// Where records were appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Appended {
    pub term: Term,
    pub base_offset: Offset,
    /// Behind the last record.
    pub end_offset: Offset,
    pub log_append_time_ms: TimestampMs,
    pub log_start_offset: Offset,
    pub records: i32,
    /// The records were packed anew, for the topic's compression.
    pub repacked: bool,
}

/// A batch that waits to be written with others.
#[must_use]
pub struct QueuedBatch {
    term: Term,
    queued: Queued,
    records: i32,
    repacked: bool,
    size: usize,
    conversion: Option<Conversion>,
}

impl QueuedBatch {
    /// The memory that it holds beside the request's until it is written.
    pub fn own_bytes(&self) -> usize {
        if self.repacked { self.size } else { 0 }
    }

    /// What it cost to pack the records anew, where the topic has a compression of its own.
    pub fn conversion(&self) -> Option<Conversion> {
        self.conversion
    }

    /// Where it is, after [`Partition::write_queued`].
    pub fn written(self) -> Result<Appended, AppendError> {
        let info = self.queued.written()?;
        Ok(Appended {
            term: self.term,
            base_offset: info.base_offset,
            end_offset: info.last_offset + 1,
            log_append_time_ms: info.log_append_time_ms,
            log_start_offset: info.log_start_offset,
            records: if info.duplicate { 0 } else { self.records },
            repacked: self.repacked,
        })
    }
}

impl Partition {
    /// Takes in what a client sent; [`Partition::write_queued`] must follow. The first batch of a transaction needs a guard.
    pub fn queue(
        &self,
        records: &Bytes,
        from: &ProduceFrom,
        work: &Work,
        guard: Option<VerificationGuard>,
    ) -> Result<QueuedBatch, AppendError> {
        let needs_isr = from.acks == -1;
        // The role is checked under the write gate. An earlier check only spares a long validation, and goes before its errors.
        let check_role = || self.term_to_append(None, needs_isr).inspect_err(|_| self.note_rejected(records));
        if records.len() > SMALL_BATCH_BYTES {
            check_role()?;
        }
        let rules = self.rules.load();
        // Others are packed anew only where their producer has counted wrongly: for those nobody looks at the clock.
        let began = rules.produce.compression.is_some().then(|| self.context.clock.monotonic());
        let validate = |max_unpacked_bytes| {
            let rules = ProduceRules { allow_zstd: from.allows_zstd, max_unpacked_bytes, ..rules.produce.clone() };
            validate_produce_streaming(records, &rules, from.now_ms, work.large().unpacked())
        };
        let batch = match validate(work.usual().unpacked()) {
            Ok(batch) => batch,
            Err(BatchError::UnpacksTooLarge { limit }) if limit == work.usual().unpacked() => {
                check_role()?;
                work.in_turn(|| validate(work.large().unpacked()))?
            }
            Err(error) => return check_role().and(Err(error.into())),
        };
        let conversion = began.filter(|_| batch.is_repacked()).map(|began| Conversion {
            took: self.context.clock.monotonic().saturating_sub(began),
            bytes: batch.size(),
        });
        let queued =
            self.queue_batch(None, needs_isr, Append { guard, ..Append::from_client(batch, types::NO_EPOCH) })?;
        Ok(QueuedBatch { conversion, ..queued })
    }

    /// Begins to verify that a producer's transaction includes this partition; `None` where it is open here already. `adds`
    /// says that the client speaks version 2 of transactions, where the question adds the partition.
    pub fn begin_verification(
        &self,
        producer: (i64, i16),
        base_sequence: i32,
        adds: bool,
    ) -> Result<Option<VerificationGuard>, ErrorCode> {
        self.check_leader(types::NO_EPOCH)?;
        // Without verification nobody is asked, except where asking is what adds the partition.
        if !adds && !self.log.options().transaction_verification {
            return Ok(None);
        }
        let begun = self.block_if_slow(|| self.log.begin_verification(producer.0, producer.1, base_sequence, adds));
        begun.map_err(|error| error.code())
    }

    /// Keeps the later batches of a new producer from overtaking this rejected one, which the producer will retry.
    fn note_rejected(&self, records: &Bytes) {
        if let Ok(batch) = BatchView::parse(records) {
            self.log.note_rejected_batch(batch.producer_id(), batch.base_sequence());
        }
    }

    /// Queues a batch in the current leader epoch, if this broker leads in the given term, or in any.
    fn queue_batch(&self, term: Option<Term>, needs_isr: bool, mut append: Append) -> Result<QueuedBatch, AppendError> {
        let (header, repacked, size) = (*append.batch.header(), append.batch.is_repacked(), append.batch.size());
        // The batch would wait for a disk that hangs, and its producer would not look for the new leader.
        if self.context.activity.is_replaced.load(Ordering::Relaxed) && self.log.is_slow() {
            self.log.note_rejected_batch(header.producer_id(), header.base_sequence());
            return Err(AppendError::NotLeader);
        }
        self.block_if_slow(|| {
            let _gate = self.lock_write_gate();
            let led = self.term_to_append(term, needs_isr).and_then(|led| self.admit_bytes(size).map(|()| led));
            let (term, epoch) =
                led.inspect_err(|_| self.log.note_rejected_batch(header.producer_id(), header.base_sequence()))?;
            self.check_writable(header.is_control())?;
            append.leader_epoch = epoch;
            let queued = self.log.queue(&append)?;
            Ok(QueuedBatch { term, queued, records: header.count(), repacked, size, conversion: None })
        })
    }

    /// Writes what is queued, whoever queued it; the high watermark may move, and those who wait for that go first.
    pub fn write_queued(&self, readers: &Precedence) {
        self.write_log();
        self.log_has_grown(readers);
    }

    /// The write alone; [`Partition::log_has_grown`] must follow.
    pub fn write_log(&self) {
        // A large batch was written when it was queued: no second thread is woken for nothing.
        if !(self.log.is_slow() && self.log.is_written()) {
            self.block_if_slow(|| self.log.write_queued());
        }
    }

    /// Runs work that writes to the log, or waits for a writer. Linux pauses a writer for up to 200 ms when too many
    /// pages are dirty. If that is likely, this worker's other tasks continue on another thread.
    pub fn block_if_slow<T>(&self, work: impl FnOnce() -> T) -> T {
        if self.log.is_slow() { tasks::block_in_place(work) } else { work() }
    }

    /// The gate's holder may be waiting for the disk, so a worker hands off its other tasks before it waits long.
    pub fn lock_write_gate(&self) -> MutexGuard<'_, ()> {
        self.write_gate
            .try_lock_for(Duration::from_millis(1))
            .unwrap_or_else(|| tasks::block_in_place(|| self.write_gate.lock()))
    }

    /// The largest batch that the topic's configuration allows, and its `compression.type` unless that is `producer`.
    pub fn batch_rules(&self) -> (usize, Option<Compression>) {
        let rules = &self.rules.load().produce;
        (rules.max_message_bytes.min(self.log.options().segment_bytes as usize), rules.compression)
    }

    /// Appends a batch that this broker made itself. A coordinator names its term; a marker goes into any.
    pub fn append_own(
        &self,
        term: Option<Term>,
        batch: &Bytes,
        origin: Origin,
        guard: Option<VerificationGuard>,
    ) -> Result<Appended, AppendError> {
        let append = Append { batch: ValidatedBatch::trusted(batch)?, leader_epoch: types::NO_EPOCH, origin, guard };
        let queued = self.queue_batch(term, true, append)?;
        self.write_queued(&Precedence::default());
        queued.written()
    }

    /// The term and the leader epoch in which a batch would be appended now.
    pub fn term_to_append(&self, term: Option<Term>, needs_isr: bool) -> Result<(Term, LeaderEpoch), AppendError> {
        match &*self.role.lock() {
            Role::Follower { .. } => Err(AppendError::NotLeader),
            Role::Leader(current, _) if term.is_some_and(|term| term != *current) => Err(AppendError::NotLeader),
            Role::Leader(_, leader) if needs_isr && !leader.has_enough_in_sync() => Err(not_enough(leader)),
            Role::Leader(_, leader) if term.is_none() && !self.has_lease(leader, needs_isr) => {
                Err(AppendError::NotLeader)
            }
            Role::Leader(current, leader) => Ok((*current, leader.epoch())),
        }
    }
}

fn not_enough(leader: &Leader) -> AppendError {
    AppendError::NotEnoughReplicas { in_sync: leader.in_sync().len(), required: leader.required_in_sync() }
}

impl TopicRules {
    /// The compression that a topic's `compression.type` stands for.
    pub fn compression(options: &config::TopicOptions) -> Option<Compression> {
        use batch::Codec;
        use config::CompressionType;
        Some(match options.compression_type {
            CompressionType::Producer => return None,
            CompressionType::Uncompressed => Compression::NONE,
            CompressionType::Gzip => Compression::with_level(Codec::Gzip, options.compression_gzip_level),
            CompressionType::Snappy => Compression::new(Codec::Snappy),
            CompressionType::Lz4 => Compression::with_level(Codec::Lz4, options.compression_lz4_level),
            CompressionType::Zstd => Compression::with_level(Codec::Zstd, options.compression_zstd_level),
        })
    }
}
