//! The state that readers see. A loaded copy does not change, so a read never waits for a write to the disk.

use std::collections::BTreeMap;
use std::sync::Arc;

use thread_handover::Offsets;
use types::{Offset, canary};

use super::tail::Tail;
use crate::format::journal::BatchId;
use crate::segment::Segment;

/// The current state, as published to readers.
#[derive(Debug)]
pub(crate) struct Published(thread_handover::Published<(LogState, Transactions)>);

impl Published {
    pub(crate) fn new(state: LogState, transactions: Transactions) -> Published {
        let offsets = state.offsets();
        Published(thread_handover::Published::new((state, transactions), offsets))
    }

    /// Gives lock-free access to each offset.
    #[inline]
    pub(super) fn offsets(&self) -> &thread_handover::Published<(LogState, Transactions)> {
        &self.0
    }

    /// A copy, for work that may wait for the disk.
    /// It lacks the tail cache.
    pub(crate) fn load(&self) -> Arc<LogState> {
        Arc::new(self.peek(LogState::without_tail))
    }

    pub(crate) fn first_open_transaction(&self) -> Option<Offset> {
        self.0.read(|(_, transactions)| transactions.first_open())
    }

    /// Reads the state under its lock. `read` must not block.
    #[inline]
    pub(crate) fn peek<T>(&self, read: impl FnOnce(&LogState) -> T) -> T {
        self.0.read(|(state, _)| read(state))
    }

    /// Changes the state, and derives the last stable offset. This asserts the order of the offsets.
    #[inline]
    pub(crate) fn change<T>(&self, change: impl FnOnce(&mut LogState, &mut Transactions) -> T) -> T {
        self.0.change(|(state, transactions)| {
            let result = change(state, transactions);
            state.last_stable = transactions.last_stable(state);
            (state.offsets(), result)
        })
    }
}

/// A position in a segment file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FilePosition {
    /// First offset of the segment.
    pub segment: Offset,
    /// The byte position in its file.
    pub position: u64,
}

/// The position after a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BatchEnd {
    pub location: FilePosition,
    pub batch: BatchId,
}

/// An offset, with its file position if that is known without a search.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Mark {
    pub offset: Offset,
    pub location: Option<FilePosition>,
}

impl Mark {
    pub(crate) fn without_position(offset: Offset) -> Mark {
        Mark { offset, location: None }
    }
}

/// The published state of a log.
#[derive(Debug)]
pub(crate) struct LogState {
    /// In offset order. The last one is the active segment. Empty until the first append.
    pub segments: Arc<[Arc<Segment>]>,
    pub log_start: Offset,
    pub end: Mark,
    pub high_watermark: Mark,
    pub last_stable: Mark,
    /// The tail cache: the end positions of the last writes, and their bytes for readers at the log end.
    pub tail: Tail,
    /// The last batch that this process appended. It may have been truncated since.
    pub last_append: Option<BatchEnd>,
}

impl LogState {
    #[inline]
    fn offsets(&self) -> Offsets {
        Offsets {
            log_start: self.log_start,
            last_stable: self.last_stable.offset,
            high_watermark: self.high_watermark.offset,
            log_end: self.end.offset,
        }
    }

    /// A copy for work that may wait for the disk.
    /// Its tail cache is empty.
    pub(super) fn without_tail(&self) -> LogState {
        LogState { segments: self.segments.clone(), tail: Tail::default(), ..*self }
    }

    /// The index of the segment that this offset falls into.
    /// `None` if the offset is before the first segment.
    pub(crate) fn floor(&self, offset: Offset) -> Option<usize> {
        self.segments.partition_point(|segment| segment.base_offset <= offset).checked_sub(1)
    }

    /// The last batch of the active segment, if this process has appended it.
    pub(crate) fn last_batch(&self) -> Option<BatchEnd> {
        self.last_append.filter(|last| Some(last.location) == self.end.location)
    }

    pub(crate) fn active(&self) -> Option<&Arc<Segment>> {
        self.segments.last()
    }

    /// Bytes of whole batches in the segment with this index.
    pub(crate) fn size_of(&self, index: usize) -> u64 {
        let segment = &self.segments[index];
        // The active segment may have grown since this state was copied, so its size comes from the state.
        match self.end.location {
            Some(location) if location.segment == segment.base_offset => location.position,
            _ => segment.size(),
        }
    }

    /// An offset with its file position, if that is known without I/O.
    pub(crate) fn mark(&self, offset: Offset) -> Mark {
        if offset == self.end.offset {
            return self.end;
        }

        let location = self.tail.position_of(offset).zip(self.end.location);
        Mark { offset, location: location.map(|(position, end)| FilePosition { position, ..end }) }
    }
}

/// Transactions that hold back the last stable offset, by their first offset.
#[derive(Debug, Default)]
pub(crate) struct Transactions {
    /// Neither committed nor aborted.
    open: BTreeMap<Offset, Option<FilePosition>>,
    /// Ended by a marker that is not yet below the high watermark. The value starts with the marker's offset.
    ended: BTreeMap<Offset, (Offset, Option<FilePosition>)>,
}

impl Transactions {
    pub(crate) fn begin(&mut self, first_offset: Offset, location: Option<FilePosition>) {
        self.open.insert(first_offset, location);
    }

    pub(crate) fn end(&mut self, first_offset: Offset, marker_offset: Offset) {
        let location = self.open.remove(&first_offset).flatten();
        self.ended.insert(first_offset, (marker_offset, location));
    }

    /// Replaces the open transactions with those of the producer state.
    pub(crate) fn reset(&mut self, open: impl Iterator<Item = Offset>) {
        self.ended.clear();
        self.open = open.map(|offset| (offset, None)).collect();
    }

    pub(crate) fn first_open(&self) -> Option<Offset> {
        self.open.keys().next().copied()
    }

    /// The offset below which every transaction is decided and replicated.
    #[inline]
    pub(crate) fn last_stable(&mut self, state: &LogState) -> Mark {
        if self.open.is_empty() && self.ended.is_empty() { state.high_watermark } else { self.first_unstable(state) }
    }

    /// The first offset of the earliest transaction that is open or whose marker is not replicated, but at most the
    /// high watermark. Also forgets the transactions whose markers are replicated.
    fn first_unstable(&mut self, state: &LogState) -> Mark {
        let high_watermark = state.high_watermark;
        self.ended.retain(|_, (marker, _)| *marker >= high_watermark.offset);

        let open = self.open.first_key_value().map(|(&offset, &location)| Mark { offset, location });
        let ended = self.ended.first_key_value().map(|(&offset, &(_, location))| Mark { offset, location });
        let first = open.into_iter().chain(ended).min_by_key(|mark| mark.offset);
        match first {
            // The start of the transaction is deleted, and the last stable offset is never below the log start offset.
            Some(mark) if mark.offset < state.log_start => {
                Mark::without_position(state.log_start.min(high_watermark.offset))
            }
            // A canary is a deliberate bug that only tests enable.
            Some(mark) if mark.offset < high_watermark.offset && canary::planted("last-stable-offset-one-ahead") => {
                Mark::without_position(mark.offset + 1)
            }
            Some(mark) if mark.offset < high_watermark.offset => mark,
            _ => high_watermark,
        }
    }
}
