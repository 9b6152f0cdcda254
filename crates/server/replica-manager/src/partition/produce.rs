//! A leader's appends: the batches of producers, and those of this broker's coordinators.
//!
//! [`Partition::queue`] validates a batch, checks the role and assigns offsets. [`Partition::write_queued`] then writes
//! all queued batches, so the requests that arrive together on a connection cost one write for each partition.
//!
//! The *write gate* is the partition's lock for each append and each change of role.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use batch::{
    BatchError, BatchView, Compression, Header, ProduceRules, SchemaScan, ValidatedBatch, validate_produce_scanning,
};
use bytes::Bytes;
use parking_lot::MutexGuard;
use replication::Leader;
use storage::{Append, Origin, Queued, StorageError, VerificationGuard};
use types::{ErrorCode, LeaderEpoch, Offset, TimestampMs};

use super::{AppendError, Partition, Precedence, Role, Term};
use crate::memory::WorkScheduler;
use crate::metrics::Conversion;
use crate::schemas::SchemaRules;

/// Validating a batch of this size costs about as much as checking the role a second time.
const SMALL_BATCH_BYTES: usize = 1024;

/// What the topic's configuration says about appends.
#[derive(Clone, Debug)]
pub struct TopicRules {
    pub produce: ProduceRules,
    pub min_in_sync: usize,
    /// Records may be deleted by request.
    pub deletes: bool,
    /// `None` without schema validation.
    pub schemas: Option<Arc<SchemaRules>>,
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
pub struct AppendedBatch {
    pub term: Term,
    pub base_offset: Offset,
    /// The offset after the last record.
    pub end_offset: Offset,
    pub log_append_time_ms: TimestampMs,
    pub log_start_offset: Offset,
    pub records: i32,
    /// The records were recompressed, for the topic's `compression.type`.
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
    #[inline]
    pub fn own_bytes(&self) -> usize {
        if self.repacked { self.size } else { 0 }
    }

    /// What the recompression cost, if the topic has its own `compression.type`.
    #[inline]
    pub fn conversion(&self) -> Option<Conversion> {
        self.conversion
    }

    /// The batch's position in the log, or the error of its write. Call it after [`Partition::write_queued`].
    #[inline]
    pub fn written(self) -> Result<AppendedBatch, AppendError> {
        let info = self.queued.written()?;
        Ok(AppendedBatch {
            term: self.term,
            base_offset: info.base_offset,
            end_offset: info.last_offset + 1,
            log_append_time_ms: info.log_append_time_ms,
            log_start_offset: info.log_start_offset,
            // The retry of a batch that the log already has adds no records.
            records: if info.duplicate { 0 } else { self.records },
            repacked: self.repacked,
        })
    }
}

impl Partition {
    /// Queues a producer's batch. [`Partition::write_queued`] must follow. A transaction's first batch needs the guard
    /// from `begin_verification`. `work` limits the memory that decompression may take.
    ///
    /// After `SchemaError::Unknown`, the caller must look the schemas up and call this again.
    #[inline]
    pub fn queue(
        &self,
        records: &Bytes,
        from: &ProduceFrom,
        work: &WorkScheduler,
        guard: Option<VerificationGuard>,
    ) -> Result<QueuedBatch, AppendError> {
        let needs_isr = from.acks == -1;
        // The role, and with `acks=all` the size of the ISR, are checked under the write gate. This earlier check only
        // spares a long validation.
        if records.len() > SMALL_BATCH_BYTES {
            self.check_role_early(records, needs_isr)?;
        }

        let rules = self.rules.load();
        // A recompression is timed only if the topic has its own `compression.type`. Otherwise only a batch with wrong
        // offsets is recompressed, which does not justify reading the clock for every batch.
        let began = rules.produce.compression.is_some().then(|| self.context.clock.monotonic());
        let batch = match &rules.schemas {
            // The first attempt has the memory limit that every thread may use at once. `None` means that no schema ids
            // are scanned.
            None => match validate(records, &rules, from, work, work.small_limit().decompressed_bytes(), None) {
                Ok(batch) => batch,
                Err(error) => self.validate_again(error, records, &rules, from, work, None)?,
            },
            Some(schemas) => self.validate_with_schemas(schemas, records, &rules, from, work)?,
        };
        let conversion = began.filter(|_| batch.is_repacked()).map(|began| Conversion {
            took: self.context.clock.monotonic().saturating_sub(began),
            bytes: batch.size(),
        });

        // The leader epoch is set under the write gate. `Origin::Client` makes the log run all its checks, including
        // that of the sequence numbers.
        let mut append = Append { batch, leader_epoch: types::NO_EPOCH, origin: Origin::Client, guard };
        // A term is an unbroken period in which this broker leads. A producer's batch is not bound to one.
        let any_term = None;
        self.queue_batch(any_term, needs_isr, &mut append, conversion)
    }

    /// Validates a batch as `queue` does, and also checks the schema ids of its records.
    #[inline(never)]
    fn validate_with_schemas(
        &self,
        schemas: &Arc<SchemaRules>,
        records: &Bytes,
        rules: &TopicRules,
        from: &ProduceFrom,
        work: &WorkScheduler,
    ) -> Result<ValidatedBatch, AppendError> {
        // The outer error is that of the batch itself, and `checked` has the result for its schema ids.
        let checked = schemas.validate(from.now_ms, |scan| {
            validate(records, rules, from, work, work.small_limit().decompressed_bytes(), Some(scan))
                .or_else(|error| self.validate_again(error, records, rules, from, work, Some(scan)))
        })?;

        checked.or_else(|error| {
            // A follower or a mirror's read-only copy returns its own error instead, so that it starts no lookup.
            self.check_role_early(records, from.acks == -1)?;
            // Only a transaction marker can pass on a read-only copy, and a producer's batch is none.
            let is_marker = false;
            self.check_writable(is_marker).inspect_err(|error| {
                if let Ok(batch) = BatchView::parse(records) {
                    self.note_unwritable(error, batch.header());
                }
            })?;
            Err(error.into())
        })
    }

    /// Handles a failed validation. A batch that decompresses to more than a thread's own limit is validated again as
    /// large work, which runs one piece at a time with a higher limit. Any other error is returned.
    #[cold]
    fn validate_again(
        &self,
        error: BatchError,
        records: &Bytes,
        rules: &TopicRules,
        from: &ProduceFrom,
        work: &WorkScheduler,
        scan: Option<&mut SchemaScan<'_>>,
    ) -> Result<ValidatedBatch, AppendError> {
        // An error of the role goes before an error of the batch.
        self.check_role_early(records, from.acks == -1)?;

        match error {
            BatchError::UnpacksTooLarge { limit } if limit == work.small_limit().decompressed_bytes() => {
                Ok(work.run_large(|| {
                    validate(records, rules, from, work, work.large_limit().decompressed_bytes(), scan)
                })?)
            }
            error => Err(error.into()),
        }
    }

    /// Fails if the role or the ISR would reject the batch now. It does not take the write gate, so success guarantees
    /// nothing.
    fn check_role_early(&self, records: &Bytes, needs_isr: bool) -> Result<(), AppendError> {
        let any_term = None;
        let Err(error) = self.term_to_append(any_term, needs_isr) else { return Ok(()) };
        if let Ok(batch) = BatchView::parse(records) {
            self.note_rejected(batch.header());
        }
        Err(error)
    }

    /// Starts to verify that a producer's transaction includes this partition. Returns `None` if the transaction is
    /// already open here, or if the verification is turned off. `producer` is its id and its epoch. With `adds`, the
    /// client uses version 2 of transactions, in which the verification also adds the partition.
    pub fn begin_verification(
        &self,
        producer: (i64, i16),
        base_sequence: i32,
        adds: bool,
    ) -> Result<Option<VerificationGuard>, ErrorCode> {
        self.check_leader(types::NO_EPOCH)?;
        // The verification can be turned off, unless it also adds the partition.
        if !adds && !self.log.options().transaction_verification {
            return Ok(None);
        }

        let begun = self.log.begin_verification(producer.0, producer.1, base_sequence, adds);
        begun.map_err(|error| error.code())
    }

    /// Keeps the later batches of a new producer from overtaking this rejected one, which the producer will retry.
    #[cold]
    fn note_rejected(&self, header: &Header) {
        self.log.record_rejected_batch(header.producer_id(), header.base_sequence());
    }

    /// Follows an error of `check_writable`. A producer retries after `NotLeader`, but not on a read-only copy.
    #[cold]
    fn note_unwritable(&self, error: &AppendError, header: &Header) {
        if matches!(error, AppendError::NotLeader) {
            self.note_rejected(header);
        }
    }

    /// Queues a batch in the current leader epoch, if this broker leads in the given term, or in any.
    #[inline(always)]
    fn queue_batch(
        &self,
        term: Option<Term>,
        needs_isr: bool,
        append: &mut Append,
        conversion: Option<Conversion>,
    ) -> Result<QueuedBatch, AppendError> {
        // Other brokers have taken over, but this broker's metadata does not show that.
        if self.context.activity.is_replaced.load(Ordering::Relaxed) && self.log.is_slow() {
            // The batch would wait for a disk that hangs, and its producer would not look for the new leader.
            self.note_rejected(append.batch.header());
            return Err(AppendError::NotLeader);
        }
        let (term, queued) = self.queue_as_leader(term, needs_isr, append)?;

        let batch = &append.batch;
        self.count_written(batch.size());
        Ok(QueuedBatch {
            term,
            queued,
            records: batch.header().count(),
            repacked: batch.is_repacked(),
            size: batch.size(),
            conversion,
        })
    }

    /// Checks the role and queues the batch, both under the write gate. Returns the term that the batch belongs to.
    #[inline]
    fn queue_as_leader(
        &self,
        term: Option<Term>,
        needs_isr: bool,
        append: &mut Append,
    ) -> Result<(Term, Queued), AppendError> {
        // A change of role takes the gate too, so the role holds until the batch is queued.
        let _gate = self.lock_write_gate();
        let header = append.batch.header();
        let (term, epoch) = self.term_to_append(term, needs_isr).inspect_err(|_| self.note_rejected(header))?;
        // A diskless topic rejects batches while its uploads are too far behind.
        self.admit_bytes(append.batch.size()).inspect_err(|_| self.note_rejected(header))?;
        // A mirror's read-only copy rejects local batches, except for the marker of an open local transaction.
        self.check_writable(header.is_control()).inspect_err(|error| self.note_unwritable(error, header))?;

        append.leader_epoch = epoch;
        Ok((term, self.log.queue(append).map_err(|error| self.rejection(error))?))
    }

    /// The error for a batch that the log has rejected. A leader that may have been replaced cannot judge a sequence
    /// number: its successor may have the missing batches and this one, which the producer would then write twice.
    #[cold]
    fn rejection(&self, error: StorageError) -> AppendError {
        match error {
            StorageError::OutOfOrderSequence { .. } if !self.is_sure_to_lead() => {
                static LINES: observe::RateLimitedLog = observe::RateLimitedLog::new();
                LINES.log(self.context.clock.monotonic(), |left_out| {
                    tracing::warn!(
                        target: "replication", partition = %self, %error, left_out,
                        "a producer must retry, because this broker cannot confirm that it still leads; run `vltava cluster health`"
                    );
                });
                AppendError::NotLeader
            }
            error => error.into(),
        }
    }

    /// Writes the queued batches of all connections. `readers` counts the fetches that this wakes, which run before the
    /// produce response is sent.
    pub fn write_queued(&self, readers: &Precedence) {
        self.write_log();
        self.log_has_grown(readers);
    }

    /// Only writes the queued batches. [`Partition::log_has_grown`] must follow.
    pub fn write_log(&self) {
        self.log.write_queued();
    }

    /// Runs work that uses the log's disk. If that is slow, this worker's other tasks continue on another thread.
    /// Each write to the log does so by itself, but one hand-off costs less than many.
    pub fn block_if_slow<T>(&self, work: impl FnOnce() -> T) -> T {
        if self.log.is_slow() { tasks::block_in_place(work) } else { work() }
    }

    /// The gate's holder may be waiting for the disk, so a worker hands off its other tasks before it waits long.
    #[inline]
    pub fn lock_write_gate(&self) -> MutexGuard<'_, ()> {
        self.log.lock_cooperatively(&self.write_gate)
    }

    /// The largest batch that the topic's configuration allows, and its `compression.type` unless that is `producer`.
    pub fn batch_rules(&self) -> (usize, Option<Compression>) {
        let rules = &self.rules.load().produce;
        (rules.max_message_bytes.min(self.log.options().segment_bytes as usize), rules.compression)
    }

    /// Appends and writes a batch that this broker made itself. With a term, it fails unless that term still lasts. A
    /// coordinator names its term, and a transaction marker goes into any.
    pub fn append_own(
        &self,
        term: Option<Term>,
        batch: &Bytes,
        origin: Origin,
        guard: Option<VerificationGuard>,
    ) -> Result<AppendedBatch, AppendError> {
        let batch = ValidatedBatch::trusted(batch)?;
        let mut append = Append { batch, leader_epoch: types::NO_EPOCH, origin, guard };

        // As with `acks=all`, the append fails if the ISR is below `min.insync.replicas`.
        let needs_isr = true;
        let no_conversion = None;
        let queued = self.queue_batch(term, needs_isr, &mut append, no_conversion)?;
        self.write_queued(&Precedence::default());
        queued.written()
    }

    /// The term and the leader epoch in which a batch would be appended now.
    /// A term is an unbroken period in which this broker leads. With `Some`, the append must fall into that term.
    #[inline(always)]
    pub fn term_to_append(&self, term: Option<Term>, needs_isr: bool) -> Result<(Term, LeaderEpoch), AppendError> {
        match &*self.role.lock() {
            Role::Follower { .. } => Err(AppendError::NotLeader),
            Role::Leader(current, _) if term.is_some_and(|term| term != *current) => Err(AppendError::NotLeader),
            Role::Leader(_, leader) if needs_isr && !leader.has_enough_in_sync() => Err(not_enough(leader)),
            // A leader that may have been replaced rejects the write. A coordinator, which names its term, is exempt.
            Role::Leader(_, leader) if term.is_none() && !self.has_append_lease(leader, needs_isr) => {
                Err(AppendError::NotLeader)
            }
            Role::Leader(current, leader) => Ok((*current, leader.epoch())),
        }
    }
}

/// Validates a batch by the rules of its topic and its request. `max_unpacked_bytes` limits the decompressed bytes that
/// are in memory at once. A batch that needs no recompression is streamed, and may decompress up to the large limit.
#[inline]
fn validate(
    records: &Bytes,
    rules: &TopicRules,
    from: &ProduceFrom,
    work: &WorkScheduler,
    max_unpacked_bytes: u64,
    scan: Option<&mut SchemaScan<'_>>,
) -> Result<ValidatedBatch, BatchError> {
    let rules = ProduceRules { allow_zstd: from.allows_zstd, max_unpacked_bytes, ..rules.produce.clone() };
    validate_produce_scanning(records, &rules, from.now_ms, work.large_limit().decompressed_bytes(), scan)
}

#[cold]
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
