//! Group commit: all queued batches go to the segment in one write, and become visible only when all are written.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::sync::atomic::Ordering;

use batch::{EndTransactionMarker, Header, first_record};
use bytes::Bytes;
use runtime::{Disk, File};
use types::{Offset, canary};

use super::memory::Counted;
use super::state::{BatchEnd, FilePosition, Mark, Transactions};
use super::tail::{MAX_CACHED_WRITE, Tail};
use super::writer::OpenLog;
use super::{Log, Origin};
use crate::error::StorageError;
use crate::format::journal::BatchId;
use crate::format::padding;
use crate::format::txn_index::AbortedTransaction;
use crate::options::LogOptions;
use crate::producers::{Applied, Undo};

/// A queue of this size is written at once, while the validated bytes are still in the CPU cache.
const MAX_QUEUED_BYTES: u64 = 128 * 1024;
/// A queue of this many batches is written at once, because one system call accepts no more buffers.
const MAX_QUEUED_BATCHES: usize = 512;
/// A write of up to this many batches keeps its list of buffers on the stack.
const FEW_BATCHES: usize = 8;

/// The batches of the next write to the active segment.
pub(super) type WriteQueue = thread_handover::WriteQueue<PendingBatch, StorageError>;

/// A batch that has its offsets and is in the producer state, but not in the segment.
#[derive(Debug)]
pub(super) struct PendingBatch {
    pub header: Header,
    /// `None` for a batch of [`Source::Fetched`].
    body: Option<Bytes>,
    position: u64,
    /// Whether the batch starts or ends a transaction.
    applied: Applied,
    /// For a transaction marker: the last stable offset after it, without the batches that are queued later.
    last_stable: Option<Offset>,
    /// Reverts the batch's change to the producer state if the write fails.
    undo: Option<Undo>,
}

impl PendingBatch {
    /// The bytes to write.
    #[inline]
    fn pieces(&self) -> [&[u8]; 2] {
        let Some(body) = &self.body else { unreachable!("fetched batches are written from their response") };
        [self.header.as_bytes(), body]
    }

    #[inline]
    fn end_position(&self) -> u64 {
        self.position + self.header.size() as u64
    }
}

/// Where a write takes the bytes of the queued batches from.
#[derive(Clone, Copy)]
pub(super) enum Source<'r> {
    /// Each batch has a new header, and the body that its producer sent.
    Queue,
    /// The batches arrived with their offsets, so they are written in one piece.
    Fetched(&'r [u8]),
}

impl Source<'_> {
    /// Appends the bytes of the batches to the ring buffer of the tail cache, which serves readers at the log end.
    fn copy(self, batches: &[PendingBatch], ring: &mut VecDeque<u8>) {
        match self {
            Source::Queue => {
                for [header, body] in batches.iter().map(PendingBatch::pieces) {
                    ring.extend(header);
                    ring.extend(body);
                }
            }
            Source::Fetched(bytes) => ring.extend(bytes),
        }
    }
}

impl OpenLog {
    /// The position of the next batch in the active segment.
    #[inline]
    pub(super) fn next_position(&self) -> u64 {
        self.queue.batches().last().map_or(self.active.size, PendingBatch::end_position)
    }

    /// Returns true if the queue should be written without waiting for more batches.
    #[inline]
    pub(super) fn is_queue_full(&self) -> bool {
        self.next_position() - self.active.size >= MAX_QUEUED_BYTES || self.queue.batches().len() >= MAX_QUEUED_BATCHES
    }

    /// Applies a batch with its final offsets to the producer state, which checks its sequence, and queues it.
    /// A write from [`Source::Queue`] needs `shared_body`.
    #[inline]
    pub(super) fn enqueue(
        &mut self,
        header: &Header,
        body: &[u8],
        shared_body: Option<Bytes>,
        origin: Origin,
        options: &LogOptions,
    ) -> Result<(), StorageError> {
        // A batch without a producer id, or a marker that can be ignored while memory is full, leaves the state
        // unchanged.
        let (applied, undo) = if self.tracks_producer(options, header, origin) {
            let marker = end_marker(header, body)?;
            let (applied, undo) = self.producers.apply(header, marker, origin)?;
            (applied, Some(undo))
        } else {
            (Applied::Plain, None)
        };

        let last_stable = match &applied {
            Applied::Completed(completed) => Some(self.producers.last_stable_after(completed)),
            Applied::Plain | Applied::Started => None,
        };

        let position = self.next_position();
        self.queue.push(PendingBatch { header: *header, body: shared_body, position, applied, last_stable, undo });
        Ok(())
    }

    /// Fails the queued batches, and reverts their changes to the producer state.
    #[cold]
    pub(super) fn reject_queue(&mut self, error: StorageError) {
        // The changes must be reverted newest first.
        for batch in self.queue.fail(error).into_iter().rev() {
            if let Some(undo) = batch.undo {
                self.producers.undo(undo);
            }
        }
    }
}

impl Log {
    /// Writes the queued batches, unless the log directory has gone offline. Their tickets get the outcome.
    /// A ticket is the handle through which a request learns whether its batch was written.
    #[inline]
    pub(super) fn write_queue(&self, open: &mut OpenLog, options: &LogOptions) {
        if open.queue.is_empty() {
            return;
        }
        match self.dir.check() {
            // The tickets also get any error, so the result is not needed.
            Ok(()) => drop(self.write_group(open, Source::Queue, options)),
            Err(error) => open.reject_queue(error),
        }
    }

    /// Writes the queued batches and publishes them. After a failed write, the log is as if they had not been queued.
    pub(super) fn write_group(
        &self,
        open: &mut OpenLog,
        source: Source<'_>,
        options: &LogOptions,
    ) -> Result<(), StorageError> {
        if open.queue.is_empty() {
            return Ok(());
        }
        // If the write is likely to wait for the disk, this worker first hands its other tasks to another thread.
        if self.is_slow() {
            return Disk::block_in_place(|| self.write_and_publish(open, source, options));
        }

        // Otherwise the runtime's watchdog wakes another worker if the write blocks after all.
        runtime::watch_write(|| self.write_and_publish(open, source, options))
    }

    /// Does the work of `write_group`, and reports the outcome to the tickets.
    fn write_and_publish(
        &self,
        open: &mut OpenLog,
        source: Source<'_>,
        options: &LogOptions,
    ) -> Result<(), StorageError> {
        if let Err(error) = self.write_to_segment(open, source, options) {
            // Remember the rejections, so that a new producer's next batch is not appended ahead of its failed one.
            for batch in open.queue.batches() {
                self.record_failed_batch(&batch.header, &error);
            }
            open.reject_queue(error.clone());
            return Err(error);
        }

        // From here on the batches are part of the log, even if an index or epoch update fails.
        let result = self.update_epochs_and_aborts(open);
        self.publish_written(open, source, options);
        match &result {
            Ok(()) => open.queue.succeed(),
            // The batches stay in the producer state, because they are in the log.
            Err(error) => drop(open.queue.fail(error.clone())),
        }
        result
    }

    /// Counts a write of this length, and returns true if it belongs in the tail cache: it is small, and readers are
    /// following the log end.
    fn should_cache(&self, length: u64) -> bool {
        // Readers at the log end raise `writes_to_cache`, and each write lowers it. A race with such a reader costs at
        // most a read of the file.
        let Some(writes_left) = self.writes_to_cache.load(Ordering::Relaxed).checked_sub(1) else { return false };
        self.writes_to_cache.store(writes_left, Ordering::Relaxed);
        length <= MAX_CACHED_WRITE
    }

    /// Appends the queued batches to the active segment's file. Readers do not see them yet.
    fn write_to_segment(
        &self,
        open: &mut OpenLog,
        source: Source<'_>,
        options: &LogOptions,
    ) -> Result<(), StorageError> {
        let start = open.active.size;
        let end = open.next_position();
        // The write is timed, to predict whether the next one will block.
        let began = self.begin_write();
        // A busy log gets zeros after its last batch, which make later writes and fsyncs faster.
        let zeros = self.preallocate_and_pad(&mut open.active, end, began.time, options)?;

        let written = match source {
            Source::Queue => write_batches(&open.active.file, open.queue.batches(), zeros, start),
            Source::Fetched(bytes) => {
                debug_assert_eq!(bytes.len() as u64, end - start, "the bytes are not those of the queued batches");
                write_padded(&open.active.file, &[IoSlice::new(bytes)], zeros, start)
            }
        };
        if let Err(error) = written {
            return Err(self.truncate_failed_write(open, error));
        }

        self.end_write(&began, end - start + zeros);
        Ok(())
    }

    /// Removes the bytes that a failed write may have left in the file, and returns the error to report for the write.
    #[cold]
    fn truncate_failed_write(&self, open: &mut OpenLog, error: io::Error) -> StorageError {
        if let Err(error) = open.active.file.set_len(open.active.size) {
            // The content of the file is unknown, so the log directory goes offline.
            let error = open.active.segment.failed("truncate", error);
            self.dir.health().fail(&error);
        }
        // The truncation has also removed the padding and the preallocated blocks.
        open.active.preallocation.reset();
        let error = open.active.segment.failed("append to", error);

        // Only an fsync of the segment prevents those bytes from reappearing after a crash, so the log must stop
        // relying on fsyncs of the directory's journal. If the fsync fails, it takes the directory offline.
        let _ = self.blocking(|| self.stop_journaling());
        error
    }

    /// Updates the leader epochs and the index of aborted transactions. A failure takes the log directory offline.
    fn update_epochs_and_aborts(&self, open: &OpenLog) -> Result<(), StorageError> {
        let batches = open.queue.batches();
        let latest = self.latest_epoch();
        // An ordinary batch neither starts a leader epoch nor ends a transaction.
        let is_ordinary =
            |batch: &PendingBatch| Some(batch.header.leader_epoch()) == latest && batch.last_stable.is_none();
        if batches.iter().all(is_ordinary) {
            return Ok(());
        }

        // Both updates run even if the first one fails.
        let assigned = self.assign_epochs(batches);
        let indexed = index_aborted_transactions(open);
        assigned.and(indexed).inspect_err(|error| self.dir.health().fail(error))
    }

    /// Adds the batches' new leader epochs to the epoch cache, and writes `leader-epoch-checkpoint` unless the disk is
    /// full.
    fn assign_epochs(&self, batches: &[PendingBatch]) -> Result<(), StorageError> {
        let latest = self.latest_epoch();
        if batches.iter().all(|batch| Some(batch.header.leader_epoch()) == latest) {
            return Ok(());
        }

        // The closure returns a result, which is not needed here, and whether it has changed the epochs.
        self.change_epochs(|epochs| {
            let mut has_changed = false;
            for batch in batches {
                has_changed |= epochs.assign(batch.header.leader_epoch(), batch.header.base_offset());
            }
            ((), has_changed)
        })?;
        self.write_epochs_if_possible()
    }

    /// Indexes the batches that were just written, and makes them visible to readers.
    fn publish_written(&self, open: &mut OpenLog, source: Source<'_>, options: &LogOptions) {
        let batches = open.queue.batches();
        let (Some(first), Some(last)) = (batches.first(), batches.last()) else { return };
        let active = &mut open.active;
        let start = FilePosition { segment: active.segment.base_offset, position: active.size };
        let end = FilePosition { position: last.end_position(), ..start };
        let end_offset = last.header.next_offset();
        debug_assert_eq!(first.position, start.position, "the segment has changed under its queue");

        // `segment.ms` counts from the timestamp of the segment's first batch.
        if start.position == 0 {
            active.first_timestamp = Some(first.header.max_timestamp()).filter(|&timestamp| timestamp >= 0);
        }
        active.size = end.position;
        // The producer state records the offset up to which it has applied the log. The count lets other threads read
        // its size without the writer's lock.
        open.producers.set_end(end_offset);
        self.producer_count.store(open.producers.len(), Ordering::Relaxed);

        // The segment keeps its indexes in memory. This returns the numbers of their entries, and their memory usage.
        let positions = batches.iter().map(|batch| (batch.position, &batch.header));
        let (index_entries, index_memory) = active.segment.index_batches(positions, options.index_interval_bytes);
        active.index_entries = index_entries;

        let length = end.position - start.position;
        // With 0, the tail cache records only where the write ends, and does not call `fill`.
        let cached_bytes = if self.should_cache(length) { length as usize } else { 0 };
        // `publish` changes the state that readers see, under its lock.
        let segment_count = self.publish(|state, transactions| {
            debug_assert!(first.header.base_offset() >= state.end.offset, "an append overlaps the log");
            debug_assert!(
                state.end.location.is_none_or(|location| location == start),
                "an append is not at the log end"
            );

            // The tail cache records where each write ends. An empty one first needs the start of this write.
            if state.tail.is_empty() {
                state.tail = Tail::at(state.end.offset, start.position);
            }
            for batch in batches {
                track_transaction(transactions, batch, start.segment);
            }

            // `active.size` is the writer's own count, and this is the size that readers see.
            active.segment.set_size(end.position);
            state.end = Mark { offset: end_offset, location: Some(end) };
            // The log directory's journal, which makes appends durable without an fsync of each segment, uses this to
            // identify the last batch.
            state.last_append = Some(BatchEnd { location: end, batch: BatchId::of(&last.header) });
            let fill = |ring: &mut VecDeque<u8>| source.copy(batches, ring);
            // The high watermark tells the cache which of its older writes it may forget.
            state.tail.push(
                (end_offset, end.position),
                cached_bytes,
                fill,
                state.high_watermark.offset,
                &options.memory,
            );
            state.segments.len()
        });
        // Add the changes in this log's memory usage and segment count to the node's totals.
        Counted::update(&mut open.counted, &options.memory, &open.producers, index_memory, segment_count);
    }
}

/// Writes the batches, followed by `zeros` bytes of padding, with one system call.
fn write_batches(file: &File, batches: &[PendingBatch], zeros: u64, position: u64) -> io::Result<()> {
    let pieces = batches.iter().map(|batch| batch.pieces().map(IoSlice::new));
    if batches.len() > FEW_BATCHES {
        return write_padded(file, Vec::from_iter(pieces).as_flattened(), zeros, position);
    }

    let mut list = [[IoSlice::new(&[]); 2]; FEW_BATCHES];
    for (slot, pair) in list.iter_mut().zip(pieces) {
        *slot = pair;
    }
    write_padded(file, list[..batches.len()].as_flattened(), zeros, position)
}

/// Writes the pieces at `position`, followed by `zeros` bytes of padding.
#[inline]
fn write_padded(file: &File, pieces: &[IoSlice<'_>], zeros: u64, position: u64) -> io::Result<()> {
    if zeros == 0 {
        return file.write_all_at(pieces, position);
    }

    let mut list = pieces.to_vec();
    list.extend(padding::zeros(zeros));
    file.write_all_at(&list, position)
}

/// Adds the transactions that the queued markers abort to the active segment's transaction index.
fn index_aborted_transactions(open: &OpenLog) -> Result<(), StorageError> {
    // A canary is a deliberate bug that only tests enable.
    if canary::planted("aborted-entry-skipped") {
        return Ok(());
    }

    for batch in open.queue.batches() {
        if let Applied::Completed(completed) = batch.applied
            && completed.aborted
            && let Some(last_stable_offset) = batch.last_stable
        {
            open.active.segment.add_aborted(AbortedTransaction {
                producer_id: completed.producer_id,
                first_offset: completed.first_offset,
                last_offset: completed.last_offset,
                last_stable_offset,
            })?;
        }
    }
    Ok(())
}

/// Records the start or the end of a transaction, from which the last stable offset is derived. `segment` is the base
/// offset of the batch's segment.
fn track_transaction(transactions: &mut Transactions, batch: &PendingBatch, segment: Offset) {
    match batch.applied {
        Applied::Plain => {}
        Applied::Started => {
            transactions.begin(batch.header.base_offset(), Some(FilePosition { segment, position: batch.position }));
        }
        Applied::Completed(completed) => transactions.end(completed.first_offset, completed.last_offset),
    }
}

/// The transaction marker in a control batch, and its timestamp. Compaction may have emptied the batch.
#[inline]
pub(super) fn end_marker(header: &Header, body: &[u8]) -> Result<Option<(EndTransactionMarker, i64)>, StorageError> {
    if !header.is_control() || header.count() == 0 {
        return Ok(None);
    }

    let record = first_record(header, body)?;
    let marker = EndTransactionMarker::parse(record.key, record.value)?;
    Ok(marker.map(|marker| (marker, record.timestamp(header))))
}
