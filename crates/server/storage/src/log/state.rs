//! What readers see of a log: one value that stays as it is for whoever has loaded it, so that nobody waits for a write.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use parking_lot::RwLock;
use types::{Offset, canary};

use super::tail::Tail;
use crate::format::journal::BatchId;
use crate::segment::Segment;

/// The state that readers get now. Its lock is held while a few marks move, never across a write. An `ArcSwap` would visit a slot of every
/// thread of the process at each append.
#[derive(Debug)]
#[repr(C)]
pub(crate) struct Published {
    /// Copies of the state's offsets, for reading without the lock.
    pub(super) end: AtomicI64,
    pub(super) high_watermark: AtomicI64,
    pub(super) last_stable: AtomicI64,
    pub(super) log_start: AtomicI64,
    state: RwLock<(LogState, Transactions)>,
}

impl Published {
    pub(crate) fn new(state: LogState, transactions: Transactions) -> Published {
        Published {
            end: state.end.offset.into(),
            high_watermark: state.high_watermark.offset.into(),
            last_stable: state.last_stable.offset.into(),
            log_start: state.log_start.into(),
            state: RwLock::new((state, transactions)),
        }
    }

    pub(crate) fn load(&self) -> Arc<LogState> {
        Arc::new(self.peek(LogState::without_tail))
    }

    pub(crate) fn first_open_transaction(&self) -> Option<Offset> {
        self.state.read().1.first_open()
    }

    /// A look that is over at once.
    pub(crate) fn peek<T>(&self, look: impl FnOnce(&LogState) -> T) -> T {
        look(&self.state.read().0)
    }

    pub(crate) fn change<T>(&self, change: impl FnOnce(&mut LogState, &mut Transactions) -> T) -> T {
        let mut guard = self.state.write();
        let (state, transactions) = &mut *guard;
        let result = change(state, transactions);
        state.last_stable = transactions.last_stable(state);
        // The highest first: a reader that sees one offset rise also sees those that must not be below it.
        self.end.store(state.end.offset, Ordering::Release);
        self.high_watermark.store(state.high_watermark.offset, Ordering::Release);
        self.last_stable.store(state.last_stable.offset, Ordering::Release);
        self.log_start.store(state.log_start, Ordering::Release);
        result
    }
}

/// A place in a segment's file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Place {
    /// First offset of the segment.
    pub segment: Offset,
    /// Where in its file.
    pub position: u64,
}

/// The place after a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BatchEnd {
    pub place: Place,
    pub batch: BatchId,
}

/// An offset, with its place where that is known without searching.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Mark {
    pub offset: Offset,
    pub place: Option<Place>,
}

impl Mark {
    pub(crate) fn somewhere(offset: Offset) -> Mark {
        Mark { offset, place: None }
    }
}

/// The published state of a log.
#[derive(Debug)]
pub(crate) struct LogState {
    /// In order; the last one is written. Empty until the first append.
    pub segments: Arc<[Arc<Segment>]>,
    pub log_start: Offset,
    pub end: Mark,
    pub high_watermark: Mark,
    pub last_stable: Mark,
    pub tail: Tail,
    /// The batch that this process has appended last. It may have been truncated since.
    pub last_append: Option<BatchEnd>,
}

impl LogState {
    /// A copy for work that may wait for the disk.
    pub(super) fn without_tail(&self) -> LogState {
        LogState { segments: self.segments.clone(), tail: Tail::default(), ..*self }
    }

    /// The index of the segment that this offset falls into.
    pub(crate) fn floor(&self, offset: Offset) -> Option<usize> {
        self.segments.partition_point(|segment| segment.base_offset <= offset).checked_sub(1)
    }

    /// The batch with which the active segment ends, if this process has appended it.
    pub(crate) fn last_batch(&self) -> Option<BatchEnd> {
        self.last_append.filter(|last| Some(last.place) == self.end.place)
    }

    pub(crate) fn active(&self) -> Option<&Arc<Segment>> {
        self.segments.last()
    }

    /// Bytes of whole batches in the segment with this index.
    pub(crate) fn size_of(&self, index: usize) -> u64 {
        let segment = &self.segments[index];
        match self.end.place {
            Some(place) if place.segment == segment.base_offset => place.position,
            _ => segment.size(),
        }
    }

    /// The mark of an offset, with its place where that is at hand.
    pub(crate) fn mark(&self, offset: Offset) -> Mark {
        if offset == self.end.offset {
            return self.end;
        }
        let place = self.tail.position_of(offset).zip(self.end.place);
        Mark { offset, place: place.map(|(position, end)| Place { position, ..end }) }
    }
}

/// Transactions that hold back the last stable offset, by their first offset.
#[derive(Debug, Default)]
pub(crate) struct Transactions {
    /// Neither committed nor aborted.
    open: BTreeMap<Offset, Option<Place>>,
    /// Ended by a marker (at the offset) that is not yet below the high watermark.
    ended: BTreeMap<Offset, (Offset, Option<Place>)>,
}

impl Transactions {
    pub(crate) fn begin(&mut self, first_offset: Offset, place: Option<Place>) {
        self.open.insert(first_offset, place);
    }

    pub(crate) fn end(&mut self, first_offset: Offset, marker_offset: Offset) {
        let place = self.open.remove(&first_offset).flatten();
        self.ended.insert(first_offset, (marker_offset, place));
    }

    /// Replaces the open transactions by those that the producers have.
    pub(crate) fn reset(&mut self, open: impl Iterator<Item = Offset>) {
        self.ended.clear();
        self.open = open.map(|offset| (offset, None)).collect();
    }

    pub(crate) fn first_open(&self) -> Option<Offset> {
        self.open.keys().next().copied()
    }

    /// The offset below which every transaction is decided and replicated.
    pub(crate) fn last_stable(&mut self, state: &LogState) -> Mark {
        let high_watermark = state.high_watermark;
        if self.open.is_empty() && self.ended.is_empty() {
            return high_watermark;
        }
        self.ended.retain(|_, (marker, _)| *marker >= high_watermark.offset);
        let open = self.open.first_key_value().map(|(&offset, &place)| Mark { offset, place });
        let ended = self.ended.first_key_value().map(|(&offset, &(_, place))| Mark { offset, place });
        let first = open.into_iter().chain(ended).min_by_key(|mark| mark.offset);
        match first {
            Some(mark) if mark.offset < state.log_start => Mark::somewhere(state.log_start.min(high_watermark.offset)),
            Some(mark) if mark.offset < high_watermark.offset && canary::planted("last-stable-offset-one-ahead") => {
                Mark::somewhere(mark.offset + 1)
            }
            Some(mark) if mark.offset < high_watermark.offset => mark,
            _ => high_watermark,
        }
    }
}
