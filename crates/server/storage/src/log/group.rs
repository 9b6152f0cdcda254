//! Batches on their way to the file: everything that is queued goes in one write, and counts only when all of it is written.

use std::io::IoSlice;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};

use batch::{EndTransactionMarker, Header, first_record};
use bytes::Bytes;
use types::{LeaderEpoch, Offset, canary};

use super::memory::Counted;
use super::state::{BatchEnd, Place, Transactions};
use super::tail::{MAX_CACHED_WRITE, Tail};
use super::writer::OpenLog;
use super::{Log, Origin};
use crate::error::StorageError;
use crate::format::journal::BatchId;
use crate::format::padding;
use crate::format::txn_index::AbortedTransaction;
use crate::options::LogOptions;
use crate::producers::{Applied, CompletedTransaction, Undo};

/// A batch that passed its checks.
#[derive(Debug)]
struct Planned {
    header: Header,
    body: Bytes,
    position: u64,
    applied: Applied,
    /// Where the last stable offset is once it has ended a transaction: the batches behind it in the group do not count.
    last_stable: Option<Offset>,
    undo: Option<Undo>,
}

impl Planned {
    /// The bytes to write. The body of a message of format 0 or 1 is the whole message.
    fn pieces(&self) -> [&[u8]; 2] {
        [if self.header.is_legacy() { &[] } else { self.header.as_bytes() }, &self.body]
    }
}

/// What became of a write; unknown until it is over.
pub(super) type Outcome = OnceLock<Result<(), StorageError>>;

/// A queue of so many bytes is written at once: what was just checked is still in the processor's cache.
const QUEUE_BYTES: u64 = 128 * 1024;
/// A queue of so many batches is written at once: one system call takes no more pieces.
const QUEUE_BATCHES: usize = 512;

/// The batches of one write to one segment.
#[derive(Debug)]
pub(crate) struct Group {
    planned: Vec<Planned>,
    /// Offset after the last batch.
    pub(super) next_offset: Offset,
    /// Position after the last batch.
    pub(super) position: u64,
    /// `None` until a caller waits for it.
    outcome: Option<Arc<Outcome>>,
}

impl Group {
    pub(super) fn new(next_offset: Offset, open: &OpenLog) -> Group {
        Group { planned: Vec::with_capacity(1), next_offset, position: open.active.size, outcome: None }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.planned.is_empty()
    }

    /// Should it be written rather than wait for more?
    pub(super) fn is_large(&self, open: &OpenLog) -> bool {
        self.position - open.active.size >= QUEUE_BYTES || self.planned.len() >= QUEUE_BATCHES
    }

    /// Will say what became of the write.
    pub(super) fn outcome(&mut self) -> Arc<Outcome> {
        self.outcome.get_or_insert_default().clone()
    }

    fn finish(&mut self, result: Result<(), StorageError>) {
        if let Some(outcome) = self.outcome.take() {
            let _ = outcome.set(result);
        }
    }

    /// Checks the batch's producer and takes the batch in; its offsets are final.
    pub(super) fn add(
        &mut self,
        open: &mut OpenLog,
        header: Header,
        body: Bytes,
        origin: Origin,
        options: &LogOptions,
    ) -> Result<(), StorageError> {
        let (applied, undo) = if open.remembers(options, &header, origin) {
            let marker = end_marker(&header, &body)?;
            let (applied, undo) = open.producers.apply(&header, marker, origin)?;
            (applied, Some(undo))
        } else {
            (Applied::Plain, None)
        };
        let last_stable = match &applied {
            Applied::Completed(completed) => Some(open.producers.last_stable_after(completed)),
            _ => None,
        };
        let position = self.position;
        self.position += header.size() as u64;
        self.next_offset = header.next_offset();
        self.planned.push(Planned { header, body, position, applied, last_stable, undo });
        Ok(())
    }

    /// The epoch of the last batch.
    pub(super) fn leader_epoch(&self) -> Option<LeaderEpoch> {
        self.planned.last().map(|planned| planned.header.leader_epoch())
    }

    /// All of it in one piece.
    fn bytes(&self) -> Bytes {
        let pieces = self.planned.iter().flat_map(Planned::pieces);
        let mut bytes = Vec::with_capacity(pieces.clone().map(<[u8]>::len).sum());
        pieces.for_each(|piece| bytes.extend_from_slice(piece));
        bytes.into()
    }

    /// It will not be written, for this reason.
    pub(super) fn refuse(mut self, open: &mut OpenLog, error: StorageError) {
        self.undo(open);
        self.finish(Err(error));
    }

    /// The write failed, or will not be tried: nothing of it happened.
    fn undo(&mut self, open: &mut OpenLog) {
        for planned in self.planned.drain(..).rev() {
            if let Some(undo) = planned.undo {
                open.producers.undo(undo);
            }
        }
    }
}

impl Drop for Group {
    /// The log was closed or deleted under what was queued: whoever waits for it must hear of it.
    fn drop(&mut self) {
        if !self.planned.is_empty() {
            let reason = "the log was closed before the batch was written".into();
            self.finish(Err(StorageError::Offline { reason }));
        }
    }
}

/// The transaction marker in a control batch, and its time. Compaction may have emptied the batch.
pub(super) fn end_marker(header: &Header, body: &[u8]) -> Result<Option<(EndTransactionMarker, i64)>, StorageError> {
    if !header.is_control() || header.count() == 0 {
        return Ok(None);
    }
    let record = first_record(header, body)?;
    let marker = EndTransactionMarker::parse(record.key, record.value)?;
    Ok(marker.map(|marker| (marker, record.timestamp(header))))
}

impl Log {
    /// Writes the group and publishes what it changes. After an error the log is as if the group had never been there.
    pub(super) fn write_group(
        &self,
        open: &mut OpenLog,
        mut group: Group,
        options: &LogOptions,
    ) -> Result<(), StorageError> {
        if group.is_empty() {
            return Ok(());
        }
        let written = self.write_and_take_in(open, &mut group, options);
        if let Err(error) = &written {
            group.planned.iter().for_each(|planned| self.note_refused_batch(&planned.header, error));
            group.undo(open);
        }
        group.finish(written.clone());
        written
    }

    /// What is still planned afterwards is not in the log.
    fn write_and_take_in(
        &self,
        open: &mut OpenLog,
        group: &mut Group,
        options: &LogOptions,
    ) -> Result<(), StorageError> {
        let (start, began) = (open.active.size, self.clock.monotonic());
        let zeros = self.make_headroom(&mut open.active, group.position, began, options)?;
        let to_cache = self.writes_to_cache.load(Ordering::Relaxed);
        self.writes_to_cache.store(to_cache.saturating_sub(1), Ordering::Relaxed);
        let bytes = (to_cache > 0 && group.position - start <= MAX_CACHED_WRITE).then(|| group.bytes());
        let file = &open.active.file;
        let written = match (&bytes, &group.planned[..], zeros) {
            (Some(bytes), _, 0) => file.write_all_at(&[IoSlice::new(bytes)], start),
            (None, [only], 0) => file.write_all_at(&only.pieces().map(IoSlice::new), start),
            _ => {
                let mut pieces = Vec::with_capacity(group.planned.len() * 2);
                pieces.extend(group.planned.iter().flat_map(Planned::pieces).map(IoSlice::new));
                pieces.extend(padding::zeros(zeros));
                file.write_all_at(&pieces, start)
            }
        };
        if let Err(error) = written {
            // Part of it may be in the file. If that cannot be cut off again, nobody can tell what the file holds.
            if let Err(error) = open.active.file.set_len(start) {
                let error = open.active.segment.failed("truncate", error);
                self.home.health().fail(&error);
            }
            open.active.headroom.forget();
            let error = open.active.segment.failed("append to", error);
            // Only an fsync of the segment keeps those bytes from coming back. A failure takes the directory offline.
            let _ = self.blocking(|| self.stop_journaling());
            return Err(error);
        }
        self.note_write(began, group.position - start + zeros);
        self.take_in(open, group, bytes, options)
    }

    /// The group is in the file: indexes, epochs, transactions and readers get to know it.
    fn take_in(
        &self,
        open: &mut OpenLog,
        group: &mut Group,
        bytes: Option<Bytes>,
        options: &LogOptions,
    ) -> Result<(), StorageError> {
        let (base_offset, start) = (open.active.segment.base_offset, open.active.size);
        if open.active.size == 0
            && let Some(first) = group.planned.first()
        {
            open.active.first_timestamp = Some(first.header.max_timestamp()).filter(|&timestamp| timestamp >= 0);
        }
        open.active.size = group.position;
        open.producers.set_end(group.next_offset);
        self.producer_count.store(open.producers.len(), Ordering::Relaxed);
        // From here on the batches are part of the log, whatever becomes of the files beside it.
        let beside = self.assign_epochs(group).and(self.note_aborted(open, group));
        if let Err(error) = &beside {
            self.home.health().fail(error);
        }
        let batches = group.planned.iter().map(|planned| (planned.position, &planned.header));
        let (index_entries, index_memory) = open.active.segment.index_batches(batches, options.index_interval_bytes);
        open.active.index_entries = index_entries;
        let segments = self.publish(|state, transactions| {
            if state.tail.is_empty() {
                state.tail = Tail::at(state.end.offset, start);
            }
            for planned in &group.planned {
                let place = Place { segment: base_offset, position: planned.position };
                note_transaction(transactions, planned, place);
            }
            open.active.segment.set_size(group.position);
            let place = Place { segment: base_offset, position: group.position };
            state.end.offset = group.next_offset;
            state.end.place = Some(place);
            state.last_append = group.planned.last().map(|last| BatchEnd { place, batch: BatchId::of(&last.header) });
            state.tail.push((group.next_offset, group.position), bytes, state.high_watermark.offset, &options.memory);
            state.segments.len()
        });
        group.planned.clear();
        Counted::update(&mut open.counted, &options.memory, &open.producers, index_memory, segments);
        beside
    }

    fn assign_epochs(&self, group: &Group) -> Result<(), StorageError> {
        let latest = self.latest_epoch();
        if group.planned.iter().all(|planned| Some(planned.header.leader_epoch()) == latest) {
            return Ok(());
        }
        self.change_epochs(|epochs| {
            let mut news = false;
            for planned in &group.planned {
                news |= epochs.assign(planned.header.leader_epoch(), planned.header.base_offset());
            }
            ((), news)
        })?;
        self.write_epochs_if_room()
    }

    fn note_aborted(&self, open: &OpenLog, group: &Group) -> Result<(), StorageError> {
        if canary::planted("aborted-entry-skipped") {
            return Ok(());
        }
        for planned in &group.planned {
            if let (
                Applied::Completed(completed @ CompletedTransaction { aborted: true, .. }),
                Some(last_stable_offset),
            ) = (planned.applied, planned.last_stable)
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
}

fn note_transaction(transactions: &mut Transactions, planned: &Planned, place: Place) {
    match planned.applied {
        Applied::Plain => {}
        Applied::Started => transactions.begin(planned.header.base_offset(), Some(place)),
        Applied::Completed(completed) => transactions.end(completed.first_offset, completed.last_offset),
    }
}
