//! A leader's appends. [`Log::queue`] checks a batch and assigns its offsets, [`Log::write_queued`] writes all queued
//! batches (`group`), and [`Queued::written`] returns the result. `replicate` appends batches that already have
//! offsets.

use batch::{Header, TimestampType};
use thread_handover::{Outcome, WriteTicket};
use types::{LeaderEpoch, NO_TIMESTAMP, Offset};

use super::group::Source;
use super::writer::OpenLog;
use super::{Append, AppendInfo, Log, LogOptions, Origin};
use crate::error::StorageError;

/// A batch that has been assigned offsets and is waiting to be written.
#[derive(Debug)]
#[must_use]
pub struct Queued {
    info: AppendInfo,
    /// `None` for a duplicate of a batch that is already written.
    /// The ticket gives the outcome of the write that includes the batch.
    ticket: Option<WriteTicket<StorageError>>,
}

impl Queued {
    /// Returns the result of the append. Call it after [`Log::write_queued`] has returned.
    #[inline]
    pub fn written(self) -> Result<AppendInfo, StorageError> {
        if self.ticket.as_ref().is_none_or(WriteTicket::is_written) { Ok(self.info) } else { self.unwritten() }
    }

    /// The result of a batch whose write has failed or has not happened.
    #[cold]
    fn unwritten(&self) -> Result<AppendInfo, StorageError> {
        let reason = match self.ticket.as_ref().map(WriteTicket::outcome) {
            None | Some(Outcome::Written) => return Ok(self.info),
            Some(Outcome::Failed(error)) => return Err(error),
            Some(Outcome::Abandoned) => "the log was closed before the batch was written".into(),
            Some(Outcome::Pending) => format!("the batch at offset {} was never written", self.info.base_offset).into(),
        };
        Err(StorageError::Offline { reason })
    }
}

impl Log {
    /// Assigns offsets to a batch and queues it. The caller must call [`Log::write_queued`] soon, which writes it
    /// together with all other batches that are queued by then.
    pub fn queue(&self, append: &Append) -> Result<Queued, StorageError> {
        let mut writer = self.lock_writer();
        // The origin, such as a client or a coordinator, decides how much disk space and how many file descriptors must
        // be left.
        let opened = self.opened_for(&mut writer, append.origin);
        let queued = opened.and_then(|(open, options)| self.queue_batch(open, append, options));

        // If the error is a lack of resources, the log rejects a new producer's later batches until this one arrives
        // again. This runs under the lock, so that the producer's next batch cannot be appended ahead of this one.
        if let Err(error) = &queued {
            self.record_failed_batch(append.batch.header(), error);
        }
        queued
    }

    /// Writes the queued batches. [`Queued::written`] returns the results.
    pub fn write_queued(&self) {
        if let Some((open, options)) = self.lock_writer().opened_with_options() {
            self.write_queue(open, options);
        }
    }

    /// Returns true if the queue is empty. Returns false if another thread holds the writer's lock.
    pub fn is_written(&self) -> bool {
        self.writer.try_lock().is_some_and(|mut writer| writer.opened().is_none_or(|open| open.queue.is_empty()))
    }

    /// Appends one batch.
    pub fn append(&self, append: Append) -> Result<AppendInfo, StorageError> {
        match self.append_all(std::slice::from_ref(&append)).pop() {
            Some(result) => result,
            None => unreachable!("one batch has one result"),
        }
    }

    /// Appends batches in order, in one write if they fit into one segment. Each has its own result: a rejected batch
    /// does not affect the others, and a failed write fails all of its batches.
    pub fn append_all(&self, appends: &[Append]) -> Vec<Result<AppendInfo, StorageError>> {
        let mut writer = self.lock_writer();
        let reject = |append: &Append, error: StorageError| {
            self.record_failed_batch(append.batch.header(), &error);
            error
        };
        // This opens the log and writes the batches that are queued already. It does not check the free space, which
        // the loop does for each batch's origin.
        let (open, options) = match self.opened_and_written(&mut writer) {
            Ok(opened) => opened,
            Err(error) => return appends.iter().map(|append| Err(reject(append, error.clone()))).collect(),
        };

        let mut results = Vec::with_capacity(appends.len());
        for append in appends {
            let queued = self.check_space_for(append.origin).and_then(|()| self.queue_batch(open, append, options));
            results.push(queued.map_err(|error| reject(append, error)));
        }

        self.write_queue(open, options);
        results.into_iter().map(|queued| queued.and_then(Queued::written)).collect()
    }

    /// Checks a batch, assigns its offsets and adds it to the write queue. A duplicate gets the offsets of its
    /// original. `open` has the active segment, the producer state and the queue, under the writer's lock.
    fn queue_batch(&self, open: &mut OpenLog, append: &Append, options: &LogOptions) -> Result<Queued, StorageError> {
        let size = append.batch.size();
        if size > options.segment_bytes as usize {
            return Err(StorageError::BatchTooLarge { size, segment_bytes: options.segment_bytes });
        }
        if let Some(info) = self.find_duplicate(open, append) {
            // The original may itself be queued, and must not be acknowledged before it is written. So the duplicate
            // shares the outcome of any pending write.
            let ticket = (!open.queue.is_empty()).then(|| open.queue.ticket());
            return Ok(Queued { info, ticket });
        }

        // The log's end offset and epoch do not include the queued batches yet.
        let (next_offset, latest_epoch) = match open.queue.batches().last() {
            Some(last) => (last.header.next_offset(), Some(last.header.leader_epoch())),
            None => (self.log_end_offset(), self.latest_epoch()),
        };
        check_epoch_not_stale(append, latest_epoch)?;
        let mut header = assign_offsets(append, next_offset)?;
        if self.must_roll(open, options, &header, open.next_position()) {
            header = self.roll_for(open, append, options)?;
        }

        // This check must follow the roll, which writes the queue. If that write failed, the producers that it would
        // have added are unknown again.
        if header.has_producer_id() {
            self.check_producer(open, &header, append, options)?;
        }
        let body = append.batch.body();
        // `enqueue` applies the batch to the producer state, which checks the sequence number. It reads the body at
        // once, and keeps the clone, which shares the same bytes, until the write.
        open.enqueue(&header, body, Some(body.clone()), append.origin, options)?;

        let queued = Queued { info: self.append_info(&header), ticket: Some(open.queue.ticket()) };
        if open.is_queue_full() {
            // The queue has reached its limit on bytes or batches, so it is written at once. `Source::Queue` takes the
            // bytes from the queued batches. An error reaches the caller through the ticket.
            let _ = self.write_group(open, Source::Queue, options);
        }
        Ok(queued)
    }

    /// Returns the offsets of the original batch if this is an idempotent producer's retry.
    fn find_duplicate(&self, open: &OpenLog, append: &Append) -> Option<AppendInfo> {
        if append.origin != Origin::Client || !append.batch.header().has_producer_id() {
            return None;
        }
        let original = open.producers.duplicate(append.batch.header())?;
        Some(AppendInfo {
            base_offset: original.first_offset(),
            last_offset: original.last_offset,
            log_append_time_ms: original.timestamp,
            log_start_offset: self.log_start_offset(),
            duplicate: true,
        })
    }

    /// Rejects a new producer that the log cannot admit, and a transaction that its coordinator has not verified.
    fn check_producer(
        &self,
        open: &OpenLog,
        header: &Header,
        append: &Append,
        options: &LogOptions,
    ) -> Result<(), StorageError> {
        if append.origin == Origin::Client {
            self.admit_producer(open, &options.memory, header.producer_id(), header.base_sequence())?;
        }
        if options.transaction_verification && matches!(append.origin, Origin::Client | Origin::Coordinator { .. }) {
            // The guard is the proof of the verification, which the transaction's first batch needs.
            open.producers.check_verified(header, append.guard)?;
        }
        Ok(())
    }

    /// Writes the queue and rolls a segment. Returns the batch's header with its offsets in the new segment.
    #[cold]
    fn roll_for(&self, open: &mut OpenLog, append: &Append, options: &LogOptions) -> Result<Header, StorageError> {
        self.write_queue(open, options);

        // A failed write has freed its offsets, and may have left the segment empty.
        let next_offset = self.log_end_offset();
        let header = assign_offsets(append, next_offset)?;
        // An empty segment is reused, unless the offsets are too far from its base for its indexes.
        if open.active.size > 0 || open.active.overflows_relative_offset(&header) {
            // That write may have taken the directory offline.
            self.dir.check()?;
            self.roll_at(open, next_offset)?;
        }
        Ok(header)
    }

    #[inline]
    pub(super) fn append_info(&self, header: &Header) -> AppendInfo {
        AppendInfo {
            base_offset: header.base_offset(),
            last_offset: header.last_offset(),
            log_append_time_ms: match header.timestamp_type() {
                TimestampType::LogAppendTime => header.max_timestamp(),
                TimestampType::CreateTime => NO_TIMESTAMP,
            },
            log_start_offset: self.log_start_offset(),
            duplicate: false,
        }
    }
}

/// The leader may have changed between accepting the batch and taking the writer's lock.
/// The metadata log is exempt, because `assign_offsets` checks the epoch that the quorum has put into its batches.
#[inline]
fn check_epoch_not_stale(append: &Append, latest: Option<LeaderEpoch>) -> Result<(), StorageError> {
    let epoch = append.leader_epoch;
    match latest {
        Some(latest) if epoch < latest && append.origin != Origin::RaftLeader => {
            Err(StorageError::StaleLeaderEpoch { epoch, latest })
        }
        _ => Ok(()),
    }
}

/// The header that the batch gets in the log.
#[inline]
fn assign_offsets(append: &Append, next_offset: Offset) -> Result<Header, StorageError> {
    let mut header = *append.batch.header();
    if append.origin != Origin::RaftLeader {
        header.set_base_offset(next_offset);
        header.set_leader_epoch(append.leader_epoch);
        return Ok(header);
    }

    // The quorum assigns offsets itself.
    check_epoch(&header, append.leader_epoch)?;
    if header.base_offset() != next_offset {
        return Err(unexpected_offset(&header, next_offset));
    }
    Ok(header)
}

pub(super) fn check_epoch(header: &Header, expected: LeaderEpoch) -> Result<(), StorageError> {
    let batch = header.leader_epoch();
    if batch == expected { Ok(()) } else { Err(StorageError::UnexpectedEpoch { batch, expected }) }
}

pub(super) fn unexpected_offset(header: &Header, log_end: Offset) -> StorageError {
    StorageError::UnexpectedOffset { first: header.base_offset(), last: header.last_offset(), log_end }
}
