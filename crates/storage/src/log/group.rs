//! Batches on their way to the file: everything that is queued goes in one write, and counts only when all of it is written.

use std::io::IoSlice;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};

use batch::{EndTransactionMarker, Header, first_record};
use bytes::{Bytes, BytesMut};
use types::{LeaderEpoch, Offset, canary};

use super::state::{Place, Transactions};
use super::writer::OpenLog;
use super::{Log, Origin};
use crate::error::StorageError;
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

/// A producer has so many requests under way.
const USUAL_BATCHES: usize = 5;

/// What a reader waits for stays in memory until the next append if it is no larger: it need not be read from the file again.
const FOLLOWED_BYTES: u64 = 4 * 1024;

/// The batches of one write to one segment.
#[derive(Debug)]
pub(crate) struct Group {
    planned: Vec<Planned>,
    /// Offset after the last batch.
    pub(super) next_offset: Offset,
    /// Position after the last batch.
    pub(super) position: u64,
    outcome: Arc<Outcome>,
}

impl Group {
    pub(super) fn new(next_offset: Offset, open: &OpenLog) -> Group {
        Group {
            planned: Vec::with_capacity(USUAL_BATCHES),
            next_offset,
            position: open.active.size,
            outcome: Arc::default(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.planned.is_empty()
    }

    /// Should it be written rather than wait for more?
    pub(super) fn is_large(&self, open: &OpenLog) -> bool {
        self.position - open.active.size >= QUEUE_BYTES || self.planned.len() >= QUEUE_BATCHES
    }

    /// Will say what became of the write.
    pub(super) fn outcome(&self) -> Arc<Outcome> {
        self.outcome.clone()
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
        let mut bytes = BytesMut::with_capacity(pieces.clone().map(<[u8]>::len).sum());
        pieces.for_each(|piece| bytes.extend_from_slice(piece));
        bytes.freeze()
    }

    /// It will not be written, for this reason.
    pub(super) fn refuse(mut self, open: &mut OpenLog, error: StorageError) {
        self.undo(open);
        // Nobody else sets it.
        let _ = self.outcome.set(Err(error));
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
            let _ = self.outcome.set(Err(StorageError::Offline { reason }));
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
    pub(super) fn write_group(&self, open: &mut OpenLog, mut group: Group) -> Result<(), StorageError> {
        if group.is_empty() {
            return Ok(());
        }
        let written = self.write_and_take_in(open, &mut group);
        if let Err(error) = &written {
            group.planned.iter().for_each(|planned| self.note_refused_batch(&planned.header, error));
            group.undo(open);
        }
        // Nobody else sets it.
        let _ = group.outcome.set(written.clone());
        written
    }

    /// What is still planned afterwards is not in the log.
    fn write_and_take_in(&self, open: &mut OpenLog, group: &mut Group) -> Result<(), StorageError> {
        let (start, began) = (open.active.size, self.clock.monotonic());
        let zeros = self.make_headroom(&mut open.active, group.position, began)?;
        let mut pieces = Vec::with_capacity(group.planned.len() * 2);
        pieces.extend(group.planned.iter().flat_map(Planned::pieces).map(IoSlice::new));
        pieces.extend(padding::zeros(zeros));
        if let Err(error) = open.active.file.write_all_at(&pieces, start) {
            drop(pieces);
            // Part of it may be in the file. If that cannot be cut off again, nobody can tell what the file holds.
            if let Err(error) = open.active.file.set_len(start) {
                let error = open.active.segment.failed("truncate", error);
                self.home.health().fail(&error);
            }
            open.active.headroom.forget();
            return Err(open.active.segment.failed("append to", error));
        }
        self.note_pace(began);
        self.take_in(open, group)
    }

    /// The group is in the file: indexes, epochs, transactions and readers get to know it.
    fn take_in(&self, open: &mut OpenLog, group: &mut Group) -> Result<(), StorageError> {
        let options = self.options.load();
        let base_offset = open.active.segment.base_offset;
        open.active.segment.with_index(|index| {
            for planned in &group.planned {
                index.add(base_offset, planned.position, &planned.header, options.index_interval_bytes);
            }
        });
        if open.active.size == 0
            && let Some(first) = group.planned.first()
        {
            open.active.first_timestamp = Some(first.header.max_timestamp()).filter(|&timestamp| timestamp >= 0);
        }
        let is_followed = self.is_followed.load(Ordering::Relaxed) && self.is_followed.swap(false, Ordering::Relaxed);
        let bytes = (is_followed && group.position - open.active.size <= FOLLOWED_BYTES).then(|| group.bytes());
        open.active.size = group.position;
        open.producers.set_end(group.next_offset);
        self.producer_count.store(open.producers.len(), Ordering::Relaxed);
        // From here on the batches are part of the log, whatever becomes of the files beside it.
        let beside = self.assign_epochs(group).and(self.note_aborted(open, group));
        if let Err(error) = &beside {
            self.home.health().fail(error);
        }
        self.publish(|state, transactions| {
            for planned in &group.planned {
                let place = Place { segment: base_offset, position: planned.position };
                note_transaction(transactions, planned, place);
            }
            open.active.segment.set_size(group.position);
            let place = Place { segment: base_offset, position: group.position };
            state.end.offset = group.next_offset;
            state.end.place = Some(place);
            state.recent.push(group.next_offset, group.position, bytes);
        });
        group.planned.clear();
        self.count_memory(open);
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
