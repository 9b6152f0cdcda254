//! The in-flight offsets of a share partition, as adjacent ranges of equal state.

use std::time::Duration;

use types::Offset;

use super::{Cause, Owner, Skipped};
use crate::{DeliveryState, StateBatch};

/// The capacity that an empty list may keep.
const KEPT_RANGES: usize = 16;

/// A [`DeliveryState`] with the details that are only in memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    Available,
    BackingOff {
        until: Duration,
    },
    Acquired {
        owner: Owner,
        until: Duration,
    },
    Acknowledged,
    /// The record waits for its copy to be written to the dead-letter topic.
    Archiving(Cause),
    Archived,
    /// Archived at the delivery limit, without a dead letter.
    Skipped,
}

impl State {
    fn kind(self) -> DeliveryState {
        match self {
            State::Available | State::BackingOff { .. } => DeliveryState::Available,
            State::Acquired { .. } => DeliveryState::Acquired,
            State::Acknowledged => DeliveryState::Acknowledged,
            State::Archiving(_) => DeliveryState::Archiving,
            State::Archived | State::Skipped => DeliveryState::Archived,
        }
    }

    /// Whether the record is acknowledged or archived, so that the start offset can pass it.
    pub(super) fn is_final(self) -> bool {
        self.kind().is_final()
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Range {
    pub(super) first: Offset,
    /// The offset after the last one.
    pub(super) end: Offset,
    pub(super) state: State,
    /// The delivery count.
    pub(super) count: i16,
    /// The length of the range in which these records were first delivered or loaded.
    /// Redeliveries near the delivery limit are capped at a fraction of it.
    pub(super) original_len: i64,
    /// The number of the write that stores its last change; 0 if it has needed none.
    pub(super) write: u64,
}

impl Range {
    pub(super) fn len(&self) -> i64 {
        self.end - self.first
    }

    pub(super) fn is_locked_by(&self, member: Owner) -> bool {
        matches!(self.state, State::Acquired { owner, .. } if owner == member)
    }

    /// Whether the two can become one range. Final records are never delivered again, so their original length and
    /// their write may differ.
    fn can_join(&self, next: &Range) -> bool {
        self.state == next.state
            && self.count == next.count
            && (self.state.is_final() || (self.original_len == next.original_len && self.write == next.write))
    }

    /// The range in the form that the share coordinator stores.
    pub(super) fn batch(&self) -> StateBatch {
        let state = self.state.kind();
        StateBatch { first_offset: self.first, last_offset: self.end - 1, state, delivery_count: self.count }
    }
}

/// The ranges from the start offset on, in order and without gaps. A write stores their changes with the share
/// coordinator, and writes are numbered from 1.
#[derive(Debug)]
pub(super) struct Ranges {
    list: Vec<Range>,
    end: Offset,
    /// The number of the last write that was begun.
    pub(super) begun: u64,
    /// Something has changed since then.
    pub(super) is_changed: bool,
    /// The records that have become `Skipped` since the driver last took this.
    pub(super) skipped: Option<Skipped>,
}

impl Ranges {
    pub(super) fn new(start: Offset) -> Ranges {
        Ranges { list: Vec::new(), end: start, begun: 0, is_changed: false, skipped: None }
    }

    pub(super) fn start(&self) -> Offset {
        self.list.first().map_or(self.end, |range| range.first)
    }

    /// The first offset that has no state yet.
    pub(super) fn end(&self) -> Offset {
        self.end
    }

    pub(super) fn iter(&self) -> std::slice::Iter<'_, Range> {
        self.list.iter()
    }

    /// The ranges that overlap these offsets.
    pub(super) fn overlapping(&self, first: Offset, end: Offset) -> impl Iterator<Item = &Range> {
        let index = self.list.partition_point(|range| range.end <= first);
        self.list[index..].iter().take_while(move |range| range.first.max(first) < end)
    }

    /// The number of offsets in these states.
    pub(super) fn count(&self, test: impl Fn(State) -> bool) -> i64 {
        self.iter().filter(|range| test(range.state)).map(Range::len).sum()
    }

    /// Adds a range for the offsets before `end` that have none.
    /// `count` is their delivery count. The range waits for no write.
    pub(super) fn extend_to(&mut self, end: Offset, state: State, count: i16) {
        if end > self.end {
            self.list.push(Range { first: self.end, end, state, count, original_len: end - self.end, write: 0 });
            self.end = end;
        }
    }

    /// Adds the offsets before `end` to the last range.
    pub(super) fn grow_last(&mut self, end: Offset) {
        if let Some(last) = self.list.last_mut() {
            last.end = end;
            last.original_len = end - last.first;
            self.end = end;
        }
    }

    /// Makes a range begin at the offset, if one contains it. Returns the index of the first range from there on.
    fn split(&mut self, offset: Offset) -> usize {
        let index = self.list.partition_point(|range| range.end <= offset);
        let Some(range) = self.list.get_mut(index).filter(|range| range.first < offset) else { return index };
        let rest = Range { first: offset, ..*range };
        range.end = offset;
        self.list.insert(index + 1, rest);
        index + 1
    }

    /// Moves the offsets to the states that `next` returns. [`Ranges::compact`] must follow.
    /// `None` leaves a range as it is.
    pub(super) fn change(&mut self, first: Offset, end: Offset, mut next: impl FnMut(&Range) -> Option<State>) {
        let indexes = self.split(first)..self.split(end);
        for range in &mut self.list[indexes] {
            let Some(state) = next(range) else { continue };
            if state == State::Skipped {
                let (lowest, highest) = (range.first, range.end - 1);
                let all = self.skipped.get_or_insert(Skipped { count: 0, lowest, highest });
                all.count += range.len();
                all.lowest = all.lowest.min(lowest);
                all.highest = all.highest.max(highest);
            }
            match state.kind() {
                // Only details in memory differ, such as a lock's deadline or a back-off.
                kind if kind == range.state.kind() => {}
                // Locks are only in memory, so acquiring needs no write.
                DeliveryState::Acquired => range.count += 1,
                // The next write stores the change.
                _ => {
                    range.write = self.begun + 1;
                    self.is_changed = true;
                }
            }
            range.state = state;
        }
    }

    pub(super) fn change_all(&mut self, next: impl FnMut(&Range) -> Option<State>) {
        self.change(self.start(), self.end, next);
        self.compact();
    }

    /// Moves the start offset past the leading final ranges, and joins equal neighbors.
    pub(super) fn compact(&mut self) {
        let done = self.iter().take_while(|range| range.state.is_final()).count();
        self.list.drain(..done);

        // `dedup_by` passes the later element first, and removes it if the closure returns true.
        self.list.dedup_by(|next, range| {
            if !range.can_join(next) {
                return false;
            }
            range.end = next.end;
            // The joined range is stored only when the later of the two writes is complete.
            range.write = range.write.max(next.write);
            true
        });

        debug_assert!(
            self.list.is_sorted_by(|range, next| range.end == next.first),
            "the ranges have a gap or overlap"
        );
        debug_assert!(self.list.last().is_none_or(|last| last.end == self.end), "the last range ends elsewhere");

        // Release the memory of a burst, but only with a wide margin, so that the list is not reallocated all the time.
        if self.list.capacity() > KEPT_RANGES + 4 * self.list.len() {
            self.list.shrink_to(KEPT_RANGES + self.list.len());
        }
    }
}
