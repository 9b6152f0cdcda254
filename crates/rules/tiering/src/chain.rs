//! The remote part of one replica's log.
//!
//! Segments overlap, because replicas roll at different offsets and compaction writes new versions. After an unclean
//! election, only a prefix of a segment may belong to the log. The chain selects one segment for each offset.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::ops::Range;
use std::sync::Arc;

use types::{LeaderEpoch, Offset, TimestampMs};

use crate::RemoteSegment;

/// The offsets that are read from one segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Piece {
    /// The segment.
    pub segment: Arc<RemoteSegment>,
    /// The first offset.
    pub start: Offset,
    /// The offset after the last.
    pub end: Offset,
}

impl Piece {
    /// Does it end with its segment? The segment's producer snapshot then describes the log at that offset.
    pub fn is_whole(&self) -> bool {
        self.end == self.segment.end
    }

    /// Its fraction of the segment's bytes, estimated from the offsets.
    pub fn size(&self) -> u64 {
        self.size_below(self.end)
    }

    fn size_below(&self, offset: Offset) -> u64 {
        // The product of a size and an offset count can exceed 64 bits.
        let offsets_below = (offset.clamp(self.start, self.end) - self.start) as u128;
        let segment_offsets = (self.segment.end - self.segment.start) as u128;
        (u128::from(self.segment.size) * offsets_below / segment_offsets) as u64
    }
}

/// Sorted, disjoint pieces of finished segments. There can be gaps.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Chain {
    pieces: Vec<Piece>,
    /// The ranges without a gap.
    covered: Vec<Range<Offset>>,
    /// The log's leader epochs, each with its first offset.
    history: Vec<(LeaderEpoch, Offset)>,
    log: Range<Offset>,
    rewritten_end: Offset,
    /// A segment ends after the log, so an append can make more of it valid.
    exceeds_log: bool,
}

impl Chain {
    /// Selects the segments for a log with these leader epochs, whose start and end offsets are `log`.
    /// `history` has each epoch with its first offset. Where segments overlap, the highest generation wins: 0 is a
    /// plain copy, and compaction writes higher ones.
    pub fn new(
        segments: impl IntoIterator<Item = Arc<RemoteSegment>>,
        history: &[(LeaderEpoch, Offset)],
        log: Range<Offset>,
    ) -> Chain {
        let mut chain = Chain { history: history.to_vec(), log, ..Chain::default() };

        // A candidate is the part of a segment that belongs to this log.
        let mut candidates = Vec::new();
        for segment in segments {
            let Range { start, end } = chain.valid_part(&segment);
            chain.exceeds_log |= segment.end > chain.log.end;
            if start < end {
                candidates.push(Piece { segment, start, end });
            }
        }
        // Of candidates with the same start, the longest comes first. The id makes the choice independent of the order
        // of `segments`.
        candidates.sort_by_key(|piece| (piece.start, Reverse(piece.end), piece.segment.id));

        // `open` has the indexes of the candidates that start at or before `offset`, the highest generation first.
        // Within a generation the earliest segment wins, so that each is used up to its end.
        let mut open = BinaryHeap::new();
        let mut next = 0;
        let mut offset = chain.log.start;
        loop {
            while let Some(piece) = candidates.get(next).filter(|piece| piece.start <= offset) {
                open.push((piece.segment.generation, Reverse(next)));
                next += 1;
            }

            let next_start = candidates.get(next).map(|piece| piece.start);
            let best = open.peek().map(|&(_, Reverse(index))| &candidates[index]);
            match (best, next_start) {
                // The best candidate has ended.
                (Some(best), _) if best.end <= offset => {
                    open.pop();
                }
                (Some(best), _) => {
                    // The next candidate may have a higher generation, so the choice is made again where it starts.
                    let end = best.end.min(next_start.unwrap_or(Offset::MAX));
                    chain.push(Piece { segment: best.segment.clone(), start: offset, end });
                    offset = end;
                }
                // No segment has the offsets before `start`.
                (None, Some(start)) => offset = start,
                (None, None) => break,
            }
        }

        chain.pieces.shrink_to_fit();
        chain
    }

    /// Appends a piece, and joins it with the previous one if both are from the same segment.
    fn push(&mut self, piece: Piece) {
        // Only a segment that compaction wrote has a `cleaned_to`, the offset up to which it had seen the keys.
        if piece.segment.cleaned_to > 0 {
            self.rewritten_end = piece.end;
        }

        match self.covered.last_mut() {
            Some(last) if last.end == piece.start => last.end = piece.end,
            _ => self.covered.push(piece.start..piece.end),
        }

        match self.pieces.last_mut() {
            Some(last) if last.segment.id == piece.segment.id => last.end = piece.end,
            _ => self.pieces.push(piece),
        }
    }

    /// The offsets at which a segment has the log's records. Two logs with the same epoch at one offset are equal up
    /// to that offset.
    /// The range is empty if the segment has none of them.
    pub(crate) fn valid_part(&self, segment: &RemoteSegment) -> Range<Offset> {
        // The history starts late if its file was lost, or if the oldest batches have no epoch.
        // A segment before it cannot be compared, and is accepted whole.
        let precedes_history = self
            .history
            .first()
            .is_none_or(|&(epoch, start)| segment.end <= start && segment.last_epoch() <= Some(epoch));
        let end = if precedes_history {
            segment.end
        } else {
            let latest_common_end = (0..segment.epochs.len()).rev().find_map(|index| self.common_end(segment, index));
            latest_common_end.unwrap_or(segment.start)
        };
        segment.start.max(self.log.start)..end.min(self.log.end)
    }

    /// The end of the offsets that have the epoch `segment.epochs[index]` both in the segment and in the log, if any do.
    fn common_end(&self, segment: &RemoteSegment, index: usize) -> Option<Offset> {
        let (epoch, start_in_segment) = segment.epochs[index];
        let end_in_segment = segment.epochs.get(index + 1).map_or(segment.end, |&(_, next_start)| next_start);

        let index_in_log = self.history.binary_search_by_key(&epoch, |&(epoch, _)| epoch).ok()?;
        let (_, start_in_log) = self.history[index_in_log];
        let end_in_log = self.history.get(index_in_log + 1).map_or(Offset::MAX, |&(_, next_start)| next_start);

        let start = start_in_segment.max(start_in_log);
        let end = end_in_segment.min(end_in_log).min(segment.end);
        (start < end).then_some(end)
    }

    /// All pieces.
    pub fn pieces(&self) -> &[Piece] {
        &self.pieces
    }

    /// The pieces that end after this offset.
    pub fn from(&self, offset: Offset) -> &[Piece] {
        &self.pieces[self.pieces.partition_point(|piece| piece.end <= offset)..]
    }

    /// The pieces that have any of these offsets.
    pub fn within(&self, offsets: Range<Offset>) -> &[Piece] {
        let from = if offsets.is_empty() { &[] } else { self.from(offsets.start) };
        &from[..from.partition_point(|piece| piece.start < offsets.end)]
    }

    /// The first offset at or after this one that no piece has.
    pub fn covered_from(&self, offset: Offset) -> Offset {
        let range = self.covered.get(self.covered.partition_point(|range| range.end <= offset));
        range.filter(|range| range.start <= offset).map_or(offset, |range| range.end)
    }

    /// The lowest offset from which the pieces reach this one without a gap.
    pub fn covered_until(&self, offset: Offset) -> Offset {
        self.covered.iter().find(|range| range.contains(&(offset - 1))).map_or(offset, |range| range.start)
    }

    /// The offsets of the log for which it was made.
    pub fn log(&self) -> &Range<Offset> {
        &self.log
    }

    /// The leader epochs of that log.
    pub fn history(&self) -> &[(LeaderEpoch, Offset)] {
        &self.history
    }

    /// Is it still right after appends have given the log these offsets?
    pub fn fits(&self, log: &Range<Offset>) -> bool {
        // An append matters only if it makes more of a segment valid.
        self.log.start == log.start && (self.log.end == log.end || !self.exceeds_log)
    }

    /// The end of the last piece that compaction has written, or 0 if there is none.
    pub fn rewritten_end(&self) -> Offset {
        self.rewritten_end
    }

    /// The first offset whose key compaction has not seen.
    pub fn first_dirty(&self) -> Offset {
        // `cleaned_to` is the offset up to which the compaction that wrote a segment had seen the keys.
        match self.pieces.iter().find(|piece| piece.segment.cleaned_to < piece.end) {
            Some(piece) => piece.segment.cleaned_to.max(piece.start),
            None => self.pieces.last().map_or(self.log.start, |last| last.end),
        }
    }

    /// The bytes below an offset.
    pub fn size_below(&self, offset: Offset) -> u64 {
        self.pieces.iter().map(|piece| piece.size_below(offset)).sum()
    }

    /// Do segments of at least this generation have all of these offsets, from the log start on?
    pub(crate) fn covers(&self, offsets: Range<Offset>, generation: u64) -> bool {
        let offsets = offsets.start.max(self.log.start)..offsets.end;
        self.covered_from(offsets.start) >= offsets.end
            && self.within(offsets).iter().all(|piece| piece.segment.generation >= generation)
    }

    /// Do higher generations have all of the segment's records in this log?
    pub(crate) fn shadows(&self, segment: &RemoteSegment) -> bool {
        let offsets = self.valid_part(segment);
        !offsets.is_empty() && self.covers(offsets, segment.generation + 1)
    }

    /// The log start offset after retention. The oldest pieces go while they are older than `oldest_ms`, or fit
    /// into `excess_bytes`, by which the log is too large. A piece after a gap says nothing about the records in the
    /// gap, so it ends the search, unless the gap lies below `local_start`, the first offset on the local disk.
    pub fn retained_from(&self, oldest_ms: TimestampMs, mut excess_bytes: u64, local_start: Offset) -> Offset {
        let mut start = self.log.start;
        for piece in &self.pieces {
            let follows_gap = piece.start > start.max(local_start);
            let is_excess = excess_bytes > 0 && excess_bytes >= piece.size();
            let is_expired = piece.segment.max_timestamp < oldest_ms;
            if follows_gap || !(is_excess || is_expired) {
                break;
            }
            start = piece.end;
            excess_bytes = excess_bytes.saturating_sub(piece.size());
        }
        start
    }
}

/// The newest history of leader epochs in these segments. An epoch cuts off all lower ones at its first offset.
/// The result has each epoch with its first offset, in ascending order.
pub fn history_of(segments: &[Arc<RemoteSegment>]) -> Vec<(LeaderEpoch, Offset)> {
    let mut starts = BTreeMap::<LeaderEpoch, Offset>::new();
    for &(epoch, start) in segments.iter().flat_map(|segment| segment.epochs.iter()) {
        starts.entry(epoch).and_modify(|known| *known = start.min(*known)).or_insert(start);
    }

    // For an epoch, the one directly before it in a segment.
    let mut predecessors = BTreeMap::new();
    for pair in segments.iter().flat_map(|segment| segment.epochs.windows(2)) {
        let (earlier_epoch, _) = pair[0];
        let (later_epoch, _) = pair[1];
        predecessors.insert(later_epoch, earlier_epoch);
    }

    // Walk down from the highest epoch, so `history.last()` is the next higher epoch that was kept.
    let mut history: Vec<(LeaderEpoch, Offset)> = Vec::new();
    for (epoch, start) in starts.into_iter().rev() {
        let is_in_history = history.last().is_none_or(|&(next_epoch, next_start)| {
            // An epoch that a segment skips belongs to a discarded history, unless a still higher epoch continues it.
            let is_skipped = predecessors.get(&next_epoch).is_some_and(|&predecessor| predecessor < epoch);
            start < next_start && !is_skipped
        });
        if is_in_history {
            history.push((epoch, start));
        }
    }
    history.reverse();
    history
}
